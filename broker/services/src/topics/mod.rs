//! Creates, grows and deletes topics.
//!
//! A single broker creates partitions before it adds the topic to the catalog, and deletes them after it has removed the topic. So
//! a crash can only leave partitions without a topic, which the next start sets aside. A topic without its partitions is damage.
//!
//! In a cluster only the catalog changes here. The owners of the shards then create or delete the partitions.

mod admission;
mod deletion;
mod former_shards;
mod growth;
mod placement;

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, future, stream};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::BrokerId;
use lockgate_auth::Session;
use lockgate_catalog::mirrors::TopicMirror;
use lockgate_catalog::topic_config;
use lockgate_catalog::{CatalogError, CatalogImage, CatalogRecord, ChangeError, InvalidTopicName, Topic, TopicName};
use lockgate_common::limits;
use lockgate_coordinator::CoordinatorKind;
use lockgate_log::store::PartitionId;
use lockgate_log::{LogConfig, LogError};
use thiserror::Error;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

pub(crate) use self::admission::{TopicAdmission, partition_limit, partitions_by_holder};
pub(crate) use self::deletion::delete_partitions;
pub use self::deletion::{delete_topics, deletion_grace_ms};
pub use self::former_shards::FormerShards;
pub use self::growth::add_partitions;
pub(crate) use self::growth::grow_topic;
use crate::cluster::ClusterServices;
use crate::control::ControlError;
use crate::{Services, acknowledgement};

/// How long the creation of a topic waits until partitions of this broker are open, and how often it checks.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
const OPEN_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// A topic to create.
#[derive(Clone, Debug)]
pub struct NewTopic {
    pub name: String,
    /// -1 means the broker's default.
    pub partitions: i32,
    /// -1 means 1.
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
    /// The schema registry or a mirror needs the topic as it is, or a rule of its namespace is violated.
    #[error("{0}")]
    Protected(String),
    #[error("the catalog could not be changed: {0}")]
    Catalog(CatalogError),
    #[error("the topic was not deleted, because it could not be kept for its grace period: {}", .0.reason)]
    NotRetained(ControlError),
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
            TopicError::NotRetained(error) => error.code,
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

/// Checks the brokers of one partition in a manual assignment. They have to exist; the controller chooses the leader.
pub fn check_replicas(brokers: &[BrokerId], known: &[i32]) -> Result<(), String> {
    if brokers.is_empty() {
        return Err("a partition of a manual assignment has no replica".to_owned());
    }
    if let Some(unknown) = brokers.iter().find(|broker| !known.contains(&broker.0)) {
        return Err(format!("a manual assignment lists broker {}, which does not exist", unknown.0));
    }
    let twice = brokers.iter().enumerate().find(|(at, broker)| brokers[..*at].contains(broker));
    match twice {
        Some((_, broker)) => {
            Err(format!("a manual assignment lists broker {} more than once for a partition", broker.0))
        }
        None => Ok(()),
    }
}

/// Topics with the state of coordinators. Clients cannot change them.
pub fn is_internal(name: &str) -> bool {
    CoordinatorKind::from_topic(name).is_some()
}

/// Creates topics for a session, with audit entries. An error of one topic does not affect the others.
pub async fn create_topics(
    services: &Services,
    session: &Session,
    wanted: Vec<NewTopic>,
    validate_only: bool,
) -> Vec<Result<Arc<Topic>, TopicError>> {
    create_with_origins(services, session, wanted.into_iter().map(|topic| (topic, None)).collect(), validate_only).await
}

pub(crate) async fn create_with_origins(
    services: &Services,
    session: &Session,
    wanted: Vec<(NewTopic, Option<TopicMirror>)>,
    validate_only: bool,
) -> Vec<Result<Arc<Topic>, TopicError>> {
    let names: Vec<_> = wanted.iter().map(|(topic, _)| topic.name.clone()).collect();
    let results = create(services, session.principal.as_str(), wanted, validate_only).await;
    if validate_only {
        return results;
    }
    for (name, result) in names.iter().zip(&results) {
        let resource = match result {
            Ok(topic) => format!("Topic:{name} partitions={} configs={:?}", topic.partitions, topic.configs),
            Err(_) => format!("Topic:{name}"),
        };
        services.audit().log_result(session, "CreateTopics", &resource, result.as_ref().err().map(TopicError::code));
    }
    results
}

async fn create(
    services: &Services,
    holder: &str,
    wanted: Vec<(NewTopic, Option<TopicMirror>)>,
    validate_only: bool,
) -> Vec<Result<Arc<Topic>, TopicError>> {
    let _lock = lock_topic_changes(services).await;
    let mut topics = validate_topics(services, holder, wanted);
    if validate_only {
        return topics;
    }
    acknowledgement::admit_topics(services, &mut topics).await;
    if services.cluster.membership.is_single_broker() {
        for (position, error) in create_partitions(services, &topics).await {
            if let Ok(topic) = std::mem::replace(&mut topics[position], Err(TopicError::Log(error))) {
                delete_partitions(&services.cluster, &topic, 0).await;
            }
        }
        return record_topics(services, topics).await;
    }
    let created = record_topics(services, topics).await;
    wait_for_own_partitions(&services.cluster, created.iter().flatten()).await;
    created
}

/// Takes the lock of a single broker, whose partitions and catalog have to change together. A cluster needs none.
async fn lock_topic_changes(services: &Services) -> Option<MutexGuard<'_, ()>> {
    if !services.cluster.membership.is_single_broker() {
        return None;
    }
    Some(services.admin.topic_lock.lock().await)
}

