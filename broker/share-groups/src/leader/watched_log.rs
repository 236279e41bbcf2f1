//! Watches the log of a partition for all share groups that read it.

use std::sync::{Arc, Weak};

use lockgate_catalog::Topic;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_common::tasks::essential;
use lockgate_log::store::{DurableEnd, Offset};
use lockgate_log::{LogError, Partition};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::Broker;
use super::live::LivePartition;
use crate::limits::SHARE_LOG_CHECK_INTERVAL;

/// A partition in one leader epoch.
pub(super) struct WatchedLog {
    /// The topic as it was when the partition was looked up. It names the shard whose lease counts.
    pub(super) topic: Arc<Topic>,
    pub(super) partition: Arc<Partition>,
    pub(super) leader_epoch: i32,
    readers: Mutex<Vec<Weak<LivePartition>>>,
}

impl WatchedLog {
    /// Creates a live partition that is told about changes of the log.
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
        let new = Self { topic: topic.clone(), partition, leader_epoch, readers: Mutex::default() };
        new.check(broker.as_ref(), leases)?;

        let mut logs = broker.leader().logs.lock();
        let log = match logs.get(&new.partition.id()) {
            Some(log) if Arc::ptr_eq(&log.partition, &new.partition) && log.leader_epoch == leader_epoch => log.clone(),
            _ => {
                let log = Arc::new(new);
                logs.insert(log.partition.id(), log.clone());
                tokio::spawn(essential("share partition", log.clone().run(broker.clone(), changes)));
                log
            }
        };

        let live = create(log.clone());
        log.readers.lock().push(Arc::downgrade(&live));
        Ok(live)
    }

    /// Whether this broker still leads the partition, and has done so since the log is watched.
    pub(super) fn check(&self, broker: &dyn Broker, leases: &ConfirmedLeases) -> Result<(), LogError> {
        self.check_open()?;
        broker.check_lease(&self.topic, self.partition.id().index, leases)
    }

    pub(super) fn check_open(&self) -> Result<(), LogError> {
        // An epoch of -1 matches any, so this only fails if the partition is not open.
        self.partition.check_epoch(-1)?;
        if self.partition.leader_epoch() == self.leader_epoch { Ok(()) } else { Err(LogError::NotLeader) }
    }

    async fn run(self: Arc<Self>, broker: Arc<dyn Broker>, mut changes: watch::Receiver<DurableEnd>) {
        let mut checks = interval_at(Instant::now() + SHARE_LOG_CHECK_INTERVAL, SHARE_LOG_CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut log_start = self.partition.bounds().log_start;

        while self.check_open().is_ok() {
            tokio::select! {
                changed = changes.changed() => {
                    if changed.is_err() || changes.borrow().failed.is_some() {
                        break;
                    }
                    self.for_each_reader(|live| live.wake_next());
                }
                _ = checks.tick() => {
                    let is_unregistered = self.unregister_if(broker.as_ref(), |readers| readers.is_empty());
                    if is_unregistered {
                        return;
                    }
                    self.check_lease_and_log_start(broker.as_ref(), &mut log_start);
                }
            }
        }

        self.unregister_if(broker.as_ref(), |_| true);
        self.for_each_reader(|live| live.close());
    }

    /// Tells the readers if the lease is lost, or if the log start has moved away from `known_start`.
    fn check_lease_and_log_start(&self, broker: &dyn Broker, known_start: &mut Offset) {
        // The states are kept: if the lease is renewed, members still hold their records.
        if self.check(broker, &ConfirmedLeases::NONE).is_err() {
            self.for_each_reader(|live| live.wake_all());
        }

        let log_start = self.partition.bounds().log_start;
        if log_start != *known_start {
            *known_start = log_start;
            self.for_each_reader(|live| {
                live.change(|state, _| state.advance_log_start(log_start));
            });
        }
    }

    /// Removes the log from the broker's table if its remaining readers meet `condition`, and returns whether they do.
    /// A removed log gets no new readers.
    fn unregister_if(
        self: &Arc<Self>,
        broker: &dyn Broker,
        condition: impl Fn(&[Weak<LivePartition>]) -> bool,
    ) -> bool {
        let id = self.partition.id();
        let mut logs = broker.leader().logs.lock();
        let mut readers = self.readers.lock();
        readers.retain(|live| live.strong_count() > 0);

        if !condition(&readers) {
            return false;
        }

        // The log of a later leader epoch may have replaced this one in the table.
        if logs.get(&id).is_some_and(|log| Arc::ptr_eq(log, self)) {
            logs.remove(&id);
        }
        true
    }

    fn for_each_reader(&self, visit: impl Fn(&Arc<LivePartition>)) {
        for live in self.readers.lock().iter().filter_map(Weak::upgrade) {
            visit(&live);
        }
    }
}
