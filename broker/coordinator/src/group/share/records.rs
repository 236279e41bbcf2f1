//! Records of share groups. Keys 10 to 14 are in Kafka's format. The only version of each value is 0, which is flexible.
//!
//! | key | record | value |
//! | --- | --- | --- |
//! | 10 | `ShareGroupMemberMetadata` | rack, client and subscription of a member |
//! | 11 | `ShareGroupMetadata` | group epoch, hash of the subscribed topics' metadata |
//! | 12 | `ShareGroupTargetAssignmentMetadata` | epoch of the target assignment |
//! | 13 | `ShareGroupTargetAssignmentMember` | partitions that a member should have |
//! | 14 | `ShareGroupCurrentMemberAssignment` | epochs and partitions of a member |
//! | 10000 | Lockgate's own, by group, topic id and partition | [`StoredState`] |

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use lockgate_share_groups::state::Snapshot;

use super::PartitionKey;
use crate::group::changes::EncodedRecord;
use crate::group::modern::records::{
    VALUE_VERSION, decode_untagged_value, decode_value, encode_key, encode_value, put_assignment, put_group_epoch,
    put_strings, read_assignment, read_group_epoch, read_strings,
};
use crate::group::modern::{Assignment, GroupEpoch};
use crate::runtime::records::{FLEXIBLE, NOT_FLEXIBLE, RecordError, RecordReader, RecordWriter};

const MEMBER_KEY: i16 = 10;
const GROUP_KEY: i16 = 11;
const TARGET_EPOCH_KEY: i16 = 12;
const TARGET_KEY: i16 = 13;
const CURRENT_KEY: i16 = 14;
/// Lockgate's own key, with a number far from Kafka's. Kafka's tools skip keys that they do not know.
const STATE_KEY: i16 = 10_000;
/// Kafka's number for the member state "stable". The members of share groups have no other state.
const STABLE_MEMBER_STATE: i8 = 0;
const FIRST_USED_TAG: u32 = 0;

