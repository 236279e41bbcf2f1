//! Records two things in the catalog: the highest schema id, so that it outlives the topic `_schemas`, and the id of the topic that
//! the registry has written to, so that request handlers can protect that topic.

use std::convert::Infallible;

use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError, SchemaIds, Topic};
use lockgate_services::Services;
use lockgate_services::schemas::{CLEANUP_POLICY, COMPACT, SchemaLogError};

use crate::{Position, log};

/// Brings the catalog up to date with a replica.
pub(crate) async fn store(services: &Services, position: Position) -> Result<(), SchemaLogError> {
    let catalog = &services.cluster.catalog;
    if missing_records(services, &catalog.image(), position).is_empty() {
        return Ok(());
    }

    // The records are computed again, because the catalog may have changed since the check above.
    let change = catalog.change(|image| {
        let records = missing_records(services, image, position);
        Ok::<_, Infallible>((records, ()))
    });
    change.await.map_err(|ChangeError::Catalog(error)| error.into())
}

fn missing_records(services: &Services, image: &CatalogImage, position: Position) -> Vec<CatalogRecord> {
    let own_topic = position.topic.and_then(|id| image.topic_by_id(id)).filter(|topic| is_own(topic, position));
    let mut records = Vec::new();

    let ids = SchemaIds {
        max_id: image.schema_ids.max_id.max(position.max_id),
        topic: own_topic.map(|topic| topic.id).or(image.schema_ids.topic),
    };
    if ids != image.schema_ids {
        records.push(ids.record());
    }

    // The brokers' default policy may change, so a topic that relies on it gets compaction as a config of its own.
    if let Some(topic) = own_topic
        && is_kept_only_by_default(topic, services, image)
    {
        let mut topic = Topic::clone(topic);
        topic.configs.insert(CLEANUP_POLICY.to_owned(), COMPACT.to_owned());
        records.push(CatalogRecord::Topic(topic));
    }
    records
}

/// Whether the topic has no cleanup policy of its own, and the brokers' default policy deletes no records.
fn is_kept_only_by_default(topic: &Topic, services: &Services, image: &CatalogImage) -> bool {
    if topic.configs.contains_key(CLEANUP_POLICY) {
        return false;
    }
    !log::topic_log_config(topic, services, image).cleanup.delete
}

/// Whether the topic has this cluster's schemas: it is not being mirrored, and either the registry has written to it, or it is the
/// copy of a mirror that has ended.
fn is_own(topic: &Topic, position: Position) -> bool {
    topic.active_mirror().is_none() && (position.has_written() || topic.mirror.is_some())
}
