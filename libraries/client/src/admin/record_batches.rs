//! Produces and fetches encoded batches, on direct connections to the partitions' leaders. Nothing here retries.

use std::collections::BTreeMap;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, InitProducerIdRequest, ProduceRequest};
use kafka_protocol::protocol::Request;

use super::client::{Admin, Api, BrokerAddress};
use super::names::topic_name;
use super::offsets::TopicPartition;
use crate::connection::{BrokerConnection, ConnectionError, Expect, decode};
use crate::error::{BrokerError, Error, Result, check_code};
use crate::{ErrorCode, IsolationLevel};

const INIT_PRODUCER_ID: Api = Api::repeatable("InitProducerId", 0..=4);
/// The connection reads the throttle time from the end of a Produce response. After version 8, other fields follow it.
const PRODUCE: Api = Api::not_repeatable("Produce", 3..=8);
/// After version 12, a Fetch request identifies topics by id instead of by name.
const FETCH: Api = Api::repeatable("Fetch", 4..=12);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Leader(Arc<BrokerAddress>);

/// Kafka's `acks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    All = -1,
    /// The broker sends no response.
    None = 0,
    Leader = 1,
}

/// The first offset that each batch of a request has got, by the index of its partition. It is negative where the broker
/// does not tell it: with [`Acks::None`], and for an old duplicate.
pub type BaseOffsets = BTreeMap<i32, Result<i64>>;

pub struct Fetch {
    /// The partitions with their first wanted offsets. The broker fills its response in this order.
    pub offsets: Vec<(TopicPartition, i64)>,
    pub isolation: IsolationLevel,
    /// The first batch of a response may exceed this limit and the next.
    pub max_bytes: i32,
    pub partition_max_bytes: i32,
    /// How long the broker waits while it has no records.
    pub max_wait: Duration,
}

#[derive(Default)]
pub struct FetchedBatches {
    /// The last batch may be incomplete.
    pub bytes: Bytes,
    /// Empty for `read_uncommitted`.
    pub aborted: Vec<AbortedTransaction>,
}

#[derive(Clone, Copy)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
}

impl Admin {
    /// Allocates the id of an idempotent producer, whose epoch is 0.
    pub async fn new_producer_id(&self) -> Result<i64> {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let response = self.call(INIT_PRODUCER_ID, &request).await?;
        check_code(response.error_code, None)?;
        Ok(response.producer_id.0)
    }

    /// Asks the cluster for the present leader of each partition. A failed request fails all of them.
    pub fn find_leaders(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> BoxFuture<'static, Vec<(TopicPartition, Result<Leader>)>> {
        let admin = self.clone();
        Box::pin(async move {
            let mut response = admin.look_up_leaders(&partitions).await;
            let mut leaders = Vec::new();
            for partition in partitions {
                let address = match &mut response {
                    Ok(addresses) => addresses.remove(&partition).unwrap_or_else(|| Err(no_leader())),
                    Err(error) => Err(error.clone()),
                };
                leaders.push((partition, address.map(|address| Leader(Arc::new(address)))));
            }
            leaders
        })
    }

    /// Returns this handle's connection to the broker, and opens it if there is no usable one.
    pub fn connect_to_leader(&self, leader: Leader) -> BoxFuture<'static, Result<LeaderConnection>> {
        let admin = self.clone();
        Box::pin(async move {
            let connection = admin.connection_to(&leader.0.server).await?;
            Ok(LeaderConnection { admin, connection })
        })
    }
}

/// One connection, so that its requests reach the broker in the order of the calls.
#[derive(Clone)]
pub struct LeaderConnection {
    admin: Admin,
    connection: Arc<BrokerConnection>,
}

impl LeaderConnection {
    /// False when it has broken, or its login is about to expire.
    pub fn is_usable(&self) -> bool {
        self.connection.is_usable()
    }

