//! Schemas in the three formats of a schema registry: parsing, equivalence, compatibility, and the encoding of records.
//!
//! Nothing here does I/O. A schema comes with the texts of all schemas that it refers to.
//!
//! In a comparison, the *writer* is the schema with which records were written, and the *reader* is the schema that has
//! to read them. Schemas are untrusted input, so parsing and comparing charge a [`Budget`].

mod avro;
mod budget;
#[cfg(test)]
mod budget_tests;
mod decimal;
mod exact_json;
pub mod framing;
mod json;
mod level;
mod limits;
pub mod numbers;
mod protobuf;
mod records;
#[cfg(test)]
mod round_trip_tests;
#[cfg(test)]
mod tests;

use std::fmt;
use std::str::FromStr;

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use budget::{Budget, Cost};
pub use exact_json::{is_same_json, string_length};
pub use level::CompatibilityLevel;
use limits::{MAX_INCOMPATIBILITIES, STACK_BYTES};
pub use limits::{MAX_REFERENCES, MAX_REQUEST_MEMORY_BYTES, MAX_REQUEST_STEPS, MAX_SCHEMA_BYTES};
pub use records::{EncodedRecord, Notation};

const BYTE_ORDER_MARK: char = '\u{feff}';

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum SchemaType {
    #[default]
    Avro,
    Json,
    Protobuf,
}

impl SchemaType {
    pub const ALL: [Self; 3] = [Self::Avro, Self::Json, Self::Protobuf];

    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        }
    }

    /// The usual extension of files.
    pub fn extension(self) -> &'static str {
        match self {
            Self::Avro => "avsc",
            Self::Json => "json",
            Self::Protobuf => "proto",
        }
    }
}

impl FromStr for SchemaType {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL
            .into_iter()
            .find(|kind| kind.name().eq_ignore_ascii_case(text))
            .ok_or_else(|| format!("{text:?} is not a valid schema type; expected AVRO, JSON or PROTOBUF"))
    }
}

/// A version of another subject that a schema uses.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SchemaReference {
    /// Avro: the full name of a type. JSON Schema: the URL in `$ref`. Protobuf: the imported file.
    pub name: String,
    pub subject: String,
    pub version: i32,
}

#[derive(Clone, Debug)]
pub struct ReferencedText {
    /// See [`SchemaReference::name`].
    pub name: String,
    pub text: String,
}

impl ReferencedText {
    /// The text to parse. Clients send the byte order mark of a file as a part of its schema.
    fn source(&self) -> &str {
        self.text.trim_start_matches(BYTE_ORDER_MARK)
    }
}

/// Why a schema or a record is invalid, or why the work on it ended without an answer.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SchemaError {
    #[error("{0}")]
    Invalid(String),
    #[error(
        "the schema is too complex: parsing and comparing it takes more than {steps} steps; simplify or split it, or use a \
         compatibility level that compares fewer versions"
    )]
    TooMuchWork { steps: usize },
    #[error(
        "the schema is too large: with its references it needs more than {} MiB of memory; split it, or refer to fewer or \
         smaller schemas",
        .bytes >> 20
    )]
    TooMuchMemory { bytes: usize },
    #[error("the request was cancelled")]
    Cancelled,
}

impl SchemaError {
    /// The reason is shortened, because libraries quote their input, which may be megabytes.
    fn new(reason: impl fmt::Display) -> Self {
        Self::Invalid(shortened(reason.to_string()))
    }
}

fn shortened(mut text: String) -> String {
    const MAX_BYTES: usize = 600;
    if text.len() > MAX_BYTES {
        text.truncate(text.floor_char_boundary(MAX_BYTES));
        text.push('…');
    }
    text
}

/// A place where the writer's schema allows data that the reader's schema cannot read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    pub path: String,
    pub reason: String,
}

impl Incompatibility {
    fn new(path: &str, reason: impl Into<String>) -> Self {
        Self { path: shortened(path.to_owned()), reason: shortened(reason.into()) }
    }
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.path, self.reason)
    }
}

/// A parsed schema, together with the schemas that it refers to.
pub struct Schema(Format);

enum Format {
    Avro(Box<avro::AvroSchema>),
    Json(Box<json::JsonSchema>),
    Protobuf(Box<protobuf::ProtobufSchema>),
}

impl Format {
    fn parse(
        kind: SchemaType,
        text: &str,
        references: &[ReferencedText],
        budget: &Budget,
    ) -> Result<Self, SchemaError> {
        Ok(match kind {
            SchemaType::Avro => Self::Avro(Box::new(avro::AvroSchema::parse(text, references, budget)?)),
            SchemaType::Json => Self::Json(Box::new(json::JsonSchema::parse(text, references, budget)?)),
            SchemaType::Protobuf => {
                Self::Protobuf(Box::new(protobuf::ProtobufSchema::parse(text, references, budget)?))
            }
        })
    }
}

