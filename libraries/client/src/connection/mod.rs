//! A connection to one broker. Opening it has four steps: TCP, TLS, the SASL login, and ApiVersions.

mod client_credentials;
mod connector;
mod decode;
pub(crate) mod http;
mod kerberos;
mod msk;
mod pipeline;
mod sasl;
mod stream;
mod tcp;
mod tls;
mod token;
mod token_sources;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::{Request, StrBytes, VersionRange};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout, timeout_at};

pub use client_credentials::{ClientCredentials, TokenEndpoint};
pub use connector::{Connection, Connector};
pub(crate) use decode::decode;
pub use decode::{DecodeLimits, decode_within};
pub use kerberos::KerberosLogin;
pub use msk::MskLogin;
use pipeline::Pipeline;
pub(crate) use pipeline::{Expect, PendingResponse};
pub use sasl::Login;
pub use stream::ResponseBudget;
pub(crate) use stream::{AnyRequest, CLIENT_ID};
use stream::{MessageStream, Socket};
pub use tcp::AddressFilter;
pub use tls::{TlsCredentials, system_authorities};
pub use token::{Token, TokenLogin, TokenSource};
pub use token_sources::remaining_lifetime;
pub(crate) use token_sources::{CloudTokens, TokenCommand, TokenFile};

pub use crate::profile::Credential;
use crate::tunnel::{SharedSshSession, TunnelError};

const NEWEST_API_VERSIONS_VERSION: i16 = 4;
const FIRST_VERSION_WITH_SOFTWARE_NAME: i16 = 3;
const USABLE_FRACTION_OF_LIFETIME: f64 = 0.9;

#[derive(Debug)]
pub(crate) enum ConnectionError {
    /// The request was not sent, because the connection was already closed.
    NotSent,
    Io(io::Error),
    Timeout,
    /// One side refuses the other's certificate, or the server does not speak TLS.
    Tls(String),
    Authentication(String),
    /// The SASL handshake has reached a listener with the protocol SSL or PLAINTEXT.
    ListenerWithoutSasl,
    /// There is no token, key or ticket to log in with.
    Credential(Box<crate::Error>),
    /// The server's response makes no sense.
    Malformed(String),
    /// A sentence about settings that cannot be used.
    Settings(String),
    /// The server is unreachable through the SSH host.
    Tunnel(TunnelError),
}

impl From<io::Error> for ConnectionError {
    fn from(error: io::Error) -> Self {
        // Recognize TLS errors in any read: with TLS 1.3, a server refuses the client's certificate only after the handshake.
        if error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>()) {
            return Self::Tls(error.to_string());
        }
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Io(io::Error::new(error.kind(), "the server closed the connection")),
            _ => Self::Io(error),
        }
    }
}

impl From<Elapsed> for ConnectionError {
    fn from(_: Elapsed) -> Self {
        Self::Timeout
    }
}

/// A broker in the same process. Each call of the function opens an in-memory connection to it.
#[derive(Clone)]
pub(crate) struct InProcessBroker(pub(crate) std::sync::Arc<dyn Fn() -> tokio::io::DuplexStream + Send + Sync>);

impl std::fmt::Debug for InProcessBroker {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("InProcessBroker")
    }
}

#[derive(Clone, Copy)]
pub(crate) struct ConnectionSettings<'a> {
    pub(crate) tls: Option<&'a TlsCredentials>,
    pub(crate) login: Option<&'a Login>,
    pub(crate) is_allowed: AddressFilter,
    pub(crate) limits: DecodeLimits,
    pub(crate) ssh: Option<&'a SharedSshSession>,
    pub(crate) in_process: Option<&'a InProcessBroker>,
    /// Applies twice: once to opening the TCP connection, and once to the TLS handshake and the login together.
    pub(crate) connect_timeout: Duration,
    pub(crate) request_timeout: Duration,
}

