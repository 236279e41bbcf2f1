//! Balancing and moves of partitions, as `lockgate cluster status` and `lockgate cluster rebalance` show them.

use serde::{Deserialize, Serialize};

/// The state of the controller's balancer, and the recent moves of partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalancerStatus {
    /// The controller's `cluster.balance`.
    pub enabled: bool,
    /// A phrase for operators.
    pub state: String,
    /// Whether the balancer moves no shards because the controller's requests to the bucket are too slow.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bucket_is_slow: bool,
    /// The brokers' loads in the last poll, sorted by broker id. Empty while loads are not polled.
    pub loads: Vec<BrokerTraffic>,
    pub moves_in_progress: u64,
    /// Moves that start when those in progress have finished.
    pub moves_planned: u64,
    /// The moves in progress, then the last ones that have finished, newest first.
    pub moves: Vec<MoveStatus>,
}

/// Bytes of records per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerTraffic {
    pub broker: i32,
    pub bytes_in: u64,
    pub bytes_out: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveStatus {
    pub topic: String,
    pub partition: i32,
    pub from_shard: u32,
    pub to_shard: u32,
    /// `None` if the shard has no owner.
    pub from_broker: Option<i32>,
    pub to_broker: Option<i32>,
    /// Who asked for it: `balancer`, `rebalance`, `reassignment` or `cancellation`.
    pub cause: String,
    /// Why it was moved. May be empty.
    pub reason: String,
    /// `None` while it is in progress.
    pub finished_seconds_ago: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebalanceRequest {
    pub dry_run: bool,
}

/// The changes that a rebalance makes, or would make in a dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebalancePlan {
    pub dry_run: bool,
    /// The number of new shards.
    /// If there are any, no move has started: the request has to be repeated when the shards have owners.
    pub added_shards: u32,
    pub moves: Vec<PlannedMove>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedMove {
    pub topic: String,
    pub partition: i32,
    pub from_shard: u32,
    /// `None` for a shard that has to be added first.
    pub to_shard: Option<u32>,
    pub from_broker: i32,
    pub to_broker: i32,
    /// The partition's traffic, in and out together.
    pub bytes_per_second: u64,
    pub reason: String,
}
