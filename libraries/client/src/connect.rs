//! A client of the REST API of Kafka Connect. Bodies contain the secrets of connectors, so it logs none.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};
use url::{Host, Position, Url};

use crate::connection::{TlsCredentials, http, system_authorities};
use crate::tunnel::SharedSshSession;
use crate::{Error, Result, Secret, Settings};

/// Longer than the 90 seconds after which a worker gives up, so that the worker's own error arrives first.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(100);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

// Parts of Connect's messages, for causes that have no status of their own.
const ALREADY_EXISTS: &str = "already exists";
const UNKNOWN_CLASS: &str = "Failed to find any class";
const LEADER_UNAVAILABLE: [&str; 3] = ["timed out", "forward REST request", "rebalance"];

#[derive(Clone, Debug, Default)]
pub struct ConnectSettings {
    /// Workers of one Connect cluster, which are tried in turn.
    pub urls: Vec<String>,
    pub user_and_password: Option<(String, Secret)>,
    pub ca_pem: Option<String>,
    pub client_cert_and_key_pem: Option<(String, Secret)>,
    pub allow_plain_http: bool,
}

#[derive(Clone, Debug)]
pub struct ConnectClient {
    urls: Vec<Url>,
    user_and_password: Option<(String, Secret)>,
    tls: TlsCredentials,
    ssh: Option<SharedSshSession>,
}

/// Why a request to Kafka Connect has failed. Its text may quote values of the request, and so secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// A worker responded with this HTTP status and message. `what` names the request and the worker.
    #[error("Stopped while {what}: status {status}, {}.", message.trim_end_matches('.'))]
    Status { what: String, status: u16, message: String },
    /// No worker responded, or the login was refused.
    #[error("{0}")]
    Client(#[from] Error),
}

impl ConnectError {
    /// Whether Connect refuses the config itself. An unknown connector class counts with any status.
    pub fn is_invalid_config(&self) -> bool {
        match self {
            Self::Status { status, message, .. } => *status == 400 || message.contains(UNKNOWN_CLASS),
            Self::Client(_) => false,
        }
    }

    /// Whether the connector already exists. Only the message says so, because a rebalance has the same status.
    pub fn is_duplicate(&self) -> bool {
        matches!(self, Self::Status { message, .. } if message.contains(ALREADY_EXISTS))
    }
}

/// The error of one attempt at one worker.
enum AttemptError {
    /// Another worker, or the same one later, may succeed.
    Transient(ConnectError),
    Permanent(ConnectError),
}

/// The URL path of a connector or plugin. `route` is its first segment, such as `connectors`.
pub fn path(route: &str, name: &str) -> String {
    format!("/{route}/{}", utf8_percent_encode(name, NON_ALPHANUMERIC))
}

impl ConnectClient {
    /// Checks the settings, and opens no connection. It uses `cluster` only for the SSH host.
    pub fn new(settings: ConnectSettings, cluster: &Settings) -> Result<Self> {
        let ssh = match &cluster.ssh {
            Some(ssh) => Some(SharedSshSession::new(ssh.clone(), cluster.cluster_url()?)?),
            None => None,
        };

        // With an SSH host, requests leave this machine encrypted even without TLS.
        let allow_plain_http = settings.allow_plain_http || ssh.is_some();
        let urls = settings.urls.iter().map(|text| parse_url(text, allow_plain_http)).collect::<Result<Vec<_>>>()?;
        if urls.is_empty() {
            return Err(Error::Settings("Kafka Connect has no URL: set connect.urls (LOCKGATE_CONNECT_URLS).".into()));
        }

        let ca_pem = settings.ca_pem.or_else(system_authorities).unwrap_or_default();
        let tls = TlsCredentials { ca_pem, client: settings.client_cert_and_key_pem, server_name: None };
        if tls.client.is_some() {
            tls.check()?;
        }
        Ok(Self { urls, user_and_password: settings.user_and_password, tls, ssh })
    }

