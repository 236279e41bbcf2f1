//! The requests that set and delete a user's credentials.

use std::collections::BTreeSet;

use lockgate_client::admin::ScramMechanism;
use lockgate_tfplugin::{AttributePath, Diagnostic, PrivateState};

use super::model::{UserModel, object_name};
use super::passwords::is_current_password;
use super::{LAST_RESTORE_MS_KEY, UserResource};
use crate::cluster::{ClusterAdmin, NewCredential};
use crate::ownership::ObjectNames;

pub(super) struct CredentialChanges {
    pub(super) mechanisms_to_set: BTreeSet<ScramMechanism>,
    pub(super) mechanisms_to_delete: Vec<ScramMechanism>,
}

impl UserResource {
    pub(super) fn register_update(
        &self,
        prior: &UserModel,
        planned: &UserModel,
        config: &UserModel,
    ) -> CredentialChanges {
        let ownership = self.session.ownership();
        let released_elsewhere = ownership.register_needed(&prior.object_names(), &planned.object_names());
        let unwanted_credentials = prior.object_names().difference(&planned.object_names()).cloned().collect();
        let kept_by_plan = ObjectNames::new();
        let needed_elsewhere = ownership.release(&unwanted_credentials, &kept_by_plan);

        let mut mechanisms_to_set = planned.mechanisms_to_set(prior, &released_elsewhere);
        let mechanisms_to_delete = planned.mechanisms_to_delete(prior, &needed_elsewhere);

        // Taking the password out of the configuration looks like a change of the password, but the credentials stay as they are.
        let only_forgets_password = released_elsewhere.is_empty()
            && planned.password(config).is_none()
            && planned.can_reuse_credentials_of(prior);
        if only_forgets_password {
            mechanisms_to_set.clear();
        }

        CredentialChanges { mechanisms_to_set, mechanisms_to_delete }
    }
}

/// Notes in the private state that the password was set after the cluster's last restore.
pub(super) async fn with_last_restore(admin: &dyn ClusterAdmin, mut private: PrivateState) -> PrivateState {
    if let Some(last_restore_ms) = admin.last_restore_ms().await {
        private.set(LAST_RESTORE_MS_KEY, last_restore_ms.to_string());
    }
    private
}

pub(super) enum Creation {
    Done,
    ExistsWithOtherPassword,
}

/// Sets the credentials of a new resource.
///
/// Kafka would silently replace the password of an existing user, and lock out its clients. So an existing credential is
/// overwritten only if it has the same password, or if another resource of this apply has released it.
pub(super) async fn create_credentials(
    admin: &dyn ClusterAdmin,
    username: &str,
    credentials: &[NewCredential],
    released_elsewhere: &ObjectNames,
) -> lockgate_client::Result<Creation> {
    let cluster_credentials = admin.credentials(username).await?;
    let mut credentials_to_overwrite = Vec::new();
    let mut credentials_to_add = Vec::new();
    for credential in credentials {
        if cluster_credentials.iter().any(|other| other.mechanism == credential.mechanism) {
            credentials_to_overwrite.push(credential.clone());
        } else {
            credentials_to_add.push(credential.clone());
        }
    }

    for NewCredential { mechanism, password, .. } in &credentials_to_overwrite {
        let is_released = released_elsewhere.contains(&object_name(username, *mechanism));
        if !is_released && !is_current_password(admin, username, *mechanism, password).await {
            return Ok(Creation::ExistsWithOtherPassword);
        }
    }

    if !credentials_to_add.is_empty() {
        admin.create_credentials(username, &credentials_to_add).await?;
    }
    if !credentials_to_overwrite.is_empty() {
        admin.alter_credentials(username, &credentials_to_overwrite, &[]).await?;
    }
    Ok(Creation::Done)
}

/// Sets and deletes credentials of an existing resource, and keeps or removes the previous password.
pub(super) async fn update_credentials(
    admin: &dyn ClusterAdmin,
    prior: &UserModel,
    planned: &UserModel,
    set: &[NewCredential],
    delete: &[ScramMechanism],
) -> lockgate_client::Result<()> {
    let username = planned.username.text();
    // The previous password is removed last, because the new one may be the same. But it must be gone before the iterations
    // change or a mechanism is added.
    let removes_previous = planned.removes_previous_password(prior);
    let removes_first = !planned.can_reuse_credentials_of(prior);
    if removes_previous && removes_first {
        remove_previous_password(admin, prior).await?;
    }

    if !set.is_empty() || !delete.is_empty() {
        match admin.password_requests() {
            Some(requests) if planned.keeps_previous_password() => {
                requests.alter_keeping_previous(username, set, delete).await?
            }
            _ => admin.alter_credentials(username, set, delete).await?,
        }
    }

    if removes_previous && !removes_first {
        remove_previous_password(admin, prior).await?;
    }
    Ok(())
}

async fn remove_previous_password(admin: &dyn ClusterAdmin, user: &UserModel) -> lockgate_client::Result<()> {
    let Some(requests) = admin.password_requests() else { return Ok(()) };
    match requests.remove_previous(user.username.text(), Vec::from_iter(user.parsed_mechanisms())).await {
        // Such a cluster has no previous passwords.
        Err(lockgate_client::Error::Unsupported { .. }) => Ok(()),
        result => result,
    }
}

pub(super) fn lock_name(username: &str) -> String {
    format!("user {username}")
}

/// Builds a credential for each mechanism. Fails if there is a mechanism but no password.
pub(super) fn new_credentials(
    planned: &UserModel,
    config: &UserModel,
    mechanisms: &BTreeSet<ScramMechanism>,
) -> Result<Vec<NewCredential>, Diagnostic> {
    if mechanisms.is_empty() {
        return Ok(Vec::new());
    }

    let password = planned.password(config).ok_or_else(|| {
        let detail = "password_wo is null at apply time, but a password is needed to make this change.";
        Diagnostic::error("A password is needed", detail).at(AttributePath::root("password_wo"))
    })?;
    let iterations = planned.iteration_count();
    Ok(mechanisms
        .iter()
        .map(|&mechanism| NewCredential { mechanism, iterations, password: password.clone() })
        .collect())
}
