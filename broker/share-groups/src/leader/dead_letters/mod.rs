//! Writes *dead letters*: for each record that was rejected or has reached the delivery limit, one record in the group's dead
//! letter topic. A letter names the failed record, and may carry a *copy* of its key and value.
//!
//! When [`write()`] returns, its caller *archives* the failed records: they are finished, and never delivered again. So, unlike in
//! Kafka, a failed write is retried without limit. The write is cancelled if the partition's *live state* (its delivery state in
//! memory) is closed.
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
use crate::limits::{
    DEAD_LETTER_BATCH_BYTES, DEAD_LETTER_QUIET_FAILURES, DEAD_LETTER_READ_BYTES, DEAD_LETTER_TIMEOUT,
    DEAD_LETTER_WARNING_INTERVAL, DEAD_LETTER_WARNINGS, DEAD_LETTER_WRITES, DeadLetterBackoff,
};
use crate::state::DeadLetterRange;

/// Bounds the memory of the process for batches of dead letters.
static WRITES: Semaphore = Semaphore::const_new(DEAD_LETTER_WRITES);
/// Limits warnings by group and reason, because all partitions of a group fail together.
static WARNINGS: LazyLock<LogLimiter<(String, String)>> =
    LazyLock::new(|| LogLimiter::new(DEAD_LETTER_WARNING_INTERVAL, DEAD_LETTER_WARNINGS));

#[derive(Debug, Error)]
enum WriteError {
    #[error("{0}")]
    Topic(#[from] super::TopicRefusal),
    #[error("cannot read the records: {0}")]
    Read(#[from] LogError),
    #[error("the topic refuses them; a compacted topic needs keys, so set its config cleanup.policy=delete")]
    Invalid,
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
    let mut writer = Writer { broker, group, topic, partition, due: due_ranges.iter().cloned().collect(), halvings: 0 };
    let mut backoff = DeadLetterBackoff::default();
    while !writer.due.is_empty() {
        let check = if backoff.failures > 0 { StateCheck::Always } else { StateCheck::IfChanged };
        let is_stored = writer.is_state_stored(check).await;
        if !is_stored {
            // The live state is closed, so this task is about to be cancelled. It must not return, which would archive the records.
            return std::future::pending().await;
        }

        // The watch begins before the config is read, so that no later change of the config is missed.
        let mut catalog_changes = broker.parts().catalog.watch();
        let group_config = broker.parts().settings.of(group, &broker.parts().catalog.image());
        let Some(config) = group_config.dead_letters else { break };
        // A group that reads its own dead letter topic would get letters about letters without end.
        if config.topic == topic.name.as_str() {
            break;
        }

        let error = match writer.write_batch(&config).await {
            Ok(()) => {
                backoff.failures = 0;
                writer.halvings = 0;
                continue;
            }
            Err(error) => error,
        };

        // The dead letter topic's codec can make a batch larger than it was built, so the next attempt uses half the size.
        if matches!(error, WriteError::Append(ResponseError::MessageTooLarge)) {
            writer.halvings += 1;
        }
        // This also counts the failure.
        let pause = backoff.next_delay();
        if backoff.failures > DEAD_LETTER_QUIET_FAILURES {
            writer.warn_of_failure(&config, &error);
        }

        pause_before_retry(pause, &mut catalog_changes).await;
    }
    writer.due
}

/// Waits for `pause`, or until the catalog changes, since that may have corrected the config. The backoff's shortest pause
/// always applies, so that a busy catalog does not cause a stream of attempts.
async fn pause_before_retry(pause: Duration, catalog_changes: &mut watch::Receiver<u64>) {
    let early_retry = async { tokio::join!(tokio::time::sleep(DeadLetterBackoff::FIRST), catalog_changes.changed()) };
    let _ = tokio::time::timeout(pause, early_retry).await;
}

/// Counts a warning against the rate limit for its group and reason, and returns whether it may be logged.
pub(super) fn may_warn(group: &str, reason: String) -> bool {
    WARNINGS.admit((group.to_owned(), reason), Instant::now()).is_some()
}

/// When the coordinator is asked whether the delivery state is still valid.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StateCheck {
    /// Only as part of storing a changed state.
    IfChanged,
    /// Even without a change. Retries need this, because the state may have been reset during their pause.
    Always,
}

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
    /// How often the size of the next batch is halved.
    halvings: u32,
}

impl Writer<'_> {
    /// Waits until the coordinator has stored the delivery state, so that no dead letter is written for a state that was
    /// reset, deleted or taken over by another leader. Returns false if the live state is closed.
    async fn is_state_stored(&self, check: StateCheck) -> bool {
        let group = self.broker.leader().groups.lock().get(self.group).cloned();
        let Some(live) = group.and_then(|group| group.partition(self.partition.id())) else { return false };
        if check == StateCheck::Always {
            live.request_check();
        }
        let Some(confirmation) = live.confirmation() else { return false };
        confirmation.wait().await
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
    async fn write_batch(&mut self, config: &DeadLetterConfig) -> Result<(), WriteError> {
        let broker = self.broker;
        let (target, allowed_bytes) = broker.clone().dead_letter_target(&config.topic).await?;
        let _permit = WRITES.acquire().await;

        let settings = self.batch_settings(allowed_bytes);
        let SourceRecords { batches, end_offset } = if config.copies_records && self.may_copy() {
            self.read(self.due[0].offsets.start).await?
        } else {
            SourceRecords::without_copies()
        };

        let due_ranges = self.due.clone();
        let build_task = tokio::task::spawn_blocking(move || batch::build(&settings, due_ranges, &batches, end_offset));
        let Letters { batch, count, rest } = build_task.await.map_err(|_| ResponseError::UnknownServerError)?;

        self.append_letters(&target, batch).await?;

        self.due = rest;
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
            Ok(Err(ResponseError::InvalidRecord)) => Err(WriteError::Invalid),
            Ok(Err(code)) => Err(WriteError::Append(code)),
            Err(_elapsed) => Err(WriteError::Append(ResponseError::RequestTimedOut)),
        }
    }

    /// The settings of the next batch. `allowed_bytes` is the size of the largest batch that the dead letter topic takes.
    fn batch_settings(&self, allowed_bytes: usize) -> BatchSettings {
        let full_batch_bytes = allowed_bytes.min(DEAD_LETTER_BATCH_BYTES);
        BatchSettings {
            group: self.group.to_owned(),
            topic: self.topic.name.as_str().to_owned(),
            partition: self.partition.id().index,
            timestamp: self.broker.parts().clock.now_ms(),
            max_bytes: full_batch_bytes.checked_shr(self.halvings).unwrap_or(0),
        }
    }

    /// Reads the partition's log from the offset `from` on.
    async fn read(&self, from: i64) -> Result<SourceRecords, LogError> {
        let isolation = IsolationLevel::ReadUncommitted;
        match self.partition.fetch(from, DEAD_LETTER_READ_BYTES, /* at_least_one */ true, isolation).await {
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
