//! ConsumerGroupHeartbeat, with which members join, report their partitions, receive new ones and leave.
//!
//! The heartbeat of a member that joins or stays takes these steps:
//!
//! 1. The member's metadata, which includes its subscription, is updated.
//! 2. The group epoch rises if anything has changed that the assignment depends on.
//! 3. A new group epoch gets a new target assignment.
//! 4. The member's current assignment moves one step towards its target, and is sent in the response.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;
use uuid::Uuid;

use super::member::{ConsumerMember, MemberMetadata};
use super::records::ConsumerRecord;
use super::regexes::{StoredMatches, invalid_regex};
use super::{Assignor, ConsumerGroup, ConsumerProtocol, RequestContext, partitions_by_topic};
use crate::group::ConsumerGroupSettings;
use crate::group::limits::{MAX_ASSIGNOR_NAME_CHARS, MAX_GROUP_BYTES, MAX_NAME_BYTES, MIN_HEARTBEAT_INTERVAL};
use crate::group::modern::{
    Assignment, EpochIncrease, GroupError, JOIN_GROUP_EPOCH, LEAVE_GROUP_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH,
    MemberState, Protocol,
};
use crate::group::state::CurrentTime;
use crate::pattern::NamePattern;

/// The rebalance timeout of a heartbeat that does not change it.
const TIMEOUT_UNCHANGED: i32 = -1;

/// A member's heartbeat. `None` means that a value has not changed.
#[derive(Clone, Debug, Default)]
pub struct ConsumerHeartbeatRequest {
    pub group: Arc<str>,
    /// May be empty in version 0 when joining.
    pub member: Arc<str>,
    pub epoch: i32,
    pub instance: Option<Arc<str>>,
    pub rack: Option<Arc<str>>,
    /// -1 means that it has not changed.
    pub rebalance_timeout_ms: i32,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// The subscribed topics.
    pub topic_names: Option<Vec<Arc<str>>>,
    /// The subscribed regular expression. An empty string ends that subscription.
    pub regex: Option<Arc<str>>,
    pub assignor: Option<Arc<str>>,
    /// The member's partitions, by topic id.
    pub owned: Option<Vec<(Uuid, i32)>>,
    /// Whether the client generates its member id (from version 1).
    pub generates_member_id: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerHeartbeatResponse {
    pub member: Arc<str>,
    pub epoch: i32,
    /// `None` if the member leaves.
    pub heartbeat_interval: Option<Duration>,
    /// The member's partitions, by topic id. `None` if they have not changed.
    pub assignment: Option<Vec<(Uuid, Vec<i32>)>>,
}

impl ConsumerHeartbeatRequest {
    pub(super) fn is_leaving(&self) -> bool {
        matches!(self.epoch, LEAVE_GROUP_EPOCH | LEAVE_GROUP_STATIC_MEMBER_EPOCH)
    }

    /// Makes the checks that do not need the group. Their order and messages are Kafka's.
    pub(super) fn check(&self, settings: &ConsumerGroupSettings) -> Result<(), GroupError> {
        let invalid = |message: &str| Err(GroupError::new(ResponseError::InvalidRequest, message));
        let is_empty = |text: &Option<Arc<str>>| text.as_ref().is_some_and(|text| text.is_empty());

        let needs_id = self.generates_member_id || self.epoch > 0 || self.is_leaving();
        if needs_id && self.member.is_empty() {
            return invalid("MemberId can't be empty.");
        }
        if self.group.is_empty() {
            return invalid("GroupId can't be empty.");
        }
        if is_empty(&self.instance) {
            return invalid("InstanceId can't be empty.");
        }
        if is_empty(&self.rack) {
            return invalid("RackId can't be empty.");
        }

        match self.epoch {
            JOIN_GROUP_EPOCH if self.rebalance_timeout_ms == TIMEOUT_UNCHANGED => {
                return invalid("RebalanceTimeoutMs must be provided in first request.");
            }
            JOIN_GROUP_EPOCH if !self.reports_no_partitions() => {
                return invalid("TopicPartitions must be empty when (re-)joining.");
            }
            JOIN_GROUP_EPOCH if self.topic_names.is_none() && self.regex.is_none() => {
                return invalid("Either SubscribedTopicNames or SubscribedTopicRegex must be set in first request.");
            }
            LEAVE_GROUP_STATIC_MEMBER_EPOCH if self.instance.is_none() => return invalid("InstanceId can't be null."),
            epoch if epoch < LEAVE_GROUP_STATIC_MEMBER_EPOCH => return invalid("MemberEpoch is invalid."),
            _ => {}
        }

        self.check_assignor(settings)?;
        let names = [&self.group, &self.member, &self.client_id, &self.client_host].into_iter();
        if names.chain(&self.instance).chain(&self.rack).any(|name| name.len() > MAX_NAME_BYTES) {
            return invalid("A name is too long.");
        }
        if let Some(regex) = self.regex.as_deref().filter(|regex| !regex.is_empty()) {
            NamePattern::check(regex).map_err(|error| invalid_regex(regex, &error))?;
        }
        Ok(())
    }

