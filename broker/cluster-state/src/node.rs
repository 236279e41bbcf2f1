//! One broker's state machine: takes events, returns effects, and knows what may be served.
//!
//! For each event, [`ClusterNode::handle`] ends the expired leases, passes the event to the part that it concerns, and then
//! does the [work that is due](super::tick). The parts are:
//!
//! * [`super::ownership`] has this broker's shards, with their proofs, leases and late leases.
//! * [`super::election`] and [`super::liveness`] find the controller, and replace one that has failed.
//! * [`super::controller`] assigns shards, while this broker is the controller.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::clock_monitor::ClockMonitor;
use super::controller::{ControllerState, Predecessor};
use super::election::ControllerElection;
use super::event::{Effect, Event};
use super::lease::{LateLease, Lease};
use super::liveness::{Liveness, LivenessObject};
use super::message::{BrokerId, CATALOG_SHARD, ControllerRef, Epoch, Identity, Message, ShardId, View};
use super::ownership::ShardOwnership;
use super::time::{ActiveClock, ActiveTime, ClockReading, Moment};
use super::timing::ClusterTiming;

/// The shard and epoch under which [`ClusterNode::late_leases`] lists the lease on the catalog. No open shard has epoch 0.
const CATALOG_LEASE_KEY: (ShardId, Epoch) = (CATALOG_SHARD, 0);

/// The state machine of one broker process. The driver calls [`handle`](Self::handle) for each event and carries out
/// the returned effects. Its memory is bounded by the number of brokers and shards.
#[derive(Debug)]
pub struct ClusterNode {
    pub(super) identity: Identity,
    pub(super) timing: ClusterTiming,

    // Time.
    pub(super) clock_monitor: ClockMonitor,
    active_clock: ActiveClock,
    pub(super) next_clock_comparison_at: ActiveTime,
    pub(super) has_compared_clocks: bool,
    /// The bucket's latency, by which time limits are extended.
    bucket_ms: u64,

    // The parts of the state machine.
    pub(super) election: ControllerElection,
    pub(super) liveness: Liveness,
    pub(super) ownership: ShardOwnership,
    /// Present while this broker is the controller.
    pub(super) controller_state: Option<ControllerState>,
    pub(super) last_request_id: u64,

    // Heartbeats.
    pub(super) heartbeat_due: ActiveTime,
    /// The recent heartbeats, newest last.
    pub(super) sent_heartbeats: VecDeque<SentHeartbeat>,
    pub(super) sequence: u64,
    pub(super) answered_sequence: u64,

    // What the controller has answered.
    pub(super) view: Arc<View>,
    pub(super) id: Option<BrokerId>,
    pub(super) refusal: Option<Refusal>,
    pub(super) catalog_lease: Option<Lease>,
    pub(super) late_catalog_lease: Option<LateLease>,

    // What the driver has reported of the catalog.
    pub(super) catalog_version: u64,
    data_shards: u32,
    shard_sizes: Arc<BTreeMap<ShardId, u64>>,
    pub(super) stored_format: u8,

    // Draining and stopping.
    pub(super) draining: bool,
    pub(super) last_sequence_with_shards: u64,
    pub(super) without_shards_since: Option<ActiveTime>,
    /// Since when this controller is draining without a possible successor.
    pub(super) no_successor_since: Option<ActiveTime>,
    pub(super) is_drained: bool,
    pub(super) stopped: bool,
}

/// A heartbeat that may still be answered. The leases in the answer count from its sending at the latest.
#[derive(Clone, Copy, Debug)]
pub(super) struct SentHeartbeat {
    pub(super) sequence: u64,
    pub(super) sent_at: ClockReading,
}

/// The controller's refusal to register this broker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refusal {
    pub(super) since: ActiveTime,
    /// Whether the driver has been told that the refusal lasts.
    pub(super) is_reported_as_lasting: bool,
}

