//! Produce, Fetch and offset requests for partitions of this broker and of peers, with and without a lease.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use lockgate_catalog::{CatalogRecord, Topic, TopicName as Name};
use lockgate_log::codec::Codec;
use lockgate_log::records::{NewRecord, build_batch};
use lockgate_protocol::fetch::FetchResponse;

use super::test_broker::TestBroker;
use crate::{PendingProduce, ProduceProgress, fetch, produce};

const NOT_LEADER: i16 = ResponseError::NotLeaderOrFollower.code();
const UNKNOWN: i16 = ResponseError::UnknownTopicOrPartition.code();

async fn broker_with_topic() -> TestBroker {
    with_topic(TestBroker::new().await).await
}

/// Adds topic `t`: this broker leads partition 0, broker 2 leads partition 1, and partition 2 has no leader.
pub(super) async fn with_topic(broker: TestBroker) -> TestBroker {
    let topic = Topic {
        id: uuid::Uuid::from_u128(9),
        name: Name::parse("t").expect("a name"),
        partitions: 3,
        replication_factor: 1,
        configs: Default::default(),
        shards: vec![1, 2, 3],
        holder: None,
        mirror: None,
    };
    let record = CatalogRecord::Topic(topic);
    let changed = broker.services.cluster.catalog.change::<_, ()>(|_| Ok((vec![record.clone()], ())));
    changed.await.expect("changed");
    broker.open_partition("t", 0).await;
    broker
}

pub(super) fn name() -> TopicName {
    TopicName(StrBytes::from_static_str("t"))
}

pub(super) fn batch() -> Bytes {
    let record = NewRecord { key: None, value: Some(Bytes::from_static(b"value")), timestamp: 1_000_000 };
    let (mut header, body) = build_batch(&[record]);
    header.attributes = lockgate_log::header::Attributes::new(Codec::None, false);
    header.seal(&body);
    Bytes::from([&header.encode()[..], &body].concat())
}

fn start_produce(broker: &TestBroker, listener: &str, indexes: &[i32], acks: i16) -> PendingProduce {
    let partition = |index: &i32| PartitionProduceData::default().with_index(*index).with_records(Some(batch()));
    let topic =
        TopicProduceData::default().with_name(name()).with_partition_data(indexes.iter().map(partition).collect());
    let request = ProduceRequest::default().with_acks(acks).with_timeout_ms(5_000).with_topic_data(vec![topic]);
    match produce(&broker.services, &broker.context(10, listener), request) {
        ProduceProgress::Appended(pending) => pending,
        ProduceProgress::Waiting(_) => panic!("there is no transaction"),
    }
}

pub(super) async fn produce_and_wait(broker: &TestBroker, listener: &str, indexes: &[i32]) -> ProduceResponse {
    start_produce(broker, listener, indexes, -1).response().await.expect("a response")
}

async fn fetch_partitions(broker: &TestBroker, indexes: &[i32], max_wait_ms: i32) -> FetchResponse {
    let partition = |index: &i32| {
        FetchPartition::default().with_partition(*index).with_partition_max_bytes(1 << 20).with_current_leader_epoch(-1)
    };
    let topic = FetchTopic::default().with_topic_id(uuid::Uuid::from_u128(9));
    let topic = topic.with_partitions(indexes.iter().map(partition).collect());
    let request = FetchRequest::default().with_max_wait_ms(max_wait_ms).with_min_bytes(1).with_max_bytes(1 << 20);
    let request = request.with_session_epoch(-1).with_topics(vec![topic]);
    fetch(&broker.services, &broker.context(16, "clients"), request, ()).await
}

#[tokio::test]
async fn produce_to_peers_partition_names_its_leader() {
    let broker = broker_with_topic().await;
    let response = produce_and_wait(&broker, "clients", &[0, 1, 2, 3]).await;
    let partitions = &response.responses[0].partition_responses;
    let actual: Vec<_> = partitions
        .iter()
        .map(|item| (item.error_code, item.current_leader.leader_id.0, item.current_leader.leader_epoch))
        .collect();
    assert_eq!(actual, [(0, -1, -1), (NOT_LEADER, 2, 7), (NOT_LEADER, -1, -1), (UNKNOWN, -1, -1)]);
    let endpoint = |response: &ProduceResponse| {
        let of = |item: &produce_response::NodeEndpoint| (item.node_id.0, item.host.to_string(), item.port);
        response.node_endpoints.iter().map(of).collect::<Vec<_>>()
    };
    assert_eq!(endpoint(&response), [(2, "broker-2.example".to_owned(), 9092)]);
    let response = produce_and_wait(&broker, "internal", &[1]).await;
    assert_eq!(endpoint(&response), [(2, "broker-2.example".to_owned(), 9093)]);
}

