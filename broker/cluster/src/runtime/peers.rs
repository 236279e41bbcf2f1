//! Requests to other brokers and from them, translated between the services of this broker and [`rpc`](crate::rpc).

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt};
use kafka_protocol::ResponseError;
use lockgate_auth::quota::{QuotaShare, QuotaUsage};
use lockgate_catalog::replication::{CatalogProposal, CatalogUpdate, ProposeError};
use lockgate_cluster_state::journal::{AwaitedMember, MemberReport};
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_cluster_state::{Address, Incarnation, Message};
use lockgate_coordinator::txn::{
    FoundTransactions, MarkerOutcome, MarkerRequest, TransactionPartitions, VerifyPartitionsRequest,
};
use lockgate_log::store::{Offset, PartitionId};
use lockgate_services::Services;
use lockgate_services::peers::{PeerBrokers, PeerFailure, RelayedRequest};
use lockgate_services::schemas::{SchemaLogRequest, SchemaLogResponse};
use lockgate_share_groups::leader::{SharePeerRequest, SharePeerResponse};

use super::admin::ClusterAdmin;
use super::driver::{DriverHandle, PeerSender};
use super::journal_reader::PeerJournalReader;
use super::quotas::SharedQuotas;
use crate::rpc::{BalancerHandler, JournalKeeper, MoveHandler, PeerMesh, PeerRequestHandler};

/// Sends the messages of the cluster's state machine, and the services' requests, to other brokers.
pub(super) struct PeerClient(pub(super) Arc<PeerMesh>);

impl PeerSender for PeerClient {
    fn send(&self, to: Address, message: Message) {
        self.0.send(to, message);
    }

    fn last_delivery(&self, to: &Address) -> Option<Result<(), Arc<str>>> {
        self.0.last_delivery(to)
    }
}

impl From<crate::rpc::PeerError> for PeerFailure {
    fn from(error: crate::rpc::PeerError) -> Self {
        Self::NoResponse(error.into())
    }
}

impl PeerBrokers for PeerClient {
    fn write_marker(&self, to: Address, marker_request: MarkerRequest) -> BoxFuture<'_, MarkerOutcome> {
        async move { self.0.write_marker(&to, &marker_request).await }.boxed()
    }

    fn add_or_verify(
        &self,
        to: Address,
        verification: VerifyPartitionsRequest,
    ) -> BoxFuture<'_, Result<TransactionPartitions, ResponseError>> {
        async move { self.0.add_or_verify(&to, &verification).await }.boxed()
    }

    fn exchange_schemas(
        &self,
        to: Address,
        request: SchemaLogRequest,
    ) -> BoxFuture<'_, Result<SchemaLogResponse, PeerFailure>> {
        async move {
            let response_or_refusal = self.0.exchange_schemas(&to, &request).await?;
            response_or_refusal.map_err(PeerFailure::Refused)
        }
        .boxed()
    }

    fn exchange_share(
        &self,
        to: Address,
        request: SharePeerRequest,
    ) -> BoxFuture<'_, Result<SharePeerResponse, ResponseError>> {
        async move { self.0.exchange_share(&to, &request).await }.boxed()
    }

    fn answer(&self, to: Address, relayed: RelayedRequest) -> BoxFuture<'_, Result<Bytes, PeerFailure>> {
        async move {
            let response_or_refusal = self.0.answer_client(&to, &relayed).await?;
            response_or_refusal.map_err(PeerFailure::Refused)
        }
        .boxed()
    }
}

/// Answers the requests that other brokers relay to this one. It is a trait, because the handlers of Kafka's requests
/// are in a crate that this one does not depend on.
pub trait RelayHandler: Send + Sync {
    /// Returns the body of the response, or the reason for refusing the request.
    fn answer(&self, request: RelayedRequest) -> BoxFuture<'_, Result<Bytes, String>>;
}

