//! CreateAcls: creates all valid bindings of a request in one catalog change. The owner of a namespace may create Allow bindings
//! for the resources in it.
//!
//! An entry of the request is *admitted* if it is valid and the client may make it.
//!
//! An entry that is not admitted fails alone. But if the admitted ones exceed the limit of a namespace or of the
//! cluster, they all fail.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest};
use lockgate_catalog::acl::{AclBinding, CLUSTER_NAME, Operation, Permission, ResourceType};
use lockgate_catalog::namespaces::StoredNamespace;
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError};
use lockgate_services::Services;
use lockgate_services::access::acls::{AclError, MAX_BINDINGS, acls_by_namespace, admit, binding};

use crate::conversions::shown_prefixes;
use crate::{RequestContext, RequestHandler};

/// Which ACLs the client may create.
#[derive(Clone, Copy)]
enum Authority<'a> {
    /// All, because it may alter the cluster.
    Cluster,
    /// Only Allow bindings in the namespaces that it owns.
    Owner(&'a Access),
}

impl RequestHandler for CreateAclsRequest {
    async fn handle(
        services: &Services,
        _context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> CreateAclsResponse {
        let AuthorizedRequest { request, access, .. } = request;
        let authority =
            if access.allows_on_cluster(Operation::Alter) { Authority::Cluster } else { Authority::Owner(&access) };
        let admissions: Vec<_> = request.creations.iter().map(|creation| admit_creation(authority, creation)).collect();
        let valid_acls: Vec<_> = admissions.iter().filter_map(|admission| admission.as_ref().ok()).cloned().collect();

        // The closure runs again if another broker's change comes first. It notes which of the ACLs exist already, for
        // the audit log.
        let mut existing_acls = BTreeSet::new();
        let change = services.cluster.catalog.change(|image| {
            existing_acls = valid_acls.iter().filter(|acl| image.acls.contains(*acl)).collect();
            if matches!(authority, Authority::Owner(_)) {
                check_namespace_limits(image, &valid_acls)?;
            }
            let records = new_acl_records(image, &valid_acls)?;
            Ok((records, ()))
        });
        let change_error = change.await.err().map(|error| match error {
            ChangeError::Refused(failure) => failure,
            ChangeError::Catalog(error) => (error.code(), error.to_string()),
        });

        let mut results = Vec::with_capacity(admissions.len());
        for (creation, admission) in request.creations.iter().zip(admissions) {
            let error = match admission {
                Ok(_) => change_error.clone(),
                Err(own_error) => Some(own_error),
            };
            audit_creation(services, &access, creation, error.as_ref(), &existing_acls);
            results.push(creation_result(error));
        }
        CreateAclsResponse::default().with_results(results)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, context: &RequestContext) -> CreateAclsResponse {
        let result = AclCreationResult::default()
            .with_error_code(refusal.0.code())
            .with_error_message(Some(context.session.missing_right_on_cluster(Operation::Alter).into()));
        CreateAclsResponse::default().with_results(vec![result; request.creations.len()])
    }
}

/// Writes a creation to the audit log, unless it is malformed, or has succeeded without changing anything.
fn audit_creation(
    services: &Services,
    access: &Access,
    creation: &AclCreation,
    error: Option<&AclError>,
    existing_acls: &BTreeSet<&AclBinding>,
) {
    let Ok(acl) = binding(creation) else { return };
    if error.is_none() && existing_acls.contains(&acl) {
        return;
    }

    let code = error.map(|(code, _)| *code);
    services.audit().log_result(access.session(), "CreateAcls", &acl.to_string(), code);
}

fn admit_creation(authority: Authority<'_>, creation: &AclCreation) -> Result<AclBinding, AclError> {
    if let Authority::Owner(owner) = authority {
        check_owner(owner, &binding(creation)?)?;
    }
    admit(creation)
}

/// Checks that the ACL allows something within the owner's namespaces.
fn check_owner(owner: &Access, acl: &AclBinding) -> Result<(), AclError> {
    if !owner.owns_acl(acl) {
        let reason = format!("The ACL matches names outside of your namespaces {:?}", shown_prefixes(owner));
        return Err(audited_denial(owner, &reason));
    }

    match acl.permission {
        Permission::Allow => Ok(()),
        Permission::Deny => Err(audited_denial(owner, "Owners of a namespace can only allow")),
    }
}

/// Writes a denial to the audit log, and returns the error for the client.
fn audited_denial(owner: &Access, reason: &str) -> AclError {
    owner.log_denied(Operation::Alter, ResourceType::Cluster, CLUSTER_NAME);
    let missing_right = owner.session().missing_right_on_cluster(Operation::Alter);
    (ResponseError::ClusterAuthorizationFailed, format!("{reason}. {missing_right}"))
}

fn check_namespace_limits(image: &CatalogImage, acls: &[AclBinding]) -> Result<(), AclError> {
    let new_counts = acls_by_namespace(image, acls.iter().filter(|acl| !image.acls.contains(*acl)));
    let old_counts = acls_by_namespace(image, image.acls.iter().map(AsRef::as_ref));
    for (prefix, added) in new_counts {
        let limit = image.namespaces.get(prefix).map_or(0, StoredNamespace::acl_limit);
        let used = old_counts.get(prefix).unwrap_or(&0);
        if used + added > limit {
            let message = format!(
                "ACL limit reached: namespace '{prefix}' has {used} ACLs, the request adds {added}, and its limit is {limit}."
            );
            return Err((ResponseError::PolicyViolation, message));
        }
    }
    Ok(())
}

/// The catalog records for the bindings that do not exist yet. Fails if they would exceed the cluster's limit.
fn new_acl_records(image: &CatalogImage, bindings: &[AclBinding]) -> Result<Vec<CatalogRecord>, AclError> {
    let records: Vec<_> =
        bindings.iter().filter(|binding| !image.acls.contains(*binding)).cloned().map(CatalogRecord::Acl).collect();
    if image.acls.len() + records.len() > MAX_BINDINGS {
        let message =
            format!("ACL limit reached: the cluster has {} ACLs, and the limit is {MAX_BINDINGS}.", image.acls.len());
        return Err((ResponseError::PolicyViolation, message));
    }
    Ok(records)
}

fn creation_result(failure: Option<AclError>) -> AclCreationResult {
    match failure {
        None => AclCreationResult::default().with_error_message(None),
        Some((error, message)) => {
            AclCreationResult::default().with_error_code(error.code()).with_error_message(Some(message.into()))
        }
    }
}

#[cfg(test)]
mod tests {
    use lockgate_catalog::acl::PatternType;

    use super::*;

    #[test]
    fn creating_existing_acl_changes_nothing() {
        let created = AclBinding {
            resource_type: ResourceType::Topic,
            pattern_type: PatternType::Prefixed,
            resource_name: "orders".to_owned(),
            principal: "User:alice".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        };
        let mut image = CatalogImage::default();
        let records = new_acl_records(&image, std::slice::from_ref(&created)).expect("there is room");
        assert_eq!(records, [CatalogRecord::Acl(created.clone())]);
        for record in &records {
            image.apply(record);
        }
        assert_eq!(new_acl_records(&image, &[created]).expect("there is room"), []);
    }
}
