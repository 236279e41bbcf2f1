//! Log compaction, as in Kafka's `LogCleaner`: keeps the newest record of each key.
//!
//! The *dirty* part of a log is what no earlier pass has cleaned. A *pass* has these steps:
//!
//! 1. Find the cleanable segments, which are closed and durable, and check that enough of them is dirty.
//! 2. Read the dirty part, and build the *offset map*: the newest offset of each key. If the map fills up, the pass ends there.
//! 3. Rewrite the segments up to the end of the map, by the rules in [`super::compact`]. Small neighbours are merged in *groups*.
//!    The oldest group comes first, so that a tombstone is never removed before the records that it deletes.
//! 4. Store where the dirty part now begins.
//!
//! On a disk, a group's new segment needs space beside the old ones. A group that does not fit is skipped, since later ones may
//! free enough for it. The pass then omits the last step, and is *postponed* until it has a better chance.
//!
//! Both the reading and the rewriting show their batches, in log order, to a [`CleanedTransactionMetadata`]. It tells which batches
//! were aborted, and which transaction markers are still needed.

mod batches;
mod selection;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio_util::sync::CancellationToken;

use self::batches::{CleanedBatches, DryRunResult};
use self::selection::{LogToClean, group_segments};
use super::LogError;
use super::cleaned_transactions::CleanedTransactionMetadata;
use super::compact::{CompactionRules, OffsetMap};
use super::handle::PartitionHandle;
use super::header::RecordBatches;
use super::partition::{MaintenanceState, Partition};
use super::slices::{read_slice_blocking, run_blocking};
use crate::store::{BatchSlice, LogSegment, Offset, ReadRange, StoreError};

const READ_BYTES: usize = 4 << 20;
/// On a full volume, `min.cleanable.dirty.ratio` is divided by this. Without any ratio, the whole log would be rewritten again
/// and again for the few records that the previous pass has made room for.
const RATIO_DIVISOR_WHEN_FULL: f64 = 10.0;
/// A postponed pass is repeated after this time in any case, because settings change and tombstones expire (ms).
const MAX_POSTPONEMENT_MS: u64 = 3_600_000;

impl Partition {
    /// Runs one pass if enough of the log is dirty.
    pub(super) async fn compact(
        &self,
        maintenance: &mut MaintenanceState,
        stop: &CancellationToken,
    ) -> Result<(), LogError> {
        let config = self.config.load_full();
        if !config.cleanup.compact {
            return Ok(());
        }

        let handle = self.handle()?;
        let space = handle.store.compaction_space();
        // A ratio of 1 says that the topic is not to be compacted before `max.compaction.lag.ms`.
        let is_urgent = space.is_full && config.min_cleanable_dirty_ratio < 1.0;
        if is_urgent {
            self.roll_large_segment(&handle)?;
        }
        self.roll_overdue_segment(&handle, &config).await?;

        let min_ratio = config.min_cleanable_dirty_ratio / if is_urgent { RATIO_DIVISOR_WHEN_FULL } else { 1.0 };
        let Some(log) = self.find_log_to_clean(&handle, &config, min_ratio).await? else { return Ok(()) };
        if let Some(pass) = &maintenance.postponed_pass
            && pass.would_fail_again(&log, space.usable_bytes, self.clock.now_ms())
        {
            return Ok(());
        }
        maintenance.postponed_pass = None;

        let offset_map = self.build_offset_map(&handle, &log, stop).await?;
        let pass_end = offset_map.end;
        if pass_end <= log.first_dirty {
            return Ok(());
        }

        // At least the header of each producer's last batch has to stay.
        let last_records = handle.tail.lock().producers.last_records();
        let rules = Arc::new(CompactionRules {
            offset_map,
            // The earlier of this machine's and the cluster's time, so that nothing expires too soon.
            now_ms: self.clock.expiry_now_ms(),
            delete_retention_ms: config.delete_retention_ms,
            last_records,
            has_skipped_segment: AtomicBool::new(false),
        });

        let segment_count = log.segments.partition_point(|segment| segment.offsets.start < pass_end);
        let log_start = handle.bounds().log_start;
        let mut transaction_metadata =
            CleanedTransactionMetadata::new(handle.transactions.lock().aborted_transactions_from(log_start));
        let max_group_bytes = handle.store.max_segment_bytes().min(space.usable_bytes);
        let mut skipped_sizes = Vec::new();
        for group in group_segments(&log.segments[..segment_count], &config, max_group_bytes) {
            if stop.is_cancelled() {
                return Ok(());
            }
            self.check_open()?;

            let cleaned_group = self.clean_segments(&handle, group, &rules, transaction_metadata).await?;
            transaction_metadata = cleaned_group.metadata_at_end;
            if let Some(bytes) = cleaned_group.skipped_bytes {
                rules.has_skipped_segment.store(true, Ordering::Relaxed);
                skipped_sizes.push(bytes);
            }
        }

        if let Some(needed_bytes) = skipped_sizes.into_iter().min() {
            let id = self.id();
            tracing::warn!(
                topic = %id.topic, partition = id.index, needed_bytes, usable_bytes = space.usable_bytes,
                "compaction postponed: a segment needs more free space; enlarge the volume, or delete other data"
            );
            let pass = PostponedPass { offsets: log.offsets(), needed_bytes, at_ms: self.clock.now_ms() };
            maintenance.postponed_pass = Some(pass);
            return Ok(());
        }

        // The dirty part now begins here. The checkpoint below stores that.
        handle.tail.lock().first_dirty_offset = pass_end;
        // Forget only the aborted transactions that the previous pass has removed. Running reads may still use the segments that
        // this pass has replaced, and need to know the aborted transactions in them.
        handle.transactions.lock().forget_aborted_below(log.first_dirty);
        self.checkpoint(maintenance).await
    }

