//! `lockgate_schema`: a subject of the schema registry, with one of its versions and its compatibility level.

use std::collections::HashSet;
use std::sync::Mutex;

use lockgate_client::Error;
use lockgate_client::registry::{Registry, RegistryError, SchemaDefinition, optional};
use lockgate_schema_formats::{CompatibilityLevel, SchemaType};
use lockgate_tfplugin::{
    Diagnostic, Diagnostics, Field, PrivateState, Resource, ResourceOutcome, ResourcePlan, Schema,
};
use tonic::async_trait;

use super::schema_model::{SchemaModel, schema, version_number};
use super::schema_plan::{self, keep_version, object_name};
use super::{
    check_cluster, connection_for_change, connection_for_read, enum_error, invalid_attribute, private_state,
    request_error, unreachable_warning,
};
use crate::ownership::ObjectNames;
use crate::session::{ChangeKind, ClusterConnection, PlanConnection, Session};

/// The key that is in the private state if the subject had a level when a resource without `compatibility` took it over.
/// Terraform then ignores that level.
const KEEPS_LEVEL: &str = "keeps_level";

pub(crate) struct SchemaResource {
    session: Session,
    /// The subjects of stored states without deletion protection. Creating one of them is the second half of a replacement.
    unprotected: Mutex<HashSet<String>>,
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
        if let Some(found) = config.r#type.as_str()
            && !types.contains(&found)
        {
            diagnostics.push(enum_error("type", found, &types));
        }
        if let Some(found) = config.compatibility.as_str()
            && !levels.contains(&found)
        {
            diagnostics.push(enum_error("compatibility", found, &levels));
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
            self.unprotected.lock().expect("the lock is not poisoned").insert(state.subject.text().to_owned());
        }
        state
    }

    async fn plan(&self, plan: &mut ResourcePlan<SchemaModel>, private: &mut PrivateState) -> Diagnostics {
        if let Some(replaced) = &plan.prior
            && !plan.requires_replace.is_empty()
        {
            return self.plan_destroy(replaced, private).await;
        }
        if plan.state.subject.known().is_some() {
            let is_removed_elsewhere = self.session.ownership().plan_need(&object_name(&plan.state));
            if is_removed_elsewhere {
                return two_resources_error(&plan.state).into();
            }
        }

        let Some(definition) = plan.state.definition() else { return Diagnostics::new() };
        let before = plan.prior.as_ref().and_then(SchemaModel::definition);
        let is_unchanged = before.is_some_and(|before| schema_plan::is_same_schema(&before, &definition));
        if is_unchanged {
            keep_version(plan);
            // Without a refresh, an unchanged schema needs no cluster.
            if !self.session.ownership().is_planning() {
                return Diagnostics::new();
            }
        }

        let connection = match self.session.plan_connection().await {
            PlanConnection::Ready(connection) => connection,
            _ if is_unchanged => return Diagnostics::new(),
            // The syntax is checked even without a cluster, which the same apply may create.
            _ => match schema_plan::syntax_error(plan, &definition) {
                Some(error) => return error.into(),
                None => return unreachable_warning(&self.session, plan).await,
            },
        };
        if let Err(mismatch) = check_cluster(&connection, private) {
            return mismatch.error_once(&self.session).into();
        }

        if is_unchanged {
            return schema_plan::check_unchanged(&connection, &plan.state).await.into();
        }
        let is_replacement = plan.is_create()
            && self.unprotected.lock().expect("the lock is not poisoned").contains(plan.state.subject.text());
        schema_plan::check_change(&connection, plan, &definition, is_replacement).await
    }

    async fn plan_destroy(&self, prior: &SchemaModel, _private: &mut PrivateState) -> Diagnostics {
        if let Some(error) = protection_error(prior) {
            return error.into();
        }
        let is_needed = self.session.ownership().plan_removal(&object_name(prior));
        if is_needed { two_resources_error(prior).into() } else { Diagnostics::new() }
    }

    async fn read(&self, state: SchemaModel, private: PrivateState) -> ResourceOutcome<SchemaModel> {
        let connection = match connection_for_read(&self.session, &state, &private).await {
            Ok(connection) => connection,
            Err(outcome) => return *outcome,
        };
        match refresh(&connection, &state, private.get(KEEPS_LEVEL).is_some()).await {
            Ok(refreshed) => ResourceOutcome::new(refreshed, private_state(&connection, private)),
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
        Self { session, unprotected: Mutex::default() }
    }

    /// Deletes the subject, unless another resource of this apply needs it.
    async fn delete_subject(&self, prior: &SchemaModel, private: &PrivateState) -> Result<(), Diagnostic> {
        // The plan's check is repeated here, because Terraform does not call `plan_destroy` for `-replace`.
        if let Some(error) = protection_error(prior) {
            return Err(error);
        }

        let name = object_name(prior);
        let what = format!("delete {name}");
        let connection = connection_for_change(&self.session, ChangeKind::Delete, &what, private).await?;

        let ownership = self.session.ownership();
        let _guard = ownership.lock_object(name.clone()).await;
        let still_needed = ownership.release(&ObjectNames::from([name]), &ObjectNames::new());
        if still_needed.is_empty() {
            let registry = connection.admin.schema_registry();
            let all_versions = None;
            let permanent = false;
            let deleted = match registry {
                Ok(registry) => registry.delete(prior.subject.text(), all_versions, permanent).await,
                Err(error) => Err(error),
            };
            optional(deleted).map_err(|error| request_error(&what, &error))?;
        }
        Ok(())
    }

    async fn apply(
        &self,
        prior: Option<SchemaModel>,
        planned: SchemaModel,
        mut private: PrivateState,
    ) -> ResourceOutcome<SchemaModel> {
        let name = object_name(&planned);
        let ownership = self.session.ownership();
        let what = format!("register the schema of {name}");
        let connection = match connection_for_change(&self.session, ChangeKind::CreateOrUpdate, &what, &private).await {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(prior, private).with(error),
        };

        let _guard = ownership.lock_object(name.clone()).await;
        let before = match &prior {
            Some(prior) => ObjectNames::from([object_name(prior)]),
            None => ObjectNames::new(),
        };
        ownership.register_needed(&before, &ObjectNames::from([name]));

        let stored = async { store(&connection.admin.schema_registry()?, prior.as_ref(), planned, &mut private).await };
        match stored.await {
            Ok(state) => ResourceOutcome::new(Some(state), private_state(&connection, private)),
            Err(error) => ResourceOutcome::new(prior, private).with(request_error(&what, &error)),
        }
    }
}

