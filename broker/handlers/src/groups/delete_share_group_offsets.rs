//! DeleteShareGroupOffsets: makes a share group without members forget topics. The response waits until that is durable.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use kafka_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_coordinator::group::GroupError;
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use crate::conversions::{error_message, requester, wire_str};
use crate::{RequestContext, RequestHandler};

impl RequestHandler for DeleteShareGroupOffsetsRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> DeleteShareGroupOffsetsResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let requester = requester(&access);
        let id_of = |name: &TopicName| access.image().topic(name).map(|topic| topic.id);
        let ids: Vec<_> = request.topics.iter().filter_map(|topic| id_of(&topic.topic_name)).collect();
        let deletion = services.groups.delete_share_offsets(Some(&requester), &request.group_id, &ids);

        let topics: Vec<_> = request.topics.iter().map(|topic| topic.topic_name.as_str()).collect();
        let resource = format!("Group:{} topics={topics:?}", request.group_id.as_str());
        let entry = services.audit().begin(&context.session, "DeleteShareGroupOffsets", resource);
        let result =
            services.cluster.as_coordinator(CoordinatorKey::Group(&request.group_id), &context.leases, deletion).await;
        entry.end(result.as_ref().err().map(|error| error.code));
        let deleted_ids = match result {
            Ok(deleted_ids) => deleted_ids,
            Err(error) => return error_response(error),
        };

        let denied_results =
            denied.into_iter().map(|topic| topic_error(topic.topic_name, ResponseError::TopicAuthorizationFailed));
        let results = request.topics.into_iter().map(|topic| match id_of(&topic.topic_name) {
            Some(id) if deleted_ids.contains(&id) => {
                DeleteShareGroupOffsetsResponseTopic::default().with_topic_name(topic.topic_name).with_topic_id(id)
            }
            Some(_) => topic_error(topic.topic_name, ResponseError::UnknownTopicOrPartition)
                .with_error_message(Some(StrBytes::from_static_str("There is no offset information to delete."))),
            None => topic_error(topic.topic_name, ResponseError::UnknownTopicOrPartition),
        });
        DeleteShareGroupOffsetsResponse::default().with_responses(denied_results.chain(results).collect())
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> DeleteShareGroupOffsetsResponse {
        error_response(refusal.0.into())
    }
}

fn topic_error(topic: TopicName, error: ResponseError) -> DeleteShareGroupOffsetsResponseTopic {
    DeleteShareGroupOffsetsResponseTopic::default()
        .with_topic_name(topic)
        .with_error_code(error.code())
        .with_error_message(Some(error_message(error)))
}

fn error_response(error: GroupError) -> DeleteShareGroupOffsetsResponse {
    DeleteShareGroupOffsetsResponse::default()
        .with_error_code(error.code.code())
        .with_error_message(Some(wire_str(&error.message)))
}
