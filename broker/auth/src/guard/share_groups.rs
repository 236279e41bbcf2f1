//! Records and start offsets of share groups. Their heartbeats and descriptions are checked as those of consumer groups.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, GroupId,
    ShareAcknowledgeRequest, ShareFetchRequest,
};
use lockgate_catalog::acl::{Operation, ResourceType};

use super::groups::require_on_group;
use crate::{Access, AuthorizationError, AuthorizeRequest};

/// Requests of a share session need Read on the group. Their topics are checked by the handler, because the session
/// also has the topics of earlier requests.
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

#[derive(Debug, Default)]
pub struct DeniedShareOffsets {
    pub groups: Vec<GroupId>,
    /// Topics of allowed groups.
    pub topics: Vec<(GroupId, Vec<DescribeShareGroupOffsetsRequestTopic>)>,
}

impl AuthorizeRequest for DescribeShareGroupOffsetsRequest {
    /// If the request asks for all topics, the handler omits those that the session may not describe.
    type Denied = DeniedShareOffsets;

    fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError> {
        let mut denied = DeniedShareOffsets::default();
        let denied_groups =
            self.groups.extract_if(.., |group| require_on_group(access, Operation::Describe, &group.group_id).is_err());
        denied.groups = denied_groups.map(|group| group.group_id).collect();

        for group in &mut self.groups {
            let Some(topics) = &mut group.topics else { continue };
            let denied_topics: Vec<_> = topics
                .extract_if(.., |topic| !access.allows(Operation::Describe, ResourceType::Topic, &topic.topic_name))
                .collect();
            if !denied_topics.is_empty() {
                denied.topics.push((group.group_id.clone(), denied_topics));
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
                let denied = self.topics.extract_if(.., |topic| {
                    !access.allows(Operation::Read, ResourceType::Topic, &topic.topic_name)
                });
                Ok(denied.collect())
            }
        })+
    };
}

offset_changes! {
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestTopic: Operation::Read;
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic: Operation::Delete;
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
    use kafka_protocol::messages::{ShareGroupHeartbeatRequest, TopicName};
    use lockgate_catalog::acl::{AclBinding, PatternType, Permission};
    use lockgate_catalog::{CatalogImage, CatalogRecord};

    use super::*;
    use crate::{Principal, Session};

    /// An access that may read the group and the topic "mine".
    fn access() -> Access {
        let mut image = CatalogImage::default();
        for resource_type in [ResourceType::Group, ResourceType::Topic] {
            image.apply(&CatalogRecord::Acl(AclBinding {
                resource_type,
                pattern_type: PatternType::Literal,
                resource_name: "mine".to_owned(),
                principal: "User:me".to_owned(),
                host: "*".to_owned(),
                operation: Operation::Read,
                permission: Permission::Allow,
            }));
        }
        let session = Session { principal: Principal::user("me"), host: [127, 0, 0, 1].into(), listener: "l".into() };
        Access::new(Arc::new(session), Arc::new(image), Arc::new([]))
    }

    #[test]
    fn requests_need_their_operation_on_the_group_and_lose_denied_topics() {
        let access = access();
        let refused = AuthorizationError(ResponseError::GroupAuthorizationFailed);
        let [mine, other] = ["mine", "other"].map(|id| GroupId(id.into()));
        let names = ["mine", "other"].map(|name| TopicName(name.into()));
        for (group, expected) in [(&mine, Ok(())), (&other, Err(refused))] {
            assert_eq!(ShareFetchRequest::default().with_group_id(Some(group.clone())).authorize(&access), expected);
            assert_eq!(
                ShareAcknowledgeRequest::default().with_group_id(Some(group.clone())).authorize(&access),
                expected
            );
        }
        let heartbeat = ShareGroupHeartbeatRequest::default().with_group_id(mine.clone());
        let visibility = heartbeat.with_subscribed_topic_names(Some(names.to_vec())).authorize(&access);
        assert_eq!(visibility, Ok(crate::TopicVisibility::SomeHidden));
        let mut delete = DeleteShareGroupOffsetsRequest::default().with_group_id(mine.clone());
        assert_eq!(delete.authorize(&access), Err(refused));

        let topics = names.clone().map(|name| AlterShareGroupOffsetsRequestTopic::default().with_topic_name(name));
        let mut alter =
            AlterShareGroupOffsetsRequest::default().with_group_id(mine.clone()).with_topics(topics.to_vec());
        assert_eq!(alter.authorize(&access), Ok(topics[1..].to_vec()));

        let topics = names.map(|name| DescribeShareGroupOffsetsRequestTopic::default().with_topic_name(name));
        let group = DescribeShareGroupOffsetsRequestGroup::default().with_topics(Some(topics.to_vec()));
        let groups = [&mine, &other].map(|id| group.clone().with_group_id(id.clone()));
        let denied = DescribeShareGroupOffsetsRequest::default().with_groups(groups.into()).authorize(&access);
        let denied = denied.expect("never refused as a whole");
        assert_eq!((denied.groups, denied.topics), (vec![other], vec![(mine, topics[1..].to_vec())]));
    }
}
