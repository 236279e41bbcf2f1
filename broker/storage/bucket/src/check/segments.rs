//! Finds the lost batches in each segment of a shard.
//!
//! Offsets without a batch may be a hole that Kafka's compaction has left. Those whose records count as lost become
//! [`SegmentContent::gaps`].
//!
//! For example, the segment `0..30` has the batches `0..10` and `20..30`, so `10..20` is a hole. If the two batches add
//! up to the size in the segment's row, compaction has removed the rest. If they are smaller, the hole is a gap.
//!
//! [`ShardScan::examine`] goes through the prefixes, and calls [`ShardScan::read_segment`] for each of their segments.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use lockgate_bucket::Bucket;
use lockgate_extensions::TransferProgress;
use lockgate_log::store::header::{StoredBatchHeader, crc_matches};
use lockgate_log::store::{Offset, StoreError};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use tokio::sync::watch;

use super::super::keys::{self, PartitionNumber, SegmentPrefix, ShardKey};
use super::super::objects::layout::{BatchPointer, ObjectId, ObjectName};
use super::super::partition::BucketSegment;
use super::super::rows::Compacted;
use super::super::unknown;
use super::cursor::{Cursor, key_range};
use super::headers::{Headers, MovedRows, UNKNOWN_BYTES};
use super::snapshot::Snapshot;
use super::{Fault, PARALLEL_READS, PartitionOffsets, ShardReport};
use crate::check::snapshot::ShardFolder;

pub(crate) struct ShardScan {
    pub shard: Snapshot,
    pub headers: Headers,
    /// The data objects in the bucket, with their sizes.
    pub objects: BTreeMap<ObjectName, u64>,
    pub may_lack_headers: bool,
    /// The offsets that brokers refuse to read because of the shard's headers.
    pub offline_offsets: Vec<PartitionOffsets>,
    verify_checksums: bool,
    /// [`Self::examine`] adds the size of each segment that it has checked.
    pub progress: watch::Sender<TransferProgress>,
}

/// The readable batches and the gaps of a segment, from the log start on.
#[derive(Default)]
pub(crate) struct SegmentContent {
    /// Batches or pointers, by their last offsets.
    pub rows: Vec<(Offset, Bytes)>,
    pub gaps: Vec<Range<Offset>>,
}

/// Whether one batch can be read.
#[derive(PartialEq)]
enum Readability {
    Unreadable,

    IntactFrom(Offset),
    /// The batch was not read, but its data object is long enough to hold it.
    PresumedIntact,
}

impl Readability {
    fn of(batch: &[u8], last: Offset) -> Self {
        match verified_base_offset(batch, last) {
            Some(first) => Self::IntactFrom(first),
            None => Self::Unreadable,
        }
    }
}

impl ShardScan {
    /// Prepares the scan of shard `number`. `moved` has the cluster's partitions that have moved between shards.
    pub(crate) async fn new(
        bucket: &Bucket,
        number: u32,
        moved: &MovedRows,
        verify_checksums: bool,
    ) -> Result<Self, StoreError> {
        let shard = Snapshot::read(bucket, number).await?;
        let objects = list_objects(bucket, &shard.folder(ShardFolder::DataObjects)).await?;
        let headers = Headers::read(&shard).await?;
        let progress = watch::Sender::default();
        let mut scan = Self {
            shard,
            headers,
            objects,
            may_lack_headers: false,
            offline_offsets: Vec::new(),
            verify_checksums,
            progress,
        };
        scan.complete_headers(moved).await?;
        Ok(scan)
    }

    /// The prefixes in the write-ahead log, the files and the segments, except `META`, which has no batches.
    pub(crate) fn prefixes(&self) -> BTreeSet<SegmentPrefix> {
        let mut prefixes: BTreeSet<_> = self.shard.wal.keys().filter_map(|key| SegmentPrefix::parse(key)).collect();
        prefixes.extend(self.shard.files.keys());
        for partition in self.headers.partitions.values() {
            prefixes.extend(partition.segments.iter().map(|segment| segment.row.prefix));
        }
        prefixes.remove(&SegmentPrefix::META);
        prefixes
    }

    /// The segments whose batches are stored here under a prefix, in the order of their keys.
    pub(crate) fn segments(&self, prefix: SegmentPrefix) -> Vec<(PartitionNumber, BucketSegment)> {
        let mut segments = Vec::new();
        for (&number, partition) in &self.headers.partitions {
            for &segment in &partition.segments {
                let is_in_this_shard = segment.row.home.is_none();
                if is_in_this_shard && segment.row.prefix == prefix && segment.row.bytes > 0 {
                    segments.push((number, segment));
                }
            }
        }
        segments
    }

