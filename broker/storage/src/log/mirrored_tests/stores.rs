//! Random logs of a source, mirrored into both real stores.

use std::collections::BTreeMap;
use std::time::Duration;

use lockgate_bucket::Bucket;
use lockgate_common::clock::{ManualClock, SystemClock};
use object_store::memory::InMemory;
use rand::{Rng, rngs::StdRng};

use super::batches::CODECS;
use super::*;
use crate::store::Store;
use crate::store::bucket::clock::ClusterClock;
use crate::store::bucket::{BucketSettings, BucketStore, Shard, ShardEnvironment};
use crate::store::conformance::gaps::GAP_WIDTHS;
use crate::store::conformance::new_id;
use crate::store::local::fs::RealFs;
use crate::store::local::{Durability, LocalSettings, LocalStore};

/// Appends batches and gaps, and adds their records to `expected`.
async fn mirror_some(partition: &Partition, random: &mut StdRng, expected: &mut Vec<WholeRecord>) {
    for _ in 0..12 {
        let end = partition.bounds().log_end;
        let base_offset = match random.random_range(0..4) {
            0 => end + GAP_WIDTHS[random.random_range(0..GAP_WIDTHS.len())],
            1 => end - 2,
            _ => end,
        };
        let deltas: Vec<_> = (0..6).filter(|_| random.random_bool(0.6)).collect();
        let late = random.random_range(0..1_000);
        let batch = source_batch(base_offset, &deltas, CODECS[random.random_range(0..CODECS.len())], |header| {
            header.last_offset_delta = 6;
            header.base_timestamp += late;
            header.max_timestamp += late;
        });
        mirror(partition, &batch).unwrap();
        expected.extend(records_of(&batch).into_iter().filter(|record| record.0 >= end));
    }
    let end = partition.bounds().log_end;
    let last = partition.advance_to(end, end + GAP_WIDTHS[random.random_range(0..GAP_WIDTHS.len())]);
    last.unwrap().unwrap().wait_until_durable().await.unwrap();
}

async fn assert_lookups(partition: &Partition, expected: &[WholeRecord]) {
    let first_at = |time| expected.iter().find(|record| record.1 >= time).map(|record| record.0);
    for time in [0, NOW + 500, NOW + 950, NOW + 2_000] {
        assert_eq!(partition.offset_for_time(time).await.unwrap().map(|found| found.offset), first_at(time));
    }
    let newest = expected.iter().map(|record| record.1).max().unwrap();
    assert_eq!(partition.offset_of_max_timestamp().await.unwrap().map(|found| found.offset), first_at(newest));
}

fn last_values(records: &[WholeRecord]) -> BTreeMap<&[u8], &WholeRecord> {
    records.iter().map(|record| (&record.2[..], record)).collect()
}

async fn run(open_store: impl AsyncFn() -> Arc<dyn Store>) {
    for (seed, start) in [(0, 7), (1, 1 << 31), (2, 1 << 61)] {
        let (mut random, id, mut expected) = (lockgate_seed::rng(seed), new_id(), Vec::new());
        let config = LogConfig { segment_bytes: 600, min_cleanable_dirty_ratio: 0.0, ..mirrored() };
        let open = async |config: LogConfig| {
            let logs = LogManager::new(open_store().await, Arc::new(ManualClock::at(NOW)));
            let partition = logs.open(id, Arc::new(config), true).await.unwrap();
            (logs, partition)
        };
        for _ in 0..2 {
            let (logs, partition) = open(config.clone()).await;
            partition.start_at(start).await.unwrap();
            mirror_some(&partition, &mut random, &mut expected).await;
            assert_eq!(partition.bounds().log_start, start);
            assert_eq!(records_of(&consume(&partition).await), expected, "seed {seed}");
            assert_lookups(&partition, &expected).await;
            logs.close().await.unwrap();
        }
        let (logs, partition) = open(LogConfig { cleanup: COMPACT, ..config.clone() }).await;
        partition.compact(&mut *partition.maintenance.lock().await, &CancellationToken::new()).await.unwrap();
        logs.close().await.unwrap();
        drop((logs, partition));
        let (logs, partition) = open(LogConfig { cleanup: COMPACT, ..LogConfig::default() }).await;
        let kept = records_of(&consume(&partition).await);
        assert!(kept.len() < expected.len() / 2 && kept.iter().all(|record| expected.contains(record)), "seed {seed}");
        assert_eq!(last_values(&kept), last_values(&expected));
        assert_lookups(&partition, &kept).await;
        let end = partition.bounds().log_end;
        assert_eq!(partition.append(produced(1, 0, 0, 1), Acks::All).unwrap().base_offset, end);
        logs.close().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_keeps_a_source_through_restarts_and_compaction() {
    let folder = tempfile::TempDir::new().unwrap();
    run(async || {
        let path = folder.path().join("data");
        let settings = LocalSettings { path, durability: Durability::Fsync, reserve_bytes: 0 };
        LocalStore::open(settings, Arc::new(RealFs), Arc::new(ManualClock::at(NOW))).unwrap() as Arc<dyn Store>
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bucket_keeps_a_source_through_restarts_and_compaction() {
    let bucket = Bucket { store: Arc::new(InMemory::new()), prefix: "a".into(), url: String::new(), local: false };
    run(async || {
        let pause = Duration::from_millis(1);
        let settings = BucketSettings { flush_interval: pause, linger: pause, ..BucketSettings::default() };
        let environment = ShardEnvironment::new(settings, ClusterClock::new(Arc::new(SystemClock)), 16 << 20);
        let store = BucketStore::new(Arc::new(|_| Some(0)));
        store.insert(Shard::open(&bucket, 0, None, environment).await.unwrap());
        store as Arc<dyn Store>
    })
    .await;
}
