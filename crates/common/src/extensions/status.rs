//! The status of a cluster, as `lockgate cluster status` shows it.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{BalancerStatus, NoticedDamage};

/// The status of a cluster as its controller knows it, or that of a single broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    pub cluster_id: String,
    /// The broker that leads the catalog.
    pub controller: Option<i32>,
    /// Whether all brokers respond, all shards are served, and no shard has to change its owner.
    /// Partitions may still move.
    pub balanced: bool,
    pub catalog_version: u64,
    /// Versions that all brokers of the cluster have activated. `None` for a single broker.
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
    /// The values of the cluster-wide settings that differ between brokers, sorted by setting.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differing_settings: Vec<SettingValue>,
    /// The features that wait for `lockgate cluster finalize`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held_features: Vec<String>,
    /// The topic defaults that apply although a config file lacks them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remembered_defaults: Vec<RememberedDefault>,
}

/// A topic default that still applies after its removal from the config file, because the built-in default would
/// delete records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RememberedDefault {
    /// The name of the topic config.
    pub name: String,
    pub value: String,
    pub built_in: String,
}

impl fmt::Display for RememberedDefault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, value, built_in } = self;
        write!(
            formatter,
            "{name:?} = {value:?} is missing in [topic_defaults], and still applies because the built-in {built_in:?} would \
             delete records. To end this, write the value that you want into each broker's config file, and restart it."
        )
    }
}

/// One value of a setting, with the brokers that have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingValue {
    pub setting: String,
    /// `(default)`, `(not shown)`, or the value.
    pub value: String,
    /// The addresses of these brokers. One that has left recently is followed by ` (absent)`.
    pub brokers: Vec<String>,
}

/// Finalizes an upgrade, which allows the [`ClusterStatus::held_features`]. The response names these features.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct FinalizeRequest {}

/// The versions in use. Each is raised once all brokers of the cluster support a newer one.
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
    /// The broker's setting `revision`. `None` if it is not set, or if the broker or the controller predates it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// Where other brokers reach it.
    pub address: Option<String>,
    /// The id of this run of the broker's process.
    pub incarnation: Option<String>,
    pub up_seconds: u64,
    /// Whether the broker is handing over its shards, or has done so. It gets no new ones.
    pub draining: bool,
    /// The version of the catalog that the broker has applied.
    pub catalog_version: u64,
    /// How far its clock is ahead of the controller's; negative when behind.
    pub clock_ahead_ms: i64,
    /// The broker's problems.
    /// They are missing if this broker, or the one that was asked for the status, runs an earlier release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<BrokerProblem>,
}

/// Something that is wrong with a running broker, and needs an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerProblem {
    /// One word, such as `bucket`, `clock` or `certificate`.
    pub kind: String,
    pub message: String,
}

impl BrokerProblem {
    pub const BUCKET: &str = "bucket";
    /// The prefix of the text that a broker sends to Lockgate's own client, in place of the first response, to explain
    /// why it closes the connection. Clients of earlier releases read the text as a wrong correlation id, and try the
    /// next server.
    pub const REFUSAL: &str = "the broker runs, but ";

    pub fn new(kind: &str, message: String) -> Self {
        Self { kind: kind.to_owned(), message }
    }
}

/// One shard of the bucket, with the partitions that lie in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardStatus {
    /// The shard's number. Shard 0 holds the catalog.
    pub shard: u32,
    /// The broker that serves it, when one does.
    pub owner: Option<i32>,
    /// The leader epoch of its partitions.
    pub epoch: Option<u64>,
    pub partitions: u64,
    /// The age of the shard's oldest write that is not durable yet. 0 if all writes are durable.
    pub oldest_write_ms: u64,
    /// The journal members whose writes the next owner waits for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<JournalMemberStatus>,
    /// `None` for a shard without a journal, and if its owner or the controller is of an earlier release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub journal_copies: Option<JournalCopies>,
}

/// How many brokers have a write of a shard before it is acknowledged, the owner included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalCopies {
    /// The current number of copies. 1 means that there is no journal member, so writes wait for the bucket.
    pub kept: u32,
    /// The number of copies that is possible with the cluster's brokers.
    pub wanted: u32,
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

impl JournalMemberStatus {
    /// The advice for operators when a shard waits for a member that is `running`.
    pub const WAY_OUT: &str = "A running member still has the records. To lose none, restore its access to the bucket and to \
        the other brokers while it runs: make its keys valid again, or rewrite its credentials file. Restart it only if it \
        has a journal folder, and do not replace its machine or pod.";
}

impl ClusterStatus {
    /// Whether a shard waits for a journal member that is `running`.
    pub fn waits_for_running_member(&self) -> bool {
        self.shards.iter().flat_map(|shard| &shard.waits_for).any(|member| member.state == "running")
    }

    /// The shards that a broker serves.
    pub fn shards_of(&self, broker: i32) -> Vec<u32> {
        self.shards.iter().filter(|shard| shard.owner == Some(broker)).map(|shard| shard.shard).collect()
    }
}
