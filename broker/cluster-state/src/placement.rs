//! The controller's assignment of shards to brokers. Shard 0 stays with the controller.
//!
//! Shards without an owner go at once to a [`PlacementCandidate`]. Others are moved a few at a time,
//! through the phases `Held`, `Releasing`, `Free`, `Ordered` (to be opened) and `Held` again.

use std::collections::BTreeSet;

use super::assignment::AssignmentPhase;
use super::balance::{self, PlacementCandidate};
use super::controller::ControllerState;
use super::message::{CATALOG_SHARD, Incarnation, ShardId};
use super::registry::ClockSkew;
use super::time::Moment;
use super::timing::SLOW_BUCKET_MS;

/// Number of concurrent moves. Each interrupts its shard for about a second.
const MAX_CONCURRENT_MOVES: usize = 2;
/// A shard has *stalled* if a write waits too long for the bucket. Writes are healthy below a quarter of that limit.
const HEALTHY_WRITE_DIVISOR: u64 = 4;

impl ControllerState {
    /// Orders a broker to open each shard that has no owner.
    pub(super) fn place_unowned_shards(&mut self, at: &Moment) {
        let shards: Vec<ShardId> = self.assignments.keys().copied().collect();
        for shard in shards {
            self.place_if_unowned(at, shard);
        }
    }

    /// Orders a broker to open the shard if it is free. A shard that has to wait is tried again at the next tick.
    fn place_if_unowned(&mut self, at: &Moment, shard: ShardId) {
        let Some(assignment) = self.assignments.get(&shard) else { return };
        let AssignmentPhase::Free { cleanly_stopped_epoch, avoid } = assignment.phase else { return };
        let Some(current_epoch) = assignment.epoch else {
            // The order has to name the shard's epoch, which is still being read.
            return;
        };
        if assignment.pauses_after_failures(at) {
            return;
        }

        let mut candidates = self.candidates(at);
        if let Some(assignment) = self.assignments.get_mut(&shard) {
            assignment.narrow_candidates(&mut candidates);
        }
        let Some(to) = balance::choose_broker(&candidates, avoid) else {
            // No broker accepts shards.
            return;
        };

        // After a clean stop of the last owner, none of its leases is in use, so the new owner need not wait.
        let last_stop_was_clean = cleanly_stopped_epoch == Some(current_epoch);
        let settle_ms = if last_stop_was_clean { 0 } else { self.timing.settle_ms };
        let order = self.next_order();
        if let Some(assignment) = self.assignments.get_mut(&shard) {
            assignment.phase = AssignmentPhase::Ordered {
                to,
                order,
                expected_epoch: current_epoch,
                settle_ms,
                cleanly_stopped_epoch,
                since: at.active_time,
            };
            // Orders travel in the controller's answers to heartbeats.
            self.answers_due.insert(to);
        }
    }

    pub(super) fn candidates(&self, at: &Moment) -> Vec<PlacementCandidate> {
        let mut candidates = Vec::new();
        for (incarnation, registration) in self.registry.iter() {
            if registration.accepts_shards()
                && let Some(id) = registration.id()
            {
                candidates.push(PlacementCandidate {
                    incarnation,
                    id,
                    zone: registration.heartbeat.broker.zone.clone(),
                    shards: self.shards_of(incarnation),
                    may_receive_moves: registration.may_receive_moves(at, &self.timing),
                    failed_recently: registration.failed_recently(at, &self.timing),
                });
            }
        }
        candidates
    }

    /// Shards that a broker has or was ordered to open. The controller also has shard 0.
    fn shards_of(&self, broker: Incarnation) -> BTreeSet<ShardId> {
        let own_assignments = self.assignments.iter().filter(|(_, assignment)| assignment.holder() == Some(broker));
        let mut shards: BTreeSet<ShardId> = own_assignments.map(|(shard, _)| *shard).collect();
        if broker == self.controller.incarnation {
            shards.insert(CATALOG_SHARD);
        }
        shards
    }

    /// Starts the next move, if one is due: from a draining broker, of a stalled shard, or for balance.
    pub(super) fn plan_moves(&mut self, at: &Moment) {
        let running_moves = self.assignments.values().filter(|assignment| is_moving(assignment.phase)).count();
        let candidates = self.candidates(at);
        if candidates.is_empty() || running_moves >= MAX_CONCURRENT_MOVES {
            return;
        }

        if let Some(shard) = self.next_shard_to_drain(&candidates) {
            self.release(at, shard);
            return;
        }

        // Moves for other reasons than draining wait until all brokers have registered, and all shards have an owner.
        let is_at_rest = running_moves == 0 && self.brokers_had_time_to_register(at) && self.are_all_shards_held();
        if !is_at_rest {
            return;
        }

        let next_shard =
            self.next_stalled_shard(at, &candidates).or_else(|| self.next_unbalanced_shard(at, &candidates));
        if let Some(shard) = next_shard {
            self.release(at, shard);
        }
    }

    pub(super) fn are_all_shards_held(&self) -> bool {
        self.assignments.values().all(|assignment| matches!(assignment.phase, AssignmentPhase::Held { .. }))
    }

