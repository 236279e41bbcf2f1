//! Commands that are killed at each of their requests to the target, and their locks.

use lockgate_log::IfMissing;
use tokio::time::{Instant, sleep};

use super::super::lock::{LockKind, Locks};
use super::*;
use crate::testing::{ConditionalWrites, TestStore};

const KEEP_ONE: CopyOptions = CopyOptions { keep: Some(1), checksums: false, notify_cluster: false };

impl TestShard {
    /// Replaces all records by those of a new round, and creates a point of them.
    async fn next_point(&self, round: usize) -> (RestorePoint, std::ops::Range<Offset>) {
        let first = 2 * round as Offset;
        self.write(first..first + 2).await;
        self.partition.trim(first).await.expect("trimmed");
        (self.create_point(&format!("{round:03}")).await, first..first + 2)
    }
}

async fn expire_locks(bucket: &Bucket) {
    delete_all(bucket, objects_with(bucket, "/locks/").await.into_iter()).await.expect("deleted");
}

#[tokio::test]
async fn copy_that_is_killed_at_any_step_leaves_a_good_point_and_can_be_repeated() {
    for step in 0..=usize::MAX {
        let owner = TestShard::new().await;
        let store = TestStore::new(ConditionalWrites::Honored);
        let backup = PointStore::for_backup(bucket_on(store.clone())).await.expect("empty");
        copy(&owner.points, &owner.next_point(0).await.0, &backup, KEEP_ONE).await.expect("copied");
        let (point, _) = owner.next_point(1).await;
        store.fail_after(step);
        let (killed, (later, offsets)) =
            tokio::join!(copy(&owner.points, &point, &backup, KEEP_ONE), owner.next_point(2));
        store.fail_after(usize::MAX);
        assert!(!backup.ids().await.expect("listed").is_empty(), "step {step}");
        assert_eq!(damaged_points(&backup, WITH_CHECKSUMS).await, 0, "step {step}");

        expire_locks(&backup.bucket).await;
        copy(&owner.points, &later, &backup, KEEP_ONE).await.expect("repeated");
        let undisturbed = empty_backup().await;
        copy(&owner.points, &later, &undisturbed, KEEP_ONE).await.expect("copied");
        assert_eq!(objects_with(&backup.bucket, "").await, objects_with(&undisturbed.bucket, "").await, "step {step}");
        owner.shard.abort();
        if killed.is_ok() {
            assert!(step > 20, "only {step} steps");
            return owner.assert_restores(&backup, &later, offsets).await;
        }
    }
}

#[tokio::test]
async fn deletion_that_is_killed_at_any_step_can_be_repeated() {
    let owner = TestShard::new().await;
    let points = [owner.next_point(0).await.0, owner.next_point(1).await.0];
    let store = TestStore::new(ConditionalWrites::Honored);
    let backup = PointStore::for_backup(bucket_on(store.clone())).await.expect("empty");
    copy(&owner.points, &points[1], &backup, KEEP_ONE).await.expect("copied");
    let needed = objects_with(&backup.bucket, "").await;
    for step in 0..=usize::MAX {
        // The copy of an earlier point deletes no later one.
        copy(&owner.points, &points[0], &backup, KEEP_ONE).await.expect("copied");
        store.fail_after(step);
        let killed = backup.delete_copy(&points[0].id).await;
        store.fail_after(usize::MAX);
        assert_eq!(damaged_points(&backup, WITHOUT_CHECKSUMS).await, 0, "step {step}");
        expire_locks(&backup.bucket).await;
        if let Err(error) = backup.delete_copy(&points[0].id).await {
            assert!(error.to_string().contains("does not exist"), "{error}");
        }
        assert_eq!(objects_with(&backup.bucket, "").await, needed, "step {step}");
        if killed.is_ok() {
            return assert!(step > 10, "only {step} steps");
        }
    }
}

