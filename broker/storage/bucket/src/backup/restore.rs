//! Builds the objects of a new cluster from a restore point.
//!
//! 1. [`Restore::open`] plans the copy of each shard. It copies shard 0, which has the catalog, to a bucket in memory
//!    and opens it.
//! 2. The caller changes the catalog there, through [`Restore::store`].
//! 3. [`Restore::write`] copies the other shards to the target, then the CA and the credentials, and last the changed
//!    shard 0.
//!
//! A damaged point becomes a cluster with the same damage, which the caller repairs before it lets brokers start.

use std::collections::BTreeMap;
use std::slice;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use lockgate_bucket::Bucket;
use lockgate_common::clock::Clock;
use lockgate_common::format::Format;
use lockgate_extensions::RestorePointStatus;
use lockgate_log::store::{Offset, PartitionId, StoreError};
use slatedb::PrefixExtractor;
use tokio::sync::watch;

use super::plan::{Listings, ShardPlan};
use super::store_checksums::StoreChecksums;
use super::transfer::{CorruptObjects, Transfers};
use super::{
    CA_KEY, PARALLEL_SHARDS, PointStore, RestorePoint, RestoreTarget, TRUST_FILES, delete, memory_bucket, put,
};
use crate::check::headers::Headers;
use crate::check::snapshot::ShardFolder;
use crate::check::snapshot::Snapshot;
use crate::check::{Scope, retry};
use crate::clock::ClusterClock;
use crate::floor::{Floor, write_floor};
use crate::keys::{self, SegmentPrefix, SegmentPrefixExtractor};
use crate::partition::BucketSegment;
use crate::repair::files::{FileWriter, FixedClock};
use crate::repair::manifest::Manifest;
use crate::rows::FORMAT_MARKER_VALUE;
use crate::validation::with_checksum;
use crate::writer::WriteOp;
use crate::{BucketSettings, BucketStore, Shard, ShardEnvironment, ShardReport, check, corrupt, repair};

const CATALOG_SHARD: u32 = 0;
const NO_EPOCH_STEP: u64 = 0;
const CACHE_BYTES: u64 = 16 << 20;
/// The memory for copies of the catalog's files (MiB).
const CATALOG_TRANSFER_MIB: usize = 32;

pub struct Restore {
    from: PointStore,
    point: RestorePoint,
    /// The plans of all shards. The first is that of the catalog, whose target is in memory.
    plans: Vec<ShardPlan>,
    catalog: Arc<Shard>,
    /// The damage that was repaired in the catalog, if any. Its paths are relative to the cluster's URL.
    pub catalog_damage: Option<ShardReport>,
    /// A store with the catalog's partition.
    pub store: Arc<BucketStore>,
    /// A clock that is stopped at the time of the point, so that this machine's clock has no effect on the shard.
    pub clock: Arc<dyn Clock>,
}

/// Where a partition ends at a point.
#[derive(Clone, Copy, Default)]
pub struct PartitionEnd {
    pub offset: Offset,
    /// The largest timestamp of its records.
    pub newest_ms: Option<i64>,
}

impl PartitionEnd {
    fn include(&mut self, segment: &BucketSegment) {
        self.offset = self.offset.max(segment.row.end);
        let has_timestamps = segment.row.bytes > 0 && segment.row.max_timestamp >= 0;
        if has_timestamps {
            self.newest_ms = self.newest_ms.max(Some(segment.row.max_timestamp));
        }
    }
}

impl Restore {
    /// Plans the restore, and opens the point's shard 0 in memory. It writes nothing to the target.
    pub async fn open(from: &PointStore, target: &RestoreTarget<'_>) -> Result<Self, StoreError> {
        let point = target.point.clone();
        let source = &from.origin_bucket(&point);
        let memory = &memory_bucket();
        let plans: Vec<_> = stream::iter(point.manifests.clone())
            .map(|(number, manifest)| {
                let bucket = if number == CATALOG_SHARD { memory } else { target.bucket };
                plan(source, bucket, number, manifest)
            })
            .buffered(PARALLEL_SHARDS)
            .try_collect()
            .await?;
        for plan in &plans {
            from.check_manifest(&point, &plan.source)?;
        }

        let Some(catalog_plan) =
            plans.first().filter(|plan| plan.source.number == CATALOG_SHARD && !plan.files.is_empty())
        else {
            return Err(corrupt("the restore point has lost its catalog, shard 0; use another one"));
        };
        // Epochs are raised only later, when the catalog is written to the target.
        write_catalog(catalog_plan, NO_EPOCH_STEP).await?;

        let is_catalog_intact = catalog_plan.source.damaged.lock().is_empty();
        let catalog_damage = if is_catalog_intact { None } else { repair_catalog(memory).await? };

        let clock = Arc::new(FixedClock(time_after_writes(&catalog_plan.source)));
        let environment =
            ShardEnvironment::new(BucketSettings::default(), ClusterClock::new(clock.clone()), CACHE_BYTES);
        let catalog = Shard::open(memory, CATALOG_SHARD, None, environment).await?;
        let store = BucketStore::new(Arc::new(|_partition| Some(CATALOG_SHARD)));
        store.insert(catalog.clone());
        Ok(Self { from: from.clone(), point, plans, catalog, catalog_damage, store, clock })
    }

