//! Durations of the cluster protocol, and the relations between them that its safety depends on.

use thiserror::Error;

/// Time between the end of a lease on a shard and the confirmation of the next owner (ms). It covers clocks that run at
/// different speeds, or are set back a little.
const LEASE_MARGIN_MS: u64 = 500;
/// The controller is suspected this much later than another broker, because replacing it affects all of them (ms).
const CONTROLLER_GRACE_MS: u64 = 500;

/// The number of requests to the bucket in a row, with a margin, in a short operation such as reading an epoch.
pub const OPERATION_REQUESTS: u64 = 6;
/// The number of requests to the bucket in a row, with a margin, in the opening of a shard.
pub const OPENING_REQUESTS: u64 = 40;
/// A bucket counts as slow from this latency on (ms). Opening a shard then takes a quarter of a minute.
pub const SLOW_BUCKET_MS: u64 = 500;

/// Durations in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterTiming {
    /// Interval between heartbeats.
    pub heartbeat_ms: u64,
    /// The *failover time*: a broker or controller that was silent for this long counts as failed.
    pub failover_ms: u64,
    /// A broker that was silent for this time is suspected. A value of `failover_ms` or more has no effect.
    pub suspect_after_ms: u64,
    /// After a process was suspected, it is not suspected again for this time.
    pub suspicion_pause_ms: u64,
    /// Length of leases on the catalog. Leases from the controller count from its proof, or from the heartbeat if that
    /// is older.
    pub granted_lease_ms: u64,
    /// Length of the leases on data shards that the controller grants. Each broker reports its value in its heartbeats.
    pub shard_lease_ms: u64,
    /// Length of leases from an owner's own proof. They count from the start of the request to the bucket.
    pub proven_lease_ms: u64,
    /// Time between the opening of a shard and the first acknowledgement, unless the previous owner has stopped. The
    /// previous owner may have a lease from a proof just before.
    pub settle_ms: u64,
    /// Interval between proofs, where they are needed.
    pub proof_interval_ms: u64,
    /// Time for peers to answer whether they hear the controller.
    pub ask_ms: u64,
    /// After a longer gap between two events, the process counts as paused.
    pub longest_gap_ms: u64,
    /// Interval between lists of the controller objects, while the controller does not answer.
    pub list_interval_ms: u64,
    /// Time after which a catalog change is acknowledged, even if a broker has not applied it.
    pub catalog_bound_ms: u64,
    /// A shard is moved when a write waits longer than this to become durable.
    pub undurable_limit_ms: u64,
    /// An order to open a shard goes to another broker when no heartbeat has shown the opening for this time.
    pub order_timeout_ms: u64,
    /// Time between the registration of a broker and the first move to it.
    pub join_delay_ms: u64,
    /// Minimum time between two moves of a shard for balance or because of a stalled store.
    pub move_pause_ms: u64,
    /// Allowed difference between clocks, and allowed jump of a clock.
    pub max_skew_ms: u64,
}

impl Default for ClusterTiming {
    fn default() -> Self {
        Self {
            heartbeat_ms: 500,
            failover_ms: 6_000,
            suspect_after_ms: 3_000,
            suspicion_pause_ms: 30_000,
            granted_lease_ms: 4_500,
            shard_lease_ms: 2_000,
            proven_lease_ms: 1_400,
            settle_ms: 1_500,
            proof_interval_ms: 400,
            ask_ms: 600,
            longest_gap_ms: 500,
            list_interval_ms: 1_000,
            catalog_bound_ms: 5_000,
            undurable_limit_ms: 10_000,
            order_timeout_ms: 20_000,
            join_delay_ms: 3_000,
            move_pause_ms: 30_000,
            max_skew_ms: 60_000,
        }
    }
}

