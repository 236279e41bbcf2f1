//! Finds the missing and corrupt objects of restore points. It only reads.
//!
//! One listing of each shard shows for all points which objects are missing or too short. Their content is verified
//! only on request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use lockgate_bucket::Bucket;
use lockgate_extensions::RestorePointStatus;
use lockgate_log::store::StoreError;
use object_store::path::Path;

use super::inventory::{Inventory, ObjectSizes, file_ids, needed_objects};
use super::plan::{Action, ShardPlan};
use super::transfer::{CorruptObjects, Transfers};
use super::{PARALLEL_SHARDS, PointStore, RestorePoint};
use crate::check::Fault;
use crate::check::snapshot::ShardFolder;
use crate::check::snapshot::Snapshot;
use crate::keys::SegmentPrefix;

const MAX_NAMED_OBJECTS_PER_SHARD: usize = 100;

type Faults = BTreeMap<Path, Fault>;
/// A point's position in the list of the points that are verified.
type PointIndex = usize;

/// Identifies a shard in a backup, which has a folder for each cluster.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ShardLocation {
    cluster_folder: Path,
    number: u32,
}

impl PointStore {
    /// The status of all points, verified without checksums. If that fails or times out, they are returned as
    /// unverified.
    pub async fn list(&self, timeout: Duration) -> Result<Vec<RestorePointStatus>, StoreError> {
        if let Ok(result) = tokio::time::timeout(timeout, self.verify_all_by_listing()).await
            && let Ok(verified_statuses) = result
        {
            return Ok(verified_statuses);
        }
        let statuses = self.statuses().await?.into_iter();
        Ok(statuses.map(|status| RestorePointStatus { unverified: true, ..status }).collect())
    }

    /// [`Self::verify`] for all points.
    pub fn verify_all<'a>(
        &'a self,
        checksum_reader: Option<&'a Arc<Transfers>>,
    ) -> BoxFuture<'a, Result<Vec<RestorePointStatus>, StoreError>> {
        self.verify(None, checksum_reader)
    }

    /// Verifies one point, or all. With `checksum_reader`, it also reads each object once.
    pub fn verify<'a>(
        &'a self,
        id: Option<&'a str>,
        checksum_reader: Option<&'a Arc<Transfers>>,
    ) -> BoxFuture<'a, Result<Vec<RestorePointStatus>, StoreError>> {
        Box::pin(async move {
            let (points, unreadable_ids) = if id.is_some() {
                (vec![self.read(id).await?], Vec::new())
            } else {
                self.read_points_and_unreadable_ids().await?
            };

            let mut statuses = self.statuses_of(&points).await?;
            self.verify_objects(&points, checksum_reader, &mut statuses).await?;

            // If a point is listed but could not be read, its record is corrupt.
            for id in unreadable_ids {
                let record = Fault::Corrupt.of_object(&self.bucket, &self.folder().join(id.as_str()));
                statuses.push(RestorePointStatus { id, damaged_objects: vec![record], ..Default::default() });
            }
            statuses.sort_by(|one, other| one.id.cmp(&other.id));

            // A point that was deleted meanwhile would look damaged, so it is left out.
            let remaining_ids = self.ids().await?;
            statuses.retain(|status| remaining_ids.contains(&status.id));
            Ok(statuses)
        })
    }

    async fn verify_all_by_listing(&self) -> Result<Vec<RestorePointStatus>, StoreError> {
        self.verify(None, None).await
    }

    async fn read_points_and_unreadable_ids(&self) -> Result<(Vec<RestorePoint>, Vec<String>), StoreError> {
        let listed_ids = self.ids().await?;
        let points = self.read_valid().await?;
        let unreadable_ids = listed_ids.into_iter().filter(|id| points.iter().all(|point| point.id != *id)).collect();
        Ok((points, unreadable_ids))
    }

    /// Adds the damaged objects of each point to its status. `statuses` has the order of `points`.
    async fn verify_objects(
        &self,
        points: &[RestorePoint],
        checksum_reader: Option<&Arc<Transfers>>,
        statuses: &mut [RestorePointStatus],
    ) -> Result<(), StoreError> {
        // For each shard, the manifest id that each point has in it.
        let mut shards = BTreeMap::<ShardLocation, BTreeMap<PointIndex, u64>>::new();
        for (index, point) in points.iter().enumerate() {
            for (&number, &manifest) in &point.manifests {
                let location = ShardLocation { cluster_folder: self.origin_bucket(point).prefix, number };
                shards.entry(location).or_default().insert(index, manifest);
            }
        }

        let mut results = stream::iter(shards)
            .map(|(ShardLocation { cluster_folder, number }, manifests)| async move {
                let origin_bucket = Bucket { prefix: cluster_folder, ..self.bucket.clone() };
                verify_shard(&origin_bucket, number, manifests, checksum_reader)
                    .await
                    .map(|faults_by_point| (number, faults_by_point))
            })
            .buffered(PARALLEL_SHARDS);
        while let Some((number, faults_by_point)) = results.try_next().await? {
            for (index, faults) in faults_by_point {
                self.add_faults(&mut statuses[index], number, faults);
            }
        }
        Ok(())
    }

    /// The status of a point with the damage that its transfer has found. Fails if the cause is the point's deletion.
    pub(super) async fn status_after(
        &self,
        point: &RestorePoint,
        plans: &[ShardPlan],
    ) -> Result<RestorePointStatus, StoreError> {
        let mut status = self.status(point);
        for plan in plans {
            self.add_faults(&mut status, plan.source.number, faults_of(&plan.source));
        }
        if status.is_damaged() {
            self.check_not_deleted(point).await?;
        }
        Ok(status)
    }

    async fn check_not_deleted(&self, point: &RestorePoint) -> Result<(), StoreError> {
        self.read(Some(&point.id)).await?;
        Ok(())
    }

    /// Adds a shard's faults to the status. Any fault puts the shard among the `missing_shards`.
    fn add_faults(&self, status: &mut RestorePointStatus, shard: u32, faults: Faults) {
        if !faults.is_empty() && !status.missing_shards.contains(&shard) {
            status.missing_shards.push(shard);
        }
        for (path, fault) in faults.iter().take(MAX_NAMED_OBJECTS_PER_SHARD) {
            status.damaged_objects.push(fault.of_object(&self.bucket, path));
        }
    }
}

