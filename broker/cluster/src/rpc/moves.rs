//! Requests between brokers about moves of partitions, as defined in `proto/moves.proto`.
//!
//! The controller moves partitions from one shard to another in two [steps](MoveStep). Their old records stay in the
//! source shard, and the target shard reads them with [`PeerMesh::call_shard`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_cluster_state::{Address, ShardId};
use lockgate_log::store::{PartitionId, StoreError};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::connection::PeerConnection;
use super::wire::proto::moves_server::{Moves, MovesServer};
use super::wire::{self, PROTOCOL, WireFormat, proto};
use super::{PeerError, PeerMesh};
use crate::limits;

pub(super) const MOVES_PATH_PREFIX: &str = "/lockgate.cluster.v1.Moves/";

/// Partitions that move together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveBatch {
    /// A version of the catalog that has these moves.
    pub catalog_version: u64,
    pub source: ShardId,
    pub target: ShardId,
    pub moves: Vec<MoveId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MoveId {
    pub partition: PartitionId,
    /// Each partition counts its moves from 1.
    pub move_number: u32,
}

/// A step of a move, which the controller asks the owner of a shard to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveStep {
    /// The source shard stops the partitions' writes.
    Seal,
    /// The target shard takes the sealed partitions over.
    Import,
}

impl MoveStep {
    /// The shard that does the step.
    pub fn shard(self, batch: &MoveBatch) -> ShardId {
        match self {
            Self::Seal => batch.source,
            Self::Import => batch.target,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepResults {
    pub leader_epoch: i32,
    /// One result for each move of the batch, in its order. `Ok` means that the step is durable in the bucket.
    pub results: Vec<Result<(), String>>,
}

/// Handles requests about moves, for the shards that this broker may serve at present.
pub trait MoveHandler: Send + Sync + 'static {
    /// Does a step for a batch of moves. The step goes on if the future is dropped.
    fn step(self: Arc<Self>, step: MoveStep, batch: MoveBatch) -> BoxFuture<'static, Result<StepResults, StoreError>>;
    /// Answers a request of another shard's storage layer.
    fn call_shard(&self, shard: ShardId, request: Bytes) -> BoxFuture<'_, Result<Bytes, StoreError>>;
}

impl PeerMesh {
    /// Asks the owner of a shard to do one step for all moves of a batch.
    pub async fn move_step(&self, to: &Address, step: MoveStep, batch: &MoveBatch) -> Result<StepResults, PeerError> {
        let request = batch.encode();
        let call = |connection: PeerConnection| {
            let mut client = connection.moves_client();
            let request = request.clone();
            async move {
                match step {
                    MoveStep::Seal => client.seal(request).await,
                    MoveStep::Import => client.import(request).await,
                }
            }
        };
        let response = self.ask_over(|peer| &peer.requests, limits::MOVE_STEP_TIMEOUT, to, call).await?;

        let answer = StepResults::decode(response).map_err(|malformed| PeerError::broken(to, malformed))?;
        if answer.results.len() != batch.moves.len() {
            return Err(PeerError::broken(to, "the response does not have one result for each move"));
        }
        Ok(answer)
    }

    /// Sends a request of the storage layer to the owner of a shard.
    pub async fn call_shard(&self, to: &Address, shard: ShardId, body: Bytes) -> Result<Bytes, PeerError> {
        let call = |connection: PeerConnection| {
            let request = proto::CallShardRequest { version: PROTOCOL, shard, body: body.clone() };
            async move { connection.moves_client().call_shard(request).await }
        };
        Ok(self.ask_over(|peer| &peer.shard_calls, limits::SHARD_CALL_TIMEOUT, to, call).await?.body)
    }
}

pub(super) struct MoveService {
    handler: Arc<dyn MoveHandler>,
    stop: CancellationToken,
}

impl MoveService {
    pub(super) fn server(handler: Arc<dyn MoveHandler>, stop: CancellationToken) -> MovesServer<Self> {
        MovesServer::new(Self { handler, stop })
    }

    async fn step(&self, step: MoveStep, request: proto::MoveStepRequest) -> Result<proto::MoveStepResponse, Status> {
        wire::check_version(request.version)?;
        let batch = MoveBatch::decode(request).map_err(wire::refusal)?;
        let results = self.within(limits::MOVE_STEP_TIMEOUT, self.handler.clone().step(step, batch)).await?;
        Ok(results.encode())
    }

    /// Waits for the handler's answer, until the time limit or until the broker stops.
    async fn within<T>(&self, limit: Duration, answer: BoxFuture<'_, Result<T, StoreError>>) -> Result<T, Status> {
        match self.stop.run_until_cancelled(timeout(limit, answer)).await {
            Some(Ok(answer)) => answer.map_err(|error| Status::failed_precondition(error.to_string())),
            Some(Err(_)) => Err(Status::deadline_exceeded("the request timed out")),
            None => Err(Status::unavailable("the broker is stopping")),
        }
    }
}

#[tonic::async_trait]
impl Moves for MoveService {
    async fn seal(
        &self,
        request: Request<proto::MoveStepRequest>,
    ) -> Result<Response<proto::MoveStepResponse>, Status> {
        self.step(MoveStep::Seal, request.into_inner()).await.map(Response::new)
    }

    async fn import(
        &self,
        request: Request<proto::MoveStepRequest>,
    ) -> Result<Response<proto::MoveStepResponse>, Status> {
        self.step(MoveStep::Import, request.into_inner()).await.map(Response::new)
    }

    async fn call_shard(
        &self,
        request: Request<proto::CallShardRequest>,
    ) -> Result<Response<proto::CallShardResponse>, Status> {
        let proto::CallShardRequest { version, shard, body } = request.into_inner();
        wire::check_version(version)?;
        let body = self.within(limits::SHARD_CALL_TIMEOUT, self.handler.call_shard(shard, body)).await?;
        Ok(Response::new(proto::CallShardResponse { body }))
    }
}
