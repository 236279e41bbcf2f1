//! The topic `_schemas`: one that another registry has written, and its protection.

use std::io::Write;
use std::time::Instant;

use anyhow::Result;
use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{
    AlterConfigsRequest, CreatePartitionsRequest, DeleteRecordsRequest, DeleteTopicsRequest, TopicName,
};
use lockgate_harness::arguments::{ApiVersion, BrokerIndex, Brokers, PartitionIndex, Partitions};
use lockgate_harness::wire::Connection;
use lockgate_harness::{step, until};
use serde_json::json;

use super::fixture::{Fixture, TIMEOUT, assert_fails, record_schema};

/// Writes versions as Confluent's registry does. Each has a subject, a number, an id and a text.
fn write_versions(fixture: &Fixture, versions: impl IntoIterator<Item = (String, i32, i32, String)>) -> Result<()> {
    let mut file = tempfile::NamedTempFile::new()?;
    for (subject, version, id, schema) in versions {
        let key = format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{version},"magic":1}}"#);
        let value = json!({"subject": subject, "version": version, "id": id, "schema": schema, "deleted": false});
        file.write_all(format!("{key}\t{value}\n").as_bytes())?;
    }
    fixture.lockgate(&format!("produce _schemas --key-separator \\t --file {}", file.path().display())).map(drop)
}

#[test]
fn topic_of_another_registry_is_read_only_until_it_is_taken_over() -> Result<()> {
    step("read the topic of another registry");
    let mut fixture = Fixture::start(Brokers(1), "")?;
    let admin = fixture.admin(BrokerIndex(0))?;
    fixture.operator.create_topic("_schemas", Partitions(1), &[])?;
    write_versions(&fixture, [("old".to_owned(), 3, 41, record_schema("Old"))])?;
    assert_eq!(admin.register("old", "Old")?, 41);
    assert_fails(admin.register("new", "New"), "lockgate schema take-over");
    assert_fails(fixture.lockgate("schema take-over --yes"), "cleanup.policy=compact");
    assert_eq!(fixture.cluster.batches("_schemas", PartitionIndex(0))?.len(), 1, "nothing was written");

    step("take the topic over");
    fixture.lockgate("config set --topic _schemas cleanup.policy=compact")?;
    fixture.lockgate("schema take-over --yes")?;
    assert_eq!(admin.register("new", "New")?, 42);
    fixture.lockgate("schema delete new --permanent --yes")?;
    fixture.cluster.brokers[0].kill()?;
    fixture.cluster.brokers[0].start_again()?;
    assert_eq!(admin.register("newer", "Newer")?, 43);

    step("detect a write of another registry");
    write_versions(&fixture, [("late".to_owned(), 1, 44, record_schema("Late"))])?;
    assert_fails(admin.register("newest", "Newest"), "Another registry has written");
    assert_topic_is_protected(&fixture)?;
    // Until a take-over, the ids of another registry reach the catalog only within a second.
    fixture.lockgate("schema take-over --yes")?;

    step("delete the topic");
    restart_with_registry(&mut fixture, SchemaRegistry::Disabled)?;
    fixture.lockgate("topic delete _schemas --yes")?;
    restart_with_registry(&mut fixture, SchemaRegistry::Enabled)?;
    assert_eq!(admin.get("/subjects")?, json!([]));
    assert_eq!(admin.register("after", "After")?, 45, "the ids of the deleted topic are not used again");
    assert_topic_is_protected(&fixture)
}

#[derive(Clone, Copy, PartialEq)]
enum SchemaRegistry {
    Enabled,
    Disabled,
}

fn restart_with_registry(fixture: &mut Fixture, registry: SchemaRegistry) -> Result<()> {
    let enabled = registry == SchemaRegistry::Enabled;
    let broker = &mut fixture.cluster.brokers[0];
    let setting = |enabled| format!("[schema_registry]\nenabled = {enabled}");
    let config = std::fs::read_to_string(broker.config_path())?.replace(&setting(!enabled), &setting(enabled));
    broker.stop()?;
    std::fs::write(broker.config_path(), config)?;
    broker.start_again().map(drop)
}

