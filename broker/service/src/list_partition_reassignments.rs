//! ListPartitionReassignments: an empty list, because partitions have no replicas to reassign.

use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};

use super::{RequestContext, RequestHandler, Services};

impl RequestHandler for ListPartitionReassignmentsRequest {
    /// Kafka leaves out unknown topics, too.
    async fn handle(
        _: &Services,
        _: &RequestContext,
        _: AuthorizedRequest<Self>,
    ) -> ListPartitionReassignmentsResponse {
        ListPartitionReassignmentsResponse::default().with_error_message(None)
    }

    /// As in Kafka, the response contains the requested partitions.
    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> ListPartitionReassignmentsResponse {
        let topics = request.topics.iter().flatten().map(|topic| {
            let partition = |index: &i32| OngoingPartitionReassignment::default().with_partition_index(*index);
            OngoingTopicReassignment::default()
                .with_name(topic.name.clone())
                .with_partitions(topic.partition_indexes.iter().map(partition).collect())
        });
        ListPartitionReassignmentsResponse::default()
            .with_error_code(refusal.0.code())
            .with_error_message(Some(refusal.0.to_string().into()))
            .with_topics(topics.collect())
    }
}
