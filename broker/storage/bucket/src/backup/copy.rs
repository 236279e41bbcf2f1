//! Backups: copies of restore points in another bucket.
//!
//! A point's *origin* is the cluster that it was taken of. Points with the same origin share their objects in the backup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use lockgate_bucket::Bucket;
use lockgate_common::extensions::CopyOptions;
use lockgate_log::store::StoreError;
use object_store::path::Path;
use tokio::sync::watch;

use super::inventory::{Inventory, file_ids, needed_objects};
use super::lock::Locks;
use super::plan::{Listings, ShardPlan};
use super::transfer::{CorruptObjects, Transfers, differs};
use super::{BACKUP, PARALLEL_SHARDS, PointStore, RestorePoint, delete_all, failed, put, store_checksums};
use crate::check::snapshot::{Snapshot, get, list, stem};
use crate::integrity::has_objects;
use crate::validation::has_valid_checksum;
use crate::{corrupt, rejected, unknown};

/// The candidates for deletion in a shard of a backup: all listed objects, except the data objects known to be needed.
struct Unused {
    listed: Inventory,
    /// The file ids of each prefix whose needed objects were already removed from `listed`.
    scanned: BTreeSet<Vec<u128>>,
}

impl PointStore {
    /// Opens the destination of a backup. Fails if the URL holds a cluster and no backup yet.
    pub async fn for_backup(bucket: Bucket) -> Result<Self, StoreError> {
        let backup = Self { bucket, is_backup: true };
        let bucket = &backup.bucket;
        if has_objects(bucket, &bucket.path("shards")).await? && backup.ids().await?.is_empty() {
            return Err(rejected(format_args!("{} has a cluster; a backup needs its own URL", bucket.object_url(""))));
        }
        Ok(backup)
    }

    /// Fails unless the credentials may write to this backup.
    pub async fn check_writable(&self) -> Result<(), StoreError> {
        super::lock::check_writable(&self.bucket).await
    }

    /// Copies a point, and then deletes the earlier ones of its origin that are not to be kept. Returns their ids.
    pub async fn copy_from(
        &self,
        from: &Self,
        point: &RestorePoint,
        options: CopyOptions,
        transfers: &Arc<Transfers>,
    ) -> Result<Vec<String>, StoreError> {
        let locks = Locks::new(&self.bucket, &transfers.progress);
        let copying = Box::pin(self.copy_point(from, point, options.checksums, transfers));
        let unused = locks.hold("copy", "delete", copying).await?;

        let Some(keep) = options.keep else { return Ok(Vec::new()) };
        let deleting = Box::pin(self.delete_surplus(point, keep, unused));
        locks.hold("delete", "copy", deleting).await
    }

    /// Deletes the oldest points of `point`'s origin until `keep` are left, but only those before `point`. Then deletes
    /// the objects that are no longer needed, and returns the ids of the deleted points.
    async fn delete_surplus(
        &self,
        point: &RestorePoint,
        keep: usize,
        unused: BTreeMap<u32, Unused>,
    ) -> Result<Vec<String>, StoreError> {
        let mut kept = self.read_all().await?;
        kept.retain(|other| other.origin == point.origin);
        let earlier_count =
            kept.iter().position(|other| other.id == point.id).ok_or_else(|| self.not_found(&point.id))?;
        let surplus_count = kept.len().saturating_sub(keep).min(earlier_count);

        let deleted = Vec::from_iter(kept.drain(..surplus_count).map(|old| old.id));
        for id in &deleted {
            self.delete(id).await?;
        }
        for (shard, unused) in unused {
            unused.delete(&self.data(point), shard, &kept).await?;
        }
        Ok(deleted)
    }

    /// Copies the objects that this backup lacks, and then the point's record. Returns the candidates for deletion, by shard.
    async fn copy_point(
        &self,
        from: &Self,
        point: &RestorePoint,
        checksums: bool,
        transfers: &Arc<Transfers>,
    ) -> Result<BTreeMap<u32, Unused>, StoreError> {
        let stored = self.read_valid().await?;
        let existing_copy = stored.iter().find(|other| other.id == point.id);
        if existing_copy.is_some_and(|copy| copy.origin != point.origin) {
            return Err(rejected(format_args!("another cluster has a point {} here; create a new one", point.id)));
        }

        // The objects of a verified point need not be read again, unless the user asks for `checksums`.
        let is_trusted = |other: &&RestorePoint| other.origin == point.origin && other.is_verified && !checksums;
        let trusted = existing_copy.filter(is_trusted).or_else(|| stored.iter().rfind(is_trusted));

        let source = &from.data(point);
        let target = &self.data(point);
        let mut planned = stream::iter(point.manifests.clone())
            .map(|(number, manifest)| async move {
                let mut listed = Listings::read(source, target, number).await?;
                let shard = listed.source.snapshot(source, number, manifest).await?;
                from.check_manifest(point, &shard)?;
                plan_shard(shard, target, trusted, &mut listed).await.map(|plan| (plan, listed.target))
            })
            .buffered(PARALLEL_SHARDS);
        let mut plans = Vec::new();
        let mut unused = BTreeMap::new();
        while let Some((plan, listed)) = planned.try_next().await? {
            let scanned = plan.source.files.keys().map(|prefix| file_ids(&plan.source, *prefix)).collect();
            unused.insert(plan.source.number, Unused { listed, scanned });
            plans.push(plan);
        }

        transfers.run(&plans, CorruptObjects::Skip).await?;
        if let Some(first) = from.status_after(point, &plans).await?.damaged_objects.first() {
            return Err(corrupt(format_args!(
                "the restore point {0} was not copied: {1} is {2} in the source. Restore an earlier version of it, or use \
                 another point; `lockgate backup verify {0} --from {3} --checksums` names all damage",
                point.id,
                first.name,
                first.state,
                from.quoted_url()
            )));
        }

        for plan in &plans {
            plan.checksums.write_verified(target, plan.source.number).await?;
        }

        // The record comes last, so that the backup lists only complete points.
        let verified = RestorePoint { is_verified: true, ..point.clone() };
        if existing_copy != Some(&verified) {
            self.write(&verified).await?;
        }
        Ok(unused)
    }

