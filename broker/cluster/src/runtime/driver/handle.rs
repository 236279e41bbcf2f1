//! The driver's interface for the rest of the broker: events go in, and copies of leases and status come out.
//!
//! Usually each [`Lease`] arrives before the previous one expires. On a slow bucket it arrives afterwards, as a
//! [`LateLease`], and requests wait for it. For example, with leases of 1.4 s and a bucket that takes 2 s:
//!
//! * At 0 s, the broker asks the bucket whether it still owns the shard.
//! * At 1 s, a Fetch request arrives. No lease is valid, so the request waits.
//! * At 2 s, the bucket says yes. The resulting lease, from 0 to 1.4 s, has expired already. But it shows that no other broker
//!   served the shard when the request arrived. So it covers the request, which is answered.
//!
//! The checks differ in what they accept:
//!
//! | Method               | Accepts                                                  |
//! |----------------------|----------------------------------------------------------|
//! | `may_read`           | a valid lease on a shard that this broker owns           |
//! | `has_catalog_lease`  | a valid lease on this broker's copy of the catalog       |
//! | `has_lease`          | the latter for shard 0, and the former for other shards  |
//! | `is_catalog_trusted` | a valid lease on the catalog, or a recent late one       |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use lockgate_cluster_state::view::{Confirmation, LateLeases};
use lockgate_cluster_state::{
    Address, BrokerId, CATALOG_SHARD, ClockReading, ClusterDescription, ClusterNode, ControllerRef, Epoch, Event,
    LATE_LEASE_MS, LateLease, Lease, Message, OPERATION_REQUESTS, ShardId, View,
};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Notify, broadcast, mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::DriverInput;
use super::clocks::MachineClocks;

/// The interval at which [`DriverHandle::wait_for_current_catalog`] looks for a new lease.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Time limit for a short operation on a fast bucket. After a timeout, the state machine repeats the operation.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(5);
/// How many messages from other brokers may wait for the driver. Further ones are dropped, which the protocol
/// tolerates.
const MAX_PENDING_MESSAGES: usize = 1_024;
/// The key of the catalog's lease among the late leases. That lease belongs to no writer epoch, so the key uses 0.
const CATALOG_LEASE_KEY: LeaseKey = (CATALOG_SHARD, 0);

/// Identifies a late lease: the shard's number, and its writer epoch.
type LeaseKey = (ShardId, Epoch);

/// Sends events to the driver and reads its state. Cheap to clone.
#[derive(Clone)]
pub struct DriverHandle {
    shared: Arc<DriverState>,
}

struct DriverState {
    clocks: MachineClocks,
    /// Events from this broker, which are never dropped.
    inputs: mpsc::UnboundedSender<DriverInput>,
    /// Messages from other brokers, each with its sender.
    messages: mpsc::Sender<(Address, Message)>,
    /// The leases for reads of this broker's shards.
    leases: ArcSwap<BTreeMap<ShardId, Lease>>,
    catalog_lease: ArcSwapOption<Lease>,
    /// The newest late lease of each shard. It is empty while leases are on time.
    late_leases: ArcSwap<BTreeMap<LeaseKey, LateLease>>,
    late_leases_changed: Notify,
    /// The usual time of a request to the bucket.
    bucket_ms: AtomicU64,
    status: watch::Sender<DriverStatus>,
}

/// Where a request stands that waits for the late lease of one shard.
enum Coverage {
    Covered,
    /// A later lease may cover the request.
    Awaited,
    /// The shard expects no late lease, so it stays unconfirmed.
    NotExpected,
}

/// The cluster as this broker knows it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DriverStatus {
    /// This broker's id, once it is registered.
    pub id: Option<BrokerId>,
    pub view: Arc<View>,
    /// The newest known controller.
    pub controller: Option<ControllerRef>,
    /// The epoch in which this broker is the controller.
    pub controller_epoch: Option<Epoch>,
    /// Data shards without an owner, as known by the controller; 0 on other brokers.
    pub unserved_shards: usize,
    /// How far the cluster's time is ahead of this machine's wall clock (s).
    pub skew_seconds: i64,
    /// Whether this machine's wall clock agrees with the bucket's.
    pub clock_trusted: bool,
    /// The broker hands its shards over and accepts none.
    pub draining: bool,
    /// No shard is left to hand over.
    pub drained: bool,
    /// Why this broker has no contact with a controller that is alive.
    pub isolation: Option<Arc<str>>,
}

pub(super) struct DriverInboxes {
    pub(super) inputs: mpsc::UnboundedReceiver<DriverInput>,
    pub(super) messages: mpsc::Receiver<(Address, Message)>,
}

