//! Classic groups after the join phase: assignments, heartbeats, leaving members and expired deadlines.
//!
//! Each member of a new generation sends a SyncGroup. The leader's request has the assignments of all members, and the
//! responses are held back until those are durable. The group is then `Stable`, and each heartbeat restarts its
//! member's *session*. A member whose session expires is removed, which starts the next rebalance.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tokio::sync::oneshot;

use super::classic::{ClassicGroup, MetadataWrite};
use super::limits::MAX_GROUP_BYTES;
use super::member::{MemberIdentity, SyncRequest, SyncResponse, SyncResult};
use super::memory::MemoryRoom;
use super::state::{CurrentTime, GroupState};

impl ClassicGroup {
    /// Handles a SyncGroup. The response is sent when the leader's assignments are durable, or at once.
    pub(super) fn sync(
        &mut self,
        sync: SyncRequest,
        room: MemoryRoom<'_>,
        now: CurrentTime,
    ) -> oneshot::Receiver<SyncResult> {
        let (reply, receiver) = oneshot::channel();
        if let Err(code) = self.check_sync(&sync) {
            let _ = reply.send(Err(code));
            return receiver;
        }

        let id = sync.identity.member;
        self.unsynced_members.remove(&id);
        let response = self.sync_response(&id);
        let Some(member) = self.members.get_mut(&id) else { return receiver };
        if self.state == GroupState::Stable {
            member.restart_session(now.at);
            let _ = reply.send(Ok(response));
            return receiver;
        }

        // The group is in `CompletingRebalance`, so the response waits for the assignments.
        member.sync_reply = Some(reply);
        if self.is_leader(&id) {
            self.accept_assignments(id, sync.assignments, room, now);
        }
        receiver
    }

