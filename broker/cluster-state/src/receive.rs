//! Handles messages from other brokers.

use super::event::Effect;
use super::lease::{LateLease, Lease};
use super::message::{Address, Answer, Heartbeat, Message, RegistrationState};
use super::node::{ClusterNode, Refusal};
use super::time::{Moment, signed};

impl ClusterNode {
    pub(super) fn receive(&mut self, at: &Moment, from: Address, message: Message, effects: &mut Vec<Effect>) {
        self.liveness.received(at, &message);

        match message {
            Message::Heartbeat(heartbeat) => self.apply_heartbeat(at, from, *heartbeat, effects),
            Message::Answer(answer) => self.apply_answer(at, *answer, effects),
            Message::Newest(newest) => {
                if let Some(newest) = newest
                    && self.election.learn_controller(at, &newest)
                {
                    self.heartbeat_due = at.active_time;
                } else if self.election.controller.as_ref().is_some_and(|known| known.address == from) {
                    // The broker at the controller's address knows no newer controller, but the bucket may name one.
                    self.election.list_soon(at);
                }
            }
            Message::Ask { round, controller } => {
                let heard = match &self.controller_state {
                    Some(state) => state.is_proof_current(at),
                    // A second candidate would fence this one, and on a slow bucket none would ever finish.
                    None => self.election.is_opening() || self.election.hears_controller(at, controller),
                };
                let message = Message::Heard { round, heard, newest: self.election.controller.clone() };
                effects.push(Effect::Send { to: from, message });
            }
            Message::Heard { round, heard, newest } => {
                self.election.peer_answered(at, &from, round, heard);
                if let Some(newest) = newest
                    && self.election.learn_controller(at, &newest)
                {
                    self.heartbeat_due = at.active_time;
                }
            }
            Message::Resign { controller } => {
                // A draining broker takes over as well: otherwise the cluster would have no controller.
                if self.is_clock_trusted() && self.election.take_over_from(controller) {
                    // The previous controller has stopped, so there is no need to wait for its leases.
                    self.ownership.open_catalog(controller, 0, effects);
                }
            }
        }
    }

    fn apply_heartbeat(&mut self, at: &Moment, from: Address, heartbeat: Heartbeat, effects: &mut Vec<Effect>) {
        let Some(state) = &mut self.controller_state else {
            let message = Message::Newest(self.election.controller.clone());
            effects.push(Effect::Send { to: from, message });
            return;
        };

        let apart = heartbeat.wall_ms.abs_diff(at.now.wall_ms);
        let skewed = apart > self.timing.max_skew_ms;
        if heartbeat.clock_trusted && !skewed {
            // This fails only for times that are too far ahead, which `skewed` excludes.
            let _ = self.clock.observe(at.now, heartbeat.wall_ms);
        }
        state.heartbeat(at, heartbeat, skewed, effects);
    }

    pub(super) fn apply_answer(&mut self, at: &Moment, answer: Answer, effects: &mut Vec<Effect>) {
        let known = self.election.controller.as_ref().map_or(0, |known| known.epoch);
        if answer.to != self.identity.incarnation || answer.controller.epoch < known {
            return;
        }
        let own = answer.controller.incarnation == self.identity.incarnation;
        // An own answer counts only while this broker is still the controller that gave it.
        if own && self.controller_state.as_ref().is_none_or(|state| state.controller.epoch != answer.controller.epoch) {
            return;
        }

        self.election.answer_arrived(at, answer.controller.epoch);
        // A controller of release 0.1.0 drops flags. It counts as silent, so that another broker replaces it.
        if !answer.view.features.includes(self.view.features.flagged()) {
            return;
        }

        self.election.learn_controller(at, &answer.controller);
        let first = self.view.controller < answer.controller.epoch;
        if answer.view.is_newer_than(&self.view) {
            self.view = answer.view.clone();
            effects.push(Effect::ViewChanged);
        }

        // A time that is too far ahead is ignored. The metric for the clock of the other broker shows it.
        let _ = self.clock.observe(at.now, answer.cluster_ms);
        self.renew_leases(at, &answer, own);
        self.apply_registration(at, &answer.registration, effects);
        let accepts_shards = self.accepts_shards();
        self.ownership.follow(at, &answer.orders, accepts_shards, effects);

        if first {
            // The next heartbeat shows the new controller that its answers arrive.
            self.heartbeat_due = at.active_time;
        }
    }

    /// Renews the leases, which count from the heartbeat that was answered.
    fn renew_leases(&mut self, at: &Moment, answer: &Answer, own: bool) {
        let Some((_, sent)) = self.sent_heartbeats.iter().find(|(sequence, _)| *sequence == answer.sequence).copied()
        else {
            return;
        };
        self.answered_sequence = self.answered_sequence.max(answer.sequence);

        let proof = sent.offset(answer.proof_offset_ms);
        let age = at.now.longest_since(proof);
        // A controller whose proof is too old to renew leases counts as silent, although it answers.
        if age < signed(self.timing.granted_lease_ms + at.bucket_ms) {
            self.election.controller_answered(at);
            self.liveness.controller_answered();
        }

        // The next controller reassigns this one's shards immediately, so these depend on short leases only.
        let (shard_ms, catalog_ms) = if own {
            (self.timing.proven_lease_ms, self.timing.proven_lease_ms)
        } else {
            (self.timing.shard_lease_ms, self.timing.granted_lease_ms)
        };
        self.ownership.granted(at, &answer.granted, proof, answer.lease_from(sent), shard_ms);

        if let RegistrationState::Registered(_) = answer.registration {
            // The lease on the catalog counts from the oldest of three moments: the proof, the heartbeat, and the last time
            // that this broker's catalog was up to date.
            let from = sent.offset(answer.proof_offset_ms.min(answer.catalog_offset_ms).min(0));
            debug_assert!(from.monotonic <= proof.monotonic, "a catalog lease never starts after its proof");

            let lease = Lease::new(from, catalog_ms);
            if self.broker_lease.is_none() {
                LateLease::update(&mut self.late_broker_lease, lease, at.now);
            }
            self.broker_lease = Lease::longer(self.broker_lease, lease, at.now);
            if !own {
                self.election.registered();
            }
        }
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
            RegistrationState::Refused(reason) => {
                let is_first = self.refusal.is_none();
                let refusal =
                    self.refusal.get_or_insert(Refusal { since: at.active_time, is_reported_as_lasting: false });

                // A leftover registration of this broker would have expired after the failover time.
                let lasting = at.active_time.since(refusal.since) > 2 * self.timing.failover_ms;
                if is_first || (lasting && !refusal.is_reported_as_lasting) {
                    effects.push(Effect::Refused { reason: reason.clone(), lasting });
                }
                refusal.is_reported_as_lasting |= lasting;
            }
        }
    }
}
