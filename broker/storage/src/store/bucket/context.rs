//! What the tasks and partition handles of an open shard share: the database, the queue of writes, and the memory limit.
//!
//! Invariant: after [`ShardContext::fail`], nothing more is written or acknowledged through this shard.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use slatedb::Db;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::clock::ClusterClock;
use super::journal::{MAX_UNDURABLE_AGE, ShardJournal};
use super::partition::BucketPartition;
use super::registry::PartitionRegistry;
use super::settings::BucketSettings;
use super::unknown;
use super::writer::{WriteCallback, WriteCommand, WriteOp};
use crate::store::{Offset, StoreError};

pub(super) struct ShardContext {
    /// For reads. Only the shard's own tasks write and flush.
    pub(super) db: Db,
    pub(super) epoch: i32,
    pub(super) clock: Arc<ClusterClock>,
    pub(super) settings: BucketSettings,
    pub(super) registry: Arc<PartitionRegistry>,
    /// Notified after each write.
    pub(super) flush_requested: Notify,
    /// Someone waits for the bucket since the last flush, although a journal acknowledges.
    bucket_awaited: AtomicBool,
    journal: OnceLock<Arc<dyn ShardJournal>>,
    /// All journal members have the writes up to this one.
    journaled: watch::Sender<u64>,
    /// Something was written since the last flush of the memtable.
    pub(super) memtable_changed: AtomicBool,
    commands: mpsc::UnboundedSender<WriteCommand>,
    /// No more commands are accepted.
    writes_stopped: AtomicBool,
    memory: RecordMemory,
    failed: watch::Sender<Option<Arc<str>>>,
    stop: CancellationToken,
}

/// Memory of a shard's records, beside SlateDB's own.
#[derive(Default)]
struct RecordMemory {
    /// Bytes that are not durable.
    undurable: AtomicUsize,
    /// Since when the oldest of them waits.
    oldest_undurable: Mutex<Option<Instant>>,
    durable: Mutex<DurableBatches>,
}

/// Durable batches that are still in memory, oldest first.
#[derive(Default)]
struct DurableBatches {
    batches: VecDeque<(Arc<BucketPartition>, Offset, usize)>,
    bytes: usize,
}

