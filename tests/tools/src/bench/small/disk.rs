//! A single broker that waits for its disk, beside plain writes to the same disk.

use std::time::Duration;

use anyhow::Result;
use lockgate_harness::arguments::{Groups, RecordsPerSecond};

use super::{RunningClient, TOPIC, franz_go, programs, single_broker};
use crate::bench::clients::{Access, Pace, java_produces};
use crate::bench::disk_probe::{Probed, probe_disk};
use crate::bench::rows::Goal::AtMost;
use crate::bench::rows::{Size, print_figure, print_goal};

const PARTITIONS: usize = 6;
const JAVA_RATE: usize = 10_000;

/// Each load has a new broker, so the creation of its write-ahead log is included.
pub(super) fn latency(size: &Size) -> Result<()> {
    let duration = size.duration(Duration::from_secs(30));
    for (build, program) in programs() {
        for partitions in [PARTITIONS, 300] {
            let broker = single_broker(program.as_deref(), partitions)?;
            let client = RunningClient::start(
                franz_go(broker.plaintext_address(), partitions, RecordsPerSecond(500), Groups(1))?,
                duration,
            )?;
            print_latency(&format!("franz-go, {partitions} partitions{build}"), &probe_disk(|| client.finish())?);
        }
        let broker = single_broker(program.as_deref(), PARTITIONS)?;
        let access = Access::plain(broker.plaintext_address());
        let count = JAVA_RATE * duration.as_secs() as usize;
        let probed = probe_disk(|| {
            let run = java_produces(size.folder(), &access, TOPIC, 1024, count, Pace::Paced(JAVA_RATE))?;
            Ok(run.latency.map_or(f64::NAN, |latency| latency.p99))
        })?;
        print_latency(&format!("Java{build}"), &probed);
    }
    Ok(())
}

fn print_latency(name: &str, probed: &Probed<f64>) {
    print_figure(&format!("{name}: p99 ms"), probed.result);
    print_figure(&format!("{name}: p99 ms of the disk"), probed.disk_p99_ms);
    print_goal(&format!("{name}: relative to the disk"), probed.result / probed.disk_p99_ms, AtMost(3.0));
}
