//! `lockgate_cluster_config` and `lockgate_group_config`.
//!
//! The *owner* of a config is what the config applies to: all brokers, or one group.
//!
//! A resource manages only the keys that it sets. A key that several resources set is reset when the last of them stops
//! setting it. For that, each key is an *object* of [`crate::ownership`].
//!
//! A change such as a shorter retention deletes records. The plan warns of that *loss*, and the apply refuses a loss
//! of which the plan has not warned. See [`super::record_loss`].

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
        let keys_to_keep = self.session.ownership().plan_change(&object_names(prior), &ObjectNames::new());
        store_kept_objects(private, &keys_to_keep);

        let state_without_keys = prior.clone().with_config(Field::Null);
        self.plan_change(Some(prior), &state_without_keys, private).await.diagnostics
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
            // Only an import has a null `config`. It takes all keys that are set, and finds no resource if there are none.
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

    /// Registers the resource as a holder of its keys. Returns its state without the keys that another resource already plans
    /// to reset, so that Terraform plans to set them again.
    fn without_removed_keys(&self, state: M) -> M {
        let removed_keys = self.session.ownership().register_holder(&object_names(&state));
        without_keys(state, &removed_keys)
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
            // The same apply may create the cluster, so there is no warning. If the cluster does have records to lose, the apply fails.
            return LossPlan::default();
        }

        // A key that another resource also sets is not reset.
        let keys_to_keep = kept_objects(private);
        let mut changes = config_changes(&config_of(prior), planned.config());
        changes.retain(|(key, change)| {
            let resets_kept_key =
                *change == ConfigChange::Delete && keys_to_keep.contains(&object_name(&resource, key));
            !resets_kept_key
        });

        let loss = self.session.records.plan(&self.session, &Alteration { resource, changes }, planned.config()).await;
        let warns_of_loss = loss.record_loss.is_unknown();
        if warns_of_loss {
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
            // `InvalidRequest` is the answer to a config that can be set only in the brokers' config file.
            Err(error) if is_configuration_error(&error) || error.code() == Some(ErrorCode::InvalidRequest) => {
                self.session.refusals.review(request_error(&what, &error).at(AttributePath::root("config"))).into()
            }
            // Other errors are ignored, because their cause, such as a missing ACL, may be gone by the apply.
            _ => Diagnostics::new(),
        }
    }

    /// Creates (`prior` is `None`), updates, or deletes (`planned` is `None`) the resource's keys in one request.
    async fn change(&self, prior: Option<M>, mut planned: Option<M>, mut private: PrivateState) -> ResourceOutcome<M> {
        let plan_warned_of_loss = take_loss_mark(planned.as_mut(), &mut private);

        let owner = planned.as_ref().or(prior.as_ref()).and_then(M::owner).expect("an apply has no unknown values");
        let (verb, kind) =
            if planned.is_none() { ("reset", ChangeKind::Delete) } else { ("set", ChangeKind::CreateOrUpdate) };
        let what = format!("{verb} the configs of {owner}");
        let connection = match connection_for_change(&self.session, kind, &what, &private).await {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(prior, private).with(error),
        };

        // The name of the empty key serves as the lock for all configs of the owner.
        let _guard = self.session.ownership().lock_object(object_name(&owner, "")).await;
        let old_config = self.register_applied_keys(prior.as_ref(), planned.as_ref(), &private);
        let new_config = config_of(planned.as_ref());
        let overwrite_warning = Self::overwrite_warning(&connection, &owner, &old_config, &new_config).await;
        let alteration = Alteration { resource: owner, changes: config_changes(&old_config, &new_config) };

        // `records.apply` awaits this request only after its check for a loss of records.
        let validate_only = false;
        let request = async {
            alter(&connection, alteration.clone(), validate_only).await.map_err(|error| request_error(&what, &error))
        };
        match self.session.records.apply(connection.admin.client(), &alteration, plan_warned_of_loss, request).await {
            Ok(()) => {
                let dead_letters = dead_letter_warning(connection.admin.alteration_warnings(&alteration).await);
                ResourceOutcome::new(planned, private_state(&connection, private))
                    .with(overwrite_warning)
                    .with(dead_letters)
            }
            Err(error) => ResourceOutcome::new(prior, private).with(error),
        }
    }

    /// Tells [`crate::ownership`] which keys this change needs and which it gives up. Returns the part of the prior config
    /// against which the changes are to be computed.
    fn register_applied_keys(&self, prior: Option<&M>, planned: Option<&M>, private: &PrivateState) -> ConfigField {
        let ownership = self.session.ownership();
        let prior_keys = prior.map(object_names).unwrap_or_default();
        let planned_keys = planned.map(object_names).unwrap_or_default();
        let keys_released_elsewhere = ownership.register_needed(&prior_keys, &planned_keys);

        let unwanted_keys = prior_keys.difference(&planned_keys).cloned().collect();
        let keys_to_keep = if planned.is_none() { kept_objects(private) } else { ObjectNames::new() };
        let keys_still_needed = ownership.release(&unwanted_keys, &keys_to_keep);

        let Some(prior) = prior else { return ConfigField::default() };
        // Another resource may have reset these keys. Leaving them out makes the request set them again.
        let prior = without_keys(prior.clone(), &keys_released_elsewhere);
        // Another resource needs these keys. Leaving them out keeps the request from resetting them.
        let prior = without_keys(prior, &keys_still_needed);
        prior.config().clone()
    }

    /// The warning for keys that a resource begins to manage, and that are already set to another value.
    async fn overwrite_warning(
        connection: &ClusterConnection,
        owner: &ConfigResource,
        prior: &ConfigField,
        planned: &ConfigField,
    ) -> Option<Diagnostic> {
        let prior = prior.entries();
        let mut added_configs = planned.entries();
        added_configs.retain(|key, _| !prior.contains_key(key));
        if added_configs.is_empty() {
            return None;
        }

        let entries = connection.admin.describe_configs_of(owner).await.ok()?;
        let mut replaced_values = Vec::new();
        for entry in &entries {
            if entry.source == M::SOURCE
                && let Some(new_value) = added_configs.get(&entry.name)
                && let Some(old_value) = &entry.value
                && !entry.has_value(new_value)
            {
                replaced_values.push(format!("{} was {old_value:?}", entry.name));
            }
        }
        replaced_warning(&format!("config of {owner}"), &replaced_values)
    }
}

/// Returns whether the plan has warned of a loss of records, and removes the mark of that, which must not be stored.
/// The mark is an unknown `record_loss`, or [`NAMED_LOSS`] for a deletion.
fn take_loss_mark<M: ConfigModel>(planned: Option<&mut M>, private: &mut PrivateState) -> bool {
    let was_marked = match planned {
        Some(planned) => planned.replace_record_loss(Field::Null).is_unknown(),
        None => private.get(NAMED_LOSS).is_some(),
    };
    private.remove(NAMED_LOSS);
    was_marked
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
