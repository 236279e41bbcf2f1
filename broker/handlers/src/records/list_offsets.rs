//! ListOffsets: the offset for a timestamp or for one of Kafka's special timestamps.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::CatalogImage;
use lockgate_log::{LogError, Partition, TimestampOffset};
use lockgate_services::Services;
use lockgate_services::cluster::ClusterServices;

use crate::{RequestContext, RequestHandler};

// Kafka's special timestamps, and the offsets that they ask for. Lockgate has no tiered storage in Kafka's sense.

/// The high watermark, or with read_committed the last stable offset.
pub(crate) const LATEST: i64 = -1;
/// The log start offset.
const EARLIEST: i64 = -2;
/// The record with the largest timestamp.
const MAX_TIMESTAMP: i64 = -3;
/// The first offset on local disk, which is the log start offset.
const EARLIEST_LOCAL: i64 = -4;
/// The last offset in tiered storage. It is never found.
const LATEST_TIERED: i64 = -5;
/// The first offset that waits for its upload to tiered storage. It is never found.
const EARLIEST_PENDING_UPLOAD: i64 = -6;

const READ_COMMITTED: i8 = 1;
const NO_ERROR: i16 = 0;
const NO_LEADER_EPOCH: i32 = -1;
const NO_TIMESTAMP: i64 = -1;
/// The fields of a response that has no offset.
const NOT_FOUND: TimestampOffset =
    TimestampOffset { timestamp: NO_TIMESTAMP, offset: -1, leader_epoch: NO_LEADER_EPOCH };
const FIRST_VERSION_WITH_LEADER_EPOCH: i16 = 4;
/// The partitions of a request that are looked up at once. A lookup by time may wait for the bucket, and holds a batch in memory.
const CONCURRENT_LOOKUPS: usize = 16;

impl RequestHandler for ListOffsetsRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> ListOffsetsResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let mut responses: Vec<_> =
            denied.iter().map(|topic| topic_error(topic, ResponseError::TopicAuthorizationFailed)).collect();

        let is_read_committed = request.isolation_level == READ_COMMITTED;
        let topics = merge_topics(request.topics);
        let mut wanted = Vec::new();
        for topic in &topics {
            let response_index = responses.len();
            responses.push(ListOffsetsTopicResponse::default().with_name(topic.name.clone()));
            for partition in deduplicate_partitions(&topic.partitions) {
                wanted.push(WantedOffset { response_index, topic: &topic.name, partition });
            }
        }

        for chunk in wanted.chunks(CONCURRENT_LOOKUPS) {
            let mut lookups = Vec::with_capacity(chunk.len());
            for offset in chunk {
                lookups.push(offset.look_up(&services.cluster, context, access.image(), is_read_committed));
            }
            let answers = join_all(lookups).await;
            for (offset, answer) in chunk.iter().zip(answers) {
                responses[offset.response_index].partitions.push(answer);
            }
        }
        ListOffsetsResponse::default().with_topics(responses)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> ListOffsetsResponse {
        let topics = request.topics.iter().map(|topic| topic_error(topic, refusal.0));
        ListOffsetsResponse::default().with_topics(topics.collect())
    }
}

/// Merges the entries of a request that name the same topic.
fn merge_topics(topics: Vec<ListOffsetsTopic>) -> Vec<ListOffsetsTopic> {
    let mut position_by_name: HashMap<_, usize> = HashMap::with_capacity(topics.len());
    let mut merged: Vec<ListOffsetsTopic> = Vec::with_capacity(topics.len());
    for topic in topics {
        match position_by_name.entry(topic.name.clone()) {
            Entry::Occupied(position) => merged[*position.get()].partitions.extend(topic.partitions),
            Entry::Vacant(position) => {
                position.insert(merged.len());
                merged.push(topic);
            }
        }
    }
    merged
}

struct UniquePartition<'a> {
    requested: &'a ListOffsetsPartition,
    /// Whether the request names the partition more than once.
    is_repeated: bool,
}

struct WantedOffset<'a> {
    /// The position of the topic in the response.
    response_index: usize,
    topic: &'a str,
    partition: UniquePartition<'a>,
}

impl WantedOffset<'_> {
    async fn look_up(
        &self,
        cluster: &ClusterServices,
        context: &RequestContext,
        image: &CatalogImage,
        is_read_committed: bool,
    ) -> ListOffsetsPartitionResponse {
        let UniquePartition { requested, is_repeated } = self.partition;
        let lookup = if is_repeated {
            Err(ResponseError::InvalidRequest)
        } else {
            find_offset(cluster, context, image, self.topic, requested, is_read_committed).await
        };
        lookup_response(requested.partition_index, lookup, context.version)
    }
}

/// Returns each partition once, in the order of the request.
fn deduplicate_partitions(partitions: &[ListOffsetsPartition]) -> Vec<UniquePartition<'_>> {
    let mut position_by_index: HashMap<_, usize> = HashMap::with_capacity(partitions.len());
    let mut unique: Vec<UniquePartition<'_>> = Vec::with_capacity(partitions.len());
    for partition in partitions {
        match position_by_index.entry(partition.partition_index) {
            Entry::Occupied(position) => unique[*position.get()].is_repeated = true,
            Entry::Vacant(position) => {
                position.insert(unique.len());
                unique.push(UniquePartition { requested: partition, is_repeated: false });
            }
        }
    }
    unique
}

