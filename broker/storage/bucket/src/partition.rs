//! A partition in memory: its log segments, its newest batches, and which handle may append. This module only returns
//! the writes for their rows; its callers send them.
//!
//! Each opening starts a new *generation*, and returns a handle for it. [`PartitionLog`] has several ways to end a handle.
//! All of them make [`PartitionLog::check_usable`] fail:
//!
//! | method | occasion | earlier appends | other effect |
//! | --- | --- | --- | --- |
//! | `start_closing` | the handle is closed | are still confirmed | |
//! | `refuse_appends` | the shard goes to another broker | are still confirmed | the error is `NotOwner` |
//! | `seal` | the partition goes to another shard | are still confirmed | it cannot be opened again |
//! | `fail` | for example, the shard has failed | their waiters get an error | |
//! | `invalidate_handle` | reopening, deletion, setting aside | their waiters get an error | a new generation starts |
//!
//! Invariant: only the handle with the current generation works. The shard's single writer task keeps the order of the appends
//! of all handles.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};

use bytes::Bytes;
use lockgate_log::store::{DurableEnd, LogSegment, NewBatch, Offset, PartitionId, PartitionOptions, StoreError};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::checkpoint::StoredState;
use super::keys::{self, PartitionNumber, RetentionClass, SegmentPrefix};
use super::merges::failures::FailingMerges;
use super::moves::MoveNumber;
use super::rows::{PartitionRow, RowMoves, Seal, SegmentRow};
use super::tail::LogTail;
use super::writer::{WriteOp, WriteRoute};
use super::{rejected, unknown};

/// The error text of all handles while the shard is handed over.
const BEING_RELEASED: &str = "the shard is being released";

/// Segments are closed at this size, whatever `segment.bytes` says (bytes): compaction holds a replaced segment in memory and
/// writes it at once, and a lookup by time reads from the start of a segment.
pub(super) const MAX_SEGMENT_BYTES: u64 = 32 << 20;
/// Largest batch that is stored (bytes).
const MAX_BATCH_BYTES: usize = 256 << 20;

/// The options of a partition until its first opening replaces them.
const UNOPENED_OPTIONS: PartitionOptions = PartitionOptions {
    segment_bytes: MAX_SEGMENT_BYTES,
    segment_ms: i64::MAX,
    retention_ms: -1,
    compacted: false,
    may_be_compacted: false,
    internal: false,
    // Before the opening, writes may use the journal, because no earlier write has bypassed it.
    journaled: true,
    mirrored: false,
};

pub(super) struct BucketPartition {
    pub(super) number: PartitionNumber,
    pub(super) id: PartitionId,
    pub(super) log: Mutex<PartitionLog>,
    /// The log start offset that is stored in the bucket. Compaction may drop the records below it.
    durable_log_start: AtomicI64,
    /// The number of the last move between shards whose import or seal is stored in the bucket.
    durable_move: AtomicU32,
    /// Why the partition stays offline.
    damage: Option<Arc<str>>,
}

/// A contiguous part of the log, all of it under one segment prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BucketSegment {
    pub(super) start: Offset,
    pub(super) row: SegmentRow,
}

impl BucketSegment {
    pub(super) fn empty(start: Offset, prefix: SegmentPrefix) -> Self {
        Self { start, row: SegmentRow::empty(prefix, start) }
    }

    /// Extends the segment by a batch of `size` bytes. The first batch decides its prefix, and starts its age.
    fn add_batch(&mut self, batch: &NewBatch<'_>, size: u64, prefix: SegmentPrefix, now_ms: i64) {
        let row = &mut self.row;
        if row.bytes == 0 {
            row.prefix = prefix;
        }
        // The time is -1 until the first append.
        if row.first_append_ms < 0 {
            row.first_append_ms = now_ms;
        }

        row.end = batch.last_offset + 1;
        row.bytes += size;
        row.max_timestamp = row.max_timestamp.max(batch.max_timestamp);
    }

    /// The write that stores the segment's row. `moves` are those of its partition, and decide the row's version.
    pub(super) fn put_op(&self, number: PartitionNumber, moves: RowMoves) -> WriteOp {
        let was_imported = moves.creating_move > 0;
        let row = if was_imported { self.row.encode_version_2() } else { self.row.encode() };
        WriteOp::Put(keys::segment(number, self.start), row)
    }
}

