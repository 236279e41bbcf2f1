//! Opens a socket to a host that may have several addresses, some of them out of reach.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// How long an attempt may run before the next address is tried in parallel, as RFC 8305 recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Firewalls drop idle connections, and the Terraform provider may keep one
/// for minutes without a request.
const IDLE_TIME_BEFORE_KEEPALIVE: Duration = Duration::from_secs(60);

/// Whether a connection to an address may be opened. It gets resolved addresses, so that no host name can bypass it.
pub type AddressFilter = fn(IpAddr) -> bool;

/// The allowed addresses of `host:port`. Fails if the filter refuses all of its addresses.
pub(super) async fn resolve(server: &str, is_allowed: AddressFilter) -> io::Result<Vec<SocketAddr>> {
    let (allowed, refused): (Vec<_>, Vec<_>) = lookup_host(server).await?.partition(|address| is_allowed(address.ip()));
    match refused.first() {
        Some(address) if allowed.is_empty() => {
            let reason = format!("connections to {} are not allowed", address.ip());
            Err(io::Error::new(io::ErrorKind::PermissionDenied, reason))
        }
        _ => Ok(allowed),
    }
}

/// Connects to the first allowed address of `host:port` that accepts.
pub(super) async fn connect(server: &str, is_allowed: AddressFilter) -> io::Result<TcpStream> {
    let mut addresses = resolve(server, is_allowed).await?.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");

    loop {
        if let Some(address) = addresses.next() {
            attempts.push(TcpStream::connect(address));
        }
        let Ok(finished_attempt) = timeout(ATTEMPT_DELAY, attempts.next()).await else {
            // The running attempts are slow, so the next address joins them.
            continue;
        };

        match finished_attempt {
            Some(Ok(socket)) => {
                socket.set_nodelay(true)?;
                SockRef::from(&socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(IDLE_TIME_BEFORE_KEEPALIVE))?;
                return Ok(socket);
            }
            Some(Err(error)) => last_error = error,
            // No attempt is running, and no address is left.
            None => return Err(last_error),
        }
    }
}
