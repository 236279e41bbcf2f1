//! Creates topics: validates them, creates the partitions of a single broker, and adds the topics to the catalog.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;

use futures_util::{StreamExt, future, stream};
use lockgate_auth::Session;
use lockgate_catalog::mirrors::TopicMirror;
use lockgate_catalog::topic_config;
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError, Topic, TopicName};
use lockgate_log::LogError;
use uuid::Uuid;

use super::{
    NewTopic, TopicAdmission, TopicError, assign_shards, check_topic_partitions, delete_partitions, is_internal,
    lock_topic_changes, partitions_from, wait_for_own_partitions,
};
use crate::{Services, acknowledgement};

/// Creates topics for a session, with audit entries. An error of one topic does not affect the others.
pub async fn create_topics(
    services: &Services,
    session: &Session,
    wanted: Vec<NewTopic>,
    validate_only: bool,
) -> Vec<Result<Arc<Topic>, TopicError>> {
    create_with_origins(services, session, wanted.into_iter().map(|topic| (topic, None)).collect(), validate_only).await
}

/// Like [`create_topics`]. A topic's origin names the mirror that fills it, if there is one.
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

/// `holder` is the principal against whose share of the partition limit the topics count.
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
            // Several partitions of a topic may fail. Only the first failure finds the topic here, and cleans up.
            let previous = std::mem::replace(&mut topics[position], Err(TopicError::Log(error)));
            if let Ok(topic) = previous {
                delete_partitions(&services.cluster, &topic, 0).await;
            }
        }
        return record_topics(services, topics).await;
    }

    let created = record_topics(services, topics).await;
    wait_for_own_partitions(&services.cluster, created.iter().flatten()).await;
    created
}

/// Validates each topic as if the previous ones existed.
fn validate_topics(
    services: &Services,
    holder: &str,
    wanted: Vec<(NewTopic, Option<TopicMirror>)>,
) -> Vec<Result<Arc<Topic>, TopicError>> {
    let before = services.cluster.catalog.image();
    let mut image = CatalogImage::clone(&before);
    let is_final = false;
    let mut admission = TopicAdmission::new(services, &before, is_final);
    let mut collision_keys = CollisionKeys::new(&image, wanted.iter().map(|(topic, _)| topic.name.as_str()));

    let mut topics = Vec::with_capacity(wanted.len());
    for (topic, origin) in wanted {
        let topic = validate_topic(services, &image, &collision_keys, topic, origin).and_then(|mut topic| {
            topic.holder = Some(holder.into());
            admission.admit_topic(&topic)?;

            // A recreated topic gets the shards of its deleted predecessor, and new ones only for further partitions.
            let former_shards = services.admin.former_shards.get(&topic.name, topic.partitions);
            let new_shards =
                assign_shards(services, &image, &former_shards, topic.partitions - former_shards.len() as i32)?;
            topic.shards = [former_shards, new_shards].concat();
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
    let changed =
        services.cluster.catalog.change(|image| Ok::<_, Infallible>(decide_records(services, image, &created)));
    let mut refused = match changed.await {
        Ok(refused) => refused,
        // The result of the change is unknown, so the partitions stay. The next start sets them aside if their topics do not exist.
        Err(ChangeError::Catalog(error)) => {
            return topics
                .into_iter()
                .map(|result| result.and_then(|_| Err(TopicError::Catalog(error.clone()))))
                .collect();
        }
    };

    let mut results = Vec::with_capacity(topics.len());
    for result in topics {
        let Ok(topic) = &result else {
            results.push(result);
            continue;
        };

        match refused.remove(&topic.id) {
            Some(error) => {
                if services.cluster.membership.is_single_broker() {
                    delete_partitions(&services.cluster, topic, 0).await;
                }
                results.push(Err(error));
            }
            None => results.push(result),
        }
    }

    for topic in results.iter().flatten() {
        for (name, value) in &topic.configs {
            crate::configs::warn_of_tiered_storage(&services.cluster, topic.name.as_str(), name, value);
        }
    }
    results
}

/// Returns the records of the topics that can still be created, and the errors of the others. Another request may have taken
/// a name, or used up a limit, since the topics were validated.
fn decide_records(
    services: &Services,
    image: &CatalogImage,
    created: &[Arc<Topic>],
) -> (Vec<CatalogRecord>, HashMap<Uuid, TopicError>) {
    let collision_keys = CollisionKeys::new(image, created.iter().map(|topic| topic.name.as_str()));
    let is_final = true;
    let mut admission = TopicAdmission::new(services, image, is_final);

    let mut records = Vec::new();
    let mut refused = HashMap::new();
    for topic in created {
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
    (records, refused)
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

/// Finds names that differ only in `.` and `_`, which have the same collision key. The index is built once for a request, and
/// stays empty if no requested name has one of these characters.
#[derive(Default)]
pub(super) struct CollisionKeys(HashMap<String, TopicName>);

impl CollisionKeys {
    pub(super) fn new<'a>(image: &CatalogImage, mut wanted: impl Iterator<Item = &'a str>) -> Self {
        if !wanted.any(may_collide) {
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

/// Creates the partitions of all topics concurrently, because each waits for the disk. Returns the positions of topics that failed.
async fn create_partitions(services: &Services, topics: &[Result<Arc<Topic>, TopicError>]) -> Vec<(usize, LogError)> {
    let mut ids = Vec::new();
    for (position, topic) in topics.iter().enumerate() {
        if let Ok(topic) = topic {
            ids.extend(partitions_from(services, topic, 0).map(|(id, config)| (position, id, config)));
        }
    }

    let may_create = true;
    let created =
        stream::iter(ids)
            .map(|(position, id, config)| async move {
                (position, services.cluster.logs.open(id, config, may_create).await)
            })
            .buffer_unordered(lockgate_log::limits::PARTITIONS_OPENED_AT_ONCE);
    created.filter_map(|(position, opened)| future::ready(opened.err().map(|error| (position, error)))).collect().await
}
