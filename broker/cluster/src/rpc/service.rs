//! The gRPC service between brokers. It decodes each request, and passes it to the handler with a time limit.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use lockgate_catalog::CatalogError;
use lockgate_catalog::replication::ProposeError;
use lockgate_cluster_state::journal::MemberReport;
use lockgate_common::limits;
use lockgate_coordinator::txn::{MarkerRequest, VerifyPartitionsRequest};
use lockgate_services::peers::RelayedRequest;
use lockgate_services::schemas::SchemaLogRequest;
use lockgate_share_groups::leader::SharePeerRequest;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::{Request, Response, Status};

use super::wire::proto::cluster_server::Cluster;
use super::wire::{self, WireFormat, proto};
use super::{ASK_TIMEOUT, MARKER_TIMEOUT, PeerRequestHandler};
use crate::limits::RESTORE_POINT_TIMEOUT;

/// Limit for a proposed change of the catalog. The sender does not wait longer.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

type Reply<T> = Result<Response<T>, Status>;

#[derive(Clone)]
pub(super) struct PeerService {
    pub(super) handler: Arc<dyn PeerRequestHandler>,
    proposal_permits: Arc<Semaphore>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

#[tonic::async_trait]
impl Cluster for PeerService {
    /// Takes a one-way message of the cluster's state machine, such as a heartbeat.
    async fn tell(&self, request: Request<proto::TellRequest>) -> Reply<proto::TellResponse> {
        let (from, message) = wire::decode_tell(request.into_inner())?;
        self.handler.receive(from, message);
        Ok(Response::new(proto::TellResponse {}))
    }

    /// Commits a proposal in a task of its own, so that a sender that disconnects does not interrupt the change.
    async fn propose(&self, request: Request<proto::ProposeRequest>) -> Reply<proto::ProposeResponse> {
        let request = request.into_inner();
        wire::check_version(request.version)?;
        let Ok(permit) = self.proposal_permits.clone().try_acquire_owned() else {
            return Err(Status::resource_exhausted("too many catalog changes in progress; try again"));
        };

        let handler = self.handler.clone();
        let stop = self.stop.clone();
        let task = self.tasks.spawn(async move {
            let commit = timeout(PROPOSAL_TIMEOUT, handler.propose(request.into()));
            let commit_result = stop.run_until_cancelled(commit).await;
            drop(permit);
            match commit_result {
                Some(Ok(outcome)) => outcome,
                Some(Err(_)) => Err(unknown_outcome("the request timed out")),
                None => Err(unknown_outcome("the broker is stopping")),
            }
        });

        let outcome = task.await.unwrap_or_else(|_| Err(unknown_outcome("the request was interrupted")));
        Ok(Response::new(outcome.into()))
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
        let outcome = self.within(MARKER_TIMEOUT, self.handler.write_marker(marker_request)).await?;
        Ok(Response::new(outcome.into()))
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
        let drain_result = self.answer_in_time(self.handler.drain(request.drain)).await?;
        // An empty refusal means success.
        let refusal = drain_result.err().unwrap_or_default();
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
        let partitions = wire::watermarks_wanted(request).map_err(wire::refusal)?;
        let offset_ranges = partitions.into_iter().map(|partition| self.handler.readable(partition));
        Ok(Response::new(wire::watermarks_response(offset_ranges)))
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
        let answer = self.answer_in_time(self.handler.exchange_schemas(request)).await?;
        Ok(Response::new(answer.into()))
    }

    /// Loads or writes a share group's delivery state, or stores its undeliverable records.
    async fn exchange_share(
        &self,
        request: Request<proto::ExchangeShareRequest>,
    ) -> Reply<proto::ExchangeShareResponse> {
        let request = request.into_inner();
        wire::check_version(request.version)?;
        let request = SharePeerRequest::decode(request).map_err(wire::refusal)?;
        // Like a transaction marker, the request waits for an append to become durable.
        let answer = self.within(MARKER_TIMEOUT, self.handler.exchange_share(request)).await?;
        Ok(Response::new(answer.encode()))
    }

    type ReadWritesStream = BoxStream<'static, Result<proto::ReadWritesResponse, Status>>;

    async fn read_writes(&self, request: Request<proto::ReadWritesRequest>) -> Reply<Self::ReadWritesStream> {
        self.handler.journal_keeper().read_writes(request.into_inner()).map(Response::new)
    }

    async fn forget_members(
        &self,
        request: Request<proto::ForgetMembersRequest>,
    ) -> Reply<proto::ForgetMembersResponse> {
        let proto::ForgetMembersRequest { version, address, running } = request.into_inner();
        wire::check_version(version)?;
        let address = wire::address("address", address).map_err(wire::refusal)?;
        let live_incarnation =
            running.map(|bytes| wire::incarnation("running", &bytes)).transpose().map_err(wire::refusal)?;
        self.handler.forget_broker(address, live_incarnation);
        Ok(Response::new(proto::ForgetMembersResponse {}))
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
    pub(super) fn new(handler: Arc<dyn PeerRequestHandler>, tasks: TaskTracker, stop: CancellationToken) -> Self {
        let proposal_permits = Arc::new(Semaphore::new(limits::PEER_PROPOSALS));
        Self { handler, proposal_permits, tasks, stop }
    }

    async fn answer_in_time<T>(&self, answer: impl Future<Output = T>) -> Result<T, Status> {
        self.within(ASK_TIMEOUT, answer).await
    }

    /// Waits for the handler's answer. Fails when the broker stops, and after `time_limit`, by when the sender has
    /// given up.
    async fn within<T>(&self, time_limit: Duration, answer: impl Future<Output = T>) -> Result<T, Status> {
        match self.stop.run_until_cancelled(timeout(time_limit, answer)).await {
            Some(Ok(answer)) => Ok(answer),
            Some(Err(_)) => Err(Status::deadline_exceeded("the request timed out")),
            None => Err(Status::unavailable("the broker is stopping")),
        }
    }
}

fn unknown_outcome(reason: &'static str) -> ProposeError {
    ProposeError::Unknown(CatalogError::Log(reason.into()))
}
