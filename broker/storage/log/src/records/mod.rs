//! The records in batches (magic 2): validates those of clients, reads them, and builds the broker's own.
//!
//! Batches are not decoded and encoded with kafka-protocol: its `Record.headers` is a map and loses duplicate header
//! keys. Invalid bytes always return an error, and a length in them never decides how much memory is allocated.

mod encoding;
mod walking;

use std::io;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use lockgate_common::varint::{put_signed, signed_len};
use thiserror::Error;

use self::encoding::{nullable_len, take_byte, take_nullable, take_varint, varlong};
pub(crate) use self::encoding::{put_nullable, varint};
use self::walking::parse_record;
pub(crate) use self::walking::try_walk;
pub use self::walking::{RecordHead, walk};
use super::LogError;
use super::codec::{self, Codec};
use super::header::{Attributes, BatchHeader, BatchHeaderError, HEADER_LEN, NO_PRODUCER, NO_TIMESTAMP, RecordBatches};

/// The encoded headers of a record that has none: only their number.
const NO_HEADERS: &[u8] = &[0];

/// A record that the broker writes itself. Without a value it is a tombstone.
#[derive(Clone, Debug)]
pub struct NewRecord {
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    /// The record's time (ms since 1970).
    pub timestamp: i64,
}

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

/// A record that borrows from uncompressed bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordView<'a> {
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// The headers as they are encoded: their count, and then each name and value.
    pub headers: &'a [u8],
}

impl<'a> RecordView<'a> {
    /// Names and values of the headers.
    pub fn each_header(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        let mut rest = self.headers;
        let count = take_varint(&mut rest).unwrap_or(0);
        (0..count).map_while(move |_| {
            let Ok(Some(name)) = take_nullable(&mut rest) else { return None };
            let value = take_nullable(&mut rest).ok()?;
            Some((name, value))
        })
    }

    /// The value of the last header with this name.
    pub fn header(&self, name: &str) -> Option<&'a [u8]> {
        let (_, value) = self.each_header().filter(|(header_name, _)| *header_name == name.as_bytes()).last()?;
        value
    }

    /// Takes one record off the front of `rest`.
    fn take(rest: &mut &'a [u8]) -> Result<Self, RecordError> {
        let mut fields = take_nullable(rest)?.ok_or(RecordError::Malformed)?;
        // Validate the whole record first, because the code below does not look into its headers.
        parse_record(fields)?;

        take_byte(&mut fields)?; // attributes, unused
        let timestamp_delta = varlong(|| take_byte(&mut fields))?;
        let offset_delta = take_varint(&mut fields)?;
        let key = take_nullable(&mut fields)?;
        let value = take_nullable(&mut fields)?;
        Ok(Self { timestamp_delta, offset_delta, key, value, headers: fields })
    }
}

/// Reads exactly `count` records from uncompressed bytes. More or fewer records are an error, and the iterator ends
/// after its first error.
pub fn views(plain: &[u8], count: i32) -> impl Iterator<Item = Result<RecordView<'_>, RecordError>> {
    RecordViews { rest: plain, expected_count: count, read_count: 0, has_failed: false }
}

struct RecordViews<'a> {
    rest: &'a [u8],
    expected_count: i32,
    read_count: i32,
    has_failed: bool,
}

impl<'a> Iterator for RecordViews<'a> {
    type Item = Result<RecordView<'a>, RecordError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.has_failed {
            return None;
        }

        let has_read_all_records = self.read_count >= self.expected_count;
        let has_read_all_bytes = self.rest.is_empty();
        if has_read_all_records && has_read_all_bytes {
            return None;
        }
        // The records and the bytes have to end together.
        if has_read_all_records || has_read_all_bytes {
            self.has_failed = true;
            return Some(Err(RecordError::Count(self.expected_count)));
        }

        let record = RecordView::take(&mut self.rest);
        self.read_count += 1;
        self.has_failed = record.is_err();
        Some(record)
    }
}

/// The uncompressed records of a batch. Compressed ones are decompressed into `buffer`.
pub fn plain<'a>(header: &BatchHeader, batch: &'a [u8], buffer: &'a mut Vec<u8>) -> Result<&'a [u8], RecordError> {
    let records = batch.get(HEADER_LEN..).unwrap_or_default();
    let codec = header.attributes.codec().ok_or(RecordError::UnknownCodec)?;
    // A batch without records may name a codec, but has no compressed stream.
    if codec == Codec::None || records.is_empty() {
        return Ok(records);
    }

    codec::decompress(codec, records, buffer)?;
    Ok(buffer)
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
    let is_compressed = header.attributes.codec() != Some(Codec::None);
    let record_bytes = if is_compressed {
        // `plain` decompresses into the buffer, whose memory the returned keys and values then share.
        let mut buffer = Vec::new();
        plain(header, batch, &mut buffer)?;
        Bytes::from(buffer)
    } else {
        batch.slice(HEADER_LEN..)
    };

    let mut records = Vec::new();
    for view in views(&record_bytes, header.count) {
        let view = view?;
        records.push(Record {
            offset: header.offset(view.offset_delta),
            timestamp: header.timestamp(view.timestamp_delta),
            key: view.key.map(|key| record_bytes.slice_ref(key)),
            value: view.value.map(|value| record_bytes.slice_ref(value)),
        });
    }
    Ok(records)
}

pub fn encode(out: &mut Vec<u8>, record: &RecordView<'_>) {
    let attributes_len = 1;
    let body_len = attributes_len
        + signed_len(record.timestamp_delta)
        + signed_len(i64::from(record.offset_delta))
        + nullable_len(record.key)
        + nullable_len(record.value)
        + record.headers.len();

    put_signed(out, body_len as i64);
    out.push(0); // attributes, unused
    put_signed(out, record.timestamp_delta);
    put_signed(out, i64::from(record.offset_delta));
    put_nullable(out, record.key);
    put_nullable(out, record.value);
    out.extend_from_slice(record.headers);
}

/// Builds an uncompressed batch with base offset 0 and leader epoch -1. Returns its header and its encoded records.
pub fn build_batch(records: &[NewRecord]) -> (BatchHeader, Vec<u8>) {
    let base_timestamp = records.first().map_or(NO_TIMESTAMP, |record| record.timestamp);
    let mut body = Vec::new();
    for (index, record) in records.iter().enumerate() {
        let view = RecordView {
            timestamp_delta: record.timestamp.wrapping_sub(base_timestamp),
            offset_delta: index as i32,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: NO_HEADERS,
        };
        encode(&mut body, &view);
    }

    let mut header = BatchHeader {
        base_offset: 0,
        batch_length: 0,
        leader_epoch: -1,
        crc: 0,
        attributes: Attributes(Codec::None.id()),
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
