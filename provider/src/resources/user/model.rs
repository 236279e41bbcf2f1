//! The attributes of `lockgate_user`, and which credentials they stand for.

use std::collections::BTreeSet;

use lockgate_client::Secret;
use lockgate_client::admin::{ScramCredential, ScramMechanism};
use lockgate_tfplugin::{Attribute, Field, Number, Schema, StringSet, Type, model};

use crate::ownership::ObjectNames;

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

pub(super) fn schema() -> Schema {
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
            .replaces_on_change(),
            Attribute::optional(
                "mechanisms",
                Type::string_set(),
                "The mechanisms that the user can log in with: `SCRAM-SHA-256`, `SCRAM-SHA-512` or both. Default \
                 `SCRAM-SHA-512`. Adding one needs the password.",
            )
            .or_computed()
            .keeps_prior_on_update(),
            Attribute::optional(
                "iterations",
                Type::Number,
                "Iterations of the password's hash, a whole number from 4096 to 16384. Default `8192`. A change needs the \
                 password.",
            )
            .or_computed()
            .keeps_prior_on_update(),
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

impl UserModel {
    pub(super) fn parsed_mechanisms(&self) -> BTreeSet<ScramMechanism> {
        let names = self.mechanisms.known_elements();
        names.filter_map(|name| name.parse().ok()).collect()
    }

    /// The names under which [`crate::ownership`] tracks the user's credentials. Empty while the user's name is unknown.
    pub(super) fn object_names(&self) -> ObjectNames {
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
    pub(super) fn mechanisms_to_set(&self, prior: &Self, released_elsewhere: &ObjectNames) -> BTreeSet<ScramMechanism> {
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
    pub(super) fn mechanisms_to_delete(&self, prior: &Self, needed_elsewhere: &ObjectNames) -> Vec<ScramMechanism> {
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

pub(super) fn object_name(username: &str, mechanism: ScramMechanism) -> String {
    format!("user {} {username}", mechanism.name())
}

/// The state with the listed mechanisms that still exist, or `None` without any. An import without a mechanism takes all.
pub(super) fn refreshed_state(state: UserModel, cluster_credentials: &[ScramCredential]) -> Option<UserModel> {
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

/// This is twice Kafka's minimum, as in Kafka's own tool.
pub(super) const DEFAULT_ITERATIONS: i32 = 8192;
