//! `lockgate_quota`: the rates of one entity: a user, a client id, both together, or an IP address.
//!
//! A resource owns only the rates that it sets. It does not show, change or remove other rates of the same entity.
//!
//! Several resources may set the same rate, which then has to stay until the last of them gives it up; see
//! [`crate::ownership`].

mod apply;
mod checks;
pub(crate) mod import_id;
mod model;
#[cfg(test)]
mod tests;

use lockgate_tfplugin::{
    Attribute, Diagnostic, Diagnostics, PrivateState, Resource, ResourceOutcome, ResourcePlan, Schema, Type,
};
use tonic::async_trait;

use self::checks::{entity_error, rate_problem};

pub(crate) use self::model::{QuotaModel, entity_of, rate_descriptions};
use self::model::{RATES, RatePair, RefreshScope, compare_rates};
use super::change::ResourceChange;
use super::{
    CLUSTER_ID_KEY, connection_for_read, invalid_attribute, plan_objects, private_state, request_error,
    unreachable_warning,
};
use crate::ownership::store_kept_objects;
use crate::session::Session;

pub(crate) struct QuotaResource {
    session: Session,
}

impl QuotaResource {
    pub(crate) fn new(session: Session) -> Self {
        Self { session }
    }
}

#[async_trait]
impl Resource for QuotaResource {
    type Model = QuotaModel;

    fn type_name(&self) -> &'static str {
        "lockgate_quota"
    }

    fn schema(&self) -> Schema {
        let part = |name, description| Attribute::optional(name, Type::String, description).replaces_on_change();
        let entity = [
            part("user", "The user, or `<default>` for each user without a quota of their own."),
            part("client_id", "The client id, or `<default>` for each client id without a quota of its own."),
            part(
                "ip",
                "The client's IP address, or `<default>` for each address without a quota of its own. Cannot be combined \
                 with `user` or `client_id`.",
            ),
        ];
        let rates = rate_descriptions().map(|(name, description)| Attribute::optional(name, Type::Number, description));

        Schema::new(
            "Limits for a user, a client id, both together, or an IP address. The resource owns the rates that it sets, and no \
             others: a rate that is taken out of the configuration is removed, and one that was never in it stays.",
            entity.into_iter().chain(rates).collect(),
        )
    }

    fn validate(&self, config: &QuotaModel) -> Diagnostics {
        let mut diagnostics = Diagnostics::from(entity_error(config));
        if !config.has_rates() {
            let names: Vec<_> = RATES.iter().map(|rate| rate.name).collect();
            let detail = format!("A quota needs at least one of: {}.", names.join(", "));
            diagnostics.push(invalid_attribute(names[0], detail));
        }

        for (rate, field) in config.rates() {
            if let Some(number) = field.known()
                && let Some(problem) = rate_problem(rate, number, config)
            {
                diagnostics.push(invalid_attribute(rate.name, problem));
            }
        }
        diagnostics
    }

    fn upgrade(&self, state: QuotaModel) -> QuotaModel {
        self.without_removed_rates(state)
    }

    async fn plan(&self, plan: &mut ResourcePlan<QuotaModel>, private: &mut PrivateState) -> Diagnostics {
        let prior = plan.prior.clone().unwrap_or_default();
        let mut changed_attributes = Vec::new();
        for RatePair { name, before, after } in compare_rates(&prior, &plan.state) {
            if before != after {
                changed_attributes.push(name);
            }
        }

        plan_objects(&self.session, plan, private, QuotaModel::object_names, &changed_attributes);
        unreachable_warning(&self.session, plan).await
    }

    async fn plan_destroy(&self, prior: &QuotaModel, private: &mut PrivateState) -> Diagnostics {
        let rates_to_keep = self.session.ownership().plan_destruction(&prior.object_names());
        store_kept_objects(private, &rates_to_keep);
        Diagnostics::new()
    }

    async fn read(&self, state: QuotaModel, private: PrivateState) -> ResourceOutcome<QuotaModel> {
        let connection = match connection_for_read(&self.session, &state, &private).await {
            Ok(connection) => connection,
            Err(outcome) => return *outcome,
        };

        let entity = state.entity();
        let cluster_rates = match connection.admin.cached_quota_rates(&entity).await {
            Ok(rates) => rates,
            Err(error) => {
                let error = request_error(&format!("read the quota of {entity}"), &error);
                return ResourceOutcome::new(Some(state), private).with(error);
            }
        };

        // An imported resource has no cluster id in its private state until this first read.
        let is_import = !state.has_rates() && private.get(CLUSTER_ID_KEY).is_none();
        let new_state = if is_import {
            // Terraform does not call `upgrade` for an import, so the resource is registered as a holder here.
            let imported_state = state.refreshed(&cluster_rates, RefreshScope::AllRates);
            imported_state.map(|state| self.without_removed_rates(state))
        } else if state.has_rates() {
            state.refreshed(&cluster_rates, RefreshScope::OwnRates)
        } else {
            // `upgrade` has taken all rates out. The resource stays, so that its update sets them again.
            Some(state)
        };
        ResourceOutcome::new(new_state, private_state(&connection, private))
    }

    async fn create(&self, planned: QuotaModel, _config: QuotaModel) -> ResourceOutcome<QuotaModel> {
        self.change(ResourceChange::Create { planned }, PrivateState::default()).await
    }

    async fn update(
        &self,
        prior: QuotaModel,
        planned: QuotaModel,
        _config: QuotaModel,
        private: PrivateState,
    ) -> ResourceOutcome<QuotaModel> {
        self.change(ResourceChange::Update { prior, planned }, private).await
    }

    async fn delete(&self, prior: QuotaModel, private: PrivateState) -> ResourceOutcome<QuotaModel> {
        self.change(ResourceChange::Delete { prior }, private).await
    }

    async fn import(&self, id: &str) -> Result<QuotaModel, Diagnostic> {
        let entity = import_id::parse(id).map_err(Diagnostic::invalid_import_id)?;
        Ok(QuotaModel::for_entity(&entity))
    }
}

impl QuotaResource {
    /// Registers the resource as a holder of its rates. Returns its state without the rates that another resource already plans
    /// to remove, so that Terraform plans to set them again.
    fn without_removed_rates(&self, state: QuotaModel) -> QuotaModel {
        let removed_rates = self.session.ownership().register_holder(&state.object_names());
        state.without_rates(&removed_rates)
    }
}
