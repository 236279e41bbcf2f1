//! Merges and listings of real shards with tiny files.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use lockgate_bucket::Bucket;
use lockgate_common::format::Format;
use lockgate_log::store::conformance::{append, batch, new_id, options, read_all, wait_durable};
use lockgate_log::store::{FlushTiming, Offset, PartitionOptions, PartitionStore, Store};
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use object_store::{ObjectStore, ObjectStoreExt};

use super::super::database_store::DatabaseStore;
use super::super::keys::{RetentionClass, SegmentPrefix};
use super::super::requests::{RequestKind, count_requests};
use super::super::{BucketSettings, Shard, stored_epoch};
use super::{bucket_on, create_partition, environment, in_memory, open, open_with, settings, store_of};
use crate::tests::LARGE_SEGMENT_BYTES;

const DAY_MS: i64 = 86_400_000;

/// Writes an L0 file with one batch.
pub(super) async fn flush_batch(shard: &Shard, handle: &dyn PartitionStore, offset: Offset) -> Vec<u8> {
    flush_batch_of(shard, handle, offset, 2_000).await
}

async fn flush_batch_of(shard: &Shard, handle: &dyn PartitionStore, offset: Offset, bytes: usize) -> Vec<u8> {
    let batch = batch(offset, 1, offset, bytes);
    append(handle, &batch, FlushTiming::Soon).expect("appended");
    wait_durable(handle, offset + 1).await;
    shard.flush_memory().await.expect("flushed");
    batch.to_vec()
}

struct RecordFiles {
    class: u8,
    l0_files: usize,
    run_sizes: Vec<u64>,
}

/// The files of each prefix with records.
async fn record_files(shard: &Shard) -> Vec<RecordFiles> {
    shard.context.db.refresh_manifest().await.expect("read");
    let manifest = shard.context.db.manifest();
    let describe = |segment: &slatedb::manifest::Segment| {
        let class = SegmentPrefix::parse(segment.prefix())?.class;
        let run_sizes = segment.compacted().iter().map(|run| run.estimate_size()).collect();
        (class != RetentionClass::META).then(|| RecordFiles {
            class: class.byte(),
            l0_files: segment.l0().len(),
            run_sizes,
        })
    };
    manifest.segments().iter().filter_map(describe).collect()
}

