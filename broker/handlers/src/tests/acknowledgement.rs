//! The topic config `acknowledge`: when it is accepted, how it is described, and what it selects.

use std::path::PathBuf;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use lockgate_config::Acknowledgement::{self, Bucket, Journal};
use lockgate_config::Config;
use lockgate_services::acknowledgement::is_journaled;
use lockgate_services::configs::TOPIC;
use lockgate_services::topics::{CreationMode, NewTopic};

use super::test_broker::TestBroker;

const DEFAULT_FOLDER: Option<&str> = None;
const NO_FOLDER: Option<&str> = Some("");

/// The broker has the topic `plain`, which has no configs.
async fn broker(default: Acknowledgement, journal_folder: Option<&str>) -> TestBroker {
    let mut config = Config::default();
    config.cluster.url = Some("s3://bucket".to_owned());
    config.cluster.acknowledge = default;
    config.journal_folder = journal_folder.map(PathBuf::from);
    let broker = TestBroker::with_config(config).await;
    super::topics::create_topic(&broker, "plain", 1).await;
    broker
}

/// Creates the topic `new` with the value, and sets it for `plain`. Both have to give the same result.
async fn choose(broker: &TestBroker, value: &'static str) -> Result<(), String> {
    let configs = [("acknowledge".to_owned(), value.to_owned())].into();
    let topic = NewTopic { name: "new".to_owned(), partitions: 1, replication_factor: -1, configs };
    let created = broker
        .services
        .topic_creation()
        .create(&lockgate_auth::Session::internal("root", "clients"), vec![topic], CreationMode::ValidateOnly)
        .await
        .remove(0);
    let config = AlterableConfig::default().with_name("acknowledge".into()).with_value(Some(value.into()));
    let resource = AlterConfigsResource::default().with_resource_type(TOPIC).with_resource_name("plain".into());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])]);
    let response = broker.request(1, request).await.responses.remove(0);
    let altered = match response.error_code {
        0 => Ok(()),
        _ => Err(response.error_message.expect("a message").to_string()),
    };
    assert_eq!(created.map(drop).map_err(|error| error.to_string()), altered);
    altered
}

/// Name, value and source of the config's synonyms.
async fn synonyms(broker: &TestBroker) -> Vec<String> {
    let resource = DescribeConfigsResource::default().with_resource_type(TOPIC).with_resource_name("plain".into());
    let resource = resource.with_configuration_keys(Some(vec!["acknowledge".into()]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]).with_include_synonyms(true);
    let configs = broker.request(4, request).await.results.remove(0).configs;
    let synonyms = configs.iter().flat_map(|config| &config.synonyms);
    synonyms.map(|one| format!("{}={} {}", &*one.name, one.value.as_deref().unwrap_or(""), one.source)).collect()
}

fn has_journal(broker: &TestBroker) -> bool {
    is_journaled(&broker.services.config, broker.services.cluster.catalog.image().topic("plain").expect("a topic"))
}

#[tokio::test(start_paused = true)]
async fn topic_overrides_the_default_of_the_cluster_at_any_time() {
    for (default, folder) in [(Journal, DEFAULT_FOLDER), (Bucket, DEFAULT_FOLDER), (Bucket, Some("/disk/journal"))] {
        let broker = broker(default, folder).await;
        assert_eq!(has_journal(&broker), default == Journal);
        for value in ["bucket", "journal", "bucket"] {
            assert_eq!(choose(&broker, value).await, Ok(()));
            assert_eq!(has_journal(&broker), value == "journal");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn choice_that_would_not_take_effect_is_refused_with_what_to_do() {
    for (default, folder, value, advice) in [
        (Bucket, NO_FOLDER, "journal", "`journal_folder` is empty"),
        (Bucket, NO_FOLDER, "auto", "`journal_folder` is empty"),
        (Journal, NO_FOLDER, "journal", "`journal_folder` is empty"),
        (Journal, DEFAULT_FOLDER, "disk", "must be one of: bucket, journal"),
    ] {
        let refused = choose(&broker(default, folder).await, value).await;
        assert!(refused.as_ref().is_err_and(|message| message.contains(advice)), "{refused:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn bucket_acknowledges_without_a_journal_folder() {
    let broker = broker(Journal, NO_FOLDER).await;
    assert!(!has_journal(&broker));
    assert_eq!(choose(&broker, "bucket").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn auto_counts_as_journal() {
    let broker = broker(Bucket, DEFAULT_FOLDER).await;
    assert_eq!(choose(&broker, "auto").await, Ok(()));
    assert!(has_journal(&broker));
}

#[tokio::test(start_paused = true)]
async fn default_is_described_as_the_setting_of_the_cluster() {
    let broker = broker(Journal, DEFAULT_FOLDER).await;
    let defaults = ["cluster.acknowledge=journal 4", "cluster.acknowledge=bucket 5"];
    assert_eq!(synonyms(&broker).await, defaults);
    choose(&broker, "bucket").await.expect("accepted");
    assert_eq!(synonyms(&broker).await, ["acknowledge=bucket 1", defaults[0], defaults[1]]);
}

#[tokio::test(start_paused = true)]
async fn broker_without_a_bucket_accepts_the_config_without_effect() {
    let broker = TestBroker::new().await;
    super::topics::create_topic(&broker, "plain", 1).await;
    assert!(synonyms(&broker).await.is_empty());
    assert_eq!(choose(&broker, "journal").await, Ok(()));
    assert_eq!(synonyms(&broker).await[0], "acknowledge=journal 1");
    assert!(!has_journal(&broker));
}
