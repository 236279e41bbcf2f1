//! Compaction on a simulated volume that is full.

use std::sync::Arc;

use lockgate_common::clock::ManualClock;
use lockgate_log::records::{NewRecord, read_records};
use lockgate_log::store::StoreError;
use lockgate_log::store::conformance::new_id;
use lockgate_log::testing::{NOW, record};
use lockgate_log::{CleanupPolicy, IfMissing, LogConfig, LogError, LogManager, Partition, read_slice};
use tokio_util::sync::CancellationToken;

use crate::fault::FaultFs;
use crate::{Durability, LocalSettings, LocalStore};

/// Compaction may use 1.5 MiB of it.
const RESERVE_BYTES: u64 = 2 << 20;
/// Twenty of these records fill a segment of [`SMALL_SEGMENT_BYTES`].
const VALUE_BYTES: usize = 100 << 10;
const SMALL_SEGMENT_BYTES: u64 = 2 << 20;
const HOUR_MS: i64 = 3_600_000;

struct CompactedTopic {
    disk: FaultFs,
    clock: Arc<ManualClock>,
    store: Arc<LocalStore>,
    partition: Arc<Partition>,
}

impl CompactedTopic {
    async fn new(config: LogConfig) -> Self {
        let disk = FaultFs::new(1 << 30);
        let clock = Arc::new(ManualClock::at(NOW));
        // Without a write-ahead log, nothing takes space in the background.
        let durability = Durability::PageCache;
        let settings = LocalSettings { path: "/data".into(), durability, reserve_bytes: RESERVE_BYTES };
        let store = LocalStore::open(settings, disk.boot(), clock.clone()).unwrap();

        let config = LogConfig { cleanup: CleanupPolicy { delete: false, compact: true }, ..config };
        let logs = LogManager::new(store.clone(), clock.clone());
        let partition = logs.open(new_id(), Arc::new(config), IfMissing::Create).await.unwrap();
        Self { disk, clock, store, partition }
    }

    async fn append(&self, record: NewRecord) -> Result<(), LogError> {
        self.partition.append_records(&[record])?.wait_until_durable().await.unwrap();
        Ok(())
    }

    async fn put(&self, key: &str) -> Result<(), LogError> {
        self.append(record(key, &"x".repeat(VALUE_BYTES), NOW)).await
    }

    /// Leaves only the reserve free, after the checkpoint has been stored.
    async fn fill_volume(&self) {
        let handle = self.store.entry(self.partition.id()).last_opening.lock().handle.clone().unwrap();
        handle.wait_synced(self.partition.bounds().log_end).await.unwrap();
        handle.advance_checkpoint().unwrap();
        self.disk.leave_free(RESERVE_BYTES);
    }

    async fn maintain(&self) {
        self.partition.maintain(&CancellationToken::new()).await;
    }

    /// For each record of this key, whether it has a value.
    async fn records_of(&self, key: &str) -> Vec<bool> {
        let mut found = Vec::new();
        let mut from = 0;
        loop {
            let slice = self.partition.read_to_log_end(from, usize::MAX).await.unwrap();
            if slice.is_empty() {
                return found;
            }
            from = slice.next_offset;

            for record in read_records(read_slice(slice).await.unwrap()).unwrap() {
                if record.key.as_deref() == Some(key.as_bytes()) {
                    found.push(record.value.is_some());
                }
            }
        }
    }
}

#[tokio::test]
async fn active_segment_that_fills_the_volume_is_compacted() {
    let topic = CompactedTopic::new(LogConfig::default()).await;
    topic.disk.leave_free(RESERVE_BYTES + (5 << 20));

    let mut refusals = 0;
    for number in 0..200 {
        let key = format!("key {}", number % 3);
        if let Err(error) = topic.put(&key).await {
            assert!(matches!(error, LogError::Store(StoreError::Full(_))), "{error}");
            refusals += 1;
            topic.maintain().await;
            topic.put(&key).await.expect("compaction has freed space");
        }
    }
    assert!(refusals >= 3, "the volume was full {refusals} times");
}

#[tokio::test]
async fn full_volume_lowers_the_dirty_ratio_unless_that_forbids_compaction() {
    for (min_cleanable_dirty_ratio, records_left) in [(0.99, 1), (1.0, 15)] {
        let topic = CompactedTopic::new(LogConfig { min_cleanable_dirty_ratio, ..LogConfig::default() }).await;
        // In the second round, a part of the log is clean.
        for round in ["first", "second"] {
            for _ in 0..15 {
                topic.put(round).await.unwrap();
            }
            topic.fill_volume().await;
            topic.maintain().await;
            assert_eq!(topic.records_of(round).await.len(), records_left, "{round} round");
            topic.disk.leave_free(100 << 20);
        }
    }
}

#[tokio::test]
async fn compaction_that_does_not_fit_neither_writes_nor_reads_again_until_there_is_space() {
    let topic = CompactedTopic::new(LogConfig::default()).await;
    for number in 0..40 {
        topic.put(&format!("key {}", number % 39)).await.unwrap();
    }
    topic.fill_volume().await;

    let grown_before = topic.disk.grown_bytes();
    topic.maintain().await;
    let read_before = topic.disk.read_bytes();
    for _ in 0..5 {
        topic.maintain().await;
    }
    // Checkpoints and indexes are still written.
    assert!(topic.disk.grown_bytes() - grown_before < VALUE_BYTES as u64);
    assert!(topic.disk.read_bytes() - read_before < VALUE_BYTES as u64);
    assert_eq!(topic.records_of("key 0").await.len(), 2);

    topic.disk.leave_free(5 << 20);
    topic.maintain().await;
    assert_eq!(topic.records_of("key 0").await.len(), 1);
}

#[tokio::test]
async fn later_segments_are_compacted_first_but_keep_their_tombstones() {
    let config = LogConfig {
        segment_bytes: SMALL_SEGMENT_BYTES,
        delete_retention_ms: 1_000,
        min_cleanable_dirty_ratio: 0.0,
        ..LogConfig::default()
    };
    let topic = CompactedTopic::new(config).await;
    for number in 0..20 {
        topic.put(&format!("key {number}")).await.unwrap();
    }
    for _ in 0..20 {
        topic.put("hot").await.unwrap();
    }
    topic.append(NewRecord { value: None, ..record("key 0", "", NOW) }).await.unwrap();

    // The first segment does not fit, also in later passes.
    for _ in 0..3 {
        topic.fill_volume().await;
        topic.maintain().await;
        assert_eq!(topic.records_of("hot").await, [true]);
        assert_eq!(topic.records_of("key 0").await, [true, false]);
        topic.clock.advance(HOUR_MS);
    }

    // Consumers get the whole `delete.retention.ms` from the time when the value is removed.
    topic.disk.leave_free(100 << 20);
    topic.maintain().await;
    assert_eq!(topic.records_of("key 0").await, [false]);
}
