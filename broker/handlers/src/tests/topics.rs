//! Topics of a cluster, and the leaders in Metadata.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{Principal, Session, authorize};
use lockgate_catalog::CatalogRecord;
use lockgate_catalog::acl::{AclBinding, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};
use lockgate_log::LogError;
use lockgate_log::store::PartitionId;
use tokio::time::Instant;

use super::test_broker::TestBroker;
use crate::RequestHandler;

fn name(text: &'static str) -> TopicName {
    TopicName(StrBytes::from_static_str(text))
}

pub(super) async fn create_topic(broker: &TestBroker, topic: &'static str, partitions: i32) {
    let topic = CreatableTopic::default().with_name(name(topic)).with_num_partitions(partitions);
    let request = CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(3)]);
    let response = broker.request(7, request).await;
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
}

fn shards(broker: &TestBroker, topic: &str) -> Vec<u32> {
    broker.services.cluster.catalog.image().topic(topic).map(|topic| topic.shards.clone()).unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn topics_in_cluster_change_catalog_and_leave_partitions_to_owners() {
    let broker = TestBroker::new().await;
    let started = Instant::now();
    create_topic(&broker, "orders", 4).await;
    assert_eq!(shards(&broker, "orders"), [1, 2, 3, 1]);
    let waited = started.elapsed();
    assert!((Duration::from_secs(3)..Duration::from_secs(4)).contains(&waited), "waited {waited:?} for shard 1");
    let id = broker.services.cluster.catalog.image().topic("orders").expect("a topic").id;
    let partition = |index| broker.services.cluster.logs.get(PartitionId { topic: id, index });
    assert!((0..4).all(|index| matches!(partition(index), Err(LogError::UnknownPartition))));

    create_topic(&broker, "payments", 1).await;
    assert_eq!(shards(&broker, "payments"), [2], "the shard with the fewest partitions");
    let grow = CreatePartitionsTopic::default().with_name(name("orders")).with_count(6).with_assignments(None);
    let grown = broker.request(3, CreatePartitionsRequest::default().with_topics(vec![grow])).await;
    assert_eq!(grown.results[0].error_code, 0);
    assert_eq!(shards(&broker, "orders"), [1, 2, 3, 1, 3, 2]);

    broker.open_partition("orders", 0).await;
    let deletion = DeleteTopicState::default().with_name(Some(name("orders")));
    let deleted = broker.request(6, DeleteTopicsRequest::default().with_topics(vec![deletion])).await;
    assert_eq!(deleted.responses[0].error_code, 0);
    assert!(broker.services.cluster.catalog.image().topic("orders").is_none());
    assert!(partition(0).is_ok(), "its owner deletes it");
}

#[tokio::test(start_paused = true)]
async fn manual_assignment_with_unknown_broker_is_refused() {
    let broker = TestBroker::new().await;
    let topic = |brokers: &[i32]| {
        let brokers = brokers.iter().map(|id| BrokerId(*id)).collect();
        let assignment = CreatableReplicaAssignment::default().with_partition_index(0).with_broker_ids(brokers);
        let topic = CreatableTopic::default().with_name(name("assigned")).with_assignments(vec![assignment]);
        CreateTopicsRequest::default().with_topics(vec![topic.with_num_partitions(-1).with_replication_factor(-1)])
    };
    let refused = broker.request(7, topic(&[1, 4])).await;
    assert_eq!(refused.topics[0].error_code, ResponseError::InvalidReplicaAssignment.code());
    let created = broker.request(7, topic(&[3, 2])).await;
    assert_eq!((created.topics[0].error_code, created.topics[0].replication_factor), (0, 2));
}

#[tokio::test]
async fn metadata_and_descriptions_have_brokers_and_leaders() {
    let broker = TestBroker::new().await;
    tokio::join!(create_topic(&broker, "orders", 4), async {
        while broker.services.cluster.catalog.image().topic("orders").is_none() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        broker.open_partition("orders", 0).await;
        broker.open_partition("orders", 3).await;
    });
    let topic = MetadataRequestTopic::default().with_name(Some(name("orders")));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    let metadata = broker.request(12, request).await;
    let brokers: Vec<_> =
        metadata.brokers.iter().map(|item| (item.node_id.0, item.port, item.rack.as_deref())).collect();
    assert_eq!(brokers, [(1, 9092, Some("a")), (2, 9092, Some("b")), (3, 9092, None)]);
    assert_eq!(metadata.controller_id, BrokerId(2));
    let own =
        broker.services.cluster.partition(broker.services.cluster.catalog.image().topic("orders").expect("a topic"), 0);
    let epoch = own.expect("open").leader_epoch();
    let partitions = &metadata.topics[0].partitions;
    let leader = |at: usize| (partitions[at].leader_id.0, partitions[at].leader_epoch, partitions[at].error_code);
    let none = ResponseError::LeaderNotAvailable.code();
    assert_eq!([0, 1, 2, 3].map(leader), [(1, epoch, 0), (2, 7, 0), (-1, -1, none), (1, epoch, 0)]);
    let replicas = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
    assert_eq!((replicas(&partitions[1].replica_nodes), replicas(&partitions[1].isr_nodes)), (vec![2], vec![2]));
    assert_eq!((replicas(&partitions[2].replica_nodes), replicas(&partitions[2].isr_nodes)), (vec![3], vec![]));

    let described =
        broker.request(0, DescribeTopicPartitionsRequest::default().with_response_partition_limit(100)).await;
    let described: Vec<_> =
        described.topics[0].partitions.iter().map(|item| (item.leader_id.0, item.leader_epoch)).collect();
    assert_eq!(described, [(1, epoch), (2, 7), (-1, -1), (1, epoch)]);
    let cluster = broker.request(1, DescribeClusterRequest::default().with_endpoint_type(1)).await;
    let brokers: Vec<_> = cluster.brokers.iter().map(|item| (item.broker_id.0, item.rack.as_deref())).collect();
    assert_eq!((brokers, cluster.controller_id.0), (vec![(1, Some("a")), (2, Some("b")), (3, None)], 2));
}

#[tokio::test]
async fn partition_reassignments_need_describe_on_cluster_and_are_empty() {
    let broker = TestBroker::new().await;
    let mut context = broker.context(0, "clients");
    context.session = Arc::new(Session { principal: Principal::user("guest"), ..(*context.session).clone() });
    let topic =
        ListPartitionReassignmentsTopics::default().with_name(name("nothing")).with_partition_indexes(vec![0, 9]);
    let request = ListPartitionReassignmentsRequest::default().with_topics(Some(vec![topic]));

    let Err((refusal, refused)) = authorize(request.clone(), broker.services.access(&context.session)) else {
        panic!("allowed without an ACL")
    };
    let response = ListPartitionReassignmentsRequest::refuse(refusal, &refused, &context);
    assert_eq!(response.error_code, ResponseError::ClusterAuthorizationFailed.code());
    let indexes: Vec<_> = response.topics[0].partitions.iter().map(|item| item.partition_index).collect();
    assert_eq!((&response.topics[0].name, indexes), (&name("nothing"), vec![0, 9]));

    let acl = CatalogRecord::Acl(AclBinding {
        resource_type: ResourceType::Cluster,
        pattern_type: PatternType::Literal,
        resource_name: CLUSTER_NAME.to_owned(),
        principal: "User:guest".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Describe,
        permission: Permission::Allow,
    });
    let changed = broker.services.cluster.catalog.change::<_, ()>(|_| Ok((vec![acl.clone()], ())));
    changed.await.expect("changed");
    let Ok(allowed) = authorize(request, broker.services.access(&context.session)) else {
        panic!("refused with Describe on the cluster")
    };
    let response = ListPartitionReassignmentsRequest::handle(&broker.services, &context, allowed).await;
    assert_eq!(response, ListPartitionReassignmentsResponse::default().with_error_message(None));
}
