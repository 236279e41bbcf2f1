//! Requests of transactional producers, and of administrators who describe or abort transactions.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeProducersRequest, DescribeTransactionsRequest,
    EndTxnRequest, ListTransactionsRequest, TransactionalId, TxnOffsetCommitRequest, WriteTxnMarkersRequest,
};
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};

use super::require_on_cluster;
use crate::{Access, AuthorizationError, AuthorizeRequest};

fn require_write(access: &Access, id: &str) -> Result<(), AuthorizationError> {
    match access.allows(Operation::Write, ResourceType::TransactionalId, id) {
        true => Ok(()),
        false => Err(AuthorizationError(ResponseError::TransactionalIdAuthorizationFailed)),
    }
}

fn require_read_on_group(access: &Access, group: &str) -> Result<(), AuthorizationError> {
    match access.allows(Operation::Read, ResourceType::Group, group) {
        true => Ok(()),
        false => Err(AuthorizationError(ResponseError::GroupAuthorizationFailed)),
    }
}

fn allows_on_cluster(access: &Access, operation: Operation) -> bool {
    access.allows(operation, ResourceType::Cluster, CLUSTER_NAME)
}

impl AuthorizeRequest for AddPartitionsToTxnRequest {
    type Denied = ();

    /// The batched form (version 4 and later) is for brokers. The service checks the topics, because one denied topic
    /// cancels the whole request.
    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        if self.transactions.is_empty() {
            return require_write(access, &self.v3_and_below_transactional_id);
        }
        require_on_cluster(access, Operation::ClusterAction)
    }
}

impl AuthorizeRequest for AddOffsetsToTxnRequest {
    type Denied = ();

    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        require_write(access, &self.transactional_id)?;
        require_read_on_group(access, &self.group_id)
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
        require_read_on_group(access, &self.group_id)?;
        let denied =
            |topic: &mut TxnOffsetCommitRequestTopic| !access.allows(Operation::Read, ResourceType::Topic, &topic.name);
        Ok(self.topics.extract_if(.., denied).collect())
    }
}

impl AuthorizeRequest for WriteTxnMarkersRequest {
    type Denied = ();

    /// For brokers, and for administrators who abort a hanging transaction (KIP-664).
    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        match allows_on_cluster(access, Operation::ClusterAction) || allows_on_cluster(access, Operation::Alter) {
            true => Ok(()),
            false => Err(AuthorizationError(ResponseError::ClusterAuthorizationFailed)),
        }
    }
}

impl AuthorizeRequest for DescribeProducersRequest {
    type Denied = Vec<TopicRequest>;

    fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError> {
        let denied = |topic: &mut TopicRequest| !access.allows(Operation::Read, ResourceType::Topic, &topic.name);
        Ok(self.topics.extract_if(.., denied).collect())
    }
}

impl AuthorizeRequest for DescribeTransactionsRequest {
    type Denied = Vec<TransactionalId>;

    fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError> {
        let denied = |id: &mut TransactionalId| !access.allows(Operation::Describe, ResourceType::TransactionalId, id);
        Ok(self.transactional_ids.extract_if(.., denied).collect())
    }
}

impl AuthorizeRequest for ListTransactionsRequest {
    type Denied = ();

    /// The service omits transactional ids that the session may not describe.
    fn authorize(&mut self, _: &Access) -> Result<(), AuthorizationError> {
        Ok(())
    }
}
