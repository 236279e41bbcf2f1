//! Writes records to one topic, in order and once each.
//!
//! [`Producer`] chooses a record's partition and hands it to the [`Sender`], a task that talks to the leaders. Each partition
//! has a [`Queue`](queue::Queue), which packs batches and keeps five in flight. A cluster that waits for its bucket needs
//! that: with one, a partition gets a single batch for each write to the bucket.

mod queue;
mod sender;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lockgate_client::admin::{Acks, TopicPartition};
use lockgate_client::{Admin, Error, ErrorCode, Partitioner};
use lockgate_common::clock::{Clock, SystemClock};
use lockgate_common::display::shell_quoted;
use lockgate_log::codec::Codec;
use lockgate_log::header::NO_PRODUCER;
use lockgate_log::owned_record::OwnedRecord;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use self::queue::QueuedRecord;
use self::sender::Sender;
use crate::failure::{CliError, CliResult};
use crate::interrupt::interrupted;

/// Records without a key go to one partition until it has got this much (bytes), which makes batches large.
const STICKY_PARTITION_BYTES: usize = 256 << 10;
/// How long errors are retried while nothing is acknowledged. It is the `delivery.timeout.ms` of Kafka's producer.
const RETRY_TIME: Duration = Duration::from_secs(120);
/// Time for sending the queued records after an interruption.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
pub(crate) struct ProducerConfig {
    pub(crate) codec: Codec,
    pub(crate) acks: Acks,
    pub(crate) linger: Duration,
    /// The size of a batch's records before compression. A larger record has a batch of its own.
    pub(crate) batch_bytes: usize,
    pub(crate) partitioner: Partitioner,
}

impl ProducerConfig {
    /// The limit for unacknowledged records.
    pub(crate) const BUFFER_BYTES: usize = 80 << 20;
    pub(crate) const DEFAULT: Self = Self {
        codec: Codec::None,
        acks: Acks::All,
        linger: Duration::from_millis(5),
        // As in librdkafka. It is just below the default of `max.message.bytes`.
        batch_bytes: 1_000_000,
        partitioner: Partitioner::Murmur2,
    };
}

#[derive(Default)]
pub(crate) struct Record {
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<(String, Option<Bytes>)>,
    /// Milliseconds since 1970; by default the present time.
    pub(crate) timestamp: Option<i64>,
    /// A partition that the topic has; by default the one for the key.
    pub(crate) partition: Option<i32>,
}

/// Why a record is not acknowledged. All later records of its partition fail too, so that none overtakes it.
#[derive(Debug)]
pub(crate) struct DeliveryError {
    pub(crate) cause: Error,
    pub(crate) may_be_written: bool,
    /// Whether the broker has named this record as the reason for refusing its batch.
    pub(crate) is_at_fault: bool,
}

impl DeliveryError {
    pub(crate) fn is_interruption(&self) -> bool {
        self.cause == interruption()
    }
}

fn interruption() -> Error {
    Error::Failed { what: "sending".to_owned(), reason: "the command was interrupted".to_owned() }
}

type DeliveryResult = Result<(), Arc<DeliveryError>>;

pub(crate) struct Delivery(oneshot::Receiver<DeliveryResult>);

impl Delivery {
    pub(crate) async fn acknowledged(self) -> DeliveryResult {
        self.0.await.expect("the sender answers every record")
    }
}

/// Dropping it sends the remaining records without lingering.
pub(crate) struct Producer {
    /// `buffer` limits this queue.
    records: mpsc::UnboundedSender<(i32, QueuedRecord)>,
    buffer: Arc<Semaphore>,
    partitioner: Partitioner,
    partition_count: i32,
    sticky_partition: i32,
    sticky_bytes: usize,
}

