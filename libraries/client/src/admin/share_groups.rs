//! Share groups: their members and start offsets.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};

use super::client::{Admin, Api};
use super::groups::{Group, GroupMember, TopicPartitions};
use super::names::{group_id, group_ids, non_negative, topic_name};
use super::offsets::{TopicPartition, by_topic};
use super::routing::{CoordinatorKind, KeyResults, KeyedCall, MAX_COORDINATOR_KEYS, result_of_only};
use crate::error::{Result, check_code};

/// The type and the protocol type of a share group.
pub(super) const SHARE: &str = "share";

const DESCRIBE: Api = Api::repeatable("ShareGroupDescribe", 1..=1);
const DESCRIBE_OFFSETS: Api = Api::repeatable("DescribeShareGroupOffsets", 0..=1);
const ALTER_OFFSETS: Api = Api::not_repeatable("AlterShareGroupOffsets", 0..=0);
const DELETE_OFFSETS: Api = Api::not_repeatable("DeleteShareGroupOffsets", 0..=0);

/// How far a share group is in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareOffset {
    /// The start offset. No record before this offset is delivered again.
    pub start: i64,
    /// The number of records that are still to be delivered or acknowledged. `None` with brokers before Kafka 4.2.
    pub lag: Option<i64>,
}

pub(super) type ShareOffsets = BTreeMap<TopicPartition, Result<ShareOffset>>;

impl Admin {
    pub(super) async fn describe_share_groups(&self, names: &[String]) -> Result<KeyResults<String, Group>> {
        let request_for = |names: &[String]| ShareGroupDescribeRequest::default().with_group_ids(group_ids(names));
        let call = KeyedCall {
            api: DESCRIBE,
            max_keys: MAX_COORDINATOR_KEYS,
            request_for: &request_for,
            decode: decode_groups,
        };
        self.call_coordinators(CoordinatorKind::Group, &call, names).await
    }

    /// The group's start offsets. A partition is missing until the group first fetches from it, or its offset is set.
    pub async fn share_group_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, Result<ShareOffset>>> {
        let mut results = self.share_offsets_of(&[group.to_owned()]).await?;
        results.remove(group).expect("each key has a result")
    }

    pub(super) async fn share_offsets_of(&self, groups: &[String]) -> Result<KeyResults<String, ShareOffsets>> {
        let call = KeyedCall {
            api: DESCRIBE_OFFSETS,
            max_keys: MAX_COORDINATOR_KEYS,
            request_for: &offsets_request,
            decode: decode_offsets,
        };
        self.call_coordinators(CoordinatorKind::Group, &call, groups).await
    }

    pub(super) async fn alter_share_group_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, Result<()>>> {
        let topics = by_topic(offsets.keys(), |key| {
            AlterShareGroupOffsetsRequestPartition::default()
                .with_partition_index(key.partition)
                .with_start_offset(offsets[key])
        });
        let topics = topics.into_iter().map(|(name, partitions)| {
            AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name)).with_partitions(partitions)
        });
        let request =
            AlterShareGroupOffsetsRequest::default().with_group_id(group_id(group)).with_topics(topics.collect());

        self.call_for_group(group, ALTER_OFFSETS, &request, decode_alteration).await
    }

    pub(super) async fn delete_share_group_offsets(&self, group: &str, topic: &str) -> Result<()> {
        let topic = DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(topic));
        let request = DeleteShareGroupOffsetsRequest::default().with_group_id(group_id(group)).with_topics(vec![topic]);

        self.call_for_group(group, DELETE_OFFSETS, &request, decode_deletion).await
    }
}

fn offsets_request(groups: &[String]) -> DescribeShareGroupOffsetsRequest {
    // A request without a list of topics asks for all topics.
    let groups = groups
        .iter()
        .map(|group| DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group_id(group)).with_topics(None));
    DescribeShareGroupOffsetsRequest::default().with_groups(groups.collect())
}

fn decode_offsets(
    _: &[String],
    response: DescribeShareGroupOffsetsResponse,
) -> Result<KeyResults<String, ShareOffsets>> {
    let mut results = KeyResults::new();
    for group in response.groups {
        let mut offsets = ShareOffsets::new();
        for topic in group.topics {
            for entry in topic.partitions {
                let has_no_start = entry.error_code == 0 && entry.start_offset < 0;
                if has_no_start {
                    continue;
                }
                let partition = TopicPartition::new(&topic.topic_name, entry.partition_index);
                let offset = ShareOffset { start: entry.start_offset, lag: non_negative(entry.lag) };
                offsets.insert(partition, check_code(entry.error_code, entry.error_message).map(|()| offset));
            }
        }
        results.insert(group.group_id.to_string(), check_code(group.error_code, group.error_message).map(|()| offsets));
    }
    Ok(results)
}

fn decode_alteration(
    groups: &[String],
    response: AlterShareGroupOffsetsResponse,
) -> Result<KeyResults<String, KeyResults<TopicPartition, ()>>> {
    let mut results = KeyResults::new();
    for topic in response.responses {
        for entry in topic.partitions {
            let partition = TopicPartition::new(&topic.topic_name, entry.partition_index);
            results.insert(partition, check_code(entry.error_code, entry.error_message));
        }
    }
    result_of_only(groups, check_code(response.error_code, response.error_message).map(|()| results))
}

fn decode_deletion(groups: &[String], response: DeleteShareGroupOffsetsResponse) -> Result<KeyResults<String, ()>> {
    let mut result = check_code(response.error_code, response.error_message);
    for topic in response.responses {
        result = result.and(check_code(topic.error_code, topic.error_message));
    }
    result_of_only(groups, result)
}

fn decode_groups(_: &[String], response: ShareGroupDescribeResponse) -> Result<KeyResults<String, Group>> {
    Ok(response.groups.into_iter().map(|group| (group.group_id.to_string(), decode_group(group))).collect())
}

fn decode_group(group: DescribedGroup) -> Result<Group> {
    check_code(group.error_code, group.error_message)?;

    let members = group.members.into_iter().map(|member| GroupMember {
        member_id: member.member_id.to_string(),
        instance_id: None,
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assignment: member
            .assignment
            .topic_partitions
            .into_iter()
            .map(|topic| TopicPartitions { topic: topic.topic_name.to_string(), partitions: topic.partitions })
            .collect(),
    });
    Ok(Group {
        group: group.group_id.to_string(),
        state: group.group_state.to_string(),
        protocol_type: SHARE.to_owned(),
        group_type: SHARE,
        protocol: group.assignor_name.to_string(),
        members: members.collect(),
    })
}
