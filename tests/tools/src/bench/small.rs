//! Many partitions, small batches and consumers at the end of the log, and brokers without clients.
//!
//! `LOCKGATE_BASELINE` names another build of the broker, which is measured as well.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::kafka::{Kafka, KafkaOptions};
use lockgate_harness::operator::Operator;
use lockgate_harness::program::{QUICK_JVM, installed, workspace};

use super::cluster::start_kafka;
use super::machines;
use super::metered::{JOURNAL, MeteredCluster, Setup};
use super::rows::Goal::AtMost;
use super::rows::{self, Row, Size, print_figure, print_goal};
use super::store::PREFIX;

const TOPIC: &str = "bench-small";
const DURATION: Duration = Duration::from_secs(60);

const ROWS: &[Row] = &[
    Row { name: "cluster", title: "three brokers, 300 partitions, franz-go", is_default: true, run: cluster },
    Row {
        name: "partitions",
        title: "one broker, 500 records a second",
        is_default: true,
        run: |size| partitions(size, 1, 1),
    },
    Row {
        name: "partitions-cluster",
        title: "the same on three brokers",
        is_default: true,
        run: |size| partitions(size, 3, 1),
    },
    Row {
        name: "partitions-groups",
        title: "one broker, 30 groups",
        is_default: true,
        run: |size| partitions(size, 1, 30),
    },
    Row { name: "java", title: "three brokers, 300 partitions, Java's defaults, TLS", is_default: true, run: java },
    Row { name: "idle", title: "1,000 partitions without clients", is_default: true, run: idle },
    Row {
        name: "machines",
        title: "three brokers of `init --size small`; needs root",
        is_default: true,
        run: machines::lockgate,
    },
    Row {
        name: "machines-kafka",
        title: "the smallest machines for Apache Kafka; needs root",
        is_default: true,
        run: machines::kafka,
    },
    Row { name: "kafka", title: "Apache Kafka, 300 partitions, 500 records a second", is_default: true, run: kafka },
];

pub(super) fn run(args: &[String]) -> Result<()> {
    rows::run("small", ROWS, args)
}

/// This build, and the baseline if there is one.
fn programs() -> Vec<(&'static str, Option<String>)> {
    let baseline = std::env::var("LOCKGATE_BASELINE").ok().filter(|path| !path.is_empty());
    [("", None)].into_iter().chain(baseline.map(|path| (", baseline", Some(path)))).collect()
}

fn with_brokers<T>(
    count: usize,
    program: Option<&str>,
    partitions: usize,
    run: impl FnOnce(&[Broker]) -> Result<T>,
) -> Result<T> {
    if count > 1 {
        let cluster =
            MeteredCluster::start(Setup { brokers: count, settings: &[JOURNAL], program, ..Setup::default() })?;
        cluster.create_topic(TOPIC, partitions)?;
        return run(&cluster.brokers);
    }
    let options =
        Options { plaintext: true, real_timing: true, program: program.map(str::to_owned), ..Options::default() };
    let broker = Broker::start(&options)?;
    Operator::plain(broker.plaintext_address())?.topic(TOPIC, partitions as i32, &[])?;
    run(&[broker])
}

fn cpu_seconds(brokers: &[Broker]) -> Result<f64> {
    brokers.iter().map(|broker| Ok(broker.usage()?.cpu_seconds)).sum()
}

fn franz_go(address: SocketAddr, partitions: usize, rate: usize, groups: usize) -> Result<Command> {
    let mut command = Command::new(installed("franz_go_small")?);
    command.args([&address.to_string(), TOPIC]).args([partitions, rate, groups].map(|number| number.to_string()));
    Ok(command)
}

/// Prints the brokers' cores and the p99 from producer to consumer, and returns the cores.
fn measure(name: &str, size: &Size, mut client: Command, cpu: impl Fn() -> Result<f64>) -> Result<f64> {
    let mut child = client.arg(size.duration(DURATION).as_secs().to_string()).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
    ensure!(lines.next().transpose()?.as_deref() == Some("ready"), "the client ended before it was ready");
    let before = cpu()?;
    let started = Instant::now();
    let result = lines.next().context("the client ended without a result")??;
    let cores = (cpu()? - before) / started.elapsed().as_secs_f64();
    ensure!(child.wait()?.success(), "the client failed");
    print_figure(&format!("{name}: % of a core"), cores * 100.0);
    print_figure(&format!("{name}: p99 ms"), result.rsplit(' ').next().unwrap_or_default().parse()?);
    Ok(cores)
}