/// A record of a share group. The strings are member ids, and a value of `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::group) enum ShareRecord {
    Member(Arc<str>, Option<MemberMetadata>),
    GroupEpoch(Option<GroupEpoch>),
    TargetEpoch(Option<i32>),
    Target(Arc<str>, Option<Assignment>),
    Current(Arc<str>, Option<MemberAssignment>),
    State(PartitionKey, Option<StoredState>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct MemberMetadata {
    pub(super) rack: Option<Arc<str>>,
    pub(super) client_id: Arc<str>,
    pub(super) client_host: Arc<str>,
    pub(super) topic_names: BTreeSet<Arc<str>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct MemberAssignment {
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    pub(super) partitions: Assignment,
}

/// The delivery state of a partition. The epochs and the sequence number serve to refuse outdated writes of its leaders.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct StoredState {
    /// A random number, chosen each time a partition's leader loads the state. 0 if none has since it was created or reset.
    pub(super) state_epoch: u64,
    /// Number of the last write since that load.
    pub(super) sequence: u64,
    /// The leader epoch of that load.
    pub(super) leader_epoch: i32,
    /// When a leader or an administrator has last changed the snapshot (milliseconds since 1970). 0 if none has.
    pub(super) changed_ms: i64,
    /// When a leader has first changed the snapshot. `None` if none has, or if an administrator has set it.
    pub(super) first_used_ms: Option<i64>,
    /// `None` until the leader has applied `share.auto.offset.reset`.
    pub(super) snapshot: Option<Snapshot>,
}

impl ShareRecord {
    pub(in crate::group) fn encode(&self, group: &str) -> EncodedRecord {
        match self {
            Self::Member(id, metadata) => {
                (encode_key(MEMBER_KEY, group, Some(id)), encode_value(metadata, put_metadata))
            }
            Self::GroupEpoch(epoch) => (encode_key(GROUP_KEY, group, None), encode_value(epoch, put_group_epoch)),
            Self::TargetEpoch(epoch) => {
                (encode_key(TARGET_EPOCH_KEY, group, None), encode_value(epoch, |writer, epoch| writer.put_i32(*epoch)))
            }
            Self::Target(id, target) => (encode_key(TARGET_KEY, group, Some(id)), encode_value(target, put_assignment)),
            Self::Current(id, current) => {
                (encode_key(CURRENT_KEY, group, Some(id)), encode_value(current, put_current))
            }
            Self::State((topic, partition), state) => {
                let mut key = RecordWriter::with_version(STATE_KEY, NOT_FLEXIBLE);
                key.put_string(group);
                key.put_uuid(*topic);
                key.put_i32(*partition);
                (key.finish(), state.as_ref().map(encode_state))
            }
        }
    }

    pub(in crate::group) fn decode(
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<Option<(Arc<str>, Self)>, RecordError> {
        let mut key = RecordReader::new(key.clone(), NOT_FLEXIBLE);
        let number = key.read_i16()?;
        if !matches!(number, MEMBER_KEY..=CURRENT_KEY | STATE_KEY) {
            return Ok(None);
        }

        let group = key.read_string()?;
        let record = match number {
            MEMBER_KEY => Self::Member(key.read_string()?, decode_untagged_value(value, read_metadata)?),
            GROUP_KEY => Self::GroupEpoch(decode_untagged_value(value, read_group_epoch)?),
            TARGET_EPOCH_KEY => Self::TargetEpoch(decode_untagged_value(value, RecordReader::read_i32)?),
            TARGET_KEY => Self::Target(key.read_string()?, decode_untagged_value(value, read_assignment)?),
            CURRENT_KEY => Self::Current(key.read_string()?, decode_untagged_value(value, read_current)?),
            // After the check above, only `STATE_KEY` is left.
            _ => Self::State((key.read_uuid()?, key.read_i32()?), decode_value(value, read_state)?),
        };

        key.finish()?;
        Ok(Some((group, record)))
    }
}

fn put_metadata(writer: &mut RecordWriter, metadata: &MemberMetadata) {
    writer.put_nullable_string(metadata.rack.as_deref());
    writer.put_string(&metadata.client_id);
    writer.put_string(&metadata.client_host);
    put_strings(writer, &metadata.topic_names);
}

fn put_current(writer: &mut RecordWriter, current: &MemberAssignment) {
    writer.put_i32(current.epoch);
    writer.put_i32(current.previous_epoch);
    writer.put_i8(STABLE_MEMBER_STATE);
    put_assignment(writer, &current.partitions);
}

fn encode_state(state: &StoredState) -> Bytes {
    let mut writer = RecordWriter::with_version(VALUE_VERSION, FLEXIBLE);
    writer.put_i64(state.state_epoch.cast_signed());
    writer.put_i64(state.sequence.cast_signed());
    writer.put_i32(state.leader_epoch);
    writer.put_i64(state.changed_ms);

    let mut encoded = Vec::with_capacity(state.snapshot.as_ref().map_or(0, Snapshot::encoded_len));
    if let Some(snapshot) = &state.snapshot {
        snapshot.encode(&mut encoded);
    }
    writer.put_bytes(&encoded);

    let first_used = state.first_used_ms.map(|time| (FIRST_USED_TAG, Bytes::copy_from_slice(&time.to_be_bytes())));
    writer.put_tagged_fields(first_used.as_slice());
    writer.finish()
}

fn read_metadata(reader: &mut RecordReader) -> Result<MemberMetadata, RecordError> {
    Ok(MemberMetadata {
        rack: reader.read_nullable_string()?,
        client_id: reader.read_string()?,
        client_host: reader.read_string()?,
        topic_names: read_strings(reader)?,
    })
}

fn read_current(reader: &mut RecordReader) -> Result<MemberAssignment, RecordError> {
    let epoch = reader.read_i32()?;
    let previous_epoch = reader.read_i32()?;
    let _state = reader.read_i8()?;
    Ok(MemberAssignment { epoch, previous_epoch, partitions: read_assignment(reader)? })
}

fn read_state(reader: &mut RecordReader) -> Result<StoredState, RecordError> {
    let mut state = StoredState {
        state_epoch: reader.read_i64()?.cast_unsigned(),
        sequence: reader.read_i64()?.cast_unsigned(),
        leader_epoch: reader.read_i32()?,
        changed_ms: reader.read_i64()?,
        first_used_ms: None,
        snapshot: read_snapshot(reader)?,
    };

    reader.read_tagged_fields(|tag, field| {
        if tag == FIRST_USED_TAG {
            state.first_used_ms = Some(RecordReader::new(field, FLEXIBLE).read_i64()?);
        }
        Ok(())
    })?;
    Ok(state)
}

/// A state without a snapshot stores empty bytes.
fn read_snapshot(reader: &mut RecordReader) -> Result<Option<Snapshot>, RecordError> {
    let mut encoded = reader.read_bytes()?;
    if encoded.is_empty() {
        return Ok(None);
    }
    Ok(Some(Snapshot::decode(&mut encoded)?))
}

/// The entry for `fuzz/`. The input is a key, and the value of each kind of key.
#[cfg(fuzzing)]
pub(in crate::group) fn fuzz(bytes: &Bytes) {
    let _ = ShareRecord::decode(bytes, None);
    let id = || Arc::from("m");
    for tombstone in [
        ShareRecord::Member(id(), None),
        ShareRecord::GroupEpoch(None),
        ShareRecord::TargetEpoch(None),
        ShareRecord::Target(id(), None),
        ShareRecord::Current(id(), None),
        ShareRecord::State(PartitionKey::default(), None),
    ] {
        if let Ok(Some((group, record))) = ShareRecord::decode(&tombstone.encode("g").0, Some(bytes)) {
            let (key, value) = record.encode(&group);
            assert_eq!(ShareRecord::decode(&key, value.as_ref()), Ok(Some((group, record))));
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use rand::rngs::StdRng;
    use uuid::Uuid;

    use super::*;

    fn random_records(random: &mut StdRng) -> [ShareRecord; 6] {
        let id: Arc<str> = "m".repeat(random.random_range(1..36)).into();
        let topic = Uuid::from_u128(random.random());
        let partitions: Assignment = (0..random.random_range(0..5)).map(|index| (topic, index)).collect();
        let metadata = MemberMetadata {
            rack: random.random_bool(0.5).then(|| "rack".into()),
            client_id: "client".into(),
            client_host: "/::1".into(),
            topic_names: (0..random.random_range(0..3)).map(|index| format!("t{index}").into()).collect(),
        };
        let state = StoredState {
            state_epoch: random.random(),
            sequence: random.random(),
            leader_epoch: random.random(),
            changed_ms: random.random(),
            first_used_ms: random.random_bool(0.5).then(|| random.random()),
            snapshot: random.random_bool(0.5).then(|| Snapshot::at(random.random_range(0..1 << 40))),
        };
        let current = MemberAssignment {
            epoch: random.random(),
            previous_epoch: random.random(),
            partitions: partitions.clone(),
        };
        [
            ShareRecord::Member(Arc::clone(&id), Some(metadata)),
            ShareRecord::GroupEpoch(Some(GroupEpoch { epoch: random.random(), metadata_hash: random.random() })),
            ShareRecord::TargetEpoch(Some(random.random())),
            ShareRecord::Target(Arc::clone(&id), Some(partitions)),
            ShareRecord::Current(id, Some(current)),
            ShareRecord::State((topic, random.random()), Some(state)),
        ]
    }

    #[test]
    fn random_records_round_trip_and_truncated_ones_are_errors() {
        let mut random = lockgate_seed::rng(10);
        for record in (0..200).flat_map(|_| random_records(&mut random)) {
            let (key, Some(value)) = record.encode("g") else { panic!("a value") };
            assert_eq!(ShareRecord::decode(&key, Some(&value)), Ok(Some(("g".into(), record))));
            assert!((0..value.len()).all(|len| ShareRecord::decode(&key, Some(&value.slice(..len))).is_err()));
            assert!((0..key.len()).all(|len| ShareRecord::decode(&key.slice(..len), None).is_err()));
        }
    }

    #[test]
    fn records_have_their_stored_format() {
        let encoded = |record: ShareRecord| {
            let (key, value) = record.encode("g");
            [key, value.unwrap_or_default()].concat()
        };
        let epoch = ShareRecord::GroupEpoch(Some(GroupEpoch { epoch: 2, metadata_hash: 3 }));
        assert_eq!(encoded(epoch), b"\0\x0b\0\x01g\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0");
        let current = MemberAssignment { epoch: 2, previous_epoch: 1, partitions: Assignment::default() };
        let current = ShareRecord::Current("m".into(), Some(current));
        assert_eq!(encoded(current), b"\0\x0e\0\x01g\0\x01m\0\0\0\0\0\x02\0\0\0\x01\0\x01\0");
        let state = ShareRecord::State((Uuid::from_bytes([7; 16]), 5), None);
        assert_eq!(encoded(state), [&b"\x27\x10\0\x01g"[..], &[7; 16], b"\0\0\0\x05"].concat());
    }
}
