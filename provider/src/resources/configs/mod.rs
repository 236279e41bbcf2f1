//! `lockgate_cluster_config` and `lockgate_group_config`.
//!
//! A resource manages only the keys that it sets. A key that several resources set is reset when the last of them stops
//! setting it; see [`crate::ownership`].
//!
//! An apply refuses a [loss of records](super::record_loss) of which the plan has not warned. The plan marks its
//! warning like this:
//!
//! | Change           | Mark                                        | Read by      |
//! |------------------|---------------------------------------------|--------------|
//! | create or update | the attribute `record_loss` is unknown      | `set_keys`   |
//! | delete           | the private state has the key `named_loss`  | `reset_keys` |

mod model;
#[cfg(test)]
mod tests;

use std::marker::PhantomData;

use lockgate_client::ErrorCode;
use lockgate_client::admin::{
    AlterMode, Alteration, ConfigChange, ConfigEntry, ConfigResource, confirmation_key_problem,
};
use lockgate_tfplugin::{
    AttributePath, Diagnostic, Diagnostics, Field, PrivateState, Resource, ResourceOutcome, ResourcePlan, Schema,
    TypedValue,
};
use tonic::async_trait;

use self::model::{ClusterConfigModel, ConfigModel, GroupConfigModel};
use super::change::ResourceChange;
use super::config_field::{ConfigField, config_changes, configs_from, refreshed_config};
use super::record_loss::LossPlan;
use super::refusals::{Cause, is_configuration_error, unchecked_warning};
use super::{
    check_cluster, connection_for_change, connection_for_read, dead_letter_warning, invalid_attribute, plan_objects,
    private_state, replaced_warning, request_error, unreachable_warning,
};
use crate::ownership::{ObjectNames, kept_objects, store_kept_objects};
use crate::session::{ChangeKind, ClusterConnection, PlanConnection, Session};

const WARNED_OF_LOSS_KEY: &str = "named_loss";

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
        let mut diagnostics = Diagnostics::from(config.target_error());
        for key in config.confirmed_values().keys() {
            let problem = confirmation_key_problem(key);
            diagnostics.extend(problem.map(|problem| invalid_attribute("confirm_record_loss", problem)));
        }
        diagnostics
    }

    fn upgrade(&self, state: M) -> M {
        self.without_removed_keys(state)
    }

    async fn plan(&self, plan: &mut ResourcePlan<M>, private: &mut PrivateState) -> Diagnostics {
        let is_changed = plan.prior.as_ref().is_none_or(|prior| prior.config() != plan.state.config());
        let changed_attributes: &[&str] = if is_changed { &["config"] } else { &[] };
        plan_objects(&self.session, plan, private, object_names, changed_attributes);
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
        let keys_to_keep = self.session.ownership().plan_destruction(&object_names(prior));
        store_kept_objects(private, &keys_to_keep);

        let state_without_keys = prior.clone().with_config(Field::Null);
        self.plan_change(Some(prior), &state_without_keys, private).await.diagnostics
    }

    async fn read(&self, state: M, private: PrivateState) -> ResourceOutcome<M> {
        let connection = match connection_for_read(&self.session, &state, &private).await {
            Ok(connection) => connection,
            Err(outcome) => return *outcome,
        };

        let target = state.target().expect("a state has no unknown values");
        let entries = match connection.admin.cached_configs_of(&target).await {
            Ok(entries) => entries,
            Err(error) => {
                let error = request_error(&format!("read the configs of {target}"), &error);
                return ResourceOutcome::new(Some(state), private).with(error);
            }
        };

        let new_state = if state.config().is_null() {
            // Only an import has a null `config`.
            self.imported_state(state, &entries)
        } else {
            // Entries with another source than `M::OWN_CONFIG_SOURCE` are inherited, and were not set for this target.
            let config = refreshed_config(state.config().clone(), &entries, M::OWN_CONFIG_SOURCE);
            Some(state.with_config(config))
        };
        ResourceOutcome::new(new_state, private_state(&connection, private))
    }

    async fn create(&self, planned: M, _config: M) -> ResourceOutcome<M> {
        self.set_keys(None, planned, PrivateState::default()).await
    }

    async fn update(&self, prior: M, planned: M, _config: M, private: PrivateState) -> ResourceOutcome<M> {
        self.set_keys(Some(prior), planned, private).await
    }

    async fn delete(&self, prior: M, private: PrivateState) -> ResourceOutcome<M> {
        self.reset_keys(prior, private).await
    }

    async fn import(&self, id: &str) -> Result<M, Diagnostic> {
        M::from_import_id(id).map_err(Diagnostic::invalid_import_id)
    }
}

