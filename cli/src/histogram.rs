//! A histogram of latencies in constant memory: exact below 64 µs, within 3 % above.
//!
//! The range between two powers of two is split into 32 buckets of equal width. So a bucket is given by the six leading
//! bits of a value, and by the number of bits that are dropped after them:
//!
//! | microseconds | dropped bits | leading bits | buckets |
//! | --- | --- | --- | --- |
//! | 0 to 63 | 0 | 0 to 63 | 0 to 63 |
//! | 64 to 127 | 1 | 32 to 63 | 64 to 95 |
//! | 128 to 255 | 2 | 32 to 63 | 96 to 127 |

use std::time::Duration;

use serde::Serialize;

/// Buckets per power of two.
const STEPS: u64 = 32;
/// The bits after a value's highest set bit that select one of the `STEPS` buckets.
const STEP_BITS: u32 = STEPS.trailing_zeros();
/// Enough for every `u64`: `STEPS` buckets for each power of two from `STEPS` up, and as many for the values below.
const BUCKETS: usize = (64 - STEP_BITS as usize + 1) * STEPS as usize;

pub(super) struct Histogram {
    /// The number of values in each bucket.
    buckets: Vec<u64>,
    count: u64,
    max_micros: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Latency {
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    pub(super) max_ms: f64,
}

impl Histogram {
    pub(super) fn new() -> Self {
        Self { buckets: vec![0; BUCKETS], count: 0, max_micros: 0 }
    }

    pub(super) fn record(&mut self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.buckets[bucket_index(micros)] += 1;
        self.count += 1;
        self.max_micros = self.max_micros.max(micros);
    }

    pub(super) fn latency(&self) -> Latency {
        let millis = |micros: u64| micros as f64 / 1000.0;
        Latency {
            p50_ms: millis(self.quantile(0.5)),
            p99_ms: millis(self.quantile(0.99)),
            max_ms: millis(self.max_micros),
        }
    }

    /// The quantile in microseconds, rounded up to the end of its bucket, but not above the largest recorded value.
    fn quantile(&self, fraction: f64) -> u64 {
        // The quantile's position among the sorted values, counted from 1.
        let rank = ((self.count as f64 * fraction).ceil() as u64).max(1);
        let mut values_so_far = 0;
        for (index, count) in self.buckets.iter().enumerate() {
            values_so_far += count;
            if values_so_far >= rank {
                return upper_bound(index).min(self.max_micros);
            }
        }
        self.max_micros
    }
}

fn bucket_index(micros: u64) -> usize {
    if micros < STEPS {
        return micros as usize;
    }

    let dropped_bits = micros.ilog2() - STEP_BITS;
    let leading_bits = micros >> dropped_bits;
    // Each dropped bit moves on by one row of the table above, which has `STEPS` buckets.
    (u64::from(dropped_bits) * STEPS + leading_bits) as usize
}

/// The largest value that [`bucket_index`] puts into this bucket.
fn upper_bound(index: usize) -> u64 {
    let index = index as u64;
    // In the table's first row no bits are dropped, so each value has a bucket of its own.
    if index < 2 * STEPS {
        return index;
    }

    // The inverse of `bucket_index`, given that the leading bits are in `STEPS..2 * STEPS`.
    let dropped_bits = index / STEPS - 1;
    let leading_bits = index % STEPS + STEPS;
    let next_bucket_start = (leading_bits + 1) << dropped_bits;
    // For the last bucket the shift gives 0, and the subtraction wraps to `u64::MAX`.
    next_bucket_start.wrapping_sub(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_accurate_within_three_percent() {
        for micros in (0..200).chain([1_000, 12_345, 999_999, 1 << 40, u64::MAX / 2]) {
            let upper = upper_bound(bucket_index(micros));
            assert!(upper >= micros, "{micros} above {upper}");
            assert!((upper - micros) as f64 <= micros as f64 * 0.032, "{micros} far below {upper}");
        }
        assert!(bucket_index(u64::MAX) < BUCKETS);
    }

    #[test]
    fn latency_has_quantiles_of_recorded_values() {
        let mut histogram = Histogram::new();
        for millis in 1..=100 {
            histogram.record(Duration::from_millis(millis));
        }
        let latency = histogram.latency();
        assert!((latency.p50_ms - 50.0).abs() < 2.0, "{latency:?}");
        assert!((latency.p99_ms - 99.0).abs() < 3.5, "{latency:?}");
        assert_eq!(latency.max_ms, 100.0);
    }
}
