//! Schemas in the three formats of a schema registry: parsing, equivalence, compatibility, and the encoding of records.
//!
//! Nothing here does I/O. A schema comes with the texts of all schemas that it refers to.

mod avro;
pub mod framing;
mod json;
mod level;
mod protobuf;
#[cfg(test)]
mod tests;

use std::fmt;
use std::str::FromStr;

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use thiserror::Error;

pub use level::CompatibilityLevel;

/// Largest schema (bytes). Confluent's registry stores 1 MB.
pub const MAX_SCHEMA_BYTES: usize = 2 << 20;
/// Schemas that one schema refers to, directly or not.
pub const MAX_REFERENCES: usize = 1_000;
/// A comparison ends after this number of findings.
const MAX_INCOMPATIBILITIES: usize = 20;
/// Parsers and comparisons are recursive. Their limits of depth fit this stack, of which only used pages take memory.
const STACK_BYTES: usize = 64 << 20;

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
        let found = Self::ALL.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(text));
        found.ok_or_else(|| format!("{text:?} is not a valid schema type; expected AVRO, JSON or PROTOBUF"))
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

/// The text of a referenced schema.
#[derive(Clone, Debug)]
pub struct ReferencedText {
    /// See [`SchemaReference::name`].
    pub name: String,
    pub text: String,
}

/// Why a schema or a record is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct SchemaError(String);

impl SchemaError {
    /// Libraries quote their input, which may be megabytes.
    fn new(reason: impl fmt::Display) -> Self {
        Self(shortened(reason.to_string()))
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

/// A place where a reader's schema cannot read what a writer's schema allows.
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

/// A parsed schema with all that it refers to.
pub struct Schema(Format);

enum Format {
    Avro(Box<avro::AvroSchema>),
    Json(Box<json::JsonSchema>),
    Protobuf(protobuf::ProtobufSchema),
}

impl Schema {
    /// A Protobuf schema may also be a `FileDescriptorProto` in base64, as most serializers send it.
    pub fn parse(kind: SchemaType, text: &str, references: &[ReferencedText]) -> Result<Self, SchemaError> {
        let text = text.trim_start_matches('\u{feff}');
        if text.trim().is_empty() {
            return Err(SchemaError::new("the schema is empty"));
        }
        if text.len() > MAX_SCHEMA_BYTES {
            return Err(SchemaError::new(format!("the schema has more than {MAX_SCHEMA_BYTES} bytes")));
        }
        with_large_stack(|| {
            Ok(Self(match kind {
                SchemaType::Avro => Format::Avro(Box::new(avro::AvroSchema::parse(text, references)?)),
                SchemaType::Json => Format::Json(Box::new(json::JsonSchema::parse(text, references)?)),
                SchemaType::Protobuf => Format::Protobuf(protobuf::ProtobufSchema::parse(text, references)?),
            }))
        })?
    }

    /// Further checks for new schemas. Those that another registry has accepted stay usable without them.
    pub fn validate(&self) -> Result<(), SchemaError> {
        match &self.0 {
            Format::Json(schema) => with_large_stack(|| schema.validate())?,
            Format::Avro(_) | Format::Protobuf(_) => Ok(()),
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

    /// The text for the `format` parameter: `resolved` for Avro, `serialized` for Protobuf. `None` for all others.
    pub fn formatted(&self, format: &str) -> Option<String> {
        match (&self.0, format) {
            (Format::Avro(schema), "resolved") => Some(schema.resolved.clone()),
            (Format::Protobuf(schema), "serialized") => Some(schema.serialized()),
            _ => None,
        }
    }

    /// Why this schema cannot read all records that were written with `writer`. Empty if it can.
    pub fn reading_problems(&self, writer: &Self) -> Vec<Incompatibility> {
        let compared = with_large_stack(|| match (&self.0, &writer.0) {
            (Format::Avro(reader), Format::Avro(writer)) => avro::compare(reader, writer),
            (Format::Json(reader), Format::Json(writer)) => json::compare(reader, writer),
            (Format::Protobuf(reader), Format::Protobuf(writer)) => protobuf::compare(reader, writer),
            _ => {
                let (reader, writer) = (self.kind().name(), writer.kind().name());
                vec![Incompatibility::new("schemaType", format!("the writer has {writer}, the reader {reader}"))]
            }
        });
        let mut problems = compared.unwrap_or_else(|error| vec![Incompatibility::new("schema", error.0)]);
        problems.truncate(MAX_INCOMPATIBILITIES);
        problems
    }

    /// Encodes a record, without the schema's id. `message`: for Protobuf, the name of another message than the first.
    pub fn encode(&self, record: &Value, message: Option<&str>) -> Result<Vec<u8>, SchemaError> {
        match &self.0 {
            Format::Avro(schema) => schema.encode(record),
            Format::Json(schema) => schema.encode(record),
            Format::Protobuf(schema) => schema.encode(record, message),
        }
    }

    /// Decodes the bytes that follow a schema's id.
    pub fn decode(&self, bytes: &[u8]) -> Result<Value, SchemaError> {
        match &self.0 {
            Format::Avro(schema) => schema.decode(bytes),
            Format::Json(_) => parse_json(bytes),
            Format::Protobuf(schema) => schema.decode(bytes),
        }
    }
}

/// The GUID of a schema, as Confluent's registry computes it for one without `annotations` (metadata and rules).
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

fn parse_json(text: impl AsRef<[u8]>) -> Result<Value, SchemaError> {
    serde_json::from_slice(text.as_ref()).map_err(|error| SchemaError::new(format!("invalid JSON: {error}")))
}

fn parse_referenced_json(reference: &ReferencedText) -> Result<Value, SchemaError> {
    parse_json(&reference.text).map_err(|error| SchemaError::new(format!("reference {}: {error}", reference.name)))
}

fn with_large_stack<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, SchemaError> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work);
        thread.map_err(SchemaError::new)?.join().map_err(|_| SchemaError::new("the schema cannot be processed"))
    })
}
