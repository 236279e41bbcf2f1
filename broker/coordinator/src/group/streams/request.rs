//! Checks a StreamsGroupHeartbeat as far as that needs no group, and copies the values that a group stores.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::StreamsGroupHeartbeatRequest;
use kafka_protocol::protocol::StrBytes;
use lockgate_protocol::streams::SubtopologyTopics;

use super::member::{MemberMetadata, Tasks};
use super::topology::StoredTopology;
use crate::group::limits::MAX_NAME_BYTES;
use crate::group::modern::{GroupError, JOIN_GROUP_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH};

/// The `rebalance_timeout_ms` of a heartbeat that omits the timeout.
const OMITTED_TIMEOUT: i32 = -1;

/// A checked heartbeat.
#[derive(Debug)]
pub struct StreamsHeartbeat<'a> {
    pub(super) request: &'a StreamsGroupHeartbeatRequest,
    pub(super) version: i16,
    /// The member's metadata according to this request alone. [`Self::updated_metadata`] fills in the omitted values.
    pub(super) reported: MemberMetadata,
    pub(super) topology: Option<Arc<StoredTopology>>,
    /// The tasks that the member says it has, or `None` if the request omits them.
    pub(super) owned: Option<Tasks>,
}

impl<'a> StreamsHeartbeat<'a> {
    pub fn new(
        request: &'a StreamsGroupHeartbeatRequest,
        version: i16,
        client_id: Arc<str>,
        client_host: Arc<str>,
    ) -> Result<Self, GroupError> {
        check(request).map_err(invalid_request)?;

        let reported = reported_metadata(request, client_id, client_host);
        if request.group_id.len() > MAX_NAME_BYTES
            || request.member_id.len() > MAX_NAME_BYTES
            || reported.texts().any(|text| text.len() > MAX_NAME_BYTES)
        {
            return Err(invalid_request("A name is too long."));
        }

        let topology = match &request.topology {
            Some(topology) => Some(Arc::new(StoredTopology::new(topology)?)),
            None => None,
        };
        let owned = match (&request.active_tasks, &request.standby_tasks) {
            (Some(active), Some(standby)) => Some(Tasks::from_ids(active, standby)),
            _ => None,
        };
        Ok(Self { request, version, reported, topology, owned })
    }

    pub fn is_joining(&self) -> bool {
        self.request.member_epoch == JOIN_GROUP_EPOCH
    }

    /// The topics of the topology, if the heartbeat has one.
    pub(super) fn topics(&self) -> Vec<&str> {
        let subtopologies = self.topology.iter().flat_map(|topology| topology.subtopologies());
        subtopologies.flat_map(SubtopologyTopics::topics).map(|name| name.as_str()).collect()
    }

    /// The member's metadata after this heartbeat. Values that it omits stay as they were, unless the member joins.
    pub(super) fn updated_metadata(&self, before: Option<&MemberMetadata>) -> MemberMetadata {
        let request = self.request;
        let mut metadata = self.reported.clone();
        let before = match before {
            Some(before) if !self.is_joining() => before.clone(),
            _ => return metadata,
        };

        metadata.instance = before.instance;
        metadata.topology_epoch = before.topology_epoch;
        metadata.rack = metadata.rack.or(before.rack);
        metadata.endpoint = metadata.endpoint.or(before.endpoint);
        if request.rebalance_timeout_ms == OMITTED_TIMEOUT {
            metadata.rebalance_timeout_ms = before.rebalance_timeout_ms;
        }
        if request.process_id.is_none() {
            metadata.process = before.process;
        }
        if request.client_tags.is_none() {
            metadata.tags = before.tags;
        }
        metadata
    }
}

fn reported_metadata(
    request: &StreamsGroupHeartbeatRequest,
    client_id: Arc<str>,
    client_host: Arc<str>,
) -> MemberMetadata {
    let tags = request.client_tags.as_deref().unwrap_or_default();
    MemberMetadata {
        instance: request.instance_id.as_ref().map(copy_text),
        rack: request.rack_id.as_ref().map(copy_text),
        client_id,
        client_host,
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        topology_epoch: request.topology.as_ref().map_or(0, |topology| topology.epoch),
        process: copy_text(request.process_id.as_ref().unwrap_or(&request.member_id)),
        endpoint: request.user_endpoint.as_ref().map(|endpoint| (copy_text(&endpoint.host), endpoint.port)),
        tags: tags.iter().map(|tag| (copy_text(&tag.key), copy_text(&tag.value))).collect(),
    }
}

fn copy_text(text: &StrBytes) -> Arc<str> {
    Arc::from(text.as_str())
}

pub(super) fn invalid_request(message: &'static str) -> GroupError {
    GroupError::new(ResponseError::InvalidRequest, message)
}

/// Returns the first fault of a request. The order of the checks and their messages are Kafka's.
fn check(request: &StreamsGroupHeartbeatRequest) -> Result<(), &'static str> {
    if request.member_id.is_empty() {
        return Err("MemberId can't be empty.");
    }
    if request.group_id.is_empty() {
        return Err("GroupId can't be empty.");
    }
    if request.instance_id.as_ref().is_some_and(|id| id.is_empty()) {
        return Err("InstanceId can't be empty.");
    }
    if request.rack_id.as_ref().is_some_and(|id| id.is_empty()) {
        return Err("RackId can't be empty.");
    }

    let epoch = request.member_epoch;
    let is_joining = epoch == JOIN_GROUP_EPOCH;
    if is_joining {
        check_join(request)?;
    }
    if epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH && request.instance_id.is_none() {
        return Err("InstanceId can't be null.");
    }
    if epoch < LEAVE_GROUP_STATIC_MEMBER_EPOCH {
        return Err("MemberEpoch is invalid.");
    }

    let task_lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    if task_lists.iter().any(|list| list.is_some()) && task_lists.iter().any(|list| list.is_none()) {
        return Err("If one task-type is non-null, all must be non-null.");
    }
    if !is_joining && request.topology.is_some() {
        return Err("Topology can only be provided when (re-)joining.");
    }
    if request.warmup_tasks.as_ref().is_some_and(|tasks| !tasks.is_empty()) {
        return Err("WarmupTasks are not supported.");
    }
    Ok(())
}

fn check_join(request: &StreamsGroupHeartbeatRequest) -> Result<(), &'static str> {
    if request.rebalance_timeout_ms == OMITTED_TIMEOUT {
        return Err("RebalanceTimeoutMs must be provided in first request.");
    }
    if !matches!(request.active_tasks.as_deref(), Some([])) {
        return Err("ActiveTasks must be empty when (re-)joining.");
    }
    if !matches!(request.standby_tasks.as_deref(), Some([])) {
        return Err("StandbyTasks must be empty when (re-)joining.");
    }
    if !matches!(request.warmup_tasks.as_deref(), Some([])) {
        return Err("WarmupTasks must be empty when (re-)joining.");
    }
    if request.topology.is_none() {
        return Err("Topology must be non-null when (re-)joining.");
    }
    Ok(())
}
