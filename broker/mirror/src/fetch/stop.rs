//! A *stop* is the point in time up to which a mirror copies. This module finds the offset at which it ends a partition, and the
//! transactions that it leaves out.
//!
//! A transaction is *in time* if its commit marker is not later than the stop, regardless of its records' timestamps. So the fetch
//! of a partition looks ahead for the marker before it copies a transaction's batch.

use std::collections::HashMap;
use std::ops::ControlFlow;

use lockgate_log::header::HEADER_LEN;
use lockgate_log::records::{self, RecordError};
use lockgate_log::store::Offset;

use super::batches::{BatchKind, SourceBatch};

#[derive(Clone, Copy)]
pub(super) struct Stop {
    pub(super) at_ms: i64,
    /// An offset at which the partition ends, in place of its first record after `at_ms`.
    pub(super) offset: Option<Offset>,
}

impl Stop {
    /// The offset before which the partition ends, if this batch shows it. Offsets below `from` are copied already.
    pub(super) fn in_batch(self, batch: &SourceBatch<'_>, from: Offset) -> Result<Option<Offset>, RecordError> {
        let offsets = batch.offsets();
        if let Some(offset) = self.offset {
            return Ok(if offset <= offsets.end { Some(offset.max(from)) } else { None });
        }
        if batch.header.max_timestamp <= self.at_ms || offsets.end <= from {
            return Ok(None);
        }

        let mut found = None;
        if batch.kind == BatchKind::Control {
            found = Some(offsets.start);
        } else if batch.kind == BatchKind::Records && !batch.header.attributes.transactional() {
            each_record(batch, |offset, timestamp| {
                if found.is_none() && offset >= from && timestamp > self.at_ms {
                    found = Some(offset);
                }
            })?;
        }

        match found {
            Some(offset) if !offsets.contains(&offset) => Err(RecordError::Malformed),
            _ => Ok(found),
        }
    }
}

/// Calls `visit` with the offset and the timestamp of each record.
pub(super) fn each_record(batch: &SourceBatch<'_>, mut visit: impl FnMut(Offset, i64)) -> Result<(), RecordError> {
    let header = &batch.header;
    let codec = header.attributes.codec().ok_or(RecordError::UnknownCodec)?;
    let walked = records::walk(codec, &batch.bytes[HEADER_LEN..], header.count, |record| {
        visit(header.offset(record.offset_delta), header.timestamp(record.timestamp_delta));
        ControlFlow::Continue(())
    });
    walked.map(drop)
}

/// The markers of a partition, as far as they were fetched.
#[derive(Default)]
pub(super) struct Markers {
    producers: HashMap<i64, ProducerMarkers>,
    /// All markers below this offset are known.
    pub(super) known_until: Offset,
    /// Producer and offset of the batch whose marker is looked for.
    pub(super) awaited: Option<(i64, Offset)>,
}

#[derive(Default)]
struct ProducerMarkers {
    /// The offset of the producer's last marker up to the stop.
    last_in_time: Offset,
    /// Whether the producer has a marker after the stop.
    has_later: bool,
}

impl Markers {
    pub(super) fn add(&mut self, batch: &SourceBatch<'_>, stop: Stop) {
        self.known_until = self.known_until.max(batch.offsets().end);
        if batch.kind == BatchKind::Control {
            let markers = self.producers.entry(batch.header.producer_id).or_default();
            markers.has_later |= batch.header.max_timestamp > stop.at_ms;
            if !markers.has_later {
                markers.last_in_time = markers.last_in_time.max(batch.header.base_offset);
            }
        }
    }

    /// Whether the transaction of the producer's batch at this offset is in time. `None` until its marker has been fetched.
    pub(super) fn is_in_time(&self, (producer, offset): (i64, Offset), high_watermark: Offset) -> Option<bool> {
        match self.producers.get(&producer) {
            Some(markers) if markers.last_in_time > offset => Some(true),
            Some(markers) if markers.has_later => Some(false),
            // Some services do not show their markers. A transaction without one up to the high watermark counts as in time.
            _ if self.known_until >= high_watermark => Some(true),
            _ => None,
        }
    }
}
