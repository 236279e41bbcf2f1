//! A client of the schema registry.
//!
//! Lockgate's registry is asked over the connection of [`Admin`], so it needs no address, tunnel or credential of its own.

mod transport;

use std::collections::{HashSet, VecDeque};

use lockgate_schema_formats::framing::SchemaId;
use lockgate_schema_formats::{
    Budget, CompatibilityLevel, MAX_REFERENCES, ReferencedText, Schema, SchemaReference, SchemaType,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::{Admin, Error, Result};
pub use lockgate_common::names::REGISTRY_MEDIA_TYPE as MEDIA_TYPE;
use transport::Transport;

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, thiserror::Error)]
#[error("{message} (error {error_code} of the schema registry)")]
pub struct RegistryError {
    pub error_code: u32,
    pub message: String,
}

impl RegistryError {
    pub const INCOMPATIBLE: u32 = 409;
    pub const INVALID_SCHEMA: u32 = 42201;
    /// The broker's registry is not enabled.
    pub const OFF: u32 = 501;

    /// Whether the subject, version, schema or setting does not exist, or is deleted.
    fn is_missing(&self) -> bool {
        const SUBJECT_NOT_FOUND: u32 = 40401;
        const VERSION_NOT_FOUND: u32 = 40402;
        const SCHEMA_NOT_FOUND: u32 = 40403;
        const SUBJECT_DELETED: u32 = 40404;
        const VERSION_DELETED: u32 = 40406;
        const CONFIG_NOT_FOUND: u32 = 40408;

        [SUBJECT_NOT_FOUND, VERSION_NOT_FOUND, SCHEMA_NOT_FOUND, SUBJECT_DELETED, VERSION_DELETED, CONFIG_NOT_FOUND]
            .contains(&self.error_code)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaDefinition {
    #[serde(default, alias = "schemaType")]
    pub schema_type: SchemaType,
    pub schema: String,
    #[serde(default)]
    pub references: Vec<SchemaReference>,
}

impl SchemaDefinition {
    fn body(&self) -> Value {
        json!({"schemaType": self.schema_type, "schema": self.schema, "references": self.references})
    }
}

/// A version of a subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredSchema {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    #[serde(flatten)]
    pub definition: SchemaDefinition,
}

#[derive(Clone)]
pub struct Registry(Transport);

impl Admin {
    pub fn schema_registry(&self) -> Registry {
        Registry(Transport::Broker(self.clone()))
    }
}

fn escaped(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// The path of a subject below `route`. An empty name is refused, because the path would then be another route.
fn path(route: &str, subject: &str) -> Result<String> {
    if subject.is_empty() {
        Err(Error::Settings("The name of the subject is empty.".to_owned()))
    } else {
        Ok(format!("{route}/{}", escaped(subject)))
    }
}

/// `None` if the registry says that the subject, version, schema or setting does not exist, or is deleted.
pub fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::Registry(error)) if error.is_missing() => Ok(None),
        result => result.map(Some),
    }
}

/// Splits `SUBJECT[@VERSION]`.
pub fn subject_and_version(text: &str) -> (&str, Option<i32>) {
    if let Some((subject, version)) = text.rsplit_once('@')
        && let Ok(version) = version.parse()
    {
        return (subject, Some(version));
    }
    (text, None)
}

/// Parses `NAME=SUBJECT[@VERSION]`. The registry takes version -1 as the latest one.
pub fn parse_reference(text: &str) -> Result<SchemaReference, String> {
    let (name, target) = text.split_once('=').ok_or("it must be written as NAME=SUBJECT or NAME=SUBJECT@VERSION")?;
    let (subject, version) = subject_and_version(target);
    Ok(SchemaReference { name: name.to_owned(), subject: subject.to_owned(), version: version.unwrap_or(-1) })
}

impl Registry {
    /// Any registry with Confluent's API. `user_info` is `user:password`.
    pub fn at_url(url: &str, user_info: Option<&str>) -> Result<Self> {
        Transport::http(url, user_info).map(Self)
    }

