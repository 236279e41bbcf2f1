//! The time limit of a shard's opening. It needs dozens of requests in a row, so only the time without a response counts.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lockgate_log::store::StoreError;

use super::unknown;

/// The timeout is counted in checks, so that a pause of the process, however long, uses up only one.
const CHECKS_PER_TIMEOUT: u32 = 15;
/// A step needs this limit, because the database's background tasks get responses too. The time in which listings
/// advance does not count.
const MAX_TIMEOUTS_PER_STEP: u32 = 40;

/// What the bucket has sent to a shard's database since the last check.
#[derive(Clone, Default)]
pub(super) struct Progress {
    has_response: Arc<AtomicBool>,
    has_page: Arc<AtomicBool>,
}

impl Progress {
    pub(super) fn record(&self) {
        self.has_response.store(true, Ordering::Relaxed);
    }

    /// Records a page of a listing, or another response of a search that is sure to end.
    pub(super) fn record_page(&self) {
        self.record();
        self.has_page.store(true, Ordering::Relaxed);
    }

    /// Waits for a step of an opening, until the bucket has not responded for `timeout`.
    pub(super) async fn watch<T>(
        &self,
        shard: u32,
        timeout: Duration,
        step: impl Future<Output = T>,
    ) -> Result<T, StoreError> {
        let mut step = pin!(step);
        let mut checks_without_response = 0;
        let timed_out = |after: Duration, cause| {
            unknown(format_args!("opening shard {shard} timed out after {} s {cause}", after.as_secs()))
        };

        let mut checks_left = CHECKS_PER_TIMEOUT * MAX_TIMEOUTS_PER_STEP;
        while checks_left > 0 {
            if let Ok(done) = tokio::time::timeout(timeout / CHECKS_PER_TIMEOUT, &mut step).await {
                return Ok(done);
            }

            checks_left -= 1;
            if self.has_page.swap(false, Ordering::Relaxed) {
                checks_left += checks_without_response + 1;
            }
            let has_response = self.has_response.swap(false, Ordering::Relaxed);
            checks_without_response = if has_response { 0 } else { checks_without_response + 1 };
            if checks_without_response == CHECKS_PER_TIMEOUT {
                return Err(timed_out(timeout, "without a response from the bucket"));
            }
        }
        Err(timed_out(timeout * MAX_TIMEOUTS_PER_STEP, "of slow responses from the bucket"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_listing_may_take_any_time() {
        let timeout = Duration::from_secs(15);
        let progress = Progress::default();
        let long_step = async |record: fn(&Progress)| {
            for _ in 0..4 * MAX_TIMEOUTS_PER_STEP {
                tokio::time::sleep(timeout / 2).await;
                record(&progress);
            }
        };
        assert!(progress.watch(0, timeout, long_step(Progress::record_page)).await.is_ok());
        assert!(progress.watch(0, timeout, long_step(Progress::record)).await.is_err());
    }
}
