//! The login: SASL PLAIN, SCRAM, OAUTHBEARER, AWS_MSK_IAM and GSSAPI (KIP-43, KIP-152, KIP-255).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;
use lockgate_common::Secret;
use tokio::time::Instant;

use super::ConnectionError;
use super::kerberos::{KerberosExchange, KerberosLogin, KerberosStep};
use super::msk::{MskLogin, SignedMessage};
use super::stream::MessageStream;
use super::token::TokenLogin;
use crate::ErrorCode;
use crate::error::{code_name, error_code};
use crate::profile::{Credential, SaslMechanism};
use crate::scram::{ScramClient, ScramMechanism};

/// The first version after which SASL messages are wrapped in SaslAuthenticate requests.
const HANDSHAKE_VERSION: i16 = 1;
/// The first version whose response says how long the login is valid.
const AUTHENTICATE_VERSION: i16 = 1;

/// How a client proves who it is.
#[derive(Clone, Debug)]
pub enum Login {
    Password(Credential),
    /// Shared, so that all connections use one token.
    Token(Arc<TokenLogin>),
    Msk(Arc<MskLogin>),
    Kerberos(Arc<KerberosLogin>),
}

/// The secret that a client presents in one login at one broker.
pub(super) enum Proof<'a> {
    Password(&'a Credential),
    /// A token, with the login whose cache has to discard it if the broker refuses it.
    Token(&'a TokenLogin, Secret),
    Signature(SignedMessage),
    /// A Kerberos exchange, with its first message.
    Ticket(KerberosExchange, Vec<u8>),
}

impl Login {
    /// Kafka's name of the SASL mechanism.
    pub fn mechanism(&self) -> &'static str {
        match self {
            Self::Password(credential) => credential.mechanism.name(),
            Self::Token(_) => TokenLogin::MECHANISM,
            Self::Msk(_) => MskLogin::MECHANISM,
            Self::Kerberos(_) => KerberosLogin::MECHANISM,
        }
    }

    /// The user's name for error messages. Empty if the settings have none.
    pub(crate) fn user(&self) -> &str {
        match self {
            Self::Password(credential) => &credential.username,
            Self::Token(login) => login.user(),
            Self::Msk(_) => "",
            Self::Kerberos(login) => login.principal().unwrap_or_default(),
        }
    }

    /// Gets the token, signature or ticket for the broker on `host`.
    pub(super) async fn proof(&self, host: &str) -> crate::Result<Proof<'_>> {
        Ok(match self {
            Self::Password(credential) => Proof::Password(credential),
            Self::Token(login) => Proof::Token(login, login.token(Instant::now()).await?),
            Self::Msk(login) => Proof::Signature(login.message(host).await?),
            Self::Kerberos(login) => {
                let (exchange, first_message) = login.start(host).await?;
                Proof::Ticket(exchange, first_message)
            }
        })
    }
}

/// Logs in. Returns how long the login is valid, if the broker limits that.
pub(super) async fn authenticate(
    stream: &mut MessageStream,
    mechanism: &'static str,
    proof: Proof<'_>,
) -> Result<Option<Duration>, ConnectionError> {
    choose_mechanism(stream, mechanism).await?;

    let last_response = match proof {
        Proof::Password(credential) => match credential.mechanism {
            SaslMechanism::Plain => exchange_plain(stream, credential).await?,
            SaslMechanism::ScramSha256 => exchange_scram(stream, ScramMechanism::Sha256, credential).await?,
            SaslMechanism::ScramSha512 => exchange_scram(stream, ScramMechanism::Sha512, credential).await?,
        },
        Proof::Token(login, token) => exchange_token(stream, login, token).await?,
        Proof::Signature(message) => exchange_signature(stream, message).await?,
        Proof::Ticket(exchange, first_message) => exchange_ticket(stream, exchange, first_message).await?,
    };

    // A broker that sets no limit sends a lifetime of zero.
    match u64::try_from(last_response.session_lifetime_ms) {
        Ok(0) | Err(_) => Ok(None),
        Ok(millis) => Ok(Some(Duration::from_millis(millis))),
    }
}

/// Does the SASL handshake, which tells the broker the mechanism. Fails if the broker does not offer it.
async fn choose_mechanism(stream: &mut MessageStream, mechanism: &'static str) -> Result<(), ConnectionError> {
    let handshake = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism));
    let response = stream.exchange(HANDSHAKE_VERSION, &handshake).await?;
    if response.error_code == 0 {
        return Ok(());
    }

    if response.error_code == ErrorCode::IllegalSaslState.code() {
        return Err(ConnectionError::ListenerWithoutSasl);
    }

    let offered: Vec<_> = response.mechanisms.iter().map(StrBytes::as_str).collect();
    let reason = if offered.is_empty() {
        code_name(error_code(response.error_code))
    } else {
        format!("the server offers only {}", offered.join(", "))
    };
    Err(ConnectionError::Authentication(reason))
}

