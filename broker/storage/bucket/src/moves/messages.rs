//! The messages with which partitions move between shards, and their encoding.
//!
//! Numbers are big-endian. A message begins with its kind. Lists and byte strings begin with their length (4), and an optional
//! value with 0 or 1. A new kind or field may be sent only when all brokers support it.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use lockgate_log::store::{Offset, PartitionId};
use uuid::Uuid;

use super::super::keys::{PREFIX_LEN, PartitionNumber, SegmentPrefix};
use super::super::partition::BucketSegment;
use super::super::rows::{SEGMENT_ROW_V2_LEN, SegmentHome, SegmentRow, StateRow};
use super::MoveNumber;
use crate::limits::MAX_SHARD_REQUEST_PARTITIONS;

const KIND_EXPORT: u8 = 1;
const KIND_READ: u8 = 2;
const KIND_LOANS: u8 = 3;
const KIND_DAMAGE: u8 = 4;
/// The bytes that each entry of [`LentRows`] needs besides its value: an offset (8) and a length (4).
pub(super) const ROW_OVERHEAD_BYTES: usize = 12;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Request {
    /// Asks the old shard for the next page of each partition.
    Export(Vec<ExportRequest>),
    /// Asks the old shard for batches of a loan.
    Read(LoanRead),
    /// Asks from which offset the shard needs these loans.
    Loans(Vec<Loan>),
    /// Asks which of these partitions could not be exported.
    Damage(Vec<PartitionId>),
}

/// The response to a [`Request`]. Its lists have the order of the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Response {
    Export(Vec<Result<ExportPage, String>>),
    Read(LentRows),
    /// The first needed offset of each loan, or `None` if the shard cannot tell.
    Loans(Vec<Option<Offset>>),
    /// The damaged partitions, each with the reason.
    Damage(Vec<(PartitionId, Bytes)>),
}

/// Asks for the next page of a sealed partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ExportRequest {
    pub(super) id: PartitionId,
    pub(super) number: MoveNumber,
    pub(super) target: u32,
    /// The offset from which the segments are wanted.
    pub(super) segments_from: Offset,
    /// The key from which the state is wanted.
    pub(super) state_from: Bytes,
}

/// One page of a sealed partition's rows. The state follows only after the last segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ExportPage {
    pub(super) log_start: Offset,
    pub(super) end: Offset,
    pub(super) segments: Vec<BucketSegment>,
    pub(super) state: Vec<(Bytes, StateRow)>,
    pub(super) is_last: bool,
}

/// Asks for a range of a loan's batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LoanRead {
    pub(super) id: PartitionId,
    /// The number under which the old shard stores the partition.
    pub(super) number: PartitionNumber,
    pub(super) prefix: SegmentPrefix,
    /// The range in which the last offsets of the wanted batches lie.
    pub(super) offsets: Range<Offset>,
    /// The limit for the size of the batches, including those of which only a pointer is sent. The first one may be larger.
    pub(super) max_bytes: u32,
}

/// The response to a [`LoanRead`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LentRows {
    /// The last offset of each batch, and the batch or a pointer to its place in the bucket.
    pub(super) rows: Vec<(Offset, Bytes)>,
    /// It is 0 if the range has no more.
    pub(super) next_batch_len: u32,
}

/// Identifies a loan: its partition, the place of its batches, and the move that has left them there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Loan {
    pub(super) id: PartitionId,
    pub(super) home: SegmentHome,
    pub(super) sealing_move: MoveNumber,
}

impl Request {
    pub(super) fn encode(&self) -> Bytes {
        match self {
            Self::Export(requests) => encode(KIND_EXPORT, requests),
            Self::Read(read) => encode(KIND_READ, read),
            Self::Loans(loans) => encode(KIND_LOANS, loans),
            Self::Damage(ids) => encode(KIND_DAMAGE, ids),
        }
    }

    /// Decodes a request. Returns `None` if it is invalid, or names too many partitions.
    pub(super) fn decode(mut input: Bytes) -> Option<Self> {
        let request = match input.try_get_u8().ok()? {
            KIND_EXPORT => Self::Export(Field::read(&mut input)?),
            KIND_READ => Self::Read(Field::read(&mut input)?),
            KIND_LOANS => Self::Loans(Field::read(&mut input)?),
            KIND_DAMAGE => Self::Damage(Field::read(&mut input)?),
            _ => return None,
        };

        let partitions = match &request {
            Self::Export(requests) => requests.len(),
            Self::Read(_) => 1,
            Self::Loans(loans) => loans.len(),
            Self::Damage(ids) => ids.len(),
        };
        let is_valid = input.is_empty() && partitions <= MAX_SHARD_REQUEST_PARTITIONS;
        is_valid.then_some(request)
    }
}

impl Response {
    pub(super) fn encode(&self) -> Bytes {
        match self {
            Self::Export(pages) => encode(KIND_EXPORT, pages),
            Self::Read(rows) => encode(KIND_READ, rows),
            Self::Loans(needed) => encode(KIND_LOANS, needed),
            Self::Damage(damaged) => encode(KIND_DAMAGE, damaged),
        }
    }