/// Waits until this broker has opened its partitions of new topics, so that clients can use them at once. Clients retry for partitions
/// of other brokers.
async fn wait_for_own_partitions(cluster: &ClusterServices, topics: impl Iterator<Item = &Arc<Topic>>) {
    let own = cluster.membership.id();
    let is_own = |shard: u32| cluster.membership.leader(shard).is_some_and(|leader| leader.id == own);
    let own_partitions = |topic: &Arc<Topic>| {
        let indexes = (0..topic.partitions).filter(|index| topic.shard(*index).is_some_and(is_own));
        indexes.map(|index| topic.partition_id(index)).collect::<Vec<_>>()
    };
    let mut missing: Vec<_> = topics.flat_map(own_partitions).collect();
    let deadline = Instant::now() + OPEN_TIMEOUT;
    loop {
        missing.retain(|id| cluster.logs.get(*id).is_err());
        if missing.is_empty() || Instant::now() >= deadline {
            return;
        }
        sleep(OPEN_CHECK_INTERVAL).await;
    }
}

/// Validates each topic as if the previous ones existed.
fn validate_topics(
    services: &Services,
    holder: &str,
    wanted: Vec<(NewTopic, Option<TopicMirror>)>,
) -> Vec<Result<Arc<Topic>, TopicError>> {
    let before = services.cluster.catalog.image();
    let mut image = CatalogImage::clone(&before);
    let mut admission = TopicAdmission::new(services, &before, false);
    let mut collision_keys = CollisionKeys::new(&image, wanted.iter().map(|(topic, _)| topic.name.as_str()));
    let mut topics = Vec::with_capacity(wanted.len());
    for (topic, origin) in wanted {
        let topic = validate_topic(services, &image, &collision_keys, topic, origin).and_then(|mut topic| {
            topic.holder = Some(holder.into());
            admission.admit_topic(&topic)?;
            let former = services.admin.former_shards.get(&topic.name, topic.partitions);
            let others = assign_shards(services, &image, &former, topic.partitions - former.len() as i32)?;
            topic.shards = [former, others].concat();
            Ok(Arc::new(topic))
        });
        if let Ok(topic) = &topic {
            collision_keys.add(&topic.name);
            image.apply(&CatalogRecord::Topic(Topic::clone(topic)));
        }
        topics.push(topic);
    }
    topics
}

