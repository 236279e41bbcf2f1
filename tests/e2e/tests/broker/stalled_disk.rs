//! While the disk of a single broker stalls, it answers what needs no disk.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use lockgate_harness::arguments::{Offset, PartitionIndex, Partitions, WaitMs, WorkerThreads};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::{commit, committed, fetch, produce};
use lockgate_harness::step;
use lockgate_harness::volume::{FrozenVolume, NestedVolumes};
use lockgate_harness::wire::Connection;

/// How long the disk stalls after each further write, before the broker is asked.
const STALL: Duration = Duration::from_millis(100);

type Write = fn(&mut Connection) -> Result<()>;

fn produce_to(connection: &mut Connection, PartitionIndex(partition): PartitionIndex) -> Result<()> {
    produce(connection, "orders", partition, Batch::of(["record"]).encode().freeze()).map(drop)
}

/// More writes than workers wait for each of: the lock of a partition, the disk itself, and the lock of a group.
const WRITES: [Write; 8] = [
    |connection| produce_to(connection, PartitionIndex(0)),
    |connection| produce_to(connection, PartitionIndex(0)),
    |connection| produce_to(connection, PartitionIndex(0)),
    |connection| produce_to(connection, PartitionIndex(1)),
    |connection| produce_to(connection, PartitionIndex(2)),
    |connection| commit(connection, "billing", "orders", Offset(1)),
    |connection| commit(connection, "billing", "orders", Offset(1)),
    |connection| commit(connection, "billing", "orders", Offset(1)),
];

fn check(WorkerThreads(workers): WorkerThreads, stall: fn(&NestedVolumes) -> Result<FrozenVolume>) -> Result<()> {
    let Some(volumes) = NestedVolumes::build()? else { return Ok(()) };
    let mut broker = Broker::start(&Options {
        data: Some(volumes.data()),
        plaintext: true,
        reserve_bytes: Some(0),
        top: vec![format!("worker_threads = {workers}")],
        ..Options::default()
    })?;
    let address = broker.plaintext_address();
    Operator::plain(address)?.create_topic("orders", Partitions(4), &[])?;
    commit(&mut Connection::plain(address)?, "billing", "orders", Offset(0))?;
    produce_to(&mut Connection::plain(address)?, PartitionIndex(3))?;

    // A worker flushes only on a fast disk, and this one counts as fast only until its first flush after a start.
    broker.stop()?;
    broker.start_again()?;
    let mut consumer = Connection::plain(address)?;
    committed(&mut consumer, "billing", "orders")?;
    fetch(&mut consumer, "orders", PartitionIndex(3), Offset(0), WaitMs(0))?;

    step(&format!("the disk stalls under {workers} workers"));
    let stalled = stall(&volumes)?;
    let mut writers = Vec::new();
    for write in WRITES {
        let mut connection = Connection::plain(address)?;
        connection.api_versions().context("a new connection")?;
        writers.push(thread::spawn(move || write(&mut connection)));
        thread::sleep(STALL);

        ensure!(broker.health("/readyz").context("/readyz")?.0 == 200);
        ensure!(
            !fetch(&mut consumer, "orders", PartitionIndex(3), Offset(0), WaitMs(0))
                .context("a fetch of cached records")?
                .records
                .is_empty()
        );
    }
    ensure!(writers.iter().all(|writer| !writer.is_finished()), "a write did not wait for the disk");

    step("the disk continues");
    drop(stalled);
    for writer in writers {
        writer.join().map_err(|_| anyhow!("a writer panicked"))??;
    }
    Ok(())
}

#[test]
fn stalled_flush_delays_only_writers() -> Result<()> {
    check(WorkerThreads(1), NestedVolumes::hold_flushes)?;
    check(WorkerThreads(2), NestedVolumes::hold_flushes)
}

#[test]
fn stalled_appends_delay_only_writers() -> Result<()> {
    check(WorkerThreads(1), NestedVolumes::hold_writes)?;
    check(WorkerThreads(2), NestedVolumes::hold_writes)
}
