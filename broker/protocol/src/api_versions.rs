//! ApiVersions version 5 (KIP-1242), in which a client names the broker that it expects.
//!
//! The crate `kafka-protocol` supports only versions up to 4, so the request of version 5 is decoded here. The response
//! is the same in both versions.

use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use lockgate_messages::ApiKey;

use super::schema::FieldType::{Fixed, Text};
use super::schema::{
    self, Field, LAST, MalformedRequest, Nullability, RequestSchema, SchemaChecker, TEXT_LENGTH_BYTES, field,
};
use super::{EncodedRequest, EncodedResponse, ProtocolError, encode};

/// First version with the name and version of the client's library.
const WITH_SOFTWARE: i16 = 3;
/// First version with the expected broker.
const WITH_BROKER: i16 = 5;
/// The node id of a client that expects no particular broker.
const NO_NODE_ID: i32 = -1;

static FIELDS: [Field; 4] = [
    field("ClientSoftwareName", Text, WITH_SOFTWARE, LAST),
    field("ClientSoftwareVersion", Text, WITH_SOFTWARE, LAST),
    field("ClusterId", Text, WITH_BROKER, LAST).nullable(WITH_BROKER, LAST),
    field("NodeId", Fixed(4), WITH_BROKER, LAST),
];

/// The schema of version 5, if `key` is that of ApiVersions.
pub(super) fn schema(key: i16) -> Option<RequestSchema> {
    let schema = RequestSchema { first: WITH_BROKER, last: WITH_BROKER, flexible: 3, fields: &FIELDS };
    (key == ApiKey::ApiVersions as i16).then_some(schema)
}

/// The broker that a client believes it is connected to. Empty for its first connection, and before version 5.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpectedBroker<'a> {
    pub cluster_id: Option<&'a [u8]>,
    pub node_id: Option<i32>,
}

/// Decodes a request of a supported version.
pub fn expected_broker(request: &EncodedRequest) -> Result<ExpectedBroker<'_>, ProtocolError> {
    let key = request.api.key;
    let version = request.version;
    if version < WITH_BROKER {
        // These versions name no broker. They are decoded only to refuse a malformed request.
        request.decode::<ApiVersionsRequest>()?;
        return Ok(ExpectedBroker::default());
    }
    decode(&request.body).map_err(|error| ProtocolError::Body { key, version, reason: error.to_string() })
}

fn decode(body: &[u8]) -> Result<ExpectedBroker<'_>, MalformedRequest> {
    schema::check(ApiKey::ApiVersions as i16, WITH_BROKER, body)?;

    let mut reader = SchemaChecker::for_flexible_version(body, WITH_BROKER);
    let _software_name = read_text(&mut reader, "ClientSoftwareName")?;
    let _software_version = read_text(&mut reader, "ClientSoftwareVersion")?;
    let cluster_id = read_text(&mut reader, "ClusterId")?;
    let node_id = i32::from_be_bytes(reader.read_array("NodeId")?);
    Ok(ExpectedBroker { cluster_id, node_id: (node_id != NO_NODE_ID).then_some(node_id) })
}

/// Reads a string that may be null.
fn read_text<'a>(reader: &mut SchemaChecker<'a>, name: &'static str) -> Result<Option<&'a [u8]>, MalformedRequest> {
    match reader.read_length(name, Nullability::Nullable, TEXT_LENGTH_BYTES)? {
        Some(length) => reader.take_bytes(name, length as usize).map(Some),
        None => Ok(None),
    }
}

/// The name and version of the client's library (KIP-511), if the request has them. Each is cut to 64 characters.
pub fn client_software(request: &EncodedRequest) -> Option<String> {
    if request.api.key != ApiKey::ApiVersions || request.version < WITH_SOFTWARE {
        return None;
    }

    let mut reader = SchemaChecker::for_flexible_version(&request.body, request.version);
    let Ok(Some(name)) = read_text(&mut reader, "ClientSoftwareName") else { return None };
    let Ok(Some(version)) = read_text(&mut reader, "ClientSoftwareVersion") else { return None };
    Some(format!("{:.64} {:.64}", str::from_utf8(name).ok()?, str::from_utf8(version).ok()?))
}

/// Encodes a response of any supported version. Version 5 is encoded as version 4, which has the same fields.
pub fn encode_response(
    response: &ApiVersionsResponse,
    version: i16,
    correlation_id: i32,
) -> Result<EncodedResponse, ProtocolError> {
    encode(response, version.min(WITH_BROKER - 1), correlation_id)
}

#[cfg(test)]
mod tests {
    use rand::Rng;

    use super::*;

    fn software(body: &[u8]) -> Option<String> {
        let header = b"\0\x12\0\x05\0\0\0\0\xff\xff\0";
        client_software(&EncodedRequest::parse([header, body].concat().into()).expect("a valid header"))
    }

    #[test]
    fn decode_returns_cluster_and_node() {
        let named = ExpectedBroker { cluster_id: Some(b"abc"), node_id: Some(258) };
        assert_eq!(decode(b"\x05java\x044.4\x04abc\0\0\x01\x02\0"), Ok(named));
        assert_eq!(decode(b"\x05java\x044.4\0\xff\xff\xff\xff\0"), Ok(ExpectedBroker::default()));
        assert_eq!(decode(b"\x05java\x044.4\0"), Err(MalformedRequest::Truncated { field: "NodeId" }));
    }

    #[test]
    fn random_requests_are_decoded_and_their_prefixes_refused() {
        let mut rng = lockgate_seed::rng(1242);
        for _ in 0..500 {
            let texts = ["n", "v", "c"].map(|letter| letter.repeat(rng.random_range(0..100)));
            let node_id = rng.random_range(0..=i32::MAX);
            let mut body: Vec<u8> =
                texts.iter().flat_map(|text| [text.len() as u8 + 1].into_iter().chain(text.bytes())).collect();
            body.extend(node_id.to_be_bytes().into_iter().chain([0]));
            let expected = ExpectedBroker { cluster_id: Some(texts[2].as_bytes()), node_id: Some(node_id) };
            assert_eq!(decode(&body), Ok(expected));
            assert_eq!(software(&body), Some(format!("{:.64} {:.64}", texts[0], texts[1])));
            assert_eq!(software(&body[..rng.random_range(0..texts[0].len() + texts[1].len() + 2)]), None);
            assert!(decode(&body[..rng.random_range(0..body.len())]).is_err());
            let at = rng.random_range(0..body.len());
            body[at] = rng.random();
            assert_eq!(decode(&body).map(drop), schema::check(ApiKey::ApiVersions as i16, WITH_BROKER, &body));
        }
    }
}
