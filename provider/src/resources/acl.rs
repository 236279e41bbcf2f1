//! `lockgate_acl`: the ACLs of one principal on one resource pattern, one for each operation that the resource lists.
//!
//! A resource owns only the operations that it lists. It does not show, change or delete other operations on the same
//! pattern. If several resources list an operation, its ACL is deleted only when the last of these resources stops
//! listing it; see [`crate::ownership`].

use std::collections::BTreeSet;
use std::str::FromStr;

use lockgate_client::admin::{
    Acl, AclOperation, AclPatternType, AclPermission, AclResourceType, AclScope, LiteralStar,
};
use lockgate_client::{Error, Result as ClientResult};
use lockgate_tfplugin::{
    Attribute, AttributePath, Diagnostic, Diagnostics, Field, PrivateState, Resource, ResourceOutcome, ResourcePlan,
    Schema, StringSet, Type, model,
};
use tonic::async_trait;

use super::{
    acl_id, connection_for_change, connection_for_read, enum_error, invalid_attribute, plan_objects, private_state,
    read_error, unreachable_warning,
};
use crate::ownership::{ObjectNames, kept_objects, store_kept_objects};
use crate::session::{ChangeKind, ClusterConnection, PlanConnection, Session};

/// The name of the only resource of type Cluster.
const CLUSTER_RESOURCE_NAME: &str = "kafka-cluster";
const INEFFECTIVE_DENY: &str = "Deny without effect";

model! {
    pub(crate) struct AclModel {
        principal: Field<String>,
        host: Field<String>,
        resource_type: Field<String>,
        resource_name: Field<String>,
        pattern_type: Field<String>,
        operations: Field<StringSet>,
        permission: Field<String>,
    }
}

struct ParsedAcls {
    scope: AclScope,
    operations: BTreeSet<AclOperation>,
}

/// The result of creating or deleting a resource's ACLs, which may have succeeded only in part.
struct ChangeResult {
    /// The operations that the resource has afterwards.
    own_operations: BTreeSet<AclOperation>,
    failures: AclFailures,
}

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
                .replaces(),
                Attribute::optional("host", Type::String, "The client's IP address, or `*` for any. Default `*`.")
                    .default("*")
                    .replaces(),
                Attribute::required(
                    "resource_type",
                    Type::String,
                    "The type of the resource: `Topic`, `Group`, `Cluster`, `TransactionalId`, `DelegationToken`, `User` or `Subject`.",
                )
                .replaces(),
                Attribute::required(
                    "resource_name",
                    Type::String,
                    "Name of the resource, or with `Prefixed` a prefix of names; `*` for all; `kafka-cluster` for the \
                     type `Cluster`. Within a name, `*` is not a wildcard.",
                )
                .replaces(),
                Attribute::optional(
                    "pattern_type",
                    Type::String,
                    "`Literal` for the name itself, `Prefixed` for all names that begin with it. Default `Literal`.",
                )
                .default("Literal")
                .replaces(),
                Attribute::required(
                    "operations",
                    Type::string_set(),
                    "The operations, at least one of `All`, `Read`, `Write`, `Create`, `Delete`, `Alter`, `Describe`, \
                     `ClusterAction`, `DescribeConfigs`, \
                     `AlterConfigs`, `IdempotentWrite`, `CreateTokens`, `DescribeTokens`. Changed in place.",
                ),
                Attribute::optional("permission", Type::String, "`Allow` or `Deny`; `Deny` wins, and is refused if it would deny nothing. Default `Allow`.")
                    .default("Allow")
                    .replaces(),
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

    /// Terraform passes each stored state through here, so this is where a resource registers as a holder of its ACLs.
    fn upgrade(&self, state: AclModel) -> AclModel {
        self.without_removed_operations(state)
    }

    async fn plan(&self, plan: &mut ResourcePlan<AclModel>, private: &mut PrivateState) -> Diagnostics {
        keep_prior_spelling(plan);

        // This registers the planned ACLs. If an update gives up one that has another holder, it may become a replacement.
        let changed_attributes = [("operations", plan.changes(|acl| &acl.operations))];
        plan_objects(&self.session, plan, private, AclModel::object_names, &changed_attributes);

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
        self.change(&AclChange::Create { planned }, PrivateState::default()).await
    }

    async fn update(
        &self,
        prior: AclModel,
        planned: AclModel,
        _config: AclModel,
        private: PrivateState,
    ) -> ResourceOutcome<AclModel> {
        self.change(&AclChange::Update { prior, planned }, private).await
    }

    async fn delete(&self, prior: AclModel, private: PrivateState) -> ResourceOutcome<AclModel> {
        self.change(&AclChange::Delete { prior }, private).await
    }

    async fn import(&self, id: &str) -> Result<AclModel, Diagnostic> {
        let (scope, operations) = acl_id::parse(id).map_err(Diagnostic::invalid_import_id)?;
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

enum AclChange {
    Create { planned: AclModel },
    Update { prior: AclModel, planned: AclModel },
    Delete { prior: AclModel },
}

impl AclChange {
    fn verb(&self) -> &'static str {
        match self {
            Self::Create { .. } => "create",
            Self::Update { .. } => "update",
            Self::Delete { .. } => "delete",
        }
    }

    fn kind(&self) -> ChangeKind {
        match self {
            Self::Create { .. } | Self::Update { .. } => ChangeKind::CreateOrUpdate,
            Self::Delete { .. } => ChangeKind::Delete,
        }
    }

    fn prior(&self) -> Option<&AclModel> {
        match self {
            Self::Create { .. } => None,
            Self::Update { prior, .. } | Self::Delete { prior } => Some(prior),
        }
    }

    fn planned(&self) -> Option<&AclModel> {
        match self {
            Self::Create { planned } | Self::Update { planned, .. } => Some(planned),
            Self::Delete { .. } => None,
        }
    }

    /// The planned state, or the prior state if the resource is deleted.
    fn newest_state(&self) -> &AclModel {
        match self {
            Self::Create { planned } | Self::Update { planned, .. } => planned,
            Self::Delete { prior } => prior,
        }
    }
}

