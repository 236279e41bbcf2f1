//! DescribeTopicPartitions: topics sorted by name, in pages (KIP-966).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition as PartitionResponse,
    DescribeTopicPartitionsResponseTopic as TopicResponse,
};
use kafka_protocol::messages::{BrokerId, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest};
use lockgate_catalog::acl::ResourceType;
use lockgate_catalog::{CatalogImage, Topic, TopicName};
use lockgate_common::limits;
use lockgate_services::clients::zones;
use lockgate_services::cluster::ClusterServices;
use lockgate_services::{Services, topics};

use crate::conversions::wire_topic;
use crate::{RequestContext, RequestHandler};

impl RequestHandler for DescribeTopicPartitionsRequest {
    async fn handle(
        services: &Services,
        _: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> DescribeTopicPartitionsResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let cursor = request
            .cursor
            .as_ref()
            .map(|cursor| PageStart { topic: cursor.topic_name.as_str(), partition: cursor.partition_index });
        let mut allowed_names: BTreeSet<&str> = request.topics.iter().map(|topic| topic.name.as_str()).collect();
        let mut denied: BTreeSet<&str> = denied.iter().map(|name| name.as_str()).collect();
        let wants_all_topics = allowed_names.is_empty() && denied.is_empty();

        if let Some(PageStart { topic, partition }) = cursor {
            let is_requested = wants_all_topics || allowed_names.contains(topic) || denied.contains(topic);
            if partition < 0 || !is_requested {
                // An error of the whole request is returned for each of its topics, as in Kafka.
                let names = allowed_names.iter().chain(&denied);
                let topic_errors = names.map(|name| topic_error(name, ResponseError::InvalidRequest)).collect();
                return DescribeTopicPartitionsResponse::default().with_topics(topic_errors);
            }

            // Topics before the cursor were on earlier pages.
            allowed_names.retain(|name| *name >= topic);
            denied.retain(|name| *name >= topic);
        }

        let limit = request.response_partition_limit.clamp(1, limits::PARTITIONS_PER_PAGE);
        let page = if wants_all_topics {
            let names = access
                .image()
                .topics
                .keys()
                .map(TopicName::as_str)
                .filter(|name| cursor.is_none_or(|cursor| *name >= cursor.topic))
                .filter(|name| access.sees_topic(name));
            fill_page(access.image(), names, cursor, limit)
        } else {
            fill_page(access.image(), allowed_names.into_iter(), cursor, limit)
        };

        let descriptions = page.topics.into_iter().map(|entry| match entry {
            Ok(TopicSlice { topic, partitions }) => describe(services, &access, &topic, partitions),
            Err(MissingTopic { name, error }) => topic_error(name, error)
                .with_topic_authorized_operations(access.authorized_operations(ResourceType::Topic, name)),
        });
        let topic_errors = denied.into_iter().map(|name| topic_error(name, ResponseError::TopicAuthorizationFailed));
        let next = page.next.map(|PageStart { topic, partition }| {
            Cursor::default().with_topic_name(wire_topic(topic)).with_partition_index(partition)
        });
        DescribeTopicPartitionsResponse::default()
            .with_topics(descriptions.chain(topic_errors).collect())
            .with_next_cursor(next)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> DescribeTopicPartitionsResponse {
        let topics = request.topics.iter().map(|topic| topic_error(&topic.name, refusal.0));
        DescribeTopicPartitionsResponse::default().with_topics(topics.collect())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PageStart<'a> {
    topic: &'a str,
    partition: i32,
}

/// The partitions of one topic that are on a page.
struct TopicSlice {
    topic: Arc<Topic>,
    partitions: Range<i32>,
}

struct MissingTopic<'a> {
    name: &'a str,
    error: ResponseError,
}

type TopicOrError<'a> = Result<TopicSlice, MissingTopic<'a>>;

/// The topics of one response, and the cursor of the next one.
struct TopicPage<'a> {
    topics: Vec<TopicOrError<'a>>,
    /// The topic and partition at which the next page starts; `None` on the last page.
    next: Option<PageStart<'a>>,
}

/// Fills a page with up to `limit` partitions from the cursor on. `names` are sorted.
fn fill_page<'a>(
    image: &CatalogImage,
    names: impl Iterator<Item = &'a str>,
    cursor: Option<PageStart<'_>>,
    limit: i32,
) -> TopicPage<'a> {
    let mut partitions_left = limit;
    let mut topics = Vec::new();
    for name in names {
        if partitions_left == 0 {
            return TopicPage { topics, next: Some(PageStart { topic: name, partition: 0 }) };
        }
        let Some(topic) = image.topic(name) else {
            let error = match TopicName::parse(name) {
                Ok(_) => ResponseError::UnknownTopicOrPartition,
                Err(_) => ResponseError::InvalidTopicException,
            };
            topics.push(Err(MissingTopic { name, error }));
            continue;
        };

        let start = match cursor {
            Some(cursor) if cursor.topic == name => cursor.partition,
            _ => 0,
        };
        let end = topic.partitions.min(start.saturating_add(partitions_left));
        topics.push(Ok(TopicSlice { topic: topic.clone(), partitions: start..end }));
        if end < topic.partitions {
            return TopicPage { topics, next: Some(PageStart { topic: name, partition: end }) };
        }

        // If the cursor is beyond the topic's last partition, `start` is greater than `end`, and no partition was added.
        partitions_left -= (end - start).max(0);
    }
    TopicPage { topics, next: None }
}

