//! Acquisition: which of the records that were read from the log a member gets.
//!
//! An acquisition first plans its steps in a [`Selection`], and then applies them all. Records that have failed repeatedly
//! are delivered in ever smaller *pieces*, so that one bad record does not use up the deliveries of its neighbors.
//!
//! Offsets after the [`Window`] are *new*.
//!
//! Three limits end an acquisition: the request's `max_records`, the *lock limit* (how far beyond the start offset new records are
//! delivered), and the size of a piece. It may *overshoot* the first two to reach the end of a batch.
//!
//! For example, the window has 10..12 (available again) and 12..15 (held by another member). A read finds a batch at 10..15, a
//! transaction marker at 15, and a batch at 16..30. With `max_records` 5, the plan has three steps:
//!
//! 1. Deliver 10..12 again.
//! 2. Skip 15..16, which finishes the marker's offset.
//! 3. Deliver 16..19 with [`AcquireMode::RecordLimit`], or all of 16..30 with [`AcquireMode::BatchOptimized`].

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
    /// Limits are exact, even in the middle of a batch.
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

/// The result of a read of the log. Offsets in `offsets` that are in no batch have no record.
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

impl AcquiredRange {
    fn new(offsets: &Range<i64>, delivery_count: i16) -> Self {
        Self { first_offset: offsets.start, last_offset: offsets.end - 1, delivery_count }
    }
}

impl SharePartition {
    /// The offset from which to read the log, or `None` while the limit of locks is reached. It may be beyond the log's end.
    pub fn next_offset(&self, config: &DeliveryConfig) -> Option<i64> {
        if let Some(span) = self.window.spans().iter().find(|span| span.delivery.state == State::Available) {
            return Some(span.offsets.start);
        }
        let end = self.window.end();
        if end < lock_limit(self.window.start(), config) { Some(end) } else { None }
    }

    /// How many offsets below `readable_end` could be acquired, not counting an overshoot to the end of a batch.
    pub fn acquirable(&self, readable_end: i64, config: &DeliveryConfig) -> u64 {
        let available_spans = self.window.spans().iter().filter(|span| span.delivery.state == State::Available);
        let new_offsets = self.window.end()..lock_limit(self.window.start(), config);

        let mut count = 0;
        for offsets in available_spans.map(|span| &span.offsets).chain([&new_offsets]) {
            let end = offsets.end.min(readable_end);
            count += end.saturating_sub(offsets.start).max(0) as u64;
        }
        count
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
        let steps = plan_steps(&self.window, request, read, config);
        let Some(last_step) = steps.last() else { return Vec::new() };
        self.window.extend_to(last_step.offsets.end);

        let mut acquired_ranges = Vec::new();
        let mut changes = Vec::with_capacity(steps.len());
        for PlannedStep { offsets, step } in steps {
            let delivery = match step {
                Step::Skip => {
                    // Unlike locks, finished offsets have to be stored.
                    self.is_changed = true;
                    Delivery::FINISHED
                }
                Step::Deliver { earlier_deliveries, first_delivery, .. } => {
                    self.count_delivery(&offsets, earlier_deliveries);
                    let count = earlier_deliveries.saturating_add(1);
                    acquired_ranges.push(AcquiredRange::new(&offsets, count));

                    let state =
                        State::Acquired { member: Arc::clone(request.member), until: now + config.lock_duration };
                    let first = first_delivery.unwrap_or_else(|| FirstDelivery { offsets: offsets.clone(), at: now });
                    Delivery { state, count, first_delivery: Some(first) }
                }
            };
            changes.push((offsets, delivery));
        }

        self.window.change(&changes, |span, delivery| span.delivery = delivery.clone());
        acquired_ranges
    }

    fn count_delivery(&mut self, offsets: &Range<i64>, earlier_deliveries: i16) {
        let counters = self.counters.get_or_insert_default();
        if earlier_deliveries > 0 {
            counters.redelivered += len(offsets) as u64;
        }
    }
}

/// Plans an acquisition without changing the window. The steps are in the order of their offsets.
fn plan_steps(
    window: &Window,
    request: &AcquireRequest<'_>,
    read: &LogRead<'_>,
    config: &DeliveryConfig,
) -> Vec<PlannedStep> {
    let budget = Budget { request, config, planned_start_offset: window.start(), planned_records: 0 };
    let mut selection = Selection { request, config, steps: Vec::new(), budget };
    // The steps are valid whether the walk has reached the end of the read or has stopped at a limit.
    let _ = selection.select(window, read);
    selection.steps
}