    /// Loads the checksums that the backup has recorded. A server-side copy with such a checksum need not be read back.
    /// Returns the total size of the other objects, which still have to be read.
    pub async fn load_checksums(&mut self, transfers: &Transfers) -> Result<u64, StoreError> {
        let mut bytes: u64 = self.plans.iter().map(|plan| plan.bytes).sum();
        let copies_on_server = transfers.has_copier();
        if self.from.is_backup && self.point.is_verified && copies_on_server {
            let plans_without_catalog = &mut self.plans[1..];
            for plan in plans_without_catalog {
                let recorded = StoreChecksums::load(plan).await?;
                plan.checksums = Arc::new(recorded.checksums);
                bytes -= recorded.covered_bytes;
            }
        }
        Ok(bytes)
    }

    pub async fn partition_ends(&self) -> Result<BTreeMap<PartitionId, PartitionEnd>, StoreError> {
        let mut ends = BTreeMap::<_, PartitionEnd>::new();
        for plan in &self.plans {
            // A partition that has moved is stored in several shards, so the maximum over all of them counts.
            for partition in retry(|| Headers::read(&plan.source)).await?.partitions.values() {
                let end = ends.entry(partition.row.id).or_default();
                if partition.row.is_set_aside {
                    continue;
                }
                for segment in &partition.segments {
                    end.include(segment);
                }
            }
        }
        Ok(ends)
    }

    /// The point with the damage that was found so far.
    pub async fn status(&self) -> Result<RestorePointStatus, StoreError> {
        self.from.status_after(&self.point, &self.plans).await
    }

    /// The ranges of keys in which damage was found so far, each given by the prefix that its keys share.
    pub fn damaged_scope(&self) -> Scope {
        let mut prefixes = Vec::new();
        for plan in &self.plans {
            prefixes.extend(plan.source.damaged.lock().values().filter_map(|damage| damage.prefix));
        }
        Scope(Some(prefixes.into_iter().collect()))
    }

    /// Writes the new cluster, with all leader epochs raised by `epoch_step`.
    pub async fn write(
        &self,
        target: &RestoreTarget<'_>,
        epoch_step: u64,
        transfers: &Arc<Transfers>,
    ) -> Result<(), StoreError> {
        let bucket = target.bucket;
        // Pausing and resuming the writes makes a SlateDB checkpoint, whose manifest has the caller's changes.
        let hold = self.catalog.hold_writes(&self.point.id).await?;
        let (_shard, catalog_manifest) = hold.release().await?;
        self.catalog.abort();

        let plans_without_catalog = &self.plans[1..];
        transfers.run(plans_without_catalog, CorruptObjects::Copy).await?;
        // Another restore may have taken over the target during the copy.
        target.check_own().await?;
        target.check_no_broker_has_written().await?;
        for plan in plans_without_catalog {
            write_manifest(plan, epoch_step).await?;
        }

        // The description leaves out the addresses of the original cluster's brokers.
        let description = serde_json::json!({"cluster_id": self.point.cluster_id, "bootstrap_servers": []}).to_string();
        put(bucket, &bucket.path("public/cluster.json"), description).await?;
        self.write_trust_files(bucket).await?;

        // The catalog comes last, so that a bucket with its manifest has all shards.
        let memory = &self.plans[0].target;
        let catalog_plan = plan(memory, bucket, CATALOG_SHARD, catalog_manifest).await?;
        write_catalog(&catalog_plan, epoch_step).await
    }

    /// Writes the CA and the credentials that the point has.
    async fn write_trust_files(&self, bucket: &Bucket) -> Result<(), StoreError> {
        for name in TRUST_FILES {
            // A CA certificate without its key is removed, because brokers create a new CA only if both are missing.
            let is_ca_without_key = name == "public/ca.pem" && !self.point.trust_files.contains_key(CA_KEY);
            match self.point.trust_files.get(name) {
                Some(_) if is_ca_without_key => delete(bucket, &bucket.path(name)).await?,
                Some(content) => put(bucket, &bucket.path(name), content.clone()).await?,
                None => {}
            }
        }
        Ok(())
    }
}