/// An open connection, whose requests go through `T`.
pub(crate) struct BrokerConnection<T = Pipeline> {
    server: String,
    request_timeout: Duration,
    /// The versions that the broker speaks, by API key.
    versions: HashMap<i16, VersionRange>,
    /// Levels of the features that the cluster has switched on.
    features: BTreeMap<String, i16>,
    /// When the connection stops being usable, shortly before its login expires. `None` if the login does not expire.
    expires_at: Option<Instant>,
    transport: T,
}

impl<T> BrokerConnection<T> {
    /// Connects to `host:port`, and makes the transport from the idle stream.
    async fn open(
        server: &str,
        settings: ConnectionSettings<'_>,
        transport: fn(MessageStream, Duration) -> T,
    ) -> Result<Self, ConnectionError> {
        let OpenSocket { socket, lifetime } = open_socket(server, settings).await?;
        let expires_at =
            lifetime.and_then(|lifetime| Instant::now().checked_add(lifetime.mul_f64(USABLE_FRACTION_OF_LIFETIME)));

        let mut stream = MessageStream::new(socket);
        // The login is over, so the server may send long responses.
        stream.allow_long_responses();
        let response = timeout(settings.request_timeout, fetch_versions(&mut stream, settings.limits)).await??;

        let versions = response.api_keys.iter().map(|api| {
            let range = VersionRange { min: api.min_version, max: api.max_version };
            (api.api_key, range)
        });
        let features = response.finalized_features.iter();
        Ok(Self {
            server: server.to_owned(),
            request_timeout: settings.request_timeout,
            versions: versions.collect(),
            features: features.map(|feature| (feature.name.to_string(), feature.max_version_level)).collect(),
            expires_at,
            transport: transport(stream, settings.request_timeout),
        })
    }

    /// `host:port`, as it was dialled.
    pub(crate) fn server(&self) -> &str {
        &self.server
    }

    /// The level of each feature that the cluster has switched on, by name. Brokers before Kafka 2.4 report none.
    pub(crate) fn features(&self) -> &BTreeMap<String, i16> {
        &self.features
    }

    /// The newest version of a request that both sides speak.
    pub(crate) fn negotiate_version(&self, key: i16, client_versions: VersionRange) -> Option<i16> {
        let common = self.versions.get(&key)?.intersect(&client_versions);
        if common.is_empty() { None } else { Some(common.max) }
    }

    fn is_login_expiring(&self) -> bool {
        self.expires_at.is_some_and(|expires_at| Instant::now() >= expires_at)
    }
}

impl BrokerConnection {
    pub(crate) async fn connect(server: &str, settings: ConnectionSettings<'_>) -> Result<Self, ConnectionError> {
        Self::open(server, settings, Pipeline::new).await
    }

    /// Whether the next request may use this connection: it is not known to be closed, and its login is not about to expire.
    pub(crate) fn is_usable(&self) -> bool {
        !self.is_login_expiring() && self.transport.is_open()
    }

    /// Queues a request. Requests are written in the order of these calls, whether or not their responses are polled.
    /// With [`Expect::Nothing`], the response is empty, and ready once the request is written.
    pub(crate) fn start(
        &self,
        version: i16,
        request: &dyn AnyRequest,
        expect: Expect,
    ) -> Result<PendingResponse, ConnectionError> {
        self.transport.start(version, request, expect)
    }

    /// Sends a request and returns the body of its response.
    pub(crate) async fn send(&self, version: i16, request: &dyn AnyRequest) -> Result<Bytes, ConnectionError> {
        self.start(version, request, Expect::Response)?.await
    }
}

/// A socket after the TLS handshake and the login.
pub(crate) struct OpenSocket {
    pub(crate) socket: Box<dyn Socket>,
    /// How long the login is valid. `None` if the broker sets no limit.
    pub(crate) lifetime: Option<Duration>,
}

