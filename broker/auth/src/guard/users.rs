//! Listing SCRAM users needs Describe on the cluster, and changing their credentials needs Alter.

use kafka_protocol::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use lockgate_catalog::acl::Operation;

use super::require_on_cluster;
use crate::{Access, AuthorizationError, AuthorizeRequest};

impl AuthorizeRequest for AlterUserScramCredentialsRequest {
    type Denied = ();

    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        require_on_cluster(access, Operation::Alter)
    }
}

impl AuthorizeRequest for DescribeUserScramCredentialsRequest {
    type Denied = ();

    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        require_on_cluster(access, Operation::Describe)
    }
}
