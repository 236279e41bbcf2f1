//! Aligns the sleeps of periodic checks to common points in time, the *ticks*, so that the checks share one wake-up of
//! the process. A wake-up costs an idle broker more than a check does.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// The time between ticks. It is a multiple of 64 ms, because Tokio needs two wake-ups for a timer of this length
/// unless the timer ends a multiple of 64 ms after the runtime's start.
pub const TICK: Duration = Duration::from_millis(128);
/// The time between every 32nd tick, for the checks that even an idle single broker makes. Tokio needs a further wake-up for
/// each timer that runs across a multiple of this time.
pub const SLOW_TICK: Duration = Duration::from_millis(4_096);

static FIRST_TICK: OnceLock<Instant> = OnceLock::new();

/// Sets the first tick to now. Call this right before the runtime is created. Without the call, sleeps are not aligned.
pub fn start() {
    FIRST_TICK.get_or_init(Instant::now);
}

/// Sleeps until the tick that is nearest to the end of `duration`, which has to be at least [`TICK`]. A multiple of
/// [`SLOW_TICK`] ends at the nearest slow tick.
pub fn sleep_about(duration: Duration) -> Sleep {
    let now = Instant::now();
    sleep_until(FIRST_TICK.get().map_or(now + duration, |first| end_of_sleep(*first, now, duration)))
}

fn end_of_sleep(first: Instant, now: Instant, duration: Duration) -> Instant {
    let tick = if duration.as_nanos().is_multiple_of(SLOW_TICK.as_nanos()) { SLOW_TICK } else { TICK };

    // Adding half a tick and rounding down gives the nearest tick.
    let latest = now + duration + tick / 2;
    let since_tick = (latest - first).as_nanos() % tick.as_nanos();
    latest - Duration::from_nanos(since_tick as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_rounded_to_the_nearest_tick() {
        let first = Instant::now();
        for (ms, ticks) in [(128, 1), (191, 1), (192, 2), (500, 4), (1_000, 8), (128_000_000_001, 1_000_000_000)] {
            assert_eq!(end_of_sleep(first, first, Duration::from_millis(ms)), first + ticks * TICK);
        }
    }

    #[test]
    fn slow_checks_that_start_at_different_times_end_together() {
        let first = Instant::now();
        for start_ms in [2_048, 3_000, 4_096, 6_143] {
            let start = first + Duration::from_millis(start_ms);
            assert_eq!(end_of_sleep(first, start, SLOW_TICK), first + 2 * SLOW_TICK);
            assert_eq!(end_of_sleep(first, start, 3 * SLOW_TICK), first + 4 * SLOW_TICK);
        }
    }
}
