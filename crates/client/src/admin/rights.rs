//! Checks the caller's permissions before a request that has no dry run. The check leaves no denial in the audit log.

use kafka_protocol::messages::DescribeClusterRequest;

use super::acls::AclOperation;
use super::client::Admin;
use super::cluster::DESCRIBE;
use super::topics::{METADATA, metadata_request};
use crate::error::Result;

/// The value that a broker sends in place of the bit set of authorized operations if it does not report them.
const NOT_REPORTED: i32 = i32::MIN;

impl Admin {
    /// Whether the caller may do an operation on the cluster. Without Describe on it, this is false for all operations.
    pub async fn may_on_cluster(&self, operation: AclOperation) -> Result<bool> {
        let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        let response = self.call(DESCRIBE, &request).await?;
        Ok(allows(response.cluster_authorized_operations, operation))
    }

    /// Those of the named topics that the caller may not delete.
    pub async fn undeletable_topics(&self, names: &[&str]) -> Result<Vec<String>> {
        let request = metadata_request(Some(names)).with_include_topic_authorized_operations(true);
        let mut topics = self.call(METADATA, &request).await?.topics;

        topics.retain(|topic| !allows(topic.topic_authorized_operations, AclOperation::Delete));
        Ok(topics.into_iter().filter_map(|topic| Some(topic.name?.to_string())).collect())
    }
}

/// Checks a bit set of authorized operations, in which an operation's code is the index of its bit. If the broker does not
/// report the set, everything counts as allowed, and a denial shows only when the real request is sent.
fn allows(operations: i32, operation: AclOperation) -> bool {
    operations == NOT_REPORTED || operations & (1 << operation.code()) != 0
}
