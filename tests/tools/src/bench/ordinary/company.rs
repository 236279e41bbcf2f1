//! What a company's applications use of the things that a cloud bills. One shard gets a third of the traffic and of the bulk's 60
//! partitions, as each of three brokers would. The other two brokers are its journal members.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use lockgate_harness::company::Company;
use lockgate_harness::streams::Streams;

use super::AUTO;
use crate::bench::machines::environment_of;
use crate::bench::measure::mib;
use crate::bench::metered::{MeteredCluster, Setup};
use crate::bench::rows::{Size, print_figure};
use crate::bench::store::ObjectKind;

/// Ten services, and 200 quiet topics with a stopped group each.
const FACTOR: usize = 5;
const KIB_PER_SECOND: usize = 50 * 1024 / 3;
const WARM_UP: Duration = Duration::from_secs(90);
const DURATION: Duration = Duration::from_secs(600);
const PRODUCED_BYTES: &str = "lockgate_topic_produced_bytes_total";
/// What `lockgate init` sets for all sizes.
const RESTORE_POINTS: &str = "backup_interval_ms = 3600000\nbackup_retention_ms = 172800000";
const LOGS: &str = "[log]\nbucket = true";

pub(super) fn run(size: &Size) -> Result<()> {
    let environment = &environment_of("large")?;
    let settings = &[AUTO, RESTORE_POINTS, "shards = 1", "balance = false"];
    let cluster =
        MeteredCluster::start(Setup { brokers: 3, settings, tables: &[LOGS], environment, ..Setup::default() })?;
    let clients = Streams { bootstrap: cluster.brokers[0].plaintext_address().to_string(), login: None };
    let mut company = Company::start_with_rate(&clients, FACTOR, KIB_PER_SECOND)?;
    sleep(WARM_UP);

    let produced = cluster.metric(PRODUCED_BYTES)?;
    let bulk = company.counts()?["bytes telemetry"];
    let traffic = cluster.peer_traffic()?;
    let cpu_seconds = cluster.cpu_seconds()?;
    let began = Instant::now();
    let ((), counts) = cluster.count(|| {
        company.deploy()?;
        sleep(size.duration(DURATION).saturating_sub(began.elapsed()));
        Ok(())
    })?;

    let seconds = began.elapsed().as_secs_f64();
    let bytes = cluster.metric(PRODUCED_BYTES)? - produced;
    let all = counts.total();
    print!("{counts}");

    print_figure("minutes", seconds / 60.0);
    print_figure("MiB/s", mib(bytes as u64) / seconds);
    print_figure("share of bulk", (company.counts()?["bytes telemetry"] - bulk) as f64 / bytes);
    print_figure("bytes between brokers for each byte", cluster.peer_traffic()?.bytes_since(&traffic) as f64 / bytes);
    print_figure("bytes written for each byte", all.written_bytes as f64 / bytes);
    print_figure("share in data objects", counts[ObjectKind::Records].written_bytes as f64 / bytes);
    print_figure("PUT and LIST/s", (all.puts + all.lists) as f64 / seconds);
    print_figure("GET/s", all.gets as f64 / seconds);
    print_figure("% of a core", 100.0 * (cluster.cpu_seconds()? - cpu_seconds) / seconds);
    print_figure("peak resident MiB", mib(cluster.peak_bytes()?));
    Ok(())
}
