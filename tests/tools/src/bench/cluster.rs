//! Three brokers of Apache Kafka with three replicas, and three of Lockgate with each kind of acknowledgement. All of them
//! encrypt the connections between brokers.
//!
//! One cluster runs at a time, because idle JVMs use the processor too. It gets small batches, then one record at a time,
//! then a producer at full speed, and at last loses a broker. Kafka with a flush for each batch gets only the small batches.

use std::net::SocketAddr;
use std::process::Command;

use anyhow::{Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::kafka::Kafka;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{installed, workspace};
use serde::Deserialize;
use serde_json::{Value, json};

use super::clients::{Access, librdkafka_produces};
use super::disk_probe::let_disk_rest;
use super::failover::takeover;
use super::kafka::{create_kafka_topic, start_kafka};
use super::load::Topic;
use super::measure::{Latency, fill_page_cache, mib};
use super::metered::{JOURNAL, wait_for_journals};
use super::processes::{Processes, Round};
use super::rows::{self, Row, Size, print_figure, print_median};
use super::small;
use super::store::{DataObjects, Delays, MeteredStore};
use super::warm_up::warm_up;

const TOPIC: &str = "bench-cluster";
/// Its name in the figures.
const EVERYDAY_LOAD: &str = "small batches";
const PARTITIONS: i32 = 6;
const RECORD_BYTES: usize = 1024;
const ROUNDS: usize = 3;
/// MiB of records in a round at full speed.
const MIB: u64 = 256;
/// Records and transactions in a round with one at a time.
const RECORDS: usize = 200;
const TRANSACTIONS: usize = 30;

const ROWS: &[Row] = &[
    Row { name: "journal", title: "Lockgate with the journal", is_default: true, run: |size| lockgate(size, JOURNAL) },
    Row { name: "kafka", title: "Apache Kafka with three replicas", is_default: true, run: kafka },
    Row { name: "kafka-flush", title: "the same with a flush for each batch", is_default: true, run: flushing_kafka },
    Row {
        name: "bucket",
        title: "Lockgate without the journal",
        is_default: true,
        run: |size| lockgate(size, "acknowledge = \"bucket\""),
    },
];

pub(super) fn run(args: &[String]) -> Result<()> {
    rows::run("cluster", ROWS, args)
}

fn kafka(size: &Size) -> Result<()> {
    let mut nodes = start_kafka(size.folder(), &[], small::TOPIC, small::EVERYDAY_PARTITIONS as i32)?;
    create_kafka_topic(&nodes[0], TOPIC, PARTITIONS)?;

    let side = Side {
        processes: Processes::of_kafka(&nodes)?,
        addresses: nodes.iter().map(Kafka::plaintext_address).collect(),
        tls_settings: json!({
            "bootstrap.servers": nodes[0].tls_address().to_string(),
            "security.protocol": "SSL",
            "enable.ssl.certificate.verification": false,
        }),
    };
    side.measure_loads(size)?;

    // The first node is the controller.
    let victim = 1;
    side.measure_failover(victim, || {
        nodes.remove(victim);
        Ok(())
    })
}

fn flushing_kafka(size: &Size) -> Result<()> {
    let properties = ["log.flush.interval.messages=1"];
    let nodes = start_kafka(size.folder(), &properties, small::TOPIC, small::EVERYDAY_PARTITIONS as i32)?;
    small::measure_everyday_load(EVERYDAY_LOAD, size, nodes[0].plaintext_address(), &Processes::of_kafka(&nodes)?)
}

fn lockgate(size: &Size, acknowledge: &str) -> Result<()> {
    let options = Options {
        plaintext: true,
        real_timing: true,
        journal_folder: true,
        cluster: vec![acknowledge.to_owned()],
        ..Options::default()
    };
    let store = MeteredStore::start(Delays::S3, DataObjects::Keep)?;
    let mut cluster = Cluster::of_store_at(store.address(), Brokers(3), |_| options.clone())?;
    cluster.settled()?;

    let broker = &cluster.brokers[0];
    let operator = Operator::of(broker)?;
    operator.create_topic(small::TOPIC, small::EVERYDAY_PARTITIONS as i32, &[])?;
    operator.create_topic(TOPIC, PARTITIONS, &[])?;
    if acknowledge == JOURNAL {
        wait_for_journals(&cluster.brokers)?;
    }

    let login = admin_login(broker)?;
    let side = Side {
        processes: Processes::of_brokers(&cluster.brokers)?,
        addresses: cluster.brokers.iter().map(Broker::plaintext_address).collect(),
        tls_settings: json!({
            "bootstrap.servers": format!("localhost:{}", broker.address().port()),
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": broker.ca_path(),
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": login.user,
            "sasl.password": login.password,
        }),
    };
    side.measure_loads(size)?;

    let victim = (cluster.controller()? + 1) % cluster.brokers.len();
    side.measure_failover(victim, || cluster.brokers[victim].kill())
}

/// A running cluster that has both topics.
struct Side {
    processes: Processes,
    /// The listeners without TLS.
    addresses: Vec<SocketAddr>,
    /// The settings of librdkafka for a connection with TLS. A login adds nothing to the time of a request.
    tls_settings: Value,
}

/// The output of `latency_client.py`: the milliseconds of each record and of each commit.
#[derive(Deserialize)]
struct Waits {
    produced: Vec<f64>,
    committed: Vec<f64>,
}

impl Side {
    fn measure_loads(&self, size: &Size) -> Result<()> {
        let address = self.addresses[0];
        Topic::when_open(address, TOPIC, PARTITIONS as usize)?;
        small::measure_everyday_load(EVERYDAY_LOAD, size, address, &self.processes)?;

        // Kafka's followers would pay for the idle partitions in each fetch of the other loads.
        Operator::plain(address)?.purge_topic(small::TOPIC)?;
        self.measure_one_at_a_time(size)?;
        self.measure_full_speed(size)
    }

    fn measure_one_at_a_time(&self, size: &Size) -> Result<()> {
        let rounds = self.warm_rounds("one at a time", size, || self.send_one_at_a_time())?;

        print_median("one at a time: idle share", &rounds, |round| round.idle_share);
        print_median("one at a time: p50 ms", &rounds, |round| {
            round.valid_latency(Latency::of(round.result.produced.clone()).p50)
        });
        print_median("one at a time: p99 ms", &rounds, |round| {
            round.valid_latency(Latency::of(round.result.produced.clone()).p99)
        });
        print_median("one at a time: commit p50 ms", &rounds, |round| {
            round.valid_latency(Latency::of(round.result.committed.clone()).p50)
        });
        Ok(())
    }

    fn send_one_at_a_time(&self) -> Result<Waits> {
        let output = Command::new(installed("venv/bin/python")?)
            .arg(workspace().join("tests/clients/python/latency_client.py"))
            .args([&self.tls_settings.to_string(), TOPIC, &RECORDS.to_string(), &TRANSACTIONS.to_string()])
            .output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    fn measure_full_speed(&self, size: &Size) -> Result<()> {
        let access = Access::plain(self.addresses[0]);
        let bytes = size.bytes(MIB);
        let records = bytes as usize / RECORD_BYTES;
        let rounds =
            self.warm_rounds("full speed", size, || librdkafka_produces(&access, TOPIC, RECORD_BYTES, records))?;

        print_median("full speed: MiB/s", &rounds, |round| round.result.records_per_second * mib(RECORD_BYTES as u64));
        print_median("full speed: CPU s/GiB", &rounds, |round| round.cpu_seconds_per_gib(bytes));
        print_figure("full speed: peak MiB", self.processes.peak_mib()?);
        Ok(())
    }

    /// Warms the cluster with a load, and returns the rounds that follow.
    fn warm_rounds<T>(&self, name: &str, size: &Size, load: impl Fn() -> Result<T>) -> Result<Vec<Round<T>>> {
        fill_page_cache(size.folder())?;
        warm_up(name, || self.processes.measure(&load))?;

        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            fill_page_cache(size.folder())?;
            let_disk_rest()?;
            rounds.push(self.processes.measure(&load)?);
        }
        Ok(rounds)
    }

    fn measure_failover(&self, victim: usize, kill: impl FnOnce() -> Result<()>) -> Result<()> {
        let mut others = self.addresses.clone();
        let failed = others.remove(victim);
        let_disk_rest()?;

        let takeover = takeover::measure(failed, &others, &[TOPIC.to_owned()], kill)?;
        print_figure("failover, s", takeover.took.as_secs_f64());
        Ok(())
    }
}
