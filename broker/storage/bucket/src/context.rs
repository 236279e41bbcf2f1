//! The state that the tasks and partition handles of an open shard share.
//!
//! Invariant: after [`ShardContext::fail`], nothing more is written or acknowledged through this shard.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use lockgate_bucket::Bucket;
use lockgate_common::format::Format;
use lockgate_log::store::StoreError;
use slatedb::Db;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::check::health::ShardHealth;
use super::clock::ClusterClock;
use super::cold::ShardReads;
use super::journal::{MAX_UNDURABLE_AGE, ShardJournal};
use super::memory::ShardMemory;
use super::moves::ShardMoves;
use super::objects::DataObjects;
use super::registry::PartitionRegistry;
use super::settings::{BucketSettings, ShardEnvironment};
use super::shard::shard_path;
use super::stats::WriteStats;
use super::throttle::Throttle;
use super::unknown;
use super::writer::{WriteCallback, WriteCommand, WriteOp, WriteRoute};

pub(super) struct ShardContext {
    pub(super) bucket: Bucket,
    pub(super) number: u32,
    /// The database. Everyone may read it, but only the shard's own tasks write and flush.
    pub(super) db: Db,
    /// SlateDB's number for this opening of the shard. It is also Kafka's leader epoch.
    pub(super) epoch: i32,
    pub(super) clock: Arc<ClusterClock>,
    pub(super) settings: BucketSettings,
    pub(super) registry: Arc<PartitionRegistry>,
    pub(super) objects: DataObjects,
    pub(super) moves: ShardMoves,
    pub(super) reads: ShardReads,
    pub(super) health: ShardHealth,
    pub(super) memory: ShardMemory,
    pub(super) throttle: Throttle,
    pub(super) stats: Arc<WriteStats>,
    /// Wakes the writer: the next flush may be due earlier.
    pub(super) flush_requested: Notify,
    /// Wakes the acknowledger: journal members have confirmed writes, or a group has ended that may be durable already.
    pub(super) acknowledger_due: Notify,
    /// Wakes the flusher: SlateDB has a group that is to be flushed.
    pub(super) group_written: Notify,
    /// Whether [`Self::request_flush`] was called since the last flush began.
    is_flush_requested: AtomicBool,
    journal: OnceLock<Arc<dyn ShardJournal>>,
    /// The sequence number of the last write that all journal members have.
    journaled_sequence: AtomicU64,
    commands: mpsc::UnboundedSender<WriteCommand>,
    writes_stopped: AtomicBool,
    /// It is `None` while the shard works.
    failure_reason: watch::Sender<Option<Arc<str>>>,
    /// Cancels the shard's tasks.
    stop: CancellationToken,
}

impl ShardContext {
    pub(super) fn new(
        bucket: Bucket,
        number: u32,
        db: Db,
        environment: ShardEnvironment,
        registry: Arc<PartitionRegistry>,
        commands: mpsc::UnboundedSender<WriteCommand>,
        stop: CancellationToken,
    ) -> Arc<Self> {
        let epoch = i32::try_from(registry.read().writer_epoch).expect("the opening has checked the epoch");
        let ShardEnvironment { settings, clock, cold_reads, memory, stats, .. } = environment;
        let has_data_objects = registry.read().formats.contains(&Format::DataObjects);
        let objects =
            DataObjects::new(bucket.store.clone(), &shard_path(&bucket, number), epoch as u32, has_data_objects);

        Arc::new(Self {
            bucket,
            number,
            db,
            epoch,
            clock,
            registry,
            health: ShardHealth::default(),
            reads: ShardReads::new(cold_reads, objects.store.clone()),
            objects,
            moves: ShardMoves::default(),
            memory: ShardMemory::new(memory),
            throttle: Throttle::new(&settings),
            stats,
            settings,
            flush_requested: Notify::new(),
            acknowledger_due: Notify::new(),
            group_written: Notify::new(),
            is_flush_requested: AtomicBool::new(false),
            journal: OnceLock::new(),
            journaled_sequence: AtomicU64::new(0),
            commands,
            writes_stopped: AtomicBool::new(false),
            failure_reason: watch::Sender::new(None),
            stop,
        })
    }

    /// Ends the shard and all handles of its partitions. Only the first reason counts.
    pub(super) fn fail(&self, reason: &str) {
        let reason: Arc<str> = Arc::from(reason);
        let is_first_failure = self.failure_reason.send_if_modified(|failure| {
            if failure.is_some() {
                return false;
            }
            *failure = Some(reason.clone());
            true
        });

        if is_first_failure {
            for partition in &self.registry.all() {
                partition.fail(&reason);
            }
            self.stop.cancel();
            // Take the shard's memory out of the broker's total, and let waiting producers see the failure.
            self.memory.close();
            self.throttle.wake();
        }
    }

