//! A cursor tracks how far a mirror has read one partition of its source, and copies fetched batches into the local log. Records
//! have the same offsets in both logs.
//!
//! A cursor goes through these phases:
//!
//! 1. **Verifying.** It starts at the offset of the last local record, and compares the source's batches with that record.
//!    The partition is *verified* once the cursor has reached the local log end offset.
//! 2. **Copying.** It appends committed records. All other offsets, such as those of aborted records and transaction markers,
//!    become a gap in the local log.
//! 3. **Finished.** This happens only if the mirror has a [`Stop`].
//!
//! For example, the last local record has offset 7, and offset 8 was a marker. The cursor begins with `position` 7 and its end at 9:
//!
//! | the source's batch  | what the cursor does                         | `position` | end   |
//! | ------------------- | -------------------------------------------- | ---------- | ----- |
//! | 5-7, committed      | compares record 7                            | 8          | 9     |
//! | 8, marker           | passes it, which completes the verification  | 9          | 9     |
//! | 9-11, committed     | appends it                                   | 12         | 12    |
//! | 12-14, aborted      | leaves it out                                | 15         | 12    |
//! | end of the response | writes a gap                                 | 15         | 15    |
//!
//! With a stop, a transaction is copied only if its commit marker is in time. The marker comes after the records, so the cursor
//! may have to *look ahead*. It then keeps its position, fetches on until it has seen the marker, and fetches from its position
//! again.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use lockgate_log::header::crc_of;
use lockgate_log::store::Offset;
use lockgate_log::{LogAppendInfo, LogError, Partition};

use super::batches::{BatchError, BatchKind, SourceBatch, SourceBatches};
use super::context::{MirrorContext, may_have_compacted_source};
use super::last_record::LastRecord;
use super::replica::{Failure, MirroredEpoch, Replica};
use super::session::FetchPosition;
use super::stop::{InTime, Markers, Stop, TransactionalBatch};

/// Appends are synchronous, so the tasks of clients get a turn after this time.
const TIME_SLICE: Duration = Duration::from_millis(1);
/// How far the source's clock may be ahead of this broker's. While the stop is further in the future than this,
/// no transaction can have committed after it.
const CLOCK_MARGIN_MS: i64 = 60_000;

/// A partition that is being fetched from one leader of the source. After any failure, a new cursor replaces this one.
pub(super) struct Cursor {
    pub(super) replica: Replica,
    pub(super) log: Arc<Partition>,
    /// The epoch of the source's leader, if the source reports one.
    pub(super) leader_epoch: Option<i32>,
    /// The next offset to compare or copy. It is below `local_end` until the partition is verified.
    pub(super) position: Offset,
    /// Each append passes this as the expected end, so a log that has lost records fails the append.
    pub(super) local_end: Offset,
    pub(super) initial_local_end: Offset,
    /// The last local record when this cursor began, which verification compares. `None` if the log had no records.
    pub(super) last_record: Option<LastRecord>,
    pub(super) last_timestamp_ms: Option<i64>,
    /// The transaction markers that were fetched so far. They are collected only if the mirror has a stop.
    pub(super) markers: Markers,
    pub(super) batch_awaiting_marker: Option<TransactionalBatch>,
    pub(super) source_bounds: SourceBounds,
    /// Whether a fetch response has reported on this partition since the cursor began.
    pub(super) has_response: bool,
    /// The offset before which the copy ends because of the stop. `None` until the cursor has reached the stop.
    pub(super) stop_offset: Option<Offset>,
    pub(super) position_at_last_check: Offset,
    /// The number of periodic checks in a row that found no progress, although the source has more offsets.
    pub(super) stalled_checks: u32,
}

