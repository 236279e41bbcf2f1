//! Assignment of shards to brokers: shards without an owner immediately, and moves for other reasons one after the
//! other.

use std::collections::BTreeSet;

use super::assignment::AssignmentPhase;
use super::balance::{self, PlacementCandidate};
use super::controller::ControllerState;
use super::message::{CATALOG_SHARD, Incarnation, ShardId};
use super::time::Moment;
use super::timing::SLOW_BUCKET_MS;

/// Number of concurrent moves. Each interrupts its shard for about a second.
const MAX_CONCURRENT_MOVES: usize = 2;

impl ControllerState {
    /// Orders a broker to open each shard that has no owner.
    pub(super) fn place_unowned_shards(&mut self, at: &Moment) {
        let shards: Vec<ShardId> = self.assignments.keys().copied().collect();
        for shard in shards {
            let Some(assignment) = self.assignments.get(&shard) else { continue };
            let (AssignmentPhase::Free { clean, avoid }, Some(expected)) = (assignment.phase, assignment.epoch) else {
                continue;
            };
            if !assignment.may_be_placed(at) {
                continue;
            }
            let mut candidates = self.candidates(at);
            if let Some(assignment) = self.assignments.get_mut(&shard) {
                assignment.narrow_candidates(&mut candidates);
            }
            let Some(to) = balance::choose_broker(&candidates, avoid) else { continue };
            // If the last owner has confirmed its stop, there is no lease from its own proofs to wait for.
            let settle_ms = if clean == Some(expected) { 0 } else { self.timing.settle_ms };
            let order = self.next_order();
            if let Some(assignment) = self.assignments.get_mut(&shard) {
                assignment.phase =
                    AssignmentPhase::Ordered { to, order, expected, settle_ms, clean, since: at.active_time };
                self.answers_due.insert(to);
            }
        }
    }

    pub(super) fn candidates(&self, at: &Moment) -> Vec<PlacementCandidate> {
        let able = self.registry.iter().filter(|(_, registration)| registration.accepts_shards());
        let candidate = |(incarnation, registration): (Incarnation, &super::registry::BrokerRegistration)| {
            Some(PlacementCandidate {
                incarnation,
                id: registration.id()?,
                zone: registration.heartbeat.broker.zone.clone(),
                shards: self.shards_of(incarnation),
                settled: registration.is_settled(at, &self.timing),
                failed_recently: registration.failed_recently(at, &self.timing),
            })
        };
        able.filter_map(candidate).collect()
    }

    /// Shards that a broker has or was ordered to open. The controller also has shard 0.
    fn shards_of(&self, broker: Incarnation) -> BTreeSet<ShardId> {
        let held = self.assignments.iter().filter(|(_, assignment)| assignment.holder() == Some(broker));
        let mut shards: BTreeSet<ShardId> = held.map(|(shard, _)| *shard).collect();
        if broker == self.controller.incarnation {
            shards.insert(CATALOG_SHARD);
        }
        shards
    }

