//! Decides from the listings of both sides what has to be done with each object of a shard.
//!
//! Invariant: an object in the target is trusted only if a verified point needs it. So a killed command may leave anything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::TryStreamExt;
use lockgate_bucket::Bucket;
use lockgate_log::store::StoreError;
use object_store::ObjectMeta;

use super::inventory::{Inventory, ObjectSizes, file_ids, needed_objects};
use super::store_checksums::StoreChecksums;
use crate::check::Fault;
use crate::check::snapshot::{Snapshot, StoredFile, file_path};
use crate::objects::layout::ObjectName;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    /// Reads the source's object.
    Verify,
    /// Copies an object that the target lacks.
    Copy,
    /// Reads the target's object, and replaces it if it is damaged.
    Mend,
}

pub(super) struct ShardPlan {
    /// The shard at the point. Objects that cannot be copied are noted in it.
    pub(super) source: Arc<Snapshot>,
    pub(super) target: Bucket,
    pub(super) files: Vec<(StoredFile, Action)>,
    pub(super) objects: BTreeMap<Action, ObjectSizes>,
    /// The total size of `files` and `objects`.
    pub(super) bytes: u64,
    /// The number of objects with which nothing has to be done.
    pub(super) skipped: u64,
    pub(super) checksums: Arc<StoreChecksums>,
}

/// The listings of one shard on both sides.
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
            skipped: 0,
            checksums: Arc::default(),
        }
    }

    /// Plans a copy. `verified` is the target's shard at a verified point, or an empty one. The target's listing is left
    /// with all files that it will have, and with the data objects that this point does not need.
    pub(super) async fn copy(source: Snapshot, verified: &Snapshot, listed: &mut Listings) -> Result<Self, StoreError> {
        let source = Arc::new(source);
        let mut plan = Self::empty(source.clone(), &verified.bucket);

        let trusted_files = match &verified.manifest {
            Some(manifest) => manifest.all_sst_views().map(|view| view.sst.id.value()).collect(),
            None => BTreeSet::new(),
        };
        for file in source.files.values().flatten() {
            let location = file_path(&verified.path, file.id);
            let copy = listed.target.files.insert(location.clone(), ObjectMeta { location, ..file.meta.clone() });
            match action(file.meta.size, copy.map(|meta| meta.size), trusted_files.contains(&file.id.value())) {
                Some(action) => plan.add_file(file, action),
                None => plan.skipped += 1,
            }
        }

        let mut prefixes = needed_objects(&source, source.files.keys().copied().collect());
        while let Some((prefix, needed)) = prefixes.try_next().await? {
            // With the same files, the verified point needs the same objects.
            let mut trusted = needed.clone();
            if file_ids(verified, prefix) != file_ids(&source, prefix) {
                let read = needed_objects(verified, vec![prefix]).try_next().await?;
                trusted = read.map(|(_, objects)| objects).unwrap_or_default();
            }

            for (name, least_size) in needed.into_entries() {
                let original = listed.source.objects.get(name);
                let copy = listed.target.objects.get(name);
                listed.target.objects.remove(name);
                if original.is_none() && copy.is_none() {
                    source.note(name.path(&source.folder("records")), Fault::Missing, Some(prefix));
                    continue;
                }

                let size = original.unwrap_or(0).max(least_size);
                match action(size, copy, trusted.get(name).is_some()) {
                    Some(action) => plan.add_object(name, size, action),
                    None => plan.skipped += 1,
                }
            }
        }
        Ok(plan)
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

/// Decides what to do with one object. `copy_size` is `None` if the target lacks it.
fn action(size: u64, copy_size: Option<u64>, is_trusted: bool) -> Option<Action> {
    match copy_size {
        Some(copy_size) if is_trusted && copy_size == size => None,
        None if !is_trusted => Some(Action::Copy),
        _ => Some(Action::Mend),
    }
}
