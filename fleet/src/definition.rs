//! The desired state of a fleet: the file `fleet.toml`, or the attributes of the Terraform resource `lockgate_fleet`.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lockgate_ssh::SshAddress;
use serde::{Deserialize, Serialize};

use crate::error::FleetError;
use crate::schedule::BackupDefinition;
use crate::validation;

/// Data folder that the service may always write to.
pub(crate) const DEFAULT_DATA: &str = "/var/lib/lockgate";
pub(crate) const DEFAULT_PORT: u16 = 9093;
pub(crate) const DEFAULT_PEER_PORT: u16 = 9094;
pub(crate) const DEFAULT_HTTP_PORT: u16 = 9644;
const DEFAULT_READY_SECONDS: u64 = 300;

/// The brokers of one cluster, or several single brokers, and what they have in common.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct FleetDefinition {
    /// URL of the cluster. Without it, each host is a single broker.
    pub cluster: Option<String>,
    /// Release that the hosts have to run. An operation with another one is refused.
    pub version: Option<String>,
    /// A `.deb` or `.rpm` to install. Without it, the program `lockgate` itself is uploaded.
    pub package: Option<PathBuf>,
    /// Port for clients; 9093 by default.
    pub port: Option<u16>,
    /// Port for the other brokers of the cluster; 9094 by default.
    pub peer_port: Option<u16>,
    /// Port for metrics and health checks; 9644 by default.
    pub http_port: Option<u16>,
    /// Data folder, which in a cluster has only the journal; `/var/lib/lockgate` by default.
    pub data: Option<PathBuf>,
    /// File with environment variables of the brokers, such as credentials for the bucket, one `NAME=value` a line.
    pub environment_file: Option<PathBuf>,
    /// File with the token that other machines need to read metrics. Without it, they are available on the host only.
    pub metrics_token_file: Option<PathBuf>,
    /// Local files for `/etc/lockgate/files`, by their names there, such as certificates and passwords that `config` names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, PathBuf>,
    /// Time in which a started broker has to become ready; 300 by default.
    pub ready_seconds: Option<u64>,
    pub backup: Option<BackupDefinition>,
    pub ssh: SshDefinition,
    /// More settings of the brokers, as in `docs/configuration.md`.
    pub config: toml::Table,
    /// By name.
    pub hosts: BTreeMap<String, HostDefinition>,
    #[serde(skip)]
    pub history: FleetHistory,
}

/// What Terraform knows from its state about earlier runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FleetHistory {
    /// Only the hosts tell.
    #[default]
    Unknown,
    /// The fleet is being created. Whatever ran on its hosts has been destroyed.
    New,
    /// The fleet has run, though perhaps on other machines.
    Existing,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HostDefinition {
    /// What SSH connects to: `host`, `user@host:port`, or a name of `~/.ssh/config`. The host's name by default.
    pub address: Option<String>,
    /// Host name or address at which clients and other brokers reach this host. The host of `address` by default.
    pub advertised: Option<String>,
    /// Partition leaders are spread over the zones.
    pub zone: Option<String>,
    /// The host's public key, as in a public key file. Without it, `known_hosts` has to list the host.
    pub host_key: Option<String>,
    /// Local file with the broker's Kerberos keys. With it, the broker accepts GSSAPI.
    pub keytab_file: Option<PathBuf>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SshDefinition {
    pub user: Option<String>,
    pub private_key_file: Option<PathBuf>,
    /// Hosts on the way, the nearest first. Those of `~/.ssh/config` by default.
    pub jump_hosts: Option<Vec<String>>,
    pub known_hosts_file: Option<PathBuf>,
    pub new_hosts: NewHosts,
}

/// What to do with a host whose key is not known yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NewHosts {
    #[default]
    Refuse,
    /// Accept the first key. The caller stores [`Fleet::host_keys`](crate::Fleet::host_keys) as `host_key` of the hosts. Only Terraform
    /// has a place for them; in `fleet.toml` this is refused.
    Pin,
}

impl FleetDefinition {
    /// Reads `fleet.toml`. Relative paths in it start at its folder, and `~` is the home folder.
    pub fn load(file: &Path) -> Result<Self, FleetError> {
        let refuse = |problem: String| FleetError::Definition(vec![format!("{}{problem}", file.display())]);
        let text = lockgate_common::text::read(file).map_err(|error| refuse(format!(" cannot be read: {error}")))?;
        let mut definition: Self = toml::from_str(&text).map_err(|error| {
            let line = error.span().map_or(1, |span| line_number(&text, span.start));
            refuse(format!(" line {line}: {}", error.message().replace('\n', ", ")))
        })?;

        if definition.ssh.new_hosts == NewHosts::Pin {
            let reason = ": ssh.new_hosts: \"pin\" works in Terraform only, which stores the keys. Here, add them to known_hosts, or as \
                          host_key of the hosts";
            return Err(refuse(reason.to_owned()));
        }

        let folder = file.parent().unwrap_or(Path::new(""));
        if let Some(backup) = &mut definition.backup {
            if !definition.hosts.contains_key(&backup.host) {
                return Err(refuse(format!(": backup.host: {:?} is not a name in hosts", backup.host)));
            }
            let Some(path) = &mut backup.environment_file else {
                return Err(refuse(
                    ": backup.environment_file is missing; the copy needs its own credentials".to_owned(),
                ));
            };
            *path = folder.join(with_home(path));
        }

        definition.resolve_paths(folder);
        Ok(definition)
    }

