//! Names of clients and services.

use std::fmt;

/// A Kerberos principal, such as `alice@EXAMPLE.COM` or `kafka/broker1.example.com@EXAMPLE.COM`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Name {
    pub components: Vec<String>,
    pub realm: String,
}

impl Name {
    /// Compares names regardless of ASCII case. Active Directory ignores the case of service names, so a ticket has the
    /// client's spelling, which may differ from the keytab's.
    pub(crate) fn eq_ignore_case(&self, other: &Self) -> bool {
        self.realm.eq_ignore_ascii_case(&other.realm)
            && self.components.len() == other.components.len()
            && self.components.iter().zip(&other.components).all(|(one, other)| one.eq_ignore_ascii_case(other))
    }

    /// The host, if the name is `service/host`.
    pub(crate) fn host_of(&self, service: &str) -> Option<&str> {
        match self.components.as_slice() {
            [first, host] if first.eq_ignore_ascii_case(service) => Some(host),
            _ => None,
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.components.join("/"), self.realm)
    }
}
