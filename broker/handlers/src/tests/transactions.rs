//! Transactions with coordinators and partitions at this broker and at peers.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::*;
use lockgate_catalog::{CatalogRecord, Topic, TopicName as Name};
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_coordinator::CoordinatorKind;
use lockgate_coordinator::txn::{
    MarkerOutcome, MarkerRequest, MarkerWriter, TransactionPartitions, VerifyPartitionsRequest,
};
use lockgate_log::EndMarker;
use lockgate_services::transactions::ClusterMarkerWriter;

use super::coordinators::{broker_with_state_topics, names_by_shard};
use super::test_broker::{PeerRequest, TestBroker};

/// The broker has the topic `t`. Its partition 0 belongs to this broker, partition 1 to broker 2, and partition 2 has no leader.
async fn broker_with_topic() -> TestBroker {
    let broker = broker_with_state_topics().await;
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
    broker
}

fn marker(producer_epoch: i16) -> EndMarker {
    EndMarker { producer_id: 7, producer_epoch, coordinator_epoch: 3, commit: true, attempt: 0, decided_ms: None }
}

#[tokio::test]
async fn markers_are_written_by_partition_leaders() {
    let broker = broker_with_topic().await;
    let markers = ClusterMarkerWriter::new(broker.services.local_marker_writer());
    assert!(!markers.write("t", 0, marker(3)).await, "not open yet");
    broker.open_partition("t", 0).await;
    assert!(markers.write("t", 0, marker(3)).await);
    assert!(markers.write("t", 0, marker(2)).await, "an old epoch");
    assert!(!markers.write("t", 2, marker(3)).await, "no leader");
    assert!(broker.take_peer_requests().is_empty());

    for (marked, is_done) in
        [(MarkerOutcome::Retry, false), (MarkerOutcome::Written, true), (MarkerOutcome::Fenced, true)]
    {
        broker.peers.lock().marked = marked;
        assert_eq!(markers.write("t", 1, marker(3)).await, is_done);
    }
    let sent = |attempt| {
        let marker = EndMarker { attempt, ..marker(3) };
        PeerRequest::Marker("broker-2:9999".into(), MarkerRequest { topic: "t".into(), partition: 1, marker })
    };
    assert_eq!(broker.take_peer_requests(), [sent(1), sent(2), sent(3)]);
}

#[tokio::test]
async fn missing_partition_counts_as_deleted_only_with_catalog_lease() {
    let broker = broker_with_topic().await;
    let markers = ClusterMarkerWriter::new(broker.services.local_marker_writer());
    for (topic, index) in [("gone", 0), ("t", 3), ("t", -1)] {
        broker.leased_shards.lock().remove(&0);
        assert!(!markers.write(topic, index, marker(3)).await, "{topic}-{index}");
        broker.leased_shards.lock().insert(0);
        assert!(markers.write(topic, index, marker(3)).await, "{topic}-{index}");
        let marker_request = MarkerRequest { topic: topic.into(), partition: index, marker: marker(3) };
        assert_eq!(
            broker.services.local_marker_writer().write_for_peer(marker_request).await,
            MarkerOutcome::Retry,
            "the coordinator decides"
        );
    }
    assert!(broker.take_peer_requests().is_empty());
}

#[tokio::test]
async fn markers_of_peers_are_written_by_this_broker() {
    let broker = broker_with_topic().await;
    let write = async |topic: &str, partition, marker| {
        broker
            .services
            .local_marker_writer()
            .write_for_peer(MarkerRequest { topic: topic.into(), partition, marker })
            .await
    };
    assert_eq!(write("t", 0, marker(3)).await, MarkerOutcome::Retry, "not open yet");
    broker.open_partition("t", 0).await;
    assert_eq!(write("t", 0, EndMarker { attempt: 5, ..marker(3) }).await, MarkerOutcome::Written);
    assert_eq!(write("t", 0, EndMarker { attempt: 4, ..marker(3) }).await, MarkerOutcome::Retry, "late");
    assert_eq!(write("t", 0, marker(2)).await, MarkerOutcome::Fenced);
    assert_eq!(write("t", 0, EndMarker { coordinator_epoch: 2, ..marker(3) }).await, MarkerOutcome::Fenced);
    assert_eq!(write("t", 1, marker(3)).await, MarkerOutcome::Retry, "broker 2 leads it");
    assert_eq!(
        write(CoordinatorKind::Group.topic().name, 0, marker(3)).await,
        MarkerOutcome::Retry,
        "its groups are not loaded"
    );
    assert_eq!(write(CoordinatorKind::Group.topic().name, -1, marker(3)).await, MarkerOutcome::Retry);
}

