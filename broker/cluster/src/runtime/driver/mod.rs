//! Runs a [`ClusterNode`] with the real bucket, clocks and connections: feeds it events and carries out its effects.
//!
//! One task, the driver, owns the node. Slow operations run
//! in their own tasks, and their results return as events. Request handlers read leases and status from copies, which
//! are published before any effect is carried out.
//!
//! At each tick of its timer, the driver also measures three things for the node: the age of unflushed writes,
//! whether messages reach the controller, and the bucket's latency.

mod clocks;
mod controllers;
mod handle;
mod isolation;
mod liveness;
mod shards;
mod store_clock;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use lockgate_bucket::Bucket;
use lockgate_common::clock::Clock;
use lockgate_common::ticks::{TICK, sleep_about};
use lockgate_store_bucket::requests::RequestStats;
use lockgate_store_bucket::{Shard, ShardEnvironment};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::clocks::MachineClocks;
pub(super) use self::controllers::last_controller;
pub use self::handle::{DriverHandle, DriverStatus};

use lockgate_cluster_state::{
    Address, ClockReading, ClusterDescription, ClusterNode, ClusterTiming, Effect, Epoch, Event, Identity, Message,
    SLOW_BUCKET_MS, ShardId,
};

use self::handle::{DriverInboxes, StatusPublisher};
use self::isolation::Isolation;
use self::shards::OpenShards;

/// The bucket's latency is rounded down to a multiple of this, so that a healthy bucket changes no time limit (ms).
const LATENCY_STEP_MS: u64 = 100;
/// The highest latency of the bucket with which time limits still grow (ms). Longer limits would not help: on a slower
/// bucket, the controller's check that it still owns shard 0 takes too long for it to grant leases.
const MAX_LATENCY_MS: u64 = 5_000;
/// A request to the bucket waits for the scheduler about this many times. If these waits explain its latency, the cause
/// is a lack of CPU and not the bucket.
const SCHEDULER_WAITS_PER_REQUEST: u32 = 16;
/// The newest tick counts as one of this many in the moving average of the ticks' delays.
const AVERAGED_TICKS: u32 = 8;
const SLOW_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Sends messages to other brokers. Messages may be lost.
pub trait PeerSender: Send + Sync + 'static {
    /// Queues a message. It must not block.
    fn send(&self, to: Address, message: Message);
    /// Whether the last message to this address has arrived, or why not. `None` before the first result.
    fn last_delivery(&self, to: &Address) -> Option<Result<(), Arc<str>>>;
}

/// Notifications for the rest of the broker, in order.
pub enum DriverNotice {
    /// The broker serves this shard from now on. For shard 0 it is the controller.
    ShardActive(Arc<Shard>),
    /// The broker no longer serves the shard, whose handle has already failed.
    ShardLost {
        shard: ShardId,
        epoch: Epoch,
    },
    StatusChanged,
    /// All brokers with a lease have applied this catalog version. Only the controller gets this notice.
    CatalogReplicated {
        version: u64,
    },
    /// The controller refuses the registration, with a reason for the operator.
    Refused {
        reason: Arc<str>,
        /// The refusal has lasted too long for a leftover registration of the same broker to be the cause.
        lasting: bool,
    },
}

/// The settings of a driver, and the bucket, clock and connections that it uses.
pub struct DriverConfig {
    pub identity: Identity,
    pub timing: ClusterTiming,
    /// The known number of shards other than shard 0.
    pub data_shards: u32,
    pub bucket: Bucket,
    pub requests: Arc<RequestStats>,
    pub environment: ShardEnvironment,
    /// This machine's wall clock.
    pub clock: Arc<dyn Clock>,
    pub peers: Arc<dyn PeerSender>,
}

/// The parts of a driver that [`start`] has created.
pub struct StartedDriver {
    pub handle: DriverHandle,
    pub notices: mpsc::UnboundedReceiver<DriverNotice>,
    /// The driver itself, which the caller has to spawn.
    pub task: BoxFuture<'static, ()>,
}

/// Creates a driver, which runs until `stop` and then releases all shards.
pub fn start(config: DriverConfig, stop: CancellationToken) -> StartedDriver {
    let clocks = MachineClocks::new(config.clock.clone());
    let (handle, inboxes) = DriverHandle::new(clocks.clone());
    let (notices, notice_inbox) = mpsc::unbounded_channel();
    let seed = rand::random();
    let node = ClusterNode::new(config.identity.clone(), config.timing.clone(), config.data_shards, clocks.now(), seed);

    let driver = Driver {
        node,
        shards: OpenShards::new(config.bucket.clone(), config.environment.clone(), handle.clone()),
        publisher: StatusPublisher::new(handle.clone()),
        isolation: Isolation::default(),
        latency_warned_at: None,
        average_tick_delay: Duration::ZERO,
        handle: handle.clone(),
        clocks,
        notices,
        config,
    };
    StartedDriver { handle, notices: notice_inbox, task: Box::pin(driver.run(inboxes, stop)) }
}

