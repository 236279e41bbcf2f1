//! The simulated cluster: a queue of events in simulated time, and the effects of the state machines.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::super::journal::{JournalRow, Sequence};
use super::super::{
    Address, ClockReading, ClusterNode, ClusterTiming, ControllerRef, Effect, Epoch, Event, LivenessNote,
    LivenessObject, Message, ShardId, SuspicionCause,
};
use super::bucket::{Bucket, RecordNumber, WriteOp};
use super::checker::InvariantChecker;
use super::host::{Host, HostInput, OpenShard, START_MS};
use super::mutation::Mutation;
use super::network::ProcessStatus;

/// A request to the bucket.
#[derive(Clone, Debug)]
pub(super) enum BucketRequest {
    Raise { shard: ShardId, expected: Epoch },
    Fence { shard: ShardId, epoch: Epoch },
    Replay { shard: ShardId, epoch: Epoch },
    Put { shard: ShardId, epoch: Epoch, id: u64, writes: Writes, began: ClockReading, attempts: u32 },
    Prove { shard: ShardId, epoch: Epoch, began: ClockReading },
    ReadEpoch { shard: ShardId, request: u64 },
    List,
    Create(ControllerRef),
    ReadLiveness(LivenessObject),
    WriteLiveness(LivenessObject, LivenessNote),
    Clock,
}

/// Result of a request to the bucket.
#[derive(Clone, Debug)]
pub(super) enum RequestOutcome {
    Event(Event),
    /// The old owner is fenced, and the database can be read. `last`: its last write.
    Replayed {
        shard: ShardId,
        epoch: Epoch,
        last: Sequence,
        end: usize,
        members: Option<JournalRow>,
    },
    Put {
        shard: ShardId,
        epoch: Epoch,
        writes: Writes,
        began: ClockReading,
        written: bool,
    },
}

/// The writes of one object.
pub(super) type Writes = Arc<Vec<(Sequence, WriteOp)>>;

#[derive(Debug)]
pub(super) enum ScheduledEvent {
    HostInput {
        host: usize,
        input: HostInput,
    },
    Arrive {
        host: usize,
        process_number: u64,
        request: BucketRequest,
    },
    /// The store repeats a failed write.
    Resend {
        host: usize,
        process_number: u64,
        request: BucketRequest,
    },
    ScenarioAction(ScenarioAction),
}

/// Faults and other changes in a scenario.
#[derive(Clone, Debug)]
pub(super) enum ScenarioAction {
    Work,
    Kill(usize),
    /// Ends the machine, so that no connection is closed or refused.
    Vanish(usize),
    /// Ends all machines at once.
    PowerCut,
    /// Reports refused connections, whether the broker runs or not.
    Suspect {
        by: usize,
        of: usize,
    },
    Start(usize),
    Pause(usize),
    /// Suspends the machine, which also stops its monotonic clock.
    Suspend(usize),
    Resume(usize),
    Disconnect {
        from: usize,
        to: usize,
    },
    Reconnect {
        from: usize,
        to: usize,
    },
    ShiftWallClock(usize, i64),
    CorrectWallClock(usize),
    ShiftMonotonicClock(usize, u64),
    /// Interrupts the stream of catalog changes, or continues it.
    StallCatalog(usize, bool),
    SlowBucket(u64),
    BucketTimeouts(u32),
    Drain(usize),
    Stop(usize),
    Heal,
}

/// Properties of network and bucket.
#[derive(Clone, Debug)]
pub(super) struct NetworkConditions {
    /// Duration of a request to the bucket (ms).
    pub(super) bucket_ms: u64,
    /// Further duration of a listing of a shard's manifests (ms).
    pub(super) listing_ms: u64,
    /// Shortest and longest duration of the replay when a shard is opened (ms).
    pub(super) replay_ms: (u64, u64),
    /// Probability that a message is lost (per mille).
    pub(super) loss: u32,
    /// Probability that a request takes effect but seems to fail (per mille).
    pub(super) timeouts: u32,
    /// Interval between rounds of writes and reads (ms).
    pub(super) work_ms: u64,
    /// The process of a drained broker ends immediately, together with its connections.
    pub(super) ends_when_drained: bool,
    /// Producers send records.
    pub(super) produces: bool,
}

