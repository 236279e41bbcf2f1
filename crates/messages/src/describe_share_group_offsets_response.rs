//! The response to DescribeShareGroupOffsets, which has the lag since version 1.

use kafka_protocol::messages::{GroupId, TopicName};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

structure!(DescribeShareGroupOffsetsResponse {
    throttle_time_ms with_throttle_time_ms: i32 = 0, 0;
    groups with_groups: Vec<DescribeShareGroupOffsetsResponseGroup> = Vec::new(), 0;
});

structure!(DescribeShareGroupOffsetsResponseGroup {
    group_id with_group_id: GroupId = GroupId::default(), 0;
    topics with_topics: Vec<DescribeShareGroupOffsetsResponseTopic> = Vec::new(), 0;
    error_code with_error_code: i16 = 0, 0;
    error_message with_error_message: Option<StrBytes> = None, 0;
});

structure!(DescribeShareGroupOffsetsResponseTopic {
    topic_name with_topic_name: TopicName = TopicName::default(), 0;
    topic_id with_topic_id: Uuid = Uuid::nil(), 0;
    partitions with_partitions: Vec<DescribeShareGroupOffsetsResponsePartition> = Vec::new(), 0;
});

structure!(DescribeShareGroupOffsetsResponsePartition {
    partition_index with_partition_index: i32 = 0, 0;
    start_offset with_start_offset: i64 = 0, 0;
    leader_epoch with_leader_epoch: i32 = 0, 0;
    /// -1 if it is not known.
    lag with_lag: i64 = -1, 1;
    error_code with_error_code: i16 = 0, 0;
    error_message with_error_message: Option<StrBytes> = None, 0;
});
