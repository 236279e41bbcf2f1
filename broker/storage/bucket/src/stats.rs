//! Counters of the writes of all shards since the broker's start, for metrics.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

#[derive(Debug, Default)]
pub struct WriteStats {
    inline_bytes: AtomicU64,
    object_bytes: AtomicU64,
    throttled_us: AtomicU64,
}

impl WriteStats {
    pub fn inline_bytes(&self) -> u64 {
        self.inline_bytes.load(Ordering::Relaxed)
    }

    pub fn object_bytes(&self) -> u64 {
        self.object_bytes.load(Ordering::Relaxed)
    }

    /// Total time for which produce requests have waited because of back pressure.
    pub fn throttled(&self) -> Duration {
        Duration::from_micros(self.throttled_us.load(Ordering::Relaxed))
    }

    pub(super) fn count_written(&self, inline_bytes: usize, object_bytes: usize) {
        self.inline_bytes.fetch_add(inline_bytes as u64, Ordering::Relaxed);
        self.object_bytes.fetch_add(object_bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn count_throttled(&self, time: Duration) {
        self.throttled_us.fetch_add(time.as_micros() as u64, Ordering::Relaxed);
    }
}
