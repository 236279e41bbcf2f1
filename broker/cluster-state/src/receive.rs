//! Handles messages from other brokers.
//!
//! Brokers share no clock, so an answer gives its times as offsets from the heartbeat's arrival. This broker applies them to the
//! heartbeat's sending, which was earlier, so a lease can only come out too short. For example, a heartbeat is sent at 10.0 s,
//! and the proof's offset is -300 ms. A lease of 2 s then lasts from 9.7 to 11.7 s, whenever the answer arrives.

use std::sync::Arc;

use super::event::Effect;
use super::lease::{LateLease, Lease};
use super::message::{Address, Answer, ControllerRef, Epoch, Heartbeat, Message, RegistrationState};
use super::node::{ClusterNode, Refusal};
use super::registry::ClockSkew;
use super::time::{ClockReading, Moment, signed};

/// The wait between opening shard 0 and serving it, after the previous controller has resigned (ms). That controller has
/// stopped serving the shard, so its leases need not expire first.
const SETTLE_AFTER_RESIGNATION_MS: u64 = 0;

impl ClusterNode {
    pub(super) fn receive(&mut self, at: &Moment, from: Address, message: Message, effects: &mut Vec<Effect>) {
        self.liveness.received(at, &message);

        match message {
            Message::Heartbeat(heartbeat) => self.apply_heartbeat(at, from, *heartbeat, effects),
            Message::Answer(answer) => self.apply_answer(at, *answer, effects),
            Message::Newest(newest) => self.apply_newest_controller(at, &from, newest),
            Message::Ask { round, controller } => self.answer_pre_vote(at, from, round, controller, effects),
            Message::Heard { round, heard, newest } => {
                self.election.peer_answered(at, &from, round, heard);
                self.follow_if_newer(at, newest);
            }
            Message::Resign { controller } => self.succeed_controller(controller, effects),
        }
    }

    fn apply_newest_controller(&mut self, at: &Moment, from: &Address, newest: Option<ControllerRef>) {
        let is_newer = self.follow_if_newer(at, newest);
        let is_from_controller = self.controller().is_some_and(|controller| controller.address == *from);
        if !is_newer && is_from_controller {
            // The supposed controller replies like this to a heartbeat when it is no longer the controller. It knows no
            // successor, but the bucket may name one.
            self.election.list_soon(at);
        }
    }

    /// Tells a peer that wants to replace the controller whether this broker still hears that controller.
    fn answer_pre_vote(
        &self,
        at: &Moment,
        from: Address,
        round: u64,
        controller_epoch: Epoch,
        effects: &mut Vec<Effect>,
    ) {
        let heard = match &self.controller_state {
            Some(state) => state.proof_renews_leases(at),
            // While this broker opens shard 0, it also answers yes, to keep the peer from opening the shard too. The peer would
            // fence this broker, and on a slow bucket no opening would ever finish.
            None => self.election.is_opening() || self.election.hears_controller(at, controller_epoch),
        };
        let message = Message::Heard { round, heard, newest: self.election.controller.clone() };
        effects.push(Effect::Send { to: from, message });
    }

    /// Opens shard 0, because the controller has resigned and has chosen this broker as its successor.
    fn succeed_controller(&mut self, resigned_epoch: Epoch, effects: &mut Vec<Effect>) {
        // Only a wrong clock is a reason to decline. Even a broker that is giving up its shards accepts, because the
        // cluster would be left without a controller.
        if !self.is_clock_trusted() {
            return;
        }

        let takes_over = self.election.take_over_from(resigned_epoch);
        if takes_over {
            self.ownership.open_catalog(resigned_epoch, SETTLE_AFTER_RESIGNATION_MS, effects);
        }
    }

    /// Takes the controller that a peer has named, and returns whether it is newer than the known one. A newer controller
    /// gets a heartbeat at once.
    fn follow_if_newer(&mut self, at: &Moment, controller: Option<ControllerRef>) -> bool {
        let Some(controller) = controller else { return false };
        let is_newer = self.election.learn_controller(at, &controller);
        if is_newer {
            self.make_heartbeat_due(at);
        }
        is_newer
    }

