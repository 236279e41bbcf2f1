//! Leader epochs (KIP-320): consumers that have read records which a crash removed detect where their log diverges.

use anyhow::{Context, Result, ensure};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::{BrokerId, OffsetForLeaderEpochRequest};
use lockgate_harness::arguments::{
    ApiVersion, Epoch, LastFetchedEpoch, MaxBytes, Offset, PartitionIndex, Partitions, RecordCount, WaitMs,
};
use lockgate_harness::batch::{Batch, parse};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::requests::{FetchResult, delete_records, fetch_request, fetch_with, produce, topic_name};
use lockgate_harness::segments::segment_files;
use lockgate_harness::step;
use lockgate_harness::wire::{Connection, tls_config};

const TOPIC: &str = "epochs";
const NONE: (i32, i64) = (-1, -1);

fn connect(broker: &Broker) -> Result<Connection> {
    Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(broker)?)
}

fn append(connection: &mut Connection, RecordCount(count): RecordCount) -> Result<()> {
    for _ in 0..count {
        produce(connection, TOPIC, PartitionIndex(0), Batch::of(["value"]).encode().freeze())?;
    }
    Ok(())
}

fn read(
    connection: &mut Connection,
    offset: impl Into<Offset>,
    current: impl Into<Epoch>,
    last_fetched: impl Into<LastFetchedEpoch>,
) -> Result<FetchResult> {
    let Offset(offset) = offset.into();
    let Epoch(current) = current.into();
    let LastFetchedEpoch(last_fetched) = last_fetched.into();
    let mut request = fetch_request(TOPIC, PartitionIndex(0), offset, WaitMs(0), MaxBytes(1 << 20));
    let partition = &mut request.topics[0].partitions[0];
    partition.current_leader_epoch = current;
    partition.last_fetched_epoch = last_fetched;
    fetch_with(connection, &request)
}

/// The epoch of the batch that contains `offset`.
fn epoch_at(connection: &mut Connection, Offset(offset): Offset) -> Result<i32> {
    let (batches, _) = parse(read(connection, offset, Epoch(-1), LastFetchedEpoch(-1))?.records);
    Ok(batches.first().with_context(|| format!("nothing at {offset}"))?.leader_epoch)
}

/// Returns the error code, the epoch and its end offset.
fn end_of(connection: &mut Connection, current: impl Into<Epoch>, epoch: i32) -> Result<(i16, (i32, i64))> {
    let Epoch(current) = current.into();
    let wanted = OffsetForLeaderPartition::default().with_current_leader_epoch(current).with_leader_epoch(epoch);
    let topic = OffsetForLeaderTopic::default().with_topic(topic_name(TOPIC)).with_partitions(vec![wanted]);
    let request = OffsetForLeaderEpochRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    let answer = connection.call(&request, ApiVersion(4))?;
    let partition = answer.topics.first().and_then(|topic| topic.partitions.first()).context("no partition")?;
    Ok((partition.error_code, (partition.leader_epoch, partition.end_offset)))
}

