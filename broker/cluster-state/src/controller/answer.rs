//! The controller's answers to heartbeats, with their leases and orders.

use super::{ControllerState, may_be_granted};
use crate::assignment::{Assignment, AssignmentPhase};
use crate::catalog_replication::NEVER_MS;
use crate::message::{Action, Answer, Epoch, Incarnation, Order, ShardId};
use crate::time::Moment;
use crate::timing::ClusterTiming;

impl ControllerState {
    /// Creates the answer to a broker's last heartbeat, and confirms the broker's shards. Returns `None` if the broker is no
    /// longer in the registry.
    pub(crate) fn answer(&mut self, at: &Moment, to: Incarnation, cluster_ms: i64) -> Option<Answer> {
        let heartbeat_arrival = self.registry.get(to)?.received;
        let granted = self.grant_shard_leases(at, to);
        let orders = self.orders_for(to);

        let registration = self.registry.get_mut(to)?;
        if registration.id().is_some() {
            // The answer gives the broker a lease on the catalog, which has surely expired after the failover time.
            registration.catalog_lease_end = heartbeat_arrival.active_time + self.timing.failover_ms;
        }

        // Brokers share no clock, so times are sent relative to the heartbeat: -300 means 300 ms before its arrival.
        let proof_offset_ms = match self.newest_proof_start {
            Some(proof_start) => proof_start.minus(heartbeat_arrival.now),
            // This offset is so long ago that no lease results.
            None => NEVER_MS,
        };
        let catalog_offset_ms =
            self.replication.up_to_date_offset_ms(at, registration.heartbeat.catalog_version, &heartbeat_arrival);

        Some(Answer {
            controller: self.controller.clone(),
            to,
            sequence: registration.heartbeat.sequence,
            proof_offset_ms,
            catalog_offset_ms,
            registration: registration.state.clone(),
            granted,
            orders,
            view: self.view.clone(),
            cluster_ms,
        })
    }

    /// Grants or renews a lease for each claim of the broker that may have one now. Returns those shards with their epochs.
    fn grant_shard_leases(&mut self, at: &Moment, to: Incarnation) -> Vec<(ShardId, Epoch)> {
        let Some(registration) = self.registry.get(to) else { return Vec::new() };
        if !may_be_granted(registration) {
            return Vec::new();
        }

        let wait_ms = ClusterTiming::shard_lease_wait_ms(registration.heartbeat.shard_lease_ms);
        let shard_lease_end = registration.received.active_time + wait_ms;
        let mut granted = Vec::new();
        for claim in registration.claims() {
            if let Some(assignment) = self.assignments.get_mut(&claim.shard)
                && assignment.is_grantable(at, to, claim.epoch, claim.active)
            {
                assignment.grant(to, claim.epoch, shard_lease_end);
                granted.push((claim.shard, claim.epoch));
            }
        }
        granted
    }

    fn orders_for(&mut self, to: Incarnation) -> Vec<Order> {
        let mut orders: Vec<Order> =
            self.assignments.iter().filter_map(|(shard, assignment)| pending_order(*shard, assignment, to)).collect();
        for (shard, epoch) in self.stray_claims(to) {
            orders.push(Order { id: self.next_order(), shard, action: Action::Release { epoch } });
        }
        orders
    }

    /// The shards that a broker has open although they are not assigned to it, with their epochs.
    fn stray_claims(&self, broker: Incarnation) -> Vec<(ShardId, Epoch)> {
        let Some(registration) = self.registry.get(broker) else { return Vec::new() };

        let mut stray_claims = Vec::new();
        for (&shard, assignment) in &self.assignments {
            let Some(claim) = registration.claims().iter().find(|claim| claim.shard == shard) else { continue };
            let can_judge_claim = assignment.phase != AssignmentPhase::Unknown;
            let is_assigned_to_broker = assignment.holder() == Some(broker);
            if can_judge_claim && !is_assigned_to_broker {
                stray_claims.push((shard, claim.epoch));
            }
        }
        stray_claims
    }
}

/// The order for this shard that `broker` has not carried out yet. Every answer repeats it.
fn pending_order(shard: ShardId, assignment: &Assignment, broker: Incarnation) -> Option<Order> {
    match assignment.phase {
        AssignmentPhase::Ordered { to, order, expected_epoch, settle_ms, .. } if to == broker => {
            Some(Order { id: order, shard, action: Action::Own { expected: expected_epoch, settle_ms } })
        }
        AssignmentPhase::Releasing { by, epoch, order, .. } if by == broker => {
            Some(Order { id: order, shard, action: Action::Release { epoch } })
        }
        _ => None,
    }
}
