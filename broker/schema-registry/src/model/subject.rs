//! Names of subjects. A *context* is a namespace of subjects, in which equal schemas share an id. `:.team:orders` is
//! the subject `orders` in the context `.team`; the default context `.` has no prefix.

use crate::model::ApiError;

pub(crate) const DEFAULT_CONTEXT: &str = ".";
/// In settings and permissions, the empty subject stands for the whole registry.
pub(crate) const WHOLE_REGISTRY: &str = "";
/// In a search, this prefix of a subject stands for all contexts.
pub(crate) const ALL_CONTEXTS: &str = ":*:";
/// The longest name of a subject (bytes), the same as for the resource names of ACLs.
const MAX_NAME_BYTES: usize = 1_024;

/// Splits a full name into the context and the name within it. The name is empty for a context alone, such as `:.team:`.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(':').filter(|rest| rest.starts_with('.')) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, subject),
    }
}

pub(crate) fn context_of(subject: &str) -> &str {
    let (context, _) = split(subject);
    context
}

pub(crate) fn name_of(subject: &str) -> &str {
    let (_, name) = split(subject);
    name
}

/// The name under which a context has its settings, such as `:.team:`. For the default context it is [`WHOLE_REGISTRY`].
pub(crate) fn context_scope(context: &str) -> String {
    qualified("", context)
}

/// The full name of a subject. `context` applies only if `subject` does not begin with a context of its own.
pub(crate) fn qualified(subject: &str, context: &str) -> String {
    let (context, name) = if subject.starts_with(":.") { split(subject) } else { (context, subject) };
    if context == DEFAULT_CONTEXT { name.to_owned() } else { format!(":{context}:{name}") }
}

/// Whether the subject is in the context of `prefix`, and its name begins with the rest of `prefix`.
pub(crate) fn has_prefix(subject: &str, prefix: &str) -> bool {
    let (context, name) = split(subject);
    if let Some(start) = prefix.strip_prefix(ALL_CONTEXTS) {
        return name.starts_with(start);
    }
    let (wanted_context, start) = split(prefix);
    context == wanted_context && name.starts_with(start)
}

/// Checks a name before anything is stored under it.
pub(crate) fn check(subject: &str) -> Result<(), ApiError> {
    let name = name_of(subject);
    let is_reserved = matches!(name, "__GLOBAL" | "__EMPTY" | "*" | "." | "..")
        || name.starts_with(":.")
        || name.starts_with(ALL_CONTEXTS);
    if is_reserved || subject.len() > MAX_NAME_BYTES || subject.chars().any(char::is_control) {
        return Err(ApiError::invalid_subject(subject));
    }
    Ok(())
}