/// The keys of an applied change that also concern other resources.
struct SharedKeys {
    /// Planned keys that another resource has given up in this apply, and may have reset.
    released_elsewhere: ObjectNames,
    /// Keys that this resource gives up, and another one needs.
    still_needed: ObjectNames,
}

impl SharedKeys {
    /// The prior config without these keys. A request that leads from there to the planned config sets the keys in
    /// `released_elsewhere` again, and does not reset those in `still_needed`.
    fn remove_from<M: ConfigModel>(&self, prior: Option<&M>) -> ConfigField {
        let Some(prior) = prior else { return ConfigField::default() };
        let prior = without_keys(prior.clone(), &self.released_elsewhere);
        let prior = without_keys(prior, &self.still_needed);
        prior.config().clone()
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

    /// Completes the state of an import with all keys that are set for its target. Returns `None` if no key is set: there is
    /// then no resource to import.
    fn imported_state(&self, state: M, entries: &[ConfigEntry]) -> Option<M> {
        let config = configs_from(entries, M::OWN_CONFIG_SOURCE);
        if config.is_null() {
            return None;
        }
        Some(self.without_removed_keys(state.with_config(config)))
    }

    /// Notes that the configs of `target` will change. If the cluster refuses a resource that is planned later because of the
    /// present configs, that is then only a warning.
    fn soften_later_refusals(&self, target: &ConfigResource) {
        let cause = match target {
            ConfigResource::Group(group) => Cause::GroupConfig { group },
            _ => Cause::ClusterDefaults,
        };
        self.session.refusals.plan_change(cause);
    }

    /// Registers a planned change. If it deletes records, this returns a warning and sets [`WARNED_OF_LOSS_KEY`] in `private`.
    async fn plan_change(&self, prior: Option<&M>, planned: &M, private: &mut PrivateState) -> LossPlan {
        let Some(resource) = planned.target() else { return LossPlan::default() };
        self.soften_later_refusals(&resource);

        let connection = self.session.plan_connection().await;
        if prior.is_none() && connection.client().is_none() {
            // The resource is new and there is no connection, perhaps because the same apply creates the cluster. The plan
            // does not warn then. If the cluster does have records to lose, the apply refuses the change.
            return LossPlan::default();
        }

        let changes = planned_changes(&resource, &config_of(prior), planned.config(), &kept_objects(private));
        let mut loss =
            self.session.record_guard.plan(&self.session, &Alteration { resource, changes }, planned.config()).await;
        let unconfirmed_error = loss.unconfirmed_defaults_error(&planned.confirmed_values());
        loss.diagnostics.extend(unconfirmed_error);

        let warns_of_loss = loss.record_loss.is_unknown();
        if warns_of_loss {
            private.set(WARNED_OF_LOSS_KEY, "true");
        }
        loss
    }

    /// Lets the cluster validate the planned configs, if they are known and the cluster can be reached.
    async fn validate_with_broker(&self, plan: &ResourcePlan<M>, private: &PrivateState) -> Diagnostics {
        let PlanConnection::Ready(connection) = self.session.plan_connection().await else {
            return unreachable_warning(&self.session, plan).await;
        };
        if let Err(mismatch) = check_cluster(&connection, private) {
            return mismatch.error_once(&self.session).into();
        }

        let Some(target) = plan.state.target() else { return Diagnostics::new() };
        if !plan.state.config().is_wholly_known() {
            return Diagnostics::new();
        }

        // If the target changes, the prior keys are those of another group, so all planned keys are new.
        let prior = plan.prior.as_ref().filter(|prior| prior.target() == plan.state.target());
        let changes = config_changes(&config_of(prior), plan.state.config());
        if changes.is_empty() {
            return Diagnostics::new();
        }

        let subject = format!("the configs of {target}");
        let action = format!("plan {subject}");
        let alteration = Alteration { resource: target, changes };
        match connection.admin.alter_configs_of(alteration, AlterMode::ValidateOnly).await {
            Ok(()) => Diagnostics::new(),
            // `InvalidRequest` is the answer to a config that can be set only in the brokers' config file.
            Err(error) if is_configuration_error(&error) || error.code() == Some(ErrorCode::InvalidRequest) => {
                let refusal = request_error(&action, &error).at(AttributePath::root("config"));
                // `review` makes it a warning if another planned change may remove its cause.
                self.session.refusals.review(refusal).into()
            }
            Err(error) => unchecked_warning(&self.session, &subject, &error).into(),
        }
    }

    async fn set_keys(&self, prior: Option<M>, mut planned: M, private: PrivateState) -> ResourceOutcome<M> {
        // The mark must not be stored in the state.
        let loss_mark = planned.replace_record_loss(Field::Null);
        let plan_warned_of_loss = loss_mark.is_unknown();

        let change = match prior {
            Some(prior) => ResourceChange::Update { prior, planned },
            None => ResourceChange::Create { planned },
        };
        self.change(change, plan_warned_of_loss, private).await
    }

    async fn reset_keys(&self, prior: M, private: PrivateState) -> ResourceOutcome<M> {
        let plan_warned_of_loss = private.get(WARNED_OF_LOSS_KEY).is_some();
        self.change(ResourceChange::Delete { prior }, plan_warned_of_loss, private).await
    }

    /// Sets and resets the resource's keys in one request. After a failure, the resource keeps its prior state.
    async fn change(
        &self,
        change: ResourceChange<M>,
        plan_warned_of_loss: bool,
        mut private: PrivateState,
    ) -> ResourceOutcome<M> {
        let kind = change.kind();
        let verb = match kind {
            ChangeKind::CreateOrUpdate => "set",
            ChangeKind::Delete => "reset",
        };
        let prior = change.prior().cloned();
        let planned = change.planned().cloned();

        // The mark is valid for this apply only.
        private.remove(WARNED_OF_LOSS_KEY);

        let target = change.newest_state().target().expect("an apply has no unknown values");
        let action = format!("{verb} the configs of {target}");
        let connection = match connection_for_change(&self.session, kind, &action, &private).await {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(prior, private).with(error),
        };

        let _guard = self.session.ownership().lock_object(target_lock_name(&target)).await;
        let shared_keys = self.register_applied_keys(prior.as_ref(), planned.as_ref(), &private);
        let old_config = shared_keys.remove_from(prior.as_ref());
        let new_config = config_of(planned.as_ref());
        let overwrite_warning = Self::overwrite_warning(&connection, &target, &old_config, &new_config).await;
        let alteration = Alteration { resource: target, changes: config_changes(&old_config, &new_config) };

        // `RecordGuard::apply` awaits this request only after its check for a loss of records.
        let request = alter(&connection, &alteration, &action);
        let client = connection.admin.client();
        match self.session.record_guard.apply(client, &alteration, plan_warned_of_loss, request).await {
            Ok(()) => {
                let dead_letters = dead_letter_warning(connection.admin.alteration_warnings(&alteration).await);
                ResourceOutcome::new(planned, private_state(&connection, private))
                    .with(overwrite_warning)
                    .with(dead_letters)
            }
            Err(error) => ResourceOutcome::new(prior, private).with(error),
        }
    }

    fn register_applied_keys(&self, prior: Option<&M>, planned: Option<&M>, private: &PrivateState) -> SharedKeys {
        let ownership = self.session.ownership();
        let prior_keys = prior.map(object_names).unwrap_or_default();
        let planned_keys = planned.map(object_names).unwrap_or_default();
        let released_elsewhere = ownership.register_needed(&prior_keys, &planned_keys);

        let unwanted_keys = prior_keys.difference(&planned_keys).cloned().collect();
        // Only the plan of a deletion can pass on which keys other resources still set.
        let keys_to_keep = if planned.is_none() { kept_objects(private) } else { ObjectNames::new() };
        let still_needed = ownership.release(&unwanted_keys, &keys_to_keep);
        SharedKeys { released_elsewhere, still_needed }
    }

    /// The warning for keys that a resource begins to manage, and that are already set to another value.
    async fn overwrite_warning(
        connection: &ClusterConnection,
        target: &ConfigResource,
        prior: &ConfigField,
        planned: &ConfigField,
    ) -> Option<Diagnostic> {
        let prior = prior.entries();
        let mut added_configs = planned.entries();
        added_configs.retain(|key, _| !prior.contains_key(key));
        if added_configs.is_empty() {
            return None;
        }

        let entries = connection.admin.describe_configs_of(target).await.ok()?;
        let mut replaced_values = Vec::new();
        for entry in &entries {
            if entry.source == M::OWN_CONFIG_SOURCE
                && let Some(new_value) = added_configs.get(&entry.name)
                && let Some(old_value) = &entry.value
                && !entry.has_value(new_value)
            {
                replaced_values.push(format!("{} was {old_value:?}", entry.name));
            }
        }
        replaced_warning(&format!("config of {target}"), &replaced_values)
    }
}

/// The changes from one config to another, without the resets of `keys_to_keep`, which another resource also sets.
fn planned_changes(
    target: &ConfigResource,
    prior: &ConfigField,
    planned: &ConfigField,
    keys_to_keep: &ObjectNames,
) -> Vec<(String, ConfigChange)> {
    let mut changes = config_changes(prior, planned);
    changes.retain(|(key, change)| {
        let resets_kept_key = *change == ConfigChange::Delete && keys_to_keep.contains(&object_name(target, key));
        !resets_kept_key
    });
    changes
}

/// Sends an alteration, unless it has no changes.
async fn alter(connection: &ClusterConnection, alteration: &Alteration, action: &str) -> Result<(), Diagnostic> {
    if alteration.changes.is_empty() {
        return Ok(());
    }

    let result = connection.admin.alter_configs_of(alteration.clone(), AlterMode::Apply).await;
    result.map_err(|error| request_error(action, &error))
}

fn config_of<M: ConfigModel>(state: Option<&M>) -> ConfigField {
    state.map(M::config).cloned().unwrap_or_default()
}

fn object_name(target: &ConfigResource, key: &str) -> String {
    format!("config {target:?} {key}")
}

fn target_lock_name(target: &ConfigResource) -> String {
    object_name(target, "")
}

/// The names of the keys of a state or plan; none while its target is unknown.
fn object_names<M: ConfigModel>(state: &M) -> ObjectNames {
    let Some(target) = state.target() else { return ObjectNames::new() };
    let Some(config) = state.config().known() else { return ObjectNames::new() };
    config.iter().filter(|(_, value)| !value.is_null()).map(|(key, _)| object_name(&target, key)).collect()
}

fn without_keys<M: ConfigModel>(state: M, removed: &ObjectNames) -> M {
    let Some(target) = state.target() else { return state };
    let Field::Known(mut config) = state.config().clone() else { return state };
    config.retain(|key, _| !removed.contains(&object_name(&target, key)));
    state.with_config(Field::Known(config))
}
