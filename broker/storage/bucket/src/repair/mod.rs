//! Makes a damaged shard readable again, and accepts the loss.
//!
//! 1. A *lock manifest* with a higher epoch fences the owner. It names an unknown format of keys, so no broker opens the shard.
//! 2. The readable data of the damaged prefixes is written to new files.
//! 3. Objects that may contain lost records are copied to `set-aside/<shard>/<epoch>/`, safe from garbage collection.
//! 4. The next manifest names the new files, and ends the repair.
//!
//! Invariant: nothing is deleted, and the shard's content changes only in the last step. An interrupted repair can be repeated, and
//! of two concurrent ones the earlier fails.

pub(super) mod files;
pub(super) mod manifest;
mod rewrite;
pub(super) mod skip;

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use lockgate_bucket::Bucket;
use lockgate_log::store::StoreError;
use object_store::buffered::BufWriter;
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt, PutMode};
use slatedb::PrefixExtractor;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;

use self::manifest::Manifest;
use self::skip::OffsetSkip;
use super::check::segments::ShardScan;
use super::check::snapshot::Snapshot;
use super::check::{Fault, ShardReport, check_shard, read_moved_rows, retry};
use super::create_if_absent::create_if_absent;
use super::floor::{Floor, write_floor};
use super::keys::{self, SegmentPrefixExtractor};
use super::objects::layout::ObjectName;
use super::{rejected, unknown};
use crate::check::snapshot::ShardFolder;
use crate::object_reads::{get, list, stem};

/// The name that a manifest has in place of the format of the keys while a repair runs.
pub(super) const LOCK_EXTRACTOR_NAME: &str = "lockgate-repair";
pub(super) const LOCK_EXTRACTOR_NAME_WITHOUT_FILES: &str = "lockgate-repair-without-files";
/// Clients ignore a leader with an epoch below one that they have seen.
const EPOCHS_SKIPPED_IF_UNKNOWN: u64 = 1_000;
const PARALLEL_COPIES: usize = 4;

pub struct RepairedShard {
    /// The damage after the owner was fenced.
    pub report: ShardReport,
    /// The folder with the objects that were set aside, relative to the cluster's URL.
    pub set_aside: String,
    /// Whether a check after the repair has found no damage.
    pub is_complete: bool,
}

/// A lock manifest that is stored in the bucket.
struct LockManifest {
    id: u64,
    manifest: Manifest,
}

/// Repairs a shard that [`check`](super::check()) has found damaged. Returns `None` if the shard is no longer damaged.
/// With `verify_checksums`, its checks read all data objects. If the shard has lost writes, its partitions skip offsets as
/// `skip` says.
pub fn repair<'a>(
    bucket: &'a Bucket,
    damage: &'a ShardReport,
    verify_checksums: bool,
    skip: Option<&'a OffsetSkip>,
) -> BoxFuture<'a, Result<Option<RepairedShard>, StoreError>> {
    Box::pin(repair_shard(bucket, damage, verify_checksums, skip))
}

async fn repair_shard(
    bucket: &Bucket,
    damage: &ShardReport,
    verify_checksums: bool,
    skip: Option<&OffsetSkip>,
) -> Result<Option<RepairedShard>, StoreError> {
    let number = damage.shard;
    let report_before = check_again(bucket, damage, verify_checksums).await?;
    if !report_before.is_damaged() {
        return Ok(None);
    }

    let LockManifest { id: lock_manifest_id, mut manifest } = retry(|| fence(bucket, number)).await?;

    // A partition that has moved is described in several shards, so the scan also gets the entries of the others.
    let moved_rows = read_moved_rows(bucket).await?;
    let mut scan = retry(|| ShardScan::new(bucket, number, &moved_rows, verify_checksums)).await?;
    if scan.may_lack_headers
        && let Some(skip) = skip
    {
        scan.headers.others.insert(keys::offset_skip(), skip.encode());
    }
    let shard = &scan.shard;
    if shard.last_manifest_id != lock_manifest_id {
        return Err(rejected(format_args!("shard {number} was changed meanwhile; repeat the repair")));
    }

    let report = find_damage_under_lock(&scan, damage, report_before).await?;

    let orphans = rewrite::rewrite(&scan, &report.prefixes, &mut manifest).await?;
    let set_aside = format!("set-aside/{number}/{}", manifest.writer_epoch);
    copy_endangered(shard, &report, orphans, &bucket.path(&set_aside)).await?;
    unlock(shard, manifest, lock_manifest_id).await?;

    let report_after = check_again(bucket, &report, verify_checksums).await?;
    Ok(Some(RepairedShard { report, set_aside, is_complete: !report_after.is_damaged() }))
}

