//! Offsets without records: those that a partition has skipped, and those whose segments are missing.

use std::ops::Range;

use super::LogError;
use super::header::HEADER_LEN;
use super::log_manager::LogManager;
use super::partition::Partition;
use crate::store::{MissingOffsets, Offset, PartitionId};

impl Partition {
    /// The offsets of the closed segments that are too small for a record. Skipped offsets have such a segment.
    pub fn empty_segments(&self) -> Vec<Range<Offset>> {
        let segments = self.handle().map(|handle| handle.store.segments()).unwrap_or_default();
        let empty_segments =
            segments.into_iter().filter(|segment| segment.closed && segment.bytes <= HEADER_LEN as u64);
        empty_segments.map(|segment| segment.offsets).collect()
    }
}

impl LogManager {
    /// The offsets whose missing segments keep partitions offline.
    pub fn missing_offsets(&self) -> Vec<MissingOffsets> {
        self.store.missing_offsets()
    }

    /// Gives up the records of a partition's missing segments, and opens the partition. Returns their offsets.
    pub async fn accept_missing_offsets(&self, id: PartitionId) -> Result<Vec<Range<Offset>>, LogError> {
        let partition = self.partitions.read().get(&id).cloned().ok_or(LogError::UnknownPartition)?;
        let _maintenance = partition.maintenance.lock().await;
        if !partition.is_offline() {
            return Ok(Vec::new());
        }

        let gaps = self.store.fill_missing_offsets(id).await?;
        partition.allow_reopening();
        partition.reopen().await?;
        Ok(gaps)
    }
}
