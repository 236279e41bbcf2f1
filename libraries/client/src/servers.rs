//! Parses and checks lists of bootstrap servers, from the Terraform provider, flags, variables and properties files.

use std::net::Ipv6Addr;

use crate::error::{Error, Result};
use crate::settings::Settings;

/// The prefix of a server by which a user asks for a login without TLS.
const SASL_PLAINTEXT: &str = "SASL_PLAINTEXT://";

/// Whether a server of the list begins with `SASL_PLAINTEXT://`.
pub fn names_sasl_plaintext(list: &str) -> bool {
    list.split(',').any(|server| server.trim().to_ascii_uppercase().starts_with(SASL_PLAINTEXT))
}

/// The servers as a user writes them to log in without TLS.
pub fn with_sasl_plaintext(servers: &[String]) -> Vec<String> {
    servers.iter().map(|server| format!("{SASL_PLAINTEXT}{}", without_protocol(server))).collect()
}

/// Splits `a:9092, b:9092`. Like Kafka's Java client, it ignores the protocol in `SASL_SSL://a:9092`.
pub fn split_servers(list: &str) -> Vec<String> {
    list.split(',')
        .map(without_protocol)
        .map(str::trim)
        .filter(|server| !server.is_empty())
        .map(str::to_owned)
        .collect()
}

fn without_protocol(server: &str) -> &str {
    match server.split_once("://") {
        Some((_protocol, address)) => address,
        None => server,
    }
}

/// Returns each server as `host:port`. An entry may itself be a list, as the outputs of cloud providers are.
pub fn parse_servers(entries: &[String]) -> Result<Vec<String>> {
    let servers = split_servers(&entries.join(","));

    // Refuse `user:password@host`, and quote only what follows the last `@`. This check comes first, because a password with a
    // comma was split above, and the errors below would quote its parts.
    if let Some((_, address)) = servers.iter().rev().find_map(|server| server.rsplit_once('@')) {
        return Err(invalid_server(address));
    }

    let mut has_valid_host = false;
    for server in &servers {
        let Some((host, port)) = server.rsplit_once(':') else { return Err(invalid_server(server)) };
        let is_valid_port = port.parse::<u16>().is_ok_and(|port| port != 0);
        if host.is_empty() || !is_valid_port {
            return Err(invalid_server(server));
        }
        if is_valid_host(host) {
            has_valid_host = true;
        }
    }

    // Invalid host names are tolerated as long as one is valid, because one server is enough to connect. If none is valid,
    // fail now, or the caller would wait for a name that can never be resolved.
    if !has_valid_host {
        return Err(invalid_server(servers.first().map_or("", String::as_str)));
    }
    Ok(servers)
}

/// Fails if every entry has a prefix such as `SSL://` that needs TLS or SASL settings which are missing. Without this check,
/// the user would see only that the servers close the connection.
pub(crate) fn check_protocol(entries: &[String], settings: &Settings) -> Result<()> {
    let mut last_result = Ok(());
    for entry in entries {
        last_result = check_entry_protocol(entry, settings);
        // One usable entry is enough.
        if last_result.is_ok() {
            break;
        }
    }
    last_result
}

fn check_entry_protocol(entry: &str, settings: &Settings) -> Result<()> {
    let Some((prefix, _address)) = entry.split_once("://") else { return Ok(()) };
    let protocol = prefix.trim().to_ascii_uppercase();

    let missing_setting = match protocol.as_str() {
        "SSL" | "SASL_SSL" if settings.tls.is_none() => "tls",
        "SASL_SSL" | "SASL_PLAINTEXT" if settings.sasl.is_none() => "sasl",
        _ => return Ok(()),
    };
    Err(Error::Settings(format!(
        "The bootstrap servers begin with {protocol}://, but {missing_setting} is not set. Set it, or remove the prefix."
    )))
}

/// Whether `host` is an IPv6 address, such as `[fe80::1%eth0]`, or has only the characters of host names and IPv4 addresses.
fn is_valid_host(host: &str) -> bool {
    let host = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    let without_zone = host.split_once('%').map_or(host, |(address, _)| address);
    without_zone.parse::<Ipv6Addr>().is_ok()
        || host.chars().all(|letter| letter.is_alphanumeric() || matches!(letter, '.' | '-' | '_'))
}

fn invalid_server(server: &str) -> Error {
    Error::Settings(format!(
        "The bootstrap server {server:?} must be written as host:port, with commas between several servers."
    ))
}

#[cfg(test)]
mod tests {
    use rand::seq::IndexedRandom;

    use super::*;

    #[test]
    fn every_spelling_of_a_list_has_the_same_servers() {
        let mut random = lockgate_seed::rng(1);
        for count in (1..5).cycle().take(500) {
            let mut expected = Vec::new();
            let mut text = String::new();
            for _ in 0..count {
                let server = ["a:1", "b-1.x_y.:65535", "10.0.0.1:9092", "[::1]:3", "::1:3", "[fe80::1%2]:3"]
                    .choose(&mut random)
                    .unwrap();
                let protocol = ["", " ", "SASL_SSL://", " plaintext://"].choose(&mut random).unwrap();
                let end = [",", " ,,", "|", "\n|"].choose(&mut random).unwrap();
                text.extend([*protocol, *server, *end]);
                expected.push(*server);
            }

            let entries: Vec<_> = text.split('|').map(str::to_owned).collect();
            assert_eq!(parse_servers(&entries).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn address_that_can_never_work_is_a_permanent_error() {
        for text in ["", "a", "a:0", ":1", "a:1 b:2", "a:1;b:2", "SSL:/a:1", "a:1:1", "${host}:1", "u:hunter2,x@a:1"] {
            let error = parse_servers(&[text.to_owned()]).expect_err(text);
            assert!(!error.is_transient() && !error.to_string().contains("hunter2"), "{error}");
        }
        assert_eq!(parse_servers(&["a b:1,c:2".to_owned()]).unwrap(), ["a b:1", "c:2"]);
    }
}
