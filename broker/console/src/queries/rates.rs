//! Sizes and rates of topics at this broker.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lockgate_auth::Access;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_monitoring::metrics::Metrics;
use lockgate_services::Services;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::readings::Readings;

/// Produced and fetched bytes by topic.
type Totals = HashMap<String, [u64; 2]>;

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TopicLoad {
    #[serde(rename = "bytes")]
    pub(crate) stored_bytes: f64,
    #[serde(rename = "produced")]
    pub(crate) produced_bytes_per_second: f64,
    #[serde(rename = "fetched")]
    pub(crate) fetched_bytes_per_second: f64,
}

#[derive(Default)]
pub(crate) struct TopicRates(Mutex<Readings<Totals>>);

impl TopicRates {
    /// Takes a reading if one is due, and returns the baseline with its age. The history calls this with each sample, so
    /// that the first page has rates, too.
    pub(super) fn baseline(&self, metrics: &Metrics) -> (Arc<Totals>, Duration) {
        self.0.lock().baseline(Instant::now(), || metrics.topic_totals())
    }

    /// The load of each topic, or `only` of one. Topics without bytes and traffic on this broker are left out.
    pub(super) fn load(&self, services: &Services, access: &Access, only: Option<&str>) -> HashMap<String, TopicLoad> {
        let (earlier, age) = self.baseline(&services.metrics);
        let current = services.metrics.topic_totals();
        let seconds = age.as_secs_f64().max(1.0);
        // A counter that has fallen belongs to a topic that was recreated, and began at zero.
        let rate = |before: u64, after: u64| after.checked_sub(before).unwrap_or(after) as f64 / seconds;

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

            let [produced_before, fetched_before] = earlier.get(name).copied().unwrap_or_default();
            let [produced, fetched] = current.get(name).copied().unwrap_or_default();
            let load = TopicLoad {
                stored_bytes: sizes.get(&topic.id).copied().unwrap_or(0) as f64,
                produced_bytes_per_second: rate(produced_before, produced),
                fetched_bytes_per_second: rate(fetched_before, fetched),
            };
            if load != TopicLoad::default() {
                loads.insert(name.to_owned(), load);
            }
        }
        loads
    }
}

/// Whether the user may see a topic's size and rates. As in Kafka, that takes Read on the topic, or Describe on both
/// the topic and the cluster.
pub(crate) fn may_see_load(access: &Access, topic: &str) -> bool {
    let may = |operation| access.allows_unaudited(operation, ResourceType::Topic, topic);
    may(Operation::Read) || (may(Operation::Describe) && access.allows_on_cluster(Operation::Describe))
}
