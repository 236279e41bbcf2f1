//! Limits the rate at which a listener, or the whole broker, accepts connections. Excess connections wait in the kernel's queue.

use std::sync::Arc;
use std::time::Duration;

use lockgate_common::clock::Clock;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::token_bucket::{BucketRate, TokenBucket};

pub struct ConnectionRateLimiter {
    clock: Arc<dyn Clock>,
    rate: BucketRate,
    bucket: Mutex<TokenBucket>,
}

impl ConnectionRateLimiter {
    /// Returns `None` for 0, which means no limit.
    pub fn new(connections_per_second: u32, clock: Arc<dyn Clock>) -> Option<Arc<Self>> {
        if connections_per_second == 0 {
            return None;
        }
        let rate = BucketRate { per_second: f64::from(connections_per_second), burst_seconds: 1.0 };
        let bucket = Mutex::new(TokenBucket::full(rate, clock.now_ms()));
        Some(Arc::new(Self { clock, rate, bucket }))
    }

    /// Waits until another connection may be accepted. It is cancel safe.
    pub async fn wait(&self) {
        while let Err(wait_ms) = self.take() {
            sleep(Duration::from_millis(wait_ms.ceil() as u64)).await;
        }
    }

    /// Takes the token for one connection, or returns the time until there is one (ms).
    fn take(&self) -> Result<(), f64> {
        self.bucket.lock().take_one(self.rate, self.clock.now_ms())
    }
}

#[cfg(test)]
mod tests {
    use lockgate_common::clock::ManualClock;

    use super::*;

    #[test]
    fn limiter_accepts_its_rate_per_second_and_zero_means_no_limit() {
        let clock = Arc::new(ManualClock::at(1_000_000));
        assert!(ConnectionRateLimiter::new(0, clock.clone()).is_none());
        let limiter = ConnectionRateLimiter::new(20, clock.clone()).expect("a limit");
        let accepted = || (0..100).filter(|_| limiter.take().is_ok()).count();
        assert_eq!(accepted(), 20);
        clock.advance(500);
        assert_eq!(accepted(), 10);
        assert_eq!(limiter.take(), Err(50.0));
    }
}
