//! Requests to the owner of a shard, as this broker's view shows it.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lockgate_cluster_state::view::Membership;
use lockgate_cluster_state::{Address, ShardId};
use lockgate_log::store::StoreError;
use lockgate_store_bucket::RemoteShards;

use super::MoveSteps;
use crate::rpc::{MoveBatch, MoveHandler, MoveStep, PeerMesh, StepResults};

/// Finds the owners of shards.
#[derive(Clone)]
pub(in crate::runtime) struct ShardOwners {
    pub(in crate::runtime) membership: Arc<Membership>,
    pub(in crate::runtime) mesh: Arc<PeerMesh>,
}

impl ShardOwners {
    fn address(&self, shard: ShardId) -> Result<Address, StoreError> {
        let address = self.membership.leader(shard).and_then(|owner| self.membership.address(owner.id));
        address.ok_or_else(|| StoreError::Rejected(format!("shard {shard} has no owner").into()))
    }
}

impl RemoteShards for ShardOwners {
    fn call(&self, shard: u32, request: Bytes) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        async move {
            let response = self.mesh.call_shard(&self.address(shard)?, shard, request).await;
            response.map_err(|error| StoreError::Rejected(error.to_string().into()))
        }
        .boxed()
    }

    fn has_lease(&self, shard: u32) -> bool {
        self.membership.may_read(shard)
    }
}

/// Sends the steps of moves to other brokers, and does those of this broker's shards without a connection.
pub(in crate::runtime) struct OwnerSteps {
    pub(in crate::runtime) owners: ShardOwners,
    /// Does the steps for the shards that this broker owns.
    pub(in crate::runtime) own: Arc<dyn MoveHandler>,
}

impl MoveSteps for OwnerSteps {
    fn run(&self, step: MoveStep, batch: MoveBatch) -> BoxFuture<'_, anyhow::Result<StepResults>> {
        async move {
            let shard = step.shard(&batch);
            if self.owners.has_lease(shard) {
                return Ok(self.own.clone().step(step, batch).await?);
            }
            let owner_address = self.owners.address(shard)?;
            Ok(self.owners.mesh.move_step(&owner_address, step, &batch).await?)
        }
        .boxed()
    }
}