/// Events from this broker.
pub(super) enum DriverInput {
    Event(Event),
    ShardOpened(Arc<Shard>),
    /// A request for the cluster's status.
    Describe {
        partitions: Arc<BTreeMap<ShardId, i64>>,
        answer: oneshot::Sender<Option<ClusterDescription>>,
    },
}

struct Driver {
    config: DriverConfig,
    node: ClusterNode,
    clocks: MachineClocks,
    /// The tasks of slow operations send their results through it.
    handle: DriverHandle,
    shards: OpenShards,
    publisher: StatusPublisher,
    isolation: Isolation,
    latency_warned_at: Option<Instant>,
    average_tick_delay: Duration,
    notices: mpsc::UnboundedSender<DriverNotice>,
}

impl Driver {
    async fn run(mut self, mut inboxes: DriverInboxes, stop: CancellationToken) {
        let mut tick = pin!(sleep(Duration::ZERO));
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(input) = inboxes.inputs.recv() => self.handle_input(input),
                Some((from, message)) = inboxes.messages.recv() => self.handle(Event::Received { from, message }),
                () = &mut tick => {
                    self.record_tick_delay(tick.deadline().elapsed());
                    tick.set(sleep_about(TICK));
                    self.tick();
                }
            }
        }

        self.shards.stopping.store(true, Ordering::Release);
        self.handle(Event::Stop);
        // A shard that is still being opened can no longer be delivered to the driver, so its task drops and closes it.
        drop(self);
    }

    fn handle_input(&mut self, input: DriverInput) {
        match input {
            DriverInput::Event(event) => self.handle(event),
            DriverInput::ShardOpened(shard) => {
                let event = self.shards.opened(shard);
                self.handle(event);
            }
            DriverInput::Describe { partitions, answer } => {
                // The requesting task may have ended.
                let _ = answer.send(self.node.describe(self.clocks.now(), &partitions));
            }
        }
    }

    fn record_tick_delay(&mut self, newest_delay: Duration) {
        self.average_tick_delay = ((AVERAGED_TICKS - 1) * self.average_tick_delay + newest_delay) / AVERAGED_TICKS;
    }

    fn tick(&mut self) {
        for event in self.shards.pending_writes(self.clocks.now().monotonic) {
            self.handle(event);
        }
        self.check_contact();
        self.check_latency();
        self.handle(Event::Tick);
    }

    /// Measures the bucket's latency, tells the node if it has changed, and warns if it is high.
    fn check_latency(&mut self) {
        let latency_ms = self.config.requests.latency().as_millis() as u64;
        let whole_steps = latency_ms / LATENCY_STEP_MS;
        let rounded_ms = (whole_steps * LATENCY_STEP_MS).min(MAX_LATENCY_MS);
        let previous_ms = self.handle.set_bucket_ms(rounded_ms);
        if rounded_ms != previous_ms {
            self.handle(Event::BucketLatency { ms: rounded_ms });
        }

        let is_latency_raised = rounded_ms > 0;
        let lacks_cpu = is_latency_raised && self.scheduler_wait_per_request() >= Duration::from_millis(latency_ms);
        // While CPU is short, the shards send no additional requests to check that this broker still owns them.
        self.shards.lacks_cpu = lacks_cpu;

        if rounded_ms >= SLOW_BUCKET_MS {
            let cause = if lacks_cpu { "broker short of CPU" } else { "bucket slow" };
            self.warn_of_latency(latency_ms, cause);
        }
    }

    /// Estimates how long a request to the bucket waits for the scheduler in total. The delay of ticks shows one such wait.
    fn scheduler_wait_per_request(&self) -> Duration {
        SCHEDULER_WAITS_PER_REQUEST * self.average_tick_delay
    }

    fn warn_of_latency(&mut self, latency_ms: u64, cause: &str) {
        if self.latency_warned_at.is_some_and(|warned_at| warned_at.elapsed() < SLOW_WARNING_INTERVAL) {
            return;
        }
        self.latency_warned_at = Some(Instant::now());

        let scheduling_delay_ms = self.average_tick_delay.as_millis() as u64;
        tracing::warn!(
            latency_ms,
            scheduling_delay_ms,
            "{cause}: requests and failovers take longer, and shards are not balanced"
        );
    }

    /// The controller's address, if one is known and does not answer.
    fn silent_controller(&mut self) -> Option<Address> {
        let now = self.clocks.now();
        let address = self.node.controller()?.address.clone();
        self.node.misses_controller(now).then_some(address)
    }

    /// While the controller does not answer, finds out whether messages reach it, and why this broker is isolated.
    fn check_contact(&mut self) {
        let Some(controller) = self.silent_controller() else {
            self.isolation = Isolation::default();
            return;
        };

        let delivery = self.config.peers.last_delivery(&controller);
        if matches!(delivery, Some(Ok(()))) {
            self.handle(Event::ControllerReached);
        }
        if self.node.is_isolated(self.clocks.now()) {
            self.isolation.update(&self.config.identity.address, &controller, delivery);
        }
    }

    /// Passes an event to the node, updates the cluster's clock and the published state, and carries out the effects.
    fn handle(&mut self, event: Event) {
        let now = self.clocks.now();
        let effects = self.node.handle(now, event);
        self.update_cluster_clock(now);

        // Request handlers have to see that a lease has ended before an effect hands its shard to another broker.
        self.publisher.publish(&self.node, now, self.isolation.reason.clone());
        for effect in effects {
            self.apply_effect(effect);
        }
    }

    /// Passes the node's estimate of the cluster's time to the clock that the shards use.
    fn update_cluster_clock(&mut self, now: ClockReading) {
        let cluster_ms = self.node.cluster_ms(now);
        let clock = &self.config.environment.clock;

        // Switching to this machine's wall clock may set the time back, which is safe only while no shard is open.
        if self.node.is_clock_trusted() && self.shards.is_empty() {
            clock.trust_own_clock();
        }

        // The clock refuses a time that is too far ahead. The node has made that check already, so the result is
        // ignored.
        let _ = clock.observe(cluster_ms);
    }

    fn apply_effect(&mut self, effect: Effect) {
        let bucket = &self.config.bucket;
        match effect {
            Effect::Send { to, message } => {
                if to == self.config.identity.address {
                    self.handle.receive(to, message);
                } else {
                    self.config.peers.send(to, message);
                }
            }

            Effect::ListControllers => controllers::list(bucket, &self.handle),
            Effect::CreateController(object) => controllers::create(bucket, &self.handle, object),
            Effect::ReadStoreClock => store_clock::read_clock(bucket, &self.handle, self.config.identity.incarnation),
            Effect::ReadLiveness(object) => liveness::read(bucket, &self.handle, object),
            Effect::WriteLiveness(object, note) => liveness::write(bucket, &self.handle, object, note),

            Effect::PeerIsolated { address } => {
                tracing::warn!(
                    %address,
                    "broker cannot join: it has no contact with the controller; its log has the cause"
                );
            }
            Effect::BrokerSuspected { address, cause } => tracing::info!(%address, %cause, "broker suspected"),

            Effect::ReadEpoch { shard, request } => self.shards.read_epoch(shard, request),
            Effect::OpenShard { shard, expected } => self.shards.open(shard, expected),
            Effect::ProveShard { shard, epoch } => self.shards.prove(shard, epoch, &self.clocks),
            Effect::StopWrites { shard, epoch } => self.shards.stop_writes(shard, epoch),
            Effect::CloseShard { shard, epoch } => self.shards.close(shard, epoch),
            Effect::ShardActive { shard, epoch } => {
                if let Some(shard) = self.shards.get(shard, epoch) {
                    self.notify(DriverNotice::ShardActive(shard));
                }
            }
            Effect::ShardLost { shard, epoch } => {
                debug_assert!(!self.handle.may_read(shard), "a lease is withdrawn before its shard is reported lost");
                self.shards.abort(shard, epoch);
                self.notify(DriverNotice::ShardLost { shard, epoch });
            }

            Effect::BecameController { .. }
            | Effect::SteppedDown { .. }
            | Effect::ViewChanged
            | Effect::Registered { .. }
            | Effect::DrainedChanged => self.notify(DriverNotice::StatusChanged),
            Effect::CatalogReplicated { version } => self.notify(DriverNotice::CatalogReplicated { version }),
            Effect::Refused { reason, lasting } => self.notify(DriverNotice::Refused { reason, lasting }),
        }
    }

    fn notify(&self, notice: DriverNotice) {
        // The receiver is gone when the broker is stopping.
        let _ = self.notices.send(notice);
    }
}
