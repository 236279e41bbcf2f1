//! Remembers the shards that could not be opened.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lockgate_log::store::StoreError;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Pause before a damaged shard is opened again, because each attempt may write new objects to the bucket.
const REOPEN_PAUSE: Duration = Duration::from_secs(10);

/// The shards that a broker could not open because they are damaged.
#[derive(Default)]
pub struct OfflineShards {
    failures: Mutex<BTreeMap<u32, FailedOpening>>,
    /// Whether the bucket was emptied. No shard may be opened then.
    pub is_emptied: AtomicBool,
}

struct FailedOpening {
    reason: Arc<str>,
    failed_at: Instant,
}

impl OfflineShards {
    /// Runs a step of opening a shard. Within [`REOPEN_PAUSE`] after a step has met damage, it repeats that error
    /// instead.
    pub async fn attempt<T>(
        &self,
        shard: u32,
        step: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        if self.is_emptied.load(Ordering::Relaxed) {
            return Err(StoreError::Corrupt("the bucket was emptied".into()));
        }
        if let Some(FailedOpening { reason, failed_at }) = self.failures.lock().get(&shard)
            && failed_at.elapsed() < REOPEN_PAUSE
        {
            return Err(StoreError::Corrupt(reason.clone()));
        }

        let result = step.await;
        if let Err(error @ StoreError::Corrupt(reason)) = &result {
            tracing::error!(shard, %error, "shard offline: see `lockgate cluster check`");
            self.failures.lock().insert(shard, FailedOpening { reason: reason.clone(), failed_at: Instant::now() });
        }
        result
    }

    /// Removes the failures of the shards that are served now. Returns the remaining shards, each with its error.
    pub fn without(&self, is_served: impl Fn(u32) -> bool) -> BTreeMap<u32, Arc<str>> {
        let mut shards = self.failures.lock();
        shards.retain(|shard, _| !is_served(*shard));
        shards.iter().map(|(shard, failure)| (*shard, failure.reason.clone())).collect()
    }
}
