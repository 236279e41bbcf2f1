//! Requests with a schema in their body: registration, lookup, and tests of compatibility.

use std::sync::Arc;

use lockgate_common::holdings::SharedLimit;
use lockgate_schema_formats::framing::SchemaId;
use lockgate_schema_formats::{CompatibilityLevel, Schema, SchemaError};
use serde_json::json;

use super::new_schema::{NewSchema, Search};
use super::subjects::parse_version;
use super::{Action, Answer, Handler, Response};
use crate::limits::{MAX_IMPORTED_ID, MAX_VERSIONS};
use crate::model::record::{Mode, SubjectConfig, SubjectVersion};
use crate::model::state::{Entry, Referenced};
use crate::model::stored_schema::StoredSchema;
use crate::model::{ApiError, RegistryRecord, code, subject};

/// A schema that has passed the checks of a registration. A retry skips the checks if their inputs are unchanged. Otherwise a
/// registration with slow checks could be overtaken forever by changes to other subjects.
#[derive(Debug)]
pub struct CheckedSchema {
    new: NewSchema,
    inputs: CheckInputs,
}

/// All that the checks of a registration depend on.
#[derive(Debug, PartialEq)]
struct CheckInputs {
    subject: String,
    sent: Arc<StoredSchema>,
    referenced: Vec<Referenced>,
    versions: Vec<SubjectVersion>,
    config: SubjectConfig,
    mode: Mode,
}

