//! The response to DescribeShareGroupOffsets, which has the lag since version 1.

use kafka_protocol::messages::{GroupId, TopicName};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

structure!(DescribeShareGroupOffsetsResponse {
    throttle_time_ms with_throttle_time_ms: i32;
    groups with_groups: Vec<DescribeShareGroupOffsetsResponseGroup>;
});

structure!(DescribeShareGroupOffsetsResponseGroup {
    group_id with_group_id: GroupId;
    topics with_topics: Vec<DescribeShareGroupOffsetsResponseTopic>;
    error_code with_error_code: i16;
    error_message with_error_message: Option<StrBytes>;
});

structure!(DescribeShareGroupOffsetsResponseTopic {
    topic_name with_topic_name: TopicName;
    topic_id with_topic_id: Uuid;
    partitions with_partitions: Vec<DescribeShareGroupOffsetsResponsePartition>;
});

structure!(DescribeShareGroupOffsetsResponsePartition {
    partition_index with_partition_index: i32;
    start_offset with_start_offset: i64;
    leader_epoch with_leader_epoch: i32;
    /// -1 if it is not known.
    lag with_lag: i64 = -1, since 1;
    error_code with_error_code: i16;
    error_message with_error_message: Option<StrBytes>;
});
