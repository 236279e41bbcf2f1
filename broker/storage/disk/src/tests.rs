//! The local store on real files and on a simulated disk with errors.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lockgate_common::clock::ManualClock;
use lockgate_log::store::conformance::{
    self, StoreFixture, append, batch, bytes_of, new_id, options, read_all, wait_durable,
};
use lockgate_log::store::{FlushTiming, OpenPartition, PartitionId, PartitionStore, ReadRange, Store, StoreError};
use rand::RngExt;
use tempfile::TempDir;

use super::fault::FaultFs;
use super::fs::RealFs;
use super::{Durability, LocalSettings, LocalStore, folder_name};

const LARGE_SEGMENT_BYTES: u64 = 1 << 20;
const NO_RESERVE: u64 = 0;
const LARGE_DISK_BYTES: u64 = 1 << 30;

pub(super) fn settings(folder: &TempDir) -> LocalSettings {
    LocalSettings { path: folder.path().join("data"), durability: Durability::Fsync, reserve_bytes: 0 }
}

pub(super) fn open(settings: LocalSettings) -> Arc<LocalStore> {
    LocalStore::open(settings, Arc::new(RealFs), Arc::new(ManualClock::at(1_000_000))).expect("the folder is free")
}

pub(super) fn temp() -> TempDir {
    TempDir::new().expect("a temporary folder can be created")
}

struct OnFiles(TempDir, Durability);

impl StoreFixture for OnFiles {
    fn open(&self) -> BoxFuture<'_, Arc<dyn Store>> {
        let settings = LocalSettings { durability: self.1, ..settings(&self.0) };
        async move { open(settings) as Arc<dyn Store> }.boxed()
    }
}

struct OnFaultDisk(FaultFs);

impl StoreFixture for OnFaultDisk {
    fn open(&self) -> BoxFuture<'_, Arc<dyn Store>> {
        async move { on_disk(&self.0, NO_RESERVE) as Arc<dyn Store> }.boxed()
    }
}

fn on_disk(disk: &FaultFs, reserve_bytes: u64) -> Arc<LocalStore> {
    let settings = LocalSettings { path: "/data".into(), durability: Durability::Fsync, reserve_bytes };
    LocalStore::open(settings, disk.boot(), Arc::new(ManualClock::at(0))).expect("the simulated folder is free")
}

pub(super) async fn created(store: &LocalStore, segment_bytes: u64) -> (PartitionId, OpenPartition) {
    let id = new_id();
    store.create(id, options(segment_bytes)).await.expect("created");
    (id, store.open(id, options(segment_bytes)).await.expect("opened"))
}

/// Appends one-record batches until the log ends at `to`, and waits until they are durable.
pub(super) async fn fill(handle: &dyn PartitionStore, from: i64, to: i64) -> Vec<Bytes> {
    let appended_batches: Vec<_> = (from..to).map(|offset| batch(offset, 1, offset, 50)).collect();
    for batch in &appended_batches {
        append(handle, batch, FlushTiming::Soon).expect("appended");
    }
    handle.flush();
    wait_durable(handle, to).await;
    appended_batches
}

pub(super) fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("the folder is there").map(|entry| entry.expect("an entry").path());
    let mut found: Vec<_> = entries.filter(|path| path.extension().is_some_and(|is| is == extension)).collect();
    found.sort();
    found
}

#[tokio::test]
async fn conforms() {
    conformance::run(|| OnFiles(temp(), Durability::Fsync)).await;
}

#[tokio::test]
async fn conforms_in_page_cache_mode() {
    conformance::run(|| OnFiles(temp(), Durability::PageCache)).await;
}

#[tokio::test]
async fn conforms_on_the_simulated_disk() {
    conformance::run(|| OnFaultDisk(FaultFs::new(LARGE_DISK_BYTES))).await;
}

