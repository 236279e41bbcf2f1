//! The config section `[kerberos]`.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The broker's keys for GSSAPI, and how the names in tickets become principals.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct KerberosSettings {
    /// File with the broker's keys. It is read for each login, so it can be replaced at any time.
    pub keytab: Option<PathBuf>,
    /// First part of the broker's names in the keytab: `kafka` in `kafka/HOST@REALM`.
    pub service_name: String,
    /// The realm whose clients the rule `DEFAULT` accepts; by default that of the broker's key.
    pub default_realm: Option<String>,
    /// [Rules](kerberos.md#names) that map a client's name to a principal, as in Kafka's
    /// `sasl.kerberos.principal.to.local.rules`.
    pub principal_to_local_rules: Vec<String>,
    /// The entries of `super_users` that a ticket may log in as. The others are refused.
    pub allowed_super_users: Vec<String>,
    /// Allowed difference between the clocks of clients, the KDC and the broker (seconds).
    pub clock_skew_seconds: u32,
}

impl Default for KerberosSettings {
    fn default() -> Self {
        Self {
            keytab: None,
            service_name: "kafka".to_owned(),
            default_realm: None,
            principal_to_local_rules: vec!["DEFAULT".to_owned()],
            allowed_super_users: Vec::new(),
            clock_skew_seconds: 300,
        }
    }
}
