//! Generates the files of a host, with the same bytes that the Ansible role `broker` writes for the same settings.
//!
//! The main one is `lockgate.toml`. It starts with the settings that follow from the fleet's definition, including a
//! listener named `clients`. The user's own settings, in the definition's `config`, then replace or extend those.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::Ipv6Addr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lockgate_ssh::Secret;
use toml::{Table, Value};
use toml_writer::{ToTomlKey, ToTomlValue, TomlStringBuilder};

use crate::creation::Creation;
use crate::definition::{DEFAULT_DATA, FleetDefinition, split_port, with_port};
use crate::payload::sha256;
use crate::schedule;

pub(crate) const CONFIG: &str = "/etc/lockgate/lockgate.toml";
pub(crate) const ENVIRONMENT: &str = "/etc/lockgate/environment";
pub(crate) const METRICS_TOKEN: &str = "/etc/lockgate/secrets/metrics.token";
/// The path of the keytab. The broker reads it for each login, so a new one needs no restart.
pub(crate) const KEYTAB: &str = "/etc/lockgate/secrets/broker.keytab";
/// The folder for the `files` of the definition, such as certificates and passwords. Changes in it need no restart,
/// because the broker reloads such files.
pub(crate) const FILES_FOLDER: &str = "/etc/lockgate/files/";
pub(crate) const DATA_DROP_IN: &str = "/etc/systemd/system/lockgate.service.d/data.conf";
/// A marker that is written when a file that the broker had read is removed. Its modification time stands in for that
/// of the removed file, and shows that the broker needs a restart.
pub(crate) const REMOVAL_MARKER: &str = "/run/lockgate-removed";
pub(crate) const READ_AT_START: [&str; 4] = [CONFIG, ENVIRONMENT, DATA_DROP_IN, REMOVAL_MARKER];

const HEADER: &str = "# Written by `lockgate fleet` or Ansible. The next run replaces changes that are made here.
# docs/configuration.md in the sources describes all settings.
";
const CLIENTS_LISTENER: &str = "clients";
/// Mechanisms that stay enabled beside GSSAPI and OAUTHBEARER, since administrators log in with passwords.
const PASSWORD_MECHANISMS: [&str; 3] = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"];

#[derive(Clone, Copy)]
pub(crate) struct EmbeddedFile {
    pub path: &'static str,
    pub text: &'static str,
}

/// Packages contain them; with an uploaded program they are written separately.
pub(crate) const SERVICE_FILES: [EmbeddedFile; 3] = [
    EmbeddedFile {
        path: "/usr/lib/systemd/system/lockgate.service",
        text: include_str!("../../../packaging/lockgate.service"),
    },
    EmbeddedFile { path: "/usr/lib/sysusers.d/lockgate.conf", text: include_str!("../../../packaging/sysusers.conf") },
    EmbeddedFile { path: "/usr/lib/tmpfiles.d/lockgate.conf", text: include_str!("../../../packaging/tmpfiles.conf") },
];
/// The config of `needrestart`, which only hosts with Debian or Ubuntu get.
pub(crate) const NEEDRESTART: EmbeddedFile = EmbeddedFile {
    path: "/etc/needrestart/conf.d/lockgate.conf",
    text: include_str!("../../../packaging/deb/needrestart.conf"),
};

/// The desired state of a file on a host. Its content may be secret.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct HostFile {
    pub path: Cow<'static, str>,
    /// Mode, owner and group as `stat` prints them: `644 root root`.
    pub permissions: &'static str,
    /// The content, or `None` if the file must not exist. It is in base64 for [`KEYTAB`] and in [`FILES_FOLDER`], which
    /// need not be text.
    pub content: Option<Secret>,
}

impl HostFile {
    pub(crate) fn public(path: &'static str, content: &str) -> Self {
        Self { path: path.into(), permissions: "644 root root", content: Some(content.into()) }
    }

    pub(crate) fn secret(path: impl Into<Cow<'static, str>>, content: Option<Secret>) -> Self {
        Self { path: path.into(), permissions: "640 root lockgate", content }
    }

    pub(crate) fn absent(path: impl Into<Cow<'static, str>>) -> Self {
        Self::secret(path, None)
    }

    pub(crate) fn environment(path: &'static str, variables: &BTreeMap<String, Secret>) -> Self {
        Self { path: path.into(), permissions: "600 root root", content: environment_text(variables) }
    }

