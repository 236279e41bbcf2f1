//! The logs of Kafka partitions: offsets, leader epochs, high watermark, producer state, transactions, retention and
//! compaction. [`LogManager`] owns all partitions of the broker; their bytes are in a [`crate::store`].
//!
//! Records are visible to consumers only below the high watermark, which is where the log is durable.

mod append;
pub mod append_lock;
mod batch_list;
mod cleaned_transactions;
mod cleaner;
pub mod codec;
mod compact;
mod config;
pub mod descriptors;
mod empty_batches;
mod fetch;
mod gaps;
mod handle;
pub mod header;
mod leader_epochs;
mod legacy_lz4;
pub mod limits;
pub mod linux;
mod log_manager;
pub mod lost_batches;
mod maintenance;
mod marker;
#[cfg(test)]
mod memory;
mod mirrored;
pub mod mirrored_batch;
#[cfg(test)]
mod mirrored_tests;
pub mod owned_record;
mod partition;
mod producer_entry;
mod producer_state;
pub mod read_ahead;
pub mod records;
mod retention;
mod shards;
mod slices;
pub mod store;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod traffic;
#[cfg(test)]
mod transaction_tests;
mod transactions;
pub mod validate;
mod validation_work;

use std::ops::Range;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use thiserror::Error;
use tokio::sync::watch;

pub use append::{EarlierBatches, RETRY_WINDOW, VerificationGuard};
pub use batch_list::{BatchList, ListedBatch};
pub use config::{CleanupPolicy, CompressionType, LogConfig, TimestampType, WriteMode};
pub use empty_batches::FilteredFetch;
pub use handle::was_compacted;
pub use log_manager::{IfMissing, LogManager};
pub use marker::{DecodedBatch, EndMarker, decode_batches};
pub use partition::Partition;
pub use producer_state::ActiveProducer;
pub use slices::{read_slice, read_slice_blocking};
pub use traffic::PartitionTraffic;
pub use validate::{BadRecord, RecordFault};

use crate::store::{BatchSlice, DurableEnd, Offset, PartitionStore, StoreError};

/// An error of the log; [`LogError::code`] is the Kafka error for clients.
#[derive(Clone, Debug, Error)]
pub enum LogError {
    #[error("{message}")]
    Refused { code: ResponseError, message: String },
    /// These records are invalid, so their whole batch is refused.
    #[error("one or more records are refused: {}", list_first_records(.0))]
    BadRecords(Vec<BadRecord>),
    #[error("offset {wanted} is outside {start}..{end}")]
    OffsetOutOfRange { wanted: Offset, start: Offset, end: Offset },
    /// The partition is being reopened, or another broker owns it. Clients retry.
    #[error("the partition is being recovered")]
    NotLeader,
    /// The partition's stored data is damaged or cannot be read.
    #[error("the partition is offline: {0}")]
    Offline(Arc<str>),
    #[error("no such partition")]
    UnknownPartition,
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl LogError {
    /// Whether the partition has moved to another broker, or is being reopened. Callers need not log that: a move is routine, and
    /// the reopening logs its cause.
    pub fn is_not_leader(&self) -> bool {
        self.code() == ResponseError::NotLeaderOrFollower
    }

    pub fn code(&self) -> ResponseError {
        match self {
            LogError::Refused { code, .. } => *code,
            LogError::BadRecords(records) => {
                // An invalid timestamp takes precedence, as in Kafka's LogValidator.
                let has_bad_timestamp =
                    records.iter().any(|record| matches!(record.fault, RecordFault::Timestamp { .. }));
                if has_bad_timestamp { ResponseError::InvalidTimestamp } else { ResponseError::InvalidRecord }
            }
            LogError::OffsetOutOfRange { .. } => ResponseError::OffsetOutOfRange,
            LogError::NotLeader => ResponseError::NotLeaderOrFollower,
            LogError::Offline(_) => ResponseError::KafkaStorageError,
            LogError::UnknownPartition => ResponseError::UnknownTopicOrPartition,
            LogError::Store(StoreError::NotOwner(_)) => ResponseError::NotLeaderOrFollower,
            LogError::Store(_) => ResponseError::KafkaStorageError,
        }
    }
}

/// Lists the first few refused records for an error message. A batch may have thousands.
fn list_first_records(records: &[BadRecord]) -> String {
    const MAX_LISTED_RECORDS: usize = 3;
    let descriptions: Vec<String> = records.iter().take(MAX_LISTED_RECORDS).map(ToString::to_string).collect();
    descriptions.join(", ")
}

/// The error for a request that breaks a rule of Kafka or of the topic.
fn refusal(code: ResponseError, message: impl ToString) -> LogError {
    LogError::Refused { code, message: message.to_string() }
}

/// When a producer wants the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// acks=0: no response.
    None,
    /// acks=1 and acks=-1: when the batch is durable.
    All,
}

