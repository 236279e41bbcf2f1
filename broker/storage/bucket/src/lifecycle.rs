//! Creates, opens and deletes the partitions of a shard.
//!
//! A partition's row links its [`PartitionNumber`] to its [`PartitionId`]. In memory, each row is a [`BucketPartition`]
//! in the shard's registry, in one of three states:
//!
//! | state | meaning | registry maps that have it |
//! | --- | --- | --- |
//! | active | The partition is in this shard, and can be opened. | `by_number`, `by_id` |
//! | sealed | It has moved to another shard, which still reads its old batches from here. | `by_number`, `sealed` |
//! | set aside | Its data is kept, but its id no longer leads to it. | `by_number` |
//!
//! A partition that moves away and back gets a new row. So an id can have several sealed rows, and at most one active row, which is
//! the newest. Moves are numbered from 1 on; see [`super::moves`].
//!
//! Each change updates the registry and queues its write under the registry's lock. It waits for the bucket after
//! releasing the lock.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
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
use super::registry::ShardPartitions;
use super::rows::{RowMoves, ShardRow, StateRow};
use super::shard::Shard;
use super::writer::{WriteOp, WriteRoute};
use super::{rejected, unknown};

/// An opening that has invalidated the partition's previous handle.
struct Opening {
    /// The generation of the new handle.
    generation: u64,
    /// Whether anything was written for the partition since the shard was opened.
    has_writes: bool,
    /// Such a partition has no stored state.
    is_created_and_unopened: bool,
}