    /// The decoded content.
    fn bytes(&self) -> Option<Vec<u8>> {
        let content = self.content.as_ref()?.expose();
        let is_base64 = self.path == KEYTAB || self.path.starts_with(FILES_FOLDER);
        if is_base64 {
            Some(STANDARD.decode(content).expect("checked when the fleet is opened"))
        } else {
            Some(content.into())
        }
    }

    pub(crate) fn sha256(&self) -> Option<String> {
        self.bytes().map(|content| sha256(&content))
    }

    /// The input line for the shell function `write_files` on the host: `PATH MODE GROUP BASE64` writes this file, and
    /// `PATH - - -` removes it.
    pub(crate) fn line(&self) -> String {
        let mut permissions = self.permissions.split(' ');
        let mode = permissions.next().unwrap_or_default();
        let _owner = permissions.next();
        let group = permissions.next().unwrap_or_default();

        match self.bytes() {
            Some(content) => file_line(&self.path, mode, group, &content),
            None => format!("{} - - -\n", self.path),
        }
    }

    /// Like [`Self::line`], but writes a copy to `folder` that only root may read. `None` if the file must not exist.
    pub(crate) fn line_in(&self, folder: &str) -> Option<String> {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        let subfolder = if self.path.starts_with(FILES_FOLDER) { "files/" } else { "" };
        Some(file_line(&format!("{folder}/{subfolder}{name}"), "600", "root", &self.bytes()?))
    }
}

fn file_line(path: &str, mode: &str, group: &str, content: &[u8]) -> String {
    format!("{path} {mode} {group} {}\n", STANDARD.encode(content))
}

/// All configuration of one host.
#[derive(Clone, Debug)]
pub(crate) struct HostFiles {
    pub config: Table,
    /// [`CONFIG`] is the first one.
    pub files: Vec<HostFile>,
    /// Name or address at which clients reach the broker.
    pub advertised: String,
    /// Whether `advertised` is the host of the SSH address, because the definition names no other.
    pub advertises_ssh_host: bool,
    pub creation: Creation,
}

/// The secrets in the files of the hosts.
#[derive(Clone, Debug, Default)]
pub(crate) struct CommonFiles {
    pub environment: BTreeMap<String, Secret>,
    pub backup_environment: BTreeMap<String, Secret>,
    pub metrics_token: Option<Secret>,
    /// The keytabs in valid base64, by host.
    pub keytabs: BTreeMap<String, Secret>,
    /// The other files in valid base64, by name.
    pub files: BTreeMap<String, Secret>,
}

/// The secrets of a host that add settings to its config.
#[derive(Clone, Copy)]
struct HostSecrets {
    has_metrics_token: bool,
    has_keytab: bool,
}

impl HostFiles {
    pub(crate) fn new(definition: &FleetDefinition, name: &str, common: &CommonFiles) -> Self {
        let keytab = common.keytabs.get(name).cloned();
        let secrets = HostSecrets { has_metrics_token: common.metrics_token.is_some(), has_keytab: keytab.is_some() };
        let text = config_text(definition, name, secrets);
        let config = text.parse().expect("a configuration written as TOML");

        let mut files = vec![
            HostFile::public(CONFIG, &text),
            HostFile::environment(ENVIRONMENT, &common.environment),
            HostFile::secret(METRICS_TOKEN, common.metrics_token.clone()),
        ];
        if definition.data() != DEFAULT_DATA {
            // systemd lets the service write to the default data folder. Another one needs a drop-in that allows it.
            let content = format!("[Service]\nReadWritePaths={}\n", definition.data().display());
            files.push(HostFile::public(DATA_DROP_IN, &content));
        }
        files.extend(schedule::files(definition, name, &common.backup_environment));

        // If `config` names the keytab but the fleet has none, the operator has installed it: do not remove it.
        let is_external_keytab = keytab.is_none() && setting(&definition.config, "kerberos", "keytab") == Some(KEYTAB);
        if !is_external_keytab {
            files.push(HostFile::secret(KEYTAB, keytab));
        }
        for (file_name, content) in &common.files {
            files.push(HostFile::secret(format!("{FILES_FOLDER}{file_name}"), Some(content.clone())));
        }

        let host = &definition.hosts[name];
        Self {
            config,
            files,
            advertised: host.advertised_host(name),
            advertises_ssh_host: host.advertised.is_none(),
            creation: Creation::of(definition),
        }
    }
}

