//! *Plans*: requests that ask whether a change is valid, and not whether the caller may make it.
//!
//! Kafka's `validate_only` needs the same right as the change, and tools rely on that. A pipeline that checks pull requests
//! must not have that right, so a request with `validate_only` and a tagged field needs only DescribeConfigs.

use kafka_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest, IncrementalAlterConfigsRequest};
use lockgate_catalog::acl::Operation;
use lockgate_extensions::LOCKGATE_TAG;

pub trait PlanRequest {
    /// The operation that the change needs on each resource.
    const OPERATION: Operation;

    fn is_plan(&self) -> bool;

    /// The operation that a refusal of this request names.
    fn needed_operation(&self) -> Operation {
        if self.is_plan() { Operation::DescribeConfigs } else { Self::OPERATION }
    }
}

macro_rules! plan_requests {
    ($($request:ident: $operation:ident;)+) => {
        $(impl PlanRequest for $request {
            const OPERATION: Operation = Operation::$operation;

            fn is_plan(&self) -> bool {
                self.validate_only && self.unknown_tagged_fields.contains_key(&LOCKGATE_TAG)
            }
        })+
    };
}

plan_requests! {
    CreateTopicsRequest: Create;
    CreatePartitionsRequest: Alter;
    IncrementalAlterConfigsRequest: AlterConfigs;
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kafka_protocol::messages::TopicName;
    use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
    use kafka_protocol::messages::create_topics_request::CreatableTopic;
    use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
    use lockgate_catalog::acl::{AclBinding, PatternType, Permission, ResourceType};
    use lockgate_catalog::{CatalogImage, CatalogRecord};

    use super::*;
    use crate::guard::configs::TOPIC_RESOURCE_TYPE;
    use crate::{Access, AuthorizeRequest, Session};

    fn reader_of_orders() -> Access {
        let mut image = CatalogImage::default();
        image.apply(&CatalogRecord::Acl(AclBinding {
            resource_type: ResourceType::Topic,
            pattern_type: PatternType::Literal,
            resource_name: "orders".to_owned(),
            principal: "User:reader".to_owned(),
            host: "*".to_owned(),
            operation: Operation::DescribeConfigs,
            permission: Permission::Allow,
        }));
        Access::new(Arc::new(Session::internal("User:reader", "test")), Arc::new(image), Arc::new([]))
    }

    #[test]
    fn reader_passes_only_with_tag_and_validate_only_on_its_own_topic() {
        let access = reader_of_orders();
        for (topic, validate_only, has_tag, is_allowed) in [
            ("orders", true, true, true),
            ("orders", true, false, false),
            ("orders", false, true, false),
            ("other", true, true, false),
        ] {
            let name = || TopicName(topic.to_owned().into());
            let mut creation = CreateTopicsRequest::default()
                .with_topics(vec![CreatableTopic::default().with_name(name())])
                .with_validate_only(validate_only);
            let mut growth = CreatePartitionsRequest::default()
                .with_topics(vec![CreatePartitionsTopic::default().with_name(name())])
                .with_validate_only(validate_only);
            let mut alteration = IncrementalAlterConfigsRequest::default()
                .with_resources(vec![
                    AlterConfigsResource::default()
                        .with_resource_type(TOPIC_RESOURCE_TYPE)
                        .with_resource_name(name().0),
                ])
                .with_validate_only(validate_only);
            if has_tag {
                creation.unknown_tagged_fields.insert(LOCKGATE_TAG, Default::default());
                growth.unknown_tagged_fields.insert(LOCKGATE_TAG, Default::default());
                alteration.unknown_tagged_fields.insert(LOCKGATE_TAG, Default::default());
            }

            let passed = [
                creation.authorize(&access).expect("never refused as a whole").is_empty(),
                growth.authorize(&access).expect("never refused as a whole").is_empty(),
                alteration.authorize(&access).expect("never refused as a whole").is_empty(),
            ];
            assert_eq!(passed, [is_allowed; 3], "{topic} {validate_only} {has_tag}");
        }
    }
}
