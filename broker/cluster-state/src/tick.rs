//! The work of the state machine after every event: clock check, election, heartbeats, the controller's answers to
//! them, and draining.
//!
//! A broker that *drains* hands its shards over, shard 0 last. It is *drained*, and may stop, when it has none left or
//! no other broker can take them.

use super::controller::ControllerState;
use super::election::{Candidacy, Takeover};
use super::event::Effect;
use super::message::{CATALOG_SHARD, Epoch, Heartbeat, Incarnation, Message};
use super::node::{ClusterNode, SentHeartbeat};
use super::registry::ClockSkew;
use super::time::Moment;

const DOUBTFUL_CLOCK_CHECK_INTERVAL_MS: u64 = 5_000;
const TRUSTED_CLOCK_CHECK_INTERVAL_MS: u64 = 600_000;
/// How long a draining broker waits for answers when it has no shards, or when no broker can take them (ms).
const DRAIN_ANSWER_WAIT_MS: u64 = 2_000;
/// The number of heartbeats whose sending times are kept. The answer to an older heartbeat renews no lease.
const MAX_SENT_HEARTBEATS: usize = 64;
/// A controller answers its own heartbeats immediately, and an answer can call for another heartbeat. This many rounds are
/// enough for all consequences of one event.
const MAX_ROUNDS_PER_TICK: usize = 3;

impl ClusterNode {
    pub(super) fn tick(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        if self.stopped {
            return;
        }

        self.check_clock(at, effects);
        self.liveness.tick(at, self.election.misses_controller(at), self.vouches_for_controller(at), effects);
        self.run_election(at, effects);
        self.exchange_heartbeats(at, effects);
        self.continue_drain(at, effects);
    }

    /// Lets the controller decide and answer, if this broker is the controller. Then advances this broker's own shards, and
    /// sends a heartbeat if one is due.
    fn exchange_heartbeats(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        for _ in 0..MAX_ROUNDS_PER_TICK {
            self.run_controller(at, effects);
            self.ownership.tick(at, &self.view, effects);

            // A change of a shard's state is reported at once, without waiting for the regular heartbeat.
            let needs_heartbeat = self.ownership.take_need_for_heartbeat();
            let is_heartbeat_due = needs_heartbeat || at.active_time >= self.heartbeat_due;
            if !is_heartbeat_due {
                break;
            }
            self.send_heartbeat(at, effects);
        }
    }

    fn run_controller(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        if let Some(state) = &mut self.controller_state {
            state.tick(at, &mut self.last_request_id, effects);
            self.view = state.view().clone();
        }
        self.send_answers(at, effects);
    }

    /// Compares the wall clock with the bucket's when that is due. A broker with a wrong wall clock releases its
    /// shards: its records would get wrong timestamps.
    fn check_clock(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        let is_clock_trusted = self.clock_monitor.is_trusted();
        if !is_clock_trusted {
            self.release_all_shards(at, effects);
        }

        let is_in_doubt = !is_clock_trusted || !self.has_compared_clocks;
        let is_next_check_far_off = self.next_clock_comparison_at > at.active_time + DOUBTFUL_CLOCK_CHECK_INTERVAL_MS;
        let cannot_wait = is_in_doubt && is_next_check_far_off;
        if cannot_wait || at.active_time >= self.next_clock_comparison_at {
            let interval_ms =
                if is_in_doubt { DOUBTFUL_CLOCK_CHECK_INTERVAL_MS } else { TRUSTED_CLOCK_CHECK_INTERVAL_MS };
            self.next_clock_comparison_at = at.active_time + interval_ms;
            effects.push(Effect::ReadStoreClock);
        }
    }

    pub(super) fn accepts_shards(&self) -> bool {
        self.is_clock_trusted() && !self.draining && !self.stopped
    }

    /// Whether this broker responds when another one asks through the bucket whether the controller is alive. Only the controller
    /// does, while it can prove that it owns shard 0.
    pub(super) fn vouches_for_controller(&self, at: &Moment) -> bool {
        self.controller_state.as_ref().is_some_and(|state| state.proof_renews_leases(at))
    }

