//! The offsets of partitions, the committed offsets of groups, and the lag between them.

use std::collections::BTreeMap;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{
    ListOffsetsRequest, ListOffsetsResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest,
};
use kafka_protocol::protocol::Request;
use serde::Serialize;

use super::client::{Admin, Api, BrokerAddress};
use super::names::{group_id, non_empty, topic_name};
use crate::ErrorCode;
use crate::error::{BrokerError, Result, check_code};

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

/// Which offset of a partition is asked for.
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

const LIST: Api = Api::read("ListOffsets", 1, 10);
/// These versions can ask for all offsets of one group, and identify topics by name.
const FETCH: Api = Api::read("OffsetFetch", 6, 7);
/// After version 9, the request identifies topics by id instead of by name.
const COMMIT: Api = Api::write("OffsetCommit", 2, 9);

// The protocol's values in a ListOffsets request.
const LATEST_TIMESTAMP: i64 = -1;
const EARLIEST_TIMESTAMP: i64 = -2;
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;
const CONSUMER_REPLICA_ID: i32 = -1;

impl Admin {
    /// Looks up the offset that `spec` selects in each partition.
    pub async fn list_offsets(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, Result<i64>>> {
        if partitions.is_empty() {
            return Ok(BTreeMap::new());
        }

        let timestamp = match spec {
            OffsetSpec::Latest | OffsetSpec::LastStable => LATEST_TIMESTAMP,
            OffsetSpec::Earliest => EARLIEST_TIMESTAMP,
            OffsetSpec::AtTime(millis) => millis,
        };
        let isolation_level = if spec == OffsetSpec::LastStable { READ_COMMITTED } else { READ_UNCOMMITTED };
        let request_for = |partitions: &[TopicPartition]| self.list_request(partitions, timestamp, isolation_level);
        let mut offsets = self.call_leaders(LIST, partitions, request_for, |response| Ok(offsets_of(response))).await?;

        // For a time after the last record, the broker returns a negative offset. Use the end offset instead.
        if matches!(spec, OffsetSpec::AtTime(_)) {
            let partitions_without_match: Vec<TopicPartition> = offsets
                .iter()
                .filter(|(_, result)| result.as_ref().is_ok_and(|offset| *offset < 0))
                .map(|(partition, _)| partition.clone())
                .collect();
            let end_offsets = Box::pin(self.list_offsets(&partitions_without_match, OffsetSpec::Latest)).await?;
            offsets.extend(end_offsets);
        }
        Ok(offsets)
    }

    /// Gets one number per partition, such as an offset or a size. It first asks a bootstrap server about all partitions,
    /// and then asks the leaders about those led by other brokers. An unreachable leader fails only its own partitions.
    ///
    /// `request_for` makes the request about some of the partitions, and `decode` reads the numbers from its response.
    pub(super) async fn call_leaders<R: Request + Sync>(
        &self,
        api: Api,
        partitions: &[TopicPartition],
        request_for: impl Fn(&[TopicPartition]) -> R,
        decode: impl Fn(R::Response) -> Result<BTreeMap<TopicPartition, Result<i64>>>,
    ) -> Result<BTreeMap<TopicPartition, Result<i64>>> {
        let response = self.call(api, &request_for(partitions)).await?;
        let mut results = decode(response)?;

        // A partition that the response omits counts as led by another broker.
        for partition in partitions {
            let not_leader = BrokerError { code: ErrorCode::NotLeaderOrFollower, message: None };
            results.entry(partition.clone()).or_insert(Err(not_leader.into()));
        }
        let partitions_led_elsewhere: Vec<TopicPartition> =
            partitions.iter().filter(|partition| is_led_elsewhere(&results[*partition])).cloned().collect();

        for (leader, led_partitions) in self.leaders(&partitions_led_elsewhere).await? {
            let response = self.call_broker(&leader, api, &request_for(&led_partitions)).await;
            match response.and_then(&decode) {
                Ok(leader_results) => results.extend(leader_results),
                Err(error) => {
                    for partition in led_partitions {
                        results.insert(partition, Err(error.clone()));
                    }
                }
            }
        }
        Ok(results)
    }

    fn list_request(&self, partitions: &[TopicPartition], timestamp: i64, isolation_level: i8) -> ListOffsetsRequest {
        let topics = by_topic(partitions, |key| {
            ListOffsetsPartition::default().with_partition_index(key.partition).with_timestamp(timestamp)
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
        if partitions.is_empty() {
            return Ok(leaders);
        }

        let mut names: Vec<&str> = partitions.iter().map(|partition| partition.topic.as_str()).collect();
        names.dedup();
        let topics = self.describe_topics(&names).await?;
        let brokers = self.describe_cluster().await?.brokers;

        for key in partitions {
            if let Some(Ok(topic)) = topics.get(&key.topic)
                && let Some(partition) = topic.partitions.iter().find(|partition| partition.index == key.partition)
                && let Some(broker) = brokers.iter().find(|broker| broker.id == partition.leader)
            {
                let address = BrokerAddress::new(broker.id, &broker.host, broker.port);
                leaders.entry(address).or_default().push(key.clone());
            }
        }
        Ok(leaders)
    }

    /// The group's committed offsets in all partitions that have one.
    pub async fn committed_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, Result<CommittedOffset>>> {
        // A request without a list of topics asks for all topics.
        let request = OffsetFetchRequest::default().with_group_id(group_id(group)).with_topics(None);
        // The closure finds the error code, which shows whether the request has to go on to the group's coordinator.
        let response = self.call_for_group(group, FETCH, &request, |response| Some(response.error_code)).await?;
        check_code(response.error_code, None)?;

        let mut offsets = BTreeMap::new();
        for topic in response.topics {
            for entry in topic.partitions {
                let has_no_commit = entry.error_code == 0 && entry.committed_offset < 0;
                if has_no_commit {
                    continue;
                }

                let partition = TopicPartition::new(&topic.name, entry.partition_index);
                let offset = CommittedOffset {
                    offset: entry.committed_offset,
                    metadata: entry.metadata.as_deref().and_then(non_empty),
                };
                offsets.insert(partition, check_code(entry.error_code, None).map(|()| offset));
            }
        }
        Ok(offsets)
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

        let response = self.call_for_group(group, COMMIT, &request, first_error_code).await?;

        let mut results = BTreeMap::new();
        for topic in response.topics {
            for entry in topic.partitions {
                let partition = TopicPartition::new(&topic.name, entry.partition_index);
                // This request has no member id, which a coordinator accepts only for an empty group.
                let has_members = entry.error_code == ErrorCode::UnknownMemberId.code();
                let cause =
                    if has_members { Some("the group has members; stop its consumers first".into()) } else { None };
                results.insert(partition, check_code(entry.error_code, cause));
            }
        }
        Ok(results)
    }

    /// How far the group is behind in every partition that it has committed. Records that are deleted do not count.
    pub async fn group_lag(&self, group: &str) -> Result<Vec<Lag>> {
        let mut committed_offsets = BTreeMap::new();
        for (partition, commit) in self.committed_offsets(group).await? {
            committed_offsets.insert(partition, commit?.offset);
        }

        let partitions: Vec<TopicPartition> = committed_offsets.keys().cloned().collect();
        // Read the start offsets first, so that none can be greater than its end offset.
        let mut start_offsets = self.list_offsets(&partitions, OffsetSpec::Earliest).await?;
        let mut end_offsets = self.list_offsets(&partitions, OffsetSpec::Latest).await?;

        let mut lags = Vec::new();
        for (partition, committed) in committed_offsets {
            // Without a start, no record counts as deleted. Without an end, the lag is unknown.
            let start = start_offsets.remove(&partition).and_then(Result::ok).unwrap_or(0);
            let end = end_offsets.remove(&partition).and_then(Result::ok);
            let next_to_read = committed.max(start);
            let lag = end.map(|end| (end - next_to_read).max(0));
            lags.push(Lag { partition, committed, end, lag });
        }
        self.subtract_gaps(&mut lags).await?;
        Ok(lags)
    }
}

fn is_led_elsewhere(result: &Result<i64>) -> bool {
    result.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::NotLeaderOrFollower))
}

/// The error code of the first partition. The response has no code for the group, and repeats the group's error in each partition.
fn first_error_code(response: &OffsetCommitResponse) -> Option<i16> {
    let topic = response.topics.first()?;
    let partition = topic.partitions.first()?;
    Some(partition.error_code)
}

fn offsets_of(response: ListOffsetsResponse) -> BTreeMap<TopicPartition, Result<i64>> {
    let mut offsets = BTreeMap::new();
    for topic in response.topics {
        for entry in topic.partitions {
            let partition = TopicPartition::new(&topic.name, entry.partition_index);
            offsets.insert(partition, check_code(entry.error_code, None).map(|()| entry.offset));
        }
    }
    offsets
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
