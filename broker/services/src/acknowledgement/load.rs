//! Measures a broker's produce requests, to advise on how each topic should acknowledge writes.
//!
//! Each request has a [`ProduceSample`], which collects the sizes of its batches. When the sample is dropped, it adds them and the
//! request's wait time to the current *interval*. Advice is based on the last complete interval. Batches of topics with
//! `acknowledge = "auto"` are also reported to [`AutoChoices`], which picks journal or bucket for them.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lockgate_auth::Session;
use lockgate_catalog::Topic;
use lockgate_cluster_state::view::Membership;
use lockgate_config::Config;
use lockgate_log::Partition;
use lockgate_monitoring::metrics::AutoChoice;
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::auto::AutoChoices;
use super::prices::Prices;
use super::{is_auto, is_journaled};
use crate::Services;
use crate::limits::{MEASURED_CONNECTIONS, MEASURED_TOPICS};

/// The measured average of requests in flight when an idempotent librdkafka producer is always at its limit of one.
pub(super) const ONE_IN_FLIGHT: Range<f64> = 0.8..1.1;
/// The same for an idempotent Java producer, whose limit is five.
pub(super) const FIVE_IN_FLIGHT: Range<f64> = 4.0..5.5;
/// About Java's default `batch.size`. Smaller batches are not full, and can still grow.
pub(super) const SMALL_FULL_BATCH_BYTES: Range<u64> = 8 * 1024..64 * 1024;
/// It is long enough that a short burst gives no advice.
pub(super) const MEASURING_INTERVAL: Duration = Duration::from_secs(60);

/// The requests with batches of one topic in one interval.
#[derive(Default)]
pub(super) struct TopicLoad {
    pub(super) shards: BTreeMap<u32, ShardLoad>,
    /// Only the first connections of the interval are measured.
    pub(super) connections: Vec<ConnectionLoad>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct ShardLoad {
    pub(super) requests: u64,
    pub(super) bytes: u64,
}

#[derive(Default)]
pub(super) struct ConnectionLoad {
    id: usize,
    pub(super) requests: u64,
    batches: u64,
    pub(super) bytes: u64,
    pub(super) largest_batch: u64,
    /// Total time between the appends and the responses.
    pub(super) waited: Duration,
}

impl ConnectionLoad {
    /// Counts a request with batches of these sizes.
    pub(super) fn add(&mut self, batch_sizes: impl Iterator<Item = u64>, wait_time: Duration) {
        self.requests += 1;
        for bytes in batch_sizes {
            self.batches += 1;
            self.bytes += bytes;
            self.largest_batch = self.largest_batch.max(bytes);
        }
        self.waited += wait_time;
    }

    pub(super) fn average_batch_bytes(&self) -> u64 {
        self.bytes / self.batches
    }
}

pub(super) type TopicLoads = HashMap<Uuid, TopicLoad>;

/// The measurements of all produce requests at this broker.
#[derive(Default)]
pub struct ProduceLoad {
    intervals: Mutex<Intervals>,
    /// Empty until a topic with `acknowledge = "auto"` gets records.
    auto: OnceLock<Mutex<AutoChoices>>,
}

#[derive(Default)]
struct Intervals {
    /// When the current interval began. `None` before the first use.
    started: Option<Instant>,
    current: TopicLoads,
    /// The last complete interval.
    last: Arc<TopicLoads>,
}

impl Intervals {
    /// Starts a new interval if the current one is over.
    fn advance(&mut self, now: Instant) {
        let started = *self.started.get_or_insert(now);
        let age = now.saturating_duration_since(started);
        if age >= 2 * MEASURING_INTERVAL {
            // A whole interval has passed without requests, so the last complete interval is empty.
            *self = Self { started: Some(now), ..Self::default() };
        } else if age >= MEASURING_INTERVAL {
            self.last = Arc::new(std::mem::take(&mut self.current));
            self.started = Some(started + MEASURING_INTERVAL);
        }
    }
}

impl ProduceLoad {
    /// The last complete interval.
    pub(super) fn last(&self) -> Arc<TopicLoads> {
        let mut intervals = self.intervals.lock();
        intervals.advance(Instant::now());
        intervals.last.clone()
    }

    /// Says for each of this broker's shards whether its `auto` topics use the bucket. Shards without records of such topics are
    /// left out.
    pub fn auto_choices(&self, config: &Config, membership: &Membership) -> Vec<AutoChoice> {
        let Some(auto) = self.auto.get() else { return Vec::new() };
        let mut auto = auto.lock();
        // Produce requests normally trigger the decisions. Trigger them here too, or an idle broker would report old choices.
        auto.advance(|| Prices::current(config, membership));
        auto.choices(|shard, epoch| membership.leader(shard).is_some_and(|leader| leader.epoch == epoch))
    }

