//! ListPartitionReassignments: the moves in progress, each from the owner of its source to the owner of its target.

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
        for running in image.moves.running.values() {
            if requested.as_ref().is_none_or(|requested| requested.contains(&(running.topic, running.index)))
                && let Some(topic) = image.topic_by_id(running.topic)
            {
                topics.entry(topic.name.as_str()).or_default().push(describe(&services.cluster.membership, running));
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
fn describe(membership: &Membership, running: &PartitionMove) -> OngoingPartitionReassignment {
    let owner = |shard| membership.leader(shard).map(|owner| BrokerId(owner.id));
    // A cancelled move returns from its target.
    let from = if running.destination() == running.from { running.to } else { running.from };
    let from = owner(from);
    let to = owner(running.destination());
    let (adding, removing) = if from == to { (None, None) } else { (to, from) };

    OngoingPartitionReassignment::default()
        .with_partition_index(running.index)
        .with_replicas(to.into_iter().chain(removing).collect())
        .with_adding_replicas(adding.into_iter().collect())
        .with_removing_replicas(removing.into_iter().collect())
}
