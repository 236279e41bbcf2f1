//! Parses and compares the network addresses in settings.

use std::net::{IpAddr, SocketAddr};

use lockgate_common::limits;

/// Whether the addresses cannot both be bound. Port 0 never collides, since the system selects a free port.
pub(super) fn collide(one: SocketAddr, other: SocketAddr) -> bool {
    if one.port() == 0 || one.port() != other.port() {
        return false;
    }
    covers(one.ip(), other.ip()) || covers(other.ip(), one.ip())
}

/// Whether a socket that is bound to `bind_address` also occupies `address`.
fn covers(bind_address: IpAddr, address: IpAddr) -> bool {
    if !bind_address.is_unspecified() {
        return bind_address == address;
    }
    // [::] covers all addresses, and 0.0.0.0 all IPv4 addresses.
    bind_address.is_ipv6() || address.is_ipv4()
}

/// Splits `host:port`. IPv6 addresses have brackets.
pub fn host_and_port(text: &str) -> Result<(&str, u16), String> {
    let form_error = || format!("{text:?} does not have the form host:port");
    let (host, port) = text.rsplit_once(':').ok_or_else(form_error)?;
    let port = port.parse::<u16>().ok().filter(|port| *port != 0).ok_or_else(form_error)?;

    let host = parse_host(host).ok_or_else(form_error)?;
    if host.is_empty() || host.len() > limits::HOST_NAME {
        return Err(form_error());
    }
    if host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified()) {
        return Err(format!("{text:?} is not an address that clients can connect to"));
    }
    Ok((host, port))
}

/// Returns an IPv6 address without its brackets, and any other host as it is. `None` if the host is malformed.
fn parse_host(host: &str) -> Option<&str> {
    if let Some(after_bracket) = host.strip_prefix('[') {
        let address = after_bracket.strip_suffix(']')?;
        let is_ipv6 = address.parse::<std::net::Ipv6Addr>().is_ok();
        return is_ipv6.then_some(address);
    }

    let has_valid_characters =
        host.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'));
    has_valid_characters.then_some(host)
}
