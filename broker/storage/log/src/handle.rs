//! Adds producers, leader epochs and transactions to a [handle of the store](crate::store::PartitionStore).
//!
//! [`Partition`](super::Partition) owns one handle at a time and replaces it after a failure. The state always matches
//! the batches that were appended through the handle.
//!
//! The store keeps that state as key-value entries, as of its last checkpoint. Opening a handle restores these entries, and
//! then replays the batches that were appended after the checkpoint.
//! For example, with a checkpoint at offset 900 and a log that ends at 1000, the batches in 900..1000 are replayed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::append::{EarlierBatches, RETRY_WINDOW};
use super::append_lock::AppendLock;
use super::config::LogConfig;
use super::header::{BatchHeader, RecordBatches};
use super::leader_epochs::LeaderEpochCache;
use super::legacy_lz4::CheckedLz4Ranges;
use super::marker::EndMarker;
use super::partition::partition_options;
use super::producer_state::ProducerStateManager;
use super::shards::ShardLocation;
use super::slices::read_slice;
use super::transactions::PartitionTransactions;
use super::{LogBounds, LogError};
use crate::store::{
    DurableEnd, LoadedLog, Offset, PartitionId, PartitionStore, ReadRange, StateEntry, Store, StoreError,
};

/// Bytes that are read at a time to replay batches when a partition is opened.
const REPLAY_READ_BYTES: usize = 1 << 20;
/// The key of the state entry that stores [`LogTail::first_dirty_offset`].
const CLEANED_KEY: &[u8] = b"c";
static OPENINGS: AtomicU64 = AtomicU64::new(0);

/// Whether a partition's stored state says that it has ever been compacted.
pub fn was_compacted(state: &[StateEntry]) -> bool {
    state.iter().any(|entry| entry.key == CLEANED_KEY && entry.value.iter().any(|byte| *byte != 0))
}

pub(super) struct PartitionHandle {
    pub(super) store: Arc<dyn PartitionStore>,
    /// The offset below which all records survive a crash. It is the high watermark.
    pub(super) durable: watch::Receiver<DurableEnd>,
    pub(super) leader_epoch: i32,
    /// A number that no other handle of this process has.
    pub(super) opening_id: u64,

    opened_at: Instant,
    /// Whether the partition may have been open just before, here or at another broker. Clients may then still wait for
    /// responses to requests that went to the earlier handle.
    pub(super) is_takeover: bool,
    pub(super) was_created_by_this_process: AtomicBool,

    /// The offsets whose lz4 batches are known to need no recompression when they are fetched. `None` if no batch can need it.
    pub(super) checked_lz4: Option<CheckedLz4Ranges>,
    /// All batches without records are below this offset, so fetches need not look for them above it.
    /// It is raised before such a batch can be read.
    pub(super) empty_batches_end: AtomicI64,

    pub(super) log_start: AtomicI64,
    /// The next log start while segments are being deleted: records below it may be gone before `log_start` moves.
    pub(super) pending_log_start: AtomicI64,
    pub(super) log_end: AtomicI64,
    /// The largest high watermark that has been read. Only debug builds keep it, to assert that it never goes back.
    seen_high_watermark: AtomicI64,

    /// The lock that serializes appends, with the state that they change.
    pub(super) tail: AppendLock<LogTail>,
    /// A task that needs both locks takes `tail` first, and then this one.
    pub(super) transactions: Mutex<PartitionTransactions>,
    /// Readers lock `transactions` only while this is set.
    pub(super) may_have_unstable_transaction: AtomicBool,
}

/// The state at the end of the log, which each append checks and updates.
pub(super) struct LogTail {
    pub(super) next_offset: Offset,
    pub(super) producers: ProducerStateManager,
    pub(super) epochs: LeaderEpochCache,
    pub(super) first_dirty_offset: Offset,
}

