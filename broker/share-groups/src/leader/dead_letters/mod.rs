//! Writes *dead letters*: for each record that was rejected or has reached the delivery limit, one record in the group's dead
//! letter topic. A letter names the failed record, and may carry a *copy* of its key and value.
//!
//! When [`write()`] returns, its caller *archives* the failed records: they are finished, and never delivered again.
//! So, unlike in Kafka, a failed write is retried without limit. The write is cancelled if the partition's live state
//! is closed.
//!
//! Each attempt waits until the coordinator has stored the delivery state, reads the group's config, and appends one batch of
//! letters. A failed attempt is followed by a pause.

mod batch;

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use lockgate_catalog::Topic;
use lockgate_catalog::share_config::DeadLetterConfig;
use lockgate_log::{IsolationLevel, LogError, Partition, read_slice};
use lockgate_monitoring::metrics::{LogLimiter, ShareCounts};
use thiserror::Error;
use tokio::sync::{Semaphore, watch};

use self::batch::{BatchSettings, Letters};
use super::Broker;
use super::live::LivePartition;
use crate::limits::{
    DEAD_LETTER_BATCH_BYTES, DEAD_LETTER_QUIET_FAILURES, DEAD_LETTER_READ_BYTES, DEAD_LETTER_TIMEOUT,
    DEAD_LETTER_WARNING_INTERVAL, DEAD_LETTER_WARNINGS, DEAD_LETTER_WRITES, DeadLetterBackoff,
};
use crate::state::DeadLetterRange;

/// Bounds the memory of the process for batches of dead letters.
static WRITE_PERMITS: Semaphore = Semaphore::const_new(DEAD_LETTER_WRITES);
/// The key has no partition, because all partitions of a group fail together.
static WARNINGS_BY_GROUP_AND_REASON: LazyLock<LogLimiter<(String, String)>> =
    LazyLock::new(|| LogLimiter::new(DEAD_LETTER_WARNING_INTERVAL, DEAD_LETTER_WARNINGS));

