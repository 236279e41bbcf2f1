//! Requests with a schema in their body: registration, lookup, and tests of compatibility.
//!
//! A registration returns the existing version if the subject has the schema. Otherwise it numbers a new version. In
//! import mode, the request names the id, and the checks are skipped. In the normal mode, the schema has to pass the
//! *checks*, which are validity and compatibility, and the registry chooses the id.
//!
//! A request's schema appears in three forms: `sent_schema` has the text as it was sent, `new_schema` has the text that
//! would be stored, and `parsed_schema` is the parser's result.

use std::sync::Arc;

use lockgate_common::holdings::SharedLimit;
use lockgate_schema_formats::framing::SchemaId;
use lockgate_schema_formats::{Schema, SchemaError};
use serde_json::json;

use super::new_schema::{NewSchema, Search};
use super::subjects::parse_version;
use super::{Action, Answer, Handler, Response};
use crate::limits::{MAX_IMPORTED_ID, MAX_VERSIONS};
use crate::model::record::{Mode, SubjectConfig, SubjectVersion};
use crate::model::state::{Entry, Referenced, SoftDeleted};
use crate::model::stored_schema::StoredSchema;
use crate::model::{ApiError, RegistryRecord, code, subject};

/// A schema that has passed the checks of a registration. A retry skips the checks if their inputs are unchanged. Otherwise a
/// registration with slow checks could be overtaken forever by changes to other subjects.
#[derive(Debug)]
pub struct CheckedSchema {
    schema_to_store: NewSchema,
    inputs: CheckInputs,
}

/// The inputs of the checks of a registration.
#[derive(Debug, PartialEq)]
struct CheckInputs {
    subject: String,
    sent: Arc<StoredSchema>,
    referenced: Vec<Referenced>,
    versions: Vec<SubjectVersion>,
    config: SubjectConfig,
    mode: Mode,
}

enum Checks {
    Pending(Schema),
    /// An earlier attempt has checked it with the same inputs.
    AlreadyPassed,
}

/// The number of a new version: the one that the request names, or else the one after `latest`.
fn version_number(new_schema: &NewSchema, latest: i32) -> Result<i32, ApiError> {
    match new_schema.version {
        Some(version) => Ok(version),
        None => {
            latest.checked_add(1).ok_or_else(|| ApiError::not_permitted("The subject has run out of version numbers."))
        }
    }
}

/// Refuses what only import mode allows: an id in the request, or a version number other than the next one.
fn check_normal_numbering(subject: &str, new_schema: &NewSchema, version: i32, latest: i32) -> Result<(), ApiError> {
    if new_schema.id.is_some() {
        return Err(ApiError::not_permitted(format!("Subject {subject} is not in import mode")));
    }
    if latest.checked_add(1) != Some(version) {
        return Err(ApiError::invalid_schema(format!("version {version} does not follow version {latest}")));
    }
    Ok(())
}

