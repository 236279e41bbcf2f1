//! A mirror beside MirrorMaker 2, which both copy a topic from Apache Kafka to Lockgate, and the cost of idle mirrored
//! partitions.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_common::extensions::{MirrorSecrets, MirrorStatus};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::kafka::{Kafka, KafkaOptions};
use lockgate_harness::mirror_maker::{MirrorMaker, TIMEOUT};
use lockgate_harness::mirrors::plain_spec;
use lockgate_harness::operator::Operator;
use lockgate_harness::until;

use super::load::{Flood, Produced, Topic};
use super::measure::{Cost, median, mib};
use super::metered::{MeteredCluster, Setup};
use super::partitions::TopicShape;
use super::rows::{self, Goal, Row, Size, print_figure, print_goal};

const TOPIC: &str = "bench-mirror";
const PARTITIONS: usize = 12;
const MIB: u64 = 4_096;
const ROUNDS: usize = 3;
/// Records of a batch: those in the default `batch.size` of Java's producer, and in a large one.
const SMALL: usize = 15;
const LARGE: usize = 256;
/// The part of a topic that is copied before the measurement, so that the JVM's start and compiler do not count.
const WARM_UP: f64 = 0.25;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const IDLE: Duration = Duration::from_secs(180);
const LARGE_TOPICS: TopicShape = TopicShape { topics: 100, each: 100 };
const SMALL_TOPICS: TopicShape = TopicShape { topics: 10_000, each: 1 };

const ROWS: &[Row] = &[
    Row {
        name: "small",
        title: "batches of 15 KiB to a single broker",
        is_default: true,
        run: |size| copy(size, SMALL, Target::single),
    },
    Row {
        name: "large",
        title: "batches of 256 KiB to a single broker",
        is_default: true,
        run: |size| copy(size, LARGE, Target::single),
    },
    Row {
        name: "bucket",
        title: "batches of 15 KiB to a cluster of one broker",
        is_default: true,
        run: |size| copy(size, SMALL, Target::on_bucket),
    },
    Row {
        name: "idle",
        title: "100 idle topics with 100 partitions each, from Apache Kafka",
        is_default: true,
        run: |size| idle(size, start_kafka()?.plaintext_address(), LARGE_TOPICS),
    },
    Row {
        name: "idle-topics",
        title: "10,000 idle topics with one partition each, from Lockgate",
        is_default: true,
        run: |size| idle(size, Target::single()?.address(), SMALL_TOPICS),
    },
];

pub(super) fn run(args: &[String]) -> Result<()> {
    rows::run("mirror", ROWS, args)
}

/// A broker with default settings.
enum Target {
    Single(Box<Broker>),
    OnBucket(Box<MeteredCluster>),
}

impl Target {
    fn single() -> Result<Self> {
        let options = Options { plaintext: true, real_timing: true, ..Options::default() };
        Ok(Self::Single(Box::new(Broker::start(&options)?)))
    }

    fn on_bucket() -> Result<Self> {
        Ok(Self::OnBucket(Box::new(MeteredCluster::start(Setup::default())?)))
    }

    fn broker(&self) -> &Broker {
        match self {
            Self::Single(broker) => broker,
            Self::OnBucket(cluster) => &cluster.brokers[0],
        }
    }

    fn address(&self) -> SocketAddr {
        self.broker().plaintext_address()
    }
}

#[derive(Clone, Copy)]
struct Figures {
    mib_per_second: f64,
    cpu_seconds_per_gib: f64,
}

fn start_kafka() -> Result<Kafka> {
    Kafka::start(&KafkaOptions { heap: "1G", ..KafkaOptions::default() })
}

fn copy(size: &Size, batch_records: usize, start_target: fn() -> Result<Target>) -> Result<()> {
    let kafka = start_kafka()?;
    let bytes = size.bytes(MIB);
    let source = kafka.plaintext_address();
    size.fill_page_cache(bytes)?;
    Operator::plain(source)?.topic(TOPIC, PARTITIONS as i32, &[])?;
    let topic = Topic::when_open(source, TOPIC, PARTITIONS)?;
    let produced = Flood { bytes, batch_records }.run(&topic)?;
    topic.check_ends(&produced)?;

    let mut theirs = Vec::new();
    let mut ours = Vec::new();
    for _ in 0..ROUNDS {
        theirs.push(with_mirror_maker(source, &start_target()?, &produced)?);
        ours.push(with_mirror(source, &start_target()?, &produced)?);
    }
    let [theirs, ours] = [theirs, ours].map(|runs| Figures {
        mib_per_second: median(runs.clone(), |run| run.mib_per_second).mib_per_second,
        cpu_seconds_per_gib: median(runs, |run| run.cpu_seconds_per_gib).cpu_seconds_per_gib,
    });
    print_figure("MirrorMaker 2, MiB/s", theirs.mib_per_second);
    print_figure("mirror, MiB/s", ours.mib_per_second);
    print_goal("ratio of the throughputs", ours.mib_per_second / theirs.mib_per_second, Goal::AtLeast(2.0));
    print_figure("MirrorMaker 2 and the target, CPU s/GiB", theirs.cpu_seconds_per_gib);
    print_figure("the target with its mirror, CPU s/GiB", ours.cpu_seconds_per_gib);
    print_goal("ratio of the CPU times", ours.cpu_seconds_per_gib / theirs.cpu_seconds_per_gib, Goal::AtMost(0.25));
    Ok(())
}

