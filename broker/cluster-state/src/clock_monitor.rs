//! Decides whether this broker's wall clock can be trusted, and knows the cluster's time for messages between
//! brokers.
//!
//! The wall clock is *trusted* unless it has jumped, compared with the monotonic clock, or is far from the clock of the
//! bucket. The *cluster's time* is the latest time that any broker has seen.
//!
//! All times are passed in as arguments, so that this can be simulated. Which broker may write never depends on clocks.

use lockgate_common::clock::ClockTooFarAhead;

use super::lease::MAX_CLOCK_SET_BACK_MS;
use super::time::{ClockReading, signed};

#[derive(Clone, Debug)]
pub(super) struct ClockMonitor {
    max_skew_ms: u64,
    last_trusted_reading: ClockReading,
    latest_remote_reading: Option<ClockReading>,
    /// It never goes back (ms since 1970).
    cluster_ms: i64,
    /// Difference between the wall clock and the monotonic clock since `last_trusted_reading` (ms).
    jump_ms: i64,
    /// How far the wall clock was ahead of the bucket's clock at the last comparison (ms).
    ahead_of_store_ms: i64,
}

impl ClockMonitor {
    /// Creates a monitor. `max_skew_ms` limits both the difference between clocks and the jumps of the wall clock.
    pub(super) fn new(now: ClockReading, max_skew_ms: u64) -> Self {
        Self {
            max_skew_ms,
            last_trusted_reading: now,
            latest_remote_reading: None,
            cluster_ms: now.wall_ms,
            jump_ms: 0,
            ahead_of_store_ms: 0,
        }
    }

    /// [Advances](Self::advance) to `now`, and returns the cluster's time (ms since 1970).
    pub(super) fn now_ms(&mut self, now: ClockReading) -> i64 {
        self.advance(now);
        self.cluster_ms
    }

    /// Checks whether the wall clock has jumped, and advances the cluster's time.
    pub(super) fn advance(&mut self, now: ClockReading) {
        let expected_wall_ms = extrapolate(self.last_trusted_reading, now);
        self.jump_ms = now.wall_ms.saturating_sub(expected_wall_ms);
        let own_ms = if self.is_far(self.jump_ms) {
            expected_wall_ms
        } else {
            // Following small corrections keeps them from adding up to a jump.
            self.last_trusted_reading = now;
            now.wall_ms
        };

        let remote_ms = self.latest_remote_reading.map_or(own_ms, |remote| extrapolate(remote, now));
        self.cluster_ms = self.cluster_ms.max(own_ms).max(remote_ms);
    }

    /// Records the time of another broker (ms since 1970), so that the cluster's time does not fall behind it. Fails if that
    /// time is too far ahead of this broker's.
    pub(super) fn observe(&mut self, now: ClockReading, remote_ms: i64) -> Result<(), ClockTooFarAhead> {
        // The earlier of the two times counts, so that a forward jump of the wall clock does not let later times in.
        let own_ms = extrapolate(self.last_trusted_reading, now).min(now.wall_ms);
        let ahead_ms = remote_ms.saturating_sub(own_ms);
        if self.is_far_ahead(ahead_ms) {
            return Err(ClockTooFarAhead { ahead_ms });
        }

        if self.latest_remote_reading.is_none_or(|remote| extrapolate(remote, now) < remote_ms) {
            self.latest_remote_reading = Some(ClockReading { monotonic: now.monotonic, wall_ms: remote_ms });
        }
        Ok(())
    }

    /// Compares the wall clock with the bucket's clock (ms since 1970, the `last_modified` of a new object). If they
    /// agree, the wall clock is trusted again, also after a jump: the clock of a machine that was suspended is right
    /// after its jump.
    pub(super) fn compare_with_store(&mut self, now: ClockReading, store_ms: i64) {
        self.ahead_of_store_ms = now.wall_ms.saturating_sub(store_ms);
        if self.is_far(self.ahead_of_store_ms) {
            return;
        }

        self.last_trusted_reading = now;
        self.jump_ms = 0;

        // If the wall clock was far ahead from the start, so is `cluster_ms`. It may go back in this one case, because a broker
        // with such a clock has led no partitions.
        let last_ahead_ms = self.cluster_ms.saturating_sub(store_ms);
        if self.is_far_ahead(last_ahead_ms) {
            self.cluster_ms = now.wall_ms;
            self.latest_remote_reading = None;
        }
    }

