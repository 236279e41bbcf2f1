//! Checks and repairs of the bucket, in a tagged field of DescribeCluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use lockgate_auth::{Access, Session};
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_cluster_state::View;
use lockgate_common::extensions::{ClusterStatus, DAMAGE_TAG, DamageRequest, NoticedDamage};

use crate::Services;
use crate::cluster_control::{ControlError, invalid, to_json};

pub(super) async fn respond_to_field(
    services: &Services,
    session: &Arc<Session>,
    access: &Access,
    field: &[u8],
) -> Result<Bytes, ControlError> {
    let request: DamageRequest = serde_json::from_slice(field).map_err(|error| {
        invalid(format!("tagged field {DAMAGE_TAG} is not a valid request for this release: {error}"))
    })?;
    let (audit, session) = (services.clients.authorizer.audit().clone(), session.clone());
    if request.start.is_some_and(|task| task.repair) && !access.is_super_user() {
        access.log_denied(Operation::All, ResourceType::Cluster, "kafka-cluster");
        let reason = "not a super user".to_owned();
        return Err(ControlError { code: ResponseError::ClusterAuthorizationFailed, reason });
    }
    if request.start.is_some() {
        audit.log_read(&session, "CheckCluster");
    }
    let audit = Box::new(move |resource: &str| audit.log_change(&session, "RepairShard", resource));
    Ok(to_json(&services.admin.control.check_or_repair(request, audit).await?))
}

/// The shards that are offline because they are damaged, with the reasons.
pub(super) async fn offline_shards(services: &Services, view: &View) -> BTreeMap<u32, String> {
    if view.shards.len() >= services.cluster.catalog.image().data_shards as usize {
        return BTreeMap::new();
    }
    let status = services.admin.control.status().await.unwrap_or_default();
    let damage = serde_json::from_slice::<ClusterStatus>(&status).into_iter().flat_map(|status| status.damage);
    damage.filter(|one| one.kind == NoticedDamage::OFFLINE).map(|one| (one.shard, one.detail)).collect()
}
