//! [`SharePartition`]: loading and storing, locks that end without an acknowledgement, dead letters, and counters.

use std::ops::Range;
use std::time::{Duration, Instant};

use lockgate_catalog::share_config::RedeliveryBackoff;

use crate::state::snapshot::{DeadLetterCause, Snapshot, StoredRange, StoredState};
use crate::state::window::{Delivery, FirstDelivery, Span, State, Window, len};

/// The group's configs. They are passed to each call, so a change applies at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryConfig {
    /// How long a member holds a record: `share.record.lock.duration.ms`.
    pub lock_duration: Duration,
    /// How often a record is delivered at most: `share.delivery.count.limit`.
    pub delivery_limit: i16,
    /// `share.partition.max.record.locks`: how far beyond the start offset records are delivered.
    pub max_record_locks: i32,
    /// Whether members may renew their locks: `share.renew.acknowledge.enable`.
    pub renewal: bool,
    pub backoff: RedeliveryBackoff,
    /// Whether the group has a dead letter topic.
    pub dead_letters: bool,
}

/// Numbers of records since the last [`SharePartition::take_counters`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Deliveries after a record's first.
    pub redelivered: u64,
    pub accepted: u64,
    pub rejected: u64,
    /// Records whose last delivery ended without acceptance or rejection.
    pub exhausted: u64,
    pub lock_timeouts: u64,
    /// Rejected and exhausted records that were finished without waiting for a dead letter to be stored.
    pub discarded: u64,
}

/// The open records at one moment: those that were delivered and are not finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gauges {
    /// Records that members hold.
    pub in_flight: u64,
    pub delayed: u64,
    pub awaiting_dead_letter: u64,
    /// The earliest first delivery of an open record. For records of a snapshot, when it was loaded.
    pub oldest_open: Option<Instant>,
}

/// Records that wait for their dead letters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterRange {
    pub offsets: Range<i64>,
    pub delivery_count: i16,
    pub cause: DeadLetterCause,
}

/// The delivery state of one partition in one share group.
#[derive(Debug)]
pub struct SharePartition {
    pub(crate) window: Window,
    /// Whether the snapshot may have changed since the last [`Self::take_change`].
    pub(crate) is_changed: bool,
    /// `None` stands for all zeros. The counters are boxed, so that idle partitions need no memory for them.
    pub(crate) counters: Option<Box<Counters>>,
}

impl SharePartition {
    /// Restores the state from its snapshot.
    ///
    /// States of offsets beyond the log's end are dropped, because other records will get these offsets. A start offset beyond
    /// it is kept, as in Kafka: delivery begins when the log reaches it.
    pub fn new(snapshot: &Snapshot, log_offsets: Range<i64>, now: Instant) -> Self {
        let spans = snapshot
            .ranges()
            .iter()
            .take_while(|range| range.offsets.start < log_offsets.end)
            .map(|range| restore_span(range, log_offsets.end, now));
        let exceeds_log = snapshot.ranges().last().is_some_and(|range| range.offsets.end > log_offsets.end);
        let window = Window::new(snapshot.start_offset(), spans);

        let mut partition = Self { window, is_changed: exceeds_log, counters: None };
        partition.advance_log_start(log_offsets.start);
        partition
    }

    /// The state to store. Locks are not stored, so an acquired record is stored as available. As in Kafka, its delivery count
    /// then leaves out the delivery that is in progress.
    pub fn snapshot(&self) -> Snapshot {
        let ranges = self.window.spans().iter().map(|Span { offsets, delivery }| {
            let (state, delivery_count) = match delivery.state {
                State::Available | State::Delayed { .. } => (StoredState::Available, delivery.count),
                State::Acquired { .. } => (StoredState::Available, delivery.count - 1),
                State::AwaitingDeadLetter(cause) => (StoredState::AwaitingDeadLetter(cause), delivery.count),
                State::Finished => (StoredState::Finished, 0),
            };
            StoredRange { offsets: offsets.clone(), state, delivery_count }
        });
        Snapshot::new(self.window.start(), ranges)
    }

