//! The parts of a user's plan that ask the cluster, or that concern other resources.

use lockgate_client::admin::ScramMechanism;
use lockgate_client::{FIRST_USERS, Secret};
use lockgate_tfplugin::{AttributePath, Diagnostic, PrivateState, ResourcePlan};

use super::checks::{removed_elsewhere_error, restored_password_warning};
use super::model::{UserModel, object_name};
use super::passwords::{deletion_warning, is_current_password};
use super::{LAST_RESTORE_MS_KEY, UserResource};
use crate::cluster::ClusterAdmin;
use crate::ownership::ObjectNames;
use crate::session::PlanConnection;

impl UserResource {
    /// Names the clients of a user that is deleted, except for the credentials that another resource keeps.
    pub(super) async fn ended_sessions_warning(
        &self,
        user: &UserModel,
        kept_credentials: &ObjectNames,
    ) -> Option<Diagnostic> {
        let username = user.username.text();
        let mut mechanisms = Vec::from_iter(user.parsed_mechanisms());
        mechanisms.retain(|mechanism| !kept_credentials.contains(&object_name(username, *mechanism)));
        deletion_warning(&self.session, username, &mechanisms).await
    }

    /// Registers a new user's password. Checks the takeover if another resource has planned to remove the credentials.
    pub(super) async fn plan_creation(&self, plan: &ResourcePlan<UserModel>) -> Option<Diagnostic> {
        let ownership = self.session.ownership();
        let planned_credentials = plan.state.object_names();
        let is_takeover = ownership.is_removal_planned(&planned_credentials);

        let password = plan.state.password(&plan.config);
        ownership.plan_password(&planned_credentials, password.as_ref());
        if is_takeover { self.takeover_error(&plan.state, password).await } else { None }
    }

    /// The error if another resource has planned to remove the credentials of an unchanged one. Terraform does not apply an
    /// unchanged resource, so it could not set them again.
    pub(super) fn lost_credentials_error(&self, plan: &ResourcePlan<UserModel>) -> Option<Diagnostic> {
        let is_removed = self.session.ownership().is_removal_planned(&plan.state.object_names());
        if is_removed && !plan.has_changes() { Some(removed_elsewhere_error(plan.state.username.text())) } else { None }
    }

    /// Checks the takeover if another resource has planned to create credentials that this plan gives up.
    pub(super) async fn released_credentials_error(&self, plan: &ResourcePlan<UserModel>) -> Option<Diagnostic> {
        let prior = plan.prior.as_ref()?;
        let released_credentials = prior.object_names().difference(&plan.state.object_names()).cloned().collect();
        let creation = self.session.ownership().planned_password(&released_credentials)?;
        self.takeover_error(prior, creation.password).await
    }

    /// Warns if the configured password no longer works after the cluster was restored from a backup. Without a restore
    /// it is not compared, because an ephemeral password may differ in each run.
    pub(super) async fn check_restored_password(
        &self,
        plan: &ResourcePlan<UserModel>,
        private: &PrivateState,
    ) -> Option<Diagnostic> {
        let prior = plan.prior.as_ref()?;
        // The check needs the cluster, so it is left out during an apply and with `-refresh=false`.
        if !self.session.ownership().is_planning() {
            return None;
        }
        let password = plan.state.password(&plan.config)?;

        let PlanConnection::Ready(connection) = self.session.plan_connection().await else { return None };
        let last_restore_ms = connection.admin.last_restore_ms().await?.to_string();
        let was_set_after_restore = private.get(LAST_RESTORE_MS_KEY) == Some(&last_restore_ms);
        if plan.state.changes_hash(prior) || was_set_after_restore {
            return None;
        }

        // One match is enough. Where a comparison needs a login, the listener may offer only one of the mechanisms.
        for mechanism in prior.parsed_mechanisms() {
            if is_current_password(&*connection.admin, prior.username.text(), mechanism, &password).await {
                return None;
            }
        }
        Some(restored_password_warning(prior))
    }

    /// Warns if the user to delete is the one that the provider logs in as.
    pub(super) async fn own_login_warning(&self, deleted_user: &UserModel) -> Option<Diagnostic> {
        let username = deleted_user.username.text();
        let connection = self.session.plan_connection().await;
        let provider_username = connection.client()?.profile().username()?;
        if provider_username != username {
            return None;
        }

        let detail = format!(
            "Without the user {username:?}, the rest of this apply and later runs may fail to log in. Give the provider \
             another login first."
        );
        Some(Diagnostic::warning("The provider deletes the user that it logs in as", detail))
    }

    /// Whether the cluster itself has created this user, as only Lockgate does. Without a connection, the answer is `false`.
    async fn is_created_by_cluster(&self, username: &str) -> bool {
        if !FIRST_USERS.contains(&username) {
            return false;
        }

        let PlanConnection::Ready(connection) = self.session.plan_connection().await else { return false };
        connection.admin.is_lockgate()
    }

    /// The error for deleting a protected user. Without the attribute, only the users that Lockgate itself creates are protected.
    pub(super) async fn deletion_protection_error(&self, prior: &UserModel) -> Option<Diagnostic> {
        let username = prior.username.text();
        let is_protected_by_default =
            prior.deletion_protection.known().is_none() && self.is_created_by_cluster(username).await;
        let is_protected = prior.deletion_protection.is_true() || is_protected_by_default;
        if !is_protected {
            return None;
        }

        let reason = if is_protected_by_default {
            " The cluster itself created this user, and an administrator may need it to log in."
        } else {
            ""
        };
        let detail = format!(
            "User {username:?} has deletion protection, so nothing may destroy or replace it.{reason} To keep the user and only \
             stop managing it, use a removed block with lifecycle {{ destroy = false }}. If you really want to delete it, set \
             deletion_protection = false, apply, and then remove it."
        );
        Some(Diagnostic::error("The user is protected from deletion", detail))
    }

    /// The error when one resource gives up a user and another one creates it with another password. Terraform may apply them in
    /// any order, which works only with the password that the user has.
    pub(super) async fn takeover_error(&self, user: &UserModel, password: Option<Secret>) -> Option<Diagnostic> {
        let username = user.username.text();
        let PlanConnection::Ready(connection) = self.session.plan_connection().await else { return None };
        let credentials = connection.admin.credentials(username).await.ok()?;
        let mechanisms = user.parsed_mechanisms();
        let existing_mechanisms: Vec<_> = credentials
            .iter()
            .map(|credential| credential.mechanism)
            .filter(|mechanism| mechanisms.contains(mechanism))
            .collect();
        if has_password(&*connection.admin, username, &existing_mechanisms, password).await {
            return None;
        }

        let detail = format!(
            "One resource of the configuration deletes the user {username:?}, and another one creates it. Terraform may \
             do both in any order, so both need the same password, but the new one differs or cannot be compared. \
             If it is the same user at another address, use a moved block or \
             terraform state mv; with for_each instead of count, addresses do not depend on the order of a list."
        );
        Some(Diagnostic::error("The user belongs to two resources", detail).at(AttributePath::root("username")))
    }
}

/// Whether this is the user's password for all of these mechanisms.
///
/// `password` is `None` if it is known only after apply. It cannot be tried, so it passes only if there is no mechanism to try.
async fn has_password(
    admin: &dyn ClusterAdmin,
    username: &str,
    mechanisms: &[ScramMechanism],
    password: Option<Secret>,
) -> bool {
    let Some(password) = password else { return mechanisms.is_empty() };
    for mechanism in mechanisms {
        if !is_current_password(admin, username, *mechanism, &password).await {
            return false;
        }
    }
    true
}
