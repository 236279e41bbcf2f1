//! The import of running hosts. Its id is `CLUSTER-URL,ADDRESS,...`; an address may have a name before it, `b1=root@10.0.0.1`.

use std::collections::BTreeMap;

use lockgate_fleet::{FleetDefinition, FleetError, FleetSecrets, is_same_cluster};
use lockgate_ssh::SshAddress;
use lockgate_tfplugin::{Diagnostic, Diagnostics, Field};
use toml::Value;

use super::definition::{TOPIC_DEFAULTS_SECTION, host_in, known_definition, setting_value};
use super::engine::Purpose;
use super::messages::fleet_errors;
use super::model::{FleetModel, HostModel, TextMap};
use super::{FleetResource, connection_problems, running_versions, text_map};

const ID_FORMAT_ADVICE: &str = "The id of a fleet is the cluster's URL and the addresses of its hosts, separated by commas: \
                    s3://bucket/prefix,b1=root@10.0.0.1,b2=root@10.0.0.2. Single brokers have no URL.";

/// Parses an import id to a state that has only the cluster and the hosts. [`FleetResource::read_imported`] completes it.
pub(super) fn parse_id(id: &str) -> Result<FleetModel, String> {
    let mut parts: Vec<_> = id.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
    // The cluster's URL is optional. A first part with the scheme `ssh` is the address of a host.
    let has_cluster = parts.first().is_some_and(|first| first.contains("://") && !first.starts_with("ssh://"));
    let cluster = if has_cluster { Some(parts.remove(0)) } else { None };

    let mut hosts = BTreeMap::new();
    for part in parts {
        let (name, address) = match part.split_once('=') {
            Some((name, address)) => (name.to_owned(), address),
            None => (host_in(part), part),
        };
        address.parse::<SshAddress>().map_err(|problem| format!("{problem}. {ID_FORMAT_ADVICE}"))?;
        let host = HostModel { address: address.into(), ..HostModel::default() };
        if hosts.contains_key(&name) {
            return Err(format!("{name:?} is listed twice. {ID_FORMAT_ADVICE}"));
        }
        hosts.insert(name, Field::Known(host));
    }
    if hosts.is_empty() {
        return Err(format!("{id:?} names no host. {ID_FORMAT_ADVICE}"));
    }

    Ok(FleetModel {
        cluster: cluster.into(),
        hosts: Field::Known(hosts),
        deletion_protection: true.into(),
        ..FleetModel::default()
    })
}

/// Whether a state comes from an import and was not read yet. Every read and apply sets `versions`, and [`parse_id`] does not.
pub(super) fn is_imported(state: &FleetModel) -> bool {
    state.versions.is_null()
}

impl FleetResource {
    /// Completes the state of an import with the settings and versions that are installed on the hosts.
    pub(super) async fn read_imported(&self, state: FleetModel) -> Result<FleetModel, Diagnostics> {
        let errors = |error: FleetError| fleet_errors("import the fleet", &error);
        let definition = known_definition(&state, &BTreeMap::new()).expect("an import has known values only");
        let cluster_in_id = definition.cluster.clone();
        let fleet = self.engine.open(definition, FleetSecrets::default(), Purpose::Operate).await.map_err(errors)?;

        let installed_definition = fleet.read_definition().await.map_err(errors)?;
        if let Some(cluster_in_id) = &cluster_in_id
            && let Some(actual_cluster) = &installed_definition.cluster
            && !is_same_cluster(cluster_in_id, actual_cluster)
        {
            let detail = format!("The brokers of these hosts belong to {actual_cluster}, and not to {cluster_in_id}.");
            return Err(Diagnostic::error("The hosts belong to another cluster", detail).into());
        }

        let statuses = fleet.status().await.map_err(errors)?;
        if let Some(problem) = connection_problems(&statuses).first() {
            let detail = format!("{}: {}", problem.host, problem.message);
            return Err(Diagnostic::error("Could not import the fleet", detail).into());
        }

        let state = with_definition(state, installed_definition);
        Ok(FleetModel { versions: running_versions(&statuses), host_keys: text_map([]), ..state })
    }
}

/// The state with the settings that were read from the hosts.
fn with_definition(state: FleetModel, definition: FleetDefinition) -> FleetModel {
    let mut hosts = state.hosts.known().cloned().unwrap_or_default();
    for (name, host) in &mut hosts {
        if let Field::Known(host) = host
            && let Some(host_definition) = definition.hosts.get(name)
        {
            host.advertised = host_definition.advertised.clone().into();
            host.zone = host_definition.zone.clone().into();
        }
    }

    FleetModel {
        cluster: definition.cluster.into(),
        hosts: Field::Known(hosts),
        port: definition.port.map(i64::from).into(),
        peer_port: definition.peer_port.map(i64::from).into(),
        http_port: definition.http_port.map(i64::from).into(),
        data: definition.data.map(|data| data.to_string_lossy().into_owned()).into(),
        config: config_map(definition.config),
        ..state
    }
}

/// Flattens settings to the form of the attribute `config`, in which a key of a section is named `section.key`.
fn config_map(settings: toml::Table) -> TextMap {
    let mut map = BTreeMap::new();
    for (name, item) in settings {
        match item {
            Value::Table(section) => {
                for (key, value) in section {
                    // The values of topic defaults are never parsed, so they need no quoting.
                    let text = if name == TOPIC_DEFAULTS_SECTION { plain_text(&value) } else { setting_text(value) };
                    map.insert(format!("{name}.{key}"), text.into());
                }
            }
            value => {
                map.insert(name, setting_text(value).into());
            }
        }
    }
    if map.is_empty() { Field::Null } else { Field::Known(map) }
}

/// The value as text, without quotes around a string.
fn plain_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// The text that [`setting_value`] parses back to this value: the plain text if that works, and otherwise JSON.
fn setting_text(value: Value) -> String {
    let text = plain_text(&value);
    if setting_value(text.clone()) == value { text } else { serde_json::to_string(&value).unwrap_or(text) }
}

#[cfg(test)]
mod tests {
    use super::super::definition::settings;
    use super::*;

    #[test]
    fn an_import_id_names_cluster_and_hosts() {
        let fleet = parse_id("s3://acme-events/prod,b1=root@10.0.0.1:2222,admin@kafka-2").expect("valid");
        assert_eq!(fleet.cluster.as_str(), Some("s3://acme-events/prod"));
        let hosts = fleet.hosts.known().expect("hosts");
        let address = |name: &str| hosts[name].known().expect("a host").address.clone();
        assert_eq!(address("b1"), "root@10.0.0.1:2222".into());
        assert_eq!(address("kafka-2"), "admin@kafka-2".into());
        assert!(parse_id("root@10.0.0.1").expect("a single broker").cluster.is_null());
        for invalid in ["", "s3://acme-events/prod", "s3://a/b,b1=-oProxyCommand=x", "b1=10.0.0.1,b1=10.0.0.2"] {
            let problem = parse_id(invalid).expect_err(invalid);
            assert!(problem.contains("The id of a fleet is"), "{problem}");
        }
    }

    #[test]
    fn an_imported_config_means_the_settings_that_were_read() {
        let text = r#"
            durability = "page-cache"
            auto_create_topics = true
            super_users = ["User:admin", "User:ops"]
            limits.connections = 5000
            topic_defaults = { "retention.ms" = "86400000" }
            log.level = "5"
            listeners = [{ name = "clients", mechanisms = ["PLAIN"] }]
        "#;
        let table: toml::Table = text.parse().expect("TOML");
        assert_eq!(settings(&config_map(table.clone())), table);
        assert!(config_map(toml::Table::new()).is_null());
    }
}
