//! Consumers that read from the bucket after a restart, and what they cost the clients at the end of the log.

use std::time::Duration;

use anyhow::Result;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::Operator;

use super::load::{Consumed, Flood, Produced, Steady, Topic, Until, consume, with_consumers, with_tail_consumer};
use super::measure::{Latency, median, mib};
use super::metered::{MeteredCluster, Setup};
use super::rows::Goal::{AtLeast, AtMost};
use super::rows::{self, Row, Size, print_figure, print_goal};
use super::store::Counts;

const TOPIC: &str = "bench-catch-up";
const MIB: u64 = 2_048;
/// Partitions, and records of a batch. The first topic goes into data objects, most of the second into SlateDB.
const FEW: (usize, usize) = (48, 64);
const MANY: (usize, usize) = (1_000, 16);
/// Merges read from the bucket too, so a measurement waits until no file was written for this long.
const QUIET: Duration = Duration::from_secs(5);
/// With these settings, 16 flushes of the steady load become a sorted run that is merged further only when there are about 100.
const SMALL_RUNS: [&str; 2] = ["shards = 1", "replay_bytes = 131072"];
const SORTED_RUNS: usize = 95;
const RUNS_MIB: u64 = 3_072;
const RUNS_MIB_PER_SECOND: f64 = 10.0;
const RUNS_STEP: Duration = Duration::from_secs(3);
const RUNS_QUIET: Duration = Duration::from_secs(2);
const TAIL_PARTITIONS: usize = 12;
const TAIL_MIB_PER_SECOND: f64 = 2.0;
/// Duration of the load at the end of the log, both with and without the consumers that catch up.
const TAIL_DURATION: Duration = Duration::from_secs(30);

const ROWS: &[Row] = &[
    Row { name: "few", title: "48 partitions on three brokers, after a restart", is_default: true, run: few },
    Row { name: "many", title: "1,000 partitions on three brokers, after a restart", is_default: true, run: many },
    Row { name: "runs", title: "1,000 partitions in one shard with many sorted runs", is_default: true, run: runs },
    Row {
        name: "tail",
        title: "clients at the end of the log while two consumers catch up",
        is_default: true,
        run: tail,
    },
];

pub(super) fn run(args: &[String]) -> Result<()> {
    rows::run("catch-up", ROWS, args)
}

fn few(size: &Size) -> Result<()> {
    let (consumed, counts) = beside_single_broker(size, FEW, 0.4)?;
    print_figure("first record, s", consumed.first_record.as_secs_f64());
    print_goal("bytes read for each byte", read_per_byte(&consumed, &counts), AtMost(1.2));
    Ok(())
}

fn many(size: &Size) -> Result<()> {
    let (consumed, counts) = beside_single_broker(size, MANY, 0.2)?;
    print_goal("first record, s", consumed.first_record.as_secs_f64(), AtMost(1.0));
    print_goal("bytes read for each byte", read_per_byte(&consumed, &counts), AtMost(2.0));
    Ok(())
}

fn beside_single_broker(
    size: &Size,
    (partitions, batch_records): (usize, usize),
    goal: f64,
) -> Result<(Consumed, Counts)> {
    let load = Flood { bytes: size.bytes(MIB), batch_records };
    size.fill_page_cache(load.bytes)?;
    let single = single_broker_speed(load, partitions)?;
    size.fill_page_cache(load.bytes)?;
    let mut cluster = MeteredCluster::start(Setup { brokers: 3, ..Setup::default() })?;
    let topic = cluster.create_topic(TOPIC, partitions)?;
    let (produced, _) = cluster.count(|| load.run(&topic))?;
    let (consumed, counts) = catch_up(&mut cluster, &topic, &produced)?;
    print_figure("MiB/s of a single broker, from its page cache", single);
    print_goal("MiB/s, relative to the single broker", speed(&consumed) / single, AtLeast(goal));
    Ok((consumed, counts))
}

/// The median of three consumers, one after the other.
fn single_broker_speed(load: Flood, partitions: usize) -> Result<f64> {
    let broker = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    Operator::plain(broker.plaintext_address())?.create_topic(TOPIC, partitions as i32, &[])?;
    let topic = Topic::when_open(broker.plaintext_address(), TOPIC, partitions)?;
    let produced = load.run(&topic)?;
    let speeds = (0..3).map(|_| Ok(speed(&consume(&topic, Until::End(&produced))?)));
    Ok(median(speeds.collect::<Result<_>>()?, |speed| *speed))
}

