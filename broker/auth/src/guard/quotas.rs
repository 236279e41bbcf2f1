//! As in Kafka, quotas are configs of the cluster.

use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use lockgate_catalog::acl::Operation;

use super::require_on_cluster;
use crate::{Access, AuthorizationError, AuthorizeRequest};

impl AuthorizeRequest for DescribeClientQuotasRequest {
    type Denied = ();

    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        require_on_cluster(access, Operation::DescribeConfigs)
    }
}

impl AuthorizeRequest for AlterClientQuotasRequest {
    type Denied = ();

    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        require_on_cluster(access, Operation::AlterConfigs)
    }
}
