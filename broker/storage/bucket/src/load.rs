//! Loads the partitions of a shard from its headers, when it is opened.
//!
//! 1. [`ShardHeaders::read`] scans them.
//! 2. [`ShardHeaders::apply`] adds the writes recovered from the journal. That avoids a second scan of what may be millions of rows.
//! 3. [`ShardHeaders::into_partitions`] checks them, and builds the partitions in memory.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use lockgate_common::format::Format;
use lockgate_log::lost_batches::lost_batches;
use lockgate_log::store::{Offset, PartitionId, StoreError};
use slatedb::Db;
use uuid::Uuid;

use super::cold::scan_once_options;
use super::keys::{self, PartitionNumber, SegmentPrefix, ShardKey};
use super::moves::rules::first_own_segment;
use super::partition::{BucketPartition, BucketSegment};
use super::registry::ShardPartitions;
use super::repair::skip::CreatedPartition;
use super::rows::{Compacted, FORMAT_MARKER_VALUE, PartitionRow, RowMoves, SegmentRow, ShardRow};
use super::writer::WriteOp;
use super::{corrupt, unknown};

#[derive(Default)]
pub(super) struct ShardHeaders {
    /// The latest time at which a header was written (cluster clock, ms since 1970; `i64::MIN` in a new shard).
    pub(super) written_ms: i64,
    /// The number that the next new partition gets. Keys name partitions by these numbers, which are never reused.
    next_number: PartitionNumber,
    formats: HashSet<Format>,
    partitions: BTreeMap<PartitionNumber, PartitionRow>,
    /// The segments of each partition, sorted by their starts.
    segments: BTreeMap<PartitionNumber, Vec<BucketSegment>>,
}

fn scan_error(error: slatedb::Error) -> StoreError {
    match error.kind() {
        slatedb::ErrorKind::Data => corrupt(format_args!("the headers of the shard cannot be read: {error}")),
        _ => unknown(format_args!("the headers of the shard cannot be read: {error}")),
    }
}

fn unsupported(key: &[u8]) -> StoreError {
    corrupt(format_args!(
        "the shard has a header that this version does not support ({key:02x?}); use the version that wrote it"
    ))
}

impl ShardHeaders {
    pub(super) async fn read(db: &Db) -> Result<Self, StoreError> {
        let mut headers = Self { written_ms: i64::MIN, ..Self::default() };
        let mut rows = db.scan_with_options(keys::header_range(), &scan_once_options()).await.map_err(scan_error)?;
        while let Some(row) = rows.next().await.map_err(scan_error)? {
            headers.written_ms = headers.written_ms.max(row.create_ts);
            headers.add(&row.key, &row.value)?;
        }
        Ok(headers)
    }

    /// Applies the changes of headers in a write that the database gets after the scan.
    pub(super) fn apply(&mut self, ops: &[WriteOp]) -> Result<(), StoreError> {
        let range = keys::header_range();
        for op in ops {
            match op {
                WriteOp::Put(key, value) if range.contains(key) => self.add(key, value)?,
                WriteOp::Delete(key) if range.contains(key) => self.remove(key)?,
                WriteOp::Put(..) | WriteOp::Delete(_) => {}
            }
        }
        Ok(())
    }

    /// Returns the changes that create, without records, those of the partitions that the shard lacks.
    pub(super) fn create_missing(&self, partitions: impl Iterator<Item = CreatedPartition>) -> Vec<WriteOp> {
        let mut rows_by_id = BTreeMap::<PartitionId, Vec<RowMoves>>::new();
        for row in self.partitions.values().filter(|row| !row.is_set_aside) {
            rows_by_id.entry(row.id).or_default().push(row.moves);
        }

        let mut ops = Vec::new();
        let mut next_number = self.next_number;
        for partition in partitions {
            let id = partition.id();
            let creating_move = partition.creating_move();
            // A row that an earlier move has sealed is from an earlier stay in this shard, and does not count.
            let rows = rows_by_id.get(&id).map(Vec::as_slice).unwrap_or_default();
            let is_missing = rows.iter().all(|row| row.seal.is_some_and(|seal| seal.number < creating_move));
            if !is_missing {
                continue;
            }

            let row =
                PartitionRow { id, is_set_aside: false, log_start: 0, moves: RowMoves { creating_move, seal: None } };
            ops.push(WriteOp::Put(keys::partition(next_number), row.encode()));
            ops.push(first_own_segment(0).put_op(next_number, row.moves));
            next_number += 1;
        }
        ops.push(WriteOp::Put(keys::shard(), ShardRow { next_number }.encode()));
        ops
    }

