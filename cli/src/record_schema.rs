//! Converts keys and values between JSON and the formats of their schemas, for `produce` and `consume`.
//!
//! An encoded key or value names its schema by an id, which is in front of the data or in a header: see [`framing`].
//!
//! In front of the data, that is a zero byte and four bytes of id. A binary number can look the same: the `long` with the
//! bytes `00 00 00 00 01 00 00 02` seems to be schema 1 with three bytes of data. `consume` warns of such cases.

use std::cell::Cell;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use clap::{ArgGroup, Args, ValueEnum};
use krafka::consumer::ConsumerRecord;
use lockgate_client::registry::{Registry, optional, subject_and_version};
use lockgate_schema_formats::framing::{self, KEY_HEADER, SchemaId, VALUE_HEADER};
use lockgate_schema_formats::{Notation, Schema, numbers};
use serde::de::IgnoredAny;

use super::failure::CliResult;
use super::record_line::{RecordContent, describe_syntax_error, json_text};

/// Limits the cache of schemas. Unknown ids are cached too, and binary data without a schema can look like any id.
const MAX_CACHED_IDS: usize = 1_000;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("schemas").args(["value_schema", "key_schema"]).multiple(true))]
pub(super) struct EncodingArgs {
    /// Values are JSON; encode them with this schema of the registry, without a version the latest one
    #[arg(long, value_name = "SUBJECT[@VERSION]")]
    value_schema: Option<String>,
    /// The same for keys
    #[arg(long, value_name = "SUBJECT[@VERSION]")]
    key_schema: Option<String>,
    /// Protobuf message of the values; by default the schema's first one
    #[arg(long, value_name = "NAME", requires = "value_schema")]
    value_message: Option<String>,
    /// The same for keys
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
    /// Read Avro's logical types as people write them, such as "19.99" and "2024-01-31", and not as in Avro's JSON
    /// encoding
    #[arg(long, requires = "schemas")]
    logical_types: bool,
}

fn notation(logical_types: bool) -> Notation {
    if logical_types { Notation::Logical } else { Notation::Underlying }
}

struct SchemaWithId {
    id: i32,
    schema: Schema,
}

/// Fetches the schema that a flag names as `SUBJECT[@VERSION]`.
async fn fetch_schema(registry: &Registry, flag: Option<&str>) -> CliResult<Option<SchemaWithId>> {
    let Some(name) = flag else { return Ok(None) };
    let (subject, version) = subject_and_version(name);
    let registered = registry.version(subject, version).await?;
    let schema = registry.parse(&registered).await?;
    Ok(Some(SchemaWithId { id: registered.id, schema }))
}

pub(super) struct RecordEncoder<'a> {
    args: &'a EncodingArgs,
    /// Without a schema, keys are written as they are. The same applies to values.
    key: Option<SchemaWithId>,
    value: Option<SchemaWithId>,
    /// Whether a warning of the encoding was printed. Only the first one is.
    has_warned: Cell<bool>,
}

impl EncodingArgs {
    pub(super) fn has_value_schema(&self) -> bool {
        self.value_schema.is_some()
    }

    pub(super) async fn encoder(&self, registry: &Registry) -> CliResult<RecordEncoder<'_>> {
        let key = fetch_schema(registry, self.key_schema.as_deref()).await?;
        let value = fetch_schema(registry, self.value_schema.as_deref()).await?;
        Ok(RecordEncoder { args: self, key, value, has_warned: Cell::new(false) })
    }
}

