//! How much the fetches of one mirror on this broker may ask for, and when.
//!
//! The bandwidth limit is applied after each fetch: a response of `n` bytes delays the next fetch by `n / rate` seconds.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::limits::{MIRROR_FETCH_BYTES, MIRROR_TOTAL_FETCH_BYTES};

/// Without such a credit, round trips would count against the rate.
const MAX_CREDITED_IDLE_TIME: Duration = Duration::from_secs(1);

pub(super) struct FetchBudget(Mutex<BudgetState>);

struct BudgetState {
    /// This broker's share of the mirror's limit. `None` if there is no limit.
    bytes_per_second: Option<f64>,
    source_broker_count: usize,
    /// When all bytes fetched so far would have arrived at the allowed rate.
    next_fetch_at: Instant,
}

impl FetchBudget {
    pub(super) fn new(now: Instant) -> Self {
        Self(Mutex::new(BudgetState { bytes_per_second: None, source_broker_count: 1, next_fetch_at: now }))
    }

    /// Shares the cluster's limit among the brokers by their numbers of partitions.
    pub(super) fn set_limit(&self, limit: Option<u64>, own_partitions: usize, partitions: usize, now: Instant) {
        let share = own_partitions.max(1) as f64 / partitions.max(1) as f64;
        let rate = limit.map(|limit| (limit as f64 * share).max(1.0));

        let mut state = self.0.lock();
        if rate != state.bytes_per_second {
            // The remaining wait stands for a number of bytes, so it is scaled to the new rate.
            let scale = match (state.bytes_per_second, rate) {
                (Some(old), Some(new)) => old / new,
                // The limit was just set or removed, so there is nothing to wait for.
                _ => 0.0,
            };
            let remaining_wait = state.next_fetch_at.saturating_duration_since(now);
            state.next_fetch_at = now + remaining_wait.mul_f64(scale);
            state.bytes_per_second = rate;
        }
    }

    pub(super) fn set_source_brokers(&self, count: usize) {
        self.0.lock().source_broker_count = count.max(1);
    }

    /// The size that the next fetch asks for. A source sends at least one batch, even if that batch is larger.
    pub(super) fn fetch_bytes(&self) -> usize {
        let state = self.0.lock();
        // Together, the fetches ask for at most as many bytes as the rate allows in one second.
        let total_bytes = match state.bytes_per_second {
            Some(rate) => (rate as usize).min(MIRROR_TOTAL_FETCH_BYTES),
            None => MIRROR_TOTAL_FETCH_BYTES,
        };
        (total_bytes / state.source_broker_count).clamp(1, MIRROR_FETCH_BYTES)
    }

    /// Counts fetched bytes against the limit, which delays later fetches.
    pub(super) fn charge(&self, bytes: usize, now: Instant) {
        let mut state = self.0.lock();
        if let Some(rate) = state.bytes_per_second {
            // After an idle period, `next_fetch_at` is far in the past.
            let burst_start = now.checked_sub(MAX_CREDITED_IDLE_TIME).unwrap_or(now);
            let transfer_time = Duration::from_secs_f64(bytes as f64 / rate);
            state.next_fetch_at = state.next_fetch_at.max(burst_start) + transfer_time;
        }
    }

    pub(super) fn delay(&self, now: Instant) -> Duration {
        self.0.lock().next_fetch_at.saturating_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_gets_its_share_of_the_limit_with_batches_of_any_size() {
        for batch in [1_000, 250_000, 3_000_000] {
            let start = Instant::now();
            let budget = FetchBudget::new(start);
            let mut now = start;
            let mut bytes = 0;
            let own_partitions = 5;
            let all_partitions = 20;
            budget.set_limit(Some(1_000_000), own_partitions, all_partitions, now);
            while now < start + Duration::from_secs(600) {
                let size = budget.fetch_bytes().max(batch);
                now += Duration::from_millis(100);
                budget.charge(size, now);
                bytes += size;
                now += budget.delay(now);
            }
            let rate = bytes as f64 / (now - start).as_secs_f64();
            let about_a_quarter_of_the_limit = 245_000.0..=251_000.0;
            assert!(about_a_quarter_of_the_limit.contains(&rate), "{batch}: {rate}");
        }
    }

    #[test]
    fn a_changed_limit_applies_to_the_present_wait() {
        let now = Instant::now();
        let budget = FetchBudget::new(now);
        budget.set_limit(Some(1), 1, 1, now);
        budget.charge(1_000_000, now);
        budget.set_limit(Some(100_000), 1, 1, now);
        assert_eq!(budget.delay(now).as_secs_f64().round(), 10.0);
        budget.set_limit(None, 1, 1, now);
        assert_eq!((budget.delay(now), budget.fetch_bytes()), (Duration::ZERO, MIRROR_FETCH_BYTES));
        budget.set_source_brokers(32);
        assert_eq!(budget.fetch_bytes() * 32, MIRROR_TOTAL_FETCH_BYTES);
    }
}
