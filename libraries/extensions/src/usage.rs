//! The usage of a cluster by principal and namespace, and the request to delete unused groups and transactional ids.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// A request in [`USAGE_TAG`](super::USAGE_TAG).
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct UsageQuery {}

/// The usage on one broker, or on all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    pub limits: Vec<LimitUsage>,
    pub namespaces: Vec<NamespaceUsage>,
    pub principals: Vec<PrincipalUsage>,
    /// Brokers whose part is missing, each with the reason.
    pub missing_brokers: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LimitUsage {
    pub name: String,
    /// `None` for a limit of the cluster or of a namespace.
    pub broker: Option<i32>,
    pub used: u64,
    pub max: Option<u64>,
    /// The principals that use the most of this limit, each with the amount that it uses.
    pub holders: Vec<(String, u64)>,
}

/// The usage of one namespace. Produced and fetched bytes are counted since the start of each broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NamespaceUsage {
    pub prefix: String,
    pub stored_bytes: u64,
    pub produced_bytes: u64,
    pub fetched_bytes: u64,
    /// Partitions, groups, transactional ids and ACLs, in the whole cluster.
    pub limits: Vec<LimitUsage>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PrincipalUsage {
    pub principal: String,
    pub produced_bytes: u64,
    pub fetched_bytes: u64,
}

impl LimitUsage {
    /// `3 of 10`, or `3` without a limit.
    pub fn text(&self) -> String {
        match self.max {
            Some(max) => format!("{} of {max}", self.used),
            None => self.used.to_string(),
        }
    }
}

/// A request in [`FREE_TAG`](super::FREE_TAG): deletes groups without members and transactional ids without an open
/// transaction. One request deletes a limited number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FreeRequest {
    /// If set, only groups and transactional ids that count against this principal are deleted.
    pub holder: Option<String>,
    pub prefix: String,
    pub idle_ms: i64,
    /// Whether the configs of groups that do not exist are deleted, too.
    pub group_configs: bool,
    /// Whether groups with committed offsets are kept.
    #[serde(default = "lockgate_common::previous_release::omitted_field")]
    pub keep_offsets: bool,
    pub dry_run: bool,
}

/// The response to a [`FreeRequest`]: how many resources of each kind were deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Freed {
    pub groups: u64,
    /// The ids of these groups.
    /// The list may be incomplete: each broker sends a limited number.
    pub group_names: BTreeSet<String>,
    pub transactional_ids: u64,
    pub group_configs: u64,
    /// The number of matching resources that the caller may not delete.
    pub denied: u64,
    /// Why the numbers are incomplete.
    pub errors: Vec<String>,
}

impl Freed {
    pub fn total(&self) -> u64 {
        self.groups + self.transactional_ids + self.group_configs
    }

    pub fn add(&mut self, other: Self) {
        self.groups += other.groups;
        self.group_names.extend(other.group_names);
        self.transactional_ids += other.transactional_ids;
        self.group_configs += other.group_configs;
        self.denied += other.denied;
        self.errors.extend(other.errors);
    }
}
