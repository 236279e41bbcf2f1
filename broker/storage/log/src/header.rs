//! The header of record batches (magic 2): parses and encodes it, and splits bytes into batches.

use thiserror::Error;

use super::codec::Codec;
use crate::store::skipped_offsets;

/// Bytes before the first record.
pub const HEADER_LEN: usize = 61;
/// Base offset and batch length, which `batch_length` does not include.
pub const LENGTH_OVERHEAD: usize = 12;

/// The version of the batch format.
const MAGIC: i8 = 2;

// The positions of the fields in the header. The base offset is at 0.
const LENGTH_AT: usize = 8;
const EPOCH_AT: usize = 12;
const MAGIC_AT: usize = 16;
const CRC_AT: usize = 17;
/// The CRC covers everything from here to the end.
const ATTRIBUTES_AT: usize = 21;
/// The low byte of the attributes, which has all bits that are in use.
const ATTRIBUTES_LOW_BYTE_AT: usize = ATTRIBUTES_AT + 1;
const LAST_DELTA_AT: usize = 23;
const BASE_TIMESTAMP_AT: usize = 27;
const MAX_TIMESTAMP_AT: usize = 35;
const PRODUCER_ID_AT: usize = 43;
const PRODUCER_EPOCH_AT: usize = 51;
const BASE_SEQUENCE_AT: usize = 53;
const COUNT_AT: usize = 57;

const CODEC_BITS: i16 = 0b111;
const LOG_APPEND_TIME_BIT: i16 = 1 << 3;
const TRANSACTIONAL_BIT: i16 = 1 << 4;
const CONTROL_BIT: i16 = 1 << 5;
const DELETE_HORIZON_BIT: i16 = 1 << 6;

