//! Creating, opening, deleting and setting aside the partitions of a shard.

use std::sync::Arc;

use super::keys::{self, PartitionNumber};
use super::partition::BucketPartition;
use super::partition_handle::BucketPartitionHandle;
use super::rows::ShardRow;
use super::shard::Shard;
use super::writer::{WriteOp, WriteRoute};
use super::{rejected, unknown};
use crate::store::{LoadedLog, OpenPartition, PartitionId, PartitionOptions, PartitionStore, StateEntry, StoreError};

impl Shard {
    /// All partitions, without those that were set aside.
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.context.registry.read().by_id.keys().copied().collect()
    }

    pub(super) fn has(&self, id: PartitionId) -> bool {
        self.context.registry.read().by_id.contains_key(&id)
    }

    fn partition(&self, id: PartitionId) -> Result<Arc<BucketPartition>, StoreError> {
        self.context.check_usable()?;
        self.context.registry.read().by_id.get(&id).cloned().ok_or(StoreError::NotFound)
    }

    pub(super) async fn create(&self, id: PartitionId, options: &PartitionOptions) -> Result<(), StoreError> {
        self.context.check_usable()?;
        let created = {
            let mut partitions = self.context.registry.write();
            if partitions.by_id.contains_key(&id) {
                return Err(rejected("the partition exists"));
            }
            let number: PartitionNumber = partitions.next_number;
            let next_number =
                number.checked_add(1).ok_or_else(|| rejected("the shard has no unused partition numbers"))?;
            let (partition, rows) = BucketPartition::create(number, id, options, self.context.clock.now_ms());
            let mut ops = vec![WriteOp::Put(keys::shard(), ShardRow { next_number }.encode())];
            ops.extend(rows);
            // The journal may lack the removal of a partition with the same id, and must not restore both.
            let has_removals = partitions.by_number.len() > partitions.by_id.len();
            let route = if has_removals { WriteRoute::Withheld } else { WriteRoute::Journal };
            // Sent under the lock, so that the last stored number is the highest one.
            let created = self.context.write_durably(ops, route)?;
            let partition = Arc::new(partition);
            partitions.next_number = next_number;
            partitions.by_number.insert(number, partition.clone());
            partitions.by_id.insert(id, partition);
            created
        };
        created.await
    }

    pub(super) async fn open_partition(
        &self,
        id: PartitionId,
        options: PartitionOptions,
    ) -> Result<OpenPartition, StoreError> {
        if self.context.is_ending() {
            return Err(StoreError::NotOwner(Arc::from("its shard is released")));
        }
        let partition = self.partition(id)?;
        partition.check_undamaged()?;
        if options.may_be_compacted {
            // An earlier owner or handle may have ended before the sweep learned of a replacement.
            self.context.objects.sweep.add_replacement(partition.number, 0..i64::MAX);
        }
        let (generation, has_writes) = {
            let mut log = partition.log.lock();
            (log.start_opening(options), log.has_writes())
        };
        // Appends of the earlier handle become durable first, so that the returned end is durable.
        if has_writes {
            self.context.wait_durable().await?;
        }
        let handle = BucketPartitionHandle::new(self.context.clone(), partition, generation);
        let state = self.preloaded.take_or_read(&handle, has_writes).await?;
        let loaded = {
            let mut log = handle.partition.log.lock();
            log.finish_opening(generation)?;
            // Nothing has to be replayed: every append stores its changes of state together with its batch.
            LoadedLog {
                log_start: log.log_start,
                end: log.end(),
                leader_epoch: self.context.epoch,
                state: state
                    .into_iter()
                    .filter(|(_, row)| !row.value.is_empty())
                    .map(|(key, row)| StateEntry { key, value: row.value })
                    .collect(),
                state_end: log.end(),
            }
        };
        // The shard may have failed before the handle became usable; then the handle was not ended with the others.
        if let Err(error) = self.context.check_usable() {
            handle.partition.fail(&Arc::from(error.to_string()));
            return Err(error);
        }
        Ok((Arc::new(handle) as Arc<dyn PartitionStore>, loaded))
    }

    /// Deletes headers and state of a partition. Its batches are deleted by [`super::retention`].
    pub(super) async fn delete(&self, id: PartitionId) -> Result<(), StoreError> {
        let partition = self.partition(id)?;
        let number = partition.number;
        let generation = partition.log.lock().invalidate_handle("the partition was deleted");
        self.context.wait_readable().await?;
        let handle = BucketPartitionHandle::new(self.context.clone(), partition.clone(), generation);
        let state = handle.read_state().await?;
        let deleted = {
            let mut partitions = self.context.registry.write();
            let mut log = partition.log.lock();
            if !log.is_current(generation) {
                return Err(unknown("the partition was opened while it was being deleted"));
            }
            let mut ops = vec![WriteOp::Delete(keys::partition(number))];
            ops.extend(log.segments.iter().map(|segment| WriteOp::Delete(keys::segment(number, segment.start))));
            ops.extend(state.iter().map(|(key, _)| WriteOp::Delete(keys::state(number, key))));
            let deleted = self.context.write_durably(ops, log.next_route())?;
            partitions.remove_id(id, number);
            deleted
        };
        deleted.await?;
        // From now on compaction may drop the batches.
        self.context.registry.write().by_number.remove(&number);
        Ok(())
    }

    /// Keeps all data of a partition under its number, but removes its id.
    pub(super) async fn set_aside(&self, id: PartitionId) -> Result<String, StoreError> {
        let partition = self.partition(id)?;
        let stored = {
            let mut partitions = self.context.registry.write();
            let mut log = partition.log.lock();
            log.invalidate_handle("the partition was set aside");
            let stored = self.context.write_durably(vec![partition.put_op(true, log.log_start)], log.next_route())?;
            partitions.remove_id(id, partition.number);
            stored
        };
        stored.await?;
        Ok(format!("shard {}, partition number {}", self.number(), partition.number))
    }
}
