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

use std::collections::BTreeSet;

use lockgate_client::admin::{ScramCredential, ScramMechanism};
use lockgate_client::{ErrorCode, FIRST_USERS, Secret};
use lockgate_tfplugin::{
    Attribute, AttributePath, Diagnostic, Diagnostics, Field, Number, PrivateState, Resource, ResourceOutcome,
    ResourcePlan, Schema, StringSet, Type, model,
};
use tonic::async_trait;

use super::user_passwords::{check_update, deletion_warning, is_current_password};
use super::user_plan::{
    DEFAULT_ITERATIONS, existing_user_error, missing_password_error, removed_elsewhere_error,
    restored_password_warning, set_defaults,
};
use super::{
    connection_for_change, connection_for_read, enum_error, invalid_attribute, plan_objects, private_state, read_error,
    request_error, unreachable_warning,
};
use crate::cluster::{ClusterAdmin, NewCredential};
use crate::ownership::{ObjectNames, kept_objects, store_kept_objects};
use crate::password::password_from_file_warning;
use crate::session::{ChangeKind, PlanConnection, Session};

const MECHANISMS: [ScramMechanism; 2] = [ScramMechanism::Sha256, ScramMechanism::Sha512];

/// The numbers of iterations that Kafka accepts.
const ITERATIONS: std::ops::RangeInclusive<i64> = 4096..=16384;

/// A key in the private state. When the password is set, it gets the time of the cluster's last restore from a backup.
/// If the cluster later reports another time, a restore may have brought back an older password.
const RESTORED_MS: &str = "restored_ms";

model! {
    pub(crate) struct UserModel {
        username: Field<String>,
        mechanisms: Field<StringSet>,
        iterations: Field<Number>,
        password_wo: Field<String>,
        password_wo_version: Field<Number>,
        password: Field<String>,
        keep_previous_password: Field<bool>,
        deletion_protection: Field<bool>,
    }
}