fn cluster(size: &Size) -> Result<()> {
    for (rate, goal) in [(2_000, 0.5), (500, 0.33)] {
        let mut cores = Vec::new();
        for (build, program) in programs() {
            cores.push(with_brokers(3, program.as_deref(), 300, |brokers| {
                let client = franz_go(brokers[0].plaintext_address(), 300, rate, 1)?;
                measure(&format!("{rate} records a second{build}"), size, client, || cpu_seconds(brokers))
            })?);
        }
        if let [own, baseline] = cores[..] {
            print_goal("CPU, relative to the baseline", own / baseline, AtMost(goal));
        }
    }
    Ok(())
}

fn partitions(size: &Size, brokers: usize, groups: usize) -> Result<()> {
    for (build, program) in programs() {
        let [few, many] = [3, 3_000].map(|count| {
            with_brokers(brokers, program.as_deref(), count, |brokers| {
                let client = franz_go(brokers[0].plaintext_address(), count, 500, groups)?;
                measure(&format!("{count} partitions{build}"), size, client, || cpu_seconds(brokers))
            })
        });
        print_goal(&format!("CPU, 3,000 relative to 3{build}"), many? / few?, AtMost(1.3));
    }
    Ok(())
}

fn java(size: &Size) -> Result<()> {
    for (build, program) in programs() {
        let setup = Setup { brokers: 3, settings: &[JOURNAL], program: program.as_deref(), ..Setup::default() };
        let cluster = MeteredCluster::start(setup)?;
        cluster.create_topic(TOPIC, 300)?;
        let object = |name: &str| anyhow::Ok(cluster.store.last_object(&format!("{PREFIX}/{name}"))?.1);
        let ca = size.folder().join("ca.pem");
        let path = size.folder().join("small.properties");
        fs::write(&ca, object("public/ca.pem")?)?;
        let login: serde_json::Value = serde_json::from_slice(&object("admin/admin.json")?)?;
        let settings = format!(
            "bootstrap.servers={}\nsecurity.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={}\n\
             sasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule \
             required username={} password={};\n",
            cluster.brokers[0].address(),
            ca.display(),
            login["username"],
            login["current"]["password"]
        );
        fs::write(&path, settings)?;
        let mut client = Command::new("java");
        client
            .args(QUICK_JVM)
            .args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp"])
            .arg(installed("java/4.4.0/lib")?.join("*"));
        client.arg(workspace().join("tests/clients/failover/Small.java")).arg(path).args([TOPIC, "2000"]);
        measure(&format!("2000 records a second{build}"), size, client, || cluster.cpu_seconds())?;
    }
    Ok(())
}

fn idle(size: &Size) -> Result<()> {
    let duration = size.duration(DURATION);
    for ((build, program), count) in programs().into_iter().flat_map(|build| [(build.clone(), 1), (build, 3)]) {
        with_brokers(count, program.as_deref(), 1_000, |brokers| {
            sleep(duration / 4);
            let cpu = cpu_seconds(brokers)?;
            let wakeups = context_switches(brokers)?;
            sleep(duration);
            let per_second = |amount: f64| amount / duration.as_secs_f64() / count as f64;
            let cores = cpu_seconds(brokers)? - cpu;
            let wakeups = context_switches(brokers)? - wakeups;
            print_goal(&format!("one of {count}: % of a core{build}"), per_second(cores) * 100.0, AtMost(1.0));
            let name = format!("one of {count}: wake-ups a second{build}");
            match count {
                1 => print_goal(&name, per_second(wakeups), AtMost(5.0)),
                _ => print_figure(&name, per_second(wakeups)),
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// The voluntary context switches of all threads that still run.
fn context_switches(brokers: &[Broker]) -> Result<f64> {
    let mut sum = 0.0;
    for broker in brokers {
        for thread in fs::read_dir(format!("/proc/{}/task", broker.process_id()?))? {
            let status = fs::read_to_string(thread?.path().join("status")).unwrap_or_default();
            let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
            sum += count.map_or(Ok(0.0), |count| count.trim().parse::<f64>())?;
        }
    }
    Ok(sum)
}

fn kafka(size: &Size) -> Result<()> {
    let run = |name: &str, nodes: &[Kafka]| {
        let client = franz_go(nodes[0].plaintext_address(), 300, 500, 1)?;
        measure(name, size, client, || nodes.iter().map(|node| Ok(node.usage()?.cpu_seconds)).sum()).map(drop)
    };
    let single = Kafka::start(&KafkaOptions { heap: "1G", ..KafkaOptions::default() })?;
    Operator::plain(single.plaintext_address())?.topic(TOPIC, 300, &[])?;
    run("one node", &[single])?;
    run("three replicas", &start_kafka(size.folder(), TOPIC, 300)?)
}
