//! A client of the schema registry.
//!
//! Lockgate's registry is asked over the connection of [`Admin`], so it needs no address, tunnel or credential of its own.
//!
//! The terms are Confluent's.

mod batches;
mod transport;

use std::collections::HashSet;
use std::sync::Arc;

use futures_util::future::try_join_all;
use lockgate_extensions::registry::SubjectSummaries;
use lockgate_schema_formats::framing::SchemaId;
use lockgate_schema_formats::{
    Budget, CompatibilityLevel, MAX_REFERENCES, ReferencedText, Schema, SchemaReference, SchemaType,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::{Admin, Error, Result};
use batches::RequestBatcher;
pub use lockgate_common::names::REGISTRY_MEDIA_TYPE as MEDIA_TYPE;
use transport::{Response, Transport};

/// The version number that the registry takes as "the latest version".
const LATEST_VERSION: i32 = -1;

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

/// A client of one schema registry. With Lockgate's, the concurrent requests of a client and its clones share round trips.
#[derive(Clone)]
pub struct Registry(Transport);

impl Admin {
    pub fn schema_registry(&self) -> Registry {
        Registry(Transport::Broker(Arc::new(RequestBatcher::new(self.clone()))))
    }
}

/// Percent-encodes a path segment or a query value.
fn escaped(text: &str) -> String {
    const PERCENT_ENCODED_CHARACTERS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(text, PERCENT_ENCODED_CHARACTERS).to_string()
}

/// The path of a subject below `route`. An empty name is refused, because the path would then be another route.
fn path(route: &str, subject: &str) -> Result<String> {
    if subject.is_empty() {
        Err(Error::Settings("The name of the subject is empty.".to_owned()))
    } else {
        Ok(format!("{route}/{}", escaped(subject)))
    }
}

fn level_in_config(config: &Value) -> Option<CompatibilityLevel> {
    config["compatibilityLevel"].as_str()?.parse().ok()
}

/// `None` if the registry says that the subject, version, schema or setting does not exist, or is deleted.
pub fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::Registry(error)) if error.is_missing() => Ok(None),
        result => result.map(Some),
    }
}

