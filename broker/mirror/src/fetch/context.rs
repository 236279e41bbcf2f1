//! What the tasks of a mirror share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use lockgate_catalog::CatalogError;
use lockgate_catalog::topic_config::TopicDefaults;
use lockgate_common::clock::Clock;
use lockgate_config::Config;
use lockgate_handlers::ClusterServices;
use lockgate_log::store::Offset;
use lockgate_monitoring::metrics::LogLimiter;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;
use uuid::Uuid;

use super::budget::FetchBudget;
use super::limits::MIRROR_FETCH_WAIT;
use super::replica::{Failure, Replica};

/// Failures that end sooner, such as changes of leaders, are not logged.
const WARNING_DELAY: Duration = Duration::from_secs(5);
/// A mirror logs each kind of warning for at most this many topics in this time.
const WARNED_TOPICS: usize = 10;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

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

/// What all mirrors use of the broker.
pub(super) struct BrokerContext {
    pub(super) cluster: ClusterServices,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) config: Arc<Config>,
    pub(super) timing: FetchTiming,
    pub(super) stop_topic: StopTopic,
}

/// What outlives the tasks of a mirror.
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
    pub(super) id: Uuid,
    pub(super) name: String,
    pub(super) stop_at_ms: Option<i64>,
    pub(super) follow_retention: bool,
    pub(super) usage: Arc<MirrorUsage>,
    /// To the task that finds the leaders. It is bounded by the number of partitions.
    pub(super) waiting: UnboundedSender<Replica>,
}

impl MirrorContext {
    /// Reports a failure, and has the partition tried again.
    pub(super) fn fail(&self, mut replica: Replica, failure: &Failure) {
        let (error, now) = (failure.to_string(), Instant::now());
        {
            let mut status = replica.status.lock();
            if status.released {
                return;
            }
            status.lose_contact();
            (status.verified, status.stop_offset, status.error) = (false, None, Some(error.clone()));
        }
        self.usage.errors.fetch_add(1, Ordering::Relaxed);
        if matches!(failure, Failure::Diverged(_)) {
            replica.divergence = Some(error);
        } else if now - *replica.failing_since.get_or_insert(now) >= WARNING_DELAY
            && let Some(omitted) = self.usage.failure_warnings.admit(replica.topic.id, now.into_std())
        {
            let (topic, partition) = (&replica.topic.name, replica.key.index);
            tracing::warn!(mirror = self.name, %topic, partition, error, omitted, "partition not mirrored: it is retried");
        }
        self.retry(replica);
    }

    pub(super) fn retry(&self, replica: Replica) {
        // Without a receiver, the mirror's tasks are ending.
        let _ = self.waiting.send(replica);
    }

    /// Reports offsets that the source has deleted before they were copied.
    pub(super) fn note_loss(&self, replica: &Replica, from: Offset, until: Offset) {
        let lost = until.abs_diff(from);
        replica.status.lock().lost_offsets += lost;
        self.usage.lost_offsets.fetch_add(lost, Ordering::Relaxed);
        if let Some(omitted) = self.usage.loss_warnings.admit(replica.topic.id, Instant::now().into_std()) {
            tracing::warn!(
                mirror = self.name, topic = %replica.topic.name, partition = replica.key.index, from, until, omitted,
                "records lost: the source deleted them before they were mirrored"
            );
        }
    }

    pub(super) fn is_compacted(&self, topic: Uuid) -> bool {
        let image = self.broker.cluster.catalog.image();
        let defaults = TopicDefaults { file: &self.broker.config.topic_defaults, dynamic: &image.broker_configs };
        image.topic_by_id(topic).is_some_and(|topic| topic.log_config(&defaults).cleanup.compact)
    }
}
