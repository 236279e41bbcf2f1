//! StreamsGroupHeartbeat, with which members join, report their tasks, receive new ones and leave.
//!
//! The heartbeat of a member that joins or stays takes these steps:
//!
//! 1. The topology and the member's metadata are stored, if they have changed.
//! 2. The group epoch rises if anything has changed that the assignment depends on.
//! 3. A new group epoch gets a new target assignment. A group that was empty first waits for more members, during the
//!    *initial rebalance delay*.
//! 4. The member's tasks move one step towards its target, and are sent in the response.
//!
//! Three sets of a member's tasks appear here: it owns those that it reports, its current assignment has those that it may
//! run now, and its target assignment has those that the assignor has chosen.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::StreamsGroupHeartbeatResponse;
use kafka_protocol::messages::streams_group_heartbeat_request::TopicInfo;
use kafka_protocol::messages::streams_group_heartbeat_response::{Status, TaskIds};
use lockgate_catalog::CatalogImage;
use lockgate_catalog::streams_config::StreamsConfig;

use super::assignor::{self, MemberSpec, SubtopologySpec};
use super::member::{MemberMetadata, Role, TaskKey, Tasks};
use super::records::StreamsRecord;
use super::request::{StreamsHeartbeat, invalid_request};
use super::topology::StoredTopology;
use super::{StreamsGroup, StreamsStatus};
use crate::group::limits::{MAX_CREATED_TOPICS, MAX_GROUP_BYTES, MAX_QUICK_ITEMS, MIN_HEARTBEAT_INTERVAL};
use crate::group::member::duration_to_ms;
use crate::group::memory::MemoryRoom;
use crate::group::modern::{
    EpochIncrease, GroupEpoch, GroupError, JOIN_GROUP_EPOCH, LEAVE_GROUP_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH,
};
use crate::group::state::CurrentTime;

/// The epoch of a new group and of its empty assignment. Members have this epoch while they wait for their first tasks. It is
/// not 0, because a heartbeat with epoch 0 asks to join.
const FIRST_EPOCH: i32 = 1;
const FIRST_VERSION_WITH_MISSING_TAGS: i16 = 1;

#[derive(Debug)]
pub struct StreamsHeartbeatResult {
    pub response: StreamsGroupHeartbeatResponse,
    /// Internal topics, which the caller creates with the client's rights.
    pub missing_topics: Vec<TopicInfo>,
}

#[derive(PartialEq, Eq)]
enum MetadataEffect {
    KeepsAssignment,
    NeedsRebalance,
}

fn task_ids(tasks: &Tasks, role: Role) -> Vec<TaskIds> {
    tasks
        .by_subtopology(role)
        .map(|(id, partitions)| TaskIds::default().with_subtopology_id(id).with_partitions(partitions))
        .collect()
}

impl StreamsGroup {
    /// Whether a heartbeat concerns only a few tasks of its own member: it causes no assignment, and gets no list of all endpoints or
    /// of missing topics.
    pub(super) fn is_quick(&self, heartbeat: &StreamsHeartbeat, image: &CatalogImage) -> bool {
        let request = heartbeat.request;
        let Some(member) = self.members.get(request.member_id.as_str()) else { return false };
        let may_get_endpoints = request.endpoint_information_epoch != self.endpoint_epoch()
            || (self.protocol.members_with_endpoint > 0 && !member.is_reconciled_to(self.target_assignment_epoch));

        request.member_epoch > JOIN_GROUP_EPOCH
            && !may_get_endpoints
            && self.is_ready()
            && self.is_settled_for(&request.member_id, image)
            && member.metadata.tags.len() <= MAX_QUICK_ITEMS
            && heartbeat.updated_metadata(Some(&member.metadata)) == member.metadata
    }

    /// Handles a heartbeat. The caller rolls back after an error.
    pub(super) fn heartbeat(
        &mut self,
        heartbeat: &StreamsHeartbeat,
        image: &CatalogImage,
        room: MemoryRoom<'_>,
        now: CurrentTime,
    ) -> Result<StreamsHeartbeatResult, GroupError> {
        let request = heartbeat.request;
        let id: Arc<str> = request.member_id.as_str().into();
        let result = match request.member_epoch {
            epoch @ (LEAVE_GROUP_EPOCH | LEAVE_GROUP_STATIC_MEMBER_EPOCH) => {
                self.leave_member(&id, heartbeat.reported.instance.as_ref(), epoch, image)?;
                let member_id = request.member_id.clone();
                let response =
                    StreamsGroupHeartbeatResponse::default().with_member_id(member_id).with_member_epoch(epoch);
                StreamsHeartbeatResult { response, missing_topics: Vec::new() }
            }
            _ => self.stay(&id, heartbeat, image, room, now)?,
        };

        if request.shutdown_application && !self.is_empty() {
            // Only the first member that asks for the shutdown is remembered.
            self.protocol.shutdown_requested_by.get_or_insert(id);
        }
        Ok(result)
    }