/// The warning for a version that is older than the `latest` one of its subject.
pub fn older_version_text(subject: &str, version: i32, latest: i32) -> Option<String> {
    if version >= latest {
        return None;
    }
    Some(format!(
        "The schema is an older version of {subject}: it is version {version}, and the latest version stays {latest}. \
         Clients that use the latest version do not get it. To go back to it, delete the later versions."
    ))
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

/// Parses `NAME=SUBJECT[@VERSION]`. Without a version, the reference is to the latest one.
pub fn parse_reference(text: &str) -> Result<SchemaReference, String> {
    let (name, target) = text.split_once('=').ok_or("it must be written as NAME=SUBJECT or NAME=SUBJECT@VERSION")?;
    let (subject, version) = subject_and_version(target);
    Ok(SchemaReference {
        name: name.to_owned(),
        subject: subject.to_owned(),
        version: version.unwrap_or(LATEST_VERSION),
    })
}

impl Registry {
    /// Any registry with Confluent's API. `user_info` is `user:password`.
    pub fn at_url(url: &str, user_info: Option<&str>) -> Result<Self> {
        Transport::http(url, user_info).map(Self)
    }

    async fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T> {
        self.call("GET", target, None).await
    }

    /// Sends a request, and parses the JSON of the response. `target` is the path with its query.
    async fn call<T: DeserializeOwned>(&self, method: &str, target: &str, request_body: Option<Value>) -> Result<T> {
        let Self(transport) = self;
        let request_text = request_body.map(|json| json.to_string()).unwrap_or_default();
        let Response { status, body } = transport.send(method, target, request_text).await?;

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
        self.get(&format!("/subjects?deleted={with_deleted}")).await
    }

    /// The latest version and the level of all subjects. Only Lockgate's registry has this request.
    pub async fn summaries(&self) -> Result<SubjectSummaries> {
        self.get("/lockgate/subjects").await
    }

    /// Calls `read` for each item, for as many at a time as suit the registry. Returns the results in the items' order.
    pub async fn read_each<'a, I, T, F: Future<Output = Result<T>>>(
        &self,
        items: &'a [I],
        read: impl Fn(&'a I) -> F,
    ) -> Result<Vec<T>> {
        let Self(transport) = self;
        let mut results = Vec::with_capacity(items.len());
        for chunk in items.chunks(transport.concurrency()) {
            let mut reads = Vec::new();
            for item in chunk {
                reads.push(read(item));
            }
            results.extend(try_join_all(reads).await?);
        }
        Ok(results)
    }

    pub async fn versions(&self, subject: &str, with_deleted: bool) -> Result<Vec<i32>> {
        let path = path("/subjects", subject)?;
        self.get(&format!("{path}/versions?deleted={with_deleted}")).await
    }

    /// A version of a subject, or the latest one if there is no number.
    pub async fn version(&self, subject: &str, version: Option<i32>) -> Result<RegisteredSchema> {
        let version = version.map_or_else(|| "latest".to_owned(), |version| version.to_string());
        let path = path("/subjects", subject)?;
        self.get(&format!("{path}/versions/{version}")).await
    }

    /// `None` if the subject does not exist.
    pub async fn latest_version(&self, subject: &str) -> Result<Option<RegisteredSchema>> {
        optional(self.version(subject, None).await)
    }

    /// Fetches a schema by its id. Numeric ids are unique only within a context, so the registry looks in the context of
    /// `subject`. An empty subject selects no particular context.
    pub async fn by_id(&self, id: SchemaId, subject: &str) -> Result<RegisteredSchema> {
        let target = match id {
            SchemaId::Id(id) => format!("/schemas/ids/{id}?subject={}", escaped(subject)),
            SchemaId::Guid(guid) => format!("/schemas/guids/{:032x}", u128::from_be_bytes(guid)),
        };
        self.get(&target).await
    }

    /// Finds the subject's version whose schema is equivalent to `schema`.
    pub async fn look_up(&self, subject: &str, schema: &SchemaDefinition) -> Result<Option<RegisteredSchema>> {
        let path = path("/subjects", subject)?;
        optional(self.call("POST", &path, Some(schema.body())).await)
    }

    /// Adds a version to the subject and returns it. If a version has an equivalent schema already, returns that one instead.
    pub async fn register(&self, subject: &str, schema: &SchemaDefinition) -> Result<RegisteredSchema> {
        let path = path("/subjects", subject)?;
        self.call("POST", &format!("{path}/versions"), Some(schema.body())).await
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

        let level_parameter = level.map(|level| format!("&compatibility={}", level.name())).unwrap_or_default();
        let path = path("/compatibility/subjects", subject)?;
        let target = format!("{path}/versions?verbose=true{level_parameter}");
        let response: CompatibilityResponse = self.call("POST", &target, Some(schema.body())).await?;
        Ok(response.messages)
    }

    /// Deletes one version, or all if `version` is `None`. Returns the numbers of the deleted versions.
    pub async fn delete(&self, subject: &str, version: Option<i32>, permanent: bool) -> Result<Vec<i32>> {
        let path = path("/subjects", subject)?;
        match version {
            None => self.call("DELETE", &format!("{path}?permanent={permanent}"), None).await,
            Some(version) => {
                let target = format!("{path}/versions/{version}?permanent={permanent}");
                let deleted_version = self.call("DELETE", &target, None).await?;
                Ok(vec![deleted_version])
            }
        }
    }

    /// The level that is set on the subject itself, if any. With an empty subject, the level of the whole registry.
    pub async fn compatibility(&self, subject: &str) -> Result<Option<CompatibilityLevel>> {
        let target = format!("/config/{}", escaped(subject));
        let config: Option<Value> = optional(self.get(&target).await)?;
        Ok(config.as_ref().and_then(level_in_config))
    }

    /// The level that applies to a subject: its own, or else that of its context or of the whole registry.
    pub async fn effective_compatibility(&self, subject: &str) -> Result<CompatibilityLevel> {
        let path = path("/config", subject)?;
        let config: Value = self.get(&format!("{path}?defaultToGlobal=true")).await?;
        Ok(level_in_config(&config).unwrap_or_default())
    }

    /// Sets the subject's own level, or removes it with `None`. The subject's other settings stay.
    pub async fn set_compatibility(&self, subject: &str, level: Option<CompatibilityLevel>) -> Result<()> {
        let path = path("/config", subject)?;
        match level {
            Some(level) => self.put_config(&path, json!({"compatibility": level})).await,
            None => self.remove_compatibility(&path).await,
        }
    }

    async fn remove_compatibility(&self, config_path: &str) -> Result<()> {
        // The API deletes only a whole config. It returns that config, so the other settings can be put back.
        let deleted_config = optional(self.call("DELETE", config_path, None).await)?;
        let mut other_settings: Map<_, _> = deleted_config.unwrap_or_default();
        other_settings.remove("compatibilityLevel");
        if other_settings.is_empty() {
            return Ok(());
        }
        self.put_config(config_path, other_settings.into()).await
    }

    async fn put_config(&self, config_path: &str, config: Value) -> Result<()> {
        self.call::<Value>("PUT", config_path, Some(config)).await?;
        Ok(())
    }

    async fn live_versions(&self, subject: &str) -> Result<Vec<i32>> {
        let with_deleted = false;
        self.versions(subject, with_deleted).await
    }

    /// A warning if a version is not the latest one of its subject.
    pub async fn older_version_warning(&self, subject: &str, version: i32) -> Result<Option<String>> {
        let versions = optional(self.live_versions(subject).await)?.unwrap_or_default();
        Ok(versions.into_iter().max().and_then(|latest| older_version_text(subject, version, latest)))
    }

    /// Lets Lockgate write to a schemas topic that another registry has written. Returns a JSON object with the counts
    /// `subjects` and `versions`.
    pub async fn take_over(&self) -> Result<Value> {
        self.call("POST", "/lockgate/take-over", None).await
    }

    /// Parses a schema, after fetching its direct and indirect references.
    pub async fn parse(&self, schema: &RegisteredSchema) -> Result<Schema> {
        let texts = self.fetch_references(schema).await?;

        let parsed =
            Schema::parse(schema.definition.schema_type, &schema.definition.schema, &texts, &Budget::for_stored());
        parsed.map_err(|error| Error::Unusable {
            what: "schema",
            place: format!("id {}", schema.id),
            reason: error.to_string(),
        })
    }

    /// Fetches the texts of up to `MAX_REFERENCES` direct and indirect references, breadth first and once for each name.
    async fn fetch_references(&self, schema: &RegisteredSchema) -> Result<Vec<ReferencedText>> {
        let mut texts = Vec::new();
        let mut seen_names = HashSet::new();
        let mut references: Vec<_> = schema.qualified_references().collect();

        while !references.is_empty() {
            references.retain(|reference| seen_names.insert(reference.name.clone()));
            references.truncate(MAX_REFERENCES - texts.len());
            let schemas = self.read_each(&references, |reference| self.referenced_version(reference)).await?;

            let mut next_references = Vec::new();
            for (reference, schema) in references.into_iter().zip(schemas) {
                next_references.extend(schema.qualified_references());
                texts.push(ReferencedText { name: reference.name, text: schema.definition.schema });
            }
            references = next_references;
        }
        Ok(texts)
    }

    async fn referenced_version(&self, reference: &SchemaReference) -> Result<RegisteredSchema> {
        let path = path("/subjects", &reference.subject)?;
        self.get(&format!("{path}/versions/{}?deleted=true", reference.version)).await
    }
}

impl RegisteredSchema {
    /// The schema's references. A reference that names no context gets the context of this schema's subject.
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
