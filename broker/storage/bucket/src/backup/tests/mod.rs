//! Restore points of one shard, on a store in memory.

mod damage;
mod interruptions;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lockgate_common::clock::{Clock, ManualClock, SystemClock};
use lockgate_common::format::Format;
use lockgate_extensions::{CopiedObjects, CopyOptions};
use lockgate_log::store::conformance::{append, batch, new_id, options, read_all, wait_durable};
use lockgate_log::store::{FlushTiming, Offset, PartitionId, PartitionStore, Store};
use object_store::memory::InMemory;
use tokio::sync::watch;

use super::*;
use crate::clock::ClusterClock;
use crate::limits::{MIN_OBJECT_BYTES, UNRECORDED_CHECKPOINT_AGE};
use crate::tests::LARGE_SEGMENT_BYTES;
use crate::tests::{
    NO_OFFSET_SKIP, WITH_CHECKSUMS, WITHOUT_CHECKSUMS, bucket_on, environment, open_with, settings, store_of,
};
use crate::{BucketSettings, Shard, ShardEnvironment};

/// Even offsets get a data object of their own, and odd ones a row.
fn record(offset: Offset) -> Bytes {
    batch(offset, 1, offset, if offset % 2 == 0 { MIN_OBJECT_BYTES } else { 100 })
}

fn empty_bucket() -> Bucket {
    bucket_on(Arc::new(InMemory::new()))
}

async fn empty_backup() -> PointStore {
    PointStore::for_backup(empty_bucket()).await.expect("empty")
}

async fn objects_with(bucket: &Bucket, part: &str) -> Vec<Path> {
    let all = list(&*bucket.store, &bucket.prefix).await.expect("listed");
    all.into_keys().filter(|path| path.as_ref().contains(part)).collect()
}

async fn data_objects(bucket: &Bucket) -> Vec<Path> {
    objects_with(bucket, "/records/").await
}

fn transfers() -> Arc<Transfers> {
    Transfers::without_copier(32, watch::Sender::default())
}

async fn copy(
    from: &PointStore,
    point: &RestorePoint,
    to: &PointStore,
    options: CopyOptions,
) -> Result<CopiedObjects, StoreError> {
    let transfers = transfers();
    to.copy_from(from, point, options, &transfers).await.map(|_| transfers.copied())
}

async fn damaged_points(points: &PointStore, checksums: bool) -> usize {
    let verified = points.verify_all(checksums.then(transfers).as_ref()).await.expect("verified");
    verified.iter().filter(|point| point.is_damaged()).count()
}

struct TestShard {
    bucket: Bucket,
    points: PointStore,
    clock: Arc<ManualClock>,
    shard: Arc<Shard>,
    id: PartitionId,
    partition: Arc<dyn PartitionStore>,
}

impl TestShard {
    async fn new() -> Self {
        let bucket = empty_bucket();
        let id = new_id();
        let clock = Arc::new(ManualClock::at(SystemClock.now_ms()));
        let garbage_age = Duration::from_millis(100);
        let settings = BucketSettings { garbage_age, garbage_interval: garbage_age, ..settings() };
        let shard =
            open_with(&bucket, ShardEnvironment::new(settings, ClusterClock::new(clock.clone()), 16 << 20)).await;
        for format in [Format::DataObjects, Format::Backups] {
            shard.enable_format(format).await.expect("enabled");
        }
        let store = store_of(shard.clone());
        store.create(id, options(LARGE_SEGMENT_BYTES)).await.expect("created");
        let partition = store.open(id, options(LARGE_SEGMENT_BYTES)).await.expect("opened").0;
        Self { points: PointStore::of_cluster(bucket.clone()), bucket, clock, shard, id, partition }
    }

    async fn write(&self, offsets: std::ops::Range<Offset>) {
        for offset in offsets {
            append(&*self.partition, &record(offset), FlushTiming::Soon).expect("appended");
            wait_durable(&*self.partition, offset + 1).await;
        }
    }

