//! `/schemas`: schemas by id and GUID.
//!
//! An id can mean different schemas in different contexts, so a lookup by id takes a *hint*: the subject for which the
//! client needs the schema.

use std::collections::BTreeSet;

use lockgate_schema_formats::Schema;
use lockgate_schema_formats::framing::SchemaId;
use serde_json::{Value, json};
use uuid::Uuid;

use super::request::json_list;
use super::{Action, Answer, Handler, Permissions, Response};
use crate::model::state::Entry;
use crate::model::{ApiError, RegistryState, Work, code, subject};

impl Entry<'_> {
    pub(super) fn to_json(self) -> Value {
        let mut json = self.value.schema.to_json();
        json["subject"] = self.subject.into();
        json["version"] = self.version.into();
        json["id"] = self.value.id.into();
        json["guid"] = Uuid::from_bytes(self.value.schema.guid).to_string().into();
        if self.value.deleted {
            json["deleted"] = true.into();
        }
        json
    }
}

/// Chooses the context in which an id is looked up. `entries` are the versions with that id in all contexts.
fn context_meant<'a>(hint: &'a str, entries: &[Entry<'a>]) -> &'a str {
    let (hinted_context, hinted_name) = subject::split(hint);
    if hinted_context != subject::DEFAULT_CONTEXT {
        return hinted_context;
    }

    // The hint names no context. Prefer the contexts in which a subject with the hint's name has the id.
    let entries_with_name = entries.iter().filter(|entry| subject::name_of(entry.subject) == hinted_name);
    preferred_context(entries_with_name)
        .or_else(|| preferred_context(entries.iter()))
        .unwrap_or(subject::DEFAULT_CONTEXT)
}

/// The default context if any of the versions is in it, or else the context of the first one. `None` if there are no versions.
fn preferred_context<'a: 'e, 'e>(entries: impl Iterator<Item = &'e Entry<'a>> + Clone) -> Option<&'a str> {
    let mut contexts = entries.map(|entry| subject::context_of(entry.subject));
    if contexts.clone().any(|context| context == subject::DEFAULT_CONTEXT) {
        return Some(subject::DEFAULT_CONTEXT);
    }
    contexts.next()
}

impl RegistryState {
    /// The versions with an id. `hint` is a subject, which selects the context if several have the id.
    fn find(&self, id: SchemaId, hint: &str) -> Vec<Entry<'_>> {
        let mut entries: Vec<_> = self.with_schema_id(id).collect();
        // A GUID means the same schema in all contexts, so only a numeric id needs a choice.
        if let SchemaId::Id(_) = id {
            let context = context_meant(hint, &entries);
            entries.retain(|entry| subject::context_of(entry.subject) == context);
        }
        entries
    }

    /// The schema of a record that may belong to the subject `hint`, if the client may read it.
    pub fn schema_of_record(
        &self,
        id: SchemaId,
        hint: &str,
        permissions: &dyn Permissions,
        work: &Work,
    ) -> Option<Schema> {
        let entry = self.find(id, hint).into_iter().find(|entry| self.is_readable(*entry, permissions))?;
        self.parse(entry, work).ok()
    }
}

impl Handler<'_> {
    pub(super) fn list_schemas(&self) -> Answer {
        let prefix = self.request.subject_prefix();
        let soft_deleted = self.request.soft_deleted();
        let is_latest_only = self.request.flag("latestOnly");

        let subjects = self.state.subjects().filter(|name| subject::has_prefix(name, &prefix) && self.may_list(name));
        let entries = subjects.flat_map(|name| {
            let versions = self.state.versions(name, soft_deleted);
            let skipped_count = if is_latest_only { versions.clone().count().saturating_sub(1) } else { 0 };
            versions.skip(skipped_count)
        });
        Ok(json_list(self.request.select(entries)?.map(Entry::to_json)))
    }

    /// Returns the versions that have this id and that the client may read. Fails instead of returning an empty list.
    fn readable_uses(&self, id: SchemaId) -> Result<Vec<Entry<'_>>, ApiError> {
        let hint = self.request.subject(self.request.parameter("subject").unwrap_or_default());
        let mut entries = self.state.find(id, &hint);
        let first_subject = entries.first().ok_or_else(ApiError::no_schema)?.subject;

        entries.retain(|entry| self.state.is_readable(*entry, self.permissions));
        if entries.is_empty() {
            // `deny` writes the audit log. Its message is not used, because it would tell the client the subject's name.
            self.permissions.deny(Action::Read, first_subject);
            return Err(ApiError::new(
                code::FORBIDDEN,
                "The user may read none of the subjects that have this schema.",
            ));
        }

        // The versions of the hinted subject come first, since `false` sorts before `true`.
        entries.sort_by_key(|entry| entry.subject != hint);
        Ok(entries)
    }

    /// Answers the requests below `/schemas/ids/ID`. `rest` has the path's segments after the id.
    pub(super) fn by_id(&self, id: &str, rest: &[&str]) -> Answer {
        let id = id.parse().map_err(|_| ApiError::no_route())?;
        let entries = self.readable_uses(SchemaId::Id(id))?;
        let listed_entries = entries.iter().filter(|entry| self.request.flag("deleted") || !entry.value.deleted);

        match rest {
            [] => {
                let mut json = self.formatted(entries[0])?;
                if self.request.flag("fetchMaxId") {
                    json["maxId"] = self.max_id.into();
                }
                Ok(json.into())
            }
            ["schema"] => self.only_text(entries[0]),
            ["subjects"] => self.request.page(listed_entries.map(|entry| entry.subject).collect::<BTreeSet<_>>()),
            ["versions"] => self
                .request
                .page(listed_entries.map(|entry| json!({"subject": entry.subject, "version": entry.version}))),
            _ => Err(ApiError::no_route()),
        }
    }

    pub(super) fn by_guid(&self, guid: &str, rest: &[&str]) -> Answer {
        let guid = Uuid::try_parse(guid).map_err(|_| ApiError::no_schema())?;
        let entries = self.readable_uses(SchemaId::Guid(guid.into_bytes()))?;
        match rest {
            [] => self.formatted(entries[0]).map(Into::into),
            ["ids"] => {
                let ids: BTreeSet<_> =
                    entries.iter().map(|entry| (subject::context_of(entry.subject), entry.value.id)).collect();
                self.request.page(ids.into_iter().map(|(context, id)| json!({"context": context, "id": id})))
            }
            _ => Err(ApiError::no_route()),
        }
    }

    /// Returns a version as JSON. The parameter `format` may select another form of the schema's text.
    pub(super) fn formatted(&self, entry: Entry<'_>) -> Result<Value, ApiError> {
        let mut json = entry.to_json();
        if let Some(format) = self.request.parameter("format").filter(|format| !format.is_empty())
            && let Some(text) = self.state.parse(entry, self.work)?.formatted(&format.to_ascii_lowercase())
        {
            json["schema"] = text.into();
        }
        Ok(json)
    }

    pub(super) fn only_text(&self, entry: Entry<'_>) -> Answer {
        Ok(Response {
            body: self.formatted(entry)?["schema"].as_str().unwrap_or_default().to_owned(),
            ..Response::default()
        })
    }
}