#[derive(Debug, Error)]
enum WriteError {
    #[error("{0}")]
    Topic(#[from] super::TopicRefusal),
    #[error("cannot read the records: {0}")]
    Read(#[from] LogError),
    #[error("the topic refuses them; a compacted topic needs keys, so set its config cleanup.policy=delete")]
    InvalidRecord,
    #[error("the topic's leader did not store them: {0}")]
    Append(#[from] ResponseError),
}

/// Writes the dead letters for `due_ranges`, and returns the ranges that got none. There are such ranges only if the group has no
/// dead letter topic any more, or if that is `topic` itself.
pub(super) async fn write(
    broker: &Arc<dyn Broker>,
    group: &str,
    topic: &Topic,
    partition: &Arc<Partition>,
    due_ranges: &[DeadLetterRange],
) -> VecDeque<DeadLetterRange> {
    let mut writer = Writer { broker, group, topic, partition, due: due_ranges.iter().cloned().collect() };
    while !writer.due.is_empty() {
        match writer.write_batch_with_retries().await {
            BatchOutcome::Stored => {}
            BatchOutcome::NoLettersWanted => break,
            // Returning would archive the records without their letters.
            BatchOutcome::StateClosed => wait_for_cancellation().await,
        }
    }
    writer.due
}

async fn wait_for_cancellation() {
    std::future::pending().await
}

/// Waits until the coordinator has stored the delivery state, so that no dead letter is written for a state that was
/// reset, deleted or taken over by another leader.
async fn wait_until_stored(live: Arc<LivePartition>, attempt: Attempt) -> Result<(), StateClosed> {
    if attempt == Attempt::Retry {
        // The state may have been reset during the pause, so the coordinator is asked even if there is nothing to store.
        live.request_check();
    }
    let confirmation = live.confirmation().ok_or(StateClosed)?;
    let is_confirmed = confirmation.wait().await;
    if is_confirmed { Ok(()) } else { Err(StateClosed) }
}

/// Waits for `pause`, or until the catalog changes, since that may have corrected the config.
async fn pause_before_retry(pause: Duration, catalog_changes: &mut watch::Receiver<u64>) {
    let catalog_change = async {
        // A minimum pause keeps a busy catalog from causing a stream of attempts.
        tokio::time::sleep(DeadLetterBackoff::FIRST).await;
        let _ = catalog_changes.changed().await;
    };
    let _ = tokio::time::timeout(pause, catalog_change).await;
}

/// Counts a warning against the rate limit for its group and reason, and returns whether it may be logged.
pub(super) fn may_warn(group: &str, reason: String) -> bool {
    WARNINGS_BY_GROUP_AND_REASON.admit((group.to_owned(), reason), Instant::now()).is_some()
}

enum BatchOutcome {
    Stored,
    /// The group has no dead letter topic, or the failed records are in that topic.
    NoLettersWanted,
    /// The live state is closed, so this task is about to be cancelled.
    StateClosed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    First,
    Retry,
}

/// The live state was closed before the coordinator confirmed it.
struct StateClosed;

/// The failed records that a batch of dead letters can copy.
struct SourceRecords {
    batches: Bytes,
    /// `batches` has all records below this offset that still exist. Letters for later offsets need another read.
    end_offset: i64,
}

impl SourceRecords {
    /// For letters without copies. No read limits the offsets that their batch can cover.
    fn without_copies() -> Self {
        Self { batches: Bytes::new(), end_offset: i64::MAX }
    }
}

struct Writer<'a> {
    broker: &'a Arc<dyn Broker>,
    group: &'a str,
    /// The topic and the partition of the failed records.
    topic: &'a Topic,
    partition: &'a Partition,
    /// The records whose dead letters are not stored yet.
    due: VecDeque<DeadLetterRange>,
}

impl Writer<'_> {
    async fn write_batch_with_retries(&mut self) -> BatchOutcome {
        let mut backoff = DeadLetterBackoff::default();
        let mut attempt = Attempt::First;
        let mut halvings = 0;
        loop {
            let Some(live) = self.live_state() else { return BatchOutcome::StateClosed };
            if let Err(StateClosed) = wait_until_stored(live, attempt).await {
                return BatchOutcome::StateClosed;
            }

            // The watch begins before the config is read, so that no later change of the config is missed.
            let mut catalog_changes = self.broker.parts().catalog.watch();
            let Some(config) = self.current_config() else { return BatchOutcome::NoLettersWanted };
            let Err(error) = self.write_batch(&config, halvings).await else { return BatchOutcome::Stored };

            // The dead letter topic's codec can make a batch larger than it was built, so the next attempt uses half the size.
            if matches!(error, WriteError::Append(ResponseError::MessageTooLarge)) {
                halvings += 1;
            }
            let pause = backoff.next_delay();
            if backoff.failures > DEAD_LETTER_QUIET_FAILURES {
                self.warn_of_failure(&config, &error);
            }

            pause_before_retry(pause, &mut catalog_changes).await;
            attempt = Attempt::Retry;
        }
    }

    fn live_state(&self) -> Option<Arc<LivePartition>> {
        let group = self.broker.leader().groups.lock().get(self.group).cloned()?;
        group.partition(self.partition.id())
    }

    /// The group's config for dead letters, or `None` if the failed records are to get none.
    fn current_config(&self) -> Option<DeadLetterConfig> {
        let parts = self.broker.parts();
        let group_config = parts.settings.of(self.group, &parts.catalog.image());
        // A group that reads its own dead letter topic would get letters about letters without end.
        group_config.dead_letters.filter(|config| config.topic != self.topic.name.as_str())
    }

    fn warn_of_failure(&self, config: &DeadLetterConfig, error: &WriteError) {
        let group = self.group;
        if may_warn(group, error.to_string()) {
            let topic = self.topic.name.as_str();
            let partition = self.partition.id().index;
            let dead_letter_topic = &config.topic;
            tracing::warn!(group, topic, partition, dead_letter_topic, %error, "dead letters not stored");
        }
    }

    /// Whether the letters may carry copies of the records. Logs a warning if not.
    fn may_copy(&self) -> bool {
        let group = self.group;
        let topic = self.topic.name.as_str();
        let may_copy = self.broker.may_copy(group, topic);
        if !may_copy && may_warn(group, topic.to_owned()) {
            let reason = "the user who has switched on copies lacks Read on the topic";
            tracing::warn!(group, topic, reason, "dead letters written without copies");
        }
        may_copy
    }

    /// Stores one batch with the first dead letters that are due, and removes them from `self.due`.
    /// The batch's size limit is halved `halvings` times.
    async fn write_batch(&mut self, config: &DeadLetterConfig, halvings: u32) -> Result<(), WriteError> {
        let broker = self.broker;
        let (target, topic_max_batch_bytes) = broker.clone().dead_letter_target(&config.topic).await?;
        let _permit = WRITE_PERMITS.acquire().await;

        let settings = self.batch_settings(topic_max_batch_bytes, halvings);
        let SourceRecords { batches, end_offset } = if config.copies_records && self.may_copy() {
            self.read(self.due[0].offsets.start).await?
        } else {
            SourceRecords::without_copies()
        };

        let due_ranges = self.due.clone();
        let build_task = tokio::task::spawn_blocking(move || batch::build(&settings, due_ranges, &batches, end_offset));
        let Letters { batch, count, still_due } = build_task.await.map_err(|_| ResponseError::UnknownServerError)?;

        self.append_letters(&target, batch).await?;

        self.due = still_due;
        broker.parts().metrics.count_share(
            self.group,
            self.topic.name.as_str(),
            ShareCounts { dead_letters: count, ..Default::default() },
        );
        Ok(())
    }

    /// Appends a batch to the dead letter topic. Its partition follows from the index of the failed records' partition.
    async fn append_letters(&self, target: &Topic, batch: Bytes) -> Result<(), WriteError> {
        let target_index = self.partition.id().index % target.partitions;
        match tokio::time::timeout(DEAD_LETTER_TIMEOUT, self.broker.append(target, target_index, batch)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(ResponseError::InvalidRecord)) => Err(WriteError::InvalidRecord),
            Ok(Err(code)) => Err(WriteError::Append(code)),
            Err(_elapsed) => Err(WriteError::Append(ResponseError::RequestTimedOut)),
        }
    }

