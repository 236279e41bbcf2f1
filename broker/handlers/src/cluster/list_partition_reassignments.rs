//! ListPartitionReassignments: the moves of partitions between shards that are in progress. Each is shown as a reassignment
//! between the brokers that own the two shards.

use std::collections::{BTreeMap, HashSet};

use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{BrokerId, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::moves::PartitionMove;
use lockgate_cluster_state::view::Membership;
use lockgate_services::Services;

use crate::conversions::wire_topic;
use crate::{RequestContext, RequestHandler};

impl RequestHandler for ListPartitionReassignmentsRequest {
    /// Kafka leaves out unknown topics, too.
    async fn handle(
        services: &Services,
        _: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> ListPartitionReassignmentsResponse {
        let AuthorizedRequest { request, access, .. } = request;
        let image = access.image();
        let requested: Option<HashSet<_>> = request.topics.as_ref().map(|topics| {
            topics
                .iter()
                .filter_map(|topic| Some((image.topic(&topic.name)?.id, &topic.partition_indexes)))
                .flat_map(|(id, indexes)| indexes.iter().map(move |index| (id, *index)))
                .collect()
        });

        let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for partition_move in image.moves.running.values() {
            let is_requested = requested
                .as_ref()
                .is_none_or(|partitions| partitions.contains(&(partition_move.topic, partition_move.index)));
            if is_requested && let Some(topic) = image.topic_by_id(partition_move.topic) {
                let reassignment = describe(&services.cluster.membership, partition_move);
                topics.entry(topic.name.as_str()).or_default().push(reassignment);
            }
        }

        let topics = topics.into_iter().map(|(name, partitions)| {
            let name = wire_topic(name);
            OngoingTopicReassignment::default().with_name(name).with_partitions(partitions)
        });
        ListPartitionReassignmentsResponse::default().with_error_message(None).with_topics(topics.collect())
    }

    /// As in Kafka, the response contains the requested partitions.
    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> ListPartitionReassignmentsResponse {
        let topics = request.topics.iter().flatten().map(|topic| {
            let partitions = topic
                .partition_indexes
                .iter()
                .map(|index| OngoingPartitionReassignment::default().with_partition_index(*index));
            OngoingTopicReassignment::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
        });
        ListPartitionReassignmentsResponse::default()
            .with_error_code(refusal.0.code())
            .with_error_message(Some(refusal.0.to_string().into()))
            .with_topics(topics.collect())
    }
}

/// A shard without an owner has no broker to show. Between two shards of one broker, no replica is added or removed.
fn describe(membership: &Membership, partition_move: &PartitionMove) -> OngoingPartitionReassignment {
    let owner = |shard| membership.leader(shard).map(|owner| BrokerId(owner.id));
    // A cancelled move finishes, and then the partition moves back. Show that way back, from target to source.
    let is_cancelled = partition_move.destination() == partition_move.from;
    let old_broker = owner(if is_cancelled { partition_move.to } else { partition_move.from });
    let new_broker = owner(partition_move.destination());

    let reassignment = OngoingPartitionReassignment::default().with_partition_index(partition_move.index);
    if old_broker == new_broker {
        return reassignment.with_replicas(Vec::from_iter(new_broker));
    }
    reassignment
        .with_replicas(new_broker.into_iter().chain(old_broker).collect())
        .with_adding_replicas(Vec::from_iter(new_broker))
        .with_removing_replicas(Vec::from_iter(old_broker))
}
