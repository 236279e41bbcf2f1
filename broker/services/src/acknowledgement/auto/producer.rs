//! Judges from a producer's requests whether the bucket's latency limits its throughput. *Strain* is a score for how much it does.
//!
//! A producer is *limited* by the bucket if it can neither have more requests in flight nor make them larger. Idempotent producers
//! allow one request in flight (librdkafka) or five (Java).

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use crate::acknowledgement::load::{
    ConnectionLoad, FIVE_IN_FLIGHT, ONE_IN_FLIGHT, SMALL_FULL_BATCH_BYTES, SampledBatch,
};

/// Requests cannot grow much beyond this with the clients' default limit of 1 MB.
const FULL_REQUEST_BYTES: u64 = 768 << 10;
pub(super) const JAVA_DEFAULT_BATCH_BYTES: u64 = 16 << 10;
/// A producer's batches count as full if their average size is at least this share of the largest one.
const MIN_FULL_BATCH_SHARE: f64 = 0.9;
/// The strain of a window in which the bucket has not limited a producer.
pub(super) const NO_STRAIN: u32 = 0;
/// The strain of a window in which the bucket may have limited a producer, but the evidence is weak.
const WEAK_STRAIN: u32 = 1;
/// The strain of a window in which the bucket has clearly limited a producer. It returns the topic to the journal at once.
const DECISIVE_STRAIN: u32 = STRAINED_WINDOWS;
/// A topic returns to the journal at this strain, that is, after this many windows with [`WEAK_STRAIN`]. The switch to the bucket,
/// or one slow write, causes strain for fewer windows than this.
pub(super) const STRAINED_WINDOWS: u32 = 3;
/// A producer counts as sending one request at a time if the sum of its waits is at most this multiple of its busy time.
const MAX_OVERLAP: f64 = 1.05;

/// A connection in the current window.
#[derive(Default)]
pub(super) struct Producer {
    pub(super) load: ConnectionLoad,
    /// The shards and topics that it has written to.
    pub(super) targets: BTreeSet<(u32, Uuid)>,
    time_with_requests_in_flight: Duration,
    last_response: Option<Instant>,
}

/// How many requests a producer had in flight throughout a window.
enum Pipeline {
    /// Always one, which is librdkafka's limit.
    FullWithOne,
    /// About five, which is Java's limit.
    FullWithFive,
    NotFull,
}

impl Producer {
    pub(super) fn add_request(&mut self, batches: &[SampledBatch], wait_time: Duration) {
        let now = Instant::now();
        self.load.add(batches.iter().map(|batch| batch.bytes), wait_time);
        self.targets.extend(batches.iter().map(|batch| (batch.shard, batch.topic)));

        // Requests overlap, so only the part of the wait after the previous response counts.
        self.time_with_requests_in_flight += match self.last_response {
            Some(last_response) => wait_time.min(now - last_response),
            None => wait_time,
        };
        self.last_response = Some(now);
    }

    /// Finds out whether the producer was at its limit of requests in flight, in a window of length `elapsed`.
    fn pipeline(&self, elapsed: Duration) -> Pipeline {
        // For example, waits that add up to 5 s in a window of 1 s are five requests in flight on average.
        let in_flight = self.load.waited.div_duration_f64(elapsed);
        if FIVE_IN_FLIGHT.contains(&in_flight) {
            return Pipeline::FullWithFive;
        }

        // A burst of parallel requests in a part of the window also averages one in flight. These two tests rule that out.
        let is_always_busy = self.time_with_requests_in_flight.div_duration_f64(elapsed) >= ONE_IN_FLIGHT.start;
        let sends_one_at_a_time = self.load.waited <= self.time_with_requests_in_flight.mul_f64(MAX_OVERLAP);
        if ONE_IN_FLIGHT.contains(&in_flight) && is_always_busy && sends_one_at_a_time {
            Pipeline::FullWithOne
        } else {
            Pipeline::NotFull
        }
    }

    /// Scores how much the bucket has limited this producer in a window of length `elapsed`. The score is zero unless the producer
    /// always had its maximum of requests in flight.
    pub(super) fn strain(&self, elapsed: Duration, has_traffic_fallen: bool) -> u32 {
        let load = &self.load;
        let cannot_enlarge_batches = match self.pipeline(elapsed) {
            Pipeline::NotFull => return NO_STRAIN,
            // One small request at a time suggests a program that waits for each record.
            Pipeline::FullWithOne => load.average_batch_bytes() < SMALL_FULL_BATCH_BYTES.end,
            Pipeline::FullWithFive => has_small_full_batches(load),
        };
        if cannot_enlarge_batches {
            return DECISIVE_STRAIN;
        }

        // Weak evidence: the traffic has fallen, or the average request can hardly grow.
        if has_traffic_fallen || load.bytes / load.requests >= FULL_REQUEST_BYTES { WEAK_STRAIN } else { NO_STRAIN }
    }
}

/// Whether a producer sends full batches of the default size, and would need more requests in flight than Java allows.
/// `wait_in_windows` is the time for which each request would wait for the bucket, divided by the length of the window.
pub(super) fn would_be_limited(load: &ConnectionLoad, wait_in_windows: f64) -> bool {
    // For example, 20 requests in a window that each wait for 0.3 windows are 6 requests in flight on average.
    let in_flight = load.requests as f64 * wait_in_windows;
    has_small_full_batches(load) && in_flight >= FIVE_IN_FLIGHT.start
}

/// Whether the producer's batches seem to be capped by a small `batch.size`.
fn has_small_full_batches(load: &ConnectionLoad) -> bool {
    // Capped batches stay within Java's default, or all have about the same size. If the sizes vary, `linger.ms` ends the
    // batches, and they could still grow.
    let has_ceiling = load.largest_batch <= JAVA_DEFAULT_BATCH_BYTES
        || load.average_batch_bytes() as f64 >= load.largest_batch as f64 * MIN_FULL_BATCH_SHARE;
    has_ceiling && SMALL_FULL_BATCH_BYTES.contains(&load.average_batch_bytes())
}