/// Answers requests of other brokers with this broker's services.
pub(super) struct BrokerRequestHandler {
    pub(super) handle: DriverHandle,
    pub(super) services: Arc<Services>,
    pub(super) relay: Box<dyn RelayHandler>,
    pub(super) admin: Arc<ClusterAdmin>,
    pub(super) quotas: Arc<SharedQuotas>,
    pub(super) journal_keeper: Arc<JournalKeeper>,
    pub(super) journal_reader: Arc<PeerJournalReader>,
    pub(super) moves: Arc<dyn MoveHandler>,
}

impl PeerRequestHandler for BrokerRequestHandler {
    fn receive(&self, from: Address, message: Message) {
        self.handle.receive(from, message);
    }

    fn propose(&self, proposal: CatalogProposal) -> BoxFuture<'_, Result<u64, ProposeError>> {
        self.services.cluster.catalog.propose(proposal).boxed()
    }

    fn watch_catalog(&self, after_version: u64) -> BoxStream<'static, CatalogUpdate> {
        self.services.cluster.catalog.feed(after_version).boxed()
    }

    fn write_marker(&self, marker_request: MarkerRequest) -> BoxFuture<'_, MarkerOutcome> {
        async move { self.services.local_marker_writer().write_for_peer(marker_request).await }.boxed()
    }

    fn add_or_verify(
        &self,
        verification: VerifyPartitionsRequest,
    ) -> BoxFuture<'_, Result<TransactionPartitions, ResponseError>> {
        self.services.transaction_checks().verify_for_peer(verification).boxed()
    }

    fn find_transactions(&self, producer_ids: Vec<i64>) -> BoxFuture<'_, FoundTransactions> {
        self.services.transaction_checks().find_by_producers(producer_ids)
    }

    /// Returns the cluster's status, or `None` if this broker is not the controller or fails to describe it.
    fn describe_status(&self) -> BoxFuture<'_, Option<Bytes>> {
        async move { self.admin.status_as_controller().await?.ok() }.boxed()
    }

    fn describe_damage(&self, saves_memory: bool) -> BoxFuture<'_, Bytes> {
        async move {
            let damage = self.admin.damage.answer(saves_memory).await;
            serde_json::json!(damage).to_string().into()
        }
        .boxed()
    }

    fn exchange_restore_point(&self, request: Bytes) -> BoxFuture<'_, Bytes> {
        async move { self.admin.restore_points.answer(&request).await }.boxed()
    }

    fn drain(&self, drain: bool) -> BoxFuture<'_, Result<(), String>> {
        self.admin.set_draining(drain).boxed()
    }

    fn share_quotas(&self, broker: Incarnation, usages: &[QuotaUsage]) -> Vec<QuotaShare> {
        self.quotas.divide(broker, usages)
    }

    fn answer_client(&self, relayed: RelayedRequest) -> BoxFuture<'_, Result<Bytes, String>> {
        self.relay.answer(relayed)
    }

    fn exchange_schemas(&self, request: SchemaLogRequest) -> BoxFuture<'_, Result<SchemaLogResponse, String>> {
        self.services
            .schemas
            .answer_as_leader(&self.services, request)
            .map(|answer| answer.map_err(|error| error.to_string()))
            .boxed()
    }

    fn exchange_share(&self, request: SharePeerRequest) -> BoxFuture<'_, Result<SharePeerResponse, ResponseError>> {
        // No renewal of a lease was awaited, so only those that are valid now count.
        self.services.share_requests().answer(request, &ConfirmedLeases::NONE)
    }

    fn readable(&self, partition: PartitionId) -> Option<Range<Offset>> {
        let log = self.services.cluster.logs.get(partition).ok()?;
        Some(log.bounds().readable())
    }

    fn journal_keeper(&self) -> Arc<JournalKeeper> {
        self.journal_keeper.clone()
    }

    fn balancer(&self) -> Arc<dyn BalancerHandler> {
        self.admin.balancing.clone()
    }

    fn moves(&self) -> Arc<dyn MoveHandler> {
        self.moves.clone()
    }

    fn forget_broker(&self, address: Address, live_incarnation: Option<Incarnation>) {
        self.journal_reader.waits.forget(address, live_incarnation);
    }

    fn await_members(&self, report: Option<MemberReport>) -> Vec<AwaitedMember> {
        self.journal_reader.waits.answer(report)
    }
}
