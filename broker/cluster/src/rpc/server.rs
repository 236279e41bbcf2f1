//! The internal listener, which receives messages and requests from other brokers.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{BoxFuture, Either, ready};
use futures_util::stream::{self, BoxStream};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use kafka_protocol::ResponseError;
use lockgate_auth::quota::{QuotaShare, QuotaUsage};
use lockgate_catalog::CatalogError;
use lockgate_catalog::replication::{CatalogProposal, CatalogUpdate, ProposeError};
use lockgate_cluster_state::journal::{AwaitedMember, MemberReport};
use lockgate_cluster_state::{Address, Incarnation, Message};
use lockgate_common::limits;
use lockgate_coordinator::txn::{
    FoundTransactions, MarkerOutcome, MarkerRequest, TransactionPartitions, VerifyPartitionsRequest,
};
use lockgate_log::store::{Offset, PartitionId};
use lockgate_services::peers::RelayedRequest;
use lockgate_services::schemas::{SchemaLogRequest, SchemaLogResponse};
use lockgate_share_groups::leader::{SharePeerRequest, SharePeerResponse};
use rustls::ServerConfig;
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::{Request, Response, Status, Streaming};

use super::balancer::{BALANCER_PATH, BalancerHandler, BalancerService};
use super::bucket_check::BucketCheck;
use super::journal::{JournalKeeper, run_member};
use super::moves::{MOVES_PATH, MoveHandler, MoveService};
use super::tls::{ConnectionTls, JOURNAL_FRAMES, PeerTls, checked_peer};
use super::wire::proto::cluster_server::{Cluster, ClusterServer};
use super::wire::{self, WireFormat, proto};
use super::{ASK_TIMEOUT, MARKER_TIMEOUT, PING_TIMEOUT};
use crate::limits::RESTORE_POINT_TIMEOUT;

/// Limit for a TLS handshake. Brokers are close to each other.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Limit for a catalog change. The sender does not wait longer.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Callers ping more often. These pings only close the connections of callers that have disappeared.
const CALLER_PING_INTERVAL: Duration = Duration::from_secs(10);
/// Time for the last responses when the broker stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// Size of a connection's receive buffer. Without one, rustls reads the writes of journals 4 KiB at a time.
const RECEIVE_BUFFER_BYTES: usize = 64 << 10;

/// The request that carries heartbeats.
const TELL_PATH: &str = "/lockgate.cluster.v1.Cluster/Tell";
const UNCHECKED_REFUSAL: &str = "this release does not prove which bucket it uses; install a newer release";

type Reply<T> = Result<Response<T>, Status>;
type PeerStream = TlsStream<BufReader<TcpStream>>;

