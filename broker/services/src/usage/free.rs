//! Deletes unused entries of clients: groups without members, finished transactional ids, and configs of missing groups.
//!
//! This *frees* room under the cluster's limits. The request goes to every broker. Each one selects the unused entries that it
//! coordinates, leaves out those that the caller may not delete, and deletes the rest up to a maximum for one request.

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_auth::audit::AuditLog;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError};
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_coordinator::group::GroupCoordinator;
use lockgate_coordinator::txn::TransactionCoordinator;
use lockgate_extensions::{FreeRequest, Freed};

use super::counts::EntryCounts;
use super::peers::{Query, ask_peers};
use crate::cluster::{ClusterServices, CoordinatorKey};
use crate::configs::group_limit;
use crate::control::ControlError;

/// It applies to groups and to transactional ids separately, on each broker. A dry run lists as many groups.
const MAX_FREED_PER_REQUEST: usize = 10_000;
const CONCURRENT_DELETIONS: usize = 500;
/// They have to fit into one catalog change.
const MAX_GROUP_CONFIGS_PER_REQUEST: usize = 1_000;

/// The ids that this broker deletes for one request.
struct Selection<'a> {
    groups: &'a [Arc<str>],
    transactional_ids: &'a [Arc<str>],
    /// Groups that do not exist. Their configs are deleted.
    missing_groups: &'a [Arc<str>],
}

struct Deletions {
    deleted_ids: Vec<String>,
    first_error: Option<ResponseError>,
}

/// Finds and deletes the entries that clients no longer use.
#[derive(Clone, Copy)]
pub struct UnusedEntries<'a> {
    pub(crate) cluster: &'a ClusterServices,
    pub(crate) groups: &'a Arc<GroupCoordinator>,
    pub(crate) transactions: &'a Arc<TransactionCoordinator>,
    pub(crate) counts: EntryCounts<'a>,
    pub(crate) audit: &'a AuditLog,
}

