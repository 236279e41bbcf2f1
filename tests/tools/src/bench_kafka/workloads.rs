//! The workloads and their measurement.

use anyhow::{Context, Result, ensure};

use super::clients::{Pace, Run, java_produces, librdkafka_consumes, librdkafka_produces};
use super::fixture::{BenchmarkFixture, Durability, Side};
use super::report::{Measure, Row, Spread};
use crate::bench::disk_probe::probe_disk;
use crate::bench::{fill_page_cache, mib};

/// Runs of each workload on each broker, alternating. The median counts.
pub(super) const RUNS: usize = 3;
/// Runs of each workload in a comparison with another build of Lockgate, where the differences are smaller.
const BASELINE_RUNS: usize = 7;
/// Partitions of every topic.
const PARTITIONS: i32 = 6;
/// Records a second of the producer with a fixed rate, and their number (a run of fifteen seconds).
const PACE: usize = 10_000;
const PACED: usize = 150_000;
/// Divides the number of records where Kafka flushes, which is much slower. With fewer records, a Java producer would
/// end before its warm-up.
const FLUSHED: usize = 4;

#[derive(Clone, Copy)]
enum Work {
    Produce,
    /// The producing workload whose records are read.
    Consume(&'static str),
    JavaProduce(Pace),
}

pub(super) struct Workload {
    /// The name of the workload and of its topic.
    name: &'static str,
    title: &'static str,
    work: Work,
    /// Bytes of a record.
    record: usize,
    tls: bool,
    /// Kafka flushes every batch. Lockgate does so by default.
    flushed: bool,
    measures: &'static [Measure],
}

use Measure::{Cpu, P50, P99, Throughput};

static WORKLOADS: [Workload; 11] = [
    Workload {
        name: "produce-1k",
        title: "produce 1 KiB",
        work: Work::Produce,
        record: 1024,
        tls: false,
        flushed: false,
        measures: &[Cpu, Throughput],
    },
    Workload {
        name: "consume-1k",
        title: "consume 1 KiB",
        work: Work::Consume("produce-1k"),
        record: 1024,
        tls: false,
        flushed: false,
        measures: &[Cpu, Throughput],
    },
    Workload {
        name: "produce-100",
        title: "produce 100 B",
        work: Work::Produce,
        record: 100,
        tls: false,
        flushed: false,
        measures: &[Cpu, Throughput],
    },
    Workload {
        name: "consume-100",
        title: "consume 100 B",
        work: Work::Consume("produce-100"),
        record: 100,
        tls: false,
        flushed: false,
        measures: &[Cpu, Throughput],
    },
    Workload {
        name: "produce-tls",
        title: "produce 1 KiB, TLS",
        work: Work::Produce,
        record: 1024,
        tls: true,
        flushed: false,
        measures: &[Cpu, Throughput],
    },
    Workload {
        name: "consume-tls",
        title: "consume 1 KiB, TLS",
        work: Work::Consume("produce-tls"),
        record: 1024,
        tls: true,
        flushed: false,
        measures: &[Cpu, Throughput],
    },
    Workload {
        name: "java-paced",
        title: "Java producer, 10,000 records/s",
        work: Work::JavaProduce(Pace::Paced(PACE)),
        record: 1024,
        tls: false,
        flushed: false,
        measures: &[Cpu, P50, P99],
    },
    Workload {
        name: "java",
        title: "Java producer, unthrottled",
        work: Work::JavaProduce(Pace::Unthrottled),
        record: 1024,
        tls: false,
        flushed: false,
        measures: &[Cpu, Throughput],
    },
    Workload {
        name: "java-paced-tls",
        title: "Java producer, 10,000 records/s, TLS",
        work: Work::JavaProduce(Pace::Paced(PACE)),
        record: 1024,
        tls: true,
        flushed: false,
        measures: &[Cpu, P99],
    },
    Workload {
        name: "java-tls",
        title: "Java producer, unthrottled, TLS",
        work: Work::JavaProduce(Pace::Unthrottled),
        record: 1024,
        tls: true,
        flushed: false,
        measures: &[Cpu, Throughput],
    },
    Workload {
        name: "java-flushed",
        title: "Java producer, every batch on the disk",
        work: Work::JavaProduce(Pace::Unthrottled),
        record: 1024,
        tls: false,
        flushed: true,
        measures: &[Cpu, Throughput],
    },
];

/// The result of a run, and what the broker used.
struct Sample {
    run: Run,
    mib: f64,
    cpu_seconds: f64,
}

impl Sample {
    fn of(&self, measure: Measure) -> Result<f64> {
        let latency = || self.run.latency.context("only a paced producer measures latency");
        Ok(match measure {
            Cpu => self.cpu_seconds / (self.mib / 1024.0),
            Throughput => self.mib / self.run.seconds,
            P50 => latency()?.p50,
            P99 => latency()?.p99,
            Measure::Memory | Measure::StartUp => anyhow::bail!("not measured per run"),
        })
    }
}

/// The workloads with these names, or all if there are none.
pub(super) fn choose(names: &[String]) -> Result<Vec<&'static Workload>> {
    let known = || WORKLOADS.iter().map(|workload| workload.name).collect::<Vec<_>>().join(", ");
    for name in names {
        ensure!(
            WORKLOADS.iter().any(|workload| workload.name == name),
            "unknown workload {name}; expected one of {}",
            known()
        );
    }
    let wanted = |workload: &&Workload| names.is_empty() || names.iter().any(|name| name == workload.name);
    Ok(WORKLOADS.iter().filter(wanted).collect())
}

