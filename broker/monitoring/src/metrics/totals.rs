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
    /// Bytes received from clients.
    pub received: u64,
    /// Bytes sent to clients.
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
        let listeners: Vec<_> = listeners.map(|listener| ListenerLabels { listener: listener.to_owned() }).collect();
        let connection_gauges = listeners.iter().filter_map(|listener| self.connections.get(listener));

        TrafficTotals {
            received: sum_counters(&self.received_bytes, &listeners),
            sent: sum_counters(&self.sent_bytes, &listeners),
            connections: connection_gauges.map(|gauge| gauge.get()).sum(),
            refused_connections: sum_counters(&self.refused_connections, &listeners),
            produce_requests: self.counters.produce_requests.get(),
            produce_micros: self.counters.produce_micros.get(),
            failures: self.counters.failures.get(),
            refused_batches: self.counters.refused_batches.get(),
        }
    }

    /// Returns `[produced bytes, fetched bytes]` for each topic that has had traffic.
    pub fn topic_totals(&self) -> HashMap<String, [u64; 2]> {
        let topics = self.topics.lock().clone();

        let mut totals = HashMap::new();
        for topic in topics {
            let labels = TopicLabels { topic };
            let produced = self.produced_bytes.get(&labels).map_or(0, |bytes| bytes.get());
            let fetched = self.fetched_bytes.get(&labels).map_or(0, |bytes| bytes.get());
            totals.insert(labels.topic, [produced, fetched]);
        }
        totals
    }
}

fn sum_counters(family: &Family<ListenerLabels, Counter>, listeners: &[ListenerLabels]) -> u64 {
    listeners.iter().filter_map(|listener| family.get(listener)).map(|counter| counter.get()).sum()
}
