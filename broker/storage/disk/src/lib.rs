//! Partitions in segment files on one machine, in Kafka's file format.
//!
//! ```text
//! <data>/.lock                 held while a process uses the folder
//! <data>/leader-epoch          raised once per start
//! <data>/clean-shutdown        only between a clean stop and the next start
//! <data>/ballast               zeros, which are cut off to free space on a full volume; can be deleted
//! <data>/wal/                  write-ahead log for small appends
//! <data>/partitions/<topic uuid>-<index>/
//!     <base offset>.log        record batches, verbatim; in a busy partition, preallocated zeros may follow
//!     <base offset>.index      sparse offset index of a closed segment; can be rebuilt
//!     <base offset>.timeindex  sparse time index of a closed segment; can be rebuilt
//!     <base offset>.<end>.cut  the bytes that recovery cut from the end
//!     cleaned                  offsets that compaction has emptied at the ends of segments
//!     state                    log start, checkpoint (where recovery starts), and the caller's state
//! <data>/strays/               partitions that the catalog does not know
//! <data>/scrub                 progress of the check of closed segments; can be deleted
//! ```
//!
//! [`LocalStore`] creates, opens and deletes partitions. Each opening recovers the partition's files, and returns a new
//! handle for appends and reads. The previous handle of that partition stops working.
//!
//! [`journal`] is the only part that a broker of a cluster uses.
//!
//! Of the errors, `rejected` means that nothing was written, and `unknown` that something may have been.

mod batch;
mod block_entry;
mod checkpoint;
mod closing;
mod flush;
mod flush_batching;
mod flush_times;
mod flush_workers;
mod folders;
pub mod fs;
mod index;
pub mod journal;
mod kernel;
#[cfg(test)]
mod log_tests;
mod missing;
#[cfg(test)]
mod missing_tests;
mod partition;
mod preallocation;
mod reading;
mod recovery;
mod removal;
mod replace;
mod restored;
mod scrub;
mod search;
mod segment;
mod shutdown;
mod small_file;
mod space;
mod state;
mod trim;
mod uncached;
mod wal;
mod worker_calls;

#[cfg(test)]
mod crash_tests;
#[cfg(test)]
pub mod fault;
#[cfg(test)]
mod gap_tests;
#[cfg(test)]
mod preallocation_tests;
#[cfg(test)]
mod scrub_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod volume_sync_tests;

use std::collections::HashMap;
use std::num::NonZeroU64;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{io, thread};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lockgate_common::clock::Clock;
use lockgate_common::tasks::run_essential;
use lockgate_log::append_lock::AppendLock;
use lockgate_log::descriptors::DescriptorPurpose;
use lockgate_log::store::{
    MissingOffsets, Offset, OpenPartition, PartitionId, PartitionOptions, ScrubStatus, StorageSpace, Store, StoreError,
    rejected, unknown,
};
use parking_lot::Mutex;
use uuid::Uuid;

use self::flush::Flusher;
use self::flush_workers::FLUSH_WORKERS;
use self::folders::{
    PreparedFolder, StoredEpoch, create_partition_folder, fill_missing_offsets, is_unused, open_partition,
    prepare_data_folder,
};
use self::fs::{FileSystem, Volume};
use self::partition::LocalPartition;
use self::removal::{delete_partition_folder, move_to_strays};
use self::scrub::Scrubber;
use self::segment::OpenSegmentCache;
use self::shutdown::{close_partitions, mark_clean_shutdown, wait_until_idle};
use self::space::{VolumeSpace, WritePurpose};
#[cfg(fuzzing)]
pub use self::state::fuzz as fuzz_files;
use self::wal::{WalSettings, WriteAheadLog};
use self::worker_calls::WorkerCalls;

const PARTITIONS_FOLDER: &str = "partitions";
const STRAYS_FOLDER: &str = "strays";
const LEADER_EPOCH_FILE: &str = "leader-epoch";
const CLEAN_SHUTDOWN_FILE: &str = "clean-shutdown";
const SCRUB_FILE: &str = "scrub";
/// Extensions of folders that are being created or deleted.
const NEW_EXTENSION: &str = ".new";
const DELETED_EXTENSION: &str = ".deleted";

/// When a record counts as durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// A record is durable when its bytes are on the disk.
    Fsync,
    /// A record is durable when its bytes are in the page cache, like Kafka's default. They survive a crash of the
    /// process, but not of the machine.
    PageCache,
}

