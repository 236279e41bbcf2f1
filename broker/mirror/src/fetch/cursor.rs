//! Where a partition is in its source's log, and how the records of a response get into the local log.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use lockgate_log::header::{HEADER_LEN, crc_of};
use lockgate_log::records::{self, RecordError};
use lockgate_log::store::Offset;
use lockgate_log::{LogAppendInfo, LogError, Partition};

use super::batches::{BatchError, BatchKind, SourceBatch, SourceBatches};
use super::context::MirrorContext;
use super::last_record::LastRecord;
use super::replica::{Failure, Replica};
use super::session::FetchPosition;

/// Appends are synchronous, so the tasks of clients get a turn after this time.
const TIME_SLICE: Duration = Duration::from_millis(1);

/// A partition that is being fetched from one leader of the source. Any failure ends it.
pub(super) struct Cursor {
    pub(super) replica: Replica,
    pub(super) log: Arc<Partition>,
    pub(super) leader_epoch: Option<i32>,
    /// The next offset to fetch. It begins at the last local record, and is below `end` until that was compared.
    pub(super) position: Offset,
    /// The local log end. Each append names it, so records that the log has lost never become a gap.
    pub(super) end: Offset,
    /// The local log end when this cursor began.
    pub(super) first_end: Offset,
    pub(super) last_record: Option<LastRecord>,
    pub(super) source: SourceBounds,
    pub(super) has_response: bool,
    /// The offset of the first record after `stop_at_ms`, or the end of a source without one.
    pub(super) stop_offset: Option<Offset>,
    /// The position at the last periodic check, and the number of checks since it has changed.
    pub(super) stalled: (Offset, u32),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SourceBounds {
    pub(super) log_start: Offset,
    pub(super) last_stable: Offset,
    pub(super) high_watermark: Offset,
}

/// The appends of one response.
pub(super) struct Appends {
    /// Their flush is requested when they are awaited or dropped, so they share one.
    pub(super) unflushed: Vec<LogAppendInfo>,
    running_since: Instant,
}

impl Appends {
    pub(super) fn new() -> Self {
        Self { unflushed: Vec::new(), running_since: Instant::now() }
    }

    async fn share_thread(&mut self) {
        if self.running_since.elapsed() >= TIME_SLICE {
            tokio::task::yield_now().await;
            self.running_since = Instant::now();
        }
    }
}

impl SourceBounds {
    pub(super) fn of(data: &PartitionData) -> Self {
        // Services without transactions report no last stable offset.
        let last_stable = if data.last_stable_offset < 0 { data.high_watermark } else { data.last_stable_offset };
        Self {
            log_start: data.log_start_offset,
            last_stable: last_stable.min(data.high_watermark),
            high_watermark: data.high_watermark,
        }
    }
}

impl Cursor {
    pub(super) fn fetch_position(&self) -> FetchPosition {
        FetchPosition { topic_id: self.replica.source_id, leader_epoch: self.leader_epoch, offset: self.position }
    }

    pub(super) fn is_verified(&self) -> bool {
        self.position >= self.end
    }

