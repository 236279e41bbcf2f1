//! Creates topics: validates them, creates the partitions of a single broker, and adds the topics to the catalog.
//!
//! The steps pass on a list with one result for each requested topic. A step that refuses a topic replaces it with an error, and
//! the later steps skip it.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use lockgate_auth::Session;
use lockgate_auth::audit::AuditLog;
use lockgate_catalog::mirrors::TopicMirror;
use lockgate_catalog::topic_config;
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError, Topic, TopicName};
use lockgate_config::Config;
use lockgate_log::{IfMissing, LogError};
use tokio::sync::Mutex;
use uuid::Uuid;

use super::{
    FIRST_PARTITION, FormerShards, NewTopic, TopicAdmission, TopicError, assign_shards, check_topic_partitions,
    delete_partitions, is_internal, lock_topic_changes, partitions_from, wait_for_own_partitions,
};
use crate::acknowledgement;
use crate::cluster::ClusterServices;
use crate::namespaces::CheckStage;

/// Kafka's values for "let the broker choose".
const DEFAULT_PARTITIONS: i32 = -1;
const DEFAULT_REPLICATION_FACTOR: i16 = -1;

/// A partition that a single broker could not create.
struct PartitionFailure {
    topic_position: usize,
    error: LogError,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreationMode {
    Create,
    ValidateOnly,
}

/// Creates topics, for clients and for the broker itself.
#[derive(Clone, Copy)]
pub struct TopicCreation<'a> {
    pub(crate) config: &'a Config,
    pub(crate) cluster: &'a ClusterServices,
    pub(crate) topic_lock: &'a Mutex<()>,
    pub(crate) former_shards: &'a FormerShards,
    pub(crate) audit: &'a AuditLog,
}