    fn apply_heartbeat(&mut self, at: &Moment, from: Address, heartbeat: Heartbeat, effects: &mut Vec<Effect>) {
        let Some(state) = &mut self.controller_state else {
            let message = Message::Newest(self.election.controller.clone());
            effects.push(Effect::Send { to: from, message });
            return;
        };

        let skew_ms = heartbeat.wall_ms.abs_diff(at.now.wall_ms);
        let clock_skew = if skew_ms > self.timing.max_skew_ms { ClockSkew::TooLarge } else { ClockSkew::Tolerated };
        if heartbeat.clock_trusted && clock_skew == ClockSkew::Tolerated {
            // The cluster's time takes this clock into account. That fails only if it is too far ahead, which it is not.
            let _ = self.clock_monitor.observe(at.now, heartbeat.wall_ms);
        }
        state.heartbeat(at, heartbeat, clock_skew, effects);
    }

    /// Whether this broker has answered its own heartbeat, as a controller does.
    fn is_own_answer(&self, answer: &Answer) -> bool {
        answer.controller.incarnation == self.identity.incarnation
    }

    /// Whether the answer is meant for another process at this address, or its sender is no longer the controller.
    fn is_stale_answer(&self, answer: &Answer) -> bool {
        let is_for_other_process = answer.to != self.identity.incarnation;
        let is_from_older_controller = self.controller().is_some_and(|newest| answer.controller.epoch < newest.epoch);
        let has_stepped_down = self.is_own_answer(answer) && self.controller_epoch() != Some(answer.controller.epoch);
        is_for_other_process || is_from_older_controller || has_stepped_down
    }

    pub(super) fn apply_answer(&mut self, at: &Moment, answer: Answer, effects: &mut Vec<Effect>) {
        if self.is_stale_answer(&answer) {
            return;
        }

        self.election.answer_arrived(at, answer.controller.epoch);

        self.election.learn_controller(at, &answer.controller);
        let is_new_controller = self.view.controller < answer.controller.epoch;
        if answer.view.is_newer_than(&self.view) {
            self.view = answer.view.clone();
            effects.push(Effect::ViewChanged);
        }

        // The error means that the controller's time is too far ahead. That time is then not adopted, and a metric shows the skew.
        let _ = self.clock_monitor.observe(at.now, answer.cluster_ms);

        if let Some(sent_at) = self.sending_time(answer.sequence) {
            self.answered_sequence = self.answered_sequence.max(answer.sequence);
            self.end_silence_if_proof_is_recent(at, proof_start(&answer, sent_at));
            self.renew_shard_leases(at, &answer, sent_at);
            self.renew_catalog_lease(at, &answer, sent_at);
        }

        self.apply_registration(at, &answer.registration, effects);
        let accepts_shards = self.accepts_shards();
        self.ownership.follow(at, &answer.orders, accepts_shards, effects);

        if is_new_controller {
            // The next heartbeat shows the new controller that its answers arrive.
            self.make_heartbeat_due(at);
        }
    }

    /// When the heartbeat with this number was sent; `None` if it is so old that the time is forgotten.
    fn sending_time(&self, sequence: u64) -> Option<ClockReading> {
        let heartbeat = self.sent_heartbeats.iter().find(|heartbeat| heartbeat.sequence == sequence)?;
        Some(heartbeat.sent_at)
    }

    /// A controller gives itself only short leases, because the next controller reassigns its shards immediately.
    fn lease_length_ms(&self, answer: &Answer, usual_ms: u64) -> u64 {
        if self.is_own_answer(answer) { self.timing.proven_lease_ms } else { usual_ms }
    }

    fn renew_shard_leases(&mut self, at: &Moment, answer: &Answer, sent_at: ClockReading) {
        let lease_start = answer.lease_from(sent_at);
        let lease_ms = self.lease_length_ms(answer, self.timing.shard_lease_ms);
        self.ownership.record_grants(at, &answer.granted, proof_start(answer, sent_at), lease_start, lease_ms);
    }

