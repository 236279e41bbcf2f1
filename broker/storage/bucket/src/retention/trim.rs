//! Moves a partition's log start, which is how its oldest records are deleted.

use lockgate_log::store::{Offset, StoreError};

use super::super::keys;
use super::super::partition::{BucketPartition, PartitionLog};
use super::super::partition_handle::BucketPartitionHandle;
use super::super::rejected;
use super::super::writer::WriteOp;

impl BucketPartitionHandle {
    /// Moves the log start forward, durably. It never moves back.
    pub(crate) async fn advance_log_start(&self, log_start: Offset) -> Result<(), StoreError> {
        {
            let log = self.partition.log.lock();
            log.check_usable(self.generation)?;
            let end = log.end();
            if log_start > end {
                return Err(rejected(format_args!("the log start cannot move to {log_start}, beyond the end {end}")));
            }
            // Compare with the durable log start: the one in memory may come from an earlier call that still waits for the bucket.
            if log_start <= self.partition.durable_log_start() {
                return Ok(());
            }
        }
        self.wait_durable(log_start).await?;

        let (removed_starts, durable_write) = {
            let mut log = self.partition.log.lock();
            log.check_usable(self.generation)?;
            debug_assert!(log_start <= log.durable.borrow().end, "the log start does not pass the durable end");
            log.log_start = log.log_start.max(log_start);
            log.tail.remove_below(log_start);

            let removed_starts = log.closed_below(log_start);
            // The row stores `log.log_start`, and not the argument: a concurrent trim may have gone further, and must not be undone.
            let mut ops = vec![self.partition.update_op(&log)];
            ops.extend(
                removed_starts.iter().map(|start| WriteOp::Delete(keys::segment(self.partition.number, *start))),
            );
            (removed_starts, self.shard.write_durably(ops, log.next_route())?)
        };

        durable_write.await?;
        self.partition.finish_trim(log_start, &removed_starts);
        Ok(())
    }
}

impl PartitionLog {
    /// The starts of the closed segments that end at or below an offset.
    pub(crate) fn closed_below(&self, offset: Offset) -> Vec<Offset> {
        let closed = &self.segments[..self.segments.len().saturating_sub(1)];
        closed.iter().take_while(|segment| segment.row.end <= offset).map(|segment| segment.start).collect()
    }
}

impl BucketPartition {
    /// Notes that a log start is durable, and forgets the segments with the sorted `removed_starts`. Only now may compaction drop
    /// their records, because a crash can no longer restore the old log start.
    pub(crate) fn finish_trim(&self, log_start: Offset, removed_starts: &[Offset]) {
        self.advance_durable_log_start(log_start);
        self.log.lock().segments.retain(|segment| removed_starts.binary_search(&segment.start).is_err());
    }
}
