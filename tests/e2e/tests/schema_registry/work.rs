//! A request that takes long blocks no other one, and ends with its client and with the broker.

use std::io::Write;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::Result;
use lockgate_harness::arguments::{BrokerIndex, Brokers, Partitions};
use lockgate_harness::broker::Broker;
use lockgate_harness::operator::admin_login;
use lockgate_harness::until;
use serde_json::{Value, json};

use super::fixture::{Fixture, TIMEOUT};

/// Half of the time after which the broker ends a request itself.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);

/// Stores 20,000 small versions of the subject `slow` that refer to one large schema. Loading them all takes minutes.
fn store_slow_subject(fixture: &Fixture) -> Result<()> {
    let fields: Vec<_> = (0..5_000).map(|number| json!({"name": format!("field{number}"), "type": "int"})).collect();
    let large = json!({"type": "record", "name": "Large", "fields": fields}).to_string();
    let mut file = tempfile::NamedTempFile::new()?;
    let mut write = |subject: &str, version: i32, value: Value| {
        let key = json!({"keytype": "SCHEMA", "subject": subject, "version": version});
        file.write_all(format!("{key}\t{value}\n").as_bytes())
    };
    write("large", 1, json!({"id": 1, "schema": large}))?;
    let references = json!([{"name": "Large", "subject": "large", "version": 1}]);
    for version in 1..=20_000 {
        let schema = json!({"type": "array", "items": "Large", "revision": version}).to_string();
        write("slow", version, json!({"id": version + 1, "schema": schema, "references": references}))?;
    }
    fixture.operator.create_topic("_schemas", Partitions(1), &[("cleanup.policy", "compact")])?;
    fixture.lockgate(&format!("produce _schemas --key-separator \\t --file {}", file.path().display()))?;
    fixture.lockgate("schema take-over --yes").map(drop)
}

fn does_large_work(broker: &Broker) -> bool {
    let threads = broker.process_id().ok().and_then(|id| std::fs::read_dir(format!("/proc/{id}/task")).ok());
    let mut names = threads.into_iter().flatten().flatten().map(|thread| std::fs::read(thread.path().join("comm")));
    names.any(|name| name.is_ok_and(|name| name == b"schema-work\n"))
}

#[test]
fn long_request_blocks_nothing_and_is_cancelled() -> Result<()> {
    let mut fixture = Fixture::start(Brokers(1), "")?;
    store_slow_subject(&fixture)?;
    let admin = fixture.admin(BrokerIndex(0))?;
    let broker = &fixture.cluster.brokers[0];

    let schema = r#"{"type": "array", "items": "Large"}"#;
    let mut file = tempfile::Builder::new().suffix(".avsc").tempfile()?;
    file.write_all(schema.as_bytes())?;
    let mut over_kafka = fixture.command()?;
    over_kafka.args(["schema", "check", "slow", "--reference", "Large=large"]).arg(file.path());
    let body = json!({"schema": schema, "references": [{"name": "Large", "subject": "large", "version": 1}]});

    let mut over_http = std::process::Command::new("curl");
    over_http.arg(format!("{}/subjects/slow/versions", fixture.urls[0])).args(["--silent", "--noproxy", "*"]);
    over_http.args(["--header", "Content-Type: application/json", "--data", &body.to_string()]).stdout(Stdio::piped());
    over_http.args(["--user", &format!("admin:{}", admin_login(broker)?.password), "--cacert"]).arg(broker.ca_path());

    for (command, name) in [(&mut over_kafka, "Kafka"), (&mut over_http, "Http")] {
        let mut client = command.spawn()?;
        until(TIMEOUT, "the work begins", || does_large_work(broker).then_some(()))?;
        admin.register(name, name)?;
        assert!(does_large_work(broker), "the registration has waited for the long request");
        client.kill()?;
        client.wait()?;
        until(CANCEL_TIMEOUT, "the work ends with its client", || (!does_large_work(broker)).then_some(()))?;
    }

    let client = over_http.spawn()?;
    until(TIMEOUT, "the work begins", || does_large_work(broker).then_some(()))?;
    let began = Instant::now();
    assert!(fixture.cluster.brokers[0].stop()?.success());
    assert!(began.elapsed() < CANCEL_TIMEOUT, "the broker stopped after {:?}", began.elapsed());
    let response = String::from_utf8(client.wait_with_output()?.stdout)?;
    assert!(response.contains("the broker is stopping"), "{response}");
    Ok(())
}