    /// Returns the changes that append a gap of `count` offsets to each active partition, except to those of `spared_topics`.
    pub(super) fn skip_offsets(&self, count: i64, spared_topics: &HashSet<Uuid>, now_ms: i64) -> Vec<WriteOp> {
        let mut ops = Vec::new();
        for (&number, row) in &self.partitions {
            let is_active = !row.is_set_aside && row.moves.seal.is_none();
            let Some(last_segment) = self.segments.get(&number).and_then(|segments| segments.last()) else { continue };
            let start = last_segment.row.end;
            let Some(end) = start.checked_add(count) else { continue };
            if !is_active || spared_topics.contains(&row.id.topic) {
                continue;
            }

            // The gap gets a segment of its own, because scans estimate where to stop from a segment's bytes per offset.
            // Without a timestamp, it expires only together with later records.
            let SegmentPrefix { class, time_span } = last_segment.row.prefix;
            let prefix = SegmentPrefix { class, time_span: time_span.max(class.time_span(now_ms)) };
            let mut gap = BucketSegment::empty(start, prefix);
            gap.row.end = end;
            gap.row.first_append_ms = now_ms;
            for (last_offset, batch) in lost_batches(start..end, &BTreeMap::new(), now_ms) {
                gap.row.bytes += batch.len() as u64;
                ops.push(WriteOp::Put(keys::batch(prefix, number, last_offset), batch));
            }
            ops.push(gap.put_op(number, row.moves));
            ops.push(BucketSegment::empty(end, prefix).put_op(number, row.moves));
        }
        ops
    }

    /// Adds or replaces a row. Fails if this release does not know its key or its format.
    fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let unsupported_row = || unsupported(key);
        match ShardKey::parse(key).ok_or_else(unsupported_row)? {
            ShardKey::Shard => self.next_number = ShardRow::decode(value).ok_or_else(unsupported_row)?.next_number,
            // Such a key is only a marker, whose value is always the same.
            ShardKey::Format(_) if FORMAT_MARKER_VALUE != value => return Err(unsupported_row()),
            ShardKey::Format(format) => {
                self.formats.insert(format);
            }
            ShardKey::Partition(number) => {
                let row = PartitionRow::decode(value).ok_or_else(unsupported_row)?;
                self.partitions.insert(number, row);
            }
            ShardKey::Segment(number, start) => {
                let row = SegmentRow::decode(value).ok_or_else(unsupported_row)?;
                self.add_segment(number, BucketSegment { start, row });
            }
            // The recovery of the journal reads and removes this row.
            ShardKey::JournalMembers => {}
            ShardKey::State(_) | ShardKey::Batch(..) | ShardKey::Object(_) => return Err(unsupported_row()),
        }
        Ok(())
    }

    /// Inserts a segment in order, or replaces the one with the same start.
    fn add_segment(&mut self, number: PartitionNumber, segment: BucketSegment) {
        let segments = self.segments.entry(number).or_default();
        // The scan returns segments in order, so most of them need no search.
        if segments.last().is_none_or(|last| last.start < segment.start) {
            segments.push(segment);
            return;
        }

        match segments.binary_search_by_key(&segment.start, |known| known.start) {
            Ok(index) => segments[index] = segment,
            Err(index) => segments.insert(index, segment),
        }
    }

    /// Removes a row, if it exists. Fails for a kind of row that is never removed.
    fn remove(&mut self, key: &[u8]) -> Result<(), StoreError> {
        match ShardKey::parse(key).ok_or_else(|| unsupported(key))? {
            ShardKey::Partition(number) => {
                self.partitions.remove(&number);
            }
            ShardKey::Segment(number, start) => {
                let segments = self.segments.entry(number).or_default();
                if let Ok(index) = segments.binary_search_by_key(&start, |known| known.start) {
                    segments.remove(index);
                }
            }
            ShardKey::JournalMembers => {}
            ShardKey::Shard | ShardKey::Format(_) | ShardKey::State(_) | ShardKey::Batch(..) | ShardKey::Object(_) => {
                return Err(unsupported(key));
            }
        }
        Ok(())
    }

    pub(super) fn into_partitions(mut self) -> Result<ShardPartitions, StoreError> {
        for (number, segments) in &self.segments {
            if !segments.is_empty() && !self.partitions.contains_key(number) {
                return Err(corrupt(format_args!("partition number {number} has segments, but no header")));
            }
        }

        let mut partitions = ShardPartitions {
            next_number: self.next_number,
            are_headers_read: true,
            formats: self.formats.clone(),
            ..ShardPartitions::default()
        };
        for (number, row) in self.partitions {
            if number >= self.next_number {
                return Err(corrupt(format_args!("partition number {number} was never assigned")));
            }

            let mut segments = self.segments.remove(&number).unwrap_or_default();
            segments.shrink_to_fit();
            let damage = find_damage(&row, &segments);
            // Older rows do not say whether a segment was compacted, but the active segment never is.
            if let Some(active_segment) = segments.last_mut() {
                active_segment.row.compacted = Compacted::Never;
            }

            let partition = Arc::new(BucketPartition::new(number, row, segments, damage));
            partitions.by_number.insert(number, partition.clone());
            if row.moves.seal.is_some() {
                partitions.sealed.insert((row.id, number), partition);
            } else if !row.is_set_aside {
                let duplicate = partitions.by_id.insert(row.id, partition);
                if duplicate.is_some() {
                    return Err(corrupt(format_args!(
                        "partition {} of topic {} exists twice",
                        row.id.index, row.id.topic
                    )));
                }
            }
        }
        Ok(partitions)
    }
}