    /// Adds the damage from the key `resume_key` on to the report. It advances `resume_key`, so that a scan can be resumed.
    /// `only_prefixes` limits the scan, unless headers are lost. The report is updated even if the scan fails.
    pub(crate) async fn examine(
        &self,
        only_prefixes: Option<&BTreeSet<SegmentPrefix>>,
        resume_key: &mut Bytes,
        report: &mut ShardReport,
    ) -> Result<(), StoreError> {
        let only_prefixes = if self.may_lack_headers { None } else { only_prefixes };
        let scan_result = self.examine_segments(only_prefixes, resume_key, report).await;
        self.report_damaged_objects(report);
        self.report_partitions(report);
        scan_result
    }

    /// Adds the objects that reads have noted as damaged, and their prefixes, which a repair has to write again.
    fn report_damaged_objects(&self, report: &mut ShardReport) {
        for (path, damage) in self.shard.damaged.lock().iter() {
            report.objects.insert(path.clone(), damage.fault);
            if let Some(prefix) = damage.prefix {
                report.prefixes.insert(prefix);
            }
        }
    }

    /// Sets the parts of the report that follow from the headers. They replace those of an interrupted scan.
    fn report_partitions(&self, report: &mut ShardReport) {
        report.ends.clear();
        report.unnamed.clear();
        for partition in self.headers.partitions.values() {
            let PartitionOffsets { id, offsets } = partition.offsets();
            if !partition.row.is_set_aside {
                report.ends.insert(id, offsets.end);
            }
            // A partition whose own row is lost has the nil topic.
            if self.may_lack_headers && id.topic.is_nil() && !offsets.is_empty() {
                report.unnamed.push(PartitionOffsets { id, offsets });
            }
        }

        report.offline = self.offline_offsets.clone();
        report.lacks_writes = self.may_lack_headers;
        report.has_journal = self.headers.others.contains_key(&keys::journal_members());
    }

    async fn examine_segments(
        &self,
        only_prefixes: Option<&BTreeSet<SegmentPrefix>>,
        resume_key: &mut Bytes,
        report: &mut ShardReport,
    ) -> Result<(), StoreError> {
        for prefix in self.prefixes() {
            let end = key_range(prefix).end;
            let is_done = end <= *resume_key;
            let is_selected = only_prefixes.is_none_or(|prefixes| prefixes.contains(&prefix));
            if is_done || !is_selected {
                continue;
            }

            let mut cursor = Cursor::new(&self.shard, prefix, resume_key.clone());
            for (number, segment) in self.segments(prefix) {
                let is_segment_done = keys::batch(prefix, number, segment.start) < *resume_key;
                if is_segment_done {
                    continue;
                }

                let gaps = self.read_segment(&mut cursor, number, segment).await?.gaps;
                self.report_segment(number, &segment, gaps, report);
                *resume_key = keys::batch(prefix, number, segment.row.end);
                if segment.row.bytes != UNKNOWN_BYTES {
                    self.progress.send_modify(|progress| progress.done_bytes += segment.row.bytes);
                }
            }

            // The rest of the prefix is checked too, because damage there would stop SlateDB from merging its files.
            check_blocks_before(&mut cursor, &end).await?;
            *resume_key = end;
        }
        Ok(())
    }

    /// Adds a segment's gaps to the report, and its prefix if a repair has to write the segment again.
    fn report_segment(
        &self,
        number: PartitionNumber,
        segment: &BucketSegment,
        gaps: Vec<Range<Offset>>,
        report: &mut ShardReport,
    ) {
        let is_row_reconstructed = segment.row.bytes == UNKNOWN_BYTES;
        if is_row_reconstructed || !gaps.is_empty() {
            report.prefixes.insert(segment.row.prefix);
        }

        let partition_row = self.headers.partitions[&number].row;
        if !partition_row.is_set_aside {
            report.lost.extend(gaps.into_iter().map(|offsets| PartitionOffsets { id: partition_row.id, offsets }));
        }
    }

