//! The members of consumer and streams groups: their metadata, current assignments and deadlines.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Partitions;
use crate::group::causes::MemberClient;

pub(in crate::group) const JOIN_GROUP_EPOCH: i32 = 0;
pub(in crate::group) const LEAVE_GROUP_EPOCH: i32 = -1;
/// The epoch with which a static member leaves temporarily. It keeps its partitions until its session expires.
pub(in crate::group) const LEAVE_GROUP_STATIC_MEMBER_EPOCH: i32 = -2;

/// How far a member has come towards its target assignment. The numbers are Kafka's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::group) enum MemberState {
    /// Has its target assignment for its epoch.
    #[default]
    Stable = 1,
    /// Has to revoke partitions and report that.
    UnrevokedPartitions = 2,
    /// Waits for partitions that other members have not revoked yet.
    UnreleasedPartitions = 3,
    /// A newer version has stored a state that this one does not know.
    Unknown = 127,
}

impl MemberState {
    pub(in crate::group) fn from_number(number: i8) -> Self {
        match number {
            1 => Self::Stable,
            2 => Self::UnrevokedPartitions,
            3 => Self::UnreleasedPartitions,
            _ => Self::Unknown,
        }
    }
}

/// The partitions and epochs of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct CurrentAssignment<K> {
    pub(in crate::group) epoch: i32,
    /// This epoch is accepted as well, in case the member did not receive the last response.
    pub(in crate::group) previous_epoch: i32,
    pub(in crate::group) state: MemberState,
    pub(in crate::group) assigned: Partitions<K>,
    /// The member has to give these up. It owns them until it no longer reports them.
    pub(in crate::group) revoking: Partitions<K>,
    /// The epochs in which the member got its partitions (KIP-1251), if they are earlier than `epoch`.
    pub(in crate::group) assignment_epochs: AssignmentEpochs<K>,
}

/// The epoch in which a member got each partition, by key and partition index.
pub(in crate::group) type AssignmentEpochs<K> = BTreeMap<(K, i32), i32>;

impl<K: Clone + Ord> CurrentAssignment<K> {
    /// The partitions that the member owns, including those that it has to revoke.
    pub(in crate::group) fn owned(&self) -> impl Iterator<Item = (K, i32)> {
        self.assigned.partitions().chain(self.revoking.partitions())
    }

    /// Returns the epoch since which the member has had a partition, or its current epoch if it does not have it.
    pub(in crate::group) fn epoch_of(&self, key: K, partition: i32) -> i32 {
        self.assignment_epochs.get(&(key, partition)).copied().unwrap_or(self.epoch)
    }
}

/// The ids, subscription and settings that a member sends in its requests.
pub(in crate::group) trait Metadata: Clone + Debug + Default + PartialEq {
    fn instance(&self) -> Option<&Arc<str>>;
    fn client(&self) -> MemberClient<'_>;
    fn rebalance_timeout(&self) -> Duration;
    /// Only members that use the classic protocol have their own session timeout.
    fn classic_session_timeout(&self) -> Option<Duration>;
    /// Approximate size in memory and in the member's record (bytes).
    fn bytes(&self) -> usize;
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct Member<K, M> {
    pub(in crate::group) metadata: M,
    pub(in crate::group) current: CurrentAssignment<K>,
}

impl<K, M: Metadata> Member<K, M> {
    pub(in crate::group) fn is_classic(&self) -> bool {
        self.metadata.classic_session_timeout().is_some()
    }

    pub(in crate::group) fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.current.state == MemberState::Stable && self.current.epoch == epoch
    }

    pub(in crate::group) fn session_timeout(&self, group_timeout: Duration) -> Duration {
        self.metadata.classic_session_timeout().unwrap_or(group_timeout)
    }
}

/// A member is removed when one of these deadlines passes. They are not stored: loading the group starts them again.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::group) struct MemberDeadlines {
    pub(in crate::group) session: Option<Instant>,
    pub(in crate::group) revocation: Option<RevocationDeadline>,
    /// A classic member has to send its next JoinGroup by this time.
    pub(in crate::group) join: Option<Instant>,
    /// A classic member has to send its next SyncGroup by this time.
    pub(in crate::group) sync: Option<Instant>,
}

/// The time by which a member has to revoke partitions. It applies only while the member still has this epoch.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) struct RevocationDeadline {
    pub(super) epoch: i32,
    pub(super) at: Instant,
}

impl MemberDeadlines {
    pub(super) fn revocation_in_epoch(&self, epoch: i32) -> Option<Instant> {
        let deadline = self.revocation?;
        if deadline.epoch == epoch { Some(deadline.at) } else { None }
    }

    pub(in crate::group) fn next(&self) -> Option<Instant> {
        let revocation = self.revocation.map(|deadline| deadline.at);
        [self.session, revocation, self.join, self.sync].into_iter().flatten().min()
    }
}
