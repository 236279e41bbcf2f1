//! The records of `_schemas`, in the format of Confluent's registry. Keys and values are JSON. Compaction compares the bytes of
//! keys, so their fields have Confluent's order.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use lockgate_schema_formats::{CompatibilityLevel, SchemaReference, SchemaType};
use serde::de::Error;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::model::stored_schema::{StoredSchema, annotations};

/// A change of the registry. Configs and modes of the whole registry have an empty subject. A value of `None` is a removal.
#[derive(Clone, Debug, PartialEq)]
pub enum RegistryRecord {
    Version {
        subject: String,
        version: i32,
        value: Option<SubjectVersion>,
    },
    /// Soft deletion of all versions up to this one.
    DeleteSubject {
        subject: String,
        version: i32,
    },
    /// Removes the soft-deleted versions. Only other registries write it.
    ClearSubject {
        subject: String,
    },
    Config {
        subject: String,
        value: Option<SubjectConfig>,
    },
    Mode {
        subject: String,
        value: Option<Mode>,
    },
    Owner(OwnerMark),
}

#[derive(Clone, Debug, PartialEq)]
pub struct SubjectVersion {
    pub(crate) id: i32,
    pub(crate) deleted: bool,
    pub(crate) schema: Arc<StoredSchema>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SubjectConfig {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) compatibility_level: Option<CompatibilityLevel>,
    /// Only versions with the same value of this metadata property are compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) compatibility_group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) normalize: Option<bool>,
    /// The subject that this name stands for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) alias: Option<String>,
}

impl SubjectConfig {
    /// Fills in the settings that are not set from `other`.
    pub(crate) fn or(self, other: &Self) -> Self {
        Self {
            compatibility_level: self.compatibility_level.or(other.compatibility_level),
            compatibility_group: self.compatibility_group.or_else(|| other.compatibility_group.clone()),
            normalize: self.normalize.or(other.normalize),
            alias: self.alias.or_else(|| other.alias.clone()),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// The registry is read-only, also for subjects with a mode of their own.
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    /// Registrations name their id, and are not checked for compatibility.
    Import,
}

/// Ends each write of Lockgate. If the topic ends with anything else, another registry has written to it, and changes
/// are refused until a *take-over*: a request that only appends such a mark.
///
/// It is the value of a NOOP record, which other registries skip.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OwnerMark {
    /// The topic to which the mark was written. If it differs from the topic that has the mark, the mark was mirrored.
    pub lockgate_topic_id: Uuid,
    /// The highest schema id so far. It keeps the ids of permanently deleted schemas from being used again after compaction.
    pub max_id: i32,
}

#[derive(Deserialize)]
struct StoredKey {
    keytype: String,
    subject: Option<String>,
    version: Option<i32>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredVersion {
    id: i32,
    schema: String,
    schema_type: Option<SchemaType>,
    references: Option<Vec<SchemaReference>>,
    metadata: Option<Value>,
    rule_set: Option<Value>,
    deleted: Option<bool>,
    /// The schema's GUID in base64. If present, it replaces the computed one.
    md5: Option<String>,
}

impl From<StoredVersion> for SubjectVersion {
    fn from(stored: StoredVersion) -> Self {
        let kind = stored.schema_type.unwrap_or_default();
        let references = stored.references.unwrap_or_default();
        let mut schema =
            StoredSchema::new(kind, &stored.schema, references, annotations(stored.metadata, stored.rule_set));
        if let Some(md5) = stored.md5
            && let Ok(bytes) = BASE64_STANDARD.decode(md5)
            && let Ok(guid) = bytes.try_into()
        {
            schema.guid = guid;
        }
        Self { id: stored.id, deleted: stored.deleted == Some(true), schema: Arc::new(schema) }
    }
}

impl RegistryRecord {
    /// Decodes a record. Returns `None` for records without an effect here, such as those of unknown types. An empty value counts
    /// as a tombstone.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, serde_json::Error> {
        let StoredKey { keytype, subject, version } = serde_json::from_slice(key)?;
        let subject = subject.unwrap_or_default();
        let value = value.filter(|value| !value.is_empty());

