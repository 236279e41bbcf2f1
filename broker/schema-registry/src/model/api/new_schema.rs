//! The schema in the body of a request, and the search for a version that has it.
//!
//! A search tries these comparisons in order, each from the newest version to the oldest:
//! 1. The text as it was sent, which needs no parsing. This is skipped if the subject normalizes its schemas.
//! 2. The text as it would be stored.
//! 3. The hash of the normalized text, which is the same for all *equivalent* schemas.
//!
//! If the parser refuses the schema, plain JSON or text is compared instead of 2 and 3.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use lockgate_common::text::without_mark;
use lockgate_schema_formats::{Budget, Cost, MAX_REFERENCES, Schema, SchemaReference, SchemaType, guid_of};
use serde::Deserialize;
use serde_json::Value;

use super::Handler;
use crate::limits::MAX_REFERENCED_BYTES;
use crate::model::state::{Entry, Referenced, SoftDeleted};
use crate::model::stored_schema::{Annotations, StoredSchema, annotations};
use crate::model::work::SchemaText;
use crate::model::{ApiError, subject, work};

/// The version with which a reference means the latest one.
const LATEST_VERSION: i32 = -1;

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

#[derive(Clone, Debug)]
pub(super) struct NewSchema {
    /// The schema in the form for storing. It has the text as it was sent, until [`Handler::parse_new`] replaces that.
    pub(super) stored: Arc<StoredSchema>,
    /// Whether the request has annotations. If not, the schema matches versions with any annotations.
    has_annotations: bool,
    /// The id and the version number that the request asks for, if any.
    pub(super) id: Option<i32>,
    pub(super) version: Option<i32>,
}

/// The result of a search for a request's schema in a subject.
pub(super) enum Search<'a> {
    Found(Entry<'a>),
    Missing { new_schema: NewSchema, parsed_schema: Schema },
}

impl NewSchema {
    pub(super) fn without_id_and_version(self) -> Self {
        Self { id: None, version: None, ..self }
    }

    fn has_id_and_version_of(&self, entry: &Entry<'_>) -> bool {
        self.id.is_none_or(|id| id == entry.value.id) && self.version.is_none_or(|version| version == entry.version)
    }

    /// Whether a stored schema has the same type, references and annotations. The texts are not compared.
    fn matches(&self, stored_schema: &StoredSchema) -> bool {
        stored_schema.kind == self.stored.kind
            && BTreeSet::from_iter(&stored_schema.references) == BTreeSet::from_iter(&self.stored.references)
            && (!self.has_annotations || stored_schema.annotations == self.stored.annotations)
    }
}

/// The hash of a normalized text: the GUID that it would have without references and annotations.
fn hash(normalized_text: &str) -> [u8; 16] {
    guid_of(normalized_text, &[], "")
}

/// The cached hash of a schema's normalized text. `None` if it was not computed yet, or if the schema cannot be parsed.
fn cached_hash(schema: &StoredSchema) -> Option<[u8; 16]> {
    schema.normalized_hash.get().copied().flatten()
}

/// A schema in a form that can be compared without its parser: as a JSON value if possible, or else as trimmed text.
fn plain_value(schema: &StoredSchema) -> Value {
    let text = schema.text();
    let text = without_mark(&text).trim();
    if schema.kind != SchemaType::Protobuf
        && let Ok(json) = serde_json::from_str(text)
    {
        return json;
    }
    text.into()
}

