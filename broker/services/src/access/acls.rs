//! Checks ACL bindings before they are stored, whether a client sends them or they are copied from another cluster.

use std::collections::HashMap;
use std::net::IpAddr;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use lockgate_auth::acl::WILDCARD;
use lockgate_auth::supported_operations;
use lockgate_catalog::CatalogImage;
use lockgate_catalog::acl::{AclBinding, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};

use super::group_acls;

const MAX_NAME_BYTES: usize = 1024;
/// Maximum number of bindings in the cluster: all are in memory, with an index.
pub const MAX_BINDINGS: usize = 200_000;

pub type AclError = (ResponseError, String);

/// Parses a creation, and checks that its binding may be stored.
pub fn admit(creation: &AclCreation) -> Result<AclBinding, AclError> {
    let binding = binding(creation)?;
    group_acls::check(&binding)?;
    Ok(binding)
}

/// Counts the ACLs inside each namespace, by its prefix.
pub fn acls_by_namespace<'a>(image: &CatalogImage, acls: impl Iterator<Item = &'a AclBinding>) -> HashMap<&str, u64> {
    let mut counts = HashMap::new();
    for namespace in acls.filter_map(|acl| image.namespaces.of_acl(acl)) {
        *counts.entry(&*namespace.spec.prefix).or_default() += 1;
    }
    counts
}

/// Parses a creation. A binding that could have no effect is refused.
pub fn binding(creation: &AclCreation) -> Result<AclBinding, AclError> {
    let binding = AclBinding {
        resource_type: ResourceType::from_code(creation.resource_type)
            .ok_or_else(|| invalid_code("resource type", creation.resource_type))?,
        pattern_type: PatternType::from_code(creation.resource_pattern_type)
            .ok_or_else(|| invalid_code("pattern type", creation.resource_pattern_type))?,
        resource_name: creation.resource_name.to_string(),
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: Operation::from_code(creation.operation)
            .ok_or_else(|| invalid_code("operation", creation.operation))?,
        permission: Permission::from_code(creation.permission_type)
            .ok_or_else(|| invalid_code("permission type", creation.permission_type))?,
    };

    check_resource(&binding).map_err(invalid)?;
    check_principal(&binding.principal).map_err(invalid)?;
    if binding.host != WILDCARD && binding.host.parse::<IpAddr>().is_err() {
        return Err(invalid(format!("The host `{}` is neither an IP address nor *.", binding.host)));
    }
    Ok(binding)
}

fn invalid(message: String) -> AclError {
    (ResponseError::InvalidRequest, message)
}

fn invalid_code(field: &str, code: i8) -> AclError {
    invalid(format!("Invalid {field} {code}."))
}

fn check_resource(binding: &AclBinding) -> Result<(), String> {
    let name = &binding.resource_name;
    if name.is_empty() {
        return Err("Resource name should not be empty.".to_owned());
    }
    if name.len() > MAX_NAME_BYTES {
        return Err(format!("The resource name is longer than {MAX_NAME_BYTES} bytes."));
    }

    let is_wildcard = binding.pattern_type == PatternType::Literal && name == WILDCARD;
    if binding.resource_type == ResourceType::Cluster && name != CLUSTER_NAME && !is_wildcard {
        return Err(format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}."));
    }

    if binding.operation == Operation::All || supported_operations(binding.resource_type).contains(&binding.operation) {
        return Ok(());
    }
    Err(format!("The operation {:?} does not exist on {:?}.", binding.operation, binding.resource_type))
}

/// Accepts `User:<name>`, as Kafka does, and `Group:<name>` for a group that a client's token names.
fn check_principal(principal: &str) -> Result<(), String> {
    match principal.split_once(':') {
        None => Err(format!(
            "Could not parse principal from `{principal}` (no colon is present separating the principal type from the \
             principal name)."
        )),
        Some(("User" | "Group", name)) if !name.is_empty() && principal.len() <= MAX_NAME_BYTES => Ok(()),
        Some(("User" | "Group", _)) => Err(format!("The principal name must be 1 to {MAX_NAME_BYTES} bytes long.")),
        Some((kind, _)) => Err(format!("The principal type `{kind}` is not supported; it must be `User` or `Group`.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn creation() -> AclCreation {
        AclCreation::default()
            .with_resource_type(ResourceType::Topic.code())
            .with_resource_pattern_type(PatternType::Prefixed.code())
            .with_resource_name("orders".into())
            .with_principal("User:alice".into())
            .with_host("10.0.0.1".into())
            .with_operation(Operation::Read.code())
            .with_permission_type(Permission::Allow.code())
    }

    #[test]
    fn valid_acl_creation_becomes_binding() {
        let created = binding(&creation()).expect("valid");
        let expected = AclBinding {
            resource_type: ResourceType::Topic,
            pattern_type: PatternType::Prefixed,
            resource_name: "orders".to_owned(),
            principal: "User:alice".to_owned(),
            host: "10.0.0.1".to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        };
        assert_eq!(created, expected);
    }

    #[test]
    fn acls_without_effect_are_refused() {
        let cases = [
            (creation().with_resource_type(1), "resource type 1"),
            (creation().with_resource_pattern_type(2), "pattern type 2"),
            (creation().with_operation(1), "operation 1"),
            (creation().with_permission_type(1), "permission type 1"),
            (creation().with_resource_name("".into()), "should not be empty"),
            (creation().with_resource_name("x".repeat(MAX_NAME_BYTES + 1).into()), "longer than"),
            (creation().with_principal("alice".into()), "no colon"),
            (creation().with_principal("User:".into()), "1 to"),
            (creation().with_principal("Role:ops".into()), "`Role`"),
            (creation().with_host("broker.example.com".into()), "neither an IP address"),
            (creation().with_operation(Operation::ClusterAction.code()), "does not exist on Topic"),
            (creation().with_resource_type(ResourceType::Cluster.code()).with_operation(7), "kafka-cluster"),
        ];
        for (creation, part) in cases {
            let (error, message) = binding(&creation).expect_err(part);
            assert_eq!(error, ResponseError::InvalidRequest);
            assert!(message.contains(part), "{message}");
        }
    }

    #[test]
    fn cluster_acls_have_fixed_name_and_operations() {
        let cluster = creation()
            .with_resource_type(ResourceType::Cluster.code())
            .with_resource_pattern_type(PatternType::Literal.code())
            .with_resource_name(CLUSTER_NAME.into())
            .with_operation(Operation::IdempotentWrite.code());
        assert!(binding(&cluster).is_ok());
        assert!(binding(&cluster.with_operation(Operation::Read.code())).is_err());
    }
}
