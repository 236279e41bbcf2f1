//! `lockgate client` and `docs/client-activity.md`, with badly written clients.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Result;
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::Process;
use lockgate_harness::guide::{Guide, Prompt};
use lockgate_harness::program::{QUICK_JVM, installed, workspace};
use lockgate_harness::until;

/// Creates the topics, the user and the settings of the programs in `tests/clients/misbehaving`.
pub(crate) const SETUP: &str = "
    echo a-password-for-the-test > password
    lockgate topic create orders --partitions 6 --config max.message.bytes=2000
    lockgate topic create compacted --config cleanup.policy=compact
    lockgate topic create forever --config retention.ms=-1
    lockgate user create --password-file password billing
    for topic in orders compacted forever; do lockgate acl create -p User:billing -t $topic -o Read,Write; done
    lockgate acl create -p User:billing -g '*' -o Read
    for format in java librdkafka; do lockgate client-config -u billing --password-file password --format $format > $format; done";

pub(crate) fn misbehave(prompt: &Prompt, clients: &str) -> Result<Process> {
    let mut python = Command::new(installed("venv/bin/python")?);
    python.arg(workspace().join("tests/clients/misbehaving/clients.py")).arg("librdkafka").args(clients.split(' '));
    Ok(Process(python.current_dir(&prompt.folder).spawn()?))
}

pub(crate) fn slow_consumer(prompt: &Prompt) -> Result<Process> {
    let mut java = Command::new("java");
    java.args(QUICK_JVM).arg("-cp").arg(installed("java/4.4.0")?.join("lib/*"));
    java.arg(workspace().join("tests/clients/misbehaving/SlowConsumer.java")).arg("java");
    Ok(Process(java.current_dir(&prompt.folder).stderr(Stdio::null()).spawn()?))
}

/// `as USER …` runs `lockgate` as a user, and `client ID FILTER` applies a filter of jq to a client.
pub(crate) fn prompt(cluster: &Cluster) -> Result<Prompt> {
    cluster.settled()?;
    let bucket = cluster.bucket();
    let server = cluster.brokers[0].bootstrap();
    let prompt = Prompt::new(format!(
        r#"export LOCKGATE_CLUSTER=file://{bucket:?} LOCKGATE_BOOTSTRAP_SERVERS={server}
        as() {{ env -u LOCKGATE_CLUSTER LOCKGATE_SASL_PASSWORD=$(cat password) lockgate --tls-ca-file lockgate-ca.pem --sasl-username "$@"; }}
        client() {{ lockgate --json client list | jq -r ".[] | select(.client_id == \"$1\") | $2"; }}"#
    ))?;
    prompt.run(SETUP)?;
    Ok(prompt)
}

fn until_logged(cluster: &Cluster, parts: &[&str]) -> Result<()> {
    until(Duration::from_secs(60), parts[0], || {
        let logs: String = cluster.brokers.iter().map(Broker::log_text).collect();
        logs.lines().any(|line| parts.iter().all(|part| line.contains(part))).then_some(())
    })
}

