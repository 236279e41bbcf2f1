//! Values for the metrics of a broker in a cluster.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use lockgate_cluster_state::CATALOG_SHARD;
use lockgate_cluster_state::journal::{common_machine, describe_copies};
use lockgate_config::Config;
use lockgate_extensions::NoticedDamage;
use lockgate_log::store::{Offset, PartitionId};
use lockgate_monitoring::metrics::{ObservedCluster, ObservedRecords, ObservedShard};
use lockgate_services::Services;
use lockgate_services::acknowledgement::is_journal_wanted;
use lockgate_services::cluster::ClusterServices;
use lockgate_store_bucket::{BucketStore, ShardEnvironment};

use super::balancing::Balancing;
use super::damage::DamageService;
use super::journal_reader::PeerJournalReader;
use super::restore_points::RestorePoints;
use super::settings;
use super::watermarks::RemoteWatermarks;
use crate::rpc::{JournalKeeper, PeerMesh, PeerTls};
use crate::runtime::driver::DriverHandle;

#[derive(Clone)]
pub struct ClusterObserver {
    pub(super) handle: DriverHandle,
    pub(super) cluster: ClusterServices,
    pub(super) store: Arc<BucketStore>,
    pub(super) environment: ShardEnvironment,
    pub(super) tls: Arc<PeerTls>,
    pub(super) journal_keeper: Arc<JournalKeeper>,
    pub(super) journal_reader: Arc<PeerJournalReader>,
    pub(super) watermarks: Arc<RemoteWatermarks>,
    pub(super) mesh: Arc<PeerMesh>,
    pub(super) balancing: Arc<Balancing>,
    pub(super) damage: Arc<DamageService>,
    pub(super) restore_points: Arc<RestorePoints>,
}

impl ClusterObserver {
    pub fn observe(&self) -> ObservedCluster {
        let damage = self.damage.noticed();
        let held_features = self.cluster.held_formats().len();
        let status = self.handle.status();
        let status = status.borrow();

        let own_shards = self.store.shards();
        let shards = own_shards.iter().map(|shard| ObservedShard {
            shard: shard.number(),
            epoch: i64::from(shard.epoch()),
            lease_ms: self.handle.lease_ms(shard.number()),
            undurable_ms: shard.undurable_age().map_or(0, |age| age.as_millis() as u64),
            journal_copies: describe_copies(&status.view, shard.number(), shard.journal_copies()),
        });
        let image = self.cluster.catalog.image();
        let differences = settings::differences(&image, &status.view);
        let awaited_members = self.journal_reader.waits.awaited_members();

        ObservedCluster {
            brokers: status.view.brokers.len(),
            is_controller: status.controller_epoch.is_some(),
            unserved_shards: status.unserved_shards,
            skew_seconds: status.skew_seconds,
            catalog_trusted: self.handle.is_catalog_trusted(),
            journal_bytes: self.journal_keeper.bytes() as u64,
            journal_folder_failures: self.journal_keeper.folder_failures(),
            journals_lost: (image.journal_losses.len() + self.journal_reader.losses.unstored().len()) as u64,
            waiting_shards: awaited_members.iter().map(|awaited| awaited.report.shard).collect(),
            shards: shards.collect(),
            damage,
            restore_points: self.restore_points.observe(),
            differing_settings: differences.into_iter().map(|difference| difference.setting).collect(),
            held_features,
            moves: self.balancing.observe(status.controller_epoch.is_some()),
        }
    }

    /// The memory and the space in the bucket that the records of this broker's shards use.
    pub fn records(&self) -> ObservedRecords {
        let ShardEnvironment { stats, memory, .. } = &self.environment;
        let usages: Vec<_> = self.store.shards().iter().map(|shard| shard.data_object_usage()).collect();
        let loans: Vec<_> = self.store.shards().iter().map(|shard| shard.loan_usage()).collect();
        ObservedRecords {
            inline_bytes: stats.inline_bytes(),
            object_bytes: stats.object_bytes(),
            throttled: stats.throttled(),
            undurable_bytes: memory.undurable_bytes() as u64,
            memtable_bytes: memory.memtable_bytes() as u64,
            stored_objects: usages.iter().map(|usage| usage.objects).sum(),
            stored_object_bytes: usages.iter().map(|usage| usage.bytes).sum(),
            dead_object_bytes: usages.iter().map(|usage| usage.dead_bytes).sum(),
            loans: loans.iter().map(|usage| usage.loans).sum(),
            loan_bytes: loans.iter().map(|usage| usage.bytes).sum(),
        }
    }

    /// Describes the damage that keeps the catalog from being used. Returns `None` if this broker has noticed none.
    pub fn catalog_damage(&self) -> Option<String> {
        if let Some(loss) = self.damage.cluster_loss_message() {
            return Some(loss.to_owned());
        }

        let catalog_damage = self.damage.noticed().into_iter().find(|damage| {
            damage.shard == CATALOG_SHARD
                && matches!(damage.kind.as_str(), NoticedDamage::OFFLINE | NoticedDamage::UNREADABLE)
        })?;
        Some(format!("the catalog's shard is damaged: {}", catalog_damage.detail))
    }

    /// Says why the bucket acknowledges in place of a wanted journal, and names the losses that the catalog does not have yet.
    pub fn journal_problems(&self, config: &Config) -> Vec<String> {
        let mut problems = Vec::new();
        if let Some(reason) = self.journal_keeper.problem().or_else(|| self.single_machine_problem())
            && is_journal_wanted(config, &self.cluster.catalog.image())
        {
            problems.push(format!("the broker keeps no journals, so the bucket acknowledges in its place: {reason}"));
        }
        for loss in self.journal_reader.losses.unstored() {
            problems.push(format!("journal lost: {loss}; the loss can be dismissed when the upgrade is finalized"));
        }
        problems
    }

    fn single_machine_problem(&self) -> Option<String> {
        let machine = common_machine(&self.handle.view())?;
        Some(format!("all brokers run on the machine {machine}"))
    }

    /// Whether the wall clock agrees with the cluster's time. A broker whose clock disagrees gets no shards.
    pub fn trusts_clock(&self) -> bool {
        self.handle.status().borrow().clock_trusted
    }

    /// Returns the reason if the controller is alive and this broker has no contact with it.
    pub fn isolation(&self) -> Option<Arc<str>> {
        self.handle.status().borrow().isolation.clone()
    }

    /// Age of the oldest write that is not durable yet.
    pub fn oldest_pending_write(&self) -> Option<Duration> {
        self.store.shards().iter().filter_map(|shard| shard.undurable_age()).max()
    }

    /// Log start and high watermark of a partition that another broker leads, some seconds old.
    pub fn readable(&self, partition: PartitionId) -> Option<Range<Offset>> {
        self.watermarks.get(partition)
    }

    /// Asks the other brokers for the offsets that [`Self::readable`] returns.
    pub fn refresh_readable<'a>(&'a self, services: &'a Services) -> BoxFuture<'a, ()> {
        Box::pin(self.watermarks.refresh(services, &self.mesh))
    }

    /// Expiry of the certificate for connections between brokers (ms since 1970).
    pub fn certificate_expires_at_ms(&self) -> i64 {
        self.tls.expires_at_ms()
    }
}
