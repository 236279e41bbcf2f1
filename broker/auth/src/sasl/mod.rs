//! SASL as a state machine without I/O: the connection passes in the client's messages and sends the responses.
//!
//! [`SaslSession::handshake`] selects a mechanism. [`SaslSession::authenticate`] then takes one message after the other, until
//! it returns [`SaslStep::Done`] or [`SaslStep::Failed`].
//!
//! Between `Start` and `Finished`, a session passes through these [states](SaslState):
//!
//! - PLAIN: `Plain`.
//! - SCRAM: `Scram`, for two messages.
//! - OAUTHBEARER: `Bearer`, and then `Rejected` if the token is refused.
//! - GSSAPI: `Ticket`, and then `Gssapi` if the ticket is accepted.
//!
//! Clients get the same error for an unknown user and a wrong password. The audit log has the reason.

mod gssapi;
pub mod oauthbearer;
pub mod plain;
pub mod scram;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use lockgate_catalog::{Catalog, ScramMechanism};
use lockgate_common::limits::{FRAME_BEFORE_AUTHENTICATION, TOKEN_BYTES};
use serde::{Deserialize, Serialize};

use super::Principal;
use super::kerberos::KerberosVerifier;
use super::token::TokenVerifier;
use gssapi::{GssapiExchange, GssapiProgress};
use plain::PlainVerifier;
use scram::ScramExchange;

/// Iterations of credentials that the broker creates, and of the fake ones for unknown users. Lockgate's and Kafka's
/// tools have the same default, so unknown users look like most others.
pub const DEFAULT_ITERATIONS: u32 = 4096;
/// Failures are answered late, so that guessing passwords takes time (Kafka's
/// `connection.failed.authentication.delay.ms`).
pub const FAILURE_DELAY: Duration = Duration::from_millis(100);
/// Messages with names and nonces of usual lengths are far smaller.
const MAX_MESSAGE_BYTES: usize = 16 * 1024;
/// Active Directory's tickets list the user's groups, and reach 48,000 bytes.
const MAX_GSSAPI_MESSAGE_BYTES: usize = FRAME_BEFORE_AUTHENTICATION;

/// A mechanism that a listener may offer, with its name in the config file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SaslMechanism {
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
    #[serde(rename = "OAUTHBEARER")]
    OauthBearer,
    #[serde(rename = "GSSAPI")]
    Gssapi,
}

impl SaslMechanism {
    /// Whether users log in with a password that the broker keeps.
    pub fn has_password(self) -> bool {
        match self {
            Self::Plain | Self::ScramSha256 | Self::ScramSha512 => true,
            Self::OauthBearer | Self::Gssapi => false,
        }
    }
}

/// Credentials and secrets that all authentications use. A broker has one.
pub struct SaslAuthenticator {
    catalog: Arc<Catalog>,
    plain: PlainVerifier,
    tokens: Option<Arc<TokenVerifier>>,
    kerberos: Option<KerberosVerifier>,
    /// The salts of unknown users stay the same while the broker runs, like those of real users.
    fake_salt_key: [u8; 32],
}

/// The result of one message of an exchange.
#[derive(Debug)]
pub enum SaslStep {
    /// Send these bytes and wait for the client's response.
    Continue(Bytes),
    /// Send these bytes. The client is authenticated, until `ends_ms` (since 1970) if the credential expires.
    Done { principal: Principal, bytes: Bytes, ends_ms: Option<i64> },
    /// The authentication failed, and the client has to acknowledge these bytes before it gets the error. The audit
    /// entry is written now, since the client may disconnect.
    Rejected { challenge: Bytes, failure: SaslFailure },
    /// Send the error and close the connection.
    Failed(SaslFailure),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaslFailure {
    /// The error code is `SaslAuthenticationFailed` or `IllegalSaslState`.
    pub error: ResponseError,
    /// The message for the client. It does not reveal which users exist.
    pub message: String,
    /// The user name that the client claimed, for the audit log.
    pub claimed: Option<String>,
    /// The reason for the audit log. `None` if the entry is already written.
    pub reason: Option<Cow<'static, str>>,
}

impl SaslFailure {
    fn malformed(mechanism: SaslMechanism, reason: &'static str) -> Self {
        Self {
            error: ResponseError::SaslAuthenticationFailed,
            message: format!(
                "Authentication failed: the {} message cannot be read: {reason}",
                mechanism_name(mechanism)
            ),
            claimed: None,
            reason: Some(reason.into()),
        }
    }

    /// Refuses the credentials of a client that has given its name.
    fn refused(mechanism: SaslMechanism, claimed_name: &str, reason: impl Into<Cow<'static, str>>) -> Self {
        Self::invalid_credentials(mechanism, Some(claimed_name.to_owned()), reason.into())
    }

