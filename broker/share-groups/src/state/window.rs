//! A share partition's *window*: the offsets from the start offset to the last delivered one, kept as *spans* of
//! neighbors in the same state. All offsets before the window are finished, and those after it were never delivered.
//!
//! For example, a member holds the only span, 10..20. Accepting 14..16 cuts it into three: 10..14 is held, 16..20 is held, and
//! 14..16 between them is finished. Accepting 10..14 next moves the start offset to 16, and leaves only the span 16..20.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use crate::state::snapshot::DeadLetterCause;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Available,
    /// A member holds the record's lock until this time.
    Acquired {
        member: Arc<str>,
        until: Instant,
    },
    /// Its last delivery has failed, and the next one waits for the group's backoff.
    Delayed {
        since: Instant,
    },
    /// The record has failed for good, and waits until that is reported in the group's dead letter topic.
    AwaitingDeadLetter(DeadLetterCause),
    /// The record was accepted or archived, or there is no record to deliver.
    Finished,
}

/// The range in which a record was first delivered, and when. After repeated failures, deliveries are limited to a fraction of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FirstDelivery {
    pub offsets: Range<i64>,
    pub at: Instant,
}

/// The state and the delivery history that all offsets of a span have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Delivery {
    pub state: State,
    /// The number of deliveries so far, including one that has not ended.
    pub count: i16,
    /// `None` before the first delivery and when finished.
    pub first_delivery: Option<FirstDelivery>,
}

impl Delivery {
    pub(crate) const NEW: Self = Self { state: State::Available, count: 0, first_delivery: None };
    pub(crate) const FINISHED: Self = Self { state: State::Finished, count: 0, first_delivery: None };

    pub(crate) fn has_timed_out(&self, now: Instant) -> bool {
        matches!(self.state, State::Acquired { until, .. } if until <= now)
    }

    pub(crate) fn is_held_by(&self, holder: &str) -> bool {
        matches!(&self.state, State::Acquired { member, .. } if **member == *holder)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Span {
    pub offsets: Range<i64>,
    pub delivery: Delivery,
}

impl Span {
    /// Cuts the span at `offset` and returns the part from there on, or `None` if the span does not reach that far.
    fn split_off(&mut self, offset: i64) -> Option<Self> {
        if offset >= self.offsets.end {
            return None;
        }
        let after = Self { offsets: offset..self.offsets.end, delivery: self.delivery.clone() };
        self.offsets.end = offset;
        Some(after)
    }
}

pub(crate) fn len(offsets: &Range<i64>) -> i64 {
    offsets.end - offsets.start
}

/// The spans follow each other without gaps from `start` on. The first is not finished, and no two neighbors are equal.
#[derive(Debug)]
pub(crate) struct Window {
    start: i64,
    spans: Vec<Span>,
}

impl Window {
    pub(crate) fn new(start: i64, spans: impl Iterator<Item = Span>) -> Self {
        let mut window = Self { start, spans: Vec::new() };
        for span in spans {
            window.push(span);
        }
        window
    }

    pub(crate) fn start(&self) -> i64 {
        self.start
    }

    /// The offset after the last span.
    pub(crate) fn end(&self) -> i64 {
        self.spans.last().map_or(self.start, |span| span.offsets.end)
    }

    pub(crate) fn spans(&self) -> &[Span] {
        &self.spans
    }

    /// The spans that end after `offset`.
    pub(crate) fn spans_from(&self, offset: i64) -> &[Span] {
        &self.spans[self.spans.partition_point(|span| span.offsets.end <= offset)..]
    }

    /// Adds a span at the end. A finished span at the start moves the start instead, and an equal neighbor is extended.
    fn push(&mut self, span: Span) {
        assert!(span.offsets.start == self.end() && !span.offsets.is_empty(), "spans follow each other without gaps");
        match self.spans.last_mut() {
            None if span.delivery.state == State::Finished => self.start = span.offsets.end,
            Some(last) if last.delivery == span.delivery => last.offsets.end = span.offsets.end,
            _ => self.spans.push(span),
        }
    }

    /// Adds offsets that were never delivered, up to `end`.
    pub(crate) fn extend_to(&mut self, end: i64) {
        if end > self.end() {
            self.push(Span { offsets: self.end()..end, delivery: Delivery::NEW });
        }
    }

    /// Calls `apply` for each part of a span that lies within `offsets`.
    pub(crate) fn change_range(&mut self, offsets: Range<i64>, mut apply: impl FnMut(&mut Span)) {
        self.change(&[(offsets, ())], |span, ()| apply(span));
    }

    /// Calls `apply` for each part of a span that a change covers. A change is a range of offsets, and a value for `apply`.
    ///
    /// The changes are in ascending order and do not overlap; their offsets outside the window are ignored. All are applied in
    /// one pass over the spans, because a request can have a change for each offset.
    pub(crate) fn change<T>(&mut self, changes: &[(Range<i64>, T)], mut apply: impl FnMut(&mut Span, &T)) {
        let mut remaining_changes = changes;
        // The spans are built again. A change in the middle of a span adds two more.
        let capacity = self.spans.len() + 2;
        let old_spans = std::mem::replace(&mut self.spans, Vec::with_capacity(capacity));

        for span in old_spans {
            // The span is cut into parts at the bounds of the changes, from left to right.
            let mut rest = Some(span);
            while let Some(mut part) = rest {
                remaining_changes = changes_from(remaining_changes, part.offsets.start);
                let PartPlan { end, change } = plan_first_part(&part.offsets, remaining_changes);

                rest = part.split_off(end);
                if let Some(change) = change {
                    apply(&mut part, change);
                }
                self.push(part);
            }
        }

        if self.spans.is_empty() {
            // An idle partition keeps no allocation.
            self.spans = Vec::new();
        }
    }
}

/// Where a part of a span ends, and the value of the change that covers it, if one does.
struct PartPlan<'a, T> {
    end: i64,
    change: Option<&'a T>,
}

/// Plans the part of `offsets` up to the next bound of a change. All `changes` end after the start of `offsets`.
fn plan_first_part<'a, T>(offsets: &Range<i64>, changes: &'a [(Range<i64>, T)]) -> PartPlan<'a, T> {
    let Some((changed_offsets, change)) = changes.first() else { return PartPlan { end: offsets.end, change: None } };
    if changed_offsets.start <= offsets.start {
        PartPlan { end: changed_offsets.end.min(offsets.end), change: Some(change) }
    } else {
        PartPlan { end: changed_offsets.start.min(offsets.end), change: None }
    }
}

/// Leaves out the leading changes that end at or before `offset`.
fn changes_from<T>(changes: &[(Range<i64>, T)], offset: i64) -> &[(Range<i64>, T)] {
    let ended_count = changes.iter().take_while(|(offsets, _)| offsets.end <= offset).count();
    &changes[ended_count..]
}
