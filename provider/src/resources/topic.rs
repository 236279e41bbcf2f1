//! The resource `lockgate_topic`.
//!
//!  Each plan and apply registers its topic with the parts of the session that see all resources:
//!
//! - `ownership` keeps one resource from deleting a topic that another one needs.
//! - `record_guard` warns of configs that delete records, and refuses a loss of which the plan has not warned.
//! - `refusals` turns a broker's error into a warning, if another planned change may remove its cause.

use std::time::Duration;

use lockgate_client::admin::{Alteration, ConfigEntry, ConfigResource, NewTopic, confirmation_key_problem};
use lockgate_client::{Error, ErrorCode};
use lockgate_common::tiered_storage;
use lockgate_tfplugin::{
    Attribute, AttributePath, Diagnostic, Diagnostics, Field, Number, PrivateState, Resource, ResourceOutcome,
    ResourcePlan, Schema, Type, TypedValue, model,
};
use tokio::sync::OnceCell;
use tonic::async_trait;

use super::record_loss::Protection;
use super::refusals::{Cause, unchecked_warning};
use super::schema_run::RunKind;
use super::topic_drift::{self, removed_external_keys, unsafe_removal_error};
use super::topic_plan::{
    deletion_protection_error, existing_topic_error, fewer_partitions_error, is_configuration_error, name_problem,
    replication_error, restorable_warning, two_resources_error, update_errors,
};
use super::topic_state::{
    ConfigField, DEFAULT_REPLICATION_FACTOR, REPORTED_REPLICATION_FACTOR, config_changes, created_state,
    recreation_warning, refreshed_state,
};
use super::{
    check_cluster, check_count, connection_for_change, connection_for_read, dead_letter_warning, invalid_attribute,
    private_state, read_error, record_loss, request_error, unreachable_warning,
};
use crate::cluster::{AlterMode, ClusterAdmin, TopicInfo};
use crate::ownership::ObjectNames;
use crate::requests::missing_answer;
use crate::session::{ChangeKind, ClusterConnection, PlanConnection, Session};

/// How long to wait until the brokers describe a topic as it was changed.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(30);
const VISIBILITY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

model! {
    pub(crate) struct TopicModel {
        name: Field<String>,
        partitions: Field<Number>,
        replication_factor: Field<Number>,
        config: ConfigField,
        deletion_protection: Field<bool>,
        confirm_record_loss: ConfigField,
        adopt_existing: Field<bool>,
        id: Field<String>,
        topic_id: Field<String>,
        record_loss: Field<bool>,
    }
}

fn schema() -> Schema {
    Schema::new(
        "A topic. The resource owns all of its configs: a key that is not in `config` goes back to the broker's default, \
         also if it was set outside Terraform. If that would keep fewer records or lower the durability, the plan stops and \
         prints the line to add. To leave a key to others, name it in `ignore_changes`.",
        vec![
            Attribute::required(
                "name",
                Type::String,
                "Name of the topic: 1 to 249 letters, digits, `.`, `_` and `-`. A change replaces the topic.",
            )
            .replaces(),
            Attribute::optional(
                "partitions",
                Type::Number,
                "Number of partitions, at least 1. Default: the broker's. It can be raised in place, and never lowered.",
            )
            .or_computed()
            .keeps_prior(),
            Attribute::optional(
                "replication_factor",
                Type::Number,
                "Number of replicas of each partition, 1 to 32767. Default, and with -1: the broker's. Lockgate needs no \
                 replicas, and accepts any number and any change. On other clusters it cannot be changed.",
            )
            .or_computed()
            .keeps_prior(),
            Attribute::optional(
                "config",
                Type::string_map(),
                "Topic configuration: Kafka's names, such as `retention.ms`, with their values as text. The broker checks both \
                 at plan, and the plan warns of a change that deletes records, now or later.",
            ),
            Attribute::optional(
                "deletion_protection",
                Type::Bool,
                "Refuses every plan and apply that would delete the topic, or that would make it lose records by a change of \
                 a value such as `retention.ms`, here or in `lockgate_cluster_config`. To delete it, first apply with \
                 `false`. Default `true`.",
            )
            .default(true),
            Attribute::optional(
                "confirm_record_loss",
                Type::string_map(),
                "The new values with which a protected topic may lose records, such as `{ \"retention.ms\" = 3600000 }`. The \
                 plan's error names them. Other values and the deletion are still refused. It can be removed after the apply.",
            ),
            Attribute::optional(
                "adopt_existing",
                Type::Bool,
                "Whether to take over a topic of this name that exists already. Otherwise the apply fails. Default `false`.",
            )
            .default(false),
            Attribute::computed("id", Type::String, "The name of the topic, as in Mongey/kafka."),
            Attribute::computed(
                "topic_id",
                Type::String,
                "The topic id, a UUID in Kafka's text form. Null where the brokers have none.",
            )
            .keeps_prior(),
            record_loss::attribute(),
        ],
    )
}

