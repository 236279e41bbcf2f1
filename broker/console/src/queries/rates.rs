//! Sizes and rates of topics at this broker. A rate is the difference between two *readings* of the byte counters.
//! Only a page view takes a reading, so rates cost nothing while the console is not used.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use lockgate_auth::Access;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_monitoring::metrics::Metrics;
use lockgate_services::Services;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use uuid::Uuid;

/// A page within this time after a reading takes no new one, and shows the same rates.
const MIN_INTERVAL: Duration = Duration::from_secs(2);
/// An older reading says too little about the present, and is discarded.
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// The first page waits this long for a second reading. In less time, a topic with a batch a second would look idle.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TopicLoad {
    /// The stored size.
    pub(crate) bytes: f64,
    /// The rates are in bytes per second.
    pub(crate) produced: f64,
    pub(crate) fetched: f64,
}

/// Produced and fetched bytes by topic.
struct Reading {
    at: Instant,
    totals: HashMap<String, [u64; 2]>,
}

struct TopicTotals {
    produced_bytes: u64,
    fetched_bytes: u64,
}

impl Reading {
    fn take(metrics: &Metrics) -> Self {
        Self { at: Instant::now(), totals: metrics.topic_totals() }
    }

    fn of(&self, topic: &str) -> TopicTotals {
        let [produced_bytes, fetched_bytes] = self.totals.get(topic).copied().unwrap_or_default();
        TopicTotals { produced_bytes, fetched_bytes }
    }
}

/// Two readings, whose difference gives the rates.
struct ReadingPair {
    earlier: Reading,
    later: Reading,
}

/// The last two readings, or `None` before the first page view.
#[derive(Default)]
pub(crate) struct TopicRates(Mutex<Option<ReadingPair>>);

impl TopicRates {
    /// The load of each topic, or `only` of one. Topics without bytes and traffic on this broker are left out.
    pub(super) async fn load(
        &self,
        services: &Services,
        access: &Access,
        only: Option<&str>,
    ) -> HashMap<String, TopicLoad> {
        let mut readings = self.0.lock().await;
        let current = Self::refresh(readings.take(), &services.metrics).await;
        let ReadingPair { earlier, later } = readings.insert(current);
        let seconds = (later.at - earlier.at).as_secs_f64();

        let mut sizes: HashMap<Uuid, u64> = HashMap::new();
        for (id, bytes) in services.cluster.logs.sizes() {
            *sizes.entry(id.topic).or_default() += bytes;
        }

        let mut loads = HashMap::new();
        for topic in access.image().topics.values() {
            let name = topic.name.as_str();
            let is_requested = only.is_none_or(|only| only == name);
            if !is_requested || !may_see_load(access, name) {
                continue;
            }

            let before = earlier.of(name);
            let after = later.of(name);
            let load = TopicLoad {
                bytes: sizes.get(&topic.id).copied().unwrap_or(0) as f64,
                produced: after.produced_bytes.saturating_sub(before.produced_bytes) as f64 / seconds,
                fetched: after.fetched_bytes.saturating_sub(before.fetched_bytes) as f64 / seconds,
            };
            if load != TopicLoad::default() {
                loads.insert(name.to_owned(), load);
            }
        }
        loads
    }

    /// Returns two recent readings, and reuses the stored ones where it can.
    async fn refresh(previous_pair: Option<ReadingPair>, metrics: &Metrics) -> ReadingPair {
        match previous_pair {
            Some(pair) if pair.later.at.elapsed() < MIN_INTERVAL => pair,
            Some(pair) if pair.later.at.elapsed() < MAX_INTERVAL => {
                ReadingPair { earlier: pair.later, later: Reading::take(metrics) }
            }
            _ => {
                let earlier = Reading::take(metrics);
                tokio::time::sleep(FIRST_INTERVAL).await;
                ReadingPair { earlier, later: Reading::take(metrics) }
            }
        }
    }
}

/// Whether the user may see a topic's size and rates. As in Kafka, that takes Read on the topic, or Describe on both
/// the topic and the cluster.
pub(crate) fn may_see_load(access: &Access, topic: &str) -> bool {
    let may = |operation| access.allows_unaudited(operation, ResourceType::Topic, topic);
    may(Operation::Read) || (may(Operation::Describe) && access.allows_on_cluster(Operation::Describe))
}
