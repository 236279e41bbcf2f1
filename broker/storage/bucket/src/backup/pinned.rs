//! Finds the data objects that restore points *pin*, or keep from deletion.
//!
//! A restore point is a SlateDB checkpoint, which protects a manifest and the files in it, but no data objects. So
//! before the shard deletes a dead object, it asks [`PinnedObjects`] whether a restore point still has the object's
//! row.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use lockgate_common::format::Format;
use lockgate_log::store::StoreError;
use object_store::path::Path;
use slatedb::VersionedManifest;
use uuid::Uuid;

use crate::check::cursor::Cursor;
use crate::check::snapshot::Snapshot;
use crate::context::ShardContext;
use crate::keys::{self, SegmentPrefix, ShardKey};
use crate::objects::layout::{ObjectId, ObjectName, ObjectRow};
use crate::{corrupt, rejected, unknown};

const NAME_PREFIX: &str = "restore-point ";

/// The SlateDB checkpoint that represents a restore point in one shard.
pub(crate) struct PointCheckpoint {
    pub(super) id: Uuid,
    pub(super) point_id: String,
    pub(super) created_ms: i64,
    manifest: u64,
    /// The last data object before the checkpoint. Those with later ids were written after it.
    last_object: ObjectId,
}

impl PointCheckpoint {
    /// The checkpoint's name in SlateDB, which [`Self::all`] parses again.
    pub(super) fn name(point: &str, last_object: ObjectId) -> String {
        format!("{NAME_PREFIX}{point} {}", last_object.to_bits())
    }

    /// The checkpoints of restore points in a manifest, oldest first. Those of SlateDB's compactor are left out.
    pub(super) fn all(manifest: &VersionedManifest) -> Vec<Self> {
        let point_checkpoints = manifest.checkpoints().iter().filter_map(|checkpoint| {
            let (point, last_object) = checkpoint.name.as_deref()?.strip_prefix(NAME_PREFIX)?.split_once(' ')?;
            Some(Self {
                id: checkpoint.id,
                point_id: point.to_owned(),
                created_ms: checkpoint.create_time.timestamp_millis(),
                manifest: checkpoint.manifest_id,
                last_object: ObjectId::from_bits(last_object.parse().ok()?),
            })
        });
        let mut all: Vec<_> = point_checkpoints.collect();
        all.sort_by_key(|checkpoint| checkpoint.manifest);
        all
    }
}

/// The rows of data objects under one prefix, in order. Damaged blocks are skipped, and noted in the snapshot.
pub(super) struct ObjectRows<'a> {
    cursor: Cursor<'a>,
    keys: Range<Bytes>,
}

impl<'a> ObjectRows<'a> {
    fn new(shard: &'a Snapshot, names: RangeInclusive<ObjectName>) -> Self {
        // A `Range` excludes its end. Appending a zero byte gives the smallest key after the last one.
        let end = [&keys::object(*names.end())[..], &[0]].concat();
        let keys = keys::object(*names.start())..Bytes::from(end);
        Self { cursor: Cursor::new(shard, names.start().prefix, keys.start.clone()), keys }
    }

    pub(super) fn of_prefix(shard: &'a Snapshot, prefix: SegmentPrefix) -> Self {
        // The highest bit of an id is always 0, so this range has all possible ids.
        let first = ObjectName { prefix, id: ObjectId::from_bits(0) };
        let last = ObjectName { prefix, id: ObjectId::from_bits(i64::MAX as u64) };
        Self::new(shard, first..=last)
    }

    pub(super) async fn next(&mut self) -> Result<Option<(ObjectName, ObjectRow)>, StoreError> {
        while let Some((key, value)) = self.cursor.next(&self.keys).await? {
            if let Some(ShardKey::Object(name)) = ShardKey::parse(&key) {
                let Some(row) = ObjectRow::decode(&value) else {
                    return Err(rejected("the restore point has a later format; use the release that wrote it"));
                };
                return Ok(Some((name, row)));
            }
        }
        Ok(None)
    }
}

fn damage(path: &Path) -> StoreError {
    corrupt(format_args!(
        "{path} is missing or corrupt; restore an earlier version of it, or use another restore point"
    ))
}

/// The data objects in a range that have a row. All of `names` have to be under one prefix.
async fn object_rows(shard: &Snapshot, names: RangeInclusive<ObjectName>) -> Result<BTreeSet<ObjectName>, StoreError> {
    let prefix = names.start().prefix;
    let mut names_with_row = BTreeSet::new();
    let mut rows = ObjectRows::new(shard, names);
    while let Some((name, _)) = rows.next().await? {
        names_with_row.insert(name);
    }

    // The cursor skips damaged blocks, which may have had more rows.
    let damaged_objects = shard.damaged.lock();
    if let Some((path, _)) = damaged_objects.iter().find(|(_, damage)| damage.prefix == Some(prefix)) {
        return Err(damage(path));
    }
    Ok(names_with_row)
}

/// The dead data objects that restore points still need.
#[derive(Default)]
pub(crate) struct PinnedObjects {
    newest_pinning_manifest: BTreeMap<ObjectName, u64>,
}

/// A step of the binary search: some objects, and the indexes of the points that are left to examine for them.
struct Search {
    names: Vec<ObjectName>,
    candidates: Range<usize>,
}

impl Search {
    /// The index of the point to examine. The first step takes the newest point instead of the middle one, because most
    /// objects have died after it.
    fn pivot(&self, point_count: usize) -> usize {
        let candidates = &self.candidates;
        let is_first_step = candidates.len() == point_count;
        if is_first_step { candidates.end - 1 } else { candidates.start + candidates.len() / 2 }
    }
}

