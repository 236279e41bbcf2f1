//! The broker's partitions: opens, finds, configures, deletes and closes them.
//!
//! [`LogManager`] owns every [`Partition`]; no partition is ever open twice.
//!
//! A *stray* is a stored partition that the catalog does not list. To *set it aside* is to take it out of the store while
//! keeping its data.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream;
use lockgate_common::clock::Clock;
use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use super::LogError;
use super::config::LogConfig;
use super::limits::PARTITIONS_SHARING_A_FLUSH;
use super::partition::{Partition, partition_options};
use super::shards::ShardLocation;
use crate::store::{PartitionId, StorageSpace, Store, StoreError};

/// Partitions that are opened, deleted or closed at the same time: enough to keep a disk busy, and few enough to bound
/// the memory of their read buffers.
const MAX_CONCURRENT_PARTITIONS: usize = 16;

/// Partitions share their opening locks by hash. On a bucket, such a lock is held for a whole flush, so there are enough
/// locks that two partitions of one flush rarely share one.
const OPENING_LOCKS_ON_BUCKET: usize = 16 * PARTITIONS_SHARING_A_FLUSH;

/// At shutdown, a partition gets no checkpoint if at most this many bytes follow its last one. Even on a slow disk,
/// replaying them at the next start takes no longer than writing a checkpoint.
const MAX_REPLAY_BYTES_AT_START: u64 = 128 << 10;

/// What to do if the thing to open, such as a partition, does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfMissing {
    Create,
    Fail,
}

/// Kafka's `LogManager`: all partitions of this broker.
pub struct LogManager {
    pub(super) store: Arc<dyn Store>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) partitions: RwLock<HashMap<PartitionId, Arc<Partition>>>,
    /// The lock for a partition's id is held while it is opened or deleted, so that it is never open twice.
    opening_locks: Vec<tokio::sync::Mutex<()>>,
    /// Wakes the task that reopens partitions, when a handle has failed.
    pub(super) failure_signal: Arc<Notify>,
    /// The tasks of [`Self::run_to_completion`], which must be complete before the store closes.
    running_changes: TaskTracker,
}

impl LogManager {
    pub fn new(store: Arc<dyn Store>, clock: Arc<dyn Clock>) -> Arc<Self> {
        let lock_count = if store.is_shared() { OPENING_LOCKS_ON_BUCKET } else { MAX_CONCURRENT_PARTITIONS };
        Arc::new(Self {
            store,
            clock,
            partitions: RwLock::default(),
            opening_locks: (0..lock_count).map(|_| tokio::sync::Mutex::default()).collect(),
            failure_signal: Arc::default(),
            running_changes: TaskTracker::new(),
        })
    }

    pub fn has_shared_store(&self) -> bool {
        self.store.is_shared()
    }

    /// Whether consumers wait for memory that records from the bucket keep until they are sent.
    pub fn is_short_of_load_memory(&self) -> bool {
        // All partitions share that memory, so any open one can tell.
        let handle = self.partitions.read().values().find_map(|partition| partition.handle().ok());
        handle.is_some_and(|handle| handle.store.is_short_of_load_memory())
    }

