//! Delays a flush a little, so that more producers share it.
//!
//! A producer whose append was just flushed usually sends its next batch at once. Without the delay, producers split
//! into two groups that take turns, and each flush serves only half of them.
//!
//! After each [round](crate::flush), the next one waits until the same producers have requested a flush again, or until a
//! deadline. If they do not all come, waiting is paused for some rounds.

use std::time::{Duration, Instant};

/// A round of flushes is delayed by at most the average duration of a round divided by this.
const WAIT_DIVISOR: u32 = 4;
/// The number of rounds that start without a wait, after a wait in which not all expected producers came.
const ROUNDS_WITHOUT_WAIT: u32 = 16;

/// Counts flush requests per round.
#[derive(Default)]
pub(super) struct FlushBatching {
    waiting_requests: usize,
    served_requests: usize,
    expected_requests: usize,
    /// The latest time at which the next round starts, if it may wait.
    deadline: Option<Instant>,
    rounds_without_wait: u32,
}

impl FlushBatching {
    pub(super) fn add_request(&mut self) {
        self.waiting_requests += 1;
    }

    /// The time until which the next round waits, or `None` if it starts at once.
    pub(super) fn wait_deadline(&self, now: Instant) -> Option<Instant> {
        let deadline = self.deadline?;
        let expects_more_requests = self.waiting_requests < self.expected_requests;
        if expects_more_requests && now < deadline { Some(deadline) } else { None }
    }

    pub(super) fn begin_round(&mut self) {
        let wait_timed_out = self.deadline.is_some() && self.waiting_requests < self.expected_requests;
        self.rounds_without_wait =
            if wait_timed_out { ROUNDS_WITHOUT_WAIT } else { self.rounds_without_wait.saturating_sub(1) };
        self.deadline = None;
        self.served_requests = std::mem::take(&mut self.waiting_requests);
    }

    /// Decides how long the next round may wait. `average` is the duration of a round, or `None` if rounds are so short
    /// that waiting does not help.
    pub(super) fn end_round(&mut self, now: Instant, average: Option<Duration>) {
        // The producers that were just served are expected back, beside those that wait already.
        self.expected_requests = self.served_requests + self.waiting_requests;
        self.deadline = match average {
            Some(average) if self.rounds_without_wait == 0 => Some(now + average / WAIT_DIVISOR),
            _ => None,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AVERAGE: Duration = Duration::from_millis(4);

    #[test]
    fn round_waits_for_served_and_new_producers() {
        let mut batching = FlushBatching::default();
        let start = Instant::now();
        for _ in 0..2 {
            batching.add_request();
        }
        assert_eq!(batching.wait_deadline(start), None, "no producers are known yet");
        batching.begin_round();
        for _ in 0..3 {
            batching.add_request();
        }
        batching.end_round(start, Some(AVERAGE));
        assert_eq!(batching.wait_deadline(start), Some(start + AVERAGE / 4));
        batching.add_request();
        assert_eq!(batching.wait_deadline(start), Some(start + AVERAGE / 4), "one producer is missing");
        batching.add_request();
        assert_eq!(batching.wait_deadline(start), None, "all five have requested");
        batching.begin_round();
        batching.end_round(start, Some(AVERAGE));
        assert_eq!(batching.wait_deadline(start + AVERAGE / 4), None, "the wait has a limit");
    }

    #[test]
    fn single_or_slow_producer_is_not_delayed() {
        let mut batching = FlushBatching::default();
        let start = Instant::now();
        for _ in 0..10 {
            batching.add_request();
            assert_eq!(batching.wait_deadline(start), None, "no other producer is expected");
            batching.begin_round();
            batching.end_round(start, Some(AVERAGE));
        }
        // Two requests come at once, and then single ones.
        for _ in 0..2 {
            batching.add_request();
        }
        let mut waited = 0;
        for _ in 0..34 {
            batching.begin_round();
            batching.add_request();
            batching.end_round(start, Some(AVERAGE));
            waited += u32::from(batching.wait_deadline(start).is_some());
        }
        assert!((1..=3).contains(&waited), "{waited}");
    }

    #[test]
    fn fast_disk_needs_no_wait() {
        let mut batching = FlushBatching::default();
        let start = Instant::now();
        batching.add_request();
        batching.begin_round();
        batching.add_request();
        batching.end_round(start, None);
        assert_eq!(batching.wait_deadline(start), None);
    }
}
