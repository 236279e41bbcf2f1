//! The resource `lockgate_topic`.
//!
//! Each plan and apply registers its topic with the parts of the session that see all resources:
//!
//! - `ownership` keeps one resource from deleting a topic that another one needs.
//! - `record_guard` warns of configs that delete records, and refuses a loss of which the plan has not warned.
//! - `refusals` turns a broker's error into a warning, if another planned change may remove its cause.

mod apply;
mod checks;
mod drift;
pub(super) mod model;
mod plan;
mod state;
#[cfg(test)]
mod tests;
mod visibility;

use lockgate_client::admin::{Alteration, ConfigEntry, ConfigResource, confirmation_key_problem};
use lockgate_tfplugin::{
    AttributePath, Diagnostic, Diagnostics, PrivateState, Resource, ResourceOutcome, ResourcePlan, Schema,
};
use tokio::sync::OnceCell;
use tonic::async_trait;

use self::apply::{Creation, take_loss_marker};
use self::checks::{deletion_protection_error, name_problem, replication_error, update_errors};
use self::model::{BROKER_DEFAULT_REPLICATION_FACTOR, TopicModel, config_keys, object_name, schema, to_i32};
use self::plan::{plan_derived_attributes, replaced_topic};
use self::state::{REPORTED_REPLICATION_FACTOR_KEY, created_state, recreation_warning, refreshed_state};
use self::visibility::{has_partitions, invisible_outcome, wait_for_partitions, wait_for_topic};
use super::config_field::config_changes;
use super::{
    check_count, connection_for_change, connection_for_read, dead_letter_warning, invalid_attribute, private_state,
    read_error, request_error,
};
use crate::ownership::ObjectNames;
use crate::session::{ChangeKind, Session};

pub(crate) struct TopicResource {
    session: Session,
    /// The configs of one topic with their synonyms, which show the defaults of all topics.
    default_synonyms: OnceCell<Vec<ConfigEntry>>,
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
        if config.replication_factor.as_i64() != Some(BROKER_DEFAULT_REPLICATION_FACTOR) {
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
        let action = format!("create topic {name:?}");
        let connection =
            match connection_for_change(&self.session, ChangeKind::CreateOrUpdate, &action, &PrivateState::default())
                .await
            {
                Ok(connection) => connection,
                Err(error) => return ResourceOutcome::not_created(error),
            };

        // Another resource may delete a topic of this name in the same apply. It either finishes first, or sees that
        // the topic is needed and keeps it.
        let ownership = self.session.ownership();
        let _guard = ownership.lock_object(object_name(name)).await;
        ownership.register_created(&ObjectNames::from([object_name(name)]));

        let creation = match self.create_or_adopt(&connection, &planned, &action, plan_warned_of_loss).await {
            Ok(creation) => creation,
            Err(error) => return ResourceOutcome::not_created(error),
        };

        // A broker may describe a new topic, or its new partitions, only a moment later.
        let final_description = match creation {
            Creation::CreatedWithDescription(info) if has_partitions(&info, &planned) => Ok(info),
            Creation::CreatedWithDescription(_) | Creation::CreatedWithoutDescription | Creation::Adopted => {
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
        let action = format!("update topic {name:?}");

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

        let connection = match connection_for_change(&self.session, ChangeKind::CreateOrUpdate, &action, &private).await
        {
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
                return ResourceOutcome::new(Some(state), private).with(request_error(&action, &error));
            }
            state.partitions = total.into();
        }
        if let Err(error) = self.alter(&connection, name, &alteration, plan_warned_of_loss).await {
            return ResourceOutcome::new(Some(state), private).with(error);
        }
        drift::set_applied(&mut private, &alteration.changes);

        let mut visibility_warning = None;
        if new_partition_count.is_some() || changes_replication {
            match wait_for_partitions(&*connection.admin, &planned).await {
                // Lockgate still reports one replica. Noting that keeps a refresh from overwriting the new factor.
                Ok(info) if changes_replication => {
                    private.set(REPORTED_REPLICATION_FACTOR_KEY, info.replication_factor.to_string())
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
        let action = format!("delete topic {name:?}");
        let connection = match connection_for_change(&self.session, ChangeKind::Delete, &action, &private).await {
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
            Err(error) => return ResourceOutcome::new(Some(prior), private).with(request_error(&action, &error)),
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

impl TopicResource {
    pub(crate) fn new(session: Session) -> Self {
        Self { session, default_synonyms: OnceCell::new() }
    }
}
