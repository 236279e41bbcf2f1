//! Configs of topics, consumer groups and brokers.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{AlterConfigsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::StrBytes;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};

use super::PlanRequest;
use crate::{Access, AuthorizationError, AuthorizeRequest};

pub(super) const TOPIC_RESOURCE_TYPE: i8 = 2;
const GROUP_RESOURCE_TYPE: i8 = 32;

/// A resource whose configs the session may not read or change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeniedConfigs {
    pub resource_type: i8,
    pub resource_name: StrBytes,
    pub error: ResponseError,
    /// Names the missing right.
    pub message: String,
}

/// Returns the denial if the session lacks the operation on the resource's configs, and `None` if it has it.
/// Topics and groups have ACLs of their own. All other configs need the operation on the cluster.
fn denied(access: &Access, operation: Operation, resource_type: i8, name: &StrBytes) -> Option<DeniedConfigs> {
    let (resource, acl_name, error) = match resource_type {
        TOPIC_RESOURCE_TYPE => (ResourceType::Topic, name.as_str(), ResponseError::TopicAuthorizationFailed),
        GROUP_RESOURCE_TYPE => (ResourceType::Group, name.as_str(), ResponseError::GroupAuthorizationFailed),
        _ => (ResourceType::Cluster, CLUSTER_NAME, ResponseError::ClusterAuthorizationFailed),
    };
    if access.allows(operation, resource, acl_name) {
        return None;
    }

    let message = access.session().missing_right(operation, resource, acl_name);
    Some(DeniedConfigs { resource_type, resource_name: name.clone(), error, message })
}

/// Implements the check of requests with a list `resources`: denied resources are removed from it, and returned. Each row
/// has a function from the request to the operation that it needs.
macro_rules! guard_resources {
    ($($request:ty => $operation_of:expr),+ $(,)?) => {
        $(impl AuthorizeRequest for $request {
            type Denied = Vec<DeniedConfigs>;

            fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError> {
                let operation_of: fn(&Self) -> Operation = $operation_of;
                let operation = operation_of(self);
                let mut removed = Vec::new();
                self.resources.retain(|resource| {
                    let Some(denied) = denied(access, operation, resource.resource_type, &resource.resource_name) else {
                        return true;
                    };
                    removed.push(denied);
                    false
                });
                Ok(removed)
            }
        })+
    };
}

guard_resources!(
    DescribeConfigsRequest => |_| Operation::DescribeConfigs,
    AlterConfigsRequest => |_| Operation::AlterConfigs,
    IncrementalAlterConfigsRequest => PlanRequest::needed_operation,
);

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};
    use std::sync::Arc;

    use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
    use lockgate_catalog::acl::{AclBinding, PatternType, Permission};
    use lockgate_catalog::{CatalogImage, CatalogRecord};

    use super::*;
    use crate::{Principal, Session};

    #[test]
    fn describe_configs_removes_each_denied_resource() {
        let mut image = CatalogImage::default();
        image.apply(&CatalogRecord::Acl(AclBinding {
            resource_type: ResourceType::Topic,
            pattern_type: PatternType::Literal,
            resource_name: "mine".to_owned(),
            principal: "User:me".to_owned(),
            host: "*".to_owned(),
            operation: Operation::DescribeConfigs,
            permission: Permission::Allow,
        }));
        let session = Session {
            principal: Principal::user("me"),
            host: IpAddr::V4(Ipv4Addr::LOCALHOST),
            listener: "clients".into(),
        };
        let access = Access::new(Arc::new(session), Arc::new(image), Arc::new([]));
        let resource = |resource_type, name| {
            DescribeConfigsResource::default()
                .with_resource_type(resource_type)
                .with_resource_name(StrBytes::from_static_str(name))
        };
        let mut request = DescribeConfigsRequest::default().with_resources(vec![
            resource(2, "mine"),
            resource(2, "other"),
            resource(4, "1"),
            resource(32, "other"),
        ]);
        let denied = request.authorize(&access).expect("never refused as a whole");
        assert_eq!(request.resources, [resource(2, "mine")]);
        let errors: Vec<_> = denied.iter().map(|denied| (&*denied.resource_name, denied.error)).collect();
        let expected = [
            ("other", ResponseError::TopicAuthorizationFailed),
            ("1", ResponseError::ClusterAuthorizationFailed),
            ("other", ResponseError::GroupAuthorizationFailed),
        ];
        assert_eq!(errors, expected);
    }
}
