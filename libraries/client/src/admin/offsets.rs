//! The offsets of partitions, and the committed offsets of groups.

use std::collections::BTreeMap;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    ListOffsetsRequest, ListOffsetsResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest,
    OffsetFetchResponse,
};
use kafka_protocol::protocol::{Request, StrBytes};
use serde::Serialize;

use super::client::{Admin, Api, BrokerAddress};
use super::names::{group_id, non_empty, topic_name};
use super::routing::{
    CoordinatorKind, KeyResults, KeyedCall, MAX_COORDINATOR_KEYS, MAX_PARTITION_KEYS, is_coordinator_pending,
    result_of_only,
};
use crate::ErrorCode;
use crate::error::{Result, check_code};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct TopicPartition {
    pub topic: String,
    pub partition: i32,
}

impl TopicPartition {
    pub fn new(topic: &str, partition: i32) -> Self {
        Self { topic: topic.to_owned(), partition }
    }
}

impl std::fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    Earliest,
    /// The high watermark: the offset after the last record that consumers may read.
    Latest,
    /// The offset up to which every transaction has ended: where consumers with `read_committed` have to wait.
    LastStable,
    /// The first record at or after this time, in milliseconds since the epoch; the latest when there is none.
    AtTime(i64),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CommittedOffset {
    pub offset: i64,
    pub metadata: Option<String>,
}

/// Both maps have the same partitions, and no start is greater than its end.
#[derive(Debug, Default)]
pub struct StartsAndEnds {
    pub starts: BTreeMap<TopicPartition, Result<i64>>,
    pub ends: BTreeMap<TopicPartition, Result<i64>>,
}

/// How far a group is behind, in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Lag {
    #[serde(flatten)]
    pub partition: TopicPartition,
    /// The committed offset, or the start offset of a share group.
    pub committed: i64,
    /// The partition's end offset. `None` if it cannot be read, as when the topic is deleted or access is denied.
    pub end: Option<i64>,
    pub lag: Option<i64>,
}

const LIST: Api = Api::repeatable("ListOffsets", 1..=10);
/// These versions can ask for all offsets of one group, and identify topics by name.
const FETCH_ONE_GROUP: Api = Api::repeatable("OffsetFetch", 6..=7);
const FETCH_MANY_GROUPS: Api = Api::repeatable("OffsetFetch", 8..=9);
/// After version 9, the request identifies topics by id instead of by name.
const COMMIT: Api = Api::not_repeatable("OffsetCommit", 2..=9);

/// The most lookups by time in a request. Each may read from the bucket, and all have to end within the request timeout.
const MAX_TIME_LOOKUPS: usize = 500;

pub(super) type CommittedOffsets = BTreeMap<TopicPartition, Result<CommittedOffset>>;

// The protocol's values in a ListOffsets request.
const LATEST_TIMESTAMP: i64 = -1;
const EARLIEST_TIMESTAMP: i64 = -2;
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;
const CONSUMER_REPLICA_ID: i32 = -1;

