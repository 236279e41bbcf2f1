//! `lockgate_cluster_config` and `lockgate_group_config`.
//!
//! A resource manages only the keys that it sets. A key that several resources set is reset when the last of them gives
//! it up. The *owner* of a config is what the config applies to: all brokers, or one group.

mod model;
#[cfg(test)]
mod tests;

use std::marker::PhantomData;

use lockgate_client::admin::{Alteration, ConfigChange, ConfigResource};
use lockgate_client::{Error, ErrorCode};
use lockgate_tfplugin::{
    AttributePath, Diagnostic, Diagnostics, Field, PrivateState, Resource, ResourceOutcome, ResourcePlan, Schema,
    TypedValue,
};
use tonic::async_trait;

use self::model::{ClusterConfigModel, ConfigModel, GroupConfigModel};
use super::record_loss::LossPlan;
use super::refusals::Cause;
use super::topic_plan::is_configuration_error;
use super::topic_state::{ConfigField, config_changes, configs_from, refreshed_config};
use super::{
    check_cluster, connection_for_change, connection_for_read, dead_letter_warning, plan_objects, private_state,
    replaced_warning, request_error, unreachable_warning,
};
use crate::ownership::{ObjectNames, kept_objects, store_kept_objects};
use crate::session::{ChangeKind, ClusterConnection, PlanConnection, Session};

/// The key in the private state which says that the plan has warned of a loss of records. A removal needs it, because
/// it has no planned attribute `record_loss`.
const NAMED_LOSS: &str = "named_loss";

pub(crate) type ClusterConfigResource = ConfigsResource<ClusterConfigModel>;
pub(crate) type GroupConfigResource = ConfigsResource<GroupConfigModel>;

pub(crate) struct ConfigsResource<M> {
    session: Session,
    model: PhantomData<M>,
}

#[async_trait]
impl<M: ConfigModel> Resource for ConfigsResource<M> {
    type Model = M;

    fn type_name(&self) -> &'static str {
        M::TYPE_NAME
    }

    fn schema(&self) -> Schema {
        M::schema()
    }

    fn validate(&self, config: &M) -> Diagnostics {
        config.owner_error().into()
    }

    fn upgrade(&self, state: M) -> M {
        self.without_removed_keys(state)
    }

    async fn plan(&self, plan: &mut ResourcePlan<M>, private: &mut PrivateState) -> Diagnostics {
        let is_changed = plan.prior.as_ref().is_none_or(|prior| prior.config() != plan.state.config());
        plan_objects(&self.session, plan, private, object_names, &[("config", is_changed)]);
        if !plan.has_changes() {
            return Diagnostics::new();
        }

        let mut diagnostics = self.validate_with_broker(plan, private).await;
        if !diagnostics.has_errors() {
            let loss = self.plan_change(plan.prior.as_ref(), &plan.state, private).await;
            plan.state.replace_record_loss(loss.record_loss);
            diagnostics.extend(loss.diagnostics);
        }
        diagnostics
    }

    async fn plan_destroy(&self, prior: &M, private: &mut PrivateState) -> Diagnostics {
        let shared = self.session.ownership().plan_change(&object_names(prior), &ObjectNames::new());
        store_kept_objects(private, &shared);

        let emptied = prior.clone().with_config(Field::Null);
        self.plan_change(Some(prior), &emptied, private).await.diagnostics
    }

    async fn read(&self, state: M, private: PrivateState) -> ResourceOutcome<M> {
        let connection = match connection_for_read(&self.session, &state, &private).await {
            Ok(connection) => connection,
            Err(outcome) => return *outcome,
        };

        let owner = state.owner().expect("a state has no unknown values");
        let entries = match connection.admin.describe_configs_of(&owner).await {
            Ok(entries) => entries,
            Err(error) => {
                let error = request_error(&format!("read the configs of {owner}"), &error);
                return ResourceOutcome::new(Some(state), private).with(error);
            }
        };

        let state = match state.config().clone() {
            // An import takes all keys that are set.
            Field::Null => match configs_from(&entries, M::SOURCE) {
                Field::Null => None,
                config => Some(self.without_removed_keys(state.with_config(config))),
            },
            config => Some(state.with_config(refreshed_config(config, &entries, M::SOURCE))),
        };
        ResourceOutcome::new(state, private_state(&connection, private))
    }

    async fn create(&self, planned: M, _config: M) -> ResourceOutcome<M> {
        self.change(None, Some(planned), PrivateState::default()).await
    }

    async fn update(&self, prior: M, planned: M, _config: M, private: PrivateState) -> ResourceOutcome<M> {
        self.change(Some(prior), Some(planned), private).await
    }

    async fn delete(&self, prior: M, private: PrivateState) -> ResourceOutcome<M> {
        self.change(Some(prior), None, private).await
    }

    async fn import(&self, id: &str) -> Result<M, Diagnostic> {
        M::from_id(id).map_err(Diagnostic::invalid_import_id)
    }
}