    fn stay(
        &mut self,
        id: &Arc<str>,
        heartbeat: &StreamsHeartbeat,
        image: &CatalogImage,
        room: MemoryRoom<'_>,
        now: CurrentTime,
    ) -> Result<StreamsHeartbeatResult, GroupError> {
        let request = heartbeat.request;
        let reported_tasks = heartbeat.owned.as_ref();
        let owned_tasks = reported_tasks.map(|reported| self.with_promotions(id, reported));
        let config = StreamsConfig::of(&self.id, image);
        let instance = heartbeat.reported.instance.as_ref();

        self.check_group_size(id, instance)?;
        self.store_first_epochs_if_new();

        // A copy from before this heartbeat, or `None` for a new member.
        let old_member = self.find_or_replace_member(id, instance, request.member_epoch, owned_tasks.as_ref())?;
        if let Some(topology) = &heartbeat.topology {
            self.set_topology(topology)?;
        }
        if self.is_empty() {
            // The first member starts the delay. It becomes part of the group only when its metadata is stored below.
            self.protocol.initial_delay_end = Some(now.at + config.initial_rebalance_delay);
        }
        let old_metadata = old_member.as_ref().map(|member| &member.metadata);
        let effect = self.store_metadata(id, heartbeat, old_metadata)?;
        self.note_task_offsets(id, heartbeat, room);

        // The group epoch also rises if topics or the assignor's configs have changed.
        let increase = match effect {
            MetadataEffect::NeedsRebalance => EpochIncrease::Always,
            MetadataEffect::KeepsAssignment => EpochIncrease::IfTopicsChanged,
        };
        self.update_epoch(increase, image);

        if self.is_task_assignment_due(now) {
            self.update_target_assignment(&config, now);
        }

        let current = self.reconcile_and_renew_session(id, owned_tasks.as_ref(), image, now)?;

        let tasks_changed = old_member.is_none_or(|old_member| old_member.current.assigned != current.assigned);
        let may_have_missed_response = request.member_epoch != current.epoch
            || reported_tasks.is_some_and(|reported| *reported != current.assigned);
        let mut response = self.response_without_tasks(id, heartbeat, current.epoch, &config, now);
        if tasks_changed || may_have_missed_response {
            response.active_tasks = Some(task_ids(&current.assigned, Role::Active));
            response.standby_tasks = Some(task_ids(&current.assigned, Role::Standby));
            response.warmup_tasks = Some(Vec::new());
        }

        let missing_topics = match &self.protocol.topics {
            Some(topics) => topics.missing.iter().take(MAX_CREATED_TOPICS).cloned().collect(),
            None => Vec::new(),
        };
        Ok(StreamsHeartbeatResult { response, missing_topics })
    }

    fn store_first_epochs_if_new(&mut self) {
        let is_new_group = self.epoch.epoch == 0;
        if is_new_group {
            self.apply_and_queue(StreamsRecord::GroupEpoch(Some(GroupEpoch { epoch: FIRST_EPOCH, metadata_hash: 0 })));
            self.apply_and_queue(StreamsRecord::TargetAssignmentEpoch(Some(FIRST_EPOCH)));
        }
    }

    fn is_task_assignment_due(&self, now: CurrentTime) -> bool {
        let group_epoch = self.epoch.epoch;
        let is_target_outdated = self.target_assignment_epoch < group_epoch;
        let waits_for_members = self.initial_delay_left(now).is_some();
        let pauses_after_large_assignment = self.next_assignment_at.is_some_and(|at| now.at < at);
        is_target_outdated && !waits_for_members && !pauses_after_large_assignment
    }

    /// Returns the time that is left of the initial rebalance delay, or `None` if it is over.
    fn initial_delay_left(&self, now: CurrentTime) -> Option<Duration> {
        let until = self.protocol.initial_delay_end?;
        if now.at < until { Some(until - now.at) } else { None }
    }

