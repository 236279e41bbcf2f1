//! Creating, opening, deleting and setting aside the partitions of a shard.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use lockgate_log::store::{
    LoadedLog, OpenPartition, PartitionId, PartitionOptions, PartitionStore, StateEntry, StoreError,
};
use lockgate_log::store::{PartitionMove, ShardStore};

use super::checkpoint::StoredState;
use super::context::ShardContext;
use super::keys::{self, PartitionNumber};
use super::moves::PartitionPlacement;
use super::partition::BucketPartition;
use super::partition_handle::BucketPartitionHandle;
use super::rows::{RowMoves, ShardRow};
use super::shard::Shard;
use super::writer::{WriteOp, WriteRoute};
use super::{rejected, unknown};

impl Shard {
    /// All partitions, without those that were sealed or set aside.
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.context.registry.read().by_id.keys().copied().collect()
    }

    /// All partitions with a row in this shard, also those that have moved away.
    pub fn stored_partitions(&self) -> Vec<PartitionId> {
        let partitions = self.context.registry.read();
        let ids = partitions.by_id.keys().chain(partitions.sealed.keys().map(|(id, _)| id));
        ids.copied().collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Whether the shard has only sealed rows of this partition.
    pub fn has_moved_away(&self, id: PartitionId) -> bool {
        let partitions = self.context.registry.read();
        !partitions.by_id.contains_key(&id) && partitions.rows_of(id).next().is_some()
    }

    pub(super) fn has(&self, id: PartitionId) -> bool {
        self.context.registry.read().rows_of(id).next().is_some()
    }

    /// The newest row of a partition, which may be sealed.
    fn partition(&self, id: PartitionId) -> Result<Arc<BucketPartition>, StoreError> {
        self.context.check_usable()?;
        self.context.registry.read().rows_of(id).next_back().cloned().ok_or(StoreError::NotFound)
    }

    pub(crate) async fn create(&self, id: PartitionId, options: &PartitionOptions) -> Result<(), StoreError> {
        self.context.check_usable()?;
        let created = {
            let mut partitions = self.context.registry.write();
            // A partition that has moved away exists too: the caller's catalog may be older than the move.
            if partitions.rows_of(id).next().is_some() {
                return Err(rejected("the partition exists"));
            }

            let number: PartitionNumber = partitions.next_number;
            let next_number =
                number.checked_add(1).ok_or_else(|| rejected("the shard has no unused partition numbers"))?;
            let (partition, rows) = BucketPartition::create(number, id, options, self.context.clock.now_ms());
            let mut ops = vec![WriteOp::Put(keys::shard(), ShardRow { next_number }.encode())];
            ops.extend(rows);

            // A partition that is being deleted or was set aside still has a number, but no id. Its removal may have bypassed the
            // journal, and a recovery must not end up with two partitions of the same id.
            let has_removals = partitions.by_number.len() > partitions.by_id.len() + partitions.sealed.len();
            let route = if has_removals { WriteRoute::Withheld } else { WriteRoute::Journal };
            // The write is sent under the lock, so that the last stored number is the highest one.
            let created = self.context.write_durably(ops, route)?;

            let partition = Arc::new(partition);
            partitions.next_number = next_number;
            partitions.by_number.insert(number, partition.clone());
            partitions.by_id.insert(id, partition);
            created
        };
        created.await
    }

    pub(crate) async fn open_partition(
        &self,
        id: PartitionId,
        options: PartitionOptions,
        placement: PartitionPlacement,
    ) -> Result<OpenPartition, StoreError> {
        if self.context.is_ending() {
            return Err(StoreError::NotOwner(Arc::from("its shard is released")));
        }

        let partition = self.partition(id)?;
        let made_by = {
            let log = partition.log.lock();
            log.check_unsealed()?;
            log.moves.made_by
        };
        if made_by != placement.last_move {
            let reason = format!("shard {} has it from move {made_by}, not {}", self.number(), placement.last_move);
            return Err(StoreError::NotOwner(reason.into()));
        }

        let leader_epoch = self.epoch().checked_add(placement.epoch_offset).filter(|epoch| *epoch >= 0);
        let leader_epoch = leader_epoch.ok_or_else(|| rejected("the partition's leader epoch is out of range"))?;
        partition.check_undamaged()?;
        if options.may_be_compacted {
            // An earlier owner or handle may have ended before the sweep learned of a replacement.
            self.context.objects.sweep.add_replacement(partition.number, 0..i64::MAX);
        }

        let generation;
        let has_writes;
        let is_new;
        {
            let mut log = partition.log.lock();
            generation = log.start_opening(options)?;
            has_writes = log.has_writes();
            is_new = std::mem::take(&mut log.is_new);
        }

        // Appends of the earlier handle become durable first, so that the returned end is durable.
        if has_writes || !partition.is_move_durable(made_by) {
            self.context.wait_durable().await?;
        }
        let handle = BucketPartitionHandle::new(self.context.clone(), partition, generation);
        let state = if is_new { Ok(Vec::new()) } else { self.preloaded.take_or_read(&handle, has_writes).await };
        let state = self.context.health.state_read(handle.partition.number, state)?;

        let loaded = {
            let mut log = handle.partition.log.lock();
            log.finish_opening(generation)?;
            log.stored_state = StoredState::of(&state);
            // Nothing has to be replayed: every append stores its changes of state together with its batch.
            LoadedLog {
                log_start: log.log_start,
                end: log.end(),
                leader_epoch,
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

    /// Deletes a partition that has never moved. Moved ones are refused, because a caller that is unaware of shards could mistake
    /// a move for a deletion.
    pub(super) async fn delete(&self, id: PartitionId) -> Result<(), StoreError> {
        let partition = self.partition(id)?;
        check_never_moved(partition.log.lock().moves)?;
        self.context.delete_row(&partition, RowMoves::default()).await
    }

    /// Deletes all rows of a partition whose topic was deleted, and so ends its loans.
    pub(crate) async fn delete_with_loans(&self, id: PartitionId) -> Result<(), StoreError> {
        loop {
            self.context.check_usable()?;
            // The oldest row is deleted first, because the newest one refuses stale imports.
            let Some(partition) = self.context.registry.read().rows_of(id).next().cloned() else { return Ok(()) };
            let moves = partition.log.lock().moves;
            self.context.delete_row(&partition, moves).await?;
        }
    }

    /// Keeps all data of a partition under its number, but removes its id.
    pub(super) async fn set_aside(&self, id: PartitionId) -> Result<String, StoreError> {
        let partition = self.partition(id)?;
        let stored = {
            let mut partitions = self.context.registry.write();
            let mut log = partition.log.lock();
            check_never_moved(log.moves)?;
            log.invalidate_handle("the partition was set aside");
            let aside = true;
            let stored = self.context.write_durably(vec![partition.put_op(&log, aside)], log.next_route())?;
            partitions.remove_id(id, partition.number);
            stored
        };
        stored.await?;
        Ok(format!("shard {}, partition number {}", self.number(), partition.number))
    }
}

fn check_never_moved(moves: RowMoves) -> Result<(), StoreError> {
    match moves.last() {
        0 => Ok(()),
        number => Err(rejected(format_args!("the partition took part in move {number}, and is kept with its topic"))),
    }
}

impl ShardContext {
    /// Deletes headers and state of a partition, unless a move has changed its row from `moves`. Its batches are deleted by
    /// [`super::retention`].
    pub(super) async fn delete_row(&self, partition: &BucketPartition, moves: RowMoves) -> Result<(), StoreError> {
        let number = partition.number;
        let generation = partition.log.lock().invalidate_handle("the partition was deleted");
        self.wait_readable().await?;
        let state = self.read_state(number, &[], usize::MAX).await?.entries;

        let deleted = {
            let mut partitions = self.registry.write();
            let mut log = partition.log.lock();
            if !log.is_current(generation) || log.moves.last() != moves.last() {
                return Err(unknown("the partition was opened or sealed while it was being deleted"));
            }

            let mut ops = vec![WriteOp::Delete(keys::partition(number))];
            ops.extend(log.segments.iter().map(|segment| WriteOp::Delete(keys::segment(number, segment.start))));
            ops.extend(state.iter().map(|(key, _)| WriteOp::Delete(keys::state(number, key))));
            let deleted = self.write_durably(ops, log.next_route())?;
            partitions.remove_id(partition.id, number);
            deleted
        };
        deleted.await?;

        // From now on compaction may drop the batches.
        self.registry.write().by_number.remove(&number);
        Ok(())
    }
}

impl ShardStore for Shard {
    fn number(&self) -> u32 {
        self.number()
    }

    fn create(&self, id: PartitionId, options: PartitionOptions) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.create(id, &options).await })
    }

    fn open(
        &self,
        id: PartitionId,
        options: PartitionOptions,
        placement: PartitionPlacement,
    ) -> BoxFuture<'_, Result<OpenPartition, StoreError>> {
        Box::pin(async move {
            match self.open_partition(id, options, placement).await {
                // The partition is not offline: the shard's next owner opens it.
                Err(StoreError::Unknown(reason)) if self.is_ending() => Err(StoreError::NotOwner(reason)),
                opened => opened,
            }
        })
    }

    fn seal<'a>(
        &'a self,
        moves: &'a [PartitionMove],
        release: &'a (dyn Fn(&PartitionMove) + Sync),
    ) -> BoxFuture<'a, Vec<Result<(), StoreError>>> {
        Box::pin(self.seal(moves, release))
    }

    fn delete(&self, id: PartitionId) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.delete_with_loans(id))
    }
}
