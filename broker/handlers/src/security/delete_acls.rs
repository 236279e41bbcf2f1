//! DeleteAcls: deletes all bindings that match one of the filters, in one catalog change. The owner of a namespace may delete
//! only the Allow bindings in it.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest};
use lockgate_catalog::acl::{AclBinding, CLUSTER_NAME, Operation, Permission, ResourceType};
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError};
use lockgate_extensions::SUBJECT_ACLS_TAG;
use lockgate_services::Services;

use super::acl_filter::{AclFilter, WireFilter, text_bytes};
use crate::{RequestContext, RequestHandler};

/// Maximum number of filters per request: each one that is not exact is compared with all ACLs.
const MAX_FILTERS: usize = 1000;
/// Maximum memory of the matches in a response, in which a binding appears for each filter that it matches (bytes). That is enough for
/// all ACLs of a cluster, with names of 500 bytes.
const MAX_MATCH_BYTES: usize = 128 << 20;

/// Which ACLs the client may delete.
#[derive(Clone, Copy)]
enum Authority<'a> {
    /// All, because it may alter the cluster.
    Cluster,
    /// Only Allow bindings in the namespaces that it owns.
    Owner(&'a Access),
}

impl RequestHandler for DeleteAclsRequest {
    async fn handle(
        services: &Services,
        _context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> DeleteAclsResponse {
        let AuthorizedRequest { request, access, .. } = request;
        let authority =
            if access.allows_on_cluster(Operation::Alter) { Authority::Cluster } else { Authority::Owner(&access) };

        let filters: Vec<_> = if request.filters.len() > MAX_FILTERS {
            vec![Err(format!("The request has more than {MAX_FILTERS} filters.")); request.filters.len()]
        } else {
            request.filters.iter().map(parse_filter).collect()
        };

        // A copy of the records is kept, to audit them even if the change fails.
        let mut planned_records = Vec::new();
        let outcome = services
            .cluster
            .catalog
            .change::<_, std::convert::Infallible>(|image| {
                let (records, results) = find_matches(image, &filters, authority);
                planned_records.clone_from(&records);
                Ok((records, results))
            })
            .await;

        let error = if let Err(ChangeError::Catalog(error)) = &outcome { Some(error.code()) } else { None };
        for record in &planned_records {
            let CatalogRecord::AclDeleted(acl) = record else { continue };
            services.audit().log_result(access.session(), "DeleteAcls", &acl.to_string(), error);
        }

        let results = match outcome {
            Ok(matches) => matches,
            Err(ChangeError::Catalog(error)) => {
                let result = filter_error(error.code(), error.to_string());
                vec![result; filters.len()]
            }
        };
        DeleteAclsResponse::default().with_filter_results(results)
    }

    /// Finding the matches would take as long as the handler, so this assumes that each filter matches all that it can.
    fn answer_bytes(_: &Services, _: &RequestContext, request: &AuthorizedRequest<Self>) -> usize {
        let AuthorizedRequest { request, access, .. } = request;
        if request.filters.len() > MAX_FILTERS {
            return 0;
        }

        let filters = request.filters.iter().filter_map(|filter| parse_filter(filter).ok());
        let inexact_filters = filters.filter(|filter| filter.exact_binding().is_none()).count();
        if inexact_filters == 0 {
            return 0;
        }
        let all_bindings_bytes: usize = access.image().acls.iter().map(|binding| match_bytes(binding)).sum();
        (inexact_filters * all_bindings_bytes).min(MAX_MATCH_BYTES)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, context: &RequestContext) -> DeleteAclsResponse {
        let result = filter_error(refusal.0, context.session.missing_right_on_cluster(Operation::Alter));
        DeleteAclsResponse::default().with_filter_results(vec![result; request.filters.len()])
    }
}

fn parse_filter(filter: &DeleteAclsFilter) -> Result<AclFilter, String> {
    AclFilter::parse(WireFilter {
        resource_type: filter.resource_type_filter,
        pattern_type: filter.pattern_type_filter,
        name: &filter.resource_name_filter,
        principal: &filter.principal_filter,
        host: &filter.host_filter,
        operation: filter.operation,
        permission: filter.permission_type,
        knows_subjects: filter.unknown_tagged_fields.contains_key(&SUBJECT_ACLS_TAG),
    })
}

/// Returns the catalog records that delete the matching bindings, and the result of each filter.
/// A binding that matches several filters is reported for each of them, and deleted once.
fn find_matches(
    image: &CatalogImage,
    filters: &[Result<AclFilter, String>],
    authority: Authority<'_>,
) -> (Vec<CatalogRecord>, Vec<DeleteAclsFilterResult>) {
    let mut deleted_bindings = BTreeSet::new();
    let mut bytes_left = MAX_MATCH_BYTES;
    let mut results = Vec::with_capacity(filters.len());
    for filter in filters {
        let result = match filter {
            Ok(filter) => apply_filter(image, filter, authority, &mut deleted_bindings, &mut bytes_left),
            Err(message) => Some(filter_error(ResponseError::InvalidRequest, message.clone())),
        };
        let Some(result) = result else {
            let message = format!(
                "No ACL was deleted, because the list of matches would take more than {} MiB. Send fewer or narrower filters at once.",
                MAX_MATCH_BYTES >> 20
            );
            return (Vec::new(), vec![filter_error(ResponseError::InvalidRequest, message); filters.len()]);
        };
        results.push(result);
    }

    let records = deleted_bindings.into_iter().cloned().map(CatalogRecord::AclDeleted);
    (records.collect(), results)
}

/// Reports the bindings that match, and adds those that the client may delete to `deletions`. Returns `None` if the report would
/// take more memory than `bytes_left`.
fn apply_filter<'a>(
    image: &'a CatalogImage,
    filter: &AclFilter,
    authority: Authority<'_>,
    deletions: &mut BTreeSet<&'a AclBinding>,
    bytes_left: &mut usize,
) -> Option<DeleteAclsFilterResult> {
    // Refuse a filter for one exact ACL outside of the owner's namespaces. An empty result would suggest that it does not exist.
    if let Authority::Owner(owner) = authority
        && filter.exact_binding().is_some_and(|acl| !owner.owns_acl(&acl))
    {
        let message = denial(owner, "is outside of your namespaces");
        return Some(filter_error(ResponseError::ClusterAuthorizationFailed, message));
    }

    let mut bindings: Vec<_> = match filter.exact_binding() {
        Some(binding) => image.acls.get(&binding).into_iter().collect(),
        None => image.acls.iter().filter(|binding| filter.matches(binding)).collect(),
    };

    // An owner does not learn of bindings outside of its namespaces.
    if let Authority::Owner(owner) = authority {
        bindings.retain(|binding| owner.owns_acl(binding));
    }
    *bytes_left = bytes_left.checked_sub(bindings.iter().map(|binding| match_bytes(binding)).sum())?;

    let mut matches = Vec::with_capacity(bindings.len());
    for binding in bindings {
        match authority {
            Authority::Owner(owner) if binding.permission == Permission::Deny => {
                let result = matching(binding)
                    .with_error_code(ResponseError::ClusterAuthorizationFailed.code())
                    .with_error_message(Some(denial(owner, "denies").into()));
                matches.push(result);
            }
            Authority::Owner(_) | Authority::Cluster => {
                deletions.insert(binding);
                matches.push(matching(binding));
            }
        }
    }
    Some(DeleteAclsFilterResult::default().with_error_message(None).with_matching_acls(matches))
}

