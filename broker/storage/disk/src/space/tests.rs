//! The store on a simulated volume that fills up, by its own writes or by another program's.

use std::num::NonZeroU64;
use std::path::PathBuf;

use lockgate_common::clock::ManualClock;
use lockgate_log::store::conformance::{append, batch, new_id, options, read_all, wait_durable};
use lockgate_log::store::{FlushTiming, Offset, PartitionOptions, PartitionStore, Store, StoreError};

use super::*;
use crate::fault::FaultFs;
use crate::segment::{LOG_EXTENSION, file_path};
use crate::tests::{created, open, settings, temp};
use crate::wal::WalSettings;
use crate::{Durability, LocalSettings, LocalStore};

const MIB: u64 = 1 << 20;
const RESERVE_BYTES: u64 = 16 * MIB;
const BATCH_PADDING: usize = 100 << 10;

/// The space of a volume with a complete ballast, on which `free_bytes` are left.
fn space_with(free_bytes: u64) -> (FaultFs, VolumeSpace) {
    let disk = FaultFs::new(1 << 30);
    let fs = disk.boot();
    let data = Path::new("/data");
    fs.create_dir(data).unwrap();
    let volume = fs.lock_volume(data).unwrap();

    let space = VolumeSpace::new(fs, volume, data, RESERVE_BYTES);
    space.refill_ballast();
    disk.leave_free(free_bytes);
    (disk, space)
}

/// A store without a write-ahead log, whose allocation would take space in the background.
fn on_disk(disk: &FaultFs, reserve_bytes: u64) -> Arc<LocalStore> {
    let settings = LocalSettings { path: "/data".into(), durability: Durability::Fsync, reserve_bytes };
    let wal = WalSettings { segment_bytes: 0, flushes_before_creation: u64::MAX };
    LocalStore::open_with_wal(settings, Some(wal), disk.boot(), Arc::new(ManualClock::at(0))).unwrap()
}

fn ballast_len(disk: &FaultFs) -> u64 {
    disk.boot().open(Path::new("/data/ballast")).and_then(|file| file.size()).unwrap()
}

fn names_in(disk: &FaultFs, folder: &Path) -> Vec<String> {
    disk.boot().read_dir(folder).unwrap()
}

/// Appends large batches of one record, and returns them when they are durable.
async fn fill(handle: &dyn PartitionStore, offsets: std::ops::Range<Offset>) -> Vec<bytes::Bytes> {
    let batches = Vec::from_iter(offsets.clone().map(|offset| batch(offset, 1, offset, BATCH_PADDING)));
    for batch in &batches {
        append(handle, batch, FlushTiming::Soon).unwrap();
    }
    wait_durable(handle, offsets.end).await;
    batches
}

#[test]
fn each_purpose_stops_at_its_floor() {
    let floors = [
        (WritePurpose::Records, RESERVE_BYTES),
        (WritePurpose::Optional, RESERVE_BYTES),
        (WritePurpose::Maintenance, RESERVE_BYTES / 4),
    ];
    for (purpose, floor) in floors {
        let (_disk, space) = space_with(floor + 1000);
        assert!(space.admit(purpose, 1001).is_err_and(|error| is_out_of_space(&error)), "{purpose:?}");
        assert!(space.admit(purpose, 1000).is_ok(), "{purpose:?}");
    }

    let (_disk, space) = space_with(1000);
    assert!(space.admit(WritePurpose::Internal, 1000).is_ok());
}

#[test]
fn only_an_essential_write_shortens_the_ballast_until_it_fits() {
    let (disk, space) = space_with(0);
    let bytes = vec![1; 3 * MIB as usize];
    let write = || disk.boot().create(Path::new("/data/file"))?.write_bytes_at(0, &bytes);

    assert!(space.write(WritePurpose::Internal, 3 * MIB, write).is_err());
    assert_eq!(ballast_len(&disk), BASE_BYTES);

    space.write(WritePurpose::Essential, 3 * MIB, write).unwrap();
    assert_eq!(ballast_len(&disk), BASE_BYTES - 3 * MIB - STEP_BYTES);

    disk.leave_free(100 * MIB);
    space.refill_ballast();
    assert_eq!(ballast_len(&disk), BASE_BYTES);
}

#[test]
fn ballast_stays_if_something_other_than_space_has_run_out() {
    let (disk, space) = space_with(100 * MIB);

    let result = space.write(WritePurpose::Essential, 1, || Err::<(), _>(io::ErrorKind::StorageFull.into()));
    assert!(result.is_err());
    assert_eq!(ballast_len(&disk), BASE_BYTES);
}