impl ShardContext {
    pub(super) fn new(
        db: Db,
        epoch: i32,
        clock: Arc<ClusterClock>,
        settings: BucketSettings,
        registry: Arc<PartitionRegistry>,
        commands: mpsc::UnboundedSender<WriteCommand>,
        stop: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            db,
            epoch,
            clock,
            settings,
            registry,
            flush_requested: Notify::new(),
            bucket_awaited: AtomicBool::new(false),
            journal: OnceLock::new(),
            journaled: watch::Sender::new(0),
            memtable_changed: AtomicBool::new(false),
            commands,
            writes_stopped: AtomicBool::new(false),
            memory: RecordMemory::default(),
            failed: watch::Sender::new(None),
            stop,
        })
    }

    /// Ends the shard and all handles of its partitions. Only the first reason counts.
    pub(super) fn fail(&self, reason: &str) {
        let reason: Arc<str> = Arc::from(reason);
        let first = self.failed.send_if_modified(|failed| {
            let first = failed.is_none();
            failed.get_or_insert_with(|| reason.clone());
            first
        });
        if first {
            self.registry.all().iter().for_each(|partition| partition.fail(&reason));
            self.stop.cancel();
            *self.memory.durable.lock() = DurableBatches::default();
        }
    }

    pub(super) fn failed(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.failed.subscribe()
    }

    pub(super) fn check_usable(&self) -> Result<(), StoreError> {
        match &*self.failed.borrow() {
            Some(reason) => Err(StoreError::Unknown(reason.clone())),
            None => Ok(()),
        }
    }

    /// The error for a caller whose write was dropped.
    pub(super) fn dropped_write_error(&self) -> StoreError {
        let reason = self.failed.borrow().clone();
        StoreError::Unknown(reason.unwrap_or_else(|| Arc::from("the shard is closed")))
    }

    pub(super) fn stop_writes(&self) {
        self.writes_stopped.store(true, Ordering::Release);
    }

    pub(super) fn are_writes_stopped(&self) -> bool {
        self.writes_stopped.load(Ordering::Acquire)
    }

    /// Whether the shard failed, or moves to another broker.
    pub(super) fn is_ending(&self) -> bool {
        self.are_writes_stopped() || self.failed.borrow().is_some()
    }

    pub(super) fn send(&self, ops: Vec<WriteOp>, callback: WriteCallback) -> Result<(), StoreError> {
        if self.are_writes_stopped() {
            return Err(unknown("the shard is released"));
        }
        self.commands.send(WriteCommand { ops, callback }).map_err(|_| self.dropped_write_error())
    }

    /// Writes changes, and waits until they and all earlier ones are readable.
    pub(super) async fn write(&self, ops: Vec<WriteOp>) -> Result<(), StoreError> {
        let (sender, readable) = oneshot::channel();
        self.send(ops, WriteCallback::Readable(sender))?;
        readable.await.map_err(|_| self.dropped_write_error())
    }

    /// Sends changes at once. The returned future waits until they and all earlier ones are durable.
    pub(super) fn write_durably(
        &self,
        ops: Vec<WriteOp>,
    ) -> Result<impl Future<Output = Result<(), StoreError>> + Send + '_, StoreError> {
        let (sender, durable) = oneshot::channel();
        self.send(ops, WriteCallback::Durable(sender))?;
        Ok(async move { durable.await.map_err(|_| self.dropped_write_error()) })
    }

    pub(super) fn attach_journal(&self, journal: Arc<dyn ShardJournal>) {
        // Only the first journal counts.
        let _ = self.journal.set(journal);
    }

    pub(super) fn journal(&self) -> Option<&Arc<dyn ShardJournal>> {
        self.journal.get()
    }

    pub(super) fn acknowledge(&self, sequence: u64) {
        self.journaled.send_if_modified(|journaled| {
            let is_newer = sequence > *journaled;
            *journaled = sequence.max(*journaled);
            is_newer
        });
    }

    /// Changes when journal members acknowledge writes.
    pub(super) fn journaled(&self) -> watch::Receiver<u64> {
        self.journaled.subscribe()
    }

    /// The writes up to this one are acknowledged. `durable`: the bucket has these.
    pub(super) fn acknowledged(&self, durable: u64) -> u64 {
        match self.undurable_age().is_some_and(|age| age > MAX_UNDURABLE_AGE) {
            true => durable,
            false => durable.max(*self.journaled.borrow()),
        }
    }

    /// Makes the flusher use the interval that applies without a journal.
    pub(super) fn request_flush(&self) {
        self.bucket_awaited.store(true, Ordering::Release);
        self.flush_requested.notify_one();
    }

    /// Whether the next flush can wait, because journal members acknowledge.
    pub(super) fn may_flush_late(&self) -> bool {
        !self.bucket_awaited.load(Ordering::Acquire) && self.journal().is_some_and(|journal| journal.acknowledges())
    }

    pub(super) fn flush_starts(&self) {
        self.bucket_awaited.store(false, Ordering::Release);
    }

    /// Reserves memory for a batch until it is durable. Returns false above the limit, which is a quarter higher for internal
    /// topics, so that a slow bucket does not stop the coordinators first.
    pub(super) fn reserve_memory(&self, bytes: usize, internal: bool) -> bool {
        let limit = self.settings.max_undurable_bytes;
        let limit = if internal { limit + limit / 4 } else { limit };
        let reserved = self.memory.undurable.fetch_update(Ordering::AcqRel, Ordering::Acquire, |used| {
            // A batch above the limit is accepted when no other waits.
            (used == 0 || used + bytes <= limit).then_some(used + bytes)
        });
        if reserved == Ok(0) {
            *self.memory.oldest_undurable.lock() = Some(Instant::now());
        }
        reserved.is_ok()
    }

    /// Releases the reserved memory of batches that became durable. The newest ones stay in memory for consumers, up to
    /// `recent_bytes`. `oldest`: since when the next write waits.
    pub(super) fn release_memory(&self, batches: Vec<(Arc<BucketPartition>, Offset, usize)>, oldest: Option<Instant>) {
        if batches.is_empty() {
            return;
        }
        let bytes: usize = batches.iter().map(|(_, _, bytes)| bytes).sum();
        {
            // Locked before the release, so that a new reservation sets its time after this.
            let mut since = self.memory.oldest_undurable.lock();
            let left = self.memory.undurable.fetch_sub(bytes, Ordering::AcqRel).saturating_sub(bytes);
            *since = (left > 0).then(|| oldest.unwrap_or_else(Instant::now));
        }
        let mut durable = self.memory.durable.lock();
        durable.bytes += bytes;
        durable.batches.extend(batches);
        while durable.bytes > self.settings.recent_bytes
            && let Some((partition, end, bytes)) = durable.batches.pop_front()
        {
            durable.bytes -= bytes;
            partition.log.lock().tail.remove_below(end);
        }
    }

    /// How long the oldest record that is not durable has been waiting.
    pub(super) fn undurable_age(&self) -> Option<Duration> {
        self.memory.oldest_undurable.lock().map(|since| since.elapsed())
    }

    /// Bytes of records that are not durable.
    pub(super) fn undurable_bytes(&self) -> usize {
        self.memory.undurable.load(Ordering::Acquire)
    }
}
