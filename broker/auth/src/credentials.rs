//! Passwords and tokens that arrive over HTTP. SASL checks them, so the same users and rules apply as for Kafka's clients.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::audit::AuditLog;
use super::sasl::{SaslAuthenticator, SaslMechanism, SaslStep, mechanism_name};
use super::{Principal, Session};

pub enum HttpCredentials {
    Password { user: String, password: String },
    Token(String),
}

impl HttpCredentials {
    /// Parses the header `Authorization`, with the scheme Basic or Bearer.
    pub fn from_header(header: &str) -> Option<Self> {
        let (scheme, value) = header.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Self::Token(value.trim().to_owned()));
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }

        let decoded = BASE64_STANDARD.decode(value.trim()).ok()?;
        let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
        Some(Self::Password { user: user.to_owned(), password: password.to_owned() })
    }

    pub fn mechanism(&self) -> SaslMechanism {
        match self {
            Self::Password { .. } => SaslMechanism::Plain,
            Self::Token(_) => SaslMechanism::OauthBearer,
        }
    }

    /// Checks the credentials, and writes the result to the audit log with the host and listener of `peer`.
    ///
    /// Returns `None` if they are refused. Otherwise returns the principal and, for a token, its expiry (ms since 1970).
    pub async fn verify(
        &self,
        authenticator: &Arc<SaslAuthenticator>,
        audit: &AuditLog,
        peer: &Session,
    ) -> Option<(Principal, Option<i64>)> {
        let mut exchange = authenticator.session([self.mechanism()].into());
        exchange.handshake(mechanism_name(self.mechanism())).ok()?;
        // This is the message that a SASL client would send for PLAIN or OAUTHBEARER.
        let message = match self {
            Self::Password { user, password } => format!("\0{user}\0{password}"),
            Self::Token(token) => format!("n,,\x01auth=Bearer {token}\x01\x01"),
        };

        match exchange.authenticate(message.as_bytes()).await {
            SaslStep::Done { principal, ends_ms, .. } => {
                let session = Session { principal, ..peer.clone() };
                audit.log_login(&session, mechanism_name(self.mechanism()));
                Some((session.principal, ends_ms))
            }
            SaslStep::Failed(failure) | SaslStep::Rejected { failure, .. } => {
                let reason = failure.reason.unwrap_or_default();
                audit.log_authentication_failure(failure.claimed.as_deref(), peer.host, &peer.listener, &reason);
                None
            }
            // This does not happen, because both mechanisms decide on the first message.
            SaslStep::Continue(_) => None,
        }
    }
}
