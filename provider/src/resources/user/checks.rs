//! The defaults and checks of a planned user that need no request to the cluster, and their errors.

use lockgate_client::admin::ScramMechanism;
use lockgate_tfplugin::{AttributePath, Diagnostic, Diagnostics, ResourcePlan, StringSet};

use super::model::{DEFAULT_ITERATIONS, UserModel};
use crate::resources::{enum_error, invalid_attribute};

const MECHANISMS: [ScramMechanism; 2] = [ScramMechanism::Sha256, ScramMechanism::Sha512];

pub(super) const KAFKA_ITERATION_RANGE: std::ops::RangeInclusive<i64> = 4096..=16384;

pub(super) fn mechanism_errors(mechanisms: &StringSet) -> Diagnostics {
    let mut diagnostics = Diagnostics::new();
    if mechanisms.is_empty() {
        let detail = "mechanisms must name at least one of: SCRAM-SHA-256, SCRAM-SHA-512.";
        diagnostics.push(invalid_attribute("mechanisms", detail));
    }
    let allowed = MECHANISMS.map(ScramMechanism::name);
    for invalid_name in mechanisms.known().filter(|name| !allowed.contains(name)) {
        diagnostics.push(enum_error("mechanisms", invalid_name, &allowed));
    }
    diagnostics
}

const DEFAULT_MECHANISM: ScramMechanism = ScramMechanism::Sha512;

pub(super) fn set_defaults(plan: &mut ResourcePlan<UserModel>) {
    if plan.config.mechanisms.is_null() {
        plan.state.mechanisms = [DEFAULT_MECHANISM.name()].into_iter().collect();
    }
    if plan.config.iterations.is_null() {
        plan.state.iterations = DEFAULT_ITERATIONS.into();
    }
}

/// The error for a change that needs a password when the configuration has none.
pub(super) fn missing_password_error(plan: &ResourcePlan<UserModel>) -> Option<Diagnostic> {
    let has_password = !plan.config.password_wo.is_null() || !plan.config.password.is_null();
    // A replacement needs no check here, because Terraform plans it again as a creation.
    let is_replacement = !plan.requires_replace.is_empty();
    if has_password || !plan.has_changes() || is_replacement {
        return None;
    }

    let reason = match &plan.prior {
        None => "A new user needs a password.",
        // The mechanisms are null after an import that could not connect. That failure has an error of its own.
        Some(prior) if prior.mechanisms.is_null() => return None,
        Some(prior) if !plan.state.parsed_mechanisms().is_subset(&prior.parsed_mechanisms()) => {
            "Adding a mechanism needs the password."
        }
        Some(prior) if plan.state.iterations != prior.iterations => "Changing iterations needs the password.",
        Some(_) => return None,
    };

    let detail = format!("{reason} Set password_wo (and password_wo_version).");
    Some(Diagnostic::error("A password is needed", detail).at(AttributePath::root("password_wo")))
}

pub(super) fn existing_user_error(username: &str) -> Diagnostic {
    let detail = format!(
        "User {username:?} already exists, and creating it would replace its password: the configured one differs, or \
         cannot be compared. To manage it here, import it: terraform import ADDRESS {username}"
    );
    Diagnostic::error("The user already exists", detail).at(AttributePath::root("username"))
}

pub(super) fn removed_elsewhere_error(username: &str) -> Diagnostic {
    let detail = format!(
        "Another resource of the configuration also manages the user {username:?}, and its destruction would delete the \
         user. Remove that resource from the state instead: with a removed block and lifecycle {{ destroy = false }}, or \
         with terraform state rm."
    );
    Diagnostic::error("The user belongs to two resources", detail).at(AttributePath::root("username"))
}

pub(super) fn restored_password_warning(user: &UserModel) -> Diagnostic {
    let remedy = if user.password.is_null() { "change" } else { "move it to password_wo, and add" };
    let detail = format!(
        "The cluster was restored from a backup, and the configured password is not the user's. Unless that differs in \
         each run, the user has its password from the time of the backup. To set the \
         configured one, {remedy} password_wo_version."
    );
    Diagnostic::warning(format!("User {:?} may have an old password", user.username.text()), detail)
}