impl DriverHandle {
    pub(super) fn new(clocks: MachineClocks) -> (Self, DriverInboxes) {
        let (inputs, input_inbox) = mpsc::unbounded_channel();
        let (messages, message_inbox) = mpsc::channel(MAX_PENDING_MESSAGES);
        let shared = DriverState {
            clocks,
            inputs,
            messages,
            leases: ArcSwap::default(),
            catalog_lease: ArcSwapOption::empty(),
            late_leases: ArcSwap::default(),
            late_leases_changed: Notify::new(),
            bucket_ms: AtomicU64::new(0),
            status: watch::Sender::default(),
        };
        (Self { shared: Arc::new(shared) }, DriverInboxes { inputs: input_inbox, messages: message_inbox })
    }

    /// Takes a message from another broker, which TLS has authenticated.
    pub fn receive(&self, from: Address, message: Message) {
        if self.shared.messages.try_send((from, message)).is_err() {
            tracing::debug!("peer message dropped: queue full");
        }
    }

    pub fn send_event(&self, event: Event) {
        self.send(DriverInput::Event(event));
    }

    /// Reports each address that refuses connections to the state machine, which then suspects the broker there.
    pub async fn suspect(self, mut refusals: broadcast::Receiver<Address>) {
        loop {
            match refusals.recv().await {
                Ok(address) => self.send_event(Event::PeerSuspected { address }),
                // A missed report does no harm, because reports are repeated.
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            }
        }
    }

    /// Status of brokers and shards, with the given number of partitions per shard; `None` unless this broker is the
    /// controller.
    pub async fn describe(&self, partitions: Arc<BTreeMap<ShardId, i64>>) -> Option<ClusterDescription> {
        let (sender, receiver) = oneshot::channel();
        self.send(DriverInput::Describe { partitions, answer: sender });
        // The channel fails if the driver has stopped, and then this broker is not the controller either.
        receiver.await.ok().flatten()
    }

    /// Has the state machine release all shards and leave the cluster. Returns when the last heartbeat is queued.
    pub async fn stop(&self) {
        self.send_event(Event::Stop);
        self.wait_for_earlier_inputs().await;
    }

    /// Returns when the driver has handled all inputs sent so far. It handles them in order, so any answer shows that.
    async fn wait_for_earlier_inputs(&self) {
        self.describe(Arc::default()).await;
    }

    pub(super) fn send(&self, input: DriverInput) {
        // After the driver has stopped, events have no effect. A shard that was opened too late is closed when it is
        // dropped.
        let _ = self.shared.inputs.send(input);
    }

    /// Whether the response to a read may be sent. Check it after reading, since the process may have been paused.
    pub fn may_read(&self, shard: ShardId) -> bool {
        let leases = self.shared.leases.load();
        leases.get(&shard).is_some_and(|lease| lease.holds(self.shared.clocks.now()))
    }

    /// Remaining time of the lease for reads of a shard (ms).
    pub fn lease_ms(&self, shard: ShardId) -> u64 {
        self.shared.leases.load().get(&shard).map_or(0, |lease| lease.remaining_ms(self.shared.clocks.now()))
    }

    /// Whether the local catalog is complete enough to rely on; otherwise new connections are not served.
    pub fn has_catalog_lease(&self) -> bool {
        self.shared.catalog_lease.load().as_ref().is_some_and(|lease| lease.holds(self.shared.clocks.now()))
    }

    /// Waits until the local catalog contains everything that was committed before this call.
    pub async fn wait_for_current_catalog(&self) {
        let now = self.shared.clocks.now();
        while !self.has_catalog_lease_after(now) {
            sleep(LEASE_CHECK_INTERVAL).await;
        }
    }

    /// Whether a lease on the catalog, late or not, counts from a moment after `time`.
    fn has_catalog_lease_after(&self, time: ClockReading) -> bool {
        self.shared.late_leases.load().get(&CATALOG_LEASE_KEY).is_some_and(|lease| lease.counts_after(time))
            || self.shared.catalog_lease.load().as_ref().is_some_and(|lease| lease.counts_after(time))
    }

    /// Whether this broker has a lease for reads of a shard, or for shard 0 the lease on the catalog.
    pub fn has_lease(&self, shard: ShardId) -> bool {
        if shard == CATALOG_SHARD { self.has_catalog_lease() } else { self.may_read(shard) }
    }

    /// Whether requests can use the local catalog: it has a lease, or it gets late leases, for which requests can wait.
    pub fn is_catalog_trusted(&self) -> bool {
        self.has_catalog_lease() || self.shared.late_leases.load().contains_key(&CATALOG_LEASE_KEY)
    }