#[test]
fn producers_cannot_take_the_space_that_a_compaction_has_claimed() {
    let (_disk, space) = space_with(RESERVE_BYTES + 10 * MIB);
    assert!(space.claim(23 * MIB).is_err(), "a quarter of the reserve has to remain");

    let claim = space.claim(8 * MIB).unwrap();
    assert!(space.admit(WritePurpose::Records, 3 * MIB).is_err());
    assert!(space.admit(WritePurpose::Records, MIB).is_ok());

    drop(claim);
    assert!(space.admit(WritePurpose::Records, 3 * MIB).is_ok());
}

#[test]
fn compaction_may_use_half_of_a_reserve_that_is_nearly_used_up() {
    let (_disk, space) = space_with(2 * MIB);
    assert!(space.claim(MIB + 1).is_err());
    assert!(space.claim(MIB).is_ok());
}

#[tokio::test]
async fn ballast_survives_a_power_cut() {
    let disk = FaultFs::new(1 << 30);
    let _store = on_disk(&disk, RESERVE_BYTES);

    for seed in 0..8 {
        let disk = disk.fork();
        disk.crash(seed);
        assert_eq!(ballast_len(&disk), BASE_BYTES, "seed {seed}");
    }
}

#[tokio::test]
async fn replacement_that_does_not_fit_leaves_the_space_of_internal_topics() {
    let disk = FaultFs::new(1 << 30);
    let store = on_disk(&disk, RESERVE_BYTES);
    let (id, (handle, _)) = created(&store, 1 << 30).await;
    let batches = fill(&*handle, 0..140).await;
    handle.roll().unwrap();
    handle.checkpoint(140, vec![]).await.unwrap();
    disk.leave_free(RESERVE_BYTES);

    let grown_before = disk.grown_bytes();
    let result = handle.replace(0..140, Box::new(batches.clone().into_iter().map(Ok))).await;
    assert!(matches!(result, Err(StoreError::Full(_))), "{result:?}");
    assert!(disk.grown_bytes() - grown_before <= RESERVE_BYTES / 4 * 3);
    assert_eq!(store.space().free, RESERVE_BYTES, "{:?}", names_in(&disk, &store.folder(id)));
    assert!(read_all(&*handle, 0, 140, 1 << 20).await == batches.concat());

    // A smaller result fits, and frees space.
    let kept_batches = batches[100..].to_vec();
    handle.replace(0..140, Box::new(kept_batches.into_iter().map(Ok))).await.unwrap();
    append(&*handle, &batch(140, 1, 140, BATCH_PADDING), FlushTiming::Now).unwrap();
}

#[tokio::test]
async fn new_partitions_of_clients_leave_the_space_of_internal_topics() {
    let disk = FaultFs::new(1 << 30);
    let store = on_disk(&disk, RESERVE_BYTES);
    disk.leave_free(RESERVE_BYTES / 4);

    let result = store.create(new_id(), options(MIB)).await;
    assert!(matches!(result, Err(StoreError::Full(_))), "{result:?}");
    store.create(new_id(), PartitionOptions { internal: true, ..options(MIB) }).await.unwrap();
}

#[tokio::test]
async fn writes_that_find_the_volume_full_leave_no_files() {
    let disk = FaultFs::new(1 << 30);
    let store = on_disk(&disk, 0);
    let (id, (handle, _)) = created(&store, 1 << 30).await;
    fill(&*handle, 0..2).await;
    disk.leave_free(10);

    assert!(matches!(handle.checkpoint(2, vec![]).await, Err(StoreError::Full(_))));
    assert!(matches!(store.create(new_id(), options(MIB)).await, Err(StoreError::Full(_))));
    assert_eq!(store.space().free, 10, "{:?}", names_in(&disk, &store.folder(id)));
    assert_eq!(names_in(&disk, &store.partitions_folder()).len(), 1);
}

