//! Every part of the benchmark that takes seconds on a slow machine, with small numbers. Each part checks its own work:
//! groups become stable and assign every partition once, batches are stored, partitions have leaders.

use std::time::Duration;

use anyhow::{Result, ensure};
use lockgate_tools::bench::{failover, groups, partitions, transactions};

#[test]
fn bench_measures_transactions() -> Result<()> {
    transactions::run(16)
}

#[test]
fn bench_measures_groups() -> Result<()> {
    groups::run(20)
}

#[test]
fn bench_measures_partitions() -> Result<()> {
    partitions::run(50)
}

/// Measurements on an idle machine are in `docs/performance.md`. This test only finds large regressions.
#[test]
fn failover_interrupts_producers_for_limited_time() -> Result<()> {
    let figures = failover::measure()?;
    println!("{figures:?}");
    let limits = [
        (figures.broker_killed, 20),
        (figures.controller_killed, 30),
        (figures.broker_stopped, 20),
        (figures.broker_joined, 20),
    ];
    for (pauses, seconds) in limits {
        ensure!(pauses.moved < Duration::from_secs(seconds), "more than {seconds} s: {figures:?}");
        // A broker is removed after 6 s without heartbeats, so its producers are interrupted for longer.
        ensure!(pauses.others < Duration::from_secs(5), "shards of other brokers were interrupted: {figures:?}");
    }
    Ok(())
}
