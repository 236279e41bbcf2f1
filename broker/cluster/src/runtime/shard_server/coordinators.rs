//! Loads and unloads the coordinators of internal topics as their partitions open, move and close.
//!
//! Invariant: a coordinator never keeps state from an earlier opening of its partition. When a partition moves between
//! two shards of this broker, the target shard's claim unloads the old state before the partition is opened again. From
//! then on, late calls for the source shard no longer match the claim, and so cannot unload the new state.

use std::collections::HashMap;
use std::sync::Arc;

use lockgate_cluster_state::ShardId;
use lockgate_coordinator::runtime::DynCoordinator;
use lockgate_log::store::PartitionId;
use parking_lot::Mutex;

/// The shard of this broker that has a coordinator's partition. The claim with the higher move number is the newer one.
struct Claim {
    shard: ShardId,
    move_number: u32,
    coordinator: Arc<dyn DynCoordinator>,
}

/// The shard that has each partition of a coordinator on this broker.
#[derive(Default)]
pub(in crate::runtime) struct CoordinatorClaims(Mutex<HashMap<PartitionId, Claim>>);

impl CoordinatorClaims {
    /// Claims a partition for a shard, before the shard opens it, and unloads the state of an older claim. It does nothing if
    /// there is a claim from the same move or a later one.
    pub(super) fn claim(
        &self,
        id: PartitionId,
        shard: ShardId,
        move_number: u32,
        coordinator: Arc<dyn DynCoordinator>,
    ) {
        let mut claims = self.0.lock();
        match claims.get(&id) {
            Some(claim) if claim.move_number >= move_number => return,
            Some(claim) => claim.coordinator.unload_partition(id.index),
            None => {}
        }
        claims.insert(id, Claim { shard, move_number, coordinator });
    }

    /// Loads the partition if the claim is that of this move. Has no effect if it is loaded.
    pub(super) fn load(&self, id: PartitionId, move_number: u32) {
        if let Some(claim) = self.0.lock().get(&id)
            && claim.move_number == move_number
        {
            claim.coordinator.clone().load_partition(id.index);
        }
    }

    /// Unloads the partition if the claim is that of this move, and keeps the claim.
    pub(super) fn unload(&self, id: PartitionId, move_number: u32) {
        if let Some(claim) = self.0.lock().get(&id)
            && claim.move_number == move_number
        {
            claim.coordinator.unload_partition(id.index);
        }
    }

    /// Unloads the partition and ends the claim, if this shard has the claim, from whichever move.
    pub(super) fn release_any(&self, id: PartitionId, shard: ShardId) {
        self.release(id, shard, u32::MAX);
    }

    /// Unloads the partition and ends the claim, if this shard has the claim with a move number below `before_move`.
    pub(super) fn release(&self, id: PartitionId, shard: ShardId, before_move: u32) {
        let mut claims = self.0.lock();
        if let Some(claim) = claims.get(&id)
            && claim.shard == shard
            && claim.move_number < before_move
        {
            claim.coordinator.unload_partition(id.index);
            claims.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::BoxFuture;
    use lockgate_coordinator::runtime::PartitionOwnership;
    use tokio_util::sync::CancellationToken;
    use uuid::Uuid;

    use super::*;

    const ID: PartitionId = PartitionId { topic: Uuid::nil(), index: 3 };
    const SOURCE: ShardId = 1;
    const TARGET: ShardId = 2;
    const BEFORE_MOVE: u32 = 0;
    const FIRST_MOVE: u32 = 1;

    #[derive(Default)]
    struct Calls(Mutex<Vec<&'static str>>);

    impl DynCoordinator for Calls {
        fn run(self: Arc<Self>, _: PartitionOwnership, _: CancellationToken) -> BoxFuture<'static, ()> {
            unreachable!("claims run no coordinator")
        }

        fn is_loading(&self) -> bool {
            false
        }

        fn load_partition(self: Arc<Self>, _: i32) {
            self.0.lock().push("load");
        }

        fn unload_partition(&self, _: i32) {
            self.0.lock().push("unload");
        }
    }

    #[test]
    fn target_replaces_the_state_of_a_source_on_the_same_broker() {
        let claims = CoordinatorClaims::default();
        let calls = Arc::new(Calls::default());
        let taken = || std::mem::take(&mut *calls.0.lock());
        claims.claim(ID, SOURCE, BEFORE_MOVE, calls.clone());
        claims.load(ID, BEFORE_MOVE);
        claims.claim(ID, SOURCE, BEFORE_MOVE, calls.clone());
        assert_eq!(taken(), ["load"], "a change of the topic keeps the state");
        claims.claim(ID, TARGET, FIRST_MOVE, calls.clone());
        claims.load(ID, FIRST_MOVE);
        assert_eq!(taken(), ["unload", "load"]);
        claims.claim(ID, SOURCE, BEFORE_MOVE, calls.clone());
        claims.load(ID, BEFORE_MOVE);
        claims.unload(ID, BEFORE_MOVE);
        claims.release_any(ID, SOURCE);
        claims.release(ID, TARGET, FIRST_MOVE);
        assert!(taken().is_empty(), "the source has no effect on the target's state");
        claims.release(ID, TARGET, FIRST_MOVE + 1);
        claims.load(ID, FIRST_MOVE);
        assert_eq!(taken(), ["unload"], "an opening that ends after the seal loads nothing");
    }
}
