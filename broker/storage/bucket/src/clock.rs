//! The clock of the cluster: the latest time that any broker has seen.
//!
//! SlateDB stalls or fails a write with an earlier timestamp than the last one. So the new owner of a shard cannot use
//! only its *own* clock, the machine's wall clock, which may be behind that of the previous owner.
//!
//! A shared maximum has a risk: one machine with a clock a year ahead would let retention delete everything. So times
//! far ahead of the own clock are refused, and jumps of the own clock are ignored.
//!
//! Invariant: no decision about who may write depends on this clock. Fencing decides that.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use lockgate_common::clock::Clock;
use lockgate_common::clock::ClockTooFarAhead;
use lockgate_common::ticks::{TICK, sleep_about};
use parking_lot::Mutex;
use slatedb_common::clock::{SystemClock, SystemClockTicker};
use tokio::time::Instant;

/// Allowed difference between the clocks of brokers (ms).
pub const MAX_SKEW_MS: i64 = 60_000;
/// Sleeps up to this length end on time. SlateDB uses longer ones only between periodic checks, so their end is rounded
/// to the nearest `TICK`.
const MAX_EXACT_SLEEP: Duration = TICK.saturating_mul(4);

/// The time of the cluster as this broker knows it. Shared by all its shards.
pub struct ClusterClock {
    own: Arc<dyn Clock>,
    state: Mutex<ClockState>,
}

impl ClusterClock {
    pub fn new(own: Arc<dyn Clock>) -> Arc<Self> {
        let state = ClockState::new(own.now_ms(), Instant::now());
        Arc::new(Self { own, state: Mutex::new(state) })
    }

    /// The latest of the own time and all observed times (ms since 1970). Never goes back.
    pub fn now_ms(&self) -> i64 {
        self.state.lock().now_ms(self.own.now_ms(), Instant::now())
    }

    /// Takes note of the time of another broker or of a stored record.
    pub fn observe(&self, remote_ms: i64) -> Result<(), ClockTooFarAhead> {
        self.state.lock().observe(remote_ms, self.own.now_ms(), Instant::now())
    }

    /// The time for retention (ms since 1970): the earlier of the own and the cluster's time, so that less expires.
    pub fn expiry_now_ms(&self) -> i64 {
        self.own.now_ms().min(self.now_ms())
    }

    /// Accepts the present time of the own clock, also after a jump, for example of a suspended machine. Times far
    /// ahead of it are forgotten: a write with such a time would keep later owners out of the shard.
    ///
    /// The caller must have compared the own clock with the bucket's, and the broker must have no open shards, because
    /// this call can set the cluster's time back. A shard that is opened later advances the time to that of its last
    /// write.
    pub fn trust_own_clock(&self) {
        self.state.lock().trust_own_clock(self.own.now_ms(), Instant::now());
    }

    /// How far the cluster's time is ahead of the own clock (ms).
    pub fn skew_ms(&self) -> i64 {
        self.now_ms().saturating_sub(self.own.now_ms())
    }
}

struct ClockState {
    /// The own clock, when it was last trusted.
    own: ClockReading,
    remote: Option<ClockReading>,
    last_now_ms: i64,
}

#[derive(Clone, Copy)]
struct ClockReading {
    wall_ms: i64,
    at: Instant,
}

impl ClockReading {
    /// The reading, advanced by the time since then.
    fn ms_at(&self, now: Instant) -> i64 {
        let since = now.saturating_duration_since(self.at).as_millis();
        self.wall_ms.saturating_add(i64::try_from(since).unwrap_or(i64::MAX))
    }
}

/// `own_ms` and `now` are the machine's wall clock and monotonic clock at the same moment.
impl ClockState {
    fn new(own_ms: i64, now: Instant) -> Self {
        Self { own: ClockReading { wall_ms: own_ms, at: now }, remote: None, last_now_ms: own_ms }
    }

    fn now_ms(&mut self, own_ms: i64, now: Instant) -> i64 {
        let has_jumped = self.jump_ms(own_ms, now).unsigned_abs() > MAX_SKEW_MS as u64;
        let trusted_own_ms = if has_jumped {
            // Ignore the wall clock, and continue from its last trusted reading with the monotonic clock.
            self.own.ms_at(now)
        } else {
            // Small corrections are accepted, so that they do not add up to a jump.
            self.own = ClockReading { wall_ms: own_ms, at: now };
            own_ms
        };

        let remote_ms = self.remote.map_or(trusted_own_ms, |remote| remote.ms_at(now));
        self.last_now_ms = self.last_now_ms.max(trusted_own_ms).max(remote_ms);
        self.last_now_ms
    }

    fn observe(&mut self, remote_ms: i64, own_ms: i64, now: Instant) -> Result<(), ClockTooFarAhead> {
        let ahead_ms = remote_ms.saturating_sub(own_ms);
        if ahead_ms > MAX_SKEW_MS {
            return Err(ClockTooFarAhead { ahead_ms });
        }
        if self.remote.is_none_or(|remote| remote.ms_at(now) < remote_ms) {
            self.remote = Some(ClockReading { wall_ms: remote_ms, at: now });
        }
        Ok(())
    }

    fn trust_own_clock(&mut self, own_ms: i64, now: Instant) {
        self.own = ClockReading { wall_ms: own_ms, at: now };
        let is_too_far_ahead = |time_ms: i64| time_ms.saturating_sub(own_ms) > MAX_SKEW_MS;
        if self.remote.is_some_and(|remote| is_too_far_ahead(remote.ms_at(now))) {
            self.remote = None;
        }
        if is_too_far_ahead(self.last_now_ms) {
            self.last_now_ms = own_ms;
        }
    }

