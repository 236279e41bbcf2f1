//! Encodes the values of a shard's headers and state. Each begins with its format's version.
//!
//! Version 2 of a partition's and a segment's row adds fields to version 1. Only partitions that take part in a move have it.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use lockgate_log::store::{Offset, PartitionId};
use uuid::Uuid;

use super::keys::{PartitionNumber, RetentionClass, SegmentPrefix};
use super::moves::MoveNumber;

const VERSION: u8 = 1;
const VERSION_2: u8 = 2;

// The flags of a partition's row.
const ASIDE_FLAG: u8 = 1;
const SEALED_FLAG: u8 = 2;
const IMPORTED_FLAG: u8 = 4;

// The lengths of rows, including their version byte. The header of a state's row is followed by the entry's value.
const SHARD_ROW_LEN: usize = 5;
const STATE_HEADER_LEN: usize = 9;
const PARTITION_ROW_V1_LEN: usize = 30;
const PARTITION_ROW_V2_LEN: usize = 42;
const SEGMENT_ROW_V1_LEN: usize = 38;
pub(super) const SEGMENT_ROW_V2_LEN: usize = 48;
/// The value of a key whose presence says that the shard uses an optional format.
pub(super) const FORMAT_MARKER_VALUE: Bytes = Bytes::from_static(&[VERSION]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ShardRow {
    /// Number of the next partition; all smaller numbers were used.
    pub(super) next_number: PartitionNumber,
}

/// A partition, until it is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PartitionRow {
    pub(super) id: PartitionId,
    /// A partition is set aside if the catalog lacks it. Its data is kept, but the id no longer leads to it.
    pub(super) is_set_aside: bool,
    /// The log start, below which records may already be deleted. In a sealed row, the batches kept for the target start here.
    pub(super) log_start: Offset,
    pub(super) moves: RowMoves,
}

/// The moves that began and ended a partition's stay in a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RowMoves {
    /// It is 0 if the partition was created here.
    pub(super) creating_move: MoveNumber,
    pub(super) seal: Option<Seal>,
}

/// Marks a partition that has left the shard. Its batches stay here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seal {
    pub(super) number: MoveNumber,
    /// The only shard that may import it.
    pub(super) target: u32,
    /// Whether the target is known to have imported the partition. Its state is then deleted here, so it cannot be exported again.
    pub(super) is_imported: bool,
}

impl RowMoves {
    /// The last move that the row took part in; 0 if there was none.
    pub(super) fn last(self) -> MoveNumber {
        self.seal.map_or(self.creating_move, |seal| seal.number)
    }
}

/// The *home* of a segment, where a moved partition has left its batches: the old shard, and the partition's number in
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SegmentHome {
    pub(super) shard: u32,
    pub(super) number: PartitionNumber,
}

/// Whether Kafka's compaction has rewritten a segment. If not, its batches have all its offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compacted {
    /// It is not known, because version 1 of the row does not store it.
    Unknown = 0,
    Never = 1,
    Yes = 2,
}

/// A log segment. The last one of a partition is open: it is written again with every append, and its end is the end of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentRow {
    /// The start of the keys of all its batches.
    pub(super) prefix: SegmentPrefix,
    pub(super) end: Offset,
    pub(super) bytes: u64,
    /// Largest record timestamp (ms since 1970); -1 without records.
    pub(super) max_timestamp: i64,
    /// Time of the first append, on the cluster clock (ms since 1970); -1 before it.
    pub(super) first_append_ms: i64,
    pub(super) compacted: Compacted,
    /// Where the batches are stored, or `None` if they are under the partition's own number. A segment with a home is
    /// *foreign*.
    pub(super) home: Option<SegmentHome>,
}

/// An entry of a partition's state, such as a producer's sequence numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StateRow {
    /// End of the log when the entry got this value. A snapshot of the state at an earlier end must not replace it.
    pub(super) end: Offset,
    /// The caller's value; empty for a removed entry.
    pub(super) value: Bytes,
}

impl StateRow {
    pub(super) fn encode(&self) -> Bytes {
        let mut row = BytesMut::with_capacity(STATE_HEADER_LEN + self.value.len());
        row.put_u8(VERSION);
        row.put_i64(self.end);
        row.put_slice(&self.value);
        row.freeze()
    }

    pub(super) fn decode(row: &Bytes) -> Option<Self> {
        let end = row.strip_prefix(&[VERSION])?.first_chunk()?;
        Some(Self { end: i64::from_be_bytes(*end), value: row.slice(STATE_HEADER_LEN..) })
    }
}