/// Asks each broker for each change that would lose schemas.
pub(super) fn assert_topic_is_protected(fixture: &Fixture) -> Result<()> {
    const POLICY_VIOLATION: i16 = 44;
    const TOPIC: i8 = 2;
    let name = || TopicName("_schemas".into());
    for broker in &fixture.cluster.brokers {
        let mut connection = Connection::plain(broker.plaintext_address())?;
        let topic = DeleteTopicState::default().with_name(Some(name()));
        let deleted = connection
            .call(&DeleteTopicsRequest::default().with_topics(vec![topic]), ApiVersion(6))?
            .responses
            .remove(0);

        let topic = CreatePartitionsTopic::default().with_name(name()).with_count(2).with_assignments(None);
        let grown = connection
            .call(&CreatePartitionsRequest::default().with_topics(vec![topic]), ApiVersion(3))?
            .results
            .remove(0);

        // Without configs, the topic would get the default policy.
        let topic = AlterConfigsResource::default().with_resource_type(TOPIC).with_resource_name(name().0);
        let reset = connection
            .call(&AlterConfigsRequest::default().with_resources(vec![topic]), ApiVersion(2))?
            .responses
            .remove(0);

        for (code, message) in [
            (deleted.error_code, deleted.error_message),
            (grown.error_code, grown.error_message),
            (reset.error_code, reset.error_message),
        ] {
            assert_eq!(code, POLICY_VIOLATION, "{message:?}");
            assert!(message.is_some_and(|message| message.contains("schema_registry.enabled = false")));
        }

        let partition = DeleteRecordsPartition::default().with_offset(-1);
        let topic = DeleteRecordsTopic::default().with_name(name()).with_partitions(vec![partition]);
        let emptied = connection.call(&DeleteRecordsRequest::default().with_topics(vec![topic]), ApiVersion(2))?;
        assert_eq!(emptied.topics[0].partitions[0].error_code, POLICY_VIOLATION);
    }

    for policy in ["delete", "compact,delete"] {
        assert_fails(fixture.lockgate(&format!("config set --topic _schemas cleanup.policy={policy}")), "on purpose");
    }
    assert_fails(fixture.lockgate("topic delete _schemas --yes"), "on purpose");
    fixture.lockgate("config set --topic _schemas segment.ms=3600000").map(drop)
}

#[test]
fn ten_thousand_subjects_with_ten_versions_take_less_than_100_mib() -> Result<()> {
    let mut fixture = Fixture::start(Brokers(1), "")?;
    fixture.operator.create_topic("_schemas", Partitions(1), &[("cleanup.policy", "compact")])?;

    step("write the schemas to their topic");
    let names = "id customer created_at currency amount status country channel discount note carrier weight coupon source region";
    let fields: Vec<_> = names
        .split(' ')
        .map(|name| format!(r#"{{"name":"{name}","type":["null","string"],"default":null}}"#))
        .collect();
    write_versions(
        &fixture,
        (0..100_000).map(|number| {
            let subject = number % 10_000;
            let version = number / 10_000 + 1;
            let fields = fields[..5 + version as usize].join(",");
            let schema =
                format!(r#"{{"type":"record","name":"Event{subject}","namespace":"com.example","fields":[{fields}]}}"#);
            (format!("events-{subject}-value"), version, number + 1, schema)
        }),
    )?;

    step("restart the broker, which loads them");
    let admin = fixture.admin(BrokerIndex(0))?;
    let broker = &mut fixture.cluster.brokers[0];
    broker.stop()?;
    let began = Instant::now();
    broker.start_again()?;
    let latest = until(TIMEOUT, "it answers", || admin.get("/subjects/events-9999-value/versions/latest").ok())?;
    let (mib, resident) = broker.usage().map(|usage| (usage.anonymous_bytes >> 20, usage.resident_bytes >> 20))?;
    println!("first answer {:?} after the start, {resident} MiB resident, {mib} MiB anonymous", began.elapsed());
    assert_eq!(latest["id"], 100_000);

    // The limit leaves room for the code of an optimized build. Freed buffers go back to the system after a moment.
    let settled =
        until(TIMEOUT, "less than 80 MiB", || broker.usage().ok().filter(|usage| usage.anonymous_bytes < 80 << 20))?;
    println!("then {} MiB resident", settled.resident_bytes >> 20);
    Ok(())
}