/// Handles requests of other brokers. TLS has authenticated the sender, and the message is well-formed; the handler
/// has to check everything else.
pub trait PeerRequestHandler: Send + Sync + 'static {
    /// A message from the broker with the address `from`. Must not block.
    fn receive(&self, from: Address, message: Message);
    /// Decides on a catalog change. The future is dropped if it takes too long.
    fn propose(&self, proposal: CatalogProposal) -> BoxFuture<'_, Result<u64, ProposeError>>;
    /// Streams the catalog after version `from`. Ends when this broker is not the controller.
    fn watch_catalog(&self, from: u64) -> BoxStream<'static, CatalogUpdate>;
    /// Writes a transaction marker to a partition that this broker leads. The future is dropped if it takes too long.
    fn write_marker(&self, marker_request: MarkerRequest) -> BoxFuture<'_, MarkerOutcome>;
    /// As the coordinator of a transactional id, returns the partitions that are not part of the transaction. The
    /// future is dropped if it takes too long.
    fn add_or_verify(
        &self,
        verification: VerifyPartitionsRequest,
    ) -> BoxFuture<'_, Result<TransactionPartitions, ResponseError>>;
    /// The transactions of these producers that this broker coordinates.
    fn find_transactions(&self, producer_ids: Vec<i64>) -> BoxFuture<'_, FoundTransactions>;
    /// The cluster's status (JSON); `None` if this broker is not the controller.
    fn describe_status(&self) -> BoxFuture<'_, Option<Bytes>>;
    /// The damage that this broker has noticed (JSON).
    fn describe_damage(&self, saves_memory: bool) -> BoxFuture<'_, Bytes>;
    /// Does a step of a restore point. Both messages are JSON.
    fn exchange_restore_point(&self, request: Bytes) -> BoxFuture<'_, Bytes>;
    /// Drains this broker, or lets it accept shards again. An error is the reason for a refusal.
    fn drain(&self, drain: bool) -> BoxFuture<'_, Result<(), String>>;
    /// As the controller, assigns parts of quotas to a broker. Must not block.
    fn share_quotas(&self, broker: Incarnation, usages: &[QuotaUsage]) -> Vec<QuotaShare>;
    /// Answers a forwarded request of a client with the body of the response, or with the reason for a refusal. The
    /// future is dropped if it takes too long.
    fn answer_client(&self, relayed: RelayedRequest) -> BoxFuture<'_, Result<Bytes, String>>;
    /// Reads or appends as the leader of the schema registry's topic. The future is dropped if it takes too long.
    fn exchange_schemas(&self, request: SchemaLogRequest) -> BoxFuture<'_, Result<SchemaLogResponse, String>>;
    /// Answers as the coordinator of a share group, or as the leader of a dead letter topic. The future is dropped if
    /// it takes too long.
    fn exchange_share(&self, request: SharePeerRequest) -> BoxFuture<'_, Result<SharePeerResponse, ResponseError>>;
    /// Log start and high watermark of a partition that this broker leads. Must not block.
    fn readable(&self, partition: PartitionId) -> Option<Range<Offset>>;
    /// The writes that this broker keeps for the owners of shards.
    fn journal_keeper(&self) -> Arc<JournalKeeper>;
    /// Answers requests about moves of partitions.
    fn moves(&self) -> Arc<dyn MoveHandler>;
    /// Answers requests for balancing.
    fn balancer(&self) -> Arc<dyn BalancerHandler>;
    /// The processes at this address except the running one are lost, with the writes in their memory. Must not block.
    fn forget_broker(&self, address: Address, running: Option<Incarnation>);
    /// Takes a report and returns its journal member, or else all that shards wait for. Must not block.
    fn await_members(&self, report: Option<MemberReport>) -> Vec<AwaitedMember>;
}

/// Serves other brokers until `stop`.
pub async fn serve(
    listener: TcpListener,
    tls: Arc<PeerTls>,
    handler: Arc<dyn PeerRequestHandler>,
    stop: CancellationToken,
) {
    let tasks = TaskTracker::new();
    let service = PeerService {
        handler,
        proposals: Arc::new(Semaphore::new(limits::PEER_PROPOSALS)),
        tasks: tasks.clone(),
        stop: stop.clone(),
        heartbeats_only: false,
    };
    let connections = Arc::new(Semaphore::new(limits::PEER_CONNECTIONS));
    let mut handshakes: VecDeque<CancellationToken> = VecDeque::new();
    while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "internal listener failed to accept a connection");
                tokio::time::sleep(limits::ACCEPT_RETRY).await;
                continue;
            }
        };
        // Limits unfinished handshakes, so that other machines cannot block brokers by holding connections open.
        handshakes.retain(|place| !place.is_cancelled());
        if handshakes.len() >= limits::PEER_HANDSHAKES
            && let Some(oldest) = handshakes.pop_front()
        {
            oldest.cancel();
        }
        let place = stop.child_token();
        handshakes.push_back(place.clone());
        let tls = tls.clone();
        let mut service = service.clone();
        let connections = connections.clone();
        let stop = stop.clone();
        tasks.spawn(async move {
            let ConnectionTls { config, trusted } = tls.server();
            let handshake_result = place.run_until_cancelled(handshake(stream, config)).await;
            place.cancel();
            let Some(Ok(mut stream)) = handshake_result else { return };
            let Ok(permit) = connections.try_acquire_owned() else {
                return tracing::warn!("peer connection refused: too many connections");
            };
            let checking = timeout(HANDSHAKE_TIMEOUT, check_bucket(&mut stream, &tls.bucket_check));
            let Some(Ok(Some(admission))) = stop.run_until_cancelled(checking).await else { return };
            service.heartbeats_only = admission == Admission::Heartbeats;
            trusted.run_until_cancelled(serve_connection(stream, service, stop, permit)).await;
        });
    }
    tasks.close();
    tasks.wait().await;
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
        // Tests of the port end like this, such as those of `lockgate fleet`.
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
            tracing::debug!(%peer, %error, "peer connection closed");
        }
        _ => tracing::info!(%peer, %error, "peer connection refused"),
    })
}

