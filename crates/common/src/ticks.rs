//! Periodic checks wake the process together, because a wake-up costs an idle broker more than a check does.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// Tokio needs two wake-ups for a timer of this length, unless it ends a multiple of 64 ms after the runtime's start.
pub const TICK: Duration = Duration::from_millis(128);

static FIRST_TICK: OnceLock<Instant> = OnceLock::new();

/// Call it right before the runtime is created. Without it, sleeps are exact.
pub fn start() {
    FIRST_TICK.get_or_init(Instant::now);
}

/// Sleeps until the tick that is nearest to the end of `duration`, which has to be at least [`TICK`].
pub fn sleep_about(duration: Duration) -> Sleep {
    let end = Instant::now() + duration;
    sleep_until(FIRST_TICK.get().map_or(end, |first| nearest_tick(*first, end)))
}

fn nearest_tick(first: Instant, time: Instant) -> Instant {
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
