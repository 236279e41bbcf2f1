//! Records of streams groups, in Kafka's format. The only version of each value is 0, which is flexible.
//!
//! | key | record | value |
//! | --- | --- | --- |
//! | 17 | `StreamsGroupMetadata` | group epoch, hash of the topics' metadata |
//! | 19 | `StreamsGroupMemberMetadata` | settings of a member |
//! | 20 | `StreamsGroupTargetAssignmentMetadata` | epoch of the target assignment |
//! | 21 | `StreamsGroupTargetAssignmentMember` | tasks that a member should have |
//! | 22 | `StreamsGroupCurrentMemberAssignment` | epochs, state and tasks of a member |
//! | 23 | `StreamsGroupTopology` | the topology |

use std::sync::Arc;

use bytes::Bytes;

use super::member::{MemberMetadata, Role, TaskKey, Tasks};
use super::topology::StoredTopology;
use crate::group::changes::EncodedRecord;
use crate::group::modern::records::{
    decode_untagged_value, decode_value, encode_key, encode_value, put_group_epoch, put_partitions, read_current,
    read_group_epoch, read_partitions,
};
use crate::group::modern::{AssignmentEpochs, CurrentAssignment, GroupRecord};
use crate::runtime::records::{NOT_FLEXIBLE, RecordError, RecordReader, RecordWriter};

const GROUP_KEY: i16 = 17;
const MEMBER_KEY: i16 = 19;
const TARGET_EPOCH_KEY: i16 = 20;
const TARGET_KEY: i16 = 21;
const CURRENT_KEY: i16 = 22;
const TOPOLOGY_KEY: i16 = 23;

const ENCODED_VALUE_VERSION: [u8; 2] = [0, 0];

// The first byte of a nullable structure.
const STRUCTURE_PRESENT: i8 = 1;
const STRUCTURE_ABSENT: i8 = -1;

/// A record of a streams group. Its variant `Protocol` has the topology. A value of `None` is a tombstone.
pub(in crate::group) type StreamsRecord = GroupRecord<TaskKey, MemberMetadata, Option<Arc<StoredTopology>>>;

impl StreamsRecord {
    pub(in crate::group) fn encode(&self, group: &str) -> EncodedRecord {
        match self {
            Self::GroupEpoch(epoch) => (encode_key(GROUP_KEY, group, None), encode_value(epoch, put_group_epoch)),
            Self::MemberMetadata(id, metadata) => {
                (encode_key(MEMBER_KEY, group, Some(id)), encode_value(metadata, put_metadata))
            }
            Self::TargetAssignmentEpoch(epoch) => {
                (encode_key(TARGET_EPOCH_KEY, group, None), encode_value(epoch, |writer, epoch| writer.put_i32(*epoch)))
            }
            Self::TargetAssignment(id, tasks) => {
                (encode_key(TARGET_KEY, group, Some(id)), encode_value(tasks, put_target))
            }
            Self::CurrentAssignment(id, current) => {
                (encode_key(CURRENT_KEY, group, Some(id)), encode_value(current, put_current))
            }
            Self::Protocol(topology) => {
                (encode_key(TOPOLOGY_KEY, group, None), topology.as_deref().map(encode_topology))
            }
        }
    }

