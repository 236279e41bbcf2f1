//! Reads the batches of single partitions directly from a restore point's objects. It writes nothing.
//!
//! [`PointReader`] loads the headers and the state of all shards. A [`PartitionReader`] then reads one segment after
//! the other.
//!
//! Invariant: a reader never skips a batch. It fails at the first offset that may have been lost to damage.

use std::collections::BTreeMap;
use std::slice;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use lockgate_bucket::Bucket;
use lockgate_log::store::{Offset, PartitionId, StateEntry, StoreError};

use super::transfer::read_range;
use super::{PARALLEL_READS, PARALLEL_SHARDS, PointStore, RestorePoint};
use crate::check::cursor::Cursor;
use crate::check::headers::{Headers, StoredPartition};
use crate::check::retry;
use crate::check::segments::{batch_len, verified_base_offset};
use crate::check::snapshot::ShardFolder;
use crate::check::snapshot::Snapshot;
use crate::corrupt;
use crate::keys::{self, PartitionNumber, RetentionClass, SegmentPrefix, ShardKey};
use crate::object_reads::list;
use crate::objects::layout::{BatchPointer, ObjectName};
use crate::partition::BucketSegment;
use crate::rows::{SegmentHome, StateRow};
use crate::shard::shard_path;

const BYTES_PER_CALL: u64 = 4 << 20;

/// The headers of all shards at a point.
pub struct PointReader {
    shards: BTreeMap<u32, PointShard>,
    /// The newest row of each partition. One that has moved also has rows in its earlier shards.
    rows: BTreeMap<PartitionId, LocatedPartition>,
}

struct LocatedPartition {
    /// The shard that has the partition's row, and the partition's number there.
    home: SegmentHome,
    partition: StoredPartition,
}

struct PointShard {
    snapshot: Snapshot,
    /// The headers that describe neither a partition nor a segment. They include the state of the partitions.
    state: BTreeMap<Bytes, Bytes>,
}

/// A partition at a point.
pub struct PointPartition {
    pub log_start: Offset,
    /// The partition's state entries. They match the log end, because an append stores them with its batches.
    pub state: Vec<StateEntry>,
    /// Where the batches are, unless a segment names another home.
    home: SegmentHome,
    /// The segments that have batches from the log start on.
    segments: Vec<BucketSegment>,
}

impl PointPartition {
    pub fn end(&self) -> Offset {
        self.segments.last().map_or(self.log_start, |segment| segment.row.end)
    }

    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.row.bytes).sum()
    }
}

impl PointReader {
    pub fn open<'a>(from: &'a PointStore, point: &'a RestorePoint) -> BoxFuture<'a, Result<Self, StoreError>> {
        Box::pin(async move {
            let origin_bucket = &from.origin_bucket(point);
            let reads = stream::iter(point.manifests.clone())
                .map(|(number, manifest)| retry(move || read_shard(from, point, origin_bucket, number, manifest)));
            let mut reads = reads.buffered(PARALLEL_SHARDS);

            let mut reader = Self { shards: BTreeMap::new(), rows: BTreeMap::new() };
            while let Some((snapshot, headers)) = reads.try_next().await? {
                reader.add_shard(snapshot, headers);
            }
            Ok(reader)
        })
    }

    fn add_shard(&mut self, snapshot: Snapshot, headers: Headers) {
        for (number, partition) in headers.partitions {
            let row = partition.row;
            let is_newest = self
                .rows
                .get(&row.id)
                .is_none_or(|other| other.partition.row.moves.creating_move <= row.moves.creating_move);
            if !row.is_set_aside && is_newest {
                let home = SegmentHome { shard: snapshot.number, number };
                self.rows.insert(row.id, LocatedPartition { home, partition });
            }
        }
        self.shards.insert(snapshot.number, PointShard { snapshot, state: headers.others });
    }

    fn check_headers_intact(&self, shard: u32) -> Result<(), StoreError> {
        self.shard(shard)?;
        Ok(())
    }

    /// Returns a shard. Fails if its manifest or its headers are damaged.
    fn shard(&self, number: u32) -> Result<&PointShard, StoreError> {
        let shard = self.shards.get(&number).ok_or_else(|| corrupt(format_args!("the point lacks shard {number}")))?;
        check_prefix(&shard.snapshot, SegmentPrefix::META)?;
        Ok(shard)
    }

