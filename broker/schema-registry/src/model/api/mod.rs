//! The routes of the REST API.

mod access;
mod deletion;
mod new_schema;
mod registration;
mod request;
mod schemas;
mod settings;
mod subjects;

use std::sync::Arc;

use lockgate_schema_formats::SchemaType;
use serde_json::{Value, json};

use crate::limits::SPARE_IDS;
use crate::model::{ApiError, RegistryRecord, RegistryState, Work, subject};
pub use access::{Action, Permissions};
pub use registration::CheckedSchema;
pub use request::Request;

/// A successful answer.
#[derive(Debug, Default)]
pub struct Response {
    pub body: String,
    /// The records of a change, which have to be stored before the body is sent.
    pub records: Vec<RegistryRecord>,
    /// The checked schema. It becomes [`Context::checked`] if another change is stored first and the request is decided again.
    pub checked: Option<Arc<CheckedSchema>>,
}

impl From<Value> for Response {
    fn from(body: Value) -> Self {
        Self::changing(body, Vec::new())
    }
}

impl Response {
    fn changing(body: Value, records: Vec<RegistryRecord>) -> Self {
        Self { body: body.to_string(), records, checked: None }
    }
}

type Answer = Result<Response, ApiError>;

/// What an answer depends on, besides the request and the state.
pub struct Context<'a> {
    pub permissions: &'a dyn Permissions,
    pub cluster_id: &'a str,
    /// The highest schema id that the catalog knows. It may come from an earlier topic `_schemas` that was deleted.
    pub max_id: i32,
    pub work: &'a Work,
    /// The schema that an earlier response to the same request has checked.
    pub checked: Option<&'a CheckedSchema>,
}

/// One request with all that its answer depends on.
struct Handler<'a> {
    state: &'a RegistryState,
    request: &'a Request,
    permissions: &'a dyn Permissions,
    /// The highest id that was ever used.
    max_id: i32,
    work: &'a Work,
    checked: Option<&'a CheckedSchema>,
}

impl RegistryState {
    /// Answers a request. This may take a while, because schemas are parsed and compared.
    pub fn answer(&self, request: &Request, context: &Context<'_>) -> Answer {
        let Context { permissions, cluster_id, max_id, work, checked } = *context;
        // The catalog's id is capped, so that some ids are left even if a deleted topic had used up all of them.
        let max_id = self.max_id().max(max_id.min(i32::MAX - SPARE_IDS));
        let handler = Handler { state: self, request, permissions, max_id, work, checked };
        let scope = |rest: &[&str]| request.subject(rest.first().copied().unwrap_or_default());

        match (request.method(), request.segments().as_slice()) {
            ("GET" | "POST", []) => Ok(json!({}).into()),
            ("GET", ["schemas"]) => handler.list_schemas(),
            ("GET", ["schemas", "types"]) => Ok(json!(SchemaType::ALL).into()),
            ("GET", ["schemas", "ids", id, rest @ ..]) => handler.by_id(id, rest),
            ("GET", ["schemas", "guids", guid, rest @ ..]) => handler.by_guid(guid, rest),
            ("GET", ["subjects"]) => handler.list_subjects(),
            // An alias is not followed: the client may not know of it, and would delete another subject.
            ("DELETE", ["subjects", name, rest @ ..]) => handler.route_subject(&request.subject(name), rest),
            (_, ["subjects", name, rest @ ..]) => handler.route_subject(&handler.subject(name), rest),
            ("POST", ["compatibility", "subjects", name, "versions", rest @ ..]) if rest.len() < 2 => {
                handler.test_compatibility(&handler.subject(name), rest.first().copied())
            }
            (_, ["config", rest @ ..]) if rest.len() < 2 => handler.config(scope(rest)),
            (_, ["mode", rest @ ..]) if rest.len() < 2 => handler.mode(scope(rest)),
            ("GET", ["contexts"]) => handler.list_contexts(),
            ("DELETE", ["contexts", context]) => handler.delete_context(context),
            // Serializers ask for these first, and name subjects after the topic if there are none.
            ("GET", ["associations", ..]) => Ok(json!([]).into()),
            ("GET", ["v1", "metadata", "id"]) => {
                let clusters = json!({"kafka-cluster": cluster_id, "schema-registry-cluster": "schema-registry"});
                Ok(json!({"id": cluster_id, "scope": {"path": [], "clusters": clusters}}).into())
            }
            ("GET", ["v1", "metadata", "version"]) => {
                Ok(json!({"version": env!("CARGO_PKG_VERSION"), "commitId": ""}).into())
            }
            _ if request.is_take_over() => {
                handler.require(Action::Configure, subject::WHOLE_REGISTRY)?;
                let (subjects, versions) = self.counts();
                Ok(json!({"subjects": subjects, "versions": versions}).into())
            }
            (_, [] | ["subjects" | "schemas" | "contexts"]) => Err(wrong_method()),
            _ => Err(ApiError::no_route()),
        }
    }
}

fn wrong_method() -> ApiError {
    ApiError::new(405, "HTTP 405 Method Not Allowed")
}

impl Handler<'_> {
    /// The subject that a name in the path stands for.
    fn subject(&self, name: &str) -> String {
        let name = self.request.subject(name);
        self.alias_target(&name).unwrap_or(name)
    }

    fn alias_target(&self, subject: &str) -> Option<String> {
        let alias = self.state.configs.get(subject)?.alias.as_deref().filter(|alias| !alias.is_empty())?;
        Some(subject::qualified(alias, subject::context_of(subject)))
    }

    fn route_subject(&self, subject: &str, rest: &[&str]) -> Answer {
        let (_, name) = subject::split(subject);
        if name.is_empty() {
            return Err(ApiError::invalid_subject(subject));
        }

        match (self.request.method(), rest) {
            ("POST", []) => self.look_up(subject),
            ("DELETE", []) => self.delete_subject(subject),
            ("GET", ["metadata"]) => self.latest_with_metadata(subject),
            ("GET", ["versions"]) => self.list_versions(subject),
            ("POST", ["versions"]) => self.register(subject),
            ("GET", ["versions", version, rest @ ..]) => self.get_version(subject, version, rest),
            ("DELETE", ["versions", version]) => self.delete_version(subject, version),
            (_, [] | ["versions"] | ["versions", _]) => Err(wrong_method()),
            _ => Err(ApiError::no_route()),
        }
    }
}
