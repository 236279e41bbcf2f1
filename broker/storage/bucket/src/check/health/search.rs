//! Checks that the bucket lists all files and data objects that an open shard refers to.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use lockgate_log::store::StoreError;
use object_store::path::Path;
use slatedb::config::ScanOptions;

use crate::check::snapshot::file_path;
use crate::integrity::find_missing;
use crate::keys::{self, SegmentPrefix, ShardKey};
use crate::object_reads::list;
use crate::objects::layout::{ObjectId, ObjectName, ObjectRow};
use crate::reading::read_error;
use crate::shard::{Shard, shard_path};
use crate::unknown;

/// A scan of the rows of data objects reads this much ahead in each file (bytes).
const READ_AHEAD_BYTES: usize = 256 << 10;
/// A search ends when it has found this many missing objects.
const MAX_MISSING_OBJECTS: usize = 1_000;

/// With the default settings, searches are an hour apart.
const GARBAGE_ROUNDS_PER_SEARCH: u32 = 12;
enum SearchOutcome {
    NothingMissing,
    ObjectsMissing,
    Failed,
}

impl Shard {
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
}
