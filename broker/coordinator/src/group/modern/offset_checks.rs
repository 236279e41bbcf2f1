//! Checks the member and the epoch of requests that commit or fetch the offsets of a consumer or streams group.

use kafka_protocol::ResponseError;

use super::{CurrentAssignment, ModernGroup, Protocol};
use crate::group::member::MemberIdentity;
use crate::group::offsets::TopicPartition;
use crate::group::records::OffsetCommitValue;

impl<P: Protocol> ModernGroup<P> {
    /// Checks that the client may commit offsets. `identity.generation` is its member epoch.
    ///
    /// A tool sends a negative epoch, and may commit if the group has no members. A member may use an earlier epoch for
    /// partitions that it has owned since that epoch. Without this rule, each new group epoch would abort all
    /// transactions in progress.
    ///
    /// For example, a member in epoch 7 got partition 0 in epoch 3, and partition 1 in epoch 7. A commit with epoch 5 is
    /// accepted if it has only partition 0.
    pub(in crate::group) fn check_commit(
        &self,
        identity: &MemberIdentity,
        offsets: &[(TopicPartition, OffsetCommitValue)],
    ) -> Result<(), ResponseError> {
        let commit_epoch = identity.generation;
        let is_from_tool = commit_epoch < 0;
        if is_from_tool && self.members.is_empty() {
            return Ok(());
        }

        let current = &self.members.get(&identity.member).ok_or(ResponseError::UnknownMemberId)?.current;
        if commit_epoch < current.epoch && self.has_owned_all_since(current, offsets, commit_epoch) {
            return Ok(());
        }
        self.check_epoch_of_member(&identity.member, commit_epoch)
    }

    /// Whether a member got the partitions of all these offsets in `earlier_epoch` or before, and still has them.
    fn has_owned_all_since(
        &self,
        current: &CurrentAssignment<P::Key>,
        offsets: &[(TopicPartition, OffsetCommitValue)],
        earlier_epoch: i32,
    ) -> bool {
        offsets.iter().all(|((topic, partition), offset)| {
            // Assignments are not keyed by topic name, but by topic id or by the subtopology that reads the topic.
            let Some(key) = self.protocol.key_of(topic, offset) else { return false };
            // For a partition that the member lacks, this is its current epoch, which fails the comparison.
            let assigned_epoch = current.epoch_of(key, *partition);
            assigned_epoch <= earlier_epoch
        })
    }

    /// Checks that a client may fetch offsets. A tool, which sends neither a member id nor an epoch, always may.
    pub(in crate::group) fn check_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), ResponseError> {
        if member.is_none() && epoch < 0 {
            return Ok(());
        }
        self.check_epoch_of_member(member.unwrap_or_default(), epoch)
    }

    /// Checks the epoch of an offset request, which has to match exactly. A heartbeat may also have the previous one.
    fn check_epoch_of_member(&self, member: &str, epoch: i32) -> Result<(), ResponseError> {
        let member = self.members.get(member).ok_or(ResponseError::UnknownMemberId)?;
        if member.current.epoch == epoch {
            return Ok(());
        }
        Err(if member.is_classic() { ResponseError::IllegalGeneration } else { ResponseError::StaleMemberEpoch })
    }

    /// Whether the member exists and identifies itself by a member epoch. A classic member sends a generation instead.
    pub(in crate::group) fn uses_member_epochs(&self, member: &str) -> bool {
        self.members.get(member).is_some_and(|member| !member.is_classic())
    }
}
