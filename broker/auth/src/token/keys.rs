//! The cached keys of a token issuer.
//!
//! They are read on three occasions:
//!
//! - At the start, if they are in a file ([`IssuerKeys::open`]).
//! - At regular intervals ([`IssuerKeys::run`]).
//! - When a token names an unknown key ([`IssuerKeys::candidates`]), but then only every few seconds.
//!
//! If they cannot be read, the cached ones stay valid for a limited time.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use futures_util::future::BoxFuture;
use lockgate_common::clock::Clock;
use lockgate_common::limits;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::fetch::{KeySetError, KeySetSource};
use super::jwk::{KeySet, SignatureAlgorithm, VerificationKey};

struct CachedKeySet {
    keys: KeySet,
    /// Time of the last successful read, milliseconds since 1970.
    read_ms: i64,
}

pub struct IssuerKeys {
    source: KeySetSource,
    bearer_token_file: Option<PathBuf>,
    has_read_failed: AtomicBool,
    clock: Arc<dyn Clock>,
    refresh_interval: Duration,
    cache_lifetime_ms: i64,
    cached: ArcSwapOption<CachedKeySet>,
    /// Locked during a read, so that concurrent requests share one read.
    last_attempt_ms: Mutex<Option<i64>>,
}

impl IssuerKeys {
    /// Creates the cache. Keys in a file are read at once, and an unusable file is an error. An endpoint is not asked yet,
    /// because it may become available later.
    pub async fn open(
        source: KeySetSource,
        bearer_token_file: Option<PathBuf>,
        refresh_interval: Duration,
        keep_for: Duration,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, KeySetError> {
        let cache_lifetime_ms = i64::try_from(keep_for.as_millis()).unwrap_or(i64::MAX);
        let keys = Self {
            source,
            bearer_token_file,
            has_read_failed: AtomicBool::new(false),
            clock,
            refresh_interval,
            cache_lifetime_ms,
            cached: ArcSwapOption::empty(),
            last_attempt_ms: Mutex::default(),
        };

        if keys.source.is_file() {
            keys.refresh().await?;
        }
        Ok(keys)
    }

    /// The keys that fit a token's key id and algorithm. If the cache has none, the key set may be read again first.
    /// Empty if none fits, or if the cached keys are too old.
    pub async fn candidates(&self, id: Option<&str>, algorithm: SignatureAlgorithm) -> Vec<VerificationKey> {
        let cached_keys = self.cached_candidates(id, algorithm);
        if !cached_keys.is_empty() {
            return cached_keys;
        }

        self.refresh_for_unknown_key(id, algorithm).await;
        self.cached_candidates(id, algorithm)
    }

    /// When the keys were last read, milliseconds since 1970.
    pub fn read_ms(&self) -> Option<i64> {
        self.cached.load().as_ref().map(|cached| cached.read_ms)
    }

    /// After a failed read, for how long the cached keys stay valid (milliseconds). `None` unless the last read has failed.
    pub fn time_left_ms(&self) -> Option<i64> {
        if !self.has_read_failed.load(Ordering::Relaxed) {
            return None;
        }

        let Some(read_ms) = self.read_ms() else { return Some(0) };
        let expires_ms = read_ms.saturating_add(self.cache_lifetime_ms);
        Some(expires_ms.saturating_sub(self.clock.now_ms()).max(0))
    }

    fn cached_candidates(&self, id: Option<&str>, algorithm: SignatureAlgorithm) -> Vec<VerificationKey> {
        match self.cached.load().as_ref() {
            Some(cached) if self.clock.now_ms().saturating_sub(cached.read_ms) <= self.cache_lifetime_ms => {
                cached.keys.candidates(id, algorithm).cloned().collect()
            }
            _ => Vec::new(),
        }
    }

    /// Reads the keys again if none fits. Clients can send tokens with invented keys, so there is a pause between
    /// reads.
    async fn refresh_for_unknown_key(&self, id: Option<&str>, algorithm: SignatureAlgorithm) {
        let mut last_attempt_ms = self.last_attempt_ms.lock().await;
        let now_ms = self.clock.now_ms();
        let was_tried_recently = last_attempt_ms.is_some_and(|at| now_ms.abs_diff(at) < limits::JWKS_PAUSE_MS);
        if was_tried_recently {
            return;
        }
        // Another task may have read the key while this one waited for the lock.
        if !self.cached_candidates(id, algorithm).is_empty() {
            return;
        }

        *last_attempt_ms = Some(now_ms);
        // `read` logs its own failure.
        let _ = self.read().await;
    }

    /// Reads the keys, however recent the last attempt was.
    async fn refresh(&self) -> Result<(), KeySetError> {
        let mut last_attempt_ms = self.last_attempt_ms.lock().await;
        *last_attempt_ms = Some(self.clock.now_ms());
        self.read().await
    }

    /// Reads the key set into the cache, or logs why it cannot. The caller holds the lock of `last_attempt_ms`.
    async fn read(&self) -> Result<(), KeySetError> {
        let result = self.source.read(self.bearer_token_file.as_deref()).await;
        self.has_read_failed.store(result.is_err(), Ordering::Relaxed);

        match result {
            Ok(keys) => {
                self.store_in_cache(keys);
                Ok(())
            }
            Err(error) => {
                let kept_seconds = self.cache_lifetime_ms / 1000;
                tracing::warn!(
                    source = %self.source, %error, kept_seconds,
                    "token keys cannot be read: the cached ones stay valid for the configured time"
                );
                Err(error)
            }
        }
    }

    fn store_in_cache(&self, keys: KeySet) {
        let have_keys_changed = self.cached.load().as_ref().is_none_or(|cached| cached.keys != keys);
        if have_keys_changed {
            tracing::info!(source = %self.source, keys = keys.len(), "token keys read");
        }
        self.cached.store(Some(Arc::new(CachedKeySet { keys, read_ms: self.clock.now_ms() })));
    }

    /// The configured interval between reads. For a file, it is capped at a few seconds.
    fn regular_interval(&self) -> Duration {
        if self.source.is_file() {
            limits::JWKS_FILE_INTERVAL.min(self.refresh_interval)
        } else {
            self.refresh_interval
        }
    }

    /// Reads the keys at regular intervals until cancelled, and sooner after a failure.
    pub fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let regular_interval = self.regular_interval();
            let retry_interval = limits::JWKS_RETRY.min(regular_interval);
            loop {
                let pause = match stop.run_until_cancelled(self.refresh()).await {
                    Some(Ok(())) => regular_interval,
                    Some(Err(_)) => retry_interval,
                    None => return,
                };

                let was_cancelled = stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none();
                if was_cancelled {
                    return;
                }
            }
        })
    }
}
