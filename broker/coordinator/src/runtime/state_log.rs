//! The log of a coordinator: the partitions of its topic. Tests have logs in memory.
//!
//! # Two levels of durability
//!
//! In a cluster, the journal acknowledges an append before the bucket has it. A topic can opt out of the journal, which
//! makes this possible:
//!
//! 1. The coordinator appends "the transaction includes `payments`", and the journal acknowledges that.
//! 2. The producer writes to `payments`, which has opted out, so its records are in the bucket.
//! 3. The journal is lost. The records have *outlived* the state, and no coordinator knows of their transaction.
//!
//! So before it answers the producer, a coordinator asks [`StateLog::is_outlived_by`], and if so waits for [`StateLog::persist`].

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use lockgate_catalog::Catalog;
use lockgate_catalog::topic_config::acknowledge::Acknowledger;
use lockgate_log::records::NewRecord;
use lockgate_log::store::PartitionId;
use lockgate_log::{
    DecodedBatch, EndMarker, LogAppendInfo, LogError, LogManager, Partition, VerificationGuard, decode_batches,
    read_slice,
};
use uuid::Uuid;

use super::records::RecordError;
use super::topic::StateTopic;
use crate::txn::ProducerIdAndEpoch;

const LOAD_CHUNK_BYTES: usize = 4 << 20;

/// Resolves when an append is durable.
pub type AppendFuture = BoxFuture<'static, Result<(), LogError>>;

pub trait StateLog: Send + Sync + 'static {
    fn topic(&self) -> &'static str;

    /// Returns the number of partitions, which never changes. Creates the topic if it does not exist.
    fn open(&self) -> BoxFuture<'_, Result<i32, LogError>>;

    /// Appends one batch. Batches are in the order of the calls.
    fn append(&self, partition: i32, records: &[NewRecord]) -> Result<AppendFuture, LogError>;

    /// Like [`Self::append`], but may compress the batch. This pays off for many similar records.
    fn append_compressed(&self, partition: i32, records: &[NewRecord]) -> Result<AppendFuture, LogError> {
        self.append(partition, records)
    }

    /// Called before the transaction coordinator is asked whether a transaction includes this partition. Returns the guard for
    /// [`Self::append_transactional`], or `None` if there is no need to ask. See [`Partition::begin_verification`].
    fn begin_verification(
        &self,
        partition: i32,
        producer_id: i64,
        producer_epoch: i16,
    ) -> Result<Option<VerificationGuard>, LogError>;

    /// Like [`Self::append`], as part of a transaction.
    fn append_transactional(
        &self,
        partition: i32,
        records: &[NewRecord],
        producer: ProducerIdAndEpoch,
        guard: Option<VerificationGuard>,
    ) -> Result<AppendFuture, LogError>;

    /// Ends a producer's transaction in a partition.
    fn append_marker(&self, partition: i32, marker: EndMarker) -> Result<AppendFuture, LogError>;

    /// Whether this broker's lease allows it to answer from the state of a partition. Without it, all requests are
    /// refused, because another broker may have taken over and made that state outdated.
    fn has_lease(&self, _partition: i32) -> bool {
        true
    }

    /// Whether partitions need a lease at all, which they do not on a single broker.
    fn needs_leases(&self) -> bool {
        true
    }

    /// Whether `topic` is stored more safely than this log: its writes wait for the bucket, while this log's wait only for a
    /// journal. State that concerns such a topic needs [`Self::persist`]. The module's comment has an example.
    fn is_outlived_by(&self, _topic: &str) -> bool {
        false
    }

    /// Waits until all earlier appends are in the bucket. Without a journal, it does nothing.
    fn persist(&self, _partition: i32) -> AppendFuture {
        Box::pin(async { Ok(()) })
    }

    /// Leader epoch of a partition. It increases each time the partition is opened.
    fn leader_epoch(&self, partition: i32) -> Result<i32, LogError>;

    /// Passes all batches of a partition to `visit`, oldest first. Fails if the partition fails before or during the
    /// read: it may have returned batches that recovery truncates.
    fn read<'a>(
        &'a self,
        partition: i32,
        visit: &'a mut (dyn FnMut(DecodedBatch) + Send),
    ) -> BoxFuture<'a, Result<(), LogError>>;
}

/// Logs a record that cannot be decoded. It is skipped, so that one damaged record does not take its partition offline.
pub(crate) fn log_skipped_record(log: &dyn StateLog, partition: i32, offset: i64, error: &RecordError) {
    tracing::error!(topic = log.topic(), partition, offset, %error, "damaged coordinator record skipped");
}

/// Returns whether this broker's lease on a shard allows it to answer from data that it has read there.
pub type LeaseCheck = Arc<dyn Fn(u32) -> bool + Send + Sync>;

pub struct StateTopicLog {
    topic: StateTopic,
    catalog: Arc<Catalog>,
    logs: Arc<LogManager>,
    /// Absent for a single broker.
    lease: Option<LeaseCheck>,
    partitions_of_new_topic: i32,
    /// Whether a journal acknowledges this log's appends. If so, that is also the default for all other topics.
    is_journaled: bool,
    /// Absent until the topic is open.
    id: OnceLock<Uuid>,
}

impl StateTopicLog {
    pub fn new(
        topic: StateTopic,
        catalog: Arc<Catalog>,
        logs: Arc<LogManager>,
        lease: Option<LeaseCheck>,
        partitions: i32,
    ) -> Self {
        Self {
            topic,
            catalog,
            logs,
            lease,
            partitions_of_new_topic: partitions,
            is_journaled: false,
            id: OnceLock::new(),
        }
    }