impl Schema {
    /// Parses a schema. For Protobuf, `text` may also be a `FileDescriptorProto` in base64, as most serializers send it.
    pub fn parse(
        kind: SchemaType,
        text: &str,
        references: &[ReferencedText],
        budget: &Budget,
    ) -> Result<Self, SchemaError> {
        budget.spend(1)?;
        let text = text.trim_start_matches(BYTE_ORDER_MARK);
        if text.trim().is_empty() {
            return Err(SchemaError::new("the schema is empty"));
        }
        // A schema that is already stored stays readable at any size.
        if text.len() > MAX_SCHEMA_BYTES && !budget.is_for_stored() {
            return Err(SchemaError::new(format!("the schema has more than {MAX_SCHEMA_BYTES} bytes")));
        }

        let format = with_large_stack(|| Format::parse(kind, text, references, budget))??;
        Ok(Self(format))
    }

    /// Further checks for new schemas. They are not part of parsing, so that schemas which another registry has accepted stay usable.
    pub fn validate(&self, budget: &Budget) -> Result<(), SchemaError> {
        budget.spend(1)?;
        match &self.0 {
            Format::Avro(schema) => schema.validate(),
            Format::Json(schema) => with_large_stack(|| schema.validate(budget))?,
            Format::Protobuf(schema) => match &schema.defect {
                Some(defect) => Err(defect.clone()),
                None => Ok(()),
            },
        }
    }

    pub fn kind(&self) -> SchemaType {
        match self.0 {
            Format::Avro(_) => SchemaType::Avro,
            Format::Json(_) => SchemaType::Json,
            Format::Protobuf(_) => SchemaType::Protobuf,
        }
    }

    /// The text that a registry stores.
    pub fn text(&self) -> &str {
        match &self.0 {
            Format::Avro(schema) => &schema.text,
            Format::Json(schema) => &schema.text,
            Format::Protobuf(schema) => &schema.text,
        }
    }

    /// The same text for all equivalent schemas: whitespace, comments, the order of keys and the spelling of names do not count.
    pub fn normalized(&self) -> &str {
        match &self.0 {
            Format::Avro(schema) => &schema.text,
            Format::Json(schema) => &schema.normalized,
            Format::Protobuf(schema) => &schema.normalized,
        }
    }

    /// The normalized text without custom options, a form in which a registry may have the schema stored.
    ///
    /// `None` unless the schema is a serialized Protobuf descriptor that uses the options of `confluent/meta.proto` without
    /// importing that file.
    pub fn normalized_without_meta(&self) -> Option<&str> {
        match &self.0 {
            Format::Protobuf(schema) => schema.normalized_without_meta.as_deref(),
            Format::Avro(_) | Format::Json(_) => None,
        }
    }

    /// The text for the `format` parameter of the registry's API: `resolved` for Avro, `serialized` for Protobuf. `None` for any
    /// other combination.
    pub fn formatted(&self, format: &str) -> Option<String> {
        match (&self.0, format) {
            (Format::Avro(schema), "resolved") => Some(schema.resolved_text.clone()),
            (Format::Protobuf(schema), "serialized") => Some(schema.serialized()),
            _ => None,
        }
    }

    /// Why this schema cannot read all records that were written with `writer`. Empty if it can.
    pub fn reading_problems(&self, writer: &Self, budget: &Budget) -> Result<Vec<Incompatibility>, SchemaError> {
        budget.spend(1)?;
        let mut problems = budget.temporarily(|| with_large_stack(|| self.compare(writer, budget)))??;
        problems.truncate(MAX_INCOMPATIBILITIES);
        Ok(problems)
    }

    fn compare(&self, writer: &Self, budget: &Budget) -> Result<Vec<Incompatibility>, SchemaError> {
        match (&self.0, &writer.0) {
            (Format::Avro(reader), Format::Avro(writer)) => avro::compare(reader, writer, budget),
            (Format::Json(reader), Format::Json(writer)) => json::compare(reader, writer, budget),
            (Format::Protobuf(reader), Format::Protobuf(writer)) => protobuf::compare(reader, writer, budget),
            _ => {
                let reader = self.kind().name();
                let writer = writer.kind().name();
                Ok(vec![Incompatibility::new("schemaType", format!("the writer has {writer}, the reader {reader}"))])
            }
        }
    }
}

/// The GUID of a schema. `annotations` is the text of its metadata and rules. If it is empty, the GUID equals the one that
/// Confluent's registry computes.
pub fn guid_of(text: &str, references: &[SchemaReference], annotations: &str) -> [u8; 16] {
    let mut hash = Md5::new();
    hash.update(text);
    for reference in references {
        hash.update(&reference.name);
        hash.update(&reference.subject);
        hash.update(reference.version.to_be_bytes());
    }
    hash.update(annotations);
    hash.finalize().into()
}

/// Runs recursive work on a thread of its own, and waits for it. Fails if the thread cannot start, or if it panics.
fn with_large_stack<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, SchemaError> {
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work).map_err(SchemaError::new)?;
        thread.join().map_err(|_panic| SchemaError::new("the schema cannot be processed"))
    })
}
