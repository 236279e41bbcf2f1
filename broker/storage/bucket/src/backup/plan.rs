//! Plans the copy of a shard's restore point from one bucket to another, by comparing their listings.
//!
//! Invariant: a file or data object in the target is *trusted* to be intact only if a restore point that was verified
//! there needs it. Other objects are verified before they are used, so the leftovers of a killed command do no harm.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::TryStreamExt;
use lockgate_bucket::Bucket;
use lockgate_log::store::StoreError;
use object_store::ObjectMeta;

use super::inventory::{Inventory, ObjectSizes, file_ids, needed_objects};
use super::store_checksums::StoreChecksums;
use crate::check::Fault;
use crate::check::snapshot::ShardFolder;
use crate::check::snapshot::{Snapshot, StoredFile, file_path};
use crate::objects::layout::ObjectName;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    /// Reads the source's object to verify its checksums, and copies nothing.
    Verify,
    /// Copies an object that the target lacks.
    Copy,
    ReplaceIfDamaged,
}

pub(super) struct ShardPlan {
    /// The source's shard at the restore point. It also collects the faults of objects that cannot be copied.
    pub(super) source: Arc<Snapshot>,
    pub(super) target: Bucket,
    pub(super) files: Vec<(StoredFile, Action)>,
    /// The data objects, grouped by the action that they need.
    pub(super) objects: BTreeMap<Action, ObjectSizes>,
    pub(super) bytes: u64,
    pub(super) already_trusted_count: u64,
    pub(super) checksums: Arc<StoreChecksums>,
}

/// The listings of one shard in the source and in the target.
pub(super) struct Listings {
    pub(super) source: Inventory,
    pub(super) target: Inventory,
}

impl Listings {
    pub(super) async fn read(source: &Bucket, target: &Bucket, shard: u32) -> Result<Self, StoreError> {
        let (source, target) = tokio::try_join!(Inventory::list(source, shard), Inventory::list(target, shard))?;
        Ok(Self { source, target })
    }
}

impl ShardPlan {
    pub(super) fn empty(source: Arc<Snapshot>, target: &Bucket) -> Self {
        Self {
            source,
            target: target.clone(),
            files: Vec::new(),
            objects: BTreeMap::new(),
            bytes: 0,
            already_trusted_count: 0,
            checksums: Arc::default(),
        }
    }

    /// Plans a copy. `verified` is the target's shard at a verified restore point, or an empty snapshot if there is
    /// none.
    ///
    /// This also changes `listings.target`: it adds the files that the target is going to get, and removes the data
    /// objects that the restore point needs, so that only the unneeded ones remain listed.
    pub(super) async fn copy(
        source: Snapshot,
        verified: &Snapshot,
        listings: &mut Listings,
    ) -> Result<Self, StoreError> {
        let source = Arc::new(source);
        let target_bucket = &verified.bucket;
        let mut plan = Self::empty(source.clone(), target_bucket);
        plan.plan_files(&source, verified, &mut listings.target);
        plan.plan_data_objects(&source, verified, listings).await?;
        Ok(plan)
    }

    /// Chooses the action for each file, and adds the file to the target's listing.
    fn plan_files(&mut self, source: &Snapshot, verified: &Snapshot, target_listing: &mut Inventory) {
        let trusted_files = match &verified.manifest {
            Some(manifest) => manifest.all_sst_views().map(|view| view.sst.id.value()).collect(),
            None => BTreeSet::new(),
        };

        for file in source.files.values().flatten() {
            let location = file_path(&verified.path, file.id);
            let planned_entry = ObjectMeta { location: location.clone(), ..file.meta.clone() };
            let existing_entry = target_listing.files.insert(location, planned_entry);

            let target_size = existing_entry.map(|meta| meta.size);
            let is_trusted = trusted_files.contains(&file.id.value());
            match action(file.meta.size, target_size, is_trusted) {
                Some(action) => self.add_file(file, action),
                None => self.already_trusted_count += 1,
            }
        }
    }

    /// Chooses the action for each needed data object, and removes the object from the target's listing.
    async fn plan_data_objects(
        &mut self,
        source: &Snapshot,
        verified: &Snapshot,
        listings: &mut Listings,
    ) -> Result<(), StoreError> {
        let all_prefixes = source.files.keys().copied().collect();
        let mut needed_by_prefix = needed_objects(source, all_prefixes);
        while let Some((prefix, needed)) = needed_by_prefix.try_next().await? {
            let trusted_objects = if file_ids(verified, prefix) == file_ids(source, prefix) {
                // The same files point to the same data objects, so the target's files need not be read.
                needed.clone()
            } else {
                // The stream has one item for each prefix that it is given.
                let needed_by_verified = needed_objects(verified, vec![prefix]).try_next().await?;
                needed_by_verified.map(|(_prefix, objects)| objects).unwrap_or_default()
            };

            for (name, min_size) in needed.into_entries() {
                let source_size = listings.source.objects.get(name);
                let target_size = listings.target.objects.get(name);
                listings.target.objects.remove(name);
                if source_size.is_none() && target_size.is_none() {
                    // Neither bucket has the object, so it is recorded as damage of the restore point.
                    source.note(name.path(&source.folder(ShardFolder::DataObjects)), Fault::Missing, Some(prefix));
                    continue;
                }

                // The source's object may be missing or truncated, so its listed size alone is not reliable.
                let expected_size = source_size.unwrap_or(0).max(min_size);
                let is_trusted = trusted_objects.get(name).is_some();
                match action(expected_size, target_size, is_trusted) {
                    Some(action) => self.add_object(name, expected_size, action),
                    None => self.already_trusted_count += 1,
                }
            }
        }
        Ok(())
    }

    pub(super) fn add_file(&mut self, file: &StoredFile, action: Action) {
        self.bytes += file.meta.size;
        self.files.push((file.clone(), action));
    }

    pub(super) fn add_object(&mut self, name: ObjectName, size: u64, action: Action) {
        self.bytes += size;
        self.objects.entry(action).or_default().insert(name, size);
    }
}

/// Decides what to do with one file or data object. Returns `None` if the target's copy can be used as it is.
/// `target_size` is `None` if the target has no copy.
fn action(expected_size: u64, target_size: Option<u64>, is_trusted: bool) -> Option<Action> {
    match target_size {
        Some(size) if is_trusted && size == expected_size => None,
        // The copy is unverified, or has the wrong size.
        Some(_) => Some(Action::ReplaceIfDamaged),
        // The target has lost a copy that a verified restore point needs.
        None if is_trusted => Some(Action::ReplaceIfDamaged),
        None => Some(Action::Copy),
    }
}