    /// Whether the member stays in the group, and sends nothing that could cause a new assignment.
    pub(super) fn keeps_subscription(&self) -> bool {
        self.epoch > JOIN_GROUP_EPOCH && self.topic_names.is_none() && self.regex.is_none() && self.assignor.is_none()
    }

    fn reports_no_partitions(&self) -> bool {
        self.owned.as_ref().is_some_and(Vec::is_empty)
    }

    fn check_assignor(&self, settings: &ConsumerGroupSettings) -> Result<(), GroupError> {
        let Some(name) = self.assignor.as_deref() else { return Ok(()) };
        // Clients use short names, never those of Java classes.
        let is_supported = settings.assignors.iter().any(|assignor| assignor.name() == name);
        if is_supported {
            return Ok(());
        }

        let supported: Vec<_> = settings.assignors.iter().map(|assignor| Assignor::name(*assignor)).collect();
        let name: String = name.chars().take(MAX_ASSIGNOR_NAME_CHARS).collect();
        let message = format!("ServerAssignor {name} is not supported. Supported assignors: {}.", supported.join(", "));
        Err(GroupError::new(ResponseError::UnsupportedAssignor, message))
    }

    /// The member's metadata after this heartbeat.
    fn updated_metadata(&self, before: &MemberMetadata) -> MemberMetadata {
        let latest = |new: &Option<Arc<str>>, old: &Option<Arc<str>>| new.clone().or_else(|| old.clone());
        MemberMetadata {
            instance: latest(&self.instance, &before.instance),
            rack: latest(&self.rack, &before.rack),
            client_id: Arc::clone(&self.client_id),
            client_host: Arc::clone(&self.client_host),
            topic_names: match &self.topic_names {
                Some(names) => names.iter().cloned().collect(),
                None => before.topic_names.clone(),
            },
            regex: latest(&self.regex, &before.regex).filter(|regex| !regex.is_empty()),
            rebalance_timeout_ms: match self.rebalance_timeout_ms {
                TIMEOUT_UNCHANGED => before.rebalance_timeout_ms,
                timeout => timeout,
            },
            assignor: latest(&self.assignor, &before.assignor),
            classic: None,
        }
    }

    /// The response to a full request always has the member's assignment.
    fn is_full_request(&self) -> bool {
        let subscribes = self.topic_names.is_some() || self.regex.is_some();
        let has_all_fields = self.rebalance_timeout_ms != TIMEOUT_UNCHANGED && subscribes && self.owned.is_some();
        self.epoch == JOIN_GROUP_EPOCH || has_all_fields
    }
}

/// Which fields of a member's metadata a request changes.
struct MetadataChanges {
    topic_names: bool,
    regex: bool,
    rack: bool,
    assignor: bool,
}

impl MetadataChanges {
    fn between(old: Option<&MemberMetadata>, new: &MemberMetadata) -> Self {
        match old {
            Some(old) => Self {
                topic_names: old.topic_names != new.topic_names,
                regex: old.regex != new.regex,
                rack: old.rack != new.rack,
                assignor: old.assignor != new.assignor,
            },
            // A new member always causes a new assignment, which takes its rack and assignor into account.
            None => Self { topic_names: true, regex: new.regex.is_some(), rack: false, assignor: false },
        }
    }
}

impl ConsumerGroup {
    /// Handles the heartbeat of a member that stays or joins. The caller rolls back after an error.
    pub(super) fn heartbeat(
        &mut self,
        request: &ConsumerHeartbeatRequest,
        context: &RequestContext,
        now: CurrentTime,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        self.check_group_size(&request.member, request.instance.as_ref())?;
        let owned_partitions = request.owned.as_ref().map(|owned| owned.iter().copied().collect::<Assignment>());
        let id =
            if request.member.is_empty() { Uuid::new_v4().to_string().into() } else { Arc::clone(&request.member) };
        // A restarted static member takes over its old place here.
        let old_member =
            self.find_or_replace_member(&id, request.instance.as_ref(), request.epoch, owned_partitions.as_ref())?;

        let old_assignment = old_member.as_ref().map(|member| member.current.assigned.clone());
        let metadata = request.updated_metadata(&old_member.unwrap_or_default().metadata);
        self.update_member(&id, metadata, context, now)?;
        let current = self.reconcile_and_renew_session(&id, owned_partitions.as_ref(), context.image, now)?;

        // A member that waits for its first assignment is told to come back as soon as that can be computed.
        let times = ConsumerProtocol::times(self, context.image);
        let heartbeat_interval = match self.time_to_assignment(&id, now) {
            Some(wait) => wait.max(MIN_HEARTBEAT_INTERVAL).min(times.heartbeat_interval),
            None => times.heartbeat_interval,
        };

        let has_new_assignment = old_assignment.as_ref() != Some(&current.assigned);
        let sends_assignment = request.is_full_request() || has_new_assignment;
        let assignment = if sends_assignment { Some(partitions_by_topic(&current.assigned)) } else { None };
        Ok(ConsumerHeartbeatResponse {
            member: id,
            epoch: current.epoch,
            heartbeat_interval: Some(heartbeat_interval),
            assignment,
        })
    }

