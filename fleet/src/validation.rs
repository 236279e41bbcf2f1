//! Checks of a definition that need no connection.

use std::collections::BTreeMap;
use std::net::IpAddr;

use toml::Value;

use crate::definition::{DEFAULT_DATA, FleetDefinition, HostDefinition};
use crate::files;

/// A broker setting that `config` must not contain, because the definition has a key for it.
struct DedicatedSetting {
    setting: &'static str,
    replacement: &'static str,
}

const DEDICATED_SETTINGS: &[DedicatedSetting] = &[
    DedicatedSetting { setting: "data", replacement: "`data` of the fleet" },
    DedicatedSetting { setting: "cluster.url", replacement: "`cluster` of the fleet" },
    DedicatedSetting { setting: "cluster.bind", replacement: "`peer_port` of the fleet" },
    DedicatedSetting { setting: "cluster.advertised", replacement: "`advertised` of the hosts" },
    DedicatedSetting { setting: "cluster.zone", replacement: "`zone` of the hosts" },
];

/// Returns one sentence for each problem of the definition.
pub(crate) fn find_problems(definition: &FleetDefinition) -> Vec<String> {
    let mut problems = Vec::new();
    if definition.hosts.is_empty() {
        problems.push(
            "hosts: at least one host is required, such as [hosts.kafka-1] with address = \"10.0.1.11\"".to_owned(),
        );
    }

    check_fleet(definition, &mut problems);
    check_ports(definition, &mut problems);
    check_config(definition, &mut problems);
    for (name, host) in &definition.hosts {
        problems.extend(host_problems(name, host).into_iter().map(|problem| format!("hosts.{name}: {problem}")));
    }
    check_duplicates(definition, &mut problems);
    check_keytabs(definition, &mut problems);
    problems
}

fn check_fleet(definition: &FleetDefinition, problems: &mut Vec<String>) {
    if let Some(url) = &definition.cluster {
        let is_known = ["s3://", "az://", "gs://", "file:///"].iter().any(|scheme| url.starts_with(scheme));
        if !is_known {
            problems.push(format!("cluster: {url:?} is not a valid bucket URL, such as s3://my-bucket/kafka"));
        } else if url.starts_with("file:") && definition.hosts.len() > 1 {
            problems.push(format!(
                "cluster: {url} is a different folder on each host, so the brokers would not find each other"
            ));
        }
    }

    let data = definition.data().to_string_lossy();
    let is_plain = data.chars().all(|character| character.is_ascii_alphanumeric() || "/._-+@".contains(character));
    if !data.starts_with('/') || data == "/" || !is_plain {
        let allowed = "an absolute path of letters, digits and ._-+@";
        problems.push(format!("data: {data:?} is not {allowed}, such as {DEFAULT_DATA}"));
    }

    if let Some(backup) = &definition.backup
        && let Some(problem) = backup.problem(definition.cluster.as_deref())
    {
        problems.push(problem.to_owned());
    }
    if definition.ready_seconds == Some(0) {
        problems.push("ready_seconds: must be at least 1".to_owned());
    }
}

fn check_ports(definition: &FleetDefinition, problems: &mut Vec<String>) {
    let mut ports = vec![("port", definition.port()), ("http_port", definition.http_port())];
    if definition.cluster.is_some() {
        ports.push(("peer_port", definition.peer_port()));
    }

    for (index, (name, port)) in ports.iter().enumerate() {
        if *port == 0 {
            problems.push(format!("{name}: 0 is not a valid port"));
        } else if let Some((other, _)) = ports[..index].iter().find(|(_, earlier_port)| earlier_port == port) {
            problems.push(format!("{name}: {port} is also the value of {other}"));
        }
    }
}

fn check_config(definition: &FleetDefinition, problems: &mut Vec<String>) {
    let settings = files::flatten(&definition.config);
    for DedicatedSetting { setting, replacement } in DEDICATED_SETTINGS {
        if settings.contains_key(*setting) {
            problems.push(format!("config.{setting}: set {replacement} instead"));
        }
    }

    if let Some(reason) = files::conflict(definition) {
        problems.push(format!(
            "config: the settings conflict with each other or with the settings that every broker gets: {reason}"
        ));
    }

    let Some(listeners) = definition.config.get("listeners").and_then(Value::as_array) else { return };
    for listener in listeners.iter().filter_map(Value::as_table).filter(|listener| files::is_clients(listener)) {
        for key in listener.keys().filter(|key| matches!(key.as_str(), "bind" | "advertised")) {
            let reason = "it is derived from `port` of the fleet and `advertised` of the hosts";
            problems.push(format!("config.listeners: remove `{key}` of the listener \"clients\"; {reason}"));
        }
    }
}

fn is_valid_name(name: &str) -> bool {
    let has_valid_characters = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    has_valid_characters && !name.is_empty() && !name.starts_with(['-', '.'])
}

