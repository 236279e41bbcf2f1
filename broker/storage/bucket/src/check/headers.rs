//! Reads the headers of a shard, and reconstructs those that are lost.
//!
//! Lost headers are derived from the batches, and from the headers that a moved partition has in other shards: the
//! lender and the borrower of its loan.
//!
//! For example, move 1 takes a partition with the offsets `0..100` from shard 3 to shard 5:
//!
//! | shard | partition's row | segments |
//! | --- | --- | --- |
//! | 3, the lender | `creating_move: 0` (created here), seal with `number: 1, target: 5` | `0..100` without a home |
//! | 5, the borrower | `creating_move: 1`, no seal | `0..100` with its home in shard 3; later ones without a home |
//!
//! If shard 3 loses these rows, [`Headers::add_loans`] derives them from those of shard 5. In the opposite case,
//! [`Headers::lost_imports`] does.
//!
//! [`ShardScan::complete_headers`] has the steps of the reconstruction. It changes only the headers in memory.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use lockgate_common::format::Format;
use lockgate_log::store::CATALOG_PARTITION;
use lockgate_log::store::{Offset, PartitionId, StoreError};
use uuid::Uuid;

use super::super::keys::{self, PartitionNumber, SegmentPrefix, ShardKey};
use super::super::load::find_damage;
use super::super::moves::rules::{exported_segments, first_own_segment};
use super::super::partition::{BucketSegment, MAX_SEGMENT_BYTES};
use super::super::rejected;
use super::super::rows::{FORMAT_MARKER_VALUE, PartitionRow, RowMoves, Seal, SegmentHome, SegmentRow, ShardRow};
use super::PartitionOffsets;
use super::cursor::{Cursor, key_range};
use super::segments::{ShardScan, batch_len};
use super::snapshot::Snapshot;

/// The size that is stored for a segment whose row was lost or outdated. It never equals the size of the segment's
/// batches, so the check treats the segment as incomplete.
pub(super) const UNKNOWN_BYTES: u64 = u64::MAX;

#[derive(Default)]
pub(crate) struct Headers {
    /// The lowest partition number that was never used.
    pub next_number: PartitionNumber,
    pub partitions: BTreeMap<PartitionNumber, StoredPartition>,
    /// The headers that are not decoded here, such as format versions and the state of partitions.
    pub others: BTreeMap<Bytes, Bytes>,
    pub last_sequence: u64,
    /// The latest write time of the rows (ms since 1970).
    pub last_write_ms: i64,
}

#[derive(Clone)]
pub(crate) struct StoredPartition {
    pub row: PartitionRow,
    pub segments: Vec<BucketSegment>,
}

/// The partitions of all shards that have taken part in a move, each with the shard and number under which it is
/// stored.
pub(crate) type MovedRows = Vec<(SegmentHome, StoredPartition)>;

/// This release cannot decode a row.
struct UnknownFormat;

impl Headers {
    pub(crate) async fn read(shard: &Snapshot) -> Result<Self, StoreError> {
        let mut headers = Self::default();
        let keys = key_range(SegmentPrefix::META);
        let mut rows = Cursor::new(shard, SegmentPrefix::META, Bytes::new());
        while let Some((key, value)) = rows.next(&keys).await? {
            headers.add(key, value).map_err(|UnknownFormat| {
                rejected(format_args!("shard {} has a later format; use the release that wrote it", shard.number))
            })?;
        }
        Ok(Self { last_sequence: rows.last_sequence, last_write_ms: rows.last_write_ms, ..headers })
    }

    fn add(&mut self, key: Bytes, value: Bytes) -> Result<(), UnknownFormat> {
        match ShardKey::parse(&key).ok_or(UnknownFormat)? {
            ShardKey::Shard => self.next_number = ShardRow::decode(&value).ok_or(UnknownFormat)?.next_number,
            ShardKey::Partition(number) => {
                self.partition(number).row = PartitionRow::decode(&value).ok_or(UnknownFormat)?
            }
            ShardKey::Segment(number, start) => {
                let row = SegmentRow::decode(&value).ok_or(UnknownFormat)?;
                self.partition(number).segments.push(BucketSegment { start, row });
            }
            other => {
                // Even if only its state is left of a partition, its number must not be used again.
                if let ShardKey::State(number) = other
                    && key != keys::offset_skip()
                {
                    self.next_number = self.next_number.max(number + 1);
                }
                self.others.insert(key, value);
            }
        }
        Ok(())
    }

