//! Where a partition is in its source's log, and how the records of a response get into the local log.
//!
//! A cursor starts at the last local record, and compares it with the source's. Once it has reached the local end offset, the
//! partition is *verified*, and copying begins. A *hole* is a range of offsets without records at the source. If the mirror has a
//! [`Stop`], a transaction is *in time* if its commit marker is not later than the stop.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use lockgate_log::header::crc_of;
use lockgate_log::store::Offset;
use lockgate_log::{LogAppendInfo, LogError, Partition};

use super::batches::{BatchError, BatchKind, SourceBatch, SourceBatches};
use super::context::MirrorContext;
use super::last_record::LastRecord;
use super::replica::{Failure, Replica};
use super::session::FetchPosition;
use super::stop::{Markers, Stop};

/// Appends are synchronous, so the tasks of clients get a turn after this time.
const TIME_SLICE: Duration = Duration::from_millis(1);
/// Allows for clock skew. While the stop is further away than this, every committed transaction counts as in time.
const CLOCK_MARGIN_MS: i64 = 60_000;

/// A partition that is being fetched from one leader of the source. Any failure ends it.
pub(super) struct Cursor {
    pub(super) replica: Replica,
    pub(super) log: Arc<Partition>,
    pub(super) leader_epoch: Option<i32>,
    /// The next offset to fetch. It is below `end` until the partition is verified.
    pub(super) position: Offset,
    /// The local log end offset. Each append passes it as the expected end, so a log that has lost records fails the append.
    pub(super) end: Offset,
    /// The local log end when this cursor began.
    pub(super) first_end: Offset,
    pub(super) last_record: Option<LastRecord>,
    /// The timestamp of the last local record.
    pub(super) newest_ms: Option<i64>,
    /// The transaction markers that were fetched so far. They are collected only if the mirror has a stop.
    pub(super) markers: Markers,
    pub(super) source: SourceBounds,
    pub(super) has_response: bool,
    /// The offset of the first record after `stop_at_ms`, or the end of a source without one.
    pub(super) stop_offset: Option<Offset>,
    /// The position at the last periodic check.
    pub(super) checked_position: Offset,
    /// The number of periodic checks in a row that found no progress, although the source has more offsets.
    pub(super) stalled_checks: u32,
}

#[derive(Clone, Copy)]
pub(super) struct SourceBounds {
    pub(super) log_start: Offset,
    pub(super) last_stable: Offset,
    pub(super) high_watermark: Offset,
}

