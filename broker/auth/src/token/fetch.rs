//! Reads an issuer's key set from a file or an HTTP endpoint, with limits for size and time.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use lockgate_common::limits;
use lockgate_common::{pem, text};
use reqwest::{Client, RequestBuilder, Url, redirect};
use rustls::{ClientConfig, RootCertStore};
use thiserror::Error;

use super::discovery::{self, DiscoveryError};
use super::jwk::{JwksError, KeySet};

#[derive(Debug, Error)]
pub enum KeySetError {
    #[error("cannot read {path}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path} contains no valid PEM certificate: {reason}")]
    Authority { path: PathBuf, reason: String },
    #[error("HTTPS cannot be set up: {0}")]
    Tls(String),
    #[error("the location of the key set is not a valid URL: {0}")]
    Url(String),
    #[error("{url} cannot be fetched: {reason}")]
    Http { url: String, reason: String },
    #[error("invalid discovery document at {url}: {source}")]
    Discovery { url: String, source: DiscoveryError },
    #[error("invalid key set in {location}: {source}")]
    Unusable { location: String, source: JwksError },
}

/// Where the JSON Web Key Set is.
pub enum KeySetSource {
    File(PathBuf),
    Endpoint {
        url: Url,
        client: Client,
    },
    /// `url` is that of the discovery document, which is read each time: an issuer may move its keys.
    Discovery {
        issuer: String,
        url: Url,
        client: Client,
    },
}

impl fmt::Display for KeySetSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Endpoint { url, .. } | Self::Discovery { url, .. } => f.write_str(&without_query(url)),
        }
    }
}

/// The URL for messages. Its query is left out, because it may contain a secret.
fn without_query(url: &Url) -> String {
    match url.as_str().split_once('?') {
        Some((start, _)) => format!("{start}?…"),
        None => url.to_string(),
    }
}

pub fn is_url(location: &str) -> bool {
    location.starts_with("https://") || location.starts_with("http://")
}

/// The error in an endpoint's URL, if any. HTTPS is required, because an attacker in the network could insert a key.
pub fn url_problem(location: &str) -> Option<String> {
    let url = match Url::parse(location) {
        Ok(url) => url,
        Err(error) => return Some(format!("is not a valid URL: {error}")),
    };
    if !url.username().is_empty() || url.password().is_some() {
        return Some("must not contain a user name or password, which would appear in logs".to_owned());
    }

    let host = url.host_str().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    let is_loopback = host == "localhost" || address.is_ok_and(|address| address.is_loopback());
    if url.scheme() == "http" && !is_loopback {
        return Some(format!(
            "must begin with https://, since {host} is not loopback: keys would be fetched without TLS"
        ));
    }
    None
}

/// A client for an endpoint of the issuer.
pub fn issuer_client(url: &Url, authorities: Option<&Path>) -> Result<Client, KeySetError> {
    let uses_tls = url.scheme() == "https";
    Client::builder()
        .tls_backend_preconfigured(tls_config(authorities, uses_tls)?)
        .timeout(Duration::from_secs(limits::JWKS_SECONDS))
        // A redirect could lead to an endpoint without TLS.
        .redirect(redirect::Policy::none())
        .user_agent(concat!("lockgate/", env!("CARGO_PKG_VERSION")))
        .build()
        .map_err(|error| KeySetError::Tls(error.to_string()))
}

impl KeySetSource {
    /// The source for a key set whose URL or path is `location`. The key set is not read yet.
    /// `authorities` is a PEM file with the authorities for the endpoint's certificate. By default those of the system are used.
    pub fn open(location: &str, authorities: Option<&Path>) -> Result<Self, KeySetError> {
        if !is_url(location) {
            return Ok(Self::File(PathBuf::from(location)));
        }
        let url = Url::parse(location).map_err(|error| KeySetError::Url(error.to_string()))?;
        let client = issuer_client(&url, authorities)?;
        Ok(Self::Endpoint { url, client })
    }

