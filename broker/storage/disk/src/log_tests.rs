//! Tests of the log on this store.

use std::sync::Arc;

use bytes::Bytes;
use lockgate_common::clock::{Clock, ManualClock};
use lockgate_log::records::read_records;
use lockgate_log::store::{PartitionId, Store};
use lockgate_log::testing::{NOW, legacy_lz4, mirroring, record};
use lockgate_log::{CleanupPolicy, IfMissing, LogConfig, LogManager, Partition, read_slice};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::fault::FaultFs;
use crate::fs::RealFs;
use crate::{Durability, LocalSettings, LocalStore};

/// Appends, compaction and restarts over segment files.
#[tokio::test]
async fn compaction_on_segment_files_keeps_newest_records_across_restarts() {
    let folder = tempfile::TempDir::new().unwrap();
    let clock = Arc::new(ManualClock::at(NOW));
    let config = Arc::new(LogConfig {
        cleanup: CleanupPolicy { delete: false, compact: true },
        min_cleanable_dirty_ratio: 0.0,
        segment_bytes: 2_000,
        internal: true,
        ..LogConfig::default()
    });
    let id = PartitionId { topic: Uuid::from_u128(1), index: 0 };
    let mut newest = std::collections::BTreeMap::new();
    let mut offset = 0;
    for round in 0..4 {
        let settings =
            LocalSettings { path: folder.path().to_owned(), durability: Durability::Fsync, reserve_bytes: 0 };
        let store = LocalStore::open(settings, Arc::new(RealFs), Arc::clone(&clock) as Arc<dyn Clock>).unwrap();
        let logs = LogManager::new(store, Arc::clone(&clock) as Arc<dyn Clock>);
        let if_missing = if round == 0 { IfMissing::Create } else { IfMissing::Fail };
        let partition = logs.open(id, Arc::clone(&config), if_missing).await.unwrap();
        assert_eq!(partition.bounds().log_end, offset);
        for step in 0..100 {
            let key = format!("key {}", (step * 7 + round) % 13);
            let value = format!("{round} {step}");
            let mut appended = partition.append_records(&[record(&key, &value, NOW + offset)]).unwrap();
            assert_eq!(appended.base_offset, offset);
            appended.wait_until_durable().await.unwrap();
            newest.insert(key, (offset, value));
            offset += 1;
        }
        clock.advance(60_000);
        partition.maintain(&CancellationToken::new()).await;
        let slice = partition.read_to_log_end(0, usize::MAX).await.unwrap();
        assert_eq!(partition.offset_for_time(NOW + offset - 1).await.unwrap().unwrap().offset, offset - 1);
        let mut records = Vec::new();
        let mut next = slice;
        while !next.is_empty() {
            let from = next.next_offset;
            records.extend(read_records(read_slice(next).await.unwrap()).unwrap());
            next = partition.read_to_log_end(from, usize::MAX).await.unwrap();
        }
        assert!(records.len() < 100, "{} records are left", records.len());
        let text = |bytes: &Option<Bytes>| String::from_utf8(bytes.as_ref().unwrap().to_vec()).unwrap();
        let left: std::collections::BTreeMap<_, _> =
            records.iter().map(|record| (text(&record.key), (record.offset, text(&record.value)))).collect();
        assert_eq!(left, newest);
        logs.close().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_keeps_a_source_through_restarts_and_compaction() {
    let folder = tempfile::TempDir::new().unwrap();
    mirroring::run(lockgate_seed::rng, async || {
        let path = folder.path().join("data");
        let settings = LocalSettings { path, durability: Durability::Fsync, reserve_bytes: 0 };
        LocalStore::open(settings, Arc::new(RealFs), Arc::new(ManualClock::at(NOW))).unwrap() as Arc<dyn Store>
    })
    .await;
}

#[tokio::test]
async fn fetch_recompresses_legacy_lz4_frames() {
    let folder = tempfile::tempdir().unwrap();
    let settings = LocalSettings { path: folder.path().to_owned(), durability: Durability::Fsync, reserve_bytes: 0 };
    legacy_lz4::check(LocalStore::open(settings, Arc::new(RealFs), Arc::new(ManualClock::at(NOW))).unwrap()).await;
}

/// A partition with records that are newer than its checkpoint, on a volume that another program has filled.
struct FilledVolume {
    clock: Arc<ManualClock>,
    store: Arc<LocalStore>,
    partition: Arc<Partition>,
}

impl FilledVolume {
    const RECORDS: i64 = 10;
    const RETENTION_MS: i64 = 3_600_000;

    async fn new() -> Self {
        let total_bytes = 1 << 30;
        let disk = FaultFs::new(total_bytes);
        let clock = Arc::new(ManualClock::at(NOW));
        let settings = LocalSettings { path: "/data".into(), durability: Durability::Fsync, reserve_bytes: 32 << 20 };
        let store = LocalStore::open(settings, disk.boot(), clock.clone()).unwrap();
        let logs = LogManager::new(store.clone(), clock.clone());

        let id = PartitionId { topic: Uuid::from_u128(7), index: 0 };
        let config = LogConfig { retention_ms: Self::RETENTION_MS, ..LogConfig::default() };
        let partition = logs.open(id, Arc::new(config), IfMissing::Create).await.unwrap();
        for _ in 0..Self::RECORDS {
            let mut appended = partition.append_records(&[record("key", "value", NOW)]).unwrap();
            appended.wait_until_durable().await.unwrap();
        }

        disk.set_total(total_bytes - store.space().free);
        Self { clock, store, partition }
    }
}

#[tokio::test]
async fn retention_deletes_on_a_filled_volume_but_other_checkpoints_leave_the_ballast() {
    let volume = FilledVolume::new().await;

    volume.clock.advance(120_000);
    volume.partition.maintain(&CancellationToken::new()).await;
    assert_eq!(volume.store.space().free, 0, "a checkpoint that frees nothing has shortened the ballast");

    volume.clock.advance(FilledVolume::RETENTION_MS);
    volume.partition.maintain(&CancellationToken::new()).await;
    assert_eq!(volume.partition.bounds().log_start, FilledVolume::RECORDS);
}

#[tokio::test]
async fn records_are_deleted_on_request_on_a_filled_volume() {
    let volume = FilledVolume::new().await;

    let log_start = volume.partition.delete_records(FilledVolume::RECORDS).await.unwrap();
    assert_eq!(log_start, FilledVolume::RECORDS);
}
