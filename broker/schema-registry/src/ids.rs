//! Records two things in the catalog: the highest schema id, so that it outlives the topic `_schemas`, and the id of the topic that
//! the registry has written to, so that request handlers can protect that topic.

use std::convert::Infallible;

use lockgate_catalog::topic_config::log_config;
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError, SchemaIds, Topic};
use lockgate_services::Services;
use lockgate_services::schemas::{CLEANUP_POLICY, COMPACT, SchemaLogError};

use crate::Position;

/// Brings the catalog up to date with a replica.
pub(crate) async fn store(services: &Services, position: Position) -> Result<(), SchemaLogError> {
    let catalog = &services.cluster.catalog;
    if changes(services, &catalog.image(), position).is_empty() {
        return Ok(());
    }
    let change = catalog.change(|image| Ok::<_, Infallible>((changes(services, image, position), ())));
    change.await.map_err(|ChangeError::Catalog(error)| error.into())
}

/// The records that the catalog lacks. Empty if it is up to date.
fn changes(services: &Services, image: &CatalogImage, position: Position) -> Vec<CatalogRecord> {
    let own_topic = position.topic.and_then(|id| image.topic_by_id(id)).filter(|topic| is_own(topic, position));
    let mut records = Vec::new();

    let ids = SchemaIds {
        max_id: image.schema_ids.max_id.max(position.max_id),
        topic: own_topic.map(|topic| topic.id).or(image.schema_ids.topic),
    };
    if ids != image.schema_ids {
        records.push(ids.record());
    }

    // If the topic is compacted only by the brokers' default, it gets that policy as its own, because the default may change.
    let is_internal = false;
    if let Some(topic) = own_topic
        && !topic.configs.contains_key(CLEANUP_POLICY)
        && !log_config(&topic.configs, &services.topic_defaults(image), is_internal).cleanup.delete
    {
        let mut topic = Topic::clone(topic);
        topic.configs.insert(CLEANUP_POLICY.to_owned(), COMPACT.to_owned());
        records.push(CatalogRecord::Topic(topic));
    }
    records
}

/// Whether the topic has this cluster's schemas: it is not being mirrored, and either the registry has written to it, or it is the
/// copy of a mirror that has ended.
fn is_own(topic: &Topic, position: Position) -> bool {
    topic.active_mirror().is_none() && (position.has_written() || topic.mirror.is_some())
}
