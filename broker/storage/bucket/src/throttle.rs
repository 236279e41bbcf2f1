//! Back pressure: slows the producers of a shard evenly, before they append.
//!
//! - **The bucket cannot keep up.** Producers wait in turn while the bucket lacks more than a *window* of bytes. The window
//!   follows the bucket's speed, so that it has every write within about a second. That includes the writes that are not
//!   throttled, such as offset commits, which keep their place in the shard's order.
//! - **Flushes of memtables or merges cannot keep up.** The bytes that go into SlateDB are limited to a rate, which falls as
//!   the backlog grows. So SlateDB does not reach its own limits, at which it would stop all writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use slatedb::manifest::{Segment, VersionedManifest};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::context::ShardContext;
use super::keys::SegmentPrefix;
use super::settings::BucketSettings;

/// Time in which the bucket should take a whole window.
const TARGET_LATENCY: Duration = Duration::from_secs(1);
const MIN_WINDOW_BYTES: usize = 512 << 10;
const FIRST_WINDOW_BYTES: usize = 4 << 20;
/// Memory that SlateDB needs to write a batch to its write-ahead log, as a multiple of the batch.
const INLINE_COPIES: f64 = 2.0;
/// The rate at which throttling begins (bytes per second), and how often it can be halved.
const FIRST_RATE: f64 = (128 << 20) as f64;
const MAX_HALVINGS: f64 = 9.0;
/// L0 files of one segment prefix above which the rate is limited, and the further ones that halve it.
const FREE_L0_FILES: usize = 20;
const L0_FILES_PER_HALVING: f64 = 4.0;
/// Further L0 files of a prefix whose merge fails: slowing producers would not help. Only the prefix of headers keeps growing then.
pub(super) const BLOCKED_L0_FILES: usize = 1024;
/// How often the rate is halved while the memtables grow from their limit to twice as much.
const HALVINGS_PER_MEMTABLE_LIMIT: f64 = 16.0;
/// Time that a throttled shard may make up for. Timers are too coarse to space small requests.
const MAX_CREDIT: Duration = Duration::from_millis(20);
/// Interval at which a shard with too many L0 files looks for finished merges.
const MANIFEST_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Throttle {
    max_window: usize,
    window: AtomicUsize,
    l0_files: AtomicUsize,
    pace: Mutex<Pace>,
    /// Requests that wait. They take turns in the order of their arrival.
    waiting: AtomicUsize,
    turn: tokio::sync::Mutex<()>,
    released: Notify,
    too_many_l0_files: Notify,
}

struct Pace {
    /// Earliest time of the next request.
    next: Instant,
    /// Part of the recent bytes that went into SlateDB, and not into data objects.
    inline_share: f64,
}

/// Counts a waiting request, also if it is cancelled.
struct Waiting {
    shard: Arc<ShardContext>,
    since: Instant,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.shard.throttle.waiting.fetch_sub(1, Ordering::AcqRel);
        self.shard.stats.count_throttled(self.since.elapsed());
    }
}

impl Throttle {
    pub(super) fn new(settings: &BucketSettings) -> Self {
        Self {
            max_window: settings.max_undurable_bytes,
            window: AtomicUsize::new(FIRST_WINDOW_BYTES.min(settings.max_undurable_bytes)),
            l0_files: AtomicUsize::new(0),
            pace: Mutex::new(Pace { next: Instant::now(), inline_share: 1.0 }),
            waiting: AtomicUsize::new(0),
            turn: tokio::sync::Mutex::new(()),
            released: Notify::new(),
            too_many_l0_files: Notify::new(),
        }
    }

    /// Bytes that the bucket may lack before producers wait.
    pub(super) fn window(&self) -> usize {
        self.window.load(Ordering::Relaxed).min(self.memory_limit())
    }

    /// Bytes that the bucket may lack of all shards, if their records are like this shard's. SlateDB copies batches on their
    /// way to its write-ahead log, and writes one object at a time, so that more of them would only wait.
    fn memory_limit(&self) -> usize {
        (self.max_window as f64 / (1.0 + INLINE_COPIES * self.pace.lock().inline_share)) as usize
    }

    fn has_waiting_requests(&self) -> bool {
        self.waiting.load(Ordering::Acquire) > 0
    }

