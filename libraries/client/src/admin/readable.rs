//! Checks whether partitions may be read, with a Fetch request that returns no records.
//!
//! The check is needed because krafka's consumer does not report a refusal: it repeats its request.

use std::collections::BTreeMap;

use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

use super::client::{Admin, Api};
use super::names::topic_name;
use super::offsets::{TopicPartition, by_topic};
use crate::ErrorCode;
use crate::error::{Result, check_code, error_code};

/// After version 12, a Fetch request identifies topics by id instead of by name.
const FETCH: Api = Api::repeatable("Fetch", 4..=12);
/// An offset at which no partition has a record, so that none is sent.
const BEYOND_THE_END: i64 = i64::MAX;

impl Admin {
    /// Fails for each partition that the user may not read, or that is gone or offline.
    pub async fn check_readable(&self, partitions: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Result<()>>> {
        let mut readable = BTreeMap::new();
        if partitions.is_empty() {
            return Ok(readable);
        }

        let topics = by_topic(partitions, |key| {
            FetchPartition::default().with_partition(key.partition).with_fetch_offset(BEYOND_THE_END)
        });
        let topics = topics
            .into_iter()
            .map(|(name, partitions)| FetchTopic::default().with_topic(topic_name(name)).with_partitions(partitions));
        let request = FetchRequest::default().with_max_bytes(0).with_topics(topics.collect());

        let response = self.call(FETCH, &request).await?;
        check_code(response.error_code, None)?;

        for topic in response.responses {
            for fetched in topic.partitions {
                let partition = TopicPartition::new(&topic.topic, fetched.partition_index);
                let result = match error_code(fetched.error_code) {
                    // A broker checks permissions before the offset and the leadership, so these errors mean that access is allowed.
                    ErrorCode::OffsetOutOfRange | ErrorCode::NotLeaderOrFollower => Ok(()),
                    _ => check_code(fetched.error_code, None),
                };
                readable.insert(partition, result);
            }
        }
        Ok(readable)
    }
}
