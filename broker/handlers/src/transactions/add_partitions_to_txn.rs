//! AddPartitionsToTxn: adds partitions to a transaction. Clients before transaction version 2 send it before they produce. The batched
//! form is for brokers, and can also verify without adding.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest};
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_coordinator::txn::{TRANSACTION_VERSION_2, TransactionPartitions};
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use super::{TRANSACTION_VERSION_1, error_for_version};
use crate::conversions::{error_code, owned_str};
use crate::{RequestContext, RequestHandler};

const FIRST_VERSION_WITH_BATCHING: i16 = 4;
const FIRST_VERSION_WITH_PRODUCER_FENCED: i16 = 2;
const FIRST_VERSION_WITH_TRANSACTION_ABORTABLE: i16 = 5;
/// First version whose partitions are added under transaction version 2 (KIP-890).
const FIRST_VERSION_WITH_TRANSACTION_V2: i16 = 5;

impl RequestHandler for AddPartitionsToTxnRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> AddPartitionsToTxnResponse {
        let AuthorizedRequest { request, access, .. } = request;
        if context.version < FIRST_VERSION_WITH_BATCHING {
            let transaction = AddPartitionsToTxnTransaction::default()
                .with_transactional_id(request.v3_and_below_transactional_id)
                .with_producer_id(request.v3_and_below_producer_id)
                .with_producer_epoch(request.v3_and_below_producer_epoch)
                .with_topics(request.v3_and_below_topics);
            let results = add_or_verify(services, context, &access, transaction).await;
            return AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results);
        }

        let mut results = Vec::with_capacity(request.transactions.len());
        for transaction in request.transactions {
            let id = transaction.transactional_id.clone();
            let topics = add_or_verify(services, context, &access, transaction).await;
            results.push(AddPartitionsToTxnResult::default().with_transactional_id(id).with_topic_results(topics));
        }
        AddPartitionsToTxnResponse::default().with_results_by_transaction(results)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, context: &RequestContext) -> AddPartitionsToTxnResponse {
        if context.version < FIRST_VERSION_WITH_BATCHING {
            let results = topic_results(&request.v3_and_below_topics, |_, _| Err(refusal.0));
            return AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results);
        }
        AddPartitionsToTxnResponse::default().with_error_code(refusal.0.code())
    }
}

/// Adds the partitions to one transaction, or with `verify_only` checks that they belong to it. Returns each partition's result.
async fn add_or_verify(
    services: &Services,
    context: &RequestContext,
    access: &Access,
    transaction: AddPartitionsToTxnTransaction,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let topics = &transaction.topics;
    let check = |topic: &str, index| check_partition(access, context.version, topic, index);
    let are_valid = topics.iter().all(|topic| topic.partitions.iter().all(|index| check(&topic.name, *index).is_ok()));
    if !are_valid {
        // One invalid partition keeps all others from being added.
        return topic_results(topics, |topic, index| match check(topic, index) {
            Ok(()) => Err(ResponseError::OperationNotAttempted),
            Err(error) => Err(error),
        });
    }

    let mut partitions = TransactionPartitions::new();
    for topic in topics {
        partitions.entry(owned_str(&topic.name)).or_default().extend(&topic.partitions);
    }
    let producer = (transaction.producer_id.0, transaction.producer_epoch);
    let id = &*transaction.transactional_id;
    let key = CoordinatorKey::TransactionalId(id);
    let client_error = |error| error_for_version(error, context.version, FIRST_VERSION_WITH_PRODUCER_FENCED);

    if transaction.verify_only {
        let verification = services.transactions.verify_partitions(id, producer, &partitions);
        return match services.cluster.as_coordinator(key, &context.leases, verification).await {
            Ok(missing_partitions) => verification_results(topics, &missing_partitions, context.version),
            Err(error) => topic_results(topics, |_, _| Err(client_error(error))),
        };
    }

    let transaction_version = if context.version >= FIRST_VERSION_WITH_TRANSACTION_V2 {
        TRANSACTION_VERSION_2
    } else {
        TRANSACTION_VERSION_1
    };
    let addition = services.transactions.add_partitions(id, producer, partitions, transaction_version);
    let result = services.cluster.as_coordinator(key, &context.leases, addition).await;
    topic_results(topics, |_, _| result.map_err(client_error))
}

/// Gives an error to each partition that is missing from the transaction.
fn verification_results(
    topics: &[AddPartitionsToTxnTopic],
    missing_partitions: &TransactionPartitions,
    version: i16,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let error = if version >= FIRST_VERSION_WITH_TRANSACTION_ABORTABLE {
        ResponseError::TransactionAbortable
    } else {
        ResponseError::InvalidTxnState
    };
    topic_results(topics, |topic, index| {
        let is_missing = missing_partitions.get(topic).is_some_and(|indexes| indexes.contains(&index));
        if is_missing { Err(error) } else { Ok(()) }
    })
}

fn check_partition(access: &Access, version: i16, topic: &str, index: i32) -> Result<(), ResponseError> {
    // The batched form needs no check of the topic's ACLs: it comes from a broker, which has authorized the client.
    if version < FIRST_VERSION_WITH_BATCHING && !access.allows(Operation::Write, ResourceType::Topic, topic) {
        return Err(ResponseError::TopicAuthorizationFailed);
    }

    let catalog_topic = access.image().topic(topic).ok_or(ResponseError::UnknownTopicOrPartition)?;
    // A mirrored topic refuses the batches of producers, so it must not join a transaction.
    if catalog_topic.active_mirror().is_some() {
        return Err(ResponseError::PolicyViolation);
    }
    if !(0..catalog_topic.partitions).contains(&index) {
        return Err(ResponseError::UnknownTopicOrPartition);
    }
    Ok(())
}

fn topic_results(
    topics: &[AddPartitionsToTxnTopic],
    result: impl Fn(&str, i32) -> Result<(), ResponseError>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    topics
        .iter()
        .map(|topic| {
            let partitions = topic.partitions.iter().map(|&index| {
                let code = error_code(&result(&topic.name, index));
                AddPartitionsToTxnPartitionResult::default().with_partition_index(index).with_partition_error_code(code)
            });
            AddPartitionsToTxnTopicResult::default()
                .with_name(topic.name.clone())
                .with_results_by_partition(partitions.collect())
        })
        .collect()
}
