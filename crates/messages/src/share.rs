//! Messages of share groups as in Kafka 4.2: renewal, acquire modes and lag.

use anyhow::Result;
use kafka_protocol::messages::GroupId;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::share_acknowledge_request::AcknowledgeTopic;
use kafka_protocol::messages::share_acknowledge_response::{self, ShareAcknowledgeTopicResponse};
use kafka_protocol::messages::share_fetch_request::{FetchTopic, ForgottenTopic};
use kafka_protocol::messages::share_fetch_response::{self, ShareFetchableTopicResponse};
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange};

use super::DescribeShareGroupOffsetsResponse;

api!(ShareFetch 1..=2: ShareFetchRequest, ShareFetchResponse);
api!(ShareAcknowledge 1..=2: ShareAcknowledgeRequest, ShareAcknowledgeResponse);
api!(DescribeShareGroupOffsets 0..=1: DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse);

unchanged!(
    FetchTopic,
    ForgottenTopic,
    ShareFetchableTopicResponse,
    share_fetch_response::NodeEndpoint,
    AcknowledgeTopic,
    ShareAcknowledgeTopicResponse,
    share_acknowledge_response::NodeEndpoint,
    DescribeShareGroupOffsetsRequestGroup,
);

structure!(ShareFetchRequest {
    group_id with_group_id: Option<GroupId>, since 1;
    member_id with_member_id: Option<StrBytes> = Some(StrBytes::new()), since 1;
    /// 0 opens a session, and -1 closes it.
    share_session_epoch with_share_session_epoch: i32, since 1;
    max_wait_ms with_max_wait_ms: i32, since 1;
    min_bytes with_min_bytes: i32, since 1;
    max_bytes with_max_bytes: i32 = i32::MAX, since 1;
    max_records with_max_records: i32, since 1;
    batch_size with_batch_size: i32, since 1;
    /// 0 acquires whole batches, 1 at most `max_records`.
    share_acquire_mode with_share_acquire_mode: i8, since 2;
    /// Whether acknowledgements renew locks.
    is_renew_ack with_is_renew_ack: bool, since 2;
    topics with_topics: Vec<FetchTopic>, since 1;
    forgotten_topics_data with_forgotten_topics_data: Vec<ForgottenTopic>, since 1;
});

structure!(ShareFetchResponse {
    throttle_time_ms with_throttle_time_ms: i32, since 1;
    error_code with_error_code: i16, since 1;
    error_message with_error_message: Option<StrBytes>, since 1;
    acquisition_lock_timeout_ms with_acquisition_lock_timeout_ms: i32, since 1;
    responses with_responses: Vec<ShareFetchableTopicResponse>, since 1;
    node_endpoints with_node_endpoints: Vec<share_fetch_response::NodeEndpoint>, since 1;
});

structure!(ShareAcknowledgeRequest {
    group_id with_group_id: Option<GroupId>, since 1;
    member_id with_member_id: Option<StrBytes> = Some(StrBytes::new()), since 1;
    /// -1 closes the session.
    share_session_epoch with_share_session_epoch: i32, since 1;
    /// Whether acknowledgements renew locks.
    is_renew_ack with_is_renew_ack: bool, since 2;
    topics with_topics: Vec<AcknowledgeTopic>, since 1;
});

structure!(ShareAcknowledgeResponse {
    throttle_time_ms with_throttle_time_ms: i32, since 1;
    error_code with_error_code: i16, since 1;
    error_message with_error_message: Option<StrBytes>, since 1;
    acquisition_lock_timeout_ms with_acquisition_lock_timeout_ms: i32, since 2;
    responses with_responses: Vec<ShareAcknowledgeTopicResponse>, since 1;
    node_endpoints with_node_endpoints: Vec<share_acknowledge_response::NodeEndpoint>, since 1;
});

structure!(DescribeShareGroupOffsetsRequest {
    groups with_groups: Vec<DescribeShareGroupOffsetsRequestGroup>;
});