impl Shard {
    /// The partitions with an active row.
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.context.registry.read().by_id.keys().copied().collect()
    }

    /// The partitions with an active or a sealed row.
    pub fn stored_partitions(&self) -> Vec<PartitionId> {
        let registry = self.context.registry.read();
        let mut ids: BTreeSet<_> = registry.by_id.keys().copied().collect();
        ids.extend(registry.sealed.keys().map(|(id, _number)| *id));
        ids.into_iter().collect()
    }

    /// Whether the shard has only sealed rows of this partition.
    pub fn has_moved_away(&self, id: PartitionId) -> bool {
        let registry = self.context.registry.read();
        registry.has_row(id) && !registry.by_id.contains_key(&id)
    }

    /// Whether the partition has an active or a sealed row.
    pub(super) fn has(&self, id: PartitionId) -> bool {
        self.context.registry.read().has_row(id)
    }

    /// The newest row of a partition, which may be sealed.
    fn partition(&self, id: PartitionId) -> Result<Arc<BucketPartition>, StoreError> {
        self.context.check_usable()?;
        self.context.registry.read().rows_of(id).next_back().cloned().ok_or(StoreError::NotFound)
    }

    /// Creates an empty partition, and returns when it is stored in the bucket.
    pub(crate) async fn create(&self, id: PartitionId, options: &PartitionOptions) -> Result<(), StoreError> {
        self.context.check_usable()?;

        let durable_write = {
            let mut registry = self.context.registry.write();
            // A sealed row counts too. A caller whose catalog is older than the move must not create a second copy of the partition.
            if registry.has_row(id) {
                return Err(rejected("the partition exists"));
            }

            let number: PartitionNumber = registry.next_number;
            let next_number =
                number.checked_add(1).ok_or_else(|| rejected("the shard has no unused partition numbers"))?;
            let (partition, partition_ops) = BucketPartition::create(number, id, options, self.context.clock.now_ms());
            let mut ops = vec![WriteOp::Put(keys::shard(), ShardRow { next_number }.encode())];
            ops.extend(partition_ops);

            // The write is queued under the lock, so that concurrent creations store `next_number` in ascending order.
            let durable_write = self.context.write_durably(ops, creation_route(&registry))?;

            let partition = Arc::new(partition);
            registry.next_number = next_number;
            registry.by_number.insert(number, partition.clone());
            registry.by_id.insert(id, partition);
            durable_write
        };
        durable_write.await
    }

    /// Invalidates the partition's previous handle. Returns a new one, with the log's offsets and state.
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
        self.check_placement(&partition, &placement)?;
        let leader_epoch = self.partition_leader_epoch(&placement)?;
        partition.check_undamaged()?;

        if options.may_be_compacted {
            // Log compaction tells the sweep which offsets it has replaced, but an earlier owner or handle may have
            // ended before doing so. So the sweep examines all offsets once.
            let all_offsets = 0..i64::MAX;
            self.context.objects.sweep.add_replacement(partition.number, all_offsets);
        }

        let opening = Opening::start(&partition, options)?;
        // The returned end offset has to be durable. So wait for earlier appends, and for the move that brought the partition here.
        if opening.has_writes || !partition.is_move_durable(placement.last_move) {
            self.context.wait_durable().await?;
        }

        let handle = BucketPartitionHandle::new(self.context.clone(), partition, opening.generation);
        let state = self.load_partition_state(&handle, &opening).await?;
        let loaded_log = opening.finish(&handle.partition, state, leader_epoch)?;

        // A shard that fails marks all its partitions as failed. If that happened during this opening, `finish` has just cleared the
        // mark, so it is set again.
        if let Err(error) = self.context.check_usable() {
            handle.partition.fail(&Arc::from(error.to_string()));
            return Err(error);
        }
        Ok((Arc::new(handle) as Arc<dyn PartitionStore>, loaded_log))
    }

    /// Fails unless the row is active, and was created by the move that the caller knows as the partition's last one.
    fn check_placement(&self, partition: &BucketPartition, placement: &PartitionPlacement) -> Result<(), StoreError> {
        let creating_move = {
            let log = partition.log.lock();
            log.check_unsealed()?;
            log.moves.creating_move
        };
        if creating_move != placement.last_move {
            let reason =
                format!("shard {} has it from move {creating_move}, not {}", self.number(), placement.last_move);
            return Err(StoreError::NotOwner(reason.into()));
        }
        Ok(())
    }

    /// The shard's epoch, which rises with each owner, plus a correction that the partition has got from its moves between shards.
    fn partition_leader_epoch(&self, placement: &PartitionPlacement) -> Result<i32, StoreError> {
        match self.epoch().checked_add(placement.epoch_offset) {
            Some(epoch) if epoch >= 0 => Ok(epoch),
            Some(_) | None => Err(rejected("the partition's leader epoch is out of range")),
        }
    }

    /// Loads the partition's stored state, such as its producers' sequence numbers, and reports the result to the shard's health.
    async fn load_partition_state(
        &self,
        handle: &BucketPartitionHandle,
        opening: &Opening,
    ) -> Result<Vec<(Bytes, StateRow)>, StoreError> {
        let result = if opening.is_created_and_unopened {
            Ok(Vec::new())
        } else {
            self.preloaded.take_or_read(handle, opening.has_writes).await
        };
        // This turns `Corrupt` into `Rejected`, so that the opening is retried.
        self.context.health.note_state_read(handle.partition.number, result)
    }

    /// Deletes a partition that has never moved. Moved ones are refused, because a caller that is unaware of shards could mistake
    /// a move for a deletion.
    pub(super) async fn delete(&self, id: PartitionId) -> Result<(), StoreError> {
        let partition = self.partition(id)?;
        check_never_moved(partition.log.lock().moves)?;
        let never_moved = RowMoves::default();
        self.context.delete_row(&partition, never_moved).await
    }

    /// Deletes all rows of a partition whose topic was deleted. That also frees its loans: the batches of its sealed rows.
    pub(crate) async fn delete_with_loans(&self, id: PartitionId) -> Result<(), StoreError> {
        loop {
            self.context.check_usable()?;
            // The newest row is deleted last. As long as it exists, a delayed request of an old move cannot bring the partition back.
            let oldest_row = self.context.registry.read().rows_of(id).next().cloned();
            let Some(partition) = oldest_row else { return Ok(()) };
            let moves = partition.log.lock().moves;
            self.context.delete_row(&partition, moves).await?;
        }
    }

    /// Keeps all data of a partition under its number, but removes its id. Returns a text that says where the data is.
    pub(super) async fn set_aside(&self, id: PartitionId) -> Result<String, StoreError> {
        let partition = self.partition(id)?;
        let durable_write = {
            let mut registry = self.context.registry.write();
            let mut log = partition.log.lock();
            check_never_moved(log.moves)?;
            log.invalidate_handle("the partition was set aside");

            let ops = vec![partition.set_aside_op(&log)];
            let durable_write = self.context.write_durably(ops, log.next_route())?;
            registry.remove_id(id, partition.number);
            durable_write
        };
        durable_write.await?;
        Ok(format!("shard {}, partition number {}", self.number(), partition.number))
    }
}

