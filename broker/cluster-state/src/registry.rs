//! Brokers that are registered with the controller, and their ids.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lockgate_common::limits::PEER_BROKERS;

use super::message::{BrokerId, Claim, Heartbeat, Identity, Incarnation, Standing};
use super::time::{ActiveTime, Moment};
use super::timing::ClusterTiming;
use super::versions::ActiveVersions;

#[derive(Debug)]
pub(super) struct BrokerRegistration {
    pub(super) heartbeat: Heartbeat,
    pub(super) standing: Standing,
    /// Arrival of the newest heartbeat.
    pub(super) received: Moment,
    joined: ActiveTime,
    first_sequence: u64,
    /// When a heartbeat last showed that the controller's answers arrive.
    last_reachable: ActiveTime,
    /// No answer has arrived for the failover time.
    is_unreachable: bool,
    /// Until then the broker may have a lease on the catalog.
    pub(super) leased_until: ActiveTime,
    /// When the broker last failed to open a shard.
    failed: Option<ActiveTime>,
    /// The broker gets no shards, because its wall clock differs too much from the cluster's time.
    pub(super) skewed: bool,
}

impl BrokerRegistration {
    pub(super) fn id(&self) -> Option<BrokerId> {
        match self.standing {
            Standing::Registered(id) => Some(id),
            Standing::Waiting | Standing::Refused(_) => None,
        }
    }

    pub(super) fn claims(&self) -> &[Claim] {
        &self.heartbeat.shards
    }

    /// Whether answers reach the broker. Without them it cannot get shards.
    pub(super) fn is_reachable(&self) -> bool {
        self.heartbeat.heard >= self.first_sequence && !self.is_unreachable
    }

    pub(super) fn accepts_shards(&self) -> bool {
        let heartbeat = &self.heartbeat;
        let willing = heartbeat.clock_trusted && !heartbeat.draining && !heartbeat.leaving;
        self.id().is_some() && willing && !self.skewed && self.is_reachable()
    }

    pub(super) fn is_settled(&self, at: &Moment, timing: &ClusterTiming) -> bool {
        at.active_time.since(self.joined) >= timing.join_delay_ms && !self.failed_recently(at, timing)
    }

    /// Whether the broker has recently failed to open a shard, so that others are preferred.
    pub(super) fn failed_recently(&self, at: &Moment, timing: &ClusterTiming) -> bool {
        self.failed.is_some_and(|failed| at.active_time.since(failed) < timing.move_pause_ms)
    }
}

#[derive(Debug, Default)]
pub(super) struct BrokerRegistry {
    by_incarnation: BTreeMap<Incarnation, BrokerRegistration>,
}

/// Effect of a heartbeat on the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeartbeatOutcome {
    /// A newer heartbeat has arrived before, or there are too many brokers.
    Outdated,
    Known,
    Registered,
    Left,
}

impl BrokerRegistry {
    pub(super) fn get(&self, incarnation: Incarnation) -> Option<&BrokerRegistration> {
        self.by_incarnation.get(&incarnation)
    }

    pub(super) fn get_mut(&mut self, incarnation: Incarnation) -> Option<&mut BrokerRegistration> {
        self.by_incarnation.get_mut(&incarnation)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Incarnation, &BrokerRegistration)> {
        self.by_incarnation.iter().map(|(incarnation, registration)| (*incarnation, registration))
    }

    /// Brokers with an id.
    pub(super) fn registered(&self) -> impl Iterator<Item = (BrokerId, &BrokerRegistration)> {
        self.by_incarnation.values().filter_map(|registration| Some((registration.id()?, registration)))
    }

