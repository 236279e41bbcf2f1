//! `lockgate_schema`: a subject of the schema registry, with one of its versions and its compatibility level. A subject
//! without a level of its own uses the registry's.
//!
//! A new resource takes over a subject that exists already, with its versions and its level. An apply sets the level,
//! and then registers the schema. Plan and apply tell [`crate::ownership`] which subjects they need or delete, so that
//! no resource deletes a subject that another needs.
//!
//! A replacement deletes the subject and creates it again. Terraform plans it in two calls of `plan`: the first has the
//! prior state, and the second looks like the plan of a new resource.

mod cache;
pub(crate) mod model;
mod plan;

use std::collections::HashSet;
use std::sync::Mutex;

use lockgate_client::Error;
use lockgate_client::registry::{Registry, RegistryError, SchemaDefinition, optional};
use lockgate_schema_formats::{CompatibilityLevel, SchemaType};
use lockgate_tfplugin::{
    Diagnostic, Diagnostics, Field, PrivateState, Resource, ResourceOutcome, ResourcePlan, Schema,
};
use tonic::async_trait;

use self::cache::{Lookup, Subjects, SubjectsCache};
use self::model::{SchemaModel, schema, version_number};
use self::plan::{EarlierVersions, keep_version, object_name};
use super::{
    check_cluster, connection_for_change, connection_for_read, enum_error, invalid_attribute, private_state,
    request_error, unreachable_warning,
};
use crate::ownership::{NeededElsewhere, ObjectNames, RemovedElsewhere};
use crate::session::{ChangeKind, ClusterConnection, PlanConnection, Session};

/// Is set if the resource does not set `compatibility`, and took over a subject that had a level.
/// A refresh then leaves that level out of the state, since Terraform would otherwise plan to remove it.
const KEEPS_LEVEL_KEY: &str = "keeps_level";

pub(crate) struct SchemaResource {
    session: Session,
    /// The subjects that Terraform's state has without deletion protection, which are those that can be replaced.
    /// If a plan creates one of them, it is the second call for a replacement.
    unprotected_subjects: Mutex<HashSet<String>>,
    subjects: SubjectsCache,
}

#[async_trait]
impl Resource for SchemaResource {
    type Model = SchemaModel;

    fn type_name(&self) -> &'static str {
        "lockgate_schema"
    }

    fn schema(&self) -> Schema {
        schema()
    }

    fn validate(&self, config: &SchemaModel) -> Diagnostics {
        let types = SchemaType::ALL.map(SchemaType::name);
        let levels = CompatibilityLevel::ALL.map(CompatibilityLevel::name);
        let mut diagnostics = Diagnostics::new();
        if let Some(schema_type) = config.r#type.as_str()
            && !types.contains(&schema_type)
        {
            diagnostics.push(enum_error("type", schema_type, &types));
        }
        if let Some(level) = config.compatibility.as_str()
            && !levels.contains(&level)
        {
            diagnostics.push(enum_error("compatibility", level, &levels));
        }

        if config.subject.as_str() == Some("") {
            diagnostics.push(invalid_attribute("subject", "The subject needs a name."));
        }
        if config.references.known().is_some_and(|references| references.iter().any(Field::is_null)) {
            diagnostics.push(invalid_attribute("references", "A reference is null."));
        }
        diagnostics
    }

    fn upgrade(&self, state: SchemaModel) -> SchemaModel {
        if !state.deletion_protection.is_true() {
            self.unprotected_subjects.lock().expect("the lock is not poisoned").insert(state.subject.text().to_owned());
        }
        state
    }

    async fn plan(&self, plan: &mut ResourcePlan<SchemaModel>, private: &mut PrivateState) -> Diagnostics {
        // In the first call for a replacement, only the deletion is checked. The second call checks the new subject.
        if let Some(prior) = &plan.prior
            && !plan.requires_replace.is_empty()
        {
            return self.plan_destroy(prior, private).await;
        }
        if let Err(conflict) = self.register_planned_subject(&plan.state) {
            return conflict.into();
        }

        // A schema cannot be checked while a part of it is unknown.
        let Some(definition) = plan.state.definition() else { return Diagnostics::new() };
        match plan.prior.as_ref().and_then(SchemaModel::definition) {
            Some(prior_definition) if plan::is_same_schema(&prior_definition, &definition) => {
                self.plan_unchanged_schema(plan, private).await
            }
            Some(_) | None => self.plan_new_schema(plan, &definition, private).await,
        }
    }

    async fn plan_destroy(&self, prior: &SchemaModel, _private: &mut PrivateState) -> Diagnostics {
        if let Some(error) = protection_error(prior) {
            return error.into();
        }

        match self.register_planned_deletion(prior) {
            Ok(()) => Diagnostics::new(),
            Err(conflict) => conflict.into(),
        }
    }

    async fn read(&self, state: SchemaModel, private: PrivateState) -> ResourceOutcome<SchemaModel> {
        let connection = match connection_for_read(&self.session, &state, &private).await {
            Ok(connection) => connection,
            Err(outcome) => return *outcome,
        };

        match refresh(&self.subjects, &connection, &state, &private).await {
            Ok(new_state) => ResourceOutcome::new(new_state, private_state(&connection, private)),
            Err(error) => {
                let error = request_error(&format!("read {}", object_name(&state)), &error);
                ResourceOutcome::new(Some(state), private).with(error)
            }
        }
    }

    async fn create(&self, planned: SchemaModel, _config: SchemaModel) -> ResourceOutcome<SchemaModel> {
        self.apply(None, planned, PrivateState::default()).await
    }

    async fn update(
        &self,
        prior: SchemaModel,
        planned: SchemaModel,
        _config: SchemaModel,
        private: PrivateState,
    ) -> ResourceOutcome<SchemaModel> {
        self.apply(Some(prior), planned, private).await
    }

    async fn delete(&self, prior: SchemaModel, private: PrivateState) -> ResourceOutcome<SchemaModel> {
        match self.delete_subject(&prior, &private).await {
            Ok(()) => ResourceOutcome::deleted(),
            Err(error) => ResourceOutcome::new(Some(prior), private).with(error),
        }
    }

    async fn import(&self, id: &str) -> Result<SchemaModel, Diagnostic> {
        if id.is_empty() {
            return Err(Diagnostic::invalid_import_id("The id of a schema is the name of its subject."));
        }
        Ok(SchemaModel { subject: id.into(), deletion_protection: true.into(), ..SchemaModel::default() })
    }
}

