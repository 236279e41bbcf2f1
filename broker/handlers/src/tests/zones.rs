//! Racks in Metadata, and bytes by zone. This broker is in zone a, and broker 2 in zone b.

use std::sync::Arc;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{DescribeTopicPartitionsRequest, FetchRequest, MetadataRequest, ProduceRequest};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::Session;
use lockgate_cluster_state::view::testing::view;
use lockgate_config::Config;
use lockgate_monitoring::metrics::ObservedState;

use super::partitions::{batch, name, with_topic};
use super::test_broker::TestBroker;
use crate::{ProduceProgress, RequestContext, fetch, produce};

async fn broker_in(zone: Option<&str>) -> TestBroker {
    let mut config = Config::default();
    config.cluster.zone_subnets = ["10.0.1.0/24=a", "fd00::/8=c"].map(|text| text.parse().expect("valid")).into();
    let broker = with_topic(TestBroker::with_config(config).await).await;
    if let Some(zone) = zone {
        broker.services.metrics.count_by_zone(zone);
    }
    broker
}

fn context(broker: &TestBroker, address: &str) -> RequestContext {
    let context = broker.context(12, "clients");
    let session = Session { host: address.parse().expect("an address"), ..Session::clone(&context.session) };
    RequestContext { session: Arc::new(session), ..context }
}

/// Sends a batch to this broker's partition, and one that is refused to another broker's.
async fn produce_from(broker: &TestBroker, address: &str) {
    let partitions = [0, 1].map(|index| PartitionProduceData::default().with_index(index).with_records(Some(batch())));
    let topic = TopicProduceData::default().with_name(name()).with_partition_data(partitions.into());
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(60_000).with_topic_data(vec![topic]);
    match produce(&broker.services, &context(broker, address), request) {
        ProduceProgress::Appended(pending) => drop(pending.response().await),
        ProduceProgress::Waiting(_) => panic!("there is no transaction"),
    }
}

/// Fetches one batch.
async fn fetch_from(broker: &TestBroker, address: &str, rack: &str) {
    let partition = FetchPartition::default().with_partition_max_bytes(1);
    let topic = FetchTopic::default().with_topic(name()).with_partitions(vec![partition]);
    let request = FetchRequest::default().with_topics(vec![topic]).with_rack_id(StrBytes::from_string(rack.into()));
    let response = fetch(&broker.services, &context(broker, address), request, ()).await;
    assert_eq!(response.topics[0].partitions[0].records.len(), batch().len());
}

fn series(broker: &TestBroker) -> Vec<String> {
    let text = broker.services.metrics.text(&ObservedState::default());
    let mut series: Vec<_> =
        text.lines().filter(|line| line.starts_with("lockgate_zone_")).map(str::to_owned).collect();
    series.sort();
    series
}

#[tokio::test]
async fn bytes_are_counted_by_subnet_or_by_known_rack() {
    let broker = broker_in(Some("a")).await;
    for address in ["10.0.1.5", "10.0.1.6", "fd00::1", "10.0.2.5"] {
        produce_from(&broker, address).await;
    }
    fetch_from(&broker, "10.0.1.5", "b").await;
    for rack in ["a", "b", "c", "", "invented-1", "invented-2", "invented-3"] {
        fetch_from(&broker, "10.0.2.5", rack).await;
    }
    let expected = [
        ("fetched", "a", "same_zone", 2),
        ("fetched", "b", "cross_zone", 1),
        ("fetched", "c", "cross_zone", 1),
        ("fetched", "other", "cross_zone", 3),
        ("fetched", "unknown", "unknown", 1),
        ("produced", "a", "same_zone", 2),
        ("produced", "c", "cross_zone", 1),
        ("produced", "unknown", "unknown", 1),
    ];
    let expected = expected.map(|(direction, zone, locality, batches)| {
        let labels = format!(r#"direction="{direction}",broker_zone="a",client_zone="{zone}",locality="{locality}""#);
        format!("lockgate_zone_bytes_total{{{labels}}} {}", batches * batch().len())
    });
    assert_eq!(series(&broker), expected);
}

#[tokio::test]
async fn broker_without_zone_has_no_series() {
    let broker = broker_in(None).await;
    produce_from(&broker, "10.0.1.5").await;
    fetch_from(&broker, "10.0.1.5", "a").await;
    assert_eq!(series(&broker), [""; 0]);
}

#[tokio::test]
async fn zone_is_escaped_in_labels() {
    let series = series(&broker_in(Some("a\"b")).await);
    assert!(series[0].contains(r#"broker_zone="a\"b""#), "{series:?}");
}

#[tokio::test]
async fn partition_keeps_its_rack_while_it_has_no_leader() {
    let broker = broker_in(None).await;
    let membership = &broker.services.cluster.membership;
    let mut next = (*view()).clone();
    next.shards.remove(&2);
    let released = Arc::new(next.clone());
    // Broker 1 would be the second of the remaining ones.
    let lost = next.brokers.remove(&2).expect("a broker");
    next.brokers.insert(0, lockgate_cluster_state::BrokerView { address: "new:1".into(), zone: "c".into(), ..lost });
    for (views, leader) in [(vec![], 2), (vec![released], -1), (vec![view(), Arc::new(next)], -1)] {
        for view in views {
            membership.update(Some(1), view);
        }
        let metadata = broker.request(12, MetadataRequest::default().with_topics(None)).await;
        let partition = &metadata.topics[0].partitions[1];
        let replicas = metadata.brokers.iter().filter(|node| partition.replica_nodes.contains(&node.node_id));
        let racks: Vec<_> = replicas.map(|node| node.rack.as_deref()).collect();
        assert_eq!((partition.leader_id.0, racks), (leader, vec![Some("b")]));
        let request = DescribeTopicPartitionsRequest::default().with_response_partition_limit(100);
        assert_eq!(broker.request(0, request).await.topics[0].partitions[1].replica_nodes, partition.replica_nodes);
    }
}
