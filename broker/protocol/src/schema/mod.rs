//! Checks encoded requests against Kafka's message definitions before they are decoded.
//!
//! The decoder allocates memory for as many elements as a request claims to have. This check makes sure that the
//! request really contains that many. It allocates nothing itself.
//!
//! Newer versions of a request are *flexible* (KIP-482): their lengths are varints, called *compact* lengths, and each
//! struct ends with a list of optional *tagged fields*, each with a tag, a size and a value.

use lockgate_common::limits::REQUEST_ELEMENTS;
use lockgate_common::varint;
use thiserror::Error;

use super::schema_table::SCHEMAS;

/// The last version of a field that has not been removed.
pub(super) const LAST: i16 = i16::MAX;

const BYTES_BEFORE_CLIENT_ID: usize = 8;

/// The size of a string's length in versions that are not flexible.
const TEXT_LENGTH_BYTES: usize = 2;
/// The size of the length of bytes or of an array in those versions.
const ARRAY_LENGTH_BYTES: usize = 4;
/// The length that stands for null.
const NULL_LENGTH: i64 = -1;

/// The values of the byte that precedes a nullable struct.
const STRUCT_PRESENT: i8 = 1;
const STRUCT_NULL: i8 = -1;

/// Handlers repeat a name, such as a topic's, for each element below it: in lookups, error messages and the audit log. No valid name is
/// longer than this. Below a longer one, each element counts once more for every such length (bytes).
const NAME_BYTES_PER_ELEMENT: usize = 1024;

