//! Every part of the benchmark that takes seconds on a slow machine, with small numbers. Each part checks its own work:
//! batches are stored, and partitions have leaders.

use anyhow::{Result, ensure};
use lockgate_tools::bench::{ObjectKind, failover, partitions, scaled_down};

#[test]
fn bench_measures_partitions() -> Result<()> {
    partitions::run(50)
}

#[test]
#[ignore = "minutes: make test-seeds"]
fn scaled_down_small_batches_are_merged_twice_and_read_once() -> Result<()> {
    let run = scaled_down::small_batches()?;
    let per_byte = |bytes: u64| bytes as f64 / run.bytes as f64;
    println!("{} bytes; writing:\n{}reading:\n{}", run.bytes, run.writing, run.reading);
    assert_eq!((run.refused_batches, run.writing[ObjectKind::Records].puts), (0, 0));

    // Manifests do not shrink with the files, so they would distort a scaled-down count.
    // The last merge may end during the reads.
    let [wal, files] = [ObjectKind::Wal, ObjectKind::Compacted]
        .map(|kind| per_byte(run.writing[kind].written_bytes + run.reading[kind].written_bytes));
    assert!(wal >= 1.0 && files > 2.0, "the log, L0 and a sorted run have each record: {wal} and {files}");
    let files = per_byte(run.writing[ObjectKind::Compacted].written_bytes);
    assert!(wal + files <= 4.5, "{wal} and {files} bytes were written for each byte");

    let read = per_byte(run.reading[ObjectKind::Compacted].read_bytes);
    assert!((0.9..=2.0).contains(&read), "{read} bytes were read for each byte");
    Ok(())
}

#[test]
fn scaled_down_large_batches_are_written_once_and_read_once() -> Result<()> {
    let run = scaled_down::large_batches()?;
    let per_byte = |bytes: u64| bytes as f64 / run.bytes as f64;
    println!("{} bytes; writing:\n{}reading:\n{}", run.bytes, run.writing, run.reading);
    assert_eq!(run.refused_batches, 0);
    let written = per_byte(run.writing.total().written_bytes);
    let read = per_byte(run.reading.total().read_bytes);
    assert!((1.0..=1.15).contains(&written), "{written} bytes were written for each byte");
    assert!((0.9..=1.2).contains(&read), "{read} bytes were read for each byte");
    assert!(per_byte(run.reading[ObjectKind::Records].read_bytes) > 0.9, "the records are in data objects");
    Ok(())
}

/// Measurements on an idle machine are in `docs/performance.md`. This test only finds large regressions.
#[test]
fn failover_interrupts_producers_for_limited_time() -> Result<()> {
    let figures = failover::measure()?;
    println!("{figures:?}");
    // The longer failover of this run is the unit, so that a slow machine has higher limits.
    let failover = figures.broker_killed.moved.max(figures.controller_killed.moved);
    for pauses in [figures.broker_killed, figures.controller_killed, figures.broker_stopped, figures.broker_joined] {
        ensure!(pauses.moved < 5 * failover, "a planned move took far longer than a failover: {figures:?}");
        ensure!(pauses.others < 2 * failover, "shards of other brokers were interrupted: {figures:?}");
    }
    Ok(())
}