/// The lock limit: new records are delivered only below this offset.
fn lock_limit(start_offset: i64, config: &DeliveryConfig) -> i64 {
    start_offset.saturating_add(config.max_record_locks.into())
}

/// Limits the size of a delivery after repeated failures. Returns `None` if the records have not failed often enough.
///
/// As in Kafka, from half the delivery limit on, each delivery is half as large as the one before. The last has one record.
/// For example, with a limit of 5 and a first delivery of 100 records, the fourth delivery has 50 records, and the fifth has 1.
fn piece_size(delivery: &Delivery, config: &DeliveryConfig) -> Option<i64> {
    let failed_deliveries = i32::from(delivery.count);
    let limit = i32::from(config.delivery_limit);
    let half_limit = (limit + 1) / 2;
    let threshold = half_limit.max(MIN_FAILURES_FOR_PIECES);
    if failed_deliveries < threshold {
        return None;
    }

    let first_delivery = delivery.first_delivery.as_ref()?;
    let is_last_delivery = failed_deliveries + 1 >= limit;
    if is_last_delivery {
        return Some(1);
    }

    // The size of the first delivery is halved once at the threshold, and once more for each further failure.
    let halvings = (failed_deliveries - threshold + 1) as u32;
    let size = len(&first_delivery.offsets).checked_shr(halvings).unwrap_or(0);
    Some(size.max(1))
}

#[derive(PartialEq, Eq)]
enum Step {
    /// Finishes offsets that have nothing to deliver.
    Skip,
    Deliver {
        earlier_deliveries: i16,
        first_delivery: Option<FirstDelivery>,
        /// The size limit after repeated failures. It follows from the other two fields, by [`piece_size`].
        piece: Option<i64>,
    },
}

impl Step {
    fn is_piece(&self) -> bool {
        matches!(self, Self::Deliver { piece: Some(_), .. })
    }
}

struct PlannedStep {
    offsets: Range<i64>,
    step: Step,
}

/// Whether a range of the log has records for consumers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Records,
    Nothing,
}

/// Available records that lie in one batch and in one span. They are delivered as far as the limits allow.
struct AvailableRecords<'a> {
    offsets: Range<i64>,
    delivery: &'a Delivery,
    /// Whether the records are after the window, so that the lock limit applies to them.
    is_new: bool,
    /// Whether the plan already delivers other records of the same batch.
    is_batch_begun: bool,
}

/// The steps of one acquisition, chosen before any of them is applied.
///
/// Methods that return `ControlFlow` break at a limit, so a `?` after them ends the whole walk.
struct Selection<'a> {
    request: &'a AcquireRequest<'a>,
    config: &'a DeliveryConfig,
    steps: Vec<PlannedStep>,
    budget: Budget<'a>,
}

