//! The time limit of a shard's opening. It needs dozens of requests in a row, so only the time without a response counts.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lockgate_log::store::StoreError;

use super::unknown;

/// The timeout is counted in this many checks for a response. So a pause of the process, however long, uses up only one check.
const CHECKS: u32 = 15;
/// A step ends after this many timeouts in any case, because the database's background tasks get responses too.
const MAX_TIMEOUTS: u32 = 40;

/// Whether the bucket has responded to a shard's database since the last check.
#[derive(Clone, Default)]
pub(super) struct Progress(Arc<AtomicBool>);

impl Progress {
    pub(super) fn record(&self) {
        self.0.store(true, Ordering::Relaxed);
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

        for _ in 0..CHECKS * MAX_TIMEOUTS {
            if let Ok(done) = tokio::time::timeout(timeout / CHECKS, &mut step).await {
                return Ok(done);
            }

            let has_response = self.0.swap(false, Ordering::Relaxed);
            checks_without_response = if has_response { 0 } else { checks_without_response + 1 };
            if checks_without_response == CHECKS {
                return Err(timed_out(timeout, "without a response from the bucket"));
            }
        }
        Err(timed_out(timeout * MAX_TIMEOUTS, "of slow responses from the bucket"))
    }
}
