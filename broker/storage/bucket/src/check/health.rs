//! Tracks the damage that a running broker meets in its shards.
//!
//! - [`OfflineShards`] remembers the shards that could not be opened.
//! - [`ShardHealth`] remembers the failed reads and missing objects of an open shard.
//! - [`Shard::search_regularly`] checks that the bucket lists all files and data objects that the shard refers to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use lockgate_log::store::{Offset, StoreError};
use object_store::path::Path;
use parking_lot::Mutex;
use slatedb::config::ScanOptions;
use tokio::time::Instant;

use super::super::backup::has_lost_catalog;
use super::super::integrity::find_missing;
use super::super::keys::{self, PartitionNumber, SegmentPrefix, ShardKey};
use super::super::objects::layout::{ObjectId, ObjectName, ObjectRow};
use super::super::reading::read_error;
use super::super::shard::{Shard, shard_path};
use super::super::unknown;
use super::super::writer::WriteCallback;
use super::snapshot::file_path;
use crate::object_reads::list;

/// A scan of the rows of data objects reads this much ahead in each file (bytes).
const READ_AHEAD_BYTES: usize = 256 << 10;
/// A search ends when it has found this many missing objects.
const MAX_MISSING_OBJECTS: usize = 1_000;

/// That is an hour by default.
const GARBAGE_ROUNDS_PER_SEARCH: u32 = 12;
/// Pause before a damaged shard is opened again, because each attempt may write new objects to the bucket.
const REOPEN_PAUSE: Duration = Duration::from_secs(10);

/// The shards that a broker could not open because they are damaged.
#[derive(Default)]
pub struct OfflineShards {
    failures: Mutex<BTreeMap<u32, FailedOpening>>,
    /// Whether the bucket was emptied. No shard may be opened then.
    pub is_emptied: AtomicBool,
}

struct FailedOpening {
    reason: Arc<str>,
    failed_at: Instant,
}

impl OfflineShards {
    /// Runs a step of opening a shard. Within [`REOPEN_PAUSE`] after a step has met damage, it repeats that error
    /// instead.
    pub async fn attempt<T>(
        &self,
        shard: u32,
        step: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        if self.is_emptied.load(Ordering::Relaxed) {
            return Err(StoreError::Corrupt("the bucket was emptied".into()));
        }
        if let Some(FailedOpening { reason, failed_at }) = self.failures.lock().get(&shard)
            && failed_at.elapsed() < REOPEN_PAUSE
        {
            return Err(StoreError::Corrupt(reason.clone()));
        }

        let result = step.await;
        if let Err(error @ StoreError::Corrupt(reason)) = &result {
            tracing::error!(shard, %error, "shard offline: see `lockgate cluster check`");
            self.failures.lock().insert(shard, FailedOpening { reason: reason.clone(), failed_at: Instant::now() });
        }
        result
    }

