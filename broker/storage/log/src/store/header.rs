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
        // Callers add 1 for the next offset. A last offset that would overflow saturates, so it is refused too.
        if base_offset < 0 || last_offset == Offset::MAX {
            return None;
        }

        Some(Self { base_offset, last_offset, max_timestamp: header.max_timestamp, size: header.total_len() as u64 })
    }
}

/// Returns how many offsets before its base offset a batch stands for.
///
/// A gap that is too wide for an offset delta is stored as an empty batch, with this number as a negative delete
/// horizon. No other batch has a negative one, clients ignore it, and the CRC covers it.
pub fn skipped_offsets(count: i32, has_delete_horizon: bool, base_timestamp: i64) -> i64 {
    if count == 0 && has_delete_horizon { base_timestamp.saturating_neg().max(0) } else { 0 }
}

/// Whether the bytes of a batch match its CRC-32C.
pub fn crc_matches(batch: &[u8]) -> bool {
    let Some(head) = batch.first_chunk() else { return false };
    stored_crc(head) == crc_of(batch)
}
