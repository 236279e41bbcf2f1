//! Turns a broker's refusal during a plan into a warning, if another resource of the same run may remove its cause.
//!
//! A broker validates a change against the present cluster. Only the text of its error says which other object is in the way.
//! So each planned change registers the phrases that would name its object, and later errors are searched for them.

use std::sync::Mutex;

use lockgate_tfplugin::Diagnostic;

/// An object that this run changes, and that may be the reason why a broker refuses another change.
pub(super) enum Cause<'a> {
    Namespace(&'a str),
    Defaults,
    GroupConfig(&'a str),
    TopicConfig(&'a str),
    DeletedTopic(&'a str),
}

/// The phrases by which the brokers' error messages refer to the objects that this run changes.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<Vec<String>>);

impl Refusals {
    /// Registers a planned change. A resource does so after its own validation.
    pub(super) fn plan_change(&self, cause: Cause<'_>) {
        let phrases = match cause {
            Cause::Namespace(prefix) => vec![format!("rule of namespace '{prefix}'")],
            Cause::Defaults => {
                [" by default, but", "> max.compaction.lag.ms", "than streams.heartbeat"].map(String::from).into()
            }
            Cause::GroupConfig(group) => vec![format!("in group '{group}'")],
            Cause::TopicConfig(name) => vec![format!("topic '{name}': ")],
            Cause::DeletedTopic(name) => vec![format!("collides with '{name}'")],
        };
        self.0.lock().expect("the lock is not poisoned").extend(phrases);
    }

    /// Turns the error into a warning if a change that was planned before concerns its cause.
    pub(super) fn review(&self, mut error: Diagnostic) -> Diagnostic {
        let may_be_resolved =
            self.0.lock().expect("the lock is not poisoned").iter().any(|phrase| error.detail.contains(phrase));
        if may_be_resolved {
            let detail =
                format!("{} Another change of this run may resolve that. If not, the apply fails.", error.detail);
            return Diagnostic::warning("The change is checked during the apply", detail);
        }

        if error.detail.contains("rule of namespace") {
            error.detail.push_str(" If this run changes the namespace, name it in depends_on.");
        }
        error
    }
}