/// The memory of a binding in the response.
fn match_bytes(binding: &AclBinding) -> usize {
    size_of::<DeleteAclsMatchingAcl>() + text_bytes(binding)
}

/// Writes a denial to the audit log, and returns the message for the client. `reason` continues the phrase "an ACL that".
fn denial(owner: &Access, reason: &str) -> String {
    owner.log_denied(Operation::Alter, ResourceType::Cluster, CLUSTER_NAME);
    format!("To delete an ACL that {reason}, {}", owner.session().missing_right_on_cluster(Operation::Alter))
}

fn filter_error(error: ResponseError, message: String) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult::default().with_error_code(error.code()).with_error_message(Some(message.into()))
}

fn matching(binding: &AclBinding) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(binding.resource_type.code())
        .with_resource_name(binding.resource_name.clone().into())
        .with_pattern_type(binding.pattern_type.code())
        .with_principal(binding.principal.clone().into())
        .with_host(binding.host.clone().into())
        .with_operation(binding.operation.code())
        .with_permission_type(binding.permission.code())
}

#[cfg(test)]
mod tests {
    use lockgate_catalog::acl::{Operation, PatternType, Permission, ResourceType};

    use super::*;

    fn binding(name: &str, operation: Operation) -> AclBinding {
        AclBinding {
            resource_type: ResourceType::Topic,
            pattern_type: PatternType::Literal,
            resource_name: name.to_owned(),
            principal: "User:alice".to_owned(),
            host: "*".to_owned(),
            operation,
            permission: Permission::Allow,
        }
    }

    fn filter(name: &'static str) -> DeleteAclsFilter {
        DeleteAclsFilter::default()
            .with_resource_type_filter(1)
            .with_pattern_type_filter(1)
            .with_resource_name_filter(Some(name.into()))
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(1)
            .with_permission_type(1)
    }

    #[test]
    fn filters_report_matches_and_bindings_are_deleted_once() {
        let mut image = CatalogImage::default();
        for binding in [binding("a", Operation::Read), binding("a", Operation::Write), binding("b", Operation::Read)] {
            image.apply(&CatalogRecord::Acl(binding));
        }
        let reading = filter("a").with_operation(Operation::Read.code());
        let broken = filter("a").with_operation(0);
        let exact = reading
            .clone()
            .with_resource_type_filter(2)
            .with_pattern_type_filter(3)
            .with_principal_filter(Some("User:alice".into()))
            .with_host_filter(Some("*".into()))
            .with_permission_type(3);
        let other = exact.clone().with_host_filter(Some("10.0.0.1".into()));
        let filters =
            [filter("a"), reading, broken, filter("none"), exact, other].iter().map(parse_filter).collect::<Vec<_>>();
        let (records, results) = find_matches(&image, &filters, Authority::Cluster);
        let counts: Vec<_> = results.iter().map(|result| result.matching_acls.len()).collect();
        assert_eq!(counts, [2, 1, 0, 0, 1, 0]);
        let errors: Vec<_> = results.iter().map(|result| result.error_code).collect();
        assert_eq!(errors, [0, 0, ResponseError::InvalidRequest.code(), 0, 0, 0]);
        assert_eq!(records.len(), 2);
        for record in &records {
            image.apply(record);
        }
        assert_eq!(image.acls.iter().map(AsRef::as_ref).collect::<Vec<_>>(), [&binding("b", Operation::Read)]);
    }
}
