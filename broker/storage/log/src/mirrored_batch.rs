//! Turns a batch of another cluster into the one that is stored here: a pure function of its bytes and the wanted offsets.
//!
//! Unlike a client's batch, it may have been compacted. So it may have fewer records than offsets, or no records. Its base
//! timestamp may also be a delete horizon.
//!
//! A batch is *cut* if only some of its offsets are wanted.

use std::borrow::Cow;
use std::ops::Range;

use kafka_protocol::ResponseError;
use thiserror::Error;

use super::codec::{self, Codec};
use super::header::{BatchHeader, BatchHeaderError, HEADER_LEN, NO_PRODUCER, NO_TIMESTAMP, crc_of};
use super::records::{self, RecordError, RecordView};
use super::{LogError, refusal};
use crate::limits::MAX_MIRRORED_OFFSET;
use crate::store::Offset;

/// What a batch of the source adds to the log.
#[derive(Debug)]
pub struct MirroredBatch<'a> {
    /// The log end after it.
    pub end: Offset,
    /// The batch to store: its header, whose leader epoch is still to be set, and its encoded records.
    /// `None` if the source's batch has no wanted record.
    pub stored: Option<(BatchHeader, Cow<'a, [u8]>)>,
}

/// Why a batch of the source is not stored.
#[derive(Debug, Error)]
pub enum MirroredBatchError {
    #[error("it has message format {0}, from before Kafka 0.11; only format 2 can be mirrored")]
    OldFormat(i8),
    #[error("its header declares {declared} bytes, but it has {len}")]
    Length { declared: usize, len: usize },
    #[error("CRC-32C mismatch")]
    Crc,
    #[error("its offsets are not within 0..{MAX_MIRRORED_OFFSET}")]
    Offsets,
    #[error("it cannot have {0} records")]
    Count(i32),
    #[error("its delete horizon {0} is negative")]
    DeleteHorizon(i64),
    #[error(transparent)]
    Header(#[from] BatchHeaderError),
    #[error(transparent)]
    Records(#[from] RecordError),
}

impl MirroredBatchError {
    /// Converts this to the log's error, whose message names the offset at which the batch was to be appended.
    pub(super) fn at(self, offset: Offset) -> LogError {
        refusal(ResponseError::InvalidRecord, format_args!("the source's batch at offset {offset} is refused: {self}"))
    }
}

/// Checks exactly one batch, keeps its records within `wanted_offsets`, and removes its producer and transaction.
///
/// Compressed records are checked only if the batch is cut, or if the topic `is_compacted`, where one unreadable batch would stop
/// compaction for good. Elsewhere such a batch only fails the requests that read it, so the decompression is saved.
pub fn prepare(
    batch: &[u8],
    wanted_offsets: Range<Offset>,
    is_compacted: bool,
) -> Result<MirroredBatch<'_>, MirroredBatchError> {
    let source_header = parse(batch)?;
    let source_offsets = source_header.base_offset..source_header.last_offset() + 1;
    let kept_offsets = source_offsets.start.max(wanted_offsets.start)..source_offsets.end.min(wanted_offsets.end);
    if source_header.attributes.control() || source_header.count == 0 || kept_offsets.is_empty() {
        return Ok(MirroredBatch { end: kept_offsets.end, stored: None });
    }

    let codec = source_header.attributes.codec().ok_or(RecordError::UnknownCodec)?;
    let is_cut = kept_offsets != source_offsets;
    let is_cheap_to_check = codec == Codec::None;
    if is_cheap_to_check || is_compacted || is_cut {
        check_records(&source_header, codec, &batch[HEADER_LEN..])?;
    }

    let uncut_header = without_producer(source_header);
    let (mut header, records) = if is_cut {
        let (cut_header, cut_records) = cut(&uncut_header, codec, batch, &kept_offsets)?;
        (cut_header, Cow::Owned(cut_records))
    } else {
        (uncut_header, Cow::Borrowed(&batch[HEADER_LEN..]))
    };

    // A batch that has changed needs a new length and CRC.
    if header != source_header {
        header.seal(&records);
    }

    let stored = if header.count > 0 { Some((header, records)) } else { None };
    Ok(MirroredBatch { end: kept_offsets.end, stored })
}

fn without_producer(source_header: BatchHeader) -> BatchHeader {
    BatchHeader {
        attributes: source_header.attributes.without_transaction(),
        producer_id: NO_PRODUCER,
        producer_epoch: -1,
        base_sequence: -1,
        ..source_header
    }
}

/// Whether [`prepare`] would decompress this batch.
pub(super) fn needs_decompression(batch: &[u8], wanted_offsets: &Range<Offset>, is_compacted: bool) -> bool {
    BatchHeader::parse(batch).is_ok_and(|header| {
        let is_cut = header.base_offset < wanted_offsets.start || header.last_offset() >= wanted_offsets.end;
        header.attributes.codec() != Some(Codec::None) && (is_compacted || is_cut)
    })
}

/// Parses the header of exactly one batch, and checks its length, CRC, offsets and record count.
fn parse(batch: &[u8]) -> Result<BatchHeader, MirroredBatchError> {
    let header = BatchHeader::parse(batch).map_err(|error| match error {
        BatchHeaderError::Magic(magic @ (0 | 1)) => MirroredBatchError::OldFormat(magic),
        other => other.into(),
    })?;

    if header.total_len() != batch.len() {
        return Err(MirroredBatchError::Length { declared: header.total_len(), len: batch.len() });
    }
    if crc_of(batch) != header.crc {
        return Err(MirroredBatchError::Crc);
    }

    if header.base_offset < 0 || header.last_offset_delta < 0 || header.last_offset() >= MAX_MIRRORED_OFFSET {
        return Err(MirroredBatchError::Offsets);
    }
    let has_more_records_than_offsets = i64::from(header.count) > i64::from(header.last_offset_delta) + 1;
    let lacks_record_bytes = header.count > 0 && batch.len() == HEADER_LEN;
    if header.count < 0 || has_more_records_than_offsets || lacks_record_bytes {
        return Err(MirroredBatchError::Count(header.count));
    }
    // If compaction emptied a batch with a negative delete horizon, it would be mistaken for a wide gap (see `gap_batch`).
    if header.count > 0 && header.attributes.delete_horizon() && header.base_timestamp < 0 {
        return Err(MirroredBatchError::DeleteHorizon(header.base_timestamp));
    }
    Ok(header)
}

/// Checks that the records can be read, and that their offsets ascend within those of the batch.
fn check_records(header: &BatchHeader, codec: Codec, records: &[u8]) -> Result<(), RecordError> {
    let mut previous_delta = -1;
    records::try_walk(codec, records, header.count, usize::MAX, |record| {
        if record.offset_delta <= previous_delta || record.offset_delta > header.last_offset_delta {
            return Err(RecordError::OffsetDelta(record.offset_delta));
        }
        previous_delta = record.offset_delta;
        Ok(())
    })
}

/// Returns the header narrowed to `offsets`, and the records within them, compressed with `codec`.
fn cut(
    header: &BatchHeader,
    codec: Codec,
    batch: &[u8],
    offsets: &Range<Offset>,
) -> Result<(BatchHeader, Vec<u8>), RecordError> {
    let mut buffer = Vec::new();
    let uncompressed = records::plain(header, batch, &mut buffer)?;

    let mut kept_records = Vec::new();
    let mut count = 0;
    let mut max_timestamp = NO_TIMESTAMP;
    for record in records::views(uncompressed, header.count) {
        let record = record?;
        let offset = header.offset(record.offset_delta);
        if offsets.contains(&offset) {
            records::encode(&mut kept_records, &RecordView { offset_delta: (offset - offsets.start) as i32, ..record });
            count += 1;
            max_timestamp = max_timestamp.max(header.timestamp(record.timestamp_delta));
        }
    }

    let last_offset_delta = (offsets.end - 1 - offsets.start) as i32;
    let cut_header = BatchHeader { base_offset: offsets.start, last_offset_delta, count, max_timestamp, ..*header };
    Ok((cut_header, codec::compress(codec, &kept_records)?))
}

/// Builds the empty batch that stands for `offsets`, of which there is at least one. Consumers continue after it.
/// Because every offset is in some batch, stores can tell a gap from lost data.
///
/// A batch has at most 2^31 offsets. The batch for a wider gap has only the last offset, and counts the others as
/// [skipped](BatchHeader::skipped_offsets).
pub(crate) fn gap_batch(offsets: Range<Offset>) -> BatchHeader {
    let (mut header, _no_records) = records::build_batch(&[]);
    let last_offset = offsets.end - 1;
    match i32::try_from(last_offset - offsets.start) {
        Ok(delta) => {
            header.base_offset = offsets.start;
            header.last_offset_delta = delta;
        }
        Err(_) => {
            header.base_offset = last_offset;
            header.last_offset_delta = 0;
            // The number of skipped offsets is stored as a negative delete horizon.
            header.attributes = header.attributes.with_delete_horizon();
            let skipped_count = last_offset - offsets.start;
            header.base_timestamp = -skipped_count;
        }
    }

    header.seal(&[]);
    header
}
