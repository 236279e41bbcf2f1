//! Runs the code that parses a source's responses, without I/O, for the fuzz target and its seeded test.

use bytes::Bytes;
use kafka_protocol::messages::{
    ApiVersionsResponse, DescribeClusterResponse, FetchResponse, FindCoordinatorResponse, ListGroupsResponse,
    ListOffsetsResponse, OffsetForLeaderEpochResponse,
};
use kafka_protocol::protocol::{Decodable, Message};
use lockgate_client::connection::{DecodeLimits, decode_within};

use super::{SourceMetadata, configs, groups, mirrors};

/// The limits are small, so that short input reaches them.
const LIMITS: DecodeLimits = DecodeLimits { elements: 16, fields: 1_000 };

/// Reads `body` as a response of each kind, in the version that `selector` picks.
pub fn read_responses(selector: u8, body: &Bytes) {
    fn decode<T: Decodable + Message>(selector: u8, body: &Bytes) -> Option<T> {
        let version_count = T::VERSIONS.max - T::VERSIONS.min + 1;
        let version = T::VERSIONS.min + i16::from(selector) % version_count;
        decode_within(version, body.clone(), LIMITS).ok()
    }

    let metadata = decode(selector, body).map(|response| SourceMetadata::from_response("b:1", response, None));
    if let Some(Ok(metadata)) = &metadata {
        for (name, topic) in &metadata.topics {
            assert_eq!(topic.error.is_some(), topic.partitions.is_empty());
            for (partition, index) in topic.partitions.iter().zip(0..) {
                assert_eq!(partition.leader.map(|id| &metadata.brokers[&id]), metadata.leader(name, index));
            }
        }
    }

    // No error may pass on the source's control characters.
    let errors = [
        metadata.and_then(Result::err),
        decode(selector, body).and_then(|response| configs::configs_of("b:1", &response, "t").err()),
        decode(selector, body).and_then(|response| groups::offsets_of("g", response).err()),
        decode(selector, body).and_then(|response| groups::start_offsets_of("g", response).err()),
        mirrors::statuses_of("b:1", body).err(),
    ];
    for error in errors.into_iter().flatten() {
        assert!(!error.to_string().contains(char::is_control), "{error:?}");
    }

    // These only have to be decoded without a panic.
    decode::<ApiVersionsResponse>(selector, body);
    decode::<DescribeClusterResponse>(selector, body);
    decode::<FetchResponse>(selector, body);
    decode::<FindCoordinatorResponse>(selector, body);
    decode::<ListGroupsResponse>(selector, body);
    decode::<ListOffsetsResponse>(selector, body);
    decode::<OffsetForLeaderEpochResponse>(selector, body);
}
