//! Share groups: their members, start offsets and lag.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, ShareGroupDescribeRequest,
    ShareGroupDescribeResponse,
};
use lockgate_messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};

use super::client::{Admin, Api};
use super::groups::{Group, GroupMember, TopicPartitions};
use super::names::{group_id, non_negative, topic_name};
use super::offsets::{Lag, OffsetSpec, TopicPartition, by_topic};
use crate::error::{Result, check_code};

/// The type and the protocol type of a share group.
pub(super) const SHARE: &str = "share";

const DESCRIBE: Api = Api::read("ShareGroupDescribe", 1, 1);
const DESCRIBE_OFFSETS: Api = Api::read("DescribeShareGroupOffsets", 0, 1);
const ALTER_OFFSETS: Api = Api::write("AlterShareGroupOffsets", 0, 0);
const DELETE_OFFSETS: Api = Api::write("DeleteShareGroupOffsets", 0, 0);

/// How far a share group is in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareOffset {
    /// The start offset. No record before this offset is delivered again.
    pub start: i64,
    /// The number of records that are still to be delivered or acknowledged. `None` with brokers before Kafka 4.2.
    pub lag: Option<i64>,
}

impl Admin {
    /// Describes a share group. Only a denied access is an error. Any other failure gives `None`, since the group may be of
    /// another kind, or the cluster may not support share groups.
    pub(super) async fn describe_share_group(&self, name: &str) -> Option<Result<Group>> {
        let request = ShareGroupDescribeRequest::default().with_group_ids(vec![group_id(name)]);
        let error_code_of =
            |response: &ShareGroupDescribeResponse| response.groups.first().map(|group| group.error_code);
        let response = self.call_for_group(name, DESCRIBE, &request, error_code_of).await.ok()?;

        match decode_group(response.groups.into_iter().next()?) {
            Ok(group) => Some(Ok(group)),
            Err(error) if error.is_denied() => Some(Err(error)),
            Err(_) => None,
        }
    }

    /// The group's start offsets. A partition is missing until the group first fetches from it, or its offset is set.
    pub async fn share_group_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, Result<ShareOffset>>> {
        let all_topics =
            DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group_id(group)).with_topics(None);
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![all_topics]);
        let error_code_of =
            |response: &DescribeShareGroupOffsetsResponse| response.groups.first().map(|group| group.error_code);
        let response = self.call_for_group(group, DESCRIBE_OFFSETS, &request, error_code_of).await?;

        let mut offsets = BTreeMap::new();
        for description in response.groups {
            check_code(description.error_code, description.error_message)?;
            for topic in description.topics {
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
        }
        Ok(offsets)
    }

    /// How far the share group is behind in every partition that has a start offset.
    pub async fn share_group_lag(&self, group: &str) -> Result<Vec<Lag>> {
        let offsets = self.share_group_offsets(group).await?;
        let partitions: Vec<TopicPartition> = offsets.keys().cloned().collect();
        let mut ends = self.list_offsets(&partitions, OffsetSpec::Latest).await?;

        let mut lags = Vec::new();
        for (partition, offset) in offsets {
            let ShareOffset { start, lag } = offset?;
            let end = ends.remove(&partition).and_then(Result::ok);
            lags.push(Lag { partition, committed: start, end, lag });
        }
        self.subtract_gaps(&mut lags).await?;
        Ok(lags)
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

        let response =
            self.call_for_group(group, ALTER_OFFSETS, &request, |response| Some(response.error_code)).await?;
        check_code(response.error_code, response.error_message)?;

        let mut results = BTreeMap::new();
        for topic in response.responses {
            for entry in topic.partitions {
                let partition = TopicPartition::new(&topic.topic_name, entry.partition_index);
                results.insert(partition, check_code(entry.error_code, entry.error_message));
            }
        }
        Ok(results)
    }

    pub(super) async fn delete_share_group_offsets(&self, group: &str, topic: &str) -> Result<()> {
        let topic = DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(topic));
        let request = DeleteShareGroupOffsetsRequest::default().with_group_id(group_id(group)).with_topics(vec![topic]);

        let response =
            self.call_for_group(group, DELETE_OFFSETS, &request, |response| Some(response.error_code)).await?;
        check_code(response.error_code, response.error_message)?;
        for topic in response.responses {
            check_code(topic.error_code, topic.error_message)?;
        }
        Ok(())
    }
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
