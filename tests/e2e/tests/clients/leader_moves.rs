//! KafkaJS writes while its partitions move. Its retries drop records, so brokers must not refuse them.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{ChildStdout, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{BrokerIndex, Brokers, PartitionIndex, Partitions};
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::Process;
use lockgate_harness::moves::{ClusterMetadata, move_and_wait};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{ProgramEnvironment, installed, workspace};
use lockgate_harness::{records, until};

const TIMEOUT: Duration = Duration::from_secs(120);
const TOPIC: &str = "orders";

/// Two brokers, each of which leads one partition of the topic.
fn cluster_with_topic() -> Result<Cluster> {
    let options = Options { cluster: vec!["balance = false".to_owned()], ..Options::default() };
    let cluster = Cluster::start(Brokers(2), &options)?;
    cluster.settled()?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(2), &[])?;

    let mut connection = cluster.connect(BrokerIndex(0))?;
    let [first, second] = [0, 1].map(|index| (TOPIC.to_owned(), index));
    let is_on_one_broker = until(TIMEOUT, "both partitions have leaders", || {
        let leaders = ClusterMetadata::of(&mut connection).ok()?.leaders;
        Some(leaders.get(&first)?.broker == leaders.get(&second)?.broker)
    })?;
    if is_on_one_broker {
        move_and_wait(&mut connection, &first)?;
    }
    Ok(cluster)
}

/// Producers that write without a pause.
struct Producers {
    process: Process,
    output: BufReader<ChildStdout>,
}

impl Producers {
    fn start(cluster: &Cluster, names: &[&str]) -> Result<Self> {
        let environment =
            ProgramEnvironment::of_cluster(cluster, admin_login(&cluster.brokers[0])?, "SCRAM-SHA-512", "");
        let mut command = environment.command(Path::new("node"));
        command.arg(workspace().join("tests/clients/node/leader_moves.js")).arg(TOPIC).args(names);
        command.env("NODE_PATH", installed("node/node_modules")?);
        let mut process = Process(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);

        let mut output = BufReader::new(process.0.stdout.take().context("no output")?);
        let mut line = String::new();
        output.read_line(&mut line)?;
        ensure!(line == "ready\n", "the producers print {line:?}");
        Ok(Self { process, output })
    }

    /// Ends the producers, and returns how often each acknowledged value is stored.
    fn finish(mut self, cluster: &Cluster) -> Result<BTreeMap<String, usize>> {
        drop(self.process.0.stdin.take());
        let mut copies = BTreeMap::new();
        for value in self.output.lines() {
            copies.insert(value?, 0);
        }
        self.process.succeeds(TIMEOUT, "all records are acknowledged")?;

        for batch in
            [cluster.batches(TOPIC, PartitionIndex(0))?, cluster.batches(TOPIC, PartitionIndex(1))?].iter().flatten()
        {
            for value in records::decode(batch)?.into_iter().filter_map(|(_, record)| record.value) {
                // The markers of transactions are no acknowledged values.
                if let Some(count) = copies.get_mut(&*String::from_utf8_lossy(&value)) {
                    *count += 1;
                }
            }
        }
        Ok(copies)
    }
}

#[test]
fn kafkajs_stores_each_record_once_while_partitions_move() -> Result<()> {
    let cluster = cluster_with_topic()?;
    let producers = Producers::start(&cluster, &["defaults", "concurrent", "keyless", "idempotent", "transactional"])?;

    // The first move is to the leader of the other partition, and the last one back.
    let mut connection = cluster.connect(BrokerIndex(0))?;
    for index in [0, 1, 0] {
        move_and_wait(&mut connection, &(TOPIC.to_owned(), index))?;
    }

    let mut copies = producers.finish(&cluster)?;
    copies.retain(|_, count| *count != 1);
    ensure!(copies.is_empty(), "records that are not stored once: {copies:?}");
    Ok(())
}

#[test]
fn kafkajs_loses_no_record_when_a_broker_stops() -> Result<()> {
    let mut cluster = cluster_with_topic()?;
    let producers = Producers::start(&cluster, &["defaults", "concurrent", "keyless"])?;

    ensure!(cluster.brokers[1].stop()?.success(), "{}", cluster.log_tails());

    let mut copies = producers.finish(&cluster)?;
    copies.retain(|_, count| *count == 0);
    ensure!(copies.is_empty(), "lost records: {:?}", copies.keys());
    Ok(())
}