fn schema() -> Schema {
    Schema::new(
        "A user with a password, for SASL/SCRAM. Use `password_wo`, which is stored neither in plan nor in state. A plan \
         names the clients whose sessions end with a password, and warns if an import replaces one. If the cluster was restored \
         from a backup since the password was set, each plan compares it, and warns if it differs.",
        vec![
            Attribute::required(
                "username",
                Type::String,
                "Name of the user, not empty. In ACLs the principal is `User:` and this name.",
            )
            .replaces(),
            Attribute::optional(
                "mechanisms",
                Type::string_set(),
                "The mechanisms that the user can log in with: `SCRAM-SHA-256`, `SCRAM-SHA-512` or both. Default \
                 `SCRAM-SHA-512`. Adding one needs the password.",
            )
            .or_computed()
            .keeps_prior(),
            Attribute::optional(
                "iterations",
                Type::Number,
                "Iterations of the password's hash, a whole number from 4096 to 16384. Default `8192`. A change needs the \
                 password.",
            )
            .or_computed()
            .keeps_prior(),
            Attribute::optional(
                "password_wo",
                Type::String,
                "The password. Write-only: it is stored neither in plan nor in state. It is set when the user is created, and \
                 when `password_wo_version` changes. Needs Terraform 1.11 or later.",
            )
            .sensitive()
            .write_only(),
            Attribute::optional(
                "password_wo_version",
                Type::Number,
                "Any number. Change it to set a new `password_wo`, because Terraform cannot see that a write-only value has \
                 changed. Only with `password_wo`.",
            ),
            Attribute::optional(
                "password",
                Type::String,
                "The password, stored in the state: prefer `password_wo`. Not empty; excludes `password_wo`.",
            )
            .sensitive(),
            Attribute::optional(
                "keep_previous_password",
                Type::Bool,
                "While it is `true`, a password that is replaced stays valid as the previous one, in place of an earlier one. \
                 Without it, the apply removes the previous password and ends its sessions. `iterations` cannot change and no \
                 mechanism can be added while there is a previous password. Lockgate only.",
            ),
            Attribute::optional(
                "deletion_protection",
                Type::Bool,
                "Refuses every plan and apply that would delete the user. To delete it, first apply with `false`. If it is not \
                 set, only `admin` and `terraform` of a Lockgate cluster are protected: the cluster itself creates these \
                 users, and without them no administrator can log in.",
            ),
        ],
    )
}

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
            && number.as_i64().is_none_or(|count| !ITERATIONS.contains(&count))
        {
            let least = ITERATIONS.start();
            let most = ITERATIONS.end();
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

    /// Terraform passes every stored state through here before it plans, so this is where its credentials are registered.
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

        // This registers the planned credentials. An update that gives up one which another resource lists may become a replacement.
        let changes = [("mechanisms", plan.changes(|user| &user.mechanisms))];
        plan_objects(&self.session, plan, private, UserModel::object_names, &changes);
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
        // The credentials that another resource lists are noted in the private state, where `delete` finds them.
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
        let what = format!("create user {username:?}");
        let connection =
            match connection_for_change(&self.session, ChangeKind::CreateOrUpdate, &what, &PrivateState::default())
                .await
            {
                Ok(connection) => connection,
                Err(error) => return failed_creation(error),
            };

        let credentials = match new_credentials(&planned, &config, &planned.parsed_mechanisms()) {
            Ok(credentials) => credentials,
            Err(error) => return failed_creation(error),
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
            Ok(Creation::OtherPassword) => failed_creation(existing_user_error(username)),
            Err(error) => failed_creation(request_error(&what, &error)),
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
        let what = format!("update user {username:?}");

        let _guard = self.session.ownership().lock_object(lock_name(username)).await;
        // The plan's list of credentials to keep is only for a removal, so an update clears it.
        store_kept_objects(&mut private, &ObjectNames::new());
        let CredentialChanges { mechanisms_to_set, mechanisms_to_delete } =
            self.register_update(&prior, &planned, &config);
        if mechanisms_to_set.is_empty() && mechanisms_to_delete.is_empty() && !planned.removes_previous_password(&prior)
        {
            return ResourceOutcome::new(Some(planned), private);
        }

        let connection = match connection_for_change(&self.session, ChangeKind::CreateOrUpdate, &what, &private).await {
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
            Err(error) => ResourceOutcome::new(Some(prior), private).with(request_error(&what, &error)),
        }
    }

    async fn delete(&self, prior: UserModel, private: PrivateState) -> ResourceOutcome<UserModel> {
        let username = prior.username.text().to_owned();
        let what = format!("delete user {username:?}");
        let connection = match connection_for_change(&self.session, ChangeKind::Delete, &what, &private).await {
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
            Err(error) => return ResourceOutcome::new(Some(prior), private).with(request_error(&what, &error)),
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
            Err(error) => ResourceOutcome::new(Some(prior), private).with(request_error(&what, &error)),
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

struct CredentialChanges {
    mechanisms_to_set: BTreeSet<ScramMechanism>,
    mechanisms_to_delete: Vec<ScramMechanism>,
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

    /// Tells [`crate::ownership`] which credentials an update needs and gives up.
    fn register_update(&self, prior: &UserModel, planned: &UserModel, config: &UserModel) -> CredentialChanges {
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

    /// Names the clients of a user that is deleted, except for the credentials that another resource keeps.
    async fn ended_sessions_warning(&self, user: &UserModel, kept_credentials: &ObjectNames) -> Option<Diagnostic> {
        let username = user.username.text();
        let mut mechanisms = Vec::from_iter(user.parsed_mechanisms());
        mechanisms.retain(|mechanism| !kept_credentials.contains(&object_name(username, *mechanism)));
        deletion_warning(&self.session, username, &mechanisms).await
    }

    /// Registers a new user's password. Checks the takeover if another resource has planned to remove the credentials.
    async fn plan_creation(&self, plan: &ResourcePlan<UserModel>) -> Option<Diagnostic> {
        let ownership = self.session.ownership();
        let planned_credentials = plan.state.object_names();
        let is_takeover = ownership.is_removal_planned(&planned_credentials);

        let password = plan.state.password(&plan.config);
        ownership.plan_password(&planned_credentials, password.as_ref());
        if is_takeover { self.takeover_error(&plan.state, password).await } else { None }
    }

    /// The error if another resource has planned to remove the credentials of an unchanged one. Terraform does not apply an
    /// unchanged resource, so it could not set them again.
    fn lost_credentials_error(&self, plan: &ResourcePlan<UserModel>) -> Option<Diagnostic> {
        let is_removed = self.session.ownership().is_removal_planned(&plan.state.object_names());
        if is_removed && !plan.has_changes() { Some(removed_elsewhere_error(plan.state.username.text())) } else { None }
    }

    /// Checks the takeover if another resource has planned to create credentials that this plan gives up.
    async fn released_credentials_error(&self, plan: &ResourcePlan<UserModel>) -> Option<Diagnostic> {
        let prior = plan.prior.as_ref()?;
        let released_credentials = prior.object_names().difference(&plan.state.object_names()).cloned().collect();
        let creation = self.session.ownership().planned_password(&released_credentials)?;
        self.takeover_error(prior, creation.password).await
    }

    /// Warns if the configured password no longer works after the cluster was restored from a backup. Without a restore
    /// it is not compared, because an ephemeral password may differ in each run.
    async fn check_restored_password(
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
        let restored_ms = connection.admin.restored_ms().await?.to_string();
        let was_set_after_restore = private.get(RESTORED_MS) == Some(&restored_ms);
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
    async fn own_login_warning(&self, deleted_user: &UserModel) -> Option<Diagnostic> {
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
    async fn deletion_protection_error(&self, prior: &UserModel) -> Option<Diagnostic> {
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
    async fn takeover_error(&self, user: &UserModel, password: Option<Secret>) -> Option<Diagnostic> {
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

impl UserModel {
    pub(super) fn parsed_mechanisms(&self) -> BTreeSet<ScramMechanism> {
        let names = self.mechanisms.known_elements();
        names.filter_map(|name| name.parse().ok()).collect()
    }

    /// The names under which [`crate::ownership`] tracks the user's credentials. Empty while the user's name is unknown.
    fn object_names(&self) -> ObjectNames {
        let Some(username) = self.username.as_str() else { return ObjectNames::new() };
        self.parsed_mechanisms().into_iter().map(|mechanism| object_name(username, mechanism)).collect()
    }

    /// Whether the password has to be hashed and set again.
    pub(super) fn changes_hash(&self, prior: &Self) -> bool {
        self.password != prior.password
            || self.password_wo_version != prior.password_wo_version
            || self.iterations != prior.iterations
    }

    pub(super) fn iteration_count(&self) -> i32 {
        self.iterations.as_i64().and_then(|count| i32::try_from(count).ok()).unwrap_or(DEFAULT_ITERATIONS)
    }

    pub(super) fn keeps_previous_password(&self) -> bool {
        self.keep_previous_password.is_true()
    }

    /// A refresh sets the attribute if the user has a previous password, so a prior state without it has nothing to remove.
    pub(super) fn removes_previous_password(&self, prior: &Self) -> bool {
        prior.keeps_previous_password() && !self.keeps_previous_password()
    }

    /// Whether the plan adds no mechanism, and keeps the number of iterations.
    pub(super) fn can_reuse_credentials_of(&self, prior: &Self) -> bool {
        self.parsed_mechanisms().is_subset(&prior.parsed_mechanisms()) && self.iterations == prior.iterations
    }

    /// The planned mechanisms whose credentials an update has to set. If the hash changes, these are all of them. Otherwise they
    /// are the new ones, and those that another resource has released and may have deleted.
    fn mechanisms_to_set(&self, prior: &Self, released_elsewhere: &ObjectNames) -> BTreeSet<ScramMechanism> {
        if self.changes_hash(prior) {
            return self.parsed_mechanisms();
        }

        let prior_mechanisms = prior.parsed_mechanisms();
        let mut mechanisms = BTreeSet::new();
        for mechanism in self.parsed_mechanisms() {
            let is_new = !prior_mechanisms.contains(&mechanism);
            let may_be_deleted = released_elsewhere.contains(&object_name(self.username.text(), mechanism));
            if is_new || may_be_deleted {
                mechanisms.insert(mechanism);
            }
        }
        mechanisms
    }

    /// The prior mechanisms that this plan no longer lists, except those whose credentials another resource needs.
    fn mechanisms_to_delete(&self, prior: &Self, needed_elsewhere: &ObjectNames) -> Vec<ScramMechanism> {
        prior
            .parsed_mechanisms()
            .difference(&self.parsed_mechanisms())
            .copied()
            .filter(|&mechanism| !needed_elsewhere.contains(&object_name(self.username.text(), mechanism)))
            .collect()
    }

    /// The password of a planned user, if it is known. A write-only password is only in `config`, and never in the plan.
    pub(super) fn password(&self, config: &Self) -> Option<Secret> {
        config.password_wo.as_str().or_else(|| self.password.as_str()).map(Secret::from)
    }
}

fn mechanism_errors(mechanisms: &StringSet) -> Diagnostics {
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

/// Notes in the private state that the password was set after the cluster's last restore.
async fn with_last_restore(admin: &dyn ClusterAdmin, mut private: PrivateState) -> PrivateState {
    if let Some(restored_ms) = admin.restored_ms().await {
        private.set(RESTORED_MS, restored_ms.to_string());
    }
    private
}

fn failed_creation(error: Diagnostic) -> ResourceOutcome<UserModel> {
    ResourceOutcome::new(None, PrivateState::default()).with(error)
}

enum Creation {
    Done,
    /// The user exists with another password, and was not changed.
    OtherPassword,
}

/// Sets the credentials of a new resource.
///
/// Kafka would silently replace the password of an existing user, and lock out its clients. So an existing credential is
/// overwritten only if it has the same password, or if another resource of this apply has released it.
async fn create_credentials(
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
            return Ok(Creation::OtherPassword);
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
async fn update_credentials(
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
        match admin.passwords() {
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
    let Some(requests) = admin.passwords() else { return Ok(()) };
    match requests.remove_previous(user.username.text(), Vec::from_iter(user.parsed_mechanisms())).await {
        // Such a cluster has no previous passwords.
        Err(lockgate_client::Error::Unsupported { .. }) => Ok(()),
        result => result,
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

/// The name of a credential among the objects that resources share.
fn object_name(username: &str, mechanism: ScramMechanism) -> String {
    format!("user {} {username}", mechanism.name())
}

/// The name of the lock that covers all credentials of a user.
fn lock_name(username: &str) -> String {
    format!("user {username}")
}

/// Builds a credential for each mechanism. Fails if there is a mechanism but no password.
fn new_credentials(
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

/// The state with the listed mechanisms that still exist, or `None` without any. An import without a mechanism takes all.
fn refreshed_state(state: UserModel, cluster_credentials: &[ScramCredential]) -> Option<UserModel> {
    let listed_mechanisms = state.parsed_mechanisms();
    let own_credentials: Vec<_> = cluster_credentials
        .iter()
        .filter(|credential| state.mechanisms.is_null() || listed_mechanisms.contains(&credential.mechanism))
        .collect();
    if own_credentials.is_empty() {
        return None;
    }

    // The state has one number of iterations for all credentials. If any credential has another number, the state takes that
    // number, so that Terraform sees the change.
    let state_iterations = state.iterations.as_i64();
    let differing_iterations = own_credentials
        .iter()
        .map(|credential| i64::from(credential.iterations))
        .find(|count| state_iterations != Some(*count));
    // A previous password that was kept by hand shows in the plan, which removes it.
    let has_previous_password = own_credentials.iter().any(|credential| credential.has_previous_password);
    Some(UserModel {
        keep_previous_password: if has_previous_password { true.into() } else { state.keep_previous_password.clone() },
        mechanisms: own_credentials.iter().map(|credential| credential.mechanism.name()).collect(),
        iterations: differing_iterations.map_or(state.iterations, Field::from),
        ..state
    })
}

#[cfg(test)]
mod tests {
    use lockgate_tfplugin::plan_model;

    use super::*;
    use crate::fake::FakeCluster;

    fn alice() -> UserModel {
        UserModel { username: "alice".into(), ..UserModel::default() }
    }

    fn with_password(password: &str, version: i64) -> UserModel {
        UserModel { password_wo: password.into(), password_wo_version: version.into(), ..alice() }
    }

    fn mechanisms(names: &[&str]) -> Field<StringSet> {
        names.iter().copied().collect()
    }

    async fn user_resource(cluster: &FakeCluster) -> UserResource {
        UserResource::new(cluster.session().await)
    }

    async fn plan_user(
        users: &UserResource,
        prior: Option<&UserModel>,
        config: &UserModel,
    ) -> (ResourcePlan<UserModel>, Diagnostics) {
        let mut plan = plan_model(&users.schema(), prior, config);
        let diagnostics = users.plan(&mut plan, &mut PrivateState::default()).await;
        (plan, diagnostics)
    }

    async fn create_user(users: &UserResource, config: &UserModel) -> (UserModel, PrivateState) {
        let (plan, diagnostics) = plan_user(users, None, config).await;
        assert!(diagnostics.is_empty(), "{diagnostics:?}");
        let created = users.create(plan.state, config.clone()).await;
        assert!(created.diagnostics.is_empty(), "{:?}", created.diagnostics);
        (created.state.expect("it exists"), created.private)
    }

    fn stored_credentials(cluster: &FakeCluster) -> Vec<(ScramMechanism, i32, String)> {
        let contents = cluster.contents();
        let alice = contents.users.get("alice").into_iter().flatten();
        alice.map(|(mechanism, (iterations, password))| (*mechanism, *iterations, password.clone())).collect()
    }

    fn stored_password(cluster: &FakeCluster) -> String {
        let (_mechanism, _iterations, password) = stored_credentials(cluster).remove(0);
        password
    }

    #[tokio::test]
    async fn a_new_user_has_the_defaults_and_no_password_in_the_state() {
        let cluster = FakeCluster::default();
        let users = user_resource(&cluster).await;
        let (state, private) = create_user(&users, &with_password("one", 1)).await;
        assert_eq!(stored_credentials(&cluster), [(ScramMechanism::Sha512, 8192, "one".to_owned())]);
        assert!(!format!("{state:?}").contains("\"one\""));
        let read = users.read(state.clone(), private).await;
        assert_eq!(read.state, Some(state.clone()));
        let (plan, _) = plan_user(&users, Some(&state), &with_password("another, in the same version", 1)).await;
        assert!(!plan.has_changes());
    }

    #[tokio::test]
    async fn an_import_without_a_connection_needs_no_password() {
        let users = user_resource(&FakeCluster::default()).await;
        let imported = users.import("alice").await.expect("a name");
        let config = UserModel { mechanisms: mechanisms(&["SCRAM-SHA-512"]), iterations: 8192.into(), ..alice() };
        let (_, diagnostics) = plan_user(&users, Some(&imported), &config).await;
        assert!(diagnostics.is_empty(), "{diagnostics:?}");
    }

    #[tokio::test]
    async fn a_new_password_version_sets_the_password() {
        let cluster = FakeCluster::default();
        let users = user_resource(&cluster).await;
        let (state, private) = create_user(&users, &with_password("one", 1)).await;
        let second = with_password("two", 2);
        let (plan, diagnostics) = plan_user(&users, Some(&state), &second).await;
        assert!(plan.has_changes() && diagnostics.is_empty());
        let updated = users.update(state, plan.state, second, private).await;
        assert!(updated.diagnostics.is_empty());
        assert_eq!(stored_credentials(&cluster), [(ScramMechanism::Sha512, 8192, "two".to_owned())]);
    }

    #[tokio::test]
    async fn a_changed_password_attribute_sets_the_password() {
        let cluster = FakeCluster::default();
        let users = user_resource(&cluster).await;
        let (state, private) = create_user(&users, &UserModel { password: "one".into(), ..alice() }).await;
        let second = UserModel { password: "two".into(), ..alice() };
        let (plan, _) = plan_user(&users, Some(&state), &second).await;
        users.update(state, plan.state, second, private).await;
        assert_eq!(stored_password(&cluster), "two");
    }

    #[tokio::test]
    async fn only_changes_that_hash_the_password_need_it() {
        let cluster = FakeCluster::default();
        let users = user_resource(&cluster).await;
        let (_, diagnostics) = plan_user(&users, None, &alice()).await;
        assert!(diagnostics.has_errors(), "create");
        let (state, private) = create_user(&users, &with_password("one", 1)).await;
        for config in [
            UserModel { mechanisms: mechanisms(&["SCRAM-SHA-256", "SCRAM-SHA-512"]), ..alice() },
            UserModel { iterations: 4096.into(), ..alice() },
        ] {
            let (_, diagnostics) = plan_user(&users, Some(&state), &config).await;
            assert!(diagnostics.has_errors(), "{config:?}");
        }
        // Without a password in the configuration the user keeps the one it has.
        let (plan, diagnostics) = plan_user(&users, Some(&state), &alice()).await;
        assert!(diagnostics.is_empty());
        let updated = users.update(state, plan.state, alice(), private).await;
        assert!(updated.diagnostics.is_empty());
        assert_eq!(stored_password(&cluster), "one");
    }

    #[tokio::test]
    async fn a_mechanism_can_be_removed_together_with_the_password() {
        let cluster = FakeCluster::default();
        let users = user_resource(&cluster).await;
        let both = UserModel { mechanisms: mechanisms(&["SCRAM-SHA-256", "SCRAM-SHA-512"]), ..with_password("one", 1) };
        let (state, private) = create_user(&users, &both).await;
        let one = UserModel { mechanisms: mechanisms(&["SCRAM-SHA-256"]), ..alice() };
        let (plan, _) = plan_user(&users, Some(&state), &one).await;
        users.session.ownership().reset();
        let updated = users.update(state, plan.state, one, private).await;
        assert!(updated.diagnostics.is_empty(), "{:?}", updated.diagnostics);
        assert_eq!(stored_credentials(&cluster), [(ScramMechanism::Sha256, 8192, "one".to_owned())]);
    }

    #[tokio::test]
    async fn one_request_adds_and_removes_mechanisms() {
        let cluster = FakeCluster::default();
        let users = user_resource(&cluster).await;
        let (state, private) = create_user(&users, &with_password("one", 1)).await;
        let other = UserModel { mechanisms: mechanisms(&["SCRAM-SHA-256"]), ..with_password("one", 1) };
        let (plan, _) = plan_user(&users, Some(&state), &other).await;
        users.session.ownership().reset();
        users.update(state, plan.state, other, private).await;
        assert_eq!(stored_credentials(&cluster), [(ScramMechanism::Sha256, 8192, "one".to_owned())]);
        assert_eq!(cluster.contents().log.len(), 2);
    }

    #[tokio::test]
    async fn a_create_does_not_replace_the_password_of_an_existing_user() {
        let cluster = FakeCluster::default();
        let users = user_resource(&cluster).await;
        create_user(&users, &with_password("one", 1)).await;
        let again = with_password("two", 1);
        let (plan, _) = plan_user(&users, None, &again).await;
        let refused = users.create(plan.state, again).await;
        assert!(refused.state.is_none());
        assert!(refused.diagnostics.iter().next().expect("an error").detail.contains("terraform import"));
        assert_eq!(stored_password(&cluster), "one");
    }

    #[tokio::test]
    async fn of_two_concurrent_creates_only_those_with_the_stored_password_succeed() {
        for (password, is_created) in [("two", false), ("one", true)] {
            let cluster = FakeCluster::default();
            let create = async |password| {
                let users = user_resource(&cluster).await;
                let config = with_password(password, 1);
                let (plan, _) = plan_user(&users, None, &config).await;
                users.create(plan.state, config).await
            };
            let (first, second) = tokio::join!(biased; create("one"), create(password));
            assert!(first.state.is_some() && first.diagnostics.is_empty());
            assert_eq!(second.state.is_some(), is_created);
            assert_eq!(second.diagnostics.iter().any(|error| error.summary == "The user already exists"), !is_created);
            assert_eq!(stored_password(&cluster), "one");
        }
    }

    #[test]
    fn a_password_with_the_line_end_of_its_file_gets_a_warning() {
        let users = UserResource::new(Session::default());
        for password in ["hunter2\n", "hunter2\r\n", "hunter2 ", "\u{feff}hunter2"] {
            let diagnostics = users.validate(&with_password(password, 1));
            let text = format!("{diagnostics:?}");
            assert!(!diagnostics.has_errors() && text.contains("trimspace(") && !text.contains("hunter2"), "{text}");
        }
        assert!(users.validate(&with_password("two\nlines", 1)).is_empty());
    }

    #[tokio::test]
    async fn an_imported_user_plans_no_change_without_a_password_and_an_update_with_a_version() {
        let cluster = FakeCluster::default();
        let users = user_resource(&cluster).await;
        let both = UserModel {
            mechanisms: mechanisms(&["SCRAM-SHA-256", "SCRAM-SHA-512"]),
            iterations: 4096.into(),
            ..with_password("one", 1)
        };
        create_user(&users, &both).await;
        let imported = users.import("alice").await.expect("a valid id");
        let state = users.read(imported, PrivateState::default()).await.state.expect("found");
        let (plan, _) = plan_user(&users, Some(&state), &alice()).await;
        assert!(!plan.has_changes(), "{plan:?}");
        let (plan, diagnostics) = plan_user(&users, Some(&state), &with_password("two", 1)).await;
        assert!(plan.has_changes() && !diagnostics.has_errors());
        assert!(diagnostics.iter().any(|warning| warning.summary == "The password of user \"alice\" changes"));
        let (plan, diagnostics) = plan_user(&users, Some(&state), &with_password("one", 1)).await;
        assert!(plan.has_changes() && diagnostics.is_empty());

        let one = users.import("alice|SCRAM-SHA-256").await.expect("a valid id");
        let state = users.read(one, PrivateState::default()).await.state.expect("found");
        assert_eq!(state.mechanisms, mechanisms(&["SCRAM-SHA-256"]));
        let with_bar = users.import("DOMAIN|bob").await.expect("a user with a bar in its name");
        assert_eq!(with_bar.username.text(), "DOMAIN|bob");
    }

    #[tokio::test]
    async fn a_delete_removes_the_listed_mechanisms_that_exist() {
        let cluster = FakeCluster::default();
        let users = user_resource(&cluster).await;
        let (state, private) = create_user(&users, &with_password("one", 1)).await;
        let unmanaged = (4096, "theirs".to_owned());
        cluster.contents().users.get_mut("alice").expect("created").insert(ScramMechanism::Sha256, unmanaged);
        users.session.ownership().reset();
        let deleted = users.delete(state.clone(), private.clone()).await;
        assert!(deleted.state.is_none() && deleted.diagnostics.is_empty());
        assert_eq!(stored_credentials(&cluster), [(ScramMechanism::Sha256, 4096, "theirs".to_owned())]);
        assert!(users.delete(state.clone(), private.clone()).await.diagnostics.is_empty());
        assert!(users.read(state, private).await.state.is_none());
    }

    #[test]
    fn validation_errors_point_at_the_invalid_attributes() {
        let users = UserResource::new(Session::default());
        let invalid = UserModel {
            username: "".into(),
            iterations: 100.into(),
            password: "x".into(),
            password_wo: "y".into(),
            mechanisms: mechanisms(&["PLAIN"]),
            ..UserModel::default()
        };
        let diagnostics = users.validate(&invalid);
        let paths: Vec<_> = diagnostics.iter().map(|d| d.path.clone().expect("a path").to_string()).collect();
        assert_eq!(paths, ["username", "iterations", "password", "mechanisms"]);
        assert!(users.validate(&with_password("x", 1)).is_empty());
        let only_version = UserModel { password_wo_version: 1.into(), ..alice() };
        assert_eq!(users.validate(&only_version).iter().count(), 1);
    }
}