    fn store_metadata(
        &mut self,
        id: &Arc<str>,
        heartbeat: &StreamsHeartbeat,
        before: Option<&MemberMetadata>,
    ) -> Result<MetadataEffect, GroupError> {
        let metadata = heartbeat.updated_metadata(before);
        if before == Some(&metadata) {
            return Ok(MetadataEffect::KeepsAssignment);
        }

        // A static member that returns from another address causes no rebalance.
        let is_static = heartbeat.reported.instance.is_some();
        let is_same_for_assignor = before.is_some_and(|before| before.is_assigned_like(&metadata));
        let effect = if is_static && is_same_for_assignor {
            MetadataEffect::KeepsAssignment
        } else {
            MetadataEffect::NeedsRebalance
        };

        self.apply_and_queue(StreamsRecord::MemberMetadata(Arc::clone(id), Some(metadata)));
        // Task offsets do not count here, because they are not stored and have a limit of their own.
        if self.bytes() - self.protocol.task_offset_bytes() > MAX_GROUP_BYTES {
            return Err(ResponseError::GroupMaxSizeReached.into());
        }
        Ok(effect)
    }

    /// Builds a response whose task lists are null, which tells the member that its tasks have not changed.
    fn response_without_tasks(
        &self,
        id: &Arc<str>,
        heartbeat: &StreamsHeartbeat,
        member_epoch: i32,
        config: &StreamsConfig,
        now: CurrentTime,
    ) -> StreamsGroupHeartbeatResponse {
        let request = heartbeat.request;
        let initial_delay_left = self.initial_delay_left(now);
        let interval = match initial_delay_left {
            // The member should come back as soon as the delay ends.
            Some(delay) => delay.max(MIN_HEARTBEAT_INTERVAL).min(config.times.heartbeat_interval),
            None => config.times.heartbeat_interval,
        };

        // The members' endpoints for interactive queries have an epoch of their own, and are sent only when it differs.
        let endpoint_epoch = self.endpoint_epoch();
        let has_new_endpoints = endpoint_epoch != request.endpoint_information_epoch;

        StreamsGroupHeartbeatResponse::default()
            .with_member_id(request.member_id.clone())
            .with_member_epoch(member_epoch)
            .with_heartbeat_interval_ms(duration_to_ms(interval))
            .with_task_offset_interval_ms(duration_to_ms(config.task_offset_interval))
            .with_acceptable_recovery_lag(config.acceptable_recovery_lag)
            .with_status(Some(self.statuses(id, heartbeat, config, initial_delay_left)))
            .with_endpoint_information_epoch(endpoint_epoch)
            .with_partitions_by_user_endpoint(has_new_endpoints.then(|| self.partitions_by_endpoint()))
    }

    /// Returns the reported tasks, with each standby that the coordinator has promoted replaced by the active task. The
    /// member may have missed the response with that promotion.
    ///
    /// For example, a member reports the standby of task 3, but is assigned the active task 3. It counts as owning the
    /// active task. The same holds if it is already asked to give that active task up again (`revoking`).
    fn with_promotions(&self, id: &str, reported: &Tasks) -> Tasks {
        let Some(current) = self.members.get(id).map(|member| &member.current) else { return reported.clone() };

        let mut tasks = Tasks::default();
        for (key, partition) in reported.partitions() {
            if current.assigned.contains(key.clone(), partition) {
                tasks.insert(key, partition);
                continue;
            }

            let active = TaskKey { role: Role::Active, ..key.clone() };
            let is_promoted = current.assigned.contains(active.clone(), partition)
                || current.revoking.contains(active.clone(), partition);
            tasks.insert(if is_promoted { active } else { key }, partition);
        }
        tasks
    }

    /// Remembers how far the member's task states have got in their changelogs. The assignor prefers the newest state.
    fn note_task_offsets(&mut self, id: &Arc<str>, heartbeat: &StreamsHeartbeat, room: MemoryRoom<'_>) {
        if heartbeat.is_joining() {
            // The member may have replaced a static one, whose offsets are no longer needed.
            self.forget_task_offsets();
        }
        if let Some(offsets) = &heartbeat.request.task_offsets {
            self.protocol.task_offsets.set(id, offsets, room);
        }
        if let Some(offsets) = &heartbeat.request.task_end_offsets {
            self.protocol.task_end_offsets.set(id, offsets, room);
        }
    }

