//! Requests about groups, their members and offsets.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use kafka_protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestTopic, OffsetFetchRequestTopics};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, FindCoordinatorRequest, GroupId, HeartbeatRequest, JoinGroupRequest,
    LeaveGroupRequest, ListGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest,
    ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest, SyncGroupRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_protocol::streams::SubtopologyTopics;
use uuid::Uuid;

use crate::{Access, AuthorizationError, AuthorizeRequest};

const GROUP_KEY_TYPE: i8 = 0;
const TRANSACTION_KEY_TYPE: i8 = 1;
const SHARE_KEY_TYPE: i8 = 2;

pub(super) fn require_on_group(access: &Access, operation: Operation, group: &str) -> Result<(), AuthorizationError> {
    let is_allowed = access.allows(operation, ResourceType::Group, group);
    super::require(is_allowed, ResponseError::GroupAuthorizationFailed)
}

impl AuthorizeRequest for FindCoordinatorRequest {
    /// Keys of a batch (version 4 and later) with their errors.
    type Denied = Vec<(StrBytes, ResponseError)>;

    fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError> {
        let (resource, error) = match self.key_type {
            GROUP_KEY_TYPE => (ResourceType::Group, ResponseError::GroupAuthorizationFailed),
            TRANSACTION_KEY_TYPE => (ResourceType::TransactionalId, ResponseError::TransactionalIdAuthorizationFailed),
            // Only Kafka's brokers look for the coordinator of a share partition.
            SHARE_KEY_TYPE => {
                super::require_on_cluster(access, Operation::ClusterAction)?;
                return Ok(Vec::new());
            }
            // The handler answers that the type is invalid.
            _ => return Ok(Vec::new()),
        };

        let may_describe = |key: &str| access.allows(Operation::Describe, resource, key);
        // Up to version 3, a request has one `key`. Later versions have a batch in `coordinator_keys`, and leave `key` empty.
        let has_single_key = self.coordinator_keys.is_empty() && !self.key.is_empty();
        if has_single_key && !may_describe(&self.key) {
            return Err(AuthorizationError(error));
        }

        let denied_keys = self.coordinator_keys.extract_if(.., |key| !may_describe(key));
        Ok(denied_keys.map(|key| (key, error)).collect())
    }
}

/// Requests of group members need Read on the group.
macro_rules! member_requests {
    ($($request:ty),+) => {
        $(impl AuthorizeRequest for $request {
            type Denied = ();

            fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
                require_on_group(access, Operation::Read, &self.group_id)
            }
        })+
    };
}

member_requests!(JoinGroupRequest, SyncGroupRequest, HeartbeatRequest, LeaveGroupRequest);

/// Whether the session may describe the topics that a heartbeat names. The heartbeat loses none of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicVisibility {
    AllVisible,
    SomeHidden,
}

fn visibility<'a>(access: &Access, mut names: impl Iterator<Item = &'a str>) -> TopicVisibility {
    if names.all(|name| access.allows(Operation::Describe, ResourceType::Topic, name)) {
        TopicVisibility::AllVisible
    } else {
        TopicVisibility::SomeHidden
    }
}

/// Heartbeats that subscribe to topics need Read on the group, and Describe on each topic.
macro_rules! subscribing_heartbeats {
    ($($request:ty),+) => {
        $(impl AuthorizeRequest for $request {
            type Denied = TopicVisibility;

            fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError> {
                require_on_group(access, Operation::Read, &self.group_id)?;
                Ok(visibility(access, self.subscribed_topic_names.iter().flatten().map(|name| name.as_str())))
            }
        })+
    };
}

subscribing_heartbeats!(ConsumerGroupHeartbeatRequest, ShareGroupHeartbeatRequest);

impl AuthorizeRequest for StreamsGroupHeartbeatRequest {
    type Denied = TopicVisibility;

    fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError> {
        require_on_group(access, Operation::Read, &self.group_id)?;
        let Some(topology) = &self.topology else { return Ok(TopicVisibility::AllVisible) };
        let topics = topology.subtopologies.iter().flat_map(|subtopology| subtopology.topics());
        Ok(visibility(access, topics.map(|name| name.as_str())))
    }
}

