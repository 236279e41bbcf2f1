//! The records in batches (magic 2): validates those of clients, reads them, and builds the broker's own.
//!
//! Batches are not decoded and encoded with kafka-protocol: its `Record.headers` is a map and loses duplicate header
//! keys. Invalid bytes always return an error, and a length in them never decides how much memory is allocated.

use std::cell::RefCell;
use std::io::{self, Read};
use std::ops::ControlFlow;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use thiserror::Error;

use super::LogError;
use super::codec::{self, Codec, Decoder};
use super::header::{Attributes, BatchHeader, BatchHeaderError, HEADER_LEN, NO_PRODUCER, NO_TIMESTAMP, RecordBatches};

/// Size of the buffer for decompressed records in [`walk`].
const WALK_BUFFER_BYTES: usize = 64 * 1024;

/// A record that the broker writes itself. Without a value it is a tombstone.
#[derive(Clone, Debug)]
pub struct NewRecord {
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    /// The record's time (ms since 1970).
    pub timestamp: i64,
}

/// A record that was read from a batch.
#[derive(Clone, Debug)]
pub struct Record {
    pub offset: i64,
    pub timestamp: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
}

/// Why the records of a batch cannot be read.
#[derive(Debug, Error)]
pub enum RecordError {
    #[error("a record is truncated or has inconsistent lengths")]
    Malformed,
    #[error("the number of records does not match the batch header ({0})")]
    Count(i32),
    #[error("base offset {0} is out of range")]
    BaseOffset(i64),
    #[error("offset delta {0} of a record is out of order or outside its batch")]
    OffsetDelta(i32),
    #[error("compression codec is unknown")]
    UnknownCodec,
    #[error(transparent)]
    Header(#[from] BatchHeaderError),
    #[error("cannot decompress: {0}")]
    Decompress(#[from] io::Error),
}

impl From<RecordError> for LogError {
    fn from(error: RecordError) -> Self {
        LogError::Refused { code: ResponseError::CorruptMessage, message: error.to_string() }
    }
}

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
    thread_local! {
        static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    }
    match codec {
        Codec::None => walk_input(SliceInput { rest: records }, count, visit),
        compressed => {
            // The buffer is taken out during the walk, so that a visitor may call `walk` too.
            let mut buffer = BUFFER.take();
            buffer.resize(WALK_BUFFER_BYTES, 0);
            let decoder = Decoder::new(compressed, records)?;
            let input = StreamInput { reader: decoder, buffer: &mut buffer, position: 0, filled: 0 };
            let walked = walk_input(input, count, visit);
            BUFFER.replace(buffer);
            walked
        }
    }
}

/// Reads bytes once, in order.
trait ByteCursor {
    fn byte(&mut self) -> Result<u8, RecordError>;
    fn skip(&mut self, len: usize) -> Result<(), RecordError>;

    #[inline]
    fn varint(&mut self) -> Result<i32, RecordError> {
        varint(|| self.byte())
    }

    /// Skips a length and that number of bytes; false if the length is -1.
    #[inline]
    fn nullable_bytes(&mut self) -> Result<bool, RecordError> {
        match self.varint()? {
            -1 => Ok(false),
            len => {
                self.skip(usize::try_from(len).map_err(|_| RecordError::Malformed)?)?;
                Ok(true)
            }
        }
    }

    /// Reads a record after its length.
    #[inline]
    fn body(&mut self) -> Result<RecordHead, RecordError> {
        self.byte()?; // attributes, unused
        let timestamp_delta = varlong(|| self.byte())?;
        let offset_delta = self.varint()?;
        let has_key = self.nullable_bytes()?;
        self.nullable_bytes()?;
        let headers = self.varint()?;
        if headers < 0 {
            return Err(RecordError::Malformed);
        }
        for _ in 0..headers {
            if !self.nullable_bytes()? {
                return Err(RecordError::Malformed);
            }
            self.nullable_bytes()?;
        }
        Ok(RecordHead { timestamp_delta, offset_delta, has_key })
    }
}

/// A sequence of records.
trait RecordInput: ByteCursor {
    fn record(&mut self) -> Result<RecordHead, RecordError>;
    fn at_end(&mut self) -> Result<bool, RecordError>;
}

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
        let record = take_bytes(&mut self.rest, length)?.ok_or(RecordError::Malformed)?;
        parse_record(record)
    }

    fn at_end(&mut self) -> Result<bool, RecordError> {
        Ok(self.rest.is_empty())
    }
}

