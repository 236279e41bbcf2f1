//! A single broker on a kernel with the faults of older Linux releases.

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::produce_request::PartitionProduceData;
use lockgate_harness::arguments::{PartitionIndex, Partitions};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::old_kernel::on_old_kernel;
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::{ACKS_ALL, PRODUCE, produce, produce_request};
use lockgate_harness::volume::NestedVolumes;
use lockgate_harness::wire::Connection;
use lockgate_harness::workload::{TOPIC, read_all, records};

use super::target;

#[test]
fn records_are_read_although_reads_from_the_cache_return_nothing() -> Result<()> {
    let broker = on_old_kernel(|| Broker::start(&Options { plaintext: true, ..Options::default() }))?;
    Operator::of(&broker)?.create_topic(TOPIC, Partitions(1), &[("segment.bytes", "1048576")])?;
    let mut encrypted = target(&broker)?.connect()?;

    // They fill a closed segment, and more of the active one than the broker remembers the positions of.
    let values = Vec::from_iter((0..200_u8).map(|number| vec![number; 10_000]));
    for value in &values {
        produce(&mut encrypted, TOPIC, PartitionIndex(0), Batch::of([value.clone()]).encode().freeze())?;
    }

    // Only a connection without TLS gets its records straight from the files.
    for mut connection in [encrypted, Connection::plain(broker.plaintext_address())?] {
        let fetched =
            records(&read_all(&mut connection, TOPIC, PartitionIndex(0)).with_context(|| broker.log_tail())?)?;
        ensure!(fetched.iter().map(|(_, value)| value).eq(&values), "{} records were fetched", fetched.len());
    }
    Ok(())
}

#[test]
fn records_of_many_partitions_are_durable_although_syncfs_stores_nothing() -> Result<()> {
    const PARTITIONS: i32 = 24;
    let Some(mut rig) = NestedVolumes::build()? else { return Ok(()) };
    let options = Options { data: Some(rig.data()), reserve_bytes: Some(4 << 20), ..Options::default() };
    let mut broker = on_old_kernel(|| Broker::start(&options))?;
    Operator::of(&broker)?.create_topic(TOPIC, PARTITIONS, &[])?;
    let target = target(&broker)?;

    // One request for this many partitions is flushed with a sync of the whole volume.
    let batch = Batch::of(["record"]).encode().freeze();
    let mut request = produce_request(TOPIC, PartitionIndex(0), ACKS_ALL, batch.clone());
    for index in 1..PARTITIONS {
        let partition = PartitionProduceData::default().with_index(index).with_records(Some(batch.clone()));
        request.topic_data[0].partition_data.push(partition);
    }
    let answer = target.connect()?.call(&request, PRODUCE)?;
    for partition in &answer.responses[0].partition_responses {
        ensure!(partition.error_code == 0, "{partition:?}");
    }

    let frozen = rig.hold_flushes()?;
    rig.cut_power(&mut broker, frozen)?;
    broker.start_again()?;

    let mut connection = target.connect()?;
    for index in 0..PARTITIONS {
        ensure!(read_all(&mut connection, TOPIC, index)?.len() == 1, "the record of partition {index} is lost");
    }
    ensure!(broker.log_text().contains("kernel older than Linux 4.13"), "{}", broker.log_tail());
    Ok(())
}
