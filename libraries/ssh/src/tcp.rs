//! The TCP connection to a host that is reached directly.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::time::timeout;

use crate::config::{AddressFamily, HostConfig};
use crate::error::SshError;

/// Resolves the host name and tries its addresses in turn, each with its own time limit.
pub(crate) async fn connect(
    host_for_messages: &str,
    config: &HostConfig,
    step_timeout: Duration,
) -> Result<TcpStream, SshError> {
    let HostConfig { host_name, port, .. } = config;
    let real_name = if host_for_messages.contains(host_name) { String::new() } else { format!(" ({host_name})") };
    let problem = |reason: String| {
        SshError::Unreachable(format!("cannot connect over SSH to {host_for_messages}{real_name}: {reason}"))
    };

    let lookup = lookup_host((host_name.as_str(), *port));
    let addresses = within(step_timeout, "name lookup", lookup).await.map_err(|error| problem(error.to_string()))?;

    let mut reason = "the name resolves to no address".to_owned();
    for address in addresses.filter(|address| is_of_family(address, config.address_family)) {
        match within(step_timeout, "TCP connection", connect_to(address, config)).await {
            Ok(stream) => return Ok(stream),
            // Do not repeat an IP address that the message already shows.
            Err(error) if host_for_messages.contains(&address.ip().to_string()) => reason = error.to_string(),
            Err(error) => reason = format!("{address}: {error}"),
        }
    }
    Err(problem(reason))
}

/// Runs a step with a time limit, whose error names the step.
async fn within<T>(step_timeout: Duration, step: &str, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match timeout(step_timeout, work).await {
        Ok(result) => result,
        Err(_) => {
            Err(io::Error::new(ErrorKind::TimedOut, format!("{step} timed out after {} s", step_timeout.as_secs())))
        }
    }
}

fn is_of_family(address: &SocketAddr, family: AddressFamily) -> bool {
    match family {
        AddressFamily::Any => true,
        AddressFamily::V4 => address.is_ipv4(),
        AddressFamily::V6 => address.is_ipv6(),
    }
}

async fn connect_to(address: SocketAddr, config: &HostConfig) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(name) = &config.bind_address {
        let problem = |error: io::Error| io::Error::new(error.kind(), format!("BindAddress {name}: {error}"));
        let mut candidates = lookup_host((name.as_str(), 0)).await.map_err(problem)?;
        let Some(local) = candidates.find(|own| own.is_ipv4() == address.is_ipv4()) else {
            return Err(problem(ErrorKind::AddrNotAvailable.into()));
        };
        socket.bind(local).map_err(problem)?;
    }

    let stream = socket.connect(address).await?;
    // Requests are small, and the client waits for each response.
    let _ = stream.set_nodelay(true);
    Ok(stream)
}