fn host_problems(name: &str, host: &HostDefinition) -> Vec<String> {
    let mut problems = Vec::new();
    if !is_valid_name(name) {
        problems.push("the name must consist of letters, digits, '-', '_' and '.'".to_owned());
    }
    if let Err(problem) = host.ssh_address(name) {
        problems.push(format!("address: {problem}"));
        return problems;
    }

    let advertised = host.advertised_host(name);
    let ip = advertised.parse::<IpAddr>().ok();
    let is_local = ip.is_some_and(|ip| ip.is_loopback() || ip.is_unspecified());
    let is_address_or_name = ip.is_some() || is_valid_name(&advertised);
    if !is_address_or_name {
        problems.push(format!("advertised: {advertised:?} is not a host name or address; a port is added to it"));
    } else if is_local || advertised == "localhost" {
        problems.push(format!(
            "advertised: {advertised} is a loopback or wildcard address; set an address at which clients reach this host"
        ));
    }

    if host.zone.as_ref().is_some_and(|zone| zone.chars().any(char::is_control)) {
        problems.push("zone: contains control characters".to_owned());
    }
    problems
}

/// Checks that all hosts have a keytab if one has, since a client has to log in at every broker.
fn check_keytabs(definition: &FleetDefinition, problems: &mut Vec<String>) {
    let Some((other, _)) = definition.hosts.iter().find(|(_, host)| host.keytab_file.is_some()) else { return };
    for (name, _) in definition.hosts.iter().filter(|(_, host)| host.keytab_file.is_none()) {
        problems.push(format!("hosts.{name}: keytab_file is missing; {other} has one, so all hosts need one"));
    }
}

/// Reports hosts that share an address. Two names for one machine would install two brokers over each other.
fn check_duplicates(definition: &FleetDefinition, problems: &mut Vec<String>) {
    let mut host_by_setting = BTreeMap::new();
    for (name, host) in &definition.hosts {
        let Ok(address) = host.ssh_address(name) else { continue };
        let ssh_address = format!("{}:{}", address.host, address.port.unwrap_or(22));

        for setting_and_value in [("address", ssh_address), ("advertised", host.advertised_host(name))] {
            if let Some(other) = host_by_setting.get(&setting_and_value) {
                let (setting, value) = &setting_and_value;
                let without_default_port = value.trim_end_matches(":22");
                problems.push(format!("hosts.{name}: {setting}: {without_default_port} is also used by {other}"));
            } else {
                host_by_setting.insert(setting_and_value, name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(text: &str) -> Vec<String> {
        find_problems(&toml::from_str(text).expect("a definition"))
    }

    #[test]
    fn find_problems_in_valid_definitions_returns_none() {
        let alone = "[hosts.\"kafka.example.com\"]";
        let cluster = "cluster = \"s3://bucket/kafka\"\n[config]\nlimits.connections = 5\n[[config.listeners]]\nname = \"clients\"
            mechanisms = [\"PLAIN\"]\n[hosts]\na.address = \"root@10.0.0.1\"\nb = {address = \"10.0.0.2:2222\", zone = \"z\"}";
        for text in [alone, cluster] {
            assert_eq!(problems(text), Vec::<String>::new(), "{text}");
        }
    }

    #[test]
    fn find_problems_names_place_and_remedy() {
        let cases = [
            ("", "hosts: at least one host is required"),
            ("cluster = \"my-bucket\"\nhosts.a = {}", "cluster: \"my-bucket\" is not a valid bucket URL"),
            ("cluster = \"file:///a\"\nhosts.a = {}\nhosts.b = {}", "a different folder on each host"),
            ("data = \"/a b\"\nhosts.a = {}", "data: \"/a b\" is not"),
            ("backup = {url = 's3://b/c', host = 'a'}\nhosts.a = {}", "backup: needs a cluster"),
            ("cluster = 's3://b/c'\nbackup = {url = 'file:///b', host = 'a'}\nhosts.a = {}", "backup.url: must be"),
            ("port = 9644\nhosts.a = {}", "http_port: 9644 is also the value of port"),
            ("config.cluster.zone = \"a\"\nhosts.a = {}", "config.cluster.zone: set `zone` of the hosts"),
            ("config.listeners = [{name = \"clients\", bind = \"a\"}]\nhosts.a = {}", "remove `bind` of the listener"),
            ("config.http = 5\nhosts.a = {}", "config: the settings conflict"),
            ("config.listeners = 5\nhosts.a = {}", "config: the settings conflict"),
            ("hosts.\"a b\" = {address = \"a\"}", "hosts.a b: the name must consist of"),
            ("hosts.a.keytab_file = \"a\"\nhosts.b = {}", "hosts.b: keytab_file is missing; a has one"),
            ("hosts.a.advertised = \"localhost\"", "hosts.a: advertised: localhost is a loopback or wildcard address"),
            ("hosts.a.address = \"127.0.0.1\"", "hosts.a: advertised: 127.0.0.1 is a loopback or wildcard address"),
            ("hosts.a.advertised = \"a:9093\"", "hosts.a: advertised: \"a:9093\" is not a host name"),
            (
                "hosts.a.address = \"c\"\nhosts.b = {address = \"c\", advertised = \"d\"}",
                "hosts.b: address: c is also used by a",
            ),
        ];
        for (text, expected) in cases {
            let found = problems(text);
            assert!(found.len() == 1 && found[0].contains(expected), "{text}: {found:?}");
        }
    }
}
