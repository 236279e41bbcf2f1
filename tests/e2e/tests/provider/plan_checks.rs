//! Checks of a plan that depend on other resources of the run, or on the cluster.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use anyhow::{Result, ensure};
use kafka_protocol::messages::ApiVersionsResponse;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::protocol::Encodable;
use lockgate_harness::arguments::ErrorCount;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::Prompt;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;

use super::fixture::ProviderFixture;
use super::{block, with};

const TEAM: &str = r#"
resource "lockgate_namespace" "pay" {
  prefix = "pay."
  owners = ["User:pay"]
  limits = { partitions = 2 }
  topics = { configs = { "retention.ms" = { max = 5000 } } }
}
resource "lockgate_namespace" "other" {
  prefix = "other."
  owners = ["User:other"]
}
resource "lockgate_cluster_config" "c" {
  config     = {}
  depends_on = [lockgate_namespace.pay, lockgate_namespace.other]
}
resource "lockgate_topic" "t" {
  name                = "pay.a.b"
  partitions          = 2
  config              = { "retention.ms" = 5000 }
  deletion_protection = false
  depends_on          = [lockgate_cluster_config.c]
}
"#;

#[test]
fn refusal_waits_for_the_apply_if_the_run_changes_its_cause() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    fixture.applying(TEAM)?.succeeded()?;
    let deferred = |config: &str| fixture.applying(config)?.succeeded()?.includes("is checked during the apply");

    step("exceed the limit");
    let exceeding = TEAM.replace("= 2\n", "= 4\n");
    fixture.applying(&exceeding.replace("User:other", "User:new"))?.refused(ErrorCount(1), "Could not plan topic")?;
    fixture.applying(&exceeding.replace("= 2", "= 3"))?.refused(ErrorCount(1), "Could not update topic")?;

    step("raise limit and rule with the topic");
    let raised = TEAM.replace("= 2", "= 4").replace("5000", "6000");
    deferred(&raised)?;

    step("meet the rule by a new default");
    let inherited = raised.replace("{}", "{ \"log.retention.ms\" = 6000 }").replace("\"retention.ms\" = 6000", "");
    deferred(&inherited)?;

    step("rename the topic to a name that collides with its old one");
    // The deleted topic counts towards the limit until it is purged.
    let spacious = inherited.replace("{ partitions = 4 }", "{ partitions = 8 }");
    fixture.applying(&spacious)?.succeeded()?;
    fixture.applies(&spacious.replace("a.b", "a_b"), "1 added, 0 changed, 1 destroyed")
}

#[test]
fn configs_that_depend_on_the_defaults_change_together_with_them() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    fixture.prompt()?.run("lockgate namespace create pay. --owner User:pay --rule retention.ms=..604800000")?;
    let apply = |defaults: &str, topic: &str, group: &str| {
        let config = format!(
            "resource \"lockgate_cluster_config\" \"c\" {{\n {defaults}\n}}
             resource \"lockgate_topic\" \"t\" {{\n name = \"pay.t\"\n {topic}\n}}
             resource \"lockgate_group_config\" \"g\" {{\n group = \"g\"\n {group}\n}}"
        );
        fixture.applying(&config)?.succeeded()
    };
    let after =
        |first: &str, key: &str, value: i32| format!("config = {{ {key:?} = {value} }}\n depends_on = [{first}]");
    let none = "config = {}";
    let defaults = "lockgate_cluster_config.c";
    apply(&after("", "log.cleaner.min.compaction.lag.ms", 9000), none, none)?;

    step("change the defaults first");
    let topic = after(defaults, "max.compaction.lag.ms", 5000);
    let group = after(defaults, "streams.heartbeat.interval.ms", 50_000);
    apply(&after("", "group.streams.session.timeout.ms", 60_000), &topic, &group)?.includes("during the apply")?;

    step("change the defaults last");
    apply("config = {}\n depends_on = [lockgate_group_config.g]", none, none)?.includes("in group 'g'")?;
    apply(&after("lockgate_topic.t", "log.retention.ms", -1), &after("", "retention.ms", 604_800_000), none)?
        .includes("topic 'pay.t'")
}

#[test]
fn plan_shows_the_version_of_a_schema_that_exists() -> Result<()> {
    let tables = vec!["[schema_registry]\nenabled = true\nbind = \"127.0.0.1:0\"".to_owned()];
    let broker = Broker::start(&Options { tables, ..Options::default() })?;
    let prompt = Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", broker.data().display()))?;
    let terraform = Terraform::new("")?;

    let schema = |default| {
        format!(r#"{{"type":"record","name":"R","fields":[{{"name":"f","type":"double","default":{default}}}]}}"#)
    };
    let register =
        |default| prompt.run(&format!("echo '{}' >s.avsc; lockgate schema register s s.avsc", schema(default)));
    let configure = |default| {
        let resource = format!(
            "resource \"lockgate_schema\" \"s\" {{\n subject = \"s\"\n schema = jsonencode({})\n}}",
            schema(default)
        );
        terraform.write("main.tf", &with(&block(&broker), &resource))
    };

    register("1.0")?;
    configure("1.0")?;
    terraform.run(&["import", "lockgate_schema.s", "s"])?.succeeded()?;
    terraform.plans_nothing()?;

    register("2.0")?;
    configure("2.0")?;
    let followed = terraform.apply()?;
    followed.includes("schema_id = 1 -> 2")?;
    followed.includes("version = 1 -> 2")?;

    configure("2.5")?;
    terraform.apply()?.includes("version = 2 -> (known after apply)")?;
    ensure!(terraform.resources()?.values().all(|schema| schema["version"] == 3));
    Ok(())
}

/// Answers ApiVersions with the requests of Apache Kafka 2.5, whose last key is 47.
fn answer_as_old_kafka(mut stream: TcpStream) -> Result<()> {
    loop {
        let mut size = [0; 4];
        stream.read_exact(&mut size)?;
        let mut request = vec![0; u32::from_be_bytes(size) as usize];
        stream.read_exact(&mut request)?;
        let keys = (0..=47).map(|key| ApiVersion::default().with_api_key(key).with_max_version(4));
        let mut response = request[4..8].to_vec();
        ApiVersionsResponse::default().with_api_keys(keys.collect()).encode(&mut response, request[3].into())?;
        stream.write_all(&u32::try_from(response.len())?.to_be_bytes())?;
        stream.write_all(&response)?;
    }
}

#[test]
fn error_for_an_old_kafka_states_the_oldest_version() -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let provider = format!("provider \"lockgate\" {{ bootstrap_servers = [\"{}\"] }}", listener.local_addr()?);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(|| answer_as_old_kafka(stream));
        }
    });
    let terraform = Terraform::new(&with(&provider, "resource \"lockgate_topic\" \"t\" { name = \"t\" }"))?;
    terraform.run(&["apply", "-auto-approve"])?.refused(ErrorCount(1), "Apache Kafka 2.8 or later")
}
