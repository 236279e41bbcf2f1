//! Messages between brokers. `broker/cluster/proto/cluster.proto` uses the same names.
//!
//! Messages may be lost, delayed, duplicated or reordered. So each one describes a state, and none a change.
//!
//! Each broker sends [`Heartbeat`]s to the controller, with a [`Claim`] for each shard that it has open. The [`Answer`]
//! has leases, [`Order`]s and the [`View`]. The other messages serve the election of a controller.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use uuid::Uuid;

use super::time::ClockReading;

/// A broker's number, which the controller assigns.
pub type BrokerId = i32;
/// Number of a shard. Shard 0 holds the catalog, and its owner is the controller. All others are *data shards*.
pub type ShardId = u32;
/// Writer epoch of a shard. Every opening raises it in the shard's manifest, which fences earlier owners. For shard 0
/// it is the controller's epoch.
pub type Epoch = u64;
/// `host:port` of a broker's internal listener.
pub type Address = Arc<str>;

pub const CATALOG_SHARD: ShardId = 0;

/// Identifies one run of a broker's process. A restarted broker has another one, and none is ever reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub Uuid);

impl fmt::Debug for Incarnation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The first 32 of the 128 bits are enough to distinguish processes in a trace.
        write!(formatter, "{:08x}", self.0.as_u128() >> 96)
    }
}

/// The bucket's object `controller/<epoch>`, with which an elected controller announces itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerRef {
    pub epoch: Epoch,
    /// The controller's id; `None` if the broker became controller before it had one.
    pub id: Option<BrokerId>,
    pub incarnation: Incarnation,
    pub address: Address,
}

/// Address of a broker's listener for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerAddress {
    /// Name of the listener, the same on all brokers.
    pub name: Arc<str>,
    pub host: Arc<str>,
    pub port: u16,
}

/// The description with which a broker registers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub incarnation: Incarnation,
    pub address: Address,
    pub listeners: Arc<[ListenerAddress]>,
    pub zone: Arc<str>,
    /// The setting `machine`. If it is empty, the broker counts as having a machine of its own.
    pub machine: Arc<str>,
    /// The id in the broker's configuration.
    pub configured_id: Option<BrokerId>,
    /// The number of the newest format of stored data that the broker supports.
    pub newest_format: u8,
    /// Whether the broker's settings let it keep journals.
    pub allows_journals: bool,
    /// Version of the installed release.
    pub release: Arc<str>,
    /// The setting `revision`, which only the status shows.
    pub revision: Option<Arc<str>>,
    /// `host:port` for reading the broker's metrics, if other machines can reach it.
    pub metrics: Option<Address>,
    /// Start of the process on the broker's wall clock (ms since 1970).
    pub started_ms: i64,
}

/// A message from one broker to another. The sender's address is transmitted separately.
#[derive(Clone, Debug, PartialEq)]
pub enum Message {
    /// Registers a broker with the controller, and renews the registration.
    Heartbeat(Box<Heartbeat>),
    /// The controller's response to a heartbeat, repeated whenever something changes for that broker.
    Answer(Box<Answer>),
    /// The newest controller that the sender knows. Sent in response to heartbeats by brokers that are not the
    /// controller, and to all brokers by a new controller.
    Newest(Option<ControllerRef>),
    /// Asks a peer whether it hears the controller.
    Ask { round: u64, controller: Epoch },
    /// The response to `Ask`.
    Heard {
        round: u64,
        /// The sender got an answer from the controller, or a newer one, within half the failover time and does not
        /// suspect it. It is also set while the sender opens shard 0 itself.
        heard: bool,
        newest: Option<ControllerRef>,
    },
    /// Tells a broker to become controller now, because the sender has stopped writing to shard 0.
    Resign { controller: Epoch },
}