    /// Reads the keys of the dirty part. The map ends early if it fills up, or if `stop` is cancelled.
    async fn build_offset_map(
        &self,
        handle: &Arc<PartitionHandle>,
        log: &LogToClean,
        stop: &CancellationToken,
    ) -> Result<OffsetMap, LogError> {
        let mut offset_map = OffsetMap::default();
        let mut transaction_metadata =
            CleanedTransactionMetadata::new(handle.transactions.lock().aborted_transactions_from(log.first_dirty));

        let mut from = log.first_dirty;
        while from < log.end && !offset_map.is_full() && !stop.is_cancelled() {
            let read = ReadRange { from, until: log.end, max_bytes: READ_BYTES, at_least_one: true };
            let slice = self.read(handle, read).await?;
            let next_offset = slice.next_offset;
            // The blocking thread has to own both values, so they move there and back.
            (offset_map, transaction_metadata) = run_blocking(move || {
                add_keys(&slice, from, &mut offset_map, &mut transaction_metadata)?;
                Ok((offset_map, transaction_metadata))
            })
            .await?;

            if next_offset <= from {
                // Earlier passes have removed all batches up to the end.
                offset_map.end = log.end;
                break;
            }
            from = next_offset;
        }
        Ok(offset_map)
    }

    /// Replaces a group of segments by one, if there is space for it.
    async fn clean_segments(
        &self,
        handle: &Arc<PartitionHandle>,
        group: &[LogSegment],
        rules: &Arc<CompactionRules>,
        transaction_metadata: CleanedTransactionMetadata,
    ) -> Result<CleanedGroup, LogError> {
        let offsets = match group {
            [] => return Ok(CleanedGroup { metadata_at_end: transaction_metadata, skipped_bytes: None }),
            [segment] => segment.offsets.clone(),
            [first, .., last] => first.offsets.start..last.offsets.end,
        };
        let mut slices = Vec::new();
        for segment in group {
            self.read_segment(handle, segment, &mut slices).await?;
        }

        // A dry run finds out whether compaction would change any batch, and how much it would keep.
        let dry_run = CleanedBatches::new(slices.clone(), Arc::clone(rules), transaction_metadata.clone());
        let DryRunResult { has_changes, kept_bytes, metadata_at_end } =
            run_blocking(move || dry_run.finish_dry_run()).await?;

        let space = handle.store.compaction_space();
        if kept_bytes > space.usable_bytes {
            return Ok(CleanedGroup { metadata_at_end, skipped_bytes: has_changes.then_some(kept_bytes) });
        }

        // Unchanged segments are rewritten too: to merge them, or if they are still in the database that had
        // the partition before it moved, and the rewrite frees their space there.
        let should_merge = group.len() > 1 && !space.is_full;
        if has_changes || should_merge || handle.store.is_foreign(offsets.clone()) {
            // Compaction may leave empty batches. Fetches look for those only below this offset, so raise it first.
            handle.empty_batches_end.fetch_max(offsets.end, Ordering::AcqRel);
            let batches = Box::new(CleanedBatches::new(slices, Arc::clone(rules), transaction_metadata));
            let replacement = handle.store.replace_sized(offsets, kept_bytes, batches);
            replacement.await.map_err(|error| self.handle_write_error(handle, error))?;
        }
        Ok(CleanedGroup { metadata_at_end, skipped_bytes: None })
    }

