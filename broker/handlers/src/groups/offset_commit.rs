//! OffsetCommit: commits the offsets of a group. The response waits until they are durable.
//!
//! Each partition is checked on its own. The offsets of all valid partitions are then committed together.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use kafka_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse, TopicName};
use lockgate_auth::audit::PendingChange;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_coordinator::group::OffsetCommitValue;
use lockgate_coordinator::group::limits::MAX_OFFSET_METADATA_BYTES;
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;
use uuid::Uuid;

use crate::conversions::{error_code, identity, owned_str, requester};
use crate::{RequestContext, RequestHandler};

/// First version in which members of consumer groups commit offsets, with their member epoch.
const FIRST_VERSION_WITH_MEMBER_EPOCHS: i16 = 9;
/// First version with topic ids, so that a late commit cannot land on a recreated topic.
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 10;
const MAX_OFFSETS_PER_AUDIT_ENTRY: usize = 20;

/// A topic's name and a partition's index, with the offset to commit for them.
type PartitionOffset = ((Arc<str>, i32), OffsetCommitValue);

struct CheckedTopic {
    name: TopicName,
    id: Uuid,
    partitions: Vec<CheckedPartition>,
}

pub(crate) struct CheckedPartition {
    pub(crate) index: i32,
    pub(crate) check_result: Result<(), ResponseError>,
}

impl RequestHandler for OffsetCommitRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> OffsetCommitResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let requester = requester(&access);
        let now_ms = services.clock.now_ms();
        let expire_timestamp =
            (request.retention_time_ms >= 0).then(|| now_ms.saturating_add(request.retention_time_ms));
        let (checked_topics, offsets) =
            check_topics(request.topics, access.image(), context.version, now_ms, expire_timestamp);

        let generation = request.generation_id_or_member_epoch;
        let member = &request.member_id;
        let committer = identity(&request.group_id, generation, member, &request.group_instance_id);
        // Tools reset offsets by a commit without a generation, so such commits are audited. But consumers that assign partitions
        // themselves commit in the same way all the time, so these audit entries are rate-limited.
        let may_be_reset = generation < 0 && !offsets.is_empty();
        let audit_entry = if may_be_reset { begin_audit(services, context, &committer.group, &offsets) } else { None };

        let commit = async {
            let has_member_epochs = context.version >= FIRST_VERSION_WITH_MEMBER_EPOCHS;
            services.groups.check_commit_version(&committer, has_member_epochs)?;
            if offsets.is_empty() {
                Ok(())
            } else {
                services.groups.commit_offsets(&requester, &committer, offsets).await
            }
        };
        let outcome =
            services.cluster.as_coordinator(CoordinatorKey::Group(&request.group_id), &context.leases, commit).await;
        if let Some(entry) = audit_entry {
            entry.end(outcome.err());
        }

        let allowed_topics = checked_topics.into_iter().map(|topic| topic_response(topic, outcome));
        let denied_topics = denied.iter().map(|topic| topic_error(topic, ResponseError::TopicAuthorizationFailed));
        OffsetCommitResponse::default().with_topics(allowed_topics.chain(denied_topics).collect())
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> OffsetCommitResponse {
        let topics = request.topics.iter().map(|topic| topic_error(topic, refusal.0));
        OffsetCommitResponse::default().with_topics(topics.collect())
    }
}

/// Checks each partition. Returns the results, and the offsets of the partitions that have passed.
fn check_topics(
    topics: Vec<OffsetCommitRequestTopic>,
    image: &CatalogImage,
    version: i16,
    now_ms: i64,
    expire_timestamp: Option<i64>,
) -> (Vec<CheckedTopic>, Vec<PartitionOffset>) {
    let mut offsets = Vec::new();
    let mut checked_topics = Vec::with_capacity(topics.len());
    for topic in topics {
        let catalog_topic = image.topic(&topic.name).map(|topic| &**topic);
        let name = owned_str(&topic.name);

        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            let check_result = match catalog_topic {
                None if version >= FIRST_VERSION_WITH_TOPIC_IDS => Err(ResponseError::UnknownTopicId),
                _ => check_partition(catalog_topic, partition.partition_index, partition.committed_metadata.as_deref()),
            };
            if check_result.is_ok() {
                let value = OffsetCommitValue {
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: owned_str(partition.committed_metadata.as_deref().unwrap_or_default()),
                    commit_timestamp: now_ms,
                    expire_timestamp,
                    // The coordinator fills this in.
                    second_of_first_hour: None,
                    topic_id: catalog_topic.map(|topic| topic.id),
                };
                offsets.push(((name.clone(), partition.partition_index), value));
            }
            partitions.push(CheckedPartition { index: partition.partition_index, check_result });
        }

        checked_topics.push(CheckedTopic { name: topic.name, id: topic.topic_id, partitions });
    }
    (checked_topics, offsets)
}

/// Counts a commit against the audit log's rate limit, and begins its entry if it is within that limit.
fn begin_audit<'a>(
    services: &'a Services,
    context: &'a RequestContext,
    group: &str,
    offsets: &[PartitionOffset],
) -> Option<PendingChange<'a>> {
    let audit = services.audit();
    let is_within_limit = audit.is_routine_change_due(&context.session, group);
    if !is_within_limit {
        return None;
    }
    Some(audit.begin(&context.session, "OffsetCommit", audited_resource(group, offsets)))
}

fn audited_resource(group: &str, offsets: &[PartitionOffset]) -> String {
    let listed: String = offsets
        .iter()
        .take(MAX_OFFSETS_PER_AUDIT_ENTRY)
        .map(|((topic, index), value)| format!(" {topic}:{index}={}", value.offset))
        .collect();
    format!("Group:{group} partitions={}{listed}", offsets.len())
}

pub(crate) fn check_partition(topic: Option<&Topic>, index: i32, metadata: Option<&str>) -> Result<(), ResponseError> {
    if topic.is_none_or(|topic| !(0..topic.partitions).contains(&index)) {
        return Err(ResponseError::UnknownTopicOrPartition);
    }
    if metadata.is_some_and(|metadata| metadata.len() > MAX_OFFSET_METADATA_BYTES) {
        return Err(ResponseError::OffsetMetadataTooLarge);
    }
    Ok(())
}

/// A partition keeps the error of its own check, and otherwise gets the outcome of the commit.
fn topic_response(topic: CheckedTopic, commit_outcome: Result<(), ResponseError>) -> OffsetCommitResponseTopic {
    let CheckedTopic { name, id, partitions } = topic;
    let partitions = partitions
        .into_iter()
        .map(|partition| partition_response(partition.index, partition.check_result.and(commit_outcome)));
    OffsetCommitResponseTopic::default().with_name(name).with_topic_id(id).with_partitions(partitions.collect())
}

fn partition_response(index: i32, result: Result<(), ResponseError>) -> OffsetCommitResponsePartition {
    OffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(error_code(&result))
}

fn topic_error(topic: &OffsetCommitRequestTopic, error: ResponseError) -> OffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| partition_response(partition.partition_index, Err(error)));
    OffsetCommitResponseTopic::default()
        .with_name(topic.name.clone())
        .with_topic_id(topic.topic_id)
        .with_partitions(partitions.collect())
}
