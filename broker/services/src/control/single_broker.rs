//! A single broker reports its status and rotates secrets. It refuses the commands that need a cluster.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use kafka_protocol::ResponseError;
use lockgate_catalog::Catalog;
use lockgate_catalog::topic_config::remembered::DefaultsSection;
use lockgate_cluster_state::BrokerId;
use lockgate_common::clock::Clock;
use lockgate_extensions::{
    BackupRequest, BrokerStatus, ClusterStatus, DamageProgress, DamageRequest, RestorePointStatus, Rotation,
};
use lockgate_trust::ClusterTrust;

use super::{ClusterControl, ControlError, RepairAudit, encode_status, invalid, rotate_secret};
use crate::remembered_defaults;

pub struct SingleBrokerControl {
    pub id: BrokerId,
    pub revision: Option<String>,
    pub started_ms: i64,
    pub topic_defaults: DefaultsSection,
    pub clock: Arc<dyn Clock>,
    pub catalog: Arc<Catalog>,
    pub trust: Arc<ClusterTrust>,
}

impl ClusterControl for SingleBrokerControl {
    fn status(&self) -> BoxFuture<'_, Result<Bytes, ControlError>> {
        let image = self.catalog.image();
        let catalog_version = image.version;
        let up_ms = self.clock.now_ms().saturating_sub(self.started_ms);
        let broker = BrokerStatus {
            id: self.id,
            zone: String::new(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            revision: self.revision.clone(),
            address: None,
            incarnation: None,
            up_seconds: u64::try_from(up_ms).unwrap_or(0) / 1_000,
            draining: false,
            catalog_version,
            clock_ahead_ms: 0,
            problems: Vec::new(),
        };

        let status = ClusterStatus {
            cluster_id: self.trust.cluster_id().to_owned(),
            controller: Some(self.id),
            balanced: true,
            catalog_version,
            format: Some(image.format),
            brokers: vec![broker],
            shards: Vec::new(),
            balancer: None,
            damage: Vec::new(),
            differing_settings: Vec::new(),
            held_features: image.missing_formats(),
            journal_losses: Vec::new(),
            retention_resumes_ms: None,
            remembered_defaults: remembered_defaults::in_force(&image, std::slice::from_ref(&self.topic_defaults)),
        };
        ready(encode_status(&status)).boxed()
    }

    fn drain(&self, _: BrokerId, _: bool) -> BoxFuture<'_, Result<(), ControlError>> {
        let reason = "cannot drain a single broker".to_owned();
        ready(Err(ControlError { code: ResponseError::InvalidRequest, reason })).boxed()
    }

    fn forget_broker(&self, _: &str) -> BoxFuture<'_, Result<(), ControlError>> {
        ready(Err(invalid("cannot forget a broker: this is a single broker, not a cluster".to_owned()))).boxed()
    }

    fn check_or_repair(&self, _: DamageRequest, _: RepairAudit) -> BoxFuture<'_, Result<DamageProgress, ControlError>> {
        let reason = "this is a single broker, not a cluster: it checks its segments in the background, see the metric lockgate_segments_damaged";
        ready(Err(invalid(reason.to_owned()))).boxed()
    }

    fn restore_points(&self, _: BackupRequest) -> BoxFuture<'_, Result<Vec<RestorePointStatus>, ControlError>> {
        let reason = "restore points need a cluster; back up a single broker by copying its data folder";
        ready(Err(invalid(reason.to_owned()))).boxed()
    }

    fn rebalance(&self, _: bool) -> BoxFuture<'_, Result<Bytes, ControlError>> {
        ready(Err(invalid("cannot rebalance: this is a single broker, not a cluster".to_owned()))).boxed()
    }

    fn rotate(&self, rotation: Rotation) -> BoxFuture<'_, Result<Bytes, ControlError>> {
        rotate_secret(&self.trust, &self.catalog, rotation).boxed()
    }
}
