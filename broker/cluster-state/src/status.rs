//! Status of brokers and shards for operators.

use std::collections::BTreeMap;

use lockgate_extensions::{BrokerStatus, ShardStatus};

use super::balance;
use super::controller::ControllerState;
use super::journal::describe_copies;
use super::message::{BrokerId, CATALOG_SHARD, ShardId};
use super::node::ClusterNode;
use super::registry::BrokerRegistration;
use super::time::{ClockReading, Moment};

const MISSED_HEARTBEATS_OF_LATE_BROKER: u64 = 4;

/// Brokers and shards as known by the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDescription {
    /// All brokers send heartbeats, all shards have owners, and none is about to move.
    pub balanced: bool,
    pub brokers: Vec<BrokerStatus>,
    pub shards: Vec<ShardStatus>,
}

impl ClusterNode {
    /// Describes the cluster, given the number of partitions in each shard. Returns `None` unless this broker is the
    /// controller.
    pub fn describe(&mut self, now: ClockReading, partitions: &BTreeMap<ShardId, i64>) -> Option<ClusterDescription> {
        let at = self.moment(now);
        let state = self.controller_state.as_ref()?;

        let own_id = state.registry.get(self.identity.incarnation).and_then(BrokerRegistration::id);
        let catalog = ShardStatus {
            shard: CATALOG_SHARD,
            owner: own_id,
            epoch: Some(state.controller.epoch),
            partitions: 1,
            oldest_write_ms: self.ownership.undurable_ms(&at, CATALOG_SHARD),
            waits_for: Vec::new(),
            journal_copies: None,
        };

        let mut brokers: Vec<_> =
            state.registry.registered().map(|(id, registration)| describe_broker(id, registration)).collect();
        brokers.sort_by_key(|broker| broker.id);

        let data_shards = state.assignments.keys().map(|shard| state.describe_shard(*shard, partitions));
        Some(ClusterDescription {
            balanced: state.is_balanced(&at),
            brokers,
            shards: std::iter::once(catalog).chain(data_shards).collect(),
        })
    }
}

impl ControllerState {
    fn describe_shard(&self, shard: ShardId, partitions: &BTreeMap<ShardId, i64>) -> ShardStatus {
        let shard_view = self.view().shards.get(&shard);
        let owner = shard_view.and_then(|view| self.registry.get(view.incarnation));
        let claim = owner.and_then(|owner| owner.claims().iter().find(|claim| claim.shard == shard));

        ShardStatus {
            shard,
            owner: shard_view.map(|view| view.owner),
            epoch: shard_view.map(|view| view.epoch),
            partitions: partitions.get(&shard).map_or(0, |count| count.unsigned_abs()),
            oldest_write_ms: claim.map_or(0, |claim| claim.undurable_ms),
            // The caller fills this in.
            waits_for: Vec::new(),
            journal_copies: claim.and_then(|claim| describe_copies(self.view(), shard, claim.journal_copies)),
        }
    }

    /// Whether all brokers send heartbeats, all shards have owners, and no shard is about to move.
    fn is_balanced(&self, at: &Moment) -> bool {
        let late_ms = MISSED_HEARTBEATS_OF_LATE_BROKER * self.timing.heartbeat_ms;
        let are_all_heard = self.registry.iter().all(|(_, registration)| registration.silent_ms(at) < late_ms);
        let are_all_served = self.assignments.keys().all(|shard| self.view().shards.contains_key(shard));
        let is_stable =
            are_all_heard && are_all_served && self.brokers_had_time_to_register(at) && self.are_all_shards_held();
        if !is_stable {
            return false;
        }

        let mut candidates = self.candidates(at);
        // A broker that has just joined gets shards only after a delay. Those moves count as pending, so the delay is left out.
        for candidate in &mut candidates {
            candidate.may_receive_moves = true;
        }

        // Shard 0 stays where it is if no broker could take it, or if the controller itself accepts shards.
        let catalog_stays = candidates.is_empty()
            || candidates.iter().any(|candidate| candidate.incarnation == self.controller.incarnation);
        catalog_stays
            && self.next_shard_to_drain(&candidates).is_none()
            && balance::choose_move(&candidates, |shard| shard != CATALOG_SHARD).is_none()
    }
}

fn describe_broker(id: BrokerId, registration: &BrokerRegistration) -> BrokerStatus {
    let heartbeat = &registration.heartbeat;
    let broker = &heartbeat.broker;
    let up_ms = heartbeat.wall_ms.saturating_sub(broker.started_ms);
    BrokerStatus {
        id,
        zone: broker.zone.to_string(),
        release: broker.release.to_string(),
        revision: broker.revision.as_deref().map(str::to_owned),
        address: Some(broker.address.to_string()),
        incarnation: Some(broker.incarnation.0.to_string()),
        up_seconds: u64::try_from(up_ms).unwrap_or(0) / 1_000,
        draining: heartbeat.draining,
        catalog_version: heartbeat.catalog_version,
        clock_ahead_ms: heartbeat.wall_ms.saturating_sub(registration.received.now.wall_ms),
        problems: Vec::new(),
    }
}
