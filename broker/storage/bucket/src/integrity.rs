//! Finds the missing objects of a shard that SlateDB would not notice.
//!
//! If all manifests are missing, SlateDB silently creates a new database. If an object of the write-ahead log is
//! missing, it takes that hole for the end of the log.
//!
//! So the objects are compared with the shard's [`Floor`], and with what its manifest says about the log.

use std::fmt;
use std::ops::RangeInclusive;

use futures_util::{FutureExt, TryStreamExt};
use lockgate_bucket::Bucket;
use lockgate_log::store::StoreError;
use object_store::ObjectMeta;
use object_store::path::Path;
use slatedb::manifest::VersionedManifest;

use super::check::Fault;
use super::check::snapshot::Snapshot;
use super::database_store::DatabaseStore;
use super::floor::{Floor, read_floor};
use super::listing::number;
use super::reading::catch_damage;
use super::shard::shard_path;
use super::{corrupt, unknown};
use crate::object_reads::get;

/// The most searches for missing objects. If no two in a row agree, the check fails.
const MAX_SEARCHES: usize = 5;
const MAX_NAMED_OBJECTS: usize = 8;
/// The size of the footer of a write-ahead log object. SlateDB treats an object up to this size as a fence, so it would
/// not notice that such an object is truncated.
const FOOTER_BYTES: u64 = 10;
const REMEDY: &str = "restore the objects, or the cluster with `lockgate backup restore`, or accept the loss with `lockgate cluster repair`";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum MissingObjects {
    /// All manifests are missing, although the shard has a floor or files.
    Manifests,
    /// The manifests after the epoch `found` are missing, up to the floor's.
    NewestManifest { found: u64, floor: u64 },
    /// All objects of the write-ahead log are missing, fences included. The replay would begin at `first`; its end is
    /// unknown.
    WholeWal { first: u64 },
    /// These ids of the write-ahead log are missing. They are in ascending order.
    Wal(Vec<RangeInclusive<u64>>),
}

/// Names the objects relative to the shard's folder.
impl fmt::Display for MissingObjects {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Manifests => formatter.write_str("manifest/"),
            Self::NewestManifest { found, floor } => {
                write!(formatter, "the newest objects of manifest/ (it has epoch {found}, but its floor {floor})")
            }
            Self::WholeWal { .. } => formatter.write_str("wal/"),
            Self::Wal(holes) => {
                let names: Vec<_> = holes.iter().take(MAX_NAMED_OBJECTS).map(wal_names).collect();
                let more = if holes.len() > names.len() { " and more" } else { "" };
                write!(formatter, "{}{more}", names.join(", "))
            }
        }
    }
}

fn wal_names(ids: &RangeInclusive<u64>) -> String {
    let first = ids.start();
    let last = ids.end();
    if first == last { format!("wal/{first:020}.sst") } else { format!("wal/{first:020}.sst to wal/{last:020}.sst") }
}

/// Fails with `Corrupt` if opening the shard would lose writes.
pub(super) async fn check_complete(bucket: &Bucket, shard: u32) -> Result<(), StoreError> {
    let (search_result, boundary_result) =
        tokio::join!(find_missing(bucket, shard), check_boundary(bucket, shard, "compactions"));
    match search_result? {
        Some(missing) => Err(corrupt(format_args!("{} is missing {missing}; {REMEDY}", shard_path(bucket, shard)))),
        None => boundary_result,
    }
}

/// Checks that a folder has an object above the garbage collector's boundary. Without one, SlateDB would repeat its
/// requests for ever.
async fn check_boundary(bucket: &Bucket, shard: u32, name: &str) -> Result<(), StoreError> {
    let folder = shard_path(bucket, shard).join(name);
    let path = shard_path(bucket, shard).join("gc").join(format!("{name}.boundary"));
    let Some(text) = get(bucket, &path).await? else { return Ok(()) };
    // No object is above `u64::MAX`, so a corrupt boundary fails the check.
    let boundary = String::from_utf8_lossy(&text).trim().parse().unwrap_or(u64::MAX);

    let boundary_object = folder.clone().join(format!("{boundary:020}.{name}"));
    let mut newer_objects = bucket.store.list_with_offset(Some(&folder), &boundary_object);
    match newer_objects.try_next().await.map_err(|error| listing_error(&folder, &error))? {
        Some(_) => Ok(()),
        None => {
            Err(corrupt(format_args!("the newest objects of {folder}/ are missing, or {path} is corrupt; {REMEDY}")))
        }
    }
}

/// Builds an error that names the corrupt objects of a shard that SlateDB could not open, because SlateDB's own errors
/// rarely name them. Returns `None` if no corrupt object is found.
pub(super) async fn name_damage(bucket: &Bucket, shard: u32) -> Option<StoreError> {
    let snapshot = Box::pin(Snapshot::read(bucket, shard)).await.ok()?;
    let damaged_objects = snapshot.damaged.into_inner();
    let corrupt_paths = damaged_objects.into_iter().filter(|(_, damage)| damage.fault == Fault::Corrupt);
    let names: Vec<_> = corrupt_paths.take(MAX_NAMED_OBJECTS).map(|(path, _)| path.to_string()).collect();
    if names.is_empty() {
        return None;
    }
    Some(corrupt(format_args!("corrupt objects: {}; {REMEDY}", names.join(", "))))
}

