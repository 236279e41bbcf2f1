//! Produces and fetches encoded batches, for callers that choose the producer id and the sequence numbers themselves.

use std::slice;

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, InitProducerIdRequest, ProduceRequest};

use super::client::{Admin, Api, BrokerAddress};
use super::names::topic_name;
use super::offsets::TopicPartition;
use crate::ErrorCode;
use crate::error::{BrokerError, Error, Result, check_code};

const INIT_PRODUCER_ID: Api = Api::read("InitProducerId", 0, 4);
/// The connection reads the throttle time from the end of a Produce response. After version 8, other fields follow it.
const PRODUCE: Api = Api::write("Produce", 3, 8);
/// After version 12, a Fetch request identifies topics by id instead of by name.
const FETCH: Api = Api::read("Fetch", 4, 12);
const ACKS_ALL: i16 = -1;

impl Admin {
    /// Allocates the id of an idempotent producer, whose epoch is 0.
    pub async fn new_producer_id(&self) -> Result<i64> {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let response = self.call(INIT_PRODUCER_ID, &request).await?;
        check_code(response.error_code, None)?;
        Ok(response.producer_id.0)
    }
}

/// Sends requests to the leader of a partition. It never retries, but the request after an error looks the leader up again.
pub struct PartitionLeader {
    admin: Admin,
    partition: TopicPartition,
    /// The cached leader. `None` before the first request, and after a request that failed.
    leader: Option<BrokerAddress>,
}

impl PartitionLeader {
    pub fn new(admin: Admin, partition: TopicPartition) -> Self {
        Self { admin, partition, leader: None }
    }

    /// Appends one batch, and returns its first offset once it is durable.
    pub async fn produce(&mut self, batch: Bytes) -> Result<i64> {
        let partition = PartitionProduceData::default().with_index(self.partition.partition).with_records(Some(batch));
        let topic = TopicProduceData::default()
            .with_name(topic_name(&self.partition.topic))
            .with_partition_data(vec![partition]);
        let request = ProduceRequest::default()
            .with_acks(ACKS_ALL)
            .with_timeout_ms(self.admin.broker_timeout_ms())
            .with_topic_data(vec![topic]);

        let leader = self.take_leader().await?;
        let response = self.admin.call_directly(&leader, PRODUCE, &request).await?;
        let mut partitions = response.responses.into_iter().flat_map(|topic| topic.partition_responses);
        let produced = partitions.next().ok_or_else(no_leader)?;
        check_code(produced.error_code, produced.error_message)?;

        self.leader = Some(leader);
        Ok(produced.base_offset)
    }

    /// Returns the batch that has this offset.
    pub async fn fetch(&mut self, offset: i64) -> Result<Bytes> {
        // A broker sends the first batch whatever its size, so a limit of one byte asks for exactly one batch.
        self.fetch_batches(offset, 1).await
    }

    /// Returns the batch that has this offset, and further ones up to `max_bytes`. The last one may be incomplete.
    pub async fn fetch_batches(&mut self, offset: i64, max_bytes: i32) -> Result<Bytes> {
        let partition = FetchPartition::default()
            .with_partition(self.partition.partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(max_bytes);
        let topic =
            FetchTopic::default().with_topic(topic_name(&self.partition.topic)).with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_min_bytes(1)
            .with_max_wait_ms(self.admin.broker_timeout_ms())
            .with_topics(vec![topic]);

        let leader = self.take_leader().await?;
        let response = self.admin.call_directly(&leader, FETCH, &request).await?;
        check_code(response.error_code, None)?;
        let fetched = response.responses.into_iter().flat_map(|topic| topic.partitions).next().ok_or_else(no_leader)?;
        check_code(fetched.error_code, None)?;

        self.leader = Some(leader);
        match fetched.records {
            Some(batch) if !batch.is_empty() => Ok(batch),
            // A quota or a slow bucket can leave the response empty.
            _ => Err(BrokerError { code: ErrorCode::RequestTimedOut, message: None }.into()),
        }
    }

    /// Takes the cached leader, or looks it up. The caller puts it back only after a success, so an error clears the cache.
    async fn take_leader(&mut self) -> Result<BrokerAddress> {
        if let Some(leader) = self.leader.take() {
            return Ok(leader);
        }
        let partitions_by_leader = self.admin.leaders(slice::from_ref(&self.partition)).await?;
        partitions_by_leader.into_keys().next().ok_or_else(no_leader)
    }
}

fn no_leader() -> Error {
    BrokerError { code: ErrorCode::LeaderNotAvailable, message: None }.into()
}
