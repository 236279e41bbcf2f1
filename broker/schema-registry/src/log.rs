//! The topic `_schemas`: its creation, and reads and conditional appends at its leader.
//!
//! Every broker sends its requests to the leader. A request has the offset up to which that broker has read, and may have records.
//! The leader appends them only if the log ends at that offset; otherwise there is a *conflict*. In both cases it returns the
//! batches from that offset on, from which the sender sees whether its records were stored.

use std::time::{Duration, Instant};

use bytes::Bytes;
use lockgate_auth::Session;
use lockgate_catalog::topic_config::log_config;
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_log::records::NewRecord;
use lockgate_log::store::Offset;
use lockgate_log::{IsolationLevel, LogConfig, LogError, Partition, read_slice};
use lockgate_services::Services;
use lockgate_services::cluster::LeaderLocation;
use lockgate_services::schemas::{
    CLEANUP_POLICY, COMPACT, SCHEMAS_TOPIC, SchemaLogError, SchemaLogRequest, SchemaLogResponse,
};
use lockgate_services::topics::{CreationMode, NewTopic, TopicError};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::model::ApiError;

const PARTITION: i32 = 0;
/// Kafka's value for "use the broker's default".
const DEFAULT_REPLICATION_FACTOR: i16 = -1;
/// The size of one read. It is small, because each thread that reads keeps such a buffer for a while.
const READ_BYTES: usize = 128 << 10;
/// Largest batch. The largest schema fits with all its quotes escaped, and a batch fits into a request between brokers.
const MAX_BATCH_BYTES: usize = 5 << 20;
/// An upper bound for the bytes of a batch's header, and for those that a record needs besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 64;
/// While brokers compete for appends, the winner's response is delayed by this time, so that another broker wins the next one.
const YIELD_PAUSE: Duration = Duration::from_millis(20);
/// Brokers count as competing for this long after a conflict.
const COMPETITION_TIME: Duration = Duration::from_secs(1);

/// Access to the topic. The fields are used only while this broker is the leader.
#[derive(Default)]
pub(crate) struct SchemaLog {
    last_conflict: Mutex<Option<Instant>>,
    persisted: Mutex<PersistedEnd>,
}

/// The offset up to which a topic's records are known to be in the bucket.
#[derive(Clone, Copy, Default)]
struct PersistedEnd {
    topic: Uuid,
    offset: Offset,
}

#[derive(PartialEq)]
enum AppendOutcome {
    /// The request only reads.
    NoRecords,
    Appended,
    Conflict,
}

impl SchemaLog {
    /// Sends a request to the topic's leader. All errors may be temporary.
    pub(super) async fn send(
        &self,
        services: &Services,
        request: SchemaLogRequest,
    ) -> Result<SchemaLogResponse, SchemaLogError> {
        let topic = services
            .cluster
            .catalog
            .image()
            .topic_by_id(request.topic)
            .cloned()
            .ok_or(SchemaLogError::Unavailable("it was deleted"))?;
        match (services.cluster.leader_location(&topic, PARTITION), &services.cluster.peers) {
            // A single broker has no peers, and leads all partitions.
            (LeaderLocation::ThisBroker, _) | (_, None) => Ok(self.answer(services, request).await?),
            (LeaderLocation::Peer(address), Some(peers)) => Ok(peers.exchange_schemas(address, request).await?),
            (LeaderLocation::Unavailable, _) => Err(SchemaLogError::Unavailable("it has no leader")),
        }
    }

    /// Answers as the topic's leader.
    pub(crate) async fn answer(
        &self,
        services: &Services,
        request: SchemaLogRequest,
    ) -> Result<SchemaLogResponse, LogError> {
        let topic =
            services.cluster.catalog.image().topic(SCHEMAS_TOPIC).filter(|topic| topic.id == request.topic).cloned();
        let topic = topic.ok_or(LogError::UnknownPartition)?;
        let partition = services.cluster.partition(&topic, PARTITION)?;

        let append_outcome = if request.records.is_empty() {
            AppendOutcome::NoRecords
        } else {
            self.append(&partition, &request, services.clock.now_ms()).await?
        };

        let bounds = partition.bounds();
        let start_offset = request.offset.min(bounds.high_watermark).max(bounds.log_start);
        let at_least_one_batch = true;
        let fetch =
            partition.fetch(start_offset, READ_BYTES, at_least_one_batch, IsolationLevel::ReadUncommitted).await?;
        let high_watermark = fetch.bounds.high_watermark;
        let next_offset = if fetch.slice.is_empty() { high_watermark } else { fetch.slice.next_offset };
        let batches = read_slice(fetch.slice).await?;

        // Records are returned only once they are in the bucket. If they were lost with the journal, their schema ids
        // would be given to other schemas.
        if !self.is_persisted_up_to(topic.id, next_offset) {
            partition.persist().await?;
            *self.persisted.lock() = PersistedEnd { topic: topic.id, offset: high_watermark };
        }

        if append_outcome == AppendOutcome::Appended && self.has_recent_conflict() {
            tokio::time::sleep(YIELD_PAUSE).await;
        }

        // The high watermark is the topic's true end only if this broker is still the leader.
        services.cluster.confirm_lease(&topic, PARTITION).await?;
        Ok(SchemaLogResponse { batches, next_offset, high_watermark })
    }

