//! Counts the bytes that are written to and sent from each partition. A cluster balances its load by these counts.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::{LogManager, Partition};
use crate::store::PartitionId;

/// The traffic of a partition since the last call of [`LogManager::take_traffic`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionTraffic {
    /// Appended batches, the broker's own ones included.
    pub writes: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
}

#[derive(Default)]
pub(super) struct TrafficCounters {
    writes: AtomicU64,
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
}

impl TrafficCounters {
    pub(super) fn count_write(&self, bytes: usize) {
        self.writes.fetch_add(1, Relaxed);
        self.bytes_in.fetch_add(bytes as u64, Relaxed);
    }

    fn take(&self) -> PartitionTraffic {
        PartitionTraffic {
            writes: self.writes.swap(0, Relaxed),
            bytes_in: self.bytes_in.swap(0, Relaxed),
            bytes_out: self.bytes_out.swap(0, Relaxed),
        }
    }
}

impl Partition {
    /// Counts bytes that are sent to a client. They are not counted when they are read, because a fetch may read the
    /// same records several times.
    pub fn count_sent(&self, bytes: usize) {
        self.traffic.bytes_out.fetch_add(bytes as u64, Relaxed);
    }
}

impl LogManager {
    /// Resets all counters, and returns the traffic of the partitions that have had any since the last call.
    pub fn take_traffic(&self) -> Vec<(PartitionId, PartitionTraffic)> {
        self.all_partitions()
            .into_iter()
            .map(|partition| (partition.id(), partition.traffic.take()))
            .filter(|(_, traffic)| *traffic != PartitionTraffic::default())
            .collect()
    }
}
