//! Translates the catalog, the view and the brokers' reports for the balancer.

use std::collections::BTreeMap;
use std::time::Duration;

use lockgate_catalog::CatalogImage;
use lockgate_cluster_state::balancer::limits::MOVE_WAIT;
use lockgate_cluster_state::balancer::{Broker, Cluster, Load, Partition, PartitionKey};
use lockgate_cluster_state::{ClusterDescription, ShardId, View};
use lockgate_coordinator::CoordinatorKind;
use lockgate_log::store::PartitionId;
use uuid::Uuid;

use crate::rpc::TrafficReport;

fn key(id: PartitionId) -> PartitionKey {
    PartitionKey { topic: id.topic.as_u128(), index: id.index }
}

pub(super) fn partition_id(key: PartitionKey) -> PartitionId {
    PartitionId { topic: Uuid::from_u128(key.topic), index: key.index }
}

/// Describes the brokers, shards and partitions for the balancer.
pub(super) fn cluster(image: &CatalogImage, view: &View, description: &ClusterDescription, now_ms: i64) -> Cluster {
    let brokers = view.brokers.iter().map(|(&id, broker)| Broker {
        id,
        incarnation: broker.incarnation.0.as_u128(),
        zone: broker.zone.clone(),
        draining: broker.draining,
    });

    let mut partitions = Vec::new();
    for topic in image.topics.values() {
        for (index, &shard) in (0..).zip(&topic.shards) {
            let id = topic.partition_id(index);
            let is_pinned = image.is_pinned(id, now_ms) || image.moves.running.contains_key(&id);
            partitions.push(Partition { key: key(id), shard, is_pinned });
        }
    }

    let owners = (1..=image.data_shards).filter_map(|shard| {
        let shard_view = view.shards.get(&shard)?;
        Some((shard, shard_view.owner))
    });

    // The balancer waits for moves in progress. Moves older than `MOVE_WAIT` are left out, so that they cannot block
    // it.
    let cutoff_ms = now_ms - MOVE_WAIT.as_millis() as i64;
    let recent_moves = image.moves.running.values().filter(|partition_move| partition_move.started_ms > cutoff_ms);

    Cluster {
        brokers: brokers.collect(),
        shards: image.data_shards,
        owners: owners.collect(),
        partitions,
        moves_in_progress: recent_moves.count(),
        shards_are_balanced: description.balanced,
        has_several_releases: description.brokers.windows(2).any(|pair| pair[0].release != pair[1].release),
    }
}

/// Turns the totals of a report into rates per second.
pub(super) fn loads(report: &TrafficReport) -> Vec<(PartitionKey, Load)> {
    // The lower bound prevents a division by zero.
    let seconds = report.elapsed.max(Duration::from_millis(1)).as_secs_f64();
    report
        .partitions
        .iter()
        .map(|(id, traffic)| {
            let load = Load {
                bytes_in: traffic.bytes_in as f64 / seconds,
                bytes_out: traffic.bytes_out as f64 / seconds,
                writes: traffic.writes as f64 / seconds,
            };
            (key(*id), load)
        })
        .collect()
}

/// Counts the partitions of each shard. The partitions of coordinators' topics are left out, since all shards have
/// some.
pub(super) fn shard_sizes(image: &CatalogImage) -> BTreeMap<ShardId, u64> {
    // `shard_loads` has the number of all partitions in each shard.
    let mut sizes: BTreeMap<_, _> =
        image.shard_loads.iter().map(|(shard, count)| (*shard, count.unsigned_abs())).collect();
    for topic in CoordinatorKind::ALL.iter().filter_map(|kind| image.topic(kind.topic().name)) {
        for shard in &topic.shards {
            *sizes.entry(*shard).or_default() -= 1;
        }
    }
    sizes
}

#[cfg(test)]
mod tests {
    use lockgate_catalog::moves::{MoveCause, PartitionMove};
    use lockgate_catalog::{Topic, TopicName};

    use super::*;

    #[test]
    fn move_that_does_not_finish_holds_back_only_its_partition() {
        let id = Uuid::from_u128(1);
        let name = TopicName::parse("orders").expect("a name");
        let configs = BTreeMap::new();
        let shards = vec![1, 1];
        let topic = Topic {
            id,
            name: name.clone(),
            partitions: 2,
            replication_factor: 1,
            configs,
            shards,
            holder: None,
            mirror: None,
        };
        let stuck = PartitionMove {
            topic: id,
            index: 1,
            number: 1,
            from: 1,
            to: 2,
            cause: MoveCause::Balancer,
            reason: String::new(),
            started_ms: 0,
            next: None,
        };
        let mut image = CatalogImage { topics: BTreeMap::from([(name, topic.into())]).into(), ..Default::default() };
        image.moves.running = BTreeMap::from([(stuck.partition(), stuck)]).into();
        let described = ClusterDescription { balanced: true, brokers: Vec::new(), shards: Vec::new() };
        let after = |time: Duration| {
            let Cluster { moves_in_progress, partitions, .. } =
                cluster(&image, &View::default(), &described, time.as_millis() as i64);
            (moves_in_progress, partitions.iter().map(|partition| partition.is_pinned).collect::<Vec<_>>())
        };
        assert_eq!(after(MOVE_WAIT / 2), (1, vec![false, true]));
        assert_eq!(after(MOVE_WAIT), (0, vec![false, true]));
    }
}
