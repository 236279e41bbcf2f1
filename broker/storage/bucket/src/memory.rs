//! Accounts for the memory that records use. There are three kinds:
//!
//! - *Undurable* batches are appended, but not yet stored in the bucket.
//! - *Recent* batches are durable, and stay in memory for the consumers at the end of the log.
//! - SlateDB's *memtables* have the writes that are not in its files yet.
//!
//! [`ShardMemory`] counts them for one shard, and keeps the totals in [`BrokerMemory`] up to date until it is closed:
//!
//! | bytes | counted from | until |
//! | --- | --- | --- |
//! | undurable | `reserve` | `release` |
//! | undurable and sent to the journal's brokers | `add_journaled` | `remove_journaled` |
//! | recent | `release` | newer batches of any shard displace them |
//! | in memtables | `add_to_memtable` | `release_memtable` |
//!
//! The limits in [`BucketSettings`] apply to all shards of a broker together. Nothing here waits:
//!
//! - With too many undurable bytes, `has_room` tells [`super::throttle`] to slow producers. Internal topics are not
//!   throttled, so `reserve` refuses their batches at a limit of their own.
//! - With too many bytes in memtables, `should_flush_memtable` tells the shard with the largest one to flush it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use lockgate_log::store::Offset;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::partition::BucketPartition;
use super::settings::BucketSettings;
use super::writer::AppendedBatch;
use crate::limits::MAX_UNDURABLE_INTERNAL_BYTES;

/// Called when batches have become durable, with the time for which the oldest of them has waited.
pub(super) type FlushObserver = Arc<dyn Fn(Duration) + Send + Sync>;

/// The memory that all shards of a broker use.
#[derive(Default)]
pub struct BrokerMemory {
    open_shards: AtomicUsize,
    undurable_bytes: AtomicUsize,
    memtable_bytes: AtomicUsize,
    /// The memtable bytes of each open shard that is not flushing now, by the id of its [`ShardMemory`].
    flush_candidates: Mutex<BTreeMap<usize, usize>>,
    next_shard_id: AtomicUsize,
    recent: Mutex<RecentBatches>,
    /// Wakes all shards, because an idle one may have the largest memtable.
    pub(super) memtables_full: Notify,
}

/// Durable batches that are still in memory, oldest first.
#[derive(Default)]
struct RecentBatches {
    batches: VecDeque<RecentBatch>,
    bytes: usize,
}

struct RecentBatch {
    partition: Weak<BucketPartition>,
    end: Offset,
    bytes: usize,
}

impl BrokerMemory {
    pub fn undurable_bytes(&self) -> usize {
        self.undurable_bytes.load(Ordering::Acquire)
    }

    /// Estimated bytes of the writes that are not in SlateDB's files yet.
    pub fn memtable_bytes(&self) -> usize {
        self.memtable_bytes.load(Ordering::Acquire)
    }

    /// The id of the shard with the largest memtable, if all memtables together are too large. Flushing one shard at a time
    /// gives larger files than flushing all at once, and needs less memory for copies.
    fn next_to_flush(&self, settings: &BucketSettings) -> Option<usize> {
        let flush_candidates = self.flush_candidates.lock();
        // A shard counts with at most one full memtable, because SlateDB flushes a full one by itself.
        let full_memtable = settings.l0_bytes;
        let total_bytes: usize = flush_candidates.values().map(|&bytes| bytes.min(full_memtable)).sum();
        if total_bytes <= memtable_flush_threshold(settings) {
            return None;
        }
        flush_candidates.iter().max_by_key(|(_, bytes)| **bytes).map(|(shard, _)| *shard)
    }

    /// Wakes each shard's flushing task if one of the memtables has to be flushed.
    pub(super) fn check_memtables(&self, settings: &BucketSettings) {
        if self.next_to_flush(settings).is_some() {
            self.memtables_full.notify_waiters();
        }
    }

    /// The number of open shards, but at least 1, so that callers can divide by it.
    fn open_shards(&self) -> usize {
        self.open_shards.load(Ordering::Relaxed).max(1)
    }

