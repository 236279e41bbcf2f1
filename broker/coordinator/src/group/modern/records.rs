//! The keys and fields that the records of consumer, streams and share groups have in common.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::{Assignment, AssignmentEpochs, CurrentAssignment, GroupEpoch, MemberState, Partitions};
use crate::runtime::records::{FLEXIBLE, NOT_FLEXIBLE, RecordError, RecordReader, RecordWriter};

pub(in crate::group) const VALUE_VERSION: i16 = 0;
const FIRST_FLEXIBLE_VERSION: i16 = 0;

const ASSIGNMENT_EPOCHS_TAG: u32 = 0;

/// Encodes a record's key. `id` is a member id or a regular expression.
pub(in crate::group) fn encode_key(number: i16, group: &str, id: Option<&str>) -> Bytes {
    let mut key = RecordWriter::with_version(number, NOT_FLEXIBLE);
    key.put_string(group);
    if let Some(id) = id {
        key.put_string(id);
    }
    key.finish()
}

/// Encodes a value without tagged fields. A tombstone is `None`.
pub(in crate::group) fn encode_value<T>(
    value: &Option<T>,
    put_fields: impl FnOnce(&mut RecordWriter, &T),
) -> Option<Bytes> {
    let value = value.as_ref()?;
    let mut writer = RecordWriter::with_version(VALUE_VERSION, FLEXIBLE);
    put_fields(&mut writer, value);
    writer.put_tagged_fields(&[]);
    Some(writer.finish())
}

/// Decodes a value with `read`, which reads all fields including the tagged ones. A tombstone is `None`.
pub(in crate::group) fn decode_value<T>(
    value: Option<&Bytes>,
    read: impl FnOnce(&mut RecordReader) -> Result<T, RecordError>,
) -> Result<Option<T>, RecordError> {
    let Some(value) = value else { return Ok(None) };
    let (mut reader, _version) = RecordReader::with_version(value.clone(), VALUE_VERSION, FIRST_FLEXIBLE_VERSION)?;
    let decoded = read(&mut reader)?;
    reader.finish()?;
    Ok(Some(decoded))
}

/// Like [`decode_value`], but `read` reads only the untagged fields. The tagged ones are skipped.
pub(in crate::group) fn decode_untagged_value<T>(
    value: Option<&Bytes>,
    read: impl FnOnce(&mut RecordReader) -> Result<T, RecordError>,
) -> Result<Option<T>, RecordError> {
    decode_value(value, |reader| {
        let fields = read(reader)?;
        reader.skip_tagged_fields()?;
        Ok(fields)
    })
}

pub(in crate::group) fn put_strings(value: &mut RecordWriter, strings: &BTreeSet<Arc<str>>) {
    value.put_array_len(strings.len());
    for text in strings {
        value.put_string(text);
    }
}

pub(in crate::group) fn read_strings(reader: &mut RecordReader) -> Result<BTreeSet<Arc<str>>, RecordError> {
    Ok(reader.read_array(RecordReader::read_string)?.into_iter().collect())
}

pub(in crate::group) fn put_assignment(value: &mut RecordWriter, assignment: &Assignment) {
    put_topics(value, assignment, None);
}

pub(in crate::group) fn read_assignment(reader: &mut RecordReader) -> Result<Assignment, RecordError> {
    read_partitions(reader, &mut AssignmentEpochs::new(), RecordReader::read_uuid)
}

/// Writes an assignment. With `current`, also writes the epoch in which the member got each partition.
pub(in crate::group) fn put_topics(
    value: &mut RecordWriter,
    assignment: &Assignment,
    current: Option<&CurrentAssignment<Uuid>>,
) {
    value.put_array_len(assignment.topic_count());
    for (topic, partitions) in assignment.topics() {
        value.put_uuid(topic);
        put_partitions(value, &topic, partitions, current);
    }
}

/// Writes the partitions of a topic or subtopology, and the tagged fields that end its structure. With `current`, a
/// tagged field has the epoch in which the member got each partition.
pub(in crate::group) fn put_partitions<K: Clone + Ord>(
    value: &mut RecordWriter,
    key: &K,
    partitions: &BTreeSet<i32>,
    current: Option<&CurrentAssignment<K>>,
) {
    value.put_array_len(partitions.len());
    for partition in partitions {
        value.put_i32(*partition);
    }

    let Some(current) = current else {
        value.put_tagged_fields(&[]);
        return;
    };
    let mut epochs = RecordWriter::new(FLEXIBLE);
    epochs.put_array_len(partitions.len());
    for partition in partitions {
        epochs.put_i32(current.epoch_of(key.clone(), *partition));
    }
    value.put_tagged_fields(&[(ASSIGNMENT_EPOCHS_TAG, epochs.finish())]);
}

/// Reads a list of topics or subtopologies with their partitions. If the record says in which epoch the member got each
/// partition, adds that to `assignment_epochs`.
pub(in crate::group) fn read_partitions<K: Clone + Ord>(
    reader: &mut RecordReader,
    assignment_epochs: &mut AssignmentEpochs<K>,
    read_key: impl Fn(&mut RecordReader) -> Result<K, RecordError>,
) -> Result<Partitions<K>, RecordError> {
    let lists = reader.read_array(|reader| {
        let key = read_key(reader)?;
        let partitions = reader.read_array(|reader| Ok((key.clone(), reader.read_i32()?)))?;
        reader.read_tagged_fields(|tag, field| {
            if tag == ASSIGNMENT_EPOCHS_TAG {
                let epochs = RecordReader::new(field, FLEXIBLE).read_nullable_array(RecordReader::read_i32)?;
                assignment_epochs.extend(partitions.iter().cloned().zip(epochs));
            }
            Ok(())
        })?;
        Ok(partitions)
    })?;
    Ok(lists.into_iter().flatten().collect())
}

/// Reads the fields of a current assignment. `read` reads the assigned partitions, and then those to revoke.
pub(in crate::group) fn read_current<K: Ord>(
    reader: &mut RecordReader,
    read: impl Fn(&mut RecordReader, &mut AssignmentEpochs<K>) -> Result<Partitions<K>, RecordError>,
) -> Result<CurrentAssignment<K>, RecordError> {
    let epoch = reader.read_i32()?;
    let previous_epoch = reader.read_i32()?;
    let state = MemberState::from_number(reader.read_i8()?);

    let mut assignment_epochs = AssignmentEpochs::new();
    let assigned = read(reader, &mut assignment_epochs)?;
    let revoking = read(reader, &mut assignment_epochs)?;
    reader.skip_tagged_fields()?;

    // In memory, only the partitions from earlier epochs have an entry.
    assignment_epochs.retain(|_, assigned_epoch| *assigned_epoch < epoch);
    Ok(CurrentAssignment { epoch, previous_epoch, state, assigned, revoking, assignment_epochs })
}

pub(in crate::group) fn put_group_epoch(writer: &mut RecordWriter, group: &GroupEpoch) {
    writer.put_i32(group.epoch);
    writer.put_i64(group.metadata_hash);
}

pub(in crate::group) fn read_group_epoch(reader: &mut RecordReader) -> Result<GroupEpoch, RecordError> {
    Ok(GroupEpoch { epoch: reader.read_i32()?, metadata_hash: reader.read_i64()? })
}
