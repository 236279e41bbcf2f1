//! DeleteTopics: deletes topics by name or by id.
//!
//! Each topic is charged to the quota before its deletion, and refunded if that fails.

use std::collections::{HashMap, HashSet};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use lockgate_auth::quota::TopicMutationQuota;
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest};
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_services::Services;
use lockgate_services::topics::{self, TopicError};
use uuid::Uuid;

use crate::conversions::wire_topic;
use crate::{RequestContext, RequestHandler};

const FIRST_VERSION_WITH_STRICT_QUOTA: i16 = 5;

#[derive(Clone, Copy, PartialEq, Eq)]
enum InvalidTopic {
    NameAndId,
    NoNameOrId,
    DuplicateName,
    DuplicateId,
}

impl InvalidTopic {
    fn message(self) -> &'static str {
        match self {
            Self::NameAndId => "You may not specify both topic name and topic id.",
            Self::NoNameOrId => "Neither topic name nor id were specified.",
            Self::DuplicateName => "Duplicate topic name.",
            Self::DuplicateId => "Duplicate topic in the request, by name or by id.",
        }
    }
}

impl RequestHandler for DeleteTopicsRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> DeleteTopicsResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let mut results: Vec<_> =
            denied.into_iter().map(|(topic, error)| denied_topic(&access, topic, error)).collect();
        let mut quota = super::mutation_quota(services, context, FIRST_VERSION_WITH_STRICT_QUOTA);
        let SplitTopics { valid_topics, error_results } = split_invalid(request.topics, access.image());
        results.extend(error_results);

        let image = access.image();
        let mut admitted_topics = Vec::new();
        for topic in valid_topics {
            match charge(&mut quota, &topic, image) {
                Ok(()) => admitted_topics.push(topic),
                Err(error) => results.push(topic_error(topic, error, error.to_string())),
            }
        }

        let ids: Vec<_> = admitted_topics.iter().filter_map(|topic| topic_id(topic, image)).collect();
        let mut deletions = topics::delete_topics(services, &ids, &context.session).await;

        for topic in admitted_topics {
            let id = topic_id(&topic, image);
            let catalog_topic = find_topic(&topic, image);
            // A topic with an unknown name has no id, and so no deletion.
            let outcome = id.and_then(|id| deletions.remove(&id)).unwrap_or(Err(TopicError::Unknown));

            let resource = audited_resource(&topic, catalog_topic);
            let error = outcome.as_ref().err().map(TopicError::code);
            services.audit().log_result(&context.session, "DeleteTopics", &resource, error);

            if outcome.is_err()
                && let Some(catalog_topic) = catalog_topic
            {
                quota.refund(catalog_topic.partitions);
            }

            results.push(match outcome {
                Ok(()) => {
                    let name = catalog_topic.map(|catalog_topic| wire_topic(catalog_topic.name.as_str()));
                    topic_result(topic).with_name(name).with_topic_id(id.unwrap_or_default()).with_error_message(None)
                }
                Err(error) => deletion_error(topic, &error),
            });
        }
        DeleteTopicsResponse::default().with_throttle_time_ms(quota.throttle_ms()).with_responses(results)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> DeleteTopicsResponse {
        let results = request.topics.iter().map(|topic| topic_error(topic.clone(), refusal.0, refusal.0.to_string()));
        DeleteTopicsResponse::default().with_responses(results.collect())
    }
}

/// Charges the quota for the partitions of a topic. One that does not exist costs nothing.
fn charge(
    quota: &mut TopicMutationQuota<'_>,
    topic: &DeleteTopicState,
    image: &CatalogImage,
) -> Result<(), ResponseError> {
    let Some(catalog_topic) = find_topic(topic, image) else { return Ok(()) };
    let is_within_quota = quota.take(catalog_topic.partitions);
    if is_within_quota { Ok(()) } else { Err(ResponseError::ThrottlingQuotaExceeded) }
}

fn deletion_error(topic: DeleteTopicState, error: &TopicError) -> DeletableTopicResult {
    let is_given_by_id = topic.name.is_none();
    if is_given_by_id && matches!(error, TopicError::Unknown) {
        topic_error(topic, ResponseError::UnknownTopicId, "this topic id does not exist".to_owned())
    } else {
        topic_error(topic, error.code(), error.to_string())
    }
}

/// Identifies a topic in the audit log: by its name if that is known, and otherwise by its id.
fn audited_resource(topic: &DeleteTopicState, catalog_topic: Option<&Topic>) -> String {
    if let Some(catalog_topic) = catalog_topic {
        return format!("Topic:{}", catalog_topic.name.as_str());
    }
    match &topic.name {
        Some(name) => format!("Topic:{}", name.as_str()),
        None => format!("Topic:{}", topic.topic_id),
    }
}