/// Sets the compatibility level and then registers the schema, because the level applies to the new version. If neither
/// the prior state nor the plan has a level, the subject's level stays as it is.
async fn store(
    registry: &Registry,
    prior: Option<&SchemaModel>,
    planned: SchemaModel,
    private: &mut PrivateState,
) -> Result<SchemaModel, Error> {
    let subject = planned.subject.text();
    // If the plan knows the version, there is nothing to register.
    let definition = if planned.version.is_unknown() { planned.definition() } else { None };

    let present_level = registry.compatibility(subject).await?;
    let manages_level = planned.level().is_some() || prior.and_then(SchemaModel::level).is_some();
    if manages_level {
        if present_level != planned.level() {
            // A refused schema must not change the level.
            if let Some(definition) = &definition {
                check_compatibility(registry, prior, &planned, definition).await?;
            }
            registry.set_compatibility(subject, planned.level()).await?;
        }
        private.remove(KEEPS_LEVEL);
    } else if prior.is_none() && present_level.is_some() {
        private.set(KEEPS_LEVEL, "true");
    }

    let Some(definition) = definition else { return Ok(planned) };
    let registered = registry.register(subject, &definition).await?;
    Ok(SchemaModel { schema_id: registered.id.into(), version: registered.version.into(), ..planned })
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

    let level = schema_plan::planned_level(registry, prior, planned).await?;
    let problems = registry.incompatibilities(subject, definition, level).await?;
    if !problems.is_empty() {
        let message = format!("The schema is incompatible: {}", problems.join("; "));
        return Err(Error::Registry(RegistryError { error_code: RegistryError::INCOMPATIBLE, message }));
    }
    Ok(())
}

/// Reads the resource's version from the registry, or the latest one if that is gone.
async fn refresh(
    connection: &ClusterConnection,
    state: &SchemaModel,
    keeps_level: bool,
) -> Result<Option<SchemaModel>, Error> {
    let registry = connection.admin.schema_registry()?;
    let subject = state.subject.text();
    let latest = None;
    for version in [version_number(&state.version), latest] {
        if let Some(found) = optional(registry.version(subject, version).await)? {
            let level = if keeps_level { None } else { registry.compatibility(subject).await? };
            return Ok(Some(state.clone().refreshed(found, level)));
        }
    }
    Ok(None)
}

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
