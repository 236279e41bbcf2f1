//! Consumers that commit nothing, that retention overtakes, or that wait for a transaction.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::DescribeClusterRequest;
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_extensions::{BACKLOG_TAG, LOCKGATE_TAG};
use lockgate_harness::arguments::{AgeMs, ApiVersion, PartitionIndex, Partitions, RecordCount};
use lockgate_harness::batch::{Batch, now_ms};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::command::Process;
use lockgate_harness::guide::Prompt;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::installed;
use lockgate_harness::requests::produce;
use lockgate_harness::wire::{Connection, Login, tls_config};
use lockgate_harness::{step, until};
use serde_json::{Value, json};

use super::fixture::{Console, TIMEOUT, WatchedCluster};

const HOUR_MS: i64 = 3_600_000;

/// Appends records of 100 bytes to a partition of `orders`.
fn write(
    watched: &WatchedCluster,
    partition: impl Into<PartitionIndex>,
    RecordCount(count): RecordCount,
    age_ms: impl Into<AgeMs>,
) -> Result<()> {
    let PartitionIndex(partition) = partition.into();
    let AgeMs(age_ms) = age_ms.into();
    let batch = Batch { timestamp: now_ms() - age_ms, ..Batch::of(vec![vec![b'x'; 100]; count]) }.encode().freeze();
    let send = |number| produce(&mut watched.cluster.connect(number)?, "orders", partition, batch.clone());
    until(TIMEOUT, "the leader takes the batch", || (0..3).find_map(|number| send(number).ok())).map(drop)
}

/// Starts a program that has `confluent_kafka` as `kafka`, and the administrator's settings in `config`.
fn start_client(watched: &WatchedCluster, program: &str) -> Result<Process> {
    let broker = &watched.cluster.brokers[0];
    let login = admin_login(broker)?;
    let config = json!({
        "bootstrap.servers": watched.cluster.bootstrap(), "security.protocol": "SASL_SSL", "ssl.ca.location": broker.ca_path(),
        "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": login.user, "sasl.password": login.password,
    });
    let program = format!("import sys, confluent_kafka as kafka\nconfig = {config}\n{program}");
    Ok(Process(Command::new(installed("venv/bin/python")?).args(["-c", &program]).stdin(Stdio::piped()).spawn()?))
}

/// A cluster with the topic `orders`, and the group `billing` at its start.
fn with_group(topic_options: &str) -> Result<WatchedCluster> {
    let watched = WatchedCluster::start(|_| Options::default())?;
    watched.prompt.run(&format!("lockgate topic create orders {topic_options}"))?;
    watched.prompt.until("lockgate group reset-offsets billing --topic orders --to-earliest", "")?;
    // Without a limit, a group that has no members and has committed for less than an hour raises no alerts.
    watched.prompt.run(&format!("lockgate config set --group billing alert.max.lag.ms={}", 24 * HOUR_MS))?;
    watched.until_true("lockgate_group_lost_records_total == 0")?;
    Ok(watched)
}

#[test]
#[ignore = "make test-incidents"]
fn consumers_never_commit() -> Result<()> {
    let watched = WatchedCluster::start(|_| Options::default())?;
    watched.prompt.run("lockgate topic create orders --partitions 1")?;
    write(&watched, PartitionIndex(0), RecordCount(5_000), 2 * HOUR_MS + 10_000)?;

    let mut consumers = Vec::new();
    for protocol in ["classic", "consumer"] {
        let program = format!(
            "config |= {{'group.id': '{protocol}', 'group.protocol': '{protocol}', 'client.id': 'stuck', 'enable.auto.commit': False}}\n\
             consumer = kafka.Consumer(config)\n\
             consumer.subscribe(['orders'])\n\
             while True: consumer.poll(1)"
        );
        consumers.push(start_client(&watched, &program)?);
    }

    let described =
        watched.runbook_prints(&watched.first_alert("LockgateGroupNotCommitting")?, "orders 0 - 5000 5000")?;
    ensure!(described.contains("stuck") && described.contains(" 2h\n"), "{described}");
    watched.until_true("count(lockgate_group_uncommitted_lag == 5000 and lockgate_group_lag_seconds > 7200) == 2")?;
    ensure!(watched.query("lockgate_group_lag")?.is_empty(), "this metric is about committed offsets");
    watched.prompt.prints(
        "lockgate group describe classic --json | jq -c '.[0] | [.offsets, .uncommitted[].lag]'",
        "[[],5000]",
    )?;

    let console = Console::open(&watched.cluster)?;
    console.shows("groups", "classic 5,000")?;
    console.shows("group?group=consumer", "orders 0 5,000 2h ")
}

#[test]
#[ignore = "make test-incidents"]
fn retention_by_time_overtakes_a_group() -> Result<()> {
    let watched = with_group(&format!("--partitions 6 --config retention.ms={}", 10 * HOUR_MS))?;
    for partition in 0..6 {
        write(&watched, partition, RecordCount(50), 9 * HOUR_MS)?;
    }
    watched.runbook_prints(&watched.first_alert("LockgateGroupNearRetention")?, "orders 5 0 50 50 - 0 9h")?;

    step("the lag grows while nothing is written");
    let seconds = watched.query("max(lockgate_group_lag_seconds)")?;
    let seconds = seconds[0]["value"][1].as_str().context("no value")?;
    watched.until_true(&format!("count(lockgate_group_lag_seconds > {seconds} + 15) == 6"))?;

    step("retention deletes the records");
    watched.prompt.run("lockgate config set --topic orders retention.ms=3600000")?;
    let alert = watched.alert("LockgateGroupLostRecords")?;
    watched.until_true("lockgate_group_lost_records_total == 300")?;
    watched.runbook_prints(&alert, "orders 5 0 50 0 - 50 0s")?;
    Console::open(&watched.cluster)?.shows("group?group=billing", "50 deleted unread")?;
    ensure!(watched.cluster.brokers.iter().any(|broker| broker.log_text().contains("unread records deleted")));
    Ok(())
}