/// Searches for missing objects, and only reads. An owner may write and delete objects meanwhile, so a finding counts
/// when the next search has it too.
pub(super) async fn find_missing(bucket: &Bucket, shard: u32) -> Result<Option<MissingObjects>, StoreError> {
    // The floor and the manifest are read concurrently, because a failover waits for this. The manifest may thus be
    // older than the floor, and cause a false finding. The loop below reads the manifest again, which corrects that.
    let (floor, manifest) = tokio::try_join!(read_floor(bucket, shard), read_manifest(bucket, shard))?;
    let Some(mut previous) = search(bucket, shard, floor, manifest).await? else { return Ok(None) };

    for _ in 1..MAX_SEARCHES {
        let manifest = read_manifest(bucket, shard).await?;
        match search(bucket, shard, floor, manifest).await? {
            None => return Ok(None),
            Some(missing) if missing == previous => return Ok(Some(missing)),
            Some(missing) => previous = missing,
        }
    }
    Err(unknown(format_args!("the bucket's listings of shard {shard} are inconsistent")))
}

pub(super) async fn read_manifest(bucket: &Bucket, shard: u32) -> Result<Option<VersionedManifest>, StoreError> {
    let path = shard_path(bucket, shard);
    let admin = DatabaseStore::admin(bucket, &path);
    // `catch_damage` turns a panic of SlateDB's decoders into an error.
    // The read's error is wrapped in `Ok`, so that an error of the boundary check takes precedence.
    let reading = catch_damage(admin.read_manifest(None)).map(Ok);
    let ((), manifest_result) = tokio::try_join!(check_boundary(bucket, shard, "manifest"), reading)?;

    manifest_result.map_err(|error| match error.kind() {
        // SlateDB reports a manifest that it cannot decode as an internal error.
        slatedb::ErrorKind::Data | slatedb::ErrorKind::Internal => {
            corrupt(format_args!("the newest object of {path}/manifest/ is damaged: {error}"))
        }
        _ => unknown(format_args!("reading {path}/manifest/ from the bucket failed: {error}")),
    })
}

/// Searches once. Returns `None` if no object is missing.
async fn search(
    bucket: &Bucket,
    shard: u32,
    floor: Option<Floor>,
    manifest: Option<VersionedManifest>,
) -> Result<Option<MissingObjects>, StoreError> {
    let path = shard_path(bucket, shard);
    let Some(manifest) = manifest else {
        // Shard 0 is created before all others, so objects of shard 1 prove that it has existed.
        let has_existed = floor.is_some()
            || has_objects(bucket, &path).await?
            || (shard == 0 && has_objects(bucket, &shard_path(bucket, 1)).await?);
        return Ok(has_existed.then_some(MissingObjects::Manifests));
    };

    let floor = floor.unwrap_or_default();
    if manifest.writer_epoch() < floor.epoch {
        return Ok(Some(MissingObjects::NewestManifest { found: manifest.writer_epoch(), floor: floor.epoch }));
    }

    search_wal(bucket, path.join("wal"), floor, &manifest).await
}

/// Searches the part of the write-ahead log that an opening would replay. `wal` is its folder.
async fn search_wal(
    bucket: &Bucket,
    wal: Path,
    floor: Floor,
    manifest: &VersionedManifest,
) -> Result<Option<MissingObjects>, StoreError> {
    let last_flushed_id = manifest.replay_after_wal_id();
    let listing = bucket.store.list_with_offset(Some(&wal), &wal.clone().join(format!("{last_flushed_id:020}")));
    let objects: Vec<_> = listing.try_collect().await.map_err(|error| listing_error(&wal, &error))?;
    check_not_truncated(&objects, last_flushed_id)?;

    let ids: Vec<_> = objects.iter().filter_map(|object| number(&object.location)).collect();
    // A compactor starts only after the first fence, and fences are never deleted. So once a compactor has run, an
    // empty folder means that objects are lost.
    let has_compactor_run = manifest.compactor_epoch() > 0;
    let is_whole_wal_lost = ids.is_empty() && has_compactor_run && !has_objects(bucket, &wal).await?;

    let first_needed_id = last_flushed_id.saturating_add(1);
    // The floor and the manifest each name an id that the log has reached.
    let last_known_id = floor.wal_id.max(manifest.next_wal_sst_id().saturating_sub(1));
    let holes = holes(ids, first_needed_id, last_known_id);
    if !holes.is_empty() {
        return Ok(Some(MissingObjects::Wal(holes)));
    }
    Ok(is_whole_wal_lost.then_some(MissingObjects::WholeWal { first: first_needed_id }))
}

/// Fails if an object of the write-ahead log after `last_flushed_id` is too short for a write, but is not empty.
fn check_not_truncated(objects: &[ObjectMeta], last_flushed_id: u64) -> Result<(), StoreError> {
    for object in objects {
        let is_needed = number(&object.location).is_some_and(|id| id > last_flushed_id);
        let is_truncated = (1..=FOOTER_BYTES).contains(&object.size);
        if is_needed && is_truncated {
            return Err(corrupt(format_args!("{} is truncated; {REMEDY}", object.location)));
        }
    }
    Ok(())
}

/// The ranges of ids that are missing from `ids`, from `first` up to the highest id, or up to `last` if that is higher.
fn holes(mut ids: Vec<u64>, first: u64, last: u64) -> Vec<RangeInclusive<u64>> {
    ids.sort_unstable();
    let mut holes = Vec::new();
    let mut next = first;
    for id in ids {
        if id > next {
            holes.push(next..=id - 1);
        }
        next = next.max(id.saturating_add(1));
    }

    let end = last.saturating_add(1);
    if end > next {
        holes.push(next..=end - 1);
    }
    holes
}

pub(super) async fn has_objects(bucket: &Bucket, folder: &Path) -> Result<bool, StoreError> {
    let first_object =
        bucket.store.list(Some(folder)).try_next().await.map_err(|error| listing_error(folder, &error))?;
    Ok(first_object.is_some())
}

fn listing_error(folder: &Path, error: &object_store::Error) -> StoreError {
    unknown(format_args!("listing {folder} in the bucket failed: {error}"))
}
