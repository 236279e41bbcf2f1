//! Decides when a change of the catalog is acknowledged: after all brokers with a lease on it have applied the change.
//!
//! A slow broker delays the acknowledgement by at most `max_wait_ms`. That is safe, because the broker's lease counts from
//! the moment at which it was last up to date, and so has expired by then.

use std::collections::VecDeque;

use super::time::{ActiveTime, Moment};

/// Stands for "never" in the time offsets of answers to heartbeats (ms). A lease that counts from so long ago has expired.
/// The value stays well above the minimum, which leaves room for arithmetic.
pub(super) const NEVER_MS: i64 = i64::MIN / 4;

/// A durable version of the catalog.
#[derive(Clone, Copy, Debug)]
struct Commit {
    version: u64,
    committed_at: ActiveTime,
}

#[derive(Debug)]
pub(super) struct CatalogReplication {
    max_wait_ms: u64,
    /// Until this time, brokers that are unknown to this controller may have leases from the previous one.
    all_registered_at: ActiveTime,
    unacknowledged_commits: VecDeque<Commit>,
    /// No broker has a lease with an older version. `None` until this controller has read the catalog.
    replicated_version: Option<u64>,
    newest_version: u64,
}

impl CatalogReplication {
    pub(super) fn new(at: &Moment, max_wait_ms: u64, has_predecessor: bool) -> Self {
        let all_registered_at = if has_predecessor { at.active_time + max_wait_ms } else { at.active_time };
        Self {
            max_wait_ms,
            all_registered_at,
            unacknowledged_commits: VecDeque::new(),
            replicated_version: None,
            newest_version: 0,
        }
    }

    /// Adds a durable version. The first one is the version that the controller found when it read the catalog.
    pub(super) fn record_commit(&mut self, at: &Moment, version: u64) {
        if self.replicated_version.is_none() {
            self.replicated_version = Some(version);
            self.newest_version = version;
        } else if version > self.newest_version {
            self.newest_version = version;
            self.unacknowledged_commits.push_back(Commit { version, committed_at: at.active_time });
        }
    }

    /// Returns when a broker with `applied_version` was last up to date, in ms after the arrival of its heartbeat (negative:
    /// before). A broker that lacks an acknowledged version gets [`NEVER_MS`], and thus no lease.
    pub(super) fn up_to_date_offset_ms(&self, at: &Moment, applied_version: u64, heartbeat_arrival: &Moment) -> i64 {
        if self.replicated_version.is_none_or(|replicated| applied_version < replicated) {
            return NEVER_MS;
        }

        let first_missing_commit = self.unacknowledged_commits.iter().find(|commit| commit.version > applied_version);
        let up_to_date_at = match first_missing_commit {
            Some(commit) => commit.committed_at,
            None => at.active_time,
        };
        up_to_date_at.minus(heartbeat_arrival.active_time)
    }

    /// Marks the versions that can be acknowledged now as replicated, and returns the newest of them, if there are any.
    /// `applied_versions` has the versions of all brokers that may have a lease.
    pub(super) fn advance(&mut self, at: &Moment, applied_versions: impl Iterator<Item = u64>) -> Option<u64> {
        let applied_by_all = if at.active_time >= self.all_registered_at {
            // If no broker has a lease, no version has to wait.
            applied_versions.min().unwrap_or(u64::MAX)
        } else {
            // A broker that has not registered yet may have a lease, and may have applied nothing.
            0
        };

        let mut last_acknowledged = None;
        while let Some(&commit) = self.unacknowledged_commits.front() {
            let is_applied_by_all = commit.version <= applied_by_all;
            let has_timed_out = at.active_time.since(commit.committed_at) >= self.max_wait_ms;
            let may_acknowledge = is_applied_by_all || has_timed_out;
            if !may_acknowledge {
                break;
            }

            self.unacknowledged_commits.pop_front();
            last_acknowledged = Some(commit.version);
        }

        let newest_version = last_acknowledged?;
        debug_assert!(
            self.replicated_version.is_none_or(|replicated| newest_version > replicated),
            "the replicated catalog version only increases"
        );
        self.replicated_version = Some(newest_version);
        Some(newest_version)
    }
}

#[cfg(test)]
mod tests {
    use super::super::time::{ActiveClock, ClockReading, MonotonicTime};
    use super::*;

    const MAX_WAIT_MS: u64 = 5_000;

    fn of_first_controller(at: &Moment) -> CatalogReplication {
        let has_predecessor = false;
        CatalogReplication::new(at, MAX_WAIT_MS, has_predecessor)
    }

    fn moments() -> impl FnMut(u64) -> Moment {
        let mut clock = ActiveClock::new(MonotonicTime::default(), u64::MAX);
        move |ms| clock.advance(ClockReading { monotonic: MonotonicTime::from_millis(ms), wall_ms: 0 })
    }

    #[test]
    fn version_is_replicated_when_all_applied_it_or_time_is_over() {
        let mut at = moments();
        let mut replication = of_first_controller(&at(0));
        replication.record_commit(&at(0), 0);
        replication.record_commit(&at(100), 7);
        assert_eq!(replication.advance(&at(200), [7, 6].into_iter()), None);
        assert_eq!(replication.advance(&at(300), [7, 7].into_iter()), Some(7));
        assert_eq!(replication.advance(&at(400), [7, 7].into_iter()), None);
        replication.record_commit(&at(500), 8);
        assert_eq!(replication.advance(&at(5_499), [7].into_iter()), None);
        assert_eq!(replication.advance(&at(5_500), [7].into_iter()), Some(8));
    }

    #[test]
    fn lease_of_slow_broker_counts_from_last_current_version() {
        let mut at = moments();
        let mut replication = of_first_controller(&at(0));
        replication.record_commit(&at(0), 0);
        replication.record_commit(&at(100), 1);
        let received = at(600);
        assert_eq!(replication.up_to_date_offset_ms(&at(600), 1, &received), 0);
        assert_eq!(replication.up_to_date_offset_ms(&at(600), 0, &received), -500);
        assert_eq!(replication.advance(&at(5_100), [0].into_iter()), Some(1));
        assert_eq!(replication.up_to_date_offset_ms(&at(5_600), 0, &received), NEVER_MS, "version 1 was acknowledged");
        assert_eq!(replication.up_to_date_offset_ms(&at(5_600), 1, &received), 5_000);
    }

    #[test]
    fn no_lease_before_controller_has_read_the_catalog() {
        let mut at = moments();
        let mut replication = of_first_controller(&at(0));
        let received = at(100);
        assert_eq!(replication.up_to_date_offset_ms(&at(100), 9, &received), NEVER_MS);
        replication.record_commit(&at(200), 9);
        assert_eq!(replication.up_to_date_offset_ms(&at(200), 8, &received), NEVER_MS);
        assert_eq!(replication.up_to_date_offset_ms(&at(200), 9, &received), 100);
    }

    #[test]
    fn new_controller_waits_for_unknown_brokers() {
        let has_predecessor = true;
        let mut at = moments();
        let mut replication = CatalogReplication::new(&at(0), MAX_WAIT_MS, has_predecessor);
        replication.record_commit(&at(0), 0);
        replication.record_commit(&at(100), 1);
        assert_eq!(replication.advance(&at(4_999), [1].into_iter()), None);
        assert_eq!(replication.advance(&at(5_000), [1].into_iter()), Some(1));
    }
}
