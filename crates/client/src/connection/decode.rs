//! Decodes responses without trusting the lengths in them: the codec reserves memory for as many elements as a message claims.

use bytes::{Buf, Bytes, TryGetError};
use kafka_protocol::protocol::Decodable;
use kafka_protocol::protocol::buf::ByteBuf;

use super::ConnectionError;

/// Varints up to this value are never refused: they may be the number of a tagged field. As a length they cost little.
const MAX_TAG: u64 = (1 << 14) - 1;

/// Decodes a message of the given version. An array never has more elements than bytes that follow.
pub(crate) fn decode<T: Decodable>(version: i16, bytes: Bytes) -> Result<T, ConnectionError> {
    let malformed = |error: &dyn std::fmt::Display| ConnectionError::Malformed(error.to_string().trim().to_owned());
    let mut checked = LengthCheckedBuf::new(bytes.clone());
    let message = T::decode(&mut checked, version).map_err(|error| malformed(&error))?;
    if !checked.has_hidden_values {
        return Ok(message);
    }
    T::decode(&mut bytes.clone(), version).map_err(|error| malformed(&error))
}

/// Refuses lengths beyond the end of the message.
///
/// In old versions of messages a length is a 32-bit number like any value, so a large one could be either. It is read as
/// `i32::MIN`, which the codec refuses as a length. When a message decodes in spite of it, all large numbers were values, and it
/// can be decoded as it is.
struct LengthCheckedBuf {
    bytes: Bytes,
    has_hidden_values: bool,
    /// The varint that is being read: its value so far, and where its next seven bits go.
    varint: u64,
    shift: u32,
}

impl LengthCheckedBuf {
    fn new(bytes: Bytes) -> Self {
        Self { bytes, has_hidden_values: false, varint: 0, shift: 0 }
    }

    fn too_long(&self, length: u64) -> TryGetError {
        TryGetError { requested: usize::try_from(length).unwrap_or(usize::MAX), available: self.bytes.len() }
    }
}

impl Buf for LengthCheckedBuf {
    fn remaining(&self) -> usize {
        self.bytes.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.bytes.chunk()
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }

    fn try_get_i32(&mut self) -> Result<i32, TryGetError> {
        let value = self.bytes.try_get_i32()?;
        if usize::try_from(value).is_ok_and(|length| length > self.bytes.len()) {
            self.has_hidden_values = true;
            return Ok(i32::MIN);
        }
        Ok(value)
    }

    /// The codec reads varints byte by byte, and beside them only booleans.
    fn try_get_u8(&mut self) -> Result<u8, TryGetError> {
        let byte = self.bytes.try_get_u8()?;
        self.varint |= u64::from(byte & 0x7f) << self.shift;
        if byte >= 0x80 {
            self.shift += 7;
            // Five bytes hold 32 bits.
            return if self.shift < 35 { Ok(byte) } else { Err(self.too_long(u64::MAX)) };
        }
        let value = std::mem::take(&mut self.varint);
        self.shift = 0;
        // The length of a compact array or string is its varint less one.
        match value <= MAX_TAG || value - 1 <= self.bytes.len() as u64 {
            true => Ok(byte),
            false => Err(self.too_long(value - 1)),
        }
    }
}

impl ByteBuf for LengthCheckedBuf {
    fn peek_bytes(&mut self, range: std::ops::Range<usize>) -> Bytes {
        self.bytes.peek_bytes(range)
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        self.bytes.get_bytes(size)
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::metadata_response::{MetadataResponseBroker, MetadataResponseTopic};
    use kafka_protocol::messages::{
        ConsumerGroupDescribeResponse, DescribeAclsResponse, DescribeConfigsResponse, FetchResponse,
        ListGroupsResponse, MetadataResponse, SaslHandshakeResponse, TopicName,
    };
    use kafka_protocol::protocol::{Encodable, StrBytes};
    use rand::rngs::StdRng;
    use rand::{Rng, RngCore, SeedableRng};

    use super::*;

    /// With numbers far larger than the message, and a tagged field of a high number.
    fn metadata() -> MetadataResponse {
        let broker = MetadataResponseBroker::default()
            .with_node_id(i32::MAX.into())
            .with_host(StrBytes::from_static_str("b1"))
            .with_port(9093);
        let topic = MetadataResponseTopic::default().with_name(Some(TopicName(StrBytes::from_static_str("orders"))));
        MetadataResponse::default()
            .with_brokers(vec![broker.clone(), broker])
            .with_controller_id(70_000.into())
            .with_topics(vec![topic])
    }

    #[test]
    fn decode_large_values_reads_them_in_all_versions() {
        for version in 4..=13 {
            let mut sent = metadata();
            if version >= 9 {
                sent = sent.with_unknown_tagged_field(10_000, Bytes::from_static(b"{}"));
            }
            let mut bytes = Vec::new();
            sent.encode(&mut bytes, version).expect("encoded");
            let read: MetadataResponse = decode(version, bytes.into()).expect("valid");
            assert_eq!(read.brokers, sent.brokers, "version {version}");
            assert_eq!(read.controller_id, 70_000, "version {version}");
            assert_eq!(read.unknown_tagged_fields, sent.unknown_tagged_fields, "version {version}");
        }
    }

    #[test]
    fn decode_truncated_message_fails() {
        for version in [4, 13] {
            let mut bytes = Vec::new();
            metadata().encode(&mut bytes, version).expect("encoded");
            for length in 0..bytes.len() {
                let cut = Bytes::copy_from_slice(&bytes[..length]);
                decode::<MetadataResponse>(version, cut).expect_err("truncated");
            }
        }
    }

    /// Reserving what these claim would end the process.
    #[test]
    fn decode_claimed_elements_are_not_reserved() {
        // Throttle time, then the number of brokers.
        let old = Bytes::from_static(b"\0\0\0\0\x7f\xff\xff\xff\0\0\0\0");
        decode::<MetadataResponse>(4, old).expect_err("an array longer than the message");
        for count in [&b"\xff\xff\xff\xff\x0f"[..], b"\xff\xff\xff\xff\xff\xff\xff", b"\xff\xff\xff\x7f"] {
            let bytes = [b"\0\0\0\0", count, b"\0\0\0\0"].concat();
            decode::<MetadataResponse>(9, bytes.into()).expect_err("an array longer than the message");
        }
        decode::<SaslHandshakeResponse>(1, Bytes::from_static(b"\0\0\x7f\xff\xff\xff")).expect_err("no mechanisms");
    }

    /// Random messages, many of them valid for a while, with lengths that may be anything.
    #[test]
    fn decode_any_bytes_returns() {
        let mut random = StdRng::seed_from_u64(7);
        for _ in 0..20_000 {
            let mut bytes = vec![0; random.random_range(0..80)];
            random.fill_bytes(&mut bytes);
            for byte in &mut bytes {
                if random.random_bool(0.6) {
                    *byte %= 4;
                }
            }
            let bytes = Bytes::from(bytes);
            for version in [4, 9, 13] {
                let _ = decode::<MetadataResponse>(version, bytes.clone());
            }
            let _ = decode::<FetchResponse>(4, bytes.clone());
            let _ = decode::<FetchResponse>(12, bytes.clone());
            let _ = decode::<DescribeConfigsResponse>(1, bytes.clone());
            let _ = decode::<DescribeConfigsResponse>(4, bytes.clone());
            let _ = decode::<DescribeAclsResponse>(2, bytes.clone());
            let _ = decode::<ListGroupsResponse>(0, bytes.clone());
            let _ = decode::<ConsumerGroupDescribeResponse>(0, bytes);
        }
    }
}
