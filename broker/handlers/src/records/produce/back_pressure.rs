//! Makes a produce request wait while the shards of its partitions cannot keep up.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::{BoxFuture, join_all};
use kafka_protocol::messages::ProduceRequest;
use lockgate_catalog::CatalogImage;
use lockgate_log::Partition;
use lockgate_services::cluster::ClusterServices;
use tokio::time::{Instant, timeout_at};

use super::topic_of;

/// The shards that a request has to wait for: the number of each, and a future that is ready when it has room.
pub(crate) struct BackPressure(Vec<(u32, BoxFuture<'static, ()>)>);

#[derive(Default)]
struct ShardDemand {
    /// Any open partition of the shard, since they all share its limit.
    partition: Option<Arc<Partition>>,
    bytes: usize,
}

impl BackPressure {
    /// Returns `None` if the request may append now.
    pub(crate) fn of(
        cluster: &ClusterServices,
        image: &CatalogImage,
        request: &ProduceRequest,
        version: i16,
    ) -> Option<Self> {
        if cluster.membership.is_single_broker() {
            return None;
        }

        let mut demands: BTreeMap<u32, ShardDemand> = BTreeMap::new();
        for data in &request.topic_data {
            let Ok(topic) = topic_of(image, data, version) else { continue };
            for data in &data.partition_data {
                let Some(shard) = topic.shard(data.index) else { continue };
                let demand = demands.entry(shard).or_default();
                demand.bytes += data.records.as_ref().map_or(0, |records| records.len());
                if demand.partition.is_none() {
                    demand.partition = cluster.partition(topic, data.index).ok();
                }
            }
        }

        let mut waits = Vec::new();
        for (shard, demand) in demands {
            if let Some(wait_for_room) = demand.partition.and_then(|partition| partition.throttle(demand.bytes)) {
                waits.push((shard, wait_for_room));
            }
        }
        if waits.is_empty() { None } else { Some(Self(waits)) }
    }

    /// Returns the shards that had no room before the deadline.
    pub(crate) async fn wait(self, deadline: Instant) -> Vec<u32> {
        let waits = self.0.into_iter().map(|(shard, wait_for_room)| async move {
            match timeout_at(deadline, wait_for_room).await {
                Ok(()) => None,
                Err(_) => Some(shard),
            }
        });
        join_all(waits).await.into_iter().flatten().collect()
    }
}