/// State of a broker.
#[derive(Clone, Debug, PartialEq)]
pub struct Heartbeat {
    pub broker: Identity,
    /// The id that this or an earlier controller assigned.
    pub id: Option<BrokerId>,
    /// Number of this heartbeat, from 1.
    pub sequence: u64,
    /// Number of the newest answered heartbeat; 0 if there is none.
    pub heard: u64,
    /// Epoch of the controller that the heartbeat is for.
    pub controller: Epoch,
    /// The broker's wall clock (ms since 1970).
    pub wall_ms: i64,
    /// Whether the broker trusts its wall clock.
    pub clock_trusted: bool,
    /// The broker hands its shards over and accepts none.
    pub draining: bool,
    /// The broker is stopping and has released everything.
    pub leaving: bool,
    /// The newest catalog version that the broker has applied.
    pub catalog_version: u64,
    /// The cluster's format, from the broker's catalog or view. A new controller adopts it.
    pub format: u8,
    /// All shards that the broker has open. It does not serve any others.
    pub shards: Vec<Claim>,
    /// Length of the broker's leases on shards (ms).
    pub shard_lease_ms: u64,
    /// The last order to open each shard that failed.
    pub failed_orders: Vec<(ShardId, OrderId)>,
    /// The shards that the broker is opening, so that their orders do not time out.
    pub opening: Vec<ShardId>,
}

/// A shard that a broker has open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    pub shard: ShardId,
    pub epoch: Epoch,
    /// Whether a controller has confirmed this owner, so that it serves the shard.
    pub active: bool,
    /// Age of the oldest write that is not durable yet (ms).
    pub undurable_ms: u64,
    /// The number of journal members, including the owner; 0 without a journal.
    pub journal_copies: u32,
}

/// Identifies an order. Brokers follow orders with increasing ids, and each at most once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OrderId {
    pub controller: Epoch,
    pub number: u64,
}

/// An order of the controller to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Order {
    pub id: OrderId,
    pub shard: ShardId,
    pub action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Open the shard if its epoch is still `expected`, and acknowledge nothing for `settle_ms` afterwards.
    /// In that time, the leases that earlier owners gave themselves expire.
    Own { expected: Epoch, settle_ms: u64 },
    /// Stop serving the shard if it is open with this epoch or an older one.
    Release { epoch: Epoch },
}

/// The controller's response to a heartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct Answer {
    pub controller: ControllerRef,
    pub to: Incarnation,
    /// The newest heartbeat that the controller has received from the broker.
    pub sequence: u64,
    /// Start of the newest proof that the controller owns shard 0, in ms after the heartbeat arrived (negative:
    /// before).
    pub proof_offset_ms: i64,
    /// When the broker's catalog was last up to date, in ms after the heartbeat arrived.
    pub catalog_offset_ms: i64,
    pub registration: RegistrationState,
    /// Shards that the broker may serve, under a lease that starts at [`Self::lease_from`].
    pub granted: Vec<(ShardId, Epoch)>,
    pub orders: Vec<Order>,
    pub view: Arc<View>,
    /// The cluster's time as known by the controller (ms since 1970).
    pub cluster_ms: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistrationState {
    Registered(BrokerId),
    /// No answer has reached the broker, or a new controller does not know yet which ids are in use.
    Waiting,
    /// The controller refuses the broker, with a reason for the operator.
    Refused(Arc<str>),
}

/// The cluster as clients see it: its brokers and the owners of shards. The controller sends it with every answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The controller's epoch and `version` order the views.
    pub controller: Epoch,
    pub version: u64,
    pub controller_id: Option<BrokerId>,
    pub brokers: BTreeMap<BrokerId, BrokerView>,
    /// Owners of data shards. Missing shards have no leader now.
    pub shards: BTreeMap<ShardId, ShardView>,
    /// The highest format that a heartbeat has named. The controller refuses brokers that do not support it.
    pub format: u8,
    /// Whether shards may have journal members. It is set once all brokers allow journals, and stays until all have stopped.
    pub has_journals: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerView {
    pub incarnation: Incarnation,
    pub address: Address,
    pub listeners: Arc<[ListenerAddress]>,
    pub zone: Arc<str>,
    /// The setting `machine`. If it is empty, the broker counts as having a machine of its own.
    pub machine: Arc<str>,
    pub metrics: Option<Address>,
    /// The broker accepts no shards.
    pub draining: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardView {
    pub owner: BrokerId,
    pub incarnation: Incarnation,
    /// The shard's writer epoch, which is also the leader epoch of its partitions.
    pub epoch: Epoch,
}

impl View {
    pub(super) fn is_newer_than(&self, other: &Self) -> bool {
        (self.controller, self.version) > (other.controller, other.version)
    }
}

impl Answer {
    /// The start of the leases on shards: the earlier of the controller's proof and `sent`, the sending of the heartbeat.
    pub(super) fn lease_from(&self, sent: ClockReading) -> ClockReading {
        sent.offset(self.proof_offset_ms.min(0))
    }
}
