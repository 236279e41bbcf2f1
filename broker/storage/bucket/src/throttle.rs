//! Back pressure: evenly slows the producers of a shard before they append.
//!
//! There are two limits, for two causes:
//!
//! - **The window, if the bucket cannot keep up.** Producers wait in turn while a shard's undurable bytes fill its
//!   window. The window follows the bucket's speed, so that every write is stored within about a second. That also
//!   holds for writes that are not throttled, such as offset commits, which queue behind the producers' writes.
//! - **The rate, if flushes of memtables or merges cannot keep up.** Inline bytes are limited to a rate, which is
//!   halved again and again as the backlog grows. So SlateDB does not reach its own limits, at which it would stop all
//!   writes.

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

/// Time in which the bucket should store a whole window of bytes.
const TARGET_LATENCY: Duration = Duration::from_secs(1);
const MIN_WINDOW_BYTES: usize = 512 << 10;
const FIRST_WINDOW_BYTES: usize = 4 << 20;
const WAL_MEMORY_PER_INLINE_BYTE: f64 = 2.0;
/// The most weight that one group has in the moving average of the inline share, so that no group replaces the average.
const MAX_GROUP_WEIGHT: f64 = 0.5;
/// The rate at which throttling begins (bytes per second).
const FIRST_BYTES_PER_SECOND: f64 = (128 << 20) as f64;
/// How often the rate can be halved. The lowest rate is thus 256 KiB per second.
const MAX_HALVINGS: f64 = 9.0;
const MAX_UNTHROTTLED_L0_FILES: usize = 20;
/// The rate is halved for every this many L0 files above [`MAX_UNTHROTTLED_L0_FILES`].
const L0_FILES_PER_HALVING: f64 = 4.0;
/// Extra L0 files that a prefix may have while its merge fails, because slowing producers would not repair the merge.
/// New records avoid such a prefix. Only the prefix with the shard's metadata cannot be avoided, and keeps growing.
pub(super) const BLOCKED_L0_FILES: usize = 1024;
/// How often the rate is halved while the memtables grow from their limit to twice as much.
const HALVINGS_PER_MEMTABLE_LIMIT: f64 = 16.0;
/// Unused time that later requests may spend in a burst. Timers are too coarse to space small requests one by one.
const MAX_CREDIT: Duration = Duration::from_millis(20);
/// Interval at which a shard with too many L0 files looks for finished merges.
const MANIFEST_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Throttle {
    /// The broker's whole memory for undurable bytes, which is thus the upper bound of the window.
    max_window: usize,
    /// The window that suits the bucket's speed (bytes).
    window: AtomicUsize,
    /// The highest number of L0 files under one segment prefix.
    l0_files: AtomicUsize,
    rate_limit: Mutex<RateLimit>,
    waiting_requests: AtomicUsize,
    /// Held by the first waiting request. The lock is fair, so requests pass in the order of their arrival.
    turn: tokio::sync::Mutex<()>,
    /// Wakes the request that holds `turn`, so that it checks the limits again.
    limits_changed: Notify,
    /// Wakes [`run_manifest_refresher`].
    too_many_l0_files: Notify,
}

/// The state of the rate limit.
struct RateLimit {
    /// Earliest time of the next request.
    next_request_at: Instant,
    /// Part of the recent bytes that went into SlateDB, and not into data objects.
    inline_share: f64,
}

/// The result of a request's attempt to pass both limits.
#[derive(PartialEq, Eq)]
enum Admission {
    Admitted,
    NoRoom,
    /// The rate allows no request before this time.
    NotBefore(Instant),
}

/// A guard that keeps a request counted as waiting until the request passes or is cancelled.
struct WaitingRequest {
    shard: Arc<ShardContext>,
    since: Instant,
}

impl Drop for WaitingRequest {
    fn drop(&mut self) {
        self.shard.throttle.waiting_requests.fetch_sub(1, Ordering::AcqRel);
        self.shard.stats.count_throttled(self.since.elapsed());
    }
}

impl WaitingRequest {
    fn begin(shard: Arc<ShardContext>) -> Self {
        shard.throttle.waiting_requests.fetch_add(1, Ordering::AcqRel);
        Self { shard, since: Instant::now() }
    }

