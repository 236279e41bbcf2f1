//! Drops deleted batches when SlateDB compacts files that also contain others. As the only code of ours that runs for
//! each row of a merge, it also pauses merges whose output waits for the bucket.

use std::sync::Arc;

use async_trait::async_trait;
use slatedb::{
    CompactionFilter, CompactionFilterDecision, CompactionFilterError, CompactionFilterSupplier, CompactionJobContext,
    RowEntry,
};

use super::super::keys::ShardKey;
use super::super::merges::ShardMerges;
use super::super::merges::uploads::FileUploads;
use super::ShardRetention;

#[async_trait]
impl CompactionFilterSupplier for ShardMerges {
    async fn create_compaction_filter(
        &self,
        _context: &CompactionJobContext,
    ) -> Result<Box<dyn CompactionFilter>, CompactionFilterError> {
        Ok(Box::new(DeletedBatchFilter { retention: self.retention.clone(), uploads: self.broker.uploads.clone() }))
    }
}

struct DeletedBatchFilter {
    retention: ShardRetention,
    uploads: Arc<FileUploads>,
}

#[async_trait]
impl CompactionFilter for DeletedBatchFilter {
    async fn filter(&mut self, entry: &RowEntry) -> Result<CompactionFilterDecision, CompactionFilterError> {
        self.uploads.wait_for_room().await;
        // Dropping leaves no tombstone, so an older value of the key may become readable again. That is harmless for batches
        // below the log start, which are never read, but not for headers and state.
        Ok(match ShardKey::parse(&entry.key) {
            Some(ShardKey::Batch(_, number, last_offset)) if self.retention.is_deleted(number, last_offset) => {
                CompactionFilterDecision::Drop
            }
            _ => CompactionFilterDecision::Keep,
        })
    }

    async fn on_compaction_end(&mut self) -> Result<(), CompactionFilterError> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{loaded_shard, prefix};
    use super::*;
    use crate::keys;

    #[tokio::test]
    async fn filter_drops_only_deleted_batches() {
        let (retention, partition) = loaded_shard(&[3, 9]);
        partition.advance_durable_log_start(7);
        let mut filter = DeletedBatchFilter { retention, uploads: FileUploads::new(2) };
        let mut drops = async |key| {
            let value = slatedb::ValueDeletable::Value(bytes::Bytes::new());
            let entry = RowEntry { key, value, seq: 1, create_ts: None, expire_ts: None };
            filter.filter(&entry).await.expect("a decision") == CompactionFilterDecision::Drop
        };
        let batch = |number, last_offset| keys::batch(prefix(3), number, last_offset);
        assert!(drops(batch(0, 6)).await && !drops(batch(0, 7)).await);
        assert!(drops(batch(1, 99)).await, "number 1 was used, and its partition was deleted");
        assert!(!drops(batch(2, 0)).await, "number 2 was not used yet");
        for header in [keys::shard(), keys::partition(1), keys::segment(1, 0), keys::state(1, b"p")] {
            assert!(!drops(header).await);
        }
    }
}