    /// Finds or adds a partition. Only a partition's row names its topic. So an added partition starts with a
    /// placeholder row, which has the nil topic and is set aside.
    fn partition(&mut self, number: PartitionNumber) -> &mut StoredPartition {
        self.next_number = self.next_number.max(number + 1);
        let id = PartitionId { topic: Uuid::nil(), index: number as i32 };
        let row = PartitionRow { id, is_set_aside: true, log_start: 0, moves: RowMoves::default() };
        self.partitions.entry(number).or_insert(StoredPartition { row, segments: Vec::new() })
    }

    /// Changes the rows of this `shard` so that they lend every segment that one of `borrowers` borrows from it. Each
    /// borrower comes with the number of its own shard. Returns the offsets that were not lent before.
    fn add_loans<'a>(
        &mut self,
        shard: u32,
        borrowers: impl Iterator<Item = (u32, &'a StoredPartition)>,
    ) -> Vec<PartitionOffsets> {
        let mut newly_lent_offsets = Vec::new();
        for (borrower_shard, borrower) in borrowers.filter(|(_, partition)| partition.is_served()) {
            for segment in borrower.segments.iter().filter(|segment| segment.row.end > borrower.row.log_start) {
                let Some(home) = segment.row.home.filter(|home| home.shard == shard) else { continue };
                let first_needed = segment.start.max(borrower.row.log_start);
                let lent_segment =
                    BucketSegment { start: segment.start, row: SegmentRow { home: None, ..segment.row } };

                let lender = self.partition(home.number);
                if let Some(offsets) = lender.lend(lent_segment, first_needed, &borrower.row, borrower_shard) {
                    newly_lent_offsets.push(PartitionOffsets { id: borrower.row.id, offsets });
                }
            }
        }
        newly_lent_offsets
    }

    /// Adds the loans of the partitions that have moved away from this `shard` and back: they borrow from their own
    /// older rows. `lost_imports` count as partitions of this shard.
    fn add_loans_within_shard(&mut self, shard: u32, lost_imports: &[StoredPartition]) {
        let partitions = self.partitions.values().chain(lost_imports);
        let borrowers: Vec<_> = partitions.filter(|partition| partition.was_imported()).cloned().collect();
        self.add_loans(shard, borrowers.iter().map(|borrower| (shard, borrower)));
    }

    /// The offsets of the partitions that brokers keep offline, because their segments are missing or not contiguous.
    fn broken_partitions(&self) -> Vec<PartitionOffsets> {
        let broken =
            self.partitions.values().filter(|partition| find_damage(&partition.row, &partition.segments).is_some());
        broken.map(StoredPartition::offsets).collect()
    }

    /// For shard 0: its first partition is the catalog, even if the row that says so is lost.
    fn identify_catalog(&mut self) {
        for partition in self.partitions.values_mut() {
            if partition.is_placeholder() && partition.row.id.index == 0 {
                partition.row = PartitionRow { id: CATALOG_PARTITION, is_set_aside: false, ..partition.row };
            }
        }
    }

    /// If a seal or a deletion was lost, several served rows claim the same id. Sets all but the newest aside.
    fn set_duplicates_aside(&mut self) {
        let mut served_ids = BTreeSet::new();
        let newest_first = self.partitions.values_mut().rev();
        for partition in newest_first.filter(|partition| partition.is_served()) {
            let is_newest = served_ids.insert(partition.row.id);
            if !is_newest {
                partition.row.is_set_aside = true;
            }
        }
    }

