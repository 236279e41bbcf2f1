//! The live state of one partition in one share group.
//!
//! A partition does not write by itself. It puts itself on the work queue of the group's task, which then calls
//! [`LivePartition::take_work`] and [`LivePartition::finish_write`].
//!
//! Sessions *subscribe* to the partition. Each is identified by its [`ReadyQueue`]. A session that finds none *waits*,
//! until the partition has records again and adds itself to the queue.
//!
//! A separate task writes [dead letters](super::dead_letters), and then finishes the failed records.

mod progress;

use std::ops::Range;
use std::sync::Arc;

use lockgate_common::tasks::essential;
use lockgate_log::store::{Offset, PartitionId};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

pub(super) use self::progress::Confirmation;
use self::progress::WriteProgress;
use super::Broker;
use super::ShareStateWrite;
use super::group::{GroupRules, LiveGroup};
use super::ready::ReadyQueue;
use super::watched_log::WatchedLog;
use crate::state::{DeliveryConfig, SharePartition, Snapshot};

pub(super) struct LivePartition {
    pub(super) group: Arc<LiveGroup>,
    pub(super) log: Arc<WatchedLog>,
    inner: Mutex<Inner>,
}

struct Inner {
    phase: Phase,
    /// The sessions that use the partition. The one that has waited longest comes first.
    subscribers: Vec<Subscriber>,
    is_on_work_queue: bool,
}

enum Phase {
    NotLoaded,
    Loaded(Loaded),
    /// The log was closed, the coordinator has refused a write, or the partition is unused. Sessions that still need
    /// the partition have to subscribe to a new `LivePartition`.
    Closed,
}

struct Loaded {
    state: SharePartition,
    /// The epoch that the coordinator gave with the load. It refuses writes with an outdated one.
    state_epoch: u64,
    progress: WriteProgress,
    dead_letter_task: Option<AbortOnDropHandle<()>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Stored,
    Failed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StateOrigin {
    Coordinator,
    OffsetReset,
}

struct Subscriber {
    queue: Arc<ReadyQueue>,
    /// Whether the session is to be woken for the next records.
    is_waiting: bool,
}

/// Keeps a partition live for a session.
pub(super) struct Subscription {
    pub(super) live: Arc<LivePartition>,
    queue: Arc<ReadyQueue>,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut inner = self.live.inner.lock();
        if let Some(at) = inner.position(&self.queue) {
            inner.subscribers.remove(at);
        }
        self.live.schedule_if_due(&mut inner);
    }
}

/// The answer to a fetch that asks the partition for records.
pub(super) enum NextRead {
    Offsets(Range<Offset>),
    /// There are no records now. The session is woken when there are some.
    Nothing,
    /// The state is closed or not loaded.
    Closed,
}

impl Inner {
    fn position(&self, queue: &Arc<ReadyQueue>) -> Option<usize> {
        self.subscribers.iter().position(|subscriber| Arc::ptr_eq(&subscriber.queue, queue))
    }

    /// Marks a session as waiting for records, and moves it to the end of the line.
    fn add_waiter(&mut self, queue: &Arc<ReadyQueue>) {
        if let Some(at) = self.position(queue) {
            let subscriber = self.subscribers.remove(at);
            self.subscribers.push(Subscriber { is_waiting: true, ..subscriber });
        }
    }

    fn has_waiting_session(&self) -> bool {
        self.subscribers.iter().any(|subscriber| subscriber.is_waiting)
    }

    /// Adds the partition to the queues of the waiting sessions in turn, until one of them has a sleeping fetch to wake.
    fn offer_to_waiting_sessions(&mut self, id: PartitionId) {
        for subscriber in self.subscribers.iter_mut().filter(|subscriber| subscriber.is_waiting) {
            subscriber.is_waiting = false;
            let has_woken_fetch = subscriber.queue.push(id);
            if has_woken_fetch {
                return;
            }
        }
    }

