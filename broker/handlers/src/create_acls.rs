//! CreateAcls: creates all valid bindings of a request in one catalog change. Owners of namespaces can allow inside them.

use std::collections::HashMap;
use std::net::IpAddr;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use lockgate_auth::acl::WILDCARD;
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest, supported_operations};
use lockgate_catalog::acl::{AclBinding, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};
use lockgate_catalog::namespaces::StoredNamespace;
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError};
use lockgate_cluster_state::Feature;

use super::{RequestContext, RequestHandler, Services};

/// Maximum length of resource and principal names (bytes).
const MAX_NAME: usize = 1024;
/// Maximum number of bindings in the cluster: all are in memory, with an index.
pub(super) const MAX_BINDINGS: usize = 200_000;

type AclError = (ResponseError, String);

impl RequestHandler for CreateAclsRequest {
    async fn handle(
        services: &Services,
        _context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> CreateAclsResponse {
        let (request, (), access) = request.into_parts();
        let owner = Some(&access).filter(|access| !access.allows_on_cluster(Operation::Alter));
        // Before the others are admitted, which may activate features.
        let permitted = |creation: &AclCreation| owner.map_or(Ok(()), |owner| check_owner(owner, &binding(creation)?));
        let checked: Vec<_> = request.creations.iter().map(permitted).collect();
        let creations = request.creations.iter().zip(&checked).filter(|(_, checked)| checked.is_ok());
        let mut admitted = admit(services, &Vec::from_iter(creations.map(|(it, _)| it.clone()))).await.into_iter();
        let bindings =
            checked.into_iter().filter_map(|checked| checked.map_or_else(|it| Some(Err(it)), |()| admitted.next()));
        let bindings: Vec<_> = bindings.collect();
        let valid: Vec<_> = bindings.iter().filter_map(|binding| binding.as_ref().ok()).cloned().collect();
        let created = services.cluster.catalog.change(|image| {
            owner.map_or(Ok(()), |_| check_namespace_limits(image, &valid))?;
            new_acl_records(image, &valid)
        });
        let failure = created.await.err().map(|error| match error {
            ChangeError::Refused(invalid) => invalid,
            ChangeError::Catalog(error) => (error.code(), error.to_string()),
        });
        let results = request.creations.iter().zip(bindings).map(|(creation, admitted)| {
            let error = admitted.err().or_else(|| failure.clone());
            if let Ok(acl) = binding(creation) {
                let code = error.as_ref().map(|(code, _)| *code);
                services.audit().log_result(access.session(), "CreateAcls", &acl.to_string(), code);
            }
            creation_result(error)
        });
        CreateAclsResponse::default().with_results(results.collect())
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _context: &RequestContext) -> CreateAclsResponse {
        let refused = AclCreationResult::default()
            .with_error_code(refusal.0.code())
            .with_error_message(Some(refusal.0.to_string().into()));
        CreateAclsResponse::default().with_results(vec![refused; request.creations.len()])
    }
}

/// Checks the bindings, and activates the features that they need.
pub(super) async fn admit(services: &Services, creations: &[AclCreation]) -> Vec<Result<AclBinding, AclError>> {
    let has_subjects = creations.iter().any(|creation| creation.resource_type == ResourceType::Subject.code());
    if has_subjects && services.config.schema_registry.enabled {
        services.cluster.wait_for_feature(Feature::SubjectAcls).await;
    }
    let mut bindings: Vec<_> = creations.iter().map(|creation| storable(services, binding(creation)?)).collect();
    services.cluster.admit_group_acls(&mut bindings).await;
    bindings
}

/// Brokers of earlier releases cannot read ACLs of subjects.
fn supports_subject_acls(services: &Services) -> bool {
    services.cluster.membership.is_active(Feature::SubjectAcls)
}

fn storable(services: &Services, binding: AclBinding) -> Result<AclBinding, AclError> {
    if binding.resource_type == ResourceType::Subject && !supports_subject_acls(services) {
        return Err((
            ResponseError::InvalidRequest,
            "ACLs of subjects need `schema_registry.enabled` on all brokers.".to_owned(),
        ));
    }
    Ok(binding)
}

fn check_owner(owner: &Access, acl: &AclBinding) -> Result<(), AclError> {
    let reason = match acl.permission {
        _ if !owner.owns_acl(acl) => "The ACL matches names outside of your namespaces",
        Permission::Deny => "Owners of a namespace can only allow",
        Permission::Allow => return Ok(()),
    };
    owner.log_denied(Operation::Alter, ResourceType::Cluster, CLUSTER_NAME);
    Err((ResponseError::ClusterAuthorizationFailed, format!("{reason}; this needs Alter on the cluster.")))
}

/// The ACLs inside each namespace, by its prefix.
pub(super) fn acls_by_namespace<'a>(
    image: &CatalogImage,
    acls: impl Iterator<Item = &'a AclBinding>,
) -> HashMap<&str, u64> {
    let mut counts = HashMap::new();
    for it in acls.filter_map(|acl| image.namespaces.of_acl(acl)) {
        *counts.entry(&*it.spec.prefix).or_default() += 1;
    }
    counts
}

