//! Turns a message of Kafka before 0.11 (formats 0 and 1) into a batch. Kafka keeps such messages as they were written,
//! so old compacted topics still have them.
//!
//! ```text
//! offset: i64 | length: i32 | crc: u32 | format: u8 | attributes: u8 | timestamp: i64 (format 1 only) | key | value
//! ```
//!
//! A compressed message is a wrapper: the value of this *outer* message is a compressed sequence of *inner* messages.

use std::borrow::Cow;

use bytes::Buf;
use lockgate_common::tasks::off_worker_if;
use lockgate_log::codec::{self, Codec};
use lockgate_log::header::{Attributes, BatchHeader, NO_TIMESTAMP};
use lockgate_log::records::{self, RecordView};
use lockgate_log::store::Offset;
use twox_hash::XxHash32;

/// Position of a message's length, after its offset.
const LENGTH_AT: usize = 8;
/// Size of the offset and the length, which the length does not count.
const PREFIX_BYTES: usize = 12;
/// A converted batch's length has to fit into 32 bits.
const BODY_BYTES: usize = 1 << 30;
/// Position of the format's version, in messages and in batches.
const MAGIC_AT: usize = 16;
/// Position of the two bytes of flags in an lz4 frame's header, after the magic number.
const LZ4_FLAGS_AT: usize = 4;
/// Position of the checksum of an lz4 frame's header, after the flags.
const LZ4_CHECKSUM_AT: usize = 6;
/// The encoded headers of a record that has none: a count of 0.
const NO_HEADERS: &[u8] = &[0];

struct Message<'a> {
    offset: Offset,
    format: u8,
    attributes: Attributes,
    timestamp: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

pub(super) fn is_old_format(bytes: &[u8]) -> bool {
    matches!(bytes.get(MAGIC_AT), Some(0 | 1))
}

/// The first message and the rest. `None` if it is not complete.
pub(super) fn split_message(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = u32::from_be_bytes(*bytes.get(LENGTH_AT..)?.first_chunk()?);
    bytes.split_at_checked(length as usize + PREFIX_BYTES)
}

/// The batch with the same records and codec as one whole message. `None` if the message is damaged.
pub(super) fn convert(message: &[u8]) -> Option<(BatchHeader, Vec<u8>)> {
    let outer = Message::parse(message)?;
    // The old formats do not allow zstd.
    let codec = outer.attributes.codec().filter(|codec| *codec != Codec::Zstd)?;
    off_worker_if(codec != Codec::None, || convert_parsed(message, &outer, codec))
}

fn convert_parsed(message: &[u8], outer: &Message<'_>, codec: Codec) -> Option<(BatchHeader, Vec<u8>)> {
    // An uncompressed message is treated as its own single inner message.
    let inner_messages =
        if codec == Codec::None { Cow::Borrowed(message) } else { Cow::Owned(outer.decompress(codec)?) };
    let (mut header, encoded_records) = encode_records(outer, &inner_messages)?;

    // The outer offset is that of the last inner message. Format 1 has relative inner offsets, so only this gives the real base.
    header.base_offset = outer.offset.checked_sub(header.last_offset_delta.into())?;
    header.attributes = Attributes::new(codec, outer.attributes.log_append_time());
    let body = codec::compress(codec, &encoded_records).ok().filter(|body| body.len() < BODY_BYTES)?;
    header.seal(&body);
    Some((header, [&header.encode()[..], &body].concat()))
}

/// Encodes the inner messages as uncompressed records, with a header that has their count, offsets and timestamps.
/// Returns `None` if there is no message, if one is damaged or compressed, or if their offsets do not ascend.
fn encode_records(outer: &Message<'_>, inner_messages: &[u8]) -> Option<(BatchHeader, Vec<u8>)> {
    let mut rest = inner_messages;
    let mut encoded_records = Vec::new();
    // The header starts as that of an empty batch, and is updated with each record.
    let (mut header, _) = records::build_batch(&[]);
    while !rest.is_empty() {
        let (bytes, after) = split_message(rest)?;
        let message = Message::parse(bytes).filter(|message| message.attributes.codec() == Some(Codec::None))?;
        let timestamp = if outer.attributes.log_append_time() { outer.timestamp } else { message.timestamp };
        let is_first = header.count == 0;
        if is_first {
            header.base_offset = message.offset;
            header.base_timestamp = timestamp;
            header.max_timestamp = timestamp;
        }

        let offset_delta = i32::try_from(message.offset.checked_sub(header.base_offset)?).ok()?;
        let is_ascending = is_first || offset_delta > header.last_offset_delta;
        if !is_ascending {
            return None;
        }

        let timestamp_delta = timestamp.checked_sub(header.base_timestamp)?;
        let Message { key, value, .. } = message;
        records::encode(
            &mut encoded_records,
            &RecordView { timestamp_delta, offset_delta, key, value, headers: NO_HEADERS },
        );

        header.last_offset_delta = offset_delta;
        header.max_timestamp = header.max_timestamp.max(timestamp);
        header.count += 1;
        rest = after;
    }

    if header.count <= 0 {
        return None;
    }
    Some((header, encoded_records))
}

impl<'a> Message<'a> {
    fn parse(mut bytes: &'a [u8]) -> Option<Self> {
        let offset = bytes.try_get_i64().ok()?;
        let _length = bytes.try_get_i32().ok()?;
        let crc = bytes.try_get_u32().ok()?;
        let mut actual_crc = flate2::Crc::new();
        actual_crc.update(bytes);
        if actual_crc.sum() != crc {
            return None;
        }

        let format = bytes.try_get_u8().ok().filter(|format| *format <= 1)?;
        // Codec and timestamp type have the same bits as in a batch.
        let attributes = Attributes(bytes.try_get_u8().ok()?.into());
        let timestamp = if format == 0 { NO_TIMESTAMP } else { bytes.try_get_i64().ok()? };
        let key = take_nullable(&mut bytes).ok()?;
        let value = take_nullable(&mut bytes).ok()?;
        bytes.is_empty().then_some(Self { offset, format, attributes, timestamp, key, value })
    }

    fn decompress(&self, codec: Codec) -> Option<Vec<u8>> {
        let mut value = Cow::Borrowed(self.value?);
        // With format 0, Kafka computes the lz4 header's checksum wrongly (KIP-57), so it is replaced.
        // That hides no damage, because the message's CRC covers the same bytes.
        if codec == Codec::Lz4 && self.format == 0 && value.len() > LZ4_CHECKSUM_AT {
            // The correct checksum is the second byte of the hash of the two bytes of flags.
            let checksum = XxHash32::oneshot(0, &value[LZ4_FLAGS_AT..LZ4_CHECKSUM_AT]) >> 8;
            value.to_mut()[LZ4_CHECKSUM_AT] = checksum as u8;
        }

        let mut inner = Vec::new();
        codec::decompress(codec, &value, &mut inner).ok()?;
        Some(inner)
    }
}

struct TruncatedField;

/// Takes a length and that many bytes. Returns `None` for null, which has a negative length.
fn take_nullable<'a>(bytes: &mut &'a [u8]) -> Result<Option<&'a [u8]>, TruncatedField> {
    let length = bytes.try_get_i32().map_err(|_| TruncatedField)?;
    let Ok(length) = usize::try_from(length) else { return Ok(None) };
    let field = bytes.split_off(..length).ok_or(TruncatedField)?;
    Ok(Some(field))
}