#[tokio::test]
async fn verification_asks_coordinator_at_this_broker_or_peer() {
    let broker = broker_with_topic().await;
    let ([own, peers, without_leader], first) = names_by_shard(&broker, CoordinatorKind::Transaction.topic().name);
    broker.open_partition(CoordinatorKind::Transaction.topic().name, first).await;
    let partitions: TransactionPartitions = [("t".into(), [0].into())].into();
    let verification = |id: &str| VerifyPartitionsRequest {
        id: id.into(),
        producer: (7, 3),
        partitions: partitions.clone(),
        add: true,
    };
    let ask = async |id: &str| {
        broker.services.transaction_checks().verify(verification(id), &ConfirmedLeases::NONE, || Ok(())).await
    };
    let loading = Err(ResponseError::CoordinatorLoadInProgress);
    assert_eq!(ask(&own).await, loading);
    assert_eq!(ask(&without_leader).await, Err(ResponseError::CoordinatorNotAvailable));
    assert!(broker.take_peer_requests().is_empty());
    for answer in [Ok(partitions.clone()), Err(ResponseError::ProducerFenced)] {
        broker.peers.lock().missing = answer.clone();
        assert_eq!(ask(&peers).await, answer.map(|missing| ((), missing)));
    }
    let sent = PeerRequest::Verify("broker-2:9999".into(), verification(&peers));
    assert_eq!(broker.take_peer_requests(), [sent.clone(), sent]);

    // A guard that changes meanwhile causes another request.
    broker.peers.lock().missing = Ok(TransactionPartitions::new());
    let count = std::cell::Cell::new(0);
    let changing = |changes: u32| {
        count.set(0);
        let count = &count;
        let guard = move || {
            count.set(count.get() + 1);
            Ok(count.get().min(changes))
        };
        broker.services.transaction_checks().verify(verification(&peers), &ConfirmedLeases::NONE, guard)
    };
    assert_eq!(changing(2).await, Ok((2, TransactionPartitions::new())));
    assert_eq!(broker.take_peer_requests().len(), 2);
    assert_eq!(changing(99).await, Err(ResponseError::ConcurrentTransactions));

    // Questions of peers.
    let answer = async |id: &str| broker.services.transaction_checks().verify_for_peer(verification(id)).await;
    assert_eq!(answer(&own).await, Err(ResponseError::CoordinatorLoadInProgress));
    assert_eq!(answer(&peers).await, Err(ResponseError::NotCoordinator));
    let unknown = VerifyPartitionsRequest { partitions: [("new".into(), [0].into())].into(), ..verification(&own) };
    assert_eq!(
        broker.services.transaction_checks().verify_for_peer(unknown).await,
        loading.map(|((), missing): ((), _)| missing)
    );
}

#[tokio::test]
async fn describe_transactions_and_producers_refuse_peers_state() {
    let broker = broker_with_topic().await;
    let ([own, other, _], _) = names_by_shard(&broker, CoordinatorKind::Transaction.topic().name);
    let wrong = ResponseError::NotCoordinator.code();
    let ids = [&own, &other].map(|id| TransactionalId(id.clone()));
    let described =
        broker.request(0, DescribeTransactionsRequest::default().with_transactional_ids(ids.to_vec())).await;
    let codes: Vec<_> = described.transaction_states.iter().map(|state| state.error_code).collect();
    assert_eq!(codes, [ResponseError::CoordinatorLoadInProgress.code(), wrong]);

    let topic = describe_producers_request::TopicRequest::default().with_name(TopicName("t".to_owned().into()));
    let request = DescribeProducersRequest::default().with_topics(vec![topic.with_partition_indexes(vec![0, 1, 3])]);
    broker.open_partition("t", 0).await;
    let codes = async || {
        let described = broker.request(0, request.clone()).await;
        described.topics[0].partitions.iter().map(|partition| partition.error_code).collect::<Vec<_>>()
    };
    let not_leader = ResponseError::NotLeaderOrFollower.code();
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    assert_eq!(codes().await, [0, not_leader, unknown]);
    broker.leased_shards.lock().clear();
    assert_eq!(codes().await, [not_leader, not_leader, unknown]);
}
