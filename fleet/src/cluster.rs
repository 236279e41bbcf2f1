//! The output of `lockgate --json cluster status`.

use serde::Deserialize;

/// A write reaches the bucket within a second or two. An older one shows that its shard cannot store it.
const STALLED_WRITE_MS: u64 = 5_000;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub(crate) struct ClusterStatus {
    pub controller: Option<i32>,
    /// All brokers send heartbeats, all shards are served, and none is about to move.
    pub balanced: bool,
    pub brokers: Vec<BrokerStatus>,
    /// Empty for a single broker.
    pub shards: Vec<ShardStatus>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct BrokerStatus {
    pub id: i32,
    /// Where other brokers reach it.
    pub address: Option<String>,
    pub draining: bool,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct ShardStatus {
    pub shard: u32,
    pub owner: Option<i32>,
    /// The age of its oldest write that the bucket lacks.
    pub oldest_write_ms: u64,
    /// The brokers whose journal records the shard is waiting for.
    #[serde(default)]
    pub waits_for: Vec<JournalMember>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct JournalMember {
    pub address: String,
}

impl ClusterStatus {
    pub(crate) fn shards_of(&self, broker: i32) -> Vec<u32> {
        self.shards.iter().filter(|shard| shard.owner == Some(broker)).map(|shard| shard.shard).collect()
    }

    /// Finds the broker at one of a host's addresses. A host can have an old and a new one, because its broker registers
    /// a changed address only at its next start.
    pub(crate) fn find(&self, addresses: &[String]) -> Option<&BrokerStatus> {
        self.brokers.iter().find(|broker| broker.address.as_ref().is_some_and(|address| addresses.contains(address)))
    }

    /// Whether other brokers than the one at these addresses serve all shards and store their writes. Its journal is then
    /// no longer needed.
    pub(crate) fn serves_without(&self, addresses: &[String]) -> bool {
        // A broker that has ended is listed as an owner until the controller notices that.
        let own_id = self.find(addresses).map(|broker| broker.id);
        let is_served = |shard: &ShardStatus| {
            let has_other_owner = shard.owner.is_some() && shard.owner != own_id;
            has_other_owner && shard.waits_for.is_empty() && shard.oldest_write_ms < STALLED_WRITE_MS
        };
        !self.shards.is_empty() && self.shards.iter().all(is_served)
    }

    /// The addresses of brokers that run on none of the fleet's hosts.
    pub(crate) fn unlisted(&self, fleet_addresses: &[String]) -> Vec<String> {
        let addresses = self.brokers.iter().filter_map(|broker| broker.address.clone());
        addresses.filter(|address| !fleet_addresses.contains(address)).collect()
    }
}