    /// Finds the partitions that were sealed for a move to `shard`, but have no row from that move or a later one.
    /// Returns the rows that their import would create.
    fn lost_imports(&self, shard: u32, moved: &MovedRows) -> Vec<StoredPartition> {
        let mut imports = Vec::new();
        for (home, source) in moved {
            let Some(seal) = source.row.moves.seal.filter(|seal| seal.target == shard) else { continue };
            let mut known_partitions = self.partitions.values().chain(moved.iter().map(|(_, other)| other));
            let is_imported = known_partitions
                .any(|other| other.row.id == source.row.id && other.row.moves.creating_move >= seal.number);
            if is_imported {
                continue;
            }

            let row = PartitionRow { moves: RowMoves { creating_move: seal.number, seal: None }, ..source.row };
            imports.push(StoredPartition {
                row,
                // The source's segments from the log start on. Each one with batches names the shard that has them.
                segments: exported_segments(&source.segments, row.log_start, *home).collect(),
            });
        }
        imports
    }
}

impl ShardScan {
    /// Completes the headers, so that the segments of each partition are contiguous and include all its batches.
    ///
    /// Also sets `offline_offsets` to the offsets that brokers cannot serve with the stored headers, and `may_lack_headers` if any
    /// headers may be lost.
    pub(super) async fn complete_headers(&mut self, moved: &MovedRows) -> Result<(), StoreError> {
        let has_damaged_header_objects = self.shard.lacks_rows(SegmentPrefix::META);
        self.offline_offsets = self.headers.broken_partitions();
        self.may_lack_headers = has_damaged_header_objects || !self.offline_offsets.is_empty();
        if has_damaged_header_objects {
            // Old objects of the write-ahead log may still have the rows that the files have lost.
            self.shard.add_replaced_wal().await?;
            self.headers = Headers::read(&self.shard).await?;
        }

        for partition in self.headers.partitions.values_mut() {
            partition.remove_overlaps();
        }
        self.lend_to_moved_partitions(moved);
        if self.may_lack_headers {
            self.rebuild_lost_rows(moved).await?;
        }

        self.make_partitions_consistent();
        Ok(())
    }

    fn lend_to_moved_partitions(&mut self, moved: &MovedRows) {
        let borrowers = moved.iter().map(|(location, partition)| (location.shard, partition));
        let newly_lent_offsets = self.headers.add_loans(self.shard.number, borrowers);
        // Borrowers cannot read the offsets that the stored rows fail to lend.
        self.offline_offsets.extend(newly_lent_offsets);
    }

    /// Leaves at most one served partition for each id, and makes the segments of each partition contiguous.
    fn make_partitions_consistent(&mut self) {
        if self.shard.number == 0 {
            self.headers.identify_catalog();
        }
        self.headers.set_duplicates_aside();

        for partition in self.headers.partitions.values_mut() {
            partition.close_holes();
            if self.may_lack_headers {
                partition.roll();
            }
        }
    }

    /// Rebuilds rows from the shard's batches, and from the sources of the partitions that have moved here.
    async fn rebuild_lost_rows(&mut self, moved: &MovedRows) -> Result<(), StoreError> {
        let shard = self.shard.number;
        let imports = self.headers.lost_imports(shard, moved);
        self.headers.add_loans_within_shard(shard, &imports);

        for prefix in self.prefixes() {
            self.add_batches(prefix).await?;
        }
        for import in imports {
            let unused_number = self.headers.next_number;
            *self.headers.partition(unused_number) = import;
            // A shard with rows of moves has the mark of their format.
            self.headers.others.insert(keys::format(Format::PartitionMoves), FORMAT_MARKER_VALUE);
        }
        Ok(())
    }

