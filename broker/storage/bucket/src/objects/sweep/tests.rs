//! The sweep of real shards, on a store in memory.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use lockgate_bucket::Bucket;
use lockgate_common::format::Format;
use lockgate_log::store::conformance::{append, batch, new_id, options, read_all, wait_durable};
use lockgate_log::store::{FlushTiming, Offset, PartitionId, PartitionOptions, PartitionStore, Store};
use object_store::ObjectStoreExt;

use super::super::layout::{ObjectId, ObjectName};
use super::task::OpenShard;
use super::{DataObjectUsage, RoundErrors, Sweeper, SweptShard};
use crate::keys::{self, RetentionClass, SegmentPrefix};
use crate::limits::MIN_OBJECT_BYTES;
use crate::requests::{RequestKind, RequestStats, count_requests};
use crate::testing::{ConditionalWrites, TestStore};
use crate::tests::LARGE_SEGMENT_BYTES;
use crate::tests::{bucket_on, environment, open_with, settings, store_of};
use crate::writer::{WriteOp, WriteRoute};
use crate::{BucketSettings, BucketStore, Shard};

const HOUR: Duration = Duration::from_secs(3_600);

/// Settings with which the shard's own sweep never runs, SlateDB does nothing in the background, and appends of one test
/// step share a group.
fn manual_settings() -> BucketSettings {
    let linger = Duration::from_millis(10);
    BucketSettings {
        linger,
        garbage_interval: HOUR,
        garbage_age: HOUR,
        manifest_poll: HOUR,
        compactor_poll: HOUR,
        recent_bytes: 0,
        ..settings()
    }
}

/// A batch that is large enough for an object of its own.
fn record(offset: Offset) -> Bytes {
    batch(offset, 1, offset, MIN_OBJECT_BYTES)
}

struct TestShard {
    test_store: Arc<TestStore>,
    bucket: Bucket,
    requests: Arc<RequestStats>,
    shard: Arc<Shard>,
    store: Arc<BucketStore>,
    swept: OpenShard,
    /// A sweeper that deletes in one round what the round before has found.
    sweeper: Sweeper,
}

impl TestShard {
    async fn new(settings: BucketSettings) -> Self {
        Self::open(TestStore::new(ConditionalWrites::Honored), settings).await
    }

    async fn open(test_store: Arc<TestStore>, settings: BucketSettings) -> Self {
        let (bucket, requests) = count_requests(bucket_on(test_store.clone()));
        let shard = open_with(&bucket, environment(settings)).await;
        let sweeper = Sweeper::new(Duration::ZERO, shard.context.objects.are_enabled());
        shard.enable_format(Format::DataObjects).await.expect("enabled");
        let store = store_of(shard.clone());
        let swept = OpenShard::new(shard.context.clone());
        Self { test_store, bucket, requests, shard, store, swept, sweeper }
    }

    async fn next_owner(&self) -> Self {
        Self::open(self.test_store.clone(), manual_settings()).await
    }

    async fn create(&self, options: PartitionOptions) -> (PartitionId, Arc<dyn PartitionStore>) {
        let id = new_id();
        self.store.create(id, options.clone()).await.expect("created");
        (id, self.store.open(id, options).await.expect("opened").0)
    }

    async fn sweep(&mut self, rounds: usize) {
        for _ in 0..rounds {
            let RoundErrors { deleting, searching } = self.sweeper.sweep(&self.swept).await;
            assert!(deleting.is_none() && searching.is_none(), "{deleting:?} {searching:?}");
        }
    }

    async fn objects(&self) -> Vec<ObjectName> {
        let folder = &self.shard.context.objects.folder;
        let listed: Vec<_> = self.bucket.store.list(Some(folder)).try_collect().await.expect("listed");
        let mut names: Vec<_> =
            listed.iter().filter_map(|object| ObjectName::parse(folder, &object.location)).collect();
        names.sort();
        names
    }

    async fn has_row(&self, name: ObjectName) -> bool {
        self.shard.context.db.get(keys::object(name)).await.expect("read").is_some()
    }

