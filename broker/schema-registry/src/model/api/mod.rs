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

#[derive(Debug, Default)]
pub struct Response {
    pub body: String,
    /// The records of a change, which have to be stored before the body is sent.
    pub records: Vec<RegistryRecord>,
    /// The schema of a registration, which has passed its checks. If another change is stored first and the request has to be
    /// answered again, pass it as [`Context::checked`] to skip those checks.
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

pub struct Context<'a> {
    pub permissions: &'a dyn Permissions,
    pub cluster_id: &'a str,
    /// The highest schema id that the catalog knows. It may come from an earlier topic `_schemas` that was deleted.
    pub max_id: i32,
    pub work: &'a Work,
    /// The schema that an earlier response to the same request has checked.
    pub checked: Option<&'a CheckedSchema>,
}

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
        let Context { permissions, cluster_id, max_id: catalog_max_id, work, checked } = *context;
        // The catalog's id is capped, so that some ids are left even if a deleted topic had used up all of them.
        let capped_catalog_id = catalog_max_id.min(i32::MAX - SPARE_IDS);
        let max_id = self.max_id().max(capped_catalog_id);
        let handler = Handler { state: self, request, permissions, max_id, work, checked };

        match (request.method(), request.segments().as_slice()) {
            ("GET" | "POST", []) => Ok(json!({}).into()),
            ("GET", ["schemas"]) => handler.list_schemas(),
            ("GET", ["schemas", "types"]) => Ok(json!(SchemaType::ALL).into()),
            ("GET", ["schemas", "ids", id, rest @ ..]) => handler.by_id(id, rest),
            ("GET", ["schemas", "guids", guid, rest @ ..]) => handler.by_guid(guid, rest),
            ("GET", ["subjects"]) => handler.list_subjects(),
            // A deletion does not follow an alias, or a client that does not know of the alias would delete the wrong subject.
            ("DELETE", ["subjects", name, rest @ ..]) => handler.route_subject(&request.subject(name), rest),
            (_, ["subjects", name, rest @ ..]) => handler.route_subject(&handler.subject(name), rest),
            ("POST", ["compatibility", "subjects", name, "versions"]) => {
                handler.test_compatibility(&handler.subject(name), None)
            }
            ("POST", ["compatibility", "subjects", name, "versions", version]) => {
                handler.test_compatibility(&handler.subject(name), Some(version))
            }
            (_, ["config"]) => handler.config(request.context_scope()),
            (_, ["config", name]) => handler.config(request.subject(name)),
            (_, ["mode"]) => handler.mode(request.context_scope()),
            (_, ["mode", name]) => handler.mode(request.subject(name)),
            ("GET", ["lockgate", "subjects"]) => Ok(handler.summarize_subjects()),
            ("GET", ["contexts"]) => handler.list_contexts(),
            ("DELETE", ["contexts", context]) => handler.delete_context(context),
            // Serializers ask for associations first. With an empty list, they name subjects after the topic.
            ("GET", ["associations", ..]) => Ok(json!([]).into()),
            ("GET", ["v1", "metadata", "id"]) => {
                let clusters = json!({"kafka-cluster": cluster_id, "schema-registry-cluster": "schema-registry"});
                Ok(json!({"id": cluster_id, "scope": {"path": [], "clusters": clusters}}).into())
            }
            ("GET", ["v1", "metadata", "version"]) => {
                Ok(json!({"version": env!("CARGO_PKG_VERSION"), "commitId": ""}).into())
            }
            // The caller does the take-over itself, by appending an owner mark to the topic.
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
    /// The full name of the subject that a name in the path stands for. An alias is replaced by its target.
    fn subject(&self, name: &str) -> String {
        let name = self.request.subject(name);
        self.alias_target(&name).unwrap_or(name)
    }

    /// The full name of the target, if the subject is an alias.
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
