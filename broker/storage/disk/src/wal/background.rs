//! The thread that provides space in the write-ahead log: it adds segments, and flushes partitions so that their entries can
//! be overwritten.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use parking_lot::MutexGuard;

use super::{BackgroundFlush, BackgroundJob, WalState, WriteAheadLog};
use crate::StoreContext;
use crate::partition::LocalPartition;

/// Threads that help to flush partitions in the background if the disk is slow.
const SLOW_DISK_HELPERS: usize = 15;

impl WriteAheadLog {
    pub(crate) fn run(&self, shared: &StoreContext) {
        let mut state = self.state.lock();
        while !state.stopped {
            match state.take_job() {
                Some(BackgroundJob::AddSegment) => self.add_segment(shared, &mut state),
                Some(BackgroundJob::FlushPartitions { up_to }) => flush_partitions_up_to(shared, &mut state, up_to),
                None => self.wake.wait(&mut state),
            }
        }
    }
}

/// Flushes the partitions that need an entry up to `sequence`. The lock is released meanwhile.
fn flush_partitions_up_to(shared: &StoreContext, state: &mut MutexGuard<'_, WalState>, sequence: u64) {
    let partitions: Vec<_> = state
        .logged_partitions
        .values()
        .filter(|logged| logged.first_sequence <= sequence)
        .filter_map(|logged| logged.handle.upgrade())
        .collect();
    MutexGuard::unlocked(state, || flush_partitions(&partitions, shared.flusher.times.is_disk_slow()));

    // A request that has arrived meanwhile stays.
    if state.background_flush == BackgroundFlush::Running {
        state.background_flush = BackgroundFlush::Idle;
    }
}

/// Flushes the files of partitions. On a fast disk they take turns, because writes to the log would wait for all
/// concurrent flushes together. On a slow disk they run concurrently, so that they share a commit of the file system.
pub(super) fn flush_partitions(partitions: &[Arc<LocalPartition>], is_disk_slow: bool) {
    let next_index = AtomicUsize::new(0);

    let helpers = if is_disk_slow { SLOW_DISK_HELPERS.min(partitions.len().saturating_sub(1)) } else { 0 };
    thread::scope(|scope| {
        for _ in 0..helpers {
            // If a thread cannot start, the others do its work.
            _ = thread::Builder::new().spawn_scoped(scope, || flush_remaining(partitions, &next_index));
        }
        flush_remaining(partitions, &next_index);
    });
}

/// Flushes partitions until none is left. All threads share `next_index`, so each partition is flushed once.
fn flush_remaining(partitions: &[Arc<LocalPartition>], next_index: &AtomicUsize) {
    loop {
        let index = next_index.fetch_add(1, Ordering::Relaxed);
        let Some(partition) = partitions.get(index) else { return };
        // This syncs the partition's file, and then calls `WriteAheadLog::release`.
        partition.sync_logged();
    }
}