impl Default for NetworkConditions {
    fn default() -> Self {
        Self {
            bucket_ms: 30,
            listing_ms: 0,
            replay_ms: (300, 1_200),
            loss: 0,
            timeouts: 0,
            work_ms: 20,
            ends_when_drained: false,
            produces: true,
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Setup {
    pub(super) seed: u64,
    pub(super) brokers: usize,
    pub(super) shards: u32,
}

pub(super) struct SimulatedCluster {
    pub(super) time: u64,
    sequence: u64,
    queue: BTreeMap<(u64, u64), ScheduledEvent>,
    pub(super) random: StdRng,
    pub(super) hosts: Vec<Host>,
    pub(super) bucket: Bucket,
    pub(super) checker: InvariantChecker,
    pub(super) conditions: NetworkConditions,
    pub(super) timing: ClusterTiming,
    pub(super) mutation: Option<Mutation>,
    pub(super) data_shards: u32,
    /// Data shards have journal members.
    pub(super) journal: bool,
    /// Number of rows that have named only two members.
    pub(super) rows_of_two: usize,
    /// All hosts get catalog changes in each round of work, instead of a random one.
    pub(super) has_fast_catalog: bool,
    /// Arrival of the last message between two brokers about a shard. These messages keep their order.
    pub(super) journal_arrivals: BTreeMap<(usize, usize, ShardId), u64>,
    /// Interrupted connections, by sender and receiver. The bucket has the last index.
    pub(super) disconnected: Vec<Vec<bool>>,
    /// Addresses of the brokers that others have reported as isolated.
    pub(super) reported_isolated: Vec<Address>,
    /// Suspicions that a controller has acted on.
    pub(super) suspicions: Vec<SuspicionCause>,
    /// Number of messages between brokers.
    pub(super) messages: u64,
    pub(super) records: RecordNumber,
    pub(super) failure: Option<String>,
    pub(super) trace: Option<Vec<String>>,
    pub(super) steps: u64,
}

impl SimulatedCluster {
    pub(super) fn new(setup: Setup) -> Self {
        Self::with_mutation(setup, None)
    }

    pub(super) fn with_mutation(setup: Setup, mutation: Option<Mutation>) -> Self {
        let Setup { seed, brokers, shards: data_shards } = setup;
        let mut timing = ClusterTiming::default();
        assert_eq!(timing.check(), Ok(()));
        if let Some(mutation) = &mutation {
            mutation.alter_timing(&mut timing);
        }
        let mut cluster = Self {
            time: 0,
            sequence: 0,
            queue: BTreeMap::new(),
            random: StdRng::seed_from_u64(seed),
            hosts: (0..brokers).map(|index| Host::new(index, 3)).collect(),
            bucket: Bucket::default(),
            checker: InvariantChecker::default(),
            conditions: NetworkConditions::default(),
            timing,
            mutation,
            data_shards,
            journal: false,
            rows_of_two: 0,
            has_fast_catalog: false,
            journal_arrivals: BTreeMap::new(),
            disconnected: vec![vec![false; brokers + 1]; brokers + 1],
            reported_isolated: Vec::new(),
            suspicions: Vec::new(),
            messages: 0,
            records: 0,
            failure: None,
            trace: None,
            steps: 0,
        };
        for host in 0..brokers {
            let after = cluster.random.random_range(0..300);
            cluster.schedule(after, ScenarioAction::Start(host));
        }
        cluster.schedule(0, ScenarioAction::Work);
        cluster
    }

    pub(super) fn bucket_index(&self) -> usize {
        self.hosts.len()
    }

    pub(super) fn push(&mut self, after: u64, scheduled: ScheduledEvent) {
        self.sequence += 1;
        self.queue.insert((self.time + after, self.sequence), scheduled);
    }

    pub(super) fn schedule(&mut self, after: u64, action: ScenarioAction) {
        self.push(after, ScheduledEvent::ScenarioAction(action));
    }

    /// Removes all planned actions except writes and reads.
    pub(super) fn clear_schedule(&mut self) {
        self.queue.retain(|_, scheduled| !matches!(scheduled, ScheduledEvent::ScenarioAction(action) if !matches!(action, ScenarioAction::Work)));
    }

    pub(super) fn trace_event(&mut self, text: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>7} {}", self.time, text()));
        }
    }

    pub(super) fn check(&mut self, outcome: Result<(), String>) {
        if let Err(what) = outcome
            && self.failure.is_none()
        {
            self.trace_event(|| format!("VIOLATED: {what}"));
            self.failure = Some(what);
        }
    }

    /// Runs until the time `until` (ms), until an invariant is violated, or until `done` returns true.
    pub(super) fn run(&mut self, until: u64, mut done: impl FnMut(&mut Self) -> bool) -> bool {
        while self.failure.is_none() {
            let Some((&(time, _), _)) = self.queue.first_key_value() else { return false };
            if time > until {
                self.time = until;
                return false;
            }
            let Some((_, scheduled)) = self.queue.pop_first() else { return false };
            let is_check_due = self.time / 100 != time / 100;
            self.time = time;
            self.steps += 1;
            match scheduled {
                ScheduledEvent::HostInput { host, input } => self.input(host, input),
                ScheduledEvent::Arrive { host, process_number, request } => self.arrive(host, process_number, request),
                ScheduledEvent::Resend { host, process_number, request } => {
                    match self.process_status(host, process_number) {
                        ProcessStatus::Ended => {}
                        ProcessStatus::Paused => {
                            self.push(100, ScheduledEvent::Resend { host, process_number, request })
                        }
                        ProcessStatus::Running => self.request(host, request),
                    }
                }
                ScheduledEvent::ScenarioAction(action) => self.perform(action),
            }
            if is_check_due && done(self) {
                return true;
            }
        }
        false
    }

    pub(super) fn run_for(&mut self, ms: u64) {
        self.run(self.time + ms, |_| false);
    }

    fn input(&mut self, index: usize, input: HostInput) {
        let host = &mut self.hosts[index];
        if host.node.is_none() {
            return;
        }
        if host.paused {
            // A paused process has only one pending tick, as with a real timer.
            if !matches!(input, HostInput::Tick) || !host.inbox.iter().any(|input| matches!(input, HostInput::Tick)) {
                host.inbox.push_back(input);
            }
            return;
        }
        self.deliver(index, input);
    }

    fn deliver(&mut self, index: usize, input: HostInput) {
        match input {
            HostInput::Tick => {
                self.push(100, ScheduledEvent::HostInput { host: index, input: HostInput::Tick });
                let now = self.now(index);
                let host = &mut self.hosts[index];
                let is_reached =
                    host.reaches_controller && host.node.as_mut().is_some_and(|node| node.misses_controller(now));
                self.event(index, if is_reached { Event::ControllerReached } else { Event::Tick });
                self.maintain_journals(index);
                self.clean_up_logs(index);
            }
            HostInput::Probe { to, left } => self.probe(index, to, left),
            HostInput::Journal(input) => self.journal_input(index, input),
            HostInput::LogFlushed { process_number } => {
                if process_number == self.hosts[index].process_number {
                    self.log_flushed(index);
                }
            }
            HostInput::Message { from, message } => {
                self.event(index, Event::Received { from, message });
            }
            HostInput::RequestOutcome { process_number, done }
                if process_number == self.hosts[index].process_number =>
            {
                self.done(index, done)
            }
            HostInput::RequestOutcome { .. } => {}
        }
    }

    pub(super) fn resume(&mut self, index: usize) {
        let time = self.time;
        self.hosts[index].resume_clock(time);
        self.hosts[index].paused = false;
        let inbox = std::mem::take(&mut self.hosts[index].inbox);
        for input in inbox {
            self.deliver(index, input);
        }
    }

    /// The clocks as seen by the state machine.
    pub(super) fn now(&self, index: usize) -> ClockReading {
        let now = self.hosts[index].now(self.time);
        match self.mutation {
            // Derives the wall clock from the monotonic clock, so that it cannot show a suspension.
            Some(Mutation::WallClockIgnored) => {
                ClockReading { wall_ms: START_MS - 1_000_000 + now.monotonic.as_millis() as i64, ..now }
            }
            _ => now,
        }
    }

    pub(super) fn event(&mut self, index: usize, event: Event) {
        let now = self.now(index);
        if !matches!(
            event,
            Event::Tick
                | Event::ControllerReached
                | Event::LivenessRead(..)
                | Event::OwnershipProved { .. }
                | Event::Received { message: Message::Heartbeat(_) | Message::Answer(_), .. }
        ) {
            self.trace_event(|| format!("{index} <- {event:?}"));
        }
        let Some(node) = &mut self.hosts[index].node else { return };
        let effects = node.handle(now, event);
        if let Some(mutation) = &self.mutation {
            mutation.alter_node(node);
        }
        let believed = node.controller().map_or(0, |controller| controller.epoch);
        let checked = self.checker.believes(index, self.hosts[index].process_number, believed);
        self.check(checked);
        for effect in effects {
            self.effect(index, effect);
        }
    }

    fn effect(&mut self, index: usize, effect: Effect) {
        if !matches!(
            effect,
            Effect::ProveShard { .. } | Effect::ReadLiveness(_) | Effect::Send { message: Message::Heartbeat(_), .. }
        ) {
            self.trace_event(|| format!("{index} -> {}", describe(&effect)));
        }
        match effect {
            Effect::Send { to, message } => self.send(index, &to, message),
            Effect::ListControllers => self.request(index, BucketRequest::List),
            Effect::CreateController(object) => self.request(index, BucketRequest::Create(object)),
            Effect::ReadLiveness(object) => self.request(index, BucketRequest::ReadLiveness(object)),
            Effect::WriteLiveness(object, note) => self.request(index, BucketRequest::WriteLiveness(object, note)),
            Effect::PeerIsolated { address } => self.reported_isolated.push(address),
            Effect::BrokerSuspected { cause, .. } => self.suspicions.push(cause),
            Effect::ReadEpoch { shard, request } => self.request(index, BucketRequest::ReadEpoch { shard, request }),
            Effect::OpenShard { shard, expected } => {
                self.hosts[index].opening.insert(shard, expected);
                self.request(index, BucketRequest::Raise { shard, expected });
            }
            Effect::ProveShard { shard, epoch } => {
                let began = self.now(index);
                self.request(index, BucketRequest::Prove { shard, epoch, began });
            }
            Effect::StopWrites { shard, epoch } => {
                if let Some(handle) = self.handle(index, shard, epoch) {
                    handle.stopping = true;
                    self.remove_members(index, shard);
                    self.write(index, shard);
                }
            }
            Effect::CloseShard { shard, epoch } => {
                if self.handle(index, shard, epoch).is_some() {
                    self.hosts[index].handles.remove(&shard);
                }
            }
            Effect::ReadStoreClock => self.request(index, BucketRequest::Clock),
            Effect::ShardActive { shard, epoch } => self.activate(index, shard, epoch),
            Effect::ShardLost { shard, epoch } => {
                if let Some(handle) = self.handle(index, shard, epoch) {
                    handle.active = false;
                }
            }
            Effect::BecameController { epoch } => {
                let checked = self.checker.became_controller(index, epoch);
                self.check(checked);
            }
            Effect::CatalogReplicated { version } => self.catalog_replicated(version),
            Effect::DrainedChanged => {
                let host = &mut self.hosts[index];
                host.drained = host.node.as_ref().is_some_and(ClusterNode::is_drained);
                if host.drained && self.conditions.ends_when_drained {
                    self.end(index);
                }
            }
            Effect::Refused { reason, .. } => self.hosts[index].refused = Some(reason),
            Effect::ViewChanged => self.forget_old_tails(index),
            Effect::SteppedDown { .. } | Effect::Registered { .. } => {}
        }
    }

    /// Ends a process and loses its last messages.
    fn end(&mut self, index: usize) {
        let address = self.hosts[index].address.clone();
        let is_its = |input: &HostInput| matches!(input, HostInput::Message { from, .. } if *from == address);
        self.queue
            .retain(|_, scheduled| !matches!(scheduled, ScheduledEvent::HostInput { input, .. } if is_its(input)));
        self.schedule(0, ScenarioAction::Kill(index));
    }

    fn activate(&mut self, index: usize, shard: ShardId, epoch: Epoch) {
        let Some(end) = self.handle(index, shard, epoch).map(|handle| handle.high_watermark) else { return };
        self.checker.active(shard, epoch, end);
        let Some(handle) = self.handle(index, shard, epoch) else { return };
        handle.active = true;
        if shard == 0 {
            // The new controller has read the catalog.
            let version = handle.high_watermark as u64;
            self.apply(index, version);
            self.event(index, Event::CatalogCommitted { version });
        }
    }

    pub(super) fn handle(&mut self, index: usize, shard: ShardId, epoch: Epoch) -> Option<&mut OpenShard> {
        self.hosts[index].handles.get_mut(&shard).filter(|handle| handle.epoch == epoch)
    }
}

fn describe(effect: &Effect) -> String {
    match effect {
        Effect::Send { to, message: Message::Answer(answer) } => format!(
            "{to}: answer {} by {} at {}: {:?} {:?} {:?}",
            answer.sequence,
            answer.controller.epoch,
            answer.proof_offset_ms,
            answer.registration,
            answer.granted,
            answer.orders
        ),
        Effect::Send { to, message } => format!("{to}: {message:?}"),
        effect => format!("{effect:?}"),
    }
}
