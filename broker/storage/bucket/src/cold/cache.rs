//! A cache for SlateDB's blocks, indexes and filters.
//!
//! Unlike SlateDB's own cache, it admits every new entry, because a consumer is about to use that entry. It also loads
//! an entry only once when hundreds of scans miss it at the same time.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use slatedb::Error;
use slatedb::db_cache::{CacheFetch, CacheLoader, CachedEntry, CachedKey, DbCache};
use tokio::sync::OnceCell;

/// Memory of an entry beside its data (bytes).
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// A cache that evicts the oldest entry that was not used since the last round (CLOCK).
pub(crate) struct ClockCache {
    max_bytes: usize,
    entries: Mutex<Entries>,
    /// The loads in progress. Callers that miss the same key wait for the same cell.
    loading: Mutex<HashMap<CachedKey, Arc<OnceCell<CachedEntry>>>>,
}

#[derive(Default)]
struct Entries {
    by_key: HashMap<CachedKey, Entry>,
    /// The keys, oldest first. Some of them may have been removed from the cache.
    order: VecDeque<CachedKey>,
    bytes: usize,
}

struct Entry {
    value: CachedEntry,
    bytes: usize,
    /// Whether the entry was read since it was added, or since eviction last spared it.
    was_read_recently: bool,
}

impl Entries {
    fn remove(&mut self, key: &CachedKey) {
        if let Some(entry) = self.by_key.remove(key) {
            self.bytes -= entry.bytes;
        }
    }

    /// Evicts the oldest entries until at most `max_bytes` are left. A used entry gets a second chance: it moves to the
    /// back of the queue instead.
    fn evict(&mut self, max_bytes: usize) {
        while self.bytes > max_bytes
            && let Some(key) = self.order.pop_front()
        {
            match self.by_key.get_mut(&key) {
                Some(entry) if entry.was_read_recently => {
                    entry.was_read_recently = false;
                    self.order.push_back(key);
                }
                _ => self.remove(&key),
            }
        }
    }
}

/// Removes a key from [`ClockCache::loading`] when its load ends or is cancelled.
struct SharedLoad<'a> {
    cache: &'a ClockCache,
    key: &'a CachedKey,
}

impl Drop for SharedLoad<'_> {
    fn drop(&mut self) {
        self.cache.loading.lock().remove(self.key);
    }
}

impl ClockCache {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self { max_bytes, entries: Mutex::default(), loading: Mutex::default() }
    }

    fn get(&self, key: &CachedKey) -> Option<CachedEntry> {
        let mut entries = self.entries.lock();
        let entry = entries.by_key.get_mut(key)?;
        entry.was_read_recently = true;
        Some(entry.value.clone())
    }

    fn put(&self, key: CachedKey, value: CachedEntry) {
        let bytes = value.size() + ENTRY_OVERHEAD_BYTES;
        let mut entries = self.entries.lock();
        if bytes <= self.max_bytes && !entries.by_key.contains_key(&key) {
            entries.evict(self.max_bytes - bytes);
            entries.bytes += bytes;
            entries.order.push_back(key.clone());
            entries.by_key.insert(key, Entry { value, bytes, was_read_recently: false });
        }
    }

    async fn fetch(&self, key: CachedKey, loader: CacheLoader) -> Result<CacheFetch, Error> {
        if let Some(entry) = self.get(&key) {
            return Ok(CacheFetch::hit(entry));
        }

        let cell = self.loading.lock().entry(key.clone()).or_default().clone();
        let _load_guard = SharedLoad { cache: self, key: &key };
        let entry = cell.get_or_try_init(loader).await?.clone();
        self.put(key.clone(), entry.clone());
        Ok(CacheFetch::miss(entry))
    }
}

#[async_trait]
impl DbCache for ClockCache {
    async fn get_block(&self, key: &CachedKey) -> Result<Option<CachedEntry>, Error> {
        Ok(self.get(key))
    }

    async fn get_index(&self, key: &CachedKey) -> Result<Option<CachedEntry>, Error> {
        Ok(self.get(key))
    }

    async fn get_filter(&self, key: &CachedKey) -> Result<Option<CachedEntry>, Error> {
        Ok(self.get(key))
    }

    async fn get_stats(&self, key: &CachedKey) -> Result<Option<CachedEntry>, Error> {
        Ok(self.get(key))
    }

    async fn insert(&self, key: CachedKey, value: CachedEntry) {
        self.put(key, value);
    }

    async fn remove(&self, key: &CachedKey) {
        let entries = &mut *self.entries.lock();
        entries.remove(key);

        // Removed keys stay in `order` until they are the majority, so that a removal rarely has to go through the
        // whole queue.
        if entries.order.len() > 2 * entries.by_key.len() {
            entries.order.retain(|key| entries.by_key.contains_key(key));
        }
    }

    fn entry_count(&self) -> u64 {
        self.entries.lock().by_key.len() as u64
    }

    async fn fetch_block(&self, key: CachedKey, loader: CacheLoader) -> Result<CacheFetch, Error> {
        self.fetch(key, loader).await
    }

    async fn fetch_index(&self, key: CachedKey, loader: CacheLoader) -> Result<CacheFetch, Error> {
        self.fetch(key, loader).await
    }

    async fn fetch_filter(&self, key: CachedKey, loader: CacheLoader) -> Result<CacheFetch, Error> {
        self.fetch(key, loader).await
    }
}
