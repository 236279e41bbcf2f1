//! Requests with a schema in their body: registration, lookup, and tests of compatibility.

use std::collections::BTreeSet;
use std::sync::Arc;

use lockgate_schema::framing::SchemaId;
use lockgate_schema::{Budget, CompatibilityLevel, MAX_REFERENCES, Schema, SchemaReference, guid_of};
use serde::Deserialize;
use serde_json::{Value, json};

use super::subjects::parse_version;
use super::{Action, Answer, Handler, Response};
use crate::record::{Mode, SubjectVersion};
use crate::state::Entry;
use crate::stored_schema::{StoredSchema, annotations};
use crate::{ApiError, RegistryRecord, subject};

/// Versions in the whole registry. Each broker has all of them in memory.
const MAX_VERSIONS: usize = 1_000_000;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchemaBody {
    schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<SchemaReference>>,
    metadata: Option<Value>,
    rule_set: Option<Value>,
    id: Option<i32>,
    version: Option<i32>,
}

/// The schema of a request.
struct NewSchema {
    parsed: Schema,
    stored: Arc<StoredSchema>,
    /// Without metadata and rules of its own, a schema gets those of the latest version, and matches versions with any.
    has_annotations: bool,
    id: Option<i32>,
    version: Option<i32>,
}

