//! Metadata: the brokers, and topics with their partitions. Missing topics are created if `auto_create_topics` is set.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{BrokerId, MetadataRequest, MetadataResponse, TopicName as WireName};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest};
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_catalog::{CatalogImage, Topic, TopicName};
use lockgate_services::Services;
use lockgate_services::clients::zones;
use lockgate_services::topics::{self, CreationMode, NewTopic, TopicError};
use uuid::Uuid;

use crate::conversions::wire_topic;
use crate::{RequestContext, RequestHandler};

const OPERATIONS_NOT_REQUESTED: i32 = i32::MIN;
/// First version with `allow_auto_topic_creation`. Earlier ones always allow it.
const FIRST_VERSION_WITH_OPTIONAL_CREATION: i16 = 4;
/// The memory of a topic in the answer, with the longest name and without its partitions.
const TOPIC_BYTES: usize = size_of::<MetadataResponseTopic>() + TopicName::MAX_LEN;
/// The memory of a partition in the answer. Its two lists of replicas each take the smallest block of the allocator.
const PARTITION_BYTES: usize = size_of::<MetadataResponsePartition>() + 2 * size_of::<usize>();

impl RequestHandler for MetadataRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> MetadataResponse {
        let wants_all_topics = wants_all_topics(&request, context.version);
        let AuthorizedRequest { request, denied, access, .. } = request;
        let describer = TopicDescriber {
            services,
            context,
            access: &access,
            includes_authorized_operations: request.include_topic_authorized_operations,
        };

        let mut responses: Vec<_> = denied.into_iter().map(|topic| describer.denied_topic(topic)).collect();
        if wants_all_topics {
            responses.extend(describer.visible_topics());
        } else {
            let request_topics = request.topics.unwrap_or_default();
            let wants_missing_topics_created =
                context.version < FIRST_VERSION_WITH_OPTIONAL_CREATION || request.allow_auto_topic_creation;
            responses.extend(describer.requested_topics(request_topics, wants_missing_topics_created).await);
        }

        let brokers = context.all_nodes(&services.cluster.membership).into_iter().map(|node| {
            MetadataResponseBroker::default()
                .with_node_id(BrokerId(node.id))
                .with_host(node.host)
                .with_port(node.port)
                .with_rack(node.rack)
        });
        let cluster_operations = if request.include_cluster_authorized_operations {
            access.cluster_operations()
        } else {
            OPERATIONS_NOT_REQUESTED
        };
        MetadataResponse::default()
            .with_brokers(brokers.collect())
            .with_cluster_id(Some(StrBytes::from_string(services.cluster.id.to_string())))
            .with_controller_id(BrokerId(services.cluster.membership.controller(&context.listener)))
            .with_topics(responses)
            .with_cluster_authorized_operations(cluster_operations)
    }

    fn answer_bytes(services: &Services, context: &RequestContext, request: &AuthorizedRequest<Self>) -> usize {
        let image = request.access.image();
        let all_topics_bytes = image.topics.len() * TOPIC_BYTES + image.partitions as usize * PARTITION_BYTES;
        if wants_all_topics(request, context.version) {
            return all_topics_bytes;
        }

        let mut bytes = 0;
        for topic in request.request.topics.iter().flatten() {
            match find_topic(image, topic) {
                Some(topic) => bytes += TOPIC_BYTES + topic.partitions as usize * PARTITION_BYTES,
                // The creation of a topic copies the list of all topics.
                None if services.config.auto_create_topics => return all_topics_bytes,
                None => {}
            }
        }
        // A repeated topic is described once for its name, and once for its id.
        bytes.min(2 * all_topics_bytes)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> MetadataResponse {
        let topics =
            request.topics.iter().flatten().map(|topic| topic_error(topic.name.clone(), topic.topic_id, refusal.0));
        MetadataResponse::default().with_topics(topics.collect())
    }
}

fn wants_all_topics(request: &AuthorizedRequest<MetadataRequest>, version: i16) -> bool {
    match &request.request.topics {
        None => true,
        // Version 0 asks for all topics with an empty list.
        Some(topics) => version == 0 && topics.is_empty() && request.denied.is_empty(),
    }
}

struct TopicDescriber<'a> {
    services: &'a Services,
    context: &'a RequestContext,
    access: &'a Access,
    includes_authorized_operations: bool,
}

