//! Decodes responses without trusting the lengths in them.
//!
//! The *codec*, the crate `kafka_protocol`, reserves memory for as many elements as the length of an array claims. Without
//! a check, a response of a few bytes could make it reserve gigabytes.
//!
//! The codec reads from a [`LengthCheckedBuf`], which checks each number before the codec sees it. The buffer does not know
//! whether a number is the length of an array, the length of a byte string, or a plain value. To find out, it gives the codec
//! a harmless substitute for each large number, in one of two ways:
//!
//! - It *hides* the number, by returning `i32::MIN`. The codec refuses that as a length. So if the message decodes, the
//!   number was a plain value.
//! - It *defers* the number, by returning a length of zero. If the codec next asks for zero bytes, the number was the length
//!   of a string, and the codec gets the whole string.
//!
//! A substitute for a plain value spoils the decoded message, so there are up to three *passes*: one finds the strings, one refuses
//! long arrays, and one decodes the real values. Only the strings' positions carry over between them. For example, with a limit of
//! 100 elements, and 50,000 bytes left in the message:
//!
//! | 32-bit number           | `FindStrings`             | `FindLongArrays`   | `RealValues` |
//! |-------------------------|---------------------------|--------------------|--------------|
//! | 80, of any kind         | unchanged                 | unchanged          | unchanged    |
//! | 9,092, a string's size  | deferred, found as string | deferred           | unchanged    |
//! | 9,092, a port           | deferred                  | hidden             | unchanged    |
//! | 9,092, an array's size  | deferred                  | hidden, so refused |              |
//! | 60,000, a timeout       | hidden                    | hidden             | unchanged    |
//! | 60,000, an array's size | hidden, so refused        |                    |              |
//!
//! A large varint is always a length, so one pass is enough for it: it is deferred, and refused unless a string follows.
//!
//! A number's *position* is the count of bytes that follow it, which identifies it in every pass.

use std::collections::BTreeSet;

use bytes::{Buf, Bytes, TryGetError};
use kafka_protocol::protocol::Decodable;
use kafka_protocol::protocol::buf::{ByteBuf, NotEnoughBytesError};
use lockgate_common::varint::take_u32;

use super::ConnectionError;

/// Varints up to this value are never refused, because they may be the tag of a tagged field. If such a varint is a length
/// after all, it is too small to make the codec reserve much memory.
const MAX_TAG: u64 = (1 << 14) - 1;
/// The value that the codec gets in place of a hidden number. The codec accepts it as a plain value, but not as a length.
const HIDDEN_NUMBER: i32 = i32::MIN;
/// The varint for an empty compact array or string, whose varint is its length plus one.
const EMPTY_COMPACT_LENGTH: u8 = 1;

/// Runs the codec on a buffer, and keeps the decoded message for the caller.
type DecodeFn<'a> = dyn FnMut(&mut LengthCheckedBuf) -> anyhow::Result<()> + 'a;

/// Bounds the memory of a decoded response. An element that has a few bytes on the wire may take a hundred in memory.
#[derive(Clone, Copy, Debug)]
pub struct DecodeLimits {
    /// The maximum number of elements in one array.
    pub elements: usize,
    /// The maximum number of lengths, strings and 32-bit numbers in the whole response. Every element has at least one such
    /// field, so this also bounds the elements of all arrays together.
    pub fields: usize,
}

impl DecodeLimits {
    pub(crate) const NONE: Self = Self { elements: usize::MAX, fields: usize::MAX };
}

/// Decodes a message of the given version. Lengths are checked only against the remaining bytes of the message.
pub(crate) fn decode<T: Decodable>(version: i16, bytes: Bytes) -> Result<T, ConnectionError> {
    decode_within(version, bytes, DecodeLimits::NONE).map_err(|error| ConnectionError::Malformed(error.to_string()))
}

#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("it has too many elements")]
    TooManyElements,
    #[error("{}", .0.to_string().trim())]
    Codec(anyhow::Error),
}

/// Decodes a message of the given version within limits.
pub fn decode_within<T: Decodable>(version: i16, bytes: Bytes, limits: DecodeLimits) -> Result<T, DecodeError> {
    // Each pass overwrites the message of the pass before.
    let mut message = None;
    run_passes(bytes, limits, &mut |buffer| {
        message = Some(T::decode(buffer, version)?);
        Ok(())
    })?;
    Ok(message.expect("the last pass has succeeded"))
}

