//! Sums of counters, for the console.

use std::collections::HashMap;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

use super::{ListenerLabels, Metrics, TopicLabels};

/// The counters whose sums cannot be read back from the families of metrics.
#[derive(Default)]
pub(super) struct RequestCounters {
    pub(super) produce_requests: Counter,
    pub(super) produce_micros: Counter,
    pub(super) failures: Counter,
    pub(super) refused_batches: Counter,
}

/// Totals since the broker's start, except for `connections`.
pub struct TrafficTotals {
    pub received: u64,
    pub sent: u64,
    pub connections: i64,
    pub refused_connections: u64,
    pub produce_requests: u64,
    pub produce_micros: u64,
    /// Requests without a response, and batches that failed for another reason than their content.
    pub failures: u64,
    pub refused_batches: u64,
}

impl Metrics {
    pub fn count_failed_batch(&self) {
        self.counters.failures.inc();
    }

    pub fn traffic_totals<'a>(&self, listeners: impl Iterator<Item = &'a str>) -> TrafficTotals {
        let labels: Vec<_> = listeners.map(|listener| ListenerLabels { listener: listener.to_owned() }).collect();
        let sum =
            |family: &Family<_, Counter>| labels.iter().filter_map(|labels| Some(family.get(labels)?.get())).sum();
        TrafficTotals {
            received: sum(&self.received),
            sent: sum(&self.sent),
            connections: labels.iter().filter_map(|labels| Some(self.connections.get(labels)?.get())).sum(),
            refused_connections: sum(&self.refused_connections),
            produce_requests: self.counters.produce_requests.get(),
            produce_micros: self.counters.produce_micros.get(),
            failures: self.counters.failures.get(),
            refused_batches: self.counters.refused_batches.get(),
        }
    }

    /// Produced and fetched bytes of the topics that have had traffic.
    pub fn topic_totals(&self) -> HashMap<String, [u64; 2]> {
        let topics = self.topics.lock().clone();

        let mut totals = HashMap::new();
        for topic in topics {
            let labels = TopicLabels { topic };
            let produced = self.produced.get(&labels).map_or(0, |bytes| bytes.get());
            let fetched = self.fetched.get(&labels).map_or(0, |bytes| bytes.get());
            totals.insert(labels.topic, [produced, fetched]);
        }
        totals
    }
}
