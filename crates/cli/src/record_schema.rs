//! Converts keys and values between JSON and the formats of their schemas, for `produce` and `consume`.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use bytes::Bytes;
use clap::Args;
use krafka::consumer::ConsumerRecord;
use lockgate_client::registry::{Registry, optional};
use lockgate_schema::Schema;
use lockgate_schema::framing::{self, KEY_HEADER, SchemaId, VALUE_HEADER};

use super::failure::CliResult;
use super::record_line::RecordContent;
use super::schema::subject_and_version;

/// Binary data can look like any id.
const MAX_CACHED_IDS: usize = 1_000;

#[derive(Debug, Args)]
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
}

pub(super) struct RecordEncoder<'a> {
    args: &'a EncodingArgs,
    /// With their ids.
    key: Option<(i32, Schema)>,
    value: Option<(i32, Schema)>,
}

impl EncodingArgs {
    pub(super) async fn encoder(&self, registry: &Registry) -> CliResult<RecordEncoder<'_>> {
        let fetch = async |name: &Option<String>| -> CliResult<_> {
            let Some((subject, version)) = name.as_deref().map(subject_and_version) else { return Ok(None) };
            let registered = registry.version(subject, version).await?;
            Ok(Some((registered.id, registry.parse(&registered).await?)))
        };
        Ok(RecordEncoder { args: self, key: fetch(&self.key_schema).await?, value: fetch(&self.value_schema).await? })
    }
}

impl RecordEncoder<'_> {
    pub(super) fn encode(&self, mut content: RecordContent) -> Result<RecordContent, String> {
        let parts = [
            ("key", &mut content.key, &self.key, &self.args.key_message),
            ("value", &mut content.value, &self.value, &self.args.value_message),
        ];
        for (part, data, schema, message) in parts {
            let (Some(data), Some((id, schema))) = (data, schema) else { continue };
            let json =
                serde_json::from_slice(data).map_err(|error| format!("the {part} is not valid JSON: {error}"))?;
            let encoded = schema
                .encode(&json, message.as_deref())
                .map_err(|error| format!("the {part} does not match its schema: {error}"))?;
            *data = framing::frame(*id, &encoded).into();
        }
        Ok(content)
    }
}

pub(super) struct RecordDecoder {
    registry: Registry,
    /// By id and subject. `None` if the registry does not know the id.
    schemas: HashMap<(SchemaId, String), Option<Schema>>,
}

impl RecordDecoder {
    pub(super) fn new(registry: Registry) -> Self {
        Self { registry, schemas: HashMap::new() }
    }

    /// Replaces keys and values that have a known schema by JSON. The others stay as they are.
    pub(super) async fn decode(&mut self, records: &mut [ConsumerRecord]) -> CliResult {
        for record in records {
            for (part, header, data) in
                [("key", KEY_HEADER, &mut record.key), ("value", VALUE_HEADER, &mut record.value)]
            {
                let header =
                    record.headers.iter().rfind(|(name, _)| name == header).and_then(|(_, value)| value.as_deref());
                let Some((id, bytes)) = data.as_ref().and_then(|data| framing::unframe(data, header)) else { continue };
                let Some(schema) = self.schema(id, format!("{}-{part}", record.topic)).await? else { continue };
                match schema.decode(&bytes) {
                    Ok(json) => *data = Some(Bytes::from(json.to_string())),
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
