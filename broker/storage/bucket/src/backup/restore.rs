//! Builds the objects of a new cluster from a restore point.
//!
//! The catalog's shard is opened in memory, where the caller changes it. Its manifest is the last object of the new cluster, and
//! until then brokers take the shard for damaged. So none of them ever serves a part of a restore.

use std::sync::Arc;

use futures_util::TryStreamExt;
use lockgate_bucket::Bucket;
use lockgate_common::clock::Clock;
use lockgate_common::extensions::CopiedObjects;
use lockgate_common::features::Feature;
use lockgate_log::store::StoreError;
use object_store::memory::InMemory;
use object_store::path::Path;
use slatedb::PrefixExtractor;
use tokio::sync::watch;

use super::copy::copy_objects;
use super::pinned::PinnedShard;
use super::{PointStore, RestorePoint, TRUST_FILES, delete, failed, put};
use crate::check::retry;
use crate::check::snapshot::{Snapshot, get};
use crate::clock::ClusterClock;
use crate::integrity::has_objects;
use crate::keys::{self, SegmentPrefix, SegmentPrefixExtractor};
use crate::repair::files::{FileWriter, FixedClock};
use crate::repair::manifest::Manifest;
use crate::rows::FORMAT_ROW;
use crate::validation::with_checksum;
use crate::writer::WriteOp;
use crate::{BucketSettings, BucketStore, Shard, ShardEnvironment, corrupt, rejected};

/// The object that names the point while a restore runs, so that the same command can continue it.
const MARKER: &str = "shards/0/restoring";
const CACHE_BYTES: u64 = 16 << 20;

pub struct Restore {
    source: Bucket,
    point: RestorePoint,
    memory: Bucket,
    catalog: Arc<Shard>,
    /// A store with the catalog's partition.
    pub store: Arc<BucketStore>,
    /// A clock that stands at the time of the point, so that this machine's clock has no effect on the shard.
    pub clock: Arc<dyn Clock>,
}

impl Restore {
    /// Copies the point's shard 0 into memory and opens it, so that the caller can change the catalog.
    pub async fn open(from: &PointStore, point: RestorePoint) -> Result<Self, StoreError> {
        let source = from.data(&point);
        let manifest = *point.manifests.get(&0).ok_or_else(|| corrupt("the restore point has no catalog"))?;
        let pinned = retry(|| PinnedShard::read(&source, 0, manifest)).await?;
        let store = Arc::new(InMemory::new());
        let memory = Bucket { store, prefix: Path::default(), url: "memory://".to_owned(), local: false };
        let time_ms = write_shard(&pinned, &memory, 0, &watch::Sender::default()).await?;
        let clock = Arc::new(FixedClock(time_ms));
        let environment =
            ShardEnvironment::new(BucketSettings::default(), ClusterClock::new(clock.clone()), CACHE_BYTES);
        let catalog = Shard::open(&memory, 0, None, environment).await?;
        let store = BucketStore::new(Arc::new(|_| Some(0)));
        store.insert(catalog.clone());
        Ok(Self { source, point, memory, catalog, store, clock })
    }

    fn marker(&self) -> String {
        format!("{} {:08x}", self.point.id, self.point.origin)
    }

    /// Fails unless the target is empty, or has an unfinished restore of this point.
    pub async fn check_target(&self, target: &Bucket) -> Result<(), StoreError> {
        let first = target.store.list(Some(&target.prefix)).try_next().await;
        let Some(first) = first.map_err(|error| failed("listing", &target.prefix, &error))? else { return Ok(()) };
        let is_unfinished = get(target, &target.path(MARKER)).await?.is_some_and(|marker| marker == self.marker())
            && !has_objects(target, &target.path("shards/0/manifest")).await?;
        let url = target.object_url("");
        let first = first.location;
        if !is_unfinished {
            return Err(rejected(format_args!("{url} is not empty: it has {first}; restore to a new URL")));
        }
        Ok(())
    }

    /// Writes the new cluster, with all leader epochs raised by `epoch_step`. Missing data objects are left to the check
    /// afterwards.
    pub async fn write(
        self,
        target: &Bucket,
        epoch_step: u64,
        copied: &watch::Sender<CopiedObjects>,
    ) -> Result<(), StoreError> {
        // A checkpoint of the shard in memory captures the caller's changes.
        let (_, manifest) = self.catalog.hold_writes(&self.point.id).await?.release().await?;
        let catalog = PinnedShard::read(&self.memory, 0, manifest).await?;
        self.catalog.abort();
        self.check_target(target).await?;
        put(target, &target.path(MARKER), self.marker()).await?;
        for (&number, &manifest) in self.point.manifests.range(1..) {
            let shard = retry(|| PinnedShard::read(&self.source, number, manifest)).await?;
            write_shard(&shard, target, epoch_step, copied).await?;
        }
        // The description leaves out the addresses of the original cluster's brokers.
        let description = serde_json::json!({"cluster_id": self.point.cluster_id, "bootstrap_servers": []}).to_string();
        put(target, &target.path("public/cluster.json"), description).await?;
        for (name, content) in self.point.trust_files.iter().filter(|(name, _)| TRUST_FILES.contains(&name.as_str())) {
            put(target, &target.path(name), content.clone()).await?;
        }
        // The catalog comes last: its manifest makes the cluster usable.
        write_shard(&catalog, target, epoch_step, copied).await?;
        delete(target, &target.path(MARKER)).await
    }
}

/// Copies a shard's objects and writes its first manifest. Returns a time that is later than all of the shard's writes.
async fn write_shard(
    shard: &PinnedShard,
    target: &Bucket,
    epoch_step: u64,
    copied: &watch::Sender<CopiedObjects>,
) -> Result<i64, StoreError> {
    copy_objects(shard, target, copied).await?;
    let stored = shard.snapshot.manifest.as_ref().expect("a pinned shard has a manifest");
    // Names of files begin with their time.
    let time_ms = stored.all_sst_views().map(|view| view.sst.id.value().timestamp_ms() as i64).max().unwrap_or(0) + 1;
    // Like a new database, the shard has no write-ahead log and has had no compactor. The files have all writes of a checkpoint.
    let mut manifest = Manifest {
        writer_epoch: stored.writer_epoch() + epoch_step,
        last_write: stored.last_l0_seq() + 1,
        trees: Manifest::of(stored).trees,
        ..Manifest::default()
    };
    let new = Snapshot::empty(target, shard.snapshot.number);
    // One more file has the rows that differ from the original's.
    let mut files = FileWriter::new(&new, manifest.writer_epoch, manifest.last_write, time_ms);
    // The journal members belong to the original cluster, and would refuse their owner once they are asked.
    files.add(WriteOp::Delete(keys::journal_members())).await?;
    files.add(WriteOp::Put(keys::format(Feature::Backups), FORMAT_ROW)).await?;
    let new_files = files.finish().await?;
    // L0 files are listed newest first.
    let headers = manifest.trees.entry(SegmentPrefix::META.to_bytes()).or_default();
    headers.l0.splice(..0, new_files);
    let path = new.numbered("manifest", 1);
    put(target, &path, with_checksum(&path, manifest.encode(SegmentPrefixExtractor.name()).into())).await?;
    Ok(time_ms)
}