pub(super) async fn wait_until(what: &str, condition: impl AsyncFn() -> bool) {
    for _ in 0..3_000 {
        if condition().await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("timeout: {what}");
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_merge_on_two_levels_without_waiting_for_polls() {
    let hour = Duration::from_secs(3_600);
    let settings = BucketSettings {
        l0_bytes: 16 << 10,
        recent_bytes: 0,
        compactor_poll: hour,
        manifest_poll: hour,
        garbage_interval: hour,
        garbage_age: Duration::from_secs(1),
        ..settings()
    };
    let bucket = in_memory();
    let environment = environment(settings);
    // There are more shards than slots. Shard 0 is left out, because it counts as lost if shard 1 exists first.
    let fill = async |number| {
        let shard = Shard::open(&bucket, number, None, environment.clone()).await.expect("opened");
        let store = store_of(shard.clone());
        let (_, handle) =
            create_partition(&store, PartitionOptions { compacted: true, ..options(LARGE_SEGMENT_BYTES) }).await;
        let mut all = Vec::new();
        for offset in 0..64 {
            all.extend(flush_batch(&shard, &*handle, offset).await);
            wait_until("eight files become a run", async || record_files(&shard).await[0].l0_files < 8).await;
        }
        wait_until("eight runs become one", async || record_files(&shard).await[0].run_sizes.len() == 1).await;
        assert!(record_files(&shard).await[0].run_sizes[0] > all.len() as u64);
        assert!(read_all(&*handle, 0, 64, 1 << 20).await == all);
        store.close().await.expect("closed");
    };
    tokio::join!(fill(1), fill(2), fill(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn large_merges_of_three_shards_finish_on_a_slow_bucket() {
    let slow = ThrottleConfig { wait_put_per_call: Duration::from_millis(10), ..ThrottleConfig::default() };
    let bucket = bucket_on(Arc::new(ThrottledStore::new(InMemory::new(), slow)));
    let environment = environment(BucketSettings { l0_bytes: 1 << 20, recent_bytes: 0, ..settings() });
    let fill = async |number| {
        let shard = Shard::open(&bucket, number, None, environment.clone()).await.expect("opened");
        let store = store_of(shard.clone());
        let (_, handle) = create_partition(&store, PartitionOptions { compacted: true, ..options(32 << 20) }).await;
        let mut all = Vec::new();
        // Together, these batches are more than one part of a multipart upload.
        for offset in 0..16 {
            all.extend(flush_batch_of(&shard, &*handle, offset, 700_000).await);
        }
        let is_merged = async || matches!(&record_files(&shard).await[0], RecordFiles { l0_files: 0, run_sizes, .. } if run_sizes.len() == 1);
        wait_until("the files become one run", is_merged).await;
        assert!(read_all(&*handle, 0, 16, 16 << 20).await == all);
        store.close().await.expect("closed");
    };
    tokio::join!(fill(1), fill(2), fill(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_shard_does_not_poll_early() {
    let hour = Duration::from_secs(3_600);
    let garbage_age = Duration::from_secs(1);
    let (bucket, requests) = count_requests(in_memory());
    let settings = BucketSettings { compactor_poll: hour, garbage_interval: hour, garbage_age, ..settings() };
    let shard = open_with(&bucket, environment(BucketSettings { manifest_poll: hour, ..settings })).await;
    // Only the writer reads the manifest, every 250 ms. Early polls would follow each other after 25 ms.
    let is_quiet = async || {
        let before = requests.of(RequestKind::Get).requests;
        tokio::time::sleep(Duration::from_millis(200)).await;
        requests.of(RequestKind::Get).requests == before
    };
    tokio::time::timeout(Duration::from_secs(30), wait_until("no requests", is_quiet)).await.expect("no requests");
    shard.close().await.expect("closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn short_time_spans_are_written_only_with_format_5() {
    let bucket = in_memory();
    let shard = open(&bucket).await;
    let store = store_of(shard.clone());
    let week = PartitionOptions { retention_ms: 7 * DAY_MS, ..options(LARGE_SEGMENT_BYTES) };
    let (_, handle) = create_partition(&store, week.clone()).await;
    let classes = async || record_files(&shard).await.iter().map(|files| files.class).collect::<Vec<_>>();
    let mut all = flush_batch(&shard, &*handle, 0).await;
    assert_eq!(classes().await, [5]);
    shard.enable_format(Format::DataObjects).await.expect("enabled");
    all.extend(flush_batch(&shard, &*handle, 1).await);
    assert_eq!(classes().await, [5, 10]);
    store.close().await.expect("closed");
    let store = store_of(open(&bucket).await);
    let (handle, _) = store.open(store.list().await.expect("listed")[0], week).await.expect("opened");
    assert!(read_all(&*handle, 0, 2, 1 << 20).await == all);
    store.close().await.expect("closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn shard_on_s3_lists_from_an_offset_and_keeps_its_fences() {
    let bucket = Bucket { url: "s3://memory/cluster".to_owned(), ..in_memory() };
    let sizes = async |folder: &str| -> Vec<u64> {
        let listing = bucket.store.list(Some(&bucket.path(&format!("shards/0/{folder}"))));
        listing.map_ok(|object| object.size).try_collect().await.expect("listed")
    };
    let id = new_id();
    let mut all = Vec::new();
    for owner in 0..2 {
        let shard = open(&bucket).await;
        let store = store_of(shard.clone());
        if owner == 0 {
            store.create(id, options(LARGE_SEGMENT_BYTES)).await.expect("created");
        }
        let (handle, _) = store.open(id, options(LARGE_SEGMENT_BYTES)).await.expect("opened");
        for offset in owner * 6..(owner + 1) * 6 {
            all.extend(flush_batch(&shard, &*handle, offset).await);
        }
        let is_collected = async || sizes("wal").await.iter().filter(|size| **size > 0).count() <= 2;
        wait_until("the write-ahead log is deleted", is_collected).await;
        let boundary = bucket.path("shards/0/gc/manifest.boundary");
        wait_until("manifests are deleted", async || bucket.store.head(&boundary).await.is_ok()).await;
        assert!(read_all(&*handle, 0, (owner + 1) * 6, 1 << 20).await == all);
        store.close().await.expect("closed");
        assert_eq!(stored_epoch(&bucket, 0).await.expect("read"), Some(shard.epoch() as u64));
    }
    assert_eq!(sizes("wal").await.iter().filter(|size| **size == 0).count(), 2, "one fence for each owner");
}

#[tokio::test]
async fn offset_passes_through_all_wrappers_on_s3_and_azure() {
    for (url, expected) in [("s3://memory", 1), ("az://account/container", 1), ("gs://memory", 2)] {
        let (bucket, requests) = count_requests(Bucket { url: url.to_owned(), ..in_memory() });
        for (name, content) in [
            ("gc/manifest.boundary", "1005000"),
            ("manifest/00000000000000000007.manifest", "garbage"),
            ("manifest/00000000000001005001.manifest", "newest"),
        ] {
            bucket.store.put(&bucket.path(&format!("shards/0/{name}")), content.into()).await.expect("written");
        }
        let store = DatabaseStore::new(&bucket, &bucket.path("shards/0"));
        let found: Vec<_> = store.list(Some(&bucket.path("shards/0/manifest"))).try_collect().await.expect("listed");
        assert_eq!((found.len(), requests.of(RequestKind::List).requests), (expected, 1), "{url}");
    }
}
