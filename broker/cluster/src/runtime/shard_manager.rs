//! Runs one task for each shard that the controller has assigned to this broker.
//!
//! Invariant: the task of a shard's earlier epoch has ended before the next one starts.

use std::collections::HashMap;
use std::sync::Arc;

use lockgate_cluster_state::view::Membership;
use lockgate_cluster_state::{CATALOG_SHARD, Epoch, ShardId};
use lockgate_common::tasks::essential;
use lockgate_monitoring::metrics::Metrics;
use lockgate_store_bucket::Shard;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::catalog_leader::CatalogLeader;
use super::shard_server::ShardServer;
use crate::rpc::JournalKeeper;
use crate::runtime::driver::{DriverHandle, DriverNotice};

/// Handles the notices of the driver.
pub(crate) struct ShardManager {
    pub(super) handle: DriverHandle,
    pub(super) membership: Arc<Membership>,
    pub(super) catalog_leader: Arc<CatalogLeader>,
    pub(super) shard_server: Arc<ShardServer>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) journal_keeper: Arc<JournalKeeper>,
    /// The newest catalog version that all serving brokers have applied.
    pub(super) replicated: watch::Sender<u64>,
    pub(super) lasting_refusal: watch::Sender<Option<Arc<str>>>,
}

/// The task that serves a shard in one epoch.
struct ShardTask {
    epoch: Epoch,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl ShardManager {
    /// Handles notices until `stop`, or until the driver ends, and then ends the tasks of all shards.
    pub(crate) async fn run(self, mut notices: mpsc::UnboundedReceiver<DriverNotice>, stop: CancellationToken) {
        let mut tasks = HashMap::new();
        while let Some(notice) = stop.run_until_cancelled(notices.recv()).await.flatten() {
            self.handle_notice(notice, &mut tasks);
        }

        for shard_task in tasks.into_values() {
            shard_task.stop.cancel();
            let _ = shard_task.task.await;
        }
    }

    fn handle_notice(&self, notice: DriverNotice, tasks: &mut HashMap<ShardId, ShardTask>) {
        match notice {
            DriverNotice::ShardActive(shard) => {
                let number = shard.number();
                let mut previous_task = None;
                if let Some(ShardTask { stop, task, .. }) = tasks.remove(&number) {
                    stop.cancel();
                    previous_task = Some(task);
                }
                tasks.insert(number, self.start_task(shard, previous_task));
            }
            DriverNotice::ShardLost { shard, epoch } => {
                // The task stays in the map, so that the task of the next epoch can wait for its end.
                if let Some(task) = tasks.get(&shard)
                    && task.epoch == epoch
                {
                    tracing::info!(shard, epoch, "shard released");
                    task.stop.cancel();
                }
            }
            DriverNotice::StatusChanged => self.apply_status(),
            DriverNotice::CatalogReplicated { version } => {
                self.replicated.send_modify(|newest_version| *newest_version = version.max(*newest_version));
            }
            DriverNotice::Refused { reason, lasting } => {
                tracing::warn!(reason = &*reason, "broker registration refused");
                if lasting {
                    self.lasting_refusal.send_replace(Some(reason));
                }
            }
        }
    }

    /// Passes the newest view to the parts of the broker that need it.
    fn apply_status(&self) {
        let status = self.handle.status();
        let status = status.borrow();
        self.journal_keeper.forget_replaced_owners(&status.view);

        let lost_brokers = self.membership.update(status.id, status.view.clone());
        self.metrics.brokers_lost.inc_by(lost_brokers);
    }

    /// Spawns the task that serves a shard, as soon as the task of the shard's previous epoch has ended.
    fn start_task(&self, shard: Arc<Shard>, previous_task: Option<JoinHandle<()>>) -> ShardTask {
        let epoch = shard.epoch() as Epoch;
        let stop = CancellationToken::new();
        tracing::info!(shard = shard.number(), epoch, "shard acquired");
        self.metrics.shards_taken.inc();

        let server = self.shard_server.clone();
        let leader = self.catalog_leader.clone();
        let task = tokio::spawn(essential("shard", serve_shard(shard, previous_task, leader, server, stop.clone())));
        ShardTask { epoch, stop, task }
    }
}

async fn serve_shard(
    shard: Arc<Shard>,
    previous_task: Option<JoinHandle<()>>,
    leader: Arc<CatalogLeader>,
    server: Arc<ShardServer>,
    stop: CancellationToken,
) {
    if let Some(previous_task) = previous_task {
        let _ = previous_task.await;
    }

    let serving = async {
        match shard.number() {
            CATALOG_SHARD => leader.run(shard.clone(), stop).await,
            _ => server.run(shard.clone(), stop).await,
        }
    };
    // `search_regularly` looks for objects of the shard that are missing in the bucket. It never returns, so it runs
    // for as long as the shard is served.
    tokio::select! {
        () = serving.instrument(Shard::span(shard.number())) => {}
        () = shard.search_regularly() => {}
    }
}
