//! ACL checks of all requests, one file per request family.

use kafka_protocol::ResponseError;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};

use super::{Access, AuthorizationError};

/// Implements the check of requests with a list whose items each need one operation. Denied items are removed from the list.
///
/// The row `DeleteRecordsRequest.topics: DeleteRecordsTopic.name needs Delete on Topic;` says that the list `topics` has items
/// of the type `DeleteRecordsTopic`, whose field `name` names a topic on which the session needs Delete.
macro_rules! list_requests {
    ($($request:ident.$list:ident: $item:ident.$name:tt needs $operation:ident on $resource:ident;)+) => {
        $(impl AuthorizeRequest for kafka_protocol::messages::$request {
            type Denied = Vec<$item>;

            fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError> {
                let denied = self.$list.extract_if(.., |item| {
                    !access.allows(Operation::$operation, ResourceType::$resource, &item.$name)
                });
                Ok(denied.collect())
            }
        })+
    };
}

mod cluster;
mod configs;
mod groups;
mod plans;
mod records;
mod share_groups;
mod topics;
mod transactions;

pub use cluster::requests_cluster_status;
pub use configs::DeniedConfigs;
pub use groups::TopicVisibility;
pub use plans::PlanRequest;
pub use share_groups::DeniedShareOffsets;

fn require(is_allowed: bool, refusal: ResponseError) -> Result<(), AuthorizationError> {
    if is_allowed { Ok(()) } else { Err(AuthorizationError(refusal)) }
}

/// Checks a request that needs an operation on the cluster resource.
fn require_on_cluster(access: &Access, operation: Operation) -> Result<(), AuthorizationError> {
    require(access.allows(operation, ResourceType::Cluster, CLUSTER_NAME), ResponseError::ClusterAuthorizationFailed)
}
