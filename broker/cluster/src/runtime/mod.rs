//! A broker's part in its cluster: joins it on the shared bucket, serves the shards that the controller assigns, and leaves.
//!
//! A broker goes through three stages: [`ClusterBootstrap`] opens the bucket, [`JoinedCluster`] provides the store and
//! the catalog for the request handlers, and [`ClusterRuntime`] owns the background tasks. The decisions come from the
//! state machines in [`lockgate_cluster_state`], which the [`driver`] runs.

mod admin;
mod balancing;
mod bootstrap;
mod bucket_access;
mod catalog_follower;
mod catalog_leader;
mod damage;
mod disk_release;
pub mod driver;
mod hanging_transactions;
mod joined;
mod journal_cleanup;
mod journal_losses;
mod journal_reader;
mod journal_waits;
mod moves;
mod observer;
mod peers;
mod quotas;
mod restore_points;
mod settings;
mod shard_journal;
mod shard_manager;
mod shard_server;
mod startup_check;
mod watermarks;

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use lockgate_catalog::Catalog;
use lockgate_cluster_state::Event;
use lockgate_common::format::Format;
use lockgate_store_bucket::Shard;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::admin::ClusterAdmin;
pub use self::bootstrap::{AdvertisedListeners, ClusterBootstrap};
pub use self::bucket_access::StartObstacle;
pub use self::joined::JoinedCluster;
pub use self::observer::ClusterObserver;
pub use self::peers::RelayHandler;
pub use self::restore_points::CATALOG_ID;
pub use self::startup_check::StartupCheck;
use crate::rpc::{BucketCheck, PeerMesh};
use crate::runtime::driver::DriverHandle;

/// Interval of the log message of a broker that waits for its registration.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);
/// Pause before a starting broker tries again to raise the format.
const RAISE_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Time after the final flush in which the broker can learn that no shard needs its disk.
const LAST_DISK_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for the last writes in a cluster without journals. They are not acknowledged, so no producer relies on them.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for the released shards to record how far they have got, by which a later loss of their objects is noticed.
const LAST_FLOORS_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for the other brokers to receive the message that this one leaves.
const FINAL_MESSAGES_TIMEOUT: Duration = Duration::from_millis(500);

/// The error of a broker that stops while shards may need its copies of journals.
pub const UNCLEAN_STOP: &str = "the stop is not clean: the journal folder may have acknowledged records that the bucket lacks, \
    so keep this disk, and start the broker again when it can use the bucket";

/// The tasks of a broker in a cluster, from its registration until it leaves.
///
/// Its large futures are boxed, so that the crates that await them do not compile them again.
pub struct ClusterRuntime {
    handle: DriverHandle,
    catalog: Arc<Catalog>,
    driver: JoinHandle<()>,
    mesh: Arc<PeerMesh>,
    /// Closes the connections to other brokers.
    disconnect: CancellationToken,
    bucket_check: Arc<BucketCheck>,
    tasks: Vec<JoinHandle<()>>,
    /// Ends the driver. It is cancelled before `disconnect`, so that the driver's last message can still be sent.
    stop: CancellationToken,
    admin: Arc<ClusterAdmin>,
    /// Gets the reason when the cluster refuses this broker permanently.
    refusal: watch::Receiver<Option<Arc<str>>>,
    pub observer: ClusterObserver,
    pub startup_check: StartupCheck,
}

