//! The state machine of a classic group, with the transitions of Kafka's classic group coordinator. The join phase is
//! in [`super::rebalance`], the rest in [`super::session`]. The caller stores the [`MetadataWrite`]s.
//!
//! A rebalance takes the group through these states:
//!
//! 1. `PreparingRebalance`, the *join phase*: the group waits for a JoinGroup from each member.
//! 2. `CompletingRebalance`: a new *generation* has begun. The group waits for the SyncGroup in which one member, the
//!    *leader*, sends the assignments of all.
//! 3. `Stable`: the assignments are durable, and members get them in response to their SyncGroups.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use indexmap::IndexMap;
use kafka_protocol::ResponseError;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::GroupCoordinatorSettings;
use super::limits::MEMBER_BYTES;
use super::member::{ClassicMember, JoinResponse, JoinResponseMember, JoinResult, MemberIdentity};
use super::records::GroupMetadataValue;
use super::state::{CurrentTime, GroupState};

/// A reason to store a classic group's metadata.
#[derive(Debug)]
pub(super) enum MetadataWrite {
    /// The last member has left.
    EmptyGroup,
    /// The leader has sent the assignments.
    Assignment { generation: i32, leader: Arc<str>, assignments: HashMap<Arc<str>, Bytes> },
    /// A static member has joined under a new id, without a rebalance. Its response waits until that is durable.
    StaticMemberReplaced { reply: oneshot::Sender<JoinResult>, response: JoinResponse },
}

#[derive(Clone, Copy, Debug)]
pub(super) enum JoinTimer {
    /// The first members of an empty group wait for more members. This *initial delay* has one or more periods.
    Initial {
        at: Instant,
        time_for_further_periods: Duration,
        /// Without a new member, no further period follows.
        has_new_member_in_period: bool,
    },
    /// The members of a group that was not empty have to join again by `at`.
    Rebalance { at: Instant },
}

pub(super) struct ClassicGroup {
    pub(super) id: Arc<str>,
    pub(super) settings: Arc<GroupCoordinatorSettings>,
    pub(super) state: GroupState,
    /// When the group entered `state` (milliseconds since 1970), or -1 if its record lacks that time.
    pub(super) state_since_ms: i64,
    pub(super) generation: i32,
    /// The kind of clients in the group, such as "consumer".
    pub(super) protocol_type: Option<Arc<str>>,
    /// The protocol that was selected for this generation. For consumers, this is the name of an assignor.
    pub(super) protocol: Option<Arc<str>>,
    pub(super) leader: Option<Arc<str>>,
    /// In the order in which they have joined.
    pub(super) members: IndexMap<Arc<str>, ClassicMember>,
    pub(super) member_ids_by_instance: HashMap<Arc<str>, Arc<str>>,
    /// Member ids that were given to new clients, each with the deadline for joining with that id.
    pub(super) unused_member_ids: HashMap<Arc<str>, Instant>,
    pub(super) unsynced_members: HashSet<Arc<str>>,
    pub(super) join_timer: Option<JoinTimer>,
    /// When the members that have sent no SyncGroup in this generation are removed.
    pub(super) sync_deadline: Option<Instant>,
    /// The writes that the current request needs. The coordinator appends them before it releases the group's lock.
    pub(super) metadata_writes: Vec<MetadataWrite>,
    /// The rebalance causes of the current request. The coordinator takes them before it releases the group's lock.
    pub(super) unrecorded_causes: Vec<String>,
}

impl ClassicGroup {
    pub(super) fn new(id: Arc<str>, settings: Arc<GroupCoordinatorSettings>, now: CurrentTime) -> Self {
        Self {
            id,
            settings,
            state: GroupState::Empty,
            state_since_ms: now.wall_ms,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: IndexMap::new(),
            member_ids_by_instance: HashMap::new(),
            unused_member_ids: HashMap::new(),
            unsynced_members: HashSet::new(),
            unrecorded_causes: Vec::new(),
            join_timer: None,
            sync_deadline: None,
            metadata_writes: Vec::new(),
        }
    }

    /// A group from its record, with new sessions for its members.
    pub(super) fn from_record(
        id: Arc<str>,
        value: GroupMetadataValue,
        settings: Arc<GroupCoordinatorSettings>,
        now: CurrentTime,
    ) -> Self {
        let mut group = Self::new(id, settings, now);
        group.generation = value.generation;
        if !value.protocol_type.is_empty() {
            group.protocol_type = Some(value.protocol_type);
        }
        group.state_since_ms = value.state_timestamp;

        for member in value.members {
            let member = ClassicMember::from_record(member, value.protocol.as_ref(), now.at);
            if let Some(instance) = &member.instance {
                group.member_ids_by_instance.insert(Arc::clone(instance), Arc::clone(&member.id));
            }
            group.members.insert(Arc::clone(&member.id), member);
        }

        if !group.members.is_empty() {
            group.state = GroupState::Stable;
            group.protocol = value.protocol;
            group.leader = match value.leader {
                Some(leader) if group.members.contains_key(&leader) => Some(leader),
                _ => group.members.keys().next().cloned(),
            };
        }
        group
    }

    pub(super) fn to_record(&self) -> GroupMetadataValue {
        self.to_record_with(|member| member.assignment.clone())
    }

