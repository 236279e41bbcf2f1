//! Attributes errors to the client that gets them. Refused and expired records also get a metric and a line in the log.

use std::any::Any;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::*;
use lockgate_auth::Denial;
use lockgate_auth::audit::is_redirect;
use lockgate_catalog::Catalog;
use lockgate_catalog::acl::ResourceType;
use lockgate_common::display::{code_name, printable};
use lockgate_monitoring::metrics::{LogLimiter, Metrics};
use lockgate_services::Services;
use uuid::Uuid;

use crate::RequestContext;

/// Allows one line per minute for each combination of message, topic and principal, and 100 lines in total.
static RECORDS_LOG: LazyLock<LogLimiter<[String; 3]>> = LazyLock::new(|| LogLimiter::new(Duration::from_secs(60), 100));
const MAX_LOGGED_CLIENT_ID_CHARACTERS: usize = 128;
pub(crate) const NO_TOPIC: &str = "";
pub(crate) const NO_DETAIL: &str = "";

/// The name of a topic that a request gives by name or by id. It is empty if there is no such topic.
pub fn topic_name(catalog: &Catalog, name: &str, id: Uuid) -> String {
    let image = catalog.image();
    image.topic_by_id(id).or(image.topic(name)).map(|topic| topic.name.to_string()).unwrap_or_default()
}

/// Whether healthy clients get the error in a rebalance, between two transactions or when a shard moves, and handle it themselves.
fn is_routine(error: ResponseError) -> bool {
    use ResponseError::*;
    is_redirect(error)
        || matches!(
            error,
            MemberIdRequired
                | RebalanceInProgress
                | CoordinatorNotAvailable
                | ConcurrentTransactions
                | ShareSessionNotFound
                | InvalidShareSessionEpoch
        )
}

/// The error code of a whole response, for the types whose code is counted.
fn top_level_error_code(response: &dyn Any) -> Option<i16> {
    if let Some(JoinGroupResponse { error_code, .. }) = response.downcast_ref() {
        return Some(*error_code);
    }
    if let Some(SyncGroupResponse { error_code, .. }) = response.downcast_ref() {
        return Some(*error_code);
    }
    if let Some(HeartbeatResponse { error_code, .. }) = response.downcast_ref() {
        return Some(*error_code);
    }
    if let Some(ConsumerGroupHeartbeatResponse { error_code, .. }) = response.downcast_ref() {
        return Some(*error_code);
    }
    if let Some(ShareGroupHeartbeatResponse { error_code, .. }) = response.downcast_ref() {
        return Some(*error_code);
    }
    if let Some(StreamsGroupHeartbeatResponse { error_code, .. }) = response.downcast_ref() {
        return Some(*error_code);
    }
    if let Some(FindCoordinatorResponse { error_code, .. }) = response.downcast_ref() {
        return Some(*error_code);
    }
    if let Some(InitProducerIdResponse { error_code, .. }) = response.downcast_ref() {
        return Some(*error_code);
    }
    if let Some(EndTxnResponse { error_code, .. }) = response.downcast_ref() {
        return Some(*error_code);
    }
    None
}

impl RequestContext {
    pub(crate) fn count_request_error(&self, api: ApiKey, code: i16) {
        self.count_error(api, code, NO_TOPIC, NO_DETAIL);
    }

    pub(crate) fn count_topic_error(&self, api: ApiKey, code: i16, topic: &str) {
        self.count_error(api, code, topic, NO_DETAIL);
    }

    /// Adds an error to the client's statistics. The code 0 and routine errors are ignored.
    pub(crate) fn count_error(&self, api: ApiKey, code: i16, topic: &str, detail: &str) {
        // Healthy members get UNKNOWN_MEMBER_ID here if the coordinator changes during a rebalance. A member that was really
        // removed also gets the error in other responses, where it is counted.
        let is_rebalance = matches!(api, ApiKey::JoinGroup | ApiKey::SyncGroup);
        if is_rebalance && code == ResponseError::UnknownMemberId.code() {
            return;
        }

        if let Some(error) = ResponseError::try_from_code(code)
            && !is_routine(error)
        {
            self.activity.count_error(format!("{api:?} {}", code_name(error)), topic, detail);
        }
    }

