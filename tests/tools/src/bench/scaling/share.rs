//! The time from the start of a fourth broker until it leads its share of the partitions and can serve all their records.
//! Apache Kafka needs a reassignment for that, which is not throttled here.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_harness::moves::{ClusterMetadata, Partition, in_progress, reassign};
use lockgate_harness::requests::fetch;
use lockgate_harness::until;
use lockgate_harness::wire::Connection;

use super::{FEW_BROKERS, MERGES_QUIET, REQUEST_INTERVAL, STORED_MIB, TOPIC, read_all};
use crate::bench::cluster::{KafkaNodes, create_kafka_topic};
use crate::bench::load::{Flood, Following, Produced, Topic};
use crate::bench::measure::mib;
use crate::bench::metered::{MeteredCluster, Setup};
use crate::bench::rows::{Size, print_figure};

const PARTITIONS: usize = 48;
const BROKERS: usize = FEW_BROKERS + 1;
/// Four fifths of an equal share.
const MIN_LED: usize = (PARTITIONS * 4).div_ceil(BROKERS * 5);
const MIB_PER_SECOND: f64 = 8.0;
const TIMEOUT: Duration = Duration::from_secs(10 * 60);

pub(super) fn run(size: &Size) -> Result<()> {
    let flood = Flood { bytes: size.bytes(STORED_MIB), batch_records: 64 };
    size.fill_page_cache(flood.bytes)?;
    lockgate(flood)?;
    size.fill_page_cache(flood.bytes)?;
    kafka(size, flood)
}

fn lockgate(flood: Flood) -> Result<()> {
    // With three zones, a fourth broker would get half of its zone's third.
    let setup = Setup { brokers: FEW_BROKERS, zones: 1, ..Setup::default() };
    let mut cluster = MeteredCluster::start(setup)?;
    let seed = cluster.brokers[0].plaintext_address();
    let topic = cluster.create_topic(TOPIC, PARTITIONS)?;
    let (stored, _) = cluster.count(|| flood.run(&topic))?;
    cluster.wait_for_merges(MERGES_QUIET)?;
    print_figure("MiB in the topic", mib(stored.bytes));
    let ((), produced) = Following::run(seed, &[(&topic, MIB_PER_SECOND)], REQUEST_INTERVAL, |load| {
        load.take_longest_wait()?;
        let began = Instant::now();
        cluster.add_brokers(setup, 1)?;
        let started = began.elapsed();
        wait_for_share(cluster.brokers[FEW_BROKERS].plaintext_address())?;
        print_times("Lockgate", began, started, load)
    })?;
    read_all(&cluster, &topic, &produced.into_iter().fold(stored, Produced::merge)).map(drop)
}

fn kafka(size: &Size, flood: Flood) -> Result<()> {
    let settings = KafkaNodes::new(size.folder())?;
    let mut nodes = (1..=FEW_BROKERS).map(|id| settings.start(id)).collect::<Result<Vec<_>>>()?;
    create_kafka_topic(&nodes[0], TOPIC, PARTITIONS as i32)?;
    let seed = nodes[0].plaintext_address();
    let topic = Topic::when_open(seed, TOPIC, PARTITIONS)?;
    let stored = flood.run(&topic)?;
    ensure!(stored.refused_batches == 0, "Kafka refused a batch: {}", stored.first_refusal.unwrap_or_default());
    let measured = Following::run(seed, &[(&topic, MIB_PER_SECOND)], REQUEST_INTERVAL, |load| {
        load.take_longest_wait()?;
        let began = Instant::now();
        nodes.push(settings.start(BROKERS)?);
        let started = began.elapsed();
        let mut connection = Connection::plain(seed)?;
        let plan = reassignment(&ClusterMetadata::of(&mut connection)?)?;
        until(TIMEOUT, "Kafka accepts the reassignment", || {
            reassign(&mut connection, &plan).ok()?.is_empty().then_some(())
        })?;
        until(TIMEOUT, "the reassignment ends", || in_progress(&mut connection).ok()?.is_empty().then_some(()))?;
        wait_for_share(nodes[FEW_BROKERS].plaintext_address())?;
        print_times("Apache Kafka", began, started, load)
    });
    measured.map(drop)
}

/// The new broker gets a quarter of all replicas: it replaces the leader of every fourth partition, and a follower of two others.
fn reassignment(metadata: &ClusterMetadata) -> Result<Vec<(Partition, Vec<i32>)>> {
    let mut plan = Vec::new();
    let new = BROKERS as i32;
    for index in 0..PARTITIONS as i32 {
        let partition = (TOPIC.to_owned(), index);
        let leader = metadata.leaders.get(&partition).context("a partition has no leader")?.broker;
        let follower = |distance: i32| (leader + distance - 1) % FEW_BROKERS as i32 + 1;
        match index % new {
            0 => plan.push((partition, vec![new, follower(1), follower(2)])),
            distance @ (1 | 2) => plan.push((partition, vec![leader, follower(distance), new])),
            _ => {}
        }
    }
    Ok(plan)
}

/// Waits until the broker leads its share, and has served the first record of one of these partitions.
fn wait_for_share(broker: SocketAddr) -> Result<()> {
    until(TIMEOUT, "the new broker leads its share", || {
        let mut connection = Connection::plain(broker).ok()?;
        let metadata = ClusterMetadata::of(&mut connection).ok()?;
        let leaders = metadata.leaders.iter();
        let mut own =
            leaders.filter(|((topic, _), leader)| topic == TOPIC && metadata.ports[&leader.broker] == broker.port());
        let ((_, index), _) = own.nth(MIN_LED - 1)?;
        (!fetch(&mut connection, TOPIC, *index, 0, 500).ok()?.records.is_empty()).then_some(())
    })
}

fn print_times(side: &str, began: Instant, started: Duration, load: &Following) -> Result<()> {
    print_figure(&format!("{side}: until it has its share, s"), began.elapsed().as_secs_f64());
    print_figure(&format!("{side}: of that, the start of the process"), started.as_secs_f64());
    print_figure(&format!("{side}: longest wait of a producer, s"), load.take_longest_wait()?.as_secs_f64());
    Ok(())
}
