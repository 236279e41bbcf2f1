//! Stores the log of the catalog in a partition, which is recovered and reopened like any other.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_common::clock::Clock;
use lockgate_log::records::{NewRecord, read_records};
pub use lockgate_log::store::CATALOG_PARTITION;
use lockgate_log::{LogBounds, LogConfig, LogError, LogManager, Partition, read_slice};

use super::{CatalogError, CatalogLog};

const READ_BYTES: usize = 4 << 20;

pub struct PartitionCatalogLog {
    logs: Arc<LogManager>,
    clock: Arc<dyn Clock>,
}

impl PartitionCatalogLog {
    /// The partition must be open in `logs`.
    pub fn new(logs: Arc<LogManager>, clock: Arc<dyn Clock>) -> Self {
        Self { logs, clock }
    }

    /// Settings without retention: only the catalog deletes records of its log.
    pub fn config() -> LogConfig {
        LogConfig {
            retention_ms: -1,
            retention_bytes: -1,
            segment_bytes: 64 << 20,
            // A batch of a snapshot may have a thousand topics with all their configs.
            max_message_bytes: 64 << 20,
            internal: true,
            ..LogConfig::default()
        }
    }
}

impl CatalogLog for PartitionCatalogLog {
    fn append(&self, records: Vec<Bytes>) -> BoxFuture<'_, Result<i64, CatalogError>> {
        Box::pin(async move {
            let timestamp = self.clock.now_ms();
            let records: Vec<_> =
                records.into_iter().map(|value| NewRecord { key: None, value: Some(value), timestamp }).collect();

            let partition = self.logs.get(CATALOG_PARTITION).map_err(log_error)?;
            let mut pending_append = partition.append_records(&records).map_err(log_error)?;
            pending_append.wait_until_durable().await.map_err(log_error)?;
            Ok(pending_append.base_offset)
        })
    }

    fn read(&self) -> BoxFuture<'_, Result<Vec<(i64, Bytes)>, CatalogError>> {
        Box::pin(async move {
            let partition = self.logs.get(CATALOG_PARTITION).map_err(log_error)?;
            let bounds = partition.bounds();

            // Waits until all records are durable: the caller must not apply any that a crash could lose.
            let mut durability = partition.watch();
            let wait_result = durability.wait_for(|state| state.end >= bounds.log_end || state.failed.is_some()).await;
            let is_durable = wait_result.is_ok_and(|state| state.failed.is_none());
            if !is_durable {
                return Err(log_error(LogError::NotLeader));
            }

            read_from(&partition, bounds).await
        })
    }

    fn forget_before(&self, offset: i64) -> BoxFuture<'_, Result<(), CatalogError>> {
        Box::pin(async move {
            let partition = self.logs.get(CATALOG_PARTITION).map_err(log_error)?;
            partition.delete_records(offset).await.map_err(log_error)?;
            Ok(())
        })
    }
}

/// Reads the partition from its log start offset to its end. Returns the offset and the value of each record.
async fn read_from(partition: &Partition, bounds: LogBounds) -> Result<Vec<(i64, Bytes)>, CatalogError> {
    let mut entries = Vec::new();
    let mut next_offset = bounds.log_start;
    while next_offset < bounds.log_end {
        let slice = partition.read_to_log_end(next_offset, READ_BYTES).await.map_err(log_error)?;
        if slice.is_empty() {
            break;
        }
        next_offset = slice.next_offset;

        let batches = read_slice(slice).await.map_err(|error| log_error(error.into()))?;
        let records = read_records(batches).map_err(log_error)?;
        for record in records {
            // The first batch may begin with deleted records, below the log start offset.
            if record.offset >= bounds.log_start
                && let Some(value) = record.value
            {
                entries.push((record.offset, value));
            }
        }
    }
    Ok(entries)
}

fn log_error(error: LogError) -> CatalogError {
    CatalogError::Log(error.to_string().into())
}