    /// Adds recent batches, and evicts the oldest from their partitions until at most `limit` bytes remain.
    fn keep_recent(&self, batches: Vec<AppendedBatch>, limit: usize) {
        let mut recent = self.recent.lock();
        for AppendedBatch { partition, end, bytes, .. } in batches {
            recent.bytes += bytes;
            recent.batches.push_back(RecentBatch { partition: Arc::downgrade(&partition), end, bytes });
        }

        while recent.bytes > limit
            && let Some(RecentBatch { partition, end, bytes }) = recent.batches.pop_front()
        {
            recent.bytes -= bytes;
            if let Some(partition) = partition.upgrade() {
                // The batch itself is in its partition's tail.
                partition.log.lock().tail.remove_below(end);
            }
        }
    }
}

/// The total size of the memtables above which the largest is flushed: an eighth more than one full memtable, but between
/// a quarter and three quarters of their budget. With memtables of 32 MiB and a budget of 128 MiB, that is 36 MiB.
fn memtable_flush_threshold(settings: &BucketSettings) -> usize {
    let full_memtable = settings.l0_bytes;
    let quarter_budget = settings.memtable_bytes / 4;
    (full_memtable / 8 * 9).clamp(quarter_budget, quarter_budget * 3)
}

/// How many bytes of recent batches are kept while the memtables have `memtable_bytes`.
///
/// Large memtables have most of the newest batches anyway, so half of their size is deducted from the budget. At least a
/// quarter remains: of 64 MiB, memtables of 40 MiB leave 44 MiB, and those of 96 MiB or more leave 16 MiB.
fn recent_batches_limit(settings: &BucketSettings, memtable_bytes: usize) -> usize {
    let max_deduction = settings.recent_bytes / 4 * 3;
    let deduction = (memtable_bytes / 2).min(max_deduction);
    settings.recent_bytes - deduction
}

/// One shard's part of the broker's memory.
pub(super) struct ShardMemory {
    pub(super) broker: Arc<BrokerMemory>,
    id: usize,
    usage: Mutex<ShardUsage>,
    pub(super) flush_observer: OnceLock<FlushObserver>,
}

/// The memory of one shard (bytes).
#[derive(Default)]
struct ShardUsage {
    undurable_bytes: usize,
    undurable_since: Option<Instant>,
    /// The part of `undurable_bytes` that belongs to internal topics.
    internal_bytes: usize,
    /// The part of `undurable_bytes` that was given to the journal.
    journaled_bytes: usize,
    /// The writes in the memtables, oldest first.
    memtable_writes: VecDeque<MemtableWrite>,
    memtable_bytes: usize,
    phase: ShardPhase,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum ShardPhase {
    #[default]
    Active,
    Flushing,
    Closed,
}

impl ShardUsage {
    fn is_open(&self) -> bool {
        self.phase != ShardPhase::Closed
    }
}

struct MemtableWrite {
    sequence: u64,
    bytes: usize,
}

impl ShardMemory {
    pub(super) fn new(broker: Arc<BrokerMemory>) -> Self {
        broker.open_shards.fetch_add(1, Ordering::Relaxed);
        Self {
            id: broker.next_shard_id.fetch_add(1, Ordering::Relaxed),
            broker,
            usage: Mutex::default(),
            flush_observer: OnceLock::new(),
        }
    }

    /// Removes the shard from the broker's totals. This cannot wait for the drop, which open partitions may delay for long.
    pub(super) fn close(&self) {
        let mut usage = self.usage.lock();
        if usage.is_open() {
            usage.phase = ShardPhase::Closed;
            self.broker.open_shards.fetch_sub(1, Ordering::Relaxed);
            self.broker.undurable_bytes.fetch_sub(usage.undurable_bytes, Ordering::AcqRel);
            self.broker.memtable_bytes.fetch_sub(usage.memtable_bytes, Ordering::AcqRel);
        }
        self.update_flush_candidate(&usage);
    }

