//! The join phase of a classic group's rebalance.
//!
//! 1. A member joins, leaves or changes its protocols, and the group enters `PreparingRebalance`.
//! 2. The group holds back the response to each JoinGroup.
//! 3. When all members have joined, or at the deadline, a new generation begins and all responses are sent.
//!
//! A group that was empty holds the responses back for an [initial delay](JoinTimer::Initial), so that members which start together need
//! only one rebalance.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use tokio::sync::oneshot;

use super::classic::{ClassicGroup, JoinTimer, MetadataWrite};
use super::limits::{MAX_GROUP_BYTES, MEMBER_BYTES};
use super::member::{ClassicMember, JoinError, JoinRequest, JoinResponse, JoinResult, new_member_id, protocol_bytes};
use super::memory::MemoryRoom;
use super::state::{CurrentTime, GroupState};

/// How long a new member may wait for its first generation. Until then, this timeout replaces its session timeout.
const NEW_MEMBER_JOIN_TIMEOUT: Duration = Duration::from_secs(300);

const NO_CLIENT_REASON: &str = "";

type JoinSender = oneshot::Sender<JoinResult>;

enum Joiner {
    WithoutId,
    /// A new client that returns with the member id which it was given.
    WithUnusedId,
    /// A client without a member id, whose instance id belongs to the member `old_id`.
    RestartedStatic {
        old_id: Arc<str>,
    },
    /// A client with any other member id, which has yet to be checked.
    Existing,
}

impl ClassicGroup {
    /// Handles a JoinGroup. The response is sent when the next generation begins, or at once.
    pub(super) fn join(
        &mut self,
        join: JoinRequest,
        room: MemoryRoom<'_>,
        now: CurrentTime,
    ) -> oneshot::Receiver<JoinResult> {
        let (reply, receiver) = oneshot::channel();
        if let Err(code) = self.check_join(&join, room) {
            if code == ResponseError::GroupMaxSizeReached {
                // An existing member that exceeds a limit loses its place, and the others take over its partitions.
                self.unused_member_ids.remove(&join.member);
                self.remove_and_rebalance(&join.member, now);
            }
            refuse(reply, code, &join.member);
            return receiver;
        }

        match self.identify_joiner(&join) {
            Joiner::WithoutId => self.join_without_id(join, reply, now),
            Joiner::WithUnusedId => self.join_with_unused_id(join, reply, now),
            Joiner::RestartedStatic { old_id } => self.join_replacing_static(old_id, join, reply, now),
            Joiner::Existing => self.join_existing(join, reply, now),
        }

        self.complete_if_all_joined(now);
        receiver
    }

    fn identify_joiner(&self, join: &JoinRequest) -> Joiner {
        if join.member.is_empty() {
            match join.instance.as_ref().and_then(|instance| self.member_ids_by_instance.get(instance)) {
                Some(old_id) => Joiner::RestartedStatic { old_id: Arc::clone(old_id) },
                None => Joiner::WithoutId,
            }
        } else if self.unused_member_ids.contains_key(&join.member) {
            Joiner::WithUnusedId
        } else {
            Joiner::Existing
        }
    }

    /// Checks the limits of the group, and that all members have a common protocol.
    fn check_join(&self, join: &JoinRequest, room: MemoryRoom<'_>) -> Result<(), ResponseError> {
        if self.state == GroupState::Dead {
            return Err(ResponseError::CoordinatorNotAvailable);
        }

        let has_free_place = self.has_place_for(&join.member);
        let has_memory = self.has_memory_for(join, room);
        // Ids that were handed out but not used yet are limited too. Only a client without an id adds to them.
        let pending_ids = if join.member.is_empty() { self.unused_member_ids.len() } else { 0 };
        let is_within_limits = has_free_place && has_memory && pending_ids < self.settings.max_size;
        if !is_within_limits {
            return Err(ResponseError::GroupMaxSizeReached);
        }

        if !self.supports_any(&join.protocol_type, join.protocols.iter().map(|protocol| &protocol.name)) {
            return Err(ResponseError::InconsistentGroupProtocol);
        }
        Ok(())
    }

    /// Whether the limit of members admits this client: it counts as a member already, or the group is not full.
    fn has_place_for(&self, id: &str) -> bool {
        let max_size = self.settings.max_size;
        let member = self.members.get(id);
        match self.state {
            GroupState::Empty => true,
            // During a rebalance, only the members that have joined again count.
            GroupState::PreparingRebalance => {
                member.is_some_and(|member| member.join_reply.is_some())
                    || self.members.values().filter(|member| member.join_reply.is_some()).count() < max_size
            }
            _ => member.is_some() || self.members.len() < max_size,
        }
    }