#[derive(Clone, Debug)]
pub struct LocalSettings {
    /// The data folder. Created if it is missing.
    pub path: PathBuf,
    pub durability: Durability,
    /// Client records are refused when less space than this is free (bytes).
    pub reserve_bytes: u64,
}

/// The state that the store, its partitions and its threads share.
struct StoreContext {
    data: PathBuf,
    fs: Arc<dyn FileSystem>,
    volume: Arc<dyn Volume>,
    clock: Arc<dyn Clock>,
    durability: Durability,
    /// Admits every write that takes space.
    space: VolumeSpace,
    flusher: Flusher,
    worker_calls: WorkerCalls,
    segment_cache: OpenSegmentCache,
    /// The content of the `leader-epoch` file.
    leader_epoch: Mutex<StoredEpoch>,
    wal: WriteAheadLog,
    started_clean: bool,
}

/// A partition, independent of whether it is open.
#[derive(Default)]
struct PartitionEntry {
    /// This lock is held while the partition's files are changed, except by appends. Old and new handles share it.
    structure_lock: Mutex<()>,
    last_opening: AppendLock<LastOpening>,
}

/// The result of the latest attempt to open a partition.
#[derive(Default)]
struct LastOpening {
    handle: Option<Arc<LocalPartition>>,
    /// The leader epoch of the last opening by this process. Epochs start at 1, so 0 means that there was no opening.
    leader_epoch: i32,
    /// The offsets whose missing segments have made the opening fail.
    missing_offsets: Vec<Range<Offset>>,
}

impl LastOpening {
    /// Whether the last opening failed or its handle was lost, so that the files may be incomplete.
    fn is_broken(&self) -> bool {
        let was_opened = self.leader_epoch > 0;
        was_opened && self.handle.is_none()
    }
}

type PartitionTable = Mutex<HashMap<PartitionId, Arc<PartitionEntry>>>;

pub struct LocalStore {
    shared: Arc<StoreContext>,
    table: Arc<PartitionTable>,
    threads: Mutex<Vec<thread::JoinHandle<()>>>,
    scrubber: OnceLock<Arc<Scrubber>>,
}

/// Runs work that waits for the disk on a thread for blocking tasks.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => Err(unknown(format_args!("the operation did not finish: {error}"))),
    }
}

fn folder_name(id: PartitionId) -> String {
    format!("{}-{}", id.topic, id.index)
}

fn parse_folder_name(name: &str) -> Option<PartitionId> {
    let (topic, index) = name.rsplit_once('-')?;
    let id = PartitionId { topic: Uuid::try_parse(topic).ok()?, index: index.parse().ok()? };
    // Accepts only the spelling of `folder_name`.
    (folder_name(id) == name).then_some(id)
}

/// Whether a folder was left by an interrupted creation or deletion.
fn is_temporary_folder(name: &str) -> bool {
    name.ends_with(NEW_EXTENSION) || name.ends_with(DELETED_EXTENSION)
}

impl LocalStore {
    /// Locks the data folder and prepares it. Blocks for a few flushes.
    pub fn open(
        settings: LocalSettings,
        fs: Arc<dyn FileSystem>,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Self>, StoreError> {
        Self::open_with_wal(settings, None, fs, clock)
    }

    /// Opens the store with these sizes of the write-ahead log, or by default with those for this volume.
    fn open_with_wal(
        settings: LocalSettings,
        wal_override: Option<WalSettings>,
        fs: Arc<dyn FileSystem>,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Self>, StoreError> {
        let LocalSettings { path, durability, reserve_bytes } = settings;
        let failed = |error: io::Error| unknown(format_args!("the data folder {}: {error}", path.display()));
        fs.create_dir(&path).map_err(failed)?;
        let volume = fs.lock_volume(&path).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => rejected(format_args!(
                "the data folder {} is in use by another process; stop that one, or give this one its own folder",
                path.display()
            )),
            _ => failed(error),
        })?;

        let space = VolumeSpace::new(fs.clone(), volume.clone(), &path, reserve_bytes);
        let PreparedFolder { started_clean, leader_epoch } =
            prepare_data_folder(&*fs, &*volume, &space, &path, clock.now_ms())?;
        space.refill_ballast();

        let wal_settings = match (durability, wal_override) {
            (Durability::Fsync, Some(wal_settings)) => Some(wal_settings),
            (Durability::Fsync, None) => Some(WalSettings::for_volume(volume.space().map_err(failed)?.total)),
            // Appends do not wait for the disk, so there is no write-ahead log.
            (Durability::PageCache, _) => None,
        };
        let shared = Arc::new(StoreContext {
            data: path.clone(),
            fs,
            volume,
            clock,
            durability,
            space,
            flusher: Flusher::default(),
            worker_calls: WorkerCalls::default(),
            segment_cache: OpenSegmentCache::default(),
            leader_epoch: Mutex::new(leader_epoch),
            wal: WriteAheadLog::new(wal_settings, &path),
            started_clean,
        });

        shared.wal.allocate_at_start(&shared).map_err(failed)?;
        let threads = start_threads(&shared).map_err(failed)?;
        Ok(Arc::new(Self { shared, table: Arc::default(), threads: Mutex::new(threads), scrubber: OnceLock::new() }))
    }

