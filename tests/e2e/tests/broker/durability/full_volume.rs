//! A single broker on a small ext4 volume that its own records or another program fill.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceRequest;
use lockgate_harness::arguments::{ByteCount, Offset, PartitionIndex, Partitions};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::{
    ACKS_ALL, PRODUCE, commit, committed, delete_records, log_start, produce, produce_request, produced,
};
use lockgate_harness::segments::stored_batches;
use lockgate_harness::step;
use lockgate_harness::volume::{NestedVolumes, Volume};
use lockgate_harness::wire::Connection;
use lockgate_harness::workload::{GROUP, TOPIC, read_all, records};
use uuid::Uuid;

use super::target;

/// A batch of one record of `bytes`, which begins with its number.
fn numbered_batch(number: usize, bytes: impl Into<ByteCount>) -> bytes::Bytes {
    let ByteCount(bytes) = bytes.into();
    let mut value = vec![b'x'; bytes];
    value[..8].copy_from_slice(&(number as u64).to_be_bytes());
    Batch::of([value]).encode().freeze()
}

/// Produces until the broker refuses. Returns the number of acknowledged batches and the error.
fn fill(connection: &mut Connection, from: usize, ByteCount(bytes): ByteCount) -> Result<(usize, ResponseError)> {
    for number in from..from + 10_000 {
        let request = produce_request(TOPIC, PartitionIndex(0), ACKS_ALL, numbered_batch(number, bytes));
        let correlation = connection.send(&request, PRODUCE)?;
        let (code, offset) = produced(&connection.answer::<ProduceRequest>(PRODUCE, correlation)?)?;
        match ResponseError::try_from_code(code) {
            None => ensure!(offset == number as i64, "batch {number} has offset {offset}"),
            Some(error) => return Ok((number, error)),
        }
    }
    bail!("the disk does not fill up")
}

/// Checks that the log contains exactly these batches, and that a consumer gets them.
fn has_exactly_these_batches(broker: &Broker, connection: &mut Connection, topic: Uuid, count: usize) -> Result<()> {
    for (what, batches) in [
        ("stored", stored_batches(broker.data(), topic, PartitionIndex(0))?),
        ("fetched", read_all(connection, TOPIC, PartitionIndex(0))?),
    ] {
        let numbers: Vec<u64> =
            records(&batches)?.iter().map(|(_, value)| u64::from_be_bytes(std::array::from_fn(|i| value[i]))).collect();
        ensure!(numbers.iter().copied().eq(0..count as u64), "{} records are {what}, not {count}", numbers.len());
    }
    Ok(())
}

fn produces_again(connection: &mut Connection, number: usize) -> Result<()> {
    let end = Instant::now() + Duration::from_secs(20);
    loop {
        let request = produce_request(
            TOPIC,
            PartitionIndex(0),
            ACKS_ALL,
            Batch::of([(number as u64).to_be_bytes().to_vec()]).encode().freeze(),
        );
        let (code, offset) = produced(&connection.call(&request, PRODUCE)?)?;
        match ResponseError::try_from_code(code) {
            None if offset == number as i64 => return Ok(()),
            None => bail!("batch {number} has offset {offset}"),
            Some(error) => ensure!(Instant::now() < end, "produce failed after space was freed: {error:?}"),
        }
        thread::sleep(Duration::from_millis(100));
    }
}

/// Prints a message and returns `None` if mounting is not possible here.
pub(super) fn small_volume(bytes: u64) -> Result<Option<(tempfile::TempDir, Volume)>> {
    let folder = tempfile::tempdir()?;
    match Volume::make(folder.path(), "disk", bytes) {
        Ok(volume) => Ok(Some((folder, volume))),
        Err(error) => {
            println!("SKIPPED: no file system can be mounted here: {error:#}");
            Ok(None)
        }
    }
}

