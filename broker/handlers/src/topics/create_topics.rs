//! CreateTopics: validates the topics of a request, charges the quota, and creates them together.
//!
//! Each topic is charged to the quota before its creation, and refunded if that fails. A dry run (`validate_only`)
//! costs nothing.

use std::collections::{BTreeMap, HashMap, HashSet};

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::{ResponseError, messages};
use lockgate_auth::quota::TopicMutationQuota;
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest, PlanRequest};
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_catalog::{Topic, topic_config};
use lockgate_config::Config;
use lockgate_services::topics::{self, CreationMode, NewTopic};
use lockgate_services::{Services, acknowledgement};

use super::describe_configs::{DEFAULT_VALUE_BYTES, values_bytes};
use super::min_insync;
use crate::conversions::shown_prefixes;
use crate::{RequestContext, RequestHandler};

const FIRST_VERSION_WITH_STRICT_QUOTA: i16 = 6;
/// The number of partitions or replicas that a request or response leaves open.
const UNSPECIFIED_PARTITIONS: i32 = -1;
const UNSPECIFIED_REPLICAS: i16 = -1;

/// The number of partitions that a topic costs in the client's quota. They are refunded if the topic cannot be created.
struct QuotaCharge {
    name: messages::TopicName,
    partitions: i32,
}

/// The topics of a request that are well-formed and within the quota.
struct AdmittedTopics {
    new_topics: Vec<NewTopic>,
    /// One entry for each of `new_topics`, in the same order.
    charges: Vec<QuotaCharge>,
}

impl RequestHandler for CreateTopicsRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> CreateTopicsResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let needed = request.needed_operation();
        let mut results: Vec<_> = denied.into_iter().map(|name| denied_topic(&access, needed, name)).collect();
        let mut quota = super::mutation_quota(services, context, FIRST_VERSION_WITH_STRICT_QUOTA);
        let brokers = services.cluster.membership.ids();

        let denied_names = results.iter().map(|result| result.name.clone()).collect();
        let AdmittedTopics { new_topics, charges } = admit_topics(
            &services.config,
            &brokers,
            request.topics,
            request.validate_only,
            &mut quota,
            denied_names,
            &mut results,
        );

        let mode = if request.validate_only { CreationMode::ValidateOnly } else { CreationMode::Create };
        let outcomes = services.topic_creation().create(&context.session, new_topics, mode).await;
        for (QuotaCharge { name, partitions }, outcome) in charges.into_iter().zip(outcomes) {
            results.push(match outcome {
                Ok(topic) => {
                    let may_see_configs =
                        access.allows_unaudited(Operation::DescribeConfigs, ResourceType::Topic, &name);
                    let configs = may_see_configs.then(|| effective_configs(services, &topic));
                    topic_result(name, &topic, configs, request.validate_only)
                }
                Err(error) => {
                    if !request.validate_only {
                        quota.refund(partitions);
                    }
                    topic_error(name, (error.code(), error.to_string()))
                }
            });
        }

        CreateTopicsResponse::default().with_throttle_time_ms(quota.throttle_ms()).with_topics(results)
    }

    /// The answer has all configs of each topic.
    fn answer_bytes(services: &Services, _: &RequestContext, request: &AuthorizedRequest<Self>) -> usize {
        let configs_bytes =
            topic_config::TOPIC_CONFIGS.len() * (size_of::<CreatableTopicConfigs>() + DEFAULT_VALUE_BYTES);
        let defaults_bytes =
            values_bytes(&request.access.image().broker_configs) + values_bytes(&services.config.topic_defaults);
        request.request.topics.len() * (configs_bytes + defaults_bytes)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> CreateTopicsResponse {
        let results =
            request.topics.iter().map(|topic| topic_error(topic.name.clone(), (refusal.0, refusal.0.to_string())));
        CreateTopicsResponse::default().with_topics(results.collect())
    }
}

