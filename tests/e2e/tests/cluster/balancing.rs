//! Partitions are spread over brokers: when they are created, by the command, and by load.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{BalancerStatus, ClusterStatus, RebalancePlan};
use lockgate_harness::arguments::{Brokers, Offset, Partitions, WaitMs};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::Process;
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::fetch;
use lockgate_harness::{step, until};
use serde_json::Value;

use super::operating::done;

const TIMEOUT: Duration = Duration::from_secs(180);
const PARTITIONS: i32 = 12;
const RECORD_BYTES: usize = 256 << 10;
/// Each round reads all partitions once: about 3 MiB/s for each of three brokers.
const ROUND: Duration = Duration::from_millis(300);

#[test]
fn new_brokers_get_partitions_by_command_and_by_load() -> Result<()> {
    let environment = vec![("LOCKGATE_TEST_BALANCER_SCALE", "0.1".to_owned())];
    let options = Options { cluster: vec!["shards = 3".to_owned()], environment, ..Options::default() };
    let mut cluster = Cluster::start(Brokers(2), &options)?;
    grow(&mut cluster, &options).with_context(|| cluster.log_tails())
}

#[test]
#[ignore = "needs a machine that keeps up with the load: make test-cluster"]
fn new_brokers_get_their_share_of_small_records() -> Result<()> {
    let environment = vec![("LOCKGATE_TEST_BALANCER_SCALE", "0.1".to_owned())];
    let settings = vec!["shards = 3\nacknowledge = 'journal'".to_owned()];
    let options = Options { cluster: settings, environment, real_timing: true, ..Options::default() };
    let mut cluster = Cluster::start(Brokers(3), &options)?;
    cluster.settled()?;
    Operator::of(&cluster.brokers[0])?.create_topic("orders", Partitions(60), &[])?;

    let kcat = cluster.kcat(&cluster.bootstrap())?;
    let mut producer = Process(kcat.command(&["-P", "-K:", "-t", "orders"]).stdin(Stdio::piped()).spawn()?);
    let mut input = producer.0.stdin.take().context("standard input")?;
    std::thread::spawn(move || {
        let began = Instant::now();
        let mut number = 0;
        while input.write_all(format!("{number}:{:200}\n", "value").as_bytes()).is_ok() {
            number += 1;
            std::thread::sleep((Duration::from_secs(1) * number / 2_000).saturating_sub(began.elapsed()));
        }
    });

    step("add three brokers");
    for _ in 0..3 {
        cluster.join(&options)?;
    }
    await_leaders(&cluster, |counts| counts.len() == 6 && counts.iter().all(|count| (8..=12).contains(count)))?;

    step("keep the load for longer than an uneven one is left alone");
    let moves = status(&cluster.brokers[0])?.1.moves.len();
    std::thread::sleep(Duration::from_secs(45));
    ensure!(status(&cluster.brokers[0])?.1.moves.len() == moves);
    Ok(())
}

