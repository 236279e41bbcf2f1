//! Translates the errors of krafka into this crate's errors.

use krafka::KrafkaError;

use crate::ErrorCode;
use crate::error::{BrokerError, Error, ErrorContext, NAMESPACE_LIMIT_HINT, error_code, tls_error};

impl ErrorContext<'_> {
    pub(crate) fn krafka_error(&self, error: &KrafkaError) -> Error {
        let server = self.server.to_owned();
        let what = self.operation.to_owned();

        match error {
            // krafka uses `Auth` both for a refused login and for a failed TLS handshake. It counts as a refused login if it has
            // no underlying error, and the profile has a user.
            KrafkaError::Auth { message, source: None } if self.user_and_mechanism.is_some() => {
                self.authentication_error(login_failure_reason(message))
            }
            KrafkaError::Auth { message, .. } => tls_error(server, message),
            // A TLS alert from the server arrives as an I/O error.
            KrafkaError::Network(io) if io.to_string().contains("alert") => tls_error(server, &io.to_string()),
            KrafkaError::Network(io) => Error::Connection { what, server, reason: io.to_string() },
            KrafkaError::Timeout { .. } => Error::Timeout { what, server, after: self.timeout },
            // A group's responses have no message, so name the likely cause.
            KrafkaError::Broker { code: code @ krafka::error::ErrorCode::PolicyViolation, .. } => {
                let message = format!("refused while {what}; {NAMESPACE_LIMIT_HINT}");
                Error::Broker(BrokerError { code: error_code(code.to_i16()), message: Some(message) })
            }
            // krafka's message is advice for programmers, so only the broker's error code is kept.
            KrafkaError::Broker { code, .. } => Error::Broker(BrokerError {
                code: error_code(code.to_i16()),
                message: Some(format!("refused while {what}")),
            }),
            KrafkaError::UnknownTopic { topic } => Error::Broker(BrokerError {
                code: ErrorCode::UnknownTopicOrPartition,
                message: Some(format!("the topic {topic}")),
            }),
            KrafkaError::Config { message } => Error::Settings(format!("{message}.")),
            KrafkaError::Protocol { message, .. } => Error::Answer { what, server, reason: message.clone() },
            other => Error::Failed { what, reason: other.to_string() },
        }
    }
}

/// The reason for a failed login, without the texts that krafka puts around it.
fn login_failure_reason(message: &str) -> &str {
    message
        .trim_end_matches(['.', ' ', '-'])
        .trim_start_matches("SASL authentication failed: ")
        .trim_start_matches("SASL authentication step failed: ")
        .trim_start_matches("SASL handshake failed: ")
        .trim_start_matches("SaslAuthenticationFailed - ")
}
