//! The controller's state, which exists while this broker is the controller: registers brokers, assigns shards,
//! confirms their owners, and answers heartbeats.
//!
//! Leases count from the newest proof that this broker owns shard 0.
//!
//! The work has three steps. [`ControllerState::heartbeat`] records what a broker reports. [`ControllerState::tick`]
//! decides who owns which shard, and renews the view. [`ControllerState::answer`] then gives each broker in
//! `answers_due` its leases, its orders and the view.
//!
//! A new controller knows only its predecessor's last view, and learns the rest from heartbeats. So it delays its tasks
//! until `place_shards_at`, `all_registered_at` and `activate_journals_at`: by default for 0.5 s, 6 s and 6 s.
//!
//! A proof serves two purposes, with different age limits: for 4.5 s it renews leases, and for 6 s it allows changes of
//! assignments.

mod answer;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::assignment::{Assignment, Assignments, PendingRead, PredecessorOwnership};
use super::catalog_replication::CatalogReplication;
use super::event::Effect;
use super::message::{BrokerView, CATALOG_SHARD, ControllerRef, Epoch, Heartbeat, Incarnation, OrderId, ShardId, View};
use super::registry::{BrokerRegistration, BrokerRegistry, ClockSkew, HeartbeatOutcome};
use super::suspicion::SuspicionPauses;
use super::time::{ActiveTime, ClockReading, Moment, signed};
use super::timing::ClusterTiming;

/// A failed read of an epoch is repeated this long after its start (ms). That spares an overloaded bucket.
const EPOCH_READ_INTERVAL_MS: u64 = 3_000;
/// Minimum time between two requests for a proof (ms).
const MIN_PROOF_INTERVAL_MS: u64 = 50;

/// The previous controller.
pub(super) struct Predecessor {
    pub(super) controller: ControllerRef,
    /// When this broker learned of that controller.
    pub(super) known_since: ActiveTime,
}

#[derive(Debug)]
pub(super) struct ControllerState {
    pub(super) timing: ClusterTiming,
    pub(super) controller: ControllerRef,

    /// The time at which unregistered brokers have been silent for the failover time, so that their leases have expired.
    pub(super) all_registered_at: ActiveTime,
    /// The time from which shards are assigned. Other brokers have had time to register by then.
    place_shards_at: ActiveTime,
    /// The time from which journals can be activated. All running brokers have had time to register by then.
    activate_journals_at: ActiveTime,
    /// The next view shows these two.
    format: u8,
    has_journals: bool,
    is_first_controller: bool,

    pub(super) registry: BrokerRegistry,
    pub(super) suspicion_pauses: SuspicionPauses,
    /// No broker is suspected before this time. It is set when most brokers seem to fail at once.
    pub(super) ignores_suspicions_until: ActiveTime,
    pub(super) assignments: Assignments,
    replication: CatalogReplication,

    newest_proof_start: Option<ClockReading>,
    proof_requested_at: Option<ActiveTime>,

    view: Arc<View>,
    /// The last view of the previous controller, without the brokers that have left since.
    previous_view: Arc<View>,
    /// The previous controller, if `previous_view` is its view.
    predecessor: Option<Incarnation>,
    /// The time by which all leases have expired that the predecessor got before it became controller. Its shards need not
    /// wait longer, because the leases that it gave itself afterwards expire before a new owner starts to serve.
    predecessor_leases_end: ActiveTime,

    last_order: u64,
    /// Brokers that an answer has to be sent to.
    pub(super) answers_due: BTreeSet<Incarnation>,
    /// Whether another broker was ever registered.
    pub(super) had_followers: bool,
    /// The number of partitions in each shard. It decides which shard moves for balance.
    pub(super) shard_sizes: Arc<BTreeMap<ShardId, u64>>,
}

impl ControllerState {
    /// Creates the state of a newly elected controller from the last known view.
    pub(super) fn new(
        at: &Moment,
        timing: ClusterTiming,
        controller: ControllerRef,
        view: Arc<View>,
        predecessor: Option<Predecessor>,
        data_shards: u32,
    ) -> Self {
        let is_first_controller = controller.epoch == 1;
        let follows_other_controller = !is_first_controller;
        let all_registered_at = if is_first_controller { at.active_time } else { at.active_time + timing.failover_ms };
        let place_shards_at = at.active_time + timing.heartbeat_ms;
        let activate_journals_at = at.active_time + timing.failover_ms;

        // Only a view that the predecessor itself has published says reliably which shards the predecessor had.
        let view_author = predecessor.filter(|predecessor| predecessor.controller.epoch == view.controller);
        let predecessor_leases_end = match &view_author {
            Some(predecessor) => predecessor.known_since + timing.failover_ms,
            None => all_registered_at,
        };

        let mut state = Self {
            replication: CatalogReplication::new(at, timing.catalog_bound_ms, follows_other_controller),
            timing,
            controller,
            all_registered_at,
            place_shards_at,
            activate_journals_at,
            format: view.format,
            has_journals: view.has_journals,
            is_first_controller,
            registry: BrokerRegistry::default(),
            suspicion_pauses: SuspicionPauses::default(),
            ignores_suspicions_until: at.active_time,
            assignments: Assignments::new(),
            newest_proof_start: None,
            proof_requested_at: None,
            predecessor: view_author.map(|predecessor| predecessor.controller.incarnation),
            predecessor_leases_end,
            previous_view: view.clone(),
            view,
            last_order: 0,
            answers_due: BTreeSet::new(),
            had_followers: false,
            shard_sizes: Arc::default(),
        };
        state.set_data_shards(data_shards);
        state
    }

