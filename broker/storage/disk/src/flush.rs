//! Group commit: one flush at a time makes the appends of all partitions durable.
//!
//! An append only writes to the page cache, and queues its partition with [`Flusher::request`]. A *round* then flushes
//! all queued partitions, and appends that arrive meanwhile wait for the next round. A round has these steps:
//!
//! 1. Take each partition's [`FlushWork`], which includes the current end of its log.
//! 2. Copy small appends to the write-ahead log, with one write.
//! 3. Sync the files of the other partitions: in parallel if they are few, or else with one sync of the whole volume.
//!
//! A partition's durable end then advances to the end that was taken before the flush, since the flush may have missed later
//! appends. After an error, the partition fails.
//!
//! # Threads
//!
//! - The flusher thread runs rounds when they are due.
//! - If the disk is fast, a producer's async worker runs the round itself (*inline*), because the hand-over to the
//!   flusher thread and back would take as long.
//! - The checkpoint thread writes index files for closed segments, and [checkpoints](crate::checkpoint).

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::runtime::{Handle, RuntimeFlavor};

use super::StoreContext;
use super::flush_batching::FlushBatching;
use super::flush_times::FlushTimes;
use super::flush_workers::FlushWorkers;
use super::fs::DataFile;
use super::partition::{LocalPartition, LoggedFile};
use super::state::LogPosition;

/// Maximum time without a flush for records that no producer waits for (acks=0). Consumers see records only after their
/// flush, so a longer time adds to their latency. With a much shorter time, a stream of such appends would keep the
/// disk flushing.
const SOON_DELAY: Duration = Duration::from_millis(10);
/// Maximum time without a flush when the page cache counts as durable. It limits only what a power failure can lose.
const BACKGROUND_DELAY: Duration = Duration::from_secs(1);
/// From this number of changed partitions on, one syncfs is cheaper than a flush for each.
const MIN_PARTITIONS_FOR_VOLUME_SYNC: usize = 17;

/// A round with more partitions than this never runs inline.
const MAX_INLINE_PARTITIONS: usize = 64;

/// What a partition asks of the flusher. A request replaces a pending one only if it comes later in this list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FlushUrgency {
    /// The state of a partition that is not queued. It is never requested.
    None,
    /// No round is scheduled yet: the producer starts one with [`Flusher::flush_now`] when it has appended all its
    /// batches.
    Awaited,
    /// Within [`BACKGROUND_DELAY`].
    Background,
    /// Within [`SOON_DELAY`].
    Soon,
    /// At once, and by a sync of the partition's own files instead of the write-ahead log. Checkpoints and the deletion of
    /// old records wait for this.
    Files,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestChange {
    /// No request was pending.
    Queued,
    /// A less urgent request was pending.
    Raised,
    Unchanged,
}

/// The files of one partition that a round has to flush, and the range of the log that becomes durable.
pub(super) struct FlushWork {
    /// The segment files that were written since the previous flush.
    pub(super) written_files: Vec<Arc<dyn DataFile>>,
    /// The segment file that earlier rounds left unsynced, because they copied its new bytes to the write-ahead log.
    pub(super) logged_file: Option<LoggedFile>,
    pub(super) active: Arc<dyn DataFile>,
    pub(super) previous_end: LogPosition,
    /// If so, the folder needs a sync.
    pub(super) has_created_segment: bool,
    /// End of the log, which is durable after the flush.
    pub(super) end: LogPosition,
    /// If so, the closed segment's index files have to be written.
    pub(super) has_rolled: bool,
    /// Whether the request had [`FlushUrgency::Files`], so that the write-ahead log must not be used.
    pub(super) is_sync_requested: bool,
}

impl FlushWork {
    /// Whether there is nothing to flush. That happens if a partition was queued again just before the previous round
    /// took its work.
    fn is_done(&self) -> bool {
        let has_changes = !self.written_files.is_empty() || self.has_created_segment || self.has_rolled;
        !has_changes && !self.is_sync_requested
    }
}

pub(super) struct PartitionFlush {
    pub(super) partition: Arc<LocalPartition>,
    pub(super) work: FlushWork,
}

