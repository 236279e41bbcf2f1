//! The clock of the broker. All code reads the time here, so that tests can control it.

#[cfg(feature = "testing")]
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

pub trait Clock: Send + Sync + 'static {
    /// Wall clock time in milliseconds since 1970.
    fn now_ms(&self) -> i64;

    /// The current time for decisions about expiry. In a cluster it is the earlier of this machine's time and the
    /// cluster's time, so that a clock that is ahead does not delete data too soon.
    fn expiry_now_ms(&self) -> i64 {
        self.now_ms()
    }
}

pub struct SystemClock;

impl Clock for SystemClock {
    #[allow(clippy::disallowed_methods, reason = "this is the one place that reads the wall clock")]
    fn now_ms(&self) -> i64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
    }
}

/// A time that is too far ahead of this machine's clock.
#[derive(Clone, Copy, Debug, thiserror::Error, PartialEq, Eq)]
#[error("a time {ahead_ms} ms ahead of this machine's clock is refused; set the clocks of all brokers by NTP")]
pub struct ClockTooFarAhead {
    pub ahead_ms: i64,
}

/// A clock for tests, which advances only by [`ManualClock::advance`].
#[cfg(feature = "testing")]
pub struct ManualClock(AtomicI64);

#[cfg(feature = "testing")]
impl ManualClock {
    pub fn at(now_ms: i64) -> Self {
        Self(AtomicI64::new(now_ms))
    }

    pub fn advance(&self, ms: i64) {
        self.0.fetch_add(ms, Ordering::SeqCst);
    }
}

#[cfg(feature = "testing")]
impl Clock for ManualClock {
    fn now_ms(&self) -> i64 {
        self.0.load(Ordering::SeqCst)
    }
}
