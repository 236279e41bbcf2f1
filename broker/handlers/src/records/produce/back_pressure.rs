//! Makes a produce request wait while the shards of its partitions cannot keep up.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::{BoxFuture, join_all};
use kafka_protocol::messages::ProduceRequest;
use lockgate_catalog::CatalogImage;
use lockgate_log::Partition;
use lockgate_services::Services;
use tokio::time::{Instant, timeout_at};

use super::topic_of;

/// The shards that a request has to wait for, by their numbers.
pub(crate) struct BackPressure(Vec<(u32, BoxFuture<'static, ()>)>);

impl BackPressure {
    /// `None` if the request may append now.
    pub(crate) fn of(
        services: &Services,
        image: &CatalogImage,
        request: &ProduceRequest,
        version: i16,
    ) -> Option<Self> {
        if services.cluster.membership.is_single_broker() {
            return None;
        }
        let mut shards: BTreeMap<u32, (Option<Arc<Partition>>, usize)> = BTreeMap::new();
        for data in &request.topic_data {
            let Ok(topic) = topic_of(image, data, version) else { continue };
            for data in &data.partition_data {
                let Some(shard) = topic.shard(data.index) else { continue };
                let (partition, bytes) = shards.entry(shard).or_default();
                *bytes += data.records.as_ref().map_or(0, |records| records.len());
                if partition.is_none() {
                    *partition = services.cluster.partition(topic, data.index).ok();
                }
            }
        }
        let throttle = |(shard, (partition, bytes)): (u32, (Option<Arc<Partition>>, usize))| {
            Some((shard, partition?.throttle(bytes)?))
        };
        let waits: Vec<_> = shards.into_iter().filter_map(throttle).collect();
        (!waits.is_empty()).then_some(Self(waits))
    }

    /// Returns the shards that had no room before the deadline.
    pub(crate) async fn wait(self, deadline: Instant) -> Vec<u32> {
        let wait = |(shard, turn)| async move { timeout_at(deadline, turn).await.is_err().then_some(shard) };
        join_all(self.0.into_iter().map(wait)).await.into_iter().flatten().collect()
    }
}