/// Why the scope's ACLs deny nothing although they are a Deny. Without a connection, super users are not recognized.
async fn deny_problem(scope: &AclScope, connection: Option<&ClusterConnection>) -> ClientResult<Option<String>> {
    if scope.permission != AclPermission::Deny {
        return Ok(None);
    }

    let super_users = match connection {
        Some(connection) => connection.admin.super_users().await?,
        None => Vec::new(),
    };
    Ok(scope.acl(AclOperation::All).deny_problem(&super_users))
}

impl AclResource {
    /// The [`deny_problem`] as far as a plan can tell. The apply checks again, with all values and a connection.
    async fn planned_deny_problem(&self, planned: &AclModel) -> Option<String> {
        let scope = planned.parse().ok()?.scope;
        let connection = match self.session.plan_connection().await {
            PlanConnection::Ready(connection) => Some(connection),
            PlanConnection::Unknown | PlanConnection::Failed(_) => None,
        };
        deny_problem(&scope, connection.as_ref()).await.ok()?
    }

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

    /// Applies a change to the resource's ACLs. After a partial failure, the returned state lists the ACLs that really exist.
    async fn change(&self, change: &AclChange, private: PrivateState) -> ResourceOutcome<AclModel> {
        let acl = change.newest_state().clone();
        let scope = match acl.parse() {
            Ok(parsed) => parsed.scope,
            Err(error) => return ResourceOutcome::new(change.prior().cloned(), private).with(error),
        };

        let what = format!("{} {}", change.verb(), describe_scope(&scope));
        let connection = match connection_for_change(&self.session, change.kind(), &what, &private).await {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(change.prior().cloned(), private).with(error),
        };

        if change.planned().is_some() {
            let refusal = match deny_problem(&scope, Some(&connection)).await {
                Ok(problem) => problem.map(|problem| Diagnostic::error(INEFFECTIVE_DENY, problem)),
                Err(error) => Some(Diagnostic::error(format!("Could not {what}"), error.to_string())),
            };
            if refusal.is_some() {
                return ResourceOutcome::new(change.prior().cloned(), private).with(refusal);
            }
        }

        // Only the plan of a deletion can pass on which ACLs other resources still list.
        let acls_to_keep = match change {
            AclChange::Delete { .. } => kept_objects(&private),
            AclChange::Create { .. } | AclChange::Update { .. } => ObjectNames::new(),
        };
        let prior_operations = listed_operations(change.prior());
        let planned_operations = listed_operations(change.planned());
        let ChangeResult { own_operations, failures } =
            self.change_operations(&connection, &scope, &prior_operations, &planned_operations, &acls_to_keep).await;

        let state = if own_operations.is_empty() { None } else { Some(acl.with_operations(&own_operations)) };
        ResourceOutcome::new(state, private_state(&connection, private)).with(failures.into_error(&what))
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

impl AclModel {
    /// Replaces the state's operations. An operation that the state lists already keeps the user's spelling, such as `READ`.
    fn with_operations(self, operations: &BTreeSet<AclOperation>) -> Self {
        let mut names = Vec::new();
        let mut new_operations = operations.clone();
        for name in self.operations.known_elements() {
            if let Ok(operation) = name.parse::<AclOperation>()
                && operations.contains(&operation)
            {
                names.push(name);
                new_operations.remove(&operation);
            }
        }

        names.extend(new_operations.iter().map(|operation| operation.name()));
        Self { operations: names.into_iter().collect(), ..self }
    }

    /// The operations, if all are known.
    fn known_operations(&self) -> Option<BTreeSet<AclOperation>> {
        let mut operations = BTreeSet::new();
        for name in self.operations.known()?.iter() {
            operations.insert(name.as_str()?.parse::<AclOperation>().ok()?);
        }
        Some(operations)
    }

    /// The ACLs of a state or plan whose values are all known.
    pub(crate) fn acls(&self) -> Result<Vec<Acl>, Diagnostic> {
        let ParsedAcls { scope, operations } = self.parse()?;
        Ok(operations.into_iter().map(|operation| scope.acl(operation)).collect())
    }

    fn parse(&self) -> Result<ParsedAcls, Diagnostic> {
        let invalid = |reason: String| Diagnostic::error("The state of an ACL cannot be read", reason);
        let scope = AclScope {
            principal: self.principal.text().to_owned(),
            host: self.host.text().to_owned(),
            resource_type: self.resource_type.text().parse().map_err(invalid)?,
            resource_name: self.resource_name.text().to_owned(),
            pattern_type: self.pattern_type.text().parse().map_err(invalid)?,
            permission: self.permission.text().parse().map_err(invalid)?,
        };

        let mut operations = BTreeSet::new();
        for name in self.operations.known_elements() {
            operations.insert(name.parse::<AclOperation>().map_err(invalid)?);
        }
        Ok(ParsedAcls { scope, operations })
    }

    /// The object names of the ACLs of a state or plan. There are none while a part of the scope is unknown.
    fn object_names(&self) -> ObjectNames {
        // `parse` fails for an unknown enum, but would read these unknown texts as empty ones.
        let free_texts = [&self.principal, &self.host, &self.resource_name];
        if free_texts.iter().any(|field| field.known().is_none()) {
            return ObjectNames::new();
        }

        let Ok(ParsedAcls { scope, operations }) = self.parse() else { return ObjectNames::new() };
        operations.into_iter().map(|operation| object_name(&scope, operation)).collect()
    }
}

/// The operations that a state lists. The set is empty if there is no state, or if the state cannot be parsed.
fn listed_operations(state: Option<&AclModel>) -> BTreeSet<AclOperation> {
    let Some(state) = state else { return BTreeSet::new() };
    state.parse().map(|parsed| parsed.operations).unwrap_or_default()
}

/// Removes changes of mere spelling from the plan. For example, an import stores `Topic` where the configuration may say
/// `TOPIC`, and that must not replace the resource.
fn keep_prior_spelling(plan: &mut ResourcePlan<AclModel>) {
    let ResourcePlan { prior: Some(prior), state, requires_replace, .. } = plan else { return };
    let mut cancel_replacement_for =
        |attribute: &str| requires_replace.retain(|path| *path != AttributePath::root(attribute));

    if is_same::<AclResourceType>(&prior.resource_type, &state.resource_type) {
        state.resource_type = prior.resource_type.clone();
        cancel_replacement_for("resource_type");
    }
    if is_same::<AclPatternType>(&prior.pattern_type, &state.pattern_type) {
        state.pattern_type = prior.pattern_type.clone();
        cancel_replacement_for("pattern_type");
    }
    if is_same::<AclPermission>(&prior.permission, &state.permission) {
        state.permission = prior.permission.clone();
        cancel_replacement_for("permission");
    }

    if state.known_operations().is_some() && state.known_operations() == prior.known_operations() {
        state.operations = prior.operations.clone();
    }
}

fn is_same<T: FromStr + PartialEq>(one: &Field<String>, other: &Field<String>) -> bool {
    match (one.text().parse::<T>(), other.text().parse::<T>()) {
        (Ok(one), Ok(other)) => one == other,
        _ => false,
    }
}

/// A warning for each attribute with a `*` that is not a wildcard.
fn star_warnings(config: &AclModel) -> Diagnostics {
    let pattern_type =
        if config.pattern_type.is_null() { Ok(AclPatternType::Literal) } else { config.pattern_type.text().parse() };
    let star_in_name = match (config.resource_name.as_str(), pattern_type) {
        (Some(name), Ok(pattern_type)) => LiteralStar::in_name(name, pattern_type),
        _ => None,
    };

    let mut warnings = Diagnostics::new();
    for (attribute, star) in [
        ("resource_name", star_in_name),
        ("principal", config.principal.as_str().and_then(LiteralStar::in_principal)),
        ("host", config.host.as_str().and_then(LiteralStar::in_host)),
    ] {
        let Some(star) = star else { continue };
        let warning = Diagnostic::warning(format!("The * in {attribute} is not a wildcard"), star.to_string());
        warnings.push(warning.at(AttributePath::root(attribute)));
    }
    warnings
}

/// The name of an ACL among the objects that resources share.
fn object_name(scope: &AclScope, operation: AclOperation) -> String {
    format!("acl {}", scope.import_id(&BTreeSet::from([operation])))
}

/// The name of the lock for all ACLs of a scope. Any name that is unique to the scope would do.
fn scope_lock_name(scope: &AclScope) -> String {
    object_name(scope, AclOperation::All)
}

fn operation_names(operations: &BTreeSet<AclOperation>) -> Field<StringSet> {
    operations.iter().map(|operation| operation.name()).collect()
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

    fn into_error(self, what: &str) -> Option<Diagnostic> {
        if self.is_empty() {
            return None;
        }

        let mut lines = Vec::new();
        for FailureGroup { operations, error } in &self.groups {
            lines.push(format!("{}: {}", names(operations, AclOperation::name).join(", "), error.to_paragraphs()));
        }
        Some(Diagnostic::error(format!("Could not {what}"), lines.join("\n")))
    }
}

/// The ACLs of a scope, for messages.
fn describe_scope(scope: &AclScope) -> String {
    format!(
        "the ACLs that {} {} on {} {:?}",
        if scope.permission == AclPermission::Allow { "allow" } else { "deny" },
        scope.principal,
        scope.resource_type,
        scope.resource_name
    )
}

/// The errors for attributes of an ACL, or of a filter for ACLs, that are not values of their enums.
pub(crate) fn enum_errors(
    resource_type: &Field<String>,
    pattern_type: &Field<String>,
    permission: &Field<String>,
) -> Diagnostics {
    let mut diagnostics = Diagnostics::new();
    if let Some(found) = resource_type.as_str() {
        diagnostics.extend(check_enum("resource_type", found, AclResourceType::ALL, AclResourceType::name));
    }
    if let Some(found) = pattern_type.as_str() {
        diagnostics.extend(check_enum("pattern_type", found, AclPatternType::ALL, AclPatternType::name));
    }
    if let Some(found) = permission.as_str() {
        diagnostics.extend(check_enum("permission", found, AclPermission::ALL, AclPermission::name));
    }
    diagnostics
}

pub(crate) fn operation_error(attribute: &str, found: &str) -> Option<Diagnostic> {
    check_enum(attribute, found, AclOperation::ALL, AclOperation::name)
}

/// Returns an error that lists `all` values if the text `found` is not a value of the enum `T`.
fn check_enum<T: Copy + FromStr>(
    attribute: &str,
    found: &str,
    all: &[T],
    name: fn(T) -> &'static str,
) -> Option<Diagnostic> {
    match found.parse::<T>() {
        Ok(_) => None,
        Err(_) => Some(enum_error(attribute, found, &names(all, name))),
    }
}

fn operations_errors(operations: &Field<StringSet>) -> Diagnostics {
    let mut diagnostics = Diagnostics::new();
    let Some(operations) = operations.known() else { return diagnostics };

    if operations.is_empty() {
        let allowed = names(AclOperation::ALL, AclOperation::name).join(", ");
        let detail = format!("operations must name at least one of: {allowed}.");
        diagnostics.push(invalid_attribute("operations", detail));
    }

    for operation in operations.iter().filter(|operation| !operation.is_unknown()) {
        diagnostics.extend(operation_error("operations", operation.as_str().unwrap_or("null")));
    }
    diagnostics
}

pub(crate) fn principal_problem(principal: &str) -> Option<String> {
    match principal.split_once(':') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => None,
        _ => Some(format!("{principal:?} has no type before its name; a user is written User:name.")),
    }
}

fn names<T: Copy>(values: &[T], name: impl Fn(T) -> &'static str) -> Vec<&'static str> {
    values.iter().map(|value| name(*value)).collect()
}

#[cfg(test)]
mod tests {
    use lockgate_client::ErrorCode;

    use super::*;
    use crate::fake::FakeCluster;

    fn acl(operations: &[&str]) -> AclModel {
        AclModel {
            principal: "User:alice".into(),
            host: "*".into(),
            resource_type: "Topic".into(),
            resource_name: "orders".into(),
            pattern_type: "Literal".into(),
            operations: operations.iter().copied().collect(),
            permission: "Allow".into(),
        }
    }

    fn scope() -> AclScope {
        acl(&["Read"]).parse().expect("a valid state").scope
    }

    async fn acl_resource(cluster: &FakeCluster) -> AclResource {
        AclResource::new(cluster.session().await)
    }

    fn stored_operations(cluster: &FakeCluster) -> Vec<&'static str> {
        cluster.contents().acls.iter().map(|(_, operation)| operation.name()).collect()
    }

    #[tokio::test]
    async fn operations_that_the_resource_does_not_list_stay() {
        let cluster = FakeCluster::default();
        let acls = acl_resource(&cluster).await;
        cluster.contents().acls.insert((scope(), AclOperation::Alter));
        let created = acls.create(acl(&["Read", "Write"]), AclModel::default()).await;
        assert_eq!(created.state, Some(acl(&["Read", "Write"])));
        let read = acls.read(acl(&["Read", "Write"]), created.private.clone()).await;
        assert_eq!(read.state, Some(acl(&["Read", "Write"])), "the resource does not own Alter");
        acls.session.ownership().reset();
        let deleted = acls.delete(acl(&["Read", "Write"]), created.private).await;
        assert!(deleted.state.is_none() && deleted.diagnostics.is_empty());
        assert_eq!(stored_operations(&cluster), ["Alter"]);
    }

    #[tokio::test]
    async fn a_read_returns_the_listed_operations_that_still_exist() {
        let cluster = FakeCluster::default();
        let acls = acl_resource(&cluster).await;
        let created = acls.create(acl(&["Read", "Write"]), AclModel::default()).await;
        cluster.contents().acls.remove(&(scope(), AclOperation::Read));
        let read = acls.read(acl(&["Read", "Write"]), created.private.clone()).await;
        assert_eq!(read.state, Some(acl(&["Write"])));
        cluster.contents().acls.clear();
        assert!(acls.read(acl(&["Write"]), created.private.clone()).await.state.is_none());
        cluster.contents().errors.insert("acl_operations", ErrorCode::ClusterAuthorizationFailed);
        let denied = acls.read(acl(&["Write"]), created.private).await;
        assert!(denied.state.is_some() && denied.diagnostics.has_errors());
    }

    #[tokio::test]
    async fn an_update_creates_before_it_deletes() {
        let cluster = FakeCluster::default();
        let acls = acl_resource(&cluster).await;
        let created = acls.create(acl(&["Read"]), AclModel::default()).await;
        acls.session.ownership().reset();
        let updated = acls.update(acl(&["Read"]), acl(&["Write"]), AclModel::default(), created.private).await;
        assert_eq!(updated.state, Some(acl(&["Write"])));
        assert_eq!(cluster.contents().log, ["create acls [Read]", "create acls [Write]", "delete acls [Read]"]);
    }

    #[tokio::test]
    async fn after_a_failed_create_the_state_has_the_successes_and_nothing_is_deleted() {
        let cluster = FakeCluster::default();
        let acls = acl_resource(&cluster).await;
        let created = acls.create(acl(&["Read"]), AclModel::default()).await;
        cluster.contents().errors.insert("create_acls of Alter", ErrorCode::PolicyViolation);
        let planned = acl(&["Alter", "Write"]);
        let updated = acls.update(acl(&["Read"]), planned, AclModel::default(), created.private).await;
        assert_eq!(updated.state, Some(acl(&["Read", "Write"])));
        let error = updated.diagnostics.iter().next().expect("an error");
        assert!(error.detail.starts_with("Alter: "), "{}", error.detail);
        assert_eq!(stored_operations(&cluster), ["Read", "Write"]);
    }

    #[tokio::test]
    async fn an_import_id_gives_the_whole_state() {
        let acls = acl_resource(&FakeCluster::default()).await;
        let state = acls.import("User:alice|*|Write,Read|Allow|Topic|orders|Literal").await.expect("a valid id");
        assert_eq!(state, acl(&["Read", "Write"]));
        assert!(acls.import("nonsense").await.is_err());
    }

    #[test]
    fn validation_errors_name_the_allowed_values() {
        let acls = AclResource::new(Session::default());
        assert!(acls.validate(&acl(&["Read", "DescribeConfigs"])).is_empty());
        let invalid = AclModel {
            principal: "alice".into(),
            resource_type: "topics".into(),
            permission: "maybe".into(),
            host: "".into(),
            ..acl(&["Reed"])
        };
        let diagnostics = acls.validate(&invalid);
        let paths: Vec<_> = diagnostics.iter().map(|d| d.path.clone().expect("a path").to_string()).collect();
        assert_eq!(paths, ["resource_type", "permission", "operations", "principal", "host"]);
        let first = diagnostics.iter().next().expect("an error");
        assert!(first.detail.contains("Topic, Group, Cluster"), "{}", first.detail);
        assert_eq!(acls.validate(&acl(&[])).iter().count(), 1);
        let partly_unknown = AclModel {
            operations: Field::Known([Field::Unknown].into_iter().collect()),
            resource_type: Field::Unknown,
            principal: Field::Unknown,
            ..invalid
        };
        assert_eq!(acls.validate(&partly_unknown).iter().count(), 2);
    }

    #[test]
    fn the_cluster_resource_has_one_valid_name() {
        let acls = AclResource::new(Session::default());
        let cluster = AclModel { resource_type: "Cluster".into(), ..acl(&["Alter"]) };
        assert_eq!(acls.validate(&cluster).iter().count(), 1);
        let named = AclModel { resource_name: CLUSTER_RESOURCE_NAME.into(), ..cluster };
        assert!(acls.validate(&named).is_empty());
    }

    #[test]
    fn a_star_that_is_not_a_wildcard_gets_a_warning() {
        let warnings = |name: &str, pattern_type: Field<String>, principal: &str, host: &str| {
            let diagnostics = AclResource::new(Session::default()).validate(&AclModel {
                principal: principal.into(),
                host: host.into(),
                resource_type: "Topic".into(),
                resource_name: name.into(),
                pattern_type,
                operations: ["Read"].into_iter().collect(),
                permission: Field::Null,
            });
            assert!(!diagnostics.has_errors(), "{diagnostics:?}");
            diagnostics.iter().map(|warning| warning.detail.clone()).collect::<Vec<_>>()
        };
        assert_eq!(
            warnings("billing-*", Field::Null, "User:app-*", "10.0.*"),
            [
                r#"The * in "billing-*" is not a wildcard. You probably meant the name "billing-" with the pattern type Prefixed."#,
                r#"The * in "User:app-*" is not a wildcard; a principal is one user, or User:* for all."#,
                r#"The * in "10.0.*" is not a wildcard; a host is one IP address, or * for all."#,
            ]
        );
        assert!(warnings("*", "Prefixed".into(), "User:a", "*")[0].ends_with(r#""*" with the pattern type Literal."#));
        assert!(warnings("*-eu", "Literal".into(), "User:a", "*")[0].ends_with("with Prefixed, prefixes."));
        for pattern_type in [Field::Null, Field::Unknown, "Literal".into()] {
            assert!(warnings("*", pattern_type, "User:*", "*").is_empty());
        }
    }
}
