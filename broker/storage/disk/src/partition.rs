//! The handle of an open partition, which the log uses to append and read. Changes of files other than appends are in
//! [`super::checkpoint`] and [`super::replace`].
//!
//! The *durable end* is the offset up to which appends may be acknowledged. The *synced* end is how far the partition's own
//! files are flushed. It lags behind if the write-ahead log has made appends durable, or if the page cache counts as durable.
//!
//! Invariant: bytes below the durable end never change in place.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use lockgate_log::append_lock::AppendLock;
use lockgate_log::descriptors::{DescriptorPurpose, are_exhausted, retry_while_exhausted};
use lockgate_log::store::{
    BatchSlice, CATALOG_PARTITION, DurableEnd, FlushTiming, LogSegment, NewBatch, Offset, PartitionId,
    PartitionOptions, PartitionStore, ReadRange, StateEntry, StoreError,
};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::batch::{MAX_BATCH_BYTES, StoredBatchHeader};
use super::flush::{FlushUrgency, FlushWork};
use super::fs::DataFile;
use super::index::SegmentIndex;
use super::reading::read_error;
use super::segment::{LOG_EXTENSION, LocalSegment, MAX_SEGMENT_BYTES, SearchResult, file_path};
use super::state::LogPosition;
use super::{Durability, PartitionEntry, StoreContext, rejected, run_blocking, unknown};

/// Positions of this number of newest batches are in memory, so that consumers at the end of the log need no read of
/// headers.
const MAX_RECENT_BATCHES: usize = 64;

pub(super) struct LocalPartition {
    weak_self: Weak<LocalPartition>,
    pub(super) id: PartitionId,
    pub(super) shared: Arc<StoreContext>,
    pub(super) entry: Arc<PartitionEntry>,
    folder: PathBuf,
    pub(super) writer: AppendLock<LogWriter>,
    pub(super) view: RwLock<LogView>,
    /// End of the flushed log, also when the page cache counts as durable.
    pub(super) synced: watch::Sender<LogPosition>,
    pub(super) durable: watch::Sender<DurableEnd>,
    /// What the files beside the log contain. It changes only under the `structure` lock.
    pub(super) stored: Mutex<CheckpointStatus>,
    /// This lock is held during a flush of files until its result is noted: of two flushes at the same time, the kernel
    /// reports an error to only one.
    pub(super) syncing: Mutex<()>,
    closed: AtomicBool,
    /// The [`FlushUrgency`] of the pending flush request.
    queued: AtomicU8,
}

/// What the `state` and `active-index` files contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CheckpointStatus {
    pub(super) checkpoint: LogPosition,
    pub(super) state_end: Offset,
    /// Whether the last write of the `state` file is durable.
    pub(super) durable: bool,
    /// The part of the log that the `active-index` file covers.
    pub(super) indexed: IndexedPart,
}

/// The first bytes of a segment, for which an index is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct IndexedPart {
    /// Base offset of the segment.
    pub(super) base: Offset,
    pub(super) bytes: u64,
}

impl CheckpointStatus {
    /// Bytes of the segment at `base` that the stored index covers. Only the rest has to be indexed again.
    pub(super) fn indexed(&self, base: Offset) -> u64 {
        if self.indexed.base == base { self.indexed.bytes } else { 0 }
    }
}

/// Whether an append has to start a new segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RollDecision {
    No,
    /// `segment.bytes` or `segment.ms` is reached. The new segment can wait.
    Wanted,
    /// The batch does not fit into the active segment.
    Needed,
}

/// The end of the log, for appends, new segments and flushes.
pub(super) struct LogWriter {
    pub(super) options: PartitionOptions,
    /// Why the handle no longer works.
    pub(super) failure: Option<Arc<str>>,
    /// [`PartitionStore::close`] is running. It would not flush further appends, so they are refused.
    closing: bool,
    file: Arc<dyn DataFile>,
    base: Offset,
    pub(super) len: u64,
    pub(super) end: Offset,
    first_append_ms: Option<i64>,
    /// The files that were written since the last flush began.
    unsynced: Vec<Arc<dyn DataFile>>,
    /// The active segment's file is in `unsynced`.
    dirty: bool,
    /// A segment file was created since the last flush began.
    folder_unsynced: bool,
    /// A segment was closed since the last flush began.
    rolled: bool,
    /// The end of the log when the last flush took its work.
    taken: LogPosition,
    pub(super) logged: Option<LoggedFile>,
}

