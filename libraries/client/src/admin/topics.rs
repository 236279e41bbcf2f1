//! Lists, describes, creates and deletes topics, and adds partitions to them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use kafka_protocol::messages::{
    BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, MetadataRequest,
};
use serde::{Serialize, Serializer};

use super::client::{Admin, AlterMode, Api, BrokerAddress};
use super::names::{non_negative, str_bytes, topic_name};
use super::offsets::TopicPartition;
use crate::ErrorCode;
use crate::error::{BrokerError, Error, Result, check_code};

/// A topic's id, written as Kafka writes it (base64).
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct TopicId(pub [u8; 16]);

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&URL_SAFE_NO_PAD.encode(self.0))
    }
}

impl fmt::Debug for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicId({self})")
    }
}

impl Serialize for TopicId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Topic {
    pub name: String,
    /// The topic id. Brokers before Kafka 2.8 have none.
    pub topic_id: Option<TopicId>,
    pub internal: bool,
    /// The partitions, sorted by index.
    pub partitions: Vec<Partition>,
}

impl Topic {
    /// The number of replicas of the first partition. A new topic has the same number in all partitions.
    pub fn replication_factor(&self) -> usize {
        self.partitions.first().map_or(0, |partition| partition.replicas.len())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Partition {
    pub index: i32,
    /// -1 when no broker leads.
    pub leader: i32,
    pub leader_epoch: i32,
    pub replicas: Vec<i32>,
    pub in_sync_replicas: Vec<i32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct NewTopic {
    pub name: String,
    /// The broker's default when not set.
    pub partitions: Option<i32>,
    /// The broker's default when not set.
    pub replication_factor: Option<i16>,
    pub configs: BTreeMap<String, String>,
}

/// The properties of a new topic. Brokers before Kafka 2.4 report none of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CreatedTopic {
    pub topic_id: Option<TopicId>,
    pub partitions: Option<i32>,
    pub replication_factor: Option<i16>,
}

/// A topic's new number of partitions, in total.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewPartitions {
    pub topic: String,
    pub total: i32,
}

/// The topics of a Metadata response by name, and its brokers by id.
#[derive(Default)]
struct Metadata {
    topics: BTreeMap<String, Result<Topic>>,
    brokers: BTreeMap<i32, BrokerAddress>,
}

impl Metadata {
    fn leader_of(&self, key: &TopicPartition) -> Result<BrokerAddress> {
        let error = |code| Error::from(BrokerError { code, message: None });
        let unknown = || error(ErrorCode::UnknownTopicOrPartition);

        let topic = self.topics.get(&key.topic).ok_or_else(unknown)?.as_ref().map_err(Error::clone)?;
        let position = topic.partitions.binary_search_by_key(&key.partition, |partition| partition.index);
        let partition = &topic.partitions[position.map_err(|_| unknown())?];
        self.brokers.get(&partition.leader).cloned().ok_or_else(|| error(ErrorCode::LeaderNotAvailable))
    }
}

/// Before version 4 a Metadata request creates the topics that it names.
pub(super) const METADATA: Api = Api::repeatable("Metadata", 4..=13);
const CREATE: Api = Api::not_repeatable("CreateTopics", 2..=7);
/// After version 5, the request has a list of names or ids instead of a plain list of names.
const DELETE: Api = Api::not_repeatable("DeleteTopics", 1..=5);
const CREATE_PARTITIONS: Api = Api::not_repeatable("CreatePartitions", 0..=3);

/// As the partitions or the replication factor of a new topic.
const USE_BROKER_DEFAULT: i16 = -1;

/// Asks for the named topics, or for all if `names` is `None`.
pub(super) fn metadata_request(names: Option<&[&str]>) -> MetadataRequest {
    let topics = names.map(|names| {
        names.iter().map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name)))).collect()
    });
    MetadataRequest::default().with_topics(topics).with_allow_auto_topic_creation(false)
}

