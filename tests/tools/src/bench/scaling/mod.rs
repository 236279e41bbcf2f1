//! A cluster that grows and shrinks: how soon the load is even, and what the move of a partition costs.

mod balance;
mod share;

use std::time::{Duration, Instant};

use anyhow::Result;
use lockgate_harness::arguments::Partitions;
use lockgate_harness::broker::Broker;
use lockgate_harness::moves::move_and_wait;
use lockgate_harness::wire::Connection;

use self::balance::LeaderWatch;
use super::load::{Flood, Following, Produced, Topic, Until, consume};
use super::measure::mib;
use super::metered::{MeteredCluster, Setup};
use super::rows::Goal::{AtLeast, AtMost};
use super::rows::{self, Row, Size, print_figure, print_goal};

const TOPIC: &str = "bench-scaling";
const PARTITIONS: usize = 96;
const FEW_BROKERS: usize = 3;
const MANY_BROKERS: usize = 12;
/// Two cores can carry this load, and each of the many brokers gets more than the 1 MiB/s below which nothing moves.
const MIB_PER_SECOND: u64 = 24;
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);
const MAX_SECONDS_TO_BALANCE: f64 = 120.0;
/// The load counts as settled when no leader has changed for this long.
const QUIET: Duration = Duration::from_secs(30);

const SKEW_BROKERS: usize = 6;
const BUSY_PARTITIONS: usize = 24;
const BUSY_SHARE: f64 = 0.8;
/// Longer than the five minutes for which the controller watches an uneven load.
const SKEW_DURATION: Duration = Duration::from_secs(6 * 60);

const STORED_MIB: u64 = 2_048;
const MOVES: usize = 3;
/// The producer that measures the pause always has a request in flight.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
const PROBE_MIB_PER_SECOND: f64 = 0.05;
/// Merges write to the bucket too, so a measurement waits until no file was written for this long.
const MERGES_QUIET: Duration = Duration::from_secs(5);

const ROWS: &[Row] = &[
    Row { name: "grow", title: "from 3 to 12 brokers and back, 96 partitions", is_default: true, run: grow },
    Row { name: "loss", title: "one of 12 brokers is killed", is_default: true, run: lose_broker },
    Row { name: "skew", title: "6 brokers, one of two topics has 80 % of the bytes", is_default: true, run: skew },
    Row { name: "move", title: "a large partition moves three times", is_default: true, run: move_partition },
    Row { name: "share", title: "a fourth broker gets its share of 48 partitions", is_default: true, run: share::run },
];

pub(super) fn run(args: &[String]) -> Result<()> {
    rows::run("scaling", ROWS, args)
}

fn grow(size: &Size) -> Result<()> {
    let setup = Setup { brokers: FEW_BROKERS, ..Setup::default() };
    let mut cluster = MeteredCluster::start(setup)?;
    let seed = cluster.brokers[0].plaintext_address();
    let topic = cluster.create_topic(TOPIC, PARTITIONS)?;
    let offered = [(&topic, mib(size.bytes(MIB_PER_SECOND)))];
    let quiet = size.duration(QUIET);
    let ((), produced) = Following::run(seed, &offered, REQUEST_INTERVAL, |load| {
        let mut watch = LeaderWatch::new(seed, load.rates());
        watch.settle(Instant::now(), FEW_BROKERS, quiet)?;
        load.take_longest_wait()?;

        println!("  to {MANY_BROKERS} brokers, from the start of their processes");
        let began = Instant::now();
        cluster.add_brokers(setup, MANY_BROKERS - FEW_BROKERS)?;
        watch.settle(began, MANY_BROKERS, quiet)?.print();
        print_figure("longest wait of a partition's producer, s", load.take_longest_wait()?.as_secs_f64());

        println!("  back to {FEW_BROKERS}, from SIGTERM to the first of the others");
        let began = Instant::now();
        cluster.brokers.split_off(FEW_BROKERS).iter_mut().try_for_each(|broker| Broker::stop(broker).map(drop))?;
        watch.settle(began, FEW_BROKERS, quiet)?.print();
        print_figure("longest wait of a partition's producer, s", load.take_longest_wait()?.as_secs_f64());
        print_acknowledged(load);
        Ok(())
    })?;
    cluster.find_again(&topic)?.check_ends(&produced[0])
}