        Ok(match keytype.as_str() {
            "SCHEMA" => {
                let version = version.ok_or_else(|| serde_json::Error::missing_field("version"))?;
                let stored_version: Option<StoredVersion> = value.map(serde_json::from_slice).transpose()?;
                Some(Self::Version { subject, version, value: stored_version.map(SubjectVersion::from) })
            }
            "DELETE_SUBJECT" => {
                let version = Option::deserialize(json_field(value, "version")?)?;
                version.map(|version| Self::DeleteSubject { subject, version })
            }
            "CLEAR_SUBJECT" if value.is_some() => Some(Self::ClearSubject { subject }),
            "CONFIG" => Some(Self::Config { subject, value: value.map(serde_json::from_slice).transpose()? }),
            "MODE" => Some(Self::Mode { subject, value: Option::deserialize(json_field(value, "mode")?)? }),
            // The NOOP records of other registries have no owner mark, and are skipped.
            "NOOP" => value.and_then(|value| serde_json::from_slice(value).ok()).map(Self::Owner),
            _ => None,
        })
    }

    /// Encodes the record as its key and its value. A removal has no value: it is a tombstone.
    pub fn encode(&self) -> (String, Option<String>) {
        match self {
            Self::Owner(mark) => (r#"{"keytype":"NOOP","magic":0}"#.to_owned(), Some(json!(mark).to_string())),
            Self::Version { subject, version, value } => {
                let fields = value.as_ref().map(|value| value.to_stored(*version));
                (encode_version_key(subject, *version), encode_value(subject, fields))
            }
            Self::DeleteSubject { subject, version } => {
                let fields = Some(json!({"version": version}));
                (encode_key("DELETE_SUBJECT", subject), encode_value(subject, fields))
            }
            Self::ClearSubject { subject } => {
                let fields = Some(json!({}));
                (encode_key("CLEAR_SUBJECT", subject), encode_value(subject, fields))
            }
            Self::Config { subject, value } => {
                let fields = value.as_ref().map(|config| json!(config));
                (encode_key("CONFIG", subject), encode_value(subject, fields))
            }
            Self::Mode { subject, value } => {
                let fields = value.map(|mode| json!({"mode": mode}));
                (encode_key("MODE", subject), encode_value(subject, fields))
            }
        }
    }
}

/// The subject in a key. It is null for the whole registry.
fn subject_json(subject: &str) -> Value {
    if subject.is_empty() { Value::Null } else { json!(subject) }
}

fn encode_key(keytype: &str, subject: &str) -> String {
    let subject = subject_json(subject);
    format!(r#"{{"keytype":"{keytype}","subject":{subject},"magic":0}}"#)
}

fn encode_version_key(subject: &str, version: i32) -> String {
    let subject = subject_json(subject);
    format!(r#"{{"keytype":"SCHEMA","subject":{subject},"version":{version},"magic":1}}"#)
}

/// Encodes a record's value, which repeats the subject of the key. A tombstone has no `fields`, and gets no value.
fn encode_value(subject: &str, fields: Option<Value>) -> Option<String> {
    let mut fields = fields?;
    if !subject.is_empty() {
        fields["subject"] = json!(subject);
    }
    Some(fields.to_string())
}

/// One field of a record's value. It is null if the field is missing, or if the record is a tombstone.
fn json_field(value: Option<&[u8]>, name: &str) -> Result<Value, serde_json::Error> {
    let Some(bytes) = value else { return Ok(Value::Null) };
    let json: Value = serde_json::from_slice(bytes)?;
    Ok(json[name].clone())
}

impl SubjectVersion {
    fn to_stored(&self, version: i32) -> Value {
        let mut json = self.schema.to_json();
        json["version"] = version.into();
        json["id"] = self.id.into();
        json["deleted"] = self.deleted.into();
        if !self.schema.annotations.is_empty() {
            // The GUID is stored, because other registries would compute another one for a schema with annotations.
            json["md5"] = BASE64_STANDARD.encode(self.schema.guid).into();
        }
        json
    }
}
