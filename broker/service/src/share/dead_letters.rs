//! Writes dead letters to the leader of their topic. Unlike Kafka it never gives up, because their records are archived next.

mod batch;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use lockgate_catalog::Topic;
use lockgate_catalog::share_config::{ACCEPTS_DEAD_LETTERS, DeadLetterConfig};
use lockgate_catalog::topic_config::log_config;
use lockgate_metrics::{LogLimiter, ShareCounts};
use lockgate_share::DeadLetterRange;
use lockgate_storage::log::{Acks, IsolationLevel, LogError, Partition, read_slice};
use lockgate_storage::store::PartitionId;
use thiserror::Error;
use tokio::sync::Semaphore;

use self::batch::{BatchSettings, Letters};
use super::{SharePeerRequest, SharePeerResponse};
use crate::limits::{
    DEAD_LETTER_BATCH_BYTES, DEAD_LETTER_FIRST_PAUSE, DEAD_LETTER_LONGEST_PAUSE, DEAD_LETTER_QUIET_FAILURES,
    DEAD_LETTER_READ_BYTES, DEAD_LETTER_TIMEOUT, DEAD_LETTER_WARNING_INTERVAL, DEAD_LETTER_WARNINGS,
    DEAD_LETTER_WRITES,
};
use crate::{DeadLetterTopicError, LeaderLocation, NewTopic, Services, TopicError, create_topics};

/// Bounds the memory of the process for batches of dead letters.
static WRITES: Semaphore = Semaphore::const_new(DEAD_LETTER_WRITES);
/// By group and reason, because all partitions of a group fail together.
static WARNINGS: LazyLock<LogLimiter<(String, String)>> =
    LazyLock::new(|| LogLimiter::new(DEAD_LETTER_WARNING_INTERVAL, DEAD_LETTER_WARNINGS));

