//! Requests between brokers, for transactions whose coordinator and partitions are on different brokers.

use std::sync::Arc;

use lockgate_log::EndMarker;

use super::limits::{MAX_NAME_BYTES, MAX_PARTITIONS};
use super::state::{ProducerIdAndEpoch, TransactionPartitions};

/// A transaction's marker for one partition, sent to the partition's leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkerRequest {
    pub topic: Arc<str>,
    pub partition: i32,
    pub marker: EndMarker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerOutcome {
    /// The marker is durable, or not needed because the partition was deleted.
    Written,
    /// The marker is not written, or the outcome is unknown.
    Retry,
    /// The partition has seen a newer epoch of the producer or the coordinator, so the marker must not be written.
    Fenced,
}

/// Asks a transaction's coordinator which partitions do not belong to the producer's open transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifyPartitionsRequest {
    pub id: Arc<str>,
    pub producer: ProducerIdAndEpoch,
    pub partitions: TransactionPartitions,
    /// Adds the partitions instead, as clients from [`super::TRANSACTION_VERSION_2`] on expect.
    pub add: bool,
}

impl VerifyPartitionsRequest {
    /// Whether the names and the number of partitions are within the coordinator's limits.
    pub fn is_within_limits(&self) -> bool {
        let count: usize = self.partitions.values().map(|indexes| indexes.len()).sum();
        let is_valid_name = |name: &str| (1..=MAX_NAME_BYTES).contains(&name.len());
        count <= MAX_PARTITIONS && is_valid_name(&self.id) && self.partitions.keys().all(|topic| is_valid_name(topic))
    }
}
