//! A compacted topic fills the small ext4 volume of a single broker.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use kafka_protocol::ResponseError;
use lockgate_harness::arguments::{Offset, PartitionIndex, Partitions};
use lockgate_harness::batch::now_ms;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::Operator;
use lockgate_harness::records::{Record, Sender, encode};
use lockgate_harness::requests::{ACKS_ALL, PRODUCE, commit, produce_request, produced};
use lockgate_harness::scan::{READ_UNCOMMITTED, scan};
use lockgate_harness::volume::Volume;
use lockgate_harness::wire::Connection;
use lockgate_harness::workload::{GROUP, TOPIC};
use lockgate_harness::{step, until};

use super::full_volume::small_volume;
use super::target;

const VALUE_BYTES: usize = 500_000;
const TIMEOUT: Duration = Duration::from_secs(60);

fn start_on(volume: &Volume) -> Result<Broker> {
    let data = Some(volume.path().join("data"));
    let top = vec!["maintenance_interval_ms = 100".to_owned()];
    let broker = Broker::start(&Options { data, reserve_bytes: Some(16 << 20), top, ..Options::default() })?;
    Operator::of(&broker)?.create_topic(TOPIC, Partitions(1), &[("cleanup.policy", "compact")])?;
    Ok(broker)
}

/// Produces a large record, and returns its offset. `None` if the volume is full.
fn put(connection: &mut Connection, key: &str) -> Result<Option<i64>> {
    let key = Some(Bytes::from(key.to_owned()));
    let record = Record { timestamp: now_ms(), key, value: Some(vec![b'x'; VALUE_BYTES].into()), headers: Vec::new() };
    let request = produce_request(TOPIC, PartitionIndex(0), ACKS_ALL, encode(&[record], Sender::default()));
    let (code, offset) = produced(&connection.call(&request, PRODUCE)?)?;

    match ResponseError::try_from_code(code) {
        None => Ok(Some(offset)),
        Some(ResponseError::KafkaStorageError) => Ok(None),
        Some(error) => Err(anyhow!("produce failed with {error:?}")),
    }
}

fn stored_records(connection: &mut Connection) -> Result<Vec<(i64, Record)>> {
    let found = scan(connection, TOPIC, READ_UNCOMMITTED).map_err(|error| anyhow!("{error:?}"))?;
    Ok(found.context("records were deleted")?.records)
}

/// The bytes that the broker has written to files and sockets.
fn written_bytes(broker: &Broker) -> Result<u64> {
    let counters = std::fs::read_to_string(format!("/proc/{}/io", broker.process_id()?))?;
    let count = counters.lines().find_map(|line| line.strip_prefix("wchar: "));
    Ok(count.context("no count of written bytes")?.parse()?)
}

#[test]
fn compaction_frees_a_volume_that_its_topic_has_filled() -> Result<()> {
    let Some((_folder, volume)) = small_volume(64 << 20)? else { return Ok(()) };
    let broker = start_on(&volume)?;
    let mut connection = target(&broker)?.connect()?;

    // These are 100 MB, for a volume of 64 MiB and segments of 1 GiB.
    let mut newest_offsets = BTreeMap::new();
    for number in 0..200 {
        let key = format!("key {}", number % 5);
        let offset = until(TIMEOUT, "a record is accepted", || put(&mut connection, &key).transpose())
            .with_context(|| format!("record {number}; {}", broker.log_tail()))??;
        newest_offsets.insert(Bytes::from(key), offset);
        commit(&mut connection, GROUP, TOPIC, offset)?;
    }

    let mut stored_offsets = BTreeMap::new();
    for (offset, record) in stored_records(&mut connection)? {
        stored_offsets.insert(record.key.context("a record has no key")?, offset);
    }
    ensure!(stored_offsets == newest_offsets, "{stored_offsets:?} instead of {newest_offsets:?}");
    Ok(())
}

#[test]
fn compaction_that_does_not_fit_waits_for_space_and_leaves_the_reserve_to_commits() -> Result<()> {
    let Some((_folder, volume)) = small_volume(96 << 20)? else { return Ok(()) };
    let other_file = volume.path().join("other");
    std::fs::write(&other_file, vec![1; 30 << 20])?;
    let broker = start_on(&volume)?;
    let mut connection = target(&broker)?.connect()?;
    commit(&mut connection, GROUP, TOPIC, Offset(0))?;

    step("fill the volume with one segment, of which only the first record is obsolete");
    let mut count: usize = 0;
    while put(&mut connection, &format!("key {}", count.max(1)))?.is_some() {
        count += 1;
    }
    until(TIMEOUT, "compaction is tried", || broker.log_text().contains("compaction ").then_some(()))?;

    step("commit during some twenty rounds of maintenance");
    let written_before = written_bytes(&broker)?;
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(2) {
        commit(&mut connection, GROUP, TOPIC, Offset(1))?;
        std::thread::sleep(Duration::from_millis(10));
    }
    let written = written_bytes(&broker)? - written_before;
    ensure!(written < 4 << 20, "the broker has written {written} bytes");
    ensure!(broker.log_text().matches("compaction postponed").count() == 1, "{}", broker.log_tail());

    step("free space");
    std::fs::remove_file(other_file)?;
    until(TIMEOUT, "the obsolete record is removed", || {
        stored_records(&mut connection).ok().filter(|records| records.len() == count - 1)
    })?;
    Ok(())
}
