//! [`Host`]: the steps that an operation performs on one host. It is a trait so that tests can simulate many hosts.

use std::any::Any;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;

use crate::archive::ArchiveAction;
use crate::cluster::ClusterStatus;
use crate::files::HostFile;
use crate::inspection::{Inspection, Mark};
use crate::payload::Payload;

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum HostError {
    /// There is no connection.
    #[error("{message}")]
    Unreachable {
        message: String,
        /// Whether the error may be temporary, as for a machine that is still booting.
        is_transient: bool,
    },
    #[error("{0}")]
    Failed(String),
}

pub(crate) type HostResult<T = ()> = Result<T, HostError>;

/// Keeps other runs away from a host until it is dropped, or until the connection is lost.
pub(crate) type HostLock = Box<dyn Any + Send + Sync>;

pub(crate) struct UploadProgress {
    pub sent_bytes: u64,
    pub total_bytes: u64,
}

pub(crate) struct ReportFile {
    pub name: String,
    pub content: Vec<u8>,
}

pub(crate) type ProgressCallback<'a> = &'a (dyn Fn(UploadProgress) + Send + Sync);

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Readiness {
    Ready,
    /// The broker is not ready yet, for this reason.
    Waiting(String),
    /// The broker has ended, and is not started again.
    Failed(String),
}

pub(crate) enum Balance {
    Reached,
    /// The shards are not balanced yet, for this reason.
    Pending(String),
}

/// The inputs for checking a new configuration on a host, before anything changes there.
pub(crate) struct ConfigCheck<'a> {
    /// The program or package that checks it. `None` means the installed program.
    pub payload: Option<&'a Payload>,
    /// Files as they will be. Without any, the host's present files are checked.
    pub files: &'a [HostFile],
    /// Whether the user has asked for an empty cluster.
    pub may_start_empty: bool,
}

#[derive(Debug, Default)]
pub(crate) struct CheckReport {
    pub problems: Vec<String>,
    pub warnings: Vec<String>,
}

/// The port of another host, to which a connection is tried.
pub(crate) struct ProbeTarget {
    /// The name of the host in the fleet.
    pub name: String,
    pub host: String,
    pub port: u16,
    pub sends_greeting: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ProbeResult {
    Connected {
        greeting: String,
    },
    /// The connection was refused, by a machine on which nothing listens or by a firewall.
    Refused,
    Failed(String),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LogLine {
    pub host_unix_micros: u64,
    pub text: String,
    /// The line's position in systemd's journal, from which a later read can continue.
    pub cursor: String,
}

#[async_trait]
pub(crate) trait Host: Send + Sync {
    async fn connect(&self) -> HostResult;

    async fn inspect(&self) -> HostResult<Inspection>;

    /// Locks the host for this run. If another run has the lock, the error names its holder.
    async fn lock(&self, holder: &str) -> HostResult<HostLock>;

    /// Whether the host's name is only an alias in the SSH config, which this machine cannot resolve otherwise.
    async fn is_ssh_alias(&self) -> bool;

    /// Resolves names on the host. The host skips its own name, which resolves there even if no other machine knows it.
    async fn resolve(&self, names: &[&str]) -> HostResult<BTreeMap<String, Vec<IpAddr>>>;

    /// Starts a temporary listener that sends the greeting. `false` if the host cannot do that.
    async fn try_listen(&self, bind: &str, greeting: &str) -> HostResult<bool>;

    async fn stop_listening(&self) -> HostResult;

    /// Connects to the targets from the host. Returns the results by target name, or an empty map if the host lacks bash.
    async fn probe(&self, targets: &[ProbeTarget]) -> HostResult<BTreeMap<String, ProbeResult>>;

    /// Copies the program or package to the host, without installing it.
    async fn upload(&self, payload: &Payload, on_progress: ProgressCallback<'_>) -> HostResult;

    /// Runs `lockgate` on the host to check the new configuration and the access to the bucket.
    async fn check(&self, check: ConfigCheck<'_>) -> HostResult<CheckReport>;

    /// Installs the uploaded payload. Only a bare program needs `service_files`. A running broker is not restarted.
    async fn install(&self, payload: &Payload, service_files: &[HostFile]) -> HostResult;

    async fn write_files(&self, files: &[HostFile]) -> HostResult;

    /// Enables the service and starts it, without waiting for it.
    async fn start(&self) -> HostResult;

    /// Restarts the service, and returns when the new process has started.
    async fn restart(&self) -> HostResult;

    /// Stops and disables the service, and removes the scheduled copy.
    async fn stop(&self) -> HostResult;

    /// Removes the credentials, keys and tokens of a stopped broker.
    async fn remove_secrets(&self) -> HostResult;

    /// Backs up or restores a single broker with the archive at `path`. Returns messages for the user.
    async fn archive(&self, action: ArchiveAction, path: &str, ready_timeout: Duration) -> HostResult<String>;

    /// Returns at once if the broker is ready or has failed, otherwise after `at_most`.
    async fn readiness(&self, at_most: Duration) -> HostResult<Readiness>;

    async fn cluster_status(&self) -> HostResult<ClusterStatus>;

    /// Moves the shards of a broker to the others.
    async fn drain(&self, broker: i32, at_most: Duration) -> HostResult;

    /// Lets a drained broker take shards again.
    async fn resume(&self, broker: i32) -> HostResult;

    /// Waits up to `at_most` until the shards are balanced over at least this many brokers.
    async fn balanced(&self, brokers: usize, at_most: Duration) -> HostResult<Balance>;

    async fn set_mark(&self, mark: Mark, is_set: bool) -> HostResult;

    /// The last lines of the broker's log, or those after a cursor.
    async fn log(&self, lines: u32, after: Option<&str>) -> HostResult<Vec<LogLine>>;

    /// Facts about the machine for a support bundle.
    async fn report(&self) -> HostResult<Vec<ReportFile>>;

    /// The host's public key, if there was a connection.
    fn host_key(&self) -> Option<String>;
}