impl Producer {
    pub(crate) async fn start(
        admin: &Admin,
        topic: &str,
        partition_count: i32,
        config: ProducerConfig,
    ) -> CliResult<Self> {
        // Without responses, one lost batch would make the broker refuse all later sequence numbers. Nor would a leader be
        // noticed that moves before the first record.
        let (producer_id, leaders) = if config.acks == Acks::None {
            (NO_PRODUCER, Vec::new())
        } else {
            let partitions = (0..partition_count).map(|index| TopicPartition::new(topic, index)).collect();
            let (producer_id, leaders) = tokio::join!(new_producer_id(admin, topic), admin.find_leaders(partitions));
            (producer_id?, leaders)
        };
        let mut sender = Sender::new(admin.clone(), topic, partition_count, producer_id, config);
        sender.set_leaders(leaders, Instant::now());

        let interrupt = interrupted();
        let give_up = async move {
            interrupt.await;
            tokio::time::sleep(CLOSE_TIMEOUT).await;
        };
        let (records, receiver) = mpsc::unbounded_channel();
        tokio::spawn(sender.run(receiver, give_up));
        Ok(Self {
            records,
            buffer: Arc::new(Semaphore::new(ProducerConfig::BUFFER_BYTES)),
            partitioner: config.partitioner,
            partition_count,
            sticky_partition: rand::random_range(0..partition_count),
            sticky_bytes: 0,
        })
    }

    /// Waits for room in the buffer, but not for the acknowledgement.
    pub(crate) async fn send(&mut self, record: Record) -> Delivery {
        let headers: Vec<_> = record.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_deref())).collect();
        let encoded = OwnedRecord::new(record.key.as_deref(), record.value.as_deref(), &headers);
        let size = encoded.as_bytes().len();
        let partition = self.choose_partition(&record, size);

        let permits = size.min(ProducerConfig::BUFFER_BYTES) as u32;
        let room = self.buffer.clone().acquire_many_owned(permits).await.expect("the buffer is never closed");
        let (reply, delivery) = oneshot::channel();
        let timestamp = record.timestamp.unwrap_or_else(|| SystemClock.now_ms());
        let queued = QueuedRecord { encoded, timestamp, queued_at: Instant::now(), reply, _room: room };
        assert!(self.records.send((partition, queued)).is_ok(), "the sender outlives the producer");
        Delivery(delivery)
    }

    fn choose_partition(&mut self, record: &Record, size: usize) -> i32 {
        if let Some(partition) = record.partition {
            assert!((0..self.partition_count).contains(&partition), "callers check the partition");
            return partition;
        }
        if record.key.is_some() {
            return self.partitioner.partition(record.key.as_deref(), self.partition_count);
        }

        if self.sticky_bytes >= STICKY_PARTITION_BYTES {
            self.sticky_partition = (self.sticky_partition + 1) % self.partition_count;
            self.sticky_bytes = 0;
        }
        self.sticky_bytes += size;
        self.sticky_partition
    }
}

async fn new_producer_id(admin: &Admin, topic: &str) -> CliResult<i64> {
    let started_at = Instant::now();
    loop {
        match admin.new_producer_id().await {
            Ok(id) => return Ok(id),
            Err(error) if error.is_transient() && started_at.elapsed() < RETRY_TIME => {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            Err(error) => return Err(explain_missing_id(admin, topic, error)),
        }
    }
}

/// A broker gives a producer id to every user who may write to at least one topic. Other users get
/// CLUSTER_AUTHORIZATION_FAILED, which misleads, because the right that they need is one on the topic.
fn explain_missing_id(admin: &Admin, topic: &str, error: Error) -> CliError {
    if error.code() == Some(ErrorCode::ClusterAuthorizationFailed)
        && let Some(user) = admin.profile().username()
    {
        return CliError::Text(format!(
            "CLUSTER_AUTHORIZATION_FAILED: the user {user} may not write to any topic. An administrator can allow it: \
             lockgate acl create --principal {} --operation Write --topic {topic}",
            shell_quoted(&format!("User:{user}"))
        ));
    }
    error.into()
}
