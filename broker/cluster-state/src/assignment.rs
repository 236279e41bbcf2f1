//! The controller's record of which broker owns one shard.
//!
//! The controller orders a broker to open the shard. The broker then claims the shard in its heartbeats, and the
//! controller *confirms* it as the owner by granting it a lease.
//!
//! An owner can also give itself short leases, so a new owner has to *settle*: it waits until such leases of earlier
//! owners have expired. It need not wait after a *clean* stop, in which a settled owner has reported that it no longer
//! serves the shard.
//!
//! A move of a shard from broker A in epoch 7 to broker B goes through these [phases](AssignmentPhase):
//!
//! | Event                           | Phase                      | Lease                           |
//! |---------------------------------|----------------------------|---------------------------------|
//! | A serves the shard              | `Held` by A, epoch 7       | A's, until `leases_end`         |
//! | A is ordered to stop            | `Releasing`                | A's, no longer renewed          |
//! | A's heartbeat lacks the claim   | `Free`, after a clean stop | none: `leases_end` is now       |
//! | B is ordered to open the shard  | `Ordered`, expects epoch 7 | none                            |
//! | B claims the shard in epoch 8   | `Held` by B, epoch 8       | B's, from the next answer on    |
//!
//! If A fails instead, its lease is not ended early. B may open the shard, but is confirmed only at `leases_end`.
//! A new controller starts at `Unknown`, and goes straight to `Held` when the present owner claims the shard.
//! The orders are given in [`super::placement`].

use std::collections::{BTreeMap, BTreeSet};

use super::balance::PlacementCandidate;
use super::message::{Epoch, Incarnation, OrderId, ShardId};
use super::registry::{BrokerRegistration, BrokerRegistry};
use super::time::{ActiveTime, Moment};
use super::timing::ClusterTiming;

/// Number of failures before attempts are delayed. After these the cause is probably not a single broker, and each
/// attempt costs the bucket hundreds of requests.
const FAILURES_WITHOUT_PAUSE: u32 = 3;
/// First and longest delay between attempts (ms). Short, so that shards return soon after the bucket does.
const FIRST_PAUSE_MS: u64 = 250;
const MAX_PAUSE_MS: u64 = 5_000;
/// Keeps the doubling of the delay from overflowing. [`MAX_PAUSE_MS`] is reached earlier.
const MAX_PAUSE_DOUBLINGS: u32 = 8;
const OWNERSHIP_THAT_RESETS_FAILURES_MS: u64 = 60_000;
const NEVER_OPENED: Epoch = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AssignmentPhase {
    /// The controller is new, and no broker has claimed the shard yet.
    Unknown,
    /// No broker has the shard.
    Free {
        cleanly_stopped_epoch: Option<Epoch>,
        /// A broker that gets the shard only if there is no other.
        avoid: Option<Incarnation>,
    },
    /// A broker was ordered to open the shard.
    Ordered {
        to: Incarnation,
        order: OrderId,
        /// The opening fails if it finds another one.
        expected_epoch: Epoch,
        /// For how long the new owner has to settle.
        settle_ms: u64,
        /// It is kept for the next order, in case this one fails.
        cleanly_stopped_epoch: Option<Epoch>,
        /// The start of the order's timeout.
        since: ActiveTime,
    },
    /// A broker claims the shard. It may not be confirmed yet.
    Held { by: Incarnation, epoch: Epoch },
    /// The owner was ordered to stop.
    Releasing { by: Incarnation, epoch: Epoch, order: OrderId, since: ActiveTime },
}

/// A read of a shard's epoch that is in progress, or has failed.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingRead {
    pub(super) request: u64,
    pub(super) since: ActiveTime,
    pub(super) has_failed: bool,
}

