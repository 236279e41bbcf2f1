//! Members of a consumer group that use the classic protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup. None of
//! them is the leader, because the coordinator assigns the partitions.
//!
//! Such a member sees its member epoch as the generation. It can move towards its target assignment only by joining
//! again, so the group answers `RebalanceInProgress` whenever there is a step to take. The JoinGroup then reports the
//! partitions that the member owns, and the following SyncGroup returns its new assignment.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;

use super::embedded;
use super::member::{ClassicMemberMetadata, ConsumerMember, MemberMetadata};
use super::{ConsumerGroup, RequestContext};
use crate::group::member::{
    JoinError, JoinRequest, JoinResponse, MemberIdentity, SyncRequest, SyncResponse, duration_to_ms, new_member_id,
};
use crate::group::modern::{Assignment, MemberState, Metadata};
use crate::group::state::CurrentTime;
use crate::group::{CONSUMER_PROTOCOL_TYPE, GroupMigrationPolicy};

impl ConsumerGroup {
    /// Handles the JoinGroup of a new or existing member. The caller rolls back after an error.
    pub(super) fn classic_join(
        &mut self,
        join: &JoinRequest,
        context: &RequestContext,
        now: CurrentTime,
    ) -> Result<JoinResponse, JoinError> {
        let is_new = join.member.is_empty();
        let id = if is_new { new_member_id(join) } else { Arc::clone(&join.member) };
        let refused = |code| JoinError { code, member: Arc::clone(&join.member) };

        self.check_classic_join(join, &id).map_err(refused)?;
        if is_new && join.require_known_member_id && join.instance.is_none() {
            // The client has to join again with this id, so that a lost response leaves no member behind.
            return Err(JoinError { code: ResponseError::MemberIdRequired, member: id });
        }

        self.admit_classic_member(id, join, context, now).map_err(refused)
    }

