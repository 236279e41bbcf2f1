//! Groups of Kafka Streams with the streams protocol (KIP-1071).

use std::collections::HashMap;

use kafka_protocol::messages::streams_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};

use super::client::{Admin, Api};
use super::groups::{Group, GroupMember, TopicPartitions};
use super::names::group_ids;
use super::routing::{CoordinatorKind, KeyResults, KeyedCall, MAX_COORDINATOR_KEYS};
use crate::error::{Result, check_code};

const STREAMS: &str = "streams";
/// Before version 1, Kafka has only one assignor and does not name it.
const UNNAMED_ASSIGNOR: &str = "sticky";
const DESCRIBE: Api = Api::repeatable("StreamsGroupDescribe", 0..=1);

impl Admin {
    pub(super) async fn describe_streams_groups(&self, names: &[String]) -> Result<KeyResults<String, Group>> {
        let request_for = |names: &[String]| StreamsGroupDescribeRequest::default().with_group_ids(group_ids(names));
        let call = KeyedCall {
            api: DESCRIBE,
            max_keys: MAX_COORDINATOR_KEYS,
            request_for: &request_for,
            decode: decode_groups,
        };
        self.call_coordinators(CoordinatorKind::Group, &call, names).await
    }
}

fn decode_groups(_: &[String], response: StreamsGroupDescribeResponse) -> Result<KeyResults<String, Group>> {
    Ok(response.groups.into_iter().map(|group| (group.group_id.to_string(), decode_group(group))).collect())
}

fn decode_group(group: DescribedGroup) -> Result<Group> {
    check_code(group.error_code, group.error_message)?;

    let mut subtopologies_by_id = HashMap::new();
    if let Some(topology) = &group.topology
        && let Some(subtopologies) = &topology.subtopologies
    {
        for subtopology in subtopologies {
            subtopologies_by_id.insert(subtopology.subtopology_id.as_str(), subtopology);
        }
    }

    let mut members = Vec::new();
    for member in &group.members {
        // A member is assigned tasks, not partitions. Each task reads one partition of every input topic of its subtopology.
        let mut assignment = Vec::new();
        for tasks in &member.assignment.active_tasks {
            let Some(subtopology) = subtopologies_by_id.get(tasks.subtopology_id.as_str()) else { continue };
            let repartition_sources = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
            for topic in subtopology.source_topics.iter().chain(repartition_sources) {
                assignment.push(TopicPartitions { topic: topic.to_string(), partitions: tasks.partitions.clone() });
            }
        }

        members.push(GroupMember {
            member_id: member.member_id.to_string(),
            instance_id: member.instance_id.as_deref().map(str::to_owned),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            assignment,
        });
    }

    Ok(Group {
        group: group.group_id.to_string(),
        state: group.group_state.to_string(),
        protocol_type: STREAMS.to_owned(),
        group_type: STREAMS,
        protocol: group.assignor_name.as_deref().unwrap_or(UNNAMED_ASSIGNOR).to_owned(),
        members,
    })
}
