//! Kafka's Java producer with default settings on one partition. It has five batches of 16 KiB in flight, so the time until
//! an acknowledgement decides its throughput.

use anyhow::Result;
use lockgate_harness::wire::Login;

use super::cluster::start_kafka;
use super::measure::{median, mib};
use super::metered::{JOURNAL, MeteredCluster, Setup};
use super::rows::{Goal, Size, print_figure, print_goal};
use crate::bench_kafka::clients::{Pace, java_produces, unthrottled_warm_up};
use crate::bench_kafka::fixture::Access;

const TOPIC: &str = "bench-java";
const RECORD_BYTES: usize = 1024;
/// MiB of records in each round.
const MIB: u64 = 256;
const ROUNDS: usize = 3;

pub(super) fn run(size: &Size) -> Result<()> {
    let bytes = size.bytes(MIB);
    let lockgate = MeteredCluster::start(Setup { brokers: 3, settings: &[JOURNAL], ..Setup::default() })?;
    lockgate.create_topic(TOPIC, 1)?;
    let kafka = start_kafka(size.folder(), TOPIC, 1)?;
    let addresses = [kafka[0].plaintext_address(), lockgate.brokers[0].plaintext_address()];
    let mut rounds = [Vec::new(), Vec::new()];
    for _ in 0..=ROUNDS {
        size.fill_page_cache(bytes * (ROUNDS as u64 + 1))?;
        for (address, rounds) in addresses.iter().zip(&mut rounds) {
            let login = Login { user: String::new(), password: String::new() };
            let access = Access { bootstrap: address.to_string(), ca: None, login };
            let count = bytes as usize / RECORD_BYTES;
            let run = java_produces(size.folder(), &access, TOPIC, RECORD_BYTES, count, Pace::Unthrottled)?;
            rounds.push(mib(((count - unthrottled_warm_up(count)) * RECORD_BYTES) as u64) / run.seconds);
        }
    }
    // The first round warms Kafka's JVMs up.
    let [kafka, lockgate] = rounds.map(|rounds| median(rounds[1..].to_vec(), |speed| *speed));
    print_figure("MiB/s of Apache Kafka with three replicas", kafka);
    print_figure("MiB/s with the settings of `lockgate init`", lockgate);
    print_goal("relative to Apache Kafka", lockgate / kafka, Goal::AtLeast(1.0));
    Ok(())
}