    /// Waits until each of `waiting_shards` has a lease that covers a request from `arrived_at`, or expects no more
    /// late leases. The covered shards are added to `confirmed_shards` at once, so that the caller has them after a
    /// timeout too.
    async fn wait_for_covering_leases(
        &self,
        mut waiting_shards: Vec<LeaseKey>,
        arrived_at: ClockReading,
        confirmed_shards: &mut Vec<LeaseKey>,
    ) {
        loop {
            // The subscription comes before the leases are read, so that no change in between is missed.
            let next_change = self.shared.late_leases_changed.notified();
            let late_leases = self.shared.late_leases.load_full();

            waiting_shards.retain(|&key| match self.coverage(&late_leases, key, arrived_at) {
                Coverage::Covered => {
                    confirmed_shards.push(key);
                    false
                }
                Coverage::Awaited => true,
                Coverage::NotExpected => false,
            });

            if waiting_shards.is_empty() {
                return;
            }
            next_change.await;
        }
    }

    fn coverage(
        &self,
        late_leases: &BTreeMap<LeaseKey, LateLease>,
        key: LeaseKey,
        arrived_at: ClockReading,
    ) -> Coverage {
        let Some(late_lease) = late_leases.get(&key) else { return Coverage::NotExpected };
        let (shard, _epoch) = key;
        if self.has_lease(shard) || late_lease.covers(arrived_at) { Coverage::Covered } else { Coverage::Awaited }
    }

    /// Time limit for a short operation, which makes a few requests to the bucket in a row. It grows with the latency.
    pub(super) fn bucket_timeout(&self) -> Duration {
        let time_of_requests = Duration::from_millis(OPERATION_REQUESTS * self.bucket_ms());
        BUCKET_TIMEOUT + time_of_requests
    }

    /// The usual time of a request to the bucket (ms).
    pub fn bucket_ms(&self) -> u64 {
        self.shared.bucket_ms.load(Ordering::Relaxed)
    }

    /// Stores the bucket's latency, and returns the previous one.
    pub(super) fn set_bucket_ms(&self, ms: u64) -> u64 {
        self.shared.bucket_ms.swap(ms, Ordering::Relaxed)
    }

    pub fn status(&self) -> watch::Receiver<DriverStatus> {
        self.shared.status.subscribe()
    }

    pub fn view(&self) -> Arc<View> {
        self.shared.status.borrow().view.clone()
    }
}

impl LateLeases for DriverHandle {
    fn late_shards(&self) -> Vec<(ShardId, Epoch)> {
        self.shared.late_leases.load().keys().copied().collect()
    }

    /// Waits for a limited time, and returns those of `shards` for which a lease covers a request that arrives now.
    fn confirm(&self, shards: Vec<(ShardId, Epoch)>) -> Confirmation<'_> {
        let arrived_at = self.shared.clocks.now();
        Box::pin(async move {
            let mut confirmed_shards = Vec::new();
            let wait = self.wait_for_covering_leases(shards, arrived_at, &mut confirmed_shards);
            let _ = timeout(Duration::from_millis(LATE_LEASE_MS), wait).await;
            confirmed_shards
        })
    }
}

/// Copies the state machine's leases and status for [`DriverHandle`].
pub(super) struct StatusPublisher {
    handle: DriverHandle,
}

impl StatusPublisher {
    pub(super) fn new(handle: DriverHandle) -> Self {
        Self { handle }
    }

    /// Publishes the node's state. It has to run after every event, before the actions that the event has caused.
    pub(super) fn publish(&self, node: &ClusterNode, now: ClockReading, isolation: Option<Arc<str>>) {
        self.publish_leases(node, now);
        self.publish_status(node, now, isolation);
    }

    /// Replaces the copies of the leases that have changed, and wakes the requests that wait for a late lease.
    fn publish_leases(&self, node: &ClusterNode, now: ClockReading) {
        let shared = &self.handle.shared;
        let leases: BTreeMap<_, _> = node.read_leases(now).collect();
        if **shared.leases.load() != leases {
            shared.leases.store(Arc::new(leases));
        }

        let catalog_lease = node.catalog_lease();
        if shared.catalog_lease.load().as_deref() != catalog_lease.as_ref() {
            shared.catalog_lease.store(catalog_lease.map(Arc::new));
        }

        let late_leases: BTreeMap<_, _> = node.late_leases().collect();
        if **shared.late_leases.load() != late_leases {
            shared.late_leases.store(Arc::new(late_leases));
            shared.late_leases_changed.notify_waiters();
        }
    }

    /// Replaces the status. Its subscribers are woken only if it has changed.
    fn publish_status(&self, node: &ClusterNode, now: ClockReading, isolation: Option<Arc<str>>) {
        let status = DriverStatus {
            id: node.id(),
            view: node.view().clone(),
            controller: node.controller().cloned(),
            controller_epoch: node.controller_epoch(),
            unserved_shards: node.unserved_shards(),
            skew_seconds: node.skew_ms(now) / 1_000,
            clock_trusted: node.is_clock_trusted(),
            draining: node.is_draining(),
            drained: node.is_drained(),
            isolation,
        };
        self.handle.shared.status.send_if_modified(|current| {
            let modified = *current != status;
            if modified {
                *current = status;
            }
            modified
        });
    }
}
