//! The APIs that describe, create, grow and delete topics.

use anyhow::{Result, ensure};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::describe_topic_partitions_request::TopicRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::*;
use lockgate_common::limits::REQUEST_ELEMENTS;
use lockgate_harness::arguments::Partitions;
use lockgate_harness::requests::topic_name;
use uuid::Uuid;

use super::fixture::{Fixture, ensure_all, names};

cases! {
    ci Metadata metadata_of_one_topic_with_many_ids,
    long Metadata metadata_of_unknown_topics,
    long Metadata metadata_of_unknown_topics_by_many_clients,
    long DescribeTopicPartitions describe_unknown_topics,
    long CreateTopics validate_more_topics_than_the_answer_can_hold,
    long CreateTopics validate_many_topics,
    long CreateTopics create_many_topics,
    long CreatePartitions grow_unknown_topics,
    long DeleteTopics delete_unknown_topics,
}

/// With names of this length, the most elements make up the largest request.
const NAME_BYTES: usize = 390;

fn invalid_names() -> impl Iterator<Item = TopicName> {
    names(REQUEST_ELEMENTS, NAME_BYTES).map(TopicName)
}

/// The ids are ignored, but they make each entry different.
fn metadata_of_one_topic_with_many_ids(fixture: &mut Fixture) -> Result<()> {
    fixture.operator()?.create_topic("wide", Partitions(1_000), &[])?;
    let topic = MetadataRequestTopic::default().with_name(Some(topic_name("wide")));
    let topics = (1..=50_000).map(|id| topic.clone().with_topic_id(Uuid::from_u128(id)));
    let response = fixture.answered(&MetadataRequest::default().with_topics(Some(topics.collect())), 12)?;
    ensure_all(response.topics.iter().map(|topic| topic.error_code), 1, None)
}

fn metadata_request(name_bytes: usize) -> MetadataRequest {
    let topics = names(REQUEST_ELEMENTS, name_bytes)
        .map(|name| MetadataRequestTopic::default().with_name(Some(TopicName(name))));
    MetadataRequest::default().with_topics(Some(topics.collect()))
}

fn metadata_of_unknown_topics(fixture: &mut Fixture) -> Result<()> {
    let response = fixture.answered(&metadata_request(NAME_BYTES), 12)?;
    let codes = response.topics.iter().map(|topic| topic.error_code);
    ensure_all(codes, REQUEST_ELEMENTS, Some(ResponseError::InvalidTopicException))
}

/// Each request has 2 MB, and takes forty times that in memory.
fn metadata_of_unknown_topics_by_many_clients(fixture: &mut Fixture) -> Result<()> {
    let responses = fixture.at_once(16, &metadata_request(6), 4)?;
    ensure!(responses.iter().all(Option::is_some), "not all requests are answered");
    Ok(())
}

fn describe_unknown_topics(fixture: &mut Fixture) -> Result<()> {
    let topics = invalid_names().map(|name| TopicRequest::default().with_name(name));
    let response = fixture.answered(&DescribeTopicPartitionsRequest::default().with_topics(topics.collect()), 0)?;
    let codes = response.topics.iter().map(|topic| topic.error_code);
    ensure_all(codes, REQUEST_ELEMENTS, Some(ResponseError::InvalidTopicException))
}

/// Creates `count` topics with one partition. Their names are those of [`names`].
pub(super) fn create_request(count: usize, name_bytes: usize) -> CreateTopicsRequest {
    let topic = CreatableTopic::default().with_num_partitions(1).with_replication_factor(1);
    let topics = names(count, name_bytes).map(|name| topic.clone().with_name(TopicName(name)));
    CreateTopicsRequest::default().with_topics(topics.collect())
}

/// The answer has all configs of each topic.
fn validate_more_topics_than_the_answer_can_hold(fixture: &mut Fixture) -> Result<()> {
    let request = create_request(REQUEST_ELEMENTS, 6).with_validate_only(true);
    fixture.refused_because(&request, 7, "CreateTopics: the answer would take")
}

fn validate_many_topics(fixture: &mut Fixture) -> Result<()> {
    const TOPICS: usize = 50_000;
    let response = fixture.answered(&create_request(TOPICS, 249).with_validate_only(true), 7)?;
    ensure_all(response.topics.iter().map(|topic| topic.error_code), TOPICS, None)
}

fn create_many_topics(fixture: &mut Fixture) -> Result<()> {
    // More would need more open files than some machines allow.
    const TOPICS: usize = 5_000;
    let response = fixture.answered(&create_request(TOPICS, 249), 7)?;
    ensure_all(response.topics.iter().map(|topic| topic.error_code), TOPICS, None)
}

fn grow_unknown_topics(fixture: &mut Fixture) -> Result<()> {
    let topic = CreatePartitionsTopic::default().with_count(2).with_assignments(None);
    let topics = invalid_names().map(|name| topic.clone().with_name(name));
    let response = fixture.answered(&CreatePartitionsRequest::default().with_topics(topics.collect()), 3)?;
    let codes = response.results.iter().map(|topic| topic.error_code);
    ensure_all(codes, REQUEST_ELEMENTS, Some(ResponseError::UnknownTopicOrPartition))
}

fn delete_unknown_topics(fixture: &mut Fixture) -> Result<()> {
    let response = fixture.answered(&DeleteTopicsRequest::default().with_topic_names(invalid_names().collect()), 5)?;
    let codes = response.responses.iter().map(|topic| topic.error_code);
    ensure_all(codes, REQUEST_ELEMENTS, Some(ResponseError::UnknownTopicOrPartition))
}
