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

const BUCKETS_PER_DOUBLING: u64 = 32;
/// The bits after a value's highest set bit that select one of the `BUCKETS_PER_DOUBLING` buckets.
const BUCKET_SELECTOR_BITS: u32 = BUCKETS_PER_DOUBLING.trailing_zeros();
/// Enough for every `u64`: `BUCKETS_PER_DOUBLING` buckets for each power of two from `BUCKETS_PER_DOUBLING` up, and as
/// many for the values below.
const BUCKETS: usize = (64 - BUCKET_SELECTOR_BITS as usize + 1) * BUCKETS_PER_DOUBLING as usize;

pub(super) struct Histogram {
    counts_by_bucket: Vec<u64>,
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
        Self { counts_by_bucket: vec![0; BUCKETS], count: 0, max_micros: 0 }
    }

    pub(super) fn record(&mut self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.counts_by_bucket[bucket_index(micros)] += 1;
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
        for (index, count) in self.counts_by_bucket.iter().enumerate() {
            values_so_far += count;
            if values_so_far >= rank {
                return upper_bound(index).min(self.max_micros);
            }
        }
        self.max_micros
    }
}

fn bucket_index(micros: u64) -> usize {
    if micros < BUCKETS_PER_DOUBLING {
        return micros as usize;
    }

    let dropped_bits = micros.ilog2() - BUCKET_SELECTOR_BITS;
    let leading_bits = micros >> dropped_bits;
    // Each dropped bit moves on by one row of the table above, which has `BUCKETS_PER_DOUBLING` buckets.
    (u64::from(dropped_bits) * BUCKETS_PER_DOUBLING + leading_bits) as usize
}

/// The largest value that [`bucket_index`] puts into this bucket.
fn upper_bound(index: usize) -> u64 {
    let index = index as u64;
    // In the table's first row no bits are dropped, so each value has a bucket of its own.
    if index < 2 * BUCKETS_PER_DOUBLING {
        return index;
    }

    // The inverse of `bucket_index`, given that the leading bits are in `BUCKETS_PER_DOUBLING..2 * BUCKETS_PER_DOUBLING`.
    let dropped_bits = index / BUCKETS_PER_DOUBLING - 1;
    let leading_bits = index % BUCKETS_PER_DOUBLING + BUCKETS_PER_DOUBLING;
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
