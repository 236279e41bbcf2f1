//! Obtains tokens with OAuth's client credentials grant (RFC 6749, section 4.4).

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use lockgate_common::Secret;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, StatusCode, header, redirect};
use serde::Deserialize;
use url::{Host, Url};

use super::tcp::{self, AddressFilter};
use super::tls::{TlsCredentials, system_authorities};
use super::token::{Token, TokenSource};
use super::token_sources::no_token;
use crate::error::{Error, Result};

/// The request is part of a login.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// Twice the longest token that brokers accept.
const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// The error codes of RFC 6749. They are the only part of a response body that an error may quote, because the URL could
/// point at an internal service whose responses must not be revealed.
const QUOTABLE_ERROR_CODES: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];

/// Where client credentials are exchanged for tokens.
#[derive(Clone, Copy, Debug)]
pub struct TokenEndpoint<'a> {
    pub url: &'a str,
    /// The trusted CA certificates as PEM text, or `None` for those of the system.
    pub ca_pem: Option<&'a str>,
    /// Decides which IP addresses may be connected to.
    pub is_allowed: AddressFilter,
}

#[derive(Debug)]
pub struct ClientCredentials {
    client: Client,
    url: Url,
    client_id: String,
    client_secret: Secret,
    scope: Option<String>,
    /// Whether the id and the secret were form-encoded in the last request that the issuer accepted.
    encoded_worked_last: AtomicBool,
}

/// The client id and secret as they are sent in HTTP Basic authentication.
#[derive(PartialEq)]
struct BasicAuth {
    id: String,
    secret: String,
}

fn form_encoded(text: &str) -> String {
    url::form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// A TLS config that trusts the CA certificates in `ca_pem`, or else those of the system.
fn tls_config(ca_pem: Option<&str>) -> Result<rustls::ClientConfig> {
    let ca_pem = ca_pem.map(str::to_owned).or_else(system_authorities);
    let ca_pem = ca_pem.ok_or_else(|| unusable_endpoint("this machine has no CA certificates; set its CA"))?;
    let credentials = TlsCredentials { ca_pem, client: None, server_name: None };
    credentials.client_config().map_err(|reason| Error::Settings(format!("Token endpoint: {reason}")))
}

/// An HTTP client that resolves host names only to the addresses that `filter` allows.
fn http_client(tls: rustls::ClientConfig, filter: AddressFilter) -> Result<Client> {
    // Proxies and redirects are off, because both could lead to an address that the filter does not see.
    Client::builder()
        .timeout(REQUEST_TIMEOUT)
        .no_proxy()
        .redirect(redirect::Policy::none())
        .pool_max_idle_per_host(0)
        .user_agent(concat!("lockgate/", env!("CARGO_PKG_VERSION")))
        .tls_backend_preconfigured(tls)
        .dns_resolver(Arc::new(FilteringResolver(filter)))
        .build()
        .map_err(|error| unusable_endpoint(&error.to_string()))
}

impl ClientCredentials {
    /// Checks the settings, and sends nothing yet.
    pub fn new(
        endpoint: TokenEndpoint<'_>,
        client_id: &str,
        client_secret: Secret,
        scope: Option<&str>,
    ) -> Result<Self> {
        let url = parse_url(endpoint.url, endpoint.is_allowed).map_err(|reason| unusable_endpoint(&reason))?;

        let client = if url.scheme() == "https" {
            http_client(tls_config(endpoint.ca_pem)?, endpoint.is_allowed)?
        } else {
            let unused_tls = no_tls().map_err(|error| unusable_endpoint(&error.to_string()))?;
            // Without TLS, the secret must not leave this machine.
            http_client(unused_tls, |address| address.is_loopback())?
        };

        Ok(Self {
            client,
            url,
            client_id: client_id.to_owned(),
            client_secret,
            scope: scope.map(str::to_owned),
            encoded_worked_last: AtomicBool::new(false),
        })
    }

    /// Requests a token. RFC 6749 (2.3.1) requires the id and the secret to be form-encoded, but some issuers do not decode
    /// them. So there are two variants, plain and encoded. The variant that worked last is tried first, and the other one
    /// after a refusal. If both are refused, the first error is returned.
    async fn request(&self) -> Result<Token, String> {
        let plain = BasicAuth { id: self.client_id.clone(), secret: self.client_secret.expose().to_owned() };
        let encoded = BasicAuth { id: form_encoded(&plain.id), secret: form_encoded(&plain.secret) };
        let encoded_worked_last = self.encoded_worked_last.load(Ordering::Relaxed);
        let (first_auth, second_auth) = if encoded_worked_last { (encoded, plain) } else { (plain, encoded) };

        let (status, body) = self.post(&first_auth).await?;
        let first_result = parse_response(status, &body);
        // Any error status leads to the second attempt, because some issuers answer 500 to a `%` that they cannot decode.
        let variants_are_equal = first_auth == second_auth;
        if status.is_success() || variants_are_equal {
            return first_result;
        }

        let (status, body) = self.post(&second_auth).await?;
        let Ok(second_token) = parse_response(status, &body) else { return first_result };
        self.encoded_worked_last.store(!encoded_worked_last, Ordering::Relaxed);
        Ok(second_token)
    }

    /// Sends one token request. Returns the status and the body of the response.
    async fn post(&self, BasicAuth { id, secret }: &BasicAuth) -> Result<(StatusCode, Vec<u8>), String> {
        let mut form = vec![("grant_type", "client_credentials")];
        if let Some(scope) = &self.scope {
            form.push(("scope", scope));
        }

        let request = self.client.post(self.url.clone()).basic_auth(id, Some(secret));
        let request = request.header(header::ACCEPT, "application/json").form(&form);
        let mut response = request.send().await.map_err(root_cause)?;

        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(root_cause)? {
            if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
                return Err(format!("the response is longer than {MAX_RESPONSE_BYTES} bytes"));
            }
            body.extend_from_slice(&chunk);
        }
        Ok((response.status(), body))
    }
}