fn catch_up(cluster: &mut MeteredCluster, topic: &Topic, produced: &Produced) -> Result<(Consumed, Counts)> {
    cluster.wait_for_merges(QUIET)?;
    let (consumed, counts) = cluster.catch_up(topic, produced)?;
    print!("{counts}");
    print_figure("MiB of batches", mib(consumed.bytes));
    print_figure("MiB/s", speed(&consumed));
    print_figure("CPU s/GiB, with the start", cluster.cpu_seconds()? / (mib(consumed.bytes) / 1024.0));
    print_figure("peak resident MiB, with the default cache", mib(cluster.peak_bytes()?));
    Ok((consumed, counts))
}

fn runs(size: &Size) -> Result<()> {
    let max_bytes = size.bytes(RUNS_MIB);
    size.fill_page_cache(max_bytes)?;
    let mut cluster = MeteredCluster::start(Setup { settings: &SMALL_RUNS, ..Setup::default() })?;
    let topic = cluster.create_topic(TOPIC, MANY.0)?;

    let mut produced = Produced::default();
    while produced.bytes < max_bytes && produced.refused_batches == 0 && cluster.sorted_runs()? < SORTED_RUNS {
        // A backlog of L0 files would take the number of runs above the limit at which they are merged.
        let is_near_limit = cluster.sorted_runs()? >= SORTED_RUNS - 15;
        if is_near_limit {
            cluster.wait_for_merges(RUNS_QUIET)?;
            if cluster.sorted_runs()? >= SORTED_RUNS {
                break;
            }
        }
        let step = if is_near_limit { RUNS_STEP / 3 } else { RUNS_STEP };
        produced = produced.merge(cluster.count(|| Steady::new(RUNS_MIB_PER_SECOND, step).run(&topic))?.0);
    }

    let (consumed, counts) = catch_up(&mut cluster, &topic, &produced)?;
    print_goal("sorted runs", cluster.sorted_runs()? as f64, AtLeast(SORTED_RUNS as f64));
    print_goal("first record, s", consumed.first_record.as_secs_f64(), AtMost(1.0));
    print_goal("bytes read for each byte", read_per_byte(&consumed, &counts), AtMost(2.0));
    Ok(())
}

fn tail(size: &Size) -> Result<()> {
    let bytes = size.bytes(MIB);
    size.fill_page_cache(bytes)?;
    let mut cluster = MeteredCluster::start(Setup { brokers: 3, ..Setup::default() })?;

    let mut history = Vec::new();
    for (partitions, batch_records) in [FEW, MANY] {
        let topic = cluster.create_topic(&format!("{TOPIC}-{partitions}"), partitions)?;
        let (produced, _) = cluster.count(|| Flood { bytes: bytes / 2, batch_records }.run(&topic))?;
        history.push((topic, produced));
    }
    cluster.wait_for_merges(QUIET)?;
    cluster.restart()?;

    let live = cluster.create_topic("bench-tail", TAIL_PARTITIONS)?;
    for (topic, _) in &mut history {
        *topic = cluster.find_again(topic)?;
    }

    let load = Steady::new(TAIL_MIB_PER_SECOND, size.duration(TAIL_DURATION));
    let p99 = || {
        let (produced, consumed) = with_tail_consumer(&live, load)?;
        Ok([produced.latencies, consumed.latencies].map(|latencies| Latency::of(latencies).p99))
    };
    let (alone, _) = cluster.count(p99)?;
    let ((disturbed, lagging), counts) = cluster.count(|| {
        with_consumers(&history, |(topic, produced), stop| consume(topic, Until::StoppedRepeating(produced, stop)), p99)
    })?;

    print!("{counts}");
    print_figure("MiB/s of the consumers that catch up", lagging.iter().map(speed).sum());
    for (clients, (alone, disturbed)) in ["producers", "consumers"].into_iter().zip(alone.into_iter().zip(disturbed)) {
        print_figure(&format!("p99 of {clients} alone, ms"), alone);
        print_figure(&format!("p99 of {clients} while others catch up, ms"), disturbed);
        print_goal(&format!("p99 of {clients}, relative"), disturbed / alone, AtMost(2.0));
    }
    Ok(())
}

fn speed(consumed: &Consumed) -> f64 {
    mib(consumed.bytes) / consumed.elapsed.as_secs_f64()
}

fn read_per_byte(consumed: &Consumed, counts: &Counts) -> f64 {
    counts.total().read_bytes as f64 / consumed.bytes as f64
}
