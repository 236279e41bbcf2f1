//! The routes of the REST API.

mod access;
mod deletion;
mod registration;
mod request;
mod schemas;
mod settings;
mod subjects;

use lockgate_schema::SchemaType;
use serde_json::{Value, json};

use crate::{ApiError, RegistryRecord, RegistryState, subject};
pub use access::{Action, Permissions};
pub use request::Request;

/// A successful answer.
#[derive(Debug, Default)]
pub struct Response {
    pub body: String,
    /// Have to be stored before the body is sent.
    pub records: Vec<RegistryRecord>,
}

impl From<Value> for Response {
    fn from(body: Value) -> Self {
        Self::changing(body, Vec::new())
    }
}

impl Response {
    fn changing(body: Value, records: Vec<RegistryRecord>) -> Self {
        Self { body: body.to_string(), records }
    }
}

type Answer = Result<Response, ApiError>;

/// One request with all that its answer depends on.
struct Handler<'a> {
    state: &'a RegistryState,
    request: &'a Request,
    permissions: &'a dyn Permissions,
}

impl RegistryState {
    /// May take a while: schemas are parsed and compared.
    pub fn answer(&self, request: &Request, permissions: &dyn Permissions, cluster_id: &str) -> Answer {
        let handler = Handler { state: self, request, permissions };
        let scope = |rest: &[&str]| request.subject(rest.first().copied().unwrap_or_default());
        match (request.method(), request.segments().as_slice()) {
            ("GET" | "POST", []) => Ok(json!({}).into()),
            ("GET", ["schemas"]) => handler.list_schemas(),
            ("GET", ["schemas", "types"]) => Ok(json!(SchemaType::ALL).into()),
            ("GET", ["schemas", "ids", id, rest @ ..]) => handler.by_id(id, rest),
            ("GET", ["schemas", "guids", guid, rest @ ..]) => handler.by_guid(guid, rest),
            ("GET", ["subjects"]) => handler.list_subjects(),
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
            _ if request.is_take_over() => handler.require(Action::Configure, "").map(|()| {
                let (subjects, versions) = self.counts();
                json!({"subjects": subjects, "versions": versions}).into()
            }),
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
        let alias =
            self.state.configs.get(&name).and_then(|config| config.alias.as_deref()).filter(|alias| !alias.is_empty());
        alias.map(|alias| subject::qualified(alias, subject::context_of(&name))).unwrap_or(name)
    }

    fn route_subject(&self, subject: &str, rest: &[&str]) -> Answer {
        match (self.request.method(), rest) {
            _ if subject::split(subject).1.is_empty() => Err(ApiError::invalid_subject(subject)),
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
