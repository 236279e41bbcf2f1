//! Retention from the log start to deleted objects.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use lockgate_bucket::Bucket;
use lockgate_common::clock::{Clock, ManualClock, SystemClock};
use lockgate_log::store::conformance::{append, batch, bytes_of, options, read_all, wait_durable};
use lockgate_log::store::{FlushTiming, Offset, PartitionId, PartitionOptions, PartitionStore, ReadRange, Store};

use super::super::keys::{RetentionClass, SegmentPrefix};
use super::super::testing::stored_bytes;
use super::super::{BucketSettings, BucketStore, Shard, ShardEnvironment};
use super::{create_partition, in_memory, manual_environment, open_with, settings, store_of};
use crate::tests::LARGE_SEGMENT_BYTES;

const MINUTE: i64 = 60_000;
const PADDING: usize = 20_000;

/// Options with a retention of an hour, and so with time spans of ten minutes.
fn one_hour() -> PartitionOptions {
    PartitionOptions { retention_ms: 60 * MINUTE, ..options(LARGE_SEGMENT_BYTES) }
}

fn compacted() -> PartitionOptions {
    PartitionOptions { compacted: true, ..options(LARGE_SEGMENT_BYTES) }
}

struct TestShard {
    bucket: Bucket,
    /// Start of the test (ms since 1970): the present, because objects have real times.
    started_ms: i64,
    clock: Arc<ManualClock>,
    environment: ShardEnvironment,
    shard: Arc<Shard>,
    store: Arc<BucketStore>,
}

impl TestShard {
    async fn new() -> Self {
        let started_ms = SystemClock.now_ms();
        let settings = BucketSettings { recent_bytes: 0, ..settings() };
        let (clock, environment) = manual_environment(settings, started_ms);
        let bucket = in_memory();
        let shard = open_with(&bucket, environment.clone()).await;
        let store = store_of(shard.clone());
        Self { bucket, started_ms, clock, environment, shard, store }
    }

    async fn create(&self, options: PartitionOptions) -> (PartitionId, Arc<dyn PartitionStore>) {
        create_partition(&self.store, options).await
    }

    /// Advances the clock in small steps, because it ignores jumps.
    fn advance(&self, minutes: i64) {
        for _ in 0..minutes * 2 {
            self.clock.advance(MINUTE / 2);
            self.environment.clock.trust_own_clock();
        }
    }

    /// Prefixes of records that have files.
    fn prefixes(&self) -> Vec<SegmentPrefix> {
        let manifest = self.shard.context.db.manifest();
        let with_files = manifest.segments().iter().filter(|one| !one.l0().is_empty() || !one.compacted().is_empty());
        let prefixes = with_files.filter_map(|one| SegmentPrefix::parse(one.prefix()));
        prefixes.filter(|prefix| prefix.class != RetentionClass::META).collect()
    }

