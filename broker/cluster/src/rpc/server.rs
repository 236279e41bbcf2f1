//! The internal listener, which receives messages and requests from other brokers.
//!
//! A new connection has to pass the TLS handshake, the connection limit and the [`BucketCheck`]. As agreed in the
//! handshake, it then carries either gRPC or journal frames.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::Either;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use lockgate_common::limits;
use rustls::ServerConfig;
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::balancer::{BALANCER_PATH_PREFIX, BalancerService};
use super::bucket_check::{BucketCheck, BucketCheckError};
use super::journal::run_member;
use super::moves::{MOVES_PATH_PREFIX, MoveService};
use super::service::PeerService;
use super::tls::{ConnectionTls, JOURNAL_FRAMES, PeerTls, checked_peer};
use super::wire::proto::cluster_server::ClusterServer;
use super::{PING_TIMEOUT, PeerRequestHandler};

/// Limit for a TLS handshake. Brokers are close to each other.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval of this side's pings. It is long, because they only close the connections of callers that have disappeared.
const CALLER_PING_INTERVAL: Duration = Duration::from_secs(10);
/// Time for the last responses when the broker stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// Size of a connection's receive buffer. Without one, rustls reads the writes of journals 4 KiB at a time.
const RECEIVE_BUFFER_BYTES: usize = 64 << 10;

type PeerStream = TlsStream<BufReader<TcpStream>>;

/// Serves other brokers until `stop`.
pub async fn serve(
    listener: TcpListener,
    tls: Arc<PeerTls>,
    handler: Arc<dyn PeerRequestHandler>,
    stop: CancellationToken,
) {
    let tasks = TaskTracker::new();
    let service = PeerService::new(handler, tasks.clone(), stop.clone());
    let connection_permits = Arc::new(Semaphore::new(limits::PEER_CONNECTIONS));
    let mut handshakes = Handshakes::default();

    while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "internal listener failed to accept a connection");
                tokio::time::sleep(limits::ACCEPT_RETRY).await;
                continue;
            }
        };

        let handshake_slot = handshakes.begin(&stop);
        tasks.spawn(admit_and_serve(
            stream,
            handshake_slot,
            tls.clone(),
            service.clone(),
            connection_permits.clone(),
            stop.clone(),
        ));
    }

    tasks.close();
    tasks.wait().await;
}

/// The unfinished TLS handshakes. Their number is limited, so that other machines cannot lock brokers out by holding
/// connections open.
#[derive(Default)]
struct Handshakes {
    /// The token of each [`HandshakeSlot`], oldest first.
    tokens: VecDeque<CancellationToken>,
}

/// One connection's place among the [`Handshakes`].
struct HandshakeSlot {
    /// Cancelling this token frees the place. A handshake that is still running is then aborted.
    freed: CancellationToken,
}

impl HandshakeSlot {
    /// Runs the handshake, and frees the place. Returns `None` if the handshake has failed or was aborted.
    async fn accept(&self, stream: TcpStream, config: Arc<ServerConfig>) -> Option<PeerStream> {
        let handshake_result = self.freed.run_until_cancelled(handshake(stream, config)).await;
        self.freed.cancel();
        handshake_result?.ok()
    }
}

impl Handshakes {
    /// Registers a new handshake. At the limit, the oldest handshake is aborted.
    fn begin(&mut self, stop: &CancellationToken) -> HandshakeSlot {
        self.tokens.retain(|token| !token.is_cancelled());
        if self.tokens.len() >= limits::PEER_HANDSHAKES {
            self.abort_oldest();
        }

        let token = stop.child_token();
        self.tokens.push_back(token.clone());
        HandshakeSlot { freed: token }
    }

    fn abort_oldest(&mut self) {
        if let Some(oldest) = self.tokens.pop_front() {
            oldest.cancel();
        }
    }
}

