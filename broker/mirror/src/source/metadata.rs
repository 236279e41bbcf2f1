//! Reads the source's brokers, topics and leaders.

use std::collections::{BTreeMap, HashSet};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse, TopicName};
use lockgate_common::names;
use uuid::Uuid;

use super::limits::SOURCE_BROKERS;
use super::{Api, Result, ServerAddress, Source, SourceError};

/// Version 4 is the first that can ask for a topic without creating it.
pub(super) const METADATA: Api = Api::new("Metadata", 4, 12);
/// Kafka's ids have 22 characters; some services send a host name.
const MAX_CLUSTER_ID_BYTES: usize = 255;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceMetadata {
    /// Empty if the source has none.
    pub cluster_id: String,
    pub brokers: BTreeMap<i32, ServerAddress>,
    pub topics: BTreeMap<String, SourceTopic>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceTopic {
    pub id: Option<Uuid>,
    pub is_internal: bool,
    pub error: Option<ResponseError>,
    /// The partitions, by their index. The list is empty if the topic has an error, and only then.
    pub partitions: Vec<SourcePartition>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SourcePartition {
    /// The leader's id, which is one of [`SourceMetadata::brokers`].
    pub leader: Option<i32>,
    pub leader_epoch: Option<i32>,
}

impl SourceMetadata {
    pub fn leader(&self, topic: &str, partition: i32) -> Option<&ServerAddress> {
        let id = self.partition(topic, partition)?.leader?;
        self.brokers.get(&id)
    }

    pub fn partition(&self, topic: &str, partition: i32) -> Option<&SourcePartition> {
        self.topics.get(topic)?.partitions.get(usize::try_from(partition).ok()?)
    }

    /// Checks and converts a response. If the request has named topics, the result has exactly these.
    pub(super) fn from_response(
        server: &str,
        response: MetadataResponse,
        requested_topics: Option<&[String]>,
    ) -> Result<Self> {
        let malformed = |reason: String| SourceError::malformed(server, &reason);
        let cluster_id = cluster_id_of(server, &response)?;
        if response.brokers.len() > SOURCE_BROKERS {
            return Err(malformed(format!("Metadata has more than {SOURCE_BROKERS} brokers")));
        }

        let brokers = response
            .brokers
            .iter()
            .filter_map(|broker| Some((broker.node_id.0, ServerAddress::new(&broker.host, broker.port)?)))
            .collect();
        let mut metadata = Self { cluster_id, brokers, topics: BTreeMap::new() };

        let wanted_names: Option<HashSet<&str>> =
            requested_topics.map(|names| names.iter().map(String::as_str).collect());
        for topic in response.topics {
            let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
            let is_wanted = match &wanted_names {
                Some(wanted_names) => wanted_names.contains(name.as_str()),
                None => names::TopicName::parse(&name).is_ok(),
            };
            if is_wanted {
                let Some(source_topic) = metadata.read_topic(topic) else {
                    return Err(malformed(format!("partitions of {name} are missing or repeated")));
                };
                metadata.topics.insert(name, source_topic);
            }
        }

        match requested_topics.unwrap_or_default().iter().find(|name| !metadata.topics.contains_key(*name)) {
            Some(name) => Err(malformed(format!("Metadata lacks the topic {name}"))),
            None => Ok(metadata),
        }
    }

    /// Converts one topic of a response. Returns `None` if a partition is missing or repeated.
    fn read_topic(&self, mut topic: MetadataResponseTopic) -> Option<SourceTopic> {
        let mut error = ResponseError::try_from_code(topic.error_code);
        if error.is_some() {
            topic.partitions.clear();
        } else if topic.partitions.is_empty() {
            // The topic is still being created.
            error = Some(ResponseError::LeaderNotAvailable);
        }

        topic.partitions.sort_unstable_by_key(|partition| partition.partition_index);
        let mut partitions = Vec::new();
        for (partition, index) in topic.partitions.iter().zip(0..) {
            if partition.partition_index != index {
                return None;
            }
            let leader = partition.leader_id.0;
            let has_leader = leader >= 0 && self.brokers.contains_key(&leader);
            partitions.push(SourcePartition {
                leader: has_leader.then_some(leader),
                leader_epoch: (partition.leader_epoch >= 0).then_some(partition.leader_epoch),
            });
        }

        let id = if topic.topic_id.is_nil() { None } else { Some(topic.topic_id) };
        Some(SourceTopic { id, is_internal: topic.is_internal, error, partitions })
    }
}

impl Source {
    /// The cluster id and the brokers, without topics. This also checks that the source answers, and is the expected cluster.
    pub(crate) async fn cluster_metadata(&self) -> Result<SourceMetadata> {
        self.metadata(Some(&[])).await
    }

    /// The metadata of these topics, or of all topics for `None`. It never creates a topic.
    /// The listed brokers are remembered, to stand in for bootstrap servers that are down.
    pub async fn metadata(&self, topics: Option<&[String]>) -> Result<SourceMetadata> {
        let connection = &self.shared.any_broker;
        let dialer = &self.shared.dialer;
        let response = connection.call(METADATA, &metadata_request(topics)).await?;
        let metadata = SourceMetadata::from_response(connection.server(), response, topics)?;

        dialer.check_cluster_id("A bootstrap server", &metadata.cluster_id)?;
        *dialer.known_brokers.lock() = metadata.brokers.values().cloned().collect();
        Ok(metadata)
    }
}

pub(super) fn topic_name(name: &str) -> TopicName {
    TopicName(name.to_owned().into())
}

pub(super) fn metadata_request(topics: Option<&[String]>) -> MetadataRequest {
    let topics = topics.map(|names| {
        names.iter().map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name)))).collect()
    });
    MetadataRequest::default().with_topics(topics).with_allow_auto_topic_creation(false)
}

/// The cluster id of a response. It is checked because this cluster stores it, and shows it in the mirror's status.
pub(super) fn cluster_id_of(server: &str, response: &MetadataResponse) -> Result<String> {
    let id = response.cluster_id.as_deref().unwrap_or_default();
    if id.len() > MAX_CLUSTER_ID_BYTES || !id.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ') {
        return Err(SourceError::malformed(server, "the cluster id is too long or not printable ASCII"));
    }
    Ok(id.to_owned())
}
