//! Coordinators of groups and transactions at this broker and at peers.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{Principal, Session, authorize};
use lockgate_coordinator::CoordinatorKind;
use lockgate_coordinator::runtime::partition_for;

use super::test_broker::TestBroker;

const PARTITIONS: i32 = 12;

/// A name with its state in each of the shards 1, 2 and 3, and the partition of the first.
pub(super) fn names_by_shard(broker: &TestBroker, topic: &str) -> ([StrBytes; 3], i32) {
    let image = broker.services.cluster.catalog.image();
    let topic = image.topic(topic).expect("an internal topic");
    let in_shard = |shard| {
        let names = (0..).map(|number| format!("name-{number}"));
        let mut found = names.filter(|name| topic.shard(partition_for(name, PARTITIONS)) == Some(shard));
        StrBytes::from_string(found.next().expect("a name in this shard"))
    };
    let names = [1, 2, 3].map(in_shard);
    let first = partition_for(&names[0], PARTITIONS);
    (names, first)
}

pub(super) async fn broker_with_state_topics() -> TestBroker {
    let broker = TestBroker::new().await;
    let services = &broker.services;
    for topic in CoordinatorKind::ALL.iter().map(|kind| kind.topic()) {
        let in_cluster = true;
        let ensure = || topic.ensure(&services.cluster.catalog, &services.cluster.logs, in_cluster, PARTITIONS);
        let (created, found) = tokio::join!(ensure(), ensure());
        assert_eq!(created.expect("a topic").id, found.expect("the same topic").id);
    }
    broker
}

#[tokio::test]
async fn find_coordinator_returns_leader_of_state_partition() {
    let broker = broker_with_state_topics().await;
    let image = broker.services.cluster.catalog.image();
    assert_eq!(
        image.topic(CoordinatorKind::Group.topic().name).map(|topic| topic.shards[..4].to_vec()),
        Some(vec![1, 2, 3, 1])
    );
    let unavailable = ResponseError::CoordinatorNotAvailable.code();
    for (kind, topic) in [(0, "__consumer_offsets"), (1, "__transaction_state")] {
        let (names, first) = names_by_shard(&broker, topic);
        let find = async || {
            let request = FindCoordinatorRequest::default().with_key_type(kind);
            let found = broker.request(4, request.with_coordinator_keys(names.to_vec())).await;
            let actual = found.coordinators.iter().map(|item| (item.node_id.0, item.port, item.error_code));
            actual.collect::<Vec<_>>()
        };
        let none = (-1, -1, unavailable);
        assert_eq!(find().await, [none, (2, 9092, 0), none], "this broker has not opened its partition yet");
        broker.open_partition(topic, first).await;
        assert_eq!(find().await, [(1, 9092, 0), (2, 9092, 0), none]);
    }
}

#[tokio::test]
async fn coordinator_requests_without_lease_are_refused() {
    let broker = broker_with_state_topics().await;
    let ([own, other, _], _) = names_by_shard(&broker, CoordinatorKind::Group.topic().name);
    let heartbeat = async |group: &StrBytes| {
        let request = HeartbeatRequest::default().with_group_id(GroupId(group.clone()));
        broker.request(4, request.with_member_id(StrBytes::from_static_str("m"))).await.error_code
    };
    let wrong = ResponseError::NotCoordinator.code();
    assert_eq!(heartbeat(&other).await, wrong);
    assert_ne!(heartbeat(&own).await, wrong);
    broker.leased_shards.lock().clear();
    assert_eq!(heartbeat(&own).await, wrong, "without a lease");

    let ([own, other, _], _) = names_by_shard(&broker, CoordinatorKind::Transaction.topic().name);
    let init = async |id: &StrBytes| {
        let request = InitProducerIdRequest::default().with_transactional_id(Some(TransactionalId(id.clone())));
        let request = request.with_producer_id(ProducerId(-1)).with_producer_epoch(-1);
        broker.request(4, request.with_transaction_timeout_ms(1_000)).await.error_code
    };
    assert_eq!((init(&own).await, init(&other).await), (wrong, wrong));
    broker.leased_shards.lock().insert(1);
    assert_eq!(init(&own).await, ResponseError::CoordinatorLoadInProgress.code());
}

/// The guard in `lockgate_auth` has its own match on key types, and lets unknown ones pass.
#[tokio::test]
async fn find_coordinator_is_authorized_for_every_kind() {
    let broker = TestBroker::new().await;
    let root = broker.context(3, "clients").session;
    let guest = Arc::new(Session { principal: Principal::parse("User:guest"), ..Session::clone(&root) });
    for kind in CoordinatorKind::ALL {
        let request = FindCoordinatorRequest::default().with_key_type(kind.key_type());
        let request = request.with_key(StrBytes::from_static_str("name"));
        assert!(authorize(request.clone(), broker.services.access(&root)).is_ok(), "{kind:?}");
        assert!(authorize(request, broker.services.access(&guest)).is_err(), "{kind:?} needs no ACL");
    }
}
