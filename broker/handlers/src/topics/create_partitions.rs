//! CreatePartitions: adds partitions to topics.

use std::collections::HashMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse, TopicName};
use lockgate_auth::{AuthorizationError, AuthorizedRequest, PlanRequest};
use lockgate_catalog::CatalogImage;
use lockgate_catalog::acl::ResourceType;
use lockgate_cluster_state::view::Membership;
use lockgate_services::{Services, topics};

use crate::{RequestContext, RequestHandler};

const FIRST_VERSION_WITH_STRICT_QUOTA: i16 = 3;

impl RequestHandler for CreatePartitionsRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> CreatePartitionsResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let mut results = Vec::new();
        for name in denied {
            let message = access.session().missing_right(request.needed_operation(), ResourceType::Topic, &name);
            results.push(topic_error(name, ResponseError::TopicAuthorizationFailed, message));
        }

        let mut quota = super::mutation_quota(services, context, FIRST_VERSION_WITH_STRICT_QUOTA);

        let (topics, duplicates) = split_duplicates(request.topics);
        for name in duplicates {
            results.push(topic_error(name, ResponseError::InvalidRequest, "Duplicate topic name.".to_owned()));
        }

        for topic in topics {
            if let Err(message) = check_assignments(&services.cluster.membership, access.image(), &topic) {
                results.push(topic_error(topic.name, ResponseError::InvalidReplicaAssignment, message));
                continue;
            }

            // The quota is charged for the new partitions. A dry run and an unknown topic cost nothing.
            let charged_partitions = match access.image().topic(&topic.name) {
                Some(catalog_topic) if !request.validate_only => {
                    topic.count.saturating_sub(catalog_topic.partitions).max(0)
                }
                _ => 0,
            };
            let is_within_quota = if charged_partitions > 0 { quota.take(charged_partitions) } else { true };
            if !is_within_quota {
                let error = ResponseError::ThrottlingQuotaExceeded;
                results.push(topic_error(topic.name, error, error.to_string()));
                continue;
            }

            let result =
                topics::add_partitions(services, &context.session, &topic.name, topic.count, request.validate_only)
                    .await;
            if result.is_err() && charged_partitions > 0 {
                quota.refund(charged_partitions);
            }
            results.push(match result {
                Ok(_) => CreatePartitionsTopicResult::default().with_name(topic.name),
                Err(error) => topic_error(topic.name, error.code(), error.to_string()),
            });
        }

        CreatePartitionsResponse::default().with_throttle_time_ms(quota.throttle_ms()).with_results(results)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> CreatePartitionsResponse {
        let results =
            request.topics.iter().map(|topic| topic_error(topic.name.clone(), refusal.0, refusal.0.to_string()));
        CreatePartitionsResponse::default().with_results(results.collect())
    }
}

/// Returns the topics that the request names exactly once, and the names that it repeats.
fn split_duplicates(topics: Vec<CreatePartitionsTopic>) -> (Vec<CreatePartitionsTopic>, Vec<TopicName>) {
    let mut counts: HashMap<TopicName, usize> = HashMap::new();
    for topic in &topics {
        *counts.entry(topic.name.clone()).or_default() += 1;
    }
    let unique = topics.into_iter().filter(|topic| counts.get(&topic.name) == Some(&1)).collect();
    counts.retain(|_, counts| *counts > 1);
    (unique, counts.into_keys().collect())
}

/// Checks a topic's manual assignment, if it has one: it must list valid brokers for each added partition.
fn check_assignments(
    membership: &Membership,
    image: &CatalogImage,
    topic: &CreatePartitionsTopic,
) -> Result<(), String> {
    let Some(assignments) = &topic.assignments else { return Ok(()) };
    // An unknown topic, or a count that adds no partitions, is refused later by `topics::add_partitions`.
    let Some(catalog_topic) = image.topic(&topic.name) else { return Ok(()) };

    let added_count = topic.count.saturating_sub(catalog_topic.partitions);
    if added_count > 0 && assignments.len() != added_count as usize {
        let list_count = assignments.len();
        return Err(format!(
            "attempted to add {added_count} additional partition(s), but {list_count} assignment(s) were specified"
        ));
    }

    let brokers = membership.ids();
    for assignment in assignments {
        topics::check_replicas(&assignment.broker_ids, &brokers)?;
    }
    Ok(())
}

fn topic_error(name: TopicName, error: ResponseError, message: String) -> CreatePartitionsTopicResult {
    CreatePartitionsTopicResult::default()
        .with_name(name)
        .with_error_code(error.code())
        .with_error_message(Some(message.into()))
}