/// Returns why a partition has to stay offline, or `None` if its segments are intact. Other partitions are not affected.
pub(super) fn find_damage(row: &PartitionRow, segments: &[BucketSegment]) -> Option<Arc<str>> {
    let are_ranges_valid = segments.iter().all(|segment| segment.start <= segment.row.end);
    let are_contiguous = segments.windows(2).all(|pair| pair[0].row.end == pair[1].start);
    let end: Option<Offset> = segments.last().map(|segment| segment.row.end);
    match end {
        Some(end) if are_ranges_valid && are_contiguous && row.log_start <= end => None,
        Some(_) => Some(Arc::from("the segments of the partition are not contiguous")),
        None => Some(Arc::from("the partition has no segments")),
    }
}

#[cfg(test)]
mod tests {
    use lockgate_log::store::PartitionId;

    use super::super::keys::RetentionClass;
    use super::super::rows::{RowMoves, Seal};
    use super::*;

    fn partition_row() -> PartitionRow {
        PartitionRow {
            id: PartitionId { topic: Uuid::from_u128(1), index: 0 },
            is_set_aside: false,
            log_start: 0,
            moves: RowMoves::default(),
        }
    }

    fn segment(start: Offset, end: Offset) -> BucketSegment {
        let prefix = SegmentPrefix { class: RetentionClass::COMPACTED, time_span: 0 };
        BucketSegment { start, row: SegmentRow { bytes: 1, ..SegmentRow::empty(prefix, end) } }
    }

    fn headers(segments: &[BucketSegment]) -> ShardHeaders {
        let mut headers = ShardHeaders::default();
        headers.add(&keys::shard(), &ShardRow { next_number: 1 }.encode()).expect("known");
        headers.add(&keys::partition(0), &partition_row().encode()).expect("known");
        for segment in segments {
            headers.add(&keys::segment(0, segment.start), &segment.row.encode()).expect("known");
        }
        headers
    }

    #[test]
    fn damaged_partition_stays_offline_without_failing_the_shard() {
        for (segments, undamaged) in [
            (vec![segment(0, 5), segment(5, 9)], true),
            (vec![segment(0, 5), segment(6, 9)], false),
            (vec![segment(5, 0)], false),
            (vec![], false),
        ] {
            let partitions = headers(&segments).into_partitions().unwrap_or_else(|error| panic!("{error}"));
            let partition = &partitions.by_id[&partition_row().id];
            assert_eq!(partition.check_undamaged().is_ok(), undamaged, "{segments:?}");
        }
        let start_beyond_end = PartitionRow { log_start: 6, ..partition_row() };
        assert!(find_damage(&start_beyond_end, &[segment(0, 5)]).is_some());
    }

    #[test]
    fn an_id_has_any_number_of_sealed_rows_but_one_unsealed() {
        let load = |seals: &[bool]| {
            let mut headers = ShardHeaders { next_number: 9, ..ShardHeaders::default() };
            for (number, is_sealed) in (0..).zip(seals) {
                let seal = is_sealed.then_some(Seal { number: 2 * number + 1, target: 1, is_imported: false });
                let row = PartitionRow { moves: RowMoves { creating_move: 2 * number, seal }, ..partition_row() };
                headers.add(&keys::partition(number), &row.encode()).expect("known");
            }
            headers.into_partitions().ok().map(|partitions| (partitions.sealed.len(), partitions.by_id.len()))
        };
        assert_eq!(load(&[true, true, false]), Some((2, 1)));
        assert_eq!(load(&[true, false, false]), None);
    }

    #[test]
    fn recovered_writes_change_the_scanned_headers() {
        let mut changed = headers(&[segment(0, 5), segment(5, 9), segment(9, 10)]);
        let mut ops = vec![WriteOp::Delete(keys::segment(0, 0)), WriteOp::Delete(keys::state(0, b"other"))];
        let expected = [segment(5, 7), segment(7, 9), segment(9, 12), segment(12, 13)];
        ops.extend(expected.iter().map(|segment| segment.put_op(0, RowMoves::default())));
        changed.apply(&ops).expect("known");
        assert_eq!(changed.segments, headers(&expected).segments);
    }

    #[test]
    fn partition_is_removed_only_with_its_segments() {
        let ops = [WriteOp::Delete(keys::partition(0)), WriteOp::Delete(keys::segment(0, 0))];
        for (count, left) in [(0, Some(1)), (1, None), (2, Some(0))] {
            let mut headers = headers(&[segment(0, 5)]);
            headers.apply(&ops[..count]).expect("known");
            assert_eq!(headers.into_partitions().ok().map(|partitions| partitions.by_id.len()), left);
        }
    }

    #[test]
    fn unknown_or_misplaced_headers_are_refused() {
        let mut headers = headers(&[segment(0, 5)]);
        assert!(headers.add(b"\0\0\0\0\0\x02", b"").is_err());
        assert!(headers.add(&keys::partition(0), b"\x09").is_err());
        headers.add(&keys::partition(1), &partition_row().encode()).expect("known");
        assert!(headers.into_partitions().is_err(), "a number that was never assigned");
    }
}
