//! Requests that write or delete records, or look up offsets. Fetch has its check in the service, which resolves its
//! topics first.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_request::DeleteRecordsTopic;
use kafka_protocol::messages::list_offsets_request::ListOffsetsTopic;
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderTopic;
use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest};
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};

use super::transactions::require_write;
use crate::{Access, AuthorizationError, AuthorizeRequest};

impl AuthorizeRequest for ProduceRequest {
    type Denied = Vec<TopicProduceData>;

    fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError> {
        if let Some(id) = &self.transactional_id {
            require_write(access, id)?;
        }
        Ok(self.topic_data.extract_if(.., |topic| !may_write(access, topic)).collect())
    }
}

fn may_write(access: &Access, topic: &TopicProduceData) -> bool {
    if !topic.name.is_empty() {
        return access.allows(Operation::Write, ResourceType::Topic, &topic.name);
    }

    // A request without the topic's name identifies it by id.
    match access.image().topic_by_id(topic.topic_id) {
        Some(catalog_topic) => access.allows(Operation::Write, ResourceType::Topic, catalog_topic.name.as_str()),
        // The handler answers that the id is unknown.
        None => true,
    }
}

impl AuthorizeRequest for InitProducerIdRequest {
    type Denied = ();

    /// Idempotent producers need IdempotentWrite on the cluster, or Write on any topic (KIP-679).
    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        if let Some(id) = &self.transactional_id {
            return require_write(access, id);
        }

        let may_write_any_topic = access.allows_any(Operation::Write, ResourceType::Topic);
        if may_write_any_topic || access.allows(Operation::IdempotentWrite, ResourceType::Cluster, CLUSTER_NAME) {
            return Ok(());
        }
        Err(AuthorizationError(ResponseError::ClusterAuthorizationFailed))
    }
}

list_requests! {
    ListOffsetsRequest.topics: ListOffsetsTopic.name needs Describe on Topic;
    OffsetForLeaderEpochRequest.topics: OffsetForLeaderTopic.topic needs Describe on Topic;
    DeleteRecordsRequest.topics: DeleteRecordsTopic.name needs Delete on Topic;
}
