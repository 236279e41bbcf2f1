//! `lockgate_user`: a user's SCRAM credentials.
//!
//! Kafka never returns a password, so a change of it outside of Terraform cannot be seen. The password is set when the user is
//! created, and whenever it changes in the configuration. After a restore from a backup, a plan compares it.
//!
//! A user has one credential for each SCRAM mechanism, which stays as long as any resource lists it; see
//! [`crate::ownership`]. In a *takeover*, one resource gives up a credential and another one creates it in the same
//! apply.
//!
//! Renaming a resource without a `moved` block is such a takeover. Terraform may apply its two halves in either order:
//!
//! - Deletion first: the credential is deleted. The new resource finds it in `released_elsewhere`, and sets it again.
//! - Creation first: the credential exists, so the new resource has to have its password to be allowed to take it.
//!   The old resource then finds it in `needed_elsewhere`, and leaves it.
//!
//! The second order fails with another password, so the plan already refuses that, in `takeover_error`.

mod apply;
mod checks;
pub(super) mod model;
mod passwords;
mod plan;
#[cfg(test)]
mod tests;

use lockgate_client::ErrorCode;
use lockgate_client::admin::ScramMechanism;
use lockgate_tfplugin::{
    AttributePath, Diagnostic, Diagnostics, Field, PrivateState, Resource, ResourceOutcome, ResourcePlan, Schema,
};
use tonic::async_trait;

use self::apply::{
    Creation, CredentialChanges, create_credentials, lock_name, new_credentials, update_credentials, with_last_restore,
};
use self::checks::{
    KAFKA_ITERATION_RANGE, existing_user_error, mechanism_errors, missing_password_error, set_defaults,
};
use self::model::{UserModel, object_name, refreshed_state, schema};
use self::passwords::check_update;
use super::{
    connection_for_change, connection_for_read, invalid_attribute, plan_objects, private_state, read_error,
    request_error, unreachable_warning,
};
use crate::ownership::{ObjectNames, kept_objects, store_kept_objects};
use crate::password::password_from_file_warning;
use crate::session::{ChangeKind, Session};

/// When the password is set, the private state gets the time of the cluster's last restore from a backup.
/// If the cluster later reports another time, a restore may have brought back an older password.
const LAST_RESTORE_MS_KEY: &str = "restored_ms";

pub(crate) struct UserResource {
    session: Session,
}

#[async_trait]
impl Resource for UserResource {
    type Model = UserModel;

