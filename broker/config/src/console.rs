//! The section `[console]`.

use serde::{Deserialize, Serialize};
use url::{Host, Url};

use super::limits::MAX_CLUSTER_NAME_CHARS;
use super::validate::ConfigProblems;
use super::{Config, Subnet};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ConsoleSettings {
    /// What each page calls this cluster, such as `production`. By default its id.
    pub cluster_name: Option<String>,
    /// The console's URL at a [reverse proxy](console.md#behind-a-reverse-proxy), such as
    /// `https://ops.example.com/kafka`. The operations listener then serves the console under this URL only.
    pub public_url: Option<String>,
    /// Addresses or subnets of reverse proxies. Only in their requests, the last address of `X-Forwarded-For` is the
    /// client's.
    pub trusted_proxies: Vec<Subnet>,
    /// Whether the console accepts a password or single sign-on alone, although the listeners that accept these also
    /// require a client certificate.
    pub login_without_certificate: bool,
}

impl Config {
    /// Whether the operations listener serves the console.
    pub fn serves_console(&self) -> bool {
        self.http.console.unwrap_or(self.http.bind.ip().is_loopback() || self.console.public_url.is_some())
    }
}

impl ConsoleSettings {
    /// The parsed public URL. `None` if it is not set or not valid.
    pub fn public_url(&self) -> Option<Url> {
        let url = Url::parse(self.public_url.as_deref()?).ok()?;

        let is_loopback = match url.host()? {
            Host::Domain(name) => name == "localhost",
            Host::Ipv4(address) => address.is_loopback(),
            Host::Ipv6(address) => address.is_loopback(),
        };
        let is_secure = url.scheme() == "https" || (url.scheme() == "http" && is_loopback);
        if !is_secure {
            return None;
        }

        let has_login = !url.username().is_empty() || url.password().is_some();
        let has_parameters = url.query().is_some() || url.fragment().is_some();
        if has_login || has_parameters {
            return None;
        }

        // The path becomes part of links and cookies without escaping.
        let path = url.path();
        let has_safe_characters = path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte));
        if !has_safe_characters || path.contains("//") {
            return None;
        }
        Some(url)
    }

    pub(super) fn check(&self, problems: &mut ConfigProblems) {
        problems.require(
            self.public_url.is_none() || self.public_url().is_some(),
            "console.public_url",
            "must be like https://ops.example.com/kafka: with https (http only on loopback), without user and query, and \
             with only letters, digits and -_. in its path",
        );

        if let Some(name) = &self.cluster_name {
            problems.require(
                (1..=MAX_CLUSTER_NAME_CHARS).contains(&name.chars().count()) && !name.contains(char::is_control),
                "console.cluster_name",
                format!("must be one line of 1 to {MAX_CLUSTER_NAME_CHARS} characters"),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::{load_text, problem};

    #[test]
    fn public_url_is_plain_and_encrypted() {
        for url in ["https://a.example", "https://a.example:8443/kafka/eu-1/", "http://localhost:8080/k"] {
            load_text(&format!("console.public_url = {url:?}"), &[]).expect(url);
        }
        for url in ["a/b", "http://a.example", "https://u:hunter2@a", "https://a?b", "https://a//b", "https://a/~b;c"] {
            let problem = problem(&format!("console.public_url = {url:?}"));
            assert!(problem.contains("console.public_url") && !problem.contains("hunter2"), "{problem}");
        }
        assert!(problem("console.cluster_name = ''").contains("one line"));
    }

    #[test]
    fn public_url_turns_the_console_on_and_no_proxy_is_trusted_by_default() {
        let mut config = load_text("", &[]).expect("defaults");
        assert!(config.console.trusted_proxies.is_empty());
        config.http.bind.set_ip([0, 0, 0, 0].into());
        assert!(!config.serves_console());
        config.console.public_url = Some("https://a.example".to_owned());
        assert!(config.serves_console());
        config.http.console = Some(false);
        assert!(!config.serves_console());
    }
}
