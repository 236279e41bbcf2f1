//! Splits the records of a fetch response into batches, and finds those that a consumer with `read_committed` sees.
//!
//! A response lists the producer and the first offset of each aborted transaction. From that offset up to the producer's abort
//! marker, the producer's transactional batches are aborted.
//!
//! For example, a response lists that producer A has aborted a transaction that begins at offset 10:
//!
//! | offsets | batch                | kind      | aborting afterwards |
//! | ------- | -------------------- | --------- | ------------------- |
//! | 10-11   | A's transaction      | `Aborted` | A                   |
//! | 12-14   | B's transaction      | `Records` | A                   |
//! | 15      | A's abort marker     | `Control` |                     |
//! | 16-17   | A's next transaction | `Records` |                     |

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::ops::Range;

use kafka_protocol::messages::fetch_response::PartitionData;
use lockgate_log::header::{BatchHeader, BatchHeaderError, HEADER_LEN, RecordBatches, crc_of};
use lockgate_log::records;
use lockgate_log::store::Offset;
use thiserror::Error;

use super::old_format::{convert, is_old_format, split_message};

const ABORT_MARKER_TYPE: [u8; 2] = [0, 0];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum BatchError {
    #[error(transparent)]
    Header(BatchHeaderError),
    #[error("a message in the format of Kafka before 0.11 is damaged")]
    OldFormat,
    #[error("a batch has offsets that are invalid or not ascending")]
    Offsets,
    #[error("a batch lies above the source's last stable offset")]
    Unstable,
    #[error("a batch has a wrong CRC")]
    Crc,
    #[error("a transaction marker cannot be read")]
    Marker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchKind {
    /// Committed records, or records without a transaction.
    Records,
    /// Compaction has removed all of its records.
    Empty,
    /// Records of an aborted transaction.
    Aborted,
    Control,
}

#[derive(Clone, Debug)]
pub struct SourceBatch<'a> {
    pub kind: BatchKind,
    pub header: BatchHeader,
    pub bytes: Cow<'a, [u8]>,
}

impl SourceBatch<'_> {
    pub fn offsets(&self) -> Range<Offset> {
        self.header.base_offset..self.header.last_offset() + 1
    }
}

/// The whole batches of one partition in a response, in ascending order. The first ones may end before the
/// fetch offset. An error is the last item.
pub struct SourceBatches<'a> {
    rest: &'a [u8],
    /// The offsets from the fetch offset to the last stable offset.
    wanted: Range<Offset>,
    /// The offset after the last batch that was returned.
    previous_end: Offset,
    /// The aborted transactions that have not begun yet, in descending order, so that the next one can be popped.
    upcoming_aborts: Vec<AbortedTransaction>,
    aborting_producers: HashSet<i64>,
}

struct AbortedTransaction {
    first_offset: Offset,
    producer_id: i64,
}

impl<'a> SourceBatches<'a> {
    /// `aborted` has the producer and the first offset of each aborted transaction that the response lists.
    pub fn new(records: &'a [u8], aborted: impl IntoIterator<Item = (i64, Offset)>, wanted: Range<Offset>) -> Self {
        let mut upcoming_aborts: Vec<_> = aborted
            .into_iter()
            .map(|(producer_id, first_offset)| AbortedTransaction { first_offset, producer_id })
            .collect();
        upcoming_aborts
            .sort_unstable_by_key(|transaction| Reverse((transaction.first_offset, transaction.producer_id)));
        Self { rest: records, wanted, previous_end: 0, upcoming_aborts, aborting_producers: HashSet::new() }
    }

    pub(super) fn of_response(data: &'a PartitionData, wanted: Range<Offset>) -> Self {
        let records = data.records.as_deref().unwrap_or_default();
        let aborted = data.aborted_transactions.iter().flatten().map(|it| (it.producer_id.0, it.first_offset));
        Self::new(records, aborted, wanted)
    }

    /// Parses and checks the next batch. Returns `None` if no whole batch below the last stable offset is left.
    fn take(&mut self) -> Result<Option<SourceBatch<'a>>, BatchError> {
        let Some(FirstBatch { header, bytes, rest }) = split_first_batch(self.rest)? else { return Ok(None) };

