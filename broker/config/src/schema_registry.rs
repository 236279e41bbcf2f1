//! The section `[schema_registry]`.

use std::net::SocketAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{ClientCertificates, ListenerSettings, SaslMechanism, SecurityProtocol};

/// The registry and its listener. The keys mean the same as in [`ListenerSettings`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SchemaRegistrySettings {
    pub enabled: bool,
    pub bind: SocketAddr,
    pub protocol: SecurityProtocol,
    /// PLAIN is HTTP's scheme Basic, and OAUTHBEARER is Bearer.
    pub mechanisms: Vec<SaslMechanism>,
    pub client_certificates: ClientCertificates,
    pub client_ca_file: Option<PathBuf>,
    pub client_crl_file: Option<PathBuf>,
    pub principal_mapping_rules: Vec<String>,
    pub certificate_file: Option<PathBuf>,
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
            certificate_file: None,
            key_file: None,
        }
    }
}

impl SchemaRegistrySettings {
    /// The settings of the registry's listener. `None` if the registry is off.
    pub fn listener(&self) -> Option<ListenerSettings> {
        let own = self.clone();
        self.enabled.then(|| ListenerSettings {
            name: "schema_registry".to_owned(),
            bind: own.bind,
            protocol: own.protocol,
            mechanisms: own.mechanisms,
            client_certificates: own.client_certificates,
            client_ca_file: own.client_ca_file,
            client_crl_file: own.client_crl_file,
            principal_mapping_rules: own.principal_mapping_rules,
            certificate_file: own.certificate_file,
            key_file: own.key_file,
            ..ListenerSettings::default()
        })
    }
}
