//! Reading contexts, subjects and versions.

use std::collections::BTreeSet;

use lockgate_extensions::registry::{LatestVersion, SubjectSummaries, SubjectSummary};

use super::{Action, Answer, Handler, Response};
use crate::model::state::{Entry, SoftDeleted};
use crate::model::{ApiError, code, subject};

/// Parses a version in a path. `None` stands for the latest version.
pub(super) fn parse_version(text: &str) -> Result<Option<i32>, ApiError> {
    match text.trim().parse() {
        Ok(version @ 1..) => Ok(Some(version)),
        Ok(-1) => Ok(None),
        _ if text.trim().eq_ignore_ascii_case("latest") => Ok(None),
        _ => {
            let allowed = "Allowed values are between [1, 2^31-1] and the string \"latest\"";
            Err(ApiError::new(
                code::INVALID_VERSION,
                format!("The specified version '{text}' is not a valid version id. {allowed}"),
            ))
        }
    }
}

impl Handler<'_> {
    pub(super) fn list_contexts(&self) -> Answer {
        let contexts = self.state.subjects().filter(|name| self.may_list(name)).map(subject::context_of);
        self.request.page(contexts.chain([subject::DEFAULT_CONTEXT]).collect::<BTreeSet<_>>())
    }

    /// Whether a list includes a subject or version, according to the parameters `deleted` and `deletedOnly`.
    fn is_selected(&self, is_deleted: bool) -> bool {
        if self.request.flag("deletedOnly") { is_deleted } else { !is_deleted || self.request.flag("deleted") }
    }

    pub(super) fn list_subjects(&self) -> Answer {
        let prefix = self.request.subject_prefix();
        let subjects = self.state.subjects().filter(|name| subject::has_prefix(name, &prefix) && self.may_list(name));
        self.request.page(subjects.filter(|name| {
            let is_deleted = self.state.live_versions(name).next().is_none();
            self.is_selected(is_deleted)
        }))
    }

    /// Answers with the latest version and the level of each subject that has a version or a config.
    pub(super) fn summarize_subjects(&self) -> Response {
        let configured = self.state.configs.keys().map(String::as_str);
        let names: BTreeSet<_> = self.state.subjects().chain(configured).collect();

        let mut summaries =
            SubjectSummaries { readable_prefixes: self.permissions.readable_prefixes(), ..SubjectSummaries::default() };
        for name in names {
            let is_context = subject::name_of(name).is_empty();
            if is_context || !self.may_list(name) {
                continue;
            }

            let latest = self.state.live_versions(name).next_back();
            let level = self.state.configs.get(name).and_then(|config| config.compatibility_level);
            let summary = SubjectSummary {
                latest: latest.map(|entry| LatestVersion { version: entry.version, id: entry.value.id }),
                compatibility: level.map(|level| level.name().to_owned()),
                is_alias: self.alias_target(name).is_some(),
            };
            summaries.subjects.insert(name.to_owned(), summary);
        }

        let body = serde_json::to_string(&summaries).expect("summaries have only text as keys");
        Response { body, ..Response::default() }
    }

    pub(super) fn list_versions(&self, subject: &str) -> Answer {
        self.require(Action::Read, subject)?;
        let soft_deleted =
            if self.request.flag("deletedOnly") { SoftDeleted::Include } else { self.request.soft_deleted() };
        self.require_subject(subject, soft_deleted)?;
        let entries = self.state.versions(subject, soft_deleted).filter(|entry| self.is_selected(entry.value.deleted));
        self.request.page(entries.map(|entry| entry.version))
    }

    pub(super) fn require_subject(&self, subject: &str, soft_deleted: SoftDeleted) -> Result<(), ApiError> {
        self.latest_version(subject, soft_deleted)?;
        Ok(())
    }

    pub(super) fn latest_version(&self, subject: &str, soft_deleted: SoftDeleted) -> Result<Entry<'_>, ApiError> {
        self.state.versions(subject, soft_deleted).next_back().ok_or_else(|| ApiError::no_subject(subject))
    }

    /// Finds a version by its number, or the latest one if `version` is `None`.
    pub(super) fn find_version(
        &self,
        subject: &str,
        version: Option<i32>,
        soft_deleted: SoftDeleted,
    ) -> Result<Entry<'_>, ApiError> {
        let latest = self.latest_version(subject, soft_deleted)?;
        let Some(version) = version else { return Ok(latest) };
        let entry = self.state.entry(subject, version).filter(|entry| soft_deleted.selects(entry));
        entry.ok_or_else(|| ApiError::no_version(version))
    }

    pub(super) fn get_version(&self, subject: &str, version: &str, rest: &[&str]) -> Answer {
        let search_result = self.find_version(subject, parse_version(version)?, self.request.soft_deleted());
        let entry = self.readable(subject, search_result)?;

        match rest {
            [] => self.formatted(entry).map(Into::into),
            ["schema"] => self.only_text(entry),
            ["referencedby"] => {
                let referrers = self.state.referrers(entry).filter(|other| !other.value.deleted);
                self.request.page(referrers.map(|other| other.value.id).collect::<BTreeSet<_>>())
            }
            _ => Err(ApiError::no_route()),
        }
    }

    /// Answers with the latest version whose metadata has all properties that the parameters `key` and `value` name.
    pub(super) fn latest_with_metadata(&self, subject: &str) -> Answer {
        self.require(Action::Read, subject)?;
        let soft_deleted = self.request.soft_deleted();
        self.require_subject(subject, soft_deleted)?;

        let latest_match = self.state.versions(subject, soft_deleted).rfind(|entry| {
            let mut wanted_properties = self.request.parameters("key").zip(self.request.parameters("value"));
            wanted_properties.all(|(key, value)| entry.value.schema.property(key) == Some(value))
        });
        self.formatted(latest_match.ok_or_else(ApiError::no_schema)?).map(Into::into)
    }
}
