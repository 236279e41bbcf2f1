//! ShareGroupHeartbeat: members of share groups join, get their partitions and leave with it (KIP-932).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest, TopicVisibility};
use lockgate_coordinator::group::{ConsumerHeartbeatResponse, GroupError, ShareHeartbeatRequest, duration_to_ms};
use lockgate_coordinator::runtime::Requester;
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use crate::conversions::{owned_optional_str, owned_str, requester, wire_str};
use crate::{RequestContext, RequestHandler};

impl RequestHandler for ShareGroupHeartbeatRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> ShareGroupHeartbeatResponse {
        let AuthorizedRequest { request, denied: topic_visibility, access, .. } = request;
        let requester = requester(&access);
        if topic_visibility == TopicVisibility::SomeHidden {
            return error_response(ResponseError::TopicAuthorizationFailed.into());
        }

        let names = request.subscribed_topic_names.as_ref();
        let request = ShareHeartbeatRequest {
            group: owned_str(&request.group_id),
            member: owned_str(&request.member_id),
            epoch: request.member_epoch,
            rack: owned_optional_str(&request.rack_id),
            client_id: owned_str(context.client_id.as_deref().unwrap_or_default()),
            client_host: format!("/{}", context.session.host).into(),
            topic_names: names.map(|names| names.iter().map(|name| owned_str(name)).collect()),
        };

        let result = tokio::select! {
            result = heartbeat(services, context, &requester, &request) => result,
            // When the broker stops, members look up their new coordinator.
            () = services.stopping.cancelled() => Err(ResponseError::NotCoordinator.into()),
        };
        result.map_or_else(error_response, heartbeat_response)
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> ShareGroupHeartbeatResponse {
        error_response(refusal.0.into())
    }
}

async fn heartbeat(
    services: &Services,
    context: &RequestContext,
    requester: &Requester,
    request: &ShareHeartbeatRequest,
) -> Result<ConsumerHeartbeatResponse, GroupError> {
    request.check()?;

    let response = services.groups.share_heartbeat(requester, request);
    services.cluster.as_coordinator(CoordinatorKey::Group(&request.group), &context.leases, response).await
}

fn heartbeat_response(result: ConsumerHeartbeatResponse) -> ShareGroupHeartbeatResponse {
    let assignment = result.assignment.map(|topics| {
        let topics = topics
            .into_iter()
            .map(|(id, partitions)| TopicPartitions::default().with_topic_id(id).with_partitions(partitions));
        Assignment::default().with_topic_partitions(topics.collect())
    });

    ShareGroupHeartbeatResponse::default()
        .with_member_id(Some(wire_str(&result.member)))
        .with_member_epoch(result.epoch)
        .with_heartbeat_interval_ms(result.heartbeat_interval.map_or(0, duration_to_ms))
        .with_assignment(assignment)
}

fn error_response(error: GroupError) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse::default()
        .with_error_code(error.code.code())
        .with_error_message(Some(wire_str(&error.message)))
}
