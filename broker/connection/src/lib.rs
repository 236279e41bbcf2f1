//! One client's connection: reads request frames, and sends the responses in the order of the requests.
//!
//! One task owns the socket and both directions. In a loop, it starts all requests that have arrived and may start, and
//! then waits for a response, more bytes or a deadline. Several requests run at once if their [`Pipelining`] classes
//! allow it.

mod api_versions;
mod authentication;
mod client;
mod deadlines;
mod frames;
mod limits;
mod measured_future;
mod memory_budget;
mod oversized_produce;
mod page_cache;
mod password_watch;
mod pipeline;
mod processing;
mod produce;
mod sending;
mod server_name;
mod socket;
mod stalled_transaction;
mod tls_socket;
mod transport;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use authentication::Authentication;
use frames::{FrameError, FrameLimit, FrameReader};
use lockgate_auth::{ConnectionId, Principal, RevocationCheck};
use lockgate_common::holdings::Holding;
use lockgate_common::limits::{FRAME_BEFORE_AUTHENTICATION, FRAME_WITH_TOKEN, PIPELINED_REQUESTS};
use lockgate_extensions::ClientName;
use lockgate_handlers::{AdvertisedAddress, ThrottledResponse};
use lockgate_monitoring::metrics::ListenerTraffic;
use lockgate_protocol::ProtocolError;
use lockgate_protocol::api::Pipelining;
use lockgate_services::Services;
use lockgate_services::clients::activity::ClientActivity;
pub use memory_budget::MemoryBudget;
use pipeline::{Appending, HeldRequest, PendingResponse, appended, next_response};
pub use socket::TcpSocket;
use stalled_transaction::StalledTransaction;
use thiserror::Error;
pub use tls_socket::TlsSocket;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;
pub use transport::{SendError, Transport, UnsentParts};

/// How long requests in progress may take when the broker stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const TIMER_INTERVAL_WITHOUT_DEADLINE: Duration = Duration::from_secs(3600);

pub struct ConnectionInfo {
    pub host: IpAddr,
    pub listener: Arc<str>,
    pub advertised: AdvertisedAddress,
    /// The SASL mechanisms that are offered. None on listeners without SASL.
    pub sasl: Option<Arc<[lockgate_config::SaslMechanism]>>,
    /// The principal of the client's certificate, or the anonymous one. It is not used with SASL.
    pub principal: Principal,
    /// Checks whether the client's certificate has been revoked since the handshake.
    pub is_revoked: Option<RevocationCheck>,
    /// The connection's share of the connection limit. The web console's connections within the process have none.
    pub slot: Option<ConnectionSlot>,
}

/// One connection's share of the broker's connection limit.
pub struct ConnectionSlot {
    /// Counts the connection towards the limit and, after authentication, towards its principal's connections.
    pub holding: Holding,
    /// Set if the connection was accepted beyond a limit. It then stays only if its principal has at most this many
    /// connections.
    pub max_per_principal: Option<u64>,
    /// Whether the TLS server name selects no broker, although all brokers share the address that the client has used.
    /// The flag is cleared after the warning about it.
    pub names_no_broker: bool,
}

impl ConnectionSlot {
    /// Counts the connection for its principal. Fails if it was accepted beyond a limit, and the principal has too many.
    fn assign_to(&mut self, principal: &str) -> Result<(), CloseReason> {
        self.holding.assign(principal);

        // The limit is taken out, so that it is not checked again when the client reauthenticates.
        let Some(max_connections) = self.max_per_principal.take() else { return Ok(()) };
        let has_too_many = self.holding.held().is_some_and(|connections| connections > max_connections);
        if has_too_many { Err(CloseReason::Limit) } else { Ok(()) }
    }
}

