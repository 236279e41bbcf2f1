//! Reads and writes records of the coordinators' topics in Kafka's encoding: a two-byte version, then the fields of
//! that version.
//!
//! A flexible version has compact lengths (a varint, one larger than the length) and tagged fields at the end of each
//! structure. A length is compared with the remaining bytes before anything is allocated for it, so damaged records are
//! errors.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use lockgate_common::varint;
use lockgate_share_groups::state::SnapshotError;
use thiserror::Error;
use uuid::Uuid;

/// Why stored bytes are not a valid record.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RecordError {
    #[error("truncated record")]
    TooShort,
    #[error("{0} trailing bytes after the record")]
    TrailingBytes(usize),
    #[error("invalid length {0}")]
    InvalidLength(i64),
    #[error("invalid UTF-8 in a string")]
    InvalidString,
    #[error("unknown version {0}")]
    UnknownVersion(i16),
    #[error("unknown transaction status {0}")]
    UnknownTransactionStatus(i8),
    #[error("invalid topology")]
    InvalidTopology,
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
}

// The values for the `flexible` argument of readers and writers.
pub(crate) const FLEXIBLE: bool = true;
pub(crate) const NOT_FLEXIBLE: bool = false;

/// The length that stands for a null string, array or byte string.
const NULL_LENGTH: i64 = -1;

pub struct RecordReader {
    bytes: Bytes,
    flexible: bool,
}

impl RecordReader {
    /// Reads fields that have no version before them. `flexible` has the same meaning as in Kafka's message definitions.
    pub fn new(bytes: Bytes, flexible: bool) -> Self {
        Self { bytes, flexible }
    }

    /// Reads the version, and returns it with a reader for the fields after it.
    pub fn with_version(
        bytes: Bytes,
        latest_version: i16,
        first_flexible_version: i16,
    ) -> Result<(Self, i16), RecordError> {
        let mut reader = Self::new(bytes, NOT_FLEXIBLE);
        let version = reader.read_i16()?;
        if !(0..=latest_version).contains(&version) {
            return Err(RecordError::UnknownVersion(version));
        }
        reader.flexible = version >= first_flexible_version;
        Ok((reader, version))
    }

    fn take(&mut self, len: usize) -> Result<Bytes, RecordError> {
        if self.bytes.len() < len {
            return Err(RecordError::TooShort);
        }
        Ok(self.bytes.split_to(len))
    }

    pub fn read_i8(&mut self) -> Result<i8, RecordError> {
        self.bytes.try_get_i8().map_err(|_| RecordError::TooShort)
    }

    pub fn read_i16(&mut self) -> Result<i16, RecordError> {
        self.bytes.try_get_i16().map_err(|_| RecordError::TooShort)
    }

    pub fn read_i32(&mut self) -> Result<i32, RecordError> {
        self.bytes.try_get_i32().map_err(|_| RecordError::TooShort)
    }

    pub fn read_i64(&mut self) -> Result<i64, RecordError> {
        self.bytes.try_get_i64().map_err(|_| RecordError::TooShort)
    }

    pub fn read_uuid(&mut self) -> Result<Uuid, RecordError> {
        self.bytes.try_get_u128().map(Uuid::from_u128).map_err(|_| RecordError::TooShort)
    }

    fn read_varint(&mut self) -> Result<u32, RecordError> {
        let next_byte = || self.bytes.try_get_u8().map_err(|_| RecordError::TooShort);
        varint::read_u32(next_byte, || RecordError::InvalidLength(-1))
    }

    /// Reads the length of a string, which is negative for null.
    fn read_string_length(&mut self) -> Result<i64, RecordError> {
        if self.flexible { self.read_length() } else { Ok(i64::from(self.read_i16()?)) }
    }

    /// Reads the length of an array or of bytes, which is negative for null.
    fn read_length(&mut self) -> Result<i64, RecordError> {
        if self.flexible { Ok(i64::from(self.read_varint()?) - 1) } else { Ok(i64::from(self.read_i32()?)) }
    }