impl TokenSource for ClientCredentials {
    fn user(&self) -> &str {
        &self.client_id
    }

    fn fetch(&self) -> BoxFuture<'_, Result<Token>> {
        Box::pin(async move {
            // `no_token` makes an error that shows the URL. Leave out its query, which may contain a secret.
            let origin = self.url[..url::Position::AfterPath].to_owned();
            self.request().await.map_err(|reason| no_token(origin, reason))
        })
    }
}

fn unusable_endpoint(reason: &str) -> Error {
    Error::Settings(format!("The token endpoint cannot be used: {reason}."))
}

/// A TLS config that trusts no server, for an `http` URL. The HTTP client needs a config even if it never uses TLS.
fn no_tls() -> Result<rustls::ClientConfig, rustls::Error> {
    let builder = rustls::ClientConfig::builder_with_provider(Arc::new(lockgate_common::crypto::ring_provider()));
    Ok(builder
        .with_safe_default_protocol_versions()?
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth())
}

/// Parses and checks the endpoint's URL. No error quotes the URL, which may contain a secret.
fn parse_url(text: &str, is_allowed: AddressFilter) -> Result<Url, String> {
    let url = Url::parse(text).map_err(|error| format!("it is not a valid URL ({error})"))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err("its URL must not contain a user name or password".to_owned());
    }

    let address = match url.host() {
        Some(Host::Ipv4(address)) => Some(IpAddr::from(address)),
        Some(Host::Ipv6(address)) => Some(IpAddr::from(address)),
        Some(Host::Domain(_)) | None => None,
    };
    // A literal address is checked here, because it never reaches the resolver.
    if let Some(address) = address
        && !is_allowed(address)
    {
        return Err(format!("connections to {address} are not allowed"));
    }

    let is_loopback = url.host_str() == Some("localhost") || address.is_some_and(|address| address.is_loopback());
    match url.scheme() {
        "https" => Ok(url),
        "http" if is_loopback => Ok(url),
        _ => Err("its URL must begin with https://, unless the host is loopback".to_owned()),
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TokenResponse {
    access_token: Option<String>,
    /// The token's lifetime in seconds, which some issuers send as a string.
    expires_in: serde_json::Value,
    error: Option<String>,
}

fn parse_response(status: StatusCode, body: &[u8]) -> Result<Token, String> {
    let response: TokenResponse = serde_json::from_slice(body).unwrap_or_default();
    if !status.is_success() {
        return Err(match QUOTABLE_ERROR_CODES.iter().find(|code| response.error.as_deref() == Some(**code)) {
            Some(code) => format!("HTTP status {status}, {code}; check the client id, the secret and the scope"),
            None => format!("HTTP status {status}"),
        });
    }

    let value = response.access_token.ok_or("the response is not JSON with an access_token")?;
    let seconds = match &response.expires_in {
        serde_json::Value::String(text) => text.parse().ok(),
        number => number.as_u64(),
    };
    // A lifetime of zero means "unknown": each connection then gets a token of its own.
    Ok(Token { value: Secret::new(value), lifetime: Duration::from_secs(seconds.unwrap_or(0)) })
}

/// The message of the innermost error, without the URL, which may contain a secret.
fn root_cause(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut cause: &dyn std::error::Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// Resolves a host name to those of its addresses that the filter allows.
struct FilteringResolver(AddressFilter);

impl Resolve for FilteringResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let is_allowed = self.0;
        Box::pin(async move {
            // The lookup needs a port. Any will do, because the HTTP client replaces it with that of the URL.
            let addresses = tcp::resolve(&format!("{}:0", name.as_str()), is_allowed).await?;
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    #[test]
    fn url_needs_https_or_loopback_and_an_allowed_address() {
        let is_allowed: AddressFilter = |address| address != IpAddr::from([192, 0, 2, 1]);
        for url in ["https://idp.example/token?a=b", "http://localhost:1/", "http://127.0.0.1:1/", "http://[::1]:1/"] {
            assert!(parse_url(url, is_allowed).is_ok(), "{url}");
        }
        for (url, expected) in [
            ("http://idp.example/hunter2", "must begin with https://"),
            ("http://localhost.example/", "must begin with https://"),
            ("file:///etc/hunter2", "must begin with https://"),
            ("https://app:hunter2@idp.example/", "user name or password"),
            ("hunter2", "not a valid URL"),
            ("https://192.0.2.1/", "192.0.2.1 are not allowed"),
            ("https://0xc0000201/", "192.0.2.1 are not allowed"),
        ] {
            let reason = parse_url(url, is_allowed).expect_err(url);
            assert!(reason.contains(expected) && !reason.contains("hunter2"), "{url}: {reason}");
        }
    }

    #[test]
    fn response_has_its_lifetime_as_a_number_or_a_string_or_not_at_all() {
        for (field, seconds) in
            [(r#","expires_in":60"#, 60), (r#","expires_in":"60""#, 60), (r#","expires_in":-1"#, 0), ("", 0)]
        {
            let body = format!(r#"{{"access_token":"t"{field}}}"#);
            let token = parse_response(StatusCode::OK, body.as_bytes()).expect("a token");
            assert_eq!((token.value.expose(), token.lifetime.as_secs()), ("t", seconds), "{body}");
        }
    }

    #[test]
    fn error_shows_only_the_status_and_a_standard_code() {
        let body = br#"{"error":"invalid_client","error_description":"hunter2","access_token":"hunter2"}"#;
        assert!(
            parse_response(StatusCode::UNAUTHORIZED, body)
                .expect_err("refused")
                .contains("401 Unauthorized, invalid_client")
        );
        let mut random = lockgate_seed::rng(3);
        for _ in 0..2_000 {
            let mut changed = body.to_vec();
            changed[random.random_range(0..body.len())] = random.random();
            for status in [StatusCode::OK, StatusCode::FOUND, StatusCode::BAD_REQUEST] {
                match parse_response(status, &changed) {
                    Ok(_) => assert_eq!(status, StatusCode::OK),
                    Err(reason) => assert!(!reason.contains("hunter"), "{reason}"),
                }
            }
        }
    }

    #[tokio::test]
    async fn name_that_resolves_to_refused_addresses_is_not_dialled() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        listener.set_nonblocking(true).expect("non-blocking");
        let url = format!("https://localhost:{}/token?key=hunter2", listener.local_addr().expect("an address").port());
        let ca_pem = Some(lockgate_common::pem::testing::CERTIFICATE);
        let endpoint = TokenEndpoint { url: &url, ca_pem, is_allowed: |_| false };
        let source = ClientCredentials::new(endpoint, "app", "hunter2".into(), None).expect("valid");
        let message = source.fetch().await.expect_err("refused").to_string();
        assert!(message.contains("are not allowed") && !message.contains("hunter2"), "{message}");
        assert!(listener.accept().is_err());
    }
}