impl Selection<'_> {
    /// Walks through the batches of a read and the gaps between them. Breaks when nothing more can be taken.
    fn select(&mut self, window: &Window, read: &LogRead<'_>) -> ControlFlow<()> {
        // A read that begins after the window says nothing about the offsets in between, so it cannot be used.
        if read.offsets.start > window.end() {
            return ControlFlow::Break(());
        }

        let mut next_offset = read.offsets.start;
        for batch in read.batches {
            let batch_end = batch.last_offset.saturating_add(1);
            let offsets = batch.base_offset.max(next_offset)..batch_end.min(read.offsets.end);
            if offsets.is_empty() {
                continue;
            }
            let gap_before = next_offset..offsets.start;
            self.plan_range(window, gap_before, Content::Nothing)?;

            next_offset = offsets.end;
            let content = if batch.deliverable { Content::Records } else { Content::Nothing };
            self.plan_range(window, offsets, content)?;
        }
        self.plan_range(window, next_offset..read.offsets.end, Content::Nothing)
    }

    /// Plans the steps for one batch, or for the gap between two: one step for each available span that overlaps it.
    fn plan_range(&mut self, window: &Window, offsets: Range<i64>, content: Content) -> ControlFlow<()> {
        if offsets.is_empty() {
            return ControlFlow::Continue(());
        }

        let records_before_batch = self.budget.planned_records;
        // All offsets after the window are treated as one more span.
        let new_span = Span { offsets: window.end()..i64::MAX, delivery: Delivery::NEW };
        let spans = window.spans_from(offsets.start).iter().chain([&new_span]);
        for span in spans.take_while(|span| span.offsets.start < offsets.end) {
            let overlap = span.offsets.start.max(offsets.start)..span.offsets.end.min(offsets.end);
            match span.delivery.state {
                State::Available if content == Content::Records => {
                    let is_new = overlap.start >= window.end();
                    let is_batch_begun = self.budget.planned_records > records_before_batch;
                    self.deliver(&AvailableRecords {
                        offsets: overlap,
                        delivery: &span.delivery,
                        is_new,
                        is_batch_begun,
                    })?;
                }
                // These offsets have no records for consumers, so they are finished without a delivery.
                State::Available => {
                    self.budget.pass(&overlap);
                    self.push(overlap, Step::Skip);
                }
                State::Finished => self.budget.pass(&overlap),
                State::Acquired { .. } | State::Delayed { .. } | State::AwaitingDeadLetter(_) => {}
            }
        }
        ControlFlow::Continue(())
    }

    /// Plans to deliver as many of the records as the limits allow. Breaks unless that is all of them.
    fn deliver(&mut self, records: &AvailableRecords<'_>) -> ControlFlow<()> {
        let AvailableRecords { offsets, delivery, .. } = records;
        let piece = piece_size(delivery, self.config);
        let step = Step::Deliver {
            earlier_deliveries: delivery.count,
            first_delivery: delivery.first_delivery.clone(),
            piece,
        };
        if !self.may_join_plan(&step) {
            return ControlFlow::Break(());
        }

        let record_count = self.budget.room_at(records, piece).min(len(offsets));
        if record_count > 0 {
            self.budget.planned_records += record_count;
            self.push(offsets.start..offsets.start + record_count, step);
        }
        if record_count == len(offsets) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    /// A piece has only records with the same delivery count and the same first delivery. Other deliveries may be mixed.
    fn may_join_plan(&self, step: &Step) -> bool {
        let Some(last_delivery) = self.steps.iter().rfind(|planned| planned.step != Step::Skip) else { return true };
        let involves_piece = step.is_piece() || last_delivery.step.is_piece();
        !involves_piece || last_delivery.step == *step
    }

    /// Adds a step, or extends the last one if it is the same and directly before.
    /// With `BatchOptimized`, a step of first deliveries is not extended once it has the request's `batch_size`.
    fn push(&mut self, offsets: Range<i64>, step: Step) {
        let has_size_limit = self.request.mode == AcquireMode::BatchOptimized
            && matches!(step, Step::Deliver { earlier_deliveries: 0, .. });

        if let Some(last) = self.steps.last_mut() {
            let continues_last = last.offsets.end == offsets.start && last.step == step;
            let is_last_full = has_size_limit && len(&last.offsets) >= i64::from(self.request.batch_size);
            if continues_last && !is_last_full {
                last.offsets.end = offsets.end;
                return;
            }
        }
        self.steps.push(PlannedStep { offsets, step });
    }
}

/// How much of the three limits the planned steps have used.
struct Budget<'a> {
    request: &'a AcquireRequest<'a>,
    config: &'a DeliveryConfig,
    planned_start_offset: i64,
    planned_records: i64,
}

impl Budget<'_> {
    /// Moves the planned start offset past these finished offsets, if they begin at it. That also raises the lock limit.
    fn pass(&mut self, offsets: &Range<i64>) {
        if offsets.start == self.planned_start_offset {
            self.planned_start_offset = offsets.end;
        }
    }

    /// How many more records the three limits allow, from the first of `records` on.
    /// The result is negative if a limit is exceeded already.
    fn room_at(&self, records: &AvailableRecords<'_>, piece: Option<i64>) -> i64 {
        let mut room = self.room_in_request(records.is_batch_begun);
        if records.is_new {
            room = room.min(self.room_below_lock_limit(records.offsets.start));
        }
        if let Some(piece_size) = piece {
            room = room.min(piece_size - self.planned_records);
        }
        room
    }

    /// Once `max_records` is reached, a batch that is begun may be completed, but no further batch may begin.
    fn room_in_request(&self, is_batch_begun: bool) -> i64 {
        let records_left = i64::from(self.request.max_records) - self.planned_records;
        if records_left > 0 || is_batch_begun { self.with_overshoot(records_left) } else { records_left }
    }

    /// New records from `offset` on need at least one free lock, even if their batch is begun.
    fn room_below_lock_limit(&self, offset: i64) -> i64 {
        let free_locks = lock_limit(self.planned_start_offset, self.config) - offset;
        if free_locks > 0 { self.with_overshoot(free_locks) } else { free_locks }
    }

    /// Adds the records by which the request's mode may exceed a limit to reach the end of a batch.
    fn with_overshoot(&self, room: i64) -> i64 {
        match self.request.mode {
            AcquireMode::BatchOptimized => room + MAX_BATCH_OVERSHOOT,
            AcquireMode::RecordLimit => room,
        }
    }
}