    /// The source for a key set that the issuer's discovery document names. Nothing is fetched yet.
    pub fn discover(issuer: &str, authorities: Option<&Path>) -> Result<Self, KeySetError> {
        let url = Url::parse(&discovery::document_url(issuer)).map_err(|error| KeySetError::Url(error.to_string()))?;
        let client = issuer_client(&url, authorities)?;
        Ok(Self::Discovery { issuer: issuer.to_owned(), url, client })
    }

    pub fn is_file(&self) -> bool {
        matches!(self, Self::File(_))
    }

    /// Reads the key set. The bearer token in `token_file` is sent only to the configured URL.
    pub async fn read(&self, token_file: Option<&Path>) -> Result<KeySet, KeySetError> {
        let token = match token_file {
            Some(path) => Some(String::from_utf8_lossy(&read_file(path).await?).trim().to_owned()),
            None => None,
        };

        let json = match self {
            Self::File(path) => read_file(path).await?,
            Self::Endpoint { url, client } => get(client, url, token).await?,
            Self::Discovery { issuer, url, client } => {
                let document = get(client, url, token).await?;
                let keys_url = discovery::key_set_url(issuer, &document)
                    .map_err(|source| KeySetError::Discovery { url: self.to_string(), source })?;
                // No token is sent here, because the author of the document could name any URL.
                get(client, &keys_url, None).await?
            }
        };
        KeySet::parse(&json).map_err(|source| KeySetError::Unusable { location: self.to_string(), source })
    }
}

async fn read_file(path: &Path) -> Result<Vec<u8>, KeySetError> {
    let owned_path = path.to_owned();
    let read_result = match tokio::task::spawn_blocking(move || text::read(&owned_path)).await {
        Ok(read_result) => read_result,
        Err(join_error) => Err(io::Error::other(join_error)),
    };
    let content = read_result.map_err(|source| KeySetError::Read { path: path.to_owned(), source })?;
    Ok(content.into_bytes())
}

async fn get(client: &Client, url: &Url, token: Option<String>) -> Result<Vec<u8>, KeySetError> {
    let mut request = client.get(url.clone());
    if let Some(token) = token {
        request = request.bearer_auth(token);
    }
    read_body(request).await.map_err(|reason| KeySetError::Http { url: without_query(url), reason })
}

async fn read_body(request: RequestBuilder) -> Result<Vec<u8>, String> {
    let mut response = request.send().await.map_err(error_chain)?;
    if response.status() != reqwest::StatusCode::OK {
        return Err(format!("HTTP status {}", response.status()));
    }

    let mut body = Vec::new();
    while let Some(piece) = response.chunk().await.map_err(error_chain)? {
        if body.len() + piece.len() > limits::JWKS_BYTES {
            return Err(JwksError::TooLong.to_string());
        }
        body.extend_from_slice(&piece);
    }
    Ok(body)
}

/// The error with all its causes: the outermost one only says that a request failed.
fn error_chain(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(&error);
    while let Some(inner) = cause {
        text.push_str(": ");
        text.push_str(&inner.to_string());
        cause = inner.source();
    }
    text
}

/// Trusts the authorities in the file, or else the system's. The system's are loaded only if the endpoint `uses_tls`.
fn tls_config(authorities: Option<&Path>, uses_tls: bool) -> Result<ClientConfig, KeySetError> {
    let mut roots = RootCertStore::empty();
    if let Some(path) = authorities {
        let authority_error = |reason: String| KeySetError::Authority { path: path.to_owned(), reason };
        let pem = text::read(path).map_err(|source| KeySetError::Read { path: path.to_owned(), source })?;
        for certificate in pem::certificates(&pem).map_err(|error| authority_error(error.to_string()))? {
            roots.add(certificate).map_err(|error| authority_error(error.to_string()))?;
        }
    } else if uses_tls {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() {
            return Err(KeySetError::Tls("no CA certificates found on this machine; set ca_file".to_owned()));
        }
    }

    let provider = Arc::new(lockgate_common::crypto::ring_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| KeySetError::Tls(error.to_string()))?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}