    /// Waits until a request of this size may append, and then drops the guard.
    async fn finish(self, bytes: usize) {
        self.shard.wait_for_turn(bytes).await;
    }
}

impl Throttle {
    pub(super) fn new(settings: &BucketSettings) -> Self {
        Self {
            max_window: settings.max_undurable_bytes,
            window: AtomicUsize::new(FIRST_WINDOW_BYTES.min(settings.max_undurable_bytes)),
            l0_files: AtomicUsize::new(0),
            rate_limit: Mutex::new(RateLimit { next_request_at: Instant::now(), inline_share: 1.0 }),
            waiting_requests: AtomicUsize::new(0),
            turn: tokio::sync::Mutex::new(()),
            limits_changed: Notify::new(),
            too_many_l0_files: Notify::new(),
        }
    }

    /// The undurable bytes that this shard may have before its producers wait.
    pub(super) fn window(&self) -> usize {
        self.window.load(Ordering::Relaxed).min(self.memory_limit())
    }

    /// The limit for the undurable bytes of all shards together, assuming that all have this shard's inline share.
    ///
    /// Inline bytes lower the limit, because SlateDB copies them on their way to its write-ahead log. It also writes only one
    /// log object at a time, so a higher limit would only lengthen the queue.
    ///
    /// For example, 64 MiB allow 64 MiB of batches for data objects, but only a third of that if all are inline.
    fn memory_limit(&self) -> usize {
        let inline_share = self.rate_limit.lock().inline_share;
        let memory_per_byte = 1.0 + WAL_MEMORY_PER_INLINE_BYTE * inline_share;
        (self.max_window as f64 / memory_per_byte) as usize
    }

    fn has_waiting_requests(&self) -> bool {
        self.waiting_requests.load(Ordering::Acquire) > 0
    }

    /// Adapts the window to the bucket's speed, after a group has become durable.
    ///
    /// Writes become durable in order. So within `latency` the bucket has stored not only the group, but all
    /// `bytes_in_flight` that were undurable when the group's flush began.
    pub(super) fn adjust_window(&self, latency: Duration, group_bytes: usize, bytes_in_flight: usize) {
        let window = self.window.load(Ordering::Relaxed);
        let new_window = adapted_window(window, latency, group_bytes, bytes_in_flight);
        self.window.store(new_window.max(MIN_WINDOW_BYTES).min(self.max_window), Ordering::Relaxed);
    }

    pub(super) fn set_l0_files(&self, files: usize) {
        self.l0_files.store(files, Ordering::Relaxed);
        if files > MAX_UNTHROTTLED_L0_FILES {
            self.too_many_l0_files.notify_one();
        }
        self.wake();
    }

    /// Adds a group to the moving average of the inline share.
    pub(super) fn count_group(&self, inline_bytes: usize, object_bytes: usize) {
        let group_bytes = (inline_bytes + object_bytes) as f64;
        if group_bytes > 0.0 {
            let group_share = inline_bytes as f64 / group_bytes;
            // The weight grows with the group's size, until the group is as large as the first window.
            let weight = (group_bytes / FIRST_WINDOW_BYTES as f64).min(1.0) * MAX_GROUP_WEIGHT;

            let mut rate_limit = self.rate_limit.lock();
            rate_limit.inline_share += weight * (group_share - rate_limit.inline_share);
        }
    }

    /// Wakes waiting requests, because memory was released, the backlog has changed, or the shard has ended.
    pub(super) fn wake(&self) {
        self.limits_changed.notify_waiters();
    }