    /// Counts a failed ACL check as the authorization error for its type of resource.
    pub(crate) fn count_denial(&self, api: ApiKey, denial: &Denial) {
        let error = match denial.resource {
            ResourceType::Topic => ResponseError::TopicAuthorizationFailed,
            ResourceType::Group => ResponseError::GroupAuthorizationFailed,
            ResourceType::TransactionalId => ResponseError::TransactionalIdAuthorizationFailed,
            _ => ResponseError::ClusterAuthorizationFailed,
        };
        self.activity.count_error_on(format!("{api:?} {}", code_name(error)), denial.resource, &denial.name, NO_DETAIL);
    }

    /// Counts the errors in the responses that applications depend on. Kafka's responses have no common error field, so each of
    /// these types is tried in turn.
    pub(crate) fn count_errors_in(&self, api: ApiKey, response: &dyn Any) {
        if let Some(code) = top_level_error_code(response) {
            self.count_request_error(api, code);
        }
        self.count_nested_errors(api, response);
    }

    /// Counts the errors of a response's coordinators, topics or partitions.
    fn count_nested_errors(&self, api: ApiKey, response: &dyn Any) {
        if let Some(FindCoordinatorResponse { coordinators, .. }) = response.downcast_ref() {
            for coordinator in coordinators {
                self.count_request_error(api, coordinator.error_code);
            }
        } else if let Some(MetadataResponse { topics, .. }) = response.downcast_ref() {
            for topic in topics {
                let name = topic.name.as_ref().map_or("", |name| name);
                // Kafka Streams looks for its own topics before it creates them.
                let is_streams_topic = name.ends_with("-repartition") || name.ends_with("-changelog");
                let is_expected = is_streams_topic && topic.error_code == ResponseError::UnknownTopicOrPartition.code();
                if !is_expected {
                    self.count_topic_error(api, topic.error_code, name);
                }
            }
        } else if let Some(OffsetCommitResponse { topics, .. }) = response.downcast_ref() {
            for topic in topics {
                for partition in &topic.partitions {
                    self.count_topic_error(api, partition.error_code, &topic.name);
                }
            }
        }
    }

    /// Reports a batch that was not appended. It counts as *refused* if its own content caused the error, and as *failed* otherwise.
    pub fn report_refused(&self, services: &Services, topic: &str, error: ResponseError, message: &str) {
        match error {
            ResponseError::InvalidRecord | ResponseError::MessageTooLarge | ResponseError::CorruptMessage => {
                self.report_invalid_content(&services.metrics, topic, error, message);
            }
            ResponseError::InvalidTimestamp => {
                // The original message is not used, because it quotes data of the record: its timestamp.
                let reason = "the topic's message.timestamp configs do not allow it";
                self.report_invalid_content(&services.metrics, topic, error, reason);
            }
            _ => self.report_failed_batch(&services.metrics, topic, error),
        }
    }

    fn report_failed_batch(&self, metrics: &Metrics, topic: &str, error: ResponseError) {
        // A denial does not count as a failed batch, because denials have a counter of their own.
        if error != ResponseError::TopicAuthorizationFailed && !is_routine(error) {
            metrics.count_failed_batch();
        }
        self.count_topic_error(ApiKey::Produce, error.code(), topic);
    }

    fn report_invalid_content(&self, metrics: &Metrics, topic: &str, error: ResponseError, reason: &str) {
        self.count_error(ApiKey::Produce, error.code(), topic, reason);
        metrics.count_refused_batch(topic);
        self.log_records("records refused", topic, reason);
    }

    pub(crate) fn report_expired(&self, metrics: &Metrics, topic: &str, records: u64) {
        let message = "records arrive expired";
        let reason = "their timestamps are in seconds, or older than retention.ms";
        self.activity.count_error(message.to_owned(), topic, reason);
        metrics.count_expired_records(topic, records);
        self.log_records(message, topic, reason);
    }

    /// Logs a warning, unless [`RECORDS_LOG`] suppresses it. The line tells how many like it were suppressed since the last one.
    fn log_records(&self, message: &str, topic: &str, reason: &str) {
        let principal = self.session.principal.as_str();
        if let Some(suppressed) = RECORDS_LOG.admit([message, topic, principal].map(str::to_owned), Instant::now()) {
            let client_id = printable(self.client_id.as_deref().unwrap_or_default(), MAX_LOGGED_CLIENT_ID_CHARACTERS);
            tracing::warn!(topic, principal, client_id, host = %self.session.host, reason, suppressed, "{message}");
        }
    }
}
