//! ConsumerGroupHeartbeat: members of consumer groups join, get their assignment and leave with it (KIP-848).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest, TopicVisibility};
use lockgate_coordinator::group::{ConsumerHeartbeatRequest, ConsumerHeartbeatResponse, GroupError, duration_to_ms};
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use crate::conversions::{owned_optional_str, owned_str, requester, wire_str};
use crate::{RequestContext, RequestHandler};

const FIRST_VERSION_WITH_OWN_MEMBER_ID: i16 = 1;

impl RequestHandler for ConsumerGroupHeartbeatRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> ConsumerGroupHeartbeatResponse {
        let AuthorizedRequest { request, denied: topic_visibility, access, .. } = request;
        let requester = requester(&access);
        if topic_visibility == TopicVisibility::SomeHidden {
            return error_response(ResponseError::TopicAuthorizationFailed.into());
        }

        let may_describe = move |topic: &str| access.sees_topic(topic);
        let group = CoordinatorKey::Group(&request.group_id);
        let response =
            services.groups.consumer_heartbeat(&requester, member_heartbeat(&request, context), may_describe);
        let result = tokio::select! {
            result = services.cluster.as_coordinator(group, &context.leases, response) => result,
            // When the broker stops, members look up their new coordinator.
            () = services.stopping.cancelled() => Err(ResponseError::NotCoordinator.into()),
        };
        result.map_or_else(error_response, heartbeat_response)
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> ConsumerGroupHeartbeatResponse {
        error_response(refusal.0.into())
    }
}

fn member_heartbeat(request: &ConsumerGroupHeartbeatRequest, context: &RequestContext) -> ConsumerHeartbeatRequest {
    let names = request.subscribed_topic_names.as_ref();
    let owned = request.topic_partitions.as_ref().map(|topics| {
        topics.iter().flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic_id, *partition))).collect()
    });

    ConsumerHeartbeatRequest {
        group: owned_str(&request.group_id),
        member: owned_str(&request.member_id),
        epoch: request.member_epoch,
        instance: owned_optional_str(&request.instance_id),
        rack: owned_optional_str(&request.rack_id),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        client_id: owned_str(context.client_id.as_deref().unwrap_or_default()),
        client_host: format!("/{}", context.session.host).into(),
        topic_names: names.map(|names| names.iter().map(|name| owned_str(name)).collect()),
        regex: owned_optional_str(&request.subscribed_topic_regex),
        assignor: owned_optional_str(&request.server_assignor),
        owned,
        generates_member_id: context.version >= FIRST_VERSION_WITH_OWN_MEMBER_ID,
    }
}

fn heartbeat_response(result: ConsumerHeartbeatResponse) -> ConsumerGroupHeartbeatResponse {
    let assignment = result.assignment.map(|topics| {
        let topics = topics
            .into_iter()
            .map(|(id, partitions)| TopicPartitions::default().with_topic_id(id).with_partitions(partitions));
        Assignment::default().with_topic_partitions(topics.collect())
    });

    ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(wire_str(&result.member)))
        .with_member_epoch(result.epoch)
        .with_heartbeat_interval_ms(result.heartbeat_interval.map_or(0, duration_to_ms))
        .with_assignment(assignment)
}

fn error_response(error: GroupError) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse::default()
        .with_error_code(error.code.code())
        .with_error_message(Some(wire_str(&error.message)))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::protocol::{Encodable, Message};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn consumer_group_heartbeat_response_fits_every_version() {
        let versions = ConsumerGroupHeartbeatRequest::VERSIONS;
        for version in versions.min..=versions.max {
            let result = ConsumerHeartbeatResponse {
                member: "m".into(),
                epoch: 3,
                heartbeat_interval: Some(std::time::Duration::from_secs(5)),
                assignment: Some(vec![(Uuid::from_u128(1), vec![0, 1])]),
            };
            heartbeat_response(result).encode(&mut BytesMut::new(), version).expect("an answer");
            let fenced = error_response(ResponseError::FencedMemberEpoch.into());
            fenced.encode(&mut BytesMut::new(), version).expect("a refusal");
        }
    }
}
