//! Purges deleted topics: at the end of their grace period, and before a single broker's disk is full.
//!
//! A deleted topic is *retained* with its records during its grace period, so that it can be restored. A *purge* removes it for good.
//!
//! The *catalog* is the cluster's metadata, and an *image* is one version of it. A *single broker* has no cluster, and stores
//! records on its disk.

use std::collections::HashMap;
use std::sync::Arc;

use lockgate_catalog::retained::RetainedTopic;
use lockgate_catalog::{CatalogImage, CatalogRecord};
use lockgate_common::clock::Clock;
use lockgate_log::store::StorageSpace;
use uuid::Uuid;

use super::find;
use crate::cluster::ClusterServices;
use crate::control::ControlError;
use crate::limits::{PURGE_CHECK_INTERVAL, PURGE_HEADROOM_BYTES, PURGE_HEADROOM_DIVISOR, PURGE_RETRY_PAUSE};
use crate::{Services, topics};

/// Runs on every broker, but purges only while the broker is the controller. `clock` has to be the clock by which records expire,
/// so that a wrong system time on one broker purges nothing early.
pub async fn purge_deleted_topics(services: Arc<Services>, clock: Arc<dyn Clock>) {
    let catalog = &services.cluster.catalog;
    let mut changes = catalog.watch();
    loop {
        if catalog.image().retained.is_empty() {
            // Sleep until the catalog changes.
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        }

        let is_controller = catalog.leads();
        if is_controller {
            purge_due_or_pause(&services, &*clock).await;
        }
        tokio::time::sleep(PURGE_CHECK_INTERVAL).await;
    }
}

/// Purges the topics that are due. After a failure, it logs the reason and pauses.
async fn purge_due_or_pause(services: &Services, clock: &dyn Clock) {
    if let Err(error) = purge_due(services, clock).await {
        tracing::warn!(reason = error.reason, "deleted topic not purged, retrying");
        tokio::time::sleep(PURGE_RETRY_PAUSE).await;
    }
}

async fn purge_due(services: &Services, clock: &dyn Clock) -> Result<(), ControlError> {
    let cluster = &services.cluster;
    let now_ms = clock.expiry_now_ms();
    let image = cluster.catalog.image();
    // The deleted topics of a restore point are among its records, which a restored cluster keeps for some time.
    if image.retention_resumes_ms(now_ms).is_some() {
        return Ok(());
    }

    for deleted_topic in image.retained.values() {
        if deleted_topic.deletion.purge_ms <= now_ms {
            finish(cluster, deleted_topic, "grace period").await?;
        }
    }

    if cluster.membership.is_single_broker() {
        purge_for_disk_space(cluster, services.config.reserve_bytes).await?;
    }
    Ok(())
}

/// Purges topics before the end of their grace period if the disk is almost full.
async fn purge_for_disk_space(cluster: &ClusterServices, reserve_bytes: u64) -> Result<(), ControlError> {
    let bytes_to_free = missing_bytes(cluster.logs.space(), reserve_bytes);
    if bytes_to_free == 0 {
        return Ok(());
    }

    let mut bytes_by_topic = HashMap::new();
    for (partition, bytes) in cluster.logs.sizes() {
        *bytes_by_topic.entry(partition.topic).or_default() += bytes;
    }
    let image = cluster.catalog.image();
    let topics_to_purge = oldest_with(&image, &bytes_by_topic, bytes_to_free);
    for retained in topics_to_purge {
        finish(cluster, retained, "disk space").await?;
        tracing::warn!(topic = %retained.topic.name, "deleted topic purged early: the data volume is almost full");
    }
    Ok(())
}

/// Purges a topic, unless it was restored and deleted again meanwhile. A shutdown waits for the purge to complete.
async fn finish(cluster: &ClusterServices, retained: &RetainedTopic, cause: &'static str) -> Result<(), ControlError> {
    let logs = &cluster.logs;
    let cluster = cluster.clone();
    let id = retained.topic.id;
    let deletion = retained.deletion.clone();

    let purge_task = async move {
        purge(&cluster, id, cause, |current| current.deletion == deletion).await?;
        Ok(())
    };
    // There is no result if the task panics or the runtime stops. A topic that is still retained is found by the next check.
    logs.run_to_completion(purge_task).await.unwrap_or(Ok(()))
}

/// Bytes to free, so that the free space does not fall to `reserve_bytes` before the next check.
fn missing_bytes(space: StorageSpace, reserve_bytes: u64) -> u64 {
    let is_disk_size_unknown = space.total == 0;
    if is_disk_size_unknown {
        return 0;
    }

    // The headroom is for writes until the next check: a fixed amount, but at most a fraction of the disk.
    let headroom = PURGE_HEADROOM_BYTES.min(space.total / PURGE_HEADROOM_DIVISOR);
    let wanted_free_bytes = reserve_bytes.saturating_add(headroom);
    wanted_free_bytes.saturating_sub(space.free)
}

/// Returns the earliest deleted topics that together free `bytes_to_free`. Empty topics are left out.
fn oldest_with<'a>(
    image: &'a CatalogImage,
    sizes: &HashMap<Uuid, u64>,
    mut bytes_to_free: u64,
) -> Vec<&'a RetainedTopic> {
    let mut candidates: Vec<_> = image.retained.values().collect();
    candidates.sort_by_key(|candidate| candidate.deletion.deleted_ms);

    let mut chosen_topics = Vec::new();
    for candidate in candidates {
        let size = sizes.get(&candidate.topic.id).copied().unwrap_or(0);
        if bytes_to_free > 0 && size > 0 {
            chosen_topics.push(candidate);
            bytes_to_free = bytes_to_free.saturating_sub(size);
        }
    }
    chosen_topics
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn space_is_missing_before_the_reserve_is_reached() {
        const GIB: u64 = 1 << 30;
        let missing = |free, total| missing_bytes(StorageSpace { free, total }, GIB);
        assert_eq!(missing(2 * GIB, 100 * GIB), 0);
        assert_eq!(missing(2 * GIB - 7, 100 * GIB), 7);
        assert_eq!(missing(GIB, 10 * GIB), GIB / 2, "a small disk has less headroom");
        assert_eq!(missing(0, 0), 0, "the free space could not be read");
    }

    #[test]
    fn oldest_deletions_are_purged_until_enough_is_free() {
        let mut image = CatalogImage::default();
        let mut sizes = HashMap::new();
        for (id, name, deleted_ms, size) in
            [(1, "last", 4, 10), (2, "empty", 1, 0), (3, "second", 3, 10), (4, "first", 2, 10)]
        {
            let id = Uuid::from_u128(id);
            let topic = json!({"id": id, "name": name, "partitions": 1, "replication_factor": 1, "configs": {}});
            let deletion = json!({"deleted_ms": deleted_ms, "deleted_by": "User:a", "purge_ms": 9});
            let record = json!({"type": "topic-retained", "topic": topic, "deletion": deletion});
            image.apply(&serde_json::from_value(record).expect("a record"));
            sizes.insert(id, size);
        }
        let names = |bytes| -> Vec<_> {
            oldest_with(&image, &sizes, bytes).iter().map(|retained| retained.topic.name.to_string()).collect()
        };
        assert_eq!(names(10), ["first"]);
        assert_eq!(names(11), ["first", "second"]);
        assert_eq!(names(u64::MAX), ["first", "second", "last"]);
    }
}
