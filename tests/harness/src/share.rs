//! A member of a share group without a client library.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use anyhow::{Context, Result};
use kafka_protocol::messages::share_acknowledge_request::{self, AcknowledgePartition, AcknowledgeTopic};
use kafka_protocol::messages::share_fetch_request::{self, FetchPartition, FetchTopic};
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
    ShareFetchResponse, ShareGroupHeartbeatRequest,
};
use uuid::Uuid;

use crate::arguments::{ApiVersion, WaitMs};
use crate::requests::{topic_name, when_loaded};
use crate::wire::{Connection, check};

/// The version of ShareFetch and ShareAcknowledge requests.
pub const VERSION: i16 = 2;
/// Most records of one fetch, which is the default of Java's consumer.
const MAX_RECORDS: i32 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    Accept = 1,
    Release = 2,
    Reject = 3,
}

/// One record that a member has acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub partition: i32,
    pub offset: i64,
    pub count: i16,
}

/// Acknowledgements, which have to be in the order of the offsets within each partition.
pub type Acknowledgements = [(Delivery, AcknowledgeType)];

/// Connects to the coordinator of a group. `connection` is to a plaintext listener.
pub fn connect_to_coordinator(connection: &mut Connection, group: &str) -> Result<Connection> {
    let request = FindCoordinatorRequest::default().with_key(group.to_owned().into());
    let found = when_loaded(|| connection.call(&request, ApiVersion(3)), |found| found.error_code)?;
    check(found.error_code, "FindCoordinator")?;
    Connection::plain((Ipv4Addr::LOCALHOST, u16::try_from(found.port)?).into())
}

/// A member that reads one topic.
#[derive(Clone, Debug)]
pub struct ShareMember {
    pub group: String,
    pub id: String,
    pub topic: String,
    pub topic_id: Uuid,
}

impl ShareMember {
    pub fn new(group: &str, topic: &str, topic_id: Uuid) -> Self {
        Self { group: group.to_owned(), id: Uuid::new_v4().to_string(), topic: topic.to_owned(), topic_id }
    }

    pub fn join(&self, coordinator: &mut Connection) -> Result<()> {
        self.heartbeat(coordinator, 0)
    }

    pub fn leave(&self, coordinator: &mut Connection) -> Result<()> {
        self.heartbeat(coordinator, -1)
    }

    fn heartbeat(&self, coordinator: &mut Connection, epoch: i32) -> Result<()> {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(self.group.clone().into()))
            .with_member_id(self.id.clone().into())
            .with_member_epoch(epoch)
            .with_subscribed_topic_names(Some(vec![topic_name(&self.topic)]));
        let response = when_loaded(|| coordinator.call(&request, ApiVersion(1)), |response| response.error_code)?;
        check(response.error_code, "ShareGroupHeartbeat")
    }

    /// The first fetch opens the session.
    pub fn session(&self, leader: Connection, partitions: impl IntoIterator<Item = i32>) -> ShareSession {
        let partitions = partitions.into_iter().collect();
        ShareSession { connection: leader, member: self.clone(), partitions, epoch: 0 }
    }
}

/// A share session. Dropping it ends the connection without closing the session, as the end of a process does.
pub struct ShareSession {
    pub connection: Connection,
    member: ShareMember,
    partitions: Vec<i32>,
    epoch: i32,
}

impl ShareSession {
    /// The next request of the session. It has to be sent.
    pub fn next_fetch(&mut self, acknowledgements: &Acknowledgements, wait_ms: impl Into<WaitMs>) -> ShareFetchRequest {
        let WaitMs(wait_ms) = wait_ms.into();
        let mut batches = by_partition(acknowledgements, |offset, types| {
            let batch = share_fetch_request::AcknowledgementBatch::default();
            batch.with_first_offset(offset).with_last_offset(offset).with_acknowledge_types(types)
        });
        if self.epoch == 0 {
            for index in &self.partitions {
                batches.entry(*index).or_default();
            }
        }
        let partitions = batches.into_iter().map(|(index, batches)| {
            FetchPartition::default().with_partition_index(index).with_acknowledgement_batches(batches)
        });
        let topic = FetchTopic::default().with_topic_id(self.member.topic_id).with_partitions(partitions.collect());
        ShareFetchRequest::default()
            .with_group_id(Some(GroupId(self.member.group.clone().into())))
            .with_member_id(Some(self.member.id.clone().into()))
            .with_share_session_epoch(self.next_epoch())
            .with_max_wait_ms(wait_ms)
            .with_min_bytes(1)
            .with_max_bytes(8 << 20)
            .with_max_records(MAX_RECORDS)
            .with_batch_size(MAX_RECORDS)
            .with_topics(vec![topic])
    }

