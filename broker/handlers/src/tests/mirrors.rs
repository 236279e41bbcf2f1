//! The switch to formats 7 and 8, and what clients may do with mirrored topics.

use std::convert::Infallible;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use lockgate_catalog::CatalogRecord;
use lockgate_catalog::mirrors::{Mirror, MirrorOutcome, TopicMirror, TopicMirrorState};
use lockgate_cluster_state::Feature;
use lockgate_services::configs;
use lockgate_services::mirrors::{add_mirrored_partitions, create_mirrored_topics};
use lockgate_services::topics::NewTopic;

use super::moves::set_view;
use super::test_broker::TestBroker;

#[tokio::test(start_paused = true)]
async fn format_7_is_requested_at_its_first_use_and_needs_all_brokers() {
    let broker = TestBroker::new().await;
    let cluster = &broker.services.cluster;
    let state = || {
        (
            cluster.catalog.image().requested_features.contains(&Feature::Mirrors),
            cluster.catalog.image().has_format(Feature::Mirrors),
        )
    };
    let refused = cluster.require_feature(Feature::Mirrors).await.expect_err("a broker does not want the feature");
    assert!(refused.reason.contains("finish the upgrade"), "{}", refused.reason);
    assert_eq!(state(), (false, false));

    let activate = async {
        cluster.catalog.watch().wait_for(|_| state().0).await.expect("a catalog");
        set_view(&broker, |view| view.features = [Feature::Mirrors].into_iter().collect());
    };
    assert_eq!(tokio::join!(cluster.require_feature(Feature::Mirrors), activate).0, Ok(()));
    assert_eq!(state(), (false, true));
}

#[tokio::test(start_paused = true)]
async fn format_8_needs_its_own_feature_on_all_brokers() {
    let broker = TestBroker::new().await;
    let cluster = &broker.services.cluster;
    let state = || {
        (
            cluster.catalog.image().requested_features.contains(&Feature::ShareGroups),
            cluster.catalog.image().has_format(Feature::ShareGroups),
        )
    };
    set_view(&broker, |view| view.features = [Feature::Mirrors].into_iter().collect());
    let refused = cluster.require_feature(Feature::ShareGroups).await.expect_err("a broker does not want the feature");
    assert_eq!((refused.code, state()), (ResponseError::UnsupportedVersion, (false, false)));
    assert!(refused.reason.starts_with("share groups need a release with format 8"), "{}", refused.reason);

    let activate = async {
        cluster.catalog.watch().wait_for(|_| state().0).await.expect("a catalog");
        set_view(&broker, |view| view.features = [Feature::ShareGroups].into_iter().collect());
    };
    let (first, second, ()) = tokio::join!(
        cluster.require_feature(Feature::ShareGroups),
        cluster.require_feature(Feature::ShareGroups),
        activate
    );
    assert_eq!((first, second, state()), (Ok(()), Ok(()), (false, true)));
}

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
    let store =
        |record: CatalogRecord| services.change_topics(move |_| Ok::<_, Infallible>((vec![record.clone()], ())));
    let create = || {
        let topic =
            NewTopic { name: "orders".to_owned(), partitions: 1, replication_factor: 1, configs: <_>::default() };
        create_mirrored_topics(services, vec![(topic, TopicMirror::new(&mirror, "orders", None))], false)
    };
    assert!(create().await[0].is_err(), "the mirror does not exist");
    store(mirror.clone().into_record()).await.expect("a mirror");
    create().await.remove(0).expect("a topic");
    add_mirrored_partitions(services, "old", "orders", 2, false).await.expect("a second partition");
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
