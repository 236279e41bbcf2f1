//! The status of a cluster, as `lockgate cluster status` shows it.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{BalancerStatus, NoticedDamage};

/// The status of a cluster as its controller knows it, or that of a single broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    pub cluster_id: String,
    /// The broker that leads the catalog.
    pub controller: Option<i32>,
    /// Whether all brokers respond, all shards are served, and no shard has to change its owner.
    /// Partitions may still move.
    pub balanced: bool,
    pub catalog_version: u64,
    /// The number of the [format](lockgate_common::format) of the stored data. `None` if the controller does not report it.
    pub format: Option<u8>,
    /// The brokers, sorted by id.
    pub brokers: Vec<BrokerStatus>,
    /// The shards by number, so that the catalog's comes first. Empty for a single broker.
    pub shards: Vec<ShardStatus>,
    /// `None` for a single broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balancer: Option<BalancerStatus>,
    /// The damage that brokers have noticed, by shard.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damage: Vec<NoticedDamage>,
    /// The values of the cluster-wide settings that differ between brokers, sorted by setting.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differing_settings: Vec<SettingValue>,
    /// The names of the formats that wait for `lockgate cluster finalize`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held_features: Vec<String>,
    /// The topic defaults that apply although a config file lacks them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remembered_defaults: Vec<RememberedDefault>,
    /// The losses that have not been dismissed, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub journal_losses: Vec<JournalLoss>,
    /// When retention resumes in a restored cluster (ms since 1970). `None` unless it is paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_resumes_ms: Option<i64>,
}

/// A shard that was opened after `lockgate broker forget`, and may lack acknowledged records. The catalog stores it so.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalLoss {
    pub shard: u32,
    /// The epoch of the owner whose journal was given up.
    pub epoch: u64,
    /// When the shard was opened (ms since 1970).
    pub accepted_ms: i64,
    /// The addresses of the members that were given up.
    pub members: Vec<String>,
    /// Whether another member had an intact copy on its disk. Then nothing is lost, unless that disk was out of date.
    pub had_copy: bool,
}

impl fmt::Display for JournalLoss {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members = self.members.join(", ");
        write!(formatter, "shard {} was opened without the journal members {members}: ", self.shard)?;
        formatter.write_str(if self.had_copy {
            "it has the records of one disk, and lacks acknowledged ones only if that disk was out of date"
        } else {
            "the acknowledged records of its last seconds may be lost"
        })
    }
}

/// Removes all [`ClusterStatus::journal_losses`]. The response has those that were removed.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DismissLossRequest {}

/// Gives up the records of a topic's missing segments on a single broker, so that its partitions come online again.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AcceptGapsRequest {
    pub topic: String,
}

/// Offsets whose records were given up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedGap {
    pub partition: i32,
    pub first_offset: i64,
    pub last_offset: i64,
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

/// Finalizes an upgrade, which allows the [`ClusterStatus::held_features`]. The response has their names.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct FinalizeRequest {}

/// One broker that is registered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerStatus {
    pub id: i32,
    pub zone: String,
    /// The version of Lockgate that it runs.
    pub release: String,
    /// The broker's setting `revision`. `None` if it is not set.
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
    /// A single broker refuses records, because its data volume is full.
    pub const DISK: &str = "disk";
    /// Partitions of a single broker are offline.
    pub const PARTITION: &str = "partition";
    /// The prefix of the text that a broker sends to Lockgate's own client, in place of the first response, to explain
    /// why it closes the connection.
    pub const REFUSAL: &str = "the broker runs, but ";

    pub fn new(kind: &str, message: String) -> Self {
        Self { kind: kind.to_owned(), message }
    }

    /// Whether it is about a single broker's storage, and keeps clients from writing or reading records.
    pub fn is_storage_failure(&self) -> bool {
        self.kind == Self::DISK || self.kind == Self::PARTITION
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
    /// `None` for a shard without a journal.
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
}

impl JournalMemberStatus {
    /// The advice for operators while a shard waits.
    pub const WAY_OUT: &str = "To lose no record, bring the members back with their disks, and restore their access to the \
        bucket and to the other brokers. Do not replace their machines or delete their volumes.";
}

impl ClusterStatus {
    /// The command that accepts the loss of all journal members that shards wait for. `None` if no shard waits.
    pub fn forget_command(&self) -> Option<String> {
        let members = self.shards.iter().flat_map(|shard| &shard.waits_for);
        let addresses: BTreeSet<_> = members.map(|member| member.address.as_str()).collect();
        if addresses.is_empty() {
            return None;
        }

        let mut command = "lockgate broker forget".to_owned();
        for address in addresses {
            // A shell would take the brackets of an IPv6 address for a pattern.
            let quote = if address.contains('[') { "'" } else { "" };
            command.push_str(&format!(" {quote}{address}{quote}"));
        }
        Some(command)
    }

    /// The shards that a broker serves.
    pub fn shards_of(&self, broker: i32) -> Vec<u32> {
        self.shards.iter().filter(|shard| shard.owner == Some(broker)).map(|shard| shard.shard).collect()
    }
}