    /// Sends a batch to each of these partitions of the topic. The request is queued before this returns.
    pub fn produce(&self, topic: &str, batches: Vec<(i32, Bytes)>, acks: Acks) -> BoxFuture<'static, BaseOffsets> {
        let indexes: Vec<i32> = batches.iter().map(|(index, _batch)| *index).collect();
        let mut topic = TopicProduceData::default().with_name(topic_name(topic));
        for (index, batch) in batches {
            topic.partition_data.push(PartitionProduceData::default().with_index(index).with_records(Some(batch)));
        }
        let request = ProduceRequest::default()
            .with_acks(acks as i16)
            .with_timeout_ms(self.admin.broker_timeout_ms())
            .with_topic_data(vec![topic]);
        let expect = if acks == Acks::None { Expect::Nothing } else { Expect::Response };
        let response = self.start(PRODUCE, &request, expect);

        Box::pin(async move {
            let for_all =
                |result: Result<i64>| -> BaseOffsets { indexes.iter().map(|index| (*index, result.clone())).collect() };
            let response = match response.await {
                Ok(Some(response)) => response,
                Ok(None) => return for_all(Ok(-1)),
                Err(error) => return for_all(Err(error)),
            };

            let mut offsets = for_all(Err(no_leader()));
            for produced in response.responses.into_iter().flat_map(|topic| topic.partition_responses) {
                if let Some(offset) = offsets.get_mut(&produced.index) {
                    *offset = check_code(produced.error_code, produced.error_message).map(|()| produced.base_offset);
                }
            }
            offsets
        })
    }

    /// A broker with a quota may leave partitions out of its response.
    pub async fn fetch(&self, fetch: &Fetch) -> Result<BTreeMap<TopicPartition, Result<FetchedBatches>>> {
        let mut topics = Vec::new();
        for offsets in fetch.offsets.chunk_by(|(one, _), (next, _)| one.topic == next.topic) {
            let mut topic = FetchTopic::default().with_topic(topic_name(&offsets[0].0.topic));
            for (partition, offset) in offsets {
                let wanted = FetchPartition::default().with_partition(partition.partition).with_fetch_offset(*offset);
                topic.partitions.push(wanted.with_partition_max_bytes(fetch.partition_max_bytes));
            }
            topics.push(topic);
        }
        let max_wait_ms = i32::try_from(fetch.max_wait.as_millis()).unwrap_or(i32::MAX);
        let request = FetchRequest::default()
            .with_min_bytes(1)
            .with_max_bytes(fetch.max_bytes)
            .with_max_wait_ms(max_wait_ms.min(self.admin.broker_timeout_ms()))
            .with_isolation_level(i8::from(fetch.isolation == IsolationLevel::ReadCommitted))
            .with_topics(topics);

        let response = self.start(FETCH, &request, Expect::Response).await?.unwrap_or_default();
        check_code(response.error_code, None)?;

        let mut partitions = BTreeMap::new();
        for topic in response.responses {
            for data in topic.partitions {
                partitions.insert(TopicPartition::new(&topic.topic, data.partition_index), fetched_batches(data));
            }
        }
        Ok(partitions)
    }

    /// Queues a request. The future returns `None` for [`Expect::Nothing`].
    fn start<R>(&self, api: Api, request: &R, expect: Expect) -> BoxFuture<'static, Result<Option<R::Response>>>
    where
        R: Request + Sync + 'static,
        R::Response: Send + 'static,
    {
        let version = match api.version_for(R::KEY, &self.connection) {
            Ok(version) => version,
            Err(error) => return Box::pin(async { Err(error) }),
        };
        let pending = self.connection.start(version, request, expect);

        let Self { admin, connection } = self.clone();
        Box::pin(async move {
            let failed = |error: ConnectionError| admin.error_context(&connection, api).connection_error(error);
            let body = pending.map_err(failed)?.await.map_err(failed)?;
            match expect {
                Expect::Nothing => Ok(None),
                Expect::Response => decode(version, body).map(Some).map_err(failed),
            }
        })
    }
}

