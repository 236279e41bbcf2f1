//! DescribeShareGroupOffsets: the start offsets of share groups, with their lag.
//!
//! A group has a snapshot of its state in a partition from its first fetch on. The lag is computed from that snapshot
//! and the partition's high watermark.

use std::collections::{BTreeSet, HashMap, HashSet};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as ResponseGroup,
    DescribeShareGroupOffsetsResponsePartition as ResponsePartition,
    DescribeShareGroupOffsetsResponseTopic as ResponseTopic,
};
use kafka_protocol::messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, GroupId};
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest};
use lockgate_catalog::CatalogImage;
use lockgate_coordinator::group::ShareOffset;
use lockgate_log::store::PartitionId;
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use super::answer_size::description_bytes;
use super::end_offsets::{EndOffsets, end_offsets};
use crate::conversions::{error_message, wire_topic};
use crate::{RequestContext, RequestHandler};

/// The start offset of a partition from which the group has not fetched.
const NO_OFFSET: i64 = -1;

type OffsetsByPartition<'a> = HashMap<PartitionId, &'a ShareOffset>;

impl RequestHandler for DescribeShareGroupOffsetsRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> DescribeShareGroupOffsetsResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let denied_groups =
            denied.groups.into_iter().map(|group| group_error(group, ResponseError::GroupAuthorizationFailed));
        let mut groups: Vec<_> = denied_groups.collect();

        let mut denied_topics_by_group: HashMap<_, _> = denied.topics.into_iter().collect();
        let mut seen = HashSet::new();
        for group in request.groups {
            let is_first_mention = seen.insert(group.group_id.clone());
            if !is_first_mention {
                continue;
            }

            let id = group.group_id.clone();
            groups.push(match describe(services, context, &access, group).await {
                Ok(mut topics) => {
                    if let Some(denied_topics) = denied_topics_by_group.remove(&id) {
                        topics.extend(denied_topics.into_iter().map(denied_topic));
                    }
                    ResponseGroup::default().with_group_id(id).with_topics(topics)
                }
                Err(error) => group_error(id, error),
            });
        }
        DescribeShareGroupOffsetsResponse::default().with_groups(groups)
    }

    fn answer_bytes(services: &Services, _: &RequestContext, request: &AuthorizedRequest<Self>) -> usize {
        description_bytes(services, request.request.groups.iter().map(|group| &group.group_id))
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> DescribeShareGroupOffsetsResponse {
        let groups = request.groups.iter().map(|group| group_error(group.group_id.clone(), refusal.0));
        DescribeShareGroupOffsetsResponse::default().with_groups(groups.collect())
    }
}

async fn describe(
    services: &Services,
    context: &RequestContext,
    access: &Access,
    group: DescribeShareGroupOffsetsRequestGroup,
) -> Result<Vec<ResponseTopic>, ResponseError> {
    let id = &group.group_id;
    let image = access.image();
    services.groups.wait_if_busy(id).await;
    let offsets = services
        .cluster
        .as_coordinator(CoordinatorKey::Group(id), &context.leases, services.groups.share_offsets(id))
        .await?;
    let topics = group.topics.unwrap_or_else(|| visible_topics(&offsets, access));
    let offsets_by_partition: OffsetsByPartition<'_> =
        offsets.iter().map(|offset| (PartitionId { topic: offset.topic, index: offset.partition }, offset)).collect();

    let partitions = partitions_with_start_offset(&topics, &offsets_by_partition, image);
    let high_watermarks = end_offsets(&services.cluster, image, context, partitions).await;
    Ok(topics.into_iter().map(|topic| topic_response(topic, &offsets_by_partition, &high_watermarks, image)).collect())
}

/// The requested partitions that have a start offset. Only those have a lag.
fn partitions_with_start_offset(
    topics: &[DescribeShareGroupOffsetsRequestTopic],
    offsets_by_partition: &OffsetsByPartition<'_>,
    image: &CatalogImage,
) -> BTreeSet<PartitionId> {
    let mut started_partitions = BTreeSet::new();
    for requested_topic in topics {
        let Some(topic) = image.topic(&requested_topic.topic_name) else { continue };
        for &index in &requested_topic.partitions {
            let partition = PartitionId { topic: topic.id, index };
            if offsets_by_partition.get(&partition).is_some_and(|offset| offset.snapshot.is_some()) {
                started_partitions.insert(partition);
            }
        }
    }
    started_partitions
}

