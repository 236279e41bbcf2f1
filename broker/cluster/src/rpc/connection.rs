//! Connections to other brokers, and their reuse.
//!
//! A [`PeerConnector`] makes a [`PeerSocket`] with TCP, TLS and the [bucket check](super::bucket_check). HTTP/2 on that
//! socket makes a [`PeerConnection`]. A [`PeerLink`] keeps one connection for reuse.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper::{Request, Response, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use lockgate_cluster_state::{Address, Incarnation};
use lockgate_common::limits;
use rustls::pki_types::ServerName;
use thiserror::Error;
use tokio::net::TcpStream;
use tokio::sync::{Mutex, Notify};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;

use super::bucket_check::BucketCheckError;
use super::tls::{ConnectionTls, PeerTls, checked_peer};
use super::wire::proto::balancer_client::BalancerClient;
use super::wire::proto::cluster_client::ClusterClient;
use super::wire::proto::moves_client::MovesClient;
use super::{PING_INTERVAL, PING_TIMEOUT, PeerError};

/// HTTP/2 and TLS require one, but neither side checks it.
const SERVER_NAME: &str = "lockgate";
const ORIGIN: &str = "https://lockgate";

/// Opens connections to other brokers. All of them close when `stop` is cancelled.
pub(super) struct PeerConnector {
    pub(super) tls: Arc<PeerTls>,
    pub(super) stop: CancellationToken,
    pub(super) tasks: TaskTracker,
    pub(super) dial_timeout: Duration,
}

impl PeerConnector {
    /// Opens an HTTP/2 connection for a caller that needs no notification when it closes.
    pub(super) async fn connect(&self, address: &Address) -> Result<PeerConnection, PeerError> {
        self.connect_watched(address, Arc::new(Notify::new())).await
    }

    /// Opens an HTTP/2 connection, and spawns the task that drives it. That task notifies `closed` when the connection
    /// ends.
    async fn connect_watched(&self, address: &Address, closed: Arc<Notify>) -> Result<PeerConnection, PeerError> {
        let PeerSocket { stream, trust_ended } = self.open(address).await?;
        let (_, tls_session) = stream.get_ref();
        let peer_incarnation = checked_peer(tls_session);

        // This only writes to the socket's empty buffer, so it needs no time limit.
        let handshake = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(limits::PEER_STREAM_WINDOW)
            .initial_connection_window_size(limits::PEER_CONNECTION_WINDOW)
            .max_frame_size(limits::PEER_FRAME_BYTES)
            .handshake(TokioIo::new(stream));
        let address = address.clone();
        let (sender, connection) = handshake.await.map_err(|error| PeerError::Unreachable {
            address: address.clone(),
            reason: format!("HTTP/2: {error}"),
            running: peer_incarnation,
        })?;

        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            let while_trusted = trust_ended.run_until_cancelled(connection);
            match stop.run_until_cancelled(while_trusted).await {
                Some(Some(Err(error))) => tracing::debug!(%address, %error, "peer connection closed"),
                Some(Some(Ok(()))) => {}
                // The trust has ended, or the broker is stopping.
                Some(None) | None => {}
            }
            closed.notify_one();
        });
        Ok(PeerConnection { sender, identity: Arc::new(()) })
    }

    async fn open(&self, address: &Address) -> Result<PeerSocket, PeerError> {
        self.dial_in_time(address, None).await
    }

    /// Offers an ALPN name in addition to HTTP/2.
    pub(super) async fn open_with_protocol(&self, address: &Address, protocol: &[u8]) -> Result<PeerSocket, PeerError> {
        self.dial_in_time(address, Some(protocol)).await
    }

    async fn dial_in_time(&self, address: &Address, extra_protocol: Option<&[u8]>) -> Result<PeerSocket, PeerError> {
        let mut stage = DialStage::Connecting;
        let dial_result = timeout(self.dial_timeout, self.dial(address, extra_protocol, &mut stage)).await;

        let limit_ms = self.dial_timeout.as_millis();
        let reason = match dial_result {
            Ok(Ok(socket)) => return Ok(socket),
            Ok(Err(DialError::Bucket(BucketCheckError::OtherBucket))) => {
                return Err(PeerError::OtherBucket { address: address.clone() });
            }
            Ok(Err(error)) => error.to_string(),
            Err(_elapsed) => match stage {
                DialStage::Connecting => format!("timed out after {limit_ms} ms"),
                DialStage::CheckingBucket { .. } => format!("bucket check: timed out after {limit_ms} ms"),
            },
        };
        let running = match stage {
            DialStage::Connecting => None,
            DialStage::CheckingBucket { peer } => Some(peer),
        };
        Err(PeerError::Unreachable { address: address.clone(), reason, running })
    }

    /// Connects with TLS, and checks the bucket. It records its progress in `stage`, which the caller can
    /// read after a timeout too.
    async fn dial(
        &self,
        address: &Address,
        extra_protocol: Option<&[u8]>,
        stage: &mut DialStage,
    ) -> Result<PeerSocket, DialError> {
        let stream = TcpStream::connect(&**address).await.map_err(DialError::Tcp)?;
        stream.set_nodelay(true).map_err(DialError::Tcp)?;

        let name = ServerName::try_from(SERVER_NAME).expect("a valid name");
        let ConnectionTls { config, trust_ended } = self.tls.client();
        let mut protocols = config.alpn_protocols.clone();
        if let Some(protocol) = extra_protocol {
            protocols.push(protocol.to_vec());
        }
        let mut stream =
            TlsConnector::from(config).with_alpn(protocols).connect(name, stream).await.map_err(DialError::Tls)?;

        let (_, tls_session) = stream.get_ref();
        let peer = checked_peer(tls_session).ok_or(BucketCheckError::NotOffered)?;
        *stage = DialStage::CheckingBucket { peer };
        self.tls.bucket_check.exchange(&mut stream, peer, address).await?;
        Ok(PeerSocket { stream, trust_ended })
    }
}

