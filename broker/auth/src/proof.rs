//! The credential with which a client was authenticated. It is kept so that the session can end when the credential changes,
//! expires or is revoked.

use std::fmt;
use std::sync::Arc;

use lockgate_catalog::{ScramCredential, ScramMechanism, UserCredentials};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use crate::sasl::SaslMechanism;
use crate::sasl::plain::strongest_credential;

/// Whether the certificate of a client is revoked by now.
pub type RevocationCheck = Arc<dyn Fn() -> bool + Send + Sync>;

#[derive(Clone)]
pub enum Proof {
    /// The user's credentials that the password was checked against.
    Password(Arc<UserCredentials>),
    /// A token that expires at `ends_ms` (since 1970).
    Token {
        ends_ms: i64,
    },
    Certificate {
        ends_ms: i64,
        is_revoked: Option<RevocationCheck>,
    },
}

impl Proof {
    /// Creates the proof of a client certificate in DER that TLS has verified.
    pub fn of_certificate(certificate: &[u8], is_revoked: Option<RevocationCheck>) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        Some(Self::Certificate { ends_ms: parsed.validity().not_after.timestamp().saturating_mul(1000), is_revoked })
    }

    /// Whether the proof is still valid. `current_credentials` are those that the user has in the catalog now.
    pub fn is_valid(&self, current_credentials: Option<&Arc<UserCredentials>>, now_ms: i64) -> bool {
        match self {
            Self::Password(credentials_at_login) => current_credentials == Some(credentials_at_login),
            Self::Certificate { is_revoked: Some(is_revoked), .. } if is_revoked() => false,
            Self::Token { ends_ms } | Self::Certificate { ends_ms, .. } => now_ms < *ends_ms,
        }
    }

    /// The one credential that a login with this mechanism has checked the password against. `None` without a password.
    pub fn checked_credential(&self, mechanism: SaslMechanism) -> Option<(ScramMechanism, &ScramCredential)> {
        let Self::Password(credentials) = self else { return None };
        let scram_mechanism = match mechanism {
            SaslMechanism::Plain => return strongest_credential(credentials),
            SaslMechanism::ScramSha256 => ScramMechanism::Sha256,
            SaslMechanism::ScramSha512 => ScramMechanism::Sha512,
            SaslMechanism::OauthBearer | SaslMechanism::Gssapi => return None,
        };
        Some((scram_mechanism, credentials.get(&scram_mechanism)?))
    }

    pub fn ends_ms(&self) -> Option<i64> {
        match self {
            Self::Password(_) => None,
            Self::Token { ends_ms } | Self::Certificate { ends_ms, .. } => Some(*ends_ms),
        }
    }
}

/// The keys of a password are never printed.
impl fmt::Debug for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Password(_) => f.write_str("Password"),
            Self::Token { ends_ms } => write!(f, "Token until {ends_ms}"),
            Self::Certificate { ends_ms, .. } => write!(f, "Certificate until {ends_ms}"),
        }
    }
}
