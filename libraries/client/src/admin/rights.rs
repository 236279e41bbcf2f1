//! The caller's permissions in dry runs, and checks of them before a request that has no dry run. Such a check leaves no denial
//! in the audit log.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::DescribeClusterRequest;
use lockgate_extensions::LOCKGATE_TAG;

use super::acls::AclOperation;
use super::client::{Admin, AlterMode};
use super::cluster::DESCRIBE;
use super::topics::{METADATA, metadata_request};
use crate::error::Result;

/// The value that a broker sends in place of the bit set of authorized operations if it does not report them.
const NOT_REPORTED: i32 = i32::MIN;

impl Admin {
    /// A handle whose `validate_only` asks only whether a change of topics or configs is valid, and not whether the caller may
    /// make it. Lockgate answers that to anyone who may read the configs; other brokers demand the right to make the change.
    #[must_use]
    pub fn for_plans(self) -> Self {
        Self { is_for_plans: true, ..self }
    }

    /// The tagged fields of a request that has `validate_only`.
    pub(super) fn plan_tags(&self, mode: AlterMode) -> BTreeMap<i32, Bytes> {
        if mode == AlterMode::ValidateOnly && self.is_for_plans {
            BTreeMap::from([(LOCKGATE_TAG, Bytes::new())])
        } else {
            BTreeMap::new()
        }
    }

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