impl LogTail {
    /// The entries for a checkpoint at `next_offset`. The caller adds those of [`PartitionTransactions`].
    pub(super) fn state(&self) -> Vec<StateEntry> {
        let cleaned = StateEntry {
            key: Bytes::from_static(CLEANED_KEY),
            value: Bytes::copy_from_slice(&self.first_dirty_offset.to_be_bytes()),
        };
        self.epochs.entries().chain(self.producers.entries()).chain([cleaned]).collect()
    }

    /// Rebuilds the state from stored entries, for a log that ends at `end`.
    fn restore(state: &[StateEntry], end: Offset) -> Result<(Self, PartitionTransactions), String> {
        let mut tail = Self {
            next_offset: end,
            producers: ProducerStateManager::default(),
            epochs: LeaderEpochCache::default(),
            first_dirty_offset: 0,
        };
        let mut transactions = PartitionTransactions::default();

        for entry in state {
            tail.restore_entry(entry, &mut transactions)?;
        }

        // The stored state may cover batches that were lost in a crash.
        tail.producers.truncate(end);
        tail.epochs.truncate_from_end(end);
        tail.first_dirty_offset = tail.first_dirty_offset.min(end);
        transactions.finish_restore();
        transactions.truncate(end);
        Ok((tail, transactions))
    }

    /// Offers an entry to each part of the state, until one recognises and restores it.
    fn restore_entry(&mut self, entry: &StateEntry, transactions: &mut PartitionTransactions) -> Result<(), String> {
        if entry.key == CLEANED_KEY {
            let value = entry.value.as_ref().try_into().map_err(|_| "the cleaned offset has an invalid length")?;
            self.first_dirty_offset = i64::from_be_bytes(value);
            return Ok(());
        }

        let is_epoch = self.epochs.restore(entry)?;
        if is_epoch {
            return Ok(());
        }
        let is_producer = self.producers.restore(entry)?;
        if is_producer {
            return Ok(());
        }
        let is_transaction = transactions.restore(entry)?;
        if is_transaction {
            return Ok(());
        }
        Err(format!("the stored state has an entry of unknown kind ({:?})", entry.key))
    }

    /// Updates the state for a batch that is already in the log.
    fn replay(&mut self, header: &BatchHeader, batch: &[u8], transactions: &mut PartitionTransactions, now_ms: i64) {
        self.replay_leader_epoch(header);

        if let Some(marker) = EndMarker::read(header, batch) {
            let transaction_start = self.producers.replay_marker(&marker, now_ms);
            if let Some(first_offset) = transaction_start {
                transactions.end(marker.producer_id, first_offset, header.base_offset, marker.commit);
            }
            return;
        }

        let had_open_transaction = self.producers.has_open_transaction(header.producer_id);
        self.producers.replay(header, now_ms);
        if !had_open_transaction && self.producers.has_open_transaction(header.producer_id) {
            transactions.begin(header.producer_id, header.base_offset);
        }
    }

    /// Notes where the batch's leader epoch begins, if the batch is its first.
    fn replay_leader_epoch(&mut self, header: &BatchHeader) {
        // In a mirrored topic, an empty batch stands for offsets without records. If they are more than 2^31, it also covers
        // skipped offsets before its base offset. All other batches skip none.
        let batch_start = header.base_offset.saturating_sub(header.skipped_offsets());
        self.epochs.assign(header.leader_epoch, batch_start);
    }
}

