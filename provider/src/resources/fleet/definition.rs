//! Converts the attributes of `lockgate_fleet` to the definition and the secrets that the engine takes.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::PathBuf;

use lockgate_common::Secret;
use lockgate_fleet::{BackupDefinition, FleetDefinition, FleetSecrets, HostDefinition, NewHosts, SshDefinition};
use lockgate_ssh::SshAddress;
use lockgate_tfplugin::{Field, Number, TypedValue};

use super::model::{BackupModel, FleetModel, HostModel, SshModel, TextMap};

/// The section of topic configs, whose names contain dots and whose values are always text.
pub(super) const TOPIC_DEFAULTS_SECTION: &str = "topic_defaults";

const SSH_PORT: u16 = 22;

pub(super) const NEW_HOSTS_POLICIES: [(&str, NewHosts); 2] = [("refuse", NewHosts::Refuse), ("pin", NewHosts::Pin)];

/// Builds the fleet's definition, without the hosts that have an attribute which is known only after apply. Returns `None`
/// if an attribute of the whole fleet is unknown. `host_keys` has the SSH keys of hosts without a configured `host_key`.
pub(super) fn known_definition(model: &FleetModel, host_keys: &BTreeMap<String, String>) -> Option<FleetDefinition> {
    let FleetModel {
        cluster,
        hosts,
        ssh,
        version,
        package,
        port,
        peer_port,
        http_port,
        data,
        ready_seconds,
        config,
        ..
    } = model;

    let is_known = [cluster, version, package, data].iter().all(|field| !field.is_unknown())
        && [port, peer_port, http_port, ready_seconds].iter().all(|field| !field.is_unknown())
        && ssh.is_wholly_known()
        && model.backup.is_wholly_known()
        && config.is_wholly_known();
    if !is_known {
        return None;
    }

    let mut known_hosts = BTreeMap::new();
    for (name, host) in hosts.known()? {
        if let Some(host) = host.known()
            && host.is_wholly_known()
        {
            known_hosts.insert(name.clone(), host_definition(host, host_keys.get(name)));
        }
    }

    Some(FleetDefinition {
        cluster: optional_text(cluster),
        version: optional_text(version),
        package: optional_path(package),
        port: optional_number(port),
        peer_port: optional_number(peer_port),
        http_port: optional_number(http_port),
        data: optional_path(data),
        ready_seconds: optional_number(ready_seconds),
        ssh: ssh.known().map(ssh_definition).unwrap_or_default(),
        backup: model.backup.known().map(backup_definition),
        config: settings(config),
        hosts: known_hosts,
        ..FleetDefinition::default()
    })
}

/// The secrets of the SSH login, which are the only ones that a state has.
pub(super) fn ssh_secrets(model: &FleetModel) -> FleetSecrets {
    let Some(ssh) = model.ssh.known() else { return FleetSecrets::default() };
    FleetSecrets {
        private_key: optional_secret(&ssh.private_key),
        passphrase: optional_secret(&ssh.passphrase),
        ..FleetSecrets::default()
    }
}

/// All secrets of a fleet. The write-only ones are never in a state or plan, so they come from its `config`.
pub(super) fn secrets(model: &FleetModel, config: &FleetModel) -> FleetSecrets {
    FleetSecrets {
        environment: variables(&config.environment),
        backup_environment: variables(&config.backup_environment),
        metrics_token: optional_secret(&config.metrics_token),
        keytabs: config.keytabs.entries().into_iter().map(|(host, keytab)| (host, keytab.into())).collect(),
        files: config.files.entries().into_iter().map(|(name, content)| (name, content.into())).collect(),
        ..ssh_secrets(model)
    }
}

fn optional_secret(field: &Field<String>) -> Option<Secret> {
    field.as_str().map(Secret::from)
}

/// Converts a map of environment variables, without those whose value is null or unknown. Returns `None` if the map
/// itself is null or unknown.
fn variables(map: &TextMap) -> Option<BTreeMap<String, Secret>> {
    let mut variables = BTreeMap::new();
    for (name, value) in map.known()? {
        if let Some(text) = value.as_str() {
            variables.insert(name.clone(), Secret::from(text));
        }
    }
    Some(variables)
}