struct BrokerClaim {
    epoch: Epoch,
    by: Incarnation,
    is_active: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ConfirmedOwner {
    by: Incarnation,
    epoch: Epoch,
}

/// A shard that the previous controller owned itself.
#[derive(Clone, Copy)]
pub(super) struct PredecessorOwnership {
    pub(super) epoch: Epoch,
    pub(super) leases_end: ActiveTime,
}

/// The controller's state for one data shard.
#[derive(Debug)]
pub(super) struct Assignment {
    pub(super) phase: AssignmentPhase,
    /// The writer epoch, as read from the manifest by this controller or reported by an owner. `None` after anything
    /// that may have raised it.
    pub(super) epoch: Option<Epoch>,
    /// The read of the manifest that will set `epoch`.
    pub(super) pending_read: Option<PendingRead>,

    /// The last confirmed owner, until it has stopped.
    confirmed_owner: Option<ConfirmedOwner>,
    /// No new owner is confirmed before this time, because an earlier one may still have a lease.
    leases_end: ActiveTime,
    /// The newest epoch whose owner has settled. If an owner stops before it has settled, the next owner has to wait instead.
    settled_epoch: Option<Epoch>,
    /// Start of the last move for balance or because of a stalled store.
    pub(super) moved_at: Option<ActiveTime>,
    retries: Retries,
}

/// The failures of a shard's owners, which decide when the next attempt is made, and by which brokers.
#[derive(Debug)]
struct Retries {
    consecutive_failures: u32,
    /// The set is emptied when the shard gets an owner, and when every candidate has failed.
    failed_brokers: BTreeSet<Incarnation>,
    /// When the claim of the last owner was accepted.
    held_since: Option<ActiveTime>,
    /// The end of the pause after the last failure. It applies only after more than [`FAILURES_WITHOUT_PAUSE`] failures.
    retry_at: ActiveTime,
}

impl Retries {
    fn has_failed_repeatedly(&self) -> bool {
        self.consecutive_failures > FAILURES_WITHOUT_PAUSE
    }

    fn is_pausing(&self, at: &Moment) -> bool {
        self.has_failed_repeatedly() && at.active_time < self.retry_at
    }

    fn change_owner(&mut self, at: &Moment) {
        self.end_ownership(at);
        self.held_since = Some(at.active_time);
        self.failed_brokers.clear();
    }

    /// Notes that the current ownership has ended. If it lasted long enough, the count of failures is reset.
    fn end_ownership(&mut self, at: &Moment) {
        let Some(held_since) = self.held_since else { return };
        self.held_since = None;
        if at.active_time.since(held_since) >= OWNERSHIP_THAT_RESETS_FAILURES_MS {
            self.consecutive_failures = 0;
        }
    }

    /// Counts a failure, and sets the time of the next attempt. The pause is 250 ms after the fourth failure, 500 ms after the
    /// fifth, and so on up to 5 s.
    fn record_failure(&mut self, at: &Moment) {
        self.end_ownership(at);
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);

        let earlier_pauses = self.consecutive_failures.saturating_sub(FAILURES_WITHOUT_PAUSE + 1);
        let doublings = earlier_pauses.min(MAX_PAUSE_DOUBLINGS);
        let pause_ms = (FIRST_PAUSE_MS << doublings).min(MAX_PAUSE_MS);
        self.retry_at = at.active_time + pause_ms;
    }
}

impl Assignment {
    /// Creates the assignment of a new controller. At `leases_end`, all leases of earlier controllers have expired.
    pub(super) fn new(leases_end: ActiveTime) -> Self {
        Self {
            phase: AssignmentPhase::Unknown,
            epoch: None,
            pending_read: None,
            confirmed_owner: None,
            leases_end,
            settled_epoch: None,
            moved_at: None,
            retries: Retries {
                consecutive_failures: 0,
                failed_brokers: BTreeSet::new(),
                held_since: None,
                retry_at: leases_end,
            },
        }
    }

