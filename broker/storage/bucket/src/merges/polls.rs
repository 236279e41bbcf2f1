//! Ends the waits of SlateDB's compactor as soon as it has something to do.
//!
//! The compactor's *coordinator* proposes and commits merges, and its *worker* runs them. Both poll the bucket at a
//! fixed interval: a short one costs requests, and a long one limits throughput. All changes that they look for come
//! from this process, so they can be woken after each change.
//!
//! SlateDB gets [`MergePolls`] as its clock. For those two tickers it uses a [`PollClock`], whose sleep can be cut short.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chrono::{DateTime, Utc};
use slatedb_common::clock::{SystemClock, SystemClockTicker};
use tokio::sync::Notify;

use super::super::clock::ClusterClock;
use super::super::settings::BucketSettings;

/// After a change, a poll is delayed by at most the regular interval divided by this, so that a burst of changes shares one poll.
const DELAYS_PER_INTERVAL: u32 = 40;

/// The clock of a shard's database.
pub(crate) struct MergePolls {
    clock: Arc<ClusterClock>,
    coordinator: PollClock,
    worker: PollClock,
    /// Whether the coordinator's last proposal had merges for the worker.
    has_new_merges: AtomicBool,
}

pub(crate) struct PollIntervals {
    pub(crate) coordinator: Duration,
    pub(crate) worker: Duration,
}

/// The clock can recognize a ticker only by its interval, so one or two nanoseconds are added to make each interval unique.
pub(crate) fn poll_intervals(settings: &BucketSettings) -> PollIntervals {
    PollIntervals {
        coordinator: settings.compactor_poll + Duration::from_nanos(1),
        worker: settings.compactor_poll + Duration::from_nanos(2),
    }
}

impl MergePolls {
    pub(crate) fn new(clock: Arc<ClusterClock>, settings: &BucketSettings) -> Arc<Self> {
        let delay_after_change = settings.compactor_poll.min(settings.garbage_age) / DELAYS_PER_INTERVAL;
        let intervals = poll_intervals(settings);
        let coordinator = PollClock {
            clock: clock.clone(),
            interval: intervals.coordinator,
            delay_after_change,
            wake: Arc::default(),
        };
        let worker =
            PollClock { clock: clock.clone(), interval: intervals.worker, delay_after_change, wake: Arc::default() };
        Arc::new(Self { clock, coordinator, worker, has_new_merges: AtomicBool::new(false) })
    }

    pub(crate) fn coordinator(&self) -> Arc<Notify> {
        self.coordinator.wake.clone()
    }

    /// Notes whether the coordinator's last proposal had merges. The worker is woken only if it had, so that a merge that fails
    /// is not repeated at once.
    pub(crate) fn set_has_new_merges(&self, has_new_merges: bool) {
        self.has_new_merges.store(has_new_merges, Ordering::Release);
    }

    /// Reacts to a new manifest, which may have new files to merge.
    pub(crate) fn manifest_written(&self) {
        self.coordinator.wake.notify_one();
    }

    /// Reacts to a new list of compactions, in which a merge may have been scheduled or finished.
    pub(crate) fn compactions_written(&self) {
        self.coordinator.wake.notify_one();
        if self.has_new_merges.load(Ordering::Acquire) {
            self.worker.wake.notify_one();
        }
    }
}

impl fmt::Debug for MergePolls {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.clock.fmt(formatter)
    }
}

impl SystemClock for MergePolls {
    fn now(&self) -> DateTime<Utc> {
        self.clock.now()
    }

    fn sleep<'a>(&'a self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        self.clock.sleep(duration)
    }

    fn ticker<'a>(&'a self, duration: Duration) -> SystemClockTicker<'a> {
        match [&self.coordinator, &self.worker].into_iter().find(|poll| poll.interval == duration) {
            Some(poll) => poll.ticker(duration),
            None => self.clock.ticker(duration),
        }
    }
}

/// The clock of one ticker, whose waits can be ended.
#[derive(Debug)]
struct PollClock {
    clock: Arc<ClusterClock>,
    interval: Duration,
    /// The changes within this time share one poll.
    delay_after_change: Duration,
    wake: Arc<Notify>,
}

impl PollClock {
    /// Consumes a pending notification, if there is one, without waiting.
    fn discard_wake_up(&self) {
        std::pin::pin!(self.wake.notified()).enable();
    }
}

impl SystemClock for PollClock {
    fn now(&self) -> DateTime<Utc> {
        self.clock.now()
    }

    fn sleep<'a>(&'a self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(async move {
            let was_woken = tokio::time::timeout(duration, self.wake.notified()).await.is_ok();
            if was_woken {
                tokio::time::sleep(self.delay_after_change).await;
                // Discard a wake-up that came during the delay: the poll that follows sees that change too.
                self.discard_wake_up();
            }
        })
    }

    fn ticker<'a>(&'a self, duration: Duration) -> SystemClockTicker<'a> {
        SystemClockTicker::new(self, duration)
    }
}