    fn type_name(&self) -> &'static str {
        "lockgate_user"
    }

    fn schema(&self) -> Schema {
        schema()
    }

    fn validate(&self, config: &UserModel) -> Diagnostics {
        let mut diagnostics = Diagnostics::new();
        for (attribute, field) in
            [("username", &config.username), ("password", &config.password), ("password_wo", &config.password_wo)]
        {
            if field.as_str() == Some("") {
                diagnostics.push(invalid_attribute(attribute, format!("{attribute} must not be empty.")));
            }
        }
        for (attribute, field) in [("password", &config.password), ("password_wo", &config.password_wo)] {
            diagnostics.extend(password_from_file_warning(field, AttributePath::root(attribute)));
        }

        if let Some(number) = config.iterations.known()
            && number.as_i64().is_none_or(|count| !KAFKA_ITERATION_RANGE.contains(&count))
        {
            let least = KAFKA_ITERATION_RANGE.start();
            let most = KAFKA_ITERATION_RANGE.end();
            let detail = format!("iterations must be a whole number from {least} to {most}.");
            diagnostics.push(invalid_attribute("iterations", detail));
        }

        if !config.password.is_null() && !config.password_wo.is_null() {
            let detail = "password and password_wo are mutually exclusive. Keep password_wo.";
            diagnostics.push(invalid_attribute("password", detail));
        }
        if !config.password_wo_version.is_null() && config.password_wo.is_null() {
            let detail = "password_wo_version requires password_wo.";
            diagnostics.push(invalid_attribute("password_wo_version", detail));
        }

        if let Some(mechanisms) = config.mechanisms.known() {
            diagnostics.extend(mechanism_errors(mechanisms));
        }
        diagnostics
    }

    fn upgrade(&self, state: UserModel) -> UserModel {
        self.register_holder(state)
    }

    async fn plan(&self, plan: &mut ResourcePlan<UserModel>, private: &mut PrivateState) -> Diagnostics {
        if plan.is_create() {
            set_defaults(plan);
        }
        let mut diagnostics = Diagnostics::from(missing_password_error(plan));
        diagnostics.extend(unreachable_warning(&self.session, plan).await);

        let replaced_user = if plan.requires_replace.is_empty() { None } else { plan.prior.as_ref() };
        if let Some(prior) = replaced_user {
            let error = self.deletion_protection_error(prior).await;
            diagnostics.extend(error.map(|error| error.at(AttributePath::root("username"))));
            diagnostics.extend(self.own_login_warning(prior).await);
            diagnostics.extend(self.ended_sessions_warning(prior, &ObjectNames::new()).await);
        } else {
            diagnostics.extend(self.check_restored_password(plan, private).await);
        }

        let changed_attributes: &[&str] = if plan.changes(|user| &user.mechanisms) { &["mechanisms"] } else { &[] };
        plan_objects(&self.session, plan, private, UserModel::object_names, changed_attributes);
        if plan.is_create() {
            diagnostics.extend(self.plan_creation(plan).await);
        } else {
            diagnostics.extend(self.lost_credentials_error(plan));
            diagnostics.extend(self.released_credentials_error(plan).await);
        }

        if let Some(prior) = &plan.prior
            && plan.requires_replace.is_empty()
        {
            let deleted_mechanisms = plan.state.mechanisms_to_delete(prior, &kept_objects(private));
            diagnostics.extend(check_update(&self.session, plan, &deleted_mechanisms).await);
        }
        diagnostics
    }

    async fn plan_destroy(&self, prior: &UserModel, private: &mut PrivateState) -> Diagnostics {
        if let Some(error) = self.deletion_protection_error(prior).await {
            return error.into();
        }

        let ownership = self.session.ownership();
        let credentials = prior.object_names();
        let credentials_to_keep = ownership.plan_destruction(&credentials);
        store_kept_objects(private, &credentials_to_keep);

        if let Some(creation) = ownership.planned_password(&credentials) {
            // Another resource has planned to create these credentials, so this is a takeover.
            return self.takeover_error(prior, creation.password).await.into();
        }

        let mut diagnostics = Diagnostics::from(self.ended_sessions_warning(prior, &credentials_to_keep).await);
        let deletes_all_credentials = credentials_to_keep.is_empty();
        if deletes_all_credentials {
            diagnostics.extend(self.own_login_warning(prior).await);
        }
        diagnostics
    }

    async fn read(&self, state: UserModel, private: PrivateState) -> ResourceOutcome<UserModel> {
        let connection = match connection_for_read(&self.session, &state, &private).await {
            Ok(connection) => connection,
            Err(outcome) => return *outcome,
        };

        match connection.admin.cached_credentials(state.username.text()).await {
            Ok(cluster_credentials) => {
                let is_import = state.mechanisms.is_null();
                let mut new_state = refreshed_state(state, &cluster_credentials);
                if is_import {
                    // Terraform does not upgrade an imported state, so its credentials are registered here.
                    new_state = new_state.map(|state| self.register_holder(state));
                }
                ResourceOutcome::new(new_state, private_state(&connection, private))
            }
            Err(error) => {
                let error = read_error(&format!("user {:?}", state.username.text()), &error);
                ResourceOutcome::new(Some(state), private).with(error)
            }
        }
    }

    async fn create(&self, planned: UserModel, config: UserModel) -> ResourceOutcome<UserModel> {
        let username = planned.username.text();
        let action = format!("create user {username:?}");
        let connection =
            match connection_for_change(&self.session, ChangeKind::CreateOrUpdate, &action, &PrivateState::default())
                .await
            {
                Ok(connection) => connection,
                Err(error) => return ResourceOutcome::not_created(error),
            };

        let credentials = match new_credentials(&planned, &config, &planned.parsed_mechanisms()) {
            Ok(credentials) => credentials,
            Err(error) => return ResourceOutcome::not_created(error),
        };

        let ownership = self.session.ownership();
        let _guard = ownership.lock_object(lock_name(username)).await;
        let released_elsewhere = ownership.register_created(&planned.object_names());
        let mut result = create_credentials(&*connection.admin, username, &credentials, &released_elsewhere).await;
        if result.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::DuplicateResource)) {
            // Another apply has just created the user. A second attempt succeeds if the password is the same.
            result = create_credentials(&*connection.admin, username, &credentials, &released_elsewhere).await;
        }

        match result {
            Ok(Creation::Done) => {
                let private = private_state(&connection, PrivateState::default());
                ResourceOutcome::new(Some(planned), with_last_restore(&*connection.admin, private).await)
            }
            Ok(Creation::ExistsWithOtherPassword) => ResourceOutcome::not_created(existing_user_error(username)),
            Err(error) => ResourceOutcome::not_created(request_error(&action, &error)),
        }
    }

    async fn update(
        &self,
        prior: UserModel,
        planned: UserModel,
        config: UserModel,
        mut private: PrivateState,
    ) -> ResourceOutcome<UserModel> {
        let username = planned.username.text();
        let action = format!("update user {username:?}");

        let _guard = self.session.ownership().lock_object(lock_name(username)).await;
        // The plan's list of credentials to keep is only for a removal, so an update clears it.
        store_kept_objects(&mut private, &ObjectNames::new());
        let CredentialChanges { mechanisms_to_set, mechanisms_to_delete } =
            self.register_update(&prior, &planned, &config);
        if mechanisms_to_set.is_empty() && mechanisms_to_delete.is_empty() && !planned.removes_previous_password(&prior)
        {
            return ResourceOutcome::new(Some(planned), private);
        }

        let connection = match connection_for_change(&self.session, ChangeKind::CreateOrUpdate, &action, &private).await
        {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(Some(prior), private).with(error),
        };
        let credentials_to_set = match new_credentials(&planned, &config, &mechanisms_to_set) {
            Ok(credentials) => credentials,
            Err(error) => return ResourceOutcome::new(Some(prior), private).with(error),
        };

        match update_credentials(&*connection.admin, &prior, &planned, &credentials_to_set, &mechanisms_to_delete).await
        {
            Ok(()) if planned.changes_hash(&prior) && !credentials_to_set.is_empty() => {
                ResourceOutcome::new(Some(planned), with_last_restore(&*connection.admin, private).await)
            }
            Ok(()) => ResourceOutcome::new(Some(planned), private),
            Err(error) => ResourceOutcome::new(Some(prior), private).with(request_error(&action, &error)),
        }
    }

    async fn delete(&self, prior: UserModel, private: PrivateState) -> ResourceOutcome<UserModel> {
        let username = prior.username.text().to_owned();
        let action = format!("delete user {username:?}");
        let connection = match connection_for_change(&self.session, ChangeKind::Delete, &action, &private).await {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(Some(prior), private).with(error),
        };

        // The plan's check is repeated here, because Terraform does not call `plan_destroy` for `-replace`.
        if let Some(error) = self.deletion_protection_error(&prior).await {
            return ResourceOutcome::new(Some(prior), private).with(error);
        }

        let ownership = self.session.ownership();
        let _guard = ownership.lock_object(lock_name(&username)).await;
        // The credentials are read first, because deleting one that does not exist fails the whole request.
        let cluster_credentials = match connection.admin.credentials(&username).await {
            Ok(credentials) => credentials,
            Err(error) => return ResourceOutcome::new(Some(prior), private).with(request_error(&action, &error)),
        };

        let own_credentials = prior.object_names();
        let needed_elsewhere = ownership.release(&own_credentials, &kept_objects(&private));
        let mut mechanisms_to_delete = Vec::new();
        for credential in &cluster_credentials {
            let name = object_name(&username, credential.mechanism);
            if own_credentials.contains(&name) && !needed_elsewhere.contains(&name) {
                mechanisms_to_delete.push(credential.mechanism);
            }
        }
        if mechanisms_to_delete.is_empty() {
            return ResourceOutcome::deleted();
        }

        match connection.admin.alter_credentials(&username, &[], &mechanisms_to_delete).await {
            Ok(()) => ResourceOutcome::deleted(),
            Err(error) if error.is_not_found() => ResourceOutcome::deleted(),
            Err(error) => ResourceOutcome::new(Some(prior), private).with(request_error(&action, &error)),
        }
    }

    async fn import(&self, id: &str) -> Result<UserModel, Diagnostic> {
        let mut username = id;
        let mut mechanisms = Field::Null;
        // A | that is not followed by a mechanism is part of the name.
        if let Some((name, suffix)) = id.rsplit_once('|')
            && let Ok(mechanism) = suffix.parse::<ScramMechanism>()
        {
            username = name;
            mechanisms = [mechanism.name()].into_iter().collect();
        }

        if username.is_empty() {
            let detail = "The id of a user is its name, or name|MECHANISM for one of its mechanisms.";
            return Err(Diagnostic::invalid_import_id(detail));
        }
        Ok(UserModel { username: username.into(), mechanisms, ..UserModel::default() })
    }
}

impl UserResource {
    pub(crate) fn new(session: Session) -> Self {
        Self { session }
    }

    /// Tells [`crate::ownership`] that the resource holds the credentials of this state. Returns the state to plan from.
    fn register_holder(&self, state: UserModel) -> UserModel {
        let removed_elsewhere = self.session.ownership().register_holder(&state.object_names());
        if removed_elsewhere.is_empty() {
            return state;
        }

        // Another resource plans to delete the user. Forgetting the password makes Terraform plan to set it again.
        UserModel { password: Field::Null, password_wo_version: Field::Null, ..state }
    }
}
