//! Describes share groups for ShareGroupDescribe.

use std::sync::Arc;

use super::{ShareMember, assignor};
use crate::group::consumer::partitions_by_topic;
use crate::group::coordinator::{GroupCoordinator, check_group_id};
use crate::group::{GroupError, GroupState, TopicIdPartitions};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupDescription {
    pub state: GroupState,
    pub epoch: i32,
    pub assignment_epoch: i32,
    pub assignor: &'static str,
    pub members: Vec<ShareGroupMemberDescription>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupMemberDescription {
    pub id: Arc<str>,
    pub rack: Option<Arc<str>>,
    pub epoch: i32,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// The subscribed topics.
    pub topic_names: Vec<Arc<str>>,
    pub assignment: TopicIdPartitions,
}

impl GroupCoordinator {
    pub fn describe_share_group(&self, id: &str) -> Result<ShareGroupDescription, GroupError> {
        check_group_id(id)?;
        let entry = self.find_share_group(id)?;
        let mut group = entry.lock();
        let share = group.as_share()?;

        Ok(ShareGroupDescription {
            state: share.state(),
            epoch: share.epoch.epoch,
            assignment_epoch: share.target_epoch,
            assignor: assignor::NAME,
            members: share.members.iter().map(|(id, member)| describe_member(id, member)).collect(),
        })
    }
}

fn describe_member(id: &Arc<str>, member: &ShareMember) -> ShareGroupMemberDescription {
    ShareGroupMemberDescription {
        id: Arc::clone(id),
        rack: member.metadata.rack.clone(),
        epoch: member.current.epoch,
        client_id: Arc::clone(&member.metadata.client_id),
        client_host: Arc::clone(&member.metadata.client_host),
        topic_names: member.metadata.topic_names.iter().cloned().collect(),
        assignment: partitions_by_topic(&member.current.partitions),
    }
}