/// Finds the damage to repair, now that no owner can change the shard. The newest manifest of `scan` is the lock manifest.
/// `damage` selects the prefixes, and `report_before` is from just before the fencing.
async fn find_damage_under_lock(
    scan: &ShardScan,
    damage: &ShardReport,
    report_before: ShardReport,
) -> Result<ShardReport, StoreError> {
    let mut report = ShardReport { shard: damage.shard, ..ShardReport::default() };
    let mut start_key = Bytes::new();
    scan.examine(Some(&damage.prefixes), &mut start_key, &mut report).await?;

    // The scan reports the lock manifest as an unfinished repair, which is no damage here.
    report.objects.remove(&scan.shard.numbered(ShardFolder::Manifests, scan.shard.last_manifest_id));
    // The scan no longer sees a damaged manifest or list of compactions, because fencing has written newer ones.
    report.objects.extend(report_before.objects);
    Ok(report)
}

/// Checks the shard and the prefixes that an earlier report names.
async fn check_again(bucket: &Bucket, report: &ShardReport, verify_checksums: bool) -> Result<ShardReport, StoreError> {
    let moved_rows = read_moved_rows(bucket).await?;
    let unwatched_progress = watch::Sender::default();
    check_shard(bucket, report.shard, &moved_rows, verify_checksums, Some(&report.prefixes), &unwatched_progress).await
}

/// Writes the floor and the manifest that ends the repair.
async fn unlock(shard: &Snapshot, mut manifest: Manifest, lock_manifest_id: u64) -> Result<(), StoreError> {
    let bucket = &shard.bucket;
    let number = shard.number;
    // The new files include the write-ahead log, so nothing is left to replay.
    manifest.replay_after_wal_id = shard.last_wal_id;
    manifest.last_wal_id = shard.last_wal_id;
    write_floor(bucket, number, Floor { epoch: manifest.writer_epoch, wal_id: shard.last_wal_id }).await?;

    let content = manifest.encode(SegmentPrefixExtractor.name());
    let is_created = create(bucket, &shard.numbered(ShardFolder::Manifests, lock_manifest_id + 1), content).await?;
    if !is_created {
        return Err(rejected(format_args!("another repair of shard {number} has begun")));
    }
    Ok(())
}

/// Copies to `folder` the objects that may still contain lost records, and that garbage collection would delete after the repair.
/// `orphans` are the data objects among them.
async fn copy_endangered(
    shard: &Snapshot,
    report: &ShardReport,
    orphans: BTreeSet<ObjectName>,
    folder: &Path,
) -> Result<(), StoreError> {
    let data_objects_folder = shard.folder(ShardFolder::DataObjects);
    let mut paths: BTreeSet<_> = orphans.into_iter().map(|name| name.path(&data_objects_folder)).collect();
    paths.extend(report.objects.iter().filter(|(_, fault)| **fault == Fault::Corrupt).map(|(path, _)| path.clone()));

    let slatedb_files_folder = shard.folder(ShardFolder::Files);
    let has_damaged_file = report.objects.keys().any(|path| path.prefix_matches(&slatedb_files_folder));
    if has_damaged_file && !shard.is_manifest_lost {
        // The files that the damaged one was merged from may still exist, although the manifest no longer names them.
        paths.extend(shard.files_outside_manifest.iter().cloned());
    }

    let copies: Vec<_> = paths.into_iter().map(|path| copy(shard, path, folder.clone())).collect();
    stream::iter(copies).buffer_unordered(PARALLEL_COPIES).try_collect::<()>().await.map_err(unknown)
}

/// Fences the owner, stops its last writes, and empties SlateDB's list of compactions.
async fn fence(bucket: &Bucket, number: u32) -> Result<LockManifest, StoreError> {
    let mut shard = Snapshot::read(bucket, number).await?;
    let lock = write_lock_manifest(bucket, &mut shard).await?;
    // The empty object takes the number that the owner's next write would need.
    create_next(&shard, ShardFolder::Wal, shard.last_wal_id, Bytes::new()).await?;
    create_next(&shard, ShardFolder::Compactions, shard.last_compactions_id, lock.manifest.encode_compactions())
        .await?;
    reset_damaged_boundaries(bucket, shard).await?;
    Ok(lock)
}

/// Sets each damaged boundary to 0.
async fn reset_damaged_boundaries(bucket: &Bucket, shard: Snapshot) -> Result<(), StoreError> {
    let boundaries = shard.folder(ShardFolder::Boundaries);
    for path in shard.damaged.into_inner().into_keys() {
        if path.prefix_matches(&boundaries) {
            bucket.store.put(&path, "0".into()).await.map_err(unknown)?;
        }
    }
    Ok(())
}

/// How to get above the epochs of all owners that a shard has had.
struct EpochRaise {
    /// The highest epoch that is recorded outside of the manifest.
    highest_known: u64,
    increase: u64,
}

impl EpochRaise {
    async fn for_shard(bucket: &Bucket, shard: &Snapshot) -> Result<Self, StoreError> {
        let is_epoch_lost = shard.is_manifest_lost || has_damaged_manifest(shard);
        if !is_epoch_lost {
            return Ok(Self { highest_known: shard.floor.epoch, increase: 1 });
        }

        // The owner of shard 0 is the controller, so the names in the folder `controller` show which epochs it has had.
        let controller_epoch = if shard.number == 0 { last_controller_epoch(bucket).await? } else { 0 };
        Ok(Self { highest_known: shard.floor.epoch.max(controller_epoch), increase: EPOCHS_SKIPPED_IF_UNKNOWN })
    }

