//! The warning about configs for tiered storage on a single broker.

use lockgate_common::tiered_storage;

use super::{Admin, ConfigChange, NewTopic};

impl Admin {
    /// Warns if these changes of a topic ask a single broker for tiered storage.
    pub async fn tiered_storage_warning(&self, changes: &[(String, ConfigChange)]) -> Option<String> {
        for (name, change) in changes {
            if let ConfigChange::Set(value) = change
                && tiered_storage::is_requested(name, value)
            {
                return self.single_broker_warning(name).await;
            }
        }
        None
    }

    /// Warns once if any of these topics asks a single broker for tiered storage.
    pub async fn creation_warning(&self, topics: &[NewTopic]) -> Option<String> {
        for topic in topics {
            for (name, value) in &topic.configs {
                if tiered_storage::is_requested(name, value) {
                    return self.single_broker_warning(name).await;
                }
            }
        }
        None
    }

    /// The warning about this config, or `None` unless the cluster is known to be a single broker.
    async fn single_broker_warning(&self, config_name: &str) -> Option<String> {
        // The request fails with Apache Kafka, and for users who may not read the status. For those users, the warning is
        // only in the broker's log.
        let status = self.cluster_status().await.ok()?;
        let is_single_broker = status.shards.is_empty();
        if is_single_broker { Some(tiered_storage::warning(config_name)) } else { None }
    }
}