impl<M: ConfigModel> ConfigsResource<M> {
    pub(crate) fn new(session: Session) -> Self {
        Self { session, model: PhantomData }
    }

    /// Registers a stored state, and returns it without the keys that are planned to be reset with another resource.
    fn without_removed_keys(&self, state: M) -> M {
        let removed = self.session.ownership().register_holder(&object_names(&state));
        without_keys(state, &removed)
    }

    /// Registers a change for the resources that are planned later, and warns of the records that it deletes.
    async fn plan_change(&self, prior: Option<&M>, planned: &M, private: &mut PrivateState) -> LossPlan {
        let Some(resource) = planned.owner() else { return LossPlan::default() };
        self.session.refusals.plan_change(match &resource {
            ConfigResource::Group(group) => Cause::GroupConfig(group),
            _ => Cause::Defaults,
        });

        let connection = self.session.plan_connection().await;
        if prior.is_none() && connection.client().is_none() {
            // The same apply may create the cluster. If it finds records to lose after all, the apply stops.
            return LossPlan::default();
        }

        // A key that another resource also sets is not reset.
        let kept = kept_objects(private);
        let mut changes = config_changes(&config_of(prior), planned.config());
        changes.retain(|(key, change)| {
            let resets_kept_key = *change == ConfigChange::Delete && kept.contains(&object_name(&resource, key));
            !resets_kept_key
        });

        let loss = self.session.records.plan(&self.session, &Alteration { resource, changes }, planned.config()).await;
        if loss.record_loss.is_unknown() {
            private.set(NAMED_LOSS, "true");
        }
        loss
    }

    async fn validate_with_broker(&self, plan: &ResourcePlan<M>, private: &PrivateState) -> Diagnostics {
        let PlanConnection::Ready(connection) = self.session.plan_connection().await else {
            return unreachable_warning(&self.session, plan).await;
        };
        if let Err(mismatch) = check_cluster(&connection, private) {
            return mismatch.error_once(&self.session).into();
        }

        let Some(owner) = plan.state.owner() else { return Diagnostics::new() };
        if !plan.state.config().is_wholly_known() {
            return Diagnostics::new();
        }

        let prior = plan.prior.as_ref().filter(|prior| prior.owner() == plan.state.owner());
        let changes = config_changes(&config_of(prior), plan.state.config());
        let what = format!("plan the configs of {owner}");
        let alteration = Alteration { resource: owner, changes };

        let validate_only = true;
        match alter(&connection, alteration, validate_only).await {
            // A config that only the brokers' file can set is an invalid request.
            Err(error) if is_configuration_error(&error) || error.code() == Some(ErrorCode::InvalidRequest) => {
                self.session.refusals.review(request_error(&what, &error).at(AttributePath::root("config"))).into()
            }
            // The cause of any other error may be gone by the apply, such as a missing ACL.
            _ => Diagnostics::new(),
        }
    }

