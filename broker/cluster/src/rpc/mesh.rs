//! Messages and requests to the other brokers of the cluster.
//!
//! A *message* comes from the cluster's state machine, has no response, and may be lost; a heartbeat is one. Each peer
//! has a queue of messages, and a task that delivers them in order. A *request* has a response, for which its caller
//! waits. The neighbouring modules add the requests to [`PeerMesh`].
//!
//! A peer's queue, task and connections are created at their first use, and removed after a long time without use.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lockgate_cluster_state::{Address, Message};
use lockgate_common::limits;
use lockgate_common::tasks::essential;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::broadcast;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::{Code, Status};

use super::connection::{PeerConnection, PeerConnector, PeerLink};
use super::journal::JournalLink;
use super::outage::PeerOutage;
use super::queue::MessageQueue;
use super::refusals::report_refusals;
use super::tls::PeerTls;
use super::{ASK_TIMEOUT, MARKER_TIMEOUT, PeerError, wire};

/// For this time after a slow delivery, messages get a longer time limit. Otherwise each timeout would lead to a new
/// connection, and the handshakes would starve a broker that is already short of CPU.
const EXTENDED_LIMIT_PERIOD: Duration = Duration::from_secs(30);
/// A delivery is slow if it takes the usual time limit divided by this number, or longer.
const SLOW_DELIVERY_DIVISOR: u32 = 3;
/// How often [`PeerMesh::flush`] looks whether all messages are delivered.
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Time limits for messages and requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerTimeouts {
    /// Limit for the TCP connection and the handshakes.
    pub(super) connect: Duration,
    /// Limit for the delivery of a message. Afterwards the connection counts as broken: TCP may take long to recover
    /// after a network failure, and a new connection does not.
    pub(super) delivery: Duration,
    /// Limit for a catalog change. The controller waits for slow brokers for at most half of this time.
    pub(super) propose: Duration,
    /// Limit for requests that have none of their own.
    pub(super) ask: Duration,
    /// Limit for a transaction marker, which has to become durable in the bucket.
    pub(super) marker: Duration,
    /// Connections to a broker are removed when they were unused for this time.
    pub(super) unused: Duration,
}

impl Default for PeerTimeouts {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(2),
            delivery: Duration::from_secs(1),
            propose: Duration::from_secs(10),
            ask: ASK_TIMEOUT,
            marker: MARKER_TIMEOUT,
            unused: Duration::from_secs(600),
        }
    }
}

/// The time limit for the delivery of messages to one broker. It is longer for a while after a slow delivery.
struct DeliveryLimit<'a> {
    timeouts: &'a PeerTimeouts,
    extended_until: Instant,
}

impl DeliveryLimit<'_> {
    /// The time limit for a delivery that starts at `now`.
    fn at(&self, now: Instant) -> Duration {
        if now < self.extended_until { self.timeouts.delivery + self.timeouts.ask } else { self.timeouts.delivery }
    }

    fn extend_if_slow(&mut self, delivery_time: Duration) {
        if delivery_time >= self.timeouts.delivery / SLOW_DELIVERY_DIVISOR {
            self.extended_until = Instant::now() + EXTENDED_LIMIT_PERIOD;
        }
    }
}

/// How the wait for a peer's next message has ended.
enum QueueWait {
    MessageQueued,
    /// The peer was unused for a long time, and has been removed from the mesh.
    PeerRemoved,
}

/// Sends messages and requests to other brokers. Clones share their connections.
#[derive(Clone)]
pub struct PeerMesh {
    shared: Arc<Shared>,
}

struct Shared {
    own_address: Address,
    connector: Arc<PeerConnector>,
    timeouts: PeerTimeouts,
    runtime: Handle,
    peers: Mutex<HashMap<Address, Arc<RemoteBroker>>>,
    /// Publishes the addresses of brokers that refuse connections.
    refusals: broadcast::Sender<Address>,
}

/// The connections to one broker. Each kind of traffic has its own, so that none delays the heartbeats.
pub(super) struct RemoteBroker {
    queue: MessageQueue,
    /// A message was taken from the queue and is not delivered yet.
    is_sending: AtomicBool,
    /// Whether the last message has arrived, or why not. It is `None` before the first result.
    last_delivery: Mutex<Option<Result<(), Arc<str>>>>,
    messages: PeerLink,
    pub(super) catalog_proposals: PeerLink,
    pub(super) requests: PeerLink,
    /// For the journals of which the other broker is a member, once it is opened.
    pub(super) journal_frames: tokio::sync::Mutex<Option<JournalLink>>,
    /// Their responses are large.
    pub(super) shard_calls: PeerLink,
    last_used_at: Mutex<Instant>,
}