/// Starts a broker with a topic on a volume of 64 MiB.
fn broker_with_reserve(reserve: u64) -> Result<Option<(tempfile::TempDir, Volume, Broker, Uuid)>> {
    let Some((folder, volume)) = small_volume(64 << 20)? else { return Ok(None) };
    let data = Some(volume.path().join("data"));
    let top = vec!["maintenance_interval_ms = 500".to_owned()];
    let broker = Broker::start(&Options { data, reserve_bytes: Some(reserve), top, ..Options::default() })?;
    let topic = Operator::of(&broker)?.create_topic(TOPIC, Partitions(1), &[("segment.bytes", "1048576")])?;
    Ok(Some((folder, volume, broker, topic)))
}

#[test]
fn reserve_keeps_broker_working_on_full_disk() -> Result<()> {
    let Some((_folder, _volume, mut broker, topic)) = broker_with_reserve(24 << 20)? else { return Ok(()) };
    let target = target(&broker)?;
    let mut connection = target.connect()?;

    let (count, error) = fill(&mut connection, 0, ByteCount(200_000))?;
    ensure!(error == ResponseError::KafkaStorageError, "wrong error for a full disk: {error:?}");
    ensure!(count > 20, "only {count} batches fit");
    has_exactly_these_batches(&broker, &mut connection, topic, count)?;

    commit(&mut connection, GROUP, TOPIC, Offset(7)).context("offset commits still work")?;
    Operator::of(&broker)?.create_topic("another", Partitions(1), &[]).context("catalog changes still work")?;
    let operator = Operator::of(&broker)?;
    operator.wait(operator.admin().delete_topics(&["another"]))?;
    ensure!(broker.is_running(), "the broker exited");

    broker.kill()?;
    broker.start_again().context("start on a full disk")?;
    let mut connection = target.connect()?;
    ensure!(committed(&mut connection, GROUP, TOPIC)? == 7, "the commit is lost");
    has_exactly_these_batches(&broker, &mut connection, topic, count)
}

/// Fills the volume like another program, and returns its file.
fn take_remaining_space(volume: &Path) -> Result<PathBuf> {
    let filler = volume.join("filler");
    let mut file = std::fs::File::options().create(true).append(true).open(&filler)?;
    for piece in [64 << 10, 1 << 10, 1] {
        while file.write_all(&vec![1; piece]).is_ok() {}
        // Frees what the file system had reserved for delayed writes.
        file.sync_all()?;
    }
    Ok(filler)
}

#[test]
fn broker_starts_and_deletes_on_a_volume_that_another_file_has_filled() -> Result<()> {
    let Some((_folder, volume, mut broker, topic)) = broker_with_reserve(32 << 20)? else { return Ok(()) };
    let target = target(&broker)?;
    let other = Operator::of(&broker)?.create_topic("other", Partitions(1), &[])?;
    let (count, _) = fill(&mut target.connect()?, 0, ByteCount(200_000))?;

    // A stored folder may have no ballast.
    broker.stop()?;
    let _ = std::fs::remove_file(broker.data().join("ballast"));
    let filler = take_remaining_space(volume.path())?;
    broker.start_again().context("start without ballast")?;
    has_exactly_these_batches(&broker, &mut target.connect()?, topic, count)?;
    broker.kill()?;
    std::fs::remove_file(filler)?;
    broker.start_again()?;

    broker.kill()?;
    take_remaining_space(volume.path())?;
    broker.start_again().context("start with ballast")?;
    let mut connection = target.connect()?;
    let operator = Operator::of(&broker)?;
    has_exactly_these_batches(&broker, &mut connection, topic, count)?;

    step("create users on the full volume");
    take_remaining_space(volume.path())?;
    // These users need more space than the last block of the catalog has left.
    for number in 0..20 {
        operator.create_user(&format!("user-{number}"), "correct horse battery staple")?;
    }

    step("delete a topic on the full volume");
    take_remaining_space(volume.path())?;
    operator.purge_topic("other")?;
    let folder = broker.data().join(format!("partitions/{other}-0"));
    let limit = Duration::from_secs(30);
    lockgate_harness::until(limit, "the topic's files are deleted", || (!folder.exists()).then_some(()))?;

    step("shorten the retention on the full volume");
    take_remaining_space(volume.path())?;
    let mut alter = std::process::Command::new(lockgate_harness::broker::binary("lockgate")?);
    let url = format!("file://{}", broker.data().display());
    alter.args(["--cluster", &url]).args(["topic", "alter", TOPIC, "--config", "retention.ms=1"]);
    lockgate_harness::command::stdout_of(&mut alter)?;
    lockgate_harness::until(limit, "retention deletes", || {
        log_start(&mut connection, TOPIC).ok().filter(|at| *at > 0)
    })?;
    Ok(())
}

