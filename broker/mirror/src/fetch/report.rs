//! The progress of a mirror's partitions on this broker, for its status and for the metrics.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use lockgate_catalog::CatalogImage;
use lockgate_catalog::mirrors::TopicMirrorState;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_extensions::{MirrorProblem, MirrorState};
use lockgate_log::LogBounds;
use lockgate_log::store::{Offset, PartitionId};
use lockgate_monitoring::metrics::{ObservedMirror, ObservedMirrorTopic};
use lockgate_services::cluster::ClusterServices;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use uuid::Uuid;

use super::assignment::Assignment;
use super::context::BrokerContext;
use crate::control::{TopicScope, stored_problems};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionProgress {
    /// The id of the local topic.
    pub topic: Uuid,
    pub partition: i32,
    /// The local log start offset.
    pub start: Offset,
    /// The size of the local log.
    pub bytes: u64,
    /// The source's log start offset when it was last seen; 0 if it is not known.
    pub source_start: Offset,
    /// The local high watermark.
    pub end: Offset,
    /// The source's high watermark when it was last seen, or the offset at which `stop_at_ms` ends the partition.
    pub source_end: Option<Offset>,
    /// The time since the partition last had all records of its source, or since this broker began to lead it.
    pub lag_seconds: u64,
    #[serde(rename = "verified")]
    pub end_matches_source: bool,
    /// Whether all records up to `stop_at_ms` are durable.
    pub reached_stop: bool,
    /// Offsets that the source deleted before they were copied, since this broker began to lead the partition.
    pub lost_offsets: u64,
    /// Why the last attempt has failed. There will be another one.
    pub error: Option<String>,
}

pub(super) fn progress(
    assignment: &Assignment,
    cluster: &ClusterServices,
    leases: &ConfirmedLeases,
) -> Vec<PartitionProgress> {
    let image = cluster.catalog.image();
    let now = Instant::now();

    let sizes = cluster.logs.sizes();

    let mut progress = Vec::new();
    for (id, partition) in &assignment.partitions {
        let status = partition.status.lock();
        let Some(bounds) = led_bounds(cluster, &image, *id, leases) else { continue };
        let end = bounds.high_watermark;
        progress.push(PartitionProgress {
            topic: id.topic,
            partition: id.index,
            start: bounds.log_start,
            bytes: sizes.get(id).copied().unwrap_or(0),
            source_start: status.source_start,
            end,
            source_end: status.source_end,
            lag_seconds: status.lag(now).as_secs(),
            end_matches_source: status.end_matches_source,
            reached_stop: status.stop_offset.is_some_and(|stop| end >= stop),
            lost_offsets: status.lost_offsets,
            error: status.error.clone(),
        });
    }
    progress
}

/// The bounds of the local log. `None` unless the partition is open and this broker has its lease.
fn led_bounds(
    cluster: &ClusterServices,
    image: &CatalogImage,
    id: PartitionId,
    leases: &ConfirmedLeases,
) -> Option<LogBounds> {
    let topic = image.topic_by_id(id.topic)?;
    let bounds = cluster.partition(topic, id.index).ok()?.bounds();
    cluster.check_lease(topic, id.index, leases).ok()?;
    Some(bounds)
}

pub(super) fn observe(assignment: &Assignment, broker: &BrokerContext) -> ObservedMirror {
    let cluster = &broker.cluster;
    let image = cluster.catalog.image();
    let now = Instant::now();

    let mut partitions_by_state = BTreeMap::from(["mirroring", "failing", "paused", "stopped"].map(|state| (state, 0)));
    let mut topics = BTreeMap::new();
    for (id, partition) in &assignment.partitions {
        let Some(topic) = image.topic_by_id(id.topic) else { continue };
        let status = partition.status.lock();
        let is_stopped =
            topic.mirror.as_ref().is_some_and(|origin| matches!(origin.state, TopicMirrorState::Stopped { .. }));
        let state = if is_stopped {
            "stopped"
        } else if assignment.mirror.state == MirrorState::Paused {
            "paused"
        } else if status.error.is_some() {
            "failing"
        } else {
            "mirroring"
        };
        *partitions_by_state.entry(state).or_default() += 1;

        let topic_metrics = topics
            .entry(&topic.name)
            .or_insert_with(|| ObservedMirrorTopic { name: topic.name.to_string(), ..ObservedMirrorTopic::default() });
        topic_metrics.lag_seconds = topic_metrics.lag_seconds.max(status.lag(now).as_secs());
        // Metrics do not wait for a late lease. With `NONE`, only the leases that are valid now count.
        if let Some(LogBounds { high_watermark: end, .. }) = led_bounds(cluster, &image, *id, &ConfirmedLeases::NONE)
            && let Some(source_end) = status.source_end
        {
            let lag = (source_end - end).max(0);
            topic_metrics.lag_records = Some(topic_metrics.lag_records.unwrap_or(0).saturating_add(lag));
        }
    }

    // Only the controller reports problems, so that they are counted once.
    let mut problem_counts = Vec::new();
    if cluster.catalog.leads() {
        let problems = stored_problems(&image, &assignment.mirror, TopicScope::NotWritable, broker.clock.now_ms());
        for reason in MirrorProblem::REASONS {
            let count = problems.iter().filter(|problem| problem.reason == reason).count();
            problem_counts.push((reason, count as u64));
        }
    }

    let usage = &assignment.usage;
    ObservedMirror {
        problems: problem_counts,
        name: assignment.mirror.name.clone(),
        topics: topics.into_values().collect(),
        partitions: partitions_by_state.into_iter().collect(),
        fetched_bytes: usage.fetched_bytes.load(Ordering::Relaxed),
        errors: usage.errors.load(Ordering::Relaxed),
        lost_offsets: usage.lost_offsets.load(Ordering::Relaxed),
    }
}
