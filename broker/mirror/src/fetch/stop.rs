//! Finds the offset at which a [`Stop`] ends a partition, and the transactions that it leaves out.
//!
//! A transaction is *in time* if its commit marker is not later than the stop, regardless of its records' timestamps. So the fetch
//! of a partition looks ahead for the marker before it copies a transaction's batch.
//!
//! For example, with a stop at 12:00:
//!
//! | offset | batch                          | timestamp | result                                 |
//! | ------ | ------------------------------ | --------- | -------------------------------------- |
//! | 10     | producer A's transaction       | 11:57     | copied: its marker at 12 is in time    |
//! | 11     | producer B's transaction       | 11:58     | left out: its marker at 14 is too late |
//! | 12     | A's commit marker              | 11:59     | A's `last_in_time` becomes 12          |
//! | 13     | a record without a transaction | 11:59     | copied                                 |
//! | 14     | B's commit marker              | 12:01     | the copy ends here                     |

use std::collections::HashMap;
use std::ops::ControlFlow;

use lockgate_common::tasks::off_worker_if;
use lockgate_log::codec::Codec;
use lockgate_log::header::HEADER_LEN;
use lockgate_log::records::{self, RecordError};
use lockgate_log::store::Offset;

use super::batches::{BatchKind, SourceBatch};

/// The point in time up to which a mirror copies.
#[derive(Clone, Copy)]
pub(super) struct Stop {
    pub(super) at_ms: i64,
    /// An offset at which the partition ends, in place of its first record after `at_ms`.
    pub(super) offset: Option<Offset>,
}

impl Stop {
    /// The offset before which the partition's copy ends, or `None` if this batch does not reach the stop.
    /// Offsets below `from` are copied already.
    pub(super) fn in_batch(self, batch: &SourceBatch<'_>, from: Offset) -> Result<Option<Offset>, RecordError> {
        let Some(configured_offset) = self.offset else { return self.in_batch_by_time(batch, from) };
        let is_reached = configured_offset <= batch.offsets().end;
        if is_reached { Ok(Some(configured_offset.max(from))) } else { Ok(None) }
    }

    fn in_batch_by_time(self, batch: &SourceBatch<'_>, from: Offset) -> Result<Option<Offset>, RecordError> {
        let offsets = batch.offsets();
        let is_all_before_stop = batch.header.max_timestamp <= self.at_ms;
        let is_all_copied = offsets.end <= from;
        if is_all_before_stop || is_all_copied {
            return Ok(None);
        }

        let stop_offset = match batch.kind {
            BatchKind::Control => Some(offsets.start),
            // The time of a transaction is that of its marker, so its records never end the copy.
            BatchKind::Records if batch.header.attributes.transactional() => None,
            BatchKind::Records => self.first_record_after_stop(batch, from)?,
            BatchKind::Empty | BatchKind::Aborted => None,
        };

        // A damaged record can claim an offset outside of its batch.
        if stop_offset.is_some_and(|offset| !offsets.contains(&offset)) {
            return Err(RecordError::Malformed);
        }
        Ok(stop_offset)
    }

    /// The offset of the batch's first record, from the offset `from` on, whose timestamp is later than the stop.
    fn first_record_after_stop(self, batch: &SourceBatch<'_>, from: Offset) -> Result<Option<Offset>, RecordError> {
        let mut first_offset = None;
        each_record(batch, |offset, timestamp| {
            if first_offset.is_none() && offset >= from && timestamp > self.at_ms {
                first_offset = Some(offset);
            }
        })?;
        Ok(first_offset)
    }
}

/// Calls `visit` with the offset and the timestamp of each record.
pub(super) fn each_record(batch: &SourceBatch<'_>, mut visit: impl FnMut(Offset, i64)) -> Result<(), RecordError> {
    let header = &batch.header;
    let codec = header.attributes.codec().ok_or(RecordError::UnknownCodec)?;
    off_worker_if(codec != Codec::None, || {
        records::walk(codec, &batch.bytes[HEADER_LEN..], header.count, |record| {
            visit(header.offset(record.offset_delta), header.timestamp(record.timestamp_delta));
            ControlFlow::Continue(())
        })
    })
}

/// Whether a transaction's commit marker is at or before the stop.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum InTime {
    Yes,
    No,
    MarkerNotFetched,
}

/// Identifies a batch of a transaction. The producer's next marker after `base_offset` ends that transaction.
#[derive(Clone, Copy)]
pub(super) struct TransactionalBatch {
    producer_id: i64,
    base_offset: Offset,
}

impl TransactionalBatch {
    pub(super) fn of(batch: &SourceBatch<'_>) -> Self {
        Self { producer_id: batch.header.producer_id, base_offset: batch.header.base_offset }
    }
}

/// The transaction markers of a partition, as far as they were fetched.
#[derive(Default)]
pub(super) struct Markers {
    producers: HashMap<i64, ProducerMarkers>,
    /// All markers below this offset are known.
    pub(super) known_until: Offset,
}

#[derive(Default)]
struct ProducerMarkers {
    /// The offset of the producer's last marker up to the stop.
    last_in_time: Option<Offset>,
    has_marker_after_stop: bool,
}

impl Markers {
    /// Notes that a batch was fetched, and remembers it if it is a marker.
    pub(super) fn add(&mut self, batch: &SourceBatch<'_>, stop: Stop) {
        self.known_until = self.known_until.max(batch.offsets().end);
        if batch.kind != BatchKind::Control {
            return;
        }

        let markers = self.producers.entry(batch.header.producer_id).or_default();
        // After a producer's first marker beyond the stop, none of its markers counts as in time, even with an earlier timestamp.
        if markers.has_marker_after_stop {
            return;
        }

        let offset = batch.header.base_offset;
        if batch.header.max_timestamp > stop.at_ms {
            markers.has_marker_after_stop = true;
        } else if markers.last_in_time.is_none_or(|last_offset| last_offset < offset) {
            markers.last_in_time = Some(offset);
        }
    }

    pub(super) fn is_in_time(&self, batch: TransactionalBatch, high_watermark: Offset) -> InTime {
        if let Some(markers) = self.producers.get(&batch.producer_id) {
            // The batch's own marker is the producer's next one, so it is in time if any marker after the batch is.
            if markers.last_in_time.is_some_and(|marker_offset| marker_offset > batch.base_offset) {
                return InTime::Yes;
            }
            if markers.has_marker_after_stop {
                return InTime::No;
            }
        }

        // Some Kafka-compatible services hide their markers. A transaction without one up to the high watermark counts as in time.
        let has_seen_whole_log = self.known_until >= high_watermark;
        if has_seen_whole_log { InTime::Yes } else { InTime::MarkerNotFetched }
    }
}
