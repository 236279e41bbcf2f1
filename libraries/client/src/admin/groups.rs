//! Groups of all kinds: list, describe, delete.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerProtocolAssignment, DeleteGroupsRequest,
    DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, ListGroupsRequest, ListGroupsResponse,
    consumer_group_describe_response, describe_groups_response,
};
use kafka_protocol::protocol::Message;
use serde::Serialize;

use super::client::{Admin, Api};
use super::names::{group_ids, non_empty, owned};
use super::routing::{CoordinatorKind, KeyResults, KeyedCall, MAX_COORDINATOR_KEYS};
use super::share_groups::SHARE;
use crate::ErrorCode;
use crate::connection::decode;
use crate::error::{BrokerError, Error, Result, check_code};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GroupListing {
    pub group: String,
    /// `consumer` for consumers.
    pub protocol_type: String,
    pub state: Option<String>,
    /// `classic`, `consumer`, `share` or `streams`: the protocol of its members. Brokers before version 5 of the request do not say.
    pub group_type: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Group {
    pub group: String,
    pub state: String,
    pub protocol_type: String,
    /// `classic`, `consumer`, `share` or `streams`: the protocol of its members.
    pub group_type: &'static str,
    /// The assignor in use.
    pub protocol: String,
    pub members: Vec<GroupMember>,
}

/// How a group keeps its progress, which decides the requests for its offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupKind {
    /// Committed offsets, with the classic, the consumer or the streams protocol.
    Consumer,
    /// A start offset, and the state of each record after it.
    Share,
}

