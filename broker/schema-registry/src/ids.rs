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
    // A promoted copy has the only schemas of this cluster, also before the first write.
    let is_own = |topic: &Topic| topic.active_mirror().is_none() && (position.has_written() || topic.mirror.is_some());
    let written = position.topic.and_then(|id| image.topic_by_id(id)).filter(|topic| is_own(topic));
    let ids = SchemaIds {
        max_id: image.schema_ids.max_id.max(position.max_id),
        topic: written.map(|topic| topic.id).or(image.schema_ids.topic),
    };
    // A policy that comes from the brokers' default would change with it.
    let inherits_compaction = |topic: &Topic| {
        !topic.configs.contains_key(CLEANUP_POLICY)
            && !log_config(&topic.configs, &services.topic_defaults(image), false).cleanup.delete
    };
    let with_own_policy = written.filter(|topic| inherits_compaction(topic)).map(|topic| {
        let mut topic = Topic::clone(topic);
        topic.configs.insert(CLEANUP_POLICY.to_owned(), COMPACT.to_owned());
        CatalogRecord::Topic(topic)
    });
    (ids != image.schema_ids).then(|| ids.record()).into_iter().chain(with_own_policy).collect()
}
