//! Deletes old records: retention by time and size, and DeleteRecords. Both move the log start.
//!
//! Only durable records are deleted. The state of their producers and transactions could not be rebuilt without them, so a
//! checkpoint stores it first.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kafka_protocol::ResponseError;

use super::config::LogConfig;
use super::handle::PartitionHandle;
use super::partition::{MaintenanceState, Partition};
use super::{LogError, refusal};
use crate::store::{LogSegment, Offset, StoreError};

/// The offset with which a DeleteRecords request asks to delete up to the high watermark.
const UP_TO_HIGH_WATERMARK: Offset = -1;

impl Partition {
    /// Moves the log start to `offset` (-1: to the high watermark) for DeleteRecords, and returns the new log start.
    pub async fn delete_records(&self, offset: Offset) -> Result<Offset, LogError> {
        if !self.config.load().cleanup.delete {
            return Err(refusal(
                ResponseError::PolicyViolation,
                "cannot delete records: the topic's cleanup.policy does not include delete",
            ));
        }

        let mut maintenance = self.maintenance.lock().await;
        let handle = self.handle()?;
        let bounds = handle.bounds();
        let new_start = if offset == UP_TO_HIGH_WATERMARK { bounds.high_watermark } else { offset };
        if !(0..=bounds.high_watermark).contains(&new_start) {
            return Err(LogError::OffsetOutOfRange {
                wanted: new_start,
                start: bounds.log_start,
                end: bounds.high_watermark,
            });
        }

        self.move_log_start(&mut maintenance, &handle, new_start).await
    }

    /// Returns how close a record is to deletion: the fraction of `retention.ms` or of `retention.bytes` that it has used
    /// up, whichever is larger. At 1 or more, the record may be deleted.
    pub fn retention_used(&self, offset: Offset, age_ms: u64) -> f64 {
        let config = self.config.load();
        if !config.cleanup.delete {
            return 0.0;
        }

        // A segment is deleted once the segments after it add up to `retention.bytes`.
        let segments = self.handle().map(|handle| handle.store.segments()).unwrap_or_default();
        let later_bytes =
            segments.iter().filter(|segment| segment.offsets.start > offset).map(|segment| segment.bytes).sum();
        share_of_limit(later_bytes, config.retention_bytes).max(share_of_limit(age_ms, config.retention_ms))
    }

    /// Deletes segments that exceed the topic's `retention.ms` or `retention.bytes`.
    pub(super) async fn delete_old_segments(&self, maintenance: &mut MaintenanceState) -> Result<(), LogError> {
        let config = self.config.load_full();
        if !config.cleanup.delete {
            return Ok(());
        }

        let handle = self.handle()?;
        let segments = handle.store.segments();
        let high_watermark = handle.bounds().high_watermark;
        // The earlier of this machine's and the cluster's time, so that a clock that is ahead deletes nothing too soon.
        let now_ms = self.clock.expiry_now_ms();
        let expired_segments = &segments[..expired_count(&segments, &config, now_ms)];
        let Some(last_segment) = last_durable(expired_segments, high_watermark) else { return Ok(()) };

        // The active segment has to be closed before it can be deleted.
        if !last_segment.closed {
            let _append_lock = handle.tail.lock();
            // If a batch was appended meanwhile, the segment no longer counts as expired.
            if handle.store.segments().last() != Some(last_segment) {
                return Ok(());
            }
            match handle.store.roll() {
                // On a full volume, the trim closes the segment, because only a trim may use emergency space for that.
                Ok(()) | Err(StoreError::Full(_)) => {}
                Err(error) => return Err(self.handle_write_error(&handle, error)),
            }
        }

        self.move_log_start(maintenance, &handle, last_segment.offsets.end).await?;
        Ok(())
    }

    /// Deletes the records below `new_start`, and returns the resulting log start, which never goes back.
    pub(super) async fn move_log_start(
        &self,
        maintenance: &mut MaintenanceState,
        handle: &Arc<PartitionHandle>,
        new_start: Offset,
    ) -> Result<Offset, LogError> {
        let old_start = handle.bounds().log_start;
        if new_start <= old_start {
            return Ok(old_start);
        }

        // Deleted batches cannot be replayed, so the producer state that was made from them is stored first.
        if new_start > maintenance.log_end_at_checkpoint {
            self.checkpoint_before_trim(maintenance, handle).await?;
        }

        // Announce the deletion first, so that a concurrent read of these records fails instead of skipping them.
        handle.pending_log_start.store(new_start, Ordering::Release);
        if let Err(error) = handle.store.trim(new_start).await {
            handle.pending_log_start.store(old_start, Ordering::Release);
            return Err(self.handle_write_error(handle, error));
        }

        debug_assert!(new_start <= handle.durable.borrow().end, "the log start does not pass the high watermark");
        let replaced_start = handle.log_start.fetch_max(new_start, Ordering::AcqRel);
        debug_assert!(replaced_start < new_start, "the log start only grows, and only under the maintenance lock");
        handle.tail.lock().epochs.truncate_from_start(new_start);
        handle.transactions.lock().forget_aborted_below(new_start);
        Ok(new_start)
    }

