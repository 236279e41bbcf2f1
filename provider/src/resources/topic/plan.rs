//! The parts of a topic's plan that ask the cluster, or that concern other resources.

use lockgate_client::Error;
use lockgate_client::admin::{AlterMode, Alteration, ConfigEntry, ConfigResource};
use lockgate_common::tiered_storage;
use lockgate_tfplugin::{AttributePath, Diagnostic, Diagnostics, Field, PrivateState, ResourcePlan, TypedValue};

use super::TopicResource;
use super::checks::{replication_error, restorable_warning, two_resources_error};
use super::drift::{removed_external_keys, unsafe_removal_error};
use super::model::{BROKER_DEFAULT_REPLICATION_FACTOR, TopicModel, new_topic, object_name, to_i32};
use crate::cluster::requests::missing_answer;
use crate::cluster::{ClusterAdmin, TopicInfo};
use crate::resources::config_field::config_changes;
use crate::resources::record_loss::Protection;
use crate::resources::refusals::{Cause, is_configuration_error, unchecked_warning};
use crate::resources::run_kind::RunKind;
use crate::resources::{check_cluster, request_error, unreachable_warning};
use crate::session::{ClusterConnection, PlanConnection};

impl TopicResource {
    /// Lets the broker validate the plan, if there is a connection. Also warns if a new topic has the name of a deleted one
    /// that can be restored, and registers changed configs with `refusals`.
    pub(super) async fn validate_with_broker(
        &self,
        plan: &ResourcePlan<TopicModel>,
        private: &PrivateState,
    ) -> Diagnostics {
        let PlanConnection::Ready(connection) = self.session.plan_connection().await else {
            return unreachable_warning(&self.session, plan).await;
        };
        if let Err(mismatch) = check_cluster(&connection, private) {
            return mismatch.error_once(&self.session).into();
        }

        if !connection.admin.is_lockgate()
            && let Some(prior) = &plan.prior
            && let Some(error) = replication_error(prior, &plan.state, private)
        {
            return error.into();
        }

        // Values that are known only after apply cannot be sent to the broker.
        let Some(name) = plan.state.name.as_str() else { return Diagnostics::new() };
        if !plan.state.config.is_wholly_known() {
            return Diagnostics::new();
        }

        let validation = match &plan.prior {
            Some(prior) => validate_update(&connection, name, prior, &plan.state).await,
            None => validate_creation(&connection, &plan.state).await,
        };
        // Only errors in the configuration fail the plan. Other causes, such as a missing ACL, may be gone by the apply.
        if let Err(error) = &validation
            && is_configuration_error(error)
        {
            let refusal = request_error(&format!("plan topic {name:?}"), error);
            return self.session.refusals.review(refusal).into();
        }

        let mut warnings = Diagnostics::new();
        if let Err(error) = &validation {
            warnings.extend(unchecked_warning(&self.session, &format!("topic {name:?}"), error));
        }
        if plan.is_create() {
            let deleted_topic = connection.admin.deleted_topic(name).await;
            warnings.extend(deleted_topic.as_ref().map(restorable_warning));
        } else if plan.changes(|topic| &topic.config) {
            self.session.refusals.plan_change(Cause::TopicConfig { name });
        }
        warnings
    }

    /// The error if the plan removes a key that was set outside Terraform, and that keeps records or makes them durable.
    pub(super) async fn check_external_configs(
        &self,
        plan: &ResourcePlan<TopicModel>,
        private: &PrivateState,
    ) -> Option<Diagnostic> {
        let prior = plan.prior.as_ref()?;
        let name = prior.name.text();
        let changes = config_changes(&prior.config, &plan.state.config);
        let alteration = Alteration { resource: ConfigResource::Topic(name.to_owned()), changes };
        let removed_keys = removed_external_keys(&alteration, private);
        if removed_keys.is_empty() {
            return None;
        }

        // The apply plans again with a connection, and with the values that are unknown now.
        let PlanConnection::Ready(connection) = self.session.plan_connection().await else { return None };
        // `validate_with_broker` reports a connection to another cluster.
        check_cluster(&connection, private).ok()?;
        let error = match self.configs_with_defaults(&*connection.admin, name).await {
            Ok(entries) => unsafe_removal_error(&alteration, &removed_keys, &entries)?,
            // Unlike a failed refresh, this error is repeated for each topic, because an apply goes on with the others.
            Err(error) => request_error(&format!("read the defaults of topic {name:?}"), &error),
        };

        // `terraform destroy` first plans an update that it never applies.
        if RunKind::of_terraform() == RunKind::Destroy { None } else { Some(error) }
    }

