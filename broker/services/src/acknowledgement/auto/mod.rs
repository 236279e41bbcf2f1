//! Chooses between journal and bucket for each topic with `acknowledge = "auto"`, separately in each shard.
//!
//! The journal answers quickly and costs money for each byte. The bucket answers slowly and costs money for each flush, so it
//! suits producers that send larger batches when they have to wait. That cannot be seen in advance, so the bucket is tried.
//!
//! [`topic`] decides by price and latency. A topic also switches to the bucket, even at a higher price, if the [`DiskBudget`] has
//! no room for it. The smallest topics get that room first. A topic whose producers the bucket limits is *held back*, and stays
//! even without room: a busy disk slows them down less than the bucket would.
//!
//! A *window* is the second or so between two decisions. During it, [`AutoChoices::add`] counts the requests. At its end,
//! [`AutoChoices::advance`] examines each producer, updates the averages of each topic, and decides. All state is in memory only.

mod producer;
#[cfg(test)]
mod tests;
mod topic;
mod traffic;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use lockgate_monitoring::metrics::AutoChoice;
use tokio::time::Instant;
use uuid::Uuid;

use self::producer::Producer;
use self::topic::TopicChoice;
use self::traffic::Rates;
use super::disk::DiskBudget;
use super::load::SampledBatch;
use super::prices::Prices;
use crate::deleted_topics::format_id;
use crate::limits::AUTO_CONNECTIONS;

/// Time between decisions.
const WINDOW: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct AutoChoices {
    /// The period over which traffic is averaged to calculate costs. It is also the length of a topic's first stay.
    averaging_period: Duration,
    window_start: Option<Instant>,
    shards: BTreeMap<u32, ShardChoices>,
    producers_by_connection: HashMap<usize, Producer>,
    always_journaled: FixedTraffic,
}

/// The traffic of the topics with `acknowledge = "journal"`, which share the disks with those that have `auto`.
#[derive(Default)]
struct FixedTraffic {
    bytes_in_window: u64,
    average_bytes_per_second: f64,
}

/// One topic in one shard, at the end of a window.
struct Candidate<'a> {
    shard: u32,
    topic: Uuid,
    choice: &'a mut TopicChoice,
    /// The total of the shard's topics that share flushes.
    shared_traffic: Rates,
}

#[derive(Default)]
struct ShardChoices {
    /// The leader epoch in which the choices were made. A new leader starts over.
    epoch: i32,
    topics: HashMap<Uuid, TopicChoice>,
}

/// What all decisions at the end of a window have in common.
struct Round<'a> {
    now: Instant,
    /// The length of the window that has ended.
    elapsed: Duration,
    averaging_period: Duration,
    prices: &'a Prices,
}

impl AutoChoices {
    pub(super) fn new(averaging_period: Duration) -> Self {
        Self { averaging_period, ..Self::default() }
    }

    /// Decides for all topics, if the window has ended.
    pub(super) fn advance(&mut self, prices: impl FnOnce() -> Prices) {
        let now = Instant::now();
        let window_start = *self.window_start.get_or_insert(now);
        let elapsed = now - window_start;
        if elapsed < WINDOW {
            return;
        }

        let round = Round { now, elapsed, averaging_period: self.averaging_period, prices: &prices() };
        let producers = std::mem::take(&mut self.producers_by_connection);
        for producer in producers.values() {
            for (shard, topic) in &producer.targets {
                if let Some(choice) = self.choice(*shard, *topic) {
                    choice.examine(producer, &round);
                }
            }
        }

        self.always_journaled.update_average(&round);
        for choice in self.shards.values_mut().flat_map(|choices| choices.topics.values_mut()) {
            choice.update_average(&round);
            choice.update_stay(now);
        }

        self.decide(&round);
        for choices in self.shards.values_mut() {
            choices.topics.retain(|_, choice| choice.is_worth_tracking(now));
        }
        self.window_start = Some(now);
    }