    /// Refuses credentials. `claimed_name` is `None` if they do not reveal a name.
    fn invalid_credentials(mechanism: SaslMechanism, claimed_name: Option<String>, reason: Cow<'static, str>) -> Self {
        Self {
            error: ResponseError::SaslAuthenticationFailed,
            message: format!(
                "Authentication failed during authentication due to invalid credentials with SASL mechanism {}",
                mechanism_name(mechanism)
            ),
            claimed: claimed_name,
            reason: Some(reason),
        }
    }

    /// For a message that no mechanism gets to see: it comes at the wrong time, is too long, or
    /// is for a mechanism that is not configured.
    fn illegal_state(reason: &'static str) -> Self {
        Self {
            error: ResponseError::IllegalSaslState,
            message: reason.to_owned(),
            claimed: None,
            reason: Some(reason.into()),
        }
    }
}

/// The mechanism's name in SaslHandshake.
pub fn mechanism_name(mechanism: SaslMechanism) -> &'static str {
    match mechanism {
        SaslMechanism::Plain => "PLAIN",
        SaslMechanism::ScramSha256 => "SCRAM-SHA-256",
        SaslMechanism::ScramSha512 => "SCRAM-SHA-512",
        SaslMechanism::OauthBearer => "OAUTHBEARER",
        SaslMechanism::Gssapi => "GSSAPI",
    }
}

enum SaslState {
    /// No mechanism is selected.
    Start,
    /// Waits for a user name and a password.
    Plain,
    /// Waits for one of the two messages of SCRAM.
    Scram(Box<ScramExchange>),
    /// Waits for an OAuth token.
    Bearer,
    /// Waits for a Kerberos ticket.
    Ticket,
    /// The Kerberos ticket is accepted. Waits for the further messages of GSSAPI.
    Gssapi(Box<GssapiExchange>),
    /// Waits for the client to acknowledge the error.
    Rejected(SaslFailure),
    /// The exchange has succeeded or failed.
    Finished,
}

impl SaslState {
    fn scram(mechanism: ScramMechanism) -> Self {
        Self::Scram(Box::new(ScramExchange::new(mechanism)))
    }
}

/// The effect of one message: what the connection has to do, and the session's next state.
struct Transition {
    step: SaslStep,
    next_state: SaslState,
}

impl Transition {
    fn finish(step: SaslStep) -> Self {
        Self { step, next_state: SaslState::Finished }
    }

    fn illegal_state(reason: &'static str) -> Self {
        Self::finish(SaslStep::Failed(SaslFailure::illegal_state(reason)))
    }

    fn from_gssapi(progress: GssapiProgress) -> Self {
        match progress {
            GssapiProgress::Continue { reply, exchange } => {
                Self { step: SaslStep::Continue(reply), next_state: SaslState::Gssapi(exchange) }
            }
            GssapiProgress::Finished(step) => Self::finish(step),
        }
    }
}

/// One client's authentication. A reauthentication (KIP-368) uses a new session.
pub struct SaslSession {
    authenticator: Arc<SaslAuthenticator>,
    /// The mechanisms that the listener offers.
    mechanisms: Arc<[SaslMechanism]>,
    state: SaslState,
    selected_mechanism: Option<SaslMechanism>,
}

impl SaslAuthenticator {
    pub fn new(
        catalog: Arc<Catalog>,
        tokens: Option<Arc<TokenVerifier>>,
        kerberos: Option<KerberosVerifier>,
    ) -> Arc<Self> {
        Arc::new(Self { catalog, plain: PlainVerifier::new(), tokens, kerberos, fake_salt_key: rand::random() })
    }

    pub fn tokens(&self) -> Option<&Arc<TokenVerifier>> {
        self.tokens.as_ref()
    }

    /// Starts an authentication with the listener's mechanisms.
    pub fn session(self: &Arc<Self>, mechanisms: Arc<[SaslMechanism]>) -> SaslSession {
        SaslSession { authenticator: self.clone(), mechanisms, state: SaslState::Start, selected_mechanism: None }
    }

    async fn check_password(&self, message: &[u8]) -> Transition {
        let step = self.plain.authenticate(&self.catalog.image().users, message).await;
        Transition::finish(step)
    }

    fn advance_scram(&self, exchange: ScramExchange, message: &[u8]) -> Transition {
        let users = self.catalog.image().users.clone();
        let (step, next_exchange) = exchange.advance(&users, &self.fake_salt_key, message);
        match next_exchange {
            Some(exchange) => Transition { step, next_state: SaslState::Scram(Box::new(exchange)) },
            None => Transition::finish(step),
        }
    }

