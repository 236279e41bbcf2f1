//! Turns a broker's refusal during a plan into a warning, if another resource of the same run may remove its cause.
//!
//! A broker validates a change against the present cluster. Only the text of its error says which other object is in the way.
//! So each planned change registers the phrases that would name its object, and later errors are searched for them.

use std::sync::Mutex;

use lockgate_client::{Error, ErrorCode};
use lockgate_tfplugin::Diagnostic;

use crate::session::Session;

/// Parts of the brokers' messages about a config that may conflict with one of the cluster's defaults.
const DEFAULTS_PHRASES: [&str; 3] = [" by default, but", "> max.compaction.lag.ms", "than streams.heartbeat"];

/// Part of the brokers' message about a topic that breaks a rule. The namespace's prefix follows it.
const NAMESPACE_RULE_PHRASE: &str = "rule of namespace";

/// Part of the brokers' message about a namespace whose prefix overlaps with that of another one.
pub(super) const NAMESPACE_OVERLAP_PHRASE: &str = "overlaps with";

/// Part of the brokers' message about a new topic whose name collides with that of `existing_topic`.
pub(crate) fn collision_phrase(existing_topic: &str) -> String {
    format!("collides with '{existing_topic}'")
}

/// An object that this run changes, and that may be the reason why a broker refuses another change.
pub(super) enum Cause<'a> {
    NamespaceRules {
        prefix: &'a str,
    },
    ClusterDefaults,
    GroupConfig {
        group: &'a str,
    },
    TopicConfig {
        name: &'a str,
    },
    /// A topic that this run deletes. Until then, the name of a new topic may collide with its name.
    DeletedTopic {
        name: &'a str,
    },
}

#[derive(Default)]
pub(crate) struct Refusals {
    phrases: Mutex<Vec<String>>,
}

impl Refusals {
    /// Registers that this run changes an object, so that later errors which name the object become warnings.
    pub(super) fn plan_change(&self, cause: Cause<'_>) {
        let phrases = match cause {
            Cause::NamespaceRules { prefix } => vec![format!("{NAMESPACE_RULE_PHRASE} '{prefix}'")],
            Cause::ClusterDefaults => DEFAULTS_PHRASES.map(String::from).into(),
            Cause::GroupConfig { group } => vec![format!("in group '{group}'")],
            Cause::TopicConfig { name } => vec![format!("topic '{name}': ")],
            Cause::DeletedTopic { name } => vec![collision_phrase(name)],
        };
        self.phrases.lock().expect("the lock is not poisoned").extend(phrases);
    }

    /// Turns the error into a warning if it names an object whose change is already planned. Otherwise it stays an error.
    pub(super) fn review(&self, mut error: Diagnostic) -> Diagnostic {
        let may_be_resolved =
            self.phrases.lock().expect("the lock is not poisoned").iter().any(|phrase| error.detail.contains(phrase));
        if may_be_resolved {
            let detail =
                format!("{} Another change of this run may resolve that. If not, the apply fails.", error.detail);
            return Diagnostic::warning("The change is checked during the apply", detail);
        }

        // A change of the namespace may still be planned later. `depends_on` makes Terraform plan it first.
        if error.detail.contains(NAMESPACE_RULE_PHRASE) {
            error.detail.push_str(" If this run changes the namespace, name it in depends_on.");
        }
        error
    }
}

/// The warning for a change that the brokers have not checked, because they denied the request or did not answer. That is no
/// error, since the same run may create the missing ACL. Only the first such change warns, because there may be hundreds.
pub(super) fn unchecked_warning(session: &Session, subject: &str, error: &Error) -> Option<Diagnostic> {
    let is_unchecked = error.is_denied() || error.is_transient();
    if !is_unchecked || !session.is_first_report("unchecked change") {
        return None;
    }

    let detail = format!(
        "{}\n\nThe apply may refuse this change, and others that could not be checked either.",
        error.to_paragraphs()
    );
    Some(Diagnostic::warning(format!("The plan could not check {subject}"), detail))
}

/// Whether the configuration causes the error, so that the apply would get it as well.
pub(super) fn is_configuration_error(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::InvalidConfig
                | ErrorCode::InvalidPartitions
                | ErrorCode::InvalidReplicationFactor
                | ErrorCode::InvalidTopicException
                | ErrorCode::PolicyViolation
        )
    )
}