    /// The topic's configs, with synonyms that show their defaults. One request reads those for all topics of a run.
    async fn configs_with_defaults(&self, admin: &dyn ClusterAdmin, name: &str) -> Result<Vec<ConfigEntry>, Error> {
        let mut entries = match admin.cached_topic(name).await {
            Ok(Some((_info, entries))) => entries,
            Ok(None) => return Ok(Vec::new()),
            // The cache may leave the cause out.
            Err(_) => admin.describe_configs(name).await?,
        };
        let Some(client) = admin.client() else { return Ok(entries) };

        let read_defaults = || async move {
            let mut results = client.describe_configs(&[ConfigResource::Topic(name.to_owned())]).await?;
            let (_topic, defaults) = results.pop().ok_or_else(|| missing_answer("DescribeConfigs", name))?;
            defaults
        };
        let defaults = self.default_synonyms.get_or_try_init(read_defaults).await?;

        for entry in &mut entries {
            if let Some(default) = defaults.iter().find(|default| default.name == entry.name) {
                entry.synonyms.clone_from(&default.synonyms);
            }
        }
        Ok(entries)
    }

    /// Warns if a topic asks a single broker for tiered storage. Only the first such topic warns, since there may be hundreds.
    pub(super) async fn tiered_storage_warning(&self, plan: &ResourcePlan<TopicModel>) -> Option<Diagnostic> {
        let prior_configs = plan.prior.as_ref().map(|prior| prior.config.entries()).unwrap_or_default();
        let planned_configs = plan.state.config.entries();
        let is_newly_requested = planned_configs
            .iter()
            .any(|(name, value)| tiered_storage::is_requested(name, value) && prior_configs.get(name) != Some(value));
        if !is_newly_requested {
            return None;
        }

        let is_first_topic = self.session.is_first_report("tiered storage");
        if !is_first_topic {
            return None;
        }

        let connection = self.session.plan_connection().await;
        let detail = connection.client()?.creation_warning(&[new_topic(&plan.state)]).await?;
        Some(Diagnostic::warning("A single broker has no tiered storage", detail).at(AttributePath::root("config")))
    }

    /// Warns if the plan deletes records, or moves their keys to other partitions. Sets the planned `record_loss`.
    pub(super) async fn check_records(&self, plan: &mut ResourcePlan<TopicModel>) -> Diagnostics {
        let connection = self.session.plan_connection().await;
        let name = plan.state.name.text();
        let prior = match &plan.prior {
            Some(prior) => prior.clone(),
            None => match topic_to_adopt(&connection, &plan.state).await {
                // An adoption is checked like an update of a resource that has set no configs so far.
                Some(existing_topic) => {
                    TopicModel { partitions: existing_topic.partitions.into(), ..TopicModel::default() }
                }
                // A new topic has no records.
                None => return Diagnostics::new(),
            },
        };

        let changes = config_changes(&prior.config, &plan.state.config);
        let alteration = Alteration { resource: ConfigResource::Topic(name.to_owned()), changes };
        let mut loss = self.session.record_guard.plan(&self.session, &alteration, &plan.state.config).await;

        let may_add_partitions =
            plan.config.partitions.is_unknown() || raised_partitions(&prior, &plan.state).is_some();
        if may_add_partitions
            && let Some(client) = connection.client()
            && let Some(detail) = client.moved_keys_warning(name, &alteration.changes).await
        {
            loss.diagnostics
                .push(Diagnostic::warning(format!("More partitions move the keys of topic {name}"), detail));
        }

        plan.state.record_loss = loss.record_loss;
        loss.diagnostics
    }

    /// Records which topics this plan needs, deletes and protects. Returns the first conflict with another resource's plan.
    pub(super) fn register_plan(&self, plan: &ResourcePlan<TopicModel>) -> Option<Diagnostic> {
        let conflict = match replaced_topic(plan) {
            Some(prior) => self.register_replacement(prior, &plan.state),
            None => self.register_planned_topic(&plan.state),
        };
        if conflict.is_some() {
            return conflict;
        }

        // A value that is not known yet counts as protection.
        let is_protected = plan.state.deletion_protection.known() != Some(&false);
        if !is_protected {
            return None;
        }

        let config = &plan.state.config;
        let own_keys = config.known().into_iter().flatten().filter(|(_, value)| !value.is_null());
        let protection = Protection {
            confirmed_values: plan.state.confirm_record_loss.entries(),
            own_keys: own_keys.map(|(key, _)| key.clone()).collect(),
            is_new: plan.is_create() && !plan.state.adopt_existing.is_true(),
        };
        // This gives an error if the topic loses records by a change of the defaults that was planned earlier.
        self.session.record_guard.protect(plan.state.name.text(), protection)
    }

