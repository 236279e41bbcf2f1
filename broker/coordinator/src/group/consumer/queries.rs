//! Describes consumer groups for ConsumerGroupDescribe.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use uuid::Uuid;

use super::ConsumerGroup;
use super::coordinator::not_a_consumer_group;
use super::member::ConsumerMember;
use crate::group::coordinator::{GroupCoordinator, check_group_id};
use crate::group::modern::{Assignment, GroupError};
use crate::group::state::{GroupKind, GroupState};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupDescription {
    pub state: GroupState,
    pub epoch: i32,
    pub assignment_epoch: i32,
    pub assignor: &'static str,
    pub members: Vec<ConsumerGroupMemberDescription>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupMemberDescription {
    pub id: Arc<str>,
    pub instance: Option<Arc<str>>,
    pub rack: Option<Arc<str>>,
    pub epoch: i32,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// The subscribed topics.
    pub topic_names: Vec<Arc<str>>,
    pub regex: Option<Arc<str>>,
    /// Includes the partitions that the member has yet to revoke.
    pub assignment: TopicIdPartitions,
    pub target: TopicIdPartitions,
    pub is_classic: bool,
}

/// Partition indexes by topic id.
pub type TopicIdPartitions = Vec<(Uuid, Vec<i32>)>;

impl ConsumerGroup {
    fn describe(&self) -> ConsumerGroupDescription {
        ConsumerGroupDescription {
            state: self.state(),
            epoch: self.epoch.epoch,
            assignment_epoch: self.target_assignment_epoch,
            assignor: self.preferred_assignor().name(),
            members: self.members.iter().map(|(id, member)| self.describe_member(id, member)).collect(),
        }
    }

    fn describe_member(&self, id: &Arc<str>, member: &ConsumerMember) -> ConsumerGroupMemberDescription {
        ConsumerGroupMemberDescription {
            id: Arc::clone(id),
            instance: member.metadata.instance.clone(),
            rack: member.metadata.rack.clone(),
            epoch: member.current.epoch,
            client_id: Arc::clone(&member.metadata.client_id),
            client_host: Arc::clone(&member.metadata.client_host),
            topic_names: member.metadata.topic_names.iter().cloned().collect(),
            regex: member.metadata.regex.clone(),
            assignment: partitions_by_topic(&member.current.owned().collect()),
            target: self.target_assignments.get(id).map(partitions_by_topic).unwrap_or_default(),
            is_classic: member.is_classic(),
        }
    }
}

pub(in crate::group) fn partitions_by_topic(assignment: &Assignment) -> TopicIdPartitions {
    assignment.topics().map(|(topic, partitions)| (topic, partitions.iter().copied().collect())).collect()
}

impl GroupCoordinator {
    pub fn describe_consumer_group(&self, id: &str) -> Result<ConsumerGroupDescription, GroupError> {
        check_group_id(id)?;
        let not_found = || GroupError::new(ResponseError::GroupIdNotFound, format!("Group {id} not found."));
        let entry = self.runtime.partitions.find(id)?.ok_or_else(not_found)?;

        let group = entry.lock();
        if group.is_dead() {
            return Err(not_found());
        }
        match &group.kind {
            GroupKind::Consumer(consumer) => Ok(consumer.describe()),
            GroupKind::Classic(_) | GroupKind::Share(_) | GroupKind::Streams(_) => Err(not_a_consumer_group(id)),
        }
    }
}
