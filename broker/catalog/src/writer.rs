//! Writes the catalog's log, and replays it into an image. Only the catalog's leader has a writer.
//!
//! A [snapshot](CatalogImage::snapshot) is appended like any change, and the records
//! before it can then be deleted.

use bytes::Bytes;

use super::batch::CatalogBatch;
use super::{CatalogError, CatalogImage, CatalogLog, CatalogRecord};

/// The log is replaced by a snapshot when it has twice the records that the image needs, plus this many.
const SNAPSHOT_SLACK_RECORDS: usize = 20_000;
const SNAPSHOT_RECORDS_PER_BATCH: usize = 1_000;

/// Where a snapshot is in the log.
pub(super) struct WrittenSnapshot {
    pub(super) start_offset: i64,
    /// One past the offset of its last record.
    pub(super) version: u64,
}

struct ReplayedLog {
    image: CatalogImage,
    records_in_log: usize,
}

pub(super) struct CatalogLogWriter {
    log: Box<dyn CatalogLog>,
    records_in_log: usize,
    /// Set while the outcome of an append is unknown.
    pub(super) needs_reread: bool,
}

impl CatalogLogWriter {
    pub(super) async fn open(log: Box<dyn CatalogLog>) -> Result<(Self, CatalogImage), CatalogError> {
        let ReplayedLog { image, records_in_log } = replay(log.as_ref()).await?;
        Ok((Self { log, records_in_log, needs_reread: false }, image))
    }

    pub(super) async fn reread(&mut self) -> Result<CatalogImage, CatalogError> {
        let ReplayedLog { image, records_in_log } = replay(self.log.as_ref()).await?;
        self.records_in_log = records_in_log;
        self.needs_reread = false;
        Ok(image)
    }

    /// Appends records and returns their version: one past the last offset.
    pub(super) async fn append(&mut self, encoded: Vec<Bytes>) -> Result<u64, CatalogError> {
        let count = encoded.len();
        // The flag is set before the await: if the caller is dropped meanwhile, the outcome is unknown.
        self.needs_reread = true;
        let offset = self.log.append(encoded).await?;
        self.needs_reread = false;
        self.records_in_log += count;
        Ok(offset as u64 + count as u64)
    }

    /// Whether the log has many more records than the image needs.
    pub(super) fn is_long(&self, image: &CatalogImage) -> bool {
        let estimated_snapshot_records = image.topics.len()
            + image.acls.len()
            + image.users.len()
            + image.broker_configs.len()
            + image.broker_settings.reports.len()
            + image.group_configs.values().map(|configs| configs.len()).sum::<usize>()
            + image.retained.len()
            + image.former_names.values().map(|ids| ids.len()).sum::<usize>()
            + image.quotas.values().map(|values| values.len()).sum::<usize>()
            + image.moves.record_count();
        self.records_in_log >= estimated_snapshot_records * 2 + SNAPSHOT_SLACK_RECORDS
    }

    /// Appends a snapshot of the image, in several batches.
    pub(super) async fn snapshot(&mut self, image: &CatalogImage) -> Result<WrittenSnapshot, CatalogError> {
        let records = image.snapshot();
        let mut start_offset = image.version;
        let mut version = image.version;
        for (index, batch) in records.chunks(SNAPSHOT_RECORDS_PER_BATCH).enumerate() {
            let encoded_records = CatalogBatch::encode(batch.to_vec())?.into_encoded();
            version = self.append(encoded_records).await?;
            if index == 0 {
                // `version` is one past the batch's last record, so this is the offset of its first record.
                start_offset = version - batch.len() as u64;
            }
        }
        Ok(WrittenSnapshot { start_offset: start_offset as i64, version })
    }

    /// Deletes the records before the [`WrittenSnapshot`] with this start offset and version.
    pub(super) async fn forget_before(&mut self, start_offset: i64, version: u64) -> Result<(), CatalogError> {
        self.log.forget_before(start_offset).await?;
        // Only the snapshot's records are left.
        self.records_in_log = version.saturating_sub(start_offset as u64) as usize;
        Ok(())
    }
}

/// Rebuilds the image from the log.
///
/// A `SnapshotStart` record normally resets the image. It is skipped if its snapshot was interrupted, because the image
/// would then be incomplete. The records before that snapshot still exist, and its own records only repeat them.
async fn replay(log: &dyn CatalogLog) -> Result<ReplayedLog, CatalogError> {
    let encoded_records = log.read().await?;
    let records_in_log = encoded_records.len();
    let mut records = Vec::with_capacity(records_in_log);
    for (offset, bytes) in encoded_records {
        let record: CatalogRecord = serde_json::from_slice(&bytes)
            .map_err(|error| CatalogError::Damaged { offset, reason: error.to_string() })?;
        records.push((offset, record));
    }

    let last_snapshot_end = records.iter().rposition(|(_, record)| *record == CatalogRecord::SnapshotEnd);
    let mut image = CatalogImage::default();
    let mut version = 0;
    for (index, (offset, record)) in records.iter().enumerate() {
        let snapshot_end_follows = last_snapshot_end.is_some_and(|end_index| index <= end_index);
        let starts_incomplete_snapshot = *record == CatalogRecord::SnapshotStart && !snapshot_end_follows;
        if !starts_incomplete_snapshot {
            image.apply(record);
        }
        version = *offset as u64 + 1;
    }

    image.version = version;
    Ok(ReplayedLog { image, records_in_log })
}