/// A TLS connection to another broker, on which the agreed protocol has not started yet.
pub(super) struct PeerSocket {
    pub(super) stream: TlsStream<TcpStream>,
    /// This token is cancelled when a certificate authority is no longer trusted. The connection then has to close.
    pub(super) trust_ended: CancellationToken,
}

/// How far [`PeerConnector::dial`] has come.
#[derive(Clone, Copy)]
enum DialStage {
    /// TCP and the TLS handshake.
    Connecting,
    /// TLS has shown that the process `peer` is at the address.
    CheckingBucket { peer: Incarnation },
}

#[derive(Debug, Error)]
enum DialError {
    #[error("{0}")]
    Tcp(std::io::Error),
    #[error("TLS: {0}")]
    Tls(std::io::Error),
    #[error(transparent)]
    Bucket(#[from] BucketCheckError),
}

/// An HTTP/2 connection. It closes when the last clone is dropped and all responses have arrived.
#[derive(Clone)]
pub(super) struct PeerConnection {
    sender: SendRequest<Body>,
    /// An allocation whose address identifies the connection: clones share it, and other connections do not.
    identity: Arc<()>,
}

impl PeerConnection {
    /// A gRPC client with this side's size limits.
    pub(super) fn client(&self) -> ClusterClient<Self> {
        ClusterClient::with_origin(self.clone(), Uri::from_static(ORIGIN))
            .max_encoding_message_size(limits::PEER_REQUEST_BYTES)
            .max_decoding_message_size(limits::PEER_PART_BYTES_CEILING)
    }

    /// A client for balancing. It accepts large responses, because a traffic report or a plan may name all partitions.
    pub(super) fn balancer_client(&self) -> BalancerClient<Self> {
        BalancerClient::with_origin(self.clone(), Uri::from_static(ORIGIN))
            .max_decoding_message_size(limits::PEER_PART_BYTES_CEILING)
    }

    /// A client for moves of partitions. It accepts responses of any size, because they carry record batches, which only
    /// their topic's settings limit.
    pub(super) fn moves_client(&self) -> MovesClient<Self> {
        MovesClient::with_origin(self.clone(), Uri::from_static(ORIGIN)).max_decoding_message_size(i32::MAX as usize)
    }
}

/// Why a request has no response.
#[derive(Debug, Error)]
pub(super) enum SendError {
    #[error("the connection was closed before the request was sent: {0}")]
    NotSent(hyper::Error),
    #[error("the connection broke: {0}")]
    Broken(hyper::Error),
}

/// Whether the request was certainly not sent, so that it can be repeated.
pub(super) fn was_not_sent(status: &Status) -> bool {
    let cause = std::error::Error::source(status).and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(SendError::NotSent(_)))
}

impl Service<Request<Body>> for PeerConnection {
    type Response = Response<Incoming>;
    type Error = SendError;
    type Future = BoxFuture<'static, Result<Response<Incoming>, SendError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), SendError>> {
        // Always ready, so that a closed connection fails in `call`. There hyper hands the request back, which proves
        // that it was not sent.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let response = self.sender.try_send_request(request);
        async move {
            response.await.map_err(|error| match error.message() {
                Some(_unsent_request) => SendError::NotSent(error.into_error()),
                None => SendError::Broken(error.into_error()),
            })
        }
        .boxed()
    }
}

/// The reused connection to one broker, which is opened when it is needed.
pub(super) struct PeerLink {
    pub(super) address: Address,
    pub(super) connector: Arc<PeerConnector>,
    current: Mutex<Option<PeerConnection>>,
    /// Gets a notification whenever one of this link's connections ends.
    closed: Arc<Notify>,
}

impl PeerLink {
    pub(super) fn new(address: Address, connector: Arc<PeerConnector>) -> Self {
        Self { address, connector, current: Mutex::default(), closed: Arc::default() }
    }

    /// Waits until a connection has ended since the last call.
    pub(super) async fn closed(&self) {
        self.closed.notified().await;
    }

    /// Returns the current connection, or opens a new one if there is none or it has closed.
    pub(super) async fn connection(&self) -> Result<PeerConnection, PeerError> {
        let mut current = self.current.lock().await;
        if let Some(connection) = current.as_ref()
            && !connection.sender.is_closed()
        {
            return Ok(connection.clone());
        }

        *current = None;
        let connection = self.connector.connect_watched(&self.address, self.closed.clone()).await?;
        Ok(current.insert(connection).clone())
    }

    /// Stops reusing a broken connection, unless it was replaced already. Requests in flight on it are not cancelled.
    pub(super) async fn forget(&self, connection: &PeerConnection) {
        let mut current = self.current.lock().await;
        if current.as_ref().is_some_and(|current| Arc::ptr_eq(&current.identity, &connection.identity)) {
            *current = None;
        }
    }
}