    /// Whether the group's task has a state or dead letters to write.
    fn has_work(&self) -> bool {
        let Phase::Loaded(loaded) = &self.phase else { return false };
        loaded.progress.is_write_due() || loaded.has_new_dead_letters()
    }

    /// Whether the partition can be dropped without losing a subscriber, an unstored change, a lock, a delay or a dead letter.
    fn is_unused(&self) -> bool {
        match &self.phase {
            Phase::NotLoaded => self.subscribers.is_empty(),
            Phase::Loaded(loaded) => {
                self.subscribers.is_empty() && !loaded.progress.has_unstored_change() && loaded.state.is_idle()
            }
            Phase::Closed => true,
        }
    }
}

impl Loaded {
    fn new(state: SharePartition, state_epoch: u64, origin: StateOrigin) -> Self {
        let mut progress = WriteProgress::default();
        if origin == StateOrigin::OffsetReset {
            progress.add_change();
        }
        Self { state, state_epoch, progress, dead_letter_task: None }
    }

    /// Makes a write due if the state has changed since the last call.
    fn note_change(&mut self) {
        let has_changed = self.state.take_change();
        if has_changed {
            self.progress.add_change();
        }
    }

    /// Builds the write that carries all changes and checks so far, and notes it as sent.
    fn begin_write(&mut self, id: PartitionId) -> ShareStateWrite {
        let sequence = self.progress.mark_all_sent();
        // Without a change, the write only checks the state epoch.
        let snapshot = if self.progress.has_unstored_change() { Some(self.state.snapshot()) } else { None };
        ShareStateWrite { topic: id.topic, partition: id.index, state_epoch: self.state_epoch, sequence, snapshot }
    }

    /// Whether dead letters are due, and no task is writing any.
    fn has_new_dead_letters(&self) -> bool {
        self.dead_letter_task.is_none() && self.state.dead_letters().next().is_some()
    }
}

impl LivePartition {
    pub(super) fn new(group: Arc<LiveGroup>, log: Arc<WatchedLog>) -> Arc<Self> {
        let inner = Inner { phase: Phase::NotLoaded, subscribers: Vec::with_capacity(1), is_on_work_queue: false };
        Arc::new(Self { group, log, inner: Mutex::new(inner) })
    }

    pub(super) fn id(&self) -> PartitionId {
        self.log.partition.id()
    }

    pub(super) fn subscribe(self: &Arc<Self>, queue: &Arc<ReadyQueue>) -> Subscription {
        self.inner.lock().subscribers.push(Subscriber { queue: queue.clone(), is_waiting: false });
        Subscription { live: self.clone(), queue: queue.clone() }
    }

    pub(super) fn needs_load(&self) -> bool {
        matches!(self.inner.lock().phase, Phase::NotLoaded)
    }

    pub(super) fn is_closed(&self) -> bool {
        matches!(self.inner.lock().phase, Phase::Closed)
    }

    /// Sets the loaded state. One that does not come from the coordinator has yet to be stored there.
    pub(super) fn load(
        self: &Arc<Self>,
        snapshot: &Snapshot,
        log_offsets: Range<Offset>,
        state_epoch: u64,
        origin: StateOrigin,
    ) {
        let state = SharePartition::new(snapshot, log_offsets, Instant::now().into_std());
        let mut loaded = Loaded::new(state, state_epoch, origin);

        let rules = self.group.rules();
        let mut inner = self.inner.lock();
        if matches!(inner.phase, Phase::NotLoaded) {
            self.account_for_change(&mut loaded, &rules.delivery);
            inner.phase = Phase::Loaded(loaded);
            self.schedule_if_due(&mut inner);
        }
    }

    /// Moves the state's counters into the metrics, and makes a write due if the state has changed.
    fn account_for_change(&self, loaded: &mut Loaded, config: &DeliveryConfig) {
        self.report_counters(&mut loaded.state, config);
        loaded.note_change();
    }

    /// Schedules a check. If the coordinator finds that the stored state was reset or deleted, the partition is closed.
    pub(super) fn request_check(self: &Arc<Self>) {
        let mut inner = self.inner.lock();
        if let Phase::Loaded(loaded) = &mut inner.phase {
            loaded.progress.add_check();
            self.schedule_if_due(&mut inner);
        }
    }