    /// Decides under which condition this broker may replace a silent controller.
    fn candidacy(&self, at: &Moment) -> Candidacy {
        let supports_format = self.identity.newest_format >= self.view.format;
        let has_catalog_shard = self.ownership.epoch(CATALOG_SHARD).is_some();
        let may_lead = supports_format && self.accepts_shards() && !has_catalog_shard;
        if !may_lead {
            return Candidacy::None;
        }

        // If a new broker's messages arrive but it receives none, the fault is probably its own.
        let is_unreachable_newcomer = self.view.brokers.is_empty() && self.liveness.is_unreachable(at);
        if self.liveness.is_unanswered() && !is_unreachable_newcomer {
            // The controller does not respond through the bucket either, so no majority is needed.
            Candidacy::Unconditional
        } else {
            Candidacy::WithMajority { controller_brokers: self.liveness.controller_brokers() }
        }
    }

    fn run_election(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        let candidacy = self.candidacy(at);
        let address = &self.identity.address;
        let takeover = self.election.tick(at, candidacy, &self.view, address, &mut self.last_request_id, effects);
        if let Some(Takeover { expected_epoch }) = takeover {
            // In epoch 0 the shard was never opened, so there is no previous owner whose lease has to expire.
            let settle_ms = if expected_epoch == 0 { 0 } else { self.timing.settle_ms };
            self.ownership.open_catalog(expected_epoch, settle_ms, effects);
        }
    }

    pub(super) fn send_heartbeat(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        self.heartbeat_due = at.active_time + self.timing.heartbeat_ms;
        let Some(controller) = self.election.controller.clone() else { return };

        let sequence = self.number_heartbeat(at);
        let heartbeat = self.build_heartbeat(at, sequence, controller.epoch);
        match &mut self.controller_state {
            // The controller handles its own heartbeat. It is never skewed, because skew is measured against its clock.
            Some(state) => state.heartbeat(at, heartbeat, ClockSkew::Tolerated, effects),
            // After a restart, the bucket may still name an earlier process at this address as the controller. This
            // broker would only send the heartbeat to itself.
            None if controller.address == self.identity.address => {}
            None => {
                let message = Message::Heartbeat(Box::new(heartbeat));
                effects.push(Effect::Send { to: controller.address, message });
            }
        }
    }

    /// Returns the number of a new heartbeat, and remembers what is needed to interpret its answer.
    fn number_heartbeat(&mut self, at: &Moment) -> u64 {
        self.sequence += 1;
        if !self.ownership.is_idle() {
            self.last_sequence_with_shards = self.sequence;
        }
        self.sent_heartbeats.push_back(SentHeartbeat { sequence: self.sequence, sent_at: at.now });
        if self.sent_heartbeats.len() > MAX_SENT_HEARTBEATS {
            self.sent_heartbeats.pop_front();
        }
        self.sequence
    }

    fn build_heartbeat(&self, at: &Moment, sequence: u64, controller_epoch: Epoch) -> Heartbeat {
        Heartbeat {
            broker: self.identity.clone(),
            id: self.id,
            sequence,
            heard: self.answered_sequence,
            controller: controller_epoch,
            wall_ms: at.now.wall_ms,
            clock_trusted: self.is_clock_trusted(),
            draining: self.draining,
            leaving: self.stopped,
            catalog_version: self.catalog_version,
            format: self.view.format.max(self.stored_format),
            shards: self.ownership.claims(at),
            shard_lease_ms: self.timing.shard_lease_ms,
            failed_orders: self.ownership.failed_orders(),
            opening: self.ownership.opening(),
        }
    }

    fn send_answers(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        let cluster_ms = self.clock_monitor.now_ms(at.now);
        while let Some(to) = self.take_next_recipient() {
            self.send_answer(at, to, cluster_ms, effects);
        }
    }

    fn take_next_recipient(&mut self) -> Option<Incarnation> {
        self.controller_state.as_mut()?.answers_due.pop_first()
    }