    pub(super) fn failed(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.failure_reason.subscribe()
    }

    pub(super) fn check_usable(&self) -> Result<(), StoreError> {
        match &*self.failure_reason.borrow() {
            Some(reason) => Err(StoreError::Unknown(reason.clone())),
            None => Ok(()),
        }
    }

    /// The error for a caller whose write was dropped.
    pub(super) fn dropped_write_error(&self) -> StoreError {
        let reason = self.failure_reason.borrow().clone();
        StoreError::Unknown(reason.unwrap_or_else(|| Arc::from("the shard is closed")))
    }

    pub(super) fn stop_writes(&self) {
        self.writes_stopped.store(true, Ordering::Release);
        self.throttle.wake();
    }

    pub(super) fn are_writes_stopped(&self) -> bool {
        self.writes_stopped.load(Ordering::Acquire)
    }

    /// Whether the shard failed, or moves to another broker.
    pub(super) fn is_ending(&self) -> bool {
        self.are_writes_stopped() || self.failure_reason.borrow().is_some()
    }

    /// Queues a write for the writer, without waiting.
    pub(super) fn send(&self, ops: Vec<WriteOp>, route: WriteRoute, callback: WriteCallback) -> Result<(), StoreError> {
        if self.are_writes_stopped() {
            return Err(unknown("the shard is released"));
        }
        self.commands.send(WriteCommand { ops, route, callback }).map_err(|_| self.dropped_write_error())
    }

    /// Waits until SlateDB has all earlier writes, so that scans see them. An acknowledged write may be only in the
    /// journal.
    pub(super) async fn wait_readable(&self) -> Result<(), StoreError> {
        let (sender, readable) = oneshot::channel();
        self.send(Vec::new(), WriteRoute::Bucket, WriteCallback::Readable(sender))?;
        readable.await.map_err(|_| self.dropped_write_error())
    }

    /// Waits until the bucket has all earlier writes.
    pub(super) async fn wait_durable(&self) -> Result<(), StoreError> {
        self.write_durably(Vec::new(), WriteRoute::Bucket)?.await
    }

    /// Sends changes at once. The returned future waits until they and all earlier ones are durable.
    pub(super) fn write_durably(
        &self,
        ops: Vec<WriteOp>,
        route: WriteRoute,
    ) -> Result<impl Future<Output = Result<(), StoreError>> + Send + '_, StoreError> {
        let (sender, durable) = oneshot::channel();
        self.send(ops, route, WriteCallback::Durable(sender))?;
        Ok(async move { durable.await.map_err(|_| self.dropped_write_error()) })
    }

    pub(super) fn attach_journal(&self, journal: Arc<dyn ShardJournal>) {
        let _ = self.journal.set(journal);
    }

    pub(super) fn journal(&self) -> Option<&Arc<dyn ShardJournal>> {
        self.journal.get()
    }

    /// Records that all journal members have the writes up to `sequence`.
    pub(super) fn acknowledge(&self, sequence: u64) {
        let previous_sequence = self.journaled_sequence.fetch_max(sequence, Ordering::AcqRel);
        if sequence > previous_sequence {
            self.acknowledger_due.notify_one();
        }
    }

    /// The sequence number of the last acknowledged write. The journal does not count while a write has waited too long
    /// for the bucket.
    pub(super) fn acknowledged_sequence(&self, durable_sequence: u64) -> u64 {
        if self.memory.undurable_age().is_some_and(|age| age > MAX_UNDURABLE_AGE) {
            durable_sequence
        } else {
            durable_sequence.max(self.journaled_sequence.load(Ordering::Acquire))
        }
    }

    /// Makes the writer flush as soon as it would without a journal, because a caller waits for the bucket.
    pub(super) fn request_flush(&self) {
        self.is_flush_requested.store(true, Ordering::Release);
        self.flush_requested.notify_one();
    }

    /// Whether the next flush can be delayed: the journal acknowledges the writes, and no caller waits for the bucket.
    pub(super) fn may_flush_late(&self) -> bool {
        !self.is_flush_requested.load(Ordering::Acquire) && self.journal().is_some_and(|journal| journal.acknowledges())
    }

    pub(super) fn clear_flush_request(&self) {
        self.is_flush_requested.store(false, Ordering::Release);
    }

    /// Counts the bytes of a group's batches.
    pub(super) fn count_written(&self, inline_bytes: usize, object_bytes: usize) {
        self.stats.count_written(inline_bytes, object_bytes);
        self.throttle.count_group(inline_bytes, object_bytes);
    }
}