    /// A shard of a broker that is draining or has a wrong clock. Each broker releases one shard at a time.
    pub(super) fn next_shard_to_drain(&self, candidates: &[PlacementCandidate]) -> Option<ShardId> {
        if candidates.is_empty() {
            return None;
        }

        for (&shard, assignment) in &self.assignments {
            if let AssignmentPhase::Held { by, .. } = assignment.phase
                && let Some(registration) = self.registry.get(by)
                && (registration.heartbeat.draining || registration.clock_skew == ClockSkew::TooLarge)
                && !self.is_releasing(by)
            {
                return Some(shard);
            }
        }
        None
    }

    fn is_releasing(&self, broker: Incarnation) -> bool {
        self.assignments
            .values()
            .any(|assignment| matches!(assignment.phase, AssignmentPhase::Releasing { by, .. } if by == broker))
    }

    /// Finds a stalled shard, provided that another broker's writes are healthy. If no broker can write, the bucket itself has
    /// stalled, and moves would only add load.
    fn next_stalled_shard(&self, at: &Moment, candidates: &[PlacementCandidate]) -> Option<ShardId> {
        let stall_ms = at.with_bucket_latency(self.timing.undurable_limit_ms);
        let healthy_ms = stall_ms / HEALTHY_WRITE_DIVISOR;
        for (&shard, assignment) in &self.assignments {
            let AssignmentPhase::Held { by, .. } = assignment.phase else { continue };
            let has_stalled = self.oldest_write_in_shard_ms(by, shard) > stall_ms;
            if !has_stalled || self.was_moved(at, shard) {
                continue;
            }

            let another_can_write = candidates
                .iter()
                .any(|other| other.incarnation != by && self.oldest_write_ms(other.incarnation) < healthy_ms);
            if another_can_write {
                return Some(shard);
            }
        }
        None
    }

    /// The age of a shard's oldest write that is not durable yet; 0 if its owner reports none.
    fn oldest_write_in_shard_ms(&self, owner: Incarnation, shard: ShardId) -> u64 {
        let Some(registration) = self.registry.get(owner) else { return 0 };
        registration.claims().iter().find(|claim| claim.shard == shard).map_or(0, |claim| claim.undurable_ms)
    }

    /// The age of a broker's oldest write that is not durable yet, over all its shards.
    fn oldest_write_ms(&self, broker: Incarnation) -> u64 {
        let Some(registration) = self.registry.get(broker) else { return 0 };
        registration.claims().iter().map(|claim| claim.undurable_ms).max().unwrap_or(0)
    }

    /// Finds the shard whose move would best even out the brokers. Its new owner is chosen only after the release.
    fn next_unbalanced_shard(&self, at: &Moment, candidates: &[PlacementCandidate]) -> Option<ShardId> {
        // On a slow bucket, a move makes the shard unavailable for far longer than an even load is worth.
        if at.bucket_ms >= SLOW_BUCKET_MS {
            return None;
        }

        let (shard, _) =
            balance::choose_move_by_size(candidates, |shard| self.is_movable(at, shard), &self.shard_sizes)?;
        Some(shard)
    }

    fn is_movable(&self, at: &Moment, shard: ShardId) -> bool {
        let would_stop_cleanly = self.assignments.get(&shard).is_some_and(|assignment| assignment.has_settled());
        shard != CATALOG_SHARD && would_stop_cleanly && !self.was_moved(at, shard)
    }

    /// Whether the shard was moved so recently that it should not move again yet.
    fn was_moved(&self, at: &Moment, shard: ShardId) -> bool {
        let last_move = self.assignments.get(&shard).and_then(|assignment| assignment.moved_at);
        last_move.is_some_and(|moved_at| at.active_time.since(moved_at) < self.timing.move_pause_ms)
    }

    /// Orders the owner to stop. Afterwards the shard is assigned like any other without an owner.
    fn release(&mut self, at: &Moment, shard: ShardId) {
        let order = self.next_order();
        if let Some(assignment) = self.assignments.get_mut(&shard)
            && let AssignmentPhase::Held { by, epoch } = assignment.phase
        {
            assignment.phase = AssignmentPhase::Releasing { by, epoch, order, since: at.active_time };
            assignment.moved_at = Some(at.active_time);
            self.answers_due.insert(by);
        }
    }

    /// The next controller when this one stops: the broker with the fewest shards.
    pub(super) fn successor(&self, at: &Moment) -> Option<Incarnation> {
        let mut candidates = self.candidates(at);
        candidates.retain(|candidate| candidate.incarnation != self.controller.incarnation);
        balance::choose_broker(&candidates, None)
    }

    pub(super) fn is_only_broker(&self) -> bool {
        self.registry.iter().all(|(incarnation, _)| incarnation == self.controller.incarnation)
    }

    /// Whether other brokers serve all data shards. A draining controller waits for that, because its successor would not
    /// know which leases have ended, and would confirm the new owners later.
    pub(super) fn has_handed_over(&self) -> bool {
        let owners = &self.view().shards;
        let others_serve_all = self
            .assignments
            .keys()
            .all(|shard| owners.get(shard).is_some_and(|owner| owner.incarnation != self.controller.incarnation));
        // The view still shows an owner that is releasing its shard.
        others_serve_all && self.are_all_shards_held()
    }
}

fn is_moving(phase: AssignmentPhase) -> bool {
    matches!(phase, AssignmentPhase::Releasing { .. } | AssignmentPhase::Ordered { .. })
}
