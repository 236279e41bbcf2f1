//! Metrics about the way of records through the shards of a broker in a cluster. All are 0 for a single broker.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::cluster::ShardLabels;
use super::limits::MAX_ADVICE_SERIES;
use super::observed::{AutoChoice, gauge, raise_to};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PlaceLabels {
    place: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct AdviceLabels {
    topic: String,
    advice: &'static str,
}

/// Totals since the start, and the memory that is in use.
#[derive(Clone, Debug, Default)]
pub struct ObservedRecords {
    /// Bytes of the batches that were written to the shards' databases, and to data objects.
    pub inline_bytes: u64,
    pub object_bytes: u64,
    /// Time for which produce requests have waited because of back pressure.
    pub throttled: Duration,
    /// Bytes of batches that the bucket lacks.
    pub undurable_bytes: u64,
    pub memtable_bytes: u64,
    /// The data objects of this broker's shards, their size, and the bytes of deleted records in them.
    pub stored_objects: u64,
    pub stored_object_bytes: u64,
    pub dead_object_bytes: u64,
    /// Partitions that have moved away and still have batches in this broker's shards, and the size of these batches.
    pub loans: u64,
    pub loan_bytes: u64,
}

#[derive(Default)]
pub(super) struct RecordGauges {
    written: Family<PlaceLabels, Counter<u64, AtomicU64>>,
    throttled: Counter<f64, AtomicU64>,
    undurable: Gauge,
    memtables: Gauge,
    stored_objects: Gauge,
    stored_object_bytes: Gauge,
    dead_object_bytes: Gauge,
    loans: Gauge,
    loan_bytes: Gauge,
    advice: Family<AdviceLabels, Gauge>,
    advice_omitted: Gauge,
    auto: Family<ShardLabels, Gauge>,
}

impl RecordGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Bytes of record batches written by shards, by the place where they are stored";
        registry.register_with_unit("lockgate_batches_written", help, Unit::Bytes, self.written.clone());
        let help = "Time for which produce requests have waited for the bucket or its merges before their append";
        registry.register_with_unit("lockgate_back_pressure", help, Unit::Seconds, self.throttled.clone());
        let help = "Memory of the record batches that the bucket does not have yet";
        registry.register_with_unit("lockgate_undurable", help, Unit::Bytes, self.undurable.clone());
        let help = "Estimated memory of the memtables of all shards";
        registry.register_with_unit("lockgate_memtable", help, Unit::Bytes, self.memtables.clone());
        let help = "Data objects of the shards that this broker serves";
        registry.register("lockgate_data_objects", help, self.stored_objects.clone());
        let help = "Size of these data objects";
        registry.register_with_unit("lockgate_data_objects_size", help, Unit::Bytes, self.stored_object_bytes.clone());
        let help = "Bytes of deleted records in data objects that cannot be deleted yet";
        registry.register_with_unit("lockgate_data_objects_dead", help, Unit::Bytes, self.dead_object_bytes.clone());
        let help = "Loans in the shards that this broker serves: batches of partitions that have moved away";
        registry.register("lockgate_loans", help, self.loans.clone());
        registry.register_with_unit("lockgate_loans_size", "Size of these loans", Unit::Bytes, self.loan_bytes.clone());
        let help = "1 for a topic that would be faster or cheaper with other settings, by topic and advice";
        registry.register("lockgate_topic_advice", help, self.advice.clone());
        let help = "Series with advice omitted because the limit was reached";
        registry.register("lockgate_topic_advice_omitted", help, self.advice_omitted.clone());
        let help =
            "1 while the partitions of a shard with acknowledge=auto use the bucket, 0 while they use the journal";
        registry.register("lockgate_shard_auto_uses_bucket", help, self.auto.clone());
    }

    pub(super) fn set(&self, observed: &ObservedRecords, advice: &[(String, &'static str)], auto: &[AutoChoice]) {
        for (place, bytes) in [("inline", observed.inline_bytes), ("object", observed.object_bytes)] {
            raise_to(&self.written.get_or_create(&PlaceLabels { place }), bytes);
        }
        self.throttled.inner().store(observed.throttled.as_secs_f64().to_bits(), Ordering::Relaxed);
        self.undurable.set(gauge(observed.undurable_bytes));
        self.memtables.set(gauge(observed.memtable_bytes));
        self.stored_objects.set(gauge(observed.stored_objects));
        self.stored_object_bytes.set(gauge(observed.stored_object_bytes));
        self.dead_object_bytes.set(gauge(observed.dead_object_bytes));
        self.loans.set(gauge(observed.loans));
        self.loan_bytes.set(gauge(observed.loan_bytes));
        self.auto.clear();
        for &AutoChoice { shard, uses_bucket } in auto {
            self.auto.get_or_create(&ShardLabels { shard }).set(uses_bucket.into());
        }
        self.advice.clear();
        for (topic, advice) in advice.iter().take(MAX_ADVICE_SERIES) {
            self.advice.get_or_create(&AdviceLabels { topic: topic.clone(), advice }).set(1);
        }
        self.advice_omitted.set(gauge(advice.len().saturating_sub(MAX_ADVICE_SERIES) as u64));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{Metrics, ObservedState};

    #[test]
    fn scrape_has_the_totals_and_a_bounded_number_of_current_advice() {
        let records = ObservedRecords {
            inline_bytes: 1,
            object_bytes: 2,
            throttled: Duration::from_millis(1_500),
            undurable_bytes: 3,
            memtable_bytes: 4,
            stored_objects: 5,
            stored_object_bytes: 7,
            dead_object_bytes: 6,
            loans: 8,
            loan_bytes: 9,
        };
        let advice = (0..MAX_ADVICE_SERIES + 5).map(|number| (format!("t{number}"), "small_batches")).collect();
        let metrics = Metrics::new(0);
        let text = metrics.text(&ObservedState { records, advice, ..ObservedState::default() });
        for line in [
            r#"lockgate_batches_written_bytes_total{place="inline"} 1"#,
            r#"lockgate_batches_written_bytes_total{place="object"} 2"#,
            "lockgate_back_pressure_seconds_total 1.5",
            "lockgate_undurable_bytes 3",
            "lockgate_memtable_bytes 4",
            "lockgate_data_objects 5",
            "lockgate_data_objects_size_bytes 7",
            "lockgate_data_objects_dead_bytes 6",
            "lockgate_loans 8",
            "lockgate_loans_size_bytes 9",
            r#"lockgate_topic_advice{topic="t0",advice="small_batches"} 1"#,
            "lockgate_topic_advice_omitted 5",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}");
        }
        assert_eq!(text.matches("lockgate_topic_advice{").count(), MAX_ADVICE_SERIES);
        assert!(!metrics.text(&ObservedState::default()).contains("lockgate_topic_advice{"));
    }
}