    /// Finds a partition that is assigned to `shard`. It is empty if that shard had not created it yet.
    pub fn partition(&self, id: PartitionId, shard: u32) -> Result<PointPartition, StoreError> {
        // In a damaged shard, a missing row would not prove that the partition is empty.
        self.check_headers_intact(shard)?;
        let Some(LocatedPartition { home, partition: StoredPartition { row, segments } }) = self.rows.get(&id) else {
            // Without segments, the home is never used.
            let home = SegmentHome { shard, number: 0 };
            return Ok(PointPartition { log_start: 0, state: Vec::new(), home, segments: Vec::new() });
        };

        // Once the seal's target has imported the partition, it has a newer row and may have more batches. So this row
        // may be used only if no such row was lost.
        if let Some(seal) = row.moves.seal {
            self.check_headers_intact(seal.target)?;
            if seal.is_imported {
                return Err(corrupt(format_args!("shard {} lacks a partition that has moved there", seal.target)));
            }
        }

        let mut state = Vec::new();
        for (key, value) in self.shard(home.shard)?.state.range(keys::state_range(home.number)) {
            let state_row =
                StateRow::decode(value).ok_or_else(|| corrupt("the partition's state cannot be decoded"))?;
            state.push(StateEntry { key: key.slice(keys::STATE_PREFIX_LEN..), value: state_row.value });
        }

        let mut segments = segments.clone();
        segments.retain(|segment| segment.row.end > row.log_start && segment.row.bytes > 0);
        Ok(PointPartition { log_start: row.log_start, state, home: *home, segments })
    }

    pub fn read<'a>(&'a self, partition: &'a PointPartition) -> PartitionReader<'a> {
        PartitionReader { point: self, partition, segments: partition.segments.iter(), current: None }
    }
}

/// Reads the snapshot and the headers of shard `number` at a point.
async fn read_shard(
    from: &PointStore,
    point: &RestorePoint,
    origin_bucket: &Bucket,
    number: u32,
    manifest: u64,
) -> Result<(Snapshot, Headers), StoreError> {
    let files = list(&*origin_bucket.store, &shard_path(origin_bucket, number).join("compacted")).await?;
    let snapshot = Snapshot::of_listing(origin_bucket, number, manifest, files).await?;
    from.check_manifest(point, &snapshot)?;
    let headers = Headers::read(&snapshot).await?;
    Ok((snapshot, headers))
}

/// Fails with the name of a damaged object that may have had rows of this prefix.
fn check_prefix(shard: &Snapshot, prefix: SegmentPrefix) -> Result<(), StoreError> {
    match shard.damaged.lock().iter().find(|(_, damage)| damage.prefix == Some(prefix)) {
        Some((path, _)) => Err(corrupt(format_args!("{path} is missing or corrupt"))),
        None => Ok(()),
    }
}

pub struct PartitionReader<'a> {
    point: &'a PointReader,
    partition: &'a PointPartition,
    /// The segments after the current one.
    segments: slice::Iter<'a, BucketSegment>,
    current: Option<SegmentReader<'a>>,
}

impl<'a> PartitionReader<'a> {
    /// Returns the next batches, whose checksums are verified, or `None` at the log end. The first batch may begin
    /// below the log start.
    pub fn next_batches(&mut self) -> BoxFuture<'_, Result<Option<Vec<Bytes>>, StoreError>> {
        Box::pin(async move {
            loop {
                if let Some(current) = &mut self.current {
                    if let Some(batches) = current.next_batches().await? {
                        return Ok(Some(batches));
                    }
                    current.check_complete(self.partition.log_start)?;
                }

                let Some(&segment) = self.segments.next() else { return Ok(None) };
                self.current = Some(self.open_segment(segment)?);
            }
        })
    }

    fn open_segment(&self, segment: BucketSegment) -> Result<SegmentReader<'a>, StoreError> {
        let SegmentHome { shard: shard_number, number } = segment.row.home.unwrap_or(self.partition.home);
        let shard = &self.point.shard(shard_number)?.snapshot;
        let start_offset = segment.start.max(self.partition.log_start);
        let start_key = keys::batch(segment.row.prefix, number, start_offset);
        let cursor = Cursor::new(shard, segment.row.prefix, start_key);
        Ok(SegmentReader { shard, number, segment, cursor, next_offset: start_offset, bytes_read: 0 })
    }
}

struct SegmentReader<'a> {
    shard: &'a Snapshot,
    number: PartitionNumber,
    segment: BucketSegment,
    cursor: Cursor<'a>,
    next_offset: Offset,
    bytes_read: u64,
}

/// A batch or a pointer to it.
struct BatchRow {
    last_offset: Offset,
    value: Bytes,
    /// The decoded `value` if it is a pointer. `None` if `value` is the batch itself.
    pointer: Option<BatchPointer>,
}

