//! The operations that a session may do on a resource, as the bit field in Metadata and Describe responses.

use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};

use super::Access;

impl Access {
    /// One bit per allowed operation, at the position of its wire code.
    pub fn authorized_operations(&self, resource: ResourceType, name: &str) -> i32 {
        let mut bits = 0;
        for &operation in supported_operations(resource) {
            if self.allows_unaudited(operation, resource, name) {
                bits |= 1 << operation.code();
            }
        }
        bits
    }

    /// The bits of the cluster in Metadata and DescribeCluster: none without Describe, as in Kafka.
    pub fn cluster_operations(&self) -> i32 {
        if self.allows_on_cluster(Operation::Describe) {
            self.authorized_operations(ResourceType::Cluster, CLUSTER_NAME)
        } else {
            0
        }
    }
}

/// The operations that exist for a resource type (Kafka's `AclEntry.supportedOperations`).
pub fn supported_operations(resource: ResourceType) -> &'static [Operation] {
    use Operation::*;
    match resource {
        ResourceType::Topic => &[Read, Write, Create, Describe, Delete, Alter, DescribeConfigs, AlterConfigs],
        ResourceType::Group => &[Read, Describe, Delete, DescribeConfigs, AlterConfigs],
        ResourceType::Cluster => {
            &[Create, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite, Alter, Describe]
        }
        ResourceType::TransactionalId => &[Describe, Write, TwoPhaseCommit],
        ResourceType::DelegationToken => &[Describe],
        ResourceType::User => &[CreateTokens, DescribeTokens],
        ResourceType::Subject => &[Read, Write, Describe, Delete, AlterConfigs],
    }
}