/// Why a request is not decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum MalformedRequest {
    #[error("request {key} version {version} is unknown")]
    UnknownVersion { key: i16, version: i16 },
    #[error("{field}: the request is truncated")]
    Truncated { field: &'static str },
    #[error("{field}: length {length} is not allowed")]
    Length { field: &'static str, length: i64 },
    #[error("{field}: {count} elements cannot fit into the {remaining} bytes that follow")]
    Count { field: &'static str, count: u32, remaining: usize },
    #[error("{field}: varint exceeds 32 bits")]
    Varint { field: &'static str },
    #[error("{field}: must not be null")]
    Null { field: &'static str },
    #[error("{field}: is not UTF-8")]
    Text { field: &'static str },
    #[error("tagged field {tag} is out of order or does not fill its size")]
    Tag { tag: u32 },
    #[error("the request has more than {REQUEST_ELEMENTS} array elements and tagged fields")]
    TooManyElements,
    #[error("{field}: a name of {length} bytes is too long for the {elements} array elements that belong to it")]
    LongName { field: &'static str, length: usize, elements: usize },
    #[error("{0} bytes follow the end of the request")]
    Trailing(usize),
}

/// The type of a field.
#[derive(Clone, Copy)]
pub(super) enum FieldType {
    /// A value of this many bytes, such as an integer or a UUID.
    Fixed(usize),
    Text,
    Bytes,
    Array(&'static FieldType),
    Struct(&'static [Field]),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Nullability {
    Nullable,
    NotNull,
}

#[derive(Clone, Copy)]
pub(super) struct Field {
    name: &'static str,
    kind: FieldType,
    first_version: i16,
    last_version: i16,
    /// The first and the last version in which the field may be null.
    nullable: Option<(i16, i16)>,
    /// `None` unless it is a tagged field.
    tag: Option<u32>,
}

pub(super) const fn field(name: &'static str, kind: FieldType, first_version: i16, last_version: i16) -> Field {
    Field { name, kind, first_version, last_version, nullable: None, tag: None }
}

impl Field {
    pub(super) const fn nullable(mut self, first: i16, last: i16) -> Self {
        self.nullable = Some((first, last));
        self
    }

    pub(super) const fn tagged(mut self, tag: u32) -> Self {
        self.tag = Some(tag);
        self
    }

    fn in_version(&self, version: i16) -> bool {
        self.first_version <= version && version <= self.last_version
    }

    fn may_be_null(&self, version: i16) -> bool {
        self.nullable.is_some_and(|(first, last)| first <= version && version <= last)
    }

    fn nullability(&self, version: i16) -> Nullability {
        if self.may_be_null(version) { Nullability::Nullable } else { Nullability::NotNull }
    }
}

/// The fields of one request type.
#[derive(Clone, Copy)]
pub(super) struct RequestSchema {
    /// The first version that the schema describes.
    pub(super) first: i16,
    /// The last version that the schema describes.
    pub(super) last: i16,
    /// First version with compact lengths and tagged fields.
    pub(super) flexible: i16,
    pub(super) fields: &'static [Field],
}

impl RequestSchema {
    fn has_version(&self, version: i16) -> bool {
        self.first <= version && version <= self.last
    }
}

fn request_schema(key: i16) -> Option<RequestSchema> {
    SCHEMAS.iter().find(|(schema_key, _)| *schema_key == key).map(|(_, schema)| *schema)
}

/// Checks a request body before it is decoded.
pub fn check(key: i16, version: i16, body: &[u8]) -> Result<(), MalformedRequest> {
    let schema = request_schema(key)
        .filter(|schema| schema.has_version(version))
        .ok_or(MalformedRequest::UnknownVersion { key, version })?;

    let mut checker = SchemaChecker::new(body, version, version >= schema.flexible);
    checker.check_fields(schema.fields)?;
    match checker.rest.len() {
        trailing if trailing <= MAX_TRAILING_BYTES => Ok(()),
        trailing => Err(MalformedRequest::Trailing(trailing)),
    }
}

/// Counts the array elements and tagged fields of a request body. Returns `None` as soon as there are more than `max`. The count of a
/// malformed request ends at its fault, as its decoding does.
pub fn count_elements(key: i16, version: i16, body: &[u8], max: usize) -> Option<usize> {
    let Some(schema) = request_schema(key).filter(|schema| schema.has_version(version)) else { return Some(0) };

    let mut checker = SchemaChecker::new(body, version, version >= schema.flexible);
    checker.elements_left = max;
    match checker.check_fields(schema.fields) {
        Err(MalformedRequest::TooManyElements | MalformedRequest::LongName { .. }) => None,
        _ => Some(max - checker.elements_left),
    }
}

/// How many bytes may follow the end of a request. Apache Kafka ignores all trailing bytes, and clients rely on that:
/// librdkafka (as of 2.12) sends three after Metadata 13 for all topics, and one after AlterUserScramCredentials.
/// More are an error, because they show a mistake in the schema.
pub const MAX_TRAILING_BYTES: usize = 4;

/// Checks the request header at the start of `frame` before it is decoded, and returns the header's length.
/// Header version 1 adds the client id, and version 2 adds tagged fields.
pub fn check_header(header_version: i16, frame: &[u8]) -> Result<usize, MalformedRequest> {
    let mut checker = SchemaChecker::new(frame, header_version, header_version >= 2);
    checker.skip_bytes("RequestHeader", BYTES_BEFORE_CLIENT_ID)?;

    if header_version >= 1 {
        // The client id is never compact, so that brokers can read it in versions that they do not know.
        let length = i64::from(i16::from_be_bytes(checker.read_array("ClientId")?));
        if length >= 0 {
            checker.check_text("ClientId", length as usize)?;
        } else if length != NULL_LENGTH {
            return Err(MalformedRequest::Length { field: "ClientId", length });
        }
    }

    if checker.flexible {
        // A header defines no tagged fields, so all of its tags are unknown.
        checker.check_tags(&[])?;
    }
    Ok(frame.len() - checker.rest.len())
}

/// A cursor over an encoded request. Each method that checks or reads a value moves the cursor past that value.
/// The names of fields are only used in errors.
struct SchemaChecker<'a> {
    /// The bytes after the cursor.
    rest: &'a [u8],
    version: i16,
    flexible: bool,
    /// How many more array elements and tagged fields the request may have.
    elements_left: usize,
    /// The length of the longest text in the current array element, without those in its own arrays.
    longest_text: usize,
}

impl<'a> SchemaChecker<'a> {
    fn new(rest: &'a [u8], version: i16, flexible: bool) -> Self {
        Self { rest, version, flexible, elements_left: REQUEST_ELEMENTS, longest_text: 0 }
    }

    fn check_fields(&mut self, fields: &'static [Field]) -> Result<(), MalformedRequest> {
        let version = self.version;
        for field in fields.iter().filter(|field| field.tag.is_none() && field.in_version(version)) {
            self.check_value(field.name, field.kind, field.nullability(version))?;
        }
        if self.flexible { self.check_tags(fields) } else { Ok(()) }
    }

    fn check_value(
        &mut self,
        name: &'static str,
        kind: FieldType,
        nullability: Nullability,
    ) -> Result<(), MalformedRequest> {
        match kind {
            FieldType::Fixed(size) => self.skip_bytes(name, size),
            FieldType::Text => match self.read_length(name, nullability, TEXT_LENGTH_BYTES)? {
                Some(length) => self.check_text(name, length as usize),
                None => Ok(()),
            },
            FieldType::Bytes => match self.read_length(name, nullability, ARRAY_LENGTH_BYTES)? {
                Some(length) => self.skip_bytes(name, length as usize),
                None => Ok(()),
            },
            FieldType::Array(element) => match self.read_length(name, nullability, ARRAY_LENGTH_BYTES)? {
                Some(count) => self.check_elements(name, *element, count),
                None => Ok(()),
            },
            FieldType::Struct(fields) => match nullability {
                Nullability::Nullable => self.check_nullable_struct(name, fields),
                Nullability::NotNull => self.check_fields(fields),
            },
        }
    }

    fn check_nullable_struct(&mut self, name: &'static str, fields: &'static [Field]) -> Result<(), MalformedRequest> {
        match i8::from_be_bytes(self.read_array(name)?) {
            STRUCT_PRESENT => self.check_fields(fields),
            STRUCT_NULL => Ok(()),
            marker => Err(MalformedRequest::Length { field: name, length: i64::from(marker) }),
        }
    }

    fn check_elements(&mut self, name: &'static str, element: FieldType, count: u32) -> Result<(), MalformedRequest> {
        let remaining = self.rest.len();
        let min_size = self.min_size(element);
        if u64::from(count) * min_size as u64 > remaining as u64 {
            return Err(MalformedRequest::Count { field: name, count, remaining });
        }
        self.count_elements(count)?;

        if let FieldType::Fixed(size) = element {
            return self.skip_bytes(name, count as usize * size);
        }

        let outer_longest_text = self.longest_text;
        for _ in 0..count {
            self.longest_text = 0;
            let elements_before = self.elements_left;
            self.check_value(name, element, Nullability::NotNull)?;
            if self.longest_text > NAME_BYTES_PER_ELEMENT {
                self.count_long_name(name, elements_before - self.elements_left)?;
            }
        }
        self.longest_text = outer_longest_text;
        Ok(())
    }

    /// Counts the elements below a long name again: see [`NAME_BYTES_PER_ELEMENT`].
    fn count_long_name(&mut self, field: &'static str, elements: usize) -> Result<(), MalformedRequest> {
        let length = self.longest_text;
        let left = self.elements_left.checked_sub(elements.saturating_mul(length / NAME_BYTES_PER_ELEMENT));
        self.elements_left = left.ok_or(MalformedRequest::LongName { field, length, elements })?;
        Ok(())
    }

    /// The minimum encoded size of a value. An empty array is only its length, so elements do not count.
    fn min_size(&self, kind: FieldType) -> usize {
        match kind {
            FieldType::Fixed(size) => size,
            FieldType::Text | FieldType::Bytes | FieldType::Array(_) if self.flexible => 1,
            FieldType::Text => TEXT_LENGTH_BYTES,
            FieldType::Bytes | FieldType::Array(_) => ARRAY_LENGTH_BYTES,
            FieldType::Struct(fields) => {
                let untagged_fields =
                    fields.iter().filter(|field| field.tag.is_none() && field.in_version(self.version));
                let sizes = untagged_fields.map(|field| match field.kind {
                    // A null struct is only its marker byte.
                    FieldType::Struct(_) if field.may_be_null(self.version) => 1,
                    kind => self.min_size(kind),
                });
                let tag_count_bytes = if self.flexible { 1 } else { 0 };
                sizes.sum::<usize>() + tag_count_bytes
            }
        }
    }

    /// Checks the tagged fields of a struct. Tags have to ascend. The value of an unknown tag is skipped.
    fn check_tags(&mut self, fields: &'static [Field]) -> Result<(), MalformedRequest> {
        const NAME: &str = "tagged fields";
        let count = self.read_varint(NAME)?;
        self.count_elements(count)?;

        let mut min_tag = 0;
        for _ in 0..count {
            let tag = self.read_varint(NAME)?;
            if u64::from(tag) < min_tag {
                return Err(MalformedRequest::Tag { tag });
            }
            min_tag = u64::from(tag) + 1;

            let size = self.read_varint(NAME)? as usize;
            let value = self.take_bytes(NAME, size)?;
            if let Some(field) = fields.iter().find(|field| field.tag == Some(tag)) {
                self.check_tagged_value(tag, field, value)?;
            }
        }
        Ok(())
    }

    /// Checks the value of a known tag. The value must fill exactly the size that the request claims for it: the
    /// decoder ignores that size, and would otherwise continue at another byte than this check.
    fn check_tagged_value(&mut self, tag: u32, field: &Field, value: &'a [u8]) -> Result<(), MalformedRequest> {
        if !field.in_version(self.version) {
            return Err(MalformedRequest::Tag { tag });
        }

        let mut value_checker = Self { rest: value, ..*self };
        value_checker.check_value(field.name, field.kind, field.nullability(self.version))?;
        if !value_checker.rest.is_empty() {
            return Err(MalformedRequest::Tag { tag });
        }

        // The value's elements count against the limit of the whole request.
        self.elements_left = value_checker.elements_left;
        Ok(())
    }

    /// Reads the length of a string, of bytes or of an array. Returns `None` for null.
    fn read_length(
        &mut self,
        name: &'static str,
        nullability: Nullability,
        non_flexible_length_bytes: usize,
    ) -> Result<Option<u32>, MalformedRequest> {
        let length = if self.flexible {
            // A compact length is stored plus one, so that 0 means null.
            i64::from(self.read_varint(name)?) - 1
        } else if non_flexible_length_bytes == TEXT_LENGTH_BYTES {
            i64::from(i16::from_be_bytes(self.read_array(name)?))
        } else {
            i64::from(i32::from_be_bytes(self.read_array(name)?))
        };

        if length == NULL_LENGTH {
            return match nullability {
                Nullability::Nullable => Ok(None),
                Nullability::NotNull => Err(MalformedRequest::Null { field: name }),
            };
        }
        u32::try_from(length).map(Some).map_err(|_| MalformedRequest::Length { field: name, length })
    }

    /// Counts elements against the limit of the request, and fails if they exceed it.
    fn count_elements(&mut self, elements: u32) -> Result<(), MalformedRequest> {
        let left = self.elements_left.checked_sub(elements as usize);
        self.elements_left = left.ok_or(MalformedRequest::TooManyElements)?;
        Ok(())
    }

    fn read_varint(&mut self, field: &'static str) -> Result<u32, MalformedRequest> {
        varint::read_u32(|| self.read_array(field).map(|[byte]| byte), || MalformedRequest::Varint { field })
    }

    fn check_text(&mut self, field: &'static str, length: usize) -> Result<(), MalformedRequest> {
        let bytes = self.take_bytes(field, length)?;
        std::str::from_utf8(bytes).map_err(|_| MalformedRequest::Text { field })?;
        self.longest_text = self.longest_text.max(length);
        Ok(())
    }

    fn skip_bytes(&mut self, field: &'static str, size: usize) -> Result<(), MalformedRequest> {
        self.take_bytes(field, size)?;
        Ok(())
    }

    /// Reads the next `N` bytes.
    fn read_array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], MalformedRequest> {
        let (head, rest) = self.rest.split_first_chunk().ok_or(MalformedRequest::Truncated { field })?;
        self.rest = rest;
        Ok(*head)
    }

    fn take_bytes(&mut self, field: &'static str, size: usize) -> Result<&'a [u8], MalformedRequest> {
        let (head, rest) = self.rest.split_at_checked(size).ok_or(MalformedRequest::Truncated { field })?;
        self.rest = rest;
        Ok(head)
    }
}

#[cfg(test)]
mod tests;
