//! The fields of a record batch header (magic 2) that stores need: enough to find batches and to detect incomplete ones.

use super::Offset;

/// Bytes before the records.
pub const HEADER_LEN: usize = 61;
/// Bytes of base offset and length, which the length field does not include.
const LENGTH_OVERHEAD: usize = 12;
/// The CRC covers all bytes from the attributes on.
const CRC_START: usize = 21;
/// The attribute for a delete horizon, as a bit of the attributes' second byte.
const DELETE_HORIZON_BIT: u8 = 1 << 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredBatchHeader {
    /// The first offset. It includes the [`skipped_offsets`], so a batch of any width begins where the one before it ends.
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub max_timestamp: i64,
    /// Bytes of the whole batch.
    pub size: u64,
}

fn be_bytes<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("the slice has the requested length")
}

impl StoredBatchHeader {
    /// Parses a header. Returns `None` for bytes that cannot be one.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        if bytes.len() < HEADER_LEN || bytes[16] != 2 {
            return None;
        }
        let base_offset = i64::from_be_bytes(be_bytes(bytes, 0));
        let size = usize::try_from(i32::from_be_bytes(be_bytes(bytes, 8))).ok()? + LENGTH_OVERHEAD;
        let last_delta = i32::from_be_bytes(be_bytes(bytes, 23));
        if base_offset < 0 || last_delta < 0 || size < HEADER_LEN {
            return None;
        }
        let count = i32::from_be_bytes(be_bytes(bytes, 57));
        let base_timestamp = i64::from_be_bytes(be_bytes(bytes, 27));
        let skipped = skipped_offsets(count, bytes[22] & DELETE_HORIZON_BIT != 0, base_timestamp);
        Some(Self {
            base_offset: Some(base_offset - skipped).filter(|first| *first >= 0)?,
            // Callers add 1 for the next offset.
            last_offset: base_offset.checked_add(last_delta.into()).filter(|last| *last < Offset::MAX)?,
            max_timestamp: i64::from_be_bytes(be_bytes(bytes, 35)),
            size: size as u64,
        })
    }
}

/// Offsets before its base offset that a batch stands for. A gap that is too wide for a batch's offset delta is an empty batch with
/// their number as a negative delete horizon, which no other batch has, clients ignore, and the CRC covers.
pub fn skipped_offsets(count: i32, has_delete_horizon: bool, base_timestamp: i64) -> i64 {
    if count == 0 && has_delete_horizon { base_timestamp.saturating_neg().max(0) } else { 0 }
}

/// Whether the bytes of a batch match its CRC-32C.
pub fn crc_matches(batch: &[u8]) -> bool {
    batch.len() >= HEADER_LEN && u32::from_be_bytes(be_bytes(batch, 17)) == crc32c::crc32c(&batch[CRC_START..])
}
