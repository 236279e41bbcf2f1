//! The checks of ACLs and of filters for them.

use std::str::FromStr;

use lockgate_client::Result as ClientResult;
use lockgate_client::admin::{AclOperation, AclPatternType, AclPermission, AclResourceType, AclScope, LiteralStar};
use lockgate_tfplugin::{AttributePath, Diagnostic, Diagnostics, Field, StringSet};

use super::AclResource;
use super::model::AclModel;
use crate::resources::{enum_error, invalid_attribute};
use crate::session::{ClusterConnection, PlanConnection};

/// The name of the only resource of type Cluster.
pub(super) const CLUSTER_RESOURCE_NAME: &str = "kafka-cluster";
pub(super) const INEFFECTIVE_DENY: &str = "Deny without effect";

/// Why the scope's ACLs deny nothing although they are a Deny. Without a connection, super users are not recognized.
pub(super) async fn deny_problem(
    scope: &AclScope,
    connection: Option<&ClusterConnection>,
) -> ClientResult<Option<String>> {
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
    pub(super) async fn planned_deny_problem(&self, planned: &AclModel) -> Option<String> {
        let scope = planned.parse().ok()?.scope;
        let connection = match self.session.plan_connection().await {
            PlanConnection::Ready(connection) => Some(connection),
            PlanConnection::Unknown | PlanConnection::Failed(_) => None,
        };
        deny_problem(&scope, connection.as_ref()).await.ok()?
    }
}

/// A warning for each attribute with a `*` that is not a wildcard.
pub(super) fn star_warnings(config: &AclModel) -> Diagnostics {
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

pub(super) fn operations_errors(operations: &Field<StringSet>) -> Diagnostics {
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

pub(super) fn names<T: Copy>(values: &[T], name: impl Fn(T) -> &'static str) -> Vec<&'static str> {
    values.iter().map(|value| name(*value)).collect()
}
