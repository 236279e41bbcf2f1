//! Creates, grows and deletes topics.
//!
//! A single broker creates partitions on its disk before it adds the topic to the catalog, and deletes them after it has removed
//! the topic. So a crash can leave partitions without a topic, but never a topic without its partitions.
//!
//! In a cluster, only the catalog changes here, and the owners of the shards then create or delete the partitions.

mod admission;
mod creation;
mod deletion;
mod former_shards;
mod growth;
mod placement;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::BrokerId;
use lockgate_catalog::{CatalogError, CatalogImage, ChangeError, InvalidTopicName, Topic, TopicName};
use lockgate_common::limits;
use lockgate_config::Config;
use lockgate_coordinator::CoordinatorKind;
use lockgate_log::store::PartitionId;
use lockgate_log::{LogConfig, LogError};
use thiserror::Error;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

pub(crate) use self::admission::{Addition, TopicAdmission, partition_limit, partitions_by_holder};
pub(crate) use self::creation::check_name_is_free;
pub use self::creation::{CreationMode, TopicCreation};
pub(crate) use self::deletion::delete_partitions;
pub use self::deletion::{delete_topics, deletion_grace_ms};
pub use self::former_shards::FormerShards;
pub use self::growth::add_partitions;
pub(crate) use self::growth::grow_topic;
use crate::cluster::ClusterServices;

/// How long the creation of a topic waits until partitions of this broker are open, and how often it checks.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
const OPEN_CHECK_INTERVAL: Duration = Duration::from_millis(10);
pub(crate) const FIRST_PARTITION: i32 = 0;

#[derive(Clone, Debug)]
pub struct NewTopic {
    pub name: String,
    /// -1 means the broker's default.
    pub partitions: i32,
    /// -1 means the default, which is 1.
    pub replication_factor: i16,
    pub configs: BTreeMap<String, String>,
}

/// Why a topic is not created or changed. Clients get the message.
#[derive(Debug, Error)]
pub enum TopicError {
    #[error(transparent)]
    Name(#[from] InvalidTopicName),
    #[error("topic '{0}' already exists")]
    Exists(TopicName),
    #[error("topic '{0}' collides with '{1}': names may not differ in '.' and '_' only")]
    Collides(TopicName, TopicName),
    #[error("{0}")]
    Partitions(String),
    #[error("invalid replication factor {0}: must be -1 or at least 1")]
    ReplicationFactor(i16),
    #[error("{0}")]
    Config(String),
    #[error("this topic does not exist")]
    Unknown,
    #[error("{0}")]
    Reserved(String),
    /// The topic has to stay as it is for the schema registry or a mirror, or it violates a rule of its namespace.
    #[error("{0}")]
    Protected(String),
    #[error("the catalog could not be changed: {0}")]
    Catalog(CatalogError),
    #[error(transparent)]
    Log(#[from] LogError),
}

impl TopicError {
    pub fn code(&self) -> ResponseError {
        match self {
            TopicError::Name(_) | TopicError::Collides(..) | TopicError::Reserved(_) => {
                ResponseError::InvalidTopicException
            }
            TopicError::Protected(_) => ResponseError::PolicyViolation,
            TopicError::Exists(_) => ResponseError::TopicAlreadyExists,
            TopicError::Partitions(_) => ResponseError::InvalidPartitions,
            TopicError::ReplicationFactor(_) => ResponseError::InvalidReplicationFactor,
            TopicError::Config(_) => ResponseError::InvalidConfig,
            TopicError::Unknown => ResponseError::UnknownTopicOrPartition,
            TopicError::Catalog(error) => error.code(),
            TopicError::Log(error) => error.code(),
        }
    }
}

impl From<TopicError> for (ResponseError, String) {
    fn from(error: TopicError) -> Self {
        (error.code(), error.to_string())
    }
}

impl From<ChangeError<TopicError>> for TopicError {
    fn from(error: ChangeError<TopicError>) -> Self {
        match error {
            ChangeError::Refused(error) => error,
            ChangeError::Catalog(error) => TopicError::Catalog(error),
        }
    }
}

/// Checks that the brokers of one partition in a manual assignment exist and are distinct. They do not decide the leader.
pub fn check_replicas(brokers: &[BrokerId], existing_ids: &[i32]) -> Result<(), String> {
    if brokers.is_empty() {
        return Err("a partition of a manual assignment has no replica".to_owned());
    }
    if let Some(BrokerId(id)) = brokers.iter().find(|BrokerId(id)| !existing_ids.contains(id)) {
        return Err(format!("a manual assignment lists broker {id}, which does not exist"));
    }
    for (position, &BrokerId(id)) in brokers.iter().enumerate() {
        if brokers[..position].contains(&BrokerId(id)) {
            return Err(format!("a manual assignment lists broker {id} more than once for a partition"));
        }
    }
    Ok(())
}

/// Topics with the state of coordinators. Clients cannot change them.
pub fn is_internal(name: &str) -> bool {
    CoordinatorKind::from_topic(name).is_some()
}

/// Takes the lock of a single broker, whose partitions and catalog have to change together. A cluster needs none.
async fn lock_topic_changes<'a>(cluster: &ClusterServices, lock: &'a Mutex<()>) -> Option<MutexGuard<'a, ()>> {
    if !cluster.membership.is_single_broker() {
        return None;
    }
    Some(lock.lock().await)
}

