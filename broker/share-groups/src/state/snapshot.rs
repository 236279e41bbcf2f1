//! The durable part of a share group's delivery state for one partition, and its encoding. It says how often records
//! were delivered, and which are finished.
//!
//! Big-endian: a version (`u8`), the start offset (`i64`), the number of ranges (`u32`), and for each range its length (`i64`),
//! state (`u8`) and delivery count (`i16`). The ranges follow each other from the start offset on.

use std::ops::Range;

use bytes::{Buf, BufMut, TryGetError};
use thiserror::Error;

const VERSION: u8 = 0;
/// The encoded version, start offset and number of ranges.
const HEADER_BYTES: usize = 1 + 8 + 4;
/// The encoded length, state and delivery count of one range.
const RANGE_BYTES: usize = 8 + 1 + 2;

/// Why a record gets a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterCause {
    Rejected,
    DeliveryLimit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoredState {
    Available,
    Finished,
    AwaitingDeadLetter(DeadLetterCause),
}

impl StoredState {
    fn id(self) -> u8 {
        match self {
            Self::Available => 0,
            Self::Finished => 1,
            Self::AwaitingDeadLetter(DeadLetterCause::Rejected) => 2,
            Self::AwaitingDeadLetter(DeadLetterCause::DeliveryLimit) => 3,
        }
    }

    fn from_id(id: u8) -> Result<Self, SnapshotError> {
        match id {
            0 => Ok(Self::Available),
            1 => Ok(Self::Finished),
            2 => Ok(Self::AwaitingDeadLetter(DeadLetterCause::Rejected)),
            3 => Ok(Self::AwaitingDeadLetter(DeadLetterCause::DeliveryLimit)),
            _ => Err(SnapshotError::State(id)),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredRange {
    pub offsets: Range<i64>,
    pub state: StoredState,
    pub delivery_count: i16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum SnapshotError {
    #[error("the delivery state is truncated")]
    Truncated,
    #[error("the delivery state has version {0}, which a later release wrote")]
    Version(u8),
    #[error("the delivery state has a range with the unknown state {0}")]
    State(u8),
    #[error("the delivery state has an invalid range at offset {0}")]
    Range(i64),
}

impl From<TryGetError> for SnapshotError {
    fn from(_: TryGetError) -> Self {
        Self::Truncated
    }
}

/// The part of a delivery state that survives a failover: the start offset, and the states and delivery counts of the offsets
/// after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    start_offset: i64,
    ranges: Box<[StoredRange]>,
}

impl Snapshot {
    /// The state of a group that starts at this offset.
    pub fn at(start_offset: i64) -> Self {
        Self { start_offset, ranges: Box::default() }
    }

    /// Joins equal neighbors, and leaves out the offsets at the end that were never delivered.
    pub(crate) fn new(start_offset: i64, unjoined_ranges: impl Iterator<Item = StoredRange>) -> Self {
        let mut ranges: Vec<StoredRange> = Vec::new();
        for range in unjoined_ranges {
            match ranges.last_mut() {
                Some(last) if last.state == range.state && last.delivery_count == range.delivery_count => {
                    last.offsets.end = range.offsets.end;
                }
                _ => ranges.push(range),
            }
        }

        ranges.pop_if(|last| last.state == StoredState::Available && last.delivery_count == 0);
        Self { start_offset, ranges: ranges.into() }
    }

    /// All records below this offset are finished.
    pub fn start_offset(&self) -> i64 {
        self.start_offset
    }

    pub(crate) fn ranges(&self) -> &[StoredRange] {
        &self.ranges
    }

    /// The number of offsets in `log` that are not finished.
    pub fn lag(&self, log: Range<i64>) -> i64 {
        let offsets_from_start = self.start_offset.max(log.start)..log.end;
        let finished_ranges = self.ranges.iter().filter(|range| range.state == StoredState::Finished);
        let finished_count: i64 = finished_ranges.map(|range| overlap_len(&range.offsets, &offsets_from_start)).sum();
        overlap_len(&log, &offsets_from_start) - finished_count
    }

    /// The number of records that wait for their dead letters.
    pub fn awaiting_dead_letter(&self) -> i64 {
        let waiting = self.ranges.iter().filter(|range| matches!(range.state, StoredState::AwaitingDeadLetter(_)));
        waiting.map(|range| range.offsets.end - range.offsets.start).sum()
    }

    /// Bytes that this value has allocated.
    pub fn heap_bytes(&self) -> usize {
        size_of_val(&*self.ranges)
    }

    pub fn encoded_len(&self) -> usize {
        HEADER_BYTES + self.ranges.len() * RANGE_BYTES
    }

    pub fn encode(&self, out: &mut impl BufMut) {
        out.put_u8(VERSION);
        out.put_i64(self.start_offset);
        out.put_u32(self.ranges.len() as u32);
        for range in &self.ranges {
            out.put_i64(range.offsets.end - range.offsets.start);
            out.put_u8(range.state.id());
            out.put_i16(range.delivery_count);
        }
    }

    /// Reads one snapshot, and leaves what follows it in `bytes`.
    pub fn decode(bytes: &mut impl Buf) -> Result<Self, SnapshotError> {
        let version = bytes.try_get_u8()?;
        if version != VERSION {
            return Err(SnapshotError::Version(version));
        }

        let start_offset = bytes.try_get_i64()?;
        let count = bytes.try_get_u32()? as usize;
        if count > bytes.remaining() / RANGE_BYTES {
            return Err(SnapshotError::Truncated);
        }

        let mut ranges = Vec::with_capacity(count);
        let mut start = start_offset;
        for _ in 0..count {
            let len = bytes.try_get_i64()?;
            let state = bytes.try_get_u8()?;
            let delivery_count = bytes.try_get_i16()?;
            if start < 0 || len <= 0 || delivery_count < 0 {
                return Err(SnapshotError::Range(start));
            }

            let end = start.checked_add(len).ok_or(SnapshotError::Range(start))?;
            ranges.push(StoredRange { offsets: start..end, state: StoredState::from_id(state)?, delivery_count });
            start = end;
        }
        Ok(Self { start_offset, ranges: ranges.into() })
    }
}

/// The number of offsets that are in both ranges.
fn overlap_len(one: &Range<i64>, other: &Range<i64>) -> i64 {
    let start = one.start.max(other.start);
    let end = one.end.min(other.end);
    end.saturating_sub(start).max(0)
}