    /// Renews the lease on the catalog, which only a registered broker gets.
    fn renew_catalog_lease(&mut self, at: &Moment, answer: &Answer, sent_at: ClockReading) {
        let RegistrationState::Registered(_) = answer.registration else { return };

        let lease_start = catalog_lease_start(answer, sent_at);
        debug_assert!(
            lease_start.monotonic <= proof_start(answer, sent_at).monotonic,
            "a catalog lease never starts after its proof"
        );
        let lease_ms = self.lease_length_ms(answer, self.timing.granted_lease_ms);
        self.add_catalog_lease(at, Lease::new(lease_start, lease_ms));

        if !self.is_own_answer(answer) {
            // Another controller has accepted this broker, which resets its back-off in elections.
            self.election.registered();
        }
    }

    /// Restarts the wait for an election, but only if the controller's proof is young enough to renew leases. So a controller
    /// that answers but cannot reach the bucket counts as silent.
    fn end_silence_if_proof_is_recent(&mut self, at: &Moment, proof_start: ClockReading) {
        let proof_age_ms = at.now.longest_since(proof_start);
        // A proof is already as old as the bucket's latency when it reaches the controller.
        let max_age_ms = signed(self.timing.granted_lease_ms + at.bucket_ms);
        if proof_age_ms < max_age_ms {
            self.election.controller_answered(at);
            self.liveness.controller_answered();
        }
    }

    /// Keeps the longer of the old and the new lease on the catalog.
    fn add_catalog_lease(&mut self, at: &Moment, lease: Lease) {
        if self.catalog_lease.is_none() {
            // No earlier lease is valid, so requests may be waiting for this one.
            LateLease::update(&mut self.late_catalog_lease, lease, at.now);
        }
        self.catalog_lease = Lease::longer(self.catalog_lease, lease, at.now);
    }

    fn apply_registration(&mut self, at: &Moment, registration: &RegistrationState, effects: &mut Vec<Effect>) {
        match registration {
            RegistrationState::Registered(id) => {
                self.refusal = None;
                if self.id != Some(*id) {
                    self.id = Some(*id);
                    effects.push(Effect::Registered { id: *id });
                }
            }
            RegistrationState::Waiting => {}
            RegistrationState::Refused(reason) => self.report_refusal(at, reason, effects),
        }
    }

    /// Reports a refused registration twice: when the refusal begins, and when it has turned out to last.
    fn report_refusal(&mut self, at: &Moment, reason: &Arc<str>, effects: &mut Vec<Effect>) {
        let Some(refusal) = &mut self.refusal else {
            self.refusal = Some(Refusal { since: at.active_time, is_reported_as_lasting: false });
            effects.push(Effect::Refused { reason: reason.clone(), lasting: false });
            return;
        };

        // The cause may be the registration of this broker's previous process, which expires after the failover time. A
        // refusal that lasts twice as long has another cause.
        let lasting = at.active_time.since(refusal.since) > 2 * self.timing.failover_ms;
        if lasting && !refusal.is_reported_as_lasting {
            refusal.is_reported_as_lasting = true;
            effects.push(Effect::Refused { reason: reason.clone(), lasting });
        }
    }
}

/// When the controller last proved that it owns shard 0, on this machine's clocks.
fn proof_start(answer: &Answer, sent_at: ClockReading) -> ClockReading {
    sent_at.offset(answer.proof_offset_ms)
}

/// The lease on the catalog counts from the oldest of three moments: the proof, the last time that this broker's catalog was
/// up to date, and `sent_at`, the sending of the heartbeat.
fn catalog_lease_start(answer: &Answer, sent_at: ClockReading) -> ClockReading {
    let oldest_offset_ms = answer.proof_offset_ms.min(answer.catalog_offset_ms);
    if oldest_offset_ms < 0 { sent_at.offset(oldest_offset_ms) } else { sent_at }
}
