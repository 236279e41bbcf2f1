//! TxnOffsetCommit: offsets that become effective when the producer's transaction is committed.
//!
//! Each partition is checked on its own. The transaction's coordinator then *verifies* that the group's partition of the offsets
//! topic belongs to the transaction (KIP-890), and the group's coordinator stores the offsets of all valid partitions together.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_coordinator::group::{MemberIdentity, OffsetCommitValue, TopicPartition, TransactionalOffsetCommit};
use lockgate_coordinator::runtime::Requester;
use lockgate_coordinator::txn::VerifyPartitionsRequest;
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;
use lockgate_services::transactions::offsets_partition;

use crate::conversions::{error_code, identity, owned_str, requester};
use crate::groups::offset_commit::{CheckedPartition, check_partition};
use crate::{RequestContext, RequestHandler};

/// First version with the member of the group (KIP-447).
const FIRST_VERSION_WITH_GROUP_MEMBER: i16 = 3;
const FIRST_VERSION_WITH_TRANSACTION_ABORTABLE: i16 = 4;
/// First version whose clients leave adding the group to the broker.
const FIRST_VERSION_WITH_IMPLICIT_ADD: i16 = 5;
/// First version with topic ids, and whose clients know STALE_MEMBER_EPOCH and GROUP_ID_NOT_FOUND.
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 6;
const NO_GENERATION: i32 = -1;

struct CheckedRequest<'a> {
    checked_topics: Vec<CheckedTopic<'a>>,
    /// The offsets of the partitions that have passed.
    offsets: Vec<(TopicPartition, OffsetCommitValue)>,
}

struct CheckedTopic<'a> {
    topic: &'a TxnOffsetCommitRequestTopic,
    partitions: Vec<CheckedPartition>,
}

impl CheckedTopic<'_> {
    fn into_response(self, commit_outcome: Result<(), ResponseError>) -> TxnOffsetCommitResponseTopic {
        let partitions = self.partitions.into_iter().map(|partition| match partition.check_result {
            Ok(()) => partition_response(partition.index, commit_outcome),
            Err(own_error) => partition_response(partition.index, Err(own_error)),
        });
        topic_response(self.topic).with_partitions(partitions.collect())
    }
}

impl RequestHandler for TxnOffsetCommitRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> TxnOffsetCommitResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let requester = requester(&access);
        let now_ms = services.clock.now_ms();
        let CheckedRequest { checked_topics, offsets } =
            check_topics(&request.topics, access.image(), context.version, now_ms);

        let group = CoordinatorKey::Group(&request.group_id);
        let outcome = if offsets.is_empty() {
            Ok(())
        } else {
            let commit = verify_and_commit(services, context, &requester, &request, offsets);
            services.cluster.as_coordinator(group, &context.leases, commit).await
        };

        let allowed_topics = checked_topics.into_iter().map(|topic| topic.into_response(outcome));
        let denied_topics = denied.iter().map(|topic| topic_error(topic, ResponseError::TopicAuthorizationFailed));
        TxnOffsetCommitResponse::default().with_topics(allowed_topics.chain(denied_topics).collect())
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> TxnOffsetCommitResponse {
        let topics = request.topics.iter().map(|topic| topic_error(topic, refusal.0));
        TxnOffsetCommitResponse::default().with_topics(topics.collect())
    }
}

fn check_topics<'a>(
    topics: &'a [TxnOffsetCommitRequestTopic],
    image: &CatalogImage,
    version: i16,
    now_ms: i64,
) -> CheckedRequest<'a> {
    let mut offsets = Vec::new();
    let mut checked_topics = Vec::with_capacity(topics.len());
    for topic in topics {
        let catalog_topic = image.topic(&topic.name).map(|topic| &**topic);

        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let index = partition.partition_index;
            let check_result = if catalog_topic.is_none() && version >= FIRST_VERSION_WITH_TOPIC_IDS {
                Err(ResponseError::UnknownTopicId)
            } else {
                check_partition(catalog_topic, index, partition.committed_metadata.as_deref())
            };
            if check_result.is_ok() {
                let key = (owned_str(&topic.name), index);
                offsets.push((key, offset_value(catalog_topic, partition, now_ms)));
            }
            partitions.push(CheckedPartition { index, check_result });
        }

        checked_topics.push(CheckedTopic { topic, partitions });
    }
    CheckedRequest { checked_topics, offsets }
}

/// The group member in whose name the offsets are committed. Versions before `FIRST_VERSION_WITH_GROUP_MEMBER` name only the group.
fn committer(request: &TxnOffsetCommitRequest, version: i16) -> MemberIdentity {
    if version >= FIRST_VERSION_WITH_GROUP_MEMBER {
        identity(
            &request.group_id,
            request.generation_id_or_member_epoch,
            &request.member_id,
            &request.group_instance_id,
        )
    } else {
        identity(&request.group_id, NO_GENERATION, &StrBytes::default(), &None)
    }
}

/// Verifies the transaction with its coordinator, and commits the offsets at the group's coordinator.
async fn verify_and_commit(
    services: &Services,
    context: &RequestContext,
    requester: &Requester,
    request: &TxnOffsetCommitRequest,
    offsets: Vec<(TopicPartition, OffsetCommitValue)>,
) -> Result<(), ResponseError> {
    let producer = (request.producer_id.0, request.producer_epoch);
    let committer = committer(request, context.version);

    // Only a transaction's first commit for this group has to be verified, and only then does the group coordinator hand out a
    // guard. The guard makes the commit fail if the transaction ends after the verification.
    let read_guard = || services.groups.begin_verification(&request.group_id, producer);
    let needs_verification = read_guard()?.is_some();
    let guard = if needs_verification {
        let verification = VerifyPartitionsRequest {
            id: owned_str(&request.transactional_id),
            producer,
            partitions: offsets_partition(&request.group_id, &services.groups)?,
            add: context.version >= FIRST_VERSION_WITH_IMPLICIT_ADD,
        };
        let (verified_guard, missing_partitions) = services
            .transaction_checks()
            .verify(verification, &context.leases, read_guard)
            .await
            .map_err(client_error)?;
        if !missing_partitions.is_empty() {
            return Err(match context.version {
                FIRST_VERSION_WITH_TRANSACTION_ABORTABLE.. => ResponseError::TransactionAbortable,
                _ => ResponseError::InvalidTxnState,
            });
        }
        verified_guard
    } else {
        None
    };

    if context.version >= FIRST_VERSION_WITH_TOPIC_IDS {
        // This fails with GROUP_ID_NOT_FOUND for a member of a missing group, and for a share group.
        let has_member_epochs = true;
        services.groups.check_commit_version(&committer, has_member_epochs)?;
    }

    let commit = TransactionalOffsetCommit { member: committer, producer, guard, offsets };
    match services.groups.commit_transactional_offsets(requester, commit).await {
        Err(ResponseError::StaleMemberEpoch) if context.version < FIRST_VERSION_WITH_TOPIC_IDS => {
            Err(ResponseError::IllegalGeneration)
        }
        result => result,
    }
}

/// Replaces PRODUCER_FENCED, which no version of TxnOffsetCommit returns, by its older name.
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
    response.with_topic_id(topic.topic_id)
}
