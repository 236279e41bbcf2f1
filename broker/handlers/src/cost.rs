//! Judges from an encoded request what it will cost.

use lockgate_common::limits::REQUEST_ELEMENTS;
use lockgate_protocol::EncodedRequest;
use lockgate_protocol::api::{Handler, Pipelining, Work};
use lockgate_services::work::SMALL_WORK_BYTES;

use crate::limits::{ELEMENT_BYTES, INLINE_ELEMENTS, INLINE_REQUEST_BYTES};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cost {
    /// It takes little time and memory, and runs on a thread that also serves sockets.
    Inline,
    /// It runs as [`RequestWork`](lockgate_services::work::RequestWork), with this much memory reserved for all that grows with the
    /// request.
    Work { bytes: usize },
}

impl Cost {
    pub fn of(request: &EncodedRequest) -> Self {
        let api = request.api;
        let elements = max_elements(request);
        // Records are not copied, and the append decides itself where it runs.
        let copied_bytes = if api.handler == Handler::Produce { 0 } else { request.body.len() };

        let is_small = elements <= INLINE_ELEMENTS && copied_bytes <= INLINE_REQUEST_BYTES;
        if is_small {
            return if api.work == Work::Request { Self::Inline } else { Self::Work { bytes: 0 } };
        }

        // A rebalance may take minutes, in which a reservation would keep other requests waiting. The group's own limit covers its data.
        if api.pipelining == Pipelining::Rebalance && elements <= INLINE_ELEMENTS {
            return Self::Work { bytes: 0 };
        }
        // A handler copies the request's texts, and may quote them in error messages.
        Self::Work { bytes: elements * ELEMENT_BYTES + 2 * copied_bytes }
    }
}

/// The request has at most this many array elements and tagged fields. This takes little time, whatever the request has.
fn max_elements(request: &EncodedRequest) -> usize {
    // Each element has at least one byte, so most requests need not be read.
    let size = request.body.len();
    if size <= INLINE_ELEMENTS {
        return size;
    }
    request.count_elements(SMALL_WORK_BYTES / ELEMENT_BYTES).unwrap_or(REQUEST_ELEMENTS)
}

#[cfg(test)]
mod tests {
    use bytes::{Bytes, BytesMut};
    use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
    use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
    use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
    use kafka_protocol::messages::*;
    use kafka_protocol::protocol::Request;
    use lockgate_protocol::api::APIS;

    use super::*;

    fn cost<R: Request>(request: &R) -> Cost {
        let api = APIS.iter().find(|api| api.key as i16 == R::KEY).expect("it is served");
        let mut body = BytesMut::new();
        request.encode(&mut body, api.max).expect("encoded");
        Cost::of(&EncodedRequest { api, version: api.max, correlation_id: 0, client_id: None, body: body.freeze() })
    }

    fn fetch(partitions: usize) -> FetchRequest {
        let topic = FetchTopic::default().with_partitions(vec![FetchPartition::default(); partitions]);
        FetchRequest::default().with_topics(vec![topic])
    }

    #[test]
    fn everyday_requests_run_inline() {
        let batch = PartitionProduceData::default().with_records(Some(Bytes::from(vec![0; 1 << 20])));
        let topic = TopicProduceData::default().with_partition_data(vec![batch; 10]);
        assert_eq!(cost(&ProduceRequest::default().with_topic_data(vec![topic])), Cost::Inline);
        assert_eq!(cost(&fetch(5_000)), Cost::Inline);
        assert_eq!(cost(&HeartbeatRequest::default()), Cost::Inline);
        assert_eq!(cost(&ConsumerGroupHeartbeatRequest::default()), Cost::Inline);
        assert_eq!(cost(&OffsetCommitRequest::default()), Cost::Inline);
        assert_eq!(cost(&MetadataRequest::default()), Cost::Inline);
    }

    #[test]
    fn other_requests_reserve_what_grows_with_them() {
        assert_eq!(cost(&DescribeAclsRequest::default()), Cost::Work { bytes: 0 });

        let small = 10_000 * ELEMENT_BYTES..SMALL_WORK_BYTES;
        assert!(matches!(cost(&fetch(10_000)), Cost::Work { bytes } if small.contains(&bytes)));
        assert!(matches!(cost(&fetch(100_000)), Cost::Work { bytes } if bytes > 100_000 * ELEMENT_BYTES));

        let protocol = JoinGroupRequestProtocol::default().with_metadata(Bytes::from(vec![0; 4 << 20]));
        assert_eq!(cost(&JoinGroupRequest::default().with_protocols(vec![protocol])), Cost::Work { bytes: 0 });
    }
}
