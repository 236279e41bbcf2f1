//! Writes of a mirror, and the checks of the write mode, which lets either a mirror or producers write a partition.
//!
//! A mirror keeps its source's offsets. Offsets without records form a *gap*, which is stored as an empty batch.
//!
//! Every write names the log end that it expects. Otherwise, if the partition lost records when it was reopened, the
//! next write would cover their offsets with a gap.
//! For example, the mirror has written up to 120, but the reopened log ends at 100. The write that expects 120 fails,
//! instead of turning 100..120 into a gap.
//!
//! The store flushes a write with [`FlushTiming::Soon`] by itself. With [`FlushTiming::Now`], the returned [`LogAppendInfo`]
//! requests the flush.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kafka_protocol::ResponseError;
use lockgate_common::tasks::off_worker_if;

use super::append::{append_info, no_state_changes};
use super::config::WriteMode;
use super::handle::{LogTail, PartitionHandle};
use super::header::{BatchHeader, HEADER_LEN};
use super::mirrored_batch::{MirroredBatch, gap_batch, needs_decompression, prepare};
use super::partition::Partition;
use super::{LogAppendInfo, LogBounds, LogError, refusal};
use crate::limits::MAX_MIRRORED_OFFSET;
use crate::store::{FlushTiming, Offset};

impl Partition {
    /// Appends the records in `expected_end..until` of exactly one batch of the source. Offsets before the batch become a gap, and
    /// so do those of a marker or an empty batch. Returns `None` if nothing was appended.
    ///
    /// For example, the log ends at 100, the batch has 105..110, and `until` is 108. This appends the gap 100..105 and
    /// the records 105..108.
    ///
    /// Fails with `NotLeader` if the log does not end at `expected_end`, or the partition is not mirrored.
    pub fn append_mirrored(
        &self,
        expected_end: Offset,
        batch: &[u8],
        until: Offset,
    ) -> Result<Option<LogAppendInfo>, LogError> {
        let is_compacted = self.config.load().cleanup.compact;
        let MirroredBatch { end, stored: batch_to_store } =
            prepare_without_stalling(batch, expected_end..until, is_compacted)?;
        let Some((mut header, records)) = batch_to_store else {
            // The batch has no wanted records, so all its offsets become a gap.
            return self.advance_to(expected_end, end);
        };

        let handle = self.handle()?;
        let mut tail = handle.tail.lock();
        self.check_mirrored_at(&tail, expected_end)?;

        // The gap asks for its own flush, because it has to become durable even if the store refuses the batch.
        if expected_end < header.base_offset {
            self.write_gap(&handle, &mut tail, expected_end..header.base_offset, FlushTiming::Soon)?;
        }
        // A mirrored batch has no producer, so there is no producer state to store with it.
        self.write_batch(&handle, &mut tail, &mut header, &records, FlushTiming::Now, &no_state_changes)?;
        drop(tail);
        Ok(Some(append_info(&handle, &header, FlushTiming::Now)))
    }

    /// Advances the log end to `end` like [`Self::append_mirrored`], over offsets that have no records.
    pub fn advance_to(&self, expected_end: Offset, end: Offset) -> Result<Option<LogAppendInfo>, LogError> {
        if end > MAX_MIRRORED_OFFSET {
            let reason = format_args!("the source's offset {end} is above the limit of {MAX_MIRRORED_OFFSET}");
            return Err(refusal(ResponseError::InvalidRecord, reason));
        }

        let handle = self.handle()?;
        let mut tail = handle.tail.lock();
        self.check_mirrored_at(&tail, expected_end)?;
        if end <= expected_end {
            return Ok(None);
        }

        let header = self.write_gap(&handle, &mut tail, expected_end..end, FlushTiming::Now)?;
        drop(tail);
        Ok(Some(append_info(&handle, &header, FlushTiming::Now)))
    }

    /// Makes a partition without records begin at `start`, and returns the log end. A partition with records does not change.
    ///
    /// The log start cannot pass the log end. So for `start` = 500, the empty log 0..0 is first extended with the gap
    /// 0..500. Deleting that gap then leaves the empty log 500..500.
    pub async fn start_at(&self, start: Offset) -> Result<Offset, LogError> {
        loop {
            let handle = self.handle()?;
            let bounds = handle.bounds();
            if bounds.log_start >= start {
                return Ok(bounds.log_end);
            }

            match LogContent::of(&handle, &bounds) {
                LogContent::Records => return Ok(bounds.log_end),
                LogContent::Nothing => {
                    self.advance_to(bounds.log_end, start)?;
                    self.close_segment_at(&handle, start).await?;
                    self.follow_log_start(start).await?;
                }
                // An interrupted call has left its gap behind. This round deletes it, and the next one finds the log empty
                // if it does not begin at `start` yet.
                LogContent::OnlyGap => {
                    let old_gap_end = bounds.log_end;
                    // This appends nothing, but fails unless the mirror may write and the log still ends there.
                    self.advance_to(old_gap_end, old_gap_end)?;
                    self.close_segment_at(&handle, old_gap_end).await?;
                    self.follow_log_start(start.min(old_gap_end)).await?;
                }
            }
        }
    }

