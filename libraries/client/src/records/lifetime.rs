//! Tells krafka when its SASL session with a broker expires.
//!
//! For some mechanisms, the local proxy logs in to the broker in krafka's place, so only the proxy learns the session's
//! lifetime. Kafka's protocol carries a lifetime only in a SASL response. So krafka logs in to the proxy with a dummy
//! password, and gets the real lifetime in the answer. It then replaces the connection in time, and loses no request.

use std::io;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use kafka_protocol::messages::{ResponseHeader, SaslAuthenticateResponse, SaslHandshakeResponse};
use kafka_protocol::protocol::{Encodable, HeaderVersion, decode_request_header_from_buffer};
use krafka::auth::AuthConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const MAX_SASL_REQUEST_BYTES: u32 = 1 << 10;
/// The size of the API key, the version and the correlation id, which every request has (bytes).
const MIN_REQUEST_BYTES: u32 = 8;
const UNLIMITED_LIFETIME_MS: i64 = 0;

/// krafka's security settings when the proxy logs in for it: no TLS, and the dummy password.
pub(crate) fn relayed_security() -> AuthConfig {
    AuthConfig::sasl_plain("relay", "relay")
}

/// Accepts krafka's dummy login, and reports the lifetime of the real login. `None` means that it does not expire.
pub(super) async fn tell_lifetime(client: &mut TcpStream, lifetime: Option<Duration>) -> io::Result<()> {
    let lifetime_ms = match lifetime {
        Some(lifetime) => i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX),
        None => UNLIMITED_LIFETIME_MS,
    };

    respond(client, &SaslHandshakeResponse::default()).await?;
    respond(client, &SaslAuthenticateResponse::default().with_session_lifetime_ms(lifetime_ms)).await
}

/// Reads one request, ignores its body, and answers with `response`.
async fn respond<R: Encodable + HeaderVersion>(client: &mut TcpStream, response: &R) -> io::Result<()> {
    let length = client.read_u32().await?;
    if !(MIN_REQUEST_BYTES..=MAX_SASL_REQUEST_BYTES).contains(&length) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "not a SASL request"));
    }

    let mut request = vec![0; length as usize];
    client.read_exact(&mut request).await?;
    let header = decode_request_header_from_buffer(&mut Bytes::from(request)).map_err(io::Error::other)?;

    let version = header.request_api_version;
    let mut body = Vec::new();
    let response_header = ResponseHeader::default().with_correlation_id(header.correlation_id);
    response_header.encode(&mut body, R::header_version(version)).map_err(io::Error::other)?;
    response.encode(&mut body, version).map_err(io::Error::other)?;

    let mut frame = Vec::new();
    frame.put_u32(body.len() as u32);
    frame.extend(body);
    client.write_all(&frame).await
}
