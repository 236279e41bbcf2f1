//! What the caller may do, for requests that have no dry run. Asking leaves no denial in the audit log.

use kafka_protocol::messages::DescribeClusterRequest;

use super::acls::AclOperation;
use super::client::Admin;
use super::cluster::DESCRIBE;
use super::topics::{METADATA, metadata_request};
use crate::error::Result;

impl Admin {
    /// Without Describe on the cluster, this is false for all operations.
    pub async fn may_on_cluster(&self, operation: AclOperation) -> Result<bool> {
        let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        let response = self.call(DESCRIBE, &request).await?;
        Ok(allows(response.cluster_authorized_operations, operation))
    }

    pub async fn undeletable_topics(&self, names: &[&str]) -> Result<Vec<String>> {
        let request = metadata_request(Some(names)).with_include_topic_authorized_operations(true);
        let mut topics = self.call(METADATA, &request).await?.topics;

        topics.retain(|topic| !allows(topic.topic_authorized_operations, AclOperation::Delete));
        Ok(topics.into_iter().filter_map(|topic| Some(topic.name?.to_string())).collect())
    }
}

/// Checks a bit set of authorized operations. `i32::MIN` means that the broker does not report them, so only the
/// request itself can show a denial.
fn allows(operations: i32, operation: AclOperation) -> bool {
    operations == i32::MIN || operations & (1 << operation.code()) != 0
}
