//! The ports that a broker listens on, and whether they are free.

use std::collections::BTreeSet;

use toml::{Table, Value};

use crate::definition::{DEFAULT_HTTP_PORT, DEFAULT_PEER_PORT, DEFAULT_PORT, split_port};
use crate::inspection::Inspection;

pub(crate) struct ListeningPort {
    pub setting: String,
    pub port: u16,
}

/// The ports that a broker with this configuration listens on.
pub(crate) fn ports(config: &Table) -> Vec<ListeningPort> {
    let mut ports = Vec::new();
    let http = config.get("http");
    let is_http_disabled = http.and_then(|http| http.get("enabled")) == Some(&Value::Boolean(false));
    if !is_http_disabled {
        ports.push(ListeningPort {
            setting: "http.bind".to_owned(),
            port: http.and_then(bound_port).unwrap_or(DEFAULT_HTTP_PORT),
        });
    }
    if let Some(cluster) = config.get("cluster")
        && cluster.get("url").is_some()
    {
        ports.push(ListeningPort {
            setting: "cluster.bind".to_owned(),
            port: bound_port(cluster).unwrap_or(DEFAULT_PEER_PORT),
        });
    }
    if let Some(registry) = config.get("schema_registry")
        && registry.get("enabled") == Some(&Value::Boolean(true))
        && let Some(port) = bound_port(registry)
    {
        ports.push(ListeningPort { setting: "schema_registry.bind".to_owned(), port });
    }

    match config.get("listeners").and_then(Value::as_array) {
        None => ports.push(ListeningPort { setting: "listeners.0.bind".to_owned(), port: DEFAULT_PORT }),
        Some(listeners) => {
            for (index, listener) in listeners.iter().enumerate() {
                if let Some(port) = bound_port(listener) {
                    ports.push(ListeningPort { setting: format!("listeners.{index}.bind"), port });
                }
            }
        }
    }
    ports
}

/// The port in the setting `bind` of a section.
fn bound_port(section: &Value) -> Option<u16> {
    let (_, port) = split_port(section.get("bind")?.as_str()?)?;
    Some(port)
}

/// Reports the wanted ports that another program uses. The ports in a running broker's current config are its own, and
/// are not reported.
pub(super) fn port_problems(wanted: &Table, inspection: &Inspection) -> Vec<String> {
    let mut broker_ports = BTreeSet::new();
    if inspection.service.has_process
        && let Some(config) = inspection.parsed_config()
    {
        broker_ports.extend(ports(&config).into_iter().map(|listening| listening.port));
    }

    let mut problems = Vec::new();
    for ListeningPort { setting, port } in ports(wanted) {
        if inspection.listening_ports.contains(&port) && !broker_ports.contains(&port) {
            problems.push(format!(
                "port {port} ({setting}) is already in use; find the program with: ss -ltnp sport = :{port}"
            ));
        }
    }
    problems
}
