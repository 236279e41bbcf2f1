//! Watches the log of a partition for all share groups that read it.
//!
//! A log's *readers* are the groups' [`LivePartition`]s. One task for each log wakes them when records arrive, and
//! closes them when the partition fails, is closed, or gets another leader epoch. It also ends when no reader is left.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use lockgate_catalog::Topic;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_common::tasks::essential;
use lockgate_log::store::{DurableEnd, Offset, PartitionId};
use lockgate_log::{LogError, Partition};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::Broker;
use super::live::LivePartition;
use crate::limits::SHARE_LOG_CHECK_INTERVAL;

/// With this epoch, `check_epoch` checks only that the partition is open.
const ANY_LEADER_EPOCH: i32 = -1;

/// A partition in one leader epoch.
pub(super) struct WatchedLog {
    /// The topic as it was when the partition was looked up. It determines which lease covers the partition.
    pub(super) topic: Arc<Topic>,
    pub(super) partition: Arc<Partition>,
    pub(super) leader_epoch: i32,
    readers: Mutex<Vec<Weak<LivePartition>>>,
}

/// Why a log is no longer watched.
enum WatchEnd {
    /// No reader was left, and the log has been unregistered.
    Unused,
    /// The partition has failed, is closed, or has another leader epoch.
    PartitionLost,
}

impl WatchedLog {
    /// Creates a reader with `create`, and adds it to the partition's watched log. The first reader starts the log's task.
    pub(super) fn add_reader(
        broker: &Arc<dyn Broker>,
        leases: &ConfirmedLeases,
        topic: &Arc<Topic>,
        index: i32,
        create: impl FnOnce(Arc<Self>) -> Arc<LivePartition>,
    ) -> Result<Arc<LivePartition>, LogError> {
        let partition = broker.partition(topic, index)?;
        let changes = partition.watch();
        let leader_epoch = partition.leader_epoch();
        let new_log = Self { topic: topic.clone(), partition, leader_epoch, readers: Mutex::default() };
        new_log.check(broker.as_ref(), leases)?;

        let mut logs = broker.leader().logs.lock();
        let log = match logs.get(&new_log.partition.id()) {
            Some(log) if log.is_same_as(&new_log) => log.clone(),
            // The partition is not watched yet, or it has been reopened or has a new leader epoch.
            _ => {
                let log = Arc::new(new_log);
                logs.insert(log.partition.id(), log.clone());
                tokio::spawn(essential("share partition", log.clone().run(broker.clone(), changes)));
                log
            }
        };

        let live = create(log.clone());
        log.readers.lock().push(Arc::downgrade(&live));
        Ok(live)
    }

    fn is_same_as(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.partition, &other.partition) && self.leader_epoch == other.leader_epoch
    }

    /// Fails unless the partition is still open in the same leader epoch, and this broker has its lease.
    pub(super) fn check(&self, broker: &dyn Broker, leases: &ConfirmedLeases) -> Result<(), LogError> {
        self.check_open()?;
        broker.check_lease(&self.topic, self.partition.id().index, leases)
    }

    /// Fails unless the partition is still open in the same leader epoch.
    pub(super) fn check_open(&self) -> Result<(), LogError> {
        self.partition.check_epoch(ANY_LEADER_EPOCH)?;
        if self.partition.leader_epoch() == self.leader_epoch { Ok(()) } else { Err(LogError::NotLeader) }
    }

    /// The log's task. `changes` reports new records, and a failure of the partition.
    async fn run(self: Arc<Self>, broker: Arc<dyn Broker>, mut changes: watch::Receiver<DurableEnd>) {
        match self.keep_readers_informed(broker.as_ref(), &mut changes).await {
            WatchEnd::Unused => {}
            WatchEnd::PartitionLost => {
                self.unregister(&mut broker.leader().logs.lock());
                self.for_each_reader(|live| live.close());
            }
        }
    }

    /// Wakes one fetch of each reader when records arrive, and checks the lease and the log start offset at intervals.
    async fn keep_readers_informed(
        self: &Arc<Self>,
        broker: &dyn Broker,
        changes: &mut watch::Receiver<DurableEnd>,
    ) -> WatchEnd {
        let mut checks = interval_at(Instant::now() + SHARE_LOG_CHECK_INTERVAL, SHARE_LOG_CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut log_start = self.partition.bounds().log_start;

        while self.check_open().is_ok() {
            tokio::select! {
                changed = changes.changed() => {
                    if changed.is_err() || changes.borrow().failed.is_some() {
                        return WatchEnd::PartitionLost;
                    }
                    self.for_each_reader(|live| live.wake_next());
                }
                _ = checks.tick() => {
                    let is_unregistered = self.unregister_if_unused(broker);
                    if is_unregistered {
                        return WatchEnd::Unused;
                    }
                    self.wake_readers_if_lease_is_lost(broker);
                    log_start = self.pass_on_log_start(log_start);
                }
            }
        }
        WatchEnd::PartitionLost
    }

    /// Without the lease, all fetches are woken to report the error. The readers are not closed, so that members
    /// still hold their records if the lease is renewed.
    fn wake_readers_if_lease_is_lost(&self, broker: &dyn Broker) {
        if self.check(broker, &ConfirmedLeases::NONE).is_err() {
            self.for_each_reader(|live| live.wake_all());
        }
    }

    /// Tells the readers the log start offset, if it is no longer `previous_start`. Returns the current one.
    fn pass_on_log_start(&self, previous_start: Offset) -> Offset {
        let log_start = self.partition.bounds().log_start;
        if log_start != previous_start {
            self.for_each_reader(|live| {
                live.change(|state, _| state.advance_log_start(log_start));
            });
        }
        log_start
    }

    /// Forgets the readers that were dropped. If none is left, unregisters the log and returns true.
    fn unregister_if_unused(self: &Arc<Self>, broker: &dyn Broker) -> bool {
        let mut logs = broker.leader().logs.lock();
        let mut readers = self.readers.lock();
        readers.retain(|live| live.strong_count() > 0);
        if !readers.is_empty() {
            return false;
        }

        self.unregister(&mut logs);
        true
    }

    /// Removes the log from the broker's table, so that it gets no new readers.
    fn unregister(self: &Arc<Self>, logs: &mut HashMap<PartitionId, Arc<Self>>) {
        let id = self.partition.id();
        // The log of a later leader epoch may have replaced this one in the table.
        if logs.get(&id).is_some_and(|log| Arc::ptr_eq(log, self)) {
            logs.remove(&id);
        }
    }

    fn for_each_reader(&self, visit: impl Fn(&Arc<LivePartition>)) {
        for live in self.readers.lock().iter().filter_map(Weak::upgrade) {
            visit(&live);
        }
    }
}
