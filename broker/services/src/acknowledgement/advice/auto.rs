//! Chooses between journal and bucket for each topic with `acknowledge = "auto"`, separately in each shard.
//!
//! A write is acknowledged once it is in the *bucket* (object storage), or in the *journal* (a copy on other brokers).
//! A *shard* is a set of partitions with one leader, whose writes go to the bucket together, in *flushes*.
//!
//! The journal answers quickly and costs money for each byte. The bucket answers slowly and costs money for each flush, so it
//! suits producers that send larger batches when they have to wait. That cannot be seen in advance, so the bucket is tried.
//!
//! - A *window* is the second or so between two decisions.
//! - *Strain* is a score for how much the bucket's latency limits the throughput of a topic's producers.
//! - A *stay* is the time that a topic has to spend in the journal before it may try the bucket.
//! - A topic's *flush cost* is the price of the flushes that it would cause. Topics of one shard can share their flushes.
//!
//! A topic starts in the journal, and switches to the bucket when its stay is over and the bucket is cheaper. It returns to the
//! journal if that becomes cheaper, or if the strain is too high. Each return because of strain doubles the stay.
//!
//! A topic also switches to the bucket, even at a higher price, if the [`DiskBudget`] has no room for it. The smallest topics get
//! that room first. A topic whose producers the bucket limits is *held back*, and stays even without room: a busy disk slows
//! them down less than the bucket would.
//!
//! For example, with a first stay of 20 s, a busy topic switches to the bucket at second 20. If its producer waits for each record,
//! the strain brings the topic back a window later. It tries again after 40 s in the journal, then after 80 s, and so on.
//!
//! A producer is *limited* by the bucket if it can neither have more requests in flight nor make them larger. Idempotent producers
//! allow one request in flight (librdkafka) or five (Java).
//!
//! During a window, [`AutoChoices::add`] counts the requests. At its end, [`AutoChoices::advance`] examines each producer,
//! updates the averages of each topic, and decides. All state is in memory only.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use lockgate_monitoring::metrics::AutoChoice;
use tokio::time::Instant;
use uuid::Uuid;

use super::disk::DiskBudget;
use super::load::{ConnectionLoad, SampledBatch};
use super::{FIVE_IN_FLIGHT, MIN_SAVING, MonthlyCosts, ONE_IN_FLIGHT, Prices, SMALL_FULL_BATCH, is_cheaper};
use crate::deleted_topics::format_id;
use crate::limits::AUTO_CONNECTIONS;

/// Time between decisions.
const WINDOW: Duration = Duration::from_secs(1);
/// The longest time for which a topic has to stay in the journal.
const MAX_STAY: Duration = Duration::from_secs(6 * 3_600);
/// If a stay ended this long ago, the doubling starts again from the length of the first stay.
const STAY_RESET: Duration = Duration::from_secs(5 * 60);
/// Typical time of a write to the bucket, in addition to the flush interval.
const WRITE_TIME: Duration = Duration::from_millis(50);
/// Requests cannot grow much beyond this with the clients' default limit of 1 MB (bytes).
const FULL_REQUEST: u64 = 768 << 10;
/// Java's default `batch.size` (bytes).
const JAVA_BATCH: u64 = 16 << 10;
/// A producer's batches count as full if their average size is at least this share of the largest one.
const FULL_SHARE: f64 = 0.9;
/// A topic counts as slowed down in a window with less than this share of its average requests and bytes.
const SLOWED: f64 = 0.75;
/// The strain of a window in which the bucket has not limited a producer.
const NO_STRAIN: u32 = 0;
/// The strain of a window in which the bucket may have limited a producer, but the evidence is weak.
const WEAK_STRAIN: u32 = 1;
/// The strain of a window in which the bucket has clearly limited a producer. It returns the topic to the journal at once.
const DECISIVE_STRAIN: u32 = STRAINED_WINDOWS;
/// A topic returns to the journal at this strain, that is, after this many windows with [`WEAK_STRAIN`]. The switch to the bucket,
/// or one slow write, causes strain for fewer windows than this.
const STRAINED_WINDOWS: u32 = 3;
/// A topic counts as idle below this average traffic (bytes per second).
const MIN_ACTIVE_RATE: f64 = 1.0;
/// A producer counts as sending one request at a time if the sum of its waits is at most this multiple of its busy time.
const MAX_OVERLAP: f64 = 1.05;
/// A topic leaves the bucket if the journal would cost less than this in a month ($). It is half of the saving that a switch to the
/// bucket needs.
const NEGLIGIBLE_COST: f64 = MIN_SAVING / 2.0;