    /// Extends or adds segments, so that every batch of the prefix from its partition's log start on belongs to one.
    async fn add_batches(&mut self, prefix: SegmentPrefix) -> Result<(), StoreError> {
        let mut rows = Cursor::new(&self.shard, prefix, Bytes::new());
        let keys = key_range(prefix);
        // The bytes of the batches that were added since the last new segment.
        let mut added_bytes = 0;
        while let Some((key, value)) = rows.next(&keys).await? {
            let Some(ShardKey::Batch(_prefix, number, last_offset)) = ShardKey::parse(&key) else { continue };
            let StoredPartition { row, segments } = self.headers.partition(number);
            // The index of the segment that has the batch, or else the index at which a new one belongs.
            let index = segments.partition_point(|segment| segment.row.end <= last_offset);
            let has_segment = segments.get(index).is_some_and(|segment| segment.start <= last_offset);
            if last_offset < row.log_start || has_segment {
                continue;
            }

            added_bytes += batch_len(&value);
            let new_row = SegmentRow {
                bytes: UNKNOWN_BYTES,
                max_timestamp: rows.last_write_ms,
                first_append_ms: rows.last_write_ms,
                ..SegmentRow::empty(prefix, last_offset + 1)
            };
            let may_extend = added_bytes < MAX_SEGMENT_BYTES;
            match place_batch(segments, index, BucketSegment { start: last_offset, row: new_row }, may_extend) {
                PlacedIn::PreviousSegment => {}
                PlacedIn::NewSegment => added_bytes = 0,
            }
        }
        Ok(())
    }
}

enum PlacedIn {
    PreviousSegment,
    NewSegment,
}

/// Merges `batch` into the segment before `index` if possible, and else inserts it at `index`.
///
/// `batch` is a segment of only the batch's last offset, because a key has no other. If it is inserted,
/// [`StoredPartition::close_holes`] later extends it downwards.
fn place_batch(segments: &mut Vec<BucketSegment>, index: usize, batch: BucketSegment, may_extend: bool) -> PlacedIn {
    match segments[..index].last_mut() {
        Some(previous) if is_empty(previous) => {
            previous.row = batch.row;
            PlacedIn::PreviousSegment
        }
        Some(previous) if is_stored_here(previous, batch.row.prefix) && may_extend => {
            previous.row.end = batch.row.end;
            previous.row.bytes = UNKNOWN_BYTES;
            previous.row.max_timestamp = previous.row.max_timestamp.max(batch.row.max_timestamp);
            PlacedIn::PreviousSegment
        }
        _ => {
            segments.insert(index, batch);
            PlacedIn::NewSegment
        }
    }
}

fn is_empty(segment: &BucketSegment) -> bool {
    segment.start == segment.row.end
}

/// Whether the segment's batches are in this shard, with keys that begin with `prefix`.
fn is_stored_here(segment: &BucketSegment, prefix: SegmentPrefix) -> bool {
    segment.row.prefix == prefix && segment.row.home.is_none()
}

impl StoredPartition {
    /// Whether the partition's own row is lost, so that it still has the one from [`Headers::partition`].
    fn is_placeholder(&self) -> bool {
        self.row.id.topic.is_nil()
    }

    fn was_imported(&self) -> bool {
        self.row.moves.creating_move > 0
    }

    pub(super) fn is_served(&self) -> bool {
        !self.row.is_set_aside && self.row.moves.seal.is_none()
    }

    pub(super) fn offsets(&self) -> PartitionOffsets {
        let end = self.segments.last().map_or(0, |segment| segment.row.end);
        PartitionOffsets { id: self.row.id, offsets: self.row.log_start..end }
    }

    /// Whether a segment that is stored in this shard under `prefix` includes the offset.
    fn covers(&self, prefix: SegmentPrefix, offset: Offset) -> bool {
        let index = self.segments.partition_point(|segment| segment.row.end <= offset);
        self.segments.get(index).is_some_and(|segment| segment.start <= offset && is_stored_here(segment, prefix))
    }

