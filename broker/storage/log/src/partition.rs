//! One partition of this broker, and the changes of its [`PartitionPhase`].
//!
//! After its handle has failed, a partition answers NOT_LEADER_OR_FOLLOWER until maintenance has reopened it. Reopening
//! runs recovery and begins a new leader epoch, so an offset that was acknowledged as durable never gets another
//! record.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_common::clock::Clock;
use parking_lot::RwLock;
use tokio::sync::{Notify, watch};

use super::config::LogConfig;
use super::handle::PartitionHandle;
use super::producer_state::ActiveProducer;
use super::shards::ShardLocation;
use super::traffic::TrafficCounters;
use super::{EpochEnd, LogBounds, LogError, refusal};
use crate::store::{DurableEnd, Offset, PartitionId, PartitionOptions, Store, StoreError};

/// A partition as clients use it. Owned by [`LogManager`](super::LogManager); stays the same object when it is
/// reopened.
pub struct Partition {
    id: PartitionId,
    pub(super) store: Arc<dyn Store>,
    /// The shard in which the partition is opened. Without one, it is opened wherever the store finds it.
    pub(super) location: Option<ShardLocation>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) config: ArcSwap<LogConfig>,
    phase: RwLock<PartitionPhase>,
    /// This lock is held for every change of the partition except appending.
    pub(super) maintenance: tokio::sync::Mutex<MaintenanceState>,
    /// Wakes the maintenance task when the handle has failed.
    failure_signal: Arc<Notify>,
    pub(super) traffic: TrafficCounters,
}

enum PartitionPhase {
    Open(Arc<PartitionHandle>),
    /// The handle has failed. It is kept until the reopening, because it has the last known bounds and leader epoch.
    Failed {
        handle: Arc<PartitionHandle>,
        reason: Arc<str>,
    },
    /// Opening failed for a temporary reason, such as too few file descriptors or one failed read. It is retried.
    OpenFailed(Arc<str>),
    /// The partition's shard has another owner, or none yet.
    OnOtherBroker,
    /// The stored data is damaged or missing. Only an operator can repair it.
    Offline(Arc<str>),
    /// The partition was closed, because the broker stops or the partition moves.
    Closed,
    Deleted,
}

impl PartitionPhase {
    /// The handle, even when it has failed.
    fn last_handle(&self) -> Option<&Arc<PartitionHandle>> {
        match self {
            PartitionPhase::Open(handle) | PartitionPhase::Failed { handle, .. } => Some(handle),
            PartitionPhase::OpenFailed(_)
            | PartitionPhase::OnOtherBroker
            | PartitionPhase::Offline(_)
            | PartitionPhase::Closed
            | PartitionPhase::Deleted => None,
        }
    }

    /// The error for a client that has found no working handle. In `Open`, the partition has been reopened since.
    fn unavailable_error(&self) -> LogError {
        match self {
            PartitionPhase::Deleted => LogError::UnknownPartition,
            PartitionPhase::OpenFailed(reason) | PartitionPhase::Offline(reason) => {
                LogError::Offline(Arc::clone(reason))
            }
            PartitionPhase::Open(_)
            | PartitionPhase::Failed { .. }
            | PartitionPhase::OnOtherBroker
            | PartitionPhase::Closed => LogError::NotLeader,
        }
    }

    fn may_reopen(&self) -> bool {
        matches!(self, PartitionPhase::Failed { .. } | PartitionPhase::OpenFailed(_) | PartitionPhase::OnOtherBroker)
    }
}

/// Whether the same error is certain to come again.
fn is_permanent(error: &StoreError) -> bool {
    matches!(error, StoreError::Corrupt(_) | StoreError::NotFound)
}

/// Logs why a partition could not be opened, and returns its phase from now on.
fn phase_after_open_error(id: PartitionId, error: &StoreError) -> PartitionPhase {
    let reason = Arc::from(error.to_string());
    if is_permanent(error) {
        tracing::error!(topic = %id.topic, partition = id.index, %error, "partition offline");
        return PartitionPhase::Offline(reason);
    }
    if matches!(error, StoreError::NotOwner(_)) {
        return PartitionPhase::OnOtherBroker;
    }
    tracing::warn!(topic = %id.topic, partition = id.index, %error, "partition not opened: it will be retried");
    PartitionPhase::OpenFailed(reason)
}

/// What maintenance remembers of a partition between its rounds.
#[derive(Debug, Default)]
pub(super) struct MaintenanceState {
    pub(super) log_end_at_checkpoint: Offset,
    pub(super) checkpoint_time_ms: i64,
    pub(super) active_segment_start_at_checkpoint: Offset,
    pub(super) reopen: ReopenBackoff,
    /// The last pass of compaction, if it lacked space.
    pub(super) postponed_pass: Option<super::cleaner::PostponedPass>,
}