    fn register_planned_topic(&self, planned: &TopicModel) -> Option<Diagnostic> {
        let name = planned.name.as_str()?;
        let is_deleted_elsewhere = self.session.ownership().plan_need(&object_name(name)).is_err();
        if is_deleted_elsewhere { Some(two_resources_error(name)) } else { None }
    }

    pub(super) fn register_planned_deletion(&self, prior: &TopicModel) -> Option<Diagnostic> {
        let name = prior.name.as_str()?;
        self.session.refusals.plan_change(Cause::DeletedTopic { name });
        let is_needed_elsewhere = self.session.ownership().plan_removal(&object_name(name)).is_err();
        if is_needed_elsewhere { Some(two_resources_error(name)) } else { None }
    }

    fn register_replacement(&self, prior: &TopicModel, planned: &TopicModel) -> Option<Diagnostic> {
        // Both topics are registered, even if the first has a conflict, so that later plans see them.
        let creation_conflict = self.register_planned_topic(planned);
        let deletion_conflict = self.register_planned_deletion(prior);
        creation_conflict.or(deletion_conflict)
    }
}

/// The prior state, if the plan deletes that topic and creates another one.
pub(super) fn replaced_topic(plan: &ResourcePlan<TopicModel>) -> Option<&TopicModel> {
    if plan.requires_replace.is_empty() { None } else { plan.prior.as_ref() }
}

/// Plans the attributes that follow from the others, or from the prior state.
pub(super) fn plan_derived_attributes(plan: &mut ResourcePlan<TopicModel>) {
    // `check_records` makes this unknown if the change may lose records.
    plan.state.record_loss = Field::Null;
    plan.state.id = plan.state.name.clone();

    if let Some(prior) = &plan.prior
        && prior.replication_factor.known().is_some()
        && plan.state.replication_factor.as_i64() == Some(BROKER_DEFAULT_REPLICATION_FACTOR)
    {
        // An existing topic keeps its factor, as it does without the attribute.
        plan.state.replication_factor = prior.replication_factor.clone();
    }
}

/// The existing topic that a new resource will adopt. `None` if adoption is off, or if the topic cannot be described.
async fn topic_to_adopt(connection: &PlanConnection, planned: &TopicModel) -> Option<TopicInfo> {
    if !planned.adopt_existing.is_true() {
        return None;
    }

    let PlanConnection::Ready(connection) = connection else { return None };
    connection.admin.describe_topic(planned.name.text()).await.ok().flatten()
}

/// The planned number of partitions, if it is greater than the prior one or there is no prior one.
fn raised_partitions(prior: &TopicModel, planned: &TopicModel) -> Option<i64> {
    let planned_count = planned.partitions.as_i64()?;
    let is_raised = prior.partitions.as_i64().is_none_or(|prior_count| planned_count > prior_count);
    if is_raised { Some(planned_count) } else { None }
}

async fn validate_creation(connection: &ClusterConnection, planned: &TopicModel) -> Result<(), Error> {
    connection.admin.create_topic(&new_topic(planned), AlterMode::ValidateOnly).await?;
    Ok(())
}

/// Lets the broker validate added partitions and changed configs. If both fail, it returns the error of the partitions.
async fn validate_update(
    connection: &ClusterConnection,
    name: &str,
    prior: &TopicModel,
    planned: &TopicModel,
) -> Result<(), Error> {
    let mut partitions_result = Ok(());
    if let Some(total) = raised_partitions(prior, planned) {
        partitions_result = connection.admin.validate_partitions(name, to_i32(total)).await;
    }

    let mut configs_result = Ok(());
    let changes = config_changes(&prior.config, &planned.config);
    if !changes.is_empty() {
        configs_result = connection.admin.alter_configs(name, &changes, AlterMode::ValidateOnly).await;
    }
    partitions_result.and(configs_result)
}
