//! Requests between brokers for balancing, as defined in `proto/balancer.proto`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_cluster_state::Address;
use lockgate_log::PartitionTraffic;
use lockgate_log::store::PartitionId;
use lockgate_services::control::ControlError;
use tonic::{Request, Response, Status};

use super::connection::PeerConnection;
use super::wire::proto::balancer_server::{Balancer, BalancerServer};
use super::wire::{self, PROTOCOL, WireFormat, proto};
use super::{PeerError, PeerMesh};

pub(super) const BALANCER_PATH_PREFIX: &str = "/lockgate.cluster.v1.Balancer/";

/// Limit for a rebalance request. It waits for a batch of moves to be stored, which takes as long as any change of the catalog.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(20);

/// The traffic of a broker's partitions since its previous report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrafficReport {
    pub elapsed: Duration,
    pub partitions: Vec<(PartitionId, PartitionTraffic)>,
}

pub trait BalancerHandler: Send + Sync + 'static {
    /// Returns the traffic since the previous call, and starts to count again. It must not block.
    fn take_traffic(&self) -> TrafficReport;
    /// Plans a rebalance as the controller, and returns the plan as JSON.
    fn rebalance(self: Arc<Self>, dry_run: bool) -> BoxFuture<'static, Result<Bytes, ControlError>>;
}

impl PeerMesh {
    pub async fn take_traffic(&self, to: &Address) -> Result<TrafficReport, PeerError> {
        let call = |connection: PeerConnection| async move {
            connection.balancer_client().take_traffic(proto::TakeTrafficRequest { version: PROTOCOL }).await
        };
        decode(to, self.ask_over(|peer| &peer.requests, self.timeouts().ask, to, call).await?)
    }

    /// Forwards `lockgate cluster rebalance` to the controller.
    pub async fn rebalance(&self, to: &Address, dry_run: bool) -> Result<Result<Bytes, ControlError>, PeerError> {
        let call = |connection: PeerConnection| async move {
            connection.balancer_client().rebalance(proto::RebalanceRequest { version: PROTOCOL, dry_run }).await
        };
        decode(to, self.ask_over(|peer| &peer.requests, REBALANCE_TIMEOUT, to, call).await?)
    }
}

fn decode<T: WireFormat>(from: &Address, response: T::Proto) -> Result<T, PeerError> {
    T::decode(response).map_err(|malformed| PeerError::broken(from, malformed))
}

pub(super) struct BalancerService(Arc<dyn BalancerHandler>);

impl BalancerService {
    pub(super) fn server(handler: Arc<dyn BalancerHandler>) -> BalancerServer<Self> {
        BalancerServer::new(Self(handler))
    }
}

#[tonic::async_trait]
impl Balancer for BalancerService {
    async fn take_traffic(
        &self,
        request: Request<proto::TakeTrafficRequest>,
    ) -> Result<Response<proto::TakeTrafficResponse>, Status> {
        wire::check_version(request.into_inner().version)?;
        Ok(Response::new(self.0.take_traffic().encode()))
    }

    async fn rebalance(
        &self,
        request: Request<proto::RebalanceRequest>,
    ) -> Result<Response<proto::RebalanceResponse>, Status> {
        let proto::RebalanceRequest { version, dry_run } = request.into_inner();
        wire::check_version(version)?;
        Ok(Response::new(self.0.clone().rebalance(dry_run).await.encode()))
    }
}
