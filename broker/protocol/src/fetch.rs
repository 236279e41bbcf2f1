//! Fetch responses, encoded around records that stay in files or shared buffers.
//!
//! Field order and versions follow Kafka's `FetchResponse.json`.

use bytes::{BufMut, BytesMut};
use kafka_protocol::protocol::{HeaderVersion, StrBytes};
use lockgate_log::EpochEnd;
use lockgate_log::store::{BatchSlice, Offset};
use uuid::Uuid;

use super::EncodedResponse;
use super::frame_encoder::FrameEncoder;
use super::response::start_frame;

const FIRST_VERSION_WITH_LOG_START: i16 = 5;
const FIRST_VERSION_WITH_SESSIONS: i16 = 7;
const FIRST_VERSION_WITH_READ_REPLICA: i16 = 11;
const FIRST_FLEXIBLE_VERSION: i16 = 12;
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;
const FIRST_VERSION_WITH_NODE_ENDPOINTS: i16 = 16;

/// The tagged fields of a partition.
const DIVERGING_EPOCH_TAG: u32 = 0;
const CURRENT_LEADER_TAG: u32 = 1;
/// The sizes of these two fields: their values, and one byte for their own empty list of tagged fields.
const DIVERGING_EPOCH_BYTES: usize = size_of::<i32>() + size_of::<i64>() + 1;
const CURRENT_LEADER_BYTES: usize = size_of::<i32>() + size_of::<i32>() + 1;
/// The tagged field of the whole response.
const NODE_ENDPOINTS_TAG: u32 = 0;

const NO_PREFERRED_READ_REPLICA: i32 = -1;

#[derive(Debug, Default)]
pub struct FetchResponse {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub session_id: i32,
    pub topics: Vec<FetchedTopic>,
    /// Addresses of the leaders that partitions refer to (KIP-951).
    pub leaders: Vec<NodeEndpoint>,
}

#[derive(Debug)]
pub struct NodeEndpoint {
    pub node_id: i32,
    pub host: StrBytes,
    pub port: i32,
    pub rack: Option<StrBytes>,
}

#[derive(Debug)]
pub struct FetchedTopic {
    pub name: StrBytes,
    pub id: Uuid,
    pub partitions: Vec<FetchedPartition>,
}

#[derive(Debug)]
pub struct FetchedPartition {
    pub index: i32,
    pub error_code: i16,
    pub high_watermark: Offset,
    pub last_stable: Offset,
    pub log_start: Offset,
    /// Only for read_committed.
    pub aborted: Option<Vec<AbortedTransaction>>,
    /// Where the client's log diverges (KIP-320).
    pub diverging: Option<EpochEnd>,
    pub current_leader: Option<CurrentLeader>,
    pub records: BatchSlice,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: Offset,
}

/// It is sent along with NOT_LEADER_OR_FOLLOWER.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CurrentLeader {
    pub node_id: i32,
    pub epoch: i32,
}

impl FetchedPartition {
    pub fn error(index: i32, error_code: i16) -> Self {
        Self {
            index,
            error_code,
            high_watermark: -1,
            last_stable: -1,
            log_start: -1,
            aborted: None,
            diverging: None,
            current_leader: None,
            records: BatchSlice::default(),
        }
    }
}

impl FetchResponse {
    pub fn encode(self, version: i16, correlation_id: i32) -> EncodedResponse {
        let records_len = self.records_len();
        let header_version = kafka_protocol::messages::FetchResponse::header_version(version);
        let frame = start_frame(header_version, correlation_id, self.size_hint());
        let is_flexible = version >= FIRST_FLEXIBLE_VERSION;

        let mut encoder = FrameEncoder::new(version, is_flexible, frame);
        encoder.put_response(self);
        encoder.finish(records_len)
    }

    pub fn records_len(&self) -> usize {
        self.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.records.len()).sum()
    }

    /// Estimates the size of the fields without the records, as the capacity of their buffer.
    fn size_hint(&self) -> usize {
        const RESPONSE_BYTES: usize = 64;
        const TOPIC_BYTES: usize = 32;
        const PARTITION_BYTES: usize = 96;

        let topic_sizes =
            self.topics.iter().map(|topic| TOPIC_BYTES + topic.name.len() + topic.partitions.len() * PARTITION_BYTES);
        RESPONSE_BYTES + topic_sizes.sum::<usize>()
    }
}

