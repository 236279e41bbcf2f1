//! Deletes topics, at once or with a [grace period](crate::deleted_topics).

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;

use lockgate_auth::Session;
use lockgate_catalog::broker_settings::Retention;
use lockgate_catalog::retained::TopicDeletion;
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError, Topic};
use lockgate_config::Config;
use uuid::Uuid;

use super::{FIRST_PARTITION, TopicError, is_internal, lock_topic_changes};
use crate::cluster::ClusterServices;
use crate::{Services, mirrors, schemas};

/// Topics that are deleted with one change of the catalog, and so share its flush.
const TOPICS_PER_CHANGE: usize = 256;

/// Removes topics from the catalog, and returns a result for each. `ids` must not have duplicates.
pub async fn delete_topics(
    services: &Services,
    ids: &[Uuid],
    session: &Session,
) -> HashMap<Uuid, Result<(), TopicError>> {
    let grace_ms = deletion_grace_ms(services);
    let mut results = HashMap::new();
    let mut prepared_ids = Vec::new();
    for &id in ids {
        match prepare_deletion(services, id).await {
            Ok(()) => prepared_ids.push(id),
            Err(error) => {
                results.insert(id, Err(error));
            }
        }
    }

    for chunk in prepared_ids.chunks(TOPICS_PER_CHANGE) {
        let _lock = lock_topic_changes(&services.cluster, &services.admin.topic_lock).await;
        let removals = remove_from_catalog(services, chunk, session, grace_ms).await;
        for (id, removal) in chunk.iter().zip(removals) {
            if let Ok(topic) = &removal {
                clean_up(services, topic, grace_ms).await;
            }
            results.insert(*id, removal.map(|_topic| ()));
        }
    }
    results
}

/// Does this broker's part after a topic has left the catalog.
async fn clean_up(services: &Services, topic: &Topic, grace_ms: u64) {
    if !services.cluster.membership.is_single_broker() {
        // The owners of the shards delete the partitions. Only remember the shards, in case the topic is recreated.
        services.admin.former_shards.add(&topic.name, &topic.shards);
    } else if grace_ms == 0 {
        // Without a grace period there is no later purge, so delete the partitions now.
        delete_partitions(&services.cluster, topic, FIRST_PARTITION).await;
    }
}

/// Runs the asynchronous steps, which cannot be part of the catalog change.
async fn prepare_deletion(services: &Services, id: Uuid) -> Result<(), TopicError> {
    let topic = services.cluster.catalog.image().topic_by_id(id).cloned();
    if let Some(topic) = &topic {
        // Find out whether the schema registry uses the topic, which forbids its deletion.
        schemas::update_protection(services, topic.name.as_str()).await?;
    }
    Ok(())
}

fn deletable_topic(config: &Config, image: &CatalogImage, id: Uuid) -> Result<Arc<Topic>, TopicError> {
    let topic = image.topic_by_id(id).ok_or(TopicError::Unknown)?;
    if is_internal(topic.name.as_str()) {
        return Err(TopicError::Reserved(format!("cannot change or delete internal topic '{}'", topic.name)));
    }
    schemas::check_unprotected(config, image, topic, "delete")?;
    mirrors::check_deletion(topic)?;
    Ok(topic.clone())
}

async fn remove_from_catalog(
    services: &Services,
    ids: &[Uuid],
    session: &Session,
    grace_ms: u64,
) -> Vec<Result<Arc<Topic>, TopicError>> {
    let change = services.cluster.catalog.change(|image| {
        let topics: Vec<_> = ids.iter().map(|id| deletable_topic(&services.config, image, *id)).collect();
        let mut records = Vec::new();
        for topic in topics.iter().flatten() {
            if grace_ms > 0 {
                records.push(retention_record(services, topic, session, grace_ms));
            } else {
                records.push(CatalogRecord::TopicDeleted { id: topic.id });
            }
        }
        Ok::<_, Infallible>((records, topics))
    });

    match change.await {
        Ok(topics) => topics,
        Err(ChangeError::Catalog(error)) => ids.iter().map(|_| Err(TopicError::Catalog(error.clone()))).collect(),
    }
}

/// The time for which a deleted topic can be restored. If the brokers' settings differ, the longest one counts.
pub fn deletion_grace_ms(services: &Services) -> u64 {
    let own_grace_ms = services.config.topic_deletion_grace_ms;
    services.cluster.catalog.image().broker_settings.longest(Retention::DeletedTopics, own_grace_ms)
}

fn retention_record(services: &Services, topic: &Topic, session: &Session, grace_ms: u64) -> CatalogRecord {
    let deleted_ms = services.transactions.now_ms();
    let deletion = TopicDeletion {
        deleted_ms,
        deleted_by: session.principal.as_str().to_owned(),
        purge_ms: deleted_ms.saturating_add_unsigned(grace_ms),
    };

    // Unlink the topic from its mirror, which will start over in a new topic. A restore then brings back an ordinary topic.
    let mirror = if topic.active_mirror().is_some() { None } else { topic.mirror.clone() };
    CatalogRecord::TopicRetained { topic: Topic { mirror, ..topic.clone() }, deletion }
}

/// Deletes the topic's partitions from index `first` on. The catalog must not have them. A failure is only logged.
pub(crate) async fn delete_partitions(cluster: &ClusterServices, topic: &Topic, first: i32) {
    let ids: Vec<_> = (first..topic.partitions).map(|index| topic.partition_id(index)).collect();
    if let Err(error) = cluster.logs.delete(&ids).await {
        tracing::warn!(topic = %topic.name, %error, "partitions not deleted: the next start sets them aside");
    }
}