/// Why a handle cannot be used.
enum HandleFailure {
    /// The shard goes to another broker.
    BeingReleased(Arc<str>),
    Other(Arc<str>),
}

/// The state of a partition that appends read and change.
pub(super) struct PartitionLog {
    generation: u64,
    /// Why the current handle cannot be used, or `None` while it can.
    failure: Option<HandleFailure>,
    options: PartitionOptions,
    pub(super) log_start: Offset,
    /// The moves that brought the partition into this shard, and took it away.
    pub(super) moves: RowMoves,
    /// The segments, oldest first. There is at least one, and the last one is open.
    pub(super) segments: Vec<BucketSegment>,
    /// The newest batches, which are read from memory.
    pub(super) tail: LogTail,
    /// Publishes the durable end offset to the current handle's users.
    pub(super) durable: watch::Sender<DurableEnd>,
    /// Tracks the stored entries of the partition's state, such as its producers' sequence numbers.
    pub(super) stored_state: StoredState,
    last_write_bypassed_journal: bool,
    /// Whether writes skip the journal for now, whatever the options say.
    pub(super) bypasses_journal: bool,
    has_writes: bool,
    /// A partition that this owner has created has no stored state before its first opening.
    pub(super) is_created_and_unopened: bool,
    /// The number of queued writes with which log compaction brings batches from the partition's old shard into this one.
    /// While there are any, scans wait for SlateDB, because they would miss those batches.
    pub(super) unwritten_replacements: usize,
    /// For each segment that [`super::gaps`] has checked, by start offset: whether it still has all its bytes.
    pub(super) is_complete_by_segment_start: HashMap<Offset, bool>,
}

/// The writes of an append, and the memory that it needs.
pub(super) struct AppendOps {
    pub(super) ops: Vec<WriteOp>,
    pub(super) end: Offset,
    pub(super) bytes: usize,
}

impl BucketPartition {
    /// A partition with its stored rows. It has to be opened before it is used.
    pub(super) fn new(
        number: PartitionNumber,
        row: PartitionRow,
        segments: Vec<BucketSegment>,
        damage: Option<Arc<str>>,
    ) -> Self {
        let end = segments.last().map_or(0, |segment| segment.row.end);
        let log = PartitionLog {
            generation: 0,
            failure: Some(HandleFailure::Other(Arc::from("the partition is not open"))),
            options: UNOPENED_OPTIONS,
            log_start: row.log_start,
            moves: row.moves,
            segments,
            tail: LogTail::new(end),
            durable: watch::Sender::new(DurableEnd { end, failed: None }),
            stored_state: StoredState::default(),
            last_write_bypassed_journal: false,
            bypasses_journal: false,
            has_writes: false,
            is_created_and_unopened: false,
            unwritten_replacements: 0,
            is_complete_by_segment_start: HashMap::new(),
        };

        let durable_log_start = AtomicI64::new(row.log_start);
        let durable_move = AtomicU32::new(row.moves.last());
        Self { number, id: row.id, log: Mutex::new(log), durable_log_start, durable_move, damage }
    }

    /// A partition that has just been imported. Its move does not count as durable yet, because its rows are not in the bucket.
    pub(super) fn imported(number: PartitionNumber, row: PartitionRow, segments: Vec<BucketSegment>) -> Self {
        Self { durable_move: AtomicU32::new(0), ..Self::new(number, row, segments, None) }
    }

    /// An empty partition, and the writes that create it.
    pub(super) fn create(
        number: PartitionNumber,
        id: PartitionId,
        options: &PartitionOptions,
        now_ms: i64,
    ) -> (Self, [WriteOp; 2]) {
        let class = RetentionClass::of(options);
        let segment = BucketSegment::empty(0, SegmentPrefix { class, time_span: class.time_span(now_ms) });
        let row = PartitionRow { id, is_set_aside: false, log_start: 0, moves: RowMoves::default() };
        let ops = [WriteOp::Put(keys::partition(number), row.encode()), segment.put_op(number, row.moves)];

        let mut partition = Self::new(number, row, vec![segment], None);
        let log = partition.log.get_mut();
        log.has_writes = true;
        log.is_created_and_unopened = true;
        (partition, ops)
    }

