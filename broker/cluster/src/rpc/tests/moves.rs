use lockgate_cluster_state::ShardId;
use lockgate_log::store::StoreError;

use super::*;
use crate::rpc::MoveId;

/// Seals even partitions in epoch 7, and answers a request with it repeated 1,000 times.
pub(super) struct OwnerOfShard1;

fn check_shard(shard: ShardId) -> Result<(), StoreError> {
    if shard == 1 { Ok(()) } else { Err(StoreError::NotOwner(format!("shard {shard} is elsewhere").into())) }
}

impl MoveHandler for OwnerOfShard1 {
    fn step(self: Arc<Self>, step: MoveStep, batch: MoveBatch) -> BoxFuture<'static, Result<StepResults, StoreError>> {
        let result = |id: &MoveId| if id.partition.index % 2 == 0 { Ok(()) } else { Err("odd".to_owned()) };
        let results = StepResults { leader_epoch: 7, results: batch.moves.iter().map(result).collect() };
        ready(check_shard(step.shard(&batch)).map(|()| results)).boxed()
    }

    fn call_shard(&self, shard: ShardId, request: Bytes) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        ready(check_shard(shard).map(|()| request.repeat(1_000).into())).boxed()
    }
}

#[tokio::test]
async fn steps_and_large_responses_reach_the_caller_and_other_shards_are_refused() {
    let cluster = Cluster::new().await;
    let caller = cluster.broker().await;
    let owner = cluster.broker().await;
    let moves = (0..2)
        .map(|index| MoveId { partition: PartitionId { topic: Uuid::from_u128(1), index }, move_number: 1 })
        .collect();
    let batch = MoveBatch { catalog_version: 3, source: 1, target: 2, moves };
    let sealed = caller.mesh.move_step(&owner.address, MoveStep::Seal, &batch).await.expect("an answer");
    assert_eq!(sealed, StepResults { leader_epoch: 7, results: vec![Ok(()), Err("odd".to_owned())] });
    let imported = caller.mesh.move_step(&owner.address, MoveStep::Import, &batch).await;
    assert!(matches!(&imported, Err(PeerError::Refused { reason, .. }) if reason.contains("shard 2")), "{imported:?}");

    let request = Bytes::from(vec![9; 5_000]);
    let response = caller.mesh.call_shard(&owner.address, 1, request.clone()).await.expect("an answer");
    assert_eq!(response.len(), 5_000_000, "above gRPC's default limit");
    assert!(matches!(caller.mesh.call_shard(&owner.address, 2, request).await, Err(PeerError::Refused { .. })));
    tokio::join!(caller.stop(), owner.stop());
}