        if header.base_offset < self.previous_end || header.last_offset_delta < 0 {
            return Err(BatchError::Offsets);
        }

        let is_unstable = header.last_offset() >= self.wanted.end;
        if is_unstable {
            return if self.expects_unstable_batch() { Ok(None) } else { Err(BatchError::Unstable) };
        }

        self.begin_aborted_transactions(header.last_offset());
        let kind = self.classify(&header, &bytes)?;
        // The local log checks the CRC of the batches that are appended. The skipped ones are checked here.
        if kind != BatchKind::Records && crc_of(&bytes) != header.crc {
            return Err(BatchError::Crc);
        }

        self.previous_end = header.last_offset() + 1;
        self.rest = rest;
        Ok(Some(SourceBatch { kind, header, bytes }))
    }

    /// A batch beyond the last stable offset is normal after some wanted ones: Kafka reads that offset before the records,
    /// and the next fetch gets the batch again. If it comes in place of the wanted ones, its base offset may be damaged,
    /// which no CRC would show.
    fn expects_unstable_batch(&self) -> bool {
        let has_returned_wanted_batch = self.previous_end > self.wanted.start;
        has_returned_wanted_batch || self.wanted.is_empty()
    }

    fn begin_aborted_transactions(&mut self, offset: Offset) {
        while let Some(transaction) = self.upcoming_aborts.pop_if(|next| next.first_offset <= offset) {
            self.aborting_producers.insert(transaction.producer_id);
        }
    }

    /// Returns the kind of the next batch. An abort marker also removes its producer from `aborting_producers`.
    fn classify(&mut self, header: &BatchHeader, bytes: &[u8]) -> Result<BatchKind, BatchError> {
        let is_aborting = header.attributes.transactional() && self.aborting_producers.contains(&header.producer_id);
        if header.attributes.control() {
            if is_aborting && is_abort_marker(header, bytes)? {
                self.aborting_producers.remove(&header.producer_id);
            }
            return Ok(BatchKind::Control);
        }

        if header.count == 0 {
            Ok(BatchKind::Empty)
        } else if is_aborting {
            Ok(BatchKind::Aborted)
        } else {
            Ok(BatchKind::Records)
        }
    }
}

impl<'a> Iterator for SourceBatches<'a> {
    type Item = Result<SourceBatch<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let item = self.take().transpose();
        let has_ended = matches!(item, None | Some(Err(_)));
        if has_ended {
            self.rest = &[];
        }
        item
    }
}

struct FirstBatch<'a> {
    header: BatchHeader,
    bytes: Cow<'a, [u8]>,
    rest: &'a [u8],
}

/// Splits off the first batch, and converts it if it has a format of Kafka before 0.11. Returns `None` if it is incomplete,
/// which is normal: Kafka cuts a response at the size limit, even within a batch.
fn split_first_batch(bytes: &[u8]) -> Result<Option<FirstBatch<'_>>, BatchError> {
    if is_old_format(bytes) {
        let Some((message, rest)) = split_message(bytes) else { return Ok(None) };
        let (header, batch) = convert(message).ok_or(BatchError::OldFormat)?;
        return Ok(Some(FirstBatch { header, bytes: Cow::Owned(batch), rest }));
    }

    let Some(parse_result) = RecordBatches::new(bytes).next() else { return Ok(None) };
    match parse_result {
        Ok((header, batch)) => {
            Ok(Some(FirstBatch { header, bytes: Cow::Borrowed(batch), rest: &bytes[batch.len()..] }))
        }
        Err(BatchHeaderError::Short(_)) => Ok(None),
        Err(error) => Err(BatchError::Header(error)),
    }
}

fn is_abort_marker(header: &BatchHeader, bytes: &[u8]) -> Result<bool, BatchError> {
    let Some(record) = records::views(&bytes[HEADER_LEN..], header.count).next() else { return Ok(false) };
    let record = record.map_err(|_| BatchError::Marker)?;
    // A marker's key has two bytes of version, and then two bytes of type.
    let kind = record.key.and_then(|key| key.get(2..4)).ok_or(BatchError::Marker)?;
    Ok(kind == ABORT_MARKER_TYPE)
}
