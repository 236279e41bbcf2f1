//! Stores partitions in a bucket of an object store, grouped into [`Shard`]s.
//!
//! ```text
//! <url>/shards/<n>/         shard n; `keys` describes its content
//! <url>/shards/<n>/records/ its batches that are stored outside SlateDB, see `objects`
//! <url>/floors/<n>          how far it was written, to detect lost objects, see `floor`
//! <url>/private/points/<id> a state to which the cluster can be restored, see `backup`
//! <url>/probe/<id>          short-lived test objects of `probe`
//! ```
//!
//! [`BucketStore`] has the shards that this broker owns. The cluster adds and removes them with [`BucketStore::insert`] and
//! [`BucketStore::remove`]. [`ShardPlacement`] says which shard a partition is in.

mod acknowledger;
mod backup;
mod check;
mod checkpoint;
pub mod clock;
mod cold;
mod committer;
mod context;
mod create_if_absent;
mod database_store;
mod floor;
mod flusher;
mod gaps;
mod integrity;
mod journal;
mod keys;
mod lifecycle;
pub mod limits;
mod listing;
mod load;
mod memory;
mod merges;
mod moves;
mod object_reads;
mod objects;
mod opening;
mod partition;
mod partition_handle;
mod preload;
pub mod probe;
mod progress;
mod proof;
mod reading;
mod registry;
mod repair;
mod replace;
pub mod requests;
mod restore_guard;
mod retention;
mod rows;
mod settings;
mod shard;
mod stats;
mod tail;
mod throttle;
mod validation;
mod writer;

#[cfg(test)]
mod simulation;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::sync::{Arc, OnceLock, Weak};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::RwLock;

pub use self::backup::{
    CA_KEY, PartitionEnd, PartitionReader, PointPartition, PointReader, PointStore, Restore, RestoreOutcome,
    RestorePoint, RestoreTarget, ShardHold, Transfers, check_no_restore, check_start, has_lost_catalog, is_emptied,
    last_restore,
};
pub use self::check::{Fault, PartitionOffsets, Scope, ShardReport, check, check_scope, read_catalog_batches};
pub use self::cold::ColdReads;
pub use self::cold::filter::fuzz_offset_filter;
pub use self::journal::{
    AcceptedLoss, JournalReader, RecoveredJournal, SKIPPED_OFFSETS, ShardJournal, StoredJournalRow, fuzz_journal_write,
    pack_write, read_stored_journal_row, unpack_write,
};
pub use self::memory::BrokerMemory;
pub use self::merges::BrokerMerges;
pub use self::moves::loans::LoanUsage;
pub use self::moves::messages::fuzz_shard_messages;
pub use self::moves::{MoveNumber, PartitionMove, PartitionPlacement, RemoteShards};
pub use self::objects::layout::fuzz_object_layout;
pub use self::objects::sweep::DataObjectUsage;
pub use self::repair::skip::{CreatedPartition, OffsetSkip};
pub use self::repair::{RepairedShard, repair};
pub use self::restore_guard::guard_against_restores;
pub use self::settings::{BucketSettings, ShardEnvironment};
pub use self::shard::{Shard, stored_epoch};
pub use self::stats::WriteStats;
use lockgate_log::store::{
    OpenPartition, PartitionId, PartitionOptions, StorageSpace, Store, StoreError, rejected, unknown,
};

fn corrupt(text: impl Display) -> StoreError {
    StoreError::Corrupt(text.to_string().into())
}

/// Which shard a partition is in. It changes when a move of the partition has finished.
pub trait ShardPlacement: Send + Sync + 'static {
    /// The partition's shard, or `None` for an unknown partition.
    fn shard_of(&self, id: PartitionId) -> Option<u32>;
}

impl<F: Fn(PartitionId) -> Option<u32> + Send + Sync + 'static> ShardPlacement for F {
    fn shard_of(&self, id: PartitionId) -> Option<u32> {
        self(id)
    }
}

/// The shards that this broker owns, as one store.
pub struct BucketStore {
    placement: Arc<dyn ShardPlacement>,
    shards: RwLock<BTreeMap<u32, Arc<Shard>>>,
    remote: OnceLock<Arc<dyn RemoteShards>>,
    flush_observer: OnceLock<memory::FlushObserver>,
    /// A reference to this store. Each shard gets it, in order to reach the other shards.
    this: Weak<Self>,
}