#[test]
fn trust_files_are_written_on_a_volume_that_another_file_has_filled() -> Result<()> {
    let Some((_folder, volume, mut broker, _)) = broker_with_reserve(32 << 20)? else { return Ok(()) };
    let url = format!("file://{}", broker.data().display());
    let ca_before = std::fs::read_to_string(broker.ca_path())?;

    for command in ["rotate-ca begin", "rotate-ca switch", "rotate-ca finish", "rotate-password admin"] {
        step(command);
        take_remaining_space(volume.path())?;
        let mut lockgate = std::process::Command::new(lockgate_harness::broker::binary("lockgate")?);
        lockgate.args(["--cluster", &url, "cluster"]).args(command.split(' '));
        lockgate_harness::command::stdout_of(&mut lockgate).with_context(|| broker.log_tail())?;
    }
    ensure!(!std::fs::read_to_string(broker.ca_path())?.contains(&ca_before), "the old CA is still published");

    step("log in with the new files after a crash");
    broker.kill()?;
    take_remaining_space(volume.path())?;
    broker.start_again()?;
    log_start(&mut target(&broker)?.connect()?, TOPIC).map(drop)
}

#[test]
fn disk_without_free_space_does_not_damage_data() -> Result<()> {
    let Some((_folder, volume, mut broker, topic)) = broker_with_reserve(0)? else { return Ok(()) };
    let target = target(&broker)?;
    let mut connection = target.connect()?;
    for number in 0..10 {
        produce(&mut connection, TOPIC, PartitionIndex(0), numbered_batch(number, ByteCount(100_000)))?;
    }
    let filler = take_remaining_space(volume.path())?;

    let (count, error) = fill(&mut connection, 10, ByteCount(100_000))?;
    ensure!(
        matches!(error, ResponseError::KafkaStorageError | ResponseError::NotLeaderOrFollower),
        "wrong error for a full disk: {error:?}"
    );

    thread::sleep(Duration::from_millis(300));
    ensure!(broker.is_running(), "the broker exited");
    let mut reader = target.connect()?;
    has_exactly_these_batches(&broker, &mut reader, topic, count).context("on the full disk")?;

    std::fs::remove_file(&filler)?;
    produces_again(&mut reader, count)?;
    has_exactly_these_batches(&broker, &mut reader, topic, count + 1).context("after space was freed")?;

    stop_cleanly(&mut broker)?;
    broker.start_again()?;
    has_exactly_these_batches(&broker, &mut target.connect()?, topic, count + 1).context("after a restart")
}

fn stop_cleanly(broker: &mut Broker) -> Result<()> {
    let status = broker.stop()?;
    ensure!(status.success(), "the broker stopped with {status}\n{}", broker.log_tail());
    Ok(())
}

fn has_write_ahead_log(broker: &Broker) -> bool {
    let Ok(entries) = std::fs::read_dir(broker.data().join("wal")) else { return false };
    entries.filter_map(Result::ok).any(|entry| entry.path().extension().is_some_and(|end| end == "log"))
}

