//! The balancer's input: the brokers, shards and partitions of a cluster, and the loads of the partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use thiserror::Error;

use crate::balancer::limits::BATCH_WEIGHT;

/// A partition's load is capped, so that sums cannot overflow even with absurd reports.
const MAX_BYTES_PER_SECOND: u64 = 1 << 36;

pub type BrokerId = i32;
pub type ShardId = u32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionKey {
    pub topic: u128,
    pub index: i32,
}

/// Traffic per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    pub bytes_in: f64,
    pub bytes_out: f64,
    /// Appended batches.
    pub writes: f64,
}

impl Load {
    /// Returns the sum of this load and `factor` times another one.
    pub fn plus(self, other: Self, factor: f64) -> Self {
        Self {
            bytes_in: self.bytes_in + other.bytes_in * factor,
            bytes_out: self.bytes_out + other.bytes_out * factor,
            writes: self.writes + other.writes * factor,
        }
    }

    pub(crate) fn bytes(self) -> u64 {
        ((self.bytes_in + self.bytes_out).round() as u64).min(MAX_BYTES_PER_SECOND)
    }

    /// The work that this load causes, expressed in bytes. A batch counts as at least [`BATCH_WEIGHT`] bytes on average.
    pub(crate) fn weight(self) -> u64 {
        let batch_weight = (self.writes * BATCH_WEIGHT as f64).round() as u64;
        self.bytes().max(batch_weight.min(MAX_BYTES_PER_SECOND))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    pub id: BrokerId,
    pub incarnation: u128,
    pub zone: Arc<str>,
    /// The broker hands its shards over and accepts none.
    pub draining: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partition {
    pub key: PartitionKey,
    pub shard: ShardId,
    /// Whether the partition has to stay: a person has placed it, or its last move has not finished.
    pub is_pinned: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Cluster {
    pub brokers: Vec<Broker>,
    /// Number of shards, which are numbered from 1. Shard 0 is not counted.
    pub shards: u32,
    pub owners: BTreeMap<ShardId, BrokerId>,
    /// The partitions of all topics, internal ones included.
    pub partitions: Vec<Partition>,
    /// The number of running moves, without those that have taken longer than
    /// [`MOVE_WAIT`](crate::balancer::limits::MOVE_WAIT).
    pub moves_in_progress: usize,
    /// All brokers send heartbeats, and no shard is about to change its owner.
    pub shards_are_balanced: bool,
    /// The brokers do not all run the same release, as during a rolling upgrade.
    pub has_several_releases: bool,
}

/// Why nothing may move now.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum Unsettled {
    #[error("shard {0} has no owner")]
    NoOwner(ShardId),
    #[error("broker {0} is handing its shards over")]
    Draining(BrokerId),
    #[error("a broker sends no heartbeats, or shard moves are pending")]
    ShardsMove,
    #[error("partitions are moving")]
    PartitionsMove,
    #[error("broker {0} has not reported its load")]
    NoReport(BrokerId),
    #[error("loads are being measured")]
    Measuring,
}

impl Cluster {
    pub(crate) fn brokers_accepting_shards(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.iter().filter(|broker| !broker.draining)
    }

    /// Checks that every shard has an owner that accepts shards, and that no shard or partition is moving.
    pub(crate) fn check_settled(&self) -> Result<(), Unsettled> {
        let draining: BTreeMap<_, _> = self.brokers.iter().map(|broker| (broker.id, broker.draining)).collect();
        for shard in 1..=self.shards {
            let owner = self.owners.get(&shard).ok_or(Unsettled::NoOwner(shard))?;
            let is_draining = *draining.get(owner).ok_or(Unsettled::NoOwner(shard))?;
            if is_draining {
                return Err(Unsettled::Draining(*owner));
            }
        }

        if !self.shards_are_balanced {
            return Err(Unsettled::ShardsMove);
        }
        if self.moves_in_progress > 0 {
            return Err(Unsettled::PartitionsMove);
        }
        Ok(())
    }

    /// Whether a rolling upgrade or work on a machine is under way, after which the same brokers will serve again.
    pub(crate) fn is_in_maintenance(&self) -> bool {
        self.has_several_releases || self.brokers.iter().any(|broker| broker.draining)
    }
}