/// Durations with which a broker could serve shards that it no longer owns.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum UnsafeTiming {
    #[error("granted_lease_ms must be below failover_ms and catalog_bound_ms")]
    GrantedLease,
    #[error("shard_lease_ms must not be above granted_lease_ms")]
    ShardLease,
    #[error("proven_lease_ms must be below settle_ms")]
    ProvenLease,
    #[error("longest_gap_ms must be below a quarter of failover_ms")]
    Gap,
}

impl ClusterTiming {
    /// Multiplies the durations that do not depend on how fast the bucket and the scheduler respond.
    pub fn scaled(mut self, factor: f64) -> Result<Self, UnsafeTiming> {
        for duration in [
            &mut self.heartbeat_ms,
            &mut self.failover_ms,
            &mut self.suspicion_pause_ms,
            &mut self.granted_lease_ms,
            &mut self.catalog_bound_ms,
            &mut self.list_interval_ms,
            &mut self.join_delay_ms,
            &mut self.move_pause_ms,
        ] {
            *duration = (*duration as f64 * factor) as u64;
        }

        self.shard_lease_ms = self.shard_lease_ms.min(self.granted_lease_ms);
        self.check()?;
        Ok(self)
    }

    /// How long after a heartbeat the controller has to wait until the resulting leases on shards have surely expired.
    /// `lease_ms` is their length according to the heartbeat.
    pub(super) fn shard_lease_wait_ms(lease_ms: u64) -> u64 {
        lease_ms.saturating_add(LEASE_MARGIN_MS)
    }

    /// A controller that was silent for this time is suspected.
    pub(super) fn suspect_controller_after_ms(&self) -> u64 {
        self.suspect_after_ms.saturating_add(CONTROLLER_GRACE_MS)
    }

    pub fn check(&self) -> Result<(), UnsafeTiming> {
        // A lease has to end before its broker counts as failed, or a catalog change is acknowledged without it.
        if self.granted_lease_ms >= self.failover_ms || self.granted_lease_ms >= self.catalog_bound_ms {
            return Err(UnsafeTiming::GrantedLease);
        }
        if self.shard_lease_ms > self.granted_lease_ms {
            return Err(UnsafeTiming::ShardLease);
        }
        // The previous owner's lease has to end before the new owner acknowledges a write.
        if self.proven_lease_ms >= self.settle_ms {
            return Err(UnsafeTiming::ProvenLease);
        }
        if self.longest_gap_ms.saturating_mul(4) >= self.failover_ms {
            return Err(UnsafeTiming::Gap);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scaled_refuses_unsafe_factors() {
        assert_eq!(ClusterTiming::default().scaled(0.5).map(|timing| timing.failover_ms), Ok(3_000));
        assert_eq!(ClusterTiming::default().scaled(0.1), Err(UnsafeTiming::Gap));
    }

    #[test]
    fn scaled_timing_tolerates_as_much_silence() {
        let timing = ClusterTiming::default().scaled(0.5).expect("safe");
        assert_eq!((timing.suspect_after_ms, timing.shard_lease_ms), (3_000, 2_000));
        let timing = ClusterTiming::default().scaled(0.4).expect("safe");
        assert_eq!(timing.shard_lease_ms, timing.granted_lease_ms);
    }

    #[test]
    fn check_refuses_unsafe_timing() {
        let good = ClusterTiming::default();
        assert_eq!(good.check(), Ok(()));
        let long = ClusterTiming { granted_lease_ms: 6_000, ..good.clone() };
        assert_eq!(long.check(), Err(UnsafeTiming::GrantedLease));
        assert_eq!(ClusterTiming { shard_lease_ms: 4_501, ..good.clone() }.check(), Err(UnsafeTiming::ShardLease));
        assert_eq!(ClusterTiming { settle_ms: 1_400, ..good.clone() }.check(), Err(UnsafeTiming::ProvenLease));
        assert_eq!(ClusterTiming { longest_gap_ms: u64::MAX, ..good }.check(), Err(UnsafeTiming::Gap));
    }
}