    pub(super) fn decode(mut input: Bytes) -> Option<Self> {
        let response = match input.try_get_u8().ok()? {
            KIND_EXPORT => Self::Export(Field::read(&mut input)?),
            KIND_READ => Self::Read(Field::read(&mut input)?),
            KIND_LOANS => Self::Loans(Field::read(&mut input)?),
            KIND_DAMAGE => Self::Damage(Field::read(&mut input)?),
            _ => return None,
        };
        input.is_empty().then_some(response)
    }
}

fn encode(kind: u8, body: &impl Field) -> Bytes {
    let mut output = BytesMut::new();
    output.put_u8(kind);
    body.write(&mut output);
    output.freeze()
}

/// Checks that any bytes are refused, or are exactly the encoding of a message.
pub fn fuzz_shard_messages(input: &[u8]) {
    let input = Bytes::copy_from_slice(input);
    if let Some(request) = Request::decode(input.clone()) {
        assert_eq!(request.encode(), input);
    }
    if let Some(response) = Response::decode(input.clone()) {
        assert_eq!(response.encode(), input);
    }
}

trait Field: Sized {
    fn write(&self, output: &mut BytesMut);
    /// Consumes the field from the start of `input`. Returns `None` if it is incomplete or invalid.
    fn read(input: &mut Bytes) -> Option<Self>;
}

/// Encodes a struct as its fields, in this order.
macro_rules! fields {
    ($($name:ty { $($field:ident),+ })+) => {$(
        impl Field for $name {
            fn write(&self, output: &mut BytesMut) {
                $(self.$field.write(output);)+
            }

            fn read(input: &mut Bytes) -> Option<Self> {
                Some(Self { $($field: Field::read(input)?),+ })
            }
        }
    )+};
}

fields! {
    ExportRequest { id, number, target, segments_from, state_from }
    ExportPage { log_start, end, segments, state, is_last }
    LoanRead { id, number, prefix, offsets, max_bytes }
    LentRows { rows, next_batch_len }
    Loan { id, home, sealing_move }
    SegmentHome { shard, number }
    BucketSegment { start, row }
    StateRow { end, value }
    Range<Offset> { start, end }
}

fn take_bytes(input: &mut Bytes, len: usize) -> Option<Bytes> {
    if len <= input.len() { Some(input.split_to(len)) } else { None }
}

impl Field for bool {
    fn write(&self, output: &mut BytesMut) {
        output.put_u8((*self).into());
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        match input.try_get_u8().ok()? {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }
}

impl Field for u32 {
    fn write(&self, output: &mut BytesMut) {
        output.put_u32(*self);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        input.try_get_u32().ok()
    }
}

impl Field for Offset {
    fn write(&self, output: &mut BytesMut) {
        output.put_i64(*self);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        input.try_get_i64().ok().filter(|offset| *offset >= 0)
    }
}

impl Field for Bytes {
    fn write(&self, output: &mut BytesMut) {
        output.put_u32(self.len() as u32);
        output.put_slice(self);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        let len = u32::read(input)?;
        take_bytes(input, len as usize)
    }
}

impl Field for PartitionId {
    fn write(&self, output: &mut BytesMut) {
        output.put_u128(self.topic.as_u128());
        output.put_i32(self.index);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        Some(Self { topic: Uuid::from_u128(input.try_get_u128().ok()?), index: input.try_get_i32().ok()? })
    }
}

impl Field for SegmentPrefix {
    fn write(&self, output: &mut BytesMut) {
        output.put_slice(&self.to_bytes());
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        Self::parse(&take_bytes(input, PREFIX_LEN)?)
    }
}

impl Field for SegmentRow {
    fn write(&self, output: &mut BytesMut) {
        output.put_slice(&self.encode_version_2());
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        Self::decode(&take_bytes(input, SEGMENT_ROW_V2_LEN)?)
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn write(&self, output: &mut BytesMut) {
        let (first, second) = self;
        first.write(output);
        second.write(output);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        Some((A::read(input)?, B::read(input)?))
    }
}

impl<T: Field> Field for Vec<T> {
    fn write(&self, output: &mut BytesMut) {
        output.put_u32(self.len() as u32);
        for item in self {
            item.write(output);
        }
    }

