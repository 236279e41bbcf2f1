//! Backups: copies of restore points in another bucket.
//!
//! Points of the same origin share their objects in the backup. A copy transfers and verifies the objects that the
//! backup lacks, and writes the record last. A deletion removes the record first. It then starts with all listed
//! objects, and strikes off those that a kept point needs. To learn which data objects those are, it scans the point's
//! files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use lockgate_bucket::Bucket;
use lockgate_extensions::CopyOptions;
use lockgate_log::store::StoreError;
use object_store::path::Path;
use tokio::sync::watch;

use super::inventory::{Inventory, file_ids, needed_objects};
use super::lock::{LockKind, Locks};
use super::plan::{Listings, ShardPlan};
use super::transfer::{CorruptObjects, Transfers, differs};
use super::{BACKUP_FOLDER, PARALLEL_SHARDS, PointStore, RestorePoint, delete_all, failed, put, store_checksums};
use crate::check::snapshot::ShardFolder;
use crate::check::snapshot::Snapshot;
use crate::integrity::has_objects;
use crate::object_reads::{get, list, stem};
use crate::validation::has_valid_checksum;
use crate::{corrupt, rejected, unknown};

/// The candidates for deletion in a shard of a backup: all listed objects, except the data objects known to be needed.
struct DeletionCandidates {
    /// The shard's listing. Data objects are removed from it as they turn out to be needed.
    listed: Inventory,
    /// The sets of files, as [`file_ids`] returns them, whose data objects were already removed from `listed`.
    scanned_file_sets: BTreeSet<Vec<u128>>,
}

/// The result of planning the copy of a point.
struct CopyPlan {
    plans: Vec<ShardPlan>,
    unused: BTreeMap<u32, DeletionCandidates>,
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

    /// Copies a point, and then deletes the earlier ones of its origin that are not to be kept. Returns the ids of the
    /// deleted points.
    pub async fn copy_from(
        &self,
        from: &Self,
        point: &RestorePoint,
        options: CopyOptions,
        transfers: &Arc<Transfers>,
    ) -> Result<Vec<String>, StoreError> {
        let locks = Locks::new(&self.bucket, &transfers.progress);
        let copying = Box::pin(self.copy_point(from, point, options.checksums, transfers));
        let unused = locks.hold(LockKind::Copy, copying).await?;

        let Some(keep) = options.keep else { return Ok(Vec::new()) };
        let deleting = Box::pin(self.delete_surplus(point, keep, unused));
        locks.hold(LockKind::Delete, deleting).await
    }

    /// Deletes the oldest points of `point`'s origin until `keep` are left, but only those before `point`. Then deletes
    /// the objects that are no longer needed, and returns the ids of the deleted points.
    ///
    /// For example, with the points A, B, C and D and `keep` 1, copying D deletes A, B and C. Copying B again deletes only A.
    async fn delete_surplus(
        &self,
        point: &RestorePoint,
        keep: usize,
        unused: BTreeMap<u32, DeletionCandidates>,
    ) -> Result<Vec<String>, StoreError> {
        let mut points = self.read_all().await?;
        points.retain(|other| other.origin == point.origin);
        let earlier_count =
            points.iter().position(|other| other.id == point.id).ok_or_else(|| self.not_found(&point.id))?;
        let surplus_count = points.len().saturating_sub(keep).min(earlier_count);
        let (surplus_points, kept_points) = points.split_at(surplus_count);

        let mut deleted_ids = Vec::new();
        for surplus_point in surplus_points {
            self.delete(&surplus_point.id).await?;
            deleted_ids.push(surplus_point.id.clone());
        }
        for (shard, candidates) in unused {
            candidates.delete(&self.origin_bucket(point), shard, kept_points).await?;
        }
        Ok(deleted_ids)
    }

    /// Copies the objects that this backup lacks, and then the point's record. Returns the candidates for deletion, by
    /// shard. With `verify_again`, objects that an earlier copy has verified are not trusted.
    async fn copy_point(
        &self,
        from: &Self,
        point: &RestorePoint,
        verify_again: bool,
        transfers: &Arc<Transfers>,
    ) -> Result<BTreeMap<u32, DeletionCandidates>, StoreError> {
        let backup_points = self.read_valid().await?;
        let existing_copy = backup_points.iter().find(|other| other.id == point.id);
        if existing_copy.is_some_and(|copy| copy.origin != point.origin) {
            return Err(rejected(format_args!("another cluster has a point {} here; create a new one", point.id)));
        }

        let trusted_point = if verify_again { None } else { find_trusted_point(&backup_points, point) };
        let target = &self.origin_bucket(point);
        let CopyPlan { plans, unused } = plan_copy(from, target, point, trusted_point).await?;

        // Corrupt objects do not stop the transfer. They are reported afterwards, and the record is then not written.
        transfers.run(&plans, CorruptObjects::Skip).await?;
        check_no_damage(from, point, &plans).await?;

        // Store the checksums of the verified objects. With them, a restore need not read these objects.
        for plan in &plans {
            plan.checksums.write_verified(target, plan.source.number).await?;
        }

        // The record comes last, so that the backup lists only complete points.
        let verified_point = RestorePoint { is_verified: true, ..point.clone() };
        if existing_copy != Some(&verified_point) {
            self.write(&verified_point).await?;
        }
        Ok(unused)
    }

