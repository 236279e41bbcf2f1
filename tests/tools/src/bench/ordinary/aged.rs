//! A failover of three brokers of the size `small`, when they are new and when they have a [history](super::history).

use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use lockgate_harness::broker::Broker;
use lockgate_harness::operator::Operator;
use lockgate_harness::until;

use super::TOPIC;
use super::groups::commit_for_all_groups;
use super::history::History;
use crate::bench::failover::takeover::{measure, produce_to_all};
use crate::bench::load::Topic;
use crate::bench::machines::environment_of;
use crate::bench::measure::mib;
use crate::bench::metered::{JOURNAL, MeteredCluster, Setup};
use crate::bench::rows::Goal::AtMost;
use crate::bench::rows::{Size, print_figure, print_goal};

const PARTITIONS: i32 = 3_000;
const SHARDS: u32 = 3;
const FAILOVERS: usize = 3;
/// The memory that the smallest machines have for a broker.
const MAX_MIB: f64 = 768.0;
/// Journals are activated, and leases from before an election have expired, this long after a start.
const SETTLING: Duration = Duration::from_secs(8);
const TIMEOUT: Duration = Duration::from_secs(600);

pub(super) fn run(_: &Size) -> Result<()> {
    let young = fail_at_age(0)?;
    for days in [3, 30] {
        print_goal(&format!("{days} days: relative to a new cluster"), fail_at_age(days)? / young, AtMost(1.5));
    }
    Ok(())
}

/// Returns the median of the seconds until all partitions of a killed broker have accepted a record.
fn fail_at_age(days: i64) -> Result<f64> {
    let environment = &environment_of("small")?;
    // The first sweep begins after a minute instead of five.
    let settings = &[JOURNAL, &format!("shards = {SHARDS}"), "balance = false", "garbage_age_ms = 60000"];
    let mut cluster = MeteredCluster::start(Setup { brokers: 3, settings, environment, ..Setup::default() })?;
    let seed = cluster.brokers[0].plaintext_address();
    let topic = Operator::plain(seed)?.create_topic(TOPIC, PARTITIONS, &[("retention.ms", "2592000000")])?;
    Topic::when_open(seed, TOPIC, PARTITIONS as usize)?;

    let history = History { topic, shards: SHARDS, hours: 24 * days };
    if days > 0 {
        commit_for_all_groups(&cluster, history.end())?;
        cluster.restart_after(|store| history.write(store))?;
        cluster.wait_for_merges(SETTLING)?;
    }

    let mut times = Vec::new();
    let mut killed = None;
    for _ in 0..FAILOVERS {
        if let Some(broker) = killed.take() {
            cluster.bring_back(broker)?;
        }
        sleep(SETTLING);
        let all: Vec<_> = cluster.brokers.iter().map(Broker::plaintext_address).collect();
        produce_to_all(&all, &(TOPIC.to_owned(), (0..PARTITIONS).collect()), &mut 0)?;

        let broker = killed.insert(cluster.take_follower()?);
        let others: Vec<_> = cluster.brokers.iter().map(Broker::plaintext_address).collect();
        times.push(measure(broker.plaintext_address(), &others, &[TOPIC.to_owned()], || broker.kill())?.took);
    }
    times.sort();
    println!("  {days} days: {times:.2?}");

    until(TIMEOUT, "the two brokers have swept all data objects", || {
        sleep(Duration::from_secs(5));
        (cluster.metric("lockgate_data_objects").ok()? >= history.objects() as f64).then_some(())
    })?;
    let seconds = times[FAILOVERS / 2].as_secs_f64();
    print_figure(&format!("{days} days: segments"), (history.hours.max(1) * i64::from(PARTITIONS)) as f64);
    print_figure(&format!("{days} days: data objects"), history.objects() as f64);
    print_figure(&format!("{days} days: failover, s"), seconds);
    print_goal(&format!("{days} days: peak MiB of a broker"), mib(cluster.peak_bytes()?), AtMost(MAX_MIB));
    Ok(seconds)
}
