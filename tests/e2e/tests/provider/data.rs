//! The data sources.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use lockgate_client::admin::{
    AclOperation, AclResourceType, AlterMode, GroupKind, QuotaAlteration, QuotaEntity, QuotaName, TopicPartition,
};
use lockgate_harness::arguments::{ErrorCount, PartitionIndex, Partitions};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, binary};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::requests::produce;
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, tls_config};
use serde_json::json;

use super::PASSWORD;
use super::fixture::{ProviderFixture, map, only};

const TIMEOUT: Duration = Duration::from_secs(30);

const SOURCES: &str = r#"
data "lockgate_topic" "orders" {
  name = "orders"
}

data "lockgate_topics" "prefix" {
  name_prefix = "or"
  internal    = false
}

data "lockgate_topics" "internal" {
  internal = true
}

data "lockgate_acls" "alice" {
  principal = "User:alice"
  operation = "Read"
}

data "lockgate_users" "all" {}

data "lockgate_quotas" "alice" {
  user = "alice"
}

data "lockgate_quotas" "exact" {
  user  = "alice"
  exact = true
}

data "lockgate_consumer_group" "app" {
  group_id = "app"
}

data "lockgate_consumer_group" "queue" {
  group_id = "queue"
}

output "queue" {
  value = data.lockgate_consumer_group.queue
}

output "topic" {
  value = data.lockgate_topic.orders
}

output "prefix" {
  value = data.lockgate_topics.prefix.topics[*].name
}

output "internal" {
  value = data.lockgate_topics.internal.names
}

output "acls" {
  value = data.lockgate_acls.alice.acls
}

output "users" {
  value = data.lockgate_users.all.users
}

output "quotas" {
  value = data.lockgate_quotas.alice.quotas
}

output "exact" {
  value = length(data.lockgate_quotas.exact.quotas)
}

output "group" {
  value = data.lockgate_consumer_group.app
}
"#;

fn prepare(broker: &Broker, operator: &Operator) -> Result<()> {
    operator.create_topic("orders", Partitions(2), &[("retention.ms", "86400000")])?;
    operator.create_topic("other", Partitions(1), &[])?;
    operator.create_user("alice", PASSWORD)?;
    operator.allow("alice", AclResourceType::Topic, "or", &[AclOperation::Read, AclOperation::Write])?;
    let user = Some(QuotaName::Named("alice".to_owned()));
    for client_id in [None, Some(QuotaName::Default)] {
        let entity = QuotaEntity { user: user.clone(), client_id, ip: None };
        let alteration = QuotaAlteration { entity, changes: map(&[("request_percentage", Some(2.5))]) };
        only(operator.wait(operator.admin().alter_quotas(&[alteration], AlterMode::Apply))?)?;
    }
    let mut connection = Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(broker)?)?;
    produce(&mut connection, "orders", PartitionIndex(0), Batch::of(["one", "two", "three"]).encode().freeze())?;
    let start = [(TopicPartition { topic: "orders".to_owned(), partition: 0 }, 1)].into();
    operator.wait(operator.admin().set_group_offsets("queue", GroupKind::Share, &start))?;
    Ok(())
}

/// A member of the group "app" that stops after this many records, or keeps running.
fn consumer(broker: &Broker, records: Option<u32>) -> Result<Consumer> {
    let mut command = Command::new(binary("lockgate")?);
    command.args(["consume", "orders", "--group", "app", "--from-beginning", "--cluster"]);
    command.arg(format!("file://{}", broker.data().display()));
    command.args(records.map(|count| format!("--max-messages={count}")));
    Ok(Consumer(command.stdin(Stdio::null()).stdout(Stdio::null()).spawn()?))
}

struct Consumer(Child);