    fn apply(&self, manifest: &mut Manifest) {
        manifest.writer_epoch = manifest.writer_epoch.max(self.highest_known) + self.increase;
        manifest.compactor_epoch = manifest.writer_epoch.max(manifest.compactor_epoch + self.increase);
    }
}

fn has_damaged_manifest(shard: &Snapshot) -> bool {
    let manifests = shard.folder(ShardFolder::Manifests);
    shard.damaged.lock().keys().any(|path| path.prefix_matches(&manifests))
}

/// Writes the lock manifest, with a higher epoch than any owner has had.
async fn write_lock_manifest(bucket: &Bucket, shard: &mut Snapshot) -> Result<LockManifest, StoreError> {
    let is_manifest_lost = shard.is_manifest_lost;
    let epoch_raise = EpochRaise::for_shard(bucket, shard).await?;

    loop {
        let mut manifest = shard.manifest.as_ref().map(Manifest::of).unwrap_or_default();
        epoch_raise.apply(&mut manifest);
        if is_manifest_lost {
            manifest.trees.clear();
        }

        let encoded =
            manifest.encode(if is_manifest_lost { LOCK_EXTRACTOR_NAME_WITHOUT_FILES } else { LOCK_EXTRACTOR_NAME });
        let id = shard.last_manifest_id + 1;
        let path = shard.numbered(ShardFolder::Manifests, id);
        // `create` would accept an existing object with the same bytes. Then two concurrent repairs would both succeed.
        match bucket.store.put_opts(&path, encoded.into(), PutMode::Create.into()).await {
            Ok(_) => return Ok(LockManifest { id, manifest }),
            // The owner or another repair has written a manifest meanwhile. Try again on top of it.
            Err(Error::AlreadyExists { .. }) if !is_manifest_lost => shard.read_manifest().await?,
            Err(error) => return Err(unknown(error)),
        }
    }
}

async fn last_controller_epoch(bucket: &Bucket) -> Result<u64, StoreError> {
    let controllers = list(&*bucket.store, &bucket.path("controller")).await?;
    Ok(controllers.keys().filter_map(stem::<u64>).max().unwrap_or(0))
}

/// Creates the next object in a folder of numbered objects. `last` is the highest number that is known to be used.
async fn create_next(shard: &Snapshot, folder: ShardFolder, last: u64, content: Bytes) -> Result<(), StoreError> {
    let bucket = &shard.bucket;
    // The owner may have written more objects since, and garbage collection may have freed the numbers just after `last`.
    let listing = bucket.store.list_with_offset(Some(&shard.folder(folder)), &shard.numbered(folder, last));
    let newer_objects: Vec<_> = listing.try_collect().await.map_err(unknown)?;
    let newer_numbers = newer_objects.iter().filter_map(|object| stem::<u64>(&object.location));
    let mut number = newer_numbers.fold(last, u64::max) + 1;

    loop {
        let is_created = create(bucket, &shard.numbered(folder, number), content.clone()).await?;
        if is_created {
            return Ok(());
        }
        number += 1;
    }
}

/// Creates an object if it is absent. Returns false if another writer may have created it.
async fn create(bucket: &Bucket, path: &Path, content: Bytes) -> Result<bool, StoreError> {
    let store = &*bucket.store;
    match create_if_absent(store, path, || store.put_opts(path, content.clone().into(), PutMode::Create.into())).await {
        // An existing empty object may be the fence of an owner that is still writing.
        Err(Error::AlreadyExists { .. }) if content.is_empty() => Ok(false),
        // An object with the same content counts as an earlier attempt of this request.
        Err(Error::AlreadyExists { .. }) => Ok(get(bucket, path).await? == Some(content)),
        Err(error) => Err(unknown(format_args!("writing {path} failed: {error}"))),
        Ok(_) => Ok(true),
    }
}

/// Copies an object to `folder`, under its path relative to the shard. An object outside the shard is skipped.
async fn copy(shard: &Snapshot, path: Path, folder: Path) -> std::io::Result<()> {
    let Some(relative_parts) = path.prefix_match(&shard.path) else { return Ok(()) };
    let target = relative_parts.fold(folder, Path::join);
    let mut pieces = match shard.bucket.store.get(&path).await {
        // A missing object is garbage that the last owner was deleting.
        Err(Error::NotFound { .. }) => return Ok(()),
        found => found?.into_stream(),
    };

    let mut writer = BufWriter::new(shard.bucket.store.clone(), target).with_max_concurrency(1);
    while let Some(piece) = pieces.try_next().await? {
        writer.put(piece).await?;
    }
    writer.shutdown().await
}