    /// Deletes a point of a backup, and then all objects that none of the others needs.
    pub async fn delete_copy(&self, id: &str) -> Result<(), StoreError> {
        let deleting = Box::pin(self.delete_with_unused_objects(id));
        let unwatched_progress = watch::Sender::default();
        Locks::new(&self.bucket, &unwatched_progress).hold(LockKind::Delete, deleting).await
    }

    async fn delete_with_unused_objects(&self, id: &str) -> Result<(), StoreError> {
        // An error is returned only at the end: even if the point does not exist, a killed command may have left its
        // objects.
        let record_result = self.delete(id).await;

        let points = self.read_all().await?;
        for origin_folder in self.folders(self.bucket.path(BACKUP_FOLDER).join("clusters")).await? {
            let mut origin_points = points.clone();
            origin_points.retain(|point| self.origin_bucket(point).prefix == origin_folder);
            let origin_bucket = Bucket { prefix: origin_folder, ..self.bucket.clone() };
            self.delete_unused_of_origin(&origin_bucket, &origin_points).await?;
        }
        record_result
    }

    /// Deletes the objects that none of `kept_points` needs, in all shards of one origin.
    async fn delete_unused_of_origin(
        &self,
        origin_bucket: &Bucket,
        kept_points: &[RestorePoint],
    ) -> Result<(), StoreError> {
        for folder in self.folders(origin_bucket.path("shards")).await? {
            // The name of a shard's folder is its number.
            let Some(shard) = stem(&folder) else { continue };
            let unused = DeletionCandidates {
                listed: Inventory::list(origin_bucket, shard).await?,
                scanned_file_sets: BTreeSet::new(),
            };
            unused.delete(origin_bucket, shard, kept_points).await?;
        }
        Ok(())
    }

    /// Lists the folders directly below `parent`.
    async fn folders(&self, parent: Path) -> Result<Vec<Path>, StoreError> {
        let listing = self.bucket.store.list_with_delimiter(Some(&parent)).await;
        Ok(listing.map_err(|error| failed("listing", &parent, &error))?.common_prefixes)
    }
}

impl DeletionCandidates {
    /// Planning has removed the copied point's data objects from the listing, so that point's files count as scanned.
    fn after_planning(plan: &ShardPlan, target_listing: Inventory) -> Self {
        let scanned_file_sets = plan.source.files.keys().map(|prefix| file_ids(&plan.source, *prefix)).collect();
        Self { listed: target_listing, scanned_file_sets }
    }

    /// Deletes the objects of shard `number` that none of `kept_points` needs. Deletes nothing if one of these points
    /// is damaged, because it is then unknown which objects that point needs.
    async fn delete(
        mut self,
        origin_bucket: &Bucket,
        number: u32,
        kept_points: &[RestorePoint],
    ) -> Result<(), StoreError> {
        // This snapshot only supplies the paths of the shard's folders.
        let folders = Snapshot::empty(origin_bucket, number);
        let mut unused_manifests = list(&*origin_bucket.store, &folders.folder(ShardFolder::Manifests)).await?;
        let mut unused_files = self.listed.files.clone();
        for point in kept_points {
            let Some(&manifest) = point.manifests.get(&number) else { continue };
            let shard = self.listed.snapshot(origin_bucket, number, manifest).await?;

            unused_manifests.remove(&shard.numbered(ShardFolder::Manifests, manifest));
            for file in shard.files.values().flatten() {
                unused_files.remove(&file.meta.location);
            }
            self.exclude_data_objects_of(&shard).await?;

            let is_point_damaged = !shard.damaged.lock().is_empty();
            if is_point_damaged {
                return Ok(());
            }
        }

        let data_objects_folder = folders.folder(ShardFolder::DataObjects);
        let unused_objects =
            self.listed.objects.into_entries().map(move |(name, _size)| name.path(&data_objects_folder));
        delete_all(origin_bucket, unused_objects.chain(unused_files.into_keys()).chain(unused_manifests.into_keys()))
            .await?;

        // The backup's lists of checksums still have entries for the deleted objects.
        let has_no_points = kept_points.is_empty();
        store_checksums::prune(origin_bucket, number, has_no_points).await
    }

