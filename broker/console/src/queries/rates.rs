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
        let current = match readings.take() {
            Some(both) if both[1].at.elapsed() < MIN_INTERVAL => both,
            Some([_, last]) if last.at.elapsed() < MAX_INTERVAL => [last, Reading::take(&services.metrics)],
            _ => {
                let first = Reading::take(&services.metrics);
                tokio::time::sleep(FIRST_INTERVAL).await;
                [first, Reading::take(&services.metrics)]
            }
        };
        let [earlier, later] = readings.insert(current);
        let mut sizes: HashMap<Uuid, u64> = HashMap::new();
        for (id, bytes) in services.cluster.logs.sizes() {
            *sizes.entry(id.topic).or_default() += bytes;
        }
        let topics = access.image().topics.values().filter(|topic| only.is_none_or(|name| name == topic.name.as_str()));
        let loads = topics.filter(|topic| may_see_load(access, topic.name.as_str())).map(|topic| {
            let total = |reading: &Reading, index: usize| {
                reading.totals.get(topic.name.as_str()).map_or(0, |totals| totals[index])
            };
            let rate = |index| {
                total(later, index).saturating_sub(total(earlier, index)) as f64 / (later.at - earlier.at).as_secs_f64()
            };
            (
                topic,
                TopicLoad {
                    bytes: sizes.get(&topic.id).copied().unwrap_or(0) as f64,
                    produced: rate(0),
                    fetched: rate(1),
                },
            )
        });
        loads
            .filter(|(_, load)| *load != TopicLoad::default())
            .map(|(topic, load)| (topic.name.to_string(), load))
            .collect()
    }
}

/// Kafka's requests tell a topic's size to its readers, and to users who may describe the cluster.
pub(crate) fn may_see_load(access: &Access, topic: &str) -> bool {
    let may = |operation| access.allows_unaudited(operation, ResourceType::Topic, topic);
    may(Operation::Read) || may(Operation::Describe) && access.allows_on_cluster(Operation::Describe)
}
