//! Kafka's messages. Version 0.18 of `kafka-protocol` ends at Kafka 4.1, so this crate re-exports its messages, and
//! adds the newer APIs and versions. A new version is added in one of two ways:
//!
//! - A message whose versions all use the flexible encoding is replaced. The replacement has the same name, fields and
//!   traits, and reuses the nested types that have not changed.
//! - Any other message stays that of `kafka-protocol`, and the wrapper [`Newest`] adds its last version.

#[macro_use]
mod macros;
mod api_key;
mod codec;
pub mod describe_share_group_offsets_response;
mod newest;
mod share;
pub mod streams;
#[cfg(test)]
mod tests;

pub use api_key::ApiKey;
pub use describe_share_group_offsets_response::DescribeShareGroupOffsetsResponse;
pub use kafka_protocol::messages::*;
pub use newest::{Newest, TaggedTopicId};
pub use share::{
    DescribeShareGroupOffsetsRequest, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
    ShareFetchResponse,
};
pub use streams::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
};
