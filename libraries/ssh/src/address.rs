//! The address of an SSH host, `[user@]host[:port]`: parsing and checks.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

/// Characters that OpenSSH refuses in host names, because a config may pass them to a shell, and those with a meaning in `known_hosts`.
const FORBIDDEN_IN_HOST: &str = "'`\"$\\;&<>|(){},/@*?![]";
/// Characters that are refused in user names, because a config may pass them to a shell.
const FORBIDDEN_IN_USER: &str = "'`\";&<>|(){}";

/// A host to connect to. `host` may be an alias from `~/.ssh/config`, which also supplies a missing user or port.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SshAddress {
    pub user: Option<String>,
    pub host: String,
    pub port: Option<u16>,
}

impl SshAddress {
    /// Checks an address that was not parsed from a text.
    pub(crate) fn check(&self) -> Result<(), String> {
        check_host(&self.host)?;
        if let Some(user) = &self.user {
            check_user(user)?;
        }
        if self.port == Some(0) { Err("0 is not a valid port".to_owned()) } else { Ok(()) }
    }
}

impl FromStr for SshAddress {
    type Err = String;

    /// Parses `host`, `user@host:port`, `[::1]:22`, or the same after `ssh://`.
    fn from_str(text: &str) -> Result<Self, String> {
        let invalid_address = |reason: String| {
            format!("{text:?} is not a valid SSH address such as admin@bastion or bastion:2222: {reason}")
        };

        let mut address = text.trim();
        if let Some(url) = address.strip_prefix("ssh://") {
            address = url.strip_suffix('/').unwrap_or(url);
        }

        // A user name may contain `@`, a host name may not.
        let (user, endpoint) = match address.rsplit_once('@') {
            Some((user, endpoint)) => (Some(user.to_owned()), endpoint),
            None => (None, address),
        };
        let (host, port) = host_and_port(endpoint).map_err(invalid_address)?;
        let port = match port {
            Some(port) => Some(port.parse().map_err(|_| invalid_address(format!("{port:?} is not a valid port")))?),
            None => None,
        };

        let address = Self { user, host: host.to_owned(), port };
        address.check().map_err(invalid_address)?;
        Ok(address)
    }
}

/// Splits `host:port`, where an IPv6 address needs brackets if there is a port.
fn host_and_port(endpoint: &str) -> Result<(&str, Option<&str>), String> {
    if let Some(rest) = endpoint.strip_prefix('[') {
        let (host, rest) = rest.split_once(']').ok_or("a closing bracket is missing")?;
        return match rest.strip_prefix(':') {
            Some(port) => Ok((host, Some(port))),
            None if rest.is_empty() => Ok((host, None)),
            None => Err(format!("unexpected {rest:?} after the bracket")),
        };
    }

    match endpoint.split_once(':') {
        Some((host, port)) if !port.contains(':') => Ok((host, Some(port))),
        // Without a colon there is no port. With several, the whole text is an IPv6 address.
        _ => Ok((endpoint, None)),
    }
}

/// Whether the text is an IPv6 address, which may have a zone such as `%eth0`.
fn is_ipv6(host: &str) -> bool {
    let address = host.split_once('%').map_or(host, |(address, _zone)| address);
    address.parse::<Ipv6Addr>().is_ok()
}

fn first_refused(text: &str, forbidden: &str) -> Option<char> {
    text.chars().find(|c| c.is_whitespace() || c.is_control() || forbidden.contains(*c))
}

fn check_host(host: &str) -> Result<(), String> {
    if host.is_empty() {
        Err("the host is missing".to_owned())
    } else if host.starts_with('-') {
        Err("the host must not start with a hyphen".to_owned())
    } else if host.contains(':') && !is_ipv6(host) {
        Err(format!("{host:?} is not a valid IPv6 address"))
    } else if let Some(c) = first_refused(host, FORBIDDEN_IN_HOST) {
        Err(format!("the host must not contain {c:?}"))
    } else {
        Ok(())
    }
}

fn check_user(user: &str) -> Result<(), String> {
    if user.is_empty() {
        Err("the user before the @ is missing".to_owned())
    } else if user.starts_with('-') {
        Err("the user must not start with a hyphen".to_owned())
    } else if let Some(c) = first_refused(user, FORBIDDEN_IN_USER) {
        Err(format!("the user must not contain {c:?}"))
    } else if user.ends_with('\\') {
        Err("the user must not end with a backslash".to_owned())
    } else {
        Ok(())
    }
}

impl fmt::Display for SshAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        match self.port {
            Some(port) if self.host.contains(':') => write!(f, "[{}]:{port}", self.host),
            Some(port) => write!(f, "{}:{port}", self.host),
            None => f.write_str(&self.host),
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use rand::seq::IndexedRandom;

    use super::*;

    fn address(user: Option<&str>, host: &str, port: Option<u16>) -> SshAddress {
        SshAddress { user: user.map(str::to_owned), host: host.to_owned(), port }
    }

    #[test]
    fn address_from_text_has_user_host_and_port() {
        for (text, expected) in [
            ("bastion", address(None, "bastion", None)),
            ("admin@bastion", address(Some("admin"), "bastion", None)),
            ("admin@10.0.0.5:2222", address(Some("admin"), "10.0.0.5", Some(2222))),
            ("me@corp.example@bastion", address(Some("me@corp.example"), "bastion", None)),
            ("::1", address(None, "::1", None)),
            ("[::1]", address(None, "::1", None)),
            ("admin@[fe80::1%eth0]:22", address(Some("admin"), "fe80::1%eth0", Some(22))),
            ("ssh://admin@bastion:22/", address(Some("admin"), "bastion", Some(22))),
            (" bastion\n", address(None, "bastion", None)),
        ] {
            assert_eq!(text.parse(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn address_that_could_be_an_option_or_a_command_is_refused() {
        for text in [
            "",
            "admin@",
            "@bastion",
            "-oProxyCommand=reboot",
            "-l@bastion",
            "$(reboot)",
            "a b",
            "a;b",
            "`id`@bastion",
            "bastion:",
            "bastion:0",
            "bastion:65536",
            "bastion:ssh",
            "[::1",
            "[::1]22",
            "a/b",
            "a\nb",
        ] {
            let error = text.parse::<SshAddress>().expect_err(text);
            assert!(error.contains("SSH address"), "{error}");
        }
    }

    #[test]
    fn random_addresses_survive_being_written_and_read() {
        let mut random = lockgate_seed::rng(1);
        for _ in 0..2_000 {
            let user = [None, Some("root"), Some("a@b"), Some("DOMAIN\\me")].choose(&mut random).expect("not empty");
            let host = ["a", "a.b-c", "10.0.0.1", "::1", "fe80::1%lo"].choose(&mut random).expect("not empty");
            let port = random.random::<bool>().then(|| random.random_range(1..=u16::MAX));
            let address = address(*user, host, port);
            assert_eq!(address.to_string().parse(), Ok(address));
        }
    }

    #[test]
    fn random_text_never_panics() {
        let mut random = lockgate_seed::rng(2);
        for _ in 0..20_000 {
            let length = random.random_range(0..12);
            let text: String =
                (0..length).map(|_| *b"a@:[]-/%\\ 1\n".choose(&mut random).expect("some") as char).collect();
            if let Ok(address) = text.parse::<SshAddress>() {
                assert_eq!(address.to_string().parse(), Ok(address), "{text:?}");
            }
        }
    }
}
