//! The controller's task for what needs no source: failovers, and the topics of deleted mirrors.

use std::sync::Arc;

use lockgate_catalog::{CatalogError, Topic};
use lockgate_common::features::Feature;
use lockgate_services::Services;

use super::transitions::{FAILOVER_SEALED, end_topic, follow_mirrors};
use super::{limits, local_ends, store};

pub(super) async fn run(services: &Services) {
    let catalog = &services.cluster.catalog;
    let mut versions = catalog.watch();
    loop {
        versions.mark_unchanged();
        let is_done = if catalog.image().has_format(Feature::Mirrors) && catalog.leads() {
            step(services).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "state of mirrored topics not stored, retrying");
                false
            })
        } else {
            true
        };

        if !is_done {
            tokio::time::sleep(limits::FAILOVER_RETRY).await;
        } else if versions.changed().await.is_err() {
            return;
        }
    }
}

/// Seals the topics that fail over, and makes those writable whose leaders have all reported their ends.
/// Returns false if sealed topics are left and none of them could be ended.
async fn step(services: &Services) -> Result<bool, CatalogError> {
    if !follow_mirrors(&services.cluster.catalog.image()).is_empty() {
        store(services, follow_mirrors).await?;
    }

    let image = services.cluster.catalog.image();
    let sealed: Vec<Arc<Topic>> = image
        .topics_with_origin()
        .filter(|(_, origin)| origin.state == FAILOVER_SEALED)
        .map(|(topic, _)| topic.clone())
        .collect();
    if sealed.is_empty() {
        return Ok(true);
    }

    let only_sealed = true;
    let ends = local_ends(&services.cluster, &sealed, only_sealed).await;
    let now_ms = services.clock.now_ms();
    // If this stores something, the new version starts the next step at once.
    store(services, |image| sealed.iter().filter_map(|topic| end_topic(image, topic, &ends, now_ms)).collect()).await
}