/// What a caller may send.
#[derive(PartialEq, Eq)]
enum Admission {
    Everything,
    Heartbeats,
}

/// Returns what the caller may send, or `None` if it cannot be trusted to use the same bucket.
async fn check_bucket(stream: &mut PeerStream, check: &Arc<BucketCheck>) -> Option<Admission> {
    let (socket, connection) = stream.get_ref();
    let address = socket.get_ref().peer_addr().ok()?.to_string();
    match checked_peer(connection) {
        Some(peer) => {
            let checked = check.exchange(stream, peer, &address).await;
            checked.inspect_err(|error| tracing::debug!(address, %error, "peer connection closed")).ok()?;
            Some(Admission::Everything)
        }
        None if check.is_on_copy() => None,
        None if check.is_required() => Some(Admission::Heartbeats),
        None => Some(Admission::Everything),
    }
}

async fn serve_connection(
    stream: PeerStream,
    service: PeerService,
    stop: CancellationToken,
    _permit: OwnedSemaphorePermit,
) {
    if !service.heartbeats_only && stream.get_ref().1.alpn_protocol() == Some(JOURNAL_FRAMES) {
        let serving = run_member(stream, service.handler.journal_keeper());
        if let Some(Err(error)) = stop.run_until_cancelled(serving).await {
            tracing::debug!(%error, "peer connection closed");
        }
        return;
    }
    let heartbeats_only = service.heartbeats_only;
    let moves = TowerToHyperService::new(MoveService::server(service.handler.moves(), stop.clone()));
    let balancer = TowerToHyperService::new(BalancerService::server(service.handler.balancer()));
    let service = ClusterServer::new(service).max_decoding_message_size(limits::PEER_REQUEST_BYTES);
    let service = TowerToHyperService::new(service);
    let service = service_fn(move |request: hyper::Request<Incoming>| {
        match heartbeats_only && request.uri().path() != TELL_PATH {
            true => Either::Left(ready(Ok(Status::failed_precondition(UNCHECKED_REFUSAL).into_http()))),
            false if request.uri().path().starts_with(MOVES_PATH) => Either::Right(Either::Left(moves.call(request))),
            false => Either::Right(Either::Right(if request.uri().path().starts_with(BALANCER_PATH) {
                Either::Left(balancer.call(request))
            } else {
                Either::Right(service.call(request))
            })),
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
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            timeout(SHUTDOWN_TIMEOUT, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "peer connection closed");
    }
}

#[derive(Clone)]
struct PeerService {
    handler: Arc<dyn PeerRequestHandler>,
    proposals: Arc<Semaphore>,
    tasks: TaskTracker,
    stop: CancellationToken,
    /// See [`BucketCheck::require`].
    heartbeats_only: bool,
}

#[tonic::async_trait]
impl Cluster for PeerService {
    async fn tell(&self, request: Request<proto::TellRequest>) -> Reply<proto::TellResponse> {
        let (from, message) = wire::decode_tell(request.into_inner())?;
        if self.heartbeats_only && !matches!(message, Message::Heartbeat(_)) {
            return Err(Status::failed_precondition(UNCHECKED_REFUSAL));
        }
        self.handler.receive(from, message);
        Ok(Response::new(proto::TellResponse {}))
    }

    /// Commits a proposal in a task of its own, so that a sender that disconnects does not interrupt the change.
    async fn propose(&self, request: Request<proto::ProposeRequest>) -> Reply<proto::ProposeResponse> {
        let request = request.into_inner();
        wire::check_version(request.version)?;
        let Ok(permit) = self.proposals.clone().try_acquire_owned() else {
            return Err(Status::resource_exhausted("too many catalog changes in progress; try again"));
        };
        let handler = self.handler.clone();
        let stop = self.stop.clone();
        let decided = self.tasks.spawn(async move {
            let deciding = timeout(PROPOSAL_TIMEOUT, handler.propose(request.into()));
            let decided = stop.run_until_cancelled(deciding).await;
            drop(permit);
            match decided {
                Some(Ok(decided)) => decided,
                Some(Err(_)) => Err(unknown("the request timed out")),
                None => Err(unknown("the broker is stopping")),
            }
        });
        let decided = decided.await.unwrap_or_else(|_| Err(unknown("the request was interrupted")));
        Ok(Response::new(decided.into()))
    }

    type WatchCatalogStream = BoxStream<'static, Result<proto::CatalogPart, Status>>;

    async fn watch_catalog(&self, request: Request<proto::WatchCatalogRequest>) -> Reply<Self::WatchCatalogStream> {
        let request = request.into_inner();
        wire::check_version(request.version)?;
        let updates = self.handler.watch_catalog(request.catalog_version);
        let parts = updates.flat_map(|update| stream::iter(wire::parts(update).map(Ok)));
        Ok(Response::new(parts.take_until(self.stop.clone().cancelled_owned()).boxed()))
    }

    async fn write_marker(&self, request: Request<proto::WriteMarkerRequest>) -> Reply<proto::WriteMarkerResponse> {
        let request = request.into_inner();
        wire::check_version(request.version)?;
        let marker_request = MarkerRequest::decode(request).map_err(wire::refusal)?;
        let marked = self.within(MARKER_TIMEOUT, self.handler.write_marker(marker_request)).await?;
        Ok(Response::new(marked.into()))
    }

    async fn add_or_verify(&self, request: Request<proto::AddOrVerifyRequest>) -> Reply<proto::AddOrVerifyResponse> {
        let request = request.into_inner();
        wire::check_version(request.version)?;
        let verification = VerifyPartitionsRequest::decode(request).map_err(wire::refusal)?;
        let answer = self.answer_in_time(self.handler.add_or_verify(verification)).await?;
        Ok(Response::new(answer.into()))
    }

    async fn find_transactions(
        &self,
        request: Request<proto::FindTransactionsRequest>,
    ) -> Reply<proto::FindTransactionsResponse> {
        let request = request.into_inner();
        wire::check_version(request.version)?;
        let found = self.answer_in_time(self.handler.find_transactions(request.producer_ids)).await?;
        Ok(Response::new(found.encode()))
    }

    async fn describe_status(
        &self,
        request: Request<proto::DescribeStatusRequest>,
    ) -> Reply<proto::DescribeStatusResponse> {
        wire::check_version(request.into_inner().version)?;
        let status = self.answer_in_time(self.handler.describe_status()).await?;
        Ok(Response::new(proto::DescribeStatusResponse { status }))
    }

    async fn describe_damage(
        &self,
        request: Request<proto::DescribeDamageRequest>,
    ) -> Reply<proto::DescribeDamageResponse> {
        let request = request.into_inner();
        wire::check_version(request.version)?;
        let damage = self.answer_in_time(self.handler.describe_damage(request.saves_memory)).await?;
        Ok(Response::new(proto::DescribeDamageResponse { damage }))
    }

    async fn exchange_restore_point(
        &self,
        request: Request<proto::RestorePointMessage>,
    ) -> Reply<proto::RestorePointMessage> {
        let answer = self.handler.exchange_restore_point(request.into_inner().body);
        Ok(Response::new(proto::RestorePointMessage { body: self.within(RESTORE_POINT_TIMEOUT, answer).await? }))
    }

    async fn drain(&self, request: Request<proto::DrainRequest>) -> Reply<proto::DrainResponse> {
        let request = request.into_inner();
        wire::check_version(request.version)?;
        let refusal = self.answer_in_time(self.handler.drain(request.drain)).await?.err().unwrap_or_default();
        Ok(Response::new(proto::DrainResponse { refusal }))
    }

    async fn share_quotas(&self, request: Request<proto::ShareQuotasRequest>) -> Reply<proto::ShareQuotasResponse> {
        let request = request.into_inner();
        wire::check_version(request.version)?;
        let (broker, usages) = wire::usages(request).map_err(wire::refusal)?;
        Ok(Response::new(self.handler.share_quotas(broker, &usages).into()))
    }

    async fn high_watermarks(
        &self,
        request: Request<proto::HighWatermarksRequest>,
    ) -> Reply<proto::HighWatermarksResponse> {
        let request = request.into_inner();
        wire::check_version(request.version)?;
        let wanted = wire::watermarks_wanted(request).map_err(wire::refusal)?;
        let readable = wanted.into_iter().map(|partition| self.handler.readable(partition));
        Ok(Response::new(wire::watermarks_response(readable)))
    }

    async fn answer_client(&self, request: Request<proto::AnswerClientRequest>) -> Reply<proto::AnswerClientResponse> {
        let request = request.into_inner();
        wire::check_version(request.version)?;
        let relayed = RelayedRequest::decode(request).map_err(wire::refusal)?;
        let response = match self.answer_in_time(self.handler.answer_client(relayed)).await? {
            Ok(body) => proto::AnswerClientResponse { body, refusal: String::new() },
            Err(refusal) => proto::AnswerClientResponse { body: Bytes::new(), refusal },
        };
        Ok(Response::new(response))
    }

    async fn exchange_schemas(
        &self,
        request: Request<proto::ExchangeSchemasRequest>,
    ) -> Reply<proto::ExchangeSchemasResponse> {
        let request = request.into_inner();
        wire::check_version(request.version)?;
        let request = SchemaLogRequest::decode(request).map_err(wire::refusal)?;
        Ok(Response::new(self.answer_in_time(self.handler.exchange_schemas(request)).await?.into()))
    }

    async fn exchange_share(
        &self,
        request: Request<proto::ExchangeShareRequest>,
    ) -> Reply<proto::ExchangeShareResponse> {
        let request = request.into_inner();
        wire::check_version(request.version)?;
        let request = SharePeerRequest::decode(request).map_err(wire::refusal)?;
        Ok(Response::new(self.within(MARKER_TIMEOUT, self.handler.exchange_share(request)).await?.encode()))
    }

    type KeepWritesStream = BoxStream<'static, Result<proto::KeepWritesResponse, Status>>;

    async fn keep_writes(
        &self,
        request: Request<Streaming<proto::KeepWritesRequest>>,
    ) -> Reply<Self::KeepWritesStream> {
        let answers = self.answer_in_time(self.handler.journal_keeper().keep_writes(request.into_inner())).await??;
        Ok(Response::new(answers.take_until(self.stop.clone().cancelled_owned()).boxed()))
    }

    type ReadWritesStream = BoxStream<'static, Result<proto::ReadWritesResponse, Status>>;

    async fn read_writes(&self, request: Request<proto::ReadWritesRequest>) -> Reply<Self::ReadWritesStream> {
        self.handler.journal_keeper().read_writes(request.into_inner()).map(Response::new)
    }

    async fn forget_broker(&self, request: Request<proto::ForgetBrokerRequest>) -> Reply<proto::ForgetBrokerResponse> {
        let proto::ForgetBrokerRequest { version, address } = request.into_inner();
        wire::check_version(version)?;
        self.handler.forget_broker(wire::address("address", address).map_err(wire::refusal)?, None);
        Ok(Response::new(proto::ForgetBrokerResponse {}))
    }

    async fn forget_members(
        &self,
        request: Request<proto::ForgetMembersRequest>,
    ) -> Reply<proto::ForgetBrokerResponse> {
        let proto::ForgetMembersRequest { version, address, running } = request.into_inner();
        wire::check_version(version)?;
        let address = wire::address("address", address).map_err(wire::refusal)?;
        let running = running.map(|running| wire::incarnation("running", &running)).transpose();
        self.handler.forget_broker(address, running.map_err(wire::refusal)?);
        Ok(Response::new(proto::ForgetBrokerResponse {}))
    }

    async fn await_members(&self, request: Request<proto::AwaitMembersRequest>) -> Reply<proto::AwaitMembersResponse> {
        let proto::AwaitMembersRequest { version, report } = request.into_inner();
        wire::check_version(version)?;
        let report = report.map(MemberReport::decode).transpose().map_err(wire::refusal)?;
        let members = self.handler.await_members(report).iter().map(WireFormat::encode).collect();
        Ok(Response::new(proto::AwaitMembersResponse { members }))
    }
}

impl PeerService {
    async fn answer_in_time<T>(&self, answer: impl Future<Output = T>) -> Result<T, Status> {
        self.within(ASK_TIMEOUT, answer).await
    }

    /// Limits the time for a response, after which the sender has given up.
    async fn within<T>(&self, time_limit: Duration, answer: impl Future<Output = T>) -> Result<T, Status> {
        match self.stop.run_until_cancelled(timeout(time_limit, answer)).await {
            Some(Ok(answer)) => Ok(answer),
            Some(Err(_)) => Err(Status::deadline_exceeded("the request timed out")),
            None => Err(Status::unavailable("the broker is stopping")),
        }
    }
}

fn unknown(reason: &'static str) -> ProposeError {
    ProposeError::Unknown(CatalogError::Log(reason.into()))
}
