//! The retry policy: a pause that doubles after each failure, up to a limit.
//!
//! It is an endless iterator of pauses, and so a policy for `backon`: `request.retry(Backoff::default().take(retries))`.

use std::time::Duration;

#[derive(Clone, Copy, Debug, Default)]
pub struct Backoff<const FIRST_MS: u64, const LONGEST_MS: u64> {
    /// Failures in a row.
    pub failures: u32,
}

impl<const FIRST_MS: u64, const LONGEST_MS: u64> Backoff<FIRST_MS, LONGEST_MS> {
    pub const FIRST: Duration = Duration::from_millis(FIRST_MS);
    pub const LONGEST: Duration = Duration::from_millis(LONGEST_MS);

    pub fn next_delay(&mut self) -> Duration {
        let delay = Self::FIRST.saturating_mul(2u32.saturating_pow(self.failures));
        self.failures = self.failures.saturating_add(1);
        delay.min(Self::LONGEST)
    }

    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

impl<const FIRST_MS: u64, const LONGEST_MS: u64> Iterator for Backoff<FIRST_MS, LONGEST_MS> {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        Some(self.next_delay())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_its_limit_and_starts_again_after_a_reset() {
        let mut backoff = Backoff::<100, 5_000>::default();
        assert_eq!([(); 8].map(|()| backoff.next_delay().as_millis()), [100, 200, 400, 800, 1600, 3200, 5000, 5000]);
        backoff.failures = u32::MAX;
        assert_eq!(backoff.next_delay().as_millis(), 5_000);
        backoff.reset();
        assert_eq!(backoff.next_delay().as_millis(), 100);
    }
}
