//! The SSH options that a user can pass directly. All others come from `~/.ssh/config`.

use std::path::PathBuf;
use std::time::Duration;

use lockgate_common::Secret;

use crate::address::SshAddress;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SshSettings {
    /// The user for addresses that name none.
    pub user: Option<String>,
    pub private_key_file: Option<PathBuf>,
    /// The text of a private key, instead of a file.
    pub private_key: Option<Secret>,
    /// The passphrase of the private key, if it is encrypted.
    pub passphrase: Option<Secret>,
    /// The jump hosts, the nearest first. With `None`, those of `~/.ssh/config` are used.
    pub jump_hosts: Option<Vec<SshAddress>>,
    pub host_key: HostKeyPolicy,
    /// A file that replaces the `known_hosts` files of `~/.ssh/config`.
    pub known_hosts_file: Option<PathBuf>,
    /// A file that replaces `~/.ssh/config` and the machine's config, as with `ssh -F`.
    pub config_file: Option<PathBuf>,
    /// The limit for the TCP connection, and again for the handshake and the login.
    pub connect_timeout: Option<Duration>,
}

/// Which key a host may have. Jump hosts are always checked with `known_hosts`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum HostKeyPolicy {
    /// One that `known_hosts` lists.
    #[default]
    KnownHosts,
    /// One that `known_hosts` lists, or this one, as in a public key file.
    KnownHostsOr(String),
    /// This one, as in a public key file: `ssh-ed25519 AAAA…`.
    Exactly(String),
    /// Any key. The caller stores [`SshSession::host_key`](crate::SshSession::host_key), and requires it from then on.
    First,
}
