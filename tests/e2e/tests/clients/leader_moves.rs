//! Clients that write while their partitions move.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::Process;
use lockgate_harness::moves::{ClusterMetadata, move_and_wait};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{ProgramEnvironment, installed, workspace};
use lockgate_harness::{records, until};

const TIMEOUT: Duration = Duration::from_secs(120);

/// If the first expectation fails with a new KafkaJS, the warnings in the README and docs/clients.md can go.
#[test]
fn kafkajs_drops_records_after_a_move_except_with_the_ways_out() -> Result<()> {
    let options = Options { cluster: vec!["balance = false".to_owned()], ..Options::default() };
    let cluster = Cluster::start(2, &options)?;
    cluster.settled()?;
    Operator::of(&cluster.brokers[0])?.topic("orders", 2, &[])?;
    let mut connection = cluster.connect(0)?;
    let moved = ("orders".to_owned(), 0);
    let staying = ("orders".to_owned(), 1);
    let is_on_one_broker = until(TIMEOUT, "both partitions have leaders", || {
        let leaders = ClusterMetadata::of(&mut connection).ok()?.leaders;
        Some(leaders.get(&moved)?.broker == leaders.get(&staying)?.broker)
    })?;
    if is_on_one_broker {
        move_and_wait(&mut connection, &moved)?;
    }

    let environment = ProgramEnvironment::of_cluster(&cluster, admin_login(&cluster.brokers[0])?, "SCRAM-SHA-512", "");
    let mut command = environment.command(Path::new("node"));
    command.arg(workspace().join("tests/clients/node/leader_moves.js"));
    command.env("NODE_PATH", installed("node/node_modules")?);
    let mut producers = Process(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
    let mut line = String::new();
    BufReader::new(producers.0.stdout.take().context("no output")?).read_line(&mut line)?;
    ensure!(line == "ready\n", "the producers print {line:?}");
    move_and_wait(&mut connection, &moved)?;
    drop(producers.0.stdin.take());
    producers.succeeds(TIMEOUT, "all records are acknowledged")?;

    let mut values = Vec::new();
    for batch in cluster.batches("orders", 0)? {
        values.extend(records::decode(&batch)?.into_iter().filter_map(|(_, record)| record.value));
    }
    let is_stored = |producer: &str| values.iter().any(|value| value == producer);
    ensure!(!is_stored("defaults") && !is_stored("idempotent"), "KafkaJS drops nothing: {values:?}");
    ensure!(is_stored("one partition") && is_stored("own retries"), "a way out has lost its record: {values:?}");
    Ok(())
}