/// Checks each topic, and charges the quota for it. Adds an error to `refusals` for each topic that is left out.
/// A repeated name is refused once, or not at all if it is in `answered_names`.
fn admit_topics(
    config: &Config,
    brokers: &[i32],
    topics: Vec<CreatableTopic>,
    validate_only: bool,
    quota: &mut TopicMutationQuota<'_>,
    mut answered_names: HashSet<messages::TopicName>,
    refusals: &mut Vec<CreatableTopicResult>,
) -> AdmittedTopics {
    let duplicates = duplicate_names(&topics);

    let mut charges = Vec::new();
    let mut new_topics = Vec::new();
    for topic in topics {
        let name = topic.name.clone();
        if duplicates.contains(name.as_str()) {
            let is_first_report = answered_names.insert(name.clone());
            if is_first_report {
                let message = format!("duplicate topic '{}' in the request", name.as_str());
                refusals.push(topic_error(name, (ResponseError::InvalidRequest, message)));
            }
            continue;
        }

        let topic = match new_topic(topic, brokers) {
            Ok(topic) => topic,
            Err(reason) => {
                refusals.push(topic_error(name, reason));
                continue;
            }
        };

        let partitions = partition_count(config, &topic);
        match charge(quota, partitions, validate_only) {
            Ok(()) => {
                charges.push(QuotaCharge { name, partitions });
                new_topics.push(topic);
            }
            Err(error) => refusals.push(topic_error(name, (error, error.to_string()))),
        }
    }
    AdmittedTopics { new_topics, charges }
}

fn charge(quota: &mut TopicMutationQuota<'_>, partitions: i32, validate_only: bool) -> Result<(), ResponseError> {
    if validate_only {
        return Ok(());
    }
    let is_within_quota = quota.take(partitions);
    if is_within_quota { Ok(()) } else { Err(ResponseError::ThrottlingQuotaExceeded) }
}

fn duplicate_names(topics: &[CreatableTopic]) -> HashSet<String> {
    let mut times_named: HashMap<&str, usize> = HashMap::new();
    for topic in topics {
        *times_named.entry(&topic.name).or_default() += 1;
    }
    times_named.into_iter().filter(|(_, times)| *times > 1).map(|(name, _)| name.to_owned()).collect()
}

/// The number of partitions that the quota is charged for.
fn partition_count(config: &Config, topic: &NewTopic) -> i32 {
    if topic.partitions > 0 { topic.partitions } else { config.default_partitions }
}

/// The error for a topic that the client may not create. If the client owns namespaces, but not this topic's, the message lists them.
fn denied_topic(access: &Access, needed: Operation, name: messages::TopicName) -> CreatableTopicResult {
    let mut message = access.session().missing_right(needed, ResourceType::Topic, &name);
    let prefixes = shown_prefixes(access);
    let namespace = access.image().namespaces.of(ResourceType::Topic, &name);
    let owns_its_namespace = namespace.is_some_and(|namespace| access.owns(namespace));
    if !prefixes.is_empty() && !owns_its_namespace {
        message = format!("The topic is outside of your namespaces {prefixes:?}. {message}");
    }
    topic_error(name, (ResponseError::TopicAuthorizationFailed, message))
}

/// Converts a topic of the request. If it has a manual assignment, that determines the number of partitions and replicas.
fn new_topic(topic: CreatableTopic, brokers: &[i32]) -> Result<NewTopic, (ResponseError, String)> {
    let mut configs = BTreeMap::new();
    for config in &topic.configs {
        let Some(value) = &config.value else {
            let message = format!("config '{}' has no value", &*config.name);
            return Err((ResponseError::InvalidConfig, message));
        };
        configs.insert(config.name.to_string(), value.to_string());
    }

    let mut new_topic = NewTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        configs,
    };
    if let Some(first) = topic.assignments.first() {
        let replicas = first.broker_ids.len();
        check_assignments(&topic, replicas, brokers)?;
        new_topic.partitions = topic.assignments.len() as i32;
        new_topic.replication_factor = replicas as i16;
    }
    Ok(new_topic)
}

