//! Requests about the cluster as a whole, with its ACLs, users and quotas.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeClusterRequest;
use lockgate_catalog::acl::Operation;
use lockgate_extensions::LOCKGATE_TAG;

use super::{require, require_on_cluster};
use crate::{Access, AuthorizationError, AuthorizeRequest};

/// Whether a request also asks for the status of brokers and shards, which is Lockgate's extension.
pub fn requests_cluster_status(request: &DescribeClusterRequest) -> bool {
    request.unknown_tagged_fields.contains_key(&LOCKGATE_TAG)
}

impl AuthorizeRequest for DescribeClusterRequest {
    type Denied = ();

    /// Every authenticated client may list the brokers, as with Metadata. Their status needs Describe on the cluster.
    /// Lockgate's commands have their own guards.
    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        if requests_cluster_status(self) { require_on_cluster(access, Operation::Describe) } else { Ok(()) }
    }
}

/// Requests that owners of namespaces may send, too. Their handlers confine them to their own ACLs.
macro_rules! acl_requests {
    ($($request:ident: $operation:ident;)+) => {
        $(impl AuthorizeRequest for kafka_protocol::messages::$request {
            type Denied = ();

            fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
                require(access.allows_on_cluster_or_owns(Operation::$operation), ResponseError::ClusterAuthorizationFailed)
            }
        })+
    };
}

acl_requests! {
    CreateAclsRequest: Alter;
    DeleteAclsRequest: Alter;
    DescribeAclsRequest: Describe;
}

/// Requests that need one operation on the cluster.
macro_rules! cluster_requests {
    ($($request:ident: $operation:ident;)+) => {
        $(impl AuthorizeRequest for kafka_protocol::messages::$request {
            type Denied = ();

            fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
                require_on_cluster(access, Operation::$operation)
            }
        })+
    };
}

cluster_requests! {
    AlterUserScramCredentialsRequest: Alter;
    DescribeUserScramCredentialsRequest: Describe;
    DescribeClientQuotasRequest: DescribeConfigs;
    AlterClientQuotasRequest: AlterConfigs;
    // As in Kafka, the list contains topics and groups that the session may not describe.
    ListConfigResourcesRequest: DescribeConfigs;
    DescribeLogDirsRequest: Describe;
    ElectLeadersRequest: Alter;
    UpdateFeaturesRequest: Alter;
    AlterPartitionReassignmentsRequest: Alter;
    ListPartitionReassignmentsRequest: Describe;
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kafka_protocol::messages::{
        AlterUserScramCredentialsRequest, CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest,
        DescribeUserScramCredentialsRequest,
    };
    use lockgate_catalog::acl::{AclBinding, CLUSTER_NAME, PatternType, Permission, ResourceType};
    use lockgate_catalog::{CatalogImage, CatalogRecord};

    use super::*;
    use crate::{Principal, Session};

    fn access(user: &str, operation: Option<Operation>) -> Access {
        let mut image = CatalogImage::default();
        if let Some(operation) = operation {
            image.apply(&CatalogRecord::Acl(AclBinding {
                resource_type: ResourceType::Cluster,
                pattern_type: PatternType::Literal,
                resource_name: CLUSTER_NAME.to_owned(),
                principal: "User:alice".to_owned(),
                host: "*".to_owned(),
                operation,
                permission: Permission::Allow,
            }));
        }
        let session =
            Session { principal: Principal::user(user), host: [127, 0, 0, 1].into(), listener: "clients".into() };
        Access::new(Arc::new(session), Arc::new(image), [Principal::parse("User:admin")].into())
    }

    fn is_allowed<R: AuthorizeRequest + Default>(access: &Access) -> bool {
        R::default().authorize(access).is_ok()
    }

    #[test]
    fn acl_and_user_requests_need_alter_or_describe_on_cluster() {
        let cases = [("alice", None, false, false), ("admin", None, true, true)];
        let granted = [
            ("alice", Some(Operation::Describe), false, true),
            ("alice", Some(Operation::Alter), true, true),
            ("alice", Some(Operation::Create), false, false),
            ("bob", Some(Operation::All), false, false),
        ];
        for (user, operation, may_alter, may_describe) in cases.into_iter().chain(granted) {
            let access = access(user, operation);
            assert_eq!(is_allowed::<CreateAclsRequest>(&access), may_alter, "{user} {operation:?}");
            assert_eq!(is_allowed::<DeleteAclsRequest>(&access), may_alter, "{user} {operation:?}");
            assert_eq!(is_allowed::<AlterUserScramCredentialsRequest>(&access), may_alter, "{user} {operation:?}");
            assert_eq!(is_allowed::<DescribeAclsRequest>(&access), may_describe, "{user} {operation:?}");
            assert_eq!(
                is_allowed::<DescribeUserScramCredentialsRequest>(&access),
                may_describe,
                "{user} {operation:?}"
            );
        }
    }
}
