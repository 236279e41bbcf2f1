//! The metrics addresses of all brokers, in the format of Prometheus' `http_sd`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use lockgate_cluster_state::Address;
use lockgate_cluster_state::view::Membership;
use lockgate_config::HttpSettings;
use serde::Serialize;

#[derive(Serialize)]
struct Target {
    targets: [String; 1],
    labels: BTreeMap<&'static str, String>,
}

/// Address for metrics of a broker that others reach at `host`. `None` if the listener is bound to a loopback address
/// that other machines cannot reach.
pub(crate) fn metrics_address(http: &HttpSettings, host: &str) -> Option<Address> {
    let ip = http.bind.ip();
    let port = http.bind.port();
    if !http.enabled || port == 0 {
        return None;
    }

    let is_same_machine = host == "localhost"
        || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|host| host.to_canonical().is_loopback());
    if ip.is_loopback() && !is_same_machine {
        return None;
    }

    let text = if ip.is_unspecified() { format!("{host}:{port}") } else { http.bind.to_string() };
    Some(text.into())
}

/// The addresses of all brokers as JSON. A single broker uses `own`, its own address.
pub(crate) fn targets(membership: &Membership, http: &HttpSettings, own: Option<Address>) -> String {
    let scheme = if http.tls { "https" } else { "http" };
    let target = |id: i32, zone: &str, address: &Address| {
        let mut labels = BTreeMap::from([("__scheme__", scheme.to_owned()), ("broker", id.to_string())]);
        if !zone.is_empty() {
            labels.insert("zone", zone.to_owned());
        }
        Target { targets: [address.to_string()], labels }
    };

    let mut found = Vec::new();
    if let Some(view) = membership.view() {
        for (id, broker) in &view.brokers {
            if let Some(address) = &broker.metrics {
                found.push(target(*id, &broker.zone, address));
            }
        }
    } else if let Some(address) = &own {
        let no_zone = "";
        found.push(target(membership.id(), no_zone, address));
    }
    serde_json::to_string(&found).unwrap_or_else(|_| "[]".to_owned())
}

#[cfg(test)]
mod tests {
    use lockgate_cluster_state::view::testing::broker_1_of_3;

    use super::*;

    fn http(bind: &str) -> HttpSettings {
        HttpSettings { bind: bind.parse().expect("an address"), ..HttpSettings::default() }
    }

    #[test]
    fn metrics_address_exists_only_if_reachable() {
        for (bind, host, expected) in [
            ("0.0.0.0:9644", "10.0.0.1", Some("10.0.0.1:9644")),
            ("[::]:9644", "[fd00::7]", Some("[fd00::7]:9644")),
            ("10.0.0.2:9644", "10.0.0.1", Some("10.0.0.2:9644")),
            ("127.0.0.1:9644", "10.0.0.1", None),
            ("127.0.0.1:9644", "127.0.0.1", Some("127.0.0.1:9644")),
            ("127.0.0.1:9644", "localhost", Some("127.0.0.1:9644")),
            ("0.0.0.0:0", "10.0.0.1", None),
        ] {
            assert_eq!(metrics_address(&http(bind), host).as_deref(), expected, "{bind} at {host}");
        }
        assert_eq!(metrics_address(&HttpSettings { enabled: false, ..http("0.0.0.0:9644") }, "10.0.0.1"), None);
    }

    #[test]
    fn targets_list_all_brokers_with_zones() {
        let list = targets(&broker_1_of_3(), &HttpSettings { tls: true, ..http("0.0.0.0:9644") }, None);
        let first = r#"{"targets":["broker-1:9644"],"labels":{"__scheme__":"https","broker":"1","zone":"a"}}"#;
        let last = r#"{"targets":["broker-3:9644"],"labels":{"__scheme__":"https","broker":"3"}}"#;
        assert!(list.starts_with(&format!("[{first}")) && list.ends_with(&format!("{last}]")), "{list}");
        let alone = targets(&Membership::single_broker(4), &http("127.0.0.1:9644"), Some("127.0.0.1:9644".into()));
        assert_eq!(alone, r#"[{"targets":["127.0.0.1:9644"],"labels":{"__scheme__":"http","broker":"4"}}]"#);
    }
}