#[tokio::test]
async fn produce_acks_1_in_cluster_waits_for_bucket() {
    let broker = broker_with_topic().await;
    assert!(!start_produce(&broker, "clients", &[0], 1).is_ready(), "acks=1");
    assert!(start_produce(&broker, "clients", &[0], 0).is_ready());
}

#[tokio::test]
async fn produce_acks_1_on_single_broker_waits_for_flush() {
    let broker = with_topic(TestBroker::single().await).await;
    let cluster = &broker.services.cluster;
    let partition = cluster.partition(cluster.catalog.image().topic("t").expect("a topic"), 0).expect("a partition");

    let pending = start_produce(&broker, "clients", &[0], 1);
    assert!(!pending.is_ready(), "the response does not wait for the flush");

    let response = pending.response().await.expect("a response");
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    assert_eq!(partition.bounds().high_watermark, 1, "the acknowledged record is not flushed");

    assert!(start_produce(&broker, "clients", &[0], 0).is_ready(), "acks=0 waits for nothing");
}

#[tokio::test]
async fn fetch_names_leader_and_needs_lease() {
    let broker = broker_with_topic().await;
    produce_and_wait(&broker, "clients", &[0]).await;
    let response = fetch_partitions(&broker, &[0, 1, 2, 3], 0).await;
    let partitions = &response.topics[0].partitions;
    let actual: Vec<_> = partitions.iter().map(|item| (item.error_code, item.current_leader)).collect();
    let peer = lockgate_protocol::fetch::CurrentLeader { node_id: 2, epoch: 7 };
    assert_eq!(actual, [(0, None), (NOT_LEADER, Some(peer)), (NOT_LEADER, None), (UNKNOWN, None)]);
    assert!(!partitions[0].records.is_empty());
    let endpoints: Vec<_> =
        response.leaders.iter().map(|item| (item.node_id, item.port, item.rack.as_deref())).collect();
    assert_eq!(endpoints, [(2, 9092, Some("b"))]);

    broker.leased_shards.lock().clear();
    let response = fetch_partitions(&broker, &[0], 0).await;
    let partition = &response.topics[0].partitions[0];
    assert_eq!(partition.error_code, NOT_LEADER);
    assert!(partition.records.is_empty());
}

#[tokio::test]
async fn fetch_fails_when_lease_ends_during_wait() {
    let broker = broker_with_topic().await;
    let lose_lease = async {
        tokio::time::sleep(Duration::from_millis(20)).await;
        broker.leased_shards.lock().clear();
    };
    let (response, ()) = tokio::join!(fetch_partitions(&broker, &[0], 60), lose_lease);
    assert_eq!(response.topics[0].partitions[0].error_code, NOT_LEADER);
}

#[tokio::test]
async fn list_offsets_and_epochs_need_lease() {
    let broker = broker_with_topic().await;
    produce_and_wait(&broker, "clients", &[0]).await;
    let offsets = async |index, timestamp| {
        let partition = ListOffsetsPartition::default().with_partition_index(index).with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default().with_name(name()).with_partitions(vec![partition]);
        let response = broker.request(7, ListOffsetsRequest::default().with_topics(vec![topic])).await;
        (response.topics[0].partitions[0].error_code, response.topics[0].partitions[0].offset)
    };
    let epoch = async |current| {
        let partition = OffsetForLeaderPartition::default()
            .with_partition(0)
            .with_leader_epoch(1)
            .with_current_leader_epoch(current);
        let topic = OffsetForLeaderTopic::default().with_topic(name()).with_partitions(vec![partition]);
        let response = broker.request(4, OffsetForLeaderEpochRequest::default().with_topics(vec![topic])).await;
        response.topics[0].partitions[0].error_code
    };
    assert_eq!(offsets(0, -1).await, (0, 1));
    assert_eq!((offsets(1, -1).await.0, offsets(7, -1).await.0), (NOT_LEADER, UNKNOWN));
    assert_eq!(epoch(-1).await, 0);
    broker.leased_shards.lock().clear();
    assert_eq!((offsets(0, -1).await.0, offsets(0, -3).await.0, epoch(-1).await), (NOT_LEADER, NOT_LEADER, NOT_LEADER));
    assert_eq!(epoch(1_000).await, NOT_LEADER, "errors also need a lease");
}