/// Runs `workloads` on all brokers, and measures their memory afterwards. `mib`: records in each unthrottled run.
pub(super) fn measure(fixture: &BenchmarkFixture, mib: usize, workloads: &[&Workload]) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for workload in workloads {
        let compared = workload.compare(fixture, mib)?;
        for row in &compared {
            println!("{row}");
        }
        rows.extend(compared);
    }
    for (title, measure) in [("resident memory after all runs", Measure::Memory), ("start to ready", Measure::StartUp)]
    {
        let of = |side| -> Result<Spread> {
            if measure == Measure::Memory {
                return Ok(Spread::of(vec![self::mib(fixture.usage(side)?.resident_bytes)]));
            }
            let times =
                (0..runs(fixture)).map(|_| Ok(fixture.start_up(side)?.as_secs_f64() * 1e3)).collect::<Result<_>>()?;
            Ok(Spread::of(times))
        };
        let row = Row {
            workload: title.to_owned(),
            measure,
            reference: of(fixture.reference(Durability::PageCache))?,
            lockgate: of(Side::Lockgate(Durability::PageCache))?,
            disk_p99_ms: None,
        };
        println!("{row}");
        rows.push(row);
    }
    Ok(rows)
}

fn runs(fixture: &BenchmarkFixture) -> usize {
    if fixture.has_baseline() { BASELINE_RUNS } else { RUNS }
}

impl Workload {
    /// Runs the workload on all brokers, alternating. A run with a third of the load comes first and does not count,
    /// because a JVM must warm up.
    fn compare(&self, fixture: &BenchmarkFixture, mib: usize) -> Result<Vec<Row>> {
        let durabilities: &[Durability] = match (self.flushed, self.work) {
            (true, _) => &[Durability::Fsync],
            // These show the defaults of both client and broker.
            (false, Work::JavaProduce(_)) if self.tls => &[Durability::Fsync],
            (false, Work::Consume(_)) => &[Durability::PageCache],
            (false, _) => &[Durability::PageCache, Durability::Fsync],
        };
        let sides = fixture.sides(durabilities);
        let count = match self.work {
            Work::JavaProduce(Pace::Paced(_)) => PACED,
            _ => (mib << 20) / self.record / if self.flushed { FLUSHED } else { 1 },
        };
        for &side in &sides {
            if !matches!(self.work, Work::Consume(_)) {
                let configs: &[_] = if self.flushed && side == Side::Kafka { &[("flush.messages", "1")] } else { &[] };
                fixture.topic(side, &BenchmarkFixture::named(self.name), PARTITIONS, configs)?;
            }
            self.run(fixture, side, count / 3, "warm")?;
        }
        let mut samples = Vec::new();
        let mut disk_p99_ms = Vec::new();
        for run in 0..runs(fixture) {
            for &side in &sides {
                // Without the sync, this run would share the disk with the records that the previous broker has left in memory.
                rustix::fs::sync();
                fill_page_cache(fixture.folder())?;
                let work = || self.run(fixture, side, count, &run.to_string());
                if let Side::Lockgate(Durability::Fsync) | Side::Baseline(Durability::Fsync) = side {
                    let probed = probe_disk(work)?;
                    disk_p99_ms.push(probed.disk_p99_ms);
                    samples.push((side, probed.result));
                } else {
                    samples.push((side, work()?));
                }
            }
        }
        let mut rows = Vec::new();
        for &durability in durabilities {
            let note = if durability == Durability::Fsync && !self.flushed { ", fsync" } else { "" };
            for measure in self.measures {
                let spread = |side: Side| -> Result<Spread> {
                    let runs = samples.iter().filter(|(measured, _)| *measured == side);
                    Ok(Spread::of(runs.map(|(_, sample)| sample.of(*measure)).collect::<Result<_>>()?))
                };
                rows.push(Row {
                    workload: format!("{}{note}", self.title),
                    measure: *measure,
                    reference: spread(fixture.reference(durability))?,
                    lockgate: spread(Side::Lockgate(durability))?,
                    disk_p99_ms: (durability == Durability::Fsync).then(|| Spread::of(disk_p99_ms.clone())),
                });
            }
        }
        Ok(rows)
    }

    fn run(&self, fixture: &BenchmarkFixture, side: Side, count: usize, name: &str) -> Result<Sample> {
        let access = fixture.access(side, self.tls);
        let topic = BenchmarkFixture::named(self.name);
        let before = fixture.usage(side)?.cpu_seconds;
        let run = match self.work {
            Work::Produce => librdkafka_produces(&access, &topic, self.record, count),
            Work::Consume(produced) => {
                let group = BenchmarkFixture::named(&format!("{}-{name}", self.name));
                librdkafka_consumes(&access, &BenchmarkFixture::named(produced), &group, count)
            }
            Work::JavaProduce(pace) => java_produces(fixture.folder(), &access, &topic, self.record, count, pace),
        };
        let run = run.with_context(|| format!("{} on {side:?}", self.title))?;
        let cpu_seconds = fixture.usage(side)?.cpu_seconds - before;
        Ok(Sample { run, mib: self::mib((count * self.record) as u64), cpu_seconds })
    }
}
