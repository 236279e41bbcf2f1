//! Measures the produce requests of a broker in a cluster, in intervals.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lockgate_auth::Session;
use lockgate_catalog::Topic;
use lockgate_common::features::Feature;
use lockgate_log::Partition;
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::Prices;
use super::auto::AutoChoices;
use crate::Services;
use crate::acknowledgement::is_auto;
use crate::limits::{MEASURED_CONNECTIONS, MEASURED_TOPICS};

/// Long enough that a short burst gives no advice.
pub(super) const INTERVAL: Duration = Duration::from_secs(60);

/// The requests with batches of one topic in one interval.
#[derive(Default)]
pub(super) struct TopicLoad {
    pub(super) shards: BTreeMap<u32, ShardLoad>,
    /// Of the first connections in the interval.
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
    /// Total time between the appends and the responses.
    pub(super) waited: Duration,
}

impl ConnectionLoad {
    /// Counts a request with batches of these sizes.
    pub(super) fn add(&mut self, batches: impl ExactSizeIterator<Item = u64>, waited: Duration) {
        self.requests += 1;
        self.batches += batches.len() as u64;
        self.bytes += batches.sum::<u64>();
        self.waited += waited;
    }

    pub(super) fn batch_bytes(&self) -> u64 {
        self.bytes / self.batches
    }
}

pub(super) type TopicLoads = HashMap<Uuid, TopicLoad>;

#[derive(Default)]
pub struct ProduceLoad {
    /// The current and the last one.
    intervals: Mutex<Intervals>,
    /// Empty until a topic with `acknowledge = "auto"` gets records.
    pub(super) auto: OnceLock<Mutex<AutoChoices>>,
}

#[derive(Default)]
struct Intervals {
    started: Option<Instant>,
    current: TopicLoads,
    last: Arc<TopicLoads>,
}

impl Intervals {
    fn advance(&mut self, now: Instant) {
        let started = *self.started.get_or_insert(now);
        let age = now.saturating_duration_since(started);
        if age >= 2 * INTERVAL {
            *self = Self { started: Some(now), ..Self::default() };
        } else if age >= INTERVAL {
            self.last = Arc::new(std::mem::take(&mut self.current));
            self.started = Some(started + INTERVAL);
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
}

/// One produce request, from its append until it is dropped with its response.
pub struct ProduceSample {
    load: Arc<ProduceLoad>,
    connection: usize,
    started: Instant,
    /// Topic, shard and size of each batch.
    batches: Vec<(Uuid, u32, u64)>,
    /// Shard and size of those with `acknowledge = "auto"`.
    auto_batches: Vec<(u32, u64)>,
}

impl ProduceSample {
    /// `None` for a single broker.
    pub fn start(services: &Services, session: &Arc<Session>) -> Option<Self> {
        // Each connection has a session of its own.
        let connection = Arc::as_ptr(session).addr();
        let is_in_cluster = !services.cluster.membership.is_single_broker();
        is_in_cluster.then(|| Self::new(services.clients.produce_load.clone(), connection))
    }

    pub(super) fn new(load: Arc<ProduceLoad>, connection: usize) -> Self {
        Self { load, connection, started: Instant::now(), batches: Vec::new(), auto_batches: Vec::new() }
    }

    /// Tells the partition what acknowledges its next batch, which has this size.
    pub fn route(&mut self, services: &Services, topic: &Topic, partition: &Partition, bytes: u64) {
        let config = &services.config;
        let cluster = &services.cluster;
        let may_choose = is_auto(config, topic) && cluster.catalog.image().has_format(Feature::DataObjects);
        let shard = topic.shard(partition.id().index).filter(|_| may_choose);
        match shard.and_then(|shard| Some((shard, cluster.membership.leader(shard)?.epoch))) {
            Some((shard, epoch)) => {
                let prices = || cluster.membership.view().map(|view| Prices::of(config, &view)).unwrap_or_default();
                let new = || Mutex::new(AutoChoices::new(Duration::from_millis(config.cluster.auto_average_ms)));
                let uses_bucket = self.load.auto.get_or_init(new).lock().uses_bucket(shard, epoch, prices);
                partition.bypass_journal(uses_bucket);
                self.auto_batches.push((shard, bytes));
            }
            // The topic may have had `auto` before.
            None if self.load.auto.get().is_some() => partition.bypass_journal(false),
            None => {}
        }
    }

    pub fn add_batch(&mut self, topic: &Topic, index: i32, bytes: u64) {
        self.batches.extend(topic.shard(index).map(|shard| (topic.id, shard, bytes)));
    }
}

impl Drop for ProduceSample {
    fn drop(&mut self) {
        self.batches.sort_unstable();
        let now = Instant::now();
        if let Some(auto) = self.load.auto.get().filter(|_| !self.auto_batches.is_empty()) {
            self.auto_batches.sort_unstable();
            auto.lock().add(self.connection, &self.auto_batches, now - self.started);
        }
        let mut intervals = self.load.intervals.lock();
        intervals.advance(now);
        for batches in self.batches.chunk_by(|one, other| one.0 == other.0) {
            let topic = batches[0].0;
            if intervals.current.len() < MEASURED_TOPICS || intervals.current.contains_key(&topic) {
                intervals.current.entry(topic).or_default().add(self.connection, batches, now - self.started);
            }
        }
    }
}

impl TopicLoad {
    /// `batches`: of one request, sorted by shard.
    fn add(&mut self, id: usize, batches: &[(Uuid, u32, u64)], waited: Duration) {
        for batches in batches.chunk_by(|one, other| one.1 == other.1) {
            let shard = self.shards.entry(batches[0].1).or_default();
            shard.requests += 1;
            shard.bytes += batches.iter().map(|(.., bytes)| bytes).sum::<u64>();
        }
        if self.connections.len() < MEASURED_CONNECTIONS && self.connections.iter().all(|known| known.id != id) {
            self.connections.push(ConnectionLoad { id, ..ConnectionLoad::default() });
        }
        if let Some(connection) = self.connections.iter_mut().find(|known| known.id == id) {
            connection.add(batches.iter().map(|(.., bytes)| *bytes), waited);
        }
    }
}
