//! Corrupt and missing objects on either side of a copy.

use rand::RngExt;

use super::*;
use crate::backup::checksums::{matches_row, may_replace};
use crate::objects::layout::{ObjectRow, ObjectRun};
use crate::testing::write_sample_point;

const VERIFY_AGAIN: CopyOptions = CopyOptions { keep: None, checksums: true, notify_cluster: false };

async fn content(bucket: &Bucket, path: &Path) -> Bytes {
    get(bucket, path).await.expect("read").expect("it exists")
}

/// Flips a bit in the middle of an object, and returns its intact content.
async fn flip_bit(bucket: &Bucket, path: &Path) -> Bytes {
    let intact = content(bucket, path).await;
    let mut bytes = intact.to_vec();
    bytes[intact.len() / 2] ^= 1;
    put(bucket, path, bytes).await.expect("written");
    intact
}

#[tokio::test]
async fn object_that_is_corrupt_during_one_copy_spoils_no_later_one() {
    let source = PointStore::of_cluster(empty_bucket());
    let point = write_sample_point(&source.bucket, 0, &record(0), &[1 << 20, 9 << 20]).await.expect("written");
    let files = objects_with(&source.bucket, "/shards/").await;
    assert_eq!(files.len(), 3);
    assert_recovers(source, point, files).await;
    let owner = TestShard::new().await;
    owner.write(0..2).await;
    assert_recovers(owner.points.clone(), owner.create_point("a").await, data_objects(&owner.bucket).await).await;
}

async fn assert_recovers(source: PointStore, point: RestorePoint, paths: Vec<Path>) {
    for path in paths {
        let backup = empty_backup().await;
        let intact = flip_bit(&source.bucket, &path).await;
        let error = copy(&source, &point, &backup, CopyOptions::default()).await.expect_err("corrupt").to_string();
        assert!(error.contains(path.filename().expect("named")) && error.contains("is corrupt"), "{error}");
        assert_eq!(backup.ids().await.expect("listed"), [""; 0]);
        put(&source.bucket, &path, intact).await.expect("written");
        copy(&source, &point, &backup, CopyOptions::default()).await.expect("copied");
        assert_eq!(damaged_points(&backup, WITH_CHECKSUMS).await, 0);
    }
}

#[tokio::test]
async fn each_damaged_copy_is_found_and_mended() {
    let owner = TestShard::new().await;
    owner.write(0..4).await;
    let point = owner.create_point("a").await;
    let backup = empty_backup().await;
    let bucket = &backup.bucket;
    let mend = async |options| copy(&owner.points, &point, &backup, options).await.expect("copied");
    mend(CopyOptions::default()).await;
    for path in objects_with(bucket, "/shards/").await {
        let intact = flip_bit(bucket, &path).await;
        assert_eq!(damaged_points(&backup, WITH_CHECKSUMS).await, 1, "{path}");
        mend(VERIFY_AGAIN).await;
        assert!(content(bucket, &path).await == intact, "{path}");

        // The objects of a point that was never verified are read without being asked.
        flip_bit(bucket, &path).await;
        backup.write(&point).await.expect("written");
        mend(CopyOptions::default()).await;
        assert!(content(bucket, &path).await == intact, "{path}");

        for len in [None, Some(0), Some(intact.len() / 3)] {
            match len {
                Some(len) => put(bucket, &path, intact.slice(..len)).await.expect("written"),
                None => delete(bucket, &path).await.expect("deleted"),
            }
            assert_eq!(damaged_points(&backup, WITHOUT_CHECKSUMS).await, 1, "{path} {len:?}");
            mend(CopyOptions::default()).await;
            assert!(content(bucket, &path).await == intact, "{path} {len:?}");
        }
    }
    let record = backup.folder().join("a");
    let other_key = String::from_utf8_lossy(&content(bucket, &record).await).replace("\"key\"", "\"kex\"");
    put(bucket, &record, other_key).await.expect("written");
    assert_eq!(damaged_points(&backup, WITHOUT_CHECKSUMS).await, 1);
    assert_eq!(mend(CopyOptions::default()).await.objects, 0);
    assert_eq!(damaged_points(&backup, WITH_CHECKSUMS).await, 0);
}

