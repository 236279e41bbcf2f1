//! Metrics about how the shards of a broker in a cluster write and store records. All are 0 for a single broker.

use std::time::Duration;

use super::limits::MAX_ADVICE_SERIES;
use super::observed::AutoChoice;
use super::scrape::Scrape;

/// Totals since the start, and the memory that is in use.
#[derive(Clone, Debug, Default)]
pub struct ObservedRecords {
    /// Bytes of the batches that were written to the shards' databases.
    pub inline_bytes: u64,
    /// Bytes of the batches that were written to data objects.
    pub object_bytes: u64,
    /// Time for which produce requests have waited because of back pressure.
    pub throttled: Duration,
    /// Bytes of the batches that are not flushed to the bucket yet.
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

impl ObservedRecords {
    pub(super) fn write(&self, scrape: &mut Scrape, advice: &[(String, &'static str)], auto: &[AutoChoice]) {
        let written = [("inline", self.inline_bytes), ("object", self.object_bytes)];
        scrape.by_label(
            "lockgate_batches_written_bytes_total",
            "Bytes of record batches written by shards, by the place where they are stored",
            "place",
            written,
        );
        scrape.single(
            "lockgate_back_pressure_seconds_total",
            "Time for which produce requests have waited for the bucket or its merges before their append",
            self.throttled.as_secs_f64(),
        );

        scrape.single(
            "lockgate_undurable_bytes",
            "Memory of the record batches that the bucket does not have yet",
            self.undurable_bytes,
        );
        scrape.single(
            "lockgate_memtable_bytes",
            "Estimated memory of the memtables of all shards",
            self.memtable_bytes,
        );

        scrape.single(
            "lockgate_data_objects",
            "Data objects of the shards that this broker serves",
            self.stored_objects,
        );
        scrape.single("lockgate_data_objects_size_bytes", "Size of these data objects", self.stored_object_bytes);
        scrape.single(
            "lockgate_data_objects_dead_bytes",
            "Bytes of deleted records in data objects that cannot be deleted yet",
            self.dead_object_bytes,
        );

        scrape.single(
            "lockgate_loans",
            "Loans in the shards that this broker serves: batches of partitions that have moved away",
            self.loans,
        );
        scrape.single("lockgate_loans_size_bytes", "Size of these loans", self.loan_bytes);

        scrape.family(
            "lockgate_topic_advice",
            "1 for a topic that would be faster or cheaper with other settings, by topic and advice",
        );
        for (topic, advice) in advice.iter().take(MAX_ADVICE_SERIES) {
            scrape.sample(&[("topic", topic), ("advice", advice)], 1);
        }
        scrape.single(
            "lockgate_topic_advice_omitted",
            "Series with advice omitted because the limit was reached",
            advice.len().saturating_sub(MAX_ADVICE_SERIES),
        );

        let choices = auto.iter().map(|it| (it.shard, u8::from(it.uses_bucket)));
        scrape.by_label(
            "lockgate_shard_auto_uses_bucket",
            "1 while a topic with acknowledge=auto uses the bucket in this shard, 0 while all use the journal",
            "shard",
            choices,
        );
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