impl BatchRow {
    /// Returns `None` if the key is not that of a batch.
    fn decode(key: &[u8], value: Bytes) -> Option<Self> {
        let Some(ShardKey::Batch(_prefix, _partition, last_offset)) = ShardKey::parse(key) else { return None };
        Some(Self { last_offset, pointer: BatchPointer::decode(&value), value })
    }

    /// Whether one request can read both batches.
    fn adjoins(&self, next: &Self) -> bool {
        match (self.pointer, next.pointer) {
            (Some(own), Some(next)) => own.object == next.object && own.range().end == next.range().start,
            _ => false,
        }
    }
}

impl SegmentReader<'_> {
    /// Returns the next batches, or `None` at the end of the segment.
    async fn next_batches(&mut self) -> Result<Option<Vec<Bytes>>, StoreError> {
        let prefix = self.segment.row.prefix;
        let keys = keys::batch_range(prefix, self.number, self.next_offset..self.segment.row.end);
        let mut rows = Vec::new();
        let mut chunk_bytes = 0;
        while chunk_bytes < BYTES_PER_CALL
            && let Some((key, value)) = self.cursor.next(&keys).await?
        {
            let Some(row) = BatchRow::decode(&key, value) else { continue };
            let len = batch_len(&row.value);
            chunk_bytes += len;
            self.bytes_read += len;
            rows.push(row);
        }
        if rows.is_empty() {
            return Ok(None);
        }

        let mut reads = Vec::new();
        for run in rows.chunk_by(BatchRow::adjoins) {
            reads.push(read_run(self.shard, prefix, run));
        }
        let batches: Vec<Bytes> = stream::iter(reads).buffered(PARALLEL_READS).try_concat().await?;

        for (row, batch) in rows.iter().zip(&batches) {
            self.check_next_batch(row, batch)?;
            self.next_offset = row.last_offset + 1;
        }
        Ok(Some(batches))
    }

    /// Fails if the batch is corrupt, or if damage may have changed which batch comes next.
    fn check_next_batch(&self, row: &BatchRow, batch: &[u8]) -> Result<(), StoreError> {
        let prefix = self.segment.row.prefix;
        let Some(base_offset) = verified_base_offset(batch, row.last_offset) else {
            let place = match row.pointer {
                Some(pointer) => {
                    ObjectName { prefix, id: pointer.object }.path(&self.shard.folder(ShardFolder::DataObjects))
                }
                None => self.shard.folder(ShardFolder::Files),
            };
            return Err(corrupt(format_args!("the batch with offset {} in {place} is corrupt", row.last_offset)));
        };

        // Files are shared with other topics, so a damaged file concerns this partition only if offsets are missing.
        // For a compacted topic it always does, because lost tombstones can bring removed batches back.
        let follows_hole = base_offset > self.next_offset;
        if follows_hole || prefix.class == RetentionClass::COMPACTED {
            check_prefix(self.shard, prefix)?;
        }
        Ok(())
    }

    /// Fails if batches of the segment were lost. Call it after the last batch.
    fn check_complete(&self, log_start: Offset) -> Result<(), StoreError> {
        let BucketSegment { start, row } = self.segment;
        if self.next_offset < row.end {
            check_prefix(self.shard, row.prefix)?;
        }

        // The sizes can be compared only if the segment was read from its start.
        if start >= log_start && self.bytes_read < row.bytes {
            let path = &self.shard.path;
            return Err(corrupt(format_args!("{path} lacks batches of the offsets {start}-{}", row.end - 1)));
        }
        Ok(())
    }
}

/// Returns a batch for each row of `run`. A run is either one row whose value is the batch, or pointers to adjacent
/// batches.
async fn read_run(shard: &Snapshot, prefix: SegmentPrefix, run: &[BatchRow]) -> Result<Vec<Bytes>, StoreError> {
    let first_row = &run[0];
    let Some(first_pointer) = first_row.pointer else { return Ok(vec![first_row.value.clone()]) };

    let path = ObjectName { prefix, id: first_pointer.object }.path(&shard.folder(ShardFolder::DataObjects));
    let start = first_pointer.range().start;
    let len: u64 = run.iter().map(|row| batch_len(&row.value)).sum();

    let mut bytes = read_range(&shard.bucket, &path, start..start + len).await?;
    if bytes.len() as u64 != len {
        return Err(corrupt(format_args!("{path} is truncated")));
    }
    Ok(run.iter().map(|row| bytes.split_to(batch_len(&row.value) as usize)).collect())
}