    /// The broker that has the shard or was ordered to open it.
    pub(super) fn holder(&self) -> Option<Incarnation> {
        match self.phase {
            AssignmentPhase::Ordered { to: holder, .. }
            | AssignmentPhase::Held { by: holder, .. }
            | AssignmentPhase::Releasing { by: holder, .. } => Some(holder),
            AssignmentPhase::Unknown | AssignmentPhase::Free { .. } => None,
        }
    }

    /// Records the epoch that was read from the manifest. The shard becomes free at once if the epoch shows that it was never
    /// opened, or that the previous controller was its last owner.
    pub(super) fn epoch_read(&mut self, at: &Moment, manifest_epoch: Epoch, predecessor: Option<PredecessorOwnership>) {
        let epoch = self.epoch.map_or(manifest_epoch, |known_epoch| known_epoch.max(manifest_epoch));
        self.epoch = Some(epoch);
        if self.phase != AssignmentPhase::Unknown {
            return;
        }

        if epoch == NEVER_OPENED {
            // There are no leases, so the first owner need not settle, just as after a clean stop.
            self.leases_end = at.active_time;
            self.phase = AssignmentPhase::Free { cleanly_stopped_epoch: Some(NEVER_OPENED), avoid: None };
        } else if let Some(predecessor) = predecessor
            && predecessor.epoch == epoch
        {
            // The previous controller was the last owner. `leases_end` need not cover the leases that it gave itself, because
            // those expire while the next owner settles.
            self.leases_end = predecessor.leases_end;
            self.phase = AssignmentPhase::Free { cleanly_stopped_epoch: None, avoid: None };
        }
    }

    /// Whether the shard has an owner that has settled. Its stop would be clean, so the next owner would not have to wait.
    pub(super) fn has_settled(&self) -> bool {
        matches!(self.phase, AssignmentPhase::Held { epoch, .. } if self.settled_epoch == Some(epoch))
    }

    pub(super) fn pauses_after_failures(&self, at: &Moment) -> bool {
        self.retries.is_pausing(at)
    }

    /// After repeated failures, removes the candidates that were tried, so that each broker gets its turn. When all have been
    /// tried, a new round starts.
    ///
    /// Taking turns helps if only one broker is able to open the shard: for example, the only one that can reach the
    /// brokers with copies of the shard's newest writes.
    pub(super) fn narrow_candidates(&mut self, candidates: &mut Vec<PlacementCandidate>) {
        let retries = &mut self.retries;
        if candidates.iter().all(|candidate| retries.failed_brokers.contains(&candidate.incarnation)) {
            retries.failed_brokers.clear();
        }
        if retries.has_failed_repeatedly() {
            candidates.retain(|candidate| !retries.failed_brokers.contains(&candidate.incarnation));
        }
    }

    /// Updates the phase from the brokers' heartbeats.
    pub(super) fn update(&mut self, at: &Moment, shard: ShardId, registry: &BrokerRegistry, timing: &ClusterTiming) {
        self.apply_claims(at, shard, registry);
        self.apply_releases(at, shard, registry);
        self.restart_timeout_while_opening(at, shard, registry);
        self.free_if_abandoned(at, shard, registry, timing);

        self.assert_epoch_is_current();
    }

    fn assert_epoch_is_current(&self) {
        if let AssignmentPhase::Held { epoch, .. }
        | AssignmentPhase::Releasing { epoch, .. }
        | AssignmentPhase::Ordered { expected_epoch: epoch, .. } = self.phase
        {
            debug_assert!(
                self.epoch.is_some_and(|known| known >= epoch),
                "a shard's known epoch is at least that of its assignment"
            );
        }
    }

    /// Keeps an order from timing out while its broker is opening the shard, because a second opening would only fence the
    /// first. The broker itself gives up an opening that makes no progress.
    fn restart_timeout_while_opening(&mut self, at: &Moment, shard: ShardId, registry: &BrokerRegistry) {
        let AssignmentPhase::Ordered { to, since, .. } = &mut self.phase else { return };
        let Some(broker) = registry.get(*to) else { return };
        if broker.is_reachable() && broker.heartbeat.opening.contains(&shard) {
            *since = at.active_time;
        }
    }