impl Drop for Consumer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn data_sources_return_existing_objects() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    prepare(fixture.broker(), &fixture.operator)?;
    let mut first = consumer(fixture.broker(), Some(2))?;
    let ended = until(TIMEOUT, "two records are read", || first.0.try_wait().ok().flatten())?;
    ensure!(ended.success(), "the consumer ended with {ended}");

    fixture.applies(SOURCES, "0 added, 0 changed, 0 destroyed")?;
    let outputs = fixture.outputs()?;

    let topic = &outputs["topic"];
    ensure!(topic["partitions"] == 2 && topic["config"] == json!({"retention.ms": "86400000"}), "{topic}");
    ensure!(topic["internal"] == false && topic["effective_config"]["cleanup.policy"] == "delete", "{topic}");
    ensure!(
        outputs["prefix"] == json!(["orders"])
            && outputs["internal"] == json!(["__consumer_offsets", "__transaction_state"]),
        "{outputs}"
    );

    let acl = json!({"principal": "User:alice", "host": "*", "resource_type": "Topic", "resource_name": "or",
        "pattern_type": "Prefixed", "operation": "Read", "permission": "Allow"});
    ensure!(outputs["acls"] == json!([acl]), "{}", outputs["acls"]);

    let alice = outputs["users"].as_array().and_then(|users| users.iter().find(|user| user["username"] == "alice"));
    let credentials =
        json!([{"mechanism": "SCRAM-SHA-256", "iterations": 4096}, {"mechanism": "SCRAM-SHA-512", "iterations": 4096}]);
    ensure!(alice.is_some_and(|alice| alice["credentials"] == credentials), "{}", outputs["users"]);

    let quotas = &outputs["quotas"];
    ensure!(quotas[0]["request_percentage"] == 2.5 && quotas[1]["client_id"] == "<default>", "{quotas}");
    ensure!(quotas[2].is_null() && outputs["exact"] == 1, "{outputs}");

    let group = &outputs["group"];
    let offset = json!({"topic": "orders", "partition": 0, "offset": 2, "end_offset": 3, "lag": 1});
    ensure!(group["state"] == "Empty" && group["members"] == json!([]), "{group}");
    ensure!(group["offsets"].as_array().is_some_and(|offsets| offsets.contains(&offset)), "{group}");

    let queue = &outputs["queue"];
    let start = json!({"topic": "orders", "partition": 0, "offset": 1, "end_offset": 3, "lag": 2});
    let unread = json!({"topic": "orders", "partition": 1, "offset": 0, "end_offset": 0, "lag": 0});
    ensure!(queue["group_type"] == "share" && queue["offsets"] == json!([start, unread]), "{queue}");

    let _member = consumer(fixture.broker(), None)?;
    until(TIMEOUT, "the group is stable", || {
        let groups = fixture.operator.wait(fixture.operator.admin().describe_groups(&["app"])).ok()?;
        groups["app"].as_ref().is_ok_and(|group| group.state == "Stable").then_some(())
    })?;
    fixture.apply()?;
    let group = fixture.outputs()?["group"].clone();
    ensure!(group["state"] == "Stable" && group["protocol_type"] == "consumer", "{group}");
    let assignment = json!([{"topic": "orders", "partitions": [0, 1]}]);
    ensure!(group["members"][0]["assignment"] == assignment, "{group}");
    Ok(())
}

#[test]
fn data_source_error_says_what_to_do() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    let missing = "data \"lockgate_topic\" \"t\" {\n  name = \"no-such\"\n}\n\ndata \"lockgate_consumer_group\" \"g\" {\n  group_id = \"no-such\"\n}\n";
    fixture.configure(missing)?;
    let output = fixture.run(&["plan"])?;
    output.refused(ErrorCount(2), "Could not find the topic \"no-such\"")?;
    output.includes("Could not find the consumer group \"no-such\"")?;

    let late = format!(
        r#"
resource "terraform_data" "cluster" {{
  input = "file://{}"
}}

provider "lockgate" {{
  cluster = terraform_data.cluster.output
}}
"#,
        fixture.broker().data().display()
    );
    let source = |rest: &str| format!("{late}\ndata \"lockgate_topics\" \"all\" {{\n  {rest}\n}}\n");
    fixture.write("main.tf", &source(""))?;
    fixture
        .run(&["plan"])?
        .refused(ErrorCount(1), "Give the data source a depends_on that names the resource that creates the cluster")?;
    fixture.write("main.tf", &source("depends_on = [terraform_data.cluster]"))?;
    fixture.apply()?.includes("Resources: 1 added")?;
    fixture.plans_nothing()
}