    pub fn read_nullable_string(&mut self) -> Result<Option<Arc<str>>, RecordError> {
        let len = match self.read_string_length()? {
            NULL_LENGTH => return Ok(None),
            len => usize::try_from(len).map_err(|_| RecordError::InvalidLength(len))?,
        };
        let bytes = self.take(len)?;
        let text = std::str::from_utf8(&bytes).map_err(|_| RecordError::InvalidString)?;
        Ok(Some(text.into()))
    }

    pub fn read_string(&mut self) -> Result<Arc<str>, RecordError> {
        self.read_nullable_string()?.ok_or(RecordError::InvalidLength(NULL_LENGTH))
    }

    /// Returns a copy: a slice would keep the whole batch of the record in memory.
    pub fn read_bytes(&mut self) -> Result<Bytes, RecordError> {
        let len = self.read_length()?;
        let len = usize::try_from(len).map_err(|_| RecordError::InvalidLength(len))?;
        self.take(len).map(|bytes| Bytes::copy_from_slice(&bytes))
    }

    pub fn skip_nullable_bytes(&mut self) -> Result<(), RecordError> {
        let len = match self.read_length()? {
            NULL_LENGTH => 0,
            len => usize::try_from(len).map_err(|_| RecordError::InvalidLength(len))?,
        };
        self.take(len)?;
        Ok(())
    }

    pub fn read_array<T>(
        &mut self,
        item: impl FnMut(&mut Self) -> Result<T, RecordError>,
    ) -> Result<Vec<T>, RecordError> {
        let count = self.read_length()?;
        let count = usize::try_from(count).map_err(|_| RecordError::InvalidLength(count))?;
        self.read_items(count, item)
    }

    /// Like [`Self::read_array`]; null is an empty array.
    pub fn read_nullable_array<T>(
        &mut self,
        item: impl FnMut(&mut Self) -> Result<T, RecordError>,
    ) -> Result<Vec<T>, RecordError> {
        let count = self.read_length()?;
        self.read_items(usize::try_from(count).unwrap_or(0), item)
    }

