//! SyncGroup: the group's leader sends the assignment of all members, and each member gets its own.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_coordinator::group::SyncRequest;
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use crate::conversions::{identity, owned_optional_str, owned_str, requester, wire_optional_str};
use crate::{RequestContext, RequestHandler};

const FIRST_VERSION_WITH_EXPECTED_PROTOCOL: i16 = 5;

impl RequestHandler for SyncGroupRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> SyncGroupResponse {
        let AuthorizedRequest { request, access, .. } = request;
        let requester = requester(&access);
        if context.version >= FIRST_VERSION_WITH_EXPECTED_PROTOCOL
            && (request.protocol_type.is_none() || request.protocol_name.is_none())
        {
            return error_response(ResponseError::InconsistentGroupProtocol);
        }

        let assignments = request
            .assignments
            .iter()
            .map(|member| (owned_str(&member.member_id), Bytes::copy_from_slice(&member.assignment)));
        let sync = SyncRequest {
            identity: identity(
                &request.group_id,
                request.generation_id,
                &request.member_id,
                &request.group_instance_id,
            ),
            protocol_type: owned_optional_str(&request.protocol_type),
            protocol: owned_optional_str(&request.protocol_name),
            assignments: assignments.collect(),
        };

        let group = CoordinatorKey::Group(&request.group_id);
        let result = tokio::select! {
            result = services.cluster.as_coordinator(group, &context.leases, services.groups.sync(&requester, sync)) => result,
            // When the broker stops, members look up their new coordinator.
            () = services.stopping.cancelled() => Err(ResponseError::NotCoordinator),
        };

        match result {
            Ok(result) => SyncGroupResponse::default()
                .with_protocol_type(wire_optional_str(&result.protocol_type))
                .with_protocol_name(wire_optional_str(&result.protocol))
                .with_assignment(result.assignment),
            Err(error) => error_response(error),
        }
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> SyncGroupResponse {
        error_response(refusal.0)
    }
}

fn error_response(error: ResponseError) -> SyncGroupResponse {
    SyncGroupResponse::default().with_error_code(error.code())
}