#[derive(Default)]
pub(super) struct AutoChoices {
    /// The period over which traffic is averaged to calculate costs. It is also the length of a topic's first stay.
    averaged: Duration,
    window_start: Option<Instant>,
    shards: BTreeMap<u32, ShardChoices>,
    /// The producers of the current window, by connection id.
    connections: HashMap<usize, Producer>,
    always_journaled: FixedTraffic,
}

/// The traffic of the topics with `acknowledge = "journal"`, which share the disks with those that have `auto`.
#[derive(Default)]
struct FixedTraffic {
    bytes_in_window: u64,
    /// The moving average (bytes per second).
    average: f64,
}

/// One topic in one shard, at the end of a window.
struct Candidate<'a> {
    shard: u32,
    topic: Uuid,
    choice: &'a mut TopicChoice,
    /// The total of the shard's topics that share flushes.
    shared_traffic: Rates,
}

/// A connection in the current window.
#[derive(Default)]
struct Producer {
    load: ConnectionLoad,
    /// The shards and topics that it has written to.
    targets: BTreeSet<(u32, Uuid)>,
    /// Time with at least one request in flight.
    busy: Duration,
    last_response: Option<Instant>,
}

/// How many requests a producer had in flight throughout a window.
enum Pipeline {
    /// Always one, which is librdkafka's limit.
    FullWithOne,
    /// About five, which is Java's limit.
    FullWithFive,
    NotFull,
}

#[derive(Default)]
struct ShardChoices {
    /// The leader epoch in which the choices were made. A new leader starts over.
    epoch: i32,
    topics: HashMap<Uuid, TopicChoice>,
}

/// A topic's traffic in one window.
#[derive(Clone, Copy, Default)]
struct Totals {
    requests: f64,
    batches: f64,
    bytes: f64,
}

/// Traffic per second.
#[derive(Clone, Copy, Default)]
struct Rates {
    requests: f64,
    batches: f64,
    bytes: f64,
}

/// What has happened to a topic since the last decision.
#[derive(Default)]
struct Window {
    traffic: Totals,
    /// The highest strain of any of the topic's producers. It is measured only while the topic uses the bucket.
    strain: u32,
    /// Whether the bucket would limit one of the topic's producers. It is estimated only while the topic uses the journal.
    would_be_limited: bool,
}

/// The choice for the partitions of one topic in one shard.
struct TopicChoice {
    uses_bucket: bool,
    window: Window,
    /// The moving average of the traffic.
    average: Rates,
    /// The period that `average` covers. It grows until it reaches the averaging period.
    measured: Duration,
    /// The sum of the windows' strain since the last switch to the bucket. Each window without strain lowers it by one.
    strain: u32,
    /// The length of the current or latest stay.
    stay: Duration,
    /// The earliest time at which the topic may switch to the bucket.
    stay_ends: Instant,
    /// Whether the current stay is due to a producer that the bucket limits.
    is_held_back: bool,
}

/// What all decisions at the end of a window have in common.
struct Round<'a> {
    now: Instant,
    /// The length of the window that has ended.
    elapsed: Duration,
    /// The period over which traffic is averaged.
    averaged: Duration,
    prices: &'a Prices,
}

impl AutoChoices {
    pub(super) fn new(averaging_period: Duration) -> Self {
        Self { averaged: averaging_period, ..Self::default() }
    }