#[derive(Default)]
struct FlushQueue {
    /// The partitions that the next round flushes.
    partitions: Vec<Arc<LocalPartition>>,
    /// Partitions with closed segments that need index files and a new checkpoint.
    partitions_to_checkpoint: Vec<Arc<LocalPartition>>,
    next_round_due: Option<Instant>,
    /// Decides whether a due round waits a little for more producers.
    batching: FlushBatching,
    is_round_running: bool,
    stopped: bool,
}

/// When the flusher thread may start the next round.
enum RoundStart {
    Now,
    NotBefore(Instant),
    /// No round is scheduled, or an inline round has to end first.
    Unknown,
}

impl FlushQueue {
    fn next_start(&self) -> RoundStart {
        if self.is_round_running {
            return RoundStart::Unknown;
        }
        let Some(due) = self.next_round_due else { return RoundStart::Unknown };

        let now = Instant::now();
        if now < due {
            return RoundStart::NotBefore(due);
        }
        match self.batching.wait_deadline(now) {
            // The round is due, but more producers are expected to join it.
            Some(deadline) => RoundStart::NotBefore(deadline),
            None => RoundStart::Now,
        }
    }

    fn begin_round(&mut self) {
        self.next_round_due = None;
        self.is_round_running = true;
        self.batching.begin_round();
    }
}

/// Shared by the partitions, which request flushes, and the threads that flush.
#[derive(Default)]
pub(super) struct Flusher {
    queue: Mutex<FlushQueue>,
    wake_flusher: Condvar,
    wake_checkpoints: Condvar,
    /// The threads that help in rounds with more than one partition.
    pub(super) workers: FlushWorkers<PartitionFlush>,
    pub(super) times: FlushTimes,
    /// Whether a sync of the whole volume has ever failed. Later ones succeed although a file may still lack its bytes.
    has_volume_sync_failed: AtomicBool,
    round_duration_observer: OnceLock<Box<dyn Fn(Duration) + Send + Sync>>,
}

impl Flusher {
    pub(super) fn request(&self, partition: &Arc<LocalPartition>, change: RequestChange, urgency: FlushUrgency) {
        let now = Instant::now();
        let due = match urgency {
            FlushUrgency::Files | FlushUrgency::None => Some(now),
            FlushUrgency::Soon => Some(now + SOON_DELAY),
            FlushUrgency::Background => Some(now + BACKGROUND_DELAY),
            FlushUrgency::Awaited => None,
        };

        let mut queue = self.queue.lock();
        if queue.stopped {
            drop(queue);
            partition.fail("the store is closed");
            return;
        }

        if change == RequestChange::Queued {
            queue.partitions.push(partition.clone());
        }
        if let Some(due) = due {
            self.set_due(&mut queue, due);
        }
    }

    /// Schedules the next round for `due`, unless it is already scheduled for an earlier time.
    fn set_due(&self, queue: &mut FlushQueue, due: Instant) {
        if queue.next_round_due.is_none_or(|scheduled| due < scheduled) {
            queue.next_round_due = Some(due);
            if !queue.is_round_running {
                self.wake_flusher.notify_one();
            }
        }
    }

    /// Makes the next round due now. [`FlushBatching`] may still delay it briefly, so that more producers share it.
    fn set_due_now(&self, queue: &mut FlushQueue) {
        let now = Instant::now();
        let is_already_due = queue.next_round_due.is_some_and(|due| due <= now);
        if !is_already_due {
            self.set_due(queue, now);
            return;
        }

        // The flusher thread may be delaying the due round for more producers. The last of them ends that wait.
        let expects_more_producers = queue.batching.wait_deadline(now).is_some();
        if !queue.is_round_running && !expects_more_producers {
            self.wake_flusher.notify_one();
        }
    }

    /// Flushes all changed partitions for a waiting producer: on this thread, or in the next round of the flusher
    /// thread.
    pub(super) fn flush_now(&self, shared: &StoreContext) {
        let mut queue = self.queue.lock();
        queue.batching.add_request();

        // A partition sets its `pending_request` before it calls `request`, so the queue can be empty while another thread
        // is between these two steps. An inline round would miss that partition, so the flusher thread takes this case.
        let has_few_partitions = (1..=MAX_INLINE_PARTITIONS).contains(&queue.partitions.len());
        let is_idle = !queue.is_round_running && !queue.stopped;
        let runs_inline = is_idle && has_few_partitions && self.can_flush_inline();
        if !runs_inline {
            self.set_due_now(&mut queue);
            return;
        }

        let partitions = std::mem::take(&mut queue.partitions);
        queue.begin_round();
        drop(queue);
        shared.worker_calls.call(|| self.run_round(shared, &partitions));
        self.end_round();
    }