impl Drop for Restore {
    fn drop(&mut self) {
        self.catalog.abort();
    }
}

/// Checks the catalog's shard in `memory`, checksums included, and repairs it. Returns the damage that was repaired.
async fn repair_catalog(memory: &Bucket) -> Result<Option<ShardReport>, StoreError> {
    const VERIFY_CHECKSUMS: bool = true;
    let no_offset_skip = None;

    let mut damage = None;
    // The bucket has only this shard, so there is at most one report.
    for report in check(memory, VERIFY_CHECKSUMS).await? {
        damage = repair(memory, &report, VERIFY_CHECKSUMS, no_offset_skip).await?.map(|repaired| repaired.report);
    }
    Ok(damage)
}

/// Plans the copy of shard `number` at this manifest id. Objects that the target already has are verified.
async fn plan(source: &Bucket, target: &Bucket, number: u32, manifest: u64) -> Result<ShardPlan, StoreError> {
    let mut listings = Listings::read(source, target, number).await?;
    let shard = listings.source.snapshot(source, number, manifest).await?;
    let nothing_verified = Snapshot::empty(target, number);
    ShardPlan::copy(shard, &nothing_verified, &mut listings).await
}

/// Copies shard 0 to or from memory, and writes its manifest.
async fn write_catalog(plan: &ShardPlan, epoch_step: u64) -> Result<(), StoreError> {
    // One side is in memory, so a server-side copy is impossible.
    let copier = None;
    let unwatched_progress = watch::Sender::default();
    let transfers = Transfers::new(CATALOG_TRANSFER_MIB, copier, unwatched_progress);
    transfers.run(slice::from_ref(plan), CorruptObjects::Copy).await?;
    write_manifest(plan, epoch_step).await
}

/// A time that is later than all of the shard's writes (ms since 1970).
fn time_after_writes(shard: &Snapshot) -> i64 {
    // A file's id contains the time of its creation.
    let newest_file_ms = shard.files.values().flatten().map(|file| file.id.value().timestamp_ms() as i64).max();
    newest_file_ms.unwrap_or(0) + 1
}

/// Writes the first manifest of a copied shard. If the source's manifest is lost, it writes a floor instead.
async fn write_manifest(plan: &ShardPlan, epoch_step: u64) -> Result<(), StoreError> {
    let shard = &plan.source;
    let time_ms = time_after_writes(shard);

    let source_manifest = match &shard.manifest {
        Some(manifest) => Manifest::of(manifest),
        None => Manifest { last_sequence: Headers::read(shard).await?.last_sequence, ..Manifest::default() },
    };
    // Like a new database, the shard has no write-ahead log and has had no compactor. It needs no log, because a
    // checkpoint flushes all writes to files.
    let mut manifest = Manifest {
        writer_epoch: source_manifest.writer_epoch + epoch_step,
        // The sequence number of the additional writes below.
        last_sequence: source_manifest.last_sequence + 1,
        trees: source_manifest.trees,
        ..Manifest::default()
    };

    let new_shard = Snapshot::empty(&plan.target, shard.number);
    // The keys that differ from the original shard's are written to an additional file.
    let mut files = FileWriter::new(&new_shard, manifest.writer_epoch, manifest.last_sequence, time_ms);
    // The list of journal members is deleted, because they belong to the original cluster: if the new one asked them,
    // they would refuse the original writer from then on.
    files.add(WriteOp::Delete(keys::journal_members())).await?;
    files.add(WriteOp::Put(keys::format(Format::Backups), FORMAT_MARKER_VALUE)).await?;
    let new_files = files.finish().await?;

    if shard.is_manifest_lost {
        // No manifest is written here. The repair builds one from the files, with an epoch above this floor's.
        write_floor(&plan.target, shard.number, Floor { epoch: manifest.writer_epoch, wal_id: 0 }).await?;
        return Ok(());
    }

    // Both keys above begin with `META`. The new files go to the front, because SlateDB lists its unmerged (L0) files
    // newest first.
    let header_tree = manifest.trees.entry(SegmentPrefix::META.to_bytes()).or_default();
    header_tree.l0.splice(..0, new_files);

    let path = new_shard.numbered(ShardFolder::Manifests, 1);
    let content = manifest.encode(SegmentPrefixExtractor.name());
    put(&plan.target, &path, with_checksum(&path, content.into())).await?;
    Ok(())
}
