//! High watermarks of partitions that other brokers lead. The coordinator of a group needs them for the metric of the
//! group's lag.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use lockgate_coordinator::group::limits::MAX_GROUP_SERIES;
use lockgate_log::store::{Offset, PartitionId};
use lockgate_services::Services;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::rpc::PeerMesh;

/// Interval at which the leaders are asked. It is about the usual interval between two reads of the metrics.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Log starts and high watermarks, as last reported by the leaders.
#[derive(Default)]
pub(super) struct RemoteWatermarks(Mutex<HashMap<PartitionId, Range<Offset>>>);

impl RemoteWatermarks {
    pub(super) fn get(&self, partition: PartitionId) -> Option<Range<Offset>> {
        self.0.lock().get(&partition).cloned()
    }

    /// Queries the leaders of all partitions for which groups on this broker have committed offsets.
    pub(super) async fn follow(self: Arc<Self>, services: Arc<Services>, mesh: Arc<PeerMesh>, stop: CancellationToken) {
        while stop.run_until_cancelled(tokio::time::sleep(REFRESH_INTERVAL)).await.is_some() {
            let Some(found) = stop.run_until_cancelled(query_leaders(&services, &mesh)).await else { return };
            *self.0.lock() = found;
        }
    }
}

async fn query_leaders(services: &Services, mesh: &PeerMesh) -> HashMap<PartitionId, Range<Offset>> {
    let image = services.cluster.catalog.image();
    let mut by_leader: HashMap<_, Vec<_>> = HashMap::new();
    for offset in services.groups.series(&image, MAX_GROUP_SERIES).0.into_iter().flat_map(|group| group.offsets) {
        let id = PartitionId { topic: offset.topic_id, index: offset.partition };
        let shard = image.topic(&offset.topic).and_then(|topic| topic.shard(offset.partition));
        let leader = services
            .cluster
            .membership
            .leader_of(shard, None)
            .filter(|leader| leader.id != services.cluster.membership.id());
        if let Some(address) = leader.and_then(|leader| services.cluster.membership.address(leader.id)) {
            by_leader.entry(address).or_default().push(id);
        }
    }
    let mut found = HashMap::new();
    for (address, mut partitions) in by_leader {
        partitions.sort_unstable();
        partitions.dedup();
        match mesh.high_watermarks(&address, partitions).await {
            Ok(offsets) => found.extend(offsets),
            Err(error) => tracing::debug!(%error, "high watermarks not received: the lag of some groups is unknown"),
        }
    }
    found
}