    /// Whether the disk is fast, and the runtime is multi-threaded, so that other threads can serve requests during the
    /// round.
    fn can_flush_inline(&self) -> bool {
        self.times.is_disk_fast()
            && Handle::try_current().is_ok_and(|handle| handle.runtime_flavor() == RuntimeFlavor::MultiThread)
    }

    /// Flushes the partitions, and records how long that took.
    fn run_round(&self, shared: &StoreContext, partitions: &[Arc<LocalPartition>]) {
        let started_at = Instant::now();
        let flushes: Vec<_> = partitions
            .iter()
            .map(|partition| PartitionFlush { partition: partition.clone(), work: partition.take_flush_work() })
            .filter(|flush| !flush.work.is_done())
            .collect();
        // A round without work would make any disk look fast.
        if flushes.is_empty() {
            return;
        }

        self.flush(shared, flushes, partitions);

        let duration = started_at.elapsed();
        self.times.record(duration);
        if let Some(observer) = self.round_duration_observer.get() {
            observer(duration);
        }
    }

    /// Allows the next round to start, and wakes the flusher thread if one was scheduled meanwhile.
    fn end_round(&self) {
        // Waiting for more producers does not pay on a fast disk. `None` turns the wait off.
        let average_unless_fast = if self.times.is_disk_fast() { None } else { Some(self.times.average()) };

        let mut queue = self.queue.lock();
        queue.is_round_running = false;
        queue.batching.end_round(Instant::now(), average_unless_fast);
        if queue.next_round_due.is_some() || queue.stopped {
            self.wake_flusher.notify_one();
        }
    }

    /// Ends all threads. Queued partitions fail, because their appends do not become durable.
    pub(super) fn stop(&self) {
        let mut queue = self.queue.lock();
        queue.stopped = true;
        let unflushed_partitions = std::mem::take(&mut queue.partitions);
        queue.partitions_to_checkpoint.clear();
        self.wake_flusher.notify_all();
        self.wake_checkpoints.notify_all();
        drop(queue);

        self.workers.stop();
        for partition in &unflushed_partitions {
            partition.fail("the store is closed");
        }
    }

    /// Sets the observer of rounds. Only the first call counts.
    pub(super) fn observe(&self, observer: Box<dyn Fn(Duration) + Send + Sync>) {
        _ = self.round_duration_observer.set(observer);
    }

    pub(super) fn run(&self, shared: &StoreContext) {
        // This list and the queue's are swapped in each round, so that their memory is reused.
        let mut partitions = Vec::new();
        while let Some(mut queue) = self.next_round() {
            queue.begin_round();
            std::mem::swap(&mut queue.partitions, &mut partitions);
            drop(queue);

            self.run_round(shared, &partitions);
            partitions.clear();
            self.end_round();
        }
    }

