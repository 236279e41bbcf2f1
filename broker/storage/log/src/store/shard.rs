//! What the log needs from a store whose partitions move between shards.

use futures_util::future::BoxFuture;

use super::{OpenPartition, PartitionId, PartitionOptions, StoreError};

/// Counts the moves of a partition from 1.
pub type MoveNumber = u32;

/// A move that the catalog has stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionMove {
    pub id: PartitionId,
    pub number: MoveNumber,
    pub source: u32,
    pub target: u32,
}

/// What the catalog says about a partition in its shard. The default is for one that has never moved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionPlacement {
    /// The partition's last finished move.
    pub last_move: MoveNumber,
    /// The partition's leader epoch is that of the shard plus this.
    pub epoch_offset: i32,
}

/// One opening of a shard.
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

    /// Calls `release` for each partition that takes no more appends. Returns a result for each move, when the seals are durable.
    fn seal<'a>(
        &'a self,
        moves: &'a [PartitionMove],
        release: &'a (dyn Fn(&PartitionMove) + Sync),
    ) -> BoxFuture<'a, Vec<Result<(), StoreError>>>;

    /// Deletes all rows and loans of the partition.
    fn delete(&self, id: PartitionId) -> BoxFuture<'_, Result<(), StoreError>>;
}
