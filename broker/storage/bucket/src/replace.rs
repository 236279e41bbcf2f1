//! Replacing closed segments by compacted ones.
//!
//! The caller supplies the batches that log compaction has kept. They are compared with the stored ones, and the
//! differences go to the shard in one write, together with the segments' new rows.
//!
//! A batch keeps its key, which starts with its segment's prefix. So adjacent segments with the same prefix become one,
//! and others stay separate.
//!
//! Replacing a foreign segment writes all remaining batches into this shard, so the new segment is never foreign.

use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;
use lockgate_log::store::header::StoredBatchHeader;
use lockgate_log::store::{Offset, StoreError};

use super::cold::scan_once_options;
use super::keys::{self, ShardKey};
use super::partition::{BucketSegment, MAX_SEGMENT_BYTES};
use super::partition_handle::BucketPartitionHandle;
use super::reading::{catch_damage, read_error};
use super::rejected;
use super::rows::{Compacted, SegmentRow};
use super::writer::WriteOp;

/// Limit for the batches of one replacement (bytes): they are held in memory and written at once.
const MAX_REPLACEMENT_BYTES: u64 = 4 * MAX_SEGMENT_BYTES;

/// A batch that log compaction has kept.
struct KeptBatch {
    header: StoredBatchHeader,
    bytes: Bytes,
}

fn first_and_last(segments: &[BucketSegment]) -> Option<(&BucketSegment, &BucketSegment)> {
    segments.first().zip(segments.last())
}

impl BucketPartitionHandle {
    /// Replaces the batches of the closed segments that cover `offsets`, and returns when the change is durable.
    pub(super) async fn replace_segments(
        &self,
        offsets: Range<Offset>,
        batches: Box<dyn Iterator<Item = Result<Bytes, StoreError>> + Send>,
    ) -> Result<(), StoreError> {
        let old_segments = self.closed_segments(&offsets)?;
        let moves = self.partition.log.lock().moves;
        // The comparison scans SlateDB, so wait until all old batches can be read from there.
        self.wait_durable(offsets.end).await?;
        self.shard.wait_readable().await?;

        let collecting = tokio::task::spawn_blocking(move || collect_batches(batches, &offsets));
        let batches =
            collecting.await.map_err(|error| rejected(format_args!("collecting the batches failed: {error}")))??;
        let mut batches = batches.into_iter().peekable();

        let mut ops = Vec::new();
        let mut new_segments = Vec::new();
        // Each group of adjacent segments with the same prefix becomes one segment.
        for group in old_segments.chunk_by(|one, two| one.row.prefix == two.row.prefix) {
            let Some((first, last)) = first_and_last(group) else { continue };
            let mut group_batches = Vec::new();
            while let Some(batch) = batches.next_if(|batch| batch.header.last_offset < last.row.end) {
                group_batches.push(batch);
            }
            if group_batches.first().is_some_and(|batch| batch.header.base_offset < first.start) {
                return Err(rejected("a batch spans segments with different prefixes"));
            }

            self.push_batch_ops(group, &group_batches, &mut ops).await?;
            let segment = compacted_segment(first, last, &group_batches);
            // The new segment overwrites the row of the group's first segment. The other rows are deleted.
            for merged in &group[1..] {
                ops.push(WriteOp::Delete(keys::segment(self.partition.number, merged.start)));
            }
            ops.push(segment.put_op(self.partition.number, moves));
            new_segments.push(segment);
        }

        self.commit_replacement(&old_segments, new_segments, ops).await
    }

    /// The closed segments that cover a range exactly.
    fn closed_segments(&self, offsets: &Range<Offset>) -> Result<Vec<BucketSegment>, StoreError> {
        let log = self.partition.log.lock();
        log.check_usable(self.generation)?;

        // All segments but the last are closed.
        let closed = &log.segments[..log.segments.len().saturating_sub(1)];
        let first = closed.iter().position(|segment| segment.start == offsets.start);
        let last = closed.iter().position(|segment| segment.row.end == offsets.end);
        match (first, last) {
            (Some(first), Some(last)) if first <= last => Ok(closed[first..=last].to_vec()),
            _ => Err(rejected("only whole closed segments can be replaced")),
        }
    }

