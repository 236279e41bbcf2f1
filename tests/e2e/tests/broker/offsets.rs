//! Committed offsets: the lag in the metrics, and a topic that is recreated with the same name around a crash.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{Offset, PartitionIndex, Partitions};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::requests::{commit, committed, delete_records, produce};
use lockgate_harness::wire::{Connection, tls_config};
use lockgate_harness::{step, until};

const TIMEOUT: Duration = Duration::from_secs(60);

fn login(broker: &Broker) -> Result<Connection> {
    Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(broker)?)
}

fn has_line(broker: &Broker, line: &str) -> Result<bool> {
    Ok(broker.metrics()?.lines().any(|found| found == line))
}

#[test]
fn group_lag_metric_exists_until_group_is_deleted() -> Result<()> {
    step("commit an offset behind the end");
    let broker = Broker::start(&Options::default())?;
    let operator = Operator::of(&broker)?;
    operator.create_topic("lag", Partitions(1), &[])?;
    let mut connection = login(&broker)?;
    for value in ["a", "b", "c"] {
        produce(&mut connection, "lag", PartitionIndex(0), Batch::of([value]).encode().freeze())?;
    }
    commit(&mut connection, "behind", "lag", Offset(1))?;
    let lag = |records: i64| format!("lockgate_group_lag{{group=\"behind\",topic=\"lag\",partition=\"0\"}} {records}");
    ensure!(has_line(&broker, &lag(2))?, "expected a lag of 2:\n{}", broker.metrics()?);
    ensure!(has_line(&broker, "lockgate_group_members{group=\"behind\"} 0")?, "the group has no members");
    ensure!(has_line(&broker, "lockgate_group_state{group=\"behind\",state=\"Empty\"} 1")?, "the group is empty");
    ensure!(has_line(&broker, "lockgate_group_series_omitted 0")?, "there is room for one group");

    step("produce and delete records");
    produce(&mut connection, "lag", PartitionIndex(0), Batch::of(["d"]).encode().freeze())?;
    ensure!(has_line(&broker, &lag(3))?, "expected a lag of 3:\n{}", broker.metrics()?);
    // Deleted records cannot be read.
    delete_records(&mut connection, "lag", Offset(3))?;
    ensure!(has_line(&broker, &lag(1))?, "expected a lag of 1:\n{}", broker.metrics()?);
    let described = operator.wait(operator.admin().group_lag("behind"))?;
    ensure!(described.len() == 1 && described[0].lag == Some(1), "{described:?}");
    delete_records(&mut connection, "lag", Offset(4))?;
    ensure!(has_line(&broker, &lag(0))?, "the topic is empty:\n{}", broker.metrics()?);

    step("catch up and delete the group");
    commit(&mut connection, "behind", "lag", Offset(4))?;
    ensure!(has_line(&broker, &lag(0))?, "expected a lag of 0:\n{}", broker.metrics()?);
    operator.wait(operator.admin().delete_groups(&["behind"]))?;
    until(TIMEOUT, "the group's metrics are removed", || {
        let metrics = broker.metrics().ok()?;
        (!metrics.contains("group=\"behind\"")).then_some(())
    })
}

#[test]
fn recreated_topic_has_no_offsets_after_crash_at_any_time() -> Result<()> {
    let mut broker = Broker::start(&Options::default())?;
    for round in 0..5 {
        let operator = Operator::of(&broker)?;
        operator.create_topic("reborn", Partitions(1), &[])?;
        let mut connection = login(&broker)?;
        ensure!(committed(&mut connection, "reader", "reborn")? == -1, "round {round}: offsets of another topic");

        commit(&mut connection, "reader", "reborn", Offset(7))?;
        ensure!(committed(&mut connection, "reader", "reborn")? == 7, "round {round}: committed offsets are missing");

        for (_, deleted) in operator.wait(operator.admin().delete_topics(&["reborn"]))? {
            deleted?;
        }
        broker.kill()?;
        broker.start_again().context("after the kill")?;
    }
    Ok(())
}
