//! Appends the pending records of consumer and streams groups as one batch, and removes their expired members.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::{GroupError, ModernGroup, Protocol};
use crate::group::changes::EncodedRecord;
use crate::group::classic::ClassicGroup;
use crate::group::consumer::ConsumerProtocol;
use crate::group::coordinator::{GroupCoordinator, GroupEntry};
use crate::group::member::MemberIdentity;
use crate::group::records::OffsetsTopicKey;
use crate::group::state::{CurrentTime, Group, GroupChange, GroupKind};
use crate::group::streams::StreamsProtocol;
use crate::runtime::Requester;

impl ClassicGroup {
    /// The record that deletes the group when it moves to another protocol. `None` if the group was never stored.
    pub(in crate::group) fn tombstone(&self) -> Option<EncodedRecord> {
        if self.generation <= 0 {
            return None;
        }
        let key = OffsetsTopicKey::Group { group: Arc::clone(&self.id) };
        Some((key.encode(), None))
    }
}

impl GroupCoordinator {
    /// Calls `change`, and rolls the group back if that fails or exceeds the memory limit.
    pub(in crate::group) fn change_in_memory<P: Protocol, T>(
        &self,
        requester: &Requester,
        group: &mut ModernGroup<P>,
        change: impl FnOnce(&mut ModernGroup<P>) -> Result<T, GroupError>,
    ) -> Result<T, GroupError> {
        let bytes_before = group.memory_bytes();
        let response = match change(group) {
            Ok(response) => response,
            Err(error) => {
                group.roll_back();
                return Err(error);
            }
        };

        let added_bytes = group.memory_bytes().saturating_sub(bytes_before);
        if !self.memory.room(Some(requester)).fits(added_bytes) {
            group.roll_back();
            return Err(GroupError::memory_limit());
        }
        Ok(response)
    }

    /// Appends records that are already applied. Responses wait for them with `DurabilityWait`.
    pub(in crate::group) fn append_change(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        records: Vec<EncodedRecord>,
        now: CurrentTime,
    ) -> Result<(), ResponseError> {
        if records.is_empty() {
            return Ok(());
        }
        let _receiver = self.write_batch(entry, group, records, GroupChange::AppliedRecords, now)?;
        Ok(())
    }

    /// Appends the group's pending records, or reverts them after an error. If they start a rebalance, records its
    /// cause. Does nothing unless the group has protocol `P`.
    pub(in crate::group) fn append_pending<P: Protocol>(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        now: CurrentTime,
    ) -> Result<(), ResponseError> {
        let Some(modern) = P::group(&mut group.kind) else { return Ok(()) };
        if let Some(cause) = modern.pending_rebalance_cause() {
            self.causes.add(&entry.id, &cause);
        }

        modern.pause_after_slow_assignment(now, Instant::now());
        let records = modern.encoded_pending_records().collect();
        let append_result = self.append_change(entry, group, records, now);

        if let Some(modern) = P::group(&mut group.kind) {
            match append_result {
                Ok(()) => modern.clear_pending(),
                Err(_) => modern.roll_back(),
            }
        }
        append_result
    }

    /// Removes members whose deadlines have passed.
    pub(in crate::group) fn fence_expired_members(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        now: CurrentTime,
    ) {
        let image = self.catalog.image();
        // At most one of these calls has an effect: the one for the group's protocol.
        fence_expired::<ConsumerProtocol>(group, now, |group, ids| {
            self.fence_consumers(entry, group, ids, &image, now)
        });
        fence_expired::<StreamsProtocol>(group, now, |group, ids| {
            if let Some(streams) = StreamsProtocol::group(&mut group.kind) {
                streams.fence(ids, &image);
            }
            self.append_pending::<StreamsProtocol>(entry, group, now)
        });
    }

    /// Checks that a commit request's version suits the member's protocol. `has_member_epoch` is true from OffsetCommit
    /// version 9 and TxnOffsetCommit version 6.
    pub fn check_commit_version(&self, identity: &MemberIdentity, has_member_epoch: bool) -> Result<(), ResponseError> {
        let Some(entry) = self.runtime.partitions.find(&identity.group)? else {
            // Only the newer versions report a member's missing group here. Tools commit with a negative generation.
            let is_member = identity.generation >= 0;
            return if is_member && has_member_epoch { Err(ResponseError::GroupIdNotFound) } else { Ok(()) };
        };

        // This version suits all members, so the group, which may be busy, need not be locked.
        if has_member_epoch {
            return Ok(());
        }

        let group = entry.lock();
        let needs_member_epoch = match &group.kind {
            GroupKind::Classic(_) => false,
            GroupKind::Share(_) => return Err(ResponseError::GroupIdNotFound),
            GroupKind::Consumer(consumer) => consumer.uses_member_epochs(&identity.member),
            GroupKind::Streams(streams) => streams.uses_member_epochs(&identity.member),
        };
        if needs_member_epoch { Err(ResponseError::UnsupportedVersion) } else { Ok(()) }
    }

    /// Checks that a member may fetch offsets with this epoch (from OffsetFetch version 9).
    pub fn check_fetch(&self, group: &str, member: Option<&str>, epoch: i32) -> Result<(), ResponseError> {
        let Some(entry) = self.runtime.partitions.find(group)? else { return Ok(()) };
        let group = entry.lock();
        match &group.kind {
            GroupKind::Classic(_) | GroupKind::Share(_) => Ok(()),
            GroupKind::Consumer(consumer) => consumer.check_fetch(member, epoch),
            GroupKind::Streams(streams) => streams.check_fetch(member, epoch),
        }
    }
}

/// If the group has protocol `P`, calls `fence` with the ids of its expired members. If that fails, the members get a
/// new deadline, at which their removal is tried again.
fn fence_expired<P: Protocol>(
    group: &mut Group,
    now: CurrentTime,
    fence: impl FnOnce(&mut Group, &[Arc<str>]) -> Result<(), ResponseError>,
) {
    let Some(modern) = P::group(&mut group.kind) else { return };
    modern.remove_obsolete_revocation_deadlines(now);
    let expired = modern.expired_members(now);
    if expired.is_empty() {
        return;
    }

    if let Err(code) = fence(group, &expired) {
        tracing::info!(group = %group.id, %code, "expired group members cannot be removed yet");
        if let Some(modern) = P::group(&mut group.kind) {
            modern.postpone_fencing(&expired, now);
        }
    }
}