impl Admin {
    /// Lists the topics that the user may describe, sorted by name. Topics for which the broker reports an error are left
    /// out. To find out whether a topic exists, use [`Admin::describe_topics`].
    pub async fn list_topics(&self) -> Result<Vec<Topic>> {
        let response = self.call(METADATA, &metadata_request(None)).await?;
        check_code(response.error_code, None)?;

        let valid_entries = response.topics.into_iter().filter(|topic| topic.error_code == 0);
        let mut topics: Vec<Topic> = valid_entries.filter_map(decode_topic).collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// Describes each named topic. The result of a missing one is an error for which [`crate::Error::is_not_found`] holds.
    pub async fn describe_topics(&self, names: &[&str]) -> Result<BTreeMap<String, Result<Topic>>> {
        let Metadata { topics, brokers } = self.metadata(names).await?;

        // Requests about these partitions usually follow. Only Lockgate's leaders are sure to be reachable, by the relay.
        if brokers.len() > 1 && self.is_lockgate().await? {
            for topic in topics.values().flatten() {
                for partition in &topic.partitions {
                    let Some(leader) = brokers.get(&partition.leader) else { continue };
                    self.shared
                        .routes
                        .leaders
                        .insert(TopicPartition::new(&topic.name, partition.index), leader.clone());
                }
            }
        }
        Ok(topics)
    }

    /// Asks for the leader of each partition, whatever is cached.
    pub(super) async fn look_up_leaders(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Result<BrokerAddress>>> {
        let names = BTreeSet::from_iter(partitions.iter().map(|partition| partition.topic.as_str()));
        let metadata = self.metadata(&Vec::from_iter(names)).await?;
        Ok(partitions.iter().map(|partition| (partition.clone(), metadata.leader_of(partition))).collect())
    }

    async fn metadata(&self, names: &[&str]) -> Result<Metadata> {
        if names.is_empty() {
            return Ok(Metadata::default());
        }

        let response = self.call(METADATA, &metadata_request(Some(names))).await?;
        check_code(response.error_code, None)?;

        let mut topics = BTreeMap::new();
        for entry in response.topics {
            // The name is optional only for requests by topic id.
            let Some(name) = &entry.name else { continue };
            let name = name.to_string();
            if let Err(error) = check_code(entry.error_code, None) {
                topics.insert(name, Err(error));
            } else if let Some(topic) = decode_topic(entry) {
                topics.insert(name, Ok(topic));
            }
        }

        let mut brokers = BTreeMap::new();
        for broker in response.brokers {
            brokers.insert(broker.node_id.0, BrokerAddress::new(broker.node_id.0, &broker.host, broker.port));
        }
        Ok(Metadata { topics, brokers })
    }

    /// Creates topics in one request.
    pub async fn create_topics(
        &self,
        topics: &[NewTopic],
        mode: AlterMode,
    ) -> Result<BTreeMap<String, Result<CreatedTopic>>> {
        let request = CreateTopicsRequest::default()
            .with_topics(topics.iter().map(NewTopic::to_creation).collect())
            .with_timeout_ms(self.broker_timeout_ms())
            .with_validate_only(mode == AlterMode::ValidateOnly)
            .with_unknown_tagged_fields(self.plan_tags(mode));
        let response = self.call(CREATE, &request).await?;

        let mut results = BTreeMap::new();
        for topic in response.topics {
            let created = CreatedTopic {
                topic_id: decode_topic_id(topic.topic_id.into_bytes()),
                partitions: non_negative(topic.num_partitions),
                replication_factor: non_negative(topic.replication_factor),
            };
            let result = check_code(topic.error_code, topic.error_message).map(|()| created);
            results.insert(topic.name.to_string(), result);
        }
        Ok(results)
    }

    /// Deletes topics with all their records.
    pub async fn delete_topics(&self, names: &[&str]) -> Result<BTreeMap<String, Result<()>>> {
        let request = DeleteTopicsRequest::default()
            .with_topic_names(names.iter().map(|name| topic_name(name)).collect())
            .with_timeout_ms(self.broker_timeout_ms());
        let response = self.call(DELETE, &request).await?;

        let mut results = BTreeMap::new();
        for topic in response.responses {
            if let Some(name) = topic.name {
                results.insert(name.to_string(), check_code(topic.error_code, topic.error_message));
            }
        }
        Ok(results)
    }

    /// Raises the partition counts of topics. A count cannot be lowered.
    pub async fn create_partitions(
        &self,
        topics: &[NewPartitions],
        mode: AlterMode,
    ) -> Result<BTreeMap<String, Result<()>>> {
        let topics = topics.iter().map(|new| {
            CreatePartitionsTopic::default()
                .with_name(topic_name(&new.topic))
                .with_count(new.total)
                .with_assignments(None)
        });
        let request = CreatePartitionsRequest::default()
            .with_topics(topics.collect())
            .with_timeout_ms(self.broker_timeout_ms())
            .with_validate_only(mode == AlterMode::ValidateOnly)
            .with_unknown_tagged_fields(self.plan_tags(mode));

        let response = self.call(CREATE_PARTITIONS, &request).await?;
        Ok(response
            .results
            .into_iter()
            .map(|topic| (topic.name.to_string(), check_code(topic.error_code, topic.error_message)))
            .collect())
    }
}

impl NewTopic {
    fn to_creation(&self) -> CreatableTopic {
        let configs = self.configs.iter().map(|(name, value)| {
            CreatableTopicConfig::default().with_name(str_bytes(name)).with_value(Some(str_bytes(value)))
        });
        CreatableTopic::default()
            .with_name(topic_name(&self.name))
            .with_num_partitions(self.partitions.unwrap_or(USE_BROKER_DEFAULT.into()))
            .with_replication_factor(self.replication_factor.unwrap_or(USE_BROKER_DEFAULT))
            .with_configs(configs.collect())
    }
}

/// `None` if the response has no name for the topic.
fn decode_topic(described: MetadataResponseTopic) -> Option<Topic> {
    let mut partitions: Vec<Partition> = described.partitions.iter().map(decode_partition).collect();
    partitions.sort_by_key(|partition| partition.index);
    Some(Topic {
        name: described.name?.to_string(),
        topic_id: decode_topic_id(described.topic_id.into_bytes()),
        internal: described.is_internal,
        partitions,
    })
}

fn decode_partition(described: &MetadataResponsePartition) -> Partition {
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect();
    Partition {
        index: described.partition_index,
        leader: described.leader_id.0,
        leader_epoch: described.leader_epoch,
        replicas: ids(&described.replica_nodes),
        in_sync_replicas: ids(&described.isr_nodes),
    }
}

/// All zeros is how the protocol says "no id".
fn decode_topic_id(id: [u8; 16]) -> Option<TopicId> {
    if id == [0; 16] { None } else { Some(TopicId(id)) }
}