    pub(super) fn check_undamaged(&self) -> Result<(), StoreError> {
        match &self.damage {
            Some(damage) => Err(StoreError::Corrupt(damage.clone())),
            None => Ok(()),
        }
    }

    /// The write that updates the partition's row. `log` is the partition's own, which the caller has locked.
    pub(super) fn update_op(&self, log: &PartitionLog) -> WriteOp {
        WriteOp::Put(keys::partition(self.number), self.row(log).encode())
    }

    pub(super) fn set_aside_op(&self, log: &PartitionLog) -> WriteOp {
        let row = PartitionRow { is_set_aside: true, ..self.row(log) };
        WriteOp::Put(keys::partition(self.number), row.encode())
    }

    fn row(&self, log: &PartitionLog) -> PartitionRow {
        PartitionRow { id: self.id, is_set_aside: false, log_start: log.log_start, moves: log.moves }
    }

    pub(super) fn is_move_durable(&self, number: MoveNumber) -> bool {
        self.durable_move.load(Ordering::Acquire) >= number
    }

    pub(super) fn advance_durable_move(&self, number: MoveNumber) {
        self.durable_move.fetch_max(number, Ordering::AcqRel);
    }

    pub(super) fn fail(&self, reason: &Arc<str>) {
        self.log.lock().fail(reason);
    }

    pub(super) fn advance_durable_end(&self, end: Offset) {
        let log = self.log.lock();
        debug_assert!(end <= log.end(), "the durable end is not above the log end");
        log.durable.send_if_modified(|durable| {
            let advances = durable.failed.is_none() && durable.end < end;
            if advances {
                durable.end = end;
            }
            advances
        });
    }

    pub(super) fn durable_log_start(&self) -> Offset {
        self.durable_log_start.load(Ordering::Acquire)
    }

    pub(super) fn advance_durable_log_start(&self, log_start: Offset) {
        self.durable_log_start.fetch_max(log_start, Ordering::AcqRel);
    }
}

impl PartitionLog {
    /// Invalidates the earlier handle, and returns the generation of the new one. The new handle works after
    /// [`PartitionLog::finish_opening`].
    pub(super) fn start_opening(&mut self, options: PartitionOptions) -> Result<u64, StoreError> {
        self.check_unsealed()?;
        self.options = options;
        self.is_complete_by_segment_start.clear();
        Ok(self.invalidate_handle("the partition was reopened"))
    }

    pub(super) fn check_unsealed(&self) -> Result<(), StoreError> {
        match self.moves.seal {
            Some(seal) => Err(StoreError::NotOwner(format!("it has moved to shard {}", seal.target).into())),
            None => Ok(()),
        }
    }

    /// Refuses appends and openings for good. Earlier appends still become durable.
    pub(super) fn seal(&mut self, seal: Seal) {
        self.moves.seal = Some(seal);
        self.failure.get_or_insert_with(|| HandleFailure::Other(Arc::from("the partition is moving to another shard")));
    }

    /// Ends the current handle, and returns the next generation.
    pub(super) fn invalidate_handle(&mut self, reason: &str) -> u64 {
        self.fail(&Arc::from(reason));
        self.stored_state = StoredState::default();
        self.generation += 1;
        self.generation
    }

    /// Makes the new handle usable. All appends of earlier handles have to be durable by now.
    pub(super) fn finish_opening(&mut self, generation: u64) -> Result<(), StoreError> {
        self.check_unsealed()?;
        if generation != self.generation {
            return Err(unknown("the partition was reopened concurrently"));
        }
        debug_assert!(
            self.durable.borrow().end <= self.end(),
            "the durable end never goes back within a shard's epoch"
        );

        self.durable = watch::Sender::new(DurableEnd { end: self.end(), failed: None });
        self.failure = None;
        Ok(())
    }

    /// Makes the current handle unusable, and wakes the tasks that wait for its durable end.
    pub(super) fn fail(&mut self, reason: &Arc<str>) {
        self.failure = Some(HandleFailure::Other(reason.clone()));
        self.durable.send_if_modified(|durable| {
            if durable.failed.is_some() {
                return false;
            }
            durable.failed = Some(reason.clone());
            true
        });
    }

