//! What request handlers need from the schema registry, which is a layer above them.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_auth::Session;
use lockgate_catalog::Topic;
use lockgate_catalog::topic_config::SubjectNameStrategy;
use lockgate_storage::log::LogError;
use lockgate_storage::store::Offset;
use uuid::Uuid;

use crate::Services;

pub trait SchemaService: Send + Sync {
    /// Answers the request in [`lockgate_common::extensions::REGISTRY_TAG`].
    fn respond_to_field<'a>(
        &'a self,
        services: &'a Services,
        session: &'a Arc<Session>,
        field: &'a [u8],
    ) -> BoxFuture<'a, Bytes>;

    /// Checks that the records have registered schemas.
    fn validate<'a>(&'a self, services: &'a Services, batches: Vec<SchemaBatch>) -> BoxFuture<'a, SchemaRefusals>;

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
    /// For keys and for values.
    pub strategies: [Option<SubjectNameStrategy>; 2],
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
