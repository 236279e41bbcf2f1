//! The section `[schema_registry]`.

use std::net::SocketAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{ClientCertificates, ListenerSettings, SaslMechanism, SecurityProtocol};

/// The registry and its listener. The keys mean the same as in [`ListenerSettings`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SchemaRegistrySettings {
    /// Whether the broker serves the [schema registry](schema-registry.md). Set it on all brokers.
    pub enabled: bool,
    /// Address of the REST API.
    pub bind: SocketAddr,
    /// As for a listener: SSL means HTTPS, and SASL means that each request needs the header `Authorization`.
    pub protocol: SecurityProtocol,
    /// `PLAIN` for passwords (HTTP Basic), `OAUTHBEARER` for bearer tokens.
    pub mechanisms: Vec<SaslMechanism>,
    /// As for a listener.
    pub client_certificates: ClientCertificates,
    /// As for a listener.
    pub client_ca_file: Option<PathBuf>,
    /// As for a listener.
    pub client_crl_file: Option<PathBuf>,
    /// As for a listener.
    pub principal_mapping_rules: Vec<String>,
    /// As for a listener.
    pub allowed_super_users: Vec<String>,
    /// As for a listener. The broker's own certificate has the hosts of all listeners.
    pub certificate_file: Option<PathBuf>,
    /// As for a listener.
    pub key_file: Option<PathBuf>,
}

impl Default for SchemaRegistrySettings {
    fn default() -> Self {
        Self {
            enabled: false,
            bind: SocketAddr::from(([127, 0, 0, 1], 8081)),
            protocol: SecurityProtocol::SaslSsl,
            mechanisms: vec![SaslMechanism::Plain],
            client_certificates: ClientCertificates::None,
            client_ca_file: None,
            client_crl_file: None,
            principal_mapping_rules: Vec::new(),
            allowed_super_users: Vec::new(),
            certificate_file: None,
            key_file: None,
        }
    }
}

impl SchemaRegistrySettings {
    /// The settings of the registry's listener. `None` if the registry is off.
    pub fn listener(&self) -> Option<ListenerSettings> {
        if !self.enabled {
            return None;
        }

        Some(ListenerSettings {
            name: "schema_registry".to_owned(),
            bind: self.bind,
            protocol: self.protocol,
            mechanisms: self.mechanisms.clone(),
            client_certificates: self.client_certificates,
            client_ca_file: self.client_ca_file.clone(),
            client_crl_file: self.client_crl_file.clone(),
            principal_mapping_rules: self.principal_mapping_rules.clone(),
            allowed_super_users: self.allowed_super_users.clone(),
            certificate_file: self.certificate_file.clone(),
            key_file: self.key_file.clone(),
            ..ListenerSettings::default()
        })
    }
}