fn check_namespace_limits(image: &CatalogImage, wanted: &[AclBinding]) -> Result<(), AclError> {
    let added = acls_by_namespace(image, wanted.iter().filter(|acl| !image.acls.contains(*acl)));
    let stored = acls_by_namespace(image, image.acls.iter().map(AsRef::as_ref));
    for (prefix, more) in added {
        let limit = image.namespaces.get(prefix).map_or(0, StoredNamespace::acl_limit);
        let used = stored.get(prefix).unwrap_or(&0);
        if used + more > limit {
            let message = format!("ACL limit reached: namespace '{prefix}' has {used} ACLs, and its limit is {limit}.");
            return Err((ResponseError::PolicyViolation, message));
        }
    }
    Ok(())
}

fn new_acl_records(image: &CatalogImage, bindings: &[AclBinding]) -> Result<(Vec<CatalogRecord>, ()), AclError> {
    let new: Vec<_> =
        bindings.iter().filter(|binding| !image.acls.contains(*binding)).cloned().map(CatalogRecord::Acl).collect();
    if image.acls.len() + new.len() > MAX_BINDINGS {
        let message =
            format!("ACL limit reached: the cluster has {} ACLs, and the limit is {MAX_BINDINGS}.", image.acls.len());
        return Err((ResponseError::PolicyViolation, message));
    }
    Ok((new, ()))
}

fn creation_result(invalid: Option<AclError>) -> AclCreationResult {
    match invalid {
        None => AclCreationResult::default().with_error_message(None),
        Some((error, message)) => {
            AclCreationResult::default().with_error_code(error.code()).with_error_message(Some(message.into()))
        }
    }
}

/// The binding, if it can have an effect.
fn binding(creation: &AclCreation) -> Result<AclBinding, AclError> {
    let invalid = |message: String| (ResponseError::InvalidRequest, message);
    let code = |what: &str, code: i8| invalid(format!("Invalid {what} {code}."));
    let binding = AclBinding {
        resource_type: ResourceType::from_code(creation.resource_type)
            .ok_or_else(|| code("resource type", creation.resource_type))?,
        pattern_type: PatternType::from_code(creation.resource_pattern_type)
            .ok_or_else(|| code("pattern type", creation.resource_pattern_type))?,
        resource_name: creation.resource_name.to_string(),
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: Operation::from_code(creation.operation).ok_or_else(|| code("operation", creation.operation))?,
        permission: Permission::from_code(creation.permission_type)
            .ok_or_else(|| code("permission type", creation.permission_type))?,
    };
    check_resource(&binding).and_then(|()| check_principal(&binding.principal)).map_err(invalid)?;
    if binding.host != WILDCARD && binding.host.parse::<IpAddr>().is_err() {
        return Err(invalid(format!("The host `{}` is neither an IP address nor *.", binding.host)));
    }
    Ok(binding)
}

fn check_resource(binding: &AclBinding) -> Result<(), String> {
    let name = &binding.resource_name;
    if name.is_empty() {
        return Err("Resource name should not be empty.".to_owned());
    }
    if name.len() > MAX_NAME {
        return Err(format!("The resource name is longer than {MAX_NAME} bytes."));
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

/// `User` is the only type of principal in Kafka without plugins. Groups come from tokens.
fn check_principal(principal: &str) -> Result<(), String> {
    match principal.split_once(':') {
        None => Err(format!(
            "Could not parse principal from `{principal}` (no colon is present separating the principal type from the \
             principal name)."
        )),
        Some(("User" | "Group", name)) if !name.is_empty() && principal.len() <= MAX_NAME => Ok(()),
        Some(("User" | "Group", _)) => Err(format!("The principal name must be 1 to {MAX_NAME} bytes long.")),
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
            (creation().with_resource_name("x".repeat(MAX_NAME + 1).into()), "longer than"),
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

    #[test]
    fn creating_existing_acl_changes_nothing() {
        let created = binding(&creation()).expect("valid");
        let mut image = CatalogImage::default();
        let (records, ()) = new_acl_records(&image, std::slice::from_ref(&created)).expect("there is room");
        assert_eq!(records, [CatalogRecord::Acl(created.clone())]);
        for record in &records {
            image.apply(record);
        }
        assert_eq!(new_acl_records(&image, &[created]).expect("there is room").0, []);
    }
}
