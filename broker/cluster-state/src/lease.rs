//! Leases: how long a broker may serve reads without a new confirmation.

use super::time::{ClockReading, signed};

/// If the wall clock is set back further than this, all leases end (ms). Smaller corrections are normal, and stay
/// within the margin between the end of a lease and the confirmation of the next owner.
pub(super) const MAX_CLOCK_SET_BACK_MS: i64 = 400;

/// For this long after a late lease has arrived, requests wait for the next lease. It also limits each such wait (ms).
pub const LATE_LEASE_MS: u64 = 6_000;

/// Permission to serve reads of a shard, or to rely on the local copy of the catalog, for a limited time.
///
/// It counts from a *proof*: a request to the bucket which shows that no other broker had opened the shard when the
/// request began. For leases that the controller grants, that shard is shard 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    counts_from: ClockReading,
    length_ms: u64,
}

impl Lease {
    pub(super) fn new(counts_from: ClockReading, length_ms: u64) -> Self {
        Self { counts_from, length_ms }
    }

    /// Whether the lease is valid on both the monotonic clock and the wall clock. The monotonic clock alone is not enough,
    /// because it stops on some machines while they are suspended.
    pub fn holds(&self, now: ClockReading) -> bool {
        self.remaining_ms(now) > 0
    }

    /// Remaining time (ms).
    pub fn remaining_ms(&self, now: ClockReading) -> u64 {
        let wall_elapsed_ms = now.wall_ms.saturating_sub(self.counts_from.wall_ms);
        if wall_elapsed_ms < -MAX_CLOCK_SET_BACK_MS {
            // The wall clock can no longer show whether the machine was suspended.
            return 0;
        }

        let wall_remaining_ms = signed(self.length_ms).saturating_sub(wall_elapsed_ms);
        let monotonic_elapsed_ms = now.monotonic.since(self.counts_from.monotonic);
        let monotonic_remaining_ms = self.length_ms.saturating_sub(monotonic_elapsed_ms);
        monotonic_remaining_ms.min(u64::try_from(wall_remaining_ms).unwrap_or(0))
    }

    /// The end of the lease on the monotonic clock.
    fn end_ms(&self) -> u64 {
        self.counts_from.monotonic.as_millis().saturating_add(self.length_ms)
    }

    /// Whether the lease is based on a proof after `moment`.
    pub fn counts_after(&self, moment: ClockReading) -> bool {
        self.counts_from.monotonic > moment.monotonic
    }

    /// The lease with more remaining time. The result is always `Some`, so that it can be assigned in place of `current`.
    pub(super) fn longer(current: Option<Self>, other: Self, now: ClockReading) -> Option<Self> {
        match current {
            Some(current) if current.remaining_ms(now) >= other.remaining_ms(now) => Some(current),
            _ => Some(other),
        }
    }
}

/// A lease that arrived after the previous lease had expired, as on a slow bucket.
///
/// A late lease may already have expired when it arrives. It still shows that no other broker served the shard before the
/// lease's end, so requests that had arrived by then can be answered. This resembles Raft's ReadIndex, in which a read
/// waits for the next confirmation of the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LateLease {
    lease: Lease,
    received: ClockReading,
}

impl LateLease {
    /// Stores `lease` in `newest` if it ends later and its proof is recent. The age is checked because a controller without
    /// new proofs keeps repeating its last one.
    pub(super) fn update(newest: &mut Option<Self>, lease: Lease, received: ClockReading) {
        let is_recent = received.longest_since(lease.counts_from) < LATE_LEASE_MS as i64;
        let ends_later = newest.is_none_or(|newest| lease.end_ms() > newest.lease.end_ms());
        if is_recent && ends_later {
            *newest = Some(Self { lease, received });
        }
    }

    /// Whether this lease arrived recently. If so, more late leases are expected, and requests should wait for them.
    pub(super) fn is_recent(&self, now: ClockReading) -> bool {
        now.longest_since(self.received) < LATE_LEASE_MS as i64
    }

    /// Whether this lease allows the answer to a request that arrived at `request_arrival`.
    pub fn covers(&self, request_arrival: ClockReading) -> bool {
        // Only a request that was already waiting for the lease counts. For a later request, a wall clock that was set back
        // could make the expired lease look valid.
        let was_waiting = request_arrival.monotonic < self.received.monotonic;
        let arrived_before_lease_end = self.counts_after(request_arrival) || self.lease.holds(request_arrival);
        was_waiting && arrived_before_lease_end
    }

    /// Whether the lease is based on a proof after `moment`.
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
