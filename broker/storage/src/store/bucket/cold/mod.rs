//! Cold reads: records that are no longer in memory, and come from the bucket.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use slatedb::config::ScanOptions;
use slatedb::db_cache::DbCache;
use slatedb::db_cache::moka::{MokaCache, MokaCacheOptions};

use crate::store::{Offset, PartitionId, StoreError};

/// Limits of the read-ahead of scans (bytes). By default SlateDB fetches one block per request; a request costs more than the
/// smaller amount of data does.
const MAX_READ_AHEAD: usize = 4 << 20;
const MIN_READ_AHEAD: usize = 256 << 10;
const MAX_FETCH_TASKS: usize = 4;
/// Clients repeat a failed fetch at once.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// What the cold reads of all shards of a broker share.
pub struct ColdReads {
    /// SlateDB's default is 640 MB for each database.
    pub(super) cache: Arc<dyn DbCache>,
    last_warning: Mutex<Option<Instant>>,
}

impl ColdReads {
    /// `cache_bytes`: memory for data that was read from the bucket.
    pub(super) fn new(cache_bytes: u64) -> Arc<Self> {
        let options = MokaCacheOptions { max_capacity: cache_bytes, ..MokaCacheOptions::default() };
        Arc::new(Self { cache: Arc::new(MokaCache::new_with_opts(options)), last_warning: Mutex::default() })
    }

    /// Logs a failed read, because a fetch response has only an error code.
    pub(super) fn warn(&self, id: PartitionId, offset: Offset, error: &StoreError) {
        let mut last = self.last_warning.lock();
        if !matches!(error, StoreError::Unknown(_)) && last.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            *last = Some(Instant::now());
            tracing::warn!(topic_id = %id.topic, partition = id.index, offset, %error, "records not readable");
        }
    }
}

/// Options of a scan that reads about this number of bytes.
pub(super) fn scan_options(bytes: usize) -> ScanOptions {
    let read_ahead = bytes.clamp(MIN_READ_AHEAD, MAX_READ_AHEAD);
    ScanOptions::default()
        .with_read_ahead_bytes(read_ahead)
        .with_max_fetch_tasks(bytes.div_ceil(read_ahead).clamp(1, MAX_FETCH_TASKS))
        // The same consumer usually reads the rest of the read-ahead next.
        .with_cache_blocks(true)
}

/// Options of a scan whose data is not read again soon.
pub(super) fn scan_once_options() -> ScanOptions {
    scan_options(MAX_READ_AHEAD * MAX_FETCH_TASKS).with_cache_blocks(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scans_read_ahead_by_expected_size() {
        for (bytes, read_ahead, tasks) in [(1, MIN_READ_AHEAD, 1), (1 << 20, 1 << 20, 1), (64 << 20, MAX_READ_AHEAD, 4)]
        {
            let options = scan_options(bytes);
            assert_eq!((options.read_ahead_bytes, options.max_fetch_tasks), (read_ahead, tasks));
        }
    }
}