    /// Frees the shard if no broker has claimed it, or if its broker is suspected, gone or too slow.
    fn free_if_abandoned(&mut self, at: &Moment, shard: ShardId, registry: &BrokerRegistry, timing: &ClusterTiming) {
        let release_timeout_ms = at.with_bucket_latency(timing.failover_ms);
        let is_suspected = |broker| registry.get(broker).is_some_and(BrokerRegistration::is_suspected);

        match self.phase {
            AssignmentPhase::Free { .. } => {}
            AssignmentPhase::Unknown => {
                // No broker has claimed the shard in the time for which a lease of an earlier controller could last.
                if self.have_leases_expired(at) && self.epoch.is_some() {
                    self.phase = AssignmentPhase::Free { cleanly_stopped_epoch: None, avoid: None };
                }
            }
            AssignmentPhase::Ordered { to, order, cleanly_stopped_epoch, since, .. } => {
                let has_failed =
                    registry.get(to).is_none_or(|broker| broker.heartbeat.failed_orders.contains(&(shard, order)));
                let has_timed_out = at.active_time.since(since) >= timing.order_timeout_ms;
                if has_failed || is_suspected(to) || has_timed_out {
                    self.give_up_order(at, to, cleanly_stopped_epoch);
                }
            }
            AssignmentPhase::Held { by, .. } => {
                let is_gone = registry.get(by).is_none_or(|owner| !owner.is_reachable());
                if is_suspected(by) {
                    // The lease may still be valid. That is safe, because the next owner is not confirmed before `leases_end`.
                    self.phase = AssignmentPhase::Free { cleanly_stopped_epoch: None, avoid: Some(by) };
                } else if is_gone && self.have_leases_expired(at) {
                    self.phase = AssignmentPhase::Free { cleanly_stopped_epoch: None, avoid: None };
                }
            }
            AssignmentPhase::Releasing { by, since, .. } => {
                // A release has its own timeout, because flushing may take longer than the granted lease lasts.
                let has_timed_out = at.active_time.since(since) >= release_timeout_ms;
                if is_suspected(by) || has_timed_out {
                    self.phase = AssignmentPhase::Free { cleanly_stopped_epoch: None, avoid: Some(by) };
                }
            }
        }
    }

    fn give_up_order(&mut self, at: &Moment, broker: Incarnation, cleanly_stopped_epoch: Option<Epoch>) {
        self.retries.record_failure(at);
        self.retries.failed_brokers.insert(broker);

        // The failed opening may have raised the epoch, so it has to be read again.
        self.epoch = None;
        self.pending_read = None;
        self.phase = AssignmentPhase::Free { cleanly_stopped_epoch, avoid: Some(broker) };
    }

    /// Accepts the claim with the highest epoch, whose opening has fenced all others.
    fn apply_claims(&mut self, at: &Moment, shard: ShardId, registry: &BrokerRegistry) {
        // A claim cannot be judged until the shard's epoch has been read.
        let Some(known_epoch) = self.epoch else { return };
        let Some(claim) = newest_claim(registry, shard) else { return };

        self.note_if_settled(&claim);
        if self.is_from_new_owner(&claim, known_epoch) {
            self.epoch = Some(claim.epoch.max(known_epoch));
            self.phase = AssignmentPhase::Held { by: claim.by, epoch: claim.epoch };
            self.retries.change_owner(at);
        }
    }

