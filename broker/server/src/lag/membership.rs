//! Tells a service that has crashed from a group that was used only briefly.
//!
//! A group is a service once it has had members for an hour. Its commits show that even after a failover, but only if it
//! has committed after its first hour. A consumer of a quiet topic may not, so the coordinator also counts the time.

use std::time::Duration;

use super::ROUND_INTERVAL;

const SERVICE_AFTER: Duration = Duration::from_secs(3_600);

/// For how long this broker has seen a group with members.
#[derive(Clone, Copy, Default)]
pub(super) struct TimeWithMembers(Duration);

impl TimeWithMembers {
    pub(super) fn after_round(self, members: usize) -> Self {
        if members > 0 { Self(self.0 + ROUND_INTERVAL) } else { self }
    }

    /// Whether the group was used only briefly, and has been left.
    pub(super) fn is_abandoned(self, members: usize, are_all_commits_in_one_hour: bool) -> bool {
        members == 0 && are_all_commits_in_one_hour && self.0 < SERVICE_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_MEMBERS: usize = 0;
    const SOME_MEMBERS: usize = 2;
    const COMMITS_WITHIN_ONE_HOUR: bool = true;
    const COMMITS_OVER_HOURS: bool = false;

    #[test]
    fn group_that_has_had_members_for_an_hour_is_not_abandoned() {
        let mut membership = TimeWithMembers::default();
        assert!(!membership.is_abandoned(NO_MEMBERS, COMMITS_OVER_HOURS));
        assert!(!membership.is_abandoned(SOME_MEMBERS, COMMITS_WITHIN_ONE_HOUR));

        for _ in 0..SERVICE_AFTER.as_secs() / ROUND_INTERVAL.as_secs() {
            membership = membership.after_round(NO_MEMBERS);
            assert!(membership.is_abandoned(NO_MEMBERS, COMMITS_WITHIN_ONE_HOUR));
            membership = membership.after_round(SOME_MEMBERS);
        }
        assert!(!membership.after_round(NO_MEMBERS).is_abandoned(NO_MEMBERS, COMMITS_WITHIN_ONE_HOUR));
    }
}
