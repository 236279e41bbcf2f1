//! Keeps the highest id in the catalog, with the topic that the registry has written to. Request handlers protect that topic.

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
    let changed = catalog.change(|image| Ok::<_, Infallible>((changes(services, image, position), ())));
    changed.await.map_err(|ChangeError::Catalog(error)| error.into())
}

fn changes(services: &Services, image: &CatalogImage, position: Position) -> Vec<CatalogRecord> {
    let written = position.topic.and_then(|id| image.topic_by_id(id)).filter(|topic| is_own(topic, position));
    let mut records = Vec::new();

    let ids = SchemaIds {
        max_id: image.schema_ids.max_id.max(position.max_id),
        topic: written.map(|topic| topic.id).or(image.schema_ids.topic),
    };
    if ids != image.schema_ids {
        records.push(ids.record());
    }

    // A policy that comes from the brokers' default would change with it, so the topic gets its own.
    if let Some(topic) = written
        && !topic.configs.contains_key(CLEANUP_POLICY)
        && !log_config(&topic.configs, &services.topic_defaults(image), false).cleanup.delete
    {
        let mut topic = Topic::clone(topic);
        topic.configs.insert(CLEANUP_POLICY.to_owned(), COMPACT.to_owned());
        records.push(CatalogRecord::Topic(topic));
    }
    records
}

/// Whether the topic has this cluster's schemas. A promoted copy does, also before the first write.
fn is_own(topic: &Topic, position: Position) -> bool {
    topic.active_mirror().is_none() && (position.has_written() || topic.mirror.is_some())
}
