//! Acquisition: which of the records that were read from the log a member gets.
//!
//! An acquisition first plans its steps in a [`Selection`], and then applies them all. Records that have failed repeatedly
//! are delivered in ever smaller *pieces*, so that one bad record does not use up the deliveries of its neighbors.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Instant;

use crate::limits::MAX_BATCH_OVERSHOOT;
use crate::state::partition::{DeliveryConfig, SharePartition};
use crate::state::window::{Delivery, FirstDelivery, Span, State, Window, len};

/// However low the delivery limit is, a single failure does not shrink the next delivery.
const MIN_FAILURES_FOR_PIECES: i32 = 2;

/// The consumer's `share.acquire.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcquireMode {
    /// Limits are exceeded to reach the end of a batch.
    BatchOptimized,
    RecordLimit,
}

#[derive(Clone, Copy, Debug)]
pub struct AcquireRequest<'a> {
    pub member: &'a Arc<str>,
    pub mode: AcquireMode,
    pub max_records: i32,
    /// With `BatchOptimized`, a range of first deliveries ends with the batch in which it reaches this size.
    pub batch_size: i32,
}

/// A record batch of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch {
    pub base_offset: i64,
    pub last_offset: i64,
    /// This is false for batches that no consumer sees: control batches, empty ones, and aborted ones with `read_committed`.
    pub deliverable: bool,
}

/// What a read of the log has found. Offsets in `offsets` that are in no batch have no record.
#[derive(Clone, Debug)]
pub struct LogRead<'a> {
    /// The offsets from the one that was asked for to the one at which the next read would begin.
    pub offsets: Range<i64>,
    /// The batches in ascending order. The first may begin before `offsets`.
    pub batches: &'a [Batch],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquiredRange {
    pub first_offset: i64,
    pub last_offset: i64,
    /// The number of this delivery, which is 1 for the first.
    pub delivery_count: i16,
}

impl SharePartition {
    /// The offset from which to read the log, or `None` while the limit of locks is reached. It may be beyond the log's end.
    pub fn next_offset(&self, config: &DeliveryConfig) -> Option<i64> {
        if let Some(available) = self.window.spans().iter().find(|span| span.delivery.state == State::Available) {
            return Some(available.offsets.start);
        }
        let end = self.window.end();
        if end < lock_limit(self.window.start(), config) { Some(end) } else { None }
    }

    /// How many offsets below `readable_end` could be acquired, not counting an overshoot to the end of a batch.
    pub fn acquirable(&self, readable_end: i64, config: &DeliveryConfig) -> u64 {
        let available = self.window.spans().iter().filter(|span| span.delivery.state == State::Available);
        let new = self.window.end()..lock_limit(self.window.start(), config);
        let ranges = available.map(|span| span.offsets.clone()).chain([new]);
        ranges.map(|offsets| offsets.end.min(readable_end).saturating_sub(offsets.start).max(0) as u64).sum()
    }

