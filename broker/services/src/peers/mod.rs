//! The requests that brokers of a cluster send each other in order to answer clients. `cluster::rpc` transports them.

mod queries;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_auth::Session;
use lockgate_cluster_state::Address;
use lockgate_coordinator::txn::{MarkerOutcome, MarkerRequest, TransactionPartitions, VerifyPartitionsRequest};
use lockgate_share_groups::leader::{SharePeerRequest, SharePeerResponse};

use crate::schemas::{SchemaLogRequest, SchemaLogResponse};

pub use self::queries::{PeerApi, PeerQuery, answer_peer};

/// A client's request that one broker passes on to another.
#[derive(Clone, Debug)]
pub struct RelayedRequest {
    /// The client's session at the broker that it is connected to.
    pub session: Session,
    /// The key is a plain number, because the other broker may have another release with more APIs.
    pub api_key: i16,
    pub version: i16,
    pub body: Bytes,
}

/// Why a request to another broker has no result.
#[derive(Debug, thiserror::Error)]
pub enum PeerFailure {
    /// The request may have been carried out all the same.
    #[error("{0}")]
    NoResponse(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The other broker has answered with this error message.
    #[error("{0}")]
    Refused(String),
    #[error("invalid answer: {0}")]
    InvalidResponse(#[from] serde_json::Error),
}

/// The other brokers of the cluster.
pub trait PeerBrokers: Send + Sync + 'static {
    /// Sends a transaction marker to the leader of its partition.
    fn write_marker(&self, to: Address, marker_request: MarkerRequest) -> BoxFuture<'_, MarkerOutcome>;
    /// Asks the coordinator of a transactional id for the partitions that do not belong to the transaction.
    fn add_or_verify(
        &self,
        to: Address,
        verification: VerifyPartitionsRequest,
    ) -> BoxFuture<'_, Result<TransactionPartitions, ResponseError>>;
    /// Sends a request to the leader of the schema registry's topic.
    fn exchange_schemas(
        &self,
        to: Address,
        request: SchemaLogRequest,
    ) -> BoxFuture<'_, Result<SchemaLogResponse, PeerFailure>>;
    /// Sends a request to the coordinator of a share group, or the leader of a dead letter topic.
    fn exchange_share(
        &self,
        to: Address,
        request: SharePeerRequest,
    ) -> BoxFuture<'_, Result<SharePeerResponse, ResponseError>>;
    /// Relays a client's request to a broker. Returns the body of the response, or why there is none.
    fn answer(&self, to: Address, request: RelayedRequest) -> BoxFuture<'_, Result<Bytes, PeerFailure>>;
}
