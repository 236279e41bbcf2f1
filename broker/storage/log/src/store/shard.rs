//! The interface between the log and a store whose partitions move between shards.
//!
//! In a move, the source shard *seals* the partition: it accepts no more appends for it.

use futures_util::future::BoxFuture;

use super::{OpenPartition, PartitionId, PartitionOptions, StoreError};

/// Counts the moves of a partition from 1.
pub type MoveNumber = u32;

/// A move that the catalog has stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionMove {
    pub id: PartitionId,
    pub number: MoveNumber,
    /// The number of the shard that the partition leaves.
    pub source: u32,
    /// The number of the shard that the partition moves to.
    pub target: u32,
}

/// What the catalog says about a partition in its shard. The default is for one that has never moved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionPlacement {
    /// The partition's last finished move, or 0 if it has never moved.
    pub last_move: MoveNumber,
    /// The partition's leader epoch is that of the shard plus this.
    pub epoch_offset: i32,
}

/// An open shard. A shard that is reopened is another instance.
pub trait ShardStore: Send + Sync + 'static {
    fn number(&self) -> u32;

    /// Creates an empty partition. Fails with `Rejected` if it exists, or has moved away.
    fn create(&self, id: PartitionId, options: PartitionOptions) -> BoxFuture<'_, Result<(), StoreError>>;

    fn open(
        &self,
        id: PartitionId,
        options: PartitionOptions,
        placement: PartitionPlacement,
    ) -> BoxFuture<'_, Result<OpenPartition, StoreError>>;

    /// Seals the partitions of `moves`, and calls `release` for each one once it accepts no more appends. Returns a
    /// result for each move, when the seals are durable.
    fn seal<'a>(
        &'a self,
        moves: &'a [PartitionMove],
        release: &'a (dyn Fn(&PartitionMove) + Sync),
    ) -> BoxFuture<'a, Vec<Result<(), StoreError>>>;

    /// Deletes all data of the partition in this shard, including batches that it left behind when it moved away.
    fn delete(&self, id: PartitionId) -> BoxFuture<'_, Result<(), StoreError>>;
}