    /// Makes this partition lend `segment`, from the offset `first_needed` on, to `borrower`. Returns the offsets that
    /// it did not lend before, if any.
    fn lend(
        &mut self,
        segment: BucketSegment,
        first_needed: Offset,
        borrower: &PartitionRow,
        borrower_shard: u32,
    ) -> Option<Range<Offset>> {
        let unlent_offsets = self.unlent_offsets(&segment, first_needed, borrower.id);
        if unlent_offsets.is_empty() {
            return None;
        }

        if self.is_placeholder() {
            self.row = PartitionRow { id: borrower.id, is_set_aside: false, log_start: first_needed, ..self.row };
        }
        // The row of another partition is left alone. The offsets are reported all the same.
        if self.row.id == borrower.id {
            if self.row.moves.seal.is_none() {
                self.row.moves.seal =
                    Some(Seal { number: borrower.moves.creating_move, target: borrower_shard, is_imported: true });
            }
            self.row.log_start = self.row.log_start.min(first_needed);
            self.add_lent_segment(segment);
        }
        Some(unlent_offsets)
    }

    /// The offsets of `segment`, from `first_needed` on, that the partition `borrower` cannot read from these rows.
    fn unlent_offsets(&self, segment: &BucketSegment, first_needed: Offset, borrower: PartitionId) -> Range<Offset> {
        let is_sealed = self.row.id == borrower && self.row.moves.seal.is_some();
        let has_segment = self.covers(segment.row.prefix, segment.row.end - 1);
        if is_sealed && has_segment {
            // The segment is already lent, except for its part below this partition's log start.
            first_needed..self.row.log_start.min(segment.row.end)
        } else {
            first_needed..segment.row.end
        }
    }

    fn add_lent_segment(&mut self, lent_segment: BucketSegment) {
        // A lost write may have compacted a borrowed segment into the lent one, which then replaces it.
        self.segments.retain(|old| {
            let is_borrowed = old.row.home.is_some();
            let overlaps = lent_segment.start < old.row.end && old.start < lent_segment.row.end;
            !(is_borrowed && overlaps)
        });
        self.segments.push(lent_segment);
        self.remove_overlaps();
    }

    /// Sorts the segments. Where two overlap, the wider one counts: the other is an earlier version, or was merged into
    /// it.
    ///
    /// For example, `0..50`, `0..100`, `50..100` and `100..120` become `0..100` and `100..120`.
    fn remove_overlaps(&mut self) {
        self.segments.sort_by_key(|segment| (segment.start, Reverse(segment.row.end)));
        // This removes `next` if it overlaps the last segment that was kept.
        self.segments.dedup_by(|next, previous| next.start < previous.row.end || next.start == previous.start);
    }

    /// Makes the segments contiguous from the log start on, and ends them with one that is stored in this shard.
    fn close_holes(&mut self) {
        let log_start = self.row.log_start;
        // Drop the segments below the log start. An empty one exactly at the log start stays.
        self.segments.retain(|segment| segment.row.end > log_start || segment.start == log_start);

        let mut previous_end = log_start;
        let mut contiguous = Vec::new();
        for mut segment in std::mem::take(&mut self.segments) {
            let follows_hole = segment.start > previous_end;
            if follows_hole {
                if segment.row.bytes == UNKNOWN_BYTES {
                    // The segment is reconstructed anyway, so it is extended over the hole.
                    segment.start = previous_end;
                } else {
                    // The segment's row is intact and stays as it is, so a new segment fills the hole.
                    let row = SegmentRow { end: segment.start, bytes: UNKNOWN_BYTES, home: None, ..segment.row };
                    contiguous.push(BucketSegment { start: previous_end, row });
                }
            }
            previous_end = segment.row.end;
            contiguous.push(segment);
        }

        let ends_with_own_segment = contiguous.last().is_some_and(|last| last.row.home.is_none());
        if !ends_with_own_segment {
            // An empty segment for the next append.
            contiguous.push(first_own_segment(previous_end));
        }
        self.segments = contiguous;
    }

    /// Appends an empty segment. If the row of the active segment is lost, the last remaining segment may be a
    /// compacted one. Brokers would treat that as the active segment, and take its holes for damage.
    fn roll(&mut self) {
        if let Some(&last) = self.segments.last()
            && last.start < last.row.end
        {
            self.segments.push(BucketSegment::empty(last.row.end, last.row.prefix));
        }
    }
}
