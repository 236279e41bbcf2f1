//! A listener for clients: accepts connections, applies limits, does the TLS handshake, and passes them to
//! [`connection`].

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::Principal;
use lockgate_auth::Session;
use lockgate_auth::quota::ConnectionRateLimiter;
use lockgate_auth::sasl;
use lockgate_cluster_state::ListenerAddress;
use lockgate_common::clock::Clock;
use lockgate_common::limits;
use lockgate_config::{ListenerSettings, SaslMechanism, SecurityProtocol};
use lockgate_connection as connection;
use lockgate_connection::{ConnectionInfo, MemoryBudget, TcpSocket, TlsSocket, Transport};
use lockgate_handlers::Services;
use lockgate_schema_registry::SchemaRegistry;
use lockgate_trust::ClusterTrust;
use lockgate_trust::tls::{ListenerTls, ListenerTlsSettings, with_refusal_reason};
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::catalog_wait::CatalogWait;
use super::connection_limiter::ConnectionLimiter;

/// Size of the kernel's queue of connections that are not accepted yet.
const BACKLOG: i32 = 1024;
/// Pause after a failed accept, for example without free file descriptors.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(100);
/// With this interval, a vanished client is detected within a few minutes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(60);

/// A listener with its bound socket.
pub(super) struct BoundListener {
    pub(super) name: Arc<str>,
    pub(super) address: SocketAddr,
    pub(super) advertised: (StrBytes, i32),
    socket: TcpListener,
    settings: ListenerSettings,
}

pub(super) fn bind_all(listeners: &[ListenerSettings]) -> anyhow::Result<Vec<BoundListener>> {
    listeners.iter().map(|listener| bind(listener).with_context(|| failure(listener))).collect()
}

fn failure(listener: &ListenerSettings) -> String {
    format!("cannot bind listener `{}` to {}", listener.name, listener.bind)
}

fn bind(listener: &ListenerSettings) -> anyhow::Result<BoundListener> {
    let socket = Socket::new(Domain::for_address(listener.bind), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&listener.bind.into())?;
    socket.listen(BACKLOG)?;
    let socket = TcpListener::from_std(socket.into())?;
    let address = socket.local_addr()?;
    Ok(BoundListener {
        name: listener.name.as_str().into(),
        address,
        advertised: advertised(listener, address),
        socket,
        settings: listener.clone(),
    })
}

/// Host and port for clients. By default the bound address, or this machine's name if the listener is bound to all
/// addresses.
fn advertised(listener: &ListenerSettings, bound: SocketAddr) -> (StrBytes, i32) {
    let (host, port) = match listener.advertised.as_deref().and_then(|text| text.rsplit_once(':')) {
        Some((host, port)) => (host.trim_matches(['[', ']']).to_owned(), port.parse().unwrap_or(0)),
        None if bound.ip().is_unspecified() => (machine_name(), 0),
        None => (bound.ip().to_string(), 0),
    };
    let port = if port == 0 { bound.port() } else { port };
    (StrBytes::from_string(host), i32::from(port))
}

fn machine_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The listeners for the first connection of clients: those with TLS and SASL, or all if there are none.
pub(super) fn bootstrap_listeners<'a>(
    bound: impl Iterator<Item = &'a BoundListener> + Clone,
) -> Vec<&'a BoundListener> {
    let secured: Vec<_> = bound.clone().filter(|listener| listener.is_secured()).collect();
    if secured.is_empty() { bound.collect() } else { secured }
}

impl BoundListener {
    pub(super) fn host(&self) -> &str {
        &self.advertised.0
    }

    /// Whether the listener uses TLS and SASL, as the credentials of the first users require.
    pub(super) fn is_secured(&self) -> bool {
        self.settings.protocol == SecurityProtocol::SaslSsl
    }

    /// The listener's address in the cluster's view.
    pub(super) fn listener_address(&self) -> ListenerAddress {
        let (host, port) = &self.advertised;
        ListenerAddress {
            name: self.name.clone(),
            host: Arc::from(host.as_str()),
            port: u16::try_from(*port).unwrap_or_default(),
        }
    }

