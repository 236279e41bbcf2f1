//! The APIs that write, read and delete records.

use std::io::Write;

use anyhow::{Result, ensure};
use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::*;
use lockgate_common::limits::REQUEST_ELEMENTS;
use lockgate_harness::arguments::Partitions;
use lockgate_harness::batch::{Batch, HEAD, seal};
use lockgate_harness::requests::{FETCH, PRODUCE, topic_name};
use lockgate_harness::share::{self, AcknowledgeType, ShareMember};

use super::fixture::{Fixture, ensure_all, numbered};

cases! {
    long Produce produce_to_unknown_partitions,
    long Produce produce_largest_request,
    ci Produce produce_small_batches_that_decompress_to_much,
    ci Produce produce_one_small_batch_that_decompresses_to_much,
    long Produce many_producers_of_batches_that_decompress_to_much,
    long Produce many_producers_to_a_topic_that_validates_schemas,
    long Fetch fetch_unknown_partitions,
    long Fetch fetch_below_a_huge_name,
    long ShareFetch share_fetch_unknown_partitions,
    long ShareAcknowledge acknowledge_unknown_partitions,
    long ListOffsets list_offsets_of_unknown_partitions,
    long ListOffsets list_offsets_by_time_in_compressed_batches,
    long OffsetForLeaderEpoch end_offset_of_one_partition_again_and_again,
    long DeleteRecords delete_records_of_unknown_partitions,
    long DeleteRecords delete_records_of_one_partition_again_and_again,
}

const TOPIC: &str = "records";
/// The most partitions that a request with one topic can name.
const PARTITIONS: usize = REQUEST_ELEMENTS - 1;
const COMPRESSED_PARTITIONS: usize = 160;
const UNKNOWN: Option<ResponseError> = Some(ResponseError::UnknownTopicOrPartition);

fn indexes(count: usize) -> impl Iterator<Item = i32> {
    (0..).take(count)
}

/// The longest valid name of a topic.
fn unknown_topic() -> TopicName {
    TopicName(numbered(0, 249))
}

/// Produces the same batch to the first `partitions` of a topic.
fn produce_request(topic: TopicName, partitions: usize, batch: Option<Bytes>) -> ProduceRequest {
    let data =
        indexes(partitions).map(|index| PartitionProduceData::default().with_index(index).with_records(batch.clone()));
    let topic = TopicProduceData::default().with_name(topic).with_partition_data(data.collect());
    ProduceRequest::default().with_acks(-1).with_timeout_ms(300_000).with_topic_data(vec![topic])
}

fn produce_codes(response: &ProduceResponse) -> impl Iterator<Item = i16> {
    response.responses.iter().flat_map(|topic| &topic.partition_responses).map(|partition| partition.error_code)
}

/// A valid batch of about 16 KiB with a record of 16 MiB.
fn compressed_batch() -> Result<Bytes> {
    gzip_batch_of_zeros(16 << 20)
}

/// A valid batch with one record, compressed to a thousandth.
fn gzip_batch_of_zeros(record_bytes: usize) -> Result<Bytes> {
    const GZIP: i16 = 1;
    let plain = Batch { attributes: GZIP, ..Batch::of([vec![0_u8; record_bytes]]) }.encode();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    gzip.write_all(&plain[HEAD..])?;

    let mut batch = BytesMut::from(&plain[..HEAD]);
    batch.extend_from_slice(&gzip.finish()?);
    let length = batch.len() as i32 - 12;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    seal(&mut batch);
    Ok(batch.freeze())
}

fn produce_to_unknown_partitions(fixture: &mut Fixture) -> Result<()> {
    let response = fixture.answered(&produce_request(unknown_topic(), PARTITIONS, None), PRODUCE)?;
    ensure_all(produce_codes(&response), PARTITIONS, UNKNOWN)
}

fn produce_largest_request(fixture: &mut Fixture) -> Result<()> {
    const BATCHES: usize = 100;
    fixture.operator()?.create_topic(TOPIC, BATCHES as i32, &[])?;
    let batch = Batch::of(vec![Bytes::new(); 115_000]).encode().freeze();
    let response = fixture.answered(&produce_request(topic_name(TOPIC), BATCHES, Some(batch)), PRODUCE)?;
    ensure_all(produce_codes(&response), BATCHES, None)
}

fn produce_small_batches_that_decompress_to_much(fixture: &mut Fixture) -> Result<()> {
    fixture.operator()?.create_topic(TOPIC, COMPRESSED_PARTITIONS as i32, &[])?;
    let request = produce_request(topic_name(TOPIC), COMPRESSED_PARTITIONS, Some(compressed_batch()?));
    let response = fixture.answered(&request, PRODUCE)?;
    ensure_all(produce_codes(&response), COMPRESSED_PARTITIONS, None)
}