/// Whether the operation on a topic is denied.
///
/// If the request identifies the topic by id, this also sets `name`, so that the handler uses the topic that was
/// checked. An unknown id is not denied: its name stays empty, so the handler finds no topic.
pub(super) fn is_topic_denied(access: &Access, operation: Operation, id: Uuid, name: &mut TopicName) -> bool {
    if name.is_empty() && !id.is_nil() {
        let Some(topic) = access.image().topic_by_id(id) else { return false };
        *name = StrBytes::from_string(topic.name.to_string()).into();
    }
    !access.allows(operation, ResourceType::Topic, name)
}

impl AuthorizeRequest for OffsetCommitRequest {
    type Denied = Vec<OffsetCommitRequestTopic>;

    fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError> {
        require_on_group(access, Operation::Read, &self.group_id)?;
        let denied = self
            .topics
            .extract_if(.., |topic| is_topic_denied(access, Operation::Read, topic.topic_id, &mut topic.name));
        Ok(denied.collect())
    }
}

#[derive(Debug, Default)]
pub struct DeniedOffsets {
    /// Topics of the single group in versions up to 7.
    pub topics: Vec<OffsetFetchRequestTopic>,
    /// Groups of a batch (version 8 and later).
    pub groups: Vec<GroupId>,
    /// Topics of allowed groups in a batch.
    pub group_topics: Vec<(GroupId, Vec<OffsetFetchRequestTopics>)>,
}

impl AuthorizeRequest for OffsetFetchRequest {
    /// If the request asks for all topics, the handler omits those that the session may not describe.
    type Denied = DeniedOffsets;

    fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError> {
        // Up to version 7, a request is for the one group `group_id`, which may be empty. Later versions list their
        // groups in `groups` and do not use `group_id`.
        if self.groups.is_empty() {
            require_on_group(access, Operation::Describe, &self.group_id)?;
        }

        let topics = remove_denied_topics(self, access);
        let groups = remove_denied_groups(self, access);
        let group_topics = remove_denied_group_topics(self, access);
        Ok(DeniedOffsets { topics, groups, group_topics })
    }
}

fn remove_denied_topics(request: &mut OffsetFetchRequest, access: &Access) -> Vec<OffsetFetchRequestTopic> {
    let Some(topics) = &mut request.topics else { return Vec::new() };
    topics.extract_if(.., |topic| !access.allows(Operation::Describe, ResourceType::Topic, &topic.name)).collect()
}

fn remove_denied_groups(request: &mut OffsetFetchRequest, access: &Access) -> Vec<GroupId> {
    let denied_groups = request
        .groups
        .extract_if(.., |group| !access.allows(Operation::Describe, ResourceType::Group, &group.group_id));
    denied_groups.map(|group| group.group_id).collect()
}

/// Removes and returns the denied topics of each group of a batch. Topics that are given by id also get their names.
fn remove_denied_group_topics(
    request: &mut OffsetFetchRequest,
    access: &Access,
) -> Vec<(GroupId, Vec<OffsetFetchRequestTopics>)> {
    let mut denied = Vec::new();
    for group in &mut request.groups {
        let Some(topics) = &mut group.topics else { continue };
        let denied_topics: Vec<_> = topics
            .extract_if(.., |topic| is_topic_denied(access, Operation::Describe, topic.topic_id, &mut topic.name))
            .collect();
        if !denied_topics.is_empty() {
            denied.push((group.group_id.clone(), denied_topics));
        }
    }
    denied
}

impl AuthorizeRequest for OffsetDeleteRequest {
    type Denied = Vec<OffsetDeleteRequestTopic>;

    fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError> {
        require_on_group(access, Operation::Delete, &self.group_id)?;
        let denied =
            self.topics.extract_if(.., |topic| !access.allows(Operation::Read, ResourceType::Topic, &topic.name));
        Ok(denied.collect())
    }
}

impl AuthorizeRequest for ListGroupsRequest {
    type Denied = ();

    /// The handler omits groups that the session may not describe.
    fn authorize(&mut self, _: &Access) -> Result<(), AuthorizationError> {
        Ok(())
    }
}

list_requests! {
    DescribeGroupsRequest.groups: GroupId.0 needs Describe on Group;
    ConsumerGroupDescribeRequest.group_ids: GroupId.0 needs Describe on Group;
    ShareGroupDescribeRequest.group_ids: GroupId.0 needs Describe on Group;
    StreamsGroupDescribeRequest.group_ids: GroupId.0 needs Describe on Group;
    DeleteGroupsRequest.groups_names: GroupId.0 needs Delete on Group;
}