    /// Processes the first message of OAUTHBEARER. If the token is rejected, the client has to acknowledge that next.
    async fn check_bearer_token(&self, message: &[u8]) -> Transition {
        let Some(tokens) = &self.tokens else {
            return Transition::illegal_state("no issuer of tokens is configured");
        };
        let step = oauthbearer::authenticate(tokens, message).await;
        let next_state = match &step {
            // The caller audits this step, so the failure that follows needs no reason.
            SaslStep::Rejected { failure, .. } => SaslState::Rejected(SaslFailure { reason: None, ..failure.clone() }),
            _ => SaslState::Finished,
        };
        Transition { step, next_state }
    }

    /// Processes the first message of GSSAPI. If the ticket is valid, the exchange continues.
    async fn check_ticket(&self, message: &[u8]) -> Transition {
        let Some(kerberos) = &self.kerberos else {
            return Transition::illegal_state("no keytab is configured");
        };
        // The future is boxed, because the future of each connection would otherwise have space for it.
        let progress = Box::pin(GssapiExchange::start(kerberos, message)).await;
        Transition::from_gssapi(progress)
    }
}

impl SaslSession {
    /// Names of the mechanisms that the listener offers.
    pub fn mechanisms(&self) -> impl Iterator<Item = &'static str> {
        self.mechanisms.iter().map(|mechanism| mechanism_name(*mechanism))
    }

    pub fn mechanism(&self) -> Option<SaslMechanism> {
        self.selected_mechanism
    }

    /// Selects the mechanism. Fails with `UnsupportedSaslMechanism`, or `IllegalSaslState` within an exchange.
    pub fn handshake(&mut self, mechanism: &str) -> Result<(), ResponseError> {
        if !matches!(self.state, SaslState::Start) {
            return Err(ResponseError::IllegalSaslState);
        }
        let selected_mechanism = self.mechanisms.iter().copied().find(|offered| mechanism_name(*offered) == mechanism);
        let selected_mechanism = selected_mechanism.ok_or(ResponseError::UnsupportedSaslMechanism)?;

        self.selected_mechanism = Some(selected_mechanism);
        self.state = match selected_mechanism {
            SaslMechanism::Plain => SaslState::Plain,
            SaslMechanism::ScramSha256 => SaslState::scram(ScramMechanism::Sha256),
            SaslMechanism::ScramSha512 => SaslState::scram(ScramMechanism::Sha512),
            SaslMechanism::OauthBearer => SaslState::Bearer,
            SaslMechanism::Gssapi => SaslState::Ticket,
        };
        Ok(())
    }

    /// Selects GSSAPI if the frame is the first token of a GSSAPI login, and returns whether it did. Kafka supported
    /// GSSAPI before SaslHandshake existed, and the client library sarama still logs in without a handshake.
    pub fn select_by_token(&mut self, frame: &[u8]) -> bool {
        if !lockgate_kerberos::is_initial_token(frame) {
            return false;
        }
        self.handshake(mechanism_name(SaslMechanism::Gssapi)).is_ok()
    }

    /// Processes the client's next message. The first check of a PLAIN password takes milliseconds on a blocking
    /// thread, a token with an unknown key may wait for the issuer, and a ticket for the keytab. Everything else is immediate.
    pub async fn authenticate(&mut self, message: &[u8]) -> SaslStep {
        // The session stays finished if the message is too long, or if this future is dropped.
        let state = std::mem::replace(&mut self.state, SaslState::Finished);
        if message.len() > self.max_message_bytes() {
            return SaslStep::Failed(SaslFailure::illegal_state("the message is longer than any SASL mechanism needs"));
        }

        let Transition { step, next_state } = match state {
            SaslState::Start => Transition::illegal_state("SaslHandshake has to choose a mechanism first"),
            SaslState::Plain => self.authenticator.check_password(message).await,
            SaslState::Scram(exchange) => self.authenticator.advance_scram(*exchange, message),
            SaslState::Bearer => self.authenticator.check_bearer_token(message).await,
            SaslState::Rejected(failure) => Transition::finish(SaslStep::Failed(failure)),
            SaslState::Ticket => self.authenticator.check_ticket(message).await,
            SaslState::Gssapi(exchange) => Transition::from_gssapi(exchange.advance(message)),
            SaslState::Finished => Transition::illegal_state("the authentication is over"),
        };
        self.state = next_state;
        step
    }

    fn max_message_bytes(&self) -> usize {
        match self.selected_mechanism {
            Some(SaslMechanism::Gssapi) => MAX_GSSAPI_MESSAGE_BYTES,
            Some(SaslMechanism::OauthBearer) => TOKEN_BYTES,
            _ => MAX_MESSAGE_BYTES,
        }
    }
}

#[cfg(test)]
mod tests;