    /// Deletes a point of a backup, and then all objects that none of the others needs.
    pub async fn delete_copy(&self, id: &str) -> Result<(), StoreError> {
        let deleting = Box::pin(self.delete_with_unused_objects(id));
        Locks::new(&self.bucket, &watch::Sender::default()).hold("delete", "copy", deleting).await
    }

    async fn delete_with_unused_objects(&self, id: &str) -> Result<(), StoreError> {
        // An error is returned only at the end: even if the point does not exist, a killed command may have left its objects.
        let deleted = self.delete(id).await;

        let points = self.read_all().await?;
        for prefix in self.folders(self.bucket.path(BACKUP).join("clusters")).await? {
            let mut kept = points.clone();
            kept.retain(|point| self.data(point).prefix == prefix);
            let data = Bucket { prefix, ..self.bucket.clone() };
            for folder in self.folders(data.path("shards")).await? {
                let Some(shard) = stem(&folder) else { continue };
                let unused = Unused { listed: Inventory::list(&data, shard).await?, scanned: BTreeSet::new() };
                unused.delete(&data, shard, &kept).await?;
            }
        }
        deleted
    }

    async fn folders(&self, parent: Path) -> Result<Vec<Path>, StoreError> {
        let listed = self.bucket.store.list_with_delimiter(Some(&parent)).await;
        Ok(listed.map_err(|error| failed("listing", &parent, &error))?.common_prefixes)
    }
}

impl Unused {
    /// Deletes what none of the points needs. If a point is damaged, its needs are unknown, so nothing is deleted.
    async fn delete(mut self, data: &Bucket, number: u32, kept: &[RestorePoint]) -> Result<(), StoreError> {
        let folders = Snapshot::empty(data, number);
        let mut manifests = list(&*data.store, &folders.folder("manifest")).await?;
        let mut files = self.listed.files.clone();
        for point in kept {
            let Some(&manifest) = point.manifests.get(&number) else { continue };
            let shard = self.listed.snapshot(data, number, manifest).await?;

            manifests.remove(&shard.numbered("manifest", manifest));
            for file in shard.files.values().flatten() {
                files.remove(&file.meta.location);
            }

            // Points often have the same files under a prefix. Each set of files is scanned only once.
            let mut unscanned_prefixes = Vec::new();
            for &prefix in shard.files.keys() {
                let is_new = self.scanned.insert(file_ids(&shard, prefix));
                if is_new {
                    unscanned_prefixes.push(prefix);
                }
            }

            let mut needed_by_prefix = needed_objects(&shard, unscanned_prefixes);
            while let Some((_, needed)) = needed_by_prefix.try_next().await? {
                for (name, _) in needed.into_entries() {
                    self.listed.objects.remove(name);
                }
            }

            if !shard.damaged.lock().is_empty() {
                return Ok(());
            }
        }

        let records = folders.folder("records");
        let objects = self.listed.objects.into_entries().map(move |(name, _)| name.path(&records));
        delete_all(data, objects.chain(files.into_keys()).chain(manifests.into_keys())).await?;
        store_checksums::prune(data, number, kept.is_empty()).await
    }
}

/// Copies a shard's manifest to `target`, and plans the copy of its other objects.
async fn plan_shard(
    shard: Snapshot,
    target: &Bucket,
    trusted: Option<&RestorePoint>,
    listed: &mut Listings,
) -> Result<ShardPlan, StoreError> {
    let number = shard.number;
    let mut verified = Snapshot::empty(target, number);
    if shard.is_manifest_lost {
        return Ok(ShardPlan::empty(shard.into(), target));
    }
    copy_manifest(&shard, &verified).await?;

    if let Some(manifest) = trusted.and_then(|trusted| trusted.manifests.get(&number)) {
        let found = listed.target.snapshot(target, number, *manifest).await?;
        if !found.is_manifest_lost {
            verified = found;
        }
    }
    ShardPlan::copy(shard, &verified, listed).await
}

/// Copies the point's manifest, unless the target has it.
async fn copy_manifest(source: &Snapshot, target: &Snapshot) -> Result<(), StoreError> {
    let from = source.numbered("manifest", source.last_manifest);
    let to = target.numbered("manifest", source.last_manifest);
    let (original, copy) = tokio::try_join!(get(&source.bucket, &from), get(&target.bucket, &to))?;
    let original = original.ok_or_else(|| unknown(format_args!("{from} was just deleted")))?;

    match copy {
        Some(copy) if copy == original => return Ok(()),
        Some(copy) if has_valid_checksum(&copy) => return Err(differs(&to)),
        // The copy is damaged or missing.
        Some(_) | None => put(&target.bucket, &to, original.clone()).await?,
    }

    if get(&target.bucket, &to).await? != Some(original) {
        return Err(unknown(format_args!("{to} differs from what was written")));
    }
    Ok(())
}
