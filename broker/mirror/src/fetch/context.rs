//! What the tasks of a mirror share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use lockgate_catalog::mirrors::{CopyHistory, Mirror};
use lockgate_catalog::{CatalogError, CatalogImage, CatalogRecord, ChangeError, Topic};
use lockgate_common::clock::Clock;
use lockgate_common::extensions::OffsetRange;
use lockgate_config::Config;
use lockgate_log::LogConfig;
use lockgate_log::store::Offset;
use lockgate_monitoring::metrics::LogLimiter;
use lockgate_services::cluster::ClusterServices;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;
use uuid::Uuid;

use super::budget::FetchBudget;
use super::limits::MIRROR_FETCH_WAIT;
use super::replica::{Failure, Replica};
use super::stop::Stop;

/// Failures that end sooner, such as changes of leaders, are not logged.
const WARNING_DELAY: Duration = Duration::from_secs(5);
/// A mirror logs each kind of warning for at most this many topics in this time.
const WARNED_TOPICS: usize = 10;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Least time between two losses of a topic that the catalog stores.
const LOSS_INTERVAL_MS: i64 = 3_600_000;

/// Stores in the catalog that a topic cannot be mirrored any further, and why.
pub(super) type StopTopic = Box<dyn Fn(Uuid, String) -> BoxFuture<'static, Result<(), CatalogError>> + Send + Sync>;

pub(super) struct FetchTiming {
    /// How long the source holds a fetch without records.
    pub(super) fetch_wait: Duration,
    /// How often a fetcher visits all its partitions.
    pub(super) check_interval: Duration,
    /// How often all leaders are looked up. A leader that is cut off from its cluster reports no error.
    pub(super) metadata_interval: Duration,
    /// How long a source has to end below the local log to count as truncated. A replaced leader may still answer.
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

/// The budget and the counters of a mirror, which outlive its tasks.
pub(super) struct MirrorUsage {
    pub(super) budget: FetchBudget,
    pub(super) fetched_bytes: AtomicU64,
    pub(super) errors: AtomicU64,
    pub(super) lost_offsets: AtomicU64,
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
            failure_warnings: LogLimiter::new(WARNING_INTERVAL, WARNED_TOPICS),
            loss_warnings: LogLimiter::new(WARNING_INTERVAL, WARNED_TOPICS),
        }
    }
}

pub(super) struct MirrorContext {
    pub(super) broker: Arc<BrokerContext>,
    /// The mirror as it was when its tasks started. The tasks end when a setting that they use changes.
    pub(super) mirror: Arc<Mirror>,
    pub(super) usage: Arc<MirrorUsage>,
    /// Sends partitions to the task that finds their leaders. The queue is bounded by the number of partitions.
    pub(super) waiting: UnboundedSender<Replica>,
}

impl MirrorContext {
    /// Reports a failure, and has the partition tried again.
    pub(super) fn fail(&self, mut replica: Replica, failure: &Failure) {
        let error = failure.to_string();
        let now = Instant::now();
        {
            let mut status = replica.status.lock();
            if status.released {
                return;
            }
            status.lose_contact();
            status.verified = false;
            status.stop_offset = None;
            status.error = Some(error.clone());
        }

        self.usage.errors.fetch_add(1, Ordering::Relaxed);
        if matches!(failure, Failure::Diverged(_)) {
            replica.divergence = Some(error);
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

    pub(super) fn retry(&self, replica: Replica) {
        // Without a receiver, the mirror's tasks are ending.
        let _ = self.waiting.send(replica);
    }

    pub(super) fn stop(&self, replica: &Replica) -> Option<Stop> {
        let at_ms = self.mirror.stop_at_ms()?;
        Some(Stop { at_ms, offset: self.mirror.spec.stop_offset(&replica.key.topic, replica.key.index) })
    }

    /// Changes a topic's history in the catalog. Returns whether that was necessary.
    pub(super) async fn record(&self, topic: Uuid, change: impl Fn(&mut CopyHistory) + Sync) -> Result<bool, Failure> {
        let changed = |image: &CatalogImage| {
            let before = image.topic_by_id(topic)?;
            let mut origin = before.active_mirror()?.clone();
            change(&mut origin.history);
            let mirror = Some(Box::new(origin));
            (mirror != before.mirror).then(|| CatalogRecord::Topic(Topic { mirror, ..Topic::clone(before) }))
        };

        let catalog = &self.broker.cluster.catalog;
        if changed(&catalog.image()).is_none() {
            return Ok(false);
        }
        let stored = catalog.change(|image| Ok::<_, std::convert::Infallible>((Vec::from_iter(changed(image)), ())));
        Box::pin(stored).await.map_err(|ChangeError::Catalog(error)| Failure::Catalog(error))?;
        Ok(true)
    }

    /// Stores and reports offsets that the source has deleted before they were copied.
    pub(super) async fn note_loss(&self, replica: &Replica, from: Offset, until: Offset) -> Result<(), Failure> {
        let range = OffsetRange { partition: replica.key.index, start: from, end: until };
        let now_ms = self.broker.clock.now_ms();
        self.record(replica.topic.id, |history| {
            let has_recent_loss = history.lost.is_some_and(|(_, at_ms)| now_ms - at_ms < LOSS_INTERVAL_MS);
            if !has_recent_loss {
                history.lost = Some((range, now_ms));
            }
        })
        .await?;

        let lost = until.abs_diff(from);
        replica.status.lock().lost_offsets += lost;
        self.usage.lost_offsets.fetch_add(lost, Ordering::Relaxed);
        if let Some(omitted) = self.usage.loss_warnings.admit(replica.topic.id, Instant::now().into_std()) {
            tracing::warn!(
                mirror = self.mirror.name, topic = %replica.topic.name, partition = replica.key.index, from, until, omitted,
                "records lost: the source deleted them before they were mirrored"
            );
        }
        Ok(())
    }

    pub(super) fn log_config(&self, topic: Uuid) -> Option<LogConfig> {
        let image = self.broker.cluster.catalog.image();
        let defaults = image.config_defaults(&self.broker.config.topic_defaults);
        Some(image.topic_by_id(topic)?.log_config(&defaults))
    }

    pub(super) fn is_compacted(&self, topic: Uuid) -> bool {
        self.log_config(topic).is_some_and(|config| config.cleanup.compact)
    }

    pub(super) fn follows_log_start(&self, replica: &Replica) -> bool {
        self.mirror.spec.follow_retention || self.is_repartition_topic(replica)
    }

    /// Kafka Streams keeps its repartition topics for ever, and deletes the records that it has processed.
    pub(super) fn is_repartition_topic(&self, replica: &Replica) -> bool {
        replica.key.topic.ends_with("-repartition")
            && self.log_config(replica.topic.id).is_some_and(|config| config.retention_ms < 0)
    }
}
