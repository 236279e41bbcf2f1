//! `lockgate_acl`: the ACLs of one principal on one resource pattern, one for each operation that the resource lists.
//!
//! A resource owns only the operations that it lists. It does not show, change or delete other operations on the same
//! pattern. If several resources list an operation, its ACL is deleted only when the last of these resources stops
//! listing it; see [`crate::ownership`].

mod apply;
mod checks;
pub(crate) mod import_id;
mod model;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use lockgate_client::admin::AclResourceType;
use lockgate_tfplugin::{
    Attribute, Diagnostic, Diagnostics, PrivateState, Resource, ResourceOutcome, ResourcePlan, Schema, Type,
};
use tonic::async_trait;

use self::checks::{CLUSTER_RESOURCE_NAME, INEFFECTIVE_DENY, operations_errors, star_warnings};
pub(crate) use self::checks::{enum_errors, operation_error, principal_problem};
pub(crate) use self::model::AclModel;
use self::model::{ParsedAcls, describe_scope, keep_prior_spelling, object_name, operation_names};
use super::change::ResourceChange;
use super::{connection_for_read, invalid_attribute, plan_objects, private_state, read_error, unreachable_warning};
use crate::ownership::store_kept_objects;
use crate::session::Session;

pub(crate) struct AclResource {
    session: Session,
}

impl AclResource {
    pub(crate) fn new(session: Session) -> Self {
        Self { session }
    }
}

#[async_trait]
impl Resource for AclResource {
    type Model = AclModel;

