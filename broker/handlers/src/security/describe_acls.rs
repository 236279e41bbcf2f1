//! DescribeAcls: the bindings that match a filter, grouped by resource pattern. Owners of namespaces see those inside them.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest};
use lockgate_catalog::acl::{AclBinding, Operation};
use lockgate_extensions::SUBJECT_ACLS_TAG;
use lockgate_services::Services;

use super::acl_filter::{AclFilter, WireFilter, text_bytes};
use crate::{RequestContext, RequestHandler};

impl RequestHandler for DescribeAclsRequest {
    async fn handle(
        _services: &Services,
        _context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> DescribeAclsResponse {
        let AuthorizedRequest { request, access, .. } = request;
        match parse_filter(&request) {
            Ok(filter) => {
                let bindings = visible_matches(&access, &filter);
                DescribeAclsResponse::default().with_error_message(None).with_resources(group_by_pattern(bindings))
            }
            Err(message) => DescribeAclsResponse::default()
                .with_error_code(ResponseError::InvalidRequest.code())
                .with_error_message(Some(message.into())),
        }
    }

    fn answer_bytes(_: &Services, _: &RequestContext, request: &AuthorizedRequest<Self>) -> usize {
        let Ok(filter) = parse_filter(&request.request) else { return 0 };
        let entry_bytes = size_of::<DescribeAclsResource>() + size_of::<AclDescription>();
        visible_matches(&request.access, &filter).map(|binding| entry_bytes + text_bytes(binding)).sum()
    }

    fn refuse(refusal: AuthorizationError, _request: &Self, context: &RequestContext) -> DescribeAclsResponse {
        DescribeAclsResponse::default()
            .with_error_code(refusal.0.code())
            .with_error_message(Some(context.session.missing_right_on_cluster(Operation::Describe).into()))
    }
}

fn visible_matches<'a>(access: &'a Access, filter: &AclFilter) -> impl Iterator<Item = &'a AclBinding> {
    let bindings = access.image().acls.iter().map(AsRef::as_ref).filter(|binding| filter.matches(binding));
    let sees_all = access.allows_on_cluster(Operation::Describe);
    bindings.filter(move |binding| sees_all || access.owns_acl(binding))
}

fn parse_filter(request: &DescribeAclsRequest) -> Result<AclFilter, String> {
    AclFilter::parse(WireFilter {
        resource_type: request.resource_type_filter,
        pattern_type: request.pattern_type_filter,
        name: &request.resource_name_filter,
        principal: &request.principal_filter,
        host: &request.host_filter,
        operation: request.operation,
        permission: request.permission_type,
        knows_subjects: request.unknown_tagged_fields.contains_key(&SUBJECT_ACLS_TAG),
    })
}

/// Bindings are sorted by pattern, so those with the same pattern are adjacent.
fn group_by_pattern<'a>(bindings: impl Iterator<Item = &'a AclBinding>) -> Vec<DescribeAclsResource> {
    let mut resources: Vec<DescribeAclsResource> = Vec::new();
    for binding in bindings {
        let acl = AclDescription::default()
            .with_principal(binding.principal.clone().into())
            .with_host(binding.host.clone().into())
            .with_operation(binding.operation.code())
            .with_permission_type(binding.permission.code());

        match resources.last_mut() {
            Some(resource) if has_pattern_of(resource, binding) => resource.acls.push(acl),
            _ => resources.push(
                DescribeAclsResource::default()
                    .with_resource_type(binding.resource_type.code())
                    .with_resource_name(binding.resource_name.clone().into())
                    .with_pattern_type(binding.pattern_type.code())
                    .with_acls(vec![acl]),
            ),
        }
    }
    resources
}

fn has_pattern_of(resource: &DescribeAclsResource, binding: &AclBinding) -> bool {
    resource.resource_type == binding.resource_type.code()
        && resource.pattern_type == binding.pattern_type.code()
        && *resource.resource_name == *binding.resource_name
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use lockgate_catalog::acl::{Operation, PatternType, Permission, ResourceType};

    use super::*;

    #[test]
    fn acls_are_grouped_by_pattern() {
        let binding = |pattern_type, name: &str, principal: &str| AclBinding {
            resource_type: ResourceType::Topic,
            pattern_type,
            resource_name: name.to_owned(),
            principal: principal.to_owned(),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        };
        let acls = BTreeSet::from([
            binding(PatternType::Literal, "a", "User:alice"),
            binding(PatternType::Prefixed, "a", "User:alice"),
            binding(PatternType::Literal, "b", "User:alice"),
            binding(PatternType::Literal, "a", "User:bob"),
        ]);
        let resources = group_by_pattern(acls.iter());
        let shape: Vec<_> = resources
            .iter()
            .map(|found| (found.pattern_type, found.resource_name.as_str(), found.acls.len()))
            .collect();
        assert_eq!(shape, [(3, "a", 2), (3, "b", 1), (4, "a", 1)]);
        assert_eq!(resources[0].acls[1].principal.as_str(), "User:bob");
    }
}
