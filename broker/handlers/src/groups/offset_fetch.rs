//! OffsetFetch: the committed offsets of groups, if they are durable. Clients that require stable offsets have to retry while an open
//! transaction may change them (KIP-447).
//!
//! *Batched* versions ask for several groups, *unbatched* ones for one. Kafka's types for the batched versions have plural names,
//! such as `OffsetFetchResponseTopics` for one topic. Responses are built with those, and converted at the end for older versions.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{GroupId, OffsetFetchRequest, OffsetFetchResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest};
use lockgate_catalog::CatalogImage;
use lockgate_coordinator::group::limits::MAX_OFFSET_METADATA_BYTES;
use lockgate_coordinator::group::{GroupCoordinator, GroupOffsets, OffsetCommitValue, StoredOffset};
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use super::answer_size::SeenPartitions;
use crate::conversions::{wire_str, wire_topic};
use crate::{RequestContext, RequestHandler};

const FIRST_VERSION_WITH_BATCHING: i16 = 8;
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 10;
const FIRST_VERSION_WITH_GROUP_ERROR: i16 = 2;
/// The offset of partitions without a committed offset.
const NO_OFFSET: i64 = -1;
const NO_LEADER_EPOCH: i32 = -1;

#[derive(Clone)]
struct RequestedTopic {
    name: TopicName,
    indexes: Vec<i32>,
}

/// The topics that a request lists. Without a list, it asks for all offsets of the group.
type RequestedTopics = Option<Vec<RequestedTopic>>;

impl RequestHandler for OffsetFetchRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> OffsetFetchResponse {
        if context.version < FIRST_VERSION_WITH_BATCHING {
            unbatched_response(services, context, request).await
        } else {
            batched_response(services, context, request).await
        }
    }

    fn answer_bytes(services: &Services, context: &RequestContext, request: &AuthorizedRequest<Self>) -> usize {
        let request = &request.request;
        if context.version < FIRST_VERSION_WITH_BATCHING {
            let topics = request.topics.as_ref();
            let partition_count = topics.map(|topics| topics.iter().map(|topic| topic.partition_indexes.len()).sum());
            return offset_bytes(services, &request.group_id, partition_count);
        }

        let mut seen = HashSet::new();
        let mut bytes = 0;
        for group in request.groups.iter().filter(|group| seen.insert(&group.group_id)) {
            let topics = group.topics.as_ref();
            let partition_count = topics.map(|topics| topics.iter().map(|topic| topic.partition_indexes.len()).sum());
            bytes += offset_bytes(services, &group.group_id, partition_count);
        }
        bytes
    }

    fn refuse(refusal: AuthorizationError, request: &Self, context: &RequestContext) -> OffsetFetchResponse {
        let response = OffsetFetchResponse::default();
        if context.version >= FIRST_VERSION_WITH_BATCHING {
            let groups = request.groups.iter().map(|group| group_error(group.group_id.clone(), refusal.0));
            return response.with_groups(groups.collect());
        }
        if context.version >= FIRST_VERSION_WITH_GROUP_ERROR {
            return response.with_error_code(refusal.0.code());
        }

        let requested_topics = request.topics.clone().unwrap_or_default().into_iter().map(topic_indexes).collect();
        response.with_topics(topic_errors(requested_topics, refusal.0).into_iter().map(unbatched_topic).collect())
    }
}

/// The memory for a group's offsets, as far as it does not grow with the request. Without a count, all offsets are asked for.
fn offset_bytes(services: &Services, group: &str, partition_count: Option<usize>) -> usize {
    let size = services.groups.size_of(group);
    match partition_count {
        Some(count) => size.offset_metadata_bytes.min(count * MAX_OFFSET_METADATA_BYTES),
        None => size.offset_bytes,
    }
}

async fn unbatched_response(
    services: &Services,
    context: &RequestContext,
    request: AuthorizedRequest<OffsetFetchRequest>,
) -> OffsetFetchResponse {
    let AuthorizedRequest { request, denied, access, .. } = request;
    let requested_topics = request.topics.map(|topics| topics.into_iter().map(topic_indexes).collect());
    let require_stable = request.require_stable;

    services.groups.wait_if_busy(&request.group_id).await;
    let group = CoordinatorKey::Group(&request.group_id);
    let read_offsets =
        fetch_offsets(&services.groups, &access, &request.group_id, requested_topics.clone(), require_stable);
    let mut topics = match services.cluster.as_coordinator(group, &context.leases, read_offsets).await {
        Ok(topics) => topics,
        Err(error) if context.version < FIRST_VERSION_WITH_GROUP_ERROR => {
            topic_errors(requested_topics.unwrap_or_default(), error)
        }
        Err(error) => return OffsetFetchResponse::default().with_error_code(error.code()),
    };

    let refused_topics = denied.topics.into_iter().map(topic_indexes).collect();
    topics.extend(topic_errors(refused_topics, ResponseError::TopicAuthorizationFailed));
    OffsetFetchResponse::default().with_topics(topics.into_iter().map(unbatched_topic).collect())
}

