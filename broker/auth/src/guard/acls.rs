//! Reading ACLs needs Describe on the cluster, and changing them needs Alter.

use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use lockgate_catalog::acl::Operation;

use super::require_on_cluster;
use crate::{Access, AuthorizationError, AuthorizeRequest};

impl AuthorizeRequest for CreateAclsRequest {
    type Denied = ();

    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        require_on_cluster(access, Operation::Alter)
    }
}

impl AuthorizeRequest for DeleteAclsRequest {
    type Denied = ();

    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        require_on_cluster(access, Operation::Alter)
    }
}

impl AuthorizeRequest for DescribeAclsRequest {
    type Denied = ();

    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        require_on_cluster(access, Operation::Describe)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kafka_protocol::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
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
        for (user, operation, alter, describe) in cases.into_iter().chain(granted) {
            let access = access(user, operation);
            assert_eq!(is_allowed::<CreateAclsRequest>(&access), alter, "{user} {operation:?}");
            assert_eq!(is_allowed::<DeleteAclsRequest>(&access), alter, "{user} {operation:?}");
            assert_eq!(is_allowed::<AlterUserScramCredentialsRequest>(&access), alter, "{user} {operation:?}");
            assert_eq!(is_allowed::<DescribeAclsRequest>(&access), describe, "{user} {operation:?}");
            assert_eq!(is_allowed::<DescribeUserScramCredentialsRequest>(&access), describe, "{user} {operation:?}");
        }
    }
}
