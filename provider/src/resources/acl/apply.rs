//! Creates and deletes a resource's ACLs, of which only some may succeed.

use std::collections::BTreeSet;

use lockgate_client::admin::{AclOperation, AclScope};
use lockgate_client::{Error, Result as ClientResult};
use lockgate_tfplugin::{Diagnostic, PrivateState, ResourceOutcome};

use super::AclResource;
use super::checks::{INEFFECTIVE_DENY, deny_problem, names};
use super::model::{AclModel, describe_scope, object_name};
use crate::ownership::{ObjectNames, kept_objects};
use crate::resources::change::ResourceChange;
use crate::resources::{connection_for_change, private_state};
use crate::session::ClusterConnection;

/// The result of creating or deleting a resource's ACLs, which may have succeeded only in part.
struct ChangeResult {
    /// The operations that the resource has afterwards.
    own_operations: BTreeSet<AclOperation>,
    failures: AclFailures,
}

impl AclResource {
    /// Applies a change to the resource's ACLs. After a partial failure, the returned state lists the ACLs that really exist.
    pub(super) async fn change(
        &self,
        change: &ResourceChange<AclModel>,
        private: PrivateState,
    ) -> ResourceOutcome<AclModel> {
        let acl = change.newest_state().clone();
        let scope = match acl.parse() {
            Ok(parsed) => parsed.scope,
            Err(error) => return ResourceOutcome::new(change.prior().cloned(), private).with(error),
        };

        let action = format!("{} {}", change.verb(), describe_scope(&scope));
        let connection = match connection_for_change(&self.session, change.kind(), &action, &private).await {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(change.prior().cloned(), private).with(error),
        };

        if change.planned().is_some() {
            let refusal = match deny_problem(&scope, Some(&connection)).await {
                Ok(problem) => problem.map(|problem| Diagnostic::error(INEFFECTIVE_DENY, problem)),
                Err(error) => Some(Diagnostic::error(format!("Could not {action}"), error.to_string())),
            };
            if refusal.is_some() {
                return ResourceOutcome::new(change.prior().cloned(), private).with(refusal);
            }
        }

        // Only the plan of a deletion can pass on which ACLs other resources still list.
        let acls_to_keep = match change {
            ResourceChange::Delete { .. } => kept_objects(&private),
            ResourceChange::Create { .. } | ResourceChange::Update { .. } => ObjectNames::new(),
        };
        let prior_operations = listed_operations(change.prior());
        let planned_operations = listed_operations(change.planned());
        let ChangeResult { own_operations, failures } =
            self.change_operations(&connection, &scope, &prior_operations, &planned_operations, &acls_to_keep).await;

        let state = if own_operations.is_empty() { None } else { Some(acl.with_operations(&own_operations)) };
        ResourceOutcome::new(state, private_state(&connection, private)).with(failures.into_error(&action))
    }

    /// Creates the new ACLs and then deletes the old ones, so that no client loses a right in between. If a creation fails,
    /// nothing is deleted. `acls_to_keep` are never deleted, because other resources list them.
    ///
    /// For example, a change from Read and Write to Read and Describe creates Describe, and then deletes Write.
    async fn change_operations(
        &self,
        connection: &ClusterConnection,
        scope: &AclScope,
        prior_operations: &BTreeSet<AclOperation>,
        planned_operations: &BTreeSet<AclOperation>,
        acls_to_keep: &ObjectNames,
    ) -> ChangeResult {
        let _guard = self.session.ownership().lock_object(scope_lock_name(scope)).await;

        let creation = self.create_missing_acls(connection, scope, prior_operations, planned_operations).await;
        if !creation.failures.is_empty() {
            return creation;
        }
        self.delete_unwanted_acls(connection, scope, creation.own_operations, planned_operations, acls_to_keep).await
    }

