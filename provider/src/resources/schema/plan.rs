//! Checks a planned `lockgate_schema` against its subject.
//!
//! If the subject has the schema already, the plan gets that version. Otherwise the registry checks the schema's
//! compatibility under the level that the subject will have after the apply.
//!
//! With `terraform destroy` or `-replace`, Terraform first plans an update that it never applies. An error in that plan would
//! block the run. So the report about an existing resource depends on the [`RunKind`]:
//!
//! | The schema                  | Ordinary run | `-replace`, if unprotected | `destroy` |
//! |-----------------------------|--------------|----------------------------|-----------|
//! | does not parse              | error        | error                      | nothing   |
//! | is invalid for the registry | error        | nothing                    | nothing   |
//! | is incompatible             | error        | warning                    | nothing   |
//!
//! With `-replace`, a second plan follows, which creates the subject again. It is checked with [`EarlierVersions::Deleted`].

use lockgate_client::Error;
use lockgate_client::registry::{RegisteredSchema, Registry, RegistryError, SchemaDefinition, older_version_text};
use lockgate_schema_formats::{Budget, CompatibilityLevel, Schema, SchemaError, is_same_json};
use lockgate_tfplugin::{AttributePath, Diagnostic, Diagnostics, ResourcePlan};

use super::cache::{Lookup, Subjects};
use super::model::{SchemaModel, version_number};
use crate::resources::invalid_attribute;
use crate::resources::run_kind::RunKind;

const HOW_TO_REPLACE: &str = "To start the subject again with this schema, apply deletion_protection = false with the previous \
                              schema, and then run terraform apply -replace=ADDRESS.";

/// The subject name with which the client asks for the registry's global level.
const WHOLE_REGISTRY: &str = "";

/// What becomes of the versions that the subject has now.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EarlierVersions {
    Kept,
    /// The resource is replaced, which deletes the subject before the schema is registered.
    Deleted,
}

enum Finding {
    /// The subject already has the schema.
    Stored,
    /// The subject already has the schema, and keeps later versions too.
    Superseded { warning: String },
    /// The schema would be accepted as a new version.
    Compatible,
    /// The schema would be refused as a new version.
    Incompatible { problems: Vec<String> },
    /// The subject's name or level is not known until the apply.
    Unchecked,
}

/// Names the subject, in messages and for [`crate::ownership`].
pub(super) fn object_name(model: &SchemaModel) -> String {
    format!("subject {:?}", model.subject.text())
}

/// Plans the prior version. Terraform accepts the prior text in place of the configured one, and shows no difference.
pub(super) fn keep_version(plan: &mut ResourcePlan<SchemaModel>) {
    if let Some(SchemaModel { schema, schema_id, version, .. }) = plan.prior.clone() {
        plan.state = SchemaModel { schema, schema_id, version, ..plan.state.clone() };
    }
}

/// The error for a schema that does not parse, which can be found without a registry.
pub(super) fn syntax_error(plan: &ResourcePlan<SchemaModel>, definition: &SchemaDefinition) -> Option<Diagnostic> {
    // A schema with references cannot be parsed here, because only the registry has the referenced schemas.
    if !definition.references.is_empty() {
        return None;
    }

    // A schema that exceeds the parser's budget is no error here. The real budget depends on the subject's latest version,
    // which only the registry knows.
    let parse_result = Schema::parse(definition.schema_type, &definition.schema, &[], &Budget::for_request());
    let Err(error @ SchemaError::Invalid(_)) = parse_result else { return None };

    let detail = format!("As {}: {error}.", definition.schema_type.name());
    unless_destroyed(plan, invalid_attribute("schema", detail))
}

/// Returns the error unless this run destroys the resource. `terraform destroy` first plans an update that it never
/// applies, and an error in that plan would block the destruction.
fn unless_destroyed(plan: &ResourcePlan<SchemaModel>, error: Diagnostic) -> Option<Diagnostic> {
    let is_destroyed = !plan.is_create() && RunKind::of_terraform() == RunKind::Destroy;
    if is_destroyed { None } else { Some(error) }
}

/// Warns if the subject has a later version than the state. Errors of the registry are ignored: the refresh has reported them.
pub(super) async fn check_unchanged(subjects: &Subjects, state: &SchemaModel) -> Option<Diagnostic> {
    let subject = state.subject.text();
    let version = version_number(&state.version)?;
    let detail = match subjects.look_up(subject).await {
        Lookup::Cached(cached) => older_version_text(subject, version, cached.latest?.version)?,
        Lookup::AskRegistry => subjects.registry.older_version_warning(subject, version).await.ok()??,
    };
    Some(older_version_warning(state, detail))
}