impl Handler<'_> {
    fn new_schema(&self, subject: &str) -> Result<NewSchema, ApiError> {
        let body: SchemaBody = self.request.json()?;
        let kind = body.schema_type.filter(|kind| !kind.is_empty()).map(|kind| kind.parse()).transpose();
        let kind = kind.map_err(ApiError::invalid_schema)?.unwrap_or_default();
        let mut references = self.checked_references(subject, body.references.unwrap_or_default())?;
        let parsed = Schema::parse(
            kind,
            &body.schema.unwrap_or_default(),
            &self.state.referenced_texts(subject, &references)?,
            &Budget::for_request(),
        );
        let parsed = parsed.map_err(ApiError::invalid_schema)?;
        let normalizes = self.request.flag("normalize") || self.state.effective_config(subject).normalize == Some(true);
        if normalizes {
            references.sort();
        }
        let (given, id) = (annotations(body.metadata, body.rule_set), body.id.filter(|id| *id > 0));
        let has_annotations = !given.is_empty();
        let latest = self.state.versions(subject, false).next_back().filter(|_| id.is_none());
        let all = latest.into_iter().flat_map(|latest| latest.value.schema.annotations.clone()).chain(given).collect();
        let stored = Arc::new(StoredSchema::new(
            kind,
            if normalizes { parsed.normalized() } else { parsed.text() },
            references,
            all,
        ));
        Ok(NewSchema { parsed, stored, has_annotations, id, version: body.version.filter(|version| *version > 0) })
    }

    /// Checks that the client may read the references, and replaces version -1 by the latest one.
    fn checked_references(
        &self,
        subject: &str,
        references: Vec<SchemaReference>,
    ) -> Result<Vec<SchemaReference>, ApiError> {
        if references.len() > MAX_REFERENCES {
            return Err(ApiError::too_large(format!("it has more than {MAX_REFERENCES} references")));
        }
        let check = |reference: SchemaReference| {
            let target = subject::qualified(&reference.subject, subject::context_of(subject));
            let version = Some(reference.version).filter(|version| *version != -1);
            let found = self.find_version(&target, version, self.request.flag("deleted"));
            let found = found.map_err(|error| {
                ApiError::invalid_schema(format!("reference '{}': {}", reference.name, error.message))
            });
            Ok(SchemaReference { version: self.readable(&target, found)?.version, ..reference })
        };
        references.into_iter().map(check).collect()
    }

    fn is_equivalent(&self, entry: Entry<'_>, new: &NewSchema) -> bool {
        let (known, wanted) = (&entry.value.schema, &new.stored);
        let hash = |schema: &Schema| guid_of(schema.normalized(), &[], "");
        let has_text = || {
            let known = known
                .normalized_hash
                .get_or_init(|| self.state.parse(entry).map(|schema| hash(&schema)).unwrap_or_default());
            known == wanted.normalized_hash.get_or_init(|| hash(&new.parsed))
        };
        known == wanted
            || known.kind == wanted.kind
                && BTreeSet::from_iter(&known.references) == BTreeSet::from_iter(&wanted.references)
                && (!new.has_annotations || known.annotations == wanted.annotations)
                && has_text()
    }

    /// Another registry may have given several ids to equivalent texts, so the same text comes first.
    fn find_equivalent(&self, subject: &str, new: &NewSchema, with_deleted: bool) -> Option<Entry<'_>> {
        let fits = |entry: &Entry<'_>| {
            new.id.is_none_or(|id| id == entry.value.id) && new.version.is_none_or(|version| version == entry.version)
        };
        let candidates = || self.state.versions(subject, with_deleted).filter(fits);
        candidates()
            .rfind(|entry| entry.value.schema == new.stored)
            .or_else(|| candidates().rfind(|entry| self.is_equivalent(*entry, new)))
    }

    pub(super) fn look_up(&self, subject: &str) -> Answer {
        let deleted = self.request.flag("deleted");
        let found = self.find_version(subject, None, deleted).and_then(|_| {
            let new = NewSchema { id: None, version: None, ..self.new_schema(subject)? };
            self.find_equivalent(subject, &new, deleted).ok_or_else(ApiError::no_schema)
        });
        self.formatted(self.readable(subject, found)?).map(Into::into)
    }

    pub(super) fn register(&self, subject: &str) -> Answer {
        self.require(Action::Register, subject)?;
        subject::check(subject)?;
        let new = self.new_schema(subject)?;
        if let Some(known) = self.find_equivalent(subject, &new, false) {
            return self.formatted(known).map(Into::into);
        }
        self.require_writable(subject)?;
        if self.state.counts().1 >= MAX_VERSIONS {
            return Err(ApiError::not_permitted(format!(
                "The registry has {MAX_VERSIONS} versions; delete some permanently."
            )));
        }
        let latest = self.state.versions(subject, true).next_back().map_or(0, |entry| entry.version);
        let next =
            latest.checked_add(1).ok_or_else(|| ApiError::not_permitted("The subject has run out of version numbers."));
        let version = new.version.map_or(next.clone(), Ok)?;
        let value = match (self.state.effective_mode(subject), new.id) {
            (Mode::Import, Some(id)) => self.imported(subject, version, id, &new)?,
            (Mode::Import, None) => {
                return Err(ApiError::not_permitted(format!("Subject {subject} is in import mode, which needs an id")));
            }
            (_, Some(_)) => return Err(ApiError::not_permitted(format!("Subject {subject} is not in import mode"))),
            _ if Ok(version) != next => {
                return Err(ApiError::invalid_schema(format!("version {version} does not follow version {latest}")));
            }
            _ => self.checked_version(subject, &new)?,
        };
        let body = self.formatted(Entry { subject, version, value: &value })?;
        Ok(Response::changing(
            body,
            vec![RegistryRecord::Version { subject: subject.to_owned(), version, value: Some(value) }],
        ))
    }

    /// A schema has the same id in all subjects of a context.
    fn checked_version(&self, subject: &str, new: &NewSchema) -> Result<SubjectVersion, ApiError> {
        new.parsed.validate(&Budget::for_request()).map_err(ApiError::invalid_schema)?;
        let problems = self.incompatibilities(subject, new, None, self.state.versions(subject, false))?;
        if !problems.is_empty() {
            let message =
                format!("Schema being registered is incompatible with an earlier schema for subject \"{subject}\"");
            return Err(ApiError::new(409, format!("{message}, details: [{}]", problems.join("; "))));
        }
        let mut same_text = self.state.with_schema_id(SchemaId::Guid(new.stored.guid));
        let same = same_text.find(|other| {
            other.value.schema == new.stored && subject::context_of(other.subject) == subject::context_of(subject)
        });
        let id = same.map(|same| same.value.id).or(self.state.max_id().checked_add(1));
        let id = id.ok_or_else(|| ApiError::not_permitted("The registry has run out of schema ids."))?;
        Ok(SubjectVersion { id, deleted: false, schema: new.stored.clone() })
    }

    fn imported(&self, subject: &str, version: i32, id: i32, new: &NewSchema) -> Result<SubjectVersion, ApiError> {
        if self.state.entry(subject, version).is_some_and(|known| known.value.id != id) {
            return Err(ApiError::not_permitted(format!("Version {version} of subject {subject} has another schema")));
        }
        let schema = match self
            .state
            .with_id(id)
            .find(|other| subject::context_of(other.subject) == subject::context_of(subject))
        {
            None => &new.stored,
            Some(other) if self.is_equivalent(other, new) => &other.value.schema,
            Some(_) => {
                return Err(ApiError::not_permitted(format!("Overwrite new schema with id {id} is not permitted.")));
            }
        };
        Ok(SubjectVersion { id, deleted: false, schema: schema.clone() })
    }

    /// The problems with the newest version that has some, among those that `level` or else the subject's selects from `versions`.
    fn incompatibilities<'a>(
        &self,
        subject: &str,
        new: &NewSchema,
        level: Option<CompatibilityLevel>,
        versions: impl DoubleEndedIterator<Item = Entry<'a>>,
    ) -> Result<Vec<String>, ApiError> {
        let config = self.state.effective_config(subject);
        let level = level.or(config.compatibility_level).unwrap_or_default();
        let is_in_group = |entry: &Entry<'_>| {
            config.compatibility_group.iter().all(|key| entry.value.schema.property(key) == new.stored.property(key))
        };
        for entry in versions.rev().filter(is_in_group).take(level.compared_versions()) {
            let mut problems = level
                .check(&new.parsed, &self.state.parse(entry)?, entry.version, &Budget::for_request())
                .map_err(ApiError::invalid_schema)?;
            if !problems.is_empty() {
                problems.push(format!("compatibility level: {}", level.name()));
                return Ok(problems);
            }
        }
        Ok(Vec::new())
    }

    /// With one version, or else as a registration would.
    pub(super) fn test_compatibility(&self, subject: &str, version: Option<&str>) -> Answer {
        self.require(Action::Read, subject)?;
        let versions: Vec<_> = match version.map(parse_version).transpose()? {
            None => self.state.versions(subject, false).collect(),
            Some(None) => self.state.versions(subject, false).next_back().into_iter().collect(),
            Some(Some(version)) => {
                vec![self.find_version(subject, Some(version), false).map_err(|_| ApiError::no_version(version))?]
            }
        };
        let new = self.new_schema(subject)?;
        new.parsed.validate(&Budget::for_request()).map_err(ApiError::invalid_schema)?;
        // Lockgate's own parameter, for plans that change a schema and its level together.
        let level = self
            .request
            .parameter("compatibility")
            .map(str::parse)
            .transpose()
            .map_err(|reason: String| ApiError::new(42203, reason))?;
        let problems = self.incompatibilities(subject, &new, level, versions.into_iter())?;
        let mut body = json!({"is_compatible": problems.is_empty()});
        if self.request.flag("verbose") {
            body["messages"] = problems.into();
        }
        Ok(body.into())
    }
}