fn find_topic<'a>(topic: &DeleteTopicState, image: &'a CatalogImage) -> Option<&'a Topic> {
    let id = topic_id(topic, image)?;
    image.topic_by_id(id).map(AsRef::as_ref)
}

/// The id of a topic that the request gives by name or by id. Returns `None` for an unknown name.
fn topic_id(topic: &DeleteTopicState, image: &CatalogImage) -> Option<Uuid> {
    match &topic.name {
        Some(name) => image.topic(name).map(|found| found.id),
        None => Some(topic.topic_id),
    }
}

/// How often a request refers to each topic. A known name also counts for the topic's id.
struct Mentions {
    by_id: HashMap<Uuid, usize>,
    by_name: HashMap<TopicName, usize>,
}

impl Mentions {
    fn count(topics: &[DeleteTopicState], image: &CatalogImage) -> Self {
        let mut by_id = HashMap::new();
        let mut by_name = HashMap::new();
        for topic in topics {
            if let Some(id) = topic_id(topic, image) {
                *by_id.entry(id).or_default() += 1;
            }
            if let Some(name) = &topic.name {
                *by_name.entry(name.clone()).or_default() += 1;
            }
        }
        Self { by_id, by_name }
    }
}

/// Checks that a topic has either a name or an id, and is mentioned only once. `id` is the result of [`topic_id`].
fn check_topic(topic: &DeleteTopicState, id: Option<Uuid>, mentions: &Mentions) -> Result<(), InvalidTopic> {
    let has_name = topic.name.is_some();
    let has_id = !topic.topic_id.is_nil();
    if has_name && has_id {
        return Err(InvalidTopic::NameAndId);
    }
    if !has_name && !has_id {
        return Err(InvalidTopic::NoNameOrId);
    }

    if topic.name.as_ref().is_some_and(|name| mentions.by_name[name] > 1) {
        return Err(InvalidTopic::DuplicateName);
    }
    if id.is_some_and(|id| mentions.by_id[&id] > 1) {
        return Err(InvalidTopic::DuplicateId);
    }
    Ok(())
}

struct SplitTopics {
    valid_topics: Vec<DeleteTopicState>,
    /// The response's entries for the malformed and duplicate topics.
    error_results: Vec<DeletableTopicResult>,
}

fn split_invalid(topics: Vec<DeleteTopicState>, image: &CatalogImage) -> SplitTopics {
    let mentions = Mentions::count(&topics, image);

    let mut valid_topics = Vec::new();
    let mut error_results = Vec::new();
    let mut reported_ids = HashSet::new();
    let mut reported_names = HashSet::new();
    for topic in topics {
        let id = topic_id(&topic, image);
        let Err(problem) = check_topic(&topic, id, &mentions) else {
            valid_topics.push(topic);
            continue;
        };

        // Each topic gets one error, as in Kafka. A topic without a known id is told apart by its name.
        let is_first_report = match id {
            Some(id) => reported_ids.insert(id),
            None => reported_names.insert(topic.name.clone()),
        };
        if is_first_report {
            // The topic may have been given once by name and once by id, so its single error has to carry the id too.
            let topic = match id {
                Some(id) if problem == InvalidTopic::DuplicateId => topic.with_topic_id(id),
                _ => topic,
            };
            error_results.push(topic_error(topic, ResponseError::InvalidRequest, problem.message().to_owned()));
        }
    }
    SplitTopics { valid_topics, error_results }
}

fn topic_result(topic: DeleteTopicState) -> DeletableTopicResult {
    DeletableTopicResult::default().with_name(topic.name).with_topic_id(topic.topic_id)
}

/// The result for a topic that the guard has removed. Its other errors hide whether the topic exists, so they name no right.
fn denied_topic(access: &Access, topic: DeleteTopicState, error: ResponseError) -> DeletableTopicResult {
    let name = match &topic.name {
        Some(name) => Some(name.as_str()),
        None => access.image().topic_by_id(topic.topic_id).map(|topic| topic.name.as_str()),
    };
    let message = match name {
        Some(name) if error == ResponseError::TopicAuthorizationFailed => {
            access.session().missing_right(Operation::Delete, ResourceType::Topic, name)
        }
        _ => error.to_string(),
    };
    topic_error(topic, error, message)
}

fn topic_error(topic: DeleteTopicState, error: ResponseError, message: String) -> DeletableTopicResult {
    topic_result(topic).with_error_code(error.code()).with_error_message(Some(message.into()))
}
