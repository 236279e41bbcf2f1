//! Reading contexts, subjects and versions.

use std::collections::BTreeSet;

use super::{Action, Answer, Handler};
use crate::model::state::Entry;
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

    /// Whether the parameters `deleted` and `deletedOnly` select something.
    fn is_selected(&self, is_deleted: bool) -> bool {
        if self.request.flag("deletedOnly") { is_deleted } else { !is_deleted || self.request.flag("deleted") }
    }

    pub(super) fn list_subjects(&self) -> Answer {
        let prefix = self.request.subject_prefix();
        let subjects = self.state.subjects().filter(|name| subject::has_prefix(name, &prefix) && self.may_list(name));
        self.request.page(subjects.filter(|name| self.is_selected(self.state.versions(name, false).next().is_none())))
    }

    pub(super) fn list_versions(&self, subject: &str) -> Answer {
        self.require(Action::Read, subject)?;
        self.find_version(subject, None, self.is_selected(true))?;
        let entries = self.state.versions(subject, true).filter(|entry| self.is_selected(entry.value.deleted));
        self.request.page(entries.map(|entry| entry.version))
    }

    pub(super) fn find_version(
        &self,
        subject: &str,
        version: Option<i32>,
        with_deleted: bool,
    ) -> Result<Entry<'_>, ApiError> {
        let latest =
            self.state.versions(subject, with_deleted).next_back().ok_or_else(|| ApiError::no_subject(subject))?;
        let Some(version) = version else { return Ok(latest) };
        let entry = self.state.entry(subject, version).filter(|entry| with_deleted || !entry.value.deleted);
        entry.ok_or_else(|| ApiError::no_version(version))
    }

    pub(super) fn get_version(&self, subject: &str, version: &str, rest: &[&str]) -> Answer {
        let found = self.find_version(subject, parse_version(version)?, self.request.flag("deleted"));
        let entry = self.readable(subject, found)?;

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

    pub(super) fn latest_with_metadata(&self, subject: &str) -> Answer {
        self.require(Action::Read, subject)?;
        let deleted = self.request.flag("deleted");
        self.find_version(subject, None, deleted)?;

        let found = self.state.versions(subject, deleted).rfind(|entry| {
            let mut wanted = self.request.parameters("key").zip(self.request.parameters("value"));
            wanted.all(|(key, value)| entry.value.schema.property(key) == Some(value))
        });
        self.formatted(found.ok_or_else(ApiError::no_schema)?).map(Into::into)
    }
}