    /// Chooses journal or bucket for each topic of each shard.
    fn decide(&mut self, round: &Round<'_>) {
        let mut fixed_rate = self.always_journaled.average_bytes_per_second;
        let mut candidates = Vec::new();
        for (&shard, choices) in &mut self.shards {
            let shared_traffic = choices.shared_traffic(round);
            for (&topic, choice) in &mut choices.topics {
                if choice.is_held_back {
                    fixed_rate += choice.average.bytes;
                }
                candidates.push(Candidate { shard, topic, choice, shared_traffic });
            }
        }

        // Topics in the journal come first, or two of about the same size would take turns in it.
        candidates.sort_by_key(|candidate| (candidate.choice.uses_bucket, candidate.choice.average.bytes as u64));
        let mut budget = DiskBudget::beside(fixed_rate);
        for Candidate { shard, topic, choice, shared_traffic } in candidates {
            let used_bucket = choice.uses_bucket;
            choice.decide(shared_traffic, &budget, round);
            if !choice.uses_bucket && !choice.is_held_back {
                budget.spend(choice.average.bytes);
            }

            if choice.uses_bucket != used_bucket {
                tracing::info!(shard, topic_id = %format_id(topic), uses_bucket = choice.uses_bucket, "acknowledgement switched");
            }
        }
    }

    /// Returns the current choice for the topic, and starts to track the topic if it is new.
    pub(super) fn uses_bucket(&mut self, shard: u32, epoch: i32, topic: Uuid) -> bool {
        self.track_topic(shard, epoch, topic).uses_bucket
    }

    /// Finds or creates the topic's state. The shard's choices from another leader epoch are discarded first.
    fn track_topic(&mut self, shard: u32, epoch: i32, topic: Uuid) -> &TopicChoice {
        let choices = self.shards.entry(shard).or_default();
        if choices.epoch != epoch {
            *choices = ShardChoices { epoch, topics: HashMap::new() };
        }
        choices.topics.entry(topic).or_insert_with(|| TopicChoice::new(self.averaging_period))
    }

    /// Forgets a topic that no longer has `auto`.
    pub(super) fn forget(&mut self, topic: Uuid) {
        for choices in self.shards.values_mut() {
            choices.topics.remove(&topic);
        }
    }

    /// Counts a batch of a topic with `acknowledge = "journal"`.
    pub(super) fn add_always_journaled(&mut self, bytes: u64) {
        self.always_journaled.bytes_in_window += bytes;
    }

    fn choice(&mut self, shard: u32, topic: Uuid) -> Option<&mut TopicChoice> {
        self.shards.get_mut(&shard)?.topics.get_mut(&topic)
    }

    /// Counts a request that took `wait_time` to answer. Its batches have to be sorted by topic and shard.
    pub(super) fn add(&mut self, connection: usize, batches: &[SampledBatch], wait_time: Duration) {
        for topic_batches in batches.chunk_by(|one, other| one.topic == other.topic && one.shard == other.shard) {
            let SampledBatch { shard, topic, .. } = topic_batches[0];
            if let Some(choice) = self.choice(shard, topic) {
                choice.add_request(topic_batches);
            }
        }

        if self.producers_by_connection.len() < AUTO_CONNECTIONS
            || self.producers_by_connection.contains_key(&connection)
        {
            self.producers_by_connection.entry(connection).or_default().add_request(batches, wait_time);
        }
    }

    /// Says for each shard whether any topic uses the bucket. `is_current` gets a shard and the leader epoch of its choices;
    /// if it returns false, the shard is left out.
    pub(super) fn choices(&self, is_current: impl Fn(u32, i32) -> bool) -> Vec<AutoChoice> {
        let mut summaries = Vec::new();
        for (&shard, choices) in &self.shards {
            if is_current(shard, choices.epoch) {
                let uses_bucket = choices.topics.values().any(|topic| topic.uses_bucket);
                summaries.push(AutoChoice { shard, uses_bucket });
            }
        }
        summaries
    }
}

impl ShardChoices {
    /// The sum of the averages of the topics that share flushes.
    fn shared_traffic(&self, round: &Round<'_>) -> Rates {
        let mut sum = Rates::default();
        for choice in self.topics.values().filter(|choice| choice.shares_flushes(round)) {
            sum.requests += choice.average.requests;
            sum.batches += choice.average.batches;
            sum.bytes += choice.average.bytes;
        }
        sum
    }
}

impl FixedTraffic {
    fn update_average(&mut self, round: &Round<'_>) {
        let current = std::mem::take(&mut self.bytes_in_window) as f64 / round.elapsed.as_secs_f64();
        let weight = round.elapsed.div_duration_f64(round.averaging_period).min(1.0);
        self.average_bytes_per_second += (current - self.average_bytes_per_second) * weight;
    }
}