#[test]
fn list_names_each_client_and_its_fault() -> Result<()> {
    let cluster = Cluster::start(Brokers(2), &Options::default())?;
    let prompt = prompt(&cluster)?;
    prompt.run("lockgate quota set --client-id throttled producer_byte_rate=1000")?;
    let _clients = misbehave(
        &prompt,
        "healthy hostile large keyless seconds backfill throttled reconnects denied commits overshoots",
    )?;

    for (client, filter, expected) in [
        ("healthy", ".principal, .address, .software", "User:billing 127.0.0.1 confluent-kafka-python 2."),
        ("healthy", ".connections >= 2 and .counts.received > 0 and .counts.sent > 0", "true"),
        ("large", ".latest_error", "Produce MESSAGE_TOO_LARGE, topic orders: the batch has"),
        ("keyless", ".latest_error", "Produce INVALID_RECORD, topic compacted: "),
        ("seconds", ".latest_error", "records arrive expired, topic orders: "),
        ("denied", ".latest_error", "Metadata TOPIC_AUTHORIZATION_FAILED, topic forbidden"),
        ("overshoots", ".latest_error", "Fetch OFFSET_OUT_OF_RANGE, topic orders"),
        ("backfill", ".counts.Produce > 1", "true"),
        ("throttled", ".counts.throttled_ms > 0", "true"),
        ("reconnects", ".counts.InitProducerId > 2", "true"),
    ] {
        prompt.until(&format!("client {client} '{filter}'"), expected)?;
    }

    prompt.until("lockgate client list | grep ' commits '", "OffsetCommit")?;
    for (column, first) in [("connects", "reconnects"), ("throttled_ms", "throttled"), ("client_id", "backfill")] {
        prompt.until(&format!("lockgate client list --sort {column} | grep -m1 User:billing"), first)?;
    }
    prompt.prints("lockgate client list --merge-ids | grep -c python | grep -x 1", "1")?;

    let table = prompt.until("lockgate client list", "evil\u{fffd}[2J\u{fffd}\u{fffd}xxx")?;
    assert!(!table.contains("private") && !table.contains(&"x".repeat(129)), "{table}");
    // This client sends at most ten requests in a second.
    prompt.until("client denied '.counts.requests > 40'", "true")?;
    prompt.until(
        r#"lockgate --json client list --watch | jq -n 'input[] | select(.client_id == "denied").counts.requests | . > 0 and . < 20'"#,
        "true",
    )?;

    until_logged(&cluster, &["records refused", "compacted", "User:billing", "keyless", "must have a key"])?;
    until_logged(&cluster, &["records arrive expired", "orders", "User:billing", "127.0.0.1"])?;
    let metrics = cluster.brokers.iter().map(Broker::metrics).collect::<Result<String>>()?;
    assert!(metrics.contains(r#"lockgate_topic_refused_batches_total{topic="compacted"}"#));
    assert!(metrics.contains(r#"lockgate_topic_expired_records_total{topic="orders"}"#));
    assert!(!metrics.contains(r#"expired_records_total{topic="forever"}"#) && !metrics.contains("keyless"));

    prompt.fails("as billing client list", "needs Describe on the cluster")?;
    prompt.run(
        "lockgate user create --password-file password viewer
        lockgate acl create -p User:viewer --cluster-resource -o Describe
        lockgate acl create -p User:viewer -t compacted -o Describe",
    )?;
    let seen = prompt.until("as viewer client list", "topic compacted")?;
    assert!(seen.contains("MESSAGE_TOO_LARGE") && !seen.contains("orders") && !seen.contains("forbidden"), "{seen}");
    prompt.fails("as viewer client disconnect User:billing", "needs Alter on the cluster")?;

    for block in Guide::read("docs/client-activity.md")?.blocks("sh") {
        prompt.run(&block)?;
    }
    until_logged(&cluster, &["DisconnectClients", "User:billing"])?;
    prompt.until("client healthy '.connections >= 2'", "true")?;
    prompt.prints("lockgate client disconnect admin", "Connections closed")?;
    prompt.run("lockgate user delete --yes billing; lockgate client disconnect billing")?;
    prompt.until("client healthy '.connections == 0'", "true")?;
    Ok(())
}

#[test]
fn rebalances_name_the_member_and_its_reason() -> Result<()> {
    let cluster = Cluster::start(Brokers(2), &Options::default())?;
    let prompt = prompt(&cluster)?;
    let _clients = [slow_consumer(&prompt)?, misbehave(&prompt, "restarts")?];
    prompt.until("lockgate group describe restarts 2>&1", "(client restarts at 127.0.0.1) left or timed out")?;
    let cause = "(client slow at 127.0.0.1) left: consumer poll timeout has expired.";
    prompt.until("lockgate group describe billing 2>&1", cause)?;
    until_logged(&cluster, &["group rebalances", "billing", cause])?;
    prompt.prints("client slow .software", "apache-kafka-java 4.4.0")?;
    Ok(())
}