    /// Counts a batch until it is durable. Returns false if internal topics, which are not throttled, exceed their own limit.
    pub(super) fn reserve(&self, bytes: usize, is_internal: bool) -> bool {
        let mut usage = self.usage.lock();
        if is_internal {
            // A single batch is accepted even if it is larger than the limit.
            if usage.internal_bytes > 0 && usage.internal_bytes + bytes > MAX_UNDURABLE_INTERNAL_BYTES {
                return false;
            }
            usage.internal_bytes += bytes;
        }

        usage.undurable_bytes += bytes;
        usage.undurable_since.get_or_insert_with(Instant::now);
        if usage.is_open() {
            self.broker.undurable_bytes.fetch_add(bytes, Ordering::AcqRel);
        }
        true
    }

    /// Stops counting `batches` as undurable, and keeps them as recent batches. `next_write_since` is the time since which the
    /// oldest remaining write has been waiting, if the caller knows of one.
    pub(super) fn release(
        &self,
        batches: Vec<AppendedBatch>,
        next_write_since: Option<Instant>,
        settings: &BucketSettings,
    ) {
        self.subtract_undurable(&batches, next_write_since);
        self.broker.keep_recent(batches, recent_batches_limit(settings, self.broker.memtable_bytes()));
    }

    /// Subtracts `batches` from the undurable bytes, and reports their waiting time to the flush observer.
    fn subtract_undurable(&self, batches: &[AppendedBatch], next_write_since: Option<Instant>) {
        let bytes: usize = batches.iter().map(|batch| batch.bytes).sum();
        let internal_bytes: usize = batches.iter().filter(|batch| batch.is_internal).map(|batch| batch.bytes).sum();

        let mut usage = self.usage.lock();
        if bytes > 0 {
            self.report_waiting_time(&usage);
        }

        usage.undurable_bytes -= bytes;
        usage.internal_bytes -= internal_bytes;
        usage.undurable_since =
            if usage.undurable_bytes == 0 { None } else { Some(next_write_since.unwrap_or_else(Instant::now)) };
        if usage.is_open() {
            self.broker.undurable_bytes.fetch_sub(bytes, Ordering::AcqRel);
        }
    }

    fn report_waiting_time(&self, usage: &ShardUsage) {
        if let Some(since) = usage.undurable_since
            && let Some(observer) = self.flush_observer.get()
        {
            observer(since.elapsed());
        }
    }

    /// Whether the shard may take more records. `window` limits its own undurable bytes, and `broker_limit` those of all shards.
    pub(super) fn has_room(&self, window: usize, broker_limit: usize) -> bool {
        let shard_bytes = self.undurable_bytes();
        if shard_bytes >= window {
            return false;
        }
        if self.broker.undurable_bytes() < broker_limit {
            return true;
        }

        // The broker's memory is full. Each shard may still use half of an equal share, so that busy shards starve no others.
        let equal_share = broker_limit / self.broker.open_shards();
        shard_bytes <= equal_share / 2
    }

    pub(super) fn undurable_bytes(&self) -> usize {
        self.usage.lock().undurable_bytes
    }

    /// How long the oldest batch that is not durable has been waiting.
    pub(super) fn undurable_age(&self) -> Option<Duration> {
        self.usage.lock().undurable_since.map(|since| since.elapsed())
    }

    /// Counts bytes that are given to the journal. Returns the total of journaled bytes that are still undurable.
    pub(super) fn add_journaled(&self, bytes: usize) -> usize {
        let mut usage = self.usage.lock();
        usage.journaled_bytes += bytes;
        usage.journaled_bytes
    }

    pub(super) fn remove_journaled(&self, bytes: usize) {
        self.usage.lock().journaled_bytes -= bytes;
    }

    pub(super) fn add_to_memtable(&self, sequence: u64, bytes: usize) {
        let mut usage = self.usage.lock();
        usage.memtable_writes.push_back(MemtableWrite { sequence, bytes });
        usage.memtable_bytes += bytes;
        if usage.is_open() {
            self.broker.memtable_bytes.fetch_add(bytes, Ordering::AcqRel);
        }
        self.update_flush_candidate(&usage);
    }