    /// Refuses appends from now on. Earlier appends still become durable.
    pub(super) fn refuse_appends(&mut self) {
        self.failure.get_or_insert_with(|| HandleFailure::BeingReleased(Arc::from(BEING_RELEASED)));
    }

    /// Refuses appends from now on, because this handle is being closed. Earlier appends still become durable.
    pub(super) fn start_closing(&mut self, generation: u64) -> Result<(), StoreError> {
        self.check_usable(generation)?;
        self.failure = Some(HandleFailure::Other(Arc::from("the partition is being closed")));
        Ok(())
    }

    pub(super) fn check_usable(&self, generation: u64) -> Result<(), StoreError> {
        if generation != self.generation {
            return Err(unknown("the partition was reopened"));
        }
        match &self.failure {
            // Consumers are sent to the next leader, and see no storage error.
            Some(HandleFailure::BeingReleased(reason)) => Err(StoreError::NotOwner(reason.clone())),
            Some(HandleFailure::Other(reason)) => Err(StoreError::Unknown(reason.clone())),
            None => Ok(()),
        }
    }

    pub(super) fn set_options(&mut self, generation: u64, options: PartitionOptions) {
        if generation == self.generation {
            self.options = options;
        }
    }

    pub(super) fn is_current(&self, generation: u64) -> bool {
        generation == self.generation
    }

    pub(super) fn is_internal(&self) -> bool {
        self.options.internal
    }

    pub(super) fn may_be_compacted(&self) -> bool {
        self.options.may_be_compacted
    }

    /// Whether batches may go into data objects. Log compaction would leave such objects mostly unused, but not
    /// deletable.
    pub(super) fn may_use_objects(&self) -> bool {
        !self.options.internal && !self.options.may_be_compacted
    }

    /// Records that a write follows, and returns its route. The caller has to send that write before it releases the
    /// lock.
    ///
    /// For example, if the second of four writes bypasses the journal, the routes are `Journal`, `Bucket`, `Withheld` and
    /// `Journal`. `Withheld` keeps that write and all later ones from the journal until the bucket has it.
    pub(super) fn next_route(&mut self) -> WriteRoute {
        let route = self.choose_route();
        self.has_writes = true;
        self.last_write_bypassed_journal = route == WriteRoute::Bucket;
        route
    }

    fn choose_route(&self) -> WriteRoute {
        let uses_journal = self.options.journaled && !self.bypasses_journal;

        if !uses_journal {
            WriteRoute::Bucket
        } else if self.last_write_bypassed_journal {
            // This write depends on the previous one, so a recovery from the journal must not repeat it alone.
            WriteRoute::Withheld
        } else {
            WriteRoute::Journal
        }
    }

    pub(super) fn has_writes(&self) -> bool {
        self.has_writes
    }

    pub(super) fn end(&self) -> Offset {
        self.segments.last().map_or(0, |segment| segment.row.end)
    }

    pub(super) fn check_batch(&self, batch: &NewBatch<'_>, size: usize) -> Result<(), StoreError> {
        let end = self.end();
        if batch.base_offset != end || batch.last_offset < end || batch.last_offset == i64::MAX {
            return Err(rejected(format_args!(
                "a batch at {}..={} cannot follow the log end {end}",
                batch.base_offset, batch.last_offset
            )));
        }
        if size > MAX_BATCH_BYTES {
            return Err(rejected(format_args!("a batch of {size} bytes is too large to be stored")));
        }
        Ok(())
    }

    /// Appends a checked batch in memory. The caller sends the returned writes before anything else for this partition.
    pub(super) fn append(
        &mut self,
        number: PartitionNumber,
        batch: &NewBatch<'_>,
        bytes: Bytes,
        now_ms: i64,
        prefix: SegmentPrefix,
    ) -> AppendOps {
        if self.must_roll(bytes.len() as u64, batch.last_offset, prefix, now_ms) {
            self.push_segment(BucketSegment::empty(batch.base_offset, prefix));
        }

        let open_segment = self.open_segment(prefix);
        open_segment.add_batch(batch, bytes.len() as u64, prefix, now_ms);
        let segment = *open_segment;

        // One write stores the batch, its segment's row, and the changes of state, such as the producer's sequence number.
        let key = keys::batch(segment.row.prefix, number, batch.last_offset);
        let mut ops = vec![WriteOp::Put(key, bytes.clone()), segment.put_op(number, self.moves)];
        let state_changes = (batch.delta)();
        self.stored_state.append(number, segment.row.end, state_changes, &mut ops);

        let append = AppendOps { ops, end: segment.row.end, bytes: bytes.len() };
        self.tail.push(batch.last_offset, bytes);
        append
    }