    fn is_persisted_up_to(&self, topic: Uuid, offset: Offset) -> bool {
        let persisted_end = *self.persisted.lock();
        persisted_end.topic == topic && persisted_end.offset >= offset
    }

    fn has_recent_conflict(&self) -> bool {
        self.last_conflict.lock().is_some_and(|conflict_at| conflict_at.elapsed() < COMPETITION_TIME)
    }

    /// Appends the records if the log ends at the request's offset. Even after a conflict, it waits until the batch at that offset
    /// is durable.
    async fn append(
        &self,
        partition: &Partition,
        request: &SchemaLogRequest,
        timestamp: i64,
    ) -> Result<AppendOutcome, LogError> {
        let records: Vec<_> = request
            .records
            .iter()
            .cloned()
            .map(|(key, value)| NewRecord { key: Some(key), value, timestamp })
            .collect();
        if let Some(mut append) = partition.append_records_at(request.offset, &records)? {
            append.wait_until_durable().await?;
            return Ok(AppendOutcome::Appended);
        }

        // Another append came first. Wait until it is durable, so that the response has its records.
        *self.last_conflict.lock() = Some(Instant::now());
        wait_until_log_is_durable(partition).await?;
        Ok(AppendOutcome::Conflict)
    }
}

async fn wait_until_log_is_durable(partition: &Partition) -> Result<(), LogError> {
    let mut durability = partition.watch();
    let log_end = partition.bounds().log_end;
    let outcome = durability.wait_for(|progress| progress.end >= log_end || progress.failed.is_some()).await;
    match outcome {
        Ok(progress) if progress.end >= log_end => Ok(()),
        // The partition has failed or was closed.
        _ => Err(LogError::NotLeader),
    }
}

/// Creates the topic. That happens only at the first change, so that until then MirrorMaker or another registry can create it.
pub(super) async fn create_topic(services: &Services) -> Result<(), TopicError> {
    let configs = [(CLEANUP_POLICY, COMPACT.to_owned()), ("max.message.bytes", MAX_BATCH_BYTES.to_string())];
    let configs = configs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    let topic = NewTopic {
        name: SCHEMAS_TOPIC.to_owned(),
        partitions: 1,
        replication_factor: DEFAULT_REPLICATION_FACTOR,
        configs,
    };

    let session = Session::internal("Broker:schema-registry", "broker");
    for result in services.topic_creation().create(&session, vec![topic], CreationMode::Create).await {
        result?;
    }
    Ok(())
}

pub(super) fn topic_log_config(topic: &Topic, services: &Services, image: &CatalogImage) -> LogConfig {
    // As in Kafka, `_schemas` is not an internal topic.
    log_config(&topic.configs, &services.topic_defaults(image))
}

#[derive(PartialEq)]
pub(super) enum TopicPresence {
    Exists,
    Deleted,
}

/// Fails if the topic's config would lose or refuse a batch of this size.
pub(super) fn check_topic(services: &Services, topic: Uuid, bytes: usize) -> Result<TopicPresence, ApiError> {
    let image = services.cluster.catalog.image();
    let Some(topic) = image.topic_by_id(topic) else { return Ok(TopicPresence::Deleted) };
    let config = topic_log_config(topic, services, &image);

    if topic.partitions != 1 || config.cleanup.delete {
        return Err(ApiError::not_permitted(format!(
            "The topic {SCHEMAS_TOPIC} needs one partition and cleanup.policy=compact."
        )));
    }

    let limit = config.max_message_bytes.min(MAX_BATCH_BYTES);
    if bytes > limit {
        return Err(ApiError::too_large(format!(
            "the change has {bytes} bytes, and the topic {SCHEMAS_TOPIC} allows at most {limit} (max.message.bytes)"
        )));
    }
    Ok(TopicPresence::Exists)
}

/// An upper bound for the size of these records in a batch.
pub(super) fn batch_bytes(records: &[(Bytes, Option<Bytes>)]) -> usize {
    records.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len) + RECORD_OVERHEAD_BYTES).sum()
}
