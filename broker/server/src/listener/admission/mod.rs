//! Accepts the connections of a listener, applies limits, does the TLS handshake, and passes them to [`connection`].
//!
//! The *peer* is the other end of the TCP connection, and the *host* is the client's address. They differ if the connection
//! comes through a load balancer (a *proxy*) or through another broker. A connection goes through these steps:
//!
//! 1. It gets a *permit*, which counts towards the connection limits.
//! 2. It is *opened*, if the listener can have proxies or forwarding: its first bytes tell the host and the wanted broker.
//! 3. It is charged to the host's quota, and forwarded if it is for another broker.
//! 4. It waits until this broker's catalog is current, so that no deleted user can log in.
//! 5. It does the TLS handshake, and is served.
//!
//! A connection that ends before step 5 is reset. Clients take that for a failure of the network, and try again. If it is closed in
//! the usual way, franz-go takes it for wrong TLS settings, and gives up its records.
//!
//! The permit counts a connection for its address, and its [`ConnectionSlot`] for its principal.

mod refusal;
mod tls;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use lockgate_auth::Principal;
use lockgate_auth::Session;
use lockgate_auth::quota::ConnectionRateLimiter;
use lockgate_common::limits;
use lockgate_config::{SaslMechanism, Subnet};
use lockgate_connection as connection;
use lockgate_connection::{ConnectionInfo, ConnectionSlot, MemoryBudget, TcpSocket, TlsSocket, Transport};
use lockgate_handlers::AdvertisedAddress;
use lockgate_monitoring::http::read_proxy_header;
use lockgate_schema_registry::SchemaRegistry;
use lockgate_schema_registry::http::HttpStream;
use lockgate_services::Services;
use lockgate_trust::tls::ListenerTls;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::refusal::explain_refusal;
use super::BoundListener;
use crate::catalog_wait::CatalogWait;
use crate::connection_limiter::{ConnectionLimit, ConnectionLimiter, ConnectionPermit};
use crate::forwarding::{Forwarder, Route, header};

/// Pause after a failed accept, for example without free file descriptors.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Time for the handshake and the first request of a connection that is refused.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// With this interval, a vanished client is detected within a few minutes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) enum ListenerApi {
    Kafka,
    SchemaRegistry(Arc<SchemaRegistry>),
}

pub(crate) struct ListenerTask {
    pub(crate) api: ListenerApi,
    pub(crate) bound: BoundListener,
    /// The limits for new connections per second that are set, for the broker or for this listener.
    pub(crate) rate_limiters: Vec<Arc<ConnectionRateLimiter>>,
    pub(crate) tls: Option<Arc<ListenerTls>>,
    /// The listener has a forwarder only if all brokers share one address.
    pub(crate) forwarder: Option<Forwarder>,
    pub(crate) services: Arc<Services>,
    pub(crate) limiter: ConnectionLimiter,
    pub(crate) budget: Arc<MemoryBudget>,
    pub(crate) stop: CancellationToken,
    pub(crate) connections: TaskTracker,
}

impl ListenerTask {
    pub(crate) async fn run(self) {
        let catalog = CatalogWait::new(self.services.cluster.membership.clone());
        let mechanisms = self.bound.mechanisms();
        let Self { api, bound, rate_limiters, tls, forwarder, services, limiter, budget, stop, connections } = self;
        let BoundListener { name, advertised, socket, settings, .. } = bound;
        let trusted_proxies = settings.proxy_protocol_from;
        let allowed_super_users = settings.allowed_super_users;
        let admission = Admission {
            api,
            listener_name: name,
            advertised,
            trusted_proxies,
            mechanisms,
            allowed_super_users,
            tls,
            forwarder,
            catalog,
            services,
            limiter,
            budget,
            stop,
        };
        let admission = Arc::new(admission);

        // Only the first branch ever ends. The others run until then.
        tokio::select! {
            biased;
            () = admission.stop.cancelled() => {}
            () = admission.catalog.monitor() => {}
            () = admission.monitor_forwarding() => {}
            () = admission.accept_connections(&socket, &rate_limiters, &connections) => {}
        }
    }
}

struct Admission {
    api: ListenerApi,
    listener_name: Arc<str>,
    advertised: AdvertisedAddress,
    trusted_proxies: Vec<Subnet>,
    /// `None` on a listener without SASL.
    mechanisms: Option<Arc<[SaslMechanism]>>,
    /// The first users that a client certificate may log in as.
    allowed_super_users: Vec<String>,
    tls: Option<Arc<ListenerTls>>,
    forwarder: Option<Forwarder>,
    catalog: CatalogWait,
    services: Arc<Services>,
    limiter: ConnectionLimiter,
    budget: Arc<MemoryBudget>,
    stop: CancellationToken,
}

/// The other end of a TCP connection.
#[derive(Clone, Copy)]
struct Peer {
    address: IpAddr,
    is_trusted_proxy: bool,
}

/// A connection whose client and target broker are known.
struct OpenedConnection {
    host: IpAddr,
    route: Route,
    permit: ConnectionPermit,
}

