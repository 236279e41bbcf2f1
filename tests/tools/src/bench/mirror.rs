//! A mirror beside MirrorMaker 2, which both copy a topic from Apache Kafka to a single broker of Lockgate.
//!
//! The copying process runs through all rounds, so that it gets warm. It is paused while the source gets the next backlog.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_extensions::MirrorSecrets;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::mirror_maker::{MirrorMaker, TIMEOUT};
use lockgate_harness::mirrors::plain_spec;
use lockgate_harness::operator::Operator;
use rustix::process::{Pid, Signal, kill_process};

use super::disk_probe::let_disk_rest;
use super::kafka::{KAFKA, start_single_kafka};
use super::load::{Flood, Topic};
use super::measure::{fill_page_cache, mib};
use super::processes::{Processes, Round};
use super::rows::{self, Row, Size, print_median};
use super::warm_up::warm_up;

const PARTITIONS: usize = 12;
/// MiB of records in each round.
const MIB: u64 = 256;
const ROUNDS: usize = 3;
/// Records in the default `batch.size` of Java's producer.
const BATCH_RECORDS: usize = 15;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

const ROWS: &[Row] = &[Row { name: "small", title: "batches of 15 KiB", is_default: true, run: compare }];

pub(super) fn run(args: &[String]) -> Result<()> {
    rows::run("mirror", ROWS, args)
}

fn compare(size: &Size) -> Result<()> {
    let kafka = start_single_kafka()?;
    with_mirror_maker(size, kafka.plaintext_address())?;
    with_mirror(size, kafka.plaintext_address())
}

fn start_target() -> Result<Broker> {
    Broker::start(&Options { plaintext: true, real_timing: true, ..Options::default() })
}

fn create_topic(broker: SocketAddr, name: &str) -> Result<Topic> {
    Operator::plain(broker)?.create_topic(name, PARTITIONS as i32, &[])?;
    Topic::when_open(broker, name, PARTITIONS)
}

fn with_mirror(size: &Size, source: SocketAddr) -> Result<()> {
    const TOPIC: &str = "bench-mirror";
    let target = start_target()?;
    let source_topic = create_topic(source, TOPIC)?;

    let operator = Operator::plain(target.plaintext_address())?;
    let mirror = operator.create_mirror("bench", plain_spec(&[source], &[TOPIC]), MirrorSecrets::default())?;

    let replication = Replication {
        source_topic,
        target_topic: Topic::when_open(target.plaintext_address(), TOPIC, PARTITIONS)?,
        copying_process: target.process_id()?,
        processes: Processes(vec![target.process_id()?]),
    };
    replication.measure("Lockgate", size).with_context(|| format!("{:?}", mirror.status()))
}

fn with_mirror_maker(size: &Size, source: SocketAddr) -> Result<()> {
    const TOPIC: &str = "bench-mirror-maker";
    let target = start_target()?;
    let address = target.plaintext_address();
    let source_topic = create_topic(source, TOPIC)?;
    let target_topic = create_topic(address, TOPIC)?;

    let tasks = thread::available_parallelism()?;
    // It is tuned for throughput: with its defaults, a task has one request with batches of 16 KiB in flight.
    let mirror = MirrorMaker::start_for_measurement(&format!(
        "clusters = kafka, lockgate\nkafka.bootstrap.servers = {source}\nlockgate.bootstrap.servers = {address}\n\
         kafka->lockgate.enabled = true\nkafka->lockgate.topics = {TOPIC}\ntasks.max = {tasks}\n\
         replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy\n\
         sync.topic.configs.enabled = false\nsync.topic.acls.enabled = false\nemit.heartbeats.enabled = false\n\
         offset-syncs.topic.location = target\nkafka.consumer.isolation.level = read_committed\n\
         kafka.consumer.receive.buffer.bytes = -1\nkafka.consumer.max.poll.records = 5000\n\
         lockgate.producer.batch.size = 524288\nlockgate.producer.max.request.size = 8388608\n\
         lockgate.producer.buffer.memory = 134217728\nlockgate.producer.send.buffer.bytes = -1\n\
         lockgate.producer.max.in.flight.requests.per.connection = 5\nlockgate.producer.enable.idempotence = true\n"
    ))?;

    let replication = Replication {
        source_topic,
        target_topic,
        copying_process: mirror.process_id(),
        processes: Processes(vec![mirror.process_id(), target.process_id()?]),
    };
    replication.measure(KAFKA, size).with_context(|| mirror.log())
}

struct Replication {
    source_topic: Topic,
    target_topic: Topic,
    copying_process: u32,
    /// The target, and the copying process if that is another one.
    processes: Processes,
}

impl Replication {
    fn measure(&self, side: &str, size: &Size) -> Result<()> {
        fill_page_cache(size.folder())?;
        warm_up(side, || self.copy_backlog(size))?;

        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            fill_page_cache(size.folder())?;
            let_disk_rest()?;
            rounds.push(self.copy_backlog(size)?);
        }

        print_median(&format!("{side}: MiB/s"), &rounds, |round| mib(round.result) / round.seconds);
        print_median(&format!("{side}: CPU s/GiB"), &rounds, |round| round.cpu_seconds_per_gib(round.result));
        Ok(())
    }

    /// The round's result is the number of copied bytes.
    fn copy_backlog(&self, size: &Size) -> Result<Round<u64>> {
        let process = Pid::from_raw(self.copying_process as i32).context("invalid process id")?;
        kill_process(process, Signal::STOP)?;
        let backlog = Flood { bytes: size.bytes(MIB), batch_records: BATCH_RECORDS }.run(&self.source_topic)?;
        let source_ends = self.source_topic.end_offsets()?;

        self.processes.measure(|| {
            kill_process(process, Signal::CONT)?;
            let began = Instant::now();
            while self.target_topic.end_offsets()? != source_ends {
                ensure!(began.elapsed() < TIMEOUT, "the target has not reached the offsets {source_ends:?}");
                thread::sleep(POLL_INTERVAL);
            }
            Ok(backlog.bytes)
        })
    }
}
