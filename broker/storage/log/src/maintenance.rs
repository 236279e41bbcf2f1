//! The log's background task: reopens failed partitions, and runs checkpoints, producer expiry, retention and
//! compaction.
//!
//! [`LogManager::run_maintenance`] runs once per broker. It holds a partition's maintenance lock during each of these.
//! It has three concurrent loops: one reopens, one compacts, and one runs rounds of expiry, retention and checkpoints.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use lockgate_common::ticks::{SLOW_TICK, TICK, sleep_about};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::LogError;
use super::handle::PartitionHandle;
use super::log_manager::LogManager;
use super::partition::{MaintenanceState, Partition, ReopenBackoff};
use crate::store::StoreError;

/// How often the task looks for failed handles. A request that meets one wakes the task at once.
const FAILURE_CHECK_INTERVAL: Duration = SLOW_TICK;
/// With more partitions than this, the task waits for several intervals, so that an idle broker stays idle.
const PARTITIONS_PER_FAILURE_CHECK_INTERVAL: usize = 8_000;
const MAX_CHECKPOINT_INTERVAL_MS: u64 = 60_000;
/// Partitions on a bucket whose retention or checkpoints run at the same time.
const PARTITIONS_MAINTAINED_AT_ONCE: usize = 256;
/// `producer.id.expiration.ms`.
const PRODUCER_EXPIRATION_MS: i64 = 86_400_000;
/// The delays between attempts to reopen a partition, which grow from 100 ms to 10 s.
pub(super) type Backoff = lockgate_common::Backoff<100, 10_000>;

/// Says whether retention and compaction are paused at present. The broker's own topics are never paused.
type IsPaused = dyn Fn() -> bool + Send + Sync;

impl LogManager {
    /// Maintains all partitions until `stop` is cancelled, with a pause of `interval` between the rounds.
    pub fn run_maintenance(
        self: Arc<Self>,
        interval: Duration,
        is_paused: Box<IsPaused>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let reopening = self.reopen_failed_partitions(&stop);
            let rounds = self.maintain_partitions(interval, &*is_paused, &stop);
            let compactions = self.compact_partitions(interval, &*is_paused, &stop);
            tokio::join!(reopening, rounds, compactions);
        })
    }

    /// Reopens failed partitions in a loop of its own: compaction may take minutes, and a failed partition must not wait for it.
    async fn reopen_failed_partitions(&self, stop: &CancellationToken) {
        while !stop.is_cancelled() {
            let pause = self.reopen_once(stop).await;
            tokio::select! {
                () = stop.cancelled() => {}
                () = self.failure_signal.notified() => {}
                () = sleep_about(pause) => {}
            }
        }
    }

    /// Visits each partition that needs reopening, and returns the pause until the next check.
    async fn reopen_once(&self, stop: &CancellationToken) -> Duration {
        let partitions = self.all_partitions();
        let intervals = partitions.len().div_ceil(PARTITIONS_PER_FAILURE_CHECK_INTERVAL).max(1);
        let idle_pause = FAILURE_CHECK_INTERVAL * intervals as u32;

        let mut has_found_failure = false;
        for partition in partitions {
            if partition.needs_reopening() && !stop.is_cancelled() {
                partition.reopen_when_due().await;
                has_found_failure = true;
            }
        }

        // An attempt may have failed or been put off, so look again soon.
        if has_found_failure { TICK } else { idle_pause }
    }

    async fn maintain_partitions(&self, interval: Duration, is_paused: &IsPaused, stop: &CancellationToken) {
        while stop.run_until_cancelled(tokio::time::sleep(interval)).await.is_some() {
            self.maintain_once(is_paused, stop).await;
        }
    }

    /// Compacts one partition at a time, because each needs memory for its keys. Retention does not wait for this loop.
    async fn compact_partitions(&self, interval: Duration, is_paused: &IsPaused, stop: &CancellationToken) {
        while stop.run_until_cancelled(tokio::time::sleep(interval)).await.is_some() {
            // On a disk, retention also visits one partition at a time, and needs the same locks. In the same order, it
            // would wait for one compaction after the other, so this loop goes in reverse.
            for partition in self.all_partitions().iter().rev() {
                if stop.is_cancelled() {
                    return;
                }
                if partition.may_delete_records(is_paused) {
                    partition.compact_when_due(stop).await;
                }
            }
        }
    }

    /// Runs one round. On a bucket, each deletion and checkpoint waits for a flush of its shard, so many partitions are
    /// maintained concurrently and share that flush.
    async fn maintain_once(&self, is_paused: &IsPaused, stop: &CancellationToken) {
        let concurrency = if self.has_shared_store() { PARTITIONS_MAINTAINED_AT_ONCE } else { 1 };
        let partitions = self.all_partitions();
        let mut expiring = partitions.clone();
        expiring.retain(|partition| partition.may_delete_records(is_paused));

        stream::iter(expiring.iter().take_while(|_| !stop.is_cancelled()))
            .for_each_concurrent(concurrency, |partition| partition.expire())
            .await;
        stream::iter(partitions.iter().take_while(|_| !stop.is_cancelled()))
            .for_each_concurrent(concurrency, |partition| partition.checkpoint_when_due())
            .await;
    }
}