/// Whether a fleet or the Ansible role has written this config.
pub(crate) fn is_generated(config: &str) -> bool {
    config.lines().next() == HEADER.lines().next()
}

/// The environment file, as systemd reads it, or `None` without variables. Names are sorted as Ansible sorts them.
fn environment_text(variables: &BTreeMap<String, Secret>) -> Option<Secret> {
    if variables.is_empty() {
        return None;
    }
    let mut variables: Vec<_> = variables.iter().collect();
    variables.sort_by_key(|(name, _)| name.to_lowercase());

    let mut text = String::new();
    for (name, value) in variables {
        let escaped = value.expose().replace('\\', "\\\\").replace('"', "\\\"");
        text.push_str(&format!("{name}=\"{escaped}\"\n"));
    }
    Some(text.into())
}

/// Settings by their dotted names, in the order in which they are written.
type Settings = Vec<(String, Value)>;

/// Writes `lockgate.toml` for a host. The definition's `config` replaces the settings that the fleet would choose.
fn config_text(definition: &FleetDefinition, host_name: &str, secrets: HostSecrets) -> String {
    let mut settings = fleet_settings(definition, host_name, secrets);
    let mut user_listeners: &[Value] = &[];
    for (name, value) in flatten(&definition.config) {
        match value {
            Value::Array(listeners) if name == "listeners" => user_listeners = listeners.as_slice(),
            value => replace(&mut settings, name, value.clone()),
        }
    }
    let clients = clients_listener(definition, host_name, secrets.has_keytab);
    let listeners = merge_listeners(clients, user_listeners);

    let mut text = HEADER.to_owned();
    append_settings(&mut text, &settings);
    for listener in &listeners {
        text.push_str("\n[[listeners]]\n");
        append_settings(&mut text, listener);
    }
    text
}

fn append_settings(text: &mut String, settings: &Settings) {
    for (name, value) in settings {
        text.push_str(&format!("{name} = {}\n", value_text(value)));
    }
}

/// Returns all listeners, with `clients` last. A user's listener of that name overrides or extends its settings.
fn merge_listeners(mut clients: Settings, user_listeners: &[Value]) -> Vec<Settings> {
    let mut listeners = Vec::new();
    for listener in user_listeners.iter().filter_map(Value::as_table) {
        if is_clients(listener) {
            for (name, value) in listener_settings(listener) {
                replace(&mut clients, name, value);
            }
        } else {
            listeners.push(listener_settings(listener));
        }
    }
    listeners.push(clients);
    listeners
}

fn listener_settings(listener: &Table) -> Settings {
    listener.iter().map(|(key, value)| (key.to_toml_key(), value.clone())).collect()
}

/// The address that binds all interfaces, in the IP version of the advertised host.
fn all_addresses(advertised: &str) -> &'static str {
    if advertised.parse::<Ipv6Addr>().is_ok() { "::" } else { "0.0.0.0" }
}

/// The settings that follow from the definition, apart from listeners and `config`.
fn fleet_settings(definition: &FleetDefinition, host_name: &str, secrets: HostSecrets) -> Settings {
    let host = &definition.hosts[host_name];
    let advertised = host.advertised_host(host_name);
    let all_addresses = all_addresses(&advertised);
    let mut settings = Vec::new();
    let mut set = |name: &str, value: Value| settings.push((name.to_owned(), value));

    if definition.cluster.is_none() || definition.data() != DEFAULT_DATA {
        set("data", definition.data().to_string_lossy().into_owned().into());
    }
    if secrets.has_metrics_token {
        set("http.bind", with_port(all_addresses, definition.http_port()).into());
        set("http.tls", true.into());
        set("http.token_file", METRICS_TOKEN.into());
    } else {
        set("http.bind", format!("127.0.0.1:{}", definition.http_port()).into());
    }

    if let Some(url) = &definition.cluster {
        set("cluster.url", url.as_str().into());
        set("cluster.bind", with_port(all_addresses, definition.peer_port()).into());
        set("cluster.advertised", with_port(&advertised, definition.peer_port()).into());
        set("cluster.zone", host.zone.clone().unwrap_or_default().into());
    }
    if let Some(backup) = &definition.backup {
        for (name, value) in backup.broker_settings(&definition.config) {
            set(name, value);
        }
    }
    if secrets.has_keytab {
        set("kerberos.keytab", KEYTAB.into());
    }
    settings
}

