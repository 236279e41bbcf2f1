//! `kafka-get-offsets`, `kafka-delete-records` and `kafka-log-dirs`.

use anyhow::Result;

use crate::kafka_tools::ToolFixture;
use lockgate_harness::arguments::{PartitionIndex, RecordCount};
use lockgate_harness::batch::Batch;
use lockgate_harness::requests::produce;
use lockgate_harness::wire::Connection;

/// Time of the first record that [`write()`] writes (milliseconds since 1970): 2023-11-14T22:13:20Z.
const FIRST_TIME: i64 = 1_700_000_000_000;

/// Writes records, each a second later than the one before.
pub(super) fn write(
    connection: &mut Connection,
    topic: &str,
    partition: impl Into<PartitionIndex>,
    count: impl Into<RecordCount<i64>>,
) -> Result<()> {
    let PartitionIndex(partition) = partition.into();
    let RecordCount(count) = count.into();
    for number in 0..count {
        let batch = Batch { timestamp: FIRST_TIME + number * 1000, ..Batch::of([format!("record {number}")]) };
        produce(connection, topic, partition, batch.encode().freeze())?;
    }
    Ok(())
}

pub(super) fn found_and_deleted(fixture: &mut ToolFixture<'_>) -> Result<()> {
    // Records of 2023 would be beyond their retention.
    fixture.run(&[
        "kafka-topics --create --topic @t --partitions 3 --config retention.ms=-1",
        "kafka-topics --create --topic @u --config retention.ms=-1",
    ])?;
    let mut admin = fixture.admin()?;
    for partition in 0..2 {
        write(&mut admin, &fixture.own("t"), partition, 10 - i64::from(partition))?;
    }
    write(&mut admin, &fixture.own("u"), PartitionIndex(0), RecordCount(2))?;
    fixture.file("some.json", r#"{"partitions": [{"topic": "@t", "partition": 0, "offset": 4}, {"topic": "@u", "partition": 0, "offset": -1}], "version": 1}"#)?;
    fixture.file("beyond.json", r#"{"partitions": [{"topic": "@t", "partition": 0, "offset": 400}], "version": 1}"#)?;
    fixture.file("below.json", r#"{"partitions": [{"topic": "@t", "partition": 0, "offset": -7}], "version": 1}"#)?;
    fixture.file("twice.json", r#"{"partitions": [{"topic": "@t", "partition": 0, "offset": 1}, {"topic": "@t", "partition": 0, "offset": 2}], "version": 1}"#)?;
    fixture.file("no.json", "no")?;
    for time in [
        "",
        " --time latest",
        " --time -1",
        " --time earliest",
        " --time -2",
        " --time max-timestamp",
        " --time -3",
        " --time earliest-local",
        " --time -4",
        " --time latest-tiered",
        " --time -5",
        " --time -6",
        " --time 1700000003500",
        " --time 1800000000000",
        " --time 0",
        " --time -9",
        " --time soon",
    ] {
        fixture.run(&[&format!("kafka-get-offsets --topic @t{time}")])?;
    }
    fixture.run(&[
        "kafka-get-offsets --topic @.*",
        "kafka-get-offsets --topic @t --partitions 1,2",
        "kafka-get-offsets --topic @t --partitions 9",
        "kafka-get-offsets --topic-partitions @t:0-1,@u",
        "kafka-get-offsets --topic-partitions @t:1-",
        "kafka-get-offsets --topic-partitions @t:-1",
        "kafka-get-offsets --topic @none",
        "kafka-get-offsets --topic @.* --exclude-internal-topics",
    ])?;
    fixture.run_unordered(&[
        "kafka-delete-records --offset-json-file %/some.json",
        "kafka-delete-records --offset-json-file %/some.json",
        "kafka-delete-records --offset-json-file %/beyond.json",
        "kafka-delete-records --offset-json-file %/below.json",
        "kafka-delete-records --offset-json-file %/twice.json",
        "kafka-delete-records --offset-json-file %/no.json",
        "kafka-get-offsets --topic @.* --time earliest",
        "kafka-log-dirs --describe --topic-list @t",
        "kafka-log-dirs --describe --topic-list @none",
        "kafka-log-dirs --describe --topic-list @t --broker-list 1",
        "kafka-log-dirs --describe --broker-list 7",
        "kafka-log-dirs --describe --broker-list one",
    ])
}