#[test]
fn broker_starts_on_a_volume_that_was_filled_after_a_power_cut() -> Result<()> {
    let Some(mut rig) = NestedVolumes::build()? else { return Ok(()) };
    let volume = rig.data().parent().context("the data folder is on a volume")?.to_owned();
    let options = Options { data: Some(rig.data()), reserve_bytes: Some(32 << 20), ..Options::default() };
    let mut broker = Broker::start(&options)?;
    let topic = Operator::of(&broker)?.create_topic(TOPIC, Partitions(1), &[])?;
    let target = target(&broker)?;
    let mut connection = target.connect()?;

    step("store 3 MB that only the write-ahead log makes durable");
    let mut count = 0;
    while !has_write_ahead_log(&broker) {
        ensure!(count < 50_000, "the write-ahead log is not used\n{}", broker.log_tail());
        produce(&mut connection, TOPIC, PartitionIndex(0), numbered_batch(count, ByteCount(100)))?;
        count += 1;
    }
    for _ in 0..30 {
        produce(&mut connection, TOPIC, PartitionIndex(0), numbered_batch(count, ByteCount(100_000)))?;
        count += 1;
    }
    commit(&mut connection, GROUP, TOPIC, Offset(7))?;

    step("cut the power, fill the volume, and start");
    let frozen = rig.hold_flushes()?;
    rig.cut_power(&mut broker, frozen)?;
    take_remaining_space(&volume)?;
    broker.start_again()?;

    let mut connection = target.connect()?;
    has_exactly_these_batches(&broker, &mut connection, topic, count)?;
    ensure!(committed(&mut connection, GROUP, TOPIC)? == 7, "the commit is lost");
    stop_cleanly(&mut broker)
}

#[test]
fn broker_stops_and_starts_on_a_full_volume() -> Result<()> {
    // Without a reserve, there is no ballast either.
    for reserve_bytes in [32 << 20, 0] {
        let Some((_folder, volume, mut broker, topic)) = broker_with_reserve(reserve_bytes)? else { return Ok(()) };
        let target = target(&broker)?;
        let mut connection = target.connect()?;
        let count = 25;
        for number in 0..count {
            produce(&mut connection, TOPIC, PartitionIndex(0), numbered_batch(number, ByteCount(100_000)))?;
        }
        commit(&mut connection, GROUP, TOPIC, Offset(7))?;

        for _ in 0..2 {
            take_remaining_space(volume.path())?;
            stop_cleanly(&mut broker)?;
            take_remaining_space(volume.path())?;
            broker.start_again()?;

            let mut connection = target.connect()?;
            has_exactly_these_batches(&broker, &mut connection, topic, count)?;
            ensure!(committed(&mut connection, GROUP, TOPIC)? == 7, "the commit is lost");
        }
    }
    Ok(())
}

#[test]
fn start_on_a_full_volume_writes_the_files_for_clients() -> Result<()> {
    let Some((_folder, volume, mut broker, _)) = broker_with_reserve(32 << 20)? else { return Ok(()) };

    // One is written before the store is opened, and one at the end of the start.
    for name in ["public/ca.pem", "admin/client.properties"] {
        let file = broker.data().join(name);
        let content = std::fs::read(&file)?;
        stop_cleanly(&mut broker)?;
        std::fs::remove_file(&file)?;
        take_remaining_space(volume.path())?;

        broker.start_again()?;
        ensure!(std::fs::read(&file)? == content, "{name} has changed");
    }
    Ok(())
}

#[test]
fn deleting_records_that_were_just_read_frees_their_space() -> Result<()> {
    let Some((_folder, _volume, broker, topic)) = broker_with_reserve(24 << 20)? else { return Ok(()) };
    let mut connection = target(&broker)?.connect()?;
    // Smaller batches would make the write-ahead log take a varying part of the space.
    let (count, _) = fill(&mut connection, 0, ByteCount(300_000))?;
    has_exactly_these_batches(&broker, &mut connection, topic, count)?;

    delete_records(&mut connection, TOPIC, count as i64)?;
    let (later_count, _) = fill(&mut connection, count, ByteCount(300_000))?;
    ensure!(later_count - count >= count / 2, "only {} of {count} batches fit again", later_count - count);
    Ok(())
}
