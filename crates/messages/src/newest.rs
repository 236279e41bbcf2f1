//! Adds one version, that of Kafka 4.4, to messages of `kafka-protocol`.
//!
//! `newest!` lists these messages. Each of them, and each nested type, gets its encoding in the new version from one of
//! three macros: `unchanged!` if its layout is the same as before, `layouts!` from a list of its fields, or
//! `tagged_topic_id!` if its struct has no field for the topic id.
//!
//! All three implement [`Value`], this crate's trait for encoding, with `put`, `size` and `read`. Their counterparts in
//! `kafka-protocol` are `encode`, `compute_size` and `decode`.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::Result;
use bytes::Bytes;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_log_dirs_response::{DescribeLogDirsResult, DescribeLogDirsTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange};
use uuid::Uuid;

use crate::codec::Value;

/// A message of `kafka-protocol` that has one more version.
#[derive(Clone, Default, PartialEq)]
pub struct Newest<T>(pub T);

impl<T: fmt::Debug> fmt::Debug for Newest<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl<T: HeaderVersion> HeaderVersion for Newest<T> {
    fn header_version(version: i16) -> i16 {
        T::header_version(version)
    }
}

/// Implements the traits of `kafka-protocol` for [`Newest`] messages. The given version is encoded through [`Value`],
/// and all earlier ones by `kafka-protocol`.
macro_rules! newest {
    ($($version:literal: $request:ident, $response:ident;)+) => {
        $(newest!(@message $request, $version);
        newest!(@message $response, $version);

        impl Request for Newest<$request> {
            const KEY: i16 = $request::KEY;
            type Response = Newest<$response>;
        })+
    };
    (@message $name:ident, $version:literal) => {
        impl Message for Newest<$name> {
            const VERSIONS: VersionRange = VersionRange { min: $name::VERSIONS.min, max: $version };
            const DEPRECATED_VERSIONS: Option<VersionRange> = None;
        }

        impl Encodable for Newest<$name> {
            fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
                if version == $version { self.0.put(buf, version) } else { self.0.encode(buf, version) }
            }

            fn compute_size(&self, version: i16) -> Result<usize> {
                if version == $version { self.0.size(version) } else { self.0.compute_size(version) }
            }
        }

        impl Decodable for Newest<$name> {
            fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
                let message = if version == $version { $name::read(buf, version)? } else { $name::decode(buf, version)? };
                Ok(Self(message))
            }
        }
    };
}

newest! {
    11: ListOffsetsRequest, ListOffsetsResponse;
    10: OffsetCommitRequest, OffsetCommitResponse;
    10: OffsetFetchRequest, OffsetFetchResponse;
    6: TxnOffsetCommitRequest, TxnOffsetCommitResponse;
    5: DescribeLogDirsRequest, DescribeLogDirsResponse;
    3: DeleteGroupsRequest, DeleteGroupsResponse;
}

// In the new version, these are encoded as in the last one that `kafka-protocol` knows.
unchanged!(
    ListOffsetsRequest,
    ListOffsetsResponse,
    OffsetCommitRequestPartition,
    OffsetCommitResponse,
    OffsetFetchResponse,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitResponsePartition,
    DescribeLogDirsRequest,
    DescribeLogDirsTopic,
    DeleteGroupsRequest,
);

/// Implements [`Value`] for a type from the list of its fields in the newest version. `ignoring` names a new last
/// field that the struct lacks: its default is written, and the value that is read is discarded.
macro_rules! layouts {
    ($($name:ident { $($field:ident),+ } $(ignoring $added_name:ident: $added:ty)?;)+) => {
        $(impl Value for $name {
            fn put<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
                $(self.$field.put(buf, version)?;)+
                $(<$added>::default().put(buf, version)?;)?
                self.unknown_tagged_fields.put(buf, version)
            }

            fn size(&self, version: i16) -> Result<usize> {
                let mut size = self.unknown_tagged_fields.size(version)?;
                $(size += self.$field.size(version)?;)+
                $(size += <$added>::default().size(version)?;)?
                Ok(size)
            }

            fn read<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
                let mut value = Self::default();
                $(value.$field = Value::read(buf, version)?;)+
                $(<$added>::read(buf, version)?;)?
                Ok(value.with_unknown_tagged_fields(Value::read(buf, version)?))
            }
        })+
    };
}

layouts! {
    OffsetCommitRequest { group_id, generation_id_or_member_epoch, member_id, group_instance_id, topics };
    OffsetCommitRequestTopic { topic_id, partitions };
    OffsetFetchRequest { groups, require_stable };
    OffsetFetchRequestGroup { group_id, member_id, member_epoch, topics };
    OffsetFetchRequestTopics { topic_id, partition_indexes };
    TxnOffsetCommitRequest {
        transactional_id, group_id, producer_id, producer_epoch, generation_id, member_id, group_instance_id, topics
    };
    TxnOffsetCommitResponse { throttle_time_ms, topics };
    DescribeLogDirsResponse { throttle_time_ms, error_code, results };
    DescribeLogDirsResult { error_code, log_dir, topics, total_bytes, usable_bytes } ignoring is_cordoned: bool;
    DeleteGroupsResponse { throttle_time_ms, results };
    DeletableGroupResult { group_id, error_code } ignoring error_message: Option<StrBytes>;
}

/// The id of a topic in TxnOffsetCommit. The structs of `kafka-protocol` have no field for it, so in memory it is kept
/// among their unknown tagged fields. On the wire it is an ordinary field.
pub trait TaggedTopicId {
    /// The topic's id. It is nil in the versions that identify topics by name.
    fn topic_id(&self) -> Uuid;
    fn with_topic_id(self, id: Uuid) -> Self;
}

/// The tag under which the id is kept in memory.
const TOPIC_ID_TAG: i32 = i32::MAX;
const NO_TAGGED_FIELDS: &BTreeMap<i32, Bytes> = &BTreeMap::new();

/// Implements [`TaggedTopicId`] and [`Value`] for a topic that consists of its id and its partitions. No tagged fields
/// are written, and those that are read are discarded.
macro_rules! tagged_topic_id {
    ($($name:ident),+) => {
        $(impl TaggedTopicId for $name {
            fn topic_id(&self) -> Uuid {
                self.unknown_tagged_fields.get(&TOPIC_ID_TAG).and_then(|id| Uuid::from_slice(id).ok()).unwrap_or_default()
            }

            fn with_topic_id(self, id: Uuid) -> Self {
                if id.is_nil() {
                    return self;
                }
                self.with_unknown_tagged_field(TOPIC_ID_TAG, Bytes::copy_from_slice(id.as_bytes()))
            }
        }

        impl Value for $name {
            fn put<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
                self.topic_id().put(buf, version)?;
                self.partitions.put(buf, version)?;
                NO_TAGGED_FIELDS.put(buf, version)
            }

            fn size(&self, version: i16) -> Result<usize> {
                Ok(size_of::<Uuid>() + self.partitions.size(version)? + NO_TAGGED_FIELDS.size(version)?)
            }

            fn read<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
                let topic = Self::default().with_topic_id(Value::read(buf, version)?);
                let topic = topic.with_partitions(Value::read(buf, version)?);
                let _tagged_fields = BTreeMap::read(buf, version)?;
                Ok(topic)
            }
        })+
    };
}

tagged_topic_id!(TxnOffsetCommitRequestTopic, TxnOffsetCommitResponseTopic);