/// Checks a changed schema against its subject. If the subject has the schema and keeps it, `plan` gets its version and id.
pub(super) async fn check_change(
    subjects: &Subjects,
    plan: &mut ResourcePlan<SchemaModel>,
    definition: &SchemaDefinition,
    earlier_versions: EarlierVersions,
) -> Diagnostics {
    let finding = match earlier_versions {
        EarlierVersions::Kept => compare(subjects, plan, definition).await,
        EarlierVersions::Deleted => check_replacement(subjects, &plan.state, definition).await,
    };

    // The registry has already accepted a stored schema, so its syntax is not checked again.
    let is_stored = matches!(finding, Ok(Finding::Stored | Finding::Superseded { .. }));
    if !is_stored && let Some(error) = syntax_error(plan, definition) {
        return error.into();
    }

    let mut diagnostics = Diagnostics::new();
    if let Some(diagnostic) = report_finding(plan, definition, finding) {
        diagnostics.push(diagnostic.at(AttributePath::root("schema")));
    }
    if plan.is_create() && earlier_versions == EarlierVersions::Kept {
        diagnostics.extend(level_warning(subjects, &plan.state).await);
    }
    diagnostics
}

fn report_finding(
    plan: &ResourcePlan<SchemaModel>,
    definition: &SchemaDefinition,
    finding: Result<Finding, Error>,
) -> Option<Diagnostic> {
    match finding {
        Ok(Finding::Stored | Finding::Compatible | Finding::Unchecked) => None,
        Ok(Finding::Superseded { warning }) => Some(older_version_warning(&plan.state, warning)),
        Ok(Finding::Incompatible { problems }) => incompatibility(plan, &problems.join("\n")),
        // Without references, no other change of the apply can make the schema valid.
        Err(Error::Registry(RegistryError { error_code: RegistryError::INVALID_SCHEMA, message }))
            if definition.references.is_empty() =>
        {
            invalid_schema_error(plan, message)
        }
        // This is only a warning, because the same apply may add what is missing: a reference, an ACL, or the registry itself.
        Err(error) => {
            let name = object_name(&plan.state);
            Some(Diagnostic::warning(format!("The schema of {name} could not be checked"), error.to_string()))
        }
    }
}

/// The error for a schema that the registry finds invalid. `None` if Terraform will discard this plan.
fn invalid_schema_error(plan: &ResourcePlan<SchemaModel>, message: String) -> Option<Diagnostic> {
    if is_replaced(plan) {
        // Terraform next plans the creation of the replacement. That plan fails if the schema itself is invalid.
        None
    } else {
        unless_destroyed(plan, invalid_attribute("schema", message))
    }
}

/// Looks for the schema in its subject. Plans its version and id if it is there, and otherwise checks its compatibility.
async fn compare(
    subjects: &Subjects,
    plan: &mut ResourcePlan<SchemaModel>,
    definition: &SchemaDefinition,
) -> Result<Finding, Error> {
    let Some(subject) = plan.state.subject.known().cloned() else { return Ok(Finding::Unchecked) };
    if subjects.accepts_as_first_version(&subject, definition).await {
        return Ok(Finding::Compatible);
    }

    let registry = &subjects.registry;
    // The requests share one round trip, although a stored schema needs no check.
    let level = planned_level(registry, plan.prior.as_ref(), &plan.state).await?;
    let (stored_schema, problems) = tokio::join!(
        find_version(registry, &subject, definition),
        registry.incompatibilities(&subject, definition, level)
    );
    if let Some(stored_schema) = stored_schema? {
        plan_stored_version(plan, &stored_schema);
        return match registry.older_version_warning(&subject, stored_schema.version).await? {
            Some(warning) => Ok(Finding::Superseded { warning }),
            None => Ok(Finding::Stored),
        };
    }
    if plan.state.compatibility.is_unknown() {
        return Ok(Finding::Unchecked);
    }
    Ok(new_version_finding(problems?))
}

/// Checks a schema whose subject is deleted first. Its planned version stays unknown, even if the subject has it now.
async fn check_replacement(
    subjects: &Subjects,
    planned: &SchemaModel,
    definition: &SchemaDefinition,
) -> Result<Finding, Error> {
    let Some(subject) = planned.subject.as_str() else { return Ok(Finding::Unchecked) };
    let registry = &subjects.registry;
    if find_version(registry, subject, definition).await?.is_some() {
        return Ok(Finding::Stored);
    }

    // The schema has to be valid, but need not be compatible with the versions that are deleted.
    let accept_any_change = CompatibilityLevel::None;
    let problems = registry.incompatibilities(subject, definition, Some(accept_any_change)).await?;
    Ok(new_version_finding(problems))
}