#[derive(Clone, Copy)]
pub(super) struct SourceBounds {
    pub(super) log_start: Offset,
    pub(super) last_stable: Offset,
    pub(super) high_watermark: Offset,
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

enum BatchOutcome {
    /// The batch was compared, copied or left out. The cursor continues at `next_position`.
    Done { next_position: Offset },
    /// The batch was processed up to `stop_offset`, where the copy ends.
    ReachedStop { stop_offset: Offset },
    /// The cursor has to look ahead for the marker of the batch's transaction, and then fetch the batch again.
    AwaitsMarker,
}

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

impl Cursor {
    pub(super) fn fetch_position(&self) -> FetchPosition {
        FetchPosition { topic_id: self.replica.source_id, leader_epoch: self.leader_epoch, offset: self.fetch_offset() }
    }

    /// The offset of the next fetch. While the cursor looks ahead, that is where the search for the marker continues.
    pub(super) fn fetch_offset(&self) -> Offset {
        if self.is_looking_ahead() { self.markers.known_until } else { self.position }
    }

    pub(super) fn is_looking_ahead(&self) -> bool {
        self.batch_awaiting_marker.is_some()
    }

    pub(super) fn is_verified(&self) -> bool {
        self.position >= self.local_end
    }

    /// Compares or copies this partition's batches of a fetch response.
    pub(super) async fn copy(
        &mut self,
        mirror: &MirrorContext,
        data: &PartitionData,
        appends: &mut Appends,
    ) -> Result<(), Failure> {
        self.update_source_bounds(data)?;

        let wanted_offsets = self.fetch_offset()..self.source_bounds.last_stable;
        let stop = mirror.stop(&self.replica);
        if let Some(stop) = stop {
            self.collect_markers(data, wanted_offsets.clone(), stop)?;

            // A response that was fetched to look ahead does not begin at the position, so nothing is copied from it.
            if let Some(waiting_batch) = self.batch_awaiting_marker {
                self.end_look_ahead_if_decided(waiting_batch);
                return Ok(());
            }
        }

        let batches = SourceBatches::of_response(data, wanted_offsets);
        self.process_batches(mirror, batches, stop, appends).await?;
        // If the last batches were left out, the local log still ends before their offsets.
        self.write_gap_up_to_position(appends)
    }

    /// Remembers the transaction markers of a response, which decide whether the batches before them are in time.
    fn collect_markers(
        &mut self,
        data: &PartitionData,
        wanted_offsets: Range<Offset>,
        stop: Stop,
    ) -> Result<(), Failure> {
        for batch in SourceBatches::of_response(data, wanted_offsets.clone()) {
            let batch = batch.map_err(|error| Failure::Batch(wanted_offsets.start, error))?;
            self.markers.add(&batch, stop);
        }
        Ok(())
    }

    /// Takes the source's bounds from a response. Fails if the response has an error, or the cursor is outside of those bounds.
    fn update_source_bounds(&mut self, data: &PartitionData) -> Result<(), Failure> {
        if let Some(error) = ResponseError::try_from_code(data.error_code) {
            return Err(self.replica.refused(error));
        }

        self.source_bounds = SourceBounds::of(data);
        self.has_response = true;
        if self.source_bounds.high_watermark < self.local_end {
            return Err(Failure::Shorter { source_end: self.source_bounds.high_watermark, end: self.local_end });
        }
        if self.source_bounds.log_start > self.position {
            return Err(Failure::Deleted(self.source_bounds.log_start));
        }
        Ok(())
    }

    /// Makes the next fetch return to the position, if the markers now show whether the waiting batch is in time.
    fn end_look_ahead_if_decided(&mut self, waiting_batch: TransactionalBatch) {
        match self.markers.is_in_time(waiting_batch, self.source_bounds.high_watermark) {
            InTime::Yes | InTime::No => self.batch_awaiting_marker = None,
            InTime::MarkerNotFetched => {}
        }
    }

