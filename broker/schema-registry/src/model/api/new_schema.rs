//! The schema in the body of a request, and the search for a version that has it.

use std::collections::BTreeSet;
use std::sync::Arc;

use lockgate_schema_formats::{MAX_REFERENCES, Schema, SchemaReference, SchemaType, guid_of};
use serde::Deserialize;
use serde_json::Value;

use super::Handler;
use crate::limits::MAX_REFERENCED_BYTES;
use crate::model::state::Entry;
use crate::model::stored_schema::{Annotations, StoredSchema, annotations};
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

/// The schema of a request.
#[derive(Clone, Debug)]
pub(super) struct NewSchema {
    /// The schema has the text as it was sent, until it is parsed.
    pub(super) stored: Arc<StoredSchema>,
    /// Without metadata and rules of its own, a schema gets those of the latest version, and matches versions with any.
    has_annotations: bool,
    pub(super) id: Option<i32>,
    pub(super) version: Option<i32>,
}

/// The result of a search for a request's schema in a subject.
pub(super) enum Search<'a> {
    Found(Entry<'a>),
    Missing(NewSchema, Schema),
}

impl NewSchema {
    /// The same schema without the id and the version that the request names.
    pub(super) fn at_any_place(self) -> Self {
        Self { id: None, version: None, ..self }
    }

    /// Whether a version has the id and the number that the request names, if it names any.
    fn is_at(&self, entry: &Entry<'_>) -> bool {
        self.id.is_none_or(|id| id == entry.value.id) && self.version.is_none_or(|version| version == entry.version)
    }

    /// Whether all but the text is the same.
    fn matches(&self, known: &StoredSchema) -> bool {
        known.kind == self.stored.kind
            && BTreeSet::from_iter(&known.references) == BTreeSet::from_iter(&self.stored.references)
            && (!self.has_annotations || known.annotations == self.stored.annotations)
    }
}

fn hash(normalized: &str) -> [u8; 16] {
    guid_of(normalized, &[], "")
}

/// A schema in a form that can be compared without its parser: as a JSON value if possible, or else as trimmed text.
fn plain_value(schema: &StoredSchema) -> Value {
    let text = schema.text();
    let text = text.trim_start_matches('\u{feff}').trim();
    if schema.kind != SchemaType::Protobuf
        && let Ok(json) = serde_json::from_str(text)
    {
        return json;
    }
    text.into()
}