impl RecordEncoder<'_> {
    pub(super) fn encode(&self, mut content: RecordContent, line: u64) -> Result<RecordContent, String> {
        if let Some(key) = &mut content.key {
            self.encode_part(Part::Key, key, line)?;
        }
        if let Some(value) = &mut content.value {
            self.encode_part(Part::Value, value, line)?;
        }
        Ok(content)
    }

    /// Replaces the JSON in `data` by its encoding, if this part has a schema.
    fn encode_part(&self, part: Part, data: &mut Bytes, line: u64) -> Result<(), String> {
        let (schema, message) = match part {
            Part::Key => (&self.key, &self.args.key_message),
            Part::Value => (&self.value, &self.args.value_message),
        };
        let Some(SchemaWithId { id, schema }) = schema else { return Ok(()) };
        let name = part.name();

        // Check the syntax separately, because its errors get their own advice.
        let json = json_text(data)?;
        serde_json::from_str::<IgnoredAny>(json)
            .map_err(|error| format!("the {name} is not valid JSON: {}", describe_syntax_error(&error)))?;

        let encoded = schema
            .encode_text(json, message.as_deref(), notation(self.args.logical_types))
            .map_err(|error| format!("the {name} does not match its schema: {error}"))?;
        if let Some(warning) = encoded.warning {
            self.warn_once(line, name, warning);
        }
        *data = framing::frame(*id, &encoded.bytes).into();
        Ok(())
    }

    fn warn_once(&self, line: u64, part: &str, warning: impl std::fmt::Display) {
        if !self.has_warned.get() {
            self.has_warned.set(true);
            eprintln!("lockgate: line {line}, in the {part}: {warning}. Further warnings are not shown.");
        }
    }
}

#[derive(Debug, Args)]
pub(super) struct DecodingArgs {
    /// Print keys and values that have a schema of the registry as JSON
    #[arg(long)]
    decode: bool,
    /// Print Avro's logical types as people write them, such as 19.99 and "2024-01-31", and not as in Avro's JSON encoding
    #[arg(long, requires = "decode")]
    logical_types: bool,
    /// Print keys as numbers of Java's serializers, also with --decode
    #[arg(long, value_enum, value_name = "TYPE")]
    key_as: Option<NumberType>,
    /// The same for values
    #[arg(long, value_enum, value_name = "TYPE")]
    value_as: Option<NumberType>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum NumberType {
    /// Short, Integer or Long
    Integer,
    /// Float or Double
    Float,
}

impl NumberType {
    /// The number as text, or `None` if the data is no number of this type.
    fn decode(self, data: &[u8]) -> Option<String> {
        match self {
            Self::Integer => numbers::integer(data).map(|number| number.to_string()),
            Self::Float => numbers::float(data),
        }
    }
}

#[derive(Clone, Copy)]
enum Part {
    Key,
    Value,
}

impl Part {
    /// The subject under which the registry usually has this part's schemas, such as `orders-value`.
    fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }

    fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// The value of the header that can carry this part's schema id. If the header is repeated, the last one counts.
    fn schema_header(self, record: &ConsumerRecord) -> Option<&[u8]> {
        let header_name = match self {
            Self::Key => KEY_HEADER,
            Self::Value => VALUE_HEADER,
        };
        let (_name, value) = record.headers.iter().rfind(|(name, _)| name == header_name)?;
        value.as_deref()
    }

    /// Prints a warning about this part of the record. `problem` continues the sentence "the key at offset …".
    fn warn(self, record: &ConsumerRecord, problem: &str) {
        let place = format!("offset {} of {}-{}", record.offset, record.topic, record.partition);
        eprintln!("lockgate: the {} at {place} {problem}", self.name());
    }
}

impl DecodingArgs {
    pub(super) fn decoder(&self, registry: Registry) -> RecordDecoder<'_> {
        RecordDecoder {
            args: self,
            registry,
            schemas_by_id_and_subject: HashMap::new(),
            checked_for_numbers: HashSet::new(),
        }
    }
}

pub(super) struct RecordDecoder<'a> {
    args: &'a DecodingArgs,
    registry: Registry,
    /// `None` if the registry does not know the id.
    schemas_by_id_and_subject: HashMap<(SchemaId, String), Option<Schema>>,
    checked_for_numbers: HashSet<(SchemaId, String)>,
}