impl Handler<'_> {
    pub(super) fn look_up(&self, subject: &str) -> Answer {
        let found = self.find_sent_schema(subject);
        self.formatted(self.readable(subject, found)?).map(Into::into)
    }

    fn find_sent_schema(&self, subject: &str) -> Result<Entry<'_>, ApiError> {
        let deleted = self.request.flag("deleted");
        self.find_version(subject, None, deleted)?;

        match self.search(subject, &self.new_schema(subject)?.at_any_place(), deleted)? {
            Search::Found(entry) => Ok(entry),
            Search::Missing(new, parsed) => {
                self.find_without_options(subject, (&new, &parsed), deleted).ok_or_else(ApiError::no_schema)
            }
        }
    }

    pub(super) fn register(&self, subject: &str) -> Answer {
        self.require(Action::Register, subject)?;
        subject::check(subject)?;
        let sent = self.new_schema(subject)?;

        // An earlier attempt may have checked the schema. Otherwise it is looked up, and parsed if it is new.
        let search_deleted = false;
        let (new, unchecked) = match self.checked {
            Some(checked) if self.check_inputs(subject, &sent).is_ok_and(|inputs| inputs == checked.inputs) => {
                (checked.new.clone(), None)
            }
            _ => match self.search(subject, &sent, search_deleted)? {
                Search::Found(known) => return self.formatted(known).map(Into::into),
                Search::Missing(new, parsed) => (new, Some(parsed)),
            },
        };

        self.require_writable(subject)?;
        self.check_version_limit()?;

        // The numbers of soft-deleted versions are not reused.
        let with_deleted = true;
        let latest = self.state.versions(subject, with_deleted).next_back().map_or(0, |entry| entry.version);
        let next = latest.checked_add(1);
        let Some(version) = new.version.or(next) else {
            return Err(ApiError::not_permitted("The subject has run out of version numbers."));
        };

        let value = match (self.state.effective_mode(subject), new.id) {
            (Mode::Import, Some(id)) => self.imported(subject, version, id, &new)?,
            (Mode::Import, None) => {
                return Err(ApiError::not_permitted(format!("Subject {subject} is in import mode, which needs an id")));
            }
            (_, Some(_)) => return Err(ApiError::not_permitted(format!("Subject {subject} is not in import mode"))),
            _ if Some(version) != next => {
                return Err(ApiError::invalid_schema(format!("version {version} does not follow version {latest}")));
            }
            _ => {
                if let Some(parsed) = unchecked {
                    self.check(subject, &new, &parsed)?;
                }
                self.with_id(subject, &new)?
            }
        };

        let body = self.formatted(Entry { subject, version, value: &value })?;
        let record = RegistryRecord::Version { subject: subject.to_owned(), version, value: Some(value) };
        let checked = CheckedSchema { new, inputs: self.check_inputs(subject, &sent)? };
        Ok(Response { checked: Some(Arc::new(checked)), ..Response::changing(body, vec![record]) })
    }

    fn check_version_limit(&self) -> Result<(), ApiError> {
        let limit = SharedLimit::fixed(MAX_VERSIONS);
        let (_, versions) = self.state.counts();
        let is_admitted = limit.admits(versions as u64, 1, || {
            // The limit asks how many versions this client has. Versions have no owner, so those of all subjects that the client
            // may write are counted, but no further than the limit needs to know.
            let writable = self.state.subjects().filter(|subject| self.permissions.allows(Action::Register, subject));
            let with_deleted = true;
            let held =
                writable.flat_map(|subject| self.state.versions(subject, with_deleted)).take(limit.little() as usize);
            Some(held.count() as u64)
        });

        if !is_admitted {
            return Err(ApiError::not_permitted(format!(
                "The registry has {MAX_VERSIONS} versions; delete some permanently."
            )));
        }
        Ok(())
    }

    fn check_inputs(&self, subject: &str, sent: &NewSchema) -> Result<CheckInputs, ApiError> {
        Ok(CheckInputs {
            subject: subject.to_owned(),
            sent: sent.stored.clone(),
            referenced: self.state.referenced(subject, &sent.stored.references)?,
            versions: self.state.live_versions(subject).map(|entry| entry.value.clone()).collect(),
            config: self.state.effective_config(subject),
            mode: self.state.effective_mode(subject),
        })
    }

    fn check(&self, subject: &str, new: &NewSchema, parsed: &Schema) -> Result<(), ApiError> {
        self.validate(subject, new, parsed)?;

        let level_override = None;
        let problems =
            self.incompatibilities(subject, (&new.stored, parsed), level_override, self.state.live_versions(subject))?;
        if !problems.is_empty() {
            let message =
                format!("Schema being registered is incompatible with an earlier schema for subject \"{subject}\"");
            return Err(ApiError::new(409, format!("{message}, details: [{}]", problems.join("; "))));
        }
        Ok(())
    }

    /// Applies the stricter rules for new schemas. An earlier release or another registry may have accepted schemas that break
    /// them, so the rules are waived if the context has this schema already, or if the subject's latest version breaks them too.
    fn validate(&self, subject: &str, new: &NewSchema, parsed: &Schema) -> Result<(), ApiError> {
        if self.same_schema(subject, new).is_some() {
            return Ok(());
        }
        match self.work.run(|budget| parsed.validate(budget)) {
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
    fn same_schema(&self, subject: &str, new: &NewSchema) -> Option<Entry<'_>> {
        self.state.with_schema_id(SchemaId::Guid(new.stored.guid)).find(|other| {
            other.value.schema == new.stored && subject::context_of(other.subject) == subject::context_of(subject)
        })
    }

    /// A schema has the same id in all subjects of a context.
    fn with_id(&self, subject: &str, new: &NewSchema) -> Result<SubjectVersion, ApiError> {
        let id = self.same_schema(subject, new).map(|same| same.value.id).or(self.max_id.checked_add(1));
        let id = id.ok_or_else(|| ApiError::not_permitted("The registry has run out of schema ids."))?;
        Ok(SubjectVersion { id, deleted: false, schema: new.stored.clone() })
    }

    fn imported(&self, subject: &str, version: i32, id: i32, new: &NewSchema) -> Result<SubjectVersion, ApiError> {
        if self.state.entry(subject, version).is_some_and(|known| known.value.id != id) {
            return Err(ApiError::not_permitted(format!("Version {version} of subject {subject} has another schema")));
        }
        if id > self.max_id.max(MAX_IMPORTED_ID) {
            return Err(ApiError::not_permitted(format!(
                "Cannot import id {id}: new ids follow the highest one, so too few would be left. The limit is {MAX_IMPORTED_ID}."
            )));
        }

        let context = subject::context_of(subject);
        let schema = match self.state.with_id(id).find(|other| subject::context_of(other.subject) == context) {
            None => &new.stored,
            Some(other) if self.is_equivalent(other, new) => &other.value.schema,
            Some(_) => {
                return Err(ApiError::not_permitted(format!("Overwrite new schema with id {id} is not permitted.")));
            }
        };
        Ok(SubjectVersion { id, deleted: false, schema: schema.clone() })
    }

    /// Compares a new schema with those of `versions` that the level selects, and returns its problems with the newest one that
    /// has any. Without `level`, the subject's level applies.
    fn incompatibilities<'a>(
        &self,
        subject: &str,
        (new, parsed): (&StoredSchema, &Schema),
        level: Option<CompatibilityLevel>,
        versions: impl DoubleEndedIterator<Item = Entry<'a>>,
    ) -> Result<Vec<String>, ApiError> {
        let config = self.state.effective_config(subject);
        let level = level.or(config.compatibility_level).unwrap_or_default();
        let in_group = versions.rev().filter(|entry| match &config.compatibility_group {
            Some(key) => entry.value.schema.property(key) == new.property(key),
            None => true,
        });

        for entry in in_group.take(level.compared_versions()) {
            let old = self.state.parse(entry, self.work).map_err(|error| {
                let advice = "To register without comparing, delete that version or set the compatibility level NONE.";
                ApiError { message: format!("{}. {advice}", error.message), ..error }
            })?;
            let mut problems = self.work.run(|budget| level.check(parsed, &old, entry.version, budget))?;
            if !problems.is_empty() {
                problems.push(format!("compatibility level: {}", level.name()));
                return Ok(problems);
            }
        }
        Ok(Vec::new())
    }

    /// Tests a schema against one version. Without `version`, it tests it as a registration would.
    pub(super) fn test_compatibility(&self, subject: &str, version: Option<&str>) -> Answer {
        self.require(Action::Read, subject)?;
        let versions: Vec<_> = match version {
            None => self.state.live_versions(subject).collect(),
            Some(text) => match parse_version(text)? {
                // The request names the latest version.
                None => self.state.live_versions(subject).rev().take(1).collect(),
                Some(version) => {
                    let with_deleted = false;
                    vec![
                        self.find_version(subject, Some(version), with_deleted)
                            .map_err(|_| ApiError::no_version(version))?,
                    ]
                }
            },
        };

        let (new, parsed) = self.parse_new(subject, &self.new_schema(subject)?)?;
        self.validate(subject, &new, &parsed)?;

        // This parameter is Lockgate's own, for plans that change a schema and its level together.
        let level = match self.request.parameter("compatibility") {
            Some(name) => Some(name.parse().map_err(|reason: String| ApiError::new(code::INVALID_LEVEL, reason))?),
            None => None,
        };
        let problems = self.incompatibilities(subject, (&new.stored, &parsed), level, versions.into_iter())?;

        let mut body = json!({"is_compatible": problems.is_empty()});
        if self.request.flag("verbose") {
            body["messages"] = problems.into();
        }
        Ok(body.into())
    }
}