    /// Removes the failures of the shards that are served now. Returns the remaining shards, each with its error.
    pub fn without(&self, is_served: impl Fn(u32) -> bool) -> BTreeMap<u32, Arc<str>> {
        let mut shards = self.failures.lock();
        shards.retain(|shard, _| !is_served(*shard));
        shards.iter().map(|(shard, failure)| (*shard, failure.reason.clone())).collect()
    }
}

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
    pub(crate) fn state_read<T>(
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

enum SearchOutcome {
    NothingMissing,
    ObjectsMissing,
    Failed,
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

    /// Searches for missing objects at intervals. Never returns.
    pub fn search_regularly(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let one_round = self.context.settings.garbage_interval;
            let mut pause = one_round;
            loop {
                tokio::time::sleep(pause).await;
                pause = match self.search_once().await {
                    SearchOutcome::NothingMissing => one_round * GARBAGE_ROUNDS_PER_SEARCH,
                    SearchOutcome::ObjectsMissing | SearchOutcome::Failed => one_round,
                };
            }
        })
    }

    /// Searches for missing objects, and stores and logs the result.
    async fn search_once(&self) -> SearchOutcome {
        let shard = self.number();
        let missing = match self.find_missing_objects().await {
            Ok(missing) => missing,
            Err(error) => {
                if !self.context.is_ending() {
                    tracing::warn!(shard, %error, "shard not searched for missing objects");
                }
                return SearchOutcome::Failed;
            }
        };

        let outcome = match missing.first() {
            Some(first) => {
                tracing::error!(shard, objects = missing.len(), first, "objects missing in the bucket");
                SearchOutcome::ObjectsMissing
            }
            None => SearchOutcome::NothingMissing,
        };
        *self.context.health.missing.lock() = missing;
        outcome
    }

    /// Compares listings with the manifest and with the rows of data objects.
    pub(crate) async fn find_missing_objects(&self) -> Result<BTreeSet<String>, StoreError> {
        let bucket = &self.context.bucket;
        let mut missing = self.unlisted_objects().await?;
        if !missing.is_empty() {
            // The objects may have become garbage meanwhile, or a later owner may have deleted them.
            // So they count only if this broker still owns the shard, and a second search misses them too.
            self.prove_ownership().await?;
            let still_missing = self.unlisted_objects().await?;
            missing.retain(|path| still_missing.contains(path));
        }

        let mut names: BTreeSet<_> = missing.iter().map(Path::to_string).collect();
        // Manifests and the write-ahead log have a search of their own.
        if let Some(description) = find_missing(bucket, self.number()).await? {
            names.insert(format!("{description} of {}", shard_path(bucket, self.number())));
        }
        Ok(names)
    }

    /// The files and data objects that the shard refers to, and that the bucket does not list.
    async fn unlisted_objects(&self) -> Result<BTreeSet<Path>, StoreError> {
        let shard = &self.context;
        let bucket = &self.context.bucket;
        let manifest = shard.db.manifest();
        // Later data objects are left out, because they may still be on their way to the bucket.
        let last_durable_id = shard.objects.last_durable();

        let path = shard_path(bucket, self.number());
        let listed_files = list(&*bucket.store, &path.clone().join("compacted")).await?;
        let manifest_files = manifest.all_sst_views().map(|view| file_path(&path, view.sst.id));
        let mut missing: BTreeSet<_> =
            manifest_files.filter(|file| !listed_files.contains_key(file)).take(MAX_MISSING_OBJECTS).collect();

        let mut first_error = None;
        for prefix in self.prefixes_of_segments() {
            let last_object = ObjectName { prefix, id: last_durable_id };
            if let Err(error) = self.find_missing_data_objects(last_object, &mut missing).await {
                first_error.get_or_insert(error);
            }
        }

        // A missing file fails the scan of its prefix, so an error counts only if nothing is missing.
        match first_error {
            Some(error) if missing.is_empty() => Err(error),
            _ => Ok(missing),
        }
    }

    fn prefixes_of_segments(&self) -> BTreeSet<SegmentPrefix> {
        let mut prefixes = BTreeSet::new();
        for partition in self.context.registry.all() {
            prefixes.extend(partition.log.lock().segments.iter().map(|segment| segment.row.prefix));
        }
        prefixes
    }

    /// Adds the missing data objects under the prefix of `last`, up to that one.
    async fn find_missing_data_objects(
        &self,
        last: ObjectName,
        missing: &mut BTreeSet<Path>,
    ) -> Result<(), StoreError> {
        let shard = &self.context;
        let first = ObjectName { id: ObjectId::from_bits(0), ..last };
        let options = ScanOptions::default().with_read_ahead_bytes(READ_AHEAD_BYTES).with_cache_blocks(false);
        let mut rows =
            shard.db.scan_with_options(keys::object(first)..=keys::object(last), &options).await.map_err(read_error)?;

        // A prefix without data objects is not listed, because a listing is a paid request.
        let mut next = rows.next().await.map_err(read_error)?;
        if next.is_none() {
            return Ok(());
        }

        let listed_ids = self.list_data_objects(last.prefix).await?;
        while let Some(row) = next
            && missing.len() < MAX_MISSING_OBJECTS
        {
            if let Some(ShardKey::Object(name)) = ShardKey::parse(&row.key)
                && !listed_ids.contains(&name.id)
                && self.has_undeleted_records(&row.value)
            {
                missing.insert(shard.objects.path(name));
            }
            next = rows.next().await.map_err(read_error)?;
        }
        Ok(())
    }

    /// Whether the data object with this encoded row is still needed.
    fn has_undeleted_records(&self, object_row: &Bytes) -> bool {
        let Some(ObjectRow { runs }) = ObjectRow::decode(object_row) else { return false };
        runs.iter().any(|run| !self.context.registry.read().is_deleted(run.partition, run.last_offset))
    }

    /// Lists one prefix, because the objects of all prefixes may need too much memory.
    async fn list_data_objects(&self, prefix: SegmentPrefix) -> Result<BTreeSet<ObjectId>, StoreError> {
        let objects = &self.context.objects;
        let mut listing = objects.store.list(Some(&ObjectName::folder_of(prefix, &objects.folder)));

        let mut ids = BTreeSet::new();
        while let Some(object) = listing.try_next().await.map_err(unknown)? {
            if let Some(name) = ObjectName::parse(&objects.folder, &object.location) {
                ids.insert(name.id);
            }
        }
        Ok(ids)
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
