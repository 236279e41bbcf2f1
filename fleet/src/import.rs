//! Reads a definition back from the configurations of running hosts.

use std::collections::BTreeMap;

use toml::{Table, Value};

use crate::definition::{
    DEFAULT_DATA, DEFAULT_HTTP_PORT, DEFAULT_PEER_PORT, DEFAULT_PORT, FleetDefinition, split_port,
};
use crate::error::{FleetError, HostProblem};
use crate::files;
use crate::inspection::Inspection;

/// Completes `definition` with the settings that the hosts have. Common settings are read from the first host. If
/// another one differs, the next plan shows a change.
pub(crate) fn read_definition(
    definition: &FleetDefinition,
    inspections: &BTreeMap<&str, Inspection>,
) -> Result<FleetDefinition, FleetError> {
    let mut configs = parse_configs(inspections)?;
    let mut imported = definition.clone();
    for (name, host_config) in &mut configs {
        let host = imported.hosts.get_mut(*name).expect("only hosts of the definition are inspected");
        if let Some(advertised) = host_config.take_advertised() {
            let is_default = host.ssh_address(name).is_ok_and(|address| address.host == advertised);
            host.advertised = if is_default { None } else { Some(advertised) };
        }
        host.zone = host_config.take_text("cluster", "zone").filter(|zone| !zone.is_empty());
    }

    // Each host's own settings are taken out now, so the remaining ones are common to all.
    if let Some((_, first_config)) = configs.pop_first() {
        first_config.move_to(&mut imported);
    }
    Ok(imported)
}

/// The error names all hosts that lack a valid config.
fn parse_configs<'a>(inspections: &BTreeMap<&'a str, Inspection>) -> Result<BTreeMap<&'a str, HostConfig>, FleetError> {
    let mut configs = BTreeMap::new();
    let mut problems = Vec::new();
    for (name, inspection) in inspections {
        match parse_config(inspection) {
            Ok(settings) => {
                configs.insert(*name, HostConfig { settings });
            }
            Err(message) => problems.push(problem(name, message)),
        }
    }
    if problems.is_empty() { Ok(configs) } else { Err(FleetError::Refused(problems)) }
}

fn parse_config(inspection: &Inspection) -> Result<Table, String> {
    let Some(text) = &inspection.config else { return Err(format!("has no broker: {} is missing", files::CONFIG)) };
    text.parse::<Table>().map_err(|error| format!("{} is not valid TOML: {}", files::CONFIG, error.message()))
}

fn problem(host: &str, message: String) -> HostProblem {
    HostProblem { host: host.to_owned(), message, log: Vec::new() }
}

/// A broker's configuration. Settings that have their own key in a definition are taken out, and the rest becomes the
/// definition's `config`.
struct HostConfig {
    settings: Table,
}

impl HostConfig {
    fn take(&mut self, section: &str, name: &str) -> Option<Value> {
        self.settings.get_mut(section)?.as_table_mut()?.remove(name)
    }

    fn take_text(&mut self, section: &str, name: &str) -> Option<String> {
        self.take(section, name)?.as_str().map(str::to_owned)
    }

    fn take_port(&mut self, section: &str, name: &str) -> Option<u16> {
        port(&self.take(section, name)?)
    }

    fn clients_listener(&mut self) -> Option<&mut Table> {
        let listeners = self.settings.get_mut("listeners")?.as_array_mut()?;
        listeners.iter_mut().filter_map(Value::as_table_mut).find(|listener| files::is_clients(listener))
    }

    /// Removes the advertised address of the listener `clients`, and returns it without the port.
    fn take_advertised(&mut self) -> Option<String> {
        let advertised = self.clients_listener()?.remove("advertised")?;
        let (host, _) = advertised.as_str()?.rsplit_once(':')?;
        Some(host.trim_matches(['[', ']']).to_owned())
    }

    /// Removes those settings of the section `http` that the fleet writes by itself, and returns its port. The user's own token file
    /// and address stay.
    fn take_http_settings(&mut self) -> Option<u16> {
        let has_fleet_token = files::setting(&self.settings, "http", "token_file") == Some(files::METRICS_TOKEN);
        let http = self.settings.get_mut("http")?.as_table_mut()?;
        if has_fleet_token {
            http.remove("token_file");
            if http.get("tls") == Some(&Value::Boolean(true)) {
                http.remove("tls");
            }
        }

        let fleet_addresses: &[&str] = if has_fleet_token { &["0.0.0.0", "::"] } else { &["127.0.0.1"] };
        let (address, port) = split_port(http.get("bind")?.as_str()?)?;
        if !fleet_addresses.contains(&address) {
            return None;
        }
        http.remove("bind");
        Some(port)
    }