    async fn call<T: DeserializeOwned>(&self, method: &str, target: &str, body: Option<Value>) -> Result<T> {
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let (status, body) = self.0.send(method, target, body).await?;

        let unreadable = |error| Error::Answer {
            what: format!("{method} {target}"),
            server: "the schema registry".to_owned(),
            reason: format!("status {status}, {error}"),
        };
        match status {
            200 => serde_json::from_slice(&body).map_err(unreadable),
            _ => Err(Error::Registry(serde_json::from_slice(&body).map_err(unreadable)?)),
        }
    }

    pub async fn subjects(&self, with_deleted: bool) -> Result<Vec<String>> {
        self.call("GET", &format!("/subjects?deleted={with_deleted}"), None).await
    }

    pub async fn versions(&self, subject: &str, with_deleted: bool) -> Result<Vec<i32>> {
        self.call("GET", &format!("{}/versions?deleted={with_deleted}", path("/subjects", subject)?), None).await
    }

    /// A version of a subject, or the latest one if there is no number.
    pub async fn version(&self, subject: &str, version: Option<i32>) -> Result<RegisteredSchema> {
        let version = version.map_or_else(|| "latest".to_owned(), |version| version.to_string());
        self.call("GET", &format!("{}/versions/{version}", path("/subjects", subject)?), None).await
    }

    /// Fetches a schema by its id. Ids are unique only within a context, which `subject` selects unless it is empty.
    pub async fn by_id(&self, id: SchemaId, subject: &str) -> Result<RegisteredSchema> {
        let target = match id {
            SchemaId::Id(id) => format!("/schemas/ids/{id}?subject={}", escaped(subject)),
            SchemaId::Guid(guid) => format!("/schemas/guids/{:032x}", u128::from_be_bytes(guid)),
        };
        self.call("GET", &target, None).await
    }

    /// The version with an equivalent schema.
    pub async fn look_up(&self, subject: &str, schema: &SchemaDefinition) -> Result<Option<RegisteredSchema>> {
        optional(self.call("POST", &path("/subjects", subject)?, Some(schema.body())).await)
    }

    /// Returns the new version, or the one with an equivalent schema.
    pub async fn register(&self, subject: &str, schema: &SchemaDefinition) -> Result<RegisteredSchema> {
        self.call("POST", &format!("{}/versions", path("/subjects", subject)?), Some(schema.body())).await
    }

    /// The reasons why the schema is incompatible, at `level` or else at the subject's own level. Empty if it is compatible.
    pub async fn incompatibilities(
        &self,
        subject: &str,
        schema: &SchemaDefinition,
        level: Option<CompatibilityLevel>,
    ) -> Result<Vec<String>> {
        #[derive(Deserialize)]
        struct CompatibilityResponse {
            messages: Vec<String>,
        }

        let level = level.map(|level| format!("&compatibility={}", level.name())).unwrap_or_default();
        let target = format!("{}/versions?verbose=true{level}", path("/compatibility/subjects", subject)?);
        let response: CompatibilityResponse = self.call("POST", &target, Some(schema.body())).await?;
        Ok(response.messages)
    }

    /// Deletes one version or all, and returns their numbers.
    pub async fn delete(&self, subject: &str, version: Option<i32>, permanent: bool) -> Result<Vec<i32>> {
        let path = path("/subjects", subject)?;
        match version {
            None => self.call("DELETE", &format!("{path}?permanent={permanent}"), None).await,
            Some(version) => {
                Ok(vec![self.call("DELETE", &format!("{path}/versions/{version}?permanent={permanent}"), None).await?])
            }
        }
    }

    /// The subject's own level. An empty subject is the whole registry.
    pub async fn compatibility(&self, subject: &str) -> Result<Option<CompatibilityLevel>> {
        let config: Option<Value> = optional(self.call("GET", &format!("/config/{}", escaped(subject)), None).await)?;
        Ok(config.and_then(|config| config["compatibilityLevel"].as_str()?.parse().ok()))
    }

