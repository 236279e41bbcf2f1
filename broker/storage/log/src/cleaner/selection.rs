//! Decides whether a pass is due, which segments it cleans, and which of them it merges.

use std::ops::Range;
use std::sync::Arc;

use super::READ_BYTES;
use crate::LogError;
use crate::config::LogConfig;
use crate::handle::PartitionHandle;
use crate::header::{NO_TIMESTAMP, RecordBatches};
use crate::partition::Partition;
use crate::store::{LogSegment, Offset, ReadRange};

/// A search for a timestamp may have to skip many empty batches, so each of its reads is this many times larger.
const READ_GROWTH_FACTOR: usize = 256;
/// Maximum offset range of a segment: indexes have 32-bit relative offsets.
const MAX_OFFSET_SPAN: i64 = i32::MAX as i64;
/// On a full volume, an active segment is closed for compaction from this size on. A smaller one would free too little.
const MIN_BYTES_TO_ROLL_WHEN_FULL: u64 = 1 << 20;

impl Partition {
    /// Closes the active segment of a full volume, since no append would ever close it.
    pub(super) fn roll_large_segment(&self, handle: &Arc<PartitionHandle>) -> Result<(), LogError> {
        let is_large = handle.store.segments().pop().is_some_and(|active| active.bytes >= MIN_BYTES_TO_ROLL_WHEN_FULL);
        if is_large { self.roll_for_compaction(handle) } else { Ok(()) }
    }

    fn roll_for_compaction(&self, handle: &Arc<PartitionHandle>) -> Result<(), LogError> {
        let _append_lock = handle.tail.lock();
        handle.store.roll().map_err(|error| self.handle_write_error(handle, error))
    }

    /// Closes the active segment when `max.compaction.lag.ms` requires its compaction.
    pub(super) async fn roll_overdue_segment(
        &self,
        handle: &Arc<PartitionHandle>,
        config: &LogConfig,
    ) -> Result<(), LogError> {
        let now_ms = self.clock.expiry_now_ms();
        let Some(active_segment) = handle.store.segments().pop() else { return Ok(()) };
        let Some(cutoff_ms) = overdue_before_ms(config, now_ms) else { return Ok(()) };
        if active_segment.bytes == 0 {
            return Ok(());
        }

        let is_overdue = self.is_segment_overdue(handle, active_segment, cutoff_ms).await?;
        if is_overdue { self.roll_for_compaction(handle) } else { Ok(()) }
    }

    /// Whether a segment's largest timestamp, or that of its first batch, is before `cutoff_ms`.
    async fn is_segment_overdue(
        &self,
        handle: &Arc<PartitionHandle>,
        segment: LogSegment,
        cutoff_ms: i64,
    ) -> Result<bool, LogError> {
        // The largest timestamp is known without a read, so it is checked first. It is negative if there is none.
        if (0..cutoff_ms).contains(&segment.max_timestamp) {
            return Ok(true);
        }
        let first_timestamp = self.first_timestamp(handle, segment.offsets).await?;
        Ok(first_timestamp.is_some_and(|timestamp| timestamp < cutoff_ms))
    }

    /// Returns the cleanable segments if a pass is due, by a dirty ratio above `min_ratio` or by `max.compaction.lag.ms`.
    pub(super) async fn find_log_to_clean(
        &self,
        handle: &Arc<PartitionHandle>,
        config: &LogConfig,
        min_ratio: f64,
    ) -> Result<Option<LogToClean>, LogError> {
        let bounds = handle.bounds();
        let first_dirty = handle.tail.lock().first_dirty_offset.max(bounds.log_start);
        let now = self.clock.expiry_now_ms();
        let Some(log) = LogToClean::find(handle.store.segments(), first_dirty, bounds.last_stable, config, now) else {
            return Ok(None);
        };

        if log.dirty_ratio() > min_ratio {
            return Ok(Some(log));
        }

        let Some(cutoff_ms) = overdue_before_ms(config, now) else { return Ok(None) };
        let is_due = self.begins_before(handle, &log, cutoff_ms).await?;
        Ok(is_due.then_some(log))
    }