impl ShardRow {
    pub(super) fn encode(self) -> Bytes {
        let mut row = BytesMut::with_capacity(SHARD_ROW_LEN);
        row.put_u8(VERSION);
        row.put_u32(self.next_number);
        row.freeze()
    }

    pub(super) fn decode(row: &[u8]) -> Option<Self> {
        let mut fields = check_version_and_len(row, VERSION, SHARD_ROW_LEN)?;
        Some(Self { next_number: fields.get_u32() })
    }
}

impl PartitionRow {
    pub(super) fn encode(self) -> Bytes {
        let RowMoves { creating_move, seal } = self.moves;
        let has_moved = self.moves != RowMoves::default();

        let mut row = BytesMut::with_capacity(PARTITION_ROW_V2_LEN);
        row.put_u8(if has_moved { VERSION_2 } else { VERSION });
        row.put_u128(self.id.topic.as_u128());
        row.put_i32(self.id.index);
        row.put_u8(self.flags());
        row.put_i64(self.log_start);
        if has_moved {
            row.put_u32(creating_move);
            row.put_u32(seal.map_or(0, |seal| seal.number));
            row.put_u32(seal.map_or(0, |seal| seal.target));
        }
        row.freeze()
    }

    fn flags(self) -> u8 {
        let mut flags = 0;
        if self.is_set_aside {
            flags |= ASIDE_FLAG;
        }
        if let Some(seal) = self.moves.seal {
            flags |= SEALED_FLAG;
            if seal.is_imported {
                flags |= IMPORTED_FLAG;
            }
        }
        flags
    }

    pub(super) fn decode(row: &[u8]) -> Option<Self> {
        let mut fields = check_version_and_len(row, VERSION, PARTITION_ROW_V1_LEN)
            .or_else(|| check_version_and_len(row, VERSION_2, PARTITION_ROW_V2_LEN))?;
        let id = PartitionId { topic: Uuid::from_u128(fields.get_u128()), index: fields.get_i32() };
        let flags = fields.get_u8();
        let log_start = fields.get_i64();

        let mut moves = RowMoves::default();
        // Only version 2 has more fields.
        if fields.has_remaining() {
            moves.creating_move = fields.get_u32();
            let seal =
                Seal { number: fields.get_u32(), target: fields.get_u32(), is_imported: flags & IMPORTED_FLAG != 0 };
            if flags & SEALED_FLAG != 0 {
                moves.seal = Some(seal);
            }
        }
        Some(Self { id, is_set_aside: flags & ASIDE_FLAG != 0, log_start, moves })
    }
}

impl SegmentRow {
    pub(super) fn empty(prefix: SegmentPrefix, end: Offset) -> Self {
        Self { prefix, end, bytes: 0, max_timestamp: -1, first_append_ms: -1, compacted: Compacted::Never, home: None }
    }

    /// Encodes the row in version 1, which has no field for a home.
    pub(super) fn encode(self) -> Bytes {
        assert!(self.home.is_none(), "only a partition that has moved has segments with another home");
        self.common_fields(VERSION).freeze()
    }

    pub(super) fn encode_version_2(self) -> Bytes {
        let mut row = self.common_fields(VERSION_2);
        row.put_u8(self.compacted as u8);
        row.put_u8(self.home.is_some().into());
        row.put_u32(self.home.map_or(0, |home| home.shard));
        row.put_u32(self.home.map_or(0, |home| home.number));
        row.freeze()
    }

    fn common_fields(self, version: u8) -> BytesMut {
        let mut row = BytesMut::with_capacity(SEGMENT_ROW_V2_LEN);
        row.put_u8(version);
        row.put_u8(self.prefix.class.byte());
        row.put_u32(self.prefix.time_span);
        row.put_i64(self.end);
        row.put_u64(self.bytes);
        row.put_i64(self.max_timestamp);
        row.put_i64(self.first_append_ms);
        row
    }