    /// Sends a request, and returns the body of the response, or `None` if Connect answers 404. Tries the workers in turn
    /// until `retry_timeout` has passed, as long as they do not answer or are rebalancing.
    pub async fn call(
        &self,
        method: &str,
        path: &str,
        body: Option<&Value>,
        retry_timeout: Duration,
    ) -> Result<Option<Value>, ConnectError> {
        let deadline = Instant::now() + retry_timeout;
        let mut workers = self.urls.iter().cycle();
        let mut attempts = 0;
        loop {
            let url = workers.next().expect("a client has at least one URL");
            attempts += 1;

            let error = match self.call_worker(url, method, path, body).await {
                Ok(response) => return Ok(response),
                Err(AttemptError::Permanent(error)) => return Err(error),
                Err(AttemptError::Transient(error)) => error,
            };

            // The deadline and the pauses apply only after each worker has been tried once.
            let has_tried_all_workers = attempts >= self.urls.len();
            if has_tried_all_workers {
                if Instant::now() >= deadline {
                    return Err(error);
                }
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn call_worker(
        &self,
        url: &Url,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Option<Value>, AttemptError> {
        let (status, response) = self.send(url, method, path, body).await.map_err(|error| match error {
            Error::Unreachable { .. } | Error::Connection { .. } | Error::Timeout { .. } => {
                AttemptError::Transient(error.into())
            }
            _ => AttemptError::Permanent(error.into()),
        })?;

        interpret_response(format!("sending {method} {path} to {url}"), status, response)
    }

    /// Sends one request. Returns the HTTP status and the body, which is null if it is not JSON.
    async fn send(&self, url: &Url, method: &str, path: &str, body: Option<&Value>) -> Result<(u16, Value)> {
        let mut request = hyper::Request::builder()
            .method(method)
            .uri(format!("{}{path}", url.path().trim_end_matches('/')))
            .header(HOST, &url[Position::BeforeHost..Position::AfterPort])
            .header(CONTENT_TYPE, "application/json");
        if let Some((user, password)) = &self.user_and_password {
            let encoded = BASE64_STANDARD.encode(format!("{user}:{}", password.expose()));
            request = request.header(AUTHORIZATION, format!("Basic {encoded}"));
        }
        let request = request.body(body.map(Value::to_string).unwrap_or_default().into());
        let request = request.map_err(|error| Error::Settings(error.to_string()))?;

        let server =
            format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default());
        let tls = if url.scheme() == "https" { Some(&self.tls) } else { None };
        let Ok(response) = timeout(REQUEST_TIMEOUT, http::send(&server, tls, self.ssh.as_ref(), request)).await else {
            return Err(Error::Timeout { what: format!("{method} {path}"), server, after: REQUEST_TIMEOUT });
        };

        let (status, response_body) = response?;
        Ok((status, serde_json::from_slice(&response_body).unwrap_or_default()))
    }
}

/// The body of a successful response, or `None` if Connect has no such object. `what` names the request in errors.
fn interpret_response(what: String, status: u16, response: Value) -> Result<Option<Value>, AttemptError> {
    match status {
        200..=299 => Ok(Some(response)),
        // Connect's own 404 has an `error_code` in the body. A 404 without it comes from the web server of a worker that
        // is still starting, and is treated as transient below.
        404 if response["error_code"] == 404 => Ok(None),
        401 | 403 => {
            let reason = "the login was refused; check connect.username and connect.password".to_owned();
            Err(AttemptError::Permanent(Error::Failed { what, reason }.into()))
        }
        _ => {
            let message = response["message"].as_str().unwrap_or("not a response of Kafka Connect");
            let error = ConnectError::Status { what, status, message: message.to_owned() };
            if is_transient(status, message) {
                Err(AttemptError::Transient(error))
            } else {
                Err(AttemptError::Permanent(error))
            }
        }
    }
}

/// Whether a request that got this response may succeed later.
///
/// Workers answer 404 from their web server while they start, 409 during a rebalance, and 500 while they wait for their
/// leader or cannot reach it.
fn is_transient(status: u16, message: &str) -> bool {
    match status {
        409 => !message.contains(ALREADY_EXISTS),
        500 => LEADER_UNAVAILABLE.iter().any(|words| message.contains(words)),
        404 | 502..=504 => true,
        _ => false,
    }
}

fn is_http_without_login(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https") && url.username().is_empty() && url.password().is_none()
}

fn parse_url(text: &str, allow_plain_http: bool) -> Result<Url> {
    let Some(url) = Url::parse(text).ok().filter(is_http_without_login) else {
        let reason =
            "A URL of Kafka Connect must begin with https:// or http://, and must not contain a user or password.";
        return Err(Error::Settings(reason.to_owned()));
    };

    let is_loopback = match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        Some(Host::Domain(name)) => name == "localhost",
        None => false,
    };
    if url.scheme() == "http" && !is_loopback && !allow_plain_http {
        return Err(Error::Settings(format!(
            "{url} would get the login and the secrets of connectors without encryption. Use https:// or an SSH host, or set \
             connect.allow_plain_http = true."
        )));
    }
    Ok(url)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const ALLOW_PLAIN_HTTP: bool = true;
    const REFUSE_PLAIN_HTTP: bool = false;

    #[test]
    fn plain_http_needs_loopback_or_an_opt_in() {
        for url in ["https://connect.example", "http://localhost:8083", "http://127.0.0.2", "http://[::1]:8083/a"] {
            assert!(parse_url(url, REFUSE_PLAIN_HTTP).is_ok(), "{url}");
        }
        for url in ["http://connect.example", "http://localhost.example", "http://192.0.2.1"] {
            assert!(parse_url(url, REFUSE_PLAIN_HTTP).is_err() && parse_url(url, ALLOW_PLAIN_HTTP).is_ok(), "{url}");
        }
        let refusal = parse_url("https://me:hunter2@connect.example", ALLOW_PLAIN_HTTP).expect_err("it has a password");
        assert!(!refusal.to_string().contains("hunter2"));
    }

    #[tokio::test]
    async fn request_is_repeated_during_a_rebalance_and_at_the_next_worker() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        // It refuses connections, and is bound so that no other test gets its port.
        let closed = tokio::net::TcpSocket::new_v4().expect("a socket");
        closed.bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let urls = [closed.local_addr(), listener.local_addr()].map(|it| format!("http://{}", it.expect("an address")));
        tokio::spawn(async move {
            for (status, body) in
                [(409, r#"{"message":"a rebalance"}"#), (200, "7"), (409, r#"{"message":"already exists"}"#)]
            {
                let (mut socket, _) = listener.accept().await.expect("a connection");
                assert!(socket.read(&mut [0; 4096]).await.expect("a request") > 0);
                let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                socket.write_all(response.as_bytes()).await.expect("written");
            }
        });
        let settings = ConnectSettings { urls: urls.into(), ..ConnectSettings::default() };
        let client = ConnectClient::new(settings, &Settings::default()).expect("valid settings");
        let call = async || client.call("GET", "/", None, Duration::from_secs(600)).await;
        assert_eq!(call().await.expect("the second response"), Some(7.into()));
        let conflict = call().await.expect_err("a conflict");
        assert!(conflict.is_duplicate() && !conflict.is_invalid_config());
        let text = conflict.to_string();
        assert!(text.starts_with("Stopped while sending GET / to http://"), "{text}");
        assert!(text.ends_with(": status 409, already exists."), "{text}");
    }
}
