//! Ordinary values, of which a test changes the fields that matter to it.

use lockgate_catalog::{Topic, TopicName};
use uuid::Uuid;

use crate::group::{MemberIdentity, OffsetCommitValue};

pub(in crate::group) fn new_topic(id: Uuid, name: &str, partitions: i32) -> Topic {
    Topic {
        id,
        name: TopicName::parse(name).expect("a name"),
        partitions,
        replication_factor: 1,
        configs: Default::default(),
        shards: Vec::new(),
        holder: None,
        mirror: None,
    }
}

pub(in crate::group) fn offset_value(offset: i64) -> OffsetCommitValue {
    OffsetCommitValue {
        offset,
        leader_epoch: -1,
        metadata: "".into(),
        commit_timestamp: 0,
        expire_timestamp: None,
        second_of_first_hour: None,
        topic_id: None,
    }
}

/// Tools commit without being a member.
pub(in crate::group) fn tool_identity(group: &str) -> MemberIdentity {
    MemberIdentity { group: group.into(), generation: -1, member: "".into(), instance: None }
}
