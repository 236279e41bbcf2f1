//! Turns the failures of connections into errors with advice for the user.

use std::time::Duration;

use lockgate_extensions::BrokerProblem;

use super::Error;
use crate::connection::{ConnectionError, KerberosLogin, MskLogin, TokenLogin};
use crate::tunnel::TunnelError;

/// How rustls' messages name a certificate of X.509 version 1, for which it has no variant.
pub(crate) const VERSION_1_CERTIFICATE: &str = "UnsupportedCertVersion";

/// Why a server has refused a login.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginRefusal {
    /// The listener has the protocol SSL or PLAINTEXT. Ansible's module for users searches the message for
    /// `ILLEGAL_SASL_STATE`.
    #[error("this listener has no SASL (ILLEGAL_SASL_STATE)")]
    ListenerWithoutSasl,
    #[error("{0}")]
    Other(String),
}

/// The details that turn a low-level error into a useful message. The error comes from a connection, or from krafka.
pub(crate) struct ErrorContext<'a> {
    pub(crate) server: &'a str,
    /// What was being done, such as the name of a request.
    pub(crate) operation: &'a str,
    pub(crate) user_and_mechanism: Option<(&'a str, &'static str)>,
    pub(crate) timeout: Duration,
}

impl ErrorContext<'_> {
    pub(crate) fn connection_error(&self, error: ConnectionError) -> Error {
        let server = self.server.to_owned();
        let what = self.operation.to_owned();
        match error {
            ConnectionError::NotSent => {
                Error::Connection { what, server, reason: "the server closed the connection".to_owned() }
            }
            ConnectionError::Io(error) => Error::Connection { what, server, reason: error.to_string() },
            ConnectionError::Timeout => Error::Timeout { what, server, after: self.timeout },
            ConnectionError::Tls(reason) => tls_error(server, &reason),
            ConnectionError::Authentication(reason) => self.authentication_error(&reason),
            ConnectionError::ListenerWithoutSasl => self.refused_login(LoginRefusal::ListenerWithoutSasl),
            ConnectionError::Credential(error) => *error,
            ConnectionError::Malformed(reason) => Error::Answer { what, server, reason },
            ConnectionError::Settings(reason) => Error::Settings(reason),
            ConnectionError::Tunnel(TunnelError::Host(error)) => Error::Ssh(error),
            ConnectionError::Tunnel(TunnelError::Broker(reason)) => Error::unreachable(&server, reason),
        }
    }

    pub(crate) fn authentication_error(&self, reason: &str) -> Error {
        self.refused_login(LoginRefusal::Other(reason.trim_end_matches(['.', ' ']).to_owned()))
    }

    fn refused_login(&self, reason: LoginRefusal) -> Error {
        let (user, mechanism) = self.user_and_mechanism.unwrap_or(("", ""));
        Error::Authentication { server: self.server.to_owned(), user: user.to_owned(), mechanism, reason }
    }
}

pub(super) fn client_name(user: &str) -> String {
    if user.is_empty() { "this client".to_owned() } else { format!("the user {user:?}") }
}

pub(super) fn login_advice(mechanism: &str, reason: &LoginRefusal) -> &'static str {
    if *reason == LoginRefusal::ListenerWithoutSasl {
        return "Remove the SASL settings, or use the port of a listener with SASL. With mutual TLS, the client certificate is the login.";
    }
    match mechanism {
        TokenLogin::MECHANISM => "Check the token's issuer, audience and expiry; the broker's log has the cause.",
        MskLogin::MECHANISM => "Check the AWS region, this machine's clock, and the permission kafka-cluster:Connect.",
        KerberosLogin::MECHANISM => "Check the service name and the host name; the broker's log has the cause.",
        _ => "Check the user name, the password and the mechanism.",
    }
}

