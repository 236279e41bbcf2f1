//! Builds the [`View`] that the controller sends to all brokers.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ControllerState;
use crate::assignment::{Assignment, AssignmentPhase};
use crate::event::Effect;
use crate::message::{BrokerId, BrokerView, ShardId, ShardView, View};
use crate::registry::BrokerRegistration;
use crate::time::Moment;

impl ControllerState {
    /// Builds the view again, and tells all brokers if it has changed.
    pub(super) fn renew_view(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        let Self { format, has_journals, .. } = *self;
        debug_assert!(format >= self.view.format, "a controller never lowers the format");

        let brokers = self.brokers_for_view(at);
        let shards = self.shards_for_view(&brokers);
        let controller_id = self.registry.get(self.controller.incarnation).and_then(BrokerRegistration::id);

        // Until its first renewal, the view is that of an earlier controller.
        let is_own_view = self.view.controller == self.controller.epoch;
        let is_unchanged = is_own_view
            && self.view.brokers == brokers
            && self.view.shards == shards
            && self.view.format == format
            && self.view.has_journals == has_journals
            && self.view.controller_id == controller_id;
        if is_unchanged {
            return;
        }

        let version = if is_own_view { self.view.version + 1 } else { 1 };
        let controller = self.controller.epoch;
        self.view = Arc::new(View { controller, version, controller_id, brokers, shards, format, has_journals });
        effects.push(Effect::ViewChanged);
        self.answers_due.extend(self.registry.iter().map(|(incarnation, _)| incarnation));
    }

    fn brokers_for_view(&self, at: &Moment) -> BTreeMap<BrokerId, BrokerView> {
        let mut brokers: BTreeMap<_, _> =
            self.registry.registered().map(|(id, registration)| (id, broker_view(registration))).collect();
        if at.active_time < self.all_registered_at {
            self.add_unregistered(&mut brokers);
        }
        brokers
    }

    fn shards_for_view(&self, brokers: &BTreeMap<BrokerId, BrokerView>) -> BTreeMap<ShardId, ShardView> {
        let mut shards = BTreeMap::new();
        for (&shard, assignment) in &self.assignments {
            if let Some(view) = self.shard_view(shard, assignment) {
                shards.insert(shard, view);
            }
        }
        self.add_unchecked(brokers, &mut shards);
        shards
    }

    /// Keeps brokers from the previous view that have not registered yet: most of them still run, and clients should
    /// keep using them.
    fn add_unregistered(&self, brokers: &mut BTreeMap<BrokerId, BrokerView>) {
        for (id, broker) in &self.previous_view.brokers {
            let is_predecessor = Some(broker.incarnation) == self.predecessor;
            let has_registered =
                self.registry.iter().any(|(_, registration)| registration.heartbeat.broker.address == broker.address);
            if !is_predecessor && !has_registered {
                brokers.entry(*id).or_insert_with(|| broker.clone());
            }
        }
    }

    /// Keeps owners from the previous view until their claims are checked, which takes long on a slow bucket.
    fn add_unchecked(&self, brokers: &BTreeMap<BrokerId, BrokerView>, shards: &mut BTreeMap<ShardId, ShardView>) {
        for (shard, previous_entry) in &self.previous_view.shards {
            let is_unchecked =
                self.assignments.get(shard).is_some_and(|assignment| assignment.phase == AssignmentPhase::Unknown);
            let is_owner_listed =
                brokers.get(&previous_entry.owner).is_some_and(|owner| owner.incarnation == previous_entry.incarnation);
            if is_unchecked && is_owner_listed {
                shards.entry(*shard).or_insert(*previous_entry);
            }
        }
    }

    /// The shard's entry in the view. It has one once the owner reports that it serves the shard.
    fn shard_view(&self, shard: ShardId, assignment: &Assignment) -> Option<ShardView> {
        // A releasing owner counts too, because it serves the shard until it has stopped.
        let (AssignmentPhase::Held { by, epoch } | AssignmentPhase::Releasing { by, epoch, .. }) = assignment.phase
        else {
            return None;
        };

        let registration = self.registry.get(by)?;
        let owner = registration.id()?;
        let serves =
            registration.claims().iter().any(|claim| claim.shard == shard && claim.epoch == epoch && claim.active);
        serves.then_some(ShardView { owner, incarnation: by, epoch })
    }
}

fn broker_view(registration: &BrokerRegistration) -> BrokerView {
    let broker = &registration.heartbeat.broker;
    BrokerView {
        incarnation: broker.incarnation,
        address: broker.address.clone(),
        listeners: broker.listeners.clone(),
        zone: broker.zone.clone(),
        machine: broker.machine.clone(),
        metrics: broker.metrics.clone(),
        draining: registration.heartbeat.draining,
    }
}
