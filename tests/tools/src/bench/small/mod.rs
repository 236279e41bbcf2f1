//! Many partitions, small batches and consumers at the end of the log, and brokers without clients.
//!
//! `LOCKGATE_BASELINE` names another build of the broker, which is measured as well.

mod disk;
mod slow_journal;

use std::fs;
use std::io::{BufRead, BufReader, Lines};
use std::net::SocketAddr;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{Brokers, Groups, Partitions, RecordsPerSecond};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::Operator;
use lockgate_harness::program::{QUICK_JVM, installed, workspace};

use super::disk_probe::{let_disk_rest, probe_disk};
use super::load::Topic;
use super::measure::fill_page_cache;
use super::metered::{JOURNAL, MeteredCluster, Setup, wait_for_journals};
use super::processes::Processes;
use super::rows::Goal::AtMost;
use super::rows::{self, Row, Size, print_figure, print_goal};
use super::store::PREFIX;
use super::warm_up::warm_up;
use super::{baseline, machines};

pub(super) const TOPIC: &str = "bench-small";
/// The everyday load: 500 records a second in 300 partitions, and one group.
pub(super) const EVERYDAY_PARTITIONS: usize = 300;
const EVERYDAY_RATE: usize = 500;
const WARM_UP_ROUND: Duration = Duration::from_secs(10);
const DURATION: Duration = Duration::from_secs(60);

