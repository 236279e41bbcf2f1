//! Deletes versions, subjects and contexts.
//!
//! A deletion has two steps. After the *soft* deletion, consumers still get the schema by its id. Only then may a
//! *permanent* deletion follow.

use serde_json::json;

use super::request::context_name;
use super::subjects::parse_version;
use super::{Action, Answer, Handler, Response};
use crate::model::record::SubjectVersion;
use crate::model::state::{Entry, SoftDeleted};
use crate::model::{ApiError, RegistryRecord, code, subject};

#[derive(Clone, Copy, PartialEq)]
enum Deletion {
    Soft,
    Permanent,
}

impl Handler<'_> {
    fn requested_deletion(&self) -> Deletion {
        if self.request.flag("permanent") { Deletion::Permanent } else { Deletion::Soft }
    }

    /// Checks the right to delete, and refuses a name that is only an alias.
    fn authorize_deletion(&self, subject: &str) -> Result<(), ApiError> {
        self.require(Action::Delete, subject)?;

        if let Some(target) = self.alias_target(subject)
            && self.state.all_versions(subject).next().is_none()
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
        let requested_version = parse_version(version)?;
        let deletion = self.requested_deletion();
        let soft_deleted = match (deletion, requested_version) {
            // `None` is "latest". For a soft deletion, that means the latest version that is not deleted yet.
            (Deletion::Soft, None) => SoftDeleted::Skip,
            _ => SoftDeleted::Include,
        };
        let entry = self.find_version(subject, requested_version, soft_deleted)?;
        let version = entry.version;

        check_order(&format!("Subject '{subject}' Version {version}"), VERSION_CODES, entry.value.deleted, deletion)?;
        self.require_writable(subject)?;
        self.check_unused(entry, |referrer| blocks_deletion(referrer, deletion))?;

        let value = match deletion {
            Deletion::Soft => Some(SubjectVersion { deleted: true, ..entry.value.clone() }),
            Deletion::Permanent => None,
        };
        let mut records = vec![RegistryRecord::Version { subject: subject.to_owned(), version, value }];
        // The subject's config and mode are deleted with its last version.
        if deletion == Deletion::Soft && self.state.live_versions(subject).count() == 1 {
            records.extend(self.settings_removal(subject));
        }
        Ok(Response::changing(json!(version), records))
    }

    pub(super) fn delete_subject(&self, subject: &str) -> Answer {
        self.authorize_deletion(subject)?;
        let latest_version = self.latest_version(subject, SoftDeleted::Include)?.version;
        let deletion = self.requested_deletion();

        let is_deleted = self.state.live_versions(subject).next().is_none();
        check_order(&format!("Subject '{subject}'"), SUBJECT_CODES, is_deleted, deletion)?;
        self.require_writable(subject)?;

        let soft_deleted = match deletion {
            Deletion::Soft => SoftDeleted::Skip,
            Deletion::Permanent => SoftDeleted::Include,
        };
        let mut versions = Vec::new();
        for entry in self.state.versions(subject, soft_deleted) {
            // Referrers in the same subject are deleted too, so they do not count.
            self.check_unused(entry, |referrer| referrer.subject != subject && blocks_deletion(referrer, deletion))?;
            versions.push(entry.version);
        }

        let mut records = match deletion {
            // This one record covers all versions up to the one that it names.
            Deletion::Soft => {
                vec![RegistryRecord::DeleteSubject { subject: subject.to_owned(), version: latest_version }]
            }
            Deletion::Permanent => versions
                .iter()
                .map(|&version| RegistryRecord::Version { subject: subject.to_owned(), version, value: None })
                .collect(),
        };
        records.extend(self.settings_removal(subject));
        Ok(Response::changing(json!(versions), records))
    }

    /// Deletes a context without subjects. Nothing is left of such a context but its config and its mode.
    pub(super) fn delete_context(&self, context: &str) -> Answer {
        let scope = subject::context_scope(&context_name(context));
        self.require(Action::Configure, &scope)?;
        match self.state.entries_in(&scope).next() {
            Some(_) => Err(ApiError::new(
                code::CONTEXT_NOT_EMPTY,
                format!("Context '{context}' is not empty; delete its subjects permanently first."),
            )),
            None => Ok(Response { body: String::new(), records: self.settings_removal(&scope), checked: None }),
        }
    }

    /// Fails if the version has a referrer for which `is_blocking` is true.
    fn check_unused(&self, entry: Entry<'_>, is_blocking: impl Fn(&Entry<'_>) -> bool) -> Result<(), ApiError> {
        let Some(referrer) = self.state.referrers(entry).find(is_blocking) else { return Ok(()) };

        let subject = entry.subject;
        let version = entry.version;
        let id = referrer.value.id;
        let message = format!(
            "One or more references exist to version {version} of subject '{subject}'; delete the schema with id {id} first."
        );
        Err(ApiError::new(code::REFERENCE_EXISTS, message))
    }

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

/// A live referrer blocks any deletion. A soft-deleted one can still be read by its id, so it blocks a permanent deletion.
fn blocks_deletion(referrer: &Entry<'_>, deletion: Deletion) -> bool {
    !referrer.value.deleted || deletion == Deletion::Permanent
}

/// The error codes for the steps of a deletion in the wrong order.
struct OrderCodes {
    already_soft_deleted: u32,
    not_soft_deleted: u32,
}

const SUBJECT_CODES: OrderCodes =
    OrderCodes { already_soft_deleted: code::SUBJECT_SOFT_DELETED, not_soft_deleted: code::SUBJECT_NOT_SOFT_DELETED };
const VERSION_CODES: OrderCodes =
    OrderCodes { already_soft_deleted: code::VERSION_SOFT_DELETED, not_soft_deleted: code::VERSION_NOT_SOFT_DELETED };

/// Refuses a repeated soft deletion, and a permanent deletion before a soft one. `target` names the subject or version.
fn check_order(target: &str, codes: OrderCodes, is_soft_deleted: bool, deletion: Deletion) -> Result<(), ApiError> {
    if deletion == Deletion::Soft && is_soft_deleted {
        let message = format!("{target} was soft deleted. Set permanent=true to delete permanently");
        return Err(ApiError::new(codes.already_soft_deleted, message));
    }
    if deletion == Deletion::Permanent && !is_soft_deleted {
        let message = format!("{target} was not deleted first before being permanently deleted");
        return Err(ApiError::new(codes.not_soft_deleted, message));
    }
    Ok(())
}