impl FrameEncoder {
    fn put_response(&mut self, response: FetchResponse) {
        self.frame.put_i32(response.throttle_time_ms);
        if self.version >= FIRST_VERSION_WITH_SESSIONS {
            self.frame.put_i16(response.error_code);
            self.frame.put_i32(response.session_id);
        }

        self.put_array_len(response.topics.len());
        for topic in response.topics {
            self.put_topic(topic);
        }
        if self.flexible {
            self.put_leaders(&response.leaders);
        }
    }

    fn put_topic(&mut self, topic: FetchedTopic) {
        if self.version >= FIRST_VERSION_WITH_TOPIC_IDS {
            self.frame.put_slice(topic.id.as_bytes());
        } else {
            self.put_string(&topic.name);
        }

        self.put_array_len(topic.partitions.len());
        for partition in topic.partitions {
            self.put_partition(partition);
        }
        self.put_no_tags();
    }

    fn put_partition(&mut self, partition: FetchedPartition) {
        self.frame.put_i32(partition.index);
        self.frame.put_i16(partition.error_code);
        self.frame.put_i64(partition.high_watermark);
        self.frame.put_i64(partition.last_stable);
        if self.version >= FIRST_VERSION_WITH_LOG_START {
            self.frame.put_i64(partition.log_start);
        }

        self.put_aborted_transactions(partition.aborted.as_deref());
        if self.version >= FIRST_VERSION_WITH_READ_REPLICA {
            self.frame.put_i32(NO_PREFERRED_READ_REPLICA);
        }

        self.put_records(partition.records);
        if self.flexible {
            self.put_partition_tags(partition.diverging, partition.current_leader);
        }
    }

    fn put_aborted_transactions(&mut self, aborted: Option<&[AbortedTransaction]>) {
        let Some(aborted) = aborted else {
            // A null array has the compact length 0, or the length -1.
            if self.flexible {
                self.frame.put_u8(0);
            } else {
                self.frame.put_i32(-1);
            }
            return;
        };

        self.put_array_len(aborted.len());
        for AbortedTransaction { producer_id, first_offset } in aborted {
            self.frame.put_i64(*producer_id);
            self.frame.put_i64(*first_offset);
            self.put_no_tags();
        }
    }

    fn put_tag_and_size(&mut self, tag: u32, value_bytes: usize) {
        self.put_varint(tag);
        self.put_varint(value_bytes as u32);
    }

    fn put_partition_tags(&mut self, diverging: Option<EpochEnd>, leader: Option<CurrentLeader>) {
        let field_count = match (diverging, leader) {
            (Some(_), Some(_)) => 2,
            (Some(_), None) | (None, Some(_)) => 1,
            (None, None) => 0,
        };
        self.put_varint(field_count);

        if let Some(EpochEnd { leader_epoch, end_offset }) = diverging {
            self.put_tag_and_size(DIVERGING_EPOCH_TAG, DIVERGING_EPOCH_BYTES);
            self.frame.put_i32(leader_epoch);
            self.frame.put_i64(end_offset);
            self.put_no_tags();
        }

        if let Some(CurrentLeader { node_id, epoch }) = leader {
            self.put_tag_and_size(CURRENT_LEADER_TAG, CURRENT_LEADER_BYTES);
            self.frame.put_i32(node_id);
            self.frame.put_i32(epoch);
            self.put_no_tags();
        }
    }

    /// Writes the response's tagged fields. The only one has the addresses of the leaders.
    fn put_leaders(&mut self, leaders: &[NodeEndpoint]) {
        if self.version < FIRST_VERSION_WITH_NODE_ENDPOINTS || leaders.is_empty() {
            return self.put_no_tags();
        }

        // The field's size precedes it, so it is encoded into a buffer of its own first.
        let mut field = FrameEncoder::for_flexible_version(self.version, BytesMut::new());
        field.put_node_endpoints(leaders);

        let field_count = 1;
        self.put_varint(field_count);
        self.put_tag_and_size(NODE_ENDPOINTS_TAG, field.frame.len());
        self.frame.put_slice(&field.frame);
    }
}
