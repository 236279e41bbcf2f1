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

use super::answer_size::description_bytes;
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
        for group in &request.group_ids {
            services.groups.wait_if_busy(group).await;
        }

        let mut seen = HashSet::new();
        let distinct_ids = request.group_ids.into_iter().filter(|group| seen.insert(group.clone()));

        let described_groups = distinct_ids.map(|group| {
            let description =
                services.cluster.as_coordinator_sync(CoordinatorKey::Group(&group), &context.leases, || {
                    services.groups.describe_share_group(&group)
                });
            match description.and_then(|description| group_description(description, &access)) {
                Ok(group_response) if request.include_authorized_operations => group_response
                    .with_authorized_operations(access.authorized_operations(ResourceType::Group, &group))
                    .with_group_id(group),
                Ok(group_response) => group_response.with_group_id(group),
                Err(error) => group_error(group, error),
            }
        });

        let denied_groups =
            denied.into_iter().map(|group| group_error(group, ResponseError::GroupAuthorizationFailed.into()));
        ShareGroupDescribeResponse::default().with_groups(denied_groups.chain(described_groups).collect())
    }

    fn answer_bytes(services: &Services, _: &RequestContext, request: &AuthorizedRequest<Self>) -> usize {
        description_bytes(services, &request.request.group_ids)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> ShareGroupDescribeResponse {
        let groups = request.group_ids.iter().map(|group| group_error(group.clone(), refusal.0.into()));
        ShareGroupDescribeResponse::default().with_groups(groups.collect())
    }
}

fn group_description(description: ShareGroupDescription, access: &Access) -> Result<DescribedGroup, GroupError> {
    let members: Vec<_> =
        description.members.into_iter().map(|description| member(description, access.image())).collect();

    let assigned_topics =
        members.iter().flat_map(|member| &member.assignment.topic_partitions).map(|topic| &topic.topic_name);
    let subscribed_topics = members.iter().flat_map(|member| &member.subscribed_topic_names);
    check_described_topics(access, subscribed_topics.chain(assigned_topics).map(|topic| &topic.0))?;

    Ok(DescribedGroup::default()
        .with_group_state(StrBytes::from_static_str(description.state.name()))
        .with_group_epoch(description.epoch)
        .with_assignment_epoch(description.assignment_epoch)
        .with_assignor_name(StrBytes::from_static_str(description.assignor))
        .with_members(members))
}

/// Deleted topics are left out of the assignment, because they have no name.
fn member(description: ShareGroupMemberDescription, image: &CatalogImage) -> Member {
    let assigned_topics = description.assignment.into_iter().filter_map(|(id, partitions)| {
        let name = wire_topic(image.topic_names.get(&id)?.as_str());
        Some(TopicPartitions::default().with_topic_id(id).with_topic_name(name).with_partitions(partitions))
    });

    Member::default()
        .with_member_id(wire_str(&description.id))
        .with_rack_id(wire_optional_str(&description.rack))
        .with_member_epoch(description.epoch)
        .with_client_id(wire_str(&description.client_id))
        .with_client_host(wire_str(&description.client_host))
        .with_subscribed_topic_names(description.topic_names.iter().map(|name| wire_topic(name)).collect())
        .with_assignment(Assignment::default().with_topic_partitions(assigned_topics.collect()))
}

fn group_error(group: GroupId, error: GroupError) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_id(group)
        .with_error_code(error.code.code())
        .with_error_message(Some(wire_str(&error.message)))
}
