//! Logs and reasons of failed starts in the bucket.

use std::net::TcpListener;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::{BrokerIndex, Brokers};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::wire::Login;
use lockgate_harness::{step, until};
use serde_json::Value;

use super::operating::{done, refused};

const TIMEOUT: Duration = Duration::from_secs(120);
const EXPIRED: &str = "logs/audit/1970-01-01T00/0000000000001-0000000000001-0000000000000001-0.jsonl";

fn entries(through: &Broker, args: &[&str]) -> Result<Vec<Value>> {
    done(through, &[args, &["--json"]].concat())?.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}

fn login(user: &str, password: &str) -> Login {
    Login { user: user.to_owned(), password: password.to_owned() }
}

/// Starts a broker that has to fail. Returns its exit status and what it left under `admin/`.
fn failed_start(cluster: &mut Cluster, BrokerIndex(number): BrokerIndex) -> Result<(Option<i32>, Value)> {
    let broker = &mut cluster.brokers[number];
    broker.launch()?;
    let status = until(TIMEOUT, "the broker fails", || broker.ended().ok().flatten())?;
    let failures = cluster.objects_in("admin/start-failures")?;
    ensure!(failures.len() == 1, "{failures:?}\n{}", cluster.log_tails());
    Ok((status.code(), serde_json::from_slice(&failures[0])?))
}

#[test]
fn log_outlives_a_killed_broker_and_a_failed_start_leaves_its_reason() -> Result<()> {
    step("write log and audit entries");
    let environment = vec![("LOCKGATE_REVISION", "r7".to_owned())];
    let mut cluster =
        Cluster::start_on_store(Brokers(2), &Options { environment, log_in_bucket: true, ..Options::default() })?;
    let victim = &cluster.brokers[1];
    let operator = Operator::of(victim)?;
    operator.create_user("viewer", "password")?;
    operator.allow("viewer", AclResourceType::Cluster, "kafka-cluster", &[AclOperation::Describe])?;
    for command in ["logs", "audit"] {
        let error = refused(victim, &login("viewer", "password"), &[command])?;
        ensure!(error.contains("needs Alter on the cluster"), "{error}");
    }
    refused(victim, &login("mallory", "guess"), &["topic", "list"])?;
    done(victim, &["quota", "set", "--user", "viewer", "producer_byte_rate=1000000"])?;
    for broker in &cluster.brokers {
        until(TIMEOUT, "the log is uploaded", || {
            broker.metrics().ok()?.lines().any(|line| line == "lockgate_log_pending_bytes 0").then_some(())
        })?;
    }

    step("kill a broker and read its logs");
    cluster.brokers[1].kill()?;
    cluster.settled_with(BrokerIndex(0), Brokers(1))?;

    let survivor = &cluster.brokers[0];
    let changes = entries(survivor, &["audit", "--changes", "--principal", "admin"])?;
    ensure!(changes.iter().filter(|change| change["message"] == "quota changed").count() == 1, "{changes:?}");
    let id = changes[0]["broker"].as_i64().context("no id")?.to_string();
    let audit = done(survivor, &["audit", "--broker", &id])?;
    ensure!(audit.contains("principal=User:viewer") && audit.contains("principal=mallory"), "{audit}");
    let log = done(survivor, &["logs", "--since", "1h", "--broker", &id])?;
    ensure!(log.matches("broker ready").count() == 1 && log.contains(&format!("/{id} broker ready")), "{log}");
    ensure!(!log.contains("mallory") && !log.contains("broker stopping"), "{log}");

    step("fail to start with an invalid config");
    let path = cluster.brokers[1].config_path();
    let config = std::fs::read_to_string(&path)?;
    std::fs::write(&path, format!("node_id = \n{config}"))?;
    let (status, failure) = failed_start(&mut cluster, BrokerIndex(1))?;
    let has_reason = |failure: &Value, part| failure["reason"].as_str().is_some_and(|reason| reason.contains(part));
    ensure!(status == Some(64) && has_reason(&failure, "line 1: invalid TOML"), "{status:?} {failure}");
    ensure!(failure["is_bad_setting"] == true && failure["is_repeated"] == false, "{failure}");
    ensure!(failure["revision"] == "r7" && failure["host"] == changes[0]["host"], "{failure}");

    step("fail to start with a port in use");
    std::fs::write(&path, config)?;
    let taken_port = TcpListener::bind(cluster.brokers[1].http_address())?;
    let (status, failure) = failed_start(&mut cluster, BrokerIndex(1))?;
    ensure!(status == Some(1) && has_reason(&failure, "in use"), "{status:?} {failure}");
    ensure!(failure["is_bad_setting"] == false && failure["is_repeated"] == true, "{failure}");
    drop(taken_port);

    step("restart and stop the broker");
    cluster.put_object(EXPIRED, "{}")?;
    cluster.brokers[1].start_again()?;
    until(TIMEOUT, "the expired object is deleted", || cluster.object(EXPIRED).is_err().then_some(()))?;
    let starts = || cluster.brokers[1].log_text().matches("broker ready").count();
    until(TIMEOUT, "the second start is logged", || (starts() == 2).then_some(()))?;
    ensure!(cluster.brokers[1].stop()?.success());
    cluster.settled_with(BrokerIndex(0), Brokers(1))?;
    let log = done(&cluster.brokers[0], &["logs"])?;
    let has_error = log.lines().any(|line| line.contains("ERROR") && line.contains("/- ") && line.contains("in use"));
    ensure!(has_error && log.contains("broker stopped") && log.matches("broker ready").count() == 3, "{log}");
    Ok(())
}
