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

impl Target {
    fn new(broker_id: i32, address: &Address, http: &HttpSettings) -> Self {
        let scheme = if http.tls { "https" } else { "http" };
        let labels = BTreeMap::from([("__scheme__", scheme.to_owned()), ("broker", broker_id.to_string())]);
        Self { targets: [address.to_string()], labels }
    }
}

/// The address for the metrics of a broker that other machines reach at `host`. `None` if the HTTP listener is off, has no
/// fixed port, or is bound to loopback while `host` is not.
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

/// The addresses of all brokers as JSON. Without a view of a cluster, as on a single broker, the list has only `own_address`.
pub(crate) fn targets(membership: &Membership, http: &HttpSettings, own_address: Option<Address>) -> String {
    let mut targets = Vec::new();
    if let Some(view) = membership.view() {
        for (id, broker) in &view.brokers {
            if let Some(address) = &broker.metrics {
                let mut target = Target::new(*id, address, http);
                if !broker.zone.is_empty() {
                    target.labels.insert("zone", broker.zone.to_string());
                }
                targets.push(target);
            }
        }
    } else if let Some(address) = &own_address {
        targets.push(Target::new(membership.id(), address, http));
    }
    serde_json::to_string(&targets).unwrap_or_else(|_| "[]".to_owned())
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
