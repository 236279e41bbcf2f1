//! The address that a broker of the source advertises.

use std::ops::Deref;

use lockgate_config::host_and_port;

/// A valid `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ServerAddress(String);

impl ServerAddress {
    /// Returns `None` if the host or the port is invalid.
    pub(super) fn new(host: &str, port: i32) -> Option<Self> {
        let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
        let address = if is_bare_ipv6 { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        host_and_port(&address).is_ok().then_some(Self(address))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Deref for ServerAddress {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}
