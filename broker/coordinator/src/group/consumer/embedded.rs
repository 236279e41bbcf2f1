//! The metadata and assignments of classic consumers, in Kafka's `ConsumerProtocolSubscription` and
//! `ConsumerProtocolAssignment` formats.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::group::TopicPartition;
use crate::runtime::records::{NOT_FLEXIBLE, RecordError, RecordReader, RecordWriter};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ConsumerSubscription {
    pub(super) topics: BTreeSet<Arc<str>>,
    pub(super) owned_partitions: Vec<TopicPartition>,
    pub(super) rack: Option<Arc<str>>,
}

/// Later versions add fields at the end, so bytes behind the known fields are ignored, as in Kafka.
pub(super) fn decode_subscription(bytes: &Bytes) -> Result<ConsumerSubscription, RecordError> {
    let mut reader = RecordReader::new(bytes.clone(), NOT_FLEXIBLE);
    let version = reader.read_i16()?;
    let topics = reader.read_array(RecordReader::read_string)?.into_iter().collect();
    reader.skip_nullable_bytes()?; // user data

    let owned_partitions = if version >= 1 { read_partitions(&mut reader)? } else { Vec::new() };
    if version >= 2 {
        let _generation = reader.read_i32()?;
    }
    let rack = if version >= 3 { reader.read_nullable_string()? } else { None };
    Ok(ConsumerSubscription { topics, owned_partitions, rack })
}

/// Decodes an assignment into topic names and partitions. Empty bytes mean that the member has none.
pub(in crate::group) fn decode_assignment(bytes: &Bytes) -> Result<Vec<TopicPartition>, RecordError> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let mut reader = RecordReader::new(bytes.clone(), NOT_FLEXIBLE);
    let _version = reader.read_i16()?;
    read_partitions(&mut reader)
}

fn read_partitions(reader: &mut RecordReader) -> Result<Vec<TopicPartition>, RecordError> {
    let topics = reader.read_array(|reader| {
        let topic = reader.read_string()?;
        let indexes = reader.read_array(RecordReader::read_i32)?;
        Ok((topic, indexes))
    })?;

    let mut partitions = Vec::new();
    for (topic, indexes) in topics {
        partitions.extend(indexes.into_iter().map(|index| (Arc::clone(&topic), index)));
    }
    Ok(partitions)
}

/// Encodes an assignment in the version of the member's subscription.
pub(super) fn encode_assignment<'a>(
    subscription: &Bytes,
    topics: impl ExactSizeIterator<Item = (&'a str, &'a BTreeSet<i32>)>,
) -> Bytes {
    let version = RecordReader::new(subscription.clone(), NOT_FLEXIBLE).read_i16().unwrap_or(0);
    let mut assignment = RecordWriter::with_version(version, NOT_FLEXIBLE);

    assignment.put_array_len(topics.len());
    for (topic, partitions) in topics {
        assignment.put_string(topic);
        assignment.put_array_len(partitions.len());
        for partition in partitions {
            assignment.put_i32(*partition);
        }
    }
    assignment.put_null_array(); // user data
    assignment.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscriptions_of_all_versions_are_decoded() {
        let topics = BTreeSet::from(["a".into()]);
        let old = Bytes::from_static(b"\0\0\0\0\0\x01\0\x01a\xff\xff\xff\xff");
        assert_eq!(
            decode_subscription(&old),
            Ok(ConsumerSubscription { topics: topics.clone(), ..Default::default() })
        );
        let new = b"\0\x03\0\0\0\x01\0\x01a\xff\xff\xff\xff\0\0\0\x01\0\x01a\0\0\0\x01\0\0\0\x05\0\0\0\x02\0\x01r";
        let expected = ConsumerSubscription { topics, owned_partitions: vec![("a".into(), 5)], rack: Some("r".into()) };
        assert_eq!(decode_subscription(&Bytes::from_static(new)), Ok(expected));
        assert!(decode_subscription(&Bytes::from_static(b"\0\0\x7f\xff\xff\xff")).is_err());
        assert!(decode_subscription(&Bytes::new()).is_err());
    }

    #[test]
    fn assignments_round_trip() {
        let partitions = BTreeSet::from([1, 4]);
        let bytes = encode_assignment(&Bytes::from_static(b"\0\x01"), [("a", &partitions)].into_iter());
        assert_eq!(&bytes[..], b"\0\x01\0\0\0\x01\0\x01a\0\0\0\x02\0\0\0\x01\0\0\0\x04\xff\xff\xff\xff");
        assert_eq!(decode_assignment(&bytes), Ok(vec![("a".into(), 1), ("a".into(), 4)]));
    }
}
