//! Reads one topic of a restore point, and tells which of its records are committed.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use lockgate_catalog::{CATALOG_PARTITION, CatalogImage, CatalogRecord, Topic};
use lockgate_cluster_state::CATALOG_SHARD;
use lockgate_coordinator::CoordinatorKind;
use lockgate_coordinator::txn::{TransactionStatus, decode_transaction};
use lockgate_log::records::{Record, read_records};
use lockgate_log::store::StoreError;
use lockgate_log::store::committed::Uncommitted;
use lockgate_store_bucket::{PartitionReader, PointPartition, PointReader, PointStore, RestorePoint};
use tokio::sync::OnceCell;

use crate::BackupError;

/// A topic as it was when a restore point was created.
pub(super) struct PointTopic {
    pub(super) topic: Arc<Topic>,
    reader: PointReader,
    transaction_log: Option<Arc<Topic>>,
    /// Their records count as committed,
    /// even in a partition that lacks the marker, because the commit may have been acknowledged already.
    committing_producer_ids: OnceCell<Vec<i64>>,
}

/// One partition of a [`PointTopic`].
pub(super) struct SourcePartition {
    /// The partition as the restore point has it.
    pub(super) stored: PointPartition,
    /// Tells which of its batches belong to transactions that are not committed.
    pub(super) uncommitted: Uncommitted,
}

impl PointTopic {
    /// Finds the topic with this name, or else the last deleted one whose records were still kept.
    pub(super) async fn open(from: &PointStore, point: &RestorePoint, name: &str) -> Result<Option<Self>, BackupError> {
        let reader = PointReader::open(from, point).await?;
        let catalog = read_catalog(&reader).await?;

        let deleted_topic = catalog
            .retained
            .values()
            .filter(|retained| retained.topic.name.as_str() == name)
            .max_by_key(|retained| retained.deletion.deleted_ms)
            .map(|retained| &retained.topic);
        let Some(topic) = catalog.topic(name).or(deleted_topic).cloned() else { return Ok(None) };

        let transaction_log = catalog.topic(CoordinatorKind::Transaction.topic().name).cloned();
        Ok(Some(Self { topic, reader, transaction_log, committing_producer_ids: OnceCell::new() }))
    }

    /// Whether all partitions are known to be empty.
    pub(super) fn is_empty(&self) -> bool {
        (0..self.topic.partitions)
            .all(|index| self.stored(&self.topic, index).is_ok_and(|partition| partition.bytes() == 0))
    }

    /// Looks a partition of this topic up, and works out which of its transactions are not committed.
    pub(super) async fn partition(&self, index: i32) -> Result<SourcePartition, StoreError> {
        let stored = self.stored(&self.topic, index)?;
        let mut uncommitted = Uncommitted::from_state(&stored.state)?;
        if uncommitted.has_open_transactions() {
            let committing_producers = self.committing_producer_ids.get_or_try_init(|| self.read_committing()).await?;
            for producer_id in committing_producers {
                uncommitted.commit(*producer_id);
            }
        }
        Ok(SourcePartition { stored, uncommitted })
    }

    pub(super) fn read<'a>(&'a self, partition: &'a SourcePartition) -> PartitionReader<'a> {
        self.reader.read(&partition.stored)
    }

    /// Looks a partition of any topic up in the restore point.
    fn stored(&self, topic: &Topic, index: i32) -> Result<PointPartition, StoreError> {
        let shard = topic.shard(index).ok_or(StoreError::NotFound)?;
        self.reader.partition(topic.partition_id(index), shard)
    }

    /// Reads the transaction log, and returns the producers whose last record in it prepares a commit.
    async fn read_committing(&self) -> Result<Vec<i64>, StoreError> {
        let Some(log) = &self.transaction_log else { return Ok(Vec::new()) };

        let mut by_transactional_id = BTreeMap::new();
        for index in 0..log.partitions {
            let partition = self.stored(log, index)?;
            let mut reader = self.reader.read(&partition);
            while let Some(batches) = reader.next_batches().await? {
                for Record { key, value, .. } in decode(batches, &partition)? {
                    // Each record, including a tombstone, replaces the earlier state of its transactional id.
                    by_transactional_id.remove(&key);
                    let Some(value) = value else { continue };
                    let transaction = decode_transaction(value).map_err(corrupt)?;
                    if transaction.status == TransactionStatus::PrepareCommit {
                        by_transactional_id.insert(key, transaction.producer_id);
                    }
                }
            }
        }
        Ok(by_transactional_id.into_values().collect())
    }
}

async fn read_catalog(point: &PointReader) -> Result<CatalogImage, BackupError> {
    let partition = point.partition(CATALOG_PARTITION, CATALOG_SHARD)?;
    let mut reader = point.read(&partition);
    let mut catalog = CatalogImage::default();
    while let Some(batches) = reader.next_batches().await? {
        for record in decode(batches, &partition)? {
            // The parser's error is left out of the message, because it could quote a secret.
            let Ok(record) = serde_json::from_slice::<CatalogRecord>(&record.value.unwrap_or_default()) else {
                return Err(BackupError::Catalog("it has a later format; use the release that wrote it".to_owned()));
            };
            // Applying `SnapshotStart` would discard the earlier records. They are kept, because the snapshot only
            // repeats them, and may be incomplete.
            if record != CatalogRecord::SnapshotStart {
                catalog.apply(&record);
            }
        }
    }
    Ok(catalog)
}

/// Returns the records of the batches, without those below the log start offset.
fn decode(batches: Vec<Bytes>, partition: &PointPartition) -> Result<Vec<Record>, StoreError> {
    let mut records = Vec::new();
    for batch in batches {
        records.extend(read_records(batch).map_err(corrupt)?);
    }
    records.retain(|record| record.offset >= partition.log_start);
    Ok(records)
}

fn corrupt(error: impl std::fmt::Display) -> StoreError {
    StoreError::Corrupt(format!("a record of an internal topic cannot be decoded: {error}").into())
}
