//! `sustained` and `catch-up` with small files on a store without latency, for tests that check counts instead of times.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::load::{Flood, Produced, Steady, Topic};
use super::metered::{MeteredCluster, Setup};
use super::store::{Counts, Delays};

const PARTITIONS: usize = 8;
const QUIET: Duration = Duration::from_secs(1);
/// Sorted runs are merged after about a third of this.
const MAX_SMALL_BYTES: u64 = 160 << 20;

/// A topic was written, and after a restart every record was read once.
#[derive(Debug)]
pub struct RoundTrip {
    /// Size of the acknowledged batches.
    pub bytes: u64,
    pub refused_batches: u64,
    /// Requests until the merges had ended.
    pub writing: Counts,
    pub reading: Counts,
}

/// Writes small batches until sorted runs have been merged with each other.
pub fn small_batches() -> Result<RoundTrip> {
    let settings = ["replay_bytes = 65536", "flush_interval_ms = 10"];
    round_trip(&settings, |cluster, topic| {
        // Few bytes are in flight, so that flushes stay small on a busy machine too.
        let step = Steady { batch_records: 2, ..Steady::new(5.0, Duration::from_millis(500)) };
        let mut produced = Produced::default();
        let mut most_runs = 0;
        loop {
            produced = produced.merge(step.run(topic)?);
            // Without this wait, a busy machine keeps much of the topic in memory, and merges it while it is read.
            cluster.wait_for_l0_merges()?;
            let runs = cluster.sorted_runs()?;
            if runs < most_runs || produced.refused_batches > 0 {
                return Ok(produced);
            }
            most_runs = runs;
            ensure!(produced.bytes < MAX_SMALL_BYTES, "{runs} sorted runs were not merged");
        }
    })
}

/// Writes batches that are large enough for data objects.
pub fn large_batches() -> Result<RoundTrip> {
    round_trip(&[], |_, topic| Flood { bytes: 128 << 20, batch_records: 256 }.run(topic))
}

fn round_trip(settings: &[&str], load: impl FnOnce(&MeteredCluster, &Topic) -> Result<Produced>) -> Result<RoundTrip> {
    let settings = &[settings, &["shards = 1", "garbage_age_ms = 4000", "cache_bytes = 16777216"]].concat();
    let delays = Delays { write: Duration::ZERO, read: Duration::ZERO };
    let mut cluster = MeteredCluster::start(Setup { settings, delays, real_timing: false, ..Setup::default() })?;
    let topic = cluster.create_topic("scaled-down", PARTITIONS)?;
    let (produced, writing) = cluster.count(|| {
        let produced = load(&cluster, &topic)?;
        cluster.wait_for_merges(QUIET)?;
        Ok(produced)
    })?;
    let (consumed, reading) = cluster.catch_up(&topic, &produced)?;
    ensure!(consumed.bytes == produced.bytes, "{} bytes were read instead of {}", consumed.bytes, produced.bytes);
    Ok(RoundTrip { bytes: produced.bytes, refused_batches: produced.refused_batches, writing, reading })
}