    async fn finish_point(&self, id: &str, hold: ShardHold) -> RestorePoint {
        let point = RestorePoint {
            id: id.to_owned(),
            created_ms: 0,
            expires_ms: 0,
            reason: String::new(),
            cluster_id: "cluster".to_owned(),
            origin: 1,
            is_verified: false,
            manifests: [hold.release().await.expect("stored")].into(),
            trust_files: [("private/ca.pem".to_owned(), "key".to_owned())].into(),
        };
        self.points.write(&point).await.expect("written");
        point
    }

    async fn create_point(&self, id: &str) -> RestorePoint {
        self.finish_point(id, self.shard.hold_writes(id).await.expect("held")).await
    }

    async fn wait_for_data_objects(&self, count: usize) {
        for _ in 0..3_000 {
            if data_objects(&self.bucket).await.len() == count {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("{:?} are stored instead of {count} objects", data_objects(&self.bucket).await);
    }

    async fn assert_restores(&self, from: &PointStore, point: &RestorePoint, offsets: std::ops::Range<Offset>) {
        let target = empty_bucket();
        restore(from, point, &target).await.expect("restored");
        self.assert_has(&target, offsets).await;
    }

    async fn assert_has(&self, target: &Bucket, offsets: std::ops::Range<Offset>) {
        assert!(
            !crate::check(target, WITH_CHECKSUMS).await.expect("checked").iter().any(crate::ShardReport::is_damaged)
        );
        let shard = open_with(target, environment(settings())).await;
        let partition = store_of(shard.clone()).open(self.id, options(LARGE_SEGMENT_BYTES)).await.expect("opened").0;
        let expected: Vec<_> = offsets.clone().map(record).collect();
        assert!(read_all(&*partition, offsets.start, offsets.end, 8 << 20).await == expected.concat());
        append(&*partition, &record(offsets.end), FlushTiming::Soon).expect("it has no later records");
        wait_durable(&*partition, offsets.end + 1).await;
        shard.abort();
    }
}

async fn restore(from: &PointStore, point: &RestorePoint, target: &Bucket) -> Result<(), StoreError> {
    let target = RestoreTarget::new(target, point);
    if target.check().await?.is_some() {
        return Ok(());
    }
    target.begin().await?;
    let restore = Box::pin(Restore::open(from, &target)).await?;
    Box::pin(restore.write(&target, 100, &transfers())).await?;
    let point = restore.status().await?;
    assert!(!point.is_damaged(), "{point:?}");
    target.finish(&RestoreOutcome { point, check: Default::default(), disable_retention: false }).await
}

#[tokio::test]
async fn point_has_no_write_that_came_during_its_hold() {
    let owner = TestShard::new().await;
    owner.write(0..3).await;
    let hold = owner.shard.hold_writes("a").await.expect("held");
    append(&*owner.partition, &record(3), FlushTiming::Soon).expect("appended");
    let waited = tokio::time::timeout(Duration::from_millis(50), wait_durable(&*owner.partition, 4)).await;
    assert!(waited.is_err(), "a write was acknowledged during the hold");
    let point = owner.finish_point("a", hold).await;
    owner.write(4..6).await;
    owner.assert_restores(&owner.points, &point, 0..3).await;
}

#[tokio::test]
async fn hold_ends_by_itself_and_is_void_then() {
    let owner = TestShard::new().await;
    let hold = owner.shard.hold_writes("a").await.expect("held");
    owner.write(0..1).await;
    assert!(hold.release().await.is_err_and(|error| error.to_string().contains("was not released")));
}

#[tokio::test]
async fn sweep_keeps_the_objects_of_each_point_until_it_is_deleted() {
    let owner = TestShard::new().await;
    let mut points = Vec::new();
    // Every other object is in one point only, and the others are in none.
    for first in (0..20).step_by(4) {
        owner.write(first..first + 2).await;
        points.push((owner.create_point(&format!("{first:02}")).await, first..first + 2));
        owner.write(first + 2..first + 4).await;
        owner.partition.trim(first + 4).await.expect("trimmed");
        owner.wait_for_data_objects(points.len()).await;
    }
    while !points.is_empty() {
        owner.wait_for_data_objects(points.len()).await;
        for (point, offsets) in &points {
            owner.assert_restores(&owner.points, point, offsets.clone()).await;
        }
        owner.points.delete(&points.remove(points.len() / 2).0.id).await.expect("deleted");
        owner.clock.advance(UNRECORDED_CHECKPOINT_AGE.as_millis() as i64 + 60_000);
        owner.shard.context.clock.trust_own_clock();
    }
    owner.wait_for_data_objects(0).await;
}

#[tokio::test]
async fn backup_gets_only_new_objects_and_keeps_those_of_its_points() {
    let owner = TestShard::new().await;
    let bucket = empty_bucket();
    let backup = PointStore::for_backup(bucket.clone()).await.expect("empty");
    let copy =
        async |point: &RestorePoint| copy(&owner.points, point, &backup, CopyOptions::default()).await.expect("copied");
    owner.write(0..4).await;
    let first = owner.create_point("a").await;
    assert!(copy(&first).await.bytes > 2 * MIN_OBJECT_BYTES as u64);
    assert_eq!(copy(&first).await.objects, 0);
    owner.partition.trim(2).await.expect("trimmed");
    owner.write(4..6).await;
    // The first point keeps the object, and the row goes with the next sweep.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let second = owner.create_point("b").await;
    assert_eq!(copy(&second).await.bytes / MIN_OBJECT_BYTES as u64, 1);
    owner.assert_restores(&backup, &first, 0..4).await;

    backup.delete_copy("a").await.expect("deleted");
    owner.assert_restores(&PointStore::find(bucket.clone()).await.expect("found"), &second, 2..6).await;
    backup.delete_copy("b").await.expect("deleted");
    assert_eq!(list(&*bucket.store, &bucket.prefix).await.expect("listed").len(), 0);
    assert!(PointStore::for_backup(owner.bucket.clone()).await.is_err(), "it has a cluster");
}

#[tokio::test]
async fn point_that_lacks_an_object_is_not_copied() {
    let owner = TestShard::new().await;
    owner.write(0..2).await;
    let point = owner.create_point("a").await;
    delete(&owner.bucket, &data_objects(&owner.bucket).await[0]).await.expect("deleted");
    let backup = PointStore::for_backup(empty_bucket()).await.expect("empty");
    let copied = copy(&owner.points, &point, &backup, CopyOptions::default()).await;
    assert!(copied.is_err_and(|error| error.to_string().contains("is missing")));
    assert_eq!(backup.ids().await.expect("listed"), [""; 0]);
}

#[tokio::test]
async fn restore_takes_only_an_empty_target_or_its_own_unfinished_one() {
    let owner = TestShard::new().await;
    let target = empty_bucket();
    owner.write(0..2).await;
    let first = owner.create_point("a").await;
    let second = owner.create_point("b").await;
    assert!(restore(&owner.points, &first, &owner.bucket).await.is_err(), "in place");
    put(&target, &target.path("shards/0/restoring"), "b 00000001").await.expect("written");
    put(&target, &target.path("shards/0/manifest/partial"), "").await.expect("written");
    assert!(restore(&owner.points, &first, &target).await.is_err(), "a later point has begun");
    restore(&owner.points, &second, &target).await.expect("continued");
    assert_eq!(get(&target, &target.path("private/ca.pem")).await.expect("read"), Some("key".into()));
    assert!(restore(&owner.points, &first, &target).await.is_err(), "it is complete");
}

#[tokio::test]
async fn repair_keeps_the_points() {
    let owner = TestShard::new().await;
    owner.write(0..2).await;
    let point = owner.create_point("a").await;
    let pinned = data_objects(&owner.bucket).await;
    owner.write(2..4).await;
    owner.shard.abort();
    let later = data_objects(&owner.bucket).await.into_iter().find(|path| !pinned.contains(path));
    delete(&owner.bucket, &later.expect("written")).await.expect("deleted");
    let report = &crate::check(&owner.bucket, WITH_CHECKSUMS).await.expect("checked")[0];
    assert!(
        crate::repair(&owner.bucket, report, WITH_CHECKSUMS, NO_OFFSET_SKIP)
            .await
            .expect("repaired")
            .expect("damaged")
            .is_complete
    );
    let _next_owner = open_with(&owner.bucket, environment(settings())).await;
    assert_eq!(owner.points.statuses().await.expect("listed")[0].missing_shards, [0; 0]);
    owner.assert_restores(&owner.points, &point, 0..2).await;
}