/// The appends of one response.
pub(super) struct Appends {
    /// An append requests its flush only when it is awaited or dropped. Collecting the appends lets them share one flush.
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
        FetchPosition { topic_id: self.replica.source_id, leader_epoch: self.leader_epoch, offset: self.fetch_offset() }
    }

    /// The offset of the next fetch. It is ahead of the position while a marker is looked for.
    pub(super) fn fetch_offset(&self) -> Offset {
        if self.markers.awaited.is_some() { self.markers.known_until } else { self.position }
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

        self.source = SourceBounds::of(data);
        self.has_response = true;
        if self.source.high_watermark < self.end {
            return Err(Failure::Shorter { source_end: self.source.high_watermark, end: self.end });
        }
        if self.source.log_start > self.position {
            return Err(Failure::Deleted(self.source.log_start));
        }

        let records = data.records.as_deref().unwrap_or_default();
        let wanted = self.fetch_offset()..self.source.last_stable;
        let stop = mirror.stop(&self.replica);
        let batches = || {
            let aborted = data.aborted_transactions.iter().flatten().map(|it| (it.producer_id.0, it.first_offset));
            SourceBatches::new(records, aborted, wanted.clone())
        };

        if let Some(stop) = stop {
            for batch in batches() {
                self.markers.add(&batch.map_err(|error| Failure::Batch(wanted.start, error))?, stop);
            }
            // This response only looks ahead for a marker. Its records are fetched again once the marker is known.
            if let Some(awaited) = self.markers.awaited {
                let is_decided = self.markers.is_in_time(awaited, self.source.high_watermark).is_some();
                if is_decided {
                    self.markers.awaited = None;
                }
                return Ok(());
            }
        }

        for batch in batches() {
            let batch = batch.map_err(|error| Failure::Batch(self.position, error))?;
            appended.share_thread().await;
            let batch_end = batch.offsets().end;
            if batch_end <= self.position {
                continue;
            }

            self.compare(mirror, &batch)?;
            let next_position = if batch_end > self.end {
                let Some(copied_until) = self.copy_batch(mirror, &batch, stop, appended).await? else { break };
                copied_until
            } else {
                batch_end
            };

            self.position = next_position;
            if self.is_verified() {
                let epoch = batch.header.leader_epoch;
                self.replica.last_epoch = if epoch >= 0 { Some((epoch, next_position)) } else { None };
            }
            if self.stop_offset.is_some() {
                break;
            }
        }
        self.skip_to(self.position, appended)
    }

    /// Appends the committed records of a batch that reaches beyond the local end, as far as the stop allows.
    /// Returns the next position, or `None` if the marker of the batch's transaction has to be fetched first.
    async fn copy_batch(
        &mut self,
        mirror: &MirrorContext,
        batch: &SourceBatch<'_>,
        stop: Option<Stop>,
        appended: &mut Appends,
    ) -> Result<Option<Offset>, Failure> {
        let offsets = batch.offsets();
        let follows_hole = offsets.start > self.position.max(self.end);
        let contains_hole = i64::from(batch.header.count) < offsets.end - offsets.start;
        if follows_hole || contains_hole {
            self.pass_hole(mirror).await?;
        }

        let mut until = offsets.end;
        let mut is_copied = batch.kind == BatchKind::Records;
        if let Some(stop) = stop {
            let Some(is_in_time) = self.is_in_time(mirror, batch, stop).await? else { return Ok(None) };
            let found = stop.in_batch(batch, self.position.max(self.end));
            self.stop_offset = found.map_err(|error| Failure::Records(self.position, error))?;
            until = self.stop_offset.unwrap_or(until);
            let has_records_before_stop = until > offsets.start.max(self.end);
            if !is_in_time || !has_records_before_stop {
                is_copied = false;
            }
        }

        if is_copied {
            self.write(self.log.append_mirrored(self.end, &batch.bytes, until), appended)?;
            self.newest_ms = Some(batch.header.max_timestamp);
        }
        Ok(Some(until))
    }

    /// Returns false for a batch of a transaction that commits after the stop, and `None` if its marker has to be fetched first.
    async fn is_in_time(
        &mut self,
        mirror: &MirrorContext,
        batch: &SourceBatch<'_>,
        stop: Stop,
    ) -> Result<Option<bool>, Failure> {
        let is_transactional = batch.kind == BatchKind::Records && batch.header.attributes.transactional();
        if !is_transactional || mirror.broker.clock.now_ms().saturating_add(CLOCK_MARGIN_MS) < stop.at_ms {
            return Ok(Some(true));
        }

        let awaited = (batch.header.producer_id, batch.header.base_offset);
        let is_in_time = self.markers.is_in_time(awaited, self.source.high_watermark);
        match is_in_time {
            None => self.markers.awaited = Some(awaited),
            Some(false) => {
                mirror.record(self.replica.topic.id, |history| history.omits_transactions = true).await?;
            }
            Some(true) => {}
        }
        Ok(is_in_time)
    }

    /// Called before the cursor passes offsets that the source has compacted away. If the copy's last record is older than
    /// `delete.retention.ms`, they may have had a tombstone that the copy needs, and the topic's history notes that.
    pub(super) async fn pass_hole(&self, mirror: &MirrorContext) -> Result<(), Failure> {
        let topic = &self.replica.topic;
        let Some(newest_ms) = self.newest_ms else { return Ok(()) };
        let Some(config) = mirror.log_config(topic.id).filter(|config| config.cleanup.compact) else { return Ok(()) };

        if self.behind_ms(mirror, newest_ms) <= config.delete_retention_ms {
            return Ok(());
        }

        let is_newly_recorded = mirror.record(topic.id, |history| history.may_miss_tombstones = true).await?;
        if is_newly_recorded {
            tracing::warn!(mirror = mirror.mirror.name, topic = %topic.name, "mirrored topic may have missed tombstones");
        }
        Ok(())
    }

    /// How far the copy is behind: its lag if it has caught up before, or else the age of its last record.
    fn behind_ms(&self, mirror: &MirrorContext, newest_ms: i64) -> i64 {
        {
            let status = self.replica.status.lock();
            if status.has_caught_up {
                return status.lag(tokio::time::Instant::now()).as_millis() as i64;
            }
        }

        // A missed tombstone is newer than the last local record. It also matters only if it still existed when copying began,
        // so the age counts from the later of these two times.
        let began_ms = match &self.replica.topic.mirror {
            Some(origin) if origin.adopted_ends.is_empty() => origin.history.began_ms.max(mirror.mirror.created_ms),
            _ => 0,
        };
        mirror.broker.clock.now_ms().saturating_sub(newest_ms.max(began_ms))
    }

    /// Moves on to an offset below which the source has no further committed record.
    pub(super) fn skip_to(&mut self, offset: Offset, appended: &mut Appends) -> Result<(), Failure> {
        self.position = offset;
        if offset > self.end { self.write(self.log.advance_to(self.end, offset), appended) } else { Ok(()) }
    }

    /// Ends the partition at its stop offset, or if the source had nothing more at a time after `stop_at_ms`.
    pub(super) fn stop_if_complete(&mut self, mirror: &MirrorContext, requested_ms: i64) {
        let Some(stop) = mirror.stop(&self.replica) else { return };
        let is_at_offset = stop.offset.is_some_and(|offset| self.position >= offset.max(self.end));
        let has_all_until_stop = stop.at_ms < requested_ms && self.position >= self.source.high_watermark;
        if is_at_offset || has_all_until_stop {
            self.stop_offset.get_or_insert(self.end);
        }
    }

    /// Fails if a batch of the source contradicts the end of the local log.
    fn compare(&self, mirror: &MirrorContext, batch: &SourceBatch<'_>) -> Result<(), Failure> {
        if self.is_verified() {
            return Ok(());
        }
        let Some(last) = self.last_record else { return Ok(()) };
        // With a stop, the copy may have left this transaction's batch out, so it is not compared.
        if mirror.mirror.stop_at_ms().is_some()
            && batch.header.attributes.transactional()
            && batch.header.base_offset > last.offset
        {
            return Ok(());
        }

        // A batch that was damaged in transit must not be taken for a divergence, which would stop the topic.
        if crc_of(&batch.bytes) != batch.header.crc {
            return Err(Failure::Batch(self.position, BatchError::Crc));
        }

        match last.difference(batch, self.position..self.end, || mirror.is_compacted(self.replica.topic.id)) {
            Ok(None) => Ok(()),
            Ok(Some(offset)) => Err(self.replica.truncated(&format!("offset {offset} differs from the mirrored one"))),
            Err(error) => Err(Failure::Records(self.position, error)),
        }
    }

    /// Takes the result of a write to the local log: moves `end`, and keeps the append for its flush.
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