    /// The segments are most of an old shard's memory, so their list grows by an eighth instead of doubling.
    fn push_segment(&mut self, segment: BucketSegment) {
        if self.segments.len() == self.segments.capacity() {
            self.segments.reserve_exact(self.segments.len() / 8 + 1);
        }
        self.segments.push(segment);
    }

    /// The last segment, which takes the appends. If there is none, it is created with `prefix`.
    fn open_segment(&mut self, prefix: SegmentPrefix) -> &mut BucketSegment {
        if self.segments.is_empty() {
            self.segments.push(BucketSegment::empty(0, prefix));
        }
        let last = self.segments.len() - 1;
        &mut self.segments[last]
    }

    /// The prefix for a batch that is appended now. Its time span is never earlier than that of the records before, so that the
    /// order of offsets is also the order of time spans.
    pub(super) fn prefix_at(&self, now_ms: i64, has_data_objects: bool, merges: &FailingMerges) -> SegmentPrefix {
        let class = RetentionClass::of(&self.options);
        // Short time spans belong to the same shard format as data objects.
        let class = if has_data_objects { class.with_short_time_spans() } else { class };
        let time_span = class.time_span(now_ms).max(self.latest_time_span(class).unwrap_or(0));

        let mut prefix = SegmentPrefix { class, time_span };
        // Skip prefixes whose files SlateDB fails to merge: more files would pile up there and slow the producers.
        while merges.blocks(prefix) && prefix.time_span < u32::MAX {
            prefix.time_span += 1;
        }
        prefix
    }

    /// The time span of the newest segment of this class.
    fn latest_time_span(&self, class: RetentionClass) -> Option<u32> {
        let segment = self.segments.iter().rfind(|segment| segment.row.prefix.class == class)?;
        Some(segment.row.prefix.time_span)
    }

    /// Whether a batch of `size` bytes needs a new segment. An empty segment takes any batch.
    fn must_roll(&self, size: u64, last_offset: Offset, prefix: SegmentPrefix, now_ms: i64) -> bool {
        let Some(open) = self.segments.last().filter(|segment| segment.row.bytes > 0) else { return false };
        let max_bytes = self.options.segment_bytes.min(MAX_SEGMENT_BYTES);
        let is_full = open.row.bytes + size > max_bytes;
        let is_old = now_ms.saturating_sub(open.row.first_append_ms) >= self.options.segment_ms;
        // Scans estimate where to stop from a segment's bytes per offset. A batch that spans a huge range of offsets would
        // distort that average, so it starts a new segment.
        let is_wide = last_offset - open.start > i64::from(i32::MAX);
        is_full || open.row.prefix != prefix || is_old || is_wide
    }

    /// Closes the open segment, unless it is empty. Returns the write that makes this durable.
    pub(super) fn roll(&mut self, number: PartitionNumber) -> Option<WriteOp> {
        let open = self.segments.last().filter(|open| open.row.bytes > 0)?;
        let segment = BucketSegment::empty(open.row.end, open.row.prefix);
        self.push_segment(segment);
        Some(segment.put_op(number, self.moves))
    }

    /// The segments that have any of these offsets.
    pub(super) fn segments_in(&self, offsets: Range<Offset>) -> &[BucketSegment] {
        if offsets.is_empty() {
            return &[];
        }
        let first = self.segments.partition_point(|segment| segment.row.end <= offsets.start);
        let count = self.segments[first..].partition_point(|segment| segment.start < offsets.end);
        &self.segments[first..first + count]
    }

    pub(super) fn log_segments(&self) -> Vec<LogSegment> {
        let last = self.segments.len().saturating_sub(1);
        self.segments
            .iter()
            .enumerate()
            .map(|(index, segment)| LogSegment {
                offsets: segment.start..segment.row.end,
                bytes: segment.row.bytes,
                max_timestamp: segment.row.max_timestamp,
                closed: index < last,
            })
            .collect()
    }
}
