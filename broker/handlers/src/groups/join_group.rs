//! JoinGroup: adds a member to a classic group. The response waits for the next generation.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_coordinator::group::{GroupProtocol, JoinError, JoinRequest, JoinResponse, duration_from_ms};
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use crate::conversions::{owned_optional_str, owned_str, requester, wire_optional_str, wire_str};
use crate::{RequestContext, RequestHandler};

const FIRST_VERSION_WITH_REBALANCE_TIMEOUT: i16 = 1;
const FIRST_VERSION_WITH_MEMBER_ID_REQUIRED: i16 = 4;
const FIRST_VERSION_WITH_NULL_PROTOCOL_NAME: i16 = 7;
const FIRST_VERSION_WITH_SKIP_ASSIGNMENT: i16 = 9;

impl RequestHandler for JoinGroupRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> JoinGroupResponse {
        let AuthorizedRequest { request, access, .. } = request;
        let requester = requester(&access);
        let member = owned_str(&request.member_id);
        let group = request.group_id.clone();

        let join = async { Ok(services.groups.join(&requester, join_parameters(request, context)).await) };
        let result = tokio::select! {
            result = services.cluster.as_coordinator(CoordinatorKey::Group(&group), &context.leases, join) => result,
            // When the broker stops, members look up their new coordinator.
            () = services.stopping.cancelled() => Err(ResponseError::NotCoordinator),
        };

        // The outer error means that this broker is not the coordinator, the inner one that the coordinator refused the member.
        match result {
            Ok(Ok(response)) => join_response(response, context.version),
            Ok(Err(error)) => error_response(&error, context.version),
            Err(code) => error_response(&JoinError { code, member }, context.version),
        }
    }

    fn refuse(refusal: AuthorizationError, _: &Self, context: &RequestContext) -> JoinGroupResponse {
        let error = JoinError { code: refusal.0, member: "".into() };
        error_response(&error, context.version)
    }
}

fn join_parameters(request: JoinGroupRequest, context: &RequestContext) -> JoinRequest {
    let rebalance_timeout_ms =
        if context.version < FIRST_VERSION_WITH_REBALANCE_TIMEOUT || request.rebalance_timeout_ms < 0 {
            request.session_timeout_ms
        } else {
            request.rebalance_timeout_ms
        };
    let protocols = request.protocols.iter().map(|protocol| GroupProtocol {
        name: owned_str(&protocol.name),
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    });

    JoinRequest {
        group: owned_str(&request.group_id),
        member: owned_str(&request.member_id),
        instance: owned_optional_str(&request.group_instance_id),
        client_id: owned_str(context.client_id.as_deref().unwrap_or_default()),
        // Kafka reports hosts in Java's format, with a leading slash, which tools expect and remove.
        client_host: format!("/{}", context.session.host).into(),
        session_timeout: duration_from_ms(request.session_timeout_ms),
        rebalance_timeout: duration_from_ms(rebalance_timeout_ms),
        protocol_type: owned_str(&request.protocol_type),
        protocols: protocols.collect(),
        require_known_member_id: context.version >= FIRST_VERSION_WITH_MEMBER_ID_REQUIRED,
        may_skip_assignment: context.version >= FIRST_VERSION_WITH_SKIP_ASSIGNMENT,
        reason: owned_str(request.reason.as_deref().unwrap_or_default()),
    }
}

fn join_response(response: JoinResponse, version: i16) -> JoinGroupResponse {
    let members = response.members.into_iter().map(|member| {
        JoinGroupResponseMember::default()
            .with_member_id(wire_str(&member.id))
            .with_group_instance_id(wire_optional_str(&member.instance))
            .with_metadata(member.metadata)
    });

    JoinGroupResponse::default()
        .with_generation_id(response.generation)
        .with_protocol_type(wire_optional_str(&response.protocol_type))
        .with_protocol_name(protocol_name(wire_optional_str(&response.protocol), version))
        .with_leader(wire_str(&response.leader))
        .with_skip_assignment(response.skip_assignment)
        .with_member_id(wire_str(&response.member))
        .with_members(members.collect())
}

fn error_response(error: &JoinError, version: i16) -> JoinGroupResponse {
    JoinGroupResponse::default()
        .with_error_code(error.code.code())
        .with_generation_id(-1)
        .with_protocol_type(None)
        .with_protocol_name(protocol_name(None, version))
        .with_member_id(wire_str(&error.member))
}

/// Replaces a missing name with an empty one, in the versions that do not allow null.
fn protocol_name(name: Option<StrBytes>, version: i16) -> Option<StrBytes> {
    if version < FIRST_VERSION_WITH_NULL_PROTOCOL_NAME { Some(name.unwrap_or_default()) } else { name }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::protocol::{Encodable, Message};
    use lockgate_coordinator::group::JoinResponseMember;

    use super::*;

    #[test]
    fn join_group_response_fits_every_version() {
        let versions = JoinGroupRequest::VERSIONS;
        for version in versions.min..=versions.max {
            let joined = JoinResponse {
                generation: 3,
                protocol_type: Some("consumer".into()),
                protocol: Some("range".into()),
                leader: "a".into(),
                member: "a".into(),
                skip_assignment: version >= FIRST_VERSION_WITH_SKIP_ASSIGNMENT,
                members: vec![JoinResponseMember {
                    id: "a".into(),
                    instance: Some("i".into()),
                    metadata: Bytes::new(),
                }],
            };
            join_response(joined, version).encode(&mut BytesMut::new(), version).expect("an answer");
            let refused = JoinError { code: ResponseError::MemberIdRequired, member: "b".into() };
            error_response(&refused, version).encode(&mut BytesMut::new(), version).expect("a refusal");
        }
    }
}
