//! Decides which partitions of a fetch are read ahead from the bucket, and how far.
//!
//! A fetch does not wait for the bucket. It starts loads, which bring batches into memory in the background for a later response.

use std::time::Duration;

use crate::limits::{MIN_FETCH_READ_AHEAD_BYTES, MIN_READ_AHEAD_BYTES};
use crate::store::{ColdRead, Offset};

/// A small response is held back if at least this many partitions wait for loads.
const MIN_LINGER_PARTITIONS: usize = 64;
/// Each waiting partition adds this much to the delay.
const LINGER_PER_PARTITION: Duration = Duration::from_micros(100);
const MAX_LINGER: Duration = Duration::from_millis(40);
/// A response is small if it has fewer bytes than the fetch's limit divided by this.
const SMALL_RESPONSE_DIVISOR: usize = 8;

/// A partition of a fetch whose next records are in the bucket.
pub struct ColdPartition {
    /// The partition's index among those of the fetch.
    pub at: usize,
    pub next_offset: Offset,
    /// Whether the current response has records of this partition.
    pub has_records: bool,
    /// How far the records from `next_offset` on are loaded.
    pub read: ColdRead,
}

impl ColdPartition {
    /// Whether the response has no records of it, because none are loaded.
    pub fn is_waiting(&self) -> bool {
        !self.has_records && self.read.is_missing
    }
}

/// Starts loads until enough bytes for the next response are loaded or being loaded.
/// `start_load` begins a load of up to the given size for a partition, and returns the load's actual size.
///
/// Returns the index in the fetch of the first partition that is left with neither records nor a load, because enough
/// bytes are being loaded for the others. Returns `None` if there is no such partition.
pub fn start_loads(
    partitions: &[ColdPartition],
    max_bytes: usize,
    mut start_load: impl FnMut(&ColdPartition, usize) -> usize,
) -> Option<usize> {
    if partitions.is_empty() {
        return None;
    }

    let max_bytes_ahead = max_bytes.max(MIN_FETCH_READ_AHEAD_BYTES);
    let bytes_per_load = (max_bytes_ahead / partitions.len()).max(MIN_READ_AHEAD_BYTES);
    let mut bytes_ahead: usize = partitions.iter().map(|partition| partition.read.bytes_ahead).sum();

    // Partitions that got nothing in this response come first.
    let waiting_partitions = partitions.iter().filter(|partition| partition.is_waiting());
    let served_partitions = partitions.iter().filter(|partition| partition.has_records);
    for partition in waiting_partitions.chain(served_partitions) {
        if bytes_ahead < max_bytes_ahead {
            bytes_ahead += start_load(partition, bytes_per_load);
        } else if partition.is_waiting() && partition.read.bytes_ahead == 0 {
            return Some(partition.at);
        }
    }
    None
}

/// Returns how long a response is held back, so that more loads finish before the client's next fetch.
///
/// Without the delay, the client would fetch once for each finished load. Each fetch visits all waiting partitions, so
/// with many of them the fetches would take more CPU time than the loads do.
pub fn linger(partitions: &[ColdPartition], response_bytes: usize, max_bytes: usize) -> Duration {
    let waiting_count = partitions.iter().filter(|partition| partition.is_waiting()).count();
    let is_small_response = response_bytes < max_bytes / SMALL_RESPONSE_DIVISOR;
    if is_small_response && waiting_count >= MIN_LINGER_PARTITIONS {
        MAX_LINGER.min(LINGER_PER_PARTITION * waiting_count as u32)
    } else {
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(at: usize, has_records: bool, bytes_ahead: usize) -> ColdPartition {
        ColdPartition { at, next_offset: 0, has_records, read: ColdRead { is_missing: true, bytes_ahead } }
    }

    /// Place and size of each load, and the result.
    fn loads(partitions: &[ColdPartition], max_bytes: usize) -> (Vec<(usize, usize)>, Option<usize>) {
        let mut loads = Vec::new();
        let first_without_load = start_loads(partitions, max_bytes, |partition, bytes| {
            if partition.read.bytes_ahead > 0 {
                return 0;
            }
            loads.push((partition.at, bytes));
            bytes
        });
        (loads, first_without_load)
    }

    #[test]
    fn fetch_of_many_partitions_loads_only_what_one_response_can_return() {
        let mut partitions: Vec<_> = (0..1_000).map(|at| partition(at, false, 0)).collect();
        let (started, next) = loads(&partitions, 50 << 20);
        assert_eq!((started.len(), started[0], next), (200, (0, MIN_READ_AHEAD_BYTES), Some(200)));
        partitions[999].read.bytes_ahead = 49 << 20;
        assert_eq!(loads(&partitions, 50 << 20).1, Some(4), "running loads count, also those of later partitions");
    }

    #[test]
    fn only_small_responses_with_many_waiting_partitions_linger() {
        let linger_ms = |waiting, has_records, bytes| {
            let partitions: Vec<_> = (0..waiting).map(|at| partition(at, has_records, 0)).collect();
            linger(&partitions, bytes, 48 << 20).as_millis()
        };
        assert_eq!([63, 300, 10_000].map(|waiting| linger_ms(waiting, false, 1)), [0, 30, 40]);
        assert_eq!([linger_ms(300, false, 6 << 20), linger_ms(300, true, 1)], [0, 0]);
    }

    #[test]
    fn partitions_without_records_are_loaded_first() {
        let partitions = [partition(0, true, 0), partition(5, false, 0)];
        assert_eq!(loads(&partitions, 16 << 20), (vec![(5, 8 << 20), (0, 8 << 20)], None));
        assert_eq!(loads(&partitions, 0).0.len(), 2, "a small fetch makes progress");
        assert_eq!(loads(&[], 1), (vec![], None));
    }
}
