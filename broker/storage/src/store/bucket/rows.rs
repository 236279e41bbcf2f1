//! Values of a shard's keys other than batches. Each begins with the version of its format.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use uuid::Uuid;

use super::keys::{PartitionNumber, RetentionClass, SegmentPrefix};
use crate::store::{Offset, PartitionId};

const VERSION: u8 = 1;
const ASIDE_FLAG: u8 = 1;
/// Value of [`super::keys::format_5`].
pub(super) const FORMAT_5_ROW: Bytes = Bytes::from_static(&[VERSION]);

/// Data of a whole shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ShardRow {
    /// Number of the next partition; all smaller numbers were used.
    pub(super) next_number: PartitionNumber,
}

/// A partition, until it is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PartitionRow {
    pub(super) id: PartitionId,
    /// Set aside because the catalog does not know it: the data is kept, but the id no longer leads to it.
    pub(super) aside: bool,
    /// Records below may already be deleted.
    pub(super) log_start: Offset,
}

/// A log segment, all of it under one segment prefix. The last one of a partition is open: it is written again with every
/// append, and its end is the end of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentRow {
    pub(super) prefix: SegmentPrefix,
    pub(super) end: Offset,
    pub(super) bytes: u64,
    /// Largest record timestamp (ms since 1970); -1 without records.
    pub(super) max_timestamp: i64,
    /// Time of the first append, on the cluster clock (ms since 1970); -1 before it.
    pub(super) first_append_ms: i64,
}

/// An entry of a partition's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StateRow {
    /// End of the log when the entry got this value. A checkpoint of an earlier end must not replace it.
    pub(super) end: Offset,
    /// The caller's value; empty for a removed entry.
    pub(super) value: Bytes,
}

impl StateRow {
    pub(super) fn encode(&self) -> Bytes {
        let mut row = BytesMut::with_capacity(9 + self.value.len());
        row.put_u8(VERSION);
        row.put_i64(self.end);
        row.put_slice(&self.value);
        row.freeze()
    }

    pub(super) fn decode(row: &Bytes) -> Option<Self> {
        let (version, rest) = row.split_first()?;
        let (end, _) = rest.split_first_chunk()?;
        (*version == VERSION).then(|| Self { end: i64::from_be_bytes(*end), value: row.slice(9..) })
    }
}

impl ShardRow {
    pub(super) fn encode(self) -> Bytes {
        let mut row = BytesMut::with_capacity(5);
        row.put_u8(VERSION);
        row.put_u32(self.next_number);
        row.freeze()
    }

    pub(super) fn decode(row: &[u8]) -> Option<Self> {
        let mut fields = check_version_and_len(row, 4)?;
        Some(Self { next_number: fields.get_u32() })
    }
}

impl PartitionRow {
    pub(super) fn encode(self) -> Bytes {
        let mut row = BytesMut::with_capacity(30);
        row.put_u8(VERSION);
        row.put_u128(self.id.topic.as_u128());
        row.put_i32(self.id.index);
        row.put_u8(if self.aside { ASIDE_FLAG } else { 0 });
        row.put_i64(self.log_start);
        row.freeze()
    }

    pub(super) fn decode(row: &[u8]) -> Option<Self> {
        let mut fields = check_version_and_len(row, 29)?;
        Some(Self {
            id: PartitionId { topic: Uuid::from_u128(fields.get_u128()), index: fields.get_i32() },
            aside: fields.get_u8() & ASIDE_FLAG != 0,
            log_start: fields.get_i64(),
        })
    }
}

impl SegmentRow {
    pub(super) fn encode(self) -> Bytes {
        let mut row = BytesMut::with_capacity(38);
        row.put_u8(VERSION);
        row.put_u8(self.prefix.class.byte());
        row.put_u32(self.prefix.time_span);
        row.put_i64(self.end);
        row.put_u64(self.bytes);
        row.put_i64(self.max_timestamp);
        row.put_i64(self.first_append_ms);
        row.freeze()
    }

    pub(super) fn decode(row: &[u8]) -> Option<Self> {
        let mut fields = check_version_and_len(row, 37)?;
        Some(Self {
            prefix: SegmentPrefix { class: RetentionClass::from_byte(fields.get_u8())?, time_span: fields.get_u32() },
            end: fields.get_i64(),
            bytes: fields.get_u64(),
            max_timestamp: fields.get_i64(),
            first_append_ms: fields.get_i64(),
        })
    }
}

/// The bytes after the version, if version and length are as expected.
fn check_version_and_len(row: &[u8], len: usize) -> Option<&[u8]> {
    let (version, fields) = row.split_first()?;
    (*version == VERSION && fields.len() == len).then_some(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_round_trip_and_damaged_rows_are_refused() {
        let shard = ShardRow { next_number: 7 };
        assert_eq!(ShardRow::decode(&shard.encode()), Some(shard));
        let id = PartitionId { topic: Uuid::from_u128(5), index: -3 };
        for aside in [false, true] {
            let partition = PartitionRow { id, aside, log_start: 1 << 40 };
            assert_eq!(PartitionRow::decode(&partition.encode()), Some(partition));
        }
        for value in ["", "value"] {
            let state = StateRow { end: 9, value: Bytes::from_static(value.as_bytes()) };
            assert_eq!(StateRow::decode(&state.encode()), Some(state));
        }
        assert_eq!(StateRow::decode(&Bytes::from_static(b"\x01\0\0\0\0\0\0\0")), None);
        let prefix = SegmentPrefix { class: RetentionClass::COMPACTED, time_span: 9 };
        let segment = SegmentRow { prefix, end: 5, bytes: 6, max_timestamp: -1, first_append_ms: 8 };
        let row = segment.encode();
        assert_eq!(SegmentRow::decode(&row), Some(segment));
        for wrong in [&row[..0], &row[..row.len() - 1], &[&row[..], b"x"].concat(), &[b"\x02", &row[1..]].concat()] {
            assert_eq!(SegmentRow::decode(wrong), None);
        }
        let mut unknown_class = row.to_vec();
        unknown_class[1] = 200;
        assert_eq!(SegmentRow::decode(&unknown_class), None);
    }
}
