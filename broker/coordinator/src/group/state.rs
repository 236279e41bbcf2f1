//! The state that groups of all kinds have: offsets, changes in flight and a timer. There is no I/O here: the caller
//! passes the time, appends records and reports when changes are durable.

use std::collections::VecDeque;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::GroupCoordinatorSettings;
use super::classic::{ClassicGroup, MetadataWrite};
use super::consumer::{ConsumerGroup, ConsumerProtocol};
use super::limits::MEMBER_BYTES;
use super::member::{JoinError, JoinRequest, JoinResult};
use super::memory::{GroupMemory, GroupMemoryShare, GroupSize, MemoryRoom};
use super::modern::Protocol;
use super::offsets::{GroupOffsets, TopicPartition};
use super::records::{GroupMetadataValue, OffsetCommitValue};
use super::share::ShareGroup;
use super::streams::StreamsGroup;
use crate::runtime::{EntryHolder, Requester};

/// The current time on the monotonic and the wall clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct CurrentTime {
    pub(super) at: Instant,
    pub(super) wall_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum GroupState {
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
    /// A consumer or streams group that needs a new target assignment.
    Assigning,
    /// A consumer or streams group whose members do not have their target assignments yet.
    Reconciling,
    /// A streams group whose topics are missing or do not fit its topology.
    NotReady,
    /// Deleted, or *unloaded*: dropped from this broker's memory. Requests that still refer to the group return an error.
    Dead,
}

impl GroupState {
    pub const ALL: [GroupState; 8] = [
        GroupState::Empty,
        GroupState::PreparingRebalance,
        GroupState::CompletingRebalance,
        GroupState::Stable,
        GroupState::Assigning,
        GroupState::Reconciling,
        GroupState::NotReady,
        GroupState::Dead,
    ];

    pub fn name(self) -> &'static str {
        match self {
            GroupState::Empty => "Empty",
            GroupState::PreparingRebalance => "PreparingRebalance",
            GroupState::CompletingRebalance => "CompletingRebalance",
            GroupState::Stable => "Stable",
            GroupState::Assigning => "Assigning",
            GroupState::Reconciling => "Reconciling",
            GroupState::NotReady => "NotReady",
            GroupState::Dead => "Dead",
        }
    }
}

/// A change whose records are appended. It takes effect when they are durable.
#[derive(Debug)]
pub(super) enum GroupChange {
    /// The record with a classic group's generation and members.
    MetadataWritten(MetadataWrite),
    OffsetsCommitted(Vec<(TopicPartition, OffsetCommitValue)>),
    /// Offsets of a transaction, which are pending until it ends.
    TransactionalOffsets,
    OffsetsRemoved(Vec<TopicPartition>),
    /// Records of a group that is not classic. They were applied when they were appended, and only the responses wait until
    /// they are durable.
    AppliedRecords,
    /// The group and all its offsets are deleted.
    GroupDeleted,
}