#[tokio::test]
async fn stop_and_start_on_a_full_volume_succeed_with_and_without_ballast() {
    for reserve_bytes in [0, RESERVE_BYTES] {
        let disk = FaultFs::new(1 << 30);
        let store = on_disk(&disk, reserve_bytes);
        let (id, (handle, _)) = created(&store, 1 << 30).await;
        let mut batches = fill(&*handle, 0..5).await;

        // The stop would like to write a checkpoint and indexes, also those of a closed segment.
        disk.leave_free(0);
        handle.roll().unwrap();
        store.close().await.unwrap();
        if reserve_bytes > 0 {
            assert_eq!(ballast_len(&disk), BASE_BYTES, "the ballast is kept for the start");
        }

        disk.crash(1);
        disk.leave_free(0);
        let store = on_disk(&disk, reserve_bytes);
        assert!(store.shared.started_clean);
        let (handle, loaded) = store.open(id, options(1 << 30)).await.unwrap();
        assert_eq!(loaded.end, 5);

        disk.leave_free(100 * MIB);
        batches.extend(fill(&*handle, 5..7).await);
        assert!(read_all(&*handle, 0, 7, 1 << 20).await == batches.concat());
    }
}

#[tokio::test]
async fn failed_partition_is_reopened_on_a_full_volume() {
    let disk = FaultFs::new(1 << 30);
    let store = on_disk(&disk, 0);
    let (id, (handle, first)) = created(&store, 1 << 30).await;
    fill(&*handle, 0..2).await;
    store.entry(id).last_opening.lock().handle.as_ref().unwrap().fail("a flush has failed");
    disk.leave_free(0);

    let (_, loaded) = store.open(id, options(1 << 30)).await.unwrap();
    assert_eq!(loaded.end, 2);
    assert!(loaded.leader_epoch > first.leader_epoch);
    store.close().await.unwrap();
}

/// The random runs of `crash_tests` check the same for appends, checkpoints, compaction and recovery.
#[tokio::test]
async fn rare_writes_are_admitted_too() {
    let disk = FaultFs::new(1 << 30);
    let store = on_disk(&disk, RESERVE_BYTES);
    store.start_scrubber(NonZeroU64::MAX, Duration::ZERO).unwrap();
    let (with_gap, (handle, _)) = created(&store, 1000).await;
    fill(&*handle, 0..4).await;
    handle.checkpoint(4, vec![]).await.unwrap();
    let (stray, _) = created(&store, MIB).await;
    let (deleted, _) = created(&store, MIB).await;

    disk.boot().remove_file(&file_path(&store.folder(with_gap), 1, LOG_EXTENSION)).unwrap();
    assert!(store.open(with_gap, options(1000)).await.is_err());
    assert_eq!(store.fill_missing_offsets(with_gap).await.unwrap().len(), 1);
    store.open(with_gap, options(1000)).await.unwrap();
    store.set_aside(stray).await.unwrap();
    store.delete(deleted).await.unwrap();
    store.close().await.unwrap();

    assert!(names_in(&disk, Path::new("/data")).contains(&"scrub".to_owned()));
    assert_eq!(disk.unadmitted_writes(), 0);

    let _store = on_disk(&disk, RESERVE_BYTES);
    disk.boot().create(Path::new("/data/other")).unwrap();
    assert_eq!(disk.unadmitted_writes(), 1, "the disk notices a write that was not admitted");
}

/// The deleted files below `folder` whose space this process still holds.
fn deleted_but_open(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for descriptor in std::fs::read_dir("/proc/self/fd").unwrap() {
        let Ok(file) = std::fs::read_link(descriptor.unwrap().path()) else { continue };
        if file.starts_with(folder) && file.to_string_lossy().ends_with(" (deleted)") {
            files.push(file);
        }
    }
    files
}

#[tokio::test]
async fn segments_that_were_read_free_their_space_when_they_are_deleted() {
    let folder = temp();
    let store = open(settings(&folder));
    let (id, (handle, _)) = created(&store, 1000).await;
    let batches = fill(&*handle, 0..6).await;
    handle.checkpoint(6, vec![]).await.unwrap();
    let assert_freed = async |step: &str| {
        // A flush that is just ending may still have a file.
        for _ in 0..3_000 {
            if deleted_but_open(folder.path()).is_empty() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("after the {step}: {:?}", deleted_but_open(folder.path()));
    };

    read_all(&*handle, 0, 6, 1 << 20).await;
    handle.trim(1).await.unwrap();
    assert_freed("trim").await;

    handle.replace(1..3, Box::new([Ok(batches[2].clone())].into_iter())).await.unwrap();
    assert_freed("replacement").await;

    let (reopened, _) = store.open(id, options(1000)).await.unwrap();
    drop(handle);
    read_all(&*reopened, 1, 6, 1 << 20).await;
    drop(reopened);
    store.delete(id).await.unwrap();
    assert_freed("deletion").await;
}
