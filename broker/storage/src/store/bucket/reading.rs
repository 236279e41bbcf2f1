//! Reading a partition: the end of the log from memory, older records from the database.

use std::sync::Arc;

use bytes::Bytes;

use super::cold::scan_options;
use super::keys::{self, SegmentPrefix, ShardKey};
use super::objects::read::{BatchRow, load_batches};
use super::partition::BucketSegment;
use super::partition_handle::BucketPartitionHandle;
use super::rows::StateRow;
use super::{corrupt, rejected, unknown};
use crate::store::{BatchSlice, ByteSource, Offset, ReadRange, StoreError};

/// Offsets that one scan reads.
struct ScanRange {
    prefix: SegmentPrefix,
    from: Offset,
    until: Offset,
}

/// Whether a scan returned its whole range.
enum ScanOutcome {
    /// The slice is full before the end of the range.
    SliceFull,
    Complete,
}

impl BucketPartitionHandle {
    pub(super) async fn read_with_timeout(&self, read: ReadRange) -> Result<BatchSlice, StoreError> {
        let timeout = self.shard.settings.read_timeout;
        match tokio::time::timeout(timeout, self.read_slice(read)).await {
            Ok(slice) => slice.inspect_err(|error| self.shard.cold_reads.warn(self.partition.id, read.from, error)),
            Err(_) => Err(rejected(format_args!("reading timed out after {} s", timeout.as_secs()))),
        }
    }

    async fn read_slice(&self, read: ReadRange) -> Result<BatchSlice, StoreError> {
        let mut slice = BatchSlice { pieces: Vec::new(), next_offset: read.from };
        let (ranges, tail_start) = {
            let log = self.partition.log.lock();
            log.check_usable(self.generation)?;
            let from = read.from.max(log.log_start);
            let tail_start = log.tail.start();
            if from >= tail_start {
                log.tail.read(from, &read, &mut slice);
                return Ok(slice);
            }
            (scan_ranges(&log.segments, from, read.until.min(tail_start)), tail_start)
        };
        for range in ranges {
            if let ScanOutcome::SliceFull = self.scan(&range, &read, &mut slice).await? {
                return Ok(slice);
            }
        }
        let log = self.partition.log.lock();
        // Batches that were removed from the tail meanwhile are found by the next read.
        if log.tail.start() == tail_start {
            log.tail.read(tail_start, &read, &mut slice);
        }
        Ok(slice)
    }

    async fn scan(
        &self,
        range: &ScanRange,
        read: &ReadRange,
        slice: &mut BatchSlice,
    ) -> Result<ScanOutcome, StoreError> {
        let mut len = slice.len();
        let options = scan_options(read.max_bytes.saturating_sub(len));
        let keys = keys::batch_range(range.prefix, self.partition.number, range.from..range.until);
        let mut rows = self.shard.db.scan_with_options(keys, &options).await.map_err(read_error)?;
        let (mut found, mut outcome) = (Vec::new(), ScanOutcome::Complete);
        while let Some(row) = rows.next().await.map_err(read_error)? {
            let Some(ShardKey::Batch(_, _, last_offset)) = ShardKey::parse(&row.key) else { continue };
            let row = BatchRow::decode(range.prefix, last_offset, row.value)?;
            let fits = len + row.len() <= read.max_bytes || (len == 0 && read.at_least_one);
            if last_offset >= read.until || !fits {
                outcome = ScanOutcome::SliceFull;
                break;
            }
            len += row.len();
            found.push(row);
        }
        let batches = load_batches(&self.shard, &found).await?;
        if batches.len() < found.len() {
            outcome = ScanOutcome::SliceFull;
        }
        for (last_offset, batch) in batches {
            slice.pieces.push(ByteSource::Memory(batch));
            slice.next_offset = last_offset + 1;
        }
        Ok(outcome)
    }

    /// The whole stored state, by the callers' keys.
    pub(super) async fn read_state(&self) -> Result<Vec<(Bytes, StateRow)>, StoreError> {
        let range = keys::state_range(self.partition.number);
        let mut rows = self.shard.db.scan_with_options(range, &scan_options(0)).await.map_err(read_error)?;
        let mut state = Vec::new();
        while let Some(row) = rows.next().await.map_err(read_error)? {
            let entry = StateRow::decode(&row.value).ok_or_else(|| corrupt("an entry of the state is damaged"))?;
            state.push((row.key.slice(keys::STATE_PREFIX_LEN..), entry));
        }
        Ok(state)
    }
}

/// The scans for a range of offsets: one for adjacent segments with the same prefix.
fn scan_ranges(segments: &[BucketSegment], from: Offset, until: Offset) -> Vec<ScanRange> {
    let mut ranges: Vec<ScanRange> = Vec::new();
    let first = segments.partition_point(|segment| segment.row.end <= from);
    for segment in &segments[first..] {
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

/// A failed read does not end the shard: if another broker took it over, the acknowledger task learns that.
pub(super) fn read_error(error: slatedb::Error) -> StoreError {
    match error.kind() {
        slatedb::ErrorKind::Closed(_) => unknown(format_args!("the shard is closed: {error}")),
        _ => StoreError::Rejected(Arc::from(format!("reading from the bucket failed: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::super::keys::RetentionClass;
    use super::super::rows::SegmentRow;
    use super::*;

    #[test]
    fn adjacent_segments_with_the_same_prefix_share_a_scan() {
        let segment = |start, end, time_span, bytes| {
            let prefix = SegmentPrefix { class: RetentionClass::COMPACTED, time_span };
            BucketSegment { start, row: SegmentRow { prefix, end, bytes, max_timestamp: 0, first_append_ms: 0 } }
        };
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
