//! The keys of a shard. Their encoding never changes, because no key is rewritten.
//!
//! Every key begins with a [`SegmentPrefix`]: a *class* of similar retention times, and the *time span* of the append. SlateDB keeps
//! each prefix in separate files, which can be dropped as a whole. Numbers are big-endian, so that keys sort by them. Sizes (in
//! parentheses) are in bytes.
//!
//! | key | value |
//! | --- | --- |
//! | `00 00000000` `00` | shard: [`super::rows::ShardRow`] |
//! | `00 00000000` `00` `01` | the journal's members |
//! | `00 00000000` `00` `02` | marks storage format 5, which adds data objects |
//! | `00 00000000` `00` `03` | marks storage format 6, and so on |
//! | `00 00000000` `01` number (4) | partition: [`super::rows::PartitionRow`] |
//! | `00 00000000` `02` number (4) first offset (8) | log segment: [`super::rows::SegmentRow`] |
//! | `00 00000000` `03` number (4) caller's key | the partition's *state*, such as a producer's sequence: [`super::rows::StateRow`] |
//! | class (1) time span (4) number (4) last offset (8) | a record batch, verbatim, or a [`super::objects::layout::BatchPointer`] |
//! | class (1) time span (4) `FFFFFFFF` epoch (4) counter (4) | data object: [`super::objects::layout::ObjectRow`] |
//!
//! The keys of the shard, its partitions and their segments are its *headers*, which an opening reads in one scan.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use lockgate_common::format::Format;
use lockgate_log::store::{Offset, PartitionOptions};
use slatedb::{PrefixExtractor, PrefixTarget};

use super::objects::layout::{ObjectId, ObjectName};

/// Identifies a partition in the keys of its shard. It is never reused, so that leftover data of a deleted partition
/// cannot appear in a new one.
pub(super) type PartitionNumber = u32;

/// Bytes of a [`SegmentPrefix`].
pub(super) const PREFIX_LEN: usize = 5;
const NUMBER_LEN: usize = size_of::<PartitionNumber>();
const OFFSET_LEN: usize = size_of::<Offset>();
const BATCH_KEY_LEN: usize = PREFIX_LEN + NUMBER_LEN + OFFSET_LEN;

const KIND_SHARD: u8 = 0;
/// This byte follows [`KIND_SHARD`] in the key of the journal members.
const JOURNAL_MEMBERS: u8 = 1;
/// A format's number minus this is the byte in its key: format 5 has the byte 2, and so on.
const FORMAT_NUMBER_TO_KEY_OFFSET: u8 = 3;
const KIND_PARTITION: u8 = 1;
const KIND_SEGMENT: u8 = 2;
const KIND_STATE: u8 = 3;

/// Stands for the partition number in the keys of data objects. No partition gets it.
const RESERVED_PARTITION_NUMBER: PartitionNumber = PartitionNumber::MAX;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;

/// Groups partitions by retention, so that records that expire at about the same time share files.
///
/// | class | records of partitions | length of a time span |
/// | --- | --- | --- |
/// | 0 | none: headers and state, which never expire | unlimited |
/// | 1 | compacted without time-based retention | unlimited |
/// | 2 | kept up to an hour | 10 minutes |
/// | 3 | up to 6 hours | 1 hour |
/// | 4 | up to a day | 4 hours |
/// | 5 | up to a week | 1 day |
/// | 6 | up to 30 days | 5 days |
/// | 7 | up to a year | 30 days |
/// | 8 | for longer, or without limit in time | 180 days |
/// | 9 | like 4, in format 5 | 1 hour |
/// | 10 | like 5, in format 5 | 1 hour |
/// | 11 | like 6, in format 5 | 6 hours |
/// | 12 | like 7, in format 5 | 2 days |
/// | 13 | like 8, in format 5 | 14 days |
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct RetentionClass(u8);

/// The definition of a [`RetentionClass`] that has time spans.
struct TimedClass {
    max_retention_ms: i64,
    span_ms: i64,
}