impl SchemaResource {
    pub(crate) fn new(session: Session) -> Self {
        Self { session, unprotected_subjects: Mutex::default(), subjects: SubjectsCache::default() }
    }

    fn register_planned_subject(&self, planned: &SchemaModel) -> Result<(), Diagnostic> {
        if planned.subject.known().is_none() {
            return Ok(());
        }

        self.session
            .ownership()
            .plan_need(&object_name(planned))
            .map_err(|RemovedElsewhere| two_resources_error(planned))
    }

    fn register_planned_deletion(&self, prior: &SchemaModel) -> Result<(), Diagnostic> {
        self.session.ownership().plan_removal(&object_name(prior)).map_err(|NeededElsewhere| two_resources_error(prior))
    }

    /// Plans to keep the prior version, and warns if the subject has a later one.
    async fn plan_unchanged_schema(&self, plan: &mut ResourcePlan<SchemaModel>, private: &PrivateState) -> Diagnostics {
        keep_version(plan);

        // The warning needs the cluster. It is left out during an apply, with `-refresh=false`, and without a connection.
        if !self.session.ownership().is_planning() {
            return Diagnostics::new();
        }
        let PlanConnection::Ready(connection) = self.session.plan_connection().await else {
            return Diagnostics::new();
        };
        if let Err(mismatch) = check_cluster(&connection, private) {
            return mismatch.error_once(&self.session).into();
        }

        let Ok(subjects) = self.subjects.of(&connection) else { return Diagnostics::new() };
        plan::check_unchanged(&subjects, &plan.state).await.into()
    }

    /// Checks the schema of a new resource, or a schema that differs from the prior one.
    async fn plan_new_schema(
        &self,
        plan: &mut ResourcePlan<SchemaModel>,
        definition: &SchemaDefinition,
        private: &PrivateState,
    ) -> Diagnostics {
        let PlanConnection::Ready(connection) = self.session.plan_connection().await else {
            // The same apply may create the cluster. Until then, only the syntax can be checked.
            return match plan::syntax_error(plan, definition) {
                Some(error) => error.into(),
                None => unreachable_warning(&self.session, plan).await,
            };
        };
        if let Err(mismatch) = check_cluster(&connection, private) {
            return mismatch.error_once(&self.session).into();
        }

        let earlier_versions =
            if self.creates_replacement(plan) { EarlierVersions::Deleted } else { EarlierVersions::Kept };
        match self.subjects.of(&connection) {
            Ok(subjects) => plan::check_change(&subjects, plan, definition, earlier_versions).await,
            Err(error) => request_error("check the schema", &error).into(),
        }
    }

