//! Operations of the [`LogManager`] that name a shard. During a move, one broker may own both the old and the new shard of a
//! partition, so the partition's id alone is ambiguous.

use std::sync::{Arc, Weak};

use futures_util::{StreamExt, stream};

use super::LogError;
use super::config::LogConfig;
use super::limits::PARTITIONS_SHARING_A_FLUSH;
use super::log_manager::{LogManager, close_deleted};
use super::partition::{Partition, partition_options};
use crate::store::{OpenPartition, PartitionId, PartitionOptions, StoreError};
use crate::store::{PartitionMove, PartitionPlacement, ShardStore};

/// The open shard that holds a partition, and the partition's placement in it.
pub(super) struct ShardLocation {
    /// The reference is weak, so that a partition does not keep its shard open.
    shard: Weak<dyn ShardStore>,
    shard_number: u32,
    placement: PartitionPlacement,
}

impl ShardLocation {
    pub(super) async fn open(&self, id: PartitionId, options: PartitionOptions) -> Result<OpenPartition, StoreError> {
        let Some(shard) = self.shard.upgrade() else {
            return Err(StoreError::NotOwner(format!("shard {} is not open here", self.shard_number).into()));
        };
        shard.open(id, options, self.placement).await
    }

    /// Fails if a move has lowered the leader epoch: `epoch` is the new one, and `last_epoch` the last one in the log.
    /// Clients would ignore such a leader. A transaction coordinator uses its partition's leader epoch as its own, so
    /// its markers would be refused too.
    pub(super) fn check_leader_epoch(&self, epoch: i32, last_epoch: i32) -> Result<(), StoreError> {
        let has_never_moved = self.placement.last_move == 0;
        if has_never_moved || epoch >= last_epoch {
            return Ok(());
        }
        let reason =
            format!("leader epoch {epoch} in shard {} is below the partition's last, {last_epoch}", self.shard_number);
        Err(StoreError::Rejected(reason.into()))
    }
}

impl Partition {
    /// The shard that [`LogManager::open_in`] has opened it in.
    pub fn shard(&self) -> Option<u32> {
        self.location.as_ref().map(|location| location.shard_number)
    }

    /// The partition's placement, if it was opened in this very instance of the shard. A reopened shard is another instance.
    fn placement_in(&self, shard: &dyn ShardStore) -> Option<PartitionPlacement> {
        let location = self.location.as_ref()?;
        if std::ptr::addr_eq(location.shard.as_ptr(), shard) { Some(location.placement) } else { None }
    }
}

impl LogManager {
    /// Opens a partition in this shard. With `create`, a partition that has never moved is created if it is missing.
    /// If the partition is open in another shard, it is closed there.
    ///
    /// Fails with `NotLeader` if:
    ///
    /// - the shard has sealed the partition,
    /// - the shard got the partition by another move than the one in `placement`, or
    /// - the partition is already open with a higher leader epoch.
    pub async fn open_in(
        &self,
        shard: Arc<dyn ShardStore>,
        id: PartitionId,
        config: Arc<LogConfig>,
        placement: PartitionPlacement,
        create: bool,
    ) -> Result<Arc<Partition>, LogError> {
        let _opening = self.opening_lock(id).lock().await;
        let existing_partition = self.partitions.read().get(&id).cloned();
        if let Some(partition) = existing_partition
            && partition.placement_in(&*shard) == Some(placement)
        {
            partition.configure(config);
            partition.check_open()?;
            return Ok(partition);
        }

        if create && placement.last_move == 0 {
            match shard.create(id, partition_options(id, &config)).await {
                // `Rejected` means that the partition exists, or has moved away.
                Ok(()) | Err(StoreError::Rejected(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }

        let location = ShardLocation { shard: Arc::downgrade(&shard), shard_number: shard.number(), placement };
        let partition = Arc::new(self.open_stored(id, config, Some(location)).await);
        // `open_stored` returns a partition even if the opening has failed. Asking for its handle then gives the error.
        let epoch = partition.handle()?.leader_epoch;
        self.register_unless_stale(&partition, epoch)?;
        Ok(partition)
    }

    /// Adds a partition that was opened with this leader epoch to the manager, and closes the one that it replaces.
    fn register_unless_stale(&self, partition: &Arc<Partition>, epoch: i32) -> Result<(), LogError> {
        let id = partition.id();
        let mut partitions = self.partitions.write();
        // If the partition is already open with a higher epoch, the new opening is in a stale shard: another broker took
        // that over before the move, and this instance of it has not noticed yet.
        if partitions.get(&id).is_some_and(|other| other.leader_epoch() > epoch) {
            return Err(LogError::NotLeader);
        }

        let old_partition = partitions.insert(id, Arc::clone(partition));
        if let Some(old_partition) = old_partition {
            old_partition.close();
        }
        Ok(())
    }

    /// Seals partitions in `shard`, the source of their moves, and closes them. Returns a result for each move, once the
    /// seals are stored in the bucket. Repeating the call changes nothing.
    ///
    /// It need not wait for compaction or save the producers' state, because a shard stores that state with every append.
    pub async fn seal(&self, shard: &dyn ShardStore, moves: &[PartitionMove]) -> Vec<Result<(), StoreError>> {
        let on_sealed = |partition_move: &PartitionMove| self.release_sealed(shard, partition_move);
        shard.seal(moves, &on_sealed).await
    }

    /// Closes and forgets the partition that `shard` has sealed for this move.
    fn release_sealed(&self, shard: &dyn ShardStore, partition_move: &PartitionMove) {
        // A partition that a later move has brought back to this shard stays open.
        let removed_partition = self.remove_if(partition_move.id, |partition| {
            partition.placement_in(shard).is_some_and(|placement| placement.last_move < partition_move.number)
        });
        if let Some(partition) = removed_partition {
            partition.close();
        }
    }

    /// Closes and forgets those of these partitions that are open in this shard, without writing anything more.
    pub fn release_from(&self, shard: &dyn ShardStore, ids: &[PartitionId]) {
        for id in ids {
            if let Some(partition) = self.remove_if(*id, |partition| partition.placement_in(shard).is_some()) {
                partition.close();
            }
        }
    }

    /// Deletes all data of these partitions in this shard, including batches that they left behind when they moved away.
    /// Call it only for deleted topics.
    pub async fn delete_from(&self, shard: &dyn ShardStore, ids: &[PartitionId]) -> Result<(), LogError> {
        // All deletions run to their end, and the first error is returned.
        let deletions = stream::iter(ids.to_vec()).map(|id| self.delete_one_from(shard, id));
        let results: Vec<_> = deletions.buffer_unordered(PARTITIONS_SHARING_A_FLUSH).collect().await;
        for result in results {
            result?;
        }
        Ok(())
    }

    async fn delete_one_from(&self, shard: &dyn ShardStore, id: PartitionId) -> Result<(), StoreError> {
        let _opening = self.opening_lock(id).lock().await;
        if let Some(partition) = self.remove_if(id, |partition| partition.placement_in(shard).is_some()) {
            close_deleted(&partition).await;
        }
        shard.delete(id).await
    }

    /// Takes a partition out of the manager if it meets `condition`, and returns it. The caller closes it.
    fn remove_if(&self, id: PartitionId, condition: impl Fn(&Partition) -> bool) -> Option<Arc<Partition>> {
        let mut partitions = self.partitions.write();
        let partition = partitions.get(&id)?;
        if condition(partition) { partitions.remove(&id) } else { None }
    }
}
