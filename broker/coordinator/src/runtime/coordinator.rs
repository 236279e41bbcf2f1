//! The life cycle that all coordinators share: they own partitions of their topic, load them, and refuse pending
//! requests when a partition is lost.
//!
//! When the outcome of an append is unknown, the entries in memory may differ from the log, so the partition is
//! unloaded and loaded again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use kafka_protocol::ResponseError;
use lockgate_catalog::acl::ResourceType;
use lockgate_common::tasks::essential;
use lockgate_log::LogError;
use lockgate_log::store::StoreError;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::holders::Admission;
use super::partition::{CoordinatorEntry, CoordinatorPartition, CoordinatorState};
use super::partitions::{CoordinatorPartitions, PartitionOwnership};
use super::state_log::StateLog;

const CONCURRENT_LOADS: usize = 4;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The log, partitions and tasks of one coordinator.
pub struct CoordinatorRuntime<T> {
    pub log: Arc<dyn StateLog>,
    pub partitions: CoordinatorPartitions<T>,
    pub admission: Admission,
    /// Changes that are being stored. They finish even if their client disconnects.
    pub tasks: TaskTracker,
    /// Only a single broker sets this.
    is_in_first_open_attempt: AtomicBool,
    partitions_to_reload: Mutex<Vec<FailedPartition>>,
    reload_needed: Notify,
}

#[derive(PartialEq, Eq)]
struct FailedPartition {
    index: i32,
    entries: StaleEntries,
}

#[derive(PartialEq, Eq)]
enum StaleEntries {
    StillLoaded { load_epoch: u64 },
    Unloaded,
}

impl<T> CoordinatorRuntime<T> {
    pub fn new(log: Arc<dyn StateLog>, entry_type: ResourceType, max_entries: usize) -> Self {
        Self {
            log,
            partitions: CoordinatorPartitions::default(),
            admission: Admission::new(entry_type, max_entries),
            tasks: TaskTracker::new(),
            is_in_first_open_attempt: AtomicBool::new(false),
            partitions_to_reload: Mutex::default(),
            reload_needed: Notify::new(),
        }
    }

    /// Has a background task unload and load an entry's partition. The caller may hold the entry's lock.
    pub fn schedule_reload(&self, entry: &CoordinatorEntry<T>) {
        let entries = StaleEntries::StillLoaded { load_epoch: entry.load_epoch };
        self.add_failed(FailedPartition { index: entry.partition, entries });
    }

    fn add_failed(&self, partition: FailedPartition) {
        let mut failed = self.partitions_to_reload.lock();
        if !failed.contains(&partition) {
            failed.push(partition);
            self.reload_needed.notify_one();
        }
    }
}

/// The state of a loaded partition, by group or transactional id.
pub type LoadedState<T> = Vec<(Arc<str>, T)>;