    pub fn with_journal(self, is_journaled: bool) -> Self {
        Self { is_journaled, ..self }
    }

    fn partition(&self, index: i32) -> Result<Arc<Partition>, LogError> {
        let topic = *self.id.get().ok_or(LogError::NotLeader)?;
        self.logs.get(PartitionId { topic, index })
    }

    /// The shard from which a partition's state was read. That is the one in which it is open, even if the catalog names
    /// another one by now. The catalog decides only for a partition that is not open in any shard.
    fn shard_of(&self, index: i32) -> Option<u32> {
        if let Ok(partition) = self.partition(index)
            && let Some(shard) = partition.shard()
        {
            return Some(shard);
        }
        self.catalog.image().topic(self.topic.name)?.shard(index)
    }

    async fn open_topic(&self) -> Result<i32, LogError> {
        let definition = self.topic;
        let partitions = self.partitions_of_new_topic;
        let catalog = self.catalog.clone();
        let logs = self.logs.clone();
        let in_cluster = self.needs_leases();
        let ensure_topic = async move { definition.ensure(&catalog, &logs, in_cluster, partitions).await };

        let topic = if in_cluster {
            ensure_topic.await?
        } else {
            // This finishes even if the broker stops now: otherwise partitions without a topic would remain.
            let Some(result) = self.logs.run_to_completion(ensure_topic).await else {
                return Err(LogError::NotLeader);
            };
            result?
        };

        self.id.get_or_init(|| topic.id);
        Ok(topic.partitions)
    }

    async fn read_batches(&self, index: i32, visit: &mut (dyn FnMut(DecodedBatch) + Send)) -> Result<(), LogError> {
        let partition = self.partition(index)?;
        let status = partition.watch();
        if status.borrow().failed.is_some() {
            return Err(LogError::NotLeader);
        }

        let bounds = partition.bounds();
        let mut next_offset = bounds.log_start;
        while next_offset < bounds.log_end {
            let slice = partition.read_to_log_end(next_offset, LOAD_CHUNK_BYTES).await?;
            if slice.is_empty() {
                break;
            }
            next_offset = slice.next_offset;
            for batch in decode_batches(read_slice(slice).await?)? {
                visit(batch);
            }
        }

        if status.borrow().failed.is_some() {
            return Err(LogError::NotLeader);
        }
        Ok(())
    }
}

fn append_future(mut appended: LogAppendInfo) -> AppendFuture {
    Box::pin(async move { appended.wait_until_durable().await })
}

impl StateLog for StateTopicLog {
    fn topic(&self) -> &'static str {
        self.topic.name
    }

    fn open(&self) -> BoxFuture<'_, Result<i32, LogError>> {
        Box::pin(self.open_topic())
    }

    fn append(&self, partition: i32, records: &[NewRecord]) -> Result<AppendFuture, LogError> {
        Ok(append_future(self.partition(partition)?.append_records(records)?))
    }

    fn append_compressed(&self, partition: i32, records: &[NewRecord]) -> Result<AppendFuture, LogError> {
        Ok(append_future(self.partition(partition)?.append_compressed_records(records)?))
    }

    fn begin_verification(
        &self,
        partition: i32,
        producer_id: i64,
        producer_epoch: i16,
    ) -> Result<Option<VerificationGuard>, LogError> {
        self.partition(partition)?.begin_verification(producer_id, producer_epoch)
    }

    fn append_transactional(
        &self,
        partition: i32,
        records: &[NewRecord],
        producer: ProducerIdAndEpoch,
        guard: Option<VerificationGuard>,
    ) -> Result<AppendFuture, LogError> {
        Ok(append_future(self.partition(partition)?.append_transactional(records, producer, guard)?))
    }

    fn append_marker(&self, partition: i32, marker: EndMarker) -> Result<AppendFuture, LogError> {
        Ok(append_future(self.partition(partition)?.append_marker(marker)?))
    }

    fn has_lease(&self, partition: i32) -> bool {
        let Some(has_lease_on_shard) = &self.lease else {
            return true;
        };

        match self.shard_of(partition) {
            Some(shard) => has_lease_on_shard(shard),
            // Leases are for shards, so there is none to check.
            None => true,
        }
    }

    fn needs_leases(&self) -> bool {
        self.lease.is_some()
    }

    fn is_outlived_by(&self, topic: &str) -> bool {
        if !self.is_journaled {
            return false;
        }

        let image = self.catalog.image();
        let Some(topic) = image.topic(topic) else {
            // A topic that this broker does not know yet may have opted out of the journal.
            return true;
        };

        // A topic whose configs make no choice uses the journal, like this log.
        Acknowledger::of(&topic.configs) == Acknowledger::Bucket
    }

    fn persist(&self, partition: i32) -> AppendFuture {
        if !self.is_journaled {
            return Box::pin(async { Ok(()) });
        }
        let partition = self.partition(partition);
        Box::pin(async move { partition?.persist().await })
    }

    fn leader_epoch(&self, partition: i32) -> Result<i32, LogError> {
        Ok(self.partition(partition)?.leader_epoch())
    }

    fn read<'a>(
        &'a self,
        partition: i32,
        visit: &'a mut (dyn FnMut(DecodedBatch) + Send),
    ) -> BoxFuture<'a, Result<(), LogError>> {
        Box::pin(self.read_batches(partition, visit))
    }
}