fn describe(services: &Services, access: &Access, topic: &Topic, partitions: Range<i32>) -> TopicResponse {
    let name = topic.name.as_str();
    TopicResponse::default()
        .with_name(Some(wire_topic(name)))
        .with_topic_id(topic.id)
        .with_is_internal(topics::is_internal(name))
        .with_partitions(partitions.map(|index| partition(&services.cluster, topic, index)).collect())
        .with_topic_authorized_operations(access.authorized_operations(ResourceType::Topic, name))
}

fn partition(cluster: &ClusterServices, topic: &Topic, index: i32) -> PartitionResponse {
    // Eligible leader replicas (ELR) are replicas outside of the ISR, and there are none.
    let answer = PartitionResponse::default()
        .with_partition_index(index)
        .with_eligible_leader_replicas(Some(Vec::new()))
        .with_last_known_elr(Some(Vec::new()));

    match cluster.leader_of(topic, index) {
        Some(leader) => answer
            .with_leader_id(BrokerId(leader.id))
            .with_leader_epoch(leader.epoch)
            .with_replica_nodes(vec![BrokerId(leader.id)])
            .with_isr_nodes(vec![BrokerId(leader.id)]),
        None => {
            let replicas = zones::replicas_without_leader(&cluster.membership, topic, index);
            answer
                .with_error_code(ResponseError::LeaderNotAvailable.code())
                .with_leader_id(BrokerId(-1))
                .with_leader_epoch(-1)
                .with_replica_nodes(replicas.clone())
                .with_offline_replicas(replicas)
        }
    }
}

/// The topic id is left out, because it would reveal that the topic exists.
fn topic_error(name: &str, error: ResponseError) -> TopicResponse {
    TopicResponse::default().with_name(Some(wire_topic(name))).with_error_code(error.code())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use lockgate_catalog::CatalogRecord;

    use super::*;

    /// Topics a, b, c with 3, 1 and 2 partitions.
    fn image() -> CatalogImage {
        let mut image = CatalogImage::default();
        for (id, name, partitions) in [(1, "a", 3), (2, "b", 1), (3, "c", 2)] {
            image.apply(&CatalogRecord::Topic(Topic {
                id: uuid::Uuid::from_u128(id),
                name: TopicName::parse(name).expect("a valid name"),
                partitions,
                replication_factor: 1,
                configs: BTreeMap::new(),
                shards: Vec::new(),
                holder: None,
                mirror: None,
            }));
        }
        image
    }

    fn described(page: &TopicPage) -> Vec<(String, Range<i32>)> {
        let known = page.topics.iter().flatten();
        known.map(|TopicSlice { topic, partitions }| (topic.name.to_string(), partitions.clone())).collect()
    }

    #[test]
    fn pages_of_any_size_have_each_partition_once() {
        let image = image();
        for limit in 1..8 {
            let mut seen = Vec::new();
            let mut cursor: Option<(String, i32)> = None;
            for round in 0..=usize::MAX {
                assert!(round < 8, "pages of {limit} do not end");
                let at = cursor.as_ref().map(|(topic, partition)| PageStart { topic, partition: *partition });
                let from = at.map_or("", |start| start.topic);
                let page = fill_page(&image, ["a", "b", "c"].into_iter().filter(|name| *name >= from), at, limit);
                let rows = described(&page);
                let rows: Vec<_> = rows
                    .into_iter()
                    .flat_map(|(topic, range)| range.map(move |index| (topic.clone(), index)))
                    .collect();
                assert!(rows.len() <= limit as usize, "{} partitions on a page of {limit}", rows.len());
                seen.extend(rows);
                let Some(PageStart { topic, partition }) = page.next else { break };
                cursor = Some((topic.to_owned(), partition));
            }
            let expected = [("a", 0), ("a", 1), ("a", 2), ("b", 0), ("c", 0), ("c", 1)];
            assert_eq!(seen, expected.map(|(topic, index)| (topic.to_owned(), index)), "pages of {limit}");
        }
    }

    #[test]
    fn cursor_behind_last_partition_continues_with_next_topic() {
        let image = image();
        for partition in [1, 2, i32::MAX] {
            let page = fill_page(&image, ["b", "c"].into_iter(), Some(PageStart { topic: "b", partition }), 10);
            assert_eq!(page.next, None);
            let rows = described(&page);
            assert!(rows[0].1.is_empty(), "{rows:?}");
            assert_eq!(rows[1], ("c".to_owned(), 0..2));
        }
    }

    #[test]
    fn unknown_and_invalid_names_have_different_errors() {
        let page = fill_page(&image(), ["a b", "d"].into_iter(), None, 1);
        let errors: Vec<_> = page
            .topics
            .iter()
            .filter_map(|topic| topic.as_ref().err())
            .map(|topic| (topic.name, topic.error))
            .collect();
        let expected = [("a b", ResponseError::InvalidTopicException), ("d", ResponseError::UnknownTopicOrPartition)];
        assert_eq!(errors, expected);
        assert_eq!(page.next, None);
    }
}