impl ReopenBackoff {
    /// Whether the delay after the last failed attempt is still running.
    fn is_waiting(&self) -> bool {
        self.not_before.is_some_and(|moment| moment > Instant::now())
    }

    fn record_failure(&mut self) {
        self.not_before = Some(Instant::now() + self.delays.next_delay());
    }
}

impl Partition {
    /// Makes one attempt to reopen the partition, unless the delay after the previous attempt is still running.
    async fn reopen_when_due(&self) {
        // A compaction may still hold the lock. The failed handle will soon end it, so try again at the next check.
        let Ok(mut maintenance) = self.maintenance.try_lock() else { return };
        if maintenance.reopen.is_waiting() {
            return;
        }

        let id = self.id();
        let failure = self.failure_reason();
        match self.reopen().await {
            // The partition was closed for a move, or deleted, during the attempt.
            Ok(()) if self.check_open().is_err() => {}
            Ok(()) => {
                maintenance.reopen = ReopenBackoff::default();
                let epoch = self.leader_epoch();
                let reason = failure.as_deref();
                tracing::warn!(topic = %id.topic, partition = id.index, reason, epoch, "partition reopened");
            }
            // The partition's shard is moving to another broker.
            Err(LogError::Store(StoreError::NotOwner(reason))) => {
                maintenance.reopen.record_failure();
                tracing::debug!(topic = %id.topic, partition = id.index, %reason, "partition owned by another broker");
            }
            Err(error) => {
                maintenance.reopen.record_failure();
                let reason = failure.as_deref();
                tracing::warn!(topic = %id.topic, partition = id.index, reason, %error, "partition not reopened: it will be retried");
            }
        }
    }

    /// Runs everything that is due for this partition.
    #[cfg(any(test, feature = "testing"))]
    pub async fn maintain(&self, stop: &CancellationToken) {
        self.expire().await;
        self.compact_when_due(stop).await;
        self.checkpoint_when_due().await;
    }

    fn may_delete_records(&self, is_paused: &IsPaused) -> bool {
        self.config.load().internal || !is_paused()
    }

    /// Removes expired producers and segments.
    async fn expire(&self) {
        let mut maintenance = self.maintenance.lock().await;
        let Ok(handle) = self.handle() else { return };
        // This is the earlier of this machine's and the cluster's time, so that nothing expires too soon.
        handle.tail.lock().producers.remove_expired(PRODUCER_EXPIRATION_MS, self.clock.expiry_now_ms());
        let result = self.delete_old_segments(&mut maintenance).await;
        self.log_failure(result, "retention");
    }

    async fn compact_when_due(&self, stop: &CancellationToken) {
        let mut maintenance = self.maintenance.lock().await;
        if self.check_open().is_ok() {
            let result = self.compact(&mut maintenance, stop).await;
            self.log_failure(result, "compaction");
        }
    }

    async fn checkpoint_when_due(&self) {
        let mut maintenance = self.maintenance.lock().await;
        let Ok(handle) = self.handle() else { return };

        if self.is_checkpoint_due(&handle, &maintenance) {
            let result = self.checkpoint(&mut maintenance).await;
            self.log_failure(result, "checkpoint");
        }
    }

    fn is_checkpoint_due(&self, handle: &PartitionHandle, maintenance: &MaintenanceState) -> bool {
        let has_new_batches = handle.bounds().log_end > maintenance.log_end_at_checkpoint;

        let segments = handle.store.segments();
        let has_new_segment =
            segments.last().is_some_and(|active| active.offsets.start > maintenance.active_segment_start_at_checkpoint);

        // The difference is absolute, so that a clock that was set back does not stop checkpoints.
        let is_overdue = self.clock.now_ms().abs_diff(maintenance.checkpoint_time_ms) >= MAX_CHECKPOINT_INTERVAL_MS;
        has_new_batches && (has_new_segment || is_overdue)
    }

    fn log_failure(&self, result: Result<(), LogError>, operation: &str) {
        if let Err(error) = result
            && !error.is_not_leader()
        {
            let id = self.id();
            tracing::warn!(topic = %id.topic, partition = id.index, %error, "{operation} failed: it will be retried");
        }
    }
}