/// Requests the end of every epoch around the known ones. Offsets 0 to 2 have the epoch `first`, and offsets 3 and 4 `last`.
fn ask(connection: &mut Connection, first: i32, last: i32) -> Result<()> {
    let code = |error: ResponseError| error.code();
    for (offset, current, last_fetched, wanted) in [
        (2, -1, first, Ok(NONE)),
        (3, -1, first, Ok(NONE)),
        (4, last, last, Ok(NONE)),
        (4, -1, first, Ok((first, 3))),
        (2, -1, last - 1, Ok((first, 3))),
        (2, -1, first - 1, Ok((first - 1, 0))),
        (2, -1, last + 1, Err(ResponseError::OffsetOutOfRange)),
        (2, last - 1, first, Err(ResponseError::FencedLeaderEpoch)),
        (2, last + 1, first, Err(ResponseError::UnknownLeaderEpoch)),
    ] {
        let fetched = read(connection, offset, current, last_fetched)?;
        let found = (fetched.code, fetched.diverging, fetched.records.is_empty());
        let wanted = match wanted {
            Ok(diverging) => (0, diverging, diverging != NONE),
            Err(error) => (code(error), NONE, true),
        };
        ensure!(found == wanted, "fetch of {offset} in {current}, {last_fetched}: {found:?} instead of {wanted:?}");
        let bounds = (fetched.high_watermark, fetched.log_start);
        ensure!(fetched.code != 0 || bounds == (5, 0), "fetch of {offset} returns {bounds:?}");
    }
    for (current, epoch, wanted) in [
        (-1, first - 1, (0, (first - 1, 0))),
        (-1, first, (0, (first, 3))),
        (-1, last - 1, (0, (first, 3))),
        (last, last, (0, (last, 5))),
        (-1, last + 1, (0, NONE)),
        (-1, -1, (0, NONE)),
        (last - 1, first, (code(ResponseError::FencedLeaderEpoch), NONE)),
        (last + 1, first, (code(ResponseError::UnknownLeaderEpoch), NONE)),
    ] {
        let found = end_of(connection, current, epoch)?;
        ensure!(found == wanted, "the end of {epoch}, asked in {current}, is {found:?} instead of {wanted:?}");
    }
    Ok(())
}

#[test]
fn consumers_detect_truncation_by_leader_epoch() -> Result<()> {
    step("write records in two epochs");
    let mut broker = Broker::start(&Options::default())?;
    let topic = Operator::of(&broker)?.create_topic(TOPIC, Partitions(1), &[])?;
    append(&mut connect(&broker)?, RecordCount(3))?;
    // The epoch between the two has no records.
    for _ in 0..2 {
        broker.kill()?;
        broker.start_again()?;
    }
    let mut connection = connect(&broker)?;
    append(&mut connection, RecordCount(2))?;
    let first = epoch_at(&mut connection, Offset(0))?;
    let last = epoch_at(&mut connection, Offset(3))?;
    ensure!(last >= first + 2, "the epochs are {first} and {last}");
    ask(&mut connection, first, last)?;

    step("lose the last record");
    // A crash removes the last record, which a consumer has read. Another record gets its offset.
    broker.kill()?;
    let path = segment_files(broker.data(), topic, PartitionIndex(0))?.pop().context("no segment file")?;
    let (_, whole) = parse(std::fs::read(&path)?.into());
    std::fs::OpenOptions::new().write(true).open(&path)?.set_len(whole as u64 - 1)?;
    broker.start_again()?;
    let mut connection = connect(&broker)?;
    append(&mut connection, RecordCount(2))?;
    let fetched = read(&mut connection, Offset(5), Epoch(-1), last)?;
    ensure!(fetched.code == 0 && fetched.diverging == (last, 4), "{} {:?}", fetched.code, fetched.diverging);
    ensure!(fetched.records.is_empty(), "records were returned after the divergence");
    ensure!(end_of(&mut connection, Epoch(-1), last)? == (0, (last, 4)), "wrong end offset of the old epoch");

    step("delete records");
    // Deleted records cannot be compared, so no divergence is reported for them.
    delete_records(&mut connection, TOPIC, Offset(2))?;
    let fetched = read(&mut connection, Offset(1), Epoch(-1), last - 1)?;
    let error = ResponseError::try_from_code(fetched.code);
    ensure!(error == Some(ResponseError::OffsetOutOfRange), "a fetch below the log start is {error:?}");
    ensure!(
        read(&mut connection, Offset(2), Epoch(-1), first)?.diverging == NONE,
        "the remaining records are unchanged"
    );
    ensure!(
        end_of(&mut connection, Epoch(-1), first - 1)? == (0, (first - 1, 2)),
        "earlier epochs end at the log start"
    );
    Ok(())
}
