//! The brokers that have left the [`View`].

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::Membership;
use crate::journal::copies_share_machines;
use crate::{Address, BrokerId, BrokerView, ShardId, View};

/// An alert names at most this many.
const REMEMBERED_LOST_BROKERS: usize = 32;
/// For how long a client may still know a departed broker: twice the default interval at which clients refresh their metadata.
const CLIENT_MEMORY: Duration = Duration::from_secs(600);

pub(super) struct Departures {
    /// At first it is the start of this broker, which cannot rule out a departure just before.
    last_departure_at: Instant,
    /// The brokers that Metadata [may still list](Self::listed).
    recent: BTreeMap<BrokerId, DepartedBroker>,
    /// The last brokers that left without draining and have not returned, oldest first.
    lost: Vec<LostBroker>,
}

#[derive(Clone)]
pub(super) struct DepartedBroker {
    pub(super) broker: BrokerView,
    /// The broker's former shards that have no new owner yet.
    unowned_shards: Vec<ShardId>,
    at: Instant,
}

/// A broker that has departed without draining first.
#[derive(Clone)]
struct LostBroker {
    id: BrokerId,
    address: Address,
    at: Instant,
}

impl Departures {
    pub(super) fn new() -> Self {
        Self { last_departure_at: Instant::now(), recent: BTreeMap::new(), lost: Vec::new() }
    }

    /// The departures after the view has changed from `before` to `view`.
    pub(super) fn updated(&self, before: &View, view: &View) -> Self {
        let has_departure = before.brokers.keys().any(|id| !view.brokers.contains_key(id));
        Self {
            last_departure_at: if has_departure { Instant::now() } else { self.last_departure_at },
            recent: self.updated_recent(before, view),
            lost: self.updated_lost(before, view),
        }
    }

    /// Adds the brokers that have just departed, and drops those that are replaced or long gone.
    fn updated_recent(&self, before: &View, view: &View) -> BTreeMap<BrokerId, DepartedBroker> {
        let mut recent = self.recent.clone();
        let at = Instant::now();
        for (id, broker) in before.brokers.iter().filter(|(id, _)| !view.brokers.contains_key(id)) {
            let shards = before.shards.iter().filter(|(_, shard)| shard.owner == *id).map(|(shard, _)| *shard);
            recent.insert(*id, DepartedBroker { broker: broker.clone(), unowned_shards: shards.collect(), at });
        }

        for departed in recent.values_mut() {
            departed.unowned_shards.retain(|shard| !view.shards.contains_key(shard));
        }

        recent.retain(|id, departed| {
            let is_replaced = view.brokers.contains_key(id) || has_broker_at(view, &departed.broker.address);
            !is_replaced && (departed.at.elapsed() < CLIENT_MEMORY || !departed.unowned_shards.is_empty())
        });
        recent
    }

    /// The departed brokers that stay in Metadata, for the sake of librdkafka:
    ///
    /// - Those whose shards have no new owner yet. It stops looking for the successor of a coordinator that is not listed.
    /// - All recent ones while the whole cluster stops. If it drops a broker just when its last connection closes, it misses
    ///   that all brokers are down, and does not return to its bootstrap servers.
    pub(super) fn listed(&self, view: &View) -> impl Iterator<Item = (&BrokerId, &DepartedBroker)> {
        let is_cluster_stopping = view.brokers.values().all(|broker| broker.draining);
        self.recent.iter().filter(move |(_, departed)| is_cluster_stopping || !departed.unowned_shards.is_empty())
    }

    /// Adds the brokers that have just disappeared without draining, and drops those whose address is in use again.
    fn updated_lost(&self, before: &View, view: &View) -> Vec<LostBroker> {
        let mut lost = self.lost.clone();
        lost.retain(|lost| !has_broker_at(view, &lost.address));

        let at = Instant::now();
        for (id, broker) in &before.brokers {
            if is_lost(broker, view) {
                lost.push(LostBroker { id: *id, address: broker.address.clone(), at });
            }
        }

        let surplus = lost.len().saturating_sub(REMEMBERED_LOST_BROKERS);
        lost.drain(..surplus);
        lost
    }
}

impl Membership {
    /// Whether a broker may have left the cluster within this time.
    pub fn had_departure_within(&self, time: Duration) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.departures.load().last_departure_at.elapsed() < time)
    }

    /// The brokers that disappeared within this time without handing over their shards, and have not returned.
    pub fn lost_within(&self, time: Duration) -> Vec<(BrokerId, Address)> {
        let Some(cluster) = &self.cluster else { return Vec::new() };
        let departures = cluster.departures.load();
        let recent = departures.lost.iter().filter(|lost| lost.at.elapsed() < time);
        recent.map(|lost| (lost.id, lost.address.clone())).collect()
    }
}

/// Whether a broker of the previous view has disappeared from `view` without draining.
pub(super) fn is_lost(broker: &BrokerView, view: &View) -> bool {
    !broker.draining && !has_broker_at(view, &broker.address)
}

/// Logs which brokers have joined and left. Warns when copies of a journal begin to share a machine.
pub(super) fn log_changes(before: &View, view: &View) {
    for (id, broker) in view.brokers.iter().filter(|(_, broker)| !has_broker_at(before, &broker.address)) {
        tracing::info!(id, address = &*broker.address, "broker joined");
    }

    let is_at_risk = |view: &View| view.has_journals && copies_share_machines(view);
    if is_at_risk(view) && !is_at_risk(before) {
        tracing::warn!(
            "journal copies share a machine: run brokers on at least three; on a single one, the bucket acknowledges"
        );
    }

    for (id, broker) in before.brokers.iter().filter(|(_, broker)| !has_broker_at(view, &broker.address)) {
        if broker.draining {
            tracing::info!(id, address = &*broker.address, "broker left")
        } else {
            tracing::warn!(id, address = &*broker.address, "broker lost before it handed over its shards");
        }
    }
}

fn has_broker_at(view: &View, address: &Address) -> bool {
    view.brokers.values().any(|broker| broker.address == *address)
}