impl Handler<'_> {
    pub(super) fn look_up(&self, subject: &str) -> Answer {
        let search_result = self.find_sent_schema(subject);
        let entry = self.readable(subject, search_result)?;
        let version_json = self.formatted(entry)?;
        Ok(version_json.into())
    }

    fn find_sent_schema(&self, subject: &str) -> Result<Entry<'_>, ApiError> {
        let soft_deleted = self.request.soft_deleted();
        self.require_subject(subject, soft_deleted)?;

        let sent_schema = self.new_schema(subject)?.without_id_and_version();
        match self.search(subject, &sent_schema, soft_deleted)? {
            Search::Found(entry) => Ok(entry),
            // Some Protobuf schemas are stored without their options, so that form is tried too.
            Search::Missing { new_schema, parsed_schema } => self
                .find_without_options(subject, &new_schema, &parsed_schema, soft_deleted)
                .ok_or_else(ApiError::no_schema),
        }
    }

    pub(super) fn register(&self, subject: &str) -> Answer {
        self.require(Action::Register, subject)?;
        subject::check(subject)?;
        let sent_schema = self.new_schema(subject)?;

        if let Some(checked) = self.reusable_check(subject, &sent_schema) {
            return self.add_version(subject, &sent_schema, checked.schema_to_store.clone(), Checks::AlreadyPassed);
        }

        match self.search(subject, &sent_schema, SoftDeleted::Skip)? {
            Search::Found(entry) => self.formatted(entry).map(Into::into),
            Search::Missing { new_schema, parsed_schema } => {
                self.add_version(subject, &sent_schema, new_schema, Checks::Pending(parsed_schema))
            }
        }
    }

    /// The schema that an earlier attempt of this request has checked, if the inputs of the checks are still the same.
    fn reusable_check(&self, subject: &str, sent_schema: &NewSchema) -> Option<&CheckedSchema> {
        let checked = self.checked?;
        let current_inputs = self.collect_check_inputs(subject, sent_schema).ok()?;
        if current_inputs == checked.inputs { Some(checked) } else { None }
    }

    /// Registers a schema that the subject lacks. `new_schema` is `sent_schema` with the text that will be stored.
    fn add_version(&self, subject: &str, sent_schema: &NewSchema, new_schema: NewSchema, checks: Checks) -> Answer {
        self.require_writable(subject)?;
        self.check_version_limit()?;

        // The numbers of soft-deleted versions are not reused.
        let latest = self.state.all_versions(subject).next_back().map_or(0, |entry| entry.version);
        let version = version_number(&new_schema, latest)?;

        let value = if self.state.effective_mode(subject) == Mode::Import {
            self.imported_version(subject, version, &new_schema)?
        } else {
            check_normal_numbering(subject, &new_schema, version, latest)?;
            if let Checks::Pending(parsed_schema) = checks {
                self.check(subject, &new_schema, &parsed_schema)?;
            }
            self.version_with_assigned_id(subject, &new_schema)?
        };

        let body = self.formatted(Entry { subject, version, value: &value })?;
        let record = RegistryRecord::Version { subject: subject.to_owned(), version, value: Some(value) };
        let checked =
            CheckedSchema { schema_to_store: new_schema, inputs: self.collect_check_inputs(subject, sent_schema)? };
        Ok(Response { checked: Some(Arc::new(checked)), ..Response::changing(body, vec![record]) })
    }

    /// Counts the client's versions, up to `max_count`. Versions have no owner, so those of all subjects that the client may write
    /// count as its own.
    fn count_client_versions(&self, max_count: u64) -> u64 {
        let writable_subjects =
            self.state.subjects().filter(|subject| self.permissions.allows(Action::Register, subject));
        let versions = writable_subjects.flat_map(|subject| self.state.all_versions(subject));
        versions.take(max_count as usize).count() as u64
    }

    /// Fails if the registry is full. A client with few versions may still use a reserve on top of the limit.
    fn check_version_limit(&self) -> Result<(), ApiError> {
        let limit = SharedLimit::fixed(MAX_VERSIONS);
        let (_, version_count) = self.state.counts();
        let max_versions_for_reserve = limit.little();
        let client_versions = || Some(self.count_client_versions(max_versions_for_reserve));
        let added_versions = 1;
        let is_admitted = limit.admits(version_count as u64, added_versions, client_versions);

        if !is_admitted {
            return Err(ApiError::not_permitted(format!(
                "The registry has {MAX_VERSIONS} versions; delete some permanently."
            )));
        }
        Ok(())
    }

    fn collect_check_inputs(&self, subject: &str, sent_schema: &NewSchema) -> Result<CheckInputs, ApiError> {
        Ok(CheckInputs {
            subject: subject.to_owned(),
            sent: sent_schema.stored.clone(),
            referenced: self.state.referenced(subject, &sent_schema.stored.references)?,
            versions: self.state.live_versions(subject).map(|entry| entry.value.clone()).collect(),
            config: self.state.effective_config(subject),
            mode: self.state.effective_mode(subject),
        })
    }

    fn check(&self, subject: &str, new_schema: &NewSchema, parsed_schema: &Schema) -> Result<(), ApiError> {
        self.validate(subject, new_schema, parsed_schema)?;

        let config = self.state.effective_config(subject);
        let problems =
            self.incompatibilities(&new_schema.stored, parsed_schema, &config, self.state.live_versions(subject))?;
        if !problems.is_empty() {
            let message =
                format!("Schema being registered is incompatible with an earlier schema for subject \"{subject}\"");
            return Err(ApiError::new(409, format!("{message}, details: [{}]", problems.join("; "))));
        }
        Ok(())
    }

    /// Applies the stricter rules for new schemas. Stored schemas, such as those of another registry, may break
    /// them, so the rules are waived if the context has this schema already, or if the subject's latest version breaks them too.
    fn validate(&self, subject: &str, new_schema: &NewSchema, parsed_schema: &Schema) -> Result<(), ApiError> {
        if self.same_schema(subject, new_schema).is_some() {
            return Ok(());
        }
        match self.work.run(|budget| parsed_schema.validate(budget)) {
            Err(SchemaError::Invalid(_)) if self.is_latest_invalid(subject) => Ok(()),
            result => Ok(result?),
        }
    }

    fn is_latest_invalid(&self, subject: &str) -> bool {
        let Some(entry) = self.state.live_versions(subject).next_back() else { return false };
        let Ok(latest) = self.state.parse(entry, self.work) else { return false };
        matches!(self.work.run(|budget| latest.validate(budget)), Err(SchemaError::Invalid(_)))
    }

    /// A version with this schema in the subject's context.
    fn same_schema(&self, subject: &str, new_schema: &NewSchema) -> Option<Entry<'_>> {
        let mut candidates = self.state.with_schema_id(SchemaId::Guid(new_schema.stored.guid));
        let context = subject::context_of(subject);
        candidates
            .find(|other| other.value.schema == new_schema.stored && subject::context_of(other.subject) == context)
    }

    /// Gives a new version its id: the one that the same schema has in any subject of the context, or else the next free one.
    fn version_with_assigned_id(&self, subject: &str, new_schema: &NewSchema) -> Result<SubjectVersion, ApiError> {
        let id = match self.same_schema(subject, new_schema) {
            Some(entry) => entry.value.id,
            None => self
                .max_id
                .checked_add(1)
                .ok_or_else(|| ApiError::not_permitted("The registry has run out of schema ids."))?,
        };
        Ok(SubjectVersion { id, deleted: false, schema: new_schema.stored.clone() })
    }

    /// Builds a version with the id that the request names. Fails if the version or the id belongs to another schema.
    fn imported_version(
        &self,
        subject: &str,
        version: i32,
        new_schema: &NewSchema,
    ) -> Result<SubjectVersion, ApiError> {
        let Some(id) = new_schema.id else {
            return Err(ApiError::not_permitted(format!("Subject {subject} is in import mode, which needs an id")));
        };
        if self.state.entry(subject, version).is_some_and(|entry| entry.value.id != id) {
            return Err(ApiError::not_permitted(format!("Version {version} of subject {subject} has another schema")));
        }
        if id > self.max_id.max(MAX_IMPORTED_ID) {
            return Err(ApiError::not_permitted(format!(
                "Cannot import id {id}: new ids follow the highest one, so too few would be left. The limit is {MAX_IMPORTED_ID}."
            )));
        }

        let context = subject::context_of(subject);
        let version_with_same_id = self.state.with_id(id).find(|other| subject::context_of(other.subject) == context);
        let Some(other) = version_with_same_id else {
            return Ok(SubjectVersion { id, deleted: false, schema: new_schema.stored.clone() });
        };
        if !self.is_equivalent(other, new_schema) {
            return Err(ApiError::not_permitted(format!("Overwrite new schema with id {id} is not permitted.")));
        }

        // The id keeps the text that it already has in this context.
        let schema = &other.value.schema;
        Ok(SubjectVersion { id, deleted: false, schema: schema.clone() })
    }

    /// Compares a new schema with `versions`, from the newest one back as far as the compatibility level requires. Returns the
    /// problems with the first incompatible version, or an empty list if the schema is compatible.
    fn incompatibilities<'a>(
        &self,
        new_schema: &StoredSchema,
        parsed_schema: &Schema,
        config: &SubjectConfig,
        versions: impl DoubleEndedIterator<Item = Entry<'a>>,
    ) -> Result<Vec<String>, ApiError> {
        let level = config.compatibility_level.unwrap_or_default();
        // With a compatibility group, only versions with the same value of that metadata property are compared.
        let versions_in_group = versions.rev().filter(|entry| match &config.compatibility_group {
            Some(key) => entry.value.schema.property(key) == new_schema.property(key),
            None => true,
        });

        for entry in versions_in_group.take(level.compared_versions()) {
            let old_schema = self.state.parse(entry, self.work).map_err(|error| {
                let advice = "To register without comparing, delete that version or set the compatibility level NONE.";
                ApiError { message: format!("{}. {advice}", error.message), ..error }
            })?;
            let mut problems =
                self.work.run(|budget| level.check(parsed_schema, &old_schema, entry.version, budget))?;
            if !problems.is_empty() {
                problems.push(format!("compatibility level: {}", level.name()));
                return Ok(problems);
            }
        }
        Ok(Vec::new())
    }

    /// The version that `text` in a request's path names, as a list of at most one.
    fn versions_in_path(&self, subject: &str, text: &str) -> Result<Vec<Entry<'_>>, ApiError> {
        let Some(version) = parse_version(text)? else {
            // The path names the latest version. An empty subject has none, which is not an error.
            return Ok(self.state.live_versions(subject).rev().take(1).collect());
        };

        let entry =
            self.find_version(subject, Some(version), SoftDeleted::Skip).map_err(|_| ApiError::no_version(version))?;
        Ok(vec![entry])
    }

    /// Tests a schema against one version. Without `version`, it tests it as a registration would.
    pub(super) fn test_compatibility(&self, subject: &str, version: Option<&str>) -> Answer {
        self.require(Action::Read, subject)?;
        let versions = match version {
            Some(text) => self.versions_in_path(subject, text)?,
            None => self.state.live_versions(subject).collect(),
        };

        let sent_schema = self.new_schema(subject)?;
        let (new_schema, parsed_schema) = self.parse_new(subject, &sent_schema)?;
        self.validate(subject, &new_schema, &parsed_schema)?;

        let mut config = self.state.effective_config(subject);
        // This parameter is Lockgate's own, for Terraform plans that change a schema and its level together.
        if let Some(name) = self.request.parameter("compatibility") {
            let level = name.parse().map_err(|reason: String| ApiError::new(code::INVALID_LEVEL, reason))?;
            config.compatibility_level = Some(level);
        }
        let problems = self.incompatibilities(&new_schema.stored, &parsed_schema, &config, versions.into_iter())?;

        let mut body = json!({"is_compatible": problems.is_empty()});
        if self.request.flag("verbose") {
            body["messages"] = problems.into();
        }
        Ok(body.into())
    }
}
