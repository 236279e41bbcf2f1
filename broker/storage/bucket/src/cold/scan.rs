//! Finds the rows of a partition's batches.
//!
//! SlateDB starts to read every file that has rows of a scan before it returns the first row. So a scan ends at the
//! offset that the wanted bytes are expected to reach, and another one follows if that was too early.
//!
//! A [`RowScan`] collects the rows of one read in *steps*. A step has one scan of SlateDB for each [`ScanRange`]:
//! offsets whose rows are in the same shard, and whose keys have the same prefix.

use std::ops::Range;

use bytes::Bytes;
use lockgate_log::store::{Offset, ReadRange, StoreError};
use slatedb::DbIterator;

use super::super::context::ShardContext;
use super::super::keys::{self, PartitionNumber, SegmentPrefix, ShardKey};
use super::super::moves::read::LoanPage;
use super::super::objects::read::BatchRow;
use super::super::partition::BucketSegment;
use super::super::partition_handle::BucketPartitionHandle;
use super::super::reading::{catch_damage, read_error};
use super::super::rows::SegmentHome;
use super::scan_options;

/// After a scan that found no row, the next one covers this many times as many offsets.
const EMPTY_SCAN_GROWTH: Offset = 8;

/// Offsets that one scan reads.
pub(crate) struct ScanRange {
    /// The shard that has the batches, if the partition has moved away from it. `None` for this shard.
    pub home: Option<SegmentHome>,
    pub prefix: SegmentPrefix,
    pub from: Offset,
    pub until: Offset,
}

impl ScanRange {
    /// Whether this scan can be extended to include the later range `next`.
    fn can_extend_to(&self, next: &Self) -> bool {
        let is_same_location = self.home == next.home && self.prefix == next.prefix;
        // A scan of another shard must not span a skipped segment: that shard still has the batches that compaction
        // has removed here.
        let may_skip_offsets = self.home.is_none();
        is_same_location && (may_skip_offsets || self.until == next.from)
    }
}

/// One step of a [`RowScan`], as it was planned under the partition's lock.
struct ScanStep {
    ranges: Vec<ScanRange>,
    /// The offset at which the step ends.
    until: Offset,
    /// Whether log compaction has replaced batches, and SlateDB does not have the new rows yet.
    has_unwritten_rows: bool,
}

/// The rows of batches in a shard's own database.
pub(crate) struct StoredRows(DbIterator);

impl StoredRows {
    /// Starts a scan. `bytes` is about how much will be read.
    pub(crate) async fn scan(
        shard: &ShardContext,
        prefix: SegmentPrefix,
        number: PartitionNumber,
        last_offsets: Range<Offset>,
        bytes: usize,
    ) -> Result<Self, StoreError> {
        let keys = keys::batch_range(prefix, number, last_offsets);
        let scan = async {
            // Load the filters with which SlateDB skips the files that lack these keys.
            shard.reads.warmed.warm(&shard.db, prefix).await;
            shard.db.scan_with_options(keys, &scan_options(bytes)).await
        };
        catch_damage(scan).await.map(Self).map_err(read_error)
    }

    /// The last offset of the next batch, and the batch or a pointer to it.
    pub(crate) async fn next(&mut self) -> Result<Option<(Offset, Bytes)>, StoreError> {
        while let Some(row) = catch_damage(self.0.next()).await.map_err(read_error)? {
            // Let other tasks run during a long scan.
            tokio::task::coop::consume_budget().await;
            if let Some(ShardKey::Batch(_, _, last_offset)) = ShardKey::parse(&row.key) {
                return Ok(Some((last_offset, row.value)));
            }
        }
        Ok(None)
    }
}

/// The rows that one read has found so far.
pub(crate) struct RowScan<'a> {
    handle: &'a BucketPartitionHandle,
    /// The range that is left to read. The next scan starts at `read.from`. Batches from `read.until` on may not be in
    /// SlateDB yet.
    read: ReadRange,
    /// The fewest offsets that a scan covers. Rows are keyed by their batch's last offset, so a shorter scan may find
    /// none.
    min_offsets: Offset,
    pub rows: Vec<BatchRow>,
    /// The size of the batches of `rows`.
    pub bytes: usize,
    /// The next batch does not fit.
    pub is_full: bool,
}