    /// Answers one broker, unless it has left the registry. The controller's answer to itself is applied directly.
    fn send_answer(&mut self, at: &Moment, to: Incarnation, cluster_ms: i64, effects: &mut Vec<Effect>) {
        let Some(state) = &mut self.controller_state else { return };
        let Some(answer) = state.answer(at, to, cluster_ms) else { return };

        if to == self.identity.incarnation {
            self.apply_answer(at, answer, effects);
        } else if let Some(registration) = state.registry.get(to) {
            let address = registration.heartbeat.broker.address.clone();
            effects.push(Effect::Send { to: address, message: Message::Answer(Box::new(answer)) });
        }
    }

    /// Starts or resets the waits of a draining broker, which end after [`DRAIN_ANSWER_WAIT_MS`]. A controller waits while it has
    /// no successor, and any other broker while it has no shards.
    fn update_drain_waits(&mut self, at: &Moment) {
        if let Some(state) = &self.controller_state {
            let lacks_successor = state.successor(at).is_none() && !state.expects_brokers(at);
            if lacks_successor {
                self.no_successor_since.get_or_insert(at.active_time);
            } else {
                self.no_successor_since = None;
            }
        } else if self.ownership.is_idle() {
            self.without_shards_since.get_or_insert(at.active_time);
        } else {
            self.without_shards_since = None;
        }
    }

    /// Whether all shards are released, and the controller knows it or has had [`DRAIN_ANSWER_WAIT_MS`] to answer.
    /// If this process ended before the controller knew, the next owners would have to wait for its leases to expire.
    fn handover_acknowledged(&self, at: &Moment) -> bool {
        let Some(since) = self.without_shards_since else { return false };
        // If heartbeat 40 was the last one with shards, an answer to 41 shows that the controller has seen them released.
        let controller_knows = self.answered_sequence > self.last_sequence_with_shards;
        controller_knows || at.active_time.since(since) >= DRAIN_ANSWER_WAIT_MS
    }

    /// Whether no other broker can take shards: all are draining, or the controller has been silent for twice the failover
    /// time, in which any able broker would have replaced it.
    fn has_no_handover_target(&self, at: &Moment) -> bool {
        let own_incarnation = self.identity.incarnation;
        let are_all_others_draining =
            self.view.brokers.values().all(|broker| broker.draining || broker.incarnation == own_incarnation);
        // A broker that is becoming controller has to stay even then, because the others wait for its answers.
        if are_all_others_draining && !self.election.is_taking_over() {
            return true;
        }

        self.election.silent_ms(at) >= 2 * self.timing.failover_ms
    }

    /// Whether a draining controller may stop because no broker can succeed it. It leaves last, because the others
    /// learn from it that no broker takes their shards.
    fn controller_may_leave(&self, at: &Moment, state: &ControllerState) -> bool {
        let Some(since) = self.no_successor_since else { return false };
        state.is_only_broker() || at.active_time.since(since) >= DRAIN_ANSWER_WAIT_MS
    }

    /// Whether a draining broker may stop.
    fn may_leave(&self, at: &Moment) -> bool {
        match &self.controller_state {
            Some(state) => self.controller_may_leave(at, state),
            None => self.handover_acknowledged(at) || self.has_no_handover_target(at),
        }
    }

    /// Whether this broker serves shard 0, and other brokers serve all data shards.
    fn has_only_catalog_left(&self, at: &Moment) -> bool {
        self.ownership.active(CATALOG_SHARD).is_some()
            && self.ownership.claims(at).is_empty()
            && self.controller_state.as_ref().is_some_and(ControllerState::has_handed_over)
    }

    fn continue_drain(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        if !self.draining {
            self.set_drained(false, effects);
            return;
        }

        self.update_drain_waits(at);
        let may_leave = self.may_leave(at);
        if !may_leave && self.has_only_catalog_left(at) {
            self.ownership.release_catalog(at, effects);
        }
        self.set_drained(may_leave, effects);
    }

    fn set_drained(&mut self, drained: bool, effects: &mut Vec<Effect>) {
        if drained != self.is_drained {
            self.is_drained = drained;
            effects.push(Effect::DrainedChanged);
        }
    }
}