/// An object's state at the time of a restore point.
enum ObjectState {
    NotUploadedYet,
    HasRow,
    Dead,
}

/// What one restore point says about the objects of a search.
struct PointContents {
    names_with_row: BTreeSet<ObjectName>,
    last_object: ObjectId,
}

impl PointContents {
    fn state_of(&self, name: ObjectName) -> ObjectState {
        if self.names_with_row.contains(&name) {
            ObjectState::HasRow
        } else if name.id > self.last_object {
            ObjectState::NotUploadedYet
        } else {
            ObjectState::Dead
        }
    }
}

impl PinnedObjects {
    /// Returns the objects of `dead` that no restore point needs, and remembers the others. `dead` must be sorted.
    pub(crate) async fn unpinned(
        &mut self,
        context: &ShardContext,
        mut dead: Vec<ObjectName>,
    ) -> Result<Vec<ObjectName>, StoreError> {
        // A shard without the format for backups has no restore points.
        if dead.is_empty() || !context.registry.read().formats.contains(&Format::Backups) {
            return Ok(dead);
        }
        // A checkpoint that is still being stored may have rows of these objects, so all have to stay. One that begins
        // after this check cannot have them, because the objects are already dead.
        if context.registry.read().pending_checkpoints > 0 {
            return Ok(Vec::new());
        }

        context.db.refresh_manifest().await.map_err(unknown)?;
        let points = PointCheckpoint::all(&context.db.manifest());
        let manifests = BTreeSet::from_iter(points.iter().map(|point| point.manifest));
        // Objects that an earlier call has found in a point stay pinned as long as that point exists.
        self.newest_pinning_manifest.retain(|_, manifest| manifests.contains(manifest));
        dead.retain(|name| !self.newest_pinning_manifest.contains_key(name));

        // Search the points for the other objects, and leave out those that turn out to be pinned too.
        let mut lookup = PointLookup { context, snapshots: BTreeMap::new() };
        for names in dead.chunk_by(|one, other| one.prefix == other.prefix) {
            self.find_points(&mut lookup, &points, names.to_vec()).await?;
        }
        dead.retain(|name| !self.newest_pinning_manifest.contains_key(name));
        Ok(dead)
    }

    /// Finds the newest point that has each object's row, and adds it to `newest_pinning_manifest`. A row is in all points between
    /// the object's upload and the row's removal, which allows a binary search.
    ///
    /// Example: of the points 0 to 4, only 1 and 2 have an object's row. Each step examines one point, the *pivot*:
    ///
    /// | candidates | pivot | finding | consequence |
    /// | --- | --- | --- | --- |
    /// | `0..5` | 4 | uploaded earlier, but no row | look at older points |
    /// | `0..4` | 2 | has the row | pinned by 2; look for a newer point |
    /// | `3..4` | 3 | uploaded earlier, but no row | no candidate is left, so 2 is the newest |
    ///
    /// All `names` are searched together: each step divides them between the older and the newer candidates.
    async fn find_points(
        &mut self,
        lookup: &mut PointLookup<'_>,
        points: &[PointCheckpoint],
        names: Vec<ObjectName>,
    ) -> Result<(), StoreError> {
        let mut searches = vec![Search { names, candidates: 0..points.len() }];
        while let Some(search) = searches.pop() {
            if search.names.is_empty() || search.candidates.is_empty() {
                continue;
            }

            let pivot = search.pivot(points.len());
            let contents = lookup.contents(&points[pivot], &search.names).await?;

            let mut before_pivot = Search { names: Vec::new(), candidates: search.candidates.start..pivot };
            let mut after_pivot = Search { names: Vec::new(), candidates: pivot + 1..search.candidates.end };
            for name in search.names {
                match contents.state_of(name) {
                    ObjectState::NotUploadedYet => after_pivot.names.push(name),
                    ObjectState::HasRow => {
                        // The pivot pins the object, but a newer point may pin it too.
                        self.newest_pinning_manifest.insert(name, points[pivot].manifest);
                        after_pivot.names.push(name);
                    }
                    ObjectState::Dead => before_pivot.names.push(name),
                }
            }
            searches.push(before_pivot);
            searches.push(after_pivot);
        }
        Ok(())
    }
}

struct PointLookup<'a> {
    context: &'a ShardContext,
    /// The points that were opened so far, by manifest id.
    snapshots: BTreeMap<u64, Snapshot>,
}

impl PointLookup<'_> {
    /// Looks up `names`, which are sorted and have one prefix. The point is read only if one of them was uploaded before it.
    async fn contents(&mut self, point: &PointCheckpoint, names: &[ObjectName]) -> Result<PointContents, StoreError> {
        let last_object = point.last_object;
        let Some(&last_uploaded) = names.iter().rfind(|name| name.id <= last_object) else {
            return Ok(PointContents { names_with_row: BTreeSet::new(), last_object });
        };

        let snapshot = self.snapshot(point.manifest).await?;
        let names_with_row = object_rows(snapshot, names[0]..=last_uploaded).await?;
        Ok(PointContents { names_with_row, last_object })
    }

    async fn snapshot(&mut self, manifest: u64) -> Result<&Snapshot, StoreError> {
        let context = self.context;
        match self.snapshots.entry(manifest) {
            Entry::Occupied(entry) => Ok(entry.into_mut()),
            Entry::Vacant(entry) => {
                let snapshot = Snapshot::of_manifest(&context.bucket, context.number, manifest).await?;
                Ok(entry.insert(snapshot))
            }
        }
    }
}
