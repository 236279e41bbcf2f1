//! The stored delivery state of a share group's partitions, which their leaders load and write.
//!
//! The leader of a partition first *loads* its state, and then *writes* snapshots of it. Each load stores a new *state
//! epoch*, and only writes with that epoch are accepted. So a delayed write, from a former leader or from before a
//! reset, cannot replace a newer state. A write has the whole state, so the write with the highest sequence number
//! wins, in whichever order they arrive.

use std::collections::HashMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_share_groups::leader::{LoadedShareState, ShareStateLoad, ShareStateWrite};
use uuid::Uuid;

use super::ShareGroup;
use super::coordinator::{IfUnused, NO_TOPICS};
use super::records::{ShareRecord, StoredState};
use crate::group::GroupError;
use crate::group::coordinator::{GroupCoordinator, NO_REQUESTER};

impl GroupCoordinator {
    /// Returns the state of each requested partition to its leader, with a new state epoch.
    pub async fn load_share_states(
        self: &Arc<Self>,
        group: &str,
        loads: &[ShareStateLoad],
    ) -> Result<Vec<Result<LoadedShareState, ResponseError>>, ResponseError> {
        let entry = self.find_share_group(group).map_err(leader_error)?;
        let state_epoch = new_state_epoch();

        let mut results = Vec::with_capacity(loads.len());
        // A load changes no snapshot, so it names no topics whose durability it would have to match.
        self.change_share_states(NO_REQUESTER, &entry, IfUnused::Refuse, NO_TOPICS, |share, _| {
            Ok(plan_loads(share, loads, state_epoch, &mut results))
        })
        .await
        .map_err(leader_error)?;
        Ok(results)
    }

    /// Stores snapshots, and returns a result for each write when they are durable. Repeating a write is harmless.
    pub async fn write_share_states(
        self: &Arc<Self>,
        group: &str,
        writes: Vec<ShareStateWrite>,
    ) -> Result<Vec<Result<(), ResponseError>>, ResponseError> {
        let entry = self.find_share_group(group).map_err(leader_error)?;
        let mut topics: Vec<_> =
            writes.iter().filter(|write| write.snapshot.is_some()).map(|write| write.topic).collect();
        topics.dedup();

        let mut results = Vec::with_capacity(writes.len());
        self.change_share_states(NO_REQUESTER, &entry, IfUnused::Refuse, &topics, |share, now| {
            Ok(plan_writes(share, writes, now.wall_ms, &mut results))
        })
        .await
        .map_err(leader_error)?;
        Ok(results)
    }
}

/// Returns a random epoch, because a counter could repeat after a group is recreated or its newest writes are lost. It is
/// never 0, which stands for a state that was not loaded.
fn new_state_epoch() -> u64 {
    // The low half of a UUID always has its variant bit set.
    let (_high_half, low_half) = Uuid::new_v4().as_u64_pair();
    low_half
}

/// Returns the records that give the loaded states their new epoch. Adds the result of each load to `results`.
fn plan_loads(
    share: &ShareGroup,
    loads: &[ShareStateLoad],
    state_epoch: u64,
    results: &mut Vec<Result<LoadedShareState, ResponseError>>,
) -> Vec<ShareRecord> {
    let mut records = Vec::new();
    for &ShareStateLoad { topic, partition, leader_epoch } in loads {
        let Some(old_state) = share.states.get(&(topic, partition)) else {
            results.push(Err(ResponseError::InvalidRequest));
            continue;
        };
        if old_state.leader_epoch > leader_epoch {
            results.push(Err(ResponseError::FencedLeaderEpoch));
            continue;
        }

        let new_state = StoredState { state_epoch, sequence: 0, leader_epoch, ..old_state.clone() };
        records.push(ShareRecord::State((topic, partition), Some(new_state)));
        results.push(Ok(LoadedShareState { state_epoch, snapshot: old_state.snapshot.clone() }));
    }
    records
}

/// Returns one record for each state that the writes change. Adds the result of each write to `results`.
fn plan_writes(
    share: &ShareGroup,
    writes: Vec<ShareStateWrite>,
    changed_ms: i64,
    results: &mut Vec<Result<(), ResponseError>>,
) -> Vec<ShareRecord> {
    let mut new_states: HashMap<_, StoredState> = HashMap::new();
    for ShareStateWrite { topic, partition, state_epoch, sequence, snapshot } in writes {
        let key = (topic, partition);
        // An earlier write of this request may already have changed the state.
        let old_state = new_states.get(&key).or_else(|| share.states.get(&key));
        let Some(old_state) = old_state.filter(|state| state.state_epoch == state_epoch) else {
            results.push(Err(ResponseError::FencedStateEpoch));
            continue;
        };

        // A write without a snapshot only checks the epoch. An outdated write succeeds without effect.
        if snapshot.is_some() && sequence > old_state.sequence {
            let leader_epoch = old_state.leader_epoch;
            let first_used_ms = if old_state.counts_as_copy() { Some(changed_ms) } else { old_state.first_used_ms };
            let state = StoredState { state_epoch, sequence, leader_epoch, changed_ms, first_used_ms, snapshot };
            new_states.insert(key, state);
        }
        results.push(Ok(()));
    }
    new_states.into_iter().map(|(key, state)| ShareRecord::State(key, Some(state))).collect()
}

/// Converts an error for a partition's leader. A reached limit becomes an error that the leader retries.
fn leader_error(error: GroupError) -> ResponseError {
    match error.code {
        ResponseError::GroupMaxSizeReached => ResponseError::CoordinatorNotAvailable,
        code => code,
    }
}