/// Adds topics to the catalog in one change. Partitions of topics that are refused by now are deleted again.
async fn record_topics(
    services: &Services,
    topics: Vec<Result<Arc<Topic>, TopicError>>,
) -> Vec<Result<Arc<Topic>, TopicError>> {
    let created: Vec<_> = topics.iter().flatten().cloned().collect();
    let refused = services.cluster.catalog.change(|image| {
        let collision_keys = CollisionKeys::new(image, created.iter().map(|topic| topic.name.as_str()));
        let mut records = Vec::new();
        let mut refused = HashMap::new();
        // Another request may have taken a name, or used up a limit, since the topics were validated.
        let mut admission = TopicAdmission::new(services, image, true);
        for topic in &created {
            if image.topics.contains_key(&topic.name) || collision_keys.colliding(&topic.name).is_some() {
                refused.insert(topic.id, TopicError::Exists(topic.name.clone()));
            } else if topic.mirror.is_some() && image.fetching_mirror(topic).is_none() {
                refused.insert(topic.id, TopicError::Protected("its mirror is not running".to_owned()));
            } else if let Err(error) = admission.admit_topic(topic) {
                refused.insert(topic.id, error);
            } else {
                records.push(CatalogRecord::Topic(Topic::clone(topic)));
            }
        }
        Ok::<_, Infallible>((records, refused))
    });
    let mut refused = match refused.await {
        Ok(refused) => refused,
        // The result of the change is unknown, so the partitions stay. The next start sets them aside if their topics do not exist.
        Err(ChangeError::Catalog(error)) => {
            let fail = |result: Result<Arc<Topic>, _>| result.and_then(|_| Err(TopicError::Catalog(error.clone())));
            return topics.into_iter().map(fail).collect();
        }
    };
    let mut results = Vec::with_capacity(topics.len());
    for result in topics {
        results.push(match result {
            Ok(topic) if let Some(error) = refused.remove(&topic.id) => {
                if services.cluster.membership.is_single_broker() {
                    delete_partitions(&services.cluster, &topic, 0).await;
                }
                Err(error)
            }
            result => result,
        });
    }

    for topic in results.iter().flatten() {
        for (name, value) in &topic.configs {
            crate::configs::warn_of_tiered_storage(&services.cluster, topic.name.as_str(), name, value);
        }
    }
    results
}

pub(crate) fn check_name_is_free(image: &CatalogImage, name: &TopicName) -> Result<(), TopicError> {
    check_name(image, &CollisionKeys::new(image, std::iter::once(name.as_str())), name)
}

fn check_name(image: &CatalogImage, collision_keys: &CollisionKeys, name: &TopicName) -> Result<(), TopicError> {
    if image.topics.contains_key(name) {
        return Err(TopicError::Exists(name.clone()));
    }
    if is_internal(name.as_str()) {
        return Err(TopicError::Reserved(format!("topic name '{name}' is reserved for the broker")));
    }
    if let Some(other) = collision_keys.colliding(name) {
        return Err(TopicError::Collides(name.clone(), other.clone()));
    }
    Ok(())
}

fn validate_topic(
    services: &Services,
    image: &CatalogImage,
    collision_keys: &CollisionKeys,
    mut wanted: NewTopic,
    origin: Option<TopicMirror>,
) -> Result<Topic, TopicError> {
    let name = TopicName::parse(&wanted.name)?;
    check_name(image, collision_keys, &name)?;
    let partitions = match wanted.partitions {
        -1 => services.config.default_partitions,
        count => check_topic_partitions(count)?,
    };
    let replication_factor = match wanted.replication_factor {
        -1 => 1,
        factor if factor >= 1 => factor,
        factor => return Err(TopicError::ReplicationFactor(factor)),
    };
    for (key, value) in &mut wanted.configs {
        topic_config::validate(key, value).map_err(TopicError::Config)?;
        *value = topic_config::find(key).map_or_else(String::new, |config| topic_config::normalize(config.kind, value));
    }
    topic_config::validate_together(&wanted.configs, &services.topic_defaults(image)).map_err(TopicError::Config)?;
    acknowledgement::check_change(&services.config, image, &BTreeMap::new(), &wanted.configs)?;
    let id = Uuid::new_v4();
    let mirror = origin.map(Box::new);
    Ok(Topic {
        id,
        name,
        partitions,
        replication_factor,
        configs: wanted.configs,
        shards: Vec::new(),
        holder: None,
        mirror,
    })
}

