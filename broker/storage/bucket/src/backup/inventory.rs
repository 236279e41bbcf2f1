//! What a bucket has of a shard, and what a restore point needs of it, in little memory.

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
use crate::check::snapshot::{Snapshot, list};
use crate::keys::SegmentPrefix;
use crate::objects::layout::{ObjectId, ObjectName};
use crate::shard::shard_path;

/// The number of consecutive ids in a chunk of [`ObjectSizes`].
const CHUNK_LEN: u64 = 64;
/// Stands in a chunk for an id that has no object.
const ABSENT: u32 = u32::MAX;
/// Prefixes of a shard whose rows are read at the same time. Each scan holds up to 1 MiB of each of its files.
const PARALLEL_PREFIXES: usize = 2;

/// Data objects with their sizes. Their ids are nearly consecutive, so chunks of them need about five bytes for each.
#[derive(Clone, Default)]
pub(super) struct ObjectSizes(BTreeMap<(SegmentPrefix, u64), Box<[u32; CHUNK_LEN as usize]>>);

impl ObjectSizes {
    pub(super) fn insert(&mut self, name: ObjectName, size: u64) {
        *self.entry(name) = size.min(u64::from(ABSENT - 1)) as u32;
    }

    pub(super) fn remove(&mut self, name: ObjectName) {
        if self.get(name).is_some() {
            *self.entry(name) = ABSENT;
        }
    }

    fn entry(&mut self, name: ObjectName) -> &mut u32 {
        let id = name.id.to_bits();
        let chunk = self.0.entry((name.prefix, id / CHUNK_LEN)).or_insert_with(|| Box::new([ABSENT; _]));
        &mut chunk[(id % CHUNK_LEN) as usize]
    }

    pub(super) fn get(&self, name: ObjectName) -> Option<u64> {
        let id = name.id.to_bits();
        let size = self.0.get(&(name.prefix, id / CHUNK_LEN))?[(id % CHUNK_LEN) as usize];
        (size != ABSENT).then_some(size.into())
    }

    pub(super) fn has_prefix(&self, prefix: SegmentPrefix) -> bool {
        self.0.range((prefix, 0)..=(prefix, u64::MAX)).next().is_some()
    }

    pub(super) fn into_entries(self) -> Box<dyn Iterator<Item = (ObjectName, u64)> + Send> {
        Box::new(self.0.into_iter().flat_map(|((prefix, chunk), sizes)| {
            let present = (chunk * CHUNK_LEN..=u64::MAX).zip(*sizes).filter(|(_, size)| *size != ABSENT);
            present.map(move |(id, size)| (ObjectName { prefix, id: ObjectId::from_bits(id) }, size.into()))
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
        let list_objects = || async {
            let mut objects = ObjectSizes::default();
            let mut listing = bucket.store.list(Some(&records));
            while let Some(meta) = listing.try_next().await.map_err(|error| failed("listing", &records, &error))? {
                if let Some(name) = ObjectName::parse(&records, &meta.location) {
                    objects.insert(name, meta.size);
                }
            }
            Ok(objects)
        };

        let (files, objects) = tokio::try_join!(retry(|| list(&*bucket.store, &compacted)), retry(list_objects))?;
        Ok(Self { files, objects })
    }

    /// Adds a file, or a data object in the folder `records`, if `other` has it.
    pub(super) fn add_from(&mut self, other: &Self, records: &Path, path: &Path) {
        if let Some(meta) = other.files.get(path) {
            self.files.insert(path.clone(), meta.clone());
        } else if let Some(name) = ObjectName::parse(records, path)
            && let Some(size) = other.objects.get(name)
        {
            self.objects.insert(name, size);
        }
    }

    /// Reads the shard as it was at a point.
    pub(super) async fn snapshot(&self, bucket: &Bucket, shard: u32, manifest: u64) -> Result<Snapshot, StoreError> {
        retry(|| Snapshot::of_listing(bucket, shard, manifest, self.files.clone())).await
    }
}

/// The files of a prefix. Points that have the same ones need the same data objects there, and most prefixes never change.
pub(super) fn file_ids(shard: &Snapshot, prefix: SegmentPrefix) -> Vec<u128> {
    match shard.files.get(&prefix) {
        Some(files) => files.iter().map(|file| file.id.value().0).collect(),
        None => Vec::new(),
    }
}

/// The data objects that a point needs under each of these prefixes, with their least sizes.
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
