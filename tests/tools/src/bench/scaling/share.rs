//! The time from the start of a fourth broker until it leads its share of the partitions and can serve all their records.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Result;
use lockgate_harness::arguments::{Brokers, Offset, WaitMs};
use lockgate_harness::moves::ClusterMetadata;
use lockgate_harness::requests::fetch;
use lockgate_harness::until;
use lockgate_harness::wire::Connection;

use super::{FEW_BROKERS, MERGES_QUIET, REQUEST_INTERVAL, STORED_MIB, TOPIC, read_all};
use crate::bench::load::{Flood, Following, Produced};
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
        cluster.add_brokers(setup, Brokers(1))?;
        let started = began.elapsed();
        wait_for_share(cluster.brokers[FEW_BROKERS].plaintext_address())?;
        print_times(began, started, load)
    })?;
    read_all(&cluster, &topic, &produced.into_iter().fold(stored, Produced::merge)).map(drop)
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
        (!fetch(&mut connection, TOPIC, *index, Offset(0), WaitMs(500)).ok()?.records.is_empty()).then_some(())
    })
}

fn print_times(began: Instant, started: Duration, load: &Following) -> Result<()> {
    print_figure("until it has its share, s", began.elapsed().as_secs_f64());
    print_figure("of that, the start of the process", started.as_secs_f64());
    print_figure("longest wait of a producer, s", load.take_longest_wait()?.as_secs_f64());
    Ok(())
}