    /// Stores an object without rows.
    async fn upload_orphan(&self, epoch: i32, counter: u32) -> ObjectName {
        let prefix = SegmentPrefix { class: RetentionClass::from_byte(2).expect("a class"), time_span: 1 };
        let name = ObjectName { prefix, id: ObjectId { epoch: epoch as u32, counter } };
        self.bucket.store.put(&self.shard.context.objects.path(name), "batches".into()).await.expect("written");
        name
    }
}

/// Writes one object for each offset, with a batch of each partition. The tests' runtime has one thread.
async fn fill(handles: &[&Arc<dyn PartitionStore>], offsets: std::ops::Range<Offset>) {
    for offset in offsets {
        for handle in handles {
            append(&***handle, &record(offset), FlushTiming::Soon).expect("appended");
        }
        for handle in handles {
            wait_durable(&***handle, offset + 1).await;
        }
    }
}

async fn assert_records(handle: &Arc<dyn PartitionStore>, offsets: std::ops::Range<Offset>) {
    let expected: Vec<_> = offsets.clone().map(record).collect();
    assert!(read_all(&**handle, offsets.start, offsets.end, 8 << 20).await == expected.concat());
}

#[tokio::test]
async fn shard_leaves_no_data_object_of_expired_or_deleted_partitions() {
    let garbage_age = Duration::from_millis(100);
    let owner =
        TestShard::new(BucketSettings { garbage_age, garbage_interval: garbage_age, ..manual_settings() }).await;
    let (_, by_time) = owner.create(PartitionOptions { retention_ms: 60_000, ..options(LARGE_SEGMENT_BYTES) }).await;
    // This partition has no limit in time, as with `retention.bytes` alone, so its prefix stays in use.
    let (_, by_size) = owner.create(options(LARGE_SEGMENT_BYTES)).await;
    let (deleted_id, deleted) = owner.create(options(LARGE_SEGMENT_BYTES)).await;
    for handle in [&by_time, &by_size, &deleted] {
        fill(&[handle], 0..2).await;
    }
    let names = owner.objects().await;
    assert_eq!(names.len(), 6);
    let wait_for_objects = async |count: usize| {
        for _ in 0..1_500 {
            if owner.objects().await.len() == count && owner.shard.data_object_usage().objects == count as u64 {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("{:?} are stored instead of {count} objects", owner.objects().await);
    };
    by_time.trim(2).await.expect("trimmed");
    by_size.trim(1).await.expect("trimmed");
    owner.store.delete(deleted_id).await.expect("deleted");
    wait_for_objects(1).await;
    assert_records(&by_size, 1..2).await;
    by_size.trim(2).await.expect("trimmed");
    wait_for_objects(0).await;
    for name in names {
        assert!(!owner.has_row(name).await);
    }
}

#[tokio::test]
async fn shared_object_stays_until_its_last_run_is_deleted() {
    let mut owner = TestShard::new(manual_settings()).await;
    let (_, one) = owner.create(options(LARGE_SEGMENT_BYTES)).await;
    let (_, two) = owner.create(options(LARGE_SEGMENT_BYTES)).await;
    fill(&[&one, &two], 0..1).await;
    one.trim(1).await.expect("trimmed");
    owner.sweep(2).await;
    let len = record(0).len() as u64;
    assert_eq!(owner.sweeper.usage(), DataObjectUsage { objects: 1, bytes: 2 * len, dead_bytes: len });
    assert_records(&two, 0..1).await;
    two.trim(1).await.expect("trimmed");
    owner.sweeper.garbage_age = HOUR;
    owner.sweep(2).await;
    assert_eq!(
        (owner.objects().await.len(), owner.sweeper.usage().dead_bytes),
        (1, 2 * len),
        "reads may be in progress"
    );
    owner.sweeper.garbage_age = Duration::ZERO;
    owner.sweep(1).await;
    assert_eq!((owner.objects().await, owner.sweeper.usage()), (vec![], DataObjectUsage::default()));
}

#[tokio::test]
async fn paused_owner_deletes_nothing_of_the_next_one() {
    let mut old = TestShard::new(manual_settings()).await;
    let (id, handle) = old.create(options(LARGE_SEGMENT_BYTES)).await;
    fill(&[&handle], 0..1).await;
    let new = old.next_owner().await;
    let (handle, _) = new.store.open(id, options(LARGE_SEGMENT_BYTES)).await.expect("opened");
    fill(&[&handle], 1..3).await;
    // The old owner lists the new objects, and has no rows of them.
    old.sweep(5).await;
    assert!(old.shard.failed().borrow().is_none(), "it does not know that it is fenced");
    assert_eq!(new.objects().await.len(), 3);
    assert!(old.shard.prove_ownership().await.is_err());
    let name = new.objects().await[0];
    assert!(old.swept.rows(name..=name).await.is_err(), "a fenced database does not look empty");
    assert_records(&handle, 0..3).await;
}

#[tokio::test]
async fn orphans_are_deleted_also_if_they_are_uploaded_late() {
    let old = TestShard::new(manual_settings()).await;
    let (id, handle) = old.create(options(LARGE_SEGMENT_BYTES)).await;
    fill(&[&handle], 0..1).await;
    let mut kept = old.objects().await;
    old.upload_orphan(old.shard.epoch(), 2).await;
    let mut new = old.next_owner().await;
    // An object of the current owner stays, because its rows may be on their way.
    kept.insert(0, new.upload_orphan(new.shard.epoch(), 1).await);
    new.sweep(2).await;
    assert_eq!(new.objects().await, kept);
    old.upload_orphan(old.shard.epoch(), 3).await;
    new.sweep(3).await;
    assert_eq!(new.objects().await, kept);
    assert_records(&new.store.open(id, options(LARGE_SEGMENT_BYTES)).await.expect("opened").0, 0..1).await;
}

#[tokio::test]
async fn objects_of_a_drained_prefix_are_deleted() {
    let poll = Duration::from_millis(50);
    let mut owner =
        TestShard::new(BucketSettings { compactor_poll: poll, manifest_poll: poll, ..manual_settings() }).await;
    let (_, handle) = owner.create(options(LARGE_SEGMENT_BYTES)).await;
    fill(&[&handle], 0..1).await;
    owner.shard.flush_memory().await.expect("flushed");
    handle.trim(1).await.expect("trimmed");
    let name = owner.objects().await[0];
    let drained = async {
        while owner.has_row(name).await {
            tokio::time::sleep(poll).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), drained).await.expect("the prefix is drained");
    owner.sweep(2).await;
    assert_eq!(owner.objects().await, []);
}

#[tokio::test]
async fn objects_that_compaction_has_emptied_are_deleted() {
    let mut owner = TestShard::new(manual_settings()).await;
    let (id, handle) = owner.create(options(MIN_OBJECT_BYTES as u64)).await;
    fill(&[&handle], 0..4).await;
    let names = owner.objects().await;
    owner.sweep(1).await;
    let smaller = batch(0, 1, 0, 10);
    handle.replace(0..2, Box::new([Ok(smaller.clone())].into_iter())).await.expect("replaced");
    owner.sweep(2).await;
    assert_eq!(owner.objects().await, names[2..]);
    // This owner ends before its next sweep.
    handle.replace(2..3, Box::new(std::iter::empty())).await.expect("replaced");
    let mut next = owner.next_owner().await;
    let compacted = PartitionOptions { may_be_compacted: true, ..options(MIN_OBJECT_BYTES as u64) };
    let (handle, _) = next.store.open(id, compacted).await.expect("opened");
    next.sweep(2).await;
    assert_eq!(next.objects().await, names[3..]);
    assert!(read_all(&*handle, 0, 4, 8 << 20).await == [smaller, record(3)].concat());
}

#[tokio::test]
async fn damaged_partition_stops_the_sweep_and_one_set_aside_keeps_its_objects() {
    let mut owner = TestShard::new(manual_settings()).await;
    let (aside_id, aside) = owner.create(options(LARGE_SEGMENT_BYTES)).await;
    let (_, trimmed) = owner.create(options(LARGE_SEGMENT_BYTES)).await;
    fill(&[&aside], 0..1).await;
    let kept = owner.objects().await;
    fill(&[&trimmed], 0..1).await;
    owner.store.set_aside(aside_id).await.expect("set aside");
    trimmed.trim(1).await.expect("trimmed");
    owner.sweep(2).await;
    assert_eq!(owner.objects().await, kept);
    let damage = vec![WriteOp::Delete(keys::segment(1, 0))];
    owner.shard.context.write_durably(damage, WriteRoute::Bucket).expect("sent").await.expect("written");
    owner.upload_orphan(owner.shard.epoch(), 9).await;
    let mut next = owner.next_owner().await;
    next.sweep(2).await;
    assert_eq!(next.objects().await.len(), 2);
}

#[tokio::test]
async fn damaged_row_keeps_its_object() {
    let mut owner = TestShard::new(manual_settings()).await;
    fill(&[&owner.create(options(LARGE_SEGMENT_BYTES)).await.1], 0..1).await;
    let names = owner.objects().await;
    let damage = vec![WriteOp::Put(keys::object(names[0]), Bytes::from_static(b"damaged"))];
    owner.shard.context.write_durably(damage, WriteRoute::Bucket).expect("sent").await.expect("written");
    for _ in 0..2 {
        assert!(
            owner
                .sweeper
                .sweep(&owner.swept)
                .await
                .searching
                .is_some_and(|error| error.to_string().contains("damaged"))
        );
    }
    assert_eq!(owner.objects().await, names);
}

#[tokio::test]
async fn failed_deletions_are_counted_and_repeated() {
    let mut owner = TestShard::new(manual_settings()).await;
    let (_, handle) = owner.create(options(LARGE_SEGMENT_BYTES)).await;
    fill(&[&handle], 0..1).await;
    handle.trim(1).await.expect("trimmed");
    owner.sweep(1).await;
    let failed = |owner: &TestShard| owner.requests.of(RequestKind::Delete).failed;
    let before = failed(&owner);
    owner.test_store.refuse_deletes(true);
    let error = owner.sweeper.sweep(&owner.swept).await.deleting.expect("refused").to_string();
    assert!(error.contains("shards/0/records/") && failed(&owner) > before, "{error}");
    owner.test_store.refuse_deletes(false);
    owner.sweep(1).await;
    assert_eq!(owner.objects().await, []);
}

#[tokio::test]
async fn sweep_needs_no_request_while_nothing_changes() {
    let mut owner = TestShard::new(manual_settings()).await;
    let (_, handle) = owner.create(options(LARGE_SEGMENT_BYTES)).await;
    append(&*handle, &batch(0, 1, 0, 10), FlushTiming::Soon).expect("appended");
    wait_durable(&*handle, 1).await;
    // Any request would fail the sweep.
    owner.test_store.fail(true);
    owner.sweep(3).await;
    owner.test_store.fail(false);
    fill(&[&handle], 1..3).await;
    owner.shard.flush_memory().await.expect("flushed");
    owner.sweep(1).await;
    owner.test_store.fail(true);
    owner.sweep(11).await;
    assert!(owner.sweeper.sweep(&owner.swept).await.searching.is_some(), "the next listing is in round 16");
}

#[tokio::test]
async fn rows_wait_for_their_upload_and_a_failed_one_ends_the_shard() {
    let owner = TestShard::new(BucketSettings { max_retries: 2, ..manual_settings() }).await;
    let (id, handle) = owner.create(options(LARGE_SEGMENT_BYTES)).await;
    owner.test_store.refuse_data_objects(true);
    append(&*handle, &record(0), FlushTiming::Soon).expect("appended");
    let mut failed = owner.shard.failed();
    // SlateDB also flushes by itself.
    while failed.borrow_and_update().is_none() {
        _ = owner.shard.context.db.flush().await;
        assert_eq!(handle.durable_end().borrow().end, 0);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(failed.borrow().as_ref().is_some_and(|reason| reason.contains("shards/0/records/")));
    assert_eq!(owner.next_owner().await.store.open(id, options(LARGE_SEGMENT_BYTES)).await.expect("opened").1.end, 0);
}