/// The batch is small enough to begin on the socket's thread, and its topic compresses it again.
fn produce_one_small_batch_that_decompresses_to_much(fixture: &mut Fixture) -> Result<()> {
    fixture.operator()?.create_topic(
        TOPIC,
        Partitions(1),
        &[("compression.type", "zstd"), ("compression.zstd.level", "19")],
    )?;
    let batch = gzip_batch_of_zeros(30 << 20)?;
    ensure!(batch.len() <= lockgate_log::limits::INLINE_DECOMPRESSION_BYTES, "{} bytes", batch.len());

    let response = fixture.answered(&produce_request(topic_name(TOPIC), 1, Some(batch)), PRODUCE)?;
    ensure_all(produce_codes(&response), 1, None)
}

/// To be compressed again, each batch has to be in memory whole. All of them together would take 6 GiB.
fn many_producers_of_batches_that_decompress_to_much(fixture: &mut Fixture) -> Result<()> {
    const PRODUCERS: usize = 100;
    fixture.operator()?.create_topic(TOPIC, Partitions(1), &[("compression.type", "zstd")])?;
    let request = produce_request(topic_name(TOPIC), 1, Some(gzip_batch_of_zeros(60 << 20)?));

    let responses = fixture.at_once(PRODUCERS, &request, PRODUCE)?;
    ensure!(responses.iter().all(Option::is_some), "a connection was closed");
    let stored =
        lockgate_harness::requests::produce(&mut fixture.connect()?, TOPIC, 0, Batch::of(["last"]).encode().freeze())?;
    ensure!(stored == PRODUCERS as i64, "{stored} batches are stored");
    Ok(())
}

/// The check of schema ids has each batch in memory whole, too.
fn many_producers_to_a_topic_that_validates_schemas(fixture: &mut Fixture) -> Result<()> {
    const PRODUCERS: usize = 100;
    fixture.operator()?.create_topic(TOPIC, Partitions(1), &[("confluent.value.schema.validation", "true")])?;
    let request = produce_request(topic_name(TOPIC), 1, Some(gzip_batch_of_zeros(60 << 20)?));

    let responses = fixture.at_once(PRODUCERS, &request, PRODUCE)?;
    ensure!(responses.iter().all(Option::is_some), "a connection was closed");
    let response = fixture.answered(&request, PRODUCE)?;
    ensure_all(produce_codes(&response), 1, Some(ResponseError::InvalidRecord))
}

fn fetch_request(topic: TopicName, partitions: usize) -> FetchRequest {
    let partitions = indexes(partitions).map(|index| FetchPartition::default().with_partition(index));
    FetchRequest::default()
        .with_topics(vec![FetchTopic::default().with_topic(topic).with_partitions(partitions.collect())])
}

fn fetch_unknown_partitions(fixture: &mut Fixture) -> Result<()> {
    let response = fixture.answered(&fetch_request(unknown_topic(), PARTITIONS), FETCH)?;
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    ensure_all(partitions.map(|partition| partition.error_code), PARTITIONS, UNKNOWN)
}

/// The name is part of each partition's key.
fn fetch_below_a_huge_name(fixture: &mut Fixture) -> Result<()> {
    let request = fetch_request(TopicName(numbered(0, 80 << 20)), PARTITIONS);
    fixture.refused_because(&request, FETCH, "is too long for the 249999 array elements")
}

/// A member of a share group, whose topic has one partition.
fn share_member(fixture: &Fixture) -> Result<ShareMember> {
    let topic_id = fixture.operator()?.create_topic(TOPIC, Partitions(1), &[])?;
    let member = ShareMember::new("workers", TOPIC, topic_id);
    member.join(&mut fixture.connect()?)?;
    Ok(member)
}

fn share_fetch_unknown_partitions(fixture: &mut Fixture) -> Result<()> {
    let unknown_partitions = (1..).take(PARTITIONS);
    let request = share_member(fixture)?.session(fixture.connect()?, unknown_partitions).next_fetch(&[], 0);
    let response = fixture.answered(&request, share::VERSION)?;
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let refused = partitions.filter(|partition| partition.error_code != 0).count();
    ensure!(refused == PARTITIONS, "{refused} partitions are refused, and the request with {}", response.error_code);
    Ok(())
}