    /// Whether the member's names and protocols fit into the group's record, and into the memory of all groups.
    fn has_memory_for(&self, join: &JoinRequest, room: MemoryRoom<'_>) -> bool {
        let instance_bytes = join.instance.as_ref().map_or(0, |instance| instance.len());
        let name_bytes = join.client_id.len() + join.client_host.len() + instance_bytes;
        let requested_bytes = name_bytes + protocol_bytes(&join.protocols);

        // A known member's request replaces what it has stored. A new member also costs a fixed overhead.
        let (bytes_of_others, added_bytes) = match self.members.get(&join.member) {
            Some(member) => (self.bytes() - member.bytes(), requested_bytes.saturating_sub(member.bytes())),
            None => (self.bytes(), MEMBER_BYTES + requested_bytes),
        };
        bytes_of_others + requested_bytes <= MAX_GROUP_BYTES && room.fits(added_bytes)
    }

    /// Handles the first JoinGroup of a new member. From version 4, a dynamic member only gets its id here, and has to
    /// join again with it.
    fn join_without_id(&mut self, join: JoinRequest, reply: JoinSender, now: CurrentTime) {
        let id = new_member_id(&join);
        if join.instance.is_none() && join.require_known_member_id {
            self.unused_member_ids.insert(Arc::clone(&id), now.at + join.session_timeout);
            refuse(reply, ResponseError::MemberIdRequired, &id);
        } else {
            self.join_new(id, join, reply, now);
        }
    }

    /// Handles the second JoinGroup of a new member, with the id that [`Self::join_without_id`] has handed out.
    fn join_with_unused_id(&mut self, join: JoinRequest, reply: JoinSender, now: CurrentTime) {
        let id = Arc::clone(&join.member);
        // Only dynamic members get their ids in advance.
        if join.instance.is_some() {
            return refuse(reply, ResponseError::UnknownMemberId, &id);
        }
        self.join_new(id, join, reply, now);
    }

    fn join_existing(&mut self, join: JoinRequest, reply: JoinSender, now: CurrentTime) {
        let id = Arc::clone(&join.member);
        if let Err(code) = self.check_member(&id, join.instance.as_ref()) {
            return refuse(reply, code, &id);
        }

        let has_same_protocols = self.members.get(&id).is_some_and(|member| member.protocols == join.protocols);
        match self.state {
            GroupState::PreparingRebalance => self.rejoin(join, reply, now),
            // A retry: the client did not receive the response.
            GroupState::CompletingRebalance if has_same_protocols => self.answer_with_current_generation(&id, reply),
            // An unchanged follower needs no rebalance. A leader does, because it joins to change the assignment.
            GroupState::Stable if has_same_protocols && !self.is_leader(&id) => {
                self.answer_with_current_generation(&id, reply)
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                self.note_cause(&id, "joined again", &join.reason);
                self.rejoin(join, reply, now);
            }
            _ => refuse(reply, ResponseError::UnknownMemberId, &id),
        }
    }

    fn answer_with_current_generation(&self, id: &Arc<str>, reply: JoinSender) {
        let response = self.response_for(id);
        // The client may have disconnected.
        let _ = reply.send(Ok(response));
    }

    fn response_for(&self, id: &Arc<str>) -> JoinResponse {
        let mut response = self.join_response(id);
        if self.is_leader(id) {
            response.members = self.response_members();
        }
        response
    }

    /// Adds a member, whose response waits for the next generation.
    fn join_new(&mut self, id: Arc<str>, join: JoinRequest, reply: JoinSender, now: CurrentTime) {
        if self.state == GroupState::PreparingRebalance
            && let Some(JoinTimer::Initial { has_new_member_in_period, .. }) = &mut self.join_timer
        {
            *has_new_member_in_period = true;
        }

        let protocol_type = Arc::clone(&join.protocol_type);
        let reason = join.reason.clone();
        let mut member = ClassicMember::new(id.clone(), join, reply);
        member.session_deadline = Some(now.at + NEW_MEMBER_JOIN_TIMEOUT);
        self.add(member, protocol_type);

        self.note_cause(&id, "joined", &reason);
        self.rebalance(now);
    }

    fn rejoin(&mut self, join: JoinRequest, reply: JoinSender, now: CurrentTime) {
        let id = Arc::clone(&join.member);
        if let Some(member) = self.members.get_mut(&id) {
            member.update(join);
            // This drops the channel of an earlier JoinGroup that is still waiting.
            member.join_reply = Some(reply);
        }
        self.rebalance(now);
    }