impl PartitionHandle {
    /// Opens the partition in the shard at `location`, or else in `store`, and rebuilds its state.
    pub(super) async fn open(
        store: &dyn Store,
        location: Option<&ShardLocation>,
        id: PartitionId,
        config: &LogConfig,
        now_ms: i64,
    ) -> Result<Self, StoreError> {
        let options = partition_options(id, config);
        let (partition_store, loaded_log) = match location {
            Some(location) => location.open(id, options).await?,
            None => store.open(id, options).await?,
        };
        debug_assert!(loaded_log.log_start <= loaded_log.end, "the log start of an opened log is not above its end");

        let (tail, mut transactions) = rebuild_state(&*partition_store, &loaded_log, location, now_ms).await?;
        // All of a log that has just been opened is durable.
        let high_watermark = loaded_log.end;
        let may_have_unstable_transaction = transactions.first_unstable(high_watermark).is_some();
        Ok(Self {
            transactions: Mutex::new(transactions),
            may_have_unstable_transaction: AtomicBool::new(may_have_unstable_transaction),
            durable: partition_store.durable_end(),
            store: partition_store,
            leader_epoch: loaded_log.leader_epoch,
            opening_id: OPENINGS.fetch_add(1, Ordering::Relaxed),
            opened_at: Instant::now(),
            // A shared store is a cluster's bucket, where another broker may just have had the partition.
            is_takeover: store.is_shared(),
            was_created_by_this_process: AtomicBool::new(false),
            checked_lz4: config.may_have_legacy_lz4.then(|| CheckedLz4Ranges::new(loaded_log.end)),
            empty_batches_end: AtomicI64::new(loaded_log.end),
            log_start: AtomicI64::new(loaded_log.log_start),
            pending_log_start: AtomicI64::new(loaded_log.log_start),
            log_end: AtomicI64::new(loaded_log.end),
            seen_high_watermark: AtomicI64::new(i64::MIN),
            tail: AppendLock::new(tail),
        })
    }

    /// The log's current bounds. Unless a transaction may be unstable, this does not lock `transactions`.
    pub(super) fn bounds(&self) -> LogBounds {
        // Log start, high watermark and log end only grow. Reading the lowest first keeps them in order, even while
        // other tasks move them.
        let log_start = self.log_start.load(Ordering::Acquire);
        let high_watermark = self.high_watermark();
        let log_end = self.log_end.load(Ordering::Acquire).max(high_watermark);
        let last_stable = self.last_stable(high_watermark);

        // Failed handles are exempt: one that was replaced while it was being opened reports a high watermark of 0.
        debug_assert!(
            log_start <= high_watermark || self.has_failed(),
            "the high watermark is not below the log start"
        );
        debug_assert!(last_stable <= high_watermark, "the last stable offset is not above the high watermark");
        LogBounds { log_start, last_stable, high_watermark, log_end }
    }

    /// The high watermark, which never goes back within one handle. It may after reopening, if records were lost that only the page
    /// cache or other brokers had.
    fn high_watermark(&self) -> Offset {
        // The borrow keeps the store from changing the value during the check.
        let durable = self.durable.borrow();
        if cfg!(debug_assertions) {
            let previous_high_watermark = self.seen_high_watermark.fetch_max(durable.end, Ordering::Relaxed);
            debug_assert!(previous_high_watermark <= durable.end, "the high watermark never goes back");
        }
        durable.end
    }

    /// Returns the last stable offset. Clears `may_have_unstable_transaction` if no transaction holds that offset back any more.
    fn last_stable(&self, high_watermark: Offset) -> Offset {
        if !self.may_have_unstable_transaction.load(Ordering::Acquire) {
            return high_watermark;
        }

        let mut transactions = self.transactions.lock();
        match transactions.first_unstable(high_watermark) {
            Some(first_offset) => first_offset.min(high_watermark),
            None => {
                self.may_have_unstable_transaction.store(false, Ordering::Release);
                high_watermark
            }
        }
    }

    /// Decides about a batch whose sequence number shows that its producer's earlier batches are not in the log.
    /// Returns whether those may still arrive, in which case the caller makes the client retry this batch.
    pub(super) fn may_miss_batches(&self, earlier: EarlierBatches, is_unknown_producer: bool) -> bool {
        match earlier {
            // An earlier batch was refused, and the client will send it again.
            EarlierBatches::Pending => true,
            // The client has begun its retries with this batch.
            EarlierBatches::Completed => false,
            EarlierBatches::Unknown => self.expects_retries_from_before_opening(is_unknown_producer),
        }
    }

