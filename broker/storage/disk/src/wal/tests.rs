//! Tests of what the random power failures in `crash_tests` do not reach: failures of the log itself, and the real file system.

use std::path::Path;
use std::sync::Arc;

use lockgate_common::clock::ManualClock;
use lockgate_log::store::conformance::{append, batch, options, read_all, wait_durable};
use lockgate_log::store::{ByteSource, FlushTiming, Offset, PartitionStore, Store};

use super::super::fault::FaultFs;
use super::super::fs::{FileSystem, RealFs};
use super::super::segment::{LOG_EXTENSION, file_path};
use super::super::tests::{created, settings, temp};
use super::super::{Durability, LocalSettings, LocalStore, folder_name};
use super::background::flush_partitions;
use super::{BackgroundFlush, WAL_FOLDER, WalSettings};

const WAL: WalSettings = WalSettings { segment_bytes: 32 << 10, flushes_before_creation: 0 };
/// These and one more fit into a segment. A full one starts a background flush, which could take the failure that a test injects.
const FITTING_ENTRIES: Offset = 7;

fn start(disk: &FaultFs) -> Arc<LocalStore> {
    let settings = LocalSettings { path: "/data".into(), durability: Durability::Fsync, reserve_bytes: 0 };
    LocalStore::open_with_wal(settings, Some(WAL), disk.boot(), Arc::new(ManualClock::at(0))).expect("started")
}

/// Appends batches of one record, one after the other, and returns their bytes.
async fn fill(handle: &dyn PartitionStore, offsets: std::ops::Range<Offset>) -> Vec<u8> {
    let mut all = Vec::new();
    for offset in offsets {
        let bytes = batch(offset, 1, offset, 100);
        append(handle, &bytes, FlushTiming::Now).expect("appended");
        handle.flush();
        wait_durable(handle, offset + 1).await;
        all.extend_from_slice(&bytes);
    }
    all
}

#[tokio::test]
async fn records_that_only_the_log_has_survive_a_failed_flush_of_their_file() {
    let disk = FaultFs::new(1 << 30);
    let store = start(&disk);
    let (id, (handle, _)) = created(&store, 1 << 20).await;
    let all = fill(&*handle, 0..FITTING_ENTRIES).await;
    // A checkpoint flushes the partition's file, which loses what was not written yet.
    disk.fail_syncs(1);
    handle.checkpoint(FITTING_ENTRIES, vec![]).await.expect_err("the flush fails");
    let (handle, loaded) = store.open(id, options(1 << 20)).await.expect("opened again");
    assert_eq!(loaded.end, FITTING_ENTRIES);
    assert!(read_all(&*handle, 0, FITTING_ENTRIES, 1 << 20).await == all, "other bytes");
}

#[tokio::test]
async fn failed_log_is_not_used_again_and_records_stay() {
    let disk = FaultFs::new(1 << 30);
    let store = start(&disk);
    let (id, (handle, _)) = created(&store, 1 << 20).await;
    let mut all = fill(&*handle, 0..FITTING_ENTRIES).await;
    disk.fail_syncs(1);
    let failing_batch = batch(FITTING_ENTRIES, 1, FITTING_ENTRIES, 100);
    append(&*handle, &failing_batch, FlushTiming::Now).expect("appended");
    handle.flush();
    let mut durable = handle.durable_end();
    let failed = durable.wait_for(|durable| durable.failed.is_some()).await.expect("the handle is there").clone();
    assert_eq!(failed.end, FITTING_ENTRIES);
    let (handle, loaded) = store.open(id, options(1 << 20)).await.expect("opened again");
    if loaded.end > FITTING_ENTRIES {
        all.extend_from_slice(&failing_batch);
    }
    all.extend(fill(&*handle, loaded.end..20).await);
    assert!(store.shared.wal.state.lock().disabled);
    for crash in 0..20 {
        let disk = disk.fork();
        disk.crash(crash);
        let (handle, loaded) = start(&disk).open(id, options(1 << 20)).await.expect("opened");
        assert_eq!(loaded.end, 20);
        assert!(read_all(&*handle, 0, 20, 1 << 20).await == all, "other bytes");
    }
}