/// A file with bytes that only the write-ahead log has made durable.
#[derive(Clone)]
pub(super) struct LoggedFile {
    pub(super) file: Arc<dyn DataFile>,
    /// The sequence number of the write-ahead log's last entry with bytes of this file.
    pub(super) sequence: u64,
    /// End of these bytes.
    pub(super) mark: LogPosition,
}

/// The segments and bounds of the log, as reads see them.
pub(super) struct LogView {
    pub(super) log_start: Offset,
    pub(super) end: Offset,
    /// The closed segments, oldest first.
    pub(super) closed: Vec<Arc<LocalSegment>>,
    pub(super) active: ActiveSegment,
}

/// The segment to which batches are appended.
pub(super) struct ActiveSegment {
    pub(super) base: Offset,
    pub(super) file: Arc<dyn DataFile>,
    pub(super) len: u64,
    pub(super) index: SegmentIndex,
    /// The header and the byte position of each of the newest batches, oldest first.
    recent: VecDeque<(StoredBatchHeader, u64)>,
}

impl ActiveSegment {
    pub(super) fn new(file: Arc<dyn DataFile>, len: u64, index: SegmentIndex) -> Self {
        Self { base: index.base(), file, len, index, recent: VecDeque::new() }
    }

    fn add(&mut self, header: StoredBatchHeader) {
        self.index.add(&header, self.len);
        if self.recent.len() == MAX_RECENT_BATCHES {
            self.recent.pop_front();
        }
        self.recent.push_back((header, self.len));
        self.len += header.size;
    }

    /// Finds batches by their positions in memory. `None` if `from` is before them.
    pub(super) fn read_recent(&self, read: &ReadRange, from: Offset) -> Option<SearchResult> {
        let (oldest, _) = self.recent.front()?;
        if from < oldest.base_offset {
            return None;
        }
        let first = self.recent.partition_point(|(header, _)| header.last_offset < from);
        let (_, position) = *self.recent.get(first)?;

        let mut len = 0;
        let mut next_offset = from;
        for (header, _) in self.recent.range(first..) {
            let fits = len + header.size <= read.max_bytes as u64 || (len == 0 && read.at_least_one);
            if header.last_offset >= read.until || !fits {
                break;
            }
            len += header.size;
            next_offset = header.last_offset + 1;
        }

        Some(match len {
            0 => SearchResult::Nothing,
            len => SearchResult::Batches { position, len: len as usize, next_offset },
        })
    }
}

/// The recovered log of a partition that is being opened.
pub(super) struct RecoveredLog {
    pub(super) log_start: Offset,
    pub(super) end: Offset,
    pub(super) closed: Vec<Arc<LocalSegment>>,
    pub(super) active: ActiveSegment,
    pub(super) stored: CheckpointStatus,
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
        let RecoveredLog { log_start, end, closed, active, stored } = recovered;
        let synced = LogPosition { offset: end, base: active.base, position: active.len };
        let writer = LogWriter {
            options,
            failure: None,
            closing: false,
            file: active.file.clone(),
            base: active.base,
            len: active.len,
            end,
            first_append_ms,
            unsynced: Vec::new(),
            dirty: false,
            folder_unsynced: false,
            rolled: false,
            taken: synced,
            logged: None,
        };

