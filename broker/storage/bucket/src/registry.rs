//! The partitions of an open shard, by id and by number.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use lockgate_common::format::Format;
use lockgate_log::store::{Offset, PartitionId};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::keys::PartitionNumber;
use super::merges::failures::FailingMerges;
use super::partition::BucketPartition;
use super::rows::RowMoves;

/// The partitions of a shard, which it shares with its compaction; see [`super::retention`].
#[derive(Default)]
pub(super) struct PartitionRegistry {
    partitions: RwLock<ShardPartitions>,
    pub(super) failing_merges: FailingMerges,
}

#[derive(Default)]
pub(super) struct ShardPartitions {
    /// The partitions by id, without those that were sealed or set aside.
    pub(super) by_id: HashMap<PartitionId, Arc<BucketPartition>>,
    /// The rows of partitions that have moved away. A partition that has left this shard more than once may have several.
    pub(super) sealed: BTreeMap<(PartitionId, PartitionNumber), Arc<BucketPartition>>,
    /// All partitions whose data is kept.
    pub(super) by_number: HashMap<PartitionNumber, Arc<BucketPartition>>,
    /// The number of the next partition. All smaller numbers were used.
    pub(super) next_number: PartitionNumber,
    /// SlateDB compacts as soon as it is open, and must not drop the data of partitions
    /// that are not known yet.
    pub(super) are_headers_read: bool,
    pub(super) formats: HashSet<Format>,
    /// Writer epoch of the opening that read the headers.
    pub(super) writer_epoch: u64,
    /// Checkpoints of restore points that are not stored yet. No data is dropped meanwhile.
    pub(super) pending_checkpoints: usize,
}

impl PartitionRegistry {
    pub(super) fn read(&self) -> RwLockReadGuard<'_, ShardPartitions> {
        self.partitions.read()
    }

    pub(super) fn write(&self) -> RwLockWriteGuard<'_, ShardPartitions> {
        self.partitions.write()
    }

    /// All partitions whose data is kept, also those that were set aside.
    pub(super) fn all(&self) -> Vec<Arc<BucketPartition>> {
        self.read().by_number.values().cloned().collect()
    }
}

impl ShardPartitions {
    /// Whether a batch can be dropped: its partition was deleted, or its log starts after the batch. Both are durable.
    pub(super) fn is_deleted(&self, number: PartitionNumber, last_offset: Offset) -> bool {
        match self.by_number.get(&number) {
            Some(partition) => last_offset < partition.durable_log_start(),
            // A number that was assigned, and is no longer in the registry, belonged to a deleted partition.
            None => self.are_headers_read && number < self.next_number,
        }
    }

    /// The sealed and unsealed rows of an id, oldest first.
    pub(super) fn rows_of(&self, id: PartitionId) -> impl DoubleEndedIterator<Item = &Arc<BucketPartition>> {
        let sealed = self.sealed.range((id, 0)..=(id, PartitionNumber::MAX));
        sealed.map(|(_, partition)| partition).chain(self.by_id.get(&id))
    }

    pub(super) fn has_row(&self, id: PartitionId) -> bool {
        self.rows_of(id).next().is_some()
    }

    pub(super) fn moves_of(&self, id: PartitionId) -> Vec<RowMoves> {
        self.rows_of(id).map(|partition| partition.log.lock().moves).collect()
    }

    /// Removes an id, unless it belongs to a newer partition by now.
    pub(super) fn remove_id(&mut self, id: PartitionId, number: PartitionNumber) {
        self.sealed.remove(&(id, number));
        if self.by_id.get(&id).is_some_and(|partition| partition.number == number) {
            self.by_id.remove(&id);
        }
    }
}