    /// A restarted static member replaces the member with its instance id. Clients with the old member id are fenced.
    fn join_replacing_static(&mut self, old: Arc<str>, join: JoinRequest, reply: JoinSender, now: CurrentTime) {
        let id = new_member_id(&join);
        let may_skip_assignment = join.may_skip_assignment;
        let old_leader = self.leader.clone();
        let is_replaced = self.replace_static(&old, &id, join.instance.clone());
        if !is_replaced {
            return refuse(reply, ResponseError::UnknownMemberId, &old);
        }

        let Some(member) = self.members.get_mut(&id) else { return };
        member.update(join);
        member.restart_session(now.at);

        // A stable group needs no rebalance if its protocol stays the same.
        if self.state == GroupState::Stable && self.select_protocol() == self.protocol {
            let response = if may_skip_assignment {
                self.response_that_skips_assignment(&id)
            } else {
                self.response_as_follower(&id, old_leader)
            };
            // The response is sent when the new member id is durable.
            self.metadata_writes.push(MetadataWrite::StaticMemberReplaced { reply, response });
            return;
        }

        if let Some(member) = self.members.get_mut(&id) {
            member.join_reply = Some(reply);
        }
        self.note_cause(&id, "restarted", NO_CLIENT_REASON);
        // Even a rebalance that is completing starts again, because the leader may be assigning to the old member id.
        self.rebalance(now);
    }

    /// Returns the response for a restarted static member of a stable group. If it is the leader, it gets the list of
    /// members as usual, but is told not to compute new assignments.
    fn response_that_skips_assignment(&self, id: &Arc<str>) -> JoinResponse {
        JoinResponse { skip_assignment: self.is_leader(id), ..self.response_for(id) }
    }

    /// Like [`Self::response_that_skips_assignment`], for an older client, which always computes assignments if it is
    /// the leader. The response has the leader's id from before the restart, so the client takes itself for a follower.
    fn response_as_follower(&self, id: &Arc<str>, old_leader: Option<Arc<str>>) -> JoinResponse {
        let mut response = self.join_response(id);
        if let Some(leader) = old_leader {
            response.leader = leader;
        }
        response
    }

    /// Replaces a member's id, and keeps its position. Returns false if there is no member `old`.
    fn replace_static(&mut self, old: &Arc<str>, new: &Arc<str>, instance: Option<Arc<str>>) -> bool {
        let Some((index, _, mut member)) = self.members.shift_remove_full(old) else { return false };
        member.refuse(ResponseError::FencedInstanceId, Arc::clone(old));
        member.id = Arc::clone(new);
        self.members.shift_insert(index, Arc::clone(new), member);

        if self.is_leader(old) {
            self.leader = Some(Arc::clone(new));
        }
        let was_sync_pending = self.unsynced_members.remove(old);
        if was_sync_pending {
            self.unsynced_members.insert(Arc::clone(new));
        }
        if let Some(instance) = instance {
            self.member_ids_by_instance.insert(instance, Arc::clone(new));
        }
        true
    }

    fn is_in_initial_delay(&self) -> bool {
        self.state == GroupState::PreparingRebalance && matches!(self.join_timer, Some(JoinTimer::Initial { .. }))
    }

    /// Starts a rebalance, or completes the join phase of the current one if all members have joined.
    pub(super) fn rebalance(&mut self, now: CurrentTime) {
        match self.state {
            GroupState::Empty | GroupState::CompletingRebalance | GroupState::Stable => self.prepare_rebalance(now),
            GroupState::PreparingRebalance => self.complete_if_all_joined(now),
            // Only `Dead` can occur here: the other three are states of consumer and streams groups.
            GroupState::Assigning | GroupState::Reconciling | GroupState::NotReady | GroupState::Dead => {}
        }
    }

    fn prepare_rebalance(&mut self, now: CurrentTime) {
        if self.state == GroupState::CompletingRebalance {
            self.discard_assignments_and_refuse_syncs(ResponseError::RebalanceInProgress, now);
        }
        self.sync_deadline = None;

        let was_empty = self.state == GroupState::Empty;
        self.transition(GroupState::PreparingRebalance, now);
        if was_empty {
            self.wait_for_more_members(self.settings.initial_rebalance_delay, self.rebalance_timeout(), now);
        } else {
            self.join_timer = Some(JoinTimer::Rebalance { at: now.at + self.rebalance_timeout() });
            self.complete_if_all_joined(now);
        }
    }