impl RetentionClass {
    pub(super) const META: Self = Self(0);
    pub(super) const COMPACTED: Self = Self(1);
    /// The classes 2 to 8 of the table above.
    const TIMED: [TimedClass; 7] = [
        TimedClass { max_retention_ms: HOUR_MS, span_ms: 10 * MINUTE_MS },
        TimedClass { max_retention_ms: 6 * HOUR_MS, span_ms: HOUR_MS },
        TimedClass { max_retention_ms: DAY_MS, span_ms: 4 * HOUR_MS },
        TimedClass { max_retention_ms: 7 * DAY_MS, span_ms: DAY_MS },
        TimedClass { max_retention_ms: 30 * DAY_MS, span_ms: 5 * DAY_MS },
        TimedClass { max_retention_ms: 365 * DAY_MS, span_ms: 30 * DAY_MS },
        TimedClass { max_retention_ms: i64::MAX, span_ms: 180 * DAY_MS },
    ];
    const FIRST_TIMED: u8 = 2;
    /// The lengths of the time spans (ms) of the classes 9 to 13, which replace the classes 4 to 8 in format 5. A shorter span
    /// collects fewer files, so SlateDB has to merge them less often.
    const SHORT_SPANS_MS: [i64; 5] = [HOUR_MS, HOUR_MS, 6 * HOUR_MS, 2 * DAY_MS, 14 * DAY_MS];
    const FIRST_SHORT: u8 = Self::FIRST_TIMED + Self::TIMED.len() as u8;
    /// Class 4, the first one that format 5 replaces.
    const FIRST_REPLACED: u8 = Self::FIRST_SHORT - Self::SHORT_SPANS_MS.len() as u8;

    pub(super) fn of(options: &PartitionOptions) -> Self {
        if options.compacted {
            return Self::COMPACTED;
        }
        let retention_ms = if options.retention_ms < 0 { i64::MAX } else { options.retention_ms };
        let tier = Self::TIMED
            .iter()
            .position(|class| retention_ms <= class.max_retention_ms)
            .unwrap_or(Self::TIMED.len() - 1);
        Self(Self::FIRST_TIMED + tier as u8)
    }

    /// The class for the same retention in a shard with format 5.
    pub(super) fn with_short_time_spans(self) -> Self {
        if !(Self::FIRST_REPLACED..Self::FIRST_SHORT).contains(&self.0) {
            return self;
        }
        let tier = self.0 - Self::FIRST_REPLACED;
        Self(Self::FIRST_SHORT + tier)
    }

    pub(super) fn from_byte(byte: u8) -> Option<Self> {
        (byte < Self::FIRST_SHORT + Self::SHORT_SPANS_MS.len() as u8).then_some(Self(byte))
    }

    pub(super) fn byte(self) -> u8 {
        self.0
    }

    /// The time span of records that are appended at `now_ms` (ms since 1970).
    pub(super) fn time_span(self, now_ms: i64) -> u32 {
        let span_ms = if let Some(tier) = self.0.checked_sub(Self::FIRST_SHORT) {
            Self::SHORT_SPANS_MS[usize::from(tier)]
        } else if let Some(tier) = self.0.checked_sub(Self::FIRST_TIMED) {
            Self::TIMED[usize::from(tier)].span_ms
        } else {
            // The classes 0 and 1 have a single, unlimited time span.
            return 0;
        };
        u32::try_from(now_ms.max(0) / span_ms).unwrap_or(u32::MAX)
    }

    /// Whether the class has time spans, so that its prefixes can be dropped as a whole.
    pub(super) fn has_time_spans(self) -> bool {
        self.0 >= Self::FIRST_TIMED
    }
}

/// SlateDB's segment prefix: a class and a time span, the first five bytes of every key. Not a Kafka log segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SegmentPrefix {
    pub(super) class: RetentionClass,
    pub(super) time_span: u32,
}

impl SegmentPrefix {
    pub(super) const META: Self = Self { class: RetentionClass::META, time_span: 0 };

    /// Parses the first bytes of a key. Returns `None` for an unknown prefix.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let (class, time_span) = bytes.get(..PREFIX_LEN)?.split_first()?;
        Some(Self {
            class: RetentionClass::from_byte(*class)?,
            time_span: u32::from_be_bytes(time_span.try_into().ok()?),
        })
    }

    pub(super) fn to_bytes(self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(PREFIX_LEN);
        self.put(&mut bytes);
        bytes.freeze()
    }

    fn put(self, key: &mut BytesMut) {
        key.put_u8(self.class.byte());
        key.put_u32(self.time_span);
    }
}