    /// Returns a confirmation of all changes and checks so far, or `None` if the state is not loaded, or closed.
    pub(super) fn confirmation(&self) -> Option<Confirmation> {
        let Phase::Loaded(loaded) = &mut self.inner.lock().phase else { return None };
        Some(loaded.progress.confirmation())
    }

    pub(super) fn inspect(&self, inspect: impl FnOnce(&SharePartition)) {
        if let Phase::Loaded(loaded) = &self.inner.lock().phase {
            inspect(&loaded.state);
        }
    }

    /// Changes the state, then updates metrics and timers, schedules the write and wakes a waiting fetch. Returns `None`
    /// if the state is not loaded, or closed.
    pub(super) fn change<T>(
        self: &Arc<Self>,
        change: impl FnOnce(&mut SharePartition, &DeliveryConfig) -> T,
    ) -> Option<T> {
        let rules = self.group.rules();
        let mut inner = self.inner.lock();
        let Phase::Loaded(loaded) = &mut inner.phase else { return None };

        let result = change(&mut loaded.state, &rules.delivery);
        self.account_for_change(loaded, &rules.delivery);

        if let Some(timeout) = loaded.state.next_timeout(&rules.delivery) {
            self.group.note_timeout(timeout.into());
        }
        self.schedule_if_due(&mut inner);
        self.wake_next_with_lock(&mut inner, &rules);
        Some(result)
    }

    /// Returns where to read the log for up to `max_records` records. If there are none, marks the session as waiting.
    /// It first finishes the records that the log has deleted.
    pub(super) fn next_read(
        self: &Arc<Self>,
        queue: &Arc<ReadyQueue>,
        max_records: u64,
        rules: &GroupRules,
    ) -> NextRead {
        let mut inner = self.inner.lock();
        let Phase::Loaded(loaded) = &mut inner.phase else { return NextRead::Closed };

        // The bounds are read under the lock. So records that arrive afterwards find the session marked as waiting, and wake it.
        let bounds = self.log.partition.bounds();
        loaded.state.advance_log_start(bounds.log_start);
        loaded.note_change();

        let readable_end = bounds.visible_end(rules.isolation);
        let next_read = match offsets_to_read(&loaded.state, readable_end, max_records, &rules.delivery) {
            Some(offsets) => NextRead::Offsets(offsets),
            None => {
                inner.add_waiter(queue);
                NextRead::Nothing
            }
        };
        self.schedule_if_due(&mut inner);
        next_read
    }

    /// Makes the next change wake a session, although there are records for it already.
    pub(super) fn wait_for_more(&self, queue: &Arc<ReadyQueue>) {
        self.inner.lock().add_waiter(queue);
    }

    /// Wakes one sleeping fetch, if there are records for it.
    pub(super) fn wake_next(&self) {
        let rules = self.group.rules();
        self.wake_next_with_lock(&mut self.inner.lock(), &rules);
    }

    fn wake_next_with_lock(&self, inner: &mut Inner, rules: &GroupRules) {
        let Phase::Loaded(loaded) = &inner.phase else { return };
        if inner.has_waiting_session() && self.has_acquirable_records(&loaded.state, rules) {
            inner.offer_to_waiting_sessions(self.id());
        }
    }

    fn has_acquirable_records(&self, state: &SharePartition, rules: &GroupRules) -> bool {
        let readable_end = self.log.partition.bounds().visible_end(rules.isolation);
        state.acquirable(readable_end, &rules.delivery) > 0
    }

    /// Adds the partition to the ready queues of all sessions, even without records, so that their fetches notice an error.
    pub(super) fn wake_all(&self) {
        for subscriber in &self.inner.lock().subscribers {
            subscriber.queue.push(self.id());
        }
    }