    async fn wait_until(&self, what: &str, condition: impl AsyncFn() -> bool) {
        for _ in 0..300 {
            if condition().await {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("timeout: {what}; prefixes: {:?}", self.prefixes());
    }

    async fn stored_bytes(&self) -> u64 {
        stored_bytes(&*self.bucket.store, &self.bucket.prefix).await
    }

    /// SlateDB deletes only files that are older than its newest one and its last compaction. So this writes and advances the
    /// clock, by a minute each time, until less than `limit` bytes are stored.
    async fn wait_until_deleted(&self, handle: &dyn PartitionStore, limit: u64) {
        for _ in 0..100 {
            if self.stored_bytes().await < limit {
                // A minute is more than `garbage_age`, so files were deleted before the shard's poll showed their merge.
                self.shard.context.db.refresh_manifest().await.expect("a manifest");
                return;
            }
            let offset = handle.durable_end().borrow().end;
            append(handle, &batch(offset, 1, offset, 1), FlushTiming::Soon).expect("appended");
            wait_durable(handle, offset + 1).await;
            self.shard.flush_memory().await.expect("flushed");
            self.advance(1);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("{} bytes are stored instead of {limit}", self.stored_bytes().await);
    }
}

async fn fill(handle: &dyn PartitionStore, offsets: std::ops::Range<Offset>) -> Vec<u8> {
    let batches: Vec<_> = offsets.clone().map(|offset| batch(offset, 1, offset, PADDING)).collect();
    for batch in &batches {
        append(handle, batch, FlushTiming::Soon).expect("appended");
    }
    wait_durable(handle, offsets.end).await;
    batches.concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn trim_drains_time_spans_without_live_records() {
    let owner = TestShard::new().await;
    let (_, one) = owner.create(one_hour()).await;
    let (_, two) = owner.create(one_hour()).await;
    let mut kept = Vec::new();
    for time_span in 0..4 {
        let written = fill(&*one, time_span * 10..(time_span + 1) * 10).await;
        if time_span == 3 {
            kept = written;
        }
        if time_span < 2 {
            fill(&*two, time_span * 10..(time_span + 1) * 10).await;
        }
        owner.shard.flush_memory().await.expect("flushed");
        owner.advance(10);
    }
    let prefixes = owner.prefixes();
    assert_eq!(prefixes.len(), 4, "{prefixes:?}");
    let segments = one.segments();
    assert_eq!(segments.iter().map(|segment| segment.offsets.start).collect::<Vec<_>>(), [0, 10, 20, 30]);
    let before = owner.stored_bytes().await;
    one.trim(30).await.expect("trimmed");
    // The first two time spans also have records of the other partition.
    owner.wait_until("the third time span is drained", async || owner.prefixes().len() == 3).await;
    two.trim(10).await.expect("trimmed");
    owner.wait_until("the first time span is drained", async || owner.prefixes().len() == 2).await;
    assert_eq!(owner.prefixes(), [prefixes[1], prefixes[3]]);
    two.trim(20).await.expect("trimmed");
    two.roll().expect("rolled");
    owner.wait_until("the second time span is drained", async || owner.prefixes() == [prefixes[3]]).await;
    assert!(read_all(&*one, 30, 40, 1 << 20).await == kept);
    assert!(read_all(&*two, 0, 20, 1 << 20).await.is_empty());
    fill(&*two, 20..21).await;
    owner.wait_until_deleted(&*one, before / 2).await;
    assert!(read_all(&*one, 30, 40, 1 << 20).await == kept);
    let end = one.durable_end().borrow().end;
    owner.store.close().await.expect("closed");
    // The next owner finds the same log starts and ends.
    let store = store_of(open_with(&owner.bucket, owner.environment.clone()).await);
    for id in store.list().await.expect("listed") {
        let (_, loaded) = store.open(id, one_hour()).await.expect("opened");
        assert!([(30, end), (20, 21)].contains(&(loaded.log_start, loaded.end)));
    }
    store.close().await.expect("closed");
}

#[tokio::test]
async fn concurrent_trims_store_the_higher_log_start() {
    let owner = TestShard::new().await;
    let (id, handle) = owner.create(one_hour()).await;
    append(&*handle, &batch(0, 20, 0, 1), FlushTiming::Soon).expect("appended");
    // Both trims wait for the batch.
    futures_util::future::try_join(handle.trim(20), handle.trim(10)).await.expect("trimmed");
    let store = store_of(open_with(&owner.bucket, owner.environment.clone()).await);
    assert_eq!(store.open(id, one_hour()).await.expect("opened").1.log_start, 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_merged_when_their_time_span_is_over() {
    let owner = TestShard::new().await;
    let (_, handle) = owner.create(one_hour()).await;
    let mut all = Vec::new();
    for round in 0..12 {
        all.extend(fill(&*handle, round..round + 1).await);
        owner.shard.flush_memory().await.expect("flushed");
        if round % 3 == 2 {
            owner.advance(10);
        }
    }
    assert_eq!(owner.prefixes().len(), 4);
    let l0_files = || {
        let manifest = owner.shard.context.db.manifest();
        let timed = manifest.segments().iter().filter(|one| one.prefix()[0] > 1);
        timed.map(|one| one.l0().len()).sum::<usize>()
    };
    // SlateDB's own scheduler merges only much larger numbers of files.
    owner.wait_until("all files are merged", async || l0_files() == 0).await;
    assert_eq!(owner.prefixes().len(), 4);
    assert!(read_all(&*handle, 0, 12, 1 << 20).await == all);
    owner.store.close().await.expect("closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn records_stay_until_trimmed_and_a_drained_time_span_can_be_reused() {
    let owner = TestShard::new().await;
    let (_, handle) = owner.create(one_hour()).await;
    fill(&*handle, 0..5).await;
    owner.shard.flush_memory().await.expect("flushed");
    assert_eq!(owner.prefixes().len(), 1);
    handle.trim(5).await.expect("trimmed");
    owner.wait_until("the present time span is drained", async || owner.prefixes().is_empty()).await;
    let kept = fill(&*handle, 5..10).await;
    owner.shard.flush_memory().await.expect("flushed");
    // Much more time passes than the retention: only the log decides which records expire.
    owner.advance(600);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(owner.prefixes().len(), 1);
    assert!(read_all(&*handle, 0, 10, 1 << 20).await == kept);
    owner.store.close().await.expect("closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn time_span_of_a_partition_never_goes_back() {
    let owner = TestShard::new().await;
    let (id, handle) = owner.create(one_hour()).await;
    fill(&*handle, 0..1).await;
    owner.advance(30);
    fill(&*handle, 1..2).await;
    owner.store.close().await.expect("closed");
    // The next owner's clock is behind, by less than the allowed difference.
    let (_, behind) = manual_environment(settings(), owner.started_ms + 30 * MINUTE - 30_000);
    let store = store_of(open_with(&owner.bucket, behind.clone()).await);
    assert!(behind.clock.now_ms() >= owner.started_ms + 30 * MINUTE, "the clock observes the time of stored rows");
    let (handle, _) = store.open(id, one_hour()).await.expect("opened");
    let more = fill(&*handle, 2..3).await;
    assert_eq!(handle.segments().len(), 2, "the time span of the last record is used");
    assert!(read_all(&*handle, 2, 3, 1 << 20).await == more);
    store.close().await.expect("closed");
    let (_, far_behind) = manual_environment(settings(), owner.started_ms - 60 * MINUTE);
    let refused = Shard::open(&owner.bucket, 0, None, far_behind).await.err().expect("refused");
    assert!(refused.to_string().contains("NTP"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_drops_deleted_records_of_shared_prefixes() {
    let owner = TestShard::new().await;
    let (deleted_id, deleted) = owner.create(compacted()).await;
    let (aside_id, aside) = owner.create(compacted()).await;
    let (_, trimmed) = owner.create(compacted()).await;
    let (_, kept) = owner.create(compacted()).await;
    // These are far too few files for a merge, which would put the records out of reach of the one below.
    for handle in [&deleted, &aside, &trimmed] {
        fill(&**handle, 0..35).await;
    }
    let mut all = fill(&*kept, 0..20).await;
    owner.shard.flush_memory().await.expect("flushed");
    owner.store.delete(deleted_id).await.expect("deleted");
    trimmed.trim(30).await.expect("trimmed");
    owner.store.set_aside(aside_id).await.expect("set aside");
    // These rounds write enough files for a compaction.
    for round in 4..12 {
        all.extend(fill(&*kept, round * 5..(round + 1) * 5).await);
        owner.shard.flush_memory().await.expect("flushed");
    }
    // The partitions that were set aside, trimmed and kept retain 35, 5 and 60 records. 65 records are deleted.
    owner.wait_until_deleted(&*kept, (35 + 5 + 60 + 20) * PADDING as u64).await;
    assert!(read_all(&*kept, 0, 60, 1 << 20).await == all);
    let read = ReadRange { from: 0, until: 35, max_bytes: 1 << 30, at_least_one: true };
    assert_eq!(bytes_of(&trimmed.read(read).await.expect("read")).len(), 5 * batch(0, 1, 0, PADDING).len());
    owner.store.close().await.expect("closed");
}

#[tokio::test]
async fn repeated_trim_waits_until_the_log_start_is_durable() {
    let owner = TestShard::new().await;
    let (id, handle) = owner.create(one_hour()).await;
    append(&*handle, &batch(0, 1, owner.started_ms, 20), FlushTiming::Now).expect("appended");
    wait_durable(&*handle, 1).await;

    // The first caller gives up, as when its client closes the connection.
    assert!(handle.trim(1).now_or_never().is_none());
    handle.trim(1).await.expect("trimmed");

    assert_eq!(owner.shard.context.registry.read().by_id[&id].durable_log_start(), 1);
}
