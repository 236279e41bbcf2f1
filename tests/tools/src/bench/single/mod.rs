//! `make bench-kafka`: one broker of Lockgate and one of Apache Kafka, with their defaults and the same clients.
//! A baseline takes the place of Kafka.

mod side;

use std::path::Path;

use anyhow::{Context, Result, bail};

use self::side::{PREFIX, Side};
use super::clients::{Pace, Run, java_produces, librdkafka_consumes, librdkafka_produces};
use super::disk_probe::{Probed, let_disk_rest, probe_disk};
use super::measure::{fill_page_cache, mib};
use super::processes::Round;
use super::rows::{print_figure, print_median};
use super::warm_up::warm_up;
use super::{baseline, figures};

/// MiB of records in each round at full speed.
const MIB: usize = 256;
/// Measured rounds of each workload. The brokers take turns.
const ROUNDS: usize = 3;
/// The differences between two builds of Lockgate are smaller, and need more rounds.
const BASELINE_ROUNDS: usize = 7;
const PARTITIONS: i32 = 6;
const PACED_SECONDS: usize = 15;

enum Client {
    JavaProducer(Pace),
    LibrdkafkaProducer,
    LibrdkafkaConsumer,
}

struct Workload {
    name: &'static str,
    client: Client,
    record_bytes: usize,
    has_tls: bool,
}

/// Java's small batches come first, because many requests warm Kafka's JVM soonest.
const WORKLOADS: &[Workload] = &[
    Workload { name: "java", client: Client::JavaProducer(Pace::Unthrottled), record_bytes: 1024, has_tls: true },
    Workload {
        name: "java-paced",
        client: Client::JavaProducer(Pace::Paced(10_000)),
        record_bytes: 1024,
        has_tls: true,
    },
    Workload { name: "produce", client: Client::LibrdkafkaProducer, record_bytes: 1024, has_tls: true },
    Workload { name: "consume", client: Client::LibrdkafkaConsumer, record_bytes: 1024, has_tls: true },
    Workload { name: "consume-100", client: Client::LibrdkafkaConsumer, record_bytes: 100, has_tls: false },
];

/// The arguments are the MiB of a round and the names of workloads. Both are optional.
pub(super) fn run(args: &[String]) -> Result<()> {
    let mut round_mib = MIB;
    let mut workloads = Vec::new();
    for argument in args {
        match argument.parse() {
            Ok(number) => round_mib = number,
            Err(_) => workloads.push(find_workload(argument)?),
        }
    }
    if workloads.is_empty() {
        workloads.extend(WORKLOADS);
    }

    let folder = tempfile::tempdir()?;
    let_disk_rest()?;
    let lockgate = Side::lockgate("Lockgate", None)?;
    let other = match baseline() {
        Some(program) => Side::lockgate("baseline", Some(program))?,
        None => Side::kafka(folder.path())?,
    };
    let sides = [other, lockgate];

    for workload in workloads {
        println!("\n{}", workload.name);
        figures::begin("single", workload.name);
        Comparison::new(workload, round_mib, folder.path()).run(&sides)?;
    }

    println!("\nall workloads");
    figures::begin("single", "all");
    for side in &sides {
        print_figure(&format!("{}: peak MiB", side.name), side.processes.peak_mib()?);
        print_figure(&format!("{}: start, s", side.name), side.started_in.as_secs_f64());
    }
    Ok(())
}

fn find_workload(name: &str) -> Result<&'static Workload> {
    if let Some(workload) = WORKLOADS.iter().find(|workload| workload.name == name) {
        return Ok(workload);
    }
    let names: Vec<_> = WORKLOADS.iter().map(|workload| workload.name).collect();
    bail!("unknown workload {name:?}; the workloads are {}", names.join(", "))
}

/// One workload on both brokers.
struct Comparison<'a> {
    workload: &'a Workload,
    topic: String,
    /// The records of a round.
    records: usize,
    folder: &'a Path,
}

impl<'a> Comparison<'a> {
    fn new(workload: &'a Workload, round_mib: usize, folder: &'a Path) -> Self {
        let records = match workload.client {
            Client::JavaProducer(Pace::Paced(records_per_second)) => records_per_second * PACED_SECONDS,
            _ => (round_mib << 20) / workload.record_bytes,
        };
        Self { workload, topic: format!("{PREFIX}{}", workload.name), records, folder }
    }

    fn run(&self, sides: &[Side; 2]) -> Result<()> {
        for side in sides {
            fill_page_cache(self.folder)?;
            side.operator.create_topic(&self.topic, PARTITIONS, &[])?;
            if let Client::LibrdkafkaConsumer = self.workload.client {
                librdkafka_produces(&side.tls_access(), &self.topic, self.workload.record_bytes, self.records)?;
            }
            let_disk_rest()?;
            warm_up(side.name, || self.run_round(side))?;
        }

        let round_count = if baseline().is_some() { BASELINE_ROUNDS } else { ROUNDS };
        let mut rounds_by_side = [Vec::new(), Vec::new()];
        for _ in 0..round_count {
            for (side, rounds) in sides.iter().zip(&mut rounds_by_side) {
                fill_page_cache(self.folder)?;
                let_disk_rest()?;
                rounds.push(self.run_round(side)?);
            }
        }

        for (side, rounds) in sides.iter().zip(&rounds_by_side) {
            self.print(side.name, rounds);
            side.operator.purge_topic(&self.topic)?;
        }
        Ok(())
    }

    fn run_round(&self, side: &Side) -> Result<Round<Probed<Run>>> {
        let round = side.processes.measure(|| probe_disk(|| self.run_client(side)));
        round.with_context(|| format!("{} on {}", self.workload.name, side.name))
    }

    fn run_client(&self, side: &Side) -> Result<Run> {
        let access = if self.workload.has_tls { side.tls_access() } else { side.plain_access() };
        let record_bytes = self.workload.record_bytes;
        match self.workload.client {
            Client::JavaProducer(pace) => {
                java_produces(self.folder, &access, &self.topic, record_bytes, self.records, pace)
            }
            Client::LibrdkafkaProducer => librdkafka_produces(&access, &self.topic, record_bytes, self.records),
            Client::LibrdkafkaConsumer => {
                let new_group = format!("{PREFIX}{}", rand::random::<u64>());
                librdkafka_consumes(&access, &self.topic, &new_group, self.records)
            }
        }
    }

    fn print(&self, side: &str, rounds: &[Round<Probed<Run>>]) {
        let record_bytes = self.workload.record_bytes as u64;
        let bytes = record_bytes * self.records as u64;
        print_median(&format!("{side}: CPU s/GiB"), rounds, |round| round.cpu_seconds_per_gib(bytes));
        print_median(&format!("{side}: MiB/s"), rounds, |round| {
            round.result.result.records_per_second * mib(record_bytes)
        });
        print_median(&format!("{side}: idle share"), rounds, |round| round.idle_share);
        print_median(&format!("{side}: p99 ms of the disk"), rounds, |round| round.result.disk_p99_ms);

        if let Client::JavaProducer(Pace::Paced(_)) = self.workload.client {
            print_median(&format!("{side}: p99 ms"), rounds, |round| match round.result.result.latency {
                Some(latency) => round.valid_latency(latency.p99),
                None => f64::NAN,
            });
        }
    }
}
