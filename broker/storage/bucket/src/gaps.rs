//! Tells missing batches from those that Kafka's compaction has removed, so that consumers never skip lost records.
//!
//! A segment that was never compacted has no gaps: those of a mirror are empty batches. If its row does not say, and its topic is
//! not compacted, the first gap makes the reader count the segment's bytes, which compaction keeps exact.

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

/// Bytes of one scan while a segment is counted.
const COUNTED_BYTES: usize = 4 << 20;

/// The batches of a scan, up to the first one that is missing or damaged.
pub(super) struct LoadedBatches {
    pub(super) batches: Vec<LoadedBatch>,
    /// Whether no batch is missing or damaged.
    pub(super) has_all: bool,
}

impl BucketPartitionHandle {
    /// Loads the batches of the rows, up to the first one that is missing or damaged. Fails if that is the very first one.
    ///
    /// `from` is where the scan began, and `end` the end of a batch that the scan has reached.
    pub(super) async fn load_without_gaps(
        &self,
        from: Offset,
        rows: &[BatchRow],
        end: Option<Offset>,
    ) -> Result<LoadedBatches, StoreError> {
        let mut batches = load_batches(&self.shard, rows).await?;
        let has_all = batches.len() == rows.len();

        // Batches that could not be loaded must not count as a gap before `end`.
        let end = if has_all { end } else { None };
        for (index, gap) in find_gaps(from, &batches, end) {
            let Some(segment) = self.find_incomplete_segment(&gap).await? else { continue };
            if index == 0 {
                let shard = segment.row.home.map_or(self.shard.moves.number, |home| home.shard);
                return Err(corrupt(format_args!(
                    "shard {shard} lacks records in {gap:?}; restore it from a backup, or see `lockgate cluster check`"
                )));
            }
            batches.truncate(index);
            return Ok(LoadedBatches { batches, has_all: false });
        }

        self.shard.health.read_succeeded(self.partition.number, from, &batches);
        Ok(LoadedBatches { batches, has_all })
    }

    /// Finds a segment that has lost batches in a gap. It runs after the scan, because trims and replacements change the
    /// segments before they change any batch.
    async fn find_incomplete_segment(&self, gap: &Range<Offset>) -> Result<Option<BucketSegment>, StoreError> {
        let suspects: Vec<_> = {
            let log = self.partition.log.lock();
            let segments = log.segments_in(gap.start.max(log.log_start)..gap.end).iter();
            segments
                .filter(|segment| segment.row.compacted == Compacted::Never || is_countable(&log, segment))
                .copied()
                .collect()
        };

        for segment in suspects {
            if segment.row.compacted == Compacted::Never || !self.has_all_bytes(segment).await? {
                return Ok(Some(segment));
            }
        }
        Ok(None)
    }

    async fn has_all_bytes(&self, segment: BucketSegment) -> Result<bool, StoreError> {
        if let Some(counted) = self.partition.log.lock().counted_segments.get(&segment.start) {
            return Ok(*counted);
        }

        let offsets = segment.start..segment.row.end;
        let read = ReadRange { from: offsets.start, until: offsets.end, max_bytes: usize::MAX, at_least_one: true };
        let mut scan = RowScan::new(self, read, 1);
        while !scan.is_done() {
            scan.advance(COUNTED_BYTES, Offset::MAX).await?;
            scan.rows.clear();
        }

        let mut log = self.partition.log.lock();
        let has_changed = log.segments_in(offsets) != [segment] || log.log_start > segment.start;
        let has_all = has_changed || scan.bytes as u64 >= segment.row.bytes;
        log.counted_segments.insert(segment.start, has_all);
        Ok(has_all)
    }
}

/// Whether a segment's bytes may be counted. Compacted topics are left out, because nearly all their segments would be read twice.
fn is_countable(log: &PartitionLog, segment: &BucketSegment) -> bool {
    let expects_gaps = log.may_be_compacted() || segment.row.prefix.class == RetentionClass::COMPACTED;
    segment.row.compacted == Compacted::Unknown && !expects_gaps && segment.start >= log.log_start
}

/// The offsets that no batch has, each with the number of batches before them.
fn find_gaps(from: Offset, batches: &[LoadedBatch], end: Option<Offset>) -> Vec<(usize, Range<Offset>)> {
    let mut next = from;
    let mut gaps = Vec::new();
    for (index, (last_offset, batch)) in batches.iter().enumerate() {
        let base_offset = StoredBatchHeader::parse(batch).map_or(*last_offset, |header| header.base_offset);
        if next < base_offset {
            gaps.push((index, next..base_offset));
        }
        next = last_offset + 1;
    }

    if let Some(end) = end
        && next < end
    {
        gaps.push((batches.len(), next..end));
    }
    gaps
}
