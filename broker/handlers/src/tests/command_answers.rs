//! The memory that Lockgate's own commands reserve for their answers.

use std::convert::Infallible;

use kafka_protocol::messages::DescribeClusterRequest;
use lockgate_auth::authorize;
use lockgate_catalog::CatalogRecord;
use lockgate_catalog::namespaces::StoredNamespace;
use lockgate_catalog::share_config::DEAD_LETTER_TOPIC;
use lockgate_extensions::{DEAD_LETTER_CHECK_TAG, IDENTITY_TAG, LOCKGATE_TAG, NAMESPACE_TAG};
use serde_json::{Value, json};

use super::test_broker::TestBroker;
use crate::RequestHandler;
use crate::limits::UNRESERVED_ANSWER_BYTES;

const VERSION: i16 = 0;

struct AnswerBytes {
    reserved: usize,
    sent: usize,
}

async fn store(broker: &TestBroker, records: Vec<CatalogRecord>) {
    broker.services.cluster.catalog.change(|_| Ok::<_, Infallible>((records.clone(), ()))).await.expect("stored");
}

async fn answer_bytes(broker: &TestBroker, tag: i32, command: Value) -> AnswerBytes {
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(tag, command.to_string().into());
    let context = broker.context(VERSION, "clients");
    let Ok(request) = authorize(request, broker.services.access(&context.session)) else { panic!("refused") };

    let reserved = DescribeClusterRequest::answer_bytes(&broker.services, &context, &request);
    let response = DescribeClusterRequest::handle(&broker.services, &context, request).await;
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    AnswerBytes { reserved, sent: response.unknown_tagged_fields[&LOCKGATE_TAG].len() }
}

#[tokio::test]
async fn list_of_large_namespaces_reserves_its_answer() {
    let broker = TestBroker::new().await;
    let owners: Vec<_> = (0..1_000).map(|number| format!("User:owner-{number}")).collect();
    let mut records = Vec::new();
    for number in 0..50 {
        let spec =
            serde_json::from_value(json!({"prefix": format!("team-{number}."), "owners": owners})).expect("valid");
        let namespace = StoredNamespace { spec, dead_letter_prefix: None, owners_may_purge: false };
        records.push(CatalogRecord::Namespace(Box::new(namespace)));
    }
    store(&broker, records).await;

    let list = json!({"list": {"prefix": null, "with_violations": false}});
    let AnswerBytes { reserved, sent } = answer_bytes(&broker, NAMESPACE_TAG, list).await;
    assert!(UNRESERVED_ANSWER_BYTES < sent && sent <= reserved, "{sent} bytes are sent, and {reserved} reserved");
    assert_eq!(answer_bytes(&broker, IDENTITY_TAG, json!({})).await.reserved, 0, "other commands do not wait");
}

#[tokio::test]
async fn warnings_about_many_groups_reserve_their_answer() {
    let broker = TestBroker::new().await;
    let records = (0..5_000).map(|number| CatalogRecord::GroupConfig {
        group: format!("workers-{number}"),
        name: DEAD_LETTER_TOPIC.to_owned(),
        value: Some("dlq.missing".to_owned()),
    });
    store(&broker, records.collect()).await;

    let check = json!({"brokers": {"configs": {"errors.deadletterqueue.auto.create.topics.enable": "false"}}});
    let AnswerBytes { reserved, sent } = answer_bytes(&broker, DEAD_LETTER_CHECK_TAG, check).await;
    assert!(reserved > UNRESERVED_ANSWER_BYTES && sent <= reserved, "{sent} bytes are sent, and {reserved} reserved");
}