    /// Locks available records of `read` for the member, and finishes the offsets on the way that have nothing to deliver.
    ///
    /// The state may have changed since the read began. If the result is empty and [`next_offset`](Self::next_offset) has
    /// moved, read again.
    pub fn acquire(
        &mut self,
        request: &AcquireRequest<'_>,
        read: &LogRead<'_>,
        config: &DeliveryConfig,
        now: Instant,
    ) -> Vec<AcquiredRange> {
        let mut selection =
            Selection { request, config, start: self.window.start(), steps: Vec::new(), taken: 0, piece: None };
        // The steps are valid whether the walk has reached the end of the read or has stopped at a limit.
        let _ = selection.select(&self.window, read);
        let steps = selection.steps;
        let Some(last) = steps.last() else { return Vec::new() };
        self.window.extend_to(last.offsets.end);

        let mut acquired = Vec::new();
        let mut changes = Vec::with_capacity(steps.len());
        for PlannedStep { offsets, step } in steps {
            let delivery = match step {
                Step::Skip => {
                    self.is_changed = true;
                    Delivery::FINISHED
                }
                Step::Deliver { earlier, first } => {
                    let count = earlier.saturating_add(1);
                    let counters = self.counters.get_or_insert_default();
                    if earlier > 0 {
                        counters.redelivered += len(&offsets) as u64;
                    }

                    let first_offset = offsets.start;
                    let last_offset = offsets.end - 1;
                    acquired.push(AcquiredRange { first_offset, last_offset, delivery_count: count });
                    Delivery {
                        state: State::Acquired {
                            member: Arc::clone(request.member),
                            until: now + config.lock_duration,
                        },
                        count,
                        first: first.or_else(|| Some(FirstDelivery { offsets: offsets.clone(), at: now })),
                    }
                }
            };
            changes.push((offsets, delivery));
        }

        self.window.change(&changes, |span, delivery| span.delivery = delivery.clone());
        acquired
    }
}

/// The offset from which no record is delivered for the first time.
fn lock_limit(start_offset: i64, config: &DeliveryConfig) -> i64 {
    start_offset.saturating_add(config.max_record_locks.into())
}

/// Limits the size of a delivery after repeated failures. Returns `None` if the records have not failed often enough.
///
/// As in Kafka, from half the delivery limit on, each delivery is half as large as the one before. The last has one record.
fn piece_size(delivery: &Delivery, config: &DeliveryConfig) -> Option<i64> {
    let count = i32::from(delivery.count);
    let limit = i32::from(config.delivery_limit);
    let half_limit = (limit + 1) / 2;
    let threshold = half_limit.max(MIN_FAILURES_FOR_PIECES);
    if count < threshold {
        return None;
    }

    let first = delivery.first.as_ref()?;
    let is_last_delivery = count + 1 >= limit;
    if is_last_delivery {
        return Some(1);
    }

    let halvings = (count - threshold + 1) as u32;
    let size = len(&first.offsets).checked_shr(halvings).unwrap_or(0);
    Some(size.max(1))
}

#[derive(PartialEq, Eq)]
enum Step {
    /// Finishes offsets that have nothing to deliver.
    Skip,
    /// Delivers records that have had `earlier` deliveries before.
    Deliver { earlier: i16, first: Option<FirstDelivery> },
}

struct PlannedStep {
    offsets: Range<i64>,
    step: Step,
}

/// What a range of the log has for consumers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Records,
    Nothing,
}

/// The steps of one acquisition, chosen before any of them is applied.
struct Selection<'a> {
    request: &'a AcquireRequest<'a>,
    config: &'a DeliveryConfig,
    /// The start offset after the steps so far.
    start: i64,
    steps: Vec<PlannedStep>,
    /// The number of records that the steps so far deliver.
    taken: i64,
    /// The size limit, if this is a delivery after repeated failures.
    piece: Option<i64>,
}