    /// Writes a small file beside the store's, such as a certificate. On a full volume, `write` is repeated with space from the
    /// ballast, so each call has to write the whole file. Blocks.
    pub fn write_small_file(&self, bytes: usize, write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        self.shared.space.write(WritePurpose::Essential, bytes as u64 + space::BLOCK_BYTES, write)
    }

    pub fn observe_flushes(&self, observer: impl Fn(Duration) + Send + Sync + 'static) {
        self.shared.flusher.observe(Box::new(observer));
    }

    /// Starts the check of closed segments in the background, with this rate. Call it once. The first read comes after
    /// `pause`.
    pub fn start_scrubber(&self, bytes_per_second: NonZeroU64, pause: Duration) -> io::Result<()> {
        let scrubber = self.scrubber.get_or_init(|| Arc::new(Scrubber::new(&self.shared, bytes_per_second))).clone();
        let shared = self.shared.clone();
        let table = self.table.clone();
        let builder = thread::Builder::new().name("scrub".into());
        let mut threads = self.threads.lock();
        let thread = builder.spawn(move || scrubber.run(&shared, &table, pause))?;
        threads.push(thread);
        Ok(())
    }

    fn stop_threads(&self) {
        if let Some(scrubber) = self.scrubber.get() {
            scrubber.stop();
        }
        self.shared.flusher.stop();
        self.shared.wal.stop();
    }

    fn partitions_folder(&self) -> PathBuf {
        self.shared.data.join(PARTITIONS_FOLDER)
    }

    fn folder(&self, id: PartitionId) -> PathBuf {
        self.partitions_folder().join(folder_name(id))
    }

    /// Forgets a partition whose folder is gone.
    fn forget(&self, id: PartitionId) {
        // This needs the write-ahead log's lock, whose holder may be waiting for a write to the disk.
        self.shared.worker_calls.call(|| self.shared.wal.forget(id));
        self.table.lock().remove(&id);
    }

    /// Returns the partition's entry in the table, and adds one if there is none.
    fn entry(&self, id: PartitionId) -> Arc<PartitionEntry> {
        self.table.lock().entry(id).or_default().clone()
    }
}

fn start_threads(shared: &Arc<StoreContext>) -> io::Result<Vec<thread::JoinHandle<()>>> {
    let mut threads = vec![
        start_thread(shared, "flush", |shared| shared.flusher.run(shared))?,
        start_thread(shared, "checkpoint", |shared| shared.flusher.run_checkpoints())?,
        start_thread(shared, "wal", |shared| shared.wal.run(shared))?,
    ];
    for _ in 0..FLUSH_WORKERS {
        threads.push(start_thread(shared, "flush-worker", run_flush_worker)?);
    }
    Ok(threads)
}

fn start_thread(
    shared: &Arc<StoreContext>,
    name: &'static str,
    run: fn(&StoreContext),
) -> io::Result<thread::JoinHandle<()>> {
    let shared = shared.clone();
    thread::Builder::new().name(name.into()).spawn(move || run_essential(name, || run(&shared)))
}

fn run_flush_worker(shared: &StoreContext) {
    shared.flusher.workers.run(|flush| shared.flusher.flush_one(flush));
}