#[derive(Debug, Error)]
enum CloseReason {
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error("{0}")]
    Protocol(#[from] ProtocolError),
    #[error("connection failed: {0}")]
    Io(#[from] std::io::Error),
    #[error("authentication failed")]
    Authentication,
    #[error("connection limit reached, and its principal holds many connections (limits.connections)")]
    Limit,
    #[error("{0}")]
    Timeout(&'static str),
}

impl CloseReason {
    fn counts_as_client_error(&self) -> bool {
        match self {
            Self::Timeout(deadlines::IDLE_TIMEOUT) => false,
            // A refused batch with acks=0 is counted already, with a better reason.
            Self::Protocol(ProtocolError::Unacknowledged) => false,
            _ => true,
        }
    }
}

/// Serves a connection until one side closes it.
///
/// The future is not boxed here. It is part of the caller's, whose memory goes back to the system after many connections. Small
/// blocks would stay with the allocator.
pub async fn serve(
    transport: impl Transport,
    info: ConnectionInfo,
    services: Arc<Services>,
    memory: Arc<MemoryBudget>,
    stop: CancellationToken,
) {
    let host = info.host;
    let listener = Arc::clone(&info.listener);
    // Checking a cancellation token takes a lock, so each connection has a token of its own.
    let mut connection = Connection::new(transport, info, services, memory, stop.child_token());
    let span = tracing::debug_span!(target: "lockgate::span", "connection", %host, listener = &*listener);

    match connection.run().instrument(span).await {
        Ok(()) => tracing::debug!(%host, listener = &*listener, "connection ended"),
        Err(CloseReason::Io(error)) => tracing::debug!(%host, listener = &*listener, %error, "connection lost"),
        Err(CloseReason::Limit) => connection.services.metrics.count_refused_connection(&listener),
        // Clients that are not authenticated must not be able to fill the log. The audit log limits its entries.
        Err(reason) if connection.authentication.session().is_none() => {
            tracing::debug!(%host, listener = &*listener, %reason, "connection closed")
        }
        Err(reason) => {
            let ClientName { principal, client_id, .. } = &connection.client;
            tracing::info!(%host, listener = &*listener, %reason, principal, client_id, "connection closed");
            if reason.counts_as_client_error() {
                // The error concerns no topic, and has no further detail.
                connection.activity.count_error(format!("connection closed: {reason}"), "", "");
            }
        }
    }

    // The connection's requests are cancelled before its share sessions are closed, so that they acquire no more
    // records.
    connection.pending.clear();
    connection.services.share.close_sessions(&*connection.services, connection.id);
}

struct Connection<T> {
    id: ConnectionId,
    /// Who the client is. The principal is empty before the authentication, and for the console's connections.
    client: ClientName,
    has_client_id: bool,
    /// Whether KafkaJS has produced on this connection, which then closes [in a pause](Self::awaited_pause).
    is_kafkajs_producer: bool,
    activity: Arc<ClientActivity>,
    /// Cancelled when the broker stops, an administrator closes the connection, or its password is revoked.
    stop: CancellationToken,
    transport: T,
    frames: FrameReader,
    memory: Arc<MemoryBudget>,
    info: ConnectionInfo,
    services: Arc<Services>,
    authentication: Authentication,
    /// The responses to the running requests, in the order of the requests.
    pending: VecDeque<PendingResponse>,
    last_started_class: Pipelining,
    /// Keeps changes of groups in the order of their requests.
    group_order: Arc<Mutex<()>>,
    /// A request that has arrived, but may start only when all pending responses are sent.
    held: Option<HeldRequest>,
    /// A produce request that waits for its append. No requests are read or started meanwhile, so that batches keep
    /// their order and back pressure reaches the client.
    appending: Option<Appending>,
    /// It waits until its frame is discarded.
    oversized_response: Option<ThrottledResponse>,
    /// The end of the throttling by a quota. No requests are read or started until then.
    muted_until: Option<Instant>,
    /// The deadline for requests in progress, which is set when the broker stops.
    stop_deadline: Option<Instant>,
    traffic: ListenerTraffic,
    /// When the last request came or the last response was ready.
    last_activity: Instant,
    partial_frame_since: Option<Instant>,
    /// Detects a transaction that has not committed its offsets since a broker left. Its client is made to reconnect.
    stalled_transaction: StalledTransaction,
}

impl<T: Transport> Connection<T> {
    fn new(
        transport: T,
        info: ConnectionInfo,
        services: Arc<Services>,
        memory: Arc<MemoryBudget>,
        stop: CancellationToken,
    ) -> Self {
        let authentication = Authentication::new(&info, transport.client_certificate(), &services, stop.clone());
        let traffic = services.metrics.traffic(&info.listener);
        Self {
            id: ConnectionId::unique(),
            client: ClientName::default(),
            has_client_id: false,
            is_kafkajs_producer: false,
            activity: Arc::default(),
            stop,
            transport,
            frames: FrameReader::new(memory.for_address(info.host)),
            memory,
            info,
            services,
            authentication,
            pending: VecDeque::new(),
            last_started_class: Pipelining::Sequential,
            group_order: Arc::default(),
            held: None,
            appending: None,
            oversized_response: None,
            muted_until: None,
            stop_deadline: None,
            traffic,
            last_activity: Instant::now(),
            partial_frame_since: None,
            stalled_transaction: StalledTransaction::default(),
        }
    }

    async fn run(&mut self) -> Result<(), CloseReason> {
        let _open_guard = self.traffic.open();
        self.count_for_principal()?;

        let stop = self.stop.clone();
        let mut stop_signal = pin!(stop.cancelled());
        // Resetting a timer costs more than a read, and every request postpones a deadline. So the timer is reset only
        // when a deadline moves earlier. If it then fires before the current deadline, it is simply set again.
        let mut timer = pin!(sleep_until(Instant::now() + TIMER_INTERVAL_WITHOUT_DEADLINE));

        loop {
            self.start_requests().await?;

            if !self.is_stopping() && stop.is_cancelled() {
                self.stop_deadline = Some(Instant::now() + STOP_TIMEOUT);
            }
            let awaited_pause = self.awaited_pause();
            if self.is_stopping() && self.pending.is_empty() && awaited_pause.is_none() {
                return Ok(());
            }

            if let Some(next_deadline) = self.next_timer().into_iter().chain(awaited_pause).min()
                && next_deadline < timer.deadline()
            {
                timer.as_mut().reset(next_deadline);
            }

            let frame_limit = self.frame_limit();
            let may_read = self.may_read();
            if may_read {
                // The socket does not have to wake this task for every part of a large frame.
                self.transport.expect(self.frames.missing_bytes(frame_limit));
            }

            // Responses come first, so that a client that keeps sending cannot delay them.
            tokio::select! {
                biased;
                response = next_response(&mut self.pending) => self.finish_request(response).await?,
                () = appended(&mut self.appending), if self.appending.is_some() => {}
                read_result = self.frames.read(&mut self.transport, frame_limit), if may_read => {
                    let received_bytes = read_result?;
                    if received_bytes == 0 {
                        return Ok(());
                    }
                    self.traffic.received.inc_by(received_bytes as u64);
                }
                () = &mut stop_signal, if !self.is_stopping() => {}
                reason = self.stalled_transaction.detected(), if self.pending.is_empty() => return Err(reason),
                () = &mut timer => {
                    let now = Instant::now();
                    self.check_deadlines(now)?;
                    timer.as_mut().reset(self.next_timer().unwrap_or(now + TIMER_INTERVAL_WITHOUT_DEADLINE));
                }
            }
        }
    }

    /// Whether the loop has noticed `stop`, and only finishes the requests that have arrived.
    fn is_stopping(&self) -> bool {
        self.stop_deadline.is_some()
    }

    /// Whether the connection takes more requests from its socket now.
    fn may_read(&self) -> bool {
        (!self.is_stopping() || self.awaited_pause().is_some())
            && self.muted_until.is_none()
            && self.held.is_none()
            && self.appending.is_none()
            && self.pending.len() < PIPELINED_REQUESTS
    }

    fn frame_limit(&self) -> FrameLimit {
        let session = self.authentication.session();
        let bytes = match session {
            Some(_) => self.services.config.limits.request_bytes,
            None if self.authentication.expects_token() => FRAME_WITH_TOKEN,
            None => FRAME_BEFORE_AUTHENTICATION,
        };
        FrameLimit { bytes, is_authenticated: session.is_some() }
    }

    /// Charges the connection and the memory of its requests to its principal, and registers the client. Does nothing
    /// before authentication, and for the console's connections. Fails if the principal has too many connections.
    fn count_for_principal(&mut self) -> Result<(), CloseReason> {
        let Some(session) = self.authentication.session() else { return Ok(()) };
        let Some(slot) = self.info.slot.as_mut() else { return Ok(()) };

        let principal = session.principal.as_str();
        let memory_holding = self.services.clients.request_memory.take(Some(principal), 0);
        self.frames.budget.principal = Some(memory_holding);
        slot.assign_to(principal)?;

        let is_first_login = self.client.principal.is_empty();
        if is_first_login {
            self.client.principal = principal.to_owned();
            self.register();
        } else {
            self.register_password();
        }
        Ok(())
    }
}