/// A host's SSH address as `host:port`. The port is included because machines behind one gateway may differ only in it.
pub(super) fn address_of(name: &str, host: &Field<HostModel>) -> String {
    let address = host.known().and_then(|host| host.address.as_str()).unwrap_or(name);
    let port = address.parse::<SshAddress>().ok().and_then(|address| address.port);
    format!("{}:{}", host_in(address), port.unwrap_or(SSH_PORT))
}

/// The host name or IP address in an SSH address such as `user@host:port`, in lower case.
pub(super) fn host_in(address: &str) -> String {
    match address.parse::<SshAddress>() {
        Ok(parsed) => parsed.host.to_ascii_lowercase(),
        Err(_) => address.to_ascii_lowercase(),
    }
}

fn host_definition(host: &HostModel, pinned_key: Option<&String>) -> HostDefinition {
    HostDefinition {
        address: optional_text(&host.address),
        advertised: optional_text(&host.advertised),
        zone: optional_text(&host.zone),
        host_key: optional_text(&host.host_key).or_else(|| pinned_key.cloned()),
        keytab_file: None,
    }
}

fn backup_definition(backup: &BackupModel) -> BackupDefinition {
    BackupDefinition {
        url: optional_text(&backup.url).unwrap_or_default(),
        host: optional_text(&backup.host).unwrap_or_default(),
        environment_file: None,
        copy_seconds: optional_number(&backup.copy_seconds).and_then(NonZeroU32::new),
        keep: optional_number(&backup.keep).and_then(NonZeroU32::new),
    }
}

fn ssh_definition(ssh: &SshModel) -> SshDefinition {
    let new_hosts = match NEW_HOSTS_POLICIES.iter().find(|(name, _)| ssh.new_hosts.as_str() == Some(*name)) {
        Some((_, policy)) => *policy,
        None => NewHosts::default(),
    };

    SshDefinition {
        user: optional_text(&ssh.user),
        private_key_file: optional_path(&ssh.private_key_file),
        jump_hosts: ssh.jump_hosts.known().map(|hosts| hosts.iter().filter_map(optional_text).collect()),
        known_hosts_file: optional_path(&ssh.known_hosts_file),
        new_hosts,
    }
}

fn optional_text(field: &Field<String>) -> Option<String> {
    field.known().cloned()
}

/// Converts a number that fits `T`. The validation has already refused those that do not.
fn optional_number<T: TryFrom<i64>>(field: &Field<Number>) -> Option<T> {
    field.as_i64().and_then(|number| T::try_from(number).ok())
}

fn optional_path(field: &Field<String>) -> Option<PathBuf> {
    field.as_str().map(PathBuf::from)
}

/// Converts `config` to a table, in which `limits.connections` is the key `connections` of the section `limits`.
pub(super) fn settings(config: &TextMap) -> toml::Table {
    let mut table = toml::Table::new();
    for (name, text) in config.entries() {
        let Some((section, key)) = name.split_once('.') else {
            table.insert(name, setting_value(text));
            continue;
        };

        let value = if section == TOPIC_DEFAULTS_SECTION { toml::Value::String(text) } else { setting_value(text) };
        let section_value = table.entry(section).or_insert_with(|| toml::Value::Table(toml::Table::new()));
        if let Some(section_table) = section_value.as_table_mut() {
            section_table.insert(key.to_owned(), value);
        } else {
            // The section's name is also set as a key, such as `limits` beside `limits.connections`. The name with the dot is
            // passed on as it is, so that the engine refuses it.
            table.insert(name, value);
        }
    }
    table
}