/// A coordinator that stores its state in the partitions of an internal topic.
pub trait Coordinator: Send + Sync + Sized + 'static {
    /// The state of one group or transactional id.
    type State: Send + Sync + 'static;

    fn runtime(&self) -> &CoordinatorRuntime<Self::State>;

    fn read_partition(&self, index: i32) -> BoxFuture<'_, Result<LoadedState<Self::State>, LogError>>;

    /// Called for each entry of a partition that has just become active.
    fn on_loaded(self: &Arc<Self>, entry: &Arc<CoordinatorEntry<Self::State>>);

    /// Called once, when the partitions that this broker had at its start are loaded.
    fn on_start_finished(&self) {}

    /// Answers the requests that wait for unloaded entries, so that their clients look for the coordinator again.
    fn refuse_waiting(&self, entries: Vec<Arc<CoordinatorEntry<Self::State>>>);

    /// Runs timeouts and expiry. Does not return.
    fn run_timers(self: &Arc<Self>) -> BoxFuture<'_, ()>;

    /// Opens the topic, loads this broker's partitions and runs timers until `stop`.
    fn run(self: Arc<Self>, ownership: PartitionOwnership, stop: CancellationToken) -> BoxFuture<'static, ()> {
        // This is set before the task runs, or the broker would be ready for a moment before the partitions load.
        let is_single_broker = ownership == PartitionOwnership::All;
        self.runtime().is_in_first_open_attempt.store(is_single_broker, Ordering::Release);

        Box::pin(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = open_and_serve(&self, ownership) => {}
            }

            // The partitions are closed first. Otherwise a task that gives up its retries could still append to them,
            // and store a transaction as complete although it lacks a marker.
            let runtime = self.runtime();
            self.refuse_waiting(runtime.partitions.close());
            runtime.tasks.close();
            runtime.tasks.wait().await;
        })
    }

    /// Whether partitions are still being loaded.
    fn is_loading(&self) -> bool {
        let runtime = self.runtime();
        runtime.is_in_first_open_attempt.load(Ordering::Acquire) || runtime.partitions.is_loading()
    }

    /// Makes this broker the coordinator of a partition's ids. Only with [`PartitionOwnership::Assigned`].
    fn load_partition(self: &Arc<Self>, index: i32) {
        if let Some(partition) = self.runtime().partitions.assign(index) {
            spawn_load(self, partition);
        }
    }

    /// This broker is no longer the coordinator of a partition's ids.
    fn unload_partition(&self, index: i32) {
        self.refuse_waiting(self.runtime().partitions.unassign(index));
    }

    /// Unloads an entry's partition at once, and schedules a reload. [`Self::refuse_waiting`] runs within the call.
    fn reload_partition_of(&self, entry: &CoordinatorEntry<Self::State>) {
        let runtime = self.runtime();
        let Some(partition) = runtime.partitions.get(entry.partition) else { return };
        let Some(entries) = partition.unload(entry.load_epoch, CoordinatorState::Loading) else {
            // The entry belongs to an earlier load, which is unloaded already.
            return;
        };
        self.refuse_waiting(entries);
        runtime.add_failed(FailedPartition { index: entry.partition, entries: StaleEntries::Unloaded });
    }
}

/// The methods of [`Coordinator`] that do not depend on its state, for code that treats all coordinators alike.
pub trait DynCoordinator: Send + Sync {
    fn run(self: Arc<Self>, ownership: PartitionOwnership, stop: CancellationToken) -> BoxFuture<'static, ()>;
    fn is_loading(&self) -> bool;
    fn load_partition(self: Arc<Self>, index: i32);
    fn unload_partition(&self, index: i32);
}

impl<C: Coordinator> DynCoordinator for C {
    fn run(self: Arc<Self>, ownership: PartitionOwnership, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Coordinator::run(self, ownership, stop)
    }

    fn is_loading(&self) -> bool {
        Coordinator::is_loading(self)
    }

    fn load_partition(self: Arc<Self>, index: i32) {
        Coordinator::load_partition(&self, index);
    }

    fn unload_partition(&self, index: i32) {
        Coordinator::unload_partition(self, index);
    }
}

/// The error code for a failed append. `None` if the outcome is unknown: only the log can tell, so the partition has to
/// be loaded again.
pub fn append_error_code(error: &LogError) -> Option<ResponseError> {
    match error {
        LogError::Refused { code, .. } => Some(*code),
        LogError::Store(StoreError::Rejected(_) | StoreError::Full(_)) => Some(ResponseError::CoordinatorNotAvailable),
        _ => None,
    }
}

/// Opens the topic, and then loads partitions and runs timers. Never returns.
async fn open_and_serve<C: Coordinator>(coordinator: &Arc<C>, ownership: PartitionOwnership) {
    open(coordinator.as_ref(), ownership).await;
    tokio::join!(load_all(coordinator), coordinator.run_timers(), reload_failed(coordinator));
}