fn topic_response(
    topic: DescribeShareGroupOffsetsRequestTopic,
    offsets_by_partition: &OffsetsByPartition<'_>,
    high_watermarks: &EndOffsets,
    image: &CatalogImage,
) -> ResponseTopic {
    // An unknown topic gets the nil id, for which no offsets are found.
    let topic_id = image.topic(&topic.topic_name).map(|catalog_topic| catalog_topic.id).unwrap_or_default();
    let partitions = topic.partitions.iter().map(|&index| {
        let partition = PartitionId { topic: topic_id, index };
        partition_response(partition, offsets_by_partition.get(&partition).copied(), high_watermarks)
    });
    ResponseTopic::default()
        .with_partitions(partitions.collect())
        .with_topic_name(topic.topic_name)
        .with_topic_id(topic_id)
}

/// The group's topics that the client may see. They are described if the request lists no topics. `offsets` is sorted by topic.
fn visible_topics(offsets: &[ShareOffset], access: &Access) -> Vec<DescribeShareGroupOffsetsRequestTopic> {
    let mut topics = Vec::new();
    for topic_offsets in offsets.chunk_by(|a, b| a.topic == b.topic) {
        if let Some(name) = access.image().topic_names.get(&topic_offsets[0].topic)
            && access.sees_topic(name.as_str())
        {
            let topic = DescribeShareGroupOffsetsRequestTopic::default()
                .with_topic_name(wire_topic(name.as_str()))
                .with_partitions(topic_offsets.iter().map(|offset| offset.partition).collect());
            topics.push(topic);
        }
    }
    topics
}

fn partition_response(
    id: PartitionId,
    offset: Option<&ShareOffset>,
    high_watermarks: &EndOffsets,
) -> ResponsePartition {
    let response = without_offset(id.index).with_leader_epoch(offset.map_or(0, |offset| offset.leader_epoch));
    let Some(snapshot) = offset.and_then(|offset| offset.snapshot.as_ref()) else { return response };
    let response = response.with_start_offset(snapshot.start_offset());

    // If the leader is unavailable, only the lag is left out. With an error, clients would drop the whole partition.
    let Some(&end_offset) = high_watermarks.get(&id) else { return response };
    // The range starts at 0 because, as in Kafka, deleted records count as lag until the group has fetched again.
    response.with_lag(snapshot.lag(0..end_offset))
}

fn without_offset(index: i32) -> ResponsePartition {
    ResponsePartition::default().with_partition_index(index).with_start_offset(NO_OFFSET)
}

fn denied_topic(topic: DescribeShareGroupOffsetsRequestTopic) -> ResponseTopic {
    let error = ResponseError::TopicAuthorizationFailed;
    let partitions = topic.partitions.into_iter().map(|index| {
        without_offset(index).with_error_code(error.code()).with_error_message(Some(error_message(error)))
    });
    ResponseTopic::default().with_topic_name(topic.topic_name).with_partitions(partitions.collect())
}

fn group_error(group: GroupId, error: ResponseError) -> ResponseGroup {
    ResponseGroup::default()
        .with_group_id(group)
        .with_error_code(error.code())
        .with_error_message(Some(error_message(error)))
}

#[cfg(test)]
mod tests {
    use lockgate_share_groups::state::Snapshot;

    use super::*;

    #[test]
    fn partition_without_leader_has_its_start_offset_and_no_lag() {
        let id = PartitionId { topic: uuid::Uuid::from_u128(1), index: 0 };
        let offset = ShareOffset { topic: id.topic, partition: 0, leader_epoch: 0, snapshot: Some(Snapshot::at(5)) };
        for (ends, lag) in [(EndOffsets::new(), -1), ([(id, 7)].into(), 2), ([(id, 3)].into(), 0)] {
            let response = partition_response(id, Some(&offset), &ends);
            assert_eq!((response.error_code, response.start_offset, response.lag), (0, 5, lag));
        }
    }
}
