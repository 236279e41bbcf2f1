//! Administration of a cluster: status, draining of brokers, rebalancing, and rotation of secrets.
//!
//! Any broker accepts these commands. It forwards a request for the status to the controller, and a request to drain
//! a broker to that broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;
use lockgate_cluster_state::journal::{AwaitedMember, MemberState};
use lockgate_cluster_state::{Address, BrokerId, Event, Incarnation};
use lockgate_extensions::{BackupRequest, ClusterStatus, DamageProgress, DamageRequest, RestorePointStatus, Rotation};
use lockgate_services::cluster::ClusterServices;
use lockgate_services::control::{ClusterControl, ControlError, RepairAudit, encode_status, rotate_secret};
use lockgate_services::remembered_defaults;
use lockgate_trust::ClusterTrust;

use super::balancing::Balancing;
use super::damage::DamageService;
use super::journal_reader::PeerJournalReader;
use super::restore_points::RestorePoints;
use super::settings;
use crate::limits::RESTORE_RETENTION_PAUSE_MS;
use crate::rpc::{PeerError, PeerMesh};
use crate::runtime::driver::{DriverHandle, DriverStatus};

/// How long a drain command waits for the cluster's view to show the change.
const DRAIN_VISIBLE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct ClusterAdmin {
    pub(super) handle: DriverHandle,
    pub(super) mesh: Arc<PeerMesh>,
    pub(super) cluster: ClusterServices,
    pub(super) trust: Arc<ClusterTrust>,
    pub(super) journal_reader: Arc<PeerJournalReader>,
    pub(super) balancing: Arc<Balancing>,
    pub(super) damage: Arc<DamageService>,
    pub(super) restore_points: Arc<RestorePoints>,
    /// The process is stopping, so it can no longer accept shards.
    pub(super) stopping: AtomicBool,
}

impl ClusterAdmin {
    /// The cluster's status; `None` unless this broker is the controller.
    pub(super) async fn status_as_controller(&self) -> Option<Result<Bytes, ControlError>> {
        let image = self.cluster.catalog.image();
        let mut description = self.handle.describe(image.shard_loads.clone()).await?;
        let view = self.handle.view();

        let awaited_members = self.journal_reader.waits.awaited_members();
        for shard in &mut description.shards {
            let members = awaited_members.iter().filter(|awaited| awaited.report.shard == shard.shard);
            shard.waits_for = members.map(AwaitedMember::describe).collect();
        }

        let status = ClusterStatus {
            cluster_id: self.trust.cluster_id().to_owned(),
            controller: view.controller_id,
            balanced: description.balanced,
            catalog_version: image.version,
            format: Some(image.format),
            brokers: description.brokers,
            shards: description.shards,
            balancer: Some(self.balancing.status(&view, description.balanced)),
            damage: self.damage.noticed_by_all_brokers().await,
            differing_settings: settings::differences(&image, &view),
            held_features: self.cluster.held_formats(),
            journal_losses: image.journal_losses.clone(),
            retention_resumes_ms: self.retention_resumes_ms(&image),
            remembered_defaults: remembered_defaults::in_force(&image, &image.broker_settings.topic_defaults()),
        };
        Some(encode_status(&status))
    }

    fn retention_resumes_ms(&self, image: &CatalogImage) -> Option<i64> {
        let now_ms = self.restore_points.clock.expiry_now_ms();
        // The pause is unlimited until the first controller has stored its end, which it is about to do.
        Some(image.retention_resumes_ms(now_ms)?.min(now_ms + RESTORE_RETENTION_PAUSE_MS))
    }

    /// Fetches the cluster's status from the controller.
    async fn ask_controller(&self) -> Result<Bytes, ControlError> {
        let controller = self.handle.status().borrow().controller.clone();
        let Some(controller) = controller else { return Err(no_controller("none is known".to_owned())) };
        match self.mesh.describe_status(&controller.address).await {
            Ok(Some(status)) => Ok(status),
            Ok(None) => Err(no_controller(format!("the broker at {} is no longer the controller", controller.address))),
            Err(error) => Err(no_controller(error.to_string())),
        }
    }

    /// Hands this broker's shards over, or lets it accept shards again. Returns when the cluster's view shows the
    /// change, or an error with the reason for the refusal.
    pub(super) async fn set_draining(&self, drain: bool) -> Result<(), String> {
        if self.stopping.load(Ordering::Acquire) {
            return Err("the broker is stopping".to_owned());
        }
        let mut status = self.handle.status();
        if drain && !can_another_broker_take_shards(&status.borrow()) {
            return Err("cannot drain: no other broker accepts shards".to_owned());
        }

        tracing::info!(drain, "drain state changed by an administrator");
        self.handle.send_event(if drain { Event::Drain } else { Event::Resume });

        let change_in_view = status.wait_for(|status| {
            let own_entry = status.id.and_then(|id| status.view.brokers.get(&id));
            own_entry.is_some_and(|broker| broker.draining == drain)
        });
        // Without a controller the change takes effect later, so a timeout is not an error.
        let _ = tokio::time::timeout(DRAIN_VISIBLE_TIMEOUT, change_in_view).await;
        Ok(())
    }