    /// How far the own wall clock has jumped, compared with the monotonic clock (ms, signed).
    fn jump_ms(&self, own_ms: i64, now: Instant) -> i64 {
        own_ms.saturating_sub(self.own.ms_at(now))
    }
}

impl std::fmt::Debug for ClusterClock {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("ClusterClock").field(&self.now_ms()).finish()
    }
}

impl SystemClock for ClusterClock {
    fn now(&self) -> DateTime<Utc> {
        DateTime::from_timestamp_millis(self.now_ms()).unwrap_or(DateTime::<Utc>::MAX_UTC)
    }

    fn sleep<'a>(&'a self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(if duration > MAX_EXACT_SLEEP { sleep_about(duration) } else { tokio::time::sleep(duration) })
    }

    fn ticker<'a>(&'a self, duration: Duration) -> SystemClockTicker<'a> {
        SystemClockTicker::new(self, duration)
    }
}

#[cfg(test)]
mod tests {
    use lockgate_common::clock::ManualClock;

    use super::*;

    const NOW: i64 = 1_700_000_000_000;
    const YEAR: i64 = 365 * 86_400_000;

    struct Machine {
        own_ms: i64,
        now: Instant,
        state: ClockState,
    }

    impl Machine {
        fn new() -> Self {
            let now = Instant::now();
            Self { own_ms: NOW, now, state: ClockState::new(NOW, now) }
        }

        fn advance(&mut self, ms: i64) {
            self.own_ms += ms;
            self.now += Duration::from_millis(ms as u64);
        }

        fn cluster_ms(&mut self) -> i64 {
            self.state.now_ms(self.own_ms, self.now)
        }

        fn observe(&mut self, remote_ms: i64) -> Result<(), ClockTooFarAhead> {
            self.state.observe(remote_ms, self.own_ms, self.now)
        }

        fn jump_ms(&self) -> i64 {
            self.state.jump_ms(self.own_ms, self.now)
        }
    }

    #[test]
    fn now_is_the_latest_observed_time_and_advances() {
        let mut machine = Machine::new();
        assert_eq!(machine.cluster_ms(), NOW);
        machine.observe(NOW + 30_000).expect("accepted");
        assert_eq!(machine.cluster_ms(), NOW + 30_000);
        machine.advance(1_000);
        assert_eq!(machine.cluster_ms(), NOW + 31_000);
        machine.observe(NOW - 30_000).expect("an earlier time changes nothing");
        assert_eq!(machine.cluster_ms(), NOW + 31_000);
    }

    #[test]
    fn observed_time_far_ahead_is_refused() {
        let mut machine = Machine::new();
        assert_eq!(machine.observe(NOW + YEAR), Err(ClockTooFarAhead { ahead_ms: YEAR }));
        assert_eq!(machine.observe(i64::MAX), Err(ClockTooFarAhead { ahead_ms: i64::MAX - NOW }));
        machine.observe(i64::MIN).expect("an earlier time changes nothing");
        assert_eq!(machine.cluster_ms(), NOW);
    }

    #[test]
    fn jump_of_the_own_clock_is_ignored() {
        for jump in [YEAR, -YEAR, 61_000, -61_000] {
            let mut machine = Machine::new();
            machine.advance(10);
            machine.own_ms += jump;
            assert_eq!((machine.cluster_ms(), machine.jump_ms()), (NOW + 10, jump));
            machine.advance(1_000);
            assert_eq!((machine.cluster_ms(), machine.jump_ms()), (NOW + 1_010, jump));
            machine.own_ms -= jump;
            assert_eq!((machine.cluster_ms(), machine.jump_ms()), (NOW + 1_010, 0));
        }
    }

    #[test]
    fn small_corrections_are_accepted_but_time_never_goes_back() {
        let mut machine = Machine::new();
        for (correction, expected) in [(30_000, 30_000), (-50_000, 30_000), (50_001, 30_001)] {
            machine.own_ms += correction;
            assert_eq!(machine.cluster_ms(), NOW + expected);
        }
    }

    #[test]
    fn time_of_a_clock_that_started_ahead_is_forgotten_after_its_correction() {
        let mut machine = Machine::new();
        machine.observe(NOW + 30_000).expect("accepted");
        machine.own_ms += YEAR;
        machine.state = ClockState::new(machine.own_ms, machine.now);
        machine.observe(NOW + YEAR + 10_000).expect("the other clock is as wrong");
        assert_eq!(machine.cluster_ms(), NOW + YEAR + 10_000);
        // The clock goes back in small steps, so that none is a jump.
        for _ in 0..YEAR / 50_000 {
            machine.own_ms -= 50_000;
            machine.state.trust_own_clock(machine.own_ms, machine.now);
        }
        assert!(machine.cluster_ms() <= NOW + MAX_SKEW_MS, "{} ms ahead", machine.cluster_ms() - NOW);
        machine.advance(MAX_SKEW_MS);
        machine.observe(machine.own_ms + 30_000).expect("accepted");
        machine.state.trust_own_clock(machine.own_ms, machine.now);
        assert_eq!(machine.cluster_ms(), machine.own_ms + 30_000, "a plausible time is kept");
    }

    #[test]
    fn expiry_uses_the_earlier_clock() {
        let own = Arc::new(ManualClock::at(NOW));
        let clock = ClusterClock::new(own.clone());
        clock.observe(NOW + 30_000).expect("accepted");
        assert!(clock.now_ms() >= NOW + 30_000 && clock.skew_ms() >= 30_000);
        assert_eq!(clock.expiry_now_ms(), NOW);
        own.advance(YEAR);
        assert!(clock.expiry_now_ms() < NOW + 60_000, "a jump does not count");
        clock.trust_own_clock();
        assert_eq!(clock.expiry_now_ms(), NOW + YEAR);
    }
}