/// The error for a failed TLS handshake, with a hint that is chosen by the words in rustls' message. krafka passes on only that text.
pub(crate) fn tls_error(server: String, message: &str) -> Error {
    let reason = message.trim_start_matches("TLS handshake failed: ").trim_end_matches('.').to_owned();
    let hint = if reason.contains("UnknownIssuer") || reason.contains("BadSignature") {
        "The server's certificate is not signed by the CA in use: check the CA file, and that the address belongs to this cluster."
    } else if reason.contains("not valid for name") || reason.contains("NotValidForName") {
        "The server's certificate is for another name: connect to that name, or set the TLS server name."
    } else if reason.contains(VERSION_1_CERTIFICATE) {
        "The server's certificate is X.509 version 1, which has no subjectAltName: issue it again with one, or use a listener with the broker's own certificate."
    } else if reason.contains("xpired") {
        // Without its first letter, the word matches both "Expired" and "expired".
        "The certificate has expired: renew it, and check this machine's clock."
    } else if reason.contains("CertificateRevoked") {
        "The client certificate, or a CA that issued it, is revoked: get a new certificate."
    } else if reason.contains("CertificateRequired") || reason.contains("alert: HandshakeFailure") {
        "The server may ask for a client certificate: set client certificate and key."
    } else if reason.contains("BadCertificate") || reason.contains("UnknownCA") || reason.contains("CertificateUnknown")
    {
        "The server does not accept the client certificate."
    } else if reason.contains("corrupt message") || reason.contains("InvalidContentType") {
        "The server does not speak TLS on this port: check the port, or switch TLS off."
    } else {
        "Check that the port is a TLS listener and that the CA and certificates are this cluster's."
    };
    Error::Tls { server, reason, hint }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreachableServer {
    pub server: String,
    pub cause: UnreachableCause,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnreachableCause {
    #[error("connection reset")]
    Reset,
    /// The server accepts the connection, but does not answer as the profile expects.
    #[error("connection closed; the port may expect TLS, or SASL, or neither of them")]
    Closed,
    #[error("{0}")]
    Other(String),
}

impl UnreachableCause {
    /// Shortens the message of a socket error to words that are the same on every operating system.
    pub(crate) fn of_socket_error(message: &str) -> Self {
        let lower = message.to_ascii_lowercase();
        for cause in ["connection refused", "network is unreachable", "no route to host"] {
            if lower.contains(cause) {
                return Self::Other(cause.to_owned());
            }
        }

        if lower.contains("connection reset") {
            Self::Reset
        } else if lower.contains("lookup") || lower.contains("name or service not known") || lower.contains("resolve") {
            Self::Other("host name not found".to_owned())
        } else if lower.contains("closed") {
            Self::Closed
        } else {
            Self::Other(message.to_owned())
        }
    }

    /// Whether a Lockgate broker has said that it refuses connections because of its bucket.
    fn is_refusal_of_broker(&self) -> bool {
        matches!(self, Self::Other(reason) if reason.starts_with(BrokerProblem::REFUSAL))
    }
}

pub(super) fn unreachable_advice(tried: &[UnreachableServer]) -> String {
    if tried.iter().any(|server| server.cause.is_refusal_of_broker()) {
        return "Check the bucket, and the brokers' credentials and permissions for it.".to_owned();
    }
    format!("Check the addresses, that the broker runs, and the firewall.{}", closing_advice(tried))
}

/// A hint if a server has closed the connection, and otherwise an empty text. A broker without a controller closes
/// connections before the TLS handshake, so it cannot send the reason itself.
fn closing_advice(tried: &[UnreachableServer]) -> &'static str {
    let was_closed =
        tried.iter().any(|server| matches!(server.cause, UnreachableCause::Reset | UnreachableCause::Closed));
    if !was_closed {
        return "";
    }
    " A broker also resets connections beyond limits.connections, limits.connections_per_address or its open files; its log \
     says so. One of a cluster closes connections while it has no controller, as in an outage of the bucket; its /readyz has the reason."
}

pub(super) fn list_servers(tried: &[UnreachableServer]) -> String {
    tried.iter().map(|UnreachableServer { server, cause }| format!("{server} ({cause})")).collect::<Vec<_>>().join(", ")
}