    /// Stores a joining member's topology. It may differ from the group's only while the group has no members.
    fn set_topology(&mut self, topology: &Arc<StoredTopology>) -> Result<(), GroupError> {
        if let Some(group_topology) = &self.protocol.topology {
            if group_topology.encoded == topology.encoded {
                return Ok(());
            }
            if !self.is_empty() {
                return Err(different_topology_error(topology.epoch(), group_topology.epoch()));
            }
        }

        let topology_record = StreamsRecord::Protocol(Some(Arc::clone(topology)));
        self.apply_and_queue(topology_record);
        Ok(())
    }

    /// Computes the target assignment for the current group epoch. It is empty while the group is not ready.
    fn update_target_assignment(&mut self, config: &StreamsConfig, now: CurrentTime) {
        let subtopologies = self.assignable_subtopologies(config);
        let no_tasks = Tasks::default();
        let members = self.members.iter().map(|(id, member)| MemberSpec {
            process: &member.metadata.process,
            rack: config.rack_tags().map(|tag| member.metadata.tags.get(tag).map(AsRef::as_ref)).collect(),
            previous: self.target_assignments.get(id).unwrap_or(&no_tasks),
            offsets: self.protocol.task_offsets.of(id),
        });

        let assignments = assignor::assign(&Vec::from_iter(members), &subtopologies);
        let task_count = assignments.iter().map(Tasks::len).sum();
        let targets: Vec<_> = self.members.keys().cloned().zip(assignments).collect();
        self.set_target_assignment(targets, task_count, now);
    }

    /// Describes the subtopologies for the assignor. Returns none unless the group is ready.
    fn assignable_subtopologies(&self, config: &StreamsConfig) -> Vec<SubtopologySpec> {
        let mut subtopologies = Vec::new();
        if self.is_ready()
            && let Some(topology) = &self.protocol.topology
            && let Some(topics) = &self.protocol.topics
        {
            subtopologies.extend(topology.subtopologies().map(|subtopology| SubtopologySpec {
                id: subtopology.subtopology_id.as_str().into(),
                task_count: topics.tasks_of(subtopology),
                // A subtopology without changelogs has no state that a standby could keep.
                standbys_per_task: if subtopology.state_changelog_topics.is_empty() {
                    0
                } else {
                    config.standby_replicas
                },
            }));
        }
        subtopologies
    }

    fn statuses(
        &self,
        id: &Arc<str>,
        heartbeat: &StreamsHeartbeat,
        config: &StreamsConfig,
        initial_delay_left: Option<Duration>,
    ) -> Vec<Status> {
        let mut statuses = Vec::new();
        if initial_delay_left.is_some() {
            let detail = "Assignment delayed due to the configured initial rebalance delay.";
            statuses.push(StreamsStatus::AssignmentDelayed.with(detail.into()));
        }
        if let Some(topics) = &self.protocol.topics
            && let Some(problem) = &topics.problem
        {
            statuses.push(problem.clone());
        }

        if self.protocol.shutdown_requested_by.is_some() || heartbeat.request.shutdown_application {
            let member = self.protocol.shutdown_requested_by.as_ref().unwrap_or(id);
            statuses.push(StreamsStatus::ShutdownApplication.with(format!(
                "Streams group member {member} encountered a fatal error and requested a shutdown for the entire \
                 application."
            )));
        }

        if heartbeat.version >= FIRST_VERSION_WITH_MISSING_TAGS
            && let Some(member) = self.members.get(id)
        {
            let missing: Vec<_> = config.rack_tags().filter(|tag| !member.metadata.tags.contains_key(*tag)).collect();
            if !missing.is_empty() {
                let detail = format!("Missing client tags for rack-aware standby assignment: {}.", missing.join(", "));
                statuses.push(StreamsStatus::MissingClientTags.with(detail));
            }
        }
        statuses
    }
}

/// The error for a member whose topology differs from that of the other members.
fn different_topology_error(member_topology_epoch: i32, group_topology_epoch: i32) -> GroupError {
    if member_topology_epoch < group_topology_epoch {
        let message = format!(
            "The member's topology epoch {member_topology_epoch} is behind the group's topology epoch {group_topology_epoch}."
        );
        return GroupError::new(ResponseError::StreamsTopologyFenced, message);
    }
    invalid_request(
        "The topology differs from that of the group's members. Stop all instances of the application, and \
         start the new ones when the group is empty.",
    )
}