    /// Decides for all topics, if the window has ended.
    pub(super) fn advance(&mut self, prices: impl FnOnce() -> Prices) {
        let now = Instant::now();
        let window_start = *self.window_start.get_or_insert(now);
        let elapsed = now - window_start;
        if elapsed < WINDOW {
            return;
        }

        let round = Round { now, elapsed, averaged: self.averaged, prices: &prices() };
        let producers = std::mem::take(&mut self.connections);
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
        let mut fixed_rate = self.always_journaled.average;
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
        choices.topics.entry(topic).or_insert_with(|| TopicChoice::new(self.averaged))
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
                choice.window.traffic.add_request(topic_batches);
            }
        }

        if self.connections.len() < AUTO_CONNECTIONS || self.connections.contains_key(&connection) {
            self.connections.entry(connection).or_default().add_request(batches, wait_time);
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
        let weight = round.elapsed.div_duration_f64(round.averaged).min(1.0);
        self.average += (current - self.average) * weight;
    }
}

impl Totals {
    fn add_request(&mut self, batches: &[SampledBatch]) {
        self.requests += 1.0;
        self.batches += batches.len() as f64;
        self.bytes += batches.iter().map(|batch| batch.bytes as f64).sum::<f64>();
    }

    fn per_second(self, elapsed: Duration) -> Rates {
        let seconds = elapsed.as_secs_f64();
        Rates { requests: self.requests / seconds, batches: self.batches / seconds, bytes: self.bytes / seconds }
    }
}

impl Rates {
    /// Moves these average rates towards `current`. With a weight of 0.05, an average of 100 and a current rate of 300 give 110.
    fn move_towards(&mut self, current: Self, weight: f64) {
        self.requests += (current.requests - self.requests) * weight;
        self.batches += (current.batches - self.batches) * weight;
        self.bytes += (current.bytes - self.bytes) * weight;
    }
}

impl TopicChoice {
    fn new(first_stay: Duration) -> Self {
        Self {
            uses_bucket: false,
            window: Window::default(),
            average: Rates::default(),
            measured: Duration::ZERO,
            strain: 0,
            stay: first_stay,
            stay_ends: Instant::now() + first_stay,
            is_held_back: false,
        }
    }

    /// Whether the topic still has traffic, or its last stay is recent enough to affect the length of the next one.
    fn is_worth_tracking(&self, now: Instant) -> bool {
        self.average.bytes >= MIN_ACTIVE_RATE || now < self.stay_ends + STAY_RESET
    }

    /// Records in the window whether the bucket limits this producer or, while the topic uses the journal, would limit it.
    fn examine(&mut self, producer: &Producer, round: &Round<'_>) {
        if self.uses_bucket {
            // Both rates have to fall: a producer that merely has less to send makes as many requests as before.
            let current = self.window.traffic.per_second(round.elapsed);
            let is_slowed =
                current.requests < self.average.requests * SLOWED && current.bytes < self.average.bytes * SLOWED;
            self.window.strain = self.window.strain.max(producer.strain(round.elapsed, is_slowed));
        } else {
            let wait_in_windows = (round.prices.flush_interval + WRITE_TIME).div_duration_f64(round.elapsed);
            self.window.would_be_limited |= would_be_limited(&producer.load, wait_in_windows);
        }
    }

    /// Adds the window that has just ended to the moving average.
    fn update_average(&mut self, round: &Round<'_>) {
        let current = self.window.traffic.per_second(round.elapsed);

        // The window counts in proportion to its share of the averaged period, which is never shorter than the window.
        self.measured = (self.measured + round.elapsed).min(round.averaged).max(round.elapsed);
        let weight = round.elapsed.div_duration_f64(self.measured);
        self.average.move_towards(current, weight);
    }

    /// Keeps the topic in the journal while the bucket would limit one of its producers.
    fn update_stay(&mut self, now: Instant) {
        if self.window.would_be_limited {
            // Extend the stay beyond the next decision. If the load falls in the middle of the next window, that window has many
            // bytes but a low average batch size, so the producer would wrongly seem able to send larger batches.
            self.stay_ends = self.stay_ends.max(now + 2 * WINDOW);
            self.is_held_back = true;
        } else if now >= self.stay_ends {
            self.is_held_back = false;
        }
    }

    /// Whether the topic may split the price of the shard's flushes with other topics: its stay is over, and its batches are large.
    /// Other topics are charged the whole price, or every small topic would follow a large one into the slower bucket.
    fn shares_flushes(&self, round: &Round<'_>) -> bool {
        let has_large_batches = self.average.bytes > self.average.batches * JAVA_BATCH as f64;
        round.now >= self.stay_ends && has_large_batches
    }

