//! The APIs about the cluster, and Lockgate's own commands.

use anyhow::{Result, ensure};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::*;
use lockgate_common::limits::REQUEST_ELEMENTS;
use lockgate_extensions::{CONSOLE_TAG, DEAD_LETTER_CHECK_TAG, LOCKGATE_TAG, NAMESPACE_TAG, REGISTRY_TAG};
use lockgate_harness::arguments::Partitions;
use lockgate_harness::requests::topic_name;
use serde_json::json;

use super::fixture::{Fixture, ensure_all, names, numbered, unknown_tags};

cases! {
    long ApiVersions versions_with_many_tags,
    long DescribeCluster describe_cluster_with_many_tags,
    long DescribeCluster commands_of_the_largest_size,
    long DescribeCluster command_with_many_empty_names,
    long DescribeCluster command_with_many_configs_of_a_huge_group_id,
    long DescribeCluster namespace_with_an_expensive_pattern,
    long DescribeCluster violations_that_quote_a_long_pattern,
    long DescribeLogDirs describe_sizes_of_unknown_topics,
    ci ElectLeaders elect_leaders_below_a_long_name,
    long ElectLeaders elect_leaders_of_unknown_partitions,
    long AlterPartitionReassignments reassign_unknown_partitions,
    long ListPartitionReassignments list_reassignments_of_many_partitions,
    long UpdateFeatures update_many_features,
}

/// The most partitions that a request with one topic can name.
const PARTITIONS: usize = REQUEST_ELEMENTS - 1;
/// The longest name that may have so many partitions.
const NAME_BYTES: usize = 1_024;

fn indexes() -> Vec<i32> {
    (0..).take(PARTITIONS).collect()
}

fn versions_with_many_tags(fixture: &mut Fixture) -> Result<()> {
    let request = ApiVersionsRequest::default().with_unknown_tagged_fields(unknown_tags());
    fixture.refused_because(&request, 3, "bytes exceed the limit")
}

fn describe_cluster_with_many_tags(fixture: &mut Fixture) -> Result<()> {
    let response =
        fixture.answered(&DescribeClusterRequest::default().with_unknown_tagged_fields(unknown_tags()), 0)?;
    ensure!(response.brokers.len() == 1, "{response:?}");
    Ok(())
}

fn command(fixture: &mut Fixture, tag: i32, field: String) -> Result<DescribeClusterResponse> {
    fixture.answered(&DescribeClusterRequest::default().with_unknown_tagged_field(tag, field.into()), 0)
}

