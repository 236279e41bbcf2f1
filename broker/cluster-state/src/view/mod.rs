//! The brokers and shard owners that this broker knows. Request handlers use it for single brokers and for clusters
//! alike.
//!
//! A broker that has left the [`View`] has *departed*. It is also *lost* if it did not drain first.
//!
//! On a slow bucket, leases arrive [late](crate::LateLease). A request then waits for the next lease, which *confirms*
//! that this broker still owned the shard when the request arrived. The methods of [`Membership`] answer these
//! questions:
//!
//! | Method         | Question                                                             | For the catalog       |
//! |----------------|----------------------------------------------------------------------|-----------------------|
//! | `may_read`     | Is a lease valid at this moment?                                     | `has_current_catalog` |
//! | `is_serving`   | Is a lease valid, or is it worth waiting for a late one?             |                       |
//! | `confirm`      | Which shards get a late lease for this request? This one waits.      | `confirm_catalog`     |
//! | `is_confirmed` | Did that wait succeed, and does this broker still have the shard?    |                       |

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use kafka_protocol::protocol::StrBytes;

use crate::balance::MIN_UNEVEN_DIFFERENCE;
use crate::journal::copies_share_machines;
use crate::{Address, BrokerId, BrokerView, CATALOG_SHARD, Epoch, ShardId, View};

/// The number of lost brokers that are remembered. An alert names at most this many.
const REMEMBERED_LOST_BROKERS: usize = 32;
/// For how long a client may still know a departed broker: twice the default interval at which clients refresh their metadata.
const CLIENT_MEMORY: Duration = Duration::from_secs(600);
/// This broker's id until the controller has assigned one.
const NO_ID: BrokerId = -1;

/// The shards for which a request has waited for a [late lease](crate::LateLease), and got one. That lease shows that no
/// other broker had served the shard when the request arrived.
///
/// A request waits once, before it reads anything. Its lease checks for these shards then pass for as long as this broker
/// has them in the same epoch. A check that has to hold after a write needs a new wait.
#[derive(Clone, Debug)]
pub struct ConfirmedLeases {
    /// The confirmed shards with their epochs; `None` if the request has not waited.
    shards: Option<Vec<(ShardId, Epoch)>>,
}

impl ConfirmedLeases {
    /// The value of a caller that has not waited: only leases that are valid now count.
    pub const NONE: Self = Self { shards: None };

    pub fn has_waited(&self) -> bool {
        self.shards.is_some()
    }

    fn shards(&self) -> &[(ShardId, Epoch)] {
        self.shards.as_deref().unwrap_or_default()
    }
}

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

/// Whether reads of a shard may be answered now, under this broker's lease. For shard 0: whether the local catalog is
/// complete enough to rely on.
pub type LeaseCheck = Arc<dyn Fn(ShardId) -> bool + Send + Sync>;

/// The [late leases](crate::LateLease) of this broker. Shard 0 stands for the catalog.
pub trait LateLeases: Send + Sync {
    /// The shards whose leases arrive late, with their epochs; usually none.
    fn late_shards(&self) -> Vec<(ShardId, Epoch)>;
    /// Waits for a limited time, and returns those of `shards` that have got a lease which lasted at least until this call.
    fn confirm(&self, shards: Vec<(ShardId, Epoch)>) -> Confirmation<'_>;
}

pub type Confirmation<'a> = Pin<Box<dyn Future<Output = Vec<(ShardId, Epoch)>> + Send + 'a>>;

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

struct Departures {
    /// The time of the last departure. At first it is the start of this broker, which cannot rule out a departure just before.
    last: Instant,
    /// The brokers that Metadata [may still list](Self::listed).
    recent: BTreeMap<BrokerId, DepartedBroker>,
    /// The last brokers that left without draining and have not returned, oldest first.
    lost: Vec<LostBroker>,
}

#[derive(Clone)]
struct DepartedBroker {
    broker: BrokerView,
    /// The broker's former shards that have no new owner yet.
    unowned_shards: Vec<ShardId>,
    at: Instant,
}

#[derive(Clone)]
struct LostBroker {
    id: BrokerId,
    address: Address,
    at: Instant,
}

