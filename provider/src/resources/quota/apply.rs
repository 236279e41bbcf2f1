//! Sets and removes a resource's rates.

use std::collections::BTreeMap;

use lockgate_client::admin::QuotaEntity;
use lockgate_tfplugin::{Diagnostic, PrivateState, ResourceOutcome};

use super::QuotaResource;
use super::model::{QuotaModel, RatePair, compare_rates, object_name, rate_value};
use crate::cluster::read_quota_rates;
use crate::ownership::{ObjectNames, kept_objects};
use crate::resources::change::ResourceChange;
use crate::resources::{connection_for_change, private_state, replaced_warning, request_error};
use crate::session::{ChangeKind, ClusterConnection};

impl QuotaResource {
    /// Sets and removes the resource's rates in one request. After an error, the state stays as it was.
    pub(super) async fn change(
        &self,
        change: ResourceChange<QuotaModel>,
        private: PrivateState,
    ) -> ResourceOutcome<QuotaModel> {
        let kind = change.kind();
        let prior = change.prior().cloned();
        let planned = change.planned().cloned();
        let entity = change.newest_state().entity();

        let action = format!("{} the quota of {entity}", change.verb());
        let connection = match connection_for_change(&self.session, kind, &action, &private).await {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(prior, private).with(error),
        };

        let _guard = self.session.ownership().lock_object(lock_name(&entity)).await;

        // Before its creation and after its deletion, the resource counts as a quota without rates.
        let old_quota = prior.clone().unwrap_or_default();
        let new_quota = planned.clone().unwrap_or_default();
        let rates_to_keep = match kind {
            ChangeKind::Delete => kept_objects(&private),
            ChangeKind::CreateOrUpdate => ObjectNames::new(),
        };
        let changes = self.register_applied_rates(&old_quota, &new_quota, &rates_to_keep);

        let warning = overwrite_warning(&connection, &old_quota, &new_quota).await;
        let result = if changes.is_empty() { Ok(()) } else { connection.admin.alter_quota(&entity, &changes).await };
        match result {
            Ok(()) => ResourceOutcome::new(planned, private_state(&connection, private)).with(warning),
            Err(error) => ResourceOutcome::new(prior, private).with(request_error(&action, &error)),
        }
    }

    /// Tells [`crate::ownership`] which rates this change needs and which it gives up. Returns the changes to send: the new
    /// value of each rate, or `None` to remove the rate.
    fn register_applied_rates(
        &self,
        old_quota: &QuotaModel,
        new_quota: &QuotaModel,
        rates_to_keep: &ObjectNames,
    ) -> BTreeMap<String, Option<f64>> {
        let ownership = self.session.ownership();
        let old_rates = old_quota.object_names();
        let new_rates = new_quota.object_names();
        let rates_released_elsewhere = ownership.register_needed(&old_rates, &new_rates);
        let unwanted_rates = old_rates.difference(&new_rates).cloned().collect();
        let rates_still_needed = ownership.release(&unwanted_rates, rates_to_keep);

        // A rate that another resource may have removed counts as missing, so it is set again even if its value stays.
        let remaining_quota = old_quota.clone().without_rates(&rates_released_elsewhere);
        let mut changes = rate_changes(&remaining_quota, new_quota);

        // An unwanted rate is not removed while another resource needs it.
        let entity = old_quota.entity();
        changes.retain(|rate, _| !rates_still_needed.contains(&object_name(&entity, rate)));
        changes
    }
}

fn lock_name(entity: &QuotaEntity) -> String {
    object_name(entity, "")
}

/// The warning for rates that a resource begins to manage, and that already have another value.
async fn overwrite_warning(
    connection: &ClusterConnection,
    prior: &QuotaModel,
    planned: &QuotaModel,
) -> Option<Diagnostic> {
    let mut added_rates = Vec::new();
    for RatePair { name, before, after } in compare_rates(prior, planned) {
        if before.is_null()
            && let Some(value) = rate_value(after)
        {
            added_rates.push((name, value));
        }
    }
    if added_rates.is_empty() {
        return None;
    }

    let entity = planned.entity();
    let cluster_rates = read_quota_rates(&*connection.admin, &entity).await.ok()?;

    let mut replaced_values = Vec::new();
    for (name, new_value) in added_rates {
        if let Some(old_value) = cluster_rates.get(name)
            && *old_value != new_value
        {
            replaced_values.push(format!("{name} was {old_value}"));
        }
    }
    replaced_warning(&format!("quota of {entity}"), &replaced_values)
}

/// The changes from one state to another; `None` removes a rate.
fn rate_changes(prior: &QuotaModel, planned: &QuotaModel) -> BTreeMap<String, Option<f64>> {
    let mut changes = BTreeMap::new();
    for RatePair { name, before, after } in compare_rates(prior, planned) {
        if rate_value(before) != rate_value(after) {
            changes.insert(name.to_owned(), rate_value(after));
        }
    }
    changes
}
