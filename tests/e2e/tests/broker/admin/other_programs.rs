//! What programs that were written for Apache Kafka expect of a broker.

use anyhow::{Context, Result, ensure};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{CreateTopicsRequest, MetadataRequest};
use lockgate_client::admin::ConfigResource;
use lockgate_harness::arguments::{ApiVersion, NodeId};
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::topic_name;
use lockgate_harness::wire::{Connection, tls_config};

use super::{Fixture, is};

#[test]
fn broker_checks_expected_broker_logs_missing_topics_and_masks_min_insync_replicas() -> Result<()> {
    let mut fixture = Fixture::start()?;
    checks_expected_broker(&fixture)?;
    logs_missing_topic_once(&fixture)?;
    masks_min_insync_replicas(&mut fixture)
}

fn checks_expected_broker(fixture: &Fixture) -> Result<()> {
    let cluster_id =
        fixture.admin()?.call(&MetadataRequest::default(), ApiVersion(12))?.cluster_id.context("no cluster id")?;
    let before_login = Connection::tls(fixture.broker.address(), tls_config(&fixture.broker.ca_path())?)?;
    for mut connection in [before_login, fixture.admin()?] {
        for (cluster, node) in [(None, -1), (Some(&*cluster_id), 1)] {
            let response = connection.expect_broker(cluster, node)?;
            ensure!(response.error_code == 0 && !response.finalized_features.is_empty(), "{response:?}");
        }
        is(connection.expect_broker(Some(&cluster_id), NodeId(2))?.error_code, ResponseError::RebootstrapRequired)?;
        is(connection.expect_broker(Some("another"), NodeId(1))?.error_code, ResponseError::RebootstrapRequired)?;
        is(connection.expect_broker(Some(&cluster_id), NodeId(-1))?.error_code, ResponseError::InvalidRequest)?;
        is(connection.expect_broker(None, NodeId(1))?.error_code, ResponseError::InvalidRequest)?;
    }
    Ok(())
}

fn logs_missing_topic_once(fixture: &Fixture) -> Result<()> {
    let mut admin = fixture.admin()?;
    for (name, expects_creation) in [("db.public.orders", true), ("db.public.orders", true), ("looked-up", false)] {
        let topic = MetadataRequestTopic::default().with_name(Some(topic_name(name)));
        let request =
            MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(expects_creation);
        is(admin.call(&request, ApiVersion(12))?.topics[0].error_code, ResponseError::UnknownTopicOrPartition)?;
    }
    let log = fixture.broker.log_text();
    let lines: Vec<_> = log.lines().filter(|line| line.contains("missing topic not created")).collect();
    let parts = ["WARN", "db.public.orders", "User:admin", "auto_create_topics"];
    ensure!(lines.len() == 1 && parts.iter().all(|part| lines[0].contains(part)), "{log}");
    Ok(())
}

fn masks_min_insync_replicas(fixture: &mut Fixture) -> Result<()> {
    const NAME: &str = "min.insync.replicas";
    let config = CreatableTopicConfig::default().with_name(NAME.into()).with_value(Some("2".into()));
    let topic = CreatableTopic::default().with_name(topic_name("replicated")).with_configs(vec![config]);
    let request =
        CreateTopicsRequest::default().with_topics(vec![topic.with_num_partitions(1).with_replication_factor(3)]);
    let created = fixture.admin()?.call(&request, ApiVersion(7))?.topics.remove(0);
    let value = created
        .configs
        .iter()
        .flatten()
        .find(|config| &*config.name == NAME)
        .and_then(|config| config.value.as_deref());
    ensure!(value == Some("1"), "{created:?}");
    let described_as = |operator: &Operator, value: &str| -> Result<()> {
        let resource = [ConfigResource::Topic("replicated".to_owned())];
        let entries = operator.wait(operator.admin().describe_configs(&resource))?.remove(0).1?;
        ensure!(entries.iter().any(|entry| entry.name == NAME && entry.has_value(value)), "{entries:?}");
        Ok(())
    };
    described_as(&fixture.operator, "1")?;

    let path = fixture.broker.config_path();
    std::fs::write(&path, format!("mask_min_insync_replicas = false\n{}", std::fs::read_to_string(&path)?))?;
    fixture.broker.stop()?;
    fixture.broker.start_again()?;
    described_as(&Operator::of(&fixture.broker)?, "2")
}