impl Store for LocalStore {
    fn create(&self, id: PartitionId, options: PartitionOptions) -> BoxFuture<'_, Result<(), StoreError>> {
        let shared = self.shared.clone();
        let entry = self.entry(id);
        let folder = self.folder(id);
        run_blocking(move || {
            if !shared.fs.allows_open(DescriptorPurpose::Partition) {
                let text = "too many files are open for another partition; raise the limit (LimitNOFILE=, ulimit -Hn), or \
                            delete and purge topics";
                return Err(StoreError::Full(text.into()));
            }

            let purpose = if options.internal { WritePurpose::Internal } else { WritePurpose::Maintenance };
            let _structure = entry.structure_lock.lock();
            create_partition_folder(&shared, purpose, &folder)
        })
        .boxed()
    }

    fn open(&self, id: PartitionId, options: PartitionOptions) -> BoxFuture<'_, Result<OpenPartition, StoreError>> {
        let shared = self.shared.clone();
        let entry = self.entry(id);
        let folder = self.folder(id);
        run_blocking(move || open_partition(id, shared, entry, folder, options)).boxed()
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<PartitionId>, StoreError>> {
        let shared = self.shared.clone();
        let folder = self.partitions_folder();
        run_blocking(move || {
            let names = shared.fs.read_dir(&folder).map_err(|error| unknown(format_args!("listing: {error}")))?;

            let mut ids = Vec::new();
            for name in names.iter().filter(|name| !is_temporary_folder(name)) {
                match parse_folder_name(name) {
                    Some(id) => ids.push(id),
                    None => tracing::warn!(folder = %folder.display(), name, "unknown folder ignored"),
                }
            }
            Ok(ids)
        })
        .boxed()
    }

    fn delete(&self, id: PartitionId) -> BoxFuture<'_, Result<(), StoreError>> {
        let shared = self.shared.clone();
        let entry = self.entry(id);
        let folder = self.folder(id);
        async move {
            let partitions = self.partitions_folder();
            let result = run_blocking(move || delete_partition_folder(&shared, &entry, &folder, &partitions)).await;
            if matches!(result, Ok(()) | Err(StoreError::NotFound)) {
                self.forget(id);
            }
            result
        }
        .boxed()
    }

    fn delete_unused(&self, id: PartitionId) -> BoxFuture<'_, Result<bool, StoreError>> {
        let fs = self.shared.fs.clone();
        let folder = self.folder(id);
        async move {
            let unused = run_blocking(move || is_unused(&*fs, &folder)).await?;
            if unused {
                self.delete(id).await?;
            }
            Ok(unused)
        }
        .boxed()
    }

    fn set_aside(&self, id: PartitionId) -> BoxFuture<'_, Result<String, StoreError>> {
        let shared = self.shared.clone();
        let entry = self.entry(id);
        let folder = self.folder(id);

        async move {
            let new_path = run_blocking(move || move_to_strays(&shared, id, &entry, &folder)).await?;
            self.forget(id);
            Ok(new_path.display().to_string())
        }
        .boxed()
    }

    fn space(&self) -> StorageSpace {
        self.shared.volume.space().unwrap_or_else(|error| {
            tracing::warn!(%error, "free space unknown");
            StorageSpace { free: 0, total: 0 }
        })
    }

    fn scrub_status(&self) -> ScrubStatus {
        match self.scrubber.get() {
            Some(scrubber) => scrubber.status(&self.table),
            None => ScrubStatus::default(),
        }
    }

    fn missing_offsets(&self) -> Vec<MissingOffsets> {
        let entries = Vec::from_iter(self.table.lock().iter().map(|(id, entry)| (*id, entry.clone())));
        let mut all_missing = Vec::new();
        for (id, entry) in entries {
            let missing = entry.last_opening.lock().missing_offsets.clone();
            all_missing.extend(missing.into_iter().map(|offsets| MissingOffsets { id, offsets }));
        }
        all_missing.sort_unstable_by_key(|missing| (missing.id, missing.offsets.start));
        all_missing
    }

    fn fill_missing_offsets(&self, id: PartitionId) -> BoxFuture<'_, Result<Vec<Range<Offset>>, StoreError>> {
        let shared = self.shared.clone();
        let entry = self.entry(id);
        let folder = self.folder(id);
        run_blocking(move || fill_missing_offsets(&shared, &entry, &folder)).boxed()
    }

    fn close(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            let entries: Vec<_> = self.table.lock().values().cloned().collect();
            let close_result = close_partitions(&entries).await;

            let shared = self.shared.clone();
            let threads = std::mem::take(&mut *self.threads.lock());
            self.stop_threads();
            run_blocking(move || {
                wait_until_idle(threads, &entries);
                let result = close_result.and_then(|()| mark_clean_shutdown(&shared));
                shared.volume.unlock();
                result
            })
            .await
        }
        .boxed()
    }
}

impl Drop for LocalStore {
    fn drop(&mut self) {
        self.stop_threads();
        for entry in self.table.lock().values() {
            if let Some(handle) = entry.last_opening.lock().handle.take() {
                handle.fail("the store is closed");
            }
        }
        // The folder stays locked until the last handle and thread are gone, so that no other process writes at the
        // same time.
    }
}
