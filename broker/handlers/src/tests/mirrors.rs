//! What clients may do with mirrored topics.

use std::convert::Infallible;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use lockgate_catalog::CatalogRecord;
use lockgate_catalog::mirrors::{Mirror, MirrorOutcome, TopicMirror, TopicMirrorState};
use lockgate_services::configs;
use lockgate_services::mirrors::{add_mirrored_partitions, create_mirrored_topics};
use lockgate_services::topics::NewTopic;

use super::test_broker::TestBroker;

fn orders() -> TopicName {
    TopicName(StrBytes::from_static_str("orders"))
}

/// Whether a new partition, a new config and a transaction are refused because of the mirror.
async fn refusals(broker: &TestBroker) -> [bool; 3] {
    let more = CreatePartitionsTopic::default().with_name(orders()).with_count(9).with_assignments(None);
    let grown = broker.request(3, CreatePartitionsRequest::default().with_topics(vec![more])).await;
    let config = AlterableConfig::default().with_name("retention.ms".into()).with_value(Some("5".into()));
    let resource = AlterConfigsResource::default().with_resource_type(configs::TOPIC).with_resource_name(orders().0);
    let alter = AlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])]);
    let altered = broker.request(2, alter).await;
    let topic = AddPartitionsToTxnTopic::default().with_name(orders()).with_partitions(vec![0]);
    let added = broker.request(3, AddPartitionsToTxnRequest::default().with_v3_and_below_topics(vec![topic])).await;
    let added = added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code;
    [grown.results[0].error_code, altered.responses[0].error_code, added]
        .map(|code| code == ResponseError::PolicyViolation.code())
}

#[tokio::test(start_paused = true)]
async fn only_the_mirror_changes_its_topic_until_that_has_ended() {
    let broker = TestBroker::new().await;
    let services = &broker.services;
    let mirror = Mirror { name: "old".to_owned(), ..Mirror::default() };
    let store = |record: CatalogRecord| {
        services.mirrored_topics().change(move |_| Ok::<_, Infallible>((vec![record.clone()], ())))
    };
    let create = || {
        let topic =
            NewTopic { name: "orders".to_owned(), partitions: 1, replication_factor: 1, configs: <_>::default() };
        create_mirrored_topics(services, vec![(topic, TopicMirror::new(&mirror, "orders", None))], false)
    };
    assert!(create().await[0].is_err(), "the mirror does not exist");
    store(mirror.clone().into_record()).await.expect("a mirror");
    create().await.remove(0).expect("a topic");
    let partition_count = 2;
    let validate_only = false;
    add_mirrored_partitions(services, "old", "orders", partition_count, validate_only)
        .await
        .expect("a second partition");
    assert_eq!(refusals(&broker).await, [true; 3]);
    let delete = || broker.request(5, DeleteTopicsRequest::default().with_topic_names(vec![orders()]));
    let refused = delete().await.responses.remove(0);
    assert!(refused.error_message.is_some_and(|message| message.contains("mirror 'old'")));

    let topic = services.cluster.catalog.image().topic("orders").expect("a topic").clone();
    let ended = TopicMirrorState::Ended { outcome: MirrorOutcome::Promoted, ends: vec![0, 0], at_ms: 0 };
    store(CatalogRecord::Topic(topic.with_mirror_state(ended))).await.expect("a promoted topic");
    assert_eq!(refusals(&broker).await, [false; 3]);

    let topic = services.cluster.catalog.image().topic("orders").expect("a topic").clone();
    let stopped = TopicMirrorState::Stopped { reason: String::new() };
    store(CatalogRecord::Topic(topic.with_mirror_state(stopped))).await.expect("a stopped topic");
    assert_eq!(delete().await.responses[0].error_code, 0);
}