        Arc::new_cyclic(|weak_self| Self {
            weak_self: weak_self.clone(),
            id,
            shared,
            entry,
            folder,
            writer: AppendLock::new(writer),
            view: RwLock::new(LogView { log_start, end, closed, active }),
            synced: watch::Sender::new(synced),
            durable: watch::Sender::new(DurableEnd { end, failed: None }),
            stored: Mutex::new(stored),
            syncing: Mutex::default(),
            closed: AtomicBool::new(false),
            queued: AtomicU8::new(FlushUrgency::None as u8),
        })
    }

    pub(super) fn to_arc(&self) -> Arc<Self> {
        self.weak_self.upgrade().expect("a method runs only while the handle is referenced")
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(super) fn sync_folder(&self) -> io::Result<()> {
        retry_while_exhausted(|| self.shared.fs.sync_dir(&self.folder))
    }

    /// Ends the handle. Nothing more is written or becomes durable through it.
    pub(super) fn fail(&self, reason: &str) {
        let reason: Arc<str> = reason.into();
        self.writer.lock().failure.get_or_insert_with(|| reason.clone());
        self.durable.send_if_modified(|durable| {
            if durable.failed.is_some() {
                return false;
            }
            durable.failed = Some(reason);
            true
        });
        // This wakes `wait_synced`, which then finds the failure.
        self.synced.send_modify(|_| {});
    }

    /// Whether [`PartitionStore::close`] has succeeded.
    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Ends the handle after everything was flushed and stored.
    pub(super) fn finish_close(&self) {
        self.closed.store(true, Ordering::Release);
        self.fail("the partition was closed");
    }

    pub(super) fn check_usable(&self) -> Result<(), StoreError> {
        self.writer.lock().check_usable()
    }

    pub(super) fn request_flush(&self, urgency: FlushUrgency) {
        let before = self.queued.fetch_max(urgency as u8, Ordering::AcqRel);
        // The flusher hears only of the first request of a round, and of more urgent ones.
        if before < urgency as u8 {
            let newly_queued = before == FlushUrgency::None as u8;
            self.shared.flusher.request(&self.to_arc(), newly_queued, urgency);
        }
    }

    /// Takes what the next flush has to include. Later appends request another flush.
    pub(super) fn take_flush_work(&self) -> FlushWork {
        let urgency = self.queued.swap(FlushUrgency::None as u8, Ordering::AcqRel);
        let mut writer = self.writer.lock();
        writer.dirty = false;
        let mark = LogPosition { offset: writer.end, base: writer.base, position: writer.len };
        FlushWork {
            files: std::mem::take(&mut writer.unsynced),
            logged: writer.logged.clone(),
            active: writer.file.clone(),
            from: std::mem::replace(&mut writer.taken, mark),
            folder: std::mem::take(&mut writer.folder_unsynced),
            mark,
            rolled: std::mem::take(&mut writer.rolled),
            sync: urgency == FlushUrgency::Files as u8,
        }
    }

    fn advance_durable_end(&self, end: Offset) {
        debug_assert!(end <= self.view.read().end, "the durable end is not above the log end");
        self.durable.send_if_modified(|durable| {
            let advances = durable.failed.is_none() && durable.end < end;
            if advances {
                durable.end = end;
            }
            advances
        });
    }

    /// Notes a successful flush that started after `mark` was taken.
    pub(super) fn finish_flush(&self, mark: LogPosition) {
        self.advance_durable_end(mark.offset);
        self.advance_synced(mark);
    }

    pub(super) fn advance_synced(&self, mark: LogPosition) {
        if self.durable.borrow().failed.is_none() {
            // A flush in the background may end later than a newer one, and must not move the position back.
            self.synced.send_if_modified(|synced| {
                // At the same offset, the position in a newly started segment is the later one.
                let advances = mark.offset > synced.offset || (mark.offset == synced.offset && mark.base > synced.base);
                if advances {
                    *synced = mark;
                }
                advances
            });
        }
    }

    /// Waits until all records below `end` are flushed, also when the page cache counts as durable.
    pub(super) async fn wait_synced(&self, end: Offset) -> Result<(), StoreError> {
        let mut synced = self.synced.subscribe();
        loop {
            self.check_usable()?;
            if synced.borrow_and_update().offset >= end {
                return Ok(());
            }
            self.request_flush(FlushUrgency::Files);
            if synced.changed().await.is_err() {
                return Err(unknown("the partition was closed"));
            }
        }
    }

    /// Closes the active segment and starts a new one. The caller holds the writer's lock.
    pub(super) fn roll_locked(&self, writer: &mut LogWriter) -> io::Result<()> {
        let file = self.shared.fs.create(&file_path(&self.folder, writer.end, LOG_EXTENSION))?;
        let mut view = self.view.write();
        let active = ActiveSegment::new(file.clone(), 0, SegmentIndex::new(writer.end));
        let old = std::mem::replace(&mut view.active, active);
        let segment = LocalSegment::closed(&self.folder, writer.end, old.len, Arc::new(old.index));
        view.closed.push(Arc::new(segment));

        writer.file = file;
        writer.base = writer.end;
        writer.len = 0;
        writer.first_append_ms = None;
        writer.dirty = false;
        writer.folder_unsynced = true;
        writer.rolled = true;
        Ok(())
    }

    fn append_locked(&self, writer: &mut LogWriter, batch: &NewBatch<'_>) -> Result<(), StoreError> {
        writer.check_open()?;
        let size = (batch.parts[0].len() + batch.parts[1].len()) as u64;
        let follows = batch.base_offset == writer.end && (writer.end..Offset::MAX).contains(&batch.last_offset);
        if !follows || size > MAX_BATCH_BYTES {
            return Err(rejected(format_args!(
                "a batch of {size} bytes at {}..={} cannot follow the log end {}",
                batch.base_offset, batch.last_offset, writer.end
            )));
        }
        if !writer.options.internal {
            self.shared.reserve.check(&*self.shared.volume, size)?;
        }

        let now = self.shared.clock.now_ms();
        let rolls = match writer.roll(size, batch.last_offset, now) {
            RollDecision::No => false,
            // The old file stays open until its flush, so a new segment needs one more file descriptor.
            RollDecision::Wanted => self.shared.fs.allows_open(DescriptorPurpose::Segment),
            RollDecision::Needed => true,
        };
        if rolls {
            self.roll_locked(writer).map_err(|error| write_error("starting a new segment", &self.folder, &error))?;
        }

        if let Err(error) = writer.file.write_at(writer.len, batch.parts) {
            // A part of the batch may have been written. The handle stays usable only if that part can be cut off.
            return Err(match writer.file.set_len(writer.len) {
                Ok(()) => write_error("appending to the log", &self.folder, &error),
                Err(again) => {
                    let reason = format!("appending failed ({error}), and so did the rollback ({again})");
                    writer.failure = Some(reason.as_str().into());
                    unknown(reason)
                }
            });
        }

        let NewBatch { base_offset, last_offset, max_timestamp, .. } = *batch;
        writer.first_append_ms.get_or_insert(now);
        writer.len += size;
        writer.end = last_offset + 1;
        if !writer.dirty {
            writer.dirty = true;
            let file = writer.file.clone();
            writer.unsynced.push(file);
        }

        let mut view = self.view.write();
        view.active.add(StoredBatchHeader { base_offset, last_offset, max_timestamp, size });
        view.end = writer.end;
        Ok(())
    }
}

