//! Records of consumer groups, in Kafka's format. The only version of each value is 0, which is flexible.
//!
//! | key | record | value |
//! | --- | --- | --- |
//! | 3 | `ConsumerGroupMetadata` | group epoch, hash of the subscribed topics' metadata |
//! | 4 | `ConsumerGroupPartitionMetadata` | written by Kafka 4.0; ignored, and deleted with the group |
//! | 5 | `ConsumerGroupMemberMetadata` | subscription and settings of a member |
//! | 6 | `ConsumerGroupTargetAssignmentMetadata` | epoch of the target assignment |
//! | 7 | `ConsumerGroupTargetAssignmentMember` | partitions that a member should have |
//! | 8 | `ConsumerGroupCurrentMemberAssignment` | epochs, state and partitions of a member |
//! | 16 | `ConsumerGroupRegularExpression` | topics that match a regular expression |

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::member::{ClassicMemberMetadata, MemberMetadata};
use crate::group::member::GroupProtocol;
use crate::group::modern::records::{
    VALUE_VERSION, decode_untagged_value, decode_value, encode_key, encode_value, put_assignment, put_strings,
    put_topics, read_assignment, read_current, read_partitions, read_strings,
};
use crate::group::modern::{CurrentAssignment, GroupEpoch, GroupRecord};
use crate::runtime::records::{FLEXIBLE, NOT_FLEXIBLE, RecordError, RecordReader, RecordWriter};

const GROUP_KEY: i16 = 3;
const PARTITION_METADATA_KEY: i16 = 4;
const MEMBER_KEY: i16 = 5;
const TARGET_EPOCH_KEY: i16 = 6;
const TARGET_KEY: i16 = 7;
const CURRENT_KEY: i16 = 8;
const REGEX_KEY: i16 = 16;

/// The first byte of a nullable structure that is not null.
const STRUCTURE_PRESENT: i8 = 1;

// The tags of tagged fields. Each is the only one in its structure.
const METADATA_HASH_TAG: u32 = 0;
const CLASSIC_METADATA_TAG: u32 = 0;

pub(in crate::group) type ConsumerRecord = GroupRecord<Uuid, MemberMetadata, SubscriptionRecord>;

/// The records that only consumer groups have. `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::group) enum SubscriptionRecord {
    /// Kafka 4.0's record. Only its tombstone is written.
    PartitionMetadata,
    Regex(Arc<str>, Option<ResolvedRegex>),
}

/// The topics that match a regular expression.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct ResolvedRegex {
    pub(in crate::group) topics: BTreeSet<Arc<str>>,
    pub(in crate::group) image_version: i64,
    pub(in crate::group) matched_at_ms: i64,
}

impl ConsumerRecord {
    pub(in crate::group) fn encode(&self, group: &str) -> (Bytes, Option<Bytes>) {
        match self {
            Self::GroupEpoch(value) => (encode_key(GROUP_KEY, group, None), value.as_ref().map(encode_group_epoch)),
            Self::Protocol(SubscriptionRecord::PartitionMetadata) => {
                (encode_key(PARTITION_METADATA_KEY, group, None), None)
            }
            Self::MemberMetadata(id, value) => {
                (encode_key(MEMBER_KEY, group, Some(id)), value.as_ref().map(encode_member_metadata))
            }
            Self::TargetAssignmentEpoch(value) => {
                (encode_key(TARGET_EPOCH_KEY, group, None), encode_value(value, |writer, epoch| writer.put_i32(*epoch)))
            }
            Self::TargetAssignment(id, value) => {
                (encode_key(TARGET_KEY, group, Some(id)), encode_value(value, put_assignment))
            }
            Self::CurrentAssignment(id, value) => {
                (encode_key(CURRENT_KEY, group, Some(id)), encode_value(value, put_current_assignment))
            }
            Self::Protocol(SubscriptionRecord::Regex(regex, value)) => {
                (encode_key(REGEX_KEY, group, Some(regex)), encode_value(value, put_resolved_regex))
            }
        }
    }

