//! Where the console is: under `/console` at the machine's own addresses, or under the public URL of a reverse proxy.

use std::net::{IpAddr, SocketAddr};

use hyper::HeaderMap;
use hyper::header::HOST;
use hyper::http::uri::Authority;
use lockgate_config::Subnet;
use url::Url;

use super::{PageError, ROOT};

pub enum Site {
    /// `hosts` are the names of this machine, besides `localhost`.
    Own {
        tls: bool,
        hosts: Vec<String>,
    },
    Public(Url),
}

/// The console's address as the browser sees it.
pub(super) struct Address {
    pub(super) origin: String,
    /// The path above all pages, without a slash at its end.
    pub(super) root: String,
    pub(super) is_secure: bool,
    /// The port, or 0 for the scheme's default.
    pub(super) port: u16,
}

impl Address {
    pub(super) fn of(url: &Url) -> Self {
        Self {
            origin: url.origin().ascii_serialization(),
            root: url.path().trim_end_matches('/').to_owned(),
            is_secure: url.scheme() == "https",
            port: url.port().unwrap_or(0),
        }
    }
}

impl Site {
    /// The address at which the browser has asked.
    /// Unknown host names are refused, against DNS rebinding: another site can point its name at this machine.
    /// IP addresses cannot be misused in that way.
    pub(super) fn address(&self, headers: &HeaderMap) -> Result<Address, PageError> {
        let authority = headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
        match self {
            Self::Own { tls, hosts } => {
                let Some(authority) = authority.filter(|authority| is_own_host(authority.host(), hosts)) else {
                    return Err(PageError::new(
                        421,
                        "Open the console by an IP address, or by a host that the broker advertises. Behind a reverse proxy, set console.public_url.",
                    ));
                };

                Ok(Address {
                    origin: format!("{}://{authority}", if *tls { "https" } else { "http" }),
                    root: ROOT.to_owned(),
                    is_secure: *tls,
                    port: authority.port_u16().unwrap_or(0),
                })
            }
            Self::Public(url) => {
                if !authority.is_some_and(|authority| is_host_of(url, &authority)) {
                    return Err(PageError::new(
                        421,
                        format!("Open the console at {url}. A reverse proxy has to pass the browser's Host header on."),
                    ));
                }

                Ok(Address::of(url))
            }
        }
    }
}

/// Whether a `Host` header names the URL's host. It may omit the port, as nginx's `$host` does.
fn is_host_of(url: &Url, authority: &Authority) -> bool {
    authority.host().eq_ignore_ascii_case(url.host_str().unwrap_or_default())
        && authority.port_u16().is_none_or(|port| Some(port) == url.port_or_known_default())
}

fn is_own_host(host: &str, hosts: &[String]) -> bool {
    let is_ip_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    is_ip_address || host.eq_ignore_ascii_case("localhost") || hosts.iter().any(|name| name.eq_ignore_ascii_case(host))
}

/// The browser's IP address. That is the peer's, unless the peer is a trusted proxy. Then it is the last address in
/// `X-Forwarded-For`, which the proxy has added. Earlier addresses are ignored, because the client can forge them.
pub(super) fn client_address(peer: IpAddr, headers: &HeaderMap, trusted: &[Subnet]) -> Result<IpAddr, PageError> {
    if !trusted.iter().any(|subnet| subnet.contains(peer)) {
        return Ok(peer);
    }
    let Some(last_header) = headers.get_all("x-forwarded-for").iter().next_back() else { return Ok(peer) };

    let entries = String::from_utf8_lossy(last_header.as_bytes());
    let last_entry = entries.rsplit(',').next().unwrap_or_default().trim();
    // Some load balancers add the client's port.
    let address =
        last_entry.parse::<IpAddr>().or_else(|_| last_entry.parse::<SocketAddr>().map(|address| address.ip()));
    address
        .map(|address| address.to_canonical())
        .map_err(|_| PageError::invalid("The proxy's X-Forwarded-For header does not end with an IP address."))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: &'static str, values: &[&str]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(name, value.parse().expect("a value"));
        }
        headers
    }

    #[test]
    fn public_url_decides_host_origin_and_secure() {
        let site = Site::Public("https://ops.example:8443/kafka/".parse().expect("a URL"));
        for host in ["ops.example", "OPS.example:8443"] {
            let address = site.address(&headers("host", &[host])).expect(host);
            assert_eq!(
                (&*address.origin, &*address.root, address.is_secure),
                ("https://ops.example:8443", "/kafka", true)
            );
        }
        for host in ["ops.example:1", "127.0.0.1:9644", "other.example"] {
            assert!(site.address(&headers("host", &[host])).is_err_and(|error| error.status == 421), "{host}");
        }
    }

    #[test]
    fn only_the_last_address_from_a_trusted_proxy_counts() {
        let trusted: [Subnet; 2] = ["10.0.0.0/24", "::1"].map(|text| text.parse().expect("a subnet"));
        let client = |peer: &str, values: &[&str]| {
            let found =
                client_address(peer.parse().expect("an address"), &headers("x-forwarded-for", values), &trusted);
            found.map_or_else(|error| error.status.to_string(), |address| address.to_string())
        };
        assert_eq!(client("10.0.0.1", &["192.0.2.1", "192.0.2.2, 192.0.2.3"]), "192.0.2.3");
        assert_eq!(client("::1", &["[::ffff:192.0.2.4]:5000"]), "192.0.2.4");
        assert_eq!(client("10.0.1.1", &["192.0.2.1"]), "10.0.1.1");
        assert_eq!(client("10.0.0.1", &[]), "10.0.0.1");
        assert_eq!(client("10.0.0.1", &["192.0.2.1, unknown"]), "400");
    }
}
