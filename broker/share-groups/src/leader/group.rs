//! A share group on this broker: its live partitions, its configs, and the work of its [task](super::group_task).
//!
//! A group is created by its first session. Its task removes it when it has neither sessions nor live partitions.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use lockgate_catalog::Topic;
use lockgate_catalog::share_config::OffsetReset;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_common::tasks::essential;
use lockgate_log::store::PartitionId;
use lockgate_log::{IsolationLevel, LogError};
use lockgate_monitoring::metrics::Metrics;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Broker;
use super::group_task::GroupTask;
use super::live::{LivePartition, Subscription};
use super::ready::ReadyQueue;
use super::watched_log::WatchedLog;
use crate::state::DeliveryConfig;

/// The group's configs that concern the leader of a partition.
#[derive(Clone, Copy)]
pub struct GroupRules {
    pub(super) delivery: DeliveryConfig,
    pub(super) isolation: IsolationLevel,
    pub(super) offset_reset: OffsetReset,
    /// The version of the catalog from which these configs were read.
    pub(super) catalog_version: u64,
}

impl GroupRules {
    fn of(broker: &dyn Broker, group: &str) -> Self {
        let image = broker.parts().catalog.image();
        let config = broker.parts().settings.of(group, &image);

        Self {
            delivery: DeliveryConfig {
                lock_duration: config.record_lock_duration,
                delivery_limit: config.delivery_count_limit,
                max_record_locks: config.max_record_locks.try_into().unwrap_or(i32::MAX),
                renewal: config.allows_renewal,
                backoff: config.backoff,
                dead_letters: config.dead_letters.is_some(),
            },
            isolation: if config.is_read_committed {
                IsolationLevel::ReadCommitted
            } else {
                IsolationLevel::ReadUncommitted
            },
            offset_reset: config.offset_reset,
            catalog_version: image.version,
        }
    }

    pub fn lock_duration_ms(&self) -> i32 {
        self.delivery.lock_duration.as_millis().try_into().unwrap_or(i32::MAX)
    }
}

pub struct LiveGroup {
    pub(super) name: Arc<str>,
    pub(super) metrics: Arc<Metrics>,
    /// Loads must not overlap, because each load of a partition fences the one before it.
    pub(super) load_lock: tokio::sync::Mutex<()>,
    pub(super) wake_task: Notify,
    /// It rises only while the table of groups is locked.
    session_count: AtomicUsize,
    partitions: Mutex<HashMap<PartitionId, Arc<LivePartition>>>,
    rules: Mutex<GroupRules>,
    work_queue: Mutex<WorkQueue>,
}

/// The work of the group's task.
#[derive(Default)]
struct WorkQueue {
    /// Partitions with something to store, with dead letters to write, or without users.
    due: VecDeque<Arc<LivePartition>>,
    /// No lock or delay ends earlier.
    earliest_timeout: Option<Instant>,
}

impl LiveGroup {
    fn new(broker: &dyn Broker, name: &str) -> Self {
        Self {
            name: name.into(),
            metrics: broker.parts().metrics.clone(),
            load_lock: Default::default(),
            wake_task: Notify::new(),
            session_count: AtomicUsize::new(0),
            partitions: Mutex::default(),
            rules: Mutex::new(GroupRules::of(broker, name)),
            work_queue: Mutex::default(),
        }
    }

    /// Adds a session, until [`Self::leave`]. The first one starts the group's task.
    pub(super) fn join(broker: &Arc<dyn Broker>, name: &str) -> Arc<Self> {
        let mut groups = broker.leader().groups.lock();
        let group = match groups.get(name) {
            Some(group) => group.clone(),
            None => {
                let group = Arc::new(Self::new(broker.as_ref(), name));
                groups.insert(group.name.clone(), group.clone());
                tokio::spawn(essential("share group", GroupTask::new(broker.clone(), group.clone()).run()));
                group
            }
        };

        group.session_count.fetch_add(1, Ordering::AcqRel);
        group
    }

    /// Removes a session, and wakes the group's task, which removes the group if it is unused now.
    pub(super) fn leave(&self) {
        self.session_count.fetch_sub(1, Ordering::AcqRel);
        self.wake_task.notify_one();
    }

    fn has_sessions(&self) -> bool {
        self.session_count.load(Ordering::Acquire) > 0
    }

