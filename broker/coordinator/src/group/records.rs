//! Records of `__consumer_offsets`, in Kafka's format.
//!
//! | key | record | value |
//! | --- | --- | --- |
//! | 0, 1 | `OffsetCommitKey` | [`OffsetCommitValue`] |
//! | 2 | `GroupMetadataKey` | [`GroupMetadataValue`] of a classic group |
//! | 3 to 8, 16 | of consumer groups | see [`super::consumer::records`] |
//! | 10 to 14, 10000 | of share groups | see [`super::share::records`] |
//! | 17, 19 to 23 | of streams groups | see [`super::streams::records`] |
//!
//! Other keys belong to features that Lockgate does not have, and are ignored.

use std::num::NonZeroU16;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use crate::runtime::records::{NOT_FLEXIBLE, RecordError, RecordReader, RecordWriter};

/// The key of a record of an offset or a classic group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum OffsetsTopicKey {
    Offset {
        group: Arc<str>,
        topic: Arc<str>,
        partition: i32,
    },
    Group {
        group: Arc<str>,
    },
    /// An ignored key, by its number.
    Other(i16),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetCommitValue {
    pub offset: i64,
    /// The leader epoch is -1 if the client did not send one.
    pub leader_epoch: i32,
    pub metadata: Arc<str>,
    /// When the offset was committed (ms since 1970).
    pub commit_timestamp: i64,
    /// When the offset expires (ms since 1970), if an old client has requested its own retention time.
    pub expire_timestamp: Option<i64>,
    /// For a commit within an hour of the group's first one: the second of that hour, from 1. The coordinator sets it, to
    /// recognize short-lived groups.
    pub second_of_first_hour: Option<NonZeroU16>,
    /// The id of the topic. Older record versions lack it, including the only version that has an expiry time.
    pub topic_id: Option<Uuid>,
}

/// A classic group after its last completed rebalance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct GroupMetadataValue {
    pub protocol_type: Arc<str>,
    pub generation: i32,
    pub protocol: Option<Arc<str>>,
    pub leader: Option<Arc<str>>,
    /// When the group entered its state (milliseconds since 1970), or -1 if the record's version lacks that time.
    pub state_timestamp: i64,
    pub members: Vec<GroupMemberValue>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct GroupMemberValue {
    pub id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    pub subscription: Bytes,
    pub assignment: Bytes,
}

/// An older number for the same key as [`OFFSET_KEY`]. It is only read.
const LEGACY_OFFSET_KEY: i16 = 0;
const OFFSET_KEY: i16 = 1;
const GROUP_KEY: i16 = 2;

// Only offsets of version 1 have an expiry time, and only those of version 4 have a topic id.
const PLAIN_OFFSET_VERSION: i16 = 3;
const OFFSET_VERSION_WITH_EXPIRY: i16 = 1;
const OFFSET_VERSION_WITH_TOPIC_ID: i16 = 4;
const GROUP_VERSION: i16 = 3;

const LATEST_VALUE_VERSION: i16 = 4;
const FIRST_FLEXIBLE_VERSION: i16 = 4;

const TOPIC_ID_TAG: u32 = 0;
/// Lockgate's own tag, with a number far from Kafka's. Kafka's tools skip it.
const FIRST_HOUR_TAG: u32 = 10_000;