#[inline]
fn parse_record(record: &[u8]) -> Result<RecordHead, RecordError> {
    let mut fields = SliceInput { rest: record };
    let head = fields.body()?;
    if fields.rest.is_empty() { Ok(head) } else { Err(RecordError::Malformed) }
}

struct StreamInput<'a, R> {
    reader: R,
    buffer: &'a mut [u8],
    position: usize,
    filled: usize,
}

impl<R: Read> StreamInput<'_, R> {
    /// Whether there is at least one more byte.
    fn fill(&mut self) -> Result<bool, RecordError> {
        if self.position == self.filled {
            self.position = 0;
            self.filled = self.reader.read(self.buffer)?;
        }
        Ok(self.filled > 0)
    }
}

impl<R: Read> ByteCursor for StreamInput<'_, R> {
    #[inline]
    fn byte(&mut self) -> Result<u8, RecordError> {
        if !self.fill()? {
            return Err(RecordError::Malformed);
        }
        let byte = self.buffer[self.position];
        self.position += 1;
        Ok(byte)
    }

    fn skip(&mut self, mut len: usize) -> Result<(), RecordError> {
        while len > 0 {
            if !self.fill()? {
                return Err(RecordError::Malformed);
            }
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
        let left = usize::try_from(length).map_err(|_| RecordError::Malformed)?;
        let mut fields = RecordFields { input: self, left };
        let head = fields.body()?;
        if fields.left == 0 { Ok(head) } else { Err(RecordError::Malformed) }
    }

    fn at_end(&mut self) -> Result<bool, RecordError> {
        Ok(!self.fill()?)
    }
}

/// An input limited to the rest of the current record.
struct RecordFields<'i, I> {
    input: &'i mut I,
    left: usize,
}

impl<I: RecordInput> ByteCursor for RecordFields<'_, I> {
    #[inline]
    fn byte(&mut self) -> Result<u8, RecordError> {
        self.left = self.left.checked_sub(1).ok_or(RecordError::Malformed)?;
        self.input.byte()
    }

    #[inline]
    fn skip(&mut self, len: usize) -> Result<(), RecordError> {
        self.left = self.left.checked_sub(len).ok_or(RecordError::Malformed)?;
        self.input.skip(len)
    }
}

fn walk_input<I: RecordInput>(
    mut input: I,
    count: i32,
    mut visit: impl FnMut(RecordHead) -> ControlFlow<()>,
) -> Result<(), RecordError> {
    for _ in 0..count {
        if visit(input.record()?).is_break() {
            return Ok(());
        }
    }
    if input.at_end()? { Ok(()) } else { Err(RecordError::Count(count)) }
}

/// A zigzag varint of at most five bytes.
#[inline]
pub(super) fn varint(mut byte: impl FnMut() -> Result<u8, RecordError>) -> Result<i32, RecordError> {
    let first = byte()?;
    let mut value = u32::from(first & 0x7f);
    if first >= 0x80 {
        for shift in [7, 14, 21, 28] {
            let next = byte()?;
            value |= u32::from(next & 0x7f) << shift;
            if next < 0x80 {
                return if shift == 28 && next > 0x0f { Err(RecordError::Malformed) } else { Ok(zigzag(value)) };
            }
        }
        return Err(RecordError::Malformed);
    }
    Ok(zigzag(value))
}

fn zigzag(value: u32) -> i32 {
    (value >> 1) as i32 ^ -((value & 1) as i32)
}