/// Starts a key under [`SegmentPrefix::META`], with capacity for `suffix_len` more bytes.
fn meta_key(kind: u8, suffix_len: usize) -> BytesMut {
    let mut key = BytesMut::with_capacity(PREFIX_LEN + 1 + suffix_len);
    SegmentPrefix::META.put(&mut key);
    key.put_u8(kind);
    key
}

pub(super) fn shard() -> Bytes {
    meta_key(KIND_SHARD, 0).freeze()
}

pub(super) fn journal_members() -> Bytes {
    let mut key = meta_key(KIND_SHARD, 1);
    key.put_u8(JOURNAL_MEMBERS);
    key.freeze()
}

/// The key that marks a format as in use. A broker that does not know the key refuses to open the shard.
pub(super) fn format(format: Format) -> Bytes {
    let mut key = meta_key(KIND_SHARD, 1);
    key.put_u8(format.number() - FORMAT_NUMBER_TO_KEY_OFFSET);
    key.freeze()
}

pub(super) fn partition(number: PartitionNumber) -> Bytes {
    let mut key = meta_key(KIND_PARTITION, NUMBER_LEN);
    key.put_u32(number);
    key.freeze()
}

pub(super) fn segment(number: PartitionNumber, start: Offset) -> Bytes {
    let mut key = meta_key(KIND_SEGMENT, NUMBER_LEN + OFFSET_LEN);
    key.put_u32(number);
    key.put_u64(start as u64);
    key.freeze()
}

pub(super) fn state(number: PartitionNumber, entry: &[u8]) -> Bytes {
    let mut key = meta_key(KIND_STATE, NUMBER_LEN + entry.len());
    key.put_u32(number);
    key.put_slice(entry);
    key.freeze()
}

/// The key with which a repair asks the next owner to skip offsets. It is state of a number that no partition gets, and so
/// needs no format.
pub(super) fn offset_skip() -> Bytes {
    state(RESERVED_PARTITION_NUMBER, b"skip")
}

/// The whole state of a partition. The caller's key follows the first [`STATE_PREFIX_LEN`] bytes.
pub(super) fn state_range(number: PartitionNumber) -> Range<Bytes> {
    let end = match number.checked_add(1) {
        Some(next) => state(next, &[]),
        None => meta_key(KIND_STATE + 1, 0).freeze(),
    };
    state(number, &[])..end
}

/// Bytes of a state's key before the caller's key: the prefix, the kind and the partition number.
pub(super) const STATE_PREFIX_LEN: usize = PREFIX_LEN + 1 + NUMBER_LEN;

/// All keys that opening a shard reads.
pub(super) fn header_range() -> Range<Bytes> {
    meta_key(KIND_SHARD, 0).freeze()..meta_key(KIND_STATE, 0).freeze()
}

pub(super) fn batch(prefix: SegmentPrefix, number: PartitionNumber, last_offset: Offset) -> Bytes {
    let mut key = BytesMut::with_capacity(BATCH_KEY_LEN);
    prefix.put(&mut key);
    key.put_u32(number);
    key.put_u64(last_offset as u64);
    key.freeze()
}

/// The batches of a partition whose last offsets are in a range.
pub(super) fn batch_range(prefix: SegmentPrefix, number: PartitionNumber, last_offsets: Range<Offset>) -> Range<Bytes> {
    batch(prefix, number, last_offsets.start)..batch(prefix, number, last_offsets.end)
}