    /// Creates (`prior` is `None`), updates, or deletes (`planned` is `None`) the resource's keys in one request.
    async fn change(&self, prior: Option<M>, mut planned: Option<M>, mut private: PrivateState) -> ResourceOutcome<M> {
        // A plan that warns of a loss of records leaves `record_loss` unknown. The stored state must have null there.
        let plan_warned_of_loss = match &mut planned {
            Some(planned) => planned.replace_record_loss(Field::Null).is_unknown(),
            None => private.get(NAMED_LOSS).is_some(),
        };
        private.remove(NAMED_LOSS);

        let owner = planned.as_ref().or(prior.as_ref()).and_then(M::owner).expect("an apply has no unknown values");
        let (verb, kind) =
            if planned.is_none() { ("reset", ChangeKind::Delete) } else { ("set", ChangeKind::CreateOrUpdate) };
        let what = format!("{verb} the configs of {owner}");
        let connection = match connection_for_change(&self.session, kind, &what, &private).await {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(prior, private).with(error),
        };

        let ownership = self.session.ownership();
        // The name of the empty key serves as the lock for all configs of the owner.
        let _guard = ownership.lock_object(object_name(&owner, "")).await;
        let before = prior.as_ref().map(object_names).unwrap_or_default();
        let after = planned.as_ref().map(object_names).unwrap_or_default();
        let released_elsewhere = ownership.register_needed(&before, &after);
        let kept = if planned.is_none() { kept_objects(&private) } else { ObjectNames::new() };
        // A key that another resource needs stays, and is no longer part of this one.
        let still_needed = ownership.release(&before.difference(&after).cloned().collect(), &kept);

        // Keys that are left out of the old config are set again if they are planned, and otherwise are not reset.
        let old_state =
            prior.clone().map(|prior| without_keys(without_keys(prior, &released_elsewhere), &still_needed));
        let old = config_of(old_state.as_ref());
        let new = config_of(planned.as_ref());
        let overwritten = Self::overwrite_warning(&connection, &owner, &old, &new).await;
        let alteration = Alteration { resource: owner, changes: config_changes(&old, &new) };

        let validate_only = false;
        let request = async {
            alter(&connection, alteration.clone(), validate_only).await.map_err(|error| request_error(&what, &error))
        };
        match self.session.records.apply(connection.admin.client(), &alteration, plan_warned_of_loss, request).await {
            Ok(()) => {
                let dead_letters = dead_letter_warning(connection.admin.alteration_warnings(&alteration).await);
                ResourceOutcome::new(planned, private_state(&connection, private)).with(overwritten).with(dead_letters)
            }
            Err(error) => ResourceOutcome::new(prior, private).with(error),
        }
    }

    /// The warning for keys that a resource begins to manage, and that are already set to another value.
    async fn overwrite_warning(
        connection: &ClusterConnection,
        owner: &ConfigResource,
        prior: &ConfigField,
        planned: &ConfigField,
    ) -> Option<Diagnostic> {
        let prior = prior.entries();
        let mut added = planned.entries();
        added.retain(|key, _| !prior.contains_key(key));
        if added.is_empty() {
            return None;
        }

        let entries = connection.admin.describe_configs_of(owner).await.ok()?;
        let mut replaced = Vec::new();
        for entry in &entries {
            if entry.source == M::SOURCE
                && let Some(value) = added.get(&entry.name)
                && let Some(before) = &entry.value
                && !entry.has_value(value)
            {
                replaced.push(format!("{} was {before:?}", entry.name));
            }
        }
        replaced_warning(&format!("config of {owner}"), &replaced)
    }
}

async fn alter(connection: &ClusterConnection, alteration: Alteration, validate_only: bool) -> Result<(), Error> {
    if alteration.changes.is_empty() {
        return Ok(());
    }
    connection.admin.alter_configs_of(alteration, validate_only).await
}

fn config_of<M: ConfigModel>(state: Option<&M>) -> ConfigField {
    state.map(M::config).cloned().unwrap_or_default()
}

/// The name of a key among the objects that resources share.
fn object_name(owner: &ConfigResource, key: &str) -> String {
    format!("config {owner:?} {key}")
}

/// The names of the keys of a state or plan; none while its owner is unknown.
fn object_names<M: ConfigModel>(state: &M) -> ObjectNames {
    let Some(owner) = state.owner() else { return ObjectNames::new() };
    let Some(config) = state.config().known() else { return ObjectNames::new() };
    config.iter().filter(|(_, value)| !value.is_null()).map(|(key, _)| object_name(&owner, key)).collect()
}

fn without_keys<M: ConfigModel>(state: M, removed: &ObjectNames) -> M {
    let Some(owner) = state.owner() else { return state };
    let Field::Known(mut config) = state.config().clone() else { return state };
    config.retain(|key, _| !removed.contains(&object_name(&owner, key)));
    state.with_config(Field::Known(config))
}
