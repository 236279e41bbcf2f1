//! The controller's task that carries out failovers, also for the topics of deleted mirrors. It never contacts a source.
//!
//! A failover seals a topic, asks the leaders for the final end offsets of its partitions, and stores these in the catalog, which
//! makes the topic writable.

use std::sync::Arc;

use lockgate_catalog::{CatalogError, Topic};
use lockgate_services::Services;

use super::transitions::{FAILOVER_SEALED, end_topic, follow_mirrors};
use super::{EndKind, limits, local_ends, store};

/// Runs a step after each change of the catalog, while this broker is the controller.
pub(super) async fn run(services: &Services) {
    let catalog = &services.cluster.catalog;
    let mut versions = catalog.watch();
    loop {
        versions.mark_unchanged();
        let mut needs_retry = false;
        if catalog.leads() {
            needs_retry = match step(services).await {
                Ok(StepOutcome::Done) => false,
                Ok(StepOutcome::TopicsStillSealed) => true,
                Err(error) => {
                    tracing::warn!(%error, "state of mirrored topics not stored, retrying");
                    true
                }
            };
        }

        if needs_retry {
            tokio::time::sleep(limits::FAILOVER_RETRY).await;
        } else if versions.changed().await.is_err() {
            return;
        }
    }
}

enum StepOutcome {
    /// Either no topic is sealed, or the step has changed the catalog, and the new version starts the next step.
    Done,
    /// There are sealed topics, and none of them could be made writable.
    TopicsStillSealed,
}

/// Seals the topics that fail over, and makes those writable whose leaders have all reported their end offsets.
async fn step(services: &Services) -> Result<StepOutcome, CatalogError> {
    if !follow_mirrors(&services.cluster.catalog.image()).is_empty() {
        store(services, follow_mirrors).await?;
    }

    let image = services.cluster.catalog.image();
    let sealed_topics: Vec<Arc<Topic>> = image
        .topics_with_origin()
        .filter(|(_, origin)| origin.state == FAILOVER_SEALED)
        .map(|(topic, _)| topic.clone())
        .collect();
    if sealed_topics.is_empty() {
        return Ok(StepOutcome::Done);
    }

    let ends = local_ends(&services.cluster, &sealed_topics, EndKind::Sealed).await;
    let now_ms = services.clock.now_ms();
    let has_changed = store(services, |image| {
        sealed_topics.iter().filter_map(|topic| end_topic(image, topic, &ends, now_ms)).collect()
    })
    .await?;
    Ok(if has_changed { StepOutcome::Done } else { StepOutcome::TopicsStillSealed })
}
