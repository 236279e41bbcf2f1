//! Tells from the durations of recent [rounds](crate::flush) how fast the disk is.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

/// A round is *brief* below this duration, which two hand-overs between threads take on a busy machine.
const BRIEF_ROUND: Duration = Duration::from_millis(1);
/// The disk counts as fast for this many rounds after a brief one.
const ROUNDS_AFTER_BRIEF: u32 = 16;
/// From this average duration of a round on, the disk counts as slow.
const SLOW_ROUND: Duration = Duration::from_millis(5);
/// The newest round contributes one part in this many to the moving average of durations.
const AVERAGED_ROUNDS: u64 = 8;

/// Only one round runs at a time, so these values have one writer.
#[derive(Default)]
pub(super) struct FlushTimes {
    /// Moving average of a round's duration (ns).
    average_ns: AtomicU64,
    rounds_since_brief: AtomicU32,
}

impl FlushTimes {
    pub(super) fn record(&self, duration: Duration) {
        let old_average_ns = self.average_ns.load(Ordering::Relaxed);
        let new_average_ns = (old_average_ns * (AVERAGED_ROUNDS - 1) + duration.as_nanos() as u64) / AVERAGED_ROUNDS;
        self.average_ns.store(new_average_ns, Ordering::Relaxed);

        let old_count = self.rounds_since_brief.load(Ordering::Relaxed);
        let new_count = if duration < BRIEF_ROUND { 0 } else { old_count.saturating_add(1) };
        self.rounds_since_brief.store(new_count, Ordering::Relaxed);
    }

    pub(super) fn average(&self) -> Duration {
        Duration::from_nanos(self.average_ns.load(Ordering::Relaxed))
    }

    /// Whether the disk can flush briefly. The average does not show that: on a busy machine, most of a round is the
    /// wait for a processor.
    pub(super) fn is_disk_fast(&self) -> bool {
        let had_brief_round = self.rounds_since_brief.load(Ordering::Relaxed) < ROUNDS_AFTER_BRIEF;
        had_brief_round && !self.is_disk_slow()
    }

    pub(super) fn is_disk_slow(&self) -> bool {
        self.average() >= SLOW_ROUND
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record_all(times: &FlushTimes, micros: &[u64]) {
        for &duration in micros {
            times.record(Duration::from_micros(duration));
        }
    }

    #[test]
    fn disk_stays_fast_while_most_rounds_wait_for_a_processor() {
        let times = FlushTimes::default();
        for _ in 0..20 {
            record_all(&times, &[400, 1_800, 3_500, 1_200, 2_600, 8_000]);
            assert!(times.is_disk_fast());
        }
        assert!(times.average() > BRIEF_ROUND);
    }

    #[test]
    fn disk_without_brief_rounds_is_not_fast() {
        let times = FlushTimes::default();
        record_all(&times, &[1_500; ROUNDS_AFTER_BRIEF as usize]);
        assert!(!times.is_disk_fast());
        assert!(!times.is_disk_slow());

        record_all(&times, &[400]);
        assert!(times.is_disk_fast());
    }

    #[test]
    fn one_stall_makes_a_fast_disk_slow_until_it_has_recovered() {
        let times = FlushTimes::default();
        record_all(&times, &[400, 400, 200_000, 400]);
        assert!(!times.is_disk_fast());
        assert!(times.is_disk_slow());

        record_all(&times, &[400; 20]);
        assert!(times.is_disk_fast());
    }
}