pub(super) fn object(name: ObjectName) -> Bytes {
    // The id takes the place of an offset. It fits into an `i64`, because it starts with an epoch, which is a non-negative `i32`.
    batch(name.prefix, RESERVED_PARTITION_NUMBER, name.id.to_bits() as i64)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ShardKey {
    Shard,
    JournalMembers,
    Format(Format),
    Partition(PartitionNumber),
    Segment(PartitionNumber, Offset),
    State(PartitionNumber),
    Batch(SegmentPrefix, PartitionNumber, Offset),
    Object(ObjectName),
}

impl ShardKey {
    pub(super) fn parse(key: &[u8]) -> Option<Self> {
        let prefix = SegmentPrefix::parse(key)?;
        let suffix = &key[PREFIX_LEN..];
        if prefix.class == RetentionClass::META {
            return Self::parse_meta(suffix);
        }
        Some(match parse_number_and_offset(suffix)? {
            (RESERVED_PARTITION_NUMBER, id) => Self::Object(ObjectName { prefix, id: ObjectId::from_bits(id as u64) }),
            (number, last_offset) => Self::Batch(prefix, number, last_offset),
        })
    }

    /// Parses what follows the prefix in the key of a header or of state.
    fn parse_meta(suffix: &[u8]) -> Option<Self> {
        let (kind, rest) = suffix.split_first()?;
        match *kind {
            KIND_SHARD if rest.is_empty() => Some(Self::Shard),
            KIND_SHARD if *rest == [JOURNAL_MEMBERS] => Some(Self::JournalMembers),
            KIND_SHARD => {
                let format =
                    Format::ALL.iter().find(|format| *rest == [format.number() - FORMAT_NUMBER_TO_KEY_OFFSET])?;
                Some(Self::Format(*format))
            }
            KIND_PARTITION => Some(Self::Partition(u32::from_be_bytes(rest.try_into().ok()?))),
            KIND_SEGMENT => parse_number_and_offset(rest).map(|(number, start)| Self::Segment(number, start)),
            KIND_STATE => Some(Self::State(u32::from_be_bytes(*rest.first_chunk()?))),
            _ => None,
        }
    }
}

fn parse_number_and_offset(bytes: &[u8]) -> Option<(PartitionNumber, Offset)> {
    let (number, offset) = bytes.split_at_checked(NUMBER_LEN)?;
    let offset = i64::try_from(u64::from_be_bytes(offset.try_into().ok()?)).ok()?;
    Some((u32::from_be_bytes(number.try_into().ok()?), offset))
}

pub(super) struct SegmentPrefixExtractor;

impl PrefixExtractor for SegmentPrefixExtractor {
    /// The name is stored with every shard; another name would mean another key format.
    fn name(&self) -> &str {
        "lockgate-segment-1"
    }

    fn prefix_len(&self, target: &PrefixTarget) -> Option<usize> {
        let (PrefixTarget::Point(bytes) | PrefixTarget::Prefix(bytes)) = target;
        (bytes.len() >= PREFIX_LEN).then_some(PREFIX_LEN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(retention_ms: i64) -> PartitionOptions {
        PartitionOptions { retention_ms, ..lockgate_log::store::conformance::options(1) }
    }

    #[test]
    fn key_round_trip_and_unknown_keys_are_refused() {
        let prefix = SegmentPrefix { class: RetentionClass(5), time_span: 20_000 };
        for (key, parsed) in [
            (shard(), ShardKey::Shard),
            (journal_members(), ShardKey::JournalMembers),
            (format(Format::DataObjects), ShardKey::Format(Format::DataObjects)),
            (format(Format::PartitionMoves), ShardKey::Format(Format::PartitionMoves)),
            (format(Format::Mirrors), ShardKey::Format(Format::Mirrors)),
            (format(Format::ShareGroups), ShardKey::Format(Format::ShareGroups)),
            (partition(7), ShardKey::Partition(7)),
            (segment(7, 9), ShardKey::Segment(7, 9)),
            (state(7, b"p123"), ShardKey::State(7)),
            (batch(prefix, 7, 9), ShardKey::Batch(prefix, 7, 9)),
        ] {
            assert_eq!(ShardKey::parse(&key), Some(parsed));
            assert_eq!(SegmentPrefixExtractor.prefix_len(&PrefixTarget::Point(key.clone())), Some(PREFIX_LEN));
        }
        for wrong in [&b""[..], b"\0\0\0\0\0", b"\0\0\0\0\0\x09", b"\xff\0\0\0\0", b"\x05\0\0\0\0\0\0\0\x01"] {
            assert_eq!(ShardKey::parse(wrong), None, "{wrong:?}");
        }
        assert_eq!(ShardKey::parse(&[&batch(prefix, 7, 9)[..], b"x"].concat()), None);
    }

    /// Buckets contain these bytes: a change here loses data.
    #[test]
    fn key_format_never_changes() {
        let hex = |key: Bytes| key.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(hex(shard()), "000000000000");
        assert_eq!(hex(journal_members()), "00000000000001");
        assert_eq!(hex(format(Format::DataObjects)), "00000000000002");
        assert_eq!(hex(format(Format::PartitionMoves)), "00000000000003");
        assert_eq!(hex(format(Format::Mirrors)), "00000000000004");
        assert_eq!(hex(format(Format::ShareGroups)), "00000000000005");
        assert_eq!(hex(format(Format::StreamsGroups)), "00000000000006");
        assert_eq!(hex(format(Format::Backups)), "00000000000007");
        assert_eq!(hex(partition(258)), "00000000000100000102");
        assert_eq!(hex(segment(258, 3)), "000000000002000001020000000000000003");
        assert_eq!(hex(state(258, b"ab")), "000000000003000001026162");
        let prefix = SegmentPrefix { class: RetentionClass(5), time_span: 0x1_0000 };
        assert_eq!(hex(batch(prefix, 258, 3)), "0500010000000001020000000000000003");
        let name = ObjectName { prefix, id: ObjectId { epoch: 3, counter: 258 } };
        assert_eq!(hex(object(name)), "0500010000ffffffff0000000300000102");
    }

    #[test]
    fn ranges_contain_exactly_their_keys() {
        let prefix = SegmentPrefix { class: RetentionClass::COMPACTED, time_span: 0 };
        let range = batch_range(prefix, 7, 5..9);
        assert!(range.contains(&batch(prefix, 7, 5)) && range.contains(&batch(prefix, 7, 8)));
        assert!(!range.contains(&batch(prefix, 7, 9)) && !range.contains(&batch(prefix, 8, 5)));
        for key in [shard(), journal_members(), partition(u32::MAX), segment(u32::MAX, i64::MAX)] {
            assert!(header_range().contains(&key));
        }
        assert!(!header_range().contains(&state(0, b"")) && !header_range().contains(&batch(prefix, 0, 0)));
        for number in [0, 7, u32::MAX] {
            let range = state_range(number);
            assert!(range.contains(&state(number, b"\xff\xff")) && range.contains(&state(number, b"")));
        }
        assert!(!state_range(7).contains(&state(8, b"")));
        assert_eq!(state(7, b"abc")[STATE_PREFIX_LEN..], *b"abc");
    }

    #[test]
    fn retention_class_depends_on_retention_and_compaction() {
        let class = |retention_ms| RetentionClass::of(&options(retention_ms)).byte();
        assert_eq!(
            [0, 1, HOUR_MS, HOUR_MS + 1, 7 * DAY_MS, 8 * DAY_MS, -1, i64::MAX].map(class),
            [2, 2, 2, 3, 5, 6, 8, 8]
        );
        assert_eq!(RetentionClass::of(&PartitionOptions { compacted: true, ..options(1) }), RetentionClass::COMPACTED);
        assert!(!RetentionClass::META.has_time_spans() && !RetentionClass::COMPACTED.has_time_spans());
        assert!(RetentionClass(2).has_time_spans());
        assert_eq!(RetentionClass(5).time_span(3 * DAY_MS + 5), 3);
        assert_eq!(
            (
                RetentionClass::COMPACTED.time_span(i64::MAX),
                RetentionClass(2).time_span(-5),
                RetentionClass(2).time_span(i64::MAX)
            ),
            (0, 0, u32::MAX)
        );
        assert_eq!((RetentionClass::from_byte(13), RetentionClass::from_byte(14)), (Some(RetentionClass(13)), None));
    }

    /// Buckets contain these classes and time spans.
    #[test]
    fn format_5_has_shorter_time_spans() {
        let short: Vec<_> = (0..=13).map(|class| RetentionClass(class).with_short_time_spans().byte()).collect();
        assert_eq!(short, [0, 1, 2, 3, 9, 10, 11, 12, 13, 9, 10, 11, 12, 13]);
        let spans: Vec<_> = (2..=13).map(|class| RetentionClass(class).time_span(360 * DAY_MS)).collect();
        assert_eq!(spans, [51_840, 8_640, 2_160, 360, 72, 12, 2, 8_640, 8_640, 1_440, 180, 25]);
    }
}