fn faults_of(shard: &Snapshot) -> Faults {
    shard.damaged.lock().iter().map(|(path, damage)| (path.clone(), damage.fault)).collect()
}

/// Finds the faults of one shard in several points.
async fn verify_shard(
    origin_bucket: &Bucket,
    number: u32,
    manifests: BTreeMap<PointIndex, u64>,
    checksum_reader: Option<&Arc<Transfers>>,
) -> Result<BTreeMap<PointIndex, Faults>, StoreError> {
    let listing = Inventory::list(origin_bucket, number).await?;
    let unverified = if checksum_reader.is_some() { listing.clone() } else { Inventory::default() };
    let mut objects = ShardObjects { listing, unverified };
    let mut intact_file_sets = IntactFileSets::default();
    let mut faults_by_point = BTreeMap::new();

    for (index, manifest) in manifests {
        let shard = Arc::new(objects.listing.snapshot(origin_bucket, number, manifest).await?);
        let prefixes_to_scan = intact_file_sets.prefixes_to_scan(&shard);

        // Compare the point with the listing, and collect the objects to read. Every step notes its faults in `shard`.
        let mut read_plan = ShardPlan::empty(shard.clone(), origin_bucket);
        objects.plan_unread_files(&shard, &mut read_plan);
        let mut scans = needed_objects(&shard, prefixes_to_scan.clone());
        while let Some((prefix, needed_sizes)) = scans.try_next().await? {
            objects.check_data_objects(prefix, needed_sizes, &mut read_plan);
        }

        if let Some(transfers) = checksum_reader {
            transfers.run(&[read_plan], CorruptObjects::Skip).await?;
            objects.mark_damaged_as_unread(&shard);
        }

        intact_file_sets.add_undamaged(&shard, prefixes_to_scan);
        faults_by_point.insert(index, faults_of(&shard).into_iter().take(MAX_NAMED_OBJECTS_PER_SHARD).collect());
    }
    Ok(faults_by_point)
}

/// The files in which earlier points had no damage. Each entry has the ids of all files of one prefix. If a later point
/// has the same files, they need no second scan.
#[derive(Default)]
struct IntactFileSets(BTreeSet<Vec<u128>>);

impl IntactFileSets {
    fn prefixes_to_scan(&self, shard: &Snapshot) -> Vec<SegmentPrefix> {
        shard.files.keys().copied().filter(|prefix| !self.0.contains(&file_ids(shard, *prefix))).collect()
    }

    fn add_undamaged(&mut self, shard: &Snapshot, scanned_prefixes: Vec<SegmentPrefix>) {
        for prefix in scanned_prefixes {
            let is_damaged = shard.lacks_rows(prefix);
            if !is_damaged {
                self.0.insert(file_ids(shard, prefix));
            }
        }
    }
}

/// The objects of one shard, while its points are verified one after the other.
struct ShardObjects {
    listing: Inventory,
    /// Those whose checksums are still to be verified. Points share objects, and an intact one is read only for the
    /// first point that needs it. Empty if checksums are not verified.
    unverified: Inventory,
}

impl ShardObjects {
    /// Moves the point's files from `unverified` to the plan.
    fn plan_unread_files(&mut self, shard: &Snapshot, plan: &mut ShardPlan) {
        for file in shard.files.values().flatten() {
            let was_unread = self.unverified.files.remove(&file.meta.location).is_some();
            if was_unread {
                plan.add_file(file, Action::Verify);
            }
        }
    }

    /// Notes in `plan.source` which of the needed data objects are missing or too short, up to [`MAX_NAMED_OBJECTS_PER_SHARD`].
    /// Moves all objects that it does not note from `unverified` to the plan.
    fn check_data_objects(&mut self, prefix: SegmentPrefix, needed_sizes: ObjectSizes, plan: &mut ShardPlan) {
        let records = plan.source.folder(ShardFolder::DataObjects);
        let mut noted_faults = 0;
        for (name, min_size) in needed_sizes.into_entries() {
            if let Some(fault) = size_fault(self.listing.objects.get(name), min_size)
                && noted_faults < MAX_NAMED_OBJECTS_PER_SHARD
            {
                plan.source.note(name.path(&records), fault, Some(prefix));
                noted_faults += 1;
            } else if let Some(size) = self.unverified.objects.get(name) {
                self.unverified.objects.remove(name);
                plan.add_object(name, size, Action::Verify);
            }
        }
    }

    /// Lets later points read the damaged objects again, so that each point that needs one reports it.
    fn mark_damaged_as_unread(&mut self, shard: &Snapshot) {
        let records = shard.folder(ShardFolder::DataObjects);
        for path in faults_of(shard).keys() {
            self.unverified.add_from(&self.listing, &records, path);
        }
    }
}

/// The fault that a listing shows. `listed_size` is `None` if the object is not listed.
fn size_fault(listed_size: Option<u64>, min_size: u64) -> Option<Fault> {
    match listed_size {
        None => Some(Fault::Missing),
        Some(size) if size < min_size => Some(Fault::Corrupt),
        Some(_) => None,
    }
}