    /// Adds to `slices` all batches of a segment from the log start on.
    async fn read_segment(
        &self,
        handle: &Arc<PartitionHandle>,
        segment: &LogSegment,
        slices: &mut Vec<BatchSlice>,
    ) -> Result<(), LogError> {
        let until = segment.offsets.end;
        let mut from = segment.offsets.start.max(handle.bounds().log_start);
        let reads_whole_segment = from == segment.offsets.start;
        let mut bytes = 0;

        while from < until {
            let slice = self.read(handle, ReadRange { from, until, max_bytes: READ_BYTES, at_least_one: true }).await?;
            if slice.next_offset <= from {
                break;
            }
            bytes += slice.len() as u64;
            from = slice.next_offset;
            slices.push(slice);
        }

        // Fail if the reads have missed batches, because replacing the segment would lose them.
        if reads_whole_segment && bytes != segment.bytes {
            let text = format!("{bytes} of {} bytes were read from offset {}", segment.bytes, segment.offsets.start);
            return Err(StoreError::Rejected(Arc::from(text)).into());
        }
        Ok(())
    }
}

struct CleanedGroup {
    metadata_at_end: CleanedTransactionMetadata,
    /// The size of the new segment, if the group was skipped because that does not fit.
    skipped_bytes: Option<u64>,
}

/// A pass that has skipped segments for lack of space.
#[derive(Debug)]
pub(super) struct PostponedPass {
    /// The offsets of the cleanable segments.
    offsets: Range<Offset>,
    /// The size of the smallest new segment that did not fit.
    needed_bytes: u64,
    at_ms: i64,
}

impl PostponedPass {
    /// Whether another pass would read the whole log only to come to the same result.
    fn would_fail_again(&self, log: &LogToClean, usable_bytes: u64, now_ms: i64) -> bool {
        let is_recent = now_ms.abs_diff(self.at_ms) < MAX_POSTPONEMENT_MS;
        is_recent && log.offsets() == self.offsets && usable_bytes < self.needed_bytes
    }
}

/// Adds the keys of a slice, which was read at offset `from`, until the map is full. Blocks.
fn add_keys(
    slice: &BatchSlice,
    from: Offset,
    offset_map: &mut OffsetMap,
    transaction_metadata: &mut CleanedTransactionMetadata,
) -> Result<(), StoreError> {
    let bytes = read_slice_blocking(slice)?;
    let mut buffer = Vec::new();
    for batch in RecordBatches::new(&bytes) {
        let (header, batch) = batch.map_err(|error| cleaning_error(from, error))?;
        offset_map
            .add(&header, batch, transaction_metadata, &mut buffer)
            .map_err(|error| cleaning_error(header.base_offset, error))?;
        if offset_map.is_full() {
            break;
        }
    }
    Ok(())
}

fn cleaning_error(offset: Offset, error: impl std::fmt::Display) -> StoreError {
    StoreError::Rejected(Arc::from(format!("the batch at offset {offset} cannot be compacted: {error}")))
}
