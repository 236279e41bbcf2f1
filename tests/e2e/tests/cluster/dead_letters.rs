//! A share group whose coordinator, partitions and dead letter topic are at different brokers.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::MetadataRequest;
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::{ApiVersion, BrokerIndex, Brokers, Partitions};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::produce;
use lockgate_harness::wire::Login;
use lockgate_harness::{step, until};
use serde_json::Value;

use super::operating::{done, refused};

const TIMEOUT: Duration = Duration::from_secs(90);
const PARTITIONS: i32 = 8;
const COPIES: &str = "errors.deadletterqueue.copy.record.enable=true";

/// The sum of a metric's series.
fn total(broker: &Broker, name: &str) -> Option<i64> {
    let metrics = broker.metrics().ok()?;
    let series = metrics.lines().filter(|line| line.starts_with(name));
    series.map(|line| line.rsplit_once(' ')?.1.parse::<i64>().ok()).sum()
}

#[test]
fn lag_and_dead_letters_cross_brokers_and_follow_a_new_leader() -> Result<()> {
    step("create and fill the topics");
    let cluster = Cluster::start(Brokers(2), &Options::default())?;
    cluster.settled()?;
    let through = &cluster.brokers[0];
    let operator = Operator::of(&cluster.brokers[0])?;
    let run = |line: &str| done(through, &line.split(' ').collect::<Vec<_>>());

    let guest = Login { user: "guest".to_owned(), password: "guest's own secret".to_owned() };
    operator.create_user(&guest.user, &guest.password)?;
    operator.allow("guest", AclResourceType::Group, "jobs", &[AclOperation::AlterConfigs])?;
    operator.allow("guest", AclResourceType::Topic, "dlq.", &[AclOperation::Write])?;
    run(&format!("config set --group jobs errors.deadletterqueue.topic.name=dlq.jobs {COPIES}"))?;
    operator.create_topic("dlq.jobs", Partitions(3), &[])?;
    // This topic is created last, so that a broker that knows it also knows all of the above.
    operator.create_topic("orders", PARTITIONS, &[])?;

    let mut connections = [cluster.connect(BrokerIndex(0))?, cluster.connect(BrokerIndex(1))?];
    let mut expected = BTreeSet::new();
    for partition in 0..PARTITIONS {
        let values: Vec<_> = (0..=partition).map(|offset| format!("{partition}-{offset}")).collect();
        expected.extend(values.iter().map(|value| format!("{}:{value}", partition % 3)));
        let batch = Batch::of(values).encode().freeze();
        until(TIMEOUT, "the partition has a leader", || {
            connections.iter_mut().find_map(|connection| produce(connection, "orders", partition, batch.clone()).ok())
        })?;
    }

    let await_lags = |wanted: Vec<i32>| {
        until(TIMEOUT, &format!("the lags are {wanted:?}"), || {
            let group: Value = serde_json::from_str(&run("group describe jobs --json").ok()?).ok()?;
            let lags = group[0]["offsets"].as_array()?.iter().map(|offset| offset["lag"].as_i64());
            lags.eq(wanted.iter().map(|lag| Some(i64::from(*lag)))).then_some(())
        })
    };
    let await_total = |brokers: &[Broker], name: &str, wanted: usize| {
        let sum = || brokers.iter().map(|broker| total(broker, name)).sum::<Option<i64>>();
        until(TIMEOUT, &format!("{name} is {wanted}"), || (sum()? == wanted as i64).then_some(()))
    };

    step("create the share group");
    run("group reset-offsets jobs --share --topic orders --to-earliest")?;
    await_lags((1..=PARTITIONS).collect())?;
    for broker in &cluster.brokers {
        let message = refused(broker, &guest, &["config", "set", "--group", "jobs", COPIES])?;
        ensure!(message.contains("needs Read on all topics that the group reads"), "{message}");
    }

    step("reject all records");
    // The dead letter topic does not accept them yet.
    let pending = "lockgate_share_dead_letters_pending";
    run(&format!("consume orders -g jobs -n {} --acknowledge reject", expected.len()))?;
    await_total(&cluster.brokers, pending, expected.len())?;
    ensure!(cluster.brokers.iter().all(|broker| total(broker, pending) > Some(0)), "both brokers lead partitions");
    await_lags((1..=PARTITIONS).collect())?;
    for broker in &cluster.brokers {
        let group: Value = serde_json::from_str(&done(broker, &["group", "describe", "jobs", "--json"])?)?;
        let waiting = group[0]["waiting_dead_letters"].as_array().context("no letters wait")?;
        ensure!(waiting.iter().map(|letters| letters["records"].clone()).eq(1..=PARTITIONS), "{group}");
        ensure!(waiting[0]["reason"].to_string().contains("does not accept dead letters"), "{group}");
    }

    step("drain and resume a broker");
    let listed = connections[1].call(&MetadataRequest::default(), ApiVersion(12))?.brokers;
    let second = listed.iter().find(|broker| broker.port == i32::from(cluster.brokers[1].address().port()));
    let id = second.context("the second broker is not listed")?.node_id.0;
    run(&format!("broker drain {id} --wait --timeout 90"))?;
    await_total(&cluster.brokers[1..], pending, 0)?;
    run(&format!("broker resume {id}"))?;
    cluster.settled()?;

    step("deliver the dead letters");
    run("config set --topic dlq.jobs errors.deadletterqueue.group.enable=true")?;
    ensure!(run("consume orders -g jobs --exit-at-end")?.is_empty(), "a rejected record is delivered again");
    let letters = run(r"consume dlq.jobs -b -e -f %p:%v\n")?;
    ensure!(letters.lines().map(str::to_owned).collect::<BTreeSet<_>>() == expected, "{letters}");
    await_lags(vec![0; PARTITIONS as usize])?;

    step("resend the dead letters and add a partition");
    // The group has no members now.
    run("group resend-dead-letters jobs --topic orders")?;
    run(&format!("topic alter orders --partitions {}", PARTITIONS + 1))?;
    let batch = Batch::of(["late"]).encode().freeze();
    until(TIMEOUT, "the added partition has a leader", || {
        connections.iter_mut().find_map(|connection| produce(connection, "orders", PARTITIONS, batch.clone()).ok())
    })?;
    await_lags((1..=PARTITIONS).chain([1]).collect())
}