/// Delays the next attempt to open a partition.
#[derive(Debug, Default)]
pub(super) struct ReopenBackoff {
    pub(super) delays: super::maintenance::Backoff,
    pub(super) not_before: Option<tokio::time::Instant>,
}

/// The store's settings of a partition, made from those of its topic.
pub(super) fn partition_options(id: PartitionId, config: &LogConfig) -> PartitionOptions {
    // Only closed segments are compacted, so a segment has to close within `max.compaction.lag.ms`.
    let unjittered_ms =
        if config.cleanup.compact { config.segment_ms.min(config.max_compaction_lag_ms) } else { config.segment_ms };
    let segment_ms = unjittered_ms - jitter_ms(id, config.segment_jitter_ms.min(unjittered_ms));

    PartitionOptions {
        segment_bytes: config.segment_bytes,
        segment_ms,
        retention_ms: config.retention_ms,
        compacted: config.cleanup.compact && !config.cleanup.delete,
        may_be_compacted: config.cleanup.compact,
        internal: config.internal,
        journaled: config.journaled,
        mirrored: !matches!(config.mode, crate::WriteMode::Writable),
    }
}

/// Time by which this partition closes its segments before `segment.ms` (0 to `max_ms`, ms). It differs between
/// partitions, so that those of one topic do not all begin new files at the same time.
fn jitter_ms(id: PartitionId, max_ms: i64) -> i64 {
    if max_ms == 0 {
        return 0;
    }

    let mut hasher = DefaultHasher::new();
    id.hash(&mut hasher);
    (hasher.finish() % max_ms as u64) as i64
}

impl Partition {
    /// Opens a partition. It is returned even if the opening fails: its phase then has the reason.
    pub(super) async fn open(
        id: PartitionId,
        config: Arc<LogConfig>,
        store: Arc<dyn Store>,
        location: Option<ShardLocation>,
        clock: Arc<dyn Clock>,
        failure_signal: Arc<Notify>,
    ) -> Self {
        let open_result = PartitionHandle::open(&*store, location.as_ref(), id, &config, clock.now_ms()).await;
        let maintenance = MaintenanceState { checkpoint_time_ms: clock.now_ms(), ..MaintenanceState::default() };
        let phase = match open_result {
            Ok(handle) => PartitionPhase::Open(Arc::new(handle)),
            Err(error) => phase_after_open_error(id, &error),
        };

        Self {
            id,
            store,
            location,
            clock,
            config: ArcSwap::new(config),
            phase: RwLock::new(phase),
            maintenance: tokio::sync::Mutex::new(maintenance),
            failure_signal,
            traffic: TrafficCounters::default(),
        }
    }

    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// Fails with the error for clients unless the partition is open and its handle works.
    pub(super) fn check_open(&self) -> Result<(), LogError> {
        self.handle()?;
        Ok(())
    }

    /// The open handle, or the error for clients. If the store has failed the handle, this moves the partition to `Failed`.
    pub(super) fn handle(&self) -> Result<Arc<PartitionHandle>, LogError> {
        let handle = match &*self.phase.read() {
            PartitionPhase::Open(handle) => Arc::clone(handle),
            other_phase => return Err(other_phase.unavailable_error()),
        };

        if handle.has_failed() {
            self.mark_failed(&handle, "the store closed the handle");
            // The phase is read again, because another task may have changed it meanwhile.
            return Err(self.phase.read().unavailable_error());
        }
        Ok(handle)
    }

    /// Moves the partition to `Failed` and wakes maintenance, if `handle` is still its open handle.
    ///
    /// Nothing is logged here, because handles also fail in a routine move to another broker. Maintenance can tell the
    /// two cases apart when it tries to reopen the partition.
    pub(super) fn mark_failed(&self, handle: &Arc<PartitionHandle>, reason: &str) {
        let mut phase = self.phase.write();
        if matches!(&*phase, PartitionPhase::Open(current) if Arc::ptr_eq(current, handle)) {
            *phase = PartitionPhase::Failed { handle: Arc::clone(handle), reason: Arc::from(reason) };
            self.failure_signal.notify_one();
        }
    }