    /// Memory grows with the items that are there, not with the length that the input claims.
    fn read(input: &mut Bytes) -> Option<Self> {
        let mut items = Vec::new();
        for _ in 0..u32::read(input)? {
            items.push(T::read(input)?);
        }
        Some(items)
    }
}

impl<T: Field> Field for Option<T> {
    fn write(&self, output: &mut BytesMut) {
        self.is_some().write(output);
        if let Some(value) = self {
            value.write(output);
        }
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        let has_value = bool::read(input)?;
        let field = if has_value { Some(T::read(input)?) } else { None };
        Some(field)
    }
}

impl<T: Field> Field for Result<T, String> {
    fn write(&self, output: &mut BytesMut) {
        self.is_ok().write(output);
        match self {
            Ok(value) => value.write(output),
            Err(reason) => Bytes::from(reason.clone()).write(output),
        }
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        let is_ok = bool::read(input)?;
        let field = if is_ok {
            Ok(T::read(input)?)
        } else {
            let reason = Bytes::read(input)?;
            Err(String::from_utf8(reason.into()).ok()?)
        };
        Some(field)
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;
    use rand::rngs::StdRng;

    use super::*;
    use crate::keys::RetentionClass;
    use crate::rows::Compacted;

    struct Any(StdRng);

    impl Any {
        fn list<T>(&mut self, item: impl Fn(&mut Self) -> T) -> Vec<T> {
            (0..self.0.random_range(0..4)).map(|_| item(self)).collect()
        }

        fn bytes(&mut self) -> Bytes {
            self.list(|any| any.0.random::<u8>()).into()
        }

        fn offset(&mut self) -> Offset {
            self.0.random_range(0..=Offset::MAX)
        }

        fn id(&mut self) -> PartitionId {
            PartitionId { topic: Uuid::from_u128(self.0.random()), index: self.0.random() }
        }

        fn home(&mut self) -> SegmentHome {
            SegmentHome { shard: self.0.random(), number: self.0.random() }
        }

        fn prefix(&mut self) -> SegmentPrefix {
            let class = RetentionClass::from_byte(self.0.random_range(1..=13)).expect("a class");
            SegmentPrefix { class, time_span: self.0.random() }
        }

        fn segment(&mut self) -> BucketSegment {
            let row = SegmentRow {
                prefix: self.prefix(),
                end: self.offset(),
                bytes: self.0.random(),
                max_timestamp: self.0.random(),
                first_append_ms: self.0.random(),
                compacted: [Compacted::Unknown, Compacted::Never, Compacted::Yes][self.0.random_range(0..3)],
                home: self.list(Self::home).pop(),
            };
            BucketSegment { start: self.offset(), row }
        }

        fn page(&mut self) -> Result<ExportPage, String> {
            let page = ExportPage {
                log_start: self.offset(),
                end: self.offset(),
                segments: self.list(Self::segment),
                state: self.list(|any| (any.bytes(), StateRow { end: any.offset(), value: any.bytes() })),
                is_last: self.0.random(),
            };
            if self.0.random_bool(0.8) { Ok(page) } else { Err(format!("reason {}", page.end)) }
        }

        fn request(&mut self) -> Request {
            match self.0.random_range(0..4) {
                0 => Request::Export(self.list(|any| ExportRequest {
                    id: any.id(),
                    number: any.0.random(),
                    target: any.0.random(),
                    segments_from: any.offset(),
                    state_from: any.bytes(),
                })),
                1 => Request::Read(LoanRead {
                    id: self.id(),
                    number: self.0.random(),
                    prefix: self.prefix(),
                    offsets: self.offset()..self.offset(),
                    max_bytes: self.0.random(),
                }),
                2 => Request::Damage(self.list(Self::id)),
                _ => Request::Loans(self.list(|any| Loan {
                    id: any.id(),
                    home: any.home(),
                    sealing_move: any.0.random(),
                })),
            }
        }

        fn response(&mut self) -> Response {
            match self.0.random_range(0..4) {
                0 => Response::Export(self.list(Self::page)),
                1 => Response::Read(LentRows {
                    rows: self.list(|any| (any.offset(), any.bytes())),
                    next_batch_len: self.0.random(),
                }),
                2 => Response::Damage(self.list(|any| (any.id(), any.bytes()))),
                _ => Response::Loans(self.list(|any| any.list(Self::offset).pop())),
            }
        }
    }

    #[test]
    fn messages_round_trip_and_damaged_ones_are_refused() {
        let mut any = Any(lockgate_seed::rng(1));
        for _ in 0..2_000 {
            let request = any.request();
            let response = any.response();
            let encoded = [request.encode(), response.encode()];
            assert_eq!(Request::decode(encoded[0].clone()), Some(request));
            assert_eq!(Response::decode(encoded[1].clone()), Some(response));
            let mut cut = |message: &Bytes| message.slice(..any.0.random_range(0..message.len()));
            assert_eq!((Request::decode(cut(&encoded[0])), Response::decode(cut(&encoded[1]))), (None, None));
            for message in encoded {
                let mut changed = message.to_vec();
                let at = any.0.random_range(0..message.len());
                changed[at] ^= 1 << any.0.random_range(0..8);
                fuzz_shard_messages(&changed);
                fuzz_shard_messages(&[&message[..], b"x"].concat());
            }
        }
    }

    #[test]
    fn request_with_too_many_partitions_is_refused() {
        let mut any = Any(lockgate_seed::rng(1));
        let loan = Loan { id: any.id(), home: any.home(), sealing_move: 1 };
        let decodes = |count| Request::decode(Request::Loans(vec![loan; count]).encode()).is_some();
        assert!(decodes(MAX_SHARD_REQUEST_PARTITIONS) && !decodes(MAX_SHARD_REQUEST_PARTITIONS + 1));
    }
}