    fn batch_settings(&self, topic_max_batch_bytes: usize, halvings: u32) -> BatchSettings {
        let full_batch_bytes = topic_max_batch_bytes.min(DEAD_LETTER_BATCH_BYTES);
        BatchSettings {
            group: self.group.to_owned(),
            topic: self.topic.name.as_str().to_owned(),
            partition: self.partition.id().index,
            timestamp: self.broker.parts().clock.now_ms(),
            max_bytes: full_batch_bytes.checked_shr(halvings).unwrap_or(0),
        }
    }

    async fn read(&self, from: i64) -> Result<SourceRecords, LogError> {
        let isolation = IsolationLevel::ReadUncommitted;
        let at_least_one = true;
        match self.partition.fetch(from, DEAD_LETTER_READ_BYTES, at_least_one, isolation).await {
            Ok(log_read) => {
                // Even an empty read covers one offset, so that each batch has at least one letter.
                let end_offset = log_read.slice.next_offset.max(from + 1);
                Ok(SourceRecords { batches: read_slice(log_read.slice).await?, end_offset })
            }
            // The records below the log start offset are deleted, so their letters get no copies.
            Err(LogError::OffsetOutOfRange { start, .. }) if start > from => {
                Ok(SourceRecords { batches: Bytes::new(), end_offset: start })
            }
            Err(error) => Err(error),
        }
    }
}
