//! High watermarks of partitions that other brokers lead. The coordinator of a group needs them for the metric of the
//! group's lag.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use lockgate_cluster_state::Address;
use lockgate_common::limits::PEER_WATERMARKS;
use lockgate_coordinator::group::limits::MAX_GROUP_SERIES;
use lockgate_log::store::{Offset, PartitionId};
use lockgate_services::Services;
use parking_lot::Mutex;

use crate::rpc::PeerMesh;

/// Log starts and high watermarks, as last reported by the leaders.
#[derive(Default)]
pub(super) struct RemoteWatermarks(Mutex<HashMap<PartitionId, Range<Offset>>>);

impl RemoteWatermarks {
    pub(super) fn get(&self, partition: PartitionId) -> Option<Range<Offset>> {
        self.0.lock().get(&partition).cloned()
    }

    /// Queries the leaders of all partitions that groups on this broker read.
    pub(super) async fn refresh(&self, services: &Services, mesh: &PeerMesh) {
        let watermarks = query_leaders(services, mesh).await;
        *self.0.lock() = watermarks;
    }
}

/// Groups the partitions that this broker's groups read by the address of their leader, if that is another broker.
fn partitions_by_leader(services: &Services) -> HashMap<Address, Vec<PartitionId>> {
    let membership = &services.cluster.membership;
    let image = services.cluster.catalog.image();
    let (groups, _omitted_series) = services.groups.series(&image, MAX_GROUP_SERIES);

    let mut by_leader: HashMap<_, Vec<_>> = HashMap::new();
    let mut seen = HashSet::new();
    for offset in groups.into_iter().flat_map(|group| group.offsets.into_iter().chain(group.uncommitted)) {
        let id = PartitionId { topic: offset.topic_id, index: offset.partition };
        let is_new = seen.insert(id);
        if !is_new {
            continue;
        }

        let shard = image.topic(&offset.topic).and_then(|topic| topic.shard(offset.partition));
        if let Some(leader) = shard.and_then(|shard| membership.leader(shard))
            && leader.id != membership.id()
            && let Some(address) = membership.address(leader.id)
        {
            by_leader.entry(address).or_default().push(id);
        }
    }
    by_leader
}

async fn query_leaders(services: &Services, mesh: &PeerMesh) -> HashMap<PartitionId, Range<Offset>> {
    let mut watermarks = HashMap::new();
    for (address, mut partitions) in partitions_by_leader(services) {
        partitions.sort_unstable();
        for chunk in partitions.chunks(PEER_WATERMARKS) {
            match mesh.high_watermarks(&address, chunk.to_vec()).await {
                Ok(offsets) => watermarks.extend(offsets),
                Err(error) => {
                    tracing::debug!(%error, "high watermarks not received: the lag of some groups is unknown")
                }
            }
        }
    }
    watermarks
}