impl<'a> RowScan<'a> {
    pub(crate) fn new(handle: &'a BucketPartitionHandle, read: ReadRange, expected_offsets_per_batch: Offset) -> Self {
        Self {
            handle,
            read,
            min_offsets: expected_offsets_per_batch.max(1),
            rows: Vec::new(),
            bytes: 0,
            is_full: false,
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.is_full || self.read.from >= self.read.until
    }

    /// Scans the offsets that are expected to hold the next `bytes`, and adds their rows.
    pub(crate) async fn advance(&mut self, bytes: usize) -> Result<(), StoreError> {
        self.advance_at_most(bytes, Offset::MAX).await
    }

    /// Scans the offsets that are expected to hold the next `bytes`, or `max_offsets` if these are fewer, and adds
    /// their rows.
    pub(crate) async fn advance_at_most(&mut self, bytes: usize, max_offsets: Offset) -> Result<(), StoreError> {
        let from = self.read.from;
        let rows_before = self.rows.len();
        let ScanStep { ranges, until, has_unwritten_rows } = self.plan_step(bytes, max_offsets)?;
        if has_unwritten_rows {
            self.handle.shard.wait_readable().await?;
        }

        for range in ranges {
            match range.home {
                Some(home) => self.scan_foreign(home, &range).await?,
                None => self.scan(&range).await?,
            }
            if self.is_full {
                return Ok(());
            }
        }

        self.min_offsets = next_min_offsets(until - from, self.rows.len() - rows_before);
        self.read.from = until;
        Ok(())
    }

    fn plan_step(&self, bytes: usize, max_offsets: Offset) -> Result<ScanStep, StoreError> {
        let log = self.handle.partition.log.lock();
        log.check_usable(self.handle.generation)?;

        let from = self.read.from;
        let estimated_offsets = estimate_end_offset(&log.segments, from, bytes) - from;
        let offset_count = estimated_offsets.min(max_offsets).max(self.min_offsets);
        let until = from.saturating_add(offset_count).min(self.read.until);
        Ok(ScanStep {
            ranges: scan_ranges(&log.segments, from, until),
            until,
            has_unwritten_rows: log.unwritten_replacements > 0,
        })
    }

    /// Adds the rows of a range from this shard's database.
    async fn scan(&mut self, range: &ScanRange) -> Result<(), StoreError> {
        let shard = &self.handle.shard;
        let number = self.handle.partition.number;
        let offsets = range.from..range.until;
        let mut rows = StoredRows::scan(shard, range.prefix, number, offsets, self.bytes_left()).await?;
        while !self.is_full
            && let Some((last_offset, value)) = rows.next().await?
        {
            self.add(BatchRow::decode(range.home.map(|home| home.shard), range.prefix, last_offset, value)?);
        }
        Ok(())
    }

    /// Adds the rows of a range from the shard that the partition has moved away from, one page at a time.
    async fn scan_foreign(&mut self, home: SegmentHome, range: &ScanRange) -> Result<(), StoreError> {
        let mut from = range.from;
        while !self.is_full && from < range.until {
            let read = self.handle.read_loan(home, range.prefix, from..range.until, self.bytes_left());
            let LoanPage { rows, next_batch_len } = read.await?;
            let page_end = rows.last().map(|row| row.last_offset);
            for row in rows {
                self.add(row);
            }

            let Some(next_batch_len) = next_batch_len else { break };
            if !self.read.fits(self.bytes, next_batch_len) {
                self.is_full = true;
            }
            let Some(last_offset) = page_end else { break };
            from = last_offset + 1;
        }
        Ok(())
    }

    fn bytes_left(&self) -> usize {
        self.read.max_bytes.saturating_sub(self.bytes)
    }

    /// Adds the row if its batch and all earlier ones fit, and otherwise marks the scan as full.
    fn add(&mut self, row: BatchRow) {
        if self.is_full || !self.read.fits(self.bytes, row.len()) {
            self.is_full = true;
            return;
        }
        self.bytes += row.len();
        self.rows.push(row);
    }
}

/// The fewest offsets that the next step covers, after one that has found `new_rows` in `scanned_offsets`.
fn next_min_offsets(scanned_offsets: Offset, new_rows: usize) -> Offset {
    if new_rows == 0 {
        scanned_offsets.saturating_mul(EMPTY_SCAN_GROWTH)
    } else {
        (scanned_offsets / new_rows as Offset).max(1)
    }
}

/// Estimates the offset at which a read of `bytes` ends, assuming that all records of a segment have the same size.
fn estimate_end_offset(segments: &[BucketSegment], from: Offset, bytes: usize) -> Offset {
    let mut end_offset = from;
    let mut bytes_left = bytes as f64;
    let first = segments.partition_point(|segment| segment.row.end <= from);
    for segment in &segments[first..] {
        let start = segment.start.max(from);
        let bytes_per_offset = segment.row.bytes as f64 / (segment.row.end - segment.start).max(1) as f64;
        let segment_bytes = bytes_per_offset * (segment.row.end - start) as f64;
        if segment_bytes > bytes_left {
            return start.saturating_add((bytes_left / bytes_per_offset).ceil() as Offset);
        }
        end_offset = segment.row.end;
        bytes_left -= segment_bytes;
    }
    end_offset
}

/// Splits a range of offsets into scans. Adjacent segments with the same prefix and home share one scan.
pub(crate) fn scan_ranges(segments: &[BucketSegment], from: Offset, until: Offset) -> Vec<ScanRange> {
    let mut ranges: Vec<ScanRange> = Vec::new();
    let first = segments.partition_point(|segment| segment.row.end <= from);
    for segment in segments[first..].iter().take_while(|segment| segment.start < until) {
        let range = ScanRange {
            home: segment.row.home,
            prefix: segment.row.prefix,
            from: segment.start.max(from),
            until: segment.row.end.min(until),
        };
        if range.from >= range.until || segment.row.bytes == 0 {
            continue;
        }

        match ranges.last_mut() {
            Some(last) if last.can_extend_to(&range) => last.until = range.until,
            _ => ranges.push(range),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::RetentionClass;
    use crate::rows::SegmentRow;

    fn segment(start: Offset, end: Offset, time_span: u32, bytes: u64) -> BucketSegment {
        let prefix = SegmentPrefix { class: RetentionClass::COMPACTED, time_span };
        BucketSegment { start, row: SegmentRow { bytes, ..SegmentRow::empty(prefix, end) } }
    }

    #[test]
    fn scan_ends_where_its_bytes_reach() {
        let segments =
            [segment(0, 10, 1, 100), segment(10, 50, 1, 0), segment(50, 60, 1, 1_000), segment(60, 60, 1, 0)];
        let reads = [(0, 1), (2, 30), (5, 250), (20, 100), (0, usize::MAX), (70, 5)];
        assert_eq!(reads.map(|(from, bytes)| estimate_end_offset(&segments, from, bytes)), [1, 5, 52, 51, 60, 70]);
    }

    #[test]
    fn adjacent_segments_with_the_same_prefix_share_a_scan() {
        let segments = [
            segment(0, 5, 1, 9),
            segment(5, 9, 1, 9),
            segment(9, 12, 2, 0),
            segment(12, 20, 3, 9),
            segment(20, 20, 3, 0),
        ];
        let ranges = |from, until| -> Vec<(u32, Offset, Offset)> {
            let ranges = scan_ranges(&segments, from, until);
            ranges.iter().map(|range| (range.prefix.time_span, range.from, range.until)).collect()
        };
        assert_eq!(ranges(0, 20), [(1, 0, 9), (3, 12, 20)]);
        assert_eq!(ranges(6, 13), [(1, 6, 9), (3, 12, 13)]);
        assert_eq!(ranges(9, 12), []);
        assert_eq!(ranges(20, 30), []);
        assert_eq!(ranges(5, 5), []);
    }

    #[test]
    fn scans_do_not_cross_homes_or_emptied_segments_of_a_loan() {
        let homes = [Some(1), Some(1), None, Some(1), Some(2), None];
        let mut segments: Vec<_> = (0..6).map(|start| segment(start, start + 1, 1, u64::from(start != 2))).collect();
        for (segment, home) in segments.iter_mut().zip(homes) {
            segment.row.home = home.map(|number| SegmentHome { shard: 1, number });
        }
        let ranges: Vec<_> = scan_ranges(&segments, 0, 6).iter().map(|range| range.from..range.until).collect();
        assert_eq!(ranges, [0..2, 3..4, 4..5, 5..6]);
    }
}
