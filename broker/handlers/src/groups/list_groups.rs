//! ListGroups: the groups of this coordinator that the client may describe.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{GroupId, ListGroupsRequest, ListGroupsResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_coordinator::CoordinatorKind;
use lockgate_services::Services;

use crate::conversions::wire_str;
use crate::{RequestContext, RequestHandler};

impl RequestHandler for ListGroupsRequest {
    async fn handle(services: &Services, _: &RequestContext, request: AuthorizedRequest<Self>) -> ListGroupsResponse {
        let AuthorizedRequest { request, access, .. } = request;
        let sees_all = access.allows_on_cluster(Operation::Describe);
        let is_taking_over = services.cluster.has_moving_partitions(CoordinatorKind::Group);

        let (mut groups, error) = services.groups.list();
        groups.retain(|group| {
            matches_filter(&request.states_filter, group.state.name())
                && matches_filter(&request.types_filter, group.kind.name())
                && (sees_all || access.allows_unaudited(Operation::Describe, ResourceType::Group, &group.group))
        });

        let listed_groups = groups.iter().map(|group| {
            ListedGroup::default()
                .with_group_id(GroupId(wire_str(&group.group)))
                .with_protocol_type(wire_str(&group.protocol_type))
                .with_group_state(StrBytes::from_static_str(group.state.name()))
                .with_group_type(StrBytes::from_static_str(group.kind.name()))
        });
        let error_code = match error {
            Some(error) => error.code(),
            None if is_taking_over => ResponseError::CoordinatorLoadInProgress.code(),
            None => 0,
        };
        ListGroupsResponse::default().with_error_code(error_code).with_groups(listed_groups.collect())
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> ListGroupsResponse {
        ListGroupsResponse::default().with_error_code(refusal.0.code())
    }
}

/// An empty filter matches all names. Case does not matter.
fn matches_filter(filter: &[StrBytes], name: &str) -> bool {
    filter.is_empty() || filter.iter().any(|wanted| wanted.eq_ignore_ascii_case(name))
}