    /// Adds the writes that turn the stored batches of adjacent segments into `batches`. Unchanged batches are not written,
    /// except those of foreign segments: the scan does not find them.
    async fn push_batch_ops(
        &self,
        segments: &[BucketSegment],
        batches: &[KeptBatch],
        ops: &mut Vec<WriteOp>,
    ) -> Result<(), StoreError> {
        let Some((first, last)) = first_and_last(segments) else { return Ok(()) };
        let prefix = first.row.prefix;
        let number = self.partition.number;
        // The kept batches for which the scan has not found a stored batch yet, by their last offsets.
        let mut unmatched: HashMap<Offset, &Bytes> =
            batches.iter().map(|batch| (batch.header.last_offset, &batch.bytes)).collect();

        let range = keys::batch_range(prefix, number, first.start..last.row.end);
        let mut rows =
            catch_damage(self.shard.db.scan_with_options(range, &scan_once_options())).await.map_err(read_error)?;
        while let Some(row) = catch_damage(rows.next()).await.map_err(read_error)? {
            let Some(ShardKey::Batch(_, _, last_offset)) = ShardKey::parse(&row.key) else { continue };
            match unmatched.remove(&last_offset) {
                Some(bytes) if *bytes == row.value => {}
                // The batch has changed, or SlateDB has only a pointer to it. Overwriting the pointer with the batch
                // lets its data object be deleted.
                Some(bytes) => ops.push(WriteOp::Put(row.key, bytes.clone())),
                // Log compaction has removed the batch.
                None => ops.push(WriteOp::Delete(row.key)),
            }
        }

        for (last_offset, bytes) in unmatched {
            ops.push(WriteOp::Put(keys::batch(prefix, number, last_offset), bytes.clone()));
        }
        Ok(())
    }

    /// Replaces the `old` segments by the `new` ones in memory, and waits until `ops` are durable.
    async fn commit_replacement(
        &self,
        old: &[BucketSegment],
        new: Vec<BucketSegment>,
        ops: Vec<WriteOp>,
    ) -> Result<(), StoreError> {
        let Some((first, last)) = first_and_last(old) else { return Ok(()) };
        let has_foreign = old.iter().any(|segment| segment.row.home.is_some());

        let durable_write = {
            let mut log = self.partition.log.lock();
            log.check_usable(self.generation)?;
            let first_index = log.segments.iter().position(|segment| segment.start == first.start);
            let old_indexes = match first_index {
                Some(index) if log.segments[index..].starts_with(old) => index..index + old.len(),
                Some(_) | None => return Err(rejected("the segments were changed concurrently")),
            };

            log.segments.splice(old_indexes, new);
            // The tail must not serve the replaced batches.
            log.tail.remove_below(last.row.end);
            // Scans now look for the foreign batches in this shard. The counter makes them wait until SlateDB has the write.
            if has_foreign {
                log.unwritten_replacements += 1;
            }
            self.shard.write_durably(ops, log.next_route())?
        };
        durable_write.await?;

        if has_foreign {
            self.partition.log.lock().unwritten_replacements -= 1;
        }
        // The read-ahead may still hold batches from before the write.
        self.read_ahead.clear();
        Ok(())
    }
}

/// The segment with these batches that replaces the segments from `first` to `last`.
fn compacted_segment(first: &BucketSegment, last: &BucketSegment, batches: &[KeptBatch]) -> BucketSegment {
    let row = SegmentRow {
        prefix: first.row.prefix,
        end: last.row.end,
        bytes: batches.iter().map(|batch| batch.bytes.len() as u64).sum(),
        max_timestamp: batches.iter().map(|batch| batch.header.max_timestamp).max().unwrap_or(-1),
        first_append_ms: first.row.first_append_ms,
        compacted: Compacted::Yes,
        home: None,
    };
    BucketSegment { start: first.start, row }
}

/// Reads the batches of a replacement into memory, and checks that they are in order and within `offsets`.
fn collect_batches(
    batches: Box<dyn Iterator<Item = Result<Bytes, StoreError>> + Send>,
    offsets: &Range<Offset>,
) -> Result<Vec<KeptBatch>, StoreError> {
    let mut kept_batches = Vec::new();
    let mut next_offset = offsets.start;
    let mut total_bytes = 0;
    for bytes in batches {
        let bytes = bytes?;
        let header = StoredBatchHeader::parse(&bytes).filter(|header| header.size == bytes.len() as u64);
        let header = header.ok_or_else(|| rejected("a replacement is not a valid record batch"))?;

        total_bytes += header.size;
        if header.base_offset < next_offset || header.last_offset >= offsets.end || total_bytes > MAX_REPLACEMENT_BYTES
        {
            return Err(rejected(format_args!(
                "a batch of {} bytes at {}..={} is not in order, or not within {offsets:?}",
                header.size, header.base_offset, header.last_offset
            )));
        }

        next_offset = header.last_offset + 1;
        kept_batches.push(KeptBatch { header, bytes });
    }
    Ok(kept_batches)
}