impl RemoteBroker {
    fn new(address: &Address, connector: &Arc<PeerConnector>) -> Self {
        let link = || PeerLink::new(address.clone(), connector.clone());
        Self {
            queue: MessageQueue::default(),
            is_sending: AtomicBool::new(false),
            last_delivery: Mutex::default(),
            messages: link(),
            catalog_proposals: link(),
            requests: link(),
            journal_frames: None.into(),
            shard_calls: link(),
            last_used_at: Mutex::new(Instant::now()),
        }
    }
}

impl PeerMesh {
    /// Creates the mesh of the broker that the others reach at `own_address`. It has to be called in a Tokio runtime,
    /// which runs the connections until `stop`.
    pub fn new(own_address: Address, tls: Arc<PeerTls>, stop: CancellationToken) -> Self {
        Self::with_timeouts(own_address, tls, stop, PeerTimeouts::default())
    }

    pub(super) fn with_timeouts(
        own_address: Address,
        tls: Arc<PeerTls>,
        stop: CancellationToken,
        timeouts: PeerTimeouts,
    ) -> Self {
        let connector = PeerConnector { tls, stop, tasks: TaskTracker::new(), dial_timeout: timeouts.connect };
        let shared = Shared {
            own_address,
            connector: Arc::new(connector),
            timeouts,
            runtime: Handle::current(),
            peers: Mutex::default(),
            refusals: broadcast::Sender::new(limits::PEER_BROKERS),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Queues a message, without blocking. If the broker does not accept messages in time, the oldest ones are
    /// dropped.
    pub fn send(&self, to: Address, message: Message) {
        let is_queued = self.shared.with_peer(&to, |peer| peer.queue.push(message)).is_some();
        if !is_queued {
            tracing::warn!(%to, "peer message dropped: too many brokers");
        }
    }

    /// Whether the last message to this address has arrived, or why not. `None` before the first result.
    pub fn last_delivery(&self, to: &Address) -> Option<Result<(), Arc<str>>> {
        self.shared.peers.lock().get(to)?.last_delivery.lock().clone()
    }

    /// Subscribes to the addresses of brokers whose connection for messages has closed, and that refuse a new
    /// connection.
    pub fn refusals(&self) -> broadcast::Receiver<Address> {
        self.shared.refusals.subscribe()
    }

    /// Tests whether a broker accepts a connection.
    pub async fn reach(&self, address: &Address) -> Result<(), PeerError> {
        self.connect(address).await?;
        Ok(())
    }

    pub(super) fn connector(&self) -> &Arc<PeerConnector> {
        &self.shared.connector
    }

    /// Opens a new connection, which no other request shares.
    pub(super) async fn connect(&self, address: &Address) -> Result<PeerConnection, PeerError> {
        self.shared.connector.connect(address).await
    }

    /// The connections to a broker; `None` if the broker limit is reached.
    pub(super) fn peer(&self, address: &Address) -> Option<Arc<RemoteBroker>> {
        self.shared.with_peer(address, Arc::clone)
    }

    pub(super) fn timeouts(&self) -> &PeerTimeouts {
        &self.shared.timeouts
    }

    /// Returns when all messages are delivered, or after the time limit.
    pub async fn flush(&self, time_limit: Duration) {
        let wait_for_delivery = async {
            while !self.shared.is_quiet() {
                tokio::time::sleep(FLUSH_POLL_INTERVAL).await;
            }
        };
        // A timeout does no harm: without the last messages, the other brokers still notice that this broker has left.
        let _ = timeout(time_limit, wait_for_delivery).await;
    }

    #[cfg(test)]
    pub(super) fn brokers(&self) -> usize {
        self.shared.peers.lock().len()
    }

    /// Waits until all tasks have ended after `stop`.
    pub async fn stopped(&self) {
        let PeerConnector { stop, tasks, .. } = &*self.shared.connector;
        stop.cancelled().await;
        tasks.close();
        tasks.wait().await;
    }
}

impl Shared {
    /// Applies a function to a broker's connections, which are created if necessary. `None` if there are too many
    /// brokers.
    fn with_peer<T>(self: &Arc<Self>, address: &Address, act: impl FnOnce(&Arc<RemoteBroker>) -> T) -> Option<T> {
        let mut peers = self.peers.lock();
        if let Some(peer) = peers.get(address) {
            *peer.last_used_at.lock() = Instant::now();
            return Some(act(peer));
        }
        if peers.len() >= limits::PEER_BROKERS {
            return None;
        }

        let peer = Arc::new(RemoteBroker::new(address, &self.connector));
        peers.insert(address.clone(), peer.clone());
        let result = act(&peer);
        self.spawn_peer_task(peer);
        Some(result)
    }

    /// Starts the task that delivers a peer's messages, and that notices when the peer refuses connections. The task ends
    /// at `stop`, or when [`Self::deliver`] has removed the peer.
    fn spawn_peer_task(self: &Arc<Self>, peer: Arc<RemoteBroker>) {
        let shared = self.clone();
        let stop = self.connector.stop.clone();
        let work = async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = shared.deliver(&peer) => {}
                () = report_refusals(&peer.messages, &shared.refusals) => {}
            }
        };
        self.connector.tasks.spawn_on(essential("peer", work), &self.runtime);
    }

