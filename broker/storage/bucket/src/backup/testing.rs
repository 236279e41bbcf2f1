//! Restore points of any size for tests of copies, written without a broker. They have no headers and no pointers, so
//! they cannot be restored.

use bytes::Bytes;
use lockgate_bucket::Bucket;
use lockgate_log::store::StoreError;
use slatedb::PrefixExtractor;
use uuid::Uuid;

use super::pinned::PointCheckpoint;
use super::{CA_KEY, PointStore, RestorePoint, put};
use crate::check::snapshot::ShardFolder;
use crate::check::snapshot::Snapshot;
use crate::keys::{self, RetentionClass, SegmentPrefix, SegmentPrefixExtractor};
use crate::objects::layout::{ObjectId, ObjectName, ObjectRow, ObjectRun};
use crate::repair::files::FileWriter;
use crate::repair::manifest::{Checkpoint, Manifest};
use crate::validation::with_checksum;
use crate::writer::WriteOp;

/// The data objects of one time span: an hour of one of four shards at 50 MiB/s.
const OBJECTS_PER_SPAN: u32 = 25_000;
const FILE_ROW_BYTES: usize = 16 << 10;

/// Writes a point whose one shard has `objects` data objects and files of `file_bytes`. Each data object is `batch`,
/// which has the offset 0.
pub async fn write_sample_point(
    bucket: &Bucket,
    objects: u32,
    batch: &Bytes,
    file_bytes: &[usize],
) -> Result<RestorePoint, StoreError> {
    let shard = Snapshot::empty(bucket, 0);
    let mut manifest = Manifest::default();
    let mut files = FileWriter::new(&shard, 1, 1, 1);
    files.full_file_bytes = usize::MAX;
    let class = RetentionClass::from_byte(10).expect("the class of a week");
    let run = ObjectRun { partition: 0, first_batch_last_offset: 0, last_offset: 0, bytes: batch.len() as u32 };
    let row = ObjectRow { runs: vec![run] }.encode();
    let records = shard.folder(ShardFolder::DataObjects);
    for time_span in 0..objects.div_ceil(OBJECTS_PER_SPAN) {
        let prefix = SegmentPrefix { class, time_span };
        for counter in (time_span * OBJECTS_PER_SPAN..objects).take(OBJECTS_PER_SPAN as usize) {
            let name = ObjectName { prefix, id: ObjectId { epoch: 1, counter } };
            put(bucket, &name.path(&records), batch.clone()).await?;
            files.add(WriteOp::Put(keys::object(name), row.clone())).await?;
        }
        manifest.trees.entry(prefix.to_bytes()).or_default().l0 = files.finish().await?;
    }
    let prefix = SegmentPrefix { class: RetentionClass::COMPACTED, time_span: 0 };
    let value = Bytes::from(vec![7; FILE_ROW_BYTES]);
    for (partition, bytes) in (0..).zip(file_bytes) {
        for offset in 0..bytes / FILE_ROW_BYTES {
            files.add(WriteOp::Put(keys::batch(prefix, partition, offset as i64), value.clone())).await?;
        }
        manifest.trees.entry(prefix.to_bytes()).or_default().l0.extend(files.finish().await?);
    }
    let id = RestorePoint::id_at(0);
    let name = PointCheckpoint::name(&id, ObjectId { epoch: 1, counter: objects });
    manifest.checkpoints.push(Checkpoint { id: Uuid::new_v4(), manifest_id: 1, created_seconds: 0, name });
    let path = shard.numbered(ShardFolder::Manifests, 1);
    put(bucket, &path, with_checksum(&path, manifest.encode(SegmentPrefixExtractor.name()).into())).await?;
    let point = RestorePoint {
        id,
        manifests: [(0, 1)].into(),
        trust_files: [(CA_KEY.to_owned(), "key".to_owned())].into(),
        ..RestorePoint::default()
    };
    PointStore::of_cluster(bucket.clone()).write(&point).await?;
    Ok(point)
}
