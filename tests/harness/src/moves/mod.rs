//! Moves of partitions, through Kafka's requests for reassignments.

mod mover;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result};
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, ListPartitionReassignmentsRequest, MetadataRequest,
};

pub use self::mover::{MoveEvent, Mover, MoverSettings};
use crate::arguments::ApiVersion;
use crate::requests::topic_name;
use crate::until;
use crate::wire::{Connection, check};

pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// Number of partitions of each of these two topics.
pub const INTERNAL_PARTITIONS: i32 = 50;
const REQUEST_TIMEOUT_MS: i32 = 10_000;
/// Time limit of a move on a busy machine.
const MOVE_TIMEOUT: Duration = Duration::from_secs(120);

/// Topic and index.
pub type Partition = (String, i32);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    pub broker: i32,
    pub epoch: i32,
}

/// One broker's response to Metadata for all topics.
#[derive(Clone, Debug)]
pub struct ClusterMetadata {
    /// The port of each broker, by its id.
    pub ports: BTreeMap<i32, u16>,
    /// The leader of each partition that has one.
    pub leaders: BTreeMap<Partition, Leader>,
}

impl ClusterMetadata {
    pub fn of(connection: &mut Connection) -> Result<Self> {
        let request = MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(false);
        let response = connection.call(&request, ApiVersion(12))?;
        let ports = response.brokers.iter().map(|broker| Ok((broker.node_id.0, broker.port.try_into()?)));
        let ports: BTreeMap<_, _> = ports.collect::<Result<_>>()?;
        let mut leaders = BTreeMap::new();
        for topic in &response.topics {
            let name = topic.name.as_ref().context("a topic without a name")?;
            for partition in topic.partitions.iter().filter(|partition| ports.contains_key(&partition.leader_id.0)) {
                let leader = Leader { broker: partition.leader_id.0, epoch: partition.leader_epoch };
                leaders.insert((name.0.to_string(), partition.partition_index), leader);
            }
        }
        Ok(Self { ports, leaders })
    }

    /// The first broker after the partition's leader, by their ids. Repeated moves visit all brokers.
    pub fn next_broker(&self, partition: &Partition) -> Option<i32> {
        let leader = self.leaders.get(partition)?.broker;
        self.ports.range(leader + 1..).chain(self.ports.range(..leader)).map(|(id, _)| *id).next()
    }
}

/// Requests new replicas for partitions; none cancel a move. Returns the reason for each partition that was refused.
pub fn reassign(connection: &mut Connection, moves: &[(Partition, Vec<i32>)]) -> Result<BTreeMap<Partition, String>> {
    let mut topics = BTreeMap::<&str, Vec<_>>::new();
    for ((topic, index), replicas) in moves {
        let replicas = (!replicas.is_empty()).then(|| replicas.iter().copied().map(BrokerId).collect());
        let partition = ReassignablePartition::default().with_partition_index(*index).with_replicas(replicas);
        topics.entry(topic).or_default().push(partition);
    }
    let topics = topics
        .into_iter()
        .map(|(name, partitions)| ReassignableTopic::default().with_name(topic_name(name)).with_partitions(partitions));
    let request =
        AlterPartitionReassignmentsRequest::default().with_timeout_ms(REQUEST_TIMEOUT_MS).with_topics(topics.collect());
    let response = connection.call(&request, ApiVersion(0))?;
    if let Err(error) = check(response.error_code, response.error_message.as_deref().unwrap_or_default()) {
        return Ok(moves.iter().map(|(partition, _)| (partition.clone(), error.to_string())).collect());
    }
    let mut refused = BTreeMap::new();
    for topic in &response.responses {
        for partition in &topic.partitions {
            if let Err(error) = check(partition.error_code, partition.error_message.as_deref().unwrap_or_default()) {
                refused.insert((topic.name.0.to_string(), partition.partition_index), error.to_string());
            }
        }
    }
    Ok(refused)
}

/// The partitions that ListPartitionReassignments shows.
pub fn in_progress(connection: &mut Connection) -> Result<BTreeSet<Partition>> {
    let request = ListPartitionReassignmentsRequest::default().with_timeout_ms(REQUEST_TIMEOUT_MS).with_topics(None);
    let response = connection.call(&request, ApiVersion(0))?;
    check(response.error_code, "ListPartitionReassignments")?;
    let partitions = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| (topic.name.0.to_string(), partition.partition_index))
    });
    Ok(partitions.collect())
}

/// Moves a partition to the [next broker](ClusterMetadata::next_broker), and waits until that leads it. Repeats a request that
/// is refused, as it is in a cluster's first seconds.
pub fn move_and_wait(connection: &mut Connection, partition: &Partition) -> Result<()> {
    let name = format!("{}-{}", partition.0, partition.1);
    let mut refused = BTreeMap::new();
    let accepted = until(MOVE_TIMEOUT, &format!("a move of {name} is accepted"), || {
        let target = ClusterMetadata::of(connection).ok()?.next_broker(partition)?;
        refused = reassign(connection, &[(partition.clone(), vec![target])]).ok()?;
        refused.is_empty().then_some(target)
    });
    let target = accepted.with_context(|| format!("{refused:?}"))?;
    until(MOVE_TIMEOUT, &format!("broker {target} leads {name}"), || {
        let is_moving = in_progress(connection).ok()?.contains(partition);
        (!is_moving && ClusterMetadata::of(connection).ok()?.leaders.get(partition)?.broker == target).then_some(())
    })
}

/// The partition of an internal topic that stores a group or a transactional id.
pub fn coordinator_partition(topic: &str, id: &str) -> Partition {
    let hash = id.encode_utf16().fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
    (topic.to_owned(), hash.checked_abs().unwrap_or(0) % INTERNAL_PARTITIONS)
}
