//! Requests of transactional producers, and of administrators who describe or abort transactions.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, ListTransactionsRequest, TransactionalId,
    TxnOffsetCommitRequest, WriteTxnMarkersRequest,
};
use lockgate_catalog::acl::{Operation, ResourceType};

use super::groups::{is_topic_denied, require_on_group};
use super::require_on_cluster;
use crate::{Access, AuthorizationError, AuthorizeRequest};

pub(super) fn require_write(access: &Access, id: &str) -> Result<(), AuthorizationError> {
    super::require(
        access.allows(Operation::Write, ResourceType::TransactionalId, id),
        ResponseError::TransactionalIdAuthorizationFailed,
    )
}

impl AuthorizeRequest for AddPartitionsToTxnRequest {
    type Denied = ();

    /// A producer needs Write on its transactional id. The batched form (version 4 and later) is for brokers, and needs
    /// ClusterAction. The handler checks the topics, because one denied topic cancels the whole request.
    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        let is_batched = !self.transactions.is_empty();
        if is_batched {
            require_on_cluster(access, Operation::ClusterAction)
        } else {
            require_write(access, &self.v3_and_below_transactional_id)
        }
    }
}

impl AuthorizeRequest for AddOffsetsToTxnRequest {
    type Denied = ();

    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        require_write(access, &self.transactional_id)?;
        require_on_group(access, Operation::Read, &self.group_id)
    }
}

impl AuthorizeRequest for EndTxnRequest {
    type Denied = ();

    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        require_write(access, &self.transactional_id)
    }
}

impl AuthorizeRequest for TxnOffsetCommitRequest {
    type Denied = Vec<TxnOffsetCommitRequestTopic>;

    fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError> {
        require_write(access, &self.transactional_id)?;
        require_on_group(access, Operation::Read, &self.group_id)?;

        let denied = self
            .topics
            .extract_if(.., |topic| is_topic_denied(access, Operation::Read, topic.topic_id, &mut topic.name));
        Ok(denied.collect())
    }
}

impl AuthorizeRequest for WriteTxnMarkersRequest {
    type Denied = ();

    /// This request is for brokers, and for administrators who abort a hanging transaction (KIP-664).
    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        require_on_cluster(access, Operation::ClusterAction).or_else(|_| require_on_cluster(access, Operation::Alter))
    }
}

impl AuthorizeRequest for ListTransactionsRequest {
    type Denied = ();

    /// The handler omits transactional ids that the session may not describe.
    fn authorize(&mut self, _: &Access) -> Result<(), AuthorizationError> {
        Ok(())
    }
}

list_requests! {
    DescribeProducersRequest.topics: TopicRequest.name needs Read on Topic;
    DescribeTransactionsRequest.transactional_ids: TransactionalId.0 needs Describe on TransactionalId;
}