impl Departures {
    /// The departures after the view has changed from `before` to `view`.
    fn updated(&self, before: &View, view: &View) -> Self {
        let has_departure = before.brokers.keys().any(|id| !view.brokers.contains_key(id));
        Self {
            last: if has_departure { Instant::now() } else { self.last },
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
    fn listed(&self, view: &View) -> impl Iterator<Item = (&BrokerId, &DepartedBroker)> {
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
    pub fn single_broker(id: BrokerId) -> Arc<Self> {
        Arc::new(Self { id: AtomicI32::new(id), cluster: None })
    }

    pub fn in_cluster(may_read: LeaseCheck) -> Arc<Self> {
        Self::with_late_leases(may_read, None)
    }

    /// Like [`Self::in_cluster`], but requests can wait for late leases if `late` gives their source.
    pub fn with_late_leases(may_read: LeaseCheck, late: Option<Arc<dyn LateLeases>>) -> Arc<Self> {
        let departures =
            ArcSwap::from_pointee(Departures { last: Instant::now(), recent: BTreeMap::new(), lost: Vec::new() });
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

    /// Whether a broker may have left the cluster within this time.
    pub fn had_departure_within(&self, time: Duration) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.departures.load().last.elapsed() < time)
    }

    /// The brokers that disappeared within this time without handing over their shards, and have not returned.
    pub fn lost_within(&self, time: Duration) -> Vec<(BrokerId, Address)> {
        let Some(cluster) = &self.cluster else { return Vec::new() };
        let departures = cluster.departures.load();
        let recent = departures.lost.iter().filter(|lost| lost.at.elapsed() < time);
        recent.map(|lost| (lost.id, lost.address.clone())).collect()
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

    /// Returns [`Self::is_serving`] as a function; `None` for a single broker, which needs no leases.
    pub fn lease_check(self: &Arc<Self>) -> Option<LeaseCheck> {
        if self.is_single_broker() {
            return None;
        }
        let membership = self.clone();
        let check: LeaseCheck = Arc::new(move |shard| membership.is_serving(shard));
        Some(check)
    }

    /// Whether reads of a shard are answered, at once or after a wait for a late lease. A read itself still has to pass
    /// [`Self::may_read`] or [`Self::is_confirmed`].
    pub fn is_serving(&self, shard: ShardId) -> bool {
        self.may_read(shard) || self.late_shards().iter().any(|(late_shard, _)| *late_shard == shard)
    }

    pub fn late_shards(&self) -> Vec<(ShardId, Epoch)> {
        self.late().map(LateLeases::late_shards).unwrap_or_default()
    }

    /// Waits for the leases of the wanted shards if they arrive late, see [`LateLeases::confirm`].
    pub async fn confirm(&self, is_wanted: impl Fn(ShardId) -> bool) -> ConfirmedLeases {
        let mut shards = self.late_shards();
        shards.retain(|(shard, _)| is_wanted(*shard));
        let confirmed_shards = match self.late() {
            Some(late_leases) if !shards.is_empty() => late_leases.confirm(shards).await,
            _ => Vec::new(),
        };
        ConfirmedLeases { shards: Some(confirmed_shards) }
    }

    /// Whether the shard's lease was confirmed, and this broker still has the shard in the same epoch.
    pub fn is_confirmed(&self, shard: ShardId, leases: &ConfirmedLeases) -> bool {
        // A shard leaves `late_shards` when this broker loses it, and has another epoch if it is opened again.
        let is_still_owned = |epoch: Epoch| self.late_shards().contains(&(shard, epoch));
        leases.shards().iter().any(|&(confirmed_shard, epoch)| confirmed_shard == shard && is_still_owned(epoch))
    }

    /// Whether the local catalog had all acknowledged changes at the time of the call. Waits if leases arrive late.
    pub async fn confirm_catalog(&self) -> bool {
        if self.has_current_catalog() {
            return true;
        }
        let confirmed = self.confirm(|shard| shard == CATALOG_SHARD).await;
        !confirmed.shards().is_empty()
    }

    fn late(&self) -> Option<&dyn LateLeases> {
        self.cluster.as_ref()?.late.as_deref()
    }

    /// Whether the response to a read may be sent: no other broker can have written to the shard. Check it after
    /// reading, since the process may have been paused at any point.
    pub fn may_read(&self, shard: ShardId) -> bool {
        self.cluster.as_ref().is_none_or(|cluster| (cluster.may_read)(shard))
    }

    /// Whether the local catalog contains all acknowledged changes.
    pub fn has_current_catalog(&self) -> bool {
        self.may_read(CATALOG_SHARD)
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

/// Whether a broker of the previous view has disappeared from `view` without draining.
fn is_lost(broker: &BrokerView, view: &View) -> bool {
    !broker.draining && !has_broker_at(view, &broker.address)
}

/// Logs which brokers have joined and left. Warns when copies of a journal begin to share a machine.
fn log_changes(before: &View, view: &View) {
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

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod zones;