/// Replaces the reason of an authentication error by a generic one if it contains the secret. A server may quote a secret
/// that it refuses.
fn without_secret(error: ConnectionError, secret: &Secret) -> ConnectionError {
    match error {
        ConnectionError::Authentication(reason) if reason.contains(secret.expose().trim()) => {
            ConnectionError::Authentication(code_name(ErrorCode::SaslAuthenticationFailed))
        }
        error => error,
    }
}

async fn exchange_plain(
    stream: &mut MessageStream,
    credential: &Credential,
) -> Result<SaslAuthenticateResponse, ConnectionError> {
    // RFC 4616: an empty authorization id, the user and the password, separated by NUL.
    let message = format!("\0{}\0{}", credential.username, credential.password.expose());
    send_message(stream, message).await.map_err(|error| without_secret(error, &credential.password))
}

async fn exchange_signature(
    stream: &mut MessageStream,
    message: SignedMessage,
) -> Result<SaslAuthenticateResponse, ConnectionError> {
    let SignedMessage { json, session_token } = message;
    send_message(stream, json).await.map_err(|error| match &session_token {
        Some(token) => without_secret(error, token),
        None => error,
    })
}

async fn exchange_token(
    stream: &mut MessageStream,
    login: &TokenLogin,
    token: Secret,
) -> Result<SaslAuthenticateResponse, ConnectionError> {
    let result = send_token(stream, login, &token).await;

    // Remove a refused token from the cache, so that the next login fetches a new one.
    if matches!(result, Err(ConnectionError::Authentication(_))) {
        login.discard(&token).await;
    }
    result.map_err(|error| without_secret(error, &token))
}

async fn send_token(
    stream: &mut MessageStream,
    login: &TokenLogin,
    token: &Secret,
) -> Result<SaslAuthenticateResponse, ConnectionError> {
    let response = send_message(stream, login.first_message(token)).await?;
    if response.auth_bytes.is_empty() {
        return Ok(response);
    }

    // A response with content is a refusal. RFC 7628 has the client confirm it with `\x01`, and only then does the
    // server log the failure.
    let _ = send_message(stream, "\x01".to_owned()).await;
    Err(ConnectionError::Authentication(String::from_utf8_lossy(&response.auth_bytes).into_owned()))
}

async fn exchange_ticket(
    stream: &mut MessageStream,
    mut exchange: KerberosExchange,
    mut message: Vec<u8>,
) -> Result<SaslAuthenticateResponse, ConnectionError> {
    loop {
        let challenge = send_message(stream, message).await?.auth_bytes;
        match exchange.respond(&challenge).map_err(failed)? {
            KerberosStep::Continue(next) => message = next,
            KerberosStep::Last(last) => return send_message(stream, last).await,
        }
    }
}

async fn exchange_scram(
    stream: &mut MessageStream,
    mechanism: ScramMechanism,
    credential: &Credential,
) -> Result<SaslAuthenticateResponse, ConnectionError> {
    let client = ScramClient::new(mechanism, &credential.username, credential.password.clone());
    let challenge = send_message(stream, client.first_message()).await?.auth_bytes;

    // Thousands of hash rounds would hold up the runtime's other work.
    let answer = tokio::task::spawn_blocking(move || client.prove(&challenge))
        .await
        .map_err(|_| failed("the login was interrupted"))?
        .map_err(failed)?;

    let last_response = send_message(stream, answer.final_message).await?;
    // The server has to prove in turn that it has the user's credential.
    answer.verifier.verify(&last_response.auth_bytes).map_err(failed)?;
    Ok(last_response)
}

async fn send_message(
    stream: &mut MessageStream,
    message: impl Into<Bytes>,
) -> Result<SaslAuthenticateResponse, ConnectionError> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    let response = stream.exchange(AUTHENTICATE_VERSION, &request).await?;
    if response.error_code == 0 {
        return Ok(response);
    }

    let reason = match response.error_message.as_deref().map(str::trim) {
        Some(message) if !message.is_empty() => message.to_owned(),
        _ => code_name(error_code(response.error_code)),
    };
    Err(ConnectionError::Authentication(reason))
}

fn failed(reason: impl ToString) -> ConnectionError {
    ConnectionError::Authentication(reason.to_string())
}