impl<'a> UnusedEntries<'a> {
    /// Carries out the request on all brokers, and adds up their reports.
    pub fn free(
        self,
        access: &'a Access,
        leases: &'a ConfirmedLeases,
        request: FreeRequest,
    ) -> BoxFuture<'a, Result<Freed, ControlError>> {
        Box::pin(async move {
            let query = Query::Free(request.clone());
            let (mut report, peer_reports) = tokio::join!(
                self.free_own(access, leases, &request),
                ask_peers::<Freed>(self.cluster, access.session(), &query)
            );

            for peer_report in peer_reports.answers {
                report.add(peer_report);
            }
            report.errors.extend(peer_reports.missing_brokers);
            Ok(report)
        })
    }

    /// Frees the groups and transactional ids that this broker coordinates.
    pub(super) async fn free_own(&self, access: &Access, leases: &ConfirmedLeases, request: &FreeRequest) -> Freed {
        let mut report = Freed::default();

        let mut groups = self.groups.find_unused(request);
        report.denied += remove_denied(&mut groups, access, Operation::Delete, ResourceType::Group);

        let mut transactional_ids = self.transactions.find_unused(request);
        report.denied += remove_denied(&mut transactional_ids, access, Operation::Write, ResourceType::TransactionalId);

        let mut missing_groups = self.find_unused_configs(request, leases);
        report.denied += remove_denied(&mut missing_groups, access, Operation::AlterConfigs, ResourceType::Group);

        if request.dry_run {
            report.groups = groups.len() as u64;
            report.group_names = groups.iter().take(MAX_FREED_PER_REQUEST).map(|id| id.to_string()).collect();
            report.transactional_ids = transactional_ids.len() as u64;
            report.group_configs = missing_groups.len() as u64;
            return report;
        }

        groups.truncate(MAX_FREED_PER_REQUEST);
        transactional_ids.truncate(MAX_FREED_PER_REQUEST);
        missing_groups.truncate(MAX_GROUP_CONFIGS_PER_REQUEST);
        let selection =
            Selection { groups: &groups, transactional_ids: &transactional_ids, missing_groups: &missing_groups };
        self.delete_selection(access, leases, request, selection, &mut report).await;
        report
    }

    /// Deletes the selected entries with an audit entry, and adds the outcome to `report`.
    async fn delete_selection(
        &self,
        access: &Access,
        leases: &ConfirmedLeases,
        request: &FreeRequest,
        selection: Selection<'_>,
        report: &mut Freed,
    ) {
        let Selection { groups, transactional_ids, missing_groups } = selection;
        // The audit entry names one id as an example. Without any id, there is nothing to delete or audit.
        let Some(first_id) = groups.iter().chain(transactional_ids).chain(missing_groups).next() else { return };

        let resource = format!(
            "prefix={:?} holder={:?} groups={} transactional_ids={} group_configs={} first={first_id}",
            request.prefix,
            request.holder.as_deref().unwrap_or_default(),
            groups.len(),
            transactional_ids.len(),
            missing_groups.len()
        );
        let entry = self.audit.begin(access.session(), "FreeUnused", resource);

        let group_deletions = delete_all(groups, |id| self.free_group(access, leases, request, id)).await;
        report.groups = group_deletions.deleted_ids.len() as u64;
        report.group_names.extend(group_deletions.deleted_ids);

        let id_deletions = delete_all(transactional_ids, |id| self.free_transactional_id(leases, request, id)).await;
        report.transactional_ids = id_deletions.deleted_ids.len() as u64;

        let configs_result = self.free_group_configs(missing_groups).await;
        if configs_result.is_ok() {
            report.group_configs = missing_groups.len() as u64;
        }

        // Only one error is reported: that of the last step that failed.
        let error = configs_result.err().or(id_deletions.first_error).or(group_deletions.first_error);

        // Some deletions may have succeeded despite an error. So audit any error as a timeout, which stands for "outcome unknown".
        entry.end(error.map(|_| ResponseError::RequestTimedOut));
        if let Some(error) = error {
            report.errors.push(format!("broker {}: {error}", self.cluster.membership.id()));
        }
    }

    /// Deletes all configs of these groups in one catalog change.
    async fn free_group_configs(&self, groups: &[Arc<str>]) -> Result<(), ResponseError> {
        let change = self.cluster.catalog.change(|image| Ok::<_, Infallible>((config_deletions(image, groups), ())));
        change.await.map_err(|ChangeError::Catalog(error)| error.code())
    }

    /// Deletes a transactional id if it is still unused. Returns whether it was deleted.
    async fn free_transactional_id(
        &self,
        leases: &ConfirmedLeases,
        request: &FreeRequest,
        id: Arc<str>,
    ) -> Result<bool, ResponseError> {
        let deletion = self.transactions.delete_unused(&id, request);
        self.cluster.as_coordinator(CoordinatorKey::TransactionalId(&id), leases, deletion).await
    }

    /// Deletes a group, with an audit entry. Returns false if it is in use again.
    async fn free_group(
        &self,
        access: &Access,
        leases: &ConfirmedLeases,
        request: &FreeRequest,
        id: Arc<str>,
    ) -> Result<bool, ResponseError> {
        let entry = self.audit.begin(access.session(), "DeleteGroups", format!("Group:{id}"));
        let deletion = self.groups.delete_unused(&id, request);
        let result = self.cluster.as_coordinator(CoordinatorKey::Group(&id), leases, deletion).await;

        entry.end(match result {
            Ok(true) => None,
            Ok(false) => Some(ResponseError::NonEmptyGroup),
            // The outcome is unknown: the group may have been deleted despite the error.
            Err(_) => Some(ResponseError::RequestTimedOut),
        });
        result
    }

    /// Returns the ids of the selected groups that have configs but do not exist, among those that this broker coordinates.
    fn find_unused_configs(&self, request: &FreeRequest, leases: &ConfirmedLeases) -> Vec<Arc<str>> {
        if !request.group_configs {
            return Vec::new();
        }

        let image = self.cluster.catalog.image();
        let mut missing_groups = Vec::new();
        for (group, configs) in image.group_configs.iter() {
            let is_selected = group.starts_with(&request.prefix)
                && request.holder.as_deref().is_none_or(|holder| group_limit::holder_of(configs) == Some(holder));
            // An error leaves the group out: only its coordinator can tell that it does not exist.
            if is_selected && self.counts.has_own_group(group, leases) == Ok(false) {
                missing_groups.push(group.as_str().into());
            }
        }
        missing_groups
    }
}

/// Removes the ids for which the caller may not do the operation. Returns how many were removed.
fn remove_denied(ids: &mut Vec<Arc<str>>, access: &Access, operation: Operation, resource: ResourceType) -> u64 {
    let count_before = ids.len();
    ids.retain(|id| access.allows_unaudited(operation, resource, id));
    (count_before - ids.len()) as u64
}

/// Runs `delete` concurrently for all ids. It has to return whether it deleted the id.
async fn delete_all<F: Future<Output = Result<bool, ResponseError>>>(
    ids: &[Arc<str>],
    delete: impl Fn(Arc<str>) -> F,
) -> Deletions {
    let deletions: Vec<_> = ids.iter().cloned().map(delete).collect();
    let results: Vec<_> = stream::iter(deletions).buffered(CONCURRENT_DELETIONS).collect().await;

    let first_error = results.iter().find_map(|result| result.err());
    let deleted_ids =
        ids.iter().zip(results).filter(|(_, result)| *result == Ok(true)).map(|(id, _)| id.to_string()).collect();
    Deletions { deleted_ids, first_error }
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