    /// Chooses journal or bucket for the next window. `shared_traffic` is the total of the shard's topics that share flushes.
    fn decide(&mut self, shared_traffic: Rates, budget: &DiskBudget, round: &Round<'_>) {
        let ended_window = std::mem::take(&mut self.window);
        let costs = MonthlyCosts {
            // The journal's cost is that of copying the records to brokers in other zones.
            journal: round.prices.of_copies(self.average.bytes),
            bucket: self.flush_cost(shared_traffic, round),
        };

        if self.uses_bucket {
            self.add_strain(ended_window.strain);
            self.decide_in_bucket(&costs, budget, round);
        } else if round.now >= self.stay_ends {
            // The average stays high for a while after the load has fallen, so the last window has to be too much as well.
            let rate = self.average.bytes.min(ended_window.traffic.per_second(round.elapsed).bytes);
            if !budget.allows_staying(rate) || is_bucket_worth_trying(&costs, &ended_window, round) {
                self.switch_to_bucket();
            }
        }
    }

    /// The monthly price of the topic's own flushes, or its part of the shared flushes if that is less.
    fn flush_cost(&self, shared_traffic: Rates, round: &Round<'_>) -> f64 {
        let cost_alone = round.prices.of_flushes(self.average.requests);
        if !self.shares_flushes(round) {
            return cost_alone;
        }

        // Each topic pays for the shared flushes in proportion to its bytes.
        let shared_cost = round.prices.of_flushes(shared_traffic.requests);
        cost_alone.min(shared_cost * self.average.bytes / shared_traffic.bytes)
    }

    fn switch_to_bucket(&mut self) {
        self.uses_bucket = true;
        self.strain = NO_STRAIN;
    }

    fn add_strain(&mut self, window_strain: u32) {
        if window_strain == NO_STRAIN {
            self.strain = self.strain.saturating_sub(1);
        } else {
            self.strain += window_strain;
        }
    }

    /// Returns to the journal if the strain is too high, or if the bucket no longer saves money and the disks have room.
    fn decide_in_bucket(&mut self, costs: &MonthlyCosts, budget: &DiskBudget, round: &Round<'_>) {
        // These thresholds are below those for choosing the bucket, so that a topic near them does not flap.
        let is_journal_cheap = costs.journal <= costs.bucket || costs.journal < NEGLIGIBLE_COST;

        if self.strain >= STRAINED_WINDOWS {
            self.double_stay(round);
            self.return_to_journal(round.now);
            self.is_held_back = true;
        } else if is_journal_cheap && budget.allows_returning(self.average.bytes) {
            self.return_to_journal(round.now);
        }
    }

    /// Makes the topic try the bucket ever more rarely, because each return pauses the shard's journal.
    fn double_stay(&mut self, round: &Round<'_>) {
        let first_stay = round.averaged;
        let previous_stay = if round.now >= self.stay_ends + STAY_RESET { first_stay } else { self.stay };
        self.stay = MAX_STAY.min(previous_stay * 2);
    }

    fn return_to_journal(&mut self, now: Instant) {
        self.uses_bucket = false;
        self.stay_ends = now + self.stay;
    }
}

/// Whether the bucket would save enough money. [`is_cheaper`] demands a margin of at least [`MIN_SAVING`].
fn is_bucket_worth_trying(costs: &MonthlyCosts, ended_window: &Window, round: &Round<'_>) -> bool {
    let is_cheaper_on_average = is_cheaper(costs.bucket, costs.journal);
    // The average stays high for a while after the load has fallen, so the last window has to justify the switch too.
    let current_rates = ended_window.traffic.per_second(round.elapsed);
    let is_cheaper_now = is_cheaper(costs.bucket, round.prices.of_copies(current_rates.bytes));
    is_cheaper_now && is_cheaper_on_average
}