    /// Unlike other checkpoints, this one may use the store's emergency space, because nothing is freed without it.
    async fn checkpoint_before_trim(
        &self,
        maintenance: &mut MaintenanceState,
        handle: &PartitionHandle,
    ) -> Result<(), LogError> {
        loop {
            let result = self.checkpoint(maintenance).await;
            if !matches!(result, Err(LogError::Store(StoreError::Full(_)))) {
                return result;
            }

            let has_freed_space = handle.store.make_room().await;
            if !has_freed_space {
                return result;
            }
        }
    }
}

/// The newest of these segments whose records are all durable.
fn last_durable(segments: &[LogSegment], high_watermark: Offset) -> Option<&LogSegment> {
    segments.iter().take_while(|segment| segment.offsets.end <= high_watermark).last()
}

/// The used share of a retention limit. A negative limit means that there is none.
fn share_of_limit(used: u64, limit: i64) -> f64 {
    if limit < 0 { 0.0 } else { used as f64 / limit.max(1) as f64 }
}

/// Number of the oldest segments that have expired.
fn expired_count(segments: &[LogSegment], config: &LogConfig, now_ms: i64) -> usize {
    expired_by_time(segments, config.retention_ms, now_ms).max(expired_by_size(segments, config.retention_bytes))
}

fn expired_by_time(segments: &[LogSegment], retention_ms: i64, now_ms: i64) -> usize {
    if retention_ms < 0 {
        return 0;
    }

    let cutoff = now_ms.saturating_sub(retention_ms);
    let old_count = segments.iter().take_while(|segment| segment.max_timestamp < cutoff).count();

    // A segment without timestamps has -1, so it was counted as old. It expires only together with a later segment that
    // has timestamps, so the result ends at the last of those.
    let last_with_timestamp = segments[..old_count].iter().rposition(|segment| segment.max_timestamp >= 0);
    last_with_timestamp.map_or(0, |index| index + 1)
}

/// Number of the oldest segments whose deletion leaves at least `retention_bytes`, as in Kafka.
fn expired_by_size(segments: &[LogSegment], retention_bytes: i64) -> usize {
    // A negative limit means that there is none.
    let Ok(bytes_to_keep) = u64::try_from(retention_bytes) else { return 0 };
    let total_bytes: u64 = segments.iter().map(|segment| segment.bytes).sum();
    let mut excess_bytes = total_bytes.saturating_sub(bytes_to_keep);

    let mut count = 0;
    for segment in segments {
        // An empty active segment stays. Closed segments that compaction has emptied are deleted.
        let is_active_and_empty = !segment.closed && segment.bytes == 0;
        if is_active_and_empty || segment.bytes > excess_bytes {
            break;
        }
        excess_bytes -= segment.bytes;
        count += 1;
    }
    count
}

#[cfg(test)]
mod tests {
    use super::super::codec::Codec;
    use super::super::tests::LogFixture;
    use super::super::{Acks, CleanupPolicy, IsolationLevel};
    use super::*;
    use crate::testing::flags::AT_LEAST_ONE_BATCH;
    use crate::testing::{NOW, batch_of, plain_batch, record};

    fn segment(offsets: std::ops::Range<Offset>, bytes: u64, max_timestamp: i64) -> LogSegment {
        LogSegment { offsets, bytes, max_timestamp, closed: true }
    }

    #[test]
    fn retention_ms_deletes_old_segments_up_to_first_recent_one() {
        let segments = [segment(0..5, 1, 10), segment(5..9, 1, -1), segment(9..12, 1, 20), segment(12..20, 1, -1)];
        assert_eq!(expired_by_time(&segments, -1, 100), 0);
        assert_eq!(expired_by_time(&segments, 95, 100), 0);
        assert_eq!(expired_by_time(&segments, 85, 100), 1);
        assert_eq!(expired_by_time(&segments, 70, 100), 3);
    }