    pub(super) fn to_record_with(&self, assignment_of: impl Fn(&ClassicMember) -> Bytes) -> GroupMetadataValue {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let mut members = Vec::with_capacity(self.members.len());
        for member in self.members.values() {
            members.push(member.to_record(protocol, assignment_of(member)));
        }

        GroupMetadataValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            state_timestamp: self.state_since_ms,
            members,
        }
    }

    pub(super) fn transition(&mut self, state: GroupState, now: CurrentTime) {
        self.state = state;
        self.state_since_ms = now.wall_ms;
    }

    pub(super) fn is_leader(&self, member: &str) -> bool {
        self.leader.as_deref() == Some(member)
    }

    /// Checks that the member exists, and that the instance id, if there is one, belongs to it.
    pub(super) fn check_member(&self, member: &str, instance: Option<&Arc<str>>) -> Result<(), ResponseError> {
        if let Some(instance) = instance {
            match self.member_ids_by_instance.get(instance) {
                None => return Err(ResponseError::UnknownMemberId),
                Some(current) if &**current != member => return Err(ResponseError::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member) { Ok(()) } else { Err(ResponseError::UnknownMemberId) }
    }

    /// Checks that a request comes from a member of the current generation.
    pub(super) fn check_identity(&self, identity: &MemberIdentity) -> Result<(), ResponseError> {
        self.check_member(&identity.member, identity.instance.as_ref())?;
        if identity.generation == self.generation { Ok(()) } else { Err(ResponseError::IllegalGeneration) }
    }

    /// Adds a member. The first one is the leader and determines the protocol type.
    pub(super) fn add(&mut self, member: ClassicMember, protocol_type: Arc<str>) {
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type);
        }
        if let Some(instance) = &member.instance {
            self.member_ids_by_instance.insert(Arc::clone(instance), Arc::clone(&member.id));
        }
        self.leader.get_or_insert_with(|| Arc::clone(&member.id));
        self.unused_member_ids.remove(&member.id);
        self.members.insert(Arc::clone(&member.id), member);
    }

    /// Removes a member. If it was the leader, the remaining member that joined first becomes the leader.
    pub(super) fn remove(&mut self, id: &str) -> Option<ClassicMember> {
        let member = self.members.shift_remove(id)?;
        if let Some(instance) = &member.instance {
            self.member_ids_by_instance.remove(instance);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
        self.unsynced_members.remove(id);
        Some(member)
    }

    pub(super) fn rebalance_timeout(&self) -> Duration {
        self.members.values().map(|member| member.rebalance_timeout).max().unwrap_or_default()
    }

    /// Approximate size of all members in the group's record (bytes).
    pub(super) fn bytes(&self) -> usize {
        self.members.values().map(ClassicMember::bytes).sum()
    }

    /// [`Self::bytes`], and the ids that were handed out but not used yet. Those count like members.
    pub(super) fn memory_bytes(&self) -> usize {
        let unused_id_bytes: usize = self.unused_member_ids.keys().map(|id| MEMBER_BYTES + id.len()).sum();
        self.bytes() + unused_id_bytes
    }

    /// Whether a client with this protocol type and these protocol names can join. One of its protocols has to be
    /// supported by all members. An empty group only requires that the client has a type and a protocol.
    pub(super) fn supports_any<'a>(&self, protocol_type: &str, mut names: impl Iterator<Item = &'a Arc<str>>) -> bool {
        if self.state == GroupState::Empty {
            return !protocol_type.is_empty() && names.next().is_some();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && names.any(|name| self.members.values().all(|member| member.supports(name)))
    }

    /// Selects one of the protocols that all members support. Each member votes for the first of those in its own list.
    pub(super) fn select_protocol(&self) -> Option<Arc<str>> {
        let (_, first) = self.members.first()?;
        let candidates: HashSet<Arc<str>> = first
            .protocols
            .iter()
            .map(|protocol| Arc::clone(&protocol.name))
            .filter(|name| self.members.values().all(|member| member.supports(name)))
            .collect();

        let mut votes: IndexMap<&Arc<str>, usize> = IndexMap::new();
        for member in self.members.values() {
            if let Some(vote) = member.protocols.iter().find(|protocol| candidates.contains(&protocol.name)) {
                *votes.entry(&vote.name).or_default() += 1;
            }
        }

        // In a tie, the protocol that got its first vote earliest wins.
        let most_votes = *votes.values().max()?;
        votes.into_iter().find(|(_, count)| *count == most_votes).map(|(name, _)| Arc::clone(name))
    }

    /// All members with their metadata for the selected protocol, for the leader.
    pub(super) fn response_members(&self) -> Vec<JoinResponseMember> {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        self.members
            .values()
            .map(|member| JoinResponseMember {
                id: Arc::clone(&member.id),
                instance: member.instance.clone(),
                metadata: member.metadata(protocol),
            })
            .collect()
    }

    /// Returns the response to a JoinGroup without the list of members, which only a leader gets.
    pub(super) fn join_response(&self, member: &Arc<str>) -> JoinResponse {
        JoinResponse {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            member: Arc::clone(member),
            skip_assignment: false,
            members: Vec::new(),
        }
    }

    /// Refuses waiting requests, and cancels the metadata writes and timers of a rebalance.
    pub(super) fn cancel_pending(&mut self, code: ResponseError) {
        for member in self.members.values_mut() {
            let id_for_next_join = Arc::clone(&member.id);
            member.refuse(code, id_for_next_join);
        }
        self.metadata_writes.clear();
        self.join_timer = None;
        self.sync_deadline = None;
    }

    /// The next time for [`Self::expire_deadlines`].
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let join_deadline = self.join_timer.map(|timer| match timer {
            JoinTimer::Initial { at, .. } | JoinTimer::Rebalance { at } => at,
        });
        let session_deadlines = self.members.values().filter_map(|member| member.session_deadline);
        let unused_id_deadlines = self.unused_member_ids.values().copied();
        session_deadlines.chain(unused_id_deadlines).chain(join_deadline).chain(self.sync_deadline).min()
    }
}
