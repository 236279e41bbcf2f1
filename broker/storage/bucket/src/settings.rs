//! Settings of shards.
//!
//! The figures come from experiments on a local store with a latency of 30-50 ms and on an S3 emulator.

use std::sync::Arc;
use std::time::Duration;

use slatedb::config::{CompactionWorkerOptions, CompactorOptions};
use slatedb::{Settings, SstBlockSize};
use tokio_util::task::TaskTracker;

use super::check::health::offline::OfflineShards;
use super::clock::ClusterClock;
use super::cold::ColdReads;
use super::journal::JournalReader;
use super::memory::BrokerMemory;
use super::merges::BrokerMerges;
use super::merges::polls::poll_intervals;
use super::retention::garbage_collector_options;
use super::stats::WriteStats;
use crate::limits::{MEMTABLE_BYTES_PER_MERGE, MIN_LARGE_MERGES, SMALL_MERGES};

/// L0 files of one segment prefix at which SlateDB stops flushing memtables. [`super::throttle`] slows producers long before.
const MAX_L0_FILES: usize = 128 + super::throttle::BLOCKED_L0_FILES;
/// L0 files of a shard that are uploaded at once. Each may be in memory as a whole.
const CONCURRENT_L0_UPLOADS: usize = 2;
/// Prefixes with only deleted records whose files are dropped in one round, beside the merges.
const MAX_DRAINS: usize = 8;
const MERGE_FETCHES_PER_SOURCE: usize = 2;
const BYTES_PER_MERGE_FETCH: usize = 512 << 10;
/// Size of merged files (bytes), with small and with large blocks. Every flush writes a manifest that lists all files, and a
/// merge holds the index of one file for each source, about 2 MiB.
const MERGED_FILE_BYTES: usize = 256 << 20;
const LARGE_MERGED_FILE_BYTES: usize = 512 << 20;
/// With memtables of at least this size (bytes), files get large blocks. Their cost is that a read wastes up to one block per file.
const LARGE_BLOCKS_L0_BYTES: usize = 32 << 20;
/// SlateDB's limit for raising an epoch, which includes listings and the wait for the search for missing objects. It is out of
/// reach, because [`super::progress`] limits an opening, and counts from the bucket's last response.
const MANIFEST_UPDATE_TIMEOUT: Duration = Duration::from_hours(24);

/// Settings of all shards of a broker.
#[derive(Clone, Debug)]
pub struct BucketSettings {
    /// Minimum time between two flushes of a shard. Each flush is a paid request, and producers wait for the next one.
    pub flush_interval: Duration,
    /// How long a flush waits for more writes to share it.
    pub linger: Duration,
    /// How long a write may wait for a flush while journal members acknowledge.
    pub journal_flush_interval: Duration,
    /// Memory of all shards for records that the bucket lacks (bytes). Producers wait while it is full.
    pub max_undurable_bytes: usize,
    /// While the bucket lacks more journaled records of a shard (bytes), members get none. The bucket limits the throughput then,
    /// and copies would only fill the members.
    pub max_journal_backlog_bytes: usize,
    /// Memory of all shards for durable records, for consumers at the end of logs (bytes).
    pub recent_bytes: usize,
    /// Memory of all shards for SlateDB's memtables (bytes). Above it, producers are slowed.
    pub memtable_bytes: usize,
    /// Size at which SlateDB flushes its memtable (bytes). Limits what the next owner has to replay.
    pub l0_bytes: usize,
    /// How long an opening waits for the next response of the bucket, or for journal members.
    pub open_timeout: Duration,
    pub read_timeout: Duration,
    pub close_timeout: Duration,
    /// Interval at which an idle owner checks whether another broker has taken over the shard.
    pub manifest_poll: Duration,
    /// Interval at which an idle compactor looks for work. New files and finished merges wake it.
    pub compactor_poll: Duration,
    /// Interval of SlateDB's garbage collector.
    pub garbage_interval: Duration,
    /// How long files are kept after a compaction has removed them from the manifest, and the minimum age of a deleted file.
    pub garbage_age: Duration,
    /// SlateDB's retries of a request, after those of object_store. By default it retries without a limit; with one, a shard
    /// with a failing store can move to another broker.
    pub max_retries: u32,
}

impl Default for BucketSettings {
    fn default() -> Self {
        Self {
            flush_interval: Duration::from_millis(100),
            linger: Duration::from_millis(2),
            journal_flush_interval: Duration::from_secs(1),
            max_undurable_bytes: 64 << 20,
            max_journal_backlog_bytes: 32 << 20,
            recent_bytes: 64 << 20,
            memtable_bytes: 128 << 20,
            l0_bytes: 32 << 20,
            open_timeout: Duration::from_secs(60),
            read_timeout: Duration::from_secs(30),
            close_timeout: Duration::from_secs(30),
            manifest_poll: Duration::from_secs(30),
            compactor_poll: Duration::from_secs(10),
            garbage_interval: Duration::from_secs(300),
            garbage_age: Duration::from_secs(300),
            max_retries: 10,
        }
    }
}

