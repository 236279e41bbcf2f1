//! Records and start offsets of share groups. Their heartbeats and descriptions are checked as those of consumer groups.

use kafka_protocol::ResponseError;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic;
use lockgate_messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use lockgate_messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic;
use lockgate_messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, GroupId,
    ShareAcknowledgeRequest, ShareFetchRequest,
};

use super::groups::require_on_group;
use crate::{Access, AuthorizationError, AuthorizeRequest};

/// The service checks the topics, because a share session has more of them than its requests name.
macro_rules! session_requests {
    ($($request:ty),+) => {
        $(impl AuthorizeRequest for $request {
            type Denied = ();

            fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
                let group = self.group_id.as_ref().ok_or(AuthorizationError(ResponseError::InvalidRequest))?;
                require_on_group(access, Operation::Read, group)
            }
        })+
    };
}

session_requests!(ShareFetchRequest, ShareAcknowledgeRequest);

/// Denied items of a DescribeShareGroupOffsets.
#[derive(Debug, Default)]
pub struct DeniedShareOffsets {
    pub groups: Vec<GroupId>,
    /// Topics of allowed groups.
    pub topics: Vec<(GroupId, Vec<DescribeShareGroupOffsetsRequestTopic>)>,
}

impl AuthorizeRequest for DescribeShareGroupOffsetsRequest {
    /// If the request asks for all topics, the service omits those that the session may not describe.
    type Denied = DeniedShareOffsets;

    fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError> {
        let refused =
            self.groups.extract_if(.., |group| require_on_group(access, Operation::Describe, &group.group_id).is_err());
        let mut denied = DeniedShareOffsets { groups: refused.map(|group| group.group_id).collect(), topics: vec![] };
        let is_hidden = |name: &str| !access.allows(Operation::Describe, ResourceType::Topic, name);
        for group in &mut self.groups {
            let Some(topics) = &mut group.topics else { continue };
            let hidden: Vec<_> = topics.extract_if(.., |topic| is_hidden(&topic.topic_name)).collect();
            if !hidden.is_empty() {
                denied.topics.push((group.group_id.clone(), hidden));
            }
        }
        Ok(denied)
    }
}

/// Changes of start offsets need an operation on the group, and Read on each topic.
macro_rules! offset_changes {
    ($($request:ty, $topic:ty: $operation:expr;)+) => {
        $(impl AuthorizeRequest for $request {
            type Denied = Vec<$topic>;

            fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError> {
                require_on_group(access, $operation, &self.group_id)?;
                let may_read = |name: &str| access.allows(Operation::Read, ResourceType::Topic, name);
                Ok(self.topics.extract_if(.., |topic| !may_read(&topic.topic_name)).collect())
            }
        })+
    };
}

offset_changes! {
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestTopic: Operation::Read;
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic: Operation::Delete;
}