/// Authenticates a new connection, and serves it until `stop` or until a certificate authority is no longer trusted.
async fn admit_and_serve(
    stream: TcpStream,
    handshake_slot: HandshakeSlot,
    tls: Arc<PeerTls>,
    service: PeerService,
    connection_permits: Arc<Semaphore>,
    stop: CancellationToken,
) {
    let ConnectionTls { config, trust_ended } = tls.server();
    let Some(mut stream) = handshake_slot.accept(stream, config).await else { return };

    let Ok(permit) = connection_permits.try_acquire_owned() else {
        tracing::warn!("peer connection refused: too many connections");
        return;
    };

    let bucket_check = timeout(HANDSHAKE_TIMEOUT, check_bucket(&mut stream, &tls.bucket_check));
    let Some(Ok(check_result)) = stop.run_until_cancelled(bucket_check).await else {
        // The check has timed out, or the broker is stopping.
        return;
    };
    if check_result.is_err() {
        return;
    }

    trust_ended.run_until_cancelled(serve_connection(stream, service, stop, permit)).await;
}

/// Accepts a TLS connection. Failures are logged, because a refused broker has to be visible in the log.
async fn handshake(stream: TcpStream, config: Arc<ServerConfig>) -> io::Result<PeerStream> {
    let peer = stream.peer_addr()?;
    stream.set_nodelay(true)?;
    let stream = BufReader::with_capacity(RECEIVE_BUFFER_BYTES, stream);
    let handshake_result = match timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(config).accept(stream)).await {
        Ok(handshake_result) => handshake_result,
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    };

    handshake_result.inspect_err(|error| match error.kind() {
        // Clients that only test whether the port is open, such as `lockgate fleet`, cause these errors.
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
            tracing::debug!(%peer, %error, "peer connection closed");
        }
        _ => tracing::info!(%peer, %error, "peer connection refused"),
    })
}

async fn check_bucket(stream: &mut PeerStream, check: &Arc<BucketCheck>) -> Result<(), BucketCheckError> {
    let (socket, tls_session) = stream.get_ref();
    let address = socket.get_ref().peer_addr()?.to_string();
    let peer = checked_peer(tls_session).ok_or(BucketCheckError::NotOffered)?;

    let check_result = check.exchange(stream, peer, &address).await;
    check_result.inspect_err(|error| tracing::debug!(address, %error, "peer connection closed"))
}

async fn serve_connection(
    stream: PeerStream,
    service: PeerService,
    stop: CancellationToken,
    _permit: OwnedSemaphorePermit,
) {
    let (_, tls_session) = stream.get_ref();
    let is_for_journals = tls_session.alpn_protocol() == Some(JOURNAL_FRAMES);
    if is_for_journals {
        serve_journal_frames(stream, &service, &stop).await;
    } else {
        serve_grpc(stream, service, &stop).await;
    }
}

async fn serve_journal_frames(stream: PeerStream, service: &PeerService, stop: &CancellationToken) {
    let serving = run_member(stream, service.handler.journal_keeper());
    if let Some(Err(error)) = stop.run_until_cancelled(serving).await {
        tracing::debug!(%error, "peer connection closed");
    }
}

/// Runs HTTP/2 on the connection, and passes each request to the gRPC service that its path names.
async fn serve_grpc(stream: PeerStream, service: PeerService, stop: &CancellationToken) {
    let moves = TowerToHyperService::new(MoveService::server(service.handler.moves(), stop.clone()));
    let balancer = TowerToHyperService::new(BalancerService::server(service.handler.balancer()));
    let cluster =
        TowerToHyperService::new(ClusterServer::new(service).max_decoding_message_size(limits::PEER_REQUEST_BYTES));
    let router = service_fn(move |request: hyper::Request<Incoming>| {
        let path = request.uri().path();
        if path.starts_with(MOVES_PATH_PREFIX) {
            Either::Left(moves.call(request))
        } else if path.starts_with(BALANCER_PATH_PREFIX) {
            Either::Right(Either::Left(balancer.call(request)))
        } else {
            Either::Right(Either::Right(cluster.call(request)))
        }
    });

    let connection = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(CALLER_PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_concurrent_streams(limits::PEER_STREAMS)
        .initial_stream_window_size(limits::PEER_STREAM_WINDOW)
        .initial_connection_window_size(limits::PEER_CONNECTION_WINDOW)
        .max_frame_size(limits::PEER_FRAME_BYTES)
        .serve_connection(TokioIo::new(stream), router);

    let mut connection = std::pin::pin!(connection);
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            timeout(SHUTDOWN_TIMEOUT, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "peer connection closed");
    }
}