impl ClusterNode {
    /// Creates the state of a new process with the known number of `data_shards`. `seed` is for random delays, and has to
    /// differ between brokers.
    pub fn new(identity: Identity, timing: ClusterTiming, data_shards: u32, now: ClockReading, seed: u64) -> Self {
        Self {
            clock_monitor: ClockMonitor::new(now, timing.max_skew_ms),
            active_clock: ActiveClock::new(now.monotonic, timing.longest_gap_ms),
            election: ControllerElection::new(timing.clone(), identity.incarnation, seed),
            liveness: Liveness::new(timing.clone(), &identity),
            ownership: ShardOwnership::new(timing.clone()),
            controller_state: None,
            view: Arc::default(),
            id: None,
            sent_heartbeats: VecDeque::new(),
            sequence: 0,
            answered_sequence: 0,
            last_sequence_with_shards: 0,
            without_shards_since: None,
            no_successor_since: None,
            heartbeat_due: ActiveTime::default(),
            catalog_lease: None,
            late_catalog_lease: None,
            bucket_ms: 0,
            catalog_version: 0,
            data_shards,
            shard_sizes: Arc::default(),
            stored_format: 0,
            last_request_id: 0,
            next_clock_comparison_at: ActiveTime::default(),
            has_compared_clocks: false,
            refusal: None,
            draining: false,
            is_drained: false,
            stopped: false,
            identity,
            timing,
        }
    }

    /// Handles an event, and returns the effects in their order.
    pub fn handle(&mut self, now: ClockReading, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        let at = self.moment(now);
        let known_epoch = self.controller().map(|controller| controller.epoch);
        self.end_expired_leases(now);

        if self.stopped {
            if let Event::ShardOpened { shard, epoch } = event {
                // The opening began before the stop, and the shard is no longer needed.
                effects.push(Effect::CloseShard { shard, epoch });
            }
        } else {
            self.apply_event(&at, event, &mut effects);
            self.tick(&at, &mut effects);
        }

        self.assert_invariants(known_epoch);
        effects
    }

    /// Checks the wall clock for a jump, and removes the leases that are no longer valid.
    fn end_expired_leases(&mut self, now: ClockReading) {
        self.clock_monitor.advance(now);

        // A wall clock that was set back cannot show for how long the machine was suspended, so then all leases end.
        let clock_was_set_back = self.clock_monitor.was_set_back();
        self.ownership.end_leases(now, clock_was_set_back);
        if clock_was_set_back {
            self.catalog_lease = None;
            self.late_catalog_lease = None;
        } else {
            self.catalog_lease = self.catalog_lease.filter(|lease| lease.holds(now));
            self.late_catalog_lease = self.late_catalog_lease.filter(|late| late.is_recent(now));
        }
    }

    /// Checks what must hold after every event. `known_epoch` is that of the newest known controller before the event.
    fn assert_invariants(&self, known_epoch: Option<Epoch>) {
        let newest = self.controller().map(|controller| controller.epoch);
        debug_assert!(newest >= known_epoch, "the epoch of the known controller never decreases");
        debug_assert!(
            self.controller_epoch().is_none_or(|epoch| self.ownership.epoch(CATALOG_SHARD) == Some(epoch)),
            "a controller has shard 0 open in its own epoch"
        );
        debug_assert!(!self.stopped || self.ownership.serves_nothing(), "a stopped broker serves no shard");
    }

    pub(super) fn moment(&mut self, now: ClockReading) -> Moment {
        Moment { bucket_ms: self.bucket_ms, ..self.active_clock.advance(now) }
    }

    /// Lets the next heartbeat go out at the end of the current event, instead of after the usual interval.
    pub(super) fn make_heartbeat_due(&mut self, at: &Moment) {
        self.heartbeat_due = at.active_time;
    }