impl Selection<'_> {
    /// Walks through the batches of a read and the gaps between them. Breaks when nothing more can be taken.
    fn select(&mut self, window: &Window, read: &LogRead<'_>) -> ControlFlow<()> {
        if read.offsets.start > window.end() {
            return ControlFlow::Break(());
        }

        let mut next = read.offsets.start;
        for batch in read.batches {
            let offsets = batch.base_offset.max(next)..batch.last_offset.saturating_add(1).min(read.offsets.end);
            if offsets.is_empty() {
                continue;
            }
            let gap_before = next..offsets.start;
            self.visit(window, gap_before, Content::Nothing)?;

            next = offsets.end;
            let content = if batch.deliverable { Content::Records } else { Content::Nothing };
            self.visit(window, offsets, content)?;
        }
        self.visit(window, next..read.offsets.end, Content::Nothing)
    }

    /// Handles one batch, or the gap between two.
    fn visit(&mut self, window: &Window, offsets: Range<i64>, content: Content) -> ControlFlow<()> {
        if offsets.is_empty() {
            return ControlFlow::Continue(());
        }

        let taken_before = self.taken;
        let never_delivered = Span { offsets: window.end()..i64::MAX, delivery: Delivery::NEW };
        let spans = window.spans_from(offsets.start).iter().chain([&never_delivered]);
        for span in spans.take_while(|span| span.offsets.start < offsets.end) {
            let part = span.offsets.start.max(offsets.start)..span.offsets.end.min(offsets.end);
            match span.delivery.state {
                State::Available if content == Content::Records => {
                    let is_new = part.start >= window.end();
                    let in_batch = self.taken > taken_before;
                    self.deliver(part, &span.delivery, is_new, in_batch)?;
                }
                State::Available => {
                    self.pass(&part);
                    self.push(part, Step::Skip);
                }
                State::Finished => self.pass(&part),
                State::Acquired { .. } | State::Delayed { .. } | State::AwaitingDeadLetter(_) => {}
            }
        }
        ControlFlow::Continue(())
    }

    /// Moves the planned start offset past these finished offsets, if they begin at it.
    fn pass(&mut self, offsets: &Range<i64>) {
        if offsets.start == self.start {
            self.start = offsets.end;
        }
    }

    /// Takes as much of `part` as the limits allow. `in_batch` says that records of the same batch have been taken.
    fn deliver(&mut self, part: Range<i64>, delivery: &Delivery, is_new: bool, in_batch: bool) -> ControlFlow<()> {
        let step = Step::Deliver { earlier: delivery.count, first: delivery.first.clone() };
        let piece = piece_size(delivery, self.config);
        if self.taken == 0 {
            self.piece = piece;
        } else if piece.is_some() || self.piece.is_some() {
            // A piece has only records with the same delivery count and the same first delivery.
            let previous = self.steps.iter().rev().find(|planned| planned.step != Step::Skip);
            if previous.is_some_and(|previous| previous.step != step) {
                return ControlFlow::Break(());
            }
        }

        let count = self.room_at(part.start, is_new, in_batch).min(len(&part));
        if count > 0 {
            self.taken += count;
            self.push(part.start..part.start + count, step);
        }
        if count == len(&part) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    /// How many more records the limits allow from `offset` on. `is_new` says that they were never delivered.
    fn room_at(&self, offset: i64, is_new: bool, in_batch: bool) -> i64 {
        let mut room = self.with_overshoot(i64::from(self.request.max_records) - self.taken, in_batch);
        if is_new {
            let free_locks = lock_limit(self.start, self.config) - offset;
            // New records need a free lock even if their batch is begun.
            let is_begun = false;
            room = room.min(self.with_overshoot(free_locks, is_begun));
        }
        if let Some(piece) = self.piece {
            room = room.min(piece - self.taken);
        }
        room
    }

    /// With `BatchOptimized`, a limit may be exceeded to finish a batch that is begun, or for which any room is left.
    fn with_overshoot(&self, room: i64, is_begun: bool) -> i64 {
        match self.request.mode {
            AcquireMode::BatchOptimized if room > 0 || is_begun => room + MAX_BATCH_OVERSHOOT,
            _ => room,
        }
    }

    /// Adds a step, or extends the last one if it is the same and directly before.
    fn push(&mut self, offsets: Range<i64>, step: Step) {
        let has_size_limit =
            self.request.mode == AcquireMode::BatchOptimized && matches!(step, Step::Deliver { earlier: 0, .. });
        let max_len = if has_size_limit { i64::from(self.request.batch_size) } else { i64::MAX };
        match self.steps.last_mut() {
            Some(last) if last.offsets.end == offsets.start && last.step == step && len(&last.offsets) < max_len => {
                last.offsets.end = offsets.end;
            }
            _ => self.steps.push(PlannedStep { offsets, step }),
        }
    }
}
