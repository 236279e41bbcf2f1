//! Decides on which thread a client's batch is validated.
//!
//! A batch does not declare what it decompresses to. So it is first validated with a limit that ordinary data stays within. A batch
//! that expands to more waits for one of a few turns, because its work and memory are out of proportion to its request.

use std::sync::LazyLock;

use kafka_protocol::ResponseError;
use lockgate_common::tasks::{off_worker, off_worker_if};
use parking_lot::{Condvar, Mutex};

use crate::header::is_compressed;
use crate::limits::{INLINE_DECOMPRESSION_BYTES, ORDINARY_COMPRESSION_RATIO, WAITING_EXPANSIONS};
use crate::store::StoreError;
use crate::validate::{ValidatedBatch, is_recompressed, validate, validate_within};
use crate::{LogConfig, LogError};

/// Cores and memory belong to the process, so all partitions share this queue.
static EXPANSIONS: LazyLock<ExpansionQueue> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    ExpansionQueue::new(cores.div_ceil(2), WAITING_EXPANSIONS)
});

/// Validates like [`validate`], without holding up the other tasks of this worker.
pub(super) fn validate_without_stalling<'a>(
    batch: &'a [u8],
    config: &LogConfig,
    now_ms: i64,
) -> Result<ValidatedBatch<'a>, LogError> {
    let ordinary_bytes = batch.len().max(INLINE_DECOMPRESSION_BYTES).saturating_mul(ORDINARY_COMPRESSION_RATIO);
    let result = off_worker_if(is_slow(batch, config), || validate_within(batch, config, now_ms, ordinary_bytes));

    // A batch that is invalid for another reason fails again, in little time.
    let is_invalid = matches!(result, Err(LogError::Refused { code: ResponseError::InvalidRecord, .. }));
    if is_invalid && is_compressed(batch) {
        return off_worker(|| EXPANSIONS.run(|| validate(batch, config, now_ms)))?;
    }
    result
}

/// Whether a batch of ordinary data would block an async worker.
fn is_slow(batch: &[u8], config: &LogConfig) -> bool {
    let is_large = batch.len() > INLINE_DECOMPRESSION_BYTES;
    if is_recompressed(batch, config) {
        // Compressing takes much longer than decompressing.
        return is_large || is_compressed(batch);
    }
    is_large && is_compressed(batch)
}

struct ExpansionQueue {
    counts: Mutex<Counts>,
    turn_ended: Condvar,
    max_running: usize,
    max_waiting: usize,
}

#[derive(Default)]
struct Counts {
    running: usize,
    waiting: usize,
}

/// Gives a turn back, also after a panic.
struct Turn<'a>(&'a ExpansionQueue);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.counts.lock().running -= 1;
        self.0.turn_ended.notify_one();
    }
}

impl ExpansionQueue {
    fn new(max_running: usize, max_waiting: usize) -> Self {
        Self { counts: Mutex::default(), turn_ended: Condvar::new(), max_running, max_waiting }
    }

    /// Blocks until it is this work's turn. If too many wait already, it fails with an error that producers retry.
    fn run<T>(&self, work: impl FnOnce() -> T) -> Result<T, StoreError> {
        let mut counts = self.counts.lock();
        if counts.waiting >= self.max_waiting {
            return Err(StoreError::Rejected("too many highly compressed batches are waiting to be checked".into()));
        }

        counts.waiting += 1;
        self.turn_ended.wait_while(&mut counts, |counts| counts.running >= self.max_running);
        counts.waiting -= 1;
        counts.running += 1;
        drop(counts);

        let _turn = Turn(self);
        Ok(work())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use rand::RngExt;

    use super::*;
    use crate::CompressionType;
    use crate::codec::Codec;
    use crate::testing::{NOW, batch_of, record};

    fn batch(value: &str, codec: Codec) -> bytes::Bytes {
        batch_of(&[record("a", value, NOW)], codec, |_| {})
    }

    #[test]
    fn only_large_or_recompressed_batches_leave_the_worker() {
        let mut rng = lockgate_seed::rng(1);
        let large: String = (0..3 * INLINE_DECOMPRESSION_BYTES).map(|_| rng.random_range('a'..='z')).collect();
        let keeps_codec = LogConfig::default();
        let gzip = LogConfig { compression: CompressionType::Gzip, ..LogConfig::default() };
        let uncompressed = LogConfig { compression: CompressionType::Uncompressed, ..LogConfig::default() };

        assert!(!is_slow(&batch(&large, Codec::None), &keeps_codec));
        assert!(!is_slow(&batch(&large, Codec::None), &uncompressed));
        assert!(!is_slow(&batch("1", Codec::None), &gzip));
        assert!(!is_slow(&batch("1", Codec::Gzip), &gzip));
        assert!(!is_slow(&batch("1", Codec::Zstd), &keeps_codec));

        assert!(is_slow(&batch(&large, Codec::None), &gzip));
        assert!(is_slow(&batch(&large, Codec::Snappy), &keeps_codec));
        assert!(is_slow(&batch("1", Codec::Zstd), &gzip));
    }

    #[test]
    fn batch_beyond_the_ordinary_ratio_is_still_valid() {
        let ordinary_bytes = INLINE_DECOMPRESSION_BYTES * ORDINARY_COMPRESSION_RATIO;
        let config = LogConfig::default();
        for codec in [Codec::Gzip, Codec::Lz4, Codec::Zstd] {
            let batch = batch(&"0".repeat(ordinary_bytes), codec);
            assert!(validate_within(&batch, &config, NOW, ordinary_bytes).is_err(), "{codec:?}");
            assert!(validate_without_stalling(&batch, &config, NOW).is_ok(), "{codec:?}");
        }
    }

    #[test]
    fn batch_beyond_the_ordinary_ratio_is_validated_off_the_worker() {
        let batch = batch(&"0".repeat(INLINE_DECOMPRESSION_BYTES * ORDINARY_COMPRESSION_RATIO), Codec::Zstd);
        assert!(lockgate_common::tasks::testing::lets_other_tasks_run(move || {
            validate_without_stalling(&batch, &LogConfig::default(), NOW).expect("a valid batch");
        }));
    }

    #[test]
    fn full_queue_refuses_with_an_error_that_producers_retry() {
        let queue = ExpansionQueue::new(1, 1);
        let (end, may_end) = mpsc::channel();
        let wait_for = |running, waiting| {
            while !matches!(&*queue.counts.lock(), counts if counts.running == running && counts.waiting == waiting) {
                thread::yield_now();
            }
        };

        thread::scope(|scope| {
            scope.spawn(|| queue.run(move || may_end.recv()));
            wait_for(1, 0);
            let second = scope.spawn(|| queue.run(|| 2));
            wait_for(1, 1);

            let refusal = queue.run(|| 3).expect_err("the queue is full");
            assert!(LogError::from(refusal).code().is_retriable());
            end.send(()).unwrap();
            assert_eq!(second.join().unwrap().ok(), Some(2));
        });
        assert_eq!(queue.run(|| 4).ok(), Some(4));
    }
}
