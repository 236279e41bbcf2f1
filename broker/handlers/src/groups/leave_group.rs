//! LeaveGroup: removes members from a classic group.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use crate::conversions::{error_code, owned_optional_str, owned_str, requester};
use crate::{RequestContext, RequestHandler};

const FIRST_VERSION_WITH_BATCHING: i16 = 3;

impl RequestHandler for LeaveGroupRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> LeaveGroupResponse {
        let AuthorizedRequest { request, access, .. } = request;
        let requester = requester(&access);
        let members: Vec<_> = if context.version < FIRST_VERSION_WITH_BATCHING {
            vec![(owned_str(&request.member_id), None)]
        } else {
            request
                .members
                .iter()
                .map(|member| (owned_str(&member.member_id), owned_optional_str(&member.group_instance_id)))
                .collect()
        };

        let group = CoordinatorKey::Group(&request.group_id);
        // Clients give all members of a request the same reason.
        let reason = request.members.first().and_then(|member| member.reason.as_deref()).unwrap_or_default();
        let id = owned_str(&request.group_id);
        let leave = services.groups.leave(&requester, &id, &members, reason);
        let results = match services.cluster.as_coordinator(group, &context.leases, leave).await {
            Ok(results) => results,
            Err(error) => return error_response(error),
        };

        let audit = services.audit();
        let group = format!("Group:{}", request.group_id.as_str());
        for ((member, instance), result) in members.iter().zip(&results) {
            // Only an administrator removes several members, or one without naming its id, so that is always audited. Any other
            // request may be a consumer that stops, so those audit entries are rate-limited.
            let is_removal = member.is_empty() || members.len() > 1;
            if result.is_ok() && (is_removal || audit.is_routine_change_due(&context.session, &group)) {
                let name = instance.as_ref().unwrap_or(member);
                audit.log_change(&context.session, "LeaveGroup", &format!("{group} member={name}"));
            }
        }

        if context.version < FIRST_VERSION_WITH_BATCHING {
            return LeaveGroupResponse::default().with_error_code(results.first().map_or(0, error_code));
        }
        let members = request.members.into_iter().zip(&results).map(|(member, result)| {
            MemberResponse::default()
                .with_member_id(member.member_id)
                .with_group_instance_id(member.group_instance_id)
                .with_error_code(error_code(result))
        });
        LeaveGroupResponse::default().with_members(members.collect())
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> LeaveGroupResponse {
        error_response(refusal.0)
    }
}

fn error_response(error: ResponseError) -> LeaveGroupResponse {
    LeaveGroupResponse::default().with_error_code(error.code())
}