    pub(super) fn set_data_shards(&mut self, count: u32) {
        for shard in 1..=count {
            self.assignments.entry(shard).or_insert_with(|| Assignment::new(self.all_registered_at));
        }
    }

    pub(super) fn view(&self) -> &Arc<View> {
        &self.view
    }

    pub(super) fn heartbeat(
        &mut self,
        at: &Moment,
        heartbeat: Heartbeat,
        clock_skew: ClockSkew,
        effects: &mut Vec<Effect>,
    ) {
        let incarnation = heartbeat.broker.incarnation;
        let may_assign_ids = at.active_time >= self.all_registered_at;
        self.format = self.format.max(heartbeat.format);

        match self.registry.heartbeat(at, heartbeat, clock_skew, may_assign_ids, self.format) {
            HeartbeatOutcome::Outdated | HeartbeatOutcome::TooManyBrokers => return,
            HeartbeatOutcome::Left => self.broker_left(at, incarnation),
            HeartbeatOutcome::Known | HeartbeatOutcome::Registered => self.prepare_answer(at, incarnation, effects),
        }
        if incarnation != self.controller.incarnation {
            self.had_followers = true;
        }
    }

    fn broker_left(&mut self, at: &Moment, incarnation: Incarnation) {
        // Otherwise it would be listed and awaited again, as a broker that has not registered yet.
        Arc::make_mut(&mut self.previous_view).brokers.retain(|_, broker| broker.incarnation != incarnation);

        for assignment in self.assignments.values_mut() {
            assignment.broker_left(at, incarnation);
        }
    }

    fn prepare_answer(&mut self, at: &Moment, incarnation: Incarnation, effects: &mut Vec<Effect>) {
        self.answers_due.insert(incarnation);
        if self.registry.get(incarnation).is_some_and(has_unconfirmed_claim) {
            // The broker has just opened a shard. Confirming it takes a proof from after that opening, so one is requested now.
            self.request_proof(at, effects);
        }
    }

    fn request_proof(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        let has_just_requested_proof = self
            .proof_requested_at
            .is_some_and(|requested_at| at.active_time.since(requested_at) < MIN_PROOF_INTERVAL_MS);
        if !has_just_requested_proof {
            self.proof_requested_at = Some(at.active_time);
            effects.push(Effect::ProveShard { shard: CATALOG_SHARD, epoch: self.controller.epoch });
        }
    }

    /// Takes a proof that this broker still owned shard 0 at `began`.
    pub(super) fn proved(&mut self, began: ClockReading) {
        if self.newest_proof_start.is_none_or(|start| began.monotonic > start.monotonic) {
            self.newest_proof_start = Some(began);
        }

        // The proof renews this broker's own leases, and may confirm the owners that wait.
        for (incarnation, registration) in self.registry.iter() {
            let is_own = incarnation == self.controller.incarnation;
            if is_own || has_unconfirmed_claim(registration) {
                self.answers_due.insert(incarnation);
            }
        }
    }

    /// Takes the result of an [`Effect::ReadEpoch`]. `epoch` is `None` if the read has failed.
    pub(super) fn epoch_read(&mut self, at: &Moment, request: u64, epoch: Option<Epoch>) {
        for (shard, assignment) in &mut self.assignments {
            let Some(read) = assignment.pending_read.as_mut().filter(|read| read.request == request) else { continue };
            let Some(epoch) = epoch else {
                read.has_failed = true;
                continue;
            };
            assignment.pending_read = None;

            // If the predecessor was the last owner, the shard can be assigned without waiting for a claim.
            let last_owner = self.previous_view.shards.get(shard);
            let predecessor_ownership = last_owner
                .filter(|owner| Some(owner.incarnation) == self.predecessor)
                .map(|owner| PredecessorOwnership { epoch: owner.epoch, leases_end: self.predecessor_leases_end });
            assignment.epoch_read(at, epoch, predecessor_ownership);
        }
    }

    pub(super) fn committed(&mut self, at: &Moment, version: u64) {
        self.replication.record_commit(at, version);
    }

    /// Makes all decisions that are due. Orders are part of the next answers.
    pub(super) fn tick(&mut self, at: &Moment, last_request_id: &mut u64, effects: &mut Vec<Effect>) {
        // An expired proof must not become valid again when the wall clock is set back.
        if !self.proof_allows_assignments(at) {
            self.newest_proof_start = None;
        }
        self.registry.expire(at, &self.timing);
        self.act_on_suspicions(at, effects);
        self.update_assignments(at);
        self.read_unknown_epochs(at, last_request_id, effects);

        let knows_enough_brokers = at.active_time >= self.place_shards_at || self.knows_all_owners(at);
        if self.proof_allows_assignments(at) && knows_enough_brokers {
            self.place_unowned_shards(at);
            self.plan_moves(at);
        }

        self.advance_replication(at, effects);
        self.activate_journals(at);
        self.renew_view(at, effects);
    }

