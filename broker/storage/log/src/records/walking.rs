//! Walks through the records of a batch and checks their structure, without keeping them in memory.
//!
//! A record consists of its length and these fields. Lengths, deltas and the count are varints.
//!
//! ```text
//! attributes | timestamp delta | offset delta | key | value | header count | (name | value) of each header
//! ```
//!
//! The work has three layers:
//!
//! 1. [`walk_input`] counts the records, and passes each one to the visitor.
//! 2. A [`RecordInput`] reads a record's length, and makes a cursor that ends where the record ends.
//! 3. [`ByteCursor::body`] parses the fields from that cursor.
//!
//! | records | input | cursor for one record |
//! | --- | --- | --- |
//! | uncompressed | [`SliceInput`] | another [`SliceInput`] |
//! | compressed | [`StreamInput`] | [`RecordFields`] |

use std::cell::RefCell;
use std::io::Read;
use std::ops::ControlFlow;

use super::RecordError;
use super::encoding::{take_byte, take_bytes, varint, varlong};
use crate::codec::{Codec, Decoder};

const WALK_BUFFER_BYTES: usize = 64 * 1024;

/// The fields of a record that validation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHead {
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub has_key: bool,
}

/// Visits exactly `count` records without keeping them in memory. When the visitor breaks, the rest is not checked.
pub fn walk(
    codec: Codec,
    records: &[u8],
    count: i32,
    visit: impl FnMut(RecordHead) -> ControlFlow<()>,
) -> Result<(), RecordError> {
    walk_within(codec, records, count, usize::MAX, visit)
}

fn walk_within(
    codec: Codec,
    records: &[u8],
    count: i32,
    max_bytes: usize,
    visit: impl FnMut(RecordHead) -> ControlFlow<()>,
) -> Result<(), RecordError> {
    match codec {
        Codec::None => walk_input(SliceInput { rest: records }, count, visit),
        _ => walk_compressed(codec, records, count, max_bytes, visit),
    }
}

/// Decompresses the records piece by piece, into a buffer that the thread reuses.
fn walk_compressed(
    codec: Codec,
    records: &[u8],
    count: i32,
    max_bytes: usize,
    visit: impl FnMut(RecordHead) -> ControlFlow<()>,
) -> Result<(), RecordError> {
    thread_local! {
        static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    }

    // The buffer is taken out during the walk, so that a visitor may call `walk` too.
    let mut buffer = BUFFER.take();
    buffer.resize(WALK_BUFFER_BYTES, 0);

    let decoder = Decoder::new(codec, records)?.limited_to(max_bytes);
    let input = StreamInput { reader: decoder, buffer: &mut buffer, position: 0, filled: 0 };
    let result = walk_input(input, count, visit);

    BUFFER.replace(buffer);
    result
}

/// Walks like [`walk`], but stops at the first error of `check`, and returns that error. It also fails if the records
/// decompress to more than `max_bytes`.
pub(crate) fn try_walk(
    codec: Codec,
    records: &[u8],
    count: i32,
    max_bytes: usize,
    mut check: impl FnMut(RecordHead) -> Result<(), RecordError>,
) -> Result<(), RecordError> {
    let mut check_result = Ok(());
    walk_within(codec, records, count, max_bytes, |record| match check(record) {
        Ok(()) => ControlFlow::Continue(()),
        Err(error) => {
            check_result = Err(error);
            ControlFlow::Break(())
        }
    })?;
    check_result
}

/// Reads bytes once, in order. Reading beyond their end fails with `Malformed`.
trait ByteCursor {
    fn byte(&mut self) -> Result<u8, RecordError>;
    fn skip(&mut self, len: usize) -> Result<(), RecordError>;

    #[inline]
    fn varint(&mut self) -> Result<i32, RecordError> {
        varint(|| self.byte())
    }

    /// Skips a field of bytes with its length. Returns false if the field is null.
    #[inline]
    fn skip_nullable_bytes(&mut self) -> Result<bool, RecordError> {
        match self.varint()? {
            -1 => Ok(false),
            len => {
                let len = usize::try_from(len).map_err(|_| RecordError::Malformed)?;
                self.skip(len)?;
                Ok(true)
            }
        }
    }

    /// Reads all fields of a record. The length that precedes them has been read already.
    #[inline]
    fn body(&mut self) -> Result<RecordHead, RecordError> {
        self.byte()?; // attributes, unused
        let timestamp_delta = varlong(|| self.byte())?;
        let offset_delta = self.varint()?;
        let has_key = self.skip_nullable_bytes()?;
        self.skip_nullable_bytes()?; // value
        self.skip_headers()?;
        Ok(RecordHead { timestamp_delta, offset_delta, has_key })
    }

    /// Skips a record's headers. A header's value may be null, but not its name.
    #[inline]
    fn skip_headers(&mut self) -> Result<(), RecordError> {
        let header_count = self.varint()?;
        if header_count < 0 {
            return Err(RecordError::Malformed);
        }
        for _ in 0..header_count {
            let has_name = self.skip_nullable_bytes()?;
            if !has_name {
                return Err(RecordError::Malformed);
            }
            self.skip_nullable_bytes()?; // value
        }
        Ok(())
    }
}

