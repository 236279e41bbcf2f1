//! Three brokers of Apache Kafka with three replicas, and three brokers of Lockgate on a bucket that takes 50 ms for each
//! request, with each kind of acknowledgement. All of them encrypt the connections between brokers.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use lockgate_client::admin::NewTopic;
use serde::Deserialize;
use serde_json::{Value, json};

use super::measure::{Latency, fill_page_cache, median, mib};
use crate::bench_kafka::clients::librdkafka_produces;
use crate::bench_kafka::fixture::Access;
use crate::bench_kafka::report::Spread;
use lockgate_harness::availability::leaders;
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options, Usage};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::kafka::{Kafka, KafkaNode, KafkaOptions};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{installed, workspace};
use lockgate_harness::requests::produce;
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, Login};

/// MiB of records for each run.
pub const MIB: usize = 512;
const TOPIC: &str = "bench-cluster";
const PARTITIONS: i32 = 6;
const REPLICAS: usize = 3;
const RECORD: usize = 1024;
const ROUNDS: usize = 3;
const RECORDS: usize = 300;
const TRANSACTIONS: usize = 100;
/// Duration of a request to the bucket, in addition to that of the emulator.
const REQUEST: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(60);
/// Time of the load of 1 MiB/s.
const STEADY: Duration = Duration::from_secs(10);

/// The compared clusters.
enum Side {
    Kafka(Vec<Kafka>),
    Lockgate(Box<Cluster>),
}

/// What one round measures.
struct Figures {
    produced: Latency,
    committed: Latency,
    cpu_per_gib: f64,
    mib_per_second: f64,
}

#[derive(Deserialize)]
struct Waited {
    produced: Vec<f64>,
    committed: Vec<f64>,
}

/// Prints the table.
pub fn run(mib_wanted: usize) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let sides = [
        ("Apache Kafka, 3 replicas", Side::Kafka(start_kafka(folder.path(), TOPIC, PARTITIONS)?)),
        ("Lockgate, journal", Side::lockgate("journal")?),
        ("Lockgate, bucket", Side::lockgate("bucket")?),
    ];
    let mut rounds: [Vec<Figures>; 3] = Default::default();
    for round in 0..=ROUNDS {
        for ((_, side), rounds) in sides.iter().zip(&mut rounds) {
            fill_page_cache(folder.path())?;
            let figures = side.measure(mib_wanted)?;
            // The first round warms the JVMs up.
            if round > 0 {
                rounds.push(figures);
            }
        }
    }
    println!(
        "{:<26} {:>8} {:>20} {:>10} {:>8} {:>20} {:>8} {:>12} {:>10}",
        "three brokers, 1 KiB", "p50 ms", "p99 ms", "commit p50", "p99", "CPU s/GiB", "MiB/s", "peak MiB", "PUT/s"
    );
    super::figures::begin("cluster", "all");
    for ((name, side), rounds) in sides.iter().zip(rounds) {
        let middle = |figure: fn(&Figures) -> f64| median(rounds.iter().map(figure).collect(), |value: &f64| *value);
        let spread = |figure: fn(&Figures) -> f64| Spread::of(rounds.iter().map(figure).collect()).to_string();
        let peak = side.usage()?.iter().map(|usage| mib(usage.peak_bytes)).fold(0.0, f64::max);
        for (measure, value) in [
            ("p50 ms", middle(|figures| figures.produced.p50)),
            ("p99 ms", middle(|figures| figures.produced.p99)),
            ("commit p50 ms", middle(|figures| figures.committed.p50)),
            ("CPU s/GiB", middle(|figures| figures.cpu_per_gib)),
            ("MiB/s", middle(|figures| figures.mib_per_second)),
            ("peak MiB", peak),
        ] {
            super::figures::record(&format!("{name}: {measure}"), value);
        }
        println!(
            "{name:<26} {:>8.2} {:>20} {:>10.1} {:>8.1} {:>20} {:>8.0} {:>12.0} {:>10}",
            middle(|figures| figures.produced.p50),
            spread(|figures| figures.produced.p99),
            middle(|figures| figures.committed.p50),
            middle(|figures| figures.committed.p99),
            spread(|figures| figures.cpu_per_gib),
            middle(|figures| figures.mib_per_second),
            peak,
            side.puts_at_steady_load()?.map_or("-".to_owned(), |puts| format!("{puts:.1}")),
        );
    }
    println!();
    Ok(())
}

/// Three nodes of Apache Kafka, with a topic that has three replicas.
pub(super) fn start_kafka(folder: &Path, name: &str, partitions: i32) -> Result<Vec<Kafka>> {
    let settings = KafkaNodes::new(folder)?;
    let nodes = (1..=REPLICAS).map(|id| settings.start(id)).collect::<Result<Vec<_>>>()?;
    create_kafka_topic(&nodes[0], name, partitions)?;
    Ok(nodes)
}

/// What the nodes of one cluster of Apache Kafka have in common.
pub(super) struct KafkaNodes(KafkaNode);

impl KafkaNodes {
    pub(super) fn new(folder: &Path) -> Result<Self> {
        KafkaNode::first(folder).map(Self)
    }

    /// Starts the node with this id. Node 1 has to be started first.
    pub(super) fn start(&self, id: usize) -> Result<Kafka> {
        self.start_with(id, KafkaOptions { heap: "1G", ..KafkaOptions::default() })
    }

    pub(super) fn start_with(&self, id: usize, options: KafkaOptions) -> Result<Kafka> {
        Kafka::start(&KafkaOptions { node: Some(KafkaNode { id, ..self.0.clone() }), ..options })
    }
}