    pub fn fetch(&mut self, acknowledgements: &Acknowledgements, wait_ms: i32) -> Result<ShareFetchResponse> {
        let request = self.next_fetch(acknowledgements, wait_ms);
        self.connection.call(&request, VERSION)
    }

    /// Fetches without acknowledgements, and fails on any error.
    pub fn poll(&mut self, wait_ms: impl Into<WaitMs>) -> Result<Vec<Delivery>> {
        let WaitMs(wait_ms) = wait_ms.into();
        let response = self.fetch(&[], wait_ms)?;
        check(response.error_code, "ShareFetch")?;
        partitions_of(&response).try_for_each(|partition| check(partition.error_code, "ShareFetch"))?;
        Ok(deliveries(&response))
    }

    pub fn acknowledge(&mut self, acknowledgements: &Acknowledgements) -> Result<ShareAcknowledgeResponse> {
        let batches = by_partition(acknowledgements, |offset, types| {
            let batch = share_acknowledge_request::AcknowledgementBatch::default();
            batch.with_first_offset(offset).with_last_offset(offset).with_acknowledge_types(types)
        });
        let partitions = batches.into_iter().map(|(index, batches)| {
            AcknowledgePartition::default().with_partition_index(index).with_acknowledgement_batches(batches)
        });
        let topic = AcknowledgeTopic::default().with_topic_id(self.member.topic_id);
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(GroupId(self.member.group.clone().into())))
            .with_member_id(Some(self.member.id.clone().into()))
            .with_share_session_epoch(self.next_epoch())
            .with_topics(vec![topic.with_partitions(partitions.collect())]);
        self.connection.call(&request, VERSION)
    }

    /// Acknowledges all records in the same way, and fails on any error.
    pub fn acknowledge_all(&mut self, deliveries: &[Delivery], kind: AcknowledgeType) -> Result<()> {
        let response = self.acknowledge(&deliveries.iter().map(|delivery| (*delivery, kind)).collect::<Vec<_>>())?;
        check(response.error_code, "ShareAcknowledge")?;
        let topic = response.responses.first().context("ShareAcknowledge response without a topic")?;
        topic.partitions.iter().try_for_each(|partition| check(partition.error_code, "ShareAcknowledge"))
    }

    fn next_epoch(&mut self) -> i32 {
        self.epoch += 1;
        self.epoch - 1
    }
}

fn by_partition<B>(acknowledgements: &Acknowledgements, batch: impl Fn(i64, Vec<i8>) -> B) -> BTreeMap<i32, Vec<B>> {
    let mut batches = BTreeMap::<_, Vec<_>>::new();
    for (delivery, kind) in acknowledgements {
        batches.entry(delivery.partition).or_default().push(batch(delivery.offset, vec![*kind as i8]));
    }
    batches
}

pub fn partitions_of(response: &ShareFetchResponse) -> impl Iterator<Item = &PartitionData> {
    response.responses.iter().flat_map(|topic| &topic.partitions)
}

/// The acquired records of a response.
pub fn deliveries(response: &ShareFetchResponse) -> Vec<Delivery> {
    let mut deliveries = Vec::new();
    for data in partitions_of(response) {
        for range in &data.acquired_records {
            let partition = data.partition_index;
            let count = range.delivery_count;
            let offsets = range.first_offset..=range.last_offset;
            deliveries.extend(offsets.map(|offset| Delivery { partition, offset, count }));
        }
    }
    deliveries
}