    /// Whether a client may still resend batches that it had sent before this handle was opened: to the previous handle
    /// after a takeover, or to the previous process after a restart.
    fn expects_retries_from_before_opening(&self, is_unknown_producer: bool) -> bool {
        let existed_before_restart = !self.was_created_by_this_process.load(Ordering::Relaxed);
        let may_predate_opening = self.is_takeover || (is_unknown_producer && existed_before_restart);
        may_predate_opening && self.opened_at.elapsed() < RETRY_WINDOW
    }

    /// Whether the store has closed this handle, or has reported an error after which nothing more becomes durable.
    pub(super) fn has_failed(&self) -> bool {
        // The store drops the sender when it closes the handle.
        let is_closed = self.durable.has_changed().is_err();
        is_closed || self.durable.borrow().failed.is_some()
    }

    /// Waits until all records below the offset `end` are durable. Fails with `NotLeader` if the handle fails first.
    pub(super) async fn wait_until_durable(&self, end: Offset) -> Result<(), LogError> {
        let mut durable = self.durable.clone();
        match durable.wait_for(|durable| durable.end >= end || durable.failed.is_some()).await {
            Ok(durable) if durable.end >= end => Ok(()),
            _ => Err(LogError::NotLeader),
        }
    }
}

/// Builds the state at the end of a log that has just been opened, and begins the opening's leader epoch.
async fn rebuild_state(
    store: &dyn PartitionStore,
    loaded_log: &LoadedLog,
    location: Option<&ShardLocation>,
    now_ms: i64,
) -> Result<(LogTail, PartitionTransactions), StoreError> {
    let (mut tail, mut transactions) = LogTail::restore(&loaded_log.state, loaded_log.end)
        .map_err(|reason| StoreError::Corrupt(Arc::from(format!("{reason}; restore this partition from a copy"))))?;
    // Open transactions have no entries of their own: they are stored in the state of their producers.
    for (producer_id, first_offset) in tail.producers.open_transactions() {
        transactions.begin(producer_id, first_offset);
    }
    replay(store, loaded_log, &mut tail, &mut transactions, now_ms).await?;

    // A move from another shard must not have lowered the leader epoch.
    if let Some(location) = location {
        let last_stored_epoch = tail.epochs.epoch_for_offset(loaded_log.end);
        location.check_leader_epoch(loaded_log.leader_epoch, last_stored_epoch)?;
    }
    // This opening's epoch begins at the log end.
    tail.epochs.assign(loaded_log.leader_epoch, loaded_log.end);

    // Records may have been deleted since the checkpoint.
    tail.epochs.truncate_from_start(loaded_log.log_start);
    transactions.forget_aborted_below(loaded_log.log_start);
    Ok((tail, transactions))
}

/// Updates the restored state with the batches after the last checkpoint.
async fn replay(
    store: &dyn PartitionStore,
    loaded_log: &LoadedLog,
    tail: &mut LogTail,
    transactions: &mut PartitionTransactions,
    now_ms: i64,
) -> Result<(), StoreError> {
    let checkpoint_end = loaded_log.state_end;
    let mut from = checkpoint_end.max(loaded_log.log_start);
    while from < loaded_log.end {
        let read = ReadRange { from, until: loaded_log.end, max_bytes: REPLAY_READ_BYTES, at_least_one: true };
        let (batches, next_offset) = read_into_memory(store, read).await?;
        for batch in RecordBatches::new(&batches) {
            let (header, batch) = batch.map_err(|error| {
                StoreError::Corrupt(Arc::from(format!("no record batch after offset {from}: {error}")))
            })?;
            if header.base_offset >= checkpoint_end {
                tail.replay(&header, batch, transactions, now_ms);
            }
        }

        let has_no_more_batches = next_offset <= from;
        if has_no_more_batches {
            break;
        }
        from = next_offset;
    }
    Ok(())
}

/// Returns the bytes of the batches in `range`, and the offset at which the next read starts.
async fn read_into_memory(store: &dyn PartitionStore, range: ReadRange) -> Result<(Bytes, Offset), StoreError> {
    let slice = store.read(range).await?;
    let next_offset = slice.next_offset;
    let batches = read_slice(slice).await?;
    Ok((batches, next_offset))
}