/// Opens the coordinator's topic, retrying until that succeeds, and creates its partitions in memory.
async fn open<C: Coordinator>(coordinator: &C, ownership: PartitionOwnership) {
    let runtime = coordinator.runtime();
    let partition_count = loop {
        match runtime.log.open().await {
            Ok(count) => break count,
            Err(error) => {
                // Stop reporting the coordinator as loading, so that the broker becomes ready and serves its other topics.
                runtime.is_in_first_open_attempt.store(false, Ordering::Release);
                tracing::error!(topic = runtime.log.topic(), %error, "coordinator topic cannot be opened, retrying");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    };

    runtime.partitions.create(partition_count, ownership);
    runtime.is_in_first_open_attempt.store(false, Ordering::Release);
}

async fn load_all<C: Coordinator>(coordinator: &Arc<C>) {
    let partitions = coordinator.runtime().partitions.iter();
    let loads: Vec<_> = partitions.map(|partition| load(Arc::clone(coordinator), Arc::clone(partition))).collect();
    let mut running_loads = stream::iter(loads).buffer_unordered(CONCURRENT_LOADS);
    while running_loads.next().await.is_some() {}
    coordinator.on_start_finished();
}

fn spawn_load<C: Coordinator>(coordinator: &Arc<C>, partition: Arc<CoordinatorPartition<C::State>>) {
    let load_task = essential("coordinator load", load(Arc::clone(coordinator), partition));
    coordinator.runtime().tasks.spawn(load_task);
}

/// Loads a partition, if necessary in several attempts, unless it is lost or the coordinator stops.
async fn load<C: Coordinator>(coordinator: Arc<C>, partition: Arc<CoordinatorPartition<C::State>>) {
    let runtime = coordinator.runtime();
    // No load is pending once the partition is active, or belongs to another broker.
    while let Some(load_epoch) = partition.pending_load() {
        match coordinator.read_partition(partition.index).await {
            Ok(states) => {
                let entries = partition.finish_load(load_epoch, states);
                for entry in &entries {
                    coordinator.on_loaded(entry);
                }
                return;
            }
            // The coordinator is stopping.
            Err(_) if runtime.tasks.is_closed() => return,
            Err(error) => {
                report_failed_load(runtime, &partition, load_epoch, &error);
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Logs a failed attempt to load a partition. If its log is offline, clients are told that the coordinator is unavailable.
fn report_failed_load<T>(
    runtime: &CoordinatorRuntime<T>,
    partition: &CoordinatorPartition<T>,
    load_epoch: u64,
    error: &LogError,
) {
    if matches!(error, LogError::Offline(_)) {
        partition.set_unavailable(load_epoch);
    }

    let topic = runtime.log.topic();
    if !error.is_not_leader() {
        tracing::warn!(topic, partition = partition.index, %error, "coordinator partition cannot be loaded, retrying");
    }
}

async fn reload_failed<C: Coordinator>(coordinator: &Arc<C>) {
    let runtime = coordinator.runtime();
    loop {
        runtime.reload_needed.notified().await;
        let failed_partitions = std::mem::take(&mut *runtime.partitions_to_reload.lock());
        for failed_partition in failed_partitions {
            start_reload(coordinator, failed_partition);
        }
    }
}

fn start_reload<C: Coordinator>(coordinator: &Arc<C>, failed: FailedPartition) {
    let runtime = coordinator.runtime();
    let Some(partition) = runtime.partitions.get(failed.index) else { return };
    if let StaleEntries::StillLoaded { load_epoch } = failed.entries {
        let Some(entries) = partition.unload(load_epoch, CoordinatorState::Loading) else {
            // The failed load is no longer the current one, so there is nothing to reload.
            return;
        };
        coordinator.refuse_waiting(entries);
    }

    tracing::info!(topic = runtime.log.topic(), partition = failed.index, "coordinator partition failed, reloading");
    spawn_load(coordinator, Arc::clone(partition));
}
