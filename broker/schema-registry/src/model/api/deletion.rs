//! Deleting versions and subjects. After a soft deletion, consumers still get a schema by its id; a permanent one may follow.

use serde_json::json;

use super::request::context_name;
use super::subjects::parse_version;
use super::{Action, Answer, Handler, Response};
use crate::model::record::SubjectVersion;
use crate::model::state::Entry;
use crate::model::{ApiError, RegistryRecord, code, subject};

impl Handler<'_> {
    /// Checks the right to delete, and refuses a name that is only an alias.
    fn authorize_deletion(&self, subject: &str) -> Result<(), ApiError> {
        self.require(Action::Delete, subject)?;

        let with_deleted = true;
        if let Some(target) = self.alias_target(subject)
            && self.state.versions(subject, with_deleted).next().is_none()
        {
            let error = ApiError::no_subject(subject);
            let advice = "delete that subject by its own name, or remove the alias with DELETE /config";
            let message = format!("{} It is an alias of '{target}': {advice}/{subject}.", error.message);
            return Err(ApiError { message, ..error });
        }
        Ok(())
    }

    pub(super) fn delete_version(&self, subject: &str, version: &str) -> Answer {
        self.authorize_deletion(subject)?;
        let version = parse_version(version)?;
        let permanent = self.request.flag("permanent");
        // A soft deletion of "latest" means the latest version that is not deleted yet.
        let with_deleted = permanent || version.is_some();
        let entry = self.find_version(subject, version, with_deleted)?;
        let version = entry.version;

        check_order(
            &format!("Subject '{subject}' Version {version}"),
            code::VERSION_SOFT_DELETED,
            entry.value.deleted,
            permanent,
        )?;
        self.require_writable(subject)?;
        // A soft-deleted referrer can still be read, so it blocks a permanent deletion.
        self.check_unused(entry, |referrer| permanent || !referrer.value.deleted)?;

        let value = if permanent { None } else { Some(SubjectVersion { deleted: true, ..entry.value.clone() }) };
        let mut records = vec![RegistryRecord::Version { subject: subject.to_owned(), version, value }];
        // The subject's config and mode are deleted with its last version.
        if !permanent && self.state.live_versions(subject).count() == 1 {
            records.extend(self.settings_removal(subject));
        }
        Ok(Response::changing(json!(version), records))
    }

    pub(super) fn delete_subject(&self, subject: &str) -> Answer {
        self.authorize_deletion(subject)?;
        let with_deleted = true;
        let latest = self.latest_version(subject, with_deleted)?.version;
        let permanent = self.request.flag("permanent");

        let is_deleted = self.state.live_versions(subject).next().is_none();
        check_order(&format!("Subject '{subject}'"), code::SUBJECT_SOFT_DELETED, is_deleted, permanent)?;
        self.require_writable(subject)?;

        // A permanent deletion is about the soft-deleted versions. References within the subject block nothing.
        let affected_versions = || self.state.versions(subject, permanent);
        for entry in affected_versions() {
            self.check_unused(entry, |referrer| referrer.subject != subject && (permanent || !referrer.value.deleted))?;
        }

        let versions: Vec<_> = affected_versions().map(|entry| entry.version).collect();
        let mut records = if permanent {
            versions
                .iter()
                .map(|&version| RegistryRecord::Version { subject: subject.to_owned(), version, value: None })
                .collect()
        } else {
            vec![RegistryRecord::DeleteSubject { subject: subject.to_owned(), version: latest }]
        };
        records.extend(self.settings_removal(subject));
        Ok(Response::changing(json!(versions), records))
    }

    /// A context exists while it has subjects, so only its settings are left to delete.
    pub(super) fn delete_context(&self, context: &str) -> Answer {
        let scope = subject::qualified("", &context_name(context));
        self.require(Action::Configure, &scope)?;
        match self.state.entries_in(&scope).next() {
            Some(_) => Err(ApiError::new(
                code::CONTEXT_NOT_EMPTY,
                format!("Context '{context}' is not empty; delete its subjects permanently first."),
            )),
            None => Ok(Response { body: String::new(), records: self.settings_removal(&scope), checked: None }),
        }
    }

    /// Fails if a version for which `blocks_deletion` is true refers to this one.
    fn check_unused(&self, entry: Entry<'_>, blocks_deletion: impl Fn(&Entry<'_>) -> bool) -> Result<(), ApiError> {
        let Some(referrer) = self.state.referrers(entry).find(blocks_deletion) else { return Ok(()) };

        let subject = entry.subject;
        let version = entry.version;
        let id = referrer.value.id;
        let message = format!(
            "One or more references exist to version {version} of subject '{subject}'; delete the schema with id {id} first."
        );
        Err(ApiError::new(code::REFERENCE_EXISTS, message))
    }

    /// The records that remove the config and the mode of a subject or context, if it has any.
    fn settings_removal(&self, subject: &str) -> Vec<RegistryRecord> {
        let mut records = Vec::new();
        if self.state.configs.get(subject).is_some() {
            records.push(RegistryRecord::Config { subject: subject.to_owned(), value: None });
        }
        if self.state.modes.get(subject).is_some() {
            records.push(RegistryRecord::Mode { subject: subject.to_owned(), value: None });
        }
        records
    }
}

/// Refuses a repeated soft deletion with `code`, and a permanent deletion before a soft one with the next code.
fn check_order(what: &str, code: u32, is_deleted: bool, permanent: bool) -> Result<(), ApiError> {
    if is_deleted && !permanent {
        return Err(ApiError::new(code, format!("{what} was soft deleted. Set permanent=true to delete permanently")));
    }
    if permanent && !is_deleted {
        return Err(ApiError::new(code + 1, format!("{what} was not deleted first before being permanently deleted")));
    }
    Ok(())
}
