//! The file `public/cluster.json`, from which clients learn the cluster's listeners and the CAs that verify them.
//!
//! Each broker describes its own listeners, and [`merge_listeners`] combines those of all brokers. The first listener of the
//! result is the *default listener*, which clients use unless they name another.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

/// The name of a broker's listener, unless its config has another.
pub const DEFAULT_LISTENER_NAME: &str = "clients";
pub const HTTP_LISTENER_NAME: &str = "http";
const SASL_SSL: &str = "SASL_SSL";

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterDescription {
    pub cluster_id: String,
    /// The addresses that a client tries if it names no listener: those of the default listener, and then those of listeners
    /// that can stand in for it.
    #[serde(default)]
    pub bootstrap_servers: Vec<String>,
    /// Empty until a broker has started, and in the files of releases that published only `bootstrap_servers`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listeners: Vec<PublishedListener>,
}

/// A listener of one broker, or the listeners of all brokers that have this name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PublishedListener {
    pub name: String,
    /// Kafka's name of the security protocol.
    pub protocol: String,
    /// `host:port` for the first connection.
    pub addresses: Vec<String>,
    pub trust: ListenerTrust,
    /// Whether the passwords under `admin/` are enough to log in.
    pub accepts_admin: bool,
    /// Whether `addresses` are from `cluster.bootstrap_servers`, and not the brokers' own.
    pub has_load_balancer: bool,
    /// Whether clients reach all brokers through one address, which is meant for other networks.
    pub has_one_address: bool,
}

/// The CAs that verify a listener. There are several kinds while brokers change from one certificate to another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListenerTrust {
    /// The CAs in `public/ca.pem`.
    pub cluster_ca: bool,
    /// The CAs that the client's machine trusts.
    pub system_ca: bool,
    /// Other CAs, each as PEM.
    pub certificates: Vec<String>,
}

impl ListenerTrust {
    pub fn of_cluster() -> Self {
        Self { cluster_ca: true, ..Self::default() }
    }

    pub fn of_system() -> Self {
        Self { system_ca: true, ..Self::default() }
    }

    /// Whether a client with these CAs accepts all that one with `other` accepts.
    pub fn includes(&self, other: &Self) -> bool {
        (self.cluster_ca || !other.cluster_ca)
            && (self.system_ca || !other.system_ca)
            && other.certificates.iter().all(|certificate| self.certificates.contains(certificate))
    }

    /// These CAs as PEM, without the system's. `cluster_ca_pem` is the text of `public/ca.pem`.
    pub fn pem(&self, cluster_ca_pem: &str) -> String {
        let mut pem = if self.cluster_ca { cluster_ca_pem.to_owned() } else { String::new() };
        for certificate in &self.certificates {
            if !pem.is_empty() && !pem.ends_with('\n') {
                pem.push('\n');
            }
            pem.push_str(certificate);
        }
        pem
    }

    fn add(&mut self, other: &Self) {
        self.cluster_ca |= other.cluster_ca;
        self.system_ca |= other.system_ca;
        add_missing(&mut self.certificates, &other.certificates);
    }
}

impl PublishedListener {
    pub fn with_defaults(addresses: &[String]) -> Self {
        Self {
            name: DEFAULT_LISTENER_NAME.to_owned(),
            protocol: SASL_SSL.to_owned(),
            addresses: addresses.to_vec(),
            trust: ListenerTrust::of_cluster(),
            accepts_admin: true,
            has_load_balancer: false,
            has_one_address: false,
        }
    }

    pub fn has_tls(&self) -> bool {
        self.protocol.ends_with("SSL")
    }

    pub fn has_sasl(&self) -> bool {
        self.protocol.starts_with("SASL")
    }

    pub fn has_tls_and_sasl(&self) -> bool {
        self.protocol == SASL_SSL
    }

    /// Whether this listener of the cluster leads to `part`, a listener of one broker, and verifies it.
    pub fn includes(&self, part: &Self) -> bool {
        let has_addresses = part.addresses.iter().all(|address| self.addresses.contains(address));
        let is_behind_balancer = self.has_load_balancer && !part.has_load_balancer;
        self.name == part.name && (has_addresses || is_behind_balancer) && self.trust.includes(&part.trust)
    }

    /// Adds another broker's listener of the same name.
    fn add(&mut self, other: &Self) {
        // The addresses of a load balancer replace those of brokers.
        if other.has_load_balancer && !self.has_load_balancer {
            self.has_load_balancer = true;
            self.addresses.clear();
        }
        if other.has_load_balancer == self.has_load_balancer {
            add_missing(&mut self.addresses, &other.addresses);
        }

        self.trust.add(&other.trust);
        // While brokers change the protocol, administrators can use those that still accept them, or do so already.
        if other.accepts_admin && !self.accepts_admin {
            self.accepts_admin = true;
            self.protocol.clone_from(&other.protocol);
        }
    }

    /// Whether an administrator who does not reach this listener can try `other` with the same settings.
    fn can_fall_back_on(&self, other: &Self) -> bool {
        other.accepts_admin
            && self.trust.includes(&other.trust)
            && self.has_load_balancer == other.has_load_balancer
            && (self.has_load_balancer || self.has_one_address == other.has_one_address)
    }
}

