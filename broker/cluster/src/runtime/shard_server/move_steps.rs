//! This broker's part in moving partitions between shards: it does the [steps](MoveStep) for the shards that it owns.
//!
//! A step needs the move to be in the catalog. It also needs a lease for the shard, as do the answers to other shards'
//! requests.
//!
//! The moves of a partition are numbered, so before move `n` the partition is where move `n - 1` has put it.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lockgate_catalog::CatalogImage;
use lockgate_cluster_state::ShardId;
use lockgate_cluster_state::view::LateLeases as _;
use lockgate_log::store::StoreError;
use lockgate_store_bucket::{PartitionMove, Shard};
use tokio::time::timeout;

use super::ShardServer;
use crate::limits;
use crate::rpc::{MoveBatch, MoveHandler, MoveId, MoveStep, StepResults};

impl MoveHandler for ShardServer {
    fn step(self: Arc<Self>, step: MoveStep, batch: MoveBatch) -> BoxFuture<'static, Result<StepResults, StoreError>> {
        // The step runs in a task of its own, so that coordinators and partitions stay consistent if the controller
        // disconnects.
        let task = tokio::spawn(async move { self.run_step(step, batch).await });
        task.map(|join_result| match join_result {
            Ok(step_result) => step_result,
            Err(error) => Err(StoreError::Unknown(error.to_string().into())),
        })
        .boxed()
    }

    fn call_shard(&self, number: ShardId, request: Bytes) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        async move {
            let shard = self.leased_shard(number).await?;
            let response = shard.serve(request).await;
            // The response counts only if the lease is still for the same opening of the shard. Meanwhile, another broker may
            // have taken the shard over and given it back.
            let current_shard = self.leased_shard(number).await?;
            if Arc::ptr_eq(&current_shard, &shard) { response } else { Err(not_served(number)) }
        }
        .boxed()
    }
}

fn not_served(shard: ShardId) -> StoreError {
    StoreError::NotOwner(format!("shard {shard} is not served here").into())
}

/// Converts one move of a batch for the storage layer. Returns `None` unless the catalog has exactly this move in progress.
fn in_progress(image: &CatalogImage, batch: &MoveBatch, move_id: MoveId) -> Option<PartitionMove> {
    let MoveId { partition: id, move_number: number } = move_id;
    let running_move = image.moves.running.get(&id)?;
    let source = batch.source;
    let target = batch.target;
    let is_same = running_move.number == number && running_move.from == source && running_move.to == target;
    is_same.then_some(PartitionMove { id, number, source, target })
}

/// Returns one result for each requested move. `step_results` covers only those in progress, which are `Some`.
fn result_per_move(
    requested_moves: &[Option<PartitionMove>],
    step_results: Vec<Result<(), StoreError>>,
) -> Vec<Result<(), String>> {
    let mut step_results = step_results.into_iter();
    let mut results = Vec::with_capacity(requested_moves.len());
    for requested_move in requested_moves {
        let is_running = requested_move.is_some();
        let outcome = if is_running { step_results.next() } else { None };
        results.push(match outcome {
            Some(result) => result.map_err(|error| error.to_string()),
            None => Err("the move is not in progress".to_owned()),
        });
    }
    results
}

impl ShardServer {
    /// Returns the shard if this broker has a lease for it. On a slow bucket, it waits a limited time for the next lease.
    async fn leased_shard(&self, number: ShardId) -> Result<Arc<Shard>, StoreError> {
        let shard = self.store.shard(number).ok_or_else(|| not_served(number))?;
        let has_lease = self.handle.may_read(number);
        if has_lease {
            return Ok(shard);
        }

        let shards_with_new_lease = self.handle.confirm(vec![(number, shard.epoch() as u64)]).await;
        if shards_with_new_lease.is_empty() { Err(not_served(number)) } else { Ok(shard) }
    }

    /// Waits a limited time until this broker's catalog has reached `version`.
    async fn wait_for_catalog(&self, version: u64) -> Result<(), StoreError> {
        let mut versions = self.catalog.watch();
        let version_reached = versions.wait_for(|own_version| *own_version >= version);
        match timeout(limits::MOVE_STEP_TIMEOUT, version_reached).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(StoreError::Rejected("this broker's catalog does not have the move yet".into())),
        }
    }

    /// Seals or imports a batch. The lease is not checked again afterwards: the results describe data in the bucket,
    /// so they stay true if the lease ends meanwhile.
    async fn run_step(&self, step: MoveStep, batch: MoveBatch) -> Result<StepResults, StoreError> {
        self.wait_for_catalog(batch.catalog_version).await?;
        let shard = self.leased_shard(step.shard(&batch)).await?;
        let image = self.catalog.image();

        // This list has an entry for each move of the batch, which is `None` if the move is not in progress.
        let requested_moves: Vec<_> = batch.moves.iter().map(|move_id| in_progress(&image, &batch, *move_id)).collect();
        let running_moves: Vec<_> = requested_moves.iter().flatten().copied().collect();
        let step_results = if running_moves.is_empty() {
            Vec::new()
        } else {
            match step {
                MoveStep::Seal => self.seal(&shard, &running_moves).await,
                MoveStep::Import => self.import(&shard, &running_moves).await,
            }
        };

        let results = result_per_move(&requested_moves, step_results);
        Ok(StepResults { leader_epoch: shard.epoch(), results })
    }

    async fn seal(&self, shard: &Shard, moves: &[PartitionMove]) -> Vec<Result<(), StoreError>> {
        // Coordinators are unloaded first. A sealed partition refuses appends, and a coordinator whose append fails
        // would load the partition again.
        for &PartitionMove { id, number: this_move, .. } in moves {
            let previous_move = this_move - 1;
            self.coordinators.unload(id, previous_move);
        }

        let results = self.logs.seal(shard, moves).await;
        for (&PartitionMove { id, number: this_move, .. }, result) in moves.iter().zip(&results) {
            let previous_move = this_move - 1;
            match result {
                Ok(()) => self.coordinators.release(id, shard.number(), this_move),
                // The partition is still open here, so its coordinator serves it again.
                Err(_) if self.logs.get(id).is_ok() => self.coordinators.load(id, previous_move),
                Err(_) => {}
            }
        }
        results
    }

    async fn import(&self, shard: &Shard, moves: &[PartitionMove]) -> Vec<Result<(), StoreError>> {
        let results = shard.import(moves).await;
        // If a topic was deleted during the import, the shard's task may have missed the imported partitions, so they
        // are deleted here.
        let imported_ids = moves.iter().map(|partition_move| partition_move.id).collect();
        self.delete_leftovers(shard, &self.catalog.image(), imported_ids).await;
        results
    }
}
