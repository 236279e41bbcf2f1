//! A token bucket that may go into debt: a client may take more tokens than are left, and then waits until the refill has
//! paid the debt.
//!
//! Client quotas, connection rates and the audit log use it. Every call has the rate as a parameter, since a broker's
//! share of a quota changes while the bucket is in use.

use lockgate_common::limits;

/// How fast a bucket fills, and how much it holds.
#[derive(Clone, Copy, Debug)]
pub(super) struct BucketRate {
    pub(super) per_second: f64,
    /// Capacity in seconds of the rate.
    pub(super) burst_seconds: f64,
}

impl BucketRate {
    fn capacity(self) -> f64 {
        self.per_second * self.burst_seconds
    }

    /// The time in which the bucket gains this many tokens (ms).
    fn refill_time_ms(self, tokens: f64) -> f64 {
        tokens / self.per_second * 1000.0
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct TokenBucket {
    /// Negative while the bucket is in debt.
    tokens: f64,
    refilled_until_ms: i64,
    full_from_ms: i64,
}

impl TokenBucket {
    pub(super) fn full(rate: BucketRate, now_ms: i64) -> Self {
        Self { tokens: rate.capacity(), refilled_until_ms: now_ms, full_from_ms: now_ms }
    }

    pub(super) fn is_full(&self, now_ms: i64) -> bool {
        self.full_from_ms <= now_ms
    }

    fn refill(&mut self, rate: BucketRate, now_ms: i64) {
        let passed_seconds = now_ms.saturating_sub(self.refilled_until_ms).max(0) as f64 / 1000.0;
        self.tokens = (self.tokens + passed_seconds * rate.per_second).min(rate.capacity());
        self.refilled_until_ms = now_ms;
    }

    /// Takes `amount` tokens; a negative amount puts tokens back. Returns the time until the debt is paid (ms).
    pub(super) fn take(&mut self, rate: BucketRate, amount: f64, now_ms: i64) -> f64 {
        self.refill(rate, now_ms);
        let max_debt = rate.per_second * limits::QUOTA_DEBT_SECONDS;
        self.tokens = (self.tokens - amount).clamp(-max_debt, rate.capacity());

        let until_full_ms = rate.refill_time_ms(rate.capacity() - self.tokens);
        self.full_from_ms = now_ms.saturating_add(until_full_ms.ceil() as i64);

        // While tokens are left, the debt is negative, and there is no wait.
        let debt = -self.tokens;
        rate.refill_time_ms(debt).max(0.0)
    }

    /// Takes one token without going into debt, or returns the time until there is one (ms).
    pub(super) fn take_one(&mut self, rate: BucketRate, now_ms: i64) -> Result<(), f64> {
        // The bucket has to hold at least one token, or it would never give any.
        let seconds_per_token = 1.0 / rate.per_second;
        let rate = BucketRate { burst_seconds: rate.burst_seconds.max(seconds_per_token), ..rate };

        self.refill(rate, now_ms);
        if self.tokens >= 1.0 {
            self.take(rate, 1.0, now_ms);
            return Ok(());
        }
        Err(rate.refill_time_ms(1.0 - self.tokens))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one_second_of(per_second: f64) -> BucketRate {
        BucketRate { per_second, burst_seconds: 1.0 }
    }

    #[test]
    fn take_in_pieces_of_any_size_keeps_rate() {
        for piece in [1_000.0, 64_000.0, 1_000_000.0, 4_000_000.0] {
            let rate = one_second_of(1_048_576.0);
            let mut now = 0;
            let mut sent = 0.0;
            let mut bucket = TokenBucket::full(rate, now);
            while now < 30_000 {
                sent += piece;
                now += bucket.take(rate, piece, now).ceil() as i64;
            }
            let measured = sent / (now as f64 / 1000.0);
            assert!((measured / rate.per_second - 1.0).abs() < 0.1, "{piece}: {measured}");
        }
    }

    #[test]
    fn take_beyond_capacity_bounds_debt_and_counts_returned_tokens() {
        let rate = one_second_of(10.0);
        let mut bucket = TokenBucket::full(rate, 0);
        assert_eq!(bucket.take(rate, 10.0, 0), 0.0);
        assert_eq!(bucket.take(rate, 5.0, 0), 500.0);
        assert_eq!(bucket.take(rate, -5.0, 0), 0.0);
        let longest = bucket.take(rate, 1e12, 0);
        assert_eq!(longest, limits::QUOTA_DEBT_SECONDS * 1000.0);
        assert_eq!(bucket.take(rate, 0.0, -5_000), longest, "a clock that goes back adds no tokens");
    }

    #[test]
    fn take_one_follows_rate_below_one_per_second_too() {
        let rate = one_second_of(2.0);
        let mut bucket = TokenBucket::full(rate, 0);
        assert_eq!((0..4).filter(|_| bucket.take_one(rate, 0).is_ok()).count(), 2);
        assert_eq!(bucket.take_one(rate, 0), Err(500.0));
        assert_eq!(bucket.take_one(rate, 500), Ok(()));
        let slow = one_second_of(0.5);
        let mut bucket = TokenBucket::full(slow, 0);
        assert!(bucket.take_one(slow, 0).is_err());
        assert!(bucket.take_one(slow, 1_000).is_ok());
    }
}