/// A check of deleted topics with empty names. Each has three bytes in the request, and 24 in memory.
fn empty_names(bytes: usize) -> String {
    format!(r#"{{"deleted_topics":[{}""]}}"#, r#""","#.repeat(bytes / 3))
}

/// All commands but those for the registry and the console have the same parser.
fn commands_of_the_largest_size(fixture: &mut Fixture) -> Result<()> {
    let field = empty_names(99 << 20);
    let response = command(fixture, DEAD_LETTER_CHECK_TAG, field.clone())?;
    ensure!(
        response.error_message.as_ref().is_some_and(|message| message.contains("divide the request")),
        "{response:?}"
    );

    for tag in [REGISTRY_TAG, CONSOLE_TAG] {
        let response = command(fixture, tag, field.clone())?;
        ensure!(
            response.unknown_tagged_fields.get(&LOCKGATE_TAG).is_some_and(|refusal| refusal.len() < 1_000),
            "tag {tag}"
        );
    }
    Ok(())
}

fn ensure_no_warnings(response: &DescribeClusterResponse) -> Result<()> {
    ensure!(response.unknown_tagged_fields.get(&LOCKGATE_TAG).is_some_and(|warnings| warnings == "[]"), "{response:?}");
    Ok(())
}

fn command_with_many_empty_names(fixture: &mut Fixture) -> Result<()> {
    ensure_no_warnings(&command(fixture, DEAD_LETTER_CHECK_TAG, empty_names(8_000_000))?)
}

/// Each config of a group becomes a catalog record with the group's id.
fn command_with_many_configs_of_a_huge_group_id(fixture: &mut Fixture) -> Result<()> {
    let configs: serde_json::Map<_, _> = (0..300_000).map(|number| (number.to_string(), json!(""))).collect();
    let check = json!({ "group": { "name": "x".repeat(4 << 20), "configs": configs } });
    ensure_no_warnings(&command(fixture, DEAD_LETTER_CHECK_TAG, check.to_string())?)
}

fn create_namespace(fixture: &mut Fixture, name_pattern: &str) -> Result<DescribeClusterResponse> {
    let namespace = json!({ "prefix": "shop.", "topics": { "name_pattern": name_pattern } });
    command(fixture, NAMESPACE_TAG, json!({ "create": { "namespace": namespace, "dry_run": false } }).to_string())
}

fn namespace_with_an_expensive_pattern(fixture: &mut Fixture) -> Result<()> {
    let response = create_namespace(fixture, &format!("(?i){}", r"[\x00-\x{10FFFF}]".repeat(1_500)))?;
    ensure!(response.error_message.as_ref().is_some_and(|message| message.contains("too much work")), "{response:?}");
    Ok(())
}

/// With the whole pattern in each violation, the answers would take 2 GiB.
fn violations_that_quote_a_long_pattern(fixture: &mut Fixture) -> Result<()> {
    const TOPICS: usize = 500;
    const CLIENTS: usize = 70;
    let operator = fixture.operator()?;
    for number in 0..TOPICS {
        operator.create_topic(&format!("shop.{number}"), Partitions(1), &[])?;
    }
    let created = create_namespace(fixture, &format!("(?x)shop#{}\n", "x".repeat(30_000)))?;
    ensure!(created.error_code == 0, "{:?}", created.error_message);

    let list = json!({ "list": { "prefix": null, "with_violations": true } }).to_string();
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(NAMESPACE_TAG, list.into());
    for response in fixture.unread(CLIENTS, &request, 0)? {
        let bytes = response.map_or(0, |frame| frame.len());
        ensure!((TOPICS * 1_000..TOPICS * 1_200).contains(&bytes), "a response has {bytes} bytes");
    }
    Ok(())
}

fn describe_sizes_of_unknown_topics(fixture: &mut Fixture) -> Result<()> {
    let topics = names(REQUEST_ELEMENTS, 390).map(|name| DescribableLogDirTopic::default().with_topic(TopicName(name)));
    let response = fixture.answered(&DescribeLogDirsRequest::default().with_topics(Some(topics.collect())), 4)?;
    ensure_all(response.results.iter().map(|folder| folder.error_code), 1, None)
}

fn election_request(name_bytes: usize) -> ElectLeadersRequest {
    let topic = TopicPartitions::default().with_topic(TopicName(numbered(0, name_bytes))).with_partitions(indexes());
    ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic]))
}

/// A request of 1 MB. With the name in the error message of each partition, its answer would have 8 GB.
fn elect_leaders_below_a_long_name(fixture: &mut Fixture) -> Result<()> {
    fixture.refused_because(&election_request(32_000), 2, "is too long for the 249999 array elements")
}

fn elect_leaders_of_unknown_partitions(fixture: &mut Fixture) -> Result<()> {
    let response = fixture.answered(&election_request(NAME_BYTES), 2)?;
    let partitions = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
    ensure_all(
        partitions.map(|partition| partition.error_code),
        PARTITIONS,
        Some(ResponseError::UnknownTopicOrPartition),
    )
}

fn reassign_unknown_partitions(fixture: &mut Fixture) -> Result<()> {
    let partitions = vec![ReassignablePartition::default(); PARTITIONS];
    let topic = ReassignableTopic::default().with_name(TopicName(numbered(0, NAME_BYTES))).with_partitions(partitions);
    let response = fixture.answered(&AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]), 0)?;
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    ensure_all(
        partitions.map(|partition| partition.error_code),
        PARTITIONS,
        Some(ResponseError::UnknownTopicOrPartition),
    )
}

fn list_reassignments_of_many_partitions(fixture: &mut Fixture) -> Result<()> {
    fixture.operator()?.create_topic("still", Partitions(1), &[])?;
    let topic =
        ListPartitionReassignmentsTopics::default().with_name(topic_name("still")).with_partition_indexes(indexes());
    let response = fixture.answered(&ListPartitionReassignmentsRequest::default().with_topics(Some(vec![topic])), 0)?;
    ensure!(response.error_code == 0 && response.topics.is_empty(), "{response:?}");
    Ok(())
}

fn update_many_features(fixture: &mut Fixture) -> Result<()> {
    let updates = names(REQUEST_ELEMENTS, 390).map(|name| FeatureUpdateKey::default().with_feature(name));
    let response = fixture.answered(&UpdateFeaturesRequest::default().with_feature_updates(updates.collect()), 1)?;
    ensure_all([response.error_code].into_iter(), 1, Some(ResponseError::InvalidUpdateVersion))
}