/// Chooses the shards of `more` partitions, for a topic that has partitions in the shards `current`. A single broker has no shards.
fn assign_shards(
    services: &Services,
    image: &CatalogImage,
    current: &[u32],
    more: i32,
) -> Result<Vec<u32>, TopicError> {
    if image.data_shards == 0 && !services.cluster.membership.is_single_broker() {
        let reason = "the number of shards is not known yet".to_owned();
        return Err(TopicError::Catalog(CatalogError::NoController(reason)));
    }
    let is_balancing = services.config.cluster.balance && services.cluster.can_move_partitions().is_ok();
    let view = services.cluster.membership.view().filter(|_| is_balancing);
    let placed = view.and_then(|view| placement::on_each_broker(image, &view, current, more.unsigned_abs() as usize));
    Ok(placed.unwrap_or_else(|| image.assign_shards(current, more)))
}

/// Topics by their collision keys, for all topics of a request. Empty if none of them can collide.
#[derive(Default)]
struct CollisionKeys(HashMap<String, TopicName>);

impl CollisionKeys {
    fn new<'a>(image: &CatalogImage, mut wanted: impl Iterator<Item = &'a str>) -> Self {
        if !wanted.any(may_collide) {
            return Self::default();
        }
        let names = image.topics.keys().filter(|name| may_collide(name.as_str()));
        Self(names.map(|name| (name.collision_key(), name.clone())).collect())
    }

    fn add(&mut self, name: &TopicName) {
        if may_collide(name.as_str()) {
            self.0.insert(name.collision_key(), name.clone());
        }
    }

    /// The topic whose name differs only in `.` and `_`.
    fn colliding(&self, name: &TopicName) -> Option<&TopicName> {
        self.0.get(&name.collision_key()).filter(|other| *other != name)
    }
}

fn may_collide(name: &str) -> bool {
    name.contains(['.', '_'])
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

/// Creates the partitions of all topics concurrently, because each waits for the disk. Returns the positions of topics that failed.
async fn create_partitions(services: &Services, topics: &[Result<Arc<Topic>, TopicError>]) -> Vec<(usize, LogError)> {
    let partitions = |(position, topic): (usize, &Arc<Topic>)| {
        partitions_from(services, topic, 0).map(move |(id, config)| (position, id, config))
    };
    let topics = topics.iter().enumerate().filter_map(|(position, topic)| Some((position, topic.as_ref().ok()?)));
    let ids: Vec<_> = topics.flat_map(partitions).collect();
    let created = stream::iter(ids)
        .map(|(position, id, config)| async move { (position, services.cluster.logs.open(id, config, true).await) })
        .buffer_unordered(lockgate_log::limits::PARTITIONS_OPENED_AT_ONCE);
    created.filter_map(|(position, opened)| future::ready(opened.err().map(|error| (position, error)))).collect().await
}

/// The partitions of a topic from `first` on, with their configs.
fn partitions_from(
    services: &Services,
    topic: &Topic,
    first: i32,
) -> impl Iterator<Item = (PartitionId, Arc<LogConfig>)> + use<> {
    let image = services.cluster.catalog.image();
    let config = Arc::new(topic.log_config(&services.topic_defaults(&image)));
    let id = topic.id;
    (first..topic.partitions).map(move |index| (PartitionId { topic: id, index }, Arc::clone(&config)))
}

#[cfg(test)]
mod tests;