/// A zigzag varint of at most ten bytes.
#[inline]
fn varlong(mut byte: impl FnMut() -> Result<u8, RecordError>) -> Result<i64, RecordError> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let next = byte()?;
        value |= u64::from(next & 0x7f) << shift;
        if next < 0x80 {
            if shift == 63 && next > 1 {
                return Err(RecordError::Malformed);
            }
            return Ok((value >> 1) as i64 ^ -((value & 1) as i64));
        }
    }
    Err(RecordError::Malformed)
}

/// A record that borrows from uncompressed bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordView<'a> {
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// The encoded headers with their number.
    pub headers: &'a [u8],
}

impl<'a> RecordView<'a> {
    /// Names and values of the headers.
    pub fn each_header(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        let mut rest = self.headers;
        let count = take_varint(&mut rest).unwrap_or(0);
        let mut field = move || take_varint(&mut rest).and_then(|len| take_bytes(&mut rest, len)).ok();
        (0..count).map_while(move |_| Some((field()??, field()?)))
    }

    /// The value of the last header with this name.
    pub fn header(&self, name: &str) -> Option<&'a [u8]> {
        self.each_header().filter(|(own, _)| *own == name.as_bytes()).last()?.1
    }

    /// Takes one record off the front of `rest`.
    fn take(rest: &mut &'a [u8]) -> Result<Self, RecordError> {
        let length = take_varint(rest)?;
        let mut fields = take_bytes(rest, length)?.ok_or(RecordError::Malformed)?;
        // This validates the headers, which are not decoded.
        parse_record(fields)?;
        take_byte(&mut fields)?;
        let timestamp_delta = varlong(|| take_byte(&mut fields))?;
        let offset_delta = take_varint(&mut fields)?;
        let len = take_varint(&mut fields)?;
        let key = take_bytes(&mut fields, len)?;
        let len = take_varint(&mut fields)?;
        let value = take_bytes(&mut fields, len)?;
        Ok(Self { timestamp_delta, offset_delta, key, value, headers: fields })
    }
}

#[inline]
fn take_byte(rest: &mut &[u8]) -> Result<u8, RecordError> {
    let (&byte, tail) = rest.split_first().ok_or(RecordError::Malformed)?;
    *rest = tail;
    Ok(byte)
}

fn take_varint(rest: &mut &[u8]) -> Result<i32, RecordError> {
    varint(|| take_byte(rest))
}

#[inline]
fn take_bytes<'a>(rest: &mut &'a [u8], len: i32) -> Result<Option<&'a [u8]>, RecordError> {
    if len == -1 {
        return Ok(None);
    }
    let len = usize::try_from(len).map_err(|_| RecordError::Malformed)?;
    let (bytes, tail) = rest.split_at_checked(len).ok_or(RecordError::Malformed)?;
    *rest = tail;
    Ok(Some(bytes))
}

/// Reads exactly `count` records from uncompressed bytes.
pub fn views(plain: &[u8], count: i32) -> impl Iterator<Item = Result<RecordView<'_>, RecordError>> {
    let mut rest = plain;
    let mut seen = 0;
    let mut failed = false;
    std::iter::from_fn(move || {
        if failed || (seen >= count && rest.is_empty()) {
            return None;
        }
        let record =
            if seen >= count || rest.is_empty() { Err(RecordError::Count(count)) } else { RecordView::take(&mut rest) };
        seen = seen.saturating_add(1);
        failed = record.is_err();
        Some(record)
    })
}

/// The uncompressed records of a batch. Compressed ones are decompressed into `buffer`.
pub fn plain<'a>(header: &BatchHeader, batch: &'a [u8], buffer: &'a mut Vec<u8>) -> Result<&'a [u8], RecordError> {
    let records = batch.get(HEADER_LEN..).unwrap_or_default();
    match header.attributes.codec().ok_or(RecordError::UnknownCodec)? {
        Codec::None => Ok(records),
        _ if records.is_empty() => Ok(records),
        compressed => {
            codec::decompress(compressed, records, buffer)?;
            Ok(buffer)
        }
    }
}