impl RecordDecoder<'_> {
    /// Replaces keys and values by text: a number for `--key-as` and `--value-as`, or JSON for `--decode`. Those that
    /// cannot be decoded stay as they are.
    pub(super) async fn decode(&mut self, records: &mut [ConsumerRecord]) -> CliResult {
        for record in records {
            if let Some(text) = self.decode_part(record, Part::Key).await? {
                record.key = Some(text);
            }
            if let Some(text) = self.decode_part(record, Part::Value).await? {
                record.value = Some(text);
            }
        }
        Ok(())
    }

    /// `None` if the key or value stays as it is.
    async fn decode_part(&mut self, record: &ConsumerRecord, part: Part) -> CliResult<Option<Bytes>> {
        let (data, number_type) = match part {
            Part::Key => (&record.key, self.args.key_as),
            Part::Value => (&record.value, self.args.value_as),
        };
        let Some(data) = data else { return Ok(None) };

        match number_type {
            Some(number_type) => Ok(decode_as_number(record, part, data, number_type)),
            None if self.args.decode => self.decode_with_schema(record, part, data).await,
            None => Ok(None),
        }
    }

    async fn decode_with_schema(
        &mut self,
        record: &ConsumerRecord,
        part: Part,
        data: &[u8],
    ) -> CliResult<Option<Bytes>> {
        let header = part.schema_header(record);
        let Some((id, data_without_id)) = framing::unframe(data, header) else { return Ok(None) };

        let notation = notation(self.args.logical_types);
        let subject = part.subject(&record.topic);
        let Some(schema) = self.schema(id, subject).await? else { return Ok(None) };
        let decode_result = schema.decode_text(&data_without_id, notation);

        // Exactly eight bytes without a schema header could also be a `long`.
        if let Some(number) = numbers::framed_lookalike(data, header) {
            self.warn_if_number(record, part, id, number).await;
        }

        match decode_result {
            Ok(json) => Ok(Some(Bytes::from(json))),
            Err(error) => {
                part.warn(record, &format!("does not match its schema, and is printed as it is: {error}"));
                Ok(None)
            }
        }
    }

    /// Checks a part whose bytes can be read both as a schema id with data, and as the binary `number`. If the schema
    /// does not belong to the part's subject, the number is more likely, and a warning says so.
    async fn warn_if_number(&mut self, record: &ConsumerRecord, part: Part, id: SchemaId, number: i64) {
        let subject = part.subject(&record.topic);
        let is_first_time = self.checked_for_numbers.insert((id, subject.clone()));
        if is_first_time && !self.belongs_to(id, &subject).await {
            let advice = format!("if it is the number {number}, use --{}-as integer", part.name());
            part.warn(record, &format!("names a schema that {subject} does not have; {advice}"));
        }
    }

    /// Whether the schema with this id is a version of the subject. False if the registry cannot tell.
    async fn belongs_to(&self, id: SchemaId, subject: &str) -> bool {
        let Ok(registered) = self.registry.by_id(id, subject).await else { return false };
        matches!(self.registry.look_up(subject, &registered.definition).await, Ok(Some(_)))
    }

    /// `None` if the registry does not know the id.
    async fn schema(&mut self, id: SchemaId, subject: String) -> CliResult<Option<&Schema>> {
        if self.schemas_by_id_and_subject.len() > MAX_CACHED_IDS {
            self.schemas_by_id_and_subject.clear();
        }

        let cached_schema = match self.schemas_by_id_and_subject.entry((id, subject)) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let (_id, subject) = entry.key();
                let schema = fetch_schema_by_id(&self.registry, id, subject).await?;
                entry.insert(schema)
            }
        };
        Ok(cached_schema.as_ref())
    }
}

async fn fetch_schema_by_id(registry: &Registry, id: SchemaId, subject: &str) -> CliResult<Option<Schema>> {
    let Some(registered) = optional(registry.by_id(id, subject).await)? else { return Ok(None) };
    Ok(Some(registry.parse(&registered).await?))
}

fn decode_as_number(record: &ConsumerRecord, part: Part, data: &[u8], number_type: NumberType) -> Option<Bytes> {
    let number = number_type.decode(data);
    if number.is_none() {
        part.warn(record, &format!("is no number with its {} bytes, and is printed as it is", data.len()));
    }
    number.map(Bytes::from)
}
