//! Heartbeat: keeps a member of a classic group alive, and tells it about rebalances.

use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use crate::conversions::{error_code, identity, requester};
use crate::{RequestContext, RequestHandler};

impl RequestHandler for HeartbeatRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> HeartbeatResponse {
        let AuthorizedRequest { request, access, .. } = request;
        let requester = requester(&access);
        let member = identity(&request.group_id, request.generation_id, &request.member_id, &request.group_instance_id);

        let group = CoordinatorKey::Group(&request.group_id);
        let result = services
            .cluster
            .as_coordinator_sync(group, &context.leases, || services.groups.heartbeat(&requester, &member));
        HeartbeatResponse::default().with_error_code(error_code(&result))
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> HeartbeatResponse {
        HeartbeatResponse::default().with_error_code(refusal.0.code())
    }
}