fn clients_listener(definition: &FleetDefinition, host_name: &str, has_keytab: bool) -> Settings {
    let advertised = definition.hosts[host_name].advertised_host(host_name);
    let all_addresses = all_addresses(&advertised);
    let mut clients = vec![
        ("name".to_owned(), CLIENTS_LISTENER.into()),
        ("bind".to_owned(), with_port(all_addresses, definition.port()).into()),
        ("advertised".to_owned(), with_port(&advertised, definition.port()).into()),
        ("protocol".to_owned(), "SASL_SSL".into()),
    ];

    let enables_oauth = enables_oauth_for_clients(&definition.config);
    if has_keytab || enables_oauth {
        let mut mechanisms = PASSWORD_MECHANISMS.to_vec();
        if has_keytab {
            mechanisms.push("GSSAPI");
        }
        if enables_oauth {
            mechanisms.push("OAUTHBEARER");
        }
        clients.push(("mechanisms".to_owned(), mechanisms.into()));
    }
    clients
}

/// Token issuers enable OAUTHBEARER on the listener `clients`, unless the user's config mentions that mechanism: the
/// issuers may then be meant only for another listener, or for the schema registry.
fn enables_oauth_for_clients(user_config: &Table) -> bool {
    if !user_config.contains_key("issuers") {
        return false;
    }
    let mentions_mechanism = user_config.to_string().contains("OAUTHBEARER");
    !mentions_mechanism
}

/// Explains why the settings of a definition cannot be written together, such as a section that is also a number.
pub(crate) fn conflict(definition: &FleetDefinition) -> Option<String> {
    // All hosts get the same setting names, so one host is enough.
    let host_name = definition.hosts.keys().next()?;
    // Assume both secrets, so that the settings which they add are checked for conflicts too.
    let secrets = HostSecrets { has_metrics_token: true, has_keytab: true };
    match config_text(definition, host_name, secrets).parse::<Table>() {
        Ok(_) => None,
        Err(error) => Some(error.message().replace('\n', ", ")),
    }
}

pub(crate) fn is_clients(listener: &Table) -> bool {
    listener.get("name").and_then(Value::as_str) == Some(CLIENTS_LISTENER)
}

/// The host that the listener `clients` advertises.
pub(crate) fn advertised_host(config: &Table) -> Option<&str> {
    let mut listeners = config.get("listeners")?.as_array()?.iter().filter_map(Value::as_table);
    let advertised = listeners.find(|listener| is_clients(listener))?.get("advertised")?.as_str()?;
    split_port(advertised).map(|(host, _)| host)
}

pub(crate) fn setting<'a>(config: &'a Table, section: &str, name: &str) -> Option<&'a str> {
    config.get(section)?.get(name)?.as_str()
}

/// Replaces the value of a setting in place, or appends the setting if it is new.
fn replace(settings: &mut Settings, name: String, value: Value) {
    match settings.iter_mut().find(|(existing_name, _)| *existing_name == name) {
        Some((_, existing_value)) => *existing_value = value,
        None => settings.push((name, value)),
    }
}

/// Flattens nested sections into settings with dotted names, such as `cluster.url`.
pub(crate) fn flatten(table: &Table) -> BTreeMap<String, &Value> {
    let mut settings = BTreeMap::new();
    let mut sections = vec![(String::new(), table)];
    while let Some((prefix, table)) = sections.pop() {
        for (key, value) in table {
            let name = format!("{prefix}{}", key.to_toml_key());
            match value {
                Value::Table(section) => sections.push((format!("{name}."), section)),
                value => {
                    settings.insert(name, value);
                }
            }
        }
    }
    settings
}

/// Writes a value as TOML, as the Ansible role does: on one line, and with strings in double quotes. [`Value`] prints
/// a string with a line break on several lines, and chooses its quotes by the content.
pub(crate) fn value_text(value: &Value) -> String {
    match value {
        Value::String(text) => TomlStringBuilder::new(text).as_basic().to_toml_value(),
        Value::Array(items) => format!("[{}]", items.iter().map(value_text).collect::<Vec<_>>().join(", ")),
        Value::Table(table) => {
            let entries = table.iter().map(|(key, value)| format!("{} = {}", key.to_toml_key(), value_text(value)));
            format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests;
