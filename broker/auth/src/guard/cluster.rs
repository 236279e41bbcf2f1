//! Requests about the cluster: its brokers, log directories, partition leaders and reassignments.

use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, DescribeClusterRequest, DescribeLogDirsRequest, ElectLeadersRequest,
    ListPartitionReassignmentsRequest,
};
use lockgate_catalog::acl::Operation;
use lockgate_common::extensions::{DAMAGE_TAG, DELETED_TOPICS_TAG, LOCKGATE_TAG, LOGS_TAG};

use super::require_on_cluster;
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

impl AuthorizeRequest for DescribeLogDirsRequest {
    type Denied = ();

    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        require_on_cluster(access, Operation::Describe)
    }
}

impl AuthorizeRequest for ElectLeadersRequest {
    type Denied = ();

    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        require_on_cluster(access, Operation::Alter)
    }
}

impl AuthorizeRequest for AlterPartitionReassignmentsRequest {
    type Denied = ();

    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        require_on_cluster(access, Operation::Alter)
    }
}

impl AuthorizeRequest for ListPartitionReassignmentsRequest {
    type Denied = ();

    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        require_on_cluster(access, Operation::Describe)
    }
}