impl<'a> TopicCreation<'a> {
    /// Creates topics for a session, with audit entries. An error of one topic does not affect the others.
    pub fn create(
        self,
        session: &'a Session,
        new_topics: Vec<NewTopic>,
        mode: CreationMode,
    ) -> BoxFuture<'a, Vec<Result<Arc<Topic>, TopicError>>> {
        Box::pin(async move {
            let without_origins = new_topics.into_iter().map(|topic| (topic, None)).collect();
            self.create_with_origins(session, without_origins, mode == CreationMode::ValidateOnly).await
        })
    }

    /// Like [`Self::create`]. A topic has an origin if a mirror fills it.
    pub(crate) async fn create_with_origins(
        &self,
        session: &Session,
        new_topics: Vec<(NewTopic, Option<TopicMirror>)>,
        validate_only: bool,
    ) -> Vec<Result<Arc<Topic>, TopicError>> {
        let names: Vec<_> = new_topics.iter().map(|(topic, _)| topic.name.clone()).collect();
        let results = self.validate_and_store(session.principal.as_str(), new_topics, validate_only).await;
        if validate_only {
            return results;
        }

        for (name, result) in names.iter().zip(&results) {
            let resource = match result {
                Ok(topic) => format!("Topic:{name} partitions={} configs={:?}", topic.partitions, topic.configs),
                Err(_) => format!("Topic:{name}"),
            };
            self.audit.log_result(session, "CreateTopics", &resource, result.as_ref().err().map(TopicError::code));
        }
        results
    }

    /// `holder` is the principal against whose share of the partition limit the topics count.
    async fn validate_and_store(
        &self,
        holder: &str,
        new_topics: Vec<(NewTopic, Option<TopicMirror>)>,
        validate_only: bool,
    ) -> Vec<Result<Arc<Topic>, TopicError>> {
        let _lock = lock_topic_changes(self.cluster, self.topic_lock).await;
        let mut topics = self.validate_topics(holder, new_topics);
        if validate_only {
            return topics;
        }

        if self.cluster.membership.is_single_broker() {
            self.create_on_disk(&mut topics).await;
            self.record_topics(topics).await
        } else {
            let results = self.record_topics(topics).await;
            wait_for_own_partitions(self.cluster, results.iter().flatten()).await;
            results
        }
    }

    /// Creates the partitions of a single broker. If one fails, its topic is replaced with the error and loses all its partitions.
    async fn create_on_disk(&self, topics: &mut [Result<Arc<Topic>, TopicError>]) {
        for PartitionFailure { topic_position, error } in self.create_partitions(topics).await {
            // Several partitions of a topic may fail. Only the first failure finds the topic here, and cleans up.
            if let Ok(topic) = &topics[topic_position] {
                delete_partitions(self.cluster, topic, FIRST_PARTITION).await;
            }
            topics[topic_position] = Err(TopicError::Log(error));
        }
    }

    /// Validates each topic as if the previous ones existed.
    fn validate_topics(
        &self,
        holder: &str,
        new_topics: Vec<(NewTopic, Option<TopicMirror>)>,
    ) -> Vec<Result<Arc<Topic>, TopicError>> {
        let stored_image = self.cluster.catalog.image();
        // This working copy also gets the topics that have passed so far.
        let mut image = CatalogImage::clone(&stored_image);
        let mut admission = TopicAdmission::new(self.config, self.cluster, &stored_image, CheckStage::Preliminary);
        let mut collision_keys = CollisionKeys::new(&image, new_topics.iter().map(|(topic, _)| topic.name.as_str()));

        let mut topics = Vec::with_capacity(new_topics.len());
        for (new_topic, origin) in new_topics {
            let result =
                validate_topic(self.config, &image, &collision_keys, new_topic, origin).and_then(|mut topic| {
                    topic.holder = Some(holder.into());
                    admission.admit_topic(&topic)?;
                    topic.shards = self.choose_shards(&image, &topic)?;
                    Ok(Arc::new(topic))
                });

            if let Ok(topic) = &result {
                collision_keys.add(&topic.name);
                image.apply(&CatalogRecord::Topic(Topic::clone(topic)));
            }
            topics.push(result);
        }
        topics
    }

    /// Chooses a shard for each partition. A recreated topic first gets the shards of its deleted predecessor.
    fn choose_shards(&self, image: &CatalogImage, topic: &Topic) -> Result<Vec<u32>, TopicError> {
        let former_shards = self.former_shards.get(&topic.name, topic.partitions);
        let further_partitions = topic.partitions - former_shards.len() as i32;
        let new_shards = assign_shards(self.config, self.cluster, image, &former_shards, further_partitions)?;
        Ok([former_shards, new_shards].concat())
    }

    /// Adds the valid topics to the catalog in one change. If that change refuses a topic, a single broker deletes its partitions
    /// again.
    async fn record_topics(
        &self,
        mut topics: Vec<Result<Arc<Topic>, TopicError>>,
    ) -> Vec<Result<Arc<Topic>, TopicError>> {
        let valid_topics: Vec<_> = topics.iter().flatten().cloned().collect();
        let change =
            self.cluster.catalog.change(|image| Ok::<_, Infallible>(self.decide_records(image, &valid_topics)));
        let errors_by_id = match change.await {
            Ok(errors_by_id) => errors_by_id,
            // The topics may have been stored despite the error, so their partitions stay. If not, the next start deals with them.
            Err(ChangeError::Catalog(error)) => {
                for result in topics.iter_mut().filter(|result| result.is_ok()) {
                    *result = Err(TopicError::Catalog(error.clone()));
                }
                return topics;
            }
        };

        self.undo_refused(&mut topics, errors_by_id).await;
        for topic in topics.iter().flatten() {
            for (name, value) in &topic.configs {
                crate::configs::warn_of_tiered_storage(self.cluster, topic.name.as_str(), name, value);
            }
        }
        topics
    }

    /// Replaces the topics that the catalog change has refused with their errors. A single broker deletes their partitions.
    async fn undo_refused(
        &self,
        topics: &mut [Result<Arc<Topic>, TopicError>],
        mut errors_by_id: HashMap<Uuid, TopicError>,
    ) {
        for result in topics {
            let Ok(topic) = result else { continue };
            let Some(error) = errors_by_id.remove(&topic.id) else { continue };
            if self.cluster.membership.is_single_broker() {
                delete_partitions(self.cluster, topic, FIRST_PARTITION).await;
            }
            *result = Err(error);
        }
    }

    /// Returns the records of the topics that can still be created, and the errors of the others. Another request may have taken
    /// a name, or used up a limit, since the topics were validated.
    fn decide_records(
        &self,
        image: &CatalogImage,
        topics: &[Arc<Topic>],
    ) -> (Vec<CatalogRecord>, HashMap<Uuid, TopicError>) {
        let collision_keys = CollisionKeys::new(image, topics.iter().map(|topic| topic.name.as_str()));
        let mut admission = TopicAdmission::new(self.config, self.cluster, image, CheckStage::Final);

        let mut records = Vec::new();
        let mut errors_by_id = HashMap::new();
        for topic in topics {
            if let Err(error) = admit_again(image, &collision_keys, &mut admission, topic) {
                errors_by_id.insert(topic.id, error);
            } else {
                records.push(CatalogRecord::Topic(Topic::clone(topic)));
            }
        }
        (records, errors_by_id)
    }

    /// Creates the partitions of all topics concurrently, because each waits for the disk.
    async fn create_partitions(&self, topics: &[Result<Arc<Topic>, TopicError>]) -> Vec<PartitionFailure> {
        let mut partitions = Vec::new();
        for (topic_position, topic) in topics.iter().enumerate() {
            let Ok(topic) = topic else { continue };
            for (id, config) in partitions_from(self.config, self.cluster, topic, FIRST_PARTITION) {
                partitions.push((topic_position, id, config));
            }
        }

        let mut openings = stream::iter(partitions)
            .map(|(topic_position, id, config)| async move {
                let result = self.cluster.logs.open(id, config, IfMissing::Create).await;
                result.map_err(|error| PartitionFailure { topic_position, error })
            })
            .buffer_unordered(lockgate_log::limits::PARTITIONS_OPENED_AT_ONCE);

        let mut failures = Vec::new();
        while let Some(result) = openings.next().await {
            if let Err(failure) = result {
                failures.push(failure);
            }
        }
        failures
    }
}

