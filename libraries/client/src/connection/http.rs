//! One HTTP request over the sockets that connections to brokers use, so that it can go through the SSH host.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;

use super::stream::Socket;
use super::{ConnectionError, TlsCredentials, tcp};
use crate::error::{Error, ErrorContext, Result};
use crate::tunnel::{SharedSshSession, TunnelError};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Sends a request to `host:port` on a new connection. Returns the status and the body of the response.
pub(crate) async fn send(
    server: &str,
    tls: Option<&TlsCredentials>,
    ssh: Option<&SharedSshSession>,
    request: hyper::Request<Full<Bytes>>,
) -> Result<(u16, Bytes)> {
    let what = format!("{} {}", request.method(), request.uri());
    let mut socket = open_socket(server, ssh).await?;
    if let Some(tls) = tls {
        let context = ErrorContext { server, operation: &what, user_and_mechanism: None, timeout: CONNECT_TIMEOUT };
        socket = match tls.connect(server, socket).await {
            Ok(tls_socket) => Box::new(tls_socket),
            Err(ConnectionError::Io(error)) => return Err(Error::unreachable(server, error.to_string())),
            Err(error) => return Err(context.connection_error(error)),
        };
    }

    exchange(socket, request).await.map_err(|error| Error::Connection {
        what,
        server: server.to_owned(),
        reason: error.to_string(),
    })
}

async fn exchange(
    socket: Box<dyn Socket>,
    request: hyper::Request<Full<Bytes>>,
) -> Result<(u16, Bytes), Box<dyn std::error::Error + Send + Sync>> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(socket)).await?;
    // This task does the socket's I/O for `sender`.
    tokio::spawn(connection);

    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?.to_bytes();
    Ok((head.status.as_u16(), body))
}

async fn open_socket(server: &str, ssh: Option<&SharedSshSession>) -> Result<Box<dyn Socket>> {
    if let Some(ssh) = ssh {
        return match ssh.open_tcp(server, CONNECT_TIMEOUT).await {
            Ok(socket) => Ok(Box::new(socket)),
            Err(TunnelError::Host(error)) => Err(Error::Ssh(error)),
            Err(TunnelError::Broker(reason)) => Err(Error::unreachable(server, reason)),
        };
    }

    let allow_any_address = |_| true;
    match tokio::time::timeout(CONNECT_TIMEOUT, tcp::connect(server, allow_any_address)).await {
        Ok(Ok(socket)) => Ok(Box::new(socket)),
        Ok(Err(error)) => Err(Error::unreachable(server, error.to_string())),
        Err(_) => Err(Error::unreachable(server, format!("no answer within {CONNECT_TIMEOUT:?}"))),
    }
}