    /// `host:port`, with brackets around IPv6 addresses.
    pub(super) fn advertised_text(&self) -> String {
        let (host, port) = &self.advertised;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// `None` for plaintext protocols.
    pub(super) fn tls(
        &self,
        trust: &Arc<ClusterTrust>,
        clock: Arc<dyn Clock>,
    ) -> anyhow::Result<Option<Arc<ListenerTls>>> {
        if !self.settings.protocol.tls() {
            return Ok(None);
        }
        let settings =
            ListenerTlsSettings::from_listener(&self.settings).with_context(|| format!("listener `{}`", self.name))?;
        let tls = ListenerTls::new(settings, trust.clone(), clock);
        Ok(Some(tls.with_context(|| format!("listener `{}`", self.name))?))
    }

    pub(super) fn rate_limiter(&self, clock: Arc<dyn Clock>) -> Option<Arc<ConnectionRateLimiter>> {
        ConnectionRateLimiter::new(self.settings.connection_creation_rate, clock)
    }

    /// SASL mechanisms of the listener; `None` without SASL.
    fn mechanisms(&self) -> Option<Arc<[SaslMechanism]>> {
        let tls = self.settings.protocol.tls();
        let by_name = self.settings.protocol == SecurityProtocol::SaslPlaintext;
        self.settings.protocol.sasl().then(|| sasl::offered_mechanisms(&self.settings.mechanisms, tls, by_name))
    }
}

/// What clients speak on a listener.
#[derive(Clone)]
pub(super) enum ListenerApi {
    Kafka,
    SchemaRegistry(Arc<SchemaRegistry>),
}

impl ListenerApi {
    async fn serve(
        self,
        stream: impl Transport,
        peer: ConnectionInfo,
        services: Arc<Services>,
        budget: Arc<MemoryBudget>,
        stop: CancellationToken,
    ) {
        match self {
            Self::Kafka => connection::serve(stream, peer, services, budget, stop).await,
            Self::SchemaRegistry(registry) => {
                let ConnectionInfo { principal, host, listener, .. } = peer;
                Box::pin(lockgate_schema_registry::http::serve(
                    stream,
                    Session { principal, host, listener },
                    registry,
                    services,
                ))
                .await;
            }
        }
    }
}

/// Accepts connections of one listener.
pub(super) struct ListenerTask {
    pub(super) api: ListenerApi,
    pub(super) bound: BoundListener,
    /// Limits for new connections per second, of the broker and of the listener.
    pub(super) rate_limiters: [Option<Arc<ConnectionRateLimiter>>; 2],
    pub(super) tls: Option<Arc<ListenerTls>>,
    pub(super) services: Arc<Services>,
    pub(super) limiter: ConnectionLimiter,
    pub(super) budget: Arc<MemoryBudget>,
    pub(super) stop: CancellationToken,
    pub(super) connections: TaskTracker,
}

impl ListenerTask {
    pub(super) async fn run(self) {
        let catalog = CatalogWait::new(self.services.cluster.membership.clone());
        tokio::select! {
            biased;
            () = catalog.monitor() => {}
            () = self.accept(&catalog) => {}
        }
    }

    async fn accept(&self, catalog: &CatalogWait) {
        let mechanisms = self.bound.mechanisms();
        let stop = self.stop.clone();
        while let Some(accepted) = stop.run_until_cancelled(self.bound.socket.accept()).await {
            match accepted {
                Ok((stream, address)) => {
                    for limiter in self.rate_limiters.iter().flatten() {
                        if stop.run_until_cancelled(limiter.wait()).await.is_none() {
                            return;
                        }
                    }
                    self.admit(stream, address, mechanisms.clone(), catalog.clone());
                }
                Err(error) => {
                    tracing::warn!(listener = &*self.bound.name, %error, "listener failed to accept a connection");
                    tokio::time::sleep(ACCEPT_RETRY_PAUSE).await;
                }
            }
        }
    }