    /// Waits until the next round may start, and returns the locked queue. Returns `None` after `stop`.
    fn next_round(&self) -> Option<MutexGuard<'_, FlushQueue>> {
        let mut queue = self.queue.lock();
        while !queue.stopped {
            match queue.next_start() {
                RoundStart::Now => return Some(queue),
                RoundStart::NotBefore(time) => {
                    self.wake_flusher.wait_until(&mut queue, time);
                }
                RoundStart::Unknown => self.wake_flusher.wait(&mut queue),
            }
        }
        None
    }

    /// Makes the appends of these partitions durable, through the write-ahead log or by syncing their files.
    fn flush(&self, shared: &StoreContext, flushes: Vec<PartitionFlush>, partitions: &[Arc<LocalPartition>]) {
        // The write-ahead log makes the small appends durable, and returns the flushes that it did not take.
        let file_flushes = shared.wal.write(flushes);
        if file_flushes.len() < MIN_PARTITIONS_FOR_VOLUME_SYNC {
            self.workers.run_all(file_flushes, |flush| self.flush_one(flush));
        } else {
            self.flush_volume(shared, file_flushes, partitions);
        }
    }

    /// Completes `flushes` with one sync of the whole volume. `round_partitions` also includes the partitions that the
    /// write-ahead log has served in this round: a failed sync may have lost their bytes too.
    fn flush_volume(
        &self,
        shared: &StoreContext,
        flushes: Vec<PartitionFlush>,
        round_partitions: &[Arc<LocalPartition>],
    ) {
        let is_reliable = shared.volume.is_sync_reliable() && !self.has_volume_sync_failed.load(Ordering::Relaxed);
        match shared.volume.sync() {
            Ok(()) if is_reliable => {
                for flush in &flushes {
                    self.finish_flush(flush);
                }
            }
            // Each file is asked for its errors. That is quick, because it has little left to write.
            Ok(()) => self.workers.run_all(flushes, |flush| self.flush_one(flush)),
            Err(error) => {
                self.has_volume_sync_failed.store(true, Ordering::Relaxed);

                // The kernel reports an error only once, and it may concern any file. So all partitions with unflushed
                // bytes fail.
                let reason = format!("flushing the data volume failed: {error}");
                let queued_partitions = self.queue.lock().partitions.clone();
                for partition in round_partitions.iter().chain(&queued_partitions) {
                    partition.fail(&reason);
                }
            }
        }
    }

    /// Flushes the files of one partition. It also runs on the threads of [`FlushWorkers`].
    pub(super) fn flush_one(&self, flush: PartitionFlush) {
        // The write-ahead log's thread syncs these files too. Of two concurrent syncs, only one would see an error.
        let _syncing = flush.partition.sync_lock.lock();
        match sync_files(&flush.partition, &flush.work) {
            Ok(()) => self.finish_flush(&flush),
            Err(error) => {
                flush.partition.fail(&format!("flushing {} failed: {error}", flush.partition.folder().display()));
            }
        }
    }

    /// Advances a partition's durable end after its files were synced.
    fn finish_flush(&self, PartitionFlush { partition, work }: &PartitionFlush) {
        partition.finish_flush(work.end);
        if let Some(logged_file) = &work.logged_file {
            // This file was synced too, so the write-ahead log no longer has to keep a copy of its bytes.
            partition.release_logged(logged_file);
        }
        if work.has_rolled {
            self.request_checkpoint(partition);
        }
    }

    fn request_checkpoint(&self, partition: &Arc<LocalPartition>) {
        let mut queue = self.queue.lock();
        if queue.stopped {
            return;
        }

        let is_queued = queue.partitions_to_checkpoint.iter().any(|other| Arc::ptr_eq(other, partition));
        if !is_queued {
            queue.partitions_to_checkpoint.push(partition.clone());
            self.wake_checkpoints.notify_one();
        }
    }

    /// Runs the thread that writes index files and checkpoints after segments were closed, so that recovery reads less.
    pub(super) fn run_checkpoints(&self) {
        while let Some(partition) = self.next_checkpoint() {
            // Deleted and failed partitions need no checkpoint.
            if partition.check_usable().is_err() {
                continue;
            }

            if let Err(error) = partition.advance_checkpoint() {
                tracing::warn!(folder = %partition.folder().display(), %error, "partition checkpoint failed");
            }
        }
    }

    /// Waits for a partition that needs a checkpoint. Returns `None` after `stop`.
    fn next_checkpoint(&self) -> Option<Arc<LocalPartition>> {
        let mut queue = self.queue.lock();
        while !queue.stopped {
            if let Some(partition) = queue.partitions_to_checkpoint.pop() {
                return Some(partition);
            }
            self.wake_checkpoints.wait(&mut queue);
        }
        None
    }
}

fn sync_files(partition: &LocalPartition, work: &FlushWork) -> io::Result<()> {
    for file in &work.written_files {
        file.sync_data()?;
    }

    if let Some(logged_file) = &work.logged_file {
        let is_synced_already = work.written_files.iter().any(|file| Arc::ptr_eq(file, &logged_file.file));
        if !is_synced_already {
            logged_file.file.sync_data()?;
        }
    }

    if work.has_created_segment {
        partition.sync_folder()?;
    }
    Ok(())
}
