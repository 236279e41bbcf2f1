//! Compares a cluster's status with the version and the settings that its brokers should run.

use crate::admin::{BrokerStatus, ClusterStatus, JournalMemberStatus};

/// The controller gives no shards to a broker whose clock differs from its own by more than this (ms).
const MAX_CLOCK_DIFFERENCE_MS: u64 = 60_000;

/// The state in which a rollout has succeeded: all brokers have this version and revision, and the shards are balanced.
/// A broker with another version or revision is *outdated*.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// The release of Lockgate. `None` accepts any.
    pub version: Option<String>,
    /// The setting by which a broker reports which package and settings it runs. `None` accepts any.
    pub revision: Option<String>,
    /// Minimum number of brokers that accept shards.
    pub brokers: usize,
}

impl Target {
    /// The brokers that still have to be replaced, draining ones included.
    pub fn outdated<'a>(&'a self, status: &'a ClusterStatus) -> impl Iterator<Item = &'a BrokerStatus> {
        status.brokers.iter().filter(move |broker| !self.has_version(broker) || !self.has_revision(broker))
    }

    fn has_version(&self, broker: &BrokerStatus) -> bool {
        self.version.as_ref().is_none_or(|version| *version == broker.release)
    }

    fn has_revision(&self, broker: &BrokerStatus) -> bool {
        self.revision.is_none() || self.revision == broker.revision
    }

    /// The wanted version and revision, as a part of a sentence.
    fn describe(&self) -> String {
        let mut parts = Vec::new();
        if let Some(version) = &self.version {
            parts.push(format!("version {version}"));
        }
        if let Some(revision) = &self.revision {
            parts.push(format!("revision {revision}"));
        }
        parts.join(" with ")
    }

    /// Why the target is not reached, as a sentence; `None` if it is.
    pub fn missing(&self, status: &ClusterStatus) -> Option<String> {
        // An awaited journal member comes first. If it were listed as outdated instead, the user might replace its machine,
        // and lose the writes that it holds.
        awaited_members(status)
            .or_else(|| self.outdated_problem(status))
            .or_else(|| self.broker_count_problem(status))
            .or_else(|| balance_problem(status))
    }

    fn outdated_problem(&self, status: &ClusterStatus) -> Option<String> {
        let outdated_brokers: Vec<String> = self.outdated(status).map(describe_broker).collect();
        if outdated_brokers.is_empty() {
            return None;
        }

        let count = outdated_brokers.len();
        let total = status.brokers.len();
        let target = self.describe();
        Some(format!("{count} of {total} brokers do not run {target}: {}.", outdated_brokers.join(", ")))
    }

    fn broker_count_problem(&self, status: &ClusterStatus) -> Option<String> {
        let accepting_brokers = accepting_broker_count(status);
        let required_brokers = self.brokers;
        if accepting_brokers >= required_brokers {
            return None;
        }

        let mut reason = format!("{accepting_brokers} brokers accept shards, but {required_brokers} are required.");
        for broker in status.brokers.iter().filter(|broker| has_wrong_clock(broker)) {
            reason += &format!(" Broker {} has a wrong clock ({:+} s).", broker.id, broker.clock_ahead_ms / 1_000);
        }
        Some(reason)
    }

    /// Whether further brokers have to start.
    pub(super) fn lacks_brokers(&self, status: &ClusterStatus) -> bool {
        self.outdated(status).next().is_some() || accepting_broker_count(status) < self.brokers
    }

    /// Whether the target has a revision, and some broker reports it.
    pub(super) fn is_revision_running(&self, status: &ClusterStatus) -> bool {
        self.revision.is_some() && status.brokers.iter().any(|broker| broker.revision == self.revision)
    }
}

fn accepting_broker_count(status: &ClusterStatus) -> usize {
    status.brokers.iter().filter(|broker| !broker.draining && !has_wrong_clock(broker)).count()
}

fn has_wrong_clock(broker: &BrokerStatus) -> bool {
    broker.clock_ahead_ms.unsigned_abs() > MAX_CLOCK_DIFFERENCE_MS
}

/// The reason to report if a shard waits for journal members.
fn awaited_members(status: &ClusterStatus) -> Option<String> {
    let members: Vec<_> = status.shards.iter().flat_map(|shard| &shard.waits_for).collect();
    if let Some(member) = members.iter().find(|member| member.state == "running") {
        let advice = JournalMemberStatus::WAY_OUT;
        return Some(format!("a shard waits for the journal member at {}. {advice}", member.address));
    }

    let address = &members.first()?.address;
    Some(format!(
        "a shard waits for the journal member at {address}, whose disk may have the only copies of its newest records. Start \
         that machine instead of deleting it. `lockgate cluster status` shows all such members, and how to accept their loss."
    ))
}

fn describe_broker(broker: &BrokerStatus) -> String {
    format!("broker {} ({}, {})", broker.id, broker.release, broker.revision.as_deref().unwrap_or("no revision"))
}

/// Why the shards are not balanced, as a sentence; `None` if they are.
fn balance_problem(status: &ClusterStatus) -> Option<String> {
    if status.balanced {
        return None;
    }

    let unowned_shards: Vec<String> =
        status.shards.iter().filter(|shard| shard.owner.is_none()).map(|shard| shard.shard.to_string()).collect();
    if !unowned_shards.is_empty() {
        let shard_list = unowned_shards.join(",");
        return Some(format!("no broker serves shard {shard_list} now."));
    }

    if status.balancer.as_ref().is_some_and(|balancer| balancer.bucket_is_slow) {
        return Some("the bucket is slow, so no shard moves for balance.".to_owned());
    }
    Some("a broker sends no heartbeats, or shard moves are pending.".to_owned())
}
