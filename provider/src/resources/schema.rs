//! `lockgate_schema`.

use lockgate_client::Error;
use lockgate_client::registry::{Registry, RegistryError, SchemaDefinition, optional};
use lockgate_schema::{Budget, CompatibilityLevel, SchemaType};
use lockgate_tfplugin::{
    AttributePath, Diagnostic, Diagnostics, Field, PrivateState, Resource, ResourceOutcome, ResourcePlan, Schema,
};
use tonic::async_trait;

use super::schema_model::{SchemaModel, schema, version_number};
use super::{
    check_cluster, connection_for_change, connection_for_read, enum_error, invalid_attribute, private_state,
    request_error, unreachable_warning,
};
use crate::ownership::ObjectNames;
use crate::session::{ChangeKind, ClusterConnection, PlanConnection, Session};

pub(crate) struct SchemaResource {
    session: Session,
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
        let (types, levels) =
            (SchemaType::ALL.map(SchemaType::name), CompatibilityLevel::ALL.map(CompatibilityLevel::name));
        let mut diagnostics = Diagnostics::new();
        for (name, field, allowed) in
            [("type", &config.r#type, &types[..]), ("compatibility", &config.compatibility, &levels)]
        {
            diagnostics.extend(
                field
                    .as_str()
                    .filter(|found| !allowed.contains(found))
                    .map(|found| enum_error(name, found, allowed))
                    .into(),
            );
        }
        if config.subject.as_str() == Some("") {
            diagnostics.push(invalid_attribute("subject", "The subject needs a name."));
        }
        if config.references.known().is_some_and(|references| references.iter().any(Field::is_null)) {
            diagnostics.push(invalid_attribute("references", "A reference is null."));
        }
        diagnostics
    }

    async fn plan(&self, plan: &mut ResourcePlan<SchemaModel>, private: &mut PrivateState) -> Diagnostics {
        if let Some(replaced) = plan.prior.as_ref().filter(|_| !plan.requires_replace.is_empty()) {
            return self.plan_destroy(replaced, private).await;
        }
        if plan.state.subject.known().is_some() && self.session.ownership().plan_need(&object_name(&plan.state)) {
            return two_resources_error(&plan.state).into();
        }
        let Some(definition) = plan.state.definition() else { return Diagnostics::new() };
        if plan.prior.as_ref().and_then(SchemaModel::definition).as_ref() == Some(&definition) {
            keep_version(plan);
            return Diagnostics::new();
        }
        // Also without a cluster, which the same apply may create.
        if definition.references.is_empty()
            && let Err(error) =
                lockgate_schema::Schema::parse(definition.schema_type, &definition.schema, &[], &Budget::for_request())
        {
            return invalid_attribute("schema", format!("As {}: {error}.", definition.schema_type.name())).into();
        }
        let PlanConnection::Ready(connection) = self.session.plan_connection().await else {
            return unreachable_warning(&self.session, plan).await;
        };
        if let Err(mismatch) = check_cluster(&connection, private) {
            return mismatch.error_once(&self.session).into();
        }
        plan_diagnostic(compare(&connection, plan, &definition).await, &plan.state, &definition).into()
    }

    async fn plan_destroy(&self, prior: &SchemaModel, _private: &mut PrivateState) -> Diagnostics {
        let is_needed = || self.session.ownership().plan_removal(&object_name(prior));
        protection_error(prior).or_else(|| is_needed().then(|| two_resources_error(prior))).into()
    }

    async fn read(&self, state: SchemaModel, private: PrivateState) -> ResourceOutcome<SchemaModel> {
        let connection = match connection_for_read(&self.session, &state, &private).await {
            Ok(connection) => connection,
            Err(outcome) => return *outcome,
        };
        match refresh(&connection, &state).await {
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
        let (name, ownership) = (object_name(&prior), self.session.ownership());
        let what = format!("delete {name}");
        let deletion = async {
            // Checked again: a replacement that the user asks for plans no destroy.
            protection_error(&prior).map_or(Ok(()), Err)?;
            let connection = connection_for_change(&self.session, ChangeKind::Delete, &what, &private).await?;
            let _guard = ownership.lock_object(name.clone()).await;
            if ownership.release(&ObjectNames::from([name.clone()]), &ObjectNames::new()).is_empty() {
                let deleted =
                    async { connection.admin.schema_registry()?.delete(prior.subject.text(), None, false).await };
                optional(deleted.await).map_err(|error| request_error(&what, &error))?;
            }
            Ok::<_, Diagnostic>(())
        };
        match deletion.await {
            Ok(()) => ResourceOutcome::deleted(),
            Err(error) => ResourceOutcome::new(Some(prior), private).with(error),
        }
    }

    async fn import(&self, id: &str) -> Result<SchemaModel, Diagnostic> {
        if id.is_empty() {
            return Err(Diagnostic::error("Invalid import id", "The id of a schema is the name of its subject."));
        }
        Ok(SchemaModel { subject: id.into(), deletion_protection: true.into(), ..SchemaModel::default() })
    }
}

impl SchemaResource {
    pub(crate) fn new(session: Session) -> Self {
        Self { session }
    }

    async fn apply(
        &self,
        prior: Option<SchemaModel>,
        planned: SchemaModel,
        private: PrivateState,
    ) -> ResourceOutcome<SchemaModel> {
        let (name, ownership) = (object_name(&planned), self.session.ownership());
        let what = format!("register the schema of {name}");
        let connection = match connection_for_change(&self.session, ChangeKind::CreateOrUpdate, &what, &private).await {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(prior, private).with(error),
        };
        let _guard = ownership.lock_object(name.clone()).await;
        ownership.register_needed(&ObjectNames::from([name]));
        match async { store(&connection.admin.schema_registry()?, planned).await }.await {
            Ok(state) => ResourceOutcome::new(Some(state), private_state(&connection, private)),
            Err(error) => ResourceOutcome::new(prior, private).with(request_error(&what, &error)),
        }
    }
}

/// The level comes first, because it applies to the new version.
async fn store(registry: &Registry, planned: SchemaModel) -> Result<SchemaModel, Error> {
    let subject = planned.subject.text();
    if registry.compatibility(subject).await? != planned.level() {
        registry.set_compatibility(subject, planned.level()).await?;
    }
    let Some(definition) = planned.definition().filter(|_| planned.version.is_unknown()) else { return Ok(planned) };
    let registered = registry.register(subject, &definition).await?;
    Ok(SchemaModel { schema_id: registered.id.into(), version: registered.version.into(), ..planned })
}

/// If the resource's version is gone, the state gets the latest one.
async fn refresh(connection: &ClusterConnection, state: &SchemaModel) -> Result<Option<SchemaModel>, Error> {
    let (registry, subject) = (connection.admin.schema_registry()?, state.subject.text());
    for version in [version_number(&state.version), None] {
        if let Some(found) = optional(registry.version(subject, version).await)? {
            return Ok(Some(state.clone().refreshed(found, registry.compatibility(subject).await?)));
        }
    }
    Ok(None)
}

/// Terraform accepts the prior text in place of the configured one, and then shows no difference.
fn keep_version(plan: &mut ResourcePlan<SchemaModel>) {
    if let Some(SchemaModel { schema, schema_id, version, .. }) = plan.prior.clone() {
        plan.state = SchemaModel { schema, schema_id, version, ..plan.state.clone() };
    }
}

/// Why the planned schema is incompatible with its subject.
async fn compare(
    connection: &ClusterConnection,
    plan: &mut ResourcePlan<SchemaModel>,
    definition: &SchemaDefinition,
) -> Result<Vec<String>, Error> {
    let Some(subject) = plan.state.subject.known().cloned() else { return Ok(Vec::new()) };
    let registry = connection.admin.schema_registry()?;
    match registry.look_up(&subject, definition).await? {
        Some(known) if plan.prior.as_ref().is_some_and(|prior| prior.version == known.version.into()) => {
            keep_version(plan)
        }
        None if !plan.state.compatibility.is_unknown() => {
            let loses_level = plan.state.level().is_none() && registry.compatibility(&subject).await?.is_some();
            let level = if loses_level { registry.compatibility("").await? } else { plan.state.level() };
            return registry.incompatibilities(&subject, definition, level).await;
        }
        _ => {}
    }
    Ok(Vec::new())
}

fn plan_diagnostic(
    compared: Result<Vec<String>, Error>,
    planned: &SchemaModel,
    definition: &SchemaDefinition,
) -> Option<Diagnostic> {
    let name = object_name(planned);
    let diagnostic = match compared {
        Ok(problems) if problems.is_empty() => return None,
        Ok(problems) => Diagnostic::error(format!("The schema is incompatible with {name}"), problems.join("\n")),
        Err(Error::Registry(RegistryError { error_code: RegistryError::INVALID_SCHEMA, message }))
            if definition.references.is_empty() =>
        {
            invalid_attribute("schema", message)
        }
        // The same apply may add what is missing: a reference, an ACL, or the registry itself.
        Err(error) => Diagnostic::warning(format!("The schema of {name} could not be checked"), error.to_string()),
    };
    Some(diagnostic.at(AttributePath::root("schema")))
}

fn object_name(model: &SchemaModel) -> String {
    format!("subject {:?}", model.subject.text())
}

fn protection_error(prior: &SchemaModel) -> Option<Diagnostic> {
    let detail =
        "Producers that need it would fail. To destroy or replace it, first apply with deletion_protection = false.";
    prior
        .deletion_protection
        .is_true()
        .then(|| Diagnostic::error(format!("The {} is protected", object_name(prior)), detail))
}

fn two_resources_error(model: &SchemaModel) -> Diagnostic {
    let detail = "One resource deletes it, and another one needs it. To rename a resource, use a moved block.";
    Diagnostic::error(format!("Two resources manage the {}", object_name(model)), detail)
}