pub(crate) struct TopicResource {
    session: Session,
    /// The configs of one topic with their synonyms, which show the defaults of all topics.
    defaults: OnceCell<Vec<ConfigEntry>>,
}

#[async_trait]
impl Resource for TopicResource {
    type Model = TopicModel;

    fn type_name(&self) -> &'static str {
        "lockgate_topic"
    }

    fn schema(&self) -> Schema {
        schema()
    }

    fn validate(&self, config: &TopicModel) -> Diagnostics {
        let mut diagnostics = Diagnostics::new();
        if let Some(problem) = config.name.as_str().and_then(name_problem) {
            diagnostics.push(Diagnostic::error("Invalid topic name", problem).at(AttributePath::root("name")));
        }
        check_count("partitions", &config.partitions, i64::from(i32::MAX), &mut diagnostics);
        if config.replication_factor.as_i64() != Some(DEFAULT_REPLICATION_FACTOR) {
            check_count("replication_factor", &config.replication_factor, i64::from(i16::MAX), &mut diagnostics);
        }
        for problem in config_keys(&config.confirm_record_loss).filter_map(confirmation_key_problem) {
            diagnostics.push(invalid_attribute("confirm_record_loss", problem));
        }
        diagnostics
    }

    fn upgrade(&self, state: TopicModel) -> TopicModel {
        TopicModel { id: state.name.clone(), ..state }
    }

    async fn plan(&self, plan: &mut ResourcePlan<TopicModel>, private: &mut PrivateState) -> Diagnostics {
        plan_derived_attributes(plan);
        let errors = update_errors(plan);
        if errors.has_errors() {
            return errors;
        }

        if let Some(conflict) = self.register_plan(plan) {
            return conflict.into();
        }

        // Terraform plans a replacement a second time, as a creation, and the broker validates it then. Only the warnings of
        // this first plan are shown, so the creation's warnings about records are collected here.
        if replaced_topic(plan).is_some() {
            let mut creation_plan = ResourcePlan { prior: None, ..plan.clone() };
            return self.check_records(&mut creation_plan).await;
        }
        if !plan.has_changes() {
            return Diagnostics::new();
        }

        if let Some(error) = self.check_external_configs(plan, private).await {
            return error.into();
        }

        let mut diagnostics = self.validate_with_broker(plan, private).await;
        if !diagnostics.has_errors() {
            diagnostics.extend(self.check_records(plan).await);
            diagnostics.extend(self.tiered_storage_warning(plan).await);
        }
        diagnostics
    }

    async fn plan_destroy(&self, prior: &TopicModel, _private: &mut PrivateState) -> Diagnostics {
        if let Some(error) = deletion_protection_error(prior, "destroy it") {
            return error.into();
        }

        self.register_planned_deletion(prior).into()
    }

    async fn read(&self, state: TopicModel, private: PrivateState) -> ResourceOutcome<TopicModel> {
        let connection = match connection_for_read(&self.session, &state, &private).await {
            Ok(connection) => connection,
            Err(outcome) => return *outcome,
        };

        match connection.admin.cached_topic(state.name.text()).await {
            // The broker has said that the topic does not exist, so it leaves the state. After an error it stays.
            Ok(None) => ResourceOutcome::new(None, private),
            Ok(Some((info, configs))) => {
                let warning = recreation_warning(&state, &info);
                let mut private = private_state(&connection, private);
                let state = refreshed_state(state, &info, &configs, &mut private);
                ResourceOutcome::new(Some(state), private).with(warning)
            }
            Err(error) => {
                let error = read_error(&format!("topic {:?}", state.name.text()), &error);
                ResourceOutcome::new(Some(state), private).with(error)
            }
        }
    }

    async fn create(&self, mut planned: TopicModel, _config: TopicModel) -> ResourceOutcome<TopicModel> {
        let plan_warned_of_loss = take_loss_marker(&mut planned);
        let name = planned.name.text();
        let what = format!("create topic {name:?}");
        let connection =
            match connection_for_change(&self.session, ChangeKind::CreateOrUpdate, &what, &PrivateState::default())
                .await
            {
                Ok(connection) => connection,
                Err(error) => return failed_creation(error),
            };

        // Another resource may delete a topic of this name in the same apply. It either finishes first, or sees that
        // the topic is needed and keeps it.
        let ownership = self.session.ownership();
        let _guard = ownership.lock_object(object_name(name)).await;
        ownership.register_created(&ObjectNames::from([object_name(name)]));

        let creation = match self.create_or_adopt(&connection, &planned, &what, plan_warned_of_loss).await {
            Ok(creation) => creation,
            Err(error) => return failed_creation(error),
        };

        // A broker may describe a new topic, or its new partitions, only a moment later.
        let final_description = match creation {
            Creation::Described(info) if has_partitions(&info, &planned) => Ok(info),
            Creation::Described(_) | Creation::Undescribed | Creation::Adopted => {
                wait_for_partitions(&*connection.admin, &planned).await
            }
        };

        let private = private_state(&connection, PrivateState::default());
        match final_description {
            Ok(info) => created_state(planned, &info, private),
            Err(timeout) => invisible_outcome(planned, &timeout, private),
        }
    }

    async fn update(
        &self,
        prior: TopicModel,
        mut planned: TopicModel,
        _config: TopicModel,
        mut private: PrivateState,
    ) -> ResourceOutcome<TopicModel> {
        let plan_warned_of_loss = take_loss_marker(&mut planned);
        let name = planned.name.text();
        let what = format!("update topic {name:?}");

        // Once the topic is registered as needed, no other resource of this apply deletes it.
        // The resource holds the same topic before and after the update.
        let objects = ObjectNames::from([object_name(name)]);
        self.session.ownership().register_needed(&objects, &objects);

        let new_partition_count =
            if planned.partitions == prior.partitions { None } else { planned.partitions.as_i64() };
        let changes = config_changes(&prior.config, &planned.config);
        // On Kafka, every change of the replication factor is an error.
        let error_on_kafka = replication_error(&prior, &planned, &private);
        let changes_replication = error_on_kafka.is_some();
        let changes_cluster = new_partition_count.is_some() || !changes.is_empty() || changes_replication;
        if !changes_cluster {
            // Attributes such as `deletion_protection` exist only in Terraform's state.
            return ResourceOutcome::new(Some(planned), private);
        }

        let connection = match connection_for_change(&self.session, ChangeKind::CreateOrUpdate, &what, &private).await {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(Some(prior), private).with(error),
        };
        let alteration = Alteration { resource: ConfigResource::Topic(name.to_owned()), changes };
        // Only Lockgate accepts another replication factor. The plan checks that too, but may have had no connection.
        if changes_replication && !connection.admin.is_lockgate() {
            return ResourceOutcome::new(Some(prior), private).with(error_on_kafka);
        }

        // Partitions and configs are two requests. If the second fails, the state has to show that the first succeeded.
        let mut state = prior;
        if let Some(total) = new_partition_count {
            if let Err(error) = connection.admin.create_partitions(name, to_i32(total)).await {
                return ResourceOutcome::new(Some(state), private).with(request_error(&what, &error));
            }
            state.partitions = total.into();
        }
        if let Err(error) = self.alter(&connection, name, &alteration, plan_warned_of_loss).await {
            return ResourceOutcome::new(Some(state), private).with(error);
        }
        topic_drift::set_applied(&mut private, &alteration.changes);

        let mut visibility_warning = None;
        if new_partition_count.is_some() || changes_replication {
            match wait_for_partitions(&*connection.admin, &planned).await {
                // Lockgate still reports one replica. Noting that keeps a refresh from overwriting the new factor.
                Ok(info) if changes_replication => {
                    private.set(REPORTED_REPLICATION_FACTOR, info.replication_factor.to_string())
                }
                Ok(_) => {}
                Err(timeout) => {
                    visibility_warning =
                        Some(timeout.warning(format!("The change of topic {name:?} is not visible yet")))
                }
            }
        }

        let dead_letters = dead_letter_warning(connection.admin.alteration_warnings(&alteration).await);
        ResourceOutcome::new(Some(planned), private).with(visibility_warning).with(dead_letters)
    }

    async fn delete(&self, prior: TopicModel, private: PrivateState) -> ResourceOutcome<TopicModel> {
        // The plan's check is repeated here, because Terraform does not call `plan_destroy` for `-replace`.
        if let Some(error) = deletion_protection_error(&prior, "destroy or replace it") {
            return ResourceOutcome::new(Some(prior), private).with(error);
        }

        let name = prior.name.text().to_owned();
        let what = format!("delete topic {name:?}");
        let connection = match connection_for_change(&self.session, ChangeKind::Delete, &what, &private).await {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(Some(prior), private).with(error),
        };

        let ownership = self.session.ownership();
        let _guard = ownership.lock_object(object_name(&name)).await;
        // A plan keeps no topic for another resource: it fails instead.
        let kept_by_plan = ObjectNames::new();
        let topics_still_needed = ownership.release(&ObjectNames::from([object_name(&name)]), &kept_by_plan);
        if !topics_still_needed.is_empty() {
            let detail = "Another resource of the configuration also manages the topic, so it is kept.";
            let warning = Diagnostic::warning(format!("Topic {name:?} was not deleted"), detail);
            return ResourceOutcome::deleted().with(warning);
        }

        let (deletion, dead_letter_warnings) =
            tokio::join!(connection.admin.delete_topic(&name), connection.admin.deletion_warnings(&name));
        match deletion {
            Ok(()) => {}
            Err(error) if error.is_not_found() => {}
            Err(error) => return ResourceOutcome::new(Some(prior), private).with(request_error(&what, &error)),
        }

        // A topic of the same name can be created only when the brokers no longer have this one. Lockgate confirms a
        // deletion only then.
        let absence = if connection.admin.is_lockgate() {
            Ok(())
        } else {
            wait_for_topic(&*connection.admin, &name, |info| info.is_none().then_some(())).await
        };
        let visibility_warning =
            absence.err().map(|timeout| timeout.warning(format!("The deletion of topic {name:?} is not visible yet")));

        let dead_letters = dead_letter_warning(dead_letter_warnings);
        ResourceOutcome::deleted().with(visibility_warning).with(dead_letters)
    }

    async fn import(&self, id: &str) -> Result<TopicModel, Diagnostic> {
        if let Some(problem) = name_problem(id) {
            return Err(Diagnostic::invalid_import_id(format!("The id of a topic is its name. {problem}")));
        }

        // The read that follows sets the attributes that the cluster knows. The two flags exist only in the state, so they get
        // their defaults here. Otherwise the next plan would show a change.
        Ok(TopicModel {
            name: id.into(),
            id: id.into(),
            deletion_protection: true.into(),
            adopt_existing: false.into(),
            ..TopicModel::default()
        })
    }
}