    /// Runs a change to its end even if the caller is dropped, so that no topic is created without its partitions.
    /// [`LogManager::close`] waits for it. `None` if the change panics or the runtime stops.
    pub async fn run_to_completion<T: Send + 'static>(
        &self,
        change: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        self.running_changes.spawn(change).await.ok()
    }

    /// Opens the catalog's partitions. Call it before any partition is created. A partition that cannot be opened does
    /// not stop the others.
    ///
    /// Strays are set aside, or deleted if they never had a record. Those in `ids_to_keep` are left alone.
    pub fn load<'a>(
        &'a self,
        catalog_partitions: Vec<(PartitionId, Arc<LogConfig>)>,
        ids_to_keep: &'a [PartitionId],
    ) -> BoxFuture<'a, Result<(), LogError>> {
        Box::pin(async move {
            let mut wanted_ids: HashSet<PartitionId> = catalog_partitions.iter().map(|(id, _)| *id).collect();
            wanted_ids.extend(ids_to_keep);
            self.remove_strays(&wanted_ids).await?;

            stream::iter(catalog_partitions)
                .for_each_concurrent(MAX_CONCURRENT_PARTITIONS, |(id, config)| self.load_one(id, config))
                .await;
            Ok(())
        })
    }

    /// Sets aside or deletes the partitions in the store that are neither wanted nor open.
    async fn remove_strays(&self, wanted_ids: &HashSet<PartitionId>) -> Result<(), LogError> {
        let mut deleted_count = 0;
        for stray in self.store.list().await?.into_iter().filter(|id| !wanted_ids.contains(id)) {
            if self.partitions.read().contains_key(&stray) {
                continue;
            }

            // A stray without records is left over if the broker was killed after it created a topic's partitions, but before
            // it added the topic to the catalog.
            let is_deleted = self.store.delete_unused(stray).await.unwrap_or(false);
            if is_deleted {
                deleted_count += 1;
                continue;
            }

            match self.store.set_aside(stray).await {
                Ok(place) => tracing::warn!(
                    topic = %stray.topic, partition = stray.index, place,
                    "unknown partition set aside: the catalog does not have it"
                ),
                Err(error) => tracing::error!(
                    topic = %stray.topic, partition = stray.index, %error,
                    "unknown partition not set aside: its data stays in place"
                ),
            }
        }

        if deleted_count > 0 {
            tracing::info!(
                partitions = deleted_count,
                "empty partitions deleted: the creation of their topics was interrupted"
            );
        }
        Ok(())
    }

    async fn load_one(&self, id: PartitionId, config: Arc<LogConfig>) {
        let _opening = self.opening_lock(id).lock().await;
        if !self.partitions.read().contains_key(&id) {
            let partition = self.open_stored(id, config, None).await;
            self.partitions.write().insert(id, Arc::new(partition));
        }
    }

    /// Returns the partitions among `ids` that cannot move to another shard because they are damaged, each with the reason.
    pub async fn immovable(&self, ids: Vec<PartitionId>) -> HashMap<PartitionId, String> {
        self.store.immovable(ids).await
    }

    pub(super) fn opening_lock(&self, id: PartitionId) -> &tokio::sync::Mutex<()> {
        let hash = id.topic.as_u128() as usize ^ id.index as usize;
        &self.opening_locks[hash % self.opening_locks.len()]
    }

    /// Opens one partition. A partition that is already open gets the new settings.
    pub async fn open(
        &self,
        id: PartitionId,
        config: Arc<LogConfig>,
        if_missing: IfMissing,
    ) -> Result<Arc<Partition>, LogError> {
        let _opening = self.opening_lock(id).lock().await;
        let existing_partition = self.partitions.read().get(&id).cloned();
        if let Some(partition) = existing_partition {
            partition.configure(config);
            partition.check_open()?;
            return Ok(partition);
        }

        let create = if_missing == IfMissing::Create;
        if create {
            match self.store.create(id, partition_options(id, &config)).await {
                // `Rejected` is fine: an interrupted attempt may have created the partition. If not, opening it fails.
                Ok(()) | Err(StoreError::Rejected(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }

        let partition = Arc::new(self.open_stored(id, config, None).await);
        // If the opening has failed, this returns its error, and the partition is not registered.
        let handle = partition.handle()?;
        // A new partition need not expect retries of batches from before a restart.
        handle.was_created_by_this_process.store(create, Ordering::Relaxed);
        self.partitions.write().insert(id, Arc::clone(&partition));
        Ok(partition)
    }

    /// Opens a partition in the shard at `location`, or with `None` wherever the store finds it. It is not added to
    /// `partitions`. If the opening fails, the returned partition answers every call with the error.
    pub(super) async fn open_stored(
        &self,
        id: PartitionId,
        config: Arc<LogConfig>,
        location: Option<ShardLocation>,
    ) -> Partition {
        let store = Arc::clone(&self.store);
        let clock = Arc::clone(&self.clock);
        Partition::open(id, config, store, location, clock, Arc::clone(&self.failure_signal)).await
    }

    /// The partition, if it is open.
    pub fn get(&self, id: PartitionId) -> Result<Arc<Partition>, LogError> {
        let partition = self.partitions.read().get(&id).cloned().ok_or(LogError::UnknownPartition)?;
        partition.check_open()?;
        Ok(partition)
    }

    pub(super) fn all_partitions(&self) -> Vec<Arc<Partition>> {
        self.partitions.read().values().cloned().collect()
    }

    pub fn configure(&self, topic: Uuid, config: Arc<LogConfig>) {
        for partition in self.all_partitions().iter().filter(|partition| partition.id().topic == topic) {
            partition.configure(Arc::clone(&config));
        }
    }

    /// Deletes partitions. Waiting fetches end with `UnknownPartition`.
    pub async fn delete(&self, ids: &[PartitionId]) -> Result<(), LogError> {
        let mut deletions =
            stream::iter(ids.to_vec()).map(|id| self.delete_one(id)).buffer_unordered(MAX_CONCURRENT_PARTITIONS);
        // All deletions run to their end, and the first error is returned.
        let mut outcome = Ok(());
        while let Some(result) = deletions.next().await {
            outcome = outcome.and(result);
        }
        outcome
    }

    async fn delete_one(&self, id: PartitionId) -> Result<(), LogError> {
        let _opening = self.opening_lock(id).lock().await;
        let partition = self.partitions.write().remove(&id);
        if let Some(partition) = partition {
            close_deleted(&partition).await;
        }

        match self.store.delete(id).await {
            Ok(()) | Err(StoreError::NotFound) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Removes partitions that move to another broker, without writing anything more. Callers get
    /// NOT_LEADER_OR_FOLLOWER.
    pub fn release(&self, ids: &[PartitionId]) {
        let mut partitions = self.partitions.write();
        for id in ids {
            if let Some(partition) = partitions.remove(id) {
                partition.close();
            }
        }
    }

    /// Stored bytes of each open partition.
    pub fn sizes(&self) -> HashMap<PartitionId, u64> {
        let mut sizes = HashMap::new();
        for partition in self.all_partitions() {
            if let Ok(handle) = partition.handle() {
                sizes.insert(partition.id(), handle.store.segments().iter().map(|segment| segment.bytes).sum());
            }
        }
        sizes
    }

    pub fn high_watermarks(&self) -> HashMap<PartitionId, crate::store::Offset> {
        let mut high_watermarks = HashMap::new();
        for partition in self.all_partitions() {
            if let Ok(handle) = partition.handle() {
                high_watermarks.insert(partition.id(), handle.bounds().high_watermark);
            }
        }
        high_watermarks
    }

    /// Number of partitions whose data is damaged or cannot be read.
    pub fn offline_count(&self) -> usize {
        self.partitions.read().values().filter(|partition| partition.is_offline()).count()
    }

    pub fn space(&self) -> StorageSpace {
        self.store.space()
    }

    /// Stores checkpoints where they save time at the next start, closes all partitions, and marks a clean shutdown.
    pub fn close(&self) -> BoxFuture<'_, Result<(), LogError>> {
        Box::pin(async move {
            self.running_changes.close();
            self.running_changes.wait().await;

            let partitions = self.all_partitions();
            stream::iter(&partitions)
                .for_each_concurrent(MAX_CONCURRENT_PARTITIONS, |partition| close_partition(partition))
                .await;
            Ok(self.store.close().await?)
        })
    }
}

/// Marks a partition as deleted, and closes its handle. The caller then deletes its data.
pub(super) async fn close_deleted(partition: &Partition) {
    let id = partition.id();
    let handle = partition.remove();
    // Waits for a running compaction.
    let _maintenance = partition.maintenance.lock().await;
    if let Some(handle) = handle
        && let Err(error) = handle.store.close().await
    {
        tracing::debug!(topic = %id.topic, partition = id.index, %error, "deleted partition did not close cleanly");
    }
}

/// Closes a partition at shutdown, after a checkpoint if that saves time at the next start.
async fn close_partition(partition: &Partition) {
    let mut maintenance = partition.maintenance.lock().await;
    let needs_checkpoint =
        partition.handle().is_ok_and(|handle| handle.store.replay_bytes() > MAX_REPLAY_BYTES_AT_START);
    if needs_checkpoint && let Err(error) = partition.checkpoint(&mut maintenance).await {
        let id = partition.id();
        tracing::warn!(topic = %id.topic, partition = id.index, %error, "checkpoint at shutdown failed: the next start replays more batches");
    }

    let Some(handle) = partition.close() else { return };
    if let Err(error) = handle.store.close().await {
        let id = partition.id();
        tracing::warn!(topic = %id.topic, partition = id.index, %error, "partition did not close cleanly");
    }
}