    /// Returns whether the snapshot may have changed since the last call, and resets that flag.
    pub fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.is_changed)
    }

    pub fn start_offset(&self) -> i64 {
        self.window.start()
    }

    /// Finishes all records below the log's start offset, in any state. Their acknowledgements still succeed.
    pub fn advance_log_start(&mut self, log_start: i64) {
        if log_start <= self.window.start() {
            return;
        }

        self.window.extend_to(log_start);
        self.window.change_range(self.window.start()..log_start, |span| {
            if matches!(span.delivery.state, State::AwaitingDeadLetter(_)) {
                self.counters.get_or_insert_default().discarded += len(&span.offsets) as u64;
            }
            span.delivery = Delivery::FINISHED;
        });
        self.is_changed = true;
    }

    /// When the next lock or delay ends.
    pub fn next_timeout(&self, config: &DeliveryConfig) -> Option<Instant> {
        let timeouts = self.window.spans().iter().filter_map(|span| match span.delivery.state {
            State::Acquired { until, .. } => Some(until),
            State::Delayed { .. } => delay_end(&span.delivery, config),
            State::Available | State::AwaitingDeadLetter(_) | State::Finished => None,
        });
        timeouts.min()
    }

    /// Releases the records whose locks have timed out, and makes those available whose delays have ended.
    pub fn expire(&mut self, config: &DeliveryConfig, now: Instant) {
        let timed_out_records = self.release_if(config, now, |delivery| delivery.has_timed_out(now));
        self.counters.get_or_insert_default().lock_timeouts += timed_out_records;

        let ended_delays = self.offsets_where(|delivery| delay_end(delivery, config).is_some_and(|end| end <= now));
        if !ended_delays.is_empty() {
            self.window.change(&ended_delays, |span, ()| span.delivery.state = State::Available);
        }
    }

    /// Releases the records of a member whose session has ended, and returns their number. This counts as a failed delivery.
    pub fn release_member(&mut self, member: &str, config: &DeliveryConfig, now: Instant) -> u64 {
        self.release_if(config, now, |delivery| delivery.is_held_by(member))
    }

    /// Returns the offsets of the matching spans, as changes for [`Window::change`] that need no value.
    fn offsets_where(&self, applies: impl Fn(&Delivery) -> bool) -> Vec<(Range<i64>, ())> {
        self.window
            .spans()
            .iter()
            .filter(|span| applies(&span.delivery))
            .map(|span| (span.offsets.clone(), ()))
            .collect()
    }

    /// Releases the matching records, and returns their number.
    fn release_if(&mut self, config: &DeliveryConfig, now: Instant, applies: impl Fn(&Delivery) -> bool) -> u64 {
        let changes = self.offsets_where(applies);
        if !changes.is_empty() {
            self.window.change(&changes, |span, ()| release(span, config, self.counters.get_or_insert_default(), now));
            self.is_changed = true;
        }
        changes.iter().map(|(offsets, ())| len(offsets) as u64).sum()
    }

    /// The records that wait for their dead letters, in ascending order. They stay here until [`archive`](Self::archive).
    pub fn dead_letters(&self) -> impl Iterator<Item = DeadLetterRange> {
        self.window.spans().iter().filter_map(|Span { offsets, delivery }| match delivery.state {
            State::AwaitingDeadLetter(cause) => {
                Some(DeadLetterRange { offsets: offsets.clone(), delivery_count: delivery.count, cause })
            }
            _ => None,
        })
    }

    /// Finishes the records among `offsets` that wait for their dead letters, once those are stored.
    pub fn archive(&mut self, offsets: Range<i64>) {
        self.finish_waiting(offsets);
    }

    /// Finishes records as [`archive`](Self::archive) does, but for those that get no dead letters after all.
    pub fn discard(&mut self, offsets: Range<i64>) {
        let record_count = self.finish_waiting(offsets);
        self.counters.get_or_insert_default().discarded += record_count;
    }

    /// Finishes the records among `offsets` that wait for their dead letters, and returns their number.
    fn finish_waiting(&mut self, offsets: Range<i64>) -> u64 {
        let mut record_count = 0;
        self.window.change_range(offsets, |span| {
            if matches!(span.delivery.state, State::AwaitingDeadLetter(_)) {
                span.delivery = Delivery::FINISHED;
                record_count += len(&span.offsets) as u64;
            }
        });

        if record_count > 0 {
            self.is_changed = true;
        }
        record_count
    }

    /// Whether no record is locked, delayed or waits for a dead letter, so that nothing happens without a request.
    pub fn is_idle(&self) -> bool {
        self.window.spans().iter().all(|span| matches!(span.delivery.state, State::Available | State::Finished))
    }

    pub fn gauges(&self) -> Gauges {
        let mut gauges = Gauges::default();
        for Span { offsets, delivery } in self.window.spans() {
            match delivery.state {
                State::Acquired { .. } => gauges.in_flight += len(offsets) as u64,
                State::Delayed { .. } => gauges.delayed += len(offsets) as u64,
                State::AwaitingDeadLetter(_) => gauges.awaiting_dead_letter += len(offsets) as u64,
                State::Available | State::Finished => {}
            }
            if let Some(first) = &delivery.first_delivery
                && gauges.oldest_open.is_none_or(|oldest| first.at < oldest)
            {
                gauges.oldest_open = Some(first.at);
            }
        }
        gauges
    }

    pub fn take_counters(&mut self) -> Counters {
        self.counters.take().map(|counters| *counters).unwrap_or_default()
    }
}

/// Turns a stored range into a span that ends at `log_end` at the latest.
fn restore_span(range: &StoredRange, log_end: i64, now: Instant) -> Span {
    let offsets = range.offsets.start..range.offsets.end.min(log_end);
    let count = range.delivery_count;
    let first_delivery = Some(FirstDelivery { offsets: offsets.clone(), at: now });

    let delivery = match range.state {
        StoredState::Finished => Delivery::FINISHED,
        StoredState::Available if count == 0 => Delivery::NEW,
        StoredState::Available => Delivery { state: State::Available, count, first_delivery },
        StoredState::AwaitingDeadLetter(cause) => {
            Delivery { state: State::AwaitingDeadLetter(cause), count, first_delivery }
        }
    };
    Span { offsets, delivery }
}

/// When delayed records become available again. `None` in any other state.
fn delay_end(delivery: &Delivery, config: &DeliveryConfig) -> Option<Instant> {
    let State::Delayed { since } = delivery.state else { return None };
    Some(since + config.backoff.after(delivery.count))
}

/// Ends a delivery that was neither accepted nor rejected.
pub(crate) fn release(span: &mut Span, config: &DeliveryConfig, counters: &mut Counters, now: Instant) {
    if span.delivery.count < config.delivery_limit {
        span.delivery.state =
            if config.backoff.first.is_zero() { State::Available } else { State::Delayed { since: now } };
    } else {
        counters.exhausted += len(&span.offsets) as u64;
        give_up(span, DeadLetterCause::DeliveryLimit, config, counters);
    }
}

/// Stops delivering records that were rejected or have reached the delivery limit. They get dead letters, or else are discarded.
pub(crate) fn give_up(span: &mut Span, cause: DeadLetterCause, config: &DeliveryConfig, counters: &mut Counters) {
    if config.dead_letters {
        span.delivery.state = State::AwaitingDeadLetter(cause);
    } else {
        counters.discarded += len(&span.offsets) as u64;
        span.delivery = Delivery::FINISHED;
    }
}