    #[test]
    fn retention_bytes_keeps_at_least_that_size() {
        let segments = [segment(0..5, 10, 1), segment(5..9, 10, 1), segment(9..12, 10, 1)];
        assert_eq!(expired_by_size(&segments, -1), 0);
        assert_eq!(expired_by_size(&segments, 21), 0);
        assert_eq!(expired_by_size(&segments, 20), 1);
        assert_eq!(expired_by_size(&segments, 0), 3);
    }

    #[test]
    fn retention_bytes_passes_over_empty_closed_segment() {
        let segments = [segment(0..5, 0, -1), segment(5..9, 10, 1), segment(9..12, 10, 1)];
        assert_eq!(expired_by_size(&segments, 10), 2);
        assert_eq!(expired_by_size(&[LogSegment { closed: false, ..segment(0..0, 0, -1) }], 0), 0);
    }

    #[tokio::test]
    async fn retention_ms_deletes_active_segment_when_all_records_expired() {
        let len = plain_batch(1).len() as u64;
        let config = LogConfig { retention_ms: 1_000, segment_bytes: 2 * len, ..LogConfig::default() };
        let (mut fixture, partition) = LogFixture::new(config).await;
        for _ in 0..3 {
            partition.append(plain_batch(1), Acks::All).unwrap();
        }
        partition.delete_old_segments(&mut *partition.maintenance.lock().await).await.unwrap();
        assert_eq!(partition.bounds().log_start, 0);
        fixture.clock.advance(1_001);
        partition.append(batch_of(&[record("k", "recent", NOW + 1_001)], Codec::None, |_| {}), Acks::All).unwrap();
        partition.delete_old_segments(&mut *partition.maintenance.lock().await).await.unwrap();
        assert_eq!(partition.bounds().log_start, 2, "a recent record keeps its segment");
        fixture.clock.advance(1_001);
        partition.delete_old_segments(&mut *partition.maintenance.lock().await).await.unwrap();
        assert_eq!(partition.bounds().log_start, 4);
        let partition = fixture.restart().await;
        assert_eq!(partition.append(plain_batch(1), Acks::All).unwrap().base_offset, 4);
    }

    #[tokio::test]
    async fn fetch_during_deletion_returns_offset_out_of_range() {
        let len = plain_batch(2).len() as u64;
        let (_fixture, partition) = LogFixture::new(LogConfig { segment_bytes: len, ..LogConfig::default() }).await;
        for _ in 0..3 {
            partition.append(plain_batch(2), Acks::All).unwrap();
        }
        let handle = partition.handle().unwrap();
        handle.pending_log_start.store(4, Ordering::Release);
        handle.store.trim(4).await.unwrap();
        assert_eq!(partition.bounds().log_start, 0, "the log start has not moved yet");
        let error = partition.fetch(0, 1, AT_LEAST_ONE_BATCH, IsolationLevel::ReadUncommitted).await.unwrap_err();
        assert!(matches!(error, LogError::OffsetOutOfRange { wanted: 0, start: 4, end: 6 }), "{error}");
        partition.fetch(4, 1, AT_LEAST_ONE_BATCH, IsolationLevel::ReadUncommitted).await.unwrap();
    }

    #[tokio::test]
    async fn retention_keeps_records_that_are_not_durable() {
        let (fixture, partition) = LogFixture::new(LogConfig { retention_ms: 1_000, ..LogConfig::default() }).await;
        fixture.store.hold_flushes();
        partition.append(plain_batch(1), Acks::None).unwrap();
        fixture.clock.advance(2_000);
        partition.delete_old_segments(&mut *partition.maintenance.lock().await).await.unwrap();
        assert_eq!(partition.bounds().log_start, 0);
    }

    #[tokio::test]
    async fn retention_and_delete_records_do_not_apply_to_compacted_topics() {
        let cleanup = CleanupPolicy { delete: false, compact: true };
        let (fixture, partition) =
            LogFixture::new(LogConfig { cleanup, retention_ms: 1, ..LogConfig::default() }).await;
        partition.append(plain_batch(1), Acks::All).unwrap();
        fixture.clock.advance(2_000);
        partition.delete_old_segments(&mut *partition.maintenance.lock().await).await.unwrap();
        assert_eq!(partition.bounds().log_start, 0);
        let error = partition.delete_records(1).await.unwrap_err();
        assert_eq!(error.code(), ResponseError::PolicyViolation);
    }
}
