//! The errors and warnings that several types of resource have.

use lockgate_client::{Error, ErrorCode};
use lockgate_tfplugin::{AttributePath, Diagnostic, Diagnostics, Field, Number};

use crate::cluster::ReadError;

/// The error for a request that a broker refused, at the attribute that the error code is about.
pub(super) fn request_error(action: &str, error: &Error) -> Diagnostic {
    let diagnostic = Diagnostic::error(format!("Could not {action}"), error.to_paragraphs());
    let attribute = match error.code() {
        Some(ErrorCode::InvalidPartitions) => "partitions",
        Some(ErrorCode::InvalidReplicationFactor) => "replication_factor",
        Some(ErrorCode::InvalidConfig) => "config",
        Some(ErrorCode::InvalidTopicException) => "name",
        _ => return diagnostic,
    };
    diagnostic.at(AttributePath::root(attribute))
}

/// Combines the warnings about share groups that can no longer store their dead letters. Only an apply calls this, because
/// the plan of one resource does not know which other topics and groups the same run changes.
pub(super) fn dead_letter_warning(warnings: Vec<String>) -> Option<Diagnostic> {
    if warnings.is_empty() {
        return None;
    }
    Some(Diagnostic::warning("Dead letters may not be stored", warnings.join("\n")))
}

/// The warning for existing values that a resource has overwritten, if there are any.
/// It names each one by a phrase such as `KEY was VALUE`.
pub(super) fn replaced_warning(value_kind: &str, replaced_values: &[String]) -> Option<Diagnostic> {
    if replaced_values.is_empty() {
        return None;
    }

    let replaced = replaced_values.join(", ");
    let detail = format!(
        "Before this resource set it, {replaced}. If another configuration also manages it, each apply undoes the other's: keep \
         it in one of them."
    );
    Some(Diagnostic::warning(format!("An existing {value_kind} was replaced"), detail))
}

/// The error for a failed read of an object. Returns `None` if another read has reported the same cause, since that
/// error already fails the plan.
pub(super) fn read_error(object: &str, error: &ReadError) -> Option<Diagnostic> {
    match error {
        ReadError::Object(error) if error.is_denied() => {
            let detail = format!(
                "{}\n\nOther objects that this user may not describe keep their state, and are not listed.",
                error.to_paragraphs()
            );
            Some(Diagnostic::error(format!("Could not read {object}"), detail))
        }
        ReadError::Object(error) => Some(request_error(&format!("read {object}"), error)),
        ReadError::Shared { what: shared_list, error } => {
            let detail = format!("{}\n\nNone of its objects were refreshed.", error.to_paragraphs());
            Some(Diagnostic::error(format!("Could not read {shared_list}"), detail))
        }
        ReadError::AlreadyReported => None,
    }
}

pub(super) fn enum_error(attribute: &str, found: &str, allowed: &[&str]) -> Diagnostic {
    let detail = format!("{attribute} is {found:?}, and must be one of: {}.", allowed.join(", "));
    invalid_attribute(attribute, detail)
}

pub(crate) fn invalid_attribute(attribute: &str, detail: impl Into<String>) -> Diagnostic {
    Diagnostic::error(format!("Invalid {attribute}"), detail).at(AttributePath::root(attribute))
}

/// Adds an error if the attribute is known, and is not a whole number from 1 to `limit`.
pub(super) fn check_count(name: &str, field: &Field<Number>, limit: i64, diagnostics: &mut Diagnostics) {
    let Some(number) = field.known() else { return };
    let is_valid = number.as_i64().is_some_and(|count| (1..=limit).contains(&count));
    if !is_valid {
        diagnostics.push(invalid_attribute(name, format!("{name} must be a whole number from 1 to {limit}.")));
    }
}
