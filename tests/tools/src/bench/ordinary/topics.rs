//! Where the bytes of large topics go, with the settings of `lockgate init --size large`.

use std::time::Duration;

use anyhow::Result;
use lockgate_harness::arguments::Partitions;

use super::{AUTO, TOPIC};
use crate::bench::load::{Steady, in_parallel};
use crate::bench::machines::environment_of;
use crate::bench::measure::Latency;
use crate::bench::metered::{MeteredCluster, Setup};
use crate::bench::store::{DataObjects, ObjectKind};

/// Each load runs twice for this time, first so that `auto` chooses.
const DURATION: Duration = Duration::from_secs(15);

/// A tuned topic of 4 MiB/s in one shard with 0.5 MiB/s in Java's default batches.
#[derive(Debug)]
pub struct MixedShard {
    /// All bytes between brokers, for each byte of the small topic.
    pub copies_of_small: f64,
    /// The median latency of the small topic, relative to that of the tuned one.
    pub latency_of_small: f64,
    pub shards_with_bucket: f64,
}

fn start(acknowledge: &str) -> Result<MeteredCluster> {
    let environment = &environment_of("large")?;
    let settings = &[acknowledge, "auto_average_ms = 5000", "shards = 1", "balance = false"];
    MeteredCluster::start(Setup {
        brokers: 3,
        settings,
        environment,
        data_objects: DataObjects::Discard,
        ..Setup::default()
    })
}

fn tuned(mib_per_second: f64) -> Steady {
    Steady { batch_records: 256, ..Steady::new(mib_per_second, DURATION) }
}

pub fn measure_mixed_shard() -> Result<MixedShard> {
    let cluster = start(AUTO)?;
    let loads = [
        (cluster.create_topic("tuned", Partitions(4))?, tuned(4.0)),
        (cluster.create_topic("small", Partitions(4))?, Steady::new(0.5, DURATION)),
    ];
    in_parallel(&loads, |(topic, load)| load.run(topic))?;

    let before = cluster.peer_traffic()?;
    let produced = in_parallel(&loads, |(topic, load)| load.run(topic))?;
    let medians: Vec<_> = produced.iter().map(|topic| Latency::of(topic.latencies.clone()).p50).collect();
    Ok(MixedShard {
        copies_of_small: cluster.peer_traffic()?.bytes_since(&before) as f64 / produced[1].bytes as f64,
        latency_of_small: medians[1] / medians[0],
        shards_with_bucket: cluster.metric("lockgate_shard_auto_uses_bucket")?,
    })
}

/// The bytes that are written to the bucket for each byte, with one broker's third of 50 MiB/s with keys in 60 partitions.
pub fn written_per_byte() -> Result<f64> {
    // This is the harder of the two choices of `auto`: with the journal, a shard flushes less often.
    let cluster = start("acknowledge = \"bucket\"")?;
    let topic = cluster.create_topic(TOPIC, Partitions(20))?;
    let load = Steady { has_keys: true, linger: Duration::from_millis(100), ..tuned(50.0 / 3.0) };
    load.run(&topic)?;

    let (produced, counts) = cluster.count(|| load.run(&topic))?;
    // All that is not in a data object is written at least twice: to the write-ahead log, and to a file.
    Ok((counts[ObjectKind::Records].written_bytes + 2 * counts[ObjectKind::Wal].written_bytes) as f64
        / produced.bytes as f64)
}