async fn batched_response(
    services: &Services,
    context: &RequestContext,
    request: AuthorizedRequest<OffsetFetchRequest>,
) -> OffsetFetchResponse {
    let AuthorizedRequest { request, denied, access, .. } = request;
    let mut denied_topics: HashMap<_, _> = denied.group_topics.into_iter().collect();

    let mut seen = HashSet::new();
    let mut groups = Vec::new();
    for group in request.groups {
        let is_first_mention = seen.insert(group.group_id.clone());
        if !is_first_mention {
            continue;
        }

        let denied = denied_topics.remove(&group.group_id).unwrap_or_default();
        groups.push(group_response(services, context, &access, group, denied, request.require_stable).await);
    }

    groups.extend(denied.groups.into_iter().map(|group| group_error(group, ResponseError::GroupAuthorizationFailed)));
    OffsetFetchResponse::default().with_groups(groups)
}

/// Answers one group of a batched request. `denied` has the topics that authorization has removed from `group`.
async fn group_response(
    services: &Services,
    context: &RequestContext,
    access: &Access,
    mut group: OffsetFetchRequestGroup,
    denied: Vec<OffsetFetchRequestTopics>,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let has_ids = context.version >= FIRST_VERSION_WITH_TOPIC_IDS;
    let mut unknown_topics = Vec::new();
    if has_ids && let Some(topics) = &mut group.topics {
        // Authorization has filled in the name for each known topic id, so the topics without a name are unknown.
        let removed_topics = topics.extract_if(.., |topic| topic.name.is_empty());
        unknown_topics.extend(removed_topics.map(unknown_topic));
    }

    let requested_topics = group.topics.map(|topics| topics.into_iter().map(batched_topic_indexes).collect());
    let member = group.member_id.as_deref();
    services.groups.wait_if_busy(&group.group_id).await;
    let read_offsets = async {
        // A member of a consumer or streams group has to name its current epoch.
        services.groups.check_fetch(&group.group_id, member, group.member_epoch)?;
        fetch_offsets(&services.groups, access, &group.group_id, requested_topics, require_stable).await
    };
    let key = CoordinatorKey::Group(&group.group_id);
    let mut topics = match services.cluster.as_coordinator(key, &context.leases, read_offsets).await {
        Ok(topics) => topics,
        Err(error) => return group_error(group.group_id, error),
    };

    let refused_topics = denied.into_iter().map(batched_topic_indexes).collect();
    topics.extend(topic_errors(refused_topics, ResponseError::TopicAuthorizationFailed));
    if has_ids {
        topics = with_ids(topics, access.image()).chain(unknown_topics).collect();
    }
    OffsetFetchResponseGroup::default().with_group_id(group.group_id).with_topics(topics)
}

async fn fetch_offsets(
    coordinator: &Arc<GroupCoordinator>,
    access: &Access,
    group: &GroupId,
    requested_topics: RequestedTopics,
    require_stable: bool,
) -> Result<Vec<OffsetFetchResponseTopics>, ResponseError> {
    let image = access.image();
    let requested_topics = requested_topics.map(without_repeated_partitions);
    coordinator
        .read_offsets(group, |offsets| match requested_topics {
            Some(topics) => topics
                .into_iter()
                .map(|topic| topic_offsets(offsets, image, topic.name, topic.indexes, require_stable))
                .collect(),
            None => all_offsets(offsets, image, access, require_stable),
        })
        .await
}

/// Each further mention of a partition would get another copy of its metadata.
fn without_repeated_partitions(mut topics: Vec<RequestedTopic>) -> Vec<RequestedTopic> {
    let mut seen = SeenPartitions::default();
    for topic in &mut topics {
        seen.remove_repeated(&topic.name, &mut topic.indexes);
    }
    topics
}

fn topic_offsets(
    offsets: &GroupOffsets,
    image: &CatalogImage,
    name: TopicName,
    indexes: Vec<i32>,
    require_stable: bool,
) -> OffsetFetchResponseTopics {
    let partitions = indexes.into_iter().map(|index| {
        if require_stable && offsets.is_unstable(&name, index) {
            unstable_partition(index)
        } else {
            // An offset is not current if it was committed for a deleted topic of the same name.
            let commit = offsets.get(&name, index).filter(|value| value.is_current(image, &name));
            partition_response(index, commit)
        }
    });
    topic_response(name.clone(), partitions.collect())
}