    fn type_name(&self) -> &'static str {
        "lockgate_acl"
    }

    fn schema(&self) -> Schema {
        Schema::new(
            "The operations that a principal is allowed, or denied, on a resource.\n\n\
             A `lockgate_acl` owns the operations that it lists, and no others. If several list the same \
             operation, its ACL stays until the last of them drops it.\n\n\
             Types, operations and permissions may also be written as other tools do, such as `TRANSACTIONAL_ID` \
             or `prefix`.",
            vec![
                Attribute::required(
                    "principal",
                    Type::String,
                    "The principal: a type and a name, such as `User:alice`, or `User:*` for all users. \
                     `Group:people:ops` is a group in tokens, which Lockgate accepts only with `Allow`.",
                )
                .replaces_on_change(),
                Attribute::optional("host", Type::String, "The client's IP address, or `*` for any. Default `*`.")
                    .default("*")
                    .replaces_on_change(),
                Attribute::required(
                    "resource_type",
                    Type::String,
                    "The type of the resource: `Topic`, `Group`, `Cluster`, `TransactionalId`, `DelegationToken`, `User` or `Subject`.",
                )
                .replaces_on_change(),
                Attribute::required(
                    "resource_name",
                    Type::String,
                    "Name of the resource, or with `Prefixed` a prefix of names; `*` for all; `kafka-cluster` for the \
                     type `Cluster`. Within a name, `*` is not a wildcard.",
                )
                .replaces_on_change(),
                Attribute::optional(
                    "pattern_type",
                    Type::String,
                    "`Literal` for the name itself, `Prefixed` for all names that begin with it. Default `Literal`.",
                )
                .default("Literal")
                .replaces_on_change(),
                Attribute::required(
                    "operations",
                    Type::string_set(),
                    "The operations, at least one of `All`, `Read`, `Write`, `Create`, `Delete`, `Alter`, `Describe`, \
                     `ClusterAction`, `DescribeConfigs`, \
                     `AlterConfigs`, `IdempotentWrite`, `CreateTokens`, `DescribeTokens`. Changed in place.",
                ),
                Attribute::optional("permission", Type::String, "`Allow` or `Deny`; `Deny` wins, and is refused if it would deny nothing. Default `Allow`.")
                    .default("Allow")
                    .replaces_on_change(),
            ],
        )
    }

    fn validate(&self, config: &AclModel) -> Diagnostics {
        let mut diagnostics = enum_errors(&config.resource_type, &config.pattern_type, &config.permission);
        diagnostics.extend(operations_errors(&config.operations));

        if let Some(problem) = config.principal.as_str().and_then(principal_problem) {
            diagnostics.push(invalid_attribute("principal", problem));
        }
        if config.host.as_str() == Some("") {
            diagnostics.push(invalid_attribute("host", "host must be an address, or * for any."));
        }

        if let Some(name) = config.resource_name.as_str() {
            let is_cluster = config.resource_type.text().parse() == Ok(AclResourceType::Cluster);
            if name.is_empty() {
                let detail = "resource_name must not be empty; * stands for all.";
                diagnostics.push(invalid_attribute("resource_name", detail));
            } else if is_cluster && name != CLUSTER_RESOURCE_NAME {
                let detail = "resource_name must be kafka-cluster for the resource type Cluster.";
                diagnostics.push(invalid_attribute("resource_name", detail));
            }
        }

        diagnostics.extend(star_warnings(config));
        diagnostics
    }

    fn upgrade(&self, state: AclModel) -> AclModel {
        self.without_removed_operations(state)
    }

    async fn plan(&self, plan: &mut ResourcePlan<AclModel>, private: &mut PrivateState) -> Diagnostics {
        keep_prior_spelling(plan);

        let changed_attributes: &[&str] = if plan.changes(|acl| &acl.operations) { &["operations"] } else { &[] };
        plan_objects(&self.session, plan, private, AclModel::object_names, changed_attributes);

        let mut diagnostics = unreachable_warning(&self.session, plan).await;
        if let Some(problem) = self.planned_deny_problem(&plan.state).await {
            // An error about an unchanged resource would also stop its destruction, which begins with an ordinary plan.
            diagnostics.push(if plan.has_changes() {
                Diagnostic::error(INEFFECTIVE_DENY, problem)
            } else {
                Diagnostic::warning(INEFFECTIVE_DENY, problem)
            });
        }
        diagnostics
    }

    async fn plan_destroy(&self, prior: &AclModel, private: &mut PrivateState) -> Diagnostics {
        let acls_to_keep = self.session.ownership().plan_destruction(&prior.object_names());
        store_kept_objects(private, &acls_to_keep);
        Diagnostics::new()
    }

    async fn read(&self, state: AclModel, private: PrivateState) -> ResourceOutcome<AclModel> {
        let connection = match connection_for_read(&self.session, &state, &private).await {
            Ok(connection) => connection,
            Err(outcome) => return *outcome,
        };
        let ParsedAcls { scope, operations: state_operations } = match state.parse() {
            Ok(parsed) => parsed,
            Err(error) => return ResourceOutcome::new(Some(state), private).with(error),
        };

        match connection.admin.cached_acl_operations(&scope).await {
            Ok(cluster_operations) => {
                let own_operations: BTreeSet<_> =
                    cluster_operations.into_iter().filter(|operation| state_operations.contains(operation)).collect();
                // If the state lists no operations, `without_removed_operations` has taken them out. The resource stays, so
                // that its update creates them again.
                let awaits_recreation = state_operations.is_empty();
                let exists = !own_operations.is_empty() || awaits_recreation;
                let state = if exists { Some(state.with_operations(&own_operations)) } else { None };
                ResourceOutcome::new(state, private_state(&connection, private))
            }
            Err(error) => {
                let error = read_error(&describe_scope(&scope), &error);
                ResourceOutcome::new(Some(state), private).with(error)
            }
        }
    }

    async fn create(&self, planned: AclModel, _config: AclModel) -> ResourceOutcome<AclModel> {
        self.change(&ResourceChange::Create { planned }, PrivateState::default()).await
    }

    async fn update(
        &self,
        prior: AclModel,
        planned: AclModel,
        _config: AclModel,
        private: PrivateState,
    ) -> ResourceOutcome<AclModel> {
        self.change(&ResourceChange::Update { prior, planned }, private).await
    }

    async fn delete(&self, prior: AclModel, private: PrivateState) -> ResourceOutcome<AclModel> {
        self.change(&ResourceChange::Delete { prior }, private).await
    }

    async fn import(&self, id: &str) -> Result<AclModel, Diagnostic> {
        let (scope, operations) = import_id::parse(id).map_err(Diagnostic::invalid_import_id)?;
        Ok(self.without_removed_operations(AclModel {
            principal: scope.principal.into(),
            host: scope.host.into(),
            resource_type: scope.resource_type.name().into(),
            resource_name: scope.resource_name.into(),
            pattern_type: scope.pattern_type.name().into(),
            operations: operation_names(&operations),
            permission: scope.permission.name().into(),
        }))
    }
}

impl AclResource {
    /// Registers the resource as a holder of its ACLs. Returns its state without the operations whose ACLs another resource
    /// already plans to delete, so that Terraform plans to create them again.
    fn without_removed_operations(&self, state: AclModel) -> AclModel {
        let removed_acls = self.session.ownership().register_holder(&state.object_names());
        if removed_acls.is_empty() {
            return state;
        }

        let Ok(ParsedAcls { scope, mut operations }) = state.parse() else { return state };
        operations.retain(|operation| !removed_acls.contains(&object_name(&scope, *operation)));
        state.with_operations(&operations)
    }
}