    /// Compares or copies each batch from the position on. Ends early at the stop, or if the cursor has to look ahead.
    async fn process_batches(
        &mut self,
        mirror: &MirrorContext,
        batches: SourceBatches<'_>,
        stop: Option<Stop>,
        appends: &mut Appends,
    ) -> Result<(), Failure> {
        for batch in batches {
            let batch = batch.map_err(|error| Failure::Batch(self.position, error))?;
            appends.share_thread().await;
            if batch.offsets().end <= self.position {
                // A response can begin with batches that the cursor has passed.
                continue;
            }

            // A batch that spans the local log end is both compared and copied.
            if !self.is_verified() {
                self.compare(mirror, &batch)?;
            }
            match self.copy_batch(mirror, &batch, stop, appends).await? {
                BatchOutcome::Done { next_position } => self.advance(next_position, batch.header.leader_epoch),
                BatchOutcome::ReachedStop { stop_offset } => {
                    self.advance(stop_offset, batch.header.leader_epoch);
                    self.stop_offset = Some(stop_offset);
                    break;
                }
                BatchOutcome::AwaitsMarker => {
                    self.batch_awaiting_marker = Some(TransactionalBatch::of(&batch));
                    break;
                }
            }
        }
        Ok(())
    }

    /// Moves the position after a batch. A verified partition also remembers the batch's leader epoch, with which a later
    /// cursor checks whether a new leader has truncated the log.
    fn advance(&mut self, next_position: Offset, batch_epoch: i32) {
        self.position = next_position;
        if self.is_verified() {
            let has_epoch = batch_epoch >= 0;
            self.replica.last_epoch =
                has_epoch.then_some(MirroredEpoch { epoch: batch_epoch, fetched_until: next_position });
        }
    }

    /// Appends the committed records of a batch that the local log does not have yet, as far as the stop allows.
    async fn copy_batch(
        &mut self,
        mirror: &MirrorContext,
        batch: &SourceBatch<'_>,
        stop: Option<Stop>,
        appends: &mut Appends,
    ) -> Result<BatchOutcome, Failure> {
        let offsets = batch.offsets();
        let is_already_copied = offsets.end <= self.local_end;
        if is_already_copied {
            return Ok(BatchOutcome::Done { next_position: offsets.end });
        }

        if self.reveals_hole(batch) {
            self.pass_hole(mirror).await?;
        }

        match stop {
            Some(stop) => self.copy_batch_up_to_stop(mirror, batch, stop, appends).await,
            None => {
                self.append_committed_records(batch, offsets.end, appends)?;
                Ok(BatchOutcome::Done { next_position: offsets.end })
            }
        }
    }

    /// Whether the source lacks records right before this batch, or inside of it, usually because of compaction.
    fn reveals_hole(&self, batch: &SourceBatch<'_>) -> bool {
        let offsets = batch.offsets();
        let follows_hole = offsets.start > self.next_offset_to_copy();
        let contains_hole = i64::from(batch.header.count) < offsets.end - offsets.start;
        follows_hole || contains_hole
    }

    /// Copies the part of a batch that lies before the stop.
    async fn copy_batch_up_to_stop(
        &mut self,
        mirror: &MirrorContext,
        batch: &SourceBatch<'_>,
        stop: Stop,
        appends: &mut Appends,
    ) -> Result<BatchOutcome, Failure> {
        let offsets = batch.offsets();
        let stop_offset = match self.is_in_time(mirror, batch, stop) {
            InTime::MarkerNotFetched => return Ok(BatchOutcome::AwaitsMarker),
            InTime::No => {
                // The batch is left out, but the copy goes on: later batches may still be from before the stop.
                mirror.change_history(self.replica.topic.id, |history| history.omits_transactions = true).await?;
                self.find_stop_offset(batch, stop)?
            }
            InTime::Yes => {
                let stop_offset = self.find_stop_offset(batch, stop)?;
                let copy_from = offsets.start.max(self.local_end);
                let copy_until = stop_offset.unwrap_or(offsets.end);
                if copy_from < copy_until {
                    self.append_committed_records(batch, copy_until, appends)?;
                }
                stop_offset
            }
        };

        match stop_offset {
            Some(stop_offset) => Ok(BatchOutcome::ReachedStop { stop_offset }),
            None => Ok(BatchOutcome::Done { next_position: offsets.end }),
        }
    }