/// Parses the text of a setting. Terraform turns numbers and bools into text, and users write lists with `jsonencode`.
pub(super) fn setting_value(text: String) -> toml::Value {
    if let Ok(number) = text.parse::<i64>() {
        return toml::Value::Integer(number);
    }
    match text.as_str() {
        "true" => toml::Value::Boolean(true),
        "false" => toml::Value::Boolean(false),
        // A text that only starts like JSON, such as the address `[::]:9644`, stays a text.
        _ if text.starts_with(['[', '{', '"']) => serde_json::from_str(&text).unwrap_or(toml::Value::String(text)),
        _ => toml::Value::String(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_map(entries: &[(&str, &str)]) -> TextMap {
        Field::Known(entries.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect())
    }

    #[test]
    fn a_config_map_becomes_the_table_of_the_configuration_file() {
        let config = text_map(&[
            ("durability", "page-cache"),
            ("auto_create_topics", "true"),
            ("limits.connections", "5000"),
            ("limits.idle_seconds", "60"),
            ("topic_defaults.retention.ms", "86400000"),
            ("http.bind", "[::]:9644"),
            ("super_users", r#"["User:admin","User:ops"]"#),
            ("log.level", "\"5\""),
        ]);
        let expected = r#"
            durability = "page-cache"
            auto_create_topics = true
            super_users = ["User:admin", "User:ops"]
            limits = { connections = 5000, idle_seconds = 60 }
            topic_defaults = { "retention.ms" = "86400000" }
            http.bind = "[::]:9644"
            log.level = "5"
        "#;
        assert_eq!(settings(&config), expected.parse::<toml::Table>().expect("TOML"));
    }

    #[test]
    fn a_section_that_is_also_a_value_keeps_both_names_for_the_error() {
        let table = settings(&text_map(&[("limits", "1"), ("limits.connections", "2")]));
        assert!(table.contains_key("limits") && table.contains_key("limits.connections"), "{table:?}");
    }

    #[test]
    fn hosts_with_unknown_attributes_are_left_out_of_a_known_definition() {
        let host = |address: Field<String>| Field::Known(HostModel { address, ..HostModel::default() });
        let hosts = [("b1".to_owned(), host("10.0.0.1".into())), ("b2".to_owned(), host(Field::Unknown))];
        let fleet = FleetModel { hosts: Field::Known(hosts.into()), ..FleetModel::default() };
        let keys = BTreeMap::from([("b1".to_owned(), "ssh-ed25519 A".to_owned())]);
        let definition = known_definition(&fleet, &keys).expect("the rest is known");
        assert_eq!(definition.hosts.keys().collect::<Vec<_>>(), ["b1"]);
        assert_eq!(definition.hosts["b1"].host_key.as_deref(), Some("ssh-ed25519 A"));
        let unknown = FleetModel { cluster: Field::Unknown, ..fleet };
        assert_eq!(known_definition(&unknown, &keys), None);
    }

    #[test]
    fn an_address_has_host_and_port_without_the_user() {
        let address = |text: &str| {
            let host = HostModel { address: text.into(), ..HostModel::default() };
            address_of("b1", &Field::Known(host))
        };
        assert_eq!(address("root@Gateway:2201"), "gateway:2201");
        assert_eq!(address("10.0.0.1"), "10.0.0.1:22");
        assert_eq!(address_of("b1", &Field::Known(HostModel::default())), "b1:22");
    }

    #[test]
    fn secrets_come_from_state_and_configuration() {
        let ssh = SshModel { private_key: "key text".into(), ..SshModel::default() };
        let state = FleetModel { ssh: Field::Known(ssh), ..FleetModel::default() };
        let config = FleetModel { environment: text_map(&[("AWS_REGION", "eu-central-1")]), ..state.clone() };

        assert_eq!(ssh_secrets(&state).private_key, Some(Secret::from("key text")));
        assert!(ssh_secrets(&state).environment.is_none());
        assert_eq!(secrets(&state, &config).private_key, Some(Secret::from("key text")));
        assert_eq!(secrets(&state, &config).environment.expect("set")["AWS_REGION"], Secret::from("eu-central-1"));
        let with_keytab = FleetModel { keytabs: text_map(&[("b1", "BQI=")]), ..state.clone() };
        assert_eq!(secrets(&state, &with_keytab).keytabs["b1"], Secret::from("BQI="));
    }
}