    /// Records that the claiming broker has settled, if it serves the shard or has opened it directly after a clean stop.
    fn note_if_settled(&mut self, claim: &BrokerClaim) {
        let follows_clean_stop = match self.phase {
            AssignmentPhase::Ordered { cleanly_stopped_epoch: Some(stopped_epoch), .. } => {
                claim.epoch == stopped_epoch + 1
            }
            _ => false,
        };
        let has_settled = claim.is_active || follows_clean_stop;
        if has_settled && self.settled_epoch.is_none_or(|settled_epoch| claim.epoch > settled_epoch) {
            self.settled_epoch = Some(claim.epoch);
        }
    }

    /// Whether the claim shows an owner that the phase does not have yet.
    fn is_from_new_owner(&self, claim: &BrokerClaim, known_epoch: Epoch) -> bool {
        match self.phase {
            // No owner is known, so any claim counts unless a later opening has fenced it.
            AssignmentPhase::Unknown | AssignmentPhase::Free { .. } => claim.epoch >= known_epoch,
            // A claim in the expected epoch is that of the old owner, whom the ordered opening will fence.
            AssignmentPhase::Ordered { expected_epoch, .. } => claim.epoch > expected_epoch,
            AssignmentPhase::Held { epoch, .. } | AssignmentPhase::Releasing { epoch, .. } => claim.epoch > epoch,
        }
    }

    /// Ends the lease of an owner that has stopped serving the shard, so that the next owner can be confirmed at once.
    fn end_lease_early(&mut self, at: &Moment) {
        self.confirmed_owner = None;
        self.leases_end = at.active_time;
    }

    /// Frees the shard and its lease when the owner's heartbeat no longer lists it: the broker has stopped serving it.
    fn apply_releases(&mut self, at: &Moment, shard: ShardId, registry: &BrokerRegistry) {
        // The lease is checked apart from the phase, because it may still belong to the owner before the present one.
        if self.confirmed_owner.is_some_and(|owner| has_released(registry, owner.by, shard, owner.epoch)) {
            self.end_lease_early(at);
        }

        match self.phase {
            AssignmentPhase::Releasing { by, epoch, .. } if has_released(registry, by, shard, epoch) => {
                self.phase = AssignmentPhase::Free { cleanly_stopped_epoch: self.clean_stop(epoch), avoid: Some(by) };
            }
            AssignmentPhase::Held { by, epoch } if has_released(registry, by, shard, epoch) => {
                // The owner stopped without an order, so the broker or the shard has a problem.
                self.retries.record_failure(at);
                self.phase = AssignmentPhase::Free { cleanly_stopped_epoch: self.clean_stop(epoch), avoid: Some(by) };
            }
            _ => {}
        }
    }

    /// Returns the epoch of an owner that has stopped, if the stop is clean.
    fn clean_stop(&self, epoch: Epoch) -> Option<Epoch> {
        if self.settled_epoch == Some(epoch) { Some(epoch) } else { None }
    }

    /// Handles the last heartbeat of a stopping broker.
    pub(super) fn broker_left(&mut self, at: &Moment, broker: Incarnation) {
        if self.confirmed_owner.is_some_and(|owner| owner.by == broker) {
            self.end_lease_early(at);
        }

        if let AssignmentPhase::Held { by, epoch } | AssignmentPhase::Releasing { by, epoch, .. } = self.phase
            && by == broker
        {
            self.phase = AssignmentPhase::Free { cleanly_stopped_epoch: self.clean_stop(epoch), avoid: None };
        }
    }

    /// Whether a broker that claims the shard may get a lease now. `is_active` says that it already serves the shard, so
    /// some controller has confirmed it before.
    pub(super) fn is_grantable(&self, at: &Moment, by: Incarnation, epoch: Epoch, is_active: bool) -> bool {
        let is_renewal = is_active || self.has_confirmed(by, epoch);
        self.is_newest_owner(by, epoch) && (is_renewal || self.have_leases_expired(at))
    }

    /// Whether the broker holds the shard in `epoch`, and no later epoch is known.
    fn is_newest_owner(&self, by: Incarnation, epoch: Epoch) -> bool {
        self.phase == AssignmentPhase::Held { by, epoch } && self.epoch == Some(epoch)
    }

