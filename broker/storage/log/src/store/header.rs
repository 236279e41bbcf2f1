//! The fields of a record batch header (magic 2) that stores need: enough to find batches and to detect incomplete ones.

use super::Offset;
pub use crate::header::HEADER_LEN;
use crate::header::{BatchHeader, crc_of, stored_crc};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredBatchHeader {
    /// The first offset. It includes the [`skipped_offsets`], so a batch of any width begins where the one before it ends.
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub max_timestamp: i64,
    /// Bytes of the whole batch.
    pub size: u64,
}

impl StoredBatchHeader {
    /// Parses a header. Returns `None` for bytes that cannot be one.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let header = BatchHeader::parse_unbounded(bytes).ok()?;
        if header.base_offset < 0 || header.last_offset_delta < 0 {
            return None;
        }

        let base_offset = header.base_offset - header.skipped_offsets();
        let last_offset = header.last_offset();
        // `Offset::MAX` is refused because callers add 1 to it. That also catches an overflow: `last_offset()` saturates.
        if base_offset < 0 || last_offset == Offset::MAX {
            return None;
        }

        Some(Self { base_offset, last_offset, max_timestamp: header.max_timestamp, size: header.total_len() as u64 })
    }
}

/// Returns how many offsets before its base offset a batch stands for.
///
/// The number is 0, except for an empty batch that fills a gap of more offsets than its 32-bit offset delta can span.
/// Such a batch has the delete horizon flag, and the negated number as its base timestamp. No other batch has a
/// negative delete horizon, clients ignore the field, and the CRC covers it.
pub fn skipped_offsets(count: i32, has_delete_horizon: bool, base_timestamp: i64) -> i64 {
    let is_wide_gap = count == 0 && has_delete_horizon && base_timestamp < 0;
    if is_wide_gap { base_timestamp.saturating_neg() } else { 0 }
}

pub fn crc_matches(batch: &[u8]) -> bool {
    let Some(head) = batch.first_chunk() else { return false };
    stored_crc(head) == crc_of(batch)
}
