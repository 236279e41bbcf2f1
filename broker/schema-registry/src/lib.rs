//! The schema registry in a broker. [`model`] decides on requests; this connects it to clients, ACLs and the log.
//!
//! Each broker has a replica of `_schemas`, which catches up with the topic's leader before a request. A change is appended only
//! if the topic still ends where the replica does. So any broker may accept changes, and yet no id is given to two schemas.

mod access;
mod batch;
mod exchange;
mod group;
pub mod http;
mod ids;
mod limits;
mod log;
mod mirrored;
pub mod model;
mod record_schemas;
mod replica;
mod usage;
mod validation;
mod workers;

use std::sync::Arc;

pub use access::SubjectAccess;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lockgate_auth::Session;
use lockgate_catalog::namespaces::Namespaces;
use lockgate_extensions::LimitUsage;
use lockgate_extensions::registry::BATCH_TARGET;
use lockgate_log::LogError;
use lockgate_monitoring::metrics::Metrics;
use lockgate_services::Services;
use lockgate_services::schemas::{
    NamespaceSubjects, SchemaBatch, SchemaLogError, SchemaLogRequest, SchemaLogResponse, SchemaRefusals, SchemaService,
};
pub use record_schemas::RecordSchemas;
pub use replica::{Position, Replica};

use crate::group::ChangeQueue;
use crate::model::{ApiError, Request};

#[derive(Default)]
pub struct SchemaRegistry {
    pub replica: Arc<Replica>,
    changes: ChangeQueue,
}

impl SchemaService for SchemaRegistry {
    /// Answers a request of the REST API that a client has sent in a field of a Kafka request.
    fn respond_to_field<'a>(
        &'a self,
        services: &'a Services,
        session: &'a Arc<Session>,
        field: &'a [u8],
    ) -> BoxFuture<'a, Bytes> {
        Box::pin(async move {
            // The field is `METHOD TARGET BODY`. The answer has two bytes of status, and then the body.
            let mut parts = field.splitn(3, |byte| *byte == b' ');
            let method = parts.next().unwrap_or_default();
            let target = parts.next().unwrap_or_default();
            let body = parts.next().unwrap_or_default();

            let Reply { status, body } = if !services.config.schema_registry.enabled {
                let message = "The schema registry is off; set `schema_registry.enabled = true` on all brokers.";
                finish(&services.metrics, Err(ApiError::new(501, message)))
            } else if method == b"POST" && target == BATCH_TARGET.as_bytes() && body.len() <= http::MAX_BODY_BYTES {
                // The metrics count the requests in a batch, and not the batch.
                Reply::from(batch::run(self, services, session, body).await)
            } else {
                let request =
                    field_request(&String::from_utf8_lossy(method), &String::from_utf8_lossy(target), body.to_vec());
                respond(self, services, session, request).await
            };
            [&status.to_be_bytes(), body.as_bytes()].concat().into()
        })
    }

    fn validate<'a>(&'a self, services: &'a Services, batches: Vec<SchemaBatch>) -> BoxFuture<'a, SchemaRefusals> {
        validation::refusals(&self.replica, services, batches).boxed()
    }

    fn usage(&self, namespaces: &Namespaces, with_holders: bool) -> Option<LimitUsage> {
        Some(self.replica.read(|state, _| usage::of_versions(state, namespaces, with_holders)))
    }

    fn contents_of(&self, namespace: &Namespaces) -> NamespaceSubjects {
        self.replica.read(|state, _| usage::contents_of(state, namespace))
    }

    fn update_catalog<'a>(&'a self, services: &'a Services) -> BoxFuture<'a, Result<(), SchemaLogError>> {
        self.replica.update_catalog(services).boxed()
    }

    fn answer_as_leader<'a>(
        &'a self,
        services: &'a Services,
        request: SchemaLogRequest,
    ) -> BoxFuture<'a, Result<SchemaLogResponse, LogError>> {
        self.replica.log.answer(services, request).boxed()
    }
}

/// Reads a request that has come in a field of a Kafka request, with the limits of HTTP.
fn field_request(method: &str, target: &str, body: Vec<u8>) -> Result<Request, ApiError> {
    if body.len() > http::MAX_BODY_BYTES || target.len() > lockgate_common::limits::HTTP_HEADER_BYTES {
        return Err(http::body_too_large());
    }
    Request::new(method, target, body)
}

struct Reply {
    status: u16,
    body: String,
}

impl From<Result<String, ApiError>> for Reply {
    fn from(answer: Result<String, ApiError>) -> Self {
        match answer {
            Ok(body) if body.is_empty() => Self { status: 204, body },
            Ok(body) => Self { status: 200, body },
            Err(error) => Self { status: error.status(), body: serde_json::json!(error).to_string() },
        }
    }
}

/// Answers a request of the REST API. `request` is an error if the request could not be read.
async fn respond(
    registry: &SchemaRegistry,
    services: &Services,
    session: &Arc<Session>,
    request: Result<Request, ApiError>,
) -> Reply {
    let answer = match request {
        Ok(request) => exchange::run(registry, services, session, request).await,
        Err(error) => Err(error),
    };
    finish(&services.metrics, answer)
}

fn finish(metrics: &Metrics, answer: Result<String, ApiError>) -> Reply {
    let reply = Reply::from(answer);
    metrics.count_registry_request(reply.status);
    reply
}