enum Creation {
    /// The topic was created, and the response describes it.
    Described(TopicInfo),
    /// The topic was created, and the response has no description.
    Undescribed,
    Adopted,
}

impl TopicResource {
    pub(crate) fn new(session: Session) -> Self {
        Self { session, defaults: OnceCell::new() }
    }

    /// Lets the broker validate the plan, if there is a connection. Also warns if a new topic has the name of a deleted one
    /// that can be restored, and registers changed configs with `refusals`.
    async fn validate_with_broker(&self, plan: &ResourcePlan<TopicModel>, private: &PrivateState) -> Diagnostics {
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
            self.session.refusals.plan_change(Cause::TopicConfig(name));
        }
        warnings
    }

    /// The error if the plan removes a key that was set outside Terraform, and that keeps records or makes them durable.
    async fn check_external_configs(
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
        let defaults = self.defaults.get_or_try_init(read_defaults).await?;

        for entry in &mut entries {
            if let Some(default) = defaults.iter().find(|default| default.name == entry.name) {
                entry.synonyms.clone_from(&default.synonyms);
            }
        }
        Ok(entries)
    }

    /// Warns if a topic asks a single broker for tiered storage. Only the first such topic warns, since there may be hundreds.
    async fn tiered_storage_warning(&self, plan: &ResourcePlan<TopicModel>) -> Option<Diagnostic> {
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
    async fn check_records(&self, plan: &mut ResourcePlan<TopicModel>) -> Diagnostics {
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

    async fn alter(
        &self,
        connection: &ClusterConnection,
        name: &str,
        alteration: &Alteration,
        plan_warned_of_loss: bool,
    ) -> Result<(), Diagnostic> {
        if alteration.changes.is_empty() {
            return Ok(());
        }

        // `RecordGuard::apply` awaits this request only after its check.
        let request = async {
            let result = connection.admin.alter_configs(name, &alteration.changes, AlterMode::Apply).await;
            result.map_err(|error| request_error(&format!("update topic {name:?}"), &error))
        };
        self.session.record_guard.apply(connection.admin.client(), alteration, plan_warned_of_loss, request).await
    }

    async fn create_or_adopt(
        &self,
        connection: &ClusterConnection,
        planned: &TopicModel,
        what: &str,
        plan_warned_of_loss: bool,
    ) -> Result<Creation, Diagnostic> {
        let name = planned.name.text();
        match connection.admin.create_topic(&new_topic(planned), AlterMode::Apply).await {
            Ok(description) => {
                // Another resource's check for a loss of records has to know that this run has created the topic.
                self.session.record_guard.set_applied(ConfigResource::Topic(name.to_owned()));
                Ok(description.map_or(Creation::Undescribed, Creation::Described))
            }
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {
                if !planned.adopt_existing.is_true() {
                    return Err(existing_topic_error(name));
                }
                self.adopt(connection, planned, plan_warned_of_loss).await?;
                Ok(Creation::Adopted)
            }
            Err(error) => Err(request_error(what, &error)),
        }
    }

    /// Gives an existing topic the planned partitions and configuration.
    async fn adopt(
        &self,
        connection: &ClusterConnection,
        planned: &TopicModel,
        plan_warned_of_loss: bool,
    ) -> Result<(), Diagnostic> {
        let name = planned.name.text();
        let what = format!("adopt topic {name:?}");
        let admin = &connection.admin;
        let description = admin.describe_topic(name).await.map_err(|error| request_error(&what, &error))?;
        let Some(existing_topic) = description else {
            return Err(Diagnostic::error(
                format!("Could not {what}"),
                "It was deleted during the apply. Apply again.",
            ));
        };

        if let Some(partitions) = planned.partitions.as_i64() {
            if partitions < existing_topic.partitions {
                return Err(fewer_partitions_error(name, existing_topic.partitions, partitions));
            }
            if partitions > existing_topic.partitions {
                admin
                    .create_partitions(name, to_i32(partitions))
                    .await
                    .map_err(|error| request_error(&what, &error))?;
            }
        }

        // No key is reset, because the plan of a creation cannot show that. The next plan does.
        let changes = config_changes(&Field::Null, &planned.config);
        let alteration = Alteration { resource: ConfigResource::Topic(name.to_owned()), changes };
        self.alter(connection, name, &alteration, plan_warned_of_loss).await
    }

    /// Records which topics this plan needs, deletes and protects. Returns the first conflict with another resource's plan.
    fn register_plan(&self, plan: &ResourcePlan<TopicModel>) -> Option<Diagnostic> {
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
            confirmed: plan.state.confirm_record_loss.entries(),
            own_keys: own_keys.map(|(key, _)| key.clone()).collect(),
            is_new: plan.is_create() && !plan.state.adopt_existing.is_true(),
        };
        // This gives an error if the topic loses records by a change of the defaults that was planned earlier.
        self.session.record_guard.protect(plan.state.name.text(), protection)
    }

    /// Records that this plan needs the topic, if its name is known. Returns an error if another resource plans to delete it.
    fn register_planned_topic(&self, planned: &TopicModel) -> Option<Diagnostic> {
        let name = planned.name.as_str()?;
        let is_deleted_elsewhere = self.session.ownership().plan_need(&object_name(name));
        if is_deleted_elsewhere { Some(two_resources_error(name)) } else { None }
    }

    /// Records that this plan deletes the topic. Returns an error if the plan of another resource needs it.
    fn register_planned_deletion(&self, prior: &TopicModel) -> Option<Diagnostic> {
        let name = prior.name.as_str()?;
        self.session.refusals.plan_change(Cause::DeletedTopic(name));
        let is_needed_elsewhere = self.session.ownership().plan_removal(&object_name(name));
        if is_needed_elsewhere { Some(two_resources_error(name)) } else { None }
    }

    /// Records that this plan needs the planned topic and deletes the prior one. Returns the first conflict with another resource.
    fn register_replacement(&self, prior: &TopicModel, planned: &TopicModel) -> Option<Diagnostic> {
        // Both topics are registered, even if the first has a conflict, so that later plans see them.
        let creation_conflict = self.register_planned_topic(planned);
        let deletion_conflict = self.register_planned_deletion(prior);
        creation_conflict.or(deletion_conflict)
    }
}