/// The purpose of one run of the codec over the message. The passes run in this order.
enum Pass {
    /// Finds out which large numbers are lengths of strings. If all are, its message is correct, and no other pass runs.
    FindStrings,
    /// Hides all other large numbers, and so fails if one is the length of an array. It runs only if the first pass has
    /// deferred a number that no string followed.
    FindLongArrays {
        /// The positions of the numbers that the first pass has found to be lengths of strings.
        known_strings: BTreeSet<usize>,
    },
    /// Gives the codec the real values, once all lengths are known to be valid.
    RealValues,
}

/// What the codec gets for a 32-bit number.
enum Treatment {
    Unchanged,
    Deferred,
    Hidden,
}

/// The substitutes that a pass has given for 32-bit numbers. Those of the first pass decide which other passes run.
#[derive(Default)]
struct Substitutions {
    /// Whether this pass has hidden a number, so that its message has a wrong value.
    has_hidden_values: bool,
    deferred_numbers: usize,
    /// The positions of the deferred 32-bit numbers that were lengths of byte strings.
    long_strings: BTreeSet<usize>,
}

impl Substitutions {
    /// Whether no string followed some deferred number, which is then either a plain value or the length of an array.
    fn has_unresolved_numbers(&self) -> bool {
        self.deferred_numbers > self.long_strings.len()
    }
}

/// Decodes a message in up to three passes. Even the last pass uses a [`LengthCheckedBuf`], because a second type of buffer
/// would make the compiler generate the whole codec twice.
fn run_passes(bytes: Bytes, limits: DecodeLimits, decode: &mut DecodeFn<'_>) -> Result<(), DecodeError> {
    let first_pass = run_pass(Pass::FindStrings, bytes.clone(), limits, decode)?;
    let has_wrong_values = first_pass.has_unresolved_numbers() || first_pass.has_hidden_values;

    if first_pass.has_unresolved_numbers() {
        let pass = Pass::FindLongArrays { known_strings: first_pass.long_strings };
        run_pass(pass, bytes.clone(), limits, decode)?;
    }
    if has_wrong_values {
        run_pass(Pass::RealValues, bytes, DecodeLimits::NONE, decode)?;
    }
    Ok(())
}

/// Decodes the message once. An exceeded limit takes precedence over the codec's error, because the buffer enforces a limit
/// by making the codec fail.
fn run_pass(
    pass: Pass,
    bytes: Bytes,
    limits: DecodeLimits,
    decode: &mut DecodeFn<'_>,
) -> Result<Substitutions, DecodeError> {
    let mut buffer = LengthCheckedBuf::new(bytes, limits, pass);
    let result = decode(&mut buffer);
    // No string can follow a number that the codec has read last.
    buffer.abandon_deferred();

    if buffer.exceeds_limits() {
        return Err(DecodeError::TooManyElements);
    }
    result.map_err(DecodeError::Codec)?;
    Ok(buffer.substitutions)
}

/// The codec's input during one pass. It refuses lengths beyond the end of the message, and arrays beyond the limit.
struct LengthCheckedBuf {
    bytes: Bytes,
    limits: DecodeLimits,
    pass: Pass,
    /// The number that was just deferred, until the codec's next read shows what it was.
    deferred: Option<DeferredLength>,
    fields_read: usize,
    /// Whether an array exceeds the limit of elements.
    has_long_array: bool,
    substitutions: Substitutions,
}

/// A number for which the codec was given a length of zero.
#[derive(Clone, Copy)]
struct DeferredLength {
    position: usize,
    real_length: usize,
    is_varint: bool,
}

struct Varint {
    value: u64,
    encoded_bytes: usize,
}

impl LengthCheckedBuf {
    fn new(bytes: Bytes, limits: DecodeLimits, pass: Pass) -> Self {
        Self {
            bytes,
            limits,
            pass,
            deferred: None,
            fields_read: 0,
            has_long_array: false,
            substitutions: Substitutions::default(),
        }
    }

