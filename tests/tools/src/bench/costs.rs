//! What three brokers use of the things that a cloud bills, at the loads of the manual's page on costs.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::load::{Produced, Steady, Topic, joined, with_tail_consumer};
use super::machines::environment_of;
use super::measure::{Latency, mib};
use super::metered::{MeteredCluster, Setup};
use super::rows::{Size, print_figure};
use super::store::ObjectKind;

const TOPIC: &str = "bench-costs";
const PARTITIONS: usize = 12;
/// Duration of each load, after a warm-up that is half as long.
const DURATION: Duration = Duration::from_secs(120);

/// Name, MiB/s, and records in `batch.size`. Producers of large topics need more than the default of 16 KiB.
type Load = (&'static str, f64, usize);
const IDLE: Load = ("idle", 0.0, 0);
const LOW: Load = ("1 MiB/s", 1.0, 15);
const HIGH: Load = ("50 MiB/s", 50.0, 256);

/// The size of `lockgate init`, `acknowledge`, and the loads.
const CLUSTERS: [(&str, &str, &[Load]); 3] =
    [("small", "journal", &[IDLE, LOW]), ("small", "bucket", &[LOW]), ("large", "auto", &[HIGH])];

pub(super) fn lockgate(size: &Size) -> Result<()> {
    let duration = size.duration(DURATION);
    for (machines, acknowledge, loads) in CLUSTERS {
        let settings = format!("acknowledge = {acknowledge:?}");
        // So few partitions fill their data objects within the default flush interval.
        let mut environment = environment_of(machines)?;
        environment.retain(|(name, _)| !name.ends_with("FLUSH_INTERVAL_MS"));
        let setup = Setup { brokers: 3, settings: &[&settings], environment: &environment, ..Setup::default() };
        let cluster = MeteredCluster::start(setup)?;
        let topic = cluster.create_topic(TOPIC, PARTITIONS)?;

        for load in loads {
            let print = |figure: &str, value| print_figure(&format!("{}, {acknowledge}: {figure}", load.0), value);
            apply(load, &topic, duration / 2)?;
            let work = || cluster.count(|| measure(load, &topic, duration, || cluster.cpu_seconds(), print));
            let (measured, in_bucket) = with_share_in_bucket(&cluster, work)?;
            let (produced, counts) = measured?;

            let all = counts.total();
            let seconds = produced.elapsed.as_secs_f64();
            print("PUT and LIST/s", (all.puts + all.lists) as f64 / seconds);
            print("GET/s", all.gets as f64 / seconds);
            print("peak resident MiB", mib(cluster.peak_bytes()?));
            let per_byte = |bytes: u64| bytes as f64 / produced.bytes as f64;
            if produced.bytes > 0 {
                print("bytes written for each byte", per_byte(all.written_bytes));
                print("share in data objects", per_byte(counts[ObjectKind::Records].written_bytes).min(1.0));
                print("share in the journal", if acknowledge == "bucket" { 0.0 } else { 1.0 - in_bucket });
            }
        }
    }
    Ok(())
}

/// Runs a load, with a consumer at the end of the log.
fn apply(&(_, rate, batch_records): &Load, topic: &Topic, duration: Duration) -> Result<Produced> {
    if rate == 0.0 {
        thread::sleep(duration);
        return Ok(Produced { elapsed: duration, ..Produced::default() });
    }
    Ok(with_tail_consumer(topic, Steady { batch_records, ..Steady::new(rate, duration) })?.0)
}

fn measure(
    load: &Load,
    topic: &Topic,
    duration: Duration,
    cpu_seconds: impl Fn() -> Result<f64>,
    print: impl Fn(&str, f64),
) -> Result<Produced> {
    let before = cpu_seconds()?;
    let began = Instant::now();
    let produced = apply(load, topic, duration)?;
    print("% of a core", 100.0 * (cpu_seconds()? - before) / began.elapsed().as_secs_f64());
    if produced.bytes > 0 {
        let latency = Latency::of(produced.latencies.clone());
        print("MiB/s", mib(produced.bytes) / produced.elapsed.as_secs_f64());
        print("p50 ms", latency.p50);
        print("p99 ms", latency.p99);
    }
    Ok(produced)
}

/// Runs the work, and also returns the share of shards and time for which `auto` has chosen the bucket.
fn with_share_in_bucket<T>(cluster: &MeteredCluster, work: impl FnOnce() -> T) -> Result<(T, f64)> {
    let (running, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        let sampling = scope.spawn(move || {
            let mut in_bucket = 0;
            let mut samples = 0;
            while ended.recv_timeout(Duration::from_secs(5)) == Err(RecvTimeoutError::Timeout) {
                let metrics = cluster.brokers.iter().map(|broker| broker.metrics()).collect::<Result<String>>()?;
                for line in metrics.lines().filter(|line| line.starts_with("lockgate_shard_auto_uses_bucket")) {
                    in_bucket += u32::from(line.ends_with(" 1"));
                    samples += 1;
                }
            }
            Ok(f64::from(in_bucket) / f64::from(samples.max(1)))
        });
        let result = work();
        drop(running);
        Ok((result, joined(sampling)?))
    })
}
