//! Purges deleted topics at the end of their grace period.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use lockgate_catalog::CatalogRecord;
use lockgate_catalog::retained::RetainedTopic;
use lockgate_common::clock::Clock;
use uuid::Uuid;

use super::find;
use crate::cluster::ClusterServices;
use crate::control::ControlError;
use crate::limits::{PURGE_CHECK_INTERVAL, PURGE_RETRY_PAUSE};
use crate::{Services, topics};

/// Runs on every broker, but purges only while the broker is the controller. `clock` has to be the clock by which records expire,
/// so that a wrong system time on one broker purges nothing early.
pub fn purge_deleted_topics(services: Arc<Services>, clock: Arc<dyn Clock>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let catalog = &services.cluster.catalog;
        let mut changes = catalog.watch();
        loop {
            if catalog.image().retained.is_empty() {
                if changes.changed().await.is_err() {
                    return;
                }
                continue;
            }

            let is_controller = catalog.leads();
            if is_controller {
                purge_due_or_pause(&services.cluster, &*clock).await;
            }
            tokio::time::sleep(PURGE_CHECK_INTERVAL).await;
        }
    })
}

/// Purges the topics that are due. After a failure, it logs the reason and pauses.
async fn purge_due_or_pause(cluster: &ClusterServices, clock: &dyn Clock) {
    if let Err(error) = purge_due(cluster, clock).await {
        tracing::warn!(reason = error.reason, "deleted topic not purged, retrying");
        tokio::time::sleep(PURGE_RETRY_PAUSE).await;
    }
}

async fn purge_due(cluster: &ClusterServices, clock: &dyn Clock) -> Result<(), ControlError> {
    let now_ms = clock.expiry_now_ms();
    let image = cluster.catalog.image();
    // The deleted topics of a restore point are among its records, which a restored cluster keeps for some time.
    if image.retention_resumes_ms(now_ms).is_some() {
        return Ok(());
    }

    for deleted_topic in image.retained.values() {
        if deleted_topic.deletion.purge_ms <= now_ms {
            purge_to_completion(cluster, deleted_topic).await?;
        }
    }
    Ok(())
}

/// Purges a topic, unless it was restored and deleted again meanwhile. A shutdown waits for the purge to complete.
async fn purge_to_completion(cluster: &ClusterServices, retained: &RetainedTopic) -> Result<(), ControlError> {
    let logs = &cluster.logs;
    let cluster = cluster.clone();
    let id = retained.topic.id;
    let deletion = retained.deletion.clone();

    let purge_task = async move {
        purge(&cluster, id, "grace period", |current| current.deletion == deletion).await?;
        Ok(())
    };
    // There is no result if the task panics or the runtime stops. A topic that is still retained is found by the next check.
    logs.run_to_completion(purge_task).await.unwrap_or(Ok(()))
}

/// Removes a deleted topic from the catalog, and returns it. In a cluster, the leaders of its partitions then delete them.
/// `is_same_deletion` guards against a topic that was restored and deleted again since the caller looked at it.
pub(super) async fn purge(
    cluster: &ClusterServices,
    id: Uuid,
    cause: &'static str,
    is_same_deletion: impl Fn(&RetainedTopic) -> bool + Sync,
) -> Result<RetainedTopic, ControlError> {
    let change = cluster.catalog.change(|image| {
        let retained = find(image, id)?;
        if !is_same_deletion(retained) {
            return Err(super::invalid("the topic was restored and deleted again".to_owned()));
        }
        Ok((vec![CatalogRecord::TopicDeleted { id }], retained.clone()))
    });
    let entry = change.await?;

    if cluster.membership.is_single_broker() {
        topics::delete_partitions(cluster, &entry.topic, topics::FIRST_PARTITION).await;
    }
    tracing::info!(topic = %entry.topic.name, %id, cause, "deleted topic purged");
    Ok(entry)
}
