//! OffsetDelete: deletes committed offsets of a group.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use kafka_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use kafka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use crate::conversions::{error_code, owned_str, requester};
use crate::{RequestContext, RequestHandler};

impl RequestHandler for OffsetDeleteRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> OffsetDeleteResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let requester = requester(&access);
        if request.group_id.is_empty() {
            return OffsetDeleteResponse::default().with_error_code(ResponseError::InvalidGroupId.code());
        }

        let mut partitions = Vec::new();
        for topic in &request.topics {
            let name = owned_str(&topic.name);
            partitions.extend(topic.partitions.iter().map(|partition| (name.clone(), partition.partition_index)));
        }
        let group = owned_str(&request.group_id);
        let deletion = services.groups.delete_offsets(&requester, &group, partitions);

        let topics: Vec<_> = request.topics.iter().map(|topic| topic.name.as_str()).collect();
        let entry =
            services.audit().begin(&context.session, "OffsetDelete", format!("Group:{group} topics={topics:?}"));
        let outcome = services.cluster.as_coordinator(CoordinatorKey::Group(&group), &context.leases, deletion).await;
        // The audit entry reports success if at least one offset was deleted.
        entry.end(match &outcome {
            Ok(results) if results.iter().any(Result::is_ok) => None,
            Ok(results) => results.last().and_then(|result| result.err()),
            Err(error) => Some(*error),
        });

        let results = match outcome {
            Ok(results) => results,
            Err(error) => return OffsetDeleteResponse::default().with_error_code(error.code()),
        };

        // The results are in the order of the request's partitions.
        let mut results = results.into_iter();
        let deleted_topics: Vec<_> =
            request.topics.iter().map(|topic| topic_response(topic, || results.next().unwrap_or(Ok(())))).collect();
        let denied_topics =
            denied.iter().map(|topic| topic_response(topic, || Err(ResponseError::TopicAuthorizationFailed)));
        OffsetDeleteResponse::default().with_topics(deleted_topics.into_iter().chain(denied_topics).collect())
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> OffsetDeleteResponse {
        OffsetDeleteResponse::default().with_error_code(refusal.0.code())
    }
}

fn topic_response(
    topic: &OffsetDeleteRequestTopic,
    mut next_result: impl FnMut() -> Result<(), ResponseError>,
) -> OffsetDeleteResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        OffsetDeleteResponsePartition::default()
            .with_partition_index(partition.partition_index)
            .with_error_code(error_code(&next_result()))
    });
    OffsetDeleteResponseTopic::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
}
