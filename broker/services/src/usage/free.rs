//! Deletes what clients have left behind: groups without members, finished transactional ids, and configs of missing groups.

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_catalog::{CatalogImage, CatalogRecord};
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_common::extensions::{FreeRequest, Freed};

use super::peers::Query;
use crate::Services;
use crate::cluster::CoordinatorKey;
use crate::configs::group_limit;
use crate::control::ControlError;

/// A broker deletes or names at most this many groups, and as many transactional ids, for one request.
const FREED_PER_REQUEST: usize = 10_000;
const FREED_AT_ONCE: usize = 500;
/// Groups whose configs are deleted for one request. They have to fit into one catalog change.
const CONFIGS_PER_REQUEST: usize = 1_000;

impl Services {
    pub async fn free(
        &self,
        access: &Access,
        leases: &ConfirmedLeases,
        request: FreeRequest,
    ) -> Result<Freed, ControlError> {
        let query = Query::Free(request.clone());
        let (mut freed, peer_answers) =
            tokio::join!(self.free_own(access, leases, &request), self.ask_peers::<Freed>(access.session(), &query));
        let (freed_by_peers, missing_brokers) = peer_answers;

        for part in freed_by_peers {
            freed.add(part);
        }
        freed.errors.extend(missing_brokers);
        Ok(freed)
    }

    /// Frees the groups and transactional ids that this broker coordinates.
    pub(super) async fn free_own(&self, access: &Access, leases: &ConfirmedLeases, request: &FreeRequest) -> Freed {
        let mut freed = Freed::default();
        let mut groups = self.groups.find_unused(request);
        freed.denied += remove_denied(&mut groups, access, Operation::Delete, ResourceType::Group);
        let mut transactional_ids = self.transactions.find_unused(request);
        freed.denied += remove_denied(&mut transactional_ids, access, Operation::Write, ResourceType::TransactionalId);
        let mut configs = self.find_unused_configs(request, leases);
        freed.denied += remove_denied(&mut configs, access, Operation::AlterConfigs, ResourceType::Group);

        if request.dry_run {
            freed.groups = groups.len() as u64;
            freed.group_names = groups.iter().take(FREED_PER_REQUEST).map(|id| id.to_string()).collect();
            freed.transactional_ids = transactional_ids.len() as u64;
            freed.group_configs = configs.len() as u64;
            return freed;
        }

        let groups = &groups[..groups.len().min(FREED_PER_REQUEST)];
        let transactional_ids = &transactional_ids[..transactional_ids.len().min(FREED_PER_REQUEST)];
        let configs = &configs[..configs.len().min(CONFIGS_PER_REQUEST)];
        let Some(first) = groups.iter().chain(transactional_ids).chain(configs).next() else { return freed };

        let resource = format!(
            "prefix={:?} holder={:?} groups={} transactional_ids={} group_configs={} first={first}",
            request.prefix,
            request.holder.as_deref().unwrap_or_default(),
            groups.len(),
            transactional_ids.len(),
            configs.len()
        );
        let entry = self.audit().begin(access.session(), "FreeUnused", resource);

        let mut error = None;
        let deleted_groups = delete_all(groups, &mut error, |id| self.free_group(access, leases, request, id)).await;
        freed.groups = deleted_groups.len() as u64;
        freed.group_names.extend(deleted_groups);

        let deleted_ids = delete_all(transactional_ids, &mut error, |id| async move {
            let deleted = self.transactions.delete_unused(&id, request);
            self.cluster.as_coordinator(CoordinatorKey::TransactionalId(&id), leases, deleted).await
        })
        .await;
        freed.transactional_ids = deleted_ids.len() as u64;

        match self.cluster.catalog.change(|image| Ok::<_, Infallible>((config_deletions(image, configs), ()))).await {
            Ok(()) => freed.group_configs = configs.len() as u64,
            Err(lockgate_catalog::ChangeError::Catalog(failure)) => error = Some(failure.code()),
        }

        // Some deletions may have succeeded despite an error. The audit log takes a timeout to mean an unknown outcome.
        entry.end(error.map(|_| ResponseError::RequestTimedOut));
        if let Some(error) = error {
            freed.errors.push(format!("broker {}: {error}", self.cluster.membership.id()));
        }
        freed
    }

    /// Deletes a group, with an audit entry. Returns false if it is in use again.
    async fn free_group(
        &self,
        access: &Access,
        leases: &ConfirmedLeases,
        request: &FreeRequest,
        id: Arc<str>,
    ) -> Result<bool, ResponseError> {
        let entry = self.audit().begin(access.session(), "DeleteGroups", format!("Group:{id}"));
        let deleted = self.groups.delete_unused(&id, request);
        let deleted = self.cluster.as_coordinator(CoordinatorKey::Group(&id), leases, deleted).await;

        entry.end(match deleted {
            Ok(true) => None,
            Ok(false) => Some(ResponseError::NonEmptyGroup),
            // The outcome is unknown: the group may have been deleted despite the error.
            Err(_) => Some(ResponseError::RequestTimedOut),
        });
        deleted
    }

    /// Returns the ids of the selected groups that have configs but do not exist, among those that this broker coordinates.
    fn find_unused_configs(&self, request: &FreeRequest, leases: &ConfirmedLeases) -> Vec<Arc<str>> {
        if !request.group_configs {
            return Vec::new();
        }

        let image = self.cluster.catalog.image();
        let unused = image.group_configs.iter().filter(|(group, configs)| {
            group.starts_with(&request.prefix)
                && request.holder.as_deref().is_none_or(|holder| group_limit::holder_of(configs) == Some(holder))
                && self.has_own_group(group, leases) == Ok(false)
        });
        unused.map(|(group, _)| group.as_str().into()).collect()
    }
}

/// Removes the ids for which the caller may not do the operation. Returns how many were removed.
fn remove_denied(ids: &mut Vec<Arc<str>>, access: &Access, operation: Operation, resource: ResourceType) -> u64 {
    let count_before = ids.len();
    ids.retain(|id| access.allows_unaudited(operation, resource, id));
    (count_before - ids.len()) as u64
}

/// Returns the ids that were deleted. If a deletion fails, the first such error replaces `error`.
async fn delete_all<F: Future<Output = Result<bool, ResponseError>>>(
    ids: &[Arc<str>],
    error: &mut Option<ResponseError>,
    delete: impl Fn(Arc<str>) -> F,
) -> Vec<String> {
    let deletions: Vec<_> = ids.iter().cloned().map(delete).collect();
    let results: Vec<_> = stream::iter(deletions).buffered(FREED_AT_ONCE).collect().await;

    if let Some(failure) = results.iter().find_map(|result| result.err()) {
        *error = Some(failure);
    }
    ids.iter().zip(results).filter(|(_, result)| *result == Ok(true)).map(|(id, _)| id.to_string()).collect()
}

fn config_deletions(image: &CatalogImage, groups: &[Arc<str>]) -> Vec<CatalogRecord> {
    let mut records = Vec::new();
    for group in groups {
        let Some(configs) = image.group_configs.get(&**group) else { continue };
        for name in configs.keys() {
            records.push(CatalogRecord::GroupConfig { group: group.to_string(), name: name.clone(), value: None });
        }
    }
    records
}
