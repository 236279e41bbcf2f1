//! Finds the missing and corrupt objects of restore points, with one listing of each shard for all of them. It only
//! reads.
//!
//! A point needs SlateDB's *files*, which are grouped by key *prefix*, and the data objects that those files refer to.
//! The listing shows which of them are missing or too short. Their content is read only if the caller passes
//! `checksums`: the [`Transfers`] that do the reading.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use lockgate_bucket::Bucket;
use lockgate_common::extensions::RestorePointStatus;
use lockgate_log::store::StoreError;
use object_store::path::Path;

use super::inventory::{Inventory, ObjectSizes, file_ids, needed_objects};
use super::plan::{Action, ShardPlan};
use super::transfer::{CorruptObjects, Transfers};
use super::{PARALLEL_SHARDS, PointStore, RestorePoint};
use crate::check::Fault;
use crate::check::snapshot::Snapshot;
use crate::keys::SegmentPrefix;

/// The most damaged objects that are reported by name for each shard of a point.
const MAX_NAMED_OBJECTS: usize = 100;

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
        if let Ok(result) = tokio::time::timeout(timeout, self.verify(None, None)).await
            && let Ok(verified_statuses) = result
        {
            return Ok(verified_statuses);
        }
        let statuses = self.statuses().await?.into_iter();
        Ok(statuses.map(|status| RestorePointStatus { unverified: true, ..status }).collect())
    }

    /// Verifies one point, or all. With `checksums`, it also reads each object once.
    pub fn verify<'a>(
        &'a self,
        id: Option<&'a str>,
        checksums: Option<&'a Arc<Transfers>>,
    ) -> BoxFuture<'a, Result<Vec<RestorePointStatus>, StoreError>> {
        Box::pin(async move {
            let mut unreadable_ids = Vec::new();
            let points = if id.is_some() {
                vec![self.read(id).await?]
            } else {
                let listed_ids = self.ids().await?;
                let points = self.read_valid().await?;
                unreadable_ids.extend(listed_ids.into_iter().filter(|id| points.iter().all(|point| point.id != *id)));
                points
            };

            let mut statuses = self.statuses_of(&points).await?;
            self.verify_objects(&points, checksums, &mut statuses).await?;

            // A point that is listed but could not be read has a corrupt record.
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

    /// Adds the damaged objects of each point to its status. `statuses` has the order of `points`.
    async fn verify_objects(
        &self,
        points: &[RestorePoint],
        checksums: Option<&Arc<Transfers>>,
        statuses: &mut [RestorePointStatus],
    ) -> Result<(), StoreError> {
        // For each shard, the manifest id that each point has in it.
        let mut shards = BTreeMap::<ShardLocation, BTreeMap<PointIndex, u64>>::new();
        for (index, point) in points.iter().enumerate() {
            for (&number, &manifest) in &point.manifests {
                let location = ShardLocation { cluster_folder: self.data(point).prefix, number };
                shards.entry(location).or_default().insert(index, manifest);
            }
        }

        let mut results = stream::iter(shards)
            .map(|(ShardLocation { cluster_folder, number }, manifests)| async move {
                let data = Bucket { prefix: cluster_folder, ..self.bucket.clone() };
                verify_shard(&data, number, manifests, checksums).await.map(|faults_by_point| (number, faults_by_point))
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

    fn add_faults(&self, status: &mut RestorePointStatus, shard: u32, faults: Faults) {
        if !faults.is_empty() && !status.missing_shards.contains(&shard) {
            status.missing_shards.push(shard);
        }
        for (path, fault) in faults.iter().take(MAX_NAMED_OBJECTS) {
            status.damaged_objects.push(fault.of_object(&self.bucket, path));
        }
    }
}

fn faults_of(shard: &Snapshot) -> Faults {
    shard.damaged.lock().iter().map(|(path, damage)| (path.clone(), damage.fault)).collect()
}

/// Finds the faults of one shard in several points.
async fn verify_shard(
    data: &Bucket,
    number: u32,
    manifests: BTreeMap<PointIndex, u64>,
    checksums: Option<&Arc<Transfers>>,
) -> Result<BTreeMap<PointIndex, Faults>, StoreError> {
    let listing = Inventory::list(data, number).await?;
    // The objects whose checksums are still to be verified. Points share objects, and each is read only once.
    let mut unread = if checksums.is_some() { listing.clone() } else { Inventory::default() };
    // Each entry has the ids of a prefix's files, in which an earlier point had no damage. If a later point has the
    // same files, they need no second scan.
    let mut intact_file_sets = BTreeSet::new();
    let mut faults_by_point = BTreeMap::new();

    for (index, manifest) in manifests {
        let shard = Arc::new(listing.snapshot(data, number, manifest).await?);
        let records = shard.folder("records");
        let mut plan = ShardPlan::empty(shard.clone(), data);
        for file in shard.files.values().flatten() {
            let was_unread = unread.files.remove(&file.meta.location).is_some();
            if was_unread {
                plan.add_file(file, Action::Verify);
            }
        }

        let mut prefixes = Vec::from_iter(shard.files.keys().copied());
        prefixes.retain(|prefix| !intact_file_sets.contains(&file_ids(&shard, *prefix)));
        let mut scans = needed_objects(&shard, prefixes.clone());
        while let Some((prefix, needed_sizes)) = scans.try_next().await? {
            check_data_objects(prefix, needed_sizes, &listing, &mut unread, &mut plan);
        }

        if let Some(transfers) = checksums {
            transfers.run(&[plan], CorruptObjects::Skip).await?;
            // A damaged object is read again for each later point that needs it.
            for path in faults_of(&shard).keys() {
                unread.add_from(&listing, &records, path);
            }
        }

        for prefix in prefixes {
            if !shard.lacks_rows(prefix) {
                intact_file_sets.insert(file_ids(&shard, prefix));
            }
        }
        faults_by_point.insert(index, faults_of(&shard).into_iter().take(MAX_NAMED_OBJECTS).collect());
    }
    Ok(faults_by_point)
}

/// Notes in `plan.source` which of the needed data objects are missing or too short. Moves the others from `unread` to
/// the plan.
fn check_data_objects(
    prefix: SegmentPrefix,
    needed_sizes: ObjectSizes,
    listing: &Inventory,
    unread: &mut Inventory,
    plan: &mut ShardPlan,
) {
    let records = plan.source.folder("records");
    let mut noted_faults = 0;
    for (name, least_size) in needed_sizes.into_entries() {
        let fault = match listing.objects.get(name) {
            None => Some(Fault::Missing),
            Some(size) if size < least_size => Some(Fault::Corrupt),
            Some(_) => None,
        };
        if let Some(fault) = fault
            && noted_faults < MAX_NAMED_OBJECTS
        {
            plan.source.note(name.path(&records), fault, Some(prefix));
            noted_faults += 1;
        } else if let Some(size) = unread.objects.get(name) {
            unread.objects.remove(name);
            plan.add_object(name, size, Action::Verify);
        }
    }
}
