//! Suspicions: signs that a broker has failed, before the failover time has passed.
//!
//! No sign is certain: a firewall refuses connections just as a machine without the process does. So a suspicion only
//! starts the takeover of the broker's shards, which are served again only after its leases have expired. A false
//! suspicion thus costs no more than a pause.
//!
//! A sign is a refused connection, another process at the broker's address, or silence. Both sides watch for signs:
//! [`ControllerSuspicion`] is a follower's suspicion of the controller, and [`ControllerState::act_on_suspicions`] handles
//! the controller's suspicions of other brokers.

use std::collections::BTreeMap;
use std::fmt;

use super::controller::ControllerState;
use super::event::Effect;
use super::message::{ControllerRef, Incarnation};
use super::registry::BrokerRegistration;
use super::time::{ActiveTime, Moment};
use super::timing::ClusterTiming;

/// If signs about most brokers arrive meanwhile, the fault is probably the controller's own.
const WAIT_FOR_MORE_SIGNS_MS: u64 = 50;

/// Why a broker is suspected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SuspicionCause {
    Refused,
    Restarted,
    Silent,
}

impl fmt::Display for SuspicionCause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Refused => "it refuses connections",
            Self::Restarted => "another process has its address",
            Self::Silent => "no heartbeat within `cluster.suspect_after_ms`",
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct FailureSign {
    pub(super) cause: SuspicionCause,
    pub(super) seen_at: ActiveTime,
}

/// Processes that were suspected recently. They are not suspected again for a while, so that an unsteady link does not move
/// shards all the time; the failover time still applies. A restarted broker is a new process, and can be suspected at once.
#[derive(Debug, Default)]
pub(super) struct SuspicionPauses {
    until: BTreeMap<Incarnation, ActiveTime>,
}

impl SuspicionPauses {
    /// Starts the pause of `broker`, and forgets the pauses that have ended.
    fn start(&mut self, at: &Moment, broker: Incarnation, timing: &ClusterTiming) {
        self.until.retain(|_, until| at.active_time < *until);
        self.until.insert(broker, at.active_time + timing.suspicion_pause_ms);
    }

    fn contains(&self, at: &Moment, broker: Incarnation) -> bool {
        self.until.get(&broker).is_some_and(|until| at.active_time < *until)
    }
}

/// The signs that a follower has of a failure of its controller.
#[derive(Debug, Default)]
pub(super) struct ControllerSuspicion {
    /// The controller has refused connections since its last answer.
    pub(super) is_refused: bool,
    /// An answer that a slow bucket has made too old to renew leases counts too,
    /// because it shows that the controller runs.
    last_answer_at: Option<ActiveTime>,
    pauses: SuspicionPauses,
}

impl ControllerSuspicion {
    pub(super) fn answer_arrived(&mut self, at: &Moment) {
        self.is_refused = false;
        self.last_answer_at = Some(at.active_time);
    }

    pub(super) fn is_suspected(&self, at: &Moment, timing: &ClusterTiming) -> bool {
        let limit_ms = at.with_bucket_latency(timing.suspect_controller_after_ms());
        self.is_refused || self.last_answer_at.is_some_and(|answer_at| at.active_time.since(answer_at) >= limit_ms)
    }

    /// Whether the controller may be replaced before the failover time has passed.
    pub(super) fn allows_election(&self, at: &Moment, controller: &ControllerRef, timing: &ClusterTiming) -> bool {
        self.is_suspected(at, timing) && !self.pauses.contains(at, controller.incarnation)
    }

    /// Forgets the signs when there is a new controller. If the `previous` controller was suspected, its pause starts.
    pub(super) fn controller_changed(&mut self, at: &Moment, previous: Option<&ControllerRef>, timing: &ClusterTiming) {
        if let Some(previous) = previous
            && self.allows_election(at, previous, timing)
        {
            self.pauses.start(at, previous.incarnation, timing);
        }
        self.forget_signs();
    }

    pub(super) fn forget_signs(&mut self) {
        self.is_refused = false;
        self.last_answer_at = None;
    }
}

impl ControllerState {
    /// Marks suspected brokers as unreachable, so that their shards are opened by others.
    pub(super) fn act_on_suspicions(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        self.ignore_suspicions_if_widespread(at);
        if at.active_time < self.ignores_suspicions_until {
            return;
        }

        let mut suspects = Vec::new();
        for (incarnation, broker) in self.other_brokers() {
            if let Some(cause) = self.suspicion_of(at, broker) {
                suspects.push((incarnation, cause));
            }
        }

        for (incarnation, cause) in suspects {
            let Some(broker) = self.registry.get_mut(incarnation) else { continue };
            broker.suspect();
            let address = broker.heartbeat.broker.address.clone();
            self.suspicion_pauses.start(at, incarnation, &self.timing);
            effects.push(Effect::BrokerSuspected { address, cause });
        }
    }

    /// Ignores all suspicions for a while if most brokers seem to have failed. It is then more likely that the controller
    /// itself is overloaded or cut off.
    fn ignore_suspicions_if_widespread(&mut self, at: &Moment) {
        // Brokers that fall silent together reach the limit one after the other. To count all of them before the first is
        // suspected, half of the limit is enough here.
        let late_ms = self.timing.suspect_after_ms / 2;
        let doubtful_brokers = self
            .other_brokers()
            .filter(|(_, broker)| {
                broker.is_suspected() || broker.first_failure_sign.is_some() || broker.silent_ms(at) >= late_ms
            })
            .count();

        if doubtful_brokers * 2 > self.registry.iter().count() {
            // The brokers also return one after the other, so the last ones get some more time.
            self.ignores_suspicions_until = at.active_time + late_ms;
        }
    }

    fn other_brokers(&self) -> impl Iterator<Item = (Incarnation, &BrokerRegistration)> {
        self.registry.iter().filter(|(incarnation, _)| *incarnation != self.controller.incarnation)
    }

    /// The reason to start suspecting a broker now, if there is one.
    fn suspicion_of(&self, at: &Moment, broker: &BrokerRegistration) -> Option<SuspicionCause> {
        let is_paused = self.suspicion_pauses.contains(at, broker.heartbeat.broker.incarnation);
        if is_paused || !broker.is_reachable() {
            return None;
        }
        if let Some(sign) = broker.first_failure_sign
            && at.active_time.since(sign.seen_at) >= WAIT_FOR_MORE_SIGNS_MS
        {
            return Some(sign.cause);
        }

        // Silence does not count while the broker opens shards: that can starve a broker with little CPU, and another
        // one would have to start again.
        let is_opening = !broker.heartbeat.opening.is_empty();
        let is_silent = broker.silent_ms(at) >= at.with_bucket_latency(self.timing.suspect_after_ms);
        if is_silent && !is_opening { Some(SuspicionCause::Silent) } else { None }
    }
}
