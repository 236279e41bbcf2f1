//! Kafka's messages: those of `kafka-protocol`, and what it lacks, because its version 0.18 ends at Kafka 4.1.
//!
//! A replacement has the same name, fields and traits, and keeps the nested types that have not changed since. Messages
//! with versions that are not flexible stay those of `kafka-protocol`, and get their last version from [`Newest`].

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
