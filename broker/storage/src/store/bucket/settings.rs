//! Settings of shards, and how they configure SlateDB. The figures come from experiments with SlateDB on a local store with a
//! latency of 30-50 ms and on an S3 emulator.

use std::sync::Arc;
use std::time::Duration;

use slatedb::Settings;
use slatedb::config::{CompactionWorkerOptions, CompactorOptions, SizeTieredCompactionSchedulerOptions};

use super::clock::ClusterClock;
use super::cold::ColdReads;
use super::journal::JournalReader;
use super::memory::BrokerMemory;
use super::retention::garbage_collector_options;
use super::stats::WriteStats;

/// L0 files of one segment prefix at which SlateDB stops flushing memtables. [`super::throttle`] slows producers long before.
const MAX_L0_FILES: usize = 128;
const MAX_COMPACTION_SOURCES: usize = 16;
const MIN_COMPACTION_SOURCES: usize = 8;
/// Concurrent compactions per shard, and pieces of 2 MiB that each of them buffers per source. With 8 sources, 64 MiB.
pub(super) const MAX_COMPACTIONS: usize = 2;
const COMPACTION_FETCH_TASKS: usize = 2;
const MANIFEST_UPDATE_TIMEOUT: Duration = Duration::from_secs(60);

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
    pub open_timeout: Duration,
    pub read_timeout: Duration,
    pub close_timeout: Duration,
    /// Interval at which an idle owner checks whether another broker has taken over the shard.
    pub manifest_poll: Duration,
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

    /// `local`: the store is a directory, which cannot replace an object only if it is unchanged.
    pub(super) fn slatedb(&self, local: bool) -> Settings {
        Settings {
            // `flusher` flushes on demand.
            flush_interval: None,
            // Files of an older manifest may already be deleted.
            manifest_poll_interval: self.manifest_poll.min(self.garbage_age / 4),
            manifest_update_timeout: MANIFEST_UPDATE_TIMEOUT,
            l0_sst_size_bytes: self.l0_bytes,
            l0_max_ssts: MAX_L0_FILES,
            l0_max_ssts_per_key: MAX_L0_FILES,
            // A last resort: at this limit SlateDB stops all writes of the shard.
            max_unflushed_bytes: 2 * self.memtable_bytes.max(self.l0_bytes) + self.max_undurable_bytes,
            // Set by the compactor's own builder.
            compactor_options: None,
            garbage_collector_options: Some(garbage_collector_options(self, local)),
            object_store_max_retries: Some(self.max_retries),
            ..Settings::default()
        }
    }

    pub(super) fn compactor(&self) -> CompactorOptions {
        let scheduler = SizeTieredCompactionSchedulerOptions {
            min_compaction_sources: MIN_COMPACTION_SOURCES,
            max_compaction_sources: MAX_COMPACTION_SOURCES,
            ..SizeTieredCompactionSchedulerOptions::default()
        };
        let worker = CompactionWorkerOptions {
            max_concurrent_compactions: MAX_COMPACTIONS,
            compactions_poll_interval: self.compactor_poll,
            max_fetch_tasks: COMPACTION_FETCH_TASKS,
            max_subcompactions: 1,
            object_store_max_retries: Some(self.max_retries),
            ..CompactionWorkerOptions::default()
        };
        CompactorOptions {
            poll_interval: self.compactor_poll,
            max_concurrent_compactions: MAX_COMPACTIONS,
            // Keeps merged and dropped files for reads that started before. Counts from their removal from the manifest.
            checkpoint_lifetime: self.garbage_age,
            scheduler_options: scheduler.into(),
            worker: Some(worker),
            object_store_max_retries: Some(self.max_retries),
            ..CompactorOptions::default()
        }
    }
}

/// What all shards of a broker share.
#[derive(Clone)]
pub struct ShardEnvironment {
    pub settings: BucketSettings,
    pub clock: Arc<ClusterClock>,
    pub cold_reads: Arc<ColdReads>,
    /// Needed for shards whose last owner had journal members.
    pub journal: Option<Arc<dyn JournalReader>>,
    pub memory: Arc<BrokerMemory>,
    pub stats: Arc<WriteStats>,
}

impl ShardEnvironment {
    /// Without a journal. `cache_bytes`: size of the cache for data that was read from the bucket.
    pub fn new(settings: BucketSettings, clock: Arc<ClusterClock>, cache_bytes: u64) -> Self {
        let cold_reads = ColdReads::new(cache_bytes);
        Self { settings, clock, cold_reads, journal: None, memory: Arc::default(), stats: Arc::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slatedb_accepts_settings() {
        for local in [false, true] {
            BucketSettings::default().slatedb(local).validate().expect("SlateDB accepts them");
        }
    }
}
