//! Converts keys and values between JSON and the formats of their schemas, for `produce` and `consume`.

use std::cell::Cell;
use std::collections::HashMap;
use std::collections::hash_map::Entry;

use bytes::Bytes;
use clap::{ArgGroup, Args};
use krafka::consumer::ConsumerRecord;
use lockgate_client::registry::{Registry, optional, subject_and_version};
use lockgate_schema_formats::framing::{self, KEY_HEADER, SchemaId, VALUE_HEADER};
use lockgate_schema_formats::{Notation, Schema};
use serde::de::IgnoredAny;

use super::failure::CliResult;
use super::record_line::{RecordContent, describe_syntax_error, json_text};

/// Binary data can look like any id.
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

pub(super) struct RecordEncoder<'a> {
    args: &'a EncodingArgs,
    /// With their ids.
    key: Option<(i32, Schema)>,
    value: Option<(i32, Schema)>,
    has_warned: Cell<bool>,
}

impl EncodingArgs {
    pub(super) fn has_value_schema(&self) -> bool {
        self.value_schema.is_some()
    }

    pub(super) async fn encoder(&self, registry: &Registry) -> CliResult<RecordEncoder<'_>> {
        let fetch = async |name: &Option<String>| -> CliResult<_> {
            let Some((subject, version)) = name.as_deref().map(subject_and_version) else { return Ok(None) };
            let registered = registry.version(subject, version).await?;
            Ok(Some((registered.id, registry.parse(&registered).await?)))
        };
        let (key, value) = (fetch(&self.key_schema).await?, fetch(&self.value_schema).await?);
        Ok(RecordEncoder { args: self, key, value, has_warned: Cell::new(false) })
    }
}

impl RecordEncoder<'_> {
    pub(super) fn encode(&self, mut content: RecordContent, line: u64) -> Result<RecordContent, String> {
        let parts = [
            ("key", &mut content.key, &self.key, &self.args.key_message),
            ("value", &mut content.value, &self.value, &self.args.value_message),
        ];
        for (part, data, schema, message) in parts {
            let (Some(data), Some((id, schema))) = (data, schema) else { continue };
            let json = json_text(data)?;
            serde_json::from_str::<IgnoredAny>(json)
                .map_err(|error| format!("the {part} is not valid JSON: {}", describe_syntax_error(&error)))?;
            let encoded = schema
                .encode_text(json, message.as_deref(), notation(self.args.logical_types))
                .map_err(|error| format!("the {part} does not match its schema: {error}"))?;
            if let Some(warning) = encoded.warning.filter(|_| !self.has_warned.get()) {
                self.has_warned.set(true);
                eprintln!("lockgate: line {line}, in the {part}: {warning}. Further warnings are not shown.");
            }
            *data = framing::frame(*id, &encoded.bytes).into();
        }
        Ok(content)
    }
}

pub(super) struct RecordDecoder {
    registry: Registry,
    notation: Notation,
    /// By id and subject. `None` if the registry does not know the id.
    schemas: HashMap<(SchemaId, String), Option<Schema>>,
}

impl RecordDecoder {
    pub(super) fn new(registry: Registry, logical_types: bool) -> Self {
        Self { registry, notation: notation(logical_types), schemas: HashMap::new() }
    }

    /// Replaces keys and values that have a known schema by JSON. The others stay as they are.
    pub(super) async fn decode(&mut self, records: &mut [ConsumerRecord]) -> CliResult {
        let notation = self.notation;
        for record in records {
            for (part, header, data) in
                [("key", KEY_HEADER, &mut record.key), ("value", VALUE_HEADER, &mut record.value)]
            {
                let header =
                    record.headers.iter().rfind(|(name, _)| name == header).and_then(|(_, value)| value.as_deref());
                let Some((id, bytes)) = data.as_ref().and_then(|data| framing::unframe(data, header)) else { continue };
                let Some(schema) = self.schema(id, format!("{}-{part}", record.topic)).await? else { continue };
                match schema.decode_text(&bytes, notation) {
                    Ok(json) => *data = Some(Bytes::from(json)),
                    Err(error) => {
                        let place = format!("offset {} of {}-{}", record.offset, record.topic, record.partition);
                        eprintln!(
                            "lockgate: the {part} at {place} does not match its schema, and is printed as it is: {error}"
                        );
                    }
                }
            }
        }
        Ok(())
    }

    async fn schema(&mut self, id: SchemaId, subject: String) -> CliResult<&Option<Schema>> {
        if self.schemas.len() > MAX_CACHED_IDS {
            self.schemas.clear();
        }
        Ok(match self.schemas.entry((id, subject)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => match optional(self.registry.by_id(id, &new.key().1).await)? {
                Some(registered) => new.insert(Some(self.registry.parse(&registered).await?)),
                None => new.insert(None),
            },
        })
    }
}