const ROWS: &[Row] = &[
    Row { name: "disk", title: "one broker's latency beside its disk's", is_default: false, run: disk::latency },
    Row { name: "everyday", title: "three brokers, the everyday load, no warm-up", is_default: false, run: everyday },
    Row {
        name: "slow-journal",
        title: "requests to the bucket with journals on slow disks; needs root",
        is_default: false,
        run: slow_journal::requests,
    },
    Row { name: "cluster", title: "three brokers, 300 partitions, franz-go", is_default: true, run: cluster },
    Row {
        name: "partitions",
        title: "one broker, 500 records a second",
        is_default: true,
        run: |size| partitions(size, Brokers(1), Groups(1)),
    },
    Row {
        name: "partitions-cluster",
        title: "the same on three brokers",
        is_default: true,
        run: |size| partitions(size, Brokers(3), Groups(1)),
    },
    Row {
        name: "partitions-groups",
        title: "one broker, 30 groups",
        is_default: true,
        run: |size| partitions(size, Brokers(1), Groups(30)),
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
];

pub(super) fn run(args: &[String]) -> Result<()> {
    rows::run("small", ROWS, args)
}

/// This build, and the baseline if there is one.
fn programs() -> Vec<(&'static str, Option<String>)> {
    [("", None)].into_iter().chain(baseline().map(|path| (", baseline", Some(path)))).collect()
}

fn with_brokers<T>(
    count: impl Into<Brokers>,
    program: Option<&str>,
    partitions: impl Into<Partitions<usize>>,
    run: impl FnOnce(&[Broker]) -> Result<T>,
) -> Result<T> {
    let Brokers(count) = count.into();
    let Partitions(partitions) = partitions.into();
    if count > 1 {
        let setup = Setup { brokers: count, settings: &[JOURNAL], program, ..Setup::default() };
        let cluster = MeteredCluster::start(setup)?;
        cluster.create_topic(TOPIC, partitions)?;
        wait_for_journals(&cluster.brokers)?;
        return run(&cluster.brokers);
    }
    run(&[single_broker(program, partitions)?])
}

fn single_broker(program: Option<&str>, partitions: usize) -> Result<Broker> {
    let options =
        Options { plaintext: true, real_timing: true, program: program.map(str::to_owned), ..Options::default() };
    let broker = Broker::start(&options)?;
    Operator::plain(broker.plaintext_address())?.create_topic(TOPIC, partitions as i32, &[])?;
    Ok(broker)
}

fn cpu_seconds(brokers: &[Broker]) -> Result<f64> {
    brokers.iter().map(|broker| Ok(broker.usage()?.cpu_seconds)).sum()
}

fn franz_go(
    address: SocketAddr,
    partitions: impl Into<Partitions<usize>>,
    rate: impl Into<RecordsPerSecond>,
    groups: impl Into<Groups>,
) -> Result<Command> {
    let Partitions(partitions) = partitions.into();
    let RecordsPerSecond(rate) = rate.into();
    let Groups(groups) = groups.into();
    let mut command = Command::new(installed("franz_go_small")?);
    command.args([&address.to_string(), TOPIC]).args([partitions, rate, groups].map(|number| number.to_string()));
    Ok(command)
}

fn everyday_client(address: SocketAddr) -> Result<Command> {
    franz_go(address, EVERYDAY_PARTITIONS, EVERYDAY_RATE, Groups(1))
}

/// A client whose measured time has begun.
struct RunningClient {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl RunningClient {
    fn start(mut command: Command, duration: Duration) -> Result<Self> {
        let mut process = command.arg(duration.as_secs().to_string()).stdout(Stdio::piped()).spawn()?;
        let lines = BufReader::new(process.stdout.take().context("no output")?).lines();
        let mut client = Self { process, lines };
        ensure!(client.lines.next().transpose()?.as_deref() == Some("ready"), "the client ended before it was ready");
        Ok(client)
    }

    /// Waits for its p99 from producer to consumer (ms).
    fn finish(mut self) -> Result<f64> {
        let result = self.lines.next().context("the client ended without a result")??;
        ensure!(self.process.wait()?.success(), "the client failed");
        Ok(result.rsplit(' ').next().unwrap_or_default().parse()?)
    }
}

impl Drop for RunningClient {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

/// Prints the brokers' share of a core and the p99 from producer to consumer, and returns the former.
fn measure(name: &str, size: &Size, client: Command, brokers: &Processes) -> Result<f64> {
    let_disk_rest()?;
    let client = RunningClient::start(client, size.duration(DURATION))?;
    let probed = probe_disk(|| brokers.measure(|| client.finish()))?;

    let round = probed.result;
    print_figure(&format!("{name}: % of a core"), round.percent_of_a_core());
    print_figure(&format!("{name}: idle share"), round.idle_share);
    print_figure(&format!("{name}: p99 ms"), round.valid_latency(round.result));
    print_figure(&format!("{name}: p99 ms of the disk"), probed.disk_p99_ms);
    Ok(round.percent_of_a_core())
}

/// Warms one side of a comparison with the everyday load, and measures it. The topic must exist.
pub(super) fn measure_everyday_load(name: &str, size: &Size, address: SocketAddr, brokers: &Processes) -> Result<()> {
    const UNTIL_DROPPED: Duration = Duration::from_secs(24 * 3600);
    Topic::when_open(address, TOPIC, EVERYDAY_PARTITIONS)?;
    fill_page_cache(size.folder())?;

    let mut client = RunningClient::start(everyday_client(address)?, UNTIL_DROPPED)?;
    warm_up(name, || {
        brokers.measure(|| {
            sleep(WARM_UP_ROUND);
            ensure!(client.process.try_wait()?.is_none(), "the client failed");
            Ok(())
        })
    })?;
    drop(client);

    measure(name, size, everyday_client(address)?, brokers)?;
    print_figure(&format!("{name}: peak MiB"), brokers.peak_mib()?);
    Ok(())
}

fn everyday(size: &Size) -> Result<()> {
    for (build, program) in programs() {
        with_brokers(Brokers(3), program.as_deref(), EVERYDAY_PARTITIONS, |brokers| {
            let client = everyday_client(brokers[0].plaintext_address())?;
            measure(&format!("everyday load{build}"), size, client, &Processes::of_brokers(brokers)?)
        })?;
    }
    Ok(())
}

fn cluster(size: &Size) -> Result<()> {
    for (build, program) in programs() {
        with_brokers(Brokers(3), program.as_deref(), Partitions(300), |brokers| {
            let client = franz_go(brokers[0].plaintext_address(), Partitions(300), RecordsPerSecond(2_000), Groups(1))?;
            measure(&format!("2000 records a second{build}"), size, client, &Processes::of_brokers(brokers)?)
        })?;
    }
    Ok(())
}

fn partitions(size: &Size, Brokers(brokers): Brokers, Groups(groups): Groups) -> Result<()> {
    for (build, program) in programs() {
        let [few, many] = [3, 3_000].map(|count| {
            with_brokers(brokers, program.as_deref(), count, |brokers| {
                let client = franz_go(brokers[0].plaintext_address(), count, RecordsPerSecond(500), groups)?;
                measure(&format!("{count} partitions{build}"), size, client, &Processes::of_brokers(brokers)?)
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
        cluster.create_topic(TOPIC, Partitions(300))?;
        wait_for_journals(&cluster.brokers)?;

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
        measure(&format!("2000 records a second{build}"), size, client, &Processes::of_brokers(&cluster.brokers)?)?;
    }
    Ok(())
}

fn idle(size: &Size) -> Result<()> {
    let duration = size.duration(DURATION);
    for ((build, program), count) in programs().into_iter().flat_map(|build| [(build.clone(), 1), (build, 3)]) {
        with_brokers(count, program.as_deref(), Partitions(1_000), |brokers| {
            sleep(duration / 4);
            let cpu = cpu_seconds(brokers)?;
            let wakeups = wake_ups(brokers)?;
            sleep(duration);
            let per_second = |amount: f64| amount / duration.as_secs_f64() / count as f64;
            let cores = cpu_seconds(brokers)? - cpu;
            let wakeups = wake_ups(brokers)? - wakeups;
            print_goal(&format!("one of {count}: % of a core{build}"), per_second(cores) * 100.0, AtMost(0.33));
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

/// How often the brokers' threads have slept. Threads that have ended do not count.
fn wake_ups(brokers: &[Broker]) -> Result<f64> {
    let mut sum = 0.0;
    for broker in brokers {
        for thread in fs::read_dir(format!("/proc/{}/task", broker.process_id()?))? {
            let status = fs::read_to_string(thread?.path().join("status")).unwrap_or_default();
            if let Some(count) = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")) {
                sum += count.trim().parse::<f64>()?;
            }
        }
    }
    Ok(sum)
}
