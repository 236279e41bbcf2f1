//! The brokers and shard owners that this broker knows. Request handlers use it for single brokers and for clusters
//! alike.

mod departures;
mod leases;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod zones;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use arc_swap::ArcSwap;
use kafka_protocol::protocol::StrBytes;

use self::departures::{Departures, is_lost, log_changes};
pub use self::leases::{Confirmation, ConfirmedLeases, LateLeases, LeaseCheck};
use crate::balance::MIN_UNEVEN_DIFFERENCE;
use crate::{Address, BrokerId, BrokerView, ShardId, View};

/// This broker's id until the controller has assigned one.
const NO_ID: BrokerId = -1;

/// A broker's address on one listener, as in Kafka's `Node`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub id: BrokerId,
    pub host: StrBytes,
    pub port: i32,
    /// The broker's availability zone.
    pub rack: Option<StrBytes>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    pub id: BrokerId,
    pub epoch: i32,
}

pub struct Membership {
    id: AtomicI32,
    /// The state of the cluster; `None` for a single broker, which leads all partitions.
    cluster: Option<ClusterView>,
}

struct ClusterView {
    view: ArcSwap<View>,
    departures: ArcSwap<Departures>,
    /// The availability zone of each shard's last known owner.
    zones: ArcSwap<zones::ShardZones>,
    may_read: LeaseCheck,
    late: Option<Arc<dyn LateLeases>>,
}

impl Membership {
    pub fn single_broker(id: BrokerId) -> Arc<Self> {
        Arc::new(Self { id: AtomicI32::new(id), cluster: None })
    }

    pub fn in_cluster(may_read: LeaseCheck) -> Arc<Self> {
        Self::with_late_leases(may_read, None)
    }

    /// Like [`Self::in_cluster`], but requests can wait for late leases if `late` gives their source.
    pub fn with_late_leases(may_read: LeaseCheck, late: Option<Arc<dyn LateLeases>>) -> Arc<Self> {
        let departures = ArcSwap::from_pointee(Departures::new());
        let cluster = ClusterView { view: ArcSwap::default(), departures, zones: ArcSwap::default(), may_read, late };
        Arc::new(Self { id: AtomicI32::new(NO_ID), cluster: Some(cluster) })
    }

    /// Takes a new view of the cluster, and returns the number of brokers that disappeared before they had handed
    /// over their shards. Has no effect on a single broker.
    pub fn update(&self, id: Option<BrokerId>, view: Arc<View>) -> u64 {
        let Some(cluster) = &self.cluster else { return 0 };
        let before = cluster.view.load_full();
        let departures = cluster.departures.load().updated(&before, &view);
        cluster.departures.store(Arc::new(departures));
        cluster.update_zones(&view);
        cluster.view.store(view.clone());
        self.id.store(id.unwrap_or(NO_ID), Ordering::Release);

        log_changes(&before, &view);
        before.brokers.values().filter(|broker| is_lost(broker, &view)).count() as u64
    }

    /// This broker's id; -1 until it is registered.
    pub fn id(&self) -> BrokerId {
        self.id.load(Ordering::Acquire)
    }

    pub fn is_single_broker(&self) -> bool {
        self.cluster.is_none()
    }

    /// Whether all data shards have owners, and no broker has so many that one would move to this broker.
    pub fn has_share_of_shards(&self, data_shards: u32) -> bool {
        let Some(view) = self.view() else { return true };
        if (1..=data_shards).any(|shard| !view.shards.contains_key(&shard)) {
            return false;
        }

        // The controller owns shard 0.
        let owners = view.shards.values().map(|shard| shard.owner).chain(view.controller_id);
        let mut loads = BTreeMap::<BrokerId, usize>::new();
        for owner in owners {
            *loads.entry(owner).or_default() += 1;
        }
        let own_load = loads.get(&self.id()).copied().unwrap_or(0);
        loads.values().all(|load| *load < own_load + MIN_UNEVEN_DIFFERENCE)
    }

    /// Whether this broker hands its shards over, or has done so.
    pub fn is_draining(&self) -> bool {
        let Some(view) = self.view() else { return false };
        view.brokers.get(&self.id()).is_some_and(|broker| broker.draining)
    }

    /// The newest view of the cluster; `None` for a single broker.
    pub fn view(&self) -> Option<Arc<View>> {
        self.cluster.as_ref().map(|cluster| cluster.view.load_full())
    }

    /// The controller's id, as shown to clients. If there is no controller, or clients of `listener` cannot reach it, this
    /// broker names itself. That works because every broker answers administrative requests.
    pub fn controller(&self, listener: &str) -> BrokerId {
        if let Some(view) = self.view()
            && let Some(id) = view.controller_id
            && node_of(&view, id, listener).is_some()
        {
            return id;
        }
        self.id()
    }

