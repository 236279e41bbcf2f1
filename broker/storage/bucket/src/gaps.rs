//! Tells missing batches from those that Kafka's compaction has removed, so that consumers never skip lost records.
//!
//! What a [`Gap`] means depends on what the segment's row says:
//!
//! - The segment was never compacted: records are lost. Even a mirrored topic has no gaps, because empty batches fill
//!   them.
//! - It is unknown whether the segment was compacted, and the topic is not a compacted one: the segment is *counted*,
//!   which means that the sizes of its batches are added up. Compaction keeps the size in the row exact, so a smaller
//!   sum means that records are lost.
//! - Otherwise the gap is taken to be the work of compaction.

use std::ops::Range;

use lockgate_log::store::header::StoredBatchHeader;
use lockgate_log::store::{Offset, ReadRange, StoreError};

use super::cold::scan::RowScan;
use super::corrupt;
use super::keys::RetentionClass;
use super::objects::read::{BatchRow, LoadedBatch, load_batches};
use super::partition::{BucketSegment, PartitionLog};
use super::partition_handle::BucketPartitionHandle;
use super::rows::Compacted;

const BYTES_PER_COUNTING_SCAN: usize = 4 << 20;
/// The number of offsets in a batch that a scan assumes until it has seen batches.
const INITIAL_OFFSETS_PER_BATCH: Offset = 1;

/// The batches of a scan, up to the first one that is missing or damaged.
pub(super) struct LoadedBatches {
    pub(super) batches: Vec<LoadedBatch>,
    pub(super) has_all_batches: bool,
}

/// Offsets that none of the loaded batches covers.
struct Gap {
    offsets: Range<Offset>,
    batches_before: usize,
}

impl BucketPartitionHandle {
    /// Loads the batches of the rows, up to the first one that is missing or damaged. Fails if that is the very first
    /// one.
    ///
    /// `rows` come from a scan that began at `from`. `end` is a batch boundary that the scan has reached, if one is
    /// known: offsets between the last batch and `end` are a gap too.
    pub(super) async fn load_without_gaps(
        &self,
        from: Offset,
        rows: &[BatchRow],
        end: Option<Offset>,
    ) -> Result<LoadedBatches, StoreError> {
        let mut batches = load_batches(&self.shard, rows).await?;
        let has_all_batches = batches.len() == rows.len();

        // Batches that could not be loaded must not count as a gap before `end`.
        let loaded_end = if has_all_batches { end } else { None };
        for Gap { offsets: gap, batches_before } in find_gaps(from, &batches, loaded_end) {
            let Some(segment) = self.find_incomplete_segment(&gap).await? else {
                // Compaction explains this gap, or a trim.
                continue;
            };

            if batches_before == 0 {
                // After a move of the partition, the batches may still be in an earlier shard, the segment's home.
                let shard = segment.row.home.map_or(self.shard.number, |home| home.shard);
                return Err(corrupt(format_args!(
                    "shard {shard} lacks records in {gap:?}; restore it from a backup, or see `lockgate cluster check`"
                )));
            }
            batches.truncate(batches_before);
            return Ok(LoadedBatches { batches, has_all_batches: false });
        }

        self.shard.health.read_succeeded(self.partition.number, from, &batches);
        Ok(LoadedBatches { batches, has_all_batches })
    }

    /// Finds a segment that has lost batches in a gap. Call it after the scan: trims and compaction update the segments
    /// before they remove any batch, so the segments then account for every batch that was removed on purpose.
    async fn find_incomplete_segment(&self, gap: &Range<Offset>) -> Result<Option<BucketSegment>, StoreError> {
        for segment in self.suspect_segments(gap) {
            let gap_proves_loss = segment.row.compacted == Compacted::Never;
            if gap_proves_loss || !self.has_all_bytes(segment).await? {
                return Ok(Some(segment));
            }
        }
        Ok(None)
    }

    /// The segments in a gap for which neither a trim nor compaction is accepted as the explanation.
    fn suspect_segments(&self, gap: &Range<Offset>) -> Vec<BucketSegment> {
        let log = self.partition.log.lock();
        let segments = log.segments_in(gap.start.max(log.log_start)..gap.end).iter();
        segments
            .filter(|segment| segment.row.compacted == Compacted::Never || is_countable(&log, segment))
            .copied()
            .collect()
    }

    /// Whether the segment's batches add up to the size in its row. The answer is cached.
    async fn has_all_bytes(&self, segment: BucketSegment) -> Result<bool, StoreError> {
        if let Some(has_all_batches) = self.partition.log.lock().is_complete_by_segment_start.get(&segment.start) {
            return Ok(*has_all_batches);
        }

        let offsets = segment.start..segment.row.end;
        let read = ReadRange { from: offsets.start, until: offsets.end, max_bytes: usize::MAX, at_least_one: true };
        let mut scan = RowScan::new(self, read, INITIAL_OFFSETS_PER_BATCH);
        while !scan.is_done() {
            scan.advance(BYTES_PER_COUNTING_SCAN).await?;
            // Only the sum in `scan.bytes` is needed.
            scan.rows.clear();
        }

        let mut log = self.partition.log.lock();
        // If the segment has changed or was trimmed during the scan, a smaller sum proves no loss.
        let has_changed = log.segments_in(offsets) != [segment] || log.log_start > segment.start;
        let has_all_batches = has_changed || scan.bytes as u64 >= segment.row.bytes;
        log.is_complete_by_segment_start.insert(segment.start, has_all_batches);
        Ok(has_all_batches)
    }
}

/// Whether a segment's bytes may be counted. Compacted topics are left out, because nearly all their segments would be
/// read twice.
fn is_countable(log: &PartitionLog, segment: &BucketSegment) -> bool {
    // The class, a part of the batches' keys, shows whether they were written for a compacted topic.
    let expects_gaps = log.may_be_compacted() || segment.row.prefix.class == RetentionClass::COMPACTED;
    segment.row.compacted == Compacted::Unknown && !expects_gaps && segment.start >= log.log_start
}

/// Finds the gaps before and between the batches, and also after them if `end` is given.
fn find_gaps(from: Offset, batches: &[LoadedBatch], end: Option<Offset>) -> Vec<Gap> {
    let mut expected_offset = from;
    let mut gaps = Vec::new();
    for (index, (last_offset, batch)) in batches.iter().enumerate() {
        let base_offset = StoredBatchHeader::parse(batch).map_or(*last_offset, |header| header.base_offset);
        if expected_offset < base_offset {
            gaps.push(Gap { offsets: expected_offset..base_offset, batches_before: index });
        }
        expected_offset = last_offset + 1;
    }

    if let Some(end) = end
        && expected_offset < end
    {
        gaps.push(Gap { offsets: expected_offset..end, batches_before: batches.len() });
    }
    gaps
}
