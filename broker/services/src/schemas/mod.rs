//! The interface to the schema registry, which lives in a crate above this one.

mod protection;

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_auth::Session;
use lockgate_catalog::Topic;
use lockgate_catalog::namespaces::Namespaces;
use lockgate_catalog::topic_config::SchemaValidation;
use lockgate_extensions::LimitUsage;
use lockgate_log::LogError;
use lockgate_log::store::Offset;
use uuid::Uuid;

pub(crate) use self::protection::check_configs;
pub use self::protection::{check_unprotected, update_protection};
use crate::Services;

/// The topic with all schemas, configs and modes.
pub const SCHEMAS_TOPIC: &str = "_schemas";
pub const CLEANUP_POLICY: &str = "cleanup.policy";
pub const COMPACT: &str = "compact";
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