/// All committed offsets of topics that the client may describe.
fn all_offsets(
    offsets: &GroupOffsets,
    image: &CatalogImage,
    access: &Access,
    require_stable: bool,
) -> Vec<OffsetFetchResponseTopics> {
    let current_offsets = offsets.iter().filter(|offset| offset.value.is_current(image, offset.topic));
    let mut remaining_offsets = current_offsets.peekable();

    // Offsets are sorted by topic. Each round of this loop takes all offsets of one topic.
    let mut topics = Vec::new();
    while let Some(&StoredOffset { topic: name, .. }) = remaining_offsets.peek() {
        let offsets_of_topic = std::iter::from_fn(|| remaining_offsets.next_if(|offset| offset.topic == name));
        if !access.sees_topic(name) {
            offsets_of_topic.for_each(drop);
            continue;
        }

        let mut partitions = Vec::new();
        for offset in offsets_of_topic {
            if require_stable && offsets.is_unstable(name, offset.partition) {
                partitions.push(unstable_partition(offset.partition));
            } else {
                partitions.push(partition_response(offset.partition, Some(offset.value)));
            }
        }
        topics.push(topic_response(wire_topic(name), partitions));
    }
    topics
}

/// Adds the topic ids to a response. Topics that this broker does not know yet are left out.
fn with_ids(
    topics: Vec<OffsetFetchResponseTopics>,
    image: &CatalogImage,
) -> impl Iterator<Item = OffsetFetchResponseTopics> {
    topics
        .into_iter()
        .filter_map(|topic| image.topic(&topic.name).map(|catalog_topic| topic.with_topic_id(catalog_topic.id)))
}

fn unknown_topic(topic: OffsetFetchRequestTopics) -> OffsetFetchResponseTopics {
    topic_error(topic.name, topic.partition_indexes, ResponseError::UnknownTopicId).with_topic_id(topic.topic_id)
}

fn topic_response(name: TopicName, partitions: Vec<OffsetFetchResponsePartitions>) -> OffsetFetchResponseTopics {
    OffsetFetchResponseTopics::default().with_name(name).with_partitions(partitions)
}

fn partition_response(index: i32, value: Option<&OffsetCommitValue>) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions::default()
        .with_partition_index(index)
        .with_committed_offset(value.map_or(NO_OFFSET, |value| value.offset))
        .with_committed_leader_epoch(value.map_or(NO_LEADER_EPOCH, |value| value.leader_epoch))
        .with_metadata(Some(value.map_or_else(StrBytes::default, |value| wire_str(&value.metadata))))
}

fn unstable_partition(index: i32) -> OffsetFetchResponsePartitions {
    partition_response(index, None).with_error_code(ResponseError::UnstableOffsetCommit.code())
}

fn topic_errors(requested_topics: Vec<RequestedTopic>, error: ResponseError) -> Vec<OffsetFetchResponseTopics> {
    requested_topics.into_iter().map(|topic| topic_error(topic.name, topic.indexes, error)).collect()
}

fn topic_error(name: TopicName, indexes: Vec<i32>, error: ResponseError) -> OffsetFetchResponseTopics {
    let partitions = indexes.into_iter().map(|index| partition_response(index, None).with_error_code(error.code()));
    topic_response(name, partitions.collect())
}

fn group_error(group: GroupId, error: ResponseError) -> OffsetFetchResponseGroup {
    OffsetFetchResponseGroup::default().with_group_id(group).with_error_code(error.code())
}

fn topic_indexes(topic: OffsetFetchRequestTopic) -> RequestedTopic {
    RequestedTopic { name: topic.name, indexes: topic.partition_indexes }
}

fn batched_topic_indexes(topic: OffsetFetchRequestTopics) -> RequestedTopic {
    RequestedTopic { name: topic.name, indexes: topic.partition_indexes }
}

fn unbatched_topic(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
    let partitions = topic.partitions.into_iter().map(|partition| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(partition.partition_index)
            .with_committed_offset(partition.committed_offset)
            .with_committed_leader_epoch(partition.committed_leader_epoch)
            .with_metadata(partition.metadata)
            .with_error_code(partition.error_code)
    });
    OffsetFetchResponseTopic::default().with_name(topic.name).with_partitions(partitions.collect())
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::protocol::{Encodable, Message};

    use super::*;

    #[test]
    fn offset_fetch_response_fits_every_version() {
        let value = OffsetCommitValue {
            offset: 7,
            leader_epoch: 1,
            metadata: "m".into(),
            commit_timestamp: 0,
            expire_timestamp: None,
            second_of_first_hour: None,
            topic_id: None,
        };
        let versions = OffsetFetchRequest::VERSIONS;
        for version in versions.min..=versions.max {
            let found = vec![topic_response(
                wire_topic("t"),
                vec![partition_response(0, Some(&value)), partition_response(1, None)],
            )];
            let response = if version < FIRST_VERSION_WITH_BATCHING {
                OffsetFetchResponse::default().with_topics(found.into_iter().map(unbatched_topic).collect())
            } else {
                OffsetFetchResponse::default().with_groups(vec![OffsetFetchResponseGroup::default().with_topics(found)])
            };
            response.encode(&mut BytesMut::new(), version).expect("an answer");
        }
    }
}
