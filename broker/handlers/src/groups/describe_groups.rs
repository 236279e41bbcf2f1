//! DescribeGroups: the state, members and assignments of classic groups.

use std::collections::HashSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse, GroupId};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::acl::ResourceType;
use lockgate_coordinator::group::{GroupDescription, GroupState};
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use super::answer_size::description_bytes;
use crate::conversions::{wire_optional_str, wire_str};
use crate::{RequestContext, RequestHandler};

/// First version with an error for groups that do not exist. Before, they are described as dead.
const FIRST_VERSION_WITH_NOT_FOUND: i16 = 6;

impl RequestHandler for DescribeGroupsRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> DescribeGroupsResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let mut seen = HashSet::new();
        let distinct_ids = request.groups.into_iter().filter(|group| seen.insert(group.clone()));

        let described_groups = distinct_ids.map(|group| {
            let lookup = services.cluster.as_coordinator_sync(CoordinatorKey::Group(&group), &context.leases, || {
                services.groups.describe(&group)
            });
            let group_response = match lookup {
                Ok(description) => group_description(group, description),
                Err(ResponseError::GroupIdNotFound) => not_found(group, context.version),
                Err(error) => group_error(group, error),
            };
            if request.include_authorized_operations && group_response.error_code == 0 {
                let operations = access.authorized_operations(ResourceType::Group, &group_response.group_id);
                return group_response.with_authorized_operations(operations);
            }
            group_response
        });

        let denied_groups = denied.into_iter().map(|group| group_error(group, ResponseError::GroupAuthorizationFailed));
        DescribeGroupsResponse::default().with_groups(described_groups.chain(denied_groups).collect())
    }

    fn answer_bytes(services: &Services, _: &RequestContext, request: &AuthorizedRequest<Self>) -> usize {
        description_bytes(services, &request.request.groups)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> DescribeGroupsResponse {
        let groups = request.groups.iter().map(|group| group_error(group.clone(), refusal.0));
        DescribeGroupsResponse::default().with_groups(groups.collect())
    }
}

fn group_description(group: GroupId, description: GroupDescription) -> DescribedGroup {
    let members = description.members.into_iter().map(|member| {
        DescribedGroupMember::default()
            .with_member_id(wire_str(&member.id))
            .with_group_instance_id(wire_optional_str(&member.instance))
            .with_client_id(wire_str(&member.client_id))
            .with_client_host(wire_str(&member.client_host))
            .with_member_metadata(member.metadata)
            .with_member_assignment(member.assignment)
    });

    DescribedGroup::default()
        .with_group_id(group)
        .with_group_state(StrBytes::from_static_str(description.state.name()))
        .with_protocol_type(wire_str(&description.protocol_type))
        .with_protocol_data(wire_str(&description.protocol))
        .with_members(members.collect())
}

fn not_found(group: GroupId, version: i16) -> DescribedGroup {
    let dead = DescribedGroup::default()
        .with_group_id(group)
        .with_group_state(StrBytes::from_static_str(GroupState::Dead.name()));
    if version < FIRST_VERSION_WITH_NOT_FOUND {
        return dead.with_error_message(None);
    }

    let message = wire_str(&format!("Group {} not found.", dead.group_id.as_str()));
    dead.with_error_code(ResponseError::GroupIdNotFound.code()).with_error_message(Some(message))
}

fn group_error(group: GroupId, error: ResponseError) -> DescribedGroup {
    DescribedGroup::default().with_group_id(group).with_error_code(error.code())
}