    /// Applies back pressure to a produce request with this many bytes for the shard. Returns a future to await before
    /// the append, or `None` if the request need not wait. Keep polling the future: later requests queue behind it.
    pub fn throttle(&self, bytes: usize) -> Option<BoxFuture<'static, ()>> {
        self.handle().ok()?.store.throttle(bytes)
    }

    /// Sets whether the next appends bypass the journal. Such appends are acknowledged only when the bucket has them.
    pub fn bypass_journal(&self, bypasses: bool) {
        if let Ok(handle) = self.handle() {
            handle.store.bypass_journal(bypasses);
        }
    }

    /// Why the handle failed; `None` if there is no failed handle.
    pub(super) fn failure_reason(&self) -> Option<Arc<str>> {
        match &*self.phase.read() {
            PartitionPhase::Failed { reason, .. } => Some(Arc::clone(reason)),
            _ => None,
        }
    }

    /// Whether the partition cannot be used by clients at any broker.
    pub(super) fn is_offline(&self) -> bool {
        matches!(&*self.phase.read(), PartitionPhase::OpenFailed(_) | PartitionPhase::Offline(_))
    }

    /// Converts the store's error for a write. Unless the store has merely refused it, this marks the handle as failed.
    pub(super) fn handle_write_error(&self, handle: &Arc<PartitionHandle>, error: StoreError) -> LogError {
        match error {
            StoreError::Rejected(_) | StoreError::Full(_) => LogError::Store(error),
            StoreError::Unknown(_) | StoreError::NotOwner(_) | StoreError::NotFound | StoreError::Corrupt(_) => {
                self.mark_failed(handle, &error.to_string());
                LogError::NotLeader
            }
        }
    }

    /// Whether maintenance should reopen the partition. Like every use of [`Self::handle`], this first moves a partition
    /// whose handle has just failed to the phase `Failed`.
    pub(super) fn needs_reopening(&self) -> bool {
        match self.handle() {
            Ok(_) => false,
            Err(_) => self.phase.read().may_reopen(),
        }
    }

    /// Opens the partition again: with recovery, a new leader epoch, and state rebuilt from the store.
    pub(super) async fn reopen(&self) -> Result<(), LogError> {
        let config = self.config.load_full();
        let open_result =
            PartitionHandle::open(&*self.store, self.location.as_ref(), self.id, &config, self.clock.now_ms()).await;
        self.finish_reopening(open_result)
    }

    /// Lets maintenance or [`Self::reopen`] open an offline partition again, after its damage was repaired.
    pub(super) fn allow_reopening(&self) {
        let mut phase = self.phase.write();
        if let PartitionPhase::Offline(reason) = &*phase {
            *phase = PartitionPhase::OpenFailed(Arc::clone(reason));
        }
    }

    /// Sets the phase after an attempt to reopen. If the partition was closed or deleted during the attempt, its result
    /// is ignored, and this succeeds.
    fn finish_reopening(&self, open_result: Result<PartitionHandle, StoreError>) -> Result<(), LogError> {
        let mut phase = self.phase.write();
        if !phase.may_reopen() {
            return Ok(());
        }

        match open_result {
            Ok(mut handle) => {
                debug_assert!(
                    phase.last_handle().is_none_or(|last| last.leader_epoch <= handle.leader_epoch),
                    "the leader epoch never goes back when a partition is reopened"
                );
                // Clients may still retry batches that they had sent before the reopening.
                handle.is_takeover = true;
                *phase = PartitionPhase::Open(Arc::new(handle));
                Ok(())
            }
            Err(error) => {
                // After a temporary error, a partition stays in `Failed`, so that its old handle still provides the last bounds.
                let has_old_handle = phase.last_handle().is_some();
                if is_permanent(&error) || !has_old_handle {
                    *phase = phase_after_open_error(self.id, &error);
                }
                Err(LogError::Store(error))
            }
        }
    }

    /// Makes callers get UNKNOWN_TOPIC_OR_PARTITION from now on, and returns the handle that is to be closed.
    pub(super) fn remove(&self) -> Option<Arc<PartitionHandle>> {
        self.replace_phase(PartitionPhase::Deleted)
    }

    /// Makes callers get NOT_LEADER_OR_FOLLOWER from now on, and returns the handle that is to be closed.
    pub(super) fn close(&self) -> Option<Arc<PartitionHandle>> {
        self.replace_phase(PartitionPhase::Closed)
    }

    fn replace_phase(&self, new_phase: PartitionPhase) -> Option<Arc<PartitionHandle>> {
        let mut phase = self.phase.write();
        let old_handle = phase.last_handle().cloned();
        *phase = new_phase;
        old_handle
    }

    pub(super) fn configure(&self, config: Arc<LogConfig>) {
        if let Ok(handle) = self.handle() {
            handle.store.set_options(partition_options(self.id, &config));
        }
        self.config.store(config);
    }

    /// Fails with FENCED_LEADER_EPOCH or UNKNOWN_LEADER_EPOCH unless the client's leader epoch is the current one, or -1.
    pub fn check_epoch(&self, client_epoch: i32) -> Result<(), LogError> {
        let epoch = self.handle()?.leader_epoch;
        if client_epoch < 0 || client_epoch == epoch {
            return Ok(());
        }

        let code =
            if client_epoch < epoch { ResponseError::FencedLeaderEpoch } else { ResponseError::UnknownLeaderEpoch };
        Err(refusal(code, format!("the leader epoch is {epoch}, not {client_epoch}")))
    }

    /// The log's bounds. They are the last known ones while the partition is being reopened, and all 0 if there is no handle.
    pub fn bounds(&self) -> LogBounds {
        match self.phase.read().last_handle() {
            Some(handle) => handle.bounds(),
            None => LogBounds { log_start: 0, last_stable: 0, high_watermark: 0, log_end: 0 },
        }
    }

    /// The leader epoch. It is the last known one while the partition is being reopened, and -1 if there is no handle.
    pub fn leader_epoch(&self) -> i32 {
        self.phase.read().last_handle().map_or(-1, |handle| handle.leader_epoch)
    }

    /// A receiver that changes when the high watermark moves or the handle fails; long polls wait for it. After `failed`,
    /// or when the sender is gone, call this again: a reopened partition has a new channel.
    pub fn watch(&self) -> watch::Receiver<DurableEnd> {
        match self.phase.read().last_handle() {
            Some(handle) => {
                // The handle's own receiver never marks a value as seen, so its clone would report an old change.
                let mut durable = handle.durable.clone();
                durable.mark_unchanged();
                durable
            }
            None => {
                let (_sender, receiver) =
                    watch::channel(DurableEnd { end: 0, failed: Some(Arc::from("the partition is not open")) });
                receiver
            }
        }
    }

    /// Leader epoch of the record at `offset`, or of the next record at the log end; -1 when unknown.
    pub fn epoch_of(&self, offset: Offset) -> i32 {
        self.handle().map_or(-1, |handle| handle.tail.lock().epochs.epoch_for_offset(offset))
    }

    /// End of the largest known epoch up to `leader_epoch`; `None` when that epoch is in the future.
    pub fn epoch_end(&self, leader_epoch: i32) -> Option<EpochEnd> {
        let handle = self.handle().ok()?;
        let tail = handle.tail.lock();
        tail.epochs.end_offset_for(leader_epoch, tail.next_offset)
    }

    /// The known producers, in no particular order.
    pub fn active_producers(&self) -> Result<Vec<ActiveProducer>, LogError> {
        Ok(self.handle()?.tail.lock().producers.active_producers())
    }

    /// Stores the state of producers, leader epochs and transactions, so that the next opening replays fewer batches.
    pub(super) async fn checkpoint(&self, maintenance: &mut MaintenanceState) -> Result<(), LogError> {
        let handle = self.handle()?;
        let (end, state) = {
            let tail = handle.tail.lock();
            let mut state = tail.state();
            state.extend(handle.transactions.lock().entries());
            (tail.next_offset, state)
        };

        // The state must not be ahead of the durable log: after a crash, batches that were lost would count as
        // duplicates.
        handle.store.flush();
        handle.wait_until_durable(end).await?;
        handle.store.checkpoint(end, state).await.map_err(|error| self.handle_write_error(&handle, error))?;

        maintenance.log_end_at_checkpoint = end;
        maintenance.checkpoint_time_ms = self.clock.now_ms();
        maintenance.active_segment_start_at_checkpoint =
            handle.store.segments().last().map_or(end, |segment| segment.offsets.start);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use uuid::Uuid;

    use super::super::CleanupPolicy;
    use super::*;

    fn segment_ms(config: &LogConfig) -> HashSet<i64> {
        let id = |index| PartitionId { topic: Uuid::from_u128(7), index };
        (0..100).map(|index| partition_options(id(index), config).segment_ms).collect()
    }

    #[test]
    fn segment_jitter_ms_spreads_closing_of_segments() {
        let config = LogConfig { segment_ms: 60_000, ..LogConfig::default() };
        assert_eq!(segment_ms(&config), HashSet::from([60_000]));
        let spread = segment_ms(&LogConfig { segment_jitter_ms: 10_000, ..config.clone() });
        assert!(spread.len() > 90 && spread.iter().all(|ms| (50_001..=60_000).contains(ms)), "{spread:?}");
        let wide = segment_ms(&LogConfig { segment_jitter_ms: i64::MAX, ..config.clone() });
        assert!(wide.len() > 90 && wide.iter().all(|ms| (1..=60_000).contains(ms)), "{wide:?}");
    }

    #[test]
    fn segments_of_compacted_topics_are_closed_within_max_lag() {
        let config = LogConfig { max_compaction_lag_ms: 1_000, ..LogConfig::default() };
        assert_eq!(segment_ms(&config), HashSet::from([config.segment_ms]));
        let cleanup = CleanupPolicy { delete: false, compact: true };
        let compacted = LogConfig { cleanup, ..config };
        assert_eq!(segment_ms(&compacted), HashSet::from([1_000]));
        let jittered = segment_ms(&LogConfig { segment_jitter_ms: 5_000, ..compacted });
        assert!(jittered.iter().all(|ms| (1..=1_000).contains(ms)), "{jittered:?}");
    }
}