    fn apply_event(&mut self, at: &Moment, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Tick => {}
            Event::BucketLatency { ms } => self.bucket_ms = ms,

            Event::Received { from, message } => self.receive(at, from, message, effects),
            Event::ControllerReached => self.liveness.delivered(at),
            Event::PeerSuspected { address } => match &mut self.controller_state {
                Some(state) => state.registry.connections_refused(at, &address),
                None => self.election.connections_refused(&address),
            },

            Event::LivenessRead(LivenessObject::Request, request) => {
                // A broker that gets no answers asks through the bucket whether the controller is alive.
                if self.vouches_for_controller(at) {
                    self.liveness.request_read(at, request, self.view.brokers.len(), effects);
                }
            }
            Event::LivenessRead(LivenessObject::Response, response) => {
                self.liveness.response_read(at, response, self.election.silent_ms(at), effects);
            }
            Event::LivenessWritten(object) => self.liveness.written(at, object),

            Event::ControllersListed(objects) => {
                let has_newer_controller = self.election.controllers_listed(at, &objects);
                if has_newer_controller {
                    self.make_heartbeat_due(at);
                }
            }
            Event::ControllerCreated { object } => self.controller_object_found(at, &object, effects),
            // Both requests are repeated after some time.
            Event::ControllerListFailed | Event::ControllerCreateFailed { .. } => {}
            Event::EpochRead { request, epoch } => {
                // Both parts read epochs, and each ignores the other's requests.
                self.election.epoch_read(at, request, epoch);
                if let Some(state) = &mut self.controller_state {
                    state.epoch_read(at, request, epoch);
                }
            }

            Event::CatalogApplied { version } => {
                self.catalog_version = self.catalog_version.max(version);
                self.make_heartbeat_due(at);
            }
            Event::CatalogCommitted { version } => {
                if let Some(state) = &mut self.controller_state {
                    state.committed(at, version);
                }
            }
            Event::DataShards { count } => {
                self.data_shards = self.data_shards.max(count);
                if let Some(state) = &mut self.controller_state {
                    state.set_data_shards(self.data_shards);
                }
            }
            Event::ShardSizes(sizes) => {
                if let Some(state) = &mut self.controller_state {
                    state.shard_sizes = sizes.clone();
                }
                self.shard_sizes = sizes;
            }
            Event::FormatStored(format) => self.stored_format = format,

            Event::StoreClockRead { wall_ms } => {
                if let Some(store_ms) = wall_ms {
                    self.clock_monitor.compare_with_store(at.now, store_ms);
                    self.has_compared_clocks = true;
                }
            }

            Event::Drain => self.set_draining(at, true),
            Event::Resume => self.set_draining(at, false),
            Event::Stop => self.stop(at, effects),

            Event::ShardOpened { shard, epoch } => self.shard_opened(at, shard, epoch, effects),
            Event::ShardOpenFailed { shard } => {
                self.ownership.open_failed(shard);
                if shard == CATALOG_SHARD {
                    self.election.catalog_open_failed(at);
                }
            }
            Event::ShardFailed { shard, epoch } => {
                let was_open = self.ownership.handle_failed(shard, epoch, effects);
                if was_open && shard == CATALOG_SHARD {
                    self.step_down(at, effects);
                }
            }
            Event::OwnershipProved { shard, epoch, began } => self.ownership_proved(at, shard, epoch, began),
            Event::WritesStopped { shard, epoch } => {
                self.ownership.writes_stopped(at, shard, epoch, effects);
                if shard == CATALOG_SHARD {
                    self.hand_over_control(at, epoch, effects);
                }
            }
            Event::WritesPending { shard, epoch, since } => self.ownership.set_undurable_since(shard, epoch, since),
            Event::JournalCopies { shard, epoch, copies } => self.ownership.set_journal_copies(shard, epoch, copies),
        }
    }

    /// Starts or ends a drain, resets its waits, and tells the controller.
    fn set_draining(&mut self, at: &Moment, draining: bool) {
        self.draining = draining;
        self.without_shards_since = None;
        self.no_successor_since = None;
        self.make_heartbeat_due(at);
    }

    /// Records that a shard is open. For shard 0, the election goes on to create the controller object.
    fn shard_opened(&mut self, at: &Moment, shard: ShardId, epoch: Epoch, effects: &mut Vec<Effect>) {
        let was_expected = self.ownership.opened(at, shard, epoch, effects);
        if was_expected && shard == CATALOG_SHARD {
            let id = self.id;
            let incarnation = self.identity.incarnation;
            let address = self.identity.address.clone();
            self.election.catalog_opened(at, ControllerRef { epoch, id, incarnation, address });
        }
    }

    /// Renews this broker's lease on a shard. A proof for shard 0 also lets the controller renew the leases that it grants.
    fn ownership_proved(&mut self, at: &Moment, shard: ShardId, epoch: Epoch, began: ClockReading) {
        self.ownership.proved(at, shard, epoch, began);
        if shard == CATALOG_SHARD
            && let Some(state) = &mut self.controller_state
            && state.controller.epoch == epoch
        {
            state.proved(began);
            self.make_heartbeat_due(at);
        }
    }

    /// Handles the controller object that the bucket has after an attempt to create one. If the object names this broker, this
    /// broker becomes the controller.
    fn controller_object_found(&mut self, at: &Moment, object: &ControllerRef, effects: &mut Vec<Effect>) {
        // These are read first, because `object_created` changes them.
        let known_since = self.election.known_since;
        let predecessor = self.election.controller.clone().map(|controller| Predecessor { controller, known_since });
        let was_creating = self.election.is_creating();

        let is_elected = self.election.object_created(at, object);
        if is_elected {
            self.become_controller(at, object, predecessor, effects);
            return;
        }

        let has_lost_election = was_creating && self.ownership.epoch(CATALOG_SHARD) == Some(object.epoch);
        if has_lost_election {
            // Another broker has the controller object for this epoch, so this one gives up shard 0.
            self.ownership.handle_failed(CATALOG_SHARD, object.epoch, effects);
            self.step_down(at, effects);
        }
    }

    fn become_controller(
        &mut self,
        at: &Moment,
        object: &ControllerRef,
        predecessor: Option<Predecessor>,
        effects: &mut Vec<Effect>,
    ) {
        self.ownership.confirm_catalog();
        let timing = self.timing.clone();
        let view = self.view.clone();
        let mut state = ControllerState::new(at, timing, object.clone(), view, predecessor, self.data_shards);
        state.shard_sizes = self.shard_sizes.clone();
        self.controller_state = Some(state);
        self.make_heartbeat_due(at);

        effects.push(Effect::BecameController { epoch: object.epoch });
        for broker in self.view.brokers.values() {
            if broker.address != object.address {
                let message = Message::Newest(Some(object.clone()));
                effects.push(Effect::Send { to: broker.address.clone(), message });
            }
        }
    }

    /// Ends the work as controller, after shard 0 was lost or released.
    pub(super) fn step_down(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        match self.controller_state.take() {
            Some(state) => {
                self.election.stepped_down(at, state.had_followers);
                effects.push(Effect::SteppedDown { epoch: state.controller.epoch });
            }
            None => self.election.resume_following(at),
        }
    }

    fn hand_over_control(&mut self, at: &Moment, epoch: Epoch, effects: &mut Vec<Effect>) {
        self.notify_successor(at, epoch, effects);
        self.step_down(at, effects);
    }

    fn notify_successor(&self, at: &Moment, epoch: Epoch, effects: &mut Vec<Effect>) {
        let Some(state) = &self.controller_state else { return };
        if state.controller.epoch == epoch
            && let Some(incarnation) = state.successor(at)
            && let Some(successor) = state.registry.get(incarnation)
        {
            let to = successor.heartbeat.broker.address.clone();
            effects.push(Effect::Send { to, message: Message::Resign { controller: epoch } });
        }
    }

    fn stop(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        self.draining = true;
        self.release_all_shards(at, effects);
        self.stopped = true;
        self.send_heartbeat(at, effects);
    }

    pub(super) fn release_all_shards(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        let catalog_epoch = self.ownership.epoch(CATALOG_SHARD);
        self.ownership.release_all(effects);
        if let Some(epoch) = catalog_epoch {
            self.notify_successor(at, epoch, effects);
            self.step_down(at, effects);
        }
    }

    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// This broker's id, once it is registered.
    pub fn id(&self) -> Option<BrokerId> {
        self.id
    }

    pub fn controller(&self) -> Option<&ControllerRef> {
        self.election.controller.as_ref()
    }

    /// Whether several heartbeats had no answer.
    pub fn misses_controller(&mut self, now: ClockReading) -> bool {
        let at = self.moment(now);
        self.election.misses_controller(&at)
    }

    /// Whether the controller is alive and this broker has no contact with it, so that an operator has to act.
    pub fn is_isolated(&mut self, now: ClockReading) -> bool {
        let at = self.moment(now);
        self.election.silent_ms(&at) >= self.timing.failover_ms && self.liveness.is_isolated(&at)
    }

    /// The epoch in which this broker is the controller, as far as it knows.
    pub fn controller_epoch(&self) -> Option<Epoch> {
        self.controller_state.as_ref().map(|state| state.controller.epoch)
    }

    /// Data shards without an owner; 0 unless this broker is the controller.
    pub fn unserved_shards(&self) -> usize {
        let Some(state) = &self.controller_state else { return 0 };
        state.assignments.keys().filter(|shard| !self.view.shards.contains_key(shard)).count()
    }

    /// The epoch in which this broker serves a shard. Writes in that epoch may be acknowledged once they are durable.
    pub fn active(&self, shard: ShardId) -> Option<Epoch> {
        self.ownership.active(shard)
    }

    /// Whether reads of a shard may be answered. Check it after the request has arrived.
    pub fn may_read(&self, shard: ShardId, now: ClockReading) -> bool {
        self.read_lease(shard, now).is_some()
    }

    /// The lease for reads of a shard. The caller may rely on its copy until [`Self::handle`] next returns an effect.
    pub fn read_lease(&self, shard: ShardId, now: ClockReading) -> Option<Lease> {
        if self.stopped { None } else { self.ownership.lease(shard, now) }
    }

    pub fn read_leases(&self, now: ClockReading) -> impl Iterator<Item = (ShardId, Lease)> {
        self.ownership.shards().filter_map(move |shard| Some((shard, self.read_lease(shard, now)?)))
    }

    /// Whether the local catalog is complete enough to rely on. Otherwise new connections are not served.
    pub fn has_lease(&self, now: ClockReading) -> bool {
        self.catalog_lease.is_some_and(|lease| lease.holds(now)) && !self.stopped
    }

    /// The lease behind [`has_lease`](Self::has_lease). The caller may keep it for as long as a [`Self::read_lease`].
    pub fn catalog_lease(&self) -> Option<Lease> {
        if self.stopped { None } else { self.catalog_lease }
    }

    /// The shards whose leases arrive late, with their epochs. Shard 0 in epoch 0 stands for the lease on the catalog.
    pub fn late_leases(&self) -> impl Iterator<Item = ((ShardId, Epoch), LateLease)> {
        let mut leases = Vec::new();
        if !self.stopped {
            if let Some(late_lease) = self.late_catalog_lease {
                leases.push((CATALOG_LEASE_KEY, late_lease));
            }
            leases.extend(self.ownership.late_leases());
        }
        leases.into_iter()
    }

    /// The cluster's time (ms since 1970).
    pub fn cluster_ms(&mut self, now: ClockReading) -> i64 {
        self.clock_monitor.now_ms(now)
    }

    /// How far the cluster's time is ahead of this machine's wall clock (ms).
    pub fn skew_ms(&self, now: ClockReading) -> i64 {
        self.clock_monitor.skew_ms(now)
    }

    /// Whether [`Event::Drain`] is complete: no shard is left, or no broker can take the remaining ones.
    pub fn is_drained(&self) -> bool {
        self.is_drained
    }

    pub fn is_draining(&self) -> bool {
        self.draining
    }

    /// Whether the wall clock can be trusted. Otherwise this broker has no shards.
    pub fn is_clock_trusted(&self) -> bool {
        self.has_compared_clocks && self.clock_monitor.is_trusted()
    }
}
