//! Java's workers accept all records of one partition. Each round has a new group, and the brokers take turns.

use std::io::{BufRead, BufReader, Lines, Write};
use std::net::SocketAddr;
use std::process::{ChildStdout, Command, Stdio};

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Partitions;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::command::Process;
use lockgate_harness::operator::Operator;
use lockgate_harness::program::{installed, workspace};

use super::disk_probe::let_disk_rest;
use super::kafka::{KAFKA, start_single_kafka};
use super::load::{Flood, Topic};
use super::processes::{Processes, Round};
use super::rows::{self, Row, Size, print_median};
use super::warm_up::warm_up;

const TOPIC: &str = "bench-jobs";
const WORKERS: usize = 16;
const MIB: u64 = 512;
/// Records in the default `batch.size` of Java's producer.
const BATCH_RECORDS: usize = 15;
const ROUNDS: usize = 3;

const ROWS: &[Row] =
    &[Row { name: "single", title: "16 Java workers on one partition", is_default: true, run: compare }];

pub(super) fn run(args: &[String]) -> Result<()> {
    rows::run("share-groups", ROWS, args)
}

/// A broker whose topic has been filled.
struct Side {
    name: &'static str,
    address: SocketAddr,
    processes: Processes,
    records: i64,
}

impl Side {
    fn fill(name: &'static str, address: SocketAddr, process: u32, size: &Size) -> Result<Self> {
        Operator::plain(address)?.create_topic(TOPIC, Partitions(1), &[])?;
        let topic = Topic::when_open(address, TOPIC, Partitions(1))?;
        let produced = Flood { bytes: size.bytes(MIB), batch_records: BATCH_RECORDS }.run(&topic)?;
        topic.check_ends(&produced)?;

        Ok(Self { name, address, processes: Processes(vec![process]), records: produced.records.values().sum() })
    }
}

fn compare(size: &Size) -> Result<()> {
    let kafka = start_single_kafka()?;
    let broker = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    let sides = [
        Side::fill(KAFKA, kafka.plaintext_address(), kafka.process_id()?, size)?,
        Side::fill("Lockgate", broker.plaintext_address(), broker.process_id()?, size)?,
    ];

    let mut workers = JavaWorkers::start()?;
    for side in &sides {
        warm_up(side.name, || workers.run(side))?;
    }

    let mut rounds_by_side = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (side, rounds) in sides.iter().zip(&mut rounds_by_side) {
            let_disk_rest()?;
            rounds.push(workers.run(side)?);
        }
    }

    for (Side { name, .. }, rounds) in sides.iter().zip(&rounds_by_side) {
        print_median(&format!("{name}: records/s"), rounds, |round| round.result as f64 / round.seconds);
        print_median(&format!("{name}: CPU s for a million records"), rounds, |round| {
            round.cpu_seconds / round.result as f64 * 1e6
        });
    }
    Ok(())
}

/// `tests/clients/java/share/Benchmark.java`.
struct JavaWorkers {
    process: Process,
    output: Lines<BufReader<ChildStdout>>,
}

impl JavaWorkers {
    fn start() -> Result<Self> {
        let mut command = Command::new("java");
        command.args(["-Xms512m", "-Xmx512m", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]);
        command.arg("-cp").arg(installed("java/4.4.0/lib")?.join("*"));
        command.arg(workspace().join("tests/clients/java/share/Benchmark.java"));
        let mut process = Process(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        let output = BufReader::new(process.0.stdout.take().context("no output")?).lines();
        Ok(Self { process, output })
    }

    /// Lets a new group accept all records. The round's result is the number of records in the measured time.
    fn run(&mut self, side: &Side) -> Result<Round<i64>> {
        let Side { name, address, records, .. } = *side;
        let group = format!("workers-{}", rand::random::<u64>());
        Operator::plain(address)?.configure_group(&group, &[("share.auto.offset.reset", "earliest")])?;
        let input = self.process.0.stdin.as_mut().context("no input")?;
        writeln!(input, "{address} {group} {TOPIC} {WORKERS} {records}")?;

        let received_before = self.next_count()?;
        let round = side.processes.measure(|| Ok(self.next_count()? - received_before))?;

        let received = received_before + round.result;
        let accepted = self.next_count()?;
        ensure!(
            received == records && accepted == records,
            "{name}, {records} records: {received} received, {accepted} accepted"
        );
        Ok(round)
    }

    fn next_count(&mut self) -> Result<i64> {
        Ok(self.output.next().context("the workers have failed")??.parse()?)
    }
}