/// Whether a producer sends full batches of the default size, and would need more requests in flight than Java allows.
/// `wait_in_windows` is the time for which each request would wait for the bucket, divided by the length of the window.
fn would_be_limited(load: &ConnectionLoad, wait_in_windows: f64) -> bool {
    // For example, 20 requests in a window that each wait for 0.3 windows are 6 requests in flight on average.
    let in_flight = load.requests as f64 * wait_in_windows;
    has_small_full_batches(load) && in_flight >= FIVE_IN_FLIGHT.start
}

/// Whether the producer's batches seem to be capped by a small `batch.size`.
fn has_small_full_batches(load: &ConnectionLoad) -> bool {
    // Capped batches stay within Java's default, or all have about the same size. If the sizes vary, `linger.ms` ends the
    // batches, and they could still grow.
    let has_ceiling =
        load.largest_batch <= JAVA_BATCH || load.batch_bytes() as f64 >= load.largest_batch as f64 * FULL_SHARE;
    // `SMALL_FULL_BATCH` is a range around Java's default size, and `batch_bytes` is the producer's average.
    has_ceiling && SMALL_FULL_BATCH.contains(&load.batch_bytes())
}

impl Producer {
    fn add_request(&mut self, batches: &[SampledBatch], wait_time: Duration) {
        let now = Instant::now();
        self.load.add(batches.iter().map(|batch| batch.bytes), wait_time);
        self.targets.extend(batches.iter().map(|batch| (batch.shard, batch.topic)));

        // Requests overlap, so only the part of the wait after the previous response counts.
        self.busy += match self.last_response {
            Some(last_response) => wait_time.min(now - last_response),
            None => wait_time,
        };
        self.last_response = Some(now);
    }

    /// Finds out whether the producer was at its limit of requests in flight, in a window of length `elapsed`.
    fn pipeline(&self, elapsed: Duration) -> Pipeline {
        // For example, waits that add up to 5 s in a window of 1 s are five requests in flight on average.
        let in_flight = self.load.waited.div_duration_f64(elapsed);
        // Measured averages are inexact, so `FIVE_IN_FLIGHT` and `ONE_IN_FLIGHT` are ranges around 5 and 1.
        if FIVE_IN_FLIGHT.contains(&in_flight) {
            return Pipeline::FullWithFive;
        }

        // A burst of parallel requests in a part of the window also averages one in flight. These two tests rule that out.
        let is_always_busy = self.busy.div_duration_f64(elapsed) >= ONE_IN_FLIGHT.start;
        let sends_one_at_a_time = self.load.waited <= self.busy.mul_f64(MAX_OVERLAP);
        if ONE_IN_FLIGHT.contains(&in_flight) && is_always_busy && sends_one_at_a_time {
            Pipeline::FullWithOne
        } else {
            Pipeline::NotFull
        }
    }