#[tokio::test]
async fn page_cache_mode_does_not_flush_for_waiting_producers() {
    let folder = temp();
    let store = open(LocalSettings { durability: Durability::PageCache, ..settings(&folder) });
    let rounds = Arc::new(AtomicUsize::new(0));
    let counted = rounds.clone();
    store.observe_flushes(move |_| _ = counted.fetch_add(1, Ordering::Relaxed));
    let (_, (handle, _)) = created(&store, LARGE_SEGMENT_BYTES).await;
    for offset in 0..200 {
        append(&*handle, &batch(offset, 1, offset, 50), FlushTiming::Now).expect("appended");
        handle.flush();
        wait_durable(&*handle, offset + 1).await;
    }
    let rounds = rounds.load(Ordering::Relaxed);
    assert!(rounds <= 20, "{rounds} flushes for 200 batches, instead of one per second");
}

#[tokio::test]
async fn open_by_a_second_process_is_refused() {
    let folder = temp();
    let store = open(settings(&folder));
    let second = LocalStore::open(settings(&folder), Arc::new(RealFs), Arc::new(ManualClock::at(0)));
    let Err(StoreError::Rejected(text)) = second.map(|_| ()) else { panic!("two stores share a folder") };
    assert!(text.contains("in use by another process"), "{text}");
    drop(store);
    // The store's threads release the lock some time later.
    for _ in 0..3_000 {
        if LocalStore::open(settings(&folder), Arc::new(RealFs), Arc::new(ManualClock::at(0))).is_ok() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("the lock was not released");
}

/// Ends a store like a killed process.
pub(super) async fn kill(store: Arc<LocalStore>, handle: Arc<dyn PartitionStore>) {
    let threads = std::mem::take(&mut *store.threads.lock());
    drop((store, handle));
    for thread in threads {
        thread.join().expect("the threads end");
    }
}

#[tokio::test]
async fn recovery_of_a_cut_log_keeps_all_complete_batches() {
    const BATCHES: i64 = 60;
    let folder = temp();
    let mut random = lockgate_seed::rng(7);
    for round in 0..30 {
        let store = open(settings(&folder));
        let (id, (handle, _)) = created(&store, LARGE_SEGMENT_BYTES).await;
        let batches = fill(&*handle, 0, BATCHES).await;
        let batch_len = batches[0].len() as u64;
        kill(store, handle).await;

        // Without a new segment, a checkpoint or a close, all records are after the checkpoint.
        let partition_folder = folder.path().join("data/partitions").join(folder_name(id));
        let segment = files(&partition_folder, "log").pop().expect("a segment");
        let cut_len = random.random_range(0..fs::metadata(&segment).expect("metadata").len());
        let file = fs::OpenOptions::new().write(true).open(&segment).expect("opened");
        file.set_len(cut_len).expect("cut");

        let store = open(settings(&folder));
        let (handle, loaded) = store.open(id, options(LARGE_SEGMENT_BYTES)).await.expect("a torn tail is not damage");

        let base_offset: i64 = segment.file_stem().and_then(|stem| stem.to_str()?.parse().ok()).expect("a number");
        let complete_batches = (cut_len / batch_len) as i64;
        assert_eq!(loaded.end, base_offset + complete_batches, "round {round}: all complete batches are kept");

        let kept_bytes = read_all(&*handle, 0, loaded.end, LARGE_SEGMENT_BYTES as usize).await;
        assert!(kept_bytes == batches[..loaded.end as usize].concat(), "round {round}: the batches are unchanged");

        let cut_files = files(&partition_folder, "cut");
        let torn_len: u64 = cut_files.iter().map(|cut| fs::metadata(cut).expect("metadata").len()).sum();
        assert_eq!(torn_len, cut_len % batch_len, "round {round}: the cut bytes are kept in a separate file");

        // The log accepts appends again.
        fill(&*handle, loaded.end, loaded.end + 5).await;
        store.delete(id).await.expect("deleted");
        store.close().await.expect("closed");
    }
}

#[tokio::test]
async fn recovery_cuts_batches_with_wrong_offsets() {
    let folder = temp();
    let store = open(settings(&folder));
    let (id, (handle, _)) = created(&store, LARGE_SEGMENT_BYTES).await;
    let appended_batches = fill(&*handle, 0, 3).await;
    kill(store, handle).await;
    let log = folder.path().join("data/partitions").join(folder_name(id)).join("00000000000000000000.log");
    let stale = [appended_batches.concat(), batch(7, 1, 0, 0).to_vec()].concat();
    fs::write(&log, stale).expect("written");
    let store = open(settings(&folder));
    let (_, loaded) = store.open(id, options(LARGE_SEGMENT_BYTES)).await.expect("opened");
    assert_eq!(loaded.end, 3, "a whole batch with the wrong offset does not belong to the log");
    store.close().await.expect("closed");
}

#[tokio::test]
async fn damage_before_the_checkpoint_keeps_the_partition_offline() {
    let disk = FaultFs::new(LARGE_DISK_BYTES);
    let store = on_disk(&disk, NO_RESERVE);
    let (bad, (handle, _)) = created(&store, LARGE_SEGMENT_BYTES).await;
    let (good, (other, _)) = created(&store, LARGE_SEGMENT_BYTES).await;
    let appended_batches = fill(&*handle, 0, 20).await;
    fill(&*other, 0, 20).await;
    handle.checkpoint(20, vec![]).await.expect("checkpointed");
    disk.crash(1);
    let log = Path::new("/data/partitions").join(folder_name(bad)).join("00000000000000000000.log");
    disk.flip_byte(&log, appended_batches[0].len() * 7 + 70).expect("flipped");
    let store = on_disk(&disk, NO_RESERVE);
    let Err(StoreError::Corrupt(text)) = store.open(bad, options(LARGE_SEGMENT_BYTES)).await.map(|_| ()) else {
        panic!("damaged records were accepted")
    };
    assert!(text.contains("below the checkpoint"), "{text}");
    assert_eq!(
        store.open(good, options(LARGE_SEGMENT_BYTES)).await.expect("other partitions are not affected").1.end,
        20
    );
    assert!(store.close().await.is_err(), "the stop does not count as clean");
}

#[tokio::test]
async fn append_on_a_full_disk_is_refused_without_traces() {
    let disk = FaultFs::new(LARGE_DISK_BYTES);
    let store = on_disk(&disk, NO_RESERVE);
    let (id, (handle, _)) = created(&store, LARGE_SEGMENT_BYTES).await;
    let mut appended_batches = fill(&*handle, 0, 10).await;
    let used = LARGE_DISK_BYTES - store.space().free;
    disk.set_total(used + 70);
    for _ in 0..3 {
        // The batch is larger than the space that the segment may have preallocated.
        assert!(matches!(append(&*handle, &batch(10, 1, 10, 600), FlushTiming::Now), Err(StoreError::Full(_))));
    }
    assert!(read_all(&*handle, 0, 99, 1 << 20).await == appended_batches.concat());
    disk.set_total(1 << 30);
    appended_batches.extend(fill(&*handle, 10, 15).await);
    disk.crash(5);
    let store = on_disk(&disk, NO_RESERVE);
    let (handle, loaded) = store.open(id, options(LARGE_SEGMENT_BYTES)).await.expect("opened");
    assert_eq!(loaded.end, 15);
    assert!(read_all(&*handle, 0, 15, 1 << 20).await == appended_batches.concat());
}

#[tokio::test]
async fn reserved_space_is_only_for_internal_topics() {
    let disk = FaultFs::new(100_000);
    let store = on_disk(&disk, 50_000);
    let (_, (client, _)) = created(&store, LARGE_SEGMENT_BYTES).await;
    let internal = new_id();
    let own = lockgate_log::store::PartitionOptions { internal: true, ..options(LARGE_SEGMENT_BYTES) };
    store.create(internal, own.clone()).await.expect("created");
    let (own, _) = store.open(internal, own).await.expect("opened");
    let mut offset = 0;
    let refused = loop {
        match append(&*client, &batch(offset, 1, 0, 1000), FlushTiming::Soon) {
            Ok(_) => offset += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, StoreError::Full(_)), "{refused}");
    assert!((40..50).contains(&offset), "half of the disk is for client records, not {offset} KB");
    assert!(store.space().free >= 50_000);
    append(&*own, &batch(0, 1, 0, 1000), FlushTiming::Now).expect("internal records are accepted");
    client.roll().expect("rolled");
    client.trim(offset).await.expect("retention works");
    append(&*client, &batch(offset, 1, 0, 1000), FlushTiming::Now).expect("client records are accepted again");
}

#[tokio::test]
async fn failed_sync_ends_the_handle_even_if_a_retry_succeeds() {
    let disk = FaultFs::new(LARGE_DISK_BYTES);
    let store = on_disk(&disk, NO_RESERVE);
    let (id, (handle, first)) = created(&store, LARGE_SEGMENT_BYTES).await;
    let appended_batches = fill(&*handle, 0, 10).await;
    disk.fail_syncs(1);
    append(&*handle, &batch(10, 1, 10, 50), FlushTiming::Now).expect("written");
    let mut durable = handle.durable_end();
    let failed = durable.wait_for(|durable| durable.failed.is_some()).await.expect("published").clone();
    assert_eq!(failed.end, 10, "nothing more is acknowledged");
    assert!(matches!(append(&*handle, &batch(11, 1, 11, 50), FlushTiming::Now), Err(StoreError::Unknown(_))));
    handle.flush();
    tokio::time::sleep(Duration::from_millis(30)).await;
    assert_eq!(handle.durable_end().borrow().end, 10, "a later successful sync does not make the records durable");
    let (handle, loaded) = store.open(id, options(LARGE_SEGMENT_BYTES)).await.expect("recovered");
    assert!(loaded.leader_epoch > first.leader_epoch);
    assert_eq!(loaded.end, 10, "lost bytes are not returned");
    fill(&*handle, 10, 12).await;
    disk.crash(3);
    let store = on_disk(&disk, NO_RESERVE);
    let (handle, loaded) = store.open(id, options(LARGE_SEGMENT_BYTES)).await.expect("opened");
    assert_eq!(loaded.end, 12);
    assert!(read_all(&*handle, 0, 10, 1 << 20).await == appended_batches.concat());
}

#[tokio::test]
async fn failed_volume_sync_ends_all_handles_with_unflushed_batches() {
    let disk = FaultFs::new(LARGE_DISK_BYTES);
    let store = on_disk(&disk, NO_RESERVE);
    let mut handles = vec![];
    for _ in 0..30 {
        handles.push(created(&store, LARGE_SEGMENT_BYTES).await.1.0);
    }
    disk.hold_syncs();
    append(&*handles[0], &batch(0, 1, 0, 0), FlushTiming::Now).expect("appended");
    until(|| disk.waiting_syncs() == 1).await;
    for handle in &handles[1..] {
        append(&**handle, &batch(0, 1, 0, 0), FlushTiming::Now).expect("appended");
    }
    disk.fail_syncs(2);
    disk.release_syncs();
    for handle in &handles {
        let mut durable = handle.durable_end();
        let told =
            durable.wait_for(|durable| durable.failed.is_some() || durable.end > 0).await.expect("published").clone();
        assert_eq!((told.end, told.failed.is_some()), (0, true));
    }
}

#[test]
fn runtime_goes_on_while_a_flush_stalls_in_its_only_worker() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.expect("a runtime");
    let disk = FaultFs::new(LARGE_DISK_BYTES);
    let store = on_disk(&disk, NO_RESERVE);
    let (_, (handle, _)) = runtime.block_on(created(&store, LARGE_SEGMENT_BYTES));

    disk.hold_syncs();
    let producer = runtime.spawn(async move {
        // After a timer, as after a request, the task runs on the worker that was watching sockets and timers.
        tokio::time::sleep(Duration::from_millis(100)).await;
        append(&*handle, &batch(0, 1, 0, 0), FlushTiming::Now).expect("appended");
        wait_durable(&*handle, 1).await;
    });
    while disk.waiting_syncs() == 0 && !producer.is_finished() {
        std::thread::sleep(Duration::from_millis(1));
    }

    // A new task would wake a worker by itself, so the timer is awaited outside of the runtime.
    let (fired, has_fired) = std::sync::mpsc::channel();
    let timers = runtime.handle().clone();
    std::thread::spawn(move || {
        timers.block_on(async { tokio::time::sleep(Duration::from_millis(10)).await });
        fired.send(())
    });
    let outcome = has_fired.recv_timeout(Duration::from_secs(30));

    disk.release_syncs();
    runtime.block_on(producer).expect("durable");
    assert!(outcome.is_ok(), "no timer fires");
}