    /// Drops the state. Acknowledgements that wait are not confirmed.
    pub(super) fn close(self: &Arc<Self>) {
        let mut inner = self.inner.lock();
        if matches!(inner.phase, Phase::Closed) {
            return;
        }

        inner.phase = Phase::Closed;
        self.schedule_if_due(&mut inner);
        drop(inner);
        self.wake_all();
    }

    /// Closes the partition if it is unused. Returns whether it is closed now.
    pub(super) fn close_if_unused(&self) -> bool {
        let mut inner = self.inner.lock();
        let is_unused = inner.is_unused();
        if is_unused {
            inner.phase = Phase::Closed;
        }
        is_unused
    }

    /// Puts the partition into the work queue if the group's task has to write something for it, or to remove it.
    fn schedule_if_due(self: &Arc<Self>, inner: &mut Inner) {
        if !inner.is_on_work_queue && (inner.has_work() || inner.is_unused()) {
            inner.is_on_work_queue = true;
            self.group.schedule(self.clone());
        }
    }

    /// Called by the group's task when it takes the partition out of the work queue. Starts a task for dead letters that are due,
    /// and returns the write to send to the coordinator, if one is due.
    pub(super) fn take_work(self: &Arc<Self>, broker: &Arc<dyn Broker>) -> Option<ShareStateWrite> {
        let mut inner = self.inner.lock();
        inner.is_on_work_queue = false;
        let Phase::Loaded(loaded) = &mut inner.phase else { return None };

        if loaded.has_new_dead_letters() {
            let task = tokio::spawn(essential("dead letters", self.clone().archive(broker.clone())));
            loaded.dead_letter_task = Some(AbortOnDropHandle::new(task));
        }

        if loaded.progress.is_write_due() { Some(loaded.begin_write(self.id())) } else { None }
    }

    /// Takes the outcome of the write with this sequence number. Writes can finish out of order.
    pub(super) fn finish_write(self: &Arc<Self>, sequence: u64, outcome: WriteOutcome) {
        let mut inner = self.inner.lock();
        let Phase::Loaded(loaded) = &mut inner.phase else { return };

        match outcome {
            WriteOutcome::Stored => loaded.progress.confirm_up_to(sequence),
            WriteOutcome::Failed => loaded.progress.note_failed_write(sequence),
        }

        self.schedule_if_due(&mut inner);
    }

    /// Writes the dead letters that are due, and then finishes their records.
    async fn archive(self: Arc<Self>, broker: Arc<dyn Broker>) {
        let mut due_ranges = Vec::new();
        self.inspect(|state| due_ranges.extend(state.dead_letters()));
        let ranges_without_letters =
            super::dead_letters::write(&broker, &self.group.name, &self.log.topic, &self.log.partition, &due_ranges)
                .await;

        self.group.refresh_rules(broker.as_ref());
        self.change(|state, _| {
            // Both calls finish only records that still wait for a letter. `discard` also counts them, so it comes first.
            for range in ranges_without_letters {
                state.discard(range.offsets);
            }
            for range in due_ranges {
                state.archive(range.offsets);
            }
        });
        self.forget_dead_letter_task();
    }

    /// Lets another task start, for the dead letters that have become due in the meantime.
    fn forget_dead_letter_task(self: &Arc<Self>) {
        let mut inner = self.inner.lock();
        if let Phase::Loaded(loaded) = &mut inner.phase {
            loaded.dead_letter_task = None;
            self.schedule_if_due(&mut inner);
        }
    }
}

/// Returns offsets that contain up to `max_records` acquirable records, or `None` if there are no such records.
fn offsets_to_read(
    state: &SharePartition,
    readable_end: Offset,
    max_records: u64,
    config: &DeliveryConfig,
) -> Option<Range<Offset>> {
    let record_count = state.acquirable(readable_end, config).min(max_records);
    if record_count == 0 {
        return None;
    }
    let from = state.next_offset(config)?;

    // Released records may be far apart, so the range is doubled until it has enough.
    let mut len = record_count as Offset;
    while state.acquirable(from.saturating_add(len), config) < record_count {
        len = len.saturating_mul(2);
    }
    Some(from..from.saturating_add(len))
}