impl OffsetsTopicKey {
    pub(super) fn encode(&self) -> Bytes {
        match self {
            OffsetsTopicKey::Offset { group, topic, partition } => {
                let mut key = RecordWriter::with_version(OFFSET_KEY, NOT_FLEXIBLE);
                key.put_string(group);
                key.put_string(topic);
                key.put_i32(*partition);
                key.finish()
            }
            OffsetsTopicKey::Group { group } => {
                let mut key = RecordWriter::with_version(GROUP_KEY, NOT_FLEXIBLE);
                key.put_string(group);
                key.finish()
            }
            OffsetsTopicKey::Other(number) => RecordWriter::with_version(*number, NOT_FLEXIBLE).finish(),
        }
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, RecordError> {
        let mut reader = RecordReader::new(bytes, NOT_FLEXIBLE);
        let key = match reader.read_i16()? {
            LEGACY_OFFSET_KEY | OFFSET_KEY => OffsetsTopicKey::Offset {
                group: reader.read_string()?,
                topic: reader.read_string()?,
                partition: reader.read_i32()?,
            },
            GROUP_KEY => OffsetsTopicKey::Group { group: reader.read_string()? },
            other => return Ok(OffsetsTopicKey::Other(other)),
        };
        reader.finish()?;
        Ok(key)
    }
}

impl OffsetCommitValue {
    pub(super) fn encode(&self) -> Bytes {
        let version = match (self.expire_timestamp, self.topic_id) {
            (Some(_), _) => OFFSET_VERSION_WITH_EXPIRY,
            (None, Some(_)) => OFFSET_VERSION_WITH_TOPIC_ID,
            (None, None) => PLAIN_OFFSET_VERSION,
        };

        let is_flexible = version >= FIRST_FLEXIBLE_VERSION;
        let mut value = RecordWriter::with_version(version, is_flexible);
        value.put_i64(self.offset);
        if version >= 3 {
            value.put_i32(self.leader_epoch);
        }
        value.put_string(&self.metadata);
        value.put_i64(self.commit_timestamp);

        match (self.expire_timestamp, self.topic_id) {
            (Some(expire), _) => value.put_i64(expire),
            (None, Some(topic)) => {
                let mut fields = vec![(TOPIC_ID_TAG, Bytes::copy_from_slice(topic.as_bytes()))];
                if let Some(second) = self.second_of_first_hour {
                    fields.push((FIRST_HOUR_TAG, Bytes::copy_from_slice(&second.get().to_be_bytes())));
                }
                value.put_tagged_fields(&fields);
            }
            (None, None) => {}
        }
        value.finish()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, RecordError> {
        let (mut reader, version) = RecordReader::with_version(bytes, LATEST_VALUE_VERSION, FIRST_FLEXIBLE_VERSION)?;
        let mut value = Self {
            offset: reader.read_i64()?,
            leader_epoch: if version >= 3 { reader.read_i32()? } else { -1 },
            metadata: reader.read_string()?,
            commit_timestamp: reader.read_i64()?,
            expire_timestamp: None,
            second_of_first_hour: None,
            topic_id: None,
        };
        if version == OFFSET_VERSION_WITH_EXPIRY {
            let expire = reader.read_i64()?;
            if expire >= 0 {
                value.expire_timestamp = Some(expire);
            }
        }

        reader.read_tagged_fields(|tag, field| value.set_tagged_field(tag, &field))?;
        reader.finish()?;
        Ok(value)
    }

    /// Decodes one tagged field into this value. Unknown tags are ignored.
    fn set_tagged_field(&mut self, tag: u32, field: &[u8]) -> Result<(), RecordError> {
        match tag {
            TOPIC_ID_TAG => {
                let id = Uuid::from_slice(field).map_err(|_| RecordError::InvalidLength(field.len() as i64))?;
                self.topic_id = if id.is_nil() { None } else { Some(id) };
            }
            FIRST_HOUR_TAG => {
                if let Some(bytes) = field.first_chunk() {
                    self.second_of_first_hour = NonZeroU16::new(u16::from_be_bytes(*bytes));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl GroupMetadataValue {
    pub(super) fn encode(&self) -> Bytes {
        let mut value = RecordWriter::with_version(GROUP_VERSION, NOT_FLEXIBLE);
        value.put_string(&self.protocol_type);
        value.put_i32(self.generation);
        value.put_nullable_string(self.protocol.as_deref());
        value.put_nullable_string(self.leader.as_deref());
        value.put_i64(self.state_timestamp);

        value.put_array_len(self.members.len());
        for member in &self.members {
            value.put_string(&member.id);
            value.put_nullable_string(member.instance_id.as_deref());
            value.put_string(&member.client_id);
            value.put_string(&member.client_host);
            value.put_i32(member.rebalance_timeout_ms);
            value.put_i32(member.session_timeout_ms);
            value.put_bytes(&member.subscription);
            value.put_bytes(&member.assignment);
        }
        value.finish()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, RecordError> {
        let (mut reader, version) = RecordReader::with_version(bytes, LATEST_VALUE_VERSION, FIRST_FLEXIBLE_VERSION)?;
        let value = Self {
            protocol_type: reader.read_string()?,
            generation: reader.read_i32()?,
            protocol: reader.read_nullable_string()?,
            leader: reader.read_nullable_string()?,
            state_timestamp: if version >= 2 { reader.read_i64()? } else { -1 },
            members: reader.read_array(|reader| GroupMemberValue::read(reader, version))?,
        };
        reader.skip_tagged_fields()?;
        reader.finish()?;
        Ok(value)
    }
}

impl GroupMemberValue {
    fn read(reader: &mut RecordReader, version: i16) -> Result<Self, RecordError> {
        let id = reader.read_string()?;
        let instance_id = if version >= 3 { reader.read_nullable_string()? } else { None };
        let client_id = reader.read_string()?;
        let client_host = reader.read_string()?;
        let rebalance_timeout_ms = if version >= 1 { Some(reader.read_i32()?) } else { None };
        let session_timeout_ms = reader.read_i32()?;

        let member = Self {
            id,
            instance_id,
            client_id,
            client_host,
            rebalance_timeout_ms: rebalance_timeout_ms.unwrap_or(session_timeout_ms),
            session_timeout_ms,
            subscription: reader.read_bytes()?,
            assignment: reader.read_bytes()?,
        };
        reader.skip_tagged_fields()?;
        Ok(member)
    }
}

/// The topics of a consumer's subscription (`ConsumerProtocolSubscription`), or `None` if the bytes are something else.
pub(super) fn subscribed_topics(subscription: &Bytes) -> Option<Vec<Arc<str>>> {
    let mut reader = RecordReader::new(subscription.clone(), NOT_FLEXIBLE);
    let _version = reader.read_i16().ok()?;
    reader.read_array(RecordReader::read_string).ok()
}

#[cfg(test)]
mod tests {
    use bytes::{BufMut, BytesMut};

    use super::*;

    fn value() -> GroupMetadataValue {
        GroupMetadataValue {
            protocol_type: "consumer".into(),
            generation: 7,
            protocol: Some("range".into()),
            leader: Some("a-1".into()),
            state_timestamp: 1_700_000_000_000,
            members: vec![GroupMemberValue {
                id: "a-1".into(),
                instance_id: None,
                client_id: "a".into(),
                client_host: "/127.0.0.1".into(),
                rebalance_timeout_ms: 300_000,
                session_timeout_ms: 45_000,
                subscription: Bytes::from_static(b"sub"),
                assignment: Bytes::from_static(b"ass"),
            }],
        }
    }

    #[test]
    fn keys_are_encoded_as_in_kafka() {
        let key = OffsetsTopicKey::Offset { group: "g".into(), topic: "tt".into(), partition: 5 };
        assert_eq!(&key.encode()[..], b"\0\x01\0\x01g\0\x02tt\0\0\0\x05");
        assert_eq!(OffsetsTopicKey::decode(key.encode()), Ok(key));
        let key = OffsetsTopicKey::Group { group: "g".into() };
        assert_eq!(&key.encode()[..], b"\0\x02\0\x01g");
        assert_eq!(OffsetsTopicKey::decode(key.encode()), Ok(key));
        assert_eq!(OffsetsTopicKey::decode(Bytes::from_static(b"\0\x03\0\x01g")), Ok(OffsetsTopicKey::Other(3)));
    }

    #[test]
    fn offset_values_are_encoded_as_in_kafka() {
        let mut value = OffsetCommitValue {
            offset: 42,
            leader_epoch: 3,
            metadata: "m".into(),
            commit_timestamp: 9,
            expire_timestamp: None,
            second_of_first_hour: None,
            topic_id: None,
        };
        let expected = b"\0\x03\0\0\0\0\0\0\0\x2a\0\0\0\x03\0\x01m\0\0\0\0\0\0\0\x09";
        assert_eq!(&value.encode()[..], expected);
        assert_eq!(OffsetCommitValue::decode(value.encode()), Ok(value.clone()));
        value.expire_timestamp = Some(10);
        value.leader_epoch = -1;
        let expected = b"\0\x01\0\0\0\0\0\0\0\x2a\0\x01m\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x0a";
        assert_eq!(&value.encode()[..], expected);
        assert_eq!(OffsetCommitValue::decode(value.encode()), Ok(value));
    }

    const TOPIC_ID: Uuid = Uuid::from_bytes([7; 16]);

    fn offset_with_topic_id() -> OffsetCommitValue {
        OffsetCommitValue {
            offset: 42,
            leader_epoch: 3,
            metadata: "m".into(),
            commit_timestamp: 9,
            expire_timestamp: None,
            second_of_first_hour: None,
            topic_id: Some(TOPIC_ID),
        }
    }

    #[test]
    fn offset_values_of_version_4_have_topic_id() {
        let value = offset_with_topic_id();
        let compact_metadata = b"\x02m";
        let tagged_field_count = 1;
        let tag = 0;
        let field_bytes = 16;

        let mut expected = BytesMut::new();
        expected.put_i16(4);
        expected.put_i64(value.offset);
        expected.put_i32(value.leader_epoch);
        expected.put_slice(compact_metadata);
        expected.put_i64(value.commit_timestamp);
        expected.put_u8(tagged_field_count);
        expected.put_u8(tag);
        expected.put_u8(field_bytes);
        expected.put_slice(TOPIC_ID.as_bytes());
        let expected = expected.freeze();

        assert_eq!(value.encode(), expected);
        assert_eq!(OffsetCommitValue::decode(expected), Ok(value));
    }

    #[test]
    fn second_of_first_hour_round_trips() {
        let value = OffsetCommitValue { second_of_first_hour: NonZeroU16::new(3_600), ..offset_with_topic_id() };
        assert_eq!(OffsetCommitValue::decode(value.encode()), Ok(value));
    }

    #[test]
    fn longest_offset_metadata_round_trips() {
        let metadata = "x".repeat(crate::group::limits::MAX_OFFSET_METADATA_BYTES).into();
        let value = OffsetCommitValue { metadata, ..offset_with_topic_id() };
        assert_eq!(OffsetCommitValue::decode(value.encode()), Ok(value));
    }

    #[test]
    fn nil_topic_id_is_decoded_as_none() {
        let value = OffsetCommitValue { topic_id: Some(Uuid::nil()), ..offset_with_topic_id() };
        assert_eq!(OffsetCommitValue::decode(value.encode()), Ok(OffsetCommitValue { topic_id: None, ..value }));
    }

    #[test]
    fn unknown_tags_of_offset_values_are_skipped() {
        let start = b"\0\x04\0\0\0\0\0\0\0\x2a\0\0\0\x03\x02m\0\0\0\0\0\0\0\x09";
        let decode = |tags: &[u8]| OffsetCommitValue::decode([&start[..], tags].concat().into());
        assert_eq!(decode(b"\0").map(|value| value.topic_id), Ok(None));
        assert_eq!(decode(b"\x01\x05\x02ab").map(|value| value.topic_id), Ok(None));
        let with_more = [&b"\x02\0\x10"[..], &[7; 16], b"\x05\x02ab"].concat();
        assert_eq!(decode(&with_more).map(|value| value.topic_id), Ok(Some(Uuid::from_bytes([7; 16]))));
        assert_eq!(decode(b"\x01\0\x02ab"), Err(RecordError::InvalidLength(2)), "an id has 16 bytes");
    }

    #[test]
    fn group_values_round_trip() {
        let value = value();
        assert_eq!(GroupMetadataValue::decode(value.encode()), Ok(value.clone()));
        let empty = GroupMetadataValue { protocol: None, leader: None, members: Vec::new(), ..value };
        let expected = b"\0\x03\0\x08consumer\0\0\0\x07\xff\xff\xff\xff\0\0\x01\x8b\xcf\xe5\x68\0\0\0\0\0";
        assert_eq!(&empty.encode()[..], expected);
        assert_eq!(GroupMetadataValue::decode(empty.encode()), Ok(empty));
    }

    #[test]
    fn group_values_of_version_0_are_decoded() {
        let bytes = Bytes::from_static(
            b"\0\0\0\x08consumer\0\0\0\x01\0\x05range\0\x01m\0\0\0\x01\0\x01m\0\x01c\0\x01h\0\0\0\x64\0\0\0\x01s\0\0\0\x01a",
        );
        let value = GroupMetadataValue::decode(bytes).expect("version 0");
        assert_eq!((value.generation, value.state_timestamp), (1, -1));
        assert_eq!((value.members[0].rebalance_timeout_ms, value.members[0].session_timeout_ms), (100, 100));
    }

    #[test]
    fn damaged_records_are_errors() {
        let good = [
            value().encode(),
            OffsetsTopicKey::Offset { group: "g".into(), topic: "t".into(), partition: 1 }.encode(),
            Bytes::from_static(b"\0\x04\x09consumer\0\0\0\x07\0\0\0\0\0\0\0\0\0\0\x02\x02m\0\x02c\x02h"),
        ];
        for bytes in good {
            for cut in 0..bytes.len() {
                assert!(GroupMetadataValue::decode(bytes.slice(..cut)).is_err());
                let _ = OffsetsTopicKey::decode(bytes.slice(..cut));
                let _ = OffsetCommitValue::decode(bytes.slice(..cut));
            }
            for position in 0..bytes.len() {
                for byte in [0u8, 0x7f, 0x80, 0xff] {
                    let mut damaged = bytes.to_vec();
                    damaged[position] = byte;
                    let damaged = Bytes::from(damaged);
                    let _ = GroupMetadataValue::decode(damaged.clone());
                    let _ = OffsetCommitValue::decode(damaged.clone());
                    let _ = OffsetsTopicKey::decode(damaged.clone());
                    let _ = subscribed_topics(&damaged);
                }
            }
        }
    }

    #[test]
    fn subscribed_topics_decodes_subscriptions() {
        let bytes = Bytes::from_static(b"\0\x01\0\0\0\x02\0\x01a\0\x02bb\xff\xff\xff\xff\0\0\0\0");
        assert_eq!(subscribed_topics(&bytes), Some(vec!["a".into(), "bb".into()]));
        assert_eq!(subscribed_topics(&Bytes::from_static(b"\0\x01\xff\xff\xff\xff")), None);
        assert_eq!(subscribed_topics(&Bytes::new()), None);
    }
}

/// Entry point for `fuzz/`: passes bytes to all decoders of this topic.
#[cfg(fuzzing)]
pub fn fuzz(bytes: &Bytes) {
    if let Ok(key) = OffsetsTopicKey::decode(bytes.clone()) {
        assert_eq!(OffsetsTopicKey::decode(key.encode()).ok().map(|again| again.encode()), Some(key.encode()));
    }
    let _ = OffsetCommitValue::decode(bytes.clone());
    let _ = GroupMetadataValue::decode(bytes.clone());
    let _ = subscribed_topics(bytes);
    super::consumer::records::fuzz(bytes);
    super::share::records::fuzz(bytes);
    super::streams::records::fuzz(bytes);
}