    pub(super) fn decode(row: &[u8]) -> Option<Self> {
        let mut fields = check_version_and_len(row, VERSION, SEGMENT_ROW_V1_LEN)
            .or_else(|| check_version_and_len(row, VERSION_2, SEGMENT_ROW_V2_LEN))?;
        let mut segment = Self {
            prefix: SegmentPrefix { class: RetentionClass::from_byte(fields.get_u8())?, time_span: fields.get_u32() },
            end: fields.get_i64(),
            bytes: fields.get_u64(),
            max_timestamp: fields.get_i64(),
            first_append_ms: fields.get_i64(),
            compacted: Compacted::Unknown,
            home: None,
        };

        // Only version 2 has more fields.
        if fields.has_remaining() {
            segment.compacted = match fields.get_u8() {
                0 => Compacted::Unknown,
                1 => Compacted::Never,
                2 => Compacted::Yes,
                _ => return None,
            };
            let has_home = fields.get_u8();
            let shard = fields.get_u32();
            let number = fields.get_u32();
            segment.home = match has_home {
                0 if shard == 0 && number == 0 => None,
                1 => Some(SegmentHome { shard, number }),
                _ => return None,
            };
        }
        Some(segment)
    }
}

/// The bytes after the version, if version and length are as expected.
fn check_version_and_len(row: &[u8], version: u8, len: usize) -> Option<&[u8]> {
    if row.len() == len { row.strip_prefix(&[version]) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_round_trip_and_damaged_rows_are_refused() {
        let shard = ShardRow { next_number: 7 };
        assert_eq!(ShardRow::decode(&shard.encode()), Some(shard));
        let id = PartitionId { topic: Uuid::from_u128(5), index: -3 };
        for is_set_aside in [false, true] {
            let partition = PartitionRow { id, is_set_aside, log_start: 1 << 40, moves: RowMoves::default() };
            assert_eq!(PartitionRow::decode(&partition.encode()), Some(partition));
        }
        for value in ["", "value"] {
            let state = StateRow { end: 9, value: Bytes::from_static(value.as_bytes()) };
            assert_eq!(StateRow::decode(&state.encode()), Some(state));
        }
        assert_eq!(StateRow::decode(&Bytes::from_static(b"\x01\0\0\0\0\0\0\0")), None);
        let prefix = SegmentPrefix { class: RetentionClass::COMPACTED, time_span: 9 };
        let segment =
            SegmentRow { bytes: 6, first_append_ms: 8, compacted: Compacted::Unknown, ..SegmentRow::empty(prefix, 5) };
        let row = segment.encode();
        assert_eq!(SegmentRow::decode(&row), Some(segment));
        for wrong in [&row[..0], &row[..row.len() - 1], &[&row[..], b"x"].concat(), &[b"\x02", &row[1..]].concat()] {
            assert_eq!(SegmentRow::decode(wrong), None);
        }
        let mut unknown_class = row.to_vec();
        unknown_class[1] = 200;
        assert_eq!(SegmentRow::decode(&unknown_class), None);
    }

    /// Buckets contain these bytes.
    #[test]
    fn version_2_adds_moves_and_homes() {
        let hex = |row: &[u8]| row.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let id = PartitionId { topic: Uuid::from_u128(5), index: 3 };
        let partition = |creating_move, seal| PartitionRow {
            id,
            is_set_aside: false,
            log_start: 9,
            moves: RowMoves { creating_move, seal },
        };
        let seal = |is_imported| Some(Seal { number: 7, target: 2, is_imported });
        for (row, version, rest) in [
            (partition(0, None), 1, "000000000000000009"),
            (partition(4, None), 2, "000000000000000009000000040000000000000000"),
            (partition(0, seal(false)), 2, "020000000000000009000000000000000700000002"),
            (partition(4, seal(true)), 2, "060000000000000009000000040000000700000002"),
        ] {
            let encoded = row.encode();
            assert_eq!((encoded[0], &*hex(&encoded[21..])), (version, rest));
            assert_eq!(PartitionRow::decode(&encoded), Some(row));
        }
        let empty = SegmentRow::empty(SegmentPrefix { class: RetentionClass::COMPACTED, time_span: 0 }, 5);
        for (compacted, home, rest) in [
            (Compacted::Unknown, None, "00000000000000000000"),
            (Compacted::Never, Some(SegmentHome { shard: 0, number: 0 }), "01010000000000000000"),
            (Compacted::Yes, Some(SegmentHome { shard: 2, number: 3 }), "02010000000200000003"),
        ] {
            let row = SegmentRow { compacted, home, ..empty };
            let encoded = row.encode_version_2();
            assert_eq!((encoded[0], &encoded[1..38], &*hex(&encoded[38..])), (2, &empty.encode()[1..], rest));
            assert_eq!(SegmentRow::decode(&encoded), Some(row));
        }
    }
}