fn config_keys(config: &ConfigField) -> impl Iterator<Item = &str> {
    config.known().into_iter().flatten().map(|(key, _)| key.as_str())
}

/// The prior state, if the plan deletes that topic and creates another one.
fn replaced_topic(plan: &ResourcePlan<TopicModel>) -> Option<&TopicModel> {
    if plan.requires_replace.is_empty() { None } else { plan.prior.as_ref() }
}

/// Plans the attributes that follow from the others, or from the prior state.
fn plan_derived_attributes(plan: &mut ResourcePlan<TopicModel>) {
    // `check_records` makes this unknown if the change may lose records.
    plan.state.record_loss = Field::Null;
    plan.state.id = plan.state.name.clone();

    if let Some(prior) = &plan.prior
        && prior.replication_factor.known().is_some()
        && plan.state.replication_factor.as_i64() == Some(DEFAULT_REPLICATION_FACTOR)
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

fn failed_creation(error: Diagnostic) -> ResourceOutcome<TopicModel> {
    ResourceOutcome::new(None, PrivateState::default()).with(error)
}

/// Resets `record_loss`, and returns whether the plan has warned of a loss of records. A plan passes that to the apply
/// by leaving the attribute unknown.
fn take_loss_marker(planned: &mut TopicModel) -> bool {
    let record_loss = std::mem::take(&mut planned.record_loss);
    record_loss.is_unknown()
}

/// The outcome for a topic that was created, but that the brokers do not describe yet.
fn invisible_outcome(
    planned: TopicModel,
    timeout: &VisibilityTimeout,
    private: PrivateState,
) -> ResourceOutcome<TopicModel> {
    let warning = timeout.warning(format!("Topic {:?} is not visible yet", planned.name.text()));

    // The topic exists, so it has to be in the state. Unknown attributes are null until the next refresh sets them.
    let state = TopicModel {
        partitions: planned.partitions.known_or_null(),
        replication_factor: planned.replication_factor.known_or_null(),
        topic_id: planned.topic_id.known_or_null(),
        ..planned
    };
    ResourceOutcome::new(Some(state), private).with(warning)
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

/// The name of a topic among the objects that resources share.
fn object_name(topic: &str) -> String {
    format!("topic {topic}")
}

/// Whether the topic has at least the planned number of partitions. If the broker chooses the number, one is enough.
fn has_partitions(description: &TopicInfo, planned: &TopicModel) -> bool {
    description.partitions >= planned.partitions.as_i64().unwrap_or(1)
}

/// The brokers have accepted a change, and have not described it within [`VISIBILITY_TIMEOUT`].
struct VisibilityTimeout {
    last_error: Option<Error>,
}

impl VisibilityTimeout {
    fn warning(&self, summary: String) -> Diagnostic {
        let seconds = VISIBILITY_TIMEOUT.as_secs();
        let cause = self.last_error.as_ref().map(|error| format!(" Last error: {error}")).unwrap_or_default();
        let detail = format!(
            "The brokers have accepted the change, but do not show it after {seconds} s. Check it with another plan.{cause}"
        );
        Diagnostic::warning(summary, detail)
    }
}

/// Waits until the brokers describe the topic with its planned partitions.
async fn wait_for_partitions(admin: &dyn ClusterAdmin, planned: &TopicModel) -> Result<TopicInfo, VisibilityTimeout> {
    wait_for_topic(admin, planned.name.text(), |info| info.filter(|info| has_partitions(info, planned))).await
}

/// Waits until `accept` returns a value for the brokers' description of a topic, which is `None` if they do not have it.
async fn wait_for_topic<T>(
    admin: &dyn ClusterAdmin,
    name: &str,
    accept: impl Fn(Option<TopicInfo>) -> Option<T>,
) -> Result<T, VisibilityTimeout> {
    let deadline = tokio::time::Instant::now() + VISIBILITY_TIMEOUT;
    loop {
        let last_error = match admin.describe_topic(name).await.map(&accept) {
            Ok(Some(accepted)) => return Ok(accepted),
            Ok(None) => None,
            Err(error) => Some(error),
        };
        if tokio::time::Instant::now() >= deadline {
            return Err(VisibilityTimeout { last_error });
        }
        tokio::time::sleep(VISIBILITY_CHECK_INTERVAL).await;
    }
}

fn to_i32(count: i64) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

fn new_topic(planned: &TopicModel) -> NewTopic {
    NewTopic {
        name: planned.name.text().to_owned(),
        partitions: planned.partitions.as_i64().map(to_i32),
        replication_factor: planned.replication_factor.as_i64().map(|factor| i16::try_from(factor).unwrap_or(i16::MAX)),
        configs: planned.config.entries(),
    }
}

#[cfg(test)]
mod tests {
    use lockgate_tfplugin::plan_model;

    use super::*;
    use crate::fake::FakeCluster;

    fn orders() -> TopicModel {
        TopicModel { name: "orders".into(), ..TopicModel::default() }
    }

    fn config(entries: &[(&str, &str)]) -> ConfigField {
        Field::Known(entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).into())).collect())
    }

    async fn topic_resource(cluster: &FakeCluster) -> TopicResource {
        TopicResource::new(cluster.session().await)
    }

    async fn plan_topic(
        topics: &TopicResource,
        prior: Option<&TopicModel>,
        config: &TopicModel,
    ) -> (ResourcePlan<TopicModel>, Diagnostics) {
        let mut plan = plan_model(&topics.schema(), prior, config);
        let diagnostics = topics.plan(&mut plan, &mut PrivateState::default()).await;
        (plan, diagnostics)
    }

    async fn create_topic(topics: &TopicResource, config: &TopicModel) -> (TopicModel, PrivateState) {
        let (plan, diagnostics) = plan_topic(topics, None, config).await;
        assert!(!diagnostics.has_errors(), "{diagnostics:?}");
        let created = topics.create(plan.state, config.clone()).await;
        assert!(created.diagnostics.is_empty(), "{:?}", created.diagnostics);
        (created.state.expect("it exists"), created.private)
    }

    #[tokio::test]
    async fn a_new_topic_is_read_as_planned() {
        let cluster = FakeCluster::default();
        let topics = topic_resource(&cluster).await;
        // The cluster reports one replica whatever the factor, which is not a change.
        let config = TopicModel {
            partitions: 3.into(),
            replication_factor: 3.into(),
            config: config(&[("retention.ms", "1")]),
            ..orders()
        };
        let (state, private) = create_topic(&topics, &config).await;
        assert!(state.is_wholly_known());
        assert_eq!(state.topic_id.text(), "id-of-orders");
        let read = topics.read(state.clone(), private).await;
        assert_eq!(read.state, Some(state.clone()));
        let (plan, _) = plan_topic(&topics, Some(&state), &config).await;
        assert!(!plan.has_changes(), "{:?}", plan.state);
    }

    #[tokio::test]
    async fn an_update_changes_only_what_differs() {
        let cluster = FakeCluster::default();
        let topics = topic_resource(&cluster).await;
        let first = config(&[("retention.ms", "1"), ("segment.ms", "5")]);
        let (state, private) =
            create_topic(&topics, &TopicModel { partitions: 1.into(), config: first, ..orders() }).await;
        // This key is set after the plan, which therefore has not shown its removal.
        cluster.contents().topics.get_mut("orders").expect("created").config.insert("external".into(), "x".into());
        let second = TopicModel { partitions: 4.into(), config: config(&[("retention.ms", "2")]), ..orders() };
        let (plan, diagnostics) = plan_topic(&topics, Some(&state), &second).await;
        assert!(diagnostics.is_empty() && plan.requires_replace.is_empty());
        let updated = topics.update(state, plan.state, second, private).await;
        assert!(updated.diagnostics.is_empty());
        let topic = cluster.stored_topic("orders").expect("there");
        let expected = [("external", "x"), ("retention.ms", "2")].map(|(k, v)| (k.to_owned(), v.to_owned()));
        assert_eq!((topic.partitions, topic.config), (4, expected.into()));
    }

    #[tokio::test]
    async fn after_a_partial_update_the_state_has_the_changes_that_were_made() {
        let cluster = FakeCluster::default();
        let topics = topic_resource(&cluster).await;
        let (state, private) = create_topic(&topics, &TopicModel { partitions: 1.into(), ..orders() }).await;
        cluster.contents().errors.insert("alter_configs", ErrorCode::TopicAuthorizationFailed);
        let second = TopicModel { partitions: 2.into(), config: config(&[("retention.ms", "2")]), ..orders() };
        let (plan, _) = plan_topic(&topics, Some(&state), &second).await;
        let updated = topics.update(state, plan.state, second, private).await;
        assert!(updated.diagnostics.has_errors());
        let state = updated.state.expect("still there");
        assert_eq!((state.partitions, state.config), (2.into(), Field::Null));
    }

    #[tokio::test(start_paused = true)]
    async fn changes_that_the_brokers_do_not_show_in_time_cause_a_warning() {
        let cluster = FakeCluster::default();
        let topics = topic_resource(&cluster).await;
        let config = TopicModel { partitions: 1.into(), deletion_protection: false.into(), ..orders() };
        let (state, private) = create_topic(&topics, &config).await;
        let has_warning = |outcome: ResourceOutcome<TopicModel>| {
            outcome.diagnostics.iter().any(|warning| warning.summary.ends_with("is not visible yet"))
        };

        cluster.contents().errors.insert("describe_topic", ErrorCode::RequestTimedOut);
        let planned = TopicModel { partitions: 2.into(), ..state.clone() };
        assert!(has_warning(topics.update(state.clone(), planned.clone(), planned, private.clone()).await));

        // Only other brokers confirm a deletion before they show it.
        cluster.contents().is_kafka = true;
        topics.session.ownership().reset();
        assert!(has_warning(topics.delete(state, private).await));
    }

    #[tokio::test]
    async fn a_protected_topic_is_not_deleted() {
        let cluster = FakeCluster::default();
        let topics = topic_resource(&cluster).await;
        let (state, private) = create_topic(&topics, &orders()).await;
        assert!(topics.plan_destroy(&state, &mut private.clone()).await.has_errors());
        let refused = topics.delete(state.clone(), private.clone()).await;
        assert!(refused.diagnostics.has_errors());
        assert_eq!(refused.state, Some(state.clone()));
        assert!(cluster.stored_topic("orders").is_some());

        let unprotected = TopicModel { deletion_protection: false.into(), ..orders() };
        let (plan, _) = plan_topic(&topics, Some(&state), &unprotected).await;
        let updated = topics.update(state, plan.state, unprotected, private.clone()).await;
        let state = updated.state.expect("there");
        assert!(!topics.plan_destroy(&state, &mut private.clone()).await.has_errors());
        topics.session.ownership().reset();
        let deleted = topics.delete(state, private).await;
        assert!(deleted.state.is_none() && !deleted.diagnostics.has_errors());
        assert!(cluster.stored_topic("orders").is_none());
    }

    #[tokio::test]
    async fn a_read_removes_only_a_topic_that_does_not_exist_from_the_state() {
        let cluster = FakeCluster::default();
        let topics = topic_resource(&cluster).await;
        let (state, private) = create_topic(&topics, &orders()).await;
        for code in [ErrorCode::TopicAuthorizationFailed, ErrorCode::RequestTimedOut] {
            cluster.contents().errors.insert("describe_topic", code);
            let read = topics.read(state.clone(), private.clone()).await;
            assert!(read.diagnostics.has_errors());
            assert_eq!(read.state, Some(state.clone()));
        }
        cluster.contents().errors.clear();
        cluster.contents().topics.clear();
        let read = topics.read(state, private).await;
        assert!(read.state.is_none() && read.diagnostics.is_empty());
    }

    #[tokio::test]
    async fn reads_and_changes_fail_when_connected_to_another_cluster() {
        let cluster = FakeCluster::default();
        let (state, private) = create_topic(&topic_resource(&cluster).await, &orders()).await;
        cluster.contents().id = "cluster-2".to_owned();
        cluster.contents().topics.clear();
        let topics = topic_resource(&cluster).await;
        let read = topics.read(state.clone(), private.clone()).await;
        assert_eq!(read.state, Some(state.clone()), "a topic of another cluster still exists");
        let error = read.diagnostics.iter().next().expect("an error");
        assert!(error.detail.contains("cluster-1") && error.detail.contains("cluster-2"), "{}", error.detail);
        let unprotected = TopicModel { deletion_protection: false.into(), ..state };
        assert!(topics.delete(unprotected, private).await.diagnostics.has_errors());
        assert_eq!(cluster.contents().log, ["create topic orders"]);
    }

    #[tokio::test]
    async fn a_read_of_a_recreated_topic_warns() {
        let cluster = FakeCluster::default();
        let topics = topic_resource(&cluster).await;
        let (state, private) = create_topic(&topics, &orders()).await;
        cluster.contents().topics.get_mut("orders").expect("created").id = "another".to_owned();
        let read = topics.read(state, private).await;
        assert!(!read.diagnostics.has_errors() && !read.diagnostics.is_empty());
        assert_eq!(read.state.expect("there").topic_id.text(), "another");
    }

    #[tokio::test]
    async fn an_existing_topic_is_adopted_only_with_adopt_existing() {
        let cluster = FakeCluster::default();
        let topics = topic_resource(&cluster).await;
        let existing = TopicModel { partitions: 2.into(), config: config(&[("external", "x")]), ..orders() };
        create_topic(&topics, &existing).await;
        let again = TopicModel { partitions: 3.into(), config: config(&[("retention.ms", "1")]), ..orders() };
        let (plan, _) = plan_topic(&topics, None, &again).await;
        let refused = topics.create(plan.state.clone(), again).await;
        assert!(refused.state.is_none());
        assert!(refused.diagnostics.iter().next().expect("an error").detail.contains("terraform import"));

        let planned = TopicModel { adopt_existing: true.into(), ..plan.state };
        let adopted = topics.create(planned.clone(), TopicModel::default()).await;
        assert!(adopted.diagnostics.is_empty(), "{:?}", adopted.diagnostics);
        let topic = cluster.stored_topic("orders").expect("there");
        assert_eq!((topic.partitions, topic.config.len()), (3, 2));

        let fewer_partitions = TopicModel { partitions: 1.into(), ..planned };
        let refused = topics.create(fewer_partitions, TopicModel::default()).await;
        assert!(refused.diagnostics.has_errors() && refused.state.is_none());
    }

    #[tokio::test]
    async fn a_plan_has_the_brokers_errors_for_configs() {
        let cluster = FakeCluster::default();
        let topics = topic_resource(&cluster).await;
        let invalid = TopicModel { config: config(&[("no.such.key", "1")]), ..orders() };
        let (_, diagnostics) = plan_topic(&topics, None, &invalid).await;
        let error = diagnostics.iter().next().expect("an error");
        assert_eq!(error.path, Some(AttributePath::root("config")));
        let (state, _) = create_topic(&topics, &orders()).await;
        let (_, diagnostics) = plan_topic(&topics, Some(&state), &invalid).await;
        assert!(diagnostics.has_errors());
        assert_eq!(cluster.contents().log, ["create topic orders"], "a plan changes nothing");
    }

    #[tokio::test]
    async fn with_an_unknown_cluster_plans_succeed_and_reads_keep_the_state() {
        let session = Session::default();
        session.configure_unknown().await;
        let topics = TopicResource::new(session);
        let (plan, diagnostics) = plan_topic(&topics, None, &orders()).await;
        assert!(plan.has_changes() && diagnostics.is_empty());
        let read = topics.read(orders(), PrivateState::default()).await;
        assert_eq!(read.state, Some(orders()));
        assert!(!read.diagnostics.has_errors() && !read.diagnostics.is_empty());
    }

    #[tokio::test]
    async fn an_imported_topic_plans_no_change() {
        let cluster = FakeCluster::default();
        let topics = topic_resource(&cluster).await;
        let config = TopicModel { partitions: 2.into(), config: config(&[("retention.ms", "1")]), ..orders() };
        create_topic(&topics, &config).await;
        let imported = topics.import("orders").await.expect("a valid name");
        let read = topics.read(imported, PrivateState::default()).await;
        let (plan, _) = plan_topic(&topics, Some(&read.state.expect("found")), &config).await;
        assert!(!plan.has_changes(), "{plan:?}");
        assert!(topics.import("a b").await.is_err());
    }

    #[test]
    fn validation_errors_point_at_the_invalid_attributes() {
        let topics = TopicResource::new(Session::default());
        let invalid = TopicModel {
            name: "a b".into(),
            partitions: 0.into(),
            replication_factor: 40_000.into(),
            confirm_record_loss: config(&[("retention.ms", "7"), ("retention", "7")]),
            ..TopicModel::default()
        };
        let diagnostics = topics.validate(&invalid);
        let paths: Vec<_> = diagnostics.iter().map(|d| d.path.clone().expect("a path").to_string()).collect();
        assert_eq!(paths, ["name", "partitions", "replication_factor", "confirm_record_loss"]);
        let unknown = TopicModel { name: Field::Unknown, partitions: Field::Unknown, ..TopicModel::default() };
        assert!(topics.validate(&unknown).is_empty());
    }
}