    /// Returns the group id and the record, or `None` if the key does not belong to a consumer group.
    pub(in crate::group) fn decode(
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<Option<(Arc<str>, Self)>, RecordError> {
        let mut reader = RecordReader::new(key.clone(), NOT_FLEXIBLE);
        let number = reader.read_i16()?;
        if !matches!(number, GROUP_KEY..=CURRENT_KEY | REGEX_KEY) {
            return Ok(None);
        }

        let group = reader.read_string()?;
        let record = match number {
            GROUP_KEY => Self::GroupEpoch(decode_value(value, read_group_epoch)?),
            PARTITION_METADATA_KEY => Self::Protocol(SubscriptionRecord::PartitionMetadata),
            MEMBER_KEY => Self::MemberMetadata(reader.read_string()?, decode_value(value, read_member_metadata)?),
            TARGET_EPOCH_KEY => Self::TargetAssignmentEpoch(decode_untagged_value(value, RecordReader::read_i32)?),
            TARGET_KEY => Self::TargetAssignment(reader.read_string()?, decode_untagged_value(value, read_assignment)?),
            CURRENT_KEY => {
                Self::CurrentAssignment(reader.read_string()?, decode_value(value, read_current_assignment)?)
            }
            // After the check above, only `REGEX_KEY` is left.
            _ => Self::Protocol(SubscriptionRecord::Regex(
                reader.read_string()?,
                decode_untagged_value(value, read_resolved_regex)?,
            )),
        };

        reader.finish()?;
        Ok(Some((group, record)))
    }
}

fn encode_group_epoch(group: &GroupEpoch) -> Bytes {
    let mut value = RecordWriter::with_version(VALUE_VERSION, FLEXIBLE);
    value.put_i32(group.epoch);
    // A tagged field is omitted if it has its default value.
    if group.metadata_hash == 0 {
        value.put_tagged_fields(&[]);
    } else {
        let hash = Bytes::copy_from_slice(&group.metadata_hash.to_be_bytes());
        value.put_tagged_fields(&[(METADATA_HASH_TAG, hash)]);
    }
    value.finish()
}

fn put_current_assignment(value: &mut RecordWriter, current: &CurrentAssignment<Uuid>) {
    value.put_i32(current.epoch);
    value.put_i32(current.previous_epoch);
    value.put_i8(current.state as i8);
    put_topics(value, &current.assigned, Some(current));
    put_topics(value, &current.revoking, Some(current));
}

fn put_resolved_regex(value: &mut RecordWriter, resolved: &ResolvedRegex) {
    put_strings(value, &resolved.topics);
    value.put_i64(resolved.image_version);
    value.put_i64(resolved.matched_at_ms);
}

fn encode_member_metadata(metadata: &MemberMetadata) -> Bytes {
    let mut value = RecordWriter::with_version(VALUE_VERSION, FLEXIBLE);
    value.put_nullable_string(metadata.instance.as_deref());
    value.put_nullable_string(metadata.rack.as_deref());
    value.put_string(&metadata.client_id);
    value.put_string(&metadata.client_host);
    put_strings(&mut value, &metadata.topic_names);
    value.put_nullable_string(metadata.regex.as_deref());
    value.put_i32(metadata.rebalance_timeout_ms);
    value.put_nullable_string(metadata.assignor.as_deref());

    match &metadata.classic {
        Some(classic) => value.put_tagged_fields(&[(CLASSIC_METADATA_TAG, encode_classic_metadata(classic))]),
        None => value.put_tagged_fields(&[]),
    }
    value.finish()
}

fn encode_classic_metadata(classic: &ClassicMemberMetadata) -> Bytes {
    let mut field = RecordWriter::new(FLEXIBLE);
    field.put_i8(STRUCTURE_PRESENT);
    field.put_i32(classic.session_timeout_ms);
    field.put_array_len(classic.protocols.len());
    for protocol in &classic.protocols {
        field.put_string(&protocol.name);
        field.put_bytes(&protocol.metadata);
        field.put_tagged_fields(&[]);
    }
    field.put_tagged_fields(&[]);
    field.finish()
}

fn read_group_epoch(reader: &mut RecordReader) -> Result<GroupEpoch, RecordError> {
    let mut group = GroupEpoch { epoch: reader.read_i32()?, metadata_hash: 0 };
    reader.read_tagged_fields(|tag, field| {
        if tag == METADATA_HASH_TAG {
            group.metadata_hash = RecordReader::new(field, FLEXIBLE).read_i64()?;
        }
        Ok(())
    })?;
    Ok(group)
}

fn read_member_metadata(reader: &mut RecordReader) -> Result<MemberMetadata, RecordError> {
    let mut metadata = MemberMetadata {
        instance: reader.read_nullable_string()?,
        rack: reader.read_nullable_string()?,
        client_id: reader.read_string()?,
        client_host: reader.read_string()?,
        topic_names: read_strings(reader)?,
        regex: reader.read_nullable_string()?.filter(|regex| !regex.is_empty()),
        rebalance_timeout_ms: reader.read_i32()?,
        assignor: reader.read_nullable_string()?,
        classic: None,
    };

    reader.read_tagged_fields(|tag, field| {
        if tag == CLASSIC_METADATA_TAG {
            metadata.classic = decode_classic_metadata(field)?;
        }
        Ok(())
    })?;
    Ok(metadata)
}

fn decode_classic_metadata(field: Bytes) -> Result<Option<ClassicMemberMetadata>, RecordError> {
    let mut reader = RecordReader::new(field, FLEXIBLE);
    let is_null = reader.read_i8()? < 0;
    if is_null {
        return Ok(None);
    }

    let session_timeout_ms = reader.read_i32()?;
    let protocols = reader.read_array(|reader| {
        let protocol = GroupProtocol { name: reader.read_string()?, metadata: reader.read_bytes()? };
        reader.skip_tagged_fields()?;
        Ok(protocol)
    })?;

    reader.skip_tagged_fields()?;
    reader.finish()?;
    Ok(Some(ClassicMemberMetadata { session_timeout_ms, protocols }))
}

fn read_current_assignment(reader: &mut RecordReader) -> Result<CurrentAssignment<Uuid>, RecordError> {
    read_current(reader, |reader, epochs| read_partitions(reader, epochs, RecordReader::read_uuid))
}

fn read_resolved_regex(reader: &mut RecordReader) -> Result<ResolvedRegex, RecordError> {
    Ok(ResolvedRegex {
        topics: read_strings(reader)?,
        image_version: reader.read_i64()?,
        matched_at_ms: reader.read_i64()?,
    })
}

/// Entry point for `fuzz/`: passes bytes to all decoders of consumer groups.
#[cfg(fuzzing)]
pub(in crate::group) fn fuzz(bytes: &Bytes) {
    for number in [GROUP_KEY, PARTITION_METADATA_KEY, MEMBER_KEY, TARGET_EPOCH_KEY, TARGET_KEY, CURRENT_KEY, REGEX_KEY]
    {
        let id = matches!(number, MEMBER_KEY | TARGET_KEY | CURRENT_KEY | REGEX_KEY).then_some("m");
        if let Ok(Some((group, record))) = ConsumerRecord::decode(&encode_key(number, "g", id), Some(bytes)) {
            let (key, value) = record.encode(&group);
            assert_eq!(ConsumerRecord::decode(&key, value.as_ref()), Ok(Some((group, record))));
        }
    }
    let _ = ConsumerRecord::decode(bytes, Some(bytes));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::modern::{Assignment, MemberState};

    fn samples() -> Vec<ConsumerRecord> {
        let topic = Uuid::from_u128(7);
        let assigned: Assignment = [(topic, 1), (topic, 300), (Uuid::from_u128(9), 0)].into_iter().collect();
        let metadata = MemberMetadata {
            instance: Some("i".into()),
            rack: None,
            client_id: "c".into(),
            client_host: "/::1".into(),
            topic_names: ["a".into(), "b".into()].into(),
            regex: Some("t.*".into()),
            rebalance_timeout_ms: 300_000,
            assignor: Some("range".into()),
            classic: None,
        };
        let protocols = vec![GroupProtocol { name: "range".into(), metadata: Bytes::from(vec![1; 200]) }];
        let classic = ClassicMemberMetadata { session_timeout_ms: 45_000, protocols };
        let current = CurrentAssignment {
            epoch: 5,
            previous_epoch: 4,
            state: MemberState::UnrevokedPartitions,
            assigned: assigned.clone(),
            revoking: [(topic, 2)].into_iter().collect(),
            assignment_epochs: [((topic, 300), 2), ((topic, 2), 4)].into(),
        };
        vec![
            ConsumerRecord::GroupEpoch(Some(GroupEpoch { epoch: 3, metadata_hash: -8 })),
            ConsumerRecord::GroupEpoch(Some(GroupEpoch { epoch: 3, metadata_hash: 0 })),
            ConsumerRecord::MemberMetadata("m".into(), Some(metadata.clone())),
            ConsumerRecord::MemberMetadata("m".into(), Some(MemberMetadata { classic: Some(classic), ..metadata })),
            ConsumerRecord::TargetAssignmentEpoch(Some(2)),
            ConsumerRecord::TargetAssignment("m".into(), Some(assigned)),
            ConsumerRecord::CurrentAssignment("m".into(), Some(current)),
            ConsumerRecord::Protocol(SubscriptionRecord::Regex(
                "t.*".into(),
                Some(ResolvedRegex { topics: ["t1".into()].into(), image_version: 12, matched_at_ms: 1_000 }),
            )),
        ]
    }

    #[test]
    fn records_round_trip() {
        for record in samples() {
            let (key, value) = record.encode("g");
            assert_eq!(ConsumerRecord::decode(&key, value.as_ref()), Ok(Some(("g".into(), record))));
        }
        for tombstone in [
            ConsumerRecord::GroupEpoch(None),
            ConsumerRecord::Protocol(SubscriptionRecord::PartitionMetadata),
            ConsumerRecord::MemberMetadata("m".into(), None),
            ConsumerRecord::TargetAssignmentEpoch(None),
            ConsumerRecord::TargetAssignment("m".into(), None),
            ConsumerRecord::CurrentAssignment("m".into(), None),
            ConsumerRecord::Protocol(SubscriptionRecord::Regex("r".into(), None)),
        ] {
            let (key, value) = tombstone.encode("g");
            assert_eq!(value, None);
            assert_eq!(ConsumerRecord::decode(&key, None), Ok(Some(("g".into(), tombstone))));
        }
        assert_eq!(ConsumerRecord::decode(&Bytes::from_static(b"\0\x02\0\x01g"), None), Ok(None));
    }

    #[test]
    fn records_are_encoded_as_in_kafka() {
        let (key, value) = ConsumerRecord::GroupEpoch(Some(GroupEpoch { epoch: 3, metadata_hash: 0 })).encode("g");
        assert_eq!((&key[..], &value.expect("a value")[..]), (&b"\0\x03\0\x01g"[..], &b"\0\0\0\0\0\x03\0"[..]));
        let target: Assignment = [(Uuid::from_u128(1), 2)].into_iter().collect();
        let (key, value) = ConsumerRecord::TargetAssignment("m".into(), Some(target)).encode("g");
        assert_eq!(&key[..], b"\0\x07\0\x01g\0\x01m");
        let expected = b"\0\0\x02\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\x02\0\0\0\x02\0\0";
        assert_eq!(&value.expect("a value")[..], expected);
    }

    #[test]
    fn partitions_without_assignment_epochs_have_the_epoch_of_the_member() {
        let topic = Uuid::from_u128(1);
        let value = encode_value(&Some(()), |value, ()| {
            value.put_i32(5);
            value.put_i32(4);
            value.put_i8(1);
            put_assignment(value, &[(topic, 2)].into_iter().collect());
            put_assignment(value, &Assignment::default());
        });
        let current = decode_value(value.as_ref(), read_current_assignment).expect("valid").expect("a value");
        assert_eq!((current.assigned.len(), current.epoch_of(topic, 2)), (1, 5));
    }

    #[test]
    fn damaged_records_are_errors() {
        for record in samples() {
            let (key, value) = record.encode("g");
            let value = value.expect("a value");
            for cut in 0..value.len() {
                assert!(ConsumerRecord::decode(&key, Some(&value.slice(..cut))).is_err(), "{record:?} at {cut}");
            }
            for position in 0..value.len() {
                for byte in [0u8, 0x7f, 0x80, 0xff] {
                    let mut damaged = value.to_vec();
                    damaged[position] = byte;
                    let _ = ConsumerRecord::decode(&key, Some(&Bytes::from(damaged)));
                }
            }
        }
    }
}
