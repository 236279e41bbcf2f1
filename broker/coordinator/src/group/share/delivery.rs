//! The stored delivery state of a share group's partitions, which their leaders load and write.
//!
//! Each load stores a new state epoch, and only writes with that epoch are accepted. So a write that is late, from a
//! former leader or from before a reset, cannot replace a newer state. A write has the whole state, so the one with the
//! highest sequence number wins, in whichever order they arrive.

use std::collections::HashMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_share_groups::leader::{LoadedShareState, ShareStateLoad, ShareStateWrite};
use uuid::Uuid;

use super::records::{ShareRecord, StoredState};
use crate::group::GroupError;
use crate::group::coordinator::GroupCoordinator;

impl GroupCoordinator {
    /// Hands the states to a leader, and fences the writes of earlier loads. Returns a result for each.
    pub async fn load_share_states(
        self: &Arc<Self>,
        group: &str,
        loads: &[ShareStateLoad],
    ) -> Result<Vec<Result<LoadedShareState, ResponseError>>, ResponseError> {
        let entry = self.find_share_group(group).map_err(leader_error)?;
        // The epoch is random, because a counter could repeat after a group is recreated or a journal is lost. This half of a UUID
        // has its variant bit set, so it is never 0, which stands for a state that was not loaded.
        let (_, state_epoch) = Uuid::new_v4().as_u64_pair();

        let mut results = Vec::with_capacity(loads.len());
        let may_create = false;
        // A load changes no snapshot, so it does not have to wait for the bucket.
        let changed_topics = &[];
        self.change_share_states(None, &entry, may_create, changed_topics, |share, _| {
            let mut records = Vec::new();
            for &ShareStateLoad { topic, partition, leader_epoch } in loads {
                results.push(match share.states.get(&(topic, partition)) {
                    None => Err(ResponseError::InvalidRequest),
                    Some(stored) if stored.leader_epoch > leader_epoch => Err(ResponseError::FencedLeaderEpoch),
                    Some(stored) => {
                        let state = StoredState { state_epoch, sequence: 0, leader_epoch, ..stored.clone() };
                        records.push(ShareRecord::State((topic, partition), Some(state)));
                        Ok(LoadedShareState { state_epoch, snapshot: stored.snapshot.clone() })
                    }
                });
            }
            Ok(records)
        })
        .await
        .map_err(leader_error)?;
        Ok(results)
    }

    /// Returns a result for each write when it, or a later one, is durable. Writes may be repeated.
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
        let may_create = false;
        self.change_share_states(None, &entry, may_create, &topics, |share, now| {
            let mut new_states: HashMap<_, StoredState> = HashMap::new();
            for ShareStateWrite { topic, partition, state_epoch, sequence, snapshot } in writes {
                let key = (topic, partition);
                let old_state = new_states.get(&key).or_else(|| share.states.get(&key));
                let Some(old_state) = old_state.filter(|state| state.state_epoch == state_epoch) else {
                    results.push(Err(ResponseError::FencedStateEpoch));
                    continue;
                };

                // A write without a snapshot only checks the epoch. An outdated write succeeds without effect.
                if snapshot.is_some() && sequence > old_state.sequence {
                    let leader_epoch = old_state.leader_epoch;
                    let changed_ms = now.wall_ms;
                    new_states.insert(key, StoredState { state_epoch, sequence, leader_epoch, changed_ms, snapshot });
                }
                results.push(Ok(()));
            }
            Ok(new_states.into_iter().map(|(key, state)| ShareRecord::State(key, Some(state))).collect())
        })
        .await
        .map_err(leader_error)?;
        Ok(results)
    }
}

/// Converts an error for a partition's leader. A reached limit becomes an error that the leader retries.
fn leader_error(error: GroupError) -> ResponseError {
    match error.code {
        ResponseError::GroupMaxSizeReached => ResponseError::CoordinatorNotAvailable,
        code => code,
    }
}
