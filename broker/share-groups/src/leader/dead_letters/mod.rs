//! Writes dead letters to the leader of the dead letter topic. Unlike Kafka it retries without limit: the failed records
//! are archived after the write, and would never be seen again without their dead letters.

mod batch;

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use lockgate_catalog::Topic;
use lockgate_catalog::share_config::DeadLetterConfig;
use lockgate_log::{IsolationLevel, LogError, Partition, read_slice};
use lockgate_monitoring::metrics::{LogLimiter, ShareCounts};
use thiserror::Error;
use tokio::sync::Semaphore;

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

/// Writes the dead letters for `due`, and returns the ranges that got none. There are such ranges only if the group has no
/// dead letter topic any more, or if that is `topic` itself. Closing the live state drops this future.
pub(super) async fn write(
    broker: &Arc<dyn Broker>,
    group: &str,
    topic: &Topic,
    partition: &Arc<Partition>,
    due: &[DeadLetterRange],
) -> VecDeque<DeadLetterRange> {
    let mut writer = Writer { broker, group, topic, partition, due: due.iter().cloned().collect(), halvings: 0 };
    let mut backoff = DeadLetterBackoff::default();
    while !writer.due.is_empty() {
        let is_retry = backoff.failures > 0;
        if !writer.is_state_stored(is_retry).await {
            // The live state is closed, which drops this future. A return would archive the records.
            return std::future::pending().await;
        }

        let mut catalog_changes = broker.parts().catalog.watch();
        let config = broker.parts().settings.of(group, &broker.parts().catalog.image());
        let Some(config) = config.dead_letters else { break };
        // A group that reads its own dead letter topic would get letters about letters without end.
        if config.topic == topic.name.as_str() {
            break;
        }

        let Err(error) = writer.write_batch(&config).await else {
            backoff.failures = 0;
            writer.halvings = 0;
            continue;
        };

        // The dead letter topic's codec can make a batch larger than it was built, so the next attempt uses half the size.
        if matches!(error, WriteError::Append(ResponseError::MessageTooLarge)) {
            writer.halvings += 1;
        }
        let pause = backoff.next_delay();
        if backoff.failures > DEAD_LETTER_QUIET_FAILURES && may_warn(group, error.to_string()) {
            let topic = topic.name.as_str();
            let partition = partition.id().index;
            let dead_letter_topic = &config.topic;
            tracing::warn!(group, topic, partition, dead_letter_topic, %error, "dead letters not stored");
        }

        // A corrected config ends the pause, but a busy catalog must not cause a stream of attempts.
        let changed = async { tokio::join!(tokio::time::sleep(DeadLetterBackoff::FIRST), catalog_changes.changed()) };
        _ = tokio::time::timeout(pause, changed).await;
    }
    writer.due
}

pub(super) fn may_warn(group: &str, reason: String) -> bool {
    WARNINGS.admit((group.to_owned(), reason), Instant::now()).is_some()
}

struct Writer<'a> {
    broker: &'a Arc<dyn Broker>,
    group: &'a str,
    topic: &'a Topic,
    partition: &'a Partition,
    due: VecDeque<DeadLetterRange>,
    /// How often the size of the next batch is halved.
    halvings: u32,
}

impl Writer<'_> {
    /// Waits until the coordinator has stored the delivery state, so that no dead letter is written for a state that was
    /// reset, deleted or taken over by another leader. With `force_check`, the coordinator is asked even if the state has
    /// not changed. Returns false if the live state is closed.
    async fn is_state_stored(&self, force_check: bool) -> bool {
        let group = self.broker.leader().groups.lock().get(self.group).cloned();
        let Some(live) = group.and_then(|group| group.partition(self.partition.id())) else { return false };
        if force_check {
            live.request_check();
        }
        let Some(confirmation) = live.confirmation() else { return false };
        confirmation.wait().await
    }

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

    /// Stores the first of the dead letters that are due.
    async fn write_batch(&mut self, config: &DeadLetterConfig) -> Result<(), WriteError> {
        let broker = self.broker;
        let (target, allowed_bytes) = broker.clone().dead_letter_target(&config.topic).await?;
        let _permit = WRITES.acquire().await;

        let source = self.topic.name.as_str();
        let index = self.partition.id().index;
        let settings = BatchSettings {
            group: self.group.to_owned(),
            topic: source.to_owned(),
            partition: index,
            timestamp: broker.parts().clock.now_ms(),
            max_bytes: allowed_bytes.min(DEAD_LETTER_BATCH_BYTES).checked_shr(self.halvings).unwrap_or(0),
        };
        let (records, end) = if config.copies_records && self.may_copy() {
            self.read(self.due[0].offsets.start).await?
        } else {
            // No records are copied, so no read limits the offsets that this batch can cover.
            (Bytes::new(), i64::MAX)
        };

        let due = self.due.clone();
        let built = tokio::task::spawn_blocking(move || batch::build(&settings, due, &records, end)).await;
        let Letters { batch, count, rest } = built.map_err(|_| ResponseError::UnknownServerError)?;

        let sent = tokio::time::timeout(DEAD_LETTER_TIMEOUT, broker.append(&target, index % target.partitions, batch));
        match sent.await {
            Ok(Ok(())) => {}
            Ok(Err(ResponseError::InvalidRecord)) => return Err(WriteError::Invalid),
            Ok(Err(code)) => return Err(WriteError::Append(code)),
            Err(_) => return Err(WriteError::Append(ResponseError::RequestTimedOut)),
        }

        self.due = rest;
        broker.parts().metrics.count_share(
            self.group,
            source,
            ShareCounts { dead_letters: count, ..Default::default() },
        );
        Ok(())
    }

    /// The batches from this offset on, and the offset up to which they have all records that still exist.
    async fn read(&self, from: i64) -> Result<(Bytes, i64), LogError> {
        let at_least_one = true;
        match self.partition.fetch(from, DEAD_LETTER_READ_BYTES, at_least_one, IsolationLevel::ReadUncommitted).await {
            Ok(found) => {
                let end = found.slice.next_offset.max(from + 1);
                Ok((read_slice(found.slice).await?, end))
            }
            Err(LogError::OffsetOutOfRange { start, .. }) if start > from => Ok((Bytes::new(), start)),
            Err(error) => Err(error),
        }
    }
}
