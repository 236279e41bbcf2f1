//! Remembers the failed reads and missing objects of an open shard.

pub(crate) mod offline;
mod search;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use lockgate_log::store::{Offset, StoreError};
use parking_lot::Mutex;

use crate::backup::has_lost_catalog;
use crate::keys::PartitionNumber;
use crate::shard::Shard;
use crate::writer::WriteCallback;

#[derive(Default)]
pub(crate) struct ShardHealth {
    /// The names of the objects that the last search found missing.
    missing: Mutex<BTreeSet<String>>,
    has_lost_catalog: AtomicBool,
    /// The last failed read of each partition.
    unreadable: Mutex<BTreeMap<PartitionNumber, FailedRead>>,
}

struct FailedRead {
    target: ReadTarget,
    reason: Arc<str>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadTarget {
    State,
    BatchesFrom(Offset),
}

impl ShardHealth {
    /// Notes the result of reading a partition's state, and returns it. `Corrupt` is turned into `Rejected`, so that
    /// opening the partition is retried, and succeeds once the damaged file is restored.
    pub(crate) fn note_state_read<T>(
        &self,
        partition: PartitionNumber,
        read: Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut unreadable = self.unreadable.lock();
        if let Err(StoreError::Corrupt(reason)) = read {
            unreadable.insert(partition, FailedRead { target: ReadTarget::State, reason: reason.clone() });
            return Err(StoreError::Rejected(reason));
        }
        if unreadable.get(&partition).is_some_and(|failure| failure.target == ReadTarget::State) {
            unreadable.remove(&partition);
        }
        read
    }

    pub(crate) fn read_failed(&self, partition: PartitionNumber, offset: Offset, error: &StoreError) {
        if let StoreError::Corrupt(reason) = error {
            let failure = FailedRead { target: ReadTarget::BatchesFrom(offset), reason: reason.clone() };
            self.unreadable.lock().insert(partition, failure);
        }
    }

    /// Forgets the partition's failed read, if this read has covered its offset. `rows` are the batches with their last
    /// offsets.
    pub(crate) fn read_succeeded(&self, partition: PartitionNumber, from: Offset, rows: &[(Offset, Bytes)]) {
        let mut unreadable = self.unreadable.lock();
        let end = rows.last().map_or(from, |(last_offset, _)| last_offset + 1);
        if let Some(failure) = unreadable.get(&partition)
            && let ReadTarget::BatchesFrom(failed_offset) = failure.target
            && (from..end).contains(&failed_offset)
        {
            unreadable.remove(&partition);
        }
    }
}

impl Shard {
    /// An error for each partition in which a read has met damage. Forgets the failures whose records were deleted
    /// since.
    pub fn unreadable(&self) -> Vec<Arc<str>> {
        let partitions = self.context.registry.read();
        let mut unreadable = self.context.health.unreadable.lock();
        unreadable.retain(|number, failure| match failure.target {
            ReadTarget::BatchesFrom(offset) => !partitions.is_deleted(*number, offset),
            // The state is deleted only with the whole partition, and so is the highest possible offset.
            ReadTarget::State => !partitions.is_deleted(*number, Offset::MAX),
        });
        unreadable.values().map(|failure| failure.reason.clone()).collect()
    }

    pub fn missing_objects(&self) -> BTreeSet<String> {
        self.context.health.missing.lock().clone()
    }

    /// For shard 0: finds out, and remembers, whether it is empty although the cluster has had a catalog.
    pub async fn check_for_lost_catalog(&self) -> Result<bool, StoreError> {
        let is_lost = has_lost_catalog(&self.context.bucket).await?;
        self.context.health.has_lost_catalog.store(is_lost, Ordering::Relaxed);
        Ok(is_lost)
    }

    /// The last result of [`Self::check_for_lost_catalog`].
    pub fn has_lost_catalog(&self) -> bool {
        self.context.health.has_lost_catalog.load(Ordering::Relaxed)
    }

    /// Writes the rows of partitions and segments, and SlateDB's write buffer, to new files, so that a repair loses
    /// nothing that the owner still has in memory.
    pub async fn save_memory(&self) -> Result<(), StoreError> {
        {
            let partitions = self.context.registry.read();
            for partition in partitions.by_id.values().chain(partitions.sealed.values()) {
                let mut log = partition.log.lock();
                // Segments below the log start are not written again, because their rows may be being deleted.
                let trimmed_count = log.closed_below(log.log_start).len();
                let segment_ops =
                    log.segments[trimmed_count..].iter().map(|segment| segment.put_op(partition.number, log.moves));
                let partition_op = partition.update_op(&log);
                let ops = segment_ops.chain([partition_op]).collect();
                self.context.send(ops, log.next_route(), WriteCallback::None)?;
            }
        }
        self.flush_memory().await
    }
}
