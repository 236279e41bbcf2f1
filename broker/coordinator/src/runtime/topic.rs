//! The internal topics of the coordinators: compacted, written only by brokers, and created when a coordinator starts.

use std::convert::Infallible;
use std::fmt::Display;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use lockgate_catalog::{Catalog, CatalogRecord, Topic, TopicName};
use lockgate_log::limits::PARTITIONS_OPENED_AT_ONCE;
use lockgate_log::store::StoreError;
use lockgate_log::{CleanupPolicy, IfMissing, LogConfig, LogError, LogManager};
use uuid::Uuid;

/// `segment.bytes` of these topics. Small, because compaction skips the last segment (Kafka's
/// `offsets.topic.segment.bytes` and `transaction.state.log.segment.bytes`).
const SEGMENT_BYTES: u64 = 100 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateTopic {
    pub name: &'static str,
    pub max_batch_bytes: usize,
}

impl StateTopic {
    /// Settings of its partitions.
    pub fn log_config(&self) -> LogConfig {
        LogConfig {
            cleanup: CleanupPolicy { delete: false, compact: true },
            max_message_bytes: self.max_batch_bytes,
            segment_bytes: SEGMENT_BYTES,
            internal: true,
            ..LogConfig::default()
        }
    }

    /// [`Self::log_config`] as the topic's configs.
    fn configs(&self) -> [(&'static str, String); 4] {
        [
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", "producer".to_owned()),
            ("max.message.bytes", self.max_batch_bytes.to_string()),
            ("segment.bytes", SEGMENT_BYTES.to_string()),
        ]
    }

    /// Returns the topic, and creates it if the catalog does not have it.
    ///
    /// A single broker creates the partitions before it adds the topic to the catalog. So a crash cannot leave a partition that is
    /// in the catalog but not in the store, and such a partition always means damage. In a cluster the owners of the shards create
    /// the partitions.
    pub async fn ensure(
        &self,
        catalog: &Catalog,
        logs: &LogManager,
        in_cluster: bool,
        partitions: i32,
    ) -> Result<Arc<Topic>, LogError> {
        catalog.wait_until_usable().await;
        if let Some(existing) = catalog.image().topic(self.name) {
            return Ok(Arc::clone(existing));
        }
        if in_cluster {
            // The partitions need shards, so wait until the cluster's first controller has decided how many there are.
            let _ = catalog.watch().wait_for(|_| catalog.image().data_shards > 0).await;
        }

        let name = TopicName::parse(self.name).map_err(|error| rejected(&error))?;
        let configs = self.configs().into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        let id = Uuid::new_v4();
        // The shards are assigned below, as part of the catalog change.
        let shards = Vec::new();
        // Without a `holder`, the partitions count towards no principal's limit.
        let topic = Topic { id, name, partitions, replication_factor: 1, configs, shards, holder: None, mirror: None };
        if !in_cluster {
            self.create_partitions(logs, &topic).await?;
        }

        let catalog_change = catalog.change(|image| {
            // Another broker may have created the topic in the meantime.
            if let Some(existing) = image.topic(self.name) {
                return Ok::<_, Infallible>((Vec::new(), Arc::clone(existing)));
            }
            // The topic has no partitions in any shard yet.
            let topic = Topic { shards: image.assign_shards(&[], partitions), ..topic.clone() };
            Ok((vec![CatalogRecord::Topic(topic.clone())], Arc::new(topic)))
        });
        catalog_change.await.map_err(|error| rejected(&error))
    }

    /// Creates the topic's partitions on a single broker. If one fails, all are deleted again.
    async fn create_partitions(&self, logs: &LogManager, topic: &Topic) -> Result<(), LogError> {
        let config = Arc::new(self.log_config());
        let ids: Vec<_> = (0..topic.partitions).map(|index| topic.partition_id(index)).collect();

        let mut openings = stream::iter(ids.clone())
            .map(|id| logs.open(id, Arc::clone(&config), IfMissing::Create))
            .buffer_unordered(PARTITIONS_OPENED_AT_ONCE);
        // All openings run to their end, and the first error is kept.
        let mut result = Ok(());
        while let Some(open_result) = openings.next().await {
            if result.is_ok()
                && let Err(error) = open_result
            {
                result = Err(error);
            }
        }

        if result.is_err()
            && let Err(error) = logs.delete(&ids).await
        {
            // The partitions that remain do no harm, because the next attempt uses another topic id.
            tracing::warn!(topic = self.name, %error, "unused partitions cannot be deleted");
        }
        result
    }
}

fn rejected(error: &dyn Display) -> LogError {
    LogError::Store(StoreError::Rejected(error.to_string().into()))
}