    /// Starts the next move, if one is due: from a draining broker, from a broker with a stalled store, or for
    /// balance.
    pub(super) fn plan_moves(&mut self, at: &Moment) {
        let moving = self.assignments.values().filter(|assignment| is_moving(assignment.phase)).count();
        let candidates = self.candidates(at);
        if candidates.is_empty() || moving >= MAX_CONCURRENT_MOVES {
            return;
        }
        let mut next = self.next_shard_to_drain(&candidates);
        // Only draining moves shards while others have no owner yet.
        if next.is_none() && moving == 0 && self.is_settled(at) && self.is_complete() {
            next = self.next_stalled_shard(at, &candidates).or_else(|| self.next_unbalanced_shard(at, &candidates));
        }
        if let Some(shard) = next {
            self.release(at, shard);
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.assignments.values().all(|assignment| matches!(assignment.phase, AssignmentPhase::Held { .. }))
    }

    /// A shard of a draining broker. Each broker releases one shard at a time.
    pub(super) fn next_shard_to_drain(&self, candidates: &[PlacementCandidate]) -> Option<ShardId> {
        let releasing = |broker| {
            let mut phases = self.assignments.values().map(|assignment| assignment.phase);
            phases.any(|phase| matches!(phase, AssignmentPhase::Releasing { by, .. } if by == broker))
        };
        self.assignments.iter().find_map(|(shard, assignment)| {
            let AssignmentPhase::Held { by, .. } = assignment.phase else { return None };
            let registration = self.registry.get(by)?;
            let heartbeat = &registration.heartbeat;
            let must_release = heartbeat.draining || registration.skewed;
            (must_release && !candidates.is_empty() && !releasing(by)).then_some(*shard)
        })
    }

    /// A shard with a write that does not become durable, if another broker can write. Otherwise the bucket has
    /// stalled, and moves would only add load.
    fn next_stalled_shard(&self, at: &Moment, candidates: &[PlacementCandidate]) -> Option<ShardId> {
        let limit = at.extended(self.timing.undurable_limit_ms);
        let worst = |broker: Incarnation| {
            let registration = self.registry.get(broker);
            registration
                .and_then(|registration| registration.claims().iter().map(|claim| claim.undurable_ms).max())
                .unwrap_or(0)
        };
        self.assignments.iter().find_map(|(shard, assignment)| {
            let AssignmentPhase::Held { by, .. } = assignment.phase else { return None };
            let claim = self.registry.get(by)?.claims().iter().find(|claim| claim.shard == *shard)?;
            let healthy = |other: &PlacementCandidate| other.incarnation != by && worst(other.incarnation) < limit / 4;
            let stalled = claim.undurable_ms > limit && !self.was_moved(at, *shard);
            (stalled && candidates.iter().any(healthy)).then_some(*shard)
        })
    }

    fn next_unbalanced_shard(&self, at: &Moment, candidates: &[PlacementCandidate]) -> Option<ShardId> {
        // On a slow bucket, a move makes the shard unavailable for far longer than an even load is worth.
        if at.bucket_ms >= SLOW_BUCKET_MS {
            return None;
        }
        let has_settled = |shard| self.assignments.get(&shard).is_some_and(|assignment| assignment.has_settled());
        let is_movable = |shard| shard != CATALOG_SHARD && has_settled(shard) && !self.was_moved(at, shard);
        balance::choose_move_by_size(candidates, is_movable, &self.shard_sizes).map(|(shard, _)| shard)
    }

    fn was_moved(&self, at: &Moment, shard: ShardId) -> bool {
        let moved = self.assignments.get(&shard).and_then(|assignment| assignment.moved);
        moved.is_some_and(|moved| at.active_time.since(moved) < self.timing.move_pause_ms)
    }

    /// Orders the owner to stop. Afterwards the shard is assigned like any other without an owner.
    fn release(&mut self, at: &Moment, shard: ShardId) {
        let order = self.next_order();
        if let Some(assignment) = self.assignments.get_mut(&shard)
            && let AssignmentPhase::Held { by, epoch } = assignment.phase
        {
            assignment.phase = AssignmentPhase::Releasing { by, epoch, order, since: at.active_time };
            assignment.moved = Some(at.active_time);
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

    /// Whether other brokers serve all data shards. An unconfirmed owner would be delayed by a change of the
    /// controller, because the next one does not know the leases.
    pub(super) fn has_handed_over(&self) -> bool {
        let shown = &self.view().shards;
        // The view shows the owner of a released shard until it has stopped.
        self.is_complete()
            && self
                .assignments
                .keys()
                .all(|shard| shown.get(shard).is_some_and(|owner| owner.incarnation != self.controller.incarnation))
    }
}

fn is_moving(phase: AssignmentPhase) -> bool {
    matches!(phase, AssignmentPhase::Releasing { .. } | AssignmentPhase::Ordered { .. })
}