#[test]
#[ignore = "make test-incidents"]
fn retention_by_size_comes_near_a_group() -> Result<()> {
    let watched = with_group("--partitions 1 --config segment.bytes=1048576 --config retention.bytes=2000000")?;
    for _ in 0..3 {
        write(&watched, PartitionIndex(0), RecordCount(8_000), AgeMs(0))?;
    }
    // The lag has grown too, so LockgateGroupLags may come first here.
    watched.runbook_prints(&watched.alert("LockgateGroupNearRetention")?, "orders 0 0 24000 24000 - 0").map(drop)
}

#[test]
#[ignore = "make test-incidents"]
fn transaction_stays_open() -> Result<()> {
    let watched = with_group("--partitions 1")?;
    let program = "producer = kafka.Producer(config | {'transactional.id': 'payments', 'transaction.timeout.ms': 900000})\n\
                   producer.init_transactions()\n\
                   producer.begin_transaction()\n\
                   producer.produce('orders', b'x')\n\
                   producer.flush()\n\
                   sys.stdin.read()\n\
                   producer.commit_transaction()";
    let mut producer = start_client(&watched, program)?;
    let listed = watched.runbook_prints(&watched.first_alert("LockgateTransactionOpen")?, "payments")?;
    ensure!(regex::Regex::new(r"Ongoing +\d+[sm]")?.is_match(&listed), "{listed}");
    let described = watched.prompt.run("lockgate transaction describe payments")?;
    ensure!(regex::Regex::new(r" \d{4}-\d\d-\d\d.* orders:0 +\d+[sm]")?.is_match(&described), "{described}");
    Console::open(&watched.cluster)?.shows("transactions", "15m Ongoing orders: 0")?;

    step("commit it; its marker is not an unread record");
    drop(producer.0.stdin.take());
    producer.succeeds(TIMEOUT, "the producer commits")?;
    watched.until_true("max(lockgate_oldest_open_transaction_seconds) == 0")?;
    watched.prompt.prints("lockgate transaction list", "CompleteCommit -")?;
    watched.until_true("count_over_time((lockgate_group_lag == 2)[1m:1s]) > 2")?;
    watched.prompt.run("lockgate group reset-offsets billing --topic orders --to-offset 1")?;
    watched.prompt.prints("lockgate group describe billing", "orders 0 1 2 1 - 0 0s").map(drop)
}

#[test]
#[ignore = "make test-incidents"]
fn record_of_a_backfill_has_its_age_only_after_it_has_waited() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let prompt = Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", broker.data().display()))?;
    prompt.run("lockgate topic create orders --partitions 1; lockgate group reset-offsets billing --topic orders --to-earliest")?;
    // The broker notes the ends of its partitions every 10 s.
    std::thread::sleep(std::time::Duration::from_secs(23));
    let mut connection = Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(&broker)?)?;
    produce(
        &mut connection,
        "orders",
        PartitionIndex(0),
        Batch { timestamp: now_ms() - 144 * HOUR_MS, ..Batch::of(["x"]) }.encode().freeze(),
    )?;

    let hours = "lockgate --json group describe billing | jq -c '[.[0].offsets[0].lag_seconds / 3600 | floor]'";
    prompt.prints(hours, "[0]")?;
    prompt.until(hours, "[144]")?;
    let metric = r#"lockgate_group_lag_seconds{group="billing",topic="orders",partition="0"} 518"#;
    until(TIMEOUT, "the metric agrees", || broker.metrics().ok()?.contains(metric).then_some(()))
}

#[test]
fn lag_in_seconds_is_the_age_of_the_next_record_and_needs_describe() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let operator = Operator::of(&broker)?;
    operator.create_topic("idle", Partitions(1), &[])?;
    operator.create_topic("hidden", Partitions(1), &[])?;
    operator.create_user("team", "password")?;
    operator.allow("team", AclResourceType::Topic, "idle", &[AclOperation::Write])?;

    let login = Login { user: "team".to_owned(), password: "password".to_owned() };
    let mut connection = Connection::login(broker.address(), tls_config(&broker.ca_path())?, &login)?;
    for timestamp in [now_ms() - 5 * HOUR_MS, now_ms(), -1] {
        produce(&mut connection, "idle", PartitionIndex(0), Batch { timestamp, ..Batch::of(["x"]) }.encode().freeze())?;
    }

    for (topic, partition, offset, hours) in [
        ("idle", 0, i64::MIN, Some(5)),
        ("idle", 0, 1, Some(0)),
        ("idle", 0, 2, None),
        ("idle", 0, i64::MAX, Some(0)),
        ("idle", -1, 0, None),
        ("hidden", 0, 0, None),
    ] {
        let query = json!({"positions": [{"topic": topic, "partition": partition, "offset": offset}]});
        let request =
            DescribeClusterRequest::default().with_unknown_tagged_field(BACKLOG_TAG, query.to_string().into());
        let found: Value =
            serde_json::from_slice(&connection.call(&request, ApiVersion(0))?.unknown_tagged_fields[&LOCKGATE_TAG])?;
        ensure!(found[0]["seconds"].as_u64().map(|seconds| seconds / 3_600) == hours, "{query}: {found}");
    }
    Ok(())
}
