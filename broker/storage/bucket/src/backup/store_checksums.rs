//! The checksums that a backup's store reported for its objects when they were verified. A copy for which the store
//! reports the same checksum does not have to be read.
//!
//! Each run of `backup copy` adds a *list* to each shard's `checksums/`: an object with the [`Fingerprint`]s that the
//! run has verified.
//!
//! Invariant: these lists are only a shortcut. An entry that is lost or corrupt matches no object, which is then read.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use lockgate_bucket::Bucket;
use lockgate_log::store::StoreError;
use object_store::ObjectMeta;
use object_store::path::Path;
use parking_lot::Mutex;
use uuid::Uuid;

use super::plan::ShardPlan;
use super::{PARALLEL_READS, delete_all, failed, put};
use crate::check::retry;
use crate::check::snapshot::ShardFolder;
use crate::object_reads::{get, list};
use crate::objects::layout::ObjectName;
use crate::shard::shard_path;

const FOLDER: &str = "checksums";
/// A shard's lists are merged when there are more than this. A merge has to list all of the shard's objects, so it is
/// not done after every copy.
const MAX_LISTS: usize = 32;
/// With this, a list has at most 8 MiB, like the other requests of a copy.
const MAX_ENTRIES_PER_LIST: usize = 1 << 19;
const MD5_HEX_DIGITS: usize = 32;

/// An object's checksum combined with its name, so that one intact object cannot stand in for another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fingerprint(u128);

impl Fingerprint {
    /// Returns `None` unless the ETag has the form of an MD5, as on S3 and Google Cloud. An ETag that only looks like
    /// an MD5 does no harm: it differs between an object and its copy, so the copy is read.
    pub(super) fn of(object: &ObjectMeta) -> Option<Self> {
        let digits = object.e_tag.as_deref()?.trim_matches('"');
        if digits.len() != MD5_HEX_DIGITS {
            return None;
        }

        let checksum = u128::from_str_radix(digits, 16).ok()?;
        let name_and_size = format!("{} {}", object.location.filename()?, object.size);
        let name_hash = crc32c::crc32c(name_and_size.as_bytes());
        Some(Self(checksum ^ u128::from(name_hash)))
    }
}

/// The fingerprints of one shard during a command.
#[derive(Default)]
pub(super) struct StoreChecksums {
    /// The fingerprints that the backup has recorded and that its objects still have, sorted.
    recorded: Vec<Fingerprint>,
    /// The fingerprints of the copies that this command has verified.
    verified: Mutex<Vec<Fingerprint>>,
}

pub(super) struct RecordedChecksums {
    pub(super) checksums: StoreChecksums,
    pub(super) covered_bytes: u64,
}

impl StoreChecksums {
    /// Reads the recorded fingerprints of the objects in a restore's plan.
    pub(super) async fn load(plan: &ShardPlan) -> Result<RecordedChecksums, StoreError> {
        let shard = &plan.source;
        let records = shard.folder(ShardFolder::DataObjects);
        let files = BTreeMap::from_iter(plan.files.iter().map(|(file, _)| (&file.meta.location, file.meta.size)));

        let mut recorded = Vec::new();
        let mut covered_bytes = 0;
        let lists = list_names(&shard.bucket, shard.number).await?;
        visit_unchanged(&shard.bucket, shard.number, lists, &mut |object, fingerprint| {
            let planned_size = match ObjectName::parse(&records, &object.location) {
                Some(name) => plan.objects.values().find_map(|objects| objects.get(name)),
                None => files.get(&object.location).copied(),
            };
            if planned_size == Some(object.size) {
                recorded.push(fingerprint);
                covered_bytes += object.size;
            }
        })
        .await?;

        recorded.sort_unstable();
        Ok(RecordedChecksums { checksums: Self { recorded, ..Self::default() }, covered_bytes })
    }

    pub(super) fn has_recorded(&self) -> bool {
        !self.recorded.is_empty()
    }

    pub(super) fn is_recorded(&self, fingerprint: Fingerprint) -> bool {
        self.recorded.binary_search(&fingerprint).is_ok()
    }

    pub(super) fn add_verified(&self, fingerprint: Fingerprint) {
        self.verified.lock().push(fingerprint);
    }

    pub(super) async fn write_verified(&self, backup: &Bucket, shard: u32) -> Result<(), StoreError> {
        let verified = std::mem::take(&mut *self.verified.lock());
        write(backup, shard, &verified).await
    }
}

/// Replaces the shard's lists by new ones without the entries of deleted objects. Does so only if there are many lists,
/// or if no restore point is left.
pub(super) async fn prune(backup: &Bucket, shard: u32, has_no_points: bool) -> Result<(), StoreError> {
    let lists = list_names(backup, shard).await?;
    let is_due = lists.len() > MAX_LISTS || has_no_points;
    if !is_due {
        return Ok(());
    }

    let mut fingerprints = Vec::new();
    visit_unchanged(backup, shard, lists.clone(), &mut |_, fingerprint| fingerprints.push(fingerprint)).await?;
    write(backup, shard, &fingerprints).await?;
    delete_all(backup, lists.into_iter()).await
}

async fn list_names(backup: &Bucket, shard: u32) -> Result<Vec<Path>, StoreError> {
    let folder = shard_path(backup, shard).join(FOLDER);
    Ok(retry(|| list(&*backup.store, &folder)).await?.into_keys().collect())
}

async fn write(backup: &Bucket, shard: u32, fingerprints: &[Fingerprint]) -> Result<(), StoreError> {
    for entries in fingerprints.chunks(MAX_ENTRIES_PER_LIST) {
        let path = shard_path(backup, shard).join(FOLDER).join(Uuid::new_v4().to_string());
        let bytes = Vec::from_iter(entries.iter().flat_map(|Fingerprint(bits)| bits.to_be_bytes()));
        retry(|| put(backup, &path, bytes.clone())).await?;
    }
    Ok(())
}

/// Reads the fingerprints in these lists, and returns them sorted.
async fn read_lists(backup: &Bucket, lists: Vec<Path>) -> Result<Vec<Fingerprint>, StoreError> {
    let reads = stream::iter(lists).map(|path| async move { retry(|| get(backup, &path)).await });
    let mut reads = reads.buffer_unordered(PARALLEL_READS);

    let mut fingerprints = Vec::new();
    while let Some(content) = reads.try_next().await? {
        // A list that was deleted meanwhile counts as empty.
        let bytes = content.unwrap_or_default();
        let (entries, _incomplete) = bytes.as_chunks();
        for entry in entries {
            fingerprints.push(Fingerprint(u128::from_be_bytes(*entry)));
        }
    }
    fingerprints.sort_unstable();
    Ok(fingerprints)
}

/// Visits the shard's objects whose fingerprints are in one of the lists.
async fn visit_unchanged(
    backup: &Bucket,
    shard: u32,
    lists: Vec<Path>,
    visit: &mut (dyn FnMut(&ObjectMeta, Fingerprint) + Send),
) -> Result<(), StoreError> {
    let recorded = read_lists(backup, lists).await?;
    if recorded.is_empty() {
        return Ok(());
    }

    let folder = shard_path(backup, shard);
    let mut listing = backup.store.list(Some(&folder));
    while let Some(object) = listing.try_next().await.map_err(|error| failed("listing", &folder, &error))? {
        if let Some(fingerprint) = Fingerprint::of(&object)
            && recorded.binary_search(&fingerprint).is_ok()
        {
            visit(&object, fingerprint);
        }
    }
    Ok(())
}
