//! Damage at the end of the last segment, as after a crash: recovery keeps an exact prefix, the producer's state
//! matches it, and damage before the checkpoint never truncates the log.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::ResponseError;
use lockgate_harness::arguments::{PartitionIndex, Partitions};
use lockgate_harness::batch::{Batch, parse};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::requests::{ACKS_ALL, PRODUCE, init_producer_id, produce, produce_request, produced};
use lockgate_harness::segments::segment_files;
use lockgate_harness::wire::{Connection, tls_config};
use lockgate_harness::workload::{read_all, records};
use rand::RngExt;
use rand::rngs::StdRng;
use uuid::Uuid;

const TOPIC: &str = "torn";
const CUTS: usize = 25;
/// Batches that are produced between two crashes.
const BATCHES: usize = 12;

/// A batch that the log contains or must accept again.
#[derive(Clone)]
struct SentBatch {
    offset: i64,
    values: Vec<Bytes>,
    bytes: Bytes,
}

/// One idempotent producer, and the expected log.
struct IdempotentWriter {
    id: (i64, i16),
    log: Vec<SentBatch>,
}

impl IdempotentWriter {
    fn end(&self) -> i64 {
        self.log.last().map_or(0, |last| last.offset + last.values.len() as i64)
    }

    /// Every record has one sequence number and one offset, and all start at 0.
    fn append(&mut self, connection: &mut Connection, rng: &mut StdRng) -> Result<()> {
        let offset = self.end();
        let values: Vec<Bytes> =
            (0..1 + offset % 7).map(|_| Bytes::from(vec![rng.random::<u8>(); rng.random_range(0..9000)])).collect();
        let (producer_id, producer_epoch) = self.id;
        let batch = Batch { producer_id, producer_epoch, base_sequence: offset as i32, ..Batch::of(values.clone()) };
        let sent = SentBatch { offset, values, bytes: batch.encode().freeze() };
        send(connection, &sent)?;
        self.log.push(sent);
        Ok(())
    }

    fn check(&self, connection: &mut Connection) -> Result<()> {
        let stored: Vec<Bytes> =
            records(&read_all(connection, TOPIC, PartitionIndex(0))?)?.into_iter().map(|(_, value)| value).collect();
        let sent: Vec<&Bytes> = self.log.iter().flat_map(|sent| &sent.values).collect();
        ensure!(stored.iter().eq(sent.iter().copied()), "{} records are stored, not {}", stored.len(), sent.len());
        Ok(())
    }
}

fn send(connection: &mut Connection, sent: &SentBatch) -> Result<()> {
    let offset = produce(connection, TOPIC, PartitionIndex(0), sent.bytes.clone())?;
    ensure!(offset == sent.offset, "the batch of {} has offset {offset}", sent.offset);
    Ok(())
}

fn error_of(connection: &mut Connection, sent: &SentBatch) -> Result<Option<ResponseError>> {
    let response =
        connection.call(&produce_request(TOPIC, PartitionIndex(0), ACKS_ALL, sent.bytes.clone()), PRODUCE)?;
    Ok(ResponseError::try_from_code(produced(&response)?.0))
}

fn connect(broker: &Broker) -> Result<Connection> {
    Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(broker)?)
}

fn stop(broker: &mut Broker) -> Result<()> {
    let status = broker.stop()?;
    ensure!(status.success(), "the broker stopped with {status}; {}", broker.log_tail());
    Ok(())
}

fn last_segment(broker: &Broker, topic: Uuid) -> Result<PathBuf> {
    segment_files(broker.data(), topic, PartitionIndex(0))?.pop().context("no segment file")
}

/// Possible states of the bytes after `at` when the system has crashed.
fn tear(path: &Path, at: u64, rng: &mut StdRng) -> Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    let len = file.metadata()?.len();
    match rng.random_range(0..3) {
        0 => file.set_len(at)?,
        // Space was preallocated but not written.
        1 => file.write_all_at(&vec![0; (len - at) as usize], at)?,
        _ => {
            let mut noise = vec![0; (len - at) as usize];
            rng.fill(&mut noise[..]);
            file.write_all_at(&noise, at)?;
        }
    }
    Ok(())
}