    /// Starts one period of the initial delay, which uses up `delay` of `time_left`. At its end, another period follows if
    /// a member has joined meanwhile and time is left.
    ///
    /// With a delay of 3 s and a rebalance timeout of 10 s, the periods end after 3, 6, 9 and 10 s.
    fn wait_for_more_members(&mut self, delay: Duration, time_left: Duration, now: CurrentTime) {
        let time_for_further_periods = time_left.saturating_sub(delay);
        self.join_timer =
            Some(JoinTimer::Initial { at: now.at + delay, time_for_further_periods, has_new_member_in_period: false });
    }

    /// Completes the join phase if all members have joined, but not before the end of the initial delay.
    pub(super) fn complete_if_all_joined(&mut self, now: CurrentTime) {
        let all_joined =
            self.unused_member_ids.is_empty() && self.members.values().all(|member| member.join_reply.is_some());
        if self.state == GroupState::PreparingRebalance && all_joined && !self.is_in_initial_delay() {
            self.complete_join(now);
        }
    }

    /// Extends the initial delay, or completes the join phase, if its deadline has passed.
    pub(super) fn check_join_timer(&mut self, now: CurrentTime) {
        match self.join_timer {
            Some(JoinTimer::Initial { at, time_for_further_periods, has_new_member_in_period }) if at <= now.at => {
                if has_new_member_in_period && !time_for_further_periods.is_zero() {
                    let delay = self.settings.initial_rebalance_delay.min(time_for_further_periods);
                    self.wait_for_more_members(delay, time_for_further_periods, now);
                } else {
                    self.complete_join(now);
                }
            }
            Some(JoinTimer::Rebalance { at }) if at <= now.at => self.complete_join(now),
            _ => {}
        }
    }

    /// Ends the join phase. Dynamic members that have not joined are removed, and the others begin a new generation.
    fn complete_join(&mut self, now: CurrentTime) {
        self.join_timer = None;
        self.remove_unjoined_members();
        if !self.members.is_empty() {
            let has_leader = self.elect_joined_leader();
            if !has_leader {
                // Only static members are left, and none has joined. They stay until their sessions expire.
                self.join_timer = Some(JoinTimer::Rebalance { at: now.at + self.rebalance_timeout() });
                return;
            }
        }
        self.start_generation(now);
    }

    /// Begins the next generation. The group then waits for its leader's assignments, or is empty.
    fn start_generation(&mut self, now: CurrentTime) {
        // After an overflow, the count starts again at 1, because 0 means that the group was never stored.
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.unsynced_members.clear();
        self.protocol = self.select_protocol();
        let generation = self.generation;
        let members = self.members.len();
        tracing::info!(group = %self.id, generation, members, "group generation started");

        if self.members.is_empty() {
            self.leader = None;
            self.transition(GroupState::Empty, now);
            self.metadata_writes.push(MetadataWrite::EmptyGroup);
            return;
        }

        self.transition(GroupState::CompletingRebalance, now);
        self.answer_pending_joins(now);
        self.sync_deadline = Some(now.at + self.rebalance_timeout());
    }

    fn remove_unjoined_members(&mut self) {
        let removed: Vec<_> = self
            .members
            .values()
            .filter(|member| member.join_reply.is_none() && member.instance.is_none())
            .map(|member| Arc::clone(&member.id))
            .collect();
        for id in removed {
            self.note_cause(&id, "was removed", "no JoinGroup in time");
            self.remove(&id);
        }
    }

    /// Makes sure that the leader is a member that has joined in this rebalance. Returns false if no member has.
    fn elect_joined_leader(&mut self) -> bool {
        if let Some(id) = &self.leader
            && let Some(leader) = self.members.get(id)
            && leader.join_reply.is_some()
        {
            return true;
        }

        let Some(first) = self.members.values().find(|member| member.join_reply.is_some()) else { return false };
        self.leader = Some(Arc::clone(&first.id));
        true
    }

    fn answer_pending_joins(&mut self, now: CurrentTime) {
        let responses: Vec<_> = self.members.keys().map(|id| self.response_for(id)).collect();
        for (member, response) in self.members.values_mut().zip(responses) {
            member.answer_join(Ok(response));
            member.restart_session(now.at);
            member.awaits_first_generation = false;
            self.unsynced_members.insert(Arc::clone(&member.id));
        }
    }

    pub(super) fn remove_and_rebalance(&mut self, id: &str, now: CurrentTime) {
        if let Some(mut member) = self.remove(id) {
            let no_member_id = Arc::default();
            member.refuse(ResponseError::UnknownMemberId, no_member_id);
            self.rebalance(now);
        }
    }
}

fn refuse(reply: JoinSender, code: ResponseError, member: &Arc<str>) {
    // The client may have disconnected.
    let _ = reply.send(Err(JoinError { code, member: Arc::clone(member) }));
}