impl Admission {
    async fn monitor_forwarding(&self) {
        match &self.forwarder {
            Some(forwarder) => forwarder.monitor().await,
            None => std::future::pending().await,
        }
    }

    async fn accept_connections(
        self: &Arc<Self>,
        socket: &TcpListener,
        rate_limiters: &[Arc<ConnectionRateLimiter>],
        connections: &TaskTracker,
    ) {
        loop {
            match socket.accept().await {
                Ok((stream, address)) => {
                    for limiter in rate_limiters {
                        limiter.wait().await;
                    }
                    self.admit(stream, address.ip().to_canonical(), connections);
                }
                Err(error) => {
                    tracing::warn!(listener = &*self.listener_name, %error, "listener failed to accept a connection");
                    tokio::time::sleep(ACCEPT_RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Starts the task that serves a new connection, or resets the connection if it is beyond a limit.
    fn admit(self: &Arc<Self>, stream: TcpStream, address: IpAddr, connections: &TaskTracker) {
        // This fails only if the client has gone already.
        let _ = stream.set_zero_linger();

        let peer =
            Peer { address, is_trusted_proxy: self.trusted_proxies.iter().any(|subnet| subnet.contains(address)) };
        let permit = match self.first_permit(peer) {
            Ok(permit) => permit,
            Err(limit) => {
                self.note_refusal(peer.address, &limit.to_string());
                return;
            }
        };

        let admission = self.clone();
        connections.spawn(async move {
            lockgate_common::tasks::panic_in_test("connection");
            if let Err(error) = admission.serve(stream, peer, permit).await {
                tracing::debug!(host = %peer.address, listener = &*admission.listener_name, %error, "connection lost");
            }
        });
    }

    /// Step 1: gets a permit before any byte is read.
    fn first_permit(&self, peer: Peer) -> Result<ConnectionPermit, ConnectionLimit> {
        let is_broker = self.forwarder.as_ref().is_some_and(|forwarder| forwarder.is_broker(peer.address));
        if peer.is_trusted_proxy || is_broker {
            // The host is not known yet, so the limit per address is left to step 2.
            self.limiter.admit_unknown()
        } else {
            self.limiter.admit(peer.address)
        }
    }

    fn note_refusal(&self, host: IpAddr, reason: &str) {
        self.services.metrics.count_refused_connection(&self.listener_name);
        tracing::debug!(%host, listener = &*self.listener_name, reason, "connection refused");
    }

    /// Takes a connection through steps 2 to 5. Returns when the connection has ended.
    async fn serve(&self, mut stream: TcpStream, peer: Peer, permit: ConnectionPermit) -> io::Result<()> {
        set_socket_options(&stream)?;

        // Step 2: find the client and the broker that it wants.
        let may_have_header = self.forwarder.is_some() || !self.trusted_proxies.is_empty();
        let OpenedConnection { host, route, permit } = if may_have_header {
            let Some(connection) = self.open_in_time(&mut stream, peer, permit).await? else { return Ok(()) };
            connection
        } else {
            OpenedConnection { host: peer.address, route: Route::default(), permit }
        };

        let slot = self.take_slot(&permit, &route);

        // Step 3: charge the quota, and forward. The quota is for the whole cluster, so only the first broker charges it.
        if !route.is_forwarded
            && let Err(delay) = self.services.clients.quotas.admit_connection(host)
        {
            self.note_refusal(host, "quota of the address exceeded");
            // As in Kafka, the connection stays open without service for a while, and counts as a connection.
            self.stop.run_until_cancelled(tokio::time::sleep(delay)).await;
            return Ok(());
        }

        if let Some(forwarder) = &self.forwarder
            && let Some(target) = route.target
        {
            // A reset by the other broker is an error here, so the client gets one too.
            Box::pin(forwarder.forward(&stream, host, target, route.hello, &self.stop)).await?;
            return close_without_reset(&stream);
        }

        // Step 4: wait for the catalog.
        if self.must_wait_for_catalog() {
            let is_current = self.stop.run_until_cancelled(self.catalog.clone().wait()).await.unwrap_or(false);
            if !is_current {
                self.note_refusal(host, "the catalog may be outdated");
                let refusal = Box::pin(timeout(REFUSAL_TIMEOUT, self.refuse(TcpSocket::new(stream), route.hello)));
                self.stop.run_until_cancelled(refusal).await;
                return Ok(());
            }
        }

        // Step 5: serve the client.
        close_without_reset(&stream)?;
        let info = self.anonymous_connection_info(host, slot);
        match &self.tls {
            None => self.serve_api(TcpSocket::new(stream), info, self.stop.clone()).await,
            Some(tls) => self.serve_tls(TcpSocket::new(stream), route.hello, tls, info).await,
        }
        Ok(())
    }

    /// Only Kafka connections wait for a current catalog. The schema registry lets each request wait instead.
    fn must_wait_for_catalog(&self) -> bool {
        matches!(self.api, ListenerApi::Kafka) && !self.services.cluster.membership.has_current_catalog()
    }

    fn anonymous_connection_info(&self, host: IpAddr, slot: ConnectionSlot) -> ConnectionInfo {
        ConnectionInfo {
            host,
            listener: self.listener_name.clone(),
            advertised: self.advertised.clone(),
            sasl: self.mechanisms.clone(),
            principal: Principal::anonymous(),
            is_revoked: None,
            slot: Some(slot),
        }
    }

    /// [Opens](Self::open) a connection within the time for authentication. Returns `None` if the connection is to be closed
    /// without an error: the client is beyond a limit, or the broker is stopping.
    async fn open_in_time(
        &self,
        stream: &mut TcpStream,
        peer: Peer,
        permit: ConnectionPermit,
    ) -> io::Result<Option<OpenedConnection>> {
        let deadline = Instant::now() + Duration::from_secs(limits::AUTHENTICATION_SECONDS);
        let timed_open = Box::pin(timeout_at(deadline, self.open(stream, peer, permit)));
        match self.stop.run_until_cancelled(timed_open).await {
            // A load balancer's probe closes without a word, and may take a reset for a failure.
            Some(Ok(Err(error))) if error.kind() == io::ErrorKind::UnexpectedEof => {
                close_without_reset(stream).map(|()| None)
            }
            Some(Ok(open_result)) => open_result.inspect_err(|error| self.audit_if_invalid(peer.address, error)),
            Some(Err(elapsed)) => Err(elapsed.into()),
            None => Ok(None),
        }
    }

    /// The slot's principal is filled in after the authentication.
    fn take_slot(&self, permit: &ConnectionPermit, route: &Route) -> ConnectionSlot {
        let unknown_principal = None;
        ConnectionSlot {
            holding: self.services.clients.connections.take(unknown_principal, 1),
            max_per_principal: permit.max_per_principal,
            names_no_broker: route.names_no_broker,
        }
    }

    /// Logs an invalid PROXY header or server name as a failed authentication.
    fn audit_if_invalid(&self, peer: IpAddr, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData {
            self.audit_failure(peer, &error.to_string());
        }
    }

    fn audit_failure(&self, host: IpAddr, reason: &str) {
        self.services.audit().log_authentication_failure(None, host, &self.listener_name, reason);
    }

    /// Ends a connection that cannot be served. If the bucket is the cause, Lockgate's own client is told first.
    /// `hello` has the bytes of the TLS handshake that were already read from the socket.
    async fn refuse(&self, socket: TcpSocket, hello: Vec<u8>) -> io::Result<()> {
        let Some(problem) = self.services.admin.health.bucket_problem() else { return Ok(()) };
        let Some(tls) = &self.tls else { return explain_refusal(socket, &problem).await };
        let socket = TlsSocket::accept(tls.config(), socket, hello).await.map_err(|(error, _)| error)?;
        explain_refusal(socket, &problem).await
    }

    /// Learns who the client is, and which broker it wants. Returns `None` if the client is beyond a limit.
    async fn open(
        &self,
        stream: &mut TcpStream,
        peer: Peer,
        permit: ConnectionPermit,
    ) -> io::Result<Option<OpenedConnection>> {
        let proxy_header = read_proxy_header(stream).await?;
        let header::Client { address: host, signature } =
            header::client_of(proxy_header.as_deref(), peer.address, peer.is_trusted_proxy)?;
        // Free the header's memory before waiting for more bytes.
        drop(proxy_header);

        // A signature says that another broker has forwarded the connection.
        let forwarded_route = match (signature, &self.forwarder) {
            (Some(signature), Some(forwarder)) => Some(forwarder.verify(stream, host, signature).await?),
            (Some(_), None) => return Err(io::Error::new(io::ErrorKind::InvalidData, "the listener has no domain")),
            (None, _) => None,
        };

        // From here on, the connection counts for the client's address instead of the peer's.
        drop(permit);
        let permit = match self.limiter.admit(host) {
            Ok(permit) => permit,
            Err(limit) => {
                self.note_refusal(host, &limit.to_string());
                return Ok(None);
            }
        };

        let route = if let Some(route) = forwarded_route {
            route
        } else if let Some(forwarder) = &self.forwarder {
            forwarder.route(stream).await?
        } else {
            Route::default()
        };
        Ok(Some(OpenedConnection { host, route, permit }))
    }

    async fn serve_api(
        &self,
        stream: impl Transport + HttpStream + 'static,
        info: ConnectionInfo,
        stop: CancellationToken,
    ) {
        let services = self.services.clone();
        match &self.api {
            ListenerApi::Kafka => connection::serve(stream, info, services, self.budget.clone(), stop).await,
            ListenerApi::SchemaRegistry(registry) => {
                // The slot is kept, so that the connection is counted until it ends.
                let ConnectionInfo { principal, host, listener, slot: _slot, .. } = info;
                let session = Session { principal, host, listener };
                lockgate_schema_registry::http::serve(Box::new(stream), session, registry.clone(), services).await;
            }
        }
    }
}

pub(crate) fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(stream)
        .set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL))
}

/// Lets the kernel deliver what is left to send when the connection is dropped.
fn close_without_reset(stream: &TcpStream) -> io::Result<()> {
    SockRef::from(stream).set_linger(None)
}
