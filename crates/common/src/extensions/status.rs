//! The status of a cluster, as `lockgate cluster status` shows it.

use serde::{Deserialize, Serialize};

use super::{BalancerStatus, NoticedDamage};

/// A cluster as its controller knows it, or a broker that is its whole cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    pub cluster_id: String,
    /// The broker that leads the catalog.
    pub controller: Option<i32>,
    /// Every broker is heard, every shard is served, and none is to be moved. Partitions may still move.
    pub balanced: bool,
    pub catalog_version: u64,
    /// Versions that all brokers of the cluster have activated; empty for a single broker.
    pub active_versions: Option<ActiveVersions>,
    /// The brokers, sorted by id.
    pub brokers: Vec<BrokerStatus>,
    /// The shards by number, so that the catalog's comes first. Empty for a single broker.
    pub shards: Vec<ShardStatus>,
    /// `None` for a single broker, and from a controller of an earlier release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balancer: Option<BalancerStatus>,
    /// The damage that brokers have noticed, by shard.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damage: Vec<NoticedDamage>,
}

/// Raised once every broker of the cluster supports more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveVersions {
    /// The version of the protocol between brokers.
    pub protocol: u32,
    /// The version of the catalog's records.
    pub catalog: u32,
}

/// One broker that is registered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerStatus {
    pub id: i32,
    pub zone: String,
    /// The version of Lockgate that it runs.
    pub release: String,
    /// Its setting `revision`. Also `None` if it or the controller is of a release without that setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// Where other brokers reach it.
    pub address: Option<String>,
    /// The id of this run of the broker's process.
    pub incarnation: Option<String>,
    pub up_seconds: u64,
    /// It hands its shards over, or has done so, and takes none.
    pub draining: bool,
    /// How much of the catalog it has applied.
    pub catalog_version: u64,
    /// How far its clock is ahead of the controller's; negative when behind.
    pub clock_ahead_ms: i64,
}

/// One shard of the bucket, with the partitions that lie in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardStatus {
    /// 0 holds the catalog.
    pub shard: u32,
    /// The broker that serves it, when one does.
    pub owner: Option<i32>,
    /// The leader epoch of its partitions.
    pub epoch: Option<u64>,
    pub partitions: u64,
    /// How long its oldest write waits to be durable; 0 when none waits.
    pub oldest_write_ms: u64,
    /// The journal members whose writes the next owner waits for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<JournalMemberStatus>,
}

/// A journal member that a shard waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalMemberStatus {
    pub address: String,
    pub incarnation: String,
    /// `silent`, `running` or `restarted`.
    pub state: String,
    pub waited_ms: u64,
    /// Time until it counts as lost, if there is a limit.
    pub lost_in_ms: Option<u64>,
}

impl ClusterStatus {
    /// The shards that a broker serves.
    pub fn shards_of(&self, broker: i32) -> Vec<u32> {
        self.shards.iter().filter(|shard| shard.owner == Some(broker)).map(|shard| shard.shard).collect()
    }
}
