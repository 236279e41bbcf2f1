//! ElectLeaders: tells for each partition whether it has a leader. An election cannot help, because the controller finds a new owner
//! for a shard by itself.
//!
//! The request also carries some of Lockgate's own commands in tagged fields. It then runs only that command.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName as WireName};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_services::Services;

use super::control_fields::{audited_command, execute_cluster_command};
use crate::conversions::{shown_topic, wire_topic};
use crate::{RequestContext, RequestHandler};

/// The kinds of elections in Kafka: the preferred replica, or any live one even if records are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Election {
    Preferred,
    Unclean,
}

impl RequestHandler for ElectLeadersRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> ElectLeadersResponse {
        let AuthorizedRequest { request, access, .. } = request;
        if let Some(answer) = execute_cluster_command(&*services.admin.control, &request).await {
            if let Some((operation, resource)) = audited_command(&request) {
                let error = ResponseError::try_from_code(answer.error_code);
                services.audit().log_result(&context.session, operation, &resource, error);
            }
            return answer;
        }

        let election = match request.election_type {
            0 => Election::Preferred,
            1 => Election::Unclean,
            _ => return request_error(&request, ResponseError::InvalidRequest, context.version),
        };

        let has_leader = |topic: &Topic, index| services.cluster.leader_of(topic, index).is_some();
        let results = match &request.topic_partitions {
            // A request without a list of partitions is about all topics.
            None => {
                access.image().topics.values().map(|topic| offline_partitions(topic, election, has_leader)).collect()
            }
            Some(topics) => {
                topics.iter().map(|topic| requested_partitions(access.image(), topic, election, has_leader)).collect()
            }
        };
        ElectLeadersResponse::default().with_replica_election_results(results)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, context: &RequestContext) -> ElectLeadersResponse {
        request_error(request, refusal.0, context.version)
    }
}

/// The response to a request that has failed as a whole. Each partition repeats the error, because version 0 has no top-level code.
fn request_error(request: &ElectLeadersRequest, error: ResponseError, version: i16) -> ElectLeadersResponse {
    let results = request.topic_partitions.iter().flatten().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| partition_error(*index, error, error.to_string()));
        topic_result(topic.topic.clone(), partitions.collect())
    });
    let error_code = if version == 0 { 0 } else { error.code() };
    ElectLeadersResponse::default().with_error_code(error_code).with_replica_election_results(results.collect())
}

/// Reports the topic's partitions that have no leader. Partitions with a leader are left out, as in Kafka.
fn offline_partitions(
    topic: &Topic,
    election: Election,
    has_leader: impl Fn(&Topic, i32) -> bool,
) -> ReplicaElectionResult {
    let name = wire_topic(topic.name.as_str());
    let offline = (0..topic.partitions).filter(|index| !has_leader(topic, *index));
    topic_result(name, offline.map(|index| no_leader_error(index, election)).collect())
}

/// Reports each requested partition. All of them get an error code: ELECTION_NOT_NEEDED means that there is a leader.
fn requested_partitions(
    image: &CatalogImage,
    requested: &TopicPartitions,
    election: Election,
    has_leader: impl Fn(&Topic, i32) -> bool,
) -> ReplicaElectionResult {
    let name = &*requested.topic;
    let partitions = requested.partitions.iter().map(|&index| match image.topic(name) {
        None => partition_error(
            index,
            ResponseError::UnknownTopicOrPartition,
            format!("No such topic as {}", shown_topic(name)),
        ),
        Some(topic) if !(0..topic.partitions).contains(&index) => partition_error(
            index,
            ResponseError::UnknownTopicOrPartition,
            format!("No such partition as {name}-{index}"),
        ),
        Some(topic) if has_leader(topic, index) => {
            let error = ResponseError::ElectionNotNeeded;
            partition_error(index, error, error.to_string())
        }
        Some(_) => no_leader_error(index, election),
    });
    topic_result(requested.topic.clone(), partitions.collect())
}

fn no_leader_error(index: i32, election: Election) -> PartitionResult {
    let error = match election {
        Election::Preferred => ResponseError::PreferredLeaderNotAvailable,
        Election::Unclean => ResponseError::EligibleLeadersNotAvailable,
    };
    partition_error(
        index,
        error,
        "no leader is available for the partition; see the log of the broker that it is assigned to".to_owned(),
    )
}

fn topic_result(topic: WireName, partitions: Vec<PartitionResult>) -> ReplicaElectionResult {
    ReplicaElectionResult::default().with_topic(topic).with_partition_result(partitions)
}

fn partition_error(index: i32, error: ResponseError, message: String) -> PartitionResult {
    PartitionResult::default()
        .with_partition_id(index)
        .with_error_code(error.code())
        .with_error_message(Some(message.into()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use lockgate_catalog::{CatalogRecord, TopicName};

    use super::*;

    #[test]
    fn elections_return_error_for_each_partition() {
        let topic = Topic {
            id: uuid::Uuid::from_u128(1),
            name: TopicName::parse("orders").expect("a valid name"),
            partitions: 3,
            replication_factor: 1,
            configs: BTreeMap::new(),
            shards: Vec::new(),
            holder: None,
            mirror: None,
        };
        let mut image = CatalogImage::default();
        image.apply(&CatalogRecord::Topic(topic.clone()));
        // Partition 1 is offline.
        let has_leader = |_: &Topic, index| index != 1;
        let requested = |name| {
            let name = wire_topic(name);
            TopicPartitions::default().with_topic(name).with_partitions(vec![0, 1, 3, -1])
        };
        let codes = |result: ReplicaElectionResult| -> Vec<_> {
            result.partition_result.iter().map(|item| (item.partition_id, item.error_code)).collect()
        };
        let unknown = ResponseError::UnknownTopicOrPartition.code();
        let needless = ResponseError::ElectionNotNeeded.code();
        for (election, error) in [
            (Election::Preferred, ResponseError::PreferredLeaderNotAvailable),
            (Election::Unclean, ResponseError::EligibleLeadersNotAvailable),
        ] {
            let expected = [(0, needless), (1, error.code()), (3, unknown), (-1, unknown)];
            assert_eq!(codes(requested_partitions(&image, &requested("orders"), election, has_leader)), expected);
            assert_eq!(codes(offline_partitions(&topic, election, has_leader)), [(1, error.code())]);
        }
        let expected = [0, 1, 3, -1].map(|index| (index, unknown));
        assert_eq!(
            codes(requested_partitions(&image, &requested("nothing"), Election::Preferred, has_leader)),
            expected
        );
    }

    #[test]
    fn request_error_is_also_in_each_partition() {
        let topic = wire_topic("orders");
        let topics = vec![TopicPartitions::default().with_topic(topic).with_partitions(vec![0, 4])];
        let request = ElectLeadersRequest::default().with_topic_partitions(Some(topics));
        let error = ResponseError::ClusterAuthorizationFailed;
        for version in 0..=2 {
            let response = request_error(&request, error, version);
            assert_eq!(response.error_code, if version == 0 { 0 } else { error.code() }, "version {version}");
            let results = &response.replica_election_results[0].partition_result;
            assert!(results.len() == 2 && results.iter().all(|item| item.error_code == error.code()));
            assert!(lockgate_protocol::encode(&response, version, 7).is_ok(), "version {version} cannot be sent");
        }
    }
}
