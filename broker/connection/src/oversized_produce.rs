//! The response to produce requests above `limits.request_bytes`. With the error, clients split the batch or report the
//! record. If the broker only closed the connection, they would send the same request again.

use bytes::{Buf, Bytes};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{ProduceResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use lockgate_catalog::quota::QuotaKey;
use lockgate_common::varint;
use lockgate_handlers::{ThrottledResponse, topic_name};
use lockgate_protocol::api::ApiKey;
use lockgate_protocol::{EncodedRequest, EncodedResponse, ProtocolError, encode};
use uuid::Uuid;

use super::frames::{FrameError, FrameLimit, RequestFrame};
use super::{CloseReason, Connection, Transport};

const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;
const FIRST_VERSION_WITH_COMPACT_LENGTHS: i16 = 9;
const FIRST_VERSION_WITH_ERROR_MESSAGES: i16 = 8;

/// The start of a produce request for one partition, up to its records.
pub(super) struct OversizedProduce {
    /// The request, whose body is only the part that was received.
    pub(super) request: EncodedRequest,
    /// The topic of the response, which has only its name or id so far.
    topic: TopicProduceResponse,
    partition: i32,
}

impl OversizedProduce {
    /// The bytes that are parsed. They are enough for a client id, a transactional id and a topic name of usual length.
    pub(super) const START_BYTES: usize = 2 << 10;

    /// Parses the start of a frame. Returns `None` if no error response can be built: for other requests, for acks=0,
    /// and for several partitions, because the start names only the first of them.
    pub(super) fn parse(start: Bytes) -> Option<Self> {
        let request = EncodedRequest::parse(start).ok()?;
        if request.api.key != ApiKey::Produce {
            return None;
        }

        let mut fields =
            PartialRequest { rest: &request.body, flexible: request.version >= FIRST_VERSION_WITH_COMPACT_LENGTHS };
        let _transactional_id = fields.read_string()?;
        let acks = fields.rest.try_get_i16().ok()?;
        let _timeout = fields.rest.try_get_i32().ok()?;

        let topic_count = fields.read_count()?;
        let topic = TopicProduceResponse::default();
        let topic = if request.version >= FIRST_VERSION_WITH_TOPIC_IDS {
            topic.with_topic_id(Uuid::from_u128(fields.rest.try_get_u128().ok()?))
        } else {
            let NullableString::Text(name) = fields.read_string()? else { return None };
            topic.with_name(TopicName(StrBytes::from_string(name)))
        };
        let partition_count = fields.read_count()?;
        let partition = fields.rest.try_get_i32().ok()?;

        if acks == 0 || topic_count != 1 || partition_count != 1 {
            return None;
        }
        Some(Self { request, topic, partition })
    }

    /// The MESSAGE_TOO_LARGE response for a request of `size` bytes.
    pub(super) fn response(&self, size: usize, limit: usize) -> Result<EncodedResponse, ProtocolError> {
        let EncodedRequest { version, correlation_id, .. } = self.request;
        let mut partition = PartitionProduceResponse::default()
            .with_index(self.partition)
            .with_error_code(ResponseError::MessageTooLarge.code())
            .with_base_offset(-1);
        if version >= FIRST_VERSION_WITH_ERROR_MESSAGES {
            let message =
                format!("the request has {size} bytes, more than the broker accepts (limits.request_bytes = {limit})");
            partition.error_message = Some(StrBytes::from_string(message));
        }

        let topic = self.topic.clone().with_partition_responses(vec![partition]);
        encode(&ProduceResponse::default().with_responses(vec![topic]), version, correlation_id)
    }
}

impl<T: Transport> Connection<T> {
    /// Takes the next frame; `None` until a complete one has arrived. Produce requests that are too large are
    /// discarded.
    pub(super) fn next_frame(&mut self) -> Result<Option<RequestFrame>, CloseReason> {
        if self.frames.is_discarding() {
            return Ok(None);
        }

        let is_authenticated = self.authentication.session().is_some() && !self.authentication.is_in_progress();
        match self.frames.next_frame(self.frame_limit()) {
            Ok(frame) => Ok(frame),
            Err(FrameError::TooLarge { size, limit }) if is_authenticated => {
                self.refuse_oversized(size, limit)?;
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Prepares the error response to a frame of `size` bytes, and starts to discard the frame. Does nothing until the
    /// start of the frame has arrived. Fails, which closes the connection, if no response can be built.
    fn refuse_oversized(&mut self, size: usize, limit: FrameLimit) -> Result<(), CloseReason> {
        let error = FrameError::TooLarge { size, limit };
        let Some(start) = self.frames.first_bytes(OversizedProduce::START_BYTES) else { return Ok(()) };
        let Some(oversized) = OversizedProduce::parse(start) else { return Err(error.into()) };
        // This notes the client's id, in case this is its first request.
        self.identify(&oversized.request);
        let Some(context) = self.request_context(&oversized.request) else { return Err(error.into()) };

        self.activity.count_request(ApiKey::Produce, size);
        let topic = topic_name(&self.services.cluster.catalog, &oversized.topic.name, oversized.topic.topic_id);
        context.report_refused(&self.services, &topic, ResponseError::MessageTooLarge, &error.to_string());

        let throttle_ms =
            self.services.clients.quotas.charge(QuotaKey::ProducerByteRate, context.client(), size as f64);
        self.oversized_response =
            Some(ThrottledResponse { response: oversized.response(size, limit.bytes)?, throttle_ms });
        self.frames.discard_frame(size);
        Ok(())
    }
}

enum NullableString {
    Null,
    Text(String),
}

/// Reads fields of a request that is not complete. Each method returns `None` if its field is incomplete or invalid.
struct PartialRequest<'a> {
    rest: &'a [u8],
    flexible: bool,
}

impl PartialRequest<'_> {
    fn read_string(&mut self) -> Option<NullableString> {
        let length = if self.flexible { self.read_compact()? } else { i64::from(self.rest.try_get_i16().ok()?) };
        let Ok(length) = usize::try_from(length) else { return Some(NullableString::Null) };

        let (bytes, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        let text = std::str::from_utf8(bytes).ok()?;
        Some(NullableString::Text(text.to_owned()))
    }

    fn read_count(&mut self) -> Option<i64> {
        if self.flexible { self.read_compact() } else { self.rest.try_get_i32().ok().map(i64::from) }
    }

    /// Reads a compact length or count, which is stored as a varint of the value plus one.
    fn read_compact(&mut self) -> Option<i64> {
        Some(i64::from(varint::take_u32(&mut self.rest)?) - 1)
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
    use kafka_protocol::messages::{ProduceRequest, RequestHeader, TransactionalId};
    use kafka_protocol::protocol::{Decodable, Encodable};

    use super::*;

    fn request_start(version: i16, acks: i16, partitions: i32) -> Bytes {
        let data = |index| {
            let records = Bytes::from(vec![7; OversizedProduce::START_BYTES]);
            PartitionProduceData::default().with_index(index).with_records(Some(records))
        };
        let topic = TopicProduceData::default().with_partition_data((5..5 + partitions).map(data).collect());
        let topic = if version >= FIRST_VERSION_WITH_TOPIC_IDS {
            topic.with_topic_id(Uuid::from_u128(9))
        } else {
            topic.with_name(TopicName(StrBytes::from_static_str("größe")))
        };
        let id = TransactionalId(StrBytes::from_static_str("t"));
        let request =
            ProduceRequest::default().with_transactional_id(Some(id)).with_acks(acks).with_topic_data(vec![topic]);
        let header = RequestHeader::default()
            .with_request_api_key(ApiKey::Produce as i16)
            .with_request_api_version(version)
            .with_correlation_id(77);
        let mut frame = BytesMut::new();
        header.encode(&mut frame, ApiKey::Produce.request_header_version(version)).expect("encodable");
        request.encode(&mut frame, version).expect("encodable");
        frame.freeze().slice(..OversizedProduce::START_BYTES)
    }

    #[test]
    fn oversized_produce_gets_partition_error_in_every_version() {
        for version in 3..=13 {
            let oversized =
                OversizedProduce::parse(request_start(version, -1, 1)).unwrap_or_else(|| panic!("version {version}"));
            let response = oversized.response(3000, 2000).expect("encodable");
            let mut body = response.into_body(ApiKey::Produce.response_header_version(version)).expect("in memory");
            let decoded = ProduceResponse::decode(&mut body, version).expect("decodable");
            let topic = &decoded.responses[0];
            if version >= FIRST_VERSION_WITH_TOPIC_IDS {
                assert_eq!(topic.topic_id, Uuid::from_u128(9))
            } else {
                assert_eq!(topic.name.as_str(), "größe")
            }
            let partition = &topic.partition_responses[0];
            assert_eq!((partition.index, partition.error_code), (5, ResponseError::MessageTooLarge.code()));
            let message = partition.error_message.as_ref().map(|message| message.to_string()).unwrap_or_default();
            assert_eq!(
                message.contains("limits.request_bytes = 2000"),
                version >= FIRST_VERSION_WITH_ERROR_MESSAGES,
                "version {version}"
            );
        }
    }

    #[test]
    fn produce_without_possible_response_is_not_parsed() {
        for version in [3, 9, 13] {
            assert!(OversizedProduce::parse(request_start(version, 0, 1)).is_none(), "acks=0");
            assert!(OversizedProduce::parse(request_start(version, -1, 2)).is_none(), "two partitions");
            for end in [0, 9, 20, 30] {
                assert!(OversizedProduce::parse(request_start(version, -1, 1).slice(..end)).is_none(), "{end} bytes");
            }
        }
    }
}