    pub(super) fn leave(
        &mut self,
        request: &ConsumerHeartbeatRequest,
        context: &RequestContext,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        let member = Arc::clone(&request.member);
        let epoch = request.epoch;
        self.leave_member(&member, request.instance.as_ref(), epoch, context.image)?;
        Ok(ConsumerHeartbeatResponse { member, epoch, heartbeat_interval: None, assignment: None })
    }

    /// Stores a member's metadata, then updates the group epoch and the target assignment if necessary.
    pub(super) fn update_member(
        &mut self,
        id: &Arc<str>,
        metadata: MemberMetadata,
        context: &RequestContext,
        now: CurrentTime,
    ) -> Result<(), GroupError> {
        let old_metadata = self.members.get(id).map(|member| member.metadata.clone());
        let changes = MetadataChanges::between(old_metadata.as_ref(), &metadata);
        let subscription_changed = changes.topic_names || changes.regex;

        // As in Kafka, a member that subscribes both by name and by regular expression gets the named topics at once.
        // Matching its expression is deferred until the next heartbeat.
        let defers_regex = changes.regex && !metadata.topic_names.is_empty();
        let matches =
            context.matches.filter(|matches| !defers_regex && metadata.regex.as_ref() == Some(&matches.regex));

        if changes.rack {
            // `follow_zones` later checks if this is worth a new assignment.
            self.protocol.zone_changes.note_change(now);
        }
        // The members vote for the group's assignor. The votes are counted only if this member changes its own.
        let assignor_before_vote = if changes.assignor { Some(self.preferred_assignor()) } else { None };
        if old_metadata.as_ref() != Some(&metadata) {
            self.put_metadata(id, metadata)?;
            self.remove_unused_regexes();
        }

        let matches_changed = match matches {
            Some(matches) => self.store_matches(matches, now)? == StoredMatches::Changed,
            None => false,
        };
        if subscription_changed {
            self.check_subscription_count()?;
        }

        let group_assignor_changed = assignor_before_vote.is_some_and(|before| before != self.preferred_assignor());
        let increase = if subscription_changed || matches_changed || group_assignor_changed {
            EpochIncrease::Always
        } else {
            EpochIncrease::IfTopicsChanged
        };
        self.update_epoch_and_target(id, increase, context, now);

        if subscription_changed {
            self.revoke_unsubscribed(id, context.image);
        }
        Ok(())
    }

    /// Fails if the metadata has made the group too large.
    fn put_metadata(&mut self, id: &Arc<str>, metadata: MemberMetadata) -> Result<(), GroupError> {
        self.apply_and_queue(ConsumerRecord::MemberMetadata(Arc::clone(id), Some(metadata)));
        if self.bytes() > MAX_GROUP_BYTES {
            return Err(ResponseError::GroupMaxSizeReached.into());
        }
        Ok(())
    }

    /// Raises the group epoch and computes a new target assignment where they are due. `id` is the request's member.
    fn update_epoch_and_target(
        &mut self,
        id: &str,
        increase: EpochIncrease,
        context: &RequestContext,
        now: CurrentTime,
    ) {
        self.update_epoch(increase, context.image);

        // After a change of zones, a new assignment may give members more partitions in their own zone.
        let zones_need_assignment = self.follow_zones(context, now);
        if zones_need_assignment {
            self.update_epoch(EpochIncrease::Always, context.image);
        }

        // Large groups delay their next assignment. A classic member cannot wait for it: it would join again and again.
        let is_classic_member = self.members.get(id).is_some_and(ConsumerMember::is_classic);
        if is_classic_member || !self.is_too_soon_to_assign(now) {
            self.update_target_assignment(context, now);
        }
    }

    /// Revokes the partitions of topics that a member no longer subscribes to, because clients fail when they are
    /// assigned such a topic. This is needed only while the normal reconciliation waits for a new target assignment or
    /// for an earlier revocation.
    fn revoke_unsubscribed(&mut self, id: &Arc<str>, image: &CatalogImage) {
        let Some(member) = self.members.get(id) else { return };
        let Some(old_target) = self.target_assignments.get(id) else { return };
        let is_target_current = self.epoch.epoch == self.target_assignment_epoch;
        if is_target_current && member.current.state != MemberState::UnrevokedPartitions {
            return;
        }

        let topics: BTreeSet<_> =
            self.topics_of(&member.metadata).filter_map(|name| image.topic(name)).map(|topic| topic.id).collect();
        let new_target = old_target.partitions().filter(|(topic, _)| topics.contains(topic)).collect();

        let mut current = member.current.clone();
        for (topic, partition) in member.current.assigned.partitions().filter(|(topic, _)| !topics.contains(topic)) {
            current.assigned.remove(topic, partition);
            current.revoking.insert(topic, partition);
            current.state = MemberState::UnrevokedPartitions;
        }

        self.apply_and_queue(ConsumerRecord::TargetAssignment(Arc::clone(id), Some(new_target)));
        self.apply_and_queue(ConsumerRecord::CurrentAssignment(Arc::clone(id), Some(current)));
    }
}