impl GroupChange {
    /// Answers the requests that wait for a change whose append failed.
    pub(super) fn fail(self, group: &mut Group, code: ResponseError, now: CurrentTime) {
        if let GroupChange::MetadataWritten(write) = self {
            group.finish_metadata_write(write, Err(code), now);
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DeadlineScope {
    All,
    /// This is enough for a group with a timer, which covers the older deadlines.
    OnlyNew,
}

/// Changes are numbered from 1, and take effect in that order.
struct InFlightChange {
    number: u64,
    change: GroupChange,
}

/// The members of a group, and the protocol that assigns their partitions.
///
/// Match on it without a wildcard, so that the compiler shows each place where a new kind needs a decision.
pub(super) enum GroupKind {
    /// A group that has only offsets is classic, too.
    Classic(Box<ClassicGroup>),
    Consumer(Box<ConsumerGroup>),
    /// Never changes its kind, and has no committed offsets.
    Share(Box<ShareGroup>),
    /// Changes its kind only without members, from and to a classic group.
    Streams(Box<StreamsGroup>),
}

/// A group of any kind. Its offsets and changes in flight stay when the kind changes.
pub(super) struct Group {
    pub(super) id: Arc<str>,
    pub(super) settings: Arc<GroupCoordinatorSettings>,
    pub(super) kind: GroupKind,
    /// Whether the group is deleted or unloaded. A classic group is then in [`GroupState::Dead`], too.
    is_dead: bool,
    pub(super) offsets: GroupOffsets,
    /// The version of the catalog for which no offset is misplaced: see [`super::restore`].
    pub(super) offsets_placed_for_version: Option<u64>,
    /// In the order of the log.
    in_flight: VecDeque<InFlightChange>,
    /// 0 before the first change.
    last_change_number: u64,
    /// Replaced when the group is closed, which wakes all waiting requests.
    durable_change_number: watch::Sender<u64>,
    /// When the group's timer is due. Set by the coordinator.
    pub(super) timer_at: Option<Instant>,
    /// The group's part of the memory of all groups. Set by the coordinator.
    pub(super) memory_share: Option<GroupMemoryShare>,
    /// The part of that memory which is not for committed offsets.
    member_memory_bytes: usize,
    /// Counts the group towards the limit of the principal that has created it.
    pub(super) holder: Option<EntryHolder>,
    /// When a client last changed it, or when it was loaded.
    pub(super) used_at: Instant,
}

impl Group {
    pub(super) fn new(id: Arc<str>, settings: Arc<GroupCoordinatorSettings>, now: CurrentTime) -> Self {
        Self::from_classic(ClassicGroup::new(id, settings, now))
    }

    /// A classic group from its record, with new sessions for its members.
    pub(super) fn from_record(
        id: Arc<str>,
        value: GroupMetadataValue,
        settings: Arc<GroupCoordinatorSettings>,
        now: CurrentTime,
    ) -> Self {
        Self::from_classic(ClassicGroup::from_record(id, value, settings, now))
    }

    fn from_classic(classic: ClassicGroup) -> Self {
        Self {
            id: Arc::clone(&classic.id),
            settings: Arc::clone(&classic.settings),
            kind: GroupKind::Classic(Box::new(classic)),
            is_dead: false,
            offsets: GroupOffsets::default(),
            offsets_placed_for_version: None,
            in_flight: VecDeque::new(),
            last_change_number: 0,
            durable_change_number: watch::Sender::new(0),
            timer_at: None,
            memory_share: None,
            member_memory_bytes: 0,
            holder: None,
            used_at: Instant::now(),
        }
    }

    /// Borrows the consumer group again, for code that has already matched on [`Self::kind`].
    pub(super) fn as_consumer(&mut self) -> Option<&mut ConsumerGroup> {
        ConsumerProtocol::group(&mut self.kind)
    }

    pub(super) fn is_dead(&self) -> bool {
        self.is_dead
    }

    /// Refuses a request for a group that was deleted a moment ago, or unloaded. The client retries.
    pub(super) fn check_alive(&self) -> Result<(), ResponseError> {
        if self.is_dead { Err(ResponseError::CoordinatorNotAvailable) } else { Ok(()) }
    }

    /// Refuses further requests.
    pub(super) fn mark_dead(&mut self, now: CurrentTime) {
        self.is_dead = true;
        match &mut self.kind {
            GroupKind::Classic(classic) => classic.transition(GroupState::Dead, now),
            GroupKind::Consumer(_) | GroupKind::Share(_) | GroupKind::Streams(_) => {}
        }
    }

    /// Refuses waiting and further requests.
    pub(super) fn close(&mut self, code: ResponseError, now: CurrentTime) {
        match &mut self.kind {
            GroupKind::Classic(classic) => classic.cancel_pending(code),
            GroupKind::Consumer(_) | GroupKind::Share(_) | GroupKind::Streams(_) => {
                self.become_empty_classic_group(now)
            }
        }

        self.in_flight.clear();
        // Dropping the old sender makes every `DurabilityWait` fail.
        self.durable_change_number = watch::Sender::new(0);
        self.mark_dead(now);
    }

    /// Returns the number of the change.
    pub(super) fn add_in_flight(&mut self, change: GroupChange) -> u64 {
        self.last_change_number += 1;
        self.in_flight.push_back(InFlightChange { number: self.last_change_number, change });
        self.last_change_number
    }

    /// Applies all changes up to this number, which are durable.
    pub(super) fn apply_durable(&mut self, number: u64, now: CurrentTime) {
        while let Some(change) = self.take_change_up_to(number) {
            match change {
                GroupChange::MetadataWritten(write) => self.finish_metadata_write(write, Ok(()), now),
                GroupChange::OffsetsCommitted(offsets) => self.offsets.apply(offsets),
                GroupChange::OffsetsRemoved(partitions) => self.offsets.remove(&partitions),
                GroupChange::AppliedRecords | GroupChange::TransactionalOffsets => {}
                GroupChange::GroupDeleted => self.close(ResponseError::CoordinatorNotAvailable, now),
            }
        }

        self.durable_change_number.send_if_modified(|last_durable_change| {
            let has_advanced = number > *last_durable_change;
            if has_advanced {
                *last_durable_change = number;
            }
            has_advanced
        });
    }

    fn take_change_up_to(&mut self, last_number: u64) -> Option<GroupChange> {
        if self.in_flight.front()?.number > last_number {
            return None;
        }
        self.in_flight.pop_front().map(|oldest| oldest.change)
    }

    /// Answers the requests that wait for a metadata write. The group may have changed its kind since the write.
    fn finish_metadata_write(&mut self, write: MetadataWrite, result: Result<(), ResponseError>, now: CurrentTime) {
        match write {
            MetadataWrite::EmptyGroup => {}
            MetadataWrite::StaticMemberReplaced { reply, response } => {
                let member = Arc::clone(&response.member);
                let join_result = match result {
                    Ok(()) => Ok(response),
                    Err(code) => Err(JoinError { code, member }),
                };
                // Sending fails only if the client no longer waits.
                let _ = reply.send(join_result);
            }
            MetadataWrite::Assignment { generation, leader, assignments } => match &mut self.kind {
                GroupKind::Classic(classic) => classic.finish_assignment(generation, &leader, assignments, result, now),
                GroupKind::Consumer(_) | GroupKind::Share(_) | GroupKind::Streams(_) => {}
            },
        }
    }

    /// Removes one pending metadata write, and returns it with the record to store.
    pub(super) fn take_metadata_write(&mut self) -> Option<(MetadataWrite, GroupMetadataValue)> {
        let classic = match &mut self.kind {
            GroupKind::Classic(classic) => classic,
            GroupKind::Consumer(_) | GroupKind::Share(_) | GroupKind::Streams(_) => return None,
        };

        let write = classic.metadata_writes.pop()?;
        let value = match &write {
            MetadataWrite::Assignment { assignments, .. } => {
                classic.to_record_with(|member| assignments.get(&member.id).cloned().unwrap_or_default())
            }
            MetadataWrite::EmptyGroup | MetadataWrite::StaticMemberReplaced { .. } => classic.to_record(),
        };
        Some((write, value))
    }

    /// Handles a JoinGroup, after the coordinator has found that this is not a consumer group.
    pub(super) fn join(
        &mut self,
        join: JoinRequest,
        room: MemoryRoom<'_>,
        now: CurrentTime,
    ) -> oneshot::Receiver<JoinResult> {
        let code = match &mut self.kind {
            GroupKind::Classic(classic) => return classic.join(join, room, now),
            GroupKind::Consumer(_) | GroupKind::Share(_) | GroupKind::Streams(_) if self.is_dead => {
                ResponseError::CoordinatorNotAvailable
            }
            GroupKind::Share(_) | GroupKind::Streams(_) => ResponseError::InconsistentGroupProtocol,
            // The group has moved to the consumer protocol since the coordinator looked. This error makes the client join again.
            GroupKind::Consumer(_) => ResponseError::RebalanceInProgress,
        };

        let (reply, receiver) = oneshot::channel();
        let _ = reply.send(Err(JoinError { code, member: join.member }));
        receiver
    }

    /// Handles the deadlines that have passed, except those that need an append.
    pub(super) fn expire_deadlines(&mut self, now: CurrentTime) {
        match &mut self.kind {
            GroupKind::Classic(classic) => classic.expire_deadlines(now),
            // See `GroupCoordinator::fence_expired_members` and `remove_expired_share_members`.
            GroupKind::Consumer(_) | GroupKind::Share(_) | GroupKind::Streams(_) => {}
        }
    }

    /// Moves to the consumer or streams protocol. Members whose requests wait have to join again.
    pub(super) fn become_modern_group(&mut self, kind: GroupKind) {
        let old_kind = std::mem::replace(&mut self.kind, kind);
        match old_kind {
            GroupKind::Classic(mut classic) => classic.cancel_pending(ResponseError::RebalanceInProgress),
            GroupKind::Consumer(_) | GroupKind::Share(_) | GroupKind::Streams(_) => {}
        }
    }

    /// Moves back to the classic protocol. A dead group stays dead.
    pub(super) fn become_classic_group(&mut self, classic: ClassicGroup, now: CurrentTime) {
        self.kind = GroupKind::Classic(Box::new(classic));
        if self.is_dead {
            self.mark_dead(now);
        }
    }

    pub(super) fn become_empty_classic_group(&mut self, now: CurrentTime) {
        self.become_classic_group(ClassicGroup::new(Arc::clone(&self.id), Arc::clone(&self.settings), now), now);
    }

    /// The state in responses and metrics.
    pub(super) fn state(&self) -> GroupState {
        if self.is_dead {
            return GroupState::Dead;
        }
        match &self.kind {
            GroupKind::Classic(classic) => classic.state,
            GroupKind::Consumer(consumer) => consumer.state(),
            GroupKind::Streams(streams) => streams.streams_state(),
            GroupKind::Share(share) => share.state(),
        }
    }

    pub(super) fn last_change_number(&self) -> u64 {
        self.last_change_number
    }

    pub(super) fn in_flight(&self) -> impl Iterator<Item = &GroupChange> {
        self.in_flight.iter().map(|in_flight| &in_flight.change)
    }

    /// The number of offsets that [`Self::apply_durable`] commits or removes for the changes up to this number.
    pub(super) fn offsets_in_flight_up_to(&self, number: u64) -> usize {
        let mut count = 0;
        for in_flight in self.in_flight.iter().take_while(|in_flight| in_flight.number <= number) {
            count += match &in_flight.change {
                GroupChange::OffsetsCommitted(offsets) => offsets.len(),
                GroupChange::OffsetsRemoved(partitions) => partitions.len(),
                GroupChange::MetadataWritten(_)
                | GroupChange::TransactionalOffsets
                | GroupChange::AppliedRecords
                | GroupChange::GroupDeleted => 0,
            };
        }
        count
    }

    pub(super) fn has_offsets_in_flight(&self) -> bool {
        self.in_flight()
            .any(|change| matches!(change, GroupChange::OffsetsCommitted(_) | GroupChange::OffsetsRemoved(_)))
    }

    pub(super) fn has_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Whether the group is alive and has no members.
    pub(super) fn is_empty(&self) -> bool {
        match &self.kind {
            GroupKind::Classic(classic) => classic.state == GroupState::Empty,
            GroupKind::Consumer(consumer) => !self.is_dead && consumer.is_empty(),
            GroupKind::Streams(streams) => !self.is_dead && streams.is_empty(),
            GroupKind::Share(share) => !self.is_dead && share.is_empty(),
        }
    }

    /// Whether the group has no members, offsets or changes in flight.
    pub(super) fn is_disposable(&self) -> bool {
        let has_pending_members = match &self.kind {
            // These clients have received a member id, but have not joined with it yet.
            GroupKind::Classic(classic) => !classic.unused_member_ids.is_empty(),
            GroupKind::Consumer(_) | GroupKind::Streams(_) => false,
            // As in Kafka, a share group stays until an administrator deletes it.
            GroupKind::Share(_) => return false,
        };
        self.is_empty() && !has_pending_members && self.in_flight.is_empty() && self.offsets.is_empty()
    }

    /// Whether the log may have records of the group, not counting its offsets.
    pub(super) fn was_stored(&self) -> bool {
        match &self.kind {
            GroupKind::Classic(classic) => classic.generation != 0,
            GroupKind::Consumer(_) | GroupKind::Share(_) | GroupKind::Streams(_) => true,
        }
    }

    /// Recomputes the bytes that the group counts towards the memory limit. A dead group also stops counting towards its
    /// creator's limit.
    pub(super) fn update_memory_share(&mut self, total: &GroupMemory) {
        let metadata_bytes = match &self.kind {
            GroupKind::Classic(classic) => classic.memory_bytes(),
            GroupKind::Consumer(consumer) => consumer.memory_bytes(),
            GroupKind::Streams(streams) => streams.memory_bytes(),
            GroupKind::Share(share) => share.bytes(),
        };

        self.member_memory_bytes = MEMBER_BYTES * self.member_count() + metadata_bytes;
        let bytes = self.member_memory_bytes + self.offsets.bytes();
        let memory_share = self.memory_share.get_or_insert_with(|| GroupMemoryShare::new(total));
        memory_share.set(bytes);

        // This cannot wait until the group is dropped, because other references may keep its entry for a while.
        if self.is_dead {
            self.holder = None;
        }
    }

    /// The members count as of the last [`Self::update_memory_share`].
    pub(super) fn size(&self) -> GroupSize {
        GroupSize {
            member_bytes: self.member_memory_bytes,
            offset_bytes: self.offsets.bytes(),
            offset_metadata_bytes: self.offsets.metadata_bytes(),
        }
    }

    /// Makes the group's memory count for the client that has just changed it.
    pub(super) fn note_use(&mut self, requester: &Requester) {
        if let Some(memory_share) = &mut self.memory_share {
            memory_share.assign(&requester.principal);
        }
        self.used_at = Instant::now();
    }

    pub(super) fn member_count(&self) -> usize {
        match &self.kind {
            GroupKind::Classic(classic) => classic.members.len(),
            GroupKind::Consumer(consumer) => consumer.len(),
            GroupKind::Streams(streams) => streams.len(),
            GroupKind::Share(share) => share.len(),
        }
    }

    /// Returns when [`Self::expire_deadlines`] has to be called next. If the group has a timer, deadlines after that timer may be
    /// left out, because they are found when it is due.
    pub(super) fn next_deadline(&mut self) -> Option<Instant> {
        let scope = if self.timer_at.is_some() { DeadlineScope::OnlyNew } else { DeadlineScope::All };
        match &mut self.kind {
            GroupKind::Classic(classic) => classic.next_deadline(),
            GroupKind::Consumer(consumer) => consumer.next_deadline(scope),
            GroupKind::Streams(streams) => streams.next_deadline(scope),
            GroupKind::Share(share) => share.next_deadline(scope),
        }
    }
}

/// Waits until all changes of a group that were appended so far are durable.
pub(super) struct DurabilityWait {
    change: u64,
    durable_change_number: watch::Receiver<u64>,
}

impl DurabilityWait {
    pub(super) fn new(group: &Group) -> Self {
        Self { change: group.last_change_number, durable_change_number: group.durable_change_number.subscribe() }
    }

    pub(super) async fn wait(mut self) -> Result<(), ResponseError> {
        let change = self.change;
        match self.durable_change_number.wait_for(|durable| *durable >= change).await {
            Ok(_) => Ok(()),
            // The group was closed.
            Err(_) => Err(ResponseError::NotCoordinator),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn consumer_group() -> (Group, CurrentTime) {
        let now = CurrentTime { at: Instant::now(), wall_ms: 0 };
        let mut group = Group::new("g".into(), Arc::default(), now);
        group.become_modern_group(GroupKind::Consumer(Box::new(ConsumerGroup::new("g".into(), Arc::default()))));
        (group, now)
    }

    #[test]
    fn deleted_consumer_group_stays_dead_as_classic_group() {
        let (mut group, now) = consumer_group();
        assert!(group.is_disposable() && group.was_stored());
        group.mark_dead(now);
        assert_eq!((group.state(), group.is_disposable()), (GroupState::Dead, false));
        group.become_empty_classic_group(now);
        assert!(matches!(&group.kind, GroupKind::Classic(classic) if classic.state == GroupState::Dead));
    }

    #[test]
    fn classic_write_in_flight_is_answered_after_upgrade() {
        let (mut group, now) = consumer_group();
        let response = ClassicGroup::new("g".into(), Arc::default(), now).join_response(&"m".into());
        let (reply, mut receiver) = oneshot::channel();
        let write = MetadataWrite::StaticMemberReplaced { reply, response };
        let number = group.add_in_flight(GroupChange::MetadataWritten(write));
        group.apply_durable(number, now);
        assert!(matches!(receiver.try_recv(), Ok(Ok(response)) if &*response.member == "m"));
    }
}
