//! Deletions with a grace period in a cluster.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::DescribeClusterRequest;
use lockgate_catalog::mirrors::{TopicMirror, TopicMirrorState};
use lockgate_catalog::record::RetentionPause;
use lockgate_catalog::retained::TopicDeletion;
use lockgate_catalog::{CatalogRecord, Restored, Topic, TopicName};
use lockgate_common::clock::ManualClock;
use lockgate_common::limits::PARTITIONS_PER_BROKER;
use lockgate_config::Config;
use lockgate_extensions::DELETED_TOPICS_TAG;
use lockgate_services::deleted_topics::purge_deleted_topics;
use lockgate_services::topics::{CreationMode, NewTopic, TopicError, delete_topics};
use serde_json::{Value, json};
use uuid::Uuid;

use super::test_broker::TestBroker;

const ID: Uuid = Uuid::from_u128(1);
const PRINTED_ID: &str = "AAAAAAAAAAAAAAAAAAAAAQ";

fn topic() -> Topic {
    let name = TopicName::parse("orders").expect("a name");
    let configs = Default::default();
    Topic { id: ID, name, partitions: 1, replication_factor: 1, configs, shards: vec![2], holder: None, mirror: None }
}

async fn broker_with(records: Vec<CatalogRecord>) -> TestBroker {
    let broker = TestBroker::with_config(Config { topic_deletion_grace_ms: 1_000, ..Config::default() }).await;
    broker.services.cluster.catalog.change(|_| Ok::<_, Infallible>((records.clone(), ()))).await.expect("changed");
    broker
}

async fn delete(broker: &TestBroker) -> Result<(), TopicError> {
    let mut results = delete_topics(&broker.services, &[ID], &broker.context(6, "clients").session).await;
    results.remove(&ID).expect("each topic has a result")
}

/// The error's message, or an empty text.
async fn request(broker: &TestBroker, field: Value) -> String {
    let field = field.to_string().into();
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(DELETED_TOPICS_TAG, field);
    broker.request(1, request).await.error_message.unwrap_or_default().to_string()
}

#[tokio::test]
async fn topic_of_a_stopped_mirror_comes_back_as_an_ordinary_one() {
    let state = TopicMirrorState::Stopped { reason: "its source was truncated".to_owned() };
    let stopped = Topic { mirror: Some(Box::new(TopicMirror { state, ..Default::default() })), ..topic() };
    let broker = broker_with(vec![CatalogRecord::Topic(stopped)]).await;
    delete(&broker).await.expect("deleted");
    assert_eq!(request(&broker, json!({"restore": {"id": PRINTED_ID}})).await, "");
    assert_eq!(**broker.services.cluster.catalog.image().topic("orders").expect("restored"), topic());
}

#[tokio::test]
async fn partitions_count_for_the_limit_until_they_are_purged() {
    let large = Topic { partitions: 2 * PARTITIONS_PER_BROKER as i32, holder: Some("User:root".into()), ..topic() };
    let broker = broker_with(vec![CatalogRecord::Topic(large)]).await;
    let new = NewTopic { name: "new".to_owned(), partitions: 1, replication_factor: 1, configs: Default::default() };
    let create = async || {
        broker
            .services
            .topic_creation()
            .create(&lockgate_auth::Session::internal("root", "clients"), vec![new.clone()], CreationMode::ValidateOnly)
            .await
            .remove(0)
    };
    delete(&broker).await.expect("deleted");
    let error = create().await.expect_err("the limit is reached").to_string();
    assert!(error.contains("deleted topics count until they are purged"), "{error}");
    assert_eq!(request(&broker, json!({"purge": {"id": PRINTED_ID}})).await, "");
    create().await.expect("there is room");
}

#[tokio::test]
async fn invalid_requests_change_nothing() {
    let broker = broker_with(vec![CatalogRecord::Topic(topic())]).await;
    let error = request(&broker, json!({"purge": {"id": PRINTED_ID}})).await;
    assert!(error.contains("is not deleted"), "{error}");
    delete(&broker).await.expect("deleted");
    for (field, sentence) in [
        (json!("undo"), "not a valid request"),
        (json!({"purge": {"id": "orders"}}), "invalid topic id"),
        (json!({"purge": {"id": "AAAAAAAAAAAAAAAAAAAAAg"}}), "no deleted topic has the id"),
        (json!({"restore": {"id": PRINTED_ID, "name": "a b"}}), "may hold only"),
        (json!({"restore": {"id": PRINTED_ID, "name": "__consumer_offsets"}}), "is reserved"),
    ] {
        let error = request(&broker, field).await;
        assert!(error.contains(sentence), "{error}");
    }
    assert!(broker.services.cluster.catalog.image().retained.contains_key(&ID));
}

#[tokio::test(start_paused = true)]
async fn restored_cluster_purges_nothing_until_its_pause_ends() {
    let deletion = TopicDeletion { deleted_ms: 0, deleted_by: "User:alice".to_owned(), purge_ms: 1_000 };
    let retention_pause = RetentionPause::Until(3_000);
    let restored = Restored { point: String::new(), at_ms: 0, producer_ids_below: 0, retention_pause };
    let records = vec![CatalogRecord::TopicRetained { topic: topic(), deletion }, CatalogRecord::Restored(restored)];
    let broker = broker_with(records).await;
    let clock = Arc::new(ManualClock::at(2_000));
    tokio::spawn(purge_deleted_topics(broker.services.clone(), clock.clone()));

    for is_kept in [true, false] {
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(broker.services.cluster.catalog.image().retained.contains_key(&ID), is_kept);
        clock.advance(1_000);
    }
}