/// Offsets and timestamp of an appended batch, as in Kafka's `LogAppendInfo`.
#[derive(Debug)]
pub struct LogAppendInfo {
    pub base_offset: Offset,
    pub last_offset: Offset,
    /// The time of the append (ms since 1970), or -1 unless the topic uses LogAppendTime.
    pub log_append_time: i64,
    pub log_start: Offset,
    /// Whether this was a retry of an idempotent producer, whose batch was in the log already.
    pub duplicate: bool,
    /// Whether all records of a client's new batch are older than the topic's retention.
    pub is_expired: bool,
    durable: watch::Receiver<DurableEnd>,
    flush: PendingFlush,
}

impl LogAppendInfo {
    /// Waits until the batch survives a crash. Fails with `NotLeader` if the partition fails or is closed first.
    pub async fn wait_until_durable(&mut self) -> Result<(), LogError> {
        self.flush.request();
        let last_offset = self.last_offset;
        match self.durable.wait_for(|durable| durable.end > last_offset || durable.failed.is_some()).await {
            Ok(durable) if durable.end > last_offset => Ok(()),
            _ => Err(LogError::NotLeader),
        }
    }
}

/// A flush that has not been requested yet. It is requested when a caller begins to wait, or when this is dropped:
/// batches that are appended until then share the flush.
/// It holds the store to flush, or `None` if no request is needed any more.
struct PendingFlush(Option<Arc<dyn PartitionStore>>);

impl PendingFlush {
    fn request(&mut self) {
        if let Some(store) = self.0.take() {
            store.flush();
        }
    }
}

impl Drop for PendingFlush {
    fn drop(&mut self) {
        self.request();
    }
}

impl std::fmt::Debug for PendingFlush {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("PendingFlush").field(&self.0.is_some()).finish()
    }
}

/// Kafka's `isolation.level` of consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsolationLevel {
    ReadUncommitted,
    ReadCommitted,
}

/// Offsets that bound a partition at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogBounds {
    pub log_start: Offset,
    pub last_stable: Offset,
    pub high_watermark: Offset,
    pub log_end: Offset,
}

impl LogBounds {
    /// One past the last offset that consumers with this isolation level get.
    pub fn visible_end(&self, isolation: IsolationLevel) -> Offset {
        match isolation {
            IsolationLevel::ReadUncommitted => self.high_watermark,
            IsolationLevel::ReadCommitted => self.last_stable,
        }
    }

    /// Offsets that consumers with `read_uncommitted` may read.
    pub fn readable(&self) -> Range<Offset> {
        self.log_start..self.high_watermark
    }
}

/// The result of a fetch, as in Kafka's `FetchDataInfo`.
#[derive(Debug)]
pub struct FetchDataInfo {
    pub slice: BatchSlice,
    pub bounds: LogBounds,
    /// Aborted transactions with records in the slice, as (producer id, first offset). Empty for `ReadUncommitted`.
    pub aborted: Vec<(i64, Offset)>,
}

/// A leader epoch and its end offset, for OffsetForLeaderEpoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    pub leader_epoch: i32,
    pub end_offset: Offset,
}

/// A record found by its timestamp, for ListOffsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    pub timestamp: i64,
    pub offset: Offset,
    pub leader_epoch: i32,
}
