//! The login: SASL PLAIN and SCRAM (KIP-43, KIP-152).

use std::time::Duration;

use kafka_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;
use krafka::error::ErrorCode;

use super::ConnectionError;
use super::stream::MessageStream;
use crate::error::code_name;
use crate::profile::{Credential, SaslMechanism};
use crate::scram::{ScramClient, ScramMechanism};

/// The first version that has the broker accept the messages of a mechanism in SaslAuthenticate.
const HANDSHAKE_VERSION: i16 = 1;
/// The first version whose response says how long the login is valid.
const AUTHENTICATE_VERSION: i16 = 1;

/// Logs in. Returns how long the login is valid, if the broker limits that.
pub(super) async fn authenticate(
    stream: &mut MessageStream,
    credential: &Credential,
) -> Result<Option<Duration>, ConnectionError> {
    let handshake =
        SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(credential.mechanism.name()));
    let response = stream.exchange(HANDSHAKE_VERSION, &handshake).await?;
    if response.error_code != 0 {
        let offered: Vec<_> = response.mechanisms.iter().map(StrBytes::as_str).collect();
        let reason = match offered.is_empty() {
            true => code_name(ErrorCode::from_i16(response.error_code)),
            false => format!("the server offers only {}", offered.join(", ")),
        };
        return Err(ConnectionError::Authentication(reason));
    }
    let last = match credential.mechanism {
        SaslMechanism::Plain => {
            let message = format!("\0{}\0{}", credential.username, credential.password.expose());
            send_message(stream, message).await?
        }
        SaslMechanism::ScramSha256 => exchange_scram(stream, ScramMechanism::Sha256, credential).await?,
        SaslMechanism::ScramSha512 => exchange_scram(stream, ScramMechanism::Sha512, credential).await?,
    };
    let lifetime = u64::try_from(last.session_lifetime_ms).ok().filter(|millis| *millis > 0);
    Ok(lifetime.map(Duration::from_millis))
}

async fn exchange_scram(
    stream: &mut MessageStream,
    mechanism: ScramMechanism,
    credential: &Credential,
) -> Result<SaslAuthenticateResponse, ConnectionError> {
    let failed = |reason: String| ConnectionError::Authentication(reason);
    let client = ScramClient::new(mechanism, &credential.username, credential.password.clone());
    let challenge = send_message(stream, client.first_message()).await?.auth_bytes;
    // Thousands of hash rounds would hold up the runtime's other work.
    let proof = tokio::task::spawn_blocking(move || client.prove(&challenge))
        .await
        .map_err(|_| failed("the login was interrupted".to_owned()))?
        .map_err(failed)?;
    let last = send_message(stream, proof.final_message).await?;
    proof.verifier.verify(&last.auth_bytes).map_err(failed)?;
    Ok(last)
}

async fn send_message(
    stream: &mut MessageStream,
    message: String,
) -> Result<SaslAuthenticateResponse, ConnectionError> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    let response = stream.exchange(AUTHENTICATE_VERSION, &request).await?;
    if response.error_code == 0 {
        return Ok(response);
    }
    let message = response.error_message.as_deref().map(str::trim).filter(|message| !message.is_empty());
    let name = || code_name(ErrorCode::from_i16(response.error_code));
    Err(ConnectionError::Authentication(message.map_or_else(name, str::to_owned)))
}