#[tokio::test]
async fn copy_is_replaced_only_if_it_fails_and_the_source_passes() {
    let owner = TestShard::new().await;
    owner.write(0..2).await;
    let backup = empty_backup().await;
    copy(&owner.points, &owner.create_point("a").await, &backup, VERIFY_AGAIN).await.expect("copied");
    let point = owner.create_point("b").await;
    let original = &data_objects(&owner.bucket).await[0];
    let copied = &data_objects(&backup.bucket).await[0];
    let intact = flip_bit(&owner.bucket, original).await;
    copy(&owner.points, &point, &backup, VERIFY_AGAIN).await.expect("the backup has an intact copy");
    assert!(content(&backup.bucket, copied).await == intact);

    put(&backup.bucket, copied, "damaged").await.expect("written");
    assert!(copy(&owner.points, &point, &backup, VERIFY_AGAIN).await.is_err());
    assert_eq!(content(&backup.bucket, copied).await, "damaged");
    assert_eq!(damaged_points(&owner.points, WITH_CHECKSUMS).await, 2, "both points need the object");

    put(&owner.bucket, original, intact).await.expect("written");
    put(&backup.bucket, copied, record(1)).await.expect("written");
    let error = copy(&owner.points, &point, &backup, VERIFY_AGAIN).await.expect_err("it has other records");
    assert!(error.to_string().contains("use a new URL"), "{error}");
    assert_eq!(content(&backup.bucket, copied).await, record(1));
}

#[tokio::test]
async fn shard_with_a_repaired_data_object_can_be_copied() {
    let mut owner = TestShard::new().await;
    for offset in 0..3 {
        append(&*owner.partition, &batch(offset, 1, 0, MIN_OBJECT_BYTES), FlushTiming::Soon).expect("appended");
    }
    wait_durable(&*owner.partition, 3).await;
    owner.shard.abort();
    let objects = data_objects(&owner.bucket).await;
    assert_eq!(objects.len(), 1);
    flip_bit(&owner.bucket, &objects[0]).await;
    let report = &crate::check(&owner.bucket, WITH_CHECKSUMS).await.expect("checked")[0];
    assert!(
        crate::repair(&owner.bucket, report, WITH_CHECKSUMS, NO_OFFSET_SKIP)
            .await
            .expect("repaired")
            .expect("damaged")
            .is_complete
    );
    owner.shard = open_with(&owner.bucket, environment(settings())).await;
    let backup = empty_backup().await;
    copy(&owner.points, &owner.create_point("a").await, &backup, VERIFY_AGAIN).await.expect("copied");
    assert_eq!(data_objects(&backup.bucket).await.len(), 1);
}

#[test]
fn data_object_with_any_flipped_bit_or_without_its_end_does_not_match_its_row() {
    let batches = [batch(0, 2, 0, 9), batch(2, 1, 0, 9), batch(3, 3, 0, 9)];
    let intact = batches.concat();
    let run = ObjectRun { partition: 0, first_batch_last_offset: 1, last_offset: 5, bytes: intact.len() as u32 };
    let row = ObjectRow { runs: vec![run] };
    assert!(matches_row(&intact, &row));
    let mut rng = lockgate_seed::next_rng();
    for (position, in_batch) in batches.iter().flat_map(|batch| 0..batch.len()).enumerate() {
        let mut damaged = intact.clone();
        damaged[position] ^= 1 << rng.random_range(0..8);
        // Nothing covers a batch's leader epoch.
        assert_eq!(matches_row(&damaged, &row), (12..16).contains(&in_batch), "{position}");
        assert!(!matches_row(&intact[..position], &row));
        assert!(may_replace(&intact, &damaged) && may_replace(&intact, &intact[..position]));
    }
}

#[test]
fn checksum_of_a_record_never_changes() {
    let checksum = crc32c::crc32c(br#"["a","c",1,{"2":3,"10":4},{"file":"text"}]"#);
    let json = format!(
        r#"{{"id": "a", "cluster_id": "c", "origin": 1, "manifests": {{"10": 4, "2": 3}}, "trust_files": {{"file": "text"}},
        "created_ms": 0, "expires_ms": 0, "reason": "", "checksum": {checksum}}}"#
    );
    assert!(RestorePoint::parse(json.as_bytes()).is_some());
}
