//! The topology of a streams group: its subtopologies, and the topics that each reads and writes. The checks here do not depend
//! on which topics exist. Those that do are in [`super::topics`].

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};
use kafka_protocol::protocol::{Decodable, Encodable};
use lockgate_common::names::TopicName;
use lockgate_protocol::streams::SubtopologyTopics;

use super::topics::repartition_counts;
use crate::CoordinatorKind;
use crate::group::limits::{MAX_GROUP_BYTES, MAX_SUBTOPOLOGY_ID_BYTES, TOPOLOGY_ITEM_BYTES};
use crate::group::modern::GroupError;
use crate::runtime::records::RecordError;

const STORED_MESSAGE_VERSION: i16 = 0;

#[derive(Debug, PartialEq)]
pub(in crate::group) struct StoredTopology {
    /// Its subtopologies are sorted by id.
    topology: Topology,
    /// The bytes in which `topology` is stored. Topologies are compared by these.
    pub(super) encoded: Bytes,
    pub(super) subtopology_by_input: HashMap<Arc<str>, Arc<str>>,
    pub(super) memory_bytes: usize,
}

impl StoredTopology {
    /// Checks a member's topology and copies it, so that the request does not stay in memory. Lists whose order may differ
    /// between members are sorted, so that equal topologies have equal bytes.
    pub(super) fn new(topology: &Topology) -> Result<Self, GroupError> {
        check(topology)?;

        let mut sorted = topology.clone();
        sorted.subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
        for subtopology in &mut sorted.subtopologies {
            subtopology.repartition_sink_topics.sort();
            subtopology.state_changelog_topics.sort_by(|a, b| a.name.cmp(&b.name));
            let topics =
                subtopology.state_changelog_topics.iter_mut().chain(&mut subtopology.repartition_source_topics);
            for topic in topics {
                topic.topic_configs.sort_by(|a, b| a.key.cmp(&b.key));
            }
        }

        let mut encoded = Vec::new();
        sorted.encode(&mut encoded, STORED_MESSAGE_VERSION).map_err(|error| invalid(error.to_string()))?;
        let stored = Self::decode(encoded.into()).map_err(|error| invalid(error.to_string()))?;
        if stored.memory_bytes > MAX_GROUP_BYTES {
            return Err(invalid(format!(
                "The topology needs {} bytes; the limit is {MAX_GROUP_BYTES}.",
                stored.memory_bytes
            )));
        }
        Ok(stored)
    }

    pub(super) fn decode(encoded: Bytes) -> Result<Self, RecordError> {
        let mut rest = encoded.clone();
        let topology = Topology::decode(&mut rest, STORED_MESSAGE_VERSION).map_err(|_| RecordError::InvalidTopology)?;
        if !rest.is_empty() {
            return Err(RecordError::InvalidTopology);
        }

        let mut subtopology_by_input = HashMap::new();
        let mut items = 0;
        for subtopology in &topology.subtopologies {
            let id: Arc<str> = subtopology.subtopology_id.as_str().into();
            subtopology_by_input.extend(subtopology.inputs().map(|topic| (topic.as_str().into(), Arc::clone(&id))));
            let configs: usize = internal_topics(subtopology).map(|topic| topic.topic_configs.len()).sum();
            // For the memory estimate, the subtopology itself and each of its parts count as one item.
            items += 1 + subtopology.topics().count() + subtopology.copartition_groups.len() + configs;
        }

        Ok(Self { topology, subtopology_by_input, memory_bytes: encoded.len() + items * TOPOLOGY_ITEM_BYTES, encoded })
    }

    pub(super) fn epoch(&self) -> i32 {
        self.topology.epoch
    }

    pub(super) fn subtopologies(&self) -> std::slice::Iter<'_, Subtopology> {
        self.topology.subtopologies.iter()
    }
}

/// The topics that the broker creates for a subtopology.
pub(super) fn internal_topics(subtopology: &Subtopology) -> impl Iterator<Item = &TopicInfo> {
    subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics)
}

