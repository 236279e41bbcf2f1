//! The results that users see: the plan of an operation, and the status of the hosts.

use std::collections::BTreeMap;

use serde::Serialize;

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct FleetPlan {
    pub hosts: BTreeMap<String, HostPlan>,
    /// Addresses of brokers of the cluster that the definition does not name. They are reported and never touched.
    pub unlisted_brokers: Vec<String>,
    /// Possible problems and skipped checks. Each is one sentence that begins with the host's name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct HostPlan {
    pub state: HostState,
    pub changes: Vec<Change>,
    pub restart: bool,
}

/// One difference between a host and the definition.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Change {
    /// The program or package. `from` is `None` on a new host.
    Version { from: Option<String>, to: String },
    /// A setting of the broker. Values are TOML.
    Setting { name: String, from: Option<String>, to: Option<String> },
    /// A file whose content is not shown, such as `/etc/lockgate/environment`.
    File { path: String },
    /// The service is stopped or disabled, and gets started and enabled.
    Start,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum HostState {
    /// The host has no broker yet.
    New,
    Stopped,
    Running,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct HostStatus {
    pub state: HostState,
    pub version: Option<String>,
    /// Whether the broker answers that it is ready; otherwise its reason.
    pub ready: Result<(), String>,
    /// The broker's id in the cluster.
    pub broker: Option<i32>,
    pub shards: Vec<u32>,
    pub is_controller: bool,
    /// Why the host cannot be reached.
    pub problem: Option<String>,
}

impl FleetPlan {
    pub fn is_empty(&self) -> bool {
        self.hosts.values().all(|host| host.changes.is_empty() && !host.restart)
    }
}
