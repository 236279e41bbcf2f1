//! Types for time in the cluster's state machine, which reads no clock itself: its caller passes the values in.

use std::ops::Add;

use super::timing::OPERATION_REQUESTS;

/// A machine's monotonic clock (ms). It should continue while the machine is suspended, as `CLOCK_BOOTTIME` does on
/// Linux. Otherwise the wall clock shows the suspension.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MonotonicTime(u64);

/// Time during which this process was running (ms since its start). It hardly advances during a pause of the process or
/// a jump of the monotonic clock, so that a paused broker does not consider all others silent. All waits are measured
/// in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ActiveTime(u64);

impl MonotonicTime {
    pub const fn from_millis(ms: u64) -> Self {
        Self(ms)
    }

    pub const fn as_millis(self) -> u64 {
        self.0
    }

    /// Milliseconds since `earlier`, or 0 if that is in the future.
    pub fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    pub fn before(self, ms: u64) -> Self {
        Self(self.0.saturating_sub(ms))
    }
}

impl ActiveTime {
    /// Milliseconds since `earlier`, or 0 if that is in the future.
    pub fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Milliseconds since `other`; negative if that is in the future.
    pub(super) fn minus(self, other: Self) -> i64 {
        signed(self.0).saturating_sub(signed(other.0))
    }
}

impl Add<u64> for ActiveTime {
    type Output = Self;

    fn add(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}

/// A machine's monotonic clock and wall clock, read at the same moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockReading {
    pub monotonic: MonotonicTime,
    /// Milliseconds since 1970.
    pub wall_ms: i64,
}

impl ClockReading {
    /// Milliseconds since `other` on the clock that shows less; negative if that is in the future.
    pub(super) fn minus(self, other: Self) -> i64 {
        let monotonic = signed(self.monotonic.0).saturating_sub(signed(other.monotonic.0));
        monotonic.min(self.wall_ms.saturating_sub(other.wall_ms))
    }

    /// Milliseconds since `earlier` on the clock that shows more.
    pub(super) fn longest_since(self, earlier: Self) -> i64 {
        let monotonic = signed(self.monotonic.since(earlier.monotonic));
        monotonic.max(self.wall_ms.saturating_sub(earlier.wall_ms))
    }

    /// Both clocks `ms` milliseconds later, or earlier if negative.
    pub(super) fn offset(self, ms: i64) -> Self {
        Self {
            monotonic: MonotonicTime(self.monotonic.0.saturating_add_signed(ms)),
            wall_ms: self.wall_ms.saturating_add(ms),
        }
    }
}

/// The time of an event.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    pub(super) now: ClockReading,
    pub(super) active_time: ActiveTime,
    /// The latency of the bucket (ms). A time limit grows by this much for each consecutive request that it has to
    /// cover. Leases are never extended.
    pub(super) bucket_ms: u64,
}

impl Moment {
    /// Extends a time limit by the duration of a few requests to the bucket.
    ///
    /// Limits for a broker's silence are extended too, for two reasons. If a lack of CPU makes the bucket seem slow, it delays
    /// messages as well. And if the bucket really is slow, a needless takeover takes long.
    pub(super) fn with_bucket_latency(&self, limit_ms: u64) -> u64 {
        limit_ms.saturating_add(OPERATION_REQUESTS * self.bucket_ms)
    }
}

/// Assumed time between two events when the process was paused (ms).
const USUAL_GAP_MS: u64 = 100;

/// Measures [`ActiveTime`].
#[derive(Debug)]
pub(super) struct ActiveClock {
    last: MonotonicTime,
    active_time: ActiveTime,
    /// A longer gap between two events counts as `USUAL_GAP_MS`: either the process was paused and could not receive
    /// messages, or the clock has jumped.
    longest_gap_ms: u64,
}

impl ActiveClock {
    pub(super) fn new(now: MonotonicTime, longest_gap_ms: u64) -> Self {
        Self { last: now, active_time: ActiveTime::default(), longest_gap_ms }
    }

    /// Adds the time since the previous call. The caller has to fill in the bucket's latency in the result.
    pub(super) fn advance(&mut self, now: ClockReading) -> Moment {
        let gap_ms = now.monotonic.since(self.last);
        let active_ms = if gap_ms > self.longest_gap_ms { USUAL_GAP_MS } else { gap_ms };
        self.last = self.last.max(now.monotonic);
        self.active_time = self.active_time + active_ms;
        Moment { now, active_time: self.active_time, bucket_ms: 0 }
    }
}

pub(super) fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_time_hardly_advances_during_a_pause() {
        let at = |ms| ClockReading { monotonic: MonotonicTime::from_millis(ms), wall_ms: 0 };
        let mut clock = ActiveClock::new(MonotonicTime::from_millis(1_000), 500);
        assert_eq!(clock.advance(at(1_100)).active_time, ActiveTime(100));
        assert_eq!(clock.advance(at(61_100)).active_time, ActiveTime(200));
        assert_eq!(clock.advance(at(60_000)).active_time, ActiveTime(200));
        assert_eq!(clock.advance(at(61_200)).active_time, ActiveTime(300));
    }
}