    fn check_sync(&self, sync: &SyncRequest) -> Result<(), ResponseError> {
        let identity = &sync.identity;
        if self.state == GroupState::Dead {
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        self.check_identity(identity)?;

        let has_wrong_type = sync.protocol_type.is_some() && sync.protocol_type != self.protocol_type;
        let has_wrong_protocol = sync.protocol.is_some() && sync.protocol != self.protocol;
        if has_wrong_type || has_wrong_protocol {
            return Err(ResponseError::InconsistentGroupProtocol);
        }

        match self.state {
            GroupState::Empty => Err(ResponseError::UnknownMemberId),
            GroupState::PreparingRebalance => Err(ResponseError::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    fn sync_response(&self, member: &str) -> SyncResponse {
        SyncResponse {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment: self.members.get(member).map(|member| member.assignment.clone()).unwrap_or_default(),
        }
    }

    /// Queues the write of the leader's assignments, or starts another rebalance if they are too large. A member that
    /// the leader has left out gets an empty assignment, and unknown member ids are ignored.
    fn accept_assignments(
        &mut self,
        leader: Arc<str>,
        leader_assignments: Vec<(Arc<str>, Bytes)>,
        room: MemoryRoom<'_>,
        now: CurrentTime,
    ) {
        let mut assignments: HashMap<_, _> = self.members.keys().map(|id| (Arc::clone(id), Bytes::new())).collect();
        for (id, assignment) in leader_assignments {
            if let Some(current) = assignments.get_mut(&id) {
                *current = assignment;
            }
        }

        let old_bytes: usize = self.members.values().map(|member| member.assignment.len()).sum();
        let new_bytes: usize = assignments.values().map(Bytes::len).sum();
        // The new assignments replace the old ones.
        let fits =
            self.bytes() - old_bytes + new_bytes <= MAX_GROUP_BYTES && room.fits(new_bytes.saturating_sub(old_bytes));
        if !fits {
            return self.fail_assignment(&leader, ResponseError::UnknownServerError, now);
        }

        self.metadata_writes.push(MetadataWrite::Assignment { generation: self.generation, leader, assignments });
    }

    /// Applies assignments that are durable, or starts over after an error. Ignored if another rebalance has begun.
    pub(super) fn finish_assignment(
        &mut self,
        generation: i32,
        leader: &str,
        mut assignments: HashMap<Arc<str>, Bytes>,
        result: Result<(), ResponseError>,
        now: CurrentTime,
    ) {
        if self.state != GroupState::CompletingRebalance || self.generation != generation {
            return;
        }

        match result {
            Ok(()) => {
                for member in self.members.values_mut() {
                    member.assignment = assignments.remove(&member.id).unwrap_or_default();
                }
                self.transition(GroupState::Stable, now);
                self.answer_pending_syncs(now);
            }
            Err(code) => self.fail_assignment(leader, code, now),
        }
    }

    /// Starts another rebalance, because the assignments of the current generation cannot be stored.
    fn fail_assignment(&mut self, leader: &str, code: ResponseError, now: CurrentTime) {
        let generation = self.generation;
        tracing::info!(group = %self.id, leader, generation, %code, "group assignments cannot be stored");
        self.discard_assignments_and_refuse_syncs(code, now);
        self.rebalance(now);
    }

    fn answer_pending_syncs(&mut self, now: CurrentTime) {
        for member in self.members.values_mut() {
            let response = SyncResponse {
                protocol_type: self.protocol_type.clone(),
                protocol: self.protocol.clone(),
                assignment: member.assignment.clone(),
            };
            let was_waiting = member.answer_sync(Ok(response));
            if was_waiting {
                member.restart_session(now.at);
            }
        }
    }

    /// Clears all assignments. Answers each waiting SyncGroup with `code`, and restarts its member's session.
    pub(super) fn discard_assignments_and_refuse_syncs(&mut self, code: ResponseError, now: CurrentTime) {
        for member in self.members.values_mut() {
            member.assignment = Bytes::new();
            let was_waiting = member.answer_sync(Err(code));
            if was_waiting {
                member.restart_session(now.at);
            }
        }
    }

    pub(super) fn heartbeat(&mut self, identity: &MemberIdentity, now: CurrentTime) -> Result<(), ResponseError> {
        if self.state == GroupState::Dead {
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        self.check_identity(identity)?;
        if self.state == GroupState::Empty {
            return Err(ResponseError::UnknownMemberId);
        }

        if let Some(member) = self.members.get_mut(&identity.member) {
            member.restart_session(now.at);
        }
        if self.state == GroupState::PreparingRebalance { Err(ResponseError::RebalanceInProgress) } else { Ok(()) }
    }

    /// Removes a member. If `member` is empty, the instance id alone names it, which lets operators remove static
    /// members. The caller starts one rebalance for all removed members with [`Self::rebalance_remaining`].
    pub(super) fn leave(
        &mut self,
        member: &str,
        instance: Option<&Arc<str>>,
        reason: &str,
    ) -> Result<(), ResponseError> {
        if self.state == GroupState::Dead {
            return Err(ResponseError::CoordinatorNotAvailable);
        }

        if !member.is_empty() && self.unused_member_ids.contains_key(member) {
            // The client has received a member id, but has not joined with it yet.
            self.unused_member_ids.remove(member);
            return Ok(());
        }

        let id = if member.is_empty() {
            let current = instance.and_then(|instance| self.member_ids_by_instance.get(instance));
            Arc::clone(current.ok_or(ResponseError::UnknownMemberId)?)
        } else {
            self.check_member(member, instance)?;
            Arc::from(member)
        };

        self.note_cause(&id, "left", reason);
        self.remove_and_refuse(&id);
        Ok(())
    }

    fn remove_and_refuse(&mut self, id: &str) {
        if let Some(mut member) = self.remove(id) {
            member.refuse(ResponseError::UnknownMemberId, Arc::default());
        }
    }

    pub(super) fn rebalance_remaining(&mut self, now: CurrentTime) {
        match self.state {
            GroupState::CompletingRebalance | GroupState::Stable => self.rebalance(now),
            GroupState::PreparingRebalance => self.complete_if_all_joined(now),
            _ => {}
        }
    }

    pub(super) fn expire_deadlines(&mut self, now: CurrentTime) {
        self.expire_unused_ids(now);
        self.expire_sessions(now);
        self.check_join_timer(now);
        if self.sync_deadline.is_some_and(|deadline| deadline <= now.at) {
            self.remove_unsynced_members(now);
        }
    }

    /// Forgets the member ids that no client has joined with in time. The join phase may have waited only for them.
    fn expire_unused_ids(&mut self, now: CurrentTime) {
        let pending_count_before = self.unused_member_ids.len();
        self.unused_member_ids.retain(|_, deadline| *deadline > now.at);
        if self.unused_member_ids.len() < pending_count_before {
            self.complete_if_all_joined(now);
        }
    }

    fn expire_sessions(&mut self, now: CurrentTime) {
        let expired_members: Vec<_> = self
            .members
            .values()
            .filter(|member| member.session_deadline.is_some_and(|deadline| deadline <= now.at))
            .map(|member| Arc::clone(&member.id))
            .collect();
        for id in expired_members {
            self.check_session(&id, now);
        }
    }

    /// Removes a member if its session has expired.
    fn check_session(&mut self, id: &Arc<str>, now: CurrentTime) {
        let Some(member) = self.members.get_mut(id) else { return };
        // Removing another expired member may have ended the join phase, which restarts all sessions.
        if member.session_deadline.is_none_or(|deadline| deadline > now.at) {
            return;
        }

        // A member with a waiting request sends no heartbeats, so its session is suspended until the response. A new
        // member is the exception, because its deadline is the limit for that very wait.
        let is_waiting = member.join_reply.is_some() || member.sync_reply.is_some();
        if is_waiting && !member.awaits_first_generation {
            member.session_deadline = None;
            return;
        }

        tracing::info!(group = %self.id, member = ?id, "group member session expired");
        self.note_cause(id, "was removed", "session timeout");
        self.remove_and_rebalance(id, now);
    }

    fn remove_unsynced_members(&mut self, now: CurrentTime) {
        self.sync_deadline = None;
        let expects_syncs = matches!(self.state, GroupState::CompletingRebalance | GroupState::Stable);
        if !expects_syncs || self.unsynced_members.is_empty() {
            return;
        }

        for id in std::mem::take(&mut self.unsynced_members) {
            self.note_cause(&id, "was removed", "no SyncGroup in time");
            self.remove_and_refuse(&id);
        }
        self.rebalance(now);
    }
}