    /// Whether no message is queued or being sent.
    fn is_quiet(&self) -> bool {
        // The queue is read first: `is_sending` is set before a message leaves the queue, so one of the two shows it.
        self.peers.lock().values().all(|peer| peer.queue.is_empty() && !peer.is_sending.load(Ordering::Acquire))
    }

    /// Removes the peer if it has no queued message and was not used for a long time. Returns whether it was removed.
    fn forget_if_unused(&self, peer: &RemoteBroker) -> bool {
        let mut peers = self.peers.lock();
        let is_unused = peer.queue.is_empty() && peer.last_used_at.lock().elapsed() >= self.timeouts.unused;
        if is_unused {
            peers.remove(&peer.messages.address);
        }
        is_unused
    }

    /// Delivers the peer's queued messages in order. Returns when it has removed the peer as unused.
    async fn deliver(&self, peer: &RemoteBroker) {
        let mut time_limit = DeliveryLimit { timeouts: &self.timeouts, extended_until: Instant::now() };
        let mut outage = PeerOutage::default();

        while let QueueWait::MessageQueued = self.wait_for_message(peer).await {
            peer.is_sending.store(true, Ordering::Release);
            let started_at = Instant::now();
            let delivery_result = self.deliver_next(peer, time_limit.at(started_at)).await;
            time_limit.extend_if_slow(started_at.elapsed());
            peer.is_sending.store(false, Ordering::Release);

            match delivery_result {
                Ok(()) => {
                    *peer.last_delivery.lock() = Some(Ok(()));
                    outage.ended(&peer.messages.address);
                }
                Err(reason) => {
                    *peer.last_delivery.lock() = Some(Err(reason.as_str().into()));
                    let pause = outage.next_pause(&peer.messages.address, &reason);
                    tokio::time::sleep(pause).await;
                    peer.queue.drop_expired();
                }
            }
        }
    }

    /// Waits until the peer's queue has a message, or removes the peer if it stays unused.
    async fn wait_for_message(&self, peer: &RemoteBroker) -> QueueWait {
        loop {
            let has_message = timeout(self.timeouts.unused, peer.queue.filled()).await.is_ok();
            if has_message {
                return QueueWait::MessageQueued;
            }

            // A peer without messages may still be in use for requests.
            let is_removed = self.forget_if_unused(peer);
            if is_removed {
                return QueueWait::PeerRemoved;
            }
        }
    }

    /// Delivers the next queued message. Fails only if the broker cannot be reached: a message that has expired, is too
    /// large or is refused is dropped without an error.
    async fn deliver_next(&self, peer: &RemoteBroker, time_limit: Duration) -> Result<(), String> {
        // Connecting comes first, so that the message stays in the queue if that fails.
        let connection = peer.messages.connection().await.map_err(|error| match error {
            PeerError::Unreachable { reason, .. } => reason,
            error => error.to_string(),
        })?;

        let Some(message) = peer.queue.take() else { return Ok(()) };
        let to = &peer.messages.address;
        let Some(request) = wire::encode_tell(&self.own_address, &message) else {
            tracing::error!(%to, "peer message dropped: too large");
            return Ok(());
        };

        let mut client = connection.client();
        let reason = match timeout(time_limit, client.tell(request)).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(status)) if was_refused(&status) => {
                tracing::warn!(%to, reason = status.message(), "peer message refused");
                return Ok(());
            }
            Ok(Err(status)) => failed(to, &status).to_string(),
            Err(_elapsed) => timeout_text(to),
        };
        peer.messages.forget(&connection).await;
        Err(reason)
    }
}

/// Whether the other broker has refused the request, and so has not carried it out.
pub(super) fn was_refused(status: &Status) -> bool {
    // A status with a source comes from this side's transport, not from the other broker.
    let is_from_peer = std::error::Error::source(status).is_none();
    let refusals = [
        Code::InvalidArgument,
        Code::FailedPrecondition,
        Code::OutOfRange,
        Code::ResourceExhausted,
        Code::Unimplemented,
    ];
    is_from_peer && refusals.contains(&status.code())
}

/// Converts the status of a failed gRPC call to an error.
pub(super) fn failed(address: &Address, status: &Status) -> PeerError {
    let address = address.clone();
    let reason = status.message().to_owned();
    if was_refused(status) { PeerError::Refused { address, reason } } else { PeerError::Broken { address, reason } }
}

pub(super) fn timeout_text(to: &Address) -> String {
    format!("broker {to} did not answer in time")
}
