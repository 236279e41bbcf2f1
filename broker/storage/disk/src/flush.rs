//! Group commit: one flush at a time makes the appends of all partitions durable.
//!
//! Small appends go to the write-ahead log, with one write for all partitions. For large ones, the partitions' files are
//! flushed.
//!
//! A *round* flushes all partitions that have changed. The first request starts one at once, and appends during a round
//! wait for the next. If rounds are brief, the requesting thread runs the round itself (*inline*), because the hand-over to
//! the flusher thread and back would take as long. [`super::worker_calls`] keeps other requests going if that thread stalls.
//!
//! Invariant: a partition's new durable end is determined before its flush starts.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Handle, RuntimeFlavor};

use super::StoreContext;
use super::flush_batching::FlushBatching;
use super::flush_workers::FlushWorkers;
use super::fs::DataFile;
use super::partition::{LocalPartition, LoggedFile};
use super::state::LogPosition;

/// Maximum time without a flush for records that no producer waits for. It adds to the latency of consumers, who see
/// records only afterwards. With a much shorter time, a stream of acks=0 appends would flush permanently.
const SOON_DELAY: Duration = Duration::from_millis(10);
/// Maximum time without a flush when the page cache counts as durable. It limits only what a power failure can lose.
const BACKGROUND_DELAY: Duration = Duration::from_secs(1);
/// From this number of changed partitions on, one syncfs is cheaper than a flush for each.
const MIN_PARTITIONS_FOR_VOLUME_SYNC: usize = 17;

/// Flushes below this duration count as brief. An async worker that flushes cannot serve other requests meanwhile, so
/// this is about the cost of two hand-overs between threads on a busy machine. When a disk becomes slow, the flusher
/// thread takes over at once.
const BRIEF_FLUSH: Duration = Duration::from_millis(1);
/// From this average duration of a round on, the disk counts as slow.
const SLOW_FLUSH: Duration = Duration::from_millis(5);
/// The newest round contributes one part in this many to the moving average of durations.
const AVERAGED_ROUNDS: u64 = 8;
/// With more changed partitions, the flusher thread flushes.
const MAX_INLINE_PARTITIONS: usize = 64;

/// How soon a partition needs a flush, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FlushUrgency {
    None,
    /// A producer is going to wait and to call `flush`.
    Awaited,
    /// Within [`BACKGROUND_DELAY`].
    Background,
    /// Within [`SOON_DELAY`].
    Soon,
    /// An operation waits until the partition's own files are flushed.
    Files,
}

/// What a flush of one partition includes.
pub(super) struct FlushWork {
    pub(super) files: Vec<Arc<dyn DataFile>>,
    /// A file with bytes that only the write-ahead log has made durable.
    pub(super) logged: Option<LoggedFile>,
    /// The active segment.
    pub(super) active: Arc<dyn DataFile>,
    /// End of the log at the previous flush.
    pub(super) from: LogPosition,
    /// New segment files were created, so the folder needs a sync.
    pub(super) folder: bool,
    /// End of the log, which is durable after the flush.
    pub(super) mark: LogPosition,
    /// Segments were closed since the last flush, so index files have to be written.
    pub(super) rolled: bool,
    /// The files have to be flushed, also if the write-ahead log has their bytes.
    pub(super) sync: bool,
}

impl FlushWork {
    /// Whether there is nothing to flush. That happens if a partition was queued again just before the previous round took its work.
    fn is_done(&self) -> bool {
        self.files.is_empty() && !self.folder && !self.rolled && !self.sync
    }
}

/// One partition in a round.
pub(super) struct PartitionFlush {
    pub(super) partition: Arc<LocalPartition>,
    pub(super) work: FlushWork,
}

#[derive(Default)]
struct FlushQueue {
    dirty: Vec<Arc<LocalPartition>>,
    /// Partitions with closed segments that need index files and a new checkpoint.
    checkpoints: Vec<Arc<LocalPartition>>,
    /// When the next round should start. `None` if none is scheduled.
    due: Option<Instant>,
    batching: FlushBatching,
    /// A round is running.
    flushing: bool,
    stopped: bool,
}

impl FlushQueue {
    fn begin_round(&mut self) {
        self.due = None;
        self.flushing = true;
        self.batching.begin_round();
    }
}

/// Shared by the partitions, which request flushes, and the threads that flush.
#[derive(Default)]
pub(super) struct Flusher {
    queue: Mutex<FlushQueue>,
    wake: Condvar,
    wake_checkpoints: Condvar,
    /// The threads that help in rounds with more than one partition.
    pub(super) workers: FlushWorkers<PartitionFlush>,
    /// Moving average of a round's duration (ns).
    average_round_ns: AtomicU64,
    /// The observer, which is called with the duration of each round.
    observer: OnceLock<Box<dyn Fn(Duration) + Send + Sync>>,
}

