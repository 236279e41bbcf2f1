//! The trait through which the internal listener passes the requests of other brokers to this broker.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use kafka_protocol::ResponseError;
use lockgate_auth::quota::{QuotaShare, QuotaUsage};
use lockgate_catalog::replication::{CatalogProposal, CatalogUpdate, ProposeError};
use lockgate_cluster_state::journal::{AwaitedMember, MemberReport};
use lockgate_cluster_state::{Address, Incarnation, Message};
use lockgate_coordinator::txn::{
    FoundTransactions, MarkerOutcome, MarkerRequest, TransactionPartitions, VerifyPartitionsRequest,
};
use lockgate_log::store::{Offset, PartitionId};
use lockgate_services::peers::RelayedRequest;
use lockgate_services::schemas::{SchemaLogRequest, SchemaLogResponse};
use lockgate_share_groups::leader::{SharePeerRequest, SharePeerResponse};

use super::balancer::BalancerHandler;
use super::journal::JournalKeeper;
use super::moves::MoveHandler;

/// Handles requests of other brokers. TLS has authenticated the sender, and the message is well-formed; the handler
/// has to check everything else.
pub trait PeerRequestHandler: Send + Sync + 'static {
    /// Receives a message from the broker with the address `from`. Must not block.
    fn receive(&self, from: Address, message: Message);

    /// Commits a catalog change as the controller, and returns the new version. The future is dropped if it takes too
    /// long.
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

    /// Returns the transactions of these producers that this broker coordinates.
    fn find_transactions(&self, producer_ids: Vec<i64>) -> BoxFuture<'_, FoundTransactions>;

    /// Returns the cluster's status as JSON, or `None` if this broker is not the controller.
    fn describe_status(&self) -> BoxFuture<'_, Option<Bytes>>;

    /// Returns the damage that this broker has noticed, as JSON. With `saves_memory`, the broker first writes the
    /// in-memory data of its shards to new files, to prepare a repair.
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

    /// Returns the offsets from the log start to the high watermark, if this broker leads the partition. Must not
    /// block.
    fn readable(&self, partition: PartitionId) -> Option<Range<Offset>>;

    /// The writes that this broker keeps for the owners of shards.
    fn journal_keeper(&self) -> Arc<JournalKeeper>;

    /// Answers requests about moves of partitions.
    fn moves(&self) -> Arc<dyn MoveHandler>;

    /// Answers requests for balancing.
    fn balancer(&self) -> Arc<dyn BalancerHandler>;

    /// Records that the processes at this address are lost, with the writes in their memory. `live_incarnation` is the
    /// process that runs there now, if any, and is not lost. Must not block.
    fn forget_broker(&self, address: Address, live_incarnation: Option<Incarnation>);

    /// Returns the journal members that new owners of shards are waiting for. With a report, it records that member's
    /// state, and returns only that member. Must not block.
    fn await_members(&self, report: Option<MemberReport>) -> Vec<AwaitedMember>;
}
