//! StreamsGroupHeartbeat: the request with which members of streams groups join, get their tasks and leave (KIP-1071).
//! The handler also creates the internal topics of the group's topology.

use std::future::poll_fn;
use std::pin::pin;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::streams_group_heartbeat_request::TopicInfo;
use kafka_protocol::messages::{CreateTopicsRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use kafka_protocol::protocol::Message;
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest, TopicVisibility, authorize};
use lockgate_common::tasks::off_worker;
use lockgate_coordinator::group::{GroupError, StreamsHeartbeat, StreamsHeartbeatResult, StreamsStatus};
use lockgate_coordinator::runtime::Requester;
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use crate::conversions::{owned_str, requester};
use crate::{RequestContext, RequestHandler};

const MAX_FAILURES_PER_STATUS: usize = 3;

impl RequestHandler for StreamsGroupHeartbeatRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> StreamsGroupHeartbeatResponse {
        let AuthorizedRequest { request, denied: topic_visibility, access, .. } = request;
        let requester = requester(&access);
        if topic_visibility == TopicVisibility::SomeHidden {
            return error_response(ResponseError::TopicAuthorizationFailed.into());
        }

        let result = tokio::select! {
            result = heartbeat(services, context, &requester, &request) => result,
            // When the broker stops, members look up their new coordinator.
            () = services.stopping.cancelled() => Err(ResponseError::NotCoordinator.into()),
        };
        let StreamsHeartbeatResult { mut response, missing_topics } = match result {
            Ok(result) => result,
            Err(error) => return error_response(error),
        };

        // If the coordinator reports missing internal topics, create them, and append any failures to that report.
        if let Some(statuses) = &mut response.status
            && let Some(status) =
                statuses.iter_mut().find(|status| status.status_code == StreamsStatus::MissingInternalTopics as i8)
        {
            // The heartbeat may be small and run on an async worker, however large the group's topology is.
            let mut creation = pin!(create_topics(services, context, access, missing_topics));
            let failures = poll_fn(|task| off_worker(|| creation.as_mut().poll(task))).await;
            if !failures.is_empty() {
                let detail = format!("{}; Creation failed: {}", status.status_detail, failures.join(", "));
                status.status_detail = detail.into();
            }
        }
        response
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> StreamsGroupHeartbeatResponse {
        error_response(refusal.0.into())
    }
}

async fn heartbeat(
    services: &Services,
    context: &RequestContext,
    requester: &Requester,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<StreamsHeartbeatResult, GroupError> {
    let client_id = owned_str(context.client_id.as_deref().unwrap_or_default());
    let client_host = format!("/{}", context.session.host).into();
    let heartbeat = StreamsHeartbeat::new(request, context.version, client_id, client_host)?;
    let cluster = &services.cluster;
    let group = CoordinatorKey::Group(&request.group_id);

    cluster.as_coordinator(group, &context.leases, services.groups.streams_heartbeat(requester, &heartbeat)).await
}

/// Creates topics as if the client had sent CreateTopics: its rights and its quota apply, and the audit log names it.
/// Returns the text "topic (reason)" for each of the first [`MAX_FAILURES_PER_STATUS`] topics that could not be created.
async fn create_topics(
    services: &Services,
    context: &RequestContext,
    access: Access,
    topics: Vec<TopicInfo>,
) -> Vec<String> {
    let topics = topics.into_iter().map(|topic| {
        let configs = topic
            .topic_configs
            .into_iter()
            .map(|config| CreatableTopicConfig::default().with_name(config.key).with_value(Some(config.value)));
        // A topology asks for the broker's default replication factor with 0, but CreateTopics does so with -1.
        let replication_factor = if topic.replication_factor == 0 { -1 } else { topic.replication_factor };
        CreatableTopic::default()
            .with_name(topic.name)
            .with_num_partitions(topic.partitions)
            .with_replication_factor(replication_factor)
            .with_configs(configs.collect())
    });

    let context = RequestContext { version: CreateTopicsRequest::VERSIONS.max, ..context.clone() };
    let response = match authorize(CreateTopicsRequest::default().with_topics(topics.collect()), access) {
        Ok(request) => CreateTopicsRequest::handle(services, &context, request).await,
        Err((refusal, request)) => CreateTopicsRequest::refuse(refusal, &request, &context),
    };

    // A topic that exists is no failure: another member may have created it first.
    response
        .topics
        .iter()
        .filter(|topic| topic.error_code != 0 && topic.error_code != ResponseError::TopicAlreadyExists.code())
        .map(|topic| format!("{} ({})", topic.name.0, topic.error_message.as_deref().unwrap_or_default()))
        .take(MAX_FAILURES_PER_STATUS)
        .collect()
}

fn error_response(error: GroupError) -> StreamsGroupHeartbeatResponse {
    let error_code = error.code.code();
    let error_message = Some(error.message.into());
    StreamsGroupHeartbeatResponse::default().with_error_code(error_code).with_error_message(error_message)
}
