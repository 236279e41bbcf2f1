//! The state that the fetch tasks of a mirror share.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use lockgate_catalog::mirrors::{CopyHistory, Mirror};
use lockgate_catalog::{CatalogError, CatalogImage, CatalogRecord, ChangeError, Topic};
use lockgate_common::clock::Clock;
use lockgate_config::Config;
use lockgate_extensions::OffsetRange;
use lockgate_log::LogConfig;
use lockgate_log::store::Offset;
use lockgate_monitoring::metrics::LogLimiter;
use lockgate_services::cluster::ClusterServices;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;
use uuid::Uuid;

use super::REPARTITION_SUFFIX;
use super::budget::FetchBudget;
use super::limits::MIRROR_FETCH_WAIT;
use super::replica::{Failure, Replica};
use super::stop::Stop;

/// A failure is logged only once it has lasted this long, so that short ones, such as changes of leaders, are not.
const WARNING_DELAY: Duration = Duration::from_secs(5);
/// A mirror logs each kind of warning for at most this many topics in this time.
const MAX_WARNED_TOPICS: usize = 10;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const MIN_MS_BETWEEN_STORED_LOSSES: i64 = 3_600_000;

/// Stores in the catalog that a topic cannot be mirrored any further, and why.
pub(super) type StopTopic = Box<dyn Fn(Uuid, String) -> BoxFuture<'static, Result<(), CatalogError>> + Send + Sync>;

pub(super) struct FetchTiming {
    /// How long the source holds a fetch without records.
    pub(super) fetch_wait: Duration,
    /// How often a fetcher visits all its partitions.
    pub(super) check_interval: Duration,
    /// How often all leaders are looked up. Fetch errors are not enough, because a leader that is cut off from its cluster reports none.
    pub(super) metadata_interval: Duration,
    /// How long a source has to end below the local log to count as truncated. Until then, the answers may be from a replaced leader.
    pub(super) truncation_delay: Duration,
}

impl Default for FetchTiming {
    fn default() -> Self {
        Self {
            fetch_wait: MIRROR_FETCH_WAIT,
            check_interval: Duration::from_secs(5),
            metadata_interval: Duration::from_secs(60),
            truncation_delay: Duration::from_secs(5),
        }
    }
}

/// The parts of the broker that all mirrors use.
pub(super) struct BrokerContext {
    pub(super) cluster: ClusterServices,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) config: Arc<Config>,
    pub(super) timing: FetchTiming,
    pub(super) stop_topic: StopTopic,
}

/// The state of a mirror that outlives its tasks.
pub(super) struct MirrorUsage {
    pub(super) budget: FetchBudget,
    pub(super) fetched_bytes: AtomicU64,
    pub(super) errors: AtomicU64,
    pub(super) lost_offsets: AtomicU64,
    /// These two limit the warnings by topic id. When they admit one, they return how many were omitted before it.
    failure_warnings: LogLimiter<Uuid>,
    loss_warnings: LogLimiter<Uuid>,
}

impl MirrorUsage {
    pub(super) fn new() -> Self {
        Self {
            budget: FetchBudget::new(Instant::now()),
            fetched_bytes: AtomicU64::new(0),
            errors: AtomicU64::new(0),
            lost_offsets: AtomicU64::new(0),
            failure_warnings: LogLimiter::new(WARNING_INTERVAL, MAX_WARNED_TOPICS),
            loss_warnings: LogLimiter::new(WARNING_INTERVAL, MAX_WARNED_TOPICS),
        }
    }
}

pub(super) struct MirrorContext {
    pub(super) broker: Arc<BrokerContext>,
    /// The mirror as it was when its tasks started. The tasks end when a setting that they use changes.
    pub(super) mirror: Arc<Mirror>,
    pub(super) usage: Arc<MirrorUsage>,
    /// The queue is bounded by the number of partitions.
    pub(super) router_inbox: UnboundedSender<Replica>,
}

impl MirrorContext {
    /// Shows a failure in the partition's status, and hands the partition back to the router. A released partition is dropped
    /// instead.
    pub(super) fn fail(&self, mut replica: Replica, failure: &Failure) {
        let error = failure.to_string();
        let now = Instant::now();
        {
            let mut status = replica.status.lock();
            if status.should_stop_fetching {
                return;
            }
            status.note_failure(error.clone());
        }

        self.usage.errors.fetch_add(1, Ordering::Relaxed);
        if matches!(failure, Failure::Diverged(_)) {
            // The local log contradicts the source's, so the router stops the topic instead of fetching it again.
            replica.divergence_reason = Some(error);
        } else {
            self.warn_if_lasting(&mut replica, &error, now);
        }
        self.retry(replica);
    }

    fn warn_if_lasting(&self, replica: &mut Replica, error: &str, now: Instant) {
        let failing_since = *replica.failing_since.get_or_insert(now);
        if now - failing_since >= WARNING_DELAY
            && let Some(omitted) = self.usage.failure_warnings.admit(replica.topic.id, now.into_std())
        {
            let topic = &replica.topic.name;
            let partition = replica.key.index;
            tracing::warn!(mirror = self.mirror.name, %topic, partition, error, omitted, "partition not mirrored: it is retried");
        }
    }

