//! Acknowledged records survive SIGKILL, a power failure and a full disk, and no record is acknowledged before it is
//! durable.

mod full_compaction;
mod full_volume;
mod old_kernel;

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{Offset, PartitionIndex, Partitions, WaitMs};
use lockgate_harness::batch::{Batch, StoredBatch};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::requests::{ACKS_ALL, PRODUCE, committed, fetch, init_producer_id, produce, produce_request};
use lockgate_harness::segments::stored_batches;
use lockgate_harness::step;
use lockgate_harness::volume::NestedVolumes;
use lockgate_harness::wire::{Connection, tls_config};
use lockgate_harness::workload::{GROUP, Load, PARTITIONS, TOPIC, Target, WorkloadHistory, read_all, records};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use uuid::Uuid;

const KILLS: usize = 60;
const POWER_CUTS: usize = 8;

fn target(broker: &Broker) -> Result<Target> {
    Ok(Target { address: broker.address(), tls: tls_config(&broker.ca_path())?, login: admin_login(broker)? })
}

fn logs_by_fetch(connection: &mut Connection) -> Result<BTreeMap<i32, Vec<StoredBatch>>> {
    (0..PARTITIONS).map(|partition| Ok((partition, read_all(connection, TOPIC, partition)?))).collect()
}

fn logs_on_disk(broker: &Broker, topic: Uuid) -> Result<BTreeMap<i32, Vec<StoredBatch>>> {
    (0..PARTITIONS).map(|partition| Ok((partition, stored_batches(broker.data(), topic, partition)?))).collect()
}

/// Checks all recorded results: with fetch requests, and on disk after a clean stop.
fn settle(broker: &mut Broker, target: &Target, history: &WorkloadHistory, topic: Uuid) -> Result<()> {
    let mut connection = target.connect()?;
    history.check(&logs_by_fetch(&mut connection)?).context("as fetched")?;
    let offset = committed(&mut connection, GROUP, TOPIC)?;
    ensure!(offset >= history.committed, "offset {} was committed, now it is {offset}", history.committed);
    drop(connection);
    let status = broker.stop()?;
    ensure!(status.success(), "the broker stopped with {status}");
    history.check(&logs_on_disk(broker, topic)?).context("as stored")
}

#[test]
fn sigkill_under_load_loses_nothing() -> Result<()> {
    let seed = lockgate_seed::seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let mut broker = Broker::start(&Options::default())?;
    let topic = Operator::of(&broker)?.create_topic(TOPIC, PARTITIONS, &[("segment.bytes", "1048576")])?;
    let target = target(&broker)?;
    let load = Load::start(&target, seed);

    step("kill the broker under load");
    let mut slowest = Duration::ZERO;
    let mut made = Vec::new();
    for cycle in 0..KILLS {
        let before = load.acknowledged();
        // Waits for an acknowledgement after every start, so that every recovery has records to lose.
        lockgate_harness::until(Duration::from_secs(20), "records are acknowledged again", || {
            (load.acknowledged() > before).then_some(())
        })
        .with_context(|| format!("cycle {cycle}; {}", broker.log_tail()))?;

        let operator = Operator::of(&broker)?;
        let making = thread::spawn(move || {
            let name = format!("made-{cycle}");
            operator.create_topic(&name, Partitions(1), &[]).ok().map(|_| name)
        });
        // Half of the topics are created before the kill. Some of the rest are being created.
        lockgate_harness::until(Duration::from_secs(60), "a topic is created", || {
            (cycle % 2 == 1 || making.is_finished()).then_some(())
        })?;

        thread::sleep(Duration::from_millis(rng.random_range(5..150)));
        broker.kill()?;
        made.extend(making.join().map_err(|_| anyhow::anyhow!("the thread that creates topics panicked"))?);
        slowest = slowest.max(broker.start_again()?);

        let committed_before = load.with(|history| history.committed);
        let now = committed(&mut target.connect()?, GROUP, TOPIC)?;
        ensure!(now >= committed_before, "cycle {cycle}: offset {committed_before} was committed, now it is {now}");
    }

    step("check topics, records and offsets");
    let history = load.finish().with_context(|| broker.log_tail())?;
    ensure!(made.len() >= KILLS / 2, "only {} topics were created", made.len());
    let operator = Operator::of(&broker)?;
    let names: Vec<&str> = made.iter().map(String::as_str).collect();
    for (name, topic) in operator.wait(operator.admin().describe_topics(&names))? {
        topic.with_context(|| format!("the created topic {name} is lost"))?;
    }
    settle(&mut broker, &target, &history, topic)?;
    println!(
        "{KILLS} kills; {} batches acknowledged, {} records seen by a consumer, {} commits, {} topics; slowest start {slowest:?}",
        history.acknowledged.len(),
        history.seen.len(),
        history.committed,
        made.len()
    );
    Ok(())
}

