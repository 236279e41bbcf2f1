//! What request handlers need from mirrors, which are a layer above them; what mirrors need to change topics; and the protection
//! of mirrored topics.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};
use lockgate_catalog::mirrors::{MirrorOutcome, TopicMirror, TopicMirrorState};
use lockgate_catalog::{CatalogError, CatalogImage, CatalogRecord, ChangeError, Topic};
use lockgate_common::extensions::{MIRROR_TAG, MirrorRequest, MirrorStatus};

use crate::topics::{self, NewTopic, TopicError};
use crate::{ControlError, Services, configs};

/// In a [`RelayedRequest`](crate::RelayedRequest), the API key of a query about mirrors. Kafka has no such key.
pub const QUERY_API_KEY: i16 = 10_009;

pub trait MirrorService: Send + Sync {
    /// Carries out a request for which the caller has the right on the cluster.
    fn respond<'a>(
        &'a self,
        access: &'a Access,
        request: MirrorRequest,
    ) -> BoxFuture<'a, Result<Vec<MirrorStatus>, ControlError>>;

    /// Answers a query of another broker.
    fn answer_query(&self, query: Bytes) -> BoxFuture<'_, Result<Bytes, String>>;
}

impl From<CatalogError> for ControlError {
    fn from(error: CatalogError) -> Self {
        Self { code: error.code(), reason: error.to_string() }
    }
}

/// Answers the request in [`MIRROR_TAG`].
pub(super) async fn respond_to_field(
    services: &Services,
    access: &Access,
    field: &[u8],
) -> Result<Bytes, ControlError> {
    let request = parse(field)?;
    if let Some(operation) = operation_on_cluster(&request)
        && !access.allows(operation, ResourceType::Cluster, CLUSTER_NAME)
    {
        let reason = format!("this request about mirrors needs {operation:?} on the cluster");
        return Err(ControlError { code: ResponseError::ClusterAuthorizationFailed, reason });
    }
    let statuses = services.mirrors.respond(access, request).await?;
    Ok(serde_json::to_vec(&statuses).expect("strings and numbers serialize to JSON").into())
}

fn parse(field: &[u8]) -> Result<MirrorRequest, ControlError> {
    serde_json::from_slice(field).map_err(|error| {
        // Other messages quote the value, which may be a secret.
        let text = error.to_string();
        let detail = match ["unknown field", "missing field"].iter().any(|start| text.starts_with(start)) {
            true => text,
            false => format!("unexpected value at line {} column {}", error.line(), error.column()),
        };
        let reason = format!("tagged field {MIRROR_TAG} is not a valid mirror request for this release: {detail}");
        ControlError { code: ResponseError::InvalidRequest, reason }
    })
}

/// Origins show only topics that the caller may describe, and nothing of a mirror's spec.
fn operation_on_cluster(request: &MirrorRequest) -> Option<Operation> {
    use MirrorRequest::*;
    match request {
        Origins => None,
        List | Status { .. } => Some(Operation::Describe),
        Create { .. }
        | Update { .. }
        | Pause { .. }
        | Resume { .. }
        | Promote { .. }
        | Failover { .. }
        | Delete { .. } => Some(Operation::Alter),
    }
}

/// Creates topics that refuse producers from the start. An error of one topic does not affect the others.
pub async fn create_mirrored_topics(
    services: &Services,
    wanted: Vec<(NewTopic, TopicMirror)>,
    validate_only: bool,
) -> Vec<Result<Arc<Topic>, TopicError>> {
    let wanted = wanted.into_iter().map(|(topic, origin)| (topic, Some(origin))).collect();
    topics::create_with_origins(services, wanted, validate_only).await
}

/// Adds partitions to a mirrored topic, up to `count`.
pub async fn add_mirrored_partitions(services: &Services, name: &str, count: i32) -> Result<(), TopicError> {
    topics::grow_topic(services, name, count, false).await
}

impl Services {
    /// [`Catalog::change`](lockgate_catalog::Catalog::change) for records that change the configs or the mirror of existing topics.
    /// The partitions of this broker have the new settings when it returns.
    pub async fn change_topics<T, E>(
        &self,
        mut decide: impl FnMut(&CatalogImage) -> Result<(Vec<CatalogRecord>, T), E>,
    ) -> Result<T, ChangeError<E>> {
        let changed = self.cluster.catalog.change(|image| {
            let (records, result) = decide(image)?;
            let topics = records.iter().filter_map(|record| match record {
                CatalogRecord::Topic(topic) => image.topic_by_id(topic.id).cloned(),
                _ => None,
            });
            let topics: Vec<_> = topics.collect();
            Ok((records, (result, topics)))
        });
        let (result, topics) = changed.await?;
        topics.into_iter().for_each(|topic| configs::configure_topic_logs(self, topic));
        Ok(result)
    }
}

pub(super) fn check_own_configs(topic: &Topic) -> Result<(), String> {
    refuse(topic, "change the configs of", "set them in the mirror's `topic_configs`, or promote the topic first")
}

pub(super) fn check_own_partitions(topic: &Topic) -> Result<(), String> {
    refuse(topic, "add partitions to", "add them at the source, or promote the topic first")
}

/// A topic that is being mirrored would come back at once. For a stopped one, that is the way to start over. The failover
/// of a topic with a damaged partition never ends.
pub(super) fn check_deletion(topic: &Topic) -> Result<(), String> {
    match topic.mirror.as_ref().map(|origin| &origin.state) {
        Some(TopicMirrorState::Stopped { .. } | TopicMirrorState::Sealed { outcome: MirrorOutcome::FailedOver }) => {
            Ok(())
        }
        _ => refuse(topic, "delete", "end that first with `lockgate mirror failover` for this topic"),
    }
}

fn refuse(topic: &Topic, action: &str, advice: &str) -> Result<(), String> {
    topic.active_mirror().map_or(Ok(()), |origin| {
        Err(format!("cannot {action} topic '{}': mirror '{}' fills it; {advice}", topic.name, origin.mirror_name))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_request_is_not_quoted() {
        let error = parse(br#"{"update": {"name": "m", "spec": {}, "secrets": "hunter2"}}"#).expect_err("no object");
        assert!(error.reason.contains("line 1 column") && !error.reason.contains("hunter2"), "{}", error.reason);
        let error = parse(br#"{"update": {"spec": {"source": {"command": "x"}}}}"#).expect_err("no such field");
        assert!(error.reason.contains("unknown field `command`"), "{}", error.reason);
    }
}