impl Group {
    pub fn kind(&self) -> GroupKind {
        if self.group_type == SHARE { GroupKind::Share } else { GroupKind::Consumer }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GroupMember {
    pub member_id: String,
    /// The instance id, which only static members have.
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    pub assignment: Vec<TopicPartitions>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TopicPartitions {
    pub topic: String,
    pub partitions: Vec<i32>,
}

const LIST: Api = Api::repeatable("ListGroups", 1..=5);
const DESCRIBE: Api = Api::repeatable("DescribeGroups", 1..=6);
const DESCRIBE_CONSUMER: Api = Api::repeatable("ConsumerGroupDescribe", 0..=1);
const DELETE: Api = Api::not_repeatable("DeleteGroups", 0..=2);

impl Admin {
    /// The groups that the user may describe, sorted by name.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>> {
        let responses =
            self.call_all_brokers(LIST, &ListGroupsRequest::default(), |response| response.error_code).await?;
        Ok(listings(responses))
    }

    /// Lists groups without waiting for brokers that fail. Also returns the id and the error of each broker whose groups are
    /// missing or incomplete. For a single broker, the id is `None`.
    pub async fn list_available_groups(&self) -> Result<(Vec<GroupListing>, Vec<(Option<i32>, Error)>)> {
        let (responses, errors) =
            self.call_available_brokers(LIST, &ListGroupsRequest::default(), |response| response.error_code).await?;
        Ok((listings(responses), errors))
    }

    /// Describes the named groups. The result for a group that does not exist is an error: see [`crate::Error::is_not_found`].
    pub async fn describe_groups(&self, names: &[&str]) -> Result<BTreeMap<String, Result<Group>>> {
        let request_for = |names: &[String]| DescribeGroupsRequest::default().with_groups(group_ids(names));
        let call = KeyedCall {
            api: DESCRIBE,
            max_keys: MAX_COORDINATOR_KEYS,
            request_for: &request_for,
            decode: decode_groups,
        };
        let mut groups = self.call_coordinators(CoordinatorKind::Group, &call, &owned(names)).await?;

        // DescribeGroups finds only classic groups.
        let mut other_names = Vec::new();
        for (name, description) in &groups {
            if description.as_ref().is_err_and(Error::is_not_found) {
                other_names.push(name.clone());
            }
        }
        let (consumer_groups, share_groups, streams_groups) = tokio::join!(
            self.describe_consumer_groups(&other_names),
            self.describe_share_groups(&other_names),
            self.describe_streams_groups(&other_names),
        );

        for descriptions in [consumer_groups, share_groups, streams_groups] {
            let descriptions = match descriptions {
                Ok(descriptions) => descriptions,
                Err(error) => other_names.iter().map(|name| (name.clone(), Err(error.clone()))).collect(),
            };
            for (name, description) in descriptions {
                if groups[&name].is_err() && may_exist(&description) {
                    groups.insert(name, description);
                }
            }
        }
        Ok(groups)
    }

    async fn describe_consumer_groups(&self, names: &[String]) -> Result<KeyResults<String, Group>> {
        let request_for = |names: &[String]| ConsumerGroupDescribeRequest::default().with_group_ids(group_ids(names));
        let call = KeyedCall {
            api: DESCRIBE_CONSUMER,
            max_keys: MAX_COORDINATOR_KEYS,
            request_for: &request_for,
            decode: decode_consumer_groups,
        };
        self.call_coordinators(CoordinatorKind::Group, &call, names).await
    }

    /// `None` if there is no such group.
    pub async fn group_kind(&self, group: &str) -> Result<Option<GroupKind>> {
        let Some(description) = self.describe_groups(&[group]).await?.remove(group) else { return Ok(None) };
        match description {
            Ok(group) => Ok(Some(group.kind())),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Deletes groups with their offsets; a group with members is refused.
    pub async fn delete_groups(&self, names: &[&str]) -> Result<BTreeMap<String, Result<()>>> {
        let request_for = |names: &[String]| DeleteGroupsRequest::default().with_groups_names(group_ids(names));
        let call = KeyedCall {
            api: DELETE,
            max_keys: MAX_COORDINATOR_KEYS,
            request_for: &request_for,
            decode: decode_deletions,
        };
        self.call_coordinators(CoordinatorKind::Group, &call, &owned(names)).await
    }
}

/// Whether the request of one protocol has found a group, or could not look for it. Any other error says that the group is
/// not of this protocol, or that the cluster does not have the protocol.
fn may_exist(description: &Result<Group>) -> bool {
    description.as_ref().err().is_none_or(|error| error.is_denied() || error.is_transient())
}

fn decode_groups(_: &[String], response: DescribeGroupsResponse) -> Result<KeyResults<String, Group>> {
    Ok(response.groups.into_iter().map(|group| (group.group_id.to_string(), decode_group(group))).collect())
}

fn decode_consumer_groups(_: &[String], response: ConsumerGroupDescribeResponse) -> Result<KeyResults<String, Group>> {
    Ok(response.groups.into_iter().map(|group| (group.group_id.to_string(), decode_consumer_group(group))).collect())
}

fn decode_deletions(_: &[String], response: DeleteGroupsResponse) -> Result<KeyResults<String, ()>> {
    let results = response.results.into_iter();
    Ok(results.map(|result| (result.group_id.to_string(), check_code(result.error_code, None))).collect())
}

/// Merges the responses of all brokers into one list, sorted by name.
fn listings(responses: Vec<ListGroupsResponse>) -> Vec<GroupListing> {
    let mut groups: Vec<GroupListing> = responses
        .into_iter()
        .flat_map(|response| response.groups)
        .map(|group| GroupListing {
            group: group.group_id.to_string(),
            protocol_type: group.protocol_type.to_string(),
            state: non_empty(&group.group_state),
            group_type: non_empty(&group.group_type),
        })
        .collect();

    groups.sort_by(|a, b| a.group.cmp(&b.group));
    // A group is listed twice if its coordinator changed between the requests to two brokers.
    groups.dedup_by(|a, b| a.group == b.group);
    groups
}

fn decode_group(group: describe_groups_response::DescribedGroup) -> Result<Group> {
    // Before version 6 a group that does not exist is described as dead and empty.
    if group.error_code == 0 && group.group_state.as_str() == "Dead" {
        return Err(BrokerError { code: ErrorCode::GroupIdNotFound, message: None }.into());
    }
    check_code(group.error_code, group.error_message)?;

    let members = group.members.iter().map(|member| GroupMember {
        member_id: member.member_id.to_string(),
        instance_id: member.group_instance_id.as_deref().map(str::to_owned),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assignment: decode_assignment(member.member_assignment.clone()),
    });
    Ok(Group {
        group: group.group_id.to_string(),
        state: group.group_state.to_string(),
        protocol_type: group.protocol_type.to_string(),
        group_type: "classic",
        protocol: group.protocol_data.to_string(),
        members: members.collect(),
    })
}

/// Decodes a consumer's assignment. Returns no partitions for an assignment in another format, such as Kafka Connect's.
fn decode_assignment(mut assignment: Bytes) -> Vec<TopicPartitions> {
    let Ok(version) = assignment.try_get_i16() else { return Vec::new() };
    if version < 0 {
        return Vec::new();
    }

    // Later versions only append fields, so they can be read as the newest version that this client knows.
    let version = version.min(ConsumerProtocolAssignment::VERSIONS.max);
    let Ok(decoded) = decode::<ConsumerProtocolAssignment>(version, assignment) else { return Vec::new() };
    let topics = decoded.assigned_partitions.into_iter();
    topics.map(|topic| TopicPartitions { topic: topic.topic.to_string(), partitions: topic.partitions }).collect()
}

fn decode_consumer_group(group: consumer_group_describe_response::DescribedGroup) -> Result<Group> {
    check_code(group.error_code, group.error_message)?;

    let members = group.members.into_iter().map(|member| GroupMember {
        member_id: member.member_id.to_string(),
        instance_id: member.instance_id.as_deref().map(str::to_owned),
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
        protocol_type: "consumer".to_owned(),
        group_type: "consumer",
        protocol: group.assignor_name.to_string(),
        members: members.collect(),
    })
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
    use kafka_protocol::protocol::Encodable;

    use super::super::names::topic_name;
    use super::*;

    #[test]
    fn decode_assignment_reads_consumers_and_no_others() {
        let partitions = TopicPartition::default().with_topic(topic_name("orders")).with_partitions(vec![0, 2]);
        let assignment = ConsumerProtocolAssignment::default().with_assigned_partitions(vec![partitions]);
        for version in [0_i16, 3, 4] {
            let mut bytes = version.to_be_bytes().to_vec();
            assignment.encode(&mut bytes, version.min(3)).expect("encoded");
            let decoded = decode_assignment(bytes.into());
            assert_eq!(decoded, [TopicPartitions { topic: "orders".to_owned(), partitions: vec![0, 2] }]);
        }
        for other in [&b""[..], b"\0", b"\xff\xff\0\0\0\0", b"\0\x01\x7f\xff\xff\xff", b"\0\0\0\0\0\x01"] {
            assert_eq!(decode_assignment(Bytes::from_static(other)), []);
        }
    }
}