    /// All brokers in the order of their ids, with their addresses on `listener`, including lost ones whose shards have
    /// no new owner yet. `own_address` is the host and port that this broker advertises there.
    pub fn nodes(&self, listener: &str, own_address: &(StrBytes, i32)) -> Vec<Node> {
        let Some(cluster) = &self.cluster else { return vec![own_node(self.id(), own_address)] };

        let view = cluster.view.load();
        let departures = cluster.departures.load();
        let departed_brokers = departures.listed(&view).map(|(id, departed)| (id, &departed.broker));
        // The map sorts by id. If an id is in both lists, the view's entry replaces the departed one.
        let brokers: BTreeMap<_, _> = departed_brokers.chain(&view.brokers).collect();
        let mut nodes: Vec<_> = brokers.into_iter().filter_map(|(id, broker)| node_at(*id, broker, listener)).collect();

        // The view may not show this broker yet, and clients need at least one broker.
        if nodes.is_empty() && is_assigned(self.id()) {
            nodes.push(own_node(self.id(), own_address));
        }
        nodes
    }

    /// One broker with its address on `listener`.
    pub fn node(&self, id: BrokerId, listener: &str, own_address: &(StrBytes, i32)) -> Option<Node> {
        if let Some(view) = self.view()
            && view.brokers.contains_key(&id)
        {
            return node_of(&view, id, listener);
        }

        // A single broker has no view, and a cluster's view may not show this broker yet.
        if id == self.id() && is_assigned(id) { Some(own_node(id, own_address)) } else { None }
    }

    /// The ids of all brokers, in order.
    pub fn ids(&self) -> Vec<BrokerId> {
        match self.view() {
            Some(view) if !view.brokers.is_empty() => view.brokers.keys().copied().collect(),
            _ => vec![self.id()],
        }
    }

    /// The owner of a shard; `None` if there is none, and always on a single broker.
    pub fn leader(&self, shard: ShardId) -> Option<Leader> {
        let view = self.view()?;
        let owner = view.shards.get(&shard)?;
        Some(Leader { id: owner.owner, epoch: i32::try_from(owner.epoch).ok()? })
    }

    /// The leader of a partition. In a cluster, `shard` is the partition's shard. `open_epoch` is the epoch in which this
    /// broker has the partition open.
    pub fn leader_of(&self, shard: Option<ShardId>, open_epoch: Option<i32>) -> Option<Leader> {
        let this_broker = open_epoch.map(|epoch| Leader { id: self.id(), epoch });
        let leader_in_view = shard.and_then(|shard| self.leader(shard));
        // If the view names this broker, only `open_epoch` counts: it leads the partition only once it has opened it.
        let other_broker = leader_in_view.filter(|leader| leader.id != self.id());

        match (this_broker, other_broker) {
            // The view may be outdated, so the higher epoch decides.
            (Some(this), Some(other)) => Some(if this.epoch > other.epoch { this } else { other }),
            (Some(leader), None) | (None, Some(leader)) => Some(leader),
            (None, None) => None,
        }
    }

    /// Address of a broker's internal listener.
    pub fn address(&self, id: BrokerId) -> Option<Address> {
        Some(self.view()?.brokers.get(&id)?.address.clone())
    }

    /// The broker that clients see as the replica of a partition without a leader. It depends only on the partition's index
    /// and the set of brokers, so all brokers name the same one.
    pub fn replica_without_leader(&self, partition_index: i32) -> Option<BrokerId> {
        let ids = self.ids();
        let position = usize::try_from(partition_index).ok()? % ids.len().max(1);
        ids.get(position).copied().filter(|id| is_assigned(*id))
    }
}

fn is_assigned(id: BrokerId) -> bool {
    id >= 0
}

/// Describes this broker without the help of a view.
fn own_node(id: BrokerId, own_address: &(StrBytes, i32)) -> Node {
    let (host, port) = own_address;
    Node { id, host: host_of(id, host), port: *port, rack: None }
}

fn node_of(view: &View, id: BrokerId, listener: &str) -> Option<Node> {
    node_at(id, view.brokers.get(&id)?, listener)
}

/// The broker's address on `listener`; `None` if it has no such listener.
fn node_at(id: BrokerId, broker: &BrokerView, listener: &str) -> Option<Node> {
    let address = broker.listeners.iter().find(|address| &*address.name == listener)?;
    let rack = if broker.zone.is_empty() { None } else { Some(StrBytes::from_string(broker.zone.to_string())) };
    Some(Node { id, host: host_of(id, &address.host), port: i32::from(address.port), rack })
}

/// The host that clients get for a broker. An advertised `*.DOMAIN` becomes `b<id>.DOMAIN`. Brokers that share one address
/// advertise that pattern, because they do not know their id when they register.
fn host_of(id: BrokerId, advertised: &str) -> StrBytes {
    match advertised.strip_prefix("*.") {
        Some(domain) => format!("b{id}.{domain}").into(),
        None => advertised.to_owned().into(),
    }
}