    fn find_stop_offset(&self, batch: &SourceBatch<'_>, stop: Stop) -> Result<Option<Offset>, Failure> {
        stop.in_batch(batch, self.next_offset_to_copy()).map_err(|error| Failure::Records(self.position, error))
    }

    /// The first offset that is neither in the local log nor left out.
    fn next_offset_to_copy(&self) -> Offset {
        self.position.max(self.local_end)
    }

    /// Appends the batch's records from the local log end up to the offset `until`. Does nothing for an aborted, empty or control batch.
    fn append_committed_records(
        &mut self,
        batch: &SourceBatch<'_>,
        until: Offset,
        appends: &mut Appends,
    ) -> Result<(), Failure> {
        if batch.kind == BatchKind::Records {
            self.write(appends, |log, expected_end| log.append_mirrored(expected_end, &batch.bytes, until))?;
            self.last_timestamp_ms = Some(batch.header.max_timestamp);
        }
        Ok(())
    }

    /// Whether the batch's transaction is in time. A batch without committed transactional records counts as in time.
    fn is_in_time(&self, mirror: &MirrorContext, batch: &SourceBatch<'_>, stop: Stop) -> InTime {
        let is_transactional = batch.kind == BatchKind::Records && batch.header.attributes.transactional();
        if !is_transactional {
            return InTime::Yes;
        }

        let latest_source_time_ms = mirror.broker.clock.now_ms().saturating_add(CLOCK_MARGIN_MS);
        // While the stop is still in the source's future, every committed transaction is in time.
        if latest_source_time_ms < stop.at_ms {
            return InTime::Yes;
        }
        self.markers.is_in_time(TransactionalBatch::of(batch), self.source_bounds.high_watermark)
    }

    /// Notes in the topic's history if the hole that the cursor is about to pass may have contained a tombstone.
    /// The source keeps tombstones for `delete.retention.ms`, so only a copy that is further behind than that can miss one.
    pub(super) async fn pass_hole(&self, mirror: &MirrorContext) -> Result<(), Failure> {
        let topic = &self.replica.topic;
        // A copy without records has no key that a tombstone could delete.
        let Some(last_timestamp_ms) = self.last_timestamp_ms else { return Ok(()) };
        let Some(config) = mirror.log_config(topic.id).filter(may_have_compacted_source) else { return Ok(()) };

        if self.behind_ms(mirror, last_timestamp_ms) <= config.delete_retention_ms {
            return Ok(());
        }

        let is_newly_recorded = mirror.change_history(topic.id, |history| history.may_miss_tombstones = true).await?;
        if is_newly_recorded {
            tracing::warn!(mirror = mirror.mirror.name, topic = %topic.name, "mirrored topic may have missed tombstones");
        }
        Ok(())
    }

    /// How far the copy is behind: its lag if it has caught up before, or else the age of its last record.
    fn behind_ms(&self, mirror: &MirrorContext, last_timestamp_ms: i64) -> i64 {
        {
            let status = self.replica.status.lock();
            if status.has_caught_up {
                return status.lag(tokio::time::Instant::now()).as_millis() as i64;
            }
        }

        mirror.broker.clock.now_ms().saturating_sub(self.behind_since_ms(mirror, last_timestamp_ms))
    }

    /// Since when a copy that has never caught up may have missed tombstones. They are newer than its last record.
    fn behind_since_ms(&self, mirror: &MirrorContext, last_timestamp_ms: i64) -> i64 {
        let Some(origin) = &self.replica.topic.mirror else { return last_timestamp_ms.max(0) };
        let topic_existed_before_mirror = !origin.adopted_ends.is_empty();
        if topic_existed_before_mirror {
            return last_timestamp_ms.max(0);
        }

        // A tombstone that was gone when copying began does not matter, because the records that it deleted were gone too.
        let copying_began_ms = origin.history.began_ms.max(mirror.mirror.created_ms);
        last_timestamp_ms.max(copying_began_ms)
    }

