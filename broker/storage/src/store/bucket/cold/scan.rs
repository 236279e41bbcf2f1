//! Finds the rows of a partition's batches in SlateDB.
//!
//! SlateDB starts to read every file that has rows of a scan before it returns the first row. So a scan ends at the offset that
//! the wanted bytes are expected to reach, and another one follows if that was too early.

use super::super::keys::{self, SegmentPrefix, ShardKey};
use super::super::objects::read::BatchRow;
use super::super::partition::BucketSegment;
use super::super::partition_handle::BucketPartitionHandle;
use super::super::reading::read_error;
use super::scan_options;
use crate::store::{Offset, ReadRange, StoreError};

/// How much longer a scan is than one that found nothing.
const EMPTY_SCAN_GROWTH: Offset = 8;

/// Offsets that one scan reads.
struct ScanRange {
    prefix: SegmentPrefix,
    from: Offset,
    until: Offset,
}

/// The rows that one read has found so far.
pub(in crate::store::bucket) struct RowScan<'a> {
    handle: &'a BucketPartitionHandle,
    /// `from` is where the next scan starts. Nothing from `until` on has to be in SlateDB.
    read: ReadRange,
    /// Offsets that a scan covers at least, so that it reaches the end of a batch.
    min_offsets: Offset,
    pub rows: Vec<BatchRow>,
    /// Of the batches of `rows`.
    pub bytes: usize,
    /// The next batch does not fit.
    pub is_full: bool,
}

impl<'a> RowScan<'a> {
    /// `batch_offsets`: expected offsets in a batch.
    pub(in crate::store::bucket) fn new(
        handle: &'a BucketPartitionHandle,
        read: ReadRange,
        batch_offsets: Offset,
    ) -> Self {
        Self { handle, read, min_offsets: batch_offsets.max(1), rows: Vec::new(), bytes: 0, is_full: false }
    }

    pub(in crate::store::bucket) fn is_done(&self) -> bool {
        self.is_full || self.read.from >= self.read.until
    }

    /// Adds the rows of about `bytes`, or of `max_offsets` if these are fewer.
    pub(in crate::store::bucket) async fn advance(
        &mut self,
        bytes: usize,
        max_offsets: Offset,
    ) -> Result<(), StoreError> {
        let (from, found) = (self.read.from, self.rows.len());
        let (ranges, until) = {
            let log = self.handle.partition.log.lock();
            log.check_usable(self.handle.generation)?;
            let offsets = (reach(&log.segments, from, bytes) - from).min(max_offsets).max(self.min_offsets);
            let until = from.saturating_add(offsets).min(self.read.until);
            (scan_ranges(&log.segments, from, until), until)
        };
        for range in ranges {
            self.scan(&range).await?;
            if self.is_full {
                return Ok(());
            }
        }
        self.min_offsets = match self.rows.len() - found {
            0 => (until - from).saturating_mul(EMPTY_SCAN_GROWTH),
            rows => ((until - from) / rows as Offset).max(1),
        };
        self.read.from = until;
        Ok(())
    }

    async fn scan(&mut self, range: &ScanRange) -> Result<(), StoreError> {
        let shard = &self.handle.shard;
        shard.reads.warmed.warm(&shard.db, range.prefix).await;
        let options = scan_options(self.read.max_bytes.saturating_sub(self.bytes));
        let keys = keys::batch_range(range.prefix, self.handle.partition.number, range.from..range.until);
        let mut rows = shard.db.scan_with_options(keys, &options).await.map_err(read_error)?;
        while let Some(row) = rows.next().await.map_err(read_error)? {
            let Some(ShardKey::Batch(_, _, last_offset)) = ShardKey::parse(&row.key) else { continue };
            let row = BatchRow::decode(range.prefix, last_offset, row.value)?;
            if !self.read.fits(self.bytes, row.len()) {
                self.is_full = true;
                break;
            }
            self.bytes += row.len();
            self.rows.push(row);
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }
}

/// The offset that `bytes` reach, if the records of each segment have the same size.
fn reach(segments: &[BucketSegment], from: Offset, bytes: usize) -> Offset {
    let (mut reached, mut left) = (from, bytes as f64);
    for segment in &segments[segments.partition_point(|segment| segment.row.end <= from)..] {
        let start = segment.start.max(from);
        let offset_bytes = segment.row.bytes as f64 / (segment.row.end - segment.start).max(1) as f64;
        let segment_bytes = offset_bytes * (segment.row.end - start) as f64;
        if segment_bytes > left {
            return start.saturating_add((left / offset_bytes).ceil() as Offset);
        }
        (reached, left) = (segment.row.end, left - segment_bytes);
    }
    reached
}

/// The scans for a range of offsets: one for adjacent segments with the same prefix.
fn scan_ranges(segments: &[BucketSegment], from: Offset, until: Offset) -> Vec<ScanRange> {
    let mut ranges: Vec<ScanRange> = Vec::new();
    let first = segments.partition_point(|segment| segment.row.end <= from);
    for segment in segments[first..].iter().take_while(|segment| segment.start < until) {
        let (from, until) = (segment.start.max(from), segment.row.end.min(until));
        if from >= until || segment.row.bytes == 0 {
            continue;
        }
        match ranges.last_mut() {
            Some(last) if last.prefix == segment.row.prefix => last.until = until,
            _ => ranges.push(ScanRange { prefix: segment.row.prefix, from, until }),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::super::super::keys::RetentionClass;
    use super::super::super::rows::SegmentRow;
    use super::*;

    fn segment(start: Offset, end: Offset, time_span: u32, bytes: u64) -> BucketSegment {
        let prefix = SegmentPrefix { class: RetentionClass::COMPACTED, time_span };
        BucketSegment { start, row: SegmentRow { prefix, end, bytes, max_timestamp: 0, first_append_ms: 0 } }
    }

    #[test]
    fn scan_ends_where_its_bytes_reach() {
        let segments =
            [segment(0, 10, 1, 100), segment(10, 50, 1, 0), segment(50, 60, 1, 1_000), segment(60, 60, 1, 0)];
        let reads = [(0, 1), (2, 30), (5, 250), (20, 100), (0, usize::MAX), (70, 5)];
        assert_eq!(reads.map(|(from, bytes)| reach(&segments, from, bytes)), [1, 5, 52, 51, 60, 70]);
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
}