    /// Removes the data objects that `shard` needs from the candidates.
    async fn exclude_data_objects_of(&mut self, shard: &Snapshot) -> Result<(), StoreError> {
        // Points often have the same files under a key prefix. Each set of files is scanned only once.
        let mut unscanned_prefixes = Vec::new();
        for &prefix in shard.files.keys() {
            let is_new = self.scanned_file_sets.insert(file_ids(shard, prefix));
            if is_new {
                unscanned_prefixes.push(prefix);
            }
        }

        let mut needed_by_prefix = needed_objects(shard, unscanned_prefixes);
        while let Some((_prefix, objects)) = needed_by_prefix.try_next().await? {
            for (name, _size) in objects.into_entries() {
                self.listed.objects.remove(name);
            }
        }
        Ok(())
    }
}

/// Chooses the point in the backup whose objects are trusted to be intact, and so are not read again. That is a
/// verified earlier copy of `point`, or else the newest verified point of the same origin.
fn find_trusted_point<'a>(backup_points: &'a [RestorePoint], point: &RestorePoint) -> Option<&'a RestorePoint> {
    let is_trusted = |other: &RestorePoint| other.origin == point.origin && other.is_verified;
    match backup_points.iter().find(|other| other.id == point.id) {
        Some(earlier_copy) if is_trusted(earlier_copy) => Some(earlier_copy),
        _ => backup_points.iter().rfind(|other| is_trusted(other)),
    }
}

/// Lists each shard in both buckets, copies its manifest to `target`, and plans the copy of its other objects.
async fn plan_copy(
    from: &PointStore,
    target: &Bucket,
    point: &RestorePoint,
    trusted_point: Option<&RestorePoint>,
) -> Result<CopyPlan, StoreError> {
    let source = &from.origin_bucket(point);
    let mut planned_shards = stream::iter(point.manifests.clone())
        .map(|(number, manifest)| async move {
            let mut listings = Listings::read(source, target, number).await?;
            let shard = listings.source.snapshot(source, number, manifest).await?;
            from.check_manifest(point, &shard)?;
            let plan = plan_shard(shard, target, trusted_point, &mut listings).await?;
            Ok::<_, StoreError>((plan, listings.target))
        })
        .buffered(PARALLEL_SHARDS);

    let mut plans = Vec::new();
    let mut unused = BTreeMap::new();
    while let Some((plan, target_listing)) = planned_shards.try_next().await? {
        unused.insert(plan.source.number, DeletionCandidates::after_planning(&plan, target_listing));
        plans.push(plan);
    }
    Ok(CopyPlan { plans, unused })
}

/// Fails if the transfer of `plans` has found a damaged object in the source.
async fn check_no_damage(from: &PointStore, point: &RestorePoint, plans: &[ShardPlan]) -> Result<(), StoreError> {
    let status = from.status_after(point, plans).await?;
    let Some(damaged_object) = status.damaged_objects.first() else { return Ok(()) };
    Err(corrupt(format_args!(
        "the restore point {0} was not copied: {1} is {2} in the source. Restore an earlier version of it, or use \
         another point; `lockgate backup verify {0} --from {3}` names all damage",
        point.id,
        damaged_object.name,
        damaged_object.state,
        from.quoted_url()
    )))
}

/// Copies a shard's manifest to `target`, and plans the copy of its other objects.
/// In `listings.target`, it adds the files that are going to be copied, and strikes off the data objects that the shard needs.
async fn plan_shard(
    shard: Snapshot,
    target: &Bucket,
    trusted_point: Option<&RestorePoint>,
    listings: &mut Listings,
) -> Result<ShardPlan, StoreError> {
    let number = shard.number;
    if shard.is_manifest_lost {
        return Ok(ShardPlan::empty(shard.into(), target));
    }
    let empty_target = Snapshot::empty(target, number);
    copy_manifest(&shard, &empty_target).await?;

    if let Some(manifest) = trusted_point.and_then(|point| point.manifests.get(&number)) {
        let trusted_shard = listings.target.snapshot(target, number, *manifest).await?;
        if !trusted_shard.is_manifest_lost {
            return ShardPlan::copy(shard, &trusted_shard, listings).await;
        }
    }
    // There is no trusted shard. Planning against an empty one trusts no object of the target.
    ShardPlan::copy(shard, &empty_target, listings).await
}

/// Copies the point's manifest, unless the target has it.
async fn copy_manifest(source: &Snapshot, target: &Snapshot) -> Result<(), StoreError> {
    let from = source.numbered(ShardFolder::Manifests, source.last_manifest_id);
    let to = target.numbered(ShardFolder::Manifests, source.last_manifest_id);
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