/// Waits until this broker has opened its partitions of new topics, so that clients can use them at once. Clients retry for partitions
/// of other brokers.
async fn wait_for_own_partitions(cluster: &ClusterServices, topics: impl Iterator<Item = &Arc<Topic>>) {
    let own_id = cluster.membership.id();
    let mut unopened_partitions = Vec::new();
    for topic in topics {
        for index in 0..topic.partitions {
            let leader = topic.shard(index).and_then(|shard| cluster.membership.leader(shard));
            if leader.is_some_and(|leader| leader.id == own_id) {
                unopened_partitions.push(topic.partition_id(index));
            }
        }
    }

    let deadline = Instant::now() + OPEN_TIMEOUT;
    loop {
        unopened_partitions.retain(|id| cluster.logs.get(*id).is_err());
        if unopened_partitions.is_empty() || Instant::now() >= deadline {
            return;
        }
        sleep(OPEN_CHECK_INTERVAL).await;
    }
}

/// Chooses a shard for each new partition of a topic whose other partitions are in `current_shards`. A single broker has no shards.
fn assign_shards(
    config: &Config,
    cluster: &ClusterServices,
    image: &CatalogImage,
    current_shards: &[u32],
    new_partitions: i32,
) -> Result<Vec<u32>, TopicError> {
    if image.data_shards == 0 && !cluster.membership.is_single_broker() {
        let reason = "the number of shards is not known yet".to_owned();
        return Err(TopicError::Catalog(CatalogError::NoController(reason)));
    }

    // With balancing, spread the partitions over the brokers. Otherwise, or while shards change owners, spread them over all shards.
    if config.cluster.balance
        && let Some(view) = cluster.membership.view()
        && let Some(shards) =
            placement::on_each_broker(image, &view, current_shards, new_partitions.unsigned_abs() as usize)
    {
        return Ok(shards);
    }
    Ok(image.assign_shards(current_shards, new_partitions))
}

fn check_topic_partitions(count: i32) -> Result<i32, TopicError> {
    match count {
        1..=limits::PARTITIONS_PER_TOPIC => Ok(count),
        count => Err(TopicError::Partitions(format!(
            "invalid partition count {count}: must be 1 to {}",
            limits::PARTITIONS_PER_TOPIC
        ))),
    }
}

/// The partitions of a topic from `first` on, with their configs.
fn partitions_from(
    config: &Config,
    cluster: &ClusterServices,
    topic: &Topic,
    first: i32,
) -> impl Iterator<Item = (PartitionId, Arc<LogConfig>)> + use<> {
    let image = cluster.catalog.image();
    let log_config = Arc::new(topic.log_config(&image.config_defaults(&config.topic_defaults)));
    let id = topic.id;
    (first..topic.partitions).map(move |index| (PartitionId { topic: id, index }, Arc::clone(&log_config)))
}

#[cfg(test)]
mod tests;