/// A sequence of records.
trait RecordInput: ByteCursor {
    /// Reads the next record, and checks that its fields have exactly the length that it declares.
    fn record(&mut self) -> Result<RecordHead, RecordError>;

    /// Whether no bytes are left. A stream may have to refill its buffer to find out.
    fn at_end(&mut self) -> Result<bool, RecordError>;
}

/// Uncompressed records.
struct SliceInput<'a> {
    rest: &'a [u8],
}

impl ByteCursor for SliceInput<'_> {
    #[inline]
    fn byte(&mut self) -> Result<u8, RecordError> {
        take_byte(&mut self.rest)
    }

    #[inline]
    fn skip(&mut self, len: usize) -> Result<(), RecordError> {
        self.rest = self.rest.get(len..).ok_or(RecordError::Malformed)?;
        Ok(())
    }
}

impl RecordInput for SliceInput<'_> {
    /// The fast path of uncompressed batches: it reads a slice that is exactly the record.
    #[inline]
    fn record(&mut self) -> Result<RecordHead, RecordError> {
        let length = self.varint()?;
        let nullable_record = take_bytes(&mut self.rest, length)?;
        let record = nullable_record.ok_or(RecordError::Malformed)?;
        parse_record(record)
    }

    fn at_end(&mut self) -> Result<bool, RecordError> {
        Ok(self.rest.is_empty())
    }
}

/// Validates exactly one record, without its length.
#[inline]
pub(super) fn parse_record(record: &[u8]) -> Result<RecordHead, RecordError> {
    let mut fields = SliceInput { rest: record };
    let head = fields.body()?;
    if fields.rest.is_empty() { Ok(head) } else { Err(RecordError::Malformed) }
}

/// Records that are decompressed into a buffer, one part at a time.
struct StreamInput<'a, R> {
    reader: R,
    buffer: &'a mut [u8],
    /// The unread bytes are `buffer[position..filled]`.
    position: usize,
    filled: usize,
}

impl<R: Read> StreamInput<'_, R> {
    /// Refills the buffer if it is used up. Returns whether there is at least one more byte.
    fn fill(&mut self) -> Result<bool, RecordError> {
        if self.position == self.filled {
            self.position = 0;
            self.filled = self.reader.read(self.buffer)?;
        }
        Ok(self.filled > 0)
    }

    /// Makes sure that the buffer has an unread byte. Fails at the end of the stream.
    #[inline]
    fn require_byte(&mut self) -> Result<(), RecordError> {
        let has_bytes = self.fill()?;
        if has_bytes { Ok(()) } else { Err(RecordError::Malformed) }
    }
}

impl<R: Read> ByteCursor for StreamInput<'_, R> {
    #[inline]
    fn byte(&mut self) -> Result<u8, RecordError> {
        self.require_byte()?;
        let byte = self.buffer[self.position];
        self.position += 1;
        Ok(byte)
    }

    fn skip(&mut self, mut len: usize) -> Result<(), RecordError> {
        while len > 0 {
            self.require_byte()?;
            let step = len.min(self.filled - self.position);
            self.position += step;
            len -= step;
        }
        Ok(())
    }
}

impl<R: Read> RecordInput for StreamInput<'_, R> {
    fn record(&mut self) -> Result<RecordHead, RecordError> {
        let length = self.varint()?;
        let record_len = usize::try_from(length).map_err(|_| RecordError::Malformed)?;
        let mut fields = RecordFields { input: self, unread_len: record_len };
        let head = fields.body()?;
        if fields.unread_len == 0 { Ok(head) } else { Err(RecordError::Malformed) }
    }

    fn at_end(&mut self) -> Result<bool, RecordError> {
        let has_bytes = self.fill()?;
        Ok(!has_bytes)
    }
}

/// An input limited to the rest of the current record.
struct RecordFields<'i, I> {
    input: &'i mut I,
    unread_len: usize,
}

impl<I: RecordInput> ByteCursor for RecordFields<'_, I> {
    #[inline]
    fn byte(&mut self) -> Result<u8, RecordError> {
        self.unread_len = self.unread_len.checked_sub(1).ok_or(RecordError::Malformed)?;
        self.input.byte()
    }

    #[inline]
    fn skip(&mut self, len: usize) -> Result<(), RecordError> {
        self.unread_len = self.unread_len.checked_sub(len).ok_or(RecordError::Malformed)?;
        self.input.skip(len)
    }
}

/// Visits `count` records, and checks that no bytes follow them.
fn walk_input<I: RecordInput>(
    mut input: I,
    count: i32,
    mut visit: impl FnMut(RecordHead) -> ControlFlow<()>,
) -> Result<(), RecordError> {
    for _ in 0..count {
        let record = input.record()?;
        if visit(record).is_break() {
            return Ok(());
        }
    }
    if input.at_end()? { Ok(()) } else { Err(RecordError::Count(count)) }
}
