//! Serves the commands that check and repair the bucket. Clients send them in a tagged field of DescribeCluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use lockgate_auth::Session;
use lockgate_catalog::Catalog;
use lockgate_cluster_state::View;
use lockgate_extensions::{ClusterStatus, DamageProgress, DamageRequest, NoticedDamage};

use super::{ClusterControl, ControlError};
use crate::Services;

pub async fn respond(
    services: &Services,
    session: &Arc<Session>,
    request: DamageRequest,
) -> Result<DamageProgress, ControlError> {
    let audit = services.clients.authorizer.audit().clone();
    let session = session.clone();
    if request.start.is_some() {
        audit.log_read(&session, "CheckCluster");
    }

    let audit_repair = Box::new(move |resource: &str| audit.log_change(&session, "RepairShard", resource));
    services.admin.control.check_or_repair(request, audit_repair).await
}

/// The shards that are offline because they are damaged, with the reasons.
pub async fn offline_shards(control: &dyn ClusterControl, catalog: &Catalog, view: &View) -> BTreeMap<u32, String> {
    // An offline shard has no owner, so the status is needed only if an owner is missing.
    let all_shards_have_owners = view.shards.len() >= catalog.image().data_shards as usize;
    if all_shards_have_owners {
        return BTreeMap::new();
    }

    let status_json = control.status().await.unwrap_or_default();
    let Ok(status) = serde_json::from_slice::<ClusterStatus>(&status_json) else { return BTreeMap::new() };
    status
        .damage
        .into_iter()
        .filter(|damage| damage.kind == NoticedDamage::OFFLINE)
        .map(|damage| (damage.shard, damage.detail))
        .collect()
}