impl BucketSettings {
    /// Divides the broker's memory for records (bytes) among its uses.
    pub fn with_buffer_bytes(self, bytes: usize) -> Self {
        Self { max_undurable_bytes: bytes / 4, recent_bytes: bytes / 4, memtable_bytes: bytes / 2, ..self }
    }

    pub(super) fn slatedb(&self, is_directory: bool) -> Settings {
        Settings {
            // The shard's own task flushes on demand.
            flush_interval: None,
            // The manifest is read several times within `garbage_age`, because an older one may name files that are deleted.
            manifest_poll_interval: self.manifest_poll.min(self.garbage_age / 4),
            manifest_update_timeout: MANIFEST_UPDATE_TIMEOUT,
            l0_sst_size_bytes: self.l0_bytes,
            l0_flush_parallelism: CONCURRENT_L0_UPLOADS,
            // Even the smallest file gets a filter, which lets reads skip it.
            min_filter_keys: 0,
            l0_max_ssts: MAX_L0_FILES,
            l0_max_ssts_per_key: MAX_L0_FILES,
            // This limit is a last resort: at it, SlateDB stops all writes of the shard.
            max_unflushed_bytes: 2 * self.memtable_bytes.max(self.l0_bytes) + self.max_undurable_bytes,
            // The compactor's own builder sets its options.
            compactor_options: None,
            garbage_collector_options: Some(garbage_collector_options(self, is_directory)),
            object_store_max_retries: Some(self.max_retries),
            ..Settings::default()
        }
    }

    /// Large merges that all shards of the broker run at once.
    pub(super) fn large_merges(&self) -> usize {
        (self.memtable_bytes / MEMTABLE_BYTES_PER_MERGE).max(MIN_LARGE_MERGES)
    }

    fn has_large_blocks(&self) -> bool {
        self.l0_bytes >= LARGE_BLOCKS_L0_BYTES
    }

    pub(super) fn block_size(&self) -> SstBlockSize {
        if self.has_large_blocks() { SstBlockSize::Block8Kib } else { SstBlockSize::Block4Kib }
    }

    pub(super) fn compactor(&self) -> CompactorOptions {
        let intervals = poll_intervals(self);
        // The limit is above the number of merges that the broker allows, because SlateDB stops asking for work once it is reached.
        let max_concurrent_compactions = self.large_merges() + SMALL_MERGES + MAX_DRAINS;

        let worker = CompactionWorkerOptions {
            max_concurrent_compactions,
            compactions_poll_interval: intervals.worker,
            max_sst_size: if self.has_large_blocks() { LARGE_MERGED_FILE_BYTES } else { MERGED_FILE_BYTES },
            max_fetch_tasks: MERGE_FETCHES_PER_SOURCE,
            bytes_to_fetch: BYTES_PER_MERGE_FETCH,
            min_filter_keys: 0,
            max_subcompactions: 1,
            object_store_max_retries: Some(self.max_retries),
            ..CompactionWorkerOptions::default()
        };

        CompactorOptions {
            poll_interval: intervals.coordinator,
            manifest_update_timeout: MANIFEST_UPDATE_TIMEOUT,
            max_concurrent_compactions,
            // Keeps merged and dropped files for reads that started before. Counts from their removal from the manifest.
            checkpoint_lifetime: self.garbage_age,
            worker: Some(worker),
            object_store_max_retries: Some(self.max_retries),
            ..CompactorOptions::default()
        }
    }
}

/// The settings and resources that all shards of a broker share.
#[derive(Clone)]
pub struct ShardEnvironment {
    pub settings: BucketSettings,
    pub clock: Arc<ClusterClock>,
    pub cold_reads: Arc<ColdReads>,
    /// The reader of journals, which is needed for shards whose last owner had journal members.
    pub journal: Option<Arc<dyn JournalReader>>,
    pub memory: Arc<BrokerMemory>,
    pub stats: Arc<WriteStats>,
    pub merges: Arc<BrokerMerges>,
    pub offline: Arc<OfflineShards>,
    /// The tasks that write the shards' floors. Each outlasts its shard by one write.
    pub floor_tasks: TaskTracker,
}

impl ShardEnvironment {
    /// An environment without a journal, and without separate threads for cold reads.
    pub fn new(settings: BucketSettings, clock: Arc<ClusterClock>, cache_bytes: u64) -> Self {
        let cold_reads = ColdReads::on_shared_runtime(cache_bytes);
        let merges = Arc::new(BrokerMerges::new(&settings));
        Self {
            settings,
            clock,
            cold_reads,
            journal: None,
            memory: Arc::default(),
            stats: Arc::default(),
            offline: Arc::default(),
            merges,
            floor_tasks: TaskTracker::new(),
        }
    }

    /// Waits until all shards have ended and written their last floors. A process that exits earlier cancels these writes.
    pub async fn wait_for_last_floors(&self) {
        self.floor_tasks.close();
        self.floor_tasks.wait().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slatedb_accepts_settings() {
        for is_directory in [false, true] {
            BucketSettings::default().slatedb(is_directory).validate().expect("SlateDB accepts them");
        }
    }
}
