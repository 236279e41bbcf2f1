//! Aligns the sleeps of periodic checks to common points in time, the *ticks*, so that the checks share one wake-up of
//! the process. A wake-up costs an idle broker more than a check does.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// The time between ticks. It is a multiple of 64 ms, because Tokio needs two wake-ups for a timer of this length
/// unless the timer ends a multiple of 64 ms after the runtime's start.
pub const TICK: Duration = Duration::from_millis(128);

static FIRST_TICK: OnceLock<Instant> = OnceLock::new();

/// Sets the first tick to now. Call this right before the runtime is created. Without the call, sleeps are not aligned.
pub fn start() {
    FIRST_TICK.get_or_init(Instant::now);
}

/// Sleeps until the tick that is nearest to the end of `duration`, which has to be at least [`TICK`].
pub fn sleep_about(duration: Duration) -> Sleep {
    let end = Instant::now() + duration;
    sleep_until(FIRST_TICK.get().map_or(end, |first| nearest_tick(*first, end)))
}

fn nearest_tick(first: Instant, time: Instant) -> Instant {
    // Adding half a tick and rounding down gives the nearest tick.
    let latest = time + TICK / 2;
    let since_tick = (latest - first).as_nanos() % TICK.as_nanos();
    latest - Duration::from_nanos(since_tick as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_rounded_to_the_nearest_tick() {
        let first = Instant::now();
        for (ms, ticks) in [(128, 1), (191, 1), (192, 2), (500, 4), (1_000, 8), (128_000_000_001, 1_000_000_000)] {
            assert_eq!(nearest_tick(first, first + Duration::from_millis(ms)), first + ticks * TICK);
        }
    }
}