    fn has_confirmed(&self, by: Incarnation, epoch: Epoch) -> bool {
        self.confirmed_owner == Some(ConfirmedOwner { by, epoch })
    }

    /// Whether all leases that controllers have granted for the shard have ended.
    fn have_leases_expired(&self, at: &Moment) -> bool {
        at.active_time >= self.leases_end
    }

    /// Returns the owner if it is not confirmed yet, and may be confirmed now.
    pub(super) fn awaits_grant(&self, at: &Moment) -> Option<Incarnation> {
        let AssignmentPhase::Held { by, epoch } = self.phase else { return None };
        if self.has_confirmed(by, epoch) {
            return None;
        }

        if self.is_newest_owner(by, epoch) && self.have_leases_expired(at) { Some(by) } else { None }
    }

    /// Records that an owner is being confirmed, with a lease that has expired at `until` in any case.
    pub(super) fn grant(&mut self, by: Incarnation, epoch: Epoch, until: ActiveTime) {
        debug_assert!(self.is_newest_owner(by, epoch), "only the owner of the newest known epoch gets a lease");
        debug_assert!(
            self.confirmed_owner.is_none_or(|owner| owner.epoch <= epoch),
            "leases never return to an older epoch"
        );
        debug_assert!(
            !self.has_confirmed(by, epoch) || until >= self.leases_end,
            "renewing a lease never shortens the wait for its end"
        );

        self.confirmed_owner = Some(ConfirmedOwner { by, epoch });
        self.leases_end = until;
    }
}

/// Returns the claim with the highest epoch. Unreachable brokers are left out, because they cannot be confirmed.
fn newest_claim(registry: &BrokerRegistry, shard: ShardId) -> Option<BrokerClaim> {
    registry
        .iter()
        .filter(|(_, registration)| registration.is_reachable())
        .flat_map(|(by, registration)| registration.claims().iter().map(move |claim| (by, claim)))
        .filter(|(_, claim)| claim.shard == shard)
        .map(|(by, claim)| BrokerClaim { epoch: claim.epoch, by, is_active: claim.active })
        .max_by_key(|claim| (claim.epoch, claim.by, claim.is_active))
}

/// Whether a broker is registered, and its newest heartbeat does not claim the shard in this epoch.
fn has_released(registry: &BrokerRegistry, broker: Incarnation, shard: ShardId, epoch: Epoch) -> bool {
    let Some(registration) = registry.get(broker) else { return false };
    let still_claims_shard = registration.claims().iter().any(|claim| claim.shard == shard && claim.epoch == epoch);
    !still_claims_shard
}

pub(super) type Assignments = BTreeMap<ShardId, Assignment>;

#[cfg(test)]
mod tests {
    use super::super::time::ClockReading;
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment { now: ClockReading::default(), active_time: ActiveTime::default() + ms, bucket_ms: 0 }
    }

    #[test]
    fn assignment_after_failures_waits_longer() {
        let mut shard = Assignment::new(ActiveTime::default());
        let pause = |shard: &mut Assignment, ms: u64| {
            shard.retries.record_failure(&at(ms));
            (ms..).step_by(50).find(|later| !shard.pauses_after_failures(&at(*later))).map(|later| later - ms)
        };
        let pauses: Vec<_> = (0..10).filter_map(|_| pause(&mut shard, 1_000)).collect();
        assert_eq!(pauses, [0, 0, 0, 250, 500, 1_000, 2_000, 4_000, 5_000, 5_000]);

        // An owner that kept the shard for a while resets the failures, even if the shard was moved afterwards.
        shard.retries.held_since = Some(at(10_000).active_time);
        shard.retries.end_ownership(&at(10_000 + OWNERSHIP_THAT_RESETS_FAILURES_MS));
        assert_eq!(pause(&mut shard, 100_000), Some(0));
    }
}