    /// Adapts the window: the bucket needed `latency` for a group of `bytes`, and so for all bytes that were in flight with it.
    pub(super) fn adjust_window(&self, latency: Duration, bytes: usize, bytes_in_flight: usize) {
        let within_target = (bytes_in_flight as f64 * TARGET_LATENCY.div_duration_f64(latency)) as usize;
        let window = self.window.load(Ordering::Relaxed);
        let next = if latency > TARGET_LATENCY {
            window.min(within_target)
        } else {
            // The window at most doubles with each round trip.
            window.max(within_target.min(window + bytes))
        };
        self.window.store(next.max(MIN_WINDOW_BYTES).min(self.max_window), Ordering::Relaxed);
    }

    /// Sets the highest number of L0 files under one segment prefix.
    pub(super) fn set_l0_files(&self, files: usize) {
        self.l0_files.store(files, Ordering::Relaxed);
        if files > FREE_L0_FILES {
            self.too_many_l0_files.notify_one();
        }
        self.wake();
    }

    /// Updates the moving average of the inline share. A larger group has more weight, up to a half.
    pub(super) fn count_group(&self, inline_bytes: usize, object_bytes: usize) {
        let bytes = (inline_bytes + object_bytes) as f64;
        if bytes > 0.0 {
            let weight = (bytes / FIRST_WINDOW_BYTES as f64).min(1.0) / 2.0;
            let mut pace = self.pace.lock();
            pace.inline_share += weight * (inline_bytes as f64 / bytes - pace.inline_share);
        }
    }

    /// Wakes waiting requests, because memory was released, the backlog has changed, or the shard has ended.
    pub(super) fn wake(&self) {
        self.released.notify_waiters();
    }

    /// Bytes per second that may go into SlateDB, or `None` without a limit. `memtables` is their size as a multiple of
    /// their limit.
    fn rate(&self, memtables: f64) -> Option<f64> {
        let l0_files = self.l0_files.load(Ordering::Relaxed).saturating_sub(FREE_L0_FILES);
        let halvings = (l0_files as f64 / L0_FILES_PER_HALVING).max((memtables - 1.0) * HALVINGS_PER_MEMTABLE_LIMIT);
        if halvings > 0.0 { Some(FIRST_RATE / halvings.min(MAX_HALVINGS).exp2()) } else { None }
    }

    /// Charges a request to the rate. If it is too early, the error is the time of its turn.
    fn try_charge(&self, bytes: usize, rate: Option<f64>, now: Instant) -> Result<(), Instant> {
        let Some(rate) = rate else { return Ok(()) };
        let mut pace = self.pace.lock();
        if pace.next > now {
            return Err(pace.next);
        }

        let cost = Duration::from_secs_f64(bytes as f64 * pace.inline_share / rate);
        pace.next = pace.next.max(now.checked_sub(MAX_CREDIT).unwrap_or(now)) + cost;
        Ok(())
    }
}

impl ShardContext {
    pub(super) fn count_l0_files(&self, manifest: &VersionedManifest) {
        let backlog = manifest.segments().iter().map(|segment| self.l0_backlog(segment)).max();
        self.throttle.set_l0_files(backlog.unwrap_or(0));
    }

    /// The number of a prefix's L0 files that count for the rate.
    fn l0_backlog(&self, segment: &Segment) -> usize {
        let is_blocked =
            SegmentPrefix::parse(segment.prefix()).is_some_and(|prefix| self.registry.failing_merges.blocks(prefix));
        segment.l0().len().saturating_sub(if is_blocked { BLOCKED_L0_FILES } else { 0 })
    }

    /// Returns `None` if a request with this many bytes may append now. Otherwise it may when the future is ready.
    pub(super) fn throttle_request(self: &Arc<Self>, bytes: usize) -> Option<BoxFuture<'static, ()>> {
        if !self.throttle.has_waiting_requests() && self.has_room() && self.try_charge(bytes).is_ok() {
            return None;
        }

