//! The controller's work on the catalog: opens it, publishes the listeners, adds shards, and finishes moves of
//! partitions.
//!
//! Whenever the catalog has a new [`Format`], the controller marks shard 0 with it too, so that a broker without that format
//! cannot open the shard and become controller.

mod listeners;
mod retention_pause;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lockgate_catalog::replication::VersionBarrier;
use lockgate_catalog::topic_config::legacy_lz4;
use lockgate_catalog::{CATALOG_PARTITION, Catalog, PartitionCatalogLog};
use lockgate_cluster_state::Event;
use lockgate_common::clock::Clock;
use lockgate_common::format::Format;
use lockgate_log::{IfMissing, LogManager};
use lockgate_services::cluster::ClusterServices;
use lockgate_store_bucket::{BucketStore, Shard};
use lockgate_trust::ClusterTrust;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::retention_pause::limit_retention_pause;
use super::damage::EMPTY_CATALOG;
use super::moves::Mover;
use super::restore_points::identify_new_catalog;
use crate::runtime::driver::DriverHandle;

/// Pause before the catalog is opened again after a failure.
const RETRY_PAUSE: Duration = Duration::from_millis(300);
/// Interval of the checks whether the format can rise.
const FORMAT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Limit for the wait until other brokers have a change. It matters only if the controller steps down meanwhile:
/// otherwise the state machine reports every change as replicated within `catalog_bound_ms`, which is shorter.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) struct CatalogLeader {
    pub(super) handle: DriverHandle,
    pub(super) store: Arc<BucketStore>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) cluster: ClusterServices,
    pub(super) logs: Arc<LogManager>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) trust: Arc<ClusterTrust>,
    pub(super) replication: Arc<ReplicationWaiter>,
    pub(super) mover: Mover,
    pub(super) configured_data_shards: u32,
}

/// The result of an attempt to open the catalog that needs no retry.
enum CatalogOpening {
    Opened,
    /// The cluster has lost its catalog, and must not get an empty one.
    Lost,
}

impl CatalogLeader {
    /// Runs the catalog until `stop`, or until the shard fails.
    pub(super) async fn run(&self, shard: Arc<Shard>, stop: CancellationToken) {
        self.store.insert(shard.clone());
        let mut shard_failure = shard.failed();
        tokio::select! {
            () = stop.cancelled() => {}
            _ = shard_failure.wait_for(Option::is_some) => {}
            () = self.lead(&shard) => {}
        }

        self.catalog.stop_leading();
        self.logs.release(&[CATALOG_PARTITION]);
        // The broker may have opened shard 0 again in the meantime. That newer instance has to stay in the store.
        if self.store.shard(shard.number()).is_some_and(|current| Arc::ptr_eq(&current, &shard)) {
            self.store.remove(shard.number());
        }
    }

    /// Opens the catalog, with retries, and then runs the controller's background work.
    async fn lead(&self, shard: &Shard) {
        match self.open_with_retries(shard).await {
            CatalogOpening::Opened => {}
            CatalogOpening::Lost => {
                tracing::error!("catalog not created: {EMPTY_CATALOG}");
                // Wait until `run` ends. The broker keeps the shard meanwhile, so that `/readyz` shows the reason.
                return std::future::pending().await;
            }
        }

        tokio::join!(self.raise_format(), self.mark_formats(shard), self.publish_listeners(), self.mover.run());
    }

    async fn open_with_retries(&self, shard: &Shard) -> CatalogOpening {
        loop {
            match self.open_catalog(shard).await {
                Ok(opening) => return opening,
                Err(error) => tracing::warn!(%error, "catalog not opened by the new controller, retrying"),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Raises the catalog to the newest format, as soon as the upgrade is complete.
    async fn raise_format(&self) {
        while !self.catalog.image().has_format(Format::NEWEST) {
            tokio::time::sleep(FORMAT_CHECK_INTERVAL).await;
            if let Err(error) = self.cluster.raise_format_after_upgrade().await {
                tracing::warn!(%error, "format not raised, retrying");
            }
        }
    }

    /// Marks shard 0 with each format that the catalog reaches.
    async fn mark_formats(&self, shard: &Shard) {
        for &format in Format::ALL.iter().filter(|format| **format >= Format::BASE) {
            // The wait cannot fail, because the channel's sender lives as long as the catalog.
            _ = self.catalog.watch().wait_for(|_version| self.catalog.image().has_format(format)).await;
            while let Err(error) = shard.enable_format(format).await {
                tracing::warn!(%error, "shard format not switched, retrying");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Opens or creates the catalog's log, makes this broker its writer, and adds the records that a new cluster needs.
    async fn open_catalog(&self, shard: &Shard) -> anyhow::Result<CatalogOpening> {
        // Only an empty shard gets a new catalog.
        let is_new_catalog = shard.partitions().is_empty();
        if is_new_catalog {
            // The shard also remembers the result, for `/readyz`.
            let has_lost_catalog = shard.check_for_lost_catalog().await?;
            if has_lost_catalog {
                return Ok(CatalogOpening::Lost);
            }
        }

        let if_missing = if is_new_catalog { IfMissing::Create } else { IfMissing::Fail };
        self.logs.open(CATALOG_PARTITION, Arc::new(PartitionCatalogLog::config()), if_missing).await?;
        let log = Box::new(PartitionCatalogLog::new(self.logs.clone(), self.clock.clone()));
        let version = self.catalog.lead(log, self.replication.clone()).await?;

        // The state machine grants a broker a lease on the catalog depending on how many of the committed changes that
        // broker has applied. So it has to know the version that earlier controllers have committed.
        report_committed(&self.handle, version);
        tracing::info!(version, "broker became controller");

        legacy_lz4::mark_new_catalog(&self.catalog).await?;

        // A cluster is new until it has data shards. It has no release to go back to.
        let is_new_cluster = self.catalog.image().data_shards == 0;
        self.catalog.raise_format(if is_new_cluster { Format::NEWEST } else { Format::BASE }).await?;
        shard.enable_format(Format::DataObjects).await?;

        self.trust.install_users(&self.catalog).await?;
        identify_new_catalog(&self.catalog).await?;
        limit_retention_pause(&self.catalog, self.clock.now_ms()).await?;

        // Data shards are added last, because brokers accept clients as soon as there are some.
        self.catalog.add_data_shards(self.configured_data_shards).await?;
        Ok(CatalogOpening::Opened)
    }
}

/// Tells the cluster's state machine that a version of the catalog is committed.
fn report_committed(handle: &DriverHandle, version: u64) {
    // `CatalogCommitted` starts the wait for the other brokers. Before that, the state machine has to know that
    // this broker has applied the version.
    handle.send_event(Event::CatalogApplied { version });
    handle.send_event(Event::CatalogCommitted { version });
}

/// Delays the response to a catalog change until all brokers with a lease have applied it.
pub(super) struct ReplicationWaiter {
    pub(super) handle: DriverHandle,
    /// The newest catalog version that all brokers with a lease have applied.
    pub(super) replicated: watch::Receiver<u64>,
}

impl VersionBarrier for ReplicationWaiter {
    fn wait_until_applied(&self, version: u64) -> BoxFuture<'_, ()> {
        async move {
            report_committed(&self.handle, version);

            let mut replicated_version = self.replicated.clone();
            let replication = replicated_version.wait_for(|newest| *newest >= version);
            let _ = tokio::time::timeout(REPLICATION_TIMEOUT, replication).await;
        }
        .boxed()
    }
}
