//! What a client was authenticated with. A Kafka connection outlives its password or certificate, as in Apache Kafka; a session of
//! the console must not.

use std::fmt;
use std::sync::Arc;

use lockgate_catalog::UserCredentials;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

#[derive(Clone)]
pub enum Proof {
    /// The user's credentials that the password was checked against.
    Password(Arc<UserCredentials>),
    /// `ends_ms` is since 1970.
    Token {
        ends_ms: i64,
    },
    Certificate {
        ends_ms: i64,
    },
}

impl Proof {
    /// From a client certificate in DER that TLS has verified.
    pub fn of_certificate(certificate: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        Some(Self::Certificate { ends_ms: parsed.validity().not_after.timestamp().saturating_mul(1000) })
    }

    /// Whether it is still valid. `current` are the credentials that the user has in the catalog.
    pub fn is_valid(&self, current: Option<&Arc<UserCredentials>>, now_ms: i64) -> bool {
        match self {
            Self::Password(checked) => current == Some(checked),
            Self::Token { ends_ms } | Self::Certificate { ends_ms } => now_ms < *ends_ms,
        }
    }
}

/// Without the keys of a password.
impl fmt::Debug for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Password(_) => f.write_str("Password"),
            Self::Token { ends_ms } => write!(f, "Token until {ends_ms}"),
            Self::Certificate { ends_ms } => write!(f, "Certificate until {ends_ms}"),
        }
    }
}