fn acknowledge_unknown_partitions(fixture: &mut Fixture) -> Result<()> {
    // A partition has three elements: itself, a batch and a type.
    const ACKNOWLEDGED: usize = PARTITIONS / 3;
    let member = share_member(fixture)?;
    let mut session = member.session(fixture.connect()?, [0]);
    session.fetch(&[], 0)?;

    let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![AcknowledgeType::Accept as i8]);
    let partition = AcknowledgePartition::default().with_acknowledgement_batches(vec![batch]);
    let partitions = (1..).take(ACKNOWLEDGED).map(|index| partition.clone().with_partition_index(index));
    let topic = AcknowledgeTopic::default().with_topic_id(member.topic_id).with_partitions(partitions.collect());
    let request = ShareAcknowledgeRequest::default()
        .with_group_id(Some(GroupId(member.group.into())))
        .with_member_id(Some(member.id.into()))
        .with_share_session_epoch(1)
        .with_topics(vec![topic]);

    let response = fixture.answered(&request, share::VERSION)?;
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let refused = partitions.filter(|partition| partition.error_code != 0).count();
    ensure!(refused == ACKNOWLEDGED, "{refused} partitions are refused, and the request with {}", response.error_code);
    Ok(())
}

fn list_offsets(
    fixture: &mut Fixture,
    topic: TopicName,
    partitions: usize,
    error: Option<ResponseError>,
) -> Result<()> {
    let wanted =
        indexes(partitions).map(|index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(1));
    let topic = ListOffsetsTopic::default().with_name(topic).with_partitions(wanted.collect());
    let response = fixture.answered(&ListOffsetsRequest::default().with_topics(vec![topic]), 7)?;
    let answers = response.topics.iter().flat_map(|topic| &topic.partitions);
    ensure_all(answers.map(|partition| partition.error_code), partitions, error)
}

fn list_offsets_of_unknown_partitions(fixture: &mut Fixture) -> Result<()> {
    list_offsets(fixture, unknown_topic(), PARTITIONS, UNKNOWN)
}

fn list_offsets_by_time_in_compressed_batches(fixture: &mut Fixture) -> Result<()> {
    fixture.operator()?.create_topic(TOPIC, COMPRESSED_PARTITIONS as i32, &[])?;
    let request = produce_request(topic_name(TOPIC), COMPRESSED_PARTITIONS, Some(compressed_batch()?));
    let response = fixture.connect()?.call(&request, PRODUCE)?;
    ensure_all(produce_codes(&response), COMPRESSED_PARTITIONS, None)?;

    list_offsets(fixture, topic_name(TOPIC), COMPRESSED_PARTITIONS, None)
}

fn end_offset_of_one_partition_again_and_again(fixture: &mut Fixture) -> Result<()> {
    fixture.operator()?.create_topic(TOPIC, Partitions(1), &[])?;
    let partitions = vec![OffsetForLeaderPartition::default(); PARTITIONS];
    let topic = OffsetForLeaderTopic::default().with_topic(topic_name(TOPIC)).with_partitions(partitions);
    let response = fixture.answered(&OffsetForLeaderEpochRequest::default().with_topics(vec![topic]), 4)?;
    let answers = response.topics.iter().flat_map(|topic| &topic.partitions);
    ensure_all(answers.map(|partition| partition.error_code), PARTITIONS, None)
}

fn delete_records_of_unknown_partitions(fixture: &mut Fixture) -> Result<()> {
    let partitions =
        (0..PARTITIONS as i32).map(|index| DeleteRecordsPartition::default().with_partition_index(index)).collect();
    let topic = DeleteRecordsTopic::default().with_name(unknown_topic()).with_partitions(partitions);
    let response = fixture.answered(&DeleteRecordsRequest::default().with_topics(vec![topic]), 2)?;
    let answers = response.topics.iter().flat_map(|topic| &topic.partitions);
    ensure_all(answers.map(|partition| partition.error_code), PARTITIONS, UNKNOWN)
}

fn delete_records_of_one_partition_again_and_again(fixture: &mut Fixture) -> Result<()> {
    fixture.operator()?.create_topic(TOPIC, Partitions(1), &[])?;
    let partitions = vec![DeleteRecordsPartition::default(); PARTITIONS];
    let topic = DeleteRecordsTopic::default().with_name(topic_name(TOPIC)).with_partitions(partitions);
    let response = fixture.answered(&DeleteRecordsRequest::default().with_topics(vec![topic]), 2)?;

    let mut codes = response.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code);
    ensure!(codes.next() == Some(0));
    ensure_all(codes, PARTITIONS - 1, Some(ResponseError::InvalidRequest))
}