    fn update_assignments(&mut self, at: &Moment) {
        for (shard, assignment) in &mut self.assignments {
            assignment.update(at, *shard, &self.registry, &self.timing);

            // An owner that can be confirmed now gets an answer at once, and not only after its next heartbeat.
            if let Some(owner) = assignment.awaits_grant(at)
                && self.registry.get(owner).is_some_and(may_be_granted)
            {
                self.answers_due.insert(owner);
            }
        }
    }

    /// Asks the bucket for each epoch that is unknown. The results arrive in [`Self::epoch_read`].
    fn read_unknown_epochs(&mut self, at: &Moment, last_request_id: &mut u64, effects: &mut Vec<Effect>) {
        for (shard, assignment) in &mut self.assignments {
            // A running read is never replaced: its listing may take minutes, and the next one would take as long.
            let interval_ms = at.with_bucket_latency(EPOCH_READ_INTERVAL_MS);
            let may_read = assignment
                .pending_read
                .is_none_or(|read| read.has_failed && at.active_time.since(read.since) >= interval_ms);
            if assignment.epoch.is_none() && may_read {
                *last_request_id += 1;
                let request = *last_request_id;
                assignment.pending_read = Some(PendingRead { request, since: at.active_time, has_failed: false });
                effects.push(Effect::ReadEpoch { shard: *shard, request });
            }
        }
    }

    /// Reports a catalog version as replicated when all brokers that may have a lease have applied it.
    fn advance_replication(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        let applied_versions = self
            .registry
            .iter()
            .filter(|(_, registration)| registration.catalog_lease_end > at.active_time)
            .map(|(_, registration)| registration.heartbeat.catalog_version);
        if let Some(version) = self.replication.advance(at, applied_versions) {
            effects.push(Effect::CatalogReplicated { version });
        }
    }

    /// Whether all brokers of the predecessor's view have registered, and the epochs of all shards are known, so that the
    /// brokers' claims could be checked.
    fn knows_all_owners(&self, at: &Moment) -> bool {
        self.predecessor.is_some()
            && self.assignments.values().all(|assignment| assignment.epoch.is_some())
            && !self.expects_brokers(at)
    }

    /// Whether a recent proof shows that this broker is the controller. Otherwise it changes no assignments.
    fn proof_allows_assignments(&self, at: &Moment) -> bool {
        let max_age_ms = signed(self.timing.failover_ms);
        // The age is taken from both clocks, because the monotonic one may stop while the machine is suspended.
        self.newest_proof_start.is_some_and(|start| at.now.longest_since(start) < max_age_ms)
    }

    /// Whether the newest proof is young enough to renew leases. The limit grows by the bucket's latency, because a proof is
    /// already that old when it arrives.
    pub(super) fn proof_renews_leases(&self, at: &Moment) -> bool {
        let max_age_ms = signed(self.timing.granted_lease_ms + at.bucket_ms);
        self.newest_proof_start.is_some_and(|start| at.now.longest_since(start) < max_age_ms)
    }

    pub(super) fn next_order(&mut self) -> OrderId {
        self.last_order += 1;
        OrderId { controller: self.controller.epoch, number: self.last_order }
    }

    /// Lets shards have journal members, once all brokers allow that.
    fn activate_journals(&mut self, at: &Moment) {
        if at.active_time >= self.activate_journals_at && self.registry.all_allow_journals() {
            self.has_journals = true;
        }
    }

    /// Whether brokers from the previous view may still register and take shards.
    pub(super) fn expects_brokers(&self, at: &Moment) -> bool {
        if at.active_time >= self.all_registered_at {
            return false;
        }

        self.previous_view.brokers.values().any(|broker| {
            let is_this_broker = broker.incarnation == self.controller.incarnation;
            let is_predecessor = Some(broker.incarnation) == self.predecessor;
            if broker.draining || is_this_broker || is_predecessor {
                return false;
            }
            !self.hears_from(broker)
        })
    }

    /// Whether a reachable process is registered at this broker's address.
    fn hears_from(&self, broker: &BrokerView) -> bool {
        self.registry.iter().any(|(_, registration)| {
            registration.heartbeat.broker.address == broker.address && registration.is_reachable()
        })
    }

    pub(super) fn brokers_had_time_to_register(&self, at: &Moment) -> bool {
        self.is_first_controller || at.active_time >= self.all_registered_at
    }
}

fn has_unconfirmed_claim(registration: &BrokerRegistration) -> bool {
    registration.claims().iter().any(|claim| !claim.active)
}

/// Whether the broker may get leases on shards.
fn may_be_granted(registration: &BrokerRegistration) -> bool {
    registration.id().is_some() && registration.is_reachable()
}