    /// Whether the wall clock can be trusted. If not, the broker gives up its partitions.
    pub(super) fn is_trusted(&self) -> bool {
        !self.is_far(self.jump_ms) && !self.is_far(self.ahead_of_store_ms)
    }

    /// Whether the last check found the wall clock set back. Such a clock cannot show for how long the machine was suspended.
    pub(super) fn was_set_back(&self) -> bool {
        self.jump_ms < -MAX_CLOCK_SET_BACK_MS
    }

    /// How far the cluster's time is ahead of this machine's wall clock (ms).
    pub(super) fn skew_ms(&self, now: ClockReading) -> i64 {
        self.cluster_ms.saturating_sub(now.wall_ms)
    }

    fn is_far_ahead(&self, ahead_ms: i64) -> bool {
        ahead_ms > 0 && self.is_far(ahead_ms)
    }

    /// Whether a difference between two clocks is more than allowed, in either direction.
    fn is_far(&self, difference_ms: i64) -> bool {
        difference_ms.unsigned_abs() > self.max_skew_ms
    }
}

/// The time of an earlier reading, continued with the monotonic clock.
fn extrapolate(reading: ClockReading, now: ClockReading) -> i64 {
    let elapsed_ms = signed(now.monotonic.since(reading.monotonic));
    reading.wall_ms.saturating_add(elapsed_ms)
}

#[cfg(test)]
mod tests {
    use super::super::time::MonotonicTime;
    use super::*;

    const WALL: i64 = 1_700_000_000_000;
    const MAX_SKEW_MS: u64 = 60_000;
    const YEAR: i64 = 365 * 86_400_000;

    fn at(monotonic: u64, jump_ms: i64) -> ClockReading {
        ClockReading { monotonic: MonotonicTime::from_millis(monotonic), wall_ms: WALL + monotonic as i64 + jump_ms }
    }

    fn clock() -> ClockMonitor {
        ClockMonitor::new(at(0, 0), MAX_SKEW_MS)
    }

    #[test]
    fn cluster_time_follows_fastest_clock_and_never_decreases() {
        let mut clock = clock();
        clock.observe(at(0, 0), WALL + 30_000).expect("believed");
        assert_eq!(clock.now_ms(at(1_000, 0)), WALL + 31_000);
        assert_eq!(clock.skew_ms(at(1_000, 0)), 30_000);
        assert_eq!(clock.now_ms(at(1_000, -30_000)), WALL + 31_000);
    }

    #[test]
    fn observe_refuses_time_far_ahead() {
        let mut clock = clock();
        assert_eq!(clock.observe(at(0, 0), WALL + YEAR), Err(ClockTooFarAhead { ahead_ms: YEAR }));
        assert!(clock.observe(at(0, 0), i64::MAX).is_err());
        assert!(clock.observe(at(0, YEAR), WALL + YEAR).is_err(), "a clock that has jumped cannot confirm a time");
        assert_eq!(clock.now_ms(at(0, 0)), WALL);
    }

    #[test]
    fn clock_jump_is_ignored_until_bucket_agrees() {
        for jump in [YEAR, -YEAR, 61_000, -61_000] {
            let mut clock = clock();
            assert_eq!(clock.now_ms(at(10, jump)), WALL + 10);
            assert!(!clock.is_trusted());
            clock.compare_with_store(at(20, jump), WALL + 20);
            assert!(!clock.is_trusted(), "the bucket's clock differs");
            clock.compare_with_store(at(30, jump), WALL + 30 + jump);
            assert!(clock.is_trusted(), "the machine was suspended");
            let told = clock.now_ms(at(40, jump));
            assert!(told >= WALL + 40 + jump, "{told}");
        }
    }

    #[test]
    fn clock_wrong_since_start_is_detected_by_bucket() {
        let mut clock = ClockMonitor::new(at(0, YEAR), MAX_SKEW_MS);
        clock.now_ms(at(0, YEAR));
        assert!(clock.is_trusted());
        clock.compare_with_store(at(0, YEAR), WALL);
        assert!(!clock.is_trusted());
    }
}
