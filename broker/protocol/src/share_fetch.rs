//! ShareFetch responses, encoded around records that stay in files or shared buffers.
//!
//! Field order follows Kafka's `ShareFetchResponse.json`, in which versions 1 and 2 are the same.

use bytes::BufMut;
use kafka_protocol::messages::ShareFetchResponse as Message;
use kafka_protocol::protocol::{HeaderVersion, StrBytes};
use lockgate_log::store::{BatchSlice, Offset};
use uuid::Uuid;

use super::EncodedResponse;
use super::fetch::{CurrentLeader, NodeEndpoint};
use super::frame_encoder::FrameEncoder;
use super::response::start_frame;

#[derive(Debug, Default)]
pub struct ShareFetchResponse {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub error_message: Option<StrBytes>,
    pub acquisition_lock_timeout_ms: i32,
    pub topics: Vec<SharedTopic>,
    /// Addresses of the leaders that partitions refer to.
    pub leaders: Vec<NodeEndpoint>,
}

#[derive(Debug)]
pub struct SharedTopic {
    pub id: Uuid,
    pub partitions: Vec<SharedPartition>,
}

#[derive(Debug, Default)]
pub struct SharedPartition {
    pub index: i32,
    pub error_code: i16,
    pub error_message: Option<StrBytes>,
    pub acknowledge_error_code: i16,
    pub acknowledge_error_message: Option<StrBytes>,
    pub current_leader: Option<CurrentLeader>,
    /// Whole batches, which may have more records than `acquired`.
    pub records: BatchSlice,
    pub acquired: Vec<AcquiredRecords>,
}

/// A range of offsets that the member of the share group has acquired, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquiredRecords {
    pub first_offset: Offset,
    pub last_offset: Offset,
    pub delivery_count: i16,
}

impl ShareFetchResponse {
    pub fn encode(self, version: i16, correlation_id: i32) -> EncodedResponse {
        let records_len = self.records_len();
        let frame = start_frame(Message::header_version(version), correlation_id, self.size_hint());
        let mut encoder = FrameEncoder::for_flexible_version(version, frame);

        encoder.frame.put_i32(self.throttle_time_ms);
        put_error(&mut encoder, self.error_code, self.error_message.as_deref());
        encoder.frame.put_i32(self.acquisition_lock_timeout_ms);

        encoder.put_array_len(self.topics.len());
        for topic in self.topics {
            encoder.frame.put_slice(topic.id.as_bytes());
            encoder.put_array_len(topic.partitions.len());
            for partition in topic.partitions {
                put_partition(&mut encoder, partition);
            }
            encoder.put_no_tags();
        }

        encoder.put_node_endpoints(&self.leaders);
        encoder.put_no_tags();
        encoder.finish(records_len)
    }

    pub fn records_len(&self) -> usize {
        self.partitions().map(|partition| partition.records.len()).sum()
    }

    /// Estimates the size of the fields without the records, as the capacity of their buffer.
    fn size_hint(&self) -> usize {
        const RESPONSE_BYTES: usize = 64;
        const PARTITION_BYTES: usize = 48;
        // Two offsets, the delivery count, and an empty list of tagged fields.
        const RANGE_BYTES: usize = 2 * size_of::<i64>() + size_of::<i16>() + 1;

        let partition_sizes =
            self.partitions().map(|partition| PARTITION_BYTES + partition.acquired.len() * RANGE_BYTES);
        RESPONSE_BYTES + partition_sizes.sum::<usize>()
    }

    fn partitions(&self) -> impl Iterator<Item = &SharedPartition> {
        self.topics.iter().flat_map(|topic| &topic.partitions)
    }
}

fn put_error(encoder: &mut FrameEncoder, code: i16, message: Option<&str>) {
    encoder.frame.put_i16(code);
    encoder.put_nullable_string(message);
}

fn put_partition(encoder: &mut FrameEncoder, partition: SharedPartition) {
    encoder.frame.put_i32(partition.index);
    put_error(encoder, partition.error_code, partition.error_message.as_deref());
    put_error(encoder, partition.acknowledge_error_code, partition.acknowledge_error_message.as_deref());

    // Without a leader to report, both fields are 0, as in Kafka.
    // Clients read them only after an error about the leader.
    let CurrentLeader { node_id, epoch } = partition.current_leader.unwrap_or_default();
    encoder.frame.put_i32(node_id);
    encoder.frame.put_i32(epoch);
    encoder.put_no_tags();

    encoder.put_records(partition.records);
    encoder.put_array_len(partition.acquired.len());
    for range in partition.acquired {
        encoder.frame.put_i64(range.first_offset);
        encoder.frame.put_i64(range.last_offset);
        encoder.frame.put_i16(range.delivery_count);
        encoder.put_no_tags();
    }
    encoder.put_no_tags();
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kafka_protocol::messages::share_fetch_response as library;
    use lockgate_log::store::ByteSource;

    use super::*;

    fn frame(response: EncodedResponse) -> Vec<u8> {
        let bytes = response.parts.into_iter().flat_map(|part| match part {
            ByteSource::Memory(bytes) => bytes,
            other => panic!("not in memory: {other:?}"),
        });
        bytes.collect()
    }

    #[test]
    fn response_equals_that_of_the_library_and_keeps_records_as_their_own_part() {
        let batch = Bytes::from(vec![7; 300]);
        let mut records = BatchSlice::default();
        records.pieces.push(ByteSource::Memory(batch.clone()));
        let acquired = vec![AcquiredRecords { first_offset: 3, last_offset: 9, delivery_count: 2 }];
        let moved = SharedPartition {
            index: 1,
            error_code: 6,
            error_message: Some("moved".into()),
            acknowledge_error_code: 121,
            current_leader: Some(CurrentLeader { node_id: 2, epoch: 8 }),
            ..Default::default()
        };
        let partitions = vec![SharedPartition { records, acquired, ..Default::default() }, moved];
        let response = ShareFetchResponse {
            throttle_time_ms: 4,
            acquisition_lock_timeout_ms: 30_000,
            topics: vec![SharedTopic { id: Uuid::from_u128(5), partitions }],
            leaders: vec![NodeEndpoint { node_id: 2, host: "b".into(), port: 9093, rack: None }],
            ..Default::default()
        };
        let encoded = response.encode(2, 11);
        assert!(matches!(&encoded.parts[1], ByteSource::Memory(part) if part.as_ptr() == batch.as_ptr()));

        let range = library::AcquiredRecords::default().with_first_offset(3).with_last_offset(9).with_delivery_count(2);
        let first = library::PartitionData::default().with_records(Some(batch)).with_acquired_records(vec![range]);
        let moved = library::PartitionData::default()
            .with_partition_index(1)
            .with_error_code(6)
            .with_error_message(Some("moved".into()))
            .with_acknowledge_error_code(121)
            .with_current_leader(library::LeaderIdAndEpoch::default().with_leader_id(2).with_leader_epoch(8))
            .with_records(Some(Bytes::new()));
        let topic = library::ShareFetchableTopicResponse::default().with_topic_id(Uuid::from_u128(5));
        let node = library::NodeEndpoint::default().with_node_id(2.into()).with_host("b".into()).with_port(9093);
        let expected = Message::default()
            .with_throttle_time_ms(4)
            .with_acquisition_lock_timeout_ms(30_000)
            .with_responses(vec![topic.with_partitions(vec![first, moved])])
            .with_node_endpoints(vec![node]);
        assert_eq!(frame(encoded), frame(crate::encode(&expected, 2, 11).expect("encoded")));
    }
}
