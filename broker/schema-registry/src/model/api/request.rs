use lockgate_common::text;
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::{Answer, Response};
use crate::model::state::SoftDeleted;
use crate::model::{ApiError, subject};

/// An error of the JSON parser may quote the body.
const MAX_JSON_ERROR_CHARS: usize = 300;

#[derive(Clone, Debug)]
pub struct Request {
    method: String,
    target: String,
    segments: Vec<String>,
    /// The context that the path names, if it begins with `/contexts/NAME`.
    pub(super) context: Option<String>,
    query: Vec<(String, String)>,
    body: Vec<u8>,
}

impl Request {
    /// `target` has path and query as in the request line.
    pub fn new(method: &str, target: &str, body: Vec<u8>) -> Result<Self, ApiError> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut segments = Vec::new();
        for segment in path.split('/').filter(|segment| !segment.is_empty()) {
            let decoded =
                percent_decode_str(segment).decode_utf8().map_err(|_| ApiError::new(400, "The path is not UTF-8."))?;
            segments.push(decoded.into_owned());
        }

        // `/contexts/NAME/REST` is the request `/REST` within that context.
        let mut context = None;
        if segments.len() > 2 && segments[0] == "contexts" {
            context = Some(context_name(&segments[1]));
            segments.drain(..2);
        }

        let query = url::form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let method = if method == "HEAD" { "GET" } else { method };
        Ok(Self { method: method.to_owned(), target: target.to_owned(), segments, context, query, body })
    }

    pub fn method(&self) -> &str {
        &self.method
    }

    pub fn target(&self) -> &str {
        &self.target
    }

    /// The decoded parts of the path, without a context.
    pub(super) fn segments(&self) -> Vec<&str> {
        self.segments.iter().map(String::as_str).collect()
    }

    /// Whether Lockgate is told to write to a topic that another registry has written.
    pub fn is_take_over(&self) -> bool {
        self.method == "POST" && self.segments == ["lockgate", "take-over"]
    }

    /// Whether a successful answer stays true until the schema is deleted. Such a request may be answered from an outdated state.
    pub fn has_lasting_answer(&self) -> bool {
        match (self.method(), self.segments().as_slice()) {
            ("GET", ["schemas", "ids" | "guids", _] | ["associations", ..])
            | ("POST", ["subjects", _] | ["subjects", _, "versions"]) => true,
            // The answer for "latest" or -1 changes with each new version.
            ("GET", ["subjects", _, "versions", version]) => version.parse::<u32>().is_ok(),
            _ => false,
        }
    }

    /// The full name of a subject. It is in the path's context unless it names its own.
    pub(super) fn subject(&self, name: &str) -> String {
        subject::qualified(name, self.context.as_deref().unwrap_or(subject::DEFAULT_CONTEXT))
    }

    /// The scope of a setting whose path names no subject: the path's context, or else the whole registry.
    pub(super) fn context_scope(&self) -> String {
        subject::context_scope(self.context.as_deref().unwrap_or(subject::DEFAULT_CONTEXT))
    }

    /// The parameter `subjectPrefix`. Without it and without a context in the path, all subjects match.
    pub(super) fn subject_prefix(&self) -> String {
        match (self.parameter("subjectPrefix"), &self.context) {
            (None, None) => subject::ALL_CONTEXTS.to_owned(),
            (prefix, _) => self.subject(prefix.unwrap_or_default()),
        }
    }

    pub(super) fn parameters<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.query.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn parameter<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.parameters(name).next()
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.parameter(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn soft_deleted(&self) -> SoftDeleted {
        if self.flag("deleted") { SoftDeleted::Include } else { SoftDeleted::Skip }
    }

    /// The items that the parameters `offset` and `limit` select. A negative limit means all.
    pub(super) fn select<I: Iterator>(&self, items: I) -> Result<impl Iterator<Item = I::Item> + use<I>, ApiError> {
        let offset = self.count("offset")?.unwrap_or(0);
        let limit = self.count("limit")?.unwrap_or(usize::MAX);
        Ok(items.skip(offset).take(limit))
    }

    /// A parameter that is a number. Returns `None` if it is missing or negative.
    fn count(&self, name: &str) -> Result<Option<usize>, ApiError> {
        let Some(text) = self.parameter(name) else { return Ok(None) };
        match text.parse::<i64>() {
            Ok(number) => Ok(usize::try_from(number).ok()),
            Err(_) => Err(ApiError::new(400, format!("The parameter {name} must be a number."))),
        }
    }

    /// Answers with a JSON array of the items that `offset` and `limit` select.
    pub(super) fn page(&self, items: impl IntoIterator<Item = impl Serialize>) -> Answer {
        Ok(json_list(self.select(items.into_iter())?))
    }

    /// Parses the body. Unknown fields are ignored.
    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        let body = text::decode(&self.body)
            .map_err(|error| ApiError::new(400, format!("The body cannot be read: {error}")))?;
        serde_json::from_str(&body).map_err(|error| {
            let reason: String = error.to_string().chars().take(MAX_JSON_ERROR_CHARS).collect();
            let status = if error.is_data() { 422 } else { 400 };
            ApiError::new(status, format!("The body cannot be read: {reason}"))
        })
    }
}

/// Encodes item by item, so that a long list is in memory only as text.
pub(super) fn json_list(items: impl Iterator<Item = impl Serialize>) -> Response {
    let mut body = "[".to_owned();
    for (index, item) in items.enumerate() {
        if index > 0 {
            body.push(',');
        }
        body.push_str(&json!(item).to_string());
    }
    Response { body: body + "]", ..Response::default() }
}

/// Normalizes the name of a context: `team`, `.team` and `:.team:` all become `.team`.
pub(super) fn context_name(text: &str) -> String {
    let name = text.trim_matches(':');
    format!(".{}", name.strip_prefix('.').unwrap_or(name))
}
