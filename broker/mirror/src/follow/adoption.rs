//! Adoption: a mirror copies into an existing topic, instead of creating one.
//!
//! The topic is first sealed, so that it refuses producers. It is adopted if its ends are then still those that were compared
//! with the source.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;

use lockgate_catalog::mirrors::{Mirror, TopicMirror, TopicMirrorState};
use lockgate_catalog::{CatalogError, CatalogRecord, ChangeError, Topic};
use lockgate_log::store::PartitionId;
use lockgate_services::Services;
use lockgate_services::cluster::ClusterServices;
use uuid::Uuid;

use super::configs::overrides;
use super::limits::TOPICS_AT_ONCE;
use crate::control::{EndKind, local_ends};

pub(super) struct TopicChange {
    pub(super) before: Arc<Topic>,
    pub(super) after: Topic,
}

/// The ends of each topic, by its id. A topic is missing if the end of one of its partitions is unknown.
pub(super) async fn topic_ends(
    cluster: &ClusterServices,
    topics: &[Arc<Topic>],
    kind: EndKind,
) -> HashMap<Uuid, Vec<i64>> {
    if topics.is_empty() {
        return HashMap::new();
    }

    let end_by_partition = local_ends(cluster, topics, kind).await;
    let mut ends_by_topic = HashMap::new();
    for topic in topics {
        let ids = (0..topic.partitions).map(|index| PartitionId { topic: topic.id, index });
        let ends: Option<Vec<i64>> = ids.map(|id| end_by_partition.get(&id).copied()).collect();
        if let Some(ends) = ends {
            ends_by_topic.insert(topic.id, ends);
        }
    }
    ends_by_topic
}

/// Returns the topic as sealed for an adoption. `origin.adopted_ends` has the ends that it must have to be adopted.
pub(super) fn sealed(topic: &Topic, origin: TopicMirror) -> Topic {
    let state = TopicMirrorState::Adopting { previous: topic.mirror.clone() };
    Topic { mirror: Some(Box::new(TopicMirror { state, ..origin })), ..topic.clone() }
}

/// Completes the pending adoptions of a mirror, also those that an earlier controller began. A topic that has grown becomes
/// writable again, and the next comparison with the source finds that the two differ.
pub(super) async fn finish(services: &Services, mirror: &Mirror) -> Result<(), CatalogError> {
    let image = services.cluster.catalog.image();
    let topics: Vec<_> = image
        .topics_of_mirror(mirror.id)
        .filter(|(_, origin)| matches!(origin.state, TopicMirrorState::Adopting { .. }))
        .map(|(topic, _)| Arc::clone(topic))
        .collect();
    let ends_by_topic = topic_ends(&services.cluster, &topics, EndKind::Sealed).await;

    let mut changes = Vec::new();
    for topic in topics {
        if let Some(ends) = ends_by_topic.get(&topic.id)
            && let Some(new_topic) = decide(mirror, &topic, ends)
        {
            changes.push(TopicChange { before: topic, after: new_topic });
        }
    }

    for topic in replace_topics(services, mirror, &changes).await? {
        match topic.active_mirror() {
            Some(_) => tracing::info!(mirror = %mirror.name, topic = %topic.name, "mirror continues in existing topic"),
            None => tracing::info!(mirror = %mirror.name, topic = %topic.name, "topic unsealed: it got new records"),
        }
    }
    Ok(())
}

/// Returns the topic as a mirrored one if it has the expected ends, and otherwise as it was before the seal.
/// Returns `None` if it is not sealed for an adoption.
fn decide(mirror: &Mirror, topic: &Topic, ends: &[i64]) -> Option<Topic> {
    let origin = topic.mirror.as_deref()?;
    let TopicMirrorState::Adopting { previous } = &origin.state else { return None };
    if ends != origin.adopted_ends {
        return Some(Topic { mirror: previous.clone(), ..topic.clone() });
    }

    let mut adopted = topic.with_mirror_state(TopicMirrorState::Mirroring);
    adopted.configs.extend(overrides(&mirror.spec, topic.name.as_str()));
    Some(adopted)
}

/// Stores changes of topics. A change is dropped if the catalog's topic no longer equals its `before`, or if the mirror is no longer
/// running. Returns the topics that were stored.
pub(super) async fn replace_topics<'a>(
    services: &Services,
    mirror: &Mirror,
    changes: &'a [TopicChange],
) -> Result<Vec<&'a Topic>, CatalogError> {
    let mut stored_topics = Vec::new();
    for chunk in changes.chunks(TOPICS_AT_ONCE) {
        let catalog_change = services.mirrored_topics().change(|image| {
            let is_running = image.mirror_by_id(mirror.id).is_some_and(|mirror| mirror.is_running());
            let mut topics = Vec::new();
            for TopicChange { before, after } in chunk {
                if is_running && image.topic_by_id(before.id) == Some(before) {
                    topics.push(after);
                }
            }
            let records = topics.iter().map(|topic| CatalogRecord::Topic(Topic::clone(topic))).collect();
            Ok::<_, Infallible>((records, topics))
        });
        stored_topics.extend(catalog_change.await.map_err(|ChangeError::Catalog(error)| error)?);
    }
    Ok(stored_topics)
}