fn with_mirror(source: SocketAddr, target: &Target, produced: &Produced) -> Result<Figures> {
    let operator = Operator::plain(target.address())?;
    let mirror = operator.create_mirror("bench", plain_spec(&[source], &[TOPIC]), MirrorSecrets::default())?;
    measure(target, produced, || Ok(0.0)).with_context(|| format!("{:?}", mirror.status()))
}

fn with_mirror_maker(source: SocketAddr, target: &Target, produced: &Produced) -> Result<Figures> {
    let address = target.address();
    let tasks = thread::available_parallelism()?;
    Operator::plain(address)?.topic(TOPIC, PARTITIONS as i32, &[])?;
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
    measure(target, produced, || Ok(mirror.usage()?.cpu_seconds)).with_context(|| mirror.log())
}

/// Watches the target until it has all records. `other_cpu`: the processor time of the copying program, if there is one.
fn measure(target: &Target, produced: &Produced, other_cpu: impl Fn() -> Result<f64>) -> Result<Figures> {
    let topic = Topic::when_open(target.address(), TOPIC, PARTITIONS)?;
    let records = produced.records.values().sum::<i64>() as f64;
    let reach = |part: f64| {
        let began = Instant::now();
        loop {
            let copied = topic.end_offsets()?.iter().sum::<i64>() as f64 / records;
            if copied >= part {
                return Ok((copied, Instant::now(), target.broker().usage()?.cpu_seconds + other_cpu()?));
            }
            ensure!(began.elapsed() < TIMEOUT, "timed out after {:.0} % of the records", copied * 100.0);
            thread::sleep(POLL_INTERVAL);
        }
    };
    let (copied, began, cpu_before) = reach(WARM_UP)?;
    ensure!(copied < 1.0, "all records were copied before the measurement began; increase --mib");
    let (_, ended, cpu) = reach(1.0)?;
    topic.check_ends(produced)?;
    let measured = mib(produced.bytes) * (1.0 - copied);
    Ok(Figures {
        mib_per_second: measured / (ended - began).as_secs_f64(),
        cpu_seconds_per_gib: (cpu - cpu_before) / (measured / 1024.0),
    })
}

fn idle(size: &Size, source: SocketAddr, shape: TopicShape) -> Result<()> {
    shape.create(source)?;
    // Kafka refuses records until it has created a partition's files.
    until(TIMEOUT, "all partitions accept records", || shape.produce(source).ok())?;
    let has_all = |status: &MirrorStatus| {
        let partitions = status.topics.iter().flat_map(|topic| &topic.partitions);
        let copied = partitions.filter(|partition| partition.end > Some(0) && partition.end == partition.source_end);
        status.error.is_none() && copied.count() == shape.topics * shape.each
    };
    let targets = [("single broker", Target::single as fn() -> _), ("cluster of one broker", Target::on_bucket)];
    for (name, start_target) in targets {
        let target = start_target()?;
        let operator = Operator::plain(target.address())?;
        let mirror = operator.create_mirror("bench", plain_spec(&[source], &["*"]), MirrorSecrets::default())?;
        mirror.until("all partitions are mirrored", has_all)?;
        // The flushes and checkpoints of the first records end meanwhile.
        thread::sleep(size.duration(IDLE) / 2);
        let ((), cost) = Cost::of(target.broker(), || {
            thread::sleep(size.duration(IDLE));
            Ok(())
        })?;
        ensure!(has_all(&mirror.status()?), "the mirror has stopped working");
        let percent = 100.0 * cost.cpu / cost.elapsed.as_secs_f64();
        print_goal(&format!("{name}, % of a core"), percent, Goal::AtMost(2.0));
        print_figure(&format!("{name}, resident MiB"), mib(target.broker().usage()?.resident_bytes));
    }
    Ok(())
}