    /// Reads a segment, and finds its gaps. Compaction leaves holes between batches, but keeps the size in the
    /// segment's row exact. So holes count as gaps only if that size is wrong, or if a file of the prefix is damaged.
    pub(crate) async fn read_segment(
        &self,
        cursor: &mut Cursor<'_>,
        number: PartitionNumber,
        segment: BucketSegment,
    ) -> Result<SegmentContent, StoreError> {
        let prefix = segment.row.prefix;
        let from = segment.start.max(self.headers.partitions[&number].row.log_start);
        let keys = keys::batch_range(prefix, number, segment.start..segment.row.end);
        let mut rows = Vec::new();
        let mut found_bytes = 0;
        while let Some((key, value)) = cursor.next(&keys).await? {
            let Some(ShardKey::Batch(_prefix, _number, last_offset)) = ShardKey::parse(&key) else { continue };
            found_bytes += batch_len(&value);
            if last_offset >= from {
                rows.push((last_offset, value));
            }
        }

        let has_wrong_size = self.has_wrong_size(&segment, from, found_bytes);

        // A run is the consecutive rows that point into the same data object, or into none.
        let runs = rows.chunk_by(|(_, value), (_, next_value)| object_of(value) == object_of(next_value));
        // Finding the holes needs each batch's first offset, which a pointer does not have.
        let reads_objects = self.verify_checksums || has_wrong_size;
        let reads: Vec<_> = runs.map(|run| self.read_run(prefix, run, reads_objects)).collect();
        let verdicts: Vec<Readability> = stream::iter(reads).buffered(PARALLEL_READS).try_concat().await?;

        // With damaged files, a compacted segment can have the right size by chance: if SlateDB's deletion markers are
        // lost, old batches come back.
        let is_size_unreliable = self.shard.lacks_rows(prefix) && segment.row.compacted != Compacted::Never;
        let is_incomplete = has_wrong_size || is_size_unreliable;
        Ok(SegmentContent::new(rows, verdicts, from..segment.row.end, is_incomplete))
    }

    /// Whether `found_bytes`, the size of the batches that were found, contradicts the segment's row. `from` is the
    /// segment's first offset that is not below the log start.
    fn has_wrong_size(&self, segment: &BucketSegment, from: Offset, found_bytes: u64) -> bool {
        if self.has_known_damage(segment.row.prefix) {
            return found_bytes != segment.row.bytes;
        }
        // If the log starts within the segment, the size proves nothing: SlateDB drops the batches below the log start.
        let is_partly_trimmed = from > segment.start;
        !is_partly_trimmed && found_bytes < segment.row.bytes
    }

    /// Whether the headers, or a file of this prefix, have already turned out to be damaged.
    fn has_known_damage(&self, prefix: SegmentPrefix) -> bool {
        self.may_lack_headers || !self.offline_offsets.is_empty() || self.shard.lacks_rows(prefix)
    }

    /// Checks a run of rows, which are either all batches or all pointers into one data object. Returns a result for
    /// each row.
    async fn read_run(
        &self,
        prefix: SegmentPrefix,
        run: &[(Offset, Bytes)],
        reads_object: bool,
    ) -> Result<Vec<Readability>, StoreError> {
        let pointers: Vec<_> = run.iter().filter_map(|(_, value)| BatchPointer::decode(value)).collect();
        if pointers.is_empty() {
            // The rows have the batches themselves.
            return Ok(run.iter().map(|(last_offset, batch)| Readability::of(batch, *last_offset)).collect());
        }
        self.check_pointers(prefix, run, &pointers, reads_object).await
    }

    /// Checks the batches in a data object, and notes the object if it is damaged. `pointers` are the decoded values of
    /// `run`, which is not empty. Without `reads_object`, only the object's size is checked.
    async fn check_pointers(
        &self,
        prefix: SegmentPrefix,
        run: &[(Offset, Bytes)],
        pointers: &[BatchPointer],
        reads_object: bool,
    ) -> Result<Vec<Readability>, StoreError> {
        let first = &pointers[0];
        let last = &pointers[pointers.len() - 1];
        let name = ObjectName { prefix, id: first.object };
        let path = name.path(&self.shard.folder(ShardFolder::DataObjects));
        let object_size = self.objects.get(&name).copied();

        // The part of the run that the object has. It is empty if the object is missing.
        let range = first.range().start..last.range().end.min(object_size.unwrap_or(0));
        let verdicts = if reads_object {
            let bytes = if range.is_empty() {
                Bytes::new()
            } else {
                self.shard.bucket.store.get_range(&path, range).await.map_err(unknown)?
            };
            verdicts_by_content(run, pointers, &bytes)
        } else {
            verdicts_by_size(pointers, range.end)
        };

        if verdicts.contains(&Readability::Unreadable) {
            let fault = if object_size.is_some() { Fault::Corrupt } else { Fault::Missing };
            // With a prefix, the damage would count as a loss of SlateDB's rows.
            self.shard.note_without_prefix(path, fault);
        }
        Ok(verdicts)
    }
}