impl Handler<'_> {
    /// Reads the schema from the request's body, without parsing its text.
    pub(super) fn new_schema(&self, subject: &str) -> Result<NewSchema, ApiError> {
        let body: SchemaBody = self.request.json()?;
        let kind = match body.schema_type.as_deref() {
            None | Some("") => SchemaType::default(),
            Some(name) => name.parse().map_err(ApiError::invalid_schema)?,
        };
        let references = self.checked_references(subject, body.references.unwrap_or_default())?;
        // Zero and negative numbers count as not set.
        let id = body.id.filter(|id| *id > 0);
        let version = body.version.filter(|version| *version > 0);

        // Unless the request names an id, annotations that it omits are inherited from the subject's latest version.
        let sent_annotations = annotations(body.metadata, body.rule_set);
        let has_annotations = !sent_annotations.is_empty();
        let mut all_annotations = match self.state.live_versions(subject).next_back() {
            Some(latest) if id.is_none() => latest.value.schema.annotations.clone(),
            _ => Annotations::new(),
        };
        all_annotations.extend(sent_annotations);

        let stored = Arc::new(StoredSchema::new(kind, &body.schema.unwrap_or_default(), references, all_annotations));
        Ok(NewSchema { stored, has_annotations, id, version })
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
        references.into_iter().map(|reference| self.checked_reference(subject, reference)).collect()
    }

    fn checked_reference(&self, subject: &str, reference: SchemaReference) -> Result<SchemaReference, ApiError> {
        // A reference that names no context means the context of `subject`.
        let target = subject::qualified(&reference.subject, subject::context_of(subject));
        let version = if reference.version == LATEST_VERSION { None } else { Some(reference.version) };
        let search_result = self
            .find_version(&target, version, self.request.soft_deleted())
            .map_err(|error| ApiError::invalid_schema(format!("reference '{}': {}", reference.name, error.message)));
        let entry = self.readable(&target, search_result)?;
        Ok(SchemaReference { version: entry.version, ..reference })
    }

    fn normalizes(&self, subject: &str) -> bool {
        self.request.flag("normalize") || self.state.effective_config(subject).normalize == Some(true)
    }

    /// The schemas to which `sent_schema` refers, directly or not. Fails if they are too many or too large.
    fn referenced_within_limits(&self, subject: &str, sent_schema: &StoredSchema) -> Result<Vec<Referenced>, ApiError> {
        let referenced_schemas = self.state.referenced(subject, &sent_schema.references)?;
        let referenced_bytes: usize = referenced_schemas.iter().map(|reference| reference.schema.text_len()).sum();
        if referenced_schemas.len() > MAX_REFERENCES || referenced_bytes > MAX_REFERENCED_BYTES {
            return Err(ApiError::too_large(format!(
                "it may refer to {MAX_REFERENCES} schemas with {MAX_REFERENCED_BYTES} bytes"
            )));
        }
        Ok(referenced_schemas)
    }

    /// Parses a request's schema. Returns a copy of `new_schema` with the text that would be stored, and the parsed schema.
    pub(super) fn parse_new(&self, subject: &str, new_schema: &NewSchema) -> Result<(NewSchema, Schema), ApiError> {
        let sent_schema = &new_schema.stored;
        let referenced_schemas = self.referenced_within_limits(subject, sent_schema)?;

        let is_normalized = self.normalizes(subject);
        let text_to_store = if is_normalized { Schema::normalized } else { Schema::text };
        let mut references = sent_schema.references.to_vec();
        if is_normalized {
            references.sort();
        }

        // A subject whose latest version is costly gets a larger budget. The text to store is then parsed too, and has to fit.
        let cost_of_latest = || self.cost_of_latest_version(subject);
        let parse = |text: SchemaText<'_>, budget: &Budget| match text {
            SchemaText::Sent => work::parse(sent_schema.kind, &sent_schema.text(), &referenced_schemas, budget),
            SchemaText::ToStore(text) => work::parse(sent_schema.kind, text, &referenced_schemas, budget),
        };
        let parsed_schema = self.work.parse_next_version(cost_of_latest, parse, text_to_store)?;

        let mut stored_schema = StoredSchema::new(
            sent_schema.kind,
            text_to_store(&parsed_schema),
            references,
            sent_schema.annotations.clone(),
        );
        let normalized_hash = hash(parsed_schema.normalized());
        stored_schema.normalized_hash = OnceLock::from(Some(normalized_hash));
        Ok((NewSchema { stored: Arc::new(stored_schema), ..*new_schema }, parsed_schema))
    }

    fn cost_of_latest_version(&self, subject: &str) -> Cost {
        match self.state.live_versions(subject).next_back() {
            Some(latest) => self.state.cost(latest, self.work),
            None => Cost::default(),
        }
    }

    /// Whether a stored version is equivalent to `new_schema`, which must come from [`Self::parse_new`]. Caches the version's hash.
    pub(super) fn is_equivalent(&self, entry: Entry<'_>, new_schema: &NewSchema) -> bool {
        let stored_schema = &entry.value.schema;
        if *stored_schema == new_schema.stored {
            return true;
        }
        if !new_schema.matches(stored_schema) {
            return false;
        }

        let stored_hash = self.normalized_hash_of(entry);
        stored_hash.is_some() && stored_hash == cached_hash(&new_schema.stored)
    }

    /// The hash of a stored version's normalized text, which is computed once and then cached. `None` if the version cannot be
    /// parsed, or if the work has ended first.
    fn normalized_hash_of(&self, entry: Entry<'_>) -> Option<[u8; 16]> {
        let cache = &entry.value.schema.normalized_hash;
        if cache.get().is_none() && !self.work.has_ended() {
            let normalized_hash = self.state.parse(entry, self.work).ok().map(|schema| hash(schema.normalized()));
            // A failure to parse is not cached if cancellation or the budget may have caused it.
            if normalized_hash.is_some() || !self.work.has_ended() {
                cache.get_or_init(|| normalized_hash);
            }
        }
        cached_hash(&entry.value.schema)
    }

    /// Finds a Protobuf schema that is stored without Confluent's options, so that its producers keep working.
    /// Call [`search`](Self::search) first, which computes the versions' hashes.
    pub(super) fn find_without_options(
        &self,
        subject: &str,
        new_schema: &NewSchema,
        parsed_schema: &Schema,
        soft_deleted: SoftDeleted,
    ) -> Option<Entry<'_>> {
        let wanted_hash = hash(parsed_schema.normalized_without_meta()?);
        self.state.versions(subject, soft_deleted).rfind(|entry| {
            let stored_schema = &entry.value.schema;
            new_schema.matches(stored_schema) && cached_hash(stored_schema) == Some(wanted_hash)
        })
    }

    /// Searches the subject for a version with this schema. It also finds one whose text the parser would refuse today.
    pub(super) fn search(
        &self,
        subject: &str,
        sent_schema: &NewSchema,
        soft_deleted: SoftDeleted,
    ) -> Result<Search<'_>, ApiError> {
        let newest_first = self.state.versions(subject, soft_deleted).rev();
        let candidates = newest_first.filter(|entry| sent_schema.has_id_and_version_of(entry));

        // 1. The text as it was sent. It comes first, because another registry may have given different ids to equivalent texts.
        if let Some(entry) = candidates.clone().find(|entry| entry.value.schema == sent_schema.stored)
            && !self.normalizes(subject)
        {
            return Ok(Search::Found(entry));
        }

        let (new_schema, parsed_schema) = match self.parse_new(subject, sent_schema) {
            Ok(schemas) => schemas,
            Err(parse_error) => {
                let Some(entry) = self.find_unparsed(sent_schema, candidates) else { return Err(parse_error) };
                return Ok(Search::Found(entry));
            }
        };

        // 2. The text as it would be stored.
        if let Some(entry) = candidates.clone().find(|entry| entry.value.schema == new_schema.stored) {
            return Ok(Search::Found(entry));
        }

        // 3. The hash of the normalized text.
        for entry in candidates {
            if self.is_equivalent(entry, &new_schema) {
                return Ok(Search::Found(entry));
            }
        }
        Ok(Search::Missing { new_schema, parsed_schema })
    }

    /// Finds a schema that the parser refuses, by comparing plain JSON or text.
    fn find_unparsed<'e>(
        &self,
        sent_schema: &NewSchema,
        candidates: impl Iterator<Item = Entry<'e>>,
    ) -> Option<Entry<'e>> {
        let mut cached_sent_value = None;
        for entry in candidates.filter(|entry| sent_schema.matches(&entry.value.schema)) {
            let stored_schema = &entry.value.schema;
            // A comparison costs one step of the budget for each byte, and is skipped if the budget does not allow it.
            let compared_bytes = stored_schema.text_len() + sent_schema.stored.text_len();
            let charge = self.work.run_on_stored(|budget| budget.spend(compared_bytes));
            if charge.is_err() {
                continue;
            }

            // The sent text is converted only once, and only after the budget has allowed it.
            let stored_value = plain_value(stored_schema);
            let sent_value = cached_sent_value.get_or_insert_with(|| plain_value(&sent_schema.stored));
            if stored_value == *sent_value {
                return Some(entry);
            }
        }
        None
    }
}