    pub(in crate::group) fn decode(
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<Option<(Arc<str>, Self)>, RecordError> {
        let mut key = RecordReader::new(key.clone(), NOT_FLEXIBLE);
        let number = key.read_i16()?;
        if !matches!(number, GROUP_KEY | MEMBER_KEY..=TOPOLOGY_KEY) {
            return Ok(None);
        }

        let group = key.read_string()?;
        let record = match number {
            GROUP_KEY => Self::GroupEpoch(decode_untagged_value(value, read_group_epoch)?),
            MEMBER_KEY => Self::MemberMetadata(key.read_string()?, decode_untagged_value(value, read_metadata)?),
            TARGET_EPOCH_KEY => Self::TargetAssignmentEpoch(decode_untagged_value(value, RecordReader::read_i32)?),
            TARGET_KEY => Self::TargetAssignment(key.read_string()?, decode_untagged_value(value, read_target)?),
            CURRENT_KEY => Self::CurrentAssignment(
                key.read_string()?,
                decode_value(value, |reader| read_current(reader, read_tasks))?,
            ),
            // After the check above, only `TOPOLOGY_KEY` is left.
            _ => Self::Protocol(value.map(|value| decode_topology(value)).transpose()?),
        };

        key.finish()?;
        Ok(Some((group, record)))
    }
}

fn encode_topology(topology: &StoredTopology) -> Bytes {
    [&ENCODED_VALUE_VERSION[..], &topology.encoded].concat().into()
}

/// Decodes a copy of the bytes, so that the topology does not keep its whole batch in memory.
fn decode_topology(value: &[u8]) -> Result<Arc<StoredTopology>, RecordError> {
    let encoded = value.strip_prefix(&ENCODED_VALUE_VERSION).ok_or(RecordError::InvalidTopology)?;
    StoredTopology::decode(Bytes::copy_from_slice(encoded)).map(Arc::new)
}

fn put_metadata(value: &mut RecordWriter, metadata: &MemberMetadata) {
    value.put_nullable_string(metadata.instance.as_deref());
    value.put_nullable_string(metadata.rack.as_deref());
    value.put_string(&metadata.client_id);
    value.put_string(&metadata.client_host);
    value.put_i32(metadata.rebalance_timeout_ms);
    value.put_i32(metadata.topology_epoch);
    value.put_string(&metadata.process);

    value.put_i8(if metadata.endpoint.is_some() { STRUCTURE_PRESENT } else { STRUCTURE_ABSENT });
    if let Some((host, port)) = &metadata.endpoint {
        value.put_string(host);
        value.put_i16(port.cast_signed());
        value.put_tagged_fields(&[]);
    }

    value.put_array_len(metadata.tags.len());
    for (key, text) in &metadata.tags {
        value.put_string(key);
        value.put_string(text);
        value.put_tagged_fields(&[]);
    }
}

fn read_metadata(reader: &mut RecordReader) -> Result<MemberMetadata, RecordError> {
    Ok(MemberMetadata {
        instance: reader.read_nullable_string()?,
        rack: reader.read_nullable_string()?,
        client_id: reader.read_string()?,
        client_host: reader.read_string()?,
        rebalance_timeout_ms: reader.read_i32()?,
        topology_epoch: reader.read_i32()?,
        process: reader.read_string()?,
        endpoint: read_endpoint(reader)?,
        tags: reader.read_array(read_tag)?.into_iter().collect(),
    })
}

fn read_endpoint(reader: &mut RecordReader) -> Result<Option<(Arc<str>, u16)>, RecordError> {
    let is_absent = reader.read_i8()? < 0;
    if is_absent {
        return Ok(None);
    }
    let host = reader.read_string()?;
    let port = reader.read_i16()?.cast_unsigned();
    reader.skip_tagged_fields()?;
    Ok(Some((host, port)))
}

fn read_tag(reader: &mut RecordReader) -> Result<(Arc<str>, Arc<str>), RecordError> {
    let key = reader.read_string()?;
    let value = reader.read_string()?;
    reader.skip_tagged_fields()?;
    Ok((key, value))
}

/// Writes three lists: the active tasks, the standbys, and the warm-up tasks, of which there are none.
/// `current` supplies the epochs in which the member got the tasks. A target assignment has no such epochs.
fn put_tasks(value: &mut RecordWriter, tasks: &Tasks, current: Option<&CurrentAssignment<TaskKey>>) {
    for role in [Role::Active, Role::Standby] {
        let subtopologies: Vec<_> = tasks.topics().filter(|(key, _)| key.role == role).collect();
        value.put_array_len(subtopologies.len());
        for (key, partitions) in subtopologies {
            value.put_string(&key.subtopology);
            put_partitions(value, &key, partitions, current);
        }
    }
    let warmup_count = 0;
    value.put_array_len(warmup_count);
}

/// Reads the three lists of [`put_tasks`], and adds the epochs in which the member got the tasks to `epochs`.
fn read_tasks(reader: &mut RecordReader, epochs: &mut AssignmentEpochs<TaskKey>) -> Result<Tasks, RecordError> {
    let mut tasks = Tasks::default();
    let role_of_warmups = Role::Standby;
    for role in [Role::Active, Role::Standby, role_of_warmups] {
        let list = read_partitions(reader, epochs, |reader| Ok(TaskKey { role, subtopology: reader.read_string()? }))?;
        tasks.extend(list.partitions());
    }
    Ok(tasks)
}

fn put_target(value: &mut RecordWriter, tasks: &Tasks) {
    let current = None;
    put_tasks(value, tasks, current);
}

fn read_target(reader: &mut RecordReader) -> Result<Tasks, RecordError> {
    let mut unused_epochs = AssignmentEpochs::new();
    read_tasks(reader, &mut unused_epochs)
}

fn put_current(value: &mut RecordWriter, current: &CurrentAssignment<TaskKey>) {
    value.put_i32(current.epoch);
    value.put_i32(current.previous_epoch);
    value.put_i8(current.state as i8);
    put_tasks(value, &current.assigned, Some(current));
    put_tasks(value, &current.revoking, Some(current));
}

/// Entry point for `fuzz/`: passes bytes to all decoders of streams groups.
#[cfg(any(fuzzing, test))]
pub(in crate::group) fn fuzz(bytes: &Bytes) {
    for number in [GROUP_KEY, MEMBER_KEY, TARGET_EPOCH_KEY, TARGET_KEY, CURRENT_KEY, TOPOLOGY_KEY] {
        let id = matches!(number, MEMBER_KEY | TARGET_KEY | CURRENT_KEY).then_some("m");
        if let Ok(Some((group, record))) = StreamsRecord::decode(&encode_key(number, "g", id), Some(bytes)) {
            let (key, value) = record.encode(&group);
            assert_eq!(StreamsRecord::decode(&key, value.as_ref()), Ok(Some((group, record))));
        }
    }
    let _ = StreamsRecord::decode(bytes, Some(bytes));
}
