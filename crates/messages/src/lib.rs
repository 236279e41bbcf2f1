//! Kafka's messages: those of `kafka-protocol`, and replacements for the ones whose newest version it lacks.
//!
//! `kafka-protocol` 0.18 ends at Kafka 4.1. A replacement has the same name, fields and traits, and keeps the nested types that
//! have not changed since.

#[macro_use]
mod codec;
pub mod describe_share_group_offsets_response;
mod share;
#[cfg(test)]
mod tests;

pub use describe_share_group_offsets_response::DescribeShareGroupOffsetsResponse;
pub use kafka_protocol::messages::*;
pub use share::{
    DescribeShareGroupOffsetsRequest, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
    ShareFetchResponse,
};