    /// Whether this is the second call for a replacement: it creates a subject that the state has, and that may be deleted.
    fn creates_replacement(&self, plan: &ResourcePlan<SchemaModel>) -> bool {
        plan.is_create()
            && self.unprotected_subjects.lock().expect("the lock is not poisoned").contains(plan.state.subject.text())
    }

    /// Deletes the subject, unless another resource of this apply needs it.
    async fn delete_subject(&self, prior: &SchemaModel, private: &PrivateState) -> Result<(), Diagnostic> {
        // The plan's check is repeated here, because Terraform does not call `plan_destroy` for `-replace`.
        if let Some(error) = protection_error(prior) {
            return Err(error);
        }

        let name = object_name(prior);
        let action = format!("delete {name}");
        let connection = connection_for_change(&self.session, ChangeKind::Delete, &action, private).await?;

        let ownership = self.session.ownership();
        let _guard = ownership.lock_object(name.clone()).await;
        // A plan keeps no subject for another resource: it fails instead.
        let kept_by_plan = ObjectNames::new();
        let subjects_still_needed = ownership.release(&ObjectNames::from([name]), &kept_by_plan);
        if !subjects_still_needed.is_empty() {
            return Ok(());
        }

        soft_delete(&self.subjects, &connection, prior.subject.text())
            .await
            .map_err(|error| request_error(&action, &error))
    }

    async fn apply(
        &self,
        prior: Option<SchemaModel>,
        planned: SchemaModel,
        mut private: PrivateState,
    ) -> ResourceOutcome<SchemaModel> {
        let name = object_name(&planned);
        let ownership = self.session.ownership();
        let action = format!("register the schema of {name}");
        let connection = match connection_for_change(&self.session, ChangeKind::CreateOrUpdate, &action, &private).await
        {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(prior, private).with(error),
        };

        // Once the subject is registered as needed, no other resource of this apply deletes it.
        let _guard = ownership.lock_object(name.clone()).await;
        let prior_subjects = match &prior {
            Some(prior) => ObjectNames::from([object_name(prior)]),
            None => ObjectNames::new(),
        };
        ownership.register_needed(&prior_subjects, &ObjectNames::from([name]));

        match store(&self.subjects, &connection, prior.as_ref(), planned, &mut private).await {
            Ok(state) => ResourceOutcome::new(Some(state), private_state(&connection, private)),
            Err(error) => ResourceOutcome::new(prior, private).with(request_error(&action, &error)),
        }
    }
}

/// Deletes all versions of a subject, if it exists. Consumers can still get its schemas by their ids.
async fn soft_delete(cache: &SubjectsCache, connection: &ClusterConnection, subject: &str) -> Result<(), Error> {
    let subjects = cache.of(connection)?;
    subjects.invalidate(subject);
    let all_versions = None;
    let permanent = false;
    optional(subjects.registry.delete(subject, all_versions, permanent).await)?;
    Ok(())
}

/// Sets the level and registers the schema, in that order, because the level applies to the new version. Returns the new state.
/// [`KEEPS_LEVEL_KEY`] in `private` is updated with the level, even if the registration then fails.
async fn store(
    cache: &SubjectsCache,
    connection: &ClusterConnection,
    prior: Option<&SchemaModel>,
    planned: SchemaModel,
    private: &mut PrivateState,
) -> Result<SchemaModel, Error> {
    let subjects = cache.of(connection)?;
    // A known version means that the plan found the schema in the subject, so there is nothing to register.
    let schema_to_register = if planned.version.is_unknown() { planned.definition() } else { None };

    let level_outcome = store_level(&subjects, prior, &planned, schema_to_register.as_ref()).await;
    subjects.invalidate(planned.subject.text());
    match level_outcome? {
        LevelOutcome::AsPlanned => private.remove(KEEPS_LEVEL_KEY),
        LevelOutcome::TakenOver => private.set(KEEPS_LEVEL_KEY, "true"),
        LevelOutcome::Unmanaged => {}
    }

    let Some(definition) = schema_to_register else { return Ok(planned) };
    let new_version = subjects.registry.register(planned.subject.text(), &definition).await?;
    Ok(SchemaModel { schema_id: new_version.id.into(), version: new_version.version.into(), ..planned })
}

enum LevelOutcome {
    /// The subject now has the planned level, or none if the plan removes it.
    AsPlanned,
    /// A new resource that sets no level has found one, and left it.
    TakenOver,
    /// The resource neither sets a level nor takes one over now.
    Unmanaged,
}