    /// Bytes per second that may go into SlateDB, or `None` without a limit. `memtable_fill` is the size of the broker's
    /// memtables divided by their limit.
    ///
    /// | L0 files | or `memtable_fill` | halvings | rate |
    /// | --- | --- | --- | --- |
    /// | up to 20 | up to 1 | 0 | unlimited |
    /// | 24 | 1.0625 | 1 | 64 MiB/s |
    /// | 36 | 1.25 | 4 | 8 MiB/s |
    /// | from 56 | from 1.5625 | 9 | 256 KiB/s |
    fn rate(&self, memtable_fill: f64) -> Option<f64> {
        let excess_l0_files = self.l0_files.load(Ordering::Relaxed).saturating_sub(MAX_UNTHROTTLED_L0_FILES);
        let l0_halvings = excess_l0_files as f64 / L0_FILES_PER_HALVING;
        let memtable_halvings = (memtable_fill - 1.0) * HALVINGS_PER_MEMTABLE_LIMIT;

        // The worse of the two backlogs decides.
        let halvings = l0_halvings.max(memtable_halvings);
        if halvings > 0.0 {
            let slowdown = halvings.min(MAX_HALVINGS).exp2();
            Some(FIRST_BYTES_PER_SECOND / slowdown)
        } else {
            None
        }
    }

    /// Lets a request pass, and delays the next one by the time that this request's inline bytes take at `rate`.
    /// If the request is too early, the error is the time at which it may try again.
    ///
    /// For example, at 8 MiB/s and with an inline share of 0.5, a request of 4 MiB costs 250 ms.
    fn try_charge(&self, bytes: usize, rate: Option<f64>, now: Instant) -> Result<(), Instant> {
        let Some(rate) = rate else { return Ok(()) };
        let mut rate_limit = self.rate_limit.lock();
        if rate_limit.next_request_at > now {
            return Err(rate_limit.next_request_at);
        }

        let cost = Duration::from_secs_f64(bytes as f64 * rate_limit.inline_share / rate);
        // After an idle time `rate_limit.next_request_at` lies in the past. At most `MAX_CREDIT` of that time is
        // set against the cost.
        let credit_start = now.checked_sub(MAX_CREDIT).unwrap_or(now);
        rate_limit.next_request_at = rate_limit.next_request_at.max(credit_start) + cost;
        Ok(())
    }
}

/// Moves the window towards the bytes that the bucket stores within [`TARGET_LATENCY`]. It shrinks at once, and grows in steps.
///
/// For example, take a window of 8 MiB that was all in flight, and a group of 4 MiB. A latency of 2 s shrinks the window to
/// 4 MiB. One of 0.25 s would allow 32 MiB, and the window grows to 12 MiB.
fn adapted_window(window: usize, latency: Duration, group_bytes: usize, bytes_in_flight: usize) -> usize {
    let ideal_window = (bytes_in_flight as f64 * TARGET_LATENCY.div_duration_f64(latency)) as usize;
    if latency > TARGET_LATENCY {
        return window.min(ideal_window);
    }

    // Each group adds at most its own size, so the window at most doubles with each round trip.
    let grown_window = ideal_window.min(window + group_bytes);
    window.max(grown_window)
}

impl ShardContext {
    /// Updates the throttle with the largest backlog of L0 files in this manifest.
    pub(super) fn count_l0_files(&self, manifest: &VersionedManifest) {
        let backlog = manifest.segments().iter().map(|segment| self.l0_backlog(segment)).max();
        self.throttle.set_l0_files(backlog.unwrap_or(0));
    }

    /// The number of a prefix's L0 files that count for the rate.
    fn l0_backlog(&self, segment: &Segment) -> usize {
        let is_blocked =
            SegmentPrefix::parse(segment.prefix()).is_some_and(|prefix| self.registry.failing_merges.blocks(prefix));
        let l0_files = segment.l0().len();
        if is_blocked { l0_files.saturating_sub(BLOCKED_L0_FILES) } else { l0_files }
    }

    /// Returns `None` if a request with this many bytes may append now, or else a future that the request has to await first.
    pub(super) fn throttle_request(self: &Arc<Self>, bytes: usize) -> Option<BoxFuture<'static, ()>> {
        // A new request must not overtake those that wait.
        if !self.throttle.has_waiting_requests() {
            let admission = self.try_admit(bytes);
            if admission == Admission::Admitted {
                return None;
            }
        }

