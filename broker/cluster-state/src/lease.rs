//! A lease: how long a broker may serve reads without a new confirmation.
//!
//! A lease counts from a *proof*: a request to the bucket which shows that no other broker had opened a shard when the
//! request began. On a slow bucket, a lease can be *late*: it arrives only after the previous one has expired.

use super::time::{ClockReading, signed};

/// If the wall clock is set back further than this, all leases end (ms). Smaller corrections are normal, and stay
/// within the margin between the end of a lease and the confirmation of the next owner.
pub(super) const SET_BACK_MS: i64 = 400;

/// Requests wait for leases while a late one has arrived within this time, and at most this long (ms).
pub const LATE_LEASE_MS: u64 = 6_000;

/// Permission for a limited time, which counts from the proof that it is based on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The time from which the lease counts.
    proven: ClockReading,
    length_ms: u64,
}

impl Lease {
    pub(super) fn new(proven: ClockReading, length_ms: u64) -> Self {
        Self { proven, length_ms }
    }

    /// Whether the lease is valid on both clocks. The monotonic clock of some machines stops while they are suspended.
    pub fn holds(&self, now: ClockReading) -> bool {
        self.remaining_ms(now) > 0
    }

    /// Remaining time (ms).
    pub fn remaining_ms(&self, now: ClockReading) -> u64 {
        let wall_elapsed = now.wall_ms.saturating_sub(self.proven.wall_ms);
        if wall_elapsed < -SET_BACK_MS {
            // The wall clock can no longer show whether the machine was suspended.
            return 0;
        }

        let by_wall_clock = u64::try_from(signed(self.length_ms).saturating_sub(wall_elapsed)).unwrap_or(0);
        let by_monotonic_clock = self.length_ms.saturating_sub(now.monotonic.since(self.proven.monotonic));
        by_monotonic_clock.min(by_wall_clock)
    }

    /// Whether the lease is based on a proof after `moment`.
    pub fn counts_after(&self, moment: ClockReading) -> bool {
        self.proven.monotonic > moment.monotonic
    }

    /// The lease with more remaining time.
    pub(super) fn longer(current: Option<Self>, other: Self, now: ClockReading) -> Option<Self> {
        match current {
            Some(current) if current.remaining_ms(now) >= other.remaining_ms(now) => Some(current),
            _ => Some(other),
        }
    }
}

/// The newest lease that arrived after the one before it had expired, as on a slow bucket. It may have expired itself.
///
/// It still shows that no other broker served the shard before its end, so requests that had arrived by then can be
/// answered. This is Raft's ReadIndex, with a wait that is shorter by the length of the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LateLease {
    lease: Lease,
    received: ClockReading,
}

impl LateLease {
    /// Stores `lease` in `newest` if it ends later and its proof is recent. The age is checked because a controller without
    /// new proofs keeps repeating its last one.
    pub(super) fn update(newest: &mut Option<Self>, lease: Lease, received: ClockReading) {
        let end = |lease: Lease| lease.proven.monotonic.as_millis().saturating_add(lease.length_ms);
        let is_recent = received.longest_since(lease.proven) < LATE_LEASE_MS as i64;
        if is_recent && newest.is_none_or(|newest| end(lease) > end(newest.lease)) {
            *newest = Some(Self { lease, received });
        }
    }

    /// Whether more late leases are expected, so that it is worth waiting.
    pub(super) fn is_recent(&self, now: ClockReading) -> bool {
        now.longest_since(self.received) < LATE_LEASE_MS as i64
    }

    /// Whether a request may be answered that arrived at `arrived`. It has to be older than the lease's arrival: for a
    /// later request, a wall clock that was set back could make the lease valid again.
    pub fn covers(&self, arrived: ClockReading) -> bool {
        self.received.monotonic > arrived.monotonic && (self.counts_after(arrived) || self.lease.holds(arrived))
    }

    pub fn counts_after(&self, moment: ClockReading) -> bool {
        self.lease.counts_after(moment)
    }
}

#[cfg(test)]
mod tests {
    use super::super::time::MonotonicTime;
    use super::*;

    fn at(monotonic: u64, wall_ms: i64) -> ClockReading {
        ClockReading { monotonic: MonotonicTime::from_millis(monotonic), wall_ms }
    }

    #[test]
    fn late_lease_covers_requests_that_arrived_before_its_end() {
        let mut late = None;
        LateLease::update(&mut late, Lease::new(at(1_000, 1_000), 50), at(3_000, 3_000));
        LateLease::update(&mut late, Lease::new(at(1_000, 1_000), 50), at(4_000, 4_000));
        let late = late.expect("recent");
        assert!(late.covers(at(1, 1)) && late.covers(at(1_049, 1_049)));
        assert!(!late.covers(at(1_050, 1_050)));
        assert!(!late.covers(at(1_001, 2_900)), "the machine was suspended");
        assert!(!late.is_recent(at(9_000, 9_000)), "a repetition is no sign of more");
    }

    #[test]
    fn lease_ends_by_either_clock() {
        let lease = Lease::new(at(100, 1_000), 50);
        assert!(lease.holds(at(149, 1_049)));
        assert!(!lease.holds(at(150, 1_000)), "the wall clock was set back a little");
        assert!(!lease.holds(at(101, -1)), "the wall clock was set back too far");
        assert!(!lease.holds(at(100, 61_000)), "the machine was suspended, and its monotonic clock with it");
        assert_eq!(lease.remaining_ms(at(120, i64::MAX)), 0);
        assert_eq!(lease.remaining_ms(at(120, i64::MIN)), 0);
        assert_eq!(lease.remaining_ms(at(120, 990)), 30);
    }
}