/// Returns `Ok(None)` if no record that the client may read matches the timestamp.
async fn find_offset(
    cluster: &ClusterServices,
    context: &RequestContext,
    image: &CatalogImage,
    topic: &str,
    requested: &ListOffsetsPartition,
    is_read_committed: bool,
) -> Result<Option<TimestampOffset>, ResponseError> {
    let version = context.version;
    let is_supported = first_version(requested.timestamp).is_some_and(|first| version >= first);
    if !is_supported {
        return Err(ResponseError::UnsupportedVersion);
    }

    let topic = image.topic(topic).ok_or(ResponseError::UnknownTopicOrPartition)?;
    let code = |error: LogError| error.code();
    let partition = cluster.partition(topic, requested.partition_index).map_err(code)?;
    let lookup = offset_in_partition(&partition, requested, is_read_committed, version).await;
    // If the lease is lost, its error replaces any result of the lookup.
    cluster.check_lease(topic, requested.partition_index, &context.leases).map_err(code)?;
    lookup.map_err(code)
}

async fn offset_in_partition(
    partition: &Partition,
    requested: &ListOffsetsPartition,
    is_read_committed: bool,
    version: i16,
) -> Result<Option<TimestampOffset>, LogError> {
    if version >= FIRST_VERSION_WITH_LEADER_EPOCH {
        partition.check_epoch(requested.current_leader_epoch)?;
    }

    let bounds = partition.bounds();
    let end_offset = if is_read_committed { bounds.last_stable } else { bounds.high_watermark };
    match requested.timestamp {
        LATEST => Ok(Some(at(partition, end_offset))),
        EARLIEST | EARLIEST_LOCAL => Ok(Some(at(partition, bounds.log_start))),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => Ok(None),
        MAX_TIMESTAMP => Ok(partition.offset_of_max_timestamp().await?.filter(|record| record.offset < end_offset)),
        timestamp => {
            let record = partition.offset_for_time(timestamp).await?;
            Ok(record.filter(|record| record.offset < end_offset))
        }
    }
}

/// The first version in which a request may have this timestamp. Returns `None` for an invalid one.
fn first_version(timestamp: i64) -> Option<i16> {
    match timestamp {
        0.. | LATEST | EARLIEST => Some(0),
        MAX_TIMESTAMP => Some(7),
        EARLIEST_LOCAL => Some(8),
        LATEST_TIERED => Some(9),
        EARLIEST_PENDING_UPLOAD => Some(11),
        _ => None,
    }
}

/// The answer for an offset that was not found by time, and so has no timestamp.
fn at(partition: &Partition, offset: i64) -> TimestampOffset {
    TimestampOffset { timestamp: NO_TIMESTAMP, offset, leader_epoch: partition.epoch_of(offset) }
}

fn lookup_response(
    index: i32,
    lookup: Result<Option<TimestampOffset>, ResponseError>,
    version: i16,
) -> ListOffsetsPartitionResponse {
    match lookup {
        Ok(Some(record)) if version >= FIRST_VERSION_WITH_LEADER_EPOCH => partition_response(index, NO_ERROR, record),
        Ok(Some(record)) => {
            partition_response(index, NO_ERROR, TimestampOffset { leader_epoch: NO_LEADER_EPOCH, ..record })
        }
        Ok(None) => partition_response(index, NO_ERROR, NOT_FOUND),
        Err(error) => partition_response(index, error.code(), NOT_FOUND),
    }
}

fn partition_response(index: i32, error_code: i16, record: TimestampOffset) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse::default()
        .with_partition_index(index)
        .with_error_code(error_code)
        .with_timestamp(record.timestamp)
        .with_offset(record.offset)
        .with_leader_epoch(record.leader_epoch)
}

fn topic_error(topic: &ListOffsetsTopic, error: ResponseError) -> ListOffsetsTopicResponse {
    let partitions =
        topic.partitions.iter().map(|partition| partition_response(partition.partition_index, error.code(), NOT_FOUND));
    ListOffsetsTopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::protocol::StrBytes;

    use super::*;

    #[test]
    fn duplicate_partitions_are_answered_once() {
        let topic = |name: &'static str, partitions: &[i32]| {
            let partition = |index: &i32| ListOffsetsPartition::default().with_partition_index(*index);
            ListOffsetsTopic::default()
                .with_name(TopicName(StrBytes::from_static_str(name)))
                .with_partitions(partitions.iter().map(partition).collect())
        };
        let merged = merge_topics(vec![topic("a", &[0, 1]), topic("b", &[0]), topic("a", &[2, 0])]);
        let partitions = |topic: &ListOffsetsTopic| {
            let unique = deduplicate_partitions(&topic.partitions).into_iter();
            (
                topic.name.to_string(),
                unique.map(|one| (one.requested.partition_index, one.is_repeated)).collect::<Vec<_>>(),
            )
        };
        let actual: Vec<_> = merged.iter().map(partitions).collect();
        let expected = [("a", vec![(0, true), (1, false), (2, false)]), ("b", vec![(0, false)])];
        assert_eq!(actual, expected.map(|(name, partitions)| (name.to_owned(), partitions)));
    }

    #[test]
    fn special_timestamps_have_first_version() {
        for (timestamp, first) in [
            (5, Some(0)),
            (-1, Some(0)),
            (-2, Some(0)),
            (-3, Some(7)),
            (-4, Some(8)),
            (-5, Some(9)),
            (-6, Some(11)),
            (-7, None),
        ] {
            assert_eq!(first_version(timestamp), first, "{timestamp}");
        }
    }
}