impl Handler<'_> {
    pub(super) fn new_schema(&self, subject: &str) -> Result<NewSchema, ApiError> {
        let body: SchemaBody = self.request.json()?;
        let kind = match body.schema_type.as_deref() {
            None | Some("") => SchemaType::default(),
            Some(name) => name.parse().map_err(ApiError::invalid_schema)?,
        };
        let references = self.checked_references(subject, body.references.unwrap_or_default())?;
        let id = body.id.filter(|id| *id > 0);

        // Unless the request names an id, the schema inherits the annotations that it does not give.
        let given = annotations(body.metadata, body.rule_set);
        let has_annotations = !given.is_empty();
        let mut merged = match self.state.live_versions(subject).next_back() {
            Some(latest) if id.is_none() => latest.value.schema.annotations.clone(),
            _ => Annotations::new(),
        };
        merged.extend(given);

        let stored = Arc::new(StoredSchema::new(kind, &body.schema.unwrap_or_default(), references, merged));
        Ok(NewSchema { stored, has_annotations, id, version: body.version.filter(|version| *version > 0) })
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
        let target = subject::qualified(&reference.subject, subject::context_of(subject));
        let version = if reference.version == LATEST_VERSION { None } else { Some(reference.version) };
        let found = self
            .find_version(&target, version, self.request.flag("deleted"))
            .map_err(|error| ApiError::invalid_schema(format!("reference '{}': {}", reference.name, error.message)));
        Ok(SchemaReference { version: self.readable(&target, found)?.version, ..reference })
    }

    fn normalizes(&self, subject: &str) -> bool {
        self.request.flag("normalize") || self.state.effective_config(subject).normalize == Some(true)
    }

    /// Returns the schema with the text that would be stored.
    pub(super) fn parse_new(&self, subject: &str, new: &NewSchema) -> Result<(NewSchema, Schema), ApiError> {
        let sent = &new.stored;
        let referenced = self.state.referenced(subject, &sent.references)?;
        let bytes: usize = referenced.iter().map(|one| one.schema.text_len()).sum();
        if referenced.len() > MAX_REFERENCES || bytes > MAX_REFERENCED_BYTES {
            return Err(ApiError::too_large(format!(
                "it may refer to {MAX_REFERENCES} schemas with {MAX_REFERENCED_BYTES} bytes"
            )));
        }

        let mut stored_text: fn(&Schema) -> &str = Schema::text;
        let mut references = sent.references.to_vec();
        if self.normalizes(subject) {
            stored_text = Schema::normalized;
            references.sort();
        }

        let latest = self.state.live_versions(subject).next_back();
        let parsed = self.work.parse_next_version(
            || latest.map(|latest| self.state.cost(latest, self.work)).unwrap_or_default(),
            |text, budget| work::parse(sent.kind, text.unwrap_or(&sent.text()), &referenced, budget),
            stored_text,
        )?;

        let stored = StoredSchema::new(sent.kind, stored_text(&parsed), references, sent.annotations.clone());
        stored.normalized_hash.get_or_init(|| Some(hash(parsed.normalized())));
        Ok((NewSchema { stored: Arc::new(stored), ..*new }, parsed))
    }

    /// Whether a stored version is equivalent to `new`, which must have been parsed.
    pub(super) fn is_equivalent(&self, entry: Entry<'_>, new: &NewSchema) -> bool {
        let known = &entry.value.schema;
        if *known == new.stored {
            return true;
        }
        if !new.matches(known) {
            return false;
        }

        if known.normalized_hash.get().is_none() && !self.work.has_ended() {
            let found = self.state.parse(entry, self.work).ok().map(|schema| hash(schema.normalized()));
            // A failure to parse is not cached if cancellation or the budget may have caused it.
            if found.is_some() || !self.work.has_ended() {
                known.normalized_hash.get_or_init(|| found);
            }
        }
        known.normalized_hash.get() == new.stored.normalized_hash.get()
    }

    /// Release 0.1.0 has stored some Protobuf schemas without Confluent's options. Their producers still have to find them.
    /// Call [`search`](Self::search) first, which computes the versions' hashes.
    pub(super) fn find_without_options(
        &self,
        subject: &str,
        (new, parsed): (&NewSchema, &Schema),
        with_deleted: bool,
    ) -> Option<Entry<'_>> {
        let wanted = Some(hash(parsed.normalized_without_meta()?));
        self.state.versions(subject, with_deleted).rfind(|entry| {
            let known = &entry.value.schema;
            new.matches(known) && known.normalized_hash.get() == Some(&wanted)
        })
    }

    /// Finds a stored version also if its text would be refused today.
    pub(super) fn search(&self, subject: &str, sent: &NewSchema, with_deleted: bool) -> Result<Search<'_>, ApiError> {
        let candidates = || self.state.versions(subject, with_deleted).filter(|entry| sent.is_at(entry));

        // Another registry may have given several ids to equivalent texts, so the same text comes first.
        let with_same_text = |new: &NewSchema| candidates().rfind(|entry| entry.value.schema == new.stored);
        if let Some(entry) = with_same_text(sent)
            && !self.normalizes(subject)
        {
            return Ok(Search::Found(entry));
        }

        match self.parse_new(subject, sent) {
            Ok((new, parsed)) => {
                let found =
                    with_same_text(&new).or_else(|| candidates().rfind(|entry| self.is_equivalent(*entry, &new)));
                Ok(match found {
                    Some(entry) => Search::Found(entry),
                    None => Search::Missing(new, parsed),
                })
            }
            Err(error) => self.find_unparsed(sent, candidates().rev()).map(Search::Found).ok_or(error),
        }
    }

    /// Finds a schema that the parser refuses, by comparing plain JSON or text.
    fn find_unparsed<'e>(&self, sent: &NewSchema, candidates: impl Iterator<Item = Entry<'e>>) -> Option<Entry<'e>> {
        let mut wanted = None;
        for entry in candidates.filter(|entry| sent.matches(&entry.value.schema)) {
            let known = &entry.value.schema;
            let charged = self.work.run_on_stored(|budget| budget.spend(known.text_len() + sent.stored.text_len()));
            if charged.is_err() {
                continue;
            }

            // The sent text is converted only once, and only after the budget has allowed it.
            let known_value = plain_value(known);
            let sent_value = wanted.get_or_insert_with(|| plain_value(&sent.stored));
            if known_value == *sent_value {
                return Some(entry);
            }
        }
        None
    }
}