    /// Hands a partition to the router, which starts fetching it after a back-off.
    pub(super) fn retry(&self, replica: Replica) {
        // Without a receiver, the mirror's tasks are ending.
        let _ = self.router_inbox.send(replica);
    }

    pub(super) fn stop(&self, replica: &Replica) -> Option<Stop> {
        let at_ms = self.mirror.stop_at_ms()?;
        Some(Stop { at_ms, offset: self.mirror.spec.stop_offset(&replica.key.topic, replica.key.index) })
    }

    /// Applies `change` to a topic's history in the catalog, which lists the ways in which the copy may differ from its source.
    /// Returns false if there was nothing to change.
    pub(super) async fn change_history(
        &self,
        topic: Uuid,
        change: impl Fn(&mut CopyHistory) + Sync,
    ) -> Result<bool, Failure> {
        let catalog = &self.broker.cluster.catalog;
        let has_effect = history_record(&catalog.image(), topic, &change).is_some();
        if !has_effect {
            return Ok(false);
        }

        // The record is computed again, because the catalog may have changed since the check above.
        let catalog_change = catalog.change(|image| {
            let records = Vec::from_iter(history_record(image, topic, &change));
            Ok::<_, Infallible>((records, ()))
        });
        match Box::pin(catalog_change).await {
            Ok(()) => Ok(true),
            Err(ChangeError::Catalog(error)) => Err(Failure::Catalog(error)),
        }
    }

    /// Stores and reports offsets that the source has deleted before they were copied.
    pub(super) async fn note_loss(&self, replica: &Replica, from: Offset, until: Offset) -> Result<(), Failure> {
        let range = OffsetRange { partition: replica.key.index, start: from, end: until };
        let now_ms = self.broker.clock.now_ms();
        self.change_history(replica.topic.id, |history| {
            let has_recent_loss = history.lost.is_some_and(|(_, at_ms)| now_ms - at_ms < MIN_MS_BETWEEN_STORED_LOSSES);
            if !has_recent_loss {
                history.lost = Some((range, now_ms));
            }
        })
        .await?;

        let lost_offsets = until.abs_diff(from);
        replica.status.lock().lost_offsets += lost_offsets;
        self.usage.lost_offsets.fetch_add(lost_offsets, Ordering::Relaxed);
        if let Some(omitted) = self.usage.loss_warnings.admit(replica.topic.id, Instant::now().into_std()) {
            tracing::warn!(
                mirror = self.mirror.name, topic = %replica.topic.name, partition = replica.key.index, from, until, omitted,
                "records lost: the source deleted them before they were mirrored"
            );
        }
        Ok(())
    }

    /// The effective config of a local topic, or `None` if the topic was deleted.
    pub(super) fn log_config(&self, topic: Uuid) -> Option<LogConfig> {
        let image = self.broker.cluster.catalog.image();
        let defaults = image.config_defaults(&self.broker.config.topic_defaults);
        Some(image.topic_by_id(topic)?.log_config(&defaults))
    }

    pub(super) fn is_compacted(&self, topic: Uuid) -> bool {
        self.log_config(topic).is_some_and(|config| config.cleanup.compact)
    }

    pub(super) fn copies_groups(&self) -> bool {
        !self.mirror.spec.groups.is_empty()
    }

    /// Whether local records are deleted when the source's log start offset passes them.
    pub(super) fn follows_log_start(&self, replica: &Replica) -> bool {
        self.mirror.spec.follow_retention || self.is_repartition_topic(replica)
    }

    /// Whether this is a repartition topic of Kafka Streams. Such a topic has unlimited retention, and Streams itself deletes the
    /// records that it has processed. So the copy has to follow those deletions, and they do not count as a loss.
    pub(super) fn is_repartition_topic(&self, replica: &Replica) -> bool {
        replica.key.topic.ends_with(REPARTITION_SUFFIX)
            && self.log_config(replica.topic.id).is_some_and(|config| config.retention_ms < 0)
    }
}

/// A copy without any cleanup counts too, because it gets that policy when its source changes to compaction.
pub(super) fn may_have_compacted_source(config: &LogConfig) -> bool {
    config.cleanup.compact || !config.cleanup.delete
}

/// The catalog record that applies `change` to a topic's history. `None` if it has no effect, or the topic is writable or deleted.
fn history_record(image: &CatalogImage, topic_id: Uuid, change: &impl Fn(&mut CopyHistory)) -> Option<CatalogRecord> {
    let topic = image.topic_by_id(topic_id)?;
    let mut origin = topic.active_mirror()?.clone();
    change(&mut origin.history);

    let new_origin = Some(Box::new(origin));
    if new_origin == topic.mirror {
        return None;
    }
    Some(CatalogRecord::Topic(Topic { mirror: new_origin, ..Topic::clone(topic) }))
}