/// Sets or removes the subject's level. If neither the prior state nor the plan has one, the subject's level stays as it is.
async fn store_level(
    subjects: &Subjects,
    prior: Option<&SchemaModel>,
    planned: &SchemaModel,
    schema_to_register: Option<&SchemaDefinition>,
) -> Result<LevelOutcome, Error> {
    let subject = planned.subject.text();
    let registry = &subjects.registry;

    // The first version of a subject is compatible at any level.
    if let Some(definition) = schema_to_register
        && planned.own_level().is_some()
        && subjects.accepts_as_first_version(subject, definition).await
    {
        registry.set_compatibility(subject, planned.own_level()).await?;
        return Ok(LevelOutcome::AsPlanned);
    }

    // An update that keeps the level needs no request, unless someone else has changed it.
    let keeps_level = prior.is_some_and(|prior| prior.own_level() == planned.own_level());
    let present_level =
        if keeps_level { subjects.own_level(subject).await? } else { registry.compatibility(subject).await? };
    let manages_level = planned.own_level().is_some() || prior.and_then(SchemaModel::own_level).is_some();
    if !manages_level {
        let takes_over_level = prior.is_none() && present_level.is_some();
        return Ok(if takes_over_level { LevelOutcome::TakenOver } else { LevelOutcome::Unmanaged });
    }

    if present_level != planned.own_level() {
        // The schema is checked first, so that the level stays unchanged if the registry would refuse the schema.
        if let Some(definition) = schema_to_register {
            check_compatibility(registry, prior, planned, definition).await?;
        }
        registry.set_compatibility(subject, planned.own_level()).await?;
    }
    Ok(LevelOutcome::AsPlanned)
}

/// Fails if the schema is new to the subject and incompatible under the planned level.
async fn check_compatibility(
    registry: &Registry,
    prior: Option<&SchemaModel>,
    planned: &SchemaModel,
    definition: &SchemaDefinition,
) -> Result<(), Error> {
    let subject = planned.subject.text();
    if registry.look_up(subject, definition).await?.is_some() {
        return Ok(());
    }

    let level = plan::planned_level(registry, prior, planned).await?;
    let problems = registry.incompatibilities(subject, definition, level).await?;
    if !problems.is_empty() {
        let message = format!("The schema is incompatible: {}", problems.join("; "));
        return Err(Error::Registry(RegistryError { error_code: RegistryError::INCOMPATIBLE, message }));
    }
    Ok(())
}

/// Reads the resource's version from the registry, or the latest version if that one was deleted. Returns the new state, or
/// `None` if the subject no longer exists.
async fn refresh(
    cache: &SubjectsCache,
    connection: &ClusterConnection,
    state: &SchemaModel,
    private: &PrivateState,
) -> Result<Option<SchemaModel>, Error> {
    let subjects = cache.of(connection)?;
    let Some(new_state) = refresh_version(&subjects, state).await? else { return Ok(None) };

    let keeps_level = private.get(KEEPS_LEVEL_KEY).is_some();
    let level = if keeps_level { None } else { subjects.own_level(state.subject.text()).await? };
    Ok(Some(SchemaModel { compatibility: level.map(CompatibilityLevel::name).into(), ..new_state }))
}

async fn refresh_version(subjects: &Subjects, state: &SchemaModel) -> Result<Option<SchemaModel>, Error> {
    let subject = state.subject.text();
    if let Lookup::Cached(cached) = subjects.look_up(subject).await
        && let Some(latest) = cached.latest
        && state.version == latest.version.into()
        && state.schema_id == latest.id.into()
    {
        return Ok(Some(state.clone()));
    }

    let mut stored_schema = optional(subjects.registry.version(subject, version_number(&state.version)).await)?;
    if stored_schema.is_none() {
        stored_schema = subjects.registry.latest_version(subject).await?;
    }
    Ok(stored_schema.map(|stored_schema| state.clone().refreshed(stored_schema)))
}

/// The error for deleting the subject. `None` if it has no deletion protection.
fn protection_error(prior: &SchemaModel) -> Option<Diagnostic> {
    if !prior.deletion_protection.is_true() {
        return None;
    }
    let detail =
        "Producers that need it would fail. To destroy or replace it, first apply with deletion_protection = false.";
    Some(Diagnostic::error(format!("The {} is protected", object_name(prior)), detail))
}

fn two_resources_error(model: &SchemaModel) -> Diagnostic {
    let detail = "One resource deletes it, and another one needs it. To rename a resource, use a moved block.";
    Diagnostic::error(format!("Two resources manage the {}", object_name(model)), detail)
}
