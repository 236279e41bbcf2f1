//! The requests that a bucket bills, for small and large topics and both kinds of acknowledgement.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::load::{Steady, with_tail_consumer};
use super::measure::{Latency, decimal, mib};
use super::metered::{JOURNAL, MeteredCluster, Setup};
use super::rows::Size;
use super::store::Traffic;

const PARTITIONS: usize = 12;
/// Of each load.
const DURATION: Duration = Duration::from_secs(20);
/// MiB/s, and records in `batch.size`. Producers of large topics need more than the default of 16 KiB.
const LOADS: [(f64, usize); 4] = [(0.1, 15), (1.0, 15), (10.0, 256), (50.0, 256)];

pub(super) fn run(size: &Size) -> Result<()> {
    let duration = size.duration(DURATION);
    println!("  4 shards, {PARTITIONS} partitions, a consumer at the end of the log, {duration:?} for each load");
    print_line(
        "acknowledge",
        ["MiB/s", "PUT/s", "GET/s", "LIST/s", "PUT/GiB", "GET/GiB", "written", "p50 ms", "p99 ms"],
    );
    for (name, settings) in [("bucket", ""), ("journal", JOURNAL)] {
        size.fill_page_cache(((LOADS.iter().map(|load| load.0).sum::<f64>() * duration.as_secs_f64()) as u64) << 20)?;
        let cluster = MeteredCluster::start(Setup { brokers: 3, settings: &[settings], ..Setup::default() })?;
        let topic = cluster.create_topic("bench-costs", PARTITIONS)?;
        let before = cluster.store.counts();
        thread::sleep(duration);
        print_load(name, cluster.store.counts().since(&before).total(), duration, 0, None);
        for (mib_per_second, batch_records) in LOADS {
            let (load, began) = (Steady { batch_records, ..Steady::new(mib_per_second, duration) }, Instant::now());
            let ((produced, _), counts) = cluster.count(|| with_tail_consumer(&topic, load))?;
            print_load(name, counts.total(), began.elapsed(), produced.bytes, Some(Latency::of(produced.latencies)));
        }
    }
    Ok(())
}

fn print_load(name: &str, traffic: Traffic, elapsed: Duration, bytes: u64, latency: Option<Latency>) {
    let (seconds, gib) = (elapsed.as_secs_f64(), mib(bytes) / 1024.0);
    let figures = [
        mib(bytes) / seconds,
        traffic.puts as f64 / seconds,
        traffic.gets as f64 / seconds,
        traffic.lists as f64 / seconds,
        traffic.puts as f64 / gib,
        traffic.gets as f64 / gib,
        traffic.written_bytes as f64 / bytes as f64,
        latency.map_or(f64::NAN, |latency| latency.p50),
        latency.map_or(f64::NAN, |latency| latency.p99),
    ];
    print_line(name, figures.map(decimal));
}

fn print_line(name: &str, columns: [impl std::fmt::Display; 9]) {
    println!("  {name:<12}{}", columns.map(|column| format!("{column:>11}")).concat());
}
