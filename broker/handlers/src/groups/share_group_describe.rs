//! ShareGroupDescribe: the epochs and members of share groups, with their partitions.

use std::collections::HashSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::share_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions};
use kafka_protocol::messages::{GroupId, ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest};
use lockgate_catalog::CatalogImage;
use lockgate_catalog::acl::ResourceType;
use lockgate_coordinator::group::{GroupError, ShareGroupDescription, ShareGroupMemberDescription};
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use super::consumer_group_describe::check_described_topics;
use crate::conversions::{wire_optional_str, wire_str, wire_topic};
use crate::{RequestContext, RequestHandler};

impl RequestHandler for ShareGroupDescribeRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> ShareGroupDescribeResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let mut seen = HashSet::new();
        let named = request.group_ids.into_iter().filter(|group| seen.insert(group.clone()));

        let described_groups = named.map(|group| {
            let found = services.cluster.as_coordinator_sync(CoordinatorKey::Group(&group), &context.leases, || {
                services.groups.describe_share_group(&group)
            });
            match found.and_then(|description| group_description(description, &access)) {
                Ok(described) if request.include_authorized_operations => described
                    .with_authorized_operations(access.authorized_operations(ResourceType::Group, &group))
                    .with_group_id(group),
                Ok(described) => described.with_group_id(group),
                Err(error) => group_error(group, error),
            }
        });

        let refused =
            denied.into_iter().map(|group| group_error(group, ResponseError::GroupAuthorizationFailed.into()));
        ShareGroupDescribeResponse::default().with_groups(refused.chain(described_groups).collect())
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> ShareGroupDescribeResponse {
        let groups = request.group_ids.iter().map(|group| group_error(group.clone(), refusal.0.into()));
        ShareGroupDescribeResponse::default().with_groups(groups.collect())
    }
}

fn group_description(description: ShareGroupDescription, access: &Access) -> Result<DescribedGroup, GroupError> {
    let members: Vec<_> = description.members.into_iter().map(|found| member(found, access.image())).collect();

    let assigned = members.iter().flat_map(|member| &member.assignment.topic_partitions).map(|topic| &topic.topic_name);
    let subscribed = members.iter().flat_map(|member| &member.subscribed_topic_names);
    check_described_topics(access, subscribed.chain(assigned).map(|topic| &topic.0))?;

    Ok(DescribedGroup::default()
        .with_group_state(StrBytes::from_static_str(description.state.name()))
        .with_group_epoch(description.epoch)
        .with_assignment_epoch(description.assignment_epoch)
        .with_assignor_name(StrBytes::from_static_str(description.assignor))
        .with_members(members))
}

/// Deleted topics are left out of the assignment, because they have no name.
fn member(found: ShareGroupMemberDescription, image: &CatalogImage) -> Member {
    let assigned = found.assignment.into_iter().filter_map(|(id, partitions)| {
        let name = wire_topic(image.topic_names.get(&id)?.as_str());
        Some(TopicPartitions::default().with_topic_id(id).with_topic_name(name).with_partitions(partitions))
    });

    Member::default()
        .with_member_id(wire_str(&found.id))
        .with_rack_id(wire_optional_str(&found.rack))
        .with_member_epoch(found.epoch)
        .with_client_id(wire_str(&found.client_id))
        .with_client_host(wire_str(&found.client_host))
        .with_subscribed_topic_names(found.names.iter().map(|name| wire_topic(name)).collect())
        .with_assignment(Assignment::default().with_topic_partitions(assigned.collect()))
}

fn group_error(group: GroupId, error: GroupError) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_id(group)
        .with_error_code(error.code.code())
        .with_error_message(Some(wire_str(&error.message)))
}