fn lose_broker(size: &Size) -> Result<()> {
    let settings = &[&*format!("shards = {MANY_BROKERS}")];
    let mut cluster = MeteredCluster::start(Setup { brokers: MANY_BROKERS, settings, ..Setup::default() })?;
    let seed = cluster.brokers[0].plaintext_address();
    let topic = cluster.create_topic(TOPIC, PARTITIONS)?;
    let offered = [(&topic, mib(size.bytes(MIB_PER_SECOND)))];

    let ((), produced) = Following::run(seed, &offered, REQUEST_INTERVAL, |load| {
        let mut watch = LeaderWatch::new(seed, load.rates());
        watch.settle(Instant::now(), MANY_BROKERS, QUIET)?;

        let began = Instant::now();
        cluster.take_follower()?.kill()?;
        watch.print_spreading(began, MANY_BROKERS - 1)?;
        print_acknowledged(load);
        Ok(())
    })?;
    cluster.find_again(&topic)?.check_ends(&produced[0])
}

fn skew(size: &Size) -> Result<()> {
    let cluster = MeteredCluster::start(Setup { brokers: SKEW_BROKERS, ..Setup::default() })?;
    let busy = cluster.create_topic(TOPIC, BUSY_PARTITIONS)?;
    let other = cluster.create_topic(&format!("{TOPIC}-other"), PARTITIONS - BUSY_PARTITIONS)?;
    let seed = cluster.brokers[0].plaintext_address();
    let rate = mib(size.bytes(MIB_PER_SECOND));
    let offered = [(&busy, rate * BUSY_SHARE), (&other, rate * (1.0 - BUSY_SHARE))];
    let ((), produced) = Following::run(seed, &offered, REQUEST_INTERVAL, |load| {
        let mut watch = LeaderWatch::new(seed, load.rates());
        let duration = size.duration(SKEW_DURATION);
        watch.settle(Instant::now(), SKEW_BROKERS, QUIET.min(duration))?.print();
        let name = format!("changes of leaders in the next {} s", duration.as_secs());
        print_goal(&name, watch.count_changes(duration) as f64, AtMost(0.0));
        print_acknowledged(load);
        Ok(())
    })?;
    [busy, other].iter().zip(&produced).try_for_each(|(topic, its)| cluster.find_again(topic)?.check_ends(its))
}

/// The brokers' shares are computed from the offered load, so they mean something only if the cluster takes it.
fn print_acknowledged(load: &Following) {
    print_goal("acknowledged, relative to the offered load", load.acknowledged_share(), AtLeast(0.95));
}

fn move_partition(size: &Size) -> Result<()> {
    let flood = Flood { bytes: size.bytes(STORED_MIB), batch_records: 256 };
    size.fill_page_cache(flood.bytes)?;
    let cluster = MeteredCluster::start(Setup { brokers: FEW_BROKERS, ..Setup::default() })?;
    let seed = cluster.brokers[0].plaintext_address();
    let topic = cluster.create_topic(TOPIC, Partitions(1))?;
    let (stored, _) = cluster.count(|| flood.run(&topic))?;
    cluster.wait_for_merges(MERGES_QUIET)?;

    let ((pause, counts), probed) = Following::run(seed, &[(&topic, PROBE_MIB_PER_SECOND)], PROBE_INTERVAL, |load| {
        load.take_longest_wait()?;
        print_figure("wait for an acknowledgement without a move, s", load.take_longest_wait()?.as_secs_f64());
        cluster.count(|| {
            let mut connection = Connection::plain(seed)?;
            (0..MOVES).try_fold(Duration::ZERO, |longest, _| {
                move_and_wait(&mut connection, &(TOPIC.to_owned(), 0))?;
                Ok(longest.max(load.take_longest_wait()?))
            })
        })
    })?;

    print!("{counts}");
    let written = counts.total().written_bytes / MOVES as u64;
    print_figure("MiB of the partition", mib(stored.bytes));
    print_figure("KiB written for a move, with the producer's", mib(written) * 1024.0);
    print_goal("the same in % of the partition", 100.0 * written as f64 / stored.bytes as f64, AtMost(1.0));
    print_goal("longest wait of the producer, s", pause.as_secs_f64(), AtMost(1.5));
    let produced = probed.into_iter().fold(stored, Produced::merge);
    print_figure("MiB/s of a consumer, from the start", read_all(&cluster, &topic, &produced)?);
    Ok(())
}

/// Verifies every offset and CRC. Returns the MiB/s.
fn read_all(cluster: &MeteredCluster, topic: &Topic, produced: &Produced) -> Result<f64> {
    let (consumed, _) = cluster.count(|| consume(&cluster.find_again(topic)?, Until::End(produced)))?;
    Ok(mib(consumed.bytes) / consumed.elapsed.as_secs_f64())
}