    fn admit(&self, stream: TcpStream, address: SocketAddr, sasl: Option<Arc<[SaslMechanism]>>, catalog: CatalogWait) {
        let host = address.ip().to_canonical();
        let permit = match self.limiter.admit(host) {
            Ok(permit) => permit,
            Err(reason) => {
                self.services.metrics.count_refused_connection(&self.bound.name);
                tracing::debug!(%host, listener = &*self.bound.name, %reason, "connection refused");
                return;
            }
        };
        if let Err(delay) = self.services.clients.quotas.admit_connection(host) {
            self.services.metrics.count_refused_connection(&self.bound.name);
            tracing::debug!(%host, listener = &*self.bound.name, ?delay, "connection refused: quota of the address exceeded");
            let stop = self.stop.clone();
            self.connections.spawn(async move {
                // As in Kafka, the connection stays open without service for a while, and counts as a connection.
                let _held = (permit, stream);
                stop.run_until_cancelled(tokio::time::sleep(delay)).await;
            });
            return;
        }
        if let Err(error) = set_socket_options(&stream) {
            tracing::debug!(%host, %error, "connection lost");
            return;
        }
        let peer = ConnectionInfo {
            host,
            listener: self.bound.name.clone(),
            advertised: self.bound.advertised.clone(),
            sasl,
            principal: Principal::anonymous(),
        };
        let (tls, services, budget, stop) =
            (self.tls.clone(), self.services.clone(), self.budget.clone(), self.stop.clone());
        let (api, stream) = (self.api.clone(), TcpSocket::new(stream));
        self.connections.spawn(async move {
            let _permit = permit;
            // The registry lets requests wait for the catalog instead.
            let must_wait = matches!(api, ListenerApi::Kafka) && !services.cluster.membership.has_current_catalog();
            if must_wait && stop.run_until_cancelled(catalog.wait()).await != Some(true) {
                services.metrics.count_refused_connection(&peer.listener);
                return tracing::debug!(%host, listener = &*peer.listener, "connection refused: the catalog may be outdated");
            }
            match tls {
                None => api.serve(stream, peer, services, budget, stop).await,
                Some(tls) => serve_tls(api, stream, &tls, peer, services, budget, stop).await,
            }
        });
    }
}

fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(stream)
        .set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL))
}

/// Does the TLS handshake, authenticates the client by its certificate, and serves it.
async fn serve_tls(
    api: ListenerApi,
    stream: TcpSocket,
    tls: &ListenerTls,
    mut peer: ConnectionInfo,
    services: Arc<Services>,
    budget: Arc<MemoryBudget>,
    stop: CancellationToken,
) {
    let (host, listener) = (peer.host, peer.listener.clone());
    let refuse =
        |reason: &str| services.clients.authorizer.audit().log_authentication_failure(None, host, &listener, reason);
    let time_limit = Duration::from_secs(limits::AUTHENTICATION_SECONDS);
    let (accepted, refusal) = with_refusal_reason(timeout(time_limit, TlsSocket::accept(tls.config(), stream))).await;
    let stream = match accepted {
        Ok(Ok(stream)) => stream,
        // Port scans and health probes close the connection early, which is not an authentication failure.
        Ok(Err((error, _))) if error.kind() != io::ErrorKind::InvalidData => {
            tracing::debug!(%host, listener = &*listener, %error, "connection lost during the TLS handshake");
            return;
        }
        Ok(Err((error, stream))) => {
            refuse(&format!("TLS handshake: {}", refusal.unwrap_or_else(|| error.to_string())));
            return close_after_alert(stream).await;
        }
        Err(_) => return refuse("TLS handshake timed out"),
    };
    // With SASL, the certificate only allows the connection, and SASL determines the principal.
    if peer.sasl.is_none() {
        match tls.principal(stream.peer_certificates()) {
            Some(principal) => peer.principal = principal,
            None => return refuse("no mapping rule matches the client certificate's subject"),
        }
    }
    api.serve(stream, peer, services, budget, stop).await;
}

/// Closes the connection so that the client can read the TLS alert. With unread data, the kernel would reset the
/// connection, and the client would not learn the reason.
async fn close_after_alert(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let drained = async {
        stream.shutdown().await?;
        let mut rest = stream.take(limits::FRAME_BEFORE_AUTHENTICATION as u64);
        tokio::io::copy(&mut rest, &mut tokio::io::sink()).await
    };
    // The client may have disconnected, or never disconnect.
    let _ = timeout(Duration::from_secs(limits::TLS_ALERT_SECONDS), drained).await;
}