    /// Copies what a response has for this partition.
    pub(super) async fn copy(
        &mut self,
        mirror: &MirrorContext,
        data: &PartitionData,
        appended: &mut Appends,
    ) -> Result<(), Failure> {
        if let Some(error) = ResponseError::try_from_code(data.error_code) {
            return Err(self.replica.refused(error));
        }
        (self.source, self.has_response) = (SourceBounds::of(data), true);
        if self.source.high_watermark < self.end {
            return Err(Failure::Shorter { source_end: self.source.high_watermark, end: self.end });
        }
        if self.source.log_start > self.position {
            return Err(Failure::Deleted(self.source.log_start));
        }
        let records = data.records.as_deref().unwrap_or_default();
        let aborted = data.aborted_transactions.iter().flatten().map(|it| (it.producer_id.0, it.first_offset));
        let batches = SourceBatches::new(records, aborted, self.position..self.source.last_stable);
        for batch in batches {
            let batch = batch.map_err(|error| Failure::Batch(self.position, error))?;
            appended.share_thread().await;
            if batch.offsets().end <= self.position {
                continue;
            }
            self.compare(mirror, &batch)?;
            let mut until = batch.offsets().end;
            if batch.kind == BatchKind::Records && until > self.end {
                if let Some(stop_at_ms) = mirror.stop_at_ms {
                    let later = first_record_after(&batch, self.end, stop_at_ms);
                    self.stop_offset = later.map_err(|error| Failure::Records(self.position, error))?;
                    until = self.stop_offset.unwrap_or(until);
                }
                self.write(self.log.append_mirrored(self.end, &batch.bytes, until), appended)?;
            }
            self.position = until;
            if self.is_verified() {
                self.replica.last_epoch =
                    (batch.header.leader_epoch >= 0).then_some((batch.header.leader_epoch, until));
            }
            if self.stop_offset.is_some() {
                break;
            }
        }
        self.skip_to(self.position, appended)
    }

    /// Moves on to an offset below which the source has no further committed record.
    pub(super) fn skip_to(&mut self, offset: Offset, appended: &mut Appends) -> Result<(), Failure> {
        self.position = offset;
        if offset > self.end { self.write(self.log.advance_to(self.end, offset), appended) } else { Ok(()) }
    }

    /// Ends the partition if the source had nothing more at a time after `stop_at_ms`.
    pub(super) fn stop_if_complete(&mut self, mirror: &MirrorContext, requested_ms: i64) {
        if mirror.stop_at_ms.is_some_and(|stop| stop < requested_ms) && self.position >= self.source.high_watermark {
            self.stop_offset.get_or_insert(self.end);
        }
    }

    fn compare(&self, mirror: &MirrorContext, batch: &SourceBatch<'_>) -> Result<(), Failure> {
        let Some(last) = self.last_record.filter(|_| !self.is_verified()) else { return Ok(()) };
        // Damage on the way must not stop the topic.
        if crc_of(&batch.bytes) != batch.header.crc {
            return Err(Failure::Batch(self.position, BatchError::Crc));
        }
        match last.difference(batch, self.position..self.end, || mirror.is_compacted(self.replica.topic.id)) {
            Ok(None) => Ok(()),
            Ok(Some(offset)) => Err(self.replica.truncated(&format!("offset {offset} differs from the mirrored one"))),
            Err(error) => Err(Failure::Records(self.position, error)),
        }
    }

    fn write(
        &mut self,
        written: Result<Option<LogAppendInfo>, LogError>,
        appended: &mut Appends,
    ) -> Result<(), Failure> {
        let written = written.map_err(|error| match error {
            LogError::Refused { message, .. } => Failure::Refused(message),
            error => Failure::Log(error),
        })?;
        if let Some(written) = written {
            self.end = written.last_offset + 1;
            appended.unflushed.push(written);
        }
        Ok(())
    }
}

/// The first record from `from` on with a later timestamp.
fn first_record_after(batch: &SourceBatch<'_>, from: Offset, timestamp: i64) -> Result<Option<Offset>, RecordError> {
    let header = &batch.header;
    if header.max_timestamp <= timestamp {
        return Ok(None);
    }
    let (codec, mut found) = (header.attributes.codec().ok_or(RecordError::UnknownCodec)?, None);
    records::walk(codec, &batch.bytes[HEADER_LEN..], header.count, |record| {
        let offset = header.offset(record.offset_delta);
        if offset < from || header.timestamp(record.timestamp_delta) <= timestamp {
            return ControlFlow::Continue(());
        }
        found = Some(offset);
        ControlFlow::Break(())
    })?;
    if found.is_none_or(|offset| batch.offsets().contains(&offset)) { Ok(found) } else { Err(RecordError::Malformed) }
}
