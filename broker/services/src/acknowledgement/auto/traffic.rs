//! The traffic of a topic, as totals and as rates.

use std::time::Duration;

use crate::acknowledgement::load::SampledBatch;

/// A topic's traffic in one window.
#[derive(Clone, Copy, Default)]
pub(super) struct Totals {
    requests: f64,
    batches: f64,
    bytes: f64,
}

/// Traffic per second.
#[derive(Clone, Copy, Default)]
pub(super) struct Rates {
    pub(super) requests: f64,
    pub(super) batches: f64,
    pub(super) bytes: f64,
}

impl Totals {
    pub(super) fn add_request(&mut self, batches: &[SampledBatch]) {
        self.requests += 1.0;
        self.batches += batches.len() as f64;
        self.bytes += batches.iter().map(|batch| batch.bytes as f64).sum::<f64>();
    }

    pub(super) fn per_second(self, elapsed: Duration) -> Rates {
        let seconds = elapsed.as_secs_f64();
        Rates { requests: self.requests / seconds, batches: self.batches / seconds, bytes: self.bytes / seconds }
    }
}

impl Rates {
    /// Moves these average rates towards `current`. With a weight of 0.05, an average of 100 and a current rate of 300 give 110.
    pub(super) fn move_towards(&mut self, current: Self, weight: f64) {
        self.requests += (current.requests - self.requests) * weight;
        self.batches += (current.batches - self.batches) * weight;
        self.bytes += (current.bytes - self.bytes) * weight;
    }
}
