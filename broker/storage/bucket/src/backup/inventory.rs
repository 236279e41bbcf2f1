//! Compact lists of a shard's objects: those that exist in a bucket, and those that a restore point needs.
//!
//! A restore point needs the data objects that have a row in its files.

use std::collections::BTreeMap;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use lockgate_bucket::Bucket;
use lockgate_log::store::StoreError;
use object_store::ObjectMeta;
use object_store::path::Path;

use super::failed;
use super::pinned::ObjectRows;
use crate::check::retry;
use crate::check::snapshot::Snapshot;
use crate::keys::SegmentPrefix;
use crate::object_reads::list;
use crate::objects::layout::{ObjectId, ObjectName};
use crate::shard::shard_path;

const IDS_PER_CHUNK: u64 = 64;
/// The value in a chunk for an id that has no object. An `Option<u32>` would take twice the memory.
const ABSENT_SIZE: u32 = u32::MAX;
/// Prefixes of a shard whose rows are read at the same time. Each scan holds up to 1 MiB of each of its files.
const PARALLEL_PREFIXES: usize = 2;

/// A map from data objects to their sizes. Ids are nearly consecutive, so the sizes are kept in arrays, called chunks.
/// That needs about five bytes for each object.
#[derive(Clone, Default)]
pub(super) struct ObjectSizes {
    chunks: BTreeMap<ChunkKey, Box<[u32; IDS_PER_CHUNK as usize]>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ChunkKey {
    prefix: SegmentPrefix,
    first_id: u64,
}

/// The chunk of an object, and the object's index in it.
fn locate(name: ObjectName) -> (ChunkKey, usize) {
    let id = name.id.to_bits();
    let index = id % IDS_PER_CHUNK;
    (ChunkKey { prefix: name.prefix, first_id: id - index }, index as usize)
}

impl ObjectSizes {
    pub(super) fn insert(&mut self, name: ObjectName, size: u64) {
        // The size is capped, so that it cannot be mistaken for `ABSENT_SIZE`.
        *self.entry(name) = size.min(u64::from(ABSENT_SIZE - 1)) as u32;
    }

    pub(super) fn remove(&mut self, name: ObjectName) {
        if self.get(name).is_some() {
            *self.entry(name) = ABSENT_SIZE;
        }
    }

    /// The slot with the object's size. Creates the slot's chunk if it does not exist.
    fn entry(&mut self, name: ObjectName) -> &mut u32 {
        let (key, index) = locate(name);
        let chunk = self.chunks.entry(key).or_insert_with(|| Box::new([ABSENT_SIZE; _]));
        &mut chunk[index]
    }

    pub(super) fn get(&self, name: ObjectName) -> Option<u64> {
        let (key, index) = locate(name);
        let size = self.chunks.get(&key)?[index];
        (size != ABSENT_SIZE).then_some(size.into())
    }

    /// Whether an object with this prefix was ever inserted.
    pub(super) fn has_prefix(&self, prefix: SegmentPrefix) -> bool {
        let keys = ChunkKey { prefix, first_id: 0 }..=ChunkKey { prefix, first_id: u64::MAX };
        self.chunks.range(keys).next().is_some()
    }

    /// The name and size of each object, ordered by prefix and id.
    pub(super) fn into_entries(self) -> Box<dyn Iterator<Item = (ObjectName, u64)> + Send> {
        Box::new(self.chunks.into_iter().flat_map(|(ChunkKey { prefix, first_id }, sizes)| {
            let entries = (first_id..=u64::MAX).zip(*sizes).filter(|(_, size)| *size != ABSENT_SIZE);
            entries.map(move |(id, size)| (ObjectName { prefix, id: ObjectId::from_bits(id) }, size.into()))
        }))
    }
}

/// The files and data objects that a bucket has of one shard.
#[derive(Clone, Default)]
pub(super) struct Inventory {
    pub(super) files: BTreeMap<Path, ObjectMeta>,
    pub(super) objects: ObjectSizes,
}

impl Inventory {
    pub(super) async fn list(bucket: &Bucket, shard: u32) -> Result<Self, StoreError> {
        let compacted = shard_path(bucket, shard).join("compacted");
        let records = shard_path(bucket, shard).join("records");
        let list_files = retry(|| list(&*bucket.store, &compacted));
        let list_objects = retry(|| list_data_objects(bucket, &records));

        let (files, objects) = tokio::try_join!(list_files, list_objects)?;
        Ok(Self { files, objects })
    }

    /// Copies the entry for `path` from `other`, if there is one. `records` is the shard's folder of data objects.
    pub(super) fn add_from(&mut self, other: &Self, records: &Path, path: &Path) {
        if let Some(meta) = other.files.get(path) {
            self.files.insert(path.clone(), meta.clone());
        } else if let Some(name) = ObjectName::parse(records, path)
            && let Some(size) = other.objects.get(name)
        {
            self.objects.insert(name, size);
        }
    }

    /// Reads the shard as the manifest with this id describes it. The files are not listed again.
    pub(super) async fn snapshot(&self, bucket: &Bucket, shard: u32, manifest: u64) -> Result<Snapshot, StoreError> {
        retry(|| Snapshot::of_listing(bucket, shard, manifest, self.files.clone())).await
    }
}

async fn list_data_objects(bucket: &Bucket, folder: &Path) -> Result<ObjectSizes, StoreError> {
    let mut objects = ObjectSizes::default();
    let mut listing = bucket.store.list(Some(folder));
    while let Some(meta) = listing.try_next().await.map_err(|error| failed("listing", folder, &error))? {
        if let Some(name) = ObjectName::parse(folder, &meta.location) {
            objects.insert(name, meta.size);
        }
    }
    Ok(objects)
}

/// The ids of a prefix's files. Restore points with the same files need the same data objects under that prefix, so
/// comparing the ids saves most scans.
pub(super) fn file_ids(shard: &Snapshot, prefix: SegmentPrefix) -> Vec<u128> {
    match shard.files.get(&prefix) {
        Some(files) => files.iter().map(|file| file.id.value().0).collect(),
        None => Vec::new(),
    }
}

/// The data objects that a point needs under each of these prefixes, each with the size that it must at least have.
pub(super) fn needed_objects(
    shard: &Snapshot,
    prefixes: Vec<SegmentPrefix>,
) -> BoxStream<'_, Result<(SegmentPrefix, ObjectSizes), StoreError>> {
    stream::iter(prefixes)
        .map(move |prefix| retry(move || needed_under(shard, prefix)))
        .buffered(PARALLEL_PREFIXES)
        .boxed()
}

async fn needed_under(shard: &Snapshot, prefix: SegmentPrefix) -> Result<(SegmentPrefix, ObjectSizes), StoreError> {
    let mut needed = ObjectSizes::default();
    let mut rows = ObjectRows::of_prefix(shard, prefix);
    while let Some((name, row)) = rows.next().await? {
        needed.insert(name, row.bytes());
    }
    Ok((prefix, needed))
}