    /// The level that applies to a subject: its own, or else that of its context or of the whole registry.
    pub async fn effective_compatibility(&self, subject: &str) -> Result<CompatibilityLevel> {
        let config: Value =
            self.call("GET", &format!("{}?defaultToGlobal=true", path("/config", subject)?), None).await?;
        Ok(config["compatibilityLevel"].as_str().and_then(|level| level.parse().ok()).unwrap_or_default())
    }

    /// Sets the subject's own level, or removes it with `None`. The subject's other settings stay.
    pub async fn set_compatibility(&self, subject: &str, level: Option<CompatibilityLevel>) -> Result<()> {
        let path = path("/config", subject)?;
        let config = match level {
            Some(level) => json!({"compatibility": level}),
            // The API deletes only a whole config. It returns that config, so the other settings can be put back.
            None => {
                let deleted_config = optional(self.call("DELETE", &path, None).await)?;
                let mut other_settings: Map<_, _> = deleted_config.unwrap_or_default();
                other_settings.remove("compatibilityLevel");
                if other_settings.is_empty() {
                    return Ok(());
                }
                other_settings.into()
            }
        };

        self.call::<Value>("PUT", &path, Some(config)).await?;
        Ok(())
    }

    /// A warning if a version is not the latest one of its subject.
    pub async fn older_version_warning(&self, subject: &str, version: i32) -> Result<Option<String>> {
        let with_deleted = false;
        let versions = optional(self.versions(subject, with_deleted).await)?.unwrap_or_default();
        match versions.into_iter().max() {
            Some(latest) if latest > version => Ok(Some(format!(
                "The schema is an older version of {subject}: it is version {version}, and the latest version stays {latest}. \
                 Clients that use the latest version do not get it. To go back to it, delete the later versions."
            ))),
            _ => Ok(None),
        }
    }

    /// Lets Lockgate write to a topic that another registry has written. Returns the numbers of `subjects` and `versions`.
    pub async fn take_over(&self) -> Result<Value> {
        self.call("POST", "/lockgate/take-over", None).await
    }

    /// Parses a schema, after fetching its direct and indirect references.
    pub async fn parse(&self, schema: &RegisteredSchema) -> Result<Schema> {
        let mut texts = Vec::new();
        let mut names = HashSet::new();
        let mut pending: VecDeque<_> = schema.qualified_references().collect();
        while texts.len() < MAX_REFERENCES
            && let Some(SchemaReference { name, subject, version }) = pending.pop_front()
        {
            let is_new = names.insert(name.clone());
            if is_new {
                let target = format!("{}/versions/{version}?deleted=true", path("/subjects", &subject)?);
                let referenced: RegisteredSchema = self.call("GET", &target, None).await?;
                pending.extend(referenced.qualified_references());
                texts.push(ReferencedText { name, text: referenced.definition.schema });
            }
        }

        let parsed =
            Schema::parse(schema.definition.schema_type, &schema.definition.schema, &texts, &Budget::for_stored());
        parsed.map_err(|error| Error::Unusable {
            what: "schema",
            place: format!("id {}", schema.id),
            reason: error.to_string(),
        })
    }
}

impl RegisteredSchema {
    /// The references, each with the context of this subject unless it names its own.
    pub fn qualified_references(&self) -> impl Iterator<Item = SchemaReference> {
        // A subject in a context is written as `:.context:name`.
        let context = self.subject.strip_prefix(":.").and_then(|rest| rest.split_once(':')).map(|(context, _)| context);
        self.definition.references.iter().cloned().map(move |reference| match context {
            Some(context) if !reference.subject.starts_with(":.") => {
                SchemaReference { subject: format!(":.{context}:{}", reference.subject), ..reference }
            }
            _ => reference,
        })
    }
}