fn new_version_finding(problems: Vec<String>) -> Finding {
    if problems.is_empty() { Finding::Compatible } else { Finding::Incompatible { problems } }
}

/// If the stored version is the prior one, the prior text is kept too.
fn plan_stored_version(plan: &mut ResourcePlan<SchemaModel>, stored_schema: &RegisteredSchema) {
    if plan.prior.as_ref().is_some_and(|prior| prior.version == stored_schema.version.into()) {
        keep_version(plan);
    }
    plan.state.version = stored_schema.version.into();
    plan.state.schema_id = stored_schema.id.into();
}

/// Compares schemas as JSON, not only as text: Terraform's `jsonencode` writes `1.0` as `1`, which the registry would
/// take for another schema.
pub(super) fn is_same_schema(first: &SchemaDefinition, second: &SchemaDefinition) -> bool {
    first.schema_type == second.schema_type
        && first.references == second.references
        && (first.schema == second.schema || is_same_json(&first.schema, &second.schema))
}

/// Finds the version of the subject that has this schema.
async fn find_version(
    registry: &Registry,
    subject: &str,
    definition: &SchemaDefinition,
) -> Result<Option<RegisteredSchema>, Error> {
    let (found_schema, latest_schema) =
        tokio::join!(registry.look_up(subject, definition), registry.latest_version(subject));
    if let Some(stored_schema) = found_schema? {
        return Ok(Some(stored_schema));
    }

    // The registry's look-up misses a schema whose numbers are spelled differently, so the latest version is compared here.
    Ok(latest_schema?.filter(|schema| is_same_schema(&schema.definition, definition)))
}

/// The level that applies after a change. `None` if the present one stays.
pub(super) async fn planned_level(
    registry: &Registry,
    prior: Option<&SchemaModel>,
    planned: &SchemaModel,
) -> Result<Option<CompatibilityLevel>, Error> {
    if let Some(level) = planned.own_level() {
        return Ok(Some(level));
    }

    // Once the subject's own level is removed, the registry's global level applies.
    let removes_level = prior.and_then(SchemaModel::own_level).is_some();
    if removes_level { registry.compatibility(WHOLE_REGISTRY).await } else { Ok(None) }
}

/// Whether `-replace` may apply to this resource. Terraform then still plans an update first, and discards it.
fn is_replaced(plan: &ResourcePlan<SchemaModel>) -> bool {
    let Some(prior) = &plan.prior else { return false };
    let is_replaceable = !prior.deletion_protection.is_true();
    is_replaceable && RunKind::of_terraform() == RunKind::Replace
}

/// Reports an incompatible schema: normally as an error, with `-replace` as a warning, and not at all before a destruction.
fn incompatibility(plan: &ResourcePlan<SchemaModel>, problems: &str) -> Option<Diagnostic> {
    let summary = format!("The schema is incompatible with {}", object_name(&plan.state));
    if is_replaced(plan) {
        let detail = format!("{problems}\n\nA replacement deletes the earlier versions. An update in place will fail.");
        return Some(Diagnostic::warning(summary, detail));
    }

    let detail = if plan.is_create() { problems.to_owned() } else { format!("{problems}\n\n{HOW_TO_REPLACE}") };
    unless_destroyed(plan, Diagnostic::error(summary, detail))
}

fn older_version_warning(state: &SchemaModel, detail: String) -> Diagnostic {
    Diagnostic::warning(format!("The schema is an older version of {}", object_name(state)), detail)
        .at(AttributePath::root("schema"))
}

/// Warns if an existing subject gets another level, which the plan of a new resource does not show.
async fn level_warning(subjects: &Subjects, planned: &SchemaModel) -> Option<Diagnostic> {
    let subject = planned.subject.known()?;
    let level = planned.own_level()?;
    let Ok(Some(present_level)) = subjects.own_level(subject).await else { return None };
    if present_level == level {
        return None;
    }

    let detail = format!(
        "The subject has the level {}, which the apply changes to {}. To keep it, remove the attribute compatibility.",
        present_level.name(),
        level.name()
    );
    let summary = format!("The compatibility level of {} changes", object_name(planned));
    Some(Diagnostic::warning(summary, detail).at(AttributePath::root("compatibility")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_json_has_numbers_of_exactly_the_same_value() {
        assert!(is_same_json(r#"{"a": [1.0, 1e3, -0.0], "b": 2}"#, r#"{"b":2,"a":[1,1000,0]}"#));
        for (first, second) in
            [("9007199254740993", "9007199254740992.0"), ("1", "\"1\""), ("1e-999999999", "0"), ("x", "y")]
        {
            assert!(!is_same_json(first, second), "{first}");
        }
    }
}
