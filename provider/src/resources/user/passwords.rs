//! What a plan says about a user's passwords: that an import replaces one, and which clients lose theirs.
//!
//! The checks of an update compare passwords, so they are left out during an apply and with `-refresh=false`.

use std::collections::BTreeSet;

use lockgate_client::admin::{ScramCredential, ScramMechanism};
use lockgate_client::{Error, Secret};
use lockgate_extensions::PasswordAge;
use lockgate_tfplugin::{AttributePath, Diagnostic, Diagnostics, ResourcePlan};

use super::model::{DEFAULT_ITERATIONS, UserModel};
use crate::cluster::{ClusterAdmin, NewCredential};
use crate::session::{PlanConnection, Session};

/// The passwords that are no longer valid after an apply, each with the name of its credential's mechanism.
type EndedPasswords = BTreeSet<(&'static str, PasswordAge)>;

/// Which of the credential's passwords this is, if any. A cluster that cannot compare passwords gets a login with it.
pub(super) async fn password_age(
    admin: &dyn ClusterAdmin,
    username: &str,
    mechanism: ScramMechanism,
    password: &Secret,
) -> Option<PasswordAge> {
    // A comparison uses the iterations of the stored credential, so these have no effect.
    let credential = NewCredential { mechanism, iterations: DEFAULT_ITERATIONS, password: password.clone() };
    if let Some(requests) = admin.password_requests() {
        match requests.compare(username, &[credential]).await {
            Ok(ages) => return ages.first().copied().flatten(),
            Err(Error::Unsupported { .. }) => {}
            // A login could take the previous password for the current one.
            Err(_) => return None,
        }
    }
    admin.can_log_in(username, mechanism, password).await.then_some(PasswordAge::Current)
}

pub(super) async fn is_current_password(
    admin: &dyn ClusterAdmin,
    username: &str,
    mechanism: ScramMechanism,
    password: &Secret,
) -> bool {
    password_age(admin, username, mechanism, password).await == Some(PasswordAge::Current)
}

/// Checks the update of an existing user. `deleted_mechanisms` are those whose credentials it deletes.
pub(super) async fn check_update(
    session: &Session,
    plan: &ResourcePlan<UserModel>,
    deleted_mechanisms: &[ScramMechanism],
) -> Diagnostics {
    let mut diagnostics = Diagnostics::new();
    let Some(prior) = &plan.prior else { return diagnostics };
    if !plan.has_changes() || !session.ownership().is_planning() {
        return diagnostics;
    }
    let PlanConnection::Ready(connection) = session.plan_connection().await else { return diagnostics };
    let admin = &*connection.admin;

    let username = prior.username.text();
    let planned = &plan.state;
    let has_password = !plan.config.password_wo.is_null() || !plan.config.password.is_null();
    let sets_password = has_password && planned.changes_hash(prior);
    let removes_previous = planned.removes_previous_password(prior);

    let mut ended =
        if planned.mechanisms.is_unknown() { EndedPasswords::new() } else { passwords_of(deleted_mechanisms) };
    let mut changes_password = false;
    // The refresh has reported it if the credentials cannot be read.
    let credentials = admin.cached_credentials(username).await.unwrap_or_default();
    for credential in
        credentials.iter().filter(|credential| planned.parsed_mechanisms().contains(&credential.mechanism))
    {
        let name = credential.mechanism.name();
        let mut same_as = Some(PasswordAge::Current);
        if sets_password {
            same_as = planned_password_age(admin, plan, credential).await;
            let change = credential.change(same_as, planned.iteration_count(), planned.keeps_previous_password());
            changes_password |= !change.is_same_password();
            ended.extend(change.ended_passwords().into_iter().map(|age| (name, age)));

            if change.keep_previous
                && !planned.iterations.is_unknown()
                && let Err(reason) = change.check()
            {
                return Diagnostic::error("The iterations cannot change", reason)
                    .at(AttributePath::root("iterations"))
                    .into();
            }
        }

        let returns_to_previous = same_as == Some(PasswordAge::Previous) && planned.can_reuse_credentials_of(prior);
        if removes_previous && credential.has_previous_password && !returns_to_previous {
            ended.insert((name, PasswordAge::Previous));
        }
    }

    if sets_password && planned.keeps_previous_password() && !admin.is_lockgate() {
        let detail =
            "Only Lockgate keeps a previous password. Remove keep_previous_password to replace the password at once.";
        let error = Diagnostic::error("The cluster cannot keep the previous password", detail);
        return error.at(AttributePath::root("keep_previous_password")).into();
    }
    // Otherwise the plan shows the new version or password, which somebody has changed on purpose.
    let is_first_password = prior.password.is_null() && prior.password_wo_version.is_null();
    let only_hashes_again =
        planned.password == prior.password && planned.password_wo_version == prior.password_wo_version;
    if changes_password && (is_first_password || only_hashes_again) {
        diagnostics.push(changed_password_warning(plan));
    }
    diagnostics.extend(sessions_warning(admin, username, &ended).await);
    diagnostics
}

/// The warning about the clients whose sessions end when these credentials are deleted.
pub(super) async fn deletion_warning(
    session: &Session,
    username: &str,
    mechanisms: &[ScramMechanism],
) -> Option<Diagnostic> {
    // `is_planning` would not help here: Terraform plans the deletion of a removed resource before it refreshes it.
    let PlanConnection::Ready(connection) = session.plan_connection().await else { return None };
    sessions_warning(&*connection.admin, username, &passwords_of(mechanisms)).await
}

/// A password that is known only after the apply counts as a new one.
async fn planned_password_age(
    admin: &dyn ClusterAdmin,
    plan: &ResourcePlan<UserModel>,
    credential: &ScramCredential,
) -> Option<PasswordAge> {
    let password = plan.state.password(&plan.config)?;
    password_age(admin, plan.state.username.text(), credential.mechanism, &password).await
}

fn passwords_of(mechanisms: &[ScramMechanism]) -> EndedPasswords {
    mechanisms.iter().flat_map(|mechanism| PasswordAge::ALL.map(|age| (mechanism.name(), age))).collect()
}

fn changed_password_warning(plan: &ResourcePlan<UserModel>) -> Diagnostic {
    let reason = if plan.state.password(&plan.config).is_some() {
        "The configured password is not the one that the user has"
    } else {
        "The configured password is known only after apply, so it may not be the one that the user has"
    };
    let effect = if plan.state.keeps_previous_password() {
        "The old one stays valid as the previous password."
    } else {
        "Clients with the old one can no longer log in. To prevent that, configure the user's own password, or none, or set \
         keep_previous_password = true."
    };

    let summary = format!("The password of user {:?} changes", plan.state.username.text());
    Diagnostic::warning(summary, format!("{reason}, and the apply sets it. {effect}"))
}

async fn sessions_warning(admin: &dyn ClusterAdmin, username: &str, ended: &EndedPasswords) -> Option<Diagnostic> {
    if ended.is_empty() {
        return None;
    }

    let clients = admin.password_requests()?.clients().await;
    let detail = clients.ended_sessions_warning(username, |credential, age| {
        ended.iter().any(|(ended_credential, ended_age)| *ended_credential == credential && *ended_age == age)
    })?;
    Some(Diagnostic::warning(format!("The apply ends sessions of user {username:?}"), detail))
}