    /// Releases the memory of the writes up to `flushed_sequence`, which are now in SlateDB's files.
    pub(super) fn release_memtable(&self, flushed_sequence: u64) {
        let mut usage = self.usage.lock();
        while let Some(MemtableWrite { bytes, .. }) =
            usage.memtable_writes.pop_front_if(|write| write.sequence <= flushed_sequence)
        {
            usage.memtable_bytes -= bytes;
            if usage.is_open() {
                self.broker.memtable_bytes.fetch_sub(bytes, Ordering::AcqRel);
            }
        }
        self.update_flush_candidate(&usage);
    }

    pub(super) fn begin_flush(&self) {
        self.set_phase_if_open(ShardPhase::Flushing);
    }

    pub(super) fn end_flush(&self) {
        self.set_phase_if_open(ShardPhase::Active);
    }

    fn set_phase_if_open(&self, phase: ShardPhase) {
        let mut usage = self.usage.lock();
        if usage.is_open() {
            usage.phase = phase;
        }
        self.update_flush_candidate(&usage);
    }

    /// Updates this shard's entry among the candidates for the next memtable flush.
    fn update_flush_candidate(&self, usage: &ShardUsage) {
        if usage.phase == ShardPhase::Active {
            self.broker.flush_candidates.lock().insert(self.id, usage.memtable_bytes);
        } else {
            self.broker.flush_candidates.lock().remove(&self.id);
        }
    }

    pub(super) fn has_memtable(&self) -> bool {
        self.usage.lock().memtable_bytes > 0
    }

    pub(super) fn should_flush_memtable(&self, settings: &BucketSettings) -> bool {
        self.broker.next_to_flush(settings) == Some(self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USER_TOPIC: bool = false;
    const INTERNAL_TOPIC: bool = true;

    fn two_shards() -> (ShardMemory, ShardMemory, BucketSettings) {
        let broker = Arc::new(BrokerMemory::default());
        let settings = BucketSettings { memtable_bytes: 100, ..BucketSettings::default() };
        (ShardMemory::new(broker.clone()), ShardMemory::new(broker), settings)
    }

    #[test]
    fn shards_share_one_limit_and_none_starves() {
        let (busy, quiet, _) = two_shards();
        assert!(busy.reserve(99, USER_TOPIC) && busy.has_room(1_000, 100) && !busy.has_room(99, 100));
        assert!(quiet.reserve(25, USER_TOPIC) && quiet.has_room(1_000, 100) && !busy.has_room(1_000, 100));
        assert!(quiet.reserve(1, USER_TOPIC) && !quiet.has_room(1_000, 100));
        busy.close();
        assert!(quiet.has_room(1_000, 100));
        assert_eq!(quiet.broker.undurable_bytes(), 26);
    }

    #[test]
    fn internal_topics_are_refused_only_because_of_their_own_batches() {
        let (shard, _, _) = two_shards();
        assert!(shard.reserve(10 * MAX_UNDURABLE_INTERNAL_BYTES, USER_TOPIC));
        assert!(shard.reserve(MAX_UNDURABLE_INTERNAL_BYTES - 1, INTERNAL_TOPIC) && shard.reserve(1, INTERNAL_TOPIC));
        assert!(!shard.reserve(1, INTERNAL_TOPIC) && shard.reserve(1, USER_TOPIC));
    }

    #[test]
    fn larger_memtable_is_flushed_when_all_together_are_nearly_full() {
        let (large, small, settings) = two_shards();
        large.add_to_memtable(1, 30);
        large.add_to_memtable(2, 30);
        small.add_to_memtable(1, 15);
        assert!(!large.should_flush_memtable(&settings));
        small.add_to_memtable(2, 1);
        assert!(large.should_flush_memtable(&settings) && !small.should_flush_memtable(&settings));
        large.begin_flush();
        assert!(!small.should_flush_memtable(&settings), "the flush of the other one makes room");
        small.add_to_memtable(3, 60);
        assert!(small.should_flush_memtable(&settings), "a slow flush does not hold up the others");
        large.release_memtable(1);
        assert_eq!(large.broker.memtable_bytes(), 106);
    }
}