impl Opening {
    fn start(partition: &BucketPartition, options: PartitionOptions) -> Result<Self, StoreError> {
        let mut log = partition.log.lock();
        let generation = log.start_opening(options)?;
        let opening =
            Self { generation, has_writes: log.has_writes(), is_created_and_unopened: log.is_created_and_unopened };
        log.is_created_and_unopened = false;
        Ok(opening)
    }

    /// Makes the new handle usable. Fails if the partition was sealed meanwhile, or has a newer generation.
    fn finish(
        self,
        partition: &BucketPartition,
        state: Vec<(Bytes, StateRow)>,
        leader_epoch: i32,
    ) -> Result<LoadedLog, StoreError> {
        let mut log = partition.log.lock();
        log.finish_opening(self.generation)?;
        log.stored_state = StoredState::of(&state);

        let entries = state
            .into_iter()
            .filter(|(_, entry)| !entry.value.is_empty())
            .map(|(key, entry)| StateEntry { key, value: entry.value })
            .collect();
        // The state is up to date at the log end, because every append stores its changes of state together with its batch.
        let end = log.end();
        Ok(LoadedLog { log_start: log.log_start, end, leader_epoch, state: entries, state_end: end })
    }
}

/// Decides whether the journal may get the creation of a partition.
///
/// The write that deleted or set aside an earlier partition of the same id may have bypassed the journal. A recovery from the journal
/// would then repeat the creation without that removal, and find the id twice. So the creation is withheld from the journal while
/// any partition is being deleted or is set aside.
fn creation_route(registry: &ShardPartitions) -> WriteRoute {
    let active_and_sealed_rows = registry.by_id.len() + registry.sealed.len();
    let has_removed_rows = registry.by_number.len() > active_and_sealed_rows;
    if has_removed_rows { WriteRoute::Withheld } else { WriteRoute::Journal }
}

fn check_never_moved(moves: RowMoves) -> Result<(), StoreError> {
    match moves.last() {
        0 => Ok(()),
        number => Err(rejected(format_args!("the partition took part in move {number}, and is kept with its topic"))),
    }
}

impl ShardContext {
    /// Deletes a partition's row, its list of segments and its state. Its batches are deleted later, by [`super::retention`].
    ///
    /// `expected_moves` are the row's moves as the caller saw them. The deletion fails if a move has sealed the row since.
    pub(super) async fn delete_row(
        &self,
        partition: &BucketPartition,
        expected_moves: RowMoves,
    ) -> Result<(), StoreError> {
        let number = partition.number;
        let generation = partition.log.lock().invalidate_handle("the partition was deleted");

        // The state is deleted key by key, so the scan has to see the keys of all earlier appends.
        self.wait_readable().await?;
        let state = self.read_whole_state(number).await?;

        let durable_write = {
            let mut registry = self.registry.write();
            let mut log = partition.log.lock();
            let is_unchanged = log.is_current(generation) && log.moves.last() == expected_moves.last();
            if !is_unchanged {
                return Err(unknown("the partition was opened or sealed while it was being deleted"));
            }

            let mut ops = vec![WriteOp::Delete(keys::partition(number))];
            ops.extend(log.segments.iter().map(|segment| WriteOp::Delete(keys::segment(number, segment.start))));
            ops.extend(state.iter().map(|(key, _)| WriteOp::Delete(keys::state(number, key))));
            let durable_write = self.write_durably(ops, log.next_route())?;
            registry.remove_id(partition.id, number);
            durable_write
        };
        durable_write.await?;

        // SlateDB's merges drop the batches of numbers that the registry lacks. So the number is removed only after the deletion is durable.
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
                // The shard has failed or is being handed over. `NotOwner` tells the caller to leave the partition to the next owner, and not
                // to treat it as offline.
                Err(StoreError::Unknown(reason)) if self.is_ending() => Err(StoreError::NotOwner(reason)),
                result => result,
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
