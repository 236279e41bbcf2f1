//! Reads the sizes of partitions, and deletes their oldest records.

use std::collections::BTreeMap;

use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse,
};

use super::acls::AclOperation;
use super::client::{Admin, Api};
use super::names::topic_name;
use super::offsets::{TopicPartition, by_topic};
use super::routing::{KeyedCall, MAX_PARTITION_KEYS};
use crate::ErrorCode;
use crate::error::{Result, check_code, error_code};

/// Deleting up to an offset twice is the same as deleting once.
const DELETE: Api = Api::repeatable("DeleteRecords", 0..=2);
const DESCRIBE_LOG_DIRS: Api = Api::repeatable("DescribeLogDirs", 1..=4);
const CAUSES_OF_POLICY_VIOLATION: &str = "the topic is compacted, mirrored, internal, or that of the schema registry";

impl Admin {
    /// Deletes the records before an offset of each partition. Returns the new log start offsets.
    pub async fn delete_records(
        &self,
        new_start_offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, Result<i64>>> {
        let partitions: Vec<TopicPartition> = new_start_offsets.keys().cloned().collect();
        let request_for = |partitions: &[TopicPartition]| self.delete_request(partitions, new_start_offsets);
        let call = KeyedCall {
            api: DELETE,
            max_keys: MAX_PARTITION_KEYS,
            request_for: &request_for,
            decode: decode_start_offsets,
        };
        self.call_leaders(&call, &partitions).await
    }

    fn delete_request(
        &self,
        partitions: &[TopicPartition],
        new_start_offsets: &BTreeMap<TopicPartition, i64>,
    ) -> DeleteRecordsRequest {
        let topics = by_topic(partitions, |key| {
            DeleteRecordsPartition::default().with_partition_index(key.partition).with_offset(new_start_offsets[key])
        });
        let topics = topics.into_iter().map(|(name, partitions)| {
            DeleteRecordsTopic::default().with_name(topic_name(name)).with_partitions(partitions)
        });
        DeleteRecordsRequest::default().with_topics(topics.collect()).with_timeout_ms(self.broker_timeout_ms())
    }

    /// The size in bytes of one replica of each partition. Empty if the user lacks Describe on the cluster.
    pub async fn partition_sizes(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Result<i64>>> {
        if !self.may_on_cluster(AclOperation::Describe).await? {
            return Ok(BTreeMap::new());
        }
        self.request_sizes(partitions).await
    }

    /// Like [`Self::partition_sizes`], but without checking the user's rights first.
    pub(super) async fn request_sizes(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Result<i64>>> {
        let call = KeyedCall {
            api: DESCRIBE_LOG_DIRS,
            max_keys: MAX_PARTITION_KEYS,
            request_for: &sizes_request,
            decode: decode_sizes,
        };
        self.call_leaders(&call, partitions).await
    }
}

fn sizes_request(partitions: &[TopicPartition]) -> DescribeLogDirsRequest {
    let topics = by_topic(partitions, |key| key.partition);
    let topics = topics
        .into_iter()
        .map(|(name, indexes)| DescribableLogDirTopic::default().with_topic(topic_name(name)).with_partitions(indexes));
    DescribeLogDirsRequest::default().with_topics(Some(topics.collect()))
}

fn decode_start_offsets(
    _: &[TopicPartition],
    response: DeleteRecordsResponse,
) -> Result<BTreeMap<TopicPartition, Result<i64>>> {
    let mut offsets = BTreeMap::new();
    for topic in response.topics {
        for entry in topic.partitions {
            let partition = TopicPartition::new(&topic.name, entry.partition_index);
            // The response has no field for a message, so the client supplies the explanation.
            let is_protected = error_code(entry.error_code) == ErrorCode::PolicyViolation;
            let message = if is_protected { Some(CAUSES_OF_POLICY_VIOLATION.into()) } else { None };
            let first_offset = check_code(entry.error_code, message).map(|()| entry.low_watermark);
            offsets.insert(partition, first_offset);
        }
    }
    Ok(offsets)
}

fn decode_sizes(
    _: &[TopicPartition],
    response: DescribeLogDirsResponse,
) -> Result<BTreeMap<TopicPartition, Result<i64>>> {
    check_code(response.error_code, None)?;

    let mut sizes = BTreeMap::new();
    for topic in response.results.into_iter().flat_map(|folder| folder.topics) {
        // A future replica is an incomplete copy on its way to another disk.
        for replica in topic.partitions.iter().filter(|replica| !replica.is_future_key) {
            let partition = TopicPartition::new(&topic.name, replica.partition_index);
            sizes.insert(partition, Ok(replica.partition_size));
        }
    }
    Ok(sizes)
}