    /// Removes a group without sessions from the broker, unless partitions still have work. Returns whether it did.
    /// A stopping broker does not wait for that work.
    pub(super) fn remove_if_unused(&self, broker: &dyn Broker) -> bool {
        if self.has_sessions() {
            return false;
        }

        // The sessions are checked again under the lock, where none can join.
        let mut groups = broker.leader().groups.lock();
        if self.has_sessions() {
            return false;
        }

        let may_remove = broker.parts().stopping.is_cancelled() || self.partitions.lock().is_empty();
        if may_remove {
            groups.remove(&self.name);
        }
        may_remove
    }

    /// The group's configs as of the last [`Self::refresh_rules`].
    pub fn rules(&self) -> GroupRules {
        *self.rules.lock()
    }

    /// Reads the group's configs again if the catalog has changed, and returns them.
    pub fn refresh_rules(&self, broker: &dyn Broker) -> GroupRules {
        let mut rules = self.rules.lock();
        if rules.catalog_version != broker.parts().catalog.image().version {
            let old_backoff = rules.delivery.backoff;
            *rules = GroupRules::of(broker, &self.name);
            if rules.delivery.backoff != old_backoff {
                // With the new backoff, running delays may end earlier, so the task has to look at them now.
                self.note_timeout(Instant::now());
            }
        }
        *rules
    }

    pub(super) fn partition(&self, id: PartitionId) -> Option<Arc<LivePartition>> {
        self.partitions.lock().get(&id).cloned()
    }

    pub(super) fn partitions(&self) -> Vec<Arc<LivePartition>> {
        self.partitions.lock().values().cloned().collect()
    }

    /// Subscribes to the live state of a partition. If there is none, it creates an empty one that has to be loaded.
    /// The partition adds itself to the session's `queue` when it has records for it.
    pub(super) fn subscribe(
        self: &Arc<Self>,
        broker: &Arc<dyn Broker>,
        leases: &ConfirmedLeases,
        topic: &Arc<Topic>,
        index: i32,
        queue: &Arc<ReadyQueue>,
    ) -> Result<Subscription, LogError> {
        let id = topic.partition_id(index);
        let mut partitions = self.partitions.lock();
        if let Some(live) = partitions.get(&id) {
            if live.log.check_open().is_ok() && !live.is_closed() {
                live.log.check(broker.as_ref(), leases)?;
                return Ok(live.subscribe(queue));
            }
            // The state or its log is closed, so a new state replaces it.
            live.close();
        }

        let live = WatchedLog::add_reader(broker, leases, topic, index, |log| LivePartition::new(self.clone(), log))?;
        partitions.insert(id, live.clone());
        Ok(live.subscribe(queue))
    }

    /// Removes a partition that is closed, or has neither subscribers nor work.
    pub(super) fn remove_partition_if_unused(&self, live: &Arc<LivePartition>) {
        let mut partitions = self.partitions.lock();
        let is_closed = live.close_if_unused();
        // A newer state of the same partition may have replaced this one.
        if is_closed && partitions.get(&live.id()).is_some_and(|current| Arc::ptr_eq(current, live)) {
            partitions.remove(&live.id());
        }
    }

    /// Closes all partitions, which also ends their references to the group.
    pub(super) fn close(&self) {
        let partitions = std::mem::take(&mut *self.partitions.lock());
        for live in partitions.values() {
            live.close();
        }

        // The partitions are dropped after the work queue's lock is released.
        let due_partitions = std::mem::take(&mut self.work_queue.lock().due);
        drop(due_partitions);
    }

    pub(super) fn schedule(&self, live: Arc<LivePartition>) {
        self.work_queue.lock().due.push_back(live);
        self.wake_task.notify_one();
    }

    pub(super) fn next_due(&self) -> Option<Arc<LivePartition>> {
        self.work_queue.lock().due.pop_front()
    }

    /// Notes that a lock or delay ends at this time. Wakes the group's task if that is earlier than all others.
    pub(super) fn note_timeout(&self, at: Instant) {
        let mut work_queue = self.work_queue.lock();
        if work_queue.earliest_timeout.is_none_or(|earliest| at < earliest) {
            work_queue.earliest_timeout = Some(at);
            self.wake_task.notify_one();
        }
    }

    /// When the group's task has to call [`Self::expire`], or `None` if no lock or delay has been noted.
    pub(super) fn earliest_timeout(&self) -> Option<Instant> {
        self.work_queue.lock().earliest_timeout
    }

    /// Ends the locks and delays whose time is over.
    pub(super) fn expire(&self, now: Instant) {
        // Each `change` below notes the next timeout of its partition again.
        self.work_queue.lock().earliest_timeout = None;
        for live in self.partitions() {
            live.change(|state, config| state.expire(config, now.into_std()));
        }
    }
}