/// Checks a validated topic against the newest catalog. If it passes, `admission` counts its partitions.
fn admit_again(
    image: &CatalogImage,
    collision_keys: &CollisionKeys,
    admission: &mut TopicAdmission<'_>,
    topic: &Topic,
) -> Result<(), TopicError> {
    if image.topics.contains_key(&topic.name) || collision_keys.colliding(&topic.name).is_some() {
        return Err(TopicError::Exists(topic.name.clone()));
    }
    if topic.mirror.is_some() && image.fetching_mirror(topic).is_none() {
        return Err(TopicError::Protected("its mirror is not running".to_owned()));
    }
    admission.admit_topic(topic)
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
    config: &Config,
    image: &CatalogImage,
    collision_keys: &CollisionKeys,
    mut request: NewTopic,
    origin: Option<TopicMirror>,
) -> Result<Topic, TopicError> {
    let name = TopicName::parse(&request.name)?;
    check_name(image, collision_keys, &name)?;

    let partitions = match request.partitions {
        DEFAULT_PARTITIONS => config.default_partitions,
        count => check_topic_partitions(count)?,
    };
    let replication_factor = match request.replication_factor {
        DEFAULT_REPLICATION_FACTOR => 1,
        factor if factor >= 1 => factor,
        factor => return Err(TopicError::ReplicationFactor(factor)),
    };

    for (key, value) in &mut request.configs {
        topic_config::validate(key, value).map_err(TopicError::Config)?;
        *value = topic_config::find(key).map_or_else(String::new, |config| topic_config::normalize(config.kind, value));
    }
    topic_config::validate_together(&request.configs, &image.config_defaults(&config.topic_defaults))
        .map_err(TopicError::Config)?;
    // A new topic is checked like a change from no configs.
    acknowledgement::check_change(config, &BTreeMap::new(), &request.configs)?;

    let id = Uuid::new_v4();
    let mirror = origin.map(Box::new);
    Ok(Topic {
        id,
        name,
        partitions,
        replication_factor,
        configs: request.configs,
        shards: Vec::new(),
        holder: None,
        mirror,
    })
}

/// Finds names that differ only in `.` and `_`, which have the same collision key. The index is built once for a request, and
/// stays empty if no requested name has one of these characters.
#[derive(Default)]
pub(super) struct CollisionKeys(HashMap<String, TopicName>);

impl CollisionKeys {
    pub(super) fn new<'a>(image: &CatalogImage, mut new_names: impl Iterator<Item = &'a str>) -> Self {
        if !new_names.any(may_collide) {
            return Self::default();
        }
        let names = image.topics.keys().filter(|name| may_collide(name.as_str()));
        Self(names.map(|name| (name.collision_key(), name.clone())).collect())
    }

    pub(super) fn add(&mut self, name: &TopicName) {
        if may_collide(name.as_str()) {
            self.0.insert(name.collision_key(), name.clone());
        }
    }

    /// The topic whose name differs only in `.` and `_`.
    pub(super) fn colliding(&self, name: &TopicName) -> Option<&TopicName> {
        self.0.get(&name.collision_key()).filter(|other| *other != name)
    }
}

fn may_collide(name: &str) -> bool {
    name.contains(['.', '_'])
}