impl BucketStore {
    pub fn new(placement: Arc<dyn ShardPlacement>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            placement,
            shards: RwLock::default(),
            remote: OnceLock::new(),
            flush_observer: OnceLock::new(),
            this: this.clone(),
        })
    }

    /// Sets how the shards of other brokers are reached. Has an effect only once.
    pub fn set_remote_shards(&self, remote: Arc<dyn RemoteShards>) {
        _ = self.remote.set(remote);
    }

    /// Reports how long records wait for the bucket, in the shards that are inserted from now on. Has an effect only once.
    pub fn observe_flushes(&self, observer: impl Fn(std::time::Duration) + Send + Sync + 'static) {
        _ = self.flush_observer.set(Arc::new(observer));
    }

    /// Makes the partitions of a shard available. Returns the replaced shard with the same number, which the caller closes.
    pub fn insert(&self, shard: Arc<Shard>) -> Option<Arc<Shard>> {
        shard.context.moves.attach(self.this.clone());
        if let Some(observer) = self.flush_observer.get() {
            _ = shard.context.memory.flush_observer.set(observer.clone());
        }
        self.shards.write().insert(shard.number(), shard)
    }

    /// Makes the partitions of a shard unavailable. Those that are already open work until the shard is closed.
    pub fn remove(&self, number: u32) -> Option<Arc<Shard>> {
        self.shards.write().remove(&number)
    }

    pub fn shard(&self, number: u32) -> Option<Arc<Shard>> {
        self.shards.read().get(&number).cloned()
    }

    pub fn shards(&self) -> Vec<Arc<Shard>> {
        self.shards.read().values().cloned().collect()
    }

    fn shard_of(&self, id: PartitionId) -> Result<Arc<Shard>, StoreError> {
        let number = self.placement.shard_of(id).ok_or(StoreError::NotFound)?;
        self.shard(number).ok_or_else(|| StoreError::NotOwner(Arc::from(format!("shard {number} is not open here"))))
    }
}

impl Store for BucketStore {
    fn create(&self, id: PartitionId, options: PartitionOptions) -> BoxFuture<'_, Result<(), StoreError>> {
        async move { self.shard_of(id)?.create(id, &options).await }.boxed()
    }

    fn open(&self, id: PartitionId, options: PartitionOptions) -> BoxFuture<'_, Result<OpenPartition, StoreError>> {
        async move { self.shard_of(id)?.open_partition(id, options, PartitionPlacement::default()).await }.boxed()
    }

    fn immovable(&self, ids: Vec<PartitionId>) -> BoxFuture<'_, HashMap<PartitionId, String>> {
        self.ask_for_damage(ids).boxed()
    }

    /// All brokers use the same bucket, so partitions can move between them.
    fn is_shared(&self) -> bool {
        true
    }

    /// Lists only the partitions in shards of this broker.
    fn list(&self) -> BoxFuture<'_, Result<Vec<PartitionId>, StoreError>> {
        async move { Ok(self.shards().iter().flat_map(|shard| shard.partitions()).collect()) }.boxed()
    }

    fn delete(&self, id: PartitionId) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            // The placement may no longer know a partition whose topic was deleted, so the open shards are searched first.
            let shard_with_partition = self.shards().into_iter().find(|shard| shard.has(id));
            let shard = match shard_with_partition {
                Some(shard) => shard,
                None => self.shard_of(id)?,
            };
            shard.delete(id).await
        }
        .boxed()
    }

    fn set_aside(&self, id: PartitionId) -> BoxFuture<'_, Result<String, StoreError>> {
        async move { self.shard_of(id)?.set_aside(id).await }.boxed()
    }

    fn space(&self) -> StorageSpace {
        StorageSpace { free: i64::MAX as u64, total: i64::MAX as u64 }
    }

    fn close(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            let shards = std::mem::take(&mut *self.shards.write());
            let results = join_all(shards.values().map(|shard| shard.close())).await;
            results.into_iter().collect()
        }
        .boxed()
    }
}
