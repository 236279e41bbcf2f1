//! An owner's part in a restore point: does each step for the shards of this broker.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, try_join_all};
use lockgate_cluster_state::CATALOG_SHARD;
use lockgate_common::format::Format;
use lockgate_log::store::StoreError;
use lockgate_store_bucket::{Shard, ShardHold};

use super::{NO_MANIFEST, OwnedShards, PeerRequest, RestorePoints, void_attempt};
use crate::damage::reason as error_text;

/// The shards of this broker while their writers are held for a point. Dropping it lets them continue.
pub(super) struct HeldShards {
    point_id: String,
    holds: Vec<ShardHold>,
}

impl RestorePoints {
    /// Answers another broker's [`PeerRequest`]. Request and answer are JSON.
    pub(in crate::runtime) async fn answer(&self, request: &[u8]) -> Bytes {
        let result = match serde_json::from_slice::<PeerRequest>(request) {
            Ok(request) => self.step(request).await,
            Err(error) => Err(void_attempt(error)),
        };
        serde_json::json!(result.map_err(|error| error_text(&error))).to_string().into()
    }

    /// Does a step on this broker. The future is boxed, because `BeforeJoin` creates a point and so calls this again.
    pub(super) fn step(&self, request: PeerRequest) -> BoxFuture<'_, Result<OwnedShards, StoreError>> {
        Box::pin(async move {
            let own_shards = self.store.shards();
            let manifests = match request {
                PeerRequest::Prepare => {
                    try_join_all(own_shards.iter().map(|shard| shard.enable_format(Format::Backups))).await?;
                    without_manifests(&own_shards)
                }
                PeerRequest::Hold(point) => {
                    self.hold_writers(&own_shards, point).await?;
                    without_manifests(&own_shards)
                }
                PeerRequest::Release(point) => self.release_writers(&point).await?,
                PeerRequest::BeforeJoin(version) => {
                    self.before_join(version).await.map_err(|error| void_attempt(error.reason))?;
                    without_manifests(&own_shards)
                }
            };
            self.step_answer(manifests)
        })
    }

    async fn hold_writers(&self, shards: &[Arc<Shard>], point: String) -> Result<(), StoreError> {
        // The holds of an earlier attempt are dropped first, because a writer that is still held cannot take a new hold.
        *self.state.held.lock() = None;

        let holds = try_join_all(shards.iter().map(|shard| shard.hold_writes(&point))).await?;
        *self.state.held.lock() = Some(HeldShards { point_id: point, holds });
        Ok(())
    }

    /// Lets the writers continue, and returns the manifest id of each shard's checkpoint.
    async fn release_writers(&self, point: &str) -> Result<BTreeMap<u32, u64>, StoreError> {
        let held_shards = self.state.held.lock().take_if(|held_shards| held_shards.point_id == point);
        let held_shards = held_shards.ok_or_else(|| void_attempt("another restore point is being created"))?;

        // All writers are released before the first checkpoint is awaited.
        let pending_checkpoints: Vec<_> = held_shards.holds.into_iter().map(ShardHold::release).collect();
        Ok(try_join_all(pending_checkpoints).await?.into_iter().collect())
    }

    /// Builds the answer to a step from the manifest ids of this broker's shards. The controller adds the catalog's id.
    fn step_answer(&self, shards: BTreeMap<u32, u64>) -> Result<OwnedShards, StoreError> {
        let is_controller = shards.contains_key(&CATALOG_SHARD);
        let catalog_id = if is_controller {
            self.check_catalog_is_open()?;
            self.catalog_id()
        } else {
            None
        };
        Ok(OwnedShards { shards, data_shards: self.cluster.catalog.image().data_shards, catalog_id })
    }

    fn check_catalog_is_open(&self) -> Result<(), StoreError> {
        let catalog = &self.cluster.catalog;
        // A new catalog has no data shards until the controller has written its first records.
        let is_catalog_open = catalog.leads() && catalog.image().data_shards > 0;
        if !is_catalog_open {
            return Err(void_attempt("the controller has not opened the catalog"));
        }
        Ok(())
    }
}

/// Lists the shards for the answer to a step that takes no checkpoint.
fn without_manifests(shards: &[Arc<Shard>]) -> BTreeMap<u32, u64> {
    shards.iter().map(|shard| (shard.number(), NO_MANIFEST)).collect()
}