impl ClusterDescription {
    /// `listeners` begin with the default listener.
    pub fn new(cluster_id: String, listeners: Vec<PublishedListener>) -> Self {
        let mut bootstrap_servers = Vec::new();
        if let Some((default, others)) = listeners.split_first() {
            bootstrap_servers.clone_from(&default.addresses);
            for other in others.iter().filter(|other| default.can_fall_back_on(other)) {
                add_missing(&mut bootstrap_servers, &other.addresses);
            }
        }
        Self { cluster_id, bootstrap_servers, listeners }
    }

    /// The listener for clients that name none. In a file without listeners, it stands for all of `bootstrap_servers`.
    pub fn default_listener(&self) -> PublishedListener {
        match self.listeners.first() {
            Some(listener) => listener.clone(),
            None => PublishedListener::with_defaults(&self.bootstrap_servers),
        }
    }

    /// All listeners, beginning with [the default one](Self::default_listener).
    pub fn all_listeners(&self) -> Vec<PublishedListener> {
        if self.listeners.is_empty() { vec![self.default_listener()] } else { self.listeners.clone() }
    }
}

/// A listener of the cluster, with the number of brokers that have it.
struct CountedListener {
    listener: PublishedListener,
    brokers: usize,
}

/// Combines the listeners of all brokers by name, and sorts them: the one that suits administrators best comes first.
pub fn merge_listeners<'a>(listeners: impl IntoIterator<Item = &'a PublishedListener>) -> Vec<PublishedListener> {
    let mut merged: Vec<CountedListener> = Vec::new();
    for listener in listeners {
        match merged.iter_mut().find(|counted| counted.listener.name == listener.name) {
            Some(counted) => {
                counted.listener.add(listener);
                counted.brokers += 1;
            }
            None => merged.push(CountedListener { listener: listener.clone(), brokers: 1 }),
        }
    }

    // The sort is stable, so the order in the config decides among equals.
    merged.sort_by_key(|CountedListener { listener, brokers }| {
        Reverse((
            listener.accepts_admin,
            listener.has_tls_and_sasl(),
            *brokers,
            listener.has_load_balancer,
            !listener.has_one_address,
            listener.trust == ListenerTrust::of_cluster(),
            listener.name == DEFAULT_LISTENER_NAME,
        ))
    });
    merged.into_iter().map(|counted| counted.listener).collect()
}

fn add_missing(list: &mut Vec<String>, additions: &[String]) {
    for addition in additions {
        if !list.contains(addition) {
            list.push(addition.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listener(name: &str, address: &str) -> PublishedListener {
        PublishedListener { name: name.to_owned(), ..PublishedListener::with_defaults(&[address.to_owned()]) }
    }

    fn of_company(name: &str, address: &str) -> PublishedListener {
        let trust = ListenerTrust { certificates: vec!["ROOT\n".to_owned()], ..ListenerTrust::default() };
        PublishedListener { trust, ..listener(name, address) }
    }

    fn describe(listeners: &[PublishedListener]) -> ClusterDescription {
        ClusterDescription::new("id".to_owned(), merge_listeners(listeners))
    }

    #[test]
    fn listener_has_the_cas_of_all_brokers() {
        let parts = [listener("clients", "a:1"), of_company("clients", "b:1"), of_company("clients", "c:1")];
        let merged = describe(&parts).default_listener();
        assert_eq!(merged.addresses, ["a:1", "b:1", "c:1"]);
        assert_eq!(merged.trust.pem("OWN"), "OWN\nROOT\n");
        assert!(parts.iter().all(|part| merged.includes(part)));
        assert!(!describe(&parts[..1]).default_listener().includes(&of_company("clients", "a:1")));
        assert_eq!(describe(&parts[1..]).default_listener().trust.pem("OWN"), "ROOT\n");
    }

    #[test]
    fn listener_of_one_broker_is_published_but_not_the_default() {
        let description = describe(&[listener("new", "a:2"), of_company("old", "a:1"), of_company("old", "b:1")]);
        assert_eq!(description.bootstrap_servers, ["a:1", "b:1"]);
        assert_eq!(description.listeners[1], listener("new", "a:2"));
    }

    #[test]
    fn bootstrap_servers_have_only_listeners_with_the_same_ca_and_login() {
        let description = describe(&[
            of_company("company", "a:1"),
            PublishedListener { accepts_admin: false, ..listener("tokens", "a:2") },
            PublishedListener { has_one_address: true, ..listener("public", "a:3") },
            listener("outside", "a:4"),
            listener("clients", "a:5"),
        ]);
        assert_eq!(description.bootstrap_servers, ["a:5", "a:4"]);
        assert_eq!(description.default_listener().addresses, ["a:5"]);
    }

    #[test]
    fn load_balancer_replaces_the_addresses_of_brokers() {
        let balanced = PublishedListener { has_load_balancer: true, ..listener("clients", "balancer:1") };
        let parts = [listener("clients", "a:1"), balanced, listener("clients", "c:1")];
        let merged = describe(&parts).default_listener();
        assert_eq!(merged.addresses, ["balancer:1"]);
        assert!(parts.iter().all(|part| merged.includes(part)));
    }

    #[test]
    fn file_without_listeners_has_one_with_the_clusters_ca() {
        let text = r#"{"cluster_id":"abc","bootstrap_servers":["a:1"]}"#;
        let description: ClusterDescription = serde_json::from_str(text).expect("valid");
        assert_eq!(description.all_listeners(), [listener("clients", "a:1")]);
    }
}