    /// `may_assign_ids`: whether all ids in use are known, so that new ones can be assigned.
    pub(super) fn heartbeat(
        &mut self,
        at: &Moment,
        heartbeat: Heartbeat,
        skewed: bool,
        may_assign_ids: bool,
        active: ActiveVersions,
    ) -> HeartbeatOutcome {
        let incarnation = heartbeat.broker.incarnation;
        let known = self.by_incarnation.get(&incarnation);
        if known.is_some_and(|known| known.heartbeat.sequence >= heartbeat.sequence) {
            return HeartbeatOutcome::Outdated;
        }
        if heartbeat.leaving {
            self.by_incarnation.remove(&incarnation);
            return HeartbeatOutcome::Left;
        }
        let new = known.is_none();
        if new && self.by_incarnation.len() >= PEER_BROKERS {
            return HeartbeatOutcome::Outdated;
        }
        self.supersede(&heartbeat.broker);
        let last_heard = self.get(incarnation).map_or(0, |registration| registration.heartbeat.heard);
        let hears = heartbeat.heard > last_heard || heartbeat.heard + 1 >= heartbeat.sequence;
        let standing = match self.get(incarnation) {
            Some(registration) if registration.is_unreachable && !hears => Standing::Waiting,
            _ => self.standing(&heartbeat, may_assign_ids, active),
        };
        let registration = self.by_incarnation.entry(incarnation).or_insert_with(|| BrokerRegistration {
            standing: Standing::Waiting,
            received: *at,
            joined: at.active_time,
            first_sequence: heartbeat.sequence,
            last_reachable: at.active_time,
            is_unreachable: false,
            leased_until: at.active_time,
            failed: None,
            skewed,
            heartbeat: heartbeat.clone(),
        });
        if heartbeat.failed_orders != registration.heartbeat.failed_orders {
            registration.failed = Some(at.active_time);
        }
        if hears {
            (registration.last_reachable, registration.is_unreachable) = (at.active_time, false);
        }
        (registration.heartbeat, registration.standing, registration.received, registration.skewed) =
            (heartbeat, standing, *at, skewed);
        if new { HeartbeatOutcome::Registered } else { HeartbeatOutcome::Known }
    }

    /// Frees the id of an earlier process at the same address. Its registration stays until its leases have expired,
    /// because the new heartbeat may be a delayed one of an even earlier process.
    fn supersede(&mut self, broker: &Identity) {
        for (incarnation, registration) in &mut self.by_incarnation {
            if *incarnation != broker.incarnation && registration.heartbeat.broker.address == broker.address {
                registration.standing = Standing::Waiting;
            }
        }
    }

    fn standing(&self, heartbeat: &Heartbeat, may_assign_ids: bool, active: ActiveVersions) -> Standing {
        let broker = &heartbeat.broker;
        if let Some(reason) = active.refusal(&broker.versions) {
            return Standing::Refused(Arc::from(reason));
        }
        if let Some(id) = self.get(broker.incarnation).and_then(BrokerRegistration::id) {
            return Standing::Registered(id);
        }
        let taken: BTreeMap<BrokerId, &BrokerRegistration> = self.registered().collect();
        if let Some(id) = heartbeat.id.filter(|id| *id >= 0 && !taken.contains_key(id)) {
            return Standing::Registered(id);
        }
        match broker.configured_id {
            _ if !may_assign_ids => Standing::Waiting,
            Some(id) => match taken.get(&id) {
                None if id >= 0 => Standing::Registered(id),
                None => Standing::Refused(Arc::from(format!("broker id {id} is negative; configure one from 0 on"))),
                Some(holder) => Standing::Refused(Arc::from(format!(
                    "broker id {id} is in use by the broker at {}; configure another id, or none",
                    holder.heartbeat.broker.address
                ))),
            },
            None => {
                let taken: BTreeSet<BrokerId> = taken.keys().copied().collect();
                (0..=BrokerId::MAX).find(|id| !taken.contains(id)).map_or(Standing::Waiting, Standing::Registered)
            }
        }
    }

    /// Removes brokers that were silent for the failover time. Brokers that answers do not reach lose their id, but
    /// stay registered: they may have leases from the last answers.
    pub(super) fn expire(&mut self, at: &Moment, timing: &ClusterTiming) {
        self.by_incarnation
            .retain(|_, registration| at.active_time.since(registration.received.active_time) < timing.failover_ms);
        for registration in self.by_incarnation.values_mut() {
            if at.active_time.since(registration.last_reachable) >= timing.failover_ms {
                (registration.is_unreachable, registration.standing) = (true, Standing::Waiting);
            }
        }
    }
}