async fn until(condition: impl Fn() -> bool) {
    for _ in 0..15_000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    panic!("timed out");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn brief_flush_runs_on_the_requesting_thread() {
    let disk = FaultFs::new(LARGE_DISK_BYTES);
    let store = on_disk(&disk, NO_RESERVE);
    // The append runs on a worker thread of the runtime, which the test's main thread is not.
    let appended = tokio::spawn(async move {
        let (_, (handle, _)) = created(&store, LARGE_SEGMENT_BYTES).await;
        append(&*handle, &batch(0, 1, 0, 0), FlushTiming::Now).expect("appended");
        let durable = handle.durable_end().borrow().end;
        (handle, durable, store)
    });
    let (handle, durable, _store) = appended.await.expect("no panic");
    assert_eq!(durable, 1, "flushed on the same thread");
    disk.hold_syncs();
    let flushing = tokio::task::spawn_blocking({
        let handle = handle.clone();
        move || append(&*handle, &batch(1, 1, 0, 0), FlushTiming::Now)
    });
    until(|| disk.waiting_syncs() == 1).await;
    append(&*handle, &batch(2, 1, 0, 0), FlushTiming::Now).expect("appended without waiting for the running flush");
    disk.release_syncs();
    flushing.await.expect("no panic").expect("appended");
    wait_durable(&*handle, 3).await;
}

#[tokio::test]
async fn append_during_a_flush_is_not_durable_after_it() {
    let disk = FaultFs::new(LARGE_DISK_BYTES);
    let store = on_disk(&disk, NO_RESERVE);
    let (id, (handle, _)) = created(&store, LARGE_SEGMENT_BYTES).await;
    disk.hold_syncs();
    append(&*handle, &batch(0, 1, 0, 0), FlushTiming::Now).expect("appended");
    until(|| disk.waiting_syncs() == 1).await;
    append(&*handle, &batch(1, 1, 0, 0), FlushTiming::Now).expect("appended");
    // After the running sync, all operations fail.
    disk.cut_power_after(1);
    disk.release_syncs();
    let mut durable = handle.durable_end();
    let last = durable.wait_for(|durable| durable.failed.is_some()).await.expect("published").clone();
    assert_eq!(last.end, 1, "the append during the flush is not durable");
    disk.crash(0);
    let store = on_disk(&disk, NO_RESERVE);
    assert!(store.open(id, options(LARGE_SEGMENT_BYTES)).await.expect("opened").1.end >= 1);
}

#[tokio::test]
async fn append_during_close_is_refused() {
    let disk = FaultFs::new(LARGE_DISK_BYTES);
    let store = on_disk(&disk, NO_RESERVE);
    let (id, (handle, _)) = created(&store, LARGE_SEGMENT_BYTES).await;
    disk.hold_syncs();
    append(&*handle, &batch(0, 1, 0, 0), FlushTiming::Now).expect("appended");
    let closing = tokio::spawn({
        let handle = handle.clone();
        async move { handle.close().await }
    });
    until(|| matches!(handle.roll(), Err(StoreError::Rejected(_)))).await;
    let late = append(&*handle, &batch(1, 1, 0, 0), FlushTiming::Now);
    assert!(matches!(late, Err(StoreError::Rejected(_))), "no flush would include it: {late:?}");
    disk.release_syncs();
    closing.await.expect("it ends").expect("closed");
    store.close().await.expect("a clean stop");
    let store = on_disk(&disk, NO_RESERVE);
    assert_eq!(store.open(id, options(LARGE_SEGMENT_BYTES)).await.expect("opened").1.end, 1);
}

#[tokio::test]
async fn missing_or_damaged_indexes_are_rebuilt() {
    let folder = temp();
    let store = open(settings(&folder));
    let (id, (handle, _)) = created(&store, 20_000).await;
    let appended_batches = fill(&*handle, 0, 600).await;
    let segments = handle.segments();
    store.close().await.expect("closed");
    drop((store, handle));
    let place = folder.path().join("data/partitions").join(folder_name(id));
    let offsets = files(&place, "index");
    let times = files(&place, "timeindex");
    assert!(offsets.len() >= 3 && offsets.len() == times.len(), "closed segments have index files");
    fs::remove_file(&offsets[0]).expect("removed");
    fs::write(&offsets[1], [0xff; 24]).expect("written");
    fs::write(&times[2], b"short").expect("written");
    fs::write(place.join("active-index"), b"nonsense").expect("written");
    let store = open(settings(&folder));
    let (handle, loaded) = store.open(id, options(20_000)).await.expect("opened");
    assert_eq!(loaded.end, 600);
    assert_eq!(handle.segments(), segments);
    for from in (0..600).step_by(37) {
        let slice = handle.read(ReadRange { from, until: 600, max_bytes: 1, at_least_one: true }).await.expect("read");
        assert!(bytes_of(&slice) == appended_batches[from as usize]);
        let sought = handle.seek_time(from).await.expect("sought").expect("a batch");
        assert!(sought <= from && from - sought < 100, "{from} is near {sought}");
    }
    store.close().await.expect("closed");
}

#[tokio::test]
async fn segment_is_closed_after_segment_ms() {
    let folder = temp();
    let clock = Arc::new(ManualClock::at(1_000_000));
    let store = LocalStore::open(settings(&folder), Arc::new(RealFs), clock.clone()).expect("opened");
    let id = new_id();
    let options = lockgate_log::store::PartitionOptions { segment_ms: 1000, ..options(LARGE_SEGMENT_BYTES) };
    store.create(id, options.clone()).await.expect("created");
    let (handle, _) = store.open(id, options).await.expect("opened");
    for (offset, segments) in [(0, 1), (1, 1), (2, 2)] {
        append(&*handle, &batch(offset, 1, 0, 0), FlushTiming::Soon).expect("appended");
        assert_eq!(handle.segments().len(), segments);
        clock.advance(600);
    }
    store.close().await.expect("closed");
}

#[tokio::test]
async fn start_without_the_epoch_file_is_refused() {
    let folder = temp();
    let store = open(settings(&folder));
    assert!(!folder.path().join("data/clean-shutdown").exists());
    store.close().await.expect("closed");
    assert!(folder.path().join("data/clean-shutdown").exists(), "a clean stop writes the marker file");
    fs::remove_file(folder.path().join("data/leader-epoch")).expect("removed");
    let started = LocalStore::open(settings(&folder), Arc::new(RealFs), Arc::new(ManualClock::at(0)));
    assert!(matches!(started.err(), Some(StoreError::Corrupt(_))), "epochs would be reused");
}

#[tokio::test]
async fn handles_survive_a_lack_of_file_descriptors() {
    let disk = FaultFs::new(LARGE_DISK_BYTES);
    let store = on_disk(&disk, NO_RESERVE);
    let (id, (handle, _)) = created(&store, 300).await;
    let mut appended_batches = fill(&*handle, 0, 20).await;
    until(|| handle.segments().len() > 5).await;
    disk.exhaust_descriptors();
    let refused = |result: Result<(), StoreError>| {
        assert!(matches!(result, Err(StoreError::Rejected(_) | StoreError::Full(_))), "{result:?}");
    };
    refused(handle.checkpoint(20, vec![]).await);
    refused(handle.trim(5).await);
    refused(handle.read(ReadRange { from: 0, until: 20, max_bytes: 1, at_least_one: true }).await.map(drop));
    refused(store.create(new_id(), options(300)).await);
    // New segments wait for file descriptors, but appends continue in the old one.
    let segments = handle.segments().len();
    appended_batches.extend(fill(&*handle, 20, 40).await);
    assert_eq!(handle.segments().len(), segments);
    disk.free_descriptors();
    handle.checkpoint(40, vec![]).await.expect("the handle still works");
    append(&*handle, &batch(40, 1, 40, 50), FlushTiming::Now).expect("appended");
    assert_eq!(handle.segments().len(), segments + 1, "segments are closed by size again");
    assert!(read_all(&*handle, 0, 40, 1 << 20).await == appended_batches.concat());
    disk.crash(1);
    let store = on_disk(&disk, NO_RESERVE);
    assert!(store.open(id, options(300)).await.expect("opened").1.end >= 40);
}

#[tokio::test]
async fn clean_stop_writes_no_files_for_partitions_with_few_changes() {
    let folder = temp();
    let store = open(settings(&folder));
    let (little, (handle, _)) = created(&store, 1 << 30).await;
    let (much, (other, _)) = created(&store, 1 << 30).await;
    let appended_batches = fill(&*handle, 0, 20).await;
    for offset in 0..10 {
        append(&*other, &batch(offset, 1, offset, 50_000), FlushTiming::Soon).expect("appended");
    }
    let place = |id| folder.path().join("data/partitions").join(folder_name(id));
    let state = |id| fs::read(place(id).join("state")).expect("read");
    let new = state(little);
    assert!(handle.replay_bytes() < 20_000 && other.replay_bytes() > 500_000);
    store.close().await.expect("closed");
    assert!(state(little) == new && !place(little).join("active-index").exists());
    assert!(state(much) != new && place(much).join("active-index").exists());

    let store = open(settings(&folder));
    let (handle, loaded) = store.open(little, options(1 << 30)).await.expect("opened");
    assert_eq!((loaded.end, loaded.state_end), (20, 0));
    assert!(read_all(&*handle, 0, 20, 1 << 20).await == appended_batches.concat());
    assert_eq!(store.open(much, options(1 << 30)).await.expect("opened").1.end, 10);
    store.close().await.expect("closed");

    // After a clean stop, a damaged end of the log cannot be a torn write.
    let log = files(&place(little), "log").pop().expect("a segment");
    let mut bytes = fs::read(&log).expect("read");
    bytes[appended_batches[0].len() * 15 + 70] ^= 1;
    fs::write(&log, bytes).expect("written");
    let store = open(settings(&folder));
    let opened = store.open(little, options(1 << 30)).await;
    assert!(matches!(opened.map(drop), Err(StoreError::Corrupt(text)) if text.contains("last clean stop")));
}

#[tokio::test]
async fn delete_unused_keeps_partitions_that_ever_had_a_record() {
    let folder = temp();
    let store = open(settings(&folder));
    let (emptied, (handle, _)) = created(&store, LARGE_SEGMENT_BYTES).await;
    fill(&*handle, 0, 5).await;
    handle.trim(5).await.expect("trimmed");
    let (used, (handle, _)) = created(&store, LARGE_SEGMENT_BYTES).await;
    fill(&*handle, 0, 1).await;
    let (unused, _) = created(&store, LARGE_SEGMENT_BYTES).await;
    store.close().await.expect("closed");
    let store = open(settings(&folder));
    for (id, deleted) in [(emptied, false), (used, false), (unused, true)] {
        assert_eq!(store.delete_unused(id).await.expect("checked"), deleted);
    }
    assert_eq!(store.list().await.expect("listed").len(), 2);
    store.close().await.expect("closed");
}

#[tokio::test]
async fn partition_that_was_set_aside_keeps_its_records() {
    let folder = temp();
    let store = open(settings(&folder));
    let (id, (handle, _)) = created(&store, LARGE_SEGMENT_BYTES).await;
    let appended_batches = fill(&*handle, 0, 5).await;
    fs::create_dir(folder.path().join("data/partitions/lost+found")).expect("made");
    assert_eq!(store.list().await.expect("listed"), [id], "other folders are ignored");
    let place = store.set_aside(id).await.expect("set aside");
    let log = Path::new(&place).join("00000000000000000000.log");
    assert!(fs::read(log).expect("still there") == appended_batches.concat());
    store.close().await.expect("closed");
}

#[test]
fn folder_name_has_one_spelling() {
    let id = new_id();
    assert_eq!(super::parse_folder_name(&folder_name(id)), Some(id));
    for name in ["x", "a-1", &folder_name(id).to_uppercase(), &format!("{}-+1", id.topic), &format!("{}-01", id.topic)]
    {
        assert_eq!(super::parse_folder_name(name), None, "{name}");
    }
}

#[tokio::test]
async fn batch_that_ends_at_the_largest_offset_is_refused() {
    use lockgate_log::store::NewBatch;
    use lockgate_log::store::header::StoredBatchHeader;

    assert!(StoredBatchHeader::parse(&batch(i64::MAX - 1, 1, 0, 0)).is_some());
    assert_eq!(StoredBatchHeader::parse(&batch(i64::MAX, 1, 0, 0)), None);
    let store = on_disk(&FaultFs::new(LARGE_DISK_BYTES), NO_RESERVE);
    let (_, (handle, _)) = created(&store, LARGE_SEGMENT_BYTES).await;
    let bytes = batch(0, 1, 0, 0);
    let last =
        NewBatch { base_offset: 0, last_offset: i64::MAX, max_timestamp: 0, parts: [&bytes, &[]], delta: &Vec::new };
    assert!(matches!(handle.append(last, FlushTiming::Soon), Err(StoreError::Rejected(_))));
}

#[test]
fn file_name_with_negative_offset_is_not_a_segment() {
    assert_eq!(super::segment::base_of("00000000000000000007.log", "log"), Some(7));
    assert_eq!(super::segment::base_of("-9223372036854775808.log", "log"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn read_during_a_replacement_finds_its_records() {
    let folder = temp();
    let store = open(settings(&folder));
    let (id, (handle, _)) = created(&store, 100).await;
    let batches = fill(&*handle, 0, 40).await;
    handle.roll().expect("rolled");
    let second_segment = files(&folder.path().join("data/partitions").join(folder_name(id)), "log").remove(1);

    let kept_batch = batches[39].clone();
    let compacted = handle.clone();
    let replacement =
        tokio::spawn(async move { compacted.replace(0..40, Box::new([Ok(kept_batch)].into_iter())).await });
    while second_segment.exists() && !replacement.is_finished() {
        std::thread::yield_now();
    }

    assert!(read_all(&*handle, 1, 40, 1 << 20).await == batches[39]);
    replacement.await.expect("no panic").expect("replaced");
}