/// Checks a manual assignment. `replicas` is the number of brokers of its first partition, which all others must have too.
fn check_assignments(topic: &CreatableTopic, replicas: usize, brokers: &[i32]) -> Result<(), (ResponseError, String)> {
    if topic.num_partitions != UNSPECIFIED_PARTITIONS || topic.replication_factor != UNSPECIFIED_REPLICAS {
        let message = "with a manual assignment, partitions and replication factor must be -1".to_owned();
        return Err((ResponseError::InvalidRequest, message));
    }

    let mut indexes: Vec<_> = topic.assignments.iter().map(|assignment| assignment.partition_index).collect();
    indexes.sort_unstable();
    let are_consecutive = indexes.iter().enumerate().all(|(at, index)| at as i32 == *index);
    let have_equal_replicas =
        replicas > 0 && topic.assignments.iter().all(|assignment| assignment.broker_ids.len() == replicas);
    if !are_consecutive || !have_equal_replicas {
        let message =
            "a manual assignment must list partitions 0, 1, 2 … once each, with the same number of replicas".to_owned();
        return Err((ResponseError::InvalidReplicaAssignment, message));
    }

    for assignment in &topic.assignments {
        topics::check_replicas(&assignment.broker_ids, brokers)
            .map_err(|message| (ResponseError::InvalidReplicaAssignment, message))?;
    }
    Ok(())
}

/// The configs in effect, for the response.
fn effective_configs(services: &Services, topic: &Topic) -> Vec<CreatableTopicConfigs> {
    let image = services.cluster.catalog.image();
    let file_defaults = acknowledgement::file_defaults(&services.config);
    let defaults = image.config_defaults(&file_defaults);

    let configs = topic_config::effective_configs(&topic.configs, &defaults).map(|effective| {
        let is_masked = min_insync::is_masked(&services.config, effective.config.name, effective.value);
        let value = if is_masked { min_insync::MASKED_VALUE } else { effective.value };
        CreatableTopicConfigs::default()
            .with_name(StrBytes::from_static_str(effective.config.name))
            .with_value(Some(StrBytes::from_string(value.to_owned())))
            .with_read_only(false)
            .with_config_source(effective.source as i8)
            .with_is_sensitive(false)
    });
    configs.collect()
}

/// `configs` is `None` if the client may not describe them. The numbers of partitions and replicas are then hidden too (KIP-525).
fn topic_result(
    name: messages::TopicName,
    topic: &Topic,
    configs: Option<Vec<CreatableTopicConfigs>>,
    validate_only: bool,
) -> CreatableTopicResult {
    let id = if validate_only { uuid::Uuid::nil() } else { topic.id };
    let result = CreatableTopicResult::default().with_name(name).with_topic_id(id).with_error_message(None);
    match configs {
        Some(configs) => result
            .with_num_partitions(topic.partitions)
            .with_replication_factor(topic.replication_factor)
            .with_configs(Some(configs)),
        None => result
            .with_topic_config_error_code(ResponseError::TopicAuthorizationFailed.code())
            .with_num_partitions(UNSPECIFIED_PARTITIONS)
            .with_replication_factor(UNSPECIFIED_REPLICAS)
            .with_configs(Some(Vec::new())),
    }
}

fn topic_error(name: messages::TopicName, (error, message): (ResponseError, String)) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(name)
        .with_error_code(error.code())
        .with_error_message(Some(message.into()))
        .with_num_partitions(UNSPECIFIED_PARTITIONS)
        .with_replication_factor(UNSPECIFIED_REPLICAS)
}

#[cfg(test)]
mod tests {
    use lockgate_catalog::TopicName;

    use super::*;

    #[test]
    fn create_topics_response_hides_defaults_without_permission() {
        let topic = Topic {
            id: uuid::Uuid::from_u128(1),
            name: TopicName::parse("orders").expect("a valid name"),
            partitions: 3,
            replication_factor: 1,
            configs: BTreeMap::new(),
            shards: Vec::new(),
            holder: None,
            mirror: None,
        };
        let name = || messages::TopicName(StrBytes::from_static_str("orders"));
        let hidden = topic_result(name(), &topic, None, false);
        assert_eq!(hidden.error_code, 0, "the topic is created");
        assert_eq!(hidden.topic_config_error_code, ResponseError::TopicAuthorizationFailed.code());
        assert_eq!((hidden.num_partitions, hidden.replication_factor), (-1, -1));
        assert_eq!((hidden.topic_id, hidden.configs), (topic.id, Some(Vec::new())));
        let visible = topic_result(name(), &topic, Some(vec![CreatableTopicConfigs::default()]), true);
        assert_eq!((visible.topic_config_error_code, visible.num_partitions, visible.replication_factor), (0, 3, 1));
        assert_eq!((visible.topic_id, visible.configs.map(|configs| configs.len())), (uuid::Uuid::nil(), Some(1)));
    }
}