    /// Whether the first batch of any dirty segment is older than `cutoff_ms`.
    async fn begins_before(
        &self,
        handle: &Arc<PartitionHandle>,
        log: &LogToClean,
        cutoff_ms: i64,
    ) -> Result<bool, LogError> {
        for segment in log.dirty() {
            let from = segment.offsets.start.max(log.first_dirty);
            let first_timestamp = self.first_timestamp(handle, from..segment.offsets.end).await?;
            if first_timestamp.is_some_and(|timestamp| timestamp < cutoff_ms) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The timestamp of the first batch in `offsets`, or `None` if that batch is missing, damaged or has no timestamp.
    /// It skips empty batches without a timestamp, which fill gaps in the offsets of a mirrored topic.
    async fn first_timestamp(
        &self,
        handle: &Arc<PartitionHandle>,
        offsets: Range<Offset>,
    ) -> Result<Option<i64>, LogError> {
        let mut from = offsets.start.max(handle.bounds().log_start);
        // One batch is usually enough, so the first read asks for no more.
        let mut max_bytes = 1;
        loop {
            let slice =
                self.read(handle, ReadRange { from, until: offsets.end, max_bytes, at_least_one: true }).await?;
            let next_offset = slice.next_offset;
            let bytes = crate::read_slice(slice).await?;
            match find_first_timestamp(&bytes) {
                FirstTimestamp::Found(timestamp) => return Ok(Some(timestamp)),
                FirstTimestamp::Missing => return Ok(None),
                FirstTimestamp::OnlyGapFillers => {
                    from = next_offset;
                    max_bytes = (max_bytes * READ_GROWTH_FACTOR).min(READ_BYTES);
                }
            }
        }
    }
}

/// What one read shows about the timestamp of the first batch.
enum FirstTimestamp {
    Found(i64),
    /// There is no batch, or it is damaged, or its records have no timestamp.
    Missing,
    /// All batches of the read are empty and have no timestamp.
    OnlyGapFillers,
}

fn find_first_timestamp(bytes: &[u8]) -> FirstTimestamp {
    if bytes.is_empty() {
        return FirstTimestamp::Missing;
    }

    for batch in RecordBatches::new(bytes) {
        let Ok((header, _)) = batch else { return FirstTimestamp::Missing };
        if header.max_timestamp != NO_TIMESTAMP {
            return FirstTimestamp::Found(header.max_timestamp);
        }
        if header.count != 0 {
            return FirstTimestamp::Missing;
        }
    }
    FirstTimestamp::OnlyGapFillers
}

/// The time before which records have waited longer than `max.compaction.lag.ms`.
/// `None` if no record can be that old, as with the default lag of `i64::MAX`.
fn overdue_before_ms(config: &LogConfig, now_ms: i64) -> Option<i64> {
    let cutoff_ms = now_ms.saturating_sub(config.max_compaction_lag_ms);
    (cutoff_ms > 0).then_some(cutoff_ms)
}

/// The cleanable part of a log, as in Kafka's `LogToClean`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LogToClean {
    /// The segments that are closed, durable, and older than `min.compaction.lag.ms`.
    pub(super) segments: Vec<LogSegment>,
    pub(super) first_dirty: Offset,
    /// The end offset of the last cleanable segment.
    pub(super) end: Offset,
    pub(super) clean_bytes: u64,
    pub(super) dirty_bytes: u64,
}

impl LogToClean {
    /// Selects the cleanable segments among all of a log. Returns `None` if they have no dirty bytes.
    pub(super) fn find(
        mut segments: Vec<LogSegment>,
        first_dirty: Offset,
        last_stable: Offset,
        config: &LogConfig,
        now_ms: i64,
    ) -> Option<Self> {
        let cutoff_ms = now_ms.saturating_sub(config.min_compaction_lag_ms);
        let is_dirty = |segment: &LogSegment| segment.offsets.end > first_dirty;
        let cleanable_count = segments
            .iter()
            .take_while(|segment| {
                let is_too_recent =
                    config.min_compaction_lag_ms > 0 && is_dirty(segment) && segment.max_timestamp > cutoff_ms;
                segment.closed && segment.offsets.end <= last_stable && !is_too_recent
            })
            .count();
        segments.truncate(cleanable_count);

        let end = segments.last()?.offsets.end;
        let dirty_bytes = segments.iter().filter(|segment| is_dirty(segment)).map(|segment| segment.bytes).sum();
        let clean_bytes = segments.iter().filter(|segment| !is_dirty(segment)).map(|segment| segment.bytes).sum();
        (dirty_bytes > 0).then_some(Self { segments, first_dirty, end, clean_bytes, dirty_bytes })
    }

    pub(super) fn offsets(&self) -> Range<Offset> {
        self.segments.first().map_or(self.end, |first| first.offsets.start)..self.end
    }

    /// The segments that are at least partly dirty.
    fn dirty(&self) -> impl Iterator<Item = &LogSegment> {
        self.segments.iter().filter(|segment| segment.offsets.end > self.first_dirty)
    }

    fn dirty_ratio(&self) -> f64 {
        self.dirty_bytes as f64 / (self.clean_bytes + self.dirty_bytes) as f64
    }
}

/// Groups neighbouring segments that fit into one. With retention by time, their ages differ by at most `segment.ms`: a
/// segment is deleted as a whole, so recent records in it would keep old ones.
pub(super) fn group_segments<'a>(
    segments: &'a [LogSegment],
    config: &LogConfig,
    max_segment_bytes: u64,
) -> Vec<&'a [LogSegment]> {
    let has_time_retention = config.cleanup.delete && config.retention_ms >= 0;
    let max_age_difference = if has_time_retention { config.segment_ms } else { i64::MAX };
    let max_bytes = config.segment_bytes.min(max_segment_bytes);

    let mut groups = Vec::new();
    let mut rest = segments;
    while !rest.is_empty() {
        let count = count_mergeable(rest, max_bytes, max_age_difference);
        // A segment that exceeds the limits by itself is a group of its own.
        let (group, later_segments) = rest.split_at(count.max(1));
        groups.push(group);
        rest = later_segments;
    }
    groups
}

/// How many of the first `segments` fit into one.
fn count_mergeable(segments: &[LogSegment], max_bytes: u64, max_age_difference: i64) -> usize {
    let Some(first) = segments.first() else { return 0 };
    let mut group_bytes = 0;
    for (index, segment) in segments.iter().enumerate() {
        group_bytes += segment.bytes;
        let age_difference = segment.max_timestamp.saturating_sub(first.max_timestamp);
        let fits = group_bytes <= max_bytes
            && segment.offsets.end - first.offsets.start <= MAX_OFFSET_SPAN
            && age_difference <= max_age_difference;
        if !fits {
            return index;
        }
    }
    segments.len()
}
