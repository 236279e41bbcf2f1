//! ConsumerGroupDescribe: the epochs and members of consumer groups, with their current and target assignments (KIP-848).

use std::collections::HashSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions};
use kafka_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest};
use lockgate_catalog::CatalogImage;
use lockgate_catalog::acl::ResourceType;
use lockgate_coordinator::group::{
    ConsumerGroupDescription, ConsumerGroupMemberDescription, GroupError, TopicIdPartitions,
};
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use super::answer_size::description_bytes;
use crate::conversions::{wire_optional_str, wire_str, wire_topic};
use crate::{RequestContext, RequestHandler};

const FIRST_VERSION_WITH_MEMBER_TYPE: i16 = 1;
const UNKNOWN_MEMBER_TYPE: i8 = -1;
const CLASSIC_MEMBER_TYPE: i8 = 0;
const CONSUMER_MEMBER_TYPE: i8 = 1;

impl RequestHandler for ConsumerGroupDescribeRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> ConsumerGroupDescribeResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let mut seen = HashSet::new();
        let mut groups = Vec::new();
        for group in request.group_ids {
            let is_first_mention = seen.insert(group.clone());
            if !is_first_mention {
                continue;
            }

            services.groups.wait_if_busy(&group).await;
            let description =
                services.cluster.as_coordinator_sync(CoordinatorKey::Group(&group), &context.leases, || {
                    services.groups.describe_consumer_group(&group)
                });
            let mut group_response = match description {
                Ok(description) => group_description(group, description, &access, context.version),
                Err(error) => group_error(group, error),
            };
            if request.include_authorized_operations && group_response.error_code == 0 {
                group_response.authorized_operations =
                    access.authorized_operations(ResourceType::Group, &group_response.group_id);
            }
            groups.push(group_response);
        }

        groups
            .extend(denied.into_iter().map(|group| group_error(group, ResponseError::GroupAuthorizationFailed.into())));
        ConsumerGroupDescribeResponse::default().with_groups(groups)
    }

    fn answer_bytes(services: &Services, _: &RequestContext, request: &AuthorizedRequest<Self>) -> usize {
        description_bytes(services, &request.request.group_ids)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> ConsumerGroupDescribeResponse {
        let groups = request.group_ids.iter().map(|group| group_error(group.clone(), refusal.0.into()));
        ConsumerGroupDescribeResponse::default().with_groups(groups.collect())
    }
}

fn group_description(
    group: GroupId,
    description: ConsumerGroupDescription,
    access: &Access,
    version: i16,
) -> DescribedGroup {
    let image = access.image();
    let members: Vec<_> =
        description.members.into_iter().map(|description| member(description, image, version)).collect();

    let assigned_topics = members
        .iter()
        .flat_map(|member| [&member.assignment, &member.target_assignment])
        .flat_map(|assignment| &assignment.topic_partitions)
        .map(|topic| &topic.topic_name);
    let topics = members.iter().flat_map(|member| &member.subscribed_topic_names).chain(assigned_topics);
    if let Err(error) = check_described_topics(access, topics.map(|topic| &topic.0)) {
        return group_error(group, error);
    }

    DescribedGroup::default()
        .with_group_id(group)
        .with_group_state(StrBytes::from_static_str(description.state.name()))
        .with_group_epoch(description.epoch)
        .with_assignment_epoch(description.assignment_epoch)
        .with_assignor_name(StrBytes::from_static_str(description.assignor))
        .with_members(members)
}

/// Fails if the client may not describe one of a group's topics, because the group's description would reveal that topic.
pub(crate) fn check_described_topics<'a>(
    access: &Access,
    mut topics: impl Iterator<Item = &'a StrBytes>,
) -> Result<(), GroupError> {
    if topics.all(|topic| access.sees_topic(topic)) {
        return Ok(());
    }
    let message = "The group has described topic(s) that the client is not authorized to describe.";
    Err(GroupError { code: ResponseError::TopicAuthorizationFailed, message: message.to_owned() })
}

fn member(description: ConsumerGroupMemberDescription, image: &CatalogImage, version: i16) -> Member {
    let kind = if description.is_classic { CLASSIC_MEMBER_TYPE } else { CONSUMER_MEMBER_TYPE };
    Member::default()
        .with_member_id(wire_str(&description.id))
        .with_instance_id(wire_optional_str(&description.instance))
        .with_rack_id(wire_optional_str(&description.rack))
        .with_member_epoch(description.epoch)
        .with_client_id(wire_str(&description.client_id))
        .with_client_host(wire_str(&description.client_host))
        .with_subscribed_topic_names(description.topic_names.iter().map(|name| wire_topic(name)).collect())
        .with_subscribed_topic_regex(wire_optional_str(&description.regex))
        .with_assignment(assignment(description.assignment, image))
        .with_target_assignment(assignment(description.target, image))
        .with_member_type(if version >= FIRST_VERSION_WITH_MEMBER_TYPE { kind } else { UNKNOWN_MEMBER_TYPE })
}

/// Converts an assignment for the response. Deleted topics are left out, because they have no name.
fn assignment(partitions: TopicIdPartitions, image: &CatalogImage) -> Assignment {
    let topics = partitions.into_iter().filter_map(|(id, partitions)| {
        let name = image.topic_names.get(&id)?;
        let topic = TopicPartitions::default().with_topic_id(id).with_topic_name(wire_topic(name.as_str()));
        Some(topic.with_partitions(partitions))
    });
    Assignment::default().with_topic_partitions(topics.collect())
}

fn group_error(group: GroupId, error: GroupError) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_id(group)
        .with_error_code(error.code.code())
        .with_error_message(Some(wire_str(&error.message)))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::protocol::{Encodable, Message};

    use super::*;

    #[test]
    fn consumer_group_description_fits_every_version() {
        let versions = ConsumerGroupDescribeRequest::VERSIONS;
        for version in versions.min..=versions.max {
            let found = ConsumerGroupMemberDescription {
                id: "m".into(),
                instance: None,
                rack: None,
                epoch: 1,
                client_id: "c".into(),
                client_host: "/::1".into(),
                topic_names: vec!["t".into()],
                regex: Some("t.*".into()),
                assignment: Vec::new(),
                target: Vec::new(),
                is_classic: true,
            };
            let group = DescribedGroup::default().with_members(vec![member(found, &CatalogImage::default(), version)]);
            let missing = group_error(GroupId::default(), ResponseError::GroupIdNotFound.into());
            let response = ConsumerGroupDescribeResponse::default().with_groups(vec![group, missing]);
            response.encode(&mut BytesMut::new(), version).expect("an answer");
        }
    }
}
