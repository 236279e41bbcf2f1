//! Requests of idempotent and transactional producers, and about their state.

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod describe_producers;
mod describe_transactions;
mod end_txn;
mod init_producer_id;
mod list_transactions;
mod txn_offset_commit;
mod write_txn_markers;

use kafka_protocol::ResponseError;

/// The transaction version of clients that add partitions to their transactions themselves.
const TRANSACTION_VERSION_1: i16 = 1;

/// Replaces PRODUCER_FENCED by its older name for clients that do not know it.
fn error_for_version(error: ResponseError, version: i16, first_with_fenced: i16) -> ResponseError {
    match error {
        ResponseError::ProducerFenced if version < first_with_fenced => ResponseError::InvalidProducerEpoch,
        other => other,
    }
}