impl LogWriter {
    pub(super) fn check_usable(&self) -> Result<(), StoreError> {
        match &self.failure {
            Some(reason) => Err(StoreError::Unknown(reason.clone())),
            None => Ok(()),
        }
    }

    fn check_open(&self) -> Result<(), StoreError> {
        self.check_usable()?;
        if self.closing {
            return Err(rejected("the partition is being closed"));
        }
        Ok(())
    }

    fn roll(&self, size: u64, last_offset: Offset, now_ms: i64) -> RollDecision {
        if self.len == 0 {
            return RollDecision::No;
        }

        let new_len = self.len + size;
        // The index stores offsets relative to the segment's base, in 32 bits.
        let overflows_index = last_offset - self.base > i64::from(i32::MAX);
        if new_len > MAX_SEGMENT_BYTES || overflows_index {
            return RollDecision::Needed;
        }

        let is_old = self.first_append_ms.is_some_and(|first| now_ms.saturating_sub(first) >= self.options.segment_ms);
        if new_len > self.options.segment_bytes || is_old { RollDecision::Wanted } else { RollDecision::No }
    }
}

/// The error for a failed write that changed nothing. `Full` if there is too little space, or too few file descriptors.
pub(super) fn write_error(doing: &str, folder: &Path, error: &io::Error) -> StoreError {
    let text = format!("{doing} in {} failed: {error}", folder.display()).into();
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => StoreError::Full(text),
        _ if are_exhausted(error) => StoreError::Full(text),
        _ => StoreError::Rejected(text),
    }
}

impl PartitionStore for LocalPartition {
    fn append(&self, batch: NewBatch<'_>, flush: FlushTiming) -> Result<(), StoreError> {
        let append = || self.append_locked(&mut self.writer.lock(), &batch);
        // Only the catalog may use the ballast. Committed offsets would use it up, and leave nothing for the deletion of a topic.
        let may_use_ballast = self.id == CATALOG_PARTITION;
        let result = self
            .shared
            .worker_calls
            .call(|| if may_use_ballast { self.shared.ballast.with_room(append) } else { append() });
        match result {
            Ok(()) => {}
            Err(StoreError::Unknown(reason)) => {
                self.fail(&reason);
                return Err(StoreError::Unknown(reason));
            }
            Err(other) => return Err(other),
        }

        let urgency = match (self.shared.durability, flush) {
            (Durability::Fsync, FlushTiming::Now) => FlushUrgency::Awaited,
            (Durability::Fsync, FlushTiming::Soon) => FlushUrgency::Soon,
            (Durability::PageCache, _) => {
                self.durable.send_modify(|durable| durable.end = durable.end.max(batch.last_offset + 1));
                FlushUrgency::Background
            }
        };
        self.request_flush(urgency);
        Ok(())
    }