#[tokio::test]
async fn data_folder_is_marked_as_needing_the_log_until_a_clean_stop() {
    let disk = FaultFs::new(1 << 30);
    let store = start(&disk);
    let epoch_bytes = || disk.boot().open(Path::new("/data/leader-epoch")).and_then(|file| file.size());
    // Without the mark, the file has a checksum of 8 bytes and a number of 4.
    assert_eq!(epoch_bytes().expect("a size"), 13);
    store.close().await.expect("closed");
    assert_eq!(epoch_bytes().expect("a size"), 12);
}

#[tokio::test(flavor = "multi_thread")]
async fn log_is_created_after_some_flushes_unless_space_is_short() {
    let folder = temp();
    let later = Some(WalSettings { flushes_before_creation: 3, ..WAL });
    for (reserve_bytes, is_created) in [(0, true), (u64::MAX / 2, false)] {
        let settings = LocalSettings { path: folder.path().join(format!("{is_created}")), ..settings(&folder) };
        let wal = settings.path.join(WAL_FOLDER);
        // Records of internal topics may use the reserve.
        let settings = LocalSettings { reserve_bytes, ..settings };
        let store = LocalStore::open_with_wal(settings, later, Arc::new(RealFs), Arc::new(ManualClock::at(0)));
        let store = store.expect("started");
        let id = lockgate_log::store::conformance::new_id();
        let options = lockgate_log::store::PartitionOptions { internal: true, ..options(1 << 20) };
        store.create(id, options.clone()).await.expect("created");
        let (handle, _) = store.open(id, options).await.expect("opened");
        fill(&*handle, 0..2).await;
        assert!(!wal.exists(), "too early");
        let mut end = 2;
        while store.shared.wal.state.lock().logged_partitions.is_empty() && !store.shared.wal.state.lock().disabled {
            fill(&*handle, end..end + 1).await;
            end += 1;
        }
        assert_eq!((wal.exists(), store.shared.wal.state.lock().disabled), (is_created, !is_created));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_restores_bytes_lost_from_real_files() {
    let folder = temp();
    let open =
        || LocalStore::open_with_wal(settings(&folder), Some(WAL), Arc::new(RealFs), Arc::new(ManualClock::at(0)));
    let store = open().expect("started");
    let (id, (handle, _)) = created(&store, 1 << 20).await;
    let all = fill(&*handle, 0..FITTING_ENTRIES).await;
    drop((handle, store));
    let data = settings(&folder).path;
    let segment = file_path(&data.join("partitions").join(folder_name(id)), 0, LOG_EXTENSION);
    std::fs::OpenOptions::new().write(true).open(&segment).and_then(|file| file.set_len(0)).expect("cut");
    let store = loop {
        // The threads of the first store release the folder.
        match open() {
            Ok(store) => break store,
            Err(_) => tokio::time::sleep(std::time::Duration::from_millis(10)).await,
        }
    };
    let (handle, loaded) = store.open(id, options(1 << 20)).await.expect("opened");
    assert_eq!(loaded.end, FITTING_ENTRIES);
    assert!(read_all(&*handle, 0, FITTING_ENTRIES, 1 << 20).await == all, "other bytes");
}

async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..3_000 {
        if condition() {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    panic!("timed out waiting until {what}");
}

#[tokio::test]
async fn log_is_created_after_few_flushes_with_many_bytes() {
    let settings = LocalSettings { path: "/data".into(), durability: Durability::Fsync, reserve_bytes: 0 };
    let wal = Some(WalSettings::for_volume(1 << 30));
    let store = LocalStore::open_with_wal(settings, wal, FaultFs::new(1 << 30).boot(), Arc::new(ManualClock::at(0)));
    let store = store.expect("started");
    let (_, (handle, _)) = created(&store, 1 << 30).await;
    for offset in 0..12 {
        append(&*handle, &batch(offset, 1, offset, 200 << 10), FlushTiming::Now).expect("appended");
        handle.flush();
        wait_durable(&*handle, offset + 1).await;
    }
    wait_until("the log has a segment", || !store.shared.wal.state.lock().segments.is_empty()).await;
}

#[tokio::test]
async fn whole_log_is_replayed_on_a_volume_that_was_filled_after_a_power_cut() {
    const BATCHES: Offset = 50;
    let start = |disk: &FaultFs, flushes_before_creation| {
        let settings = LocalSettings { path: "/data".into(), durability: Durability::Fsync, reserve_bytes: 8 << 20 };
        let wal = WalSettings { segment_bytes: 6 << 20, flushes_before_creation };
        LocalStore::open_with_wal(settings, Some(wal), disk.boot(), Arc::new(ManualClock::at(0))).expect("started")
    };
    let disk = FaultFs::new(1 << 30);
    let store = start(&disk, 0);
    let (id, (handle, _)) = created(&store, 1 << 30).await;

    let mut all = Vec::new();
    for offset in 0..BATCHES {
        let bytes = batch(offset, 1, offset, 200 << 10);
        append(&*handle, &bytes, FlushTiming::Now).expect("appended");
        handle.flush();
        wait_durable(&*handle, offset + 1).await;
        all.extend_from_slice(&bytes);
        // A round would bypass the log while a background flush runs.
        wait_until("no flush runs", || store.shared.wal.state.lock().background_flush == BackgroundFlush::Idle).await;
    }

    // In the worst case, no background flush has ended, and the partition's file has none of the 10 MB.
    disk.crash(0);
    let file = disk.boot().open(&file_path(&store.folder(id), 0, LOG_EXTENSION)).expect("opened");
    file.set_len(0).expect("cut");
    disk.leave_free(0);

    let store = start(&disk, u64::MAX);
    let (handle, loaded) = store.open(id, options(1 << 30)).await.expect("opened");
    assert_eq!(loaded.end, BATCHES);
    assert!(read_all(&*handle, 0, BATCHES, 1 << 20).await == all, "other bytes");
}

#[tokio::test]
async fn stop_on_a_full_volume_is_clean_although_the_mark_of_the_log_stays() {
    let disk = FaultFs::new(1 << 30);
    let store = start(&disk);
    let (id, (handle, _)) = created(&store, 1 << 20).await;
    let all = fill(&*handle, 0..5).await;
    disk.leave_free(0);
    store.close().await.expect("closed");

    disk.crash(0);
    disk.set_total(1 << 30);
    let store = start(&disk);
    assert!(store.shared.started_clean);
    let (handle, _) = store.open(id, options(1 << 20)).await.expect("opened");
    assert!(read_all(&*handle, 0, 5, 1 << 20).await == all, "other bytes");
}

#[tokio::test]
async fn slow_disk_flushes_logged_partitions_together() {
    let disk = FaultFs::new(1 << 30);
    let store = start(&disk);
    let mut handles = Vec::new();
    for _ in 0..3 {
        let (_, (handle, _)) = created(&store, 1 << 20).await;
        fill(&*handle, 0..2).await;
        handles.push(handle);
    }
    let state = &store.shared.wal.state;
    let partitions: Vec<_> =
        state.lock().logged_partitions.values().filter_map(|logged| logged.handle.upgrade()).collect();
    disk.hold_syncs();
    let flushing = std::thread::spawn(move || flush_partitions(&partitions, true));
    wait_until("three flushes run", || disk.waiting_syncs() == 3).await;
    assert_eq!(state.lock().logged_partitions.len(), 3, "the log is needed until the flushes end");
    disk.release_syncs();
    flushing.join().expect("no panic");
    assert!(state.lock().logged_partitions.is_empty());
}

#[test]
fn writes_to_the_log_wait_for_their_data_but_not_for_the_times_of_the_file() {
    let path = tempfile::NamedTempFile::new().expect("a file").into_temp_path();
    let source = RealFs.open_durable(&path).and_then(|file| file.byte_source(0, 1)).expect("opened");
    let ByteSource::File(range) = source else { panic!("not a file") };
    let flags = rustix::fs::fcntl_getfl(&*range.file).expect("its flags").bits() as i32;
    assert_eq!(flags & libc::O_SYNC, libc::O_DSYNC);
}