#[tokio::test]
async fn restore_that_is_killed_at_any_step_keeps_brokers_out_and_can_be_repeated() {
    let owner = TestShard::new().await;
    let mut points = [owner.next_point(0).await, owner.next_point(1).await];
    // Data shards take another way than the catalog's, so the points get a second shard with the same content.
    owner.shard.abort();
    for path in objects_with(&owner.bucket, "/shards/0/").await {
        let twin = Path::from(path.as_ref().replace("/shards/0/", "/shards/1/"));
        _ = owner.bucket.store.copy(&path, &twin).await;
    }
    for (point, _) in &mut points {
        point.manifests.insert(1, point.manifests[&0]);
    }
    for step in 0..=usize::MAX {
        let store = TestStore::new(ConditionalWrites::Honored);
        let target = bucket_on(store.clone());
        store.fail_after(step);
        let killed = restore(&owner.points, &points[0].0, &target).await;
        store.fail_after(usize::MAX);
        if killed.is_ok() {
            return assert!(step > 20, "only {step} steps");
        }
        let is_empty = objects_with(&target, "").await.is_empty();
        assert_eq!(check_start(&target, IfMissing::Create).await.is_ok(), is_empty, "step {step}");
        // In every other round, the source has a newer point by now.
        let (point, offsets) = &points[step % 2];
        restore(&owner.points, point, &target).await.expect("repeated");
        check_start(&target, IfMissing::Fail).await.expect("it has finished");
        owner.assert_has(&target, offsets.clone()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn lock_of_a_running_command_refuses_and_that_of_a_killed_one_only_delays() {
    let bucket = empty_bucket();
    let progress = watch::Sender::default();
    let copy = Locks::new(&bucket, &progress);
    let deletion = Locks::new(&bucket, &progress);
    let refused = tokio::select! {
        biased;
        ended = copy.hold(LockKind::Copy, std::future::pending::<Result<(), StoreError>>()) => panic!("{ended:?}"),
        ended = deletion.hold(LockKind::Delete, async { Ok(()) }) => ended.expect_err("the copy is running"),
    };
    assert!(refused.to_string().contains("is using this backup"), "{refused}");
    let killed = Instant::now();
    deletion.hold(LockKind::Delete, async { Ok(()) }).await.expect("the copy was killed");
    assert!(killed.elapsed() > Duration::from_secs(60));
    assert_eq!(objects_with(&bucket, "").await, []);
}

#[tokio::test]
async fn immutable_bucket_takes_long_and_repeated_copies() {
    let owner = TestShard::new().await;
    let store = TestStore::new(ConditionalWrites::Honored);
    store.refuse_deletes(true);
    let backup = PointStore::for_backup(bucket_on(store.clone())).await.expect("empty");
    for round in 0..2 {
        let (point, _) = owner.next_point(round).await;
        for _ in 0..2 {
            copy(&owner.points, &point, &backup, CopyOptions::default()).await.expect("copied");
        }
    }
    owner.shard.abort();
    tokio::time::pause();
    let long_copy = async {
        sleep(Duration::from_secs(100)).await;
        Ok(())
    };
    Locks::new(&backup.bucket, &watch::Sender::default()).hold(LockKind::Copy, long_copy).await.expect("renewed");
    let puts = store.puts.load(std::sync::atomic::Ordering::SeqCst);
    assert_eq!(puts, objects_with(&backup.bucket, "").await.len(), "an object was written twice");
}

#[tokio::test]
async fn restore_fails_when_a_second_one_has_taken_over() {
    let bucket = empty_bucket();
    let point = RestorePoint::default();
    let first = RestoreTarget::new(&bucket, &point);
    let second = RestoreTarget::new(&bucket, &point);
    first.begin().await.expect("begun");
    second.begin().await.expect("begun");
    let outcome = RestoreOutcome { point: point.status(), check: Default::default(), disable_retention: false };
    assert!(first.finish(&outcome).await.is_err());
    assert!(check_start(&bucket, IfMissing::Create).await.is_err());
    second.finish(&outcome).await.expect("finished");
}

#[tokio::test]
async fn restore_fails_when_a_broker_writes_to_its_target_and_can_be_repeated() {
    let owner = TestShard::new().await;
    let (point, offsets) = owner.next_point(0).await;
    let late_objects = [
        "shards/0/manifest/00000000000000000011.manifest",
        "shards/0/wal/00000000000000000020.sst",
        "shards/0/compactions/00000000000000000003.compactions",
        "floors/0",
    ];

    for late_object in late_objects {
        let bucket = empty_bucket();
        let target = RestoreTarget::new(&bucket, &point);
        target.begin().await.expect("begun");
        let attempt = Box::pin(Restore::open(&owner.points, &target)).await.expect("opened");
        put(&bucket, &bucket.path(late_object), "of the lost cluster").await.expect("written");

        let error = Box::pin(attempt.write(&target, 100, &transfers())).await.expect_err(late_object);
        assert!(error.to_string().contains("stop all brokers"), "{error}");
        assert!(check_start(&bucket, IfMissing::Create).await.is_err());

        restore(&owner.points, &point, &bucket).await.expect("repeated");
        owner.assert_has(&bucket, offsets.clone()).await;
    }
}
