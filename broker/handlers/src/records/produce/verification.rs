//! Verification of transactional batches (KIP-890). A batch may start a transaction in its partition only if the coordinator knows that
//! the partition belongs to it, because nothing else would end the transaction there. For clients of transaction version 2, the
//! broker also adds the partition.
//!
//! [`lockgate_services::transactions`] explains the guards.

use std::collections::HashMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::PartitionProduceData;
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_coordinator::txn::{ProducerIdAndEpoch, TransactionPartitions, VerifyPartitionsRequest};
use lockgate_log::header::BatchHeader;
use lockgate_log::store::PartitionId;
use lockgate_log::{LogManager, VerificationGuard};
use lockgate_services::Services;
use lockgate_services::cluster::ClusterServices;
use uuid::Uuid;

use super::topic_of;

const FIRST_VERSION_WITH_TRANSACTION_ABORTABLE: i16 = 11;
const FIRST_VERSION_WITH_IMPLICIT_ADD: i16 = 12;

/// The coordinator's answer for each partition that it was asked about: the guard to append with, or the error for the producer.
/// A verified partition that needs no guard has no entry.
#[derive(Default)]
pub(crate) struct VerifiedPartitions {
    answers: HashMap<PartitionId, Result<VerificationGuard, ResponseError>>,
}

impl VerifiedPartitions {
    /// The guard for the append. `None` if the transaction is already open in the partition, or if the batch is not transactional.
    pub(crate) fn guard(&self, topic: Uuid, index: i32) -> Result<Option<VerificationGuard>, ResponseError> {
        self.answers.get(&PartitionId { topic, index }).copied().transpose()
    }
}

/// The partitions of a request in which a transaction starts.
pub(crate) struct TransactionVerification {
    transactional_id: String,
    producer: ProducerIdAndEpoch,
    /// The coordinator knows topics by their names.
    topic_names: HashMap<PartitionId, Arc<str>>,
    version: i16,
}

impl TransactionVerification {
    /// `None` when no transaction starts with this request.
    pub(crate) fn needed_for(
        cluster: &ClusterServices,
        image: &CatalogImage,
        request: &ProduceRequest,
        version: i16,
    ) -> Option<Self> {
        let transactional_id = request.transactional_id.as_ref()?;

        let mut producer = None;
        let mut partitions = HashMap::new();
        for data in &request.topic_data {
            let Ok(topic) = topic_of(image, data, version) else { continue };
            // A mirrored topic refuses the batch anyway. It must not join the transaction, which could then not be aborted.
            if topic.active_mirror().is_some() {
                continue;
            }

            for partition in &data.partition_data {
                let Some(batch_producer) = transactional_producer(partition) else { continue };

                // The first transactional batch determines the request's producer. Batches of other producers are not verified,
                // so the log refuses them.
                let first_producer = *producer.get_or_insert(batch_producer);
                if batch_producer == first_producer
                    && starts_transaction(cluster, topic, partition.index, batch_producer)
                {
                    let id = PartitionId { topic: topic.id, index: partition.index };
                    partitions.insert(id, Arc::from(topic.name.as_str()));
                }
            }
        }

        if partitions.is_empty() {
            return None;
        }
        Some(Self {
            transactional_id: transactional_id.to_string(),
            producer: producer?,
            topic_names: partitions,
            version,
        })
    }

    /// Asks the coordinator whether the partitions belong to the transaction, or to add them to it.
    pub(crate) async fn ask_coordinator(self, services: &Services) -> VerifiedPartitions {
        // The verification decides when to read the guards, because the markers of the previous transaction change them.
        let read_guards = || Ok(self.begin_verifications(&services.cluster.logs));
        // No leases have been confirmed for this call yet.
        let answer =
            services.transaction_checks().verify(self.verify_request(), &ConfirmedLeases::NONE, read_guards).await;
        let (guards, missing_partitions) = match answer {
            Ok(answer) => answer,
            Err(error) => return self.refuse_all(produce_error(error, self.version)),
        };

        let not_in_transaction = match self.version {
            FIRST_VERSION_WITH_TRANSACTION_ABORTABLE.. => ResponseError::TransactionAbortable,
            _ => ResponseError::InvalidTxnState,
        };
        let mut answers = HashMap::new();
        for (id, topic_name) in &self.topic_names {
            let is_missing = missing_partitions.get(topic_name).is_some_and(|indexes| indexes.contains(&id.index));
            if is_missing {
                answers.insert(*id, Err(not_in_transaction));
            } else if let Some(guard) = guards.get(id) {
                answers.insert(*id, Ok(*guard));
            }
        }
        VerifiedPartitions { answers }
    }

    fn refuse_all(&self, error: ResponseError) -> VerifiedPartitions {
        VerifiedPartitions { answers: self.topic_names.keys().map(|id| (*id, Err(error))).collect() }
    }

    /// Gets the current guard of each partition. Leaves out the partitions that no longer need one, or are not available.
    fn begin_verifications(&self, logs: &LogManager) -> HashMap<PartitionId, VerificationGuard> {
        let (producer_id, producer_epoch) = self.producer;
        let mut guards = HashMap::with_capacity(self.topic_names.len());
        for &id in self.topic_names.keys() {
            if let Ok(partition) = logs.get(id)
                && let Ok(Some(guard)) = partition.begin_verification(producer_id, producer_epoch)
            {
                guards.insert(id, guard);
            }
        }
        guards
    }

    fn verify_request(&self) -> VerifyPartitionsRequest {
        let mut partitions = TransactionPartitions::new();
        for (id, topic_name) in &self.topic_names {
            partitions.entry(Arc::clone(topic_name)).or_default().insert(id.index);
        }
        let id = Arc::from(self.transactional_id.as_str());
        VerifyPartitionsRequest {
            id,
            producer: self.producer,
            partitions,
            add: self.version >= FIRST_VERSION_WITH_IMPLICIT_ADD,
        }
    }
}

/// The producer of a partition's batch. `None` if the batch is missing, malformed or not transactional.
fn transactional_producer(partition: &PartitionProduceData) -> Option<ProducerIdAndEpoch> {
    let records = partition.records.as_deref()?;
    let header = BatchHeader::parse(records).ok()?;
    header.attributes.transactional().then_some((header.producer_id, header.producer_epoch))
}

/// Whether the partition is available, and a batch of this producer would start a transaction in it.
fn starts_transaction(cluster: &ClusterServices, topic: &Topic, index: i32, producer: ProducerIdAndEpoch) -> bool {
    let Ok(log) = cluster.partition(topic, index) else { return false };
    let (producer_id, producer_epoch) = producer;
    // The log hands out a guard only if the transaction is not open yet. `ask_coordinator` gets the guard for the append anew.
    matches!(log.begin_verification(producer_id, producer_epoch), Ok(Some(_guard)))
}

/// Replaces coordinator errors, which producers do not expect, as Kafka does. Temporary ones become NOT_ENOUGH_REPLICAS, so that
/// clients retry.
fn produce_error(error: ResponseError, version: i16) -> ResponseError {
    match error {
        ResponseError::ProducerFenced => ResponseError::InvalidProducerEpoch,
        ResponseError::ConcurrentTransactions if version >= FIRST_VERSION_WITH_IMPLICIT_ADD => error,
        ResponseError::ConcurrentTransactions
        | ResponseError::CoordinatorLoadInProgress
        | ResponseError::CoordinatorNotAvailable
        | ResponseError::NotCoordinator => ResponseError::NotEnoughReplicas,
        other => other,
    }
}