/// Verifies the batch of each pointer. `bytes` are those of the data object from the first pointer on.
fn verdicts_by_content(run: &[(Offset, Bytes)], pointers: &[BatchPointer], bytes: &[u8]) -> Vec<Readability> {
    let mut verdicts = Vec::with_capacity(pointers.len());
    for (pointer, (last_offset, _)) in pointers.iter().zip(run) {
        verdicts.push(match batch_in_run(bytes, &pointers[0], pointer) {
            Some(batch) => Readability::of(batch, *last_offset),
            None => Readability::Unreadable,
        });
    }
    verdicts
}

/// Presumes that a batch is readable if it lies within the first `available_bytes` of its data object.
fn verdicts_by_size(pointers: &[BatchPointer], available_bytes: u64) -> Vec<Readability> {
    pointers
        .iter()
        .map(
            |pointer| {
                if pointer.range().end <= available_bytes {
                    Readability::PresumedIntact
                } else {
                    Readability::Unreadable
                }
            },
        )
        .collect()
}

/// Makes the cursor read all blocks before `key`, so that it notes the damaged ones. A cursor reads and discards the
/// rows before the requested range, so requesting an empty range at `key` does that.
async fn check_blocks_before(cursor: &mut Cursor<'_>, key: &Bytes) -> Result<(), StoreError> {
    let empty_range = key.clone()..key.clone();
    cursor.next(&empty_range).await?;
    Ok(())
}

/// The data object that a row points to, or `None` if the row has the batch itself.
fn object_of(value: &[u8]) -> Option<ObjectId> {
    BatchPointer::decode(value).map(|pointer| pointer.object)
}

/// Cuts the batch of `pointer` out of `bytes`, which begin with the batch of `first`.
fn batch_in_run<'a>(bytes: &'a [u8], first: &BatchPointer, pointer: &BatchPointer) -> Option<&'a [u8]> {
    let start = pointer.position.checked_sub(first.position)? as usize;
    bytes.get(start..)?.get(..pointer.len as usize)
}

impl SegmentContent {
    /// Keeps the readable rows, and makes gaps of the others. In an incomplete segment, the holes are gaps too.
    /// `verdicts` has one entry for each row.
    fn new(
        rows: Vec<(Offset, Bytes)>,
        verdicts: Vec<Readability>,
        offsets: Range<Offset>,
        is_incomplete: bool,
    ) -> Self {
        let mut content = Self::default();
        let mut next_offset = offsets.start;
        for ((last_offset, value), verdict) in rows.into_iter().zip(verdicts) {
            match verdict {
                Readability::Unreadable => content.add_gap(next_offset..last_offset + 1),
                Readability::IntactFrom(base_offset) if is_incomplete => {
                    content.add_gap(next_offset..base_offset);
                    content.rows.push((last_offset, value));
                }
                Readability::IntactFrom(_) | Readability::PresumedIntact => content.rows.push((last_offset, value)),
            }
            next_offset = last_offset + 1;
        }

        if is_incomplete {
            content.add_gap(next_offset..offsets.end);
        }
        content
    }

    fn add_gap(&mut self, gap: Range<Offset>) {
        if gap.is_empty() {
            return;
        }
        match self.gaps.last_mut() {
            Some(last) if last.end == gap.start => last.end = gap.end,
            _ => self.gaps.push(gap),
        }
    }
}

/// The first offset of a batch. Returns `None` if the batch is damaged, or if its last offset is not `last`.
pub(crate) fn verified_base_offset(batch: &[u8], last: Offset) -> Option<Offset> {
    let header = StoredBatchHeader::parse(batch)?;
    let is_intact = header.size == batch.len() as u64 && header.last_offset == last && crc_matches(batch);
    is_intact.then_some(header.base_offset)
}

/// Bytes of the batch that a row has, or points to.
pub(crate) fn batch_len(value: &[u8]) -> u64 {
    BatchPointer::decode(value).map_or(value.len() as u64, |pointer| pointer.len.into())
}

pub(crate) async fn list_objects(bucket: &Bucket, folder: &Path) -> Result<BTreeMap<ObjectName, u64>, StoreError> {
    let mut listing = bucket.store.list(Some(folder));
    let mut objects = BTreeMap::new();
    while let Some(object) = listing.try_next().await.map_err(unknown)? {
        if let Some(name) = ObjectName::parse(folder, &object.location) {
            objects.insert(name, object.size);
        }
    }
    Ok(objects)
}
