//! The transaction coordinator. It knows the producer of each transactional id, the partitions of its transaction and
//! how the transaction ended.
//!
//! Each transactional id has a state machine ([`state`]) and a lock. Its states are stored in a partition of
//! `__transaction_state`, and a request is answered when its state is durable. The coordinator stores the decision to
//! commit or abort before it writes markers to the transaction's partitions ([`complete`]). After a crash the next load
//! of the partition writes them again.
//!
//! In a cluster, a state can count as durable once a journal has it, before it reaches the bucket. But if a transaction has a
//! topic whose writes wait for the bucket, each of its states waits for the bucket too. Otherwise the loss of the journal
//! could leave markers in only some partitions, or make the coordinator forget a partition that needs a marker.

mod background;
mod complete;
mod coordinator;
mod deleted_topics;
mod handle;
mod hanging;
mod inter_broker;
pub mod limits;
mod queries;
mod records;
mod state;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use complete::MarkerWriter;
pub use coordinator::{ProducerIdGenerator, TransactionCoordinator};
pub use hanging::{FoundTransactions, OpenTransactionAction};
pub use inter_broker::{MarkerOutcome, MarkerRequest, VerifyPartitionsRequest};
pub use queries::TransactionListing;
#[cfg(fuzzing)]
pub use records::fuzz as fuzz_records;
pub use records::{decode_value as decode_transaction, encode_value as encode_transaction};
pub use state::{ProducerIdAndEpoch, TRANSACTION_VERSION_2, Transaction, TransactionPartitions, TransactionStatus};

/// Settings with the names and defaults of Kafka's configs.
#[derive(Clone, Debug, PartialEq)]
pub struct TransactionCoordinatorSettings {
    /// `transaction.max.timeout.ms`: the longest timeout that a client may request.
    pub max_timeout_ms: i32,
    /// `transactional.id.expiration.ms`
    pub expiration_ms: i64,
    /// Interval of the check for transactions past their timeout
    /// (`transaction.abort.timed.out.transaction.cleanup.interval.ms`, shorter than in Kafka).
    pub timeout_check: Duration,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`
    pub expiration_check: Duration,
}

impl Default for TransactionCoordinatorSettings {
    fn default() -> Self {
        Self {
            max_timeout_ms: 900_000,
            expiration_ms: 7 * 24 * 3_600 * 1_000,
            timeout_check: Duration::from_secs(1),
            expiration_check: Duration::from_secs(3_600),
        }
    }
}