    /// Forgets the deferred number, once it is clear that no string follows it. A varint was then the length of an array.
    /// A 32-bit number stays unresolved.
    fn abandon_deferred(&mut self) {
        let Some(length) = self.deferred.take() else { return };
        if length.is_varint {
            self.has_long_array = true;
        }
    }

    fn exceeds_limits(&self) -> bool {
        self.has_long_array || self.fields_read > self.limits.fields
    }

    /// Decides about the 32-bit number that was just read, as in the table at the top of this file.
    fn treatment_of(&self, length: usize, position: usize) -> Treatment {
        let fits_message = length <= self.bytes.remaining();
        if fits_message && length <= self.limits.elements {
            return Treatment::Unchanged;
        }

        let may_be_string = match &self.pass {
            Pass::FindStrings => fits_message,
            Pass::FindLongArrays { known_strings } => fits_message && known_strings.contains(&position),
            Pass::RealValues => return Treatment::Unchanged,
        };
        if may_be_string { Treatment::Deferred } else { Treatment::Hidden }
    }

    fn too_long(&self, length: u64) -> TryGetError {
        TryGetError { requested: usize::try_from(length).unwrap_or(usize::MAX), available: self.bytes.len() }
    }

    /// The error that stops the codec where there is no length to report. A buffer can only fail with "not enough bytes".
    fn refusal(&self) -> TryGetError {
        self.too_long(u64::MAX)
    }

    /// Counts a field that is about to be read. Fails if a limit is exceeded.
    fn count_field(&mut self) -> Result<(), TryGetError> {
        self.fields_read += 1;
        if self.exceeds_limits() { Err(self.refusal()) } else { Ok(()) }
    }

    /// Decodes the next varint without consuming it. `None` if it is truncated, or has more than 32 bits.
    fn peek_varint(&self) -> Option<Varint> {
        let mut rest = &self.bytes[..];
        let value = take_u32(&mut rest)?;
        Some(Varint { value: value.into(), encoded_bytes: self.bytes.len() - rest.len() })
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

    /// Returns a 32-bit number as it is if it would be harmless as the length of an array. Defers or hides any other.
    fn try_get_i32(&mut self) -> Result<i32, TryGetError> {
        self.abandon_deferred();
        self.count_field()?;
        let value = self.bytes.try_get_i32()?;

        // The codec reserves nothing for a negative number.
        let length = usize::try_from(value).unwrap_or(0);
        let position = self.bytes.len();
        match self.treatment_of(length, position) {
            Treatment::Unchanged => Ok(value),
            Treatment::Deferred => {
                self.deferred = Some(DeferredLength { position, real_length: length, is_varint: false });
                self.substitutions.deferred_numbers += 1;
                Ok(0)
            }
            Treatment::Hidden => {
                self.substitutions.has_hidden_values = true;
                Ok(HIDDEN_NUMBER)
            }
        }
    }

    /// Checks the varint that starts at this byte, and defers it if it is too large for the length of an array.
    ///
    /// The codec calls this for each byte of a varint, and otherwise only for booleans. So the check also runs in the middle
    /// of a varint. It always passes there, because the rest of an accepted varint is a smaller varint.
    fn try_get_u8(&mut self) -> Result<u8, TryGetError> {
        self.abandon_deferred();
        self.count_field()?;
        let varint = self.peek_varint().ok_or_else(|| self.refusal())?;
        if varint.value <= MAX_TAG {
            return self.bytes.try_get_u8();
        }

        // The length of a compact array or string is its varint less one.
        let claimed_length = varint.value - 1;
        let bytes_after_varint = self.bytes.len() - varint.encoded_bytes;
        let length = match usize::try_from(claimed_length) {
            Ok(length) if length <= bytes_after_varint => length,
            _ => return Err(self.too_long(claimed_length)),
        };
        if length <= self.limits.elements {
            return self.bytes.try_get_u8();
        }

        // Defer the length: skip the whole varint, and give the codec a one-byte varint that means "empty".
        self.bytes.advance(varint.encoded_bytes);
        self.deferred = Some(DeferredLength { position: bytes_after_varint, real_length: length, is_varint: true });
        Ok(EMPTY_COMPACT_LENGTH)
    }
}

impl ByteBuf for LengthCheckedBuf {
    fn peek_bytes(&mut self, range: std::ops::Range<usize>) -> Bytes {
        self.bytes.peek_bytes(range)
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        self.bytes.get_bytes(size)
    }