    /// Scores how much the bucket has limited this producer in a window of length `elapsed`. The score is zero unless the producer
    /// always had its maximum of requests in flight. `is_slowed` says whether the topic's traffic has fallen, see [`SLOWED`].
    fn strain(&self, elapsed: Duration, is_slowed: bool) -> u32 {
        let load = &self.load;
        let cannot_enlarge_batches = match self.pipeline(elapsed) {
            Pipeline::NotFull => return NO_STRAIN,
            // One small request at a time suggests a program that waits for each record.
            Pipeline::FullWithOne => load.batch_bytes() < SMALL_FULL_BATCH.end,
            Pipeline::FullWithFive => has_small_full_batches(load),
        };
        if cannot_enlarge_batches {
            return DECISIVE_STRAIN;
        }

        // Weak evidence: the traffic has fallen, or the average request can hardly grow.
        if is_slowed || load.bytes / load.requests >= FULL_REQUEST { WEAK_STRAIN } else { NO_STRAIN }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRICES: Prices = Prices { flush_interval: Duration::from_millis(100), copies: 2 };

    /// Requests in a second, and KiB in each.
    type Load = (u32, u64);

    const TOPIC: Uuid = Uuid::nil();

    impl AutoChoices {
        fn route(&mut self, topic: Uuid) -> bool {
            self.advance(|| PRICES);
            self.uses_bucket(1, 1, topic)
        }
    }

    /// Gives each load a topic and a producer in one shard. Returns which of them use the bucket after two minutes.
    async fn side_by_side(choices: &mut AutoChoices, loads: &[Load]) -> Vec<bool> {
        let mut routes = vec![false; loads.len()];
        for _ in 0..120 {
            for (index, &(requests, kib)) in loads.iter().enumerate() {
                let topic = Uuid::from_u128(index as u128);
                routes[index] = choices.route(topic);
                for _ in 0..requests {
                    choices.add(index, &[SampledBatch { topic, shard: 1, bytes: kib << 10 }], Duration::from_millis(1));
                }
            }
            tokio::time::advance(WINDOW).await;
        }
        routes
    }

    /// The prices on Azure and in one zone.
    const FREE_COPIES: Prices = Prices { copies: 0, ..PRICES };

    /// Gives each load a topic in a shard of its own, beside `fixed_mib` a second with `journal`. Returns which of them use the
    /// bucket after two minutes, and fails if one has switched more than once.
    async fn with_free_copies(choices: &mut AutoChoices, fixed_mib: u64, loads: &[Load]) -> Vec<bool> {
        let mut histories = vec![Vec::new(); loads.len()];
        for _ in 0..120 {
            choices.advance(|| FREE_COPIES);
            choices.add_always_journaled(fixed_mib << 20);
            for (index, &(requests, kib)) in loads.iter().enumerate() {
                let shard = index as u32;
                histories[index].push(choices.uses_bucket(shard, 1, TOPIC));
                for _ in 0..requests {
                    let batch = SampledBatch { topic: TOPIC, shard, bytes: kib << 10 };
                    choices.add(index, &[batch], Duration::from_millis(1));
                }
            }
            tokio::time::advance(WINDOW).await;
        }

        let mut routes = Vec::new();
        for mut history in histories {
            history.dedup();
            assert!(history.len() <= 2, "a topic flaps: {history:?}");
            routes.push(history[history.len() - 1]);
        }
        routes
    }

    /// Batches that could still grow.
    fn bulk(mib_per_second: u32) -> Load {
        (4 * mib_per_second, 256)
    }

    #[tokio::test(start_paused = true)]
    async fn largest_topics_leave_the_journal_before_the_disks_are_too_slow() {
        const SMALL: Load = (100, 2);
        const FULL_JAVA_BATCHES: Load = (512, 16);
        for (name, fixed_mib, loads, expected) in [
            ("below the limit", 0, vec![bulk(9), SMALL], vec![false, false]),
            ("above the limit", 0, vec![bulk(10), bulk(2), SMALL], vec![true, false, false]),
            ("the sum of the shards", 0, vec![bulk(4), bulk(5), bulk(3)], vec![false, true, false]),
            ("beside `journal`", 6, vec![bulk(4), bulk(2)], vec![true, false]),
            ("beside too much `journal`", 30, vec![bulk(2), SMALL], vec![true, false]),
            ("beside a topic that is held back", 0, vec![FULL_JAVA_BATCHES, bulk(3)], vec![false, true]),
            ("held back above the limit", 0, vec![(2_000, 16), SMALL], vec![false, false]),
        ] {
            let mut choices = AutoChoices::new(Duration::from_secs(20));
            assert_eq!(with_free_copies(&mut choices, fixed_mib, &loads).await, expected, "{name}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn topic_returns_when_the_disks_have_room_to_spare() {
        let mut choices = AutoChoices::new(Duration::from_secs(20));
        for (mib_per_second, uses_bucket) in [(12, true), (8, true), (5, false), (8, false), (12, true)] {
            let routes = with_free_copies(&mut choices, 0, &[bulk(mib_per_second)]).await;
            assert_eq!(routes, [uses_bucket], "{mib_per_second} MiB/s");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn topic_in_the_bucket_does_not_displace_a_larger_one() {
        let mut choices = AutoChoices::new(Duration::from_secs(20));
        assert_eq!(with_free_copies(&mut choices, 0, &[bulk(6), bulk(7)]).await, [false, true]);
        assert_eq!(with_free_copies(&mut choices, 0, &[bulk(7), bulk(6)]).await, [false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn each_topic_has_its_own_choice() {
        let mut choices = AutoChoices::new(Duration::from_secs(20));
        let loads = [(16, 256), (32, 16), (200, 3), (1, 50)];
        assert_eq!(side_by_side(&mut choices, &loads).await, [true, false, false, false]);
        assert!(choices.choices(|_, _| true)[0].uses_bucket);

        assert_eq!(side_by_side(&mut choices, &[(0, 0), (32, 16)]).await, [false, false]);
        tokio::time::advance(2 * STAY_RESET).await;
        choices.advance(|| PRICES);
        assert!(!choices.choices(|_, _| true)[0].uses_bucket);
        assert!(!choices.shards[&1].topics.contains_key(&TOPIC), "an idle topic is forgotten");
    }

    #[tokio::test(start_paused = true)]
    async fn topic_without_auto_leaves_the_metric_at_once() {
        let mut choices = settled_in_bucket().await;
        choices.forget(TOPIC);
        assert!(!choices.choices(|_, _| true)[0].uses_bucket);
    }

    #[tokio::test(start_paused = true)]
    async fn topics_with_large_batches_share_the_price_of_flushes() {
        let mut choices = AutoChoices::new(Duration::from_secs(20));
        assert_eq!(side_by_side(&mut choices, &[(10, 64)]).await, [false]);
        assert_eq!(side_by_side(&mut choices, &[(10, 64); 5]).await, [true; 5]);
    }

    /// Returns the seconds at which the choice has changed. The bucket answers after 150 ms.
    async fn switches(choices: &mut AutoChoices, seconds: u32, in_journal: Load, in_bucket: Load) -> Vec<u32> {
        let mut found = Vec::new();
        let mut before = choices.choices(|_, _| true).first().is_some_and(|choice| choice.uses_bucket);
        for second in 0..seconds {
            let now = choices.route(TOPIC);
            found.extend((std::mem::replace(&mut before, now) != now).then_some(second));
            let ((requests, kib), waited) = if now { (in_bucket, 150) } else { (in_journal, 1) };
            send(choices, (requests, kib), waited, WINDOW).await;
        }
        found
    }

    /// Spreads the responses evenly over `duration`.
    async fn send(choices: &mut AutoChoices, (requests, kib): Load, waited_ms: u64, duration: Duration) {
        let began = Instant::now();
        for number in 1..=requests {
            tokio::time::advance(began + duration * number / requests - Instant::now()).await;
            choices.add(
                7,
                &[SampledBatch { topic: TOPIC, shard: 1, bytes: kib << 10 }],
                Duration::from_millis(waited_ms),
            );
        }
    }

    /// Five requests in flight, whose batches could still grow.
    const STEADY: Load = (33, 515);

    async fn settled_in_bucket() -> AutoChoices {
        let mut choices = AutoChoices::new(Duration::from_secs(20));
        assert_eq!(switches(&mut choices, 100, (200, 85), STEADY).await, [20]);
        choices
    }

    #[tokio::test(start_paused = true)]
    async fn producer_that_stops_or_starts_is_not_held_back() {
        for kib in [32, 515] {
            let mut choices = settled_in_bucket().await;
            for _ in 0..STRAINED_WINDOWS {
                assert!(choices.route(TOPIC));
                send(&mut choices, (7, kib), 150, WINDOW / 5).await;
                tokio::time::advance(WINDOW * 4 / 5).await;
            }
            assert_eq!(switches(&mut choices, 10, STEADY, STEADY).await, Vec::<u32>::new(), "{kib} KiB");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_slow_write_and_less_traffic_cause_no_return() {
        let mut choices = settled_in_bucket().await;
        for (load, waited_ms) in [((15, 515), 300), ((33, 800), 150)] {
            assert!(choices.route(TOPIC));
            send(&mut choices, load, waited_ms, WINDOW).await;
        }
        assert_eq!(switches(&mut choices, 60, STEADY, (33, 200)).await, Vec::<u32>::new());
    }

    #[tokio::test(start_paused = true)]
    async fn falling_load_stays_in_the_journal() {
        let mut choices = AutoChoices::new(Duration::from_secs(20));
        assert_eq!(switches(&mut choices, 60, (1_000, 16), (33, 16)).await, Vec::<u32>::new());
        assert!(!choices.route(TOPIC));
        send(&mut choices, (125, 16), 1, WINDOW / 8).await;
        send(&mut choices, (175, 1), 1, WINDOW * 7 / 8).await;
        assert_eq!(switches(&mut choices, 60, (200, 1), (200, 1)).await, Vec::<u32>::new());
    }

    #[tokio::test(start_paused = true)]
    async fn batches_that_lingered_are_not_taken_for_full_ones() {
        for (sizes, uses_bucket) in [([12, 20], true), ([12, 16], false), ([31, 32], false)] {
            let mut choices = AutoChoices::new(Duration::from_secs(20));
            for kib in sizes.into_iter().cycle().take(60) {
                choices.route(TOPIC);
                send(&mut choices, (100, kib), 1, WINDOW / 2).await;
            }
            assert_eq!(choices.route(TOPIC), uses_bucket, "{sizes:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn producer_whose_batches_vary_is_not_held_back() {
        let mut choices = AutoChoices::new(Duration::from_secs(20));
        assert_eq!(switches(&mut choices, 21, (500, 4), (500, 4)).await, [20]);

        // After each flush, one request takes what has waited, and four small ones follow.
        for _ in 0..100 {
            assert!(choices.route(TOPIC));
            send(&mut choices, (1, 280), 150, Duration::from_millis(30)).await;
            send(&mut choices, (4, 5), 150, Duration::from_millis(120)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pause_of_the_switch_causes_no_return() {
        let mut choices = AutoChoices::new(Duration::from_secs(20));
        assert_eq!(switches(&mut choices, 21, (200, 85), (33, 300)).await, [20]);
        assert_eq!(switches(&mut choices, 1, (200, 85), (33, 800)).await, Vec::<u32>::new());
        assert_eq!(switches(&mut choices, 60, (200, 85), STEADY).await, Vec::<u32>::new());
    }

    #[tokio::test(start_paused = true)]
    async fn producer_that_is_held_back_later_causes_a_return() {
        for (load, seconds) in [((33, 16), 1), ((6, 4), 1), ((33, 900), 3)] {
            assert_eq!(switches(&mut settled_in_bucket().await, 10, load, load).await, [seconds], "{load:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stay_is_short_again_after_a_long_time_in_the_bucket() {
        let mut choices = AutoChoices::new(Duration::from_secs(20));
        let full = [(200, 100), (33, 100)];
        assert_eq!(switches(&mut choices, 100, full[0], full[1]).await, [20, 23, 63, 66]);
        assert_eq!(switches(&mut choices, 400, (200, 85), STEADY).await, [46]);
        assert_eq!(switches(&mut choices, 100, full[0], (6, 4)).await, [1, 41, 42]);
    }

    #[tokio::test(start_paused = true)]
    async fn bucket_is_used_while_it_is_cheaper_and_holds_no_producer_back() {
        for (name, in_journal, in_bucket, expected) in [
            ("batches that grow", (200, 85), (33, 515), vec![20]),
            ("little traffic", (200, 2), (33, 12), vec![]),
            ("full batches of the default size", (1_000, 16), (33, 16), vec![]),
            ("full batches of 100 KiB", (200, 100), (33, 100), vec![20, 23, 63, 66, 146, 149]),
            ("a program that waits for each record", (2_000, 4), (6, 4), vec![20, 21, 61, 62, 142, 143]),
        ] {
            assert_eq!(
                switches(&mut AutoChoices::new(Duration::from_secs(20)), 200, in_journal, in_bucket).await,
                expected,
                "{name}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn journal_is_used_again_with_less_traffic_and_by_a_new_leader() {
        let mut choices = AutoChoices::new(Duration::from_secs(20));
        assert_eq!(switches(&mut choices, 30, (20, 500), (20, 500)).await, [20]);
        assert_eq!(switches(&mut choices, 100, (20, 1), (20, 1)).await.len(), 1);
        assert_eq!(switches(&mut choices, 30, (20, 500), (20, 500)).await.len(), 1);
        assert!(choices.route(TOPIC) && !choices.uses_bucket(1, 2, TOPIC));
    }
}