#[test]
fn power_cuts_under_load_lose_nothing() -> Result<()> {
    let Some(mut volumes) = NestedVolumes::build()? else { return Ok(()) };
    let seed = lockgate_seed::seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let options = Options { data: Some(volumes.data()), reserve_bytes: Some(4 << 20), ..Options::default() };
    let mut broker = Broker::start(&options)?;
    let topic = Operator::of(&broker)?.create_topic(TOPIC, PARTITIONS, &[("segment.bytes", "1048576")])?;
    let target = target(&broker)?;
    let load = Load::start(&target, seed);

    step("cut the power under load");
    for cycle in 0..POWER_CUTS {
        let before = load.acknowledged();
        lockgate_harness::until(Duration::from_secs(20), "records are acknowledged again", || {
            (load.acknowledged() > before).then_some(())
        })
        .with_context(|| format!("cycle {cycle}; {}", broker.log_tail()))?;
        lockgate_harness::until(Duration::from_secs(20), "the write-ahead log is in use", || {
            let mut names = std::fs::read_dir(broker.data().join("wal")).ok()?.filter_map(Result::ok);
            names.any(|entry| entry.path().extension().is_some_and(|end| end == "log")).then_some(())
        })?;

        thread::sleep(Duration::from_millis(rng.random_range(50..400)));
        let frozen = volumes.hold_flushes()?;
        // The load goes on for a while. A record that is acknowledged now, without a flush, will be missing after the power cut.
        thread::sleep(Duration::from_millis(rng.random_range(0..200)));
        volumes.cut_power(&mut broker, frozen)?;
        broker.start_again()?;
    }

    step("check records and offsets");
    let history = load.finish().with_context(|| broker.log_tail())?;
    settle(&mut broker, &target, &history, topic)?;
    println!(
        "{POWER_CUTS} power cuts; {} batches acknowledged, {} commits",
        history.acknowledged.len(),
        history.committed
    );
    Ok(())
}

#[test]
fn duplicate_batch_is_acknowledged_after_original_is_durable() -> Result<()> {
    let Some(mut volumes) = NestedVolumes::build()? else { return Ok(()) };

    step("store the first record");
    let options = Options { data: Some(volumes.data()), reserve_bytes: Some(4 << 20), ..Options::default() };
    let mut broker = Broker::start(&options)?;
    let topic = Operator::of(&broker)?.create_topic(TOPIC, Partitions(1), &[])?;
    let target = target(&broker)?;
    let mut first = target.connect()?;
    let mut second = target.connect()?;
    let mut reader = target.connect()?;
    let (producer_id, producer_epoch) = init_producer_id(&mut first)?;
    let batch = |base_sequence: i32| {
        let value = format!("record {base_sequence}");
        Batch { producer_id, producer_epoch, base_sequence, ..Batch::of([value]) }.encode().freeze()
    };
    ensure!(produce(&mut first, TOPIC, PartitionIndex(0), batch(0))? == 0, "the first record has offset 0");

    step("send a batch twice while flushes are held");
    let frozen = volumes.hold_flushes()?;
    for connection in [&mut first, &mut second] {
        connection.send(&produce_request(TOPIC, PartitionIndex(0), ACKS_ALL, batch(1)), PRODUCE)?;
        connection.set_timeout(Duration::from_millis(700))?;
        let answer = connection.read_frame();
        ensure!(answer.is_err(), "response before the flush: {answer:?}");
    }
    let fetched = fetch(&mut reader, TOPIC, PartitionIndex(0), Offset(0), WaitMs(0))?;
    ensure!(fetched.high_watermark == 1, "a record is visible before it is durable: {}", fetched.high_watermark);

    step("cut the power");
    volumes.cut_power(&mut broker, frozen)?;
    broker.start_again()?;

    step("retry the batch");
    let mut third = target.connect()?;
    let fetched = fetch(&mut third, TOPIC, PartitionIndex(0), Offset(0), WaitMs(0))?;
    ensure!(fetched.high_watermark == 1, "the unflushed record survived the simulated power cut");
    ensure!(
        produce(&mut third, TOPIC, PartitionIndex(0), batch(1))? == 1,
        "the retry is stored behind the first record"
    );
    ensure!(produce(&mut third, TOPIC, PartitionIndex(0), batch(1))? == 1, "a second retry is a duplicate");

    step("read the stored records");
    let status = broker.stop()?;
    ensure!(status.success(), "the broker stopped with {status}");
    let stored = records(&stored_batches(broker.data(), topic, PartitionIndex(0))?)?;
    ensure!(stored.len() == 2, "{} records are stored", stored.len());
    Ok(())
}