impl ClusterRuntime {
    /// Waits until this broker has an id and a complete catalog, of the base format at least. Fails if the cluster refuses the broker.
    pub fn ready(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            tokio::select! {
                () = self.wait_for_id_and_catalog() => Ok(()),
                never = self.log_reminders() => match never {},
                reason = self.refused() => anyhow::bail!("{reason}"),
            }
        })
    }

    async fn wait_for_id_and_catalog(&self) {
        let mut status = self.handle.status();
        let _ = status.wait_for(|status| status.id.is_some()).await;
        self.catalog.wait_until_usable().await;
        // Creating topics needs the number of shards.
        let _ = self.catalog.watch().wait_for(|_| self.catalog.image().data_shards > 0).await;

        // During an upgrade, the controller may be one that leaves the catalog at a lower format.
        while let Err(error) = self.catalog.raise_format(Format::BASE).await {
            tracing::warn!(%error, "format not raised, retrying");
            tokio::time::sleep(RAISE_RETRY_PAUSE).await;
        }
    }

    /// Logs at intervals that the broker is still waiting. Never returns.
    async fn log_reminders(&self) -> Infallible {
        loop {
            tokio::time::sleep(REMINDER_INTERVAL).await;
            let status = self.handle.status();
            let status = status.borrow();
            let controller = status.controller.as_ref().map(|controller| &*controller.address);
            tracing::info!(id = status.id, controller, "waiting for registration in the cluster");
        }
    }

    /// Waits until the cluster has refused this broker permanently, and returns the reason.
    pub async fn refused(&self) -> Arc<str> {
        let mut refusal = self.refusal.clone();
        let reason = refusal.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        match reason {
            Some(reason) => reason,
            // The sender has ended without a refusal, so none will ever come.
            None => std::future::pending().await,
        }
    }

    /// Hands all shards over to other brokers, and waits until the bucket has the writes that this one keeps as a journal
    /// member. Both happen within the time limit.
    pub fn drain(&self, time_limit: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let began = Instant::now();
            self.admin.stopping.store(true, Ordering::Release);

            self.handle.send_event(Event::Drain);
            let mut status = self.handle.status();
            if tokio::time::timeout(time_limit, status.wait_for(|status| status.drained)).await.is_err() {
                tracing::warn!(
                    "drain timed out: other brokers take the remaining shards over after this one has stopped"
                );
            }

            self.observer.journal_keeper.close();
            if tokio::time::timeout_at(began + time_limit, self.wait_until_disk_is_free()).await.is_err() {
                let shards = self.observer.journal_keeper.needed_by();
                tracing::warn!(?shards, "drain timed out: this broker keeps journal writes that the bucket may lack");
            }
        })
    }

    /// Waits until no shard needs the disk of this drained broker, however long that takes, and removes the disk's marker.
    pub fn release_disk(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.wait_until_disk_is_free().await;
            self.observer.journal_keeper.remove_marker();
        })
    }

    async fn wait_until_disk_is_free(&self) {
        disk_release::wait_until_disk_is_free(&self.observer.journal_keeper, &self.admin.damage.bucket).await;
    }

    /// Leaves the cluster and ends all tasks. `time_limit` is for flushing the writes that only journals have so far.
    ///
    /// Fails, after all that, if a shard may still need this broker's disk.
    pub fn leave(self, time_limit: Duration) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(self.flush_and_stop(time_limit))
    }

    async fn flush_and_stop(self, time_limit: Duration) -> anyhow::Result<()> {
        let shards = self.observer.store.shards();
        let has_journals = self.handle.view().has_journals;
        let flush_timeout = if has_journals { time_limit.max(FINAL_FLUSH_TIMEOUT) } else { FINAL_FLUSH_TIMEOUT };
        join_all(shards.iter().map(|shard| final_flush(shard, flush_timeout))).await;

        _ = tokio::time::timeout(LAST_DISK_CHECK_TIMEOUT, self.wait_until_disk_is_free()).await;
        let needing_shards = self.observer.journal_keeper.needed_by();
        if needing_shards.is_empty() {
            self.observer.journal_keeper.remove_marker();
        }

        self.stop.cancel();
        let _ = self.driver.await;
        // The driver's last message releases all leases, so that the next owners need not wait for their end.
        self.mesh.flush(FINAL_MESSAGES_TIMEOUT).await;
        self.disconnect.cancel();
        for task in self.tasks {
            let _ = task.await;
        }
        self.bucket_check.delete_probe().await;

        for shard in &shards {
            shard.abort();
        }
        _ = tokio::time::timeout(LAST_FLOORS_TIMEOUT, self.admin.damage.environment.wait_for_last_floors()).await;

        anyhow::ensure!(needing_shards.is_empty(), "{UNCLEAN_STOP} (shards {needing_shards:?})");
        Ok(())
    }
}

/// Stores the last writes of a shard that no other broker has taken over.
async fn final_flush(shard: &Shard, time_limit: Duration) {
    let reason = match tokio::time::timeout(time_limit, shard.stop_writes()).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("timed out after {} s", time_limit.as_secs()),
    };

    tracing::warn!(
        shard = shard.number(),
        reason,
        "final flush failed: acknowledged records are in the bucket or the journal"
    );
}