impl Flusher {
    /// Requests a flush of a partition. `newly_queued` is false if the partition is already queued, and only the urgency is new.
    pub(super) fn request(&self, partition: &Arc<LocalPartition>, newly_queued: bool, urgency: FlushUrgency) {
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

        if newly_queued {
            queue.dirty.push(partition.clone());
        }
        if let Some(due) = due {
            self.set_due(&mut queue, due);
        }
    }

    /// Schedules the next round for `due`, unless it is already scheduled for an earlier time.
    fn set_due(&self, queue: &mut FlushQueue, due: Instant) {
        if queue.due.is_none_or(|scheduled| due < scheduled) {
            queue.due = Some(due);
            if !queue.flushing {
                self.wake.notify_one();
            }
        }
    }

    /// Makes the next round due now. It may still wait for more producers.
    fn set_due_now(&self, queue: &mut FlushQueue) {
        let now = Instant::now();
        let is_already_due = queue.due.is_some_and(|due| due <= now);
        let can_start = !queue.flushing && queue.batching.wait_deadline(now).is_none();
        if is_already_due && can_start {
            // The flusher thread may be delaying the round for more producers, of which this was the last.
            self.wake.notify_one();
        } else {
            self.set_due(queue, now);
        }
    }

    /// Flushes all changed partitions for a waiting producer: on this thread, or in the next round of the flusher
    /// thread.
    pub(super) fn flush_now(&self, shared: &StoreContext) {
        let mut queue = self.queue.lock();
        queue.batching.add_request();
        // If no partition is queued, another thread is about to add its partition.
        let has_few_partitions = (1..=MAX_INLINE_PARTITIONS).contains(&queue.dirty.len());
        let is_idle = !queue.flushing && !queue.stopped;
        let runs_inline = is_idle && has_few_partitions && self.can_flush_inline();
        if !runs_inline {
            return self.set_due_now(&mut queue);
        }

        let round = std::mem::take(&mut queue.dirty);
        queue.begin_round();
        drop(queue);
        shared.worker_calls.call(|| self.run_round(shared, &round));
        self.end_round();
    }

    fn can_flush_inline(&self) -> bool {
        self.average_round() < BRIEF_FLUSH
            && Handle::try_current().is_ok_and(|handle| handle.runtime_flavor() == RuntimeFlavor::MultiThread)
    }

    /// Whether the number of flushes matters more than their size.
    pub(super) fn is_disk_slow(&self) -> bool {
        self.average_round() >= SLOW_FLUSH
    }

    fn average_round(&self) -> Duration {
        Duration::from_nanos(self.average_round_ns.load(Ordering::Relaxed))
    }

    fn run_round(&self, shared: &StoreContext, round: &[Arc<LocalPartition>]) {
        let started = Instant::now();
        self.flush(shared, round);
        let took = started.elapsed();

        // Only one round runs at a time, so no other thread changes the average meanwhile.
        let old_average_ns = self.average_round_ns.load(Ordering::Relaxed);
        let new_average_ns = (old_average_ns * (AVERAGED_ROUNDS - 1) + took.as_nanos() as u64) / AVERAGED_ROUNDS;
        self.average_round_ns.store(new_average_ns, Ordering::Relaxed);
        if let Some(observer) = self.observer.get() {
            observer(took);
        }
    }

    fn end_round(&self) {
        // Waiting for more producers only helps if flushes are slow.
        let average = self.average_round();
        let slow_average = if average >= BRIEF_FLUSH { Some(average) } else { None };

        let mut queue = self.queue.lock();
        queue.flushing = false;
        queue.batching.end_round(Instant::now(), slow_average);
        if queue.due.is_some() || queue.stopped {
            self.wake.notify_one();
        }
    }

    /// Ends all threads. Queued partitions fail, because their appends do not become durable.
    pub(super) fn stop(&self) {
        let mut queue = self.queue.lock();
        queue.stopped = true;
        let unflushed: Vec<_> = queue.dirty.drain(..).collect();
        queue.checkpoints.clear();
        self.wake.notify_all();
        self.wake_checkpoints.notify_all();
        drop(queue);

        self.workers.stop();
        for partition in &unflushed {
            partition.fail("the store is closed");
        }
    }

    /// Sets the observer of rounds. Only the first call counts.
    pub(super) fn observe(&self, observer: Box<dyn Fn(Duration) + Send + Sync>) {
        _ = self.observer.set(observer);
    }