fn grow(cluster: &mut Cluster, options: &Options) -> Result<()> {
    step("create a topic on two brokers");
    cluster.settled()?;
    Operator::of(&cluster.brokers[cluster.controller()?])?.create_topic("orders", PARTITIONS, &[])?;
    expect_leaders(cluster, &[6, 6])?;

    step("add a third broker and rebalance");
    // The third broker gets a shard, which is all that an idle cluster does by itself.
    cluster.join(options)?;
    cluster.settled()?;
    let follower = &cluster.brokers[(cluster.controller()? + 1) % 3];
    let planned = rebalance(follower, &["--dry-run"])?;
    ensure!(planned.moves.iter().filter(|planned| planned.topic == "orders").count() == 4, "{planned:?}");
    ensure!(status(follower)?.1.moves.is_empty(), "a dry run has moved partitions");
    let moved = rebalance(follower, &[])?;
    ensure!(moved.moves == planned.moves && moved.added_shards == 0, "{moved:?}");
    let (_, balancer) = status(follower)?;
    let finished =
        balancer.moves.iter().filter(|moved| moved.cause == "rebalance" && moved.finished_seconds_ago.is_some());
    ensure!(finished.count() == moved.moves.len(), "{balancer:?}");
    expect_leaders(cluster, &[4, 4, 4])?;
    ensure!(done(follower, &["cluster", "rebalance"])? == "Nothing to move.\n");

    step("add a fourth broker under load");
    // The fourth broker needs a new shard, and the balancer adds one only under load.
    let kcat = cluster.kcat(&cluster.bootstrap())?;
    let line = format!("key:{}\n", "x".repeat(RECORD_BYTES));
    (0..PARTITIONS).try_for_each(|partition| kcat.produce("orders", partition, "none", &line))?;
    cluster.join(options)?;
    cluster.settled()?;
    let controller = &cluster.brokers[cluster.controller()?];
    read_until_moved(cluster, controller)?;
    expect_leaders(cluster, &[3, 3, 3, 3])?;

    step("check the balancer's moves and metrics");
    let (after, balancer) = status(controller)?;
    ensure!(after.shards.len() == 5, "one shard is added: {after:?}");
    let automatic = balancer.moves.iter().filter(|moved| moved.cause == "balancer" && moved.topic == "orders");
    ensure!(automatic.filter(|moved| moved.reason == "uneven-zones").count() == 3, "{balancer:?}");
    ensure!(kcat.read("orders")?.len() == PARTITIONS as usize, "records are missing after the moves");
    let metrics = controller.metrics()?;
    for line in ["lockgate_balancer_shards_added_total 1", r#"lockgate_balancer_moves_total{reason="uneven-zones"}"#] {
        ensure!(metrics.contains(line), "{line} is not in {metrics}");
    }
    Ok(())
}

fn read_until_moved(cluster: &Cluster, controller: &Broker) -> Result<()> {
    let mut connections =
        (0..cluster.brokers.len()).map(|number| cluster.connect(number)).collect::<Result<Vec<_>>>()?;
    until(TIMEOUT, "the balancer has moved partitions", || {
        let began = Instant::now();
        for partition in 0..PARTITIONS {
            // Only the leader has records.
            connections.iter_mut().any(|connection| {
                fetch(connection, "orders", partition, Offset(0), WaitMs(100)).is_ok_and(|read| read.code == 0)
            });
        }
        std::thread::sleep(ROUND.saturating_sub(began.elapsed()));
        let metrics = controller.metrics().ok()?;
        let moved = metrics
            .lines()
            .find_map(|line| line.strip_prefix(r#"lockgate_partition_moves_total{cause="balancer"} "#))?;
        (moved != "0" && metrics.contains("\nlockgate_partition_moves_in_progress 0\n")).then_some(())
    })
}

fn rebalance(through: &Broker, flags: &[&str]) -> Result<RebalancePlan> {
    Ok(serde_json::from_str(&done(through, &[&["cluster", "rebalance", "--json"], flags].concat())?)?)
}

fn status(through: &Broker) -> Result<(ClusterStatus, BalancerStatus)> {
    let status: ClusterStatus = serde_json::from_str(&done(through, &["cluster", "status", "--json"])?)?;
    let balancer = status.balancer.clone().context("the status has no balancer")?;
    Ok((status, balancer))
}

/// Waits until the brokers lead these numbers of partitions.
fn expect_leaders(cluster: &Cluster, expected: &[usize]) -> Result<()> {
    await_leaders(cluster, |counts| counts == expected)
}

fn await_leaders(cluster: &Cluster, is_even: impl Fn(&[usize]) -> bool) -> Result<()> {
    let mut counts = BTreeMap::new();
    let found = until(TIMEOUT, "the partitions are spread evenly", || {
        let topics: Value =
            serde_json::from_str(&done(&cluster.brokers[0], &["topic", "describe", "orders", "--json"]).ok()?).ok()?;
        counts.clear();
        for partition in topics[0]["partitions"].as_array()? {
            *counts.entry(partition["leader"].as_i64().filter(|leader| *leader >= 0)?).or_insert(0) += 1;
        }
        is_even(&Vec::from_iter(counts.values().copied())).then_some(())
    });
    found.with_context(|| format!("partitions by leader: {counts:?}"))
}