fn check(topology: &Topology) -> Result<(), GroupError> {
    let mut ids = HashSet::new();
    let mut inputs = HashSet::new();
    for subtopology in &topology.subtopologies {
        let id = subtopology.subtopology_id.as_str();
        if id.len() > MAX_SUBTOPOLOGY_ID_BYTES {
            return Err(invalid(format!(
                "A subtopology id has {} bytes; the limit is {MAX_SUBTOPOLOGY_ID_BYTES}.",
                id.len()
            )));
        }
        let is_new_id = ids.insert(id);
        if !is_new_id {
            return Err(invalid(format!("Subtopology id {id} is not unique.")));
        }

        check_subtopology(subtopology)?;
        for topic in subtopology.inputs() {
            let is_new_input = inputs.insert(topic.as_str());
            if !is_new_input {
                return Err(invalid(format!("Topic {topic} is a source topic more than once.")));
            }
        }
    }

    check_repartition_topics_are_reachable(topology)
}

/// Checks that a partition count can be derived for each repartition topic.
fn check_repartition_topics_are_reachable(topology: &Topology) -> Result<(), GroupError> {
    // Any count will do for the source topics: this only finds out which repartition topics they lead to.
    let counts = repartition_counts(topology.subtopologies.iter(), |_| 1);
    let mut repartition_topics =
        topology.subtopologies.iter().flat_map(|subtopology| &subtopology.repartition_source_topics);
    match repartition_topics.find(|topic| !counts.contains_key(topic.name.as_str())) {
        None => Ok(()),
        Some(topic) => Err(invalid(format!(
            "The number of partitions of repartition topic {} cannot be derived: no source topic leads to it.",
            topic.name.0
        ))),
    }
}

fn check_subtopology(subtopology: &Subtopology) -> Result<(), GroupError> {
    let id = &subtopology.subtopology_id;
    if !subtopology.source_topic_regex.is_empty() {
        let message = "Regular expressions for source topics are not supported. Use group.protocol=classic.";
        return Err(GroupError::new(ResponseError::InvalidRequest, message));
    }

    for name in subtopology.topics() {
        if CoordinatorKind::from_topic(name).is_some() {
            return Err(invalid(format!(
                "Use of Kafka internal topic {name} in a Kafka Streams topology is prohibited."
            )));
        }
        TopicName::parse(name)
            .map_err(|error| invalid(format!("Subtopology {id} has an invalid topic name: {error}")))?;
    }
    if subtopology.inputs().next().is_none() {
        return Err(invalid(format!("No source topics found for subtopology {id}.")));
    }

    check_partition_counts(subtopology)?;
    check_copartition_groups(subtopology)
}

fn check_partition_counts(subtopology: &Subtopology) -> Result<(), GroupError> {
    for TopicInfo { name, partitions, .. } in &subtopology.state_changelog_topics {
        if *partitions != 0 {
            return Err(invalid(format!(
                "Changelog topic {} must have an undefined partition count, but it is set to {partitions}.",
                name.0
            )));
        }
    }
    for TopicInfo { name, partitions, .. } in &subtopology.repartition_source_topics {
        if *partitions < 0 {
            return Err(invalid(format!("Repartition topic {} cannot have {partitions} partitions.", name.0)));
        }
    }
    Ok(())
}

/// A copartition group names the topics of a join by their indexes in the subtopology's lists. Checks those indexes.
fn check_copartition_groups(subtopology: &Subtopology) -> Result<(), GroupError> {
    let id = &subtopology.subtopology_id;
    let are_valid = subtopology.copartition_groups.iter().all(|group| {
        are_in_range(&group.source_topics, subtopology.source_topics.len())
            && are_in_range(&group.repartition_source_topics, subtopology.repartition_source_topics.len())
            && group.source_topic_regex.is_empty()
    });

    if are_valid {
        Ok(())
    } else {
        Err(invalid(format!("A copartition group of subtopology {id} has an index out of range.")))
    }
}

fn are_in_range(indexes: &[i16], list_len: usize) -> bool {
    indexes.iter().all(|index| usize::try_from(*index).is_ok_and(|index| index < list_len))
}

fn invalid(message: String) -> GroupError {
    GroupError::new(ResponseError::StreamsInvalidTopology, message)
}
