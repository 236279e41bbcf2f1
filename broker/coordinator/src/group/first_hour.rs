//! Tells a group that was used only briefly from one that has committed for more than an hour, even after a failover.
//!
//! A commit in a group's first hour is marked with its second in that hour. A commit without a mark makes the group
//! long-lived. Offsets that a mirror has copied show no use of the group here.

use std::num::NonZeroU16;

use super::mirrored::COPIED_COMMIT_TIMESTAMP;
use super::offsets::GroupOffsets;
use super::records::OffsetCommitValue;

pub(super) const HOUR_SECONDS: u16 = 3_600;

impl GroupOffsets {
    /// Returns the mark for a commit at this time, counted from 1, or `None` if the group's first hour is over.
    pub(super) fn second_of_first_hour(&self, commit_ms: i64) -> Option<NonZeroU16> {
        let Some(earlier_commit) = self.iter().next() else {
            return Some(NonZeroU16::MIN);
        };

        // The new mark is that of any earlier commit plus the seconds since. If that commit has no mark, or the sum
        // overflows, the hour is over.
        let seconds_since = (commit_ms / 1_000 - earlier_commit.value.commit_timestamp / 1_000).max(0);
        let seconds_since = u16::try_from(seconds_since).ok()?;
        let earlier_second = earlier_commit.value.second_of_first_hour?;
        let second = earlier_second.checked_add(seconds_since)?;
        if second.get() <= HOUR_SECONDS { Some(second) } else { None }
    }

    /// Whether the group has offsets, and committed none of them after its first hour.
    pub(super) fn are_all_of_first_hour(&self) -> bool {
        let is_early = |value: &OffsetCommitValue| {
            value.second_of_first_hour.is_some() || value.commit_timestamp == COPIED_COMMIT_TIMESTAMP
        };
        self.iter().next().is_some() && self.iter().all(|stored| is_early(stored.value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_short_lived_after(commits_ms: impl IntoIterator<Item = i64>) -> bool {
        let mut offsets = GroupOffsets::default();
        for (number, commit_timestamp) in commits_ms.into_iter().enumerate() {
            let value = OffsetCommitValue {
                offset: 0,
                leader_epoch: -1,
                metadata: "".into(),
                commit_timestamp,
                expire_timestamp: None,
                second_of_first_hour: match commit_timestamp {
                    COPIED_COMMIT_TIMESTAMP => None,
                    _ => offsets.second_of_first_hour(commit_timestamp),
                },
                topic_id: None,
            };
            offsets.apply(vec![(("t".into(), number as i32 % 2), value)]);
        }
        offsets.are_all_of_first_hour()
    }

    #[test]
    fn group_has_lasted_when_its_commits_span_an_hour() {
        assert!(is_short_lived_after([5]));
        assert!(is_short_lived_after((1..3_590_000).step_by(300)));
        assert!(!is_short_lived_after((1..3_610_000).step_by(300)));
        assert!(!is_short_lived_after([5, 86_400_000]), "a nightly job");
        assert!(
            is_short_lived_after([86_400_000, COPIED_COMMIT_TIMESTAMP])
                && !is_short_lived_after([5, 86_400_000, COPIED_COMMIT_TIMESTAMP])
        );
        assert!(!is_short_lived_after([]), "it has no offsets");
    }
}
