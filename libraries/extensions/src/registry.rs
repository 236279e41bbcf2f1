//! Lockgate's own requests to its schema registry, beside Confluent's API.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A POST with an array of [`BatchedRequest`]s. It exists only in a field of a Kafka request.
pub const BATCH_TARGET: &str = "/lockgate/batch";
/// The most requests in one batch.
pub const MAX_BATCHED_REQUESTS: usize = 100;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BatchedRequest {
    pub method: String,
    /// The path with its query.
    pub target: String,
    pub body: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BatchedResponse {
    pub status: u16,
    pub body: String,
}

/// The response to `GET /lockgate/subjects`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SubjectSummaries {
    /// The subjects that the user may read, by their full names.
    pub subjects: BTreeMap<String, SubjectSummary>,
    /// A subject with one of these prefixes that is not in `subjects` does not exist. Any other may be hidden from the user.
    pub readable_prefixes: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SubjectSummary {
    /// `None` if the subject has only deleted versions, or only a config.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latest: Option<LatestVersion>,
    /// The subject's own compatibility level.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility: Option<String>,
    /// Whether requests for this name go to another subject.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_alias: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatestVersion {
    pub version: i32,
    pub id: i32,
}