fn fetched_batches(data: PartitionData) -> Result<FetchedBatches> {
    check_code(data.error_code, None)?;

    let mut aborted = Vec::new();
    for transaction in data.aborted_transactions.unwrap_or_default() {
        aborted.push(AbortedTransaction {
            producer_id: transaction.producer_id.0,
            first_offset: transaction.first_offset,
        });
    }
    Ok(FetchedBatches { bytes: data.records.unwrap_or_default(), aborted })
}

/// Sends requests about one partition. The request after an error looks the leader up again.
pub struct PartitionLeader {
    admin: Admin,
    partition: TopicPartition,
    /// `None` before the first request, and after a request that failed.
    connection: Option<LeaderConnection>,
}

impl PartitionLeader {
    pub fn new(admin: Admin, partition: TopicPartition) -> Self {
        Self { admin, partition, connection: None }
    }

    /// Appends one batch, and returns its first offset once it is durable.
    pub async fn produce(&mut self, batch: Bytes) -> Result<i64> {
        let connection = self.take_connection().await?;
        let offset = self.produce_on(&connection, batch).await?;
        self.connection = Some(connection);
        Ok(offset)
    }

    /// Like [`Self::produce`], but queues the request at once, behind those that are still unanswered. It fails unless the
    /// last awaited request has succeeded, and that one's connection is still usable.
    pub fn produce_next(&self, batch: Bytes) -> BoxFuture<'static, Result<i64>> {
        match &self.connection {
            Some(connection) if connection.is_usable() => self.produce_on(connection, batch),
            _ => Box::pin(async { Err(no_leader()) }),
        }
    }

    fn produce_on(&self, connection: &LeaderConnection, batch: Bytes) -> BoxFuture<'static, Result<i64>> {
        let offsets = connection.produce(&self.partition.topic, vec![(self.partition.partition, batch)], Acks::All);
        Box::pin(async move { offsets.await.into_values().next().expect("each batch has a result") })
    }

    /// Returns the batch that has this offset.
    pub async fn fetch(&mut self, offset: i64) -> Result<Bytes> {
        // A broker sends the first batch whatever its size, so a limit of one byte asks for exactly one batch.
        self.fetch_batches(offset, 1).await
    }

    /// Returns the batch that has this offset, and further ones up to `max_bytes`. The last one may be incomplete.
    pub async fn fetch_batches(&mut self, offset: i64, max_bytes: i32) -> Result<Bytes> {
        let fetch = Fetch {
            offsets: vec![(self.partition.clone(), offset)],
            isolation: IsolationLevel::ReadUncommitted,
            max_bytes,
            partition_max_bytes: max_bytes,
            max_wait: Duration::MAX,
        };
        let connection = self.take_connection().await?;
        let fetched = connection.fetch(&fetch).await?.remove(&self.partition).transpose()?.unwrap_or_default();
        self.connection = Some(connection);

        // A quota or a slow bucket can leave the response empty.
        if fetched.bytes.is_empty() {
            return Err(BrokerError { code: ErrorCode::RequestTimedOut, message: None }.into());
        }
        Ok(fetched.bytes)
    }

    /// Takes the connection, or finds the leader. The caller puts it back only after a success.
    async fn take_connection(&mut self) -> Result<LeaderConnection> {
        if let Some(connection) = self.connection.take()
            && connection.is_usable()
        {
            return Ok(connection);
        }

        let addresses = self.admin.look_up_leaders(slice::from_ref(&self.partition)).await?;
        // A broker may not know a new topic yet, so every reason counts as transient.
        let address = addresses.into_values().find_map(Result::ok).ok_or_else(no_leader)?;
        self.admin.connect_to_leader(Leader(Arc::new(address))).await
    }
}

fn no_leader() -> Error {
    BrokerError { code: ErrorCode::LeaderNotAvailable, message: None }.into()
}