/// Connects, does the TLS handshake, and logs in.
pub(crate) fn open_socket<'a>(
    server: &'a str,
    settings: ConnectionSettings<'a>,
) -> BoxFuture<'a, Result<OpenSocket, ConnectionError>> {
    Box::pin(async move {
        // Get the proof of identity, such as a token or ticket, before connecting: a token command or a Kerberos server may take
        // longer than a broker waits for a login.
        let prepared_login = match settings.login {
            Some(login) => {
                let proof = login.proof(tls::host(server)).await;
                let proof = proof.map_err(|error| ConnectionError::Credential(Box::new(error)))?;
                Some((login.mechanism(), proof))
            }
            None => None,
        };

        let socket = open_plain_socket(server, settings).await?;

        // A server that accepts connections and then says nothing must not hold us up for ever.
        let deadline = Instant::now() + settings.connect_timeout;
        let socket: Box<dyn Socket> = match settings.tls {
            Some(tls) => Box::new(timeout_at(deadline, tls.connect(server, socket)).await??),
            None => socket,
        };

        let mut stream = MessageStream::new(socket);
        let lifetime = match prepared_login {
            Some((mechanism, proof)) => {
                timeout_at(deadline, sasl::authenticate(&mut stream, mechanism, proof)).await??
            }
            None => None,
        };
        Ok(OpenSocket { socket: stream.into_socket(), lifetime })
    })
}

/// Opens the byte stream below TLS: in memory, through the SSH host, or with TCP.
async fn open_plain_socket(server: &str, settings: ConnectionSettings<'_>) -> Result<Box<dyn Socket>, ConnectionError> {
    if let Some(InProcessBroker(open)) = settings.in_process {
        return Ok(Box::new(open()));
    }
    if let Some(ssh) = settings.ssh {
        let channel = ssh.open_tcp(server, settings.connect_timeout).await.map_err(ConnectionError::Tunnel)?;
        return Ok(Box::new(channel));
    }

    let socket = timeout(settings.connect_timeout, tcp::connect(server, settings.is_allowed)).await??;
    Ok(Box::new(socket))
}

/// Asks which API versions the broker speaks.
///
/// The ApiVersions request has versions too. If ours is too new, the broker answers with an error in version 0, which names
/// the versions that it supports. The request is then repeated with an older version.
async fn fetch_versions(
    stream: &mut MessageStream,
    limits: DecodeLimits,
) -> Result<ApiVersionsResponse, ConnectionError> {
    let mut version = NEWEST_API_VERSIONS_VERSION;
    loop {
        let body = stream.exchange_raw(version, &versions_request(version)).await?;
        match decode_versions(version, body, limits)? {
            VersionsOutcome::Accepted(response) => return Ok(response),
            VersionsOutcome::RetryWith(older_version) => version = older_version,
        }
    }
}

enum VersionsOutcome {
    Accepted(ApiVersionsResponse),
    RetryWith(i16),
}

fn versions_request(version: i16) -> ApiVersionsRequest {
    if version < FIRST_VERSION_WITH_SOFTWARE_NAME {
        return ApiVersionsRequest::default();
    }
    ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str(CLIENT_ID))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")))
}

/// Decodes the response to an ApiVersions request of this version.
fn decode_versions(version: i16, body: Bytes, limits: DecodeLimits) -> Result<VersionsOutcome, ConnectionError> {
    // Read the error code first, because it decides how the response is decoded. It is the first field in every version.
    let code = body.first_chunk().map_or(0, |bytes| i16::from_be_bytes(*bytes));
    let is_unsupported = code == ResponseError::UnsupportedVersion.code();
    let response_version = if is_unsupported { 0 } else { version };
    let response: ApiVersionsResponse =
        decode_within(response_version, body, limits).map_err(|error| ConnectionError::Malformed(error.to_string()))?;

    if code == 0 {
        return Ok(VersionsOutcome::Accepted(response));
    }
    let may_try_older_version = is_unsupported && version > 0;
    if !may_try_older_version {
        return Err(ConnectionError::Malformed(format!("ApiVersions failed with the error {code}")));
    }

    // Try the broker's newest version of ApiVersions. Going down by at least one makes the retries end.
    let broker_versions = response.api_keys.iter().find(|api| api.api_key == ApiVersionsRequest::KEY);
    let newest_at_broker = broker_versions.map_or(0, |api| api.max_version);
    Ok(VersionsOutcome::RetryWith(newest_at_broker.clamp(0, version - 1)))
}