    fn read_items<T>(
        &mut self,
        count: usize,
        mut item: impl FnMut(&mut Self) -> Result<T, RecordError>,
    ) -> Result<Vec<T>, RecordError> {
        // Each item has at least one byte.
        if count > self.bytes.len() {
            return Err(RecordError::TooShort);
        }

        let mut items = Vec::new();
        for _ in 0..count {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Reads the tagged fields at the end of a structure, each with its tag. Only flexible versions have any.
    pub fn read_tagged_fields(
        &mut self,
        mut read: impl FnMut(u32, Bytes) -> Result<(), RecordError>,
    ) -> Result<(), RecordError> {
        if !self.flexible {
            return Ok(());
        }

        let field_count = self.read_varint()?;
        for _ in 0..field_count {
            let tag = self.read_varint()?;
            let len = self.read_varint()?;
            read(tag, self.take(len as usize)?)?;
        }
        Ok(())
    }

    pub fn skip_tagged_fields(&mut self) -> Result<(), RecordError> {
        self.read_tagged_fields(|_, _| Ok(()))
    }

    /// Checks that nothing follows the last field.
    pub fn finish(self) -> Result<(), RecordError> {
        match self.bytes.len() {
            0 => Ok(()),
            left => Err(RecordError::TrailingBytes(left)),
        }
    }
}

/// Writes the fields of a key or value. Requests are checked against the coordinators' limits, so all lengths fit.
pub struct RecordWriter {
    bytes: BytesMut,
    flexible: bool,
}

impl RecordWriter {
    /// Writes fields without a version.
    pub fn new(flexible: bool) -> Self {
        Self { bytes: BytesMut::new(), flexible }
    }

    /// Writes the version first: a value's version, or a key's type.
    pub fn with_version(version: i16, flexible: bool) -> Self {
        let mut writer = Self::new(flexible);
        writer.put_i16(version);
        writer
    }

    pub fn put_i8(&mut self, value: i8) {
        self.bytes.put_i8(value);
    }

    pub fn put_i16(&mut self, value: i16) {
        self.bytes.put_i16(value);
    }

    pub fn put_i32(&mut self, value: i32) {
        self.bytes.put_i32(value);
    }

    pub fn put_i64(&mut self, value: i64) {
        self.bytes.put_i64(value);
    }

    pub fn put_uuid(&mut self, value: Uuid) {
        self.bytes.put_slice(value.as_bytes());
    }

    fn put_varint(&mut self, value: u32) {
        varint::write_unsigned(value.into(), |byte| self.bytes.put_u8(byte));
    }

    pub fn put_string(&mut self, text: &str) {
        if self.flexible {
            self.put_varint(text.len() as u32 + 1)
        } else {
            self.put_i16(text.len() as i16)
        }
        self.bytes.put_slice(text.as_bytes());
    }

    pub fn put_nullable_string(&mut self, text: Option<&str>) {
        match text {
            Some(text) => self.put_string(text),
            None if self.flexible => self.put_varint(0),
            None => self.put_i16(-1),
        }
    }

    pub fn put_bytes(&mut self, bytes: &[u8]) {
        self.put_array_len(bytes.len());
        self.bytes.put_slice(bytes);
    }

    /// Precedes the items of an array.
    pub fn put_array_len(&mut self, len: usize) {
        if self.flexible { self.put_varint(len as u32 + 1) } else { self.put_i32(len as i32) }
    }

    pub fn put_null_array(&mut self) {
        if self.flexible { self.put_varint(0) } else { self.put_i32(-1) }
    }

    /// Ends a structure of a flexible version. Tags have to be in ascending order.
    pub fn put_tagged_fields(&mut self, fields: &[(u32, Bytes)]) {
        self.put_varint(fields.len() as u32);
        for (tag, field) in fields {
            self.put_varint(*tag);
            self.put_varint(field.len() as u32);
            self.bytes.put_slice(field);
        }
    }

    pub fn finish(self) -> Bytes {
        self.bytes.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_round_trip_in_both_encodings() {
        for flexible in [false, true] {
            let mut writer = RecordWriter::with_version(3, flexible);
            writer.put_string(&"x".repeat(300));
            writer.put_nullable_string(None);
            writer.put_bytes(b"bytes");
            writer.put_null_array();
            writer.put_array_len(2);
            writer.put_i32(1);
            writer.put_i32(2);
            if flexible {
                writer.put_tagged_fields(&[(0, Bytes::from_static(b"a")), (7, Bytes::from_static(b"bc"))]);
            }
            let (mut reader, version) =
                RecordReader::with_version(writer.finish(), 3, if flexible { 3 } else { 4 }).expect("a version");
            assert_eq!(version, 3);
            assert_eq!(reader.read_string().map(|text| text.len()), Ok(300));
            assert_eq!(reader.read_nullable_string(), Ok(None));
            assert_eq!(reader.read_bytes(), Ok(Bytes::from_static(b"bytes")));
            assert_eq!(reader.read_nullable_array(RecordReader::read_i32), Ok(Vec::new()));
            assert_eq!(reader.read_array(RecordReader::read_i32), Ok(vec![1, 2]));
            let mut tags = Vec::new();
            let read = reader.read_tagged_fields(|tag, field| {
                tags.push((tag, field.len()));
                Ok(())
            });
            assert_eq!(read, Ok(()));
            assert_eq!(tags, if flexible { vec![(0, 1), (7, 2)] } else { Vec::new() });
            assert_eq!(reader.finish(), Ok(()));
        }
    }

    #[test]
    fn lengths_beyond_the_record_are_errors() {
        let reader = |bytes: &'static [u8], flexible| RecordReader::new(Bytes::from_static(bytes), flexible);
        assert_eq!(
            reader(b"\x7f\xff\xff\xff", NOT_FLEXIBLE).read_array(RecordReader::read_i8),
            Err(RecordError::TooShort)
        );
        assert_eq!(reader(b"\0\x02a", NOT_FLEXIBLE).read_string(), Err(RecordError::TooShort));
        assert_eq!(reader(b"\xff\xfe", NOT_FLEXIBLE).read_string(), Err(RecordError::InvalidLength(-2)));
        assert_eq!(reader(b"\xff\xff\xff\xff\xff", FLEXIBLE).read_string(), Err(RecordError::InvalidLength(-1)));
        assert_eq!(reader(b"\x02\xff", FLEXIBLE).read_string(), Err(RecordError::InvalidString));
        assert_eq!(reader(b"a", NOT_FLEXIBLE).finish(), Err(RecordError::TrailingBytes(1)));
    }
}
