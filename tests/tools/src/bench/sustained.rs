//! A cluster under long loads: throughput, waits, bytes written to the bucket, processor time and memory.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::Result;
use lockgate_harness::arguments::{Brokers, RecordCount};

use super::costs;
use super::load::{Flood, Produced, Steady, Topic};
use super::measure::{Latency, mib};
use super::metered::{JOURNAL, MeteredCluster, Setup};
use super::rows::Goal::{AtLeast, AtMost};
use super::rows::{self, Row, Size, print_figure, print_goal};
use super::store::{Counts, DataObjects, Delays, MeteredStore};
use super::upload_floor::UploadFloor;

const TOPIC: &str = "bench-sustained";
const FEW_PARTITIONS: usize = 12;
const MANY_PARTITIONS: usize = 1_000;
const SPEED_MIB: u64 = 20 << 10;
const MEMORY_MIB: u64 = 2_560;
/// The speed of the minimal program does not change over time.
const MAX_FLOOR_BYTES: u64 = 4 << 30;
const STEADY_MIB_PER_SECOND: f64 = 10.0;
const STEADY_DURATION: Duration = Duration::from_secs(30 * 60);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
const ONE_SHARD: &str = "shards = 1";
/// Balancing would give each broker one busy shard.
const FIXED_SHARDS: &str = "balance = false";
/// The goals for memory are beside the cache. These rows have no consumers, so they get a small cache and subtract nothing.
const SMALL_CACHE: &str = "cache_bytes = 8388608";
const PEAK: &str = "peak resident MiB, with a cache of 8 MiB";

const ROWS: &[Row] = &[
    Row { name: "speed", title: "one shard at full speed, 12 partitions", is_default: true, run: speed },
    Row {
        name: "memory-journal",
        title: "the same with a journal on three brokers",
        is_default: true,
        run: |size| {
            memory(size, Brokers(3), &[SMALL_CACHE, ONE_SHARD, FIXED_SHARDS, JOURNAL], FEW_PARTITIONS, RecordCount(256))
        },
    },
    Row {
        name: "memory-partitions",
        title: "one shard at full speed, 1,000 partitions, batches of 16 KiB",
        is_default: true,
        run: |size| memory(size, Brokers(1), &[SMALL_CACHE, ONE_SHARD], MANY_PARTITIONS, RecordCount(16)),
    },
    Row {
        name: "memory-both",
        title: "8 shards of one broker at full speed, 1,000 partitions, batches of 16 KiB",
        is_default: true,
        run: |size| {
            let peak = peak_mib(
                size,
                Brokers(1),
                &[SMALL_CACHE, "shards = 8", FIXED_SHARDS],
                MANY_PARTITIONS,
                RecordCount(16),
            )?;
            print_goal(PEAK, peak, AtMost(400.0));
            Ok(())
        },
    },
    Row { name: "costs", title: "requests of three brokers, by load", is_default: true, run: costs::lockgate },
    Row {
        name: "steady-keys",
        title: "1,000 partitions in one shard with 10 MiB/s, most batches with one record",
        is_default: true,
        run: steady,
    },
];

pub(super) fn run(args: &[String]) -> Result<()> {
    rows::run("sustained", ROWS, args)
}

fn speed(size: &Size) -> Result<()> {
    let load = Flood { bytes: size.bytes(SPEED_MIB), batch_records: 256 };
    let floor = measure_floor(Flood { bytes: load.bytes.min(MAX_FLOOR_BYTES), ..load })?;
    let setup = Setup { settings: &[SMALL_CACHE, ONE_SHARD], data_objects: DataObjects::Discard, ..Setup::default() };
    let broker = measure(setup, FEW_PARTITIONS, |topic| load.run(topic))?;
    print_figure("MiB/s of the minimal program", floor.mib_per_second);
    print_figure("CPU s/GiB of the minimal program", floor.cpu_per_gib);
    broker.print();
    print_goal(
        "MiB/s, relative to the minimal program",
        broker.speed.mib_per_second / floor.mib_per_second,
        AtLeast(0.6),
    );
    print_goal("CPU, relative to the minimal program", broker.speed.cpu_per_gib / floor.cpu_per_gib, AtMost(2.0));
    print_goal("bytes written for each byte", broker.written_per_byte(), AtMost(1.15));
    print_goal(PEAK, mib(broker.peak_bytes), AtMost(256.0));
    Ok(())
}

fn memory(
    size: &Size,
    Brokers(brokers): Brokers,
    settings: &[&str],
    partitions: usize,
    RecordCount(batch_records): RecordCount,
) -> Result<()> {
    print_goal(PEAK, peak_mib(size, brokers, settings, partitions, batch_records)?, AtMost(512.0));
    Ok(())
}