#[derive(Debug, Error)]
enum WriteError {
    #[error("{0}")]
    Topic(DeadLetterTopicError),
    #[error("cannot create the topic: {0}")]
    Create(#[from] TopicError),
    #[error("cannot read the records: {0}")]
    Read(#[from] LogError),
    #[error("the topic refuses them; a compacted topic needs keys, so set its config cleanup.policy=delete")]
    Invalid,
    #[error("the topic's leader did not store them: {0}")]
    Append(#[from] ResponseError),
}

/// Returns when all dead letters are stored, or when the group has no dead letter topic any more. Closing the live state
/// drops this future.
pub(super) async fn write(
    services: &Arc<Services>,
    group: &str,
    topic: &Topic,
    partition: &Arc<Partition>,
    due: &[DeadLetterRange],
) {
    let mut writer = Writer { services, group, topic, partition, due: due.iter().cloned().collect(), halvings: 0 };
    let mut failures = 0u32;
    while !writer.due.is_empty() {
        if !writer.is_state_stored(failures > 0).await {
            // A return would archive the records.
            return std::future::pending().await;
        }
        let mut catalog_changes = services.cluster.catalog.watch();
        let config = services.config.share_groups.of(group, &services.cluster.catalog.image());
        let Some(config) = config.dead_letters else { return };
        let Err(error) = writer.write_batch(&config).await else {
            (failures, writer.halvings) = (0, 0);
            continue;
        };
        // The topic's codec can make a batch larger.
        writer.halvings += u32::from(matches!(error, WriteError::Append(ResponseError::MessageTooLarge)));
        failures = failures.saturating_add(1);
        if failures > DEAD_LETTER_QUIET_FAILURES && may_warn(group, error.to_string()) {
            let (topic, partition, dead_letter_topic) = (topic.name.as_str(), partition.id().index, &config.topic);
            tracing::warn!(group, topic, partition, dead_letter_topic, %error, "dead letters not stored");
        }
        let pause = DEAD_LETTER_FIRST_PAUSE.saturating_mul(2u32.saturating_pow(failures - 1));
        // A corrected config ends the pause, but a busy catalog must not cause a stream of attempts.
        let changed = async { tokio::join!(tokio::time::sleep(DEAD_LETTER_FIRST_PAUSE), catalog_changes.changed()) };
        _ = tokio::time::timeout(pause.min(DEAD_LETTER_LONGEST_PAUSE), changed).await;
    }
}

fn may_warn(group: &str, reason: String) -> bool {
    WARNINGS.admit((group.to_owned(), reason), Instant::now()).is_some()
}

struct Writer<'a> {
    services: &'a Arc<Services>,
    group: &'a str,
    topic: &'a Topic,
    partition: &'a Partition,
    due: VecDeque<DeadLetterRange>,
    /// How often the size of the next batch is halved.
    halvings: u32,
}

impl Writer<'_> {
    /// Waits until the coordinator has the state, so that no letter comes from one that was reset, deleted or taken over by
    /// another leader. `check` asks it even if nothing has changed. False if the live state is closed.
    async fn is_state_stored(&self, check: bool) -> bool {
        let group = self.services.share.groups.lock().get(self.group).cloned();
        let Some(live) = group.and_then(|group| group.partition(self.partition.id())) else { return false };
        if check {
            live.request_check();
        }
        let Some(confirmation) = live.confirmation() else { return false };
        confirmation.wait().await
    }

    fn may_copy(&self) -> bool {
        let (group, topic) = (self.group, self.topic.name.as_str());
        let may_copy = self.services.may_copy_dead_letters(group, topic);
        if !may_copy && may_warn(group, topic.to_owned()) {
            let reason = "the user who has switched on copies lacks Read on the topic";
            tracing::warn!(group, topic, reason, "dead letters written without copies");
        }
        may_copy
    }

    /// Stores the first of the dead letters that are due.
    async fn write_batch(&mut self, config: &DeadLetterConfig) -> Result<(), WriteError> {
        let services = self.services;
        let target = self.target(&config.topic).await?;
        let _permit = WRITES.acquire().await;
        let image = services.cluster.catalog.image();
        let allowed = log_config(&target.configs, &services.topic_defaults(&image), false).max_message_bytes;
        let (source, index) = (self.topic.name.as_str(), self.partition.id().index);
        let settings = BatchSettings {
            group: self.group.to_owned(),
            topic: source.to_owned(),
            partition: index,
            timestamp: services.clock.now_ms(),
            max_bytes: allowed.min(DEAD_LETTER_BATCH_BYTES).checked_shr(self.halvings).unwrap_or(0),
        };
        let (records, end) = match config.copies_records && self.may_copy() {
            true => self.read(self.due[0].offsets.start).await?,
            false => (Bytes::new(), i64::MAX),
        };
        let due = self.due.clone();
        let built = tokio::task::spawn_blocking(move || batch::build(&settings, due, &records, end)).await;
        let Letters { batch, count, rest } = built.map_err(|_| ResponseError::UnknownServerError)?;
        let sent = tokio::time::timeout(DEAD_LETTER_TIMEOUT, self.send(&target, index % target.partitions, batch));
        sent.await.unwrap_or(Err(ResponseError::RequestTimedOut)).map_err(|code| match code {
            ResponseError::InvalidRecord => WriteError::Invalid,
            code => WriteError::Append(code),
        })?;
        self.due = rest;
        services.metrics.count_share(self.group, source, ShareCounts { dead_letters: count, ..Default::default() });
        Ok(())
    }

    async fn target(&self, name: &str) -> Result<Arc<Topic>, WriteError> {
        let found = self.services.dead_letter_topic(&self.services.cluster.catalog.image(), name);
        let creates = self.services.config.share_groups.auto_create_dead_letter_topics;
        if !(creates && matches!(found, Err(DeadLetterTopicError::Missing))) {
            return found.map_err(WriteError::Topic);
        }
        let configs = BTreeMap::from([
            (ACCEPTS_DEAD_LETTERS.to_owned(), "true".to_owned()),
            ("message.timestamp.type".to_owned(), "CreateTime".to_owned()),
        ]);
        let wanted = NewTopic { name: name.to_owned(), partitions: -1, replication_factor: -1, configs };
        // A task of its own, because a creation must not be cancelled halfway.
        let services = Arc::clone(self.services);
        let create = async move { create_topics(&services, vec![wanted], false).await.pop() };
        let created = self.services.admin.running_changes.spawn(create).await.ok().flatten();
        Ok(created.ok_or(WriteError::Topic(DeadLetterTopicError::Missing))??)
    }

    /// The batches from this offset on, and the offset up to which they have all records that still exist.
    async fn read(&self, from: i64) -> Result<(Bytes, i64), LogError> {
        match self.partition.fetch(from, DEAD_LETTER_READ_BYTES, true, IsolationLevel::ReadUncommitted).await {
            Ok(found) => {
                let end = found.slice.next_offset.max(from + 1);
                Ok((read_slice(found.slice).await?, end))
            }
            Err(LogError::OffsetOutOfRange { start, .. }) if start > from => Ok((Bytes::new(), start)),
            Err(error) => Err(error),
        }
    }

    async fn send(&self, target: &Topic, index: i32, batch: Bytes) -> Result<(), ResponseError> {
        let (cluster, partition) = (&self.services.cluster, PartitionId { topic: target.id, index });
        match (cluster.leader_location(target, index), &cluster.peers) {
            (LeaderLocation::Peer(address), Some(peers)) => {
                match peers.exchange_share(address, SharePeerRequest::DeadLetters { partition, batch }).await? {
                    SharePeerResponse::DeadLettersStored => Ok(()),
                    _ => Err(ResponseError::UnknownServerError),
                }
            }
            (LeaderLocation::ThisBroker, _) => self.services.append_dead_letters(partition, batch).await,
            _ => Err(ResponseError::LeaderNotAvailable),
        }
    }
}

impl Services {
    /// Stores a batch in a partition that this broker leads, as a producer with `acks=all` would.
    pub(super) async fn append_dead_letters(&self, id: PartitionId, batch: Bytes) -> Result<(), ResponseError> {
        let image = self.cluster.catalog.image();
        let topic = image.topic_by_id(id.topic).ok_or(ResponseError::UnknownTopicId)?;
        self.dead_letter_topic(&image, topic.name.as_str()).map_err(|_| ResponseError::InvalidTopicException)?;
        let partition = self.cluster.partition(topic, id.index).map_err(|error| error.code())?;
        if let Some(turn) = partition.throttle(batch.len()) {
            turn.await;
        }
        let bytes = batch.len() as u64;
        let mut appended = partition.append(batch, Acks::All).map_err(|error| error.code())?;
        self.metrics.count_produced(topic.name.as_str(), bytes);
        appended.wait_until_durable().await.map_err(|error| error.code())
    }
}
