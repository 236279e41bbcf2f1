//! Verification of transactional batches (KIP-890). A batch may start a transaction in its partition only if the coordinator knows that
//! the partition belongs to it, because nothing else would end the transaction there. For clients of transaction version 2, the
//! broker also adds the partition.
//!
//! The transaction may end between the coordinator's answer and the append. So each partition hands out a *guard* before the
//! coordinator is asked, and refuses an append with that guard if a transaction marker has arrived since.

use std::collections::HashMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceRequest;
use lockgate_catalog::CatalogImage;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_coordinator::txn::{ProducerIdAndEpoch, TransactionPartitions, VerifyPartitionsRequest};
use lockgate_log::VerificationGuard;
use lockgate_log::header::BatchHeader;
use lockgate_log::store::PartitionId;
use lockgate_services::Services;
use lockgate_services::cluster::ClusterServices;
use uuid::Uuid;

use super::topic_of;

/// First version whose clients know TRANSACTION_ABORTABLE.
const ABORTABLE: i16 = 11;
/// First version whose clients leave adding partitions to the broker.
const IMPLICIT: i16 = 12;

/// Topic id and partition index.
type PartitionKey = (Uuid, i32);

/// The coordinator's answer for each partition that it was asked about.
#[derive(Default)]
pub(crate) struct VerifiedPartitions(HashMap<PartitionKey, Result<Option<VerificationGuard>, ResponseError>>);

impl VerifiedPartitions {
    /// The guard for the append. `None` when the transaction is already open in the partition, or the batch has none.
    pub(crate) fn guard(&self, topic: Uuid, index: i32) -> Result<Option<VerificationGuard>, ResponseError> {
        self.0.get(&(topic, index)).copied().unwrap_or(Ok(None))
    }
}

/// The partitions of a request in which a transaction starts.
pub(crate) struct TransactionVerification {
    transactional_id: String,
    producer: ProducerIdAndEpoch,
    /// The value is the name of the topic, by which the coordinator knows it.
    partitions: HashMap<PartitionKey, Arc<str>>,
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
                let header = partition.records.as_deref().and_then(|records| BatchHeader::parse(records).ok());
                let Some(header) = header.filter(|header| header.attributes.transactional()) else { continue };
                let batch_producer = (header.producer_id, header.producer_epoch);
                // A request has one producer. Batches of others are not verified, so the log refuses them.
                let first_producer = *producer.get_or_insert(batch_producer);
                if batch_producer != first_producer {
                    continue;
                }

                let Ok(log) = cluster.partition(topic, partition.index) else { continue };
                // The log hands out a guard only if the transaction is not open in this partition yet.
                let guard = log.begin_verification(header.producer_id, header.producer_epoch).unwrap_or(None);
                if guard.is_some() {
                    partitions.insert((topic.id, partition.index), Arc::from(topic.name.as_str()));
                }
            }
        }

        if partitions.is_empty() {
            return None;
        }
        Some(Self { transactional_id: transactional_id.to_string(), producer: producer?, partitions, version })
    }

    pub(crate) async fn ask_coordinator(self, services: &Services) -> VerifiedPartitions {
        let read_guards = || Ok(self.begin_verifications(services));
        let answer = services.verify_transaction(self.verify_request(), &ConfirmedLeases::NONE, read_guards).await;

        let not_in_transaction = match self.version {
            ABORTABLE.. => ResponseError::TransactionAbortable,
            _ => ResponseError::InvalidTxnState,
        };
        let mut results = HashMap::new();
        for (&(topic_id, index), name) in &self.partitions {
            let result = match &answer {
                Ok((_, missing_partitions))
                    if missing_partitions.get(name).is_some_and(|indexes| indexes.contains(&index)) =>
                {
                    Err(not_in_transaction)
                }
                Ok((guards, _)) => Ok(guards.get(&(topic_id, index)).copied().flatten()),
                Err(error) => Err(produce_error(*error, self.version)),
            };
            results.insert((topic_id, index), result);
        }
        VerifiedPartitions(results)
    }

    /// Gets the current guard of each partition. It is `None` if the partition needs none any more, or is not available.
    fn begin_verifications(&self, services: &Services) -> HashMap<PartitionKey, Option<VerificationGuard>> {
        let (producer_id, producer_epoch) = self.producer;
        let mut guards = HashMap::with_capacity(self.partitions.len());
        for &(topic, index) in self.partitions.keys() {
            let guard = match services.cluster.logs.get(PartitionId { topic, index }) {
                Ok(partition) => partition.begin_verification(producer_id, producer_epoch).unwrap_or(None),
                Err(_) => None,
            };
            guards.insert((topic, index), guard);
        }
        guards
    }

    fn verify_request(&self) -> VerifyPartitionsRequest {
        let mut partitions = TransactionPartitions::new();
        for ((_, index), topic) in &self.partitions {
            partitions.entry(Arc::clone(topic)).or_default().insert(*index);
        }
        let id = Arc::from(self.transactional_id.as_str());
        VerifyPartitionsRequest { id, producer: self.producer, partitions, add: self.version >= IMPLICIT }
    }
}

/// Replaces coordinator errors, which producers do not expect, as Kafka does. Temporary ones become NOT_ENOUGH_REPLICAS, so that
/// clients retry.
fn produce_error(error: ResponseError, version: i16) -> ResponseError {
    match error {
        ResponseError::ProducerFenced => ResponseError::InvalidProducerEpoch,
        ResponseError::ConcurrentTransactions if version >= IMPLICIT => error,
        ResponseError::ConcurrentTransactions
        | ResponseError::CoordinatorLoadInProgress
        | ResponseError::CoordinatorNotAvailable
        | ResponseError::NotCoordinator => ResponseError::NotEnoughReplicas,
        other => other,
    }
}