pub const NO_PRODUCER: i64 = -1;
pub const NO_TIMESTAMP: i64 = -1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum BatchHeaderError {
    #[error("truncated record batch: only {0} bytes")]
    Short(usize),
    #[error("invalid batch length {0}")]
    Length(i32),
    #[error("magic {0} is not supported, only 2 is")]
    Magic(i8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attributes(pub i16);

impl Attributes {
    pub fn new(codec: Codec, log_append_time: bool) -> Self {
        let attributes = Self(codec.id());
        if log_append_time { attributes.with_log_append_time() } else { attributes }
    }

    /// Attributes of transaction markers.
    pub fn control_batch() -> Self {
        Self(TRANSACTIONAL_BIT | CONTROL_BIT)
    }

    /// The batch's codec, or `None` if it is unknown.
    pub fn codec(self) -> Option<Codec> {
        Codec::from_id(self.0 & CODEC_BITS)
    }

    pub fn with_codec(self, codec: Codec) -> Self {
        Self((self.0 & !CODEC_BITS) | codec.id())
    }

    pub fn log_append_time(self) -> bool {
        self.0 & LOG_APPEND_TIME_BIT != 0
    }

    pub fn with_log_append_time(self) -> Self {
        Self(self.0 | LOG_APPEND_TIME_BIT)
    }

    pub fn transactional(self) -> bool {
        self.0 & TRANSACTIONAL_BIT != 0
    }

    pub fn with_transactional(self) -> Self {
        Self(self.0 | TRANSACTIONAL_BIT)
    }

    /// Clears the transactional bit, the control bit, and all unknown bits.
    pub(super) fn without_transaction(self) -> Self {
        Self(self.0 & (CODEC_BITS | LOG_APPEND_TIME_BIT | DELETE_HORIZON_BIT))
    }

    pub fn control(self) -> bool {
        self.0 & CONTROL_BIT != 0
    }

    /// Whether the base timestamp is the delete horizon: the time from which compaction removes tombstones of this
    /// batch.
    pub fn delete_horizon(self) -> bool {
        self.0 & DELETE_HORIZON_BIT != 0
    }

    pub fn with_delete_horizon(self) -> Self {
        Self(self.0 | DELETE_HORIZON_BIT)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    pub base_offset: i64,
    /// Bytes after this field.
    pub batch_length: i32,
    pub leader_epoch: i32,
    pub crc: u32,
    pub attributes: Attributes,
    pub last_offset_delta: i32,
    pub base_timestamp: i64,
    pub max_timestamp: i64,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    /// The number of records.
    pub count: i32,
}

impl BatchHeader {
    /// Parses the header. `bytes` may be shorter or longer than the batch.
    pub fn parse(bytes: &[u8]) -> Result<Self, BatchHeaderError> {
        let header = Self::parse_unbounded(bytes)?;
        if header.batch_length > i32::MAX - LENGTH_OVERHEAD as i32 {
            return Err(BatchHeaderError::Length(header.batch_length));
        }
        Ok(header)
    }

    /// Parses like [`Self::parse`], but without an upper limit for the length.
    /// It is always inlined, so that stores do not pay for the fields that they ignore.
    #[inline(always)]
    pub(crate) fn parse_unbounded(bytes: &[u8]) -> Result<Self, BatchHeaderError> {
        let head: &[u8; HEADER_LEN] = bytes.first_chunk().ok_or(BatchHeaderError::Short(bytes.len()))?;
        let magic = head[MAGIC_AT] as i8;
        if magic != MAGIC {
            return Err(BatchHeaderError::Magic(magic));
        }
        let batch_length = i32_at(head, LENGTH_AT);
        if batch_length < (HEADER_LEN - LENGTH_OVERHEAD) as i32 {
            return Err(BatchHeaderError::Length(batch_length));
        }

        Ok(Self {
            base_offset: i64_at(head, 0),
            batch_length,
            leader_epoch: i32_at(head, EPOCH_AT),
            crc: stored_crc(head),
            attributes: Attributes(i16_at(head, ATTRIBUTES_AT)),
            last_offset_delta: i32_at(head, LAST_DELTA_AT),
            base_timestamp: i64_at(head, BASE_TIMESTAMP_AT),
            max_timestamp: i64_at(head, MAX_TIMESTAMP_AT),
            producer_id: i64_at(head, PRODUCER_ID_AT),
            producer_epoch: i16_at(head, PRODUCER_EPOCH_AT),
            base_sequence: i32_at(head, BASE_SEQUENCE_AT),
            count: i32_at(head, COUNT_AT),
        })
    }

    pub fn encode(&self) -> [u8; HEADER_LEN] {
        let mut head = [0; HEADER_LEN];
        put(&mut head, 0, self.base_offset.to_be_bytes());
        put(&mut head, LENGTH_AT, self.batch_length.to_be_bytes());
        put(&mut head, EPOCH_AT, self.leader_epoch.to_be_bytes());
        head[MAGIC_AT] = MAGIC as u8;
        put(&mut head, CRC_AT, self.crc.to_be_bytes());
        put(&mut head, ATTRIBUTES_AT, self.attributes.0.to_be_bytes());
        put(&mut head, LAST_DELTA_AT, self.last_offset_delta.to_be_bytes());
        put(&mut head, BASE_TIMESTAMP_AT, self.base_timestamp.to_be_bytes());
        put(&mut head, MAX_TIMESTAMP_AT, self.max_timestamp.to_be_bytes());
        put(&mut head, PRODUCER_ID_AT, self.producer_id.to_be_bytes());
        put(&mut head, PRODUCER_EPOCH_AT, self.producer_epoch.to_be_bytes());
        put(&mut head, BASE_SEQUENCE_AT, self.base_sequence.to_be_bytes());
        put(&mut head, COUNT_AT, self.count.to_be_bytes());
        head
    }

    /// Sets length and CRC of a batch with these records.
    pub fn seal(&mut self, records: &[u8]) {
        let length = HEADER_LEN - LENGTH_OVERHEAD + records.len();
        self.batch_length = i32::try_from(length).expect("callers bound batches far below 2 GiB");

        let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
        digest.update(&self.encode()[ATTRIBUTES_AT..]);
        digest.update(records);
        self.crc = digest.finalize() as u32;
    }

    /// Length of the whole batch in bytes.
    pub fn total_len(&self) -> usize {
        self.batch_length as usize + LENGTH_OVERHEAD
    }

    pub fn last_offset(&self) -> i64 {
        self.offset(self.last_offset_delta)
    }

    /// The number of offsets before the base offset that this batch also covers. It is 0, except for an empty batch that fills a
    /// gap too wide for `last_offset_delta`: see [`skipped_offsets`].
    pub fn skipped_offsets(&self) -> i64 {
        skipped_offsets(self.count, self.attributes.delete_horizon(), self.base_timestamp)
    }

    /// Offset of a record, from its delta.
    pub fn offset(&self, delta: i32) -> i64 {
        self.base_offset.saturating_add(i64::from(delta))
    }

    pub fn last_sequence(&self) -> i32 {
        sequence_after(self.base_sequence, self.last_offset_delta)
    }

    /// Timestamp of a record, from its delta.
    pub fn timestamp(&self, delta: i64) -> i64 {
        if self.attributes.log_append_time() { self.max_timestamp } else { self.base_timestamp.saturating_add(delta) }
    }
}

/// `sequence + steps`, wrapping to 0 after `i32::MAX`. Both must be at least 0.
pub fn sequence_after(sequence: i32, steps: i32) -> i32 {
    ((i64::from(sequence) + i64::from(steps)) & i64::from(i32::MAX)) as i32
}

/// Whether a batch is transactional. The bytes need not be a valid batch.
pub fn is_transactional(batch: &[u8]) -> bool {
    batch.get(ATTRIBUTES_LOW_BYTE_AT).is_some_and(|byte| i16::from(*byte) & TRANSACTIONAL_BIT != 0)
}

/// Whether a batch is compressed. The bytes need not be a valid batch.
pub(super) fn is_compressed(batch: &[u8]) -> bool {
    batch.get(ATTRIBUTES_LOW_BYTE_AT).is_some_and(|byte| i16::from(*byte) & CODEC_BITS != 0)
}

/// The CRC-32C that a header declares. The other fields need not be valid.
pub(crate) fn stored_crc(head: &[u8; HEADER_LEN]) -> u32 {
    u32::from_be_bytes(at(head, CRC_AT))
}

/// The correct CRC-32C of a whole batch.
pub fn crc_of(batch: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(batch.get(ATTRIBUTES_AT..).unwrap_or_default())
}

/// Splits bytes into whole batches. The last item is an error if the rest is not a batch.
pub struct RecordBatches<'a> {
    rest: &'a [u8],
}

impl<'a> RecordBatches<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }
}

impl<'a> Iterator for RecordBatches<'a> {
    type Item = Result<(BatchHeader, &'a [u8]), BatchHeaderError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }

        // After an error, `self.rest` stays empty, which ends the iteration.
        let bytes = std::mem::take(&mut self.rest);
        let header = match BatchHeader::parse(bytes) {
            Ok(header) => header,
            Err(error) => return Some(Err(error)),
        };
        let Some((batch, rest)) = bytes.split_at_checked(header.total_len()) else {
            return Some(Err(BatchHeaderError::Short(bytes.len())));
        };

        self.rest = rest;
        Some(Ok((header, batch)))
    }
}

fn put<const N: usize>(head: &mut [u8; HEADER_LEN], position: usize, bytes: [u8; N]) {
    head[position..position + N].copy_from_slice(&bytes);
}

/// The `N` bytes of the field at `position`.
fn at<const N: usize>(head: &[u8; HEADER_LEN], position: usize) -> [u8; N] {
    *head[position..].first_chunk().expect("every field lies within the header")
}

fn i16_at(head: &[u8; HEADER_LEN], position: usize) -> i16 {
    i16::from_be_bytes(at(head, position))
}

fn i32_at(head: &[u8; HEADER_LEN], position: usize) -> i32 {
    i32::from_be_bytes(at(head, position))
}

fn i64_at(head: &[u8; HEADER_LEN], position: usize) -> i64 {
    i64::from_be_bytes(at(head, position))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::flags::LOG_APPEND_TIME;

    fn sample() -> BatchHeader {
        BatchHeader {
            base_offset: 1 << 40,
            batch_length: 0,
            leader_epoch: 7,
            crc: 0,
            attributes: Attributes::new(Codec::Zstd, LOG_APPEND_TIME),
            last_offset_delta: 2,
            base_timestamp: 1_000,
            max_timestamp: 2_000,
            producer_id: 9,
            producer_epoch: 3,
            base_sequence: i32::MAX - 1,
            count: 3,
        }
    }

    #[test]
    fn header_round_trips_and_crc_ignores_offset_and_epoch() {
        let mut header = sample();
        header.seal(b"records");
        let mut batch = header.encode().to_vec();
        batch.extend_from_slice(b"records");
        assert_eq!(BatchHeader::parse(&batch), Ok(header));
        assert_eq!(header.total_len(), batch.len());
        assert_eq!(crc_of(&batch), header.crc);
        batch[..8].fill(0);
        batch[12..16].fill(0);
        assert_eq!(crc_of(&batch), header.crc);
    }

    #[test]
    fn sequence_numbers_wrap_to_0() {
        assert_eq!(sample().last_sequence(), 0);
        assert_eq!(sequence_after(i32::MAX, 1), 0);
        assert_eq!(sequence_after(5, 3), 8);
    }

    #[test]
    fn splitting_ends_with_error_after_last_whole_batch() {
        let mut header = sample();
        header.seal(b"xy");
        let mut bytes = header.encode().to_vec();
        bytes.extend_from_slice(b"xy");
        let whole = bytes.len();
        bytes.extend_from_slice(&header.encode());
        let found: Vec<_> = RecordBatches::new(&bytes).collect();
        assert_eq!(found.len(), 2);
        assert_eq!(found[0].as_ref().map(|(_, batch)| batch.len()), Ok(whole));
        assert!(found[1].is_err());
        let mut negative = header.encode();
        negative[8..12].copy_from_slice(&(-5i32).to_be_bytes());
        assert_eq!(BatchHeader::parse(&negative), Err(BatchHeaderError::Length(-5)));
    }
}