fn peak_mib(
    size: &Size,
    brokers: impl Into<Brokers>,
    settings: &[&str],
    partitions: usize,
    batch_records: impl Into<RecordCount>,
) -> Result<f64> {
    let Brokers(brokers) = brokers.into();
    let RecordCount(batch_records) = batch_records.into();
    let load = Flood { bytes: size.bytes(MEMORY_MIB), batch_records };
    size.fill_page_cache(load.bytes)?;
    let setup = Setup { brokers, settings, data_objects: DataObjects::Discard, ..Setup::default() };
    let figures = measure(setup, partitions, |topic| load.run(topic))?;
    figures.print();
    print_figure("bytes written for each byte", figures.written_per_byte());
    Ok(mib(figures.peak_bytes))
}

fn steady(size: &Size) -> Result<()> {
    let load = Steady { has_keys: true, ..Steady::new(STEADY_MIB_PER_SECOND, size.duration(STEADY_DURATION)) };
    size.fill_page_cache(((STEADY_MIB_PER_SECOND * load.duration.as_secs_f64()) as u64) << 20)?;
    let setup = Setup { settings: &[ONE_SHARD], data_objects: DataObjects::Discard, ..Setup::default() };
    let figures = measure(setup, MANY_PARTITIONS, |topic| load.run(topic))?;
    let produced = &figures.produced;
    figures.print();
    print_figure("bytes of a batch", produced.bytes as f64 / produced.batches as f64);
    print_figure("p99 of the producers, ms", Latency::of(produced.latencies.clone()).p99);
    print_figure("peak resident MiB, with the default cache", mib(figures.peak_bytes));
    let share = figures.speed.mib_per_second / STEADY_MIB_PER_SECOND;
    print_goal("MiB/s, relative to the offered load", share, AtLeast(0.99));
    print_goal("bytes written for each byte", figures.written_per_byte(), AtMost(4.5));
    Ok(())
}

struct Speed {
    mib_per_second: f64,
    cpu_per_gib: f64,
}

impl Speed {
    fn of(produced: &Produced, cpu_seconds: f64) -> Self {
        let mib = mib(produced.bytes);
        Self { mib_per_second: mib / produced.elapsed.as_secs_f64(), cpu_per_gib: cpu_seconds / (mib / 1024.0) }
    }
}

struct Figures {
    produced: Produced,
    speed: Speed,
    counts: Counts,
    peak_bytes: u64,
}

impl Figures {
    fn written_per_byte(&self) -> f64 {
        self.counts.total().written_bytes as f64 / self.produced.bytes as f64
    }

    /// Prints the figures that all rows have.
    fn print(&self) {
        print!("{}", self.counts);
        print_figure("MiB of batches", mib(self.produced.bytes));
        print_figure("MiB/s", self.speed.mib_per_second);
        print_figure("CPU s/GiB", self.speed.cpu_per_gib);
        print_goal("longest wait, s", self.produced.longest_wait.as_secs_f64(), AtMost(2.0));
        print_goal("refused batches", self.produced.refused_batches as f64, AtMost(0.0));
        if let Some(refusal) = &self.produced.first_refusal {
            println!("    the first: {refusal}");
        }
    }
}

fn measure_floor(load: Flood) -> Result<Speed> {
    let store = MeteredStore::start(Delays::S3, DataObjects::Discard)?;
    let floor = UploadFloor::start(&store)?;
    let before = floor.cpu_seconds()?;
    let produced = load.run(&Topic::at(floor.address, TOPIC, FEW_PARTITIONS))?;
    Ok(Speed::of(&produced, floor.cpu_seconds()? - before))
}

fn measure(setup: Setup, partitions: usize, load: impl FnOnce(&Topic) -> Result<Produced>) -> Result<Figures> {
    let cluster = MeteredCluster::start(setup)?;
    let topic = cluster.create_topic(TOPIC, partitions)?;
    let before = cluster.cpu_seconds()?;
    let (produced, counts) = with_progress(&cluster, || cluster.count(|| load(&topic)))?;
    let speed = Speed::of(&produced, cluster.cpu_seconds()? - before);
    Ok(Figures { produced, speed, counts, peak_bytes: cluster.peak_bytes()? })
}

/// Prints a line for each minute of `work`.
fn with_progress<T>(cluster: &MeteredCluster, work: impl FnOnce() -> T) -> T {
    let (running, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            for minute in (1..).take_while(|_| ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout))
            {
                let written = mib(cluster.store.counts().total().written_bytes);
                let runs = cluster.sorted_runs().unwrap_or(0);
                let peak = mib(cluster.peak_bytes().unwrap_or(0));
                println!("    minute {minute}: {written:.0} MiB written, {runs} sorted runs, peak {peak:.0} MiB");
            }
        });
        let _running = running;
        work()
    })
}