    fn flush(&self) {
        // With the page cache as durability, appends are durable already. Their flush follows within a second, and
        // operations that need an earlier one, such as a checkpoint, request it themselves.
        if self.shared.durability == Durability::PageCache {
            return;
        }
        // Without a pending request, all appends are durable, or part of the running round.
        if self.queued.load(Ordering::Acquire) != FlushUrgency::None as u8 {
            self.shared.flusher.flush_now(&self.shared);
        }
    }

    fn durable_end(&self) -> watch::Receiver<DurableEnd> {
        self.durable.subscribe()
    }

    fn read(&self, read: ReadRange) -> BoxFuture<'_, Result<BatchSlice, StoreError>> {
        // The first attempt uses only the page cache, so that it does not block this async worker.
        let cached_only = true;
        match self.try_read(&read, cached_only) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let partition = self.to_arc();
                let cached_only = false;
                run_blocking(move || partition.try_read(&read, cached_only).map_err(read_error)).boxed()
            }
            result => ready(result.map_err(read_error)).boxed(),
        }
    }

    fn seek_time(&self, timestamp: i64) -> BoxFuture<'_, Result<Option<Offset>, StoreError>> {
        let partition = self.to_arc();
        run_blocking(move || partition.seek_blocking(timestamp).map_err(read_error)).boxed()
    }

    fn replay_bytes(&self) -> u64 {
        let from = self.stored.lock().state_end;
        let view = self.view.read();
        if from >= view.end {
            return 0;
        }

        let closed = view.closed.iter().rev().take_while(|segment| segment.end > from);
        let active_bytes = if view.active.base >= from {
            view.active.len
        } else {
            let base = view.active.base;
            let start = view.active.index.floor(|entry| base + i64::from(entry.relative) <= from);
            view.active.len - start.map_or(0, |entry| u64::from(entry.position))
        };
        active_bytes + closed.map(|segment| segment.len).sum::<u64>()
    }

    fn segments(&self) -> Vec<LogSegment> {
        let view = self.view.read();
        let closed = view.closed.iter().map(|segment| LogSegment {
            offsets: segment.base..segment.end,
            bytes: segment.len,
            max_timestamp: segment.max_timestamp,
            closed: true,
        });
        let active = LogSegment {
            offsets: view.active.base..view.end,
            bytes: view.active.len,
            max_timestamp: view.active.index.max_timestamp(),
            closed: false,
        };
        closed.chain([active]).collect()
    }

    fn roll(&self) -> Result<(), StoreError> {
        let mut writer = self.writer.lock();
        writer.check_open()?;
        if writer.len > 0 {
            let rolled = self.shared.worker_calls.call(|| self.roll_locked(&mut writer));
            rolled.map_err(|error| write_error("starting a new segment", &self.folder, &error))?;
            drop(writer);
            self.request_flush(FlushUrgency::Soon);
        }
        Ok(())
    }

    fn trim(&self, log_start: Offset) -> BoxFuture<'_, Result<(), StoreError>> {
        let partition = self.to_arc();
        async move {
            let end = partition.view.read().end;
            if log_start > end {
                return Err(rejected(format_args!("the log start cannot move to {log_start}, beyond the end {end}")));
            }
            partition.wait_synced(log_start).await?;
            run_blocking(move || partition.shared.ballast.with_room(|| partition.trim_blocking(log_start))).await
        }
        .boxed()
    }

    fn replace(
        &self,
        offsets: std::ops::Range<Offset>,
        batches: Box<dyn Iterator<Item = Result<Bytes, StoreError>> + Send>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        let partition = self.to_arc();
        async move {
            partition.wait_synced(offsets.end).await?;
            run_blocking(move || partition.replace_blocking(offsets, batches)).await
        }
        .boxed()
    }

    fn checkpoint(&self, end: Offset, entries: Vec<StateEntry>) -> BoxFuture<'_, Result<(), StoreError>> {
        let partition = self.to_arc();
        async move {
            partition.wait_synced(end).await?;
            run_blocking(move || partition.checkpoint_blocking(end, entries)).await
        }
        .boxed()
    }

    fn set_options(&self, options: PartitionOptions) {
        self.writer.lock().options = options;
    }

    fn close(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        let partition = self.to_arc();
        async move {
            let end = {
                let mut writer = partition.writer.lock();
                writer.closing = true;
                writer.end
            };
            partition.wait_synced(end).await?;

            let closing = partition.clone();
            let closed = run_blocking(move || closing.close_blocking()).await;
            if closed.is_err() {
                partition.writer.lock().closing = false;
            }
            closed
        }
        .boxed()
    }
}
