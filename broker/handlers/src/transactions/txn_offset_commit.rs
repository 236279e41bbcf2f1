//! TxnOffsetCommit: offsets that become effective when the producer's transaction is committed.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::Topic;
use lockgate_coordinator::group::{OffsetCommitValue, TransactionalOffsetCommit};
use lockgate_coordinator::runtime::Requester;
use lockgate_coordinator::txn::VerifyPartitionsRequest;
use lockgate_messages::TaggedTopicId;
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;
use lockgate_services::transactions::offsets_partition;

use crate::conversions::{error_code, identity, owned_str, requester};
use crate::groups::offset_commit::check_partition;
use crate::{RequestContext, RequestHandler};

/// First version with the member of the group (KIP-447).
const MEMBERS: i16 = 3;
/// First version whose clients know TRANSACTION_ABORTABLE.
const ABORTABLE: i16 = 4;
/// First version whose clients leave adding the group to the broker.
const IMPLICIT: i16 = 5;
/// First version with topic ids, and whose clients know STALE_MEMBER_EPOCH and GROUP_ID_NOT_FOUND.
const TOPIC_IDS: i16 = 6;
const NO_GENERATION: i32 = -1;

impl RequestHandler for TxnOffsetCommitRequest {
    newest_codec!();

    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> TxnOffsetCommitResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let requester = requester(&access);
        let now_ms = services.clock.now_ms();

        let mut offsets = Vec::new();
        let mut checked_topics = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let catalog_topic = access.image().topic(&topic.name).map(|topic| &**topic);
            let mut checked_partitions = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let check_result = match catalog_topic {
                    None if context.version >= TOPIC_IDS => Err(ResponseError::UnknownTopicId),
                    _ => check_partition(
                        catalog_topic,
                        partition.partition_index,
                        partition.committed_metadata.as_deref(),
                    ),
                };
                if check_result.is_ok() {
                    let key = (owned_str(&topic.name), partition.partition_index);
                    offsets.push((key, offset_value(catalog_topic, partition, now_ms)));
                }
                checked_partitions.push((partition.partition_index, check_result));
            }
            checked_topics.push((topic, checked_partitions));
        }

        let group = CoordinatorKey::Group(&request.group_id);
        let outcome = if offsets.is_empty() {
            Ok(())
        } else {
            let commit = verify_and_commit(services, context, &requester, &request, offsets);
            services.cluster.as_coordinator(group, &context.leases, commit).await
        };

        let allowed_topics = checked_topics.into_iter().map(|(topic, partitions)| {
            // A partition keeps the error of its own check, and otherwise gets the outcome of the commit.
            let partitions = partitions
                .into_iter()
                .map(|(index, check_result)| partition_response(index, check_result.and(outcome)));
            topic_response(topic).with_partitions(partitions.collect())
        });
        let denied_topics = denied.iter().map(|topic| topic_error(topic, ResponseError::TopicAuthorizationFailed));
        TxnOffsetCommitResponse::default().with_topics(allowed_topics.chain(denied_topics).collect())
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> TxnOffsetCommitResponse {
        let topics = request.topics.iter().map(|topic| topic_error(topic, refusal.0));
        TxnOffsetCommitResponse::default().with_topics(topics.collect())
    }
}

/// Verifies the transaction with its coordinator, and commits the offsets at the group's coordinator.
async fn verify_and_commit(
    services: &Services,
    context: &RequestContext,
    requester: &Requester,
    request: &TxnOffsetCommitRequest,
    offsets: Vec<(lockgate_coordinator::group::TopicPartition, OffsetCommitValue)>,
) -> Result<(), ResponseError> {
    let producer = (request.producer_id.0, request.producer_epoch);
    let (generation, member, instance) = match context.version {
        MEMBERS.. => (request.generation_id, request.member_id.clone(), request.group_instance_id.clone()),
        // Earlier versions name no member.
        _ => (NO_GENERATION, Default::default(), None),
    };
    let committer = identity(&request.group_id, generation, &member, &instance);

    // Only a transaction's first commit for this group has to be verified, and only then does the group coordinator hand out a
    // guard. The guard makes the commit fail if the transaction ends after the verification.
    let read_guard = || services.groups.begin_verification(&request.group_id, producer);
    let mut guard = read_guard()?;
    if guard.is_some() {
        let verification = VerifyPartitionsRequest {
            id: owned_str(&request.transactional_id),
            producer,
            partitions: offsets_partition(&request.group_id, &services.groups)?,
            add: context.version >= IMPLICIT,
        };
        let (verified_guard, missing_partitions) =
            services.verify_transaction(verification, &context.leases, read_guard).await.map_err(client_error)?;
        if !missing_partitions.is_empty() {
            return Err(match context.version {
                ABORTABLE.. => ResponseError::TransactionAbortable,
                _ => ResponseError::InvalidTxnState,
            });
        }
        guard = verified_guard;
    }

    if context.version >= TOPIC_IDS {
        let has_member_epochs = true;
        services.groups.check_commit_version(&committer, has_member_epochs)?;
    }

    let commit = TransactionalOffsetCommit { member: committer, producer, guard, offsets };
    match services.groups.commit_transactional_offsets(requester, commit).await {
        Err(ResponseError::StaleMemberEpoch) if context.version < TOPIC_IDS => Err(ResponseError::IllegalGeneration),
        result => result,
    }
}

/// TxnOffsetCommit does not return PRODUCER_FENCED.
fn client_error(error: ResponseError) -> ResponseError {
    match error {
        ResponseError::ProducerFenced => ResponseError::InvalidProducerEpoch,
        other => other,
    }
}

fn offset_value(topic: Option<&Topic>, partition: &TxnOffsetCommitRequestPartition, now_ms: i64) -> OffsetCommitValue {
    OffsetCommitValue {
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: owned_str(partition.committed_metadata.as_deref().unwrap_or_default()),
        commit_timestamp: now_ms,
        expire_timestamp: None,
        second_of_first_hour: None,
        topic_id: topic.map(|topic| topic.id),
    }
}

fn partition_response(index: i32, result: Result<(), ResponseError>) -> TxnOffsetCommitResponsePartition {
    TxnOffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(error_code(&result))
}

fn topic_error(topic: &TxnOffsetCommitRequestTopic, error: ResponseError) -> TxnOffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| partition_response(partition.partition_index, Err(error)));
    topic_response(topic).with_partitions(partitions.collect())
}

fn topic_response(topic: &TxnOffsetCommitRequestTopic) -> TxnOffsetCommitResponseTopic {
    let response = TxnOffsetCommitResponseTopic::default().with_name(topic.name.clone());
    response.with_topic_id(topic.topic_id())
}
