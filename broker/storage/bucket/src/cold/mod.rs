//! Cold reads: records that are no longer in memory, and come from the bucket.
//!
//! A *load* is a background task that reads consecutive batches of one partition into memory, ahead of a consumer's
//! fetches.
//!
//! | step | where |
//! | --- | --- |
//! | a fetch takes the loaded batches, and starts the next loads | [`read_ahead`] |
//! | a load reserves memory, which its batches keep until they are sent | [`memory`] |
//! | a load scans SlateDB for the offsets that are expected to fill its memory | [`scan`] |
//! | SlateDB skips the files without these offsets | [`filter`] |
//! | pointers are replaced by their batches | [`super::objects::read`] |
//! | adjacent ranges of an object become one request, also for different partitions | [`queue`] |
//!
//! These steps have threads of their own, see [`runtime`]. The newest batches are still in memory, so their reads never
//! wait for the limits here.

pub(super) mod cache;
pub(super) mod filter;
mod memory;
pub(super) mod queue;
mod queued_store;
pub(super) mod read_ahead;
mod runtime;
pub(super) mod scan;
pub(super) mod warm;

use std::sync::Arc;
use std::time::Duration;

use lockgate_log::store::{Offset, PartitionId, StoreError};
use object_store::ObjectStore;
use parking_lot::Mutex;
use slatedb::config::ScanOptions;
use slatedb::db_cache::{DbCache, SplitCache};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::cache::ClockCache;
use self::memory::LoadMemory;
use self::queue::RangeQueue;
use self::queued_store::QueuedStore;
use self::runtime::ColdRuntime;
use self::warm::WarmedPrefixes;
use crate::limits::{COLD_READS, COLD_REQUESTS};

/// By default SlateDB fetches one block per request, but fewer and larger
/// requests are cheaper, even if some of their data is not used.
const MAX_SCAN_READ_AHEAD_BYTES: usize = 4 << 20;
const MIN_SCAN_READ_AHEAD_BYTES: usize = 256 << 10;
const MAX_FETCH_TASKS: usize = 4;
/// Least time between two warnings about failed reads, because clients repeat a failed fetch at once.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The cache, the limits and the threads that the cold reads of all shards of a broker share.
pub struct ColdReads {
    /// One cache for all shards. By default, SlateDB would use 640 MB for each database.
    pub(super) cache: Arc<dyn DbCache>,
    memory: LoadMemory,
    /// Limits the large blocks that are on their way from the bucket. A scan reads whole blocks, however little memory its
    /// load has reserved. The limit equals that of `memory`, so it slows only the scans that read more than expected.
    large_blocks: LoadMemory,
    /// No load waits for a permit while it has memory.
    load_permits: Semaphore,
    request_permits: Arc<Semaphore>,
    runtime: ColdRuntime,
    last_warning: Mutex<Option<Instant>>,
}

impl ColdReads {
    /// Divides `cache_bytes`: half for loaded batches, a quarter for indexes and filters, an eighth for blocks. The
    /// rest is left for responses of the bucket that are being copied.
    pub fn new(cache_bytes: u64) -> Arc<Self> {
        Self::with_runtime(cache_bytes, ColdRuntime::default())
    }

    /// Creates cold reads without threads of their own, for tests that control the order of tasks or the time.
    pub(super) fn on_shared_runtime(cache_bytes: u64) -> Arc<Self> {
        Self::with_runtime(cache_bytes, ColdRuntime::shared())
    }

    fn with_runtime(cache_bytes: u64, runtime: ColdRuntime) -> Arc<Self> {
        let bytes = usize::try_from(cache_bytes).unwrap_or(usize::MAX);
        let cache = SplitCache::new()
            .with_meta_cache(Some(Arc::new(ClockCache::new(bytes / 4))))
            .with_block_cache(Some(Arc::new(ClockCache::new(bytes / 8))));
        Arc::new(Self {
            cache: Arc::new(cache.build()),
            memory: LoadMemory::new(bytes / 2),
            large_blocks: LoadMemory::new(bytes / 2),
            load_permits: Semaphore::new(COLD_READS),
            request_permits: Arc::new(Semaphore::new(COLD_REQUESTS)),
            runtime,
            last_warning: Mutex::default(),
        })
    }

    /// Wraps the store of a shard's database, so that its reads of records are merged and limited like other cold reads.
    pub(super) fn queued_store(self: &Arc<Self>, store: Arc<dyn ObjectStore>) -> Arc<dyn ObjectStore> {
        Arc::new(QueuedStore { queue: RangeQueue::new(store.clone(), self.clone()), store, limits: self.clone() })
    }

    /// Whether loads wait for memory.
    pub(super) fn is_short_of_memory(&self) -> bool {
        self.memory.is_short()
    }

    /// Logs a failed read, because a fetch response has only an error code.
    pub(super) fn warn(&self, id: PartitionId, offset: Offset, error: &StoreError) {
        if matches!(error, StoreError::Unknown(_) | StoreError::NotOwner(_)) {
            return;
        }

        let mut last_warning = self.last_warning.lock();
        if last_warning.is_none_or(|time| time.elapsed() >= WARNING_INTERVAL) {
            *last_warning = Some(Instant::now());
            tracing::warn!(topic_id = %id.topic, partition = id.index, offset, %error, "records not readable");
        }
    }
}

pub(super) struct ShardReads {
    pub(super) broker: Arc<ColdReads>,
    pub(super) queue: Arc<RangeQueue>,
    /// The groups of files that were read recently, and whose filters were loaded into the cache for that.
    warmed: WarmedPrefixes,
}

impl ShardReads {
    pub(super) fn new(broker: Arc<ColdReads>, store: Arc<dyn ObjectStore>) -> Self {
        Self { queue: RangeQueue::new(store, broker.clone()), broker, warmed: WarmedPrefixes::default() }
    }
}

/// Options of a scan that reads about this number of bytes.
pub(super) fn scan_options(bytes: usize) -> ScanOptions {
    let read_ahead = bytes.clamp(MIN_SCAN_READ_AHEAD_BYTES, MAX_SCAN_READ_AHEAD_BYTES);
    ScanOptions::default()
        .with_read_ahead_bytes(read_ahead)
        .with_max_fetch_tasks(bytes.div_ceil(read_ahead).clamp(1, MAX_FETCH_TASKS))
        // Blocks are cached, because the first and the last one also have keys of the next scan, or of other
        // partitions.
        .with_cache_blocks(true)
}

/// Options of a scan whose data is not read again soon.
pub(super) fn scan_once_options() -> ScanOptions {
    scan_options(MAX_SCAN_READ_AHEAD_BYTES * MAX_FETCH_TASKS).with_cache_blocks(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scans_read_ahead_by_expected_size() {
        for (bytes, read_ahead, tasks) in
            [(1, MIN_SCAN_READ_AHEAD_BYTES, 1), (1 << 20, 1 << 20, 1), (64 << 20, MAX_SCAN_READ_AHEAD_BYTES, 4)]
        {
            let options = scan_options(bytes);
            assert_eq!((options.read_ahead_bytes, options.max_fetch_tasks), (read_ahead, tasks));
        }
    }
}
