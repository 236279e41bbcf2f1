//! The decisions of moves and loans, without I/O. See [`super`] for the invariants that they keep.

use lockgate_log::store::{Offset, StoreError};

use super::super::keys::{RetentionClass, SegmentPrefix};
use super::super::partition::BucketSegment;
use super::super::rejected;
use super::super::rows::{RowMoves, SegmentHome, SegmentRow};
use super::{MoveNumber, PartitionMove};

/// Whether a step of a move has to be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Write,
    IsWritten,
}

/// Decides whether a move has to seal the partition. `rows` are all of the partition's rows in the source shard.
pub(super) fn decide_seal(rows: &[RowMoves], partition_move: &PartitionMove) -> Result<Step, StoreError> {
    let PartitionMove { number, target, .. } = *partition_move;
    if rows.iter().filter_map(|row| row.seal).any(|seal| seal.number == number && seal.target == target) {
        return Ok(Step::IsWritten);
    }

    let unsealed_row = rows.iter().find(|row| row.seal.is_none());
    if unsealed_row.is_some_and(|row| row.creating_move < number) {
        return Ok(Step::Write);
    }

    match rows.iter().map(|row| row.last()).max() {
        Some(last) => Err(rejected(format_args!("move {number} cannot seal the partition after move {last}"))),
        None => Err(StoreError::NotFound),
    }
}

/// Whether a row is the one that `target` may import for a move.
pub(super) fn is_exportable(row: RowMoves, number: MoveNumber, target: u32) -> bool {
    row.seal.is_some_and(|seal| seal.number == number && seal.target == target && !seal.is_imported)
}

/// Decides whether a move has to import the partition. `rows` are all of the partition's rows in the target shard.
pub(super) fn decide_import(rows: &[RowMoves], number: MoveNumber) -> Result<Step, StoreError> {
    if rows.iter().any(|row| row.creating_move >= number) {
        return Ok(Step::IsWritten);
    }
    let are_sealed_by_earlier_moves = rows.iter().all(|row| row.seal.is_some_and(|seal| seal.number < number));
    if !are_sealed_by_earlier_moves {
        return Err(rejected(format_args!("the target of move {number} already has the partition")));
    }
    Ok(Step::Write)
}

/// The segments from the log start on, as the target stores them: each segment with batches names its home. That is `own_home`,
/// unless the segment has a home from an earlier move.
pub(crate) fn exported_segments(
    segments: &[BucketSegment],
    log_start: Offset,
    own_home: SegmentHome,
) -> impl Iterator<Item = BucketSegment> {
    segments.iter().filter(move |segment| segment.row.end > segment.start.max(log_start)).map(move |segment| {
        let home = if segment.row.bytes == 0 { None } else { Some(segment.row.home.unwrap_or(own_home)) };
        BucketSegment { start: segment.start, row: SegmentRow { home, ..segment.row } }
    })
}

/// The open segment of an imported partition. Its first append sets the prefix.
pub(crate) fn first_own_segment(end: Offset) -> BucketSegment {
    BucketSegment::empty(end, SegmentPrefix { class: RetentionClass::COMPACTED, time_span: 0 })
}

/// The first offset of a loan that a row needs; `Offset::MAX` if it needs none. `None` if the row cannot know: the partition has
/// left it, or it is older than the loan.
pub(super) fn needed_from(
    row: RowMoves,
    log_start: Offset,
    segments: &[BucketSegment],
    home: SegmentHome,
    sealing_move: MoveNumber,
) -> Option<Offset> {
    if row.seal.is_some() || row.creating_move < sealing_move {
        return None;
    }

    let first = segments.iter().find(|segment| segment.row.home == Some(home) && segment.row.end > log_start);
    Some(first.map_or(Offset::MAX, |segment| segment.start.max(log_start)))
}

/// Whether a sealed row can be removed: its loan is empty, and the shard has a newer row of the partition. That newer row then
/// keeps delayed requests from creating or importing the partition again.
pub(super) fn is_obsolete(row: RowMoves, is_empty: bool, rows: &[RowMoves]) -> bool {
    let Some(seal) = row.seal else { return false };
    is_empty && seal.is_imported && rows.iter().any(|other| other.creating_move > seal.number)
}