impl TopicDescriber<'_> {
    /// The error for a topic that the client may not describe. If it asked by id, it learns neither the name nor that the topic exists.
    fn denied_topic(&self, topic: MetadataRequestTopic) -> MetadataResponseTopic {
        match topic.name {
            Some(name) => named_topic_error(name, ResponseError::TopicAuthorizationFailed),
            None => unknown_id_error(topic.topic_id),
        }
    }

    fn visible_topics(&self) -> Vec<MetadataResponseTopic> {
        let image = self.access.image();
        let topics = image.topics.values().filter(|topic| self.access.sees_topic(topic.name.as_str()));
        topics.map(|topic| self.describe_topic(topic)).collect()
    }

    /// Describes each requested topic once.
    async fn requested_topics(
        &self,
        request_topics: Vec<MetadataRequestTopic>,
        wants_missing_topics_created: bool,
    ) -> Vec<MetadataResponseTopic> {
        let mut responses = Vec::with_capacity(request_topics.len());
        let mut missing_names = Vec::new();
        let mut seen = HashSet::new();
        for topic in request_topics {
            // An id beside a name is ignored, so it must not make the same topic appear again.
            let id = if topic.name.is_some() { Uuid::nil() } else { topic.topic_id };
            let is_first_mention = seen.insert((topic.name.clone(), id));
            if !is_first_mention {
                continue;
            }

            if let Some(catalog_topic) = find_topic(self.access.image(), &topic) {
                responses.push(self.describe_topic(catalog_topic));
            } else if let Some(name) = topic.name {
                missing_names.push(name);
            } else {
                responses.push(unknown_id_error(topic.topic_id));
            }
        }

        if !wants_missing_topics_created {
            responses.extend(missing_names.into_iter().map(missing_name_error));
        } else if self.services.config.auto_create_topics {
            responses.extend(self.create_topics(missing_names).await);
        } else {
            for name in missing_names {
                let reason = "`auto_create_topics` is false; create the topic, or change the setting";
                self.services.clients.missing_topics.log(&name, &self.context.session, reason);
                responses.push(missing_name_error(name));
            }
        }
        responses
    }

    /// Creates the missing topics that the client may create.
    async fn create_topics(&self, missing_names: Vec<WireName>) -> Vec<MetadataResponseTopic> {
        let may_create_all = self.access.allows_on_cluster(Operation::Create);
        let (allowed_names, denied_names): (Vec<_>, Vec<_>) = missing_names
            .into_iter()
            .partition(|name| may_create_all || self.access.allows(Operation::Create, ResourceType::Topic, name));
        let denials =
            denied_names.into_iter().map(|name| named_topic_error(name, ResponseError::TopicAuthorizationFailed));

        // -1 asks for the broker's defaults.
        let new_topics = allowed_names.iter().map(|name| NewTopic {
            name: name.to_string(),
            partitions: -1,
            replication_factor: -1,
            configs: BTreeMap::new(),
        });
        let results = self
            .services
            .topic_creation()
            .create(&self.context.session, new_topics.collect(), CreationMode::Create)
            .await;

        let responses = allowed_names.into_iter().zip(results).map(|(name, result)| match result {
            Ok(topic) => self.describe_topic(&topic),
            // Another request created it at the same time: the client retries and finds it.
            Err(TopicError::Exists(_)) => named_topic_error(name, ResponseError::LeaderNotAvailable),
            Err(error) => {
                self.services.clients.missing_topics.log(&name, &self.context.session, &error);
                named_topic_error(name, error.code())
            }
        });
        responses.chain(denials).collect()
    }

    fn describe_topic(&self, topic: &Topic) -> MetadataResponseTopic {
        let partitions = (0..topic.partitions).map(|index| self.describe_partition(topic, index));
        let operations = if self.includes_authorized_operations {
            self.access.authorized_operations(ResourceType::Topic, topic.name.as_str())
        } else {
            OPERATIONS_NOT_REQUESTED
        };

        MetadataResponseTopic::default()
            .with_name(Some(wire_topic(topic.name.as_str())))
            .with_topic_id(topic.id)
            .with_is_internal(topics::is_internal(topic.name.as_str()))
            .with_partitions(partitions.collect())
            .with_topic_authorized_operations(operations)
    }

    fn describe_partition(&self, topic: &Topic, index: i32) -> MetadataResponsePartition {
        let partition = MetadataResponsePartition::default().with_partition_index(index);
        match self.services.cluster.leader_of(topic, index) {
            Some(leader) => partition
                .with_leader_id(BrokerId(leader.id))
                .with_leader_epoch(leader.epoch)
                .with_replica_nodes(vec![BrokerId(leader.id)])
                .with_isr_nodes(vec![BrokerId(leader.id)]),
            None => {
                let replicas = zones::replicas_without_leader(&self.services.cluster.membership, topic, index);
                partition
                    .with_error_code(ResponseError::LeaderNotAvailable.code())
                    .with_leader_id(BrokerId(-1))
                    .with_leader_epoch(-1)
                    .with_replica_nodes(replicas.clone())
                    .with_offline_replicas(replicas)
            }
        }
    }
}

fn find_topic<'a>(image: &'a CatalogImage, topic: &MetadataRequestTopic) -> Option<&'a Arc<Topic>> {
    match &topic.name {
        Some(name) => image.topic(name),
        None => image.topic_by_id(topic.topic_id),
    }
}

fn named_topic_error(name: WireName, error: ResponseError) -> MetadataResponseTopic {
    topic_error(Some(name), Uuid::nil(), error)
}

fn missing_name_error(name: WireName) -> MetadataResponseTopic {
    let error = match TopicName::parse(&name) {
        Ok(_) => ResponseError::UnknownTopicOrPartition,
        Err(_) => ResponseError::InvalidTopicException,
    };
    named_topic_error(name, error)
}

fn unknown_id_error(id: Uuid) -> MetadataResponseTopic {
    topic_error(None, id, ResponseError::UnknownTopicId)
}

fn topic_error(name: Option<WireName>, id: Uuid, error: ResponseError) -> MetadataResponseTopic {
    MetadataResponseTopic::default()
        .with_error_code(error.code())
        .with_name(name)
        .with_topic_id(id)
        .with_topic_authorized_operations(OPERATIONS_NOT_REQUESTED)
}