    /// Makes the paths of local files start at `folder`, or at the home folder if they begin with `~`.
    fn resolve_paths(&mut self, folder: &Path) {
        let mut paths = vec![
            self.package.as_mut(),
            self.environment_file.as_mut(),
            self.metrics_token_file.as_mut(),
            self.ssh.private_key_file.as_mut(),
            self.ssh.known_hosts_file.as_mut(),
        ];
        paths.extend(self.hosts.values_mut().map(|host| host.keytab_file.as_mut()));

        for path in paths.into_iter().flatten().chain(self.files.values_mut()) {
            *path = folder.join(with_home(path));
        }
    }

    /// Reports all problems that can be found without connecting to a host: in names, addresses, ports and broker settings.
    pub fn validate(&self) -> Result<(), FleetError> {
        let problems = validation::find_problems(self);
        if problems.is_empty() { Ok(()) } else { Err(FleetError::Definition(problems)) }
    }

    pub(crate) fn port(&self) -> u16 {
        self.port.unwrap_or(DEFAULT_PORT)
    }

    pub(crate) fn peer_port(&self) -> u16 {
        self.peer_port.unwrap_or(DEFAULT_PEER_PORT)
    }

    pub(crate) fn http_port(&self) -> u16 {
        self.http_port.unwrap_or(DEFAULT_HTTP_PORT)
    }

    pub(crate) fn data(&self) -> &Path {
        self.data.as_deref().unwrap_or(Path::new(DEFAULT_DATA))
    }

    pub(crate) fn ready_timeout(&self) -> Duration {
        Duration::from_secs(self.ready_seconds.unwrap_or(DEFAULT_READY_SECONDS))
    }

    /// URL with which commands on a host reach its broker's cluster.
    pub(crate) fn cluster_url(&self) -> String {
        self.cluster.clone().unwrap_or_else(|| format!("file://{}", self.data().display()))
    }
}

impl HostDefinition {
    pub(crate) fn ssh_address(&self, name: &str) -> Result<SshAddress, String> {
        self.address.as_deref().unwrap_or(name).parse()
    }

    /// The name or IP address at which clients and other brokers reach this broker. It defaults to the host of the SSH
    /// address, and is empty if that address is invalid, which validation reports.
    pub(crate) fn advertised_host(&self, name: &str) -> String {
        match &self.advertised {
            Some(advertised) => advertised.clone(),
            None => self.ssh_address(name).map(|address| address.host).unwrap_or_default(),
        }
    }
}

/// The number of the line that has the byte at `position`, counted from 1.
fn line_number(text: &str, position: usize) -> usize {
    let before = &text[..position.min(text.len())];
    before.matches('\n').count() + 1
}

/// Puts brackets around an IPv6 address.
pub(crate) fn with_port(host: &str, port: u16) -> String {
    if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Splits `host:port`, and removes the brackets around an IPv6 address.
pub(crate) fn split_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']), port.parse().ok()?))
}

/// Expands a leading `~` to the home folder.
pub(crate) fn with_home(path: &Path) -> PathBuf {
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &str) -> Result<FleetDefinition, String> {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("fleet.toml");
        std::fs::write(&file, text).expect("a file");
        let shorten = |text: String| text.replace(&format!("{}/", folder.path().display()), "");
        let mut definition = FleetDefinition::load(&file).map_err(|error| shorten(error.to_string()))?;
        for path in [&mut definition.package, &mut definition.environment_file].into_iter().flatten() {
            *path = shorten(path.display().to_string()).into();
        }
        Ok(definition)
    }

    #[test]
    fn load_resolves_paths_from_the_folder_of_the_file() {
        let text = "package = \"lockgate.deb\"\nenvironment_file = \"/etc/credentials\"\nssh.private_key_file = \"~/key\"\nhosts.a = {}";
        let definition = load(text).expect("a definition");
        assert_eq!(definition.package.as_deref(), Some(Path::new("lockgate.deb")));
        assert_eq!(definition.environment_file.as_deref(), Some(Path::new("/etc/credentials")));
        let home = std::env::home_dir().expect("a home folder");
        assert_eq!(definition.ssh.private_key_file, Some(home.join("key")));
    }

    #[test]
    fn load_with_wrong_text_names_file_and_line() {
        let error = load("port = 1\nhost.a = {}").expect_err("an unknown key");
        assert!(error.starts_with("fleet.toml line 2: unknown field `host`"), "{error}");
        let error = load("ssh.new_hosts = \"pin\"").expect_err("only in Terraform");
        assert!(error.starts_with("fleet.toml: ssh.new_hosts") && error.contains("known_hosts"), "{error}");
        for (host, expected) in [("b", "is not a name in hosts"), ("a", "environment_file is missing")] {
            let error =
                load(&format!("hosts.a = {{}}\nbackup = {{ url = 's3://b/c', host = '{host}' }}")).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
        let error = FleetDefinition::load(Path::new("/nowhere/fleet.toml")).expect_err("no file").to_string();
        assert!(error.starts_with("/nowhere/fleet.toml cannot be read"), "{error}");
    }
}