#[test]
fn torn_tail_is_cut_after_last_complete_batch() -> Result<()> {
    let mut rng = lockgate_seed::rng(0);
    let mut broker = Broker::start(&Options::default())?;
    let topic = Operator::of(&broker)?.create_topic(TOPIC, Partitions(1), &[])?;
    let mut connection = connect(&broker)?;
    let mut writer = IdempotentWriter { id: init_producer_id(&mut connection)?, log: Vec::new() };

    let mut cut_in_all = 0;
    for cut in 0..CUTS {
        let path = last_segment(&broker, topic)?;
        // Batches from before the last start were checked then, so a crash cannot damage them any more.
        let checked = std::fs::metadata(&path)?.len();
        for _ in 0..BATCHES {
            writer.append(&mut connection, &mut rng)?;
        }

        broker.kill()?;
        let at = rng.random_range(checked..=std::fs::metadata(&path)?.len());
        tear(&path, at, &mut rng)?;

        let (whole, _) = parse(std::fs::read(&path)?.into());
        let ends = |found: &lockgate_harness::batch::StoredBatch| found.base_offset + i64::from(found.count);
        let end = whole.iter().take_while(|found| found.intact).last().map_or(0, ends);
        let kept = writer.log.iter().take_while(|sent| sent.offset < end).count();
        let lost = writer.log.split_off(kept);
        cut_in_all += lost.len();

        broker.start_again().with_context(|| format!("cut {cut} at {at}; {}", broker.log_tail()))?;
        connection = connect(&broker)?;
        writer.check(&mut connection).with_context(|| format!("cut {cut} at {at} of {}", path.display()))?;

        // Surviving batches are duplicates for the broker, and lost ones are new.
        if let Some(last) = writer.log.last() {
            send(&mut connection, last).context("a retry of the last batch that survived")?;
        }

        if let Some(skipped) = lost.get(1) {
            let expected = if writer.log.is_empty() {
                ResponseError::NotLeaderOrFollower
            } else {
                ResponseError::OutOfOrderSequenceNumber
            };
            let error = error_of(&mut connection, skipped)?;
            ensure!(error == Some(expected), "a gap in the sequence is {error:?}");
        }

        for again in lost {
            send(&mut connection, &again).context("a retry of a batch that was cut")?;
            writer.log.push(again);
        }
        writer.check(&mut connection)?;
    }

    ensure!(cut_in_all > CUTS, "too few batches were truncated: {cut_in_all}");
    Ok(())
}

#[test]
fn second_batch_waits_for_the_first_when_no_batch_is_left() -> Result<()> {
    let mut broker = Broker::start(&Options::default())?;
    let topic = Operator::of(&broker)?.create_topic(TOPIC, Partitions(1), &[])?;
    let mut connection = connect(&broker)?;
    let mut writer = IdempotentWriter { id: init_producer_id(&mut connection)?, log: Vec::new() };
    let mut rng = lockgate_seed::rng(2);
    (0..2).try_for_each(|_| writer.append(&mut connection, &mut rng))?;
    broker.kill()?;
    tear(&last_segment(&broker, topic)?, 10, &mut rng)?;

    broker.start_again()?;
    let mut connection = connect(&broker)?;
    ensure!(read_all(&mut connection, TOPIC, PartitionIndex(0))?.is_empty(), "a batch has survived");
    assert_eq!(error_of(&mut connection, &writer.log[1])?, Some(ResponseError::NotLeaderOrFollower));
    writer.log.iter().try_for_each(|sent| send(&mut connection, sent))?;
    writer.check(&mut connection)
}

#[test]
fn damage_below_checkpoint_is_reported_and_not_cut() -> Result<()> {
    let mut broker = Broker::start(&Options::default())?;
    let topic = Operator::of(&broker)?.create_topic(TOPIC, Partitions(1), &[])?;
    let mut connection = connect(&broker)?;
    let mut writer = IdempotentWriter { id: init_producer_id(&mut connection)?, log: Vec::new() };
    let mut rng = lockgate_seed::rng(1);
    for _ in 0..BATCHES {
        writer.append(&mut connection, &mut rng)?;
    }

    stop(&mut broker)?;
    let path = last_segment(&broker, topic)?;
    let sound = std::fs::read(&path)?;
    std::fs::OpenOptions::new().write(true).open(&path)?.set_len(sound.len() as u64 / 2)?;

    broker.start_again()?;
    let mut connection = connect(&broker)?;
    let request = produce_request(TOPIC, PartitionIndex(0), ACKS_ALL, Batch::of(["lost?"]).encode().freeze());
    let (code, _) = produced(&connection.call(&request, PRODUCE)?)?;
    let error = ResponseError::try_from_code(code);
    ensure!(error == Some(ResponseError::KafkaStorageError), "producing to a damaged partition is {error:?}");
    ensure!(broker.log_text().contains("partition offline"), "the damage is not logged: {}", broker.log_tail());
    broker.kill()?;

    // Once the undamaged file is restored, everything is readable again.
    std::fs::write(&path, &sound)?;
    broker.start_again()?;
    let mut connection = connect(&broker)?;
    let end = Instant::now() + Duration::from_secs(5);
    while let Err(error) = writer.check(&mut connection) {
        ensure!(Instant::now() < end, "{error:#}");
        thread::sleep(Duration::from_millis(50));
    }
    writer.append(&mut connection, &mut rng)
}