    /// Creates the planned ACLs that are new, and those that another resource may have deleted in this apply.
    async fn create_missing_acls(
        &self,
        connection: &ClusterConnection,
        scope: &AclScope,
        prior_operations: &BTreeSet<AclOperation>,
        planned_operations: &BTreeSet<AclOperation>,
    ) -> ChangeResult {
        let ownership = self.session.ownership();
        let acl_name = |operation: &AclOperation| object_name(scope, *operation);
        let prior_acls = prior_operations.iter().map(acl_name).collect();
        let planned_acls = planned_operations.iter().map(acl_name).collect();
        let acls_released_elsewhere = ownership.register_needed(&prior_acls, &planned_acls);

        let mut own_operations = prior_operations.clone();
        own_operations.retain(|operation| !acls_released_elsewhere.contains(&acl_name(operation)));

        let mut failures = AclFailures::default();
        let operations_to_create: Vec<_> = planned_operations.difference(&own_operations).copied().collect();
        if !operations_to_create.is_empty() {
            let results = connection.admin.create_acls(scope, &operations_to_create).await;
            let created_operations = failures.take_successes(&operations_to_create, results);
            own_operations.extend(created_operations);
        }
        ChangeResult { own_operations, failures }
    }

    /// Gives up those of `own_operations` that are not planned, and deletes their ACLs unless another resource needs them.
    async fn delete_unwanted_acls(
        &self,
        connection: &ClusterConnection,
        scope: &AclScope,
        mut own_operations: BTreeSet<AclOperation>,
        planned_operations: &BTreeSet<AclOperation>,
        acls_to_keep: &ObjectNames,
    ) -> ChangeResult {
        let ownership = self.session.ownership();
        let acl_name = |operation: &AclOperation| object_name(scope, *operation);

        // An ACL that another resource needs is removed from this resource's state, but not from the cluster.
        let unwanted_acls = own_operations.difference(planned_operations).map(acl_name).collect();
        let acls_still_needed = ownership.release(&unwanted_acls, acls_to_keep);
        own_operations.retain(|operation| !acls_still_needed.contains(&acl_name(operation)));

        let mut failures = AclFailures::default();
        let operations_to_delete: Vec<_> = own_operations.difference(planned_operations).copied().collect();
        if !operations_to_delete.is_empty() {
            let results = connection.admin.delete_acls(scope, &operations_to_delete).await;
            let deleted_operations = failures.take_successes(&operations_to_delete, results);
            own_operations.retain(|operation| !deleted_operations.contains(operation));
        }
        ChangeResult { own_operations, failures }
    }
}

/// The operations that a state lists. The set is empty if there is no state, or if the state cannot be parsed.
fn listed_operations(state: Option<&AclModel>) -> BTreeSet<AclOperation> {
    let Some(state) = state else { return BTreeSet::new() };
    state.parse().map(|parsed| parsed.operations).unwrap_or_default()
}

/// The name of the lock for all ACLs of a scope. Any name that is unique to the scope would do.
fn scope_lock_name(scope: &AclScope) -> String {
    object_name(scope, AclOperation::All)
}

/// The operations that have failed, grouped by their error.
#[derive(Default)]
struct AclFailures {
    groups: Vec<FailureGroup>,
}

/// Operations that have failed with the same error.
struct FailureGroup {
    operations: Vec<AclOperation>,
    error: Error,
}

impl AclFailures {
    fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Adds the failures of a request to `self`, and returns the operations that succeeded. `results` is either the error of
    /// the whole request, or one result for each of `operations`.
    fn take_successes(
        &mut self,
        operations: &[AclOperation],
        results: ClientResult<Vec<ClientResult<()>>>,
    ) -> Vec<AclOperation> {
        let results = match results {
            Ok(results) => results,
            Err(error) => {
                self.groups.push(FailureGroup { operations: operations.to_vec(), error });
                return Vec::new();
            }
        };

        let mut successes = Vec::new();
        for (operation, result) in operations.iter().zip(results) {
            match result {
                Ok(()) => successes.push(*operation),
                Err(error) => self.add(*operation, error),
            }
        }
        successes
    }

    fn add(&mut self, operation: AclOperation, error: Error) {
        match self.groups.iter_mut().find(|group| group.error == error) {
            Some(group) => group.operations.push(operation),
            None => self.groups.push(FailureGroup { operations: vec![operation], error }),
        }
    }

    fn into_error(self, action: &str) -> Option<Diagnostic> {
        if self.is_empty() {
            return None;
        }

        let mut lines = Vec::new();
        for FailureGroup { operations, error } in &self.groups {
            lines.push(format!("{}: {}", names(operations, AclOperation::name).join(", "), error.to_paragraphs()));
        }
        Some(Diagnostic::error(format!("Could not {action}"), lines.join("\n")))
    }
}