    /// Answers `lockgate broker forget`: declares the processes at `address` lost, so that no shard waits for their
    /// journals any longer. A process that is registered at the address now is not affected.
    async fn declare_lost(&self, address: Address) -> Result<(), ControlError> {
        let view = self.handle.view();
        let registered_broker = view.brokers.values().find(|broker| broker.address == address);
        let live_incarnation = registered_broker.map(|broker| broker.incarnation);
        if let Some(live_incarnation) = live_incarnation {
            let awaits_earlier_process = self.awaits_earlier_process(&address, live_incarnation).await?;
            if !awaits_earlier_process {
                return Err(refused(format!(
                    "the broker at {address} is registered, so it is not lost, and no shard waits for an earlier process at \
                     this address; see `lockgate cluster status`"
                )));
            }
        }

        // All registered brokers are told, because any of them may open a shard that waits for the lost process.
        let own_id = self.handle.status().borrow().id;
        for (id, broker) in &view.brokers {
            if Some(*id) == own_id {
                self.journal_reader.waits.forget(address.clone(), live_incarnation);
                continue;
            }

            if let Err(error) = self.mesh.forget_broker(&broker.address, &address, live_incarnation).await {
                let reason = format!("not all brokers were notified, repeat the command: {error}");
                return Err(ControlError { code: ResponseError::RequestTimedOut, reason });
            }
        }
        Ok(())
    }

    /// Asks the controller whether a shard waits for a journal member that ran at `address` before `live_incarnation`, or
    /// that runs there without the writes.
    async fn awaits_earlier_process(
        &self,
        address: &Address,
        live_incarnation: Incarnation,
    ) -> Result<bool, ControlError> {
        let answer = self.journal_reader.waits.ask_for_awaited_members().await;
        let awaited_members = answer.map_err(|error| no_controller(error.to_string()))?;

        let reports = awaited_members.iter().map(|awaited| &awaited.report);
        let mut reports_of_address = reports.filter(|report| report.member.address == *address);
        Ok(reports_of_address
            .any(|report| report.member.incarnation != live_incarnation || report.state == MemberState::Restarted))
    }

    /// Calls [`Self::set_draining`] on the given broker, which may be this one.
    async fn drain_broker(&self, broker: BrokerId, drain: bool) -> Result<(), ControlError> {
        let (own_id, address) = {
            let receiver = self.handle.status();
            let status = receiver.borrow();
            let address = status.view.brokers.get(&broker).map(|entry| entry.address.clone());
            (status.id, address)
        };
        if own_id == Some(broker) {
            return self.set_draining(drain).await.map_err(refused);
        }

        let Some(address) = address else {
            let reason = format!("no broker {broker} is registered; `lockgate cluster status` shows those that are");
            return Err(ControlError { code: ResponseError::BrokerIdNotRegistered, reason });
        };
        match self.mesh.drain(&address, drain).await {
            Ok(answer) => answer.map_err(refused),
            Err(error @ PeerError::Refused { .. }) => Err(refused(error.to_string())),
            Err(error) => Err(ControlError { code: ResponseError::RequestTimedOut, reason: error.to_string() }),
        }
    }
}

fn can_another_broker_take_shards(status: &DriverStatus) -> bool {
    status.view.brokers.iter().any(|(id, broker)| Some(*id) != status.id && !broker.draining)
}

fn refused(reason: String) -> ControlError {
    ControlError { code: ResponseError::PolicyViolation, reason }
}

pub(super) fn no_controller(reason: String) -> ControlError {
    let reason =
        format!("the controller is unavailable ({reason}); another broker takes over within seconds, try again");
    ControlError { code: ResponseError::LeaderNotAvailable, reason }
}

impl ClusterControl for ClusterAdmin {
    fn status(&self) -> BoxFuture<'_, Result<Bytes, ControlError>> {
        async move {
            match self.status_as_controller().await {
                Some(status) => status,
                None => self.ask_controller().await,
            }
        }
        .boxed()
    }

    fn drain(&self, broker: BrokerId, drain: bool) -> BoxFuture<'_, Result<(), ControlError>> {
        self.drain_broker(broker, drain).boxed()
    }

    fn forget_broker(&self, address: &str) -> BoxFuture<'_, Result<(), ControlError>> {
        self.declare_lost(address.into()).boxed()
    }

    fn rebalance(&self, dry_run: bool) -> BoxFuture<'_, Result<Bytes, ControlError>> {
        self.balancing.command(dry_run).boxed()
    }

    fn check_or_repair(
        &self,
        request: DamageRequest,
        audit: RepairAudit,
    ) -> BoxFuture<'_, Result<DamageProgress, ControlError>> {
        self.damage.respond(request, audit).boxed()
    }

    fn restore_points(&self, request: BackupRequest) -> BoxFuture<'_, Result<Vec<RestorePointStatus>, ControlError>> {
        self.restore_points.respond(request).boxed()
    }

    fn rotate(&self, rotation: Rotation) -> BoxFuture<'_, Result<Bytes, ControlError>> {
        // Except for passwords, a rotation has several steps. This broker's clock gives each step its timestamp, and
        // decides whether the other brokers have had enough time to apply the previous step. So the clock has to be
        // right.
        let depends_on_clock = !matches!(rotation, Rotation::Password(_));
        if depends_on_clock && !self.handle.status().borrow().clock_trusted {
            let reason = "this broker has a wrong clock; correct it, or name another broker with --bootstrap-servers";
            return ready(Err(refused(reason.to_owned()))).boxed();
        }
        rotate_secret(&self.trust, &self.cluster.catalog, rotation).boxed()
    }
}
