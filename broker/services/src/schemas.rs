//! The interface to the schema registry, which lives in a crate above this one, and the protection of the registry's topic.
//!
//! The topic is *protected* once the catalog notes that the registry has written to it. Clients then cannot delete it, or change
//! it in a way that would lose schemas.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_auth::Session;
use lockgate_catalog::namespaces::Namespaces;
use lockgate_catalog::topic_config::{SchemaValidation, list_items};
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_config::Config;
use lockgate_extensions::LimitUsage;
use lockgate_log::LogError;
use lockgate_log::store::Offset;
use uuid::Uuid;

use crate::Services;
use crate::topics::TopicError;

/// The topic with all schemas, configs and modes.
pub const SCHEMAS_TOPIC: &str = "_schemas";
pub const CLEANUP_POLICY: &str = "cleanup.policy";
pub const COMPACT: &str = "compact";
/// How long a change of the topic waits for the registry to read it.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const READ_RETRY_PAUSE: Duration = Duration::from_millis(100);
const HOW_TO_OVERRIDE: &str = "To do it on purpose, first restart the brokers with `schema_registry.enabled = false`";

/// Why the registry's topic cannot be read or written. All causes may be temporary.
#[derive(Debug, thiserror::Error)]
pub enum SchemaLogError {
    #[error("{0}")]
    Unavailable(&'static str),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Peer(#[from] crate::peers::PeerFailure),
    #[error(transparent)]
    Records(#[from] lockgate_log::records::RecordError),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
    #[error("the highest id could not be stored: {0}")]
    Catalog(#[from] lockgate_catalog::CatalogError),
}

#[derive(Default)]
pub struct NamespaceSubjects {
    pub inside: Vec<String>,
    /// The subjects outside of the namespace that those inside refer to.
    pub outside_references: Vec<String>,
}

pub trait SchemaService: Send + Sync {
    /// Answers the request in [`lockgate_extensions::REGISTRY_TAG`].
    fn respond_to_field<'a>(
        &'a self,
        services: &'a Services,
        session: &'a Arc<Session>,
        field: &'a [u8],
    ) -> BoxFuture<'a, Bytes>;

    /// Checks that the records have registered schemas.
    fn validate<'a>(&'a self, services: &'a Services, batches: Vec<SchemaBatch>) -> BoxFuture<'a, SchemaRefusals>;

    /// Reports the usage of the registry's limit, if it has one.
    fn usage(&self, _: &Namespaces, _with_holders: bool) -> Option<LimitUsage> {
        None
    }

    /// Takes a set of exactly one namespace.
    fn contents_of(&self, _namespace: &Namespaces) -> NamespaceSubjects {
        NamespaceSubjects::default()
    }

    /// Notes in the catalog whether the registry has written to its topic. The default suits an implementation without a topic.
    fn update_catalog<'a>(&'a self, _: &'a Services) -> BoxFuture<'a, Result<(), SchemaLogError>> {
        Box::pin(async { Ok(()) })
    }

    /// Answers another broker as the leader of the registry's topic.
    fn answer_as_leader<'a>(
        &'a self,
        services: &'a Services,
        request: SchemaLogRequest,
    ) -> BoxFuture<'a, Result<SchemaLogResponse, LogError>>;
}

fn is_protected(config: &Config, image: &CatalogImage, topic: &Topic) -> bool {
    // `schema_ids.topic` is the catalog's note of the topic that the registry has written to.
    config.schema_registry.enabled && image.schema_ids.topic == Some(topic.id)
}

/// Brings the protection of a topic up to date; call it before [`check_unprotected`]. The topic can have schemas of which the catalog
/// has no note, so the registry may first have to read it and add that note.
pub async fn update_protection(services: &Services, name: &str) -> Result<(), TopicError> {
    let image = services.cluster.catalog.image();
    let is_registry_topic = name == SCHEMAS_TOPIC && services.config.schema_registry.enabled;
    if !is_registry_topic {
        return Ok(());
    }
    let Some(topic) = image.topic(name) else { return Ok(()) };
    if is_protected(&services.config, &image, topic) {
        return Ok(());
    }

    let mut last_error = "timed out".to_owned();
    let retry_until_updated = async {
        while let Err(error) = services.schemas.update_catalog(services).await {
            last_error = error.to_string();
            tokio::time::sleep(READ_RETRY_PAUSE).await;
        }
    };
    let outcome = tokio::time::timeout(READ_TIMEOUT, retry_until_updated).await;

    outcome.map_err(|_| {
        TopicError::Protected(format!(
            "cannot change topic '{name}' before the schema registry has read it ({last_error}); try again. \
             {HOW_TO_OVERRIDE}"
        ))
    })
}

/// Refuses an `action` that would lose schemas, such as "delete".
pub fn check_unprotected(config: &Config, image: &CatalogImage, topic: &Topic, action: &str) -> Result<(), TopicError> {
    if is_protected(config, image, topic) {
        return Err(TopicError::Protected(format!(
            "cannot {action} topic '{}': the schema registry stores its schemas there, and records cannot be decoded without \
             them. {HOW_TO_OVERRIDE}",
            topic.name
        )));
    }
    Ok(())
}

/// Refuses new configs of the protected topic unless its cleanup policy stays exactly `compact`.
pub(crate) fn check_configs(
    config: &Config,
    image: &CatalogImage,
    topic: &Topic,
    configs: &BTreeMap<String, String>,
) -> Result<(), TopicError> {
    let policies = configs.get(CLEANUP_POLICY).map_or("", String::as_str);
    let has_policy = list_items(policies).next().is_some();
    let is_only_compacted = has_policy && list_items(policies).all(|policy| policy == COMPACT);
    if is_only_compacted {
        return Ok(());
    }
    check_unprotected(config, image, topic, "use another cleanup.policy than compact for")
}

/// A produced batch of a topic with schema validation.
pub struct SchemaBatch {
    pub topic: Arc<Topic>,
    pub index: i32,
    pub validation: SchemaValidation,
    pub bytes: Bytes,
}

/// Why batches are refused, by topic id and partition index.
pub type SchemaRefusals = HashMap<(Uuid, i32), LogError>;

/// Appends `records` if the topic ends at `offset`, and reads from `offset` on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaLogRequest {
    pub topic: Uuid,
    pub offset: Offset,
    /// Keys and values.
    pub records: Vec<(Bytes, Option<Bytes>)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SchemaLogResponse {
    pub batches: Bytes,
    pub next_offset: Offset,
    pub high_watermark: Offset,
}