/// Reads the records of consecutive whole batches, without control batches.
pub fn read_records(batches: Bytes) -> Result<Vec<Record>, LogError> {
    let mut records = Vec::new();
    for batch in RecordBatches::new(&batches) {
        let (header, batch) = batch.map_err(RecordError::from)?;
        if !header.attributes.control() {
            records.extend(read_batch(&header, &batches.slice_ref(batch))?);
        }
    }
    Ok(records)
}

/// Reads the records of one whole batch.
pub(super) fn read_batch(header: &BatchHeader, batch: &Bytes) -> Result<Vec<Record>, RecordError> {
    let mut buffer = Vec::new();
    let compressed = header.attributes.codec() != Some(Codec::None);
    let owner = if compressed {
        plain(header, batch, &mut buffer)?;
        Bytes::from(buffer)
    } else {
        batch.slice(HEADER_LEN..)
    };
    let record = |view: RecordView<'_>| Record {
        offset: header.offset(view.offset_delta),
        timestamp: header.timestamp(view.timestamp_delta),
        key: view.key.map(|key| owner.slice_ref(key)),
        value: view.value.map(|value| owner.slice_ref(value)),
    };
    views(&owner, header.count).map(|view| view.map(record)).collect()
}

/// Appends an encoded record to `out`.
pub fn encode(out: &mut Vec<u8>, record: &RecordView<'_>) {
    let body = 1
        + varlong_len(record.timestamp_delta)
        + varlong_len(i64::from(record.offset_delta))
        + nullable_len(record.key)
        + nullable_len(record.value)
        + record.headers.len();
    put_varlong(out, body as i64);
    out.push(0);
    put_varlong(out, record.timestamp_delta);
    put_varlong(out, i64::from(record.offset_delta));
    put_nullable(out, record.key);
    put_nullable(out, record.value);
    out.extend_from_slice(record.headers);
}

fn nullable_len(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(1, |bytes| varlong_len(bytes.len() as i64) + bytes.len())
}

pub(super) fn put_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_varlong(out, bytes.map_or(-1, |bytes| bytes.len() as i64));
    out.extend_from_slice(bytes.unwrap_or_default());
}

fn varlong_len(value: i64) -> usize {
    let zigzag = ((value << 1) ^ (value >> 63)) as u64;
    (64 - (zigzag | 1).leading_zeros() as usize).div_ceil(7)
}

/// Appends a zigzag varlong. It also serves for varints, which have the same encoding.
pub(super) fn put_varlong(out: &mut Vec<u8>, value: i64) {
    let mut zigzag = ((value << 1) ^ (value >> 63)) as u64;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

/// Builds an uncompressed batch with base offset 0 and leader epoch -1.
pub fn build_batch(records: &[NewRecord]) -> (BatchHeader, Vec<u8>) {
    let base_timestamp = records.first().map_or(NO_TIMESTAMP, |record| record.timestamp);
    let mut body = Vec::new();
    for (index, record) in records.iter().enumerate() {
        let view = RecordView {
            timestamp_delta: record.timestamp.wrapping_sub(base_timestamp),
            offset_delta: index as i32,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &[0],
        };
        encode(&mut body, &view);
    }
    let mut header = BatchHeader {
        base_offset: 0,
        batch_length: 0,
        leader_epoch: -1,
        crc: 0,
        attributes: Attributes::new(Codec::None, false),
        last_offset_delta: records.len() as i32 - 1,
        base_timestamp,
        max_timestamp: records.iter().map(|record| record.timestamp).max().unwrap_or(NO_TIMESTAMP),
        producer_id: NO_PRODUCER,
        producer_epoch: -1,
        base_sequence: -1,
        count: records.len() as i32,
    };
    header.seal(&body);
    (header, body)
}
