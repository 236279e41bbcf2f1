//! Encoding of reads and appends at the leader of the schema registry's topic.

use lockgate_services::schemas::{SchemaLogRequest, SchemaLogResponse};
use uuid::Uuid;

use super::{MalformedMessage, PROTOCOL, WireFormat, proto};

impl WireFormat for SchemaLogRequest {
    type Proto = proto::ExchangeSchemasRequest;

    fn encode(&self) -> Self::Proto {
        let records = self.records.iter().cloned().map(|(key, value)| proto::SchemaRecord { key, value }).collect();
        Self::Proto { version: PROTOCOL, topic_id: self.topic.as_bytes().to_vec().into(), offset: self.offset, records }
    }

    fn decode(request: Self::Proto) -> Result<Self, MalformedMessage> {
        let topic = Uuid::from_slice(&request.topic_id)
            .map_err(|_| MalformedMessage::new("topic_id", "is not a valid UUID"))?;
        Ok(Self {
            topic,
            offset: request.offset,
            records: request.records.into_iter().map(|record| (record.key, record.value)).collect(),
        })
    }
}

impl From<Result<SchemaLogResponse, String>> for proto::ExchangeSchemasResponse {
    fn from(answer: Result<SchemaLogResponse, String>) -> Self {
        match answer {
            Ok(SchemaLogResponse { batches, next_offset, high_watermark }) => {
                Self { batches, next_offset, high_watermark, refusal: None }
            }
            Err(refusal) => Self { refusal: Some(refusal), ..Self::default() },
        }
    }
}

impl From<proto::ExchangeSchemasResponse> for Result<SchemaLogResponse, String> {
    fn from(response: proto::ExchangeSchemasResponse) -> Self {
        let proto::ExchangeSchemasResponse { batches, next_offset, high_watermark, refusal } = response;
        match refusal {
            Some(refusal) => Err(refusal),
            None => Ok(SchemaLogResponse { batches, next_offset, high_watermark }),
        }
    }
}