    /// Makes the decisions that are due, and returns whether the topic now uses the bucket in this shard.
    fn choose_for_auto_topic(
        &self,
        config: &Config,
        membership: &Membership,
        shard: u32,
        leader_epoch: i32,
        topic: Uuid,
    ) -> bool {
        let averaging_period = Duration::from_millis(config.cluster.auto_average_ms);
        let mut choices = self.auto.get_or_init(|| Mutex::new(AutoChoices::new(averaging_period))).lock();
        choices.advance(|| Prices::current(config, membership));
        choices.uses_bucket(shard, leader_epoch, topic)
    }
}

/// One produce request, from its append until it is dropped with its response.
pub struct ProduceSample {
    load: Arc<ProduceLoad>,
    connection: usize,
    started: Instant,
    batches: Vec<SampledBatch>,
    /// The batches whose topics have `acknowledge = "auto"`.
    auto_batches: Vec<SampledBatch>,
}

/// Batches are sorted by these fields in this order, which brings those of a topic, and of its shards, together.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SampledBatch {
    pub(super) topic: Uuid,
    pub(super) shard: u32,
    pub(super) bytes: u64,
}

impl ProduceSample {
    /// Returns `None` for a single broker, which measures nothing.
    pub fn start(services: &Services, session: &Arc<Session>) -> Option<Self> {
        if services.cluster.membership.is_single_broker() {
            return None;
        }

        // Each connection has a session of its own, so the session's address identifies it.
        let connection = Arc::as_ptr(session).addr();
        Some(Self::new(services.clients.produce_load.clone(), connection))
    }

    pub(super) fn new(load: Arc<ProduceLoad>, connection: usize) -> Self {
        Self { load, connection, started: Instant::now(), batches: Vec::new(), auto_batches: Vec::new() }
    }

    /// Chooses journal or bucket for the partition's next batch, if the topic has `acknowledge = "auto"`. `bytes` is the batch's size.
    pub fn route(&mut self, services: &Services, topic: &Topic, partition: &Partition, bytes: u64) {
        let config = &services.config;
        let cluster = &services.cluster;

        if is_auto(config, topic)
            && let Some(shard) = topic.shard(partition.id().index)
            && let Some(leader) = cluster.membership.leader(shard)
        {
            let uses_bucket =
                self.load.choose_for_auto_topic(config, &cluster.membership, shard, leader.epoch, topic.id);
            partition.bypass_journal(uses_bucket);
            self.auto_batches.push(SampledBatch { topic: topic.id, shard, bytes });
        } else if let Some(auto) = self.load.auto.get() {
            // Undo any choice that was made while the topic still had `auto`.
            partition.bypass_journal(false);

            let mut choices = auto.lock();
            choices.forget(topic.id);
            if is_journaled(config, topic) {
                choices.add_always_journaled(bytes);
            }
        }
    }

    pub fn add_batch(&mut self, topic: &Topic, index: i32, bytes: u64) {
        if let Some(shard) = topic.shard(index) {
            self.batches.push(SampledBatch { topic: topic.id, shard, bytes });
        }
    }

    /// Reports the request to [`AutoChoices`], if it had batches of `auto` topics.
    fn report_auto_batches(&mut self, now: Instant) {
        if let Some(auto) = self.load.auto.get()
            && !self.auto_batches.is_empty()
        {
            self.auto_batches.sort_unstable();
            auto.lock().add(self.connection, &self.auto_batches, now - self.started);
        }
    }

    /// Counts the request in the current interval. `self.batches` has to be sorted.
    fn add_to_interval(&self, now: Instant) {
        let mut intervals = self.load.intervals.lock();
        intervals.advance(now);
        for batches in self.batches.chunk_by(|one, other| one.topic == other.topic) {
            let topic = batches[0].topic;
            if intervals.current.len() < MEASURED_TOPICS || intervals.current.contains_key(&topic) {
                intervals.current.entry(topic).or_default().add(self.connection, batches, now - self.started);
            }
        }
    }
}

impl Drop for ProduceSample {
    fn drop(&mut self) {
        self.batches.sort_unstable();
        let now = Instant::now();
        self.report_auto_batches(now);
        self.add_to_interval(now);
    }
}

impl TopicLoad {
    /// Counts one request. Its batches have to be sorted by shard.
    fn add(&mut self, connection_id: usize, batches: &[SampledBatch], wait_time: Duration) {
        for shard_batches in batches.chunk_by(|one, other| one.shard == other.shard) {
            let shard_load = self.shards.entry(shard_batches[0].shard).or_default();
            shard_load.requests += 1;
            shard_load.bytes += shard_batches.iter().map(|batch| batch.bytes).sum::<u64>();
        }

        if let Some(connection) = self.find_or_add_connection(connection_id) {
            connection.add(batches.iter().map(|batch| batch.bytes), wait_time);
        }
    }

    /// Returns `None` for a new connection if [`MEASURED_CONNECTIONS`] others are measured already.
    fn find_or_add_connection(&mut self, id: usize) -> Option<&mut ConnectionLoad> {
        if let Some(index) = self.connections.iter().position(|connection| connection.id == id) {
            return Some(&mut self.connections[index]);
        }
        if self.connections.len() >= MEASURED_CONNECTIONS {
            return None;
        }

        self.connections.push(ConnectionLoad { id, ..ConnectionLoad::default() });
        self.connections.last_mut()
    }
}