    /// If the length just before was deferred, the codec asks for zero bytes here, and gets the whole string.
    fn try_get_bytes(&mut self, size: usize) -> Result<Bytes, NotEnoughBytesError> {
        // A deferred number is the length of these bytes only if it stands directly before them, so that as many bytes are left.
        let position = self.bytes.len();
        let withheld_bytes = match self.deferred {
            Some(length) if length.position == position => {
                self.deferred = None;
                if !length.is_varint {
                    self.substitutions.long_strings.insert(position);
                }
                length.real_length
            }
            _ => {
                self.abandon_deferred();
                0
            }
        };

        self.count_field().map_err(|_| NotEnoughBytesError)?;
        // One of the two is zero: `size` if the length was deferred, and `withheld_bytes` otherwise.
        self.bytes.try_get_bytes(size + withheld_bytes)
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use kafka_protocol::messages::metadata_response::{
        MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
    };
    use kafka_protocol::messages::{
        ConsumerGroupDescribeResponse, DescribeAclsResponse, DescribeConfigsResponse, FetchResponse,
        ListGroupsResponse, MetadataResponse, SaslHandshakeResponse, TopicName,
    };
    use kafka_protocol::protocol::{Encodable, StrBytes};
    use rand::{Rng, RngExt};

    use super::*;

    /// A response with numbers far larger than the message, and a tagged field of a high number.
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

    const LIMITS: DecodeLimits = DecodeLimits { elements: 20_000, fields: 100_000 };

    fn encoded(message: &impl Encodable, version: i16) -> Bytes {
        let mut bytes = Vec::new();
        message.encode(&mut bytes, version).expect("encoded");
        bytes.into()
    }

    #[test]
    fn decode_within_limits_reads_long_records_and_large_values_without_a_copy() {
        let partition = |index| {
            PartitionData::default().with_partition_index(index).with_records(Some(vec![index as u8; 50_000].into()))
        };
        // The first index is within the message's length and beyond the limit, the second one beyond both.
        let topic = FetchableTopicResponse::default().with_partitions([30_000, 7, 900_000].map(partition).to_vec());
        for version in 4..=17 {
            let mut sent = FetchResponse::default().with_responses(vec![topic.clone()]);
            if version >= 12 {
                sent = sent.with_unknown_tagged_field(10_000, vec![1; 40_000].into());
            }
            let bytes = encoded(&sent, version);
            let read: FetchResponse = decode_within(version, bytes.clone(), LIMITS).expect("valid");
            assert!(read == sent, "version {version}");
            let records = read.responses[0].partitions[1].records.as_ref().expect("records");
            assert!(bytes.as_ptr_range().contains(&records.as_ptr()));
        }
    }

    #[test]
    fn decode_within_limits_refuses_long_arrays_and_many_short_ones() {
        let metadata = |partitions, replicas| {
            let partition = MetadataResponsePartition::default().with_replica_nodes(vec![0.into(); replicas]);
            let topic = MetadataResponseTopic::default().with_partitions(vec![partition; partitions]);
            MetadataResponse::default().with_topics(vec![topic])
        };
        for version in [4, 12] {
            let decoded = |message| decode_within::<MetadataResponse>(version, encoded(&message, version), LIMITS);
            assert!(decoded(metadata(1, LIMITS.elements)).is_ok());
            assert!(decoded(metadata(1, LIMITS.elements + 1)).is_err());
            assert!(matches!(decoded(metadata(6, LIMITS.elements)), Err(DecodeError::TooManyElements)));
        }
    }

    /// Random messages, many of them valid for a while, with lengths that may be anything.
    #[test]
    fn decode_any_bytes_returns() {
        let mut random = lockgate_seed::rng(7);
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
            for version in [4, 12] {
                let limited = decode_within(version, bytes.clone(), DecodeLimits { elements: 2, fields: 50 });
                if let Ok::<FetchResponse, _>(message) = limited {
                    assert_eq!(decode::<FetchResponse>(version, bytes.clone()).ok(), Some(message));
                }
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