        let waiting = WaitingRequest::begin(self.clone());
        Some(waiting.finish(bytes).boxed())
    }

    fn try_admit(&self, bytes: usize) -> Admission {
        if !self.has_room() {
            return Admission::NoRoom;
        }

        let memtable_fill = self.memory.broker.memtable_bytes() as f64 / self.settings.memtable_bytes as f64;
        match self.throttle.try_charge(bytes, self.throttle.rate(memtable_fill), Instant::now()) {
            Ok(()) => Admission::Admitted,
            Err(retry_at) => Admission::NotBefore(retry_at),
        }
    }

    /// Waits behind earlier requests, then for room in the window, and then for the rate limit. Returns early if the shard ends.
    async fn wait_for_turn(&self, bytes: usize) {
        let _turn = self.throttle.turn.lock().await;
        loop {
            // Subscribe before the checks, so that no wake-up is missed.
            let wake_up = self.throttle.limits_changed.notified();
            if self.is_ending() {
                return;
            }
            match self.try_admit(bytes) {
                Admission::Admitted => return,
                Admission::NoRoom => {
                    // A flush makes room. It is requested, because it may be delayed while other brokers keep copies of the writes.
                    self.request_flush();
                    wake_up.await;
                }
                Admission::NotBefore(retry_at) => {
                    // A wake-up ends the wait early, because the rate limit may have been lifted.
                    let _ = tokio::time::timeout_at(retry_at, wake_up).await;
                }
            }
        }
    }

    /// Whether producers are waiting because there are too many undurable bytes.
    pub(super) fn is_out_of_room(&self) -> bool {
        self.throttle.has_waiting_requests() && !self.has_room()
    }

    /// Whether the undurable bytes leave room, both in this shard's window and in the broker's memory.
    fn has_room(&self) -> bool {
        self.memory.has_room(self.throttle.window(), self.throttle.memory_limit())
    }
}

/// Reads the manifest while L0 files slow the producers. SlateDB would notice a finished merge only with its next flush.
pub(super) async fn run_manifest_refresher(shard: Arc<ShardContext>, stop: CancellationToken) {
    stop.run_until_cancelled(refresh_manifest_while_throttled(&shard)).await;
}

async fn refresh_manifest_while_throttled(shard: &ShardContext) {
    loop {
        shard.throttle.too_many_l0_files.notified().await;
        while shard.throttle.l0_files.load(Ordering::Relaxed) > MAX_UNTHROTTLED_L0_FILES {
            tokio::time::sleep(MANIFEST_REFRESH_INTERVAL.min(shard.settings.manifest_poll)).await;
            // The acknowledger sees the changed manifest, and updates `l0_files`.
            if let Err(error) = shard.db.refresh_manifest().await {
                tracing::debug!(%error, "manifest not read");
            }
            // A failing merge changes which L0 files count, even if the manifest is unchanged.
            if shard.registry.failing_merges.count() > 0 {
                shard.count_l0_files(&shard.db.manifest());
            }
        }
    }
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
        throttle.rate_limit.lock().inline_share = 0.0;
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
        assert_eq!(rate(MAX_UNTHROTTLED_L0_FILES, 1.0), None);
        assert_eq!([rate(24, 0.0), rate(28, 1.0625), rate(0, 1.25)], [Some(64.0), Some(32.0), Some(8.0)]);
        assert_eq!([rate(1_000, 0.0), rate(0, 9.0)], [Some(0.25), Some(0.25)]);
    }

    #[test]
    fn requests_are_spaced_by_their_bytes_in_slatedb() {
        let throttle = throttle();
        let rate = Some(MIB as f64);
        let now = Instant::now() + Duration::from_secs(1);
        assert_eq!(throttle.try_charge(MIB, rate, now), Ok(()));
        let next_request_at = now - MAX_CREDIT + Duration::from_secs(1);
        assert_eq!(throttle.try_charge(1, rate, now), Err(next_request_at));
        assert_eq!(throttle.try_charge(MIB, None, now), Ok(()), "the backlog is gone");
        throttle.count_group(0, 8 * MIB);
        assert_eq!(throttle.try_charge(MIB, rate, next_request_at), Ok(()));
        assert_eq!(throttle.try_charge(1, rate, next_request_at), Err(next_request_at + Duration::from_millis(500)));
    }
}