    /// Moves the settings that all hosts share into `definition`. Default values are left out.
    fn move_to(mut self, definition: &mut FleetDefinition) {
        definition.cluster = self.take_text("cluster", "url");
        definition.peer_port = self.take_port("cluster", "bind").filter(|port| *port != DEFAULT_PEER_PORT);
        // This setting is discarded, because the fleet derives it from the host's `advertised` and from `peer_port`.
        self.take("cluster", "advertised");

        definition.http_port = self.take_http_settings().filter(|port| *port != DEFAULT_HTTP_PORT);

        definition.data = match self.settings.remove("data") {
            Some(Value::String(data)) if data != DEFAULT_DATA => Some(data.into()),
            _ => None,
        };

        if let Some(clients) = self.clients_listener() {
            let client_port = clients.remove("bind").and_then(|address| port(&address));
            definition.port = client_port.filter(|port| *port != DEFAULT_PORT);
            if clients.get("protocol").and_then(Value::as_str) == Some("SASL_SSL") {
                clients.remove("protocol");
            }
        }

        definition.config = self.into_remaining_settings();
    }

    /// The settings that were not taken, without the listener, the lists and the sections that are left empty.
    fn into_remaining_settings(mut self) -> Table {
        for (_, value) in &mut self.settings {
            if let Value::Array(items) = value {
                items.retain(|item| !is_default_listener(item));
            }
        }
        self.settings.retain(|_, value| !is_empty(value));
        self.settings
    }
}

/// Whether this is the listener that every broker has, with nothing left but its name.
fn is_default_listener(item: &Value) -> bool {
    item.as_table().is_some_and(|listener| listener.len() == 1 && files::is_clients(listener))
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Table(section) => section.is_empty(),
        Value::Array(items) => items.is_empty(),
        _ => false,
    }
}

fn port(address: &Value) -> Option<u16> {
    let (_, port) = address.as_str()?.rsplit_once(':')?;
    port.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::{CommonFiles, HostFiles};

    #[test]
    fn read_definition_returns_what_was_written() {
        let texts = [
            "[hosts]\na.address = \"root@10.0.0.1\"",
            "cluster = \"s3://bucket/kafka\"\ndata = \"/srv/a\"\n[hosts.a]",
            "config.http = {bind = \"10.0.0.1:7\", tls = true, token_file = \"/etc/lockgate/files/token\"}\n[hosts.a]",
            "config.http.tls = false\n[hosts.a]",
            "port = 1\nhttp_port = 2\ndata = \"/srv/a\"\n[hosts.a]\nadvertised = \"kafka\"",
            "cluster = \"s3://bucket/kafka\"\npeer_port = 3\n[config]\nlimits.connections = 5\nlisteners = [{name = \"clients\", mechanisms = [\"PLAIN\"]}, {name = \"b\", \
             bind = \"0.0.0.0:5\"}]\ntopic_defaults.\"retention.ms\" = \"1\"\n[hosts]\na = {address = \"[::1]:22\", zone = \"z\"}\nb = {}",
        ];
        for text in texts {
            let written: FleetDefinition = toml::from_str(text).expect("a definition");
            let mut known = FleetDefinition { hosts: written.hosts.clone(), ..FleetDefinition::default() };
            for host in known.hosts.values_mut() {
                (host.zone, host.advertised) = (None, None);
            }
            let common = CommonFiles { metrics_token: Some("a".into()), ..CommonFiles::default() };
            for common in [common, CommonFiles::default()] {
                let config = |name: &String| HostFiles::new(&written, name, &common).files[0].content.clone();
                let inspections = written.hosts.keys().map(|name| {
                    let config = config(name).map(|config| config.expose().to_owned());
                    (name.as_str(), Inspection { config, ..Inspection::default() })
                });
                let mut read = read_definition(&known, &inspections.collect()).expect("a definition");
                sort_listeners(&mut read);
                let mut written = written.clone();
                sort_listeners(&mut written);
                assert_eq!(read, written, "{text}");
            }
        }
    }

    /// The listener that every broker has is written last.
    fn sort_listeners(definition: &mut FleetDefinition) {
        if let Some(Value::Array(listeners)) = definition.config.get_mut("listeners") {
            listeners.sort_by_key(Value::to_string);
        }
    }

    #[test]
    fn read_definition_without_broker_is_refused() {
        let definition: FleetDefinition = toml::from_str("hosts.a = {}").expect("a definition");
        let error =
            read_definition(&definition, &BTreeMap::from([("a", Inspection::default())])).expect_err("no broker");
        assert!(error.to_string().starts_with("a: has no broker"), "{error}");
    }
}
