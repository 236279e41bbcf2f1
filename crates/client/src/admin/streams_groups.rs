//! Groups of Kafka Streams with the streams protocol (KIP-1071).

use std::collections::HashMap;

use lockgate_messages::streams::DescribedGroup;
use lockgate_messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};

use super::client::{Admin, Api};
use super::groups::{Group, GroupMember, TopicPartitions};
use super::names::group_id;
use crate::error::{Result, check_code};

const STREAMS: &str = "streams";
/// Before version 1, Kafka has only one assignor and does not name it.
const ASSIGNOR: &str = "sticky";
const DESCRIBE: Api = Api::read("StreamsGroupDescribe", 0, 1);

impl Admin {
    /// `None` if the broker knows no streams groups.
    pub(super) async fn describe_streams_group(&self, name: &str) -> Option<Result<Group>> {
        let request = StreamsGroupDescribeRequest::default().with_group_ids(vec![group_id(name)]);
        let code = |response: &StreamsGroupDescribeResponse| response.groups.first().map(|group| group.error_code);
        let response = self.call_for_group(name, DESCRIBE, &request, code).await.ok()?;
        response.groups.into_iter().next().map(decode_group)
    }
}

fn decode_group(group: DescribedGroup) -> Result<Group> {
    check_code(group.error_code, group.error_message)?;

    let mut subtopologies = HashMap::new();
    if let Some(topology) = &group.topology
        && let Some(listed) = &topology.subtopologies
    {
        for subtopology in listed {
            subtopologies.insert(subtopology.subtopology_id.as_str(), subtopology);
        }
    }

    let mut members = Vec::new();
    for member in &group.members {
        // A member's assignment is the input of its active tasks.
        let mut assignment = Vec::new();
        for tasks in &member.assignment.active_tasks {
            let Some(subtopology) = subtopologies.get(tasks.subtopology_id.as_str()) else { continue };
            for topic in subtopology.inputs() {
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
        protocol: group.assignor_name.as_deref().unwrap_or(ASSIGNOR).to_owned(),
        members,
    })
}