    /// Moves on to an offset below which the source has no further committed record.
    pub(super) fn skip_to(&mut self, offset: Offset, appends: &mut Appends) -> Result<(), Failure> {
        self.position = offset;
        self.write_gap_up_to_position(appends)
    }

    /// Extends the local log with a gap, if it ends before the position.
    fn write_gap_up_to_position(&mut self, appends: &mut Appends) -> Result<(), Failure> {
        let position = self.position;
        if position > self.local_end {
            self.write(appends, |log, expected_end| log.advance_to(expected_end, position))?;
        }
        Ok(())
    }

    /// Sets `stop_offset` if nothing is left to copy before the stop, even if no batch has shown that.
    /// `fetch_sent_ms` is when the last answered fetch was sent, if there is one.
    pub(super) fn stop_if_complete(&mut self, mirror: &MirrorContext, fetch_sent_ms: Option<i64>) {
        if self.stop_offset.is_some() {
            return;
        }
        let Some(stop) = mirror.stop(&self.replica) else { return };

        let has_reached_configured_offset =
            self.is_verified() && stop.offset.is_some_and(|offset| self.position >= offset);
        // A fetch that was sent after the stop has a high watermark beyond all records that were written before it.
        let has_fetched_after_stop = fetch_sent_ms.is_some_and(|fetch_sent_ms| fetch_sent_ms > stop.at_ms);
        let has_caught_up_after_stop = has_fetched_after_stop && self.position >= self.source_bounds.high_watermark;
        if has_reached_configured_offset || has_caught_up_after_stop {
            self.stop_offset = Some(self.local_end);
        }
    }

    /// Fails if a batch of the source contradicts the end of the local log.
    fn compare(&self, mirror: &MirrorContext, batch: &SourceBatch<'_>) -> Result<(), Failure> {
        let Some(last_record) = self.last_record else { return Ok(()) };

        // A stop leaves out transactions that are not in time, so it is no contradiction if the local log lacks such a batch.
        let may_be_left_out = mirror.mirror.stop_at_ms().is_some()
            && batch.header.attributes.transactional()
            && batch.header.base_offset > last_record.offset;
        if may_be_left_out {
            return Ok(());
        }

        // A batch that was damaged in transit must not look like a contradiction, which would end the topic's mirroring.
        if crc_of(&batch.bytes) != batch.header.crc {
            return Err(Failure::Batch(self.position, BatchError::Crc));
        }

        let unverified_offsets = self.position..self.local_end;
        // If the local log is compacted, it may lack records that the source still has.
        let is_compacted = || mirror.is_compacted(self.replica.topic.id);
        let differing_offset = last_record
            .difference(batch, unverified_offsets, is_compacted)
            .map_err(|error| Failure::Records(self.position, error))?;
        match differing_offset {
            Some(offset) => Err(self.replica.truncated(&format!("offset {offset} differs from the mirrored one"))),
            None => Ok(()),
        }
    }

    /// Runs `write_to_log` with the local log and its expected end offset. If that appends something, moves `local_end` and keeps the
    /// append for its flush.
    fn write(
        &mut self,
        appends: &mut Appends,
        write_to_log: impl FnOnce(&Partition, Offset) -> Result<Option<LogAppendInfo>, LogError>,
    ) -> Result<(), Failure> {
        let append = write_to_log(&self.log, self.local_end).map_err(|error| match error {
            LogError::Refused { message, .. } => Failure::Refused(message),
            error => Failure::Log(error),
        })?;
        if let Some(append) = append {
            self.local_end = append.last_offset + 1;
            appends.unflushed.push(append);
        }
        Ok(())
    }
}