    /// Runs the flusher thread.
    pub(super) fn run(&self, shared: &StoreContext) {
        let mut round = Vec::new();
        while self.next_round(&mut round) {
            self.run_round(shared, &round);
            round.clear();
            self.end_round();
        }
    }

    /// Waits until a round is due, and takes all changed partitions. Returns false after `stop`.
    fn next_round(&self, round: &mut Vec<Arc<LocalPartition>>) -> bool {
        let mut queue = self.queue.lock();
        loop {
            if queue.stopped {
                return false;
            }
            if queue.flushing {
                self.wake.wait(&mut queue);
                continue;
            }

            let Some(due) = queue.due else {
                self.wake.wait(&mut queue);
                continue;
            };

            let now = Instant::now();
            if now < due {
                self.wake.wait_until(&mut queue, due);
            } else if let Some(deadline) = queue.batching.wait_deadline(now) {
                // The round is due, but more producers are expected to join it.
                self.wake.wait_until(&mut queue, deadline);
            } else {
                break;
            }
        }

        queue.begin_round();
        std::mem::swap(&mut queue.dirty, round);
        true
    }

    fn flush(&self, shared: &StoreContext, round: &[Arc<LocalPartition>]) {
        let flushes = round
            .iter()
            .map(|partition| PartitionFlush { partition: partition.clone(), work: partition.take_flush_work() })
            .filter(|flush| !flush.work.is_done())
            .collect();

        // The write-ahead log takes the small appends. The files of the other partitions are flushed.
        let flushes = shared.wal.write(flushes);
        if flushes.len() < MIN_PARTITIONS_FOR_VOLUME_SYNC {
            return self.workers.run_all(flushes, |flush| self.flush_one(flush));
        }

        match shared.volume.sync() {
            Ok(()) => {
                for flush in &flushes {
                    self.finish_flush(flush);
                }
            }
            Err(error) => {
                // The kernel reports an error only once, and it may concern any file. So all partitions with unflushed
                // bytes fail.
                let reason = format!("flushing the data volume failed: {error}");
                let queued: Vec<_> = self.queue.lock().dirty.clone();
                for partition in round.iter().chain(&queued) {
                    partition.fail(&reason);
                }
            }
        }
    }

    /// Flushes the files of one partition. It also runs on the threads of [`FlushWorkers`].
    pub(super) fn flush_one(&self, flush: PartitionFlush) {
        let _syncing = flush.partition.syncing.lock();
        match sync_files(&flush.partition, &flush.work) {
            Ok(()) => self.finish_flush(&flush),
            Err(error) => {
                flush.partition.fail(&format!("flushing {} failed: {error}", flush.partition.folder().display()));
            }
        }
    }

    fn finish_flush(&self, PartitionFlush { partition, work }: &PartitionFlush) {
        partition.finish_flush(work.mark);
        if let Some(logged) = &work.logged {
            partition.release_logged(logged);
        }
        if work.rolled {
            let mut queue = self.queue.lock();
            if !queue.stopped && !queue.checkpoints.iter().any(|queued| Arc::ptr_eq(queued, partition)) {
                queue.checkpoints.push(partition.clone());
                self.wake_checkpoints.notify_one();
            }
        }
    }

    /// Runs the thread that writes index files and checkpoints after segments were closed, so that recovery reads less.
    pub(super) fn run_checkpoints(&self) {
        while let Some(partition) = self.next_checkpoint() {
            // Deleted and failed partitions need no checkpoint.
            if partition.check_usable().is_err() {
                continue;
            }

            // Even an update that changes nothing writes the index files and the checkpoint.
            if let Err(error) = partition.update_state(|_| {}) {
                tracing::warn!(folder = %partition.folder().display(), %error, "partition checkpoint failed");
            }
        }
    }

    /// Waits for a partition that needs a checkpoint. Returns `None` after `stop`.
    fn next_checkpoint(&self) -> Option<Arc<LocalPartition>> {
        let mut queue = self.queue.lock();
        while !queue.stopped {
            if let Some(partition) = queue.checkpoints.pop() {
                return Some(partition);
            }
            self.wake_checkpoints.wait(&mut queue);
        }
        None
    }
}

fn sync_files(partition: &LocalPartition, work: &FlushWork) -> io::Result<()> {
    for file in &work.files {
        file.sync_data()?;
    }
    // The file with logged bytes is usually one of `files`, and is then synced only once.
    if let Some(logged) = &work.logged
        && !work.files.iter().any(|file| Arc::ptr_eq(file, &logged.file))
    {
        logged.file.sync_data()?;
    }

    if work.folder {
        partition.sync_folder()?;
    }
    Ok(())
}