    /// Waits until the log is durable up to `end`, and closes the active segment, so that it can be deleted.
    async fn close_segment_at(&self, handle: &Arc<PartitionHandle>, end: Offset) -> Result<(), LogError> {
        handle.store.flush();
        handle.wait_until_durable(end).await?;

        let _append_lock = handle.tail.lock();
        handle.store.roll().map_err(|error| self.handle_write_error(handle, error))
    }

    /// Moves the log start of a mirrored partition to `start`, at most to the high watermark, and returns the new one. Unlike
    /// DeleteRecords, it works with any cleanup policy.
    pub async fn follow_log_start(&self, start: Offset) -> Result<Offset, LogError> {
        // If there is nothing to delete, return without the maintenance lock, which a compaction may hold for minutes.
        let bounds = self.handle()?.bounds();
        if start.min(bounds.high_watermark) <= bounds.log_start {
            return Ok(bounds.log_start);
        }

        let mut maintenance = self.maintenance.lock().await;
        if !matches!(self.config.load().mode, WriteMode::Mirrored { .. }) {
            return Err(LogError::NotLeader);
        }
        let handle = self.handle()?;
        self.move_log_start(&mut maintenance, &handle, start.min(handle.bounds().high_watermark)).await
    }

    /// Returns the final log end of a sealed partition, or `None` if the partition is not sealed. It first waits until
    /// all records are on the disk or in the bucket, and not only in the temporary copies that other brokers keep.
    pub async fn sealed_end(&self) -> Result<Option<Offset>, LogError> {
        let handle = self.handle()?;
        let end = {
            // Writers check the mode under this lock, so no append can follow once the partition is seen as sealed here.
            let tail = handle.tail.lock();
            if !matches!(self.config.load().mode, WriteMode::Sealed { .. }) {
                return Ok(None);
            }
            tail.next_offset
        };

        handle.store.flush();
        handle.wait_until_durable(end).await?;
        handle.store.persist().await?;
        Ok(Some(end))
    }

    /// Refuses producers of a topic that belongs to a mirror. `_tail` only proves that the caller holds the append lock.
    pub(super) fn check_writable(&self, _tail: &LogTail) -> Result<(), LogError> {
        match &self.config.load().mode {
            WriteMode::Writable => Ok(()),
            WriteMode::Mirrored { mirror } | WriteMode::Sealed { mirror } => Err(refusal(
                ResponseError::PolicyViolation,
                format_args!("the topic is read-only while mirror {mirror} has it; promote it or fail over first"),
            )),
        }
    }

    /// Fails with `NotLeader` unless the mirror may write, and the log ends at `expected_end`.
    fn check_mirrored_at(&self, tail: &LogTail, expected_end: Offset) -> Result<(), LogError> {
        let is_mirrored = matches!(self.config.load().mode, WriteMode::Mirrored { .. });
        if is_mirrored && tail.next_offset == expected_end { Ok(()) } else { Err(LogError::NotLeader) }
    }

    /// Writes the empty batch that stands for `offsets`, and returns its header.
    fn write_gap(
        &self,
        handle: &Arc<PartitionHandle>,
        tail: &mut LogTail,
        offsets: Range<Offset>,
        flush: FlushTiming,
    ) -> Result<BatchHeader, LogError> {
        // Fetches look for empty batches only below this offset, so raise it before the write.
        handle.empty_batches_end.fetch_max(offsets.end, Ordering::AcqRel);
        let mut header = gap_batch(offsets);
        self.write_batch(handle, tail, &mut header, &[], flush, &no_state_changes)?;
        Ok(header)
    }
}

/// Checks a batch of the source and cuts it to `offsets`. If that needs a decompression, the runtime first hands
/// this thread's other tasks to another thread.
fn prepare_without_stalling(
    batch: &[u8],
    offsets: Range<Offset>,
    is_compacted: bool,
) -> Result<MirroredBatch<'_>, LogError> {
    let offset_for_message = offsets.start;
    let is_slow = needs_decompression(batch, &offsets, is_compacted);
    let result = off_worker_if(is_slow, || prepare(batch, offsets, is_compacted));
    result.map_err(|error| error.at(offset_for_message))
}

/// What is between the start and the end of a log.
enum LogContent {
    Nothing,
    OnlyGap,
    Records,
}

impl LogContent {
    fn of(handle: &PartitionHandle, bounds: &LogBounds) -> Self {
        if bounds.log_start == bounds.log_end {
            Self::Nothing
        } else if has_only_gap(handle) {
            Self::OnlyGap
        } else {
            Self::Records
        }
    }
}

/// Whether the log stores at most one empty batch, which consists of only a header.
fn has_only_gap(handle: &PartitionHandle) -> bool {
    handle.store.segments().iter().map(|segment| segment.bytes).sum::<u64>() <= HEADER_LEN as u64
}

#[cfg(test)]
mod tests {
    use lockgate_common::tasks::testing::lets_other_tasks_run;

    use super::*;
    use crate::codec::Codec;
    use crate::testing::{NOW, batch_of, record};

    #[test]
    fn small_batch_is_decompressed_off_the_worker() {
        let batch = batch_of(&[record("key", &"0".repeat(1 << 20), NOW)], Codec::Zstd, |_| {});
        let is_compacted = true;
        assert!(lets_other_tasks_run(move || {
            prepare_without_stalling(&batch, 0..1, is_compacted).expect("a valid batch");
        }));
    }
}
