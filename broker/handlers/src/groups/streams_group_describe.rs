//! StreamsGroupDescribe: the topologies and members of streams groups, with their current and target tasks (KIP-1071).

use std::collections::HashSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::streams_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{GroupId, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest};
use lockgate_catalog::acl::ResourceType;
use lockgate_coordinator::group::GroupError;
use lockgate_protocol::streams::SubtopologyTopics;
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use super::answer_size::description_bytes;
use super::consumer_group_describe::check_described_topics;
use crate::{RequestContext, RequestHandler};

/// Only a plugin of Kafka's broker stores one.
const TOPOLOGY_DESCRIPTION_NOT_STORED: i8 = 1;

impl RequestHandler for StreamsGroupDescribeRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> StreamsGroupDescribeResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        for group in &request.group_ids {
            services.groups.wait_if_busy(group).await;
        }

        let mut seen = HashSet::new();
        let distinct_ids = request.group_ids.iter().filter(|id| seen.insert(*id));

        let descriptions = distinct_ids.map(|id| {
            describe(services, context, &access, &request, id).unwrap_or_else(|error| group_error(id, error))
        });
        let denied_groups = denied.iter().map(|id| group_error(id, ResponseError::GroupAuthorizationFailed.into()));
        StreamsGroupDescribeResponse::default().with_groups(descriptions.chain(denied_groups).collect())
    }

    fn answer_bytes(services: &Services, _: &RequestContext, request: &AuthorizedRequest<Self>) -> usize {
        description_bytes(services, &request.request.group_ids)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> StreamsGroupDescribeResponse {
        let groups = request.group_ids.iter().map(|id| group_error(id, refusal.0.into()));
        StreamsGroupDescribeResponse::default().with_groups(groups.collect())
    }
}

fn describe(
    services: &Services,
    context: &RequestContext,
    access: &Access,
    request: &StreamsGroupDescribeRequest,
    id: &GroupId,
) -> Result<DescribedGroup, GroupError> {
    let key = CoordinatorKey::Group(id);
    let mut group =
        services.cluster.as_coordinator_sync(key, &context.leases, || services.groups.describe_streams_group(id))?;
    if let Some(topology) = &group.topology
        && let Some(subtopologies) = &topology.subtopologies
    {
        check_described_topics(access, subtopologies.iter().flat_map(SubtopologyTopics::topics))?;
    }

    if request.include_authorized_operations {
        group.authorized_operations = access.authorized_operations(ResourceType::Group, id);
    }
    if request.include_topology_description {
        group.topology_description_status = TOPOLOGY_DESCRIPTION_NOT_STORED;
    }
    Ok(group)
}

fn group_error(id: &GroupId, error: GroupError) -> DescribedGroup {
    let error_code = error.code.code();
    let error_message = Some(error.message.into());
    DescribedGroup::default().with_group_id(id.clone()).with_error_code(error_code).with_error_message(error_message)
}