/// Creates a topic with three replicas.
pub(super) fn create_kafka_topic(node: &Kafka, name: &str, partitions: i32) -> Result<()> {
    let operator = Operator::plain(node.plaintext_address())?;
    let topic = [NewTopic {
        name: name.to_owned(),
        partitions: Some(partitions),
        replication_factor: Some(REPLICAS as i16),
        configs: Default::default(),
    }];
    until(TIMEOUT, "the topic is created", || {
        operator.wait(operator.admin().create_topics(&topic, false)).ok()?.remove(name)?.ok()
    })?;
    Ok(())
}

impl Side {
    fn lockgate(acknowledge: &str) -> Result<Self> {
        let cluster = vec![format!("acknowledge = {acknowledge:?}")];
        let options = Options { plaintext: true, cluster, ..Options::default() };
        let cluster = Cluster::start_with_latency(3, REQUEST, &options)?;
        cluster.settled()?;
        Operator::of(&cluster.brokers[0])?.topic(TOPIC, PARTITIONS, &[])?;
        Ok(Self::Lockgate(Box::new(cluster)))
    }

    fn bootstrap(&self) -> String {
        let ports: Vec<_> = match self {
            Self::Kafka(nodes) => nodes.iter().map(|node| node.plaintext_address().port()).collect(),
            Self::Lockgate(cluster) => cluster.brokers.iter().map(|broker| broker.plaintext_address().port()).collect(),
        };
        ports.iter().map(|port| format!("localhost:{port}")).collect::<Vec<_>>().join(",")
    }

    /// The settings of librdkafka for a connection with TLS. A login adds nothing to the time of a request.
    fn tls_settings(&self) -> Result<Value> {
        match self {
            Self::Kafka(nodes) => Ok(json!({
                "bootstrap.servers": nodes[0].tls_address().to_string(),
                "security.protocol": "SSL",
                "enable.ssl.certificate.verification": false,
            })),
            Self::Lockgate(cluster) => {
                let broker = &cluster.brokers[0];
                let login = admin_login(broker)?;
                Ok(json!({
                    "bootstrap.servers": format!("localhost:{}", broker.address().port()),
                    "security.protocol": "SASL_SSL",
                    "ssl.ca.location": broker.ca_path(),
                    "sasl.mechanism": "SCRAM-SHA-256",
                    "sasl.username": login.user,
                    "sasl.password": login.password,
                }))
            }
        }
    }

    fn usage(&self) -> Result<Vec<Usage>> {
        match self {
            Self::Kafka(nodes) => nodes.iter().map(Kafka::usage).collect(),
            Self::Lockgate(cluster) => cluster.brokers.iter().map(Broker::usage).collect(),
        }
    }

    fn cpu_seconds(&self) -> Result<f64> {
        Ok(self.usage()?.iter().map(|usage| usage.cpu_seconds).sum())
    }

    fn measure(&self, mib_wanted: usize) -> Result<Figures> {
        let output = Command::new(installed("venv/bin/python")?)
            .arg(workspace().join("tests/clients/python/latency_client.py"))
            .args([&self.tls_settings()?.to_string(), TOPIC, &RECORDS.to_string(), &TRANSACTIONS.to_string()])
            .output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let Waited { produced, committed } = serde_json::from_slice(&output.stdout)?;
        let login = Login { user: String::new(), password: String::new() };
        let access = Access { bootstrap: self.bootstrap(), ca: None, login };
        let before = self.cpu_seconds()?;
        let run = librdkafka_produces(&access, TOPIC, RECORD, (mib_wanted << 20) / RECORD)?;
        let mib_sent = mib_wanted as f64;
        Ok(Figures {
            produced: Latency::of(produced),
            committed: Latency::of(committed),
            cpu_per_gib: (self.cpu_seconds()? - before) / (mib_sent / 1024.0),
            mib_per_second: mib_sent / run.seconds,
        })
    }

    /// Objects written to the bucket in a second while producers send 1 MiB/s, without those for other reasons.
    fn puts_at_steady_load(&self) -> Result<Option<f64>> {
        let Self::Lockgate(cluster) = self else { return Ok(None) };
        let puts = || -> Result<f64> {
            let of = |broker: &Broker| -> Result<f64> {
                let metrics = broker.metrics()?;
                let name = "lockgate_bucket_requests_total{kind=\"put\"}";
                let line = metrics.lines().find_map(|line| line.strip_prefix(name)).context("a metric is missing")?;
                Ok(line.trim().parse()?)
            };
            cluster.brokers.iter().map(of).sum()
        };
        // Waits while the files of the unthrottled load are merged.
        thread::sleep(Duration::from_secs(20));
        let leaders = leaders(cluster.brokers[0].plaintext_address(), TOPIC)?;
        let before = puts()?;
        let began = Instant::now();
        thread::scope(|scope| {
            let sending: Vec<_> =
                leaders.iter().map(|(partition, port)| scope.spawn(|| send_steadily(*partition, *port))).collect();
            sending.into_iter().try_for_each(|one| one.join().map_err(|_| anyhow::anyhow!("a producer panicked"))?)
        })?;
        Ok(Some((puts()? - before) / began.elapsed().as_secs_f64()))
    }
}

/// Sends this partition's part of 1 MiB/s, in batches of 32 KiB.
fn send_steadily(partition: i32, port: u16) -> Result<()> {
    let mut connection = Connection::plain(([127, 0, 0, 1], port).into())?;
    let batch = Batch::of(std::iter::repeat_n(Bytes::from(vec![b'x'; RECORD]), 32)).encode().freeze();
    let pause = Duration::from_secs(1) * PARTITIONS as u32 / 32;
    let began = Instant::now();
    for sent in 1.. {
        produce(&mut connection, TOPIC, partition, batch.clone())?;
        if began.elapsed() >= STEADY {
            break;
        }
        thread::sleep((pause * sent).saturating_sub(began.elapsed()));
    }
    Ok(())
}
