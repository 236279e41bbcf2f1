//! ACL checks of all requests, one file per request family.

use kafka_protocol::ResponseError;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};

use super::{Access, AuthorizationError};

mod cluster;
mod configs;
mod groups;
mod records;
mod share_groups;
mod topics;
mod transactions;

pub use cluster::requests_cluster_status;
pub use share_groups::DeniedShareOffsets;

fn require(is_allowed: bool, refusal: ResponseError) -> Result<(), AuthorizationError> {
    if is_allowed { Ok(()) } else { Err(AuthorizationError(refusal)) }
}

/// Checks a request that needs an operation on the cluster resource.
fn require_on_cluster(access: &Access, operation: Operation) -> Result<(), AuthorizationError> {
    require(access.allows(operation, ResourceType::Cluster, CLUSTER_NAME), ResponseError::ClusterAuthorizationFailed)
}