        self.throttle.waiting.fetch_add(1, Ordering::AcqRel);
        let waiting = Waiting { shard: self.clone(), since: Instant::now() };
        Some(
            async move {
                waiting.shard.wait_for_turn(bytes).await;
                drop(waiting);
            }
            .boxed(),
        )
    }

    async fn wait_for_turn(&self, bytes: usize) {
        let _turn = self.throttle.turn.lock().await;
        loop {
            let released = self.throttle.released.notified();
            if self.is_ending() {
                return;
            }
            if !self.has_room() {
                // With a journal, the memory may be held by a group whose flush is not due for a while.
                self.request_flush();
                released.await;
                continue;
            }

            match self.try_charge(bytes) {
                Ok(()) => return,
                Err(next) => _ = tokio::time::timeout_at(next, released).await,
            }
        }
    }

    /// Whether producers wait until the bucket has more of the shard's writes.
    pub(super) fn is_out_of_room(&self) -> bool {
        self.throttle.has_waiting_requests() && !self.has_room()
    }

    fn has_room(&self) -> bool {
        self.memory.has_room(self.throttle.window(), self.throttle.memory_limit())
    }

    fn try_charge(&self, bytes: usize) -> Result<(), Instant> {
        let memtables = self.memory.broker.memtable_bytes() as f64 / self.settings.memtable_bytes as f64;
        self.throttle.try_charge(bytes, self.throttle.rate(memtables), Instant::now())
    }
}

/// Reads the manifest while L0 files slow the producers. SlateDB would notice a finished merge only with its next flush.
pub(super) async fn run_manifest_refresher(shard: Arc<ShardContext>, stop: CancellationToken) {
    let refreshing = async {
        loop {
            shard.throttle.too_many_l0_files.notified().await;
            while shard.throttle.l0_files.load(Ordering::Relaxed) > FREE_L0_FILES {
                tokio::time::sleep(MANIFEST_REFRESH_INTERVAL.min(shard.settings.manifest_poll)).await;
                if let Err(error) = shard.db.refresh_manifest().await {
                    tracing::debug!(%error, "manifest not read");
                }
                if shard.registry.failing_merges.count() > 0 {
                    shard.count_l0_files(&shard.db.manifest());
                }
            }
        }
    };
    stop.run_until_cancelled(refreshing).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn throttle() -> Throttle {
        Throttle::new(&BucketSettings::default())
    }

    /// The window after a while with producers that always fill it, and a bucket with this speed (MiB/s) and latency (ms).
    fn settled_window(throttle: &Throttle, speed: f64, latency_ms: u64) -> usize {
        for _ in 0..50 {
            let window = throttle.window();
            let transfer = Duration::from_secs_f64(window as f64 / MIB as f64 / speed);
            throttle.adjust_window(transfer.max(Duration::from_millis(latency_ms)), window / 2, window);
        }
        throttle.window()
    }

    #[test]
    fn window_is_what_the_bucket_takes_in_a_second() {
        let throttle = throttle();
        assert_eq!(settled_window(&throttle, 1_000.0, 100), 64 * MIB / 3, "SlateDB copies its batches");
        throttle.pace.lock().inline_share = 0.0;
        assert_eq!(settled_window(&throttle, 1_000.0, 100), 64 * MIB);
        assert!(settled_window(&throttle, 2.0, 100).abs_diff(2 * MIB) < 100);
        assert_eq!(settled_window(&throttle, 0.01, 100), MIN_WINDOW_BYTES);
        assert_eq!(settled_window(&throttle, 1_000.0, 800), 64 * MIB, "latency alone does not limit it");
    }

    #[test]
    fn rate_falls_with_the_backlog_but_never_to_zero() {
        let throttle = throttle();
        let rate = |l0_files, memtables| {
            throttle.set_l0_files(l0_files);
            throttle.rate(memtables).map(|rate| rate / MIB as f64)
        };
        assert_eq!(rate(FREE_L0_FILES, 1.0), None);
        assert_eq!([rate(24, 0.0), rate(28, 1.0625), rate(0, 1.25)], [Some(64.0), Some(32.0), Some(8.0)]);
        assert_eq!([rate(1_000, 0.0), rate(0, 9.0)], [Some(0.25), Some(0.25)]);
    }

    #[test]
    fn requests_are_spaced_by_their_bytes_in_slatedb() {
        let throttle = throttle();
        let rate = Some(MIB as f64);
        let now = Instant::now() + Duration::from_secs(1);
        assert_eq!(throttle.try_charge(MIB, rate, now), Ok(()));
        let next = now - MAX_CREDIT + Duration::from_secs(1);
        assert_eq!(throttle.try_charge(1, rate, now), Err(next));
        assert_eq!(throttle.try_charge(MIB, None, now), Ok(()), "the backlog is gone");
        throttle.count_group(0, 8 * MIB);
        assert_eq!(throttle.try_charge(MIB, rate, next), Ok(()));
        assert_eq!(throttle.try_charge(1, rate, next), Err(next + Duration::from_millis(500)));
    }
}
