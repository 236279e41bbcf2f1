//! Sizes and rates of topics at this broker. Rates are measured between page views, so they cost nothing without any.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use lockgate_auth::Access;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_monitoring::metrics::Metrics;
use lockgate_services::Services;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use uuid::Uuid;

/// Rates are reused for `MIN_INTERVAL`, and a reading that is older than `MAX_INTERVAL` is of no use.
const MIN_INTERVAL: Duration = Duration::from_secs(2);
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// The first page waits this long for a second reading. In less time, a topic with a batch a second would look idle.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TopicLoad {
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

impl Reading {
    fn take(metrics: &Metrics) -> Self {
        Self { at: Instant::now(), totals: metrics.topic_totals() }
    }

    fn of(&self, topic: &str) -> [u64; 2] {
        self.totals.get(topic).copied().unwrap_or_default()
    }
}

/// The last two readings.
#[derive(Default)]
pub(crate) struct TopicRates(Mutex<Option<[Reading; 2]>>);

impl TopicRates {
    /// The load of each topic. Topics that have neither bytes nor traffic on this broker are left out.
    pub(super) async fn load(
        &self,
        services: &Services,
        access: &Access,
        only: Option<&str>,
    ) -> HashMap<String, TopicLoad> {
        let mut readings = self.0.lock().await;
        let current = Self::refresh(readings.take(), &services.metrics).await;
        let [earlier, later] = readings.insert(current);
        let seconds = (later.at - earlier.at).as_secs_f64();

        let mut sizes: HashMap<Uuid, u64> = HashMap::new();
        for (id, bytes) in services.cluster.logs.sizes() {
            *sizes.entry(id.topic).or_default() += bytes;
        }

        let mut loads = HashMap::new();
        for topic in access.image().topics.values() {
            let name = topic.name.as_str();
            if only.is_some_and(|only| only != name) || !may_see_load(access, name) {
                continue;
            }

            let [produced_before, fetched_before] = earlier.of(name);
            let [produced, fetched] = later.of(name);
            let load = TopicLoad {
                bytes: sizes.get(&topic.id).copied().unwrap_or(0) as f64,
                produced: produced.saturating_sub(produced_before) as f64 / seconds,
                fetched: fetched.saturating_sub(fetched_before) as f64 / seconds,
            };
            if load != TopicLoad::default() {
                loads.insert(name.to_owned(), load);
            }
        }
        loads
    }

    /// Returns two recent readings, and reuses the stored ones where it can.
    async fn refresh(stored: Option<[Reading; 2]>, metrics: &Metrics) -> [Reading; 2] {
        match stored {
            Some(both) if both[1].at.elapsed() < MIN_INTERVAL => both,
            Some([_, last]) if last.at.elapsed() < MAX_INTERVAL => [last, Reading::take(metrics)],
            _ => {
                let first = Reading::take(metrics);
                tokio::time::sleep(FIRST_INTERVAL).await;
                [first, Reading::take(metrics)]
            }
        }
    }
}

/// Kafka's requests tell a topic's size to its readers, and to users who may describe the cluster.
pub(crate) fn may_see_load(access: &Access, topic: &str) -> bool {
    let may = |operation| access.allows_unaudited(operation, ResourceType::Topic, topic);
    may(Operation::Read) || (may(Operation::Describe) && access.allows_on_cluster(Operation::Describe))
}
