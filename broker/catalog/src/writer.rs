//! Writes the catalog's log, replays it, and replaces it by snapshots. Only the catalog's leader has a writer.

use bytes::Bytes;

use super::batch::CatalogBatch;
use super::{CatalogError, CatalogImage, CatalogLog, CatalogRecord};

/// The log is replaced by a snapshot when it has twice the records that the image needs, plus this many.
const SNAPSHOT_SLACK: usize = 20_000;
/// Records per atomic batch of a snapshot, to limit the size of batches.
const SNAPSHOT_BATCH: usize = 1_000;

/// The log, and what its writer knows of it.
pub(super) struct CatalogLogWriter {
    log: Box<dyn CatalogLog>,
    records_in_log: usize,
    /// Whether the outcome of an append is unknown. The log is then read again before the next change.
    pub(super) stale: bool,
}

impl CatalogLogWriter {
    /// Reads the whole log.
    pub(super) async fn open(log: Box<dyn CatalogLog>) -> Result<(Self, CatalogImage), CatalogError> {
        let (image, records_in_log) = replay(log.as_ref()).await?;
        Ok((Self { log, records_in_log, stale: false }, image))
    }

    /// Reads the whole log again.
    pub(super) async fn reread(&mut self) -> Result<CatalogImage, CatalogError> {
        let (image, records) = replay(self.log.as_ref()).await?;
        self.records_in_log = records;
        self.stale = false;
        Ok(image)
    }

    /// Appends records and returns their version: one past the last offset.
    pub(super) async fn append(&mut self, encoded: Vec<Bytes>) -> Result<u64, CatalogError> {
        let count = encoded.len();
        // The flag is set before the await: if the caller is dropped meanwhile, the outcome is unknown.
        self.stale = true;
        let offset = self.log.append(encoded).await?;
        self.stale = false;
        self.records_in_log += count;
        Ok(offset as u64 + count as u64)
    }

    /// Whether the log has many more records than the image needs.
    pub(super) fn is_long(&self, image: &CatalogImage) -> bool {
        let needed = image.topics.len()
            + image.acls.len()
            + image.users.len()
            + image.broker_configs.len()
            + image.broker_settings.reports.len()
            + image.group_configs.values().map(|configs| configs.len()).sum::<usize>()
            + image.retained.len()
            + image.former_names.values().map(|ids| ids.len()).sum::<usize>()
            + image.quotas.values().map(|values| values.len()).sum::<usize>()
            + image.moves.record_count();
        self.records_in_log >= needed * 2 + SNAPSHOT_SLACK
    }

    /// Appends a snapshot of the image. Returns its version, and its first offset, where the log may begin.
    pub(super) async fn snapshot(&mut self, image: &CatalogImage) -> Result<(u64, i64), CatalogError> {
        let records = image.snapshot();
        let mut start = image.version;
        let mut version = image.version;
        for (number, batch) in records.chunks(SNAPSHOT_BATCH).enumerate() {
            version = self.append(CatalogBatch::encode(batch.to_vec())?.into_encoded()).await?;
            if number == 0 {
                start = version - batch.len() as u64;
            }
        }
        Ok((version, start as i64))
    }

    /// Deletes the records before a snapshot, with the results of [`Self::snapshot`].
    pub(super) async fn forget_before(&mut self, start: i64, version: u64) -> Result<(), CatalogError> {
        self.log.forget_before(start).await?;
        self.records_in_log = version.saturating_sub(start as u64) as usize;
        Ok(())
    }
}

/// Rebuilds the image from the log, and returns it with the number of records in the log.
///
/// The start of a snapshot normally resets the image. If the snapshot was interrupted, its start is skipped: the records before
/// it still exist, and its own records only repeat them.
async fn replay(log: &dyn CatalogLog) -> Result<(CatalogImage, usize), CatalogError> {
    let stored = log.read().await?;
    let count = stored.len();
    let mut records = Vec::with_capacity(count);
    for (offset, bytes) in stored {
        let record: CatalogRecord = serde_json::from_slice(&bytes)
            .map_err(|error| CatalogError::Damaged { offset, reason: error.to_string() })?;
        records.push((offset, record));
    }

    let last_end = records.iter().rposition(|(_, record)| *record == CatalogRecord::SnapshotEnd);
    let mut image = CatalogImage::default();
    let mut version = 0;
    for (index, (offset, record)) in records.iter().enumerate() {
        let starts_incomplete_snapshot =
            *record == CatalogRecord::SnapshotStart && last_end.is_none_or(|end| index > end);
        if !starts_incomplete_snapshot {
            image.apply(record);
        }
        version = *offset as u64 + 1;
    }

    image.version = version;
    Ok((image, count))
}
