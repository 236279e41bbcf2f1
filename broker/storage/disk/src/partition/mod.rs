//! The handle of an open partition, through which the log appends and reads.
//!
//! The log is a list of segment files, each named by its base offset. Batches are appended to
//! the last, *active* segment. To *roll* is to close the active segment and start a new one.
//!
//! An appended batch passes three ends, each of which is the offset after a last record:
//!
//! 1. The *log end*: the batch is in the page cache of the active segment's file.
//! 2. The *durable end*: the batch may be acknowledged. A flush has synced the file, or has copied the batch to the
//!    write-ahead log. With [`PageCache`](crate::Durability::PageCache), the append itself advances this end.
//! 3. The *synced end*: the segment's own file is synced. Compaction, trims and [checkpoints](crate::checkpoint) wait for
//!    this end.
//!
//! A handle *fails* when the outcome of a write is unknown, and also when the partition is closed, deleted or reopened.
//! It then refuses all further changes.
//!
//! Invariant: bytes below the durable end never change in place.

mod append;
mod flushing;
mod store;
mod view;
mod writer;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use lockgate_log::append_lock::AppendLock;
use lockgate_log::descriptors::retry_while_exhausted;
use lockgate_log::store::{DurableEnd, Offset, PartitionId, PartitionOptions, StoreError};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

pub(super) use self::append::write_error;
use self::flushing::PendingRequest;
pub(super) use self::view::{ActiveSegment, LogView};
use self::writer::UnflushedChanges;
pub(super) use self::writer::{LogWriter, LoggedFile};
use super::segment::LocalSegment;
use super::state::LogPosition;
use super::{PartitionEntry, StoreContext};

pub(super) struct LocalPartition {
    /// Lets methods with `&self` pass the handle to other threads.
    weak_self: Weak<LocalPartition>,
    pub(super) id: PartitionId,
    pub(super) shared: Arc<StoreContext>,
    /// The state that all handles of this partition share.
    pub(super) entry: Arc<PartitionEntry>,
    folder: PathBuf,
    /// Where both are needed, this lock is taken before `view`.
    pub(super) writer: AppendLock<LogWriter>,
    pub(super) view: RwLock<LogView>,
    /// Held exclusively while compaction replaces files, until `view` matches them again. A read that may open the
    /// files of a closed segment holds it shared. It is taken before `view`.
    pub(super) segment_files_lock: RwLock<()>,
    pub(super) synced_end: watch::Sender<LogPosition>,
    /// The durable end, and the reason if the handle has failed.
    pub(super) durable_end: watch::Sender<DurableEnd>,
    /// It changes only under the lock [`PartitionEntry::structure_lock`].
    pub(super) checkpoint_status: Mutex<CheckpointStatus>,
    /// Allows one sync of this partition's files at a time, until its result is recorded. Of two concurrent syncs, the
    /// kernel would report an error to only one, and the other would take lost bytes for durable.
    pub(super) sync_lock: Mutex<()>,
    /// Whether [`close`](lockgate_log::store::PartitionStore::close) has succeeded.
    is_closed: AtomicBool,
    pending_request: PendingRequest,
}

/// A summary of two files: `state`, which has the checkpoint, and `active-index`, the index of the active segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CheckpointStatus {
    /// The position from which recovery scans the log.
    pub(super) checkpoint: LogPosition,
    /// The caller's stored state entries, such as its producers' state, reflect the records below this offset.
    pub(super) state_end: Offset,
    pub(super) is_state_file_durable: bool,
    /// The part of the log that the `active-index` file covers.
    pub(super) indexed: IndexedPart,
}

/// The first bytes of a segment, for which an index is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct IndexedPart {
    pub(super) base_offset: Offset,
    pub(super) bytes: u64,
}

impl CheckpointStatus {
    /// Bytes of the segment at `base_offset` that the stored index covers. Only the rest has to be indexed again.
    pub(super) fn indexed_bytes_of(&self, base_offset: Offset) -> u64 {
        if self.indexed.base_offset == base_offset { self.indexed.bytes } else { 0 }
    }
}

pub(super) struct RecoveredLog {
    pub(super) log_start: Offset,
    pub(super) end: Offset,
    pub(super) closed_segments: Vec<Arc<LocalSegment>>,
    pub(super) active: ActiveSegment,
    pub(super) checkpoint_status: CheckpointStatus,
}

impl LocalPartition {
    pub(super) fn new(
        id: PartitionId,
        shared: Arc<StoreContext>,
        entry: Arc<PartitionEntry>,
        folder: PathBuf,
        options: PartitionOptions,
        recovered: RecoveredLog,
        first_append_ms: Option<i64>,
    ) -> Arc<Self> {
        let RecoveredLog { log_start, end, closed_segments, active, checkpoint_status } = recovered;
        let synced_end = LogPosition { offset: end, base_offset: active.base_offset, position: active.len };
        let writer = LogWriter {
            options,
            failure: None,
            is_closing: false,
            file: active.file.clone(),
            base_offset: active.base_offset,
            len: active.len,
            is_preallocated: false,
            end,
            first_append_ms,
            changes: UnflushedChanges::default(),
            previous_flush_end: synced_end,
            logged_file: None,
        };

        Arc::new_cyclic(|weak_self| Self {
            weak_self: weak_self.clone(),
            id,
            shared,
            entry,
            folder,
            writer: AppendLock::new(writer),
            view: RwLock::new(LogView { log_start, end, closed_segments, active }),
            segment_files_lock: RwLock::default(),
            synced_end: watch::Sender::new(synced_end),
            durable_end: watch::Sender::new(DurableEnd { end, failed: None }),
            checkpoint_status: Mutex::new(checkpoint_status),
            sync_lock: Mutex::default(),
            is_closed: AtomicBool::new(false),
            pending_request: PendingRequest::none(),
        })
    }

    pub(super) fn to_arc(&self) -> Arc<Self> {
        self.weak_self.upgrade().expect("a method runs only while the handle is referenced")
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(super) fn sync_folder(&self) -> io::Result<()> {
        // Syncing opens the folder, which is retried for a moment if too many files are open.
        retry_while_exhausted(|| self.shared.fs.sync_dir(&self.folder))
    }

    /// Fails the handle: nothing more is written or becomes durable through it. Only the first reason is kept.
    pub(super) fn fail(&self, reason: &str) {
        let reason: Arc<str> = reason.into();
        self.writer.lock().failure.get_or_insert_with(|| reason.clone());
        self.durable_end.send_if_modified(|durable| {
            if durable.failed.is_some() {
                return false;
            }
            durable.failed = Some(reason);
            true
        });
        self.wake_sync_waiters();
    }

    /// Wakes the callers of [`Self::wait_synced`] without moving the synced end, so that they check for a failure.
    fn wake_sync_waiters(&self) {
        self.synced_end.send_modify(|_| {});
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Closes the files of closed segments that were kept open for reads.
    pub(super) fn close_segment_files(&self) {
        let segments = self.view.read().closed_segments.clone();
        for segment in segments {
            segment.close_files(&self.shared.segment_cache);
        }
    }

    /// Ends the handle after everything was flushed and stored.
    pub(super) fn finish_close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.fail("the partition was closed");
    }

    pub(super) fn check_usable(&self) -> Result<(), StoreError> {
        self.writer.lock().check_usable()
    }
}