impl Admin {
    pub async fn list_offsets(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, Result<i64>>> {
        match spec {
            OffsetSpec::Earliest => self.list_bounds(partitions, EARLIEST_TIMESTAMP, READ_UNCOMMITTED).await,
            OffsetSpec::Latest => self.list_bounds(partitions, LATEST_TIMESTAMP, READ_UNCOMMITTED).await,
            OffsetSpec::LastStable => self.list_bounds(partitions, LATEST_TIMESTAMP, READ_COMMITTED).await,
            OffsetSpec::AtTime(time_ms) => {
                let times = partitions.iter().map(|partition| (partition.clone(), time_ms)).collect();
                let mut offsets = self.find_times(&times).await?;

                let mut partitions_without_match = Vec::new();
                for (partition, offset) in &offsets {
                    if matches!(offset, Ok(..0)) {
                        partitions_without_match.push(partition.clone());
                    }
                }
                offsets.extend(self.list_bounds(&partitions_without_match, LATEST_TIMESTAMP, READ_UNCOMMITTED).await?);
                Ok(offsets)
            }
        }
    }

    /// The start offsets and the end offsets of partitions, in one round trip.
    pub async fn list_starts_and_ends(&self, partitions: &[TopicPartition]) -> Result<StartsAndEnds> {
        let (starts, ends) = tokio::join!(
            self.list_bounds(partitions, EARLIEST_TIMESTAMP, READ_UNCOMMITTED),
            self.list_bounds(partitions, LATEST_TIMESTAMP, READ_UNCOMMITTED),
        );
        let mut starts = starts?;
        let ends = ends?;

        // The end may have been read first, and the log may have been emptied since.
        for (partition, start) in &mut starts {
            if let Ok(start) = start
                && let Ok(end) = &ends[partition]
            {
                *start = (*start).min(*end);
            }
        }
        Ok(StartsAndEnds { starts, ends })
    }

    async fn list_bounds(
        &self,
        partitions: &[TopicPartition],
        timestamp: i64,
        isolation_level: i8,
    ) -> Result<KeyResults<TopicPartition, i64>> {
        let request_for = |keys: &[TopicPartition]| self.list_request(keys, |_| timestamp, isolation_level);
        let call = KeyedCall { api: LIST, max_keys: MAX_PARTITION_KEYS, request_for: &request_for, decode: offsets_of };
        self.call_leaders(&call, partitions).await
    }

    /// The offset of each partition's first record at or after its time. It is negative if there is no such record.
    pub(super) async fn find_times(
        &self,
        times_ms: &BTreeMap<TopicPartition, i64>,
    ) -> Result<KeyResults<TopicPartition, i64>> {
        let request_for = |keys: &[TopicPartition]| self.list_request(keys, |key| times_ms[key], READ_UNCOMMITTED);
        let call = KeyedCall { api: LIST, max_keys: MAX_TIME_LOOKUPS, request_for: &request_for, decode: offsets_of };
        let partitions = Vec::from_iter(times_ms.keys().cloned());
        self.call_leaders(&call, &partitions).await
    }

    fn list_request(
        &self,
        partitions: &[TopicPartition],
        timestamp_of: impl Fn(&TopicPartition) -> i64,
        isolation_level: i8,
    ) -> ListOffsetsRequest {
        let topics = by_topic(partitions, |key| {
            ListOffsetsPartition::default().with_partition_index(key.partition).with_timestamp(timestamp_of(key))
        });
        let topics = topics.into_iter().map(|(name, partitions)| {
            ListOffsetsTopic::default().with_name(topic_name(name)).with_partitions(partitions)
        });
        ListOffsetsRequest::default()
            .with_replica_id(CONSUMER_REPLICA_ID.into())
            .with_isolation_level(isolation_level)
            .with_topics(topics.collect())
            .with_timeout_ms(self.broker_timeout_ms())
    }

    /// Groups partitions by their leader. Partitions without a known leader are left out.
    pub(super) async fn leaders(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<BrokerAddress, Vec<TopicPartition>>> {
        let mut leaders: BTreeMap<BrokerAddress, Vec<TopicPartition>> = BTreeMap::new();
        for (partition, leader) in self.look_up_leaders(partitions).await? {
            if let Ok(leader) = leader {
                leaders.entry(leader).or_default().push(partition);
            }
        }
        Ok(leaders)
    }

    /// The group's committed offsets in all partitions that have one.
    pub async fn committed_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, Result<CommittedOffset>>> {
        let mut results = self.committed_offsets_of(&[group.to_owned()]).await?;
        results.remove(group).expect("each key has a result")
    }

    pub(super) async fn committed_offsets_of(&self, groups: &[String]) -> Result<KeyResults<String, CommittedOffsets>> {
        let call = if self.supports(OffsetFetchRequest::KEY, FETCH_MANY_GROUPS).await? {
            KeyedCall {
                api: FETCH_MANY_GROUPS,
                max_keys: MAX_COORDINATOR_KEYS,
                request_for: &fetch_many,
                decode: decode_many,
            }
        } else {
            KeyedCall { api: FETCH_ONE_GROUP, max_keys: 1, request_for: &fetch_one, decode: decode_one }
        };
        self.call_coordinators(CoordinatorKind::Group, &call, groups).await
    }

    /// Commits offsets for a group without members.
    pub async fn commit_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, Result<()>>> {
        let topics = by_topic(offsets.keys(), |key| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(key.partition)
                .with_committed_offset(offsets[key])
                .with_committed_metadata(None)
        });
        let topics = topics.into_iter().map(|(name, partitions)| {
            OffsetCommitRequestTopic::default().with_name(topic_name(name)).with_partitions(partitions)
        });
        let request = OffsetCommitRequest::default().with_group_id(group_id(group)).with_topics(topics.collect());

        self.call_for_group(group, COMMIT, &request, decode_commits).await
    }
}

// A request without a list of topics asks for all topics.

fn fetch_one(groups: &[String]) -> OffsetFetchRequest {
    OffsetFetchRequest::default().with_group_id(group_id(&groups[0])).with_topics(None)
}

fn fetch_many(groups: &[String]) -> OffsetFetchRequest {
    let groups =
        groups.iter().map(|group| OffsetFetchRequestGroup::default().with_group_id(group_id(group)).with_topics(None));
    OffsetFetchRequest::default().with_groups(groups.collect())
}

fn decode_one(groups: &[String], response: OffsetFetchResponse) -> Result<KeyResults<String, CommittedOffsets>> {
    let mut offsets = CommittedOffsets::new();
    for topic in response.topics {
        for entry in topic.partitions {
            if let Some(commit) = decode_commit(entry.error_code, entry.committed_offset, entry.metadata) {
                offsets.insert(TopicPartition::new(&topic.name, entry.partition_index), commit);
            }
        }
    }
    result_of_only(groups, check_code(response.error_code, None).map(|()| offsets))
}

fn decode_many(_: &[String], response: OffsetFetchResponse) -> Result<KeyResults<String, CommittedOffsets>> {
    let mut results = KeyResults::new();
    for group in response.groups {
        let mut offsets = CommittedOffsets::new();
        for topic in group.topics {
            for entry in topic.partitions {
                if let Some(commit) = decode_commit(entry.error_code, entry.committed_offset, entry.metadata) {
                    offsets.insert(TopicPartition::new(&topic.name, entry.partition_index), commit);
                }
            }
        }
        results.insert(group.group_id.to_string(), check_code(group.error_code, None).map(|()| offsets));
    }
    Ok(results)
}

/// `None` if the group has committed nothing in the partition.
fn decode_commit(error_code: i16, offset: i64, metadata: Option<StrBytes>) -> Option<Result<CommittedOffset>> {
    if error_code == 0 && offset < 0 {
        return None;
    }
    let commit = CommittedOffset { offset, metadata: metadata.as_deref().and_then(non_empty) };
    Some(check_code(error_code, None).map(|()| commit))
}

fn decode_commits(
    groups: &[String],
    response: OffsetCommitResponse,
) -> Result<KeyResults<String, KeyResults<TopicPartition, ()>>> {
    let mut results = KeyResults::new();
    for topic in response.topics {
        for entry in topic.partitions {
            let partition = TopicPartition::new(&topic.name, entry.partition_index);
            // This request has no member id, which a coordinator accepts only for an empty group.
            let has_members = entry.error_code == ErrorCode::UnknownMemberId.code();
            let cause = if has_members { Some("the group has members; stop its consumers first".into()) } else { None };
            let result = check_code(entry.error_code, cause);

            // The response has no code for the group, and repeats the coordinator's error in each partition.
            if is_coordinator_pending(&result) {
                return result_of_only(groups, result.map(|()| KeyResults::new()));
            }
            results.insert(partition, result);
        }
    }
    result_of_only(groups, Ok(results))
}

fn offsets_of(_: &[TopicPartition], response: ListOffsetsResponse) -> Result<KeyResults<TopicPartition, i64>> {
    let mut offsets = BTreeMap::new();
    for topic in response.topics {
        for entry in topic.partitions {
            let partition = TopicPartition::new(&topic.name, entry.partition_index);
            offsets.insert(partition, check_code(entry.error_code, None).map(|()| entry.offset));
        }
    }
    Ok(offsets)
}

/// Makes a request's entry for each partition, and groups the entries by the topic's name.
pub(super) fn by_topic<'a, T>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
    entry_for: impl Fn(&TopicPartition) -> T,
) -> BTreeMap<&'a str, Vec<T>> {
    let mut topics: BTreeMap<&str, Vec<T>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(&partition.topic).or_default().push(entry_for(partition));
    }
    topics
}