    /// Adds or updates the member `id`, moves it one step towards its target assignment, and sets its deadlines.
    fn admit_classic_member(
        &mut self,
        id: Arc<str>,
        join: &JoinRequest,
        context: &RequestContext,
        now: CurrentTime,
    ) -> Result<JoinResponse, ResponseError> {
        let protocol = join.protocols.first().ok_or(ResponseError::InconsistentGroupProtocol)?;
        let subscription =
            embedded::decode_subscription(&protocol.metadata).map_err(|_| ResponseError::InconsistentGroupProtocol)?;

        self.join_static_member(join, &id)?;
        let metadata = MemberMetadata {
            instance: join.instance.clone(),
            rack: subscription.rack,
            client_id: Arc::clone(&join.client_id),
            client_host: Arc::clone(&join.client_host),
            topic_names: subscription.topics,
            regex: None,
            rebalance_timeout_ms: duration_to_ms(join.rebalance_timeout),
            assignor: None,
            classic: Some(ClassicMemberMetadata {
                session_timeout_ms: duration_to_ms(join.session_timeout),
                protocols: join.protocols.clone(),
            }),
        };
        let owned_partitions = partitions_by_id(context.image, &subscription.owned_partitions);

        // If the subscription has changed, this also raises the group's epoch and computes a new target assignment.
        self.update_member(&id, metadata, context, now).map_err(|error| error.code)?;
        self.reconcile(&id, Some(&owned_partitions)).map_err(|error| error.code)?;
        let member = self.members.get(&id).ok_or(ResponseError::UnknownMemberId)?;
        let generation = member.current.epoch;

        let deadlines = self.deadlines_of(&id);
        deadlines.session = Some(now.at + join.session_timeout);
        deadlines.sync = Some(now.at + join.rebalance_timeout);
        deadlines.join = None;
        deadlines.revocation = None;

        Ok(JoinResponse {
            generation,
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.into()),
            protocol: Some(Arc::clone(&protocol.name)),
            leader: "".into(),
            member: id,
            skip_assignment: false,
            members: Vec::new(),
        })
    }

    /// Checks the migration policy, the group's size and the member's protocols.
    fn check_classic_join(&self, join: &JoinRequest, id: &Arc<str>) -> Result<(), ResponseError> {
        // A classic member that joined before migration was disabled may still join again.
        let is_classic_member = self.members.get(id).is_some_and(ConsumerMember::is_classic);
        if self.consumer_settings().migration == GroupMigrationPolicy::Disabled && !is_classic_member {
            tracing::info!(group = %self.id, why = "migration is disabled", "classic member cannot join consumer group");
            return Err(ResponseError::InconsistentGroupProtocol);
        }

        self.check_group_size(id, join.instance.as_ref()).map_err(|error| error.code)?;
        if self.supports(join) { Ok(()) } else { Err(ResponseError::InconsistentGroupProtocol) }
    }

    /// Whether the joining client is a consumer, and offers a protocol that all other classic members support.
    fn supports(&self, join: &JoinRequest) -> bool {
        if &*join.protocol_type != CONSUMER_PROTOCOL_TYPE {
            return false;
        }

        let others: Vec<_> = self
            .members
            .iter()
            .filter(|(id, _)| **id != join.member)
            .filter_map(|(_, member)| member.metadata.classic.as_ref())
            .collect();
        join.protocols.iter().any(|offered| {
            others.iter().all(|other| other.protocols.iter().any(|protocol| protocol.name == offered.name))
        })
    }

    /// Checks a static member's ids. A new member takes the place of the member that had its instance id.
    fn join_static_member(&mut self, join: &JoinRequest, id: &Arc<str>) -> Result<(), ResponseError> {
        let Some(instance) = &join.instance else { return Ok(()) };
        let is_new = join.member.is_empty();
        match self.member_ids_by_instance.get(instance).cloned() {
            Some(owner_id) if is_new => {
                self.replace(&owner_id, id);
            }
            Some(owner_id) if owner_id == *id => {}
            Some(_) => return Err(ResponseError::FencedInstanceId),
            None if is_new => {}
            None => return Err(ResponseError::UnknownMemberId),
        }
        Ok(())
    }

    /// Handles a SyncGroup, and returns the member's current assignment.
    pub(in crate::group) fn classic_sync(
        &mut self,
        sync: &SyncRequest,
        image: &CatalogImage,
        now: CurrentTime,
    ) -> Result<SyncResponse, ResponseError> {
        let identity = &sync.identity;
        let id = self.classic_member(identity)?;
        let Some(member) = self.members.get(&id) else { return Err(ResponseError::UnknownMemberId) };

        let classic = member.metadata.classic.clone().unwrap_or_default();
        let protocol = classic.protocols.first().map(|protocol| Arc::clone(&protocol.name));
        let has_wrong_type = sync.protocol_type.as_deref().is_some_and(|name| name != CONSUMER_PROTOCOL_TYPE);
        let has_wrong_protocol = sync.protocol.is_some() && sync.protocol != protocol;
        if has_wrong_type || has_wrong_protocol {
            return Err(ResponseError::InconsistentGroupProtocol);
        }

        // A member that has to revoke partitions gets even an outdated assignment, because it cannot reach the group's
        // epoch before it has revoked them.
        let group_epoch = self.epoch.epoch;
        let is_assignment_outdated = member.current.epoch < group_epoch;
        if is_assignment_outdated && member.current.state != MemberState::UnrevokedPartitions {
            self.require_rejoin(&id, now);
            return Err(ResponseError::RebalanceInProgress);
        }

        let assignment = classic_assignment(member, image);
        let session_deadline = now.at + member.session_timeout(self.consumer_settings().session_timeout);
        let deadlines = self.deadlines_of(&id);
        deadlines.session = Some(session_deadline);
        deadlines.sync = None;
        Ok(SyncResponse { protocol_type: sync.protocol_type.clone(), protocol: sync.protocol.clone(), assignment })
    }

    /// Handles a Heartbeat: extends the member's session, and tells it whether it has to join again.
    pub(in crate::group) fn classic_heartbeat(
        &mut self,
        identity: &MemberIdentity,
        now: CurrentTime,
    ) -> Result<(), ResponseError> {
        let id = self.classic_member(identity)?;
        let Some(member) = self.members.get(&id) else { return Err(ResponseError::UnknownMemberId) };

        let has_to_join = self.has_step_to_take(&id, member);
        let session_deadline = now.at + member.session_timeout(self.consumer_settings().session_timeout);
        self.deadlines_of(&id).session = Some(session_deadline);
        if has_to_join {
            self.require_rejoin(&id, now);
            return Err(ResponseError::RebalanceInProgress);
        }
        Ok(())
    }

    /// Whether there is a new epoch for the member, or partitions that it has to give up or can now get.
    fn has_step_to_take(&self, id: &str, member: &ConsumerMember) -> bool {
        let group_epoch = self.epoch.epoch;
        if member.current.epoch < group_epoch {
            return true;
        }

        match member.current.state {
            MemberState::UnrevokedPartitions => true,
            MemberState::UnreleasedPartitions => !self.waits_for_unreleased(id, member),
            MemberState::Stable | MemberState::Unknown => false,
        }
    }

    /// Whether other members still own partitions of the member's target assignment.
    fn waits_for_unreleased(&self, id: &str, member: &ConsumerMember) -> bool {
        let Some(target) = self.target_assignments.get(id) else { return false };
        target.partitions().any(|(topic, partition)| {
            !member.current.assigned.contains(topic, partition) && self.owners.contains_key(&(topic, partition))
        })
    }

    /// Starts the deadline for the member's next JoinGroup, unless it is already running.
    fn require_rejoin(&mut self, id: &Arc<str>, now: CurrentTime) {
        let timeout = self.members.get(id).map(|member| member.metadata.rebalance_timeout()).unwrap_or_default();
        self.deadlines_of(id).join.get_or_insert(now.at + timeout);
    }

    /// Returns the id of the member that has sent a request, after checking its ids and generation.
    fn classic_member(&self, identity: &MemberIdentity) -> Result<Arc<str>, ResponseError> {
        if let Some(instance) = &identity.instance {
            match self.member_ids_by_instance.get(instance) {
                None => return Err(ResponseError::UnknownMemberId),
                Some(current) if *current != identity.member => return Err(ResponseError::FencedInstanceId),
                Some(_) => {}
            }
        }

        let member = self.members.get(&identity.member).filter(|member| member.is_classic());
        let member = member.ok_or(ResponseError::UnknownMemberId)?;
        if member.current.epoch != identity.generation {
            return Err(ResponseError::IllegalGeneration);
        }
        Ok(Arc::clone(&identity.member))
    }

    /// Looks up the members of a LeaveGroup, each given as member id and instance id. Returns the member id or an error
    /// for each.
    pub(super) fn classic_leavers(
        &self,
        members: &[(Arc<str>, Option<Arc<str>>)],
    ) -> Vec<Result<Arc<str>, ResponseError>> {
        members.iter().map(|(member, instance)| self.classic_leaver(member, instance.as_ref())).collect()
    }

    fn classic_leaver(&self, member: &Arc<str>, instance: Option<&Arc<str>>) -> Result<Arc<str>, ResponseError> {
        let id = match instance {
            None => member,
            Some(instance) => {
                let current = self.member_ids_by_instance.get(instance).ok_or(ResponseError::UnknownMemberId)?;
                // An administrator can name a static member by its instance id alone, with an empty member id.
                if !member.is_empty() && member != current {
                    return Err(ResponseError::FencedInstanceId);
                }
                current
            }
        };
        if self.members.contains_key(id) { Ok(Arc::clone(id)) } else { Err(ResponseError::UnknownMemberId) }
    }
}

/// Replaces names with topic ids. Partitions of deleted topics are omitted.
pub(super) fn partitions_by_id(image: &CatalogImage, partitions: &[(Arc<str>, i32)]) -> Assignment {
    partitions.iter().filter_map(|(name, partition)| Some((image.topic(name)?.id, *partition))).collect()
}

/// Encodes a member's current assignment for the classic protocol.
pub(super) fn classic_assignment(member: &ConsumerMember, image: &CatalogImage) -> bytes::Bytes {
    // The assignment is encoded in the same version as the member's subscription.
    let classic = member.metadata.classic.as_ref();
    let subscription = classic.and_then(|classic| classic.protocols.first()).map(|protocol| protocol.metadata.clone());

    let topics = member.current.assigned.topics();
    let by_name: BTreeMap<_, _> = topics
        .filter_map(|(topic, partitions)| image.topic_names.get(&topic).map(|name| (name.as_str(), partitions)))
        .collect();
    embedded::encode_assignment(&subscription.unwrap_or_default(), by_name.into_iter())
}
